//! Handles a failed read of a snapshot chunk. An in-memory state machine may leave large data in
//! its snapshot on disk, and read it on demand. If such a read fails, the chunk is *lost*: the
//! chunk reader stores its ID in `self.lost`, and this module reports it to the server. The server
//! then searches for a copy of the chunk (`server/repair/`).
//!
//! A custom state machine may be inconsistent after a failed read. So its state is *discarded*, and
//! restored from the snapshot once the chunk is repaired.
//!
//! The file store can continue without a chunk. The code recognizes it by `self.upkeep`, which only
//! the file store has. If an entry needed the chunk, the state is *suspended*: it serves nothing,
//! but is kept in case no copy is found.
//!
//! | what needed the chunk | until the search ends | if a copy is found | if not |
//! |---|---|---|---|
//! | a query | only that query waits | it is answered | it is refused |
//! | a snapshot | it is abandoned | the next snapshot has the chunk | the next snapshot lacks it |
//! | an entry | the state is suspended | the state is restored | the state is resumed |
//!
//! In the last row, the entry was applied without the lost bytes, so its result may differ from the
//! result on a server that had them. The server therefore prefers to *restore* the state from a
//! snapshot, which drops that result. It *resumes* the suspended state, and so keeps the result,
//! only if no server has the bytes and no server can send a snapshot that covers the entry.

use std::mem;

use bytes::Bytes;
use jangada_net::CallError;
use jangada_raft::{ChunkId, Entry, Index, Refusal};

use super::{Context, InMemory};
use crate::messages::call::answer;
use crate::messages::{Query, SnapshotReply};

/// The maximum number of queries that wait for a repair. Further ones are refused.
const MAX_AWAITING_REPAIR: usize = 4096;

/// The point at which the state was suspended.
pub(super) enum Suspension {
    /// Between two entries.
    Idle,
    /// After this entry, which does not count as applied yet.
    After { index: Index, entry: Entry, answer: Bytes },
}

impl InMemory {
    /// Discards the state if a chunk could not be read. Returns whether the state was discarded.
    pub(super) fn discard_if_chunk_lost(&mut self) -> bool {
        let Some(chunk) = self.lost.take() else { return false };
        self.discard_state(chunk);
        true
    }

    /// Marks the state as unusable until it is restored, and reports the lost chunk to the server.
    pub(super) fn discard_state(&mut self, lost: ChunkId) {
        self.stop_applying();
        self.suspension = None;
        self.base.server.snapshots.do_send(SnapshotReply::Lost(lost));
    }

    /// Stops applying entries, because one of them has needed a chunk that could not be read. The
    /// file store's state is suspended, and any other state is discarded.
    #[cold]
    pub(super) fn suspend(&mut self, lost: ChunkId, suspension: Suspension) {
        if self.upkeep.is_none() {
            return self.discard_state(lost);
        }
        self.stop_applying();
        self.suspension = Some(suspension);
        self.report_lost(lost, SnapshotReply::Suspended);
    }

    fn stop_applying(&mut self) {
        // A restore may take the state back to an older snapshot. Remember how far it had come, so
        // that later queries wait until it has caught up again.
        self.lost_at = self.lost_at.max(self.base.shared.applied());
        // No entry or query runs while `restoring` is set. The `None` means that no snapshot is
        // being restored yet, so the index is only a placeholder.
        self.restoring = Some((Index(0), None));
        self.base.queue.clear();
    }

    /// Resumes a suspended state without the lost chunk.
    pub(super) fn resume_suspended(&mut self, ctx: &mut Context) {
        let Some(suspension) = self.suspension.take() else { return };
        self.restoring = None;
        self.base.queue.clear();
        if let Suspension::After { index, entry, answer } = suspension {
            self.complete_entry(index, &entry, &answer);
        }
        self.base.server.snapshots.do_send(SnapshotReply::Resumed);

        // Resume the work that the suspension has blocked: freeing the memory of data that the last
        // snapshot holds (`release`), the file store's periodic work, and the queries.
        self.report_size();
        self.release(ctx);
        self.run_upkeep(ctx);
        self.retry_queries(ctx);
    }

    /// Tells the server if a read-only operation, such as a query, has failed to read a chunk.
    /// `report` builds the message. Returns whether a read had failed.
    pub(super) fn report_failed_read(&mut self, report: fn(ChunkId) -> SnapshotReply) -> bool {
        let Some(chunk) = self.lost.take() else { return false };
        if self.upkeep.is_some() {
            self.report_lost(chunk, report);
        } else {
            self.discard_state(chunk);
        }
        true
    }

    /// Reports a lost chunk to the server. If the state machine has a copy of the bytes, that copy
    /// is sent first.
    fn report_lost(&mut self, chunk: ChunkId, report: fn(ChunkId) -> SnapshotReply) {
        self.send_copy_of(chunk);
        self.base.server.snapshots.do_send(report(chunk));
    }

    /// Sends the bytes of a lost chunk to the server, if the state machine has them elsewhere.
    fn send_copy_of(&mut self, chunk: ChunkId) {
        let found = self.upkeep.as_ref().and_then(|it| it.find_chunk(&*self.base.machine, chunk));
        // `find_chunk` may itself have failed to read other chunks. Clear that failure, since no
        // entry or query needs those chunks yet.
        self.lost.take();

        if let Some(bytes) = found {
            self.base.server.snapshots.do_send(SnapshotReply::Found(bytes));
        }
    }

    /// Keeps a query until the search for a chunk has ended, or the state is restored.
    pub(super) fn await_repair(&mut self, query: Query) {
        if self.awaiting_repair.len() >= MAX_AWAITING_REPAIR {
            return answer(query.reply, Err(CallError::Refused(Refusal::Busy)));
        }
        self.awaiting_repair.push(Query { index: self.base.shared.applied(), ..query });
    }

    /// Lets the state machine read a repaired chunk again, and retries the waiting queries.
    pub(super) fn retry_chunk(&mut self, chunk: ChunkId, ctx: &mut Context) {
        if let Some(upkeep) = &self.upkeep {
            upkeep.note_repaired_chunk(&*self.base.machine, chunk);
        }
        self.retry_queries(ctx);
    }

    /// Lets the state machine continue without a chunk that no server could supply.
    pub(super) fn go_without_chunk(&mut self, chunk: ChunkId, ctx: &mut Context) {
        // Send any cached copy first. Otherwise this server would keep using bytes that its peers
        // lack.
        self.send_copy_of(chunk);
        if let Some(upkeep) = &self.upkeep {
            upkeep.note_lost_chunk(&*self.base.machine, chunk);
        }
        self.retry_queries(ctx);
    }

    /// Retries the queries that were waiting for a repair. Some may have to wait again.
    pub(super) fn retry_queries(&mut self, ctx: &mut Context) {
        self.base.waiting.extend(mem::take(&mut self.awaiting_repair));
        if !self.base.shared.is_paused() {
            self.answer_waiting(ctx);
        }
    }
}
