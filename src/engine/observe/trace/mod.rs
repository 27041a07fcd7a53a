//! A trace is the text record of a run, with one line for every message, order and event. This
//! module represents those lines as values, and is the only one that parses them.
//!
//! `kind` has a template for every kind of line, which is used both to print and to parse it.
//! `field` and `message` parse the values within a line.

mod field;
mod kind;
mod message;
#[cfg(test)]
mod tests;

use std::fmt::{self, Write};
use std::str::FromStr;

use jangada_raft::Time;
use jangada_raft::internal::Seconds;
use serde::{Deserialize, Serialize};

pub use self::kind::TraceKind;
use crate::{Event, EventKind};

/// A line of a trace, such as `jangada run --trace` writes: a message, an order or an [`Event`].
///
/// `Display` writes the line without its newline, and `FromStr` parses it. With serde it is one
/// object: `at` in nanoseconds, `kind` in snake case, and the fields of the kind.
///
/// The line leaves out what a reader does not need: all but four bytes of a chunk's ID, and the
/// applied index in an `AppendEntriesReply`. A line break within a text is escaped as `\n` or `\r`,
/// so that one event is always one line.
///
/// ```
/// use jangada_engine::{TraceEvent, TraceKind};
///
/// let event: TraceEvent = "0.253000 S5 commit_index 7".parse()?;
/// assert!(matches!(event.kind, TraceKind::Committed { index, .. } if index.0 == 7));
/// assert_eq!(event.to_string(), "0.253000 S5 commit_index 7");
/// # Ok::<(), jangada_engine::ParseTraceError>(())
/// ```
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TraceEvent {
    /// The time since the start of the run, in whole microseconds.
    pub at: Time,
    /// What happened.
    #[serde(flatten)]
    pub kind: TraceKind,
}

/// The error for a text that is not a [`TraceEvent`]: it does not begin with a time, or has several
/// lines.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "{beginning:?} is not a line of a trace; `jangada run --trace FILE` writes one, with lines \
     such as `0.253000 S5 started`"
)]
pub struct ParseTraceError {
    /// The first characters of the invalid text.
    beginning: String,
}

impl TraceEvent {
    /// Creates an event. Its time is truncated to microseconds, as in the printed line, so that
    /// printing and parsing the event gives back the same time.
    pub(crate) fn new(at: Time, kind: TraceKind) -> Self {
        Self { at: Time::from_nanos(at.as_nanos() / 1_000 * 1_000), kind }
    }
}

impl From<&Event> for TraceEvent {
    fn from(event: &Event) -> Self {
        Self::new(event.at, TraceKind::of(&event.kind))
    }
}

impl fmt::Display for TraceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(OneLine(f), "{} {}", Seconds(self.at), self.kind)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>8} s  {}", self.at, self.kind)
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&TraceKind::of(self), f)
    }
}

impl FromStr for TraceEvent {
    type Err = ParseTraceError;

    fn from_str(line: &str) -> Result<Self, Self::Err> {
        let invalid = || ParseTraceError { beginning: line.chars().take(60).collect() };
        if line.contains('\n') {
            return Err(invalid());
        }
        let (at, text) = line.split_once(' ').ok_or_else(invalid)?;
        let at = Seconds::parse(at).ok_or_else(invalid)?;
        Ok(Self { at, kind: TraceKind::parse(text) })
    }
}

/// A writer that escapes line breaks and NUL bytes, so that its output stays one line of text.
struct OneLine<W>(W);

impl<W: Write> Write for OneLine<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if text.bytes().any(|byte| matches!(byte, b'\n' | b'\r' | 0)) {
            self.0.write_str(&text.replace('\n', "\\n").replace('\r', "\\r").replace('\0', "\\0"))
        } else {
            self.0.write_str(text)
        }
    }
}
