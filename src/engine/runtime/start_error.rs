//! A [`StartError`] says why a sandbox or a replica cannot start.

use jangada_raft::TimingError;
use jangada_raft::internal::MAX_MEMBERS;

/// Why a [`Sandbox`](crate::sandbox::Sandbox) or a [`Replica`](crate::Replica) was not started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The timings are inconsistent.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// A sandbox cannot have this many servers.
    #[error("a sandbox can have 1 to {most} servers, not {0}", most = MAX_MEMBERS)]
    Servers(u64),
    /// The calling thread cannot run actors. Tokio reveals that only by panicking, so a program
    /// built with `panic = "abort"` aborts instead of getting this error.
    #[error(
        "servers are actors, which an ordinary tokio task cannot run: start them inside \
         `LocalSet::run_until`, or inside `actors::run` on a thread of its own"
    )]
    NoLocalSet,
    /// The state machine has an invalid [name](crate::StateMachine::name).
    #[error("{name:?} is not valid: {why}")]
    #[non_exhaustive]
    MachineName {
        /// The name.
        name: String,
        /// What is wrong with it.
        why: jangada_raft::InvalidMachineName,
    },
    /// The disk belongs to another state machine.
    #[error(transparent)]
    Machine(#[from] jangada_storage::MachineMismatch),
}
