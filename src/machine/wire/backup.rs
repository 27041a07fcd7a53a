//! An import is a series of log entries, and both imports and exports also send queries to single
//! servers. This module defines those messages and their encoding:
//!
//! ```text
//! entry  = 0x7f, 2, 8, id, step
//! query  = 0x7f, 1, 8, question
//! answer = an outcome that is done, with one item: a result, whose error is a reason
//! ```
//!
//! Everything after the first three bytes is encoded by postcard. The ID of an import is a session
//! that was opened for it. A binary of release 0.1.0 (2026-12-26) answers the queries with "not
//! understood".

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
    /// Begins the import, and abandons any earlier one.
    Begin {
        description: Bytes,
        replace: bool,
    },
    /// Adds bytes of the snapshot. An empty part is a keepalive, which shows that the sender is
    /// still there.
    Part {
        offset: u64,
        bytes: Bytes,
    },
    /// Says that the snapshot is complete.
    Seal,
    /// Replaces the state. Its result is an [`Imported`](crate::backup::Imported).
    Finish,
    Abandon,
}

/// A query for one server.
#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    /// Asks whether the server would accept a backup with this description.
    Examine {
        description: Bytes,
        replace: bool,
    },
    /// Asks whether the server has built the state of this import. The answer is an error if it
    /// never will.
    IsReady(u64),
    /// Asks for the ID of the import in progress and the index of its latest entry, if there is an
    /// import.
    Progress,
    /// Begins an export, which replaces any export in progress. The answer is the backup's
    /// description.
    BeginExport,
    /// Asks for the next chunk of the export. After the last chunk, the answer is `None`.
    NextChunk,
    EndExport,
    /// Asks the server to update this description with the parts of types that it has discovered in
    /// the state since the export began. The answer is `None` until the first chunk is ready.
    Describe(Bytes),
    /// Asks whether the server makes `Context::index` jump at an import. Release 0.1.1 does not
    /// understand the question.
    Renumbers,
}

impl Step {
    pub(crate) fn entry(&self, id: u64) -> Bytes {
        encode(ENTRY, &(id, self))
    }

    pub(crate) fn parse(entry: &[u8]) -> Option<(u64, Self)> {
        value::decode(entry.strip_prefix(&ENTRY)?).ok()
    }
}

impl Question {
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

/// Whether an entry has the prefix of an import's step.
#[inline]
pub(crate) fn is_of_import(entry: &[u8]) -> bool {
    entry.starts_with(&ENTRY)
}

/// Whether an entry is a step that this program understands.
pub(crate) fn is_step(entry: &[u8]) -> bool {
    Step::parse(entry).is_some()
}

/// Says what an entry does, if it is a step.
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
