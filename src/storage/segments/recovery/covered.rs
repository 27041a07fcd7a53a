//! This module lets a server of the file store start from a corrupted disk. It
//! [corrects](crate::segments::correction) the records that it can, and drops corrupted entries
//! that the snapshot covers.
//!
//! The content of a stored file arrives in log entries, and a snapshot refers to it there instead
//! of copying it. So recovery reads records whose only remaining use is to hold such content.
//! Corruption in one of them should cost one file, and not the whole server.
//!
//! Recovery therefore skips the [holes](super::holes) of the log, which are runs of lost records,
//! and drops the entries up to the snapshot, as compaction would. It refuses the log unless each
//! hole is known to have held nothing that is still needed:
//!
//! - Unless a hole is recognizably one record of entries, it may have held a vote or a snapshot. A
//!   later snapshot record must then make up for it, because that record also repeats the vote.
//! - No entry may be missing between the snapshot and the entries that follow the last hole. For
//!   example, if the snapshot ends at index 100, those entries must begin at 101 or earlier.
//! - If no entries follow the last hole, the snapshot must cover all entries that were in the hole.
//!   Their number is taken from the corrupted record, and is trusted only if the lengths of that
//!   many entries add up to the size of the hole.

use std::collections::BTreeMap;

use jangada_raft::Index;

use super::holes::Content;
use super::{
    CorruptedLog, Hole, LogEnd, LogFiles, RecoveredLog, Replay, Step, recover, recover_skipping,
};
use crate::disk::Disk;
use crate::identity::Identity;
use crate::memory_log::MemoryLog;
use crate::segments::extents::Extents;
use crate::segments::packs::Packs;
use crate::segments::payload_index::PayloadIndex;
use crate::segments::record::{Record, RecordKind};
use crate::segments::{CorrectedDisk, Options, SegmentLog};
use crate::{DiskFiles, FileId, StorageError};

/// The holes that recovery skips, by the segment and the offset at which they begin.
pub(super) type Skips = BTreeMap<(u64, usize), Skip>;

/// A hole, and where recovery continues after it.
#[derive(Clone, Copy)]
pub(super) struct Skip {
    hole: Hole,
    /// The offset of the next valid record; `None` if that record is in another segment.
    next_record: Option<usize>,
}

impl<D: Disk> SegmentLog<D> {
    /// Opens a log like [`open`](Self::open), but corrects what it can, and accepts corruption of
    /// entries that its snapshot covers. The log then begins after that snapshot.
    ///
    /// # Errors
    /// If the server must not start from this disk.
    pub(crate) fn open_despite_corruption(
        disk: D,
        identity: Identity,
        options: Options,
    ) -> Result<Self, StorageError> {
        // `CorrectedDisk` applies corrections only to what is read from it. The disk itself does
        // not change until `write_back`, when the log is known to be usable.
        let mut disk = CorrectedDisk::new(disk);
        let mut found = disk.recover_log(&identity, &options)?;

        let mut packs = Packs::find(&disk, &identity, &options, &found)?;
        if packs.lacks_chunk() {
            disk.correct_packs(&identity);
            packs = Packs::find(&disk, &identity, &options, &found)?;
        }
        let (disk, corrected) = disk.write_back()?;

        let skipped = std::mem::take(&mut found.skipped);
        let mut log = Self::with_packs(disk, identity, options, found, packs);
        log.corrected = corrected;

        // Report the chunks that were lost with the skipped records.
        for (segment, range) in skipped {
            log.segments.note_corruption(segment);
            log.packs.check_range(&log.disk, segment, &range);
        }
        Ok(log)
    }
}

impl<D: DiskFiles> CorrectedDisk<D> {
    /// Returns whether [`SegmentLog::open_despite_corruption`] accepts the log on this disk.
    #[cfg(feature = "disk")]
    pub(crate) fn has_usable_log(&mut self, identity: &Identity, options: &Options) -> bool {
        self.recover_log(identity, options).is_ok()
    }

    /// Recovers the log. If it is corrupted, corrects what can be corrected, and tries again
    /// without the corrupted entries that the snapshot covers.
    fn recover_log(
        &mut self,
        identity: &Identity,
        options: &Options,
    ) -> Result<RecoveredLog, StorageError> {
        match recover(self, identity, options) {
            Err(error) if error.is_corrupted_log() => {
                self.correct_log(identity, options);
                recover_without_corrupted_entries(self, identity, options)
            }
            outcome => outcome,
        }
    }
}

/// Recovers a log, and skips the corrupted entries that its snapshot covers.
///
/// # Errors
/// If anything else is corrupted. The error is that of the first corrupted record.
fn recover_without_corrupted_entries(
    disk: &impl DiskFiles,
    identity: &Identity,
    options: &Options,
) -> Result<RecoveredLog, StorageError> {
    match recover(disk, identity, options) {
        Err(error @ StorageError::Damaged { .. }) => find_holes(disk, identity, options)
            .and_then(|skips| recover_skipping(disk, identity, options, skips))
            .map_err(|_| error),
        outcome => outcome,
    }
}

/// Walks through the log, and returns each hole with the offset of the record that follows it.
fn find_holes(
    disk: &impl DiskFiles,
    identity: &Identity,
    options: &Options,
) -> Result<Skips, StorageError> {
    let mut skips = Skips::new();
    let mut last_hole = None;
    CorruptedLog::read(disk, identity)?.walk(options.segment_bytes, |step| {
        match step {
            Step::Hole(hole) => last_hole = Some(hole),
            Step::Record(file, _, record) => {
                // If a hole directly precedes this record, recovery is to continue here.
                if let Some(hole @ Hole { file: FileId::Log(segment), .. }) = last_hole.take() {
                    let next_record = (file == hole.file).then_some(record.at);
                    skips.insert((segment, hole.at as usize), Skip { hole, next_record });
                }
            }
        }
        true
    })?;
    Ok(skips)
}

impl LogFiles {
    /// Skips the hole that begins at `end`, which is how far the log has been read. Returns a
    /// placeholder record that spans the hole, and the position after it. Returns `None` if no
    /// skippable hole begins there.
    pub(super) fn pass_hole(&self, end: LogEnd) -> Option<(Record, LogEnd)> {
        let file = &self.files[end.place];
        let Skip { hole, next_record } = *self.skips.get(&(file.number, end.at))?;
        // The walk must have entered a file (`opened`), and the hole must begin with the sequence
        // number that the walk expects next.
        if !end.opened || hole.first != end.next {
            return None;
        }

        // The placeholder is never decoded, because recovery recognizes it with `hole_at`. Only its
        // byte range and its sequence number matter, and it states nothing to be synced.
        let record = Record {
            kind: RecordKind::Entries,
            sequence: hole.last,
            synced: 0,
            at: end.at,
            end: next_record.unwrap_or(file.bytes.len()),
            length: 0,
        };
        let reached = LogEnd { at: record.end, next: hole.last + 1, ..end };
        Some((record, reached))
    }

    /// Returns the hole that this record spans, if it is a placeholder from `pass_hole`.
    pub(super) fn hole_at(&self, segment: u64, record: &Record) -> Option<Hole> {
        let skip = self.skips.get(&(segment, record.at))?;
        (skip.hole.last == record.sequence).then_some(skip.hole)
    }
}

impl Replay {
    /// Skips a hole, and keeps track of what it may have changed.
    pub(super) fn skip(&mut self, segment: u64, record: &Record, hole: Hole) {
        // Compute an upper bound for the last index of the log. The first index that the hole
        // states may be corrupted, so it is not used. But the hole's entries can only continue or
        // replace earlier ones, so the log has grown by at most their count. For example, a log
        // that ended at 100 ends at 105 or earlier after a hole with 5 entries. Any other kind of
        // hole gives no bound.
        let last_before_hole = self.last_written.unwrap_or(self.log.last.index);
        let count = match hole.content {
            Content::Entries(_, count) => count,
            _ => u64::MAX,
        };
        self.last_written = Some(Index(last_before_hole.0.saturating_add(count)));
        self.is_after_skipped = true;
        self.may_lack_snapshot |= !matches!(hole.content, Content::Entries(..));

        self.skipped.push((segment, record.at as u64..record.end as u64));
        self.written = record.sequence;
    }

    /// Forgets all entries so far. `log` is the empty log that takes their place.
    pub(super) fn restart(&mut self, log: MemoryLog) {
        self.log = log;
        self.payloads = PayloadIndex::default();
        self.extents = Extents::default();
        self.gap = false;
        self.is_after_skipped = false;
    }

    /// Drops the entries that the snapshot covers, if a hole was skipped. Returns `false` if a hole
    /// may have held something that is still needed: the latest vote, the latest snapshot, or an
    /// entry after that snapshot.
    pub(super) fn drop_covered_entries(&mut self) -> bool {
        // The caller refuses a log without a snapshot itself, with another error.
        let Some((snapshot, _)) = &self.snapshot else { return true };
        let covered = snapshot.meta.last_included;
        if self.skipped.is_empty() {
            return true;
        }
        if self.may_lack_snapshot {
            return false;
        }

        // If no entries follow the last hole, the snapshot must cover all that the hole may have
        // held.
        if self.is_after_skipped {
            let are_all_covered = self.last_written <= Some(covered.index);
            self.restart(MemoryLog::starting_after(covered));
            return are_all_covered;
        }

        // Otherwise, `self.log` holds the entries after the last hole. They must overlap the end of
        // the snapshot, or begin right after it. (`base` is the position before the first of them.)
        if !(self.log.base.index..=self.log.last.index).contains(&covered.index) {
            return false;
        }

        let after_snapshot = self.log.read(covered.index, Index(u64::MAX), u64::MAX);
        self.log = MemoryLog::starting_after(covered);
        self.log.append(covered.index.next(), after_snapshot);
        self.extents.compact(covered.index);
        true
    }
}
