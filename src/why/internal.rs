//! Items of `jangada-why` for use within the jangada workspace. They are not a stable API, and may
//! change in any release.

pub use crate::answer::Examined;
pub use crate::recorded::explain_events;
pub use crate::run_log::{RunLog, TraceItem};
pub use crate::suspect::Suspect;
pub use crate::symptom::{Observation, Reproduced, Symptom, observation_times};

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    pub use crate::answer::{AnswerExt as _, VerdictExt as _};
}
