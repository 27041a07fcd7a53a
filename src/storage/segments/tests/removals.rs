//! These tests check how fast the segment log removes obsolete files.

use super::snapshots::{save, segments};
use super::*;

/// The pause between two removals of these segments is 4 ms.
const SEGMENT_BYTES: u64 = 640 << 10;

/// Appends an entry that fills most of a segment.
fn append_large(log: &mut Log) {
    log.append(log.log.last.index.next(), entries(1, &[&"x".repeat(600 << 10)]));
}

fn append_small(log: &mut Log) {
    log.append(log.log.last.index.next(), entries(1, &["small"]));
}

/// Returns a log that was written at time zero, and of whose obsolete segments at least 20 are left.
fn with_obsolete_segments() -> Log {
    let options = Options { segment_bytes: SEGMENT_BYTES, backlog_bytes: 64 << 20, ..SMALL };
    let mut log = new_log_with(&PersistentState::founding(members(3)), options);
    for _ in 0..24 {
        append_large(&mut log);
    }
    save(&mut log, 24, &["hold"]);
    log.compact(Index(24));
    log.sync(ms(0));
    assert!(log.obsolete_files.len() >= 20, "{:?}", log.obsolete_files);
    log
}

#[test]
fn busy_log_pauses_between_removals() {
    let mut log = with_obsolete_segments();
    let before = segments(&log);
    for now in 1..=20 {
        append_small(&mut log);
        log.sync(ms(now));
        assert_eq!(before - segments(&log), now as usize / 4, "at {now} ms");
    }
}

#[test]
fn log_removes_everything_once_it_has_been_idle_for_ten_pauses() {
    let mut log = with_obsolete_segments();
    let before = segments(&log);
    for removed in 1..10 {
        assert_eq!(log.deadline(), Some(ms(4 * removed)));
        log.sync(ms(4 * removed));
        assert_eq!(before - segments(&log), removed as usize);
    }
    log.sync(ms(40));
    assert_eq!(segments(&log), 2);
}

#[test]
fn removals_keep_up_with_new_segments() {
    let mut log = with_obsolete_segments();
    let before = segments(&log);
    for _ in 0..10 {
        append_large(&mut log);
        log.sync(ms(1));
    }
    assert_eq!(segments(&log), before);
}

#[test]
fn slow_creation_of_segments_adds_no_removals() {
    let mut log = with_obsolete_segments();
    let before = log.obsolete_files.len();
    for now in 1..=20 {
        if now % 5 == 0 {
            append_large(&mut log);
        } else {
            append_small(&mut log);
        }
        log.sync(ms(now));
    }
    assert_eq!(before - log.obsolete_files.len(), 5);
}

#[test]
fn log_with_little_space_does_not_pause() {
    let mut log = with_obsolete_segments();
    log.free_space = Some(SEGMENT_BYTES);
    log.sync(ms(0));
    assert_eq!(segments(&log), 2);
}

#[test]
fn flush_does_not_pause() {
    let mut log = with_obsolete_segments();
    log.flush(ms(0));
    assert_eq!(segments(&log), 2);
}
