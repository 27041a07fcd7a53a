//! A server's HTTPS port presents either the server's certificate in the cluster, or a separate one
//! that the operator supplies. [`Https`] loads the latter, and chooses between the two for each
//! connection.

use std::sync::{Arc, Mutex};

use jangada_raft::ServerId;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

use super::chain::Chain;
use super::files::IdentityFiles;
use super::verifier::AnyServer;
use super::{Certified, Tls, TlsError, certificate_name, files, has_name, only_tls13};
use crate::mutex::lock;

/// The certificates that a server presents to HTTPS clients, and its TLS configuration for HTTPS
/// requests to other servers.
///
/// The separate HTTPS certificate may be from any authority. Other servers need not trust that
/// authority: they request the server's cluster name through SNI, and then get its cluster
/// certificate.
#[derive(Debug)]
pub struct Https {
    /// The server's cluster certificates, which also secure the native port.
    cluster: Option<Arc<Tls>>,
    /// The files of the separate HTTPS certificate, and the certificate that was last loaded from
    /// them.
    own: Option<(IdentityFiles, Mutex<Arc<Certified>>)>,
}

impl Https {
    /// Reads the separate certificate for HTTPS from `own`, if that is given. Returns `None` if the
    /// server has neither that nor a certificate of the cluster.
    ///
    /// # Errors
    /// If a file cannot be read, or the certificate is not for servers, not for this key, or not
    /// valid today.
    pub fn load(
        cluster: Option<Arc<Tls>>,
        own: Option<IdentityFiles>,
    ) -> Result<Option<Arc<Self>>, TlsError> {
        let own = match own {
            Some(files) => {
                let certified = read(&files)?;
                Some((files, Mutex::new(certified)))
            }
            None => None,
        };
        if cluster.is_none() && own.is_none() {
            return Ok(None);
        }
        Ok(Some(Arc::new(Self { cluster, own })))
    }

    /// Reads the separate certificate for HTTPS again.
    ///
    /// # Errors
    /// In the same cases as [`load`](Self::load), or if clients that accept the previous
    /// certificate would refuse the new one. The previous certificate then stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        if let Some((files, current)) = &self.own {
            let read = read(files)?;
            lock(current).check_successor(&read)?;
            *lock(current) = read;
        }
        Ok(())
    }

    /// When the chain of the separate HTTPS certificate expires, in seconds of Unix time.
    pub fn valid_until(&self) -> Option<i64> {
        self.own().map(|own| own.chain.valid_until())
    }

    /// Why clients that connect to these hosts would refuse the certificate. General problems of
    /// the cluster's certificate are reported by [`Tls::warnings`].
    pub fn warnings(&self, hosts: &[String]) -> Vec<String> {
        let Some(presented) = self.presented() else { return Vec::new() };
        let refused = hosts.iter().filter(|host| !self.is_valid_for(host)).map(|host| {
            let advice = match self.own {
                Some(_) => {
                    "Get a certificate for that address, or set `advertise-http` to a host that \
                     the certificate names"
                        .into()
                }
                None => format!(
                    "Add the address by running `jangada cert renew` for this server with `--host \
                     {host}`"
                ),
            };
            format!(
                "{} is not valid for {host}, an address for HTTPS clients, so they refuse it. \
                 {advice}",
                presented.chain.path()
            )
        });
        let own = self.own().map(|own| own.chain.warnings(UnixTime::now()));
        refused.chain(own.unwrap_or_default()).collect()
    }

    /// Whether the certificate for clients has this host name or address.
    pub fn is_valid_for(&self, host: &str) -> bool {
        self.presented().is_some_and(|it| has_name(&it.key.cert[0], host))
    }

    /// Whether clients get the certificate of the cluster.
    pub fn presents_that_of_cluster(&self) -> bool {
        self.own.is_none()
    }

    /// Whether one of the current certificates has exactly this name.
    pub fn has_name(&self, name: &str) -> bool {
        let mut all = self.own().into_iter().chain(self.of_cluster());
        all.any(|it| it.names.iter().any(|known| known.eq_ignore_ascii_case(name)))
    }

    /// The configuration of the server. Clients need no certificate.
    pub fn server_config(self: &Arc<Self>) -> ServerConfig {
        only_tls13(ServerConfig::builder_with_provider, &Arc::new(ring::default_provider()))
            .with_no_client_auth()
            .with_cert_resolver(self.clone())
    }

    /// Returns the TLS server name and the client configuration for an HTTPS request to another
    /// server. If the cluster has no certificates, servers do not authenticate each other, over
    /// HTTPS or otherwise.
    pub fn client_of(&self, server: ServerId) -> (String, Arc<ClientConfig>) {
        if let Some(tls) = &self.cluster {
            return (tls.server_name(server), tls.current().connector.config().clone());
        }
        let provider = Arc::new(ring::default_provider());
        let verifier = Arc::new(AnyServer(provider.signature_verification_algorithms));
        let config = only_tls13(ClientConfig::builder_with_provider, &provider)
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        // Every server answers to this name.
        ("localhost".to_owned(), Arc::new(config))
    }

    /// Returns the separate HTTPS certificate, if there is one.
    fn own(&self) -> Option<Arc<Certified>> {
        self.own.as_ref().map(|(_, current)| lock(current).clone())
    }

    /// Returns the server's cluster certificate, if there is one.
    fn of_cluster(&self) -> Option<Arc<Certified>> {
        self.cluster.as_ref()?.current().identity.clone()
    }

    /// Returns the certificate that ordinary HTTPS clients get.
    fn presented(&self) -> Option<Arc<Certified>> {
        self.own().or_else(|| self.of_cluster())
    }
}

impl ResolvesServerCert for Https {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let in_cluster = self.cluster.as_ref().map(|tls| certificate_name(&tls.role, tls.cluster));
        let chosen = match hello.server_name() {
            Some(name) if Some(name) == in_cluster.as_deref() => self.of_cluster(),
            _ => self.presented(),
        };
        chosen.map(|it| it.key.clone())
    }
}

/// Reads a certificate, and checks what can be checked without its authority.
fn read(files: &IdentityFiles) -> Result<Arc<Certified>, TlsError> {
    let identity = files.read()?;
    let now = UnixTime::now();
    let chain = Chain::new(&identity, ("", &[]), now)?;
    let certified = Certified::new(&identity, chain)?;
    if let Some(error) = certified.chain.outdated(now, None) {
        return Err(error);
    }
    let own = files::parse(&identity.certificates[0]);
    let usage = own.as_ref().and_then(|own| own.extended_key_usage().ok().flatten());
    if usage.is_some_and(|usage| !usage.value.server_auth) {
        let reason = "it lacks the extended key usage serverAuth, so clients refuse it".to_owned();
        return Err(TlsError::Refused { path: identity.path.clone(), reason });
    }
    Ok(certified)
}
