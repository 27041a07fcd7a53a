//! These tests guard against known mistakes in answering clients, and in limiting the resources
//! that their calls take (TRAPS 65, 68 and 69).

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_raft::{
    AppendEntries, Effect, Index, Input, Limits, Message, Options, PersistentState, Refusal,
    RoleKind, Round, ServerId, Time, Timing,
};

use crate::support::node::*;

fn limited(limits: Limits) -> Server {
    let options = Options { limits, ..Options::default() };
    let mut leader = Server::with(3, options, PersistentState::default());
    leader.establish();
    leader
}

fn accepted(effects: &[Effect]) -> usize {
    let count = |effect: &Effect| match effect {
        Effect::Accepted { count, .. } => Some(*count),
        _ => None,
    };
    effects.iter().find_map(count).unwrap_or(0)
}

fn busy(effects: &[Effect]) -> bool {
    effects.contains(&Effect::Refused(Refusal::Busy))
}

/// 65 (openraft 43dd8b6f): the next leader may still commit an accepted command, so stepping down
/// refuses nothing.
#[test]
fn trap_65_an_accepted_command_is_never_called_refused() {
    let mut leader = Server::of(3);
    leader.establish();
    assert_eq!(accepted(&leader.propose(1)), 1);
    let effects = leader.append(S2, 2, at(1, 1), &[2], 1);
    assert_eq!(leader.role(), RoleKind::Follower);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Refused(_))), "{effects:?}");
    assert_eq!(leader.propose(1), [Effect::Refused(Refusal::NotLeader(S2))], "a new one is");
}

/// 68 (etcd raft 2598fca, a370b6f, 4967cff): the number of uncommitted entries is bounded; entries
/// that are committed free all of their share.
#[test]
fn trap_68_the_uncommitted_tail_is_bounded_in_entries() {
    let mut leader = limited(Limits { uncommitted_entries: 4, ..Limits::default() });
    for _ in 0..3 {
        let effects = leader.propose(6);
        assert_eq!((accepted(&effects), busy(&effects)), (4, true));
        let effects = leader.propose(1);
        assert_eq!((accepted(&effects), busy(&effects)), (0, true));
        assert_eq!(effects.len(), 1, "refused, and nothing else: {effects:?}");
        leader.persist();
        leader.match_all();
    }
    assert_eq!(leader.commit(), 13);
}

/// 68: the number of uncommitted bytes is bounded as well, but a command that exceeds the limit by
/// itself is accepted if it is the only one.
#[test]
fn trap_68_the_uncommitted_tail_is_bounded_in_bytes() {
    let mut leader = limited(Limits { uncommitted_bytes: 25, ..Limits::default() });
    assert_eq!(accepted(&leader.propose(3)), 2, "10 bytes each");
    leader.persist();
    leader.match_all();
    let huge = |leader: &mut Server| leader.step(Input::Propose { sizes: &[1000] });
    assert_eq!(accepted(&huge(&mut leader)), 1);
    let effects = huge(&mut leader);
    assert_eq!((accepted(&effects), busy(&effects)), (0, true));
    leader.persist();
    leader.match_all();
    assert_eq!(accepted(&leader.propose(3)), 2, "the counter is back at 0");
}

/// 68: entries that a new leader removed no longer count.
#[test]
fn trap_68_a_tail_that_was_replaced_no_longer_counts() {
    let mut leader = limited(Limits { uncommitted_entries: 4, ..Limits::default() });
    leader.propose(4);
    leader.append(S2, 2, at(1, 1), &[2], 2);
    leader.persist();
    leader.establish();
    assert_eq!(accepted(&leader.propose(6)), 4);
}

/// 69: without check-quorum, a leader may continue alone forever, but its memory usage remains
/// bounded.
#[test]
fn trap_69_isolated_leader_uses_bounded_memory() {
    let mut leader = Server::with(3, without_check_quorum(), PersistentState::default());
    leader.establish();
    let size_after = |leader: &mut Server, heartbeats| {
        for _ in 0..heartbeats {
            leader.wake();
        }
        format!("{:?}", leader.node).len()
    };
    let grown = size_after(&mut leader, 2000);
    assert!(
        size_after(&mut leader, 2000) < grown + grown / 10,
        "its numbers grow, but not their count"
    );
    leader.read(1);
    leader.wake();
    let round = leader.round();
    let effects = leader.receive(S2, matched(1, 1, round));
    assert!(effects.iter().any(|effect| matches!(effect, Effect::ReadReady { .. })));
}

/// 69 (NATS; RATIS-2416): what is in flight to an unresponsive peer is bounded in messages and in
/// bytes; after that, it is sent only heartbeats.
#[test]
fn trap_69_the_window_to_a_silent_peer_is_bounded() {
    let entries = |effects: &[Effect]| {
        let carries = |message: &Message| match message {
            Message::AppendEntries(append) => append.last > append.prev_log.index,
            _ => false,
        };
        let sent = sent(effects);
        sent.iter().filter(|(to, message)| *to == S2 && carries(message)).count()
    };
    let mut leader = limited(Limits { window_messages: 3, ..Limits::default() });
    let sent: usize = (0..9).map(|_| entries(&leader.propose(1))).sum();
    assert_eq!(sent, 3);
    let mut leader = limited(Limits { window_bytes: 45, message_entries: 1, ..Limits::default() });
    assert_eq!(entries(&leader.propose(9)), 5, "the fifth of 10 bytes each crosses 45");
    leader.advance(50);
    assert_eq!(entries(&leader.wake()), 0, "a heartbeat, and nothing more");
    let effects = leader.receive(S2, matched(1, 3, leader.round()));
    assert_eq!(entries(&effects), 2, "an answer for two makes room for two");
    assert_eq!(leader.status().peers[0].match_index, Index(3));
}

/// A leader whose links transfer 25 Mbit/s to each of two followers, and answers at once.
struct SlowLinks {
    leader: Server,
    /// How long a link takes for a byte.
    nanoseconds: u64,
    /// These followers have no space, or slow disks, and acknowledge nothing new.
    stalled: &'static [ServerId],
    /// When everything has arrived that was sent to a follower.
    idle_at: BTreeMap<ServerId, Time>,
    /// In the order in which they reach the leader.
    answers: BTreeMap<(Time, Round, Index, ServerId), Message>,
}

impl SlowLinks {
    /// The timings are the defaults of a process.
    fn new(stalled: &'static [ServerId]) -> Self {
        let timing = Timing {
            election_timeout_min: Duration::from_millis(300),
            election_timeout_max: Duration::from_millis(600),
            heartbeat: Duration::from_millis(50),
        };
        let options = Options { timing, ..Options::default() };
        let mut leader = Server::with(3, options, PersistentState::default());
        leader.establish();
        let idle_at = BTreeMap::new();
        let answers = BTreeMap::new();
        Self { leader, nanoseconds: 320, stalled, idle_at, answers }
    }

    /// Proposes commands of this size, and lets the time pass.
    fn propose(&mut self, count: usize, bytes: u32, milliseconds: u64) {
        let end = self.leader.now + Duration::from_millis(milliseconds);
        let mut effects = self.leader.step(Input::Propose { sizes: &vec![bytes; count] });
        effects.extend(self.leader.persist());
        loop {
            for (to, message) in sent(&effects) {
                if let Message::AppendEntries(append) = message {
                    self.send(to, append, u64::from(bytes));
                }
            }
            let deadline = self.leader.node.deadline();
            let next = self.answers.first_entry();
            effects = match next.filter(|answer| answer.key().0 <= deadline.min(end)) {
                Some(answer) => {
                    let ((at, .., from), answer) = answer.remove_entry();
                    self.leader.now = at;
                    self.leader.receive(from, answer)
                }
                None if deadline <= end => self.leader.wake(),
                None => {
                    self.leader.now = end;
                    return;
                }
            };
            assert_eq!(self.leader.role(), RoleKind::Leader, "its heartbeats were late");
        }
    }

    fn send(&mut self, to: ServerId, append: AppendEntries, bytes: u64) {
        let entries = append.last.0 - append.prev_log.index.0;
        let duration = Duration::from_nanos(entries * bytes * self.nanoseconds);
        let idle_at = self.idle_at.entry(to).or_default();
        *idle_at = (*idle_at).max(self.leader.now) + duration;
        let stored = if !self.stalled.contains(&to) {
            append.last.0
        } else if entries > 0 {
            return;
        } else {
            1
        };
        let answer = matched(1, stored, append.round.0);
        self.answers.insert((*idle_at, append.round, append.last, to), answer);
    }
}

/// Heartbeats wait behind the entries in flight: a leader was deposed by its own writes, again and
/// again.
#[test]
fn large_entries_on_slow_links_do_not_depose_the_leader() {
    let mut links = SlowLinks::new(&[]);
    // They were fast before.
    links.nanoseconds = 1;
    links.propose(64, 256 << 10, 1_000);
    links.nanoseconds = 320;
    // The answers to small entries make no room for large ones.
    for _ in 0..60 {
        links.propose(1, 4 << 10, 0);
    }
    links.propose(64, 256 << 10, 10_000);
    assert_eq!(links.leader.commit(), 189);
}

/// What disks report at once after a pause is no measure of what the links transfer.
#[test]
fn stalled_disks_do_not_depose_the_leader_when_they_go_on() {
    let mut links = SlowLinks::new(&[S2, S3]);
    links.propose(64, 256 << 10, 1_000);
    links.stalled = &[];
    links.propose(0, 256 << 10, 10_000);
    assert_eq!(links.leader.commit(), 65);
}

/// A server with a full disk acknowledges nothing, but has to hear of the deletions that free its
/// space, whatever was written before them.
#[test]
fn follower_with_full_disk_still_receives_entries() {
    let mut links = SlowLinks::new(&[S3]);
    links.propose(28, 256 << 10, 5_000);
    for _ in 0..100 {
        links.propose(1, 10, 10);
    }
    let third = &links.leader.status().peers[1];
    assert_eq!((third.match_index, third.next_index), (Index(1), Index(130)));
}

/// The next leader must be sent everything before it campaigns, although little is in flight.
#[test]
fn handover_works_while_clients_upload_over_slow_links() {
    let mut links = SlowLinks::new(&[]);
    links.propose(4, 256 << 10, 0);
    links.leader.step(Input::HandOver { to: Some(S3) });
    for _ in 0..20 {
        links.propose(1, 256 << 10, 10);
    }
    assert_eq!(links.leader.propose(1), [Effect::Refused(Refusal::HandingOver(S3))]);
}

/// The leader may have to read committed entries from a slow disk, and would be deposed if it did
/// nothing else in the meantime.
#[test]
fn lagging_peer_receives_committed_entries_in_batches() {
    let mut leader = limited(Limits { message_bytes: 30, ..Limits::default() });
    let ends = |effects: &[Effect]| {
        let end = |message: &Message| match message {
            Message::AppendEntries(append) => Some(append.last.0),
            _ => None,
        };
        let to_s2 = sent(effects).into_iter().filter(|(to, _)| *to == S2);
        to_s2.filter_map(|(_, message)| end(&message)).collect::<Vec<_>>()
    };
    assert_eq!(ends(&leader.propose(30)).len(), 10, "what is new goes at once");
    leader.persist();
    leader.receive(S3, matched(1, 31, leader.round()));
    assert_eq!(leader.commit(), 31);
    let effects = leader.receive(S2, rejected(1, 31, at(1, 1), leader.round()));
    assert_eq!(ends(&effects), [4], "one message, to see whether the logs agree");
    let effects = leader.receive(S2, matched(1, 4, leader.round()));
    assert_eq!(ends(&effects), [7, 10]);
    let effects = leader.receive(S2, matched(1, 7, leader.round()));
    assert_eq!(ends(&effects), [13, 16], "twice as much is on its way after each round trip");
}

/// Entries that a new leader assumes its peers to have do not count as in flight. However many
/// there are, its own entries need not wait for a reply.
#[test]
fn a_new_leader_with_a_long_log_sends_at_once() {
    let limits = Limits { window_bytes: 45, ..Limits::default() };
    let options = Options { limits, ..Options::default() };
    let mut leader = Server::with(3, options, persistent(1, None, &[1; 10]));
    let no_op = append_entries(2, at(1, 10), 1, 0, 1);
    assert!(sent(&leader.elect()).contains(&(S2, no_op)));
    let mut sends = |count| sent(&leader.propose(count)).iter().any(|(to, _)| *to == S2);
    assert!(sends(4) && sends(1));
    assert!(!sends(1), "50 bytes are on their way");
}
