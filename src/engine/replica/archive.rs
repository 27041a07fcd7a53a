//! Connects a server to its archiver, which runs on another thread. The archiver reads the server's
//! snapshots in order to upload them, and fetches chunks that the server has lost back from the
//! archive.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use easy_ext::ext;
use jangada_raft::{ChunkId, Index};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::ReplicaHandle;
use crate::messages::{Peek, StateSummary, Summarize};
use crate::server::lend::{BorrowSnapshot, ChunksRead, LOST_CHUNK, LentSnapshot, ReadChunks};
use crate::server::{ArchivedChunk, UseArchive};

const ENDED: &str = "the server has stopped";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most chunks that one message asks for.
const MAX_READ: usize = 256;
/// How long a read waits for the repair of a chunk, and how often it tries meanwhile.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(20);
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The most lost chunks that the archive looks for at a time.
const MAX_SEARCHES: usize = 65_536;

/// The methods of [`ReplicaHandle`] that are for the other crates, and not for programs.
#[ext(ReplicaHandleArchiveExt)]
pub impl ReplicaHandle {
    /// Returns a summary of a file server's state, or `None` while that state is being restored.
    async fn summary(&self) -> Option<StateSummary> {
        self.0.state_machine.send(Summarize).await.ok()?
    }

    /// Whether the server knows of chunks that it cannot repair.
    fn has_corruption(&self) -> bool {
        self.0.has_corruption.load(Ordering::Relaxed)
    }

    /// Runs a query on the current state, even if a snapshot is about to replace that state. The
    /// query does not start a repair.
    async fn peek(&self, query: Bytes) -> Option<Bytes> {
        let (_, answer) = self.0.state_machine.send(Peek(query)).await.ok()?;
        Some(answer)
    }

    /// Waits for a snapshot of a file server that includes this entry.
    async fn borrow_snapshot(&self, index: Index) -> Result<LentSnapshot, &'static str> {
        loop {
            match self.0.server.send(BorrowSnapshot(index)).await.map_err(|_| ENDED)?? {
                Some(snapshot) => return Ok(snapshot),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Reads and verifies the first of these chunks, and perhaps some that follow.
    async fn read_chunks(&self, ids: &[ChunkId]) -> Result<Vec<Bytes>, &'static str> {
        self.read_intact_chunks(ids).await?.ok_or(LOST_CHUNK)
    }

    /// Does the same as [`read_chunks`](Self::read_chunks), but returns `None` if the first chunk is
    /// a file's content that is corrupted beyond repair.
    async fn read_intact_chunks(
        &self,
        ids: &[ChunkId],
    ) -> Result<Option<Vec<Bytes>>, &'static str> {
        let first = &ids[..ids.len().min(MAX_READ)];
        let began = Instant::now();
        loop {
            match self.0.server.send(ReadChunks(first.to_vec())).await.map_err(|_| ENDED)?? {
                ChunksRead::Intact(chunks) => return Ok(Some(chunks)),
                ChunksRead::Corrupted => return Ok(None),
                ChunksRead::Repairing if began.elapsed() >= REPAIR_TIMEOUT => {
                    return Err(LOST_CHUNK);
                }
                ChunksRead::Repairing => sleep(REPAIR_POLL_INTERVAL).await,
            }
        }
    }

    /// Makes the server ask the archive for chunks that its peers cannot repair, and returns the
    /// channel of those requests. Each request must get a [response](Self::return_chunk).
    ///
    /// Call this before the server handles its first message, because its first restore may already
    /// need a chunk.
    fn requests_for_chunks(&self) -> mpsc::Receiver<ChunkId> {
        let (requests, receiver) = mpsc::channel(MAX_SEARCHES);
        self.0.server.do_send(UseArchive(requests));
        self.0.has_archive.store(true, Ordering::Relaxed);
        receiver
    }

    /// Gives the server the bytes of a chunk that it has asked for, or says that there are none.
    fn return_chunk(&self, id: ChunkId, bytes: Option<Bytes>) {
        self.0.server.do_send(ArchivedChunk(id, bytes));
    }
}
