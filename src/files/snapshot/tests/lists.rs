//! Snapshots with lists stand for the same chunks as those without, and cost what has changed.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::*;
use crate::content::pieces::RUN_PIECES;
use crate::protocol::operation::raise_level;
use crate::store::FileStoreExt;
use crate::{BatchPart, FeatureLevel, FileName, Multipart, PartLabel};

/// A chunk store that keeps only what its snapshot reaches.
struct Disk {
    length: usize,
    chunks: MemoryChunkStore,
    lists: RefCell<BTreeMap<ContentHash, Vec<ContentHash>>>,
}

/// The cost of a snapshot.
#[derive(Debug, Default)]
struct Cost {
    /// How many chunks and lists were handed out.
    handed_out: usize,
    /// The size of those that are new.
    written: usize,
}

pub(super) fn list_id(list: &[u8]) -> ContentHash {
    let mut id = *blake3::hash(list).as_bytes();
    id[24..].fill(0);
    ContentHash(id)
}

fn with_disk(length: usize) -> (Harness, Disk) {
    let mut harness = Harness::new();
    let chunks = MemoryChunkStore::default();
    harness.apply(raise_level(FeatureLevel::NEWEST)).unwrap();
    harness.store.set_chunk_store(Box::new(chunks.clone()));
    (harness, Disk { length, chunks, lists: RefCell::default() })
}

impl Disk {
    fn take_snapshot(&self, store: &mut FileStore) -> Cost {
        let frozen = store.freeze_with_lists(self.length, list_id);
        self.save(frozen, store)
    }

    fn save(&self, mut frozen: FrozenStore, store: &mut FileStore) -> Cost {
        let mut top = Vec::new();
        let mut cost = Cost::default();
        while let Some((id, bytes)) = frozen.next_chunk() {
            cost.handed_out += 1;
            if let Some(bytes) = bytes {
                let is_new = if id == list_id(&bytes) {
                    let listed = top.split_off(top.len() - bytes.len() / 32);
                    assert!(listed.iter().flat_map(|id: &ContentHash| &id.0).eq(&bytes));
                    self.lists.borrow_mut().insert(id, listed).is_none()
                } else {
                    self.chunks.chunks.borrow_mut().insert(id, bytes.clone()).is_none()
                };
                cost.written += if is_new { bytes.len() } else { 0 };
            }
            top.push(id);
        }
        let mut flat = Vec::new();
        let mut reached = BTreeSet::new();
        while let Some(id) = top.pop() {
            reached.insert(id);
            match self.lists.borrow().get(&id) {
                Some(listed) => top.extend(listed),
                None => flat.push(id),
            }
        }
        flat.reverse();
        assert!(flat.iter().all(|id| self.chunks.has_chunk(id)), "it names what was dropped");
        *self.chunks.snapshot.borrow_mut() = flat;
        frozen.mark_durable();
        while store.evict_next_block() {}
        self.lists.borrow_mut().retain(|id, _| reached.contains(id));
        self.chunks.chunks.borrow_mut().retain(|id, _| reached.contains(id));
        cost
    }

    /// Checks that the snapshot is that of this store, and the same as one that builds on no other.
    fn check(&self, store: &FileStore) {
        let saved = self.chunks.snapshot.borrow().clone();
        let lists = self.lists.borrow().clone();
        let mut restored = self.chunks.restored(store, 1 << 40);
        assert_eq!(
            (restored.state_hash(), restored.digest()),
            (store.state_hash(), store.digest())
        );
        if restored.size().0 >= self.length.pow(2) as u64 {
            assert_eq!(self.take_snapshot(&mut restored).written, 0);
            assert_eq!((&saved, &lists), (&*self.chunks.snapshot.borrow(), &*self.lists.borrow()));
        }
    }

    fn add_hollow_file(&self, store: &mut FileStore, number: u128, pieces: usize) {
        let bytes = (0..pieces).map(|piece| Bytes::from(format!("{number} {piece}")));
        let chunks: BTreeMap<_, _> = bytes.map(|it| (blake3::hash(&it).into(), it)).collect();
        let name = format!("hollow/{number}");
        let ids = chunks.keys().copied().collect::<Vec<_>>();
        store.add_hollow_file(uuid(number), FileName::new(&name).unwrap(), &ids);
        self.chunks.chunks.borrow_mut().extend(chunks);
    }
}

#[test]
fn replacing_a_small_file_costs_little_however_many_there_are() {
    const FILES: usize = 30_000;
    let (mut harness, disk) = with_disk(64);
    create_files(&mut harness, FILES, 100);
    let first = disk.take_snapshot(&mut harness.store);
    let mut sum = Cost::default();
    for number in 0..20 {
        let name = format!("file/{}", number * 1499);
        harness.delete(&name).unwrap();
        harness.create(1 + number, &name, b"new").unwrap();
        let cost = disk.take_snapshot(&mut harness.store);
        sum.handed_out += cost.handed_out;
        sum.written += cost.written;
    }
    assert!(sum.handed_out / 20 < first.handed_out / 5, "{sum:?} after {first:?}");
    // Each has the last block, the session and the lists above them, too.
    assert!(sum.written / 20 < 30 << 10, "{sum:?}");
    disk.check(&harness.store);

    let mut before = disk.chunks.chunks.borrow().clone();
    for number in 0..100 {
        drop(harness.delete(&format!("file/{}", 1 + number * 293)));
    }
    disk.take_snapshot(&mut harness.store);
    let mut new = disk.chunks.chunks.borrow().clone();
    new.retain(|id, _| before.remove(id).is_none());
    let blocks: usize = new.values().map(Bytes::len).sum();
    assert!(blocks / 100 < 12 << 10, "{blocks} bytes of blocks for 100 files");
}

#[test]
fn appending_to_a_large_file_does_not_visit_its_pieces() {
    let (mut harness, disk) = with_disk(64);
    disk.add_hollow_file(&mut harness.store, 1, 50 * RUN_PIECES + 10);
    assert!(disk.take_snapshot(&mut harness.store).handed_out > 50 * RUN_PIECES);
    harness.append("hollow/1", &pattern(20_000, 1)).unwrap();
    let cost = disk.take_snapshot(&mut harness.store);
    assert!(cost.handed_out < 80 && cost.written < 25_000, "{cost:?}");
    disk.check(&harness.store);
}

#[test]
fn a_new_part_does_not_visit_the_others() {
    let (mut harness, disk) = with_disk(8);
    let upload = Multipart::new("joined", uuid(2));
    let begin = Command::BeginMultipart { upload: upload.clone(), attributes: Box::default() };
    harness.run(begin, b"").unwrap();
    let put = |harness: &mut Harness, number: u32, seed| {
        let upload = upload.clone();
        let label = PartLabel::new(number, "etag");
        let part = Command::PutPart { upload, label, at: 0, size: 100, staged: None };
        harness.run(part, &pattern(100, seed)).unwrap();
    };
    create_files(&mut harness, 64, 1);
    for number in 1..=4000 {
        put(&mut harness, number, number as usize);
    }
    assert!(disk.take_snapshot(&mut harness.store).handed_out > 4000);
    for (number, seed) in [(4001, 1), (2000, 7)] {
        put(&mut harness, number, seed);
        let cost = disk.take_snapshot(&mut harness.store);
        assert!(cost.handed_out < 1500, "{cost:?}");
        disk.check(&harness.store);
    }
}

#[test]
fn raising_the_level_does_not_write_the_files_again() {
    let mut harness = Harness::new();
    let chunks = MemoryChunkStore::default();
    harness.store.set_chunk_store(Box::new(chunks.clone()));
    let disk = Disk { length: 64, chunks, lists: RefCell::default() };
    create_files(&mut harness, 3000, 1000);
    disk.take_snapshot(&mut harness.store);
    assert!(disk.lists.borrow().is_empty(), "an older server would not know them");
    harness.apply(raise_level(FeatureLevel::NEWEST)).unwrap();
    let cost = disk.take_snapshot(&mut harness.store);
    assert!(cost.written < 100_000 && !disk.lists.borrow().is_empty(), "{cost:?}");
    assert_eq!(disk.chunks.restored(&harness.store, 9999).digest(), harness.store.digest());
}

/// More than are recorded, before a snapshot and while it is taken.
#[test]
fn no_change_is_missed_if_there_are_very_many() {
    let (mut harness, disk) = with_disk(8);
    create_files(&mut harness, 3000, 1);
    disk.take_snapshot(&mut harness.store);
    let change_all = |harness: &mut Harness, from: usize| {
        for number in (from..3000).chain(from..3000) {
            harness.append(&format!("file/{number}"), b"more").unwrap();
        }
    };
    change_all(&mut harness, 100);
    let frozen = harness.store.freeze_with_lists(8, list_id);
    change_all(&mut harness, 200);
    disk.save(frozen, &mut harness.store);
    disk.take_snapshot(&mut harness.store);
    disk.check(&harness.store);
}

proptest! {
    #![proptest_config(cases(48))]

    /// Files change between snapshots and while they are taken, and some snapshots are given up.
    #[test]
    fn snapshot_that_builds_on_another_equals_one_that_does_not(
        length in 2..6_usize,
        steps in prop::collection::vec((0..10_u8, 0..120_usize), 1..80),
    ) {
        let (mut harness, disk) = with_disk(length);
        create_files(&mut harness, 120, 10);
        let mut frozen = None;
        for (count, (action, number)) in (1_u128..).zip(steps) {
            let name = format!("file/{number}");
            match action {
                0 | 1 => drop(harness.delete(&name)),
                2 => drop(harness.create(count << 90 | 1, &name, &pattern(number * 200, 1))),
                3 => drop(harness.append(&name, &pattern(number * 200, 2))),
                4 => drop(harness.rename(&name, &format!("file/{}", number / 2))),
                5 => {
                    let delete = |file| BatchPart { command: Command::Delete { file }, bytes: 0 };
                    let parts = [name, "none".to_owned()].map(delete).into();
                    let undone = harness.run(Command::Batch { parts }, b"");
                    prop_assert!(undone.is_err());
                }
                6 | 7 => frozen = Some(harness.store.freeze_with_lists(length, list_id)),
                _ => drop(frozen.take().map(|frozen| disk.save(frozen, &mut harness.store))),
            }
        }
        drop(frozen);
        disk.take_snapshot(&mut harness.store);
        disk.check(&harness.store);
    }
}
