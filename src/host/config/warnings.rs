//! Finds settings that are valid, but probably do not mean what their author meant. Earlier
//! releases have accepted them, so the server starts, with a warning that gives the correct form.

use std::net::SocketAddr;
use std::path::Path;

use jangada_text::{list, trim};

use super::archive::months_warnings;
use super::keys::KEYS;
use super::layers::{Layers, OVERRIDES_FILE};

/// A size without a unit is a number of bytes. If the number is below this threshold, the operator
/// has probably forgotten the unit, as in `64` for `64MiB`.
const PLAUSIBLE_BYTES: u64 = 1024;

impl Layers {
    /// Returns a warning for each setting that is probably a mistake.
    pub fn warnings(&self) -> Vec<String> {
        // Begin with the durations such as `2M`, which could mean months or minutes.
        let mut warnings = months_warnings(self);
        for key in KEYS {
            // `origin` says where the value came from, such as `--id` or `default`.
            let Some((text, origin)) = self.0.get(key.name) else { continue };

            // Choose the check by the name of the setting, or by the placeholder for its value in
            // the usage line, such as `FILE`.
            let mistake = match (key.name, key.value) {
                ("http-hosts" | "http-origins", _) => list(text).find_map(never_matches),
                ("advertise" | "advertise-http", _) => is_unspecified(text).then(|| {
                    "other hosts cannot connect to this address: use this host's name or IP address"
                        .to_owned()
                }),
                // The origin ends with `OVERRIDES_FILE` if an environment variable has replaced a
                // different archive in the configuration file.
                ("archive", _) => origin.ends_with(OVERRIDES_FILE).then(|| {
                    "`jangada cluster env` may have set this variable for another cluster: unset it and \
                     JANGADA_ARCHIVE_KEY"
                        .to_owned()
                }),
                // Unlike the other `FILE` settings below, `s3-cert` accepts the word `off`.
                ("s3-cert", _) if self.is_off("s3-cert") => None,
                ("buckets" | "s3-access-key" | "s3-access-key-file" | "s3-users", _)
                    if self.is_off("s3") && !text.is_empty() =>
                {
                    Some("this setting has no effect while `s3` is off".to_owned())
                }
                (_, Some("FILE" | "DIR")) => is_switch(text).then(|| {
                    "the value is treated as a file name: to use no file, remove the setting"
                        .to_owned()
                }),
                ("archive-keep" | "archive-interval" | "archive-grace", _) => {
                    let is_default = key.default == Some(text);
                    if !is_default && matches!(self.archive(), Ok(None)) {
                        Some("this setting has no effect while `archive` is off".to_owned())
                    } else {
                        None
                    }
                }
                (_, Some("SIZE")) => missing_unit(trim(text)),
                _ => None,
            };

            if let Some(why) = mistake {
                warnings.push(format!("`{}` = `{text}` ({origin}): {why}", key.name));
            }
        }
        warnings
    }
}

/// Returns a warning if this host or origin can never match. The server compares it literally with
/// a header, so a wildcard, a default port or a trailing dot prevents a match.
fn never_matches(word: &str) -> Option<String> {
    if word.contains('*') {
        return Some(format!("`{word}` matches no request: list each name, without a wildcard"));
    }

    // Find the suffix that clients leave out of the header: the default port of an origin, or the
    // trailing dot of a host name.
    let usual_port = if word.to_ascii_lowercase().starts_with("https:") { ":443" } else { ":80" };
    let omitted_suffix = if word.contains("://") { usual_port } else { "." };
    let sent = word.strip_suffix(omitted_suffix)?;
    Some(format!("`{word}` matches no request: write `{sent}`"))
}

/// Returns whether `address` is a wildcard address, such as `0.0.0.0:4001`.
fn is_unspecified(address: &str) -> bool {
    trim(address).parse::<SocketAddr>().is_ok_and(|it| it.ip().is_unspecified())
}

/// Returns whether the last component of `path` is a word such as `off`. The operator then probably
/// meant to switch the setting on or off, and not to name a file.
fn is_switch(path: &str) -> bool {
    ["off", "on", "none", "true", "false"].iter().any(|word| Path::new(path).ends_with(word))
}

/// Returns a warning if a size is a small number without a unit.
fn missing_unit(text: &str) -> Option<String> {
    let bytes = text.parse::<u64>().ok().filter(|bytes| *bytes < PLAUSIBLE_BYTES)?;
    Some(format!(
        "without a unit, this means {bytes} bytes: write `{bytes}MiB`, or `{bytes}B` if you mean \
         it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_doubtful_setting_is_accepted_with_a_warning() {
        for (key, value, advice) in [
            ("http-hosts", "a.test, *.b.test", "without a wildcard"),
            ("http-hosts", "a.test.", "write `a.test`"),
            ("http-origins", "https://*.a.test", "without a wildcard"),
            ("http-origins", "https://a.test:443", "write `https://a.test`"),
            ("snapshot-bytes", "24", "write `24MiB`"),
            ("http-body", "100", "write `100MiB`"),
            ("advertise", "0.0.0.0:4001", "use this host's name"),
            ("audit-log", "off", "remove the setting"),
            ("archive-keep", "30d", "no effect"),
            ("http-body", "100B", ""),
            ("http-hosts", "fe80::80", ""),
            ("http-origins", "http://a.test:443", ""),
        ] {
            let flags = [("id", "1"), ("data", "data"), ("insecure", "true"), (key, value)];
            let flags = flags.map(|(key, value)| (key, value.to_owned())).into();
            let layers = Layers::new(&flags, |_| None, None).unwrap();
            layers.config().unwrap();
            let warnings = layers.warnings().concat();
            assert!(warnings.contains(advice), "{value}: {warnings}");
            assert_eq!(warnings.is_empty(), advice.is_empty(), "{warnings}");
        }
    }
}
