//! In a leadership transfer, or *handover*, a leader makes another voter its successor (thesis
//! 3.10). It does so when an operator asks for it, when that voter has a higher priority, or when
//! it can no longer do its work.
//!
//! A transfer has these phases:
//!
//! 1. The leader sends all its entries to the successor, which is called the *target*.
//! 2. It sends `TimeoutNow`, which tells the target to start an election and names the last entry
//!    that the target must have. The leader does not wait for the target to acknowledge the entries
//!    first, so writes stop for less than two round trips.
//! 3. It accepts no writes and begins no heartbeat *rounds* (numbered broadcasts of heartbeats),
//!    for at most the minimum election timeout.
//! 4. If no server has been elected by then, it aborts the transfer and resumes (TRAPS 63 in
//!    `docs/traps.md`).
//!
//! Even a failed election deposes the current leader, so a transfer for priority has two more
//! safeguards. First, the voter must pass a *trial*: a new entry must reach its disk and be
//! committed within the time that a vote may take. Second, the voter asks for pre-votes before the
//! election, because the leader may be the only server that it can reach.
//!
//! A leader can no longer do its work if it was removed, or if its disk or its state machine has
//! *stalled*: it has had work but made no progress for the maximum election timeout.
//!
//! Transfers must respect *leases*. A server that hears from a leader *promises* to elect no other
//! for the minimum election timeout. A quorum's replies to a round thus give the leader a lease: a
//! short time in which it may answer reads without asking the others.

use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::progress::Progress;
use super::role::{Handover, Leader, Role, Trial};
use super::{Context, Node};
use crate::{
    Effect, ForcedBy, HandoverReason, HandoverRefusal, Index, Refusal, RoleChangeReason, Round,
    ServerId, Time, TimeoutNow, Timing,
};

/// The *back-off*: transfers for priority are suspended for this many election timeouts after a
/// failed transfer, a failed trial, or the failure of the previous leader.
const PRIORITY_BACKOFF_TIMEOUTS: u32 = 10;
/// After an aborted transfer, the back-off is at most this many times the normal back-off.
const MAX_PRIORITY_BACKOFF_FACTOR: u32 = 16;

impl Timing {
    /// How long priority-based transfers are suspended after a failure.
    pub(super) fn priority_backoff(&self) -> Duration {
        self.election_timeout_max.saturating_mul(PRIORITY_BACKOFF_TIMEOUTS)
    }
}

impl Node {
    /// Handles an operator's request for a leadership transfer.
    pub(super) fn on_hand_over(&mut self, to: Option<ServerId>, context: &mut Context<'_>) {
        match self.handover_target(to, context.now) {
            Ok(to) => self.hand_over(to, HandoverReason::Ordered, context),
            Err(refusal) => context.effects.push(Effect::HandoverRefused(refusal)),
        }
    }

    /// Checks the requested target of a transfer, or chooses one if `to` is `None`.
    fn handover_target(
        &self,
        to: Option<ServerId>,
        now: Time,
    ) -> Result<ServerId, HandoverRefusal> {
        let Role::Leader(leader) = &self.role else {
            let refusal = self.refusal().unwrap_or(Refusal::ElectionRunning);
            return Err(HandoverRefusal::NotLeader(refusal));
        };
        if let Some(handover) = &leader.handover {
            return Err(HandoverRefusal::UnderWay(handover.to));
        }
        let Some(to) = to else { return self.successor(now).ok_or(HandoverRefusal::Nobody) };
        let configuration = self.log.configuration();
        let timeout = self.options.timing.election_timeout_max;
        match leader.peer(to) {
            _ if to == self.id => Err(HandoverRefusal::Leads(to)),
            _ if !configuration.is_voter(to) => Err(HandoverRefusal::NotVoter(to)),
            _ if configuration.priority(to) == 0 => Err(HandoverRefusal::NeverLeads(to)),
            Some(peer) if peer.is_alive(now, timeout) && peer.counts_for_quorum() => Ok(to),
            _ => Err(HandoverRefusal::Silent(to)),
        }
    }

    /// Returns the most suitable successor among the responsive voters: the voter with the highest
    /// priority, and then with the longest log.
    pub(super) fn successor(&self, now: Time) -> Option<ServerId> {
        self.best_eligible_peer(now, |_| true).map(|peer| peer.id)
    }

    /// Returns the most suitable of the eligible peers that satisfy `fits`: by highest priority,
    /// then by longest log, then by lowest ID.
    fn best_eligible_peer(&self, now: Time, fits: impl Fn(&Progress) -> bool) -> Option<&Progress> {
        let Role::Leader(leader) = &self.role else { return None };
        let rank = |peer: &&Progress| {
            let priority = self.log.configuration().priority(peer.id);
            (priority, peer.match_index, std::cmp::Reverse(peer.id))
        };
        self.eligible_peers(leader, now).filter(|peer| fits(peer)).max_by_key(rank)
    }

    /// The voters that respond and may be elected. That excludes a voter of priority 0, and a voter
    /// that does not count for a quorum because it is recovering from the loss of its disk.
    fn eligible_peers<'a>(
        &'a self,
        leader: &'a Leader,
        now: Time,
    ) -> impl Iterator<Item = &'a Progress> {
        let configuration = self.log.configuration();
        let timeout = self.options.timing.election_timeout_max;
        leader.peers.iter().filter(move |peer| {
            configuration.is_voter(peer.id)
                && configuration.priority(peer.id) > 0
                && peer.counts_for_quorum()
                && peer.is_alive(now, timeout)
        })
    }

    /// Begins a leadership transfer to the server `to`.
    pub(super) fn hand_over(
        &mut self,
        to: ServerId,
        why: HandoverReason,
        context: &mut Context<'_>,
    ) {
        let until = context.now + self.options.timing.election_timeout_max;
        let Role::Leader(leader) = &mut self.role else { return };
        leader.handover = Some(Handover { to, why, until, timeout_now_sent: false });
        context.effects.push(Effect::HandingOver { to, why });
        self.send_timeout_now(to, context);
    }

    /// Begins a leadership transfer if a voter has passed the trial, or else continues a transfer
    /// whose target is `from`. Called after the peer `from` has replied, or after this server's own
    /// disk has completed a write.
    pub(super) fn advance_handover(&mut self, from: ServerId, context: &mut Context<'_>) {
        match self.trial_winner(context.now) {
            Some(to) => self.hand_over(to, HandoverReason::Priority, context),
            None => self.send_timeout_now(from, context),
        }
    }

    /// Sends `TimeoutNow` to the target of the transfer once all entries have been sent to it.
    /// Sends it again when the target has acknowledged them, in case the first message was lost.
    fn send_timeout_now(&mut self, to: ServerId, context: &mut Context<'_>) {
        let last_log = self.log.last();
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(handover) = leader.handover.as_mut().filter(|it| it.to == to) else { return };
        let Some(peer) = leader.peers.iter().find(|peer| peer.id == to) else { return };

        let is_due = if handover.timeout_now_sent {
            peer.match_index == last_log.index
        } else {
            peer.has_been_sent(last_log.index)
        };
        // `no_commit_before` is set if an operator forced this leader's election, and the previous
        // leader's read lease may still be valid. Postpone the transfer until that lease has
        // expired, because the target would not know that it must commit nothing until then.
        if !is_due || leader.no_commit_before.is_some() {
            return;
        }

        if !handover.timeout_now_sent {
            handover.timeout_now_sent = true;
            handover.until = context.now + self.options.timing.election_timeout_min;
        }
        let term = self.current_term;
        let round = leader.round;
        context.send(to, TimeoutNow { term, last_log, round });
        if is_on(Bug::LeavesBeforeItIsReplaced) {
            self.follow_nobody(RoleChangeReason::Removed, context);
        }
    }

    /// Aborts a leadership transfer because no server has taken over in time.
    pub(super) fn abort_handover(&mut self, context: &mut Context<'_>) {
        let backoff = self.options.timing.priority_backoff();
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(handover) = leader.handover.take() else { return };

        // The target may still start its election, so the rounds so far must not give this leader a
        // read lease.
        leader.last_round_without_lease = leader.round;
        if handover.timeout_now_sent {
            // The leader has sent no heartbeats since `TimeoutNow`, so it could not get any
            // replies. Restart the check-quorum timer, or the leader might step down for lack of
            // replies.
            let (_, quorum_confirmed_at) = &mut leader.confirmed;
            *quorum_confirmed_at = context.now;
        }

        // Suspend priority-based transfers for as long as this server has been the leader, within
        // bounds. Each failure thus leads to a longer pause than the previous failure.
        let time_as_leader = context.now.since(leader.elected_at);
        leader.priority_backoff_until = context.now
            + time_as_leader.clamp(backoff, backoff.saturating_mul(MAX_PRIORITY_BACKOFF_FACTOR));
        context.effects.push(Effect::HandoverAborted { to: handover.to });

        // After an optional transfer, the leader resumes. If it was removed or has stalled, it
        // steps down.
        let why = match handover.why {
            HandoverReason::Ordered | HandoverReason::Priority => {
                self.begin_round(context);
                // Resume any membership change that was paused for the transfer. Do not leave that
                // to the heartbeat timer, because a steady stream of reads can keep postponing it.
                return self.advance_membership_change(context);
            }
            HandoverReason::Removed => RoleChangeReason::Removed,
            stalled => RoleChangeReason::Stalled(stalled),
        };
        self.follow_nobody(why, context);
    }

    /// Handles `TimeoutNow`, by which the leader tells this server to start an election.
    pub(super) fn on_timeout_now(
        &mut self,
        from: ServerId,
        request: TimeoutNow,
        context: &mut Context<'_>,
    ) {
        let Role::Follower(follower) = &self.role else { return };

        // The message may have been delayed, and the leader may have aborted the transfer since. A
        // leader begins no rounds during a transfer, so a later round proves the abort.
        //
        // A follower that has forgotten its leader cannot compare rounds. It ignores the message if
        // it may still be bound by a promise to a leader other than the sender.
        let has_resumed = match &follower.leader {
            Some(leader) => leader.round > request.round,
            None => self.earlier_promise_broken_by(from, context.now).is_some(),
        };
        let lacks_entries = self.log.last() < request.last_log;
        if has_resumed || !self.may_campaign() || lacks_entries {
            return;
        }

        let why = RoleChangeReason::HandedOver(from);
        if is_on(Bug::PreVoteBlocksHandover) {
            return self.become_pre_candidate(None, why, context);
        }

        // A target of a higher priority asks for pre-votes first, so that it does not depose the
        // leader unless it can reach a majority.
        let forced = Some(ForcedBy::Leader(request.round));
        let configuration = self.log.configuration();
        let is_preferred = configuration.priority(self.id) > configuration.priority(from);
        if self.options.pre_vote && is_preferred {
            self.become_pre_candidate(forced, why, context);
        } else {
            self.become_candidate(forced, why, context);
        }
    }

    /// Whether this server is asking for pre-votes because of a `TimeoutNow` that the leader sent
    /// in or after `round`.
    ///
    /// A message from the leader normally shows that it has aborted the transfer. If this returns
    /// true, a message of `round` is merely late, and shows nothing.
    pub(super) fn was_told_to_campaign_after(&self, round: Round) -> bool {
        let Role::PreCandidate(campaign) = &self.role else { return false };
        matches!(campaign.forced, Some(ForcedBy::Leader(latest)) if round <= latest)
    }

    /// Transfers leadership if this leader's disk or state machine has stalled and a voter's has
    /// not, or begins a trial if a voter has a higher priority. Checked in every round.
    pub(super) fn maybe_hand_over(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let timeout = self.options.timing.election_timeout_max;
        let last = self.log.last().index;
        let durable = self.durable_index;
        let applied = self.applied;
        let committed = self.commit_index;
        let Role::Leader(leader) = &mut self.role else { return };

        // Update both stall detectors in every round, even while a transfer is in progress.
        let disk_stalled = leader.disk.stalled_for(now, durable, last) > timeout;
        // A trial needs the applied index of an earlier round. Read it before `stalled_for`
        // replaces it with the current index.
        let applied_in_earlier_round = leader.machine.reached;
        let machine_stalled = leader.machine.stalled_for(now, applied, committed) > timeout;
        let backing_off = now < leader.priority_backoff_until;
        if is_on(Bug::StalledLeaderStays) {
            return;
        }
        if leader.handover.is_some() {
            return;
        }

        // Picks the eligible voter with the highest `progress`, if that exceeds this leader's
        // `own`.
        let furthest_ahead = |progress: fn(&Progress) -> Index, own: Index| {
            let Role::Leader(leader) = &self.role else { return None };
            let best = self.eligible_peers(leader, now).max_by_key(|peer| progress(peer));
            best.filter(|peer| progress(peer) > own).map(|peer| peer.id)
        };

        // A stalled disk justifies a transfer only if the other voters form a quorum without this
        // server. The proof of that is a committed entry that this disk has not stored.
        //
        // Without such a quorum, a transfer would make things worse. A new leader could not commit
        // its first entry, unless it reached voters that this leader cannot reach. Until that entry
        // is committed it could not even serve reads, which this leader still can.
        let others_commit_alone = committed > durable;
        if disk_stalled
            && others_commit_alone
            && let Some(to) = furthest_ahead(|peer| peer.match_index, durable)
        {
            self.hand_over(to, HandoverReason::DiskStalled, context);
        } else if machine_stalled && let Some(to) = furthest_ahead(|peer| peer.applied, applied) {
            self.hand_over(to, HandoverReason::ApplyStalled, context);
        } else if !backing_off
            && self.higher_priority_peer(now, |peer| peer.has_been_sent(last)).is_some()
        {
            self.begin_trial(applied_in_earlier_round, context);
        }
    }

    /// Returns the most suitable voter that satisfies `fits`, if its priority is higher than this
    /// leader's. Returns `None` before the no-op that began this leader's term is committed, and
    /// during a membership change.
    fn higher_priority_peer(
        &self,
        now: Time,
        fits: impl Fn(&Progress) -> bool,
    ) -> Option<&Progress> {
        let Role::Leader(leader) = &self.role else { return None };
        let configuration = self.log.configuration();
        if self.commit_index < leader.no_op_index || configuration.is_changing() {
            return None;
        }

        let peer = self.best_eligible_peer(now, fits)?;
        let has_higher_priority = configuration.priority(peer.id) > configuration.priority(self.id);
        has_higher_priority.then_some(peer)
    }

    /// Begins a trial by appending a new entry. The existing entries may have been written long
    /// ago, and so say nothing about how fast the disks are now.
    ///
    /// To pass, a peer must also have applied the entries up to `applied`. The caller passes this
    /// leader's applied index from an earlier round. The current index would be too strict, because
    /// the peers' reports always lag a little.
    fn begin_trial(&mut self, applied: Index, context: &mut Context<'_>) {
        let timing = self.options.timing;
        let entry = self.append_no_op(context).index;
        let Role::Leader(leader) = &mut self.role else { return };
        // An election must fit two consecutive fsyncs into one election timeout: the candidate's
        // and then the voters'. The trial measures one fsync, so it gets half of the timeout.
        let until = context.now + timing.election_timeout_min / 2;
        leader.trial = Some(Trial { entry, applied, until });
        // Begin the back-off now, so that a failed trial is not repeated in every round. A voter
        // that passes takes over regardless of the back-off.
        leader.priority_backoff_until = context.now + timing.priority_backoff();
        self.replicate(context);
    }

    /// Returns the most suitable voter that has passed the trial. Until the trial is nearly over,
    /// returns `None` if a more suitable voter may still pass.
    fn trial_winner(&self, now: Time) -> Option<ServerId> {
        let Role::Leader(Leader { trial: Some(trial), handover: None, .. }) = &self.role else {
            return None;
        };
        if now > trial.until || self.commit_index < trial.entry {
            return None;
        }

        // While there is time left, wait for the best voter even if others have already passed. In
        // the last heartbeat interval, settle for the best voter that has passed.
        let passed =
            |peer: &Progress| peer.match_index >= trial.entry && peer.applied >= trial.applied;
        let has_time_left = trial.until.since(now) > self.options.timing.heartbeat;
        let peer = self.higher_priority_peer(now, |peer| has_time_left || passed(peer))?;
        passed(peer).then_some(peer.id)
    }
}
