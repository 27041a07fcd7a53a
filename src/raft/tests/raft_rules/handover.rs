//! A leader transfers leadership only to a voter that can take over, and only at the right time.

use jangada_raft::{
    AppendEntriesReply, Change, Effect, HandoverRefusal, Input, RoleKind, Round, ServerId, Term,
    TimeoutNow,
};

use crate::support::node::*;
use crate::{THREE_VOTERS, follower, leader_of};

/// The back-off after an election lasts ten times the longest election timeout.
const ROUNDS_OF_BACKOFF: usize = 70;

fn target(leader: &Server) -> Option<ServerId> {
    leader.status().hands_over_to
}

fn has_begun_trial(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::AppendNoOp { .. }))
}

/// Returns a leader that has just begun a trial, which lasts 75 ms, and has stored its entry.
fn leader_in_trial(members: &str) -> Server {
    let mut leader = leader_of(members);
    assert!(!has_begun_trial(&leader.run_rounds(ROUNDS_OF_BACKOFF - 1, &[S2, S3])));
    assert!(has_begun_trial(&leader.wake()));
    leader.persist();
    leader
}

#[test]
fn a_voter_of_priority_0_cannot_be_the_target() {
    let mut leader = leader_of("voters S1 S2 S3 priority S2 0");
    let effects = leader.step(Input::HandOver { to: Some(S2) });
    assert_eq!(effects, [Effect::HandoverRefused(HandoverRefusal::NeverLeads(S2))]);
}

#[test]
fn the_leader_chooses_no_successor_that_cannot_be_elected() {
    let mut leader = leader_of("voters S1 S2 S3 S4 learners S5 priority S2 0");
    leader.receive(S3, AppendEntriesReply { recovering: true, ..leader.acknowledgement() }.into());
    leader.step(Input::PeerGone(S4));
    let effects = leader.step(Input::HandOver { to: None });
    assert_eq!(effects, [Effect::HandoverRefused(HandoverRefusal::Nobody)]);

    leader.match_with(&[S4]);
    leader.step(Input::HandOver { to: None });
    assert_eq!(target(&leader), Some(S4));
}

#[test]
fn a_target_starts_no_election_until_it_has_the_last_entry() {
    let mut follower = follower();
    let order = TimeoutNow { term: Term(1), last_log: at(1, 1), round: Round(1) };
    assert_eq!(follower.receive(S2, order.into()), []);

    follower.append(S2, 1, at(0, 0), &[1], 0);
    follower.receive(S2, order.into());
    assert_eq!(follower.role(), RoleKind::Candidate);
}

#[test]
fn a_disk_has_stalled_after_more_than_the_longest_election_timeout() {
    let mut leader = leader_of(THREE_VOTERS);
    leader.run_rounds(1, &[S2, S3]);
    leader.propose(1);
    leader.run_rounds(7, &[S2, S3]);
    assert_eq!(target(&leader), None);
    leader.wake();
    assert!(target(&leader).is_some());
}

#[test]
fn no_trial_begins_during_a_membership_change() {
    let mut leader = leader_of("voters S1 S2 S3 priority S2 2");
    leader.change(Change::Add(S4));
    leader.persist();
    assert!(!has_begun_trial(&leader.run_rounds(ROUNDS_OF_BACKOFF + 1, &[S2, S3])));
}

#[test]
fn a_voter_must_pass_the_trial_in_time() {
    for (milliseconds, expected) in [(75, Some(S2)), (76, None)] {
        let mut leader = leader_in_trial("voters S1 S2 S3 priority S2 2");
        leader.advance(milliseconds);
        leader.match_with(&[S2]);
        assert_eq!(target(&leader), expected);
    }
}

#[test]
fn the_leader_waits_for_the_best_voter_until_the_last_heartbeat_of_the_trial() {
    let mut leader = leader_in_trial("voters S1 S2 S3 priority S2 2 priority S3 3");
    leader.advance(24);
    leader.match_with(&[S2]);
    assert_eq!(target(&leader), None);

    leader.advance(1);
    leader.match_with(&[S2]);
    assert_eq!(target(&leader), Some(S2));
}
