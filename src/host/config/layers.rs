//! [`Layers`] holds the text of each setting from flags, environment variables and the file, and
//! parses it into a [`Config`].
//!
//! A *layer* is one source of values. In order of precedence, the layers are flags, environment
//! variables, the configuration file, and the defaults.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use jangada_engine::SnapshotPolicy;
use jangada_net::Role;
use jangada_net::tls::{IdentityFiles, TlsFiles};
use jangada_raft::{ServerId, Timing};
use jangada_script::parse_duration;
use jangada_storage::{DataDirError, ExpectedIdentity};
use jangada_text::boolean;

use super::file::read_file;
use super::keys::{KEYS, Key, env_var_name};
use super::limits::Limits;
use super::peers::{PeerAddresses, parse_address, server_id, server_ids};
use super::values::{
    blackbox_bytes, hosts, is_word, log_filter, log_format, origins, path, positive,
    positive_duration, positive_u32, scrub_period, size, timeouts, toml_string, uuid, whole,
    workers,
};
use super::{Config, ConfigError, HttpSettings, Settings, archive};
use crate::environment::{Environment, FileSystem};

/// The effective text of every setting that has a value. The map holds `(value, origin)`, where the
/// origin says where the value came from, such as `--id` or `default`.
#[derive(Clone, PartialEq, Eq)]
pub struct Layers(pub(super) BTreeMap<&'static str, (String, String)>);

/// The text that is appended to the origin of the setting `archive` if an environment variable has
/// overridden a different value in the configuration file.
pub(super) const OVERRIDES_FILE: &str = ", instead of the file's value";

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
        Self::read(&*Environment::system().files, flags, variables, file)
    }

    /// Merges the layers as [`new`](Self::new) does, and looks for the file in this file system.
    pub fn read(
        files: &dyn FileSystem,
        flags: &BTreeMap<&'static str, String>,
        variables: impl Fn(&str) -> Option<String>,
        file: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let mut file_values = match file {
            Some(file) => read_file(files, file)?,
            None => BTreeMap::new(),
        };

        let mut layers = Self(BTreeMap::new());
        for key in KEYS {
            let in_file = file_values.remove(key.name);
            if let Some(chosen) = choose_value(key, flags, &variables, in_file) {
                layers.0.insert(key.name, chosen);
            }
        }

        // Fill in the values that depend on other settings or on the data directory.
        if let Some(file) = file {
            // With the setting `portable`, paths are relative to the configuration file. systemd
            // sets `STATE_DIRECTORY`, which can provide the default for `data`.
            layers.resolve_beside(file, variables("STATE_DIRECTORY").as_deref());
        }
        layers.add_pod_defaults();
        if let Some(Ok(id)) = layers.id_on_disk() {
            layers.0.insert("id", (id.0.to_string(), "from the data directory".to_owned()));
        }
        layers.add_standalone_defaults();
        layers.add_default_addresses();
        // A certificate turns on `https`, unless the user has set `https` explicitly.
        if layers.0.contains_key("https-cert") && layers.given("https").is_none() {
            layers.0.insert("https", ("true".to_owned(), "from `https-cert`".to_owned()));
        }
        Ok(layers)
    }

    /// Reads the server ID from the data directory. Returns `None` unless `data` is set and `id` is
    /// not.
    fn id_on_disk(&self) -> Option<Result<ServerId, DataDirError>> {
        let Ok(Some(data)) = self.get("data", path) else { return None };
        if self.0.contains_key("id") {
            return None;
        }
        let identity =
            Environment::system().files.locate(&data).identify(ExpectedIdentity::default());
        Some(identity.map(|found| found.server))
    }

    /// Adds the defaults for `listen` and `http`, which depend on the server ID. Does nothing if
    /// the ID is missing or invalid.
    fn add_default_addresses(&mut self) {
        let Ok(id) = self.required("id", server_id) else { return };
        let loopback =
            |base_port: u64| (format!("127.0.0.1:{}", base_port + id.0), "default".to_owned());

        // If `peers` has an address for this server, the other servers will connect to that
        // address, so listen there.
        let peers = self.get("peers", str::parse::<PeerAddresses>).ok().flatten();
        let listen = match peers.and_then(|mut peers| peers.0.remove(&id)) {
            Some(address) => (address, "from `peers`".to_owned()),
            None => loopback(4000),
        };
        self.0.entry("listen").or_insert(listen);
        self.0.entry("http").or_insert_with(|| loopback(3000));
    }

    /// Parses the values.
    ///
    /// # Errors
    /// If a value is invalid or missing, or contradicts another.
    pub fn config(&self) -> Result<Config, ConfigError> {
        let standalone = self.standalone()?;
        // `pod` has already been turned into other settings, so it is only validated here.
        self.pod()?;
        let settings = self.basic_settings()?;
        let replicas_file = self.get("replicas-file", path)?;
        let founders = self.get("founders", server_ids)?.unwrap_or_default();
        let audit_log = self.get("audit-log", path)?;
        let archive = self.archive()?;
        // `portable` has already been applied to the paths, so it is only validated here.
        self.required("portable", boolean)?;
        let secure = settings.http_settings.secure;
        let s3 = self.s3(standalone.is_some())?;

        // HTTPS needs a certificate: its own, or else that of the cluster's TLS settings.
        let invalid = |why: &str| Err(ConfigError(why.to_owned()));
        let https = match (self.get("https-cert", path)?, self.get("https-key", path)?) {
            (None, None) if secure && settings.tls.is_none() => {
                return Err(ConfigError::https_without_certificate());
            }
            (None, None) => None,
            (Some(certificate), Some(key)) if secure => Some(IdentityFiles { certificate, key }),
            (Some(_), Some(_)) => {
                return invalid("`https-cert` is set, but `https` is off: remove one of them");
            }
            _ => return invalid("`https-cert` and `https-key` must be given together"),
        };

        Ok(Config {
            https,
            founders,
            replicas_file,
            s3,
            audit_log,
            archive,
            standalone,
            ..settings.into()
        })
    }

    /// Parses the values, for a program that needs no more than [`Settings`].
    ///
    /// # Errors
    /// If [`config`](Self::config) would fail, or if something is set that only [`Config`] has.
    pub fn settings(&self) -> Result<Settings, ConfigError> {
        let Config {
            settings,
            https,
            founders,
            replicas_file,
            s3,
            audit_log,
            archive,
            joins: _,
            standalone,
        } = self.config()?;

        // `Settings` has no fields for these settings. Refuse them rather than ignore them.
        let unsupported = [
            ("standalone", standalone.is_some()),
            ("founders", !founders.is_empty()),
            ("replicas-file", replicas_file.is_some()),
            ("https-cert", https.is_some()),
            ("s3", s3.is_some()),
            ("audit-log", audit_log.is_some()),
            ("archive", archive.is_some()),
        ];
        match unsupported.into_iter().find(|(_, is_set)| *is_set) {
            Some((key, _)) => Err(ConfigError(format!("this binary does not support `{key}`"))),
            None => Ok(settings),
        }
    }

    /// Parses the settings that have a field in `Settings`.
    fn basic_settings(&self) -> Result<Settings, ConfigError> {
        let id = self.required("id", server_id).map_err(|error| match self.id_on_disk() {
            Some(Err(why)) => ConfigError(format!("{error}. It cannot be read either: {why}")),
            _ => error,
        })?;

        let (min, max) = self.required("election-timeout", timeouts)?;
        let heartbeat = self.required("heartbeat", parse_duration)?;
        let timing = Timing { election_timeout_min: min, election_timeout_max: max, heartbeat };
        if heartbeat.is_zero() || heartbeat * 2 > min {
            return Err(ConfigError(format!(
                "`heartbeat` ({}) must be at most half the shortest `election-timeout` ({})",
                self.shown("heartbeat"),
                self.shown("election-timeout")
            )));
        }

        let entries = self.required("snapshot-entries", positive)?;
        let bytes = self.required("snapshot-bytes", size)?;
        Ok(Settings {
            id,
            data: self.required("data", path)?,
            cluster: self.get("cluster", uuid)?,
            listen: self.required("listen", parse_address)?,
            http: self.required("http", parse_address)?,
            advertise: self.get("advertise", parse_address)?,
            advertise_http: self.get("advertise-http", parse_address)?,
            peers: self.required("peers", str::parse)?,
            tls: self.tls(id)?,
            tokens: self.get("tokens", path)?,
            http_settings: self.http_settings()?,
            timing,
            leases: self.required("leases", boolean)?,
            snapshots: SnapshotPolicy { entries, bytes },
            kept_entries: self.required("snapshot-keep", whole)?,
            scrub_period: self.required("scrub", scrub_period)?,
            black_box: self.required("blackbox", blackbox_bytes)?,
            shutdown_timeout: self.required("shutdown-timeout", parse_duration)?,
            chaos: self.required("chaos", boolean)?,
            log: self.required("log", log_filter)?,
            log_format: self.required("log-format", log_format)?,
        })
    }

    fn http_settings(&self) -> Result<HttpSettings, ConfigError> {
        Ok(HttpSettings {
            secure: self.required("https", boolean)?,
            open: self.required("http-open", boolean)?,
            hosts: self.required("http-hosts", hosts)?,
            origins: self.required("http-origins", origins)?,
            workers: self.required("http-workers", workers)?,
            limits: Limits {
                connections: self.required("http-connections", positive_u32)? as usize,
                rate: self.get("http-rate", positive_u32)?,
                body: self.required("http-body", size)?,
                header_timeout: self.required("http-headers-timeout", positive_duration)?,
                silence: self.required("http-silence", positive_duration)?,
                ..Limits::default()
            },
        })
    }

    /// Returns the TLS files of the server `id`, or `None` if the setting `insecure` turns TLS off.
    fn tls(&self, id: ServerId) -> Result<Option<TlsFiles>, ConfigError> {
        let insecure = self.required("insecure", boolean)?;
        let directory = self.get("tls", path)?;
        let defaults =
            directory.map(|directory| TlsFiles::in_directory(&directory, &Role::Server(id)));

        // `tls-ca`, `tls-cert` and `tls-key` each override the file in the `tls` directory.
        let (default_authority, default_identity) = match defaults {
            Some(files) => (Some(files.authority), files.identity),
            None => (None, None),
        };
        let (default_certificate, default_key) = match default_identity {
            Some(identity) => (Some(identity.certificate), Some(identity.key)),
            None => (None, None),
        };
        let authority = self.get("tls-ca", path)?.or(default_authority);
        let certificate = self.get("tls-cert", path)?.or(default_certificate);
        let key = self.get("tls-key", path)?.or(default_key);

        let why = match (insecure, authority, certificate, key) {
            (true, None, None, None) => return Ok(None),
            (true, ..) => "certificates cannot be combined with `insecure`: remove one of them",
            (false, None, None, None) => {
                "no certificates are configured: pass --tls DIR (`jangada cert` creates the \
                 directory). Alternatively, pass --insecure, but then anyone who can reach the \
                 native port can read and change everything"
            }
            (false, Some(authority), Some(certificate), Some(key)) => {
                let identity = Some(IdentityFiles { certificate, key });
                return Ok(Some(TlsFiles { authority, identity }));
            }
            (false, ..) => {
                "without `tls`, all of `tls-ca`, `tls-cert` and `tls-key` must be given together"
            }
        };
        Err(ConfigError(why.to_owned()))
    }

    /// Returns the value and the origin of a setting, for an error message.
    pub(super) fn shown(&self, key: &str) -> String {
        self.0.get(key).map_or_else(String::new, |(value, origin)| format!("{value}, {origin}"))
    }

    /// Parses a setting, if it has a value. An error names the setting, its value and its origin.
    pub(super) fn get<T>(
        &self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ConfigError> {
        let Some((value, origin)) = self.0.get(key) else { return Ok(None) };
        let shown = archive::without_secret(key, value);
        let invalid = |why: String| ConfigError(format!("`{key}` = `{shown}` ({origin}): {why}"));
        parse(value).map(Some).map_err(invalid)
    }

    /// Like `get`, but fails if the setting has no value.
    pub(super) fn required<T>(
        &self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, ConfigError> {
        self.get(key, parse)?.ok_or_else(|| {
            let variable = env_var_name(key);
            ConfigError(format!(
                "`{key}` is not set: use --{key}, the environment variable {variable}, or `{key}` \
                 in the configuration file"
            ))
        })
    }
}

/// Returns `(value, origin)` of one setting, from the layer with the highest precedence that has a
/// value. `in_file` is the `(value, origin)` that the configuration file has for the setting.
fn choose_value(
    key: &Key,
    flags: &BTreeMap<&'static str, String>,
    variables: &impl Fn(&str) -> Option<String>,
    in_file: Option<(String, String)>,
) -> Option<(String, String)> {
    if let Some(value) = flags.get(key.name) {
        return Some((value.clone(), format!("--{}", key.name)));
    }

    // As an exception, `archive = "off"` in the file overrides the environment variable. The reason
    // is that `jangada cluster env` sets `JANGADA_ARCHIVE` in an operator's shell, for commands
    // that read the archive. If the operator starts a copy of a server in that shell, the copy must
    // not write to the archive of the original.
    let is_archive = key.name == "archive";
    if is_archive && in_file.as_ref().is_some_and(|(value, _)| is_word(value, "off")) {
        return in_file;
    }

    let variable = env_var_name(key.name);
    if let Some(value) = variables(&variable).filter(|value| !value.is_empty()) {
        let mut origin = variable;
        if is_archive && in_file.as_ref().is_some_and(|(file_value, _)| *file_value != value) {
            origin += OVERRIDES_FILE;
        }
        return Some((value, origin));
    }

    // Ignore an invalid `RUST_LOG`, because it may be meant for another program.
    if let Some(value) = variables("RUST_LOG")
        && key.name == "log"
        && log_filter(&value).is_ok()
    {
        return Some((value, "RUST_LOG".to_owned()));
    }

    if in_file.is_some() {
        return in_file;
    }
    key.default.map(|value| (value.to_owned(), "default".to_owned()))
}

/// Formats the effective values as an equivalent configuration file, with their origins as
/// comments.
impl fmt::Display for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for key in KEYS {
            let Some((value, origin)) = self.0.get(key.name) else {
                writeln!(f, "# {} is not set", key.name)?;
                continue;
            };
            let value = &archive::without_secret(key.name, value);

            // Write numbers and booleans without quotes. A text such as `007` keeps its quotes,
            // because it is not how TOML writes that number.
            let is_number = value.parse::<i64>().is_ok_and(|number| number.to_string() == *value);
            let is_switch = key.value.is_none();
            let is_bare = is_number || (is_switch && value.parse::<bool>().is_ok());
            let value = if is_bare { value.clone() } else { toml_string(value) };
            // The origin may be a file name, which can contain control characters.
            writeln!(f, "{} = {value}  # {}", key.name, origin.replace(char::is_control, "?"))?;
        }
        Ok(())
    }
}

/// Shows what `Display` shows, which leaves out secrets.
impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Layers").field(&self.to_string()).finish()
    }
}
