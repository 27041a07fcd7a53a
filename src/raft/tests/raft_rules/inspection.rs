//! The driver, the black box and the explorer read a server's state through these methods.

use std::time::Duration;

use jangada_raft::internal::prelude::*;
use jangada_raft::{
    Configuration, Index, Input, Options, PersistentState, Round, SnapshotMeta, Term, Ticket,
};

use crate::support::node::*;
use crate::{THREE_VOTERS, leader_of, leader_with};

#[test]
fn a_server_shows_the_state_that_it_started_with() {
    let mut options = Options::default();
    options.limits.pending_reads = 7;
    options.timing.heartbeat = Duration::from_millis(7);
    let members = Configuration::new([S1, S2, S3]);
    let snapshot = SnapshotMeta { last_included: at(2, 5), ..SnapshotMeta::founding(members) };
    let disk = PersistentState {
        snapshot: snapshot.clone(),
        base: at(1, 4),
        ..persistent(3, Some(S2), &[2, 2, 3])
    };
    let node = Server::on(options.clone(), disk).node;

    assert_eq!(node.limits(), &options.limits);
    assert_eq!(node.timing(), options.timing);
    assert_eq!(node.voted_for(), Some(S2));

    assert_eq!(node.log_base(), at(1, 4));
    assert_eq!(node.last_log(), at(3, 7));
    assert_eq!(node.durable_index(), Index(7));
    assert_eq!(node.term_at(Index(6)), Some(Term(2)));
    assert_eq!(node.log_terms().collect::<Vec<_>>(), [2, 2, 3].map(Term));
    assert_eq!(node.bytes_between(Index(4), Index(7)), 30);
    assert_eq!(node.log_configurations(), [(Index(0), snapshot.configuration.clone().into())]);

    assert_eq!(node.snapshot(), &snapshot);
    assert_eq!(node.commit_index(), Index(5));
    assert_eq!(node.applied(), Index(5));
    assert_eq!(node.log_since_snapshot(Index(7)), (2, 20));
}

#[test]
fn only_live_peers_have_unacknowledged_bytes() {
    let mut leader = leader_of(THREE_VOTERS);
    leader.propose(2);
    leader.match_with(&[S3]);
    assert_eq!(leader.node.unacknowledged_bytes(S2, leader.now), 20);
    assert_eq!(leader.node.unacknowledged_bytes(S3, leader.now), 0);

    leader.advance(351);
    assert_eq!(leader.node.unacknowledged_bytes(S2, leader.now), 0);
}

#[test]
fn the_log_is_withheld_from_a_saturated_peer_only_if_there_is_more_to_send() {
    let mut options = Options::default();
    options.limits.window_bytes = 20;
    let mut leader = leader_with(THREE_VOTERS, options);
    leader.propose(2);
    assert!(!leader.node.withholds_log_from(|_| true, leader.now));

    leader.match_with(&[S3]);
    leader.propose(1);
    assert!(leader.node.withholds_log_from(|peer| peer == S2, leader.now));
    assert!(!leader.node.withholds_log_from(|peer| peer == S3, leader.now));
}

#[test]
fn the_explorer_keeps_a_new_round_only_if_a_read_waits_for_it() {
    let mut leader = leader_of(THREE_VOTERS);
    let before = leader.node.clone();
    leader.wake();
    assert_eq!(leader.node.normalize_for_exploration(&before), Round(1));

    let before = leader.node.clone();
    leader.step(Input::Read { ticket: Ticket(1), lease: false });
    assert_eq!(leader.node.normalize_for_exploration(&before), Round(2));
    assert_ne!(leader.match_with(&[S2]), [], "the round still confirms the read");
}
