//! A leader remembers which pack has each chunk, and counts the references of the last point to it.
//! So a point costs what has changed: only new and dropped branches of its tree are visited.

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_raft::ChunkId;
use jangada_storage::internal::listed;

use crate::format::pack::PackId;

/// A point stores at most so many bytes again in order to be rid of old packs.
const MAX_REPACKED: u64 = 32 << 20;
/// Packs below this size are merged when there are so many of about one size.
const SMALL_PACK: u64 = 2 << 20;
const MERGED: usize = 8;

/// The chunks of the packs that the next point may use.
#[derive(Default)]
pub(super) struct Inventory {
    chunks: BTreeMap<ChunkId, Chunk>,
    packs: BTreeMap<PackId, Pack>,
    /// The lists that are referenced.
    lists: BTreeMap<ChunkId, Bytes>,
    root: Option<ChunkId>,
}

#[derive(Default)]
struct Chunk {
    references: u32,
    /// Its pack, and its length plus one, so that an empty chunk counts.
    place: Option<(PackId, u32)>,
}

#[derive(Default)]
struct Pack {
    chunks: Vec<ChunkId>,
    bytes: u64,
    /// The bytes of its chunks that are referenced.
    live: u64,
}

impl Chunk {
    /// Adds the chunk to the live bytes of its pack, or with a negative `sign` subtracts it.
    fn count(&self, packs: &mut BTreeMap<PackId, Pack>, sign: i64) {
        if let Some((id, bytes)) = self.place
            && let Some(pack) = packs.get_mut(&id)
        {
            pack.live = pack.live.strict_add_signed(sign * i64::from(bytes));
        }
    }
}

impl Inventory {
    pub(super) fn pack_of(&self, id: &ChunkId) -> Option<PackId> {
        Some(self.chunks.get(id)?.place?.0)
    }

    /// Adds a pack that is stored. It takes over the chunks that other packs have, too.
    pub(super) fn add_pack(&mut self, pack: PackId, chunks: &[(ChunkId, u32)]) {
        let bytes = chunks.iter().map(|(_, length)| u64::from(length + 1)).sum();
        self.packs
            .insert(pack, Pack { chunks: chunks.iter().map(|it| it.0).collect(), bytes, live: 0 });
        for &(id, length) in chunks {
            let chunk = self.chunks.entry(id).or_default();
            let sign = i64::from(chunk.references > 0);
            chunk.count(&mut self.packs, -sign);
            chunk.place = Some((pack, length + 1));
            chunk.count(&mut self.packs, sign);
        }
    }

    /// Forgets a pack, none of whose chunks may be referenced.
    pub(super) fn remove_pack(&mut self, pack: PackId) {
        for id in self.packs.remove(&pack).unwrap_or_default().chunks {
            if self.pack_of(&id) == Some(pack) {
                self.chunks.remove(&id);
            }
        }
    }

    /// Adds a reference, and returns whether it is the first. If so, and the chunk is a list, the
    /// caller must [enter](Self::enter) it.
    pub(super) fn refer(&mut self, id: ChunkId) -> bool {
        let chunk = self.chunks.entry(id).or_default();
        chunk.references += 1;
        chunk.count(&mut self.packs, (chunk.references == 1).into());
        chunk.references == 1
    }

    /// Remembers a list. The caller must [refer](Self::refer) to all that is in it.
    pub(super) fn enter(&mut self, id: ChunkId, list: Bytes) {
        self.lists.insert(id, list);
    }

    /// Drops the references of the tree before this one.
    pub(super) fn replace_root(&mut self, root: ChunkId) {
        let mut dropped = Vec::from_iter(self.root.replace(root));
        while let Some(id) = dropped.pop() {
            let chunk = self.chunks.get_mut(&id).expect("invariant: it is referenced");
            chunk.references -= 1;
            if chunk.references == 0 {
                chunk.count(&mut self.packs, -1);
                dropped.extend(listed(&self.lists.remove(&id).unwrap_or_default()));
            }
        }
    }

    /// Drops all references, so that the next point visits its whole tree.
    pub(super) fn forget_references(&mut self) {
        (self.root, self.lists) = Default::default();
        self.packs.values_mut().for_each(|pack| pack.live = 0);
        self.chunks.retain(|_, chunk| {
            chunk.references = 0;
            chunk.place.is_some()
        });
    }

    pub(super) fn unused_packs(&self) -> Vec<PackId> {
        self.packs.iter().filter(|(_, pack)| pack.live == 0).map(|(id, _)| *id).collect()
    }

    /// Returns the referenced chunks that are worth storing again: those of packs that are more
    /// than half unused, and of small packs that have become many.
    pub(super) fn worth_repacking(&self) -> Vec<ChunkId> {
        let used = || self.packs.iter().filter(|(_, pack)| pack.live > 0);
        let class = |pack: &Pack| pack.live.ilog(MERGED as u64) as usize;
        let mut counts = [0; u64::BITS as usize];
        used().for_each(|(_, pack)| counts[class(pack)] += 1);
        let (mut chunks, mut budget) = (Vec::new(), MAX_REPACKED);
        for (id, pack) in used() {
            let is_one_of_many = pack.live < SMALL_PACK && counts[class(pack)] >= MERGED;
            if (is_one_of_many || 2 * pack.live < pack.bytes) && pack.live <= budget {
                budget -= pack.live;
                let is_live =
                    |it: &&ChunkId| self.pack_of(it) == Some(*id) && self.chunks[it].references > 0;
                chunks.extend(pack.chunks.iter().filter(is_live));
            }
        }
        chunks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_points_leave_few_packs_and_store_little_again() {
        let (mut inventory, mut stored) = (Inventory::default(), 0);
        for number in 0..2000_u32 {
            let new = ChunkId(blake3::hash(&number.to_le_bytes()).into());
            assert!(inventory.refer(new));
            let chunks = Vec::from_iter(
                inventory.worth_repacking().into_iter().chain([new]).map(|id| (id, 999)),
            );
            stored += chunks.len();
            inventory.add_pack(PackId { number, ..PackId::default() }, &chunks);
            inventory.unused_packs().into_iter().for_each(|it| inventory.remove_pack(it));
        }
        assert_eq!(inventory.packs.values().map(|it| it.live).sum::<u64>(), 2000 * 1000);
        assert!(inventory.packs.len() <= 4 * MERGED && stored <= 4 * 2000, "{stored}");
    }
}
