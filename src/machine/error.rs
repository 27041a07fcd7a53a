//! Every call of a client fails with the same error type, which tells the caller why, and whether
//! the command may have been applied nonetheless.
//!
//! Users' scenario files match the text of these errors, with `expect refused because`. So once a
//! message has been released, do not reword it; only append to it.

use jangada_engine::{NotDone, RequestError};
use jangada_raft::Refusal;

/// The maximum size of an encoded command, reply, query or answer: 4 MiB minus 1 KiB.
pub const MAX_VALUE_BYTES: usize = (4 << 20) - 1024;

/// Why a command or a query failed. A command was not applied and will not be, unless
/// [`may_have_applied`](Self::may_have_applied) says otherwise.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster did not accept the request within the timeout.
    #[error("not done: {0}{hint}", hint = hint(.0))]
    NotDone(NotDone),
    /// The command may have been applied once, or may still be. Proposing it again counts as a new
    /// command, so it could take effect twice.
    #[error("{}", RequestError::Unknown)]
    Unknown,
    /// The command was applied, or the query answered, but the result cannot be delivered.
    #[error("done, but the result is lost: {0}")]
    ResultLost(String),
    /// The node or the sandbox of this client has stopped.
    #[error("not done: the node of this client has stopped")]
    Stopped,
    /// The command or query has more than [`MAX_VALUE_BYTES`].
    #[error("not done: it has {bytes} bytes, and the limit is {MAX_VALUE_BYTES}: split it")]
    #[non_exhaustive]
    TooLarge {
        /// The encoded size of the command or query.
        bytes: usize,
    },
    /// postcard cannot serialize or deserialize the command or query.
    #[error("not done: postcard cannot write it and read it back: {0}")]
    Unsupported(String),
    /// The server cannot read the command or query, or the active version does not support it.
    #[error(
        "not done: the cluster does not know it yet: run this version of the program on all servers, \
         and then raise the version in force"
    )]
    NotUnderstood,
    /// The state machine has panicked while it answered the query, with this message. The node
    /// keeps running.
    #[error("not done: the query has panicked: {0}")]
    Panicked(String),
    /// A [`DiskMachine`](crate::DiskMachine) has returned this error for the query. The node keeps
    /// running.
    #[error("not done: the query has failed: {0}")]
    QueryFailed(String),
    /// The responses come from a different state machine than the client's. If a server announces
    /// the name of its state machine in advance, the client detects the mismatch earlier, and the
    /// error is [`NotDone::OtherMachine`] instead.
    #[error("not done: the cluster does not run the machine `{expected}`: check its addresses")]
    #[non_exhaustive]
    WrongMachine {
        /// The state machine of this client.
        expected: &'static str,
    },
    /// A [watch](crate::Watch) needs a change that no server has any more, or the state was
    /// replaced.
    #[error(
        "the watch is at entry {next}, but the history of the servers begins at entry {oldest}: read \
         the state with `query_with_index` and watch from the next index, or watch from {oldest} and \
         miss the changes before it"
    )]
    #[non_exhaustive]
    Behind {
        /// The entry that the watch has reached.
        next: u64,
        /// The earliest entry from which a watch was possible.
        oldest: u64,
    },
    /// A blocking call was made on the thread that would have to answer it.
    #[error(
        "not done: a blocking call on the server's own thread would deadlock: use `.await` there"
    )]
    WouldDeadlock,
}

impl Error {
    /// Returns whether the command was applied, may have been, or may still be.
    pub fn may_have_applied(&self) -> bool {
        matches!(self, Self::Unknown | Self::ResultLost(_))
    }
}

/// Returns the message of an application's error, followed by the messages of its causes. A cause
/// is left out if the text already contains its message.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.map(ToString::to_string).fold(error.to_string(), |text, cause| {
        if text.contains(&cause) { text } else { format!("{text}: {cause}") }
    })
}

/// Returns a hint to append to the message of a `Busy` refusal, or "" for any other reason. That
/// message mentions only overload, but a server that does not serve yet sends the same refusal.
fn hint(reason: &NotDone) -> &'static str {
    match reason {
        NotDone::Refused { refusal: Refusal::Busy, .. } => {
            ", or the node does not serve yet (its `/readyz` endpoint says why)"
        }
        _ => "",
    }
}
