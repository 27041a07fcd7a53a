//! These tests check snapshots that are trees of chunk lists: what is written for them, and when
//! their chunks are dropped.

use super::snapshots::{chunk, extend, put, snapshot};
use super::*;
use crate::disk::bytes_written;
use crate::lists::list_id;
use crate::segments::packs::RELEASE_STEP;

fn put_list(log: &mut Log, ids: &[ChunkId]) -> ChunkId {
    let list: Bytes = ids.iter().flat_map(|id| id.0).collect();
    log.put_chunk(list_id(&list), list.clone());
    list_id(&list)
}

/// Puts lists of these chunks, and a list of the lists, which it returns.
pub(super) fn put_tree(log: &mut Log, lists: &[&[&str]]) -> ChunkId {
    let ids = |texts: &[&str]| texts.iter().map(|text| chunk(text).0).collect::<Vec<_>>();
    let lists: Vec<_> = lists.iter().map(|texts| put_list(log, &ids(texts))).collect();
    put_list(log, &lists)
}

fn save(log: &mut Log, chunks: &[ChunkId]) {
    log.flush(ms(0));
    log.save_snapshot(Snapshot { chunks: chunks.into(), ..snapshot(1, 1, &[]) }, true);
}

/// Appends an entry, and puts its payload as a chunk.
fn put_from_log(log: &mut Log, text: &str) -> ChunkId {
    let index = log.log.last.index;
    log.append(index.next(), entries(1, &[text]));
    let entries = log.read(index, index.next(), u64::MAX);
    let Payload::Command(bytes) = &entries.last().unwrap().payload else { panic!("a command") };
    log.put_chunk(chunk(text).0, bytes.clone());
    chunk(text).0
}

const CONTENT: &str = "the content of a file, which is long enough to stay in the log";

/// Returns a log whose snapshot has this many lists of 100 chunks, and the top of that tree.
fn with_lists(count: usize) -> (Log, Vec<ChunkId>) {
    let options = Options { segment_bytes: 1 << 20, ..Options::default() };
    let mut log = new_log_with(&PersistentState::default(), options);
    let mut lists = Vec::new();
    for list in 0..count {
        let texts = (0..100).map(|number| format!("{list:030} {number:030}"));
        let ids: Vec<_> = texts.map(|text| put_from_log(&mut log, &text)).collect();
        lists.push(put_list(&mut log, &ids));
    }
    let top = put_list(&mut log, &lists);
    save(&mut log, &[top]);
    log.flush(ms(0));
    (log, vec![top])
}

#[test]
fn snapshot_writes_nothing_about_unchanged_lists() {
    let written = |lists| {
        let (mut log, mut chunks) = with_lists(lists);
        chunks.push(put_from_log(&mut log, CONTENT));
        save(&mut log, &chunks);
        let bytes = bytes_written(&log.queue);
        log.flush(ms(0));
        assert_eq!(reopened(&log).unwrap().verify_chunks(), Ok(()));
        bytes
    };
    assert_eq!(written(30), written(1));
}

#[test]
fn chunks_of_a_large_tree_are_dropped_in_steps() {
    let (mut log, _) = with_lists(3 * RELEASE_STEP / 100);
    for _ in 0..2 {
        save(&mut log, &[]);
    }
    log.sync(ms(0));
    let mut steps = 0;
    let mut now = ms(0);
    while log.chunk_count() > 0 {
        let before = log.chunk_count();
        assert!(log.deadline().is_some_and(|moment| moment <= log.release_at));
        now = log.release_at.max(now);
        // Only the first of these takes a step.
        for _ in 0..3 {
            log.sync(now);
        }
        assert!((1..=RELEASE_STEP).contains(&(before - log.chunk_count())));
        steps += 1;
    }
    assert!(steps >= 2, "{steps}");
}

#[test]
fn chunk_is_kept_while_any_list_has_it() {
    let mut log = new_log();
    extend(&mut log, 1);
    for text in ["hold", "deck", "crew"] {
        _ = put(&mut log, text);
    }
    let first = put_tree(&mut log, &[&["hold", "deck"], &["crew", "hold"]]);
    save(&mut log, &[first]);
    log.flush(ms(0));
    let mut log = reopened(&log).unwrap();
    let second = put_tree(&mut log, &[&["crew", "hold"]]);
    for has_deck in [true, false] {
        save(&mut log, &[second]);
        log.flush(ms(0));
        let has = ["hold", "deck", "crew"].map(|text| log.chunk(&chunk(text).0).is_some());
        assert_eq!((has, log.has_chunk(&first)), ([true, has_deck, true], has_deck));
    }
}

/// The first record of the list states a place that is gone.
#[test]
fn list_that_is_put_again_states_the_new_places() {
    for in_flight in [false, true] {
        let mut log =
            new_log_with(&PersistentState::default(), Options { pack_bytes: 1024, ..SMALL });
        put(&mut log, &"keeps the pack ".repeat(40));
        let keeper = chunk(&"keeps the pack ".repeat(40)).0;
        let content = put_from_log(&mut log, CONTENT);
        extend(&mut log, 9);
        put_list(&mut log, &[content]);
        log.disk.mode = if in_flight { DiskMode::Hold } else { DiskMode::Finish };
        log.sync(ms(0));
        log.discard_chunks([keeper].into());
        put_from_log(&mut log, CONTENT);
        let list = put_list(&mut log, &[content]);
        log.disk.mode = DiskMode::Finish;
        log.flush(ms(0));
        log.save_snapshot(Snapshot { chunks: [keeper, list].into(), ..snapshot(11, 1, &[]) }, true);
        log.compact(Index(11));
        extend(&mut log, 9);
        assert!(!log.disk.files.contains_key(&FileId::Log(1)));
        assert_eq!(reopened(&log).unwrap().verify_chunks(), Ok(()));
    }
}

/// Whatever bit of a list is flipped, that is noticed, and no file that it refers to is removed.
#[test]
fn corrupted_list_is_noticed_and_loses_no_file() {
    let mut log = new_log();
    let content = put_from_log(&mut log, &CONTENT.repeat(3));
    let list = put_list(&mut log, &[content]);
    extend(&mut log, 9);
    log.save_snapshot(Snapshot { chunks: [list].into(), ..snapshot(10, 1, &[]) }, true);
    log.compact(Index(10));
    extend(&mut log, 9);
    assert!(!log.is_list_corrupted(&list) && log.packs.kept_segments().count() == 1);
    let pack = FileId::Pack(1);
    let files = log.disk.files().unwrap();
    for bit in 0..record::size(32 + 48) * 8 {
        log.disk.files.get_mut(&pack).unwrap()[bit / 8] ^= 1 << (bit % 8);
        assert!(log.is_list_corrupted(&list));
        let mut again = reopened(&log).unwrap();
        again.flush(ms(0));
        let lost = StorageError::ChunkLost { chunk: list, unreadable: Some((pack, 0)) };
        assert_eq!(again.verify_chunks(), Err(lost));
        assert!(files.iter().all(|file| *file == pack || again.disk.files.contains_key(file)));
        log.disk.files.get_mut(&pack).unwrap()[bit / 8] ^= 1 << (bit % 8);
    }
    // A running server still has it in memory.
    log.disk.files.get_mut(&pack).unwrap()[60] ^= 1;
    log.replace_chunk(list, log.chunk(&list).unwrap());
    log.flush(ms(0));
    assert_eq!(reopened(&log).unwrap().verify_chunks(), Ok(()));
}

/// The list says that the chunk is not in the log.
#[test]
fn missing_chunk_of_a_list_goes_to_a_pack() {
    let mut log = new_log();
    let list = put_list(&mut log, &[chunk(CONTENT).0]);
    log.flush(ms(0));
    put_from_log(&mut log, CONTENT);
    save(&mut log, &[list]);
    log.flush(ms(0));
    assert_eq!(reopened(&log).unwrap().verify_chunks(), Ok(()));
}
