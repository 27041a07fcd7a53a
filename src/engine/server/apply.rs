//! Hands committed entries to the state machine: `lastApplied` follows `commitIndex` (section 5.3).
//!
//! Waking an actor dominates the cost of a write. So the state machine answers clients itself, and
//! a follower collects committed entries before it applies them, if more are on their way.

use actix::prelude::{Context, Handler};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::internal::NodeInspectExt;
use jangada_raft::{Index, RoleKind};

use super::Server;
use super::calls::MAX_COMMAND;
use crate::messages::{Applied, Apply};

/// Most bytes handed to the state machine at a time.
const APPLY_BYTES: u64 = 1 << 20;
/// Most entries handed to the state machine and not applied yet.
const APPLY_WINDOW: u64 = 1 << 14;
/// No more entries are handed over while this many bytes are not applied. Entries may have to be
/// read from the disk, and heartbeats wait for that.
const APPLY_WINDOW_BYTES: u64 = 4 << 20;
/// Fewer committed entries than this may wait for others, to be applied together with them.
const MIN_APPLY_BATCH: u64 = 16;

impl Server {
    /// Whether committed entries may be handed over later, together with others: nobody waits for
    /// them, they are few, and a message that commits more will come, unless the leader is lost.
    pub(super) fn may_defer_apply(&self, commit_index: Index) -> bool {
        self.pending.is_empty()
            && self.awaited_index <= self.applying
            && commit_index - self.applying < MIN_APPLY_BATCH
            && commit_index < self.node.last_log().index
    }

    /// The payload bytes that were handed to the state machine and are not applied yet.
    fn unapplied_bytes(&self) -> u64 {
        self.node.bytes_between(self.shared.applied(), self.applying)
    }

    /// Hands committed entries to the state machine in bounded batches, with the replies that wait
    /// for them. The batch that fills the window asks for a report, so that the rest can follow.
    pub(super) fn apply_committed(&mut self) {
        if self.repairs.state_needs_restore {
            // Once the state is restored, the entries are read from the disk again.
            return self.storage.evict_entries(self.node.commit_index());
        }
        let mut commit_index = self.node.commit_index();
        if is_on(Bug::AppliesUncommitted) && self.node.role() == RoleKind::Leader {
            commit_index = self.node.last_log().index;
        }
        let window_end = Index(self.shared.applied().0 + APPLY_WINDOW);
        let end = commit_index.min(window_end);
        let mut unapplied = self.unapplied_bytes();
        while self.applying < end && unapplied < APPLY_WINDOW_BYTES {
            // If all of them fit, the storage need not add up their sizes.
            let fit = self.node.bytes_between(self.applying, end) < APPLY_BYTES;
            let most = if fit { u64::MAX } else { APPLY_BYTES };
            let entries = self.storage.read(self.applying, end, most);
            if entries.is_empty() {
                // The disk cannot return them, and the server is about to end.
                return;
            }
            let first = self.applying.next();
            self.applying = Index(self.applying.0 + entries.len() as u64);
            if is_on(Bug::SkipsAtThePageBorder) && self.applying < end {
                self.applying = self.applying.next();
            }
            let awaited = self.pending.partition_point(|(index, _)| *index <= self.applying);
            let replies = self.pending.drain(..awaited).collect();
            unapplied = self.unapplied_bytes();
            let report = self.applying == window_end || unapplied >= APPLY_WINDOW_BYTES;
            self.recorder.report_committed(first, &entries);
            self.machine.do_send(Apply { first, entries, replies, report });
            let limit = APPLY_WINDOW_BYTES as usize + MAX_COMMAND;
            self.report_usage("unapplied bytes", unapplied as usize, limit);
        }
        self.storage.evict_entries(self.applying);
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
