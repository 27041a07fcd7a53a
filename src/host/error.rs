//! A [`ServerError`] says why a server could not start or had to stop. Its message tells the
//! operator what to do, and its exit code tells a service manager whether a restart may help.

use std::io;
use std::path::{Path, PathBuf};

use jangada_net::PeersError;
use jangada_net::tls::TlsError;
use jangada_storage::internal::prelude::*;
use jangada_storage::{DataDirError, Identity, StorageError};

use crate::config::ConfigError;

/// Why a server cannot start, or has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServerError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory cannot be used.
    #[error("{error}{next}", error = .0, next = next_step_of(.0))]
    Directory(DataDirError),
    /// The server cannot listen for other servers.
    #[error(transparent)]
    Peers(#[from] PeersError),
    /// The server's certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The server cannot listen for HTTP clients.
    #[error("cannot serve HTTP at {address}: {error}; free the port, or change `http`")]
    Http {
        /// The address.
        address: String,
        /// The system's error.
        error: io::Error,
    },
    /// The server cannot listen for S3 clients.
    #[error("cannot serve S3 at {address}: {error}; free the port, or change `s3`")]
    #[non_exhaustive]
    S3 {
        /// The address.
        address: String,
        /// The system's error.
        error: io::Error,
    },
    /// The host name on which the server should listen does not resolve to an address of this
    /// machine.
    #[error("cannot listen at {address}: {error}; correct the host name, or use an IP address")]
    #[non_exhaustive]
    Name {
        /// The name and the port.
        address: String,
        /// Why the name cannot be used.
        error: io::Error,
    },
    /// The storage failed while the server was running.
    #[error(
        "the storage in {} failed, so the server stops: {error}{}",
        data.display(),
        next_step(data, *identity, error)
    )]
    Storage {
        /// The data directory.
        data: PathBuf,
        /// The cluster and the server that the data directory belongs to.
        identity: Identity,
        /// What is wrong.
        error: Box<StorageError>,
    },
    /// One of the server's actors panicked.
    #[error("an assertion failed, so the server stops: {0}")]
    Assertion(String),
    /// The system denies a basic resource.
    #[error("the operating system refused {what}: {error}")]
    System {
        /// The resource.
        what: &'static str,
        /// The system's error.
        error: io::Error,
    },
    /// The archive's object store does not respond at startup, and the server has never reached it
    /// with the current settings.
    #[error("the archive cannot be used: {reason}")]
    #[non_exhaustive]
    Archive {
        /// What has failed, and what to do about it.
        reason: String,
    },
}

impl From<DataDirError> for ServerError {
    fn from(error: DataDirError) -> Self {
        Self::Directory(error)
    }
}

impl ServerError {
    /// Returns the exit code of the process.
    ///
    /// | code | meaning | restarting |
    /// |---|---|---|
    /// | 0 | a graceful stop | |
    /// | 1 | an assertion failed, or the system denies a basic resource | may help |
    /// | 2 | the settings or the certificates are invalid | does not help |
    /// | 3 | the data directory cannot be used, or its state is wrong | does not help |
    /// | 4 | an address cannot be listened on, or a new archive cannot be reached | may help |
    /// | 5 | the disk failed while the server ran | may help |
    /// | 128 + n | signal n ended it at once | |
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Assertion(_) | Self::System { .. } => 1,
            Self::Config(_) | Self::Tls(_) => 2,
            Self::Directory(_) => 3,
            Self::Storage { error, .. } if error.needs_operator() => 3,
            Self::Peers(_)
            | Self::Http { .. }
            | Self::S3 { .. }
            | Self::Name { .. }
            | Self::Archive { .. } => 4,
            Self::Storage { .. } => 5,
        }
    }
}

/// Returns the text that tells the operator how to make a server with a corrupted log rejoin its
/// cluster. The text has no final full stop, so that the caller can continue the sentence.
///
/// The server cannot tell whether its cluster has other members, because the log that lists them is
/// corrupted. So the text also says what to do in a single-server cluster.
pub fn rejoin_instructions(data: &Path, Identity { cluster, server }: Identity) -> String {
    format!(
        "Run `jangada join --id {} --data {} --cluster {cluster} --damaged`, which moves the \
         server's log aside, and start the server again: it fetches all data from the other \
         servers. If there are none, as in a single-server cluster, create a new cluster and \
         restore a backup",
        server.0,
        data.display()
    )
}

/// Returns the advice to append to the message of a storage error. The advice is empty unless the
/// server must rejoin its cluster.
fn next_step(data: &Path, identity: Identity, error: &StorageError) -> String {
    let alternative = match error {
        StorageError::NotFormatted => "",
        _ => ", unless `jangada log verify` suggests a simpler fix",
    };
    if error.must_join_again() {
        format!(". {}{alternative}", rejoin_instructions(data, identity))
    } else {
        String::new()
    }
}

/// Returns the [`next_step`] for the storage error inside a data directory's error, if there is
/// one.
fn next_step_of(error: &DataDirError) -> String {
    match error {
        DataDirError::Storage { path, identity, error } => {
            path.parent().map_or_else(String::new, |data| next_step(data, *identity, error))
        }
        _ => String::new(),
    }
}

/// Returns the error of a server whose actors have ended without giving a reason.
pub fn unexpected_end() -> ServerError {
    ServerError::Assertion("the server's actors stopped unexpectedly".to_owned())
}
