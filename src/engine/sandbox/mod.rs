//! A [`Sandbox`] is a whole cluster on one thread, with a simulated network and simulated disks.
//! Through it, tests, scenarios and the prompt give orders to the supervisor, create clients, and
//! look at the servers.
//!
//! - An *intervention* is an order that is possible only because all servers run in one process,
//!   such as one that acts on the messages in flight.
//! - A *student server* runs a third-party Raft implementation in place of jangada's own.
//! - The *monitor* checks every step of every server against the invariants of Raft.

mod options;
mod wait;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use actix::{Actor, Addr};
use bytes::Bytes;
use easy_ext::ext;
use jangada_invariants::Violation;
use jangada_invariants::internal::Monitor;
use jangada_raft::internal::MAX_MEMBERS;
use jangada_raft::{Index, ServerId};
use jangada_storage::DiskKind;

use super::client::{Requester, StateMachineClient};
use super::messages::{End, Peek};
use super::network::{InFlight, Network};
use super::supervisor::{
    ExecuteOrder, GetLog, GetStates, GetStatus, Intervene, Probe, ServerOptions, Staging,
    Supervisor,
};
use crate::files::{Client, choose_seam};
use crate::messages::call::Proposer;
use crate::messages::order::{Intervention, LinkSet, Meant, Order, OrderError, Rate, Servers};
use crate::observe::record::{Recorder, RecorderExt};
use crate::observe::status::{ClusterStatus, LogLine};
use crate::observe::traffic::Traffic;
use crate::runtime::clock::{Clock, ClockExt};
use crate::runtime::panic::install_panic_hook;
use crate::runtime::random::{RngStream, seeded_rng};
use crate::runtime::start_error::StartError;
use crate::runtime::system::has_local_set;
use crate::seam::machine::StateMachine;
use crate::server::student::{LATENCY, has_student_servers};
pub use options::SandboxOptions;

/// A cluster in one process, with its supervisor. When it is dropped, its servers end.
#[must_use = "the servers end when this is dropped"]
pub struct Sandbox {
    supervisor: Addr<Supervisor>,
    network: Network,
    recorder: Recorder,
    clock: Clock,
    seed: u64,
    disks: DiskKind,
    /// After how many entries servers take a snapshot, and how many entries stay in their logs.
    snapshots: (u64, u64),
    /// Whether servers are notified when another server ends.
    announces_exits: bool,
    /// State shared with the supervisor, such as the servers' clocks and the interventions in
    /// force.
    staging: Rc<RefCell<Staging>>,
    /// The number of clients created so far. Each gets its own stream of random numbers.
    clients: Cell<u64>,
}

impl Sandbox {
    /// Starts the servers, as tasks of this thread: inside [`run`](crate::run), another actix
    /// system, or a `LocalSet`.
    ///
    /// # Errors
    /// If called anywhere else, if the number of servers is zero or too large, or if the timings
    /// are inconsistent.
    pub fn start(mut options: SandboxOptions) -> Result<Self, StartError> {
        options.raft.timing.check()?;
        if !(1..=MAX_MEMBERS as u64).contains(&options.servers) {
            return Err(StartError::Servers(options.servers));
        }
        if !has_local_set() {
            return Err(StartError::NoLocalSet);
        }

        // A student's Raft holds its persistent state itself, so it needs no simulated disk.
        if has_student_servers() {
            options.disks = DiskKind::Memory;
        }

        // Set up the recording of events.
        let clock = Clock::start();
        let servers = (1..=options.servers).map(ServerId);
        // Panics are reported even without a monitor, and only the hook knows their messages.
        install_panic_hook();
        let monitor = options.monitor.then(|| Monitor::new(servers.clone()));
        let trace = options.trace.take();
        let recorder = Recorder::new(clock, options.record_commands, trace, monitor);

        let seed = options.seed;
        let disks = options.disks;
        let snapshots = (options.snapshots.entries, options.raft.limits.kept_entries);

        // Create the simulated network.
        let rng = seeded_rng(seed, &RngStream::Network);
        let network = Network::new(servers, clock, rng, recorder.clone());
        network.set_announces_exits(options.announces_exits);
        if has_student_servers() {
            network.set_common_latency(LATENCY);
        }

        // Creating the supervisor starts the servers. For each one, `choose_seam` picks the hooks
        // that suit its state machine, such as those that expire the file store's locks.
        let SandboxOptions { raft, snapshots: policy, machine, announces_exits, .. } = options;
        let server_options =
            ServerOptions { seed, raft, disks, snapshots: policy, machine, seam: choose_seam };
        let supervisor = Supervisor::new(server_options, clock, network.clone(), recorder.clone());
        let staging = supervisor.staging();
        let supervisor = supervisor.start();

        Ok(Self {
            supervisor,
            network,
            recorder,
            clock,
            seed,
            disks,
            snapshots,
            announces_exits,
            staging,
            clients: Cell::new(0),
        })
    }

    /// Asks the supervisor to carry out an order, which it may do even if the future is dropped.
    ///
    /// # Errors
    /// If the order cannot be carried out. Nothing was changed, unless the error is
    /// [`OrderError::Unknown`].
    pub async fn order(&self, order: Order) -> Result<(), OrderError> {
        self.carry_out(order).await.map(drop)
    }

    /// Limits the bandwidth of each link from a server in `from` to a server in `to`, as the order
    /// `rate` does. `None` or zero removes the limit, and so does [`Order::Heal`].
    ///
    /// On a limited link, each message queues behind the earlier messages. Snapshots have a
    /// separate connection with its own queue, but share the link's bandwidth.
    ///
    /// # Errors
    /// If a server does not exist, or if the leader is selected and there is none.
    pub async fn set_rate(
        &self,
        from: Servers,
        to: Servers,
        bits_per_second: Option<u64>,
    ) -> Result<(), OrderError> {
        let links = LinkSet { from, to, both_ways: false };
        let rate = bits_per_second.and_then(Rate::new);
        self.intervene(Intervention::Rate { links, rate }).await.map(drop)
    }

    /// Returns the messages in flight between servers, oldest first. On a link without latency
    /// there are none.
    pub fn messages(&self) -> Vec<InFlight> {
        self.network.messages()
    }

    /// Returns the status of every server.
    ///
    /// # Errors
    /// If the sandbox has ended.
    pub async fn status(&self) -> Result<ClusterStatus, OrderError> {
        self.supervisor.send(GetStatus).await.map_err(|_| OrderError::Ended)
    }

    /// Returns the entries of a server's log after `after`, up to and including `last`, but at most
    /// 16 MiB of them.
    ///
    /// # Errors
    /// If there is no such server.
    pub async fn log(
        &self,
        server: ServerId,
        after: Index,
        last: Index,
    ) -> Result<Vec<LogLine>, OrderError> {
        let message = GetLog { server, after, last };
        self.supervisor.send(message).await.unwrap_or(Err(OrderError::Ended))
    }

    /// Returns the last applied index and the state digest of every running server.
    ///
    /// # Errors
    /// If the sandbox has ended.
    pub async fn states(&self) -> Result<Vec<(ServerId, Index, [u8; 32])>, OrderError> {
        self.supervisor.send(GetStates).await.map_err(|_| OrderError::Ended)
    }

    /// Returns a new client of the file store, with its own session.
    pub fn client(&self) -> Client {
        Client::new(self.requester())
    }

    /// Returns a new client for a state machine other than the file store.
    pub fn state_machine_client(&self) -> StateMachineClient {
        StateMachineClient::new(self.requester())
    }

    /// Creates the part of a new client that sends requests, with its own random numbers.
    fn requester(&self) -> Requester {
        let number = self.clients.get();
        self.clients.set(number + 1);
        let rng = seeded_rng(self.seed, &RngStream::Client(number));
        Requester::new(Rc::new(self.network.clone()), self.clock, rng)
    }

    /// Returns a proposer that sends opaque commands to one server, if that server is running. The
    /// proposer works until the server ends, and bypasses any latency that was added to the server.
    pub fn proposer(&self, server: ServerId) -> Option<Proposer> {
        // `own` returns `None` for a student server, which has no queue of client requests.
        let call_queue = self.network.running(server)?.own()?.call_queue;
        Some(Proposer::new(move |call| call_queue.push([call])))
    }

    /// Returns the server that leads in the highest term, as far as the servers know.
    pub fn leader(&self) -> Option<ServerId> {
        self.network.leader()
    }

    /// Resolves a selection of servers as of now, whether they are running or not.
    ///
    /// # Errors
    /// If a server does not exist, or if the leader is selected and there is none.
    pub fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        self.network.resolve(servers)
    }

    /// Returns the running servers except the leader.
    pub fn followers(&self) -> Vec<ServerId> {
        self.network.resolve(&Servers::Followers).unwrap_or_default()
    }

    /// Returns the recorder of the events.
    pub fn events(&self) -> &Recorder {
        &self.recorder
    }

    /// Returns the counts of the messages between servers so far. Without a monitor, deliveries are
    /// not counted.
    pub fn traffic(&self) -> Traffic {
        self.network.traffic()
    }

    /// Returns the first violation of an invariant: of a property that the monitor checks, or a
    /// panic of a server. Without a monitor, only panics are noticed.
    pub fn violation(&self) -> Option<Violation> {
        self.recorder.violation()
    }

    /// Returns the sandbox's clock.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns the seed of all random numbers.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the kind of disks that the servers have.
    pub fn disks(&self) -> DiskKind {
        self.disks
    }

    /// Returns the number of entries after which servers take a snapshot, and the number of entries
    /// that they keep in their logs although a snapshot covers them.
    pub fn snapshots(&self) -> (u64, u64) {
        self.snapshots
    }

    /// Stops every server gracefully.
    pub async fn end(&self) {
        // A supervisor that is gone has stopped them already.
        let _ = self.supervisor.send(End).await;
    }
}

/// The methods of [`Sandbox`] that are for the other crates, and not for programs.
#[ext(SandboxExt)]
pub impl Sandbox {
    /// Carries out an [order](Sandbox::order), and returns the servers to which `leader` and
    /// `followers` in it were resolved.
    async fn carry_out(&self, order: Order) -> Result<Meant, OrderError> {
        self.supervisor.send(ExecuteOrder(order)).await.unwrap_or(Err(OrderError::Ended))
    }

    /// Carries out an intervention. Returns the servers to which `leader` and `followers` were
    /// resolved, and the messages in flight that it applied to.
    async fn intervene(&self, order: Intervention) -> Result<(Meant, Vec<InFlight>), OrderError> {
        self.supervisor.send(Intervene(order)).await.unwrap_or(Err(OrderError::Ended))
    }

    /// Checks that a cluster of student servers makes progress. Sends a new command to the leader,
    /// and retries until the command is complete on all running servers.
    ///
    /// # Errors
    /// If the command is not done after `within`. The text says what is still missing.
    async fn await_student_progress(&self, within: Duration) -> Result<(), String> {
        const RETRY_INTERVAL: Duration = Duration::from_millis(150);

        // Give the command a number that no earlier command had.
        self.staging.borrow_mut().requests += 1;
        let number = self.staging.borrow().requests;

        let deadline = self.clock.now() + within;
        loop {
            // A probe checks whether the command is complete, and sends it to the leader if not.
            let outcome = self.supervisor.send(Probe(number)).await.map_err(|it| it.to_string())?;
            let time_left = deadline.since(self.clock.now());
            if outcome.is_ok() || time_left.is_zero() {
                return outcome;
            }
            self.clock.sleep(RETRY_INTERVAL.min(time_left)).await;
        }
    }

    /// Returns the interventions that are in force.
    fn interventions(&self) -> Vec<Intervention> {
        self.staging.borrow().interventions().chain(self.network.interventions()).collect()
    }

    /// From now on, each server that starts gets the state machine that `choose` creates for it.
    fn choose_machines(&self, choose: impl Fn(ServerId) -> Box<dyn StateMachine> + 'static) {
        self.staging.borrow_mut().machines = Some(Rc::new(choose));
    }

    /// Returns the time since the Unix epoch that the clock of a server shows.
    fn date(&self, server: ServerId) -> Option<std::time::Duration> {
        let date = self.staging.borrow().clocks.get(&server)?.date(self.clock.now());
        Some(std::time::Duration::from_nanos(date.nanos().unsigned_abs()))
    }

    /// Queries a server's state machine directly, bypassing Raft and the network. Returns its last
    /// applied index and its response, or `None` if the server is down.
    async fn peek(&self, server: ServerId, query: Bytes) -> Option<(Index, Bytes)> {
        // `own` returns `None` for a student server, which has no state machine actor.
        self.network.running(server)?.own()?.machine.send(Peek(query)).await.ok()
    }

    /// Returns a function that tells whether this sandbox has ended.
    fn end_probe(&self) -> Box<dyn Fn() -> bool> {
        let supervisor = self.supervisor.downgrade();
        Box::new(move || supervisor.upgrade().is_none())
    }

    /// Returns whether servers are notified when another server ends, as the option
    /// `announces_exits` has set.
    fn announces_exits(&self) -> bool {
        self.announces_exits
    }
}
