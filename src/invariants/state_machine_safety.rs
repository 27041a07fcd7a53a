//! *State Machine Safety* (figure 3 of the Raft paper) says that if a server has applied a log
//! entry at a given index to its state machine, no other server will ever apply a different log
//! entry for the same index (section 5.4.3).

use jangada_raft::Index;

use super::cluster::Cluster;
use super::fact::EntryDigest;
use super::server::Server;
use super::violation::{Check, Property};

/// Checks an entry that a server applies. The server must not skip an index, it must know that the
/// index is committed, and the entry must be the one that was committed at that index.
pub(super) fn check(cluster: &Cluster, server: &Server, index: Index, entry: EntryDigest) -> Check {
    let property = Property::StateMachineSafety;
    let id = server.id;
    let last = server.last_applied;
    let commit = server.commit_index;
    property.holds(index == last.next(), || format!("{id} applies {index} right after {last}"))?;
    property.holds(index <= commit, || {
        format!("{id} applies {index}, but knows of commits up to {commit} only")
    })?;

    // For each committed entry, the monitor stores only a hash that is chained to the hash of the
    // previous entry. Compute that hash for the applied entry, and compare the two.
    let chain = cluster.committed(index.previous()).map(|before| entry.chain(before));
    property.holds(chain == cluster.committed(index), || {
        format!("{id} applies another entry {index}, of term {}, than is committed", entry.term)
    })
}

/// Checks that the snapshot that a server restores covers only entries that it knows to be
/// committed.
pub(super) fn restored(server: &Server, index: Index) -> Check {
    let id = server.id;
    let commit = server.commit_index;
    Property::StateMachineSafety.holds(index <= commit, || {
        format!("{id} restores the state after {index}, but knows of commits up to {commit} only")
    })
}
