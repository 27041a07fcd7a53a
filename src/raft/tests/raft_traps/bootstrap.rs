//! These tests check that new servers bootstrap a cluster, and that reinitialized ones do not
//! (TRAPS 34 and 45).

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_raft::{Change, Configuration, Message, Options, RoleKind, Term};

use crate::members::{led, milliseconds, voters};
use crate::support::cluster::Cluster;
use crate::support::disk::Disk;
use crate::support::node::*;

fn founders() -> Configuration {
    Configuration::new([S1, S2, S3])
}

/// Three servers with disks as `jangada init` leaves them.
fn initialized(options: &Options) -> Cluster {
    let disks = [S1, S2, S3].map(|id| (id, Disk::founding(&founders())));
    Cluster::with(3, options, &BTreeMap::from(disks))
}

/// 34: initial members cannot know whether they had a disk before. Two of three can bootstrap a
/// cluster nevertheless, even if the first leader crashes before the other has its entry.
#[test]
fn trap_34_recovering_founders_bootstrap_a_cluster() {
    let mut cluster = initialized(&Options::default());
    cluster.crash(S3);
    // One exchange for pre-votes and one for votes.
    for role in [RoleKind::PreCandidate, RoleKind::Leader] {
        cluster.wake(S1);
        cluster.deliver_round();
        cluster.deliver_round();
        assert_eq!(cluster.role(S1), role);
    }
    cluster.crash(S1);
    cluster.lose_if(|packet| packet.from == S1);
    assert!(cluster.terms(S2).is_empty());
    cluster.start(S1);
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.leader(), Some(S1), "S2 votes for it, though its log is not empty any more");

    cluster.start(S3);
    assert!(cluster.status(S3).recovering);
    cluster.run(milliseconds(500));
    assert!(!cluster.status(S3).recovering, "recovered from S1 and S2");
    cluster.crash(S1);
    cluster.run(Duration::from_secs(1));
    assert!(cluster.leader().is_some(), "S3 votes");
}

/// 34: S1 is the only one left of three initial members, and the others are initialized again to
/// bring them back. They are a majority of the initial members: if they elected a leader, S1 would
/// lose x.
#[test]
fn trap_34_no_bootstrap_while_a_founder_has_a_log() {
    let mut cluster = led(3);
    cluster.change(S1, Change::Voters(vec![S1])).expect("S1 leads");
    cluster.run(Duration::from_secs(2));
    for id in [S2, S3] {
        cluster.bootstrap_again(id, &Configuration::new([S1, S2, S3]));
    }
    cluster.run(Duration::from_secs(2));
    assert_eq!((cluster.leader(), voters(&cluster, S1)), (Some(S1), vec![S1]));

    cluster.change(S1, Change::Voters(vec![S1, S2, S3])).expect("S1 leads");
    cluster.run(Duration::from_secs(2));
    assert_eq!(voters(&cluster, S1), [S1, S2, S3]);
    assert_eq!(cluster.applied(S3), ["x"]);
}

/// 34: S2, one of four reinitialized founders, has got the log of S1, but has not recovered yet.
/// The others cannot reach S1. They must not take S2 for a server that has nothing.
#[test]
fn trap_34_no_bootstrap_while_a_recovering_founder_has_a_log() {
    let mut cluster = led(5);
    cluster.change(S1, Change::Voters(vec![S1])).expect("S1 leads");
    cluster.run(Duration::from_secs(2));
    for id in [S2, S3, S4, S5] {
        cluster.bootstrap_again(id, &Configuration::new([S1, S2, S3, S4, S5]));
    }
    cluster.change(S1, Change::AddLearner(S2)).expect("S1 leads");
    cluster.wake(S1);
    while cluster.deliver_if(|packet| !matches!(packet.message, Message::RejoinReply(_))) > 0 {}
    assert!(cluster.status(S2).recovering && !cluster.terms(S2).is_empty());
    cluster.crash(S1);
    cluster.lose_if(|packet| packet.from == S1);
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.leader(), None);
    cluster.start(S1);
    cluster.run(Duration::from_secs(1));
    assert_eq!((cluster.leader(), cluster.applied(S2)), (Some(S1), vec!["x".to_owned()]));
}

/// 34: S3 lost its disk and is initialized again, and S5, which has missed everything so far,
/// campaigns without pre-votes. If voting for S5 ended the recovery of S3, the two could then elect
/// S4, which lacks x.
#[test]
fn trap_34_forced_vote_does_not_end_recovery() {
    for options in [Options::default(), without_pre_vote()] {
        let mut cluster = Cluster::with(5, &options, &BTreeMap::new());
        cluster.partition(&[&[S1, S2, S3, S4], &[S5]]);
        cluster.elect(S1);
        cluster.partition(&[&[S1, S2, S3], &[S4], &[S5]]);
        cluster.propose(S1, &["x"]);
        cluster.deliver_all();
        assert_eq!(cluster.applied(S1), ["x"]);
        cluster.crash(S1);
        cluster.crash(S2);
        cluster.bootstrap_again(S3, &Configuration::new([S1, S2, S3, S4, S5]));
        cluster.heal();
        cluster.campaign(S5);
        cluster.run(Duration::from_secs(2));
        assert_eq!(cluster.leader(), None);
        cluster.start(S1);
        cluster.run(Duration::from_secs(2));
        assert_eq!(cluster.leader(), Some(S1));
        assert_eq!(cluster.applied(S3), ["x"]);
    }
}

/// Returns a cluster in which S1 has won the pre-vote, and has asked for votes in term 1.
fn in_first_election() -> Cluster {
    let mut cluster = initialized(&Options::default());
    cluster.wake(S1);
    cluster.deliver_round();
    cluster.deliver_round();
    assert_eq!((cluster.role(S1), cluster.status(S1).term), (RoleKind::Candidate, Term(1)));
    cluster
}

/// 45: S3 votes in the first election, but receives no entry. S1 and S2 commit x, and S2 is
/// reinitialized. S2 and S3 are then a majority with empty logs, and neither may be elected.
#[test]
fn trap_45_voter_without_entries_is_not_elected_by_a_reinitialized_server() {
    for first_to_time_out in [S2, S3] {
        let mut cluster = in_first_election();
        cluster.deliver_round();
        cluster.cut(S1, S3);
        cluster.deliver_all();
        cluster.propose(S1, &["x"]);
        cluster.deliver_all();
        assert_eq!(cluster.applied(S1), ["x"]);
        assert!(!cluster.status(S3).recovering && cluster.terms(S3).is_empty());

        cluster.crash(S1);
        cluster.bootstrap_again(S2, &founders());
        cluster.heal();
        cluster.wake(first_to_time_out);
        cluster.run(Duration::from_secs(5));
        assert_eq!(cluster.leader(), None);
        assert!(cluster.status(S2).recovering, "it has forgotten that it acknowledged x");

        cluster.start(S1);
        cluster.run(Duration::from_secs(5));
        for id in [S1, S2, S3] {
            assert_eq!(cluster.applied(id), ["x"]);
        }
    }
}

/// The requests of the first election are lost. S2 cannot know that S1 has not won with S3's vote.
#[test]
fn bootstrap_needs_all_founders_after_a_failed_election() {
    let mut cluster = in_first_election();
    cluster.lose_if(|packet| packet.from == S1);
    cluster.crash(S3);
    cluster.wake(S1);
    cluster.run(Duration::from_secs(5));
    assert_eq!(cluster.leader(), None);

    cluster.start(S3);
    cluster.run(Duration::from_secs(5));
    assert!(cluster.leader().is_some());
    assert!([S1, S2, S3].iter().all(|id| !cluster.status(*id).recovering));
}

#[test]
fn founders_bootstrap_without_the_option_pre_vote() {
    let mut cluster = initialized(&without_pre_vote());
    cluster.run(Duration::from_secs(5));
    assert!(cluster.leader().is_some());
    assert!([S1, S2, S3].iter().all(|id| !cluster.status(*id).recovering));
}
