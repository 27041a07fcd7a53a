//! Where a server listens for other servers and for HTTP clients, and whom it admits.

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;

use jangada_net::tls::Tls;
use jangada_net::{PeersConfig, Role, Security, TokenCheck};
use jangada_storage::DataDir;
use rustix::process::{Resource, getrlimit};

use crate::admin::AdminService;
use crate::config::{ConfigError, HttpSettings, Settings, read_text};
use crate::error::ServerError;
use crate::http::{self, Http, Tokens};

/// The configuration of the connections to other servers, without the HTTP address.
pub(super) fn peers_config(
    settings: &Settings,
    directory: &DataDir,
    tls: Option<Arc<Tls>>,
    tokens: Option<Arc<Tokens>>,
) -> PeersConfig {
    let security = tls.map_or(Security::Insecure, Security::Tls);
    let (cluster, role) = (directory.identity().cluster, Role::Server(settings.id));
    let mut config = PeersConfig::new(cluster, role, security);
    config.listen = Some(settings.listen.clone());
    config.advertise.peers = settings.advertise.clone();
    config.peers = settings.peers.0.clone();
    config.founders = directory.founders();
    config.token_check = tokens.map(|tokens| -> Arc<TokenCheck> {
        Arc::new(move |presented: &str| tokens.admits(presented))
    });
    config
}

pub(super) fn start_http(
    settings: &Settings,
    listeners: Vec<(SocketAddr, TcpListener)>,
    tls: Option<Arc<Tls>>,
    tokens: Option<Arc<Tokens>>,
    control: AdminService,
) -> io::Result<Http> {
    let HttpSettings { secure, hosts, origins, workers, mut limits, .. } =
        settings.http_settings.clone();
    let files = getrlimit(Resource::Nofile).current;
    limits.connections = limit_connections(limits.connections, files);
    let handle = control.handle.clone();
    let own_name = settings.advertise_http.as_deref().and_then(|name| name.rsplit_once(':'));
    let own_name = own_name.map(|(host, _)| host.to_owned());
    let tls = tls.filter(|_| secure);
    // Other servers forward requests to this name.
    let certified = tls.as_ref().map(|tls| tls.server_name(settings.id));
    let config = http::Config {
        server: settings.id,
        tls,
        hosts: hosts.into_iter().chain(own_name).chain(certified).collect(),
        origins,
        tokens,
        workers,
        limits,
    };
    http::start(
        config,
        listeners,
        move || handle.client(),
        Arc::new(control),
        settings.shutdown_timeout,
    )
}

/// Limits the HTTP connections to half of the `files` that the process may open. The rest is needed
/// elsewhere: a disk that cannot open a file counts as failed, and the server stops.
fn limit_connections(connections: usize, files: Option<u64>) -> usize {
    let most = files.map_or(usize::MAX, |files| files as usize / 2).max(1);
    if most < connections {
        log::warn!(
            "HTTP accepts {most} connections instead of {connections}, which is half the limit of \
             open files. Raise that with `ulimit -n` or LimitNOFILE="
        );
    }
    connections.min(most)
}

/// The address at which HTTP clients reach this server, if it listens on this one.
pub(super) fn advertised_http(settings: &Settings, own: SocketAddr) -> String {
    settings.advertise_http.clone().unwrap_or_else(|| own.to_string())
}

/// Warns if the certificate is not valid for the address that HTTPS clients use. A certificate that
/// was renewed without its hosts locks all of them out.
pub(super) fn warn_of_certificate_mismatch(
    settings: &Settings,
    tls: Option<&Tls>,
    advertised: &str,
) {
    if let Some(tls) = tls.filter(|_| settings.http_settings.secure) {
        tls.warn_unless_valid_for(advertised);
    }
}

pub(super) fn listen_error(address: impl Display, error: io::Error) -> ServerError {
    ServerError::Http { address: address.to_string(), error }
}

/// The addresses at which to listen for HTTP clients: at least one.
///
/// # Errors
/// If there is none, or anyone who reaches one would have full access.
pub(super) fn http_addresses(
    settings: &Settings,
    has_tokens: bool,
) -> Result<Vec<SocketAddr>, ServerError> {
    let failed = |error| listen_error(&settings.http, error);
    let mut addresses: Vec<_> = settings.http.to_socket_addrs().map_err(failed)?.collect();
    let Some(first) = addresses.first().copied() else {
        return Err(failed(io::Error::new(io::ErrorKind::NotFound, "the name has no address")));
    };
    if first.port() == 0 {
        // It would be a different port for each address.
        addresses.truncate(1);
    }
    if !has_tokens
        && !settings.http_settings.open
        && let Some(address) = addresses.iter().find(|address| !address.ip().is_loopback())
    {
        return Err(ServerError::Config(ConfigError(format!(
            "anyone who reaches {address} could read and change everything: give --tokens FILE, \
             set --http to a loopback address, or use --http-open if a proxy in front controls \
             access"
        ))));
    }
    Ok(addresses)
}

/// Checks the tokens, and that HTTP would not be open to everyone. Warns if the certificate is not
/// valid for the address that clients use.
pub(crate) fn check_http(settings: &Settings, tls: Option<&Tls>) -> Result<(), ServerError> {
    let tokens = settings.tokens.as_deref().map(read_tokens).transpose()?;
    let addresses = http_addresses(settings, tokens.is_some())?;
    warn_of_certificate_mismatch(settings, tls, &advertised_http(settings, addresses[0]));
    Ok(())
}

pub(super) fn read_tokens(path: &Path) -> Result<Tokens, ServerError> {
    let tokens = Tokens::parse(&read_text(path)?);
    let tokens = tokens.map_err(|error| ConfigError::in_file(path, error))?;
    if tokens.is_empty() {
        log::warn!(
            file:% = path.display();
            "there are no tokens, so every HTTP client is refused: add one with `jangada token`, \
             and reload the file with SIGHUP"
        );
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise anyone could use up the descriptors by opening connections.
    #[test]
    fn http_connections_leave_file_descriptors_to_storage() {
        assert_eq!(limit_connections(4096, None), 4096);
        assert_eq!(limit_connections(4096, Some(65_536)), 4096);
        assert_eq!(limit_connections(4096, Some(4096)), 2048);
        assert_eq!(limit_connections(4096, Some(1)), 1);
    }
}
