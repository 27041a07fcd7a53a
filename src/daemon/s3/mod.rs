//! The S3 port lets S3 clients use the file store. The crate `jangada-s3` implements the protocol,
//! and this module connects it to the connections, workers and limits that the HTTP API uses, too.
//!
//! Most access keys are replicated, and their secrets are derived from the setting `s3-secret`. A
//! *chosen* key is instead listed in the server's settings, with a secret that the operator chose.
//! A *foreign* key was created with an `s3-secret` that this server does not have.
#![cfg_attr(not(feature = "s3"), allow(dead_code, reason = "no port can be loaded"))]

mod declared_buckets;
pub(crate) mod foreign_keys;
#[cfg_attr(not(feature = "s3"), path = "absent.rs")]
mod gateway;
mod health;
mod metrics;
pub(crate) mod missing_data;
mod secret;

use std::sync::{Arc, Mutex};

use declared_buckets::DeclaredBuckets;
use jangada_client::internal::prelude::*;
use jangada_files::AccessKey;
use jangada_host::internal::prelude::*;
use jangada_host::internal::{FileSystem, RateLimiter, S3User};
use jangada_host::{S3Settings, ServerError};
use jangada_net::internal::{Https, LogLimiter, lock};
use metrics::S3Metrics;
use secret::Secret;
use tokio::sync::Semaphore;

/// The state of the S3 port, which all HTTP worker threads share.
pub(crate) struct S3Port {
    /// The setting `s3-secret`.
    pub(crate) secret: Secret,
    /// The setting `s3-previous-secret`, which keeps older keys valid while `secret` is rotated.
    pub(crate) previous_secret: Option<Secret>,
    /// The chosen keys: the access keys whose secrets are in the settings.
    users: Vec<S3User>,
    pub(crate) buckets: DeclaredBuckets,
    /// The names of the access keys that still use `previous_secret`.
    unrotated_keys: Mutex<Vec<String>>,
    /// The port's certificate, or `None` if it serves plain HTTP.
    pub(crate) tls: Option<Arc<Https>>,
    pub(crate) metrics: S3Metrics,
    /// The scheme of the port, and the address on which it listens.
    pub(crate) url: String,
    /// The setting `s3-domains`: the domains under which a host name can name a bucket.
    domains: Vec<String>,
    /// The rate limiters for anonymous reads and for CORS preflights, and the number of requests
    /// per second that each allows.
    anonymous: ([RateLimiter; 2], u32),
    /// Limits the memory of the responses to anonymous reads, in bytes.
    public_memory: Arc<Semaphore>,
    /// Limits how often refusals are logged. Requests without a valid signature use the first
    /// limiter, and signed ones the second, so that strangers cannot crowd out the refusals of real
    /// users.
    refusal_logs: [Mutex<LogLimiter>; 2],
}

impl S3Port {
    /// Reads the port's secrets, and creates its state. `tls` is the certificate with which the
    /// port is served. `body_memory` is the server's memory limit for all HTTP bodies, in bytes.
    pub(crate) fn load(
        files: &Arc<dyn FileSystem>,
        settings: &S3Settings,
        tls: Option<Arc<Https>>,
        body_memory: usize,
    ) -> Result<Self, ServerError> {
        let read = |path| Secret::read(Arc::clone(files), path);
        Ok(Self {
            url: format!("{}://{}", if tls.is_some() { "https" } else { "http" }, settings.address),
            anonymous: (Default::default(), settings.anonymous_rate),
            // Anonymous reads must leave memory for the responses to signed requests. With a
            // `body_memory` of 256 MiB, all responses together may take three quarters, 192 MiB.
            // Anonymous ones may take 128 MiB of that, which leaves at least 64 MiB.
            public_memory: Arc::new(Semaphore::new((body_memory / 2).min(Semaphore::MAX_PERMITS))),
            secret: read(&settings.secret)?,
            previous_secret: settings.previous_secret.as_deref().map(read).transpose()?,
            users: settings.users().to_vec(),
            buckets: DeclaredBuckets::new(settings.buckets()),
            unrotated_keys: Mutex::default(),
            tls,
            metrics: S3Metrics::new(),
            domains: settings.domains.clone(),
            refusal_logs: Default::default(),
        })
    }

    /// Returns the current secret, and then the previous secret if there is one.
    fn secrets(&self) -> impl Iterator<Item = &Secret> {
        [&self.secret].into_iter().chain(&self.previous_secret)
    }

    /// Returns the chosen keys, in the order of `users`. The label of each key is its ID.
    pub(crate) fn chosen_keys(&self) -> impl Iterator<Item = AccessKey> {
        self.users.iter().map(|user| {
            let mut key = self.secret.new_key(&user.key.name);
            key.label = key.id.clone();
            key.grants = user.key.grants();
            key
        })
    }

    /// Returns a short hash of the chosen keys, which shows whether two servers have different
    /// ones. The hash depends on `s3-secret`, so it does not help to guess a chosen secret.
    pub(crate) fn chosen_keys_fingerprint(&self) -> String {
        let line =
            |user: &S3User| format!("\n{} {} {:?}", user.key.name, user.secret, user.key.grants());
        self.fingerprint(self.users.iter().map(line).collect())
    }

    /// Returns a short hash of the buckets that the setting `buckets` declares public, which shows
    /// whether two servers declare different ones.
    pub(crate) fn public_buckets_fingerprint(&self) -> String {
        format!("{} (public ones)", self.fingerprint(self.buckets.public()))
    }

    /// Describes `lines` by their number and a short hash, which does not depend on their order.
    /// The hash comes from `of_key`, which normally derives the secret of an access key from its
    /// ID. Here it serves as a hash function that is keyed with `s3-secret`.
    fn fingerprint(&self, mut lines: Vec<String>) -> String {
        lines.sort();
        match lines.len() {
            0 => "none".to_owned(),
            count => format!("{count} with the hash {}", &self.secret.of_key(&lines.concat())[..4]),
        }
    }

    /// Returns the secret of an access key, unless the key is foreign.
    pub(crate) fn secret_of(&self, key: &AccessKey) -> Option<String> {
        if let Some(user) = self.users.iter().find(|user| user.key.name == key.id) {
            return Some(user.secret.clone());
        }
        let creating_secret = self.secrets().find(|it| it.has_created(key))?;
        Some(creating_secret.of_key(&key.id))
    }

    /// Returns the keys that were created with a secret that this server does not have.
    pub(crate) fn foreign<'a>(&self, keys: &'a [AccessKey]) -> Vec<&'a AccessKey> {
        keys.iter().filter(|key| !self.secrets().any(|it| it.has_created(key))).collect()
    }

    /// Returns the problems with the port's secrets and certificate, for `jangada doctor`.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.secrets().filter_map(Secret::permission_warning));
        if let unrotated @ [first, ..] = lock(&self.unrotated_keys).as_slice() {
            warnings.push(format!(
                "the rotation of `s3-secret` is not finished: replace and revoke the access keys \
                 that still use `s3-previous-secret` ({} left, starting with `{}`)",
                unrotated.len(),
                first.escape_debug()
            ));
        }
        if self.metrics.foreign_keys.get() > 0 {
            let why =
                "this server refuses access keys that were created with a different `s3-secret`";
            warnings.push(why.to_owned());
        }

        let Some(tls) = &self.tls else { return warnings };
        // Test for a wildcard certificate with an arbitrary bucket name under each domain.
        let uncovered = self.domains.iter().filter(|it| !tls.is_valid_for(&format!("bucket.{it}")));
        warnings.extend(uncovered.map(|domain| {
            format!(
                "the certificate of the S3 port is not valid for *.{domain} (`s3-domains`), so \
                 clients that use virtual-hosted-style URLs will reject it"
            )
        }));
        warnings.extend(tls.warnings(&[]));
        warnings
    }
}
