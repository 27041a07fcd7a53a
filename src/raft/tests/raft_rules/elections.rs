//! Elections and timers keep working with late replies, extreme numbers and a faulty clock.

use std::time::Duration;

use jangada_raft::{Effect, Input, Refusal, RoleKind, Time, Timing, VoteRefusal};

use crate::support::node::*;
use crate::{THREE_VOTERS, follower, leader_of};

#[test]
fn a_term_may_be_2_to_the_32_ahead_and_no_more() {
    let mut follower = follower();
    let highest = 1 + (1 << 32);
    follower.heartbeat(S3, highest + 1);
    assert_eq!(follower.term(), 1);
    follower.heartbeat(S3, highest);
    assert_eq!(follower.term(), highest);
}

#[test]
fn a_late_refusal_of_a_vote_is_no_reply_to_the_next_pre_vote() {
    let mut server = Server::of(3);
    server.step(Input::Campaign);
    server.wake();
    assert_eq!(server.role(), RoleKind::PreCandidate);

    server.receive(S2, vote_reply(1, false, Err(VoteRefusal::LogBehind)));
    assert_eq!(server.propose(1), [Effect::Refused(Refusal::NoQuorum { heard: 1, voters: 3 })]);
}

#[test]
fn the_longest_election_timeout_may_be_infinite() {
    let mut follower = follower();
    let timing = Timing { election_timeout_max: Duration::MAX, ..Timing::default() };
    follower.step(Input::SetTiming(timing));
    assert!(follower.node.deadline() >= follower.now + shortest_timeout());
}

#[test]
fn a_small_jump_of_the_clock_does_not_delay_the_heartbeat() {
    let mut leader = leader_of(THREE_VOTERS);
    let round = leader.round();
    leader.now = Time::from_nanos(leader.now.as_nanos() - 100_000_000);
    leader.step(Input::Deadline);
    assert_eq!(leader.round(), round + 1);
}
