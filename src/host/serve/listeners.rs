//! Turns the settings into the listeners of a server: one for other servers and native clients, and
//! those for HTTP. It refuses to open the HTTP API to the network without access control.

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

/// The configuration of the connections to other servers, without the HTTP address.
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
            // A scope names files, so it means nothing to a custom state machine.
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
    control: Arc<AdminService>,
    services: Arc<dyn Services>,
) -> io::Result<BoxFuture<'static, ()>> {
    let Credentials { https: tls, tokens, s3: s3_tls, .. } = credentials.clone();
    let HttpSettings { hosts, origins, workers, mut limits, .. } = settings.http_settings.clone();
    let files = environment.files.open_file_limit();
    limits.connections = limit_connections(limits.connections, files);
    let handle = control.handle.clone();
    let own_hosts =
        settings.advertise_http.iter().chain([&settings.http]).map(|it| host(it).to_owned());
    let config = HttpConfig {
        environment: environment.clone(),
        server: settings.id,
        machine: control.machine,
        tls,
        hosts: hosts.into_iter().chain(own_hosts).collect(),
        origins,
        tokens,
        s3_tls,
        workers,
        limits,
    };
    let responder = move |port, worker| services.responder(port, worker, &handle);
    server::start(config, listeners, responder, control, settings.shutdown_timeout)
}

/// Limits the HTTP connections to half of the `files` that the process may open. The rest is needed
/// elsewhere: a disk that cannot open a file counts as failed, and the server stops.
fn limit_connections(connections: usize, files: Option<u64>) -> usize {
    let most = files.map_or(usize::MAX, |files| files as usize / 2).max(1);
    if most < connections {
        // No finding: further clients wait, and no data is at risk.
        log::warn!(
            "limiting HTTP to {most} connections (half the limit of open files) instead of \
             {connections}. Raise the limit with `ulimit -n`, or with LimitNOFILE= under systemd"
        );
    }
    connections.min(most)
}

/// Returns the address at which HTTP clients reach this server, which listens on `own`. A host name
/// in the setting `http` is kept, unless the certificate is valid only for the IP address.
pub(super) fn advertised_http(
    settings: &Settings,
    credentials: &Credentials,
    own: SocketAddr,
) -> String {
    let name = host(&settings.http);
    let only_by_address = credentials.https.as_ref().is_some_and(|https| {
        !https.is_valid_for(name) && https.is_valid_for(&own.ip().to_string())
    });
    match &settings.advertise_http {
        Some(advertised) => advertised.clone(),
        None if is_named(&settings.http) && !only_by_address => format!("{name}:{}", own.port()),
        None => own.to_string(),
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
    let silence = settings.http_settings.limits.silence;
    let mut listen = |mut addresses: Vec<SocketAddr>, failure: fn(SocketAddr, io::Error) -> _| {
        if addresses.first().is_some_and(|first| first.port() == 0) {
            // The system would choose a different port for each address.
            addresses.truncate(1);
        }
        let listen = |at| acceptor.listen(at, silence).map_err(|error| failure(at, error));
        addresses.into_iter().map(listen).collect::<Result<_, ServerError>>()
    };
    let api = match listen(wanted.api.clone(), listen_error) {
        // Fall back on any free port, so that several standalone servers on one host need to
        // configure only different S3 ports.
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

/// Checks that HTTP would not be open to everyone, and logs the warnings of a server that starts.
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
    warnings.extend(s3.as_ref().and_then(|s3| unusable_for_s3(network, settings, &s3.address)));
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
