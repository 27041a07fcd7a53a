//! Loads the certificates that authenticate a server, and the tokens that authenticate its clients.
//! It also collects warnings about them, such as an upcoming expiry.

use std::path::Path;
use std::sync::Arc;

use jangada_net::Role;
use jangada_net::internal::Https;
use jangada_net::internal::prelude::*;
use jangada_net::tls::Tls;
use uuid::Uuid;

use super::addresses::Reachability;
use crate::config::file::read_text;
use crate::config::{Config, ConfigError, ConfigErrorExt, Settings};
use crate::environment::FileSystem;
use crate::environment::network::Network;
use crate::error::ServerError;
use crate::hosted::Services;
use crate::http::access::tokens::{Tokens, TokensExt};

/// The certificates of a server, and the tokens of its clients. A reload affects all clones.
#[derive(Clone)]
pub(crate) struct Credentials {
    /// The cluster's CA and this server's certificate, for the native port.
    pub(crate) tls: Option<Arc<Tls>>,
    /// The certificate of the HTTP API.
    pub(crate) https: Option<Arc<Https>>,
    pub(crate) tokens: Option<Arc<Tokens>>,
    /// The certificate of the S3 port. It is the same as `https`, unless S3 has its own.
    pub(crate) s3: Option<Arc<Https>>,
}

impl Credentials {
    /// Reads the certificates and the token file that `config` names.
    pub(crate) fn load(
        files: &dyn FileSystem,
        config: &Config,
        cluster: Uuid,
    ) -> Result<Self, ServerError> {
        let Settings { id, tls, tokens, http_settings, .. } = &config.settings;
        let tls = match tls {
            Some(tls_files) => {
                Some(Tls::load_quietly(tls_files.clone(), cluster, Role::Server(*id))?)
            }
            None => None,
        };

        // HTTPS presents its own certificate if one is configured, and otherwise the certificate of
        // the native port.
        let cluster_certificate = if config.serves_https() { tls.clone() } else { None };
        let https = Https::load(cluster_certificate, config.https.clone())?;
        if http_settings.secure && https.is_none() {
            return Err(ConfigError::https_without_certificate().into());
        }

        let tokens = match tokens.as_deref() {
            Some(path) => Some(Arc::new(read_tokens(files, path)?)),
            None => None,
        };

        // The S3 port presents its own certificate, or else that of HTTPS. With `is_plain`, it
        // serves plain HTTP and needs neither.
        let s3 = match config.s3.as_ref().filter(|s3| !s3.is_plain) {
            Some(s3) => Https::load(None, s3.certificate.clone())?.or(https.clone()),
            None => None,
        };
        Ok(Self { tls, https, tokens, s3 })
    }

    /// Returns the earliest expiry of any certificate that this server depends on, in seconds of
    /// Unix time.
    pub(crate) fn valid_until(&self) -> Option<i64> {
        let native_expiry = self.tls.as_deref().and_then(Tls::valid_until);
        let https_expiries = self.https.iter().chain(&self.s3).filter_map(|it| it.valid_until());
        native_expiry.into_iter().chain(https_expiries).min()
    }

    /// Returns a warning for each problem that would make a peer or a client refuse this server or
    /// fail to reach it, now or soon. `advertised` is the server's address for HTTP clients. This
    /// may block on DNS lookups.
    pub(crate) fn warnings(
        &self,
        network: &dyn Network,
        settings: &Settings,
        advertised: &str,
        services: &dyn Services,
    ) -> Vec<String> {
        let reachability = Reachability::of(network, settings);
        let mut warnings = reachability.warnings();

        if let Some(tls) = &self.tls {
            warnings.extend(tls.warnings());
        }
        let hosts = reachability.client_hosts(advertised);
        if let Some(https) = &self.https {
            warnings.extend(https.warnings(&hosts));
        }

        for warning in services.warnings() {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }

        if let (Some(tokens), Some(path)) = (&self.tokens, &settings.tokens)
            && tokens.is_empty()
        {
            warnings.push(format!(
                "{} has no tokens, so every HTTP client is refused: add one with `jangada token`",
                jangada_text::name(path)
            ));
        }
        warnings
    }
}

/// Reads and parses a token file.
pub(crate) fn read_tokens(files: &dyn FileSystem, path: &Path) -> Result<Tokens, ConfigError> {
    let tokens = Tokens::parse(&read_text(files, path, Tokens::MAX_FILE_BYTES)?);
    tokens.map_err(|error| ConfigError::in_file(path, error))
}
