//! The allocator, and how long it keeps freed memory.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_long;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use libmimalloc_sys::{
    mi_collect, mi_option_get, mi_option_set, mi_option_set_default, mi_option_t, mi_thread_init,
};
use mimalloc::MiMalloc;

/// `mi_option_purge_delay`, which the crate does not define.
const PURGE_DELAY: mi_option_t = 15;
/// The allocator's default of 1000 ms takes up to a fifth more memory, and is not faster.
const PURGE_DELAY_MS: c_long = 100;
/// The delay while large contents pass through a server.
const STREAMING_DELAY_MS: c_long = 10_000;
/// How often a server chooses its delay.
const TICK: Duration = Duration::from_millis(100);
/// For how many ticks a server counts as starting.
const STARTING_TICKS: u32 = 300;
/// A server is streaming if it frees so many chunks in a tick, and for so many ticks after that.
/// Chunks in the log are freed only with each snapshot, but their copies for the disk at once.
const STREAMING_CHUNKS: usize = 8;
const STREAMING_TICKS: u32 = 5;

/// How many blocks of at least the size of a chunk were freed in this tick.
static FREED_CHUNKS: AtomicUsize = AtomicUsize::new(0);

/// mimalloc, with a count of the chunks that are freed.
pub(crate) struct Allocator;

// SAFETY: every call is passed on as it is.
#[expect(unsafe_code, reason = "an allocator is unsafe to implement")]
unsafe impl GlobalAlloc for Allocator {
    #[inline(always)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline(always)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline(always)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline(always)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() >= jangada::files::CHUNK_BYTES {
            FREED_CHUNKS.fetch_add(1, Ordering::Relaxed);
        }
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Configures the allocator. Must be called before there are other threads.
pub(super) fn configure_allocator() {
    // SAFETY: it writes a number among the allocator's options, which no other thread reads yet.
    #[expect(unsafe_code, reason = "the allocator has its options in C")]
    unsafe {
        mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
    }
}

/// Chooses from now on how soon a server returns freed memory to the system.
///
/// - At once while it starts, when it frees a lot: the allocator purges only when it is used, so an
///   idle server would keep that. Later, this would cost up to a tenth of the write throughput.
/// - Hardly ever while it is streaming. Each snapshot frees what the next chunks need again, and
///   getting that back from the system, page by page, took a fifth of the time of an upload.
#[expect(clippy::disallowed_methods, reason = "what it does has no part in what servers do")]
#[expect(unsafe_code, reason = "the allocator has its options in C")]
pub(super) fn adapt_purging() {
    // SAFETY: it reads a number among the allocator's options, which any thread may do.
    let usual = unsafe { mi_option_get(PURGE_DELAY) };
    // SAFETY: it writes one, which any thread may do, too.
    let set_delay = |delay| unsafe { mi_option_set(PURGE_DELAY, delay) };
    set_delay(0);
    std::thread::spawn(move || {
        // SAFETY: it has no preconditions. Without it, `mi_collect` does nothing on this thread.
        unsafe { mi_thread_init() };
        let (mut starting, mut streaming) = (STARTING_TICKS, 0);
        loop {
            std::thread::sleep(TICK);
            if FREED_CHUNKS.swap(0, Ordering::Relaxed) >= STREAMING_CHUNKS {
                streaming = STREAMING_TICKS;
            } else if streaming > 0 {
                streaming -= 1;
                if streaming == 0 {
                    // SAFETY: any thread may return what no thread uses.
                    unsafe { mi_collect(true) };
                }
            }
            starting = starting.saturating_sub(1);
            set_delay(match (streaming, starting) {
                (1.., _) => STREAMING_DELAY_MS,
                (0, 1..) => 0,
                (0, 0) => usual,
            });
        }
    });
}

#[cfg(test)]
mod tests {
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
