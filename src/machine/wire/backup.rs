//! This module defines the messages that export a backup of a custom state machine, and import
//! one. An import is a series of log entries, each with one `Step`. Both imports and exports also
//! send queries to single servers, each with one `Question`. The encoding is:
//!
//! ```text
//! entry  = 0x7f, 2, 8, id, step
//! query  = 0x7f, 1, 8, question
//! answer = an outcome that is done, with one item: a result, whose error is a reason
//! ```
//!
//! Everything after the first three bytes is encoded by postcard. `id` identifies the import: it is
//! the ID of a client session that was opened for the import. An answer is an `Outcome::Done` whose
//! only item is a `Result<T, String>`. A binary of release 0.1.0 (2026-12-26) answers the queries
//! with "not understood".
//!
//! A backup's *description* is JSON with the name, the version and the serde schemas of its state
//! machine. Servers use it to check that they can read the backup.

use bytes::Bytes;
use jangada_raft::Index;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::value;
use crate::wire::{self, Item, Outcome};

const ENTRY: [u8; 3] = [0x7f, 2, 8];
const QUERY: [u8; 3] = [0x7f, 1, 8];

/// A log entry of an import. Each step is idempotent, so it can be retried.
#[derive(Serialize, Deserialize)]
pub(crate) enum Step {
    /// Begins the import, and abandons any earlier one. Unless `replace` is set, it is refused if
    /// the state machine has already been given commands or a backup.
    Begin { description: Bytes, replace: bool },
    /// Adds bytes of the snapshot. An empty part is a keepalive, which shows that the sender is
    /// still there.
    Part { offset: u64, bytes: Bytes },
    /// Says that the snapshot is complete.
    Seal,
    /// Replaces the state by the imported state. The result of this step is an
    /// [`Imported`](crate::backup::Imported).
    Finish,
    /// Cancels the import.
    Abandon,
}

/// A query for one server.
#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    /// Asks whether the server would accept a backup with this description.
    Examine { description: Bytes, replace: bool },
    /// Asks whether the server has built the imported state for the import with this ID. The answer
    /// is an error if the server cannot build that state.
    IsReady(u64),
    /// Asks for the ID of the import in progress and the index of its latest entry, if there is an
    /// import.
    Progress,
    /// Begins an export, which replaces any export in progress. The answer is the backup's
    /// description.
    BeginExport,
    /// Asks for the next chunk of the export. After the last chunk, the answer is `None`.
    NextChunk,
    /// Ends the export in progress.
    EndExport,
    /// Asks the server to complete the schemas in this description. The server discovers some parts
    /// of a schema only from the values that it meets while it encodes the state for the export.
    /// The answer is therefore `None` until the first chunk is ready.
    Describe(Bytes),
    /// Asks whether the server makes `Context::index` jump ahead at an import. The jump keeps the
    /// application from seeing an index of the backed-up cluster again. Release 0.1.1 makes no such
    /// jump, and does not understand this question. So any answer means yes.
    Renumbers,
}

impl Step {
    /// Encodes this step as a log entry of the import `id`.
    pub(crate) fn entry(&self, id: u64) -> Bytes {
        encode(ENTRY, &(id, self))
    }

    /// Decodes a log entry into the ID of its import and its step. Returns `None` if the entry is
    /// not a valid step.
    pub(crate) fn parse(entry: &[u8]) -> Option<(u64, Self)> {
        value::decode(entry.strip_prefix(&ENTRY)?).ok()
    }
}

impl Question {
    /// Encodes this question as a query.
    pub(crate) fn query(&self) -> Bytes {
        encode(QUERY, self)
    }

    #[inline]
    pub(crate) fn parse(query: &[u8]) -> Option<Self> {
        value::decode(query.strip_prefix(&QUERY)?).ok()
    }
}

fn encode(head: [u8; 3], message: &impl Serialize) -> Bytes {
    let mut bytes = head.to_vec();
    value::append(message, &mut bytes).expect("invariant: postcard can write numbers and bytes");
    bytes.into()
}

/// Returns whether an entry has the prefix of an import's step. The rest may still be malformed.
#[inline]
pub(crate) fn is_of_import(entry: &[u8]) -> bool {
    entry.starts_with(&ENTRY)
}

/// Returns whether an entry is a step that this binary can decode.
pub(crate) fn is_step(entry: &[u8]) -> bool {
    Step::parse(entry).is_some()
}

/// Describes an entry in a few words. Returns `None` if the entry is not a step of an import.
pub(crate) fn describe_step(entry: &[u8]) -> Option<&'static str> {
    let (_, step) = Step::parse(entry)?;
    Some(match step {
        Step::Begin { .. } => "begin an import",
        Step::Part { .. } | Step::Seal => "a part of an import",
        Step::Finish => "finish an import",
        Step::Abandon => "abandon an import",
    })
}

/// Encodes the answer to a question.
pub(crate) fn answer<T: Serialize>(result: &Result<T, String>) -> Bytes {
    let mut outcome = Vec::new();
    // A query has no log entry, so its outcome has the index 0.
    Outcome::done(Index(0)).put(&mut outcome);
    wire::put_result(result, &mut outcome);
    outcome.into()
}

/// Decodes the answer to a question. Returns `None` if the server has not understood the question.
pub(crate) fn parse_answer<T: DeserializeOwned>(answer: &[u8]) -> Option<Result<T, String>> {
    let Outcome::Done { mut results, .. } = Outcome::parse(answer)? else { return None };
    let Item::Value(result) = results.next()? else { return None };
    value::decode(result).ok()
}
