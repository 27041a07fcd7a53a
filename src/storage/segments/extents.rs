//! [`Extents`] records where the entries of the log are on the disk, so that those unlikely to be
//! read again need not stay in memory.
//!
//! An *extent* is a byte range of a segment that is read as a whole and contains consecutive
//! entries. When a leader's entries replace earlier ones, a new extent begins, and the replaced
//! entries stay on the disk. So an entry in an extent is valid only if its index is below the first
//! index of the next extent.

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
        let mut follows = first == self.next;
        self.next = Index(first.0 + count as u64);
        while self.extents.back().is_some_and(|extent| extent.first >= first) {
            self.extents.pop_back();
            follows = false;
        }

        // Extend the last extent if the entries continue it and it has room.
        match self.extents.back_mut() {
            Some(last) if follows && last.segment == segment && end - last.at <= EXTENT_BYTES => {
                last.end = end;
                last.sequence = sequence;
            }
            _ => self.extents.push_back(Extent { first, segment, at, end, sequence }),
        }
    }

    /// Drops the extents that contain only entries up to `to`.
    pub(super) fn compact(&mut self, to: Index) {
        // The first extent can go if the second begins no later than the first entry that stays.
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

    /// Returns the last entry that can be read if the log is synced up to this record. This may be
    /// slightly too low, because an extent counts as a whole.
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
        let mut found = MemoryLog::starting_after(Position::new(Term(0), after));
        let later = self.extents.partition_point(|extent| extent.first <= after.next());
        let place = later.saturating_sub(1);

        // These variables hold the last read from the disk: its segment, its offset and its bytes.
        let mut segment = 0;
        let mut start = 0;
        let mut part = Bytes::new();
        for (extent, following) in self.extents.range(place..).zip(place + 1..) {
            if found.last.index >= last || found.bytes() > max_bytes {
                break;
            }

            let file = FileId::Log(extent.segment);
            if extent.segment != segment || extent.end > start + part.len() as u64 {
                // Also read the extents that follow, because a slow disk takes about as long for a
                // small read as for a large one.
                segment = extent.segment;
                start = extent.at;
                let fits = |it: &&Extent| {
                    it.segment == segment && it.first <= last && it.end - start <= READ_BYTES
                };
                let more = self.extents.range(following..).take_while(fits).last();
                let end = more.map_or(extent.end, |it| it.end);
                part = disk.read_range(file, start, (end - start) as usize)?;
            }

            // Decode the extent's records. Entries from the first of the next extent on were
            // replaced, and are left out.
            let end = self.first_of(following).min(last.next());
            let crc_seed = crc_seed_of(segment).at_offset(start);
            let mut at = (extent.at - start) as usize;
            while found.last.index.next() < end {
                let next = found.last.index.next();
                let unreadable = || StorageError::Unreadable { file, at: start + at as u64 };
                let record = Record::read(&part, at, crc_seed).ok_or_else(unreadable)?;
                if record.kind == RecordKind::Entries {
                    let entries =
                        decode_entries(&record, &part).filter(|(first, _)| *first <= next);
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
