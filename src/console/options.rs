//! Defines the console's flags: which cluster it starts or connects to, and how the session treats
//! errors and colours.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::PathBuf;

use jangada_client::{Endpoint, read_token};
use jangada_script::internal::DISK_KINDS;
use jangada_storage::DiskKind;

use super::paint::ColorChoice;
use crate::fleet::{Credentials, RemoteClusterOptions};

/// The options of the console.
#[derive(Clone, PartialEq, Eq, Debug, clap::Args)]
pub struct Options {
    /// The number of servers, from 1 to 64
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=64))]
    pub servers: u64,
    /// The seed of all random choices; without it, a new one each time
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Use virtual time, which stands still while you type: `play`, `step`, `rewind`
    #[arg(long = "virtual")]
    pub virtual_time: bool,
    /// The disks: `memory`, or `simulated`, which can fail
    #[arg(long, value_name = "KIND", default_value = "memory", value_parser = disk_kind)]
    pub disks: DiskKind,
    /// Connect to a running cluster: the URLs of one or more servers, as `http://HOST:PORT`
    #[arg(long, value_name = "URL,...", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["servers", "seed", "virtual_time", "disks"])]
    pub connect: Vec<Endpoint>,
    /// With --connect over `https`: the cluster's CA certificate
    #[arg(long, value_name = "FILE", requires = "connect")]
    pub cacert: Option<PathBuf>,
    /// With --connect: a file whose first line is the token
    #[arg(long, value_name = "FILE", requires = "connect")]
    pub token_file: Option<PathBuf>,
    /// With --connect, if the servers use TLS: the directory with ca.pem and the certificate that
    /// `jangada cert client console` creates; not needed over `https` with a token
    #[arg(long, value_name = "DIR", requires = "connect")]
    pub tls: Option<PathBuf>,
    /// How the session goes.
    #[command(flatten)]
    pub session: SessionOptions,
}

/// How a session goes, whatever its cluster is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::Args)]
pub struct SessionOptions {
    /// Continue after an error, if the commands come from a file or a pipe
    #[arg(long)]
    pub keep_going: bool,
    /// When to use colours
    #[arg(long, value_name = "WHEN", default_value = "auto")]
    pub color: ColorChoice,
}

/// Parses the value of `--disks`.
pub(super) fn disk_kind(word: &str) -> Result<DiskKind, String> {
    let found = DISK_KINDS.iter().find(|(name, _)| *name == word);
    found.map(|(_, kind)| *kind).ok_or_else(|| "expected memory or simulated".to_owned())
}

impl Options {
    /// Returns the options for connecting to a running cluster. If `--token-file` or `--cacert` is
    /// missing, the same environment variables apply as for the client commands.
    ///
    /// # Errors
    /// If the token cannot be read.
    pub(super) fn remote_options(&self) -> io::Result<RemoteClusterOptions> {
        // Read the variables here, and not through clap's `env`. clap would treat a variable as if
        // its flag had been given, and would then fail whenever `--connect` is missing.
        let path_from_env = |variable| std::env::var_os(variable).map(PathBuf::from);
        let token_file = self.token_file.clone().or_else(|| path_from_env("JANGADA_TOKEN_FILE"));
        let token = read_token(token_file.as_deref())?;
        let authority = self.cacert.clone().or_else(|| path_from_env("JANGADA_CACERT"));
        let credentials = Credentials { authority, token };
        Ok(RemoteClusterOptions {
            endpoints: self.connect.clone(),
            credentials,
            tls: self.tls.clone(),
        })
    }

    /// Returns the seed that was given, or a new one that is short enough to type.
    pub(super) fn seed(&self) -> u64 {
        // `RandomState` is seeded by the operating system, so any hash from it is a random number.
        self.seed.unwrap_or_else(|| RandomState::new().hash_one(()) >> 32)
    }
}
