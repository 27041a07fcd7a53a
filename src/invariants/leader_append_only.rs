//! *Leader Append-Only* (figure 3 of the Raft paper) says that a leader never overwrites or deletes
//! entries in its log; it only appends (section 5.3).

use jangada_raft::{Index, RoleKind};

use super::fact::EntryDigest;
use super::server::Server;
use super::violation::{Check, Property};

/// Checks the entries that a server is about to write from the index `first` on. A leader may write
/// only after its last entry, and only entries of its own term.
pub(super) fn check(server: &Server, first: Index, entries: &[EntryDigest]) -> Check {
    if server.role != RoleKind::Leader {
        return Ok(());
    }
    let id = server.id;
    let last = server.last();
    let term = server.vote.term;
    let property = Property::LeaderAppendOnly;
    property.holds(first > last, || {
        format!("{id} leads term {term} and replaces its entries {first} to {last}")
    })?;
    property.holds(entries.iter().all(|entry| entry.term == term), || {
        format!("{id} leads term {term} and makes entries of another term, at {first} and behind")
    })
}

/// Checks that a server that is about to replace its log with a snapshot is not a leader.
pub(super) fn installs(server: &Server) -> Check {
    let id = server.id;
    let term = server.vote.term;
    Property::LeaderAppendOnly.holds(server.role != RoleKind::Leader, || {
        format!("{id} leads term {term} and puts a snapshot in the place of its log")
    })
}
