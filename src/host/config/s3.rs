//! Parses the settings that begin with `s3`. This crate listens on the S3 port, and the file server
//! handles its requests.

use std::net::IpAddr;
use std::path::PathBuf;

use easy_ext::ext;
use jangada_net::internal::is_host;
use jangada_net::tls::IdentityFiles;
use jangada_text::{list, trim};

use super::ConfigError;
use super::layers::Layers;
use super::peers::parse_address;
use super::pod::everywhere;
use super::s3_users::{DeclaredBucket, S3User, buckets};
use super::values::{is_word, path, positive_u32};

/// The settings of the S3 port.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct S3Settings {
    /// The address to listen on.
    pub address: String,
    /// The file from which the secrets of all access keys derive. It is the same on all servers.
    pub secret: PathBuf,
    /// The file that was `secret` before a rotation. Access keys from that time keep working.
    pub previous_secret: Option<PathBuf>,
    /// The domains for virtual-hosted-style requests (`BUCKET.DOMAIN`), in lower case.
    pub domains: Vec<String>,
    /// A certificate for this port alone. Without one, the port uses the HTTP port's certificate,
    /// if any.
    pub certificate: Option<IdentityFiles>,
    /// The maximum number of unsigned requests per second. The default is 1,000.
    pub anonymous_rate: u32,
    /// Whether the port serves plain HTTP even if the HTTP port has a certificate.
    pub(crate) is_plain: bool,
    users: Vec<S3User>,
    buckets: Vec<DeclaredBucket>,
}

impl S3Settings {
    /// Returns the settings for a port at this address that takes only path-style requests.
    pub fn new(address: impl Into<String>, secret: impl Into<PathBuf>) -> Self {
        Self {
            address: address.into(),
            secret: secret.into(),
            previous_secret: None,
            domains: Vec::new(),
            certificate: None,
            anonymous_rate: 1000,
            is_plain: false,
            users: Vec::new(),
            buckets: Vec::new(),
        }
    }
}

/// The methods of [`S3Settings`] that only jangada's own crates use. They are not public API.
#[ext(S3SettingsExt)]
pub impl S3Settings {
    /// Returns the access keys whose secrets are in the settings.
    fn users(&self) -> &[S3User] {
        &self.users
    }

    /// Returns the buckets that the server creates.
    fn buckets(&self) -> &[DeclaredBucket] {
        &self.buckets
    }
}

impl Layers {
    /// Returns the settings of the S3 port, or `None` if the port is off.
    pub(super) fn s3(&self, is_standalone: bool) -> Result<Option<S3Settings>, ConfigError> {
        // These settings are validated even if the port is off.
        let domains = self.required("s3-domains", domains)?;
        let anonymous_rate = self.required("s3-anonymous-rate", positive_u32)?;
        let users = self.s3_users()?;
        let buckets = self.required("buckets", buckets)?;

        // `s3-cert = off` does not name a file. It asks for plain HTTP.
        let certificate = self.get("s3-cert", path)?;
        let key = self.get("s3-key", path)?;
        let is_plain = key.is_none() && self.is_off("s3-cert");
        let certificate = match (certificate, key) {
            _ if is_plain => None,
            (Some(certificate), Some(key)) => Some(IdentityFiles { certificate, key }),
            (None, None) => None,
            _ => return Err(ConfigError("`s3-cert` and `s3-key` must be given together".into())),
        };

        // An open port needs `s3-secret`. On a standalone server, it also needs an access key in
        // the settings.
        let Some(address) = self.required("s3", address_or_off)? else { return Ok(None) };
        if is_standalone && users.is_empty() {
            let why = "there is no default password: set JANGADA_S3_ACCESS_KEY and \
                       JANGADA_S3_SECRET_KEY, which MinIO calls MINIO_ROOT_USER and \
                       MINIO_ROOT_PASSWORD";
            return Err(ConfigError(why.to_owned()));
        }
        let secret = self.get("s3-secret", path)?.ok_or_else(|| {
            let why = "`s3` needs `s3-secret`: generate a file with `openssl rand -hex 32 > \
                       FILE`, and give the same one to all servers";
            ConfigError(why.to_owned())
        })?;
        let previous_secret = self.get("s3-previous-secret", path)?;

        Ok(Some(S3Settings {
            address,
            secret,
            previous_secret,
            domains,
            certificate,
            anonymous_rate,
            is_plain,
            users,
            buckets,
        }))
    }

    /// Returns whether a setting has the value `off`.
    pub(super) fn is_off(&self, key: &str) -> bool {
        self.0.get(key).is_some_and(|(value, _)| is_word(value, "off"))
    }
}

/// Parses the setting `s3`: `HOST:PORT`, `:PORT` for all addresses, or `off`.
fn address_or_off(text: &str) -> Result<Option<String>, String> {
    let is_port = trim(text).strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    if is_word(text, "off") {
        Ok(None)
    } else if is_port {
        Ok(Some(format!("{}{}", everywhere(), trim(text))))
    } else {
        parse_address(text).map(Some).map_err(|why| format!("{why}, `:PORT`, or `off`"))
    }
}

/// Parses the setting `s3-domains`: a list of host names, without wildcards or IP addresses.
fn domains(text: &str) -> Result<Vec<String>, String> {
    let domain = |word: &str| {
        let is_name = is_host(word) && !word.contains('*') && word.parse::<IpAddr>().is_err();
        if is_name {
            Ok(word.to_ascii_lowercase())
        } else {
            Err(format!("`{word}` would match no request: write it in the form `s3.example.org`"))
        }
    };
    list(text).map(domain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &[(&'static str, &str)]) -> Result<Option<S3Settings>, String> {
        let flags = flags.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
        Layers::new(&flags, |_| None, None).unwrap().s3(false).map_err(|error| error.to_string())
    }

    #[test]
    fn the_port_is_off_unless_it_has_an_address() {
        assert_eq!(parse(&[]), Ok(None));
        assert_eq!(parse(&[("s3", " Off"), ("s3-secret", "a")]), Ok(None));
        let on = parse(&[("s3", "[::]:1"), ("s3-secret", "a"), ("s3-domains", "S3.test, b")]);
        let domains = vec!["s3.test".to_owned(), "b".to_owned()];
        assert_eq!(on, Ok(Some(S3Settings { domains, ..S3Settings::new("[::]:1", "a") })));
    }

    #[test]
    fn what_cannot_work_is_refused() {
        for (key, value, why) in [
            ("s3", "true", "expected HOST:PORT"),
            ("s3", "[::]:1", "needs `s3-secret`"),
            ("s3-cert", "a.pem", "must be given together"),
            ("s3-domains", "*.s3.test", "would match no request"),
            ("s3-domains", "s3.test:3501", "would match no request"),
            ("s3-domains", "10.0.0.1", "would match no request"),
        ] {
            let error = parse(&[(key, value)]).unwrap_err();
            assert!(error.contains(why), "{value}: {error}");
        }
    }
}
