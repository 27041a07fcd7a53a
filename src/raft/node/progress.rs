//! A leader keeps a [`Progress`] for each peer. It records how much of the log the peer has
//! (`nextIndex` and `matchIndex` of figure 2), and limits how much may be in flight to it.
//!
//! A *round* is a numbered heartbeat to all peers. Each message carries the leader's latest round,
//! and each reply names the latest round that the peer has seen.
//!
//! An *incarnation* of a peer lasts until its disk is lost or rolled back. The new incarnation has
//! forgotten votes and acknowledgements, so it must *recover* before it counts towards a quorum
//! again (`rejoin.rs`). For that, the leader appends a *recovery entry*, which the other servers
//! must commit and the peer must store. A field named `life` is the random ID of an incarnation.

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
    /// The leader's round when `match_index` last increased. This is used to detect a rolled-back
    /// disk. A reply to a later round was sent after the peer had acknowledged `match_index`. So if
    /// such a reply shows a shorter log, it is not merely delayed: the peer has lost entries.
    pub(crate) matched_round: Round,
    /// The latest heartbeat round that the peer has replied to.
    pub(crate) round: Round,
    /// The last index that the peer's state machine has applied.
    pub(crate) applied: Index,
    /// When the peer was last heard from in this term; `None` if never, or if its process has ended
    /// since.
    pub(crate) heard_at: Option<Time>,
    pub(crate) quorum_status: QuorumStatus,
    /// Set for a learner that is to become a voter. It catches up in *catch-up rounds* (thesis
    /// 4.2.1), which are unrelated to heartbeat rounds. Holds the index that the learner must reach
    /// in the current catch-up round, and the time when that round began.
    pub(crate) catching_up: Option<(Index, Time)>,
    /// Whether the latest catch-up round was fast enough.
    pub(crate) caught_up: bool,
    /// Set if the peer was removed. Until this time, the leader keeps replicating to it, so that it
    /// learns of its removal.
    pub(crate) removal_notice_until: Option<Time>,
    /// The *send window*: the most payload bytes that may be in flight to the peer.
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
    /// The incarnation `life` of the peer is recovering, and `entry` is its recovery entry. The
    /// peer counts once that entry is committed and on the peer's disk.
    Recovering {
        life: Ticket,
        entry: Position,
    },
    /// The peer counts again. A delayed `Rejoin` request from the incarnation `life` is ignored.
    Recovered {
        life: Ticket,
    },
}

/// How entries are sent to a peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum ProgressState {
    /// The leader does not know where the logs match, and sends one message, a *probe*, at a time.
    Probe {
        /// Whether the leader waits for the reply to a probe. If the probe is lost, the next
        /// heartbeat acts as a new probe.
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
    /// a new leader would send only its first entry, the no-op, and wait a round trip for the
    /// reply. No proposal could be committed in that time.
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
            // The leader has found where the logs match, and can pipeline from here. `index` may be
            // lower than that point, because the peer acknowledges only what is on its disk. The
            // peer has the entries in between in memory, so they need not be resent.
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
    /// `prev`. `agreed` is the highest index at which the two logs may still agree. A stale
    /// rejection is ignored.
    pub(crate) fn on_rejected(&mut self, prev: Index, agreed: Index) {
        if is_on(Bug::LostEntriesStayLost) && matches!(self.state, ProgressState::Replicate { .. })
        {
            return;
        }
        if is_on(Bug::ManyConflictsLivelock) && self.next_index - agreed > 50 {
            return;
        }
        // While probing, only the rejection of the latest probe is current. While pipelining, the
        // rejected entry must have been sent, and not yet acknowledged.
        let is_current = match self.state {
            ProgressState::Probe { .. } => prev == self.next_index.previous(),
            ProgressState::Replicate { .. } => prev > self.match_index && prev < self.next_index,
            ProgressState::Snapshot { .. } => false,
        };
        if is_current {
            let next = agreed.max(self.match_index).next();
            // `next_index` always stays above `match_index`. So it may be unable to move back, if
            // the peer rejects an entry that it once acknowledged and may have lost since. Sending
            // the same probe again at once would loop endlessly, so in that case wait for the next
            // heartbeat.
            self.state = ProgressState::Probe { waiting: next == self.next_index };
            self.next_index = next;
        }
    }

    /// Returns the number of payload bytes that may still be on their way to the peer.
    pub(crate) fn bytes_in_flight(&self) -> u64 {
        match &self.state {
            ProgressState::Replicate { in_flight } => {
                in_flight.iter().map(|sent| sent.payload_bytes).sum()
            }
            ProgressState::Probe { .. } | ProgressState::Snapshot { .. } => 0,
        }
    }

    /// Adjusts the send window after a reply. `in_flight_before` is the number of bytes that were
    /// in flight before the reply.
    ///
    /// As in TCP's slow start, the leader may send two new bytes for each byte that the reply shows
    /// to have arrived. For example, if 4 MiB were in flight and 1 MiB has arrived, the window
    /// becomes 5 MiB. With 3 MiB still in flight, that leaves room for 2 MiB.
    ///
    /// If the window was larger already, it shrinks towards that size, by at most half per reply.
    /// It thus follows recent arrivals only, because neither disk writes nor old arrivals show how
    /// fast the link is now.
    ///
    /// `is_quorum_late` says that a round has waited too long for a quorum's replies. The window
    /// then drops to its minimum. Heartbeats are queued behind entries, so on a slow link a large
    /// window would delay them until the leader is deposed.
    pub(crate) fn adjust_window(&mut self, in_flight_before: u64, is_quorum_late: bool) {
        let arrived = in_flight_before.saturating_sub(self.bytes_in_flight());
        self.window = if is_quorum_late {
            MIN_WINDOW_BYTES
        } else {
            MIN_WINDOW_BYTES.max(self.window / 2).max(in_flight_before + arrived)
        };
    }

    /// Returns whether another message with this many payload bytes may be sent to the peer. A
    /// message that is larger than the window is sent when nothing else is in flight.
    pub(crate) fn has_room(&self, bytes: u64, log: &Log, limits: &Limits) -> bool {
        match &self.state {
            ProgressState::Probe { waiting } => !waiting,
            ProgressState::Replicate { in_flight } => {
                let bytes_in_flight = self.bytes_in_flight();
                if in_flight.len() >= limits.window_messages || self.is_saturated(log, limits) {
                    return false;
                }
                bytes_in_flight == 0 || bytes_in_flight + bytes <= self.window
            }
            ProgressState::Snapshot { .. } => false,
        }
    }

    /// Returns whether the peer must acknowledge entries before the leader sends more. This bounds
    /// the memory of a peer whose disk is full, which has to buffer the entries.
    pub(crate) fn is_saturated(&self, log: &Log, limits: &Limits) -> bool {
        let unacknowledged = match self.heard_at {
            // Some unacknowledged entries have been compacted out of the log. Their size is no
            // longer known, so assume that it exceeds the limit.
            Some(_) if self.match_index < log.base().index => return true,
            Some(_) => log.bytes_between(self.match_index, self.next_index.previous()),
            // Before the peer's first reply, `match_index` is 0 and says nothing. Assume that the
            // peer has everything except what is in flight.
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

    /// Records a message to be sent when pipelining is switched off. Returns `false` if the message
    /// would add nothing, and need not be sent.
    ///
    /// Without pipelining, `next_index` moves only with a reply, and every message starts there. A
    /// new message therefore repeats the entries of the one in flight, and supersedes it.
    pub(crate) fn supersede_in_flight(&mut self, sent: InFlight) -> bool {
        let is_needed = match &self.state {
            ProgressState::Probe { waiting } => !waiting,
            ProgressState::Replicate { in_flight } => {
                in_flight.back().is_none_or(|previous| previous.last < sent.last)
            }
            ProgressState::Snapshot { .. } => false,
        };
        if is_needed {
            self.state = ProgressState::Replicate { in_flight: VecDeque::from([sent]) };
        }
        is_needed
    }

    /// Gives up on messages that were sent two or more rounds before `round`, so that they are sent
    /// again. They have had no reply for a whole heartbeat interval. Returns whether there was such
    /// a message.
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

    /// Starts over with a peer that has lost its log. `last` is the leader's last log index.
    pub(crate) fn reset(&mut self, last: Index) {
        self.match_index = Index(0);
        self.next_index = last.next();
        self.applied = Index(0);
        self.caught_up = false;
        self.state = ProgressState::Probe { waiting: false };
    }

    /// Stops offering a snapshot, if one is being offered, and returns to probing. Called when the
    /// log turns out to contain all entries that the peer lacks.
    pub(crate) fn cancel_snapshot(&mut self) {
        if matches!(self.state, ProgressState::Snapshot { .. }) {
            self.state = ProgressState::Probe { waiting: false };
        }
    }

    /// Updates what is known of the peer from a reply. `last` is the leader's last log index, and
    /// `committed` is its commit index.
    pub(crate) fn on_reply(
        &mut self,
        reply: &AppendEntriesReply,
        last: Index,
        committed: Index,
        now: Time,
    ) {
        self.heard_at = Some(now);
        if let ProgressState::Replicate { in_flight } = &mut self.state {
            // Messages from before the reply's round have arrived or are lost, so they are no
            // longer in flight. Do not wait for their acknowledgement: a peer with a full disk
            // holds their entries in memory, and cannot acknowledge them.
            in_flight.retain(|sent| sent.round >= reply.round);
        }

        // Track the peer's recovery, which decides whether its replies count towards a quorum.
        let matched = match reply.outcome {
            AppendOutcome::Matched(index) => Some(index),
            AppendOutcome::Rejected { .. } => None,
        };
        match (reply.recovering, self.quorum_status) {
            // The peer reports that it is recovering, so it stops counting.
            (true, _) if self.counts_for_quorum() => self.quorum_status = QuorumStatus::Suspended,
            // The recovery is complete once both of these hold:
            // - The peer has stored its recovery entry. That also proves that this reply is not
            //   from an earlier incarnation.
            // - The entry is committed. The leader must check this itself, because a peer whose
            //   disk was rolled back does not know that it is recovering. Only a peer with a
            //   formatted disk keeps `reply.recovering` set until the commit.
            (false, QuorumStatus::Recovering { life, entry })
                if matched >= Some(entry.index) && committed >= entry.index =>
            {
                self.quorum_status = QuorumStatus::Recovered { life };
            }
            // The peer no longer says that it is recovering, but this may be a delayed reply from
            // before its disk was formatted. Forget what the peer has acknowledged, and probe its
            // log again before it counts.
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

    /// Returns the index that the peer contributes to the commit rule: `match_index`, or 0 if the
    /// peer does not count towards a quorum.
    pub(crate) fn acknowledged(&self) -> Index {
        if is_on(Bug::CountsRecoveringServers) {
            return self.match_index;
        }
        if self.counts_for_quorum() { self.match_index } else { Index(0) }
    }

    pub(crate) fn counts_for_quorum(&self) -> bool {
        matches!(self.quorum_status, QuorumStatus::Counted | QuorumStatus::Recovered { .. })
    }

    /// Returns whether a future voter has caught up and has not fallen behind again: the latest
    /// catch-up round was fast enough, and the current one has not yet taken longer than
    /// `round_limit`.
    pub(crate) fn keeps_up(&self, now: Time, round_limit: Duration) -> bool {
        self.caught_up && self.catching_up.is_some_and(|(_, began)| now.since(began) <= round_limit)
    }

    /// Returns whether the peer was heard from within `timeout`.
    pub(crate) fn is_alive(&self, now: Time, timeout: Duration) -> bool {
        self.heard_at.is_some_and(|at| now.since(at) <= timeout)
    }

    /// Returns whether every entry up to `last` has been sent to the peer, as far as is known.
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
        assert!(!progress.on_matched(Index(10)), "nor does a duplicate");
        progress.on_rejected(Index(11), Index(2));
        assert_eq!((progress.match_index, progress.next_index), (Index(10), Index(11)));
        assert!(progress.has_been_sent(Index(10)), "entry 11 cannot have been rejected yet");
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

    #[test]
    fn the_window_doubles_what_has_arrived_and_shrinks_by_half_at_most() {
        let mut progress = replicating(5, &[]);
        progress.adjust_window(4 << 20, false);
        assert_eq!(progress.window, 8 << 20);
        progress.adjust_window(0, false);
        assert_eq!(progress.window, 4 << 20);
    }

    #[test]
    fn a_message_expires_two_rounds_after_it_was_sent() {
        let mut progress = replicating(5, &[6]);
        assert!(!progress.expire_in_flight(Round(2)));
        assert!(progress.expire_in_flight(Round(3)));
    }

    #[test]
    fn a_round_is_answered_once() {
        let mut progress = replicating(5, &[]);
        assert!(progress.on_round_answered(Round(1)));
        assert!(!progress.on_round_answered(Round(1)));
    }

    #[test]
    fn a_snapshot_is_offered_until_the_peer_matches_its_end() {
        for (matched, is_offered) in [(6, true), (7, false), (8, false)] {
            let mut progress = replicating(5, &[]);
            progress.become_snapshot(Position::new(crate::Term(1), Index(7)));
            progress.on_matched(Index(matched));
            assert_eq!(matches!(progress.state, ProgressState::Snapshot { .. }), is_offered);
        }
    }
}
