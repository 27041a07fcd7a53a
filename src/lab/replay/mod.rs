//! This module implements time travel. A run is determined by its commands and their times, so
//! going back means replaying it.
//!
//! A [`Timeline`] has the settings of a sandbox and the lines that were executed on it, each with
//! its virtual time. A [`Replayer`] is a live sandbox that follows a timeline up to a given point,
//! with or without some of its lines. The console moves a replayer backwards and forwards, and can
//! branch off from the recorded run.
//!
//! A replayer executes a line, or stops, only when all tasks are idle at the current virtual time.
//! So stopping and inspecting do not affect the rest of the run, and a replay has the same trace.
//! The console checks this on every replay, by comparing hashes of the traces.
//!
//! Even a read-only command, such as reading a file, sends requests and thus changes the course of
//! a run. When the user gives one in the past, it runs on a temporary copy of the run, so that the
//! recorded future stays valid.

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
