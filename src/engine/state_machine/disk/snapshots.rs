//! Exports an on-disk state machine to a snapshot, and imports a snapshot into it.
//!
//! The server actor stores the snapshots, and the state machine belongs to a *worker* thread. This
//! module mediates between them, one chunk at a time: it records the server's `SnapshotRequest`s,
//! turns them into `Job`s when the worker is idle, and sends the results as `SnapshotReply`s.
//!
//! `self.at` is the last entry that the state machine has applied. After a restart, that entry can
//! be ahead of `shared.applied()`, which covers only entries that the server knows to be committed.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use jangada_raft::{ChunkId, Index};

use super::{Context, OnDisk};
use crate::messages::{SnapshotReply, SnapshotRequest};
use crate::seam::disk::{EXPORT_PAUSE, Job};

/// The server's snapshot requests that the worker has not completed yet.
#[derive(Default)]
pub(super) struct Snapshots {
    /// If set, a snapshot was requested, and begins once this entry is applied.
    take_after: Option<Index>,
    /// Whether the server is waiting for the next chunk of the export.
    wants_chunk: bool,
    /// Whether the state machine has just reported that the next chunk is not ready.
    is_paused: bool,
    restore: Option<Restore>,
}

/// The progress of a restore from a snapshot.
enum Restore {
    /// The state must be replaced, and the server has not yet said which snapshot to restore.
    Awaited,
    /// The server has named the snapshot's last entry and its chunks. The import has not started.
    Requested(Index, Arc<[ChunkId]>),
    /// The worker imports the chunks one by one.
    Importing {
        index: Index,
        chunks: Arc<[ChunkId]>,
        /// The position in `chunks` of the chunk that was requested from the server.
        next: usize,
        /// The worker's next job. It is set once the server has responded to that request.
        job: Option<Job>,
    },
    /// The worker has received all chunks, and is completing the import.
    Finishing,
}

impl Snapshots {
    pub(super) fn is_restoring(&self) -> bool {
        self.restore.is_some()
    }

    /// Returns whether a restore was requested but has not started. That happens while the `Gate`
    /// of a custom state machine forbids changes, because the state is not verified yet.
    pub(super) fn is_held(&self) -> bool {
        matches!(self.restore, Some(Restore::Requested(..)))
    }
}

impl OnDisk {
    pub(crate) fn on_snapshot_request(&mut self, request: SnapshotRequest, ctx: &mut Context) {
        let snapshots = &mut self.snapshots;
        match request {
            SnapshotRequest::Take(_) if snapshots.is_restoring() => {}
            SnapshotRequest::Take(_) => {
                // The snapshot begins after the entries that are queued now. If there are none,
                // `Index(0)` lets it begin without waiting for any.
                let last_batch = self.base.queue.back();
                let last_queued =
                    last_batch.map(|batch| batch.first.0 + batch.entries.len() as u64 - 1);
                snapshots.take_after = Some(Index(last_queued.unwrap_or(0)));
                // Any outstanding chunk request belongs to an aborted snapshot.
                snapshots.wants_chunk = false;
            }
            SnapshotRequest::Next => snapshots.wants_chunk = true,
            // An on-disk state machine reads chunks only during a restore, so these requests do not
            // concern it.
            SnapshotRequest::Saved { .. }
            | SnapshotRequest::ChunksInUse(_)
            | SnapshotRequest::Retry(_)
            | SnapshotRequest::GoWithout(_)
            | SnapshotRequest::Resume => {}
            SnapshotRequest::Restore(index, chunks) => {
                self.stop_for(Restore::Requested(index, chunks));
            }
            SnapshotRequest::Feed(chunk) => {
                // Accept only the expected chunk, because a chunk that was requested for an earlier
                // restore may still arrive. After the last chunk, both sides of the comparison are
                // `None`, which marks the end of the snapshot.
                if let Some(Restore::Importing { index, chunks, next, job }) =
                    &mut snapshots.restore
                    && chunks.get(*next) == chunk.as_ref().map(|(id, _)| id)
                {
                    *job = Some(match chunk {
                        Some((_, bytes)) => Job::Import(bytes),
                        None => Job::FinishImport(*index),
                    });
                }
            }
            SnapshotRequest::Discard(chunk) => {
                // The server gives up the state because of an unreadable chunk. Confirm that with
                // `Lost`, and wait until the server names the snapshot to restore.
                self.stop_for(Restore::Awaited);
                self.base.server.snapshots.do_send(SnapshotReply::Lost(chunk));
            }
        }

        self.work(ctx);
    }

    /// Drops the queued work before a restore. The server resends the entries after the snapshot.
    fn stop_for(&mut self, restore: Restore) {
        self.base.queue.clear();
        self.snapshots = Snapshots { restore: Some(restore), ..Snapshots::default() };
    }

    /// Returns the next step of an import. The import is skipped if the state machine has already
    /// applied all entries that the snapshot covers.
    pub(super) fn restore_job(&mut self) -> Option<Job> {
        let restore = self.snapshots.restore.as_mut()?;
        // The `Gate` of a custom state machine limits which entries may be applied until the state
        // is verified. A limit of `Index(0)` forbids any change, including a restore.
        let is_held =
            self.base.shared.closed_gate().is_some_and(|it| it.applies_up_to() == Index(0));

        match restore {
            Restore::Awaited | Restore::Finishing => None,
            &mut Restore::Requested(index, _) if index <= self.at => {
                self.finish_restore(index);
                None
            }
            Restore::Requested(..) if is_held => None,
            Restore::Requested(index, chunks) => {
                // Request the first chunk, and clear the old state while it is being read.
                let index = *index;
                let chunks = Arc::clone(chunks);
                let wanted = SnapshotReply::WantsChunk(index, chunks.first().copied());
                self.base.server.snapshots.do_send(wanted);
                *restore = Restore::Importing { index, chunks, next: 0, job: None };
                self.at = Index(0);
                Some(Job::Clear)
            }
            Restore::Importing { index, chunks, next, job } => {
                // Hand over the chunk that has arrived, and request the next one in the meantime.
                let job = job.take()?;
                if *next == chunks.len() {
                    *restore = Restore::Finishing;
                } else {
                    *next += 1;
                    let wanted = SnapshotReply::WantsChunk(*index, chunks.get(*next).copied());
                    self.base.server.snapshots.do_send(wanted);
                }
                Some(job)
            }
        }
    }

    /// Handles the worker's report that it has imported the snapshot that ends at `index`. The
    /// restore is complete, unless the server has started another one in the meantime.
    pub(super) fn on_imported(&mut self, index: Index) {
        self.at = index;
        self.uncommitted_bytes = 0;
        if matches!(self.snapshots.restore, Some(Restore::Finishing)) {
            self.finish_restore(index);
        }
    }

    fn finish_restore(&mut self, index: Index) {
        self.snapshots.restore = None;
        // Publish `index` as the applied index.
        self.reach(index);
        self.base.server.snapshots.do_send(SnapshotReply::Restored(index));
    }

    /// Returns the next step of an export, or `None` if there is nothing to do now.
    pub(super) fn export_job(&mut self) -> Option<Job> {
        let snapshots = &mut self.snapshots;
        let machine_index = self.at;

        // Continue the running export only if no new snapshot has been requested.
        let Some(take_after) = snapshots.take_after else {
            if snapshots.is_paused || !snapshots.wants_chunk {
                return None;
            }
            snapshots.wants_chunk = false;
            return Some(Job::NextChunk);
        };

        // Start the new export once the entries before the request are applied, and the server
        // knows that the state machine's last entry is committed.
        if self.base.shared.applied() < machine_index.max(take_after) {
            return None;
        }
        snapshots.take_after = None;
        if machine_index == Index(0) {
            // The state machine has nothing to export yet, so the server will abort this snapshot.
            self.begin_export();
            return None;
        }
        Some(Job::Export)
    }

    /// Tells the server that the export has begun, and which entry it ends with.
    pub(super) fn begin_export(&self) {
        let began = SnapshotReply::Began { index: Some(self.at), in_use: BTreeSet::new() };
        self.base.server.snapshots.do_send(began);
    }

    /// Handles the worker's report that the next chunk is not ready: asks the worker again after a
    /// pause, unless a newer snapshot or a restore has superseded the export.
    pub(super) fn ask_again_later(&mut self, ctx: &mut Context) {
        let snapshots = &mut self.snapshots;
        if snapshots.take_after.is_none() && !snapshots.is_restoring() {
            snapshots.wants_chunk = true;
            snapshots.is_paused = true;
            Self::run_later(ctx, EXPORT_PAUSE, |this, ctx| {
                this.snapshots.is_paused = false;
                this.work(ctx);
            });
        }
    }

    /// Sends an exported chunk to the server. `None` marks the end of the snapshot.
    pub(super) fn send_chunk(&self, chunk: Option<(ChunkId, Bytes)>) {
        let is_complete = chunk.is_none();
        let chunks = chunk.map(|(id, bytes)| (id, Some(bytes))).into_iter().collect();
        self.base.server.snapshots.do_send(SnapshotReply::Chunks { chunks, is_complete });
    }
}
