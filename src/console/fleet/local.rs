//! Runs a scenario's cluster as child processes, for `jangada run --cluster`.
//!
//! An *order* is a command that acts on the cluster itself. It is carried out in one of three ways:
//!
//! - Orders such as `crash`, `pause` and `start` signal or spawn a process.
//! - Administrative orders, such as `snapshot` and `add`, become HTTP requests to the server
//!   concerned, or to the leader.
//! - A *fault*, such as a partition, is sent to all servers, which simulate it themselves.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jangada_daemon::BootstrapError;
use jangada_engine::internal::prelude::*;
use jangada_engine::{
    Client, ClusterStatus, Condition, EventKind, LogLine, Meant, Order, OrderError, Recorder,
    Servers,
};
use jangada_lab::run::Cluster;
use jangada_net::Security;
use jangada_raft::{Index, ServerId, Term, Timing};
use jangada_script::Snapshots;
use jangada_storage::Identity;
use rustix::process::Signal;
use uuid::Uuid;

use super::connections::{Connections, Credentials, process_error};
use super::orders::is_for_leader;
use super::process::Process;
use super::unsupported::unsupported_reason;
use super::view;

/// The options of a [`LocalCluster`].
#[derive(Clone, Debug)]
pub struct LocalClusterOptions {
    /// The directory for all its files. It must not exist yet.
    pub folder: PathBuf,
    /// The `jangada` program.
    pub program: PathBuf,
    /// The number of initial members.
    pub servers: u64,
    /// The seed of the clients.
    pub seed: u64,
    /// When its servers take snapshots by themselves.
    pub snapshots: Snapshots,
}

/// A cluster whose servers run as child processes, and communicate without TLS. Dropping the
/// cluster kills them.
pub struct LocalCluster {
    folder: PathBuf,
    program: PathBuf,
    cluster: Uuid,
    seed: u64,
    snapshots: Snapshots,
    connections: Connections,
    processes: RefCell<BTreeMap<ServerId, Process>>,
    /// The election timeout and the heartbeat interval, as the scenario has last set them.
    timing: Cell<Timing>,
    /// The injected faults that are still in force, oldest first. A process keeps its faults only
    /// in memory, so this list is replayed to every server that starts.
    active_faults: RefCell<Vec<Order>>,
}

/// How long a server may take to start, and to stop.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The time between two checks while waiting for a server.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl LocalCluster {
    /// Creates the servers and starts them. Call it inside [`run`](jangada_engine::run).
    ///
    /// # Errors
    /// If the directory exists already, or a server does not start.
    pub async fn bootstrap(options: LocalClusterOptions) -> Result<Self, OrderError> {
        let LocalClusterOptions { folder, program, servers, seed, snapshots } = options;
        if folder.exists() {
            let folder = folder.display();
            return Err(OrderError::Process(format!(
                "the directory {folder} already exists: choose another path, or remove it"
            )));
        }

        let creation_error = |error: io::Error| cannot_create(&folder, &error);
        std::fs::create_dir_all(&folder).map_err(creation_error)?;
        let path = folder.canonicalize().map_err(creation_error)?;
        let cluster = Uuid::new_v4();
        std::fs::write(path.join("cluster"), format!("{cluster}\n")).map_err(creation_error)?;

        let connections =
            Connections::open(cluster, Security::Insecure, Credentials::default()).await?;
        let fleet = Self {
            folder: path,
            program,
            cluster,
            seed,
            snapshots,
            connections,
            processes: RefCell::default(),
            timing: Cell::default(),
            active_faults: RefCell::default(),
        };

        // Bootstrap every data directory with all servers as voters, and then start the servers.
        let ids: Vec<_> = (1..=servers).map(ServerId).collect();
        for id in &ids {
            fleet.create(*id, |data, identity| jangada_daemon::bootstrap(data, identity, &ids))?;
        }
        fleet.start(&ids).await?;
        fleet.wait_for_votes(&ids).await;
        Ok(fleet)
    }

    /// Waits until all servers are able to vote.
    ///
    /// A server with a new data directory starts as `recovering`, and may vote only in the
    /// cluster's first election. If it misses that election, it can vote only after the leader has
    /// contacted it. If the scenario's first order crashed the leader before that, the remaining
    /// servers might be unable to elect a new one.
    async fn wait_for_votes(&self, ids: &[ServerId]) {
        let deadline = self.clock().now() + START_TIMEOUT;
        let can_vote = |id: &ServerId| {
            self.connections.last_status(*id).is_some_and(|status| !status.recovering)
        };
        while !ids.iter().all(can_vote) && self.clock().now() < deadline {
            self.clock().sleep(POLL_INTERVAL).await;
            self.refresh().await;
        }
    }

    /// Creates a server, without starting it. `format` initializes its data directory.
    fn create(
        &self,
        id: ServerId,
        format: impl FnOnce(&Path, &Identity) -> Result<(), BootstrapError>,
    ) -> Result<(), OrderError> {
        let process = Process::new(&self.folder, id);
        let process = process.map_err(|error| cannot_create(&self.folder, &error))?;
        let identity = Identity { cluster: self.cluster, server: id };
        format(&process.folder.data(), &identity).map_err(process_error)?;
        let endpoint = process.http.address().to_string().parse().map_err(process_error)?;
        self.connections.add_server(id, endpoint, &process.peer.address().to_string())?;
        self.processes.borrow_mut().insert(id, process);
        Ok(())
    }

    /// Starts servers that are down, and waits until they serve.
    async fn start(&self, ids: &[ServerId]) -> Result<(), OrderError> {
        // Start all processes before waiting for any of them.
        self.spawn_processes(ids)?;

        let deadline = self.clock().now() + START_TIMEOUT;
        for id in ids {
            // Wait until the server is serving. Fail if its process exits instead.
            while !self.with(*id, Process::serves).map_err(OrderError::Process)? {
                if self.clock().now() > deadline {
                    let log = self.with(*id, |process| process.folder.log().display().to_string());
                    let why =
                        format!("{id} has not started serving after {START_TIMEOUT:?}; see {log}");
                    return Err(OrderError::Process(why));
                }
                self.clock().sleep(POLL_INTERVAL).await;
            }

            // A new process knows nothing of earlier orders, so send it the active faults and the
            // timing.
            let mut orders = self.active_faults.borrow().clone();
            let timing = self.timing.get();
            if timing != Timing::default() {
                let min = timing.election_timeout_min;
                let max = timing.election_timeout_max;
                let heartbeat = Order::Heartbeat(timing.heartbeat);
                orders.extend([heartbeat, Order::ElectionTimeout { min, max }]);
            }
            for order in orders {
                self.connections.inject_fault(*id, &order.to_string()).await?;
            }

            self.connections.wait_until_connected(*id).await;
            self.events().record(EventKind::Started(*id));
        }

        self.update_voters_up();
        Ok(())
    }

    /// Writes the configuration file of each of these servers, and spawns its process.
    fn spawn_processes(&self, ids: &[ServerId]) -> Result<(), OrderError> {
        let flags = self.flags();
        let processes = &mut *self.processes.borrow_mut();
        let peers: Vec<_> = processes
            .iter()
            .map(|(id, process)| format!("{}={}", id.0, process.peer.address()))
            .collect();
        let Snapshots { every, keep } = self.snapshots;
        let extra_toml = format!("snapshot-entries = {every}\nsnapshot-keep = {keep}\n");

        for id in ids {
            let Some(process) = processes.get_mut(id) else { continue };
            let cannot_start =
                |error: io::Error| OrderError::Process(format!("cannot start {id}: {error}"));
            process.configure(&peers, &extra_toml).map_err(cannot_start)?;
            process.start(&self.program, &flags).map_err(cannot_start)?;
        }
        Ok(())
    }

    /// Returns the command-line flags for the current timing. Values that `jangada serve` would
    /// refuse are adjusted to the nearest valid ones. `start` sends the exact values as orders once
    /// the server is running.
    fn flags(&self) -> Vec<String> {
        let Timing { election_timeout_min: min, election_timeout_max: max, heartbeat } =
            self.timing.get();
        let max = max.max(min + Duration::from_millis(1));
        let milliseconds = |time: Duration| format!("{}ms", time.as_millis());
        vec![
            "--election-timeout".to_owned(),
            format!("{}..{}", milliseconds(min), milliseconds(max)),
            "--heartbeat".to_owned(),
            milliseconds(heartbeat.min(min / 2)),
        ]
    }

    /// Calls `act` with the process of an existing server.
    fn with<T>(&self, id: ServerId, act: impl FnOnce(&mut Process) -> T) -> T {
        let processes = &mut *self.processes.borrow_mut();
        act(processes.get_mut(&id).expect("invariant: resolved servers have a process"))
    }

    fn condition(&self, id: ServerId) -> Condition {
        self.with(id, |process| process.condition)
    }

    /// Checks which processes have exited by themselves, and logs why.
    fn reap_exited(&self) {
        let exit_messages: Vec<_> =
            self.processes.borrow_mut().values_mut().filter_map(Process::reap).collect();
        for why in &exit_messages {
            log::warn!("{why}");
        }
        self.update_voters_up();
    }

    /// Returns the servers that run and are not paused.
    fn up(&self) -> Vec<ServerId> {
        let processes = self.processes.borrow();
        let up = processes.iter().filter(|(_, it)| it.condition == Condition::Running);
        up.map(|(id, _)| *id).collect()
    }

    /// Returns the servers that run, including paused ones. The words `leader` and `followers` in
    /// an order select among these servers.
    fn alive(&self) -> Vec<ServerId> {
        let processes = self.processes.borrow();
        let alive = |it: &Process| matches!(it.condition, Condition::Running | Condition::Paused);
        processes.iter().filter(|(_, it)| alive(it)).map(|(id, _)| *id).collect()
    }

    /// Tells the clients how many voters are up, so that they fail at once if there is no quorum.
    fn update_voters_up(&self) {
        let up = self.up();
        let processes = self.processes.borrow();
        let voters: Vec<_> = processes.keys().filter(|id| self.connections.votes(**id)).collect();
        let voters_up = voters.iter().filter(|id| up.contains(id)).count();
        self.connections.set_voters_up(voters_up, voters.len());
    }

    /// Returns the running servers among `servers`, including paused ones. Explicitly naming a
    /// server that is down is an error, whereas `all` just skips such servers.
    fn running(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        let alive = self.alive();
        let running = |id| alive.contains(&id).then_some(id);
        servers.select(self.resolve(servers)?, running, OrderError::Down)
    }

    /// Returns the servers among `servers` that run and are not paused. Selecting a paused server
    /// by its ID or as `leader` is an error, whereas other selections just skip it.
    fn unpaused(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        let is_explicit = matches!(servers, Servers::Leader | Servers::Only(_));
        let mut unpaused = Vec::new();
        for id in self.running(servers)? {
            match self.condition(id) {
                Condition::Paused if is_explicit => return Err(OrderError::Paused(id)),
                Condition::Paused => {}
                _ => unpaused.push(id),
            }
        }
        Ok(unpaused)
    }

    /// Returns the servers among `servers` that are down. Explicitly naming a running server is an
    /// error, whereas `all` just skips such servers.
    fn down(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        let alive = self.alive();
        let down = |id| (!alive.contains(&id)).then_some(id);
        servers.select(self.resolve(servers)?, down, OrderError::Running)
    }

    /// Carries out an order. Any order that has no arm of its own here is a fault.
    async fn execute(&self, order: &Order) -> Result<(), OrderError> {
        if let Some(why) = unsupported_reason(order) {
            return Err(OrderError::Process(why.to_owned()));
        }

        match order {
            Order::Crash(servers) => {
                let ids = self.running(servers)?;
                for id in &ids {
                    self.with(*id, Process::kill);
                    self.events().record(EventKind::Ended { server: *id, orderly: false });
                }
                self.connections.wait_until_disconnected(&ids).await;
            }
            Order::Pause(servers) => {
                for id in self.running(servers)? {
                    self.with(id, |process| {
                        process.signal(Signal::STOP);
                        process.condition = Condition::Paused;
                    });
                }
            }
            Order::Resume(servers) => {
                for id in self.running(servers)? {
                    self.resume(id);
                    let missed = self.with(id, |it| std::mem::take(&mut it.missed_faults));
                    for order in missed {
                        self.connections.inject_fault(id, &order).await?;
                    }
                    // The connection to the server may have been closed during a long pause, so
                    // wait until it is open again.
                    self.connections.wait_until_connected(id).await;
                }
            }
            Order::Stop(servers) => {
                let ids = self.running(servers)?;
                self.stop(&ids).await;
            }
            Order::Recover(servers) | Order::Start(servers) => {
                self.start(&self.down(servers)?).await?;
            }
            Order::Snapshot(servers) => {
                for id in self.unpaused(servers)? {
                    self.connections.snapshot(id).await?;
                }
            }
            order if is_for_leader(order) => {
                // As in a sandbox, the order fails if the leader is paused: no other server is
                // asked.
                self.unpaused(&Servers::Leader)?;
                self.connections.ask_leader(order, &self.up()).await?;
                // New servers are created only after the leader has accepted them as members.
                self.create_missing(order).await?;
            }
            fault => self.inject_fault(fault).await?,
        }

        self.update_voters_up();
        Ok(())
    }

    fn resume(&self, id: ServerId) {
        self.with(id, |process| {
            process.signal(Signal::CONT);
            process.condition = Condition::Running;
        });
    }

    /// Stops servers gracefully, and waits until they have exited. Kills any server that does not
    /// exit in time.
    async fn stop(&self, ids: &[ServerId]) {
        for id in ids {
            // A paused process cannot handle `SIGTERM`, so resume it first.
            self.resume(*id);
            self.with(*id, |process| process.signal(Signal::TERM));
        }

        let deadline = self.clock().now() + START_TIMEOUT;
        for id in ids {
            while !self.with(*id, Process::has_stopped) {
                if self.clock().now() > deadline {
                    self.with(*id, Process::kill);
                }
                self.clock().sleep(POLL_INTERVAL).await;
            }
            self.events().record(EventKind::Ended { server: *id, orderly: true });
        }
        self.update_voters_up();
    }

    /// Sends a fault to every running server, which applies the part that affects it. Also records
    /// the fault for servers that are resumed or started later.
    async fn inject_fault(&self, order: &Order) -> Result<(), OrderError> {
        if let Order::Timeout(servers) = order {
            // `timeout` starts an election and has no lasting effect, so it is not recorded.
            //
            // The order should fail only if none of its servers can become leader. Each server
            // therefore gets the whole list. For example, if S1 may never lead, it refuses
            // `timeout 1`, but accepts `timeout 1,2`.
            let text = Order::Timeout(Servers::Only(self.running(servers)?)).to_string();
            for id in self.unpaused(servers)? {
                self.connections.inject_fault(id, &text).await?;
            }
            return Ok(());
        }

        let Some(order) = self.connections.with_server_ids(order, &self.alive())? else {
            // The fault affects no server.
            return Ok(());
        };

        // Send the fault. A paused server cannot respond, so it gets the fault when it is resumed.
        let text = order.to_string();
        for id in self.alive() {
            match self.condition(id) {
                Condition::Paused => self.with(id, |it| it.missed_faults.push(text.clone())),
                _ => self.connections.inject_fault(id, &text).await?,
            }
        }

        // Remember the fault for servers that start later.
        match &order {
            Order::ElectionTimeout { .. } | Order::Heartbeat(_) => {
                self.timing.set(order.change_timing(self.timing.get())?);
            }
            // `heal` repairs only the links, so keep the faults that slow down a server itself.
            Order::Heal => self.active_faults.borrow_mut().retain(|fault| {
                matches!(
                    fault,
                    Order::Speed { .. } | Order::ApplyLatency { .. } | Order::ApplyStall(_)
                )
            }),
            _ => {
                let active_faults = &mut *self.active_faults.borrow_mut();
                // Keep a repeated fault only once, at the end, because later faults override
                // earlier ones when the list is replayed.
                active_faults.retain(|earlier| *earlier != order);
                active_faults.push(order);
            }
        }
        Ok(())
    }

    /// Creates and starts servers that an order adds to the members and that do not exist yet.
    async fn create_missing(&self, order: &Order) -> Result<(), OrderError> {
        let named = match order {
            Order::Add { server, .. } => vec![*server],
            Order::Members(voters) => voters.clone(),
            _ => Vec::new(),
        };
        let missing: Vec<_> = named.into_iter().filter(|id| !self.connections.knows(*id)).collect();
        for id in &missing {
            self.create(*id, jangada_daemon::join)?;
            let active_faults = &mut *self.active_faults.borrow_mut();
            if !active_faults.is_empty() {
                // An earlier partition must not cut the links of the new server. The active faults
                // will be replayed to it, so append orders that heal its links in both directions.
                let new = Servers::from(*id);
                let all = Servers::Only(self.connections.all());
                active_faults.push(Order::HealLinks { from: new.clone(), to: all.clone() });
                active_faults.push(Order::HealLinks { from: all, to: new });
            }
        }
        self.start(&missing).await
    }

    /// Reads a server's Raft log from its data directory: the term and a description of each entry.
    fn read_log(&self, server: ServerId) -> Result<BTreeMap<Index, (Term, String)>, OrderError> {
        // Fail if there is no such server.
        self.resolve(&Servers::Only(vec![server]))?;

        let data = self.with(server, |process| process.folder.data());
        let mut entries = BTreeMap::new();
        let read = jangada_storage::inspect(&data, |line| {
            if let Some(position) = line.entry {
                // A later record of an entry replaces the earlier one, and removes all entries
                // after it.
                entries.split_off(&position.index);
                let text = match line.text.as_str() {
                    "" => format!("{}, {} bytes", line.kind, line.bytes),
                    text => format!("{}: {text}", line.kind),
                };
                entries.insert(position.index, (position.term, text));
            }
        });
        read.map_err(process_error)?;
        Ok(entries)
    }
}

/// Returns the error for a cluster that cannot be created in this directory.
fn cannot_create(folder: &Path, error: &io::Error) -> OrderError {
    let folder = folder.display();
    OrderError::Process(format!("the cluster in {folder} cannot be created: {error}"))
}

impl Cluster for LocalCluster {
    async fn refresh(&self) {
        self.reap_exited();
        self.connections.refresh(&self.up()).await;
    }

    fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        self.connections.resolve(servers, &self.alive())
    }

    async fn order(&self, order: Order) -> Result<Meant, OrderError> {
        self.refresh().await;
        // Note which servers `leader` and `followers` stand for, before the order changes that.
        let meant = Meant::by(&order, |servers| self.resolve(servers));
        self.connections.record_order(&order, self.execute(&order)).await?;
        Ok(meant)
    }

    async fn status(&self) -> Result<ClusterStatus, OrderError> {
        self.refresh().await;
        let processes = self.processes.borrow();
        let servers = processes.iter().map(|(id, process)| {
            view::server(*id, process.condition, self.connections.last_status(*id).as_ref())
        });
        Ok(ClusterStatus::new(self.clock().now(), Some(self.timing.get()), servers.collect()))
    }

    async fn log(
        &self,
        server: ServerId,
        after: Index,
        last: Index,
    ) -> Result<Vec<LogLine>, OrderError> {
        let mut entries = self.read_log(server)?;
        let later = entries.split_off(&Index(after.0 + 1));
        let wanted = later.into_iter().take_while(|(index, _)| *index <= last);
        Ok(wanted.map(|(index, (term, command))| LogLine { index, term, command }).collect())
    }

    async fn states(&self) -> Result<Vec<(ServerId, Index, [u8; 32])>, OrderError> {
        self.connections.states(&self.up()).await
    }

    fn client(&self) -> Client {
        self.connections.client()
    }

    fn events(&self) -> &Recorder {
        &self.connections.recorder
    }

    fn seed(&self) -> u64 {
        self.seed
    }

    fn snapshots(&self) -> Snapshots {
        self.snapshots
    }

    async fn end(&self) {
        if let Ok(running) = self.running(&Servers::All) {
            self.stop(&running).await;
        }
    }
}
