//! Sets up a server's ports from its settings: the native port, for other servers and Rust clients,
//! and the ports of the HTTP API and of S3. It refuses to open the HTTP API to the network without
//! access control.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use jangada_net::{BoxFuture, PeersConfig, Role, Security, TokenCheck};
use jangada_storage::DataDir;

use super::addresses::{host, is_named, resolve, unusable_for_s3};
use super::credentials::Credentials;
use crate::admin::AdminService;
use crate::config::{Config, ConfigError, HttpSettings, Settings};
use crate::environment::Environment;
use crate::environment::network::{Acceptor, Network};
use crate::error::ServerError;
use crate::hosted::Services;
use crate::http::config::HttpConfig;
use crate::http::server::{self, HttpAddresses};

/// Builds the configuration of the native port and of the connections to other servers. The caller
/// adds the HTTP address to advertise. `has_files` says whether the state machine is the file
/// store.
pub(super) fn peers_config(
    network: &dyn Network,
    settings: &Settings,
    directory: &DataDir,
    credentials: &Credentials,
    has_files: bool,
) -> PeersConfig {
    let Credentials { tls, tokens, .. } = credentials.clone();
    let security = tls.map_or(Security::Insecure, Security::Tls);
    let cluster = directory.identity().cluster;
    let role = Role::Server(settings.id);

    let mut config = PeersConfig::new(cluster, role, security);
    config.transport = network.transport();
    config.listen = Some(settings.listen.clone());
    config.advertise.peers = settings.advertise.clone();
    config.peers = settings.peers.0.clone();
    config.founders = directory.founders();
    config.token_check = tokens.map(|tokens| -> Arc<TokenCheck> {
        Arc::new(move |presented: &str| {
            // A token's scope limits it to certain files. A custom state machine cannot enforce
            // such a limit, so it accepts only tokens without a scope.
            tokens.find_native(presented).is_some_and(|it| has_files || it.scope().is_none())
        })
    });
    config
}

/// Starts the HTTP server on the open listeners. Awaiting the returned future stops it.
pub(super) fn start_http(
    environment: &Environment,
    settings: &Settings,
    listeners: (Box<dyn Acceptor>, HttpAddresses),
    credentials: &Credentials,
    admin: Arc<AdminService>,
    services: Arc<dyn Services>,
) -> io::Result<BoxFuture<'static, ()>> {
    let Credentials { https: tls, tokens, s3: s3_tls, .. } = credentials.clone();
    let HttpSettings { hosts, origins, workers, mut limits, .. } = settings.http_settings.clone();
    let open_file_limit = environment.files.open_file_limit();
    limits.connections = limit_connections(limits.connections, open_file_limit);

    let handle = admin.handle.clone();
    let own_hosts =
        settings.advertise_http.iter().chain([&settings.http]).map(|it| host(it).to_owned());
    let config = HttpConfig {
        environment: environment.clone(),
        server: settings.id,
        machine: admin.machine,
        tls,
        hosts: hosts.into_iter().chain(own_hosts).collect(),
        origins,
        tokens,
        s3_tls,
        workers,
        limits,
    };
    let responder = move |port, worker| services.responder(port, worker, &handle);
    server::start(config, listeners, responder, admin, settings.shutdown_timeout)
}

/// Returns the configured number of HTTP `connections`, but at most half of the number of files
/// that the process may open.
///
/// Clients must not use up all file descriptors: if the storage cannot open a file, the disk counts
/// as failed, and the server stops.
fn limit_connections(connections: usize, open_file_limit: Option<u64>) -> usize {
    let most = open_file_limit.map_or(usize::MAX, |limit| limit as usize / 2).max(1);
    if most < connections {
        // No finding: further clients wait, and no data is at risk.
        log::warn!(
            "limiting HTTP to {most} connections (half the limit of open files) instead of \
             {connections}. Raise the limit with `ulimit -n`, or with LimitNOFILE= under systemd"
        );
    }
    connections.min(most)
}

/// Returns the address at which HTTP clients reach this server, which listens on `bound`. A host
/// name in the setting `http` is kept, unless the certificate is valid only for the IP address.
pub(super) fn advertised_http(
    settings: &Settings,
    credentials: &Credentials,
    bound: SocketAddr,
) -> String {
    let name = host(&settings.http);
    let is_valid_only_for_ip = credentials.https.as_ref().is_some_and(|https| {
        !https.is_valid_for(name) && https.is_valid_for(&bound.ip().to_string())
    });
    match &settings.advertise_http {
        Some(advertised) => advertised.clone(),
        None if is_named(&settings.http) && !is_valid_only_for_ip => {
            format!("{name}:{}", bound.port())
        }
        None => bound.to_string(),
    }
}

pub(super) fn listen_error(address: impl Display, error: io::Error) -> ServerError {
    ServerError::Http { address: address.to_string(), error }
}

/// Listens on the `wanted` addresses, and returns the acceptor with the actual addresses. Only the
/// API port is checked for access control, because the S3 port serves no anonymous requests.
pub(super) fn listen_for_http(
    network: &dyn Network,
    Config { settings, standalone, .. }: &Config,
    wanted: HttpAddresses,
) -> Result<(Box<dyn Acceptor>, HttpAddresses), ServerError> {
    check_access(settings, &wanted.api)?;

    let mut acceptor = network.acceptor();
    let stall_timeout = settings.http_settings.limits.silence;
    let mut listen = |mut addresses: Vec<SocketAddr>, to_error: fn(SocketAddr, io::Error) -> _| {
        if addresses.first().is_some_and(|first| first.port() == 0) {
            // With port 0, the system would choose a different port for each address, so use only
            // the first address.
            addresses.truncate(1);
        }
        let bind = |at| acceptor.listen(at, stall_timeout).map_err(|error| to_error(at, error));
        addresses.into_iter().map(bind).collect::<Result<_, ServerError>>()
    };

    let api = match listen(wanted.api.clone(), listen_error) {
        // If the default HTTP port is taken, a standalone server falls back on any free port. To
        // run several such servers on one host, the user then only has to give them different S3
        // ports.
        Err(taken) if standalone.as_ref().is_some_and(|it| it.may_move_http) => {
            let moved: Vec<_> = listen(vec![SocketAddr::new(wanted.api[0].ip(), 0)], listen_error)?;
            // No finding: the server works at the other address.
            log::warn!("{taken}. Using {0} instead: pass `--endpoints {0}` to `jangada`", moved[0]);
            moved
        }
        api => api?,
    };
    let s3 = listen(wanted.s3, |at, error| ServerError::S3 { address: at.to_string(), error })?;
    Ok((acceptor, HttpAddresses { api, s3 }))
}

/// Fails if anyone who reaches one of these addresses would have full access.
fn check_access(settings: &Settings, addresses: &[SocketAddr]) -> Result<(), ConfigError> {
    if settings.tokens.is_some() || settings.http_settings.open {
        return Ok(());
    }
    match addresses.iter().find(|address| !address.ip().is_loopback()) {
        None => Ok(()),
        Some(address) => Err(ConfigError(format!(
            "anyone who reaches {address} could read and change everything: pass --tokens FILE, \
             set --http to a loopback address, or use --http-open if a proxy in front controls \
             access"
        ))),
    }
}

/// Checks, without opening a port, that the HTTP API would not be open to everyone. Also logs the
/// warnings that the server would log at its start. This is part of `jangada serve --check`.
pub(crate) fn check_listeners(
    network: &dyn Network,
    Config { settings, s3, .. }: &Config,
    credentials: &Credentials,
    services: &dyn Services,
) -> Result<(), ServerError> {
    let addresses = resolve(network, &settings.http)
        .map_err(|error| ServerError::Name { address: settings.http.clone(), error })?;
    check_access(settings, &addresses)?;

    let advertised = advertised_http(settings, credentials, addresses[0]);
    let mut warnings = credentials.warnings(network, settings, &advertised, services);
    if let Some(s3) = s3
        && let Some(warning) = unusable_for_s3(network, settings, &s3.address)
    {
        warnings.push(warning);
    }
    for warning in &warnings {
        // Finding: setup
        log::warn!("{warning}");
    }
    Ok(())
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
