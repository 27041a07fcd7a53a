//! The HTTP handlers administer a server through the trait [`Admin`], and a custom state machine
//! through [`MachineAdmin`]. Both use plain types, so the handlers know nothing of Raft's
//! internals, and tests can stand in for the server.

use std::collections::BTreeMap;
use std::pin::Pin;

use bytes::Bytes;
use jangada_archive::internal::Progress;
use jangada_client::internal::api::{
    ChangeMembers, Checkup, ClusterLevel, MachineVersions, Restored, Status,
};
use jangada_engine::{Consistency, ReplicaHandle};
use jangada_raft::ServerId;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::problem::{Leader, Problem};
use crate::members::goal::Missed;
use crate::monitoring::audit::AuditLog;
use crate::monitoring::open_incidents::OpenIncidents;

/// The result of a method of [`Admin`], which may have to wait for the actors.
pub(crate) type AdminFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Problem>> + Send + 'a>>;

/// Administers one server. Shared by all workers of the HTTP server.
pub trait Admin: Send + Sync + 'static {
    /// The status of the server, and of the cluster as far as it knows. Contacts no other server.
    fn status(&self) -> AdminFuture<'_, Status>;

    /// Changes the members. Only the leader can. Completes when the change has begun.
    fn change_members(&self, change: ChangeMembers) -> AdminFuture<'_, ()>;

    /// Transfers leadership to the server `to`, or to the best candidate. Completes when the
    /// transfer has begun.
    fn transfer(&self, to: Option<u64>) -> AdminFuture<'_, ()>;

    /// The cluster's feature level, and the levels that the members support. Contacts no other
    /// server.
    fn level(&self) -> AdminFuture<'_, ClusterLevel>;

    /// Raises the feature level. Only the leader can. Completes when the leader has applied the
    /// change.
    fn raise_level(&self, to: u32) -> AdminFuture<'_, ()>;

    /// Names the disks that are too full, if no majority has `bytes` of free space. With `hopeful`,
    /// space that the servers are about to free counts as free. Contacts no other server.
    fn lack_of_space(&self, bytes: u64, hopeful: bool) -> AdminFuture<'_, Option<String>>;

    /// The bytes of content that still fit on each member's disk, by server ID, for the members
    /// that have reported their free space. Contacts no other server.
    fn free_bytes(&self) -> BTreeMap<u64, u64> {
        BTreeMap::new()
    }

    /// What the server knows of its own health. Contacts no other server.
    fn checkup(&self) -> AdminFuture<'_, Checkup>;

    /// The incidents that no administrator has dismissed.
    fn open_incidents(&self) -> Option<&OpenIncidents> {
        None
    }

    /// Dismisses the incident with this name, if this server has it.
    fn dismiss(&self, _name: String) -> AdminFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// The HTTP addresses of the members, as far as they are known.
    fn http_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// The other servers that this one is connected to.
    fn connected_servers(&self) -> Vec<ServerId> {
        Vec::new()
    }

    /// Whether another member has an archive, and knows that the cluster need not be restored.
    fn has_peer_with_data(&self) -> AdminFuture<'_, bool> {
        Box::pin(async { Ok(false) })
    }

    /// Whether all servers support commands that record the author of a change.
    fn keeps_authors(&self) -> bool {
        false
    }

    /// The audit log, if there is one.
    fn audit_log(&self) -> Option<&AuditLog> {
        None
    }

    /// The state of the archive, if there is one.
    fn archive(&self) -> Option<&Progress> {
        None
    }

    /// Makes this server take a snapshot.
    fn snapshot(&self);

    /// Injects a fault into the server's links, with an order as at the console (`cut S1 -> S2`).
    /// Refused unless the server was started with chaos allowed.
    fn chaos(&self, order: String) -> AdminFuture<'_, ()>;

    /// Answers a question as at the console (`why no-leader`), from the server's recorded history.
    fn why(&self, question: String) -> AdminFuture<'_, String>;

    /// The admin interface of a custom state machine, and its server; `None` for the file store.
    fn node(&self) -> Option<(&dyn MachineAdmin, &ReplicaHandle)> {
        None
    }

    /// The bootstrap ID, once the server knows it. A cluster that an older release
    /// has bootstrapped has none.
    fn founding(&self) -> Option<Uuid> {
        None
    }

    /// The leader, as far as this server knows.
    fn leader(&self) -> Option<Leader>;

    /// Whether the server's actors are responsive.
    ///
    /// # Errors
    /// Every reason to restart the process.
    fn live(&self) -> HealthResult;

    /// Whether it can answer clients: it knows a leader, has caught up, and is not stopping.
    ///
    /// # Errors
    /// Every reason why not.
    fn ready(&self) -> HealthResult;

    /// The metrics, as OpenMetrics text without the final `# EOF`.
    fn metrics(&self) -> String;

    /// Whether the server has begun to stop. Open watches must end then.
    fn is_stopping(&self) -> bool;
}

/// The result of a health check: every reason why it failed.
pub(crate) type HealthResult = Result<(), Vec<String>>;

/// The operations that the admin port performs on a custom state machine. No method blocks, and
/// each channel is closed if the server stops.
pub trait MachineAdmin: Send + Sync {
    /// Asks the members for their versions.
    fn versions(&self, server: &ReplicaHandle) -> oneshot::Receiver<MachineVersions>;

    /// Raises the active version of the state machine.
    fn raise(&self, server: &ReplicaHandle, version: u32) -> oneshot::Receiver<Result<(), Missed>>;

    /// Streams a backup. An error ends the stream.
    fn export(
        &self,
        server: &ReplicaHandle,
        consistency: Consistency,
    ) -> mpsc::Receiver<Result<Bytes, String>>;

    /// Restores the backup that is streamed through `backup`.
    fn import(
        &self,
        server: &ReplicaHandle,
        backup: mpsc::Receiver<Bytes>,
        replace: bool,
    ) -> oneshot::Receiver<Result<Restored, Missed>>;
}
