//! Splits a sequence of chunks into *blobs* at content-defined boundaries (`FastCDC`), and records
//! which slices of those blobs make up each chunk. Equal data yields equal blobs, wherever the
//! chunk boundaries lie.

use std::collections::VecDeque;
use std::mem;

use fastcdc::v2020::FastCDC;
use jangada_raft::ChunkId;

use crate::format::Key;
use crate::format::splice::{Slice, Splice};

/// Buffers the bytes that have not been cut into blobs yet.
pub(super) struct Splicer {
    key: Key,
    /// The average size of a blob. A blob has at most four times this size, and at least half of it
    /// unless it is the last.
    usual: usize,
    buffer: Vec<u8>,
    /// Where the next blob begins in the buffer.
    start: usize,
    /// The buffered chunks, each with the number of its bytes that are not in a blob yet.
    chunks: VecDeque<(Option<ChunkId>, usize)>,
    /// The slices found so far for the first entry of `chunks`.
    slices: Vec<Slice>,
}

/// A blob that some chunk needs.
pub(super) struct Cut<'a> {
    pub(super) id: ChunkId,
    pub(super) bytes: &'a [u8],
    /// The chunks that end within this blob, with their complete splices.
    pub(super) spliced: Vec<(ChunkId, Splice)>,
}

impl Splicer {
    pub(super) fn new(key: Key, usual: usize) -> Self {
        Self {
            key,
            usual,
            buffer: Vec::new(),
            start: 0,
            chunks: VecDeque::new(),
            slices: Vec::new(),
        }
    }

    /// Returns the size of the largest blob. A smaller content is not worth splicing.
    pub(super) fn largest(&self) -> usize {
        4 * self.usual
    }

    /// Adds the next chunk. Without an ID, the bytes only help to find the ends of blobs.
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
        let mut id = None;
        loop {
            // Find the end of the next blob by content-defined chunking.
            let rest = &self.buffer[self.start..];
            if rest.len() < largest && !has_ended {
                return None;
            }
            let length = FastCDC::new(rest, self.usual / 2, self.usual, largest).next()?.length;

            // Assign the blob's bytes to the chunks that it overlaps, as slices.
            let mut start = 0;
            while start < length
                && let Some((chunk, left)) = self.chunks.front_mut()
            {
                let end = length.min(start + *left);
                *left -= end - start;
                if let Some(chunk) = *chunk {
                    let blob = *id.get_or_insert_with(|| self.key.blob_id(&rest[..length]));
                    self.slices.push(Slice { blob, start: start as u32, end: end as u32 });
                    if *left == 0 {
                        spliced.push((chunk, self.slices.drain(..).collect()));
                    }
                }
                if *left == 0 {
                    self.chunks.pop_front();
                }
                start = end;
            }

            // Skip a blob that no chunk with an ID needs.
            self.start += length;
            if let Some(id) = id {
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
