//! A cluster in one process, controlled and observed through a [`Sandbox`].

use std::cell::Cell;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr};
use jangada_files::FileStore;
use jangada_invariants::{Monitor, Violation};
use jangada_raft::{Index, MAX_MEMBERS, ServerId, TimingError};
use jangada_storage::DiskKind;

use super::call::Proposer;
use super::client::{Client, StateMachineClient};
use super::clock::Clock;
use super::messages::End;
use super::network::Network;
use super::panic::install_panic_hook;
use super::random::{RngStream, seeded_rng};
use super::record::Recorder;
use super::state_machine::StateMachine;
use super::status::{ClusterStatus, LogLine};
use super::supervisor::{
    ExecuteOrder, GetLog, GetStates, GetStatus, OrderError, StateMachineFactory, Supervisor,
};
use super::traffic::Traffic;
use super::virtual_time::VirtualTime;
use super::{Meant, Order, Servers};

/// What a [`Sandbox`] is started with.
pub struct SandboxOptions {
    /// How many servers, numbered from 1: at most 64.
    pub servers: u64,
    /// The seed of all random numbers.
    pub seed: u64,
    /// The options of the servers' Raft cores.
    pub raft: jangada_raft::Options,
    /// The kind of disks that they have.
    pub disks: DiskKind,
    /// When servers take snapshots by themselves.
    pub snapshots: SnapshotPolicy,
    /// Whether servers are notified when the process of another one ends, as in a cluster of
    /// processes, where their connections to it are closed. Then nobody waits for an election
    /// timeout.
    pub announces_exits: bool,
    /// Whether an event is recorded for every applied command.
    pub record_commands: bool,
    /// Where to write the trace, with one line for every message and event.
    pub trace: Option<Box<dyn Write>>,
    /// Whether every step of every server is checked against the invariants of Raft; see
    /// [`Sandbox::violation`]. This takes time, and memory for every entry ever logged.
    pub monitor: bool,
    /// Builds an empty state machine for a server that is starting.
    pub machine: StateMachineFactory,
}

/// When a server takes a snapshot by itself: at the latest when its log has grown by either of
/// these since the last one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotPolicy {
    /// Entries.
    pub entries: u64,
    /// Bytes of their payloads.
    pub bytes: u64,
}

impl Default for SnapshotPolicy {
    /// Every 131,072 entries or 64 MiB.
    fn default() -> Self {
        Self { entries: 1 << 17, bytes: 64 << 20 }
    }
}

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
    clients: Cell<u64>,
}

/// The clock that drives a sandbox.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockKind {
    /// Real time.
    Real,
    /// Virtual time, which jumps to the next timer as soon as nothing is left to do. It holds for
    /// your own tasks, and the tokio timers in them, too. Nothing may come from outside: from no
    /// other thread, and no socket.
    Virtual,
}

/// Why a [`Sandbox`] or a [`Replica`](super::Replica) was not started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The timings are inconsistent.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// A sandbox cannot have this many servers.
    #[error("a sandbox can have 1 to {most} servers, not {0}", most = MAX_MEMBERS)]
    Servers(u64),
}

impl Default for SandboxOptions {
    /// Five servers with a file store each, and a monitor.
    fn default() -> Self {
        Self {
            servers: 5,
            seed: 0,
            raft: jangada_raft::Options::default(),
            disks: DiskKind::default(),
            snapshots: SnapshotPolicy::default(),
            announces_exits: false,
            record_commands: true,
            trace: None,
            monitor: true,
            machine: Rc::new(|| Box::new(FileStore::default())),
        }
    }
}

impl SandboxOptions {
    /// Replicates this state machine in place of the file store.
    pub fn with_state_machine<M: StateMachine>(
        mut self,
        machine: impl Fn() -> M + 'static,
    ) -> Self {
        self.machine = Rc::new(move || Box::new(machine()));
        self
    }
}

/// Runs `main` to completion on this thread, in an actor system of its own.
///
/// # Errors
/// If the runtime cannot be created.
///
/// # Panics
/// Inside another runtime, such as that of `#[tokio::main]`: use a thread of its own there.
pub fn run<T>(kind: ClockKind, main: impl Future<Output = T>) -> io::Result<T> {
    if kind == ClockKind::Virtual {
        return Ok(VirtualTime::start()?.block_on(main));
    }
    let runtime = Arc::new(tokio::runtime::Builder::new_current_thread().enable_all().build()?);
    let system = actix_rt::System::with_tokio_rt(|| Arc::clone(&runtime));
    let done = system.block_on(main);
    drop(system);
    // Dropping the runtime would wait for name lookups: half a minute if no name server answers.
    if let Some(runtime) = Arc::into_inner(runtime) {
        runtime.shutdown_background();
    }
    Ok(done)
}

impl Sandbox {
    /// Starts the servers. Call it inside [`run`].
    ///
    /// # Errors
    /// If there are to be no servers, or too many, or if the timings are inconsistent.
    ///
    /// # Panics
    /// Outside an actix system or a `LocalSet`.
    pub fn start(mut options: SandboxOptions) -> Result<Self, StartError> {
        options.raft.timing.check()?;
        if !(1..=MAX_MEMBERS as u64).contains(&options.servers) {
            return Err(StartError::Servers(options.servers));
        }
        let clock = Clock::start();
        let servers = (1..=options.servers).map(ServerId);
        // Panics are reported even without a monitor, and only the hook knows their messages.
        install_panic_hook();
        let monitor = options.monitor.then(|| Monitor::new(servers.clone()));
        let trace = options.trace.take();
        let recorder = Recorder::new(clock, options.record_commands, trace, monitor);
        let (seed, disks) = (options.seed, options.disks);
        let snapshots = (options.snapshots.entries, options.raft.limits.kept_entries);
        let rng = seeded_rng(seed, &RngStream::Network);
        let network = Network::new(servers, clock, rng, recorder.clone());
        network.set_announces_exits(options.announces_exits);
        let supervisor = Supervisor::new(options, clock, network.clone(), recorder.clone()).start();
        let clients = Cell::new(0);
        Ok(Self { supervisor, network, recorder, clock, seed, disks, snapshots, clients })
    }

    /// Asks the supervisor to carry out an order, which it may do even if the future is dropped.
    ///
    /// # Errors
    /// If the order cannot be carried out. Nothing was changed, unless the error is
    /// [`OrderError::Unknown`].
    pub async fn order(&self, order: Order) -> Result<(), OrderError> {
        self.carry_out(order).await.map(drop)
    }

    /// As [`order`](Self::order), but returns the servers that were meant.
    #[doc(hidden)]
    pub async fn carry_out(&self, order: Order) -> Result<Meant, OrderError> {
        self.supervisor.send(ExecuteOrder(order)).await.unwrap_or(Err(OrderError::Ended))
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
        let number = self.clients.get();
        self.clients.set(number + 1);
        let rng = seeded_rng(self.seed, &RngStream::Client(number));
        Client::new(Rc::new(self.network.clone()), self.clock, rng)
    }

    /// Returns a new client for a state machine other than the file store.
    pub fn state_machine_client(&self) -> StateMachineClient {
        StateMachineClient::new(self.client())
    }

    /// Returns a way to send opaque commands to one server, if it is running. It works until that
    /// server ends, and without the latency of a slow server.
    pub fn proposer(&self, server: ServerId) -> Option<Proposer> {
        let call_queue = self.network.running(server)?.call_queue;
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

    /// Waits until a server leads. Returns `None` if that takes longer than `timeout`.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Option<ServerId> {
        self.poll(timeout, async || self.leader()).await
    }

    /// Waits until the status of the cluster meets `condition`, and returns it. Returns `None` if
    /// that takes longer than `timeout`, or if the sandbox has ended.
    pub async fn wait_until(
        &self,
        timeout: Duration,
        condition: impl Fn(&ClusterStatus) -> bool,
    ) -> Option<ClusterStatus> {
        self.poll(timeout, async || self.status().await.ok().filter(&condition)).await
    }

    /// Waits until every running server has applied the same entries and has the same state.
    /// Returns the index of the last entry, or `None` if that takes longer than `timeout`.
    pub async fn wait_for_agreement(&self, timeout: Duration) -> Option<Index> {
        let agreement = async || {
            let states = self.states().await.ok()?;
            let (_, index, digest) = *states.first()?;
            states.iter().all(|state| (state.1, state.2) == (index, digest)).then_some(index)
        };
        self.poll(timeout, agreement).await
    }

    /// Calls `look` every millisecond until it returns something, or the timeout expires.
    async fn poll<T>(&self, timeout: Duration, look: impl AsyncFn() -> Option<T>) -> Option<T> {
        let waiting = async {
            loop {
                if let Some(seen) = look().await {
                    return seen;
                }
                self.clock.sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(timeout, waiting).await.ok()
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

    /// Returns after how many entries servers take a snapshot by themselves, and how many entries
    /// before its end stay in their logs.
    pub fn snapshots(&self) -> (u64, u64) {
        self.snapshots
    }

    /// Whether servers are notified when the process of another one ends.
    #[doc(hidden)]
    pub fn announces_exits(&self) -> bool {
        self.network.announces_exits()
    }

    /// Stops every server gracefully.
    pub async fn end(&self) {
        // A supervisor that is gone has stopped them already.
        let _ = self.supervisor.send(End).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use tokio::sync::oneshot;

    use super::*;

    /// While no name server answers, servers look up names all the time, and have to stop in time.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "name lookups run like this")]
    fn run_does_not_wait_for_name_lookups() {
        let (answer, answered) = channel();
        run(ClockKind::Real, async {
            let (begin, begun) = oneshot::channel();
            tokio::task::spawn_blocking(move || {
                begin.send(()).unwrap();
                // Only a `run` that waits for this takes so long.
                answered.recv_timeout(Duration::from_secs(10))
            });
            begun.await.unwrap();
        })
        .unwrap();
        assert!(answer.send(()).is_ok(), "the lookup is over");
    }
}
