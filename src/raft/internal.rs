//! The other crates of the workspace need these items of `jangada-raft`. They are not promised to
//! programs, and may change in any release.

pub use crate::configuration::majority;
pub use crate::feature_level::NEWEST_LEVEL;
pub use crate::membership::MAX_MEMBERS;
pub use crate::trace::Seconds;
