//! The history is a bounded queue of the latest changes to files. Clients that watch the store read
//! it, and `versions.rs` rebuilds earlier versions of files from it.
//!
//! A *removal* is a change whose record keeps data that the store no longer has: a deleted or
//! replaced file, or replaced attributes. The history is bounded in two ways:
//!
//! - If there are too many changes, all changes of the oldest log entry are forgotten.
//! - If the removals keep too much data, the oldest removal drops its data, but its change stays.
//!
//! A second queue has the *stamp* of each log entry, which is the entry's author and time.

use std::collections::VecDeque;
use std::rc::Rc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use super::attributes::PackedAttributes;
use super::file::File;
use super::layout::stored_bytes;
use super::stamp::Stamp;
use crate::protocol::change::{Change, ChangeKind};
use crate::protocol::limits::HistoryLimits;
use crate::protocol::locks::LockInfo;
use crate::protocol::refusal::Refusal;
use crate::protocol::scope::Scope;

/// A change, and what is needed to undo it.
#[derive(Debug)]
pub(crate) struct ChangeRecord {
    pub(crate) change: Change,
    /// The size of the file after the change, or when it was deleted.
    pub(crate) size: u64,
    pub(crate) before: Before,
    /// The lock that ended with this change, if the deleted or replaced file was a lock.
    pub(crate) ended_lock: Option<Box<LockInfo>>,
}

/// The state of a file before a change.
#[derive(Debug)]
pub(crate) enum Before {
    /// There was no file, or its earlier state has been forgotten.
    Nothing,
    /// The file existed already. It was last changed at this index, and had these attributes.
    Changed(u64, PackedAttributes),
    /// The file that was deleted or replaced.
    Removed(Rc<File>),
}

/// A log entry that has changed something, and names its author.
#[derive(Debug)]
pub(crate) struct StampedEntry {
    pub(crate) index: u64,
    pub(crate) stamp: Stamp,
    /// A description of the entry's command, if it is an administrative command.
    pub(crate) act: Option<Box<str>>,
}

/// The changes since a log index, bounded by [`HistoryLimits`]. Older changes can be forgotten,
/// because applying entries does not depend on the history.
#[derive(Debug, Default)]
pub(crate) struct History {
    limits: HistoryLimits,
    /// `records` has every change after this log index.
    since: u64,
    records: VecDeque<ChangeRecord>,
    stamps: VecDeque<StampedEntry>,
    /// How many records were dropped from the front of `records`. Each record has a permanent
    /// number, counted from 0, so the record with the number `n` is `records[n - forgotten]`.
    forgotten: u64,
    /// The numbers of the records that contain a removed file or replaced attributes, oldest first.
    /// A search for a removed file visits only these records.
    removals: VecDeque<u64>,
    /// The size of the removed files and replaced attributes that the records still hold.
    removed: RetainedBytes,
    /// About how many bytes all files that were ever removed would take in a snapshot. This
    /// includes the files that the history has forgotten.
    freed: u64,
}

/// The size of the data that is only kept because records refer to it.
#[derive(Clone, Copy, Debug, Default)]
struct RetainedBytes {
    /// The total size of the removed files, whether they are in memory or on the disk.
    bytes: u64,
    /// The memory taken by attributes, and by the tails of removed files. A tail is the short end
    /// of a file's content, which collects appends. It counts only if it was not evicted from
    /// memory.
    tails: u64,
}

impl Before {
    /// Returns what to keep of a file that is about to change.
    pub(crate) fn changed(file: &File) -> Self {
        Self::Changed(file.index(), file.attributes.clone())
    }
}

impl ChangeRecord {
    /// Creates the record of a change. `file` is the file after the change or, for a deletion, just
    /// before it.
    pub(crate) fn new(
        index: u64,
        uuid: Uuid,
        file: &File,
        kind: ChangeKind,
        before: Before,
    ) -> Self {
        let name = file.name.clone();
        let revision = file.revision();
        let change = Change { index, uuid, name, revision, kind };
        Self { change, size: file.size(), before, ended_lock: None }
    }

    /// Returns the uuid and the last state of the file that this change deleted or replaced, if the
    /// record still has that file.
    pub(crate) fn removed(&self) -> Option<(Uuid, &Rc<File>)> {
        let Before::Removed(file) = &self.before else { return None };
        let uuid = match self.change.kind {
            ChangeKind::Created { replaced, .. } => replaced?,
            _ => self.change.uuid,
        };
        Some((uuid, file))
    }

    /// Returns the size of the data that is only kept because of this record.
    fn retained(&self) -> RetainedBytes {
        match &self.before {
            Before::Removed(file) => {
                let tails = file.content().tail_in_memory() + file.attributes.bytes() as u64;
                RetainedBytes { bytes: file.size(), tails }
            }
            Before::Changed(_, attributes) if self.is_removal() => {
                RetainedBytes { bytes: 0, tails: attributes.bytes() as u64 }
            }
            _ => RetainedBytes::default(),
        }
    }

    /// Returns whether the record keeps something that the store no longer has: a removed file or
    /// replaced attributes.
    fn is_removal(&self) -> bool {
        matches!(self.before, Before::Removed(_)) || self.change.kind == ChangeKind::AttributesSet
    }
}

impl RetainedBytes {
    fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.tails += other.tails;
    }

    fn subtract(&mut self, other: Self) {
        self.bytes -= other.bytes;
        self.tails -= other.tails;
    }
}

impl History {
    /// Creates an empty history that begins after the log index `index`.
    pub(crate) fn since(index: u64, limits: HistoryLimits) -> Self {
        Self { limits, since: index, ..Self::default() }
    }

    pub(crate) fn limits(&self) -> &HistoryLimits {
        &self.limits
    }

    /// Returns the index after which all changes are known.
    pub(crate) fn first(&self) -> u64 {
        self.since
    }

    /// Returns about how many bytes all files that were ever removed would take in a snapshot,
    /// modulo 2^64.
    pub(crate) fn freed(&self) -> u64 {
        self.freed
    }

    /// Returns the changes, oldest first.
    pub(crate) fn records(&self) -> &VecDeque<ChangeRecord> {
        &self.records
    }

    /// Returns the last removed file with this uuid, if it is still stored.
    pub(crate) fn last_removed(&self, uuid: Uuid) -> Option<&Rc<File>> {
        let removals = self.removals.iter().rev();
        let records =
            removals.filter_map(|number| self.records.get((number - self.forgotten) as usize));
        let mut removed = records.filter_map(ChangeRecord::removed);
        let (_, file) = removed.find(|(removed_uuid, _)| *removed_uuid == uuid)?;
        Some(file)
    }

    /// Returns the lock that ended when this file was removed, if the file was a lock.
    pub(crate) fn ended_lock(&self, uuid: Uuid) -> Option<LockInfo> {
        let mut locks = self.records.iter().rev().filter_map(|it| it.ended_lock.as_deref());
        locks.find(|lock| lock.uuid == uuid).copied()
    }

    /// Returns the stamps of the log entries after `index`, oldest first.
    pub(crate) fn stamps_after(&self, index: u64) -> impl Iterator<Item = &StampedEntry> {
        self.stamps.range(self.stamps.partition_point(|entry| entry.index <= index)..)
    }

    /// Records the author of a log entry. The history keeps at most `limits.changes` stamps. When
    /// it forgets the oldest stamp, it also forgets the changes up to that stamp's entry, so that
    /// no remaining change lacks its author.
    pub(crate) fn add_stamp(&mut self, entry: StampedEntry) {
        if self.stamps.len() >= self.limits.changes
            && let Some(oldest) = self.stamps.pop_front()
        {
            while self.records.front().is_some_and(|it| it.change.index <= oldest.index) {
                self.forget_entry();
            }
            self.since = self.since.max(oldest.index);
        }
        self.stamps.push_back(entry);
    }

    /// Adds the changes of an entry, and forgets what exceeds the limits.
    pub(crate) fn extend(&mut self, records: impl Iterator<Item = ChangeRecord>) {
        for record in records {
            // Make room before the push, because pushing onto a full queue would double its
            // allocation. Only an earlier log entry may be forgotten here. Forgetting the first
            // changes of the entry that is being added would leave that entry incomplete.
            let is_full = self.records.len() >= self.limits.changes;
            let oldest_index = self.records.front().map(|oldest| oldest.change.index);
            if is_full && oldest_index < Some(record.change.index) {
                self.forget_entry();
            }

            if record.is_removal() {
                self.removals.push_back(self.forgotten + self.records.len() as u64);
                self.removed.add(record.retained());
                let freed = record.removed().map_or(0, |(_, file)| stored_bytes(file));
                self.freed = self.freed.wrapping_add(freed);
            }
            self.records.push_back(record);
        }

        // Enforce both bounds. The new entry alone may have more changes than the limit allows.
        while self.records.len() > self.limits.changes {
            self.forget_entry();
        }
        let HistoryLimits { bytes, tail_bytes, .. } = self.limits;
        while self.removed.bytes > bytes || self.removed.tails > tail_bytes {
            self.forget_content();
        }
    }

    /// Forgets the files that were removed up to and including `index`, but not the changes.
    pub(crate) fn prune_removed(&mut self, index: u64) {
        while let Some(number) = self.removals.front()
            && let Some(record) = self.records.get((number - self.forgotten) as usize)
            && record.change.index <= index
        {
            self.forget_content();
        }
    }

    /// Returns the changes after the log index `after` that a client with `scope` may see, and the
    /// `after` for that client's next call. `applied` is the last log index that was applied.
    ///
    /// Stops after `limit` changes, counting those outside the scope too. It goes beyond the limit
    /// only to finish a log entry, so that the changes of one entry are never split.
    pub(crate) fn changes(
        &self,
        scope: Scope<'_>,
        after: u64,
        limit: usize,
        applied: u64,
    ) -> Result<(Vec<Change>, u64), Refusal> {
        if after < self.since {
            return Err(Refusal::HistoryGone { first: self.since });
        }
        let first = self.records.partition_point(|record| record.change.index <= after);
        let mut changes: Vec<Change> = Vec::new();
        let mut next = after;
        for (count, ChangeRecord { change, size, .. }) in self.records.range(first..).enumerate() {
            // The bug museum can switch on this deliberate bug, which stops in the middle of an
            // entry.
            if is_on(Bug::WatchSplitsEntry) && count >= limit {
                return Ok((changes, next));
            }
            if count >= limit && change.index != next {
                return Ok((changes, next));
            }
            next = change.index;
            if let Some(visible_change) = scope.view(change, *size) {
                changes.push(visible_change);
            }
        }

        // The entries after the last change have changed no file, so the client can skip them.
        Ok((changes, next.max(applied)))
    }

    /// Forgets the changes of the oldest entry.
    fn forget_entry(&mut self) {
        let Some(first) = self.records.front() else { return };
        self.since = first.change.index;
        while let Some(record) = self.records.front()
            && record.change.index == self.since
        {
            self.removed.subtract(record.retained());
            if self.removals.front() == Some(&self.forgotten) {
                self.removals.pop_front();
            }
            self.records.pop_front();
            self.forgotten += 1;
        }
    }

    /// Drops the oldest removed file or replaced attributes, but keeps the change itself.
    fn forget_content(&mut self) {
        let Some(number) = self.removals.pop_front() else { return };
        if let Some(record) = self.records.get_mut((number - self.forgotten) as usize) {
            self.removed.subtract(record.retained());
            record.before = Before::Nothing;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Harness, append, replace, uuid};
    use crate::{Answer, Command, FileName, FileStore, Limits, Query};

    fn harness(changes: usize, bytes: u64) -> Harness {
        let mut harness = Harness::new();
        harness.store = harness.store.with_history(HistoryLimits {
            changes,
            bytes,
            ..HistoryLimits::default()
        });
        harness
    }

    fn changes(harness: &Harness, after: u64, limit: u64) -> Result<(Vec<Change>, u64), Refusal> {
        match harness.query(&Query::Changes { after, limit })? {
            Answer::Changes { changes, next } => Ok((changes, next)),
            other => panic!("{other:?}"),
        }
    }

    fn indexes(harness: &Harness, after: u64, limit: u64) -> Result<(Vec<u64>, u64), Refusal> {
        let (changes, next) = changes(harness, after, limit)?;
        Ok((changes.iter().map(|change| change.index).collect(), next))
    }

    #[test]
    fn changes_describe_every_command() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"12").unwrap();
        harness.append("a", b"345").unwrap();
        harness.append("b", b"refused").unwrap_err();
        harness.rename("a", "b").unwrap();
        harness.run(replace(2, "b", 1), b"x").unwrap();
        harness.stage(9, 0, b"ab").unwrap();
        let staged = Command::AppendStaged { file: "b".into(), upload: uuid(9), size: 2 };
        harness.run(staged, b"").unwrap();
        harness.delete("b").unwrap();
        let name = |text| FileName::new(text).unwrap();
        let change = |index, number, name, revision, kind| {
            let uuid = uuid(number);
            Change { index, uuid, name, revision, kind }
        };
        let created = |size, replaced| ChangeKind::Created { size, replaced };
        let all = vec![
            change(2, 1, name("a"), 1, created(2, None)),
            change(3, 1, name("a"), 2, ChangeKind::Appended { added: 3, size: 5 }),
            change(5, 1, name("b"), 3, ChangeKind::Renamed { from: name("a") }),
            change(6, 2, name("b"), 1, created(1, Some(uuid(1)))),
            change(8, 2, name("b"), 2, ChangeKind::Appended { added: 2, size: 3 }),
            change(9, 2, name("b"), 2, ChangeKind::Deleted { size: 3 }),
        ];
        assert_eq!(changes(&harness, 0, 100), Ok((all, 9)));
    }

    #[test]
    fn pages_have_no_gaps_and_keep_batches_whole() {
        let mut harness = Harness::new();
        harness.create(1, "a", b"").unwrap();
        let (batch, data) = Command::batch(vec![(append("a"), &b"x"[..]); 3]);
        harness.run(batch, &data).unwrap();
        harness.append("a", b"y").unwrap();
        harness.append("none", b"").unwrap_err();
        assert_eq!(indexes(&harness, 0, 1), Ok((vec![2], 2)));
        assert_eq!(indexes(&harness, 0, 2), Ok((vec![2, 3, 3, 3], 3)));
        assert_eq!(indexes(&harness, 2, 1), Ok((vec![3, 3, 3], 3)));
        assert_eq!(indexes(&harness, 3, 1), Ok((vec![4], 5)));
        assert_eq!(indexes(&harness, 0, 0), Ok((vec![], 0)));
        // Nothing new, and a server that lags behind the one that was asked before.
        assert_eq!(indexes(&harness, 5, 1), Ok((vec![], 5)));
        assert_eq!(indexes(&harness, 70, 1), Ok((vec![], 70)));
        harness.store.advance_applied(80);
        assert_eq!(indexes(&harness, 70, 1), Ok((vec![], 80)));
    }

    #[test]
    fn the_oldest_changes_are_forgotten_first() {
        let mut harness = harness(3, 1000);
        harness.create(1, "a", b"").unwrap();
        for _ in 0..3 {
            harness.append("a", b"x").unwrap();
        }
        assert_eq!(indexes(&harness, 1, 9), Err(Refusal::HistoryGone { first: 2 }));
        assert_eq!(indexes(&harness, 2, 9), Ok((vec![3, 4, 5], 5)));
        // A batch is forgotten as a whole.
        let (batch, data) = Command::batch(vec![(append("a"), &b"x"[..]); 2]);
        harness.run(batch.clone(), &data).unwrap();
        harness.run(batch, &data).unwrap();
        assert_eq!(indexes(&harness, 5, 9), Err(Refusal::HistoryGone { first: 6 }));
        assert_eq!(indexes(&harness, 6, 9), Ok((vec![7, 7], 7)));
    }

    #[test]
    fn full_history_does_not_reallocate() {
        let mut harness = harness(4, 1000);
        harness.create(1, "a", b"").unwrap();
        for _ in 0..9 {
            harness.append("a", b"x").unwrap();
        }
        assert_eq!(harness.store.history.records.capacity(), 4);
    }

    #[test]
    fn removed_content_is_forgotten_before_its_change() {
        let mut harness = harness(100, 5);
        for (number, name) in [(1, "a"), (2, "b"), (3, "c")] {
            harness.create(number, name, b"123").unwrap();
            harness.delete(name).unwrap();
        }
        let (all, _) = indexes(&harness, 1, 100).unwrap();
        assert_eq!(all.len(), 6);
        assert_eq!(harness.store.history.removed.bytes, 3);
        let read = |file: &str, index| {
            let file = file.to_owned();
            harness.query(&Query::ReadAt { file, index, offset: 0, limit: 9 })
        };
        assert_eq!(read("b", 4), Err(Refusal::HistoryGone { first: 5 }));
        assert!(read("c", 6).is_ok());
        // Before it was created, nothing is missing.
        assert_eq!(read("b", 3), Err(Refusal::NoSuchFile { file: "b".into() }));
    }

    /// Content on the disk does not count: large files are kept where many small ones are not.
    #[test]
    fn only_tails_count_as_memory() {
        let limits = HistoryLimits { tail_bytes: 5, ..HistoryLimits::default() };
        let mut harness = Harness::new();
        harness.store = harness.store.with_history(limits);
        harness.create(1, "large", &vec![0; 100_000]).unwrap();
        harness.create(2, "small", b"1234").unwrap();
        harness.create(3, "other", b"12").unwrap();
        let mut read_deleted = |file: &str| {
            harness.delete(file).unwrap();
            ["large", "small", "other"].map(|file| {
                let query = Query::ReadAt { file: file.into(), index: 4, offset: 0, limit: 9 };
                harness.query(&query).is_ok()
            })
        };
        assert_eq!(read_deleted("large"), [true, true, true]);
        assert_eq!(read_deleted("small"), [true, true, true]);
        // The oldest are forgotten first, even if they are large.
        assert_eq!(read_deleted("other"), [false, false, true]);
    }

    /// Clients that follow the changes do not notice when snapshots are taken.
    #[test]
    fn pruning_removed_files_keeps_their_changes() {
        let mut harness = Harness::new();
        for (number, name, data) in [(1, "a", "1"), (2, "b", "23")] {
            harness.create(number, name, data.as_bytes()).unwrap();
            harness.delete(name).unwrap();
        }
        for (index, bytes) in [(2, 3), (4, 2), (9, 0)] {
            harness.store.prune_removed(index);
            assert_eq!(harness.store.history.removed.bytes, bytes, "{index}");
            assert_eq!(indexes(&harness, 0, 9), Ok((vec![2, 3, 4, 5], 5)));
        }
    }

    /// Each server may have limits of its own: answers and state are the same.
    #[test]
    fn history_limits_do_not_affect_applied_state() {
        let mut log = Harness::new();
        log.create(1, "a", b"1").unwrap();
        log.append("a", b"2").unwrap();
        log.delete("a").unwrap();
        log.create(1, "a", b"1").unwrap();
        let none = HistoryLimits { changes: 0, bytes: 0, tail_bytes: 0 };
        let mut other = FileStore::new(Limits::default()).with_history(none);
        let mut one = FileStore::new(Limits::default());
        for (index, payload) in (1..).zip(&log.log) {
            assert_eq!(one.apply(index, payload), other.apply(index, payload));
        }
        assert_eq!(one.state_hash(), other.state_hash());
    }
}
