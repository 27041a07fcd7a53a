//! Each sandbox run can enable one bug, which is stored in a thread-local variable during the run.

use std::cell::Cell;

use crate::{Bug, enabled};

/// What a user is told wherever a bug that [needs the whole server](Bug::needs_whole_server) is
/// offered.
pub const ONLY_IN_WHOLE_SERVER: &str =
    "Only `jangada sim --whole` shows this bug, in a build with the feature `museum`.";

/// Whether a sandbox of this build can have a bug.
pub const fn is_available(in_virtual_time: bool) -> bool {
    cfg!(feature = "museum") || cfg!(feature = "lessons") && in_virtual_time
}

thread_local! {
    pub(crate) static OF_RUN: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Sets the bug of the run that this thread is executing, which takes the place of the thread's
/// own. Returns the one before. Whoever switches between runs keeps it for each of them.
pub fn replace_bug_of_run(bug: Option<Bug>) -> Option<Bug> {
    OF_RUN.replace(bug)
}

/// Whether the code that this thread is executing has this bug.
#[inline(always)]
pub fn is_on(bug: Bug) -> bool {
    if cfg!(feature = "museum") {
        enabled(bug)
    } else {
        cfg!(feature = "lessons") && !bug.needs_whole_server() && OF_RUN.get() == Some(bug)
    }
}
