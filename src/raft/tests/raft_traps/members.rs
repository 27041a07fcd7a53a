//! These tests guard against known mistakes in membership changes, recovery from lost disks and
//! leadership transfer. They cover TRAPS 31 to 45, 56 and 63, and related bugs of actix-raft and
//! similar projects.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_raft::{
    AppendEntriesReply, Change, ChangeRefusal, Configuration, Effect, ForcedBy, Index, Input,
    Limits, Message, Options, PersistentState, Rejoin, RejoinReply, RequestVote, RoleKind, Round,
    ServerId, SnapshotMeta, Term, Ticket, TimeoutNow, Timing, VoteRefusal,
};

use crate::support::cluster::{Cluster, Packet};
use crate::support::node::*;

const S6: ServerId = ServerId(6);

pub(crate) fn milliseconds(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A cluster in which S1 leads and `x` is committed.
pub(crate) fn led(size: u64) -> Cluster {
    let mut cluster = Cluster::new(size);
    cluster.elect(S1);
    cluster.propose(S1, &["x"]);
    cluster.deliver_all();
    cluster
}

pub(crate) fn voters(cluster: &Cluster, id: ServerId) -> Vec<ServerId> {
    let configuration = cluster.status(id).configuration;
    assert!(!configuration.is_changing(), "{configuration}");
    configuration.incoming().to_vec()
}

/// 31 (Ongaro on raft-dev, 2015): no membership change before an entry of the leader's own term is
/// committed.
#[test]
fn trap_31_membership_change_waits_for_the_no_op() {
    let mut cluster = led(4);
    cluster.crash(S1);
    cluster.run(milliseconds(140));
    cluster.campaign(S2);
    cluster.deliver_round();
    cluster.deliver_round();
    assert_eq!(cluster.role(S2), RoleKind::Leader);
    assert_eq!(cluster.change(S2, Change::Add(S5)), Err(ChangeRefusal::TooEarly));
    cluster.run(milliseconds(200));
    assert!(cluster.change(S2, Change::Add(S5)).is_ok());
}

/// 31, without the timing: two leaders that each change one server cannot decide independently,
/// because each change needs a majority of the previous voters.
#[test]
fn trap_31_two_changes_of_two_leaders_share_a_quorum() {
    let mut cluster = led(4);
    cluster.partition(&[&[S1, S2], &[S3, S4]]);
    cluster.change(S1, Change::Remove(S4)).expect("S3 and S4 were heard just now");
    cluster.run(milliseconds(300));
    assert!(cluster.status(S1).configured_at > cluster.status(S1).commit_index);
    assert!(cluster.leader().is_none() || cluster.leader() == Some(S1), "two of four elect nobody");
}

/// 32 (etcd raft e515a67): a joint configuration is part of the snapshot, and applies after a
/// restart.
#[test]
fn trap_32_a_snapshot_keeps_a_joint_configuration() {
    let joint = Configuration::joint([S1, S2, S3], [S1, S4, S5], []);
    let snapshot = SnapshotMeta {
        last_included: at(1, 5),
        configuration: joint.clone(),
        configured_at: Index(4),
    };
    let persistent = PersistentState { base: at(1, 5), snapshot, ..persistent(1, None, &[]) };
    let mut server = Server::on(without_pre_vote(), persistent);
    assert_eq!(server.status().configuration, joint);
    server.wake();
    for voter in [S4, S5] {
        server.receive(voter, vote_reply(2, false, Ok(())));
    }
    assert_eq!(server.role(), RoleKind::Candidate, "a majority of the new voters is not enough");
    server.receive(S2, vote_reply(2, false, Ok(())));
    assert_eq!(server.role(), RoleKind::Leader);
}

/// 35 (canonical/raft 323 and 250): when a configuration is truncated, the previous one applies
/// again.
#[test]
fn trap_35_truncated_configuration_is_reverted() {
    let mut cluster = led(3);
    cluster.partition(&[&[S1], &[S2, S3]]);
    cluster.change(S1, Change::Voters(vec![S1, S2])).expect("S1 leads");
    assert_eq!(cluster.status(S1).configured_at, Index(3));
    cluster.run(milliseconds(500));
    cluster.heal();
    cluster.run(milliseconds(500));
    for id in [S1, S2, S3] {
        assert_eq!(cluster.status(id).configured_at, Index(0));
        assert_eq!(voters(&cluster, id), [S1, S2, S3]);
    }
}

/// 36: a server that does not know of its removal keeps asking for votes, and the leader remains in
/// its term.
#[test]
fn trap_36_server_removed_while_partitioned_disturbs_nobody() {
    let mut cluster = led(3);
    cluster.partition(&[&[S1, S2], &[S3]]);
    cluster.change(S1, Change::Remove(S3)).expect("S1 leads");
    cluster.run(Duration::from_secs(3));
    assert_eq!(voters(&cluster, S1), [S1, S2]);
    cluster.heal();
    let term = cluster.status(S1).term;
    cluster.run(Duration::from_secs(3));
    assert_eq!((cluster.leader(), cluster.status(S1).term), (Some(S1), term));
}

/// 37 (NuRaft 470799d): a voter of priority 0 never campaigns, neither by its timer nor on request.
/// A configuration without any possible leader is refused.
#[test]
fn trap_37_a_voter_of_priority_0_never_leads() {
    let mut cluster = led(3);
    for id in [S2, S3] {
        cluster.change(id_of_leader(&cluster), Change::Priority(id, 0)).expect("S1 leads");
        cluster.run(milliseconds(100));
    }
    let refused = cluster.change(S1, Change::Priority(S1, 0));
    assert_eq!(refused, Err(ChangeRefusal::NobodyLeads));
    cluster.crash(S1);
    cluster.campaign(S2);
    cluster.run(Duration::from_secs(2));
    assert_eq!((cluster.role(S2), cluster.role(S3)), (RoleKind::Follower, RoleKind::Follower));
}

/// 37: nor is a leader removed while the only other server that may lead is down. Nobody would lead
/// until that is back, and nobody could change the members.
#[test]
fn trap_37_leader_without_possible_successor_is_not_removed() {
    let mut cluster = led(4);
    for id in [S2, S3] {
        cluster.change(S1, Change::Priority(id, 0)).expect("S1 leads");
        cluster.deliver_all();
    }
    cluster.crash(S4);
    cluster.run(milliseconds(400));
    assert_eq!(cluster.change(S1, Change::Remove(S1)), Err(ChangeRefusal::NobodyLeads));
}

fn id_of_leader(cluster: &Cluster) -> ServerId {
    cluster.leader().expect("a leader")
}

/// 38 (etcd's learners; RATIS-2283): a server that does not catch up remains a learner, and delays
/// no commit.
#[test]
fn trap_38_a_laggard_is_not_promoted() {
    let mut cluster = led(3);
    cluster.join(S4);
    cluster.change(S1, Change::Add(S4)).expect("S1 leads");
    cluster.server_mut(S4).disk.stalled = true;
    cluster.run(Duration::from_secs(2));
    assert!(!cluster.status(S1).configuration.is_voter(S4));
    cluster.propose(S1, &["y"]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(S1), ["x", "y"]);
    cluster.server_mut(S4).disk.stalled = false;
    cluster.persist_all(S4);
    cluster.run(Duration::from_secs(1));
    assert_eq!(voters(&cluster, S1), [S1, S2, S3, S4]);
}

/// 38: S4 has caught up, but lags again when S5 has, too. The two could not commit anything.
#[test]
fn trap_38_a_new_member_that_lags_again_is_not_promoted() {
    let mut cluster = led(3);
    cluster.join(S4);
    cluster.join(S5);
    cluster.change(S1, Change::Voters(vec![S4, S5])).expect("S1 leads");
    cluster.server_mut(S5).disk.stalled = true;
    cluster.run(milliseconds(500));
    cluster.server_mut(S4).disk.stalled = true;
    cluster.propose(S1, &["y"]);
    cluster.run(milliseconds(500));
    cluster.server_mut(S5).disk.stalled = false;
    cluster.persist_all(S5);
    cluster.run(milliseconds(500));
    cluster.propose(S1, &["z"]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(S1), ["x", "y", "z"]);
    cluster.server_mut(S4).disk.stalled = false;
    cluster.persist_all(S4);
    cluster.run(Duration::from_secs(1));
    assert_eq!(voters(&cluster, id_of_leader(&cluster)), [S4, S5]);
}

/// openraft 39690593 (actix-raft 0.6.1): a learner remains a learner after a restart.
#[test]
fn trap_actix_raft_061_a_learner_restarts_as_a_learner() {
    let mut cluster = led(3);
    cluster.join(S4);
    cluster.change(S1, Change::AddLearner(S4)).expect("S1 leads");
    cluster.run(milliseconds(300));
    cluster.crash(S4);
    cluster.start(S4);
    assert_eq!(cluster.status(S4).configuration.learners(), [S4]);
    cluster.partition(&[&[S1, S2, S3], &[S4]]);
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.role(S4), RoleKind::Follower);
}

/// Cancelling a change leaves those learners that existed before, but not servers that were only
/// added as future voters.
#[test]
fn cancelled_promotion_leaves_a_learner() {
    let mut cluster = led(3);
    cluster.join(S4);
    cluster.change(S1, Change::AddLearner(S4)).expect("S1 leads");
    cluster.run(milliseconds(300));
    cluster.crash(S4);
    for id in [S4, S5] {
        cluster.change(S1, Change::Add(id)).expect("S1 leads");
        cluster.run(milliseconds(100));
    }
    assert_eq!(cluster.status(S1).configuration.target(), [S1, S2, S3, S4, S5]);
    cluster.change(S1, Change::Voters(vec![S1, S2, S3])).expect("S1 leads");
    cluster.run(milliseconds(100));
    assert_eq!(voters(&cluster, S1), [S1, S2, S3]);
    assert_eq!(cluster.status(S1).configuration.learners(), [S4]);
}

/// 39: a member that is down while it is being removed delays neither the change nor later commits.
#[test]
fn trap_39_a_leaving_member_blocks_nothing() {
    let mut cluster = led(5);
    cluster.crash(S4);
    cluster.crash(S5);
    cluster.run(milliseconds(400));
    cluster.change(S1, Change::Voters(vec![S1, S2, S3])).expect("three of three answer");
    cluster.deliver_all();
    assert_eq!(voters(&cluster, S1), [S1, S2, S3]);
    cluster.propose(S1, &["y"]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(S1), ["x", "y"]);
    cluster.run(Duration::from_secs(2));
    let peers = cluster.status(S1).peers;
    assert_eq!(peers.iter().map(|peer| peer.id).collect::<Vec<_>>(), [S2, S3], "in the end");
}

/// 40 (openraft 0023cff1): a leader that is being removed leads until that is committed, and does
/// not count itself.
#[test]
fn trap_40_removed_leader_leads_until_removal_is_committed() {
    let mut cluster = led(3);
    cluster.change(S1, Change::Remove(S1)).expect("S1 leads");
    cluster.deliver_all();
    let leader = id_of_leader(&cluster);
    assert_ne!(leader, S1, "handed over");
    assert_eq!(voters(&cluster, leader), [S2, S3]);

    let mut cluster = led(3);
    cluster.change(S1, Change::Remove(S1)).expect("S1 leads");
    cluster.deliver_if(|packet| packet.from == S1);
    cluster.deliver_if(|packet| packet.from == S2);
    assert_eq!(cluster.status(S1).configuration.incoming(), [S2, S3]);
    cluster.partition(&[&[S1, S2], &[S3]]);
    cluster.run(milliseconds(100));
    assert_eq!(cluster.role(S1), RoleKind::Leader);
    let status = cluster.status(S1);
    assert!(status.commit_index < status.configured_at, "S2 alone is no majority of S2 and S3");
}

/// Thesis 4.2.2: a server that is being removed may have the most complete log, and be needed until
/// the removal is committed.
#[test]
fn trap_40_removed_voter_may_campaign_until_removal_is_committed() {
    let entry = jangada_raft::EntryMeta {
        configuration: Some(Configuration::new([S2, S3]).into()),
        ..jangada_raft::EntryMeta::new(Term(1), 0)
    };
    let joint = Configuration::joint([S1, S2, S3], [S2, S3], []);
    let disk = PersistentState { log: vec![entry], ..persistent(1, None, &[]) };
    let mut server = Server::member(joint, without_pre_vote(), disk);
    server.wake();
    assert_eq!(server.role(), RoleKind::Candidate);
    server.receive(S2, vote_reply(2, false, Ok(())));
    assert_eq!(server.role(), RoleKind::Candidate, "its own vote does not count");
    server.receive(S3, vote_reply(2, false, Ok(())));
    assert_eq!(server.role(), RoleKind::Leader);
}

/// 44 (etcd raft `confchange_disable_validation.txt`): one change at a time, and only if the
/// current configuration is the expected one.
#[test]
fn trap_44_a_second_change_waits_for_the_first() {
    let mut cluster = led(3);
    cluster.change(S1, Change::AddLearner(S4)).expect("S1 leads");
    assert_eq!(cluster.change(S1, Change::Add(S5)), Err(ChangeRefusal::UnderWay));
    cluster.deliver_all();
    let request = jangada_raft::ChangeRequest { change: Change::Add(S5), expected: Some(Index(0)) };
    let done = cluster.step(S1, Input::Change(&request), &[]);
    let changed = ChangeRefusal::Changed { expected: Index(0), found: Index(3) };
    assert_eq!(done.change, Some(Err(changed)));
    assert!(cluster.change(S1, Change::Add(S5)).is_ok());
}

/// A change is refused, with the names of the servers, if too few of the voters would answer, or if
/// those that do are recovering.
#[test]
fn a_change_that_loses_the_majority_is_refused() {
    let mut cluster = led(5);
    cluster.crash(S3);
    cluster.run(milliseconds(400));
    cluster.join(S4);
    cluster.exchange_heartbeats(S1);
    assert!(cluster.status(S4).recovering, "it answers, and has not recovered yet");
    let refused = cluster.change(S1, Change::Voters(vec![S1, S3, S4]));
    let refusal =
        ChangeRefusal::LosesMajority { voters: vec![S1, S3, S4], alive: vec![S1], needed: 2 };
    assert_eq!(refused, Err(refusal));
    let nobody = ChangeRefusal::LosesMajority { voters: vec![S3], alive: Vec::new(), needed: 1 };
    assert!(
        nobody.to_string().starts_with("of the voters S3, none would respond, and a majority is 1")
    );
}

/// S2 fails after the change was accepted, while S4 catches up. The old voters continue, and the
/// change completes when S2 is back.
#[test]
fn a_change_waits_while_it_would_lose_the_majority() {
    let mut cluster = led(3);
    cluster.join(S4);
    cluster.change(S1, Change::Voters(vec![S2, S4])).expect("S1 leads");
    cluster.server_mut(S4).disk.stalled = true;
    cluster.run(milliseconds(500));
    cluster.crash(S2);
    cluster.run(milliseconds(500));
    cluster.server_mut(S4).disk.stalled = false;
    cluster.persist_all(S4);
    cluster.run(milliseconds(500));
    cluster.propose(S1, &["y"]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(S1), ["x", "y"]);
    cluster.start(S2);
    cluster.run(Duration::from_secs(1));
    assert_eq!(voters(&cluster, id_of_leader(&cluster)), [S2, S4]);
}

/// 34 and 45 (RethinkDB 2.2.3, FAST'18): x is on S1 and S3. S3 loses its disk, and S1 is down. S2,
/// which lacks x, must not be elected, whether S3 joins or is initialized again.
#[test]
fn trap_34_server_with_lost_disk_does_not_vote() {
    for reinitialized in [false, true] {
        let mut cluster = Cluster::new(3);
        cluster.elect(S1);
        cluster.cut(S1, S2);
        cluster.propose(S1, &["x"]);
        cluster.deliver_all();
        assert_eq!(cluster.applied(S1), ["x"]);
        cluster.crash(S1);
        if reinitialized {
            cluster.bootstrap_again(S3, &Configuration::new([S1, S2, S3]));
        } else {
            cluster.join(S3);
        }
        cluster.heal();
        cluster.campaign(S2);
        cluster.run(Duration::from_secs(2));
        assert_eq!(cluster.leader(), None);
        cluster.start(S1);
        cluster.run(Duration::from_secs(2));
        assert_eq!(cluster.leader(), Some(S1));
        assert!(!cluster.status(S3).recovering, "recovered from S1 and S2");
        assert_eq!(cluster.applied(S3), ["x"]);
        let founders = cluster.status(S3).configuration;
        assert_eq!(founders.incoming(), [S1, S2, S3], "it knows the founders");
    }
}

/// 45: the acknowledgements of a recovering server commit nothing.
#[test]
fn trap_45_recovering_server_does_not_count_for_commit() {
    let mut cluster = led(3);
    cluster.partition(&[&[S1, S3], &[S2]]);
    cluster.join(S3);
    cluster.propose(S1, &["y"]);
    cluster.run(milliseconds(200));
    assert_eq!(cluster.server(S3).log.len(), cluster.server(S1).log.len(), "it has all of it");
    assert_eq!(cluster.applied(S1), ["x"]);
    assert!(cluster.status(S3).recovering);
    cluster.heal();
    cluster.elect_if_none();
    cluster.run(milliseconds(500));
    assert!(!cluster.status(S3).recovering);
    assert_eq!(cluster.applied(id_of_leader(&cluster)), ["x", "y"]);
}

/// 45: a server has recovered when the entry that it waits for is committed and on its disk, in
/// either order.
#[test]
fn trap_45_recovery_ends_once_its_entry_is_durable() {
    let recovered = |effects: &[Effect]| effects.contains(&Effect::SaveRecovered);
    for committed_first in [true, false] {
        let mut server = Server::on(Options::default(), PersistentState::joining());
        let effects = server.append(S2, 1, at(0, 0), &[1], 0);
        let [(S2, Message::Rejoin(asked)), (S2, Message::AppendEntriesReply(_))] =
            sent(&[&effects[..], &server.persist()[..]].concat())[..]
        else {
            panic!("it asks the leader, and answers: {effects:?}");
        };
        let term = Term(1);
        let life = asked.life;
        let entry = at(1, 2);
        server.receive(S2, Message::RejoinReply(RejoinReply { term, life, entry }));
        assert!(!recovered(&server.append(S2, 1, at(1, 1), &[1], 1)));
        let (first, second) = if committed_first {
            (server.append(S2, 1, at(1, 2), &[], 2), server.persist())
        } else {
            (server.persist(), server.append(S2, 1, at(1, 2), &[], 2))
        };
        assert!(!recovered(&first), "{first:?}");
        assert!(recovered(&second), "{second:?}");
    }
}

/// 45: the network duplicates a request to rejoin, and the copy arrives when the server has
/// recovered. It counts all the same: S2 is down, so nothing is committed without it.
#[test]
fn trap_45_late_request_does_not_suspend_a_recovered_server() {
    let mut cluster = led(3);
    cluster.join(S3);
    cluster.wake(S1);
    cluster.deliver_round();
    let asks = |packet: &&Packet| matches!(packet.message, Message::Rejoin(_));
    let request = cluster.network.iter().find(asks).cloned().expect("S3 asks the leader");
    cluster.run(milliseconds(500));
    assert!(!cluster.status(S3).recovering);
    cluster.crash(S2);
    cluster.inject(request);
    cluster.deliver_all();
    cluster.propose(S1, &["y"]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(S1), ["x", "y"]);
}

/// 45: a server recovers while it is cut off. It never repeats that it has the entry if the leader
/// asks about earlier ones; replication continues from there all the same.
#[test]
fn trap_45_lost_recovery_reply_does_not_stall_replication() {
    let limits = Limits { message_entries: 1, ..Limits::default() };
    let options = Options { limits, ..Options::default() };
    let mut cluster = Cluster::with(3, &options, &BTreeMap::new());
    cluster.elect(S1);
    cluster.propose(S1, &["x", "y"]);
    cluster.deliver_all();
    cluster.crash(S3);
    cluster.join(S3);
    let answers = |packet: &Packet| {
        packet.from == S3 && matches!(packet.message, Message::AppendEntriesReply(_))
    };
    cluster.wake(S1);
    while cluster.deliver_if(|packet| !answers(packet)) > 0 {}
    assert_eq!(cluster.status(S1).commit_index, Index(4), "the entry that S3 waits for");
    // S3 replies that it has nothing, then that it has the first entry, and is sent the others. One
    // of them is duplicated and arrives too early; its rejection is the last reply that S1
    // receives.
    cluster.deliver_if(answers);
    cluster.deliver_if(|packet| packet.to == S3);
    cluster.deliver_if(answers);
    let [.., third, _] = &cluster.network[..] else {
        panic!("entries 2, 3 and 4 are on their way")
    };
    cluster.inject(third.clone());
    cluster.deliver(cluster.network.len() - 1);
    let rejection = cluster.network.pop().expect("S3 lacks entry 2");
    cluster.cut(S3, S1);
    cluster.run(Duration::from_secs(1));
    assert!(!cluster.status(S3).recovering && cluster.leader() == Some(S1));
    cluster.heal();
    cluster.inject(rejection);
    cluster.run(milliseconds(500));
    cluster.crash(S2);
    cluster.propose(S1, &["z"]);
    cluster.run(milliseconds(100));
    assert_eq!(cluster.applied(S1), ["x", "y", "z"]);
}

/// 45: the entry that the server waits for may arrive as part of a snapshot.
#[test]
fn trap_45_a_server_recovers_by_a_snapshot_too() {
    let mut server = Server::on(Options::default(), PersistentState::joining());
    let [.., (S2, Message::Rejoin(asked)), _] = sent(&server.append(S2, 1, at(1, 9), &[], 0))[..]
    else {
        panic!("it asks the leader, and answers");
    };
    let term = Term(1);
    let life = asked.life;
    let entry = at(1, 4);
    server.receive(S2, Message::RejoinReply(RejoinReply { term, life, entry }));
    let snapshot = SnapshotMeta {
        last_included: at(1, 6),
        ..SnapshotMeta::founding(Configuration::new([S1, S2, S3]))
    };
    let installed = server.step(Input::SnapshotFetched(&snapshot));
    assert!(!installed.contains(&Effect::SaveRecovered), "{installed:?}");
    let durable = server.step(Input::Persisted { term, last: Index(6) });
    assert!(durable.contains(&Effect::SaveRecovered), "{durable:?}");
}

/// 56: a leader whose disk stalls while the others' work hands over, and reports why. It remains if
/// no majority can write: no other server could be elected, or commit the entry that reads wait
/// for.
#[test]
fn trap_56_leader_with_stalled_disk_hands_over() {
    for stalled in [&[S1][..], &[S1, S3], &[S1, S2, S3]] {
        let mut cluster = led(3);
        cluster.recording = true;
        for id in stalled {
            cluster.server_mut(*id).disk.stalled = true;
        }
        cluster.propose(S1, &["y"]);
        cluster.run(Duration::from_secs(1));
        let stays = stalled.len() > 1;
        assert_eq!(cluster.leader() == Some(S1), stays, "{stalled:?}");
        let said = cluster.take_events().iter().any(|line| line.contains("its disk has stalled"));
        assert_eq!(said, !stays, "{stalled:?}");
    }
}

/// canonical/raft 203: pre-votes do not prevent a handover, even though all servers hear from the
/// leader.
#[test]
fn trap_canonical_203_pre_vote_does_not_block_a_handover() {
    let mut cluster = led(3);
    cluster.hand_over(S1, Some(S3));
    cluster.deliver_all();
    assert_eq!((cluster.leader(), cluster.status(S3).term), (Some(S3), Term(2)));
}

/// 63 and openraft 2088: the target is dead. No write is accepted in the meantime. After the
/// minimum election timeout, the old leader resumes in its term, although it has begun no round for
/// so long.
#[test]
fn trap_63_a_failed_handover_ends_soon() {
    for election_timeout_max in [shortest_timeout(), longest_timeout()] {
        let timing = Timing { election_timeout_max, ..Timing::default() };
        let options = Options { timing, ..Options::default() };
        let mut cluster = Cluster::with(3, &options, &BTreeMap::new());
        cluster.elect(S1);
        cluster.hand_over(S1, Some(S3));
        cluster.crash(S3);
        let refused = cluster.propose(S1, &["y"]).refused;
        assert_eq!(refused, Some(jangada_raft::Refusal::HandingOver(S3)));
        cluster.run(shortest_timeout());
        assert_eq!((cluster.leader(), cluster.status(S1).term), (Some(S1), Term(1)));
        cluster.propose(S1, &["y"]);
        cluster.deliver_all();
        assert_eq!(cluster.applied(S1), ["y"]);
    }
}

/// S2 would be the successor, but its process has just ended.
#[test]
fn leader_does_not_hand_over_to_ended_process() {
    let mut cluster = led(5);
    cluster.crash(S2);
    cluster.gone(S1, S2);
    cluster.hand_over(S1, None);
    cluster.deliver_all();
    assert_eq!(cluster.leader(), Some(S3));
}

/// A late order to campaign is ignored by servers that have heard that the leader has resumed, and
/// by those that have just started and may have heard it.
#[test]
fn stale_timeout_now_is_ignored() {
    let order = |round| {
        let term = Term(1);
        let last_log = at(1, 1);
        Message::TimeoutNow(TimeoutNow { term, last_log, round: Round(round) })
    };
    let mut server = Server::with_log(3, 1, &[1]);
    server.receive(S2, append_entries(1, at(1, 1), 0, 1, 4));
    assert_eq!(server.receive(S2, order(3)), []);
    server.restart();
    assert_eq!(server.receive(S2, order(3)), []);
    server.heartbeat(S2, 1);
    server.receive(S2, order(3));
    assert_eq!(server.role(), RoleKind::Candidate);
}

/// Requests a vote in term 2 because the leader of term 1 handed over in this round.
fn handed_over(round: u64) -> Message {
    let term = Term(2);
    let last_log = at(1, 1);
    let forced = Some(ForcedBy::Leader(Round(round)));
    Message::RequestVote(RequestVote { term, last_log, pre_vote: false, forced })
}

/// Nor is a vote granted to such a candidate.
#[test]
fn stale_handover_candidate_gets_no_vote() {
    let mut voter = Server::with_log(3, 1, &[1]);
    voter.receive(S2, append_entries(1, at(1, 1), 0, 1, 4));
    let refused = vote_of(&voter.receive(S3, handed_over(3)));
    assert_eq!((refused.term, refused.vote), (Term(1), Err(VoteRefusal::LeaderAlive(S2))));
    voter.restart();
    let refused = vote_of(&voter.receive(S3, handed_over(3)));
    assert_eq!((refused.term, refused.vote), (Term(1), Err(VoteRefusal::JustStarted)));
    voter.heartbeat(S2, 1);
    assert_eq!(vote_of(&voter.receive(S3, handed_over(4))).vote, Ok(()));
}

/// The candidate of a stale handover gets no vote, even if the voter has already learned of the new
/// term from another server.
#[test]
fn stale_handover_candidate_gets_no_vote_in_known_term() {
    let mut voter = Server::with_log(3, 1, &[1]);
    voter.receive(S2, append_entries(1, at(1, 1), 0, 1, 4));
    voter.receive(S3, vote_reply(2, true, Err(VoteRefusal::StaleTerm)));
    assert_eq!((voter.term(), voter.status().voted_for), (2, None));
    let refused = vote_of(&voter.receive(S3, handed_over(3))).vote;
    assert_eq!(refused, Err(VoteRefusal::LeaderAlive(S2)), "it may have a lease again");
    voter.advance(shortest_timeout().as_millis() as u64);
    assert_eq!(vote_of(&voter.receive(S3, handed_over(3))).vote, Ok(()));
}

/// A voter of a higher priority that has caught up becomes leader, and then there are no more
/// elections.
#[test]
fn leader_hands_over_to_higher_priority_once() {
    let mut cluster = led(3);
    cluster.change(S1, Change::Priority(S3, 2)).expect("S1 leads");
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.leader(), Some(S3));
    let term = cluster.status(S3).term;
    cluster.run(Duration::from_secs(10));
    assert_eq!((cluster.leader(), cluster.status(S3).term), (Some(S3), term));
}

/// A follower's report of what it has applied always lags a little, which is no reason to wait.
#[test]
fn priority_handover_works_under_write_load() {
    let mut cluster = led(3);
    cluster.change(S1, Change::Priority(S3, 2)).expect("S1 leads");
    for _ in 0..100 {
        cluster.run(milliseconds(10));
        cluster.propose(id_of_leader(&cluster), &["y"]);
    }
    assert_eq!(cluster.leader(), Some(S3));
}

/// The replies take a while, and clients write all that is accepted. The next leader must have been
/// sent everything nevertheless.
#[test]
fn handover_works_while_clients_write_more_than_a_window() {
    let limits =
        Limits { message_bytes: 1, window_bytes: 2, uncommitted_bytes: 8, ..Limits::default() };
    let options = Options { limits, ..Options::default() };
    let mut cluster = Cluster::with(3, &options, &BTreeMap::new());
    cluster.elect(S1);
    cluster.propose(S1, &["x"; 8]);
    cluster.hand_over(S1, Some(S3));
    for _ in 0..20 {
        cluster.deliver_round();
        cluster.propose(S1, &["x"; 8]);
    }
    assert_eq!(cluster.leader(), Some(S3));
}

/// Continuous reads make the leader begin round after round, but never by its timer. It checks the
/// priorities all the same.
#[test]
fn priority_handover_works_under_read_load() {
    let mut cluster = led(3);
    cluster.change(S1, Change::Priority(S3, 2)).expect("S1 leads");
    for _ in 0..100 {
        cluster.run(milliseconds(10));
        cluster.read(id_of_leader(&cluster));
    }
    assert_eq!(cluster.leader(), Some(S3));
}

/// A membership change that had to wait for a handover resumes when the handover fails.
#[test]
fn membership_change_resumes_after_failed_handover() {
    let mut cluster = led(5);
    cluster.change(S1, Change::Remove(S5)).expect("S1 leads");
    cluster.hand_over(S1, Some(S2));
    cluster.crash(S2);
    for _ in 0..50 {
        cluster.run(milliseconds(10));
        cluster.read(S1);
    }
    assert_eq!(voters(&cluster, S1), [S1, S2, S3, S4]);
}

/// The disk of the preferred server has stalled: the next best server leads in the meantime.
#[test]
fn stalled_preferred_voter_does_not_block_next_best() {
    let mut cluster = led(3);
    for (id, priority) in [(S2, 2), (S3, 3)] {
        cluster.change(S1, Change::Priority(id, priority)).expect("S1 leads");
        cluster.deliver_all();
    }
    cluster.server_mut(S3).disk.stalled = true;
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.leader(), Some(S2));
}

/// The leader's last confirmation is seconds old, which was recent enough under the old timeouts.
/// The back-off after earlier failures is shortened as well.
#[test]
fn leader_applies_shorter_timeouts_at_once() {
    let seconds = Duration::from_secs;
    let timing = Timing {
        election_timeout_min: seconds(5),
        election_timeout_max: seconds(10),
        heartbeat: seconds(4),
    };
    let options = Options { timing, ..Options::default() };
    let mut cluster = Cluster::with(3, &options, &BTreeMap::new());
    cluster.elect(S1);
    cluster.change(S1, Change::Priority(S3, 2)).expect("S1 leads");
    cluster.deliver_all();
    cluster.advance(seconds(3));
    for id in [S1, S2, S3] {
        cluster.step(id, Input::SetTiming(Timing::default()), &[]);
    }
    cluster.run(seconds(1));
    assert_eq!((cluster.leader(), cluster.status(S1).term), (Some(S1), Term(1)));
    cluster.run(seconds(4));
    assert_eq!(cluster.leader(), Some(S3));
}

/// There is no other voter, and the leader's own disk is the last to write the entry of the trial,
/// so no reply follows in time.
#[test]
fn priority_handover_works_with_slow_leader_disk() {
    let mut cluster = led(3);
    cluster.change(S1, Change::Priority(S3, 2)).expect("S1 leads");
    cluster.deliver_all();
    cluster.crash(S2);
    cluster.server_mut(S1).disk.stalled = true;
    let before = cluster.status(S1).last_log;
    while cluster.status(S1).last_log == before {
        cluster.exchange_heartbeats(S1);
    }
    assert_eq!(cluster.leader(), Some(S1));
    cluster.server_mut(S1).disk.stalled = false;
    cluster.persist_all(S1);
    cluster.deliver_all();
    assert_eq!(cluster.leader(), Some(S3));
}

/// Only the leader can reach the preferred server, which passes every trial. No leader is deposed
/// for it, and the attempts become less frequent, because writes have to wait during each.
#[test]
fn unelectable_preferred_voter_deposes_nobody() {
    let mut cluster = led(5);
    cluster.change(S1, Change::Priority(S5, 2)).expect("S1 leads");
    for id in [S2, S3, S4] {
        cluster.cut(S5, id);
        cluster.cut(id, S5);
    }
    cluster.recording = true;
    cluster.run(Duration::from_secs(100));
    assert_eq!((cluster.leader(), cluster.status(S1).term), (Some(S1), Term(1)));
    let events = cluster.take_events();
    let failed = events.iter().filter(|event| event.contains("gives up handing over")).count();
    assert!((1..10).contains(&failed), "{failed}");
    cluster.heal();
    cluster.run(Duration::from_secs(60));
    assert_eq!((cluster.leader(), cluster.status(S5).term), (Some(S5), Term(2)));
}

/// The leader continues to send heartbeats during a handover. If messages are slow, these arrive
/// before the votes.
#[test]
fn a_heartbeat_does_not_end_a_handover() {
    let mut cluster = led(3);
    cluster.change(S1, Change::Priority(S3, 2)).expect("S1 leads");
    for _ in 0..10_000 {
        if cluster.role(S3) == RoleKind::PreCandidate {
            break;
        }
        if cluster.network.is_empty() {
            cluster.wake(S1);
        } else {
            cluster.deliver(0);
        }
    }
    cluster.wake(S1);
    assert!(cluster.deliver_if(|packet| packet.to == S3) > 0);
    assert_eq!(cluster.role(S3), RoleKind::PreCandidate);
    cluster.deliver_all();
    assert_eq!((cluster.leader(), cluster.status(S3).term), (Some(S3), Term(2)));
}

/// All members can be replaced without an interruption of service.
#[test]
fn all_members_can_be_replaced() {
    let mut cluster = led(3);
    for id in [S4, S5, S6] {
        cluster.join(id);
    }
    cluster.change(S1, Change::Voters(vec![S4, S5, S6])).expect("S1 leads");
    for count in 0..40 {
        cluster.run(milliseconds(25));
        let Some(leader) = cluster.leader() else { continue };
        let label = count.to_string();
        cluster.propose(leader, &[label.as_str()]);
    }
    cluster.run(milliseconds(500));
    let leader = id_of_leader(&cluster);
    assert_eq!(voters(&cluster, leader), [S4, S5, S6]);
    assert_eq!(cluster.applied(leader).len(), 41, "nothing was refused");
}

/// 45: entries that a server acknowledged while it was recovering count once it has recovered, even
/// if there is no other server whose reply would trigger a commit.
#[test]
fn trap_45_acknowledged_entries_count_after_recovery() {
    let mut leader = Server::of(3);
    leader.establish();
    let term = Term(leader.term());
    let round = leader.round();
    leader.receive(S2, Message::Rejoin(Rejoin { term, life: Ticket(7) }));
    let another = leader.receive(S2, Message::Rejoin(Rejoin { term, life: Ticket(8) }));
    assert_eq!(another, [], "one entry at a time, however often it asks");
    leader.propose(1);
    leader.persist();
    let reply = |index, recovering| match matched(term.0, index, round) {
        Message::AppendEntriesReply(reply) => {
            Message::AppendEntriesReply(AppendEntriesReply { recovering, ..reply })
        }
        other => other,
    };
    leader.receive(S2, reply(3, true));
    assert_eq!(leader.commit(), 1);
    leader.receive(S3, reply(2, false));
    assert_eq!(leader.commit(), 2, "the entry that it recovers by");
    leader.receive(S2, reply(3, false));
    assert_eq!(leader.commit(), 3);
}
