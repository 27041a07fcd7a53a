//! The monitor checks that a committed entry never changes. The first server to commit an entry
//! determines the entry at that index: no server ever commits a different one, and no server that
//! knows of the commit removes it (section 5.4 of the Raft paper).
//!
//! Logs are compared by the *chained hash* (`chain`) of an entry, which covers that entry and all
//! entries before it.

use jangada_raft::{Index, Position, ServerId};

use super::cluster::Cluster;
use super::fact::DiskState;
use super::server::Server;
use super::violation::{Check, Property};

/// Checks a server that is about to commit its entries up to `index`.
pub(super) fn committed(cluster: &Cluster, server: &Server, index: Index) -> Check {
    let property = Property::CommittedIsFixed;
    let id = server.id;
    let last = server.last();
    property.holds(index <= last, || {
        format!("{id} commits up to {index}, but its log ends at {last}")
    })?;

    // Other servers may have committed some of these entries already, up to `known`. This server
    // must have the same entries, so its chained hash at `known` must match.
    let known = index.min(cluster.commit_index());
    property.holds(server.has(known, cluster.committed(known)), || {
        format!("{id} commits another entry {known}, or others before it, than was committed there")
    })
}

/// Checks that a server that is about to replace its log from `first` on overwrites no entry that
/// it knows to be committed.
pub(super) fn replaced(server: &Server, first: Index) -> Check {
    let id = server.id;
    let commit = server.commit_index;
    Property::CommittedIsFixed.holds(first > commit, || {
        format!("{id} replaces its log from {first} on, but has committed up to {commit}")
    })
}

/// Checks a server that is about to start. The entries that its snapshot covers must be committed,
/// and so must the base of its log, which is the entry just before the first stored one.
pub(super) fn started(cluster: &Cluster, id: ServerId, disk: &DiskState<'_>) -> Check {
    let property = Property::CommittedIsFixed;
    let DiskState { snapshot, base, .. } = *disk;
    property.holds(cluster.is_committed(base), || {
        format!("{id} starts with a log behind {base}, which was never committed")
    })?;

    // The snapshot must end within the stored log, or at its base.
    let last = disk.last();
    property.holds(base.index <= snapshot && snapshot <= last, || {
        format!("{id} starts with a snapshot up to {snapshot} and a log of {base} to {last}")
    })?;

    // Up to the end of the snapshot, the stored log must consist of the committed entries.
    let chain = disk.chain(cluster.committed(base.index), snapshot);
    property.holds(chain == cluster.committed(snapshot), || {
        format!("{id} starts with a snapshot up to {snapshot}, where another entry was committed")
    })
}

/// Checks that the snapshot that a server is about to install ends at a committed entry.
pub(super) fn installs(cluster: &Cluster, id: ServerId, last_included: Position) -> Check {
    Property::CommittedIsFixed.holds(cluster.is_committed(last_included), || {
        format!("{id} installs a snapshot up to {last_included}, which was never committed")
    })
}
