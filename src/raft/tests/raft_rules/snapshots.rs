//! A leader offers the right snapshot for as long as a follower needs it, and compacts no entry
//! that a working follower waits for.

use jangada_raft::internal::prelude::*;
use jangada_raft::{
    AppendOutcome, Configuration, Effect, Fetched, Index, Input, InstallSnapshotReply, Message,
    Options, Round, SnapshotMeta, Term, Ticket,
};

use crate::support::node::*;
use crate::{THREE_VOTERS, follower, leader_of, leader_with};

/// Appends entries, and commits them with S3 alone.
fn commit_without_s2(leader: &mut Server, count: usize) {
    leader.propose(count);
    leader.persist();
    leader.match_with(&[S3]);
}

/// Returns a leader that offers S2 a snapshot up to index 5. Its log begins after index 4.
fn offering_leader() -> Server {
    let mut options = Options::default();
    options.limits.kept_entries = 1;
    let mut leader = leader_with(THREE_VOTERS, options);
    commit_without_s2(&mut leader, 4);
    leader.step(Input::PeerGone(S2));
    assert_eq!(leader.take_snapshot(5), [Effect::Compact(Index(4))]);

    let effects = leader.receive(S2, rejected(1, 5, at(1, 1), leader.round()));
    assert_eq!(offers(&effects), [5]);
    leader
}

/// Returns the last index of each snapshot that the effects offer.
fn offers(effects: &[Effect]) -> Vec<u64> {
    let last_index = |(_, message)| match message {
        Message::InstallSnapshot(offer) => Some(offer.last_included.index.0),
        _ => None,
    };
    sent(effects).into_iter().filter_map(last_index).collect()
}

#[test]
fn only_a_heartbeat_repeats_an_offer() {
    let mut leader = offering_leader();
    assert_eq!(offers(&leader.propose(1)), []);
    assert_eq!(offers(&leader.wake()), [5]);
}

#[test]
fn the_driver_can_see_which_peer_gets_a_snapshot() {
    let leader = offering_leader();
    for (server, gets_snapshot) in [(S2, true), (S3, false)] {
        let is_selected = |peer| peer == server;
        assert_eq!(leader.node.sends_snapshot_to(is_selected, leader.now), gets_snapshot);
        assert_eq!(leader.node.withholds_log_from(is_selected, leader.now), gets_snapshot);
    }
}

#[test]
fn an_offer_is_replaced_when_the_log_no_longer_continues_its_snapshot() {
    let mut leader = offering_leader();
    leader.step(Input::PeerGone(S2));
    commit_without_s2(&mut leader, 2);
    assert_eq!(leader.take_snapshot(7), [Effect::Compact(Index(6))]);
    assert_eq!(offers(&leader.wake()), [7]);
}

#[test]
fn an_offer_ends_when_the_peer_turns_out_to_have_the_compacted_entries() {
    let mut leader = offering_leader();
    let round = leader.round();
    let effects = leader.receive(S2, matched(1, 4, round));
    assert_eq!(sent(&effects), [(S2, append_entries(1, at(1, 4), 1, 5, round))]);
}

#[test]
fn the_reply_to_an_offer_confirms_a_read_unless_the_peer_is_recovering() {
    let mut leader = offering_leader();
    leader.read(1);
    let reply = InstallSnapshotReply {
        term: Term(1),
        round: Round(leader.round()),
        last_included: at(1, 5),
        want: None,
        have: Fetched::default(),
        recovering: false,
    };
    assert_eq!(leader.receive(S2, InstallSnapshotReply { recovering: true, ..reply }.into()), []);

    let answer = Effect::ReadReady { ticket: Ticket(1), index: Index(5) };
    assert_eq!(leader.receive(S2, reply.into()), [answer]);
}

#[test]
fn the_late_report_of_an_older_snapshot_is_ignored() {
    let mut leader = leader_of(THREE_VOTERS);
    commit_without_s2(&mut leader, 4);
    leader.take_snapshot(5);
    leader.take_snapshot(3);
    assert_eq!(leader.status().snapshot, Index(5));
}

#[test]
fn a_saturated_peer_gets_no_snapshot_whose_entries_it_was_sent() {
    let mut options = Options::default();
    options.limits.window_bytes = 20;
    let mut leader = leader_with(THREE_VOTERS, options);
    commit_without_s2(&mut leader, 2);
    assert_eq!(leader.take_snapshot(3), []);

    // The driver reports the snapshot again to free space. S2 is saturated, and has only entry 1.
    assert_eq!(leader.take_snapshot(3), [Effect::Compact(Index(1))]);
}

/// Installs a snapshot up to 5@1, whose configuration is from index 4.
fn install(follower: &mut Server) -> Vec<Effect> {
    follower.step(Input::SnapshotFetched(&SnapshotMeta {
        last_included: at(1, 5),
        configuration: Configuration::new([S1, S2]),
        configured_at: Index(4),
    }))
}

#[test]
fn an_installed_snapshot_reports_its_configuration_as_committed() {
    let configuration = Configuration::new([S1, S2]).into();
    assert!(install(&mut follower()).contains(&Effect::Configured { at: Index(4), configuration }));
}

#[test]
fn the_log_check_applies_to_the_last_entry_of_a_snapshot() {
    let mut follower = follower();
    install(&mut follower);
    let reply = answer_of(&follower.append(S3, 2, at(2, 5), &[], 0));
    assert_eq!(reply.outcome, AppendOutcome::Rejected { prev: Index(5), hint: at(1, 5) });
}
