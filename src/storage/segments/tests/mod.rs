//! These tests run the segment log on a disk that does exactly what the test says, and check what
//! is recovered after crashes, torn writes and corruption.

mod corruption;
mod crashes;
mod disk_full;
mod extents;
mod in_log;
mod lists;
mod removals;
mod rescue;
mod snapshots;

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_raft::{Configuration, Payload};
use uuid::Uuid;

use super::*;
use crate::{DiskError, DiskFiles};

/// A disk whose batches end when and how a test says.
#[derive(Clone, Default)]
struct TestDisk {
    files: BTreeMap<FileId, Vec<u8>>,
    /// The contents of removed segments, with which the next ones begin.
    recycled: Vec<Vec<u8>>,
    /// How far completed batches have written to each segment. This part must not be overwritten.
    ends: BTreeMap<FileId, u64>,
    batch: Option<Vec<Change>>,
    mode: DiskMode,
    /// The maximum size of all files, if there is a limit.
    room: Option<u64>,
    begun: usize,
    /// How often a part of a file was read.
    reads: Cell<usize>,
    /// The error with which reads fail.
    refuses: Option<DiskError>,
    unreadable: Option<FileId>,
    /// Whether corrupted bytes may be written again.
    allows_corrections: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum DiskMode {
    #[default]
    Finish,
    Hold,
    /// Finishes one batch and holds the next.
    Step,
    Full,
    Fail,
}

/// The space on a limited test disk that only urgent files may use.
const RESERVE: u64 = 624;

impl TestDisk {
    /// Returns the size of all files after a batch.
    fn bytes_after(&self, changes: &[Change]) -> u64 {
        let mut files: BTreeMap<_, _> =
            self.files.iter().map(|(file, bytes)| (*file, bytes.len() as u64)).collect();
        for change in changes {
            match change {
                Change::Create { file, bytes, .. } => drop(files.insert(*file, *bytes)),
                Change::Remove { file } => drop(files.remove(file)),
                Change::Write { .. } => {}
            }
        }
        files.values().sum()
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Create { file, bytes, .. } => {
                let is_old = |recycled: &Vec<u8>| recycled.len() as u64 == bytes;
                let recycled = self.recycled.iter().position(is_old);
                let recycled = recycled.filter(|_| matches!(file, FileId::Log(_)));
                let made =
                    recycled.map_or(vec![0; bytes as usize], |place| self.recycled.remove(place));
                assert!(self.files.insert(file, made).is_none(), "{file} again");
            }
            Change::Write { file, at, bytes } => {
                let place = at as usize..at as usize + bytes.len();
                let there = &mut self.files.get_mut(&file).expect("a file")[place];
                let is_new = match file {
                    FileId::Log(_) => self.ends.get(&file).is_none_or(|end| *end <= at),
                    FileId::Pack(_) => there.iter().all(|byte| *byte == 0),
                };
                assert!(is_new || self.allows_corrections, "written twice: {file} at {at}");
                there.copy_from_slice(&bytes);
            }
            Change::Remove { file } => {
                let removed = self.files.remove(&file);
                self.recycled.extend(removed.filter(|_| matches!(file, FileId::Log(_))));
            }
        }
    }

    /// Applies a batch that completes.
    fn end(&mut self, changes: Vec<Change>) {
        for change in changes {
            let end = match &change {
                Change::Write { file, at, bytes } => Some((*file, at + bytes.len() as u64)),
                Change::Create { .. } | Change::Remove { .. } => None,
            };
            self.apply(change);
            self.ends.extend(end);
        }
    }
}

impl DiskFiles for TestDisk {
    fn files(&self) -> Result<Vec<FileId>, DiskError> {
        Ok(self.files.keys().copied().collect())
    }

    fn read(&self, file: FileId) -> Result<Bytes, DiskError> {
        if self.unreadable == Some(file) {
            return Err(DiskError::Unreadable { file, at: 0, error: "a bad sector".to_owned() });
        }
        Ok(Bytes::copy_from_slice(&self.files[&file]))
    }

    fn size(&self, file: FileId) -> Result<u64, DiskError> {
        Ok(self.files[&file].len() as u64)
    }

    fn read_range(&self, file: FileId, at: u64, length: usize) -> Result<Bytes, DiskError> {
        self.reads.set(self.reads.get() + 1);
        if let Some(error) = &self.refuses {
            return Err(error.clone());
        }
        let bytes = self.read(file)?;
        Ok(bytes.slice(at as usize..bytes.len().min(at as usize + length)))
    }
}

impl Disk for TestDisk {
    fn submit(&mut self, changes: Vec<Change>, _: Time) {
        assert!(self.batch.replace(changes).is_none());
        self.begun += 1;
    }

    fn poll(&mut self, _: Time) -> Option<Outcome> {
        if self.mode == DiskMode::Hold {
            return None;
        }
        let changes = self.batch.take()?;
        let can_wait = |it: &Change| matches!(it, Change::Create { urgent: false, .. });
        let reserve = if changes.iter().any(can_wait) { RESERVE } else { 0 };
        if self.room.is_some_and(|room| self.bytes_after(&changes) + reserve > room) {
            return Some(Outcome::Full(changes));
        }
        match self.mode {
            DiskMode::Full => return Some(Outcome::Full(changes)),
            DiskMode::Fail => return Some(Outcome::Failed(DiskError::Sync)),
            DiskMode::Step => {
                self.mode = DiskMode::Hold;
                self.end(changes);
            }
            DiskMode::Finish | DiskMode::Hold => self.end(changes),
        }
        Some(Outcome::Done)
    }

    fn wait(&mut self) -> Outcome {
        self.poll(Time::default()).expect("a batch that ends")
    }

    fn reserve(&self) -> Option<u64> {
        self.room.map(|room| room.saturating_sub(self.bytes_after(&[])).min(RESERVE))
    }
}

type Log = SegmentLog<TestDisk>;
/// Term, vote, and the entries as `term:text`.
type State = (u64, Option<u64>, Vec<String>);

const SMALL: Options = Options {
    segment_bytes: 256 + LINK_BYTES as u64,
    backlog_bytes: 4096,
    pack_bytes: 256,
    unreferenced_bytes: 1024,
    cached_bytes: 0,
    shares_payloads: true,
    list_length: 3,
    salt: 0,
};

fn identity() -> Identity {
    Identity { cluster: Uuid::from_u128(7), server: ServerId(2) }
}

fn members(count: u64) -> Configuration {
    Configuration::new((1..=count).map(ServerId))
}

fn new_log() -> Log {
    new_log_with(&PersistentState::founding(members(3)), SMALL)
}

fn new_log_with(founding: &PersistentState, options: Options) -> Log {
    let mut disk = TestDisk::default();
    SegmentLog::format(&mut disk, &identity(), founding, options).unwrap();
    SegmentLog::open(disk, identity(), options).unwrap()
}

fn open(disk: TestDisk) -> Result<Log, StorageError> {
    SegmentLog::open(disk, identity(), SMALL)
}

/// Opens the log as a restarted server would find it on this disk.
fn reopened(log: &Log) -> Result<Log, StorageError> {
    open(TestDisk { batch: None, mode: DiskMode::Finish, ..log.disk.clone() })
}

fn ms(milliseconds: u64) -> Time {
    Time::default() + Duration::from_millis(milliseconds)
}

fn entries(term: u64, texts: &[&str]) -> Entries {
    let entry = |text: &&str| Entry {
        term: Term(term),
        payload: match *text {
            "" => Payload::NoOp,
            text => Payload::Command(Bytes::copy_from_slice(text.as_bytes())),
        },
    };
    texts.iter().map(entry).collect()
}

fn state(log: &Log) -> State {
    let read = log.read(log.log.base.index, Index(u64::MAX), u64::MAX);
    let text = |entry: &Entry| match &entry.payload {
        Payload::NoOp => format!("{}:", entry.term),
        Payload::Configuration(members) => format!("{}:{:?}", entry.term, members.voters()),
        Payload::Command(bytes) => format!("{}:{}", entry.term, String::from_utf8_lossy(bytes)),
    };
    let metas = log.load().persistent.log;
    assert_eq!(metas, read.iter().map(Entry::meta).collect::<Vec<_>>());
    (log.vote.term.0, log.vote.voted_for.map(|id| id.0), read.iter().map(text).collect())
}

/// Writes that fill several segments and replace earlier ones. One record is larger than a segment.
const SCRIPT: [fn(&mut Log) -> WriteId; 9] = [
    |log| log.save_vote(Term(1), Some(ServerId(2))),
    |log| log.append(Index(1), entries(1, &["", "ahoy", "set sail"])),
    |log| log.append(Index(4), entries(1, &["reef the sail"])),
    |log| log.save_vote(Term(2), None),
    |log| log.append(Index(3), entries(2, &["", "to port"])),
    |log| log.append(Index(5), entries(2, &[&"all hands ".repeat(40)])),
    |log| log.save_vote(Term(4), Some(ServerId(1))),
    |log| log.append(Index(5), entries(3, &["to starboard", "steady"])),
    |log| log.append(Index(7), entries(4, &["land"])),
];

/// Returns a log with the first `durable` writes of the script on its disk and the rest in flight,
/// and the states after 0, 1, 2 ... writes.
fn script(durable: usize) -> (Log, Vec<State>) {
    let mut log = new_log();
    let mut states = vec![state(&log)];
    for (number, write) in SCRIPT.iter().enumerate() {
        if number == durable {
            log.disk.mode = DiskMode::Hold;
        }
        write(&mut log);
        if number < durable {
            log.sync(ms(0));
        }
        states.push(state(&log));
    }
    log.sync(ms(0));
    assert_eq!(log.durable.write == log.written, durable == SCRIPT.len());
    (log, states)
}

#[test]
fn summary_forgets_an_overwritten_configuration() {
    let configuration = |count| {
        let entry = Entry { term: Term(1), payload: Payload::Configuration(members(count).into()) };
        Entries::from_iter([entry])
    };
    let mut log = new_log();
    log.save_vote(Term(2), None);
    log.append(Index(1), configuration(4));
    log.append(Index(2), configuration(5));
    log.append(Index(2), entries(2, &[""]));
    log.sync(ms(0));

    let (summary, _) = super::summary::summarize(&log.disk, &identity(), &SMALL, |_| {});
    assert_eq!(summary.members(), members(4).members());
}

#[test]
fn reopened_log_has_all_writes() {
    let (log, states) = script(SCRIPT.len());
    assert!(log.disk.files.len() > 2, "several segments");
    let again = reopened(&log).unwrap();
    assert_eq!(state(&again), states[SCRIPT.len()]);
    assert_eq!(again.torn, None);
    assert_eq!(again.durable.last, Index(7));
}

/// TRAPS 3, 4 and 74: the power fails after every single byte in flight. What survives is a prefix
/// of the writes that includes everything durable, and what is cut off does not reappear when the
/// log continues.
#[test]
fn trap_04_every_crash_point_recovers_to_a_prefix() {
    let mut torn = 0;
    for durable in 0..SCRIPT.len() {
        let (log, states) = script(durable);
        let in_flight = log.disk.batch.clone().expect("writes under way");
        let mut disk = TestDisk { batch: None, mode: DiskMode::Finish, ..log.disk.clone() };
        let mut furthest = durable;
        for change in in_flight {
            let partial: Vec<TestDisk> = match &change {
                Change::Remove { .. } => panic!("nothing is compacted"),
                // The file exists with its full size, or not at all.
                Change::Create { .. } => Vec::new(),
                Change::Write { file, at, bytes } => (0..bytes.len())
                    .map(|kept| {
                        let mut disk = disk.clone();
                        let bytes = bytes[..kept].to_vec();
                        disk.apply(Change::Write { file: *file, at: *at, bytes: bytes.into() });
                        disk
                    })
                    .collect(),
            };
            for disk in partial {
                let mut log = open(disk).expect("a torn tail is no damage");
                let kept = (furthest..states.len()).find(|kept| states[*kept] == state(&log));
                furthest = kept.expect("a whole number of writes, never fewer than before");
                torn += usize::from(log.torn.is_some());
                // The log continues, and is read once more.
                let next = Index(log.log.last.index.0 + 1);
                log.append(next, entries(9, &["onward"]));
                log.flush(ms(1));
                let again = reopened(&log).unwrap();
                assert_eq!(state(&again), state(&log));
                assert_eq!((again.torn, again.protected), (None, log.written.0));
            }
            disk.apply(change);
        }
        assert_eq!(state(&open(disk).unwrap()), states[SCRIPT.len()]);
    }
    assert!(torn > 1000, "{torn} tails were torn");
}

/// TRAPS 74: of two writes in flight, only the second survived a crash. It is ignored, and does not
/// reappear when a record of the same length replaces the first.
#[test]
fn trap_74_writes_after_torn_record_do_not_reappear() {
    let mut log = new_log();
    log.append(Index(1), entries(1, &["the first segment is full"]));
    log.flush(ms(0));
    log.disk.mode = DiskMode::Hold;
    log.save_vote(Term(1), Some(ServerId(1)));
    log.save_vote(Term(2), Some(ServerId(2)));
    log.sync(ms(0));
    let in_flight = log.disk.batch.take().unwrap();
    let [create, Change::Write { file, at: 0, bytes }] = &in_flight[..] else {
        panic!("{in_flight:?}")
    };
    log.disk.apply(create.clone());
    let first = record::size(payload::VOTE_LENGTH);
    let header = &bytes[..HEADER_BYTES];
    let second = &bytes[HEADER_BYTES + first..];
    for (at, bytes) in [(0, header), (HEADER_BYTES + first, second)] {
        log.disk.apply(Change::Write { file: *file, at: at as u64, bytes: bytes.to_vec().into() });
    }
    let mut log = reopened(&log).unwrap();
    assert!(log.torn.is_some() && log.vote.term == Term(0));
    let vote = log.save_vote(Term(1), Some(ServerId(3)));
    log.sync(ms(0));
    assert_eq!(log.durable(ms(0)).unwrap().write, vote);
    assert_eq!(state(&reopened(&log).unwrap()).0, 1);
}

/// TRAPS 74: of two writes in flight, a crash left only the beginning of the second. After the
/// restart, the first is replaced, the second is repeated in a later term, and another crash leaves
/// only its end. The old beginning and the new end do not make up the old entry.
#[test]
fn trap_74_torn_record_is_not_completed_by_a_later_one() {
    let crash = |log: &mut Log, kept: Range<usize>| {
        let in_flight = log.disk.batch.take().unwrap();
        let Change::Write { file, at, bytes } = &in_flight[0] else { panic!("{in_flight:?}") };
        let at = at + kept.start as u64;
        let bytes = bytes[kept].to_vec();
        log.disk.apply(Change::Write { file: *file, at, bytes: bytes.into() });
        reopened(log).unwrap()
    };
    let mut log = roomy_log();
    log.disk.mode = DiskMode::Hold;
    // This record has 64 bytes, the next one 80. The term is among the first 64.
    log.append(Index(1), entries(1, &["aye"]));
    log.append(Index(2), entries(1, &["all hands on deck"]));
    log.sync(ms(0));
    let mut log = crash(&mut log, 64..128);
    assert!(state(&log).2.is_empty());
    log.append(Index(1), entries(2, &["nay"]));
    log.sync(ms(0));
    log.disk.mode = DiskMode::Hold;
    log.append(Index(2), entries(2, &["all hands on deck"]));
    log.sync(ms(0));
    let log = crash(&mut log, 64..80);
    assert_eq!(state(&log).2, ["2:nay"]);
}

/// TRAPS 73: flips every bit on the disk. Either the server does not start, or nothing is missing.
#[test]
fn trap_73_no_flipped_bit_goes_unnoticed() {
    let (mut log, states) = script(SCRIPT.len());
    log.flush(ms(1));
    let mut refused = 0;
    let mut harmless = 0;
    for (file, bytes) in log.disk.files.clone() {
        for bit in 0..bytes.len() * 8 {
            let mut disk = log.disk.clone();
            disk.files.get_mut(&file).unwrap()[bit / 8] ^= 1 << (bit % 8);
            match open(disk) {
                Ok(opened) => {
                    assert_eq!(state(&opened), states[SCRIPT.len()], "{file} bit {bit}");
                    harmless += 1;
                }
                Err(StorageError::Damaged { file: found, at, .. }) => {
                    assert!(found <= file && (found < file || at as usize <= bit / 8));
                    refused += 1;
                }
                Err(error) => panic!("{file} bit {bit}: {error}"),
            }
        }
    }
    assert!(refused > 5000 && harmless > 500, "{refused} {harmless}");
}

/// TRAPS 73: zeroed sectors, truncated or missing files, and records in the wrong place.
#[test]
fn trap_73_lost_and_misdirected_bytes_are_noticed() {
    let (mut log, states) = script(SCRIPT.len());
    log.flush(ms(1));
    let last = *log.disk.files.keys().next_back().unwrap();
    let corrupted = |disk: TestDisk, what: &str| match open(disk) {
        Err(StorageError::Damaged { .. } | StorageError::Truncated { .. }) => {}
        Err(error) => panic!("{what}: {error}"),
        Ok(log) => panic!("{what}: {:?}", state(&log)),
    };
    for (file, bytes) in &log.disk.files {
        // A segment that loses only its link has lost no data.
        let records = &bytes[..bytes.len() - LINK_BYTES];
        let used = records.iter().rposition(|byte| *byte != 0).unwrap();
        // The very last record, a sync mark, may be missing.
        let protected = if *file == last { used - record::size(0) } else { used };
        for at in (0..protected).step_by(8) {
            let mut disk = log.disk.clone();
            let end = bytes.len().min(at + 64);
            disk.files.get_mut(file).unwrap()[at..end].fill(0);
            match open(disk) {
                Err(StorageError::Damaged { .. }) => {}
                // No later record is left to reveal the loss.
                Ok(_) => assert!(*file == last && end > protected, "{file} {at}"),
                Err(error) => panic!("{file} {at}: {error}"),
            }
            let mut disk = log.disk.clone();
            disk.files.get_mut(file).unwrap().copy_within(at..end, (at + 8) % (protected - 64));
            match open(disk) {
                Err(StorageError::Damaged { .. }) => {}
                Ok(log) => assert_eq!(state(&log), states[SCRIPT.len()], "bytes equal to these"),
                Err(error) => panic!("{file} {at}: {error}"),
            }
        }
        for length in 0..used {
            let mut disk = log.disk.clone();
            disk.files.get_mut(file).unwrap().truncate(length);
            corrupted(disk, "is truncated");
        }
        let mut disk = log.disk.clone();
        disk.files.remove(file);
        corrupted(disk, "gone");
    }
}

/// TRAPS 73: there is no link to the segment yet, but no crash leaves a file without its full size.
#[test]
fn trap_73_an_empty_segment_is_no_torn_tail() {
    let mut log = new_log();
    log.append(Index(1), entries(1, &["the first segment has no room for it"]));
    log.sync(ms(0));
    let file = FileId::Log(log.segment.number);
    log.disk.files.get_mut(&file).unwrap().clear();
    assert_eq!(reopened(&log).err(), Some(StorageError::Truncated { file, bytes: 0 }));
}

/// TRAPS 73: a copy left out the zeros at the end. What was there is unknown, and no record is made
/// up.
#[test]
fn trap_73_shortened_segment_is_reported_as_truncated() {
    let mut log = roomy_log();
    append_synced(&mut log, 1, "ahoy");
    log.flush(ms(0));
    let file = FileId::Log(1);
    let bytes = 8191;
    log.disk.files.get_mut(&file).unwrap().truncate(bytes as usize);
    assert_eq!(reopened(&log).err(), Some(StorageError::Truncated { file, bytes }));
}

/// TRAPS 73: a crash lost only the link to the last segment. The restarted server writes it, even
/// if it has nothing else to write.
#[test]
fn trap_73_link_lost_in_crash_is_rewritten() {
    let mut log = new_log();
    log.append(Index(1), entries(1, &["the first segment has no room for it"]));
    log.flush(ms(0));
    let link = SMALL.segment_bytes as usize - LINK_BYTES;
    log.disk.files.get_mut(&FileId::Log(1)).unwrap()[link..].fill(0);
    log.disk.ends.clear();
    let mut log = reopened(&log).unwrap();
    log.durable(ms(0)).unwrap();
    log.disk.files.remove(&FileId::Log(2));
    let corrupted = StorageError::Damaged { file: FileId::Log(2), at: 0, sequence: 3 };
    assert_eq!(reopened(&log).err(), Some(corrupted));
}

/// TRAPS 45: a server does not start from an empty disk, or from that of another server.
#[test]
fn trap_45_a_disk_that_is_not_this_servers_is_refused() {
    assert!(matches!(open(TestDisk::default()), Err(StorageError::NotFormatted)));
    let (log, _) = script(3);
    for (cluster, server) in [(7, 3), (8, 2)] {
        let other = Identity { cluster: Uuid::from_u128(cluster), server: ServerId(server) };
        let refused = SegmentLog::open(log.disk.clone(), other, SMALL).err();
        let Some(StorageError::IdentityMismatch { expected, .. }) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(expected, other);
    }
    let mut disk = log.disk.clone();
    let refused = SegmentLog::format(&mut disk, &identity(), &PersistentState::joining(), SMALL);
    assert_eq!(refused, Err(StorageError::NotEmpty(FileId::Log(1))));
}

#[test]
fn a_log_of_a_later_format_is_refused_as_such() {
    let mut log = new_log();
    let bytes = log.disk.files.get_mut(&FileId::Log(1)).unwrap();
    bytes[32] = 2;
    let mut sum = crc32fast::Hasher::new();
    sum.update(&0u64.to_le_bytes());
    sum.update(&bytes[4..HEADER_BYTES]);
    let sum = sum.finalize();
    bytes[..4].copy_from_slice(&sum.to_le_bytes());
    let format = StorageError::Format { file: FileId::Log(1), found: 2, expected: 1 };
    assert_eq!(reopened(&log).err(), Some(format));
}

/// TRAPS 73: what a client writes is never taken for a record, whatever it looks like.
#[test]
fn trap_73_records_inside_payloads_are_ignored() {
    let (log, _) = script(SCRIPT.len());
    let raw = Bytes::from(log.disk.files.values().flatten().copied().collect::<Vec<u8>>());
    let mut log = new_log();
    log.disk.mode = DiskMode::Hold;
    let payload = Payload::Command(raw);
    log.append(Index(1), vec![Entry { term: Term(1), payload }].into());
    log.sync(ms(0));
    for change in log.disk.batch.take().unwrap() {
        log.disk.apply(change);
    }
    // The head of the record is torn; the records copied into its payload are all intact.
    log.disk.files.get_mut(&FileId::Log(2)).unwrap()[HEADER_BYTES] ^= 1;
    let again = reopened(&log).unwrap();
    assert!(again.torn.is_some() && again.log.last.index == Index(0));
}

/// An empty log with a salt, whose segments have space for more than a few records.
fn roomy_log() -> Log {
    let options = Options { segment_bytes: 8192, backlog_bytes: 8192, salt: 5, ..SMALL };
    new_log_with(&PersistentState::founding(members(3)), options)
}

/// Appends an entry and syncs it, without a sync mark after it.
fn append_synced(log: &mut Log, index: u64, text: &str) {
    log.append(Index(index), entries(1, &[text]));
    log.sync(ms(0));
    assert_eq!(log.durable(ms(0)).unwrap().last, Index(index));
}

/// TRAPS 73: old content follows the end of a log. The client that wrote it may have known
/// everything on which the checksum of a record depends, except for the salt.
#[test]
fn trap_73_client_cannot_forge_records_without_salt() {
    let mut log = roomy_log();
    append_synced(&mut log, 1, "ahoy");
    let Segment { number, crc_seed, at, .. } = log.segment;
    let file = FileId::Log(number);
    let at = at + 64;
    let with_mark = |crc_seed| {
        let mut log = reopened(&log).unwrap();
        let mut mark = Vec::new();
        record::write(
            &mut mark,
            crc_seed,
            at,
            (RecordKind::SyncMark, 1 << 40, (1 << 40) - 1),
            |_| {},
        );
        let there = &mut log.disk.files.get_mut(&file).unwrap()[at as usize..];
        there[..mark.len()].copy_from_slice(&mark);
        reopened(&log).map(|log| (log.log.last.index, log.torn))
    };
    assert_eq!(with_mark(CrcSeed::new(&identity(), file)), Ok((Index(1), None)));
    assert!(matches!(with_mark(crc_seed), Err(StorageError::Damaged { .. })));
}

/// TRAPS 73: the record that reveals a loss may end with zeros, as the rest of the file does.
#[test]
fn trap_73_lost_write_before_zero_padded_record_is_detected() {
    for end in ["x", "\0"] {
        let mut log = roomy_log();
        append_synced(&mut log, 1, "ahoy");
        let from = log.segment.at as usize;
        append_synced(&mut log, 2, "set sail");
        let to = log.segment.at as usize;
        append_synced(&mut log, 3, &format!("to port{}", end.repeat(3000)));
        log.disk.files.get_mut(&FileId::Log(1)).unwrap()[from..to].fill(0);
        assert!(matches!(reopened(&log).err(), Some(StorageError::Damaged { .. })), "{end:?}");
    }
}

/// TRAPS 72: a failed sync is not retried, whatever the disk reports later.
#[test]
fn trap_72_a_failed_sync_is_final() {
    let (mut log, _) = script(3);
    log.disk.batch = None;
    let mut log = reopened(&log).unwrap();
    let before = log.durable(ms(0)).unwrap();
    log.disk.mode = DiskMode::Fail;
    log.append(Index(5), entries(5, &["lost"]));
    log.sync(ms(1));
    let failed = Err(StorageError::Disk(DiskError::Sync));
    assert_eq!(log.durable(ms(1)), failed);
    log.disk.mode = DiskMode::Finish;
    let begun = log.disk.begun;
    log.append(Index(6), entries(5, &["lost, too"]));
    log.sync(ms(2));
    assert_eq!(log.durable(ms(500)), failed);
    log.flush(ms(600));
    assert_eq!(log.disk.begun, begun);
    assert_eq!(reopened(&log).unwrap().durable.last, before.last);
}

/// TRAPS 74: on a full disk, nothing becomes durable and nothing is lost. The backlog is bounded.
#[test]
fn trap_74_a_full_disk_is_waited_for_within_bounds() {
    let (mut log, _) = script(3);
    log.disk.batch = None;
    let mut log = reopened(&log).unwrap();
    let before = log.durable(ms(0)).unwrap();
    log.disk.mode = DiskMode::Full;
    let first = before.last.0 + 1;
    for index in first..first + 5 {
        log.append(Index(index), entries(5, &["patience"]));
        log.sync(ms(0));
        assert_eq!(log.durable(ms(0)), Ok(before));
        assert!(log.is_full());
    }
    assert_eq!(log.deadline(), Some(ms(100)), "it is tried again");
    let begun = log.disk.begun;
    assert_eq!((log.durable(ms(99)), log.disk.begun), (Ok(before), begun), "not before");
    assert_eq!((log.durable(ms(100)), log.disk.begun), (Ok(before), begun + 1));
    log.disk.mode = DiskMode::Finish;
    let after = log.durable(ms(200)).unwrap();
    assert_eq!((after.write, after.last), (log.written, Index(first + 4)));
    assert!(!log.is_full());
    assert_eq!(state(&reopened(&log).unwrap()), state(&log));

    log.disk.mode = DiskMode::Full;
    log.durable(ms(250)).unwrap();
    assert!(log.disk.batch.is_none() && !log.is_full(), "only the mark waits");
    for index in first + 5.. {
        log.append(Index(index), entries(5, &["a line that nobody will ever acknowledge"]));
        log.sync(ms(300));
        match log.durable(ms(300)) {
            Ok(durable) => assert_eq!(durable, after),
            Err(StorageError::Backlog { bytes, limit }) => {
                assert!(limit == 4096 && bytes > limit && bytes < limit + 200);
                break;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// TRAPS 71: nothing is durable before its sync is done, and a sync does not cover what is written
/// while it is in progress.
#[test]
fn trap_71_a_batch_covers_what_was_written_before_it_began() {
    let mut log = new_log();
    log.disk.mode = DiskMode::Hold;
    let vote = log.save_vote(Term(3), Some(ServerId(2)));
    log.sync(ms(0));
    log.append(Index(1), entries(3, &["a"]));
    log.sync(ms(1));
    assert!(log.durable(ms(1)).unwrap().write < vote);
    let mut disk = log.disk.clone();
    for change in disk.batch.take().unwrap() {
        disk.apply(change);
    }
    assert_eq!(state(&open(disk).unwrap()), (3, Some(2), vec![]));
    log.disk.mode = DiskMode::Finish;
    assert_eq!(log.durable(ms(2)).unwrap().last, Index(1), "the second began with the first's end");
    assert_eq!(log.disk.begun, 3, "with the one that formatted it");
}

/// TRAPS 15: even after a restart in the term of a vote, the sync of the vote says nothing about
/// what that term does to the log.
#[test]
fn trap_15_recovered_vote_does_not_imply_durable_entries() {
    let mut log = new_log();
    log.append(Index(1), entries(1, &["a", "b", "c"]));
    log.save_vote(Term(2), None);
    log.flush(ms(0));
    let mut log = reopened(&log).unwrap();
    log.disk.mode = DiskMode::Hold;
    let vote = log.save_vote(Term(2), Some(ServerId(3)));
    log.sync(ms(1));
    log.append(Index(2), entries(2, &["x"]));
    log.disk.mode = DiskMode::Finish;
    let durable = Durable { write: vote, term: Term(1), last: Index(3), ..Durable::default() };
    assert_eq!(log.durable(ms(2)), Ok(durable));
}

/// A sync mark follows if nothing else does, and only once.
#[test]
fn sync_mark_protects_last_record() {
    let mut log = roomy_log();
    let at = log.segment.at;
    log.append(Index(1), entries(1, &["a"]));
    log.sync(ms(10));
    assert_eq!(log.deadline(), Some(ms(60)));
    let mut disk = log.disk.clone();
    disk.files.get_mut(&FileId::Log(1)).unwrap()[at as usize + 40] ^= 1;
    let cut = open(disk).unwrap();
    assert!(cut.torn.is_some() && cut.log.last.index == Index(0), "as if a crash had torn it");
    log.durable(ms(60)).unwrap();
    assert_eq!((log.protected, log.deadline()), (log.written.0, None));
    let mut disk = log.disk.clone();
    disk.files.get_mut(&FileId::Log(1)).unwrap()[at as usize + 40] ^= 1;
    let place = StorageError::Damaged { file: FileId::Log(1), at, sequence: 3 };
    assert_eq!(open(disk).err(), Some(place));
    let again = reopened(&log).unwrap();
    assert_eq!(again.deadline(), None, "it is protected already");
}

/// A log that is reopened with an unprotected end gets its sync mark.
#[test]
fn recovery_writes_missing_sync_mark() {
    let mut log = new_log();
    log.append(Index(1), entries(1, &["a"]));
    log.sync(ms(10));
    let mut again = reopened(&log).unwrap();
    again.durable(ms(0)).unwrap();
    assert_eq!(again.protected, again.written.0);
}
