//! A [`Drive`] is the disk of one host in the whole-server simulation: an in-memory file system, on
//! which the production code of the data directory runs. It can be slow or full, lose its power at
//! any system call, and corrupt data silently.
//!
//! - `file.rs` and `folder.rs` hold what is stored, and know what a power failure leaves of it.
//! - `mount/` serves the system calls of one process and of its black box.
//! - `commands.rs` has the operator's commands for a server that does not run.
//! - `rot.rs` corrupts stored bytes.

mod commands;
mod file;
mod folder;
mod mount;
mod rot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use folder::Node;
use jangada_host::internal::FileSystem;
use jangada_invariants::blackbox;
use jangada_net::internal::lock;
use jangada_storage::internal::DiskJob;
use mount::Mount;

use crate::random::Rng;

/// The log segment sizes from which each drive picks one. They are small, so that a short run
/// fills, reuses and removes many segments.
///
/// Small segments have two side effects, because a server derives other sizes from the segment
/// size:
///
/// - On a nearly full disk, a server refuses large writes first. The threshold for "large" shrinks
///   with the segments. Below 128 KiB, the threshold would be lower than the manual says, so no
///   segment here is smaller.
/// - A server keeps some space in reserve for a full disk. With these segments, the reserve may be
///   too small for one chunk. A simulated cluster can therefore stay full until its disks are
///   enlarged.
const SEGMENT_BYTES: [u64; 3] = [128 << 10, 256 << 10, 1 << 20];

/// A handle to a simulated disk.
#[derive(Clone)]
pub(crate) struct Drive(Arc<Mutex<State>>);

struct State {
    rng: Rng,
    root: Node,
    /// The operator's files, such as settings, each with a version number. No fault affects them,
    /// and they take no space.
    texts: BTreeMap<PathBuf, (String, u64)>,
    capacity: u64,
    segment_bytes: u64,
    latency: Duration,
    power: Power,
    /// The number of the current process. Earlier processes can no longer write.
    process: u64,
    /// The data directories that the process has locked. A lock is held while its pointer is alive.
    locks: BTreeMap<PathBuf, Weak<()>>,
    /// The batch of log writes that is in flight, if any.
    batch: Option<DiskJob>,
    /// A directory on the real disk, for a custom state machine's database. No fault affects it.
    database: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Power {
    On,
    /// The power fails after this many more system calls that change something.
    FailsAfter(u64),
    Off,
}

impl Drive {
    /// How long a batch of log writes takes, unless a fault slows it down.
    pub(crate) const LATENCY: Duration = Duration::from_millis(1);
    /// The path of a text file that stands in for the server's executable. A server identifies its
    /// program by the executable's hash, so changing this text simulates installing another
    /// program.
    pub(crate) const PROGRAM: &str = "/usr/bin/program";

    pub(crate) fn new(mut rng: Rng, capacity: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            segment_bytes: *rng.pick(&SEGMENT_BYTES),
            rng,
            root: Node::Folder(Arc::default()),
            texts: BTreeMap::new(),
            capacity,
            latency: Self::LATENCY,
            power: Power::On,
            process: 0,
            locks: BTreeMap::new(),
            batch: None,
            database: None,
        })))
    }

    /// Returns a new drive with a copy of this drive's files, including their unsynced writes.
    pub(crate) fn copy(&self, rng: Rng) -> Self {
        let from = self.state();
        let copy = Self::new(rng, 0);
        let mut to = copy.state();
        to.root = from.root.copy();
        to.texts = from.texts.clone();
        to.capacity = from.capacity;
        to.segment_bytes = from.segment_bytes;
        drop(to);
        copy
    }

    /// Replaces the files with those of a copy. No process may be running.
    pub(crate) fn revert_to(&self, copy: &Self) {
        self.state().root = copy.state().root.copy();
    }

    /// Returns the file system as the current process sees it. The handle can write until the next
    /// `kill` or `crash`.
    pub(crate) fn files(&self) -> Arc<dyn FileSystem> {
        Arc::new(Mount::new(self))
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.state().latency > Self::LATENCY
    }

    /// Makes a state machine keep its database in this real folder.
    pub(crate) fn keep_database_in(&self, folder: &Path) {
        self.state().database = Some(folder.to_owned());
    }

    /// Durably writes one of the operator's files, such as the settings. Its mode is `0600`.
    pub(crate) fn write_text(&self, path: &str, text: &str) {
        let mut state = self.state();
        let (content, version) = state.texts.entry(path.into()).or_default();
        text.clone_into(content);
        *version += 1;
    }

    /// Ends the process. What it has written stays in the page cache, unless the power has failed.
    pub(crate) fn kill(&self) {
        if self.has_failed() { self.crash() } else { self.end_process() }
    }

    /// Ends the process by a power failure, and switches the drive on again.
    pub(crate) fn crash(&self) {
        self.end_process();
        let state = &mut *self.state();
        state.root.crash(&mut state.rng);
        state.power = Power::On;
    }

    /// Makes the power fail after this many more system calls that change something. All later such
    /// calls return an error.
    pub(crate) fn fail_after(&self, operations: u64) {
        if !self.has_failed() {
            self.state().power = Power::FailsAfter(operations);
        }
    }

    /// Returns whether the power failure that `fail_after` has scheduled has happened.
    pub(crate) fn has_failed(&self) -> bool {
        self.state().power == Power::Off
    }

    /// Durably deletes a directory, if it exists.
    pub(crate) fn wipe(&self, data: &Path) {
        if let Ok((parent, name)) = self.state().root.parent_of(data) {
            let mut parent = lock(&parent);
            _ = parent.remove(name);
            parent.sync();
        }
    }

    /// Sets how long each further batch of log writes takes.
    pub(crate) fn set_latency(&self, latency: Duration) {
        self.state().latency = latency;
    }

    /// Sets the size of the drive, but not below what is stored on it.
    pub(crate) fn set_capacity(&self, bytes: u64) {
        let mut state = self.state();
        state.capacity = bytes.max(state.root.bytes());
    }

    /// Sets the size of the drive so that this much is free.
    pub(crate) fn set_free(&self, bytes: u64) {
        let mut state = self.state();
        state.capacity = state.root.bytes() + bytes;
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.state().segment_bytes
    }

    /// Sets the size of the segments that later processes create.
    pub(crate) fn set_segment_bytes(&self, bytes: u64) {
        self.state().segment_bytes = bytes;
    }

    /// Returns how many bytes a data directory takes, without its black box.
    pub(crate) fn used(&self, data: &Path) -> u64 {
        let bytes = |path: &Path| self.state().root.find(path).map_or(0, |it| it.bytes());
        bytes(data) - bytes(&data.join(blackbox::FOLDER))
    }

    /// Ends the current process. The batch in flight stops after a random number of its system
    /// calls, and the process can write nothing afterwards.
    fn end_process(&self) {
        let power = self.state().power;
        // Choose how many system calls still succeed. Most batches are a write and a sync, so one
        // call stops them halfway. A batch that creates a file makes about a dozen calls.
        let calls = {
            let rng = &mut self.state().rng;
            if rng.chance(0.5) { 1 } else { rng.below(12) }
        };

        // Run the batch with a power failure scheduled, so that its remaining calls fail. This only
        // serves to cut the batch short, so restore the previous power state afterwards.
        self.fail_after(calls);
        self.finish_batch();
        let mut state = self.state();
        state.power = power;
        state.process += 1;
        state.locks.clear();
    }

    /// Completes the batch in flight now, if there is one.
    pub(crate) fn finish_batch(&self) {
        let mut state = self.state();
        let Some(batch) = state.batch.take() else { return };
        let latency = state.latency;
        // Release the lock, because the batch locks the state again for each system call.
        drop(state);
        batch(latency);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl State {
    fn free(&self) -> u64 {
        // The stored bytes can exceed the capacity, because a power failure may bring removed files
        // back.
        self.capacity.saturating_sub(self.root.bytes())
    }

    /// Counts a system call that changes something. Fails if the calling process has ended, or the
    /// power is off.
    fn admit_change(&mut self, process: u64) -> io::Result<()> {
        if process != self.process {
            return Err(io::Error::other("the process has ended"));
        }
        if let Power::FailsAfter(calls) = self.power {
            self.power = if calls == 0 { Power::Off } else { Power::FailsAfter(calls - 1) };
        }
        if self.power == Power::Off { Err(io::Error::other("the power is off")) } else { Ok(()) }
    }
}
