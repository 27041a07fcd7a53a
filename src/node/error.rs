//! [`NodeError`] tells why a node has not started, has ended, or has not done what an operator
//! asked. This module also rewords the errors of the underlying server for the author of a state
//! machine.

use jangada_host::internal::Missed;
use jangada_host::{ConfigError, ServerError};
use jangada_storage::StorageError;

use crate::replay_check::NEW_RULE;

/// An error from starting, running, connecting to or administering a node. Commands and queries
/// fail with an [`Error`](crate::Error).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// An argument or a setting is invalid. Trying again does not help.
    #[error("{0}")]
    Invalid(String),
    /// The node cannot use its data directory, its certificates or one of its addresses.
    #[error("the node cannot start: {0}")]
    Start(String),
    /// The node has stopped because of a failure: its state machine panicked, its disk failed, or
    /// its state differs from what was acknowledged to clients, or from the other nodes' state.
    #[error("the node has failed: {0}")]
    Failed(String),
    /// No node has accepted a [client](crate::connect).
    #[error("cannot connect to any node: {0}")]
    Unreachable(String),
    /// The node was stopped. A change that it had asked for may still be made.
    #[error("the node was stopped")]
    Stopped,
    /// The operation had no effect: the members, the leader, the version and the state are
    /// unchanged, and no backup was written.
    #[error("not done: {0}")]
    Refused(String),
    /// The change has begun, or may have, and may still be completed. It is safe to retry.
    #[error("not complete: {0}. The operation may still complete")]
    Unfinished(String),
}

impl NodeError {
    /// Converts the error of a server that ended before it had started.
    pub(crate) fn of_start(error: ServerError) -> Self {
        match error {
            ServerError::Config(error) => error.into(),
            ServerError::Http { address, error } => Self::Start(format!(
                "its admin port cannot listen at {address}: {error}; choose another with \
                 `.admin(..)`, or any free one with port 0"
            )),
            error => Self::Start(reason(error)),
        }
    }

    /// Converts the error of a server that ended after it had started.
    pub(crate) fn of_failure(error: ServerError) -> Self {
        Self::Failed(reason(error))
    }
}

/// Describes the cause of a server's failure. Unlike the error's own text, the description does not
/// say that the server is stopping.
fn reason(error: ServerError) -> String {
    match error {
        ServerError::Assertion(why) => why,
        ServerError::Storage { ref data, error: ref cause, .. } => match &**cause {
            StorageError::Machine(why) => why.clone(),
            StorageError::Diverged(index) => format!(
                "from entry {index} on, its state differs from that of the other nodes. If the \
                 nodes run different binaries, one of them has changed a rule without a version: \
                 restart this node with the binary of the nodes that are still running. \
                 {NEW_RULE}. Otherwise `apply` or `migrate` is not deterministic, or this node's \
                 data is corrupted: restart the node. If it fails again, start it with an empty \
                 directory in place of {}",
                data.display()
            ),
            _ => error.to_string(),
        },
        error => error.to_string(),
    }
}

#[doc(hidden)]
impl From<ConfigError> for NodeError {
    fn from(error: ConfigError) -> Self {
        Self::Invalid(error.to_string())
    }
}

#[doc(hidden)]
impl From<Missed> for NodeError {
    fn from(missed: Missed) -> Self {
        match missed {
            Missed::Refused(why) => Self::Refused(why),
            Missed::Unfinished(why) => Self::Unfinished(why),
        }
    }
}
