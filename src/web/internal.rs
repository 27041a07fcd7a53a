//! The other crates of the workspace need these items of `jangada-web`. They are not promised to
//! programs, and may change in any release.

pub use crate::sandbox::talk::Talk;
#[cfg(unix)]
pub use crate::server::ServerExt;
#[cfg(unix)]
pub use crate::server::store::StorePage;
#[cfg(unix)]
pub use crate::server::subject::exercise_subject;
