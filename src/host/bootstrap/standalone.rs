//! A standalone server bootstraps a cluster of one on its first start. It generates a random UUID
//! for that cluster, so that no server of an earlier cluster can be mistaken for one of its
//! members.
//!
//! The server also generates its own `s3-secret`, the file from which the secrets of S3 access keys
//! are derived.

use std::io;

use jangada_storage::internal::NEWEST_FORMAT;
use jangada_storage::{DataDir, Identity};
use uuid::Uuid;

use super::{cluster_of, create_founder, existing};
use crate::config::file::read_text;
use crate::config::standalone::{STANDALONE_SECRET, STANDALONE_SETTINGS, Standalone};
use crate::config::{Config, ConfigError, Settings};
use crate::environment::Environment;
use crate::error::ServerError;

/// The maximum size of an `s3-secret` file.
const MAX_SECRET_BYTES: u64 = 4096;

impl Standalone {
    /// Returns the UUID of the cluster that the server must create, or `None` if its data directory
    /// exists already.
    pub(crate) fn cluster_to_create(
        environment: &Environment,
        settings: &Settings,
    ) -> Result<Option<Uuid>, ServerError> {
        let id = settings.id;
        let data = environment.files.locate(&settings.data);
        environment.files.check_writable(&settings.data).map_err(|error| {
            ConfigError(format!(
                "`data` cannot be written: {error}. Give the user that runs the server write \
                 access with `chown`, and check that the volume is not mounted read-only"
            ))
        })?;
        if existing(&data, id, settings.cluster)?.is_some() {
            return Ok(None);
        }

        // The setting `cluster` or the TLS certificates may prescribe the UUID.
        let is_given = settings.cluster.is_some() || settings.tls.is_some();
        let cluster = if is_given { cluster_of(settings)? } else { environment.new_uuid() };
        Ok(Some(cluster))
    }

    /// Creates the data directory of a new cluster.
    pub(crate) fn create(
        environment: &Environment,
        settings: &Settings,
        cluster: Uuid,
    ) -> Result<(), ServerError> {
        let id = settings.id;
        let data = environment.files.locate(&settings.data);
        log::info!(server = id.0; "{id} has no data: it will bootstrap a new cluster of one");
        let identity = Identity { cluster, server: id };
        let unanimous = true;
        Ok(create_founder(&data, &identity, &[id], NEWEST_FORMAT, unanimous)?)
    }

    /// Checks that the server is the only member of its cluster, and generates its `s3-secret` if
    /// it needs one. Returns whether a new secret was generated.
    ///
    /// `derived_secret` is the secret that is derived from the archive's key, if there is an
    /// archive.
    pub(crate) fn prepare(
        &self,
        environment: &Environment,
        config: &Config,
        directory: &DataDir,
        derived_secret: Option<String>,
    ) -> Result<bool, ServerError> {
        let id = directory.identity().server;
        let state = directory.storage().load().persistent;
        // The members are in the last configuration entry of the log, or else in the snapshot.
        let latest = state.log.iter().rev().find_map(|entry| entry.configuration.as_deref());
        let members = latest.unwrap_or(&state.snapshot.configuration).members();
        if !members.iter().eq([&id]) {
            return Err(ConfigError(format!(
                "{} belongs to {id} of a cluster with other servers, so `standalone` cannot serve \
                 it: start it with that cluster's settings. If the other servers are lost, see \
                 `jangada salvage`",
                directory.path().display()
            ))
            .into());
        }

        if !self.generates_secret {
            return Ok(false);
        }
        provide_secret(environment, config, directory, derived_secret)
    }

    /// Deletes a newly generated `s3-secret`. The server calls this if its check of the archive
    /// fails during the start. The secret may have been derived from a wrong archive key, and with
    /// such a secret the access keys could not be restored from the archive.
    pub(crate) fn discard_secret(environment: &Environment, directory: &DataDir) {
        let path = directory.path().join(STANDALONE_SECRET);
        if let Err(error) = environment.files.locate(&path).remove_file() {
            // No finding: the start fails, and no server is running.
            log::warn!("cannot delete {}, which may be wrong: {error}", path.display());
        }
    }

    /// Writes the settings with which the server has started to a file in its data directory,
    /// unless that file is up to date.
    pub(crate) fn record_settings(&self, environment: &Environment, directory: &DataDir) {
        let record = environment.files.locate(&directory.path().join(STANDALONE_SETTINGS));
        let is_up_to_date = record.read_to_string().ok().as_ref() == Some(&self.settings);
        if is_up_to_date {
            return;
        }

        // Only warn about a failure, because a server with a full disk must still start.
        if let Err(error) = record.replace(&self.settings) {
            let id = directory.identity().server;
            // No finding: only `cluster create --from` reads the file, and asks for it.
            log::warn!(server = id.0; "cannot write {}: {error}", record.path().display());
        }
    }
}

/// Gives the data directory an `s3-secret`, unless it has one. Returns whether the secret is new.
///
/// Generated access keys work only with that secret, so a server with an archive needs a secret
/// that it can find again after losing its volume. The new secret is the first of these that
/// exists:
///
/// 1. The `s3-secret` file next to the archive's key, which `cluster up` also uses.
/// 2. The secret `derived` from the archive's key.
/// 3. A random secret, on a server without an archive.
fn provide_secret(
    environment: &Environment,
    config: &Config,
    directory: &DataDir,
    derived: Option<String>,
) -> Result<bool, ServerError> {
    let files = &*environment.files;
    let path = directory.path().join(STANDALONE_SECRET);
    let saved_copy = config
        .archive
        .as_ref()
        .map(|archive| archive.key.with_file_name(STANDALONE_SECRET))
        .filter(|copy| files.status(copy).is_some());

    // Keep an existing secret. If the archive was configured only after the first start, that
    // secret is random and cannot be derived again, so the operator must save a copy.
    if files.status(&path).is_some() {
        let current = read_text(files, &path, MAX_SECRET_BYTES).unwrap_or_default();
        if saved_copy.is_none() && derived.is_some_and(|derived| derived != current.trim()) {
            // No finding: no server can tell whether the operator has a copy.
            log::warn!(
                "keys from `jangada key create` can be restored from the archive only with {}: \
                 keep a copy of that file next to `archive-key`. If you are rebuilding this \
                 server and have created no key yet, delete that file instead, and restart",
                path.display()
            );
        }
        return Ok(false);
    }

    // A random secret is two UUIDs, written as 64 hexadecimal digits.
    let random = || [(); 2].map(|()| environment.new_uuid().simple().to_string()).concat();
    let secret = match saved_copy {
        Some(copy) => read_text(files, &copy, MAX_SECRET_BYTES)?,
        None => derived.unwrap_or_else(random),
    };
    let failed = |error: io::Error| ServerError::System { what: "to store `s3-secret`", error };
    files.locate(&path).replace(&format!("{}\n", secret.trim())).map_err(failed)?;
    Ok(true)
}
