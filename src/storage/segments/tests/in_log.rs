//! A snapshot refers to chunks that are in the log already, instead of writing them again. These
//! tests check that such chunks stay readable when the log is compacted.

use super::snapshots::{chunk, put, snapshot};
use super::*;

/// Payloads that each fill most of a segment.
const TEXTS: [&str; 4] = [
    "the first of the chunks that stand in the log, where they were when they were written to it; \
     no pack has any of its bytes",
    "the second of these chunks, of which nothing is in a pack either, however often a snapshot \
     has its name on its list",
    "the third, in a segment of its own like the others: what comes behind it is too long for the \
     same segment",
    "the fourth and last, which is there to show that others come behind the third, and it is as \
     long as they are",
];

/// A log with these texts as its first entries, and a snapshot of them.
fn with_texts() -> Log {
    let mut log = new_log();
    for (index, text) in (1..).zip(TEXTS) {
        log.append(Index(index), entries(1, &[text]));
    }
    log.flush(ms(0));
    put_payload_chunks(&mut log);
    log.save_snapshot(snapshot(4, 1, &TEXTS), true);
    log.flush(ms(0));
    log
}

fn put_payload_chunks(log: &mut Log) {
    for entry in log.read(Index(0), Index(4), u64::MAX).iter() {
        let Payload::Command(bytes) = &entry.payload else { panic!("a command") };
        log.put_chunk(ChunkId(*blake3::hash(bytes).as_bytes()), bytes.clone());
    }
}

fn append_and_compact(log: &mut Log, count: u64) {
    for _ in 0..count {
        let next = log.log.last.index.next();
        log.append(next, entries(1, &["something else that takes some room in the log, and goes"]));
        log.flush(ms(0));
    }
    log.compact(Index(4));
    log.flush(ms(0));
}

fn files(log: &Log) -> Vec<String> {
    log.disk.files.keys().map(FileId::to_string).collect()
}

/// Returns the segment that contains a text, and its offset there.
fn find_text(log: &Log, text: &str) -> Option<(FileId, usize)> {
    log.disk.files.iter().find_map(|(file, bytes)| {
        let at = bytes.windows(text.len()).position(|it| it == text.as_bytes())?;
        matches!(file, FileId::Log(_)).then_some((*file, at))
    })
}

fn is_whole(log: &Log, texts: &[&str]) -> bool {
    texts.iter().all(|text| log.chunk(&chunk(text).0).is_some_and(|bytes| bytes == text.as_bytes()))
}

#[test]
fn chunk_in_log_outlives_log_compaction() {
    let mut log = with_texts();
    assert!(log.disk.files.keys().all(|file| matches!(file, FileId::Log(_))), "no pack");
    let (first, _) = find_text(&log, TEXTS[0]).unwrap();
    append_and_compact(&mut log, 10);
    let needed = log.segments.numbers();
    assert!(needed.into_iter().all(|number| FileId::Log(number) > first), "only for its chunk");
    let mut again = reopened(&log).unwrap();
    for log in [&log, &again] {
        assert!(is_whole(log, &TEXTS));
        assert_eq!(find_text(log, TEXTS[0]).map(|(file, _)| file), Some(first), "{:?}", files(log));
    }
    again.flush(ms(0));
    assert!(is_whole(&reopened(&again).unwrap(), &TEXTS), "another start later");
    // Later snapshots have only one of them.
    for (index, texts) in [(8, &TEXTS[2..3]), (9, &TEXTS[2..3]), (10, &TEXTS[2..3])] {
        again.save_snapshot(snapshot(index, 1, texts), true);
        again.flush(ms(0));
    }
    let again = reopened(&again).unwrap();
    assert!(is_whole(&again, &TEXTS[2..3]) && !is_whole(&again, &TEXTS[3..]));
    let found = TEXTS.map(|text| find_text(&again, text).is_some());
    assert_eq!(found, [false, false, true, false], "{:?}", files(&again));
}

/// If little of a segment is still needed, that is moved to a pack.
#[test]
fn last_chunks_of_segment_move_to_pack() {
    let mut log = new_log();
    let filler = "nothing that anybody wants to keep for ever ".repeat(3);
    let wanted = "the only part of this segment that is kept";
    log.append(Index(1), entries(1, &[wanted, &filler]));
    log.flush(ms(0));
    let entry = log.read(Index(0), Index(1), u64::MAX);
    let Some(Payload::Command(bytes)) = entry.last().map(|entry| entry.payload.clone()) else {
        panic!("a command")
    };
    log.put_chunk(chunk(wanted).0, bytes);
    log.save_snapshot(snapshot(2, 1, &[wanted]), true);
    assert!(find_text(&log, wanted).is_some());
    compact_and_append(&mut log);
    assert_eq!(find_text(&log, wanted), None, "{:?}", files(&log));
    assert!(files(&log).contains(&"00000001.pack".to_owned()), "{:?}", files(&log));
    assert!(is_whole(&log, &[wanted]) && is_whole(&reopened(&log).unwrap(), &[wanted]));
}

fn compact_and_append(log: &mut Log) {
    log.compact(Index(2));
    for _ in 0..8 {
        let next = log.log.last.index.next();
        log.append(
            next,
            entries(1, &["something else that takes some room in the log, and stays"]),
        );
        log.flush(ms(0));
    }
}

/// Until its record is durable, a chunk is read from memory.
#[test]
fn a_chunk_can_be_read_before_its_record_is_durable() {
    let mut log = new_log();
    log.disk.mode = DiskMode::Hold;
    for (index, text) in (1..).zip(TEXTS) {
        log.append(Index(index), entries(1, &[text]));
    }
    log.sync(ms(0));
    put_payload_chunks(&mut log);
    assert!(is_whole(&log, &TEXTS));
    log.disk.mode = DiskMode::Finish;
    log.flush(ms(0));
    assert!(log.packs.is_on_disk() && is_whole(&log, &TEXTS));
}

#[test]
fn corrupted_chunk_in_retained_segment_is_detected() {
    let mut log = with_texts();
    append_and_compact(&mut log, 10);
    let (first, at) = find_text(&log, TEXTS[0]).unwrap();
    log.disk.files.get_mut(&first).unwrap()[at + 5] ^= 1;
    let lost =
        StorageError::ChunkLost { chunk: chunk(TEXTS[0]).0, unreadable: Some((first, at as u64)) };
    let again = reopened(&log).unwrap();
    assert!(!is_whole(&again, &TEXTS[..1]), "no wrong bytes");
    assert_eq!(again.verify_chunks(), Err(lost.clone()));
    log.disk.files.remove(&first);
    let again = reopened(&log).unwrap();
    assert!(again.chunk(&chunk(TEXTS[0]).0).is_none());
    assert_eq!(again.verify_chunks(), Err(lost), "not that no pack holds it");
}

/// The log needs nothing of such a segment, not even its header.
#[test]
fn log_opens_without_unreadable_retained_segment() {
    let mut log = with_texts();
    append_and_compact(&mut log, 10);
    log.disk.unreadable = find_text(&log, TEXTS[0]).map(|(first, _)| first);
    let again = reopened(&log).unwrap();
    assert!(!is_whole(&again, &TEXTS[..1]) && is_whole(&again, &TEXTS[1..]));
    log.disk.unreadable = log.segments.numbers().last().copied().map(FileId::Log);
    assert!(matches!(reopened(&log).err(), Some(StorageError::ReadFailed(_))));
}

/// A chunk that is put with bytes of its own is written, unless it is already stored.
#[test]
fn chunk_in_log_is_not_written_again() {
    let mut log = with_texts();
    let before = log.packs.last_put();
    assert_eq!(put(&mut log, TEXTS[1]), before);
    assert!(put(&mut log, "another") > before);
}
