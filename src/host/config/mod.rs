//! This module defines and reads the settings of a server. In order of precedence, a value comes
//! from a flag, an environment variable, the configuration file, or the default.
//!
//! Every setting is a [`Key`] in the table of `keys.rs`, and is parsed in `layers.rs`. A key's name
//! determines the flag, the environment variable (`JANGADA_` and the name in uppercase) and the key
//! in the configuration file. Each value records where it came from, for error messages and for
//! `jangada config show`.

pub(crate) mod archive;
pub(crate) mod file;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod keys;
pub(crate) mod layers;
pub(crate) mod limits;
pub(crate) mod peers;
pub(crate) mod pod;
mod portable;
pub(crate) mod program;
pub(crate) mod s3;
pub(crate) mod s3_users;
pub(crate) mod standalone;
pub(crate) mod values;
pub(crate) mod warnings;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use archive::ArchiveSettings;
use easy_ext::ext;
use jangada_engine::SnapshotPolicy;
use jangada_net::tls::{IdentityFiles, TlsFiles};
use jangada_raft::{ServerId, Timing};
use jangada_text::name;
use limits::Limits;
use peers::PeerAddresses;
use s3::S3Settings;
use standalone::Standalone;
use uuid::Uuid;

use layers::Layers;

/// An error in the settings. Its message says what is wrong, and what would be valid.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

/// All settings of a server. The basic settings are in [`Settings`]. Adding a field to that public
/// struct would break the programs that use it, so all other settings are fields of this struct.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// The basic settings.
    pub settings: Settings,
    /// A certificate from any authority, with which to serve HTTPS.
    pub https: Option<IdentityFiles>,
    /// The initial members of the cluster. If there are any, a missing data directory is created.
    pub founders: Vec<ServerId>,
    /// A file with the desired number of servers. If it is set, the membership follows that number.
    pub replicas_file: Option<PathBuf>,
    /// The settings of the S3 port, if it is on. It needs the Cargo feature `s3`, which `jangada`
    /// turns on.
    pub s3: Option<S3Settings>,
    /// The path of the audit log, if it is on.
    pub audit_log: Option<PathBuf>,
    /// The settings of the archive, if it is on. It needs the Cargo feature `archive`, which
    /// `jangada` turns on.
    pub archive: Option<ArchiveSettings>,
    /// Whether the server creates a missing data directory and joins the cluster, even without
    /// `founders`.
    pub joins: bool,
    /// The settings of a standalone server, if this is one.
    pub standalone: Option<Standalone>,
}

impl From<Settings> for Config {
    fn from(settings: Settings) -> Self {
        Self {
            settings,
            https: None,
            founders: Vec::new(),
            replicas_file: None,
            s3: None,
            audit_log: None,
            archive: None,
            joins: false,
            standalone: None,
        }
    }
}

impl Config {
    /// Returns whether the server creates its data directory if that is missing.
    pub(crate) fn creates_directory(&self) -> bool {
        !self.founders.is_empty()
            || self.replicas_file.is_some()
            || self.joins
            || self.standalone.is_some()
    }

    pub(crate) fn serves_https(&self) -> bool {
        self.settings.http_settings.secure || self.https.is_some()
    }
}

/// A server's basic settings. `Config` contains these and all other settings.
#[derive(Clone, PartialEq, Debug)]
pub struct Settings {
    /// The server's ID.
    pub id: ServerId,
    /// The server's data directory.
    pub data: PathBuf,
    /// If set, the server refuses a data directory of any other cluster.
    pub cluster: Option<Uuid>,
    /// The address to listen on for other servers and native clients.
    pub listen: String,
    /// The address to listen on for HTTP clients.
    pub http: String,
    /// The address at which others reach `listen`, if it differs from `listen`.
    pub advertise: Option<String>,
    /// The address at which clients reach `http`, if it differs from `http`.
    pub advertise_http: Option<String>,
    /// The addresses of the other servers.
    pub peers: PeerAddresses,
    /// The certificates; `None` for plain text.
    pub tls: Option<TlsFiles>,
    /// The file that lists the tokens of HTTP clients.
    pub tokens: Option<PathBuf>,
    /// The settings of the HTTP server.
    pub http_settings: HttpSettings,
    /// The election timeout and the heartbeat interval.
    pub timing: Timing,
    /// Whether a leader serves reads from its lease, without contacting a majority.
    pub leases: bool,
    /// When to take snapshots.
    pub snapshots: SnapshotPolicy,
    /// The number of entries that are kept in the log behind a snapshot.
    pub kept_entries: u64,
    /// The period in which all stored contents are read once to find corruption; `None` disables
    /// scrubbing.
    pub scrub_period: Option<Duration>,
    /// The maximum size in bytes of the black box, which records the Raft core's inputs; `None`
    /// disables it.
    pub black_box: Option<u64>,
    /// How long a graceful stop may take.
    pub shutdown_timeout: Duration,
    /// Whether clients may inject faults.
    pub chaos: bool,
    /// The log filter: a level, or one for each module, as [`log_filter`](crate::log_filter)
    /// accepts it.
    pub log: String,
    /// The format of the log.
    pub log_format: LogFormat,
}

/// The settings of the HTTP server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpSettings {
    /// Whether to serve HTTPS instead of HTTP.
    pub secure: bool,
    /// Whether to serve other hosts without requiring tokens.
    pub open: bool,
    /// The host names that clients may use for this server, besides `localhost`, its own addresses
    /// and the names in its certificate.
    pub hosts: Vec<String>,
    /// The origins whose pages may make cross-origin requests.
    pub origins: Vec<String>,
    /// The number of HTTP worker threads.
    pub workers: usize,
    /// The limits on the connections, memory and time that clients can consume.
    pub limits: Limits,
}

/// The format of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFormat {
    /// Text for people.
    Text,
    /// One JSON object per line.
    Json,
}

impl ConfigError {
    pub(crate) fn https_without_certificate() -> Self {
        let why = "`https` needs certificates: set `tls` instead of `insecure`, or `https-cert` \
                   and `https-key`";
        Self(why.to_owned())
    }
}

/// The methods of [`ConfigError`] that only jangada's own crates use. They are not public API.
#[ext(ConfigErrorExt)]
pub impl ConfigError {
    /// Reports what is wrong with the file at `path`.
    fn in_file(path: &Path, reason: impl fmt::Display) -> Self {
        Self(format!("{}: {reason}", name(path)))
    }
}

impl Settings {
    /// Returns the defaults of `jangada serve`. The server listens on the loopback address only: on
    /// port 3000 + `id` for HTTP, and on 4000 + `id` for other servers. Without `tls`, servers
    /// communicate in plain text, and anyone who reaches that port may read and change everything.
    /// Set the fields to change the rest.
    ///
    /// # Errors
    /// If `id` is not a valid server ID, or the path is empty.
    pub fn new(id: ServerId, data: &Path, tls: Option<TlsFiles>) -> Result<Self, ConfigError> {
        // Get the defaults by parsing a minimal set of flags. `insecure` only lets the parser
        // accept the missing certificates; `tls` is filled in afterwards.
        let id = id.0.to_string();
        let path = data.display().to_string();
        let given = [("id", id), ("data", path), ("insecure", "true".to_owned())];
        let settings = Layers::new(&BTreeMap::from(given), |_| None, None)?.settings()?;
        Ok(Self { data: data.to_owned(), tls, ..settings })
    }
}

#[cfg(test)]
mod tests;
