//! The *inventory* is the leader's record of which pack holds each chunk, and of which chunks the
//! latest restore point needs. It tells the leader what to upload, and which packs are unused.
//!
//! A restore point is a tree of chunks, whose inner nodes are *lists* of chunk IDs. The inventory
//! counts the references to each chunk, and a chunk is *live* while its count is above zero. A live
//! list holds one reference to each of its children. A new point therefore changes the counts only
//! in the branches that it adds or removes, and its cost is proportional to the changes.
//!
//! A *spliced* chunk is stored as slices of *blobs*, which are pieces of deduplicated data; its
//! *splice* lists those slices. Any other chunk is stored *verbatim*. The inventory treats blobs
//! like verbatim chunks, and counts the references to them, too.

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_raft::ChunkId;
use jangada_storage::internal::listed;

use crate::format::pack::PackIndex;
use crate::format::pack_id::PackId;
use crate::format::splice::{Slice, Splice, size_in_index};

/// To *repack* is to upload the live chunks of an old pack again, so that the pack can be deleted.
/// One restore point repacks at most as much data as this many full packs hold.
const MAX_REPACKED: u64 = 2;
/// A pack counts as small if this many packs of its size fit into one full pack. Small packs are
/// merged once there are this many of a similar size. Only live chunks count towards the size. For
/// example, if a full pack has 16 MiB, a pack with less than 2 MiB of live chunks is small.
const MERGE_FACTOR: usize = 8;

/// The chunks of the packs that the next point may use.
#[derive(Default)]
pub(super) struct Inventory {
    chunks: BTreeMap<ChunkId, Chunk>,
    packs: BTreeMap<PackId, Pack>,
    /// The splice of each spliced chunk. While such a chunk is live, it holds a reference to each
    /// of its blobs.
    splices: BTreeMap<ChunkId, Splice>,
    /// The contents of the live lists.
    lists: BTreeMap<ChunkId, Bytes>,
    /// The root list of the latest restore point.
    root: Option<ChunkId>,
}

#[derive(Default)]
struct Chunk {
    references: u32,
    /// The pack that stores the chunk, and how many bytes the chunk counts for in that pack. `None`
    /// if no pack has the chunk yet.
    ///
    /// A spliced chunk counts for the size of its entry in the pack's index. A verbatim chunk
    /// counts for its length plus one, so that even an empty chunk keeps its pack in use.
    place: Option<(PackId, u32)>,
}

#[derive(Default)]
struct Pack {
    chunks: Vec<ChunkId>,
    /// The total size of the pack's chunks, each counted as in `Chunk::place`.
    bytes: u64,
    /// The total size of the pack's live chunks.
    live: u64,
    /// The size of the encrypted object in the object store.
    object_size: u64,
}

impl Chunk {
    /// Adds the chunk's size to the live bytes of its pack if `sign` is 1, or subtracts it if
    /// `sign` is -1.
    fn update_live_bytes(&self, packs: &mut BTreeMap<PackId, Pack>, sign: i64) {
        if let Some((id, bytes)) = self.place
            && let Some(pack) = packs.get_mut(&id)
        {
            pack.live = pack.live.strict_add_signed(sign * i64::from(bytes));
        }
    }
}

impl Inventory {
    fn place_of(&self, id: &ChunkId) -> Option<(PackId, u32)> {
        self.chunks.get(id)?.place
    }

    /// Returns the pack from which the next point would take a chunk.
    pub(super) fn pack_of(&self, id: &ChunkId) -> Option<PackId> {
        self.place_of(id).map(|(pack, _)| pack)
    }

    /// Returns the size that the store must report for a pack.
    pub(super) fn object_size(&self, pack: PackId) -> Option<u64> {
        Some(self.packs.get(&pack)?.object_size)
    }

    fn is_in(&self, pack: PackId, id: &ChunkId) -> bool {
        self.pack_of(id) == Some(pack)
    }

    pub(super) fn splice_of(&self, id: &ChunkId) -> Option<&[Slice]> {
        self.splices.get(id).map(|it| &**it)
    }

    fn blobs_of(&self, id: &ChunkId) -> Vec<ChunkId> {
        self.splice_of(id).unwrap_or_default().iter().map(|it| it.blob).collect()
    }

    /// Returns whether the packs have a chunk, with all its blobs if it is spliced.
    pub(super) fn has(&self, id: &ChunkId) -> bool {
        self.blobs_of(id).iter().chain([id]).all(|it| self.place_of(it).is_some())
    }

    /// If a spliced chunk ends in the middle of a blob, returns the offset in that blob at which it
    /// ends. Otherwise returns 0. For example, the result is 100 if the chunk's last slice ends
    /// after byte 100 of a blob of 500 bytes.
    pub(super) fn unfinished_blob(&self, id: &ChunkId) -> usize {
        match self.splice_of(id).and_then(<[_]>::last) {
            Some(last) if self.length_of(&last.blob).is_some_and(|length| last.end < length) => {
                last.end as usize
            }
            _ => 0,
        }
    }

    /// If a spliced chunk begins in the middle of a blob, returns the number of bytes from there to
    /// the end of the blob. Otherwise returns 0. For example, the result is 400 if the chunk's
    /// first slice begins after byte 100 of a blob of 500 bytes.
    pub(super) fn rest_of_blob(&self, id: &ChunkId) -> usize {
        let Some(first) = self.splice_of(id).and_then(<[_]>::first) else { return 0 };
        if first.start == 0 {
            return 0;
        }
        let Some(blob_length) = self.length_of(&first.blob) else { return 0 };
        blob_length.saturating_sub(first.start) as usize
    }

    /// Returns the length of a stored blob, without the extra byte that `Chunk::place` counts.
    fn length_of(&self, blob: &ChunkId) -> Option<u32> {
        self.place_of(blob).map(|(_, bytes)| bytes - 1)
    }

    /// Records that a chunk is being stored, perhaps not for the first time. It is stored as
    /// `splice`, or verbatim if that is `None`. Until its new pack is [added](Self::add_pack), no
    /// pack counts as having it.
    pub(super) fn begin_to_store(&mut self, id: ChunkId, splice: Option<Splice>) {
        let old_blobs = self.blobs_of(&id);
        let chunk = self.chunks.entry(id).or_default();
        let is_referenced = chunk.references > 0;
        if is_referenced {
            chunk.update_live_bytes(&mut self.packs, -1);
        }
        chunk.place = None;
        match splice {
            Some(splice) => self.splices.insert(id, splice),
            None => self.splices.remove(&id),
        };

        // Move the chunk's references from its old blobs to its new ones.
        if is_referenced {
            for blob in self.blobs_of(&id) {
                _ = self.refer(blob);
            }
            self.release(old_blobs);
        }
    }

    /// Adds a stored pack. If another pack already has one of its chunks, the chunk is assigned to
    /// the new pack from now on.
    pub(super) fn add_pack(&mut self, id: PackId, index: PackIndex) {
        self.packs.entry(id).or_default().object_size = index.object_size();

        // List each chunk with the size that it counts for (see `Chunk::place`), and its splice.
        let verbatim = index.chunks.into_iter().map(|(chunk, length)| (chunk, length + 1, None));
        let spliced = index.spliced.into_iter();
        let spliced =
            spliced.map(|(chunk, splice)| (chunk, size_in_index(&splice) as u32, Some(splice)));
        for (chunk_id, bytes, splice) in verbatim.chain(spliced) {
            // Detach the chunk from any pack that had it before.
            self.begin_to_store(chunk_id, splice);

            let pack = self.packs.entry(id).or_default();
            pack.chunks.push(chunk_id);
            pack.bytes += u64::from(bytes);

            let chunk = self.chunks.entry(chunk_id).or_default();
            chunk.place = Some((id, bytes));
            if chunk.references > 0 {
                chunk.update_live_bytes(&mut self.packs, 1);
            }
        }
        self.packs.entry(id).or_default().chunks.shrink_to_fit();
    }

    /// Moves the chunks of the pack `old` to `new`, a copy of it without the chunks that no point
    /// needs. The caller must then [remove](Self::remove_pack) the old pack.
    pub(super) fn replace_pack(&mut self, old: PackId, new: PackId, index: &PackIndex) {
        let Some(Pack { live, .. }) = self.packs.get(&old) else { return };

        // List each chunk with the size that it counts for (see `Chunk::place`).
        let verbatim = index.chunks.iter().map(|(id, length)| (*id, u64::from(length + 1)));
        let spliced = index.spliced.iter().map(|(id, it)| (*id, size_in_index(it) as u64));
        let mut pack = Pack { live: *live, object_size: index.object_size(), ..Pack::default() };
        for (id, bytes) in verbatim.chain(spliced) {
            pack.chunks.push(id);
            pack.bytes += bytes;
            let place = self.chunks.get_mut(&id).and_then(|it| it.place.as_mut());
            if let Some((pack_id, _)) = place
                && *pack_id == old
            {
                *pack_id = new;
            }
        }
        self.packs.insert(new, pack);
    }

    /// Forgets a chunk unless it is referenced. Returns whether it was unreferenced.
    pub(super) fn forget_unless_referenced(&mut self, id: &ChunkId) -> bool {
        let is_unreferenced = self.chunks.get(id).is_none_or(|it| it.references == 0);
        if is_unreferenced {
            self.chunks.remove(id);
            self.splices.remove(id);
        }
        is_unreferenced
    }

    /// Forgets a pack and the chunks that are assigned to it. None of those chunks may be
    /// referenced.
    pub(super) fn remove_pack(&mut self, pack: PackId) {
        for id in self.packs.remove(&pack).unwrap_or_default().chunks {
            if self.is_in(pack, &id) {
                self.chunks.remove(&id);
                self.splices.remove(&id);
            }
        }
    }

    /// Adds a reference to a chunk, and returns whether that is the chunk's first reference. After
    /// the first reference to a list, the caller must [enter](Self::enter) the list.
    pub(super) fn refer(&mut self, id: ChunkId) -> bool {
        let chunk = self.chunks.entry(id).or_default();
        chunk.references += 1;
        if chunk.references > 1 {
            return false;
        }

        // The chunk has become live, so it also holds a reference to each of its blobs.
        chunk.update_live_bytes(&mut self.packs, 1);
        let is_placed = chunk.place.is_some();
        for blob in self.blobs_of(&id) {
            _ = self.refer(blob);
        }

        let has_stored_splice = is_placed && self.splices.contains_key(&id);
        if has_stored_splice && !self.has(&id) {
            // The splice is still stored, but the pack of one of its blobs is gone. So the chunk
            // must be stored again.
            self.begin_to_store(id, None);
        }
        true
    }

    /// Remembers the content of a list. The caller must [refer](Self::refer) to each of its
    /// children.
    pub(super) fn enter(&mut self, id: ChunkId, list: Bytes) {
        self.lists.insert(id, list);
    }

    /// Sets the root of the latest point, and drops the references of the previous point's tree.
    pub(super) fn replace_root(&mut self, root: ChunkId) {
        if let Some(previous_root) = self.root.replace(root) {
            self.release(vec![previous_root]);
        }
    }

    /// Drops one reference to each of these chunks. A chunk that loses its last reference also
    /// releases its children and its blobs.
    fn release(&mut self, mut dropped: Vec<ChunkId>) {
        while let Some(id) = dropped.pop() {
            let chunk = self.chunks.get_mut(&id).expect("invariant: it is referenced");
            chunk.references -= 1;
            if chunk.references == 0 {
                chunk.update_live_bytes(&mut self.packs, -1);
                // Keep the record of a chunk that a pack has, because a later point may reuse it.
                if chunk.place.is_none() {
                    self.chunks.remove(&id);
                }
                dropped.extend(listed(&self.lists.remove(&id).unwrap_or_default()));
                dropped.extend(self.blobs_of(&id));
            }
        }
    }

    /// Drops all references, so that the next point visits its whole tree.
    pub(super) fn forget_references(&mut self) {
        self.root = None;
        self.lists = BTreeMap::new();
        for pack in self.packs.values_mut() {
            pack.live = 0;
        }
        self.chunks.retain(|_, chunk| {
            chunk.references = 0;
            chunk.place.is_some()
        });
        self.splices.retain(|id, _| self.chunks.contains_key(id));
    }

    /// Returns the packs that have no live chunk.
    pub(super) fn unused_packs(&self) -> Vec<PackId> {
        self.packs.iter().filter(|(_, pack)| pack.live == 0).map(|(id, _)| *id).collect()
    }

    /// Returns the packs that are worth repacking, each with its live chunks. A pack qualifies if
    /// it is more than half unused, or if it is one of enough small packs to merge. `pack_bytes` is
    /// the size of a full pack.
    pub(super) fn worth_repacking(&self, pack_bytes: u64) -> Vec<(PackId, Vec<ChunkId>)> {
        // Count the packs in each size class. The classes grow by a factor of `MERGE_FACTOR`: one
        // has the packs with 4 to 32 KiB of live chunks, the next those with 32 to 256 KiB, and so
        // on.
        let used = || self.packs.iter().filter(|(_, pack)| pack.live > 0);
        let class = |pack: &Pack| pack.live.ilog(MERGE_FACTOR as u64) as usize;
        let mut counts = [0; u64::BITS as usize];
        for (_, pack) in used() {
            counts[class(pack)] += 1;
        }

        let mut chunks = Vec::new();
        let mut budget = MAX_REPACKED * pack_bytes;
        for (id, pack) in used() {
            let is_small = pack.live < pack_bytes / MERGE_FACTOR as u64;
            let is_mergeable = is_small && counts[class(pack)] >= MERGE_FACTOR;
            let is_mostly_unused = 2 * pack.live < pack.bytes;
            if (is_mergeable || is_mostly_unused) && pack.live <= budget {
                budget -= pack.live;
                let is_live = |it: &ChunkId| self.is_in(*id, it) && self.chunks[it].references > 0;
                chunks.push((*id, pack.chunks.iter().copied().filter(is_live).collect()));
            }
        }
        chunks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: ChunkId = ChunkId([1; 32]);
    const BLOB: ChunkId = ChunkId([2; 32]);

    fn pack(number: u32) -> PackId {
        PackId { number, ..PackId::default() }
    }

    /// Has a blob in pack 0, and a chunk that is its middle in pack 1.
    fn with_spliced_chunk() -> Inventory {
        let mut inventory = Inventory::default();
        let spliced = vec![(CHUNK, [Slice { blob: BLOB, start: 10, end: 70 }].into())];
        inventory.add_pack(pack(0), PackIndex { chunks: vec![(BLOB, 99)], ..PackIndex::default() });
        inventory.add_pack(pack(1), PackIndex { spliced, ..PackIndex::default() });
        inventory
    }

    #[test]
    fn a_spliced_chunk_keeps_the_packs_of_its_blobs_in_use() {
        let mut inventory = with_spliced_chunk();
        assert_eq!((inventory.unfinished_blob(&CHUNK), inventory.rest_of_blob(&CHUNK)), (70, 89));
        inventory.refer(CHUNK);
        assert!(inventory.has(&CHUNK) && inventory.unused_packs().is_empty());
        inventory.release(vec![CHUNK]);
        assert_eq!(inventory.unused_packs(), [pack(0), pack(1)]);
    }

    #[test]
    fn a_chunk_whose_blob_is_gone_is_missing_and_is_not_repacked() {
        let mut inventory = with_spliced_chunk();
        inventory.remove_pack(pack(0));
        inventory.refer(CHUNK);
        assert!(!inventory.has(&CHUNK) && inventory.unused_packs() == [pack(1)]);
    }

    #[test]
    fn slices_that_a_failed_point_has_not_stored_are_forgotten() {
        let mut inventory = with_spliced_chunk();
        inventory.begin_to_store(CHUNK, Some([Slice { blob: BLOB, start: 0, end: 60 }].into()));
        inventory.forget_references();
        assert!(!inventory.has(&CHUNK) && inventory.splices.is_empty());
    }

    #[test]
    fn many_small_points_leave_few_packs_and_store_little_again() {
        let mut inventory = Inventory::default();
        let mut stored = 0;
        for number in 0..2000_u32 {
            let new = ChunkId(blake3::hash(&number.to_le_bytes()).into());
            assert!(inventory.refer(new));
            let again = inventory.worth_repacking(16 << 20).into_iter().flat_map(|it| it.1);
            let chunks = Vec::from_iter(again.chain([new]).map(|id| (id, 999)));
            stored += chunks.len();
            inventory.add_pack(pack(number), PackIndex { chunks, ..PackIndex::default() });
            for pack in inventory.unused_packs() {
                inventory.remove_pack(pack);
            }
        }
        assert_eq!(inventory.packs.values().map(|it| it.live).sum::<u64>(), 2000 * 1000);
        assert!(inventory.packs.len() <= 4 * MERGE_FACTOR && stored <= 4 * 2000, "{stored}");
    }
}
