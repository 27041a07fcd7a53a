//! What copies share is handed out once, and is shared again after a restore.

use super::*;
use crate::content::Content;
use crate::content::pieces::RUN_PIECES;
use crate::tables::file::File;
use crate::testing::objects::{complete, copy, label, typed};

/// How many parts the original has, each of which is a piece.
const PARTS: u32 = RUN_PIECES as u32 + 20;
const COPIES: u128 = 12;

/// Returns a store with a file and its copies, of which some were appended to and some have other
/// attributes, and with an upload whose parts are copied from the end of the file.
fn with_copies() -> (Harness, MemoryChunkStore) {
    let mut harness = Harness::with_attributes();
    let chunk_store = MemoryChunkStore::default();
    harness.store.set_chunk_store(Box::new(chunk_store.clone()));
    let upload = harness.begin("original");
    for number in 1..=PARTS {
        harness.part(&upload, number, 0, &number.to_le_bytes()).unwrap();
    }
    harness.run_timed(complete(&upload, 1..=PARTS), b"").unwrap();
    let upload = harness.begin("open");
    for number in 0..COPIES {
        let name = format!("copy {number}");
        let attributes = (number % 3 == 1).then(|| typed(&format!("text/x-{number}")));
        harness
            .run_timed(copy("original", number << 64 | 1 << 32, &name, attributes), b"")
            .unwrap();
        if number % 3 == 2 {
            harness
                .run_timed(crate::testing::append(&name), &pattern(20_000, number as usize))
                .unwrap();
        }
        let upload = upload.clone();
        let file = "original".to_owned();
        let range = Some(u64::from(PARTS - 10) * 4..u64::from(PARTS) * 4 - number as u64 % 2 * 4);
        let part = Command::CopyPart { upload, label: label(number as u32 + 1), file, range };
        harness.run_timed(part, b"").unwrap();
    }
    (harness, chunk_store)
}

/// Counts the allocations of runs, of the pieces in no run, and of layouts.
fn allocations(store: &FileStore) -> [usize; 3] {
    let files = || store.files.catalogue.iter().map(|(_, file)| file);
    let parts = store.files.multiparts.iter().flat_map(|(_, upload)| upload.parts.values());
    let contents: Vec<&Content> =
        files().map(File::content).chain(parts.map(|part| &part.content)).collect();
    let runs: BTreeSet<_> = contents.iter().filter_map(|it| it.run(0)).map(Rc::as_ptr).collect();
    let rest = contents.iter().flat_map(|it| it.pieces_from(it.run(0).map_or(0, |_| RUN_PIECES)));
    let pieces: BTreeSet<_> = rest.map(|piece| Rc::as_ptr(&piece)).collect();
    let layouts = files().map(|file| file.attributes.encoded().1).filter(|it| !it.is_empty());
    [runs.len(), pieces.len(), layouts.map(<[u8]>::as_ptr).collect::<BTreeSet<_>>().len()]
}

#[test]
fn restored_copies_share_as_much_as_before() {
    let (mut harness, chunk_store) = with_copies();
    chunk_store.take_snapshot(&mut harness.store);
    let before = allocations(&harness.store);
    let digest = harness.store.digest();
    assert_eq!(before[..2], [1, 20 + COPIES as usize / 3]);
    let chunks = chunk_store.snapshot.borrow().clone();
    harness.store = chunk_store.restored(&harness.store, harness.log.len() as u64);
    assert_eq!((allocations(&harness.store), harness.store.digest()), (before, digest));
    chunk_store.take_snapshot(&mut harness.store);
    assert!(*chunk_store.snapshot.borrow() == chunks, "its snapshot is another one");

    let original = harness.cat("original").unwrap();
    harness.append("copy 0", &pattern(20_000, 99)).unwrap();
    assert!(harness.cat("copy 0").unwrap() == [&original[..], &pattern(20_000, 99)].concat());
    assert!(harness.cat("copy 3").unwrap() == original, "an append has changed another copy");
}

#[test]
fn shared_pieces_are_handed_out_once() {
    let (harness, _) = with_copies();
    let mut frozen = harness.store.freeze_with_lists(64, lists::list_id);
    let chunks: Vec<_> = std::iter::from_fn(|| frozen.next_chunk()).collect();
    let with_bytes = chunks.iter().filter_map(|(_, bytes)| bytes.as_ref());
    assert_eq!(with_bytes.filter(|bytes| bytes.len() == 4).count(), PARTS as usize);
}

#[test]
fn shared_runs_are_visited_once() {
    let (harness, _) = with_copies();
    let mut frozen = harness.store.freeze_with_lists(4, lists::list_id);
    let mut count = 0;
    let first = ContentHash::from(blake3::hash(&1_u32.to_le_bytes()));
    while let Some((id, _)) = frozen.next_chunk() {
        count += usize::from(id == first);
    }
    assert_eq!(count, 1);
}
