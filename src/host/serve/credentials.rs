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
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) https: Option<Arc<Https>>,
    pub(crate) tokens: Option<Arc<Tokens>>,
    /// The certificate of the S3 port. Unless the port has its own, this is the one for HTTPS.
    pub(crate) s3: Option<Arc<Https>>,
}

impl Credentials {
    pub(crate) fn load(
        files: &dyn FileSystem,
        config: &Config,
        cluster: Uuid,
    ) -> Result<Self, ServerError> {
        let Settings { id, tls, tokens, http_settings, .. } = &config.settings;
        let load = |files| Tls::load_quietly(files, cluster, Role::Server(*id));
        let tls = tls.clone().map(load).transpose()?;
        let cluster_certificate = if config.serves_https() { tls.clone() } else { None };
        let https = Https::load(cluster_certificate, config.https.clone())?;
        if http_settings.secure && https.is_none() {
            return Err(ConfigError::https_without_certificate().into());
        }
        let tokens =
            tokens.as_deref().map(|path| read_tokens(files, path)).transpose()?.map(Arc::new);
        let s3 = match config.s3.as_ref().filter(|s3| !s3.is_plain) {
            Some(s3) => Https::load(None, s3.certificate.clone())?.or(https.clone()),
            None => None,
        };
        Ok(Self { tls, https, tokens, s3 })
    }

    /// The earliest expiry of any certificate that this server depends on, in seconds of Unix time.
    pub(crate) fn valid_until(&self) -> Option<i64> {
        let of_https = self.https.iter().chain(&self.s3).filter_map(|it| it.valid_until());
        self.tls.as_deref().and_then(Tls::valid_until).into_iter().chain(of_https).min()
    }

    /// Everything that would make a peer or a client refuse this server or fail to reach it, now or
    /// soon. `advertised` is its address for HTTP clients. May wait for name servers.
    pub(crate) fn warnings(
        &self,
        network: &dyn Network,
        settings: &Settings,
        advertised: &str,
        services: &dyn Services,
    ) -> Vec<String> {
        let reachability = Reachability::of(network, settings);
        let mut warnings = reachability.warnings();
        warnings.extend(self.tls.iter().flat_map(|tls| tls.warnings()));
        let hosts = reachability.client_hosts(advertised);
        warnings.extend(self.https.iter().flat_map(|https| https.warnings(&hosts)));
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

pub(crate) fn read_tokens(files: &dyn FileSystem, path: &Path) -> Result<Tokens, ConfigError> {
    let tokens = Tokens::parse(&read_text(files, path, Tokens::MAX_FILE_BYTES)?);
    tokens.map_err(|error| ConfigError::in_file(path, error))
}
