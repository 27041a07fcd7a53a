//! A [`Process`] is one running server: its data directory, its actors, its connections and its
//! HTTP server. This module starts these parts in order, runs their background tasks, and stops
//! them.

mod addresses;
pub(crate) mod archive;
pub(crate) mod check;
pub(crate) mod clocks;
pub(crate) mod credentials;
mod listeners;
mod native_clients;
mod non_members;
mod reload;
mod replica;
mod setup_report;
mod sole_member;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use addresses::to_listen_at;
use archive::Archiving;
use clocks::ClockFile;
use credentials::Credentials;
use jangada_client::internal::api::{Incident, IncidentKind};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Recorder, Replica};
use jangada_net::internal::prelude::*;
use jangada_net::{BoxFuture, Peers};
use jangada_raft::ServerId;
use jangada_storage::DataDir;
use jangada_storage::internal::prelude::*;
use listeners::{advertised_http, listen_error, listen_for_http, peers_config, start_http};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use reload::{Reloader, WatchedFiles};
use replica::{cover_log, open_directory, start_server, watch_failures};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::admin::jobs::{self, Job, run_jobs};
use crate::admin::why::initial_members;
use crate::admin::{AdminService, Links};
use crate::bootstrap;
use crate::bootstrap::{PreVoteGate, level};
use crate::config::standalone::{STANDALONE_SECRET, Standalone};
use crate::config::{Config, ConfigError, Settings};
use crate::environment::Environment;
use crate::error::{ServerError, unexpected_end};
use crate::hosted::{Hosted, Services};
use crate::http::admin::Admin;
use crate::http::server::HttpAddresses;
use crate::members::address_book::AddressBook;
use crate::members::peer_state::{self, PeerState};
use crate::members::relay::{self, Relay};
use crate::members::removed::RemovedServers;
use crate::members::{replicas, stale_peers};
use crate::monitoring::audit::AuditLog;
use crate::monitoring::health::{HealthMonitor, STARTUP_INTERVAL};
use crate::monitoring::incidents::Incidents;
use crate::monitoring::logging;
use crate::monitoring::metrics::{ArchiveCollector, StateCollector};
use crate::monitoring::open_incidents::OpenIncidents;
use crate::monitoring::output::QueuedOutput;

/// A running server, with everything that belongs to it.
pub(crate) struct Process {
    pub(crate) settings: Settings,
    directory: DataDir,
    pub(crate) server: Replica,
    pub(crate) admin: Arc<AdminService>,
    http: HttpAddresses,
    /// Stops the HTTP server when it is awaited.
    stop_http: BoxFuture<'static, ()>,
    environment: Environment,
    services: Arc<dyn Services>,
    /// The configuration that the server was started with, to which a reload compares the new one.
    config: Config,
    reloader: Reloader,
    book: AddressBook,
    removed: RemovedServers,
    /// The history of the clock, if this is a file server.
    clocks: Option<ClockFile>,
    health: HealthMonitor,
    stopping: watch::Sender<bool>,
}

/// The channels to the server's thread.
pub(crate) struct Receivers {
    /// Receives the error with which the server fails.
    failed: oneshot::Receiver<ServerError>,
    jobs: mpsc::Receiver<Job>,
    /// Completes if the archiver ends, and ends it when it is dropped.
    archiver: Option<oneshot::Receiver<()>>,
}

/// The part of the shutdown timeout that is reserved for the steps after the leadership transfer.
pub(crate) const SHUTDOWN_RESERVE: Duration = Duration::from_millis(2500);
/// The part of [`SHUTDOWN_RESERVE`] that is reserved for the last writes to the disk.
pub(crate) const DISK_RESERVE: Duration = Duration::from_millis(1000);
/// For this long, a standalone server that is not ready checks its health more often.
const FAST_START: Duration = Duration::from_secs(2);

impl Process {
    /// Starts the server, its connections and the HTTP API. `observe` gets the server's event
    /// recorder before the first event.
    pub(crate) async fn start(
        environment: Environment,
        mut config: Config,
        machine: Hosted,
        observe: &dyn Fn(&Recorder),
    ) -> Result<(Self, Receivers), ServerError> {
        let settings = config.settings.clone();
        let files = &*environment.files;
        let network = &*environment.network;
        let began = Instant::now();
        let seed = environment.new_uuid().as_u64_pair().0;
        let own_machine = machine.own_name();
        let machine_admin = machine.admin.clone();

        if let Some(name) = own_machine.filter(|_| config.s3.is_some()) {
            let why = format!(
                "`s3` serves files, but the custom state machine `{name}` has none: remove the \
                 setting"
            );
            return Err(ConfigError(why).into());
        }

        // A sole initial member that has lost its data directory must not bootstrap a second
        // cluster. If a server with entries contacts it, it joins instead.
        if let Some(name) = own_machine
            && sole_member::hears_from_cluster(&environment, &config, name).await?
        {
            config.founders.clear();
        }

        // Create the data directory if it is missing, and open it.
        let mut archiving = Archiving::load(&environment, &config, &machine)?;
        let standalone = config.standalone.clone();
        let listen = async || {
            to_listen_at(network, &settings.listen).await?;
            let api = to_listen_at(network, &settings.http).await?;
            let s3 = match &config.s3 {
                Some(s3) => to_listen_at(network, &s3.address).await?,
                None => Vec::new(),
            };
            listen_for_http(network, &config, HttpAddresses { api, s3 })
        };
        let mut listeners = None;
        if standalone.is_none() {
            bootstrap::create_if_missing(files, &config)?;
        } else if let Some(cluster) = Standalone::cluster_to_create(&environment, &settings)? {
            // A mistake in the settings must leave no directory behind.
            config.load_credentials(&environment, &machine, Some(cluster))?;
            listeners = Some(listen().await?);
            Standalone::create(&environment, &settings, cluster)?;
        }
        let directory = open_directory(files, &settings, machine.name(), seed)?;
        let mut has_new_secret = false;
        if let Some(standalone) = &standalone {
            let derived_secret = archiving.as_ref().map(|it| it.derive_secret(STANDALONE_SECRET));
            has_new_secret =
                standalone.prepare(&environment, &config, &directory, derived_secret)?;
        }

        // Load the credentials, the services and the audit log.
        let cluster = directory.identity().cluster;
        let watched = WatchedFiles::of(&environment, &config);
        let credentials = Credentials::load(files, &config, cluster)?;
        let tokens = credentials.tokens.clone();
        let s3_tls = credentials.s3.clone();
        let services =
            (machine.load_services)(&environment, &config, directory.path(), tokens, s3_tls)?;
        let audit_log = config
            .audit_log
            .as_ref()
            .map(|path| AuditLog::open(&environment, path, directory.path()))
            .transpose()?;

        // Check the archive. If it refuses the start, a new S3 secret may come from a wrong key,
        // and must not be kept.
        let name = machine.name();
        if let Some(archiving) = &mut archiving {
            let checked =
                archiving.check_once(&environment, &config, &credentials, &directory, name).await;
            if checked.is_err() && has_new_secret {
                Standalone::discard_secret(&environment, &directory);
            }
            checked?;
        }

        // Open the HTTP ports, and let the services use the archive before the replica starts.
        let (acceptor, http) = match listeners {
            Some(open) => open,
            None => listen().await?,
        };
        let own_founding = bootstrap::of_directory(&environment, &directory)?;
        if let Some(archiving) = &archiving {
            let identity = archive::identity(cluster, own_founding.clone());
            let is_log_empty = bootstrap::is_empty(&directory);
            services.before_start(archiving.archive.clone(), identity, is_log_empty).await?;
        }

        // Start the replica, which has no connections yet.
        let mut registry = Registry::with_prefix("jangada");
        let server =
            start_server(&environment, &settings, &directory, machine, seed, &mut registry)?;
        if let Some(archiving) = archiving.as_mut().filter(|_| own_machine.is_none()) {
            archiving.offer_repairs(&server.handle());
        }

        // Subscribe to its events before the next `await` lets the actors run.
        observe(server.events());
        let levels = level::track(&server, &directory, own_machine.is_none());
        let clocks = own_machine
            .is_none()
            .then(|| ClockFile::open(&environment, directory.path(), &server, &mut registry));
        let incidents = Incidents::watch(server.events());
        let open_incidents = OpenIncidents::open(&environment, directory.path());
        open_incidents.watch(server.events());
        if !directory.corrected_bytes().is_empty() {
            incidents.note_repair();
            open_incidents.record(Incident::new(IncidentKind::DiskLosesData, settings.id.0));
        }
        let removed = RemovedServers::open(environment.clone(), directory.path(), server.events());
        let failed = watch_failures(server.events(), &directory);
        let handle = server.handle();
        directory.on_progress(move || handle.wake());
        let initial = server.handle().observe().await;
        if let Some(seen) = &initial {
            removed.start_with(seen.raft.configured_at, seen.raft.configuration.members());
        }

        // Configure the connections to the other servers.
        let own_http = advertised_http(&settings, &credentials, http.api[0]);
        let mut of_peers =
            peers_config(network, &settings, &directory, &credentials, own_machine.is_none());
        of_peers.advertise.http = Some(own_http.clone());
        of_peers.seed = seed;
        of_peers.listen.take_if(|_| standalone.as_ref().is_some_and(|it| !it.has_native_port));

        // Build the chain of filters for incoming messages and calls. Each filter wraps the
        // previous one, so a delivery passes the member gate first, and the pre-vote gate last.
        let later = bootstrap::later_replicas(&config, &directory);
        let timing = settings.timing;
        let inbound = PreVoteGate::guard(server.handle(), &directory, &later, timing);
        let inbound = native_clients::guard(
            own_machine.is_none(),
            credentials.tokens.clone(),
            levels.clone(),
            services.clone(),
            inbound,
        );
        let (inbound, orders) = relay::intercept(own_machine.is_some(), inbound);
        let own_state = clocks.clone().map(|clocks| {
            let has_archive = archiving.is_some();
            let services = services.clone();
            move || PeerState {
                clocks: clocks.encode(),
                has_its_data: has_archive && services.admits_native_clients(),
            }
        });
        let inbound = peer_state::intercept(own_state, inbound);
        let health = HealthMonitor::default();
        let gate = non_members::MemberGate {
            server: server.handle(),
            health: health.clone(),
            removed: removed.clone(),
            timing,
            is_open: settings.tls.is_none() || config.replicas_file.is_some(),
            is_node: own_machine.is_some(),
        };
        let inbound = gate.guard(inbound);

        // Open the native port, and connect to the other servers.
        let peers =
            Peers::start_with(Some(name), of_peers, levels, own_founding.clone(), inbound).await;
        if peers.is_err() {
            // The state machine's thread must be done with the data directory before it is
            // unlocked.
            server.end(DISK_RESERVE).await;
        }
        let peers = peers?;

        // Remember the addresses of the other servers. A node saves even the configured ones,
        // because its program may name fewer at the next start.
        let configured =
            settings.peers.0.keys().copied().filter(|_| own_machine.is_none()).collect();
        let book =
            AddressBook::open(environment.clone(), directory.path(), peers.clone(), configured);
        actix_rt::spawn(book.clone().keep_saving());

        // Start the tasks that need connections, and let the replica use the network.
        let relay = own_machine.map(|_| {
            let relay = Relay { handle: server.handle(), peers: peers.clone(), book: book.clone() };
            actix_rt::spawn(relay.clone().serve(orders));
            relay
        });
        if !later.is_empty() {
            let handle = server.handle();
            let peers = peers.clone();
            actix_rt::spawn(bootstrap::ask_whether_empty(later, handle, peers, timing));
        }
        server.connect(Arc::new(peers.clone()));
        if standalone.is_some() {
            // There is no leader to wait for.
            server.campaign();
        }
        let own_peer = peers.local_address().map(|address| address.to_string());
        let own_peer = settings.advertise.clone().or(own_peer).unwrap_or_default();
        let links = Links { peers, http: own_http, peer: own_peer };

        // Watch the certificates and tokens for changes.
        let warnings = Gauge::default();
        let help = "The number of warnings about certificates, tokens and addresses. The server's \
                    log has the details";
        registry.register("setup_warnings", help, warnings.clone());
        let own = (settings.clone(), links.http.clone());
        let reloader = Reloader::start(
            &environment,
            watched,
            credentials.clone(),
            services.clone(),
            own,
            links.peers.clone(),
            warnings,
        )?;

        // Register the remaining metrics, and assemble the administrative service.
        services.register_metrics(&mut registry);
        let archive = archiving.as_ref().map(|it| it.progress.clone());
        if let Some(progress) = archive.clone() {
            registry.register_collector(Box::new(ArchiveCollector(progress, environment.clone())));
        }
        let mut shared_settings = services.shared_settings();
        shared_settings
            .push(("archive", archiving.as_ref().map_or("off", |it| &it.shared).to_owned()));
        registry.register_collector(Box::new(StateCollector {
            health: health.clone(),
            peers: links.peers.clone(),
            valid_until: {
                let credentials = credentials.clone();
                Box::new(move || credentials.valid_until())
            },
        }));
        let (job_sender, jobs) = mpsc::channel(jobs::MAX_WAITING);
        let (stopping, stops) = watch::channel(false);
        let admin = Arc::new(AdminService {
            cluster,
            handle: server.handle(),
            machine: own_machine,
            machine_admin,
            relay,
            registry,
            audit_log,
            archive,
            archive_reader: archiving.as_ref().map(|it| it.archive.clone()),
            services: services.clone(),
            examine_setup: setup_report::examiner(
                environment.clone(),
                &settings,
                credentials.clone(),
                shared_settings,
                reloader.warnings.clone(),
                clocks.clone(),
            ),
            links,
            health: health.clone(),
            incidents,
            open_incidents,
            began,
            chaos: settings.chaos,
            is_standalone: standalone.is_some(),
            jobs: job_sender,
            initial_members: initial.map(|seen| initial_members(&seen.raft)),
            stopping: stops,
        });

        // Start the archiver and the HTTP server, which both need that service.
        let archiver =
            archiving.map(|it| it.start(&environment, &admin, own_founding)).transpose()?;
        let stop_http = start_http(
            &environment,
            &settings,
            (acceptor, http.clone()),
            &credentials,
            admin.clone(),
            services.clone(),
        );
        let stop_http = stop_http.map_err(|error| listen_error(&settings.http, error))?;

        standalone.inspect(|it| it.record_settings(&environment, &directory));
        let process = Self {
            settings,
            directory,
            server,
            admin,
            http,
            stop_http,
            environment,
            services,
            config,
            book,
            removed,
            clocks,
            reloader,
            health,
            stopping,
        };
        Ok((process, Receivers { failed, jobs, archiver }))
    }

    /// Announces that the server serves, with a line of JSON on standard output. A standalone
    /// server depends on no other, so it first waits until it is ready, which takes its background
    /// tasks.
    pub(crate) async fn announce(&self) {
        while self.admin.is_standalone && self.admin.ready().is_err() {
            tokio::time::sleep(STARTUP_INTERVAL).await;
        }
        let id = self.settings.id;
        let peers = &self.admin.links.peer;
        let http = &self.admin.links.http;
        log::info!(server = id.0, peers, http; "{id} serves");
        let mut line = serde_json::json!({
            "event": "serving",
            "id": id.0,
            "cluster": self.directory.identity().cluster.to_string(),
            "peers": self.admin.links.peers.local_address().map(|address| address.to_string()),
            "http": self.http.api.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "pid": std::process::id(),
        });
        if self.config.s3.is_some() {
            line["s3"] = self.http.s3.iter().map(ToString::to_string).collect();
        }
        // Standard output may be closed, or may be the same full pipe as standard error.
        if let Some(out) = QueuedOutput::start(io::stdout(), drop) {
            out.write(format!("{line}\n").as_bytes());
            out.flush();
        }
    }

    /// Runs the background tasks of the server until it fails, and returns the error. Calls
    /// `on_sample` whenever the server has shown that it is alive.
    pub(crate) async fn run_until_failure(
        &self,
        receivers: Receivers,
        on_sample: &dyn Fn(),
    ) -> ServerError {
        let Receivers { failed, jobs, archiver } = receivers;
        let handle = self.server.handle();
        let peers = &self.admin.links.peers;
        let files = &*self.environment.files;
        let replicas_file = self.config.replicas_file.as_deref();
        let data = files.locate(self.directory.path());

        // After each health sample, record the incidents that S3 and the connections have noticed.
        let on_sample = || {
            self.admin.incidents.note_s3(self.services.s3_totals());
            for duplicate in peers.take_duplicates() {
                let incident = Incident::new(IncidentKind::DuplicateServer, duplicate.0);
                self.admin.open_incidents.record(incident);
            }
            on_sample();
        };
        let is_starting = || {
            self.admin.is_standalone
                && self.admin.began.elapsed() < FAST_START
                && self.admin.ready().is_err()
        };
        let sampling = self.health.clone().run(
            handle.clone(),
            peers,
            &self.directory,
            data,
            on_sample,
            is_starting,
        );

        let members = || {
            self.health.with_latest(|it| {
                (it.seen.raft.configured_at, it.seen.raft.configuration.members())
            })
        };
        let auditing = if_any(self.admin.audit_log.as_ref().map(async |log| {
            log.follow(self.services.change_feed(&handle).as_deref()).await;
        }));

        // Run all tasks together. None of them ends while the server is healthy.
        let failure = tokio::select! {
            // The failure comes first, because it has the reason. The other tasks only notice that
            // the actors ended.
            biased;
            failure = failed => failure.ok(),
            error = replica::watch_directory(&self.directory) => Some(error),
            () = sampling => None,
            () = self.services.follow_tokens(&*self.admin, handle.clone()) => None,
            () = auditing => None,
            () = if_any(archiver.map(|ended| async { _ = ended.await })) => None,
            () = run_jobs(&self.server, jobs) => None,
            () = self.services.run(&*self.admin, handle.clone()) => None,
            () = replicas::follow(files, replicas_file, handle.clone(), peers) => None,
            () = self.removed.follow(handle.id(), peers, members, |id| self.on_removal(id)) => None,
            () = self.admin.open_incidents.keep_saving() => None,
            () = if_any(self.clocks.as_ref().map(ClockFile::keep_saving)) => None,
            () = if_any(self.clocks.as_ref().map(|it| it.keep_adopting(handle.clone()))) => None,
            () = stale_peers::prune_absent_peers(handle.clone(), peers.clone()) => None,
        };
        failure.unwrap_or_else(unexpected_end)
    }

    /// Records that the disk of a removed server has shared secrets. Only the leader does so, because
    /// a server that learns of the removal later would revive a finding that was dismissed.
    fn on_removal(&self, removed: ServerId) {
        let has_secrets = self.config.s3.is_some() || self.admin.archive.is_some();
        if has_secrets && self.admin.handle.cluster_view().leader == Some(self.settings.id) {
            self.admin
                .open_incidents
                .record_late(Incident::new(IncidentKind::SecretsExposed, removed.0));
        }
    }

    /// Reads the log filter, the certificates and the tokens again. Each that cannot be read stays
    /// as it was.
    pub(crate) fn reload(&self, read: impl Fn() -> Result<Config, ConfigError>) {
        match read() {
            Ok(mut config) => {
                logging::set_filter(&config.settings.log, self.settings.log_format);
                config.settings.log.clone_from(&self.settings.log);
                config.standalone.clone_from(&self.config.standalone);
                if config != self.config {
                    // No finding: the server goes on with its old settings.
                    log::warn!("other settings have changed: restart the server to apply them");
                }
            }
            // No finding: the server goes on with its old settings.
            Err(error) => log::error!(
                "cannot reload the settings, so the log filter was not changed: {error}"
            ),
        }
        self.reloader.reload();
    }

    /// Stops the server gracefully, within the configured shutdown timeout.
    pub(crate) async fn stop(self) -> Result<(), ServerError> {
        // End the open watches, and transfer the leadership while this server can still respond.
        self.stopping.send_replace(true);
        let shutdown_timeout = self.settings.shutdown_timeout;
        let began = Instant::now();
        self.server.step_down(shutdown_timeout.saturating_sub(SHUTDOWN_RESERVE)).await;

        // Let the HTTP requests finish, but reserve time for the disk.
        let rest = shutdown_timeout.saturating_sub(began.elapsed() + DISK_RESERVE);
        if tokio::time::timeout(rest, self.stop_http).await.is_err() {
            // No finding: those requests were not acknowledged.
            log::warn!(
                "some HTTP requests did not finish within `shutdown-timeout`, and were cut off"
            );
        }

        if let Some(log) = &self.admin.audit_log {
            // The next start logs the changes that do not make it in time.
            let changes = self.services.change_feed(&self.server.handle());
            let _ = tokio::time::timeout(DISK_RESERVE / 2, log.catch_up(changes.as_deref())).await;
        }

        // A file server takes a final snapshot, so that its next start does not depend on the log.
        if self.admin.machine.is_none() {
            let rest = shutdown_timeout.saturating_sub(began.elapsed() + DISK_RESERVE);
            _ = tokio::time::timeout(rest, cover_log(&self.server.handle())).await;
        }

        // Stop the actors, save the remaining files, and close the data directory.
        self.server.end(DISK_RESERVE).await;
        self.book.save().await;
        _ = self.admin.open_incidents.save().await;
        if let Some(clocks) = &self.clocks {
            clocks.save().await;
        }
        drop(self.server);
        self.directory.close()?;
        Ok(())
    }

    /// Drops a server that has failed. Returns when nothing uses its disk any more, which may take
    /// for ever if that hangs.
    pub(crate) async fn abandon(self) {
        self.server.end(Duration::ZERO).await;
    }
}

/// Runs a task, or never completes if there is none.
async fn if_any(task: Option<impl Future<Output = ()>>) {
    match task {
        Some(task) => task.await,
        None => std::future::pending().await,
    }
}
