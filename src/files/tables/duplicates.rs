//! Keeps the bytes of a deduplicated upload until the chunks that it shares are verified.
//!
//! If an upload has the same content as an existing file, the new file shares the stored pieces of
//! that file. But one of those pieces may be corrupted on this server's disk, and dropping the
//! upload would then discard a good copy. The server cannot check first and decide afterwards,
//! because all servers must deduplicate alike, whatever their disks hold. So there are two steps:
//!
//! 1. The new file shares the pieces immediately, and this table keeps the uploaded bytes.
//! 2. The server reads the shared pieces, and repairs any corrupted piece from the uploaded bytes.
//!
//! The server finishes this verification before it takes its next snapshot. Until then, its log or
//! its latest snapshot has the uploaded bytes, so a crash loses nothing.
//!
//! This table is not part of a snapshot, and it affects no response.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::content::chunk_cache::ChunkCache;
use crate::content::{Content, HASH_STEP_BYTES};
use crate::protocol::metadata::ContentHash;

/// How many bytes of log entries may be applied while a verification is pending. Applied bytes stay
/// in memory until the next snapshot, and that snapshot waits for the verification. To bound the
/// memory, entries beyond this limit wait for the verification too.
const MAX_APPLIED_BYTES: u64 = 256 << 20;

/// The uploads whose shared pieces are not verified yet, by their hashes.
#[derive(Debug, Default)]
pub(crate) struct Duplicates {
    waiting: BTreeMap<ContentHash, Duplicate>,
    /// The total size of the log entries that were applied since `waiting` was last empty.
    applied_bytes: u64,
}

/// An upload whose content turned out to equal that of an existing file.
#[derive(Debug)]
struct Duplicate {
    /// The content of the new file, which shares its pieces with the existing file.
    shared: Content,
    /// The same bytes, as they were uploaded.
    uploaded: Content,
    /// How many of the shared pieces, counted from the first, have been read for verification.
    verified: usize,
}

impl Duplicates {
    /// Queues the pieces of `shared` for verification. `uploaded` has the same bytes.
    pub(crate) fn add(&mut self, shared: Content, uploaded: Content, cache: &ChunkCache) {
        // Some of the pieces may be marked as lost, which means corrupted beyond repair. The upload
        // has their bytes, so remove the mark. The next read of such a piece then starts a repair.
        if let Some(lost) = cache.lost().filter(|lost| !lost.is_empty()) {
            for piece in shared.pieces_from(0).filter(|piece| piece.bytes().is_none()) {
                lost.remove(&piece.hash());
            }
        }

        if self.waiting.is_empty() {
            self.applied_bytes = 0;
        }
        self.waiting.insert(shared.hash(), Duplicate { shared, uploaded, verified: 0 });
    }

    /// Records that a log entry of this size is being applied.
    pub(crate) fn count_entry(&mut self, bytes: usize) {
        self.applied_bytes += bytes as u64;
    }

    /// Returns whether further entries must wait until the verification has finished.
    pub(crate) fn is_overdue(&self) -> bool {
        self.applied_bytes > MAX_APPLIED_BYTES && !self.waiting.is_empty()
    }

    /// Verifies the next few shared pieces by reading them. Returns `false` if no upload was
    /// waiting.
    ///
    /// The call stops after a piece that cannot be read. The upload stays in the table at least
    /// until the next call, so that [`find_chunk`](Self::find_chunk) can supply that piece's bytes
    /// for a repair.
    pub(crate) fn verify_some(&mut self, cache: &ChunkCache) -> bool {
        let Some(mut first) = self.waiting.first_entry() else { return false };
        let duplicate = first.get_mut();
        let is_finished = duplicate.shared.piece(duplicate.verified).is_none();
        if is_finished {
            first.remove();
            return true;
        }

        let mut bytes = 0;
        for piece in duplicate.shared.pieces_from(duplicate.verified) {
            duplicate.verified += 1;
            bytes += piece.len();
            let is_unreadable = cache.verify_stored(&piece).is_err();
            if is_unreadable || bytes >= HASH_STEP_BYTES {
                break;
            }
        }
        true
    }

    /// Returns whether this chunk is a shared piece that is still to be verified.
    pub(crate) fn shares(&self, id: &ContentHash) -> bool {
        let has_piece = |duplicate: &Duplicate| {
            duplicate.shared.pieces_from(duplicate.verified).any(|piece| piece.hash() == *id)
        };
        self.waiting.values().any(has_piece)
    }

    /// Returns the bytes of the shared piece with the hash `id`, if a waiting upload has an intact
    /// copy of them.
    pub(crate) fn find_chunk(&self, id: &ContentHash, cache: &ChunkCache) -> Option<Bytes> {
        self.waiting.values().find_map(|duplicate| {
            let mut pieces = duplicate.shared.pieces_at(0);
            let placed = pieces.find(|placed| placed.piece.hash() == *id)?;
            let bytes = duplicate.uploaded.read(placed.start, placed.piece.len(), cache).ok()?;
            let is_intact = *id == blake3::hash(&bytes).into();
            is_intact.then_some(bytes)
        })
    }
}
