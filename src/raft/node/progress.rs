//! A leader keeps a [`Progress`] for each peer. It records how much of the log the peer has
//! (`nextIndex` and `matchIndex` of figure 2), and limits how much may be in flight to it.
//!
//! Messages belong to numbered heartbeat *rounds*, and a reply names the latest round that the peer
//! has seen. An *incarnation* of a peer lasts until its disk is lost or rolled back, and `life`
//! identifies it (`rejoin.rs`).

use std::collections::VecDeque;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Serialize};

use crate::log::Log;
use crate::{
    AppendEntriesReply, AppendOutcome, Fetched, Index, Limits, Position, Round, ServerId, Ticket,
    Time,
};

/// The minimum send window: this many payload bytes may always be in flight to a peer. It fits two
/// messages with a 256 KiB upload chunk each. On a slow link, heartbeats may be queued behind that
/// data for longer than an election timeout (`busy_links.rs`).
pub(super) const MIN_WINDOW_BYTES: u64 = 640 << 10;

/// The leader's view of one peer. Always `match_index < next_index`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) id: ServerId,
    /// The next entry to send. Initially the one after the leader's last.
    pub(crate) next_index: Index,
    /// All entries up to this index are on the peer's disk. Starts at 0, and decreases only if the
    /// disk loses some of them.
    pub(crate) match_index: Index,
    /// The leader's round when `match_index` last increased. The peer replied to any later round
    /// after it had acknowledged these entries.
    pub(crate) matched_round: Round,
    /// The latest heartbeat round that the peer has replied to.
    pub(crate) round: Round,
    /// The last index that the peer's state machine has applied.
    pub(crate) applied: Index,
    /// When the peer was last heard from in this term; `None` if never, or if its process has ended
    /// since.
    pub(crate) heard_at: Option<Time>,
    pub(crate) quorum_status: QuorumStatus,
    /// The index that a future voter must reach in the current catch-up round, and when the round
    /// began (thesis 4.2.1); `None` for other peers.
    pub(crate) catching_up: Option<(Index, Time)>,
    /// Whether the latest catch-up round was fast enough.
    pub(crate) caught_up: bool,
    /// Set if the peer was removed. Until this time, the leader keeps replicating to it, so that it
    /// learns of its removal.
    pub(crate) removal_notice_until: Option<Time>,
    /// The payload bytes that may be in flight to the peer.
    pub(crate) window: u64,
    pub(crate) state: ProgressState,
}

/// Whether a peer's replies count towards a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum QuorumStatus {
    Counted,
    /// The peer does not know what it voted for or acknowledged before its disk was formatted: it
    /// does not count.
    Suspended,
    /// The peer is recovering, and was assigned this entry. It counts once the entry is committed
    /// and on its disk.
    Recovering {
        life: Ticket,
        entry: Position,
    },
    /// The peer counts again. A late request of this incarnation changes nothing.
    Recovered {
        life: Ticket,
    },
}

/// How entries are sent to a peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum ProgressState {
    /// The leader does not know where the logs match, and sends one message at a time.
    Probe {
        /// A message is in flight. If it is lost, the reply to a heartbeat takes its place.
        waiting: bool,
    },
    /// The logs agree before `next_index`, or are assumed to: messages are pipelined.
    Replicate {
        /// The messages with entries that may still be on their way, oldest first.
        in_flight: VecDeque<InFlight>,
    },
    /// The peer lacks entries that the log no longer has, and is offered the snapshot that ends
    /// with `last_included`.
    Snapshot {
        last_included: Position,
        /// How much of the snapshot the peer has.
        have: Fetched,
    },
}

/// A message with entries that may still be on its way to a peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct InFlight {
    pub(crate) last: Index,
    pub(crate) payload_bytes: u64,
    /// The leader's latest round when the message was sent.
    pub(crate) round: Round,
}

impl Progress {
    /// Creates the progress of a peer that the leader knows nothing about yet. `last` is the
    /// leader's last log index.
    pub(crate) fn new(id: ServerId, last: Index) -> Self {
        Self {
            id,
            next_index: last.next(),
            match_index: Index(0),
            matched_round: Round(0),
            round: Round(0),
            applied: Index(0),
            heard_at: None,
            quorum_status: QuorumStatus::Counted,
            catching_up: None,
            caught_up: false,
            removal_notice_until: None,
            window: MIN_WINDOW_BYTES,
            state: ProgressState::Probe { waiting: false },
        }
    }

    /// Assumes that the peer's log equals the leader's until the peer disagrees. Otherwise,
    /// proposals right after an election would wait a round trip for the reply to the no-op, and
    /// nothing could be committed in that time.
    pub(crate) fn become_replicate(&mut self) {
        self.state = ProgressState::Replicate { in_flight: VecDeque::new() };
    }

    /// Records that the peer's log agrees up to `index`. Returns whether `match_index` has
    /// increased.
    pub(crate) fn on_matched(&mut self, index: Index) -> bool {
        let advanced = index > self.match_index;
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(index.next());
        match &mut self.state {
            // A match before the end of the offered snapshot does not make the snapshot
            // unnecessary.
            ProgressState::Snapshot { last_included, .. } if index < last_included.index => {}
            // The peer has `prev_log`, even if not on disk yet: nothing needs to be resent.
            ProgressState::Probe { .. } | ProgressState::Snapshot { .. } => {
                self.state = ProgressState::Replicate { in_flight: VecDeque::new() }
            }
            ProgressState::Replicate { in_flight } => {
                while in_flight.front().is_some_and(|sent| sent.last <= self.match_index) {
                    in_flight.pop_front();
                }
            }
        }
        advanced
    }

    /// Moves `next_index` back after the peer has rejected a message whose previous entry is
    /// `prev`. The logs may agree up to `agreed`. A stale rejection is ignored.
    pub(crate) fn on_rejected(&mut self, prev: Index, agreed: Index) {
        if is_on(Bug::LostEntriesStayLost) && matches!(self.state, ProgressState::Replicate { .. })
        {
            return;
        }
        if is_on(Bug::ManyConflictsLivelock) && self.next_index - agreed > 50 {
            return;
        }
        let is_current = match self.state {
            ProgressState::Probe { .. } => prev == self.next_index.previous(),
            ProgressState::Replicate { .. } => prev > self.match_index && prev < self.next_index,
            ProgressState::Snapshot { .. } => false,
        };
        if is_current {
            let next = agreed.max(self.match_index).next();
            // A peer that rejects an entry that it acknowledged may have lost it. It is probed
            // again with the next heartbeat, not immediately in an endless loop.
            self.state = ProgressState::Probe { waiting: next == self.next_index };
            self.next_index = next;
        }
    }

    /// The payload bytes that may still be on their way to the peer.
    pub(crate) fn bytes_in_flight(&self) -> u64 {
        match &self.state {
            ProgressState::Replicate { in_flight } => {
                in_flight.iter().map(|sent| sent.payload_bytes).sum()
            }
            ProgressState::Probe { .. } | ProgressState::Snapshot { .. } => 0,
        }
    }

    /// Adjusts the send window after a reply. `before` is the number of bytes that were in flight
    /// before the reply.
    ///
    /// The leader may send twice as many bytes as have just arrived. If a quorum replies `late`,
    /// the window drops to its minimum: heartbeats are queued behind entries, so on a slow link a
    /// leader would be deposed by its own writes. Only recent arrivals count, because neither disk
    /// writes nor old arrivals show how fast the link is now.
    pub(crate) fn adjust_window(&mut self, before: u64, late: bool) {
        let arrived = before.saturating_sub(self.bytes_in_flight());
        self.window = if late {
            MIN_WINDOW_BYTES
        } else {
            MIN_WINDOW_BYTES.max(self.window / 2).max(before + arrived)
        };
    }

    /// Whether another message with this many payload bytes may be sent to the peer. A message that
    /// is larger than the window is sent when nothing else is in flight.
    pub(crate) fn has_room(&self, bytes: u64, log: &Log, limits: &Limits) -> bool {
        match &self.state {
            ProgressState::Probe { waiting } => !waiting,
            ProgressState::Replicate { in_flight } => {
                let on_the_way = self.bytes_in_flight();
                in_flight.len() < limits.window_messages
                    && !self.is_saturated(log, limits)
                    && (on_the_way == 0 || on_the_way + bytes <= self.window)
            }
            ProgressState::Snapshot { .. } => false,
        }
    }

    /// Whether the peer must acknowledge entries before the leader sends more. This bounds the
    /// memory of a peer whose disk is full, which has to buffer the entries.
    pub(crate) fn is_saturated(&self, log: &Log, limits: &Limits) -> bool {
        let unacknowledged = match self.heard_at {
            // The size of what was compacted is not known.
            Some(_) if self.match_index < log.base().index => return true,
            Some(_) => log.bytes_between(self.match_index, self.next_index.previous()),
            // A new leader assumes that the peer has its log.
            None => self.bytes_in_flight(),
        };
        unacknowledged >= limits.window_bytes
    }

    /// Records that a message with entries has been sent.
    pub(crate) fn on_sent(&mut self, sent: InFlight) {
        match &mut self.state {
            ProgressState::Probe { waiting } => *waiting = true,
            ProgressState::Replicate { in_flight } => {
                in_flight.push_back(sent);
                self.next_index = sent.last.next();
            }
            ProgressState::Snapshot { .. } => {}
        }
    }

    /// Without pipelining, records a message that starts at `next_index` and so supersedes the one
    /// in flight. Returns `false` if the message would add nothing, and need not be sent.
    pub(crate) fn supersede_in_flight(&mut self, sent: InFlight) -> bool {
        let is_needed = match &self.state {
            ProgressState::Probe { waiting } => !waiting,
            ProgressState::Replicate { in_flight } => {
                in_flight.back().is_none_or(|it| it.last < sent.last)
            }
            ProgressState::Snapshot { .. } => false,
        };
        if is_needed {
            self.state = ProgressState::Replicate { in_flight: VecDeque::from([sent]) };
        }
        is_needed
    }

    /// Gives up on a message that has had no reply for a whole heartbeat interval before this
    /// `round`, so that it is sent again. Returns whether there was one.
    pub(crate) fn expire_in_flight(&mut self, round: Round) -> bool {
        let ProgressState::Replicate { in_flight } = &mut self.state else { return false };
        let before = in_flight.len();
        in_flight.retain(|sent| sent.round.0 + 1 >= round.0);
        in_flight.len() < before
    }

    /// Switches to the snapshot, because the log no longer has the entries that the peer lacks.
    pub(crate) fn become_snapshot(&mut self, last_included: Position) {
        let is_offered = matches!(self.state, ProgressState::Snapshot { last_included: offered, .. }
            if offered == last_included);
        if !is_offered {
            self.state = ProgressState::Snapshot { last_included, have: Fetched::default() };
        }
    }

    /// Starts over with a peer that has lost its log.
    pub(crate) fn reset(&mut self, last: Index) {
        self.match_index = Index(0);
        self.next_index = last.next();
        self.applied = Index(0);
        self.caught_up = false;
        self.state = ProgressState::Probe { waiting: false };
    }

    /// Returns to sending entries if the log has those that the peer lacks after all.
    pub(crate) fn cancel_snapshot(&mut self) {
        if matches!(self.state, ProgressState::Snapshot { .. }) {
            self.state = ProgressState::Probe { waiting: false };
        }
    }

    /// Updates what is known of the peer from a reply. `last` is the leader's last entry.
    pub(crate) fn on_reply(
        &mut self,
        reply: &AppendEntriesReply,
        last: Index,
        committed: Index,
        now: Time,
    ) {
        self.heard_at = Some(now);
        if let ProgressState::Replicate { in_flight } = &mut self.state {
            // Messages sent before this round have arrived or are lost, so they are not in flight.
            // A peer with a full disk holds their entries in memory, and cannot acknowledge them.
            in_flight.retain(|sent| sent.round >= reply.round);
        }

        // Track the peer's recovery, which decides whether its replies count towards a quorum.
        let matched = match reply.outcome {
            AppendOutcome::Matched(index) => Some(index),
            AppendOutcome::Rejected { .. } => None,
        };
        match (reply.recovering, self.quorum_status) {
            (true, _) if self.counts_for_quorum() => self.quorum_status = QuorumStatus::Suspended,
            // The peer has its recovery entry, which no earlier incarnation can have. A recovering
            // server waits for the commit by itself, but one whose disk was rolled back does not
            // know that it should, so the leader checks the commit too.
            (false, QuorumStatus::Recovering { life, entry })
                if matched >= Some(entry.index) && committed >= entry.index =>
            {
                self.quorum_status = QuorumStatus::Recovered { life };
            }
            // This reply may predate the formatting of the peer's disk, and the peer's replies
            // since then were not counted. Probe its log again.
            (false, QuorumStatus::Suspended) => {
                self.reset(last);
                self.quorum_status = QuorumStatus::Counted;
            }
            // Either nothing has changed, or the peer does not have its recovery entry yet. Until
            // it does, its replies do not count: they may be from an earlier incarnation.
            _ => {}
        }

        self.applied = self.applied.max(reply.applied);
    }

    /// Records that the peer has replied to this heartbeat round. Returns whether the round is
    /// newer than its previous one, and the peer counts towards a quorum.
    pub(crate) fn on_round_answered(&mut self, round: Round) -> bool {
        let counts = self.counts_for_quorum() && round > self.round;
        if counts {
            self.round = round;
        }
        counts
    }

    /// All entries up to this index are on the disk of a peer that counts towards a quorum.
    pub(crate) fn acknowledged(&self) -> Index {
        if is_on(Bug::CountsRecoveringServers) {
            return self.match_index;
        }
        if self.counts_for_quorum() { self.match_index } else { Index(0) }
    }

    pub(crate) fn counts_for_quorum(&self) -> bool {
        matches!(self.quorum_status, QuorumStatus::Counted | QuorumStatus::Recovered { .. })
    }

    /// Whether a future voter has caught up and has not fallen behind again: the latest catch-up
    /// round was fast enough, and the current one has not yet taken longer than `round_limit`.
    pub(crate) fn keeps_up(&self, now: Time, round_limit: Duration) -> bool {
        self.caught_up && self.catching_up.is_some_and(|(_, began)| now.since(began) <= round_limit)
    }

    /// Whether the peer was heard from within `timeout`.
    pub(crate) fn is_alive(&self, now: Time, timeout: Duration) -> bool {
        self.heard_at.is_some_and(|at| now.since(at) <= timeout)
    }

    /// Whether everything up to `last` has been sent to the peer, as far as is known.
    pub(crate) fn has_been_sent(&self, last: Index) -> bool {
        matches!(self.state, ProgressState::Replicate { .. }) && self.next_index > last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicating(matched: u64, sent: &[u64]) -> Progress {
        let mut progress = Progress::new(ServerId(2), Index(matched));
        progress.on_matched(Index(matched));
        for last in sent {
            progress.on_sent(message(*last));
        }
        progress
    }

    fn message(last: u64) -> InFlight {
        InFlight { last: Index(last), payload_bytes: 10, round: Round(1) }
    }

    /// TRAPS 12: however late and contradictory the replies are, `next_index` stays above
    /// `match_index`.
    #[test]
    fn trap_12_next_is_always_above_match() {
        let mut progress = replicating(5, &[8, 10]);
        progress.on_rejected(Index(4), Index(0));
        assert_eq!(progress.next_index, Index(11), "a late answer: 5 is known to match");
        progress.on_rejected(Index(10), Index(2));
        assert_eq!(progress.next_index, Index(6), "an answer to a lost message");
        progress.on_rejected(Index(10), Index(2));
        assert_eq!(progress.state, ProgressState::Probe { waiting: false }, "the same, doubled");
        assert!(progress.on_matched(Index(10)));
        assert_eq!((progress.match_index, progress.next_index), (Index(10), Index(11)));
        assert!(!progress.on_matched(Index(7)), "a late answer changes nothing");
        assert_eq!((progress.match_index, progress.next_index), (Index(10), Index(11)));
    }

    /// A peer that lost its disk keeps rejecting. If it were probed again at once each time, it
    /// would keep itself and the leader busy forever.
    #[test]
    fn peer_that_lost_entries_is_probed_once_per_heartbeat() {
        let mut progress = replicating(5, &[8]);
        progress.on_rejected(Index(8), Index(0));
        assert_eq!(progress.state, ProgressState::Probe { waiting: false });
        progress.on_rejected(Index(5), Index(0));
        assert_eq!(
            (progress.next_index, progress.state),
            (Index(6), ProgressState::Probe { waiting: true })
        );
    }

    #[test]
    fn answers_free_the_window() {
        let mut progress = replicating(5, &[6, 7, 8]);
        progress.on_matched(Index(7));
        assert_eq!(
            progress.state,
            ProgressState::Replicate { in_flight: VecDeque::from([message(8)]) }
        );
    }
}
