//! These tests change single bytes of a log or a pack, and check what a file server makes of that.

use super::snapshots::{chunk, extend, put, save, snapshot};
use super::*;

const COVERED: u64 = 5;
const LAST: u64 = 8;

/// Returns a log with a snapshot, and with entries before and after that.
fn with_covered_entries() -> Log {
    let mut log = new_log();
    log.save_vote(Term(1), Some(ServerId(2)));
    extend(&mut log, COVERED);
    save(&mut log, COVERED, &["hold"]);
    extend(&mut log, LAST - COVERED);
    // This proves that all entries were durable.
    log.save_vote(Term(2), None);
    log.flush(ms(0));
    log
}

fn open_tolerantly(disk: TestDisk) -> Result<Log, StorageError> {
    SegmentLog::open_without_corrupted_entries(disk, identity(), SMALL)
}

/// Returns a copy of a disk on which the first byte of a text is changed by these bits.
fn changed(disk: &TestDisk, text: &str, bits: &[u8]) -> TestDisk {
    let mut disk = disk.clone();
    let found = disk.files.values_mut().find_map(|bytes| {
        let at = bytes.windows(text.len()).position(|it| it == text.as_bytes())?;
        Some(&mut bytes[at..])
    });
    found.unwrap().iter_mut().zip(bits).for_each(|(byte, bits)| *byte ^= bits);
    disk
}

#[test]
fn corrupted_entry_prevents_a_start_only_if_no_snapshot_covers_it() {
    let intact = with_covered_entries();
    for index in 1..=LAST {
        let disk = changed(&intact.disk, &format!("this is entry {index}"), &[1]);
        assert!(open(disk.clone()).is_err());
        assert_eq!(open_tolerantly(disk).is_ok(), index <= COVERED, "entry {index}");
    }
}

#[test]
fn no_flipped_bit_changes_the_snapshot_or_a_later_entry() {
    let intact = with_covered_entries();
    let later = |log: &Log| {
        Vec::from_iter(log.read(Index(COVERED), Index(u64::MAX), u64::MAX).iter().cloned())
    };
    for (file, bytes) in &intact.disk.files {
        for (at, bit) in (0..bytes.len()).flat_map(|at| [(at, 1), (at, 2), (at, 128)]) {
            let mut disk = intact.disk.clone();
            disk.files.get_mut(file).unwrap()[at] ^= bit;
            // A corrupted last record counts as torn, and is overwritten.
            disk.ends.clear();
            let Ok(mut log) = open_tolerantly(disk) else { continue };
            assert_eq!(log.snapshot(), intact.snapshot(), "{file} at {at}");
            assert_eq!(later(&log), later(&intact), "{file} at {at}");

            extend(&mut log, 1);
            let again = open_tolerantly(log.disk.clone()).unwrap();
            assert_eq!(later(&again), later(&log), "{file} at {at}");
        }
    }
}

#[test]
fn chunk_in_a_pack_is_reconstructed_if_one_byte_is_wrong() {
    let intact = with_covered_entries();
    let (id, bytes) = chunk("hold");
    for (bits, expected) in [(&[0xa5][..], Some(bytes)), (&[1, 1], None)] {
        let log = open_tolerantly(changed(&intact.disk, "hold", bits)).unwrap();
        assert_eq!(log.chunk(&id), None);
        assert_eq!(log.reconstruct_chunk(&id), expected);
    }
}

#[test]
fn snapshot_can_refer_to_a_lost_chunk_until_that_is_back() {
    let mut log = with_covered_entries();
    let (id, bytes) = chunk("never stored");
    log.keep_lost_chunk(id).unwrap();
    put(&mut log, "hold");
    log.flush(ms(0));
    log.save_snapshot(snapshot(LAST, 1, &["hold", "never stored"]), true);
    log.flush(ms(0));

    let mut log = reopened(&log).unwrap();
    assert!(log.has_chunk(&id));
    assert_eq!(log.chunk(&id), None);

    log.replace_chunk(id, bytes.clone());
    log.flush(ms(0));
    assert_eq!(reopened(&log).unwrap().chunk(&id), Some(bytes));
}
