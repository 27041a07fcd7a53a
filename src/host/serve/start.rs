//! Starts a [`Process`] in four stages, each of which needs the result of the one before:
//!
//! 1. [`Setup`] opens the data directory and the HTTP ports, and loads the credentials.
//! 2. [`Actors`] are the replica and whatever watches its events.
//! 3. [`Connections`] link the replica with the other servers.
//! 4. `serve` adds the administrative service, the archiver and the HTTP server.
//!
//! Some steps depend on the kind of server. A *file server* runs the file store, and a *node* runs
//! a custom state machine. A *standalone* server is a cluster of one server, which creates its own
//! data directory and chooses defaults for its settings.

use std::sync::Arc;

use jangada_client::internal::api::{Incident, IncidentKind};
use jangada_engine::internal::prelude::*;
use jangada_engine::{Recorder, Replica, TraceEvent};
use jangada_net::internal::prelude::*;
use jangada_net::internal::{Bootstrap, Levels};
use jangada_net::{Delivery, Peers};
use jangada_raft::{MachineName, ServerId};
use jangada_storage::DataDir;
use jangada_storage::internal::prelude::*;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::addresses::to_listen_at;
use super::archive::{self, Archiving};
use super::clocks::ClockFile;
use super::credentials::Credentials;
use super::listeners::{advertised_http, listen_error, listen_for_http, peers_config, start_http};
use super::non_members::MemberGate;
use super::reload::{Reloader, WatchedFiles};
use super::replica::{open_directory, start_server, watch_failures};
use super::{DISK_RESERVE, Process, Receivers, native_clients, setup_report, sole_member};
use crate::admin::why::initial_members;
use crate::admin::{AdminService, Links, jobs};
use crate::bootstrap::{self, PreVoteGate, level};
use crate::config::standalone::{STANDALONE_SECRET, Standalone};
use crate::config::{Config, ConfigError};
use crate::environment::Environment;
use crate::environment::network::{Acceptor, Network};
use crate::error::ServerError;
use crate::hosted::{Hosted, Services};
use crate::http::admin::MachineAdmin;
use crate::http::server::HttpAddresses;
use crate::members::address_book::AddressBook;
use crate::members::peer_state::{self, PeerState};
use crate::members::relay::{self, Relay, RelayedCall};
use crate::members::removed::RemovedServers;
use crate::monitoring::audit::AuditLog;
use crate::monitoring::health::HealthMonitor;
use crate::monitoring::incidents::Incidents;
use crate::monitoring::metrics::{ArchiveCollector, StateCollector};
use crate::monitoring::open_incidents::OpenIncidents;

/// What a server needs before its actors start.
struct Setup {
    environment: Environment,
    config: Config,
    /// When the server began to start.
    began: Instant,
    /// Seeds the random choices of the replica and of its connections.
    seed: u64,
    /// The name of the state machine, whether that is the file store or a custom one.
    machine: MachineName,
    /// The name of a custom state machine; `None` for the file store.
    own_machine: Option<MachineName>,
    machine_admin: Option<Arc<dyn MachineAdmin>>,
    archiving: Option<Archiving>,
    /// The certificate and token files, to be polled for changes.
    watched: WatchedFiles,
    credentials: Credentials,
    /// What the state machine adds to the process: routes, metrics and background tasks.
    services: Arc<dyn Services>,
    audit_log: Option<AuditLog>,
    /// The open ports of the HTTP API and of S3.
    acceptor: Box<dyn Acceptor>,
    /// The addresses of those ports.
    http: HttpAddresses,
    /// Which bootstrap of the cluster this server belongs to. It tells apart two clusters that were
    /// created from the same settings.
    bootstrap: Arc<Bootstrap>,
    /// This field is dropped last, so that the directory stays locked while others use its files.
    directory: DataDir,
}

/// The running replica, and what follows its events.
struct Actors {
    /// Tracks the cluster's feature level.
    levels: Arc<Levels>,
    /// The history of the wall clock's jumps; `None` for a node.
    clocks: Option<ClockFile>,
    /// The recent elections, repairs and S3 errors, in memory.
    incidents: Incidents,
    /// The incidents that stay on the disk until an administrator dismisses them.
    open_incidents: OpenIncidents,
    removed: RemovedServers,
    health: HealthMonitor,
    /// Receives the error with which the replica fails.
    failed: oneshot::Receiver<ServerError>,
    /// A trace event with the members that the server knew at its start.
    initial_members: Option<TraceEvent>,
    server: Replica,
    registry: Registry,
}

/// The connections to the other servers.
struct Connections {
    /// The connections, with the addresses at which this server can be reached.
    links: Links,
    /// Saves the addresses of the other servers in the data directory.
    book: AddressBook,
    /// Forwards a node's administrative commands to the leader; `None` for a file server.
    relay: Option<Relay>,
}

impl Process {
    /// Starts the server, its connections and the HTTP API. `observe` gets the server's event
    /// recorder before the first event.
    pub(crate) async fn start(
        environment: Environment,
        config: Config,
        machine: Hosted,
        observe: &dyn Fn(&Recorder),
    ) -> Result<(Self, Receivers), ServerError> {
        let mut setup = Setup::prepare(environment, config, &machine).await?;
        let actors = Actors::start(&mut setup, machine, observe).await?;
        let connections = Connections::open(&setup, &actors).await?;
        serve(setup, actors, connections)
    }
}

impl Setup {
    /// Opens the data directory, which it creates if it is missing, and checks the settings.
    async fn prepare(
        environment: Environment,
        mut config: Config,
        machine: &Hosted,
    ) -> Result<Self, ServerError> {
        let files = &*environment.files;
        let network = &*environment.network;
        let began = Instant::now();
        let seed = environment.new_uuid().as_u64_pair().0;
        let machine_name = machine.name();
        let own_machine = machine.own_name();

        if own_machine.is_some() {
            refuse_s3(&config, machine_name)?;
        }

        // A node that was the only initial member, and has lost its data directory, must not
        // bootstrap a second cluster. If a server with log entries contacts it, clear the initial
        // members (`founders`), which makes it join the existing cluster instead.
        if own_machine.is_some()
            && sole_member::hears_from_cluster(&environment, &config, machine_name).await?
        {
            config.founders.clear();
        }

        // Create the data directory if it is missing, and open it.
        let settings = &config.settings;
        let mut archiving = Archiving::load(&environment, &config, machine)?;
        // Only a standalone server that creates its directory opens the HTTP ports this early.
        let mut listeners = None;
        if config.standalone.is_none() {
            bootstrap::create_if_missing(files, &config)?;
        } else if let Some(cluster) = Standalone::cluster_to_create(&environment, settings)? {
            // Try the credentials and the ports first, so that a mistake in the settings leaves no
            // directory behind.
            config.load_credentials(&environment, machine, Some(cluster))?;
            listeners = Some(open_http_ports(network, &config).await?);
            Standalone::create(&environment, settings, cluster)?;
        }
        let directory = open_directory(files, settings, machine_name, seed)?;

        // A standalone server may have to generate its S3 secret. If it has an archive, the secret
        // is derived from the archive's key.
        let mut has_new_secret = false;
        if let Some(standalone) = &config.standalone {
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
        let audit_log = match &config.audit_log {
            Some(path) => Some(AuditLog::open(&environment, path, directory.path())?),
            None => None,
        };

        // Check the archive. If the check prevents the start, a new S3 secret may have been derived
        // from a wrong archive key, and must not be kept.
        if let Some(archiving) = &mut archiving {
            let checked = archiving
                .check_once(&environment, &config, &credentials, &directory, machine_name)
                .await;
            if checked.is_err() && has_new_secret {
                Standalone::discard_secret(&environment, &directory);
            }
            checked?;
        }

        // Open the HTTP ports, and let the services use the archive before the replica starts.
        let (acceptor, http) = match listeners {
            Some(open) => open,
            None => open_http_ports(network, &config).await?,
        };
        let bootstrap = bootstrap::of_directory(&environment, &directory)?;
        if let Some(archiving) = &archiving {
            let identity = archive::identity(cluster, bootstrap.clone());
            let is_log_empty = bootstrap::is_empty(&directory);
            services.before_start(archiving.archive.clone(), identity, is_log_empty).await?;
        }

        Ok(Self {
            environment,
            config,
            began,
            seed,
            machine: machine_name,
            own_machine,
            machine_admin: machine.admin.clone(),
            archiving,
            watched,
            credentials,
            services,
            audit_log,
            acceptor,
            http,
            bootstrap,
            directory,
        })
    }

    /// Returns whether the state machine is the file store.
    fn has_files(&self) -> bool {
        self.own_machine.is_none()
    }
}

/// Fails if the settings enable S3, which the custom state machine `machine_name` cannot serve.
fn refuse_s3(config: &Config, machine_name: MachineName) -> Result<(), ServerError> {
    if config.s3.is_some() {
        let why = format!(
            "`s3` serves files, but the custom state machine `{machine_name}` has none: \
             remove the setting"
        );
        return Err(ConfigError(why).into());
    }
    Ok(())
}

/// Listens on the ports of the HTTP API and of S3.
async fn open_http_ports(
    network: &dyn Network,
    config: &Config,
) -> Result<(Box<dyn Acceptor>, HttpAddresses), ServerError> {
    // The native port is opened later, but a mistake in its address should show now.
    to_listen_at(network, &config.settings.listen).await?;

    let api = to_listen_at(network, &config.settings.http).await?;
    let s3 = match &config.s3 {
        Some(s3) => to_listen_at(network, &s3.address).await?,
        None => Vec::new(),
    };
    listen_for_http(network, config, HttpAddresses { api, s3 })
}

impl Actors {
    /// Starts the replica, which has no connections yet.
    async fn start(
        setup: &mut Setup,
        machine: Hosted,
        observe: &dyn Fn(&Recorder),
    ) -> Result<Self, ServerError> {
        let has_files = setup.has_files();
        let environment = &setup.environment;
        let directory = &setup.directory;
        let settings = &setup.config.settings;

        let mut registry = Registry::with_prefix("jangada");
        let server =
            start_server(environment, settings, directory, machine, setup.seed, &mut registry)?;
        if has_files && let Some(archiving) = &mut setup.archiving {
            archiving.offer_repairs(&server.handle());
        }

        // Subscribe to the replica's events. The actors first run at the next `await`, so no event
        // is missed.
        observe(server.events());
        let levels = level::track(&server, directory, has_files);
        let clocks = has_files
            .then(|| ClockFile::open(environment, directory.path(), &server, &mut registry));
        let incidents = Incidents::watch(server.events());
        let open_incidents = OpenIncidents::open(environment, directory.path());
        open_incidents.watch(server.events());
        // No event reports the corruption that was repaired while the directory was opened.
        if !directory.corrected_bytes().is_empty() {
            incidents.note_repair();
            open_incidents.record(Incident::new(IncidentKind::DiskLosesData, settings.id.0));
        }
        let removed = RemovedServers::open(environment.clone(), directory.path(), server.events());
        let failed = watch_failures(server.events(), directory);

        // Wake the replica whenever the disk has finished a batch of writes.
        let handle = server.handle();
        directory.on_progress(move || handle.wake());

        // Give `removed` the current members. It detects a removal by comparing each later
        // configuration with the previous one.
        let initial = server.handle().observe().await;
        if let Some(seen) = &initial {
            removed.start_with(seen.raft.configured_at, seen.raft.configuration.members());
        }

        Ok(Self {
            levels,
            clocks,
            incidents,
            open_incidents,
            removed,
            health: HealthMonitor::default(),
            failed,
            initial_members: initial.map(|seen| initial_members(&seen.raft)),
            server,
            registry,
        })
    }
}

impl Connections {
    /// Opens the native port, and connects the replica to the other servers.
    async fn open(setup: &Setup, actors: &Actors) -> Result<Self, ServerError> {
        let Setup { environment, config, credentials, directory, .. } = setup;
        let settings = &config.settings;
        let server = &actors.server;

        let own_http = advertised_http(settings, credentials, setup.http.api[0]);
        let network = &*environment.network;
        let mut net_config =
            peers_config(network, settings, directory, credentials, setup.has_files());
        net_config.advertise.http = Some(own_http.clone());
        net_config.seed = setup.seed;
        if config.standalone.as_ref().is_some_and(|it| !it.has_native_port) {
            net_config.listen = None;
        }

        // If all initial members lose their disks, they would bootstrap an empty cluster, although
        // servers that joined later may still have the data. With the setting `replicas-file`,
        // `later_replicas` lists those servers. They must confirm that they are empty before this
        // server helps to bootstrap the cluster.
        let later_replicas = bootstrap::later_replicas(config, directory);
        let (inbound, relayed_calls) = inbound_filters(setup, actors, &later_replicas);

        // Open the port. If that fails, end the replica first: the state machine's thread must be
        // done with the data directory before the directory is unlocked.
        let levels = actors.levels.clone();
        let bootstrap = setup.bootstrap.clone();
        let peers =
            Peers::start_with(Some(setup.machine), net_config, levels, bootstrap, inbound).await;
        if peers.is_err() {
            server.end(DISK_RESERVE).await;
        }
        let peers = peers?;

        // Save the addresses of the other servers in the data directory. A file server leaves out
        // the peers that its settings list. A node saves all addresses, because the program that
        // embeds it may list fewer peers at the next start.
        let configured =
            if setup.has_files() { settings.peers.0.keys().copied().collect() } else { Vec::new() };
        let book =
            AddressBook::open(environment.clone(), directory.path(), peers.clone(), configured);
        actix_rt::spawn(book.clone().keep_saving());

        // Start the tasks that need connections, and let the replica use the network.
        let relay = (!setup.has_files()).then(|| Relay {
            handle: server.handle(),
            peers: peers.clone(),
            book: book.clone(),
        });
        if let Some(relay) = &relay {
            actix_rt::spawn(relay.clone().serve(relayed_calls));
        }
        if !later_replicas.is_empty() {
            let handle = server.handle();
            let peers = peers.clone();
            actix_rt::spawn(bootstrap::ask_whether_empty(
                later_replicas,
                handle,
                peers,
                settings.timing,
            ));
        }
        server.connect(Arc::new(peers.clone()));
        if config.standalone.is_some() {
            // No other server can be the leader, so do not wait for the election timeout.
            server.campaign();
        }

        let bound_address = peers.local_address().map(|address| address.to_string());
        let native_address = settings.advertise.clone().or(bound_address).unwrap_or_default();
        let links = Links { peers, http: own_http, peer: native_address };
        Ok(Self { links, book, relay })
    }
}

/// Builds the chain of filters for the messages and calls that arrive on the native port. Returns
/// the chain, and the receiver of the calls that it diverts to the relay.
///
/// Each filter wraps the previous one, so a delivery passes them in the reverse order of the code:
///
/// 1. `MemberGate` refuses servers that are not members.
/// 2. `peer_state` answers a peer that asks for this file server's local state.
/// 3. `relay` diverts the administrative commands that other nodes forward.
/// 4. `native_clients` checks the token of a client, and then verifies the file that it appends to.
/// 5. `PreVoteGate` holds back pre-votes that could bootstrap the cluster too early.
fn inbound_filters(
    setup: &Setup,
    actors: &Actors,
    later_replicas: &[ServerId],
) -> (impl Fn(Delivery) + Send + Sync + use<>, mpsc::Receiver<RelayedCall>) {
    let Setup { config, services, .. } = setup;
    let timing = config.settings.timing;

    let inbound =
        PreVoteGate::guard(actors.server.handle(), &setup.directory, later_replicas, timing);
    let inbound =
        native_clients::verify_appends(setup.has_files(), actors.server.handle(), inbound);
    let inbound = native_clients::guard(
        setup.has_files(),
        setup.credentials.tokens.clone(),
        actors.levels.clone(),
        services.clone(),
        inbound,
    );
    let (inbound, relayed_calls) = relay::intercept(!setup.has_files(), inbound);

    // Only a file server has `clocks`, so a node has no local state to report. `has_its_data` tells
    // the peer that this server has an archive, but is not waiting for a restore from it. While it
    // waits, it admits no clients.
    let own_state = actors.clocks.clone().map(|clocks| {
        let has_archive = setup.archiving.is_some();
        let services = services.clone();
        move || PeerState {
            clocks: clocks.encode(),
            has_its_data: has_archive && services.admits_native_clients(),
        }
    });
    let inbound = peer_state::intercept(own_state, inbound);

    let gate = MemberGate {
        server: actors.server.handle(),
        health: actors.health.clone(),
        removed: actors.removed.clone(),
        timing,
        is_open: config.settings.tls.is_none() || config.replicas_file.is_some(),
        is_node: !setup.has_files(),
    };
    (gate.guard(inbound), relayed_calls)
}

/// Starts the parts that face the operator and the HTTP clients, and assembles the process.
fn serve(
    setup: Setup,
    actors: Actors,
    connections: Connections,
) -> Result<(Process, Receivers), ServerError> {
    let Setup { environment, config, credentials, services, archiving, directory, .. } = setup;
    let Actors { server, mut registry, clocks, health, .. } = actors;
    let Connections { links, book, relay } = connections;
    let settings = config.settings.clone();

    // Watch the certificates and tokens for changes.
    let warning_count = register_warning_count(&mut registry);
    let reloader = Reloader::start(
        &environment,
        setup.watched,
        credentials.clone(),
        services.clone(),
        (settings.clone(), links.http.clone()),
        links.peers.clone(),
        warning_count,
    )?;

    // Register the remaining metrics.
    services.register_metrics(&mut registry);
    let archive_progress = archiving.as_ref().map(|it| it.progress.clone());
    if let Some(progress) = archive_progress.clone() {
        registry.register_collector(Box::new(ArchiveCollector(progress, environment.clone())));
    }
    register_state_metrics(&mut registry, &credentials, &health, &links.peers);

    // Prepare the report for `jangada doctor`.
    let shared_settings = settings_to_compare(&*services, archiving.as_ref());
    let examine_setup = setup_report::examiner(
        environment.clone(),
        &settings,
        credentials.clone(),
        shared_settings,
        reloader.warnings.clone(),
        clocks.clone(),
    );

    // Assemble the service behind the administrative API.
    let (job_sender, jobs) = mpsc::channel(jobs::MAX_WAITING);
    let (stopping, stopping_receiver) = watch::channel(false);
    let admin = Arc::new(AdminService {
        cluster: directory.identity().cluster,
        handle: server.handle(),
        machine: setup.own_machine,
        machine_admin: setup.machine_admin,
        relay,
        registry,
        audit_log: setup.audit_log,
        archive: archive_progress,
        archive_reader: archiving.as_ref().map(|it| it.archive.clone()),
        services: services.clone(),
        examine_setup,
        links,
        health: health.clone(),
        incidents: actors.incidents,
        open_incidents: actors.open_incidents,
        began: setup.began,
        chaos: settings.chaos,
        is_standalone: config.standalone.is_some(),
        jobs: job_sender,
        initial_members: actors.initial_members,
        stopping: stopping_receiver,
    });

    // Start the archiver and the HTTP server, which both need that service.
    let archiver = match archiving {
        Some(archiving) => Some(archiving.start(&environment, &admin, setup.bootstrap)?),
        None => None,
    };
    let stop_http = start_http(
        &environment,
        &settings,
        (setup.acceptor, setup.http.clone()),
        &credentials,
        admin.clone(),
        services.clone(),
    );
    let stop_http = stop_http.map_err(|error| listen_error(&settings.http, error))?;

    // A standalone server saves its settings for the next start. Do that last, so that it saves
    // only settings that have worked.
    if let Some(standalone) = &config.standalone {
        standalone.record_settings(&environment, &directory);
    }

    let process = Process {
        settings,
        directory,
        server,
        admin,
        http: setup.http,
        stop_http,
        environment,
        services,
        config,
        book,
        removed: actors.removed,
        clocks,
        reloader,
        health,
        stopping,
    };
    Ok((process, Receivers { failed: actors.failed, jobs, archiver }))
}

/// Registers and returns the metric that counts the warnings about the setup.
fn register_warning_count(registry: &mut Registry) -> Gauge {
    let warning_count = Gauge::default();
    let help = "The number of warnings about certificates, tokens and addresses. The server's log \
                has the details";
    registry.register("setup_warnings", help, warning_count.clone());
    warning_count
}

/// Registers the metrics about the server's health, its connections and its certificates.
fn register_state_metrics(
    registry: &mut Registry,
    credentials: &Credentials,
    health: &HealthMonitor,
    peers: &Peers,
) {
    let certificates = credentials.clone();
    registry.register_collector(Box::new(StateCollector {
        health: health.clone(),
        peers: peers.clone(),
        valid_until: Box::new(move || certificates.valid_until()),
    }));
}

/// Returns the settings of the services and the archive that must be the same on all servers.
fn settings_to_compare(
    services: &dyn Services,
    archiving: Option<&Archiving>,
) -> Vec<(&'static str, String)> {
    let mut shared_settings = services.shared_settings();
    let shared_archive = archiving.map_or("off", |it| &it.shared);
    shared_settings.push(("archive", shared_archive.to_owned()));
    shared_settings
}
