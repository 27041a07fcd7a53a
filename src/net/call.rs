//! A client calls a server with a [`Request`], and gets a [`Response`] or a [`CallError`]. These
//! types are the same in a sandbox and over TCP.

use bytes::Bytes;
use easy_ext::ext;
use jangada_raft::{Index, Refusal};
use serde::{Deserialize, Serialize};

/// A command or a query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Replicate and apply this command.
    Write(Bytes),
    /// Answer this query.
    Read(Bytes, Consistency),
}

/// How up to date the state that a read sees must be.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
// The snake_case names appear in HTTP query parameters. The native protocol encodes the number of
// the variant instead.
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it began, regardless of any clock
    /// (Raft thesis, section 6.4).
    #[default]
    Linearizable,
    /// The read is linearizable without contacting a majority for each read, provided that no two
    /// servers' clocks drift apart by more than a tenth and none jumps (thesis 6.4.1).
    Lease,
    /// The read sees what the contacted server has applied so far. The answer has the index of that
    /// state.
    Stale,
}

/// The answer to a call that was carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The command's index in the log. For a read, the state had been applied at least up to this
    /// index.
    pub index: Index,
    /// The answer of the state machine.
    pub answer: Bytes,
}

/// Why a call to one server has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum CallError {
    /// The server refused the call: it has no effect, now or later.
    #[error("{0}")]
    Refused(Refusal),
    /// The server is down: the call has no effect, now or later.
    #[error("the server is down")]
    Unreachable,
    /// The server became unreachable, or lost its leadership, after it had received the call: a
    /// write may have been applied, or may still be.
    #[error("outcome unknown")]
    Unknown,
}

/// The methods of [`Request`] that only the other crates of the workspace may use.
#[ext(RequestExt)]
pub impl Request {
    /// Returns the size of the command or query, in bytes.
    fn size(&self) -> usize {
        match self {
            Request::Write(bytes) | Request::Read(bytes, _) => bytes.len(),
        }
    }
}
