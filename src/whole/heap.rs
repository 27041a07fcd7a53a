//! Counts the heap of each thread, to find out what a simulated process holds: that is what gets
//! freed when the process is dropped. The program's allocator reports to this module only if it is
//! built with the feature `museum`, so that a real server does not pay for the counting.

use std::alloc::Layout;
use std::cell::Cell;

/// tokio aligns each task and each channel to a cache line, and little else is so aligned.
const TASK_ALIGNMENT: usize = 128;

thread_local!(static IN_USE: Cell<Heap> = const { Cell::new(Heap { bytes: 0, tasks: 0 }) });

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Heap {
    pub(crate) bytes: i64,
    /// The number of tasks and channels.
    pub(crate) tasks: i64,
}

/// Counts a block that this thread has allocated (`change` is 1) or freed (-1).
#[inline]
pub fn count_block(layout: Layout, change: i64) {
    let Heap { bytes, tasks } = IN_USE.get();
    IN_USE.set(Heap {
        bytes: bytes + change * layout.size() as i64,
        tasks: tasks + change * i64::from(layout.align() == TASK_ALIGNMENT),
    });
}

/// Drops a value, and returns how much that has freed.
pub(crate) fn held_by<T>(value: T) -> Heap {
    let before = IN_USE.get();
    drop(value);
    let after = IN_USE.get();
    Heap { bytes: before.bytes - after.bytes, tasks: before.tasks - after.tasks }
}
