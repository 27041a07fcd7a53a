//! These tests check that a salvage reads all that it needs from a corrupted log, or refuses the
//! log.

use proptest::prelude::*;

use super::snapshots::{chunk, put, snapshot};
use super::*;

/// Segments with a few records each, and one segment for all.
const SEGMENT_SIZES: [u64; 2] = [560, 2048];
/// Long enough to stay in the log as chunks.
const CONTENTS: [&str; 3] = [
    "the content of the first file, which is in the log",
    "the content of the second file, in the log as well",
    "the content of the third file, and the last of them",
];

/// A log on its disk, and what a salvage must find there.
struct Sample {
    disk: TestDisk,
    options: Options,
    sound: Found,
    records: Vec<(FileId, Record)>,
    /// The sequence numbers of the records that a salvage cannot do without.
    needed: Vec<u64>,
}

/// The vote, the snapshot, and the entries after it.
type Found = (Vote, Option<Snapshot>, Vec<Entry>);
/// Saves the latest snapshot, and returns the number of its record.
type Save = fn(&mut Log) -> u64;

fn found(log: &Log) -> Found {
    let covered = log.snapshots.latest().meta.last_included.index;
    let entries = log.read(covered, Index(u64::MAX), u64::MAX);
    (log.vote, log.snapshot(), entries.iter().cloned().collect())
}

/// Appends entries, makes chunks of the contents among them, and returns the number of the record.
fn append(log: &mut Log, first: u64, term: u64, texts: &[&str]) -> u64 {
    let entries = entries(term, texts);
    let write = log.append(Index(first), entries.clone());
    for (entry, text) in entries.iter().zip(texts) {
        if let (Payload::Command(bytes), true) = (&entry.payload, CONTENTS.contains(text)) {
            log.put_chunk(chunk(text).0, bytes.clone());
        }
    }
    log.flush(ms(0));
    write.0
}

/// Returns a log with votes, replaced entries and two snapshots, the later one up to entry 5.
/// `rest` saves that one, writes what follows entry 5, and returns the records that are needed.
fn sample(segment_bytes: u64, rest: fn(&mut Log, Save) -> Vec<u64>) -> Sample {
    let options = Options { segment_bytes, salt: 0x5a17, ..SMALL };
    let mut log = new_log_with(&PersistentState::founding(members(3)), options);
    log.save_vote(Term(1), Some(ServerId(2)));
    append(&mut log, 1, 1, &["", CONTENTS[0]]);
    append(&mut log, 3, 1, &["replaced", "replaced, too"]);
    log.save_snapshot(snapshot(2, 1, &CONTENTS[..1]), true);
    log.save_vote(Term(2), None);
    append(&mut log, 3, 2, &[CONTENTS[1]]);
    append(&mut log, 4, 2, &["small", CONTENTS[2]]);
    let needed = rest(&mut log, |log| {
        let all = [CONTENTS[0], CONTENTS[1], CONTENTS[2], "small"];
        for text in all {
            put(log, text);
        }
        log.flush(ms(0));
        log.save_snapshot(snapshot(5, 2, &all), true).0
    });
    log.flush(ms(0));
    let mut records = Vec::new();
    let files = LogFiles::read(&log.disk, &identity()).unwrap();
    let walked = files.walk(|file, _, record| {
        records.push((file, *record));
        true
    });
    walked.unwrap();
    Sample { sound: found(&log), disk: log.disk, options, records, needed }
}

/// The snapshot covers the whole log.
fn ending_with_snapshot(segment_bytes: u64) -> Sample {
    sample(segment_bytes, |log, save| vec![save(log)])
}

/// The snapshot covers all but the last entry, which precedes it.
fn lagging(segment_bytes: u64) -> Sample {
    sample(segment_bytes, |log, save| vec![append(log, 6, 2, &["before it"]), save(log)])
}

/// Entries that it does not cover precede and follow the snapshot.
fn going_on(segment_bytes: u64) -> Sample {
    sample(segment_bytes, |log, save| {
        let mut needed = vec![append(log, 6, 2, &["before it"]), save(log)];
        log.save_vote(Term(3), None);
        log.flush(ms(0));
        needed.push(log.save_vote(Term(3), Some(ServerId(1))).0);
        needed.extend([append(log, 7, 3, &["", "after it"]), append(log, 9, 3, &["the last"])]);
        needed
    })
}

/// A vote and an entry follow the snapshot, in its term.
fn staying_in_term(segment_bytes: u64) -> Sample {
    sample(segment_bytes, |log, save| {
        vec![
            save(log),
            log.save_vote(Term(2), Some(ServerId(1))).0,
            append(log, 6, 2, &["after it"]),
        ]
    })
}

const SAMPLES: [fn(u64) -> Sample; 4] = [ending_with_snapshot, lagging, going_on, staying_in_term];

impl Sample {
    fn flipped(&self, flips: &[(FileId, usize, u8)]) -> TestDisk {
        let mut disk = self.disk.clone();
        for (file, at, bits) in flips {
            disk.files.get_mut(file).unwrap()[*at] ^= bits;
        }
        disk
    }

    /// Returns whether a salvage accepts this disk. If so, checks that it finds all that was
    /// written, and that the lost chunks are exactly those whose bytes have changed.
    fn is_salvaged(&self, disk: TestDisk) -> bool {
        let is_intact = |text: &str| {
            let has = |bytes: &Vec<u8>| bytes.windows(text.len()).any(|it| it == text.as_bytes());
            disk.files.iter().any(|(file, bytes)| disk.unreadable != Some(*file) && has(bytes))
        };
        let intact = CONTENTS.map(is_intact);
        let log =
            match SegmentLog::open_to_salvage(disk, identity(), self.options, Tolerance::Chunks) {
                Ok((log, _)) => log,
                Err(StorageError::RecordLost { .. } | StorageError::NotFormatted) => return false,
                Err(error) => panic!("{error}"),
            };
        assert_eq!(found(&log), self.sound);
        assert_eq!(CONTENTS.map(|text| log.chunk(&chunk(text).0).is_some()), intact);
        true
    }

    /// Returns the records but the last one, a mark whose loss looks like a torn tail.
    fn protected(&self) -> &[(FileId, Record)] {
        &self.records[..self.records.len() - 1]
    }

    /// Returns whether a change of this byte of a record may leave it open what the record was, and
    /// no later one settles that.
    fn is_ambiguous(&self, place: usize, offset: usize) -> bool {
        let (file, record) = self.records[place];
        let rest = &self.records[place + 1..];
        let is_followed = rest.iter().any(|(_, it)| it.kind == RecordKind::Entries);
        let is_superseded = rest.iter().any(|(_, it)| it.kind == RecordKind::SnapshotOnLog);
        let in_last_head = rest[0].0 != file && matches!(offset, 4..16 | 20..24);
        // The first index, the count, and the lengths of "small" and of the content after it.
        let in_lengths = matches!(offset, 24..36 | 48..52 | 69..73);
        match record.kind {
            RecordKind::Header | RecordKind::SyncMark => false,
            RecordKind::Entries => !is_followed && (in_last_head || in_lengths),
            _ => in_last_head && !(is_followed && is_superseded),
        }
    }
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn flipped_byte_is_refused_only_where_a_salvage_needs_the_record() {
    for sample in SEGMENT_SIZES.into_iter().flat_map(|size| SAMPLES.map(|sample| sample(size))) {
        for (place, (file, record)) in sample.protected().iter().enumerate() {
            // The correction of a header takes long. Its salt is at byte 36.
            let step = if record.kind == RecordKind::Header { 36 } else { 1 };
            for at in (record.at..record.end).step_by(step) {
                let disk = sample.flipped(&[(*file, at, 1 << (at % 3))]);
                let started = SegmentLog::open(disk.clone(), identity(), sample.options);
                assert!(started.is_err(), "a server starts: byte {at} of {record:?}");
                let is_salvaged = sample.is_salvaged(disk);
                let offset = at - record.at;
                if sample.needed.contains(&record.sequence) {
                    assert!(!is_salvaged, "byte {offset} of {record:?}");
                } else if !sample.is_ambiguous(place, offset) {
                    assert!(is_salvaged, "byte {offset} of {record:?}");
                }
            }
        }
    }
}

/// A segment is deleted, cut short, overwritten, or not returned by the disk.
#[test]
fn salvage_does_without_a_segment_that_the_snapshot_covers() {
    let sample = going_on(SEGMENT_SIZES[0]);
    let losses: [fn(&mut TestDisk, FileId); 4] = [
        |disk, file| _ = disk.files.remove(&file),
        |disk, file| disk.files.get_mut(&file).unwrap().truncate(HEADER_BYTES + 8),
        |disk, file| disk.files.get_mut(&file).unwrap().fill(0),
        |disk, file| disk.unreadable = Some(file),
    ];
    let first = sample.records[0].0;
    let last = sample.records[sample.records.len() - 1].0;
    for lose in losses {
        for (file, is_covered) in [(first, true), (last, false)] {
            let mut disk = sample.disk.clone();
            lose(&mut disk, file);
            assert_eq!(sample.is_salvaged(disk), is_covered, "{file}");
        }
    }
}

#[test]
fn salvage_does_without_all_covered_records_at_once() {
    for sample in SEGMENT_SIZES.map(going_on) {
        let covered = sample.records.iter().filter(|(_, it)| it.sequence < sample.needed[0]);
        let flips: Vec<_> = covered.map(|(file, record)| (*file, record.end - 8, 1)).collect();
        assert!(sample.is_salvaged(sample.flipped(&flips)));
    }
}

/// The header of the only segment has the only copy of the salt.
#[test]
fn salvage_does_without_the_only_header() {
    let sample = going_on(SEGMENT_SIZES[1]);
    let mut disk = sample.disk.clone();
    disk.files.get_mut(&FileId::Log(1)).unwrap()[..HEADER_BYTES + 8].fill(0);
    assert!(sample.is_salvaged(disk));
}

/// A crash has left valid records after a torn one, and their numbers were used again.
#[test]
fn remains_of_a_torn_tail_are_not_salvaged() {
    let sample = sample(SEGMENT_SIZES[1], |log, save| {
        let mut needed = vec![save(log)];
        log.flush(ms(0));
        let torn = log.segment.at as usize;
        for index in 6..9 {
            log.append(Index(index), entries(2, &["never acknowledged"]));
        }
        log.sync(ms(0));
        log.disk.files.get_mut(&FileId::Log(1)).unwrap()[torn] ^= 1;
        *log = SegmentLog::open(log.disk.clone(), identity(), log.options).unwrap();
        assert!(log.torn().is_some());
        needed.push(append(log, 6, 2, &["acknowledged"]));
        needed
    });
    let (file, record) = sample.records[3];
    let mut disk = sample.flipped(&[(file, record.at, 1)]);
    assert!(sample.is_salvaged(disk.clone()));
    disk.files.get_mut(&FileId::Log(2)).unwrap()[..HEADER_BYTES].fill(0);
    assert!(sample.is_salvaged(disk));
}

#[test]
fn summary_goes_on_after_the_corruption() {
    let sample = going_on(SEGMENT_SIZES[1]);
    let is_entries = |(_, record): &&(FileId, Record)| record.kind == RecordKind::Entries;
    let (file, Record { at, sequence, .. }) = *sample.records.iter().rfind(is_entries).unwrap();
    let (_, first) = sample.records.iter().find(is_entries).unwrap();
    let disk = sample.flipped(&[(file, first.at, 1), (file, at, 1)]);
    let mut listed = Vec::new();
    let (summary, corruption) = summarize(&disk, &identity(), &sample.options, |line| {
        listed.extend(line.entry.map(|entry| entry.index.0));
    });
    assert!(matches!(corruption, Some(StorageError::Damaged { .. })), "{corruption:?}");
    assert_eq!(listed, [3, 4, 3, 4, 5, 6, 7, 8]);
    assert_eq!(summary.last_entry().map(|it| it.index.0), Some(8));
    let summary = summary.to_string();
    let unreadable = format!("\nunreadable  record {sequence}, from byte {at} of {file} on\n");
    for line in ["\nsnapshot    up to 5@2,", "\nentries     3 to 8\n", &unreadable] {
        assert!(summary.contains(line), "{summary}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Runs of bytes are changed or zeroed, anywhere before the last record.
    #[test]
    fn corruption_in_several_places_never_changes_what_is_salvaged(
        (size, history) in (0..SEGMENT_SIZES.len(), 0..SAMPLES.len()),
        runs in proptest::collection::vec(
            (any::<prop::sample::Index>(), prop_oneof![Just(1), 1..200usize], any::<Option<u8>>()),
            1..5,
        ),
    ) {
        let sample = SAMPLES[history](SEGMENT_SIZES[size]);
        let bytes_of = |&(file, it): &(FileId, Record)| (it.at..it.end).map(move |at| (file, at));
        let places: Vec<_> = sample.protected().iter().flat_map(bytes_of).collect();
        let mut disk = sample.disk.clone();
        for (start, length, bits) in runs {
            for (file, at) in places.iter().skip(start.index(places.len())).take(length) {
                let byte = &mut disk.files.get_mut(file).unwrap()[*at];
                *byte = bits.map_or(0, |bits| *byte ^ bits);
            }
        }
        sample.is_salvaged(disk);
    }
}
