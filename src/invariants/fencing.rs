//! The monitor checks that only the holder of a lock renews it, releases it, or makes a change that
//! depends on it, and that each fencing token is higher than all before it. So the changes of two
//! holders never interleave, whatever the clocks do, and however long a holder is paused.

use jangada_raft::Index;

use super::violation::{Check, Property};

/// Checks the token of a lock that was taken at `index`.
pub(super) fn grows(index: Index, token: u64, latest: u64) -> Check {
    Property::Fencing.holds(token > latest, || {
        format!("entry {index} hands out the token {token}, and {latest} was handed out before")
    })
}

/// Checks an entry that `does` something for the holder of a token.
pub(super) fn is_held(index: Index, does: &str, token: u64, held: bool) -> Check {
    Property::Fencing
        .holds(held, || format!("entry {index} {does} with the token {token}, which holds no lock"))
}
