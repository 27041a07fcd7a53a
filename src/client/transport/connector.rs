//! Opens new connections for the pool: resolves the server's name, connects over TCP, and makes
//! the TLS handshake. This module also reads the client's token, and builds the `Authorization`
//! header from it.

use std::future::pending;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use http::HeaderValue;
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, InvalidMessage};

use super::probe;
use super::probe::Prober;
use super::trust::tls_config;
use crate::endpoint::Endpoint;
use crate::environment::{Environment, Socket};
use crate::error::{EXPIRED, Error, NO_AUTHORITY, NO_TLS, NOT_VALID_YET};
use crate::transport::connection::Connection;

/// The timeout for the TCP connection, and separately for the TLS handshake. The attempt ends
/// sooner if the host appears to be down while another server answers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for name resolution and the TCP connection together. It is shorter than the 8 s
/// that a request waits for any traffic from a server.
const RESOLVE_AND_CONNECT_TIMEOUT: Duration = Duration::from_secs(7);

/// The maximum size of a token file.
const MAX_TOKEN_FILE_BYTES: u64 = 64 << 10;

const INVALID_TOKEN: &str = "the token must be visible ASCII characters on one line";

/// Opens connections.
#[derive(Clone)]
pub(crate) struct Connector {
    environment: Arc<dyn Environment>,
    /// The TLS configuration, if any endpoint uses `https`.
    tls: Option<Arc<ClientConfig>>,
    /// `CONNECT_TIMEOUT`, or less for a client with a short request timeout.
    connect_timeout: Duration,
    /// `RESOLVE_AND_CONNECT_TIMEOUT`, or less for a client with a short request timeout.
    resolve_and_connect_timeout: Duration,
    /// All configured servers. If a connection to one server is slow to open, the connector checks
    /// whether the other servers respond.
    endpoints: Arc<[Endpoint]>,
}

impl Connector {
    /// Creates a connector for these servers. `authority` is a file with the CA certificates to
    /// trust instead of the system's.
    pub(crate) fn new(
        environment: Arc<dyn Environment>,
        authority: Option<&Path>,
        endpoints: Arc<[Endpoint]>,
        request_timeout: Duration,
    ) -> Result<Self, Error> {
        let is_secure = endpoints.iter().any(Endpoint::is_secure);
        let tls = if is_secure { Some(tls_config(authority)?) } else { None };
        Ok(Self {
            environment,
            tls,
            // Use only part of the request's timeout, so that time remains to try other servers
            // if a host is unreachable.
            connect_timeout: CONNECT_TIMEOUT.min(request_timeout / 4),
            resolve_and_connect_timeout: RESOLVE_AND_CONNECT_TIMEOUT
                .min(request_timeout - request_timeout / 8),
            endpoints,
        })
    }

    /// Opens a connection to the server `to`, with TLS if its endpoint uses `https`.
    pub(super) async fn connect(&self, to: &Endpoint) -> io::Result<Connection> {
        let addresses = self.environment.resolve(to.host(), to.port());
        let socket = timeout(self.resolve_and_connect_timeout, self.reach(to, addresses)).await;
        let socket = socket.map_err(|_| timed_out())??;
        if !to.is_secure() {
            return Ok(Connection::plain(socket));
        }

        let tls = self.tls.clone().expect("invariant: `https` is used only if it was configured");
        // Strip the zone ID of an IPv6 address, which certificates never contain.
        let name = to.host().split('%').next().unwrap_or_default();
        let secured = timeout(self.connect_timeout, Connection::secure(socket, name, tls)).await;
        secured.map_err(|_| timed_out())?
    }

    /// Awaits the name resolution `addresses`, and then connects over TCP. The connect timeout
    /// starts only after resolution, because the resolver waits 5 s if the first of several name
    /// servers is down.
    async fn reach(
        &self,
        to: &Endpoint,
        addresses: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    ) -> io::Result<Box<dyn Socket>> {
        let addresses = addresses.await?;

        // A host that is down neither accepts nor refuses the connection, so the attempt would last
        // until the timeout. To give up sooner, first wait for as long as a healthy server needs
        // (`PROMPT`). Then check whether this host ignores connections while another server
        // responds (`is_off`). This future completes only if it does.
        let host_is_down = async {
            sleep(probe::PROMPT).await;
            if !Prober(self.environment.clone()).is_off(to, &self.endpoints).await {
                pending::<()>().await;
            }
        };
        // The second branch fails the attempt when the host appears to be down, or when the
        // connect timeout expires, whichever comes first.
        tokio::select! {
            biased;
            socket = self.environment.connect(addresses) => socket,
            _ = timeout(self.connect_timeout, host_is_down) => Err(timed_out()),
        }
    }
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out")
}

/// Explains a failure to connect, with advice for common TLS errors.
pub(super) fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|it| it.downcast_ref()) {
        // A plain HTTP server answers a TLS handshake like this.
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            NO_TLS.to_owned()
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => NO_AUTHORITY.to_owned(),
        Some(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
            time,
            not_after,
        })) => format!(
            "{EXPIRED} {}, and this host's clock shows {}. If the clock is correct, renew the \
             certificate (with `jangada cert renew`, if jangada issued it)",
            format_time(*not_after),
            format_time(*time)
        ),
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
            time,
            not_before,
        })) => format!(
            "{NOT_VALID_YET} {}, and this host's clock shows {}. Check the clocks of this host and \
             of the host that issued the certificate",
            format_time(*not_before),
            format_time(*time)
        ),
        _ => error.to_string(),
    }
}

/// Formats a time as in `2027-01-15 08:00:00 UTC`.
fn format_time(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// Reads the client's token: the first line of `file`, or the variable `JANGADA_TOKEN` if there is
/// no file. Returns `None` if there is no file, and the variable is unset or empty.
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
    let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));
    let text = jangada_text::read(path, MAX_TOKEN_FILE_BYTES).map_err(|it| with_path(it.into()))?;
    let token = jangada_text::trim(text.lines().next().unwrap_or_default());
    if is_token(token) {
        Ok(Some(token.to_owned()))
    } else {
        Err(with_path(io::Error::other(INVALID_TOKEN)))
    }
}

/// Returns whether `text` can be sent as a token.
fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Returns the value of the `Authorization` header for this token.
pub(crate) fn bearer(token: &str) -> Result<HeaderValue, Error> {
    let invalid = || Error::InvalidRequest(INVALID_TOKEN.to_owned());
    if !is_token(token) {
        return Err(invalid());
    }
    let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| invalid())?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::net::TcpListener;

    use super::*;
    use crate::environment::OperatingSystem;

    /// Whoever has several files with secrets mixes them up.
    #[test]
    fn error_about_a_token_names_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca.pem");
        fs::write(&path, "-----BEGIN CERTIFICATE-----\n").unwrap();
        let error = read_token(Some(&path)).unwrap_err().to_string();
        assert!(error.contains("ca.pem: the token must be "), "{error}");
        // PowerShell's `>` saves text as UTF-16.
        fs::write(&path, b"\xff\xfea\0b\0\r\0\n\0").unwrap();
        assert_eq!(read_token(Some(&path)).unwrap().as_deref(), Some("ab"));
        assert!(read_token(Some(Path::new("/dev/zero"))).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn name_lookup_may_exceed_the_connect_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let slow = async {
            sleep(Duration::from_secs(5)).await;
            Ok(vec![listener.local_addr()?])
        };
        let to = listener.local_addr().unwrap().to_string().parse().unwrap();
        let connector =
            Connector::new(Arc::new(OperatingSystem), None, Arc::new([]), Duration::from_secs(30))
                .unwrap();
        connector.reach(&to, slow).await.unwrap();
    }

    /// In the opposite case, `https://` is suggested.
    #[test]
    fn tls_to_a_plain_http_port_suggests_http() {
        let error = rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType);
        let text = explain(&io::Error::new(io::ErrorKind::InvalidData, error));
        assert!(text.contains("`http://`"), "{text}");
    }

    #[test]
    fn certificate_outside_its_validity_is_reported_with_dates_and_a_remedy() {
        let [early, late] = [1_700_000_000, 1_800_000_000]
            .map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds)));
        for (reason, parts) in [
            (
                CertificateError::ExpiredContext { time: late, not_after: early },
                ["expired on 2023-11-14 22:13:20 UTC", "shows 2027-01-15", "`jangada cert renew`"],
            ),
            (
                CertificateError::NotValidYetContext { time: early, not_before: late },
                ["not valid until 2027-01-15 08:00:00 UTC", "shows 2023-11-14", "Check the clocks"],
            ),
        ] {
            let error = rustls::Error::InvalidCertificate(reason);
            let text = explain(&io::Error::new(io::ErrorKind::InvalidData, error));
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
            assert!(!Error::Unavailable(text).is_outage());
        }
    }

    /// Whoever has several clusters mixes them up.
    #[test]
    fn certificate_of_another_authority_suggests_cacert() {
        let error = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let text = explain(&io::Error::new(io::ErrorKind::InvalidData, error));
        assert!(text.contains("--cacert"), "{text}");
    }
}
