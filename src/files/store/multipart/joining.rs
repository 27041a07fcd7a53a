//! Joins the parts of a completed upload to the content of one file. The work is done in short
//! steps, so that a very large file does not stall the server.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::content::chunk_cache::ChunkCache;
use crate::content::tree_hash::TreeHash;
use crate::content::{Content, HASH_STEP_BYTES};
use crate::protocol::limits::MAX_REHASH;
use crate::tables::multiparts::Part;

/// The cost of adding a piece, and of adding the hash of a part, as a number of bytes whose hashing
/// takes about as long.
const PIECE_COST: usize = 64;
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
    pub(crate) fn new(index: u64, parts: Vec<Rc<Part>>, max_rehash: Option<u64>) -> Self {
        // Ignore a simulation's lower limit if there is only one piece. A snapshot uses the hash of
        // a sole piece as the hash of its file, so that hash must be known.
        let pieces = || parts.iter().map(|part| part.content.frozen().0).sum::<u64>();
        let max_rehash = max_rehash.filter(|_| pieces() > 1);

        // Find the parts that were hashed for another offset, and count their bytes.
        let mut offset = 0;
        let mut to_hash = 0;
        let place = |part: Rc<Part>| {
            let fits = part.content.hash_of_pieces().offset() == Some(offset);
            offset += part.info.size;
            to_hash += if fits { 0 } else { part.info.size };
            (part, fits)
        };
        let parts = parts.into_iter().map(place).collect();

        // Rehashing blocks all later entries. If it would take too long, the file's hash is
        // unknown.
        let is_quick = to_hash <= max_rehash.unwrap_or(MAX_REHASH);
        let hash = if is_quick { TreeHash::default() } else { TreeHash::unknown() };
        Self { index, parts, added: 0, content: Content::default(), hash }
    }

    /// Does some of the work. Returns whether there is more.
    pub(crate) fn step(&mut self, cache: &ChunkCache) -> bool {
        let mut work = 0;
        while work < HASH_STEP_BYTES
            && let Some((part, fits)) = self.parts.front()
        {
            let Some(piece) = part.content.piece(self.added) else {
                if *fits {
                    self.hash.append(&part.content.hash_of_pieces());
                }
                self.parts.pop_front();
                self.added = 0;
                work += PART_COST;
                continue;
            };
            if !fits && self.hash.is_known() {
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
