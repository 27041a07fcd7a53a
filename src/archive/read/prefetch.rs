//! Decides which chunks of a snapshot to prefetch while the names and attributes of its files are
//! read.
//!
//! That read needs the chunks that describe files, and skips the chunks that hold file contents. It
//! learns a chunk's kind only when it reaches the chunk, but one request for each chunk would be
//! slow. So it guesses the kind from the earlier chunks of a similar length.

use std::collections::{BTreeMap, BTreeSet};

use jangada_raft::ChunkId;

/// The latency of one request, expressed as the number of bytes that could be read in that time.
const COST_OF_WAITING: u64 = 512 << 10;

/// Statistics of the chunks seen so far, which predict whether a later chunk will be needed.
#[derive(Default)]
pub(super) struct Guess {
    /// The chunks that hold the contents of files, according to the indexes of the packs. Few of
    /// them are needed, so they are counted separately from the blocks.
    contents: BTreeSet<ChunkId>,
    /// For each class of chunks, how many were skipped, and how many were needed.
    counts: BTreeMap<(bool, u32), (u64, u64)>,
    /// How many chunks of any class were skipped.
    skipped: u64,
    /// The total size of the chunks that were needed.
    needed_bytes: u64,
}

impl Guess {
    pub(super) fn new(contents: BTreeSet<ChunkId>) -> Self {
        Self { contents, ..Self::default() }
    }

    /// Returns the class of a chunk: whether it holds file contents, and the binary logarithm of
    /// its length.
    fn class(&self, id: &ChunkId, length: usize) -> (bool, u32) {
        (self.contents.contains(id), length.max(1).ilog2())
    }

    /// Records whether a chunk was needed or skipped.
    pub(super) fn learn(&mut self, id: &ChunkId, length: usize, was_needed: bool) {
        let (skipped, needed) = self.counts.entry(self.class(id, length)).or_default();
        if was_needed {
            *needed += 1;
            self.needed_bytes += length as u64;
        } else {
            *skipped += 1;
            self.skipped += 1;
        }
    }

    /// Returns whether a chunk is so likely to be needed that it is worth fetching in advance.
    pub(super) fn is_likely(&self, id: &ChunkId, length: usize) -> bool {
        match self.counts.get(&self.class(id, length)) {
            // Prefetching wastes `length` bytes on each skipped chunk, and saves one wait for each
            // needed chunk. For example, if 1 chunk of the class was needed and 4 were skipped,
            // prefetching pays off up to a length of a quarter of `COST_OF_WAITING`.
            Some((skipped, needed)) => skipped * length as u64 <= needed * COST_OF_WAITING,
            // There are no statistics for this class yet, but file contents are rarely needed.
            None if self.contents.contains(id) => false,
            // There are no statistics for this class yet. That is common in a store of small files,
            // whose blocks have all lengths. Use the totals of all classes instead: prefetch if the
            // chunk is no longer than `needed_bytes / (skipped + 1)`. For example, after 1 MiB of
            // needed chunks, the limit is 1 MiB if no chunk was skipped, but only 64 KiB if 15
            // were.
            None => (self.skipped + 1) * length as u64 <= self.needed_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: &ChunkId = &ChunkId([0; 32]);

    #[test]
    fn chunks_are_fetched_in_advance_if_their_like_was_needed_often_enough() {
        let mut guess = Guess::default();
        guess.learn(ANY, 200 << 10, true);
        assert!(guess.is_likely(ANY, 9 << 10) && !guess.is_likely(ANY, 300 << 10));
        guess.learn(ANY, 40 << 10, true);
        for _ in 0..10 {
            guess.learn(ANY, 40 << 10, false);
        }
        assert!(guess.is_likely(ANY, 150 << 10) && guess.is_likely(ANY, 40 << 10));
        for _ in 0..10 {
            guess.learn(ANY, 40 << 10, false);
        }
        assert!(!guess.is_likely(ANY, 40 << 10) && !guess.is_likely(ANY, 1 << 20));
    }

    #[test]
    fn contents_are_not_fetched_in_advance_for_being_as_long_as_a_block() {
        let content = ChunkId([1; 32]);
        let mut guess = Guess { contents: [content].into(), ..Guess::default() };
        guess.learn(ANY, 60 << 10, true);
        assert!(!guess.is_likely(&content, 40 << 10) && !guess.is_likely(&content, 20 << 10));
        // The lists of a large file's pieces are among the contents.
        guess.learn(&content, 9 << 10, true);
        assert!(guess.is_likely(&content, 9 << 10));
    }
}
