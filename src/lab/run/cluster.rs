//! The runner of a scenario controls and inspects its cluster through the [`Cluster`] trait.
//!
//! A cluster is either a [`Sandbox`], in virtual or real time, or a set of servers that are
//! separate processes. A scenario passes or fails in the same way on each kind of cluster.

use jangada_engine::internal::SandboxExt;
use jangada_engine::internal::prelude::*;
use jangada_engine::{
    Client, Clock, ClusterStatus, LogLine, Meant, Order, OrderError, Recorder, Sandbox, Servers,
};
use jangada_raft::{Index, ServerId};
use jangada_script::Snapshots;
use jangada_storage::DiskKind;

/// A cluster that scenarios run on.
pub trait Cluster: 'static {
    /// Returns the cluster's clock.
    fn clock(&self) -> Clock {
        self.events().clock()
    }

    /// Refreshes the cached server states that [`leader`](Self::leader) and
    /// [`resolve`](Self::resolve) use. Does nothing for a sandbox, which is always up to date.
    fn refresh(&self) -> impl Future<Output = ()>;

    /// Returns the leader of the highest term, as far as the servers know.
    fn leader(&self) -> Option<ServerId> {
        self.resolve(&Servers::Leader).ok()?.first().copied()
    }

    /// Returns the IDs of the servers that `servers` selects at present, whether they run or not.
    ///
    /// # Errors
    /// If there is no such server, or if the leader is selected and there is none.
    fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError>;

    /// Carries out an order. Returns the servers to which the words `leader` and `followers` in the
    /// order were resolved.
    ///
    /// # Errors
    /// If the order cannot be carried out.
    fn order(&self, order: Order) -> impl Future<Output = Result<Meant, OrderError>>;

    /// Returns the status of every server.
    ///
    /// # Errors
    /// If the cluster has ended.
    fn status(&self) -> impl Future<Output = Result<ClusterStatus, OrderError>>;

    /// Returns the entries of a server's log after `after`, up to and including `last`. A long
    /// range may be truncated at its end.
    ///
    /// # Errors
    /// If there is no such server, or its log cannot be read.
    fn log(
        &self,
        server: ServerId,
        after: Index,
        last: Index,
    ) -> impl Future<Output = Result<Vec<LogLine>, OrderError>>;

    /// Returns the applied index of every running server, and a digest of its files.
    ///
    /// # Errors
    /// If the cluster has ended, or a server does not answer.
    fn states(&self) -> impl Future<Output = Result<Vec<(ServerId, Index, [u8; 32])>, OrderError>>;

    /// Creates a client of the file store, with a session of its own.
    fn client(&self) -> Client;

    /// Returns the recorder that holds the cluster's events and any invariant violation.
    fn events(&self) -> &Recorder;

    /// Returns the cluster's random seed. Not every kind of cluster derives all of its random
    /// choices from the seed.
    fn seed(&self) -> u64;

    /// Returns the kind of disk that the servers have.
    fn disks(&self) -> DiskKind {
        DiskKind::default()
    }

    /// Returns the policy by which the servers take automatic snapshots.
    fn snapshots(&self) -> Snapshots;

    /// Returns whether servers are notified when another server's process ends. Scenarios call this
    /// setting fast failover.
    fn announces_exits(&self) -> bool {
        true
    }

    /// Returns whether the cluster is shared with other users. A shared cluster may hold files from
    /// before this run, and other clients may change its files.
    fn is_shared(&self) -> bool {
        false
    }

    /// Returns the cluster as a sandbox if it is one, for the orders that only a sandbox supports.
    #[doc(hidden)]
    fn as_sandbox(&self) -> Option<&Sandbox> {
        None
    }

    /// Shuts the cluster down cleanly.
    fn end(&self) -> impl Future<Output = ()>;
}

impl Cluster for Sandbox {
    async fn refresh(&self) {}

    fn resolve(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        Sandbox::resolve(self, servers)
    }

    async fn order(&self, order: Order) -> Result<Meant, OrderError> {
        self.carry_out(order).await
    }

    async fn status(&self) -> Result<ClusterStatus, OrderError> {
        Sandbox::status(self).await
    }

    async fn log(
        &self,
        server: ServerId,
        after: Index,
        last: Index,
    ) -> Result<Vec<LogLine>, OrderError> {
        Sandbox::log(self, server, after, last).await
    }

    async fn states(&self) -> Result<Vec<(ServerId, Index, [u8; 32])>, OrderError> {
        Sandbox::states(self).await
    }

    fn client(&self) -> Client {
        Sandbox::client(self)
    }

    fn events(&self) -> &Recorder {
        Sandbox::events(self)
    }

    fn seed(&self) -> u64 {
        Sandbox::seed(self)
    }

    fn disks(&self) -> DiskKind {
        Sandbox::disks(self)
    }

    fn snapshots(&self) -> Snapshots {
        let (every, keep) = Sandbox::snapshots(self);
        Snapshots { every, keep }
    }

    fn announces_exits(&self) -> bool {
        SandboxExt::announces_exits(self)
    }

    fn as_sandbox(&self) -> Option<&Sandbox> {
        Some(self)
    }

    async fn end(&self) {
        Sandbox::end(self).await;
    }
}
