//! Each server of the explorer (the model checker) has a disk whose writes complete later, in
//! order, or are lost in a crash.

use std::collections::VecDeque;

use jangada_raft::{
    Configuration, Entry, Index, Input, PersistentState, ServerId, SnapshotMeta, Term,
};

/// A simulated disk. Everything except `staged` survives a crash.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Disk {
    pub(super) term: Term,
    pub(super) voted_for: Option<ServerId>,
    /// The log from index 1 on. The entries that the snapshot covers stand for its content.
    pub(super) log: Vec<Entry>,
    /// What the snapshot covers. At first it is empty, and has the initial configuration.
    pub(super) snapshot: SnapshotMeta,
    /// The pending writes to the log, oldest first.
    pub(super) staged: VecDeque<Write>,
    /// Set until the core ends the server's recovery with `Effect::SaveRecovered`.
    pub(super) recovery: Option<Recovery>,
}

/// Why a server is recovering. The core cannot tell these cases apart.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Recovery {
    /// This is the server's first disk.
    NewServer,
    /// The server has lost an earlier disk.
    LostDisk,
}

/// A pending write, which replaces the log from `first` on with `entries`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Write {
    /// Pending writes are numbered in order; the numbers start at 1 whenever none is pending.
    pub(super) number: u64,
    /// The server's term when it requested the write.
    pub(super) asked_in: Term,
    pub(super) first: Index,
    pub(super) entries: Vec<Entry>,
    /// Set if the write installs a snapshot, which covers `entries`.
    pub(super) snapshot: Option<SnapshotMeta>,
}

impl Disk {
    /// Returns an empty disk. `founders` is empty for a server that joins.
    pub(super) fn formatted(founders: Configuration, recovery: Option<Recovery>) -> Self {
        Self { snapshot: SnapshotMeta::founding(founders), recovery, ..Self::default() }
    }

    /// Returns the entries that the snapshot does not cover.
    pub(super) fn log_after_snapshot(&self) -> &[Entry] {
        &self.log[self.snapshot.last_included.index.0 as usize..]
    }

    /// Returns the state from which the core starts.
    pub(super) fn load(&self) -> PersistentState {
        PersistentState {
            current_term: self.term,
            voted_for: self.voted_for,
            snapshot: self.snapshot.clone(),
            base: self.snapshot.last_included,
            log: self.log_after_snapshot().iter().map(Entry::meta).collect(),
            recovering: self.recovery.is_some(),
        }
    }

    pub(super) fn next_number(&self) -> u64 {
        self.staged.back().map_or(1, |write| write.number + 1)
    }

    /// Makes the pending writes up to `number` durable. Returns the `Input::Persisted` that tells
    /// the core about them, or `None` if no such write was pending.
    pub(super) fn sync(&mut self, number: u64) -> Option<Input<'static>> {
        let mut report = None;
        let count = self.staged.partition_point(|write| write.number <= number);
        for write in self.staged.drain(..count) {
            write.put(&mut self.log);
            if let Some(snapshot) = write.snapshot {
                self.snapshot = snapshot;
            }
            let last = Index(self.log.len() as u64);
            report = Some(Input::Persisted { term: write.asked_in, last });
        }
        report
    }
}

impl Write {
    pub(super) fn put(&self, log: &mut Vec<Entry>) {
        log.truncate(self.first.previous().0 as usize);
        log.extend_from_slice(&self.entries);
    }
}
