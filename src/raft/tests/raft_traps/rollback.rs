//! A server cannot know that its disk was rolled back to an older copy. These tests check that its
//! leader notices, and does not count on it until it has recovered.

use jangada_raft::{Effect, Index};

use crate::support::cluster::Cluster;
use crate::support::node::*;

/// The entries that S2 has lost according to the leader.
fn lost(effects: &[Effect]) -> Option<(u64, u64)> {
    effects.iter().find_map(|effect| match effect {
        Effect::RolledBack { peer: S2, first, last } => Some((first.0, last.0)),
        _ => None,
    })
}

/// A leader in term 2, whose log begins with an entry of term 1. In the previous round, all servers
/// acknowledged four entries.
fn leader() -> Server {
    let mut leader = Server::with_log(3, 1, &[1]);
    leader.establish();
    leader.propose(2);
    leader.persist();
    leader.match_all();
    assert_eq!((leader.term(), leader.commit()), (2, 4));
    let round = leader.round();
    leader.wake();
    assert_eq!(leader.round(), round + 1);
    leader
}

/// A rejection proves nothing if it answers a message from before the leader had received the
/// acknowledgement, however late it arrives. Nor does a rejection of later entries.
#[test]
fn rollback_is_proven_only_by_a_later_round() {
    let mut leader = leader();
    let round = leader.round();
    for answer in [
        rejected(2, 4, at(1, 1), round - 1),
        rejected(2, 9, at(2, 4), round),
        rejected(2, 4, at(0, 0), 0),
        matched(2, 1, round),
    ] {
        assert_eq!(lost(&leader.receive(S2, answer)), None, "{answer}");
        assert_eq!(leader.status().peers[0].match_index, Index(4), "{answer}");
    }
    leader.propose(1);
    leader.receive(S2, matched(2, 5, round));
    let late = leader.receive(S2, rejected(2, 5, at(2, 4), round));
    assert_eq!(lost(&late), None, "entry 5 has come since");
    leader.wake();
    assert_eq!(lost(&leader.receive(S2, rejected(2, 5, at(2, 3), round + 1))), Some((4, 5)));
    assert_eq!((leader.status().peers[0].match_index, leader.commit()), (Index(0), 4));
}

/// The older copy may be as long as the log, and date from before some of its entries were
/// replaced.
#[test]
fn detects_rollback_to_replaced_entries() {
    let mut leader = leader();
    let answer = rejected(2, 4, at(1, 4), leader.round());
    assert_eq!(lost(&leader.receive(S2, answer)), Some((4, 4)));
}

/// The server may have lost a vote, too: its entries count only after the others have committed an
/// entry without it.
#[test]
fn rolled_back_server_counts_after_recovery() {
    let mut leader = leader();
    let round = leader.round();
    assert_eq!(lost(&leader.receive(S2, rejected(2, 4, at(1, 1), round))), Some((2, 4)));
    leader.propose(1);
    leader.persist();
    // From before the rollback; then it has everything.
    for index in [4, 6] {
        leader.receive(S2, matched(2, index, round));
        assert_eq!(leader.commit(), 4);
    }
    leader.receive(S3, matched(2, 5, round));
    assert_eq!(leader.commit(), 5, "the entry that S2 recovers by");
    leader.receive(S2, matched(2, 5, round));
    assert_eq!(leader.commit(), 6, "S2 has acknowledged more before this late reply");
}

/// An operator restores an older copy of S3's disk. S3 receives the entries that it lost, and then
/// the cluster works without S2 again.
#[test]
fn rolled_back_server_is_sent_its_lost_entries() {
    let mut cluster = Cluster::new(3);
    cluster.elect(S1);
    cluster.propose(S1, &["a"]);
    cluster.deliver_all();
    let older = cluster.server(S3).disk.clone();
    cluster.propose(S1, &["b", "c"]);
    cluster.deliver_all();
    cluster.crash(S3);
    cluster.server_mut(S3).disk = older;
    cluster.start(S3);
    cluster.run(longest_timeout());
    assert_eq!(cluster.applied(S3), ["a", "b", "c"]);
    cluster.crash(S2);
    cluster.propose(S1, &["d"]);
    cluster.deliver_all();
    assert_eq!(cluster.applied(S1), ["a", "b", "c", "d"]);
}
