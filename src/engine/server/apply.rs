//! Hands committed entries to the state machine: `lastApplied` follows `commitIndex` (section 5.3
//! of the Raft paper).
//!
//! Waking an actor dominates the cost of a write. So the state machine responds to clients
//! directly, and a follower batches committed entries if it expects more soon.
//!
//! `self.applying` is the last entry that was sent to the state machine, and
//! `self.shared.applied()` is the last entry that it has applied. The *window* limits the entries
//! between the two.

use actix::prelude::{Context, Handler};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, RoleKind};

use super::Server;
use super::calls::MAX_COMMAND;
use crate::messages::{Applied, Apply};

/// The maximum size of one batch for the state machine, in bytes.
const APPLY_BYTES: u64 = 1 << 20;
/// The maximum number of entries that the state machine has received but not yet applied.
const APPLY_WINDOW: u64 = 1 << 14;
/// The maximum size of those entries, in bytes. It is small because the entries may have to be read
/// from disk, which delays heartbeats.
const APPLY_WINDOW_BYTES: u64 = 4 << 20;
/// If more committed bytes than this wait for the state machine, they are evicted from memory, and
/// read from disk again when their turn comes.
const CACHED_BACKLOG_BYTES: u64 = 32 << 20;
/// A batch with fewer committed entries than this may be deferred until more are committed.
const MIN_APPLY_BATCH: u64 = 16;

impl Server {
    /// Returns whether applying can be deferred to form a larger batch. It can if no client is
    /// waiting, the batch is small, and the log has more entries that the leader is expected to
    /// commit.
    pub(super) fn may_defer_apply(&self, commit_index: Index) -> bool {
        // A waiting write has its reply channel in `pending`. A waiting read has raised
        // `awaited_index` to the entry that the state must include.
        self.pending.is_empty()
            && self.awaited_index <= self.applying
            && commit_index - self.applying < MIN_APPLY_BATCH
            && commit_index < self.node.last_log().index
    }

    /// Returns the payload bytes that were handed to the state machine and are not applied yet.
    fn unapplied_bytes(&self) -> u64 {
        self.node.bytes_between(self.shared.applied(), self.applying)
    }

    /// Sends committed entries to the state machine in bounded batches, along with their clients'
    /// reply channels. The batch that fills the window requests an `Applied` message, which
    /// triggers the next batch.
    pub(super) fn apply_committed(&mut self) {
        if self.is_state_stopped() {
            // The state machine is waiting for a lost chunk to be repaired, and takes no entries.
            // Evict them from memory; they are read from disk once the state is restored.
            return self.storage.evict_entries(self.node.commit_index());
        }

        // Send batches until all committed entries are sent, or the window of unapplied ones is
        // full.
        let mut commit_index = self.node.commit_index();
        if is_on(Bug::AppliesUncommitted) && self.node.role() == RoleKind::Leader {
            commit_index = self.node.last_log().index;
        }
        let window_end = Index(self.shared.applied().0 + APPLY_WINDOW);
        let end = commit_index.min(window_end);
        let mut unapplied_bytes = self.unapplied_bytes();
        while self.applying < end && unapplied_bytes < APPLY_WINDOW_BYTES {
            // If all entries fit in one batch, the storage need not add up their sizes.
            let fits_one_batch = self.node.bytes_between(self.applying, end) < APPLY_BYTES;
            let max_bytes = if fits_one_batch { u64::MAX } else { APPLY_BYTES };
            let entries = self.storage.read(self.applying, end, max_bytes);
            if entries.is_empty() {
                // The disk read failed, and the server is about to stop.
                return;
            }

            // The reply channels travel with their entries, because the state machine responds to
            // the clients directly.
            let first = self.applying.next();
            self.applying = Index(self.applying.0 + entries.len() as u64);
            if is_on(Bug::SkipsAtThePageBorder) && self.applying < end {
                self.applying = self.applying.next();
            }
            let reply_count = self.pending.partition_point(|(index, _)| *index <= self.applying);
            let replies = self.pending.drain(..reply_count).collect();

            // If this batch fills the window, ask the state machine to report back with `Applied`.
            unapplied_bytes = self.unapplied_bytes();
            let is_window_full =
                self.applying == window_end || unapplied_bytes >= APPLY_WINDOW_BYTES;
            self.recorder.report_committed(first, &entries);
            self.machine.do_send(Apply { first, entries, replies, report: is_window_full });

            let limit = APPLY_WINDOW_BYTES as usize + MAX_COMMAND;
            self.report_usage("unapplied bytes", unapplied_bytes as usize, limit);
        }

        // Let the storage evict the entries that were sent. A large backlog is evicted too, and
        // read from disk again later.
        let is_far_behind = self.applying < commit_index
            && self.node.bytes_between(self.applying, commit_index) > CACHED_BACKLOG_BYTES;
        self.storage.evict_entries(if is_far_behind { commit_index } else { self.applying });
    }
}

impl Handler<Applied> for Server {
    type Result = ();

    fn handle(&mut self, _: Applied, _: &mut Context<Self>) {
        if !self.shared.has_ended() {
            self.apply_committed();
        }
    }
}
