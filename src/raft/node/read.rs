//! Reads are linearizable without being written to the log (ReadIndex: thesis 6.4; section 8). This
//! module finds the index that a state machine must have applied before it answers a read.
//!
//! A read must see every entry that was committed before the read began. The leader's commit index
//! covers all those entries, under two conditions:
//!
//! - The leader has committed an entry of its own term. Until then, its commit index may lag behind
//!   that of the previous leader (TRAPS 24). Each leader appends a *no-op* for this purpose.
//! - The leader has not been replaced. To prove that, it begins a *round*, a numbered heartbeat to
//!   all peers, after the read has arrived, and waits for a quorum's replies. One round serves all
//!   reads that arrived before it.
//!
//! A read may instead opt to use the leader's *lease*, a short time after each round in which no
//! other leader can be elected. That saves the round, but relies on clocks.
//!
//! A follower forwards its reads to the leader. A `Ticket` identifies a read until it is answered.
//! "TRAPS 24" refers to an entry of `docs/traps.md`.

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::role::{Follower, PendingRead, Role};
use super::{Context, Node};
use crate::{
    Effect, Index, ReadIndex, ReadIndexReply, Refusal, Round, ServerId, Term, Ticket, Time,
};

impl Node {
    /// Handles a read by a client of this server. `lease` says whether the leader may answer it
    /// under its lease, without a heartbeat round.
    pub(super) fn on_read(&mut self, ticket: Ticket, lease: bool, context: &mut Context<'_>) {
        let limit = self.options.limits.pending_reads;
        let term = self.current_term;
        let by_lease = lease && self.has_lease(context.now);
        if is_on(Bug::FollowersReadLocally) && matches!(self.role, Role::Follower(_)) {
            return context.effects.push(Effect::ReadReady { ticket, index: self.commit_index });
        }
        match &mut self.role {
            Role::Leader(_) if by_lease => {
                context.effects.push(Effect::ReadReady { ticket, index: self.commit_index });
            }
            Role::Leader(_) => self.queue_read(ticket, None, context),
            Role::Follower(Follower { leader: Some(leader), .. }) if leader.reads.len() < limit => {
                leader.reads.push_back((ticket, context.now));
                context.send(leader.id, ReadIndex { term, ticket, lease });
            }
            Role::Follower(Follower { leader: Some(_), .. }) => {
                context.effects.push(Effect::ReadRefused { ticket, reason: Refusal::Busy });
            }
            _ => {
                let reason = self.refusal().unwrap_or(Refusal::ElectionRunning);
                context.effects.push(Effect::ReadRefused { ticket, reason });
            }
        }
    }

    /// Handles a read that another server forwards.
    pub(super) fn on_read_index(
        &mut self,
        from: ServerId,
        ReadIndex { term, ticket, lease }: ReadIndex,
        context: &mut Context<'_>,
    ) {
        let index = if !matches!(self.role, Role::Leader(_)) {
            None
        } else if lease && self.has_lease(context.now) {
            Some(self.commit_index)
        } else {
            return self.queue_read(ticket, Some(from), context);
        };
        context.send(from, ReadIndexReply { term, ticket, index });
    }

    /// Returns whether this leader holds a lease, so that no other leader can have been elected
    /// (thesis 6.4.1). It does if a majority has heard from it within the lease duration, because
    /// those servers refuse to vote for others for that long. There is no lease during a leadership
    /// transfer. After an aborted transfer, a quorum must first reply to a new heartbeat round
    /// (TRAPS 26).
    fn has_lease(&self, now: Time) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        // The lease counts from the start of the latest round that a quorum has replied to.
        let (confirmed_round, began) = leader.confirmed;
        let mut is_lease_allowed =
            leader.handover.is_none() && confirmed_round > leader.last_round_without_lease;
        let mut is_unexpired = now.since(began) < self.options.timing.lease();
        if is_on(Bug::LeaseOutlivesHandover) {
            is_lease_allowed = true;
        }
        if is_on(Bug::LeaseNeverEnds) {
            is_unexpired = true;
        }
        self.options.check_quorum
            && self.options.leases
            && self.commit_index >= leader.no_op_index
            && is_lease_allowed
            && is_unexpired
    }

    /// Completes a read that this follower has forwarded to the leader.
    pub(super) fn on_read_index_reply(&mut self, reply: ReadIndexReply, context: &mut Context<'_>) {
        let Role::Follower(Follower { leader: Some(leader), .. }) = &mut self.role else { return };
        let ticket = reply.ticket;
        let Some(position) = leader.reads.iter().position(|(pending, _)| *pending == ticket) else {
            // The read was already answered, has expired, or is from before a restart (TRAPS 23).
            return;
        };
        leader.reads.remove(position);
        context.effects.push(match reply.index {
            Some(index) => Effect::ReadReady { ticket, index },
            None => Effect::ReadRefused { ticket, reason: Refusal::ElectionRunning },
        });
    }

    /// Queues a read until a quorum has replied to a heartbeat round that began after the read.
    /// `from` is the server that forwarded the read, or `None` for a client of this server.
    fn queue_read(&mut self, ticket: Ticket, from: Option<ServerId>, context: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.reads.len() >= self.options.limits.pending_reads {
            return answer(ticket, from, Err(Refusal::Busy), self.current_term, context);
        }

        let (confirmed_round, _) = leader.confirmed;
        // The latest round began before this read, so only the next one can prove the leadership.
        let mut round = Round(leader.round.0 + 1);
        if is_on(Bug::ReadsWithoutARound) {
            round = confirmed_round;
        }
        leader.reads.push_back(PendingRead { ticket, from, round });

        // Begin the read's round at once if possible. If a round is in progress, `serve_reads`
        // begins the next round when a quorum has replied. A leader that has told a successor to
        // start an election (`TimeoutNow`) begins no rounds, so the read then waits until that
        // transfer has succeeded or failed.
        let is_round_in_progress = confirmed_round != leader.round;
        if !is_round_in_progress && !leader.has_sent_timeout_now() {
            self.begin_round(context);
        }
        if is_on(Bug::ReadsWithoutARound) {
            self.serve_reads(context);
        }
    }

    /// Serves the reads whose heartbeat round a quorum has confirmed, and begins a round for the
    /// rest.
    pub(super) fn serve_reads(&mut self, context: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        // The commit index may be out of date until the no-op of this term is committed.
        let mut is_no_op_pending = self.commit_index < leader.no_op_index;
        if is_on(Bug::ReadsBeforeNoOp) {
            is_no_op_pending = false;
        }
        if leader.reads.is_empty() || is_no_op_pending {
            return;
        }

        let index = self.commit_index;
        let (confirmed_round, _) = leader.confirmed;
        while let Some(read) = leader.reads.front()
            && read.round <= confirmed_round
        {
            answer(read.ticket, read.from, Ok(index), self.current_term, context);
            leader.reads.pop_front();
        }

        let is_round_in_progress = confirmed_round != leader.round;
        if !leader.reads.is_empty() && !is_round_in_progress && !leader.has_sent_timeout_now() {
            self.begin_round(context);
        }
    }

    /// Refuses the forwarded reads whose request or reply seems to be lost. A follower calls this
    /// on every heartbeat from its leader, so such reads do not wait long.
    pub(super) fn expire_reads(&mut self, context: &mut Context<'_>) {
        let timeout = self.options.timing.election_timeout_max;
        let Role::Follower(Follower { leader: Some(leader), .. }) = &mut self.role else { return };
        while let Some(&(ticket, asked_at)) = leader.reads.front()
            && context.now.since(asked_at) > timeout
        {
            let reason = Refusal::NotLeader(leader.id);
            context.effects.push(Effect::ReadRefused { ticket, reason });
            leader.reads.pop_front();
        }
    }

    /// Refuses all pending reads, because the server is changing its role.
    pub(super) fn refuse_reads(&mut self, context: &mut Context<'_>) {
        let reason = Refusal::ElectionRunning;
        match &mut self.role {
            Role::Leader(leader) => {
                for read in std::mem::take(&mut leader.reads) {
                    answer(read.ticket, read.from, Err(reason), self.current_term, context);
                }
            }
            Role::Follower(Follower { leader: Some(leader), .. }) => {
                for (ticket, _) in std::mem::take(&mut leader.reads) {
                    context.effects.push(Effect::ReadRefused { ticket, reason });
                }
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }
}

/// Reports the outcome of a read to the server `from` that forwarded it, or to this server's own
/// client if `from` is `None`.
fn answer(
    ticket: Ticket,
    from: Option<ServerId>,
    outcome: Result<Index, Refusal>,
    term: Term,
    context: &mut Context<'_>,
) {
    match (from, outcome) {
        (None, Ok(index)) => context.effects.push(Effect::ReadReady { ticket, index }),
        (None, Err(reason)) => context.effects.push(Effect::ReadRefused { ticket, reason }),
        (Some(from), _) => {
            context.send(from, ReadIndexReply { term, ticket, index: outcome.ok() });
        }
    }
}
