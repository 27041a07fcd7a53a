//! Lets a server start although entries that its snapshot covers are corrupted.
//!
//! The contents of files stay in the log's segments, so the most recent ones are in records that a
//! start reads. Corruption of such a content must cost one file, and not the server. Recovery
//! therefore skips a corrupted record of entries, and drops the log up to the snapshot, as
//! compaction would. It trusts only the lengths in that record, and only if they add up.

use std::collections::BTreeSet;

use jangada_raft::Index;

use super::{LogEnd, LogFiles, RecoveredLog, Replay, recover_skipping};
use crate::identity::Identity;
use crate::memory_log::MemoryLog;
use crate::segments::Options;
use crate::segments::extents::Extents;
use crate::segments::payload::unverified_entries;
use crate::segments::payload_index::PayloadIndex;
use crate::segments::record::{self, HEAD, Record, RecordKind};
use crate::{DiskFiles, FileId, StorageError};

/// The most records that are skipped. The log is read again for each.
const MAX_SKIPPED: usize = 256;

/// The records that are known to be corrupted, by segment and offset.
pub(super) type Corrupted = BTreeSet<(u64, u64)>;

/// Recovers a log, and skips the corrupted entries that its snapshot covers.
///
/// # Errors
/// If anything else is corrupted. The error is that of the first corrupted record.
pub(in crate::segments) fn recover_without_corrupted_entries(
    disk: &impl DiskFiles,
    identity: &Identity,
    options: &Options,
) -> Result<RecoveredLog, StorageError> {
    let mut corrupted = Corrupted::new();
    let mut first_error = None;
    loop {
        let error = match recover_skipping(disk, identity, options, corrupted.clone()) {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };

        // This error proves that the record was fsynced, so it is no torn write.
        let is_new = match error {
            StorageError::Damaged { file: FileId::Log(segment), at, .. } => {
                corrupted.insert((segment, at))
            }
            _ => false,
        };
        let first_error = first_error.get_or_insert(error);
        if !is_new || corrupted.len() > MAX_SKIPPED {
            return Err(first_error.clone());
        }
    }
}

impl LogFiles {
    /// Returns the record after `end`, if it is known to be corrupted and has the shape of entries.
    pub(super) fn corrupted_entries(&self, end: LogEnd) -> Option<Record> {
        let file = &self.files[end.place];
        self.corrupted.get(&(file.number, end.at as u64))?;
        record::unverified_sequence(&file.bytes, end.at).filter(|it| *it == end.next)?;

        let (length, kind) = record::unverified_length(&file.bytes[end.at..])?;
        let (_, _, sum) = unverified_entries(file.bytes.get(end.at + HEAD..)?)?;
        let record_end = end.at + record::size(length);
        let fits = kind == RecordKind::Entries && sum == length && record_end <= file.bytes.len();
        let sequence = end.next;
        fits.then_some(Record { kind, sequence, synced: 0, at: end.at, end: record_end, length })
    }
}

impl Replay {
    /// Passes a corrupted record of entries. Its first index may be wrong, but it continues or
    /// replaces the entries before it, and that limits its last index.
    pub(super) fn skip(&mut self, file: u64, bytes: &[u8], record: &Record) -> bool {
        let Some((_, count, _)) = unverified_entries(record.payload(bytes)) else { return false };
        let before = self.last_written.unwrap_or(self.log.last.index);
        self.last_written = Some(Index(before.0 + count));
        self.is_after_skipped = true;

        self.skipped.push((file, record.at as u64..record.end as u64));
        self.written = record.sequence;
        true
    }

    /// Forgets all entries so far. `log` is the empty log that takes their place.
    pub(super) fn restart(&mut self, log: MemoryLog) {
        self.log = log;
        self.payloads = PayloadIndex::default();
        self.extents = Extents::default();
        self.gap = false;
        self.is_after_skipped = false;
    }

    /// Drops the entries that the snapshot covers, if a record was skipped. Returns whether all
    /// later entries are known.
    pub(super) fn drop_covered_entries(&mut self) -> bool {
        let Some((snapshot, _)) = &self.snapshot else { return true };
        let covered = snapshot.meta.last_included;
        if self.skipped.is_empty() {
            return true;
        }

        if self.is_after_skipped {
            let are_all_covered = self.last_written <= Some(covered.index);
            self.restart(MemoryLog::starting_after(covered));
            return are_all_covered;
        }
        if !(self.log.base.index..=self.log.last.index).contains(&covered.index) {
            return false;
        }

        let later = self.log.read(covered.index, Index(u64::MAX), u64::MAX);
        self.log = MemoryLog::starting_after(covered);
        self.log.append(covered.index.next(), later);
        self.extents.compact(covered.index);
        true
    }
}
