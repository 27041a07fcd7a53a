//! The monitor checks that a server's `current_term` never decreases, and that its `commit_index`
//! and `last_applied` do not decrease while it runs (figure 2 of the Raft paper). After a restart,
//! these two indices begin again at the end of the server's snapshot, or at 0.

use jangada_raft::{Index, Term};

use super::server::Server;
use super::violation::{Check, Property};

/// Checks the term that a server is about to enter.
pub(super) fn term(server: &Server, term: Term) -> Check {
    let id = server.id;
    let before = server.vote.term;
    Property::Monotonic
        .holds(term >= before, || format!("{id} goes back from term {before} to {term}"))
}

/// Checks a server's new commit index.
pub(super) fn commit_index(server: &Server, index: Index) -> Check {
    let id = server.id;
    let before = server.commit_index;
    Property::Monotonic.holds(index >= before, || {
        format!("{id} takes its commit index back from {before} to {index}")
    })
}

/// Checks a server that is about to replace its log with a snapshot up to `index`. The snapshot
/// must cover all entries that the server has committed.
pub(super) fn installs(server: &Server, index: Index) -> Check {
    let id = server.id;
    let commit = server.commit_index;
    Property::Monotonic.holds(index >= commit, || {
        format!("{id} installs a snapshot up to {index}, but has committed up to {commit}")
    })
}

/// Checks a server whose state machine is about to restore a snapshot up to `index`. The snapshot
/// must cover all entries that the server has applied.
pub(super) fn last_applied(server: &Server, index: Index) -> Check {
    let id = server.id;
    let before = server.last_applied;
    Property::Monotonic.holds(index >= before, || {
        format!("{id} goes back from the state after {before} to that after {index}")
    })
}
