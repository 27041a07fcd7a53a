//! Reclaims the disk space of deleted data, even when the cluster is idle.
//!
//! The disk keeps a chunk while one of the last two snapshots refers to it. So the space of deleted
//! data is freed only after two more snapshots. A busy server soon takes those anyway. On an idle
//! server, this module triggers them shortly after each large deletion.
//!
//! The disk also keeps a chunk while it is *pinned*: while a client downloads it, or while it
//! belongs to a snapshot that is *lent* to the archiver for uploading. This module maintains those
//! pins.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use jangada_raft::{ChunkId, Index, Time};

use super::Server;
use crate::messages::SnapshotRequest;
use crate::seam::shared_status::MIN_REMOVED_BYTES;

/// The delay between a deletion and reclaiming its space. During it, further deletions are batched,
/// a busy server takes snapshots anyway, and the data remains readable as an old version.
const DELAY: Duration = Duration::from_secs(10);

/// Tracks data that may occupy disk space without being needed.
pub(super) struct Reclaim {
    /// The time of the oldest deletion for which no snapshots have been requested yet.
    removed_since: Option<Time>,
    /// When the state machine last reported which chunks the clients' downloads need; `None` if
    /// they need none.
    pinned_at: Option<Time>,
    /// When the server started. Cleared once leftover chunks outside any snapshot are discarded.
    started_at: Option<Time>,
    /// The chunks that downloads need.
    in_use: BTreeSet<ChunkId>,
    /// The top-level chunks of the snapshot that the archiver is reading. The archiver holds the
    /// strong reference, and drops it when it has finished.
    lent: Option<Weak<[ChunkId]>>,
}

impl Reclaim {
    pub(super) fn new(now: Time) -> Self {
        Self {
            removed_since: None,
            pinned_at: None,
            started_at: Some(now),
            in_use: BTreeSet::new(),
            lent: None,
        }
    }
}

impl Server {
    /// Frees disk space that is no longer needed: that of deleted data, of pins that have ended,
    /// and of chunks that were left over at startup.
    pub(super) fn poll_reclaim(&mut self, now: Time) {
        let is_due = |since: &mut Time| now.since(*since) >= DELAY;

        // Request the snapshots that free a large deletion, after the delay. `last_removal` is the
        // entry of the latest large deletion, and `cleared` is the entry up to which such snapshots
        // have been requested already.
        let last_deletion = self.shared.last_removal();
        let is_new_deletion = last_deletion > self.disk_space.cleared();
        if is_new_deletion && self.snapshots.are_automatic() {
            self.reclaim.removed_since.get_or_insert(now);
            let has_delay_passed = self.reclaim.removed_since.take_if(is_due).is_some();
            if has_delay_passed {
                self.disk_space.clear_up_to(last_deletion);
            }
        }

        // Unpin the archive's snapshot when the archive has finished, or when space is short.
        if let Some(lent) = &self.reclaim.lent
            && (lent.strong_count() == 0 || self.free_space.is_little() || self.is_out_of_space())
        {
            self.reclaim.lent = None;
            self.update_pins();
        }

        // Ask the state machine again which chunks its downloads still need.
        if let Some(pinned_at) = &mut self.reclaim.pinned_at
            && is_due(pinned_at)
        {
            *pinned_at = now;
            self.machine.do_send(SnapshotRequest::ChunksInUse(now));
        }

        // At startup, the disk may hold chunks that belong to no snapshot. They are kept at first,
        // because they may come from an interrupted download that can continue. Discard them once,
        // when `DELAY` has passed, a leader is known and no snapshot operation is running. That
        // leader would have offered the snapshot again by then.
        if self.node.leader().is_none() || self.snapshots.is_busy() {
            return;
        }
        let is_cleanup_due = self.reclaim.started_at.take_if(is_due).is_some();
        if is_cleanup_due && self.stores_much() {
            self.storage.discard_chunks(BTreeSet::new());
        }
    }

    /// Pins `in_use`, the chunks of deleted data that clients are still downloading. This replaces
    /// the set from the previous call.
    pub(super) fn pin_chunks(&mut self, mut in_use: BTreeSet<ChunkId>) {
        // On a full disk, freeing space takes priority over readers of deleted data.
        if self.is_out_of_space() {
            in_use.clear();
        }
        self.reclaim.pinned_at = if in_use.is_empty() { None } else { Some(self.clock.now()) };
        self.reclaim.in_use = in_use;
        self.update_pins();
    }

    /// Keeps a snapshot's chunks on disk until the last clone of `chunks` is dropped.
    pub(super) fn pin_lent(&mut self, chunks: &Arc<[ChunkId]>) {
        self.reclaim.lent = Some(Arc::downgrade(chunks));
        self.update_pins();
    }

    /// Tells the storage to keep the chunks that downloads or the archive are reading.
    fn update_pins(&mut self) {
        let lent = self.reclaim.lent.as_ref().and_then(Weak::upgrade).unwrap_or_default();
        self.storage.pin_chunks(self.reclaim.in_use.iter().chain(&*lent).copied().collect());
    }

    /// Records that this server installed another server's snapshot, which ends at `index`. It is
    /// unknown how much was deleted since the previous snapshot, so this counts as a deletion.
    pub(super) fn note_foreign_snapshot(&self, index: Index) {
        if self.stores_much() {
            self.shared.record_removal(index);
        }
    }

    /// Returns whether the stored chunks are large enough for reclaiming to be worthwhile.
    fn stores_much(&self) -> bool {
        self.storage.chunk_bytes() >= MIN_REMOVED_BYTES
    }
}
