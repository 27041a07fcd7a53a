//! This module encodes and decodes the payloads of records. Records are stored in *segments*, which
//! are the files of the log, and in *packs*, which hold the chunks that snapshots consist of.
//!
//! A chunk is *in the log* if its bytes are part of an entry in a segment. Such a chunk needs no
//! record in a pack. Instead, the record that names the chunk also states where it is.
//!
//! Below, the size of each field is given in bytes. All numbers are little-endian.
//!
//! The payloads in segments:
//!
//! - **Vote:** the term (8), the server that was voted for or 0 (8), and whether this server is
//!   recovering from the loss of its data (8).
//! - **Entries:** the index of the first entry (8), the number of entries (4), and a second
//!   checksum (4). Then, for each entry: its term (8), its length (4), its kind (4), and its bytes.
//! - **Snapshot:** the fields of a vote, whether the log is kept (4), the length of the metadata
//!   (4), the metadata, and the IDs of the snapshot's chunks (32 each).
//! - **Snapshot on the log**, which is a snapshot that names chunks in the log: the number of those
//!   chunks (8). Then, for each of them: its position among the snapshot's IDs (8), its segment
//!   (8), its offset (8), and its length (8). The fields of an ordinary snapshot follow.
//!
//! The payloads in packs:
//!
//! - **Chunk:** its ID (32), and its bytes.
//! - **List**, which is a chunk that names further chunks: its own ID (32), and the IDs of those
//!   chunks (32 each). Then, for each of them: its segment (8), its offset (4), and its length (4).
//!   These three are zero for a chunk that is not in the log.
//!
//! Configurations and the metadata of snapshots are in the wire format of postcard.
//!
//! The [second checksum](second_checksum) of entries serves only to confirm a
//! [correction](super::correction), which repairs one wrong byte of a record with the help of the
//! record's CRC. Releases up to 0.1.2 write zeros there, and ignore it.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use jangada_raft::{ChunkId, Entries, Entry, Index, Payload, ServerId, SnapshotMeta, Term};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::record::{Gap, HEAD, PayloadReader, Record, RecordKind, unverified_length};
use crate::Snapshot;
use crate::lists::{listed, matches_id};

pub(super) const VOTE_LENGTH: usize = 24;
/// The bytes before the entries of a record: the first index, the count, and the second checksum.
const ENTRIES_HEAD: usize = 16;
/// The bytes before the payload of an entry: its term, length and kind.
const ENTRY_HEAD: usize = 16;
/// A payload of at least this size is written without being copied into its record's buffer: a
/// write of its own costs less than a copy. The limit is lower in tests, whose segments are small.
pub(super) const MIN_UNCOPIED: usize = if cfg!(test) { 16 << 10 } else { 64 << 10 };
// The kinds of entries.
const NO_OP: u32 = 0;
const COMMAND: u32 = 1;
const CONFIGURATION: u32 = 2;
/// The size of a chunk's ID.
pub(super) const CHUNK_NAME: usize = 32;
/// The bytes that locate one chunk of a list in the log: segment, offset and length.
const LISTED_PLACE: usize = 16;

/// Where a chunk of a list is in the log: segment, offset and length.
type ListedPlace = (u64, u64, usize);

/// The term and the vote of a server, as the log stores them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Vote {
    pub(crate) term: Term,
    pub(crate) voted_for: Option<ServerId>,
    /// Whether the server has lost its data, and must not vote until it has recovered from a
    /// quorum.
    pub(crate) recovering: bool,
}

impl Vote {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.term.0.to_le_bytes());
        out.extend(self.voted_for.map_or(0, |server| server.0).to_le_bytes());
        out.extend(u64::from(self.recovering).to_le_bytes());
    }

    /// Decodes the payload of a vote record in `file`.
    pub(super) fn of(record: &Record, file: &[u8]) -> Option<Self> {
        let mut payload = PayloadReader(record.payload(file));
        let vote = Self::decode(&mut payload)?;
        payload.0.is_empty().then_some(vote)
    }

    fn decode(payload: &mut PayloadReader<'_>) -> Option<Self> {
        let term = Term(payload.read_u64()?);
        let server = payload.read_u64()?;
        let recovering = payload.read_u64()? != 0;
        Some(Self { term, voted_for: (server != 0).then_some(ServerId(server)), recovering })
    }
}

/// The payload of a snapshot's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SnapshotRecord {
    /// The vote is repeated here, so that the segments with earlier votes can be removed.
    pub(super) vote: Vote,
    /// If false, the snapshot replaces the whole log.
    pub(super) keep_log: bool,
    pub(super) snapshot: Snapshot,
    /// The chunks that are in the log and not in a pack.
    pub(super) in_log: Vec<ChunkInLog>,
}

/// Where a chunk of a snapshot is in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ChunkInLog {
    /// The chunk's position in the snapshot's list of chunks, counted from 0.
    pub(super) chunk: u64,
    pub(super) segment: u64,
    pub(super) at: u64,
    pub(super) length: u64,
}

impl SnapshotRecord {
    pub(super) fn kind(&self) -> RecordKind {
        if self.in_log.is_empty() { RecordKind::Snapshot } else { RecordKind::SnapshotOnLog }
    }

    /// Encodes the payload. It is returned in a buffer because, unlike other payloads, its length
    /// is not known beforehand.
    pub(super) fn encode(&self) -> Vec<u8> {
        let meta = postcard(&self.snapshot.meta);
        // A location in the log takes 32 bytes. The number of locations, `keep_log` and the length
        // of the metadata take 16 together.
        let chunks_length = self.snapshot.chunks.len() * CHUNK_NAME + self.in_log.len() * 32;
        let mut out = Vec::with_capacity(VOTE_LENGTH + 16 + meta.len() + chunks_length);

        if !self.in_log.is_empty() {
            out.extend((self.in_log.len() as u64).to_le_bytes());
            for ChunkInLog { chunk, segment, at, length } in &self.in_log {
                out.extend(chunk.to_le_bytes());
                out.extend(segment.to_le_bytes());
                out.extend(at.to_le_bytes());
                out.extend(length.to_le_bytes());
            }
        }

        self.vote.encode(&mut out);
        out.extend(u32::from(self.keep_log).to_le_bytes());
        out.extend((meta.len() as u32).to_le_bytes());
        out.extend(meta);
        for chunk in &*self.snapshot.chunks {
            out.extend(chunk.0);
        }
        out
    }

    /// Decodes the payload of a snapshot record in `file`. Returns `None` if it is malformed.
    pub(super) fn of(record: &Record, file: &[u8]) -> Option<Self> {
        Self::decode(record.kind, record.payload(file))
    }

    pub(super) fn decode(kind: RecordKind, payload: &[u8]) -> Option<Self> {
        let mut payload = PayloadReader(payload);
        let mut in_log = Vec::new();
        if kind == RecordKind::SnapshotOnLog {
            for _ in 0..payload.read_u64()? {
                let chunk = payload.read_u64()?;
                let segment = payload.read_u64()?;
                let at = payload.read_u64()?;
                let length = payload.read_u64()?;
                in_log.push(ChunkInLog { chunk, segment, at, length });
            }
        }

        let vote = Vote::decode(&mut payload)?;
        let keep_log = u32::from_le_bytes(payload.take()?) != 0;
        let meta_length = u32::from_le_bytes(payload.take()?) as usize;
        let (meta_bytes, id_bytes) = payload.0.split_at_checked(meta_length)?;
        let meta: SnapshotMeta = postcard::from_bytes(meta_bytes).ok()?;
        let (ids, leftover) = id_bytes.as_chunks();
        let chunks: Arc<[ChunkId]> = ids.iter().map(|id| ChunkId(*id)).collect();

        let is_valid = leftover.is_empty()
            && in_log.iter().all(|location| location.chunk < chunks.len() as u64);
        is_valid.then_some(Self { vote, keep_log, snapshot: Snapshot { meta, chunks }, in_log })
    }
}

/// Decodes a record of entries. Returns the index of the first entry and the entries, or `None` if
/// the payload is malformed. The commands in the entries are slices of `file`, not copies.
pub(super) fn decode_entries(record: &Record, file: &Bytes) -> Option<(Index, Entries)> {
    let mut payload = PayloadReader(record.payload(file));
    let first = Index(payload.read_u64()?);
    let count = u32::from_le_bytes(payload.take()?) as usize;
    // Skip the second checksum.
    payload.take::<4>()?;

    // A malformed count could be huge, so allocate for no more entries than the payload can hold.
    let mut entries = Vec::with_capacity(count.min(payload.0.len() / ENTRY_HEAD));
    for _ in 0..count {
        let term = Term(payload.read_u64()?);
        let length = u32::from_le_bytes(payload.take()?) as usize;
        let kind = u32::from_le_bytes(payload.take()?);
        let (bytes, rest) = payload.0.split_at_checked(length)?;
        payload.0 = rest;
        let entry_payload = match (kind, length) {
            (NO_OP, 0) => Payload::NoOp,
            (COMMAND, _) => Payload::Command(file.slice_ref(bytes)),
            (CONFIGURATION, _) => {
                Payload::Configuration(Arc::new(postcard::from_bytes(bytes).ok()?))
            }
            _ => return None,
        };
        entries.push(Entry { term, payload: entry_payload });
    }
    payload.0.is_empty().then(|| (first, entries.into()))
}

/// Parses the structure of a possibly corrupted payload of entries, which begins at `bytes`, by
/// following the entries' lengths. Returns the index of the first entry, their number, and the
/// length of the payload.
pub(super) fn unverified_entries(bytes: &[u8]) -> Option<(Index, u64, usize)> {
    let mut payload = PayloadReader(bytes);
    let first = Index(payload.read_u64()?);
    let count = u32::from_le_bytes(payload.take()?);
    // Skip the second checksum.
    payload.take::<4>()?;
    for _ in 0..count {
        let _term = payload.read_u64()?;
        let length = u32::from_le_bytes(payload.take()?);
        let _kind = payload.take::<4>()?;
        payload.0 = payload.0.get(length as usize..)?;
    }
    (count > 0).then_some((first, count.into(), bytes.len() - payload.0.len()))
}

/// Returns the length of what [`encode_entries`] writes.
pub(super) fn entries_length(entries: &Entries) -> usize {
    let length = |entry: &Entry| {
        let (_, bytes) = bytes_of(entry);
        ENTRY_HEAD + bytes.len()
    };
    ENTRIES_HEAD + entries.iter().map(length).sum::<usize>()
}

/// Returns the offset of each entry's payload from the start of the record that holds `entries`.
pub(super) fn payload_offsets(entries: &Entries) -> impl Iterator<Item = usize> {
    entries.iter().scan(HEAD + ENTRIES_HEAD, |at, entry| {
        let place = *at + ENTRY_HEAD;
        let (_, bytes) = bytes_of(entry);
        *at = place + bytes.len();
        Some(place)
    })
}

/// Encodes entries. A payload of at least [`MIN_UNCOPIED`] bytes is not copied into `out`, but
/// added to `gaps`, which says where it belongs.
pub(super) fn encode_entries(
    out: &mut Vec<u8>,
    gaps: &mut Vec<Gap>,
    first: Index,
    entries: &Entries,
) {
    out.extend(first.0.to_le_bytes());
    out.extend((entries.len() as u32).to_le_bytes());
    out.extend(second_checksum(first, entries).to_le_bytes());
    for entry in entries.iter() {
        let (kind, bytes) = bytes_of(entry);
        out.extend(entry.term.0.to_le_bytes());
        out.extend((bytes.len() as u32).to_le_bytes());
        out.extend(kind.to_le_bytes());
        match &entry.payload {
            Payload::Command(bytes) if bytes.len() >= MIN_UNCOPIED => {
                gaps.push(Gap { place: out.len(), bytes: bytes.clone() });
            }
            _ => out.extend_from_slice(&bytes),
        }
    }
}

/// Returns a checksum of entries that is independent of their record's CRC. It is never 0, because
/// a stored 0 means that the record has no second checksum.
fn second_checksum(first: Index, entries: &Entries) -> u32 {
    let mut hash = first.0;
    for entry in entries.iter() {
        let (kind, bytes) = bytes_of(entry);
        let seed = hash ^ entry.term.0.rotate_left(32) ^ u64::from(kind).rotate_left(16);
        hash = xxh3_64_with_seed(&bytes, seed);
    }
    (hash as u32).max(1)
}

/// Returns whether a record of entries matches its second checksum. Returns `None` if an old
/// release wrote the record without one.
pub(super) fn matches_second_checksum(record: &Record, file: &Bytes) -> Option<bool> {
    let Some((first, entries)) = decode_entries(record, file) else { return Some(false) };
    // The checksum is the last field before the entries.
    let mut field = PayloadReader(&record.payload(file)[ENTRIES_HEAD - size_of::<u32>()..]);
    let stored = field.take().map(u32::from_le_bytes).filter(|stored| *stored != 0)?;
    Some(stored == second_checksum(first, &entries))
}

/// Returns the kind of an entry, and its payload as it is stored.
fn bytes_of(entry: &Entry) -> (u32, Cow<'_, [u8]>) {
    match &entry.payload {
        Payload::NoOp => (NO_OP, Cow::default()),
        Payload::Command(bytes) => (COMMAND, Cow::Borrowed(bytes)),
        // Configurations are rare and short, so encoding one more than once costs little.
        Payload::Configuration(members) => (CONFIGURATION, Cow::Owned(postcard(&**members))),
    }
}

fn postcard(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("invariant: numbers and lists can be written to memory")
}

pub(super) fn encode_chunk(out: &mut Vec<u8>, id: ChunkId, bytes: &[u8]) {
    out.extend(id.0);
    out.extend_from_slice(bytes);
}

/// Returns the length of what [`encode_list`] writes after the ID.
pub(super) fn list_length(list: &[u8]) -> usize {
    list.len() + listed(list).len() * LISTED_PLACE
}

/// Encodes a list, followed by the location in the log that `in_log` returns for each of its
/// chunks.
pub(super) fn encode_list(
    out: &mut Vec<u8>,
    id: ChunkId,
    list: &[u8],
    in_log: impl Fn(&ChunkId) -> Option<ListedPlace>,
) {
    encode_chunk(out, id, list);
    for id in listed(list) {
        let (segment, at, length) = in_log(&id).unwrap_or_default();
        out.extend(segment.to_le_bytes());
        out.extend((at as u32).to_le_bytes());
        out.extend((length as u32).to_le_bytes());
    }
}

/// Decodes the payload of a list's record. Returns the bytes of the list, and the ID and location
/// of each of its chunks that is in the log. Returns `None` if the list does not match `id`.
pub(super) fn decode_list<'a>(
    id: &ChunkId,
    payload: &'a [u8],
) -> Option<(&'a [u8], impl Iterator<Item = (ChunkId, ListedPlace)> + use<'a>)> {
    let rest = payload.strip_prefix(&id.0)?;
    // The number of chunks is not stored. Each chunk takes a 32-byte ID in the first part of `rest`
    // and a 16-byte location in the second, so 480 bytes are 10 chunks, with 320 bytes of IDs.
    let (list, places) = rest.split_at(rest.len() / (CHUNK_NAME + LISTED_PLACE) * CHUNK_NAME);
    let places = listed(list).zip(places.chunks(LISTED_PLACE)).filter_map(|(id, place)| {
        let mut place = PayloadReader(place);
        // Segment 0 means that the chunk is not in the log.
        let segment = place.read_u64().filter(|segment| *segment > 0)?;
        let at = u32::from_le_bytes(place.take()?);
        let length = u32::from_le_bytes(place.take()?);
        Some((id, (segment, at.into(), length as usize)))
    });
    matches_id(id, list).then_some((list, places))
}

pub(super) fn decode_chunk_id(record: &Record, pack: &[u8]) -> Option<ChunkId> {
    PayloadReader(record.payload(pack)).take().map(ChunkId)
}

/// Returns the ID and the length of the chunk or list whose record begins with these bytes, or
/// `None` if the record is of another kind. The checksum is not verified.
pub(super) fn decode_chunk_header(header: &[u8]) -> Option<(ChunkId, usize)> {
    let (length, kind) = unverified_length(header)?;
    let id = PayloadReader(header.get(HEAD..)?).take().map(ChunkId)?;
    if !kind.is_in_packs() {
        return None;
    }
    Some((id, length.checked_sub(CHUNK_NAME)?))
}
