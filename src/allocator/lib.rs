//! Configures mimalloc, the allocator of the `jangada` binary. Freed memory is returned to the
//! operating system quickly, except while a server streams large files and will soon reuse it.
//!
//! To *purge* is to return freed memory to the operating system. A server counts as *streaming*
//! while it allocates many buffers of at least `CHUNK_BYTES`, the size of a chunk of a file.
//!
//! Only the binary uses this crate, and the crate's API is not stable. The crate is separate so
//! that the allocator is compiled with optimizations even when the binary's own code is not.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_long;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use jangada_files::CHUNK_BYTES;
#[cfg(feature = "museum")]
use jangada_whole::internal::count_block;
use libmimalloc_sys::{mi_collect, mi_malloc, mi_option_set_default, mi_option_t, mi_thread_init};
use mimalloc::MiMalloc;

/// The number of mimalloc's option `mi_option_purge_delay`, which `libmimalloc_sys` does not
/// define.
const PURGE_DELAY: mi_option_t = 15;
/// How long a process that is not a server keeps freed memory. With mimalloc's default of 1000 ms,
/// the process uses up to a fifth more memory, and is not faster.
const PURGE_DELAY_MS: c_long = 100;
/// How long a server keeps freed memory while it is streaming large contents.
const SERVER_DELAY_MS: c_long = 10_000;
/// The length of a *tick*: the interval at which a server returns its freed memory, unless it is
/// streaming.
const TICK: Duration = Duration::from_millis(100);
/// A server counts as streaming once it allocates this many chunks within one tick.
const STREAMING_CHUNKS: usize = 8;
/// For how many ticks a server counts as streaming after it has reached `STREAMING_CHUNKS`.
const STREAMING_TICKS: u32 = 5;

/// The total size of the large allocations of the current tick, in units of `CHUNK_BYTES`.
static NEW_CHUNKS: AtomicUsize = AtomicUsize::new(0);

/// A wrapper around mimalloc that counts large allocations, to detect that a server is streaming.
///
/// It also reports each allocated block (1) and each freed block (-1) to `count_block`. That
/// function measures the heap for the simulation, and does nothing without the feature `museum`.
struct Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

// SAFETY: every call is passed on to mimalloc, which aligns all blocks at least to a word.
#[expect(unsafe_code, reason = "an allocator is unsafe to implement")]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_chunks(layout.size());
        count_block(layout, 1);
        // `MiMalloc::alloc` always calls mimalloc's slower function for aligned allocations. Call
        // the plain `mi_malloc` directly if word alignment is enough.
        if layout.align() <= align_of::<usize>() {
            unsafe { mi_malloc(layout.size()).cast() }
        } else {
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count_block(layout, 1);
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if cfg!(feature = "museum")
            && let Ok(new_layout) = Layout::from_size_align(size, layout.align())
        {
            count_block(layout, -1);
            count_block(new_layout, 1);
        }
        count_chunks(size);
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count_block(layout, -1);
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Adds an allocation to `NEW_CHUNKS` if it is at least as large as a chunk.
fn count_chunks(bytes: usize) {
    if bytes >= CHUNK_BYTES {
        NEW_CHUNKS.fetch_add(bytes / CHUNK_BYTES, Ordering::Relaxed);
    }
}

/// Does nothing. With the feature `museum`, this function is replaced by one that measures the heap
/// for the simulation of whole servers: `change` is 1 for an allocated block, and -1 for a freed
/// block.
#[cfg(not(feature = "museum"))]
fn count_block(_: Layout, _change: i64) {}

/// Sets how long the allocator keeps freed memory, unless `MIMALLOC_PURGE_DELAY` is set. For a
/// server, also starts a thread that returns freed memory before that delay has passed.
///
/// # Safety
/// The process must have no other thread: mimalloc reads its options without a lock.
#[expect(unsafe_code, reason = "the allocator has its options in C")]
pub unsafe fn configure(is_server: bool) {
    let delay = if is_server { SERVER_DELAY_MS } else { PURGE_DELAY_MS };
    // SAFETY: the caller guarantees that no other thread reads the option.
    unsafe { mi_option_set_default(PURGE_DELAY, delay) };
    if is_server {
        #[expect(clippy::disallowed_methods, reason = "it has no part in what servers do")]
        std::thread::spawn(purge_unless_streaming);
    }
}

/// Returns freed memory to the system at each tick, except while the server is streaming.
///
/// The allocator purges only during calls to it, so an idle server would never return its freed
/// memory. A streaming server should keep freed memory: each snapshot frees the memory that the
/// next chunks need, and getting it back from the system, page by page, takes a fifth of the time
/// of an upload.
#[expect(clippy::disallowed_methods, reason = "it has no part in what servers do")]
#[expect(unsafe_code, reason = "the allocator is written in C")]
fn purge_unless_streaming() {
    // `mi_collect` does nothing on a thread that mimalloc has not initialized.
    // SAFETY: `mi_thread_init` has no preconditions.
    unsafe { mi_thread_init() };

    let mut streaming_ticks_left = 0_u32;
    loop {
        std::thread::sleep(TICK);
        let new_chunks = NEW_CHUNKS.swap(0, Ordering::Relaxed);
        streaming_ticks_left = if new_chunks >= STREAMING_CHUNKS {
            STREAMING_TICKS
        } else {
            streaming_ticks_left.saturating_sub(1)
        };
        if streaming_ticks_left == 0 {
            // SAFETY: any thread may call `mi_collect`, which releases only unused memory.
            unsafe { mi_collect(true) };
        }
    }
}

#[cfg(test)]
mod tests {
    use libmimalloc_sys::mi_option_get;

    use super::*;

    /// The numbers of the options may change with the allocator's version. Only this one has this
    /// default.
    #[test]
    #[expect(unsafe_code, reason = "the allocator has its options in C")]
    fn purge_delay_option_has_the_right_number() {
        if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
            // SAFETY: it reads a number.
            assert_eq!(unsafe { mi_option_get(PURGE_DELAY) }, 1000);
        }
    }
}
