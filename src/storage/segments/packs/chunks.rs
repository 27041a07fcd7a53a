//! [`Chunks`] is the in-memory index of a storage's chunks. It records where each chunk is on the
//! disk, and how often it is referenced.

use std::hash::{BuildHasherDefault, DefaultHasher};

use indexmap::IndexMap;
use jangada_raft::ChunkId;

use super::Place;

type Shard = IndexMap<ChunkId, Chunk, BuildHasherDefault<DefaultHasher>>;

/// A chunk that is stored, referenced, or both.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) references: u32,
    /// Where the chunk is; `None` if it is not on the disk.
    pub(super) place: Option<Place>,
}

/// Chunks by their IDs. A hash table that grows rehashes all its entries at once, which would stall
/// the server. So the index is split into 256 *shards*, by the first byte of the ID.
#[derive(Default)]
pub(super) struct Chunks {
    /// All 256 shards, or none until the first chunk is added.
    shards: Vec<Shard>,
}

impl Chunks {
    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(Shard::len).sum()
    }

    pub(super) fn get(&self, id: &ChunkId) -> Option<&Chunk> {
        self.shards.get(usize::from(id.0[0]))?.get(id)
    }

    pub(super) fn place(&self, id: &ChunkId) -> Option<Place> {
        self.get(id)?.place
    }

    /// Returns the next chunk of an endless cycle through all chunks, and advances `cursor`.
    /// Returns `None` if the index is empty. The lowest byte of the cursor is the number of a
    /// shard, and the other bytes say how many of that shard's chunks are left to visit.
    ///
    /// Each shard is visited from its end, because a removal moves the shard's last chunk into the
    /// gap. A walk from the front would miss the moved chunk. This way, a chunk may be returned
    /// twice in a cycle, but no chunk that exists throughout the cycle is missed.
    pub(super) fn next(&self, cursor: &mut u64) -> Option<ChunkId> {
        let mut shard_number = *cursor as u8;
        let mut unvisited = *cursor >> u8::BITS;
        // The range is inclusive, so that the search can wrap around to the shard where it began.
        for _ in 0..=self.shards.len() {
            let shard = self.shards.get(usize::from(shard_number))?;
            unvisited = unvisited.min(shard.len() as u64);
            if unvisited > 0 {
                let position = unvisited - 1;
                *cursor = position << u8::BITS | u64::from(shard_number);
                return shard.get_index(position as usize).map(|(id, _)| *id);
            }

            // This shard is done. Continue with the whole of the next one.
            shard_number = shard_number.wrapping_add(1);
            unvisited = u64::MAX;
        }
        None
    }

    /// Returns the chunks that are not on the disk. This scans the whole index.
    pub(super) fn without_place(&self) -> impl Iterator<Item = &ChunkId> {
        self.shards.iter().flatten().filter(|(_, chunk)| chunk.place.is_none()).map(|(id, _)| id)
    }

    /// Returns the index entry of a chunk, and adds an empty one if the chunk is not known.
    pub(super) fn entry(&mut self, id: ChunkId) -> &mut Chunk {
        self.shards.resize_with(1 << u8::BITS, Shard::default);
        self.shards[usize::from(id.0[0])].entry(id).or_default()
    }

    /// Removes one reference to a chunk. If no reference is left, removes the chunk from the index
    /// and returns its entry.
    pub(super) fn release(&mut self, id: &ChunkId) -> Option<Chunk> {
        let shard = &mut self.shards[usize::from(id.0[0])];
        let (position, _, chunk) = shard.get_full_mut(id).expect("invariant: it is referenced");
        chunk.references -= 1;
        if chunk.references > 0 {
            return None;
        }
        shard.swap_remove_index(position).map(|(_, chunk)| chunk)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_round_misses_no_chunk_while_others_are_removed() {
        let id = |number: u8| {
            ChunkId(std::array::from_fn(|at| if at == 0 { number % 3 } else { number }))
        };
        for mut cursor in [0, 1 | 5 << 8, u64::MAX] {
            let mut chunks = Chunks::default();
            for number in 0..100 {
                chunks.entry(id(number)).references += 1;
            }
            let mut unseen: BTreeSet<_> = (50..100).map(id).collect();
            for step in 0..150 {
                unseen.remove(&chunks.next(&mut cursor).unwrap());
                if step < 50 {
                    chunks.release(&id(step));
                }
            }
            assert_eq!(unseen, BTreeSet::new());
        }
    }
}
