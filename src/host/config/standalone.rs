//! The setting `standalone` runs a cluster of one server without any preparation. This module gives
//! such a server its defaults, and `bootstrap/standalone.rs` creates its data directory.

use std::path::Path;

use jangada_text::boolean;

use super::ConfigError;
use super::layers::Layers;

/// The file in the data directory that has the generated `s3-secret`.
pub const STANDALONE_SECRET: &str = "s3-secret";
/// The origin of the defaults that this module adds.
const ORIGIN: &str = "from `standalone`";

/// What a standalone server decides for itself, because the settings leave it open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standalone {
    /// Whether `listen` is set. Otherwise the server opens no native port.
    pub(crate) has_native_port: bool,
    /// Whether the server may use another HTTP port if the default one is taken.
    pub(crate) may_move_http: bool,
    /// Whether the server generates its `s3-secret`.
    pub(crate) generates_secret: bool,
}

impl Layers {
    /// Adds the defaults of a standalone server, if this is one. What was given explicitly stays.
    pub(super) fn add_standalone_defaults(&mut self) {
        if !self.required("standalone", boolean).unwrap_or(false) {
            return;
        }
        let mut defaults = vec![("id", "1".to_owned()), ("s3", "127.0.0.1:9000".to_owned())];
        if let Some((data, _)) = self.0.get("data") {
            let secret = Path::new(data).join(STANDALONE_SECRET);
            defaults.push(("s3-secret", secret.display().to_string()));
        }
        // Without a native port, there is no traffic to secure.
        if !["listen", "tls", "tls-ca"].into_iter().any(|key| self.is_given(key)) {
            defaults.push(("insecure", "true".to_owned()));
        }
        for (key, value) in defaults {
            if !self.is_given(key) {
                self.0.insert(key, (value, ORIGIN.to_owned()));
            }
        }
    }

    pub(super) fn standalone(&self) -> Result<Option<Standalone>, ConfigError> {
        if !self.required("standalone", boolean)? {
            return Ok(None);
        }
        let of_clusters = ["founders", "peers", "pod", "replicas-file"];
        if let Some(key) = of_clusters.into_iter().find(|key| self.is_given(key)) {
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
        }))
    }

    fn is_given(&self, key: &str) -> bool {
        self.0.get(key).is_some_and(|(_, origin)| origin != "default" && origin != ORIGIN)
    }
}
