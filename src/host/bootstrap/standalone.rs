//! A standalone server bootstraps a cluster of one on its first start. It generates a random UUID
//! for that cluster, so that no server of an earlier cluster can be mistaken for one of its
//! members.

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

const MAX_SECRET_BYTES: u64 = 4096;

impl Standalone {
    /// Returns the UUID for a new cluster, unless the data directory exists.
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
        let is_given = settings.cluster.is_some() || settings.tls.is_some();
        Ok(Some(if is_given { cluster_of(settings)? } else { environment.new_uuid() }))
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
    pub(crate) fn prepare(
        &self,
        environment: &Environment,
        config: &Config,
        directory: &DataDir,
        derived_secret: Option<String>,
    ) -> Result<bool, ServerError> {
        let id = directory.identity().server;
        let state = directory.storage().load().persistent;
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

    /// Deletes a newly generated `s3-secret` after the archive has prevented the start. The secret
    /// may have been derived from a wrong archive key, and the access keys could then not be
    /// restored.
    pub(crate) fn discard_secret(environment: &Environment, directory: &DataDir) {
        let path = directory.path().join(STANDALONE_SECRET);
        if let Err(error) = environment.files.locate(&path).remove_file() {
            // No finding: the start fails, and no server is running.
            log::warn!("cannot delete {}, which may be wrong: {error}", path.display());
        }
    }

    /// Records the settings with which the server has started.
    pub(crate) fn record_settings(&self, environment: &Environment, directory: &DataDir) {
        let record = environment.files.locate(&directory.path().join(STANDALONE_SETTINGS));
        // A server with a full disk must still start.
        if record.read_to_string().ok().as_ref() != Some(&self.settings)
            && let Err(error) = record.replace(&self.settings)
        {
            let id = directory.identity().server;
            // No finding: only `cluster create --from` reads the file, and asks for it.
            log::warn!(server = id.0; "cannot write {}: {error}", record.path().display());
        }
    }
}

/// Gives the data directory an `s3-secret`, unless it has one. Returns whether the secret is new.
///
/// Generated access keys work only with that secret. So a server with an archive uses a secret that
/// it can find again after losing its volume. That is the `s3-secret` file next to the archive's
/// key, which `cluster up` also uses, or else the secret `derived` from that key.
fn provide_secret(
    environment: &Environment,
    config: &Config,
    directory: &DataDir,
    derived: Option<String>,
) -> Result<bool, ServerError> {
    let files = &*environment.files;
    let path = directory.path().join(STANDALONE_SECRET);
    let saved = config.archive.as_ref().map(|it| it.key.with_file_name(STANDALONE_SECRET));
    let is_saved = saved.as_ref().is_some_and(|saved| files.status(saved).is_some());

    // Keep an existing secret. If the archive was configured later, that secret is random, and the
    // operator must save a copy.
    if files.status(&path).is_some() {
        let own = read_text(files, &path, MAX_SECRET_BYTES).unwrap_or_default();
        if !is_saved && derived.is_some_and(|derived| derived != own.trim()) {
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

    let random = || [(); 2].map(|()| environment.new_uuid().simple().to_string()).concat();
    let secret = match saved.filter(|_| is_saved) {
        Some(saved) => read_text(files, &saved, MAX_SECRET_BYTES)?,
        None => derived.unwrap_or_else(random),
    };
    let failed = |error: io::Error| ServerError::System { what: "to store `s3-secret`", error };
    files.locate(&path).replace(&format!("{}\n", secret.trim())).map_err(failed)?;
    Ok(true)
}
