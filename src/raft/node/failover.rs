//! When the leader's process has exited, *fast failover* elects a new leader without waiting for an
//! election timeout. It is an addition to the Raft paper.
//!
//! The old leader may hold a *lease*, a time in which it answers reads without asking the others.
//! The followers start an election as soon as that lease, if any, has expired. The
//! remaining voter with the lowest ID goes first and each further one a little later, to avoid
//! split votes. A working leader is not deposed, because servers that still hear from it refuse to
//! vote.
//!
//! The driver, which is the code that runs the node, reports the exit. It assumes that a process
//! has exited if the process has closed its connection, and nothing listens on its port afterwards.
//! A wrong guess costs at most one election.

use std::time::Duration;

use super::role::{Follower, Role};
use super::{Context, Node};
use crate::{RoleChangeReason, ServerId, Time};

impl Node {
    /// Handles a report that the process of `gone` has exited. If `gone` was the leader, a follower
    /// shortens its election timeout according to its rank among the remaining voters. A leader
    /// marks `gone` as unresponsive, and so does not transfer leadership to it.
    pub(super) fn on_peer_gone(&mut self, gone: ServerId, context: &mut Context<'_>) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer_mut(gone)
        {
            peer.heard_at = None;
        }

        // This server's rank is the number of remaining voters with a lower ID.
        let timing = &self.options.timing;
        let goes_earlier = |voter: &ServerId| *voter < self.id && *voter != gone;
        let rank =
            self.log.configuration().voters().into_iter().filter(goes_earlier).count() as u32;
        let may_campaign = self.may_campaign();

        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = follower.leader.as_mut().filter(|leader| leader.id == gone) else {
            return;
        };
        leader.gone = true;
        if !may_campaign {
            return;
        }

        // The report may be wrong, and the leader may still serve reads under its lease. That lease
        // relies on this server's promise to elect no other leader for the minimum election timeout
        // after the leader's last message. So with leases, wait until that promise has expired, and
        // any earlier one, which `self.promise` records.
        let earliest_start = if self.options.leases && self.options.check_quorum {
            self.promise.until.max(leader.heard_at + timing.election_timeout_min)
        } else {
            context.now
        };
        let earliest_start = earliest_start.max(context.now);

        // Stagger the starts: rank 0 waits 1/8 of a heartbeat interval, rank 1 waits 3/8, rank 2
        // waits 5/8, and so on.
        let own_start = earliest_start + timing.heartbeat.saturating_mul(1 + 2 * rank) / 8;
        follower.election_deadline = follower.election_deadline.min(own_start);
        self.fast_failover_until = earliest_start + timing.election_timeout_min;
    }

    /// Returns when to retry an election during fast failover: between 0.5 and 1.5 heartbeat
    /// intervals from now.
    pub(super) fn fast_failover_deadline(&self, context: &mut Context<'_>) -> Time {
        let heartbeat = self.options.timing.heartbeat;
        let nanos = u64::try_from(heartbeat.as_nanos()).unwrap_or(u64::MAX).max(1);
        context.now + heartbeat / 2 + Duration::from_nanos(context.rng.next_u64() % nanos)
    }

    /// Returns how long the current fast failover has been running, or zero if there is none.
    ///
    /// Callers add this to the short deadlines of a fast failover, so that distant servers have
    /// time to reply. A pre-vote request has been delivered in that time, so it indicates how slow
    /// the network is.
    pub(super) fn fast_failover_elapsed(&self, now: Time) -> Duration {
        // A fast failover lasts for the minimum election timeout, and only its end is stored. So
        // the elapsed time is that timeout minus the time that is left.
        let left = self.fast_failover_until.since(now);
        if left.is_zero() {
            Duration::ZERO
        } else {
            self.options.timing.election_timeout_min.saturating_sub(left)
        }
    }

    /// Abandons this server's own pre-vote in favour of `candidate`, if `candidate` has a lower ID
    /// and a fast failover is in progress.
    ///
    /// The staggered starts are not enough if the servers are far apart: several of them may
    /// request pre-votes before they receive each other's requests, which would split the votes. So
    /// only the server with the lowest ID continues. The others wait about as long as its election
    /// takes.
    pub(super) fn yield_to(&mut self, candidate: ServerId, context: &mut Context<'_>) {
        let is_fast_failover = context.now < self.fast_failover_until;
        let is_pre_candidate = matches!(self.role, Role::PreCandidate(_));
        if !is_fast_failover || !is_pre_candidate || candidate > self.id {
            return;
        }

        let deadline =
            self.fast_failover_deadline(context) + self.fast_failover_elapsed(context.now);
        self.follow_nobody(RoleChangeReason::MadeWay(candidate), context);
        self.set_election_deadline(deadline);
    }

    /// Returns the reason to report when the election timer fires: either the leader's process has
    /// exited, or this is an ordinary election timeout.
    pub(super) fn timeout_reason(&self, now: Time) -> RoleChangeReason {
        let is_leader_gone = match &self.role {
            Role::Follower(Follower { leader: Some(leader), .. }) => leader.gone,
            _ => now < self.fast_failover_until,
        };
        if is_leader_gone {
            RoleChangeReason::LeaderEnded
        } else {
            RoleChangeReason::ElectionTimeout
        }
    }
}
