//! A corrupted block has a stand-in exactly if the corruption has hit nothing but tails.

use super::*;
use crate::protocol::operation::raise_level;
use crate::{FeatureLevel, Refusal};

/// The names of the files, with the sizes of their tails.
const TAILS: [(&str, usize); 3] = [("small", 40), ("large", 30), ("tiny", 9)];

/// A chunk store that returns the corrupted bytes of one block, but only to a read of a range.
struct Disk {
    intact: MemoryChunkStore,
    block: ContentHash,
    corrupted: Bytes,
}

impl ChunkStore for Disk {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.intact.chunk(id).filter(|_| *id != self.block)
    }

    fn chunk_range(&self, id: &ContentHash, place: Range<usize>) -> Option<Bytes> {
        (*id == self.block).then(|| self.corrupted.slice(place))
    }

    fn has_chunk(&self, id: &ContentHash) -> bool {
        self.intact.has_chunk(id)
    }
}

fn tail_of(name: &str, size: usize) -> Vec<u8> {
    name.to_uppercase().bytes().cycle().take(size).collect()
}

/// Returns a store with an empty file, two small ones, and one with a piece and a tail.
fn store() -> Harness {
    let mut harness = Harness::new();
    harness.apply(raise_level(FeatureLevel::RECOVERY)).unwrap();
    harness.create(1 << 100, "empty", b"").unwrap();
    harness.create(2 << 100, "small", b"").unwrap();
    harness.create(3 << 100, "large", &pattern(20_000, 1)).unwrap();
    harness.create(4 << 100, "tiny", b"").unwrap();
    for (name, size) in TAILS {
        harness.append(name, &tail_of(name, size)).unwrap();
    }
    harness
}

/// Restores a snapshot in which `stand_in` replaces the block on `disk`.
fn restored_with(stand_in: &Bytes, chunks: &[(ContentHash, Bytes)], disk: Disk) -> FileStore {
    let block = disk.block;
    disk.intact.chunks.borrow_mut().extend(chunks.iter().cloned());
    let mut empty = FileStore::default();
    empty.set_chunk_store(Box::new(disk));

    let mut restore = empty.restore();
    for (id, chunk) in chunks {
        restore.feed(*id, if *id == block { stand_in } else { chunk }).unwrap();
    }
    restore.finish(100).unwrap()
}

#[test]
fn corruption_of_a_tail_costs_only_its_file() {
    let original = store();
    let chunks = chunks(original.store.freeze());
    let (block, intact) = chunks[1].clone();
    let places = TAILS.map(|(name, size)| {
        let start = intact.windows(size).position(|it| it == tail_of(name, size)).unwrap();
        start..start + size
    });

    for start in 0..intact.len() - 1 {
        let mut corrupted = intact.to_vec();
        corrupted[start] ^= 0x01;
        corrupted[start + 1] ^= 0x40;
        let hit = places.iter().position(|it| it.contains(&start) && it.contains(&(start + 1)));

        let stand_in = stand_in_for_block(block, &corrupted).map(Bytes::from);
        assert_eq!(stand_in.is_some(), hit.is_some(), "at {start}");
        let Some(stand_in) = stand_in else { continue };

        let disk = Disk { intact: MemoryChunkStore::default(), block, corrupted: corrupted.into() };
        let mut restored = Harness::new();
        restored.store = restored_with(&stand_in, &chunks, disk);
        for (number, (name, _)) in TAILS.into_iter().enumerate() {
            assert_eq!(restored.stat(name), original.stat(name));
            if hit == Some(number) {
                assert!(matches!(restored.cat(name), Err(Refusal::Corrupted { .. })));
            } else {
                assert_eq!(restored.cat(name), original.cat(name));
            }
        }
    }
}
