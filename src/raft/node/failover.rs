//! Fast failover replaces a leader whose process has ended without waiting for an election timeout.
//! It is an addition to the paper.
//!
//! The followers start an election as soon as no lease can still be valid. The remaining voter with
//! the lowest ID goes first and each further one a little later, to avoid split votes. A working
//! leader is not deposed, because servers that still hear from it refuse to vote.
//!
//! The driver assumes that a process has exited if the process has closed its connection, and
//! nothing listens on its port afterwards. A wrong guess costs at most one election.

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
        let before = |voter: &ServerId| *voter < self.id && *voter != gone;
        let rank = self.log.configuration().voters().into_iter().filter(before).count() as u32;
        let may_campaign = self.may_campaign();

        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = follower.leader.as_mut().filter(|leader| leader.id == gone) else {
            return;
        };
        leader.gone = true;
        if !may_campaign {
            return;
        }

        // With leases, no election may start until this server's promise to the leader has expired.
        let earliest_start = if self.options.leases && self.options.check_quorum {
            self.promise.until.max(leader.heard_at + timing.election_timeout_min)
        } else {
            context.now
        };
        let earliest_start = earliest_start.max(context.now);

        // Rank 0 waits an eighth of a heartbeat interval, and each further rank a quarter more.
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

    /// How long this server has been trying to replace a leader whose process has ended: an upper
    /// bound on how long it takes to ask the others and receive their replies.
    pub(super) fn fast_failover_elapsed(&self, now: Time) -> Duration {
        let left = self.fast_failover_until.since(now);
        if left.is_zero() {
            Duration::ZERO
        } else {
            self.options.timing.election_timeout_min.saturating_sub(left)
        }
    }

    /// Lets another pre-candidate go first. After their leader's process has exited, servers that
    /// are far apart may ask for votes before they have heard from each other, which would split
    /// the votes. The server with the lowest ID continues; the others wait for about as long as it
    /// needs.
    pub(super) fn yield_to(&mut self, candidate: ServerId, context: &mut Context<'_>) {
        let fast_failover = context.now < self.fast_failover_until;
        if !fast_failover || candidate > self.id || !matches!(self.role, Role::PreCandidate(_)) {
            return;
        }
        let deadline =
            self.fast_failover_deadline(context) + self.fast_failover_elapsed(context.now);
        self.follow_nobody(RoleChangeReason::MadeWay(candidate), context);
        self.set_election_deadline(deadline);
    }

    /// Why a server whose election timer has fired gives up its leader.
    pub(super) fn timeout_reason(&self, now: Time) -> RoleChangeReason {
        let gone = match &self.role {
            Role::Follower(Follower { leader: Some(leader), .. }) => leader.gone,
            _ => now < self.fast_failover_until,
        };
        if gone { RoleChangeReason::LeaderEnded } else { RoleChangeReason::ElectionTimeout }
    }
}
