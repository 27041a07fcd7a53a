//! This module reads the settings of a file server. In order of precedence, a value comes from a
//! flag, an environment variable, the configuration file, or the default.
//!
//! Every setting is a [`Key`]. Its name determines the flag, the environment variable (`JANGADA_`
//! and the name in uppercase) and the key in the configuration file. Each value records where it
//! came from, for error messages and for `jangada config show`.

// `jangada-host` does the actual reading, and has its own `Config` and `Layers`. This crate repeats
// `Config` in order to give it the method `serve`, which starts a file server. It wraps `Layers` so
// that the method `config` returns this crate's `Config`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use jangada_net::tls::IdentityFiles;
use jangada_raft::ServerId;

#[doc(inline)]
pub use jangada_host::{
    ArchiveSettings, ConfigError, HttpSettings, KEYS, Key, LogFormat, S3Settings, Settings,
    log_filter,
};

/// All settings of a server: the basic [`Settings`], and the settings that were added after that
/// type was released.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The basic settings.
    pub settings: Settings,
    /// A certificate from any authority, with which to serve HTTPS.
    pub https: Option<IdentityFiles>,
    /// The servers that the cluster begins with, if a missing data directory is to be created.
    pub founders: Vec<ServerId>,
    /// A file with the desired number of servers. If it is set, the membership follows that number.
    pub replicas_file: Option<PathBuf>,
    /// The settings of the S3 port, if it is on. It needs the Cargo feature `s3`, which the package
    /// `jangada` turns on.
    pub s3: Option<S3Settings>,
    /// The path of the audit log, if it is on.
    pub audit_log: Option<PathBuf>,
    /// The settings of the archive, if it is on. It needs the Cargo feature `archive`, which the
    /// package `jangada` turns on.
    pub archive: Option<ArchiveSettings>,
    /// The settings of a standalone server, if this is one. Only [`Layers`] can set this field,
    /// because a standalone server has different defaults for other settings.
    pub(crate) standalone: Option<jangada_host::internal::Standalone>,
}

/// The settings after merging their sources, the *layers*. It holds the effective value of each
/// setting, still unparsed, and the layer that the value came from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Layers(pub(crate) jangada_host::internal::Layers);

impl Config {
    fn from_host(config: jangada_host::internal::Config) -> Self {
        let jangada_host::internal::Config {
            settings,
            https,
            founders,
            replicas_file,
            s3,
            audit_log,
            archive,
            joins: _,
            standalone,
        } = config;
        Self { settings, https, founders, replicas_file, s3, audit_log, archive, standalone }
    }

    pub(crate) fn into_host(self) -> jangada_host::internal::Config {
        let Self { settings, https, founders, replicas_file, s3, audit_log, archive, standalone } =
            self;
        jangada_host::internal::Config {
            settings,
            https,
            founders,
            replicas_file,
            s3,
            audit_log,
            archive,
            // Only a node, which embeds a custom state machine, sets this flag. It lets a server
            // create its data directory and join the cluster without `founders`.
            joins: false,
            standalone,
        }
    }
}

impl From<Settings> for Config {
    fn from(settings: Settings) -> Self {
        Self::from_host(settings.into())
    }
}

impl Layers {
    /// Merges the layers: flags, environment variables (`variables` returns their values), the
    /// file, and the defaults. An empty variable counts as not set. `RUST_LOG` also sets `log`,
    /// with less precedence than `JANGADA_LOG`.
    ///
    /// # Errors
    /// If the file cannot be read, or has an unknown key.
    pub fn new(
        flags: &BTreeMap<&'static str, String>,
        variables: impl Fn(&str) -> Option<String>,
        file: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        jangada_host::internal::Layers::new(flags, variables, file).map(Self)
    }

    /// Parses the values.
    ///
    /// # Errors
    /// If a value is invalid or missing, or contradicts another.
    pub fn config(&self) -> Result<Config, ConfigError> {
        self.0.config().map(Config::from_host)
    }

    /// Parses the values, for a program that needs no more than [`Settings`].
    ///
    /// # Errors
    /// If [`config`](Self::config) would fail, or if something is set that only [`Config`] has.
    pub fn settings(&self) -> Result<Settings, ConfigError> {
        self.0.settings()
    }
}

/// Formats the effective values, with their origins, as an equivalent configuration file.
impl fmt::Display for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
