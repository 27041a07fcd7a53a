//! A server's HTTPS port presents one of two certificates:
//!
//! - The *cluster certificate* is signed by the cluster's CA, and also secures the native port.
//! - The *separate certificate* is an optional one that the operator supplies just for HTTPS.
//!
//! [`Https`] loads the separate certificate, and chooses between the two for each connection.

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
    separate: Option<(IdentityFiles, Mutex<Arc<Certified>>)>,
}

impl Https {
    /// Reads the separate HTTPS certificate from `separate_files`, if they are given. Returns
    /// `None` if the server has neither a separate certificate nor a cluster certificate.
    ///
    /// # Errors
    /// If a file cannot be read, or the certificate is not for servers, not for this key, or not
    /// valid today.
    pub fn load(
        cluster: Option<Arc<Tls>>,
        separate_files: Option<IdentityFiles>,
    ) -> Result<Option<Arc<Self>>, TlsError> {
        let separate = match separate_files {
            Some(files) => {
                let certified = read(&files)?;
                Some((files, Mutex::new(certified)))
            }
            None => None,
        };
        if cluster.is_none() && separate.is_none() {
            return Ok(None);
        }
        Ok(Some(Arc::new(Self { cluster, separate })))
    }

    /// Reads the separate certificate for HTTPS again.
    ///
    /// # Errors
    /// In the same cases as [`load`](Self::load), or if clients that accept the previous
    /// certificate would refuse the new one. The previous certificate then stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        if let Some((files, current)) = &self.separate {
            let reloaded = read(files)?;
            lock(current).check_successor(&reloaded)?;
            *lock(current) = reloaded;
        }
        Ok(())
    }

    /// Returns when the chain of the separate HTTPS certificate expires, in seconds of Unix time,
    /// or `None` if there is no separate certificate.
    pub fn valid_until(&self) -> Option<i64> {
        self.separate_certificate().map(|certificate| certificate.chain.valid_until())
    }

    /// Returns a warning for each of the `hosts` that the certificate for clients does not name,
    /// followed by general problems of the separate certificate, such as its expiry. General
    /// problems of the cluster certificate are reported by [`Tls::warnings`].
    pub fn warnings(&self, hosts: &[String]) -> Vec<String> {
        let Some(presented) = self.presented() else { return Vec::new() };
        let host_warnings = hosts.iter().filter(|host| !self.is_valid_for(host)).map(|host| {
            let advice = match self.separate {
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

        let chain_warnings = match self.separate_certificate() {
            Some(certificate) => certificate.chain.warnings(UnixTime::now()),
            None => Vec::new(),
        };
        host_warnings.chain(chain_warnings).collect()
    }

    /// Returns whether the certificate for clients is valid for this host name or address.
    pub fn is_valid_for(&self, host: &str) -> bool {
        self.presented().is_some_and(|it| has_name(&it.key.cert[0], host))
    }

    /// Returns whether clients get the cluster certificate, because there is no separate one.
    pub fn presents_that_of_cluster(&self) -> bool {
        self.separate.is_none()
    }

    /// Returns whether either certificate lists exactly this name, ignoring case.
    pub fn has_name(&self, name: &str) -> bool {
        let mut certificates =
            self.separate_certificate().into_iter().chain(self.cluster_certificate());
        certificates.any(|certificate| {
            certificate.names.iter().any(|listed| listed.eq_ignore_ascii_case(name))
        })
    }

    /// Returns the TLS configuration of the HTTPS port. Clients need no certificate.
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

        // Without a cluster CA to verify against, accept any certificate.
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
    fn separate_certificate(&self) -> Option<Arc<Certified>> {
        self.separate.as_ref().map(|(_, current)| lock(current).clone())
    }

    /// Returns the server's cluster certificate, if there is one.
    fn cluster_certificate(&self) -> Option<Arc<Certified>> {
        self.cluster.as_ref()?.current().identity.clone()
    }

    /// Returns the certificate that ordinary HTTPS clients get.
    fn presented(&self) -> Option<Arc<Certified>> {
        self.separate_certificate().or_else(|| self.cluster_certificate())
    }
}

impl ResolvesServerCert for Https {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // Other servers ask for this server by its name in the cluster, and trust only the
        // cluster's CA.
        let name_in_cluster =
            self.cluster.as_ref().map(|tls| certificate_name(&tls.role, tls.cluster));
        let chosen = match hello.server_name() {
            Some(name) if Some(name) == name_in_cluster.as_deref() => self.cluster_certificate(),
            _ => self.presented(),
        };
        chosen.map(|it| it.key.clone())
    }
}

/// Reads the separate certificate. Its CA is unknown, so this checks only that the certificate
/// matches its key, is valid now, and may be used by a server.
fn read(files: &IdentityFiles) -> Result<Arc<Certified>, TlsError> {
    let identity = files.read()?;
    let now = UnixTime::now();
    // There is no file of trusted CAs, so both its path and its certificates are empty.
    let chain = Chain::new(&identity, ("", &[]), now)?;
    let certified = Certified::new(&identity, chain)?;
    if let Some(error) = certified.chain.outdated(now, None) {
        return Err(error);
    }

    let leaf = files::parse(&identity.certificates[0]);
    let usage = leaf.as_ref().and_then(|leaf| leaf.extended_key_usage().ok().flatten());
    if usage.is_some_and(|usage| !usage.value.server_auth) {
        let reason = "it lacks the extended key usage serverAuth, so clients refuse it".to_owned();
        return Err(TlsError::Refused { path: identity.path.clone(), reason });
    }
    Ok(certified)
}
