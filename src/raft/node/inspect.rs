//! These methods of [`Node`] expose a server's state. They have three users:
//!
//! - the *driver*, which is the code that runs the node;
//! - the *black box*, which records a server's inputs for replay;
//! - the *explorer*, which searches all states of a small cluster.

use std::sync::Arc;

use easy_ext::ext;

use super::Node;
use super::progress::{Progress, ProgressState};
use super::role::{Role, StallDetector};
use crate::status::{PeerStatus, Status};
use crate::{
    Configuration, Index, Limits, Position, RoleKind, Round, ServerId, SnapshotMeta, Term, Time,
};

impl Node {
    /// The current role.
    pub fn role(&self) -> RoleKind {
        self.role.kind()
    }

    /// The latest term that this server has seen (`currentTerm` in figure 2).
    pub fn term(&self) -> Term {
        self.current_term
    }

    /// The highest index that this server knows to be committed (`commitIndex` in figure 2).
    pub fn commit_index(&self) -> Index {
        self.commit_index
    }

    /// The bounds on the server's work in progress.
    pub fn limits(&self) -> &Limits {
        &self.options.limits
    }

    /// The latest configuration in the log, committed or not.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Returns the metadata of a snapshot that ends with the entry at `index`, or `None` if the log
    /// no longer has that entry, or this server does not know the members at that point.
    pub fn snapshot_at(&self, index: Index) -> Option<SnapshotMeta> {
        let term = self.log.term_at(index)?;
        let (configured_at, configuration) = self.log.configuration_at(index);
        // `incoming` lists the voters. Only a server that has not learned the members yet has none.
        let are_members_known = !configuration.incoming().is_empty();
        if !are_members_known {
            return None;
        }
        Some(SnapshotMeta {
            last_included: Position::new(term, index),
            configuration: Configuration::clone(configuration),
            configured_at: *configured_at,
        })
    }

    /// Returns the size of the log between the end of the snapshot and `index`, as the number of
    /// entries and the number of payload bytes.
    pub fn log_since_snapshot(&self, index: Index) -> (u64, u64) {
        let included = self.snapshot.last_included.index;
        (index - included, self.log.bytes_between(included, index))
    }

    /// Returns the *live* peers, from which this leader has received a message within an election
    /// timeout. Returns no peers if this server is not the leader.
    fn live_peers(&self, now: Time) -> impl Iterator<Item = &Progress> {
        let timeout = self.options.timing.election_timeout_max;
        let peers = match &self.role {
            Role::Leader(leader) => &leader.peers[..],
            _ => &[],
        };
        peers.iter().filter(move |peer| peer.is_alive(now, timeout))
    }
}

/// Methods of [`Node`] for the other crates of the workspace. Not part of the public API.
#[ext(NodeInspectExt)]
impl Node {
    /// The payload bytes after `after`, up to and including `last`.
    pub fn bytes_between(&self, after: Index, last: Index) -> u64 {
        self.log.bytes_between(after, last)
    }

    /// Whether this peer counts towards committing entries: the leader has heard from it within an
    /// election timeout, and it is not recovering.
    pub fn counts_on(&self, server: ServerId, now: Time) -> bool {
        self.live_peers(now).any(|peer| peer.id == server && peer.counts_for_quorum())
    }

    /// Returns the payload bytes in this leader's log that `server` has not acknowledged. Returns 0
    /// if `server` is not a live peer.
    pub fn unacknowledged_bytes(&self, server: ServerId, now: Time) -> u64 {
        let Some(peer) = self.live_peers(now).find(|peer| peer.id == server) else { return 0 };
        let acknowledged = peer.match_index.max(self.log.base().index);
        self.log.bytes_between(acknowledged, self.log.last().index)
    }

    /// Whether a snapshot is being sent to any live peer for which `is_selected` returns true.
    pub fn sends_snapshot_to(&self, is_selected: impl Fn(ServerId) -> bool, now: Time) -> bool {
        self.live_peers(now).any(|peer| {
            matches!(peer.state, ProgressState::Snapshot { .. }) && is_selected(peer.id)
        })
    }

    /// Whether the leader has paused replication to any live peer for which `is_selected` returns
    /// true, because the peer needs a snapshot or has too many unacknowledged entries.
    pub fn withholds_log_from(&self, is_selected: impl Fn(ServerId) -> bool, now: Time) -> bool {
        let last = self.log.last().index;
        let limits = &self.options.limits;
        self.live_peers(now).any(|peer| {
            // Too many unacknowledged entries matter only if there is more to send.
            let saturated = peer.next_index <= last && peer.is_saturated(&self.log, limits);
            let needs_snapshot = matches!(peer.state, ProgressState::Snapshot { .. });
            is_selected(peer.id) && (saturated || needs_snapshot)
        })
    }

    /// The timings that the server runs with.
    pub fn timing(&self) -> crate::Timing {
        self.options.timing
    }

    /// The server's ID.
    pub fn id(&self) -> ServerId {
        self.id
    }

    /// The candidate that this server has voted for in the current term.
    pub fn voted_for(&self) -> Option<ServerId> {
        self.voted_for
    }

    /// The base of the log: the position just before its first entry.
    pub fn log_base(&self) -> Position {
        self.log.base()
    }

    /// The last entry of the log.
    pub fn last_log(&self) -> Position {
        self.log.last()
    }

    /// The term of the entry at `index`, which may be the base.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The terms of the entries after the base.
    pub fn log_terms(&self) -> impl Iterator<Item = Term> + '_ {
        let indexes = self.log.base().index.0 + 1..=self.log.last().index.0;
        indexes.filter_map(|index| self.log.term_at(Index(index)))
    }

    /// The configurations in the log, with the indexes of their entries; the first one applies at
    /// the base.
    pub fn log_configurations(&self) -> &[(Index, Arc<Configuration>)] {
        self.log.configurations()
    }

    /// What the snapshot on disk covers.
    pub fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Returns the index up to which all entries are on this server's disk.
    pub fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// The last index that the state machine has reported as applied.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Whether the server is recovering from the loss of its disk.
    pub fn is_recovering(&self) -> bool {
        self.recovery.is_some()
    }

    /// Normalizes the state after a step, so that the explorer treats equivalent states as equal.
    /// `before` is the state before that step.
    ///
    /// The explorer runs without check-quorum and with a stopped clock. This method resets the
    /// state that has no effect under those conditions: who forced an election, refused votes, and
    /// the order of votes. It also marks all peers as alive.
    ///
    /// Heartbeat rounds then matter only to reads. So a leader that has begun a round for which no
    /// read waits goes back to its previous round. Returns the last round that remains.
    pub fn normalize_for_exploration(&mut self, before: &Node) -> Round {
        let mut last_round = match &before.role {
            Role::Leader(leader) => leader.round,
            _ => Round(0),
        };

        match &mut self.role {
            Role::Follower(_) => {}
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => {
                campaign.votes.retain(|(_, granted)| *granted);
                campaign.votes.sort_unstable();
                campaign.heard_before = None;
                campaign.forced = None;
                campaign.early = false;
            }
            Role::Leader(leader) => {
                let now = Time::default();
                if let Some(read) = leader.reads.back() {
                    last_round = last_round.max(read.round);
                }
                leader.round = leader.round.min(last_round);
                leader.last_round_without_lease = Round(0);
                leader.rounds.retain(|(round, _)| *round <= last_round);
                leader.confirmed = (leader.confirmed.0.min(last_round), now);
                leader.disk = StallDetector::new(now);
                leader.machine = StallDetector::new(now);

                for peer in &mut leader.peers {
                    peer.heard_at = Some(now);
                    if let ProgressState::Replicate { in_flight } = &mut peer.state {
                        for sent in in_flight.iter_mut() {
                            sent.round = sent.round.min(last_round);
                        }
                    }
                    if peer.caught_up {
                        // `catching_up` holds the index that a future voter must reach next, and
                        // the start of its time limit. With a stopped clock, a peer that has caught
                        // up never misses that limit, so the index no longer matters.
                        peer.catching_up = peer.catching_up.map(|_| (Index(0), now));
                    }
                }
            }
        }
        last_round
    }
}

impl Node {
    /// A summary of the server's state.
    pub fn status(&self, now: Time) -> Status {
        let timeout = self.options.timing.election_timeout_max;
        let leader = match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
        };
        let peer_status = |peer: &Progress| PeerStatus {
            id: peer.id,
            next_index: peer.next_index,
            match_index: peer.match_index,
            fetched: match peer.state {
                ProgressState::Snapshot { have, .. } => Some(have),
                ProgressState::Probe { .. } | ProgressState::Replicate { .. } => None,
            },
            alive: peer.is_alive(now, timeout),
        };

        Status {
            id: self.id,
            role: self.role(),
            term: self.current_term,
            voted_for: self.voted_for,
            leader: self.leader(),
            last_log: self.log.last(),
            log_base: self.log.base().index,
            snapshot: self.snapshot.last_included.index,
            configuration: self.configuration().clone(),
            configured_at: self.log.configured_at(),
            recovering: self.recovery.is_some(),
            hands_over_to: leader.and_then(|leader| leader.handover).map(|handover| handover.to),
            no_commit_before: leader.and_then(|leader| leader.no_commit_before),
            durable_index: self.durable_index,
            commit_index: self.commit_index,
            deadline: self.deadline(),
            peers: leader
                .map_or_else(Vec::new, |leader| leader.peers.iter().map(peer_status).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        AppendEntriesReply, AppendOutcome, Input, Options, PersistentState, RequestVoteReply,
    };

    /// Otherwise a leader would take its free disk for a third one beside a full one, and not let
    /// the full one store the entry that it waits for.
    #[test]
    fn leader_does_not_count_on_a_recovering_peer() {
        let [first, second, third] = [1, 2, 3].map(ServerId);
        let now = Time::default();
        let term = Term(1);
        let founding = PersistentState::founding(Configuration::new([first, second, third]));
        let mut rng = || 0_u64;
        let mut leader = Node::new(first, Options::default(), founding, now, &mut rng);
        leader.step(now, Input::Campaign, &mut rng, &mut Vec::new());
        let mut receive = |from, message| {
            let input = Input::Message { from, message, entries: &[] };
            leader.step(now, input, &mut rng, &mut Vec::new());
        };
        let vote = RequestVoteReply { term, pre_vote: false, vote: Ok(()), early: false };
        receive(second, vote.into());
        for (from, recovering) in [(second, false), (third, true)] {
            let round = Round(1);
            let applied = Index(0);
            let outcome = AppendOutcome::Matched(Index(0));
            let reply = AppendEntriesReply { term, round, outcome, applied, recovering };
            receive(from, reply.into());
        }
        assert!(leader.counts_on(second, now) && !leader.counts_on(third, now));
    }
}
