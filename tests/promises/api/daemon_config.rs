//! `jangada::daemon::config` of release 0.1.0. Never edit this file to make it compile.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::path::{Path, PathBuf};
use std::time::Duration;

use jangada::daemon::config::{
    ConfigError, HttpSettings, KEYS, Key, Layers, LogFormat, Settings, log_filter,
};
use jangada::{actors, daemon, http, net, raft};
use uuid::Uuid;

use super::{Auto, Value};

constants! {
    KEYS: &[Key];
}

structs! {
    HttpSettings {
        secure: bool, open: bool, hosts: Vec<String>, origins: Vec<String>, workers: usize,
        limits: http::Limits,
    };
    Key {
        name: &'static str, value: Option<&'static str>, help: &'static str,
        default: Option<&'static str>,
    };
    Settings {
        id: raft::ServerId, data: PathBuf, cluster: Option<Uuid>, listen: String, http: String,
        advertise: Option<String>, advertise_http: Option<String>, peers: daemon::PeerAddresses,
        tls: Option<net::tls::TlsFiles>, tokens: Option<PathBuf>, http_settings: HttpSettings,
        timing: raft::Timing, leases: bool, snapshots: actors::SnapshotPolicy, kept_entries: u64,
        scrub_period: Option<Duration>, black_box: Option<u64>, shutdown_timeout: Duration,
        chaos: bool, log: String, log_format: LogFormat,
    };
}

enums! {
    LogFormat { Text, Json }
}

implements! {
    for ConfigError { Auto + Debug + Error }
    for HttpSettings { Value }
    for Key { Auto + Clone + Copy + Debug }
    for Layers { Value + Display }
    for LogFormat { Value + Copy }
    for Settings { Auto + Clone + Debug + PartialEq }
}

functions! {
    fn log_filter(text: &str) -> Result<String, String>;
}

functions! { Layers:
    fn new(flags: &BTreeMap<&'static str, String>, variables: impl Fn(&str) -> Option<String>,
        file: Option<&Path>) -> Result<Layers, ConfigError>;
    fn settings(it: &Layers) -> Result<Settings, ConfigError>;
}

functions! { Settings:
    fn new(id: raft::ServerId, data: &Path, tls: Option<net::tls::TlsFiles>)
        -> Result<Settings, ConfigError>;
}
