//! A short statement can make SQLite allocate without end, for example if each of forty views uses
//! the previous one twice. An [`Allowance`] makes that statement fail instead of the process.
//!
//! SQLite has only one limit for the whole process. So each allowance counts from what is in use
//! when it begins, and the highest one applies. There is no limit while no allowance exists.

use std::sync::Mutex;

use jangada_net::internal::lock;
use rusqlite::ffi;

/// The most bytes that a transaction may allocate. A trial gets less, so that a transaction which
/// has passed its trial is far from the limit on every node.
pub(super) const TRANSACTION_BYTES: i64 = 512 << 20;
pub(super) const QUERY_BYTES: i64 = 384 << 20;

/// The limit that each existing allowance needs.
static LIMITS: Mutex<Vec<i64>> = Mutex::new(Vec::new());

/// Lets SQLite allocate a certain amount while it exists.
#[must_use]
pub(super) struct Allowance {
    /// It is absent if the application has set a limit of its own, which then applies.
    limit: Option<i64>,
}

impl Allowance {
    pub(super) fn of(bytes: i64) -> Self {
        let limits = &mut *lock(&LIMITS);
        let heap = Heap::read();
        if limits.is_empty() && heap.has_limit {
            return Self { limit: None };
        }

        let limit = heap.used.saturating_add(bytes);
        limits.push(limit);
        set_limit(limits);
        Self { limit: Some(limit) }
    }

    /// Returns an allowance for work that must not fail because a query has used up its own.
    pub(super) fn unlimited() -> Self {
        Self::of(i64::MAX)
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        let limits = &mut *lock(&LIMITS);
        if let Some(place) = limits.iter().position(|it| Some(*it) == self.limit) {
            limits.swap_remove(place);
            set_limit(limits);
        }
    }
}

struct Heap {
    used: i64,
    has_limit: bool,
}

#[expect(unsafe_code, reason = "rusqlite does not wrap these functions")]
impl Heap {
    fn read() -> Self {
        // SAFETY: both functions take SQLite's own lock, and no pointers.
        unsafe {
            Self {
                used: ffi::sqlite3_memory_used(),
                has_limit: ffi::sqlite3_soft_heap_limit64(-1) > 0,
            }
        }
    }
}

#[expect(unsafe_code, reason = "rusqlite does not wrap this function, and SQL can only lower it")]
fn set_limit(limits: &[i64]) {
    let highest = limits.iter().copied().max().unwrap_or(0);
    // SAFETY: the function takes SQLite's own lock, and no pointers.
    unsafe {
        // The soft limit follows the hard one only downwards, unless both are removed first.
        ffi::sqlite3_hard_heap_limit64(0);
        ffi::sqlite3_hard_heap_limit64(highest);
    }
}
