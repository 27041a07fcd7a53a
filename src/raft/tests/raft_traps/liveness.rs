//! These tests guard against known mistakes that keep a cluster from making progress, or let the
//! wrong members take part in elections (TRAPS 36 to 62). Clusters run in virtual time; messages
//! are delivered immediately unless a link is cut.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_raft::{
    Configuration, Effect, Index, Input, Message, Options, PersistentState, RoleKind, ServerId,
    Term, VoteRefusal,
};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::support::cluster::Cluster;
use crate::support::disk::Disk;
use crate::support::node::*;

/// Cuts the links between these pairs, in both directions.
fn cut(cluster: &mut Cluster, pairs: &[(ServerId, ServerId)]) {
    for (one, other) in pairs {
        cluster.cut(*one, *other);
        cluster.cut(*other, *one);
    }
}

/// Runs the cluster for `duration`, and asserts that `leader` leads in the same term throughout.
fn stays(cluster: &mut Cluster, leader: ServerId, duration: Duration) {
    let term = cluster.status(leader).term;
    for _ in 0..20 {
        cluster.run(duration / 20);
        let status = cluster.status(leader);
        assert_eq!((status.role, status.term), (RoleKind::Leader, term));
        assert_eq!(cluster.leader(), Some(leader), "and nobody in a higher term");
    }
}

/// Whether the cluster has a leader that commits a command soon.
fn progresses(cluster: &mut Cluster) -> bool {
    let before = cluster.committed.len();
    let Some(leader) = cluster.leader() else { return false };
    cluster.propose(leader, &["progress"]);
    cluster.run(Duration::from_millis(100));
    cluster.committed.len() > before
}

/// 36 (thesis 4.2.3; CockroachDB PR 104042): a server that does not know of its removal keeps
/// campaigning, in ever higher terms. Servers that hear from the leader ignore it.
#[test]
fn trap_36_a_removed_server_disturbs_nobody() {
    let mut follower = Server::with_log(3, 1, &[1]);
    follower.heartbeat(S2, 1);
    let mut leader = Server::of(3);
    leader.establish();
    for server in [&mut follower, &mut leader] {
        for term in 2..9 {
            let before = server.status();
            for message in [pre_vote(term, at(1, 9)), request_vote(term, at(1, 9))] {
                let reply = vote_of(&server.receive(S5, message));
                assert!(matches!(reply.vote, Err(VoteRefusal::LeaderAlive(_))), "{message}");
                assert_eq!(reply.term, Term(1));
            }
            assert_eq!(server.status(), before);
        }
    }
    follower.advance(shortest_timeout().as_millis() as u64);
    assert_eq!(vote_of(&follower.receive(S5, request_vote(9, at(1, 9)))).vote, Ok(()), "not ever");
}

/// 37 (hashicorp/raft GH-398, NuRaft 470799d, raft-rs 74f6aa4): only voters campaign.
#[test]
fn trap_37_a_learner_never_stands() {
    let configuration = Configuration::joint([], [S2, S3], [S1]);
    for options in [Options::default(), without_pre_vote()] {
        let mut learner =
            Server::member(configuration.clone(), options, PersistentState::default());
        for _ in 0..5 {
            let effects = learner.wake();
            assert_eq!(sent(&effects), []);
        }
        assert_eq!(learner.step(Input::Campaign), []);
        assert_eq!((learner.role(), learner.term()), (RoleKind::Follower, 0));
    }
}

/// 39 (openraft 4d58a51e): an unresponsive learner delays neither commits nor reads.
#[test]
fn trap_39_a_silent_learner_blocks_nothing() {
    let configuration = Configuration::joint([], [S1, S2], [S3]);
    let mut cluster = Cluster::of(&configuration, &Options::default(), &BTreeMap::new());
    cluster.crash(S3);
    cluster.elect(S1);
    assert!(progresses(&mut cluster));
    stays(&mut cluster, S1, longest_timeout() * 4);
    let read = cluster.read(S1);
    cluster.deliver_all();
    assert!(matches!(cluster.reads[&read].outcome, Some(Ok(_))));
}

/// 43 (etcd raft `campaign_learner_must_vote.txt`): a server that does not know yet that it has
/// become a voter grants its vote anyway.
#[test]
fn trap_43_learner_grants_vote_when_asked() {
    let configuration = Configuration::joint([], [S2, S3], [S1]);
    let mut learner = Server::member(configuration, Options::default(), PersistentState::default());
    assert_eq!(vote_of(&learner.receive(S2, pre_vote(1, at(0, 0)))).vote, Ok(()));
    assert_eq!(vote_of(&learner.receive(S2, request_vote(1, at(0, 0)))).vote, Ok(()));
}

/// 46 (Cloudflare, 2020-11-02): a switch fails partially. S1 and S2 cannot reach each other, but
/// both can reach S3. The leader remains, whichever server it is.
#[test]
fn trap_46_partial_partition_deposes_nobody() {
    for leader in [S1, S3] {
        let mut cluster = Cluster::new(3);
        cluster.elect(leader);
        cut(&mut cluster, &[(S1, S2)]);
        stays(&mut cluster, leader, Duration::from_secs(10));
        assert!(progresses(&mut cluster));
    }
}

/// 47 (decentralizedthoughts, 2020-12-12): of five servers, S4 can reach only S2, and S5 only S3.
#[test]
fn trap_47_servers_that_see_only_one_other_depose_nobody() {
    let mut cluster = Cluster::new(5);
    cluster.elect(S1);
    cut(&mut cluster, &[(S4, S1), (S4, S3), (S4, S5), (S5, S1), (S5, S2)]);
    stays(&mut cluster, S1, Duration::from_secs(10));
    assert!(progresses(&mut cluster));
}

/// 48 (etcd raft d4471b2): a granted pre-vote carries the requested term. The candidate would
/// ignore a reply with the voter's own, older term.
#[test]
fn trap_48_a_candidate_with_a_lower_term_completes_its_pre_vote() {
    let mut voter = Server::with_log(3, 1, &[1]);
    let reply = vote_of(&voter.receive(S2, pre_vote(4, at(1, 1))));
    assert_eq!((reply.term, reply.vote), (Term(4), Ok(())));
    let mut behind = Server::with_log(3, 3, &[1]);
    behind.wake();
    behind.receive(S2, vote_reply(4, true, Ok(())));
    assert_eq!((behind.role(), behind.term()), (RoleKind::Candidate, 4));
    // In a cluster: S1, the only server with all entries, is three terms behind.
    let disks = [(S1, Disk::with(2, None, &[1, 2])), (S2, Disk::with(5, None, &[1]))];
    let mut cluster = Cluster::with(3, &Options::default(), &disks.into_iter().collect());
    cluster.crash(S3);
    cluster.run(longest_timeout() * 4);
    assert_eq!(cluster.leader(), Some(S1));
}

/// 48: a pre-vote for a term that the voter has already entered is refused, because that election
/// could not be won.
#[test]
fn trap_48_a_pre_vote_for_a_term_that_has_begun_is_refused() {
    let mut voter = Server::with_log(3, 4, &[1]);
    let reply = vote_of(&voter.receive(S2, pre_vote(4, at(1, 1))));
    assert_eq!((reply.term, reply.vote), (Term(4), Err(VoteRefusal::StaleTerm)));
}

/// 48: replies to pre-votes never count as votes, however late they arrive.
#[test]
fn trap_48_pre_votes_elect_nobody() {
    let mut candidate = Server::with(3, without_pre_vote(), PersistentState::default());
    candidate.wake();
    for term in [1, 2] {
        candidate.receive(S2, vote_reply(term, true, Ok(())));
        candidate.receive(S3, vote_reply(term, true, Ok(())));
    }
    assert_eq!((candidate.role(), candidate.term()), (RoleKind::Candidate, 1));
}

/// 49 (etcd raft 3c7359d; raft-rs PR 42): a cluster in which only some servers use pre-vote elects
/// a leader every time.
#[test]
fn trap_49_servers_with_and_without_pre_vote_agree() {
    for without in [S1, S2, S3] {
        let mut cluster = Cluster::new(3);
        cluster.crash(without);
        cluster.server_mut(without).options = without_pre_vote();
        cluster.start(without);
        for _ in 0..3 {
            cluster.run(longest_timeout() * 4);
            let leader = cluster.leader().expect("a leader");
            assert!(progresses(&mut cluster));
            cluster.crash(leader);
            cluster.run(longest_timeout() * 4);
            assert!(cluster.leader().is_some(), "{without} without pre-vote, {leader} crashed");
            cluster.start(leader);
        }
    }
}

/// 50 (CockroachDB PR 104042; openraft t14): a leader that can send but not receive steps down.
#[test]
fn trap_50_a_deaf_leader_is_replaced() {
    let mut cluster = Cluster::new(3);
    cluster.elect(S1);
    cluster.cut(S2, S1);
    cluster.cut(S3, S1);
    cluster.run(longest_timeout());
    assert_eq!(cluster.role(S1), RoleKind::Follower);
    cluster.run(longest_timeout());
    assert!(cluster.leader().is_some_and(|leader| leader != S1));
    assert!(progresses(&mut cluster));
}

/// 50: leadership is extended according to when the answered message was sent, not when the reply
/// arrived.
#[test]
fn trap_50_late_replies_do_not_extend_leadership() {
    let mut leader = Server::of(3);
    leader.establish();
    leader.wake();
    let asked = leader.now;
    let round = leader.round();
    leader.advance(longest_timeout().as_millis() as u64 - 1);
    leader.receive(S2, matched(1, 1, round));
    assert_eq!(leader.role(), RoleKind::Leader);
    while leader.role() == RoleKind::Leader {
        leader.wake();
    }
    assert_eq!(leader.now, asked + longest_timeout());
}

/// 51: a leader that can receive but not send is replaced too, and becomes a follower when it can
/// be heard again.
#[test]
fn trap_51_a_mute_leader_is_replaced() {
    let mut cluster = Cluster::new(3);
    cluster.elect(S1);
    cluster.cut(S1, S2);
    cluster.cut(S1, S3);
    cluster.run(longest_timeout() * 2);
    let leader = cluster.leader().expect("a leader");
    assert_ne!(leader, S1);
    assert!(progresses(&mut cluster));
    cluster.heal();
    stays(&mut cluster, leader, Duration::from_secs(2));
    assert_eq!(cluster.status(S1).leader, Some(leader));
}

/// 52 (Omni-Paxos, EuroSys'23): a chain, in which only the server in the middle can lead
/// permanently; and a loss of links after which only one server can reach a majority.
#[test]
fn trap_52_whoever_reaches_a_majority_leads() {
    let mut chain = Cluster::new(3);
    cut(&mut chain, &[(S1, S3)]);
    chain.run(longest_timeout() * 4);
    let leader = chain.leader().expect("a leader");
    stays(&mut chain, leader, Duration::from_secs(5));
    assert!(progresses(&mut chain));

    let mut star = Cluster::new(5);
    star.elect(S1);
    assert!(progresses(&mut star));
    let rim = [S1, S2, S4, S5];
    let pairs: Vec<_> =
        rim.iter().flat_map(|one| rim.iter().map(move |other| (*one, *other))).collect();
    cut(&mut star, &pairs);
    star.run(longest_timeout() * 4);
    stays(&mut star, S3, Duration::from_secs(5));
    assert!(progresses(&mut star));
}

/// 53 (hashicorp/raft cda1ee8; goraft 44; etcd raft PR 50): if each server draws its own timeouts,
/// split votes end soon, even if a message takes a tenth of the minimum timeout.
#[test]
fn trap_53_split_votes_end_in_a_few_rounds() {
    for seed in 0..200 {
        let mut cluster = Cluster::with(5, &without_pre_vote(), &BTreeMap::new());
        for id in cluster.ids() {
            let mut stream = ChaCha8Rng::seed_from_u64(seed * 8 + id.0);
            cluster.server_mut(id).rng.fallback = Box::new(move || stream.next_u64());
            cluster.crash(id);
        }
        for id in cluster.ids() {
            cluster.start(id);
        }
        while cluster.leader().is_none() {
            cluster.advance(Duration::from_millis(15));
            cluster.deliver_round();
        }
        let term = cluster.ids().iter().map(|id| cluster.status(*id).term).max();
        assert!(term < Some(Term(6)), "seed {seed}: {term:?} elections");
    }
}

/// 53, after the end of the leader's process: messages take 30 ms, which is longer than the
/// intervals at which the other servers campaign. They neither keep splitting their votes nor give
/// up before the replies arrive.
#[test]
fn trap_53_dead_leader_is_replaced_despite_high_latency() {
    let options = Options { leases: false, ..Options::default() };
    let mut cluster = Cluster::with(3, &options, &BTreeMap::new());
    cluster.elect(S3);
    cluster.crash(S3);
    cluster.gone(S1, S3);
    cluster.gone(S2, S3);
    for _ in 0..4 {
        cluster.advance(Duration::from_millis(30));
        cluster.deliver_round();
    }
    assert_eq!(cluster.leader(), Some(S1), "two round trips");
}

/// 54 (openraft 228077a6): after a cold start of all servers, there is a leader within two election
/// timeouts.
#[test]
fn trap_54_a_cold_start_elects_within_two_timeouts() {
    let mut cluster = Cluster::new(5);
    cluster.elect(S2);
    assert!(progresses(&mut cluster));
    for id in cluster.ids() {
        cluster.crash(id);
    }
    for id in cluster.ids() {
        cluster.start(id);
    }
    cluster.run(longest_timeout() * 2);
    assert!(cluster.leader().is_some());
    assert_eq!(cluster.committed.len(), 3, "and what was committed is again");
}

/// 55 (LogCabin 200): heartbeats do not wait for any disk, however slow.
#[test]
fn trap_55_stalled_disks_depose_nobody() {
    let mut cluster = Cluster::new(3);
    cluster.elect(S1);
    for id in cluster.ids() {
        cluster.server_mut(id).disk.stalled = true;
    }
    for _ in 0..40 {
        cluster.propose(S1, &["waits"]);
        stays(&mut cluster, S1, Duration::from_millis(100));
    }
    assert_eq!(cluster.committed.len(), 1, "and nothing is committed that is on no disk");
    for id in cluster.ids() {
        cluster.persist_all(id);
    }
    cluster.deliver_all();
    assert_eq!(cluster.committed.len(), 41);
}

/// 56 (etcd 20418): if only the leader's disk stalls, entries are committed by the copies of the
/// others; the leader's own does not count.
#[test]
fn trap_56_a_leader_with_a_stalled_disk_still_commits() {
    let mut cluster = Cluster::new(3);
    cluster.elect(S1);
    cluster.server_mut(S1).disk.stalled = true;
    assert!(progresses(&mut cluster));
    cluster.crash(S3);
    cluster.propose(S1, &["on one disk"]);
    cluster.run(Duration::from_millis(100));
    assert_eq!(cluster.committed.len(), 2, "two have it, one of them on disk");
    cluster.persist_all(S1);
    assert_eq!(cluster.committed.len(), 3);
}

/// 62 (hashicorp/raft 497108f) and hashicorp/raft 606: the current leader may ask for votes again;
/// only other candidates are refused.
#[test]
fn trap_62_the_leader_itself_may_ask_for_pre_votes() {
    let mut follower = Server::with_log(3, 1, &[1]);
    follower.heartbeat(S2, 1);
    assert_eq!(vote_of(&follower.receive(S2, pre_vote(2, at(1, 1)))).vote, Ok(()));
    let refused = Err(VoteRefusal::LeaderAlive(S2));
    assert_eq!(vote_of(&follower.receive(S3, pre_vote(2, at(1, 1)))).vote, refused);
    assert_eq!(vote_of(&follower.receive(S2, request_vote(2, at(1, 1)))).vote, Ok(()));
}

/// Forced elections override leader stickiness, and the leader itself (thesis 4.2.3).
#[test]
fn trap_62_forced_election_bypasses_stickiness() {
    let mut leader = Server::of(3);
    leader.establish();
    let effects = leader.receive(S2, forced_vote(2, at(1, 1)));
    assert_eq!(vote_of(&effects).vote, Ok(()));
    assert_eq!(leader.role(), RoleKind::Follower);
    let mut follower = Server::with_log(3, 1, &[1]);
    follower.heartbeat(S2, 1);
    let forced = |effects: &[Effect]| {
        let forced = |message: &Message| match message {
            Message::RequestVote(request) => request.forced.is_some() && !request.pre_vote,
            _ => false,
        };
        sent(effects).iter().filter(|(_, message)| forced(message)).count()
    };
    assert_eq!(forced(&follower.step(Input::Campaign)), 2);
    assert_eq!(follower.status().last_log.index, Index(1));
}
