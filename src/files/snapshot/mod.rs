//! Writes the whole store as a sequence of chunks, and restores it from them.
//!
//! The content of a file or of an upload consists of immutable *pieces*, followed by a *tail* of up
//! to 64 KiB. A chunk is either one piece, or a *block* of records that describe files, sessions
//! and the other items of the store. A chunk's ID is its hash. The sequence is
//!
//! 1. a block with the version of the format;
//! 2. blocks of files, ordered by their last change (`order.rs`), each followed by the pieces of
//!    its files. The tails are inside the block. In a large file, each *run* of 1024 pieces is
//!    preceded by a block that describes the run;
//! 3. blocks of sessions, with the responses that are stored for them;
//! 4. blocks of staged uploads, each followed by their pieces and their out-of-order chunks;
//! 5. blocks of clients that use idempotency keys, with the responses that are stored for them;
//! 6. blocks of locks;
//! 7. blocks of multipart uploads and their parts, each followed by the pieces of the parts;
//! 8. blocks of access keys, of the settings of buckets, and of tokens, procedures and revocations;
//! 9. a block with the feature level, the limits, the numbers of files and other items, the
//!    checksum of the state, and a checksum of the hashes of all pieces.
//!
//! # Reusing the previous snapshot
//!
//! A hash of each file's uuid decides whether a block ends after that file, so the boundaries do
//! not shift when a file is added or removed. A changed file moves to the end of the order. It
//! therefore changes only the block that it leaves, the last block, and perhaps a piece. All other
//! chunks are the same as in the previous snapshot.
//!
//! The *chunk store* holds the chunks of durable snapshots on disk. It may support *lists*, which
//! are chunks that consist of the IDs of other chunks. A large store then arranges the sequence in
//! a tree of lists (`tree.rs`), so that a single ID stands for each of these:
//!
//! - a *group* of consecutive blocks of files, with their pieces (`tables/layout.rs`);
//! - a run of pieces;
//! - a block of multipart uploads, with its pieces (`parts.rs`).
//!
//! If one of them is unchanged, the next snapshot repeats its ID, and does not visit its data.
//!
//! # Verification
//!
//! Blocks contain the length and the checksum of each piece, so a store whose chunk store has the
//! pieces can be [restored](Restore::skip) without reading them. Blocks do not contain the hashes
//! of pieces, because a piece is hashed only when the snapshot reaches it, and only once. A restore
//! gets those hashes as the IDs of the chunks, and verifies them against the checksum in the last
//! block.
//!
//! The hash of a file with several pieces is taken from its block, and cannot be verified without
//! reading the file. A corrupted block would not match its own hash, so the hash of a file can only
//! be wrong if the server that took the snapshot already had the wrong one.
//!
//! # Versions of the format
//!
//! The feature level of the store determines which version it writes. Versions 1, 2 and 7 are still
//! read, but never written.
//!
//! | feature level | version | what the version adds |
//! |---|---|---|
//! | only read | 1 | the original: files are ordered by uuid, and a restore reads all pieces |
//! | only read | 2 | blocks describe the pieces |
//! | 1 | 3 | files are ordered by their last change |
//! | 2 | 4 | locks, and the feature level |
//! | 3 | 5 | attributes, multipart uploads, access keys and limits |
//! | 4 and 5 | 6 | settings of buckets, and tokens |
//! | only read | 7 | procedures and revocations |
//! | 6 | 8 | the seals of blocks (`seal.rs`) |

mod corruption;
mod frozen;
#[cfg(any(test, feature = "fuzzing"))]
mod fuzzing;
mod order;
mod parts;
mod pieces;
mod record;
pub(crate) mod restore;
mod seal;
mod tree;

#[cfg(test)]
mod tests;

use std::rc::Rc;

use easy_ext::ext;

use self::record::{Record, records};
use self::tree::ListFormat;
use crate::protocol::metadata::ContentHash;
use crate::store::FileStore;
use crate::store::execute::Files;

pub use corruption::{Corruption, Losses};
pub use frozen::FrozenStore;
#[cfg(any(test, feature = "fuzzing"))]
pub use fuzzing::snapshot;
pub use pieces::{
    DescribedPieces, block_without_contents, files_of_block, files_with_tail,
    pieces_of_large_contents, tails_of_block,
};
pub use record::begins_snapshot;
pub use restore::{Restore, RestoreError};
pub use seal::stand_in_for_block;

impl FileStore {
    /// Returns a read-only copy of the store, from which a snapshot can be written while this store
    /// continues to apply entries. The copy shares all content, and making it takes less than a
    /// millisecond for a million files.
    pub fn freeze(&self) -> FrozenStore {
        FrozenStore::new(self, None)
    }

    /// Takes one block of a snapshot that [is durable](FrozenStore::mark_durable), and drops the
    /// tails of its files from memory. From then on, they are read from that block. Returns whether
    /// there may be more to do.
    ///
    /// The eviction must finish before the next snapshot is taken, because that snapshot may
    /// replace the chunks that are read here.
    pub fn evict_next_block(&mut self) -> bool {
        let Some(block) = self.durable_blocks.borrow_mut().pop_front() else { return false };
        let Files { catalogue, cache, .. } = &mut self.files;
        // If the block cannot be read, its files keep their tails where they are.
        let chunk = cache.read_uncached(block.id).unwrap_or_default();
        let block = Rc::new(block);
        for (record, end) in records(&chunk).map_while(Result::ok) {
            if let Record::File { uuid, content, .. } = record {
                // The tail is the last field of the record, which ends at the offset `end`.
                let tail_start = end - content.tail.len();
                catalogue.evict_tail(uuid, content.tail, &block, tail_start);
            }
        }
        true
    }

    /// Begins to rebuild a new store from a snapshot. The new store has the limits of this store,
    /// and this store is not modified.
    pub fn restore(&self) -> Restore {
        let history_limits = self.history.limits().clone();
        let mut empty = Self::new(self.first_limits.clone()).with_history(history_limits);
        empty.files.cache = self.files.cache.clone();
        empty.files.max_rehash = self.files.max_rehash;
        // Pass the current files too, which may still have a tail that the snapshot has lost.
        Restore::new(empty, self.files.catalogue.files().clone())
    }
}

/// The methods of [`FileStore`] that are for the other crates, and not for programs.
#[ext(FileStoreSnapshotExt)]
pub impl FileStore {
    /// Like [`freeze`](FileStore::freeze), for a chunk store that supports lists of chunks. A list
    /// has `length` IDs on average, and the function `id` computes the ID of a list.
    ///
    /// A store uses lists once it is large. `next_chunk` then returns each list right after the
    /// chunks that the list refers to. If the last durable snapshot already has a list,
    /// `next_chunk` returns only the list's ID, and skips its chunks.
    fn freeze_with_lists(&self, length: usize, id: fn(&[u8]) -> ContentHash) -> FrozenStore {
        FrozenStore::new(self, Some(ListFormat { length, id }))
    }
}
