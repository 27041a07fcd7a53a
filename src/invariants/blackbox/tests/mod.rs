//! These tests record a small cluster and replay it. An intact recording must replay exactly, and
//! one that was changed or corrupted must be reported.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use cluster::{SERVERS, TestCluster, replayed};
use jangada_raft::internal::prelude::*;
use jangada_raft::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Configuration, Entries, Entry, Index, Input,
    Message, Payload, Position, Round, ServerId, Term, TimeoutNow,
};
use proptest::prelude::*;
use tempfile::TempDir;

use super::file::{FileError, HEADER_BYTES, Header, Records, file_of};
use super::record::{PayloadDigest, Record, RecordedInput, Step};
use super::*;
use crate::blackbox::recorder::BlackBoxExt;
use crate::internal::{Payloads, fuzz};

mod cluster;
mod gaps;

const LARGE: u64 = 64 << 20;
/// A file of format 2, which must always be readable.
const GOLDEN: &[u8] = include_bytes!("../../../../tests/golden/blackbox/v2.box");

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()).collect();
    files.sort();
    files
}

fn first_file(folder: &TempDir, server: ServerId) -> PathBuf {
    files(&folder.path().join(server.to_string())).swap_remove(0)
}

/// Returns all records of a file, and why there are no more.
fn read(bytes: Vec<u8>) -> Result<(Header, Vec<Record>, Option<FileError>), FileError> {
    let (header, mut records) = Records::of(bytes)?;
    let mut all = Vec::new();
    while let Some(next) = records.next() {
        match next {
            Ok((_, record)) => all.push(record),
            Err(fault) => return Ok((header, all, Some(fault))),
        }
    }
    Ok((header, all, None))
}

fn records_of(file: &[u8]) -> Vec<u8> {
    let mut rest = &file[HEADER_BYTES..];
    let mut records = Vec::new();
    while let Some((length, _)) = rest.split_first_chunk::<4>() {
        let end = 12 + u32::from_le_bytes(*length) as usize;
        records.extend(&rest[12..end]);
        rest = &rest[end..];
    }
    records
}

/// Changes the first record that `change` accepts, with valid checksums. Returns its number.
fn tamper(path: &Path, mut change: impl FnMut(&mut Record) -> bool) -> usize {
    let (header, mut records, _) = read(fs::read(path).unwrap()).unwrap();
    let place = records.iter_mut().position(&mut change).unwrap();
    fs::write(path, file_of(&header, &records)).unwrap();
    place
}

fn some_work() -> TempDir {
    let mut cluster = TestCluster::start(LARGE);
    cluster.propose(700);
    let leader = cluster.leader();
    cluster.restart(leader, true);
    for _ in 0..30 {
        cluster.deliver_and_wait();
    }
    cluster.propose(200);
    cluster.end()
}

#[test]
fn replay_matches_recording() {
    let folder = some_work();
    let report = replayed(&folder);
    assert!(report.is_equal(), "{report}");
    assert!(report.notes.is_empty(), "{report}");
    for server_report in &report.server_reports {
        assert!(server_report.steps > 900 && server_report.summaries > 1, "{report}");
        assert_eq!(
            (server_report.unmatched_messages, server_report.missing.len()),
            (0, 0),
            "{report}"
        );
    }
    assert_eq!(
        report.server_reports.iter().map(|server_report| server_report.lives).sum::<u64>(),
        4
    );
}

#[test]
fn ring_keeps_its_limit_and_stays_replayable() {
    const BYTES: u64 = 192 << 10;
    let mut cluster = TestCluster::start(BYTES);
    for _ in 0..40 {
        cluster.propose(100);
        for server in cluster.servers.values() {
            let bytes = server.black_box.metrics().bytes.get();
            assert!(bytes <= BYTES, "{bytes} B");
        }
    }
    let folder = cluster.end();
    for id in SERVERS {
        let size = |path: &PathBuf| fs::metadata(path).unwrap().len();
        let bytes: u64 = files(&folder.path().join(id.to_string())).iter().map(size).sum();
        assert!(bytes <= BYTES, "{bytes} B");
    }
    let report = replayed(&folder);
    assert!(report.is_equal() && report.notes.is_empty(), "{report}");
    for server_report in &report.server_reports {
        assert!(server_report.checkpoints > 1, "{report}");
        assert_ne!(first_file(&folder, server_report.server).file_name().unwrap(), "00000001.box");
    }
}

/// Even if the checksums are valid.
#[test]
fn detects_changed_input() {
    let one = ServerId(1);
    let cases: [fn(&mut Record) -> bool; 2] = [
        |record| match record {
            Record::Step(Step { input: RecordedInput::Message { message, .. }, .. }) => {
                match message {
                    Message::AppendEntries(append) => {
                        append.leader_commit.0 += 1;
                        true
                    }
                    Message::AppendEntriesReply(reply) => {
                        reply.round.0 += 1;
                        true
                    }
                    _ => false,
                }
            }
            _ => false,
        },
        |record| match record {
            Record::StateSummary(summary) => {
                summary.commit.0 += 1;
                true
            }
            _ => false,
        },
    ];
    for change in cases {
        let folder = some_work();
        let place = tamper(&first_file(&folder, one), change);
        let report = replayed(&folder);
        let found = report.differences.first().unwrap_or_else(|| panic!("{report}"));
        assert_eq!((found.server, found.file), (one, 1), "{report}");
        assert_eq!(found.record, place as u64, "{report}");
        assert!(!report.is_equal());
    }
}

/// The core never sees a payload; the monitor compares what the servers have.
#[test]
fn detects_changed_payload() {
    let folder = some_work();
    let other = |record: &mut Record| match record {
        Record::Step(Step { input: RecordedInput::Message { entries, .. }, .. })
            if !entries.is_empty() =>
        {
            match &mut entries[0].payload {
                PayloadDigest::Command(command) => {
                    command.hash ^= 1;
                    true
                }
                _ => false,
            }
        }
        _ => false,
    };
    // Only a follower has received entries.
    let changed = SERVERS.into_iter().find(|server| {
        let path = first_file(&folder, *server);
        let (header, mut records, _) = read(fs::read(&path).unwrap()).unwrap();
        let found = records.iter_mut().any(other);
        fs::write(&path, file_of(&header, &records)).unwrap();
        found
    });
    let report = replayed(&folder);
    let violation = report.violation.as_ref().unwrap_or_else(|| panic!("{report}"));
    assert_eq!(Some(violation.server), changed);
    assert!(violation.text.contains("log_matching is violated"), "{report}");
}

/// The server lost its data and does not say so.
#[test]
fn detects_server_that_lost_its_disk() {
    let mut cluster = TestCluster::start(LARGE);
    cluster.propose(20);
    let leader = cluster.leader();
    let follower = SERVERS.into_iter().find(|id| *id != leader).unwrap();
    cluster.restart(follower, false);
    cluster.propose(5);
    let report = replayed(&cluster.end());
    let violation = report.violation.as_ref().unwrap_or_else(|| panic!("{report}"));
    let place = (violation.server, violation.file, violation.record);
    assert_eq!(place, (follower, 2, 0), "the state that it starts from");
    assert!(violation.text.contains("stable_storage is violated"), "{report}");
    assert!(report.differences.is_empty(), "the cores did what they did: {report}");
}

#[test]
fn torn_tail_is_accepted_and_corruption_reported() {
    let folder = some_work();
    let last = files(&folder.path().join("S2")).pop().unwrap();
    let whole = fs::read(&last).unwrap();
    fs::write(&last, &whole[..whole.len() - 20]).unwrap();
    let report = replayed(&folder);
    assert!(report.is_equal(), "{report}");
    assert!(
        report.to_string().contains("has no recorded shutdown: it was killed, or still runs"),
        "{report}"
    );

    let mut damaged = whole.clone();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 0x10;
    fs::write(&last, damaged).unwrap();
    let report = replayed(&folder);
    assert!(!report.is_equal(), "{report}");
    let damage = &report.server_reports[1].damage[..];
    assert!(matches!(damage, [it] if it.contains(".box: record ")), "{report}");
    assert!(report.differences.is_empty() && report.violation.is_none(), "{report}");
}

/// Files are never synced. After a power failure, the latest ones may be empty.
#[test]
fn file_without_a_beginning_is_no_corruption() {
    let folder = some_work();
    let last = files(&folder.path().join("S2")).pop().unwrap();
    let whole = fs::read(&last).unwrap();
    for length in [0, HEADER_BYTES / 2, HEADER_BYTES, HEADER_BYTES + 20] {
        fs::write(last.with_file_name("00000099.box"), &whole[..length]).unwrap();
        let report = replayed(&folder);
        assert!(report.is_equal(), "{length} B: {report}");
    }
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("00000001.box"), "").unwrap();
    let error = Recording::open(folder.path()).unwrap_err();
    assert!(matches!(error, RecordingError::None(_)), "{error}");
}

/// Otherwise, a corrupted length would look like the end of the file.
#[test]
fn corrupted_length_is_not_a_torn_tail() {
    let second = HEADER_BYTES + 12 + {
        let length = GOLDEN[HEADER_BYTES..].first_chunk().unwrap();
        u32::from_le_bytes(*length) as usize
    };
    for byte in 0..4 {
        let mut damaged = GOLDEN.to_vec();
        damaged[second + byte] ^= 0x40;
        let (_, records, fault) = read(damaged).unwrap();
        assert_eq!((records.len(), fault), (1, Some(FileError::Sum(1))), "byte {byte}");
    }
    for length in [second + 5, second + 12, second + 13] {
        let (_, records, fault) = read(GOLDEN[..length].to_vec()).unwrap();
        assert_eq!((records.len(), fault), (1, Some(FileError::Torn(1))), "{length} B");
    }
}

/// Returns a cluster in which the core of the first server has panicked.
fn with_panic() -> TestCluster {
    let mut cluster = TestCluster::start(LARGE);
    cluster.propose(3);
    let server = cluster.servers.get_mut(&SERVERS[0]).unwrap();
    let now = server.node.deadline();
    let stepped = catch_unwind(AssertUnwindSafe(|| {
        let mut broken = || -> u64 { panic!("no luck") };
        let given = Input::Campaign;
        let effects = &mut Vec::new();
        server.black_box.step(&mut server.node, now, given, &Payloads::None, &mut broken, effects);
    }));
    assert!(stepped.is_err());
    cluster
}

#[test]
fn last_record_is_the_input_that_panicked() {
    let folder = with_panic().end();
    let (_, records, _) = read(fs::read(first_file(&folder, SERVERS[0])).unwrap()).unwrap();
    let last = records.last().unwrap();
    assert!(
        matches!(last, Record::Step(Step { input: RecordedInput::Campaign, digest: None, .. })),
        "{last:?}"
    );
    let report = replayed(&folder);
    let text = &report.differences[0].text;
    assert_eq!(text, "the core panicked in the recording, but not in the replay");
}

#[test]
fn panic_while_records_are_left_out_is_no_corruption() {
    let mut cluster = with_panic();
    cluster.servers.get_mut(&SERVERS[0]).unwrap().black_box.broken = true;
    let report = replayed(&cluster.end());
    assert!(report.is_equal(), "{report}");
}

#[test]
fn counts_lost_records_without_blocking() {
    let mut cluster = TestCluster::start(150);
    cluster.propose(50);
    let metrics = cluster.servers[&SERVERS[0]].black_box.metrics();
    drop(cluster.end());
    assert!(metrics.lost_records.get() > 50, "{}", metrics.lost_records.get());
    assert!(metrics.bytes.get() <= 150);
}

#[test]
fn rejects_recordings_that_do_not_belong_together() {
    let folder = some_work();
    let path = folder.path().join("S1");
    let open = || Recording::open(&path).unwrap();
    let error = replay(&[open(), open()], None).unwrap_err();
    assert_eq!(error.to_string(), "two of the recordings belong to the same server");
    let other = first_file(&folder, ServerId(2));
    fs::copy(other, path.join("00000009.box")).unwrap();
    let error = Recording::open(&path).unwrap_err().to_string();
    assert!(error.contains("00000009.box belongs to S2"), "{error}");
}

#[test]
fn format_2_stays_readable() {
    assert_readable(GOLDEN, false);
}

#[test]
fn format_3_stays_readable() {
    assert_readable(include_bytes!("../../../../tests/golden/blackbox/v3.box"), true);
}

fn assert_readable(golden: &[u8], links_watched: bool) {
    let (header, records, fault) = read(golden.to_vec()).unwrap();
    let Record::Checkpoint(first) = &records[0] else { panic!("it begins with {:?}", records[0]) };
    assert_eq!(first.node.are_links_watched(), links_watched, "it replays as it ran");
    assert_eq!((header.server, header.cluster), (ServerId(1), uuid::Uuid::from_u128(7)));
    assert_eq!(fault, None);
    let kinds = |wanted: fn(&Record) -> bool| records.iter().filter(|it| wanted(it)).count();
    assert!(kinds(|it| matches!(it, Record::Step(_))) > 100);
    assert!(kinds(|it| matches!(it, Record::StateSummary(_))) > 0);
    assert!(kinds(|it| matches!(it, Record::State(..))) > 0);
    assert_eq!(kinds(|it| matches!(it, Record::End)), 1);
    // The records that are encoded by hand are equal to those of postcard.
    let mut again = Vec::new();
    for record in &records {
        encode::record(&mut again, record);
    }
    assert!(records_of(golden) == again, "the same bytes again");
}

#[test]
fn rejects_format_1() {
    let folder = tempfile::tempdir().unwrap();
    let mut former = GOLDEN.to_vec();
    former[8] = 1;
    fs::write(folder.path().join("00000001.box"), former).unwrap();
    let error = Recording::open(folder.path()).unwrap_err().to_string();
    let why = "00000001.box: its format is 1, but this version reads only formats 2 and 3: \
               replay it with the version that recorded it";
    assert!(error.ends_with(why), "{error}");
}

/// The records that come with every write are encoded by hand, but decoded by postcard.
#[test]
fn decodes_what_it_encodes() {
    let position = |term, index| Position::new(Term(term), Index(index));
    let entry = |payload| Entry { term: Term(300), payload };
    let configuration = Arc::new(Configuration::new([1, 2, 300].map(ServerId)));
    let entries: Entries = vec![
        entry(Payload::NoOp),
        entry(Payload::Command(Bytes::from(vec![7; 200]))),
        entry(Payload::Configuration(configuration)),
    ]
    .into();
    let commands = [Bytes::from_static(b"one"), Bytes::new()];
    let append = AppendEntries {
        term: Term(300),
        prev_log: position(1, 1 << 40),
        last: Index(127),
        leader_commit: Index(128),
        round: Round(u64::MAX),
    };
    let reply = |outcome| AppendEntriesReply {
        term: Term(3),
        round: Round(9),
        outcome,
        applied: Index(1000),
        recovering: true,
    };
    let rejected = AppendOutcome::Rejected { prev: Index(400), hint: position(2, 300) };
    let from = ServerId(200);
    let message = |message| Input::Message { from, message, entries: &[] };
    let inputs = [
        (message(append.into()), Payloads::Entries(&entries)),
        (message(reply(AppendOutcome::Matched(Index(129))).into()), Payloads::None),
        (message(reply(rejected).into()), Payloads::None),
        (
            message(TimeoutNow { term: Term(1), last_log: position(1, 2), round: Round(3) }.into()),
            Payloads::None,
        ),
        (Input::Propose { sizes: &[] }, Payloads::Commands(&commands)),
        (Input::Persisted { term: Term(200), last: Index(70_000) }, Payloads::None),
        (Input::Deadline, Payloads::None),
        (Input::PeerGone(from), Payloads::None),
    ];
    for (input, payloads) in inputs {
        for (delta, draws, digest) in [(-70_000, &[][..], Some(5)), (1, &[1, u64::MAX], None)] {
            let mut bytes = Vec::new();
            let mut hashes = vec![1];
            encode::step_begins(&mut bytes, delta, &input, &payloads, &mut hashes);
            encode::step_ends(&mut bytes, draws, digest);
            let (record, rest) = postcard::take_from_bytes::<Record>(&bytes).unwrap();
            let mut again = Vec::new();
            encode::record(&mut again, &record);
            assert_eq!((rest, &again), (&[][..], &bytes), "{record:?}");
            let Record::Step(step) = record else { panic!("{record:?}") };
            assert_eq!((step.delta, &step.draws[..]), (delta, draws));
            assert_eq!(step.digest.map(|it| it.0), digest);
            assert_eq!(step.input.hashes(), hashes);
            let count = match &payloads {
                Payloads::None => 0,
                Payloads::Entries(entries) => entries.len(),
                Payloads::Commands(commands) => commands.len(),
            };
            assert_eq!(hashes.len(), count);
            step.input.with(|given| match (given, input) {
                (Input::Message { message: one, .. }, Input::Message { message: other, .. }) => {
                    assert_eq!(one, other);
                }
                (given, input) => {
                    assert_eq!(std::mem::discriminant(&given), std::mem::discriminant(&input));
                }
            });
        }
    }
}

proptest! {
    #[test]
    fn reading_any_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        fuzz(&bytes);
    }

    /// Records with valid checksums, whatever their content.
    #[test]
    fn replaying_any_record_does_not_panic(
        changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = GOLDEN.to_vec();
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        bytes.truncate(HEADER_BYTES + cut.index(bytes.len() - HEADER_BYTES));
        fuzz(&bytes);
        // The corrupted record is the first that is missing.
        if let Ok((_, records, _)) = read(bytes) {
            let (_, all, _) = read(GOLDEN.to_vec()).unwrap();
            prop_assert!(all.starts_with(&records));
        }
    }
}
