//! Configures mimalloc, the allocator of the `jangada` binary. Freed memory is returned to the
//! operating system quickly, except while a server streams large files and will soon reuse it.
//!
//! Only the binary uses this crate, and its API is not stable. It is a separate crate so that it is
//! compiled with optimizations even when the binary's own code is not.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_long;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use jangada_files::CHUNK_BYTES;
#[cfg(feature = "museum")]
use jangada_whole::internal::count_block;
use libmimalloc_sys::{mi_collect, mi_malloc, mi_option_set_default, mi_option_t, mi_thread_init};
use mimalloc::MiMalloc;

/// `mi_option_purge_delay`, which the crate does not define.
const PURGE_DELAY: mi_option_t = 15;
/// How long freed memory is kept. The allocator's default of 1000 ms takes up to a fifth more
/// memory, and is not faster.
const PURGE_DELAY_MS: c_long = 100;
/// How long a server keeps freed memory while it is streaming large contents.
const SERVER_DELAY_MS: c_long = 10_000;
/// How often a server that is not streaming returns its freed memory.
const TICK: Duration = Duration::from_millis(100);
/// A server is streaming if it allocates so many chunks in a tick, and for so many ticks after that.
const STREAMING_CHUNKS: usize = 8;
const STREAMING_TICKS: u32 = 5;

/// For how many chunks large blocks were allocated in this tick.
static NEW_CHUNKS: AtomicUsize = AtomicUsize::new(0);

/// mimalloc, with a count of the chunks that are allocated.
struct Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

// SAFETY: every call is passed on to mimalloc, which aligns all blocks at least to a word.
#[expect(unsafe_code, reason = "an allocator is unsafe to implement")]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_chunks(layout.size());
        count_block(layout, 1);
        // `MiMalloc` always takes the slower way for blocks with a special alignment.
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
            && let Ok(new) = Layout::from_size_align(size, layout.align())
        {
            count_block(layout, -1);
            count_block(new, 1);
        }
        count_chunks(size);
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count_block(layout, -1);
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

fn count_chunks(bytes: usize) {
    if bytes >= CHUNK_BYTES {
        NEW_CHUNKS.fetch_add(bytes / CHUNK_BYTES, Ordering::Relaxed);
    }
}

/// Only a program that is built to find bugs counts its blocks, for the simulation of whole servers.
#[cfg(not(feature = "museum"))]
fn count_block(_: Layout, _change: i64) {}

/// Sets how long the allocator keeps freed memory, unless `MIMALLOC_PURGE_DELAY` does. A server
/// also gets a thread that returns it sooner.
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
/// The allocator itself purges only when it is used, so an idle server would keep what it has
/// freed. A streaming server should keep it: each snapshot frees what the next chunks need again,
/// and getting that back from the system, page by page, takes a fifth of the time of an upload.
#[expect(clippy::disallowed_methods, reason = "it has no part in what servers do")]
#[expect(unsafe_code, reason = "the allocator is written in C")]
fn purge_unless_streaming() {
    // SAFETY: it has no preconditions. Without it, `mi_collect` does nothing on this thread.
    unsafe { mi_thread_init() };
    let mut streaming = 0_u32;
    loop {
        std::thread::sleep(TICK);
        streaming = match NEW_CHUNKS.swap(0, Ordering::Relaxed) {
            STREAMING_CHUNKS.. => STREAMING_TICKS,
            _ => streaming.saturating_sub(1),
        };
        if streaming == 0 {
            // SAFETY: any thread may return what no thread uses.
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
