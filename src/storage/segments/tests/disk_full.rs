//! These tests check how the segment log uses its reserve and frees space on a disk that is full,
//! or nearly so.

use super::snapshots::{chunk, extend, put, save, snapshot};
use super::*;

fn segments(log: &Log) -> Vec<u64> {
    let sizes = log.disk.files.iter().filter(|(file, _)| matches!(file, FileId::Log(_)));
    sizes.map(|(_, bytes)| bytes.len() as u64).collect()
}

/// A log that has filled its disk, except for this many bytes.
fn filled(left: u64) -> Log {
    let mut log = new_log();
    extend(&mut log, 20);
    assert!(segments(&log).len() > 5);
    log.disk.room = Some(log.disk.bytes_after(&[]) + left);
    log
}

/// A snapshot frees everything that the log has filled, even if there is no space left for a whole
/// segment or pack. If it has many chunks, its record is larger than a segment.
#[test]
fn snapshot_frees_disk_filled_by_log() {
    let small = (RESERVE..RESERVE + 3 * SMALL.segment_bytes).step_by(8).map(|left| (left, 1));
    for (left, chunks) in small.chain([(2 * RESERVE, 10)]) {
        let mut log = filled(left);
        let chunks = vec!["hold"; chunks];
        let before = log.disk.bytes_after(&[]);
        save(&mut log, 20, &chunks);
        log.compact(Index(20));
        log.flush(ms(0));
        assert!(!log.is_full() && log.durable.write == log.written, "with {left} bytes left");
        log.flush(ms(1));
        assert!(
            log.disk.bytes_after(&[]) < before / 2,
            "with {left} bytes left: {:?}",
            segments(&log)
        );
        let mut again = reopened(&log).unwrap();
        assert_eq!(again.snapshot(), Some(snapshot(20, 1, &chunks)));
        assert_eq!(again.chunk(&chunk("hold").0), Some(chunk("hold").1));
        extend(&mut again, 9);
        assert!(segments(&again).contains(&SMALL.segment_bytes), "whole ones again");
        assert_eq!(state(&reopened(&again).unwrap()), state(&again));
    }
}

/// Entries that free no space wait for some, and leave the reserve alone. With a snapshot after
/// them, they are written to short segments, each as long as its header states.
#[test]
fn entries_do_not_use_reserve_on_their_own() {
    let mut log = filled(RESERVE + 100);
    for index in 21..24 {
        log.append(Index(index), entries(1, &["a line"]));
        log.flush(ms(0));
    }
    assert!(log.is_full());
    let before = segments(&log).len();
    log.save_snapshot(snapshot(20, 1, &[]), true);
    log.flush(ms(1));
    assert!(!log.is_full() && log.durable.last == Index(23));
    assert!(segments(&log)[before..].iter().all(|bytes| *bytes < SMALL.segment_bytes));
    log.disk.room = None;
    let again = reopened(&log).unwrap();
    assert_eq!(state(&again), state(&log));
    assert_eq!(again.sizes().log_bytes, segments(&log).iter().sum::<u64>());
}

/// A deletion is an entry like any other. It may use the reserve, together with what waits before
/// it, but leaves some of it to the snapshot without which it frees no space.
#[test]
fn entries_that_free_space_may_use_reserve() {
    let mut log = filled(RESERVE + 100);
    assert!(!log.use_reserve(), "nothing waits");
    // Without letting time pass, so that no sync mark is due.
    let sync = |log: &mut Log| {
        log.sync(ms(0));
        log.durable(ms(0)).unwrap();
    };
    let mut last = 20;
    for times in 0.. {
        while !log.is_full() {
            last += 1;
            log.append(Index(last), entries(1, &["a line"]));
            sync(&mut log);
        }
        assert!(log.durable.last < Index(last));
        assert!(log.use_reserve() && !log.use_reserve(), "once");
        sync(&mut log);
        if log.is_full() {
            assert!(times > 0);
            break;
        }
        assert_eq!(log.durable.last, Index(last));
    }
    let left = log.disk.reserve().unwrap();
    assert!(left >= SMALL.segment_bytes / 4, "{left}");
    log.disk.room = None;
    log.flush(ms(1));
    assert!(!log.is_full() && log.durable.last == Index(last));
    assert_eq!(state(&reopened(&log).unwrap()), state(&log));
}

/// A full disk whose reserve was used is tried again every [`RETRY`], not all the time.
#[test]
fn full_disk_is_not_busy() {
    let mut log = filled(200);
    assert_eq!(log.reserve(), Reserve::Spent);
    log.append(Index(21), entries(1, &["a line that does not fit into what is left of a segment"]));
    for milliseconds in 0..1000 {
        log.sync(ms(milliseconds));
        log.durable(ms(milliseconds)).unwrap();
    }
    assert!(log.is_full());
    let tries = log.disk.begun;
    for milliseconds in 1000..2000 {
        log.sync(ms(milliseconds));
        log.durable(ms(milliseconds)).unwrap();
        assert!(log.deadline() > Some(ms(milliseconds)));
    }
    assert!((5..=10).contains(&(log.disk.begun - tries)), "{}", log.disk.begun - tries);
}

/// A snapshot replaces the log even if entries are waiting for space that nothing else would free:
/// its chunks do not wait for them.
#[test]
fn chunks_do_not_wait_for_blocked_entries() {
    let mut log = filled(RESERVE + 150);
    log.append(Index(21), entries(1, &["a line that does not fit into what is left of a segment"]));
    let write = put(&mut log, "hold");
    log.flush(ms(0));
    assert!(log.is_full(), "the entry waits");
    assert_eq!((log.durable.chunks, log.durable.last), (write, Index(20)));
    log.save_snapshot(snapshot(20, 1, &["hold"]), true);
    log.compact(Index(20));
    log.flush(ms(1));
    log.flush(ms(2));
    assert!(!log.is_full() && log.durable.last == Index(21));
    let again = reopened(&log).unwrap();
    assert_eq!(again.snapshot(), Some(snapshot(20, 1, &["hold"])));
    assert_eq!(state(&again), state(&log));
}

/// When a snapshot is abandoned for lack of space, it returns what it took from the reserve, and
/// there is enough for a smaller one.
#[test]
fn abandoned_snapshot_frees_space_for_next() {
    let mut log = filled(RESERVE + 200);
    for number in 0.. {
        put(&mut log, &format!("{number:040}"));
        log.flush(ms(0));
        if log.full {
            break;
        }
    }
    assert!(log.disk.reserve() < Some(SMALL.segment_bytes / 2));
    log.discard_chunks(BTreeSet::new());
    log.flush(ms(1));
    save(&mut log, 20, &["hold"]);
    log.compact(Index(20));
    log.flush(ms(2));
    assert!(!log.is_full() && log.durable.write == log.written);
    assert_eq!(reopened(&log).unwrap().snapshot(), Some(snapshot(20, 1, &["hold"])));
}

/// The chunks of an abandoned snapshot may need more space than there is. Nobody waits for them any
/// more, and the next snapshot is written without them.
#[test]
fn abandoned_chunks_do_not_wait_for_space() {
    let mut log = filled(RESERVE + 200);
    for numbers in [0..20, 20..30] {
        for number in numbers {
            put(&mut log, &format!("{number:040}"));
        }
        log.flush(ms(0));
    }
    assert!(log.full && log.durable.chunks == ChunkWrite(0));
    log.discard_chunks(BTreeSet::new());
    assert_eq!(log.durable.chunks, ChunkWrite(30));
    let write = put(&mut log, "hold");
    log.flush(ms(1));
    assert!(!log.full && log.durable.chunks == write);
}

/// A server restarts on a full disk, and more than half of a pack is unused. There is no space to
/// rewrite the rest, but for the chunks of the next snapshot, which may free some.
#[test]
fn snapshot_does_not_wait_for_pack_that_cannot_be_rewritten() {
    let mut log = new_log();
    extend(&mut log, 9);
    save(&mut log, 8, &[&"rest".repeat(15)]);
    let room = Some(log.disk.bytes_after(&[]) + 140);
    let mut log = open(TestDisk { room, ..log.disk.clone() }).unwrap();
    let write = put(&mut log, "hold");
    log.flush(ms(0));
    assert_eq!(log.durable.chunks, write);
}

/// The log is compacted while an entry is waiting for space, which is what that frees.
#[test]
fn waiting_entry_does_not_stop_compaction() {
    let mut log = filled(RESERVE + 600);
    save(&mut log, 20, &["hold"]);
    let mut last = 20;
    while !log.is_full() {
        last += 1;
        let text = "a line that does not fit into what is left of a segment";
        log.append(Index(last), entries(1, &[text]));
        log.sync(ms(1));
        log.durable(ms(1)).unwrap();
    }
    log.compact(Index(20));
    for milliseconds in 1..1000 {
        log.sync(ms(milliseconds));
        log.durable(ms(milliseconds)).unwrap();
    }
    assert!(!log.is_full() && log.durable.last == Index(last));
    assert!(segments(&log).len() < 6, "{:?}", segments(&log));
    assert_eq!(state(&reopened(&log).unwrap()), state(&log));
}

/// The room that a server tells of is there only if a large batch does not skip the rest of a
/// segment.
#[test]
fn large_batches_fill_their_segments() {
    let options = Options { segment_bytes: 2 << 20, backlog_bytes: 8 << 20, ..SMALL };
    let mut log = new_log_with(&PersistentState::founding(members(3)), options);
    let texts: Vec<_> = ('a'..='f').map(|it| it.to_string().repeat(200 << 10)).collect();
    let texts: Vec<_> = texts.iter().map(String::as_str).collect();
    for first in [1, 7, 13] {
        log.append(Index(first), entries(1, &texts));
        log.flush(ms(0));
    }
    assert_eq!(segments(&log).len(), 2);
    let (.., found) = state(&reopened(&log).unwrap());
    assert!(found.iter().map(|entry| &entry[2..]).eq(texts.repeat(3)));
}

/// A crash after a segment is created and before its header is written leaves an empty file. A
/// server that is killed there again and again does not fill its disk with them.
#[test]
fn empty_segment_is_removed() {
    let mut log = new_log();
    extend(&mut log, 3);
    for _ in 0..5 {
        let next = log.segment.number + 1;
        let mut disk = TestDisk { batch: None, ..log.disk.clone() };
        disk.files.insert(FileId::Log(next), vec![0; SMALL.segment_bytes as usize]);
        log = open(disk).unwrap();
        assert_eq!(log.log.last.index, Index(3));
        log.save_vote(Term(1), None);
        log.flush(ms(0));
        assert!(!log.disk.files.contains_key(&FileId::Log(next)));
        assert!(
            log.disk.files.contains_key(&FileId::Log(next + 1)),
            "its number is not used again"
        );
    }
}
