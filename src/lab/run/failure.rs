//! A [`Failure`] tells why a statement or a scenario has failed. Its `Display` output is a
//! complete report for the user, which includes the failed line and advice on what to do next.

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;

use jangada_engine::internal::has_student_servers;
use jangada_engine::{ClientError, Event, OrderError};
use jangada_invariants::{Undecided, Violation};
use jangada_script::{LineError, ScenarioError};
use jangada_text::twins;

use super::host::HostError;

/// Why a statement failed: it was not carried out, or what it expects does not hold.
#[derive(Debug)]
#[non_exhaustive]
pub enum Failure {
    /// The line does not parse.
    Parse(LineError),
    /// A scenario file that does not parse.
    Scenario {
        /// The file.
        file: PathBuf,
        /// The parse errors in the file.
        error: ScenarioError,
    },
    /// An order was not carried out.
    Order(OrderError),
    /// A file command was refused, or its outcome is unknown.
    File(ClientError),
    /// A `propose` or a `query` was refused, or its outcome is unknown.
    Machine(jangada_machine::Error),
    /// The named file does not exist, but another file's name differs only in its Unicode
    /// normalization.
    #[non_exhaustive]
    Twin {
        /// The error which says that the file does not exist.
        error: ClientError,
        /// The name of the existing file, which looks the same as the requested name.
        twin: String,
    },
    /// A file on the host cannot be read or written.
    Host(String),
    /// A command about a named lock holder, such as `ada` in `lock printer as ada`, cannot be
    /// carried out. For example, the holder is stalled, or another client has the lock.
    Holder(String),
    /// An expectation does not hold.
    UnmetExpectation(UnmetExpectation),
    /// It could not be decided whether the clients' history is linearizable.
    Undecided(Undecided),
    /// An invariant was violated, during this statement or before it.
    Violated {
        /// The violation.
        violation: Violation,
        /// The events before the violation, newest last.
        events: Vec<Event>,
    },
    /// Any other failure. The message says what went wrong, and what to do about it.
    Other(String),
    /// A line of a scenario failed.
    AtLine {
        /// The scenario.
        file: PathBuf,
        /// The line's number, from 1.
        line: usize,
        /// The line.
        text: String,
        /// Why the line failed.
        cause: Box<Failure>,
    },
}

/// An expectation that does not hold.
#[derive(Clone, PartialEq, Debug)]
pub struct UnmetExpectation {
    /// The expectation, as it is written in a scenario.
    pub expected: String,
    /// What was found instead.
    pub found: String,
    /// The events before the check failed, newest last.
    pub events: Vec<Event>,
}

impl Failure {
    /// Returns whether a line or scenario failed to parse, as opposed to failing when it ran.
    pub fn is_parse_error(&self) -> bool {
        match self {
            Self::Parse(_) | Self::Scenario { .. } => true,
            Self::AtLine { cause, .. } => cause.is_parse_error(),
            _ => false,
        }
    }

    /// Returns whether the only problem is that linearizability could not be decided.
    pub(crate) fn is_undecided(&self) -> bool {
        match self {
            Self::Undecided(_) => true,
            Self::AtLine { cause, .. } => cause.is_undecided(),
            _ => false,
        }
    }

    /// Returns whether the outcome of the command is unknown: it may or may not have been applied.
    pub(crate) fn is_unknown(&self) -> bool {
        match self {
            Self::File(error) => matches!(error, ClientError::Unknown),
            Self::Machine(error) => error.may_have_applied(),
            _ => false,
        }
    }

    /// Returns whether the command was definitely refused: it was not carried out, and will not be.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::File(error) => {
                !matches!(error, ClientError::Unknown | ClientError::Damaged { .. })
            }
            Self::Machine(_) => !self.is_unknown(),
            Self::Twin { .. } | Self::Host(_) | Self::Holder(_) | Self::Order(_) => true,
            _ => false,
        }
    }
}

impl Display for Failure {
    /// Writes the whole report, which may have several lines, without a trailing newline.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Parse(LineError { text, error, .. }) => {
                write!(f, "{error}\n{}", error.excerpt(text).trim_end_matches('\n'))
            }
            Self::Scenario { file, error } => {
                f.write_str(error.report(&file.to_string_lossy()).trim_end_matches('\n'))
            }
            Self::Order(error) => error.fmt(f),
            Self::File(error) => error.fmt(f),
            Self::Machine(error) => error.fmt(f),
            Self::Twin { error, twin } => write!(f, "{error}; {}", twins::describe(twin)),
            Self::UnmetExpectation(unmet) => unmet.fmt(f),
            Self::Undecided(undecided) => undecided.fmt(f),
            // If the servers run a student's Raft, the violation is not a bug in jangada.
            Self::Violated { violation, .. } if has_student_servers() => violation.fmt(f),
            Self::Violated { violation, events } => {
                write!(
                    f,
                    "{violation}\n    unless you enabled a bug with `bug`, or a custom state \
                     machine is at fault, this is a bug in jangada: its servers violated a \
                     guarantee"
                )?;
                write_events(f, events)
            }
            Self::Host(message) | Self::Holder(message) | Self::Other(message) => {
                f.write_str(message)
            }
            Self::AtLine { file, line, text, cause } => {
                write!(f, "{}:{line}: {cause}", file.display())?;
                // Quote the line, unless the cause has a detailed report of its own.
                match **cause {
                    Self::Parse(_)
                    | Self::AtLine { .. }
                    | Self::UnmetExpectation(_)
                    | Self::Violated { .. } => Ok(()),
                    _ => write!(f, "\n    {text}"),
                }
            }
        }
    }
}

impl Display for UnmetExpectation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} does not hold\n    found: {}", self.expected, self.found)?;
        write_events(f, &self.events)
    }
}

fn write_events(f: &mut Formatter<'_>, events: &[Event]) -> fmt::Result {
    if !events.is_empty() {
        f.write_str("\n    what happened before:")?;
    }
    events.iter().try_for_each(|event| write!(f, "\n    {event}"))
}

impl std::error::Error for Failure {}

impl From<OrderError> for Failure {
    fn from(error: OrderError) -> Self {
        Self::Order(error)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::File(error)
    }
}

impl From<HostError> for Failure {
    fn from(error: HostError) -> Self {
        Self::Host(error.0)
    }
}
