//! [`MemoryDisk`] is the default storage of a sandbox. It keeps everything in memory, but behaves
//! like a real disk in a crash. An fsync takes time, may stall, and covers what was written before
//! it began. A crash undoes whatever no fsync has covered.
//!
//! Each write changes the state at once, and records how to undo it. A completed fsync discards the
//! undo records of the writes that it covers, and a crash applies the remaining ones in reverse
//! order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use easy_ext::ext;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{
    ChunkId, Entries, Entry, Index, PersistentState, Position, ServerId, Term, Time,
};

use super::memory_log::MemoryLog;
use super::segments::Vote;
use super::snapshots::Snapshots;
use super::{
    ChunkReader, ChunkWrite, DiskSpeed, Durable, Recovered, Snapshot, Storage, StorageError,
    WriteId,
};
use crate::disk::DiskUsage;
use crate::lists::is_placeholder;

/// A server's disk. Clones are handles to the same disk: the supervisor keeps one across restarts
/// of the server.
#[derive(Clone)]
pub struct MemoryDisk(Rc<RefCell<Disk>>);

/// The state of a disk, including the writes that are not durable yet.
struct Disk {
    vote: Vote,
    snapshots: Snapshots,
    log: MemoryLog,
    chunks: BTreeMap<ChunkId, Chunk>,
    /// The server's `current_term` at the time when the log last changed.
    last_append_term: Term,
    /// The number of the last write of a vote, of entries or of a snapshot.
    written: WriteId,
    /// The number of the last write of a chunk.
    put: ChunkWrite,
    /// What the completed syncs have covered.
    durable: Durable,
    /// How to undo each write that is not durable, oldest first.
    undo: VecDeque<Undo>,
    /// The sync in progress: what it covers, and when it began.
    syncing: Option<(Durable, Time)>,
    /// Whether a sync was requested that has not begun yet.
    sync_requested: bool,
    speed: DiskSpeed,
}

struct Chunk {
    bytes: Bytes,
    /// The write that stored the chunk.
    write: ChunkWrite,
    /// How many snapshots had been saved when the chunk was last put. Even without a reference, the
    /// chunk is kept until a later snapshot is durable, because that snapshot may name it.
    generation: u64,
}

/// What a crash needs in order to undo one write.
enum Undo {
    /// The vote before the write.
    Vote(Vote),
    /// The entries from `first` on that the write replaced.
    Append { first: Index, removed: Entries },
    /// The log as it was before a compaction, or before a snapshot replaced it. This is `None` for
    /// the write of a snapshot that left the log unchanged.
    Log(Option<MemoryLog>),
}

impl MemoryDisk {
    /// Creates the disk of a new server. `founding` is the Raft state that it starts with, as an
    /// initial or a joining member.
    pub fn new(founding: &PersistentState) -> Self {
        let PersistentState { current_term: term, voted_for, recovering, .. } = *founding;
        let snapshot = Snapshot { meta: founding.snapshot.clone(), ..Snapshot::default() };
        Self(Rc::new(RefCell::new(Disk {
            vote: Vote { term, voted_for, recovering },
            log: MemoryLog::starting_after(snapshot.meta.last_included),
            snapshots: Snapshots::new(snapshot),
            chunks: BTreeMap::new(),
            last_append_term: Term(0),
            written: WriteId(0),
            put: ChunkWrite(0),
            durable: Durable::default(),
            undo: VecDeque::new(),
            syncing: None,
            sync_requested: false,
            speed: DiskSpeed::default(),
        })))
    }

    /// Changes how long syncs take, including the one in progress.
    pub fn set_speed(&self, speed: DiskSpeed) {
        self.0.borrow_mut().speed = speed;
    }

    /// Returns how long syncs take.
    pub fn speed(&self) -> DiskSpeed {
        self.0.borrow().speed
    }

    /// Returns the term, the vote and the last entry as they were written, whether durable or not.
    pub fn summary(&self) -> (Term, Option<ServerId>, Position) {
        let disk = self.0.borrow();
        (disk.vote.term, disk.vote.voted_for, disk.log.last)
    }

    /// Returns the index before the first entry of the log.
    pub(super) fn log_base(&self) -> Index {
        self.0.borrow().log.base.index
    }

    pub(super) fn sizes(&self) -> DiskUsage {
        let disk = self.0.borrow();
        DiskUsage {
            log_bytes: disk.log.bytes(),
            snapshot: disk.snapshots.latest().meta.last_included,
            chunk_bytes: disk.chunks.values().map(|chunk| chunk.bytes.len() as u64).sum(),
        }
    }

    /// Loses everything that no completed sync has covered.
    pub fn crash(&self) {
        let disk = &mut *self.0.borrow_mut();
        while let Some(undo) = disk.undo.pop_back() {
            match undo {
                Undo::Vote(vote) => disk.vote = vote,
                Undo::Append { first, removed } => {
                    disk.log.truncate(first);
                    disk.log.append(first, removed);
                }
                Undo::Log(Some(log)) => disk.log = log,
                Undo::Log(None) => {}
            }
        }

        // Drop the snapshots and chunks that were not durable, and rewind the write counters.
        let Durable { write, term, chunks, .. } = disk.durable;
        disk.snapshots.crash(write);
        disk.chunks.retain(|_, chunk| chunk.write <= chunks);
        disk.written = write;
        disk.last_append_term = term;
        disk.put = chunks;
        disk.syncing = None;
        disk.sync_requested = false;
    }

    /// Syncs everything immediately, as an orderly shutdown does.
    pub fn flush(&self) {
        self.0.borrow_mut().finish_all();
    }
}

/// The methods of [`MemoryDisk`] that only jangada's own crates use. They are not part of the
/// public API.
#[ext(MemoryDiskExt)]
pub impl MemoryDisk {
    /// Loses the chunks for which `is_lost` returns true, and returns how many there were.
    #[cfg(any(test, feature = "testing"))]
    fn lose_chunks(&self, is_lost: impl Fn(&ChunkId) -> bool) -> usize {
        let disk = &mut *self.0.borrow_mut();
        let before = disk.chunks.len();
        disk.chunks.retain(|id, _| !is_lost(id));
        before - disk.chunks.len()
    }
}

impl ChunkReader for MemoryDisk {
    fn chunk(&self, id: &ChunkId) -> Option<Bytes> {
        let bytes = self.0.borrow().chunks.get(id)?.bytes.clone();
        (!is_placeholder(id, &bytes)).then_some(bytes)
    }

    fn has_chunk(&self, id: &ChunkId) -> bool {
        self.0.borrow().chunks.contains_key(id)
    }
}

impl Storage for MemoryDisk {
    fn load(&self) -> Recovered {
        let disk = self.0.borrow();
        let Vote { term, voted_for, mut recovering } = disk.vote;
        if is_on(Bug::ForgetsRecovering) {
            recovering = false;
        }
        let log = disk.log.read(disk.log.base.index, Index(u64::MAX), u64::MAX);
        let persistent = PersistentState {
            current_term: term,
            voted_for,
            snapshot: disk.snapshots.latest().meta.clone(),
            base: disk.log.base,
            log: log.iter().map(Entry::meta).collect(),
            recovering,
        };
        Recovered { persistent, torn: None }
    }

    fn save_vote(&mut self, term: Term, voted_for: Option<ServerId>) -> WriteId {
        let disk = &mut *self.0.borrow_mut();
        disk.save_vote(Vote { term, voted_for, ..disk.vote })
    }

    fn save_recovered(&mut self) -> WriteId {
        let disk = &mut *self.0.borrow_mut();
        disk.save_vote(Vote { recovering: false, ..disk.vote })
    }

    fn append(&mut self, first: Index, entries: Entries) -> WriteId {
        let disk = &mut *self.0.borrow_mut();
        let removed = disk.log.truncate(first);
        disk.log.append(first, entries);
        disk.last_append_term = disk.vote.term;
        disk.record_write(Undo::Append { first, removed })
    }

    fn read(&self, after: Index, last: Index, max_bytes: u64) -> Entries {
        self.0.borrow().log.read(after, last, max_bytes)
    }

    fn put_chunk(&mut self, id: ChunkId, bytes: Bytes) -> ChunkWrite {
        let disk = &mut *self.0.borrow_mut();
        let generation = disk.snapshots.generation();
        if let Some(chunk) = disk.chunks.get_mut(&id)
            && !is_placeholder(&id, &chunk.bytes)
        {
            // The chunk is stored already. Only mark it as recently put, so that it is not
            // collected as garbage before the next snapshot is saved.
            chunk.generation = generation;
        } else {
            disk.put = ChunkWrite(disk.put.0 + 1);
            disk.chunks.insert(id, Chunk { bytes, write: disk.put, generation });
        }
        disk.put
    }

    fn keep_lost_chunk(&mut self, id: ChunkId) -> Option<ChunkWrite> {
        // Store an empty placeholder: `has_chunk` then finds the chunk, but `chunk` returns `None`.
        Some(self.put_chunk(id, Bytes::new()))
    }

    fn save_snapshot(&mut self, snapshot: Snapshot, keep_log: bool) -> WriteId {
        let disk = &mut *self.0.borrow_mut();
        assert!(
            snapshot.chunks.iter().all(|id| disk.chunks.contains_key(id)),
            "invariant: every chunk was put before"
        );

        let last_included = snapshot.meta.last_included;
        let replaced_log = if disk.log.survives_snapshot(last_included, keep_log) {
            None
        } else {
            // A leader's snapshot replaces the log, so its transfer is over. Clear the set of
            // *incoming* chunks, which were kept from being dropped during the transfer.
            disk.last_append_term = disk.vote.term;
            disk.snapshots.set_incoming(BTreeSet::new());
            Some(std::mem::replace(&mut disk.log, MemoryLog::starting_after(last_included)))
        };

        let write = disk.record_write(Undo::Log(replaced_log));
        // `prepare` changes the snapshot only if a known bug is switched on for testing.
        let snapshot = disk.snapshots.prepare(snapshot);
        disk.snapshots.save(write, snapshot);
        write
    }

    fn snapshot(&self) -> Option<Snapshot> {
        self.0.borrow().snapshots.latest_taken()
    }

    fn compact(&mut self, to: Index) {
        let disk = &mut *self.0.borrow_mut();
        assert!(disk.snapshots.covers(to), "invariant: what is compacted is in the snapshot");
        if to > disk.log.base.index {
            let before = disk.log.clone();
            disk.log.compact(to);
            disk.record_write(Undo::Log(Some(before)));
        }
    }

    fn discard_chunks(&mut self, except: BTreeSet<ChunkId>) {
        let disk = &mut *self.0.borrow_mut();
        disk.snapshots.set_incoming(except);
        let referenced: BTreeSet<_> = disk.snapshots.referenced().collect();
        disk.chunks.retain(|id, _| referenced.contains(id));
    }

    fn pin_chunks(&mut self, chunks: BTreeSet<ChunkId>) {
        self.0.borrow_mut().snapshots.pin(chunks);
    }

    fn sync(&mut self, now: Time) {
        let disk = &mut *self.0.borrow_mut();
        if disk.speed == DiskSpeed::Latency(Duration::ZERO) {
            disk.finish_all();
        } else {
            disk.sync_requested = true;
            disk.advance(now);
        }
    }

    fn durable(&mut self, now: Time) -> Result<Durable, StorageError> {
        let disk = &mut *self.0.borrow_mut();
        disk.advance(now);
        let mut durable = disk.durable;
        if is_on(Bug::SnapshotBeforeItsChunks) {
            durable.chunks = disk.put;
        }
        Ok(durable)
    }

    fn deadline(&self) -> Option<Time> {
        let disk = self.0.borrow();
        let (_, began) = disk.syncing?;
        match disk.speed {
            DiskSpeed::Latency(latency) => Some(began + latency),
            DiskSpeed::Stalled => None,
        }
    }

    fn chunks(&self) -> Option<Box<dyn ChunkReader>> {
        Some(Box::new(self.clone()))
    }
}

impl Disk {
    /// Returns what would be durable if a sync covered every write so far.
    fn all_written(&self) -> Durable {
        Durable {
            write: self.written,
            term: self.last_append_term,
            last: self.log.last.index,
            chunks: self.put,
        }
    }

    fn save_vote(&mut self, vote: Vote) -> WriteId {
        let before = std::mem::replace(&mut self.vote, vote);
        self.record_write(Undo::Vote(before))
    }

    /// Remembers how to undo a write that was just made, and returns the number of that write.
    fn record_write(&mut self, undo: Undo) -> WriteId {
        self.undo.push_back(undo);
        self.written = WriteId(self.written.0 + 1);
        self.written
    }

    /// Completes the sync in progress if it is due, and begins the next one if requested.
    fn advance(&mut self, now: Time) {
        loop {
            match (self.syncing, self.speed) {
                (Some((covered, began)), DiskSpeed::Latency(latency)) if began + latency <= now => {
                    self.syncing = None;
                    self.finish(covered);
                }
                (None, _) if self.sync_requested => {
                    let covered = self.all_written();
                    self.syncing = Some((covered, now));
                    self.sync_requested = false;
                }
                _ => return,
            }
        }
    }

    /// Makes every write so far durable at once.
    fn finish_all(&mut self) {
        self.syncing = None;
        self.sync_requested = false;
        self.finish(self.all_written());
    }

    /// Records what a sync has made durable, and drops chunks that are no longer referenced.
    fn finish(&mut self, covered: Durable) {
        // Discard the undo record of each write that has just become durable.
        for _ in self.durable.write.0..covered.write.0 {
            self.undo.pop_front();
        }
        self.durable = covered;

        // Once a snapshot is durable, unreferenced chunks that were put before it are garbage.
        // `generation` is the number of durable snapshots, so those chunks have a lower generation.
        if let Some((generation, _)) = self.snapshots.mark_durable(covered.write) {
            let referenced: BTreeSet<_> = self.snapshots.referenced().collect();
            self.chunks
                .retain(|id, chunk| chunk.generation >= generation || referenced.contains(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use jangada_raft::{Configuration, Payload};

    fn new_disk() -> MemoryDisk {
        MemoryDisk::new(&PersistentState::founding(Configuration::new([ServerId(1)])))
    }

    fn entries(term: u64, texts: &[&'static str]) -> Entries {
        let entry = |text: &&'static str| Entry {
            term: Term(term),
            payload: Payload::Command(Bytes::from_static(text.as_bytes())),
        };
        texts.iter().map(entry).collect::<Vec<_>>().into()
    }

    fn ms(milliseconds: u64) -> Time {
        Time::from_nanos(0) + Duration::from_millis(milliseconds)
    }

    /// TRAPS 71: a sync covers what was written before it began, and nothing else.
    #[test]
    fn trap_71_a_sync_covers_what_was_written_before_it_began() {
        let mut disk = new_disk();
        disk.set_speed(DiskSpeed::Latency(Duration::from_millis(10)));
        let vote = disk.save_vote(Term(3), Some(ServerId(2)));
        disk.sync(ms(0));
        disk.append(Index(1), entries(3, &["a"]));
        let chunk = ChunkId([1; 32]);
        disk.put_chunk(chunk, Bytes::from_static(b"a"));
        disk.sync(ms(5));
        assert_eq!(disk.deadline(), Some(ms(10)));
        assert_eq!(disk.durable(ms(9)), Ok(Durable::default()));
        let first = disk.durable(ms(10)).unwrap();
        assert_eq!((first.write, first.term, first.last), (vote, Term(0), Index(0)));
        assert_eq!(disk.deadline(), Some(ms(20)), "the second began when the first ended");
        disk.crash();
        let kept = disk.load().persistent;
        assert_eq!((kept.current_term, kept.voted_for), (Term(3), Some(ServerId(2))));
        assert!(kept.log.is_empty() && !disk.has_chunk(&chunk));
    }

    #[test]
    fn reads_entry_of_any_run() {
        let mut disk = new_disk();
        for index in 1..=100 {
            disk.append(Index(index), entries(index, &["x"]));
        }
        for index in 1..=100 {
            let read = disk.read(Index(index - 1), Index(index), u64::MAX);
            assert_eq!(read.last().map(|entry| entry.term), Some(Term(index)));
        }
    }

    #[test]
    fn read_is_bounded_and_spans_runs() {
        let mut disk = new_disk();
        disk.append(Index(1), entries(1, &["aa", "bb"]));
        disk.append(Index(3), entries(1, &["cc"]));
        disk.append(Index(4), entries(1, &["dd", "ee"]));
        let read = |after, last, bytes| disk.read(Index(after), Index(last), bytes).len();
        assert_eq!(read(0, 5, 100), 5);
        assert_eq!(read(1, 4, 100), 3);
        assert_eq!(read(1, 4, 4), 2);
        assert_eq!(read(1, 4, 1), 1, "one at least");
        assert_eq!(read(5, 9, 100), 0);
    }
}
