//! Starts, runs and stops a server process.

use std::fmt::Display;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use jangada_actors::{ClockKind, EventKind, Recorder, Replica, ReplicaOptions, run};
use jangada_files::{FileStore, HistoryLimits};
use jangada_invariants::blackbox::{self, BlackBox};
use jangada_net::tls::Tls;
use jangada_net::{Peers, PeersConfig, Role, Security, TokenCheck};
use jangada_raft::{Limits, Options};
use jangada_storage::{DataDir, ExpectedIdentity};
use prometheus_client::registry::Registry;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sd_notify::NotifyState;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use uuid::Uuid;

use super::admin::{AdminService, Links};
use super::config::{ConfigError, HttpSettings, Settings, read_text};
use super::error::ServerError;
use super::health::HealthMonitor;
use super::idle_uploads;
use super::jobs::{self, Job, run_jobs};
use super::logging;
use super::metrics::{Metrics, StateCollector};
use super::signals::Signals;
use super::stale_peers;
use super::why::initial_members;
use crate::http::{self, Http, Tokens};

/// Serves until a signal stops the process, or the server fails.
///
/// The server takes over the process: it exits at once on a second signal, on a signal before it
/// serves, and if its disk hangs. To run a server in another program, use
/// [`Server`](super::Server).
///
/// On SIGHUP it calls `read` to read the settings again. Only the log filter takes effect; the
/// others need a restart.
///
/// # Errors
/// Why it could not start, or failed. [`ServerError::exit_code`] is the exit code for it.
pub fn serve(
    settings: Settings,
    read: impl Fn() -> Result<Settings, ConfigError> + 'static,
) -> Result<(), ServerError> {
    run_in_system(run_server(settings, read))
}

/// Runs a server in an actor system on the current thread, which is torn down afterwards.
pub(super) fn run_in_system(
    server: impl Future<Output = Result<(), ServerError>> + 'static,
) -> Result<(), ServerError> {
    // In its own task, because the runtime polls the main future whenever it wakes up.
    let main = run(ClockKind::Real, async { actix_rt::spawn(server).await });
    let result = main.map_err(|error| ServerError::System { what: "a runtime", error })?;
    result.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => Err(unexpected_end()),
    })
}

async fn run_server(
    settings: Settings,
    read: impl Fn() -> Result<Settings, ConfigError>,
) -> Result<(), ServerError> {
    raise_file_limit();
    let starting = exit_on_signal();
    // Before certificates and tokens are read: a SIGHUP after that says that they have changed.
    let mut signals = Signals::new()?;
    let (process, receivers) = Process::start(settings).await?;
    drop(starting);
    process.announce();
    let watched = sd_notify::watchdog_enabled().is_some();
    let on_sample = || {
        if watched {
            notify(&[NotifyState::Watchdog]);
        }
    };
    let signal = tokio::select! {
        biased;
        failure = process.run_until_failure(receivers, on_sample) => {
            let why = failure.to_string();
            let waiting = exit_if_disk_hangs(SHUTDOWN_RESERVE, why, failure.exit_code());
            process.abandon().await;
            drop(waiting);
            return Err(failure);
        }
        signal = signals.wait_for_stop(|| process.reload(&read)) => signal,
    };
    log::info!(signal; "stopping: received a signal");
    notify(&[NotifyState::Stopping]);
    let patience = process.settings.shutdown_timeout + DISK_RESERVE;
    let waiting = exit_if_disk_hangs(patience, "it received a signal to stop".to_owned(), 5);
    let stopped = tokio::select! {
        biased;
        result = process.stop() => result,
        again = signals.wait_for_stop(|| {}) => {
            log::warn!(signal = again; "ending at once: received a second signal");
            std::process::exit(128 + i32::from(again));
        }
    };
    drop(waiting);
    stopped
}

pub(super) fn unexpected_end() -> ServerError {
    ServerError::Assertion("its actors ended unexpectedly".to_owned())
}

/// Exits the process at once on a signal, until the returned value is dropped. Reading the disk may
/// block the main thread for minutes.
#[expect(clippy::disallowed_methods, reason = "the main thread handles no signals meanwhile")]
fn exit_on_signal() -> oneshot::Sender<()> {
    let (done, waits) = oneshot::channel();
    std::thread::spawn(move || {
        run(ClockKind::Real, async {
            let Ok(mut signals) = Signals::new() else { return };
            tokio::select! {
                biased;
                _ = waits => {}
                signal = signals.wait_for_stop(|| {}) => {
                    log::warn!(signal; "ending at once: received a signal before it served");
                    std::process::exit(128 + i32::from(signal));
                }
            }
        })
    });
    done
}

/// Warns daily when the certificate expires soon: the process may run for years.
async fn watch_certificate_expiry(tls: Option<&Tls>) {
    const DAY: Duration = Duration::from_secs(86_400);
    loop {
        tokio::time::sleep(DAY).await;
        if let Some(tls) = tls {
            tls.warn_if_expiring();
        }
    }
}

/// A running server, with everything that belongs to it.
pub(super) struct Process {
    settings: Settings,
    directory: DataDir,
    pub(super) server: Replica,
    pub(super) links: Links,
    http: Http,
    tls: Option<Arc<Tls>>,
    tokens: Option<Arc<Tokens>>,
    health: HealthMonitor,
    stopping: watch::Sender<bool>,
}

/// The channels to the server's thread.
pub(super) struct Receivers {
    /// Receives the error with which the server fails.
    failed: oneshot::Receiver<ServerError>,
    jobs: mpsc::Receiver<Job>,
}

/// How much file history a server keeps. It takes some 12 MiB if only small files are replaced.
const HISTORY: HistoryLimits =
    HistoryLimits { changes: 16_384, bytes: 256 << 20, tail_bytes: 8 << 20 };
/// The part of the shutdown timeout that is reserved for the steps after the leadership transfer.
const SHUTDOWN_RESERVE: Duration = Duration::from_millis(2500);
/// The part of that which is reserved for the disk.
const DISK_RESERVE: Duration = Duration::from_millis(1000);

impl Process {
    /// Starts the server, its connections and the HTTP API.
    pub(super) async fn start(settings: Settings) -> Result<(Self, Receivers), ServerError> {
        let began = Instant::now();
        let seed = Uuid::new_v4().as_u64_pair().0;
        let directory = open_directory(&settings, seed)?;
        let (id, cluster) = (settings.id, directory.identity().cluster);
        let tls = settings.tls.clone();
        let tls = tls.map(|files| Tls::load(files, cluster, Role::Server(id))).transpose()?;
        let mut registry = Registry::with_prefix("jangada");
        let server = start_server(&settings, &directory, seed, &mut registry)?;
        let failed = watch_failures(server.events(), &directory);
        let handle = server.handle();
        directory.on_progress(move || handle.wake());
        let initial = server.handle().observe().await;

        let tokens = settings.tokens.as_deref().map(read_tokens).transpose()?.map(Arc::new);
        let mut listeners = Vec::new();
        for address in http_addresses(&settings, tokens.is_some())? {
            let listener = http::listen(address, settings.http_settings.limits.silence);
            listeners.push(listener.map_err(|error| listen_error(address, error))?);
        }
        let own_http = advertised_http(&settings, listeners[0].0);
        warn_of_certificate_mismatch(&settings, tls.as_deref(), &own_http);
        let mut config = peers_config(&settings, &directory, tls.clone(), tokens.clone());
        config.advertise.http = Some(own_http.clone());
        config.seed = seed;
        let inbound = server.handle();
        let peers = Peers::start(config, move |delivery| inbound.deliver(delivery)).await?;
        server.connect(Arc::new(peers.clone()));
        let own_peer = peers.local_address().map(|address| address.to_string());
        let own_peer = settings.advertise.clone().or(own_peer).unwrap_or_default();
        let links = Links { peers, http: own_http, peer: own_peer };

        let health = HealthMonitor::default();
        registry.register_collector(Box::new(StateCollector {
            health: health.clone(),
            peers: links.peers.clone(),
            tls: tls.clone(),
        }));
        let (job_sender, jobs) = mpsc::channel(jobs::MAX_WAITING);
        let (stopping, stops) = watch::channel(false);
        let control = AdminService {
            cluster,
            handle: server.handle(),
            registry,
            links: links.clone(),
            health: health.clone(),
            began,
            chaos: settings.chaos,
            jobs: job_sender,
            initial_members: initial.map(|seen| initial_members(&seen.raft)),
            stopping: stops,
        };
        let http = start_http(&settings, listeners, tls.clone(), tokens.clone(), control);
        let http = http.map_err(|error| listen_error(&settings.http, error))?;
        let process =
            Self { settings, directory, server, links, http, tls, tokens, health, stopping };
        Ok((process, Receivers { failed, jobs }))
    }

    /// Announces that the server is ready: to systemd, and with a line of JSON on standard output.
    fn announce(&self) {
        let id = self.settings.id;
        let (peers, http) = (&self.links.peer, &self.links.http);
        log::info!(server = id.0, peers, http; "{id} serves");
        let line = serde_json::json!({
            "event": "serving",
            "id": id.0,
            "cluster": self.directory.identity().cluster.to_string(),
            "peers": self.links.peers.local_address().map(|address| address.to_string()),
            "http": self.http.addresses().iter().map(ToString::to_string).collect::<Vec<_>>(),
            "pid": std::process::id(),
        });
        // Standard output may be closed.
        let mut out = io::stdout().lock();
        let _ = writeln!(out, "{line}").and_then(|()| out.flush());
        notify(&[NotifyState::Ready]);
    }

    /// Runs the background tasks of the server until it fails, and returns the error. Calls
    /// `on_sample` whenever the server has shown that it is alive.
    pub(super) async fn run_until_failure(
        &self,
        receivers: Receivers,
        on_sample: impl Fn(),
    ) -> ServerError {
        let Receivers { failed, jobs } = receivers;
        let (handle, peers) = (self.server.handle(), &self.links.peers);
        let failure = tokio::select! {
            // First, because it has the reason: the others only notice that the actors ended.
            biased;
            failure = failed => failure.ok(),
            () = self.health.clone().run(handle.clone(), peers, &self.directory, on_sample) => None,
            () = run_jobs(&self.server, jobs) => None,
            () = idle_uploads::drop_abandoned(handle.clone()) => None,
            () = stale_peers::prune_absent_peers(handle.clone(), peers.clone()) => None,
            () = watch_certificate_expiry(self.tls.as_deref()) => None,
        };
        failure.unwrap_or_else(unexpected_end)
    }

    /// Reads the log filter, the certificates and the tokens again. Each that cannot be read stays
    /// as it was.
    fn reload(&self, read: impl Fn() -> Result<Settings, ConfigError>) {
        match read() {
            Ok(settings) => {
                logging::set_filter(&settings.log, self.settings.log_format);
                if settings != (Settings { log: settings.log.clone(), ..self.settings.clone() }) {
                    log::warn!("other settings have changed: restart the server to apply them");
                }
            }
            Err(error) => log::error!("the log filter was not changed: {error}"),
        }
        match self.tls.as_deref().map(Tls::reload) {
            Some(Err(error)) => log::error!("the certificates were not reloaded: {error}"),
            _ => {
                warn_of_certificate_mismatch(&self.settings, self.tls.as_deref(), &self.links.http);
            }
        }
        let (Some(tokens), Some(path)) = (&self.tokens, &self.settings.tokens) else { return };
        match read_tokens(path) {
            Ok(read) => {
                tokens.replace(&read);
                log::info!(file:% = path.display(); "tokens reloaded");
            }
            Err(error) => log::error!("the tokens were not reloaded: {error}"),
        }
    }

    /// Stops the server gracefully, within the configured shutdown timeout.
    pub(super) async fn stop(self) -> Result<(), ServerError> {
        // Ends open watches.
        self.stopping.send_replace(true);
        let patience = self.settings.shutdown_timeout;
        self.server.step_down(patience.saturating_sub(SHUTDOWN_RESERVE)).await;
        let rest = patience.min(SHUTDOWN_RESERVE).saturating_sub(DISK_RESERVE);
        if tokio::time::timeout(rest, self.http.stop()).await.is_err() {
            log::warn!("some HTTP requests were not answered in time");
        }
        self.server.end(DISK_RESERVE).await;
        drop(self.server);
        self.directory.close()?;
        Ok(())
    }

    /// Drops a server that has failed. Returns when nothing uses its disk any more, which may take
    /// for ever if that hangs.
    async fn abandon(self) {
        self.server.end(Duration::ZERO).await;
    }
}

/// Exits the process after this time, unless the returned value is dropped before. A disk that
/// hangs blocks the main thread. Exiting is safe: data that was not written was never acknowledged.
#[expect(clippy::disallowed_methods, reason = "the main thread may be the one that waits")]
fn exit_if_disk_hangs(patience: Duration, why: String, code: u8) -> Sender<()> {
    let (done, waits) = channel();
    std::thread::spawn(move || {
        if waits.recv_timeout(patience) == Err(RecvTimeoutError::Timeout) {
            log::error!("ending although the disk has not finished its writes: {why}");
            std::process::exit(code.into());
        }
    });
    done
}

fn open_directory(settings: &Settings, seed: u64) -> Result<DataDir, ServerError> {
    let expected = ExpectedIdentity { cluster: settings.cluster, server: Some(settings.id) };
    let (id, data) = (settings.id, settings.data.display().to_string());
    // This may take minutes, in which the server answers nobody.
    log::info!(server = id.0, data; "{id} reads its disk");
    let directory = DataDir::open(&settings.data, expected)?;
    let cluster = directory.identity().cluster;
    log::info!(server = id.0, cluster:% = cluster, data, seed; "{id} starts");
    if let Some(tail) = directory.torn() {
        log::warn!(server = id.0; "{id} truncated {tail}");
    }
    Ok(directory)
}

/// Starts the actors, without connections yet.
fn start_server(
    settings: &Settings,
    directory: &DataDir,
    seed: u64,
    registry: &mut Registry,
) -> Result<Replica, ServerError> {
    let cluster = directory.identity().cluster;
    let black_box = start_recording(settings, cluster, seed);
    let recording = black_box.as_ref().map(BlackBox::metrics);
    let counts = Metrics::new(registry, directory.metrics(), recording);
    let server = Replica::start(ReplicaOptions {
        id: settings.id,
        cluster,
        seed,
        raft: Options {
            timing: settings.timing,
            leases: settings.leases,
            limits: Limits { kept_entries: settings.kept_entries, ..Limits::default() },
            ..Options::default()
        },
        snapshots: settings.snapshots,
        scrub_period: settings.scrub_period,
        storage: directory.storage(),
        machine: Rc::new(|| Box::new(FileStore::default().with_history(HISTORY))),
        metrics: Some(Rc::new(counts.clone())),
        black_box,
    });
    let server = server.map_err(|error| ConfigError(error.to_string()))?;
    logging::log_events(server.events());
    counts.count_events(server.events());
    Ok(server)
}

/// Begins to record the inputs of the Raft core. If that fails, the server runs all the same.
fn start_recording(settings: &Settings, cluster: Uuid, seed: u64) -> Option<BlackBox> {
    let folder = settings.data.join(blackbox::FOLDER);
    let opened = BlackBox::open(&folder, cluster, seed, settings.black_box?);
    let failed = |error| log::warn!("cannot record in {}: {error}", folder.display());
    opened.map_err(failed).ok()
}

/// Raises the limit of open files to its maximum. Connections and contents being read take file
/// descriptors, and the default limit is often 1,024.
fn raise_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // On macOS, the maximum is usually infinite, but no process may open that many. All may open
    // this many.
    let current = maximum.or(Some(10_240));
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, maximum }) {
        log::warn!("cannot raise the limit of open files: {error}");
    }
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

/// Notifies systemd, if it has started the process.
fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        log::warn!("cannot notify systemd: {error}");
    }
}

/// Watches the events of a server for those after which it must stop.
fn watch_failures(recorder: &Recorder, directory: &DataDir) -> oneshot::Receiver<ServerError> {
    let (fail, failed) = oneshot::channel();
    let mut fail = Some(fail);
    let (data, identity) = (directory.path().to_owned(), directory.identity());
    recorder.watch(move |event| {
        let failure = match &event.kind {
            EventKind::Failed { error, .. } => {
                let (data, error) = (data.clone(), Box::new(error.clone()));
                ServerError::Storage { data, identity, error }
            }
            EventKind::Violated(violation) => ServerError::Assertion(violation.to_string()),
            _ => return,
        };
        if let Some(fail) = fail.take() {
            // Fails if the server is stopping already.
            let _ = fail.send(failure);
        }
    });
    failed
}

/// The configuration of the connections to other servers, without the HTTP address.
fn peers_config(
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

fn start_http(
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
    http::start(config, listeners, move || handle.client(), Arc::new(control))
}

/// The address at which HTTP clients reach this server, if it listens on this one.
fn advertised_http(settings: &Settings, own: SocketAddr) -> String {
    settings.advertise_http.clone().unwrap_or_else(|| own.to_string())
}

/// Warns if the certificate is not valid for the address that HTTPS clients use. A certificate that
/// was renewed without its hosts locks all of them out.
fn warn_of_certificate_mismatch(settings: &Settings, tls: Option<&Tls>, advertised: &str) {
    if let Some(tls) = tls.filter(|_| settings.http_settings.secure) {
        tls.warn_unless_valid_for(advertised);
    }
}

fn listen_error(address: impl Display, error: io::Error) -> ServerError {
    ServerError::Http { address: address.to_string(), error }
}

/// The addresses at which to listen for HTTP clients: at least one.
///
/// # Errors
/// If there is none, or anyone who reaches one would have full access.
fn http_addresses(settings: &Settings, has_tokens: bool) -> Result<Vec<SocketAddr>, ServerError> {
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
pub(super) fn check_http(settings: &Settings, tls: Option<&Tls>) -> Result<(), ServerError> {
    let tokens = settings.tokens.as_deref().map(read_tokens).transpose()?;
    let addresses = http_addresses(settings, tokens.is_some())?;
    warn_of_certificate_mismatch(settings, tls, &advertised_http(settings, addresses[0]));
    Ok(())
}

fn read_tokens(path: &Path) -> Result<Tokens, ServerError> {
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
    use crate::bootstrap;
    use jangada_raft::ServerId;
    use jangada_storage::Identity;

    /// Otherwise the process would wait for a disk that hangs when nothing ends it any more.
    #[test]
    fn a_failed_server_releases_its_disk_before_the_process_ends() {
        let folder = tempfile::tempdir().unwrap();
        let (id, data) = (ServerId(1), folder.path().join("S1"));
        bootstrap(&data, &Identity { cluster: Uuid::from_u128(7), server: id }, &[id]).unwrap();
        let mut settings = Settings::new(id, &data, None).unwrap();
        (settings.http, settings.listen) = ("127.0.0.1:0".to_owned(), "127.0.0.1:0".to_owned());
        let ended = run_in_system(async move {
            let (process, _receivers) = Process::start(settings).await?;
            process.abandon().await;
            DataDir::open(&data, ExpectedIdentity::default())?;
            Ok(())
        });
        ended.unwrap();
    }

    /// Otherwise anyone could use up the descriptors by opening connections.
    #[test]
    fn http_connections_leave_file_descriptors_to_storage() {
        assert_eq!(limit_connections(4096, None), 4096);
        assert_eq!(limit_connections(4096, Some(65_536)), 4096);
        assert_eq!(limit_connections(4096, Some(4096)), 2048);
        assert_eq!(limit_connections(4096, Some(1)), 1);
    }
}
