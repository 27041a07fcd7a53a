//! This module writes and parses checksummed records. Two kinds of file consist of them:
//! *segments*, which hold the log, and *packs*, which hold the chunks of snapshots. All numbers are
//! little-endian; every record begins at a multiple of 8 bytes.
//!
//! | bytes | what |
//! |---|---|
//! | 4 | CRC-32 of the record's place, and of everything below, including the padding |
//! | 4 | length of the payload |
//! | 8 | sequence number: 1, 2, 3 ... through all files of the log |
//! | 4 | lag: this sequence number minus that of the last record known to be fsynced |
//! | 4 | kind |
//! | length | payload |
//! | 0 to 7 | zeros |
//!
//! The five fields before the payload are the record's *head*. The lag tells recovery how far the
//! log was durable. For example, record 10 with a lag of 3 shows that all records up to 7 were
//! fsynced.
//!
//! A segment begins with a *header*, which is a whole record that describes the file. The last
//! [`LINK_BYTES`] of a segment are reserved for its *link*, a record that names the next segment.
//! The link is outside the sequence of the other records. Packs have no header, and their records
//! are not numbered: each has the sequence number 1.
//!
//! A record's *place* consists of the cluster, the server, the file and the offset. The checksum
//! covers it, so a record that was written to the wrong place is not valid there. For a header, the
//! place is only the offset, because its payload already names the cluster, the server and the
//! file.
//!
//! In segments, the checksum also covers the log's *salt*, a random number that is stored only in
//! the segments' headers. Clients may know everything else, but without the salt they cannot store
//! content that looks like a valid record.
//!
//! **The checksum** is a CRC-32 (IEEE), which is computed in three steps:
//!
//! 1. Take the CRC-32 of the cluster (16 bytes), the server (8), 0 for a segment or 1 for a pack
//!    (1), and the number of the file (8).
//! 2. In a segment, XOR that value with the salt. The result is the *seed*. For a header, the seed
//!    is 0 instead.
//! 3. With the seed as the initial value, hash the offset of the record in its file (8), and then
//!    all of the record except for the checksum itself.
//!
//! **The header** is the first record of every segment, and has this payload:
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `jangada` and a line feed |
//! | 4, 4 | the format, which is 1; the salt |
//! | 16, 8 | the cluster; the server |
//! | 8, 8 | the number of the file; its size |
//! | 8, 8 | where the log begins: the number of that file; the sequence number of its header |
//! | 8, 8 | the term and the index of the entry before the first one that is needed |

use bytes::Bytes;
use crc32fast::Hasher;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{Index, Position, ServerId, Term};

use crate::FileId;
use crate::identity::Identity;

/// The size of a record's *head*, which is the fields before its payload.
pub(super) const HEAD: usize = 24;
/// The size of the checksum with which a record begins.
pub(super) const CRC_BYTES: usize = 4;
const ALIGNMENT: usize = 8;
const MAGIC: [u8; 8] = *b"jangada\n";
pub(super) const FORMAT: u32 = 1;
/// The size of a header's payload: magic, format, salt, cluster, server, file, size, and where the
/// log begins: file, sequence number, term, index.
const HEADER_PAYLOAD: usize = 8 + 8 + 16 + 8 + 8 + 8 + 8 + 8 + 16;
pub(crate) const HEADER_BYTES: usize = HEAD + HEADER_PAYLOAD;
/// The size of a link, whose payload is the number of a file.
pub(super) const LINK_BYTES: usize = HEAD + 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RecordKind {
    /// The first record of a file.
    Header = 1,
    /// `current_term`, `voted_for`, and whether the server is recovering.
    Vote = 2,
    /// Log entries. They replace any earlier entries whose index is at least that of the first one.
    Entries = 3,
    /// A record without a payload. It is written only to state how far the log is synced.
    SyncMark = 4,
    /// A snapshot, with everything that a [`Vote`](Self::Vote) contains.
    Snapshot = 5,
    /// A chunk, in a pack.
    Chunk = 6,
    /// A snapshot of which some chunks are in the log, with their locations.
    SnapshotOnLog = 7,
    /// The number of the next segment. It is written at the end of a segment once the next
    /// segment's header is durable. The link repeats the sequence number of the record before that
    /// header.
    Link = 8,
    /// A list of chunks, in a pack, with the locations of those that are in the log.
    List = 9,
}

/// The initial value of checksums, which depends on the cluster, the server and the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CrcSeed {
    crc: u32,
    /// The file offset of the buffer that is being parsed; 0 if the buffer is the whole file.
    start: u64,
}

/// A record whose checksum is valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    pub(crate) kind: RecordKind,
    pub(crate) sequence: u64,
    /// Every record up to this one was known to be synced when this one was written.
    pub(crate) synced: u64,
    /// Where the record begins and ends, including its padding.
    pub(crate) at: usize,
    pub(crate) end: usize,
    /// The length of the payload.
    pub(super) length: usize,
}

/// A large payload that belongs in a record, but was left out of the record's buffer to avoid a
/// copy.
pub(super) struct Gap {
    /// The position in the buffer where the bytes belong.
    pub(super) place: usize,
    pub(super) bytes: Bytes,
}

/// The contents of the first record of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Header {
    pub(super) identity: Identity,
    /// A random input to the records' checksums, which keeps clients from forging records. It is
    /// the same in all segments of a log, so that it survives corruption of one header.
    pub(super) salt: u32,
    /// The number of the segment.
    pub(super) file: u64,
    /// The size of the segment.
    pub(super) bytes: u64,
    pub(super) beginning: Beginning,
}

/// Where a log begins. Earlier segments are not needed, and may be gone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Beginning {
    /// The number of the first segment that is needed.
    pub(super) file: u64,
    /// The sequence number of that segment's header.
    pub(super) sequence: u64,
    /// The position before the first entry that is needed.
    pub(super) base: Position,
}

/// What the beginning of a segment turned out to contain.
pub(super) enum ParsedHeader {
    Header(Header, Record),
    /// A header with this unsupported format version.
    Format(u32),
    /// No valid header, or the header of a segment with another number.
    Nothing,
}

impl CrcSeed {
    /// Returns the seed for the records of a file, except for the header.
    pub(crate) fn new(identity: &Identity, file: FileId) -> Self {
        let mut crc = Hasher::new();
        crc.update(identity.cluster.as_bytes());
        crc.update(&identity.server.0.to_le_bytes());
        let (kind, number) = match file {
            FileId::Log(number) => (0, number),
            FileId::Pack(number) => (1, number),
        };
        crc.update(&[kind]);
        crc.update(&number.to_le_bytes());
        Self { crc: crc.finalize(), start: 0 }
    }

    /// Returns the seed for the records of a segment of a log with this salt.
    pub(super) fn for_segment(identity: &Identity, salt: u32, number: u64) -> Self {
        let crc_seed = Self::new(identity, FileId::Log(number));
        Self { crc: crc_seed.crc ^ salt, ..crc_seed }
    }

    /// Returns the seed that results if these bits of the salt are flipped.
    pub(super) fn with_salt_error(self, bits: u32) -> Self {
        Self { crc: self.crc ^ bits, ..self }
    }

    /// The seed for headers.
    pub(super) const HEADER: Self = Self { crc: 0, start: 0 };

    /// Returns the seed for the records in a part of the file that begins at `start`.
    pub(super) fn at_offset(self, start: u64) -> Self {
        Self { start, ..self }
    }

    /// Begins the checksum of the record at this offset.
    fn hasher(self, at: u64) -> Hasher {
        let mut crc = Hasher::new_with_initial(self.crc);
        crc.update(&(self.start + at).to_le_bytes());
        crc
    }

    fn crc(self, at: u64, bytes: &[u8]) -> u32 {
        let mut crc = self.hasher(at);
        crc.update(bytes);
        crc.finalize()
    }
}

impl RecordKind {
    fn of(number: u32) -> Option<Self> {
        use RecordKind::{
            Chunk, Entries, Header, Link, List, Snapshot, SnapshotOnLog, SyncMark, Vote,
        };
        // The kinds are numbered from 1, in this order.
        let kinds = [Header, Vote, Entries, SyncMark, Snapshot, Chunk, SnapshotOnLog, Link, List];
        kinds.get((number as usize).wrapping_sub(1)).copied()
    }

    pub(super) fn is_in_packs(self) -> bool {
        matches!(self, Self::Chunk | Self::List)
    }

    /// Returns whether such a record holds Raft's persistent state: a vote, entries or a snapshot.
    pub(crate) fn is_data(self) -> bool {
        matches!(self, Self::Vote | Self::Entries | Self::Snapshot | Self::SnapshotOnLog)
    }
}

/// Returns the size of a record with a payload of this length, including its head and padding.
pub(super) fn size(length: usize) -> usize {
    (HEAD + length).next_multiple_of(ALIGNMENT)
}

/// Returns the XOR of the stored and the computed checksum of a record, which is 0 if it is intact.
/// `record` is the bytes of this record alone, so the caller must have set the record's offset in
/// `crc_seed`, with `at_offset`.
pub(super) fn checksum_difference(record: &[u8], crc_seed: CrcSeed) -> Option<u32> {
    let (stored, rest) = record.split_first_chunk()?;
    Some(u32::from_le_bytes(*stored) ^ crc_seed.crc(0, rest))
}

/// Returns how many bytes the checksum of this record covers, including its offset.
pub(super) fn checksummed_length(record: &[u8]) -> usize {
    size_of::<u64>() + record.len() - CRC_BYTES
}

/// Appends a record to `out`. Its offset in the file will be `at`. `numbers` are its kind, its
/// sequence number, and the last record that is known to be synced.
pub(crate) fn write(
    out: &mut Vec<u8>,
    crc_seed: CrcSeed,
    at: u64,
    numbers: (RecordKind, u64, u64),
    payload: impl FnOnce(&mut Vec<u8>),
) {
    write_with_gaps(out, crc_seed, at, numbers, |out, _| payload(out));
}

/// Appends a record like [`write()`], but the closure `payload` may leave large byte strings out of
/// `out`, and add a `Gap` for each instead. Returns those gaps in ascending order.
pub(super) fn write_with_gaps(
    out: &mut Vec<u8>,
    crc_seed: CrcSeed,
    at: u64,
    numbers: (RecordKind, u64, u64),
    payload: impl FnOnce(&mut Vec<u8>, &mut Vec<Gap>),
) -> Vec<Gap> {
    let start = out.len();
    let mut gaps = Vec::new();
    out.resize(start + HEAD, 0);
    payload(out, &mut gaps);
    seal(out, start, &gaps, (crc_seed, at), numbers);
    gaps
}

/// Pads the record that begins at `start` in `out`, and fills in its head.
fn seal(
    out: &mut Vec<u8>,
    start: usize,
    gaps: &[Gap],
    (crc_seed, at): (CrcSeed, u64),
    (kind, sequence, synced): (RecordKind, u64, u64),
) {
    let left_out: usize = gaps.iter().map(|gap| gap.bytes.len()).sum();
    let length = out.len() - start - HEAD + left_out;
    out.resize(start + size(length) - left_out, 0);

    let lag = (sequence - synced) as u32;
    let head = &mut out[start..][..HEAD];
    head[4..8].copy_from_slice(&(length as u32).to_le_bytes());
    head[8..16].copy_from_slice(&sequence.to_le_bytes());
    head[16..20].copy_from_slice(&lag.to_le_bytes());
    head[20..24].copy_from_slice(&(kind as u32).to_le_bytes());

    // The checksum covers the bytes in the order in which they will be on the disk, gaps included.
    let crc_seed = if kind == RecordKind::Header { CrcSeed::HEADER } else { crc_seed };
    let mut crc = crc_seed.hasher(at);
    let mut from = start + CRC_BYTES;
    for gap in gaps {
        crc.update(&out[from..gap.place]);
        crc.update(&gap.bytes);
        from = gap.place;
    }
    crc.update(&out[from..]);
    out[start..][..CRC_BYTES].copy_from_slice(&crc.finalize().to_le_bytes());
}

impl Header {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(MAGIC);
        out.extend(FORMAT.to_le_bytes());
        out.extend(self.salt.to_le_bytes());
        out.extend(self.identity.cluster.as_bytes());
        out.extend(self.identity.server.0.to_le_bytes());
        out.extend(self.file.to_le_bytes());
        out.extend(self.bytes.to_le_bytes());
        out.extend(self.beginning.file.to_le_bytes());
        out.extend(self.beginning.sequence.to_le_bytes());
        out.extend(self.beginning.base.term.0.to_le_bytes());
        out.extend(self.beginning.base.index.0.to_le_bytes());
    }

    /// Parses the header of segment number `file`, which begins with `bytes`. The magic bytes and
    /// the format version are at the same offset in every format, so an unsupported one is
    /// recognized.
    pub(super) fn of(file: u64, bytes: &[u8]) -> ParsedHeader {
        let first = Record::read(bytes, 0, CrcSeed::HEADER)
            .filter(|record| record.kind == RecordKind::Header);
        let Some(record) = first else { return ParsedHeader::Nothing };
        let mut payload = PayloadReader(record.payload(bytes));
        match (payload.take(), payload.take().map(u32::from_le_bytes)) {
            (Some(MAGIC), Some(FORMAT)) => {}
            (Some(MAGIC), Some(format)) => return ParsedHeader::Format(format),
            _ => return ParsedHeader::Nothing,
        }
        match Self::decode(payload).filter(|header| header.file == file) {
            Some(header) => ParsedHeader::Header(header, record),
            None => ParsedHeader::Nothing,
        }
    }

    fn decode(mut payload: PayloadReader<'_>) -> Option<Self> {
        let salt = u32::from_le_bytes(payload.take()?);
        let cluster = uuid::Uuid::from_bytes(payload.take()?);
        let server = ServerId(payload.read_u64()?);
        Some(Self {
            identity: Identity { cluster, server },
            salt,
            file: payload.read_u64()?,
            bytes: payload.read_u64()?,
            beginning: Beginning {
                file: payload.read_u64()?,
                sequence: payload.read_u64()?,
                base: Position::new(Term(payload.read_u64()?), Index(payload.read_u64()?)),
            },
        })
    }
}

impl Record {
    /// Returns the record at `at`, if there is a valid one.
    pub(crate) fn read(file: &[u8], at: usize, crc_seed: CrcSeed) -> Option<Self> {
        let (record, crc) = Self::parse_unverified(file, at)?;
        if is_on(Bug::ChecksNoSums) {
            return Some(record);
        }
        let is_valid = crc_seed.crc(at as u64, &file[at + CRC_BYTES..record.end]) == crc;
        is_valid.then_some(record)
    }

    /// Parses the bytes at `at` as a record. Returns it with its stored checksum, which the caller
    /// has to verify.
    fn parse_unverified(file: &[u8], at: usize) -> Option<(Self, u32)> {
        // Check the kind, at offset 20, first. A search calls this for every aligned offset of a
        // file, and the kind quickly rules out most of them.
        let kind = RecordKind::of(u32::from_le_bytes(PayloadReader(file.get(at + 20..)?).take()?))?;
        let mut head = PayloadReader(&file[at..]);
        let crc = u32::from_le_bytes(head.take()?);
        let length = u32::from_le_bytes(head.take()?) as usize;
        let sequence = head.read_u64()?;
        let lag = u64::from(u32::from_le_bytes(head.take()?));
        let end = at.checked_add(size(length)).filter(|end| *end <= file.len())?;
        // A lag of 0 is invalid: the record would have been synced before it was written.
        if lag == 0 {
            return None;
        }
        let synced = sequence.checked_sub(lag)?;
        Some((Self { kind, sequence, synced, at, end, length }, crc))
    }

    /// Finds every valid record of `file` from offset `at` on whose sequence number is at least
    /// `min_sequence`. Tries every aligned offset, and so finds records after corrupted bytes.
    pub(super) fn search(
        file: &[u8],
        at: usize,
        crc_seed: CrcSeed,
        min_sequence: u64,
    ) -> impl Iterator<Item = Self> + use<'_> {
        let mut prefix_crcs = None;
        Self::search_unverified(file, at, min_sequence).filter_map(move |(record, crc)| {
            let prefix_crcs = prefix_crcs.get_or_insert_with(|| PrefixCrcs::of(file));
            if is_on(Bug::ChecksNoSums) {
                return Some(record);
            }
            let is_valid = prefix_crcs.of_record(file, &record, crc_seed) == crc;
            is_valid.then_some(record)
        })
    }

    /// Finds everything from offset `at` on that looks like the head of a record with a sequence
    /// number of at least `min_sequence`, even if the rest of the record is torn or corrupted.
    /// Returns each such record with its stored checksum.
    pub(super) fn search_unverified(
        file: &[u8],
        at: usize,
        min_sequence: u64,
    ) -> impl Iterator<Item = (Self, u32)> + use<'_> {
        let places = (at.next_multiple_of(ALIGNMENT)..file.len()).step_by(ALIGNMENT);
        let records = places.filter_map(move |at| Self::parse_unverified(file, at));
        records.filter(move |(record, _)| record.sequence >= min_sequence)
    }

    pub(super) fn payload<'a>(&self, file: &'a [u8]) -> &'a [u8] {
        &file[self.at + HEAD..self.at + HEAD + self.length]
    }
}

/// The CRCs of a file's first 0, 512, 1024 ... bytes. With them, verifying a record takes the same
/// time whatever its length.
///
/// That matters in `Record::search`, which verifies everything that looks like the head of a
/// record. Clients could store bytes that look like the heads of a million long records, and
/// hashing each of those in full would delay the start of a server.
struct PrefixCrcs(Vec<u32>);

impl PrefixCrcs {
    const STEP: usize = 512;

    fn of(file: &[u8]) -> Self {
        let mut crc = Hasher::new();
        let prefixes = file.chunks(Self::STEP).map(|bytes| {
            crc.update(bytes);
            crc.clone().finalize()
        });
        Self([0].into_iter().chain(prefixes).collect())
    }

    /// Returns the CRC of the file's first `at` bytes.
    fn before(&self, file: &[u8], at: usize) -> u32 {
        let mut crc = Hasher::new_with_initial(self.0[at / Self::STEP]);
        crc.update(&file[at - at % Self::STEP..at]);
        crc.finalize()
    }

    /// Returns the same as [`CrcSeed::crc`] for a record, without reading all of it.
    ///
    /// The record's checksum and the CRC of the file up to the record's end both finish with the
    /// same bytes, `at..end`. They differ only in the value that the CRC has before those bytes:
    /// `start_crc` for the record, and `before(at)` for the file.
    ///
    /// CRCs are linear. So if the two start values differ by `d`, the results differ by a value
    /// `shift(d)` that depends only on `d` and on the number of bytes. The record's checksum is
    /// therefore `shift(start_crc ^ before(at)) ^ before(end)`.
    fn of_record(&self, file: &[u8], record: &Record, crc_seed: CrcSeed) -> u32 {
        let at = record.at + ALIGNMENT;
        let end = record.end;
        // Hash the record's place and its length field, which ends at `at`, directly.
        let start_crc = crc_seed.crc(record.at as u64, &file[record.at + CRC_BYTES..at]);

        // For the CRCs `a` and `b`, `a.combine(b)` computes `shift(a) ^ b`, for the length of `b`.
        let mut crc = Hasher::new_with_initial(start_crc ^ self.before(file, at));
        let crc_up_to_end = self.before(file, end);
        crc.combine(&Hasher::new_with_initial_len(crc_up_to_end, (end - at) as u64));
        crc.finalize()
    }
}

/// Returns the salt in the header at the beginning of a segment, without verifying its checksum.
pub(super) fn unverified_salt(file: &[u8]) -> u32 {
    const SALT_OFFSET: usize = HEAD + MAGIC.len() + size_of::<u32>();
    let salt = file.get(SALT_OFFSET..).and_then(|rest| PayloadReader(rest).take());
    salt.map_or(0, u32::from_le_bytes)
}

/// Returns the sequence number of the record at `at`, if there is one, without verifying its
/// checksum.
pub(super) fn unverified_sequence(file: &[u8], at: usize) -> Option<u64> {
    PayloadReader(file.get(at + 8..)?).read_u64()
}

/// Returns the length field of the record at the beginning of these bytes, without verifying
/// anything.
pub(super) fn stated_length(record: &[u8]) -> Option<u32> {
    PayloadReader(record.get(CRC_BYTES..)?).take().map(u32::from_le_bytes)
}

/// Returns the length and the kind of the record that begins with these bytes, without verifying
/// its checksum.
pub(super) fn unverified_length(header: &[u8]) -> Option<(usize, RecordKind)> {
    let length = stated_length(header)?;
    let kind = u32::from_le_bytes(PayloadReader(header.get(20..)?).take()?);
    Some((length as usize, RecordKind::of(kind)?))
}

/// Reads a payload from front to back.
pub(super) struct PayloadReader<'a>(pub(super) &'a [u8]);

impl PayloadReader<'_> {
    pub(super) fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*field)
    }

    pub(super) fn read_u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records within records, intact ones and ones with a flipped bit, at any offset.
    #[test]
    fn search_finds_the_records_that_read_finds() {
        let crc_seed = CrcSeed { crc: 7, start: 0 };
        let mut file = vec![3; 40];
        for sequence in 1..=20 {
            let at = file.len() as u64;
            let inner = file[file.len() / 2 / 8 * 8..].to_vec();
            write(&mut file, crc_seed, at, (RecordKind::Entries, sequence, 0), |out| {
                out.extend(vec![0; sequence as usize]);
                out.extend(inner);
            });
            write(&mut file, crc_seed, at, (RecordKind::SyncMark, sequence, 0), |_| {});
        }
        let place = file.len() / 3;
        file[place] ^= 1;
        let read = |at| Record::read(&file, at, crc_seed).filter(|it| it.sequence >= 5);
        let read: Vec<_> = (16..file.len()).step_by(8).filter_map(read).collect();
        assert!(read.len() > 10 && read.len() < 16, "{}", read.len());
        assert_eq!(Record::search(&file, 9, crc_seed, 5).collect::<Vec<_>>(), read);
    }
}
