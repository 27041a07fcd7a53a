//! A server that has heard from a leader promises to elect no other for the minimum election
//! timeout (leader stickiness, thesis 4.2.3). The leader's lease (thesis 6.4.1) relies on this
//! promise, so the promise still applies in a new term and after a restart.
//!
//! While a leader holds its *lease*, it answers reads without contacting the other servers. The
//! lease lasts for 90% of the minimum election timeout, counted from the start of the latest
//! *round* (numbered heartbeat) that a quorum has replied to. A leader that transfers leadership
//! has no lease. If a follower's timeouts are shortened, it keeps the promise that it made under
//! the longer ones.
//!
//! Promises apply only if the option `check_quorum` is on, which enables leader stickiness.
//!
//! The promise to the current leader follows from the time when that leader was last heard from. A
//! `Promise` records only what is left of earlier promises.

use serde::{Deserialize, Serialize};

use super::Node;
use super::role::{Follower, Role};
use crate::{ForcedBy, RequestVote, ServerId, Time, VoteRefusal};

/// A promise to a leader that this server no longer follows, or that it made under earlier timings
/// or before a restart.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Promise {
    /// The leader that got the promise, and the only candidate that this server may vote for before
    /// `until`. `None` rules out every candidate. It is used after a restart, when the leader is
    /// not known, and if two leaders may rely on a promise at the same time.
    pub(super) to: Option<ServerId>,
    pub(super) until: Time,
}

impl Node {
    /// Returns a refusal if electing `candidate` would break a promise. That is so if this server
    /// is itself the leader, or has heard from another leader within the minimum election timeout,
    /// or may have done so before it restarted.
    pub(super) fn promise_broken_by(&self, candidate: ServerId, now: Time) -> Option<VoteRefusal> {
        if !self.options.check_quorum {
            return None;
        }
        match &self.role {
            Role::Leader(_) if candidate != self.id => Some(VoteRefusal::LeaderAlive(self.id)),
            // Without leases, nothing relies on the promise to a leader whose process is gone.
            Role::Follower(Follower { leader: Some(leader), .. })
                if leader.id != candidate
                    && (!leader.gone || self.options.leases)
                    && now.since(leader.heard_at) < self.options.timing.election_timeout_min =>
            {
                Some(VoteRefusal::LeaderAlive(leader.id))
            }
            _ => self.earlier_promise_broken_by(candidate, now),
        }
    }

    /// Returns a refusal if electing `candidate` would break a promise to a leader that this server
    /// no longer follows, or a promise made under earlier timings.
    pub(super) fn earlier_promise_broken_by(
        &self,
        candidate: ServerId,
        now: Time,
    ) -> Option<VoteRefusal> {
        let Promise { to, until } = self.promise;
        let is_binding = self.options.check_quorum && now < until && to != Some(candidate);
        if !is_binding {
            return None;
        }
        match to {
            Some(leader) => Some(VoteRefusal::LeaderAlive(leader)),
            None => Some(VoteRefusal::JustStarted),
        }
    }

    /// Records the promise to the current leader, before this server forgets that leader or changes
    /// its timings. An earlier promise to another leader still applies: until both promises have
    /// expired, this server elects neither leader.
    pub(super) fn record_promise(&mut self, now: Time) {
        if let Role::Follower(Follower { leader: Some(leader), .. }) = &self.role
            && self.options.check_quorum
            && (!leader.gone || self.options.leases)
        {
            let until = leader.heard_at + self.options.timing.election_timeout_min;
            let earlier = self.promise;
            let is_only_promise = now >= earlier.until || earlier.to == Some(leader.id);
            let to = is_only_promise.then_some(leader.id);
            self.promise = Promise { to, until: until.max(earlier.until) };
        }
    }

    /// Returns a refusal if leader stickiness makes this server reject a vote request, without even
    /// adopting its term. The answer depends on who has started the election:
    ///
    /// - If the candidate did so by itself, this server's promises apply.
    /// - If an operator did, the promises are overridden.
    /// - If a leader did, to transfer its leadership, that leader has released this server from its
    ///   promise. The release is void if the leader has since aborted the transfer.
    pub(super) fn stickiness_refusal(
        &self,
        candidate: ServerId,
        request: &RequestVote,
        now: Time,
    ) -> Option<VoteRefusal> {
        // If this server has already voted in the request's term, stickiness no longer matters. The
        // usual rule applies: repeat the vote for the same candidate, and refuse any other.
        if !request.pre_vote && request.term == self.current_term && self.voted_for.is_some() {
            return None;
        }

        // In a transfer, the leader of term T tells the candidate to start an election. The
        // candidate's request is for term T + 1, and names the leader's latest round. That round is
        // meaningful only to a server that is in term T itself. All other cases return here.
        let transfer_round = match request.forced {
            None => return self.promise_broken_by(candidate, now),
            Some(ForcedBy::Operator) => return None,
            // This server is in a term before T. So the leader that got this server's promise has
            // already been replaced, and its lease does not block the transfer.
            Some(ForcedBy::Leader(_)) if request.term > self.current_term.next() => return None,
            // This server has already left term T, because of another message. It then forgot the
            // old leader's rounds and cannot compare them, so treat the request like any other.
            Some(ForcedBy::Leader(_)) if request.term <= self.current_term => {
                return self.promise_broken_by(candidate, now);
            }
            Some(ForcedBy::Leader(round)) => round,
        };

        let (leader_id, latest_round) = match &self.role {
            Role::Leader(leader) => (self.id, leader.round),
            Role::Follower(Follower { leader: Some(leader), .. }) => (leader.id, leader.round),
            // This server has forgotten its leader, and may have received a later round before
            // that. So its recorded promise still applies.
            _ => return self.earlier_promise_broken_by(candidate, now),
        };

        // A leader begins no rounds during a transfer, so a later round shows that it has aborted
        // the transfer and resumed. It may hold a lease again, so refuse the request.
        let has_resumed = self.options.check_quorum && latest_round > transfer_round;
        has_resumed.then_some(VoteRefusal::LeaderAlive(leader_id))
    }
}
