//! Lends a snapshot to the archiver, which reads its chunks from another thread in order to upload
//! them. The archiver first borrows the snapshot, which keeps its chunks on disk, and then reads
//! the chunks a few at a time.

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
/// While a peer is fetching the latest snapshot, the archiver can trigger a new one only after the
/// latest has reached this age. Each new snapshot makes that peer discard the data in transit.
const MIN_OFFER_TIME: Duration = Duration::from_secs(10);

/// The error if a chunk can neither be read nor repaired in time.
pub(crate) const LOST_CHUNK: &str = "the leader's disk has lost a chunk of its snapshot: if this \
                                     error persists, check the leader's log output";

/// A durable snapshot. The disk keeps its chunks until this is dropped, or space gets short.
pub struct LentSnapshot {
    /// A summary of the state in the snapshot.
    pub summary: StateSummary,
    /// The top level of the snapshot's tree of chunks.
    pub chunks: Arc<[ChunkId]>,
}

/// Asks for a snapshot that includes this entry. If there is none yet, the server begins one and
/// returns `None`, and the caller must ask again.
#[derive(Message)]
#[rtype(result = "Result<Option<LentSnapshot>, &'static str>")]
pub(crate) struct BorrowSnapshot(pub(crate) Index);

/// Requests the first of these chunks, and as many more as can be read in one time slice.
#[derive(Message)]
#[rtype(result = "Result<ChunksRead, &'static str>")]
pub(crate) struct ReadChunks(pub(crate) Vec<ChunkId>);

/// The response to [`ReadChunks`].
pub(crate) enum ChunksRead {
    /// The bytes of the first requested chunks, in order. There is at least one.
    Intact(Vec<Bytes>),
    /// The first chunk cannot be read, and the server is looking for a copy.
    Repairing,
    /// The first chunk is a file's content of which the server has found no copy.
    Corrupted,
}

/// The error if a chunk is corrupted or gone, and the newest snapshot does not need it.
pub const OUTDATED_SNAPSHOT: &str =
    "the leader deleted its snapshot before the archive had finished reading it";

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

        // Lend the latest snapshot if it is recent enough. The snapshot is *outdated* if chunks
        // have been lost or repaired since it was taken. An outdated snapshot is lent only if there
        // is no space for a new one.
        if let Some(Snapshot { meta, chunks }) = &self.snapshots.latest
            && meta.last_included.index >= index
            && (!self.is_snapshot_outdated() || self.is_out_of_space())
            && let Some(summary) = self.shared.summary_of_snapshot(meta.last_included.index)
        {
            // Copy into a new `Arc`, so that the server can tell when the archive drops it.
            let chunks = chunks.iter().copied().collect();
            self.pin_lent(&chunks);
            return Ok(Some(LentSnapshot { summary, chunks }));
        }

        // Otherwise take a new snapshot.
        if self.is_out_of_space() {
            return Err("the leader's disk is too full for a snapshot");
        }
        let now = self.clock.now();
        let is_being_fetched = self.node.sends_snapshot_to(|_| true, self.local.at(now));
        if !is_being_fetched || now.since(self.snapshots.saved_at) >= MIN_OFFER_TIME {
            self.take_snapshot_now();
        }
        Ok(None)
    }
}

impl Handler<ReadChunks> for Server {
    type Result = Result<ChunksRead, &'static str>;

    fn handle(&mut self, ReadChunks(ids): ReadChunks, ctx: &mut Context<Self>) -> Self::Result {
        if self.shared.has_ended() {
            return Err("the server has stopped");
        }

        let began = self.clock.now();
        let mut chunks = Vec::new();
        let mut bytes = 0;
        for id in ids {
            let Some(chunk) = self.storage.chunk(&id) else {
                // The chunk is unreadable. Return the intact chunks before it, if there are any.
                // The loss is handled when this chunk is the first of a request.
                if !chunks.is_empty() {
                    break;
                }
                let outcome = self.on_unreadable_lent_chunk(id);
                self.poll_storage(began);
                self.finish_turn(ctx);
                return outcome;
            };
            bytes += chunk.len();
            chunks.push(chunk);
            if bytes >= MAX_CHUNK_BYTES || self.clock.now().since(began) >= READ_SLICE {
                break;
            }
        }
        Ok(ChunksRead::Intact(chunks))
    }
}

impl Server {
    /// Handles a chunk that the archiver has requested and the disk cannot read. Starts a repair if
    /// that can help, and returns the response for the archiver.
    fn on_unreadable_lent_chunk(&mut self, id: ChunkId) -> Result<ChunksRead, &'static str> {
        // A chunk is *corrupted* if the server has found no copy of it. The archive can do without
        // a file's content, but not without a block of file records. The server's next snapshot
        // tells the two apart, because it no longer refers to corrupted blocks. So the archiver
        // must wait for that snapshot.
        if self.is_corrupted(&id) && self.is_snapshot_outdated() {
            return Ok(ChunksRead::Repairing);
        }
        if !self.snapshots.needs(&id, &*self.storage) {
            return Err(OUTDATED_SNAPSHOT);
        }
        if self.is_corrupted(&id) {
            return Ok(ChunksRead::Corrupted);
        }

        // The second argument of `start_repair` marks the chunk as needed. A server can exit if it
        // cannot repair a needed chunk, and archiving must never cause that. So mark the chunk only
        // if it is repairable.
        let can_repair = self.can_repair(&id);
        self.start_repair(id, can_repair);
        // A file server without peers still tries its damaged local copy and the archive.
        let is_alone = self.peer(0).is_none();
        if can_repair || (self.tolerates_loss() && is_alone) {
            return Ok(ChunksRead::Repairing);
        }

        // Only the leader writes the archive, so a leader with a failing disk must hand over.
        if self.node.role() == RoleKind::Leader {
            self.step_once(self.clock.now(), Input::HandOver { to: None }, InputData::Nothing);
        }
        Err(LOST_CHUNK)
    }
}
