//! [`Extents`] records where the entries of the log are on the disk, so that those unlikely to be
//! read again need not stay in memory.
//!
//! An *extent* is a byte range of a segment that is read as a whole and contains consecutive
//! entries. When a leader's entries replace earlier ones, a new extent begins, and the replaced
//! entries stay on the disk. So an entry in an extent is valid only if its index is below the first
//! index of the next extent. For example, if one extent holds the entries 10 to 20 and the next one
//! begins at 15, only the entries 10 to 14 are read from the first.

use std::collections::VecDeque;

use bytes::Bytes;
use jangada_raft::{Index, Position, Term};

use super::payload::decode_entries;
use super::payload_index::LogLocation;
use super::record::{CrcSeed, Record, RecordKind};
use crate::disk::DiskFiles;
use crate::memory_log::MemoryLog;
use crate::{FileId, StorageError};

/// The maximum size of an extent that has more than one record.
const EXTENT_BYTES: u64 = 64 << 10;
/// The maximum number of bytes in one read of several extents. That is enough for all entries of an
/// `AppendEntries` message, and for the other records between them.
const READ_BYTES: u64 = 2 << 20;

/// The extents of a log, ascending and without gaps.
#[derive(Default)]
pub(super) struct Extents {
    extents: VecDeque<Extent>,
    /// The index after the last entry.
    next: Index,
}

struct Extent {
    /// The index of the extent's first entry.
    first: Index,
    segment: u64,
    /// Where the extent begins and ends in the segment.
    at: u64,
    end: u64,
    /// The sequence number of its last record.
    sequence: u64,
}

impl Extents {
    /// Records that the entries from `first` on were replaced by `count` new ones. The new entries
    /// are in the record at `record`, which ends at offset `end`.
    pub(super) fn append(&mut self, first: Index, count: usize, record: LogLocation, end: u64) {
        let LogLocation { segment, at, sequence } = record;

        // Drop the extents whose entries are all replaced.
        let mut continues_last_extent = first == self.next;
        self.next = Index(first.0 + count as u64);
        while self.extents.back().is_some_and(|extent| extent.first >= first) {
            self.extents.pop_back();
            continues_last_extent = false;
        }

        // Extend the last extent if the entries continue it and it has room.
        match self.extents.back_mut() {
            Some(last)
                if continues_last_extent
                    && last.segment == segment
                    && end - last.at <= EXTENT_BYTES =>
            {
                last.end = end;
                last.sequence = sequence;
            }
            _ => self.extents.push_back(Extent { first, segment, at, end, sequence }),
        }
    }

    /// Drops the extents that contain only entries up to `to`.
    pub(super) fn compact(&mut self, to: Index) {
        // The first extent ends where the second one begins. It can be dropped if that is no later
        // than `to.next()`, the first entry that stays in the log.
        while !self.extents.is_empty() && self.first_of(1) <= to.next() {
            self.extents.pop_front();
        }
    }

    /// Returns the number of the segment that contains the first entry, if there is an entry.
    pub(super) fn first_segment(&self) -> Option<u64> {
        let first = self.extents.front().filter(|extent| extent.first < self.next);
        first.map(|extent| extent.segment)
    }

    /// Returns the index of the first entry of the extent at position `place`. If there is no such
    /// extent, returns the index after the last entry.
    fn first_of(&self, place: usize) -> Index {
        self.extents.get(place).map_or(self.next, |extent| extent.first)
    }

    /// Returns the index of the last entry that can be read from the disk if the records up to
    /// `sequence` are synced. The result may be slightly too low, because an extent counts only
    /// when all of its records are synced.
    pub(super) fn synced(&self, sequence: u64) -> Index {
        let synced = self.extents.partition_point(|extent| extent.sequence <= sequence);
        self.first_of(synced).previous()
    }

    /// Reads the entries after `after`, up to `last` or until they exceed `max_bytes` of payload.
    /// All of them must be in the log and synced.
    ///
    /// # Errors
    /// If the entries cannot be read any more.
    pub(super) fn read(
        &self,
        disk: &impl DiskFiles,
        crc_seed_of: impl Fn(u64) -> CrcSeed,
        after: Index,
        last: Index,
        max_bytes: u64,
    ) -> Result<MemoryLog, StorageError> {
        // `Term(0)` is a placeholder for the term of the entry `after`. That term does not matter,
        // because the caller uses only the entries that follow.
        let mut found = MemoryLog::starting_after(Position::new(Term(0), after));
        // Start at the extent that contains the first requested entry.
        let begun_extents = self.extents.partition_point(|extent| extent.first <= after.next());
        let place = begun_extents.saturating_sub(1);

        // The result of the last read from the disk, which may cover several extents.
        let mut buffer_segment = 0;
        let mut buffer_start = 0;
        let mut buffer = Bytes::new();
        for (extent, next_place) in self.extents.range(place..).zip(place + 1..) {
            if found.last.index >= last || found.bytes() > max_bytes {
                break;
            }

            let file = FileId::Log(extent.segment);
            let is_buffered = extent.segment == buffer_segment
                && extent.end <= buffer_start + buffer.len() as u64;
            if !is_buffered {
                // Also read the extents that follow, because a slow disk takes about as long for a
                // small read as for a large one.
                buffer_segment = extent.segment;
                buffer_start = extent.at;
                let fits = |later: &&Extent| {
                    later.segment == buffer_segment
                        && later.first <= last
                        && later.end - buffer_start <= READ_BYTES
                };
                let last_fitting = self.extents.range(next_place..).take_while(fits).last();
                let buffer_end = last_fitting.unwrap_or(extent).end;
                buffer =
                    disk.read_range(file, buffer_start, (buffer_end - buffer_start) as usize)?;
            }

            // Decode the extent's records. Stop at the index at which the next extent begins: any
            // further entries in this extent have been replaced.
            let end = self.first_of(next_place).min(last.next());
            let crc_seed = crc_seed_of(buffer_segment).at_offset(buffer_start);
            let mut at = (extent.at - buffer_start) as usize;
            while found.last.index.next() < end {
                let next = found.last.index.next();
                let unreadable = || StorageError::Unreadable { file, at: buffer_start + at as u64 };
                let record = Record::read(&buffer, at, crc_seed).ok_or_else(unreadable)?;
                if record.kind == RecordKind::Entries {
                    // The record's entries must begin at or before `next`, or some are missing.
                    // Take those from `next` up to `end`. `slice` ignores any part of that range
                    // that the record does not have.
                    let entries =
                        decode_entries(&record, &buffer).filter(|(first, _)| *first <= next);
                    let (first, entries) = entries.ok_or_else(unreadable)?;
                    found.append(
                        next,
                        entries.slice((next - first) as usize, (end - first) as usize),
                    );
                }
                at = record.end;
            }
        }
        Ok(found)
    }
}
