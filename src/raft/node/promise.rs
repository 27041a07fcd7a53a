//! A server that has heard from a leader promises to elect no other for the minimum election
//! timeout (leader stickiness, thesis 4.2.3). The leader's lease (thesis 6.4.1) relies on this
//! promise, so the promise still applies in a new term and after a restart.
//!
//! A server whose timeouts are shortened keeps the longer promise. The lease lasts for 90% of the
//! minimum election timeout, counted from the start of the latest heartbeat round that a quorum has
//! confirmed. A leader that transfers leadership has no lease.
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
    /// The leader. `None` if it is not known, because the promise is from before a restart, or if
    /// two leaders may rely on a promise at the same time.
    pub(super) to: Option<ServerId>,
    pub(super) until: Time,
}

impl Node {
    /// Returns a refusal if electing `candidate` would break a promise. That is so if this server
    /// is itself the leader, or has heard from another leader within the minimum election timeout,
    /// or may have done so before it restarted.
    pub(super) fn promise_broken_by(&self, candidate: ServerId, now: Time) -> Option<VoteRefusal> {
        match &self.role {
            _ if !self.options.check_quorum => None,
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
        Some(to.map_or(VoteRefusal::JustStarted, VoteRefusal::LeaderAlive))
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

    /// Returns a refusal if leader stickiness makes this server ignore a vote request altogether.
    /// That is so if another leader relies on this server's promise, and did not tell the candidate
    /// to start an election. An operator may override this.
    pub(super) fn stickiness_refusal(
        &self,
        candidate: ServerId,
        request: &RequestVote,
        now: Time,
    ) -> Option<VoteRefusal> {
        // A vote that was granted in this term stands; `voted_for` decides.
        if !request.pre_vote && request.term == self.current_term && self.voted_for.is_some() {
            return None;
        }

        // For a leadership transfer, find the round in which the leader sent `TimeoutNow`. All
        // other requests are decided here.
        let round = match request.forced {
            None => return self.promise_broken_by(candidate, now),
            Some(ForcedBy::Operator) => return None,
            // A leader of a later term that transfers leadership is not bound by the lease of
            // another.
            Some(ForcedBy::Leader(_)) if request.term > self.current_term.next() => return None,
            // This server learned of the term from others first, and has forgotten which rounds it
            // heard.
            Some(ForcedBy::Leader(_)) if request.term <= self.current_term => {
                return self.promise_broken_by(candidate, now);
            }
            Some(ForcedBy::Leader(round)) => round,
        };

        let (leader, latest) = match &self.role {
            Role::Leader(leader) => (self.id, leader.round),
            Role::Follower(Follower { leader: Some(leader), .. }) => (leader.id, leader.round),
            // This server may have heard a later round, but no longer knows.
            _ => return self.earlier_promise_broken_by(candidate, now),
        };

        // The request comes too late if the leader has resumed since that round, because it may
        // have a lease again.
        let has_resumed = self.options.check_quorum && latest > round;
        has_resumed.then_some(VoteRefusal::LeaderAlive(leader))
    }
}
