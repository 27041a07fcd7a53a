//! A [`Program`] is a simulated application that embeds one node, on a host of its own. All its
//! tasks belong to one `LocalSet`, so dropping the set kills the program.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use jangada_archive::internal::MemoryBucket;
use jangada_node::internal::start_in;
use jangada_node::{Builder, Node, NodeError};
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet, spawn_local};

use super::ledger::AnyLedger;
use crate::cluster::Cluster;
use crate::cluster::machine::{CAPACITY, DATA, Signal};
use crate::drive::Drive;
use crate::environment::{Computer, skewed_clock};
use crate::network::{Interface, Network, ip_of};
use crate::random::Rng;
use crate::setup;
use crate::setup::{API_PORT, PEER_PORT, TOKENS, tokens};
use crate::violation::{Check, Violation};

/// An installed application, which can be started and stopped. `M` is the state machine of its
/// node.
pub(super) struct Program<M: AnyLedger> {
    pub(super) id: u64,
    pub(super) drive: Drive,
    builder: Builder<M>,
    /// The object store for the archive, which all programs of a cluster share.
    pub(super) bucket: Arc<MemoryBucket>,
    /// `None` while the program is stopped.
    process: RefCell<Option<Process<M>>>,
    /// The real directory that holds the database, if the ledger is on disk.
    pub(super) database: TempDir,
}

/// A program while it runs.
struct Process<M: AnyLedger> {
    node: Rc<Node<M>>,
    interface: Interface,
    /// The task that drives the program's `LocalSet`. Aborting it drops all tasks of the program.
    tasks: JoinHandle<()>,
}

pub(super) fn peer_address(id: u64) -> SocketAddr {
    (ip_of(id), PEER_PORT).into()
}

pub(super) fn admin_address(id: u64) -> SocketAddr {
    (ip_of(id), API_PORT).into()
}

impl<M: AnyLedger> Program<M> {
    /// Installs the program for node `id`. Nodes 1 to `founders` are the initial members, and any
    /// other node joins them.
    pub(super) fn new(id: u64, founders: u64, bucket: Arc<MemoryBucket>, rng: &mut Rng) -> Self {
        let drive = Drive::new(rng.fork(), CAPACITY);
        drive.write_text(TOKENS, &tokens());
        drive.write_text(setup::KEY_FILE, setup::KEY);
        let database = tempfile::tempdir().expect("a simulation needs a temporary directory");
        drive.keep_database_in(database.path());

        let builder = Node::builder(id, DATA)
            .cluster("ledger")
            .listen(peer_address(id))
            .admin(admin_address(id))
            .tokens(TOKENS)
            .insecure()
            .black_box(None)
            .archive(setup::URL, setup::KEY_FILE)
            .setting("archive-interval", "1s")
            .snapshot_after(*rng.pick(&[8, 1000]), 1 << 20)
            .setting("snapshot-keep", 1);
        let builder = M::configure(builder, id);
        let members = (1..=founders).map(|founder| (founder, peer_address(founder)));
        let builder = if id <= founders { builder.members(members) } else { builder.join(members) };

        Self { id, drive, builder, bucket, process: RefCell::default(), database }
    }

    /// Returns the embedded node, or `None` while the program is stopped.
    pub(super) fn node(&self) -> Option<Rc<Node<M>>> {
        self.process.borrow().as_ref().map(|it| it.node.clone())
    }

    /// Starts a process, and waits until its node has started.
    pub(super) async fn start(&self, cluster: &Cluster, network: &Network, rng: &mut Rng) -> Check {
        let interface = network.interface(self.id);
        let clock = skewed_clock(cluster.wall_clock(), Arc::default());
        let computer = Computer::new(interface.clone(), rng.fork());
        let starting = start_in(
            computer.for_server(self.drive.files(), clock, self.bucket.clone()),
            self.builder.clone(),
        );

        // Start the node inside a new `LocalSet`, so that all tasks that it spawns belong to the
        // set.
        let local_set = LocalSet::new();
        let (result_sender, result_receiver) = oneshot::channel();
        local_set.spawn_local(async { drop(result_sender.send(starting.await)) });
        let tasks = spawn_local(local_set);

        let node = result_receiver.await.expect("invariant: the start of a node does not panic");
        let node = Rc::new(node.map_err(|error| self.failure(&error))?);
        self.process.replace(Some(Process { node, interface, tasks }));
        Ok(())
    }

    /// Ends the process, if there is one. Reports a violation if the node has failed, unless its
    /// drive had lost power.
    pub(super) async fn stop(&self, signal: Signal) -> Check {
        let Some(Process { node, interface, tasks }) = self.process.take() else { return Ok(()) };

        // Only `Terminate` shuts the node down. For the other signals, asking for the status merely
        // reveals whether the node has already failed.
        let result = match signal {
            Signal::Terminate => node.stop().await,
            _ => node.status().await.map(drop),
        };
        let result = if self.drive.has_failed() { Ok(()) } else { result };

        // Detach the drive and the network before the tasks are dropped.
        match signal {
            Signal::PowerOff => self.drive.crash(),
            _ => self.drive.kill(),
        }
        interface.close();
        tasks.abort();
        _ = tasks.await;
        result.map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &NodeError) -> Violation {
        Violation::new("server_runs", format!("node {} has failed: {error}", self.id))
    }
}
