//! Takes snapshots of the state and restores it from them, chunk by chunk.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{AsyncContext, Context, Handler, WrapFuture};
use bytes::Bytes;
use jangada_invariants::Fact;
use jangada_raft::{ChunkId, Index};
use jangada_storage::MAX_CHUNK_BYTES;
use tokio::time::sleep;

use super::{StateMachineActor, TIME_SLICE, YIELD_DELAY};
use crate::messages::{SnapshotReply, SnapshotRequest};
use crate::state_machine::restorable_snapshot;

impl Handler<SnapshotRequest> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, message: SnapshotRequest, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        match message {
            SnapshotRequest::Take(_) if self.restoring.is_some() => {}
            SnapshotRequest::Take(now) => {
                self.snapshot_requested = Some(now);
                self.release(ctx);
            }
            SnapshotRequest::Next => {
                let began = self.work_time();
                if let Some(snapshot) = &mut self.snapshot {
                    let chunk = (!snapshot.prepare()).then(|| snapshot.next_chunk());
                    let took = self.work_time() - began;
                    self.snapshot_time += took;
                    if self.report_lost_chunk() {
                        return;
                    }
                    debug_assert!(
                        chunk.iter().flatten().all(is_valid_chunk),
                        "a chunk of a snapshot has at most 1 MiB, and its blake3 hash as its name"
                    );
                    self.server
                        .snapshots
                        .do_send(chunk.map_or(SnapshotReply::Preparing, SnapshotReply::Chunk));
                    if self.snapshot_time >= TIME_SLICE {
                        self.snapshot_time = Duration::ZERO;
                        // The mailbox waits, too: a late request would take a chunk of the next
                        // snapshot.
                        ctx.wait(sleep(YIELD_DELAY).into_actor(self));
                    }
                }
            }
            SnapshotRequest::Saved { outdated } => {
                if let Some(snapshot) = self.snapshot.take() {
                    snapshot.mark_durable();
                }
                if let Some(index) = outdated {
                    self.machine.prune_removed(index);
                }
                self.release(ctx);
            }
            SnapshotRequest::Restore(index, chunks) => self.begin_restore(index, chunks, ctx),
            SnapshotRequest::Feed(chunk) => self.feed(chunk, ctx),
            SnapshotRequest::Discard(chunk) => self.discard_state(chunk),
        }
    }
}

impl StateMachineActor {
    fn begin_restore(&mut self, index: Index, chunks: Arc<[ChunkId]>, ctx: &mut Context<Self>) {
        (self.snapshot, self.snapshot_requested) = (None, None);
        // The snapshot covers everything that is still in the queue.
        self.queue.clear();
        self.restoring = Some((index, self.machine.restore()));
        (self.chunks, self.restored_chunks) = (chunks, 0);
        self.last_yield = self.work_time();
        match &self.restoring {
            Some((_, None)) => {
                self.fail_restore("this state machine does not support snapshots".to_owned());
            }
            _ => self.request_next_chunk(ctx),
        }
    }

    /// Skips chunks to restore, and asks the server for the next one that cannot be skipped. The
    /// runtime polls connections and timers only when it is idle, or after dozens of chunks, when
    /// the leader would already be considered lost. So this pauses now and then.
    fn request_next_chunk(&mut self, ctx: &mut Context<Self>) {
        while self.work_time() - self.last_yield < TIME_SLICE {
            let Some((_, Some(restoring))) = &mut self.restoring else { return };
            let next = self.chunks.get(self.restored_chunks);
            match next.map_or(Ok(false), |id| restoring.skip(*id)) {
                Ok(true) => self.restored_chunks += 1,
                Ok(false) => {
                    return self
                        .server
                        .snapshots
                        .do_send(SnapshotReply::WantsChunk(self.restored_chunks));
                }
                Err(reason) => return self.fail_restore(reason),
            }
        }
        self.last_yield = self.work_time() + YIELD_DELAY;
        ctx.run_later(YIELD_DELAY, Self::request_next_chunk);
    }

    fn feed(&mut self, chunk: Option<(ChunkId, Bytes)>, ctx: &mut Context<Self>) {
        let Some((index, Some(restoring))) = &mut self.restoring else { return };
        // It may have been requested while another snapshot was being restored.
        if self.chunks.get(self.restored_chunks) != chunk.as_ref().map(|(id, _)| id) {
            return;
        }
        if let Some((id, chunk)) = chunk {
            self.restored_chunks += 1;
            match restoring.feed(id, &chunk) {
                _ if self.report_lost_chunk() => {}
                Ok(()) => self.request_next_chunk(ctx),
                Err(reason) => self.fail_restore(reason),
            }
            return;
        }
        let index = *index;
        let Some((_, Some(restoring))) = self.restoring.take() else { return };
        match restoring.finish(index) {
            _ if self.report_lost_chunk() => return,
            Ok(machine) => self.machine = machine,
            Err(reason) => return self.fail_restore(reason),
        }
        self.shared.set_applied(index);
        self.report_size();
        self.note_restored_locks();
        self.tend_locks(ctx);
        if self.recorder.has_monitor() {
            let (server, digest) = (self.id, self.digest(index));
            self.recorder.report(&Fact::Restored { server, index, digest });
        }
        self.server.snapshots.do_send(SnapshotReply::Restored(index));
        self.answer_waiting(ctx);
        self.apply_queued(ctx);
    }

    /// Releases what a durable snapshot contains, one time slice after the other. Then begins the
    /// next snapshot, if one was requested.
    fn release(&mut self, ctx: &mut Context<Self>) {
        let began = self.work_time();
        while !self.releasing && self.restoring.is_none() && self.machine.release() {
            if self.work_time() - began >= TIME_SLICE {
                self.releasing = true;
                ctx.run_later(YIELD_DELAY, |this, ctx| {
                    this.releasing = false;
                    this.release(ctx);
                });
            }
        }
        if self.report_lost_chunk() || self.releasing || self.restoring.is_some() {
            return;
        }
        if let Some(now) = self.snapshot_requested.take() {
            self.snapshot = restorable_snapshot(&*self.machine);
            let index = self.snapshot.as_ref().map(|_| self.shared.applied());
            let in_use = self.machine.chunks_in_use(now);
            self.server.snapshots.do_send(SnapshotReply::Began { index, in_use });
        }
    }

    /// Reports a failed restore. Nothing can be applied to a state that is incomplete.
    fn fail_restore(&mut self, reason: String) {
        self.restoring = Some((Index(0), None));
        self.server.snapshots.do_send(SnapshotReply::Invalid(reason));
    }
}

/// Whether other servers would accept this chunk, and this server could start from it.
fn is_valid_chunk((id, bytes): &(ChunkId, Option<Bytes>)) -> bool {
    let is_named = |bytes: &Bytes| *blake3::hash(bytes).as_bytes() == id.0;
    bytes.as_ref().is_none_or(|bytes| bytes.len() <= MAX_CHUNK_BYTES && is_named(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_machine::StateSnapshot;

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
