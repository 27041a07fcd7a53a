//! This module is the interface to a state machine that may block, such as one that keeps its state
//! on disk. The [`StateMachineActor`](crate::state_machine::StateMachineActor) decides what the
//! state machine does next, and gives that as a *job* to a *worker*. The worker runs on its own
//! thread, or inline in a sandbox.
//!
//! To *commit* means here to make the machine's state durable in its directory, which is unrelated
//! to Raft's commit. The log and its snapshot still contain the whole state. The directory can
//! therefore lag behind or be lost, and is committed only periodically.
//!
//! To *export* is to read the committed state as the chunks of a snapshot, and to *import* is to
//! build a state from such chunks.

mod home;
mod resources;
mod worker;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada_raft::{Entry, Index, Payload};
use uuid::Uuid;

use super::controls::Gate;
pub(crate) use home::{MachineHome, Runner, SandboxHome};
pub use resources::{Spawner, TemporaryFile, spawn_thread};
pub(crate) use worker::{Job, Report, Worker};

/// Opens a state machine on the thread that is going to use it. An error, here and in
/// [`OpenMachine`], stops the server, and its text is given as the reason.
pub trait MachineOpener: Send + Sync {
    /// Opens the machine that is stored in `directory`, or creates an empty machine there.
    /// `cluster` identifies the server's cluster.
    fn open(&self, directory: &Path, cluster: Uuid) -> Result<Box<dyn OpenMachine>, String>;

    /// Creates a temporary directory for a server in a sandbox. Dropping the returned value removes
    /// the directory.
    fn temporary_directory(&self) -> Result<Box<dyn AsRef<Path>>, String>;

    /// Returns the gate that keeps the server from serving until its state is verified, if there is
    /// one.
    fn gate(&self) -> Option<Arc<dyn Gate>> {
        None
    }
}

/// An open on-disk state machine. If a method fails, the machine is dropped. A failed export is the
/// exception, because it leaves the state intact.
pub trait OpenMachine {
    /// Returns the checkpoint of the last commit.
    fn checkpoint(&self) -> Checkpoint;

    /// Applies a committed command, like [`StateMachine::apply`](crate::StateMachine::apply).
    fn apply(&mut self, index: Index, command: &Bytes) -> Result<Bytes, String>;

    /// Returns the session and the serial number of the request that the last `apply` carried out,
    /// like [`StateMachine::last_executed`](crate::StateMachine::last_executed).
    fn last_executed(&self) -> Option<(u64, u64)>;

    /// Returns a hash that is cheap to get, and that differs between servers whose responses have
    /// differed.
    fn state_hash(&self) -> u64;

    /// Returns a hash of the entire current state, if the machine supports that. This may be slow.
    fn whole_hash(&self) -> Option<u64> {
        None
    }

    /// Verifies the state, which has applied the log up to `applied`. This is called between two
    /// jobs, after the server's host has asked for it with `request_state_check`.
    fn check_state(&mut self, _applied: Index) -> Result<(), String> {
        Ok(())
    }

    /// Compares a state that is being rebuilt, and has applied the log up to `applied`, with the
    /// old state that it will replace.
    fn compare_rebuild(&mut self, _applied: Index) -> Result<Rebuild, String> {
        Ok(Rebuild::Done)
    }

    /// Commits the state as of `applied`, and begins a *scan*, which hashes all of its records.
    fn begin_scan(&mut self, _applied: Index) -> Result<(), String> {
        Ok(())
    }

    /// Continues the scan for a few milliseconds. Returns:
    ///
    /// - `Some(Ok(None))` while records remain;
    /// - `Some(Ok(Some(hash)))` when all records are hashed;
    /// - `Some(Err(reason))` if the scan has failed, which does not affect the machine;
    /// - `None` if there is no scan any more, because the state was replaced.
    fn continue_scan(&self) -> Option<Result<Option<u64>, String>> {
        None
    }

    /// Records that the state differs from that of the other servers, so that the next start sets
    /// this state aside and rebuilds it.
    fn mark_diverged(&mut self) {}

    /// Returns whether the applied entries may be made durable now.
    fn may_commit(&self) -> bool {
        true
    }

    /// Called before the machine is dropped, unless it has failed.
    fn close(&mut self) {}

    /// Returns a digest that is derived from `state_hash`. It does not hash the whole state,
    /// because that would need a commit, and committing merely to inspect a sandbox would change
    /// its run.
    fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.state_hash().to_le_bytes()).into()
    }

    /// Answers a query, like [`StateMachine::query`](crate::StateMachine::query).
    fn query(&self, query: &Bytes) -> Result<Bytes, String>;

    /// Begins a [long query](super::controls::MachineControls::is_long), which another thread
    /// completes.
    fn detach_query(&self, query: &Bytes) -> Result<DetachedQuery, String>;

    /// Makes the applied or imported state durable, atomically with the checkpoint.
    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String>;

    /// Returns the chunks of the state that was just committed. Later changes do not affect them.
    fn export(&self) -> Result<ExportedChunks, String>;

    /// Returns the chunks that a sandbox hashes in order to compare the states of its servers. The
    /// default is the export. A machine must override this if equal states can have different
    /// exports.
    fn compared_export(&self) -> Result<ExportedChunks, String> {
        self.export()
    }

    /// Replaces the machine by an empty one.
    fn clear(self: Box<Self>) -> Result<Box<dyn OpenMachine>, String>;

    /// Imports the next chunk of an export. The machine must have been empty before the first
    /// chunk. If it is reopened before the next commit, it is empty again.
    fn import(&mut self, chunk: &Bytes) -> Result<(), String>;
}

/// A function that completes a long query and returns the answer. It does not use the machine, so
/// it can run on another thread.
pub type DetachedQuery = Box<dyn FnOnce() -> Bytes + Send>;

/// How a state that is rebuilt from the log compares with the one that it is to replace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rebuild {
    /// The states are equal, or there is nothing to compare.
    Done,
    /// The states can be compared once this entry is applied.
    Awaits(Index),
    /// The states differ after this entry.
    Differs(Index),
}

/// The chunks of a snapshot, of at most 1 MiB each. An empty chunk means that another thread is
/// still producing the next one. The reader then lets the machine do other work, and asks again
/// after [`EXPORT_PAUSE`].
pub type ExportedChunks = Box<dyn Iterator<Item = Result<Bytes, String>>>;

/// How long the reader of [`ExportedChunks`] waits after an empty chunk.
pub const EXPORT_PAUSE: Duration = Duration::from_millis(10);

/// How much of the log a machine has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// The last applied entry.
    pub index: Index,
    /// A hash of that entry, to check that the state belongs to this log; `None` if the state came
    /// from a snapshot.
    pub fingerprint: Option<u64>,
}

/// Returns the [fingerprint](Checkpoint::fingerprint) of an entry. Fingerprints are stored on disk,
/// so this calculation must never change.
pub(crate) fn fingerprint(entry: &Entry) -> u64 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&entry.term.0.to_le_bytes());
    if let Payload::Command(command) = &entry.payload {
        hasher.update(command);
    }

    let mut hash = [0; 8];
    hasher.finalize_xof().fill(&mut hash);
    u64::from_le_bytes(hash)
}
