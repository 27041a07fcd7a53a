//! The setting `standalone` runs a cluster of one server without any preparation. This module gives
//! such a server its defaults, and `bootstrap/standalone.rs` creates its data directory.
//!
//! `Layers` holds the merged settings. It maps the name of each setting to `(value, origin)`, where
//! the *origin* is a text that says where the value came from, such as `--id` or `default`.

use std::path::{Path, absolute};

use jangada_text::{boolean, expand_home};

use super::ConfigError;
use super::keys::KEYS;
use super::layers::Layers;
use super::values::toml_string;

/// The name of the file in the data directory that holds the generated `s3-secret`, from which the
/// secrets of S3 access keys are derived.
pub const STANDALONE_SECRET: &str = "s3-secret";
/// The configuration file in the data directory that records the settings of the last start.
pub const STANDALONE_SETTINGS: &str = "last-settings.toml";
/// The origin of the defaults that this module adds.
const ORIGIN: &str = "from `standalone`";

/// The choices that a standalone server makes for itself, because the operator has not set the
/// corresponding settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Standalone {
    /// Whether `listen` is set. Otherwise the server opens no native port.
    pub(crate) has_native_port: bool,
    /// Whether the server may use another HTTP port if the default one is taken.
    pub(crate) may_move_http: bool,
    /// Whether the server generates its `s3-secret`.
    pub(crate) generates_secret: bool,
    /// The text to write to the file [`STANDALONE_SETTINGS`].
    pub(crate) settings: String,
}

impl Layers {
    /// Adds the defaults of a standalone server, if `standalone` is set. Explicit settings are
    /// kept.
    pub(super) fn add_standalone_defaults(&mut self) {
        // An invalid value counts as off here. The method `standalone` reports the error.
        if !self.required("standalone", boolean).unwrap_or(false) {
            return;
        }

        let mut defaults = vec![("id", "1".to_owned()), ("s3", "127.0.0.1:9000".to_owned())];
        if let Some((data, _)) = self.0.get("data") {
            let secret = Path::new(data).join(STANDALONE_SECRET);
            defaults.push(("s3-secret", secret.display().to_string()));
        }
        // Without `listen`, the server opens no native port, so there is no traffic to secure. Do
        // not demand certificates then, unless the operator has configured TLS.
        if !["listen", "tls", "tls-ca"].into_iter().any(|key| self.is_given(key)) {
            defaults.push(("insecure", "true".to_owned()));
        }

        for (key, value) in defaults {
            if !self.is_given(key) {
                self.0.insert(key, (value, ORIGIN.to_owned()));
            }
        }
    }

    /// Returns the choices that are left to a standalone server; `None` if `standalone` is off.
    /// Fails if a setting for a cluster of several servers is given, too.
    pub(super) fn standalone(&self) -> Result<Option<Standalone>, ConfigError> {
        if !self.required("standalone", boolean)? {
            return Ok(None);
        }
        let cluster_keys = ["founders", "peers", "pod", "replicas-file"];
        if let Some(key) = cluster_keys.into_iter().find(|key| self.is_given(key)) {
            return Err(ConfigError(format!(
                "`standalone` runs a cluster of one server, but `{key}` is set ({}): remove one of \
                 them",
                self.shown(key)
            )));
        }
        Ok(Some(Standalone {
            has_native_port: self.is_given("listen"),
            may_move_http: !self.is_given("http"),
            generates_secret: !self.is_given("s3-secret"),
            settings: self.format_given_settings(),
        }))
    }

    /// Formats the settings that the operator has set as a configuration file. Paths are made
    /// absolute, and `s3-secret-key` is left out.
    fn format_given_settings(&self) -> String {
        let mut text = "# The settings of the last start, for `jangada cluster create --from`.\n\
                        # The server does not read this file.\n"
            .to_owned();
        for key in KEYS {
            if key.name == "s3-secret-key" || !self.is_given(key.name) {
                continue;
            }

            let (value, _origin) = &self.0[key.name];
            // `key.value` is the placeholder in the setting's usage line, as in `--data DIR`.
            let is_path = matches!(key.value, Some("FILE" | "DIR")) && !self.is_off(key.name);
            let path = if is_path { absolute(expand_home(Path::new(value))).ok() } else { None };
            let value = match path {
                Some(path) => path.display().to_string(),
                None => value.clone(),
            };
            text += &format!("{} = {}\n", key.name, toml_string(&value));
        }
        text
    }

    /// Returns whether the operator has set `key`. A default does not count, whether it is the
    /// setting's general default or one that this module has added.
    fn is_given(&self, key: &str) -> bool {
        self.0.get(key).is_some_and(|(_, origin)| origin != "default" && origin != ORIGIN)
    }
}
