//! Lends a snapshot to an archive, which reads its chunks from another thread.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{Context, Handler, Message};
use bytes::Bytes;
use jangada_raft::internal::prelude::*;
use jangada_raft::{ChunkId, Index, Input, RoleKind};
use jangada_storage::{MAX_CHUNK_BYTES, Snapshot};

use crate::messages::StateSummary;
use crate::server::{InputData, Server};

/// For how long the server reads chunks before other work gets its turn.
const READ_SLICE: Duration = Duration::from_millis(2);
/// The minimum age before the archive may replace a snapshot that a peer is fetching. Each new
/// snapshot makes that peer discard the data in transit.
const MIN_OFFER_TIME: Duration = Duration::from_secs(10);

/// A durable snapshot. The disk keeps its chunks until this is dropped, or space gets short.
pub struct LentSnapshot {
    /// A summary of the state in the snapshot.
    pub summary: StateSummary,
    /// The top level of the snapshot's tree of chunks.
    pub chunks: Arc<[ChunkId]>,
}

/// Asks for a snapshot that includes this entry. If there is none, the server begins one.
#[derive(Message)]
#[rtype(result = "Result<Option<LentSnapshot>, &'static str>")]
pub(crate) struct BorrowSnapshot(pub(crate) Index);

/// Requests the first of these chunks, and as many more as can be read in one time slice.
#[derive(Message)]
#[rtype(result = "Result<Vec<Bytes>, &'static str>")]
pub(crate) struct ReadChunks(pub(crate) Vec<ChunkId>);

impl Handler<BorrowSnapshot> for Server {
    type Result = Result<Option<LentSnapshot>, &'static str>;

    fn handle(
        &mut self,
        BorrowSnapshot(index): BorrowSnapshot,
        _: &mut Context<Self>,
    ) -> Self::Result {
        if self.shared.has_ended() {
            return Ok(None);
        }
        if let Some(Snapshot { meta, chunks }) = &self.snapshots.latest
            && meta.last_included.index >= index
            && let Some(summary) = self.shared.summary_of_snapshot(meta.last_included.index)
        {
            // Copy into a new `Arc`, so that the server can tell when the archive drops it.
            let chunks = chunks.iter().copied().collect();
            self.pin_lent(&chunks);
            return Ok(Some(LentSnapshot { summary, chunks }));
        }
        if self.is_out_of_space() {
            return Err("the leader's disk is too full for a snapshot");
        }
        let now = self.clock.now();
        let is_in_use = self.node.sends_snapshot_to(|_| true, self.local.at(now));
        if !is_in_use || now.since(self.snapshots.saved_at) >= MIN_OFFER_TIME {
            self.take_snapshot_now();
        }
        Ok(None)
    }
}

impl Handler<ReadChunks> for Server {
    type Result = Result<Vec<Bytes>, &'static str>;

    fn handle(&mut self, ReadChunks(ids): ReadChunks, ctx: &mut Context<Self>) -> Self::Result {
        if self.shared.has_ended() {
            return Err("the server has stopped");
        }
        let (began, mut chunks, mut bytes) = (self.clock.now(), Vec::new(), 0);
        for id in ids {
            let Some(chunk) = self.storage.chunk(&id) else {
                if !self.snapshots.needs(&id, &*self.storage) {
                    return Err(
                        "the leader deleted its snapshot before the archive had finished reading \
                         it",
                    );
                }
                // Mark the chunk as needed only if it is repairable, so that archiving never stops
                // the server.
                let can_repair = self.can_repair(&id);
                self.start_repair(id, can_repair);
                // Only the leader writes the archive, so one with a failing disk must make way.
                if !can_repair && self.node.role() == RoleKind::Leader {
                    self.step_once(began, Input::HandOver { to: None }, InputData::Nothing);
                }
                self.finish_turn(ctx);
                return Err(
                    "the leader's disk has lost a chunk of its snapshot: if this error persists, \
                     check the leader's log output",
                );
            };
            bytes += chunk.len();
            chunks.push(chunk);
            if bytes >= MAX_CHUNK_BYTES || self.clock.now().since(began) >= READ_SLICE {
                break;
            }
        }
        Ok(chunks)
    }
}
