//! Items of `jangada-exercise` for use within the jangada workspace. They are not a stable API, and
//! may change in any release.

pub use crate::check::{Check, Failure};
pub use crate::finding::Finding;
#[cfg(feature = "fuzzing")]
pub use crate::fuzzing::answers;
pub use crate::node::Node;
pub use crate::program::Program;
pub use crate::sandbox::{install, read_scenario, trace};
pub use crate::skeleton::{LANGUAGES, write_skeleton};
pub use crate::stage::{Mode, Stage, situation};
