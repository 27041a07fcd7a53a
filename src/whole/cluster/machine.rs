//! A [`Machine`] is a host in the whole-server simulation. It has a drive, a clock, and at most one
//! server process, which it restarts as systemd would.
//!
//! All tasks of a process belong to one `LocalSet`, so dropping the set kills the process. The
//! exception is the tasks of `Peers`, the server's connections to other servers. They run directly
//! on the runtime, and end when their owner is dropped.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use jangada_daemon::internal::file_store_from;
use jangada_host::ServerError;
use jangada_host::internal::{Environment, Layers, Port, run_server};
use jangada_raft::{RoleKind, ServerId};
use jangada_storage::Identity;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::drive::Drive;
use crate::environment::{Computer, skewed_clock};
use crate::heap::{Heap, held_by};
use crate::history::empty_store;
use crate::network::{Effect, Hosts, ip_of};
use crate::random::Rng;
use crate::setup::{API_PORT, S3_PORT, SETTINGS};
use crate::violation::{Check, Violation, ensure};

/// The size of a drive that no fault has shrunk.
pub(crate) const CAPACITY: u64 = 4 << 30;
/// The usual path of the data directory.
pub(crate) const DATA: &str = "/var/lib/jangada";
/// The pause before a process is started again.
const RESTART: Duration = Duration::from_millis(200);

pub(crate) struct Machine {
    pub(crate) id: ServerId,
    /// The machine's number on the network. It is the server's ID, except for a clone.
    host: u64,
    pub(crate) drive: Drive,
    /// The path of the data directory.
    pub(crate) data: &'static Path,
    /// How many milliseconds the machine's wall clock is ahead of the true time.
    pub(crate) skew: Arc<AtomicI64>,
    /// Whether bytes on its drive have been corrupted. The server may then fail, and has to join
    /// again.
    pub(crate) is_corrupted: Cell<bool>,
    /// Whether the server may be out of service because of corruption. The flag is cleared when
    /// the drive is no longer corrupted, and the whole cluster has been seen healthy.
    pub(crate) is_unreliable: Cell<bool>,
    /// Whether the drive is short of space. The server may then fail to start.
    pub(crate) is_full: Cell<bool>,
    /// Whether the data directory was deleted under the running server, which then has to fail.
    pub(crate) is_deleted: Cell<bool>,
    /// The memory that its last process held when it ended.
    pub(crate) last_heap: Cell<Heap>,
    /// How many processes have been started.
    starts: Cell<u64>,
    /// Whether the machine is switched off for good.
    is_retired: Cell<bool>,
    is_paused: Cell<bool>,
    /// Whether the running server considers itself the leader.
    leads: Cell<bool>,
    /// Each clone of this pointer is a `Downtime` guard. No process is started while a guard
    /// exists, which the reference count shows.
    downtime: Rc<()>,
    /// Sends signals to the process. The channel is closed while there is no process.
    signals: RefCell<mpsc::UnboundedSender<Signal>>,
}

/// What can be done to a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Signal {
    /// The process is asked to shut down, as by `SIGTERM`.
    Terminate,
    /// The process ends at once. Its unsynced writes stay in the page cache.
    Kill,
    /// The process ends at once, and the drive loses what was not synced.
    PowerOff,
    /// The process is suspended for this long. The kernel still accepts connections for it.
    Pause(Duration),
}

/// A guard that keeps a machine from starting its server, until the guard is dropped.
pub(crate) type Downtime = Rc<()>;

impl Machine {
    /// Adds a machine to a cluster. Its server cannot start before the caller's next `await`.
    pub(crate) fn add(
        cluster: &Cluster,
        id: ServerId,
        drive: Drive,
        data: &'static str,
        rng: &mut Rng,
    ) -> Rc<Self> {
        Self::add_at(cluster, id, id.0, drive, data, rng)
    }

    /// Like `add`, for a machine with this number on the network.
    pub(crate) fn add_at(
        cluster: &Cluster,
        id: ServerId,
        host: u64,
        drive: Drive,
        data: &'static str,
        rng: &mut Rng,
    ) -> Rc<Self> {
        let machine = Rc::new(Self {
            id,
            host,
            drive,
            data: Path::new(data),
            skew: Arc::default(),
            is_corrupted: Cell::new(false),
            is_unreliable: Cell::new(false),
            is_full: Cell::new(false),
            is_deleted: Cell::new(false),
            last_heap: Cell::default(),
            starts: Cell::new(0),
            is_retired: Cell::new(false),
            is_paused: Cell::new(false),
            leads: Cell::new(false),
            downtime: Rc::default(),
            signals: RefCell::new(mpsc::unbounded_channel().0),
        });
        cluster.machines.borrow_mut().push(machine.clone());

        let this = machine.clone();
        let cluster = cluster.clone();
        let rng = rng.fork();
        spawn_local(async move { cluster.report(this.keep_running(&cluster, rng).await) });
        machine
    }

    pub(crate) fn address(&self, port: Port) -> SocketAddr {
        (ip_of(self.host), if port == Port::S3 { S3_PORT } else { API_PORT }).into()
    }

    pub(crate) fn host(&self) -> Hosts {
        Hosts::only(self.host)
    }

    pub(crate) fn identity(&self, cluster: &Cluster) -> Identity {
        Identity { cluster: cluster.setup.uuid, server: self.id }
    }

    pub(crate) fn leads(&self) -> bool {
        self.leads.get()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.get()
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired.get()
    }

    /// Returns the number of the running process, which changes with each restart, or `None` if
    /// there is no process.
    pub(crate) fn process(&self) -> Option<u64> {
        (!self.signals.borrow().is_closed()).then(|| self.starts.get())
    }

    /// Sends a signal to the process, if there is one.
    pub(crate) fn signal(&self, signal: Signal) {
        _ = self.signals.borrow().send(signal);
    }

    pub(crate) fn prevent_starts(&self) -> Downtime {
        self.downtime.clone()
    }

    /// Ends the process with a signal, and waits until it is gone. The machine restarts the server
    /// once the returned guard is dropped.
    pub(crate) async fn stop(&self, signal: Signal) -> Downtime {
        let downtime = self.prevent_starts();
        let signals = self.signals.borrow().clone();
        self.signal(signal);
        signals.closed().await;
        downtime
    }

    /// Ends the process, and never restarts it.
    pub(crate) async fn retire(&self, signal: Signal) {
        self.is_retired.set(true);
        self.stop(signal).await;
    }

    /// Deletes the data directory, and runs `jangada join`. A full or failing drive may take
    /// several attempts.
    pub(crate) async fn rejoin(&self, cluster: &Cluster) {
        loop {
            self.drive.wipe(self.data);
            let Err(why) = self.drive.join(self.data, &self.identity(cluster)) else { return };
            cluster.note(format_args!("{self} cannot join: {why}"));
            // The drive may have lost its power. `crash` switches it on again.
            self.drive.crash();
            sleep(RESTART).await;
        }
    }

    /// Restarts the server until the machine is retired. Fails if the server exits with an error
    /// that no injected fault explains.
    async fn keep_running(self: Rc<Self>, cluster: &Cluster, mut rng: Rng) -> Check {
        sleep(rng.millis(0..300)).await;
        while !self.is_retired() {
            let may_start = Rc::strong_count(&self.downtime) == 1;
            if may_start && let Some(error) = self.run_process(cluster, &mut rng).await? {
                cluster.note(format_args!("{self} fails: {error}"));
                // `ServerError::Archive` means that the object store did not respond at startup,
                // which the store's injected faults can cause.
                let is_explained = self.is_corrupted.get()
                    || self.is_full.get()
                    || self.is_deleted.get()
                    || matches!(error, ServerError::Archive { .. });
                let is_bug = matches!(error, ServerError::Assertion(_) | ServerError::Config(_));
                ensure!(is_explained && !is_bug, "server_runs", "{self} has failed: {error}");

                // Exit code 3 means that the data directory needs an operator.
                if self.is_corrupted.get() && error.exit_code() == 3 {
                    cluster.count("rejoined after damage");
                    // If rejoining fails, the next start fails too, and leads to another attempt.
                    let joined = self.drive.rejoin(self.data, &self.identity(cluster));
                    cluster.note(format_args!("{self} runs `join --damaged`: {joined:?}"));
                    self.is_corrupted.set(joined.is_err());
                    // The command counts as a process of its own on the drive, so end it.
                    self.drive.kill();
                }
            }
            sleep(RESTART).await;
        }
        Ok(())
    }

    /// Runs one process to its end, and returns the error with which the server has exited. Returns
    /// `None` if the server has shut down cleanly, was killed, or has lost its power.
    async fn run_process(
        self: &Rc<Self>,
        cluster: &Cluster,
        rng: &mut Rng,
    ) -> Check<Option<ServerError>> {
        cluster.note(format_args!("{self} starts"));
        let (sender, mut signals) = mpsc::unbounded_channel();
        self.signals.replace(sender);
        self.starts.update(|it| it + 1);

        // Start the server in a task set of its own, with a simulated network, clock and drive.
        let interface = cluster.network.interface(self.host);
        let clock = skewed_clock(cluster.wall_clock(), self.skew.clone());
        let computer = Computer::new(interface.clone(), rng.fork());
        let environment =
            computer.for_server(self.drive.files(), clock, (cluster.open_archive)(cluster, rng));
        let tasks = LocalSet::new();
        let (stop, stopped) = oneshot::channel::<()>();
        let mut main = tasks.spawn_local(self.clone().serve(cluster.clone(), environment, stopped));

        // Run the process until it exits or a signal ends it. Its tasks make progress only inside
        // `run_until`, so sleeping here pauses them. `ended` is the result of joining the main
        // task: the outer error is a panic, and the inner error is the server's own. A killed
        // process has neither, and so gets `Ok(Ok(()))`.
        let mut stop = Some(stop);
        let (ended, has_power) = loop {
            let signal = tokio::select! {
                biased;
                Some(signal) = signals.recv() => signal,
                ended = tasks.run_until(&mut main) => break (ended, !self.drive.has_failed()),
            };
            cluster.note(format_args!("{self} gets {signal:?}"));
            match signal {
                // Dropping the sender tells the server to shut down.
                Signal::Terminate => drop(stop.take()),
                Signal::Kill => break (Ok(Ok(())), !self.drive.has_failed()),
                Signal::PowerOff => break (Ok(Ok(())), false),
                Signal::Pause(time) => {
                    // The tasks of `Peers` keep running, so cut them off from the other servers.
                    let _cut = cluster.network.between(self.host(), Hosts::SERVERS, Effect::Cut);
                    self.is_paused.set(true);
                    sleep(time).await;
                    self.is_paused.set(false);
                }
            }
        };

        // Detach the drive and the network first, so that nothing that the tasks do while they are
        // dropped can reach them. `kill` keeps the unsynced writes, whereas `crash` may lose them.
        if has_power {
            self.drive.kill();
        } else {
            self.drive.crash();
        }
        interface.close();

        // Drop the tasks, and record how much memory that frees.
        self.last_heap.set(held_by(tasks));
        self.leads.set(false);
        cluster.note(format_args!("{self} has ended"));

        // An error is to be expected if the drive has lost its power, so ignore the error then.
        let exit = ended.map_err(|_| Violation::new("no_panic", format!("{self} has panicked")))?;
        if has_power { Ok(exit.err()) } else { Ok(None) }
    }

    /// Does what `jangada serve --config FILE` does. Server 2 first runs `--check`.
    async fn serve(
        self: Rc<Self>,
        cluster: Cluster,
        environment: Environment,
        stopped: oneshot::Receiver<()>,
    ) -> Result<(), ServerError> {
        let files = &*environment.files;
        let settings = Some(Path::new(SETTINGS));
        let config = Layers::read(files, &BTreeMap::new(), |_| None, settings)?.config()?;

        // Report the server's commits to the history, and its elections to the cluster.
        let id = self.id;
        let history = cluster.history.clone();
        let observe = |events: &_| history.follow(id, events);
        let on_role = move |role, term, _| {
            self.leads.set(role == RoleKind::Leader);
            if self.leads() {
                cluster.note(format_args!("{self} leads in term {term}"));
                cluster.last_election.set(cluster.now());
                cluster.count("elections");
            }
        };

        let store = file_store_from(empty_store);
        // Only one server runs `--check`. The others skip it, to test that a normal start also
        // detects a problem.
        if id == ServerId(2) {
            config.check(&environment, &store)?;
        }
        let on_role = Box::new(on_role);
        let on_start = Box::new(drop);
        run_server(environment, config, store, &observe, on_role, on_start, stopped).await
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}
