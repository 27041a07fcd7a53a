//! [`CorruptedLog`] walks through a corrupted log and past the records that it has lost, so that an
//! inspection or a salvage can use the rest.
//!
//! The log is stored in files called *segments*. Its records have consecutive sequence numbers, and
//! each record states up to which number the log had been fsynced when it was written. A *hole* is
//! a run of sequence numbers without a valid record, although a later record states that the first
//! of them was fsynced. After a hole, the walk continues with the next valid record.
//!
//! But not every valid record belongs to the log. A *torn tail* is the unsynced writes that a crash
//! interrupted. Recovery cuts such a tail off without erasing it, and the server reuses its
//! sequence numbers in the next segment. For example, if a crash tears record 12 and leaves 13
//! intact, the next segment begins with a new record 12, and the old 13 stays on the disk. A record
//! that may be such a leftover is *doubtful*, and the walk never resumes at a doubtful record.
//!
//! Other terms in this file:
//!
//! - A *header* is the first record of a segment. A *head* is the fields of any record that come
//!   before its payload.
//! - The *salt* is a random input to the records' checksums, and is stored in the headers.
//! - A *link* is a record at the end of a segment that names the next segment. It is written only
//!   once the header of that segment is durable.
//! - A *sync mark* is a record without a payload, which only states how far the log is synced.
//!
//! Throughout the file, a `LogEnd` named `end` is how far the walk has come: `end.at` is the offset
//! after the last valid record, and `end.next` is the sequence number that should follow.
//! `end.place` is the position of that record's file in the list of files, and `end.opened` is
//! `false` until the walk has found its first record.

use bytes::Bytes;
use jangada_raft::Index;

use super::tolerant_reader::TolerantReader;
use super::{LogEnd, LogFile, LogFiles};
use crate::identity::Identity;
use crate::segments::correction::initial_difference;
use crate::segments::payload::{SnapshotRecord, VOTE_LENGTH, unverified_entries};
use crate::segments::record::{self, CrcSeed, HEAD, HEADER_BYTES, Record, RecordKind};
use crate::{DiskFiles, FileId, StorageError, TornTail};

/// How many records are tried to derive a lost salt.
const MAX_SALT_CANDIDATES: usize = 16;

/// The files of a corrupted log, in memory.
pub(in crate::segments) struct CorruptedLog {
    pub(in crate::segments) files: LogFiles,
    /// The file and offset of the last byte that the disk failed to read.
    unreadable: Option<(FileId, u64)>,
}

/// What a walk through a corrupted log finds.
pub(in crate::segments) enum Step<'a> {
    /// A valid record, with the ID and the bytes of its file.
    Record(FileId, &'a Bytes, &'a Record),
    Hole(Hole),
}

/// Consecutive records that are lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::segments) struct Hole {
    /// Where the first lost record began.
    pub(in crate::segments) file: FileId,
    pub(in crate::segments) at: u64,
    /// The sequence numbers of the first and of the last lost record.
    pub(in crate::segments) first: u64,
    pub(in crate::segments) last: u64,
    pub(super) content: Content,
}

/// What was in a hole, apart from headers and sync marks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Content {
    Nothing,
    Vote,
    Snapshot,
    /// One record of entries, with the index of its first entry and the number of entries. The
    /// index is read from the corrupted record, and may be wrong.
    Entries(Index, u64),
    Unknown,
}

impl CorruptedLog {
    /// Reads the files that are left of a log.
    ///
    /// # Errors
    /// If there are none, or if they belong to another server or have another format.
    pub(in crate::segments) fn read(
        disk: &impl DiskFiles,
        identity: &Identity,
    ) -> Result<Self, StorageError> {
        let disk = TolerantReader::new(disk);
        // `false` accepts a log whose first files are missing. The walk reports them as a hole.
        let mut files = LogFiles::read_from(&disk, identity, false)?;
        files.restore_salt(identity);
        Ok(Self { files, unreadable: disk.unreadable.get() })
    }

    /// Returns the segments, each with its bytes and the seed of its checksums.
    pub(in crate::segments) fn segments(&self) -> impl Iterator<Item = (FileId, &Bytes, CrcSeed)> {
        self.files.files.iter().map(|file| (FileId::Log(file.number), &file.bytes, file.crc_seed))
    }

    /// Visits the records and the holes in order. `visit` returns whether it could decode a record.
    /// A file without a header is assumed to have had a size of `segment_bytes`.
    ///
    /// Returns the end of the log, and the torn tail after it if there is one.
    ///
    /// # Errors
    /// If a record cannot be decoded, or if the end of the log is lost.
    pub(in crate::segments) fn walk(
        &self,
        segment_bytes: u64,
        mut visit: impl FnMut(Step<'_>) -> bool,
    ) -> Result<(LogEnd, Option<TornTail>), StorageError> {
        let LogFiles { files, beginning, .. } = &self.files;
        let records_by_file: Vec<_> = files.iter().map(LogFile::valid_records).collect();

        // Find how far the log was synced, according to any record or link.
        let linked_headers = files.iter().filter_map(LogFile::link).map(|(_, header)| header);
        let last_synced = records_by_file
            .iter()
            .flatten()
            .map(|record| record.synced)
            .chain(linked_headers)
            .max();

        let next = beginning.sequence;
        let mut end = LogEnd { place: 0, opened: false, bytes: 0, at: 0, next, synced: 0 };
        for (place, (file, records)) in files.iter().zip(&records_by_file).enumerate() {
            let bytes = file.header().map_or(segment_bytes, |(header, _)| header.bytes);
            let first_doubtful = self.first_doubtful(place, records);
            for record in records {
                if record.sequence != end.next {
                    // Skip the rest of the file if the gap was never synced, or if the record may
                    // be left over from a torn tail.
                    let was_gap_synced = last_synced >= Some(end.next);
                    if !was_gap_synced || record.sequence >= first_doubtful {
                        break;
                    }
                    // A number that goes backwards is explained neither by a hole nor by a crash.
                    if record.sequence < end.next {
                        return Err(self.files.corrupted(end));
                    }
                    visit(Step::Hole(self.hole(end, place, record)));
                }

                if !visit(Step::Record(FileId::Log(file.number), &file.bytes, record)) {
                    return Err(self.files.corrupted(end));
                }
                let next = record.sequence + 1;
                let synced = end.synced.max(record.synced);
                end = LogEnd { place, opened: true, bytes, at: record.end, next, synced };
            }
        }

        // Unreadable sectors were read as zeros, which look like the end of the log. If there is
        // such a sector at or after the apparent end, it may have held further records.
        if self.unreadable >= Some((FileId::Log(files[end.place].number), end.at as u64)) {
            return Err(self.files.corrupted(end));
        }
        Ok((end, self.files.check_tail(end)?))
    }

    /// Returns the lowest sequence number at which a record of this file may be left over from a
    /// torn tail. `place` is the position of the file in the list of files.
    ///
    /// Either of two facts shows that a record is not such a leftover:
    ///
    /// - Its sequence number is below that of the next segment's header. After a torn tail, that
    ///   header takes the first number that was cut off, so all lower numbers were kept.
    /// - All records before it were synced. No crash can have torn any of those, so recovery
    ///   reached this record and kept it.
    fn first_doubtful(&self, place: usize, records: &[Record]) -> u64 {
        let files = &self.files.files;
        // If a later header is lost, its number is unknown. The 0 then rules out no record.
        let header_sequence =
            |file: &LogFile| file.header().map_or(0, |(_, record)| record.sequence);
        let linked_header = files[place].link().map(|(_, header)| header);
        let next_header =
            linked_header.or_else(|| files[place + 1..].iter().map(header_sequence).min());

        let synced = records.iter().map(|record| record.synced).max().unwrap_or(0);
        // Record `synced + 1` is the last one whose predecessors were all synced, so no record
        // before `synced + 2` is doubtful.
        next_header.unwrap_or(u64::MAX).max(synced.saturating_add(2))
    }

    /// Returns the hole between `end` and the next valid record, which is in the file at `place`.
    fn hole(&self, end: LogEnd, place: usize, next: &Record) -> Hole {
        let LogFiles { files, beginning, .. } = &self.files;
        let end_file = &files[end.place];
        let count = next.sequence - end.next;
        let hole = |file, at: usize, content| {
            let first = end.next;
            let last = next.sequence - 1;
            Hole { file: FileId::Log(file), at: at as u64, first, last, content }
        };

        // The hole is within one file. Its size in bytes, minus one head for each lost record, is
        // the total size of its payloads.
        if end.opened && place == end.place {
            let heads = HEAD.saturating_mul(count as usize);
            let payloads = next.at.checked_sub(end.at.saturating_add(heads));
            return hole(end_file.number, end.at, end_file.content(end, payloads));
        }
        // Only the header of the next record's file is lost.
        if count == 1 && next.at == HEADER_BYTES {
            return hole(files[place].number, 0, Content::Nothing);
        }
        // The log has lost its first records.
        if !end.opened {
            return hole(beginning.file, 0, Content::Unknown);
        }
        // The previous file is complete, and the hole begins with the header that it links to.
        if let Some((file, header_sequence)) = end_file.link()
            && header_sequence == end.next
        {
            return hole(file, 0, Content::Unknown);
        }
        // The hole begins in the previous file. Its size can be known only if it is a single
        // record.
        let payloads = if count == 1 { end_file.last_payload(end) } else { None };
        hole(end_file.number, end.at, end_file.content(end, payloads))
    }
}

impl LogFiles {
    /// Derives the salt from the records, if all headers are lost. No record is valid without it.
    fn restore_salt(&mut self, identity: &Identity) {
        // Files count as obsolete only because a valid header says so, and that header has the
        // salt.
        if !self.obsolete.is_empty() || self.files.iter().any(|file| file.header().is_some()) {
            return;
        }
        let Some(wrong_bits) = self.files.first().and_then(LogFile::error_of_salt) else { return };

        self.salt ^= wrong_bits;
        for file in &mut self.files {
            file.crc_seed = CrcSeed::for_segment(identity, self.salt, file.number);
        }
    }
}

impl LogFile {
    /// Returns the bits to flip in the salt so that two consecutive records near the beginning of
    /// the file become valid. Any single record is valid for some salt, so the second one confirms
    /// the result.
    fn error_of_salt(&self) -> Option<u32> {
        let candidates = Record::search_unverified(&self.bytes, HEADER_BYTES, 1);
        candidates.take(MAX_SALT_CANDIDATES).find_map(|(record, _)| {
            // Assume that the record is intact, and that only the salt is wrong. The salt is XORed
            // into the CRC's initial value, so running the CRC backwards turns the mismatch of the
            // checksums into the wrong bits of the salt.
            let bytes = &self.bytes[record.at..record.end];
            let crc_seed = self.crc_seed.at_offset(record.at as u64);
            let difference = record::checksum_difference(bytes, crc_seed)?;
            let wrong_bits = initial_difference(record::checksummed_length(bytes), difference);

            // The following record must be valid with the corrected salt too.
            Record::read(&self.bytes, record.end, self.crc_seed.with_salt_error(wrong_bits))?;
            Some(wrong_bits)
        })
    }

    /// Returns the file's valid records in order, except for its link.
    fn valid_records(&self) -> Vec<Record> {
        let header = self.header().map(|(_, record)| record);
        let others = Record::search(&self.bytes, HEADER_BYTES, self.crc_seed, 1);
        header.into_iter().chain(others.filter(|record| record.kind != RecordKind::Link)).collect()
    }

    /// Returns the length and the kind in the head of the corrupted record at `end`. Returns `None`
    /// if the head does not have the expected sequence number.
    fn unverified_head(&self, end: LogEnd) -> Option<(usize, RecordKind)> {
        if record::unverified_sequence(&self.bytes, end.at) != Some(end.next) {
            return None;
        }
        record::unverified_length(&self.bytes[end.at..])
    }

    /// Returns the size of the payload of the record after `end`, with padding. This is for the
    /// last record of a file: no later record marks its end, so the size must come from its
    /// unverified head.
    fn last_payload(&self, end: LogEnd) -> Option<usize> {
        if self.has_checksum_of_mark(end) {
            return Some(0);
        }
        // `content` identifies a mark or a vote by its size alone, so trust such a length only if
        // the kind agrees with it. `content` checks a greater length itself, by parsing the
        // payload.
        match self.unverified_head(end)? {
            (length @ 0, RecordKind::SyncMark) | (length @ VOTE_LENGTH, RecordKind::Vote) => {
                Some(length)
            }
            (length, _) => (length > VOTE_LENGTH).then(|| record::size(length) - HEAD),
        }
    }

    /// Returns whether the corrupted record at `end` was a sync mark, judging by its stored
    /// checksum.
    ///
    /// A mark has no payload, so its checksum can be computed from its place and sequence number,
    /// assuming that the mark was written after all earlier records were synced.
    fn has_checksum_of_mark(&self, end: LogEnd) -> bool {
        let mut mark = Vec::new();
        let numbers = (RecordKind::SyncMark, end.next, end.next - 1);
        record::write(&mut mark, self.crc_seed, end.at as u64, numbers, |_| {});
        self.bytes[end.at..].starts_with(&mark[..size_of::<u32>()])
    }

    /// Infers what was in the hole that begins at `end`. `payloads` is the total size of its
    /// payloads with padding, or `None` if that is unknown.
    ///
    /// The size alone identifies sync marks, which have no payload, and a vote, whose payload is
    /// shorter than any other. A longer record is identified by parsing its corrupted bytes. The
    /// result is trusted only if it has exactly that size.
    fn content(&self, end: LogEnd, payloads: Option<usize>) -> Content {
        // Whether a payload of this length, with its padding, would have exactly the known size.
        let fits = |length| payloads == Some(record::size(length) - HEAD);
        if fits(0) {
            return Content::Nothing;
        }
        if fits(VOTE_LENGTH) {
            return Content::Vote;
        }
        let payload = self.bytes.get(end.at + HEAD..).unwrap_or_default();
        if let Some((first, count, length)) = unverified_entries(payload)
            && fits(length)
        {
            return Content::Entries(first, count);
        }
        if let Some((length, kind @ (RecordKind::Snapshot | RecordKind::SnapshotOnLog))) =
            self.unverified_head(end)
            && fits(length)
            && payload.get(..length).and_then(|bytes| SnapshotRecord::decode(kind, bytes)).is_some()
        {
            return Content::Snapshot;
        }
        Content::Unknown
    }
}
