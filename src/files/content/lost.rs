//! Keeps a file usable when some of its chunks are *lost*, which means corrupted beyond repair.
//!
//! A file's content consists of immutable *pieces*, followed by a short *tail*. On disk, each piece
//! is a chunk of its own. The tail is in a *block*, a chunk with the records of several files. The
//! content keeps referring to a lost chunk by its ID, so the content is whole again as soon as the
//! chunk store has that chunk. Until then, only reads of the lost bytes fail.
//!
//! # Reads
//!
//! A failed read makes the server search for an intact copy of the chunk. If the search fails, the
//! chunk is added to `LostChunks`. Ordinary reads then no longer ask the chunk store for it, so
//! that the search is not repeated. There are two exceptions:
//!
//! - A command whose result depends on the bytes *insists*: it asks once more, in case the chunk
//!   has been recovered since. Such reads run inside `ChunkCache::insisting`.
//! - A loss is *unconfirmed* if the server knows of it only from a snapshot that it has restored.
//!   Reads ask for such a chunk until the server has searched for it itself.
//!
//! # Commands
//!
//! A command must not fail because of lost bytes. The server may be replaying a command that was
//! acknowledged to its client before the loss. So the command has its usual effect on names and
//! sizes. A hash that depends on the lost bytes becomes unknown. Where the command would have made
//! a piece from the lost bytes, it makes a *placeholder*: an unreadable piece of the same length.
//!
//! # Former tails
//!
//! A lagging server may still have a tail that all other servers have lost, and then install their
//! snapshot. The lagging server must not put its tail back into the file, because the other servers
//! may have applied commands without those bytes. It only sets the bytes aside, as a *former tail*,
//! which the operator gets with the list of corrupted files.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::chunk_cache::{ChunkCache, DurableBlock};
use super::tree_hash::TreeHash;
use super::{Content, Piece, StoredTail, Tail, TailBuffer};
use crate::protocol::metadata::ContentHash;

/// The maximum total size of the former tails that are kept. It equals the size of a block.
const MAX_FORMER_BYTES: usize = 1 << 20;

/// The chunks that the server has failed to repair. The server limits their number.
#[derive(Default)]
pub(crate) struct LostChunks {
    ids: RefCell<BTreeSet<ContentHash>>,
    /// Whether reads currently ask the chunk store even for lost chunks. `ChunkCache::insisting`
    /// sets this flag.
    pub(super) is_insisting: Cell<bool>,
    /// The lost chunks that were requested under `is_insisting` since the last log entry was
    /// applied.
    ///
    /// This set prevents an endless loop. The server reads the bytes that an entry needs before it
    /// applies the entry. If a read fails, the server searches for the chunk, and then repeats the
    /// read. The repeated read must not start the same search again.
    asked_for: RefCell<BTreeSet<ContentHash>>,
    /// The subset of `ids` that a restored snapshot has marked as lost, but that this server has
    /// not yet searched for itself.
    unconfirmed: RefCell<BTreeSet<ContentHash>>,
    /// How many times a chunk was lost, or a chunk or a tail was recovered.
    changes: Cell<u64>,
    /// The value of `changes` that the latest durable snapshot reflects.
    saved_changes: Cell<u64>,
    /// The tails that the state had before a restore, but that the restored snapshot lacks, by file
    /// UUID.
    former_tails: RefCell<BTreeMap<Uuid, Bytes>>,
}

/// What a snapshot records in place of a file's tail, if the block with that tail is corrupted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LostTail {
    /// The ID of the corrupted block.
    block: ContentHash,
    /// The offset of the tail in that block.
    start: u32,
    length: u32,
    /// The checksum and the hash of the whole content.
    checksum: u64,
    hash: ContentHash,
}

impl LostChunks {
    pub(crate) fn is_empty(&self) -> bool {
        self.ids.borrow().is_empty()
    }

    pub(crate) fn contains(&self, id: &ContentHash) -> bool {
        self.ids.borrow().contains(id)
    }

    /// Records that the server has failed to repair this chunk.
    pub(crate) fn insert(&self, id: ContentHash) {
        self.unconfirmed.borrow_mut().remove(&id);
        if self.ids.borrow_mut().insert(id) {
            self.note_change();
        }
    }

    /// Returns whether a read may ask the chunk store for this chunk. It may in three cases:
    ///
    /// - The chunk is not lost.
    /// - The read is insisting, and is the first to insist on this chunk since the last log entry.
    ///   This call then records the request.
    /// - The chunk's loss is unconfirmed.
    pub(super) fn may_ask_for(&self, id: ContentHash) -> bool {
        if !self.contains(&id) {
            return true;
        }
        if self.is_insisting.get() {
            let is_first_request = self.asked_for.borrow_mut().insert(id);
            if is_first_request {
                return true;
            }
        }
        self.unconfirmed.borrow().contains(&id)
    }

    /// Marks the boundary between two log entries, after which each lost chunk may be requested
    /// again.
    pub(crate) fn note_entry(&self) {
        self.asked_for.borrow_mut().clear();
    }

    /// Records a chunk that a restored snapshot marks as lost. Unless the server already knows of
    /// the loss, it stays unconfirmed until the server has searched for the chunk itself.
    pub(crate) fn insert_unconfirmed(&self, id: ContentHash) {
        if !self.contains(&id) {
            self.insert(id);
            self.unconfirmed.borrow_mut().insert(id);
        }
    }

    /// Returns an unconfirmed chunk that was not asked for since the last entry.
    pub(crate) fn next_unconfirmed(&self) -> Option<ContentHash> {
        self.unconfirmed.borrow().difference(&self.asked_for.borrow()).next().copied()
    }

    pub(crate) fn remove(&self, id: &ContentHash) {
        self.unconfirmed.borrow_mut().remove(id);
        if self.ids.borrow_mut().remove(id) {
            self.note_change();
        }
    }

    /// Records that something was lost or recovered.
    ///
    /// A snapshot normally reuses whole groups of unchanged blocks from the previous snapshot,
    /// without looking at them. A loss or a recovery can make one of those blocks outdated, so the
    /// next snapshot reuses no such group.
    pub(crate) fn note_change(&self) {
        self.changes.update(|changes| changes + 1);
    }

    /// Returns the number of changes so far, unless the latest durable snapshot reflects them all.
    pub(crate) fn unsaved_changes(&self) -> Option<u64> {
        let changes = self.changes.get();
        (changes != self.saved_changes.get()).then_some(changes)
    }

    /// Records that a durable snapshot reflects this number of changes.
    pub(crate) fn mark_saved(&self, changes: u64) {
        self.saved_changes.set(changes);
    }

    /// Sets a file's former tail aside for the operator, unless that would exceed the size limit.
    pub(crate) fn keep_former_tail(&self, file: Uuid, tail: Bytes) {
        let mut tails = self.former_tails.borrow_mut();
        if tails.values().map(Bytes::len).sum::<usize>() + tail.len() <= MAX_FORMER_BYTES {
            tails.insert(file, tail);
        }
    }

    pub(crate) fn former_tail(&self, file: Uuid) -> Option<Bytes> {
        self.former_tails.borrow().get(&file).cloned()
    }
}

impl Piece {
    /// Returns a placeholder for `length` lost bytes whose hash is unknown. Its ID matches no real
    /// chunk. The ID is derived only from `origin`, a checksum and an offset that identify the lost
    /// bytes, so that all servers choose the same ID.
    pub(super) fn placeholder(origin: [u64; 2], length: usize) -> Self {
        let origin = origin.map(u64::to_le_bytes);
        let id = blake3::derive_key("jangada placeholder", origin.as_flattened());
        // The checksum of the lost bytes is not known, so 0 stands in for it.
        Self::stored(ContentHash(id), length, 0)
    }
}

impl Content {
    /// Returns the first offset in a range at which bytes are known to be lost.
    pub(crate) fn first_lost(&self, range: Range<u64>, cache: &ChunkCache) -> Option<u64> {
        if range.is_empty() || !cache.has_losses() {
            return None;
        }

        // Look for a lost piece. A piece that is still in memory is readable, whatever has happened
        // to its chunk.
        let mut pieces = self.pieces_at(range.start).take_while(|placed| placed.start < range.end);
        let lost = pieces
            .find(|placed| placed.piece.bytes().is_none() && cache.is_lost(&placed.piece.hash()));
        if let Some(placed) = lost {
            return Some(placed.start.max(range.start));
        }

        // Check the tail. Its own bytes may be intact although its block is corrupted, so try to
        // read it.
        let (_, tail_start, _) = self.frozen();
        let is_in_lost_block = self.block().is_some_and(|block| cache.is_lost(&block.id));
        let is_tail_lost = range.end > tail_start && is_in_lost_block && self.tail(cache).is_err();
        is_tail_lost.then_some(tail_start.max(range.start))
    }

    /// Returns the record with which a snapshot would mark this content's tail as lost, or `None`
    /// if the tail is in memory. This does not check whether the tail really is lost.
    pub(crate) fn lost_tail(&self) -> Option<LostTail> {
        let Tail::OnDisk(tail) = &self.tail else { return None };
        Some(LostTail {
            block: tail.block.id,
            start: tail.start,
            length: tail.length,
            checksum: tail.checksum,
            hash: tail.hash,
        })
    }

    /// Returns this content's tail, if the content has the checksum that `lost` records. The tail
    /// is then a copy of the lost one. A failed read does not make the server start a repair.
    pub(crate) fn copy_of(&self, lost: &LostTail, cache: &ChunkCache) -> Option<Bytes> {
        let bytes = match &self.tail {
            Tail::InMemory(tail) => Bytes::copy_from_slice(&tail.bytes),
            Tail::OnDisk(StoredTail { block, start, length, .. }) => {
                cache.read_unverified(block.id, *start as usize..(start + length) as usize)?
            }
        };
        let mut tail = TailBuffer::default();
        tail.add(&bytes);
        (self.checksum_with(&tail) == lost.checksum).then_some(bytes)
    }

    /// Replaces an evicted tail with these bytes, if they match its checksum and hash. Returns
    /// whether the tail was replaced.
    pub(crate) fn repair_tail(&mut self, bytes: &[u8]) -> bool {
        let Some(stored) = self.lost_tail() else { return false };
        let mut tail = TailBuffer::default();
        tail.add(bytes);
        let repaired = Self { frozen: self.frozen.clone(), tail: Tail::InMemory(tail) };

        let is_same = repaired.checksum() == stored.checksum && repaired.hash() == stored.hash;
        if is_same {
            *self = repaired;
        }
        is_same
    }

    /// Restores a tail that the snapshot marks as lost, as a reference into the corrupted block.
    pub(crate) fn restore_lost_tail(&mut self, tail: LostTail) {
        // Only the block's ID matters here. The other fields have dummy values that keep later
        // snapshots from reusing the block: with `last_change: 0`, the file appears to have changed
        // since the block was written.
        let block = DurableBlock {
            id: tail.block,
            files: 1,
            last_change: 0,
            version: 0,
            is_complete: false,
        };
        self.tail = Tail::OnDisk(StoredTail {
            block: Rc::new(block),
            start: tail.start,
            length: tail.length,
            checksum: tail.checksum,
            hash: tail.hash,
        });
    }

    /// Turns an unreadable tail into a piece, so that more bytes can be appended after it.
    pub(super) fn freeze_lost_tail(&mut self) {
        let Some(tail) = self.lost_tail() else { return };
        let length = tail.length as usize;
        let piece = if self.has_pieces() {
            Piece::placeholder([tail.checksum, 0], length)
        } else {
            // The tail was the whole content, so its hash is known, and serves as the piece's ID.
            // As in a placeholder, 0 stands in for the checksum.
            Piece::stored(tail.hash, length, 0)
        };

        self.tail = Tail::default();
        self.share_piece(Rc::new(piece));
        self.set_hash_of_pieces(TreeHash::unknown());
    }
}

impl LostTail {
    /// Describes the tail at `place` in `block`. The digests are those of the whole content.
    pub(crate) fn new(
        block: ContentHash,
        place: Range<usize>,
        checksum: u64,
        hash: ContentHash,
    ) -> Self {
        Self { block, start: place.start as u32, length: place.len() as u32, checksum, hash }
    }

    pub(crate) fn block(&self) -> ContentHash {
        self.block
    }

    pub(crate) fn len(&self) -> usize {
        self.length as usize
    }
}
