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
///
/// A checkup lists the *shared settings*, which must be the same on all servers, so that `doctor`
/// can compare them. `shared` adds to that list, as pairs of a name and a value.
pub(super) fn examiner(
    environment: Environment,
    settings: &Settings,
    credentials: Credentials,
    shared: Vec<(&'static str, String)>,
    warnings: Arc<Mutex<Vec<String>>>,
    clocks: Option<ClockFile>,
) -> Box<dyn Fn() -> Checkup + Send + Sync> {
    // These shared settings cannot change while the server runs.
    let min_timeout = settings.timing.election_timeout_min;
    let max_timeout = settings.timing.election_timeout_max;
    let mut fixed_settings = vec![
        ("election-timeout", format!("{min_timeout:?}..{max_timeout:?}")),
        ("heartbeat", format!("{:?}", settings.timing.heartbeat)),
        ("leases", settings.leases.to_string()),
    ];
    fixed_settings.extend(shared);

    // The credentials can be reloaded, so they are examined for each checkup.
    Box::new(move || {
        let tokens_setting = (
            "tokens",
            credentials.tokens.as_deref().map_or_else(|| "none".to_owned(), fingerprint),
        );
        // Take the fingerprints of the trusted CAs, and of the CA that signed this server's
        // certificate.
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
            election_timeout_ms: min_timeout.as_millis() as u64,
            shared_settings: fixed_settings
                .iter()
                .cloned()
                .chain([tokens_setting])
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            ..Checkup::default()
        }
    })
}

/// Returns a hash of the token file, which shows whether two servers have the same tokens. The hash
/// has only four hexadecimal digits, so that nobody can use it to verify a guessed token.
fn fingerprint(tokens: &Tokens) -> String {
    let lines: BTreeSet<_> = tokens
        .in_file()
        .into_iter()
        .map(|token| format!("{} {} {}\n", token.name, token.roles, token.hash))
        .collect();
    format!("file {}", &blake3::hash(String::from_iter(lines).as_bytes()).to_hex()[..4])
}
