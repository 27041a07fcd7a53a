//! Stores the chunks of snapshots in packs: files of records like those of the log, each with one
//! chunk.
//!
//! A pack is written from front to back. Chunks are added to the batches of the log, at most
//! [`BATCH_BYTES`] to each, so that the log never waits for more than that. Packs need no sync
//! marks, because the snapshots that reference a chunk show that it has to be there. If a
//! referenced chunk cannot be found, it is lost; anything else that cannot be read was torn.
//!
//! **Chunks in the log are not written again.** The content of files arrives in the log, and a
//! chunk that is a slice of a payload stays where it is: the record of each snapshot states where
//! its chunks in the log are. A segment that the log no longer needs is kept like a pack while it
//! contains such chunks.
//!
//! **Garbage collection.** A pack is removed when none of its chunks is needed. When the packs that
//! are no longer written to contain more dead than live bytes, the live chunks of the worst one are
//! rewritten elsewhere, a batch at a time. When they are durable, the old pack is removed, and the
//! next one follows.

mod scan;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use bytes::Bytes;
use indexmap::IndexMap;
use jangada_raft::ChunkId;

use super::Identity;
use super::payload::{CHUNK_NAME, ChunkInLog, encode_chunk};
use super::payload_index::LogLocation;
use super::record::{self, CrcSeed, HEAD, RecordKind};
use crate::disk::{Change, DiskError, DiskFiles};
use crate::{ChunkWrite, FileId, Snapshot, StorageError};

pub(crate) use scan::single_copy_chunks;

/// The bytes before a chunk in its record.
const CHUNK_HEAD: usize = HEAD + CHUNK_NAME;
/// The maximum size of the chunks in a batch, if there is more than one.
const BATCH_BYTES: u64 = 1 << 20;

pub(super) struct Packs {
    identity: Identity,
    pack_bytes: u64,
    /// The packs, and the segments that contain chunks.
    packs: BTreeMap<FileId, Pack>,
    /// The chunks that are on the disk, in the order in which they were added.
    places: IndexMap<ChunkId, Place, BuildHasherDefault<DefaultHasher>>,
    /// The number of the place after the one that was [looked up](Self::look_up) last.
    next_place: Cell<usize>,
    /// The chunks that are not, and those that are being moved to another pack, with their
    /// generations.
    waiting: BTreeMap<ChunkId, (Bytes, u64)>,
    /// The order in which they are written.
    queue: VecDeque<(ChunkId, ChunkWrite)>,
    waiting_bytes: u64,
    /// The chunks in the log whose record is not durable yet, with the number of that record.
    unsynced: BTreeMap<ChunkId, (Bytes, u64)>,
    in_flight: Vec<(ChunkId, Place)>,
    /// The pack that is being written.
    open: Option<FileId>,
    next_pack: u64,
    put: ChunkWrite,
    pub(super) durable: ChunkWrite,
    /// Whether chunks were dropped or moved since the last
    /// [`collect_garbage`](Self::collect_garbage).
    has_garbage: bool,
    /// The first place found that contains no valid chunk, and may have contained one.
    unreadable: Option<(FileId, u64)>,
    /// The last chunk that the operating system failed to read, and its error.
    refused: RefCell<Option<(ChunkId, DiskError)>>,
    /// A chunk that could not be read when it was to be moved.
    lost_chunk: Option<ChunkId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Place {
    pack: FileId,
    /// The offset of its first byte.
    at: u64,
    length: usize,
    generation: u64,
}

struct Pack {
    /// The size of the file.
    bytes: u64,
    /// The offset of the next record.
    used: u64,
    /// The size of the records whose chunks are needed.
    live: u64,
    /// Whether the log still needs the file.
    in_log: bool,
}

impl Place {
    fn record_bytes(&self) -> u64 {
        record_bytes(self.length)
    }

    /// Where its record begins; in a segment, where the chunk itself does.
    fn record_at(&self) -> u64 {
        match self.pack {
            FileId::Log(_) => self.at,
            FileId::Pack(_) => self.at - CHUNK_HEAD as u64,
        }
    }
}

impl Pack {
    /// A segment that the log still needs.
    fn of_log() -> Self {
        Self { bytes: 0, used: 0, live: 0, in_log: true }
    }

    /// Returns the number of bytes that live chunks do not need. A chunk in a segment takes
    /// slightly less than its record in a pack would, so `live` may exceed `used`.
    fn dead(&self) -> u64 {
        self.used.saturating_sub(self.live)
    }
}

fn record_bytes(chunk: usize) -> u64 {
    record::size(CHUNK_NAME + chunk) as u64
}

impl Packs {
    fn new(identity: Identity, pack_bytes: u64) -> Self {
        Self {
            identity,
            pack_bytes,
            packs: BTreeMap::new(),
            places: IndexMap::default(),
            next_place: Cell::new(0),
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
            unreadable: None,
            refused: RefCell::default(),
            lost_chunk: None,
        }
    }

    /// Returns the segments that are kept only for their chunks.
    pub(super) fn kept_segments(&self) -> impl Iterator<Item = u64> {
        let kept = self.packs.iter().filter(|(_, pack)| pack.live > 0 && !pack.in_log);
        kept.filter_map(|(file, _)| match file {
            FileId::Log(number) => Some(*number),
            FileId::Pack(_) => None,
        })
    }

    /// Returns the number of a chunk's place. Each snapshot looks up all chunks, up to a million,
    /// while the server is blocked. They come mostly in the order in which they were added, so the
    /// next place is tried first, which saves most cache misses.
    fn look_up(&self, id: &ChunkId) -> Option<usize> {
        let next = self.next_place.get();
        let is_next = self.places.get_index(next).is_some_and(|(there, _)| there == id);
        let number = if is_next { next } else { self.places.get_index_of(id)? };
        self.next_place.set(number + 1);
        Some(number)
    }

    pub(super) fn has(&self, id: &ChunkId) -> bool {
        self.look_up(id).is_some() || self.waiting.contains_key(id)
    }

    pub(super) fn last_put(&self) -> ChunkWrite {
        self.put
    }

    pub(super) fn bytes(&self) -> u64 {
        self.packs.values().map(|pack| pack.bytes).sum()
    }

    /// Returns the size of the chunks that are waiting for the disk.
    pub(super) fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes
    }

    /// Returns whether there are chunks to be written.
    pub(super) fn is_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns a chunk that is in memory, because it is not on the disk yet.
    fn in_memory(&self, id: &ChunkId) -> Option<&Bytes> {
        self.waiting.get(id).or_else(|| self.unsynced.get(id)).map(|(bytes, _)| bytes)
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
        let place = self.places.get(id).filter(|place| part.end <= place.length)?;
        let bytes = disk.read_range(place.pack, place.at + part.start as u64, part.len()).ok()?;
        (bytes.len() == part.len()).then_some(bytes)
    }

    /// Reads a chunk, if it is stored and matches its hash.
    pub(super) fn read(&self, disk: &impl DiskFiles, id: &ChunkId) -> Option<Bytes> {
        if let Some(bytes) = self.in_memory(id) {
            return Some(bytes.clone());
        }
        let place = self.places.get(id)?;
        match disk.read_range(place.pack, place.at, place.length) {
            Ok(bytes) => (blake3::hash(&bytes).as_bytes() == &id.0).then_some(bytes),
            Err(DiskError::Gone(_)) => None,
            Err(error) => {
                self.refused.replace(Some((*id, error)));
                None
            }
        }
    }

    /// Reads and verifies every chunk of a snapshot.
    ///
    /// # Errors
    /// If one of them is missing or damaged.
    pub(super) fn verify(
        &self,
        disk: &impl DiskFiles,
        snapshot: &Snapshot,
    ) -> Result<(), StorageError> {
        let named: BTreeSet<_> = snapshot.chunks.iter().collect();
        let lost = named.into_iter().find(|id| self.read(disk, id).is_none());
        lost.map_or(Ok(()), |id| Err(self.lost(*id)))
    }

    /// Returns the error for a chunk that cannot be read: where it was or, if the operating system
    /// failed to read it, that error, which says nothing about the chunk.
    pub(super) fn lost(&self, chunk: ChunkId) -> StorageError {
        if let Some((_, error)) = self.refused.take().filter(|(refused, _)| *refused == chunk) {
            return error.into();
        }
        let place = self.places.get(&chunk).map(|place| (place.pack, place.record_at()));
        StorageError::ChunkLost { chunk, unreadable: place.or(self.unreadable) }
    }

    /// Stores a chunk. If it is in the log already, it stays there. The record of the next snapshot
    /// comes after it, so the chunk is durable when the snapshot is.
    pub(super) fn put(
        &mut self,
        id: ChunkId,
        bytes: Bytes,
        generation: u64,
        location: Option<LogLocation>,
    ) -> ChunkWrite {
        if let Some(place) = self.places.get_mut(&id) {
            place.generation = generation;
        }
        if let Some((_, waits)) = self.waiting.get_mut(&id) {
            *waits = generation;
        }
        if self.has(&id) {
            return self.put;
        }
        if let Some(LogLocation { segment, at, sequence }) = location {
            let (pack, length) = (FileId::Log(segment), bytes.len());
            self.packs.entry(pack).or_insert_with(Pack::of_log);
            self.unsynced.insert(id, (bytes, sequence));
            self.add_place(id, Place { pack, at, length, generation });
        } else {
            self.put = ChunkWrite(self.put.0 + 1);
            self.enqueue(id, bytes, generation);
        }
        self.put
    }

    /// Writes a chunk that cannot be read where it is to another place.
    pub(super) fn replace(&mut self, id: ChunkId, bytes: Bytes, generation: u64) -> ChunkWrite {
        if !self.waiting.contains_key(&id) {
            let generation = self.places.get(&id).map_or(generation, |place| place.generation);
            self.put = ChunkWrite(self.put.0 + 1);
            self.enqueue(id, bytes, generation);
        }
        self.put
    }

    /// Returns a chunk that could not be read when it was to be rewritten, once.
    pub(super) fn take_lost_chunk(&mut self) -> Option<ChunkId> {
        self.lost_chunk.take()
    }

    /// Returns those chunks of a snapshot that are in the log. All of its chunks must have been
    /// put.
    pub(super) fn in_log(&self, snapshot: &Snapshot) -> Vec<ChunkInLog> {
        let mut in_log = Vec::new();
        for (chunk, id) in (0..).zip(snapshot.chunks.iter()) {
            let place = self.look_up(id).map(|number| &self.places[number]);
            let was_put = place.is_some() || self.waiting.contains_key(id);
            assert!(was_put, "invariant: every chunk was put before");
            if let Some(&Place { pack: FileId::Log(segment), at, length, .. }) = place {
                in_log.push(ChunkInLog { chunk, segment, at, length: length as u64 });
            }
        }
        in_log
    }

    /// Records that the log is durable up to this record.
    pub(super) fn log_synced(&mut self, sequence: u64) {
        if !self.unsynced.is_empty() {
            self.unsynced.retain(|_, (_, record)| *record > sequence);
        }
    }

    /// Returns whether no chunk is in memory because its record is not durable yet.
    #[cfg(test)]
    pub(super) fn is_on_disk(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Takes over a segment that the log no longer needs. Returns whether it is kept for its
    /// chunks.
    pub(super) fn adopt_segment(&mut self, segment: u64, bytes: u64) -> bool {
        let file = FileId::Log(segment);
        let Some(pack) = self.packs.get_mut(&file) else { return false };
        (pack.bytes, pack.used, pack.in_log) = (bytes, bytes, false);
        self.has_garbage = true;
        let kept = pack.live > 0;
        if !kept {
            self.packs.remove(&file);
        }
        kept
    }

    fn enqueue(&mut self, id: ChunkId, bytes: Bytes, generation: u64) {
        self.waiting_bytes += bytes.len() as u64;
        self.waiting.insert(id, (bytes, generation));
        self.queue.push_back((id, self.put));
    }

    /// Adds waiting chunks to a batch. Adds none while earlier ones are not on the disk, because
    /// those are retried.
    pub(super) fn fill(&mut self, batch: &mut Vec<Change>) {
        let mut bytes = 0;
        while self.in_flight.is_empty() || bytes > 0 {
            let Some((id, _)) = self.queue.front().copied() else { break };
            let Some((chunk, generation)) = self.waiting.get(&id).cloned() else {
                // It was dropped and put again while it was in flight, and is on the disk by now.
                self.queue.pop_front();
                continue;
            };
            let size = record_bytes(chunk.len());
            if bytes > 0 && bytes + size > BATCH_BYTES {
                break;
            }
            self.queue.pop_front();
            let (file, at) = self.allocate(size, batch);
            let first = at + CHUNK_HEAD as u64;
            let place = Place { pack: file, at: first, length: chunk.len(), generation };
            self.in_flight.push((id, place));
            let crc_seed = CrcSeed::new(&self.identity, file);
            let payload = |out: &mut Vec<u8>| encode_chunk(out, id, &chunk);
            match batch.last_mut() {
                Some(Change::Write { file: last, bytes, .. }) if *last == file => {
                    record::write(bytes, crc_seed, at, (RecordKind::Chunk, 1, 0), payload);
                }
                _ => {
                    let mut bytes = Vec::with_capacity(size as usize);
                    record::write(&mut bytes, crc_seed, at, (RecordKind::Chunk, 1, 0), payload);
                    batch.push(Change::Write { file, at, bytes });
                }
            }
            bytes += size;
        }
    }

    /// Allocates space for a record of this size, in a new pack if it does not fit into the open
    /// one.
    fn allocate(&mut self, size: u64, batch: &mut Vec<Change>) -> (FileId, u64) {
        if let Some(file) = self.open
            && let Some(pack) = self.packs.get_mut(&file)
            && pack.used + size <= pack.bytes
        {
            pack.used += size;
            return (file, pack.used - size);
        }
        let (file, bytes) = (FileId::Pack(self.next_pack), self.pack_bytes.max(size));
        batch.push(Change::Create { file, bytes, urgent: false });
        self.packs.insert(file, Pack { bytes, used: size, live: 0, in_log: false });
        self.open = Some(file);
        self.next_pack += 1;
        (file, 0)
    }

    /// Changes the size of a pack whose file is yet to be created.
    pub(super) fn shorten(&mut self, file: FileId, bytes: u64) {
        if let Some(pack) = self.packs.get_mut(&file) {
            pack.bytes = bytes;
        }
    }

    /// Records that the batch in flight is durable.
    pub(super) fn on_batch_durable(&mut self) {
        for (id, place) in std::mem::take(&mut self.in_flight) {
            let Some((bytes, generation)) = self.waiting.remove(&id) else {
                // It was dropped meanwhile.
                self.has_garbage = true;
                continue;
            };
            self.waiting_bytes -= bytes.len() as u64;
            self.add_place(id, Place { generation, ..place });
        }
        self.update_durable();
    }

    /// Takes back the chunks in flight, for which there was no space, if any of them was dropped
    /// meanwhile: the others may fit without it. Returns whether it did.
    pub(super) fn withdraw(&mut self) -> bool {
        if self.in_flight.iter().all(|(id, _)| self.waiting.contains_key(id)) {
            return false;
        }
        let write = ChunkWrite(self.durable.0 + 1);
        for (id, _) in std::mem::take(&mut self.in_flight).into_iter().rev() {
            if self.waiting.contains_key(&id) {
                self.queue.push_front((id, write));
            }
        }
        // Nothing follows their empty places.
        self.open = None;
        self.has_garbage = true;
        self.update_durable();
        true
    }

    /// Updates which chunk writes are durable: all before the first one that is waiting.
    fn update_durable(&mut self) {
        if self.in_flight.is_empty() {
            let next = self.queue.front().map_or(self.put.0 + 1, |(_, write)| write.0);
            self.durable = self.durable.max(ChunkWrite(next.saturating_sub(1)));
        }
    }

    fn add_place(&mut self, id: ChunkId, place: Place) {
        if let Some(pack) = self.packs.get_mut(&place.pack) {
            pack.live += place.record_bytes();
        }
        if let Some(before) = self.places.insert(id, place) {
            self.release_place(before);
        }
    }

    fn release_place(&mut self, place: Place) {
        self.has_garbage = true;
        if let Some(pack) = self.packs.get_mut(&place.pack) {
            pack.live -= place.record_bytes();
        }
    }

    /// Drops the chunks of a lower generation than this that are not referenced, also those that
    /// are not on the disk yet: there may be no space for them, and then they would keep the next
    /// snapshot from being written.
    pub(super) fn drop_unreferenced<'a>(
        &mut self,
        generation: u64,
        referenced: impl Iterator<Item = &'a ChunkId>,
    ) {
        let (mut is_referenced, mut awaited) = (vec![false; self.places.len()], BTreeSet::new());
        for id in referenced {
            if let Some(number) = self.look_up(id) {
                is_referenced[number] = true;
            }
            if self.waiting.contains_key(id) {
                awaited.insert(id);
            }
        }
        self.waiting.retain(|id, (bytes, waits)| {
            let keep = *waits >= generation || awaited.contains(id);
            if !keep {
                self.waiting_bytes -= bytes.len() as u64;
            }
            keep
        });
        self.queue.retain(|(id, _)| self.waiting.contains_key(id));
        self.update_durable();
        let (mut dropped, mut is_referenced) = (Vec::new(), is_referenced.into_iter());
        self.places.retain(|_, place| {
            let keep = is_referenced.next() == Some(true) || place.generation >= generation;
            if !keep {
                dropped.push(*place);
            }
            keep
        });
        for place in dropped {
            self.release_place(place);
        }
    }

    /// Returns the files without live chunks, each once, and forgets them. If more bytes are dead
    /// than live, some chunks are rewritten. If space is needed, there is only `room` for this many
    /// bytes; then they are rewritten as soon as that is true of a single file, and all of its
    /// chunks fit.
    pub(super) fn collect_garbage(
        &mut self,
        disk: &impl DiskFiles,
        room: Option<u64>,
    ) -> Vec<FileId> {
        if !self.has_garbage && room.is_none() {
            return Vec::new();
        }
        // What does not fit now may fit later.
        self.has_garbage = room.is_some();
        // Do not wait for chunks in flight, which may need the very space that these files free.
        // Only keep the packs that they are written to.
        let awaited: BTreeSet<_> = self.in_flight.iter().map(|(_, place)| place.pack).collect();
        let is_dead =
            |file: &FileId, pack: &Pack| pack.live == 0 && !pack.in_log && !awaited.contains(file);
        let dead = self.packs.iter().filter(|(file, pack)| is_dead(file, pack));
        let dead: Vec<_> = dead.map(|(file, _)| *file).collect();
        self.packs.retain(|file, pack| !is_dead(file, pack));
        self.open.take_if(|open| dead.contains(open));
        if self.waiting.is_empty() {
            self.rewrite_worst(disk, room);
        } else {
            // Try again later.
            self.has_garbage = true;
        }
        dead
    }

    /// Rewrites chunks of the pack with the most dead bytes, if more bytes are dead than live: in
    /// all packs together or, if space is needed, in that one alone. Leaves out packs whose next
    /// chunks are all lost: others would never be rewritten if nobody repairs these.
    fn rewrite_worst(&mut self, disk: &impl DiskFiles, room: Option<u64>) {
        let mut stuck = BTreeSet::new();
        while let Some(worst) = self.worst_pack(&stuck, room)
            && !self.rewrite(disk, worst)
        {
            stuck.insert(worst);
        }
    }

    /// Returns the pack with the most dead bytes, except for these, if it is worth rewriting.
    fn worst_pack(&self, except: &BTreeSet<FileId>, room: Option<u64>) -> Option<FileId> {
        let is_closed = |file: &FileId, pack: &Pack| {
            Some(*file) != self.open && !pack.in_log && !except.contains(file)
        };
        let closed = || self.packs.iter().filter(|(file, pack)| is_closed(file, pack));
        let (mut dead, mut live) = (0, 0);
        for (_, pack) in closed() {
            (dead, live) = (dead + pack.dead(), live + pack.live);
        }
        let open = self.open.and_then(|open| self.packs.get(&open));
        let free = open.map_or(0, |pack| pack.bytes - pack.used);
        let is_worth_it = |pack: &Pack| match room {
            None => dead > live,
            Some(room) => pack.dead() > pack.live && pack.live <= free + room,
        };
        let packs = closed().filter(|(_, pack)| is_worth_it(pack));
        packs.max_by_key(|(_, pack)| pack.dead()).map(|(file, _)| *file)
    }

    /// Rewrites chunks of a pack: no more than fit into a batch, because reading them blocks
    /// everything else. The others follow when these are durable. Returns whether any of them can
    /// be read.
    fn rewrite(&mut self, disk: &impl DiskFiles, pack: FileId) -> bool {
        let (mut moving, mut size) = (Vec::new(), 0);
        for (chunk, place) in self.places.iter().filter(|(_, place)| place.pack == pack) {
            if size > 0 && size + place.record_bytes() > BATCH_BYTES {
                break;
            }
            size += place.record_bytes();
            match self.read(disk, chunk) {
                Some(bytes) => moving.push((*chunk, bytes, place.generation)),
                None => self.lost_chunk = Some(*chunk),
            }
        }
        let found = !moving.is_empty();
        for (chunk, bytes, generation) in moving {
            self.enqueue(chunk, bytes, generation);
        }
        found
    }
}
