//! The blake3 hash of bytes that grow at the end, kept for every file that has pieces.
//!
//! blake3 hashes chunks of 1 KiB, and joins the results pairwise, level by level (section 2.1 of
//! its paper). To continue a hash, only two things are needed: the hashes of the complete subtrees,
//! and the bytes of the last, incomplete chunk. There is one subtree for each bit that is set in
//! the number of chunks. For example, 13 chunks form subtrees of 8, 4 and 1 chunks. This state is a
//! few hundred bytes, whereas `blake3::Hasher` reserves 2 KiB for the largest possible input.
//!
//! blake3 hashes the root of the tree differently from all other nodes. While more data may follow,
//! this type therefore postpones any step that could turn out to be the root:
//!
//! - If the input is exactly one chunk, that chunk stays unhashed.
//! - If the input is exactly 2, 4, 8, ... chunks, its two halves stay unjoined.
//!
//! A chunk's hash depends on its offset, but not on what comes before it. So the *parts* of a
//! multipart upload can be hashed separately, and their hashes joined later. For that, each part's
//! offset in the file must be known, and be a multiple of the chunk size.
//!
//! A hash can also be *unknown*, for example because some of the bytes could not be read. An
//! unknown hash stays unknown whatever is added to it.
//!
//! In this file, *chunk* and *subtree* are blake3's terms, and have nothing to do with snapshots.

use std::ops::RangeInclusive;

use blake3::hazmat::{
    ChainingValue, HasherExt, Mode, left_subtree_len, max_subtree_len, merge_subtrees_non_root,
    merge_subtrees_root,
};
use blake3::{CHUNK_LEN, Hasher};

use crate::protocol::metadata::ContentHash;

/// The value of `start` that marks an unknown hash.
const UNKNOWN: u64 = u64::MAX;
/// The byte offsets at which a part can be hashed separately. A part cannot start at the second
/// chunk: the hash before it would consist of a single chunk, which `TreeHash` keeps unhashed, so
/// there would be no subtree to join the part to.
const OFFSETS: RangeInclusive<u64> = 2 * CHUNK_LEN as u64..=1 << 62;

/// An incremental hash. Equal bytes give equal values, however they were split between updates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TreeHash {
    /// The hashes of the complete subtrees, in order. Two subtrees that make up the whole input are
    /// joined only when more data follows, because their parent may be the root.
    subtrees: Vec<ChainingValue>,
    /// The number of the first chunk: 0, except in a part. [`UNKNOWN`] marks an unknown hash.
    start: u64,
    /// The number of the first chunk after the complete subtrees.
    chunks: u64,
    /// The unhashed bytes after the complete subtrees. They are less than a chunk, unless the whole
    /// input is exactly one chunk.
    rest: Vec<u8>,
}

impl TreeHash {
    /// Begins the hash of a part at this offset. If a hash at that offset could not be joined, the
    /// hash begins at 0 instead.
    pub(crate) fn at(offset: u64) -> Self {
        let can_join = OFFSETS.contains(&offset) && offset.is_multiple_of(CHUNK_LEN as u64);
        let start = if can_join { offset / CHUNK_LEN as u64 } else { 0 };
        Self { start, chunks: start, ..Self::default() }
    }

    /// Returns a hash that stays unknown whatever is added.
    pub(crate) fn unknown() -> Self {
        Self { start: UNKNOWN, ..Self::default() }
    }

    pub(crate) fn is_known(&self) -> bool {
        self.start != UNKNOWN
    }

    /// Returns the byte offset at which the hashed data begins, or `None` if the hash is unknown.
    pub(crate) fn offset(&self) -> Option<u64> {
        self.is_known().then(|| self.start * CHUNK_LEN as u64)
    }

    /// Returns how many bytes were hashed, or 0 if the hash is unknown.
    pub(crate) fn size(&self) -> u64 {
        self.chunks.saturating_sub(self.start) * CHUNK_LEN as u64 + self.rest.len() as u64
    }

    /// Adds the hash of a part that begins at the offset where the data of this hash ends.
    pub(crate) fn append(&mut self, part: &Self) {
        if !self.is_known() {
            return;
        }

        // Nothing precedes a part at offset 0, so its hash is the result.
        if part.start == 0 {
            return self.clone_from(part);
        }

        for (subtree, chunks) in part.subtrees.iter().zip(subtree_sizes(part.start, part.chunks)) {
            self.push_subtree(*subtree, chunks);
        }
        self.update(&part.rest);
    }

    /// Adds `data` to the hash.
    pub(crate) fn update(&mut self, mut data: &[u8]) {
        if !self.is_known() {
            return;
        }

        // Fill up the incomplete chunk first. If it is the only chunk so far, it stays unhashed,
        // because blake3 hashes the root differently.
        if !self.rest.is_empty() {
            let (front, behind) = data.split_at(data.len().min(CHUNK_LEN - self.rest.len()));
            self.rest.extend_from_slice(front);
            data = behind;
            let is_only_chunk = self.chunks == 0 && data.is_empty();
            if self.rest.len() < CHUNK_LEN || is_only_chunk {
                return;
            }
            let chunk = std::mem::take(&mut self.rest);
            self.push(&chunk);
        }

        // Hash the complete chunks, in subtrees that are as large as possible. A subtree must start
        // at a multiple of its own size. After 12 chunks, for example, it can have at most 4
        // chunks.
        while data.len() >= CHUNK_LEN {
            // `max_subtree_len` returns `None` at offset 0, which allows a subtree of any length.
            let subtree_len = match max_subtree_len(self.chunks * CHUNK_LEN as u64) {
                // Take the largest power of two that both the offset and the data allow.
                Some(max_len) => max_len.min(1 << data.len().ilog2()),
                // The whole input is a single chunk, which stays unhashed.
                None if data.len() == CHUNK_LEN => break,
                // The first subtree must not cover the whole input, or it would be the root.
                None => left_subtree_len(data.len() as u64),
            };
            let (subtree, behind) = data.split_at(subtree_len as usize);
            self.push(subtree);
            data = behind;
        }

        // Keep the remaining bytes, and join the subtrees that form a larger one.
        self.rest.extend_from_slice(data);
        while self.subtrees.len() > subtree_count(self.start, self.chunks, self.rest.len()) {
            self.join();
        }
    }

    /// Encodes the hash as its subtrees, followed by the unhashed bytes. The encoding has no length
    /// fields, because a decoder can derive them from the number of bytes that were hashed.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        [self.subtrees.as_flattened(), &self.rest].concat()
    }

    /// Decodes the hash of `size` bytes. Returns `None` if the encoding has the wrong length.
    pub(crate) fn from_bytes(size: u64, bytes: &[u8]) -> Option<Self> {
        Self::part_from_bytes(0, size, bytes)
    }

    /// Decodes the stored hash of a part that has `size` bytes and begins at this offset.
    pub(crate) fn part_from_bytes(offset: u64, size: u64, bytes: &[u8]) -> Option<Self> {
        // Work out how many chunks are hashed, and how many bytes are not. An input of at most one
        // chunk is not hashed at all.
        let start = Self::at(offset).start;
        let end = size.checked_add(start * CHUNK_LEN as u64)?;
        let chunks = if end <= CHUNK_LEN as u64 { 0 } else { end / CHUNK_LEN as u64 };
        let rest_len = (end - chunks * CHUNK_LEN as u64) as usize;

        // The encoding ends with the unhashed bytes. Everything before them must be exactly the
        // expected number of subtree hashes.
        let subtrees_len = bytes.len().checked_sub(rest_len)?;
        let (subtree_bytes, rest) = bytes.split_at_checked(subtrees_len)?;
        let (subtrees, leftover) = subtree_bytes.as_chunks();
        if !leftover.is_empty() || subtrees.len() != subtree_count(start, chunks, rest_len) {
            return None;
        }
        Some(Self { subtrees: subtrees.to_vec(), start, chunks, rest: rest.to_vec() })
    }

    /// Returns the blake3 hash of the bytes. For a part that does not start at 0, the result is
    /// only a fingerprint that distinguishes it from other parts.
    pub(crate) fn finish(mut self) -> ContentHash {
        match self.start {
            0 => {}
            UNKNOWN => return ContentHash::UNKNOWN,
            start => {
                let mut hasher = Hasher::new_derive_key("jangada part");
                hasher.update(&start.to_le_bytes()).update(&self.to_bytes());
                return hasher.finalize().into();
            }
        }

        let rest = std::mem::take(&mut self.rest);
        if self.subtrees.is_empty() {
            return blake3::hash(&rest).into();
        }

        // Add the last chunk, and join subtrees until only the two children of the root are left.
        if !rest.is_empty() {
            self.push(&rest);
        }
        while self.subtrees.len() > 2 {
            self.join();
        }
        match &self.subtrees[..] {
            [left, right] => merge_subtrees_root(left, right, Mode::Hash).into(),
            _ => unreachable!("invariant: the first subtree is never all there is"),
        }
    }

    /// Hashes `bytes`, which are a complete subtree or the possibly short last chunk, and adds the
    /// result.
    fn push(&mut self, bytes: &[u8]) {
        let mut hasher = Hasher::new();
        hasher.set_input_offset(self.chunks * CHUNK_LEN as u64).update(bytes);
        self.push_subtree(hasher.finalize_non_root(), (bytes.len() / CHUNK_LEN) as u64);
    }

    /// Adds the hash of a subtree of `chunks` chunks. Joins that were postponed are done first,
    /// since none of them can be the root once more data follows.
    fn push_subtree(&mut self, subtree: ChainingValue, chunks: u64) {
        // `subtree_sizes` gives the subtrees that remain after all possible joins.
        while self.subtrees.len() > subtree_sizes(self.start, self.chunks).count() {
            self.join();
        }
        self.subtrees.push(subtree);
        self.chunks += chunks;
    }

    /// Replaces the last two subtrees with their parent.
    fn join(&mut self) {
        if let (Some(right), Some(left)) = (self.subtrees.pop(), self.subtrees.pop()) {
            self.subtrees.push(merge_subtrees_non_root(&left, &right, Mode::Hash));
        }
    }
}

/// Splits the chunks from `start` to `end` into the largest possible subtrees, and returns their
/// sizes in chunks. If `start` is 0, there is one subtree for each bit that is set in `end`. For
/// example, `0..13` gives 8, 4 and 1, whereas `2..13` gives 2, 4, 4 and 1.
fn subtree_sizes(mut start: u64, end: u64) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || {
        // A subtree's size is a power of two. It must not exceed the number of remaining chunks,
        // and `start` must be a multiple of it.
        let largest_fitting = (end - start).checked_ilog2()?;
        let size = 1 << largest_fitting.min(start.trailing_zeros());
        start += size;
        Some(size)
    })
}

/// Returns how many subtrees are kept for the chunks from `start` to `end`, followed by `rest`
/// bytes. If the chunks are the whole input, at least two are kept, because their join would be the
/// root.
fn subtree_count(start: u64, end: u64, rest: usize) -> usize {
    let is_whole_input = start == 0 && end > 0 && rest == 0;
    let least = if is_whole_input { 2 } else { 0 };
    least.max(subtree_sizes(start, end).count())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{cases, pattern};

    #[test]
    fn matches_blake3_at_chunk_boundaries() {
        let bytes = pattern(70 * CHUNK_LEN, 0);
        for length in (0..=70).flat_map(|chunks: usize| {
            let whole = chunks * CHUNK_LEN;
            [whole.saturating_sub(1), whole, (whole + 1).min(bytes.len())]
        }) {
            let mut tree = TreeHash::default();
            tree.update(&bytes[..length]);
            assert_eq!(tree.finish(), blake3::hash(&bytes[..length]).into(), "{length} bytes");
        }
    }

    #[test]
    fn a_large_file_takes_little_memory() {
        let mut tree = TreeHash::default();
        let piece = pattern(256 * CHUNK_LEN, 0);
        for _ in 0..255 {
            tree.update(&piece);
        }
        assert!(tree.subtrees.len() <= 9 && tree.rest.is_empty());
    }

    proptest! {
        #![proptest_config(cases(256))]

        #[test]
        fn hashes_of_parts_join_to_that_of_the_whole(
            chunks in prop::collection::vec(2..70_usize, 0..5),
            last in prop_oneof![0..5000_usize, Just(1024), Just(2048)],
        ) {
            let sizes: Vec<_> = chunks.iter().map(|it| it * CHUNK_LEN).chain([last]).collect();
            let bytes = pattern(sizes.iter().sum(), 0);
            let mut whole = TreeHash::default();
            let mut at = 0;
            for size in sizes {
                let mut part = TreeHash::at(at as u64);
                for piece in bytes[at..at + size].chunks(5000) {
                    part.update(piece);
                }
                let read = TreeHash::part_from_bytes(at as u64, size as u64, &part.to_bytes());
                prop_assert_eq!(read.as_ref(), Some(&part));
                whole.append(&part);
                at += size;
                let mut at_once = TreeHash::default();
                at_once.update(&bytes[..at]);
                prop_assert_eq!(&whole, &at_once);
            }
            prop_assert_eq!(whole.finish(), blake3::hash(&bytes).into());
        }

        #[test]
        fn matches_blake3_for_random_updates(
            lengths in prop::collection::vec(
                prop_oneof![0..3000_usize, Just(1024), Just(4096), 10_000..70_000_usize], 0..9),
        ) {
            let bytes = pattern(lengths.iter().sum(), 0);
            let mut tree = TreeHash::default();
            let mut at = 0;
            for length in lengths {
                tree.update(&bytes[at..at + length]);
                at += length;
                prop_assert_eq!(tree.clone().finish(), blake3::hash(&bytes[..at]).into());
                let mut at_once = TreeHash::default();
                at_once.update(&bytes[..at]);
                prop_assert_eq!(&tree, &at_once);
                let written = tree.to_bytes();
                prop_assert_eq!(TreeHash::from_bytes(at as u64, &written), Some(tree.clone()));
                prop_assert_eq!(TreeHash::from_bytes(at as u64 + 1, &written), None);
            }
        }
    }
}
