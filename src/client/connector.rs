//! Connections to servers, with TLS and the token.

use std::future::pending;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use actix_service::Service;
use actix_tls::connect::tcp::TcpConnectorService;
use actix_tls::connect::{ConnectError, ConnectInfo, Connection, ResolverService};
use awc::http::Uri;
use awc::http::header::{ACCEPT_ENCODING, AUTHORIZATION, HeaderValue, USER_AGENT};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::endpoint::Endpoint;
use super::error::Error;
use super::{ipv6, probe};

/// How long connecting may take, and then again the TLS handshake. Connecting is given up earlier
/// if the machine is off and another server answers.
const CONNECT: Duration = Duration::from_secs(3);
/// How long resolving the name and connecting may take together: less than a server may be silent.
const REACH: Duration = Duration::from_secs(7);

/// The largest file with a token, and with certificates.
const MAX_TOKEN_FILE_BYTES: u64 = 64 << 10;
const MAX_PEM_BYTES: u64 = 4 << 20;

/// The most connections in use at a time: for files, and for locks.
const CONNECTIONS: [usize; 2] = [100, 1 << 16];

const INVALID_TOKEN: &str = "the token must be visible ASCII characters on one line";

/// Connects within a timeout that does not include resolving the name: if the first of several name
/// servers is down, the system waits 5 s for it.
#[derive(Clone)]
struct TimedConnector {
    names: ResolverService,
    connect_timeout: Duration,
    /// The servers that the client can use instead.
    endpoints: Rc<[Endpoint]>,
}

impl Service<ConnectInfo<Uri>> for TimedConnector {
    type Response = Connection<Uri, TcpStream>;
    type Error = ConnectError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>>>>;

    actix_service::always_ready!();

    fn call(&self, to: ConnectInfo<Uri>) -> Self::Future {
        let (host, endpoints) = (to.to_string(), Rc::clone(&self.endpoints));
        let (resolved, connect_timeout) = (self.names.call(to), self.connect_timeout);
        Box::pin(async move {
            let connection = TcpConnectorService::default().call(resolved.await?);
            let until_off = async {
                sleep(probe::PROMPT).await;
                if !probe::is_off(&host, &endpoints).await {
                    pending::<()>().await;
                }
            };
            tokio::select! {
                biased;
                connection = connection => {
                    connection.inspect(|it| keep_little_unsent(it.io_ref())).map(ipv6::with_stand_in)
                }
                _ = timeout(connect_timeout, until_off) => {
                    let late = io::Error::new(io::ErrorKind::TimedOut, "no connection in time");
                    Err(ConnectError::Io(late))
                }
            }
        })
    }
}

/// Keeps the system from taking megabytes of an upload at once: on a slow link, it would seem to
/// make no progress while they are sent.
#[cfg(target_os = "linux")]
fn keep_little_unsent(socket: &TcpStream) {
    // Without it, only probes show that the server is alive.
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(128 << 10);
}

#[cfg(not(target_os = "linux"))]
fn keep_little_unsent(_: &TcpStream) {}

/// Reads the client's token: the first line of `file`, or the variable `JANGADA_TOKEN` if there is
/// no file.
///
/// # Errors
/// If the file cannot be read, or does not begin with a token.
pub fn read_token(file: Option<&Path>) -> io::Result<Option<String>> {
    let Some(path) = file else {
        // A secret that was made with `echo` ends with a line break.
        let token = env::var("JANGADA_TOKEN").ok().map(|it| jangada_text::trim(&it).to_owned());
        return Ok(token.filter(|token| !token.is_empty()));
    };
    let name = jangada_text::name(path);
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));
    let text = jangada_text::read(path, MAX_TOKEN_FILE_BYTES).map_err(|it| named(it.into()))?;
    let token = jangada_text::trim(text.lines().next().unwrap_or_default());
    match is_token(token) {
        true => Ok(Some(token.to_owned())),
        false => Err(named(io::Error::other(INVALID_TOKEN))),
    }
}

/// Whether this can be sent as a token.
fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Creates two HTTP clients, which pool their connections, for requests to these servers with the
/// timeout `within`. The second is for locks: a renewal must not queue behind waiters or uploads.
pub(super) fn http_clients(
    authority: Option<&Path>,
    token: Option<&str>,
    endpoints: &[Endpoint],
    within: Duration,
) -> Result<[awc::Client; 2], Error> {
    let mut tls = None;
    if endpoints.iter().any(Endpoint::is_secure) {
        let roots = authority.map_or_else(system_authorities, authorities_in)?;
        let provider = Arc::new(ring::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone());
        let verifier = ipv6::Verifier(verifier.build().expect("invariant: there is an authority"));
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("invariant: ring has the suites of TLS 1.2 and 1.3");
        let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        tls = Some(Arc::new(config.with_no_client_auth()));
    }
    let authorization = token.map(bearer).transpose()?;
    // An unreachable machine must leave time to try others.
    let connect_timeout = CONNECT.min(within / 4);
    Ok(CONNECTIONS.map(|connections| {
        let mut connector = awc::Connector::new()
            .connector(TimedConnector {
                names: ResolverService::default(),
                connect_timeout,
                endpoints: endpoints.into(),
            })
            .limit(connections)
            .timeout(REACH.min(within - within / 8))
            .handshake_timeout(connect_timeout);
        if let Some(tls) = &tls {
            connector = connector.rustls_0_23(Arc::clone(tls));
        }
        let mut client = awc::Client::builder()
            .connector(connector)
            .disable_timeout()
            .disable_redirects()
            .add_default_header((ACCEPT_ENCODING, "identity"))
            .add_default_header((USER_AGENT, concat!("jangada/", env!("CARGO_PKG_VERSION"))));
        if let Some(value) = &authorization {
            client = client.add_default_header((AUTHORIZATION, value.clone()));
        }
        client.finish()
    }))
}

fn bearer(token: &str) -> Result<HeaderValue, Error> {
    let mut value = HeaderValue::from_str(&format!("Bearer {token}"))
        .ok()
        .filter(|_| is_token(token))
        .ok_or_else(|| Error::InvalidRequest(INVALID_TOKEN.to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
}

/// The authorities that the system trusts, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
fn system_authorities() -> Result<RootCertStore, Error> {
    let (found, mut roots) = (rustls_native_certs::load_native_certs(), RootCertStore::empty());
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let why = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(Error::InvalidRequest(format!(
            "this system trusts no authority{why}: for `https`, give the certificate of one with \
             --cacert or JANGADA_CACERT"
        )));
    }
    Ok(roots)
}

/// The authorities whose certificates are in a file.
fn authorities_in(path: &Path) -> Result<RootCertStore, Error> {
    let wrong = |reason: String| Error::InvalidRequest(format!("{}: {reason}", path.display()));
    let pem = jangada_text::read(path, MAX_PEM_BYTES).map_err(|it| wrong(it.to_string()))?;
    let pem: String = pem.lines().flat_map(|line| [jangada_text::trim(line), "\n"]).collect();
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        let certificate = certificate.map_err(|error| wrong(error.to_string()))?;
        roots.add(certificate).map_err(|error| wrong(error.to_string()))?;
    }
    if roots.is_empty() {
        return Err(wrong("holds no certificate".to_owned()));
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::fs;
    use std::net::SocketAddr;

    use actix_tls::connect::Resolve;
    use tokio::time::sleep;

    use super::*;

    /// Takes 5 s to resolve a name, to an address to which connecting fails at once.
    struct Slow;

    impl Resolve for Slow {
        fn lookup<'a>(
            &'a self,
            _: &'a str,
            port: u16,
        ) -> Pin<Box<dyn Future<Output = Result<Vec<SocketAddr>, Box<dyn Error>>> + 'a>> {
            Box::pin(async move {
                sleep(Duration::from_secs(5)).await;
                Ok(vec![([224, 0, 0, 1], port).into()])
            })
        }
    }

    /// Whoever has several files with secrets mixes them up.
    #[test]
    fn error_about_a_token_names_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        fs::write(&path, "-----BEGIN CERTIFICATE-----\n").unwrap();
        let error = read_token(Some(&path)).unwrap_err().to_string();
        assert!(error.contains("ca.pem: the token must be "), "{error}");
        // As `>` of PowerShell saves it.
        fs::write(&path, b"\xff\xfea\0b\0\r\0\n\0").unwrap();
        assert_eq!(read_token(Some(&path)).unwrap().as_deref(), Some("ab"));
        assert!(read_token(Some(Path::new("/dev/zero"))).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn name_lookup_may_exceed_the_connect_timeout() {
        let dial = TimedConnector {
            names: ResolverService::custom(Slow),
            connect_timeout: CONNECT,
            endpoints: Rc::default(),
        };
        match dial.call(ConnectInfo::new("http://a:1".parse::<Uri>().unwrap())).await {
            Err(ConnectError::Io(error)) => assert_ne!(error.kind(), io::ErrorKind::TimedOut),
            other => panic!("{other:?}"),
        }
    }
}
