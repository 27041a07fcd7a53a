//! Keeps a cluster able to delete data when its disks are full.
//!
//! A deletion is a log entry and needs disk space itself, so each disk keeps a *reserve*. A cluster
//! recovers from full disks in these phases:
//!
//! 1. A server with no free space outside its reserve reports that to the leader periodically.
//! 2. If no majority has free space, the leader accepts only commands that
//!    [free space](crate::StateMachine::makes_room), and tells the servers up to which entry they
//!    may use their reserves.
//! 3. Once that entry is applied, each server takes two snapshots. A server retains its last two
//!    snapshots, so only then is the deleted data gone from its disk. These snapshots also reclaim
//!    large deletions that were made earlier, or while a majority had space.
//! 4. When the reserves are refilled, the leader accepts all commands again.
//!
//! Not every command that is accepted in phase 2 frees space. A deletion may find nothing to
//! delete. And clients must still be able to open sessions, to send *probes* that test whether the
//! cluster accepts writes, and to write *routine* entries such as lock renewals. To keep these from
//! exhausting the reserve, a command's [`ReserveClaim`] decides whether it may use the second half.
//! The leader may first ask its state machine whether the command would remove anything.
//!
//! The servers exchange the reports and permissions as `Audit` messages, which travel outside Raft
//! and may be lost.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use bytes::Bytes;
use jangada_net::{Audit, Request};
use jangada_raft::internal::prelude::*;
use jangada_raft::{Entries, Index, Refusal, RoleKind, ServerId, Time};
use jangada_storage::Reserve;

use super::Server;
use crate::messages::call::{Call, Reply};
use crate::messages::{CallsQueued, WouldRemove};
use crate::seam::ReserveClaim;

/// How often a server reports a full disk.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How long the leader considers a peer's disk full after the peer's last report.
const REPORT_LIFETIME: Duration = Duration::from_secs(1);
/// How long deletions keep triggering snapshots after a full disk has free space again. The user
/// has usually not finished deleting at that point.
const CLEARING_TIME: Duration = Duration::from_secs(60);
/// The maximum space that a routine entry, a probe or the opening of a session takes on a disk.
const SMALL_ENTRY_BYTES: u64 = 128;
/// Once half of the reserve is used, new sessions may still take 1/32 of its full size, and probes
/// another 1/32.
const LATE_SHARE_DIVISOR: u64 = 32;

/// What a server knows about full disks.
pub(super) struct DiskSpace {
    /// Tells which commands free space.
    makes_room: fn(&Bytes) -> bool,
    /// Peers with full disks, and when they last reported it.
    full_peers: BTreeMap<ServerId, Time>,
    /// When this server last reported a full disk.
    reported_at: Option<Time>,
    /// The last entry for which the log may use the reserve.
    reserve_until: Index,
    /// The first entry that was allowed to use the reserve, since the last time that all disks had
    /// space.
    reserve_from: Option<Index>,
    /// If the log ends with [routine](crate::seam::Admission::routine_tail) entries, which delete
    /// nothing, this is the index of the entry before them.
    routine_after: Option<Index>,
    /// The entry that all retained snapshots must cover, so that they contain no data that was
    /// deleted up to it. The server takes snapshots until they do.
    cleared: Index,
    /// When the disk was last full, or its reserve partly used.
    full_at: Option<Time>,
    /// How many sessions and probes have arrived since half of the reserve was used.
    late: LateCommands,
    /// Writes that the state machine has confirmed to remove data, waiting to be proposed.
    removals: Vec<Call>,
}

/// Counts the commands that arrived after half of the reserve was used. The counts are reset when
/// all disks have free space.
#[derive(Default)]
struct LateCommands {
    sessions: u64,
    probes: u64,
}

impl DiskSpace {
    pub(super) fn new(makes_room: fn(&Bytes) -> bool) -> Self {
        Self {
            makes_room,
            full_peers: BTreeMap::new(),
            reported_at: None,
            reserve_until: Index(0),
            reserve_from: None,
            routine_after: None,
            cleared: Index(0),
            full_at: None,
            late: LateCommands::default(),
            removals: Vec::new(),
        }
    }

    /// Lets the log use the reserve up to this entry, so that the entry can be committed.
    pub(super) fn allow_reserve_until(&mut self, index: Index) {
        self.reserve_until = self.reserve_until.max(index);
        self.reserve_from.get_or_insert(index);
    }

    /// Inserts the confirmed removals at the front of `calls`, and returns their number.
    pub(super) fn prepend_removals(&mut self, calls: &mut Vec<Call>) -> usize {
        let count = self.removals.len();
        if count > 0 {
            calls.splice(..0, self.removals.drain(..));
        }
        count
    }

    /// Forgets peers that no longer report a full disk.
    pub(super) fn expire(&mut self, now: Time) {
        self.full_peers.retain(|_, reported_at| now.since(*reported_at) <= REPORT_LIFETIME);
    }

    /// Returns whether this peer has reported a full disk lately.
    pub(super) fn is_full(&self, peer: ServerId) -> bool {
        self.full_peers.contains_key(&peer)
    }

    /// Returns the entry that all retained snapshots must cover, so that the space of deleted data
    /// is freed.
    pub(super) fn cleared(&self) -> Index {
        self.cleared
    }

    /// Requests snapshots until no retained snapshot contains data deleted up to this entry.
    pub(super) fn clear_up_to(&mut self, index: Index) {
        self.cleared = self.cleared.max(index);
    }
}

impl Server {
    /// Returns whether this server is the leader and accepts only commands that free space. If only
    /// its own disk is full, the leader transfers leadership once its writes have waited too long
    /// (`raft/node/handover.rs`).
    pub(super) fn accepts_only_cleanup(&self) -> bool {
        self.node.role() == RoleKind::Leader && (self.storage.is_full() || !self.quorum_has_space())
    }

    /// Returns whether a quorum of the voters is available and has free disk space.
    fn quorum_has_space(&self) -> bool {
        // `Spent` means that the log has used part of the reserve, which is not refilled yet.
        let is_reserve_unspent = self.storage.reserve() != Reserve::Spent;
        if is_reserve_unspent && self.disk_space.full_peers.is_empty() {
            return true;
        }

        let now = self.clock.now();
        self.node.configuration().reached_by_quorum(|server| {
            if server == self.id {
                is_reserve_unspent && !self.storage.is_full()
            } else {
                // `counts_on` excludes the peers whose free space cannot help to commit an entry:
                // those that are down, and those that are *recovering*, which means that they have
                // started with a formatted disk. A recovering peer does not count until a majority
                // of the others has stored an entry.
                self.node.counts_on(server, self.local.at(now)) && !self.disk_space.is_full(server)
            }
        })
    }

    /// Returns whether this server's disk has no free space outside its reserve.
    pub(super) fn is_out_of_space(&self) -> bool {
        self.storage.is_full() || self.storage.reserve() == Reserve::Spent
    }

    /// Returns whether this command may use the reserve, and so is accepted even on a full disk.
    pub(super) fn makes_room(&self, command: &Bytes) -> bool {
        let has_reserve = self.storage.reserve() != Reserve::None;
        if !has_reserve || !(self.disk_space.makes_room)(command) {
            return false;
        }
        self.has_half_of_reserve() || self.admission.reserve_claim(command) != ReserveClaim::Never
    }

    /// Returns whether the state machine must confirm that this command removes data before the
    /// command may use the reserve. No confirmation is needed while half of the reserve is left.
    ///
    /// After that, new sessions and probes are still exempt until they have used up their share of
    /// the reserve. Calling this function for such a command charges it to that share.
    pub(super) fn must_remove(&mut self, command: &Bytes) -> bool {
        if self.has_half_of_reserve() {
            return false;
        }
        let count = match self.admission.reserve_claim(command) {
            ReserveClaim::Always => return false,
            ReserveClaim::Never | ReserveClaim::IfItRemoves => return true,
            ReserveClaim::Session => &mut self.disk_space.late.sessions,
            ReserveClaim::Probe => &mut self.disk_space.late.probes,
        };
        // Charge the command to the share of its kind, and check whether that share is used up.
        *count += 1;
        let reserve_size = self.storage.reserve_bytes().map_or(0, |(_, size)| size);
        *count * SMALL_ENTRY_BYTES > reserve_size / LATE_SHARE_DIVISOR
    }

    /// Proposes a command if it would remove something from the state, and refuses it otherwise.
    pub(super) fn propose_if_it_removes(
        &mut self,
        command: Bytes,
        reply: Reply,
        ctx: &mut Context<Self>,
    ) {
        let response = self.machine.send(WouldRemove(command.clone())).into_actor(self);
        ctx.spawn(response.map(|would_remove, this, ctx| {
            if !would_remove.unwrap_or(false) {
                return this.refuse(reply, Refusal::DiskFull);
            }
            // Queue the command for the next batch of calls.
            this.disk_space.removals.push(Call { request: Request::Write(command), reply });
            ctx.notify(CallsQueued);
        }));
    }

    /// Returns whether more than half of the reserve is left, on this disk and on the peers' disks.
    /// For the peers, this is estimated from the number of entries that may have used the reserve.
    fn has_half_of_reserve(&self) -> bool {
        let last = self.node.last_log().index.0;
        let entries_in_reserve =
            self.disk_space.reserve_from.map_or(0, |from| last.saturating_sub(from.0));

        let Some((bytes_left, reserve_size)) = self.storage.reserve_bytes() else { return true };
        let half = reserve_size / 2;
        bytes_left > half && entries_in_reserve * SMALL_ENTRY_BYTES < half
    }

    /// Updates `routine_after` for `entries`, which are being appended at the index `first`. If the
    /// log then ends with a run of routine entries, this records where that run begins.
    pub(super) fn note_routine_tail(&mut self, first: Index, entries: &Entries) {
        let routine_after = &mut self.disk_space.routine_after;
        let routine_count = self.admission.routine_tail(entries);
        let count = entries.len();

        // An entry that is not routine ends the previous run.
        if routine_count < count {
            *routine_after = None;
        }

        // Routine entries at the end extend the previous run, or begin a new one.
        if routine_count > 0 {
            let before_tail = Index(first.previous().0 + (count - routine_count) as u64);
            *routine_after =
                Some(routine_after.map_or(before_tail, |known| known.min(before_tail)));
        }
    }

    /// While the disk is full or its reserve is partly used, reports that to the leader, and lets
    /// the log use the reserve as far as the leader allows.
    pub(super) fn poll_disk_space(&mut self, now: Time) {
        let is_full = self.storage.is_full();
        let reserve = self.storage.reserve();
        let has_space = reserve == Reserve::Whole && !is_full;

        // Once all disks have space, stop counting the commands that have used the reserve.
        if has_space && self.disk_space.full_peers.is_empty() {
            self.disk_space.reserve_from = None;
            self.disk_space.late = LateCommands::default();
        }

        let DiskSpace { reserve_until, routine_after, cleared, full_at, .. } = &mut self.disk_space;
        // There is nothing to do for a disk that has no reserve, or that has not been full
        // recently.
        if reserve == Reserve::None || (has_space && full_at.is_none()) {
            return;
        }

        // Snapshots must cover the latest deletions, so that their space is reclaimed. This
        // continues for `CLEARING_TIME` after the disk has free space again. Any entry that may use
        // the reserve counts as a deletion, except for the routine entries at the end of the log.
        let last_deletion = routine_after.map_or(*reserve_until, |after| after.min(*reserve_until));
        *cleared = (*cleared).max(last_deletion).max(self.shared.last_removal());
        if has_space {
            if full_at.is_some_and(|full_at| now.since(full_at) >= CLEARING_TIME) {
                *full_at = None;
            }
            return;
        }
        *full_at = Some(now);

        // Use the reserve for the entries that the leader has allowed. Votes may use it too:
        // without them, there would be no leader to accept deletions.
        // (`vote_barrier` is set while a vote is written but not yet durable.)
        let has_waiting_entries = self.durable.last < self.disk_space.reserve_until;
        let has_waiting_vote = self.vote_barrier.is_some();
        if is_full && (has_waiting_entries || has_waiting_vote) {
            self.needs_sync |= self.storage.use_reserve();
        }

        // Report the lack of space periodically, because the leader lets reports expire.
        let is_report_due = self
            .disk_space
            .reported_at
            .is_none_or(|reported_at| now.since(reported_at) >= REPORT_INTERVAL);
        if let Some(leader) = self.node.leader()
            && leader != self.id
            && is_report_due
        {
            self.disk_space.reported_at = Some(now);
            self.network.audit(self.id, leader, Audit::DiskFull);
        }
    }

    /// Records that a peer's disk is full, and tells it for which entries to use its reserve.
    pub(super) fn on_peer_disk_full(&mut self, from: ServerId) {
        self.disk_space.full_peers.insert(from, self.clock.now());
        if self.accepts_only_cleanup() {
            self.network.audit(self.id, from, Audit::SpendReserve(self.disk_space.reserve_until));
        }
    }

    /// Lets the log use the reserve up to this entry, as the leader has asked.
    pub(super) fn on_spend_reserve(&mut self, index: Index) {
        self.disk_space.allow_reserve_until(index);
        if !self.shared.is_paused() {
            self.poll_storage(self.clock.now());
        }
    }
}
