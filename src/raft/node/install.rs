//! A server compacts its log once a snapshot covers it, and a leader sends its snapshot to any
//! follower that needs the compacted entries (section 7 of the Raft paper).
//!
//! The protocol decides who needs a snapshot and when it takes effect; it never looks into the
//! snapshot. The *driver*, which is the code that runs the node, stores and transfers the data. The
//! *base* of the log is the last entry that was compacted away. "TRAPS 8" refers to an entry of
//! `docs/traps.md`.
//!
//! Instead of heartbeats, the leader sends a follower that needs the snapshot *offers*:
//! `InstallSnapshot` messages without data. The follower requests the parts that it lacks, a few at
//! a time, and the leader sends each on request. Lost parts are requested again, duplicates have no
//! effect, and parts already received survive a change of leaders and a crash of either side.

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::progress::ProgressState;
use super::role::{Follower, Leader, Role};
use super::{Context, Node};
use crate::{
    Effect, Fetched, Index, InstallSnapshot, InstallSnapshotReply, Position, ServerId,
    SnapshotMeta, SnapshotPart,
};

impl Node {
    /// Returns whether the next entry for `leader.peers[peer_index]` was compacted away.
    pub(super) fn needs_snapshot(&self, peer_index: usize) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.peers[peer_index].next_index <= self.log.base().index
    }

    /// Offers the snapshot to `leader.peers[peer_index]`. An earlier offer is sent again only if
    /// `repeat_offer` is set, as it is for heartbeats.
    pub(super) fn offer_snapshot_to(
        &mut self,
        peer_index: usize,
        repeat_offer: bool,
        context: &mut Context<'_>,
    ) {
        let base = self.log.base().index;
        let Role::Leader(Leader { peers, round, .. }) = &mut self.role else { return };
        let peer = &mut peers[peer_index];

        // A transfer in progress continues as long as the log still has the entries after its
        // snapshot.
        let offered = match peer.state {
            ProgressState::Snapshot { last_included, .. } if last_included.index >= base => {
                Some(last_included)
            }
            _ => None,
        };
        if offered.is_some() && !repeat_offer {
            return;
        }

        let last_included = offered.unwrap_or(self.snapshot.last_included);
        peer.become_snapshot(last_included);
        let term = self.current_term;
        let offer = InstallSnapshot { term, last_included, round: *round, part: None };
        context.send(peer.id, offer);
    }

    /// Records a follower's progress, and sends it the part of the snapshot that it requests.
    pub(super) fn on_install_snapshot_reply(
        &mut self,
        from: ServerId,
        reply: InstallSnapshotReply,
        context: &mut Context<'_>,
    ) {
        let term = self.current_term;
        let base = self.log.base().index;
        let Role::Leader(leader) = &mut self.role else { return };
        let round = leader.round;
        let Some(peer) = leader.peer_mut(from) else { return };
        peer.heard_at = Some(context.now);

        // Offers take the place of heartbeats, so the reply also answers a *round*, a numbered
        // broadcast of heartbeats. A quorum's answers confirm that this server still leads. The
        // reply does not count if the peer is recovering from the loss of its disk.
        let has_answered_new_round = !reply.recovering && peer.on_round_answered(reply.round);

        if let ProgressState::Snapshot { last_included, have } = &mut peer.state
            && *last_included == reply.last_included
        {
            *have = reply.have;
            // Snapshots that end before the base may have been deleted with that part of the log.
            if let Some(part) = reply.want
                && reply.last_included.index >= base
            {
                let last_included = reply.last_included;
                let message = InstallSnapshot { term, last_included, round, part: Some(part) };
                context.send(from, message);
            }
        }
        if has_answered_new_round {
            self.confirm_round(context);
        }
    }

    /// Handles an offer or a part of the leader's snapshot. A follower that does not need the
    /// snapshot only acknowledges it. Otherwise an effect passes the offer or the part to the
    /// driver.
    pub(super) fn on_install_snapshot(
        &mut self,
        from: ServerId,
        install: InstallSnapshot,
        context: &mut Context<'_>,
    ) {
        self.follow(from, install.round, context);
        let last_included = install.last_included;
        if self.has_all_entries_up_to(last_included) {
            // A snapshot covers only committed entries.
            self.commit_to(last_included.index, context);
            // Nothing was written to disk, so the reply need not wait for an fsync.
            let written = false;
            self.acknowledge_up_to(last_included.index, written, context);
            // A server that has lost its disk waits for a certain entry to be committed before it
            // votes again. The new commit index may have reached that entry.
            return self.maybe_end_recovery(context);
        }
        context.effects.push(match install.part {
            None => Effect::SnapshotOffered { last_included },
            Some(part) => Effect::SnapshotPartArrived { last_included, part },
        });
    }

    /// Whether this server already has everything that a snapshot covers. That is so if its commit
    /// index has reached the snapshot's last entry, or if its log contains that entry, which the
    /// snapshot proves to be committed.
    fn has_all_entries_up_to(&self, last_included: Position) -> bool {
        let is_committed = last_included.index <= self.commit_index;
        is_committed || self.log.contains(last_included)
    }

    /// Tells the leader how much of the offered snapshot the driver has, and requests parts of it.
    pub(super) fn on_fetching(
        &mut self,
        last_included: Position,
        want: &[SnapshotPart],
        have: Fetched,
        context: &mut Context<'_>,
    ) {
        let Role::Follower(Follower { leader: Some(leader), .. }) = &self.role else { return };
        let term = self.current_term;
        let round = leader.round;
        let recovering = self.recovery.is_some();
        let mut send_reply = |want| {
            let reply = InstallSnapshotReply { term, round, last_included, want, have, recovering };
            context.send(leader.id, reply);
        };

        // A reply requests at most one part. Without any request, still report the progress.
        if want.is_empty() {
            send_reply(None);
        }
        for part in want {
            send_reply(Some(*part));
        }
    }

    /// Replaces the log with a snapshot that is completely on disk, unless the log has caught up in
    /// the meantime (TRAPS 8).
    pub(super) fn on_fetched(&mut self, snapshot: &SnapshotMeta, context: &mut Context<'_>) {
        let last_included = snapshot.last_included;
        if matches!(self.role, Role::Leader(_)) || self.has_all_entries_up_to(last_included) {
            return;
        }

        // Replace the log. Nothing of it is durable until the driver has written the installation.
        let mut log = crate::log::Log::new(last_included, snapshot);
        if is_on(Bug::DisjointMajoritiesAfterSnapshot) {
            log.keep_configuration_of(&self.log);
        }
        self.log = log;
        self.snapshot = snapshot.clone();
        self.durable_index = Index(0);
        // Late reports from the disk about the old log's entries must be ignored.
        self.truncated_in = self.current_term;

        // Everything in a snapshot is committed, including its configuration.
        let previous_commit = std::mem::replace(&mut self.commit_index, last_included.index);
        context.effects.push(Effect::Install(Box::new(snapshot.clone())));
        context.effects.push(Effect::Commit(last_included.index));
        if snapshot.configured_at > previous_commit {
            let at = self.log.configured_at();
            let configuration = self.log.configuration().clone();
            context.effects.push(Effect::Configured { at, configuration });
        }

        // Mark a reply as pending. It acknowledges the snapshot once the installation is durable.
        if let Role::Follower(Follower { leader: Some(leader), .. }) = &mut self.role {
            leader.matched = last_included.index;
            leader.reply_pending = true;
        }
    }

    /// Switches peers to the `latest` snapshot if they are fetching a snapshot that the driver has
    /// deleted. The driver keeps only the `previous` and the `latest` snapshot. The next heartbeat
    /// carries the new offer.
    fn replace_stale_offers(&mut self, previous: Position, latest: Position) {
        let Role::Leader(leader) = &mut self.role else { return };
        for peer in &mut leader.peers {
            if let ProgressState::Snapshot { last_included, .. } = peer.state
                && last_included != previous
                && last_included != latest
            {
                peer.become_snapshot(latest);
            }
        }
    }

    /// Compacts the log after a snapshot of this server's own state has reached its disk.
    ///
    /// Of the entries that the new snapshot covers, the log keeps these (TRAPS 59):
    ///
    /// - a short *tail* of the newest entries, so that slow followers need no snapshot;
    /// - the entries that follow a snapshot that a peer is still fetching;
    /// - the entries that a peer still needs, if its log has reached the previous snapshot.
    ///
    /// So peers can hold compaction back to the previous snapshot at most.
    ///
    /// The driver reports the same snapshot again when a disk needs space. The log then keeps no
    /// tail.
    pub(super) fn on_snapshotted(&mut self, snapshot: &SnapshotMeta, context: &mut Context<'_>) {
        let end = snapshot.last_included;
        let previous_end = self.snapshot.last_included.index;
        self.replace_stale_offers(self.snapshot.last_included, end);

        // The same snapshot was reported again, so drop as much of the log as possible. First give
        // up the entries that only stuck peers need, and send those peers the snapshot instead. If
        // that compacts nothing, compact as far as the live peers allow.
        if end == self.snapshot.last_included {
            let base = self.log.base().index;
            self.switch_saturated_peers_to_snapshot(context);
            let has_compacted = self.log.base().index != base;
            if !has_compacted {
                self.compact_unless_needed(end.index, base, context);
            }
            return;
        }

        if end.index <= previous_end || !self.log.contains(end) {
            return; // Another snapshot was installed in the meantime.
        }
        assert!(end.index <= self.commit_index, "invariant: only what is committed is applied");
        self.snapshot = snapshot.clone();
        let limits = &self.options.limits;
        let tail_start = self.log.tail_start(end.index, limits.kept_entries, limits.kept_bytes);
        self.compact_unless_needed(tail_start, previous_end, context);
    }

    /// Removes the entries up to `to`, but keeps the entries that a live peer still needs. Peers
    /// that have not reached `min_progress` are too far behind, and do not hold compaction back.
    fn compact_unless_needed(&mut self, to: Index, min_progress: Index, context: &mut Context<'_>) {
        let timeout = self.options.timing.election_timeout_max;

        // A peer needs the entries after its match index, or after the snapshot that it is
        // fetching.
        let slowest_progress = match &self.role {
            Role::Leader(leader) => leader
                .peers
                .iter()
                .filter(|peer| peer.is_alive(context.now, timeout))
                .map(|peer| match peer.state {
                    ProgressState::Snapshot { last_included, .. } => last_included.index,
                    ProgressState::Probe { .. } | ProgressState::Replicate { .. } => {
                        peer.match_index
                    }
                })
                .filter(|progress| *progress >= min_progress)
                .min(),
            _ => None,
        };
        let compact_to = slowest_progress.map_or(to, |progress| progress.min(to));
        self.compact_log(compact_to, context);
    }

    /// Switches saturated peers to the snapshot, if it would bring them further than the entries
    /// that they were sent.
    ///
    /// A peer is *saturated* if it has so many unacknowledged entries that the leader sends it no
    /// more. If the cause is a full disk, the peer may never receive the later entries that would
    /// free space by deleting data. The snapshot already includes the effect of such entries.
    fn switch_saturated_peers_to_snapshot(&mut self, context: &mut Context<'_>) {
        let end = self.snapshot.last_included.index;
        let limits = &self.options.limits;
        let Role::Leader(leader) = &mut self.role else { return };

        // Rewind each such peer to its first unacknowledged entry, and compact that entry away. The
        // next heartbeat then finds that the peer needs the snapshot, and offers it.
        let mut compact_to = Index(0);
        for peer in &mut leader.peers {
            if peer.next_index <= end && peer.is_saturated(&self.log, limits) {
                peer.next_index = peer.match_index.next();
                compact_to = compact_to.max(peer.next_index);
            }
        }
        self.compact_log(compact_to, context);
    }

    /// Removes the entries up to `to`, if the log still has any of them.
    fn compact_log(&mut self, to: Index, context: &mut Context<'_>) {
        if to > self.log.base().index {
            self.log.compact(to);
            context.effects.push(Effect::Compact(to));
        }
    }
}
