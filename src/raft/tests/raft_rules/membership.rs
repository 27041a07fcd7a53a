//! A leader limits the members, and keeps a removed server as a peer only for a while.

use jangada_raft::internal::MAX_MEMBERS;
use jangada_raft::{AppendEntriesReply, Change, ChangeRefusal, Effect, Index, ServerId};

use crate::leader_of;
use crate::support::node::*;

/// Returns the only voter, which has just committed the removal of the learner S2 at index 2.
fn leader_after_removal() -> Server {
    let mut leader = leader_of("voters S1 learners S2");
    leader.change(Change::Remove(S2));
    leader.persist();
    assert_eq!(leader.commit(), 2);
    leader
}

fn has_peers(leader: &Server) -> bool {
    !leader.status().peers.is_empty()
}

#[test]
fn a_change_that_changes_nothing_appends_nothing() {
    let mut leader = leader_of("voters S1 S2");
    assert_eq!(leader.change(Change::Voters(vec![S1, S2])), [Effect::ChangeAccepted(Index(0))]);
}

#[test]
fn a_cluster_may_have_exactly_the_maximum_of_members() {
    let mut leader = leader_of("voters S1");
    let voters = |count: usize| Change::Voters((1..=count as u64).map(ServerId).collect());
    let refusal = Effect::ChangeRefused(ChangeRefusal::TooMany(MAX_MEMBERS));
    assert_eq!(leader.change(voters(MAX_MEMBERS + 1)), [refusal]);
    assert!(leader.change(voters(MAX_MEMBERS)).contains(&Effect::ChangeAccepted(Index(2))));
}

#[test]
fn a_silent_server_that_was_just_removed_is_added_like_a_new_one() {
    let mut leader = leader_after_removal();
    leader.run_rounds(10, &[]);
    assert!(!leader.status().peers[0].alive);
    assert!(leader.change(Change::Add(S2)).contains(&Effect::ChangeAccepted(Index(3))));
}

#[test]
fn a_removed_server_is_a_peer_for_four_election_timeouts() {
    let mut leader = leader_after_removal();
    leader.run_rounds(4 * 7 - 1, &[]);
    assert!(has_peers(&leader));
    leader.wake();
    assert!(!has_peers(&leader));
}

#[test]
fn a_removed_server_is_a_peer_until_it_has_applied_its_removal() {
    let mut leader = leader_after_removal();
    for (applied, is_peer) in [(Index(1), true), (Index(2), false)] {
        leader.receive(S2, AppendEntriesReply { applied, ..leader.acknowledgement() }.into());
        leader.wake();
        assert_eq!(has_peers(&leader), is_peer);
    }
}
