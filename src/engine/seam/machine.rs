//! A replicated state machine implements these traits: [`StateMachine`] applies commands and serves
//! queries, and [`StateSnapshot`] and [`StateRestorer`] save and rebuild its state.
//!
//! Commands, queries and responses are plain bytes here. The file store implements these traits in
//! `files/store.rs`, and the crate `jangada-machine` builds typed state machines on them.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use jangada_files::FileStore;
use jangada_raft::{ChunkId, Index, Time};
use jangada_storage::{ChunkReader, MAX_CHUNK_BYTES};

use super::controls::MachineControls;
use super::disk::MachineOpener;

/// The replicated state: a deterministic function of the commands applied to it. The same commands
/// must lead every server to the same state and the same answers, so nothing may depend on what
/// differs between servers, such as clocks, random numbers or the order of a hash map.
///
/// ```
/// use bytes::Bytes;
/// use jangada_engine::{ClockKind, Sandbox, SandboxOptions, StateMachine, run};
/// use jangada_raft::Index;
///
/// #[derive(Default)]
/// struct Count(u64);
///
/// impl StateMachine for Count {
///     fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
///         self.0 += 1;
///         self.0.to_string().into()
///     }
///
///     fn query(&self, _: &Bytes) -> Bytes {
///         self.0.to_string().into()
///     }
///
///     fn digest(&self) -> [u8; 32] {
///         blake3::hash(&self.0.to_le_bytes()).into()
///     }
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// run(ClockKind::Virtual, async {
///     let sandbox = Sandbox::start(SandboxOptions::default().with_state_machine(Count::default))?;
///     let client = sandbox.state_machine_client();
///     assert_eq!(client.propose("any command".into()).await?.answer, "1");
///     Ok(())
/// })?
/// # }
/// ```
///
/// `examples/own_machine.rs` has a state machine that takes snapshots, and that applies a command
/// once however often it is proposed. Recognising duplicates is up to the state machine; the file
/// store does it with sessions.
///
/// **It shares a thread with its server.** Commands are applied for up to 20 ms at a time, during
/// which no heartbeat is sent, so a command should take microseconds, and so should a query. As
/// long as the commands of a batch are that fast, the server checks the 20 ms limit only after
/// every 32nd command, and after each one that reads a snapshot chunk from the disk. A command that
/// takes longer can be [prepared](Self::prepare).
///
/// **A panic ends the server.** A command that panics ends every server, and does so again after
/// each restart. A query that panics ends one server after another, as its client retries it. A
/// sandbox reports a panic as a [`violation`](crate::Sandbox::violation), and a server in its own
/// process as an [`EventKind::Violated`](crate::EventKind::Violated).
///
/// **If the servers' states differ**, a test in a sandbox detects that from their answers, and from
/// the digests that [`wait_for_agreement`](crate::Sandbox::wait_for_agreement) compares. In a
/// cluster of processes, only a [`state_hash`](Self::state_hash) reveals it.
pub trait StateMachine: 'static {
    /// Returns the machine's [name](jangada_raft::MachineName), which is used to refuse the data
    /// directories, servers and clients of other machines. A machine without a name refuses those
    /// of the file store and of named machines, but cannot be told apart from other unnamed
    /// machines.
    fn name(&self) -> Option<&str> {
        None
    }

    /// Applies the command at `index` of the log, and returns the answer. Invalid commands are
    /// answered, too. If an answer has more than 6 MiB, a client in another process may learn only
    /// that the outcome is unknown.
    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes;

    /// Prepares for the next command, at `index`, so that applying it will be fast. Each call does
    /// one slice of the slow work in advance, and returns whether more work remains.
    ///
    /// The server calls this repeatedly, and does other work in between. A call may take a few
    /// milliseconds, and must have no visible effect.
    fn prepare(&mut self, _index: Index, _command: &Bytes) -> bool {
        false
    }

    /// Like [`apply`](Self::apply), for when nobody needs the answer: on every server but the one
    /// that the client has called.
    fn apply_without_reply(&mut self, index: Index, command: &Bytes) {
        self.apply(index, command);
    }

    /// Answers a query from the current state. An answer of more than 6 MiB is refused as [too
    /// large](jangada_raft::Refusal::TooLarge).
    fn query(&self, query: &Bytes) -> Bytes;

    /// Returns a digest of the state, which must be equal if and only if the states are equal.
    /// Sandboxes use it to compare their servers.
    fn digest(&self) -> [u8; 32];

    /// Returns the session and the serial number of the request that the last `apply` carried out.
    /// Returns `None` if:
    ///
    /// - the request was a duplicate, and was answered from the session table;
    /// - the request was refused;
    /// - the machine has no sessions.
    fn last_executed(&self) -> Option<(u64, u64)> {
        None
    }

    /// Returns a hash of the state that is kept up to date by every command, if there is one.
    /// Servers compare their hashes, and one that differs from the majority is taken out of
    /// service.
    fn state_hash(&self) -> Option<u64> {
        None
    }

    /// Returns the number of files in the state and their total size in bytes, for the metrics.
    /// When the size has dropped a lot, the server takes snapshots to free the disk space.
    fn size(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Describes a command in a few words, for people. By default, that is its size.
    fn describe(&self, command: &Bytes) -> String {
        format!("a command of {} B", command.len())
    }

    /// Returns whether an answer of [`apply`](Self::apply) is a refusal. This is shown to people.
    fn is_refusal(&self, _answer: &Bytes) -> bool {
        false
    }

    /// Returns a function that recognises the commands that free disk space, or are needed before
    /// one that does. When disks are full, only these are accepted.
    fn makes_room(&self) -> fn(&Bytes) -> bool {
        |_| false
    }

    /// Returns the controls through which the server consults this machine without waiting for it.
    /// A server calls this once, before any restore.
    #[doc(hidden)]
    fn controls(&self) -> Option<Arc<dyn MachineControls>> {
        None
    }

    /// Called for an entry that is not a command, in place of [`apply`](Self::apply).
    fn skip(&mut self, _index: Index) {}

    /// Returns the current state, unaffected by later commands. Must be cheap, however large the
    /// state is. Without this and [`restore`](Self::restore), logs are never compacted.
    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        None
    }

    /// Like [`snapshot`](Self::snapshot), for a storage that supports lists (chunks that refer to
    /// other chunks). A list should have `length` IDs on average.
    #[doc(hidden)]
    fn snapshot_with_lists(&self, _length: usize) -> Option<Box<dyn StateSnapshot>> {
        self.snapshot()
    }

    /// Frees part of this machine's memory after a restored machine has replaced it. Returns
    /// whether more remains to be freed.
    #[doc(hidden)]
    fn dismantle(&mut self) -> bool {
        false
    }

    /// Does one slice of the cleanup after a snapshot has become durable, and returns whether more
    /// work remains. For example, the machine can drop data from memory that it can now read from
    /// the snapshot's chunks.
    ///
    /// The server calls this repeatedly, like [`prepare`](Self::prepare), and finishes the cleanup
    /// before it takes the next snapshot.
    fn release(&mut self) -> bool {
        false
    }

    /// Begins to restore a new state from a snapshot. The current state does not change.
    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        None
    }

    /// Sets the reader for the chunks of durable snapshots: the latest one that was taken or
    /// restored, and the one before it.
    ///
    /// The server calls this only once, so [`restore`](Self::restore) must pass the reader on to
    /// the new state machine. If a chunk cannot be read, the server discards this state machine,
    /// and restores a new one when it has the chunk again.
    fn set_chunk_reader(&mut self, _chunks: Box<dyn ChunkReader>) {}

    /// Notifies the machine that no snapshot contains the data removed up to `index` any more. A
    /// machine that keeps a history can then forget that data, too.
    fn prune_removed(&mut self, _index: Index) {}

    /// Returns the chunks that must be kept until the next call, even if no snapshot contains them:
    /// those of deleted data that is still being read. This is called for each snapshot, and every
    /// ten seconds while it returns any chunks.
    fn chunks_in_use(&mut self, _now: Time) -> BTreeSet<ChunkId> {
        BTreeSet::new()
    }

    /// Returns the file store, if this is one. Its server then expires its locks.
    #[doc(hidden)]
    fn file_store(&self) -> Option<&FileStore> {
        None
    }

    /// Returns how to open the machine, if it keeps its state on disk. A server then uses this
    /// value only for what needs no state, such as describing a command.
    #[doc(hidden)]
    fn opener(&self) -> Option<Arc<dyn MachineOpener>> {
        None
    }
}

/// Builds an empty state machine for a server that is starting.
pub type StateMachineFactory = Rc<dyn Fn() -> Box<dyn StateMachine>>;

/// An immutable state, as a sequence of chunks. [`Bytes`] implements this trait, for a state that
/// is small enough to be serialized at once.
pub trait StateSnapshot {
    /// Does one slice of the slow work for the next chunk in advance, and returns whether more work
    /// remains. The server calls this repeatedly before each chunk, and does other work in between.
    fn prepare(&mut self) -> bool {
        false
    }

    /// Returns the next chunk: the blake3 hash of its bytes, and the bytes, at most 1 MiB; `None`
    /// after the last chunk. Equal states must have equal chunks, and similar states should have
    /// many in common: a chunk that exists already is neither stored nor sent again. A chunk that
    /// the previous snapshot contains may come without its bytes.
    ///
    /// A chunk with a wrong hash is rejected by other servers, and cannot be read back from a real
    /// disk. A chunk that is much larger than 1 MiB does not fit into a message. With debug
    /// assertions, either mistake causes a panic.
    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)>;

    /// Called when the snapshot is durable, with all chunks that were returned.
    fn mark_durable(self: Box<Self>) {}
}

/// Splits the bytes into chunks, from the front.
impl StateSnapshot for Bytes {
    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        let length = self.len().min(MAX_CHUNK_BYTES);
        if length == 0 {
            return None;
        }
        let chunk = self.split_to(length);
        Some((ChunkId(blake3::hash(&chunk).into()), Some(chunk)))
    }
}

/// Rebuilds a state from the chunks of a snapshot.
pub trait StateRestorer {
    /// Adds the next chunk without its bytes, if they are not needed now and can be read from the
    /// [chunk reader](StateMachine::set_chunk_reader) later. Returns whether it was added;
    /// otherwise the chunk is passed to [`feed`](Self::feed). By default, no chunk is skipped.
    ///
    /// # Errors
    /// If it cannot be the next chunk, with the reason.
    fn skip(&mut self, _id: ChunkId) -> Result<bool, String> {
        Ok(false)
    }

    /// Adds the next chunk of the snapshot. `id` is the hash of the bytes in `chunk`.
    ///
    /// # Errors
    /// If it cannot be the next chunk, with the reason.
    fn feed(&mut self, id: ChunkId, chunk: &Bytes) -> Result<(), String>;

    /// Returns the state machine as of the entry at `index`.
    ///
    /// # Errors
    /// If these were not all the chunks of one snapshot, with the reason.
    fn finish(self: Box<Self>, index: Index) -> Result<Box<dyn StateMachine>, String>;
}

/// Takes a snapshot of a state machine, but only if the machine can also restore one. Without that
/// check, no server could restart once its log was compacted.
pub(crate) fn restorable_snapshot(
    machine: &dyn StateMachine,
    list_length: Option<usize>,
) -> Option<Box<dyn StateSnapshot>> {
    // This only tests whether the machine supports restoring. The restorer is dropped unused.
    machine.restore()?;
    match list_length {
        Some(length) => machine.snapshot_with_lists(length),
        None => machine.snapshot(),
    }
}
