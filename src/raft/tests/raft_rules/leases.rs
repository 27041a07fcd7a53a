//! A leader's lease ends in time, and its followers keep the promises that the lease relies on.

use std::time::Duration;

use jangada_raft::{
    Effect, ForcedBy, Index, Input, Options, Refusal, RequestVote, Round, Term, Ticket, Timing,
    VoteRefusal,
};

use crate::support::node::*;
use crate::{THREE_VOTERS, follower, follower_with, leader_of, without_leases};

const S2_LEADS: Result<(), VoteRefusal> = Err(VoteRefusal::LeaderAlive(S2));

fn pre_vote_for_s3(server: &mut Server) -> Result<(), VoteRefusal> {
    vote_of(&server.receive(S3, pre_vote(server.term() + 1, at(0, 0)))).vote
}

/// Asks for a vote in `term` for S3, which a leader has told to take over in `round`.
fn vote_for_successor(server: &mut Server, term: u64, round: u64) -> Result<(), VoteRefusal> {
    let forced = Some(ForcedBy::Leader(Round(round)));
    let request = RequestVote { term: Term(term), last_log: at(0, 0), pre_vote: false, forced };
    vote_of(&server.receive(S3, request.into())).vote
}

#[test]
fn a_lease_lasts_for_nine_tenths_of_the_shortest_election_timeout() {
    let mut leader = leader_of(THREE_VOTERS);
    let ticket = Ticket(1);
    let answer = Effect::ReadReady { ticket, index: Index(1) };
    leader.advance(134);
    assert!(leader.step(Input::Read { ticket, lease: true }).contains(&answer));
    leader.advance(1);
    assert!(!leader.step(Input::Read { ticket, lease: true }).contains(&answer));
}

#[test]
fn a_promise_survives_a_new_term_unless_nothing_relies_on_it() {
    for (options, has_leader_exited, expected) in [
        (Options::default(), false, S2_LEADS),
        (Options::default(), true, S2_LEADS),
        (without_leases(), false, S2_LEADS),
        (without_leases(), true, Ok(())),
    ] {
        let mut follower = follower_with(options);
        if has_leader_exited {
            follower.step(Input::PeerGone(S2));
        }
        follower.receive(S3, vote_reply(2, false, Err(VoteRefusal::StaleTerm)));
        assert_eq!(follower.term(), 2);
        assert_eq!(pre_vote_for_s3(&mut follower), expected);
    }
}

#[test]
fn a_promise_survives_shorter_timeouts() {
    let mut follower = follower();
    follower.step(Input::SetTiming(Timing {
        election_timeout_min: Duration::from_millis(30),
        election_timeout_max: Duration::from_millis(60),
        heartbeat: Duration::from_millis(10),
    }));
    for _ in 0..14 {
        follower.advance(10);
        assert_eq!(pre_vote_for_s3(&mut follower), S2_LEADS);
    }
    follower.advance(10);
    assert_eq!(pre_vote_for_s3(&mut follower), Ok(()));
}

/// The follower has seen round 1 of term 1.
#[test]
fn a_transfer_is_compared_only_with_the_rounds_of_its_own_term() {
    assert_eq!(vote_for_successor(&mut follower(), 2, 1), Ok(()));
    assert_eq!(vote_for_successor(&mut follower(), 2, 0), S2_LEADS, "S2 has resumed");
    assert_eq!(vote_for_successor(&mut follower(), 3, 0), Ok(()), "S2 has been replaced");
    assert_eq!(vote_for_successor(&mut follower(), 1, 9), S2_LEADS, "S2 has won that term");
}

#[test]
fn a_forwarded_read_waits_for_the_longest_election_timeout() {
    let mut follower = follower();
    follower.read(1);
    let refusal = Effect::ReadRefused { ticket: Ticket(1), reason: Refusal::NotLeader(S2) };
    follower.advance(350);
    assert!(!follower.heartbeat(S2, 1).contains(&refusal));
    follower.advance(1);
    assert!(follower.heartbeat(S2, 1).contains(&refusal));
}
