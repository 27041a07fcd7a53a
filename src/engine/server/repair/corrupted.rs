//! Keeps a file server running when it has found no copy of a lost chunk.
//!
//! The chunk then counts as *corrupted*. The file store refuses to read the files that need it, and
//! serves all others. The server takes a snapshot that can be restored without the chunk, and keeps
//! looking for it: a peer may come back, or a read error may pass. An upload of the same bytes
//! repairs the chunk, too. A server that installs a peer's snapshot may skip such an upload, so the
//! download of a snapshot requests the corrupted chunks in it.
//!
//! A chunk holds either the content of a file, or a *block* with the records of several files. A
//! snapshot can be restored without a file's content, but not without the records of a block. The
//! contents of small files are inside the blocks. If only they are corrupted, the restore uses a
//! *stand-in* for the block.
//!
//! If applying an entry needs a lost chunk, the state machine is *suspended* at that entry during
//! the search. A snapshot *replacement* is the attempt to fetch a peer's whole snapshot in place of
//! the damaged one (`snapshots/replacement.rs`). If the first attempt fails, the server may make a
//! second and final one, the *last round*.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use jangada_net::Audit;
use jangada_raft::{ChunkId, Time};

use super::{LostChunk, MAX_LOST_CHUNKS, RETRY_AFTER};
use crate::messages::SnapshotRequest;
use crate::server::Server;

/// The maximum number of corrupted chunks. This many IDs take 4 MiB of memory. A server that loses
/// more chunks exits.
const MAX_CORRUPTED: usize = 65_536;
/// How often the server looks for corrupted chunks again, and for how many at a time.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_COUNT: usize = 4;
/// The first and the longest pause between searches of the archive. They are repeated because the
/// archive may have been unmounted.
const FIRST_ARCHIVE_PAUSE: Duration = Duration::from_secs(15);
const MAX_ARCHIVE_PAUSE: Duration = Duration::from_secs(3600);

/// The chunks of which the server has found no copy.
#[derive(Default)]
pub(super) struct CorruptedChunks {
    ids: BTreeSet<ChunkId>,
    /// Tells other threads whether there are any corrupted chunks.
    pub(super) flag: Arc<AtomicBool>,
    snapshot: SnapshotState,
    /// The earliest time for the next snapshot that is taken because of these chunks.
    next_snapshot: Time,
    /// When the next few chunks are looked for again, on the disk and at the peers.
    next_retry: Time,
    /// When the latest chunk was added.
    lost_at: Time,
    /// When the archive is searched again.
    next_archive_search: Time,
    /// The blocks for which the running restore has used a stand-in.
    stood_in_for: BTreeSet<ChunkId>,
    /// The chunk after which the next retry continues; `None` to start from the first.
    last_retried: Option<ChunkId>,
}

/// Whether the latest snapshot reflects which chunks are corrupted.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum SnapshotState {
    #[default]
    Current,
    /// The snapshot may need a corrupted block, or lack a block that has been repaired.
    Outdated,
    /// A new snapshot has begun, and will be current when it is saved.
    Begun,
}

impl CorruptedChunks {
    pub(super) fn ids(&self) -> impl Iterator<Item = ChunkId> {
        self.ids.iter().copied()
    }

    fn insert(&mut self, chunk: ChunkId, now: Time) {
        self.ids.insert(chunk);
        self.lost_at = now;
        self.next_archive_search = now + FIRST_ARCHIVE_PAUSE;
        self.note_change();
    }

    fn remove(&mut self, chunk: &ChunkId) {
        if self.ids.remove(chunk) {
            self.note_change();
        }
    }

    /// Marks the snapshot as outdated and updates `flag`, after `ids` has changed.
    fn note_change(&mut self) {
        self.snapshot = SnapshotState::Outdated;
        self.flag.store(!self.ids.is_empty(), Ordering::Relaxed);
    }

    /// Returns the chunks to look for in the archive again, if that is due.
    fn due_for_archive(&mut self, now: Time) -> Vec<ChunkId> {
        if self.ids.is_empty() || now < self.next_archive_search {
            return Vec::new();
        }
        // Pause for as long as the latest chunk has been lost. The searches thus happen 15 s, 30 s,
        // 60 s and so on after the loss.
        let pause = now.since(self.lost_at).min(MAX_ARCHIVE_PAUSE);
        self.next_archive_search = now + pause;
        self.ids.iter().copied().collect()
    }

    /// Returns the next few chunks to look for again.
    fn next_to_retry(&mut self) -> Vec<ChunkId> {
        let start = self.last_retried.map_or(Bound::Unbounded, Bound::Excluded);
        let following = self.ids.range((start, Bound::Unbounded));
        let batch: Vec<_> = following.take(RETRY_COUNT).copied().collect();
        // A batch that is not full has reached the end of `ids`. `get` then returns `None`, so the
        // next batch starts from the first chunk.
        self.last_retried = batch.get(RETRY_COUNT - 1).copied();
        batch
    }
}

impl Server {
    /// Returns whether the server has found no copy of this chunk.
    pub(in crate::server) fn is_corrupted(&self, chunk: &ChunkId) -> bool {
        self.repairs.corrupted.as_ref().is_some_and(|corrupted| corrupted.ids.contains(chunk))
    }

    /// Returns what a restore can use in place of a block of which no copy was found, if the
    /// corruption has hit only file contents.
    pub(in crate::server) fn stand_in_for(&mut self, chunk: ChunkId) -> Option<Bytes> {
        let corrupted = self.repairs.corrupted.as_mut().filter(|it| it.ids.contains(&chunk))?;
        let stand_in = (self.repairs.stand_in)(&*self.storage, chunk)?;
        corrupted.stood_in_for.insert(chunk);
        Some(stand_in)
    }

    /// Searches again for the blocks that a restore has done without. The archive may have their
    /// files in older blocks, but it needs the restored state to tell which files are unreadable.
    pub(in crate::server) fn search_again_after_restore(&mut self) {
        let Some(corrupted) = &mut self.repairs.corrupted else { return };
        let blocks = std::mem::take(&mut corrupted.stood_in_for);
        if !self.repairs.archive.is_connected() {
            return;
        }

        // The periodic searches of the archive take care of the blocks beyond the limit.
        for block in blocks.into_iter().take(MAX_LOST_CHUNKS) {
            // Reads wait for the search only if the block no longer counts as corrupted.
            self.forget_corruption(block);
            self.repair(block);
        }
    }

    /// Stops counting a chunk as corrupted, and tells the file store to read it again.
    pub(super) fn forget_corruption(&mut self, chunk: ChunkId) {
        if let Some(corrupted) = &mut self.repairs.corrupted {
            corrupted.remove(&chunk);
            self.machine.do_send(SnapshotRequest::Retry(chunk));
        }
    }

    /// Returns whether the state machine can keep running after it has lost a chunk. Only the file
    /// store can.
    pub(in crate::server) fn tolerates_loss(&self) -> bool {
        self.repairs.corrupted.is_some()
    }

    /// Tries the sources that remain when no peer can help: the damaged local copy, and then the
    /// archive. If there is neither, ends the search. `needed` says whether something is waiting
    /// for the chunk.
    pub(in crate::server) fn repair_without_peers(&mut self, chunk: ChunkId, needed: bool) {
        if let Some(bytes) = self.storage.reconstruct_chunk(&chunk) {
            return self.store_repaired(chunk, bytes, self.id);
        }
        let will_archive_respond = self.ask_archive(chunk);
        if will_archive_respond {
            let lost = LostChunk::new(needed, self.clock.now());
            self.repairs.lost.insert(chunk, LostChunk { awaits_archive: true, ..lost });
        } else {
            self.end_search(chunk);
        }
    }

    /// Ends the search for a chunk that no source had.
    pub(in crate::server) fn end_search(&mut self, chunk: ChunkId) {
        // An upload or a peer may have brought the chunk since the search began.
        if self.storage.chunk(&chunk).is_some() {
            return self.note_readable(chunk);
        }
        self.repairs.lost.remove(&chunk);

        // If a snapshot replacement has already failed for this chunk, ask the peers for their
        // snapshots one last time. They may have repaired their own copies since then.
        let is_last_round_due = self.repairs.last_round.take_if(|lost| *lost == chunk).is_some();
        if is_last_round_due && self.can_repair(&chunk) && !self.snapshots.is_being_replaced() {
            return self.begin_last_round(chunk);
        }

        // Continue without the chunk, unless that has been tried and has left no usable state. The
        // chunk is already corrupted if an earlier search has failed. `needs_bytes_to_restore`
        // means that the state machine has discarded its state, and waits for a restore.
        let is_essential = self.is_corrupted(&chunk) && self.needs_bytes_to_restore();
        if !is_essential {
            return self.go_without(chunk);
        }

        // A restore has failed although the chunk was known to be corrupted. So more than the
        // contents of files is lost, and the state cannot do without it.
        if self.can_repair(&chunk) {
            self.repair_from_snapshot(chunk);
        } else {
            self.failure = Some(self.storage.chunk_error(chunk));
        }
    }

    /// Records that a chunk is corrupted, and resumes the work that was waiting for it.
    pub(in crate::server) fn go_without(&mut self, chunk: ChunkId) {
        let is_recorded = self.is_corrupted(&chunk) || self.add_corrupted(chunk);
        if !is_recorded {
            self.failure = Some(self.storage.chunk_error(chunk));
            return;
        }
        self.keep_lost_chunk(chunk);
        self.machine.do_send(SnapshotRequest::GoWithout(chunk));

        // Restart a stopped state machine, unless it waits for other repairs. A suspended machine
        // resumes with the state that it has; any other is restored from the snapshot.
        let is_searching = self.repairs.lost.values().any(|lost| lost.needed);
        if !self.repairs.is_state_suspended {
            self.restore_if_repaired();
        } else if !is_searching && !self.snapshots.is_being_replaced() {
            self.machine.do_send(SnapshotRequest::Resume);
            // The state machine is no longer stopped, but takes no entries until it has responded.
            self.repairs.state_needs_restore = false;
        }
    }

    /// Records a chunk as corrupted. Returns `false` if that is impossible: there are too many such
    /// chunks, or the state machine or the storage cannot continue without a chunk.
    fn add_corrupted(&mut self, chunk: ChunkId) -> bool {
        let error = self.storage.chunk_error(chunk);
        let is_kept = self.keep_lost_chunk(chunk);
        let Some(corrupted) = &mut self.repairs.corrupted else { return false };
        if !is_kept || corrupted.ids.len() >= MAX_CORRUPTED {
            return false;
        }

        corrupted.insert(chunk, self.clock.now());
        self.schedule_log_cleanup(self.clock.now());
        // Finding: corrupted_files
        log::warn!(
            "{}: {error}. No intact copy was found, so the files that need this chunk cannot be \
             read. While the server runs, `jangada doctor` lists them",
            self.id
        );
        true
    }

    /// Makes the storage count a lost chunk as stored, so that snapshots can still refer to it.
    /// Returns `false` if the storage cannot do that.
    fn keep_lost_chunk(&mut self, chunk: ChunkId) -> bool {
        let Some(write) = self.storage.keep_lost_chunk(chunk) else { return false };
        self.snapshots.add_unsynced(write, 0, self.clock.now());
        self.needs_sync = true;
        true
    }

    /// Resends the entries that the state machine dropped while it was suspended.
    pub(in crate::server) fn on_resumed(&mut self) {
        // A restore may have begun meanwhile.
        let was_suspended = std::mem::take(&mut self.repairs.is_state_suspended);
        if !was_suspended {
            return;
        }

        // Continue after the last applied entry, and cancel any snapshot that is being taken or
        // restored.
        self.applying = self.shared.applied();
        self.snapshots.suspend();
        self.apply_committed();
    }

    /// Returns whether the state machine takes no entries, because it has failed to read a chunk.
    pub(in crate::server) fn is_state_stopped(&self) -> bool {
        self.repairs.state_needs_restore || self.repairs.is_state_suspended
    }

    /// Returns whether the latest snapshot may need a corrupted block, or lack a block that has
    /// been repaired.
    pub(in crate::server) fn is_snapshot_outdated(&self) -> bool {
        self.repairs.corrupted.as_ref().is_some_and(|it| it.snapshot != SnapshotState::Current)
    }

    /// Returns whether the latest snapshot is outdated, and the server is able to take a new one.
    /// That needs a running state machine, disk space, and the term and the members as of the last
    /// applied entry (`snapshot_at`).
    fn may_renew_snapshot(&self) -> bool {
        self.is_snapshot_outdated()
            && !self.is_state_stopped()
            && !self.is_out_of_space()
            && self.node.snapshot_at(self.shared.applied()).is_some()
    }

    /// Records that a snapshot has been requested. The state machine knows of all corrupted chunks
    /// by then, so that snapshot will be current.
    pub(in crate::server) fn note_snapshot_begun(&mut self) {
        if let Some(corrupted) = &mut self.repairs.corrupted
            && corrupted.snapshot == SnapshotState::Outdated
        {
            corrupted.snapshot = SnapshotState::Begun;
        }
    }

    /// Records that the snapshot which began last is durable.
    pub(in crate::server) fn note_snapshot_saved(&mut self) {
        if let Some(corrupted) = &mut self.repairs.corrupted
            && corrupted.snapshot == SnapshotState::Begun
        {
            corrupted.snapshot = SnapshotState::Current;
        }
    }

    /// Renews an outdated snapshot, and looks for some corrupted chunks again.
    pub(super) fn poll_corrupted(&mut self, now: Time) {
        let may_take_snapshot = self.may_renew_snapshot();
        let Some(corrupted) = &mut self.repairs.corrupted else { return };

        // Find out which work is due.
        let for_archive = corrupted.due_for_archive(now);
        let mut to_retry = Vec::new();
        if now >= corrupted.next_retry {
            corrupted.next_retry = now + RETRY_INTERVAL;
            to_retry = corrupted.next_to_retry();
        }
        if may_take_snapshot && now >= corrupted.next_snapshot {
            corrupted.next_snapshot = now + RETRY_AFTER;
            self.take_snapshot_now();
        }

        for chunk in for_archive {
            self.ask_archive(chunk);
        }

        // Read each chunk again, because a read error may have passed. Otherwise ask all peers.
        for chunk in to_retry {
            if self.storage.chunk(&chunk).is_some() {
                self.note_readable(chunk);
            } else if !self.snapshots.is_busy() {
                self.broadcast_audit(&Audit::ChunkWanted(chunk));
            }
        }
    }
}
