//! Gives the space of deleted contents back, whether anybody writes or not.
//!
//! The disk keeps a chunk while one of the last two snapshots refers to it, or a download or the
//! archive reads it.
//! A busy server soon takes two more snapshots. An idle one takes them here, a while after much was
//! removed from its state, and then no more: only another removal causes further ones.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use jangada_raft::{ChunkId, Index, Time};

use super::Server;
use crate::messages::SnapshotRequest;
use crate::shared_status::MIN_REMOVED_BYTES;

/// How long after a removal its space is freed. Meanwhile, further deletions may join it, a busy
/// server takes its snapshots anyway, and what was removed can be read as an older version.
const DELAY: Duration = Duration::from_secs(10);

/// What may take space on the disk and not be needed any more.
pub(super) struct Reclaim {
    /// Since when there is a removal for which no snapshots are required yet.
    removed_since: Option<Time>,
    /// When the state machine last said which chunks its downloads need, if they need any.
    pinned_at: Option<Time>,
    /// When the server started, until the chunks are dropped that it found without a snapshot.
    started_at: Option<Time>,
    /// The chunks that downloads need.
    in_use: BTreeSet<ChunkId>,
    /// The snapshot that the archive reads.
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
    /// Frees what has not been needed for a while.
    pub(super) fn poll_reclaim(&mut self, now: Time) {
        let is_due = |since: &mut Time| now.since(*since) >= DELAY;
        let removal = self.shared.last_removal();
        if removal > self.disk_space.cleared() && self.snapshots.are_automatic() {
            self.reclaim.removed_since.get_or_insert(now);
            if self.reclaim.removed_since.take_if(is_due).is_some() {
                self.disk_space.clear_up_to(removal);
            }
        }
        if let Some(lent) = &self.reclaim.lent
            && (lent.strong_count() == 0 || self.room.is_little() || self.is_out_of_space())
        {
            self.reclaim.lent = None;
            self.update_pins();
        }
        if let Some(pinned_at) = &mut self.reclaim.pinned_at
            && is_due(pinned_at)
        {
            *pinned_at = now;
            self.machine.do_send(SnapshotRequest::ChunksInUse(now));
        }
        // Chunks without a snapshot were kept at the start, in case they belong to a snapshot that
        // was being fetched. A leader would have offered that again by now.
        let is_settled = self.node.leader().is_some() && !self.snapshots.is_busy();
        if is_settled && self.reclaim.started_at.take_if(is_due).is_some() && self.stores_much() {
            self.storage.discard_chunks(BTreeSet::new());
        }
    }

    /// Keeps the chunks of removed data that is still being read, and no others.
    pub(super) fn pin_chunks(&mut self, mut in_use: BTreeSet<ChunkId>) {
        // A full disk keeps no deleted data for readers: deletions are to free space.
        if self.is_out_of_space() {
            in_use.clear();
        }
        self.reclaim.pinned_at = (!in_use.is_empty()).then(|| self.clock.now());
        self.reclaim.in_use = in_use;
        self.update_pins();
    }

    /// Keeps the chunks of a snapshot for as long as the list has an owner.
    pub(super) fn pin_lent(&mut self, chunks: &Arc<[ChunkId]>) {
        self.reclaim.lent = Some(Arc::downgrade(chunks));
        self.update_pins();
    }

    fn update_pins(&mut self) {
        let lent = self.reclaim.lent.as_ref().and_then(Weak::upgrade).unwrap_or_default();
        self.storage.pin_chunks(self.reclaim.in_use.iter().chain(&*lent).copied().collect());
    }

    /// Records that another server's snapshot, which ends at `index`, follows one of this server.
    /// Nothing tells how much was deleted between the two.
    pub(super) fn note_foreign_snapshot(&self, index: Index) {
        if self.stores_much() {
            self.shared.record_removal(index);
        }
    }

    fn stores_much(&self) -> bool {
        self.storage.chunk_bytes() >= MIN_REMOVED_BYTES
    }
}
