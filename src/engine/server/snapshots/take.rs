//! Decides when a server takes a snapshot, and writes the chunks that its state machine returns.
//! Once all chunks are durable, the server tells its Raft core (`self.node`), which compacts the
//! log.
//!
//! A snapshot goes through two stages. While it is *being taken*, the server requests chunks from
//! the state machine and writes them. While it is *being saved*, the record that lists those chunks
//! waits for its fsync.
//!
//! The server retains two snapshots: the latest, and the previous one, which a follower may still
//! be fetching. Deleted data occupies the disk until neither snapshot contains it, so a server with
//! a full disk also takes snapshots just to free that space. `disk_space.cleared()` is the index of
//! the last such deletion, which both snapshots must cover.

use std::sync::Arc;

use bytes::Bytes;
use jangada_raft::internal::prelude::*;
use jangada_raft::{ChunkId, Index, Input, ServerId, Time};
use jangada_storage::Snapshot;
use jangada_storage::internal::{is_list, listed};

use super::policy::SnapshotPace;
use super::{BuildState, FULL_PEER_INTERVAL, IDLE_AFTER, MAX_UNSYNCED, SaveState, Snapshots};
use crate::messages::SnapshotRequest;
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;
use crate::server::repair::RETRY_AFTER;
use crate::server::{InputData, Server, SnapshotPolicy};

impl Server {
    /// Returns the adjustments that keep the servers from all taking a snapshot at the same time.
    /// They have no effect unless the application has enabled them with `pace_snapshots`.
    fn snapshot_pace(&self) -> SnapshotPace {
        match self.shared.snapshots_may_wait() {
            Some(may_wait) => SnapshotPace::new(self.id, may_wait),
            None => SnapshotPace::default(),
        }
    }

    /// Returns how much the log must have grown for a snapshot to be due now.
    fn snapshot_threshold(&self, is_idle: bool) -> SnapshotPolicy {
        // An idle server uses a lower threshold, except on a full disk, where the remaining space
        // is reserved for deletions. Both `due` and `due_when_idle` derive their thresholds from
        // the configured policy.
        let mut threshold = if is_idle && !self.is_out_of_space() {
            self.snapshots.due_when_idle()
        } else {
            self.snapshots.due()
        };
        threshold = self.snapshot_pace().growth(threshold, self.snapshots.state_bytes);
        if self.snapshots.are_automatic() && !self.is_out_of_space() {
            // The snapshot may need as much space again as the new entries, so take it while it
            // still fits on the disk.
            threshold.bytes = threshold.bytes.min(self.free_space.most_unsaved_bytes());
        }
        threshold
    }

    /// Takes a snapshot when the log has grown enough.
    ///
    /// - An idle server needs less growth.
    /// - No growth is needed if a snapshot would free the space of deleted data on a full disk.
    /// - While a peer is being sent a snapshot, the log is kept for that peer until it has grown
    ///   four times as much as the policy allows. A peer with a full disk is the exception, because
    ///   it may need a newer, smaller snapshot.
    pub(super) fn maybe_take_snapshot(&mut self, now: Time) {
        // `last_check` has the applied index and the time of the last check that found too little
        // growth. If nothing has been applied for a while since then, the server is idle.
        let Snapshots { policy, unsupported, last_check: (checked_index, checked_at), .. } =
            &self.snapshots;
        let applied = self.shared.applied();
        let nothing_new = *checked_index == applied;
        let is_idle =
            nothing_new && now.since(*checked_at) >= IDLE_AFTER + self.snapshot_pace().delay();

        // A snapshot helps a full disk if a deletion has been applied, but a retained snapshot is
        // older than the deletion and so still contains the deleted data.
        let deletion_index = self.disk_space.cleared();
        let frees_deleted_data =
            deletion_index <= applied && !self.snapshots.all_cover(deletion_index);
        let frees_space = frees_deleted_data || self.may_help_full_peer(applied, now);

        // Skip the rest unless there is a reason to check again: an entry was applied since the
        // last check, the server is idle, or a snapshot may free space.
        let is_paused = *unsupported || now < self.snapshots.paused_until;
        let needs_check = !nothing_new || is_idle || frees_space;
        if is_paused || !needs_check || self.snapshots.is_busy() {
            return;
        }

        // On a full disk, wait until the deletion is applied. An earlier snapshot would still
        // contain the deleted data, so `poll_taking` would abort it as too large, and this function
        // would restart it, in an endless loop.
        if applied < deletion_index
            && self.storage.is_full()
            && self.snapshots.unsynced.is_stalled(now)
        {
            return;
        }

        // Compare the growth of the log with the threshold that applies now.
        let (entries, bytes) = self.node.log_since_snapshot(applied);
        let has_grown_by = |threshold: &SnapshotPolicy, factor: u64| {
            entries >= threshold.entries.saturating_mul(factor)
                || bytes >= threshold.bytes.saturating_mul(factor)
        };
        let threshold = self.snapshot_threshold(is_idle);
        if !has_grown_by(&threshold, 1) && !frees_space {
            self.snapshots.last_check = (applied, now);
            return;
        }

        // A snapshot records the members, which a server that rejoins may not know yet.
        let knows_members = self.node.snapshot_at(applied).is_some();

        // A peer that is being sent a snapshot will need the log after it. Keep that log, unless it
        // has reached four times the policy's size or the peer's disk is full.
        let has_space = |peer| !self.disk_space.is_full(peer);
        let local_now = self.local.at(now);
        let keeps_log_for_peer =
            || !has_grown_by(policy, 4) && self.node.sends_snapshot_to(has_space, local_now);
        if knows_members && !keeps_log_for_peer() {
            self.take_snapshot();
        }
    }

    /// Whether to take a new snapshot for a peer whose full disk may have no space for the latest
    /// one. The entries applied since then may have deleted data, so a new snapshot may be smaller.
    /// The leader tries this at most once per `FULL_PEER_INTERVAL`.
    fn may_help_full_peer(&self, applied: Index, now: Time) -> bool {
        let latest = self.snapshots.latest.as_ref().map(|it| it.meta.last_included.index);
        applied > latest.unwrap_or_default()
            && now.since(self.snapshots.saved_at) >= FULL_PEER_INTERVAL
            && self.full_peer_needs_snapshot(now)
    }

    /// Returns whether this leader has paused replication to a peer with a full disk, because the
    /// peer needs a snapshot or has too many unacknowledged entries.
    fn full_peer_needs_snapshot(&self, now: Time) -> bool {
        let is_full = |peer| self.disk_space.is_full(peer);
        self.node.withholds_log_from(is_full, self.local.at(now))
    }

    /// Takes a snapshot regardless of the log's size. Committed entries that the server has not
    /// passed to the state machine yet are passed first, so that the snapshot includes them.
    pub(in crate::server) fn take_snapshot_now(&mut self) {
        self.apply_committed();
        self.take_snapshot();
    }

    /// Replaces the whole log with a snapshot, if that frees much space on a nearly full disk, or
    /// if the log is corrupted. Returns whether the snapshot was started.
    pub(in crate::server) fn shrink_log(&mut self) -> bool {
        let applied = self.shared.applied();
        let is_possible = self.snapshots.are_automatic()
            && !self.snapshots.unsupported
            && self.clock.now() >= self.snapshots.paused_until
            && !self.snapshots.is_busy()
            && self.node.snapshot_at(applied).is_some();
        if !is_possible {
            return false;
        }

        // The storage decides whether replacing the log is worthwhile.
        let (_, bytes_since_snapshot) = self.node.log_since_snapshot(self.node.last_log().index);
        if !self.storage.prepare_to_shrink_log(bytes_since_snapshot) {
            return false;
        }
        self.snapshots.replaces_log = true;
        self.needs_sync = true;
        self.take_snapshot();
        true
    }

    /// For a custom state machine, drops the start of the log, so that new members get the snapshot
    /// instead of the whole log. Their version of the state machine may no longer be able to apply
    /// the earliest entries.
    pub(in crate::server) fn drop_first_entries(&mut self, now: Time) {
        let is_custom_machine = self.shared.has_gate();
        if is_custom_machine
            && self.node.log_base().index == Index(0)
            && let Some(meta) = self.snapshots.latest.as_ref().map(|it| it.meta.clone())
        {
            // Reporting the same snapshot again makes the Raft core drop all entries that it
            // covers.
            self.step_once(now, Input::Snapshotted(&meta), InputData::Nothing);
        }
    }

    /// Asks the state machine to begin a snapshot, unless a snapshot operation is in progress.
    fn take_snapshot(&mut self) {
        // After a start, which may be an upgrade, the `Gate` of a custom state machine stays closed
        // until the state is verified. Take no snapshot until then, because a rollback to the
        // previous binary needs the log that the snapshot would replace.
        if !self.snapshots.is_busy() && self.shared.closed_gate().is_none() {
            self.snapshots.taking = Some(BuildState::default());
            self.snapshots.state_bytes = 0;
            self.machine.do_send(SnapshotRequest::Take(self.clock.now()));
            // Tell the repair code, which may be waiting for a snapshot that can be restored
            // without a corrupted chunk.
            self.note_snapshot_begun();
        }
    }

    /// Requests the next chunks if the disk keeps up, and saves the snapshot when it is complete.
    pub(super) fn poll_taking(&mut self, now: Time) {
        let unsynced_bytes = self.snapshots.unsynced.pending_bytes(self.durable.chunks);

        // Abort a snapshot that does not fit on the disk and contains data that has since been
        // deleted. The next snapshot will be smaller.
        let deletion_index = self.disk_space.cleared();
        let applied = self.shared.applied();
        if self.snapshots.is_too_large(deletion_index, applied, self.storage.is_full(), now) {
            return self.abort();
        }

        let Some(taking) = &mut self.snapshots.taking else { return };
        // The index is unknown until the state machine has begun the snapshot.
        let Some(index) = taking.index else { return };
        if !taking.complete {
            if !taking.awaits_chunk && unsynced_bytes < MAX_UNSYNCED {
                taking.awaits_chunk = true;
                self.machine.do_send(SnapshotRequest::Next);
            }
            return;
        }

        // All chunks are written. The record that lists them may be saved once they are durable.
        if !self.snapshots.unsynced.is_durable(self.durable.chunks) {
            return;
        }
        let chunks = std::mem::take(&mut taking.chunks).into();
        self.snapshots.taking = None;
        self.save_snapshot(index, chunks, None);
    }

    /// Stores the next chunks of the snapshot that is being taken. A chunk without bytes is one
    /// that the disk should already have.
    pub(super) fn add_chunks(&mut self, chunks: Vec<(ChunkId, Option<Bytes>)>, is_complete: bool) {
        let Some(taking) = self.snapshots.awaiting() else { return };
        taking.awaits_chunk = false;
        taking.complete = is_complete;
        let now = self.clock.now();
        for (id, bytes) in chunks {
            let Some(BuildState { chunks, .. }) = &mut self.snapshots.taking else { return };
            // The chunks of a snapshot form a tree, and `chunks` is its top level. An inner node is
            // a *list*, a chunk with the IDs of its children. It arrives right after them, and
            // takes their place: if `chunks` is `[a, b, c]`, a list of `b` and `c` makes it
            // `[a, list]`.
            if let Some(list) = &bytes
                && is_list(&id)
            {
                chunks.truncate(chunks.len() - listed(list).len());
            }
            chunks.push(id);
            if let Some(bytes) = bytes {
                let size = bytes.len();
                self.snapshots.state_bytes += size as u64;
                let write = self.storage.put_chunk(id, bytes.clone());
                self.snapshots.unsynced.put(write, size, now);
                self.needs_sync = true;
                // If the disk had lost this chunk, the write has repaired it.
                self.note_rewritten(id, bytes);
            } else if !self.storage.has_chunk(&id) {
                self.abandon_snapshot(id);
            }
        }
    }

    /// Gives up the snapshot that is being taken, and repairs the chunk that it lacks.
    pub(super) fn abandon_snapshot(&mut self, lost: ChunkId) {
        self.snapshots.taking = None;
        // Pause snapshots, because another attempt would also fail until the chunk is repaired.
        self.snapshots.paused_until = self.clock.now() + RETRY_AFTER;
        self.repair(lost);
    }

    /// Saves a snapshot that ends with the entry at `index`, and keeps the log. `source` is the
    /// peer that took the snapshot, or `None` if this server did.
    pub(super) fn save_snapshot(
        &mut self,
        index: Index,
        chunks: Arc<[ChunkId]>,
        source: Option<ServerId>,
    ) {
        // The log is gone if a later snapshot was installed meanwhile.
        let Some(meta) = self.node.snapshot_at(index) else { return };
        let snapshot = Snapshot { meta, chunks };
        let keep_log = true;
        let write = self.storage.save_snapshot(snapshot.clone(), keep_log);
        self.needs_sync = true;
        self.snapshots.saving = Some(SaveState { write, snapshot, source });
    }

    /// Reports that a snapshot is durable, so that the log before it can be compacted.
    pub(super) fn poll_saving(&mut self, now: Time) {
        let durable = self.durable.write;
        let saved = self.snapshots.saving.take_if(|saving| saving.write <= durable);
        let Some(SaveState { snapshot, source, .. }) = saved else { return };
        let meta = snapshot.meta.clone();
        self.snapshots.saved(snapshot);
        self.snapshots.saved_at = now;
        if source.is_none() {
            self.note_snapshot_saved();
        }

        let server = self.id;
        let last_included = meta.last_included;
        self.recorder.record(match source {
            None => EventKind::Snapshotted { server, last_included },
            Some(from) => EventKind::Replaced { server, last_included, from },
        });

        // The state machine can drop from memory what the snapshot holds on disk, and the Raft core
        // can compact the log. `outdated` is where the older retained snapshot ends. No snapshot
        // contains the data that was removed up to there, so the state machine may forget it.
        let previous = self.snapshots.previous.as_ref();
        let outdated = previous.map(|previous| previous.meta.last_included.index);
        self.machine.do_send(SnapshotRequest::Saved { outdated });
        self.step_once(now, Input::Snapshotted(&meta), InputData::Nothing);
        self.drop_first_entries(now);
        if self.snapshots.replaces_log && self.repairs.log_cleanup.is_some() {
            // This snapshot replaces a corrupted log. The Raft core has retained some entries that
            // the snapshot covers, and the corruption may be in them. Reporting the snapshot again
            // makes the core drop those entries too.
            self.step_once(now, Input::Snapshotted(&meta), InputData::Nothing);
        }

        // Stop offering the previous snapshot if the new one replaces the log, or if a peer with a
        // full disk had no space for the previous snapshot or for the log.
        let has_replaced_log = std::mem::take(&mut self.snapshots.replaces_log);
        if has_replaced_log || self.full_peer_needs_snapshot(now) {
            self.snapshots.retire_previous();
        }
    }
}
