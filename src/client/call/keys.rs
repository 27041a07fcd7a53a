//! Gives out idempotency keys, by which the cluster recognizes the attempts at one change.
//!
//! A key has the form `UUID:NUMBER`. Concurrent changes use different UUIDs, because the cluster
//! remembers only the last 128 numbers of each UUID. With a shared UUID, many quick changes could
//! evict the number of a slow change that still needs to be retried.

use std::fmt;
use std::sync::Mutex;

use uuid::Uuid;

use crate::concurrent::locked;

/// The UUIDs that no request is using, each with the last number that it had.
#[derive(Default)]
pub(super) struct KeyPool(Mutex<Vec<(Uuid, u64)>>);

/// An idempotency key that is in use. Its UUID returns to the pool when the key is dropped.
pub(crate) struct Key<'a> {
    pool: &'a KeyPool,
    uuid: Uuid,
    number: u64,
}

impl KeyPool {
    /// Returns a key that no request has had: an idle UUID with its next number, or a new UUID.
    pub(super) fn take(&self, new_uuid: impl FnOnce() -> Uuid) -> Key<'_> {
        let idle = locked(&self.0).pop();
        let (uuid, last) = idle.unwrap_or_else(|| (new_uuid(), 0));
        Key { pool: self, uuid, number: last + 1 }
    }
}

impl Key<'_> {
    /// Turns this key into one that no request has had.
    pub(crate) fn advance(&mut self) {
        self.number += 1;
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.uuid, self.number)
    }
}

impl Drop for Key<'_> {
    fn drop(&mut self) {
        locked(&self.pool.0).push((self.uuid, self.number));
    }
}
