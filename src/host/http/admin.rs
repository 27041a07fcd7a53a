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
    /// Returns the status of the server, and of the cluster as far as this server knows it.
    /// Contacts no other server.
    fn status(&self) -> AdminFuture<'_, Status>;

    /// Changes the members. Fails unless this server is the leader. Completes when the change has
    /// begun.
    fn change_members(&self, change: ChangeMembers) -> AdminFuture<'_, ()>;

    /// Transfers leadership to the server `to`, or to the best candidate. Completes when the
    /// transfer has begun.
    fn transfer(&self, to: Option<u64>) -> AdminFuture<'_, ()>;

    /// Returns the cluster's feature level, and the levels that the members support. Contacts no
    /// other server.
    fn level(&self) -> AdminFuture<'_, ClusterLevel>;

    /// Raises the feature level. Fails unless this server is the leader. Completes when the leader
    /// has applied the change.
    fn raise_level(&self, to: u32) -> AdminFuture<'_, ()>;

    /// Checks whether a majority of the servers has `bytes` of free space. Returns `None` if so,
    /// and otherwise a message that names the disks that are too full. If `hopeful` is true, space
    /// that the servers are about to free counts as free. Contacts no other server.
    fn lack_of_space(&self, bytes: u64, hopeful: bool) -> AdminFuture<'_, Option<String>>;

    /// Returns the bytes of content that still fit on each member's disk, by server ID, for the
    /// members that have reported their free space. Contacts no other server.
    fn free_bytes(&self) -> BTreeMap<u64, u64> {
        BTreeMap::new()
    }

    /// Returns what the server knows of its own health. Contacts no other server.
    fn checkup(&self) -> AdminFuture<'_, Checkup>;

    /// Returns the incidents that no administrator has dismissed. An incident is a past event that
    /// needs attention, such as a disk that has lost data.
    fn open_incidents(&self) -> Option<&OpenIncidents> {
        None
    }

    /// Dismisses the incident with this name, if this server has it.
    fn dismiss(&self, _name: String) -> AdminFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the HTTP addresses of the members, as far as they are known.
    fn http_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the other servers that this one is connected to.
    fn connected_servers(&self) -> Vec<ServerId> {
        Vec::new()
    }

    /// Asks the connected members whether the cluster still has its data.
    ///
    /// A server with an empty data directory cannot tell whether only its own disk is new, or the
    /// whole cluster has lost its data and must be restored from the archive. Returns true if a
    /// member has an archive configured, and knows that no restore is needed.
    fn has_peer_with_data(&self) -> AdminFuture<'_, bool> {
        Box::pin(async { Ok(false) })
    }

    /// Returns whether commands may record the author of a change. They may once the cluster's
    /// feature level guarantees that all servers understand such commands.
    fn keeps_authors(&self) -> bool {
        false
    }

    /// Returns the audit log, if there is one.
    fn audit_log(&self) -> Option<&AuditLog> {
        None
    }

    /// Returns the state of the archive, if there is one.
    fn archive(&self) -> Option<&Progress> {
        None
    }

    /// Makes this server take a snapshot.
    fn snapshot(&self);

    /// Injects a fault into the connections to other servers. `order` is a console command, such as
    /// `cut S1 -> S2`. Refused unless the server was started with the setting `chaos`.
    fn chaos(&self, order: String) -> AdminFuture<'_, ()>;

    /// Answers a question as at the console (`why no-leader`), from the server's recorded history.
    fn why(&self, question: String) -> AdminFuture<'_, String>;

    /// Returns the admin interface of a custom state machine, with the server handle that its
    /// methods take. Returns `None` for the file store.
    fn node(&self) -> Option<(&dyn MachineAdmin, &ReplicaHandle)> {
        None
    }

    /// Returns the bootstrap ID, once the server knows it. This ID distinguishes two clusters that
    /// were bootstrapped with the same configuration. A cluster that an older release has
    /// bootstrapped has none.
    fn founding(&self) -> Option<Uuid> {
        None
    }

    /// Returns the leader, as far as this server knows.
    fn leader(&self) -> Option<Leader>;

    /// Checks that the server's actors are responsive.
    ///
    /// # Errors
    /// If the process should be restarted. The error lists every reason.
    fn live(&self) -> HealthResult;

    /// Checks that the server can answer clients: it knows a leader, has caught up, and is not
    /// stopping.
    ///
    /// # Errors
    /// If the server is not ready. The error lists every reason.
    fn ready(&self) -> HealthResult;

    /// Returns the metrics, as OpenMetrics text without the final `# EOF`.
    fn metrics(&self) -> String;

    /// Returns whether the server has begun to stop. Open watches must end then.
    fn is_stopping(&self) -> bool;
}

/// The result of a health check. The error lists every reason why the check failed.
pub(crate) type HealthResult = Result<(), Vec<String>>;

/// The operations that the HTTP API performs on a custom state machine. No method blocks: each
/// returns a channel that delivers the result, or that is closed if the server stops.
pub trait MachineAdmin: Send + Sync {
    /// Asks the members for their versions of the state machine.
    fn versions(&self, server: &ReplicaHandle) -> oneshot::Receiver<MachineVersions>;

    /// Raises the active version of the state machine. The error, `Missed`, says whether nothing
    /// was changed, or the change may have begun.
    fn raise(&self, server: &ReplicaHandle, version: u32) -> oneshot::Receiver<Result<(), Missed>>;

    /// Streams a backup. An error ends the stream.
    fn export(
        &self,
        server: &ReplicaHandle,
        consistency: Consistency,
    ) -> mpsc::Receiver<Result<Bytes, String>>;

    /// Restores the backup that is streamed through `backup`. If `replace` is true, the backup may
    /// overwrite an existing state.
    fn import(
        &self,
        server: &ReplicaHandle,
        backup: mpsc::Receiver<Bytes>,
        replace: bool,
    ) -> oneshot::Receiver<Result<Restored, Missed>>;
}
