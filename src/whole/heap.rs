//! Tracks heap usage per thread, for the whole-server simulation. The memory of a simulated process
//! is measured as the amount freed when the process is dropped. The binary's allocator reports to
//! this module only if it is built with the feature `museum`, so that a real server does not pay
//! for the counting.

use std::alloc::Layout;
use std::cell::Cell;

/// tokio aligns each task and each channel to a cache line. Little else has this alignment, so it
/// identifies them.
const TASK_ALIGNMENT: usize = 128;
/// The size in bytes below which an allocation counts as small.
const SMALL: i64 = 64 << 10;

thread_local!(static IN_USE: Cell<Heap> = const { Cell::new(Heap { bytes: 0, small_bytes: 0, tasks: 0 }) });

/// An amount of heap memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Heap {
    pub(crate) bytes: i64,
    /// The bytes in allocations smaller than [`SMALL`], which excludes file contents and buffers.
    pub(crate) small_bytes: i64,
    /// The number of tasks and channels.
    pub(crate) tasks: i64,
}

/// Counts a block of memory that this thread has allocated (`change` is 1) or freed (-1).
#[inline]
pub fn count_block(layout: Layout, change: i64) {
    let Heap { bytes, small_bytes, tasks } = IN_USE.get();
    let size = layout.size() as i64;
    let is_task_or_channel = layout.align() == TASK_ALIGNMENT;
    IN_USE.set(Heap {
        bytes: bytes + change * size,
        small_bytes: small_bytes + if size < SMALL { change * size } else { 0 },
        tasks: tasks + change * i64::from(is_task_or_channel),
    });
}

/// Drops a value, and returns how much that has freed.
pub(crate) fn held_by<T>(value: T) -> Heap {
    let before = IN_USE.get();
    drop(value);
    let after = IN_USE.get();
    Heap {
        bytes: before.bytes - after.bytes,
        small_bytes: before.small_bytes - after.small_bytes,
        tasks: before.tasks - after.tasks,
    }
}
