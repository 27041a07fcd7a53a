//! The monitor checks that no queue or buffer of a server grows beyond its limit.

use jangada_raft::ServerId;

use super::violation::{Check, Property};

/// Checks that a server's use of a resource does not exceed its limit.
pub(super) fn check(server: ServerId, what: &str, count: u64, limit: u64) -> Check {
    Property::MemoryBounds
        .holds(count <= limit, || format!("{server} holds {count} {what}; the limit is {limit}"))
}
