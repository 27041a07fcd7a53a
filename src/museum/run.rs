//! Each sandbox run can enable one of the museum's deliberate bugs, which is stored in a
//! thread-local variable during the run.

use std::cell::Cell;

use crate::{Bug, enabled};

/// The note that accompanies every mention of a bug that
/// [needs the whole server](Bug::needs_whole_server).
pub const ONLY_IN_WHOLE_SERVER: &str =
    "Only `jangada sim --whole` shows this bug, in a build with the feature `museum`.";

/// Returns whether a sandbox of this build can enable a bug. `in_virtual_time` says whether the
/// sandbox runs in virtual time.
pub const fn is_available(in_virtual_time: bool) -> bool {
    cfg!(feature = "museum") || (cfg!(feature = "lessons") && in_virtual_time)
}

thread_local! {
    /// The bug of the sandbox run that this thread is executing.
    pub(crate) static OF_RUN: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Sets the bug of the run that this thread is executing, and returns the previous one. The
/// bug of a run overrides the bug that is enabled for the whole thread. A caller that switches
/// between runs must save and restore the bug of each run.
pub fn replace_bug_of_run(bug: Option<Bug>) -> Option<Bug> {
    OF_RUN.replace(bug)
}

/// Returns whether the calling code must behave as if it had this bug.
///
/// With the feature `museum`, any bug can be on, for the run or for the thread. With only the
/// feature `lessons`, just the bug of the run counts, and only if it is in code that a sandbox
/// runs.
#[inline(always)]
pub fn is_on(bug: Bug) -> bool {
    if cfg!(feature = "museum") {
        enabled(bug)
    } else {
        cfg!(feature = "lessons") && !bug.needs_whole_server() && OF_RUN.get() == Some(bug)
    }
}
