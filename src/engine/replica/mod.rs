//! A [`Replica`] runs one server of a cluster of processes, with the same actors as in a sandbox
//! but without a supervisor. It reaches the other servers through a [`PeerTransport`], and other
//! threads reach it through its [`ReplicaHandle`].
//!
//! Outgoing messages pass through the same `Network` as in a sandbox, so faults can be injected
//! into them (`faults`). Concurrent calls from the clients of one thread are handed to the server
//! together, because waking a thread costs more than the rest of a small call (`batching`).

pub(crate) mod archive;
mod batching;
mod faults;
pub(crate) mod free_space;
pub(crate) mod on_thread;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::thread::ThreadId;
use std::time::Duration;

use actix::Addr;
use easy_ext::ext;
use jangada_files::{FeatureLevel, FileStore};
use jangada_invariants::blackbox::BlackBox;
use jangada_net::internal::lock;
use jangada_net::{CallError, Delivery};
use jangada_raft::{ChangeRequest, MachineName, ServerId, Timing};
use jangada_storage::{Identity, Storage};
use tokio::sync::oneshot;
use uuid::Uuid;

use batching::BatchingTransport;
pub use faults::DisturbError;

use super::MetricsSink;
use super::client::{Requester, StateMachineClient};
use super::messages::{
    AdminCall, AdminRequest, Campaign, CheckState, End, Observation, Observe, PeerAudit, PeerGone,
    Synced, TakeSnapshot,
};
use super::network::{AnyServer, Network};
use super::server::{Launch, RunningServer, Server, SnapshotPolicy, deliver_rpc, launch};
use super::state_machine::StateMachineActor;
use crate::client::upload_window::UploadWindow;
use crate::files::{Client, check_disk_is_unnamed, choose_seam, claim_disk, name_of};
use crate::messages::call::{Call, Proposer, Reply, answer};
use crate::messages::call_queue::CallQueue;
use crate::messages::order::OrderError;
use crate::messages::peer_transport::PeerTransport;
use crate::messages::pending_calls::PendingCalls;
use crate::observe::event::EventKind;
use crate::observe::record::{Recorder, RecorderExt};
use crate::runtime::clock::{Clock, ClockExt, LocalClock, WallClock};
use crate::runtime::clock_history::ClockHistory;
use crate::runtime::panic::install_panic_hook;
use crate::runtime::random::{RngStream, seeded_rng};
use crate::runtime::start_error::StartError;
use crate::runtime::system::has_local_set;
use crate::runtime::watch;
use crate::seam::controls::Gate;
use crate::seam::disk::{MachineHome, Spawner, spawn_thread};
use crate::seam::machine::StateMachineFactory;
use on_thread::ReplicaHandleBesideExt;

/// What a [`Replica`] is started with.
pub struct ReplicaOptions {
    /// The server's ID.
    pub id: ServerId,
    /// The cluster that the server belongs to.
    pub cluster: Uuid,
    /// The seed of the server's random numbers. Use a different seed for every start.
    pub seed: u64,
    /// The options of the Raft core.
    pub raft: jangada_raft::Options,
    /// When the server takes snapshots automatically.
    pub snapshots: SnapshotPolicy,
    /// How long one scrub takes: a pass in which the server reads all contents on its disk, to find
    /// corruption and repair it from its peers. With `None`, the server does not scrub, and notices
    /// corruption only when the data is read.
    pub scrub_period: Option<Duration>,
    /// The server's disk.
    pub storage: Box<dyn Storage>,
    /// Builds an empty state machine.
    pub machine: StateMachineFactory,
    /// Receives the server's measurements.
    pub metrics: Option<Rc<dyn MetricsSink>>,
    /// Records the inputs of the Raft core.
    pub black_box: Option<BlackBox>,
}

impl ReplicaOptions {
    /// Returns the options of a file server with this disk, with the defaults of a sandbox. Use a
    /// different seed for every start.
    pub fn new(identity: Identity, seed: u64, storage: Box<dyn Storage>) -> Self {
        Self {
            id: identity.server,
            cluster: identity.cluster,
            seed,
            raft: jangada_raft::Options::default(),
            snapshots: SnapshotPolicy::default(),
            scrub_period: None,
            storage,
            machine: Rc::new(|| Box::new(FileStore::default())),
            metrics: None,
            black_box: None,
        }
    }
}

/// A server in its own process. It runs on the thread and in the actor system in which it was
/// started; other threads reach it through its [`ReplicaHandle`].
///
/// `examples/own_servers.rs` builds one from its disk, a `storage::DataDir`, and its connections,
/// [`Peers`](jangada_net::Peers). `daemon::Server` is a complete file server, with HTTP and
/// metrics.
///
/// Dropping this value does not stop the server. It runs until it is [ended](Self::end), or until
/// its actor system ends. A server that has failed ends by itself, and its [events](Self::events)
/// say why: [`EventKind::Failed`] if its disk failed, or [`EventKind::Violated`] if one of its
/// actors panicked.
pub struct Replica {
    handle: ReplicaHandle,
    network: Network,
    recorder: Recorder,
    clock: Clock,
    running: RunningServer,
    /// The current election timeouts and heartbeat interval, which orders can change.
    timing: Cell<Timing>,
    /// Whether the Raft core uses leader leases.
    leases: bool,
}

/// A handle to a server for other threads: for connections, clients, the disk and operators. Clones
/// are handles to the same server.
#[derive(Clone)]
pub struct ReplicaHandle(Arc<Shared>);

/// The state that all handles of one server share.
struct Shared {
    id: ServerId,
    seed: u64,
    /// The name of the state machine, if it could be determined.
    machine: Option<MachineName>,
    server: Addr<Server>,
    state_machine: Addr<StateMachineActor>,
    /// The state machine's thread, if it has its own.
    machine_thread: Arc<OnceLock<ThreadId>>,
    /// The state machine's gate, if it has one. The program may have changed since the last start,
    /// so the gate stays closed until the machine's state is verified. While it is closed, it holds
    /// back entries and queries.
    gate: Option<Arc<dyn Gate>>,
    call_queue: Arc<CallQueue>,
    /// Whether the server knows of chunks that it cannot repair.
    has_corruption: Arc<AtomicBool>,
    /// Whether the server asks an archive for the chunks that it has lost.
    has_archive: AtomicBool,
    wall_clock: WallClock,
    /// The transport, which the server owns. The reference is weak because the transport holds a
    /// handle for its deliveries, and a cycle of strong references would never be freed.
    transport: OnceLock<Weak<dyn PeerTransport>>,
    /// The leader in the [`ClusterView`]. It is a watch channel, so that clients can wait for the
    /// leader to change.
    leader: watch::Sender<Option<ServerId>>,
    /// The members in the `ClusterView`.
    members: Mutex<Vec<ServerId>>,
    /// The calls that were sent to other servers, and have no response yet.
    pending_calls: PendingCalls,
    /// The number of clients created so far. Each gets its own stream of random numbers.
    clients: AtomicU64,
    /// Limits how many bytes of uploads are in flight. All uploads of the process share one limit,
    /// because they share its links and the log.
    upload_window: UploadWindow,
}

/// The leader and the members that a server knows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterView {
    /// The leader, if the server knows one.
    pub leader: Option<ServerId>,
    /// The members, as of the latest configuration that the server knows to be committed.
    pub members: Vec<ServerId>,
}

/// How often [`Replica::end`] checks whether the disk has synced everything.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Replica {
    /// Starts a server, as tasks of this thread: inside [`run`](super::run), another actix system,
    /// or a `LocalSet`.
    ///
    /// # Errors
    /// If it is called anywhere else, if the timings are inconsistent, or if the disk is the data
    /// directory of another state machine. A disk without data is accepted, and gets the
    /// [name](super::StateMachine::name) of this state machine.
    #[expect(clippy::disallowed_types, reason = "only for a server in a process of its own")]
    pub fn start(options: ReplicaOptions) -> Result<Self, StartError> {
        let now = || std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self::start_with_clock(options, Arc::new(now))
    }

    /// Connects the server to its peers. Call this once; messages sent before then are lost. From
    /// now on, [`Peers`](jangada_net::Peers) refuses the servers and clients of other state
    /// machines.
    pub fn connect(&self, transport: Arc<dyn PeerTransport>) {
        // `machines` is the transport's check of which state machine each peer runs. Give it the
        // name to compare with.
        if let Some(machines) = transport.machines()
            && let Some(own_name) = self.handle.machine()
        {
            machines.set_own(own_name);
        }

        // On a second call, the handle keeps the first transport, and only the network changes.
        let _ = self.handle.0.transport.set(Arc::downgrade(&transport));
        self.network.set_transport(self.handle.0.id, transport);
    }

    /// Sets the directory in which an on-disk state machine keeps its state. In-memory state
    /// machines ignore the directory. Call this right after [`start`](Self::start), before awaiting
    /// anything.
    pub fn keep_machine_in(&self, directory: impl AsRef<Path>) {
        self.host_machine(directory.as_ref(), Some(spawn_thread));
    }

    /// Returns a handle for other threads.
    pub fn handle(&self) -> ReplicaHandle {
        self.handle.clone()
    }

    /// Returns the server's ID.
    pub fn id(&self) -> ServerId {
        self.handle.0.id
    }

    /// Returns the recorder of the server's events.
    pub fn events(&self) -> &Recorder {
        &self.recorder
    }

    /// Returns the clock that drives the server's timers.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// If the server is the leader, hands leadership over, and waits at most `timeout` for that.
    /// The server keeps running.
    pub async fn step_down(&self, timeout: Duration) {
        // A failed handover is ignored, because the server is about to end anyway.
        let _ = tokio::time::timeout(timeout, self.handle.ask(AdminRequest::StepDown)).await;
    }

    /// Shuts the server down. First waits until it has handed over any leadership and its disk has
    /// synced everything, but for no longer than `timeout`. Once this returns, the server no longer
    /// uses its disk. Its connections stay open until they are [closed](jangada_net::Peers::close).
    ///
    /// An on-disk state machine has the rest of the `timeout` for its last commit. If the commit
    /// takes longer, this method returns anyway, and the machine is closed later by its own thread.
    pub async fn end(&self, timeout: Duration) {
        let began = tokio::time::Instant::now();
        let graceful = async {
            // Step down even if the caller has already done so. The server may lead again, because
            // a leader hands over to the server with the highest priority.
            self.step_down(timeout / 2).await;

            // Wait until the whole log is durable.
            while let Some(observation) = self.handle.observe().await
                && observation.raft.durable_index < observation.raft.last_log.index
            {
                self.clock.sleep(POLL_INTERVAL).await;
            }
        };
        // A timeout is harmless: entries that are not synced yet were never acknowledged.
        let _ = tokio::time::timeout(timeout, graceful).await;

        // Stop both actors, and wait until they are gone.
        let id = self.handle.0.id;
        let RunningServer { address, machine, .. } = &self.running;
        if self.network.detach(id).is_some() {
            address.do_send(End);
            // The server stops its state machine itself, unless it has died of a panic.
            machine.do_send(End);
            self.recorder.record(EventKind::Ended { server: id, orderly: true });
        }
        while address.connected() || machine.connected() {
            tokio::task::yield_now().await;
        }

        // Only an on-disk state machine has a *home*, which says where it is stored and on which
        // thread it runs. An `Inline` machine runs on this thread, so close it here. Any other is
        // closed by its own thread, so wait until that thread no longer uses the directory.
        let home = self.running.shared.machine_home();
        if let Some(MachineHome::Inline(inline_home)) = home {
            let orderly = true;
            inline_home.close(orderly);
        }
        while home.is_some_and(MachineHome::is_in_use) && began.elapsed() < timeout {
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }
}

/// The methods of [`Replica`] that only jangada's own crates use. They are not a stable API.
#[ext(ReplicaExt)]
pub impl Replica {
    /// Starts an election without waiting for the timeout.
    fn campaign(&self) {
        self.running.address.do_send(Campaign);
    }

    /// Starts a server like `Replica::start`, but takes the timestamps of log entries from
    /// `wall_clock` instead of the system clock.
    fn start_with_clock(
        options: ReplicaOptions,
        wall_clock: WallClock,
    ) -> Result<Replica, StartError> {
        let ReplicaOptions { id, seed, raft, .. } = options;
        raft.timing.check()?;
        if !has_local_set() {
            return Err(StartError::NoLocalSet);
        }

        // Refuse a disk that belongs to another state machine, before anything is started.
        // `claim_disk` also records the machine's name on a disk that has none yet. If the name
        // cannot be determined, only the disks of named machines can be ruled out.
        let machine = (options.machine)();
        let name = name_of(&*machine)?;
        match name {
            Some(name) => claim_disk(&*options.storage, name)?,
            None => check_disk_is_unnamed(&*options.storage)?,
        }

        // Start the actors, on a network that has only this server until it is connected.
        install_panic_hook();
        let clock = Clock::start();
        let timing = Cell::new(raft.timing);
        let leases = raft.leases;
        let records_commands = false;
        let recorder =
            Recorder::new(clock, records_commands, None, None).with_metrics(options.metrics);
        let rng = seeded_rng(seed, &RngStream::Network);
        let network = Network::new([id], clock, rng, recorder.clone());
        network.set_cluster(id, options.cluster);
        let gate = machine.opener().and_then(|opener| opener.gate());
        let running = launch(Launch {
            id,
            cluster: options.cluster,
            options: raft,
            policy: options.snapshots,
            scrub_period: options.scrub_period,
            storage: options.storage,
            network: Box::new(network.clone()),
            recorder: recorder.clone(),
            clock,
            local: LocalClock::with_date_of(wall_clock.clone()),
            rng: seeded_rng(seed, &RngStream::Server { id, incarnation: 0 }),
            machine,
            // This function picks the hooks that suit the machine, such as the expiry of locks.
            seam: choose_seam,
            // Inject no delay. `None` would stall the state machine.
            apply_delay: Some(Duration::ZERO),
            black_box: options.black_box,
            holds_first_entry: true,
        });
        network.attach(id, AnyServer::Own(running.clone()));

        // Build the handle through which other threads reach the server.
        let handle = ReplicaHandle(Arc::new(Shared {
            id,
            seed,
            machine: name,
            server: running.address.clone(),
            state_machine: running.machine.clone(),
            machine_thread: Arc::default(),
            gate,
            call_queue: running.call_queue.clone(),
            has_corruption: running.has_corruption.clone(),
            has_archive: AtomicBool::new(false),
            wall_clock,
            transport: OnceLock::new(),
            leader: watch::Sender::new(None),
            members: Mutex::default(),
            // Call numbers depend on the seed, so that a late response to a call from before a
            // restart matches no new call. The shift leaves room to count up without wrapping.
            pending_calls: PendingCalls::new(seed >> 1),
            clients: AtomicU64::new(0),
            upload_window: UploadWindow::default(),
        }));
        handle.track_cluster(&recorder);

        Ok(Self { handle, network, recorder, clock, running, timing, leases })
    }

    /// Gives a file server the function `recorded`, which returns the feature level that is
    /// recorded on its disk. Call this once, before the server handles its first message.
    fn follow_level(&self, recorded: impl Fn() -> FeatureLevel + 'static) {
        self.running.shared.feature_level().follow(Box::new(recorded));
    }

    /// Makes a file server record the jumps of its wall clock in `history`, so that a jump forward
    /// does not expire data early. The server then expires only data that would also have expired
    /// without the recent jumps. Call this once, before the server handles its first message.
    fn keep_clock_history(&self, history: ClockHistory) {
        self.running.shared.set_clock_history(history);
    }

    /// Declares that the cost of each snapshot grows with the whole state. The server then staggers
    /// its snapshots with those of its peers. If `may_wait`, it also takes them less often as the
    /// state grows.
    fn pace_snapshots(&self, may_wait: bool) {
        self.running.shared.set_snapshots_may_wait(may_wait);
    }

    /// Sets the directory of the state machine, and the function that starts its thread. Without a
    /// `spawner`, the machine runs on the server's thread.
    fn host_machine(&self, directory: &Path, spawner: Option<Spawner>) {
        let home = match spawner {
            Some(spawn) => {
                MachineHome::Directory(directory.into(), self.handle.machine_thread(), spawn)
            }
            None => MachineHome::inline(directory),
        };
        self.running.shared.set_machine_home(home);
    }

    /// Returns the server's current election timeouts and heartbeat interval.
    fn timing(&self) -> Timing {
        self.timing.get()
    }
}

impl ReplicaHandle {
    /// Returns the server's ID.
    pub fn id(&self) -> ServerId {
        self.0.id
    }

    /// Returns the name of the server's state machine; `None` if the machine reports no name, and
    /// it cannot be determined whether it is the file store.
    pub fn machine(&self) -> Option<MachineName> {
        self.0.machine
    }

    /// Passes a message, a call or a response that arrived over a connection to its recipient.
    pub fn deliver(&self, delivery: Delivery) {
        match delivery {
            Delivery::Message { from, message, attachment } => {
                deliver_rpc(&self.0.server, from, message, attachment);
            }
            Delivery::Audit { from, audit } => self.0.server.do_send(PeerAudit { from, audit }),
            Delivery::Call { caller, request } => {
                self.0.call_queue.push([Call { request, reply: Reply::Remote(caller) }]);
            }
            Delivery::Gone { from } => self.0.server.do_send(PeerGone(from)),
            Delivery::Answer { number, answer, .. } => {
                self.0.pending_calls.complete(number, answer);
            }
        }
    }

    /// Tells the server that its disk has made progress.
    pub fn wake(&self) {
        self.0.server.do_send(Synced);
    }

    /// Returns a client of the file store with its own session. It stays on the calling thread, and
    /// works in any tokio runtime with timers.
    pub fn client(&self) -> Client {
        Client::new(self.requester())
    }

    /// Returns a client for a state machine other than the file store.
    pub fn state_machine_client(&self) -> StateMachineClient {
        StateMachineClient::new(self.requester())
    }

    /// Creates the part of a new client that finds the leader and retries requests.
    fn requester(&self) -> Requester {
        let number = self.0.clients.fetch_add(1, Ordering::Relaxed);
        let rng = seeded_rng(self.0.seed, &RngStream::Client(number));
        Requester::new(Rc::new(BatchingTransport::new(self.clone())), Clock::start(), rng)
    }

    /// Returns a `Proposer` that sends opaque commands and queries to `server`, for a state machine
    /// other than the file store.
    ///
    /// `server` is this server, or a peer to which it is [connected](Replica::connect). A server
    /// that does not lead refuses, and names the leader if it knows it.
    pub fn proposer(&self, server: ServerId) -> Proposer {
        let handle = self.clone();
        Proposer::new(move |call| {
            if server == handle.0.id {
                handle.0.call_queue.push([call]);
            } else {
                handle.send(server, call);
            }
        })
    }

    /// Returns the leader and the members that the server knows.
    pub fn cluster_view(&self) -> ClusterView {
        ClusterView { leader: *self.0.leader.borrow(), members: lock(&self.0.members).clone() }
    }

    /// Returns what the server reports about itself; `None` if it has ended.
    pub async fn observe(&self) -> Option<Observation> {
        self.0.server.send(Observe).await.ok()
    }

    /// Asks the server, as the leader, to change the members. Returns when the change has begun. If
    /// the future is dropped, the change may still begin.
    ///
    /// # Errors
    /// If the server refuses.
    pub async fn change(&self, request: ChangeRequest) -> Result<(), OrderError> {
        self.ask(AdminRequest::Change(request)).await
    }

    /// Asks the server, as the leader, to hand over to `to`, or with `None` to the most suitable
    /// server. Returns when the handover has begun. If the future is dropped, the handover may
    /// still begin.
    ///
    /// # Errors
    /// If the server refuses.
    pub async fn hand_over(&self, to: Option<ServerId>) -> Result<(), OrderError> {
        self.ask(AdminRequest::HandOver(to)).await
    }

    /// Makes the server take a snapshot.
    pub fn take_snapshot(&self) {
        self.0.server.do_send(TakeSnapshot);
    }

    /// Sends an operator's request to the server, and waits for the response.
    async fn ask(&self, request: AdminRequest) -> Result<(), OrderError> {
        let (reply, answer) = oneshot::channel();
        self.0.server.do_send(AdminCall { request, reply });
        answer.await.unwrap_or(Err(OrderError::Unknown))
    }

    /// Returns the transport to the peers, or `None` before `Replica::connect` and after the
    /// transport has been dropped.
    fn transport(&self) -> Option<Arc<dyn PeerTransport>> {
        self.0.transport.get()?.upgrade()
    }

    /// Sends a client's call to a server in another process.
    fn send(&self, to: ServerId, call: Call) {
        match self.transport() {
            Some(transport) => self.0.pending_calls.send(&*transport, to, call),
            None => answer(call.reply, Err(CallError::Unreachable)),
        }
    }

    /// Initialises the `ClusterView`, and keeps it up to date from the server's events.
    fn track_cluster(&self, recorder: &Recorder) {
        let handle = self.clone();
        let weak_handle = Arc::downgrade(&self.0);

        // Fetch the initial members, unless an event has set them first.
        actix_rt::spawn(async move {
            if let Some(observation) = handle.observe().await {
                let members = &mut *lock(&handle.0.members);
                if members.is_empty() {
                    *members = observation.raft.configuration.members();
                }
            }
        });

        recorder.watch(move |event| {
            let Some(handle) = weak_handle.upgrade().map(ReplicaHandle) else { return };
            match &event.kind {
                EventKind::Became { leader, .. } => handle.0.leader.send_replace(*leader),
                EventKind::Configured { configuration, .. } => {
                    *lock(&handle.0.members) = configuration.members();
                }
                _ => {}
            }
        });
    }
}

/// The methods of [`ReplicaHandle`] that only jangada's own crates use. They are not a stable API.
#[ext(ReplicaHandleExt)]
pub impl ReplicaHandle {
    /// Returns a client for the named state machine. The client sends nothing if the server runs a
    /// different machine.
    fn client_for(&self, machine: &str) -> StateMachineClient {
        // No server can have an invalid name, so such a name is treated as unnamed.
        let machine = machine.parse().unwrap_or(MachineName::UNNAMED);
        StateMachineClient::new(self.requester().only_for(machine))
    }

    /// Makes a state machine that runs on its own thread check its state. If its `Gate` was holding
    /// back entries and now lets them through, it also resumes applying them.
    fn request_state_check(&self) {
        self.0.state_machine.do_send(CheckState);
    }

    /// Returns why the server should get no traffic: the state machine's `Gate` is closed, or is
    /// open but has a warning. Returns `None` if neither is the case.
    fn unready_because(&self) -> Option<String> {
        self.closed_because().or_else(|| self.0.gate.as_ref()?.warning())
    }

    /// Returns the error of the state machine's last snapshot, if that snapshot failed.
    fn snapshot_error(&self) -> Option<String> {
        self.0.gate.as_ref()?.snapshot_error()
    }

    /// Returns why the state machine's `Gate` keeps the server from serving, if it does.
    fn closed_because(&self) -> Option<String> {
        let gate = self.0.gate.as_ref()?;
        if gate.is_open() { None } else { Some(gate.reason()) }
    }
}

#[cfg(test)]
mod tests;
