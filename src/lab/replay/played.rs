//! A replayer executes the lines, or *steps*, of a recorded run. It notes when each step began, and
//! when and how it ended. Saving a session and answering `why` both rely on these notes.

use jangada_raft::Time;
use jangada_script::internal::Statement;

use crate::run::{Failure, Flow};

/// A step that has begun.
#[derive(Clone, Debug)]
pub(crate) struct Played {
    pub(crate) began: Time,
    /// The parsed line, with the values that its variables had. `None` if the step was skipped, or
    /// does not parse.
    pub(crate) statement: Option<Statement>,
    /// When and how the step ended; `None` while it is running.
    pub(crate) end: Option<(Time, Ending)>,
}

/// How a step ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// The step ran to completion.
    Done,
    /// The step was skipped, or failed before it reached the cluster.
    Void,
    /// The step was stopped before it had finished.
    Interrupted,
    /// The servers refused a file command.
    Refused,
    /// The outcome of a file command is unknown.
    Unknown,
    /// The step failed in another way.
    Failed,
}

impl Ending {
    /// Classifies the result of a step that was not interrupted.
    pub(super) fn of(result: &Result<Flow, Failure>) -> Self {
        match result {
            // If an invariant was violated, the servers are at fault and not the step. The step
            // counts as done, so that a saved session repeats it unchanged and shows the violation
            // again.
            Ok(_) | Err(Failure::Violated { .. }) => Self::Done,
            Err(Failure::Parse(_) | Failure::Scenario { .. } | Failure::Host(_)) => Self::Void,
            Err(failure) if failure.is_unknown() => Self::Unknown,
            Err(failure @ (Failure::File(_) | Failure::Machine(_) | Failure::Holder(_)))
                if failure.is_refusal() =>
            {
                Self::Refused
            }
            Err(_) => Self::Failed,
        }
    }
}
