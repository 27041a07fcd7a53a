//! When the leader's process has exited, the followers hold an election without waiting for their
//! timeouts. These tests run without leases, so the failover begins at once and lasts 150 ms.

use std::time::Duration;

use jangada_raft::{
    Configuration, Effect, Input, PersistentState, RoleChangeReason, RoleKind, ServerId,
};

use crate::support::node::*;
use crate::without_leases;

/// Returns S3, one of five voters, which has one entry. At time 0, its `leader` has exited.
fn without_leader(leader: ServerId) -> Server {
    let disk = PersistentState::founding(Configuration::new([S1, S2, S3, S4, S5]));
    let mut server = Server::with_id(S3, without_leases(), disk);
    server.append(leader, 1, at(0, 0), &[1], 0);
    server.step(Input::PeerGone(leader));
    server
}

/// Returns that server as a pre-candidate, this long after the exit of S1.
fn pre_candidate(milliseconds: u64) -> Server {
    let mut server = without_leader(S1);
    server.advance(milliseconds);
    server.step(Input::Deadline);
    assert_eq!(server.role(), RoleKind::PreCandidate);
    server
}

fn time_left(server: &Server) -> Duration {
    server.node.deadline().since(server.now)
}

/// Wakes the server, and returns why it starts an election.
fn reason_at_wake(mut server: Server) -> RoleChangeReason {
    match server.wake()[..] {
        [Effect::Became { why, .. }, ..] => why,
        ref other => panic!("no election: {other:?}"),
    }
}

#[test]
fn the_remaining_voters_start_in_the_order_of_their_ids() {
    let eighth_of_heartbeat = Duration::from_micros(6250);
    assert_eq!(time_left(&without_leader(S1)), eighth_of_heartbeat * 3, "after S2");
    assert_eq!(time_left(&without_leader(S5)), eighth_of_heartbeat * 5, "after S1 and S2");
}

#[test]
fn a_failed_election_is_retried_after_about_one_heartbeat() {
    for (drawn, expected) in [(50, 25), (60, 35), (99, 74)] {
        let mut server = without_leader(S1);
        server.rng.draws = drawn - 1;
        server.wake();
        assert_eq!(time_left(&server), Duration::from_millis(expected));
    }
}

#[test]
fn a_pre_candidate_yields_only_to_one_that_it_would_vote_for() {
    let mut server = pre_candidate(20);
    server.receive(S2, pre_vote(2, at(0, 0)));
    assert_eq!(server.role(), RoleKind::PreCandidate);
    server.receive(S2, pre_vote(2, at(1, 1)));
    assert_eq!(server.role(), RoleKind::Follower);
}

#[test]
fn a_pre_candidate_yields_only_during_the_failover() {
    for (milliseconds, role) in [(149, RoleKind::Follower), (150, RoleKind::PreCandidate)] {
        let mut server = pre_candidate(milliseconds);
        server.receive(S2, pre_vote(2, at(1, 1)));
        assert_eq!(server.role(), role);
    }
}

#[test]
fn the_exit_is_the_reason_for_the_first_election_however_late() {
    let mut server = without_leader(S1);
    server.advance(1000);
    assert_eq!(reason_at_wake(server), RoleChangeReason::LeaderEnded);
}

#[test]
fn the_exit_is_the_reason_for_retries_during_the_failover() {
    let reason_after = |milliseconds: u64| {
        let mut server = pre_candidate(20);
        server.advance(milliseconds - 20);
        reason_at_wake(server)
    };
    assert_eq!(reason_after(149), RoleChangeReason::LeaderEnded);
    assert_eq!(reason_after(150), RoleChangeReason::ElectionTimeout);
}
