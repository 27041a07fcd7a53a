//! A server that hears from no leader starts an election, and becomes the leader if a majority
//! votes for it (section 5.2 of the Raft paper). This module has both sides: requesting and
//! counting votes, and granting them to candidates whose log is up-to-date (section 5.4.1).
//!
//! Two rules from Ongaro's thesis keep a server that was cut off from deposing a working leader:
//!
//! - *Pre-vote* (thesis 9.6): before it increments its term, a *pre-candidate* asks whether it
//!   would win the election.
//! - *Leader stickiness* (thesis 4.2.3): a server that hears from a leader *promises* to elect no
//!   other for the minimum election timeout. That gives the leader a *lease*: a time in which it
//!   may answer reads without asking the other servers.
//!
//! A server is *recovering* if its disk was formatted, so that it has forgotten its votes. It
//! normally neither votes nor campaigns. The exception is the election that *bootstraps* a new
//! cluster, in which all disks are empty. `bootstrap.rs` has those rules.

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::bootstrap::NodeBootstrapExt;
use super::role::Role;
use super::{Context, Node};
use crate::{
    ForcedBy, Position, RequestVote, RequestVoteReply, RoleChangeReason, ServerId, VoteRefusal,
};

impl Node {
    /// Starts an election, because a follower has not heard from a leader or a candidate has not
    /// won in time (figure 2). A server that may not become a candidate only forgets its leader.
    pub(super) fn on_election_timeout(&mut self, context: &mut Context<'_>) {
        if matches!(self.role, Role::PreCandidate(_)) && self.may_bootstrap() {
            // A pre-candidate that wants to bootstrap the cluster waits for the replies of all
            // voters, but only until this timeout. Count again without the missing replies. If that
            // starts the real election, `may_bootstrap` becomes false, and nothing is left to do.
            self.count_votes(context);
            if !self.may_bootstrap() {
                return;
            }
        }

        let why = self.timeout_reason(context.now);
        // Bootstrapping takes a pre-vote even if that option is off. `None` means that neither an
        // operator nor a leader has forced this election.
        if self.may_bootstrap() || (self.options.pre_vote && self.may_campaign()) {
            self.become_pre_candidate(None, why, context);
        } else if self.may_campaign() {
            self.become_candidate(None, why, context);
        } else {
            if self.leader().is_some() || !matches!(self.role, Role::Follower(_)) {
                self.follow_nobody(why, context);
            }
            self.set_election_deadline(self.new_election_deadline(context));
        }
    }

    /// Starts an election at an operator's request.
    pub(super) fn on_campaign(&mut self, context: &mut Context<'_>) {
        if self.may_campaign() {
            self.become_candidate(Some(ForcedBy::Operator), RoleChangeReason::Forced, context);
        } else if self.may_bootstrap() && self.log.configuration().voters().len() == 1 {
            // Bootstrapping always takes a pre-vote, which the only voter wins at once.
            self.become_pre_candidate(None, RoleChangeReason::Forced, context);
        }
    }

    /// Requests the votes of all other voters. It also counts the votes at once, because this
    /// server's own may already be a majority.
    pub(super) fn request_votes(&mut self, context: &mut Context<'_>) {
        let (pre_vote, forced) = match &self.role {
            Role::PreCandidate(campaign) => (true, campaign.forced),
            Role::Candidate(campaign) => (false, campaign.forced),
            Role::Follower(_) | Role::Leader(_) => return,
        };
        let term = if pre_vote { self.current_term.next() } else { self.current_term };
        let request = RequestVote { term, last_log: self.log.last(), pre_vote, forced };
        for voter in self.log.configuration().voters() {
            if voter != self.id {
                context.send(voter, request);
            }
        }
        self.count_votes(context);
    }

    /// Handles a request for a vote or a pre-vote, as in figure 2. The figure's rule 1, which
    /// refuses candidates of earlier terms, is in `reject_stale`; rule 2 is in `reason_to_refuse`.
    ///
    /// Adopting the request's term makes this server forget its leader, so the caller computes two
    /// arguments beforehand:
    ///
    /// - `stickiness_refusal` is set if leader stickiness refuses the vote.
    /// - `breaks_promise` says whether a vote would break this server's promise to a leader.
    pub(super) fn on_request_vote(
        &mut self,
        from: ServerId,
        request: RequestVote,
        stickiness_refusal: Option<VoteRefusal>,
        breaks_promise: bool,
        context: &mut Context<'_>,
    ) {
        let vote = match self.reason_to_refuse(from, &request, stickiness_refusal) {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        };
        let granted = vote.is_ok();
        let pre_vote = request.pre_vote;
        let mut is_binding = granted && !pre_vote;
        if is_on(Bug::PreVoteIsAVote) {
            is_binding = granted;
        }

        // Only a real vote is recorded. A pre-vote does not bind this server to the candidate.
        if is_binding {
            self.vote_for(from, context);
            // A recovering server votes only to bootstrap the cluster, and then it has nothing to
            // recover.
            self.end_recovery(context);
        }
        if granted && pre_vote {
            // If this server is a pre-candidate too, it may step back to avoid a split vote.
            self.yield_to(from, context);
        }

        // A granted pre-vote carries the requested term: the candidate would ignore one that
        // carries this server's own term, which may be older (TRAPS 48 in `docs/traps.md`).
        let term = if granted && pre_vote { request.term } else { self.current_term };
        // An election forced by an operator overrides the promise. `early` warns the candidate that
        // the previous leader's lease may still be valid.
        let early = breaks_promise && granted && request.forced == Some(ForcedBy::Operator);
        context.send(from, RequestVoteReply { term, pre_vote, vote, early });
    }

    /// Returns why the vote is refused, if it is. A vote is granted to a candidate whose log is at
    /// least as up-to-date, if this server has voted for no other in this term.
    fn reason_to_refuse(
        &self,
        candidate: ServerId,
        request: &RequestVote,
        stickiness_refusal: Option<VoteRefusal>,
    ) -> Option<VoteRefusal> {
        if self.recovery.is_some() && !self.may_bootstrap_with(request) {
            // A recovering server refuses, but the reason matters. A candidate with an empty log
            // may be trying to bootstrap the cluster, and then ignores `Recovering` refusals. If
            // this server has entries, the cluster exists already. So reply with `LogBehind`, which
            // stops such a candidate.
            let empty = Position::default();
            let is_bootstrapped = request.last_log == empty && self.log.last() > empty;
            return Some(if is_bootstrapped {
                VoteRefusal::LogBehind
            } else {
                VoteRefusal::Recovering
            });
        }
        if stickiness_refusal.is_some() {
            return stickiness_refusal;
        }

        // The candidate's log must be at least as up-to-date as this server's (section 5.4.1).
        let mut is_behind = self.is_ahead_of(request.last_log);
        if is_on(Bug::VotesForAnyLog) {
            is_behind = false;
        }
        if is_behind {
            return Some(VoteRefusal::LogBehind);
        }

        // A pre-vote only has to be for a future term. A real vote goes to one candidate per term.
        if request.pre_vote {
            let is_stale = request.term <= self.current_term;
            return is_stale.then_some(VoteRefusal::StaleTerm);
        }
        if is_on(Bug::VotesTwice) {
            return None;
        }
        match self.voted_for {
            Some(voted_for) if voted_for != candidate => Some(VoteRefusal::AlreadyVoted(voted_for)),
            _ => None,
        }
    }

    /// Whether this server's log is more up-to-date than one that ends with `last_log` (section
    /// 5.4.1).
    fn is_ahead_of(&self, last_log: Position) -> bool {
        let own = self.log.last();
        if is_on(Bug::ComparesLengthFirst) {
            return (own.index, own.term) > (last_log.index, last_log.term);
        }
        own > last_log
    }

    /// Votes for the candidate in this term, and resets the election timer. A duplicate request
    /// does not reset the timer again.
    fn vote_for(&mut self, candidate: ServerId, context: &mut Context<'_>) {
        if self.voted_for == Some(candidate) {
            return;
        }
        self.save_vote(self.current_term, Some(candidate), context);
        if !matches!(self.role, Role::Follower(_)) {
            self.follow_nobody(RoleChangeReason::Voted(candidate), context);
        }
        self.set_election_deadline(self.new_election_deadline(context));
    }

    /// Records a vote or a refusal for the current campaign, and counts the votes.
    pub(super) fn on_request_vote_reply(
        &mut self,
        from: ServerId,
        reply: RequestVoteReply,
        context: &mut Context<'_>,
    ) {
        // A single refusal keeps this server from bootstrapping the cluster, because it suggests
        // that the cluster already exists. But a server that is waiting to join refuses with
        // `Recovering` even though its log is empty, so ignore that refusal.
        if self.may_bootstrap() && reply.vote == Err(VoteRefusal::Recovering) {
            return;
        }

        // Count only replies of the kind that this server is waiting for, and only grants for the
        // term that it requested.
        let term = self.current_term;
        let mut pre_vote = reply.pre_vote;
        if is_on(Bug::CountsPreVotes) && matches!(self.role, Role::Candidate(_)) {
            pre_vote = false;
        }
        let (campaign, mut requested_term) = match &mut self.role {
            Role::PreCandidate(campaign) if pre_vote => (campaign, term.next()),
            Role::Candidate(campaign) if !pre_vote => (campaign, term),
            _ => return,
        };
        if is_on(Bug::CountsVotesOfEarlierTerms) {
            requested_term = reply.term;
        }
        if reply.vote.is_ok() && reply.term != requested_term {
            return;
        }

        campaign.note_vote(from, reply.vote.is_ok());
        campaign.early |= reply.early;
        self.count_votes(context);
    }

    /// Counts the votes, and acts if the election is won. After losing, the candidate waits for a
    /// new leader or for its next election timeout.
    pub(super) fn count_votes(&mut self, context: &mut Context<'_>) {
        let (Role::PreCandidate(campaign) | Role::Candidate(campaign)) = &self.role else {
            return;
        };
        let configuration = self.log.configuration();
        let granted = |voter| campaign.vote_of(voter) == Some(true);
        let mut has_won = configuration.reached_by_quorum(granted);
        if is_on(Bug::CountsAVoteTwice) {
            has_won |= campaign.votes_granted() > configuration.voters().len() / 2;
        }
        if !has_won {
            return;
        }

        if matches!(self.role, Role::PreCandidate(_)) {
            self.on_pre_votes_won(context);
        } else {
            self.become_leader(context);
        }
    }

    /// Starts the real election, if this server is still eligible. A snapshot installed during the
    /// pre-vote may have removed this server, or shown that the cluster is already bootstrapped.
    fn on_pre_votes_won(&mut self, context: &mut Context<'_>) {
        let Role::PreCandidate(campaign) = &self.role else { return };
        let forced = campaign.forced;
        let is_eligible = if self.may_bootstrap() {
            // A majority is not enough to bootstrap, because another voter may have entries.
            self.is_unopposed(campaign, context.now)
        } else {
            self.may_campaign()
        };
        if is_eligible {
            // If this server is still recovering, the cluster is new, so it has nothing to recover.
            self.end_recovery(context);
            self.become_candidate(forced, RoleChangeReason::PreVotesWon, context);
        }
    }
}
