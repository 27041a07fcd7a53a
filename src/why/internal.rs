//! The other crates of the workspace need these items of `jangada-why`. They are not promised to
//! programs, and may change in any release.

pub use crate::answer::{AnswerExt, Examined, VerdictExt};
pub use crate::chain::chain;
pub use crate::recorded::{compose_answer, explain_events, from_trace_alone};
pub use crate::run_log::{RunLog, TraceItem};
pub use crate::suspect::{Suspect, suspects};
pub use crate::symptom::{Observation, Reproduced, Symptom, observation_times};
