//! [`Upkeep`] is the set of hooks that the `StateMachineActor` calls before and after it applies
//! entries. The file store implements them for its background work, such as expiring locks.

use bytes::Bytes;
use jangada_raft::{ChunkId, Entry, Index, Time};

use super::machine::StateMachine;
use crate::messages::call::Reply;
use crate::messages::{Query, StateSummary};

/// Does the work for an in-memory state machine that cannot be part of its replicated state,
/// because the work depends on one server's clock, disk or clients.
///
/// The machine is passed to each call, because restoring a snapshot replaces it.
pub(crate) trait Upkeep {
    /// Decides what is done with a committed command.
    fn treatment_of(&self, command: &Bytes) -> Treatment;

    /// Observes the entry that was just applied. `answer` is complete if an invariant monitor is
    /// running, and may be empty otherwise.
    fn note_applied(
        &mut self,
        machine: &dyn StateMachine,
        index: Index,
        entry: &Entry,
        answer: &Bytes,
    );

    /// Observes the state that was just restored from a snapshot.
    fn note_restored(&mut self, machine: &dyn StateMachine);

    /// Tells the server and its metrics about the state, after a batch of entries or a restore.
    /// Returns how many bytes the machine has freed since it was built, if it counts them.
    fn publish_state(&self, machine: &dyn StateMachine) -> Option<u64>;

    /// Returns a summary of the state for the archive.
    fn summary(&self, machine: &dyn StateMachine) -> Option<StateSummary>;

    /// Decides whether a query gets `answer` now, or is held and answered later. For example, the
    /// query of a client that is waiting for a lock is held.
    ///
    /// Returns `None` if the query is held. Otherwise returns the query's reply channel, to which
    /// the caller then sends `answer`.
    fn hold_query(
        &mut self,
        machine: &dyn StateMachine,
        query: Query,
        answer: &Bytes,
    ) -> Option<Reply>;

    /// Proposes the commands that are due, and answers the held queries that are due. Returns the
    /// latest time at which it must be called again.
    fn run_due(&mut self, machine: &dyn StateMachine) -> Option<Time>;

    /// Returns whether a command would remove anything from the state as it is now.
    fn would_remove(&self, machine: &dyn StateMachine, command: &Bytes) -> bool;

    /// Tells the machine to continue without a lost chunk. Only a machine that has an `Upkeep` can
    /// do that.
    fn note_lost_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId);

    /// Tells the machine that a chunk may be readable again.
    fn note_repaired_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId);

    /// Returns the bytes of a chunk that cannot be read, if the machine has them elsewhere.
    fn find_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId) -> Option<Bytes>;
}

/// What the actor does with a committed command.
pub(crate) enum Treatment {
    Apply,
    /// Apply the command, but record no event, because commands of its kind are too frequent.
    ApplyQuietly,
    /// Apply this command instead. Only a deliberate bug of `jangada-museum` asks for that.
    ApplyInstead(Bytes),
    /// Skip the entry, as if it contained no command.
    Skip,
}
