//! A server with a formatted disk counts again only after a bootstrap, or after the others have
//! committed an entry for this incarnation of it.

use jangada_raft::internal::prelude::*;
use jangada_raft::{
    AppendEntriesReply, AppendOutcome, Configuration, Effect, Index, Input, Message, Options,
    PersistentState, Position, Rejoin, RejoinReply, RoleKind, SnapshotMeta, Term, Ticket,
    VoteRefusal,
};

use crate::support::node::*;
use crate::{THREE_VOTERS, leader_of};

fn joining_server() -> Server {
    Server::on(Options::default(), PersistentState::joining())
}

/// Returns the incarnation for which the effects request a recovery entry.
fn requested_life(effects: &[Effect]) -> Option<Ticket> {
    sent(effects).into_iter().find_map(|(_, message)| match message {
        Message::Rejoin(request) => Some(request.life),
        _ => None,
    })
}

/// Has the leader S2 assign a recovery entry to the server.
fn assign(server: &mut Server, entry: Position) {
    let life = requested_life(&server.heartbeat(S2, entry.term.0)).expect("a request");
    server.receive(S2, RejoinReply { term: entry.term, life, entry }.into());
}

/// Has an incarnation of S2 ask the leader for a recovery entry, and returns the entry's index.
fn request_entry(leader: &mut Server, life: u64) -> Option<u64> {
    let effects = leader.receive(S2, Rejoin { term: Term(1), life: Ticket(life) }.into());
    sent(&effects).into_iter().find_map(|(_, message)| match message {
        Message::RejoinReply(reply) => Some(reply.entry.index.0),
        _ => None,
    })
}

fn recovering_reply(leader: &Server) -> AppendEntriesReply {
    AppendEntriesReply { recovering: true, ..leader.acknowledgement() }
}

#[test]
fn an_operator_can_force_the_bootstrap_of_a_single_voter_only() {
    let mut one_of_three = Server::with(3, Options::default(), PersistentState::joining());
    assert_eq!(one_of_three.step(Input::Campaign), []);

    let mut only_voter = Server::with(1, Options::default(), PersistentState::joining());
    only_voter.step(Input::Campaign);
    assert_eq!(only_voter.role(), RoleKind::Leader);
    assert!(only_voter.node.has_bootstrapped());
}

#[test]
fn a_recovery_by_an_entry_is_no_bootstrap() {
    let mut server = joining_server();
    assign(&mut server, at(1, 1));
    server.append(S2, 1, at(0, 0), &[1], 1);
    assert!(server.node.is_recovering());

    server.persist();
    assert!(!server.node.is_recovering());
    assert!(!server.node.has_bootstrapped());
}

#[test]
fn a_recovering_server_tells_an_empty_candidate_that_the_cluster_exists() {
    for (own_log, last_of_candidate, refusal) in [
        (&[1][..], at(0, 0), VoteRefusal::LogBehind),
        (&[1], at(1, 1), VoteRefusal::Recovering),
        (&[], at(0, 0), VoteRefusal::Recovering),
    ] {
        let disk = PersistentState { recovering: true, ..persistent(1, None, own_log) };
        let mut server = Server::on(Options::default(), disk);
        let reply = vote_of(&server.receive(S2, pre_vote(2, last_of_candidate)));
        assert_eq!(reply.vote, Err(refusal));
    }
}

#[test]
fn a_recovering_server_asks_each_new_leader_for_an_entry() {
    let mut server = joining_server();
    assign(&mut server, at(1, 1));
    assert_eq!(requested_life(&server.heartbeat(S2, 1)), None);
    assert!(requested_life(&server.heartbeat(S3, 2)).is_some());
}

#[test]
fn a_snapshot_ends_the_recovery_only_if_it_is_from_the_term_of_the_entry() {
    for (last_included, is_recovering) in [(at(2, 5), false), (at(1, 5), true)] {
        let mut server = joining_server();
        assign(&mut server, at(2, 3));
        let members = SnapshotMeta::founding(Configuration::new([S1, S2, S3]));
        server.step(Input::SnapshotFetched(&SnapshotMeta { last_included, ..members }));
        server.persist();
        assert_eq!(server.node.is_recovering(), is_recovering);
    }
}

#[test]
fn a_new_incarnation_gets_an_entry_once_the_previous_entry_is_committed() {
    let mut leader = leader_of(THREE_VOTERS);
    assert_eq!(request_entry(&mut leader, 1), Some(2));
    assert_eq!(request_entry(&mut leader, 2), None);

    leader.persist();
    leader.match_with(&[S3]);
    assert_eq!(request_entry(&mut leader, 2), Some(3));
}

#[test]
fn a_server_can_recover_twice_in_one_term() {
    let mut leader = leader_of(THREE_VOTERS);
    request_entry(&mut leader, 1);
    leader.persist();
    leader.match_with(&[S3, S2]);
    assert_eq!(request_entry(&mut leader, 1), None, "the request was delayed");
    assert_eq!(request_entry(&mut leader, 2), Some(3));
}

#[test]
fn a_recovering_peer_confirms_no_read() {
    let mut leader = leader_of(THREE_VOTERS);
    leader.read(1);
    assert_eq!(leader.receive(S2, recovering_reply(&leader).into()), []);

    let answer = Effect::ReadReady { ticket: Ticket(1), index: Index(1) };
    assert_eq!(leader.match_with(&[S3]), [answer]);
}

#[test]
fn a_peer_that_stops_recovering_must_acknowledge_its_entries_again() {
    let mut leader = leader_of(THREE_VOTERS);
    leader.propose(1);
    leader.persist();
    leader.receive(S2, recovering_reply(&leader).into());
    leader.receive(S2, matched(1, 1, leader.round()));
    assert_eq!(leader.commit(), 1);

    leader.match_with(&[S2]);
    assert_eq!(leader.commit(), 2);
}

#[test]
fn a_peer_that_knows_of_its_lost_disk_is_not_reported_as_rolled_back() {
    let mut leader = leader_of(THREE_VOTERS);
    leader.wake();
    let outcome = AppendOutcome::Rejected { prev: Index(1), hint: at(0, 0) };
    let reply = AppendEntriesReply { outcome, ..recovering_reply(&leader) };
    let effects = leader.receive(S2, reply.into());
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::RolledBack { .. })));
}
