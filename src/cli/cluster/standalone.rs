//! `jangada cluster create --from` makes a standalone server the first server of a cluster. This
//! module reads what that server keeps: its data directory, its S3 secret, its tokens and its
//! settings.
//!
//! A standalone server is one that was started with `jangada serve --standalone`. It has no
//! configuration file from `cluster create`, but records its settings in its data directory at each
//! start. The new configuration file copies those settings, except for the ones in the lists below.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use jangada::daemon::config::KEYS;
use jangada::http::Tokens;
use jangada::raft::ServerId;
use jangada_host::internal::prelude::*;
use jangada_host::internal::{Layers, STANDALONE_SECRET, STANDALONE_SETTINGS, toml_string};
use uuid::Uuid;

use super::{Result, at, joined, quote_path};

/// The settings that are not copied as they are, because `cluster create` writes them in its own
/// form, or because they apply only to a standalone server.
const CONVERTED: [&str; 8] =
    ["id", "data", "cluster", "standalone", "portable", "s3-secret", "tokens", "s3"];
/// The settings for which the new cluster chooses its own values. The operator gets a warning if
/// the standalone server has set any of them.
const REPLACED: [&str; 13] = [
    "listen",
    "http",
    "advertise",
    "advertise-http",
    "tls",
    "tls-ca",
    "tls-cert",
    "tls-key",
    "insecure",
    "https",
    "https-cert",
    "https-key",
    "http-open",
];
/// The settings that `--archive` replaces.
const ARCHIVE: [&str; 3] = ["archive", "archive-key", "archive-credentials"];

/// The standalone server that becomes the first server of a cluster.
pub(super) struct Standalone {
    data: PathBuf,
    pub(super) cluster: Uuid,
    /// The text of its `s3-secret`.
    pub(super) s3_secret: String,
    /// The text of its token file, if it has one.
    pub(super) tokens: Option<String>,
    /// The settings of its last start.
    settings: BTreeMap<&'static str, String>,
}

impl Standalone {
    /// Reads the standalone server whose data directory is `data`. `host_count` is the number of
    /// hosts on the command line, which must be 1.
    pub(super) fn read(data: &Path, host_count: usize) -> Result<Self> {
        if host_count != 1 {
            return Err(
                "--from needs only the host of the standalone server: add the other hosts \
                 afterwards with `jangada cluster add`"
                    .to_owned(),
            );
        }

        // The data directory must belong to server 1, with no other members.
        let found = jangada::storage::inspect(data, |_| {}).map_err(|it| it.to_string())?;
        if found.identity.server != ServerId(1) || found.summary.members().len() > 1 {
            return Err(format!(
                "{} belongs to a cluster with other servers: add hosts to that cluster with \
                 `jangada cluster add` and its own --dir",
                quote_path(data)
            ));
        }

        // Read the secrets from the files that the server's recorded settings name.
        let settings = read_settings(data)?;
        let read = |name, file: &Path| {
            jangada_text::read(file, Tokens::MAX_FILE_BYTES).map_err(|error| {
                let file = file.display();
                let record = quote_path(&data.join(STANDALONE_SETTINGS));
                format!("{file}: {error}. If that file has moved, set `{name}` in {record}")
            })
        };
        let secret_file =
            settings.get("s3-secret").map_or(data.join(STANDALONE_SECRET), PathBuf::from);
        let s3_secret = read("s3-secret", &secret_file)?;
        let tokens = settings.get("tokens").map(|file| read("tokens", Path::new(file)));
        let tokens = tokens.transpose()?;

        let data = data.canonicalize().map_err(at(data))?;
        Ok(Self { data, cluster: found.identity.cluster, s3_secret, tokens, settings })
    }

    /// Returns whether the server has an S3 port. A standalone server does, unless `s3` is `off`.
    pub(super) fn serves_s3(&self) -> bool {
        !self.settings.get("s3").is_some_and(|it| it.trim().eq_ignore_ascii_case("off"))
    }

    fn is_https(&self) -> bool {
        self.settings.get("https").is_some_and(|it| jangada_text::boolean(it) == Ok(true))
    }

    /// Returns the settings `s3-cert` and `s3-key` that keep the S3 port's TLS unchanged for its
    /// clients. The result has one of three forms:
    ///
    /// - Both settings: the port has a certificate of its own.
    /// - Only `s3-cert = "off"`: the port uses plain HTTP.
    /// - No setting: the port uses the server's own certificate.
    fn s3_certificate(&self) -> Vec<(&'static str, &str)> {
        let setting = |name| self.settings.get(name).map(String::as_str);

        // Keep an explicit setting for the S3 port.
        if let Some(certificate) = setting("s3-cert") {
            return match setting("s3-key") {
                Some(key) => vec![("s3-cert", certificate), ("s3-key", key)],
                None => vec![("s3-cert", certificate)],
            };
        }

        // Otherwise the S3 port has had the same TLS as the HTTP port. The cluster replaces the
        // settings of the HTTP port, so the S3 port needs its own.
        if let (Some(certificate), Some(key)) = (setting("https-cert"), setting("https-key")) {
            return vec![("s3-cert", certificate), ("s3-key", key)];
        }
        if self.is_https() { Vec::new() } else { vec![("s3-cert", "off")] }
    }

    /// Returns whether the S3 port uses plain HTTP. It then keeps doing so in the new cluster, even
    /// though the HTTP port gets a certificate.
    pub(super) fn serves_plain_s3(&self) -> bool {
        // A certificate comes with a key, so a single setting means `s3-cert = "off"`.
        matches!(self.s3_certificate()[..], [_])
    }

    /// Returns whether the server has tokens or a certificate.
    pub(super) fn is_secured(&self) -> bool {
        let has_tls = ["tls", "tls-ca"].iter().any(|name| self.settings.contains_key(name));
        self.tokens.is_some() || has_tls || self.is_https() || !self.serves_plain_s3()
    }

    /// Returns the lines of TOML that carry the server's settings over into its new configuration
    /// file. If `has_new_archive` is set, the old archive settings are left out.
    pub(super) fn kept_settings(&self, has_new_archive: bool) -> String {
        let is_kept = |name: &&str| {
            let is_left_out = CONVERTED.contains(name)
                || REPLACED.contains(name)
                || (has_new_archive && ARCHIVE.contains(name))
                || ["s3-cert", "s3-key"].contains(name);
            !is_left_out
        };
        let recorded = self.settings.iter().map(|(name, value)| (*name, value.as_str()));
        let data = self.data.to_string_lossy();
        let lines = [("data", &*data)]
            .into_iter()
            .chain(self.s3_certificate())
            .chain(recorded.filter(|(name, _)| is_kept(name)))
            .map(|(name, value)| format!("{name} = {}\n", toml_string(value)));
        lines.collect()
    }

    /// Returns warnings about what changes for the server's clients. `s3` is the new S3 address.
    pub(super) fn changes(&self, s3: &str) -> Vec<String> {
        let port = |address: &str| address.rsplit(':').next().map(str::to_owned);
        // The fallback is a standalone server's default S3 address.
        let old = self.settings.get("s3").map_or("127.0.0.1:9000", String::as_str);
        let mut changes = Vec::new();
        if self.serves_s3() && port(old) != port(s3) {
            changes.push(format!(
                "S3 moves from {old} to {s3}; its port is that of HOST:PORT plus 500"
            ));
        }

        let replaced = REPLACED.iter().filter(|name| self.settings.contains_key(*name));
        let replaced = joined(replaced.map(|name| format!("`{name}`")), ", ");
        if !replaced.is_empty() {
            changes.push(format!("the cluster has its own values for the settings {replaced}"));
        }
        changes
    }
}

/// Reads the settings that a standalone server has recorded in its data directory at its last
/// start.
fn read_settings(data: &Path) -> Result<BTreeMap<&'static str, String>> {
    let file = data.join(STANDALONE_SETTINGS);
    if !file.try_exists().map_err(at(&file))? {
        return Err(format!(
            "{} is missing: start the server once with --standalone, so that it records its \
             settings",
            quote_path(&file)
        ));
    }

    // Parse the file as a configuration file, and collect the settings that are set explicitly.
    // Override `standalone`, which would add the defaults of a standalone server.
    let layers = Layers::new(&[("standalone", "false".to_owned())].into(), |_| None, Some(&file));
    let layers = layers.map_err(|it| it.to_string())?;
    let given = |name| Some((name, layers.given(name)?.to_owned()));
    Ok(KEYS.iter().filter_map(|key| given(key.name)).collect())
}
