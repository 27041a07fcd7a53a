//! Checks the settings of a server, for `jangada serve --check`.

use jangada_net::Role;
use jangada_net::tls::{Tls, TlsFiles};
use jangada_storage::{DataDir, DataDirError, ExpectedIdentity};

use super::config::Settings;
use super::error::ServerError;
use super::serve::check_http;

/// Checks the certificates, the tokens and the access to HTTP as [`serve`](super::serve()) does,
/// but starts nothing. Logs a warning if there is no data directory yet.
///
/// # Errors
/// Why the server would not start with these settings.
pub fn check(settings: &Settings) -> Result<(), ServerError> {
    let expected = ExpectedIdentity { cluster: settings.cluster, server: Some(settings.id) };
    let cluster = match DataDir::identify(&settings.data, expected) {
        Ok(identity) => Some(identity.cluster),
        // No error, because settings are often checked before, and on another machine.
        Err(error @ DataDirError::NotFound { .. }) => {
            log::warn!("the server cannot start yet: {error}");
            settings.cluster
        }
        Err(error) => return Err(error.into()),
    };
    let load = |files: &TlsFiles| -> Result<_, ServerError> {
        let cluster = match cluster {
            Some(cluster) => cluster,
            None => files.cluster()?.unwrap_or_default(),
        };
        Ok(Tls::load(files.clone(), cluster, Role::Server(settings.id))?)
    };
    let tls = settings.tls.as_ref().map(load).transpose()?;
    check_http(settings, tls.as_deref())
}
