//! Splits a sequence of chunks into *blobs* at content-defined boundaries (`FastCDC`), and records
//! which slices of those blobs make up each chunk. Equal data yields equal blobs, wherever the
//! chunk boundaries lie.
//!
//! The archive stores blobs instead of the chunks of large files, so that it can deduplicate a file
//! that was uploaded again with different chunk boundaries. A chunk's list of slices is its
//! *splice*:
//!
//! - The input may be the chunks A (bytes 0..60) and B (60..100).
//! - The blobs may then be X (bytes 0..40) and Y (40..100).
//! - A's splice is all of X and the first 20 bytes of Y. B's splice is the rest of Y.
//!
//! The caller feeds chunks to `Splicer::push`, and takes the finished blobs from `Splicer::next`.

use std::collections::VecDeque;
use std::mem;

use fastcdc::v2020::FastCDC;
use jangada_raft::ChunkId;

use crate::format::Key;
use crate::format::splice::{Slice, Splice};

/// Buffers the bytes that have not been cut into blobs yet.
pub(super) struct Splicer {
    /// The archive's key, which is needed to compute the ID of a blob.
    key: Key,
    /// The average size of a blob. A blob has at most four times this size, and at least half of it
    /// unless it is the last.
    average_size: usize,
    buffer: Vec<u8>,
    /// Where the next blob begins in the buffer.
    start: usize,
    /// The buffered chunks, each with the number of its bytes that are not in a blob yet.
    chunks: VecDeque<(Option<ChunkId>, usize)>,
    /// The slices found so far for the first entry of `chunks`.
    slices: Vec<Slice>,
}

/// A finished blob, of which at least one chunk needs a slice.
pub(super) struct Cut<'a> {
    pub(super) id: ChunkId,
    pub(super) bytes: &'a [u8],
    /// The chunks that end within this blob, with their complete splices.
    pub(super) spliced: Vec<(ChunkId, Splice)>,
}

impl Splicer {
    pub(super) fn new(key: Key, average_size: usize) -> Self {
        Self {
            key,
            average_size,
            buffer: Vec::new(),
            start: 0,
            chunks: VecDeque::new(),
            slices: Vec::new(),
        }
    }

    /// Returns the maximum size of a blob. A file that is smaller than this is not worth splicing.
    pub(super) fn largest(&self) -> usize {
        4 * self.average_size
    }

    /// Appends the next chunk to the input. If `id` is `None`, the bytes need no splice, for
    /// example because they are already archived. They then only affect where the blobs are cut.
    pub(super) fn push(&mut self, id: Option<ChunkId>, bytes: &[u8]) {
        // Drop the consumed bytes once they make up half of the buffer.
        if self.start >= self.buffer.len() - self.start {
            self.buffer.drain(..mem::take(&mut self.start));
        }
        self.buffer.extend_from_slice(bytes);
        if !bytes.is_empty() {
            self.chunks.push_back((id, bytes.len()));
        }
    }

    /// Returns the next blob. Returns `None` if more input could still move the blob's end, unless
    /// `has_ended` says that no input follows.
    pub(super) fn next(&mut self, has_ended: bool) -> Option<Cut<'_>> {
        let largest = self.largest();
        let mut spliced = Vec::new();
        let mut blob_id = None;
        loop {
            // Find the end of the next blob by content-defined chunking.
            let rest = &self.buffer[self.start..];
            if rest.len() < largest && !has_ended {
                return None;
            }
            let smallest = self.average_size / 2;
            let length = FastCDC::new(rest, smallest, self.average_size, largest).next()?.length;

            // Assign the blob's bytes to the chunks that it overlaps, as slices. `start` and `end`
            // are offsets in the blob.
            let mut start = 0;
            while start < length
                && let Some((chunk, unassigned)) = self.chunks.front_mut()
            {
                let end = length.min(start + *unassigned);
                *unassigned -= end - start;
                if let Some(chunk) = *chunk {
                    let blob = *blob_id.get_or_insert_with(|| self.key.blob_id(&rest[..length]));
                    self.slices.push(Slice { blob, start: start as u32, end: end as u32 });
                    if *unassigned == 0 {
                        spliced.push((chunk, self.slices.drain(..).collect()));
                    }
                }
                if *unassigned == 0 {
                    self.chunks.pop_front();
                }
                start = end;
            }

            // Return the blob if a chunk with an ID overlaps it. Otherwise nothing refers to the
            // blob, so skip it and cut the next one.
            self.start += length;
            if let Some(id) = blob_id {
                return Some(Cut {
                    id,
                    bytes: &self.buffer[self.start - length..][..length],
                    spliced,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Splices the chunks with these numbers, checks that they can be joined again, and returns
    /// the blobs.
    fn blobs_of(content: &[u8], length: usize, is_wanted: fn(usize) -> bool) -> Vec<ChunkId> {
        let mut splicer = Splicer::new("k".repeat(32).parse().unwrap(), 1024);
        let mut blobs = BTreeMap::new();
        let mut spliced = Vec::new();
        let mut wanted = Vec::new();
        for (number, chunk) in content.chunks(length).chain([&[][..]]).enumerate() {
            let id = ChunkId(blake3::hash(chunk).into());
            splicer.push(is_wanted(number).then_some(id), chunk);
            wanted.extend((is_wanted(number) && !chunk.is_empty()).then(|| (id, chunk.to_vec())));
            while let Some(cut) = splicer.next(chunk.is_empty()) {
                blobs.insert(cut.id, cut.bytes.to_vec());
                spliced.extend(cut.spliced);
            }
            assert!(splicer.buffer.len() <= 2 * splicer.largest() + length);
        }
        let join = |(id, splice): &(ChunkId, Splice)| {
            (
                *id,
                Vec::from_iter(splice.iter().flat_map(|it| &blobs[&it.blob][it.range()]).copied()),
            )
        };
        assert!(spliced.iter().map(join).eq(wanted));
        blobs.into_keys().collect()
    }

    fn content() -> Vec<u8> {
        let mut content = vec![0; 100_000];
        blake3::Hasher::new().finalize_xof().fill(&mut content);
        content
    }

    #[test]
    fn blobs_do_not_depend_on_the_chunks() {
        let blobs = blobs_of(&content(), 100_000, |_| true);
        assert!((50..100).contains(&blobs.len()), "{}", blobs.len());
        for length in [1, 333, 4096, 10_001] {
            assert!(blobs_of(&content(), length, |_| true) == blobs, "{length}");
        }
    }

    #[test]
    fn an_insertion_changes_only_the_blobs_around_it() {
        let old = blobs_of(&content(), 5000, |_| true);
        let mut changed = content();
        changed.insert(30_000, 7);
        let new = blobs_of(&changed, 5000, |_| true);
        assert_eq!(new.iter().filter(|it| !old.contains(it)).count(), 1);
    }

    #[test]
    fn bytes_without_an_id_need_no_blob() {
        let all = blobs_of(&content(), 100, |_| true);
        let some = blobs_of(&content(), 100, |it| it == 500);
        assert!((1..=2).contains(&some.len()) && some.iter().all(|it| all.contains(it)));
    }
}
