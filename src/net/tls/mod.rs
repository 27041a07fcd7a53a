//! Connections are secured by mutual TLS, in which certificates prove the identity of both ends. A
//! client may have a token instead of a certificate.
//!
//! A cluster has its own CA ([`Authority`]). Every certificate names the cluster and its owner:
//! `server3.CLUSTER.jangada`, or `NAME.client.CLUSTER.jangada`. The connecting end checks that the
//! certificate names the server that it dialed. After the TLS handshake, the connecting end states
//! its identity in jangada's own handshake, and the accepting end checks that the certificate names
//! that identity. So a server cannot pose as another, nor a client as a server, nor a member of one
//! cluster as a member of another, even if clusters share a CA.
//!
//! Only TLS 1.3 is supported, also for HTTPS. Servers and native clients do not resume sessions, so
//! that every new connection uses the certificates that [`Tls::reload`] has read last.

pub(crate) mod authority;
mod chain;
pub(crate) mod files;
pub(crate) mod https;
pub(crate) mod succession;
mod verifier;

use std::io;
use std::sync::{Arc, Mutex};

use easy_ext::ext;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::client::{
    Resumption, VerifierBuilderError, WebPkiServerVerifier, verify_server_name,
};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{
    NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier,
};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use uuid::Uuid;

pub use authority::{Authority, CertError, Validity};
pub use files::{CertificateInfo, IdentityFiles, TlsFiles};

use jangada_raft::ServerId;

use super::handshake::Role;
use super::mutex::lock;
use crate::stream::ByteStream;
use chain::Chain;
use files::{Identity, LoadedFiles};
use verifier::ShortChains;

/// The certificates of one process, which can be reloaded while it runs.
#[derive(Debug)]
pub struct Tls {
    files: TlsFiles,
    cluster: Uuid,
    role: Role,
    current: Mutex<Arc<Current>>,
}

/// The TLS configuration that new connections use. A reload replaces it as a whole.
struct Current {
    connector: TlsConnector,
    /// Accepts connections. It is `None` for a client without a certificate, which accepts none.
    acceptor: Option<TlsAcceptor>,
    /// The process's own certificate.
    identity: Option<Arc<Certified>>,
    /// The file contents from which the other fields were built.
    loaded: LoadedFiles,
}

/// A certificate with its key and its issuers.
#[derive(Debug)]
struct Certified {
    key: Arc<CertifiedKey>,
    chain: Chain,
    /// The host names and addresses in the certificate.
    names: Vec<String>,
}

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {error}; {}", next_step(.error))]
    Read {
        /// The file.
        path: String,
        /// The system's error.
        error: io::Error,
    },
    /// A file holds something else.
    #[error("{path} holds no {what} in PEM form")]
    Content {
        /// The file.
        path: String,
        /// What the file should hold.
        what: &'static str,
    },
    /// The certificate is not valid, or does not match its key or its authority.
    #[error("{path} cannot be used: {error}{}", advice(.error))]
    Unusable {
        /// The file with the certificate.
        path: String,
        /// The error of the TLS library.
        error: rustls::Error,
    },
    /// The certificate has expired, or is not valid yet.
    #[error(
        "{path} is valid from {from} to {to}, so it has expired or is not valid yet: renew it \
         with `jangada cert renew`, replace it with a new one from `{make}`, or correct the clock \
         of this host"
    )]
    Outdated {
        /// The file with the certificate.
        path: String,
        /// The beginning of its validity.
        from: String,
        /// The end of its validity.
        to: String,
        /// The command that makes a new one.
        make: String,
    },
    /// Others would refuse the certificate, for a reason that only its authority can repair.
    #[error("{path} cannot be used: {reason}")]
    #[non_exhaustive]
    Refused {
        /// The file with the certificate.
        path: String,
        /// Why, and what to do.
        reason: String,
    },
    /// The certificate is for another server or client.
    #[error(
        "{path} is not for {name}: use the certificate that was issued for that name, or create \
         one with `{make}`"
    )]
    Name {
        /// The file with the certificate.
        path: String,
        /// The name that it lacks.
        name: String,
        /// The command that makes one.
        make: String,
    },
}

/// Returns advice on what to do about a file that cannot be read.
fn next_step(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "give the user that runs this process read access to the file"
        }
        _ => "check the path, or create the TLS files with `jangada cert`",
    }
}

/// Returns advice about a certificate that the TLS library rejects, to be appended to the error
/// message. The text is empty if there is no advice for this error.
fn advice(error: &rustls::Error) -> &'static str {
    use CertificateError::{BadSignature, InvalidPurposeContext, UnknownIssuer};
    match error {
        rustls::Error::InconsistentKeys(_) => "; the key must be that of the first certificate",
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            "; it must be signed by the cluster's CA, or be followed by the intermediate \
             certificates that lead to that CA"
        }
        rustls::Error::InvalidCertificate(InvalidPurposeContext { .. }) => {
            "; the chain of a server must allow both serverAuth and clientAuth"
        }
        _ => "",
    }
}

/// Returns the name in the certificate of a server or client of this cluster.
pub(crate) fn certificate_name(role: &Role, cluster: Uuid) -> String {
    match role {
        Role::Server(id) => format!("server{}.{cluster}.jangada", id.0),
        Role::Client(name) => format!("{name}.client.{cluster}.jangada"),
    }
}

/// Extracts the cluster's UUID from a name in the format of [`certificate_name`].
fn cluster_in(name: &str) -> Option<Uuid> {
    let (_, cluster) = name.strip_suffix(".jangada")?.rsplit_once('.')?;
    cluster.parse().ok()
}

impl Tls {
    /// Reads the certificates of a server or client of this cluster. Logs a warning if one of
    /// them expires soon, or some clients would refuse it.
    ///
    /// # Errors
    /// If a file cannot be read, or the certificate is not signed by the authority, not for this
    /// role, not for this key, or not valid today.
    pub fn load(files: TlsFiles, cluster: Uuid, role: Role) -> Result<Arc<Self>, TlsError> {
        Self::load_quietly(files, cluster, role).inspect(|tls| tls.warn())
    }

    /// Reads the files again. Existing connections continue; new ones use what was read.
    ///
    /// # Errors
    /// In the same cases as [`load`](Self::load). The previous certificates stay in use then.
    pub fn reload(&self) -> Result<(), TlsError> {
        let reloaded = Current::read(&self.files, self.cluster, &self.role, UnixTime::now())?;
        *lock(&self.current) = Arc::new(reloaded);
        log::info!(authority:% = self.files.authority.display(); "certificates reloaded");
        self.warn();
        Ok(())
    }

    fn warn(&self) {
        for warning in &self.warnings() {
            // Finding: certificate_ends
            log::warn!("{warning}");
        }
    }

    /// Returns the name in the certificate of the server `id`.
    fn server_name(&self, id: ServerId) -> String {
        certificate_name(&Role::Server(id), self.cluster)
    }

    fn current(&self) -> Arc<Current> {
        lock(&self.current).clone()
    }

    /// Encrypts a stream to a server, and verifies that the other end is that server.
    pub(super) async fn connect(
        &self,
        stream: Box<dyn ByteStream>,
        to: ServerId,
    ) -> io::Result<Box<dyn ByteStream>> {
        let name = ServerName::try_from(self.server_name(to)).map_err(io::Error::other)?;
        let connector = self.current().connector.clone();
        Ok(Box::new(connector.connect(name, buffered(stream)).await?))
    }

    /// Runs the server side of the TLS handshake. Returns the encrypted stream, and the peer's
    /// certificate if the peer presented one. Such a certificate is signed by a trusted CA.
    pub(super) async fn accept(
        &self,
        stream: Box<dyn ByteStream>,
    ) -> io::Result<(Box<dyn ByteStream>, Option<CertificateDer<'static>>)> {
        let acceptor = self.current().acceptor.clone();
        let acceptor = acceptor.ok_or_else(|| {
            io::Error::other("cannot accept TLS connections: this process has no certificate")
        })?;
        let stream = acceptor.accept(buffered(stream)).await?;
        let certificates = stream.get_ref().1.peer_certificates();
        let certificate = certificates.and_then(|it| it.first()).map(|it| it.clone().into_owned());
        Ok((Box::new(stream), certificate))
    }

    /// Returns whether there is a `certificate`, and it names the server or client `role`.
    pub(super) fn is_for(&self, certificate: Option<&CertificateDer<'_>>, role: &Role) -> bool {
        certificate.is_some_and(|it| check_name(it, role, self.cluster).is_ok())
    }
}

/// Puts a read buffer below TLS, which would otherwise make a system call for every 4 KiB.
fn buffered(stream: Box<dyn ByteStream>) -> Box<dyn ByteStream> {
    const BYTES: usize = 64 << 10;
    Box::new(tokio::io::BufReader::with_capacity(BYTES, stream))
}

/// The methods of [`Tls`] that only jangada's other crates use. They are not public API.
#[ext(TlsExt)]
pub impl Tls {
    /// Reads the certificates like [`load`](Tls::load), for a caller that logs the
    /// [`warnings`](Self::warnings) itself.
    fn load_quietly(files: TlsFiles, cluster: Uuid, role: Role) -> Result<Arc<Tls>, TlsError> {
        let current = Current::read(&files, cluster, &role, UnixTime::now())?;
        let current = Mutex::new(Arc::new(current));
        Ok(Arc::new(Self { files, cluster, role, current }))
    }

    /// Returns when the process's own certificate or one of its issuers expires, in seconds of Unix
    /// time. Returns `None` for a client without a certificate.
    fn valid_until(&self) -> Option<i64> {
        self.current().identity.as_ref().map(|own| own.chain.valid_until())
    }

    /// Returns the problems that an operator should repair, although the certificates can be used.
    fn warnings(&self) -> Vec<String> {
        let own = self.current().identity.clone();
        own.map(|own| own.chain.warnings(UnixTime::now())).unwrap_or_default()
    }
}

impl Current {
    fn read(files: &TlsFiles, cluster: Uuid, role: &Role, now: UnixTime) -> Result<Self, TlsError> {
        Self::new(files, files.read()?, cluster, role, now)
    }

    /// Builds the configuration for both directions from the `loaded` files, and verifies the
    /// process's own certificate.
    fn new(
        files: &TlsFiles,
        loaded: LoadedFiles,
        cluster: Uuid,
        role: &Role,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let LoadedFiles { authorities, identity } = loaded.clone();
        let ca_path = files::text(&files.authority);
        let unusable = |error| TlsError::Unusable { path: ca_path.clone(), error };

        // Both directions trust only the configured CAs.
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(unusable)?;
        }
        let roots = Arc::new(roots);
        let provider = Arc::new(ring::default_provider());

        // Outgoing connections verify the server's certificate.
        let verifier_error =
            |error: VerifierBuilderError| unusable(rustls::Error::General(error.to_string()));
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(verifier_error)?;
        let server_verifier = Arc::new(ShortChains(verifier));
        let client = only_tls13(ClientConfig::builder_with_provider, &provider)
            .dangerous()
            .with_custom_certificate_verifier(server_verifier.clone());

        // A client without a certificate needs nothing more.
        let Some(identity) = identity else {
            let connector = connector(client.with_no_client_auth());
            return Ok(Self { connector, acceptor: None, identity: None, loaded });
        };

        // Incoming connections verify the client's certificate. A client without a certificate is
        // accepted too, because it may have a token instead.
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .allow_unauthenticated()
            .build()
            .map_err(verifier_error)?;
        let client_verifier = Arc::new(ShortChains(verifier));

        // Check the process's own certificate now, so that a wrong one fails with advice.
        let chain = Chain::new(&identity, (&ca_path, &authorities), now)?;
        check_identity(
            &identity,
            &chain,
            &*client_verifier,
            &*server_verifier,
            cluster,
            role,
            now,
        )?;
        let certified = Certified::new(&identity, chain)?;

        // Present that certificate in both directions, and disable session resumption.
        let Identity { path, certificates, key, .. } = identity;
        let unusable = |error| TlsError::Unusable { path: path.clone(), error };
        let client = client.with_client_auth_cert(certificates.clone(), key.clone_key());
        let mut server = only_tls13(ServerConfig::builder_with_provider, &provider)
            .with_client_cert_verifier(client_verifier)
            .with_single_cert(certificates, key.clone_key())
            .map_err(unusable)?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self {
            connector: connector(client.map_err(unusable)?),
            acceptor: Some(TlsAcceptor::from(Arc::new(server))),
            identity: Some(certified),
            loaded,
        })
    }
}

impl Certified {
    fn new(identity: &Identity, chain: Chain) -> Result<Arc<Self>, TlsError> {
        let Identity { path, certificates, key, .. } = identity;
        let provider = ring::default_provider();
        let key = CertifiedKey::from_der(certificates.clone(), key.clone_key(), &provider)
            .map_err(|error| TlsError::Unusable { path: path.clone(), error })?;
        let names = files::info(&key.cert[0]).map(|info| info.names).unwrap_or_default();
        Ok(Arc::new(Self { key: Arc::new(key), chain, names }))
    }
}

/// Creates a connector that never resumes a session.
fn connector(mut client: ClientConfig) -> TlsConnector {
    client.resumption = Resumption::disabled();
    TlsConnector::from(Arc::new(client))
}

/// Verifies the process's own certificate as other processes will, so that a wrong one fails here,
/// with advice.
fn check_identity(
    identity: &Identity,
    chain: &Chain,
    client_verifier: &dyn ClientCertVerifier,
    server_verifier: &dyn ServerCertVerifier,
    cluster: Uuid,
    role: &Role,
    now: UnixTime,
) -> Result<(), TlsError> {
    let path = || identity.path.clone();
    let create_command = || match role {
        Role::Server(id) => format!("jangada cert server {}", id.0),
        Role::Client(name) => format!("jangada cert client {name}"),
    };
    let Some((leaf, intermediates)) = identity.certificates.split_first() else {
        return Err(TlsError::Content { path: path(), what: "certificate" });
    };
    let explain = |error| {
        if is_outdated(&error)
            && let Some(outdated) = chain.outdated(now, Some(create_command()))
        {
            return outdated;
        }
        TlsError::Unusable { path: path(), error }
    };

    client_verifier.verify_client_cert(leaf, intermediates, now).map_err(explain)?;
    let missing_name = |name| TlsError::Name { path: path(), name, make: create_command() };
    check_name(leaf, role, cluster).map_err(missing_name)?;

    // A server both opens and accepts connections. A chain that is valid for a TLS client need not
    // be valid for a TLS server, so verify that use too.
    if let (Role::Server(_), Ok(name)) = (role, certificate_name(role, cluster).try_into()) {
        server_verifier
            .verify_server_cert(leaf, intermediates, &name, &[], now)
            .map_err(explain)?;
    }
    Ok(())
}

/// Returns whether a certificate was rejected because it has expired or is not valid yet.
fn is_outdated(error: &rustls::Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let rustls::Error::InvalidCertificate(reason) = error else { return false };
    matches!(reason, Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
}

/// Formats a time as a date, as `jangada cert show` does.
fn date(time: UnixTime) -> String {
    match x509_parser::time::ASN1Time::from_timestamp(files::seconds(time)) {
        Ok(date) => date.to_string(),
        Err(_) => "an invalid date".to_owned(),
    }
}

/// Describes why TLS failed. `hint` says what to check, if the error does not.
///
/// For an expired certificate, the text of rustls is not used. It has Unix timestamps, including
/// the current time, so every attempt to connect would be logged as a new error.
pub(super) fn explain(error: &io::Error, hint: &str) -> String {
    use CertificateError::{ExpiredContext, NotValidYetContext};
    const REMEDY: &str =
        "renew it (see `jangada cert renew`), or correct the clocks of the two hosts";
    match error.get_ref().and_then(|reason| reason.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(ExpiredContext { not_after, .. })) => {
            format!("its certificate expired on {}: {REMEDY}", date(*not_after))
        }
        Some(rustls::Error::InvalidCertificate(NotValidYetContext { not_before, .. })) => {
            format!("its certificate is not valid before {}: {REMEDY}", date(*not_before))
        }
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateExpired)) => {
            format!("it rejects this process's certificate as expired or not valid yet: {REMEDY}")
        }
        Some(reason) if is_outdated(reason) => {
            format!("its certificate has expired, or is not valid yet: {REMEDY}")
        }
        _ => format!("{error}; {hint}"),
    }
}

/// Starts a client or server configuration that allows only TLS 1.3.
fn only_tls13<S: rustls::ConfigSide>(
    builder: impl FnOnce(Arc<CryptoProvider>) -> rustls::ConfigBuilder<S, rustls::WantsVersions>,
    provider: &Arc<CryptoProvider>,
) -> rustls::ConfigBuilder<S, rustls::WantsVerifier> {
    let builder = builder(provider.clone()).with_protocol_versions(&[&TLS13]);
    builder.expect("invariant: ring has the suites of TLS 1.3")
}

/// Checks that the certificate names the server or client `role`. If it does not, returns the
/// missing name as the error.
fn check_name(certificate: &CertificateDer<'_>, role: &Role, cluster: Uuid) -> Result<(), String> {
    let name = certificate_name(role, cluster);
    if has_name(certificate, &name) { Ok(()) } else { Err(name) }
}

/// Returns whether the certificate is valid for this host name or address.
fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    match (ParsedCertificate::try_from(certificate), ServerName::try_from(name)) {
        (Ok(parsed), Ok(wanted)) => verify_server_name(&parsed, &wanted).is_ok(),
        _ => false,
    }
}

impl std::fmt::Debug for Current {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Current").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Whoever makes a new certificate has the same problem again.
    #[test]
    fn unreadable_file_is_not_to_be_made_again() {
        let error = |kind: io::ErrorKind| {
            TlsError::Read { path: "server1.key".to_owned(), error: kind.into() }.to_string()
        };
        assert!(
            error(io::ErrorKind::NotFound).ends_with("create the TLS files with `jangada cert`")
        );
        let denied = error(io::ErrorKind::PermissionDenied);
        assert!(
            denied.ends_with("; give the user that runs this process read access to the file"),
            "{denied}"
        );
    }

    #[test]
    fn expired_certificate_is_explained_in_the_same_words_at_any_time() {
        let explained = |seconds| {
            let [time, not_after] =
                [seconds, 1].map(|it| UnixTime::since_unix_epoch(Duration::from_secs(it)));
            let reason = CertificateError::ExpiredContext { time, not_after };
            let error = io::Error::new(io::ErrorKind::InvalidData, rustls::Error::from(reason));
            explain(&error, "is it TLS?")
        };
        assert_eq!(explained(2), explained(3));
        let text = explained(2);
        assert!(text.contains("expired on Jan") && text.contains("00:00:01 1970"), "{text}");
        assert!(text.contains("`jangada cert renew`"), "{text}");
    }

    /// With hundreds, one connection took a second, and the leader was deposed.
    #[tokio::test]
    async fn long_chains_are_refused_by_both_ends() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Uuid::from_u128(1);
        let role = Role::Server(ServerId(3));
        let authority = Authority::create(directory.path(), cluster).unwrap();
        let own = authority.issue(&role, &[], Validity::default()).unwrap().certificate;
        let files = TlsFiles::in_directory(directory.path(), &role);
        let tls = Tls::load(files.clone(), cluster, role.clone()).unwrap();
        let [between, mut chain] =
            [&files.authority, &own].map(|path| std::fs::read_to_string(path).unwrap());
        for count in 1..=verifier::MAX_INTERMEDIATES + 1 {
            chain += &between;
            std::fs::write(&own, &chain).unwrap();
            let is_allowed = count <= verifier::MAX_INTERMEDIATES;
            // A process verifies its own certificate as the end that accepts its connections does.
            let loaded = Current::read(&files, cluster, &role, UnixTime::now());
            assert_eq!(loaded.is_ok(), is_allowed, "{count}");
            let Identity { certificates, key, .. } = files.read().unwrap().identity.unwrap();
            let provider = Arc::new(ring::default_provider());
            let server = only_tls13(ServerConfig::builder_with_provider, &provider)
                .with_no_client_auth()
                .with_single_cert(certificates, key.clone_key())
                .unwrap();
            let (near, far) = tokio::io::duplex(1 << 16);
            tokio::spawn(TlsAcceptor::from(Arc::new(server)).accept(far));
            let connected = tls.connect(Box::new(near), ServerId(3)).await;
            assert_eq!(connected.is_ok(), is_allowed, "{count}");
        }
    }

    #[test]
    fn outdated_certificate_is_reported_with_its_dates() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Uuid::from_u128(1);
        let role = Role::Server(ServerId(3));
        let authority = Authority::create(directory.path(), cluster).unwrap();
        authority.issue(&role, &[], Validity::default()).unwrap();
        let files = TlsFiles::in_directory(directory.path(), &role);
        let at = |now| Current::read(&files, cluster, &role, now);
        assert!(at(UnixTime::now()).is_ok());
        // In 1970, and in 2286.
        for seconds in [0, 10_000_000_000] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let error = at(now).unwrap_err().to_string();
            assert!(error.contains("server3.pem is valid from "), "{error}");
            assert!(error.contains("`jangada cert server 3`, or correct the clock"), "{error}");
        }
    }
}
