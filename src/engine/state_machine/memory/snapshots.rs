//! Takes snapshots of an in-memory state machine, and restores it from them. The server owns the
//! disk, so the chunks travel between the two actors as messages, a few at a time.
//!
//! - To take a snapshot, the server sends `Take`, then `Next` for each batch of chunks, and finally
//!   `Saved`. The state machine can then *release* the data that the snapshot holds: it drops the
//!   data from memory, and reads it from the disk on demand.
//! - To restore a snapshot, the server sends `Restore`. This actor requests each chunk with
//!   `WantsChunk`, receives it in a `Feed`, and passes it to a *restorer*, which builds the new
//!   state. The restorer may skip chunks that the state will read on demand.
//!
//! Both run in short time slices, because the server shares the thread and must send heartbeats.
//!
//! The chunks of a snapshot form a tree. The leaves hold the state, and the inner nodes are
//! *lists*: chunks that hold the IDs of other chunks.

use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::prelude::AsyncContext;
use bytes::Bytes;
use jangada_invariants::internal::Fact;
use jangada_raft::{ChunkId, Index};
use jangada_storage::MAX_CHUNK_BYTES;
use jangada_storage::internal::{ChunkWalk, is_list, matches_id};
use tokio::time::{Instant, sleep};

use super::{Context, InMemory, TIME_SLICE, YIELD_DELAY};
use crate::messages::{SnapshotReply, SnapshotRequest, StateSummary};
use crate::observe::record::RecorderExt;
use crate::seam::machine::{StateMachine, restorable_snapshot};

/// The maximum number of chunks per message. Batching helps because each message queues behind a
/// busy server's other work, and most chunks are small or carry no bytes.
const BATCH_CHUNKS: usize = 1024;
/// A message gets no further chunk once it has this many bytes.
const BATCH_BYTES: usize = 256 << 10;
/// The time slice for snapshots. It is shorter because a slice of entries may follow directly.
const SNAPSHOT_SLICE: Duration = Duration::from_millis(10);

impl InMemory {
    pub(crate) fn on_snapshot_request(&mut self, request: SnapshotRequest, ctx: &mut Context) {
        match request {
            SnapshotRequest::Take(_) if self.restoring.is_some() => {}
            SnapshotRequest::Take(now) => {
                // `release` first finishes its work on the previous snapshot, and then begins the
                // requested one.
                self.snapshot_requested = Some(now);
                self.release(ctx);
            }
            SnapshotRequest::Next => self.send_next_chunks(ctx),
            SnapshotRequest::Saved { outdated } => {
                if let Some(snapshot) = self.snapshot.take() {
                    snapshot.mark_durable();
                }
                // No retained snapshot contains the data that was removed up to `outdated`, so the
                // state machine may drop that data from its history.
                if let Some(index) = outdated {
                    self.base.machine.prune_removed(index);
                }
                self.release(ctx);
            }
            SnapshotRequest::ChunksInUse(now) => {
                // These chunks hold deleted data that clients are still reading. The server keeps
                // them even if no snapshot contains them.
                let in_use = self.base.machine.chunks_in_use(now);
                self.base.server.snapshots.do_send(SnapshotReply::ChunksInUse(in_use));
            }
            SnapshotRequest::Restore(index, chunks) => self.begin_restore(index, chunks, ctx),
            SnapshotRequest::Feed(chunk) => self.feed(chunk, ctx),
            // The remaining requests concern a chunk that could not be read (`lost_chunks.rs`).
            SnapshotRequest::Discard(chunk) => self.discard_state(chunk),
            SnapshotRequest::Retry(chunk) => self.retry_chunk(chunk, ctx),
            SnapshotRequest::GoWithout(chunk) => self.go_without_chunk(chunk, ctx),
            SnapshotRequest::Resume => self.resume_suspended(ctx),
        }
    }

    /// Returns a summary of the file store's state for the archive. Returns `None` for a custom
    /// state machine, and during a restore.
    pub(crate) fn summary(&self) -> Option<StateSummary> {
        if self.restoring.is_some() {
            return None;
        }
        self.upkeep.as_ref()?.summary(&*self.base.machine)
    }

    /// Sends the server the next batch of chunks of the snapshot that is being taken.
    fn send_next_chunks(&mut self, ctx: &mut Context) {
        let began = self.work_time();
        let collecting_since = Instant::now();
        let Some(snapshot) = &mut self.snapshot else { return };

        // Collect chunks until the message is full, the snapshot needs more preparation, or half of
        // the time slice is used.
        let mut chunks = Vec::new();
        let mut bytes = 0;
        let mut is_complete = false;
        while chunks.len() < BATCH_CHUNKS && bytes < BATCH_BYTES {
            let needs_more_preparation = snapshot.prepare();
            if needs_more_preparation {
                break;
            }
            let Some(chunk) = snapshot.next_chunk() else {
                is_complete = true;
                break;
            };
            bytes += chunk.1.as_ref().map_or(0, Bytes::len);
            chunks.push(chunk);
            if collecting_since.elapsed() >= SNAPSHOT_SLICE / 2 {
                break;
            }
        }
        let took = self.work_time() - began;
        self.snapshot_time += took;

        // A snapshot cannot be completed if the state machine failed to read a chunk for it.
        if self.report_failed_read(SnapshotReply::Abandoned) {
            self.snapshot = None;
            return;
        }
        debug_assert!(
            chunks.iter().all(is_valid_chunk),
            "a snapshot chunk must be at most 1 MiB, and its ID must be its blake3 hash"
        );
        self.base.server.snapshots.do_send(SnapshotReply::Chunks { chunks, is_complete });

        // Yield to other work once the time slice is used up.
        if self.snapshot_time >= SNAPSHOT_SLICE {
            self.snapshot_time = Duration::ZERO;
            // Pause by blocking the mailbox, which keeps the requests in order. If a timer deferred
            // the next request instead, a new snapshot could begin first, and the deferred request
            // would take its chunks.
            ctx.wait(wrap_future(sleep(YIELD_DELAY)));
        }
    }

    /// Begins to restore the snapshot that ends with the entry at `index`.
    fn begin_restore(&mut self, index: Index, chunks: Arc<[ChunkId]>, ctx: &mut Context) {
        self.snapshot = None;
        self.snapshot_requested = None;
        self.suspension = None;
        // The snapshot covers everything that is still in the queue.
        self.base.queue.clear();
        self.restoring = Some((index, self.base.machine.restore()));
        self.later_chunks = ChunkWalk::new(chunks);
        self.advance_restore();
        self.last_yield = self.work_time();
        match &self.restoring {
            Some((_, None)) => {
                self.fail_restore("this state machine does not support snapshots".to_owned());
            }
            _ => self.request_next_chunk(ctx),
        }
    }

    /// Sets `next_chunk` to the next chunk to restore. List chunks are read and replaced by the
    /// chunks that they refer to. A list that cannot be read becomes `next_chunk` itself, and is
    /// then requested from the server like any other chunk.
    fn advance_restore(&mut self) {
        self.next_chunk = match &self.lists {
            Some((_, reader)) => self.later_chunks.next_leaf(&**reader),
            None => self.later_chunks.advance(),
        };
    }

    /// Asks the server for the next chunk that the restorer cannot skip.
    ///
    /// This function pauses after each time slice. Without a pause, the runtime polls connections
    /// and timers only when it is idle or after dozens of chunks. The server would then receive no
    /// heartbeats for so long that it would consider the leader lost.
    fn request_next_chunk(&mut self, ctx: &mut Context) {
        while self.work_time() - self.last_yield < TIME_SLICE {
            let Some((index, Some(restorer))) = &mut self.restoring else { return };
            let next = self.next_chunk;
            // Only a leaf can be skipped. A list must be read, and the end of the snapshot (`None`)
            // is requested like a chunk.
            let skipped = match next {
                Some(id) if !is_list(&id) => restorer.skip(id),
                _ => Ok(false),
            };
            match skipped {
                Ok(true) => self.advance_restore(),
                Ok(false) => {
                    let request = SnapshotReply::WantsChunk(*index, next);
                    return self.base.server.snapshots.do_send(request);
                }
                Err(reason) => return self.fail_restore(reason),
            }
        }
        // The next time slice begins when the pause ends.
        self.last_yield = self.work_time() + YIELD_DELAY;
        Self::run_later(ctx, YIELD_DELAY, Self::request_next_chunk);
    }

    /// Handles a chunk that the server has read for the restore. `None` marks the end of the
    /// snapshot.
    fn feed(&mut self, chunk: Option<(ChunkId, Bytes)>, ctx: &mut Context) {
        let Some((index, Some(restorer))) = &mut self.restoring else { return };
        // Ignore an unexpected chunk, which was requested for an earlier restore.
        if self.next_chunk != chunk.as_ref().map(|(id, _)| *id) {
            return;
        }

        // Feed a chunk to the restorer, or descend into a list, and then request the next chunk.
        if let Some((id, bytes)) = chunk {
            let fed = if is_list(&id) {
                self.later_chunks.enter(&bytes, 0);
                Ok(())
            } else {
                restorer.feed(id, &bytes)
            };
            self.advance_restore();
            if self.discard_if_chunk_lost() {
                return;
            }
            match fed {
                Ok(()) => self.request_next_chunk(ctx),
                Err(reason) => self.fail_restore(reason),
            }
            return;
        }

        // `None` marks the end of the snapshot. Replace the old state with the restored one.
        let index = *index;
        let Some((_, Some(restorer))) = self.restoring.take() else { return };
        let finished = restorer.finish(index);
        if self.discard_if_chunk_lost() {
            return;
        }
        match finished {
            Ok(machine) => {
                let replaced = std::mem::replace(&mut self.base.machine, machine);
                Self::dismantle(replaced, ctx);
            }
            Err(reason) => return self.fail_restore(reason),
        }

        self.on_restored(index, ctx);
    }

    /// Completes a restore of the snapshot that ends at `index`, once its state is in place.
    fn on_restored(&mut self, index: Index, ctx: &mut Context) {
        // Publish the restored state, and bring everything that depends on it up to date.
        self.base.shared.set_applied(index);
        if let Some(hash) = self.base.machine.state_hash() {
            self.base.shared.record_state_hash(index, hash);
        }
        // The new state machine counts the bytes that it frees from zero.
        self.base.shared.restart_freed_bytes();
        self.report_size();
        if let Some(upkeep) = &mut self.upkeep {
            upkeep.note_restored(&*self.base.machine);
        }
        self.run_upkeep(ctx);
        self.base.schedule_alarm(ctx);
        self.base.release_polls();
        if self.base.recorder.has_monitor() {
            let server = self.base.server.id;
            let digest = self.digest(index);
            self.base.recorder.report(&Fact::Restored { server, index, digest });
        }
        self.base.server.snapshots.do_send(SnapshotReply::Restored(index));

        // Resume the work that has waited for the restore. If the file store's snapshot lacks
        // blocks of file records, `release` also reports them, so that the server searches for
        // copies.
        self.release(ctx);
        self.base.waiting.append(&mut self.awaiting_repair);
        self.answer_waiting(ctx);
        self.apply_queued(ctx);
    }

    /// Frees a replaced state in steps, because dropping millions of items at once takes a second.
    fn dismantle(mut machine: Box<dyn StateMachine>, ctx: &mut Context) {
        if machine.dismantle() {
            Self::run_later(ctx, YIELD_DELAY, |_, ctx| Self::dismantle(machine, ctx));
        }
    }

    /// Frees the memory of data that a durable snapshot now holds, in time slices. Then begins the
    /// next snapshot, if one was requested.
    pub(super) fn release(&mut self, ctx: &mut Context) {
        // The state machine's `release` frees a little, and returns true while it has more to do.
        // `self.releasing` is set during the pause between two time slices, which ends this loop.
        let began = self.work_time();
        while !self.releasing && self.restoring.is_none() && self.base.machine.release() {
            self.report_failed_read(SnapshotReply::Unreadable);
            if self.work_time() - began >= TIME_SLICE {
                self.releasing = true;
                Self::run_later(ctx, YIELD_DELAY, |this, ctx| {
                    this.releasing = false;
                    this.release(ctx);
                });
            }
        }
        self.report_failed_read(SnapshotReply::Unreadable);
        if self.releasing || self.restoring.is_some() {
            return;
        }

        // Everything is released, so a requested snapshot can begin. If the state machine does not
        // support snapshots, `self.snapshot` and `index` are `None`, which tells the server so.
        if let Some(requested_at) = self.snapshot_requested.take() {
            let list_length = self.lists.as_ref().map(|(length, _)| *length);
            self.snapshot = restorable_snapshot(&*self.base.machine, list_length);
            self.base.shared.note_snapshot_of(self.summary());
            let index = self.snapshot.as_ref().map(|_| self.base.shared.applied());
            let in_use = self.base.machine.chunks_in_use(requested_at);
            self.base.server.snapshots.do_send(SnapshotReply::Began { index, in_use });
        }
    }

    /// Reports a failed restore to the server. `restoring` stays set, which blocks all entries and
    /// queries, because the state is incomplete.
    fn fail_restore(&mut self, reason: String) {
        self.restoring = Some((Index(0), None));
        self.base.server.snapshots.do_send(SnapshotReply::Invalid(reason));
    }
}

/// Returns whether a chunk is within the size limit and has the hash that its ID claims. Otherwise
/// peers would reject the chunk, and this server could not restart from the snapshot.
fn is_valid_chunk((id, bytes): &(ChunkId, Option<Bytes>)) -> bool {
    bytes.as_ref().is_none_or(|bytes| bytes.len() <= MAX_CHUNK_BYTES && matches_id(id, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::machine::StateSnapshot;

    #[test]
    fn bytes_split_into_valid_chunks() {
        let state: Bytes = (0..MAX_CHUNK_BYTES * 5 / 2).map(|at| (at % 251) as u8).collect();
        let mut snapshot = state.clone();
        let mut chunks = Vec::new();
        while let Some(chunk) = snapshot.next_chunk() {
            assert!(is_valid_chunk(&chunk));
            chunks.extend(chunk.1);
        }
        assert_eq!(chunks.len(), 3);
        assert!(chunks.concat() == state);
    }

    #[test]
    fn detects_oversized_and_misnamed_chunks() {
        let large = Bytes::from(vec![0; MAX_CHUNK_BYTES + 1]);
        assert!(!is_valid_chunk(&(ChunkId(blake3::hash(&large).into()), Some(large))));
        assert!(!is_valid_chunk(&(ChunkId([7; 32]), Some(Bytes::from_static(b"misnamed")))));
        assert!(is_valid_chunk(&(ChunkId([7; 32]), None)), "the snapshot before has it");
    }
}
