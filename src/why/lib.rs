//! This crate answers questions such as `why no-leader` from the recorded events of a run. It finds
//! the *symptom*, the fact that a question asks about, and lists the events that led to it.
//!
//! The explanation goes backwards through the recorded events, with one rule for each kind of
//! event. That needs no replay, so a server process can do it. Finding the command that caused the
//! symptom does need replays, and is implemented in `jangada-lab`.

#![forbid(unsafe_code)]

mod answer;
mod chain;
#[doc(hidden)]
pub mod internal;
mod leadership;
mod phrase;
mod recorded;
mod run_log;
mod suspect;
mod symptom;

pub use answer::{Answer, Cause, Verdict};
pub use chain::ChainLink;
