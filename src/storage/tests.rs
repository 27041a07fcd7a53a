//! These tests put one server's disk through random writes, snapshots, syncs, faults and crashes,
//! and check that it keeps whatever was durable. Then they corrupt it.

use bytes::Bytes;
use jangada_raft::{Configuration, Entry, Payload, PersistentState, Position, SnapshotMeta};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

use super::disk::{Change, Disk, Outcome};
use super::segments::SegmentLog;
use super::simulated::SimulatedDisk;
use super::*;
use crate::internal::*;

/// The state that a server would start from, its entries, and its snapshot.
type State = (PersistentState, Entries, Option<Snapshot>);

pub(super) struct Run<D> {
    pub(super) disk: D,
    storage: Box<dyn Storage>,
    now: Time,
    rng: ChaCha8Rng,
    /// The state after the last write that is known to be durable, and after each later write.
    states: Vec<(WriteId, State)>,
    /// What [`Durable::term`] has to be for each of these states.
    terms: Vec<Term>,
    /// Chunks that were put since the last snapshot was saved.
    arrived: Vec<(ChunkWrite, ChunkId)>,
    durable: ChunkWrite,
    pub(super) torn: usize,
    pub(super) failed: usize,
}

pub(super) trait DiskHarness {
    fn start(&mut self) -> Box<dyn Storage>;
    /// Injects a fault into the disk of a running server. Faults that the disk does not support are
    /// ignored.
    fn apply_fault(&mut self, _fault: DiskFault) {}
    fn set_speed(&mut self, _speed: DiskSpeed) {}
    /// Handles the end of the server, whose storage has been dropped.
    fn server_stopped(&mut self, orderly: bool, now: Time);
    /// Returns whether the term in which the log last changed survives a restart.
    fn keeps_terms(&self) -> bool {
        false
    }
}

impl DiskHarness for ServerDisk {
    fn start(&mut self) -> Box<dyn Storage> {
        self.storage().expect("no harm was done")
    }

    fn apply_fault(&mut self, fault: DiskFault) {
        match self {
            // It supports no such faults.
            Self::Memory(..) => ServerDisk::set_speed(self, DiskSpeed::default()),
            Self::Simulated(_) => self.inject_fault(fault, true).unwrap(),
        }
    }

    fn set_speed(&mut self, speed: DiskSpeed) {
        ServerDisk::set_speed(self, speed);
    }

    fn server_stopped(&mut self, orderly: bool, now: Time) {
        ServerDisk::server_stopped(self, orderly, now);
    }

    fn keeps_terms(&self) -> bool {
        matches!(self, Self::Memory(..))
    }
}

pub(super) fn identity(seed: u64) -> Identity {
    Identity { cluster: Uuid::from_u64_pair(0, seed), server: ServerId(1) }
}

pub(super) fn rng(seed: u64, stream: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(stream);
    rng
}

fn simulated_run(seed: u64, kind: DiskKind) -> Run<ServerDisk> {
    Run::new(seed, ServerDisk::new(kind, identity(seed), founding(), rng(seed, 1)))
}

impl<D: DiskHarness> Run<D> {
    pub(super) fn new(seed: u64, mut disk: D) -> Self {
        let storage = disk.start();
        let now = Time::default();
        let rng = rng(seed, 2);
        let mut run = Self {
            disk,
            storage,
            now,
            rng,
            states: Vec::new(),
            terms: vec![Term(0)],
            arrived: Vec::new(),
            durable: ChunkWrite(0),
            torn: 0,
            failed: 0,
        };
        run.states = vec![run.state(WriteId(0))];
        run
    }

    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.rng.next_u64() % limit
    }

    fn state(&self, write: WriteId) -> (WriteId, State) {
        let kept = self.storage.load().persistent;
        let entries = self.storage.read(kept.base.index, Index(u64::MAX), u64::MAX);
        assert!(kept.log.iter().cloned().eq(entries.iter().map(Entry::meta)));
        assert!(kept.base.index <= kept.snapshot.last_included.index);
        (write, (kept, entries, self.storage.snapshot()))
    }

    fn record_write(&mut self, write: WriteId, replaces_log: bool) {
        let term = if replaces_log { self.term() } else { *self.terms.last().expect("a state") };
        self.states.push(self.state(write));
        self.terms.push(term);
    }

    /// Returns one of twelve chunks, of up to 300 kB.
    fn chunk(&mut self) -> (ChunkId, Bytes) {
        let number = self.below(12);
        let length = if number == 0 { 300_000 } else { number as usize * 1_000 };
        let bytes = Bytes::from(vec![number as u8; length]);
        (ChunkId(*blake3::hash(&bytes).as_bytes()), bytes)
    }

    /// Saves a snapshot of durable chunks, either of the server's own state or from a leader.
    fn snapshot(&mut self) {
        let (kept, entries, _) = self.state(WriteId(0)).1;
        let there = self.arrived.iter().filter(|(write, _)| *write <= self.durable);
        let mut chunks: Vec<_> = there.map(|(_, id)| *id).collect();
        chunks.extend(self.storage.snapshot().iter().flat_map(|old| old.chunks.iter().take(2)));
        let covered = kept.snapshot.last_included.index;
        let passed = covered - kept.base.index;
        let behind = entries.len() as u64 - passed;
        let own = self.below(4) > 0;
        if own && behind == 0 {
            return;
        }
        let last_included = if own {
            let place = self.below(behind);
            let entry = entries.iter().nth((passed + place) as usize).expect("an entry");
            Position::new(entry.term, Index(covered.0 + place + 1))
        } else {
            // The log may reach further, and conflict with the snapshot.
            let index = covered.0 + 1 + self.below(behind + 9);
            Position::new(kept.current_term, Index(index))
        };
        let configuration = Configuration::new([ServerId(1 + self.below(5))]);
        let meta = SnapshotMeta { last_included, configuration, configured_at: Index(0) };
        let write = self.storage.save_snapshot(Snapshot { meta, chunks: chunks.into() }, own);
        self.arrived.clear();
        self.record_write(write, !own);
    }

    fn compact(&mut self) {
        let kept = self.storage.load().persistent;
        let base = kept.base.index;
        let covered = kept.snapshot.last_included.index;
        let to = base.0 + self.below(covered - base + 1);
        self.storage.compact(Index(to));
    }

    fn entries(&mut self) -> Entries {
        let term = self.term();
        let count = 1 + self.below(4);
        let entry = |size: u64| {
            let payload = Payload::Command(Bytes::from(vec![size as u8; size as usize]));
            Entry { term, payload: if size == 0 { Payload::NoOp } else { payload } }
        };
        let longest = [10, 1_000, 40_000][self.below(3) as usize];
        (0..count).map(|_| entry(self.below(longest))).collect()
    }

    fn term(&self) -> Term {
        self.storage.load().persistent.current_term
    }

    pub(super) fn step(&mut self) {
        let choice = self.below(27);
        self.act(choice);
    }

    /// Performs one of 27 actions; the last two usually end the server.
    pub(super) fn act(&mut self, choice: u64) {
        match choice {
            0..3 => {
                let term = self.term().0 + self.below(2);
                let vote = self.below(6);
                let vote = (vote > 0).then_some(ServerId(vote));
                let write = self.storage.save_vote(Term(term), vote);
                self.record_write(write, false);
            }
            3..10 => {
                let (kept, entries, _) = &self.states.last().expect("a state").1;
                let last = kept.base.index.0 + entries.len() as u64;
                let covered = kept.snapshot.last_included.index.0;
                let first = last + 1 - self.below(3.min(last - covered + 1));
                let entries = self.entries();
                let write = self.storage.append(Index(first), entries);
                self.record_write(write, true);
            }
            10..14 => self.storage.sync(self.now),
            14 => self.disk.apply_fault(DiskFault::Full),
            15 => self.disk.apply_fault(DiskFault::Free),
            16 => self.disk.apply_fault(DiskFault::Mend),
            17 => self.disk.set_speed(DiskSpeed::Latency(Duration::from_millis(30))),
            18 if self.below(3) == 0 => self.disk.apply_fault(DiskFault::FailSync),
            18 => self.disk.set_speed(DiskSpeed::Stalled),
            19..22 => {
                let (id, bytes) = self.chunk();
                let write = self.storage.put_chunk(id, bytes);
                if self.storage.list_length().is_some() && id.0[0].is_multiple_of(2) {
                    let before = self.arrived.last().map(|(_, id)| *id);
                    let list: Bytes = before.into_iter().chain([id]).flat_map(|id| id.0).collect();
                    let id = list_id(&list);
                    self.arrived.push((self.storage.put_chunk(id, list), id));
                } else {
                    self.arrived.push((write, id));
                }
            }
            22 | 23 => self.snapshot(),
            24 => self.compact(),
            25 if self.below(4) == 0 => {
                let write = self.storage.save_recovered();
                self.record_write(write, false);
            }
            _ => self.crash(),
        }
        self.now = self.now + Duration::from_millis(self.below(20));
        self.check_durable();
    }

    /// Checks what is reported as durable.
    fn check_durable(&mut self) {
        match self.storage.durable(self.now) {
            Ok(durable) => {
                let known = self.states.partition_point(|(write, _)| *write <= durable.write);
                assert!(known > 0, "what is durable does not go back");
                self.states.drain(..known - 1);
                self.terms.drain(..known - 1);
                let (_, (kept, entries, _)) = &self.states[0];
                assert_eq!(durable.term, self.terms[0]);
                assert_eq!(durable.last, Index(kept.base.index.0 + entries.len() as u64));
                self.durable = durable.chunks;
            }
            Err(_) => {
                self.failed += 1;
                self.end(false);
            }
        }
    }

    fn crash(&mut self) {
        let orderly = self.below(8) == 0;
        match self.below(3) {
            _ if orderly => self.disk.apply_fault(DiskFault::Mend),
            0 => {}
            _ => self.disk.apply_fault(DiskFault::Tear),
        }
        self.end(orderly);
    }

    /// Restarts the server. Nothing that was durable may be missing, and of the later writes a
    /// prefix has survived: all of them after an orderly shutdown with a working disk.
    pub(super) fn end(&mut self, orderly: bool) {
        self.storage = Box::new(MemoryDisk::new(&PersistentState::default()));
        self.disk.server_stopped(orderly, self.now);
        self.storage = self.disk.start();
        let kept = self.state(WriteId(0)).1;
        let place = self.states.iter().rposition(|(_, state)| is_found(state, &kept));
        let place = place.expect("what was durable is there");
        assert!(!orderly || place + 1 == self.states.len());
        let read = |id: &ChunkId| self.storage.chunk(id).is_some();
        let mut walk = ChunkWalk::new(kept.2.clone().unwrap_or_default().chunks);
        let mut all = std::iter::from_fn(|| walk.next_in(&*self.storage));
        assert!(all.all(|id| read(&id)), "the snapshot is whole");
        // A list is kept only if the snapshot has it.
        self.arrived.retain(|(_, id)| !is_list(id));
        let durable = self.arrived.iter().filter(|(write, _)| *write <= self.durable);
        assert!(durable.map(|(_, id)| id).all(read), "what has arrived is there");
        self.torn += usize::from(self.storage.load().torn.is_some());
        let term = match (&kept.0, kept.1.last()) {
            // A disk in memory knows the term.
            _ if self.disk.keeps_terms() => self.terms[place],
            (_, Some(entry)) => entry.term,
            (kept, None) => kept.base.term,
        };
        self.states = vec![self.state(WriteId(0))];
        self.terms = vec![term];
        self.arrived.retain(|(_, id)| self.storage.has_chunk(id));
        self.durable = ChunkWrite(0);
        for (write, _) in &mut self.arrived {
            *write = ChunkWrite(0);
        }
    }
}

/// Returns whether a server may find the second state after the first was written: the log may
/// begin earlier, if a compaction was lost, or later, if there was one since.
fn is_found((state, log, snapshot): &State, (kept, found, found_snapshot): &State) -> bool {
    let comparable = PersistentState { base: kept.base, log: kept.log.clone(), ..state.clone() };
    let base = state.base.index.max(kept.base.index);
    let behind = |start: Position, entries: &Entries| {
        entries.slice((base - start.index) as usize, entries.len())
    };
    let last = |start: Position, entries: &Entries| start.index.0 + entries.len() as u64;
    comparable == *kept
        && snapshot == found_snapshot
        && last(state.base, log) == last(kept.base, found)
        && behind(state.base, log).iter().eq(behind(kept.base, found).iter())
}

#[test]
fn simulated_disk_keeps_durable_writes() {
    let mut torn = 0;
    let mut failed = 0;
    let mut corrupted = 0;
    let mut snapshots = 0;
    let mut lost = 0;
    for seed in 0..60 {
        let mut run = simulated_run(seed, DiskKind::Simulated);
        for _ in 0..150 {
            run.step();
        }
        run.disk.apply_fault(DiskFault::Mend);
        run.end(true);
        torn += run.torn;
        failed += run.failed;
        snapshots += usize::from(run.storage.snapshot().is_some_and(|it| !it.chunks.is_empty()));
        // TRAPS 73, 45: any corruption is noticed.
        let faults = [DiskFault::Flip, DiskFault::Lose, DiskFault::Misdirect, DiskFault::Destroy];
        let fault = faults[run.below(4) as usize];
        for _ in 0..1 + run.below(2) {
            corrupted += usize::from(run.disk.inject_fault(fault, false).is_ok());
        }
        match run.disk.storage().err() {
            Some(StorageError::NotFormatted) => assert_eq!(fault, DiskFault::Destroy),
            Some(StorageError::Damaged { .. }) => assert_ne!(fault, DiskFault::Destroy),
            // Only a chunk: the server starts, and gets it from the others.
            None => {
                assert_eq!(fault, DiskFault::Flip);
                assert!(!run.disk.is_usable_in(identity(seed).cluster));
                lost += 1;
            }
            other => panic!("seed {seed}, {fault:?}: {other:?}"),
        }
    }
    assert!(torn > 30 && failed > 20 && corrupted > 60, "{torn} {failed} {corrupted}");
    assert!(snapshots > 30 && lost > 0, "{snapshots} {lost}");
}

/// The log frees space by that.
#[test]
fn full_simulated_disk_removes_files() {
    let mut disk = SimulatedDisk::new(rng(1, 1));
    let file = FileId::Log(1);
    let mut outcome = |change| {
        disk.submit(vec![change], Time::default());
        let outcome = disk.wait();
        disk.faults().full = true;
        outcome
    };
    let create = Change::Create { file, bytes: 512, urgent: false };
    assert!(matches!(outcome(create.clone()), Outcome::Done));
    assert!(matches!(outcome(create), Outcome::Full(_)));
    assert!(matches!(outcome(Change::Remove { file }), Outcome::Done));
    assert_eq!(disk.files(), Ok(vec![]));
}

#[test]
fn memory_disk_keeps_durable_writes() {
    for seed in 0..60 {
        let mut run = simulated_run(seed, DiskKind::Memory);
        for _ in 0..300 {
            run.step();
        }
        run.end(true);
    }
}

fn disk(kind: DiskKind, founding: PersistentState) -> ServerDisk {
    let identity = Identity { cluster: Uuid::from_u128(7), server: ServerId(2) };
    ServerDisk::new(kind, identity, founding, rng(1, 1))
}

pub(super) fn founding() -> PersistentState {
    PersistentState::founding(Configuration::new([1, 2, 3].map(ServerId)))
}

/// A disk with eight entries, the first five in a snapshot.
fn with_snapshot(kind: DiskKind) -> (ServerDisk, Snapshot) {
    let disk = disk(kind, founding());
    let mut storage = disk.storage().unwrap();
    storage.save_vote(Term(4), Some(ServerId(3)));
    let entry = |number: u8| Entry {
        term: Term(4),
        payload: Payload::Command(Bytes::from(vec![number; 10])),
    };
    storage.append(Index(1), (1..=8).map(entry).collect());
    let bytes = Bytes::from_static(b"all that the first five did");
    let id = ChunkId(*blake3::hash(&bytes).as_bytes());
    storage.put_chunk(id, bytes);
    storage.sync(Time::default());
    storage.durable(Time::default()).unwrap();
    let meta =
        SnapshotMeta { last_included: Position::new(Term(4), Index(5)), ..founding().snapshot };
    let snapshot = Snapshot { meta, chunks: [id].into() };
    storage.save_snapshot(snapshot.clone(), true);
    storage.compact(Index(5));
    storage.sync(Time::default());
    storage.durable(Time::default()).unwrap();
    (disk, snapshot)
}

/// TRAPS 45: a server that lost its disk starts again marked as joining; one that did not keeps its
/// disk.
#[test]
fn trap_45_only_lost_disk_is_reformatted() {
    let (mut disk, _) = with_snapshot(DiskKind::Simulated);
    let cluster = Uuid::from_u128(7);
    assert_eq!(disk.reformat(cluster, false), Err(ServerDiskError::Sound));
    disk.server_stopped(true, Time::default());
    disk.inject_fault(DiskFault::Destroy, false).unwrap();
    assert_eq!(disk.reformat(cluster, true), Err(ServerDiskError::Running));
    assert_eq!(disk.storage().err(), Some(StorageError::NotFormatted));
    disk.reformat(cluster, false).unwrap();
    let kept = disk.storage().unwrap().load().persistent;
    assert_eq!(kept, PersistentState::joining());
    assert_eq!(disk.sizes().snapshot, Position::default());
}

/// Servers whose cluster no longer exists may join the one bootstrapped in its place.
#[test]
fn disk_of_old_cluster_is_reformatted_for_new_one() {
    for kind in [DiskKind::Memory, DiskKind::Simulated] {
        let (mut disk, _) = with_snapshot(kind);
        disk.reformat(Uuid::from_u128(8), false).unwrap();
        assert_eq!(disk.storage().unwrap().load().persistent, PersistentState::joining());
        assert_eq!(disk.reformat(Uuid::from_u128(8), false), Err(ServerDiskError::Sound));
    }
}

/// A single surviving server bootstraps a cluster of its own with all its data.
#[test]
fn salvage_makes_survivor_the_only_member() {
    for kind in [DiskKind::Memory, DiskKind::Simulated] {
        let (mut disk, snapshot) = with_snapshot(kind);
        disk.server_stopped(false, Time::default());
        let new = Uuid::from_u128(8);
        let server = ServerId(2);
        assert_eq!(disk.salvage(new, true), Err(SalvageError::Running));
        let salvage = disk.salvage(new, false).unwrap();
        let at = |index| Position::new(Term(4), Index(index));
        assert_eq!((salvage.last, salvage.snapshot), (at(8), at(5)));
        disk.server_stopped(false, Time::default());
        let storage = disk.storage().unwrap();
        let kept = storage.load().persistent;
        assert_eq!((kept.current_term, kept.voted_for, kept.base), (Term(5), None, at(5)));
        assert_eq!(storage.snapshot(), Some(snapshot.clone()));
        assert!(storage.chunk(&snapshot.chunks[0]).is_some());
        let log = storage.read(Index(5), Index(9), u64::MAX);
        let alone = Payload::Configuration(Configuration::new([server]).into());
        assert_eq!(log.last(), Some(&Entry { term: Term(5), payload: alone }));
        assert_eq!(log.len(), 4);
        if let ServerDisk::Simulated(it) = &disk {
            let old = Identity { cluster: Uuid::from_u128(7), server };
            assert_eq!((it.identity.cluster, salvage.old_cluster), (new, old.cluster));
            let again = SegmentLog::open(it.disk.clone(), old, segments::Options::default());
            assert!(matches!(again.err(), Some(StorageError::IdentityMismatch { .. })));
        }
    }
}

/// One bad sector does not cost everything else.
#[test]
fn salvage_does_without_lost_chunks() {
    let (mut disk, snapshot) = with_snapshot(DiskKind::Simulated);
    disk.inject_fault(DiskFault::Rot, true).unwrap();
    disk.server_stopped(true, Time::default());
    let salvage = disk.salvage(Uuid::from_u128(8), false).unwrap();
    let lost = snapshot.chunks[0];
    assert_eq!((salvage.lost_chunks, salvage.last.index), (vec![lost], Index(8)));
    let storage = disk.storage().unwrap();
    assert_eq!(storage.snapshot().as_ref(), Some(&snapshot));
    assert!(storage.has_chunk(&lost) && storage.chunk(&lost).is_none());
}

#[test]
fn salvage_refuses_corrupted_or_joining_disk() {
    let (mut damaged, _) = with_snapshot(DiskKind::Simulated);
    damaged.server_stopped(true, Time::default());
    damaged.inject_fault(DiskFault::Flip, false).unwrap();
    let refused = damaged.salvage(Uuid::nil(), false);
    assert!(matches!(refused, Err(SalvageError::Storage(_))));
    for kind in [DiskKind::Memory, DiskKind::Simulated] {
        let mut joining = disk(kind, PersistentState::joining());
        let refused = joining.salvage(Uuid::nil(), false);
        assert_eq!(refused, Err(SalvageError::Joining));
        assert!(joining.storage().unwrap().load().persistent.recovering, "as it was");
    }
}
