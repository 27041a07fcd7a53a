//! The segment log gathers its writes into batches, each of which the disk applies with one fsync
//! (group commit). This module decides what goes into a batch, when it is submitted, and what
//! follows when it is done.
//!
//! One batch is in flight at a time. Three sequence numbers say how safe the records are, and
//! always `protected <= synced <= sequence`:
//!
//! - The records up to `sequence` have been written, perhaps only to the queue in memory.
//! - The records up to `synced` are durable.
//! - The records up to `protected` are *protected*: a later durable record states that they were
//!   fsynced, so the next start would detect their corruption.
//!
//! If no further write comes to protect the last records, the log writes a *sync mark*, a record
//! without data. Likewise, a *link* at the end of a segment states that the next segment exists, so
//! that the next start would detect the loss of that segment.
//!
//! Besides the log's records, a batch may write chunks of snapshots to pack files, and remove
//! obsolete files. The *reserve* is disk space that is set aside so that a full disk can still take
//! the writes that free space (`disk_full.rs`).

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::Time;

use super::disk_full::Purpose;
use super::payload::MIN_UNCOPIED;
use super::record::{self, CrcSeed, Gap, HEADER_BYTES, LINK_BYTES, RecordKind};
use super::removals::RemovalClock;
use super::{Batch, MARK_DELAY, RELEASE_INTERVAL, RETRY, Segment, SegmentLog};
use crate::disk::{Buffer, Change, Disk, Outcome};
use crate::{Durable, FileId, Reserve, Snapshot, Storage, StorageError, WriteId};

/// The maximum number of bytes that are merged into one write.
const MAX_MERGED_WRITE_BYTES: usize = 256 << 10;

impl<D: Disk> SegmentLog<D> {
    /// Blocks until all writes are durable and protected, as a server does on an orderly shutdown.
    /// Returns early if the disk is full or has failed.
    pub(crate) fn flush(&mut self, now: Time) {
        // Retry a full disk at once, because there may be space again.
        self.retry_at = None;
        loop {
            if self.batch.is_some() {
                let outcome = self.disk.wait();
                self.on_batch_done(outcome, now);
            } else if self.failure.is_some() || self.retry_at.is_some() {
                return;
            } else if self.packs.is_releasing() {
                // Drop unreferenced chunks, which may make further files obsolete.
                self.release_some();
            } else if !self.obsolete_files.is_empty() {
                // Reset the rate limit of removals, so that the next one is due at once.
                self.removal_clock = RemovalClock::default();
                self.submit_batch(now);
            } else if !self.queue.is_empty() || self.batch_requested || self.packs.is_waiting() {
                self.submit_batch(now);
            } else if !self.is_protected() {
                self.protect();
            } else {
                return;
            }
        }
    }

    /// Does the work that is due at `now`, without blocking: drops some unreferenced chunks,
    /// handles the batch that the disk has completed, and submits the next batch.
    pub(super) fn advance(&mut self, now: Time) {
        if self.packs.is_releasing() && self.release_at <= now {
            self.release_at = now + RELEASE_INTERVAL;
            self.release_some();
        }

        let is_due = |deadline: Time| deadline <= now;
        while self.failure.is_none() {
            if self.batch.is_some() {
                let Some(outcome) = self.disk.poll(now) else { return };
                self.on_batch_done(outcome, now);
            } else if self.next_batch().is_some_and(is_due) {
                self.submit_batch(now);
            } else if self.mark_at.is_some_and(is_due) {
                self.protect();
            } else if self.probe().is_some_and(is_due) {
                // Part of the reserve has been used. The disk tries to replenish it after every
                // batch, so submit one even if it is empty.
                self.submit_batch(now);
            } else {
                return;
            }
        }
    }

    /// Returns when the next batch is to be submitted, or `None` if no batch was requested and no
    /// file is waiting to be removed. The default time means at once.
    pub(super) fn next_batch(&self) -> Option<Time> {
        if self.batch_requested {
            Some(self.retry_at.unwrap_or_default())
        } else {
            self.next_removal()
        }
    }

    /// Returns whether all data records (votes, entries and snapshots) are protected, and no link
    /// is waiting to be written. `written` is the sequence number of the last data record.
    pub(super) fn is_protected(&self) -> bool {
        self.protected >= self.written.0 && self.links.is_empty()
    }

    /// Requests a batch that writes the waiting links and, if it is needed, a sync mark.
    fn protect(&mut self) {
        self.batch_requested = true;
        self.mark_at = None;
        if self.protected < self.written.0 {
            self.write(RecordKind::SyncMark, 0, |_, _| {});
        }
    }

    /// Assembles the next batch from the waiting records, removals and chunks, and submits it to
    /// the disk.
    fn submit_batch(&mut self, now: Time) {
        // On a full disk, first remove files in a batch of their own, which needs no space.
        if self.full && !self.obsolete_files.is_empty() {
            return self.submit_removals(now);
        }

        // Assemble the batch. On a full disk, batches alternate between the log and the chunks.
        let (includes_log, includes_chunks) = self.next_turn();
        let mut changes = Vec::new();
        let mut batch = self.empty_batch();
        if includes_log {
            changes.append(&mut self.queue);
            changes.append(&mut self.links);
            self.add_removals(&mut changes, now);
            batch.bytes = std::mem::take(&mut self.queued_bytes);
            batch.purpose = std::mem::take(&mut self.purpose);
            batch.sequence = self.sequence;
            batch.durable = self.all_written();
            // A batch protects the records that are already synced only if it has a new record,
            // whose head states how far the log was synced. Chunks and removals state no such
            // thing.
            if self.sequence > self.synced {
                batch.protects = self.synced;
            }
        }

        let mut with_chunks = includes_chunks;
        if is_on(Bug::SnapshotBeforeItsChunks) && !changes.is_empty() {
            with_chunks = false;
        }
        if with_chunks {
            // The *deferred* chunk writes found no space in an earlier batch, and are retried.
            changes.append(&mut self.deferred_chunks);
            self.packs.fill(&mut changes);
            batch.has_chunks = true;
        }

        if is_on(Bug::ReportsBeforeSync) {
            self.durable = batch.durable;
        }
        self.batch = Some(batch);
        self.batch_requested =
            self.packs.is_waiting() || !self.queue.is_empty() || !self.deferred_chunks.is_empty();
        self.retry_at = None;
        self.mark_at = None;
        self.disk.submit(changes, now);
    }

    /// Returns the description of a batch without records or chunks. When such a batch is done,
    /// `synced`, `durable` and `protected` keep their current values.
    pub(super) fn empty_batch(&self) -> Batch {
        Batch {
            sequence: self.synced,
            durable: self.durable,
            protects: self.protected,
            bytes: 0,
            purpose: Purpose::default(),
            has_chunks: false,
        }
    }

    /// Returns the value that `durable` will have once the queued records are fsynced.
    fn all_written(&self) -> Durable {
        let term = self.last_append_term;
        let last = self.log.last.index;
        Durable { write: self.written, term, last, chunks: self.packs.durable }
    }

    /// Handles the outcome of the batch in flight.
    fn on_batch_done(&mut self, mut outcome: Outcome, now: Time) {
        let Some(mut batch) = self.batch.take() else { return };
        if is_on(Bug::SyncCoversLaterWrites) {
            batch.durable = self.all_written();
        }
        if is_on(Bug::RetriesFailedSync) && matches!(outcome, Outcome::Failed(_)) {
            outcome = Outcome::Done;
        }
        if is_on(Bug::IgnoresAFullDisk) && matches!(outcome, Outcome::Full(_)) {
            outcome = Outcome::Done;
        }

        // The disk tries to replenish its reserve after a batch. Schedule the next attempt, in case
        // the reserve is incomplete and no other batch follows.
        self.probe = Some(now + RETRY);
        match outcome {
            Outcome::Done => {
                // The disk no longer counts as full, unless this batch left out the log's records.
                // There may still be no space for those.
                if !self.chunks_alone {
                    self.full = false;
                }

                self.synced = batch.sequence;
                self.durable = batch.durable;
                self.protected = batch.protects;
                if batch.has_chunks {
                    self.packs.on_batch_durable();
                }
                self.packs.log_synced(self.synced);
                self.durable.chunks = self.packs.durable;

                // Take the steps that had to wait for this fsync: link new segments, and free
                // space.
                self.link();
                match self.snapshots.mark_durable(self.durable.write) {
                    Some((generation, outdated)) => self.on_snapshot_durable(generation, &outdated),
                    None => self.reclaim_space(),
                }

                // If no further write is queued to protect these records, schedule a sync mark.
                if self.queue.is_empty() && !self.is_protected() {
                    self.mark_at = Some(now + MARK_DELAY);
                }
            }
            Outcome::Full(changes) => self.on_disk_full(changes, &batch, now),
            Outcome::Failed(error) => self.failure = Some(error.into()),
        }
    }

    /// Releases the references to chunks that a newly durable snapshot makes unnecessary: those of
    /// the `outdated` snapshots, and those that `put_chunk` took before the new snapshot was saved.
    /// `generation` is the number of durable snapshots. Chunks without any other reference are then
    /// dropped.
    fn on_snapshot_durable(&mut self, generation: u64, outdated: &[Snapshot]) {
        for snapshot in outdated {
            self.packs.release(snapshot.chunks.iter().copied());
        }
        self.packs.release_older(generation);
        // The *doubtful* segments were kept at startup because a part of the old snapshot was lost,
        // so it was unknown whether they held its chunks. The new snapshot settles that.
        self.obsolete_files.extend(std::mem::take(&mut self.doubtful_files));
        self.release_some();
    }

    /// Queues a link to each segment whose header has become durable.
    pub(super) fn link(&mut self) {
        let crc_seed_of = |number| CrcSeed::for_segment(&self.identity, self.options.salt, number);
        let links = self.segments.link(self.synced, crc_seed_of);
        self.links.extend(links);
    }

    /// Advances compaction by one step, and collects garbage in the packs.
    pub(super) fn reclaim_space(&mut self) {
        // Tell `segments` which entries remain, so that it can plan to drop the segments before
        // them.
        self.segments.set_needed(self.log.base, self.extents.first_segment(), self.sequence);

        // Old segments can be removed only after the header of a new segment states that the log
        // begins after them (`compaction.rs`). Begin a segment for that purpose, once the records
        // that make the old segments unnecessary are durable.
        if let Some(required_sequence) = self.segments.awaited_for_new_segment()
            && self.is_new_segment_worthwhile()
        {
            // The next batch frees space, so let it use the reserve even if it also has entries.
            self.purpose.makes_room = true;
            if required_sequence <= self.synced {
                // The size is 0 because no record is waiting: only the header matters.
                self.begin_segment(0);
                self.batch_requested = true;
            }
        }

        // Remove the segments that the log no longer needs, unless they still hold chunks.
        for (segment, bytes) in self.segments.take_obsolete(self.synced) {
            let is_kept_for_chunks = self.packs.adopt_segment(segment, bytes);
            if !is_kept_for_chunks {
                self.obsolete_files.push_back(FileId::Log(segment));
            }
        }
        self.reclaim_packs();
    }

    /// Queues the removal of the packs that hold no referenced chunk. If little space is left, the
    /// referenced chunks of mostly unused packs are also copied elsewhere sooner than usual, so
    /// that those packs can be removed too.
    pub(super) fn reclaim_packs(&mut self) {
        let needs_space = match self.reserve() {
            Reserve::None => false,
            Reserve::Whole => self.full || self.is_nearly_full(),
            Reserve::Spent => true,
        };
        // `Some(bytes)` asks for space now, and allows that many bytes of chunks to be copied.
        let free_space = if needs_space { Some(self.space_for_rewriting()) } else { None };
        self.obsolete_files.extend(self.packs.collect_garbage(&self.disk, free_space));
        self.batch_requested |= self.packs.is_waiting();
    }

    /// Adds a record to the next batch, in a new segment if it does not fit into the current one.
    /// The closure `payload` must encode exactly `length` bytes.
    ///
    /// Returns the record's offset in its segment. If the storage has failed, writes nothing and
    /// returns 0.
    pub(super) fn write(
        &mut self,
        kind: RecordKind,
        length: usize,
        payload: impl FnOnce(&mut Vec<u8>, &mut Vec<Gap>),
    ) -> u64 {
        if self.failure.is_some() {
            return 0;
        }

        // The new record states how far the log is synced, so a scheduled sync mark is not needed.
        self.mark_at = None;

        let size = record::size(length) as u64;
        if self.segment.at + size + LINK_BYTES as u64 > self.segment.bytes {
            self.begin_segment(size);
        }
        let at = self.segment.at;
        self.push(kind, size as usize, payload);

        let backlog = self.queued_bytes + self.batch.as_ref().map_or(0, |batch| batch.bytes);
        // Allow for the snapshot's record on top of the limit. That record may be large, which does
        // not mean that the disk is slow.
        self.check_backlog(backlog, self.options.backlog_bytes + self.snapshot_bytes);
        at
    }

    /// Starts a new segment, with space for a record of this size.
    fn begin_segment(&mut self, size: u64) {
        self.begin_segment_of(self.next_segment_bytes((HEADER_BYTES + LINK_BYTES) as u64 + size));
    }

    /// Starts a new segment of this size.
    pub(super) fn begin_segment_of(&mut self, bytes: u64) {
        let bytes = bytes.max((HEADER_BYTES + LINK_BYTES) as u64);
        let number = self.segment.number + 1;
        let beginning = self.segments.create(number, bytes, self.sequence + 1, self.synced);
        let (segment, create) = Segment::create(&self.identity, self.options.salt, number, bytes);
        let header = segment.header(&self.identity, self.options.salt, beginning);
        self.segment = segment;
        self.queue.push(create);
        self.push(RecordKind::Header, HEADER_BYTES, |out, _| header.encode(out));
    }

    /// Puts the storage into the failed state if `bytes`, the amount of data that is waiting for
    /// the disk, exceeds `limit`.
    pub(super) fn check_backlog(&mut self, bytes: u64, limit: u64) {
        if bytes > limit && self.failure.is_none() {
            self.failure = Some(StorageError::Backlog { bytes, limit });
        }
    }

    /// Adds a record of this size to the queue.
    fn push(
        &mut self,
        kind: RecordKind,
        size: usize,
        payload: impl FnOnce(&mut Vec<u8>, &mut Vec<Gap>),
    ) {
        self.sequence += 1;
        if kind.is_data() {
            self.written = WriteId(self.sequence);
        }

        let numbers = (kind, self.sequence, self.synced);
        let Segment { number, crc_seed, at, .. } = self.segment;
        let file = FileId::Log(number);

        // Append the record to the last queued write if possible.
        let (write_at, mut bytes) = match self.queue.pop() {
            // The size limit gives a large record a write of its own. Otherwise, the record would
            // be copied whenever the buffer has to grow for a further record.
            Some(Change::Write { file: last_file, at: last_at, bytes: Buffer::Owned(bytes) })
                if last_file == file && bytes.len() + size <= MAX_MERGED_WRITE_BYTES =>
            {
                (last_at, bytes)
            }
            Some(unmergeable) => {
                self.queue.push(unmergeable);
                (at, Vec::new())
            }
            None => (at, Vec::new()),
        };

        // Payloads of `MIN_UNCOPIED` bytes or more are not copied into the buffer. They are
        // returned as *gaps*, and get writes of their own.
        bytes.reserve(size.min(MIN_UNCOPIED));
        let gaps = record::write_with_gaps(&mut bytes, crc_seed, at, numbers, payload);
        self.segment.at = self.queue_writes(write_at, bytes, gaps);
        self.queued_bytes += self.segment.at - at;
    }

    /// Queues the writes of `bytes` to the current segment, and returns the offset where they end.
    /// Each *gap* is a large payload that was left out of `bytes` to avoid copying it, and gets a
    /// write of its own.
    fn queue_writes(&mut self, mut at: u64, bytes: Vec<u8>, gaps: Vec<Gap>) -> u64 {
        let file = FileId::Log(self.segment.number);
        let mut write = |bytes: Buffer| {
            let length = bytes.len() as u64;
            if length > 0 {
                self.queue.push(Change::Write { file, at, bytes });
            }
            at += length;
        };

        let mut from = 0;
        for gap in gaps {
            write(bytes[from..gap.place].to_vec().into());
            write(Buffer::Shared(gap.bytes));
            from = gap.place;
        }
        let rest = if from == 0 { bytes } else { bytes[from..].to_vec() };
        write(rest.into());
        at
    }
}
