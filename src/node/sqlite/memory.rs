//! Limits the memory that SQLite may allocate for one transaction or query.
//!
//! A short statement can make SQLite allocate without end, for example if each of forty views uses
//! the previous one twice. An *allowance* makes that statement fail instead of the process.
//!
//! SQLite's own heap limit applies to the whole process. With that limit, a concurrent query could
//! make a transaction fail on one node only. This module therefore wraps SQLite's allocator, and
//! counts the bytes per thread. The application's own connections have no allowance, and so are not
//! affected. The module also switches off SQLite's own memory statistics, on which its heap limit
//! depends, and which take a global lock for each allocation.
//!
//! An allowance can also have a deadline. SQLite's progress handler cannot interrupt the compilation
//! of a statement, but a failed allocation ends it.
//!
//! # The same verdict on every node
//!
//! The files of two nodes have the same contents, but not the same free pages. So a transaction may
//! read a few more pages on one node, and allocate a few more *blocks* of memory for them. These
//! blocks are small. Large blocks hold the transaction's values, and are the same on every node.
//! They therefore have a lower limit of their own, which a transaction with too many large values
//! reaches first.
//!
//! The limit on all blocks matters only to a transaction that has an eighth of its allowance in
//! small blocks, which is twice the page cache. If it also ends within a few pages of that limit,
//! the nodes can disagree, and their comparison stops the one that differs. SQLite does not say
//! what a block is for, so no limit on small blocks can be exact.

#![expect(unsafe_code, reason = "rusqlite does not wrap SQLite's allocator")]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::marker::PhantomData;
use std::sync::OnceLock;
use std::time::Duration;
use std::{mem, ptr};

use rusqlite::ffi;
use tokio::time::Instant;

use super::SqlError;

/// The most bytes that a transaction may allocate, including the growth of the page cache.
pub(super) const TRANSACTION_BYTES: i64 = 512 << 20;
/// The most bytes that a query or a trial may allocate. A trial is a test run of a large
/// transaction on one node. This limit is lower than `TRANSACTION_BYTES`, so that a transaction
/// that has passed its trial stays well below its own limit on every node.
pub(super) const QUERY_BYTES: i64 = 384 << 20;

/// The size of the largest block that SQLite allocates to manage pages. That block is the hash
/// table of a full page cache, if the pages have the smallest possible size.
const MAX_SMALL_BLOCK: c_int = 1 << 20;

/// The allocator reads the clock once in this many allocations.
const ALLOCATIONS_PER_TICK: u64 = 256;
/// How long the allocator waits after a deadline. It lets the progress handler interrupt a running
/// query first, because a failed allocation would also roll back the node's open transaction.
const GRACE: Duration = Duration::from_millis(100);

thread_local! {
    /// The limit of this thread's allowance, if it has one.
    static LIMIT: Cell<Option<i64>> = const { Cell::new(None) };
    /// The bytes that SQLite has allocated under the allowance, and has not freed.
    static ALL_BYTES: Cell<i64> = const { Cell::new(0) };
    /// The part of `ALL_BYTES` that is in large blocks.
    static LARGE_BYTES: Cell<i64> = const { Cell::new(0) };
    /// Whether the thread is inside [`enforced`].
    static IS_ENFORCED: Cell<bool> = const { Cell::new(false) };
    /// The number of allocations that the allowance could have refused.
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    /// The time from which the allowance refuses allocations, if it has one.
    static EXPIRY: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The number of an allocation that every allowance refuses.
    #[cfg(test)]
    pub(super) static REFUSED_IN_TEST: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Runs `work` under an allowance. SQLite reports a refused allocation as a lack of memory, so this
/// replaces that error with one for the limit that `work` has exceeded.
pub(super) fn limited<T>(
    bytes: i64,
    deadline: Option<Instant>,
    work: impl FnOnce() -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    let _allowance = Allowance::new(bytes, deadline);
    match work() {
        Err(error) if error.is_out_of_memory() && has_expired() => Err(SqlError::interrupted()),
        Err(error) if error.is_out_of_memory() => Err(SqlError::too_much_memory()),
        outcome => outcome,
    }
}

/// Runs `work`, which compiles the application's SQL or executes it up to its next row. Elsewhere,
/// an allowance counts allocations but refuses none: rusqlite panics if one fails while it reads a
/// value, and jangada's own checks must not mistake such a failure for their result.
pub(super) fn enforced<T>(work: impl FnOnce() -> T) -> T {
    let was_enforced = IS_ENFORCED.replace(true);
    let output = work();
    IS_ENFORCED.set(was_enforced);
    output
}

/// Returns the number of allocations that this thread's latest allowance could have refused.
#[cfg(test)]
pub(super) fn allocations() -> u64 {
    ALLOCATIONS.get()
}

fn has_expired() -> bool {
    EXPIRY.get().is_some_and(|it| Instant::now() >= it)
}

/// A guard that limits SQLite's allocations on this thread until it is dropped. The marker field
/// keeps it from being sent to another thread.
#[must_use]
struct Allowance(PhantomData<*const ()>);

impl Allowance {
    /// Allows `bytes` in total, and seven eighths of that in large blocks, until the `deadline`.
    fn new(bytes: i64, deadline: Option<Instant>) -> Self {
        LIMIT.set(Some(bytes));
        ALL_BYTES.set(0);
        LARGE_BYTES.set(0);
        IS_ENFORCED.set(false);
        ALLOCATIONS.set(0);
        EXPIRY.set(deadline.map(|it| it + GRACE));
        Self(PhantomData)
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        LIMIT.set(None);
    }
}

/// Charges this thread's allowance for a block whose size changes, and returns false if too little
/// memory or time is left. A block that is allocated has the old size 0, and one that is freed the
/// new size 0.
fn charge(old_size: c_int, new_size: c_int) -> bool {
    let Some(limit) = LIMIT.get() else {
        // This thread has no limit.
        return true;
    };

    // A count stays at 0 if SQLite frees a block that is older than the allowance.
    let if_large = |size| if size > MAX_SMALL_BLOCK { size } else { 0 };
    let all = (ALL_BYTES.get() + i64::from(new_size - old_size)).max(0);
    let large = (LARGE_BYTES.get() + i64::from(if_large(new_size) - if_large(old_size))).max(0);

    if IS_ENFORCED.get() && new_size > old_size {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        let is_too_large = all > limit || (new_size > MAX_SMALL_BLOCK && large > limit - limit / 8);
        if is_too_large || is_too_late() {
            return false;
        }
    }
    ALL_BYTES.set(all);
    LARGE_BYTES.set(large);
    true
}

/// Returns whether the current allocation must fail because of the deadline.
fn is_too_late() -> bool {
    #[cfg(test)]
    if REFUSED_IN_TEST.get() == Some(ALLOCATIONS.get()) {
        return true;
    }
    ALLOCATIONS.get().is_multiple_of(ALLOCATIONS_PER_TICK) && has_expired()
}

/// The functions of SQLite's own allocator.
struct Original {
    allocate: unsafe extern "C" fn(c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    resize: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

static ORIGINAL: OnceLock<Original> = OnceLock::new();

// SQLite accepts an allocator only before its first use, and only while no other thread calls it.
// An application may open a connection at any time, so this runs before `main`.
ctor::declarative::ctor! {
    #[ctor(unsafe)]
    fn at_start() {
        wrap_allocator();
    }
}

/// Installs the counting functions below as SQLite's allocator. Returns `None` if that is not
/// possible.
fn wrap_allocator() -> Option<()> {
    // SAFETY: all fields may be zero, and SQLite fills them in.
    let mut methods = unsafe {
        let mut methods: ffi::sqlite3_mem_methods = mem::zeroed();
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, &raw mut methods);
        methods
    };

    // Swap the counting functions into `methods`, and keep the functions that they replace.
    let original = Original {
        allocate: methods.xMalloc.replace(allocate)?,
        free: methods.xFree.replace(free)?,
        resize: methods.xRealloc.replace(resize)?,
        size: methods.xSize?,
    };
    ORIGINAL.set(original).ok()?;
    // SAFETY: SQLite copies the methods, each of which passes its call on to the original.
    unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods) };
    // SAFETY: this option takes one integer.
    unsafe { ffi::sqlite3_config(ffi::SQLITE_CONFIG_MEMSTATUS, 0) };
    Some(())
}

fn original() -> &'static Original {
    ORIGINAL.get().expect("invariant: it is set before SQLite gets the functions below")
}

unsafe extern "C" fn allocate(bytes: c_int) -> *mut c_void {
    // SAFETY: the argument is SQLite's own.
    if charge(0, bytes) { unsafe { (original().allocate)(bytes) } } else { ptr::null_mut() }
}

unsafe extern "C" fn free(block: *mut c_void) {
    // SAFETY: SQLite passes a block that the original has allocated.
    unsafe {
        charge((original().size)(block), 0);
        (original().free)(block);
    }
}

unsafe extern "C" fn resize(block: *mut c_void, bytes: c_int) -> *mut c_void {
    // SAFETY: SQLite passes a block that the original has allocated.
    unsafe {
        let old_size = (original().size)(block);
        if charge(old_size, bytes) { (original().resize)(block, bytes) } else { ptr::null_mut() }
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::{Connection, ErrorCode};

    use super::{Allowance, enforced};

    fn allocates_4_mb() -> Result<(), Option<ErrorCode>> {
        let sql = "SELECT length(CAST(zeroblob(4000000) AS TEXT) || 'x')";
        let db = Connection::open_in_memory().unwrap();
        enforced(|| db.query_row(sql, [], |_| Ok(()))).map_err(|it| it.sqlite_error_code())
    }

    #[test]
    fn the_heap_limit_of_another_connection_has_no_effect() {
        let db = Connection::open_in_memory().unwrap();
        db.pragma_update(None, "hard_heap_limit", 3_000_000).unwrap();
        assert_eq!(allocates_4_mb(), Ok(()));
    }

    #[test]
    fn an_allowance_limits_what_is_held_at_once_on_its_own_thread() {
        let allowance = Allowance::new(3_000_000, None);
        assert_eq!(allocates_4_mb(), Err(Some(ErrorCode::OutOfMemory)));
        let elsewhere = std::thread::scope(|scope| scope.spawn(allocates_4_mb).join().unwrap());
        assert_eq!(elsewhere, Ok(()));
        drop(allowance);
        assert_eq!(allocates_4_mb(), Ok(()));

        let _allowance = Allowance::new(20_000_000, None);
        for _ in 0..10 {
            assert_eq!(allocates_4_mb(), Ok(()));
        }
    }
}
