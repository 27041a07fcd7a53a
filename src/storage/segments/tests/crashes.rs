//! These tests write entries and snapshots to a log, compact it, and crash it at every possible
//! point. The log must recover each time.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::lists::put_tree;
use super::snapshots::{chunk, put, snapshot};
use super::*;

/// The complete state of a storage, with the whole log: compacted entries may come back.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Moment {
    vote: Vote,
    snapshot: Snapshot,
    /// Where the log would begin if nothing had been compacted.
    base: Index,
    log: Vec<Entry>,
}

impl Moment {
    fn append(&mut self, first: Index, entries: &Entries) {
        self.log.truncate((first.previous() - self.base) as usize);
        self.log.extend(entries.iter().cloned());
    }

    /// Returns whether this is what a restarted server finds, if the log was compacted up to
    /// `compacted` at most.
    fn is(&self, log: &Log, compacted: Index) -> bool {
        let base = log.log.base.index;
        let read = log.read(base, Index(u64::MAX), u64::MAX);
        let known = (base - self.base) as usize;
        let snapshot = log.snapshots.latest();
        (log.vote, snapshot) == (self.vote, &self.snapshot)
            && base >= self.base
            && base <= compacted.max(self.base)
            && base <= snapshot.meta.last_included.index
            && self.log.get(known..).is_some_and(|log| log.iter().eq(read.iter()))
            && log.verify_chunks().is_ok()
    }
}

enum Op {
    Vote(u64, Option<u64>),
    Append(u64, Entries),
    Put(&'static str),
    /// Puts a chunk that is part of the payload of this entry.
    PutFromLog(u64, &'static str),
    /// Index and term of the last entry, chunks, and whether the log is kept.
    Snapshot(u64, u64, &'static [&'static str], bool),
    /// Like `Snapshot`, with a tree whose lists have these chunks.
    Tree(u64, u64, &'static [&'static [&'static str]]),
    Compact(u64),
    Recovered,
    /// Waits until everything is durable.
    Wait,
}

const BIG: &str = "a chunk that is larger than a pack: so it has one of its own, of just the right \
    size, and no other chunk is ever written to that pack, however small. It takes a few more \
    words than one would think to fill a pack of two hundred and fifty six bytes, which is small.";

const FLAG: &str = "let it fly from the highest mast there is";
const WEATHER: &str = "for the weather is about to change";

/// Returns a part of the payload of an entry, as a slice of the log's memory.
fn part_of(log: &Log, index: u64, text: &str) -> Bytes {
    let entries = log.read(Index(index - 1), Index(index), u64::MAX);
    let Some(Payload::Command(bytes)) = entries.last().map(|entry| &entry.payload) else {
        panic!("a command")
    };
    let at = bytes.windows(text.len()).position(|it| it == text.as_bytes());
    bytes.slice(at.unwrap()..at.unwrap() + text.len())
}

fn script() -> Vec<Op> {
    use Op::*;
    let words = |term, texts: &[&str]| entries(term, texts);
    let members = |term, count| -> Entries {
        let payload = Payload::Configuration(members(count).into());
        vec![Entry { term: Term(term), payload }].into()
    };
    vec![
        Vote(1, Some(2)),
        Append(1, words(1, &["", "ahoy", "set sail"])),
        Append(4, words(1, &["hoist the flag and let it fly from the highest mast there is"])),
        Put("hold"),
        Append(5, words(1, &["reef the sail", "lost in a storm", "as are these"])),
        PutFromLog(4, FLAG),
        Put("deck"),
        Put("sails"),
        Vote(2, None),
        Append(6, words(2, &["", "to port"])),
        Append(8, members(2, 5)),
        Wait,
        Snapshot(5, 1, &["hold", "deck", FLAG, "sails", "deck"], true),
        Append(9, words(2, &["all hands on deck, for the weather is about to change"])),
        Wait,
        Compact(3),
        Append(10, words(2, &["now the log begins later", "and later"])),
        Vote(3, Some(3)),
        Compact(5),
        Append(11, words(3, &["one who cuts off the tail of the log writes this instead of it"])),
        Put(BIG),
        Put("crew"),
        Wait,
        PutFromLog(9, WEATHER),
        Snapshot(10, 2, &[WEATHER, FLAG, "hold", BIG, "crew", FLAG], true),
        Append(12, words(3, &["a third of the chunks are those of before"])),
        Compact(9),
        Put("cargo"),
        Wait,
        Append(13, words(3, &["a snapshot", "and what it covers", "are not all that is there"])),
        Snapshot(12, 3, &["hold", "cargo", FLAG, "crew"], true),
        Recovered,
        Compact(12),
        Wait,
        Put("half of a snapshot that is on its way"),
        Put("the other half, which is a bit longer than the first half"),
        Append(14, words(4, &["this conflicts", "and this, too", "and what follows"])),
        Wait,
        Snapshot(14, 7, &["half of a snapshot that is on its way", FLAG, "hold", "crew"], false),
        Vote(8, Some(1)),
        Append(15, words(8, &["", "onward", "to an island that is on no map of these waters"])),
        Wait,
        Snapshot(16, 8, &["hold"], true),
        Compact(16),
        Append(18, words(8, &["land"])),
        Wait,
    ]
}

/// TRAPS 7, 74: the power fails in every batch, at every point. Whatever is left, everything
/// durable is there, the rest is there up to some write, and the snapshot is complete.
#[test]
fn trap_74_every_crash_point_of_snapshots_and_compaction_recovers() {
    for seed in 0..4 {
        let mut run = Run::new(seed);
        for op in script() {
            run.act(op);
        }
        let Run { log, torn, removed, crashes, .. } = run;
        assert_eq!(log.log.base, Position::new(Term(8), Index(16)));
        assert!(torn > 300 && removed > 200 && crashes > 600, "{torn} {removed} {crashes}");
        let packs = log.disk.files.keys().filter(|file| matches!(file, FileId::Pack(_))).count();
        assert!(packs <= 4 && log.disk.files.len() - packs <= 4, "{:?}", log.disk.files.keys());
    }
}

/// The log recovers from a power failure at every point when snapshots have lists, too. That covers
/// the lists, which outlive the snapshot that wrote them, and the places that they state.
#[test]
fn every_crash_point_of_snapshots_with_lists_recovers() {
    use Op::*;
    let filler = || entries(1, &["something else that takes some room in the log", "and more"]);
    for seed in 0..4 {
        let script = [
            Append(
                1,
                entries(1, &["hoist the flag and let it fly from the highest mast there is"]),
            ),
            PutFromLog(1, FLAG),
            Put("hold"),
            Put("deck"),
            Tree(1, 1, &[&[FLAG, "hold"], &["deck"]]),
            Append(2, entries(1, &["all hands on deck, for the weather is about to change"])),
            Append(3, filler()),
            PutFromLog(2, WEATHER),
            Tree(3, 1, &[&[FLAG, "hold"], &["deck", WEATHER]]),
            Append(5, filler()),
            Compact(3),
            Put("crew"),
            Tree(5, 1, &[&[FLAG, "hold"], &["crew"]]),
            Append(7, filler()),
            Compact(5),
            Tree(7, 1, &[&[FLAG, "hold"], &["crew"]]),
            Compact(7),
            Wait,
        ];
        let mut run = Run::new(seed);
        for op in script {
            run.act(op);
        }
        assert!(run.removed > 50 && run.crashes > 300, "{} {}", run.removed, run.crashes);
        assert!(!run.log.has_chunk(&chunk(WEATHER).0) && run.log.has_chunk(&chunk(FLAG).0));
    }
}

struct Run {
    rng: ChaCha8Rng,
    log: Log,
    /// The state after each write.
    moments: Vec<(WriteId, Moment)>,
    compacted: Index,
    /// What restarted servers have found.
    torn: usize,
    removed: usize,
    crashes: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        let founding =
            PersistentState { recovering: true, ..PersistentState::founding(members(3)) };
        let mut log = new_log_with(&founding, SMALL);
        log.disk.mode = DiskMode::Hold;
        let snapshot = Snapshot { meta: founding.snapshot, ..Snapshot::default() };
        let first = Moment { vote: log.vote, snapshot, base: Index(0), log: Vec::new() };
        let moments = vec![(WriteId(0), first)];
        let rng = ChaCha8Rng::seed_from_u64(seed);
        Self { rng, log, moments, compacted: Index(0), torn: 0, removed: 0, crashes: 0 }
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.rng.next_u64() % limit as u64) as usize
    }

    fn act(&mut self, op: Op) {
        let log = &mut self.log;
        let mut moment = self.moments.last().unwrap().1.clone();
        let write = match op {
            Op::Vote(term, server) => {
                let term = Term(term);
                let voted_for = server.map(ServerId);
                moment.vote = Vote { term, voted_for, ..moment.vote };
                Some(log.save_vote(term, voted_for))
            }
            Op::Append(first, entries) => {
                moment.append(Index(first), &entries);
                Some(log.append(Index(first), entries))
            }
            Op::Put(text) => {
                put(log, text);
                None
            }
            Op::PutFromLog(index, text) => {
                let bytes = part_of(log, index, text);
                let put = log.packs.last_put();
                assert_eq!(log.put_chunk(chunk(text).0, bytes), put, "it is not written again");
                None
            }
            Op::Snapshot(index, term, texts, keep_log) => {
                let saved = snapshot(index, term, texts);
                moment.snapshot = saved.clone();
                if !keep_log {
                    moment.base = Index(index);
                    moment.log = Vec::new();
                }
                Some(log.save_snapshot(saved, keep_log))
            }
            Op::Tree(index, term, lists) => {
                let chunks = [put_tree(log, lists)].into();
                self.act(Op::Wait);
                moment.snapshot = Snapshot { chunks, ..snapshot(index, term, &[]) };
                Some(self.log.save_snapshot(moment.snapshot.clone(), true))
            }
            Op::Compact(to) => {
                log.compact(Index(to));
                self.compacted = Index(to);
                None
            }
            Op::Recovered => {
                moment.vote.recovering = false;
                Some(log.save_recovered())
            }
            Op::Wait => {
                while self.log.next_batch().is_some()
                    || self.log.packs.is_waiting()
                    || !self.log.queue.is_empty()
                    || self.log.batch.is_some()
                {
                    self.log.sync(ms(0));
                    self.crash_and_go_on();
                }
                assert_eq!(self.log.durable.write, self.log.written);
                assert_eq!(self.log.durable.chunks, self.log.packs.last_put());
                return;
            }
        };
        self.moments.extend(write.map(|write| (write, moment)));
        if self.below(2) == 0 {
            self.log.sync(ms(0));
            self.crash_and_go_on();
        }
    }

    /// Tries every crash during the batch in flight, then lets it complete.
    fn crash_and_go_on(&mut self) {
        let Some(changes) = self.log.disk.batch.clone() else { return };
        let before = TestDisk { batch: None, mode: DiskMode::Hold, ..self.log.disk.clone() };
        let mut disk = before.clone();
        for change in &changes {
            if let Change::Write { file, at, bytes } = change {
                for kept in (0..bytes.len()).step_by(13) {
                    let mut disk = disk.clone();
                    let bytes = bytes[..kept].to_vec();
                    disk.apply(Change::Write { file: *file, at: *at, bytes: bytes.into() });
                    self.check(disk);
                }
            }
            self.check(disk.clone());
            disk.apply(change.clone());
        }
        for _ in 0..10 {
            let torn = self.torn(before.clone(), &changes);
            self.check(torn);
        }
        self.log.disk.mode = DiskMode::Step;
        self.log.durable(ms(0)).unwrap();
        self.check(TestDisk { batch: None, ..self.log.disk.clone() });
    }

    /// Returns the disk after a crash that leaves any part of a batch.
    fn torn(&mut self, mut disk: TestDisk, changes: &[Change]) -> TestDisk {
        for change in changes {
            match (self.below(3), change.clone()) {
                (0, Change::Create { .. }) => break,
                (0, _) => {}
                (1, Change::Write { file, at, bytes }) => {
                    let from = self.below(bytes.len()) / 8 * 8;
                    let bytes = bytes[from..].to_vec();
                    disk.apply(Change::Write { file, at: at + from as u64, bytes: bytes.into() });
                }
                (_, change) => disk.apply(change),
            }
        }
        disk
    }

    /// Checks what a restarted server finds on this disk, and the one after it.
    fn check(&mut self, disk: TestDisk) {
        self.crashes += 1;
        let mut log = self.find(disk);
        self.torn += usize::from(log.torn.is_some());
        // The server crashes while it cleans up.
        log.disk.mode = DiskMode::Hold;
        log.sync(ms(1));
        let changes = log.disk.batch.clone().unwrap_or_default();
        let removals = changes.iter().filter(|it| matches!(it, Change::Remove { .. })).count();
        self.removed += removals;
        let before = TestDisk { batch: None, ..log.disk.clone() };
        let disk = self.torn(before, &changes);
        let mut log = self.find(disk);
        // What was cut off does not reappear.
        let last = log.log.last;
        log.append(last.index.next(), entries(9, &["onward"]));
        log.disk.mode = DiskMode::Finish;
        log.flush(ms(2));
        let again = reopened(&log).unwrap();
        assert_eq!((state(&again), again.torn), (state(&log), None));
        assert_eq!(again.log.base, log.log.base);
        assert_eq!(again.snapshot(), log.snapshot());
    }

    fn find(&self, disk: TestDisk) -> Log {
        let log = open(disk).unwrap_or_else(|error| panic!("a crash is no damage: {error}"));
        let durable = self.log.durable.write;
        let known = self.moments.iter().rposition(|(write, _)| *write <= durable).unwrap();
        let kept = self.moments[known..].iter().any(|(_, it)| it.is(&log, self.compacted));
        assert!(kept, "{:?} of {:#?}", state(&log), &self.moments[known..]);
        log
    }
}
