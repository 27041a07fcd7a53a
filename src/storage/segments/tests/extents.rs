//! These tests check that entries which are no longer in memory are read back correctly from the
//! disk.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::snapshots::save;
use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// Replaces this many of the last entries with entries of these lengths.
    Append { replaced: usize, lengths: Vec<usize> },
    /// Commits this many more entries, which may then be evicted.
    Evict(usize),
    /// Takes a snapshot, and compacts the log except for this many of the committed entries.
    Compact(usize),
    /// Restarts the server.
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..4_usize, prop::collection::vec(0..90_usize, 0..5))
            .prop_map(|(replaced, lengths)| Step::Append { replaced, lengths }),
        3 => (0..20_usize).prop_map(Step::Evict),
        1 => (0..20_usize).prop_map(Step::Compact),
        1 => Just(Step::Reopen),
    ]
}

/// What [`Storage::read`] should return for a log of these entries.
fn read(entries: &[Entry], (after, last, max_bytes): (u64, u64, u64)) -> Vec<Entry> {
    let mut fitting = entries[after as usize..entries.len().min(last as usize)].to_vec();
    let mut bytes = 0;
    let over = fitting.iter().position(|entry| {
        bytes += entry.bytes();
        bytes > max_bytes
    });
    fitting.truncate(over.map_or(usize::MAX, |over| over.max(1)));
    fitting
}

proptest! {
    #![proptest_config(Config {
        cases: 256, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default()
    })]

    #[test]
    fn read_is_the_same_from_memory_and_disk(
        steps in prop::collection::vec(step(), 1..40),
        shares_payloads: bool,
    ) {
        let options = Options { segment_bytes: 1024, shares_payloads, ..SMALL };
        let Log { disk, .. } = new_log();
        let mut log = SegmentLog::open(disk, identity(), options).unwrap();
        let mut term = 1;
        let mut committed = 0;
        let mut expected: Vec<Entry> = Vec::new();
        for step in steps {
            let last = expected.len() as u64;
            match step {
                Step::Append { replaced, lengths } => {
                    term += u64::from(replaced > 0);
                    let first = (last + 1).saturating_sub(replaced as u64).max(committed + 1);
                    let texts: Vec<_> = lengths.iter().map(|length| "x".repeat(*length)).collect();
                    let texts: Vec<_> = texts.iter().map(String::as_str).collect();
                    let added = entries(term, &texts);
                    expected.truncate(first as usize - 1);
                    expected.extend(added.iter().cloned());
                    log.append(Index(first), added);
                }
                Step::Evict(count) => {
                    committed = last.min(committed + count as u64);
                    log.evict_entries(Index(committed));
                }
                Step::Compact(count) => {
                    save(&mut log, committed, &["a chunk"]);
                    log.compact(Index(committed.saturating_sub(count as u64)));
                }
                Step::Reopen => {
                    let disk = log.disk.clone();
                    log = SegmentLog::open(disk, identity(), options).unwrap();
                }
            }
            log.flush(ms(0));
            let last = expected.len() as u64;
            for after in log.log.base.index.0..last {
                for (last, bytes) in [(u64::MAX, u64::MAX), (after + 3, u64::MAX), (last, 100)] {
                    let found = log.read(Index(after), Index(last), bytes);
                    let expected = read(&expected, (after, last, bytes));
                    prop_assert_eq!(found.iter().cloned().collect::<Vec<_>>(), expected);
                }
            }
        }
        prop_assert!(log.durable(ms(0)).is_ok());
    }
}

/// Returns how many reads of the disk it takes to get 69 committed entries of this size.
fn disk_reads_for_entries_of(bytes: usize) -> usize {
    let Log { disk, .. } = new_log();
    let segment_bytes = 2 << 20;
    let backlog_bytes = 2 << 20;
    let options = Options { segment_bytes, backlog_bytes, cached_bytes: 8 << 10, ..SMALL };
    let mut log = SegmentLog::open(disk, identity(), options).unwrap();
    let text = "x".repeat(bytes);
    for index in 1..=100 {
        log.append(Index(index), entries(1, &[&text]));
    }
    log.flush(ms(0));
    log.evict_entries(Index(100));
    let before = log.disk.reads.get();
    assert_eq!(log.read(Index(10), Index(79), u64::MAX).len(), 69);
    log.disk.reads.get() - before
}

/// A leader waits for each of these reads, and a slow disk takes about as long for a small one.
#[test]
fn entries_of_a_message_take_one_disk_read() {
    assert_eq!(disk_reads_for_entries_of(15_000), 1);
}

#[test]
fn large_entries_are_in_memory_anyway_and_are_not_read_back() {
    assert_eq!(disk_reads_for_entries_of(payload::MIN_UNCOPIED), 0);
}

#[test]
fn without_shared_payloads_large_entries_leave_the_memory_and_a_restart_keeps_none() {
    let Log { disk, .. } = new_log();
    let segment_bytes = 1 << 20;
    let backlog_bytes = 8 << 20;
    let options = Options { segment_bytes, backlog_bytes, shares_payloads: false, ..SMALL };
    let mut log = SegmentLog::open(disk, identity(), options).unwrap();
    let large = entries(1, &[&"x".repeat(payload::MIN_UNCOPIED)]);
    for index in 1..=50 {
        _ = log.append(Index(index), large.clone());
    }
    log.flush(ms(0));
    log.evict_entries(Index(50));
    let reopened = SegmentLog::open(log.disk.clone(), identity(), options).unwrap();
    for log in [log, reopened] {
        assert_eq!((log.log.bytes(), log.payloads.uncopied_bytes_from(Index(1))), (0, 0));
        assert_eq!(log.load().persistent.log.len(), 50);
        assert_eq!(log.read(Index(49), Index(50), u64::MAX), large);
    }
}

#[test]
fn unsynced_entries_are_not_evicted() {
    let mut log = new_log();
    log.append(Index(1), entries(1, &["one"]));
    log.flush(ms(0));
    log.disk.mode = DiskMode::Hold;
    log.append(Index(2), entries(1, &["two", "three"]));
    log.sync(ms(0));
    log.evict_entries(Index(3));
    assert_eq!(log.log.first(), Index(2));
    assert_eq!(state(&log).2, ["1:one", "1:two", "1:three"]);
}

#[test]
fn unreadable_entries_fail_the_storage() {
    let (mut log, _) = script(SCRIPT.len());
    log.flush(ms(1));
    log.evict_entries(Index(7));
    assert_eq!(log.log.first(), Index(8), "none is in memory");
    let find = |(file, bytes): (&FileId, &Vec<u8>)| {
        Some((*file, bytes.windows(4).position(|it| it == b"ahoy")?))
    };
    let (corrupted, ahoy) = log.disk.files.iter().find_map(find).unwrap();
    log.disk.files.get_mut(&corrupted).unwrap()[ahoy] ^= 1;

    assert_eq!(log.read(Index(4), Index(7), u64::MAX).len(), 3, "what is sound is read");
    assert!(log.durable(ms(1)).is_ok());
    assert!(log.read(Index(0), Index(7), u64::MAX).is_empty());
    assert_eq!(log.deadline(), Some(ms(0)), "it is told at once");
    let error = log.durable(ms(1)).unwrap_err();
    assert!(matches!(error, StorageError::Unreadable { file, .. } if file == corrupted), "{error}");
    assert!(matches!(reopened(&log), Err(StorageError::Damaged { .. })), "nothing else is told");
}
