//! The hooks that the `StateMachineActor` calls before and after it applies entries. The file store
//! implements them.

use bytes::Bytes;
use jangada_raft::{ChunkId, Entry, Index, Time};

use super::machine::StateMachine;
use crate::messages::call::Reply;
use crate::messages::{Query, StateSummary};

/// Does the work for a machine in memory that cannot be part of its replicated state, because it
/// depends on one server's clock, disk or clients.
///
/// The machine is passed to each call, because restoring a snapshot replaces it.
pub(crate) trait Upkeep {
    /// Decides what is done with a committed command.
    fn treatment_of(&self, command: &Bytes) -> Treatment;

    /// Observes the entry that was just applied. The answer may be empty unless there is a monitor.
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

    /// Sums up the state for an archive.
    fn summary(&self, machine: &dyn StateMachine) -> Option<StateSummary>;

    /// Keeps a query in order to answer it later, or returns the reply that gets `answer` now.
    fn hold_query(
        &mut self,
        machine: &dyn StateMachine,
        query: Query,
        answer: &Bytes,
    ) -> Option<Reply>;

    /// Proposes the commands and answers the held queries whose time has come. Returns when to call
    /// it again at the latest.
    fn run_due(&mut self, machine: &dyn StateMachine) -> Option<Time>;

    /// Whether a command would remove anything from the state as it is now.
    fn would_remove(&self, machine: &dyn StateMachine, command: &Bytes) -> bool;

    /// Tells the machine to go on without a chunk. Only a machine with an upkeep can do that.
    fn note_lost_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId);

    /// Tells the machine to read a chunk again when it needs it.
    fn note_repaired_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId);

    /// Returns the bytes of a chunk that cannot be read, if the machine has them elsewhere.
    fn find_chunk(&self, machine: &dyn StateMachine, chunk: ChunkId) -> Option<Bytes>;
}

/// What the actor does with a committed command.
pub(crate) enum Treatment {
    Apply,
    /// It applies the command, but records no event: there are too many of its kind.
    ApplyQuietly,
    /// It applies this command in its place. Only a bug of the museum asks for that.
    ApplyInstead(Bytes),
    /// It passes the entry as if that had no command.
    Skip,
}
