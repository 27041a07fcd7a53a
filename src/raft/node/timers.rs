//! A server has one timer, whose meaning depends on its role. Followers and candidates start an
//! election when it fires (sections 5.2 and 5.6). A leader sends heartbeats, or steps down if no
//! quorum has replied (check-quorum, thesis 6.2).
//!
//! A *round* is a numbered heartbeat to all peers. A follower that receives one *promises* to elect
//! no other leader for the minimum election timeout, and the leader's read *lease* relies on those
//! promises. Both must stay safe when the timings change or the clock goes backwards.
//!
//! *Fast failover* is a period in which a server retries failed elections quickly. It begins when
//! the server finds that the leader's process has exited, and lasts for the minimum election
//! timeout.
//!
//! Code under `is_on(Bug::..)` is a deliberate bug, which tests enable to show that they detect it.

use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::{Context, Node, RandomSource};
use crate::node::role::{Campaign, Follower, Leader, Role};
use crate::{RoleChangeReason, Time, Timing};

impl Node {
    /// Returns the time at which the server next needs an
    /// [`Input::Deadline`](crate::Input::Deadline).
    pub fn deadline(&self) -> Time {
        match &self.role {
            Role::Follower(follower) => follower.election_deadline,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.election_deadline,
            Role::Leader(leader) => {
                // A leader has up to four deadlines, and the earliest one counts.
                let mut earliest = leader.heartbeat_due.min(self.check_quorum_deadline(leader));
                if let Some(handover) = &leader.handover {
                    earliest = earliest.min(handover.until);
                }
                if let Some(commits_resume_at) = leader.no_commit_before {
                    earliest = earliest.min(commits_resume_at);
                }
                earliest
            }
        }
    }

    /// Handles the timer. Does nothing if the deadline has not been reached yet.
    pub(super) fn on_deadline(&mut self, context: &mut Context<'_>) {
        if context.now < self.deadline() {
            return;
        }
        match &self.role {
            Role::Leader(leader) if context.now >= self.check_quorum_deadline(leader) => {
                self.follow_nobody(RoleChangeReason::QuorumLost, context);
            }
            Role::Leader(Leader { handover: Some(handover), .. })
                if context.now >= handover.until =>
            {
                self.abort_handover(context);
            }
            Role::Leader(Leader { no_commit_before: Some(commits_resume_at), .. })
                if context.now >= *commits_resume_at =>
            {
                // Commits were on hold until the lease of a deposed leader had expired.
                self.advance_commit(context);
            }
            Role::Leader(_) => {
                self.begin_round(context);
                self.advance_membership_change(context);
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                self.on_election_timeout(context);
            }
        }
    }

    /// Sets the election timer, which every role but the leader has.
    pub(super) fn set_election_deadline(&mut self, deadline: Time) {
        match &mut self.role {
            Role::Follower(Follower { election_deadline, .. })
            | Role::PreCandidate(Campaign { election_deadline, .. })
            | Role::Candidate(Campaign { election_deadline, .. }) => *election_deadline = deadline,
            Role::Leader(_) => {}
        }
    }

    /// Returns a new random election deadline. A candidate votes for itself, so the deadline is
    /// never earlier than the end of the server's promise to a leader (`promise.rs`). That promise
    /// may outlast the timeout if it was made under longer timings.
    pub(super) fn new_election_deadline(&self, context: &mut Context<'_>) -> Time {
        let timeout = random_election_timeout(&self.options.timing, context.rng);
        self.promise.until.max(context.now + timeout)
    }

    /// Returns when the leader steps down unless a quorum confirms another heartbeat round. There
    /// is no such deadline once it has sent `TimeoutNow` to transfer leadership, because it then
    /// begins no rounds.
    pub(super) fn check_quorum_deadline(&self, leader: &Leader) -> Time {
        let mut expects_replies = !leader.has_sent_timeout_now();
        if is_on(Bug::NoCheckQuorum) {
            expects_replies = false;
        }
        let timeout = if self.options.check_quorum && expects_replies {
            self.options.timing.election_timeout_max
        } else {
            Duration::MAX
        };
        let (_, confirmed_at) = leader.confirmed;
        confirmed_at + timeout
    }

    /// Switches to new timings, and adjusts the running timers to them.
    pub(super) fn set_timing(&mut self, timing: Timing, context: &mut Context<'_>) {
        // The leader may not know the new timings yet, so its lease may still rely on this server's
        // promise under the old timings. Record that promise first.
        if self.options.leases {
            self.record_promise(context.now);
        }
        self.options.timing = timing;
        self.fast_failover_until =
            self.fast_failover_until.min(context.now + timing.election_timeout_min);
        self.set_election_deadline(self.new_election_deadline(context));

        let Role::Leader(leader) = &mut self.role else { return };
        leader.heartbeat_due = leader.heartbeat_due.min(context.now + timing.heartbeat);
        // The followers' promises so far were made under the old timings, and may end before a
        // lease under the new timings would. So the rounds so far give no lease.
        leader.last_round_without_lease = leader.round;
        // `confirmed.1` is the time from which the check-quorum timeout counts. Restart it, so that
        // a shorter timeout does not make the leader step down at once.
        leader.confirmed.1 = context.now;
        leader.priority_backoff_until =
            leader.priority_backoff_until.min(context.now + timing.priority_backoff());
    }

    /// Prevents a clock that went backwards from delaying any timer. Clocks should be monotonic.
    /// But if one jumps back by an hour, for example, all stored deadlines are suddenly an hour
    /// away. For that hour, a leader would send no heartbeats and still trust its lease, and a
    /// follower would start no election.
    pub(super) fn clamp_timers(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let timing = self.options.timing;
        if now >= self.latest_time {
            self.latest_time = now;
            return;
        }

        // The clock went backwards. Shorten the promise and fast failover to their usual maximum.
        self.promise.until = self.promise.until.min(now + timing.election_timeout_min);
        self.fast_failover_until = self.fast_failover_until.min(now + timing.election_timeout_min);

        // The jump is harmless if the next deadline is no further away than it normally can be.
        // In that case, leave the role's timers alone.
        let longest_wait = match self.role {
            Role::Leader(_) => timing.heartbeat,
            _ => timing.election_timeout_max,
        };
        if is_on(Bug::NoTimerAfterSteppingDown) {
            return;
        }
        if self.deadline() <= now + longest_wait {
            return;
        }

        // Restart the timers, and move timestamps that now lie in the future back to the present.
        self.set_election_deadline(self.new_election_deadline(context));
        match &mut self.role {
            Role::Follower(Follower { leader: Some(leader), .. }) => {
                leader.heard_at = now.min(leader.heard_at);
                for (_, asked_at) in &mut leader.reads {
                    *asked_at = now.min(*asked_at);
                }
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(leader) => clamp_leader_timers(leader, now, &timing),
        }
    }
}

/// Restarts a leader's timers after the clock went backwards, and moves its timestamps that lie in
/// the future back to `now`.
fn clamp_leader_timers(leader: &mut Leader, now: Time, timing: &Timing) {
    leader.heartbeat_due = now;
    // The leader no longer knows how long ago a round began, so the rounds so far give
    // it no lease (TRAPS 25 in `docs/traps.md`).
    leader.last_round_without_lease = leader.round;
    leader.elected_at = now.min(leader.elected_at);
    leader.priority_backoff_until = now.min(leader.priority_backoff_until);
    // A speed test of a possible successor cannot be timed any more, so cancel it.
    leader.trial = None;
    // It is unknown how much of a deposed leader's lease is left, so begin that wait again.
    if let Some(commits_resume_at) = &mut leader.no_commit_before {
        *commits_resume_at = now + timing.election_timeout_max;
    }
    // Let a leadership transfer time out at once.
    if let Some(handover) = &mut leader.handover {
        handover.until = now;
    }

    for peer in &mut leader.peers {
        peer.heard_at = peer.heard_at.map(|at| now.min(at));
        peer.removal_notice_until = peer.removal_notice_until.map(|_| now);
        peer.catching_up = peer.catching_up.map(|(goal, _)| (goal, now));
    }
    leader.confirmed.1 = now.min(leader.confirmed.1);
    for (_, began) in &mut leader.rounds {
        *began = now.min(*began);
    }
}

/// Returns a random election timeout between the minimum and the maximum, both included (section
/// 5.2).
pub(super) fn random_election_timeout(timing: &Timing, rng: &mut dyn RandomSource) -> Duration {
    let min = timing.election_timeout_min;
    let max = timing.election_timeout_max;
    let width = u64::try_from(max.saturating_sub(min).as_nanos()).unwrap_or(u64::MAX - 1);
    if is_on(Bug::TimersDrawnAlike) {
        return min;
    }
    min + Duration::from_nanos(rng.next_u64() % (width + 1))
}
