//! This module implements time travel. A run is determined by what was ordered and when, so going
//! back means replaying it.
//!
//! A [`Timeline`] has the settings of a sandbox and the lines that were executed on it, each with
//! its virtual time. A [`Replayer`] is a live sandbox that follows a timeline up to a given point,
//! with or without some of its lines. The console moves one backwards and forwards for a person,
//! and forks off from what is recorded.
//!
//! A line is executed when nothing is left to do at its moment, and a replayer stops only then. So
//! neither stopping nor looking changes what comes after, and a replay has the same trace. That is
//! checked whenever a timeline is followed again.
//!
//! Commands that look but would have side effects, such as reading a file, run on a copy that is
//! thrown away.

pub(crate) mod debugger;
mod fingerprint;
mod header;
mod played;
mod replay_screen;
pub(crate) mod replayer;
pub(crate) mod script;
#[cfg(test)]
mod tests;
pub(crate) mod timeline;
pub(crate) mod trace_sink;

pub use fingerprint::Fingerprint;
pub(crate) use header::Header;
pub use header::header;
pub(crate) use played::{Ending, Played};
pub use replayer::{Replayer, StopReason, Until};
pub use timeline::{Step, Timeline};
