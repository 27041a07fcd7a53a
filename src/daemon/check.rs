//! Checks the settings of a server, for `jangada serve --check`.

use jangada_raft::MachineName;
use jangada_storage::{DataDir, DataDirError, ExpectedIdentity};

use super::config::{Config, Settings};
use super::error::ServerError;
use super::founding::cluster_of;
use super::serve::{Credentials, check_listeners, warn_if_shared};

/// Checks the certificates, the tokens and the access to HTTP as [`serve`](super::serve()) does,
/// but starts nothing. Logs a warning if there is no data directory yet, and for whatever would
/// make a peer or a client refuse the server or fail to reach it.
///
/// # Errors
/// Why the server would not start with these settings.
pub fn check(settings: &Settings) -> Result<(), ServerError> {
    Config::from(settings.clone()).check()
}

impl Config {
    /// Does what [`check`] does, with all settings.
    ///
    /// # Errors
    /// Why the server would not start.
    pub fn check(&self) -> Result<(), ServerError> {
        let settings = &self.settings;
        let expected = ExpectedIdentity { cluster: settings.cluster, server: Some(settings.id) };
        let cluster = match DataDir::identify(&settings.data, expected) {
            Ok(identity) => {
                DataDir::expect_machine(&settings.data, MachineName::FILES)?;
                Some(identity.cluster)
            }
            Err(DataDirError::NotFound { .. }) if self.creates_directory() => {
                Some(cluster_of(settings)?)
            }
            // No error, because settings are often checked before, and on another machine.
            Err(error @ DataDirError::NotFound { .. }) => {
                log::warn!("the server cannot start yet: {error}");
                settings.cluster
            }
            Err(error) => return Err(error.into()),
        };
        warn_if_shared(&settings.data);
        let cluster = match (cluster, &settings.tls) {
            (None, Some(files)) => files.cluster()?,
            _ => cluster,
        };
        check_listeners(self, &Credentials::load(self, cluster.unwrap_or_default())?)
    }
}
