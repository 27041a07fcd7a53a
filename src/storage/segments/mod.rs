//! [`SegmentLog`] is the write-ahead log that implements [`Storage`] on real and simulated disks.
//! Term, vote, entries and snapshots are records of this one log, so that one fsync covers them
//! all. The chunks of the snapshots are stored beside it, in files called *packs*. A *list* is a
//! chunk that holds the IDs of other chunks.
//!
//! A segment is a file of a fixed size that is written from front to back, never twice in the same
//! place, except to correct a corrupted byte. The submodules divide the work:
//!
//! - `record.rs`: the format of a record, byte by byte; `payload.rs`: the payloads.
//! - `recovery/`: how a log is read, and how corruption is distinguished from a torn write.
//! - `correction/`: how a record with one wrong byte is corrected.
//! - `compaction.rs`: how the beginning of a log is removed; `removals.rs`: how fast.
//! - `extents.rs`: where the entries are on the disk.
//! - `packs/`: where the chunks are; `payload_index.rs`: which of them are in the log itself.
//! - `batches.rs`: what is submitted to the disk, and when; `disk_full.rs`: what happens to that
//!   when there is no space; `free_space.rs`: how much space there is.
//!
//! **Detecting corruption.** Every record has a sequence number, and states how far the log was
//! known to be fsynced when the record was written. A record is *protected* once a later durable
//! record states that it was fsynced. If a protected record is invalid at the next start, recovery
//! knows that it is corrupted. An invalid unprotected record looks like a write torn by a crash,
//! and is cut off as such.
//!
//! To keep the unprotected end short, a small record without data, the *sync mark*, is written and
//! fsynced when nothing else has been written for [`MARK_DELAY`]. Within the same delay, a *link*
//! to each new segment is written at the end of the segment before it, so that the loss of the new
//! segment is noticed even if nothing of it is left.
//!
//! **Backlog.** The disk applies one *batch* of writes at a time, with one fsync. Whatever is
//! written while a batch is in flight makes up the next one, which includes at most 1 MiB of
//! chunks. While the disk is full or stalled, all writes stay in memory: the server carries on, but
//! acknowledges nothing. The server stops if more than [`Options::backlog_bytes`] of the log or of
//! chunks are waiting, or if an fsync fails. A failed fsync is never retried.
//!
//! **Space.** The log's *base* is the last entry that was compacted.
//!
//! - Memory holds the latest entries, the locations of the other entries after the base
//!   (`extents.rs`), and the ID and location of each chunk.
//! - On the disk, the log takes the size of the entries after the base, plus a few segments.
//! - Chunks are in packs, and also in old segments: a chunk that is a slice of an entry's payload
//!   stays where it is, and its segment is kept after compaction. These files take at most twice
//!   the size of their chunks, plus a pack or two, plus the chunks of a snapshot that is being
//!   made.
//! - A disk may also keep a *reserve*: space that is set aside for freeing space on a full disk.

mod batches;
mod compaction;
mod correction;
mod disk_full;
mod extents;
mod free_space;
mod packs;
mod payload;
mod payload_index;
pub(crate) mod record;
mod recovery;
mod removals;
pub(crate) mod summary;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use compaction::Segments;
pub(super) use correction::CorrectedDisk;
use disk_full::Purpose;
use extents::Extents;
use packs::Packs;
pub(super) use packs::single_copy_chunks;
use payload::SnapshotRecord;
pub(super) use payload::Vote;
use payload_index::{LogLocation, PayloadIndex};
use record::{Beginning, CrcSeed, HEADER_BYTES, Header, LINK_BYTES};
pub(super) use record::{Record, RecordKind};
pub(super) use recovery::LogFiles;
use recovery::RecoveredLog;
pub use recovery::{LostEntries, Tolerance};
use removals::RemovalClock;
#[cfg(any(test, feature = "disk", feature = "fuzzing"))]
pub(super) use summary::summarize;
pub use summary::{LogDumpLine, LogSummary};

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{
    ChunkId, Entries, Entry, Index, PersistentState, Position, ServerId, Term, Time,
};

use super::internal::read_in_batches;
use super::label::Label;
use super::memory_log::MemoryLog;
use super::snapshots::Snapshots;
use super::{
    ChunkReader, ChunkWrite, Durable, FileId, Recovered, Reserve, Snapshot, Storage, StorageError,
    TornTail, WriteId,
};
use crate::disk::{Change, Disk, DiskUsage, Outcome};
use crate::identity::Identity;

/// How long the log has to be idle before the sync mark is written.
const MARK_DELAY: Duration = Duration::from_millis(50);
/// The pause between two steps of dropping unreferenced chunks. Without a pause, the async runtime
/// would run dozens of steps in a row, and the server's timers would fire late.
const RELEASE_INTERVAL: Duration = Duration::from_millis(10);
/// How long to wait before a full disk is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// If a record of entries is larger than this and does not fit into the current segment, it is
/// split into several records. So at most this many bytes, or the size of one entry, stay unused at
/// a segment's end.
const MAX_UNUSED_BYTES: usize = 256 << 10;

/// The sizes and limits of a segment log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Options {
    /// The size of a segment; a larger record gets a segment of its own.
    pub(crate) segment_bytes: u64,
    /// The maximum number of bytes of the log that may wait for the disk. The same limit applies
    /// separately to chunks, whose writers are expected to wait for the disk.
    pub(crate) backlog_bytes: u64,
    /// The size of a pack; a chunk that does not fit gets a pack of its own.
    pub(crate) pack_bytes: u64,
    /// The maximum total size of the chunks that a starting server keeps although no snapshot
    /// references them. They allow an interrupted snapshot transfer to resume.
    pub(crate) unreferenced_bytes: u64,
    /// The maximum total size of the entries that are cached in memory although they are committed
    /// and on the disk.
    pub(crate) cached_bytes: u64,
    /// Whether a snapshot may refer to large payloads in the log instead of copying them, as the
    /// file store's snapshots do. Such payloads stay in memory until the log is compacted.
    pub(crate) shares_payloads: bool,
    /// How many IDs a list of chunks should have on average.
    pub(crate) list_length: usize,
    /// The salt for the checksums of a new log. Clients that store content in the log must not be
    /// able to guess it, or they could forge records. An existing log keeps its own salt.
    pub(crate) salt: u32,
}

/// A write-ahead log in segment files on the disk `D`, with the chunks of its snapshots.
pub(crate) struct SegmentLog<D> {
    disk: D,
    identity: Identity,
    /// Where the name of the state machine is kept. Only a data directory sets this.
    pub(crate) label: Option<Rc<dyn Label>>,
    options: Options,
    vote: Vote,
    /// The server's term when entries were last appended, or replaced by a snapshot.
    last_append_term: Term,
    /// The latest entries, in memory.
    log: MemoryLog,
    /// Where the entries are on the disk.
    extents: Extents,
    /// Where the large payloads are on the disk, by their address in memory.
    payloads: PayloadIndex,
    snapshots: Snapshots,
    segments: Segments,
    packs: Packs,
    /// The incomplete last write, left by a crash, that was cut off when the log was opened.
    torn: Option<TornTail>,
    /// The file and offset of each byte that was corrected when the log was opened.
    pub(crate) corrected: Vec<(FileId, u64)>,
    segment: Segment,
    /// The sequence number of the last record written, which may still be queued in memory.
    sequence: u64,
    /// The sequence number of the last record that carries data: a vote, entries or a snapshot.
    written: WriteId,
    /// Every record up to this one is durable.
    synced: u64,
    durable: Durable,
    /// Every record up to this one is protected: a later durable record states that it was synced,
    /// so recovery would detect its corruption. While this is less than `written`, a sync mark has
    /// to follow.
    protected: u64,
    /// The changes to segments that are waiting for the next batch.
    queue: Vec<Change>,
    /// Links between segments, which are submitted with the queue.
    links: Vec<Change>,
    /// Chunk writes for which there was no space.
    deferred_chunks: Vec<Change>,
    /// Whether the last batch had only chunks or only removals, and left out the log's records
    /// because there was no space for them.
    chunks_alone: bool,
    /// The size of the records in `queue`.
    queued_bytes: u64,
    /// The size of the latest snapshot's record, which may list every chunk. The limit of the
    /// backlog is raised by this much, because a large snapshot record does not mean that the disk
    /// is slow.
    snapshot_bytes: u64,
    /// The files that are waiting to be removed.
    obsolete_files: VecDeque<FileId>,
    removal_clock: RemovalClock,
    /// Old segments that would be obsolete, except that a list of chunks is lost. That list may
    /// have referred to chunks in them, so they are kept until another snapshot is durable.
    doubtful_files: Vec<FileId>,
    /// The batch in flight.
    batch: Option<Batch>,
    /// Whether to submit a batch as soon as the disk is ready for one.
    batch_requested: bool,
    /// When the next step of dropping unreferenced chunks may run.
    release_at: Time,
    /// When to try a full disk again.
    retry_at: Option<Time>,
    /// Whether there was no space for the last batch.
    full: bool,
    /// How many bytes of large entries fitted when the disk was last measured.
    free_space: Option<u64>,
    /// What the queued changes are for, which decides whether they may use the disk's reserve.
    purpose: Purpose,
    /// When to write a sync mark; `None` if no mark is scheduled.
    mark_at: Option<Time>,
    /// When to try to replenish the disk's reserve. This applies only if part of it has been used.
    probe: Option<Time>,
    /// The error that has stopped the storage. Nothing is written after it.
    failure: Option<StorageError>,
    /// The error of a failed read of entries. `read` cannot return it, so `durable` does.
    unreadable: RefCell<Option<StorageError>>,
}

/// The segment that is being written.
struct Segment {
    number: u64,
    crc_seed: CrcSeed,
    /// The offset of the next record; the size of the file if nothing more is to be written to it.
    at: u64,
    bytes: u64,
}

/// The description of a batch in flight, which says what will be durable when the batch is done.
struct Batch {
    /// The last record in the batch.
    sequence: u64,
    durable: Durable,
    /// The value of `SegmentLog::protected` once the batch is durable. If the batch has records,
    /// this is the last record that was synced when the batch began.
    protects: u64,
    /// The size of the log's records in the batch.
    bytes: u64,
    purpose: Purpose,
    has_chunks: bool,
}

impl Default for Options {
    /// Segments of 8 KiB, packs of 256 KiB, backlogs of 128 MiB, 1 GiB of unreferenced chunks, and
    /// 16 KiB of the log in memory. Segments are small so that several fill up in a short
    /// simulation, and faults interrupt their creation and removal. Lists are short so that even
    /// the few files of a simulation make a tree.
    fn default() -> Self {
        Self {
            segment_bytes: 8 << 10,
            backlog_bytes: 128 << 20,
            pack_bytes: 256 << 10,
            unreferenced_bytes: 1 << 30,
            cached_bytes: 16 << 10,
            shares_payloads: true,
            list_length: 3,
            salt: 0,
        }
    }
}

impl<D: Disk> SegmentLog<D> {
    /// Creates the empty log of a new server, for an initial or a joining member.
    ///
    /// # Errors
    /// If the disk is not empty, or cannot be written.
    pub(crate) fn format(
        disk: &mut D,
        identity: &Identity,
        founding: &PersistentState,
        options: Options,
    ) -> Result<(), StorageError> {
        if let Some(file) = disk.files()?.first() {
            return Err(StorageError::NotEmpty(*file));
        }

        // A new log is one segment with two records: its header, and a snapshot record that holds
        // the vote and the initial members.
        let PersistentState { current_term: term, voted_for, recovering, .. } = *founding;
        let snapshot = Snapshot { meta: founding.snapshot.clone(), ..Snapshot::default() };
        let base = snapshot.meta.last_included;
        let vote = Vote { term, voted_for, recovering };
        let snapshot_payload =
            SnapshotRecord { vote, keep_log: false, snapshot, in_log: Vec::new() }.encode();
        let needed = (HEADER_BYTES + record::size(snapshot_payload.len()) + LINK_BYTES) as u64;
        let bytes = options.segment_bytes.max(needed);

        // Encode segment 1. Its records have the sequence numbers 1 and 2, and both state that
        // nothing (0) was synced before them.
        let (segment, create) = Segment::create(identity, options.salt, 1, bytes);
        let mut written = Vec::new();
        let header =
            segment.header(identity, options.salt, Beginning { file: 1, sequence: 1, base });
        record::write(&mut written, segment.crc_seed, 0, (RecordKind::Header, 1, 0), |out| {
            header.encode(out);
        });
        let at = written.len() as u64;
        record::write(&mut written, segment.crc_seed, at, (RecordKind::Snapshot, 2, 0), |out| {
            out.extend(snapshot_payload);
        });

        let write = Change::Write { file: FileId::Log(1), at: 0, bytes: written.into() };
        disk.submit(vec![create, write], Time::default());
        match disk.wait() {
            Outcome::Done => Ok(()),
            Outcome::Full(_) => Err(StorageError::NoRoom { bytes }),
            Outcome::Failed(error) => Err(error.into()),
        }
    }

    /// Opens a log when its server starts.
    ///
    /// # Errors
    /// If the server must not start from this disk.
    pub(crate) fn open(
        disk: D,
        identity: Identity,
        options: Options,
    ) -> Result<Self, StorageError> {
        let found = recovery::recover(&disk, &identity, &options)?;
        Self::with_recovered(disk, identity, options, found)
    }

    /// Opens a log whose records have been read.
    fn with_recovered(
        disk: D,
        identity: Identity,
        options: Options,
        found: RecoveredLog,
    ) -> Result<Self, StorageError> {
        let packs = Packs::find(&disk, &identity, &options, &found)?;
        Ok(Self::with_packs(disk, identity, options, found, packs))
    }

    /// Opens a log whose records have been read, and whose chunks have been found.
    fn with_packs(
        disk: D,
        identity: Identity,
        options: Options,
        mut found: RecoveredLog,
        packs: Packs,
    ) -> Self {
        // `MemoryLog::pack`, which is unrelated to pack files, copies the recovered entries out of
        // the buffers that they were read into, so that those buffers can be freed. First evict the
        // entries that the snapshot covers. They will not be applied again, so their copies would
        // soon be freed and leave the heap fragmented. It costs less to let `load` read them from
        // the disk once more.
        let covered = found.snapshot.meta.last_included.index;
        found.log.evict_entries(covered, options.cached_bytes);
        found.log.pack();

        // Remove the segments that the log no longer needs, except those that still hold chunks. If
        // a list of the snapshot is lost, the locations of its chunks are unknown. Every segment
        // before the beginning of the log is then *doubtful*: it may hold such chunks, so its
        // removal waits for the next snapshot.
        let obsolete = found.obsolete.into_iter();
        let kept: BTreeSet<_> = packs.kept_segments().collect();
        let obsolete_files = obsolete.filter(|segment| !kept.contains(segment)).map(FileId::Log);
        let lacks_list = packs.lacks_list();
        let first_needed = FileId::Log(found.beginning.file);
        let (doubtful_files, obsolete_files): (Vec<_>, Vec<_>) =
            obsolete_files.partition(|file| lacks_list && *file < first_needed);

        // `durable` reports the last durable index together with the server's term at the last
        // append. The disk does not record that term, so use its lowest possible value, which is
        // the term of the last entry. The term of the vote would be unsafe. Suppose that the log
        // ends with entry 10 of term 3, and the vote is for term 5. Reporting "durable up to 10 in
        // term 5" would make a new entry 10 from the leader of term 5 look durable before it is.
        let Position { term: last_append_term, index: last } = found.log.last;
        let sequence = found.end.next - 1;
        let number = found.last_segment;
        let segment = Segment {
            number,
            crc_seed: CrcSeed::for_segment(&identity, found.salt, number),
            at: found.end.at as u64,
            bytes: found.end.bytes,
        };
        let written = WriteId(found.written);
        let protected = found.end.synced;
        let segments = Segments::new(found.segments, found.beginning, found.snapshot_file);
        let durable =
            Durable { write: written, term: last_append_term, last, chunks: ChunkWrite(0) };

        let mut log = Self {
            disk,
            identity,
            label: None,
            options: Options { salt: found.salt, ..options },
            vote: found.vote,
            last_append_term,
            log: found.log,
            extents: found.extents,
            payloads: found.payloads,
            snapshots: Snapshots::new(found.snapshot),
            segments,
            packs,
            torn: found.torn,
            corrected: Vec::new(),
            segment,
            sequence,
            written,
            synced: sequence,
            durable,
            protected,
            queue: Vec::new(),
            links: Vec::new(),
            deferred_chunks: Vec::new(),
            chunks_alone: false,
            queued_bytes: 0,
            snapshot_bytes: 0,
            batch_requested: false,
            obsolete_files: obsolete_files.into(),
            removal_clock: RemovalClock::default(),
            doubtful_files,
            batch: None,
            release_at: Time::default(),
            retry_at: None,
            full: false,
            free_space: None,
            purpose: Purpose::default(),
            mark_at: None,
            probe: Some(Time::default()),
            failure: None,
            unreadable: RefCell::default(),
        };

        // Catch up on what a crash may have interrupted: links, the sync mark and removals.
        log.link();
        if !log.is_protected() {
            log.mark_at = Some(Time::default());
        }
        log.reclaim_space();
        log
    }

    /// Returns the incomplete last write, left by a crash, that was cut off when the log was
    /// opened.
    pub(crate) fn torn(&self) -> Option<TornTail> {
        self.torn
    }

    /// Reads and verifies every chunk of the snapshot.
    ///
    /// # Errors
    /// If one of them is missing or corrupted.
    pub(super) fn verify_chunks(&self) -> Result<(), StorageError> {
        self.packs.verify(&self.disk, self.snapshots.latest())
    }

    /// Reads every chunk of the snapshot, and returns those that are missing or corrupted.
    #[cfg(feature = "disk")]
    pub(super) fn unreadable_chunks(&self) -> Vec<ChunkId> {
        self.packs.unreadable_chunks(&self.disk, self.snapshots.latest()).collect()
    }

    /// Returns the term, the vote and the last entry as they were written, whether durable or not.
    pub(crate) fn summary(&self) -> (Term, Option<ServerId>, Position) {
        (self.vote.term, self.vote.voted_for, self.log.last)
    }

    /// Returns the index before the first entry of the log.
    pub(super) fn log_base(&self) -> Index {
        self.log.base.index
    }

    pub(super) fn sizes(&self) -> DiskUsage {
        DiskUsage {
            log_bytes: self.segments.bytes(),
            snapshot: self.snapshots.latest().meta.last_included,
            chunk_bytes: self.packs.bytes(),
        }
    }

    /// Returns the segments that exist or are about to be created, in order.
    pub(super) fn segment_numbers(&self) -> Vec<u64> {
        self.segments.numbers()
    }

    fn write_vote(&mut self, vote: Vote) -> WriteId {
        self.vote = vote;
        self.write(RecordKind::Vote, payload::VOTE_LENGTH, |out, _| vote.encode(out));
        self.written
    }

    /// Adds a reference to each chunk of the snapshot that is being received from a leader, and
    /// releases the references of the previous such snapshot.
    fn set_incoming(&mut self, chunks: BTreeSet<ChunkId>) {
        self.packs.retain(chunks.iter().copied());
        self.packs.release(self.snapshots.set_incoming(chunks));
    }

    /// Drops some of the chunks that are no longer referenced, and frees their space.
    fn release_some(&mut self) {
        self.packs.release_some();
        self.withdraw_dropped_chunks();
        self.reclaim_space();
    }
}

impl Segment {
    /// Returns a new, empty segment, and the change that creates its file.
    fn create(identity: &Identity, salt: u32, number: u64, bytes: u64) -> (Self, Change) {
        let crc_seed = CrcSeed::for_segment(identity, salt, number);
        let segment = Self { number, crc_seed, at: 0, bytes };
        (segment, Change::Create { file: FileId::Log(number), bytes, urgent: false })
    }

    fn header(&self, identity: &Identity, salt: u32, beginning: Beginning) -> Header {
        Header { identity: *identity, salt, file: self.number, bytes: self.bytes, beginning }
    }
}

impl<D: Disk> ChunkReader for SegmentLog<D> {
    fn chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.packs.read(&self.disk, id)
    }

    fn chunk_range(&self, id: &ChunkId, place: Range<usize>) -> Option<Bytes> {
        self.packs.read_range(&self.disk, id, place)
    }

    fn has_chunk(&self, id: &ChunkId) -> bool {
        self.packs.has(id)
    }
}

impl<D: Disk> Storage for SegmentLog<D> {
    fn label(&self) -> Option<Rc<dyn Label>> {
        self.label.clone()
    }

    fn load(&self) -> Recovered {
        let Vote { term, voted_for, mut recovering } = self.vote;
        if is_on(Bug::ForgetsRecovering) {
            recovering = false;
        }
        let mut log = Vec::with_capacity((self.log.last.index - self.log.base.index) as usize);
        for batch in read_in_batches(self, self.log.base.index) {
            log.extend(batch.iter().map(Entry::meta));
        }
        let persistent = PersistentState {
            current_term: term,
            voted_for,
            snapshot: self.snapshots.latest().meta.clone(),
            base: self.log.base,
            log,
            recovering,
        };
        Recovered { persistent, torn: self.torn }
    }

    fn save_vote(&mut self, term: Term, voted_for: Option<ServerId>) -> WriteId {
        self.write_vote(Vote { term, voted_for, ..self.vote })
    }

    fn save_recovered(&mut self) -> WriteId {
        self.write_vote(Vote { recovering: false, ..self.vote })
    }

    fn append(&mut self, first: Index, entries: Entries) -> WriteId {
        let length = payload::entries_length(&entries);
        let count = entries.len();

        // Split a large record that does not fit, instead of wasting the rest of the segment.
        if count > 1 && length > MAX_UNUSED_BYTES && record::size(length) as u64 >= self.rest() {
            self.append(first, entries.slice(0, count / 2));
            return self.append(Index(first.0 + count as u64 / 2), entries.slice(count / 2, count));
        }

        let at = self.write(RecordKind::Entries, length, |out, gaps| {
            payload::encode_entries(out, gaps, first, &entries);
        });
        self.purpose.has_entries = true;

        self.log.truncate(first);
        let location = LogLocation { segment: self.segment.number, at, sequence: self.sequence };
        // Index the large payloads if the state machine's snapshots may refer to them. The options
        // are not enough to decide that: they are fixed when the log is opened, and a new data
        // directory records its state machine in the label only later.
        let shares_payloads = self.options.shares_payloads
            && self.label.as_ref().is_none_or(|label| label.shares_payloads());
        if shares_payloads {
            self.payloads.append(first, &entries, location);
        }
        self.extents.append(first, entries.len(), location, self.segment.at);
        self.log.append(first, entries);
        self.last_append_term = self.vote.term;
        self.written
    }

    fn read(&self, after: Index, last: Index, max_bytes: u64) -> Entries {
        let first_in_memory = self.log.first();
        let starts_with_evicted = after >= self.log.base.index && after.next() < first_in_memory;
        if !starts_with_evicted {
            return self.log.read(after, last, max_bytes);
        }

        // The first entries were evicted. Read them from the disk, and continue from memory.
        let last_evicted = last.min(first_in_memory.previous());
        let crc_seed_of =
            |segment| CrcSeed::for_segment(&self.identity, self.options.salt, segment);
        match self.extents.read(&self.disk, crc_seed_of, after, last_evicted, max_bytes) {
            Ok(mut found) => {
                if found.last.index.next() == first_in_memory {
                    found.append(first_in_memory, self.log.read(found.last.index, last, max_bytes));
                }
                found.read(after, last, max_bytes)
            }
            Err(error) => {
                self.unreadable.replace(Some(error));
                Entries::default()
            }
        }
    }

    fn evict_entries(&mut self, to: Index) {
        let to = to.min(self.extents.synced(self.synced));
        // The payload index keeps large payloads in memory anyway. Evicting them would free
        // nothing, and would cause disk reads for a follower that lags by a few chunks.
        let kept_anyway = self.payloads.uncopied_bytes_from(self.log.first());
        self.log.evict_entries(to, self.options.cached_bytes + kept_anyway);
    }

    fn expect_reads(&mut self, is_likely: bool) {
        self.disk.expect_reads(is_likely);
    }

    fn put_chunk(&mut self, id: ChunkId, bytes: Bytes) -> ChunkWrite {
        let is_corrupted = self.has_chunk(&id) && self.chunk(&id).is_none();
        // If the bytes are a slice of a payload in the log, they need not be written again.
        let location = self.payloads.find(&bytes);
        // The *generation* is the number of snapshots saved so far. `packs` keeps the chunk until a
        // later snapshot is durable, even if nothing else references it.
        let write = self.packs.put(id, bytes.clone(), self.snapshots.generation(), location);
        if is_corrupted {
            // Repair the stored copy now, because the state machine is about to drop these bytes.
            return self.replace_chunk(id, bytes);
        }
        self.packs.log_synced(self.synced);
        self.check_backlog(self.packs.waiting_bytes(), self.options.backlog_bytes);
        write
    }

    fn replace_chunk(&mut self, id: ChunkId, bytes: Bytes) -> ChunkWrite {
        if let Some(segment) = self.packs.segment_of(&id) {
            self.segments.note_corruption(segment);
        }
        let write = self.packs.replace(id, bytes, self.snapshots.generation());
        self.check_backlog(self.packs.waiting_bytes(), self.options.backlog_bytes);
        write
    }

    fn reconstruct_chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.packs.reconstruct(&self.disk, id)
    }

    fn unverified_chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.packs.read_unverified(&self.disk, id)
    }

    fn keep_lost_chunk(&mut self, id: ChunkId) -> Option<ChunkWrite> {
        if let Some(segment) = self.packs.segment_of(&id) {
            self.segments.note_corruption(segment);
        }
        // If a copy of the chunk is stored, even a corrupted one, `put` keeps that copy. Otherwise,
        // it writes the empty bytes as a placeholder.
        Some(self.packs.put(id, Bytes::new(), self.snapshots.generation(), None))
    }

    fn take_lost_chunk(&mut self) -> Option<ChunkId> {
        self.packs.take_lost_chunk()
    }

    fn chunk_error(&self, id: ChunkId) -> StorageError {
        self.packs.lost(id)
    }

    fn save_snapshot(&mut self, snapshot: Snapshot, keep_log: bool) -> WriteId {
        let last_included = snapshot.meta.last_included;
        let keep_log = self.log.survives_snapshot(last_included, keep_log);
        // `prepare` changes the snapshot only if a known bug is switched on for testing.
        let snapshot = self.snapshots.prepare(snapshot);
        // Some chunks are slices of entries in segments. The snapshot's record states where they
        // are.
        let in_log = self.packs.in_log(&snapshot);
        let saved = SnapshotRecord { vote: self.vote, keep_log, snapshot, in_log };
        let bytes = saved.encode();
        self.snapshot_bytes = bytes.len() as u64;
        self.write(saved.kind(), bytes.len(), |out, _| out.extend(bytes));

        // Reference the snapshot's chunks, and note which segment the log must keep for its record.
        self.packs.retain(saved.snapshot.chunks.iter().copied());
        self.snapshots.save(self.written, saved.snapshot);
        self.segments.snapshot = self.segment.number;
        self.purpose.makes_room = true;

        // A leader's snapshot replaces the whole log. Its transfer is over, so the incoming chunks
        // need no references of their own any more.
        if !keep_log {
            self.log = MemoryLog::starting_after(last_included);
            self.payloads = PayloadIndex::default();
            self.extents = Extents::default();
            self.set_incoming(BTreeSet::new());
            self.last_append_term = self.vote.term;
            self.reclaim_space();
        }
        self.written
    }

    fn snapshot(&self) -> Option<Snapshot> {
        self.snapshots.latest_taken()
    }

    fn compact(&mut self, to: Index) {
        assert!(self.snapshots.covers(to), "invariant: what is compacted is in the snapshot");
        if to > self.log.base.index {
            self.log.compact(to);
            self.payloads.compact(to);
            self.extents.compact(to);
            self.reclaim_space();
        }
    }

    fn discard_chunks(&mut self, except: BTreeSet<ChunkId>) {
        self.set_incoming(except);
        // Release every reference that `put_chunk` has taken, whatever its generation.
        self.packs.release_older(u64::MAX);
        self.release_some();
    }

    fn pin_chunks(&mut self, chunks: BTreeSet<ChunkId>) {
        self.packs.retain(chunks.iter().copied());
        // `pin` returns the chunks that were pinned before.
        self.packs.release(self.snapshots.pin(chunks));
    }

    fn list_length(&self) -> Option<usize> {
        Some(self.options.list_length)
    }

    fn chunk_count(&self) -> usize {
        self.packs.count()
    }

    fn next_chunk(&self, cursor: &mut u64) -> Option<ChunkId> {
        self.packs.next(cursor)
    }

    fn chunk_bytes(&self) -> u64 {
        self.packs.bytes()
    }

    fn is_list_corrupted(&self, id: &ChunkId) -> bool {
        self.packs.is_list_corrupted(&self.disk, id)
    }

    fn sync(&mut self, now: Time) {
        self.batch_requested |= !self.queue.is_empty() || self.packs.is_waiting();
        self.advance(now);
    }

    fn durable(&mut self, now: Time) -> Result<Durable, StorageError> {
        self.advance(now);
        let mut durable = self.durable;
        if is_on(Bug::SnapshotBeforeItsChunks) {
            durable.chunks = self.packs.last_put();
        }
        let failure = self.failure.clone().or_else(|| self.unreadable.borrow().clone());
        match failure {
            Some(error) => Err(error),
            None => Ok(durable),
        }
    }

    fn is_full(&self) -> bool {
        // Report a full disk only if a vote, entries or a snapshot are waiting for space. Chunks,
        // removals and sync marks may have to wait too, but that only delays the next snapshot.
        self.full && self.durable.write < self.written
    }

    fn reserve(&self) -> Reserve {
        match self.disk.reserve() {
            None => Reserve::None,
            Some(left) if left < self.options.segment_bytes => Reserve::Spent,
            Some(_) => Reserve::Whole,
        }
    }

    fn reserve_bytes(&self) -> Option<(u64, u64)> {
        Some((self.disk.reserve()?, self.options.segment_bytes))
    }

    fn measure_free_space(&mut self) -> Option<u64> {
        self.update_free_space()
    }

    fn prepare_to_shrink_log(&mut self, unsaved: u64) -> bool {
        self.leave_corrupted_segment() || self.leave_wasteful_segments(unsaved)
    }

    fn use_reserve(&mut self) -> bool {
        self.draw_on_reserve()
    }

    fn deadline(&self) -> Option<Time> {
        let next_release = self.packs.is_releasing().then_some(self.release_at);
        let next_disk_event = if self.unreadable.borrow().is_some() {
            // A read has failed. Make the server call `durable` at once, which returns the error.
            Some(Time::default())
        } else if self.batch.is_some() {
            self.disk.deadline()
        } else if self.batch_requested {
            Some(self.retry_at.unwrap_or_default())
        } else {
            [self.mark_at, self.probe(), self.next_removal()].into_iter().flatten().min()
        };
        [next_release, next_disk_event].into_iter().flatten().min()
    }
}
