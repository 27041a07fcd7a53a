//! A server is a follower, a candidate or a leader (figure 4), or a pre-candidate while it asks for
//! pre-votes. Each role owns the state that only it needs, so that no state of an old role survives
//! a change.
//!
//! A *round* is a numbered heartbeat from the leader to all peers. A quorum's replies to a round
//! confirm that the leader still leads. They also give it a *lease*: a short time in which no other
//! leader can be elected, so that it may answer reads without another round. The lease relies on
//! each follower's *promise* to elect no other leader for the minimum election timeout.
//!
//! Each voter has a *priority*. A leader transfers leadership to a voter with a higher priority,
//! once that voter has passed a `Trial` of its speed.

use std::collections::VecDeque;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Serialize};

use crate::node::progress::Progress;
use crate::status::RoleKind;
use crate::{ForcedBy, HandoverReason, Index, Round, ServerId, Ticket, Time};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    Follower(Follower),
    /// Asks for pre-votes, without disturbing the other servers (thesis 9.6).
    PreCandidate(Campaign),
    Candidate(Campaign),
    Leader(Leader),
}

/// A follower's volatile state.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Follower {
    pub(crate) election_deadline: Time,
    /// The leader of this term, once it has been heard from.
    pub(crate) leader: Option<KnownLeader>,
}

/// What a follower knows of the leader of its term.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct KnownLeader {
    pub(crate) id: ServerId,
    /// When the leader was last heard from.
    pub(crate) heard_at: Time,
    /// Whether this server has learned, after `heard_at`, that the leader's process has exited.
    pub(crate) gone: bool,
    /// The latest round that was heard from the leader.
    pub(crate) round: Round,
    /// The log agrees with the leader's up to this index.
    pub(crate) matched: Index,
    /// Whether some entries up to `matched` are not on disk yet, so that the follower must reply
    /// again once they are.
    pub(crate) reply_pending: bool,
    /// Reads forwarded to the leader, with the time of the request, oldest first.
    pub(crate) reads: VecDeque<(Ticket, Time)>,
}

/// The volatile state of a candidate or pre-candidate.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Campaign {
    pub(crate) election_deadline: Time,
    /// Each voter that has replied so far, and whether it granted its vote. The candidate's own
    /// vote comes first.
    pub(crate) votes: Vec<(ServerId, bool)>,
    /// How many servers the candidate heard from in its previous election, including itself; `None`
    /// in its first election.
    pub(crate) heard_before: Option<usize>,
    /// Who told the server to start an election, if not its own timer.
    pub(crate) forced: Option<ForcedBy>,
    /// Whether some voter, maybe the candidate itself, voted before its promise to elect no other
    /// leader had expired. The previous leader may then still hold a lease.
    pub(crate) early: bool,
}

/// The volatile state of a leader, created after each election.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Leader {
    /// `next_index` and `match_index` (figure 2) of all other members, and of those that are being
    /// removed, sorted by ID.
    pub(crate) peers: Vec<Progress>,
    /// The index of the no-op that began the term. Until it is committed, the commit index does not
    /// advance, and no read is served.
    pub(crate) no_op_index: Index,
    pub(crate) heartbeat_due: Time,
    /// The latest round that has begun.
    pub(crate) round: Round,
    /// The rounds that no quorum has replied to yet, with their start times, oldest first; at most
    /// `MAX_PENDING_ROUNDS`.
    pub(crate) rounds: VecDeque<(Round, Time)>,
    /// The latest round that a quorum has replied to, and when it began. The leader steps down if
    /// this time gets too old (check-quorum). The time is therefore reset to the present after a
    /// period in which the leader could not expect replies, such as an aborted leadership transfer.
    pub(crate) confirmed: (Round, Time),
    /// Reads that wait for a round, oldest first.
    pub(crate) reads: VecDeque<PendingRead>,
    /// When this server became leader.
    pub(crate) elected_at: Time,
    /// Set if an operator forced this leader's election. Until this time, nothing is committed,
    /// because the previous leader may still serve reads under its lease.
    pub(crate) no_commit_before: Option<Time>,
    /// The leadership transfer in progress.
    pub(crate) handover: Option<Handover>,
    /// Only rounds after this one give a lease. The leader sets it to the current round whenever
    /// the replies so far no longer rule out another leader:
    ///
    /// - A leadership transfer is aborted, but its target may still start an election.
    /// - The timings change, so the followers' promises may end before the lease would.
    /// - The clock goes backwards, so the age of the rounds is unknown.
    pub(crate) last_round_without_lease: Round,
    /// Until this time, the leader does not transfer leadership because of priorities.
    pub(crate) priority_backoff_until: Time,
    /// The latest test of whether a server with a higher priority is fast enough to take over.
    pub(crate) trial: Option<Trial>,
    /// Detects whether the leader's own disk has stalled.
    pub(crate) disk: StallDetector,
    /// Detects whether the leader's own state machine has stalled.
    pub(crate) machine: StallDetector,
}

/// A read that waits for a quorum to confirm the leadership.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct PendingRead {
    pub(crate) ticket: Ticket,
    /// The server that forwarded the read; `None` for the leader's own clients.
    pub(crate) from: Option<ServerId>,
    /// The round to wait for, which began after the read.
    pub(crate) round: Round,
}

impl Role {
    pub(crate) fn kind(&self) -> RoleKind {
        match self {
            Role::Follower(_) => RoleKind::Follower,
            Role::PreCandidate(_) => RoleKind::PreCandidate,
            Role::Candidate(_) => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }
}

impl Leader {
    pub(crate) fn peer(&self, id: ServerId) -> Option<&Progress> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    pub(crate) fn peer_mut(&mut self, id: ServerId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Returns whether the target of a leadership transfer was told to start an election. From then
    /// on, the leader accepts no writes, because the target would fall behind. It also begins no
    /// new round, because servers that have received a later round do not vote for the target.
    pub(crate) fn has_sent_timeout_now(&self) -> bool {
        self.handover.is_some_and(|handover| handover.timeout_now_sent)
    }

    /// Returns whether some round has been waiting for a quorum's replies for longer than
    /// `timeout`.
    pub(crate) fn is_quorum_late(&self, timeout: Duration, now: Time) -> bool {
        self.rounds.front().is_some_and(|(_, began)| now.since(*began) > timeout)
    }

    /// The maximum number of rounds that wait for a quorum. With check-quorum, a leader steps down
    /// long before it has that many. Without check-quorum, the oldest rounds are dropped, which is
    /// safe because a later round confirms all earlier ones.
    pub(crate) const MAX_PENDING_ROUNDS: usize = 1024;
}

impl Campaign {
    /// Records a reply. A granted vote stays granted: a refusal may be a late reply to an earlier
    /// request.
    pub(crate) fn note_vote(&mut self, voter: ServerId, granted: bool) {
        if is_on(Bug::CountsAVoteTwice) {
            return self.votes.push((voter, granted));
        }
        match self.votes.iter_mut().find(|(id, _)| *id == voter) {
            Some((_, vote)) => *vote |= granted,
            None => self.votes.push((voter, granted)),
        }
    }

    /// Returns how many replies granted a vote. Only the configuration can tell whether they are a
    /// quorum.
    pub(crate) fn votes_granted(&self) -> usize {
        self.votes.iter().filter(|(_, granted)| *granted).count()
    }

    /// Returns whether `voter` granted its vote, or `None` if it has not replied.
    pub(crate) fn vote_of(&self, voter: ServerId) -> Option<bool> {
        self.votes.iter().find(|(id, _)| *id == voter).map(|(_, granted)| *granted)
    }
}

/// A leadership transfer in progress (thesis 3.10).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Handover {
    pub(crate) to: ServerId,
    pub(crate) why: HandoverReason,
    /// When the transfer is aborted.
    pub(crate) until: Time,
    /// Whether the leader has sent `TimeoutNow` to the target.
    pub(crate) timeout_now_sent: bool,
}

/// A test of whether a higher-priority server is fast enough to take over as leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    /// A no-op that was appended for the test. To pass, the tested server must store it, and it
    /// must be committed, before `until`.
    pub(crate) entry: Index,
    /// To pass, the server must also have applied the log up to this index. It is the leader's
    /// applied index from one round before the trial, because the peers' reports always lag a
    /// little.
    pub(crate) applied: Index,
    /// The end of the trial.
    pub(crate) until: Time,
}

/// Detects whether the disk or the state machine has stopped keeping up with the log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct StallDetector {
    /// The index that the component had reached when it last made progress.
    pub(crate) reached: Index,
    /// When the component last made progress, or last had nothing to do.
    since: Time,
}

impl StallDetector {
    pub(crate) fn new(now: Time) -> Self {
        Self { reached: Index(0), since: now }
    }

    /// Records that the component has `reached` this index and has work up to `goal`. Returns how
    /// long it has had work without making progress.
    pub(crate) fn stalled_for(&mut self, now: Time, reached: Index, goal: Index) -> Duration {
        let has_progressed = reached > self.reached;
        let is_idle = reached >= goal;
        let clock_went_backwards = now < self.since;
        if has_progressed || is_idle || clock_went_backwards {
            *self = Self { reached, since: now };
        }
        now.since(self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns for how many nanoseconds a component has stalled that has work up to index 9.
    fn stalled_for(detector: &mut StallDetector, now: u64, reached: u64) -> u128 {
        detector.stalled_for(Time::from_nanos(now), Index(reached), Index(9)).as_nanos()
    }

    #[test]
    fn a_slow_component_has_not_stalled() {
        let mut detector = StallDetector::new(Time::from_nanos(0));
        assert_eq!(stalled_for(&mut detector, 100, 1), 0);
        assert_eq!(stalled_for(&mut detector, 150, 1), 50);
    }

    #[test]
    fn a_stall_is_noticed_after_the_clock_went_backwards() {
        let mut detector = StallDetector::new(Time::from_nanos(1000));
        assert_eq!(stalled_for(&mut detector, 100, 0), 0);
        assert_eq!(stalled_for(&mut detector, 150, 0), 50);
    }
}
