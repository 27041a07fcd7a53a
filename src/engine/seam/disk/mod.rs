//! This module is the interface to a state machine that may block, such as one that keeps its state
//! on disk. The [`StateMachineActor`](crate::state_machine::StateMachineActor) decides what the
//! state machine does next, and has a worker do it: on a thread of its own, or at once in a
//! sandbox.
//!
//! The log and its snapshot still contain the whole state. The state machine's directory can
//! therefore lag behind or be lost, and is committed only periodically.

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

/// Opens a machine on the thread that is going to use it. Errors, here and in [`OpenMachine`], are
/// the reasons for which a server ends.
pub trait MachineOpener: Send + Sync {
    /// Opens the machine of a server of `cluster`, or creates an empty one.
    fn open(&self, directory: &Path, cluster: Uuid) -> Result<Box<dyn OpenMachine>, String>;

    /// Creates a directory for a server of a sandbox, which is removed when it is dropped.
    fn temporary_directory(&self) -> Result<Box<dyn AsRef<Path>>, String>;

    /// Returns what keeps the server from serving until its machine is fit to, if anything does.
    fn gate(&self) -> Option<Arc<dyn Gate>> {
        None
    }
}

/// A machine on disk. It is dropped after any error but that of an export.
pub trait OpenMachine {
    /// Returns what was committed last.
    fn checkpoint(&self) -> Checkpoint;

    /// Applies a committed command, like [`StateMachine::apply`](crate::StateMachine::apply).
    fn apply(&mut self, index: Index, command: &Bytes) -> Result<Bytes, String>;

    /// Returns the session and the serial number of the request that the last `apply` carried out,
    /// like [`StateMachine::last_executed`](crate::StateMachine::last_executed).
    fn last_executed(&self) -> Option<(u64, u64)>;

    /// Returns a hash that takes no time, and differs between servers that have answered
    /// differently.
    fn state_hash(&self) -> u64;

    /// Returns a hash of the whole state as it is now, if it can have one. That may take long.
    fn whole_hash(&self) -> Option<u64> {
        None
    }

    /// Checks whether its state, which is that after this entry, is right. This is called between
    /// two jobs, when `request_state_check` asks for it.
    fn check_state(&mut self, _applied: Index) -> Result<(), String> {
        Ok(())
    }

    /// Compares the state, which is that after this entry, with the one that it is to replace.
    fn compare_rebuild(&mut self, _applied: Index) -> Result<Rebuild, String> {
        Ok(Rebuild::Done)
    }

    /// Commits the state, which is that after this entry, and begins to hash its records.
    fn begin_scan(&mut self, _applied: Index) -> Result<(), String> {
        Ok(())
    }

    /// Hashes records for a few milliseconds. Returns their hash after the last one. An error ends
    /// only the scan. Returns `None` if there is no scan, because the state was replaced.
    fn continue_scan(&self) -> Option<Result<Option<u64>, String>> {
        None
    }

    /// Records that the state differs from that of the other servers, so that the next start sets
    /// it aside and builds another.
    fn mark_diverged(&mut self) {}

    /// Whether what it has applied may be made durable.
    fn may_commit(&self) -> bool {
        true
    }

    /// Is called before it is dropped, unless it has failed.
    fn close(&mut self) {}

    /// Returns the hash as a digest. The whole state can be read only after a commit, and one for
    /// the sake of a look would change the run of a sandbox.
    fn digest(&self) -> [u8; 32] {
        blake3::hash(&self.state_hash().to_le_bytes()).into()
    }

    /// Answers a query, like [`StateMachine::query`](crate::StateMachine::query).
    fn query(&self, query: &Bytes) -> Result<Bytes, String>;

    /// Begins a [long query](super::controls::MachineControls::is_long), which another thread
    /// completes.
    fn detach_query(&self, query: &Bytes) -> Result<DetachedQuery, String>;

    /// Makes what was applied or imported durable, in one step with the checkpoint.
    fn commit(&mut self, checkpoint: Checkpoint) -> Result<(), String>;

    /// Returns the state, which has just been committed, unaffected by whatever follows.
    fn export(&self) -> Result<ExportedChunks, String>;

    /// Returns what a sandbox compares between servers. That is the export, unless the exports of
    /// equal states may differ.
    fn compared_export(&self) -> Result<ExportedChunks, String> {
        self.export()
    }

    /// Replaces the machine by an empty one.
    fn clear(self: Box<Self>) -> Result<Box<dyn OpenMachine>, String>;

    /// Adds the next chunk of an export to a machine that was empty. Until the next commit, the
    /// machine is empty when it is opened again.
    fn import(&mut self, chunk: &Bytes) -> Result<(), String>;
}

/// Returns the answer to a query, without using the machine.
pub type DetachedQuery = Box<dyn FnOnce() -> Bytes + Send>;

/// How a state that is rebuilt from the log compares with the one that it is to replace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rebuild {
    /// They are equal, or there is nothing to compare.
    Done,
    /// They can be compared after this entry.
    Awaits(Index),
    /// They differ after this entry.
    Differs(Index),
}

/// The chunks of a snapshot, of at most 1 MiB each. An empty one says that another thread is still
/// at work: the reader lets the machine go on, and asks again after [`EXPORT_PAUSE`].
pub type ExportedChunks = Box<dyn Iterator<Item = Result<Bytes, String>>>;

/// How long the reader of [`ExportedChunks`] waits after an empty chunk.
pub const EXPORT_PAUSE: Duration = Duration::from_millis(10);

/// How much of the log a machine has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Checkpoint {
    /// The last entry.
    pub index: Index,
    /// A hash of that entry, to recognise the log; `None` if the state came from a snapshot.
    pub fingerprint: Option<u64>,
}

/// Returns the [fingerprint](Checkpoint::fingerprint) of an entry. It is stored, and so never
/// changes.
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
