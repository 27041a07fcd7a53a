//! A *checkup* is the health report that a server gives to `jangada doctor`. This module supplies
//! the part that follows from the server's settings, its credentials and its clock.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use jangada_client::internal::api::Checkup;
use jangada_net::internal::lock;
use jangada_net::internal::prelude::*;

use super::clocks::ClockFile;
use super::credentials::Credentials;
use crate::config::Settings;
use crate::environment::Environment;
use crate::http::access::tokens::{Tokens, TokensExt};

/// Returns a function that creates a checkup, with only the fields about the setup filled in.
/// `shared` has further settings that must be the same on all servers.
pub(super) fn examiner(
    environment: Environment,
    settings: &Settings,
    credentials: Credentials,
    shared: Vec<(&'static str, String)>,
    warnings: Arc<Mutex<Vec<String>>>,
    clocks: Option<ClockFile>,
) -> Box<dyn Fn() -> Checkup + Send + Sync> {
    // These shared settings cannot change while the server runs.
    let shortest = settings.timing.election_timeout_min;
    let longest = settings.timing.election_timeout_max;
    let mut fixed = vec![
        ("election-timeout", format!("{shortest:?}..{longest:?}")),
        ("heartbeat", format!("{:?}", settings.timing.heartbeat)),
        ("leases", settings.leases.to_string()),
    ];
    fixed.extend(shared);

    // The credentials can be reloaded, so they are examined for each checkup.
    Box::new(move || {
        let tokens = (
            "tokens",
            credentials.tokens.as_deref().map_or_else(|| "none".to_owned(), fingerprint),
        );
        let (authorities, issuer) =
            credentials.tls.as_ref().map(|it| it.authority_marks()).unwrap_or_default();
        Checkup {
            authorities,
            issuer,
            is_rotating: credentials.tls.as_ref().is_some_and(|it| it.is_rotating()),
            warnings: lock(&warnings).clone(),
            clock_ms: environment.now().as_millis() as i64,
            postponed_expiry: clocks.as_ref().map(ClockFile::postponed).unwrap_or_default(),
            certificate_valid_until: credentials.valid_until(),
            election_timeout_ms: shortest.as_millis() as u64,
            shared_settings: fixed
                .iter()
                .cloned()
                .chain([tokens])
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            ..Checkup::default()
        }
    })
}

/// Returns a short hash of the token file, for comparing servers. It is too short to verify a
/// guessed token.
fn fingerprint(tokens: &Tokens) -> String {
    let lines: BTreeSet<_> = tokens
        .in_file()
        .into_iter()
        .map(|it| format!("{} {} {}\n", it.name, it.roles, it.hash))
        .collect();
    format!("file {}", &blake3::hash(String::from_iter(lines).as_bytes()).to_hex()[..4])
}
