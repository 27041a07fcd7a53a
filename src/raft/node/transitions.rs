//! A server changes its role through the methods of this module, which are the arrows of figure 4.
//! `role` is assigned only here, and `current_term` and `voted_for` only by `save_vote`.
//!
//! A follower that hears from a leader *promises* to elect no other for the minimum election
//! timeout. The leader's read *lease* relies on that promise, so a follower records it before it
//! changes its role. An election is *forced* if an operator, or a leader that transfers leadership,
//! has requested it.
//!
//! Each voter has a *priority*, and a leader transfers leadership to a voter whose priority is
//! higher than its own.
//!
//! Code under `is_on(Bug::..)` is a deliberate bug, which tests enable to show that they detect it.

use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::role::{Campaign, Follower, KnownLeader, Leader, Role, StallDetector};
use super::{Context, Node};
use crate::{
    Configuration, Effect, ForcedBy, Index, RoleChangeReason, Round, ServerId, Term, Time,
};

impl Node {
    /// Enters `term` (the current one, or a later one) as a follower of `leader`, if known. A
    /// running election timer keeps running; a leader has none and starts one.
    pub(super) fn become_follower(
        &mut self,
        term: Term,
        leader: Option<ServerId>,
        why: RoleChangeReason,
        context: &mut Context<'_>,
    ) {
        assert!(term >= self.current_term, "invariant: the term never falls");
        let mut election_deadline = match &self.role {
            Role::Follower(follower) => follower.election_deadline,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.election_deadline,
            Role::Leader(_) => self.new_election_deadline(context),
        };
        if is_on(Bug::NoTimerAfterSteppingDown) && matches!(self.role, Role::Leader(_)) {
            election_deadline = context.now + A_WEEK;
        }

        // Leave the old role: refuse its pending reads, but keep the promise to the previous
        // leader. A server that is recovering from a lost disk must ask the next leader for a new
        // recovery entry.
        self.refuse_reads(context);
        self.record_promise(context.now);
        if let Some(recovery) = &mut self.recovery {
            recovery.reset();
        }

        // The server has not yet voted in a new term.
        if term > self.current_term {
            let mut voted_for = None;
            if is_on(Bug::KeepsVoteAcrossTerms) {
                voted_for = self.voted_for;
            }
            self.save_vote(term, voted_for, context);
        }

        let leader = leader.map(|id| KnownLeader {
            id,
            heard_at: context.now,
            gone: false,
            round: Round(0),
            matched: Index(0),
            reply_pending: false,
            reads: Default::default(),
        });
        self.role = Role::Follower(Follower { election_deadline, leader });
        self.report_role(why, context);
    }

    /// Becomes a follower that knows no leader, in the same term.
    pub(super) fn follow_nobody(&mut self, why: RoleChangeReason, context: &mut Context<'_>) {
        self.become_follower(self.current_term, None, why, context);
    }

    /// Becomes a pre-candidate and asks for pre-votes, without changing this server's term or vote.
    /// If the election is `forced`, even servers that still hear from a leader may grant their
    /// pre-votes.
    pub(super) fn become_pre_candidate(
        &mut self,
        forced: Option<ForcedBy>,
        why: RoleChangeReason,
        context: &mut Context<'_>,
    ) {
        assert!(!matches!(self.role, Role::Leader(_)), "invariant: a leader does not stand");
        self.refuse_reads(context);
        let campaign = self.new_campaign(forced, context);
        self.record_promise(context.now);
        self.role = Role::PreCandidate(campaign);
        self.report_role(why, context);
        self.request_votes(context);
    }

    /// Enters the next term as a candidate, votes for itself and asks for votes. If the election is
    /// `forced`, even servers that still hear from a leader may grant their votes.
    pub(super) fn become_candidate(
        &mut self,
        forced: Option<ForcedBy>,
        why: RoleChangeReason,
        context: &mut Context<'_>,
    ) {
        assert!(self.may_campaign(), "invariant: only voters stand, and know what they promised");
        self.refuse_reads(context);
        let mut campaign = self.new_campaign(forced, context);
        // Right after the leader's process has exited, elections are retried with very short
        // deadlines (fast failover). On a slow link, such a deadline could pass before the votes
        // arrive. The pre-vote has just made the same round trip, so add the time that the failover
        // has taken so far. Outside of a fast failover, this adds nothing.
        campaign.election_deadline =
            campaign.election_deadline + self.fast_failover_elapsed(context.now);
        self.record_promise(context.now);
        self.save_vote(self.current_term.next(), Some(self.id), context);
        self.role = Role::Candidate(campaign);
        self.report_role(why, context);
        self.request_votes(context);
    }

    /// Returns whether this server may start an election. It must be a voter with a priority above
    /// 0, and must not be recovering from a lost disk. A server that is being removed may do so
    /// until its removal is committed, because its log may be the most complete (thesis 4.2.2).
    pub(super) fn may_campaign(&self) -> bool {
        let is_eligible = |configuration: &Configuration| {
            configuration.is_voter(self.id) && configuration.priority(self.id) > 0
        };
        let configured_at = self.log.configured_at();
        // The server is being removed if the previous configuration let it campaign, and the latest
        // one is not committed yet.
        let is_removal_uncommitted = || {
            let (_, previous) = self.log.configuration_at(configured_at.previous());
            configured_at > self.commit_index && is_eligible(previous)
        };
        self.recovery.is_none()
            && (is_eligible(self.log.configuration()) || is_removal_uncommitted())
    }

    /// Starts to lead the current term after winning its election, and appends a no-op. Committing
    /// the no-op also commits the entries that earlier terms left (sections 5.4.2 and 8).
    pub(super) fn become_leader(&mut self, context: &mut Context<'_>) {
        let Role::Candidate(campaign) = &self.role else {
            panic!("invariant: only candidates win");
        };
        let no_commit_before = self.end_of_deposed_lease(campaign, context.now);

        // Choose how long to wait before transferring leadership to a voter with a higher priority.
        // An election that was not forced means that a server has failed, perhaps that very voter.
        // So the wait is longer in that case.
        let backoff = match campaign.forced {
            Some(_) => self.options.timing.election_timeout_max,
            None => self.options.timing.priority_backoff(),
        };

        assert_eq!(self.voted_for, Some(self.id), "invariant: a candidate voted for itself");
        if is_on(Bug::NewLeaderDropsUncommitted) {
            self.log.truncate(self.commit_index.next());
            self.durable_index = self.durable_index.min(self.commit_index);
        }

        let last = self.log.last().index;
        self.role = Role::Leader(Leader {
            peers: Vec::new(),
            no_op_index: last.next(),
            heartbeat_due: context.now,
            round: Round(0),
            rounds: Default::default(),
            confirmed: (Round(0), context.now),
            reads: Default::default(),
            elected_at: context.now,
            no_commit_before,
            handover: None,
            last_round_without_lease: Round(0),
            priority_backoff_until: context.now + backoff,
            trial: None,
            disk: StallDetector::new(context.now),
            machine: StallDetector::new(context.now),
        });

        // Assume that each peer's log matches, so that proposals need not wait for a first reply.
        self.refresh_peers(context.now);
        if let Role::Leader(leader) = &mut self.role {
            for progress in &mut leader.peers {
                progress.become_replicate();
            }
        }

        self.report_role(RoleChangeReason::VotesWon, context);
        self.append_no_op(context);
        self.begin_round(context);
    }

    /// Returns the time until which the previous leader may still serve reads under its lease, or
    /// `None` if it cannot hold a lease any more. A leader that transfers leadership gives up its
    /// lease, but a leader that an operator deposes does not.
    fn end_of_deposed_lease(&self, campaign: &Campaign, now: Time) -> Option<Time> {
        if is_on(Bug::ForcedElectionsBreakLeases) {
            return None;
        }
        // `early` means that some voter voted before its promise to that leader had expired.
        let broke_promise = campaign.early && campaign.forced == Some(ForcedBy::Operator);
        if !broke_promise || !self.options.leases {
            return None;
        }

        // A lease is shorter than the minimum election timeout, so waiting for that timeout
        // outlasts it. Add a ninth in case this server's clock runs fast: 150 ms become 167 ms.
        let wait = self.options.timing.election_timeout_min.saturating_mul(10) / 9;
        Some(now + wait)
    }

    fn report_role(&self, why: RoleChangeReason, context: &mut Context<'_>) {
        let role = self.role.kind();
        let term = self.current_term;
        let leader = self.leader();
        context.effects.push(Effect::Became { role, term, leader, why });
    }

    /// Sets the term and the vote, and emits the effect that makes them durable.
    pub(super) fn save_vote(
        &mut self,
        term: Term,
        voted_for: Option<ServerId>,
        context: &mut Context<'_>,
    ) {
        if is_on(Bug::VotesTwice) || is_on(Bug::PreVoteIsAVote) {
            self.voted_for = None;
        }
        let has_not_voted = term > self.current_term || self.voted_for.is_none();
        assert!(has_not_voted || self.voted_for == voted_for, "invariant: one vote a term");
        self.current_term = term;
        self.voted_for = voted_for;
        if is_on(Bug::OwnVoteNotSaved) && voted_for == Some(self.id) {
            return;
        }
        context.effects.push(Effect::SaveVote { term, voted_for });
    }

    /// Creates the state for a new election or pre-vote, with this server's own vote already
    /// counted.
    fn new_campaign(&self, forced: Option<ForcedBy>, context: &mut Context<'_>) -> Campaign {
        let heard_before = match &self.role {
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => Some(campaign.votes.len()),
            Role::Follower(_) | Role::Leader(_) => None,
        };
        let election_deadline = if context.now < self.fast_failover_until {
            self.fast_failover_deadline(context)
        } else {
            self.new_election_deadline(context)
        };
        Campaign {
            election_deadline,
            votes: vec![(self.id, true)],
            heard_before,
            forced,
            early: self.promise_broken_by(self.id, context.now).is_some(),
        }
    }
}

/// A timeout that outlasts any run. It stands for a timer that a deliberate bug (see
/// `jangada-museum`) forgets to set.
const A_WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
