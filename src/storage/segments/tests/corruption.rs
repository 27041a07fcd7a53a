//! These tests change single bytes of a log or a pack, and check what a file server makes of that.

use super::snapshots::{chunk, extend, put, save, snapshot};
use super::*;
use crate::segments::record::HEAD;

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

fn open_tolerantly(mut disk: TestDisk) -> Result<Log, StorageError> {
    disk.allows_corrections = true;
    SegmentLog::open_despite_corruption(disk, identity(), SMALL)
}

/// Returns a copy of a disk on which the first byte of a text is changed by these bits.
fn changed(disk: &TestDisk, text: &str, bits: &[u8]) -> TestDisk {
    let mut disk = disk.clone();
    let found = disk.files.values_mut().find_map(|bytes| {
        let at = bytes.windows(text.len()).position(|it| it == text.as_bytes())?;
        Some(&mut bytes[at..])
    });
    for (byte, bits) in found.unwrap().iter_mut().zip(bits) {
        *byte ^= bits;
    }
    disk
}

#[test]
fn corrupted_entry_prevents_a_start_only_if_no_snapshot_covers_it() {
    let intact = with_covered_entries();
    for index in 1..=LAST {
        let disk = changed(&intact.disk, &format!("this is entry {index}"), &[1, 1]);
        assert!(open(disk.clone()).is_err());
        assert_eq!(open_tolerantly(disk).is_ok(), index <= COVERED, "entry {index}");
    }
}

#[test]
fn every_flipped_bit_of_a_durable_record_is_corrected_on_the_disk() {
    let intact = with_covered_entries();
    let mut records = single_copy_chunks(&intact.disk, &identity()).unwrap();
    let files = LogFiles::read(&intact.disk, &identity()).unwrap();
    let mut in_log = Vec::new();
    let walked = files.walk(|file, _, record| {
        in_log.push((file, *record));
        true
    });
    let synced = walked.unwrap().synced;
    records.extend(in_log.into_iter().filter(|(_, record)| record.sequence <= synced));

    for (file, record) in records {
        // The correction of a header takes long. Its salt is at byte 36.
        let step = if record.kind == RecordKind::Header { 36 } else { 1 };
        for at in (record.at..record.end).step_by(step) {
            let mut disk = intact.disk.clone();
            disk.files.get_mut(&file).unwrap()[at] ^= 1 << (at % 8);
            let log = open_tolerantly(disk).unwrap_or_else(|it| panic!("{file} at {at}: {it}"));

            let (id, bytes) = chunk("hold");
            let found = log.chunk(&id).or_else(|| log.reconstruct_chunk(&id));
            assert_eq!(found, Some(bytes), "{file} at {at}");
            if matches!(file, FileId::Log(_)) {
                assert_eq!(log.corrected, [(file, at as u64)]);
                assert!(log.disk.files == intact.disk.files, "{file} at {at}");
            }
        }
    }
}

/// Later releases need the same checksum to confirm a correction of this release's entries.
#[test]
fn second_checksum_does_not_change() {
    let mut payload = Vec::new();
    payload::encode_entries(&mut payload, &mut Vec::new(), Index(7), &entries(3, &["", "sail"]));
    assert_eq!(payload[12..16], [197, 213, 53, 97]);
}

/// The generator polynomial of the CRC is an error that the CRC does not see. Together with one
/// flipped bit, it passes for that bit alone.
#[test]
fn larger_error_with_the_crc_of_a_flipped_bit_is_not_corrected() {
    const INVISIBLE: [u8; 5] = [0x41, 0x06, 0x71, 0xdb, 0x01];
    let intact = with_covered_entries();
    let text = format!("this is entry {LAST}");
    assert!(open(changed(&intact.disk, &text, &INVISIBLE)).is_ok());

    let error = [&INVISIBLE[..], &[1]].concat();
    assert!(open_tolerantly(changed(&intact.disk, &text, &error)).is_err());
}

#[test]
fn salvage_replaces_lost_entries_by_no_ops_and_counts_them() {
    let intact = with_covered_entries();
    for index in COVERED + 1..=LAST {
        let disk = changed(&intact.disk, &format!("this is entry {index}"), &[1, 1]);
        let salvage =
            |tolerance| SegmentLog::open_to_salvage(disk.clone(), identity(), SMALL, tolerance);
        assert!(salvage(Tolerance::Chunks).is_err());

        let (log, lost) = salvage(Tolerance::Structure).unwrap();
        assert_eq!(lost, LostEntries { first: Some(Index(index)), count: 1 });
        let mut expected = later_entries(&intact);
        expected[(index - COVERED - 1) as usize].payload = Payload::NoOp;
        if index == LAST {
            expected.pop();
        }
        assert_eq!(later_entries(&log), expected);
    }
}

#[test]
fn zeroed_head_of_a_covered_entry_does_not_prevent_a_start() {
    let intact = with_covered_entries();
    let mut disk = intact.disk.clone();
    let text = b"this is entry 2";
    let bytes = disk.files.values_mut().find_map(|bytes| {
        let at = bytes.windows(text.len()).position(|it| it == text)?;
        Some(&mut bytes[at - HEAD..at + text.len()])
    });
    bytes.unwrap().fill(0);
    assert_eq!(open_tolerantly(disk).unwrap().durable.last, Index(LAST));
}

#[test]
fn no_corruption_changes_the_snapshot_or_a_later_entry() {
    let intact = with_covered_entries();
    let changes: [fn(&mut [u8]); 5] = [
        |bytes| bytes[0] ^= 1,
        |bytes| bytes[0] ^= 2,
        |bytes| bytes[0] ^= 128,
        |bytes| {
            for byte in bytes.iter_mut().take(20) {
                *byte = 0;
            }
        },
        |bytes| {
            for byte in bytes.iter_mut().take(90) {
                *byte = 0;
            }
        },
    ];
    for (file, bytes) in &intact.disk.files {
        for (at, change) in
            (0..bytes.len()).step_by(7).flat_map(|at| changes.map(|change| (at, change)))
        {
            let mut disk = intact.disk.clone();
            change(&mut disk.files.get_mut(file).unwrap()[at..]);
            // Corruption at the very end looks like a torn write.
            if open(disk.clone()).is_ok() {
                continue;
            }
            let Ok(mut log) = open_tolerantly(disk) else { continue };
            assert_eq!(
                (log.vote, log.snapshot()),
                (intact.vote, intact.snapshot()),
                "{file} at {at}"
            );
            assert_eq!(later_entries(&log), later_entries(&intact), "{file} at {at}");

            extend(&mut log, 1);
            let again = open_tolerantly(log.disk.clone()).unwrap();
            assert_eq!(later_entries(&again), later_entries(&log), "{file} at {at}");
        }
    }
}

fn later_entries(log: &Log) -> Vec<Entry> {
    log.read(Index(COVERED), Index(u64::MAX), u64::MAX).iter().cloned().collect()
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
