//! Each server of a test cluster has a model of a disk. Writes are submitted, completed later in
//! the same order, and lost in a crash if they are not complete.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use jangada_raft::{
    Configuration, Entry, Index, Payload, PersistentState, Position, ServerId, SnapshotMeta, Term,
};

use super::snapshot::{Fetching, Snapshot};

/// What is on a server's disk, and the writes that are pending.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    /// On disk: survives a crash.
    pub(crate) term: Term,
    pub(crate) voted_for: Option<ServerId>,
    /// The entry before the first of `log`.
    pub(crate) base: Position,
    pub(crate) log: Vec<Entry>,
    pub(crate) recovering: bool,
    /// The current snapshot, the previous one and those that were fetched, by their last index. A
    /// new disk has an empty one.
    pub(crate) snapshots: BTreeMap<Index, Snapshot>,
    pub(crate) current: Index,
    /// What was received of another server's snapshot. It is stored at once.
    pub(crate) fetching: Fetching,
    /// Pending writes, oldest first.
    pub(crate) staged: VecDeque<Write>,
    /// Whether writes stay pending until a test completes them.
    pub(crate) stalled: bool,
    /// How many votes, and other writes that hold messages back, were submitted. A message that is
    /// sent now waits until all of them are complete.
    pub(crate) votes_submitted: u64,
    pub(crate) votes_completed: u64,
}

/// A disk write.
#[derive(Clone)]
pub(crate) enum Write {
    Vote { term: Term, voted_for: Option<ServerId> },
    Recovered,
    Log { asked_in: Term, first: Index, entries: Vec<Entry> },
    Snapshot(Snapshot),
    Install { asked_in: Term, end: Position },
    Compact(Position),
}

impl Disk {
    /// Creates a disk with a term, a vote, and empty commands of these terms.
    pub(crate) fn with(term: u64, voted_for: Option<ServerId>, terms: &[u64]) -> Self {
        let entry =
            |term: &u64| Entry { term: Term(*term), payload: Payload::Command(Bytes::new()) };
        let log = terms.iter().map(entry).collect();
        Self { term: Term(term), voted_for, log, ..Self::default() }
    }

    /// Creates a disk that was formatted for a server that joins a cluster, or rejoins it.
    pub(crate) fn joining() -> Self {
        let mut disk = Self { recovering: true, ..Self::default() };
        disk.keep(Snapshot { meta: SnapshotMeta::default(), state: Vec::new() });
        disk
    }

    /// Creates a disk as `jangada init` formats it. Its server may have lost an earlier one.
    pub(crate) fn founding(founders: &Configuration) -> Self {
        let mut disk = Self { recovering: true, ..Self::default() };
        disk.found(founders);
        disk
    }

    /// Makes it the disk of an initial member, unless it has a snapshot already.
    pub(crate) fn found(&mut self, configuration: &Configuration) {
        if self.snapshots.is_empty() {
            let meta = SnapshotMeta::founding(configuration.clone());
            self.keep(Snapshot { meta, state: Vec::new() });
        }
    }

    /// Stores a complete snapshot. Returns whether it is new.
    pub(crate) fn keep(&mut self, snapshot: Snapshot) -> bool {
        self.snapshots.insert(snapshot.meta.last_included.index, snapshot).is_none()
    }

    /// Returns the current snapshot.
    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshots[&self.current]
    }

    pub(crate) fn submit(&mut self, write: Write) {
        if write.holds_messages() {
            self.votes_submitted += 1;
        }
        self.staged.push_back(write);
    }

    /// Completes the oldest write, and returns it.
    pub(crate) fn complete_one(&mut self) -> Option<Write> {
        let write = self.staged.pop_front()?;
        if write.holds_messages() {
            self.votes_completed += 1;
        }
        match &write {
            Write::Vote { term, voted_for } => {
                self.term = *term;
                self.voted_for = *voted_for;
            }
            Write::Recovered => self.recovering = false,
            Write::Log { first, entries, .. } => {
                self.log.truncate((first.previous() - self.base.index) as usize);
                self.log.extend(entries.iter().cloned());
            }
            Write::Snapshot(snapshot) => {
                let end = snapshot.meta.last_included.index;
                let before = std::mem::replace(&mut self.current, end);
                self.keep(snapshot.clone());
                self.snapshots.retain(|at, _| *at >= before);
            }
            Write::Install { end, .. } => {
                self.log.clear();
                self.base = *end;
                self.current = end.index;
                self.snapshots.retain(|at, _| *at >= end.index);
            }
            Write::Compact(to) => {
                self.log.drain(..(to.index - self.base.index) as usize);
                self.base = *to;
                self.snapshots.retain(|at, _| *at >= to.index);
            }
        }
        Some(write)
    }

    /// Returns the latest term and vote that were submitted.
    pub(crate) fn last_vote(&self) -> (Term, Option<ServerId>) {
        let vote = |write: &Write| match write {
            Write::Vote { term, voted_for } => Some((*term, *voted_for)),
            _ => None,
        };
        self.staged.iter().rev().find_map(vote).unwrap_or((self.term, self.voted_for))
    }

    pub(crate) fn crash(&mut self) {
        self.staged.clear();
        self.votes_submitted = self.votes_completed;
    }

    pub(crate) fn load(&self) -> PersistentState {
        PersistentState {
            current_term: self.term,
            voted_for: self.voted_for,
            snapshot: self.snapshot().meta.clone(),
            base: self.base,
            log: self.log.iter().map(Entry::meta).collect(),
            recovering: self.recovering,
        }
    }

    /// Returns all entries that it can restore: the state of its snapshot, and the log after that.
    pub(crate) fn history(&self) -> Vec<Entry> {
        let state = &self.snapshot().state;
        let covered = state.len() - self.base.index.0 as usize;
        state.iter().chain(self.log.iter().skip(covered)).cloned().collect()
    }
}

impl Write {
    fn holds_messages(&self) -> bool {
        matches!(self, Write::Vote { .. } | Write::Recovered)
    }
}
