//! The chunks of snapshots are stored in *packs*: files of records like those of the log, with one
//! chunk in each record. [`Packs`] writes and reads them.
//!
//! A pack is written from front to back. The log hands its writes to the disk in *batches*, with
//! one fsync each, and chunks travel in the same batches. A batch takes at most [`BATCH_BYTES`] of
//! chunks, so that they delay the log's records only briefly.
//!
//! Unlike the log, a pack does not record how far it was fsynced. A snapshot is saved only after
//! its chunks are durable, so a referenced chunk that cannot be found is lost. Any other unreadable
//! record counts as a write that was torn by a crash.
//!
//! **Chunks in the log are not written again.** The content of users' files arrives in the payloads
//! of log entries, so many chunks are slices of a payload that is already in a segment. Such a
//! chunk stays there. Its location is stored in the record that names the chunk: that of a
//! snapshot, or of a [list](crate::lists), which is a chunk that holds the IDs of other chunks. A
//! segment that the log no longer needs is kept like a pack while it contains such chunks.
//!
//! A chunk that is stored with `put` is first *waiting* in memory, then *in flight* in a batch, and
//! finally has a [`Place`] on the disk. New records go to the *open* pack. Chunks are
//! reference-counted, and *dropped* when the last reference is gone. The bytes of a file are *live*
//! if they belong to a referenced chunk, and *dead* otherwise.
//!
//! `chunks.rs` indexes the chunks and `files.rs` the files, `garbage.rs` frees space, and `scan.rs`
//! rebuilds both indexes when a server starts. No other code iterates over all chunks or all files.

mod chunks;
mod files;
mod garbage;
mod scan;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use jangada_raft::ChunkId;

use super::correction::correct;
use super::disk_full::SHORT_FILE_PART;
use super::payload::{CHUNK_NAME, ChunkInLog, encode_chunk, encode_list, list_length};
use super::payload_index::LogLocation;
use super::record::{self, CrcSeed, HEAD, Record, RecordKind};
use crate::disk::{Buffer, Change, DiskError, DiskFiles};
use crate::identity::Identity;
use crate::lists::{is_list, is_placeholder, listed, matches_id};
use crate::{ChunkWrite, FileId, MAX_CHUNK_BYTES, Snapshot, StorageError};
use chunks::Chunks;
use files::{Files, Pack};
#[cfg(test)]
pub(super) use garbage::RELEASE_STEP;
pub(crate) use scan::single_copy_chunks;

/// The bytes before a chunk in its record.
const CHUNK_HEAD: usize = HEAD + CHUNK_NAME;
/// The maximum size of the chunks in a batch, if there is more than one.
const BATCH_BYTES: u64 = 1 << 20;

/// The chunks of a segment log: where they are, and which are waiting to be written.
pub(super) struct Packs {
    identity: Identity,
    pack_bytes: u64,
    files: Files,
    chunks: Chunks,
    /// The bytes of every list that is stored, whether it is on the disk yet or not.
    lists: BTreeMap<ChunkId, Bytes>,
    /// The references that `put` has added, so that a chunk is kept until a snapshot names it. They
    /// are grouped by *generation*: the number of snapshots that were saved before the `put`.
    held: VecDeque<(u64, Vec<ChunkId>)>,
    /// The references that are no longer needed. `release_some` removes them in small steps.
    released: Vec<Vec<ChunkId>>,
    /// The bytes of the chunks whose write to a pack is queued or in flight. These are new chunks,
    /// and chunks that are being moved to another pack.
    waiting: BTreeMap<ChunkId, Bytes>,
    /// The waiting chunks that are not in flight yet, in the order in which they will be written.
    /// Each has the number of its chunk write.
    queue: VecDeque<(ChunkId, ChunkWrite)>,
    waiting_bytes: u64,
    /// The chunks that are part of a log record that is not durable yet. Each has its bytes, and
    /// the sequence number of that record.
    unsynced: BTreeMap<ChunkId, (Bytes, u64)>,
    /// The chunks of the batch in flight, and where they are written. The ID is `None` if the chunk
    /// was dropped after the batch was submitted.
    in_flight: Vec<(Option<ChunkId>, Place)>,
    /// The pack that is being written.
    open: Option<FileId>,
    /// The number of the next pack file.
    next_pack: u64,
    /// The number of the last chunk write that was requested.
    put: ChunkWrite,
    /// Every chunk write up to this one is durable.
    pub(super) durable: ChunkWrite,
    /// Whether chunks were dropped or moved since the last
    /// [`collect_garbage`](Self::collect_garbage).
    has_garbage: bool,
    /// How many bytes of new files fit on the disk; `None` unless space is short.
    little_space: Option<u64>,
    /// The first file and offset at which the scan at startup found no valid chunk, although one
    /// may have been there. Errors report this as the location of a chunk that was not found.
    unreadable: Option<(FileId, u64)>,
    /// The last chunk that the operating system failed to read, and its error.
    refused: RefCell<Option<(ChunkId, DiskError)>>,
    /// The chunks that could not be read at startup, or when garbage collection tried to move them.
    lost_chunks: BTreeSet<ChunkId>,
}

/// Where a chunk is on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Place {
    /// The file, which is a segment if the chunk is a slice of a payload in the log.
    pack: FileId,
    /// The offset of the chunk's first byte.
    at: u64,
    /// The length of the chunk. The record of a list has its IDs and then the locations of its
    /// chunks in the log, and this length includes both.
    length: usize,
}

impl Place {
    /// Returns the size that the chunk's record has, or would have, in a pack.
    fn record_bytes(&self) -> u64 {
        record_bytes(self.length)
    }

    /// Returns the offset of the chunk's record in a pack, or of the chunk itself in a segment.
    fn record_at(&self) -> u64 {
        match self.pack {
            FileId::Log(_) => self.at,
            FileId::Pack(_) => self.at - CHUNK_HEAD as u64,
        }
    }

    /// Reads the payload of the chunk's record in a pack, if the checksum is right.
    fn read_record(&self, disk: &impl DiskFiles, identity: &Identity) -> Option<Bytes> {
        let at = self.record_at();
        let length = self.record_bytes() as usize;
        let bytes = disk.read_range(self.pack, at, length).ok()?;
        let record = Record::read(&bytes, 0, CrcSeed::new(identity, self.pack).at_offset(at))?;
        Some(bytes.slice_ref(record.payload(&bytes)))
    }
}

/// Returns the size of the record for a chunk of this length.
fn record_bytes(chunk_length: usize) -> u64 {
    record::size(CHUNK_NAME + chunk_length) as u64
}

impl Packs {
    fn new(identity: Identity, pack_bytes: u64) -> Self {
        Self {
            identity,
            pack_bytes,
            files: Files::default(),
            chunks: Chunks::default(),
            lists: BTreeMap::new(),
            held: VecDeque::new(),
            released: Vec::new(),
            waiting: BTreeMap::new(),
            queue: VecDeque::new(),
            waiting_bytes: 0,
            unsynced: BTreeMap::new(),
            in_flight: Vec::new(),
            open: None,
            next_pack: 1,
            put: ChunkWrite(0),
            durable: ChunkWrite(0),
            has_garbage: true,
            little_space: None,
            unreadable: None,
            refused: RefCell::default(),
            lost_chunks: BTreeSet::new(),
        }
    }

    /// Returns the segments that are kept only for their chunks.
    pub(super) fn kept_segments(&self) -> impl Iterator<Item = u64> {
        let kept = self.files.iter().filter(|(_, pack)| pack.live > 0 && !pack.in_log);
        kept.filter_map(|(file, _)| match file {
            FileId::Log(number) => Some(number),
            FileId::Pack(_) => None,
        })
    }

    pub(super) fn has(&self, id: &ChunkId) -> bool {
        self.chunks.place(id).is_some() || self.waiting.contains_key(id)
    }

    /// Returns how many chunks and lists are stored or referenced.
    pub(super) fn count(&self) -> usize {
        self.chunks.len()
    }

    /// Advances a cursor through all chunks and lists, and returns the next one if it is on the
    /// disk.
    pub(super) fn next(&self, cursor: &mut u64) -> Option<ChunkId> {
        self.chunks.next(cursor).filter(|id| self.chunks.place(id).is_some())
    }

    pub(super) fn last_put(&self) -> ChunkWrite {
        self.put
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.bytes
    }

    /// Returns the size of the chunks that are waiting for the disk.
    pub(super) fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes
    }

    /// Returns whether any chunks are queued for a later batch. Chunks in flight do not count.
    pub(super) fn is_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns a chunk that is in memory: a list, or one that is not on the disk yet.
    fn in_memory(&self, id: &ChunkId) -> Option<&Bytes> {
        if is_list(id) {
            return self.lists.get(id);
        }
        if let Some(bytes) = self.waiting.get(id) {
            return Some(bytes);
        }
        self.unsynced.get(id).map(|(bytes, _)| bytes)
    }

    /// Reads part of a chunk, if it is stored. Does not verify it.
    pub(super) fn read_range(
        &self,
        disk: &impl DiskFiles,
        id: &ChunkId,
        part: Range<usize>,
    ) -> Option<Bytes> {
        if let Some(bytes) = self.in_memory(id) {
            return (part.end <= bytes.len()).then(|| bytes.slice(part));
        }
        let place = self.chunks.place(id).filter(|place| part.end <= place.length)?;
        let bytes = disk.read_range(place.pack, place.at + part.start as u64, part.len()).ok()?;
        (bytes.len() == part.len()).then_some(bytes)
    }

    /// Reads a chunk from the disk, without verifying it.
    pub(super) fn read_unverified(&self, disk: &impl DiskFiles, id: &ChunkId) -> Option<Bytes> {
        self.read_range(disk, id, 0..self.chunks.place(id)?.length)
    }

    /// Reads a chunk, if it is stored and matches its hash.
    pub(super) fn read(&self, disk: &impl DiskFiles, id: &ChunkId) -> Option<Bytes> {
        if let Some(bytes) = self.in_memory(id) {
            return (!is_placeholder(id, bytes)).then(|| bytes.clone());
        }
        let place = self.chunks.place(id)?;
        match disk.read_range(place.pack, place.at, place.length) {
            Ok(bytes) => matches_id(id, &bytes).then_some(bytes),
            Err(DiskError::Gone(_)) => None,
            Err(error) => {
                self.refused.replace(Some((*id, error)));
                None
            }
        }
    }

    /// Returns the corrected bytes of a corrupted chunk. Returns `None` unless the chunk is in a
    /// pack, and its record has exactly one wrong byte.
    pub(super) fn reconstruct(&self, disk: &impl DiskFiles, id: &ChunkId) -> Option<Bytes> {
        let place = self.chunks.place(id).filter(|place| matches!(place.pack, FileId::Pack(_)))?;
        let at = place.record_at();
        // Read enough for the longest chunk, because the wrong byte may be in the record's length,
        // from which `place.length` was taken.
        let longest = record_bytes(place.length.max(MAX_CHUNK_BYTES));
        let stored = disk.read_range(place.pack, at, longest as usize).ok()?;

        let crc_seed = CrcSeed::new(&self.identity, place.pack).at_offset(at);
        correct(&stored, crc_seed)?.chunk().filter(|chunk| matches_id(id, chunk))
    }

    /// Returns whether the record of a list is on the disk, and corrupted. Lists are read from
    /// memory, so without this check only the next start would notice.
    pub(super) fn is_list_corrupted(&self, disk: &impl DiskFiles, id: &ChunkId) -> bool {
        self.chunks.place(id).is_some_and(|place| place.read_record(disk, &self.identity).is_none())
    }

    /// Reads and verifies every chunk of a snapshot.
    ///
    /// # Errors
    /// If one of them is missing or corrupted.
    pub(super) fn verify(
        &self,
        disk: &impl DiskFiles,
        snapshot: &Snapshot,
    ) -> Result<(), StorageError> {
        match self.unreadable_chunks(disk, snapshot).next() {
            Some(id) => Err(self.lost(id)),
            None => Ok(()),
        }
    }

    /// Reads the chunks of a snapshot, each once, and returns those that are missing or corrupted.
    pub(super) fn unreadable_chunks(
        &self,
        disk: &impl DiskFiles,
        snapshot: &Snapshot,
    ) -> impl Iterator<Item = ChunkId> {
        let referenced = scan::reachable(snapshot, &self.lists);
        referenced.into_iter().filter(|id| self.read(disk, id).is_none())
    }

    /// Returns the error for a chunk that cannot be read, with the chunk's location. If the
    /// operating system failed the read, returns that error instead, because the chunk may well be
    /// intact.
    pub(super) fn lost(&self, chunk: ChunkId) -> StorageError {
        let last_read_error = self.refused.take();
        if let Some((failed_chunk, error)) = last_read_error
            && failed_chunk == chunk
        {
            return error.into();
        }
        let place = self.chunks.place(&chunk).map(|place| (place.pack, place.record_at()));
        StorageError::ChunkLost { chunk, unreadable: place.or(self.unreadable) }
    }

    /// Returns the number of the segment that holds a chunk, or `None` if the chunk is in a pack or
    /// not on the disk.
    pub(super) fn segment_of(&self, chunk: &ChunkId) -> Option<u64> {
        let FileId::Log(segment) = self.chunks.place(chunk)?.pack else { return None };
        Some(segment)
    }

    /// Stores a chunk, and returns the chunk write that must be durable before a snapshot may name
    /// it. `generation` is the number of snapshots that have been saved so far.
    ///
    /// If the chunk's bytes are in the log at `location`, they are not written again. The
    /// record of the next snapshot comes later in the log, so the chunk is durable when the
    /// snapshot is.
    pub(super) fn put(
        &mut self,
        id: ChunkId,
        bytes: Bytes,
        generation: u64,
        location: Option<LogLocation>,
    ) -> ChunkWrite {
        // Use the bytes in the log only if the chunk is neither stored nor referenced yet. The next
        // start finds a chunk in the log only through the location in the record that names it. If
        // the chunk is already referenced, a list that names it may be on the disk without that
        // location. Such a chunk has to go to a pack, where the next start can find it by scanning.
        if let Some(LogLocation { segment, at, sequence }) = location
            && self.chunks.get(&id).is_none()
            && !is_list(&id)
        {
            let pack = FileId::Log(segment);
            let length = bytes.len();
            if self.files.get(pack).is_none() {
                self.files.insert(pack, Pack::of_log());
            }
            self.unsynced.insert(id, (bytes, sequence));
            self.add_place(id, Place { pack, at, length });
        } else if !self.has(&id) {
            // The chunk is not stored, so write it to a pack.
            return self.replace(id, bytes, generation);
        }
        // Nothing has to be written. Only keep the chunk until a snapshot can name it.
        self.hold(id, generation);
        self.put
    }

    /// Writes a chunk to a pack, even if it is stored already. This repairs an unreadable copy.
    pub(super) fn replace(&mut self, id: ChunkId, bytes: Bytes, generation: u64) -> ChunkWrite {
        self.hold(id, generation);
        if is_list(&id) {
            // Copy the bytes, so that they do not keep a larger message in memory.
            self.add_list(id, Bytes::copy_from_slice(&bytes));
        }

        // If the empty placeholder of a lost chunk is waiting to be written, cancel that write, so
        // that the new bytes are queued instead.
        if self.waiting.get(&id).is_some_and(|waiting| is_placeholder(&id, waiting)) {
            self.stop_writing(&id);
            self.queue.retain(|(queued, _)| *queued != id);
        }
        if !self.waiting.contains_key(&id) {
            self.put = ChunkWrite(self.put.0 + 1);
            self.enqueue(id, bytes);
        }
        self.put
    }

    /// Keeps a new list in memory, and adds a reference to each chunk in it.
    fn add_list(&mut self, id: ChunkId, list: Bytes) {
        if !self.lists.contains_key(&id) {
            self.retain(listed(&list));
            self.lists.insert(id, list);
        }
    }

    /// Forgets the bytes of a chunk that is not on the disk yet, and disregards any write of it
    /// that is in flight.
    ///
    /// If the chunk is put again, it gets a new record. The record in flight is not reused, because
    /// the record of a list states where its chunks are, and they may have moved by then.
    fn stop_writing(&mut self, id: &ChunkId) {
        let Some(bytes) = self.waiting.remove(id) else { return };
        self.waiting_bytes -= bytes.len() as u64;
        for (in_flight, _) in &mut self.in_flight {
            if *in_flight == Some(*id) {
                *in_flight = None;
            }
        }
    }

    /// Reads the chunks in this range of a segment, and reports those that are corrupted as lost.
    pub(super) fn check_range(&mut self, disk: &impl DiskFiles, segment: u64, range: &Range<u64>) {
        let Some(pack) = self.files.get(FileId::Log(segment)) else { return };
        let is_lost = |id: &ChunkId| {
            self.chunks.place(id).is_some_and(|place| range.contains(&place.at))
                && self.read(disk, id).is_none()
        };
        let lost: Vec<_> = pack.chunks.iter().copied().filter(is_lost).collect();
        self.lost_chunks.extend(lost);
    }

    /// Returns a chunk that could not be read at startup, or when garbage collection tried to move
    /// it. Each such loss is reported once.
    pub(super) fn take_lost_chunk(&mut self) -> Option<ChunkId> {
        self.lost_chunks.pop_first()
    }

    /// Returns the locations of those chunks of a snapshot that are in a segment and not in a pack.
    /// All chunks of the snapshot must have been stored with `put`.
    pub(super) fn in_log(&self, snapshot: &Snapshot) -> Vec<ChunkInLog> {
        let mut in_log = Vec::new();
        for (chunk, id) in (0..).zip(snapshot.chunks.iter()) {
            let place = self.chunks.place(id);
            let was_put = place.is_some() || self.waiting.contains_key(id);
            assert!(was_put, "invariant: every chunk was put before");
            if let Some(Place { pack: FileId::Log(segment), at, length }) = place {
                in_log.push(ChunkInLog { chunk, segment, at, length: length as u64 });
            }
        }
        in_log
    }

    /// Notes that the log is durable up to record `sequence`. The chunks in those records can be
    /// read from the disk, so their bytes are no longer kept in memory.
    pub(super) fn log_synced(&mut self, sequence: u64) {
        if !self.unsynced.is_empty() {
            self.unsynced.retain(|_, (_, record)| *record > sequence);
        }
    }

    /// Returns whether the records of all chunks in the log are durable.
    #[cfg(test)]
    pub(super) fn is_on_disk(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Takes over a segment that the log no longer needs. Returns `true` if the segment holds live
    /// chunks, and is kept like a pack. Otherwise, the caller must remove its file.
    pub(super) fn adopt_segment(&mut self, segment: u64, bytes: u64) -> bool {
        let file = FileId::Log(segment);
        let adopt = |pack: &mut Pack| {
            pack.bytes = bytes;
            pack.used = bytes;
            pack.in_log = false;
            pack.live > 0
        };
        let Some(has_live_chunks) = self.files.update(file, adopt) else { return false };
        self.has_garbage = true;
        if !has_live_chunks {
            self.files.remove(file);
        }
        has_live_chunks
    }

    /// Queues a chunk for writing, unless it is queued already.
    fn enqueue(&mut self, id: ChunkId, bytes: Bytes) {
        let length = bytes.len() as u64;
        if self.waiting.insert(id, bytes).is_none() {
            self.waiting_bytes += length;
            self.queue.push_back((id, self.put));
        }
    }

    /// Adds the writes of waiting chunks to a batch. Adds none while the chunks of an earlier batch
    /// are still in flight, which happens if the disk was full. Those writes are retried first.
    pub(super) fn fill(&mut self, batch: &mut Vec<Change>) {
        if !self.in_flight.is_empty() {
            return;
        }

        let mut batch_bytes = 0;
        // Take chunks from the queue while they fit. The first chunk of a batch always does.
        while let Some((id, _)) = self.queue.front().copied() {
            let chunk = self.waiting[&id].clone();
            let (kind, length) = if is_list(&id) {
                (RecordKind::List, list_length(&chunk))
            } else {
                (RecordKind::Chunk, chunk.len())
            };
            let size = record_bytes(length);
            if batch_bytes > 0 && batch_bytes + size > BATCH_BYTES {
                break;
            }

            self.queue.pop_front();
            let (file, at) = self.allocate(size, batch);
            let place = Place { pack: file, at: at + CHUNK_HEAD as u64, length };
            self.in_flight.push((Some(id), place));

            // Encode the record. The record of a list also states which of its chunks are in the
            // log, and where.
            let crc_seed = CrcSeed::new(&self.identity, file);
            let in_log = |id: &ChunkId| match self.chunks.place(id)? {
                Place { pack: FileId::Log(segment), at, length } => Some((segment, at, length)),
                Place { pack: FileId::Pack(_), .. } => None,
            };
            let payload = |out: &mut Vec<u8>| match kind {
                RecordKind::List => encode_list(out, id, &chunk, in_log),
                _ => encode_chunk(out, id, &chunk),
            };

            // Consecutive records in the same pack share one write. Packs have no sequence numbers,
            // so every record is number 1, with nothing synced before it.
            match batch.last_mut() {
                Some(Change::Write { file: last, bytes: Buffer::Owned(bytes), .. })
                    if *last == file =>
                {
                    record::write(bytes, crc_seed, at, (kind, 1, 0), payload);
                }
                _ => {
                    let mut bytes = Vec::with_capacity(size as usize);
                    record::write(&mut bytes, crc_seed, at, (kind, 1, 0), payload);
                    batch.push(Change::Write { file, at, bytes: bytes.into() });
                }
            }
            batch_bytes += size;
        }
    }

    /// Allocates space for a record of this size, and returns the pack and the offset. If the
    /// record does not fit into the open pack, adds the creation of a new pack to `batch`.
    fn allocate(&mut self, size: u64, batch: &mut Vec<Change>) -> (FileId, u64) {
        if let Some(file) = self.open
            && let Some(&Pack { bytes, used, .. }) = self.files.get(file)
            && used + size <= bytes
        {
            self.files.update(file, |pack| pack.used += size);
            return (file, used);
        }

        // Start a new pack. Do not call `close_open_pack` for the previous one, because that would
        // count its unused end as dead. Garbage collection rewrites packs that are mostly dead.
        // With two chunks that do not fit into one pack together, it could then move them to new
        // packs in turn, without end.
        //
        // On a disk with little space, the new pack is only as large as the waiting chunks.
        let mut bytes = self.pack_bytes;
        if self.little_space.is_some() {
            let waiting = self.queue.iter().map(|(id, _)| record_bytes(self.waiting[id].len()));
            bytes = (size + waiting.sum::<u64>()).clamp(bytes / SHORT_FILE_PART, bytes);
        }
        let file = FileId::Pack(self.next_pack);
        let bytes = bytes.max(size);
        batch.push(Change::Create { file, bytes, urgent: false });
        self.files.insert(file, Pack { bytes, used: size, ..Pack::default() });
        self.open = Some(file);
        self.next_pack += 1;
        (file, 0)
    }

    /// Stops adding records to the open pack, and counts its unused space as dead.
    fn close_open_pack(&mut self) {
        if let Some(open) = self.open.take() {
            self.files.update(open, |pack| pack.used = pack.bytes);
        }
    }

    /// Changes the size of a pack whose file is yet to be created.
    pub(super) fn shorten(&mut self, file: FileId, bytes: u64) {
        self.files.update(file, |pack| pack.bytes = bytes);
    }

    /// Records that the batch in flight is durable.
    pub(super) fn on_batch_durable(&mut self) {
        for (id, place) in std::mem::take(&mut self.in_flight) {
            let Some((id, bytes)) = id.and_then(|id| self.waiting.remove_entry(&id)) else {
                // The chunk was dropped while it was being written.
                self.has_garbage = true;
                continue;
            };
            self.waiting_bytes -= bytes.len() as u64;
            self.add_place(id, place);
        }
        self.update_durable();
    }

    /// Takes back the chunks in flight, after the disk had no space for them.
    ///
    /// If any of them has been dropped since, the others may fit without it, so they are moved back
    /// to the queue and `true` is returned. Otherwise, nothing changes and `false` is returned.
    pub(super) fn withdraw(&mut self) -> bool {
        if self.in_flight.iter().all(|(id, _)| id.is_some()) {
            return false;
        }
        // `in_flight` does not keep the numbers of its writes. Use the lowest number that is not
        // durable, so that `durable` cannot advance until these chunks are written.
        let write = ChunkWrite(self.durable.0 + 1);
        for (id, _) in std::mem::take(&mut self.in_flight).into_iter().rev() {
            if let Some(id) = id {
                self.queue.push_front((id, write));
            }
        }
        // The space that was allocated for these chunks stays unwritten. Close the pack, because no
        // record may follow such a gap.
        self.close_open_pack();
        self.has_garbage = true;
        self.update_durable();
        true
    }

    /// Advances `durable` to just before the first queued chunk write, or to the last write if the
    /// queue is empty. Does nothing while chunks are in flight.
    fn update_durable(&mut self) {
        if self.in_flight.is_empty() {
            let next = self.queue.front().map_or(self.put.0 + 1, |(_, write)| write.0);
            self.durable = self.durable.max(ChunkWrite(next.saturating_sub(1)));
        }
    }

    /// Records that a chunk is at this place. Its previous copy, if it has one, becomes dead.
    fn add_place(&mut self, id: ChunkId, place: Place) {
        self.files.update(place.pack, |pack| {
            pack.live += place.record_bytes();
            pack.chunks.push(id);
        });
        let previous_place = self.chunks.entry(id).place.replace(place);
        if let Some(previous_place) = previous_place {
            self.release_place(previous_place);
        }
    }

    /// Counts the bytes at this place as dead.
    fn release_place(&mut self, place: Place) {
        self.has_garbage = true;
        self.files.update(place.pack, |pack| pack.live -= place.record_bytes());
    }
}
