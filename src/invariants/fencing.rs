//! The monitor checks two rules for locks. First, only the holder of a lock can renew it, release
//! it, or make a change that is fenced by it. Second, each fencing token is higher than all earlier
//! tokens. So the changes of two holders never interleave, regardless of clock errors and of how
//! long a holder is paused.
//!
//! A change is *fenced* if it carries the token that the client received when it took the lock. The
//! module `locks` tracks which tokens hold a lock, and calls these checks for each applied entry.

use jangada_raft::Index;

use super::violation::{Check, Property};

/// Checks that the token of a lock taken at `index` is higher than `latest`, the previous token.
pub(super) fn grows(index: Index, token: u64, latest: u64) -> Check {
    Property::Fencing.holds(token > latest, || {
        format!("entry {index} hands out the token {token}, and {latest} was handed out before")
    })
}

/// Checks an entry that has used a token. `held` says whether that token holds a lock, and the
/// check fails if it does not. `action` describes what the entry did, such as "makes a change", for
/// the error message.
pub(super) fn is_held(index: Index, action: &str, token: u64, held: bool) -> Check {
    Property::Fencing.holds(held, || {
        format!("entry {index} {action} with the token {token}, which holds no lock")
    })
}
