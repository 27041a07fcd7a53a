//! Holds the bytes of files and uploads, in memory or on disk.
//!
//! A [`Content`] is a list of immutable, or *frozen*, [`pieces`], followed by a small *tail* that
//! collects appends. Copies and snapshots share the pieces. Nothing here knows about file names or
//! commands.
//!
//! A snapshot stores each piece as a chunk of its own. It stores the tail in a *block*, a chunk
//! with the records of several files. Once the snapshot is durable, the pieces and the tail are
//! evicted from memory, and are read through the [`chunk_cache`].
//!
//! A content has two digests. Its *checksum* is cheap, and lets servers compare their states. Its
//! *hash* is the blake3 hash that clients see.
//!
//! The hash of a file can be extended with more bytes, but cannot be combined with a hash that was
//! computed on its own. So an upload that will be appended to a file starts from the hash of that
//! file, its *base*, and extends it as the data arrives. If the base changes in the meantime, the
//! upload is *rebased*: it starts from the new hash, and its pieces are hashed again.
//!
//! A chunk on disk can be *lost*, which means corrupted beyond repair. Reads of its bytes then
//! fail, but commands still succeed: a hash that depends on the lost bytes becomes *unknown*, and
//! an unreadable *placeholder* piece stands in for them. Before it gives up, a command asks the
//! server once more for the chunk, by reading inside `ChunkCache::insisting`.

pub mod checksum;
pub(crate) mod chunk_cache;
pub(crate) mod lost;
pub(crate) mod pieces;
mod sectors;
pub(crate) mod sharing;
pub(crate) mod subtree;
pub(crate) mod tree_hash;

use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::mem;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;

use self::chunk_cache::{ChunkCache, DurableBlock, LostChunk};
use self::pieces::{Pieces, PlacedPiece, Run};
use self::sharing::Shared;
use self::tree_hash::TreeHash;
use crate::protocol::limits::{CHUNK_BYTES, MIN_SHARED_BYTES};
use crate::protocol::metadata::ContentHash;

/// The maximum size of the tail, before it becomes a piece.
pub(crate) const TAIL_BYTES: usize = 64 * 1024;

/// One step of rehashing stops once it has processed at least this many bytes. A step takes a
/// few milliseconds. The value is lower in tests, whose uploads are small.
pub(crate) const HASH_STEP_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };

/// The checksum of the tail is computed in sections of this size, which are unrelated to the blocks
/// of a snapshot. An append only processes the bytes after the last full section, so a small append
/// does not have to checksum the whole tail again.
const CHECKSUM_BLOCK_BYTES: usize = 256;

/// Bytes that only grow at the end: frozen pieces, then a tail that collects small appends, so that
/// a million appends of one byte do not create a million pieces.
///
/// A piece is hashed when it is frozen, and the tail only when its hash is needed. The cost of an
/// append therefore depends on its data, and not on the size of the file. Small appends are hashed
/// together, which is 8 times faster than hashing them one by one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// The pieces. They are behind an `Option`, because most files are small and have no pieces.
    /// They are behind an `Rc`, so that copies of a large file share the long list until a piece is
    /// added to one copy.
    frozen: Option<Rc<FrozenPieces>>,
    tail: Tail,
}

/// The bytes after the last piece. For most files, that is the whole content.
#[derive(Clone, Debug)]
enum Tail {
    InMemory(TailBuffer),
    /// Evicted from memory, until something is appended.
    OnDisk(StoredTail),
}

/// A tail that is in memory.
#[derive(Clone, Debug, Default)]
struct TailBuffer {
    bytes: Vec<u8>,
    /// The running checksum of `bytes`, up to the last multiple of `CHECKSUM_BLOCK_BYTES`.
    checksum: u64,
    /// The cached hash of these bytes alone. It is not cached for a short tail.
    hash: OnceCell<Box<ContentHash>>,
}

/// A tail that was evicted: its position in a block of a durable snapshot, and the checksum and
/// hash of the whole content.
#[derive(Clone, Debug)]
struct StoredTail {
    block: Rc<DurableBlock>,
    start: u32,
    length: u32,
    checksum: u64,
    hash: ContentHash,
}

/// The pieces of a content, with their running checksum and hash.
#[derive(Clone, Debug, Default)]
pub(crate) struct FrozenPieces {
    pieces: Pieces,
    /// The total size of the pieces, which is the offset of the tail.
    size: u64,
    /// The checksums of all pieces, combined in order.
    checksum: u64,
    /// The hash of the first `hashed` pieces. For an upload that will be appended to a file, it
    /// continues the hash of that file.
    hash: TreeHash,
    /// How many pieces `hash` covers. That is all of them, unless hashing is still pending, as
    /// after a rebase.
    hashed: usize,
}

/// Immutable bytes with their checksum and hash. All copies of a content share its pieces.
///
/// Once a durable snapshot has the bytes as a chunk, they need not be in memory any more, and are
/// [evicted](Piece::evict). From then on, they are read through the [`ChunkCache`].
#[derive(Debug)]
pub(crate) struct Piece {
    length: usize,
    checksum: u64,
    hash: OnceCell<ContentHash>,
    /// The bytes, or `None` once the piece is evicted.
    bytes: RefCell<Option<Bytes>>,
}

impl Piece {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self {
            length: bytes.len(),
            checksum: checksum::of(&bytes),
            hash: OnceCell::new(),
            bytes: RefCell::new(Some(bytes)),
        }
    }

    /// Returns a piece that is not in memory, but in the chunk store.
    pub(crate) fn stored(id: ContentHash, length: usize, checksum: u64) -> Self {
        Self { length, checksum, hash: id.into(), bytes: RefCell::new(None) }
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    /// Returns the piece's bytes, if they are in memory.
    pub(crate) fn bytes(&self) -> Option<Bytes> {
        self.bytes.borrow().clone()
    }

    /// Returns the hash of this piece alone, which is computed when it is first needed.
    pub(crate) fn hash(&self) -> ContentHash {
        *self.hash.get_or_init(|| {
            let bytes = self.bytes().expect("invariant: what is evicted was hashed before");
            blake3::hash(&bytes).into()
        })
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.length, self.checksum, self.hash()) == (other.length, other.checksum, other.hash())
    }

    /// Evicts the bytes from memory. The chunk store must have them.
    pub(crate) fn evict(&self) {
        // Compute the hash while the bytes are still here: it is their ID in the chunk store.
        self.hash();
        self.bytes.take();
    }
}

impl Content {
    /// Creates empty content for an upload that will be appended to `base`. Its hash continues the
    /// current hash of `base`.
    pub(crate) fn based_on(base: &Self, cache: &ChunkCache) -> Self {
        let mut content = Self::default();
        content.rebase(base, cache);
        content
    }

    /// Creates empty content for a part of a multipart upload. The part is hashed as if it began at
    /// this offset of a file, so that its hash can be reused if it ends up there.
    pub(crate) fn at(offset: u64) -> Self {
        Self::hashed_by(TreeHash::at(offset))
    }

    /// Creates empty content that is never hashed.
    pub(crate) fn without_hash() -> Self {
        Self::hashed_by(TreeHash::unknown())
    }

    /// Creates empty content whose hash starts from this state.
    fn hashed_by(hash: TreeHash) -> Self {
        let mut content = Self::default();
        content.set_hash_of_pieces(hash);
        content
    }

    /// Returns the hash of those pieces that have been hashed so far.
    pub(crate) fn hash_of_pieces(&self) -> TreeHash {
        self.frozen.as_deref().map(|frozen| frozen.hash.clone()).unwrap_or_default()
    }

    /// Sets the hash, and marks all pieces as covered by it.
    pub(crate) fn set_hash_of_pieces(&mut self, hash: TreeHash) {
        self.resume_hash(hash, self.pieces().len());
    }

    /// Returns how many pieces are in the [hash](Self::hash_of_pieces) so far.
    pub(crate) fn hashed_pieces(&self) -> usize {
        self.frozen.as_deref().map_or(0, |frozen| frozen.hashed)
    }

    /// Sets the hash, and the number of leading pieces that it covers.
    pub(crate) fn resume_hash(&mut self, hash: TreeHash, pieces: usize) {
        let frozen = self.frozen_mut();
        frozen.hash = hash;
        frozen.hashed = pieces;
    }

    /// Adds a piece of other content, without reading or hashing it. There must be no tail.
    pub(crate) fn share_piece(&mut self, piece: Rc<Piece>) {
        self.frozen_mut().push(piece);
    }

    /// Returns how many pieces end in this range.
    pub(crate) fn count_pieces(&self, range: &Range<u64>) -> usize {
        self.pieces().number_at(range.end) - self.pieces().number_at(range.start)
    }

    /// Returns a range of this content, with an unknown hash. The range must lie within the
    /// content. The result shares the pieces that lie wholly in the range, and copies the other
    /// bytes.
    pub(crate) fn slice(&self, range: Range<u64>, cache: &ChunkCache) -> Self {
        let mut slice = Self::default();
        let mut offset = range.start;
        let mut pieces = self.pieces_at(offset);
        while offset < range.end {
            // Take the bytes up to the end of the next piece. After the last piece, the rest of the
            // range lies in the tail.
            let next = pieces.next();
            let end = match &next {
                Some(placed) => range.end.min(placed.start + placed.piece.len() as u64),
                None => range.end,
            };
            let length = (end - offset) as usize;

            // Share a piece that is wanted whole. Otherwise make a new piece from the wanted bytes,
            // or a placeholder if they are lost.
            let piece = match next {
                Some(whole) if whole.piece.len() == length => whole.piece,
                _ => Rc::new(match cache.insisting(|| self.read(offset, length, cache)) {
                    // Copy the bytes, because a small slice would keep the whole piece in memory.
                    Ok(bytes) => Piece::new(Bytes::copy_from_slice(&bytes)),
                    Err(_) => Piece::placeholder([self.checksum(), offset], length),
                }),
            };
            slice.share_piece(piece);
            offset = end;
        }
        slice.set_hash_of_pieces(TreeHash::unknown());
        slice
    }

    /// Prepares this content to be appended to `base` in its current state. The pieces must then be
    /// [hashed](Self::hash_some) again.
    pub(crate) fn rebase(&mut self, base: &Self, cache: &ChunkCache) {
        let frozen = self.frozen_mut();
        frozen.hash = base.tree_hash(cache);
        frozen.hashed = 0;
    }

    /// Hashes about `HASH_STEP_BYTES` of the pieces that are not hashed yet. Returns whether any
    /// unhashed pieces remain.
    pub(crate) fn hash_some(&mut self, cache: &ChunkCache) -> bool {
        let Some(frozen) = &mut self.frozen else { return false };
        if frozen.hashed >= frozen.pieces.len() {
            return false;
        }

        let frozen = Rc::make_mut(frozen);
        let mut bytes = 0;
        while bytes < HASH_STEP_BYTES
            && let Some(PlacedPiece { piece, .. }) = frozen.pieces.get(frozen.hashed)
        {
            cache.add_to_hash(&mut frozen.hash, &piece);
            frozen.hashed += 1;
            bytes += piece.len();
        }
        frozen.hashed < frozen.pieces.len()
    }

    /// Adds the snapshot chunk `id` as the next piece of a content that is being restored. The
    /// bytes stay in memory only if there is no chunk store.
    pub(crate) fn restore_piece(&mut self, id: ContentHash, bytes: Bytes, cache: &ChunkCache) {
        let piece = Rc::new(Piece { hash: id.into(), ..Piece::new(bytes) });
        self.frozen_mut().add(Rc::clone(&piece));
        if cache.has_store() {
            piece.evict();
        }
    }

    /// Adds a piece that the chunk store has, without reading it. The hash does not include it yet.
    pub(crate) fn restore_stored_piece(&mut self, piece: Piece) {
        self.frozen_mut().push(Rc::new(piece));
    }

    /// Deduplicates the latest *run* (a group of 1024 pieces) while this content is being restored.
    ///
    /// A snapshot describes each copy of a file in full. To let the copies share memory again,
    /// `shared` remembers what has been restored so far. If the last piece has completed a run,
    /// and `shared` has an identical run, that run replaces the new one. Doing this after each run
    /// keeps a copy of a large file from holding all its own pieces until its restore ends.
    pub(crate) fn share_last_run(&mut self, shared: &mut Shared) {
        let frozen = self.frozen_mut();
        frozen.pieces.share_last_run(frozen.checksum, shared);
    }

    /// Deduplicates the pieces of a completely restored content against those restored earlier.
    pub(crate) fn share_pieces(&mut self, shared: &mut Shared) {
        let Some(frozen) = &mut self.frozen else { return };

        // First share the individual pieces after the last complete run.
        if frozen.pieces.len() > 1 {
            Rc::make_mut(frozen).pieces.share_rest(shared);
        }

        // Then try to share the whole list, together with its hash. `shared` remembers only one
        // list per key, but equal lists can have different hashes: a hash may be unknown, or be
        // that of a part at some offset. So mix that offset into the key, with `u64::MAX` for an
        // unknown hash. Each variant then gets its own key.
        let checksum = checksum::mix(frozen.checksum, frozen.hash.offset().unwrap_or(u64::MAX));
        shared.contents.share(frozen, checksum, |original, restored| {
            (original.hashed, &original.hash) == (restored.hashed, &restored.hash)
                && original.pieces.is_copy_of(&restored.pieces)
        });
    }

    /// Sets the hash of all pieces to the one stored in a snapshot. Returns false if all pieces
    /// were read and hashed during the restore, and their hash differs.
    pub(crate) fn restore_tree_hash(&mut self, hash: TreeHash) -> bool {
        let can_compare = self.is_hashed() && hash.is_known();
        let matches = !can_compare || self.frozen_mut().hash == hash;
        self.set_hash_of_pieces(hash);
        matches
    }

    /// Encodes the hash of all pieces for a snapshot. The result is empty if a single piece is the
    /// whole content, because that piece's ID is the hash.
    pub(crate) fn tree_hash_bytes(&self) -> Vec<u8> {
        match &self.frozen {
            Some(frozen) if self.only_piece().is_none() => frozen.hash.to_bytes(),
            _ => Vec::new(),
        }
    }

    /// Returns the piece that is the whole content, if there is one.
    fn only_piece(&self) -> Option<Rc<Piece>> {
        if self.pieces().len() == 1 && self.tail_len() == 0 { self.piece(0) } else { None }
    }

    /// Returns whether the hash covers all pieces.
    pub(crate) fn is_hashed(&self) -> bool {
        self.hashed_pieces() == self.pieces().len()
    }

    pub(crate) fn has_pieces(&self) -> bool {
        !self.pieces().is_empty()
    }

    pub(crate) fn piece(&self, number: usize) -> Option<Rc<Piece>> {
        self.pieces().get(number).map(|placed| placed.piece)
    }

    pub(crate) fn pieces_from(&self, number: usize) -> impl Iterator<Item = Rc<Piece>> {
        self.pieces().from(number).map(|placed| placed.piece)
    }

    /// Returns the run (a group of 1024 pieces) with this number, if that run is complete.
    pub(crate) fn run(&self, number: usize) -> Option<&Rc<Run>> {
        self.pieces().run(number)
    }

    /// Returns the number of pieces, their total size, and their checksum.
    pub(crate) fn frozen(&self) -> (u64, u64, u64) {
        match &self.frozen {
            Some(frozen) => (frozen.pieces.len() as u64, frozen.size, frozen.checksum),
            None => (0, 0, 0),
        }
    }

    /// Returns the offset of the tail, which is the total size of the pieces.
    fn tail_start(&self) -> u64 {
        let (_, size, _) = self.frozen();
        size
    }

    /// Returns the bytes after the last piece.
    ///
    /// # Errors
    /// If the tail was evicted, and cannot be read from the chunk store.
    pub(crate) fn tail(&self, cache: &ChunkCache) -> Result<Cow<'_, [u8]>, LostChunk> {
        match &self.tail {
            Tail::InMemory(tail) => Ok(Cow::Borrowed(&tail.bytes)),
            Tail::OnDisk(stored) => Ok(Cow::Owned(self.read_tail(stored, cache)?.bytes)),
        }
    }

    /// Reads an evicted tail from its block, and verifies it against the content's checksum.
    fn read_tail(&self, tail: &StoredTail, cache: &ChunkCache) -> Result<TailBuffer, LostChunk> {
        if tail.length == 0 {
            return Ok(TailBuffer::default());
        }
        let start = tail.start as usize;
        cache.read_range(tail.block.id, start..start + tail.length as usize, |bytes| {
            let mut buffer = TailBuffer::default();
            buffer.add(bytes);
            let is_intact = self.checksum_with(&buffer) == tail.checksum;
            is_intact.then_some(buffer)
        })
    }

    fn tail_len(&self) -> usize {
        match &self.tail {
            Tail::InMemory(tail) => tail.bytes.len(),
            Tail::OnDisk(tail) => tail.length as usize,
        }
    }

    /// Returns the block that contains the evicted tail, or `None` if the tail is in memory.
    pub(crate) fn block(&self) -> Option<&Rc<DurableBlock>> {
        match &self.tail {
            Tail::InMemory(_) => None,
            Tail::OnDisk(tail) => Some(&tail.block),
        }
    }

    /// Returns where the content is stored: each chunk's ID, and the byte range within it. A tail
    /// that is in memory is left out.
    pub(crate) fn extents(&self) -> Vec<(ContentHash, Range<usize>)> {
        let tail = match &self.tail {
            Tail::OnDisk(StoredTail { block, start, length: length @ 1.., .. }) => {
                Some((block.id, *start as usize..(start + length) as usize))
            }
            _ => None,
        };
        self.pieces_from(0).map(|piece| (piece.hash(), 0..piece.len())).chain(tail).collect()
    }

    /// Returns the size of the tail if it is in memory, and otherwise 0.
    pub(crate) fn tail_in_memory(&self) -> u64 {
        if self.block().is_none() { self.tail_len() as u64 } else { 0 }
    }

    /// Returns whether these bytes are the tail. For an evicted tail, only the lengths are
    /// compared.
    pub(crate) fn ends_with(&self, tail: &[u8]) -> bool {
        match &self.tail {
            Tail::InMemory(buffer) => buffer.bytes == tail,
            // An evicted tail has not changed since an earlier snapshot.
            Tail::OnDisk(stored) => stored.length as usize == tail.len(),
        }
    }

    /// Evicts the tail from memory. `block` must contain the tail at the offset `start`.
    pub(crate) fn evict_tail(&mut self, block: &Rc<DurableBlock>, start: usize) {
        self.tail = Tail::OnDisk(StoredTail {
            block: Rc::clone(block),
            start: start as u32,
            length: self.tail_len() as u32,
            checksum: self.checksum(),
            hash: self.hash(),
        });
    }

    /// Returns the same content for another file.
    pub(crate) fn for_copy(&self, cache: &ChunkCache) -> Self {
        let mut copy = self.clone();
        // Give the copy its own tail in memory. The block of an evicted tail belongs to the
        // original file, and snapshots do not keep that block for the sake of the copy. Ignore an
        // error: if the tail is lost, both files refer to the same lost block.
        _ = copy.load_tail(cache);
        copy
    }

    /// Returns a deduplicated replacement for `duplicate`, which has the same bytes as this
    /// content. The result shares this content's pieces, and copies the bytes of its tail from
    /// `duplicate`.
    pub(crate) fn for_duplicate(&self, duplicate: &Self, cache: &ChunkCache) -> Self {
        let Ok(bytes) = duplicate.read(self.tail_start(), self.tail_len(), cache) else {
            return self.for_copy(cache);
        };
        let mut tail = TailBuffer::default();
        tail.add(&bytes);
        Self { frozen: self.frozen.clone(), tail: Tail::InMemory(tail) }
    }

    /// Hashes the pieces and loads the tail, so that something can be appended.
    pub(crate) fn prepare_to_append(&mut self, cache: &ChunkCache) {
        // A restored file that consists of one piece has no incremental hash yet, because a
        // snapshot stores only the ID of that piece. So there may be a piece left to hash.
        let loaded = cache.insisting(|| {
            while self.hash_some(cache) {}
            self.load_tail(cache)
        });
        if loaded.is_err() {
            self.freeze_lost_tail();
        }
    }

    fn load_tail(&mut self, cache: &ChunkCache) -> Result<(), LostChunk> {
        if let Tail::OnDisk(tail) = &self.tail {
            self.tail = Tail::InMemory(self.read_tail(tail, cache)?);
        }
        Ok(())
    }

    pub(crate) fn checksum(&self) -> u64 {
        match &self.tail {
            Tail::InMemory(tail) => self.checksum_with(tail),
            Tail::OnDisk(tail) => tail.checksum,
        }
    }

    /// Returns the checksum that this content would have if its pieces were followed by `tail`.
    fn checksum_with(&self, tail: &TailBuffer) -> u64 {
        let (_, size, checksum) = self.frozen();
        tail.checksum_after(size, checksum)
    }

    pub(crate) fn size(&self) -> u64 {
        self.tail_start() + self.tail_len() as u64
    }

    /// Returns the blake3 hash of the whole content, without reading from disk.
    pub(crate) fn hash(&self) -> ContentHash {
        match (&self.tail, self.only_piece()) {
            // The hash was recorded when the tail was evicted.
            (Tail::OnDisk(tail), _) => tail.hash,
            // A single piece is the whole content, so the piece's own hash is the result.
            (_, Some(only)) if !self.is_hashed() => only.hash(),
            // The tail is the whole content.
            (Tail::InMemory(tail), _) if self.frozen.is_none() => tail.hash(),
            // Extend the hash of the pieces with the tail. An empty cache has no chunk store, and
            // so never reads from disk.
            (Tail::InMemory(_), _) => self.tree_hash(&ChunkCache::default()).finish(),
        }
    }

    /// Appends `data`. Short data is copied into the tail, and longer data becomes a piece.
    pub(crate) fn append(&mut self, data: &Bytes) {
        if data.len() < MIN_SHARED_BYTES {
            return self.append_to_tail(data);
        }
        self.freeze();
        self.frozen_mut().add(Rc::new(Piece::new(data.clone())));
    }

    /// Appends a piece that is in memory. A small piece is copied into the tail. A large piece is
    /// shared, and must be [hashed](Self::hash_some) later.
    pub(crate) fn append_piece(&mut self, piece: Rc<Piece>) {
        let bytes = piece.bytes().expect("invariant: the caller has it in memory");
        if bytes.len() < MIN_SHARED_BYTES {
            return self.append_to_tail(&bytes);
        }
        self.freeze();
        self.frozen_mut().push(piece);
    }

    /// Appends all of `other`, without copying or reading its pieces. The hash of `other` must
    /// [continue](Self::based_on) the current hash of this content.
    pub(crate) fn append_content(&mut self, mut other: Self) {
        let Some(added) = other.frozen.take().filter(|frozen| !frozen.pieces.is_empty()) else {
            return self.append_to_tail(&other.tail_buffer().bytes);
        };

        // Pieces cannot follow a tail, so turn this content's tail into a piece first.
        self.freeze();
        let frozen = self.frozen_mut();
        if frozen.pieces.is_empty() {
            // Take the whole list at once, because an upload may have millions of pieces.
            frozen.clone_from(&added);
        } else {
            for placed in added.pieces.from(0) {
                frozen.push(placed.piece);
            }
        }

        // The hash of `other` began with this content's bytes, so it covers all pieces.
        frozen.hash = added.hash.clone();
        frozen.hashed = frozen.pieces.len();
        self.tail = other.tail;
    }

    /// Reads at most `limit` bytes, starting at `offset`. Returns fewer bytes at the end of the
    /// content, and none beyond it.
    ///
    /// # Errors
    /// If the chunk store lacks a piece of the requested range.
    pub(crate) fn read(
        &self,
        offset: u64,
        limit: usize,
        cache: &ChunkCache,
    ) -> Result<Bytes, LostChunk> {
        let left = self.size().saturating_sub(offset);
        let wanted = usize::try_from(left).map_or(limit, |left| left.min(limit));

        // Read from the pieces. A range that lies within one piece is returned as it is.
        let mut read = Vec::new();
        for PlacedPiece { start, piece } in self.pieces_at(offset) {
            if read.len() == wanted {
                return Ok(read.into());
            }
            let from = offset.saturating_sub(start) as usize;
            let to = piece.len().min(from + wanted - read.len());
            let bytes = cache.part(&piece, from..to)?;
            if to - from == wanted {
                return Ok(bytes);
            }
            read.reserve_exact(wanted - read.len());
            read.extend_from_slice(&bytes);
        }

        // Whatever the pieces did not cover is in the tail.
        if read.len() < wanted {
            let tail = self.tail(cache)?;
            let left = wanted - read.len();
            let from = offset.saturating_sub(self.tail_start()) as usize;
            read.extend_from_slice(&tail[from..][..left]);
        }
        Ok(read.into())
    }

    /// Returns the best length for a [read](Self::read) at `offset`. That is the rest of a large
    /// piece, which can be returned without copying, or else enough for several small pieces.
    pub(crate) fn page_length(&self, offset: u64) -> u64 {
        let first = self.pieces_at(offset).next();
        match first {
            Some(placed) if placed.piece.len() > TAIL_BYTES => {
                placed.start + placed.piece.len() as u64 - offset
            }
            _ => CHUNK_BYTES as u64,
        }
    }

    /// Returns whether the chunk store has everything in this range that is not in memory.
    pub(crate) fn is_available(&self, offset: u64, length: usize, cache: &ChunkCache) -> bool {
        let end = offset.saturating_add(length as u64).min(self.size());
        let mut pieces = self.pieces_at(offset).take_while(|placed| placed.start < end);
        if !pieces.all(|placed| cache.has(&placed.piece)) {
            return false;
        }

        let needs_tail = end > self.tail_start();
        !needs_tail || self.block().is_none_or(|block| cache.has_chunk(&block.id))
    }

    fn pieces(&self) -> &Pieces {
        self.frozen.as_deref().map_or(const { &Pieces::NONE }, |frozen| &frozen.pieces)
    }

    /// Returns the piece that contains `offset`, and all later ones.
    pub(crate) fn pieces_at(&self, offset: u64) -> impl Iterator<Item = PlacedPiece> {
        self.pieces().from(self.pieces().number_at(offset))
    }

    /// Returns the hash of the whole content, in a form that can be continued.
    fn tree_hash(&self, cache: &ChunkCache) -> TreeHash {
        let mut hash = self.hash_of_pieces();
        for piece in self.pieces_from(self.hashed_pieces()) {
            cache.add_to_hash(&mut hash, &piece);
        }
        let Ok(tail) = self.tail(cache) else { return TreeHash::unknown() };
        hash.update(&tail);
        hash
    }

    fn tail_buffer(&mut self) -> &mut TailBuffer {
        match &mut self.tail {
            Tail::InMemory(tail) => tail,
            Tail::OnDisk(_) => unreachable!("invariant: it is loaded before something is added"),
        }
    }

    /// Appends `data` without making it a piece of its own.
    pub(crate) fn append_to_tail(&mut self, data: &[u8]) {
        if self.tail_len() + data.len() > TAIL_BYTES {
            self.freeze();
        }
        self.tail_buffer().add(data);
    }

    /// Makes the tail a piece.
    pub(crate) fn freeze(&mut self) {
        let TailBuffer { mut bytes, .. } = mem::take(self.tail_buffer());
        if !bytes.is_empty() {
            bytes.shrink_to_fit();
            self.frozen_mut().add(Rc::new(Piece::new(bytes.into())));
        }
    }

    fn frozen_mut(&mut self) -> &mut FrozenPieces {
        Rc::make_mut(self.frozen.get_or_insert_default())
    }
}

/// Returns the checksum of a whole content, given the total `size` and the `checksum` of its
/// pieces, and the bytes of its `tail`.
pub(crate) fn checksum_of_parts(size: u64, checksum: u64, tail: &[u8]) -> u64 {
    let mut buffer = TailBuffer::default();
    buffer.add(tail);
    buffer.checksum_after(size, checksum)
}

impl TailBuffer {
    /// Returns the checksum of a content that ends with this tail, after pieces that have this size
    /// and checksum.
    fn checksum_after(&self, size: u64, checksum: u64) -> u64 {
        let in_full_blocks = self.bytes.len() / CHECKSUM_BLOCK_BYTES * CHECKSUM_BLOCK_BYTES;
        let rest = checksum::of(&self.bytes[in_full_blocks..]);
        checksum::of_words(&[checksum, size + self.bytes.len() as u64, self.checksum, rest])
    }

    /// Returns the hash of the tail alone. The hash is cached, because every read and every listing
    /// of a small file needs it.
    fn hash(&self) -> ContentHash {
        /// The hash of fewer bytes is not worth the memory to cache it.
        const MIN_BYTES: usize = 512;
        let compute = || ContentHash::from(blake3::hash(&self.bytes));
        match self.bytes.len() {
            ..MIN_BYTES => compute(),
            _ => **self.hash.get_or_init(|| Box::new(compute())),
        }
    }

    /// Appends `data`, and extends the running checksum by each section of `CHECKSUM_BLOCK_BYTES`
    /// that becomes full.
    fn add(&mut self, data: &[u8]) {
        self.hash.take();
        let checksummed_len = self.bytes.len() / CHECKSUM_BLOCK_BYTES * CHECKSUM_BLOCK_BYTES;
        self.bytes.extend_from_slice(data);
        for block in self.bytes[checksummed_len..].chunks_exact(CHECKSUM_BLOCK_BYTES) {
            self.checksum = checksum::mix(self.checksum, checksum::of(block));
        }
    }
}

impl Default for Tail {
    fn default() -> Self {
        Self::InMemory(TailBuffer::default())
    }
}

impl FrozenPieces {
    /// Adds a piece that is in memory, and hashes it if all pieces before it are hashed.
    fn add(&mut self, piece: Rc<Piece>) {
        if self.hashed == self.pieces.len()
            && let Some(bytes) = piece.bytes()
        {
            self.hash.update(&bytes);
            self.hashed += 1;
        }
        self.push(piece);
    }

    /// Adds a piece without hashing it.
    fn push(&mut self, piece: Rc<Piece>) {
        let start = self.size;
        self.size += piece.len() as u64;
        self.checksum = checksum::mix(self.checksum, piece.checksum);
        self.pieces.push(PlacedPiece { start, piece });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::cases;

    fn pattern(length: usize) -> Bytes {
        (0..length).map(|i| (i % 251) as u8).collect()
    }

    fn read(content: &Content, offset: u64, limit: usize) -> Bytes {
        content.read(offset, limit, &ChunkCache::default()).unwrap()
    }

    #[test]
    fn large_data_is_shared_not_copied() {
        let data = pattern(MIN_SHARED_BYTES);
        let mut content = Content::default();
        content.append(&data);
        assert_eq!(read(&content, 0, MIN_SHARED_BYTES).as_ptr(), data.as_ptr());
    }

    #[test]
    fn small_appends_make_few_pieces() {
        let mut content = Content::default();
        let byte = Bytes::from_static(b"x");
        for _ in 0..200_000 {
            content.append(&byte);
        }
        assert_eq!(content.size(), 200_000);
        assert_eq!(content.pieces().len(), 200_000 / TAIL_BYTES);
        assert!(content.pieces().from(0).all(|placed| placed.piece.len() == TAIL_BYTES));
    }

    #[test]
    fn reading_past_the_end_gives_nothing() {
        let mut content = Content::default();
        content.append(&pattern(10));
        assert!(read(&content, 10, 5).is_empty());
        assert!(read(&content, u64::MAX, usize::MAX).is_empty());
        assert_eq!(read(&content, 7, 5), pattern(10).slice(7..));
    }

    #[test]
    fn small_content_has_only_a_tail() {
        let mut content = Content::default();
        for _ in 0..TAIL_BYTES / 1024 {
            content.append(&pattern(1024));
        }
        assert!(content.frozen.is_none());
        content.append(&pattern(1));
        assert!(content.frozen.is_some());
    }

    /// Appending to a large file that is shared with a batch or a snapshot does not copy the whole
    /// list.
    #[test]
    fn clones_share_pieces_until_one_is_added() {
        let mut content = Content::default();
        content.append(&pattern(MIN_SHARED_BYTES));
        let copy = content.clone();
        content.append(&pattern(1));
        assert!(std::ptr::eq(content.pieces(), copy.pieces()));
        content.append(&pattern(MIN_SHARED_BYTES));
        assert_eq!((content.pieces().len(), copy.pieces().len()), (3, 1));
    }

    #[test]
    fn checksum_is_independent_of_append_sizes() {
        let whole = pattern(1000);
        for step in [1, 7, 255, 256, 257, 1000] {
            let mut one = Content::default();
            let mut other = Content::default();
            one.append(&whole);
            for start in (0..whole.len()).step_by(step) {
                other.append(&whole.slice(start..whole.len().min(start + step)));
            }
            assert_eq!(one.checksum(), other.checksum());
            other.append(&pattern(1));
            assert_ne!(one.checksum(), other.checksum());
        }
    }

    #[test]
    fn checksum_covers_every_byte() {
        let mut sums = Vec::new();
        for flipped in [None, Some(0), Some(255), Some(256), Some(999), Some(20_000)] {
            let mut bytes = pattern(1000).to_vec();
            bytes.resize(if flipped == Some(20_000) { 1001 } else { 1000 }, 0);
            if let Some(byte) = flipped.and_then(|place| bytes.get_mut(place)) {
                *byte ^= 1;
            }
            let mut content = Content::default();
            content.append(&bytes.into());
            sums.push(content.checksum());
            content.append(&pattern(MIN_SHARED_BYTES));
            sums.push(content.checksum());
        }
        let count = sums.len();
        sums.sort_unstable();
        sums.dedup();
        assert_eq!(sums.len(), count);
    }

    proptest! {
        #![proptest_config(cases(128))]

        #[test]
        fn random_appends_and_reads_match_plain_bytes(
            lengths in prop::collection::vec(prop_oneof![0..64_usize, 10_000..70_000_usize], 0..12),
            split in 0..12_usize,
            follows: bool,
            offset in 0..400_000_u64,
            limit in 0..300_000_usize,
        ) {
            let mut content = Content::default();
            let mut plain = Vec::new();
            let (first, second) = lengths.split_at(split.min(lengths.len()));
            for &length in first {
                content.append(&pattern(length));
                plain.extend_from_slice(&pattern(length));
            }
            let mut staged = Content::default();
            let cache = ChunkCache::default();
            if follows {
                staged.rebase(&content, &cache);
            }
            for &length in second {
                staged.append(&pattern(length));
                plain.extend_from_slice(&pattern(length));
            }
            if !follows {
                staged.rebase(&content, &cache);
                while staged.hash_some(&cache) {}
            }
            content.append_content(staged);
            prop_assert_eq!(content.size(), plain.len() as u64);
            prop_assert_eq!(content.hash(), blake3::hash(&plain).into());
            let from = plain.len().min(offset as usize);
            let to = plain.len().min(from + limit);
            prop_assert_eq!(read(&content, offset, limit), &plain[from..to]);
        }
    }
}
