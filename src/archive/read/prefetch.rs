//! Decides which chunks of a snapshot are fetched in advance while its names are read.

use std::collections::{BTreeMap, BTreeSet};

use jangada_raft::ChunkId;

/// To wait for a request takes about as long as to read so many bytes.
const COST_OF_WAITING: u64 = 512 << 10;

/// Only a restore tells which chunks describe files, and which are contents. This guesses it from
/// the chunks so far that had about the same length, so that many can be fetched at a time.
#[derive(Default)]
pub(super) struct Guess {
    /// The chunks that hints attribute to the contents of files. Few of them are needed, so they
    /// are counted apart from the blocks.
    contents: BTreeSet<ChunkId>,
    /// For each class of chunks, how many were skipped, and how many were needed.
    counts: BTreeMap<(bool, u32), (u64, u64)>,
    /// How many chunks of any length were skipped, and the bytes of all that were needed.
    skipped: u64,
    needed_bytes: u64,
}

impl Guess {
    pub(super) fn new(contents: BTreeSet<ChunkId>) -> Self {
        Self { contents, ..Self::default() }
    }

    /// Returns whether a chunk belongs to the contents, and its length as a power of two.
    fn class(&self, id: &ChunkId, length: usize) -> (bool, u32) {
        (self.contents.contains(id), length.max(1).ilog2())
    }

    pub(super) fn learn(&mut self, id: &ChunkId, length: usize, was_needed: bool) {
        let (skipped, needed) = self.counts.entry(self.class(id, length)).or_default();
        *if was_needed { needed } else { skipped } += 1;
        if was_needed {
            self.needed_bytes += length as u64;
        } else {
            self.skipped += 1;
        }
    }

    /// Whether it is worth fetching a chunk in advance.
    pub(super) fn is_likely(&self, id: &ChunkId, length: usize) -> bool {
        match self.counts.get(&self.class(id, length)) {
            Some((skipped, needed)) => skipped * length as u64 <= needed * COST_OF_WAITING,
            None if self.contents.contains(id) => false,
            // Among small files, blocks of all lengths are needed.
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
