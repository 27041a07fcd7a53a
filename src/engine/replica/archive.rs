//! Connects a server to its *archiver*. The archiver runs on another thread, and maintains the
//! *archive*: a copy of the cluster's snapshots in an external object store.
//!
//! The archiver uses these methods for two jobs. It reads the server's snapshots chunk by chunk, in
//! order to upload them. And when the server has lost a chunk, the archiver fetches it back from
//! the archive.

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
/// How often `borrow_snapshot` asks the server whether a suitable snapshot is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of chunks that one `ReadChunks` message asks for.
const MAX_READ: usize = 256;
/// How long a read waits for the repair of a chunk.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a read is retried while it waits for a repair.
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of queued requests for the archiver to look for a lost chunk.
const MAX_SEARCHES: usize = 65_536;

/// The methods of [`ReplicaHandle`] for the archiver. They are not a stable API.
#[ext(ReplicaHandleArchiveExt)]
pub impl ReplicaHandle {
    /// Returns a summary of a file server's state, or `None` while that state is being restored.
    async fn summary(&self) -> Option<StateSummary> {
        self.0.state_machine.send(Summarize).await.ok()?
    }

    /// Returns whether the server knows of chunks that it cannot repair.
    fn has_corruption(&self) -> bool {
        self.0.has_corruption.load(Ordering::Relaxed)
    }

    /// Returns whether the server repairs corruption from an archive.
    fn has_archive(&self) -> bool {
        self.0.has_archive.load(Ordering::Relaxed)
    }

    /// Runs a query on the current state, even if a snapshot is about to replace that state. The
    /// query does not start a repair of any chunk that it cannot read. Returns `None` if the server
    /// has stopped.
    async fn peek(&self, query: Bytes) -> Option<Bytes> {
        let (_, answer) = self.0.state_machine.send(Peek(query)).await.ok()?;
        Some(answer)
    }

    /// Waits until this file server has a snapshot that includes the entry at `index`, and borrows
    /// it. The disk keeps the snapshot's chunks until the result is dropped, or space runs short.
    async fn borrow_snapshot(&self, index: Index) -> Result<LentSnapshot, &'static str> {
        loop {
            // The first `?` is for a server that has stopped, the second for the server's own
            // error.
            match self.0.server.send(BorrowSnapshot(index)).await.map_err(|_| ENDED)?? {
                Some(snapshot) => return Ok(snapshot),
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Reads and verifies chunks from the start of `ids`. Returns the first chunk, and perhaps some
    /// that follow it, so the caller must ask again for the rest.
    async fn read_chunks(&self, ids: &[ChunkId]) -> Result<Vec<Bytes>, &'static str> {
        self.read_intact_chunks(ids).await?.ok_or(LOST_CHUNK)
    }

    /// Does the same as [`read_chunks`](Self::read_chunks), but returns `None` if the first chunk
    /// is part of a file's content, and is corrupted beyond repair.
    async fn read_intact_chunks(
        &self,
        ids: &[ChunkId],
    ) -> Result<Option<Vec<Bytes>>, &'static str> {
        let batch = &ids[..ids.len().min(MAX_READ)];
        let began = Instant::now();
        loop {
            match self.0.server.send(ReadChunks(batch.to_vec())).await.map_err(|_| ENDED)?? {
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

    /// Responds to the server's request for a lost chunk. `bytes` is `None` if the chunk was not
    /// found in the archive.
    fn return_chunk(&self, id: ChunkId, bytes: Option<Bytes>) {
        self.0.server.do_send(ArchivedChunk(id, bytes));
    }
}
