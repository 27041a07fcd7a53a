//! A [`History`] records the calls of clients to the file store, with their times and the responses
//! that they received. It is the input of the linearizability check.

pub(crate) mod json_lines;
pub(crate) mod lock_calls;

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use easy_ext::ext;
use serde::{Deserialize, Serialize};

use lock_calls::LockCall;

/// The content of a file, or a part of it.
///
/// Serialized as a string with one character per byte (U+0000 to U+00FF), so that text remains
/// readable and all bytes are preserved.
///
/// For a file that is never appended to, a history may record a digest instead of the content. The
/// call that writes the file and the calls that read it must then all record the same digest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Content(pub Bytes);

/// A client's request. Files are identified by name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Creates a file with this content.
    Create {
        /// The name of the file.
        name: String,
        /// The entire content.
        content: Content,
        /// Whether to replace an existing file; otherwise the call is refused.
        replace: bool,
    },
    /// Appends bytes to a file.
    Append {
        /// The name of the file.
        name: String,
        /// The bytes to append. The check is most effective if no two calls append the same bytes.
        content: Content,
    },
    /// Appends bytes to a file only if its current content equals `holds`.
    AppendIf {
        /// The name of the file.
        name: String,
        /// The expected content of the file.
        holds: Content,
        /// The bytes to append.
        content: Content,
    },
    /// Appends the same bytes to two different files, or to neither.
    AppendBoth {
        /// The names of the files.
        names: [String; 2],
        /// The bytes to append.
        content: Content,
    },
    /// Reads an entire file with a linearizable read. Reads that are allowed to be stale must not
    /// be recorded in a history.
    Read {
        /// The name of the file.
        name: String,
    },
    /// Deletes a file.
    Delete {
        /// The name of the file.
        name: String,
    },
    /// Renames a file. The new name must not be in use.
    Rename {
        /// The current name.
        from: String,
        /// The new name.
        to: String,
    },
}

/// The result of a call, as far as the client knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The write took effect.
    Done,
    /// The read returned this content.
    Observed(Content),
    /// Refused because there is no file of this name.
    NoSuchFile,
    /// Refused because there is already a file of this name.
    NameExists,
    /// The call had no effect and never will. It was refused before anything entered the log, or
    /// for a reason that the other outcomes cannot express, such as the failed condition of an
    /// `AppendIf`. The linearizability check ignores such calls.
    NotDone,
    /// The client does not know the result. The call may have taken effect, may take effect later,
    /// or may never take effect.
    Unknown,
}

/// The response to a call.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answer {
    /// When the client received it, in nanoseconds since the beginning of the history.
    pub at: u64,
    /// The result.
    pub outcome: Outcome,
}

/// A call by a client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// The client.
    pub client: u64,
    /// The request.
    pub operation: Operation,
    /// When it was invoked, in nanoseconds since the beginning of the history.
    pub invoked: u64,
    /// The response. Without one, the outcome is unknown.
    pub answer: Option<Answer>,
}

/// All calls of all clients, timed by one clock. A history keeps every call with its contents, so
/// the code that records it has to limit the number of calls.
///
/// A history that is [read from JSON lines](Self::read_lines) may have calls on locks, too.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    calls: Vec<Call>,
    lock_calls: Vec<LockCall>,
    /// The latest time of any invocation or response, in nanoseconds.
    latest: u64,
}

/// A handle to a call that has no response yet. `History::invoke` returns it, and `History::answer`
/// consumes it.
#[derive(PartialEq, Eq, Debug)]
pub struct PendingCall(usize);

/// The error for a call whose response has an earlier timestamp than its invocation.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}: answered before it was invoked; all timestamps must come from the same clock")]
pub struct AnsweredBeforeInvoked(pub Box<Call>);

impl History {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a history from recorded calls. Their order does not matter, only their times: two
    /// calls that share a time are concurrent.
    ///
    /// # Errors
    /// If a call is answered before it is invoked.
    pub fn from_calls(calls: Vec<Call>) -> Result<Self, AnsweredBeforeInvoked> {
        let mut history = Self::new();
        calls.into_iter().try_for_each(|call| history.add(call))?;
        Ok(history)
    }

    /// Adds a recorded call.
    pub(super) fn add(&mut self, call: Call) -> Result<(), AnsweredBeforeInvoked> {
        let answered = call.answer.as_ref().map_or(call.invoked, |answer| answer.at);
        if answered < call.invoked {
            return Err(AnsweredBeforeInvoked(Box::new(call)));
        }
        self.latest = self.latest.max(answered);
        self.calls.push(call);
        Ok(())
    }

    /// Records an invocation, `now` nanoseconds after the beginning of the history. Events with the
    /// same time get timestamps a nanosecond apart, in the order in which they are recorded.
    pub fn invoke(&mut self, client: u64, operation: Operation, now: u64) -> PendingCall {
        let invoked = self.next_timestamp(now);
        self.calls.push(Call { client, operation, invoked, answer: None });
        PendingCall(self.calls.len() - 1)
    }

    /// Records the response to a call of this history.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "taking the pending call away is what keeps it from being answered twice"
    )]
    pub fn answer(&mut self, call: PendingCall, outcome: Outcome, now: u64) {
        let at = self.next_timestamp(now);
        let PendingCall(place) = call;
        self.calls[place].answer = Some(Answer { at, outcome });
    }

    /// Returns all calls that involve no lock, in the order of recording.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    pub(super) fn lock_calls(&self) -> &[LockCall] {
        &self.lock_calls
    }

    /// Returns the timestamp for a new event: `now`, or later if needed to keep the timestamps
    /// strictly increasing.
    fn next_timestamp(&mut self, now: u64) -> u64 {
        self.latest = now.max(self.latest.saturating_add(1));
        self.latest
    }
}

/// The methods of [`History`] that are internal to the workspace, and not part of the public API.
#[ext(HistoryExt)]
pub impl History {
    /// Adds a recorded call on a lock.
    ///
    /// # Errors
    /// If the call is answered before it is invoked.
    fn add_lock_call(&mut self, call: LockCall) -> Result<(), AnsweredBeforeInvoked> {
        let answered = call.answer.as_ref().map_or(call.invoked, |answer| answer.at);
        if answered < call.invoked {
            return Err(AnsweredBeforeInvoked(Box::new(call.on_lock_file())));
        }
        self.latest = self.latest.max(answered);
        self.lock_calls.push(call);
        Ok(())
    }

    /// Returns the total number of calls, on files and on locks.
    fn count(&self) -> usize {
        self.calls.len() + self.lock_calls.len()
    }
}

impl Operation {
    /// Returns the name of the file that the operation is about. That is the current name for a
    /// rename, and the first name for an append to two files.
    pub fn name(&self) -> &str {
        match self {
            Self::Create { name, .. }
            | Self::Append { name, .. }
            | Self::AppendIf { name, .. }
            | Self::AppendBoth { names: [name, _], .. }
            | Self::Read { name }
            | Self::Delete { name }
            | Self::Rename { from: name, .. } => name,
        }
    }

    /// Performs the operation on `files`, which maps names to contents. This is the sequential
    /// specification of the file store: to its clients, a cluster must behave like one such map.
    pub(super) fn perform(&self, files: &mut BTreeMap<String, Vec<u8>>) -> Outcome {
        let exists = files.contains_key(self.name());
        match self {
            Self::Create { replace: false, .. } if exists => return Outcome::NameExists,
            Self::Create { name, content, .. } => {
                files.insert(name.clone(), content.0.to_vec());
            }
            Self::AppendBoth { names, content } => {
                if !names.iter().all(|name| files.contains_key(name)) {
                    return Outcome::NotDone;
                }
                for name in names {
                    files.entry(name.clone()).or_default().extend_from_slice(&content.0);
                }
            }
            // All remaining operations need an existing file.
            _ if !exists => return Outcome::NoSuchFile,
            Self::AppendIf { name, holds, .. } if files[name] != holds.0 => {
                return Outcome::NotDone;
            }
            Self::Append { name, content } | Self::AppendIf { name, content, .. } => {
                files.entry(name.clone()).or_default().extend_from_slice(&content.0);
            }
            Self::Read { name } => return Outcome::Observed(files[name].clone().into()),
            Self::Delete { name } => {
                files.remove(name);
            }
            Self::Rename { from, to } if from == to => {}
            Self::Rename { to, .. } if files.contains_key(to) => return Outcome::NameExists,
            Self::Rename { from, to } => {
                let content = files.remove(from).unwrap_or_default();
                files.insert(to.clone(), content);
            }
        }
        Outcome::Done
    }
}

impl Call {
    /// Returns the outcome, which is `Unknown` if the client received no response.
    pub fn outcome(&self) -> &Outcome {
        self.answer.as_ref().map_or(&Outcome::Unknown, |answer| &answer.outcome)
    }
}

impl From<Vec<u8>> for Content {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Bytes::from(bytes))
    }
}

impl From<&str> for Content {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<Content> for String {
    fn from(content: Content) -> Self {
        content.0.iter().copied().map(char::from).collect()
    }
}

impl TryFrom<String> for Content {
    type Error = std::char::TryFromCharError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.chars().map(u8::try_from).collect::<Result<Vec<_>, _>>().map(Self::from)
    }
}

impl fmt::Display for Content {
    /// Shows the content quoted and escaped. A long content is shown as its length and its end,
    /// where appends are visible.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 48;
        match self.0.len().checked_sub(SHOWN) {
            None | Some(0) => write!(f, "\"{}\"", self.0.escape_ascii()),
            Some(hidden) => {
                let end = self.0[hidden..].escape_ascii();
                write!(f, "{} bytes ending in \"{end}\"", self.0.len())
            }
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { name, content, replace: false } => write!(f, "create {name} {content}"),
            Self::Create { name, content, replace: true } => write!(f, "replace {name} {content}"),
            Self::Append { name, content } => write!(f, "append {name} {content}"),
            Self::AppendIf { name, holds, content } => {
                write!(f, "append {name} {content} if it holds {holds}")
            }
            Self::AppendBoth { names: [one, other], content } => {
                write!(f, "append {one} and {other} {content}")
            }
            Self::Read { name } => write!(f, "read {name}"),
            Self::Delete { name } => write!(f, "delete {name}"),
            Self::Rename { from, to } => write!(f, "rename {from} {to}"),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Observed(content) => write!(f, "saw {content}"),
            Self::NoSuchFile => f.write_str("no such file"),
            Self::NameExists => f.write_str("name exists"),
            Self::NotDone => f.write_str("not done"),
            Self::Unknown => f.write_str("outcome unknown"),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |nanoseconds: u64| nanoseconds as f64 / 1e6;
        let client = self.client;
        let invoked = ms(self.invoked);
        write!(f, "client {client}: {}: {}, {invoked:.6} ms", self.operation, self.outcome())?;
        match &self.answer {
            Some(answer) => write!(f, " to {:.6} ms", ms(answer.at)),
            None => f.write_str(", never answered"),
        }
    }
}
