//! The program `jangada` needs these items of `jangada-whole`. They are not promised to other
//! programs, and may change in any release.

pub use crate::activities::activity_names;
pub use crate::heap::count_block;
pub use crate::journal::Outcome;
pub use crate::plan::Plan;
pub use crate::violation::Violation;
