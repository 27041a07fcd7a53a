//! Recovery reads the log when a server starts. It finds where the log begins and ends, and decides
//! whether what follows the end was never durable, or was durable and is corrupted.
//!
//! The log is a series of files, called *segments*, that consist of records. Each record has a
//! sequence number, and states up to which number the log had been fsynced when it was written. The
//! first record of a file is its *header*. Headers also hold the *salt*, a random input to the
//! checksums of all other records.
//!
//! **Where the log begins.** Each header states which file was the first that the log needed when
//! the header was written. The last header counts, and earlier files than the one it names are not
//! read. They are left over from an unfinished removal, or kept because they hold chunks of a
//! snapshot. The header also states the log's *base*, the position before the first needed entry.
//!
//! The first file that is needed may begin with entries whose predecessors were in a removed file.
//! For example, the base is 100, but the file begins with entry 120. The file with the entries 101
//! to 119 can have been removed only because a later record replaced them, and entry 120 with them.
//! So recovery skips such entries.
//!
//! **Where the log ends.** Records are numbered without gaps. Record `n + 1` directly follows
//! record `n`, or is the header of a later file: a file that is full, or whose end recovery has cut
//! off, is never written to again. The log ends at the first number that is missing. What follows
//! decides what that means:
//!
//! - If no later record follows or was begun, the log simply ended there. The bytes after it are
//!   zeros, or old records if the disk has reused the file of a removed segment. Those have lower
//!   numbers, and their checksums are not valid in this file.
//! - If any later record states that the missing number was fsynced, the log is corrupted, whether
//!   by a flipped bit, a lost write or a misdirected one.
//! - Anything else is a *torn tail*, which the disk had not finished writing when the server
//!   stopped.
//!
//! No later file can reveal the loss of the last file. So each file gets a *link* to the next one,
//! once the next file's header is fsynced. If a linked header is missing, the log is corrupted. It
//! is also corrupted if a file is too short for a header, because files get their name only after
//! they have their size.
//!
//! **Corrupted logs.** A server does not start from a corrupted log, with one exception:
//! `covered.rs` skips a *hole*, which is a run of lost records, if the snapshot makes up for it.
//!
//! A *salvage* creates a new cluster from what is left of a log. For that, `tolerant_reader.rs`
//! reads what the disk still returns, `holes.rs` walks past the corruption, `rescue.rs` decides
//! whether enough is left, and `gaps.rs` replaces lost entries with no-ops.

mod covered;
mod gaps;
mod holes;
mod rescue;
mod tolerant_reader;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Entries, Index, Position, Term};

use super::Options;
use super::compaction::SegmentFile;
use super::extents::Extents;
use super::payload::{ChunkInLog, SnapshotRecord, Vote, decode_entries};
use super::payload_index::{LogLocation, PayloadIndex};
use super::record::{
    self, Beginning, CrcSeed, HEADER_BYTES, Header, LINK_BYTES, ParsedHeader, PayloadReader,
    Record, RecordKind,
};
use crate::disk::is_zeroed;
use crate::identity::Identity;
use crate::memory_log::MemoryLog;
use crate::{DiskError, DiskFiles, FileId, Snapshot, StorageError, TornTail};
use covered::Skips;
pub use gaps::{LostEntries, Tolerance};
pub(super) use holes::{CorruptedLog, Hole, Step};

/// How many bytes are read of a file without a valid header, whose intended size is unknown. This
/// is the usual size of a segment.
const HEADERLESS_BYTES: u64 = 16 << 20;

/// What the headers of a log's files state.
struct Headers {
    /// The numbers of all files, ascending, including those without a header.
    numbers: Vec<u64>,
    /// The sizes of the files with a header.
    sizes: BTreeMap<u64, u64>,
    /// Where the log begins; `None` if there is no header.
    beginning: Option<Beginning>,
    salt: u32,
}

/// The files of a log, from its beginning on, in memory.
pub(crate) struct LogFiles {
    files: Vec<LogFile>,
    beginning: Beginning,
    /// The numbers of the files before the beginning.
    obsolete: Vec<u64>,
    salt: u32,
    /// The holes (runs of lost records) that a walk skips.
    skips: Skips,
}

/// A segment, in memory.
pub(super) struct LogFile {
    pub(super) number: u64,
    bytes: Bytes,
    /// The seed for the checksums of the file's records.
    crc_seed: CrcSeed,
}

/// Everything that recovery has found in a log.
pub(super) struct RecoveredLog {
    pub(super) vote: Vote,
    pub(super) snapshot: Snapshot,
    /// The chunks of the snapshot whose bytes are part of log entries, with their locations.
    pub(super) in_log: Vec<ChunkInLog>,
    pub(super) log: MemoryLog,
    /// Where the entries are on the disk.
    pub(super) extents: Extents,
    /// Where the large payloads of entries are on the disk, so that a snapshot can refer to them.
    pub(super) payloads: PayloadIndex,
    /// The sequence number of the last record that carries data: a vote, entries or a snapshot.
    pub(super) written: u64,
    /// The end of the log. Its offset is the end of the file if new records must go to a new
    /// segment.
    pub(super) end: LogEnd,
    pub(super) beginning: Beginning,
    pub(super) segments: Vec<SegmentFile>,
    /// The number of the last file, whatever it contains.
    pub(super) last_segment: u64,
    /// Files that are not needed: those before the beginning, and those for records that were never
    /// written.
    pub(super) obsolete: Vec<u64>,
    /// The segment that contains the record of the snapshot.
    pub(super) snapshot_file: u64,
    pub(super) torn: Option<TornTail>,
    /// The segment and the byte range of each run of corrupted records that was skipped.
    pub(super) skipped: Vec<(u64, Range<u64>)>,
    pub(super) salt: u32,
}

/// How far a walk through the log has come. After a complete walk, this is the end of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogEnd {
    /// The position in `LogFiles::files` of the file that the walk has reached.
    place: usize,
    /// Whether the walk has entered that file. This is `false` only until the first record is
    /// found.
    opened: bool,
    /// The size of the file according to its header.
    pub(super) bytes: u64,
    /// The offset after the last record.
    pub(crate) at: usize,
    /// The first sequence number that is missing.
    pub(super) next: u64,
    /// The last record that any record states to be synced.
    pub(crate) synced: u64,
}

impl LogFile {
    pub(super) fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// Returns the file's header and its record, if the header is valid. A header of another format
    /// does not occur here, because `Headers::read` has already refused it.
    fn header(&self) -> Option<(Header, Record)> {
        match Header::of(self.number, &self.bytes) {
            ParsedHeader::Header(header, record) => Some((header, record)),
            ParsedHeader::Format(_) | ParsedHeader::Nothing => None,
        }
    }

    /// Returns the number of the next file and the sequence number of its header, if this file
    /// links to it.
    pub(super) fn link(&self) -> Option<(u64, u64)> {
        let at = self.bytes.len().checked_sub(LINK_BYTES)?;
        let link = Record::read(&self.bytes, at, self.crc_seed)?;
        let next = PayloadReader(link.payload(&self.bytes)).read_u64()?;
        if link.kind != RecordKind::Link || next <= self.number {
            return None;
        }
        // A link repeats the sequence number of the record before the next file's header.
        Some((next, link.sequence + 1))
    }

    /// Searches the file from offset `at` on for valid records with a sequence number of at least
    /// `min_sequence`. Returns the highest sequence number that any of them states to be synced, or
    /// `None` if there is no such record.
    fn synced_after(&self, at: usize, min_sequence: u64) -> Option<u64> {
        Record::search(&self.bytes, at, self.crc_seed, min_sequence)
            .map(|record| record.synced)
            .max()
    }
}

impl Headers {
    /// Reads the headers, from the last one back to where the log begins. Earlier files are
    /// skipped, because there may be a million of them.
    ///
    /// # Errors
    /// If a header that the log needs cannot be read, or if a header belongs to another server or
    /// has another format.
    fn read(disk: &impl DiskFiles, identity: &Identity) -> Result<Self, StorageError> {
        let mut numbers = Vec::new();
        let mut sizes = BTreeMap::new();
        let mut beginning: Option<Beginning> = None;
        let mut salt = None;
        let mut unverified_salt = None;
        let mut unreadable = None;

        for id in disk.files()?.into_iter().rev() {
            let FileId::Log(number) = id else { continue };
            numbers.push(number);
            if beginning.is_some_and(|beginning| number < beginning.file) {
                continue;
            }

            // An unreadable header is an error only if its file turns out to be needed.
            let bytes = match disk.read_prefix(id, HEADER_BYTES) {
                Err(error @ DiskError::Unreadable { .. }) => {
                    unreadable.get_or_insert((number, error));
                    continue;
                }
                read => read?,
            };

            match Header::of(number, &bytes) {
                ParsedHeader::Header(header, _) if header.identity == *identity => {
                    beginning = beginning.max(Some(header.beginning));
                    salt.get_or_insert(header.salt);
                    sizes.insert(number, header.bytes);
                }
                ParsedHeader::Header(header, _) => {
                    let found = header.identity;
                    let expected = *identity;
                    return Err(StorageError::IdentityMismatch { file: id, found, expected });
                }
                ParsedHeader::Format(found) => {
                    return Err(StorageError::Format { file: id, found, expected: record::FORMAT });
                }
                // Remember the salt in the invalid header. If no valid header is left, it is the
                // only way to verify the records, which show that this is a corrupted log and not
                // an empty one.
                ParsedHeader::Nothing => {
                    unverified_salt.get_or_insert(record::unverified_salt(&bytes));
                }
            }
        }

        // Fail unless all unreadable files are before the beginning of the log. `unreadable` is the
        // newest of them. If even that one is before the beginning, its header cannot have stated
        // a later beginning, because no header states a beginning later than its own file.
        if let Some((number, error)) = unreadable
            && beginning.is_none_or(|beginning| beginning.file <= number)
        {
            return Err(error.into());
        }

        numbers.reverse();
        Ok(Self { numbers, sizes, beginning, salt: salt.or(unverified_salt).unwrap_or(0) })
    }
}

impl LogFiles {
    /// Reads the log's files into memory. Each file is read only up to the size that its header
    /// states, because a corrupted file system may return sparse files of any size.
    ///
    /// # Errors
    /// If there are none, if they cannot be read, or if they belong to another server or have
    /// another format.
    pub(crate) fn read(disk: &impl DiskFiles, identity: &Identity) -> Result<Self, StorageError> {
        Self::read_from(disk, identity, true)
    }

    /// Reads the files of the log. If its first files are missing, that is an error only if
    /// `needs_first` is set.
    fn read_from(
        disk: &impl DiskFiles,
        identity: &Identity,
        needs_first: bool,
    ) -> Result<Self, StorageError> {
        let (empty, unread) = Self::list(disk, identity, needs_first)?;
        Ok(Self { files: unread.collect::<Result<_, _>>()?, ..empty })
    }

    /// Reads the headers. Returns a `LogFiles` whose list of files is still empty, and an iterator
    /// that reads those files one at a time. If the log's first files are missing, that is an error
    /// only if `needs_first` is set.
    fn list(
        disk: &impl DiskFiles,
        identity: &Identity,
        needs_first: bool,
    ) -> Result<(Self, impl Iterator<Item = Result<LogFile, StorageError>>), StorageError> {
        let Headers { mut numbers, sizes, beginning, salt } = Headers::read(disk, identity)?;
        let Some(first) = numbers.first() else { return Err(StorageError::NotFormatted) };
        // Without any valid header, assume that the log was never compacted.
        let uncompacted = Beginning { file: *first, sequence: 1, base: Position::default() };
        let beginning = beginning.unwrap_or(uncompacted);

        let place = numbers.partition_point(|file| *file < beginning.file);
        let needed = numbers.split_off(place);
        let newest_with_header = sizes.keys().next_back().copied();
        let load = move |number| -> Result<LogFile, StorageError> {
            let max_bytes = sizes.get(&number).copied().unwrap_or(HEADERLESS_BYTES);
            let bytes = disk.read_prefix(FileId::Log(number), max_bytes as usize)?;
            let crc_seed = CrcSeed::for_segment(identity, salt, number);
            Ok(LogFile { number, bytes, crc_seed })
        };

        if needed.first().is_some_and(|first| *first == beginning.file || !needs_first) {
            let skips = Skips::new();
            let empty = Self { files: Vec::new(), beginning, obsolete: numbers, salt, skips };
            return Ok((empty, needed.into_iter().map(load)));
        }

        // The file in which the log begins does not exist. Either that file is lost, or it was
        // removed on purpose, and what is lost is a newer file whose header stated a later
        // beginning. If the newest remaining file links to a successor, report that successor as
        // lost.
        let link = match newest_with_header {
            Some(number) => load(number)?.link(),
            None => None,
        };
        let (file, sequence) = link.unwrap_or((beginning.file, beginning.sequence));
        Err(StorageError::Damaged { file: FileId::Log(file), at: 0, sequence })
    }

    /// Returns the ID and the size of each file that the log needs, and the file that it links to,
    /// if any.
    pub(super) fn segments(&self) -> impl Iterator<Item = (FileId, u64, Option<FileId>)> {
        let next = |file: &LogFile| file.link().map(|(next, _)| FileId::Log(next));
        self.files.iter().map(move |file| (FileId::Log(file.number), file.size(), next(file)))
    }

    /// Visits every record of the log in order. `visit` returns whether it could decode the record.
    ///
    /// # Errors
    /// If a record cannot be decoded.
    pub(crate) fn walk(
        &self,
        visit: impl FnMut(FileId, &Bytes, &Record) -> bool,
    ) -> Result<LogEnd, StorageError> {
        self.walk_from(self.start(), visit)
    }

    /// Returns the position at which a walk starts, before the first record.
    fn start(&self) -> LogEnd {
        let next = self.beginning.sequence;
        LogEnd { place: 0, opened: false, bytes: 0, at: 0, next, synced: 0 }
    }

    /// Continues a [`walk`](Self::walk) from `end`.
    fn walk_from(
        &self,
        mut end: LogEnd,
        mut visit: impl FnMut(FileId, &Bytes, &Record) -> bool,
    ) -> Result<LogEnd, StorageError> {
        while let Some((record, mut reached)) = self.next(end) {
            let LogFile { number, bytes, .. } = &self.files[reached.place];
            if !visit(FileId::Log(*number), bytes, &record) {
                return Err(self.corrupted(end));
            }
            reached.synced = end.synced.max(record.synced);
            end = reached;
        }
        Ok(end)
    }

    /// Returns the record that follows `end`, and the position after that record. Returns `None` if
    /// the log ends at `end`.
    fn next(&self, end: LogEnd) -> Option<(Record, LogEnd)> {
        let LogFile { bytes, crc_seed, .. } = &self.files[end.place];
        let next = end.next + 1;

        // The next record is usually in the same file.
        if end.opened
            && let Some(record) = Record::read(bytes, end.at, *crc_seed)
            && record.sequence == end.next
            && record.kind != RecordKind::Header
        {
            return Some((record, LogEnd { at: record.end, next, ..end }));
        }
        // If a hole that is to be skipped begins here, a placeholder record stands in for it.
        if let Some(passed) = self.pass_hole(end) {
            return Some(passed);
        }

        // Otherwise, it can only be the header of a later file.
        let first_candidate = if end.opened { end.place + 1 } else { 0 };
        self.files.iter().enumerate().skip(first_candidate).find_map(|(place, file)| {
            let (header, record) = file.header()?;
            let reached =
                LogEnd { place, opened: true, bytes: header.bytes, at: record.end, next, ..end };
            (record.sequence == end.next).then_some((record, reached))
        })
    }

    /// Examines what follows `end`, the last valid record of the log. Returns the torn tail if a
    /// crash has left an incomplete write there, and `None` if the log ends cleanly.
    ///
    /// # Errors
    /// If what follows shows that the log is corrupted, or was never formatted.
    fn check_tail(&self, end: LogEnd) -> Result<Option<TornTail>, StorageError> {
        let file = &self.files[end.place];
        let later_files = &self.files[end.place + 1..];
        let has_records = end.next > self.beginning.sequence;
        let truncated = self.truncated_file(end);

        // Usually only zeros follow. Check that first, because a search for records takes longer.
        let ends_in_complete_last_file =
            has_records && later_files.is_empty() && truncated.is_none();
        if ends_in_complete_last_file && is_zeroed(&file.bytes[end.at..]) {
            return Ok(None);
        }

        // The log is corrupted if a link or a later record shows that something missing was synced,
        // or if a file is shorter than it was created.
        let in_headers =
            later_files.iter().filter_map(LogFile::header).map(|(_, record)| record.synced);
        let in_this_file = file.synced_after(end.at, end.next);
        let in_later_files = later_files.iter().filter_map(|file| file.synced_after(0, end.next));
        let synced = in_headers.chain(in_this_file).chain(in_later_files).max();
        let mut corruption = if let Some(error) = self.missing_linked_file(end) {
            Some(error)
        } else if synced >= Some(end.next) {
            Some(self.missing_record(end, in_this_file.is_some()))
        } else {
            truncated.map(|file| StorageError::Truncated {
                file: FileId::Log(file.number),
                bytes: file.size(),
            })
        };
        if is_on(Bug::CutsOffDamage) {
            corruption = None;
        }
        if let Some(corruption) = corruption {
            return Err(corruption);
        }

        // Without any record, the log was either never formatted or has lost its beginning.
        if end.next == 1 {
            return Err(StorageError::NotFormatted);
        }
        if !has_records {
            return Err(self.corrupted(end));
        }

        // Any sign of a later write is a torn tail, because nothing shows that it was synced.
        let is_torn = synced.is_some()
            || !later_files.is_empty()
            || record::unverified_sequence(&file.bytes, end.at) == Some(end.next);
        Ok(is_torn.then_some(TornTail { file: FileId::Log(file.number), at: end.at as u64 }))
    }

    /// Returns whether fragments of torn records may follow the end, although no record begins
    /// right there. If new records were written over them and torn in turn, old and new fragments
    /// could combine into a valid record.
    fn has_remains(&self, end: LogEnd) -> bool {
        let bytes = &self.files[end.place].bytes;
        !is_zeroed(&bytes[end.at..])
            && Record::search_unverified(bytes, end.at, end.next).next().is_some()
    }

    /// Returns the first file that is shorter than it was created, starting at the file in which
    /// the log ends. No crash leaves one, because files get their name only after they have their
    /// size.
    fn truncated_file(&self, end: LogEnd) -> Option<&LogFile> {
        let last = &self.files[end.place];
        if last.size() < end.bytes {
            return Some(last);
        }
        self.files[end.place..].iter().find(|file| file.bytes.len() < HEADER_BYTES)
    }

    /// Returns the error for a header that is missing although there is a link to it. Two links can
    /// show such a loss:
    ///
    /// - The newest file with a header has a link, so there was a newer header.
    /// - The file in which the log ends links to a header with the first missing sequence number.
    fn missing_linked_file(&self, end: LogEnd) -> Option<StorageError> {
        let end_file = &self.files[end.place];
        let mut newest = self.files[end.place..].iter().rfind(|file| file.header().is_some());
        // The log may end in a file without a header. That happens only in a salvage, which reads
        // the records of such a file.
        if newest.is_none() && end.opened {
            newest = Some(end_file);
        }

        let link_at_end = || end_file.link().filter(|(_, header)| *header == end.next);
        let (file, sequence) = newest.and_then(LogFile::link).or_else(link_at_end)?;
        Some(StorageError::Damaged { file: FileId::Log(file), at: 0, sequence })
    }

    /// Returns the error for what is missing after the end: a record of the same file or, if there
    /// is no sign that the file continued, the header of the next one. `has_later` says whether the
    /// same file has a valid record after the end.
    fn missing_record(&self, end: LogEnd, has_later: bool) -> StorageError {
        let file = &self.files[end.place];
        let file_continued = has_later
            || !end.opened
            || file.size() < end.bytes
            || record::unverified_sequence(&file.bytes, end.at) == Some(end.next);
        match self.files.get(end.place + 1) {
            Some(next) if !file_continued && next.header().is_none() => {
                let file = FileId::Log(next.number);
                StorageError::Damaged { file, at: 0, sequence: end.next }
            }
            _ => self.corrupted(end),
        }
    }

    /// Returns the error that reports the record after `end` as corrupted.
    fn corrupted(&self, end: LogEnd) -> StorageError {
        let file = FileId::Log(self.files[end.place].number);
        StorageError::Damaged { file, at: end.at as u64, sequence: end.next }
    }
}

/// The state that results from replaying the records read so far.
struct Replay {
    vote: Vote,
    /// The latest snapshot, and the segment that contains its record.
    snapshot: Option<(Snapshot, u64)>,
    in_log: Vec<ChunkInLog>,
    log: MemoryLog,
    extents: Extents,
    payloads: PayloadIndex,
    /// Whether some entries were skipped because the entries before them are missing.
    gap: bool,
    /// The sequence number of the last record that carries data: a vote, entries or a snapshot.
    written: u64,
    /// The index of the last entry in the most recent record of entries. If corrupted records were
    /// skipped since, this is only an upper bound.
    last_written: Option<Index>,
    /// The segment and the byte range of each run of corrupted records that was skipped.
    skipped: Vec<(u64, Range<u64>)>,
    /// Whether no entries have followed the last skipped record.
    is_after_skipped: bool,
    /// Whether the records that were skipped since the last snapshot may have included a newer
    /// snapshot or a vote.
    may_lack_snapshot: bool,
}

impl Replay {
    fn starting_after(base: Position) -> Self {
        Self {
            vote: Vote { term: Term(0), voted_for: None, recovering: false },
            snapshot: None,
            in_log: Vec::new(),
            payloads: PayloadIndex::default(),
            extents: Extents::default(),
            log: MemoryLog::starting_after(base),
            gap: false,
            written: 0,
            last_written: None,
            skipped: Vec::new(),
            is_after_skipped: false,
            may_lack_snapshot: false,
        }
    }

    /// Replays the records one file at a time, to limit the memory that recovery needs. Returns the
    /// segments, and where the log ends in them.
    fn read_files(
        &mut self,
        files: &mut LogFiles,
        unread: impl Iterator<Item = Result<LogFile, StorageError>>,
        options: &Options,
    ) -> Result<(Vec<SegmentFile>, LogEnd), StorageError> {
        let mut segments = Vec::new();
        // The position in `segments` of the segment whose records are being visited.
        let mut current = 0;
        let mut end = files.start();
        for file in unread {
            let file = file?;
            let previous_place = end.place;
            segments.push(SegmentFile::of(&file));
            files.files.push(file);

            end = files.walk_from(end, |file_id, bytes, record| {
                let FileId::Log(number) = file_id else { return false };
                if record.kind == RecordKind::Header {
                    current = segments.partition_point(|segment| segment.number < number);
                    segments[current].header = Some(record.sequence);
                }
                // A segment that an older version filled to its end has no space for a link.
                if record.end + LINK_BYTES > segments[current].bytes as usize {
                    segments[current].wants_link = false;
                }

                // The record may be the placeholder for a hole, which has nothing to decode.
                if let Some(hole) = files.hole_at(number, record) {
                    self.skip(number, record, hole);
                    return true;
                }
                self.visit(number, bytes, record)
            })?;

            // The files before the one in which the log now ends are not read again, so free their
            // bytes.
            for file in &mut files.files[previous_place..end.place] {
                file.bytes = Bytes::new();
            }
            // If snapshots never refer to payloads in the log, the payloads need not stay in
            // memory. Keep only as many of the latest entries as the cache allows.
            if !options.shares_payloads {
                self.payloads = PayloadIndex::default();
                self.log.evict_entries(self.log.last.index, options.cached_bytes);
            }
        }
        Ok((segments, end))
    }

    /// Replays a record of segment `file`. Returns whether it could be decoded.
    fn visit(&mut self, file: u64, bytes: &Bytes, record: &Record) -> bool {
        let decoded = match record.kind {
            RecordKind::Header | RecordKind::SyncMark => return true,
            RecordKind::Vote => Vote::of(record, bytes).map(|vote| self.vote = vote),
            RecordKind::Entries => decode_entries(record, bytes)
                .filter(|(first, _)| *first > Index(0))
                .map(|(first, entries)| self.append(file, record, first, &entries)),
            RecordKind::Snapshot | RecordKind::SnapshotOnLog => {
                SnapshotRecord::of(record, bytes).map(|saved| self.save(file, saved))
            }
            RecordKind::Chunk | RecordKind::List | RecordKind::Link => None,
        };
        self.written = record.sequence;
        decoded.is_some()
    }

    /// Replays a record of entries.
    fn append(&mut self, file: u64, record: &Record, first: Index, entries: &Entries) {
        self.last_written = Some(Index(first.previous().0 + entries.len() as u64));
        if self.is_after_skipped {
            // Corrupted records were skipped, so the earlier entries may not lead up to these.
            // Start over with these entries. The term before them is unknown, so `Term(0)` is a
            // placeholder. `drop_covered_entries` later replaces this base with the snapshot's.
            self.restart(MemoryLog::starting_after(Position::new(Term(0), first.previous())));
        }
        // Skip entries whose predecessors were in a removed file. A later record must replace them,
        // and so reset `gap`. Otherwise the log is refused.
        self.gap = first > self.log.last.index.next();
        if self.gap {
            return;
        }

        let location =
            LogLocation { segment: file, at: record.at as u64, sequence: record.sequence };
        self.payloads.append(first, entries, location);
        // Leave out the entries up to the base. They are committed, so any record that rewrote them
        // wrote the same entries again.
        let first_needed = first.max(self.log.base.index.next());
        let entries = entries.slice((first_needed - first) as usize, entries.len());
        self.log.truncate(first_needed);
        self.extents.append(first_needed, entries.len(), location, record.end as u64);
        self.log.append(first_needed, entries);
    }

    /// Replays the record of a snapshot.
    fn save(
        &mut self,
        file: u64,
        SnapshotRecord { vote, keep_log, snapshot, in_log }: SnapshotRecord,
    ) {
        self.vote = vote;
        self.in_log = in_log;
        self.may_lack_snapshot = false;
        if !keep_log {
            self.restart(MemoryLog::starting_after(snapshot.meta.last_included));
            self.last_written = None;
        }
        self.snapshot = Some((snapshot, file));
    }
}

/// Recovers a log, file by file. Unless payloads are [shared](Options::shares_payloads), only its
/// last entries stay in memory.
///
/// # Errors
/// If the log is corrupted or missing, or belongs to another server.
pub(super) fn recover(
    disk: &impl DiskFiles,
    identity: &Identity,
    options: &Options,
) -> Result<RecoveredLog, StorageError> {
    recover_skipping(disk, identity, options, Skips::new())
}

/// Recovers a log like [`recover`], but skips these holes.
fn recover_skipping(
    disk: &impl DiskFiles,
    identity: &Identity,
    options: &Options,
    skips: Skips,
) -> Result<RecoveredLog, StorageError> {
    let (mut files, unread) = LogFiles::list(disk, identity, true)?;
    files.skips = skips;
    let mut state = Replay::starting_after(files.beginning.base);
    let (mut segments, mut end) = state.read_files(&mut files, unread, options)?;

    // Refuse the log if its end is corrupted, or if it does not follow its snapshot without a gap.
    let torn = files.check_tail(end)?;
    let is_complete = state.drop_covered_entries();
    if !is_complete {
        return Err(files.corrupted(end));
    }
    let Replay {
        vote, snapshot, in_log, log, extents, mut payloads, gap, written, skipped, ..
    } = state;
    // Without a snapshot, the disk was never completely formatted, and nothing was written to it.
    let (snapshot, snapshot_file) = snapshot.ok_or(StorageError::NotFormatted)?;
    if gap || log.base.index > snapshot.meta.last_included.index {
        return Err(files.corrupted(end));
    }
    payloads.compact(log.base.index);

    if torn.is_some() || files.has_remains(end) {
        // Never overwrite what a crash has left. Treat the segment as full, so that new records go
        // to a new one.
        end.at = end.bytes as usize;
    }

    let LogFiles { files, beginning, mut obsolete, salt, .. } = files;
    let last_segment = segments.last().map_or(1, |segment| segment.number);
    // The files after the end of the log hold none of its records. Still, keep those with a header,
    // because it may be the only header that states where the log begins.
    let headerless = files[end.place + 1..].iter().filter(|file| file.header().is_none());
    let unused: Vec<_> = headerless.map(|file| file.number).collect();
    segments.retain(|segment| !unused.contains(&segment.number));
    obsolete.extend(unused);

    Ok(RecoveredLog {
        vote,
        snapshot,
        in_log,
        log,
        extents,
        payloads,
        written,
        end,
        beginning,
        segments,
        last_segment,
        obsolete,
        snapshot_file,
        torn,
        skipped,
        salt,
    })
}
