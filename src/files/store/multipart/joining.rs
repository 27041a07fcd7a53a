//! Joins the parts of a completed multipart upload into the content of one file. The work is done
//! in short steps, so that a very large file does not stall the server.
//!
//! The file shares the pieces of the parts, so the main work is to compute the file's hash. That is
//! a tree hash, in which the hash of a part depends on the part's offset in the file. Each part was
//! hashed on arrival, for the offset that its client expected. If that offset was right, the part's
//! hash is reused. Otherwise the part must be read and hashed again.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::content::chunk_cache::ChunkCache;
use crate::content::tree_hash::TreeHash;
use crate::content::{Content, HASH_STEP_BYTES};
use crate::protocol::limits::MAX_REHASH;
use crate::tables::multiparts::Part;

/// The work of a step is measured in hashed bytes. Adding a piece to the content takes about as
/// long as hashing this many bytes.
const PIECE_COST: usize = 64;
/// Adding a part's hash to the file's hash takes about as long as hashing this many bytes.
const PART_COST: usize = 1024;

/// The state of an unfinished join. A join does not change the store until it is finished, so any
/// of its steps may run before the entry is applied.
#[derive(Debug)]
pub(crate) struct Joining {
    /// The log index of the entry that completes the upload.
    pub(crate) index: u64,
    /// The remaining parts, each with whether it was hashed for its final offset in the file. The
    /// hash of any other part cannot be reused.
    parts: VecDeque<(Rc<Part>, bool)>,
    /// How many pieces of the first remaining part were added.
    added: usize,
    content: Content,
    hash: TreeHash,
}

impl Joining {
    /// Prepares to join `parts` for the log entry at `index`. `max_rehash` is a simulation's
    /// override of `MAX_REHASH`, the limit on how many bytes may be hashed again.
    pub(crate) fn new(index: u64, parts: Vec<Rc<Part>>, max_rehash: Option<u64>) -> Self {
        // Above the limit, the file's hash stays unknown. That must not happen to a file with only
        // one piece, because a snapshot takes the hash of that piece as the hash of the file. One
        // piece never exceeds `MAX_REHASH`, but may exceed a simulation's lower limit, so ignore
        // that limit then. `frozen().0` is the number of pieces in a content.
        let count_pieces = || parts.iter().map(|part| part.content.frozen().0).sum::<u64>();
        let max_rehash = match max_rehash {
            Some(limit) if count_pieces() > 1 => limit,
            _ => MAX_REHASH,
        };

        // Find the parts that were hashed for another offset, and count their bytes.
        let mut offset = 0;
        let mut bytes_to_rehash = 0;
        let mut queue = VecDeque::with_capacity(parts.len());
        for part in parts {
            let is_hash_reusable = part.content.hash_of_pieces().offset() == Some(offset);
            offset += part.info.size;
            if !is_hash_reusable {
                bytes_to_rehash += part.info.size;
            }
            queue.push_back((part, is_hash_reusable));
        }

        // Rehashing delays all later log entries. If it would take too long, skip it, and leave the
        // file's hash unknown.
        let is_quick = bytes_to_rehash <= max_rehash;
        let hash = if is_quick { TreeHash::default() } else { TreeHash::unknown() };
        Self { index, parts: queue, added: 0, content: Content::default(), hash }
    }

    /// Does some of the work. Returns whether there is more.
    pub(crate) fn step(&mut self, cache: &ChunkCache) -> bool {
        let mut work = 0;
        while work < HASH_STEP_BYTES
            && let Some((part, is_hash_reusable)) = self.parts.front()
        {
            let Some(piece) = part.content.piece(self.added) else {
                // All pieces of this part are added, so move on to the next part.
                if *is_hash_reusable {
                    self.hash.append(&part.content.hash_of_pieces());
                }
                self.parts.pop_front();
                self.added = 0;
                work += PART_COST;
                continue;
            };

            if !is_hash_reusable && self.hash.is_known() {
                // `insisting` tries the disk even if the piece is known to be corrupted. Another
                // server may have recovered the piece, and all servers must compute the same hash.
                cache.insisting(|| cache.add_to_hash(&mut self.hash, &piece));
                work += piece.len();
            }
            self.content.share_piece(piece);
            self.added += 1;
            work += PIECE_COST;
        }
        !self.parts.is_empty()
    }

    /// Does the remaining steps, and returns the joined content.
    pub(crate) fn finish(mut self, cache: &ChunkCache) -> Content {
        while self.step(cache) {}
        if self.content.size() > 0 {
            self.content.set_hash_of_pieces(self.hash);
        }
        self.content
    }
}
