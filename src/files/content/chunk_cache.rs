//! Reads file content that was evicted from memory. The server provides a [`ChunkStore`] with the
//! chunks of its durable snapshot, and a bounded cache keeps the most recently read ones.
//!
//! A file consists of immutable *pieces*, followed by a short *tail*. In a snapshot, each piece is
//! a chunk of its own. The tail is stored in a *block*, a chunk with the records of several files.
//!
//! Two more terms recur here:
//!
//! - A chunk is *lost* if it is corrupted, and the server has failed to repair it. A failed read
//!   makes the server search for an intact copy, so ordinary reads skip chunks that are known to be
//!   lost.
//! - A piece is *reused* if a later write shares it, instead of storing the same bytes again. That
//!   write then depends on the older stored copy, so the copy must be verified or written anew.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;
use std::rc::{Rc, Weak};

use bytes::Bytes;

use super::lost::LostChunks;
use super::sectors::Sectors;
use super::tree_hash::TreeHash;
use super::{Piece, checksum};
use crate::protocol::limits::CHUNK_BYTES;
use crate::protocol::metadata::ContentHash;

/// The maximum total size of the recently read chunks that are kept in memory. Without this cache,
/// a piece would be read and verified again for each small page that a client reads from it, and a
/// block again for each small file in it.
const RECENT_BYTES: usize = 4 << 20;

/// How many partly read chunks are remembered. If another part of such a chunk is requested, the
/// whole chunk is read and cached.
const RECENT_PARTS: usize = 16;

/// Stores the chunks of the file store's two latest durable snapshots.
pub trait ChunkStore {
    /// Returns the bytes of a chunk, verified against its hash.
    ///
    /// Returns `None` if the chunk cannot be read. A query that needs the chunk is then refused,
    /// whereas a command continues without the bytes. Other replicas may have applied that command
    /// with the bytes, so their state may differ from this one. A server that later recovers the
    /// chunk therefore restores its file store from a snapshot.
    fn chunk(&self, id: &ContentHash) -> Option<Bytes>;

    /// Reads a byte range of a chunk, if that is cheaper than reading the whole chunk. The bytes
    /// need not be verified against the hash. The file store checks them itself, and requests the
    /// whole chunk if they are wrong, or if the result is `None`.
    fn chunk_range(&self, _id: &ContentHash, _place: Range<usize>) -> Option<Bytes> {
        None
    }

    /// Returns whether a chunk is stored.
    fn has_chunk(&self, id: &ContentHash) -> bool;
}

/// A block of files in a durable snapshot. The tails of these files can be read from it, and need
/// not be in memory.
#[derive(Debug)]
pub(crate) struct DurableBlock {
    pub(crate) id: ContentHash,
    /// The number of files in the block.
    pub(crate) files: usize,
    /// The highest log index at which one of the block's files was changed.
    pub(crate) last_change: u64,
    /// The version of the snapshot format in which the block was written.
    pub(crate) version: u32,
    /// Whether a later snapshot may reuse the block as it is. That requires the block to have ended
    /// at a *boundary*, a file that was picked by a hash of its UUID. A block that ended merely
    /// because no file was left is written again, so that it can take in new files.
    ///
    /// Only format versions 3 and 4 set this flag. Later formats can tell from the last file alone.
    pub(crate) is_complete: bool,
}

/// An optional chunk store, with a cache of recent reads. Clones share both. Without a chunk store,
/// the value is `None`, and all content stays in memory.
#[derive(Clone, Default)]
pub(crate) struct ChunkCache(Option<Rc<ReadThrough>>);

/// The shared state of a `ChunkCache` that has a chunk store.
struct ReadThrough {
    chunks: Box<dyn ChunkStore>,
    recent: RefCell<Recent>,
    /// The checksums with which a range of a large piece can be verified on its own.
    sectors: RefCell<Sectors>,
    lost: LostChunks,
    /// The in-memory pieces that a later write has reused, by address. Their copies in the log have
    /// not been verified, so the next snapshot writes these pieces anew from memory.
    reused: RefCell<BTreeMap<*const Piece, Weak<Piece>>>,
}

/// The recently read chunks, with the most recent last.
#[derive(Default)]
struct Recent {
    chunks: VecDeque<(ContentHash, Bytes)>,
    /// The total size of `chunks`.
    bytes: usize,
    /// The IDs of uncached chunks of which only a part was read, with the most recent first. There
    /// are at most [`RECENT_PARTS`].
    parts: VecDeque<ContentHash>,
}

/// The ID of a chunk with content that cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LostChunk(pub(crate) ContentHash);

impl ChunkCache {
    pub(crate) fn new(chunks: Box<dyn ChunkStore>) -> Self {
        Self(Some(Rc::new(ReadThrough {
            chunks,
            recent: RefCell::default(),
            sectors: RefCell::default(),
            lost: LostChunks::default(),
            reused: RefCell::default(),
        })))
    }

    /// Returns the chunks that are known to be lost, if there is a chunk store.
    pub(crate) fn lost(&self) -> Option<&LostChunks> {
        self.0.as_ref().map(|inner| &inner.lost)
    }

    pub(crate) fn is_lost(&self, id: &ContentHash) -> bool {
        self.lost().is_some_and(|lost| lost.contains(id))
    }

    pub(crate) fn has_losses(&self) -> bool {
        self.lost().is_some_and(|lost| !lost.is_empty())
    }

    /// Returns whether there is a chunk store; without one, all content is in memory.
    pub(crate) fn has_store(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether a piece is in memory or in the chunk store.
    pub(crate) fn has(&self, piece: &Piece) -> bool {
        piece.bytes().is_some() || self.has_chunk(&piece.hash())
    }

    pub(crate) fn has_chunk(&self, id: &ContentHash) -> bool {
        self.0.as_ref().is_some_and(|inner| inner.chunks.has_chunk(id))
    }

    /// Returns the bytes of a piece, from memory or from the chunk store.
    pub(crate) fn bytes(&self, piece: &Piece) -> Result<Bytes, LostChunk> {
        if let Some(bytes) = piece.bytes() {
            return Ok(bytes);
        }
        let id = piece.hash();
        let bytes = self.cached(id, || self.read_piece(piece))?;

        // The piece's length was taken on trust from a snapshot, possibly another server's. If the
        // chunk has a different length, treat it as lost.
        if bytes.len() == piece.len() { Ok(bytes) } else { Err(LostChunk(id)) }
    }

    /// Returns the `wanted` range of the [bytes](Self::bytes) of a piece. If possible, it reads
    /// only the *sectors* (32 KiB sections with their own checksums) that overlap the range.
    pub(crate) fn part(&self, piece: &Piece, wanted: Range<usize>) -> Result<Bytes, LostChunk> {
        // Only a large piece on disk is worth reading in sectors, and only if not all of it is
        // wanted.
        let is_large = piece.len() > CHUNK_BYTES;
        let is_partial_read = wanted.len() < piece.len();
        let use_sectors = is_large && is_partial_read && piece.bytes().is_none();
        let ReadThrough { chunks, recent, sectors, .. } = match self.0.as_deref() {
            Some(inner) if use_sectors => inner,
            _ => return Ok(self.bytes(piece)?.slice(wanted)),
        };

        // Read only the necessary sectors, unless the whole piece is cached anyway.
        // `Sectors::read` returns `None` if it has no checksums for the piece yet, or if the bytes
        // do not match them.
        let id = piece.hash();
        let read = |range| chunks.chunk_range(&id, range);
        if recent.borrow().get(&id).is_none()
            && let Some(part) = sectors.borrow().read(id, piece.len(), &wanted, read)
        {
            return Ok(part);
        }

        // Otherwise get the whole piece, and record the checksums of its sectors for later reads.
        let whole = self.bytes(piece)?;
        sectors.borrow_mut().learn(id, &whole);
        Ok(whole.slice(wanted))
    }

    /// Adds a piece to a hash. If the piece cannot be read, the hash becomes unknown.
    pub(crate) fn add_to_hash(&self, hash: &mut TreeHash, piece: &Piece) {
        if !hash.is_known() {
            return;
        }
        match self.bytes(piece) {
            Ok(bytes) => hash.update(&bytes),
            Err(_) => *hash = TreeHash::unknown(),
        }
    }

    /// Makes sure that a write can safely reuse a piece.
    ///
    /// An evicted piece is read from the chunk store, bypassing the cache, to check that it is
    /// intact. A piece that is still in memory is not read. It is marked as reused instead, so that
    /// it is [written anew](Self::bytes_to_store) from memory by the next snapshot.
    pub(crate) fn verify(&self, piece: &Rc<Piece>) -> Result<(), LostChunk> {
        if piece.bytes().is_none() {
            return self.read_piece(piece).map(drop);
        }
        if let Some(inner) = &self.0 {
            inner.reused.borrow_mut().insert(Rc::as_ptr(piece), Rc::downgrade(piece));
        }
        Ok(())
    }

    /// Like [`verify`](Self::verify), but also checks the stored copy of a piece that is both in
    /// memory and in the chunk store. A snapshot has just written such a piece and is about to
    /// evict it, so the stored copy will soon be the only one.
    pub(crate) fn verify_stored(&self, piece: &Rc<Piece>) -> Result<(), LostChunk> {
        let is_stored =
            || self.0.as_ref().is_some_and(|inner| inner.chunks.has_chunk(&piece.hash()));
        if piece.bytes().is_some() && is_stored() {
            self.read_uncached(piece.hash())?;
        }
        self.verify(piece)
    }

    /// Returns the bytes of a piece for a snapshot, if they are in memory.
    ///
    /// If the bytes are a slice of a log entry, the storage layer recognizes them by their address.
    /// It then only records a reference to the log on disk, which it does not read or verify. A
    /// reused piece must not rely on that unverified copy. It is therefore returned in a new
    /// allocation, which makes the storage layer write it anew.
    pub(crate) fn bytes_to_store(&self, piece: &Rc<Piece>) -> Option<Bytes> {
        let bytes = piece.bytes()?;
        let is_reused =
            self.0.as_ref().is_some_and(|it| it.reused.borrow().contains_key(&Rc::as_ptr(piece)));
        Some(if is_reused { Bytes::copy_from_slice(&bytes) } else { bytes })
    }

    /// Forgets the reused pieces that are no longer in memory.
    pub(crate) fn forget_stored_pieces(&self) {
        let is_in_memory =
            |piece: &Weak<Piece>| piece.upgrade().is_some_and(|it| it.bytes().is_some());
        if let Some(inner) = &self.0 {
            inner.reused.borrow_mut().retain(|_, piece| is_in_memory(piece));
        }
    }

    /// Runs `step`, and lets its reads ask the chunk store even for chunks that are known to be
    /// lost. Each such chunk is requested at most once per log entry.
    ///
    /// Use this when the replicated state depends on the bytes that are read. Another server may
    /// have recovered the chunk in the meantime, and would compute its state from the real bytes.
    /// Asking again makes this server search for the chunk too, so that both get the same state.
    pub(crate) fn insisting<T>(&self, step: impl FnOnce() -> T) -> T {
        let Some(lost) = self.lost().filter(|lost| !lost.is_empty()) else { return step() };
        lost.is_insisting.set(true);
        let result = step();
        lost.is_insisting.set(false);
        result
    }

    /// Reads a piece, and verifies it by its checksum, which is four times as fast as verifying its
    /// hash. If that fails, the piece is requested again with `ChunkStore::chunk`, so that the
    /// chunk store verifies the hash and detects the corruption itself.
    fn read_piece(&self, piece: &Piece) -> Result<Bytes, LostChunk> {
        let id = piece.hash();
        match self.read_unverified(id, 0..piece.len()) {
            Some(bytes) if checksum::of(&bytes) == piece.checksum() => Ok(bytes),
            _ => self.read_uncached(id),
        }
    }

    /// Returns a chunk from the cache. On a miss, calls `read` and caches its result.
    fn cached(
        &self,
        id: ContentHash,
        read: impl FnOnce() -> Result<Bytes, LostChunk>,
    ) -> Result<Bytes, LostChunk> {
        if let Some(bytes) = self.recent(&id) {
            return Ok(bytes);
        }
        let bytes = read()?;
        if let Some(inner) = &self.0 {
            inner.recent.borrow_mut().add(id, bytes.clone());
        }
        Ok(bytes)
    }

    /// Returns a chunk if it is in the cache.
    pub(crate) fn recent(&self, id: &ContentHash) -> Option<Bytes> {
        self.0.as_ref()?.recent.borrow().get(id)
    }

    /// Reads part of a chunk, and decodes it with `decode`, which returns `None` if the bytes are
    /// wrong. If parts of a chunk are requested repeatedly, the whole chunk is read and cached.
    pub(crate) fn read_range<T>(
        &self,
        id: ContentHash,
        range: Range<usize>,
        decode: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<T, LostChunk> {
        let inner = self.0.as_ref().ok_or(LostChunk(id))?;

        // The first request for a part of a chunk reads only that part, and a repeated request
        // reads the whole chunk. A lost chunk cannot be read whole, but the part may be intact, so
        // always try the part in that case.
        let should_read_whole =
            !inner.lost.contains(&id) && inner.recent.borrow_mut().should_read_whole(id);
        if !should_read_whole
            && let Some(bytes) = inner.chunks.chunk_range(&id, range.clone())
            && let Some(decoded) = decode(&bytes)
        {
            return Ok(decoded);
        }

        // Otherwise read the whole chunk. If it is corrupted, the part may still be intact.
        let whole = match self.cached(id, || self.read_uncached(id)) {
            Ok(whole) => whole,
            Err(lost) => {
                let part = inner.chunks.chunk_range(&id, range);
                return part.and_then(|bytes| decode(&bytes)).ok_or(lost);
            }
        };

        // The whole chunk has been verified against its hash, so decoding can fail only because of
        // a bug. Panic in that case, because continuing would silently truncate the file.
        let part = whole.get(range).and_then(decode);
        Ok(part.expect("invariant: a chunk with the right name has what was found in it before"))
    }

    /// Reads part of a chunk, whose bytes the caller must verify.
    pub(super) fn read_unverified(&self, id: ContentHash, range: Range<usize>) -> Option<Bytes> {
        self.0.as_ref()?.chunks.chunk_range(&id, range)
    }

    /// Reads a whole, verified chunk from the chunk store, without using or filling the cache.
    pub(crate) fn read_uncached(&self, id: ContentHash) -> Result<Bytes, LostChunk> {
        let inner = self.0.as_ref().ok_or(LostChunk(id))?;

        // Do not ask for a chunk that is known to be lost. The read would fail, and make the server
        // repeat a repair that has already failed.
        if !inner.lost.may_ask_for(id) {
            return Err(LostChunk(id));
        }
        inner.chunks.chunk(&id).ok_or(LostChunk(id))
    }

    /// Clears the cache. This is called when a snapshot has become durable, to drop the chunks that
    /// were read in order to write that snapshot.
    pub(crate) fn clear(&self) {
        if let Some(inner) = &self.0 {
            inner.recent.take();
        }
    }
}

impl Recent {
    fn get(&self, id: &ContentHash) -> Option<Bytes> {
        let found = self.chunks.iter().rev().find(|(known, _)| known == id);
        found.map(|(_, bytes)| bytes.clone())
    }

    /// Returns whether to read a whole chunk when a part is requested: the chunk is cached, or a
    /// part of it was requested recently. Otherwise, remembers this request.
    fn should_read_whole(&mut self, id: ContentHash) -> bool {
        if self.parts.contains(&id) || self.get(&id).is_some() {
            return true;
        }
        self.parts.truncate(RECENT_PARTS - 1);
        self.parts.push_front(id);
        false
    }

    /// Caches a chunk, and evicts the oldest chunks until the cache is within its size limit.
    fn add(&mut self, id: ContentHash, bytes: Bytes) {
        self.bytes += bytes.len();
        self.chunks.push_back((id, bytes));
        while self.bytes > RECENT_BYTES
            && let Some((_, oldest)) = self.chunks.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

impl fmt::Debug for ChunkCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ChunkCache").field(&self.has_store()).finish()
    }
}

/// A queue of blocks that have become durable. The frozen copy of the store that wrote the snapshot
/// fills the queue. The live store, which applies entries, then evicts the tails of the files in
/// these blocks from memory.
pub(crate) type DurableBlocks = Rc<RefCell<VecDeque<DurableBlock>>>;

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::testing::{Harness, MemoryChunkStore, pattern, uuid};
    use crate::{Query, Refusal, Reply};

    /// Returns a store whose file of three pieces has been evicted from memory.
    fn harness() -> (Harness, MemoryChunkStore, Vec<u8>) {
        let mut harness = Harness::new();
        let chunk_store = MemoryChunkStore::default();
        harness.store.set_chunk_store(Box::new(chunk_store.clone()));
        harness.create(1 << 100, "large", &pattern(100_000, 1)).unwrap();
        for seed in [2, 3] {
            harness.append("large", &pattern(20_000, seed)).unwrap();
        }
        harness.append("large", b"end").unwrap();
        let plain = harness.cat("large").unwrap();
        // Version, files, three pieces, sessions, end.
        assert_eq!(chunk_store.take_snapshot(&mut harness.store), 7);
        (harness, chunk_store, plain)
    }

    fn read(harness: &Harness, offset: u64, limit: u64) -> Reply {
        harness.query(&Query::Read { uuid: uuid(1 << 100), offset, limit })
    }

    #[test]
    fn durable_content_is_evicted_from_memory() {
        let (mut harness, chunk_store, plain) = harness();
        assert_eq!(harness.cat("large").unwrap(), plain);
        // Evicted pieces come without their bytes, and nothing else has changed.
        assert_eq!(chunk_store.take_snapshot(&mut harness.store), 4);
        harness.append("large", &pattern(30_000, 4)).unwrap();
        let plain = [plain, pattern(30_000, 4)].concat();
        assert_eq!(harness.stat("large").unwrap().hash, blake3::hash(&plain).into());
        assert_eq!(harness.cat("large").unwrap(), plain);
        assert_eq!(chunk_store.take_snapshot(&mut harness.store), 6, "the tail and what was added");
        harness.store = chunk_store.restored(&harness.store, 9);
        assert_eq!(harness.cat("large").unwrap(), plain);
        assert_eq!(
            chunk_store.take_snapshot(&mut harness.store),
            4,
            "what is restored is not in memory either"
        );
    }

    #[test]
    fn only_the_first_range_of_a_large_piece_reads_all_of_it() {
        let bytes = Bytes::from(pattern(1008 << 10, 1));
        let piece = Piece::new(bytes.clone());
        let disk = Unhashed::new(&bytes);
        piece.evict();
        let cache = ChunkCache::new(Box::new(Rc::clone(&disk)));
        let kib_read = |range: Range<usize>| {
            cache.clear();
            assert!(cache.part(&piece, range.clone())? == bytes[range]);
            Ok(disk.read.take() >> 10)
        };
        let ranges = [5..9, 40_000..44_000, 65_535..65_537, 1000 << 10..1008 << 10];
        assert_eq!(ranges.map(kib_read), [1008, 32, 64, 16].map(Ok));
        disk.bytes.borrow_mut()[65_536] ^= 1;
        assert_eq!(kib_read(65_535..65_537), Err(LostChunk(piece.hash())));
    }

    #[test]
    fn the_hash_of_a_small_file_follows_its_appends() {
        let mut harness = Harness::new();
        let content = pattern(4000, 1);
        harness.create(1, "small", &content[..2000]).unwrap();
        assert_eq!(harness.stat("small").unwrap().hash, blake3::hash(&content[..2000]).into());
        harness.append("small", &content[2000..]).unwrap();
        assert_eq!(harness.stat("small").unwrap().hash, blake3::hash(&content).into());
    }

    #[test]
    fn lost_chunks_are_reported() {
        let (mut harness, chunk_store, _) = harness();
        let chunks = std::mem::take(&mut *chunk_store.chunks.borrow_mut());
        for offset in [99_999, 140_000] {
            assert!(matches!(read(&harness, offset, 1), Err(Refusal::Corrupted { .. })));
        }
        harness.delete("large").unwrap();
        let past = Query::ReadAt { file: "large".into(), index: 5, offset: 0, limit: 9 };
        let gone = Err(Refusal::HistoryGone { first: 6 });
        assert_eq!(harness.query(&past), gone, "nobody promised to keep what is gone");
        *chunk_store.chunks.borrow_mut() = chunks;
        assert!(harness.query(&past).is_ok());
    }

    #[test]
    fn append_to_lost_content_keeps_its_size() {
        let (mut harness, chunk_store, plain) = harness();
        chunk_store.chunks.borrow_mut().clear();
        harness.append("large", b"!").unwrap();
        assert_eq!(harness.store.size(), (1, (plain.len() + 1) as u64));
    }

    #[test]
    #[should_panic(expected = "invariant")]
    fn corrupt_tail_panics_instead_of_truncating() {
        let (mut harness, chunk_store, _) = harness();
        for chunk in chunk_store.chunks.borrow_mut().values_mut() {
            *chunk = "other bytes".into();
        }
        let _ = harness.append("large", b"!");
    }

    /// Otherwise, reading the file would panic at the end of the chunk.
    #[test]
    fn piece_of_another_length_than_announced_is_lost() {
        let (_, chunk_store, _) = harness();
        let cache = ChunkCache::new(Box::new(chunk_store.clone()));
        let chunks = chunk_store.chunks.borrow();
        let (&id, bytes) = chunks.first_key_value().unwrap();
        let read = |length| cache.bytes(&Piece::stored(id, length, 0));
        assert_eq!(read(bytes.len()).as_ref(), Ok(bytes));
        assert_eq!(read(bytes.len() + 1), Err(LostChunk(id)));
    }

    /// A disk whose only chunk has these bytes, and does not match its hash.
    struct Unhashed {
        bytes: RefCell<Vec<u8>>,
        /// How many bytes were read.
        read: Cell<usize>,
    }

    impl Unhashed {
        fn new(bytes: &[u8]) -> Rc<Self> {
            Rc::new(Self { bytes: bytes.to_vec().into(), read: Cell::new(0) })
        }
    }

    impl ChunkStore for Rc<Unhashed> {
        fn chunk(&self, _: &ContentHash) -> Option<Bytes> {
            None
        }

        fn chunk_range(&self, _: &ContentHash, place: Range<usize>) -> Option<Bytes> {
            self.read.set(self.read.get() + place.len());
            self.bytes.borrow().get(place).map(Bytes::copy_from_slice)
        }

        fn has_chunk(&self, _: &ContentHash) -> bool {
            true
        }
    }

    #[test]
    fn a_piece_is_verified_by_its_checksum() {
        let piece = Piece::new(Bytes::from_static(b"sail"));
        piece.evict();
        let read = |stored| ChunkCache::new(Box::new(Unhashed::new(stored))).bytes(&piece);
        assert_eq!(read(b"sail"), Ok(Bytes::from_static(b"sail")));
        assert_eq!(read(b"tail"), Err(LostChunk(piece.hash())));
    }

    #[test]
    fn recently_read_pieces_are_cached() {
        let (harness, chunk_store, _) = harness();
        read(&harness, 0, 10).unwrap();
        chunk_store.chunks.borrow_mut().clear();
        assert!(read(&harness, 90_000, 10_000).is_ok());
        assert!(read(&harness, 90_000, 10_001).is_err());
    }

    /// Small files that are read often are cached; others are read one by one.
    #[test]
    fn repeated_part_reads_fetch_the_whole_chunk() {
        let mut recent = Recent::default();
        let id = |number: usize| ContentHash::from(blake3::hash(&number.to_le_bytes()));
        let should_read_whole: Vec<_> =
            [1, 2, 1].map(|number| recent.should_read_whole(id(number))).into();
        assert_eq!(should_read_whole, [false, false, true]);
        assert!((3..100).all(|number| !recent.should_read_whole(id(number))), "none comes again");
        assert!(!recent.should_read_whole(id(1)), "it was asked for long ago");
        assert_eq!(recent.parts.len(), RECENT_PARTS);
    }

    #[test]
    fn cache_size_is_bounded() {
        let mut recent = Recent::default();
        for number in 0..20 {
            let bytes = Bytes::from(vec![number; 1 << 20]);
            recent.add(blake3::hash(&bytes).into(), bytes);
        }
        assert_eq!((recent.chunks.len(), recent.bytes), (4, RECENT_BYTES));
    }
}
