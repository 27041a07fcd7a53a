//! The other crates of the workspace need these items of `jangada-museum`. They are not promised to
//! programs, and may change in any release.

pub use crate::run::{ONLY_IN_WHOLE_SERVER, is_available, is_on, replace_bug_of_run};
