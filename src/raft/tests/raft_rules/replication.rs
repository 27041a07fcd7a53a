//! Replication stays within its limits, and sends no needless messages.

use jangada_raft::{AppendOutcome, Effect, Index, Input, Options, Refusal, Term};

use crate::support::node::*;
use crate::{THREE_VOTERS, follower, leader_with};

#[test]
fn uncommitted_entries_may_have_exactly_the_maximum_of_bytes() {
    let mut options = Options::default();
    options.limits.uncommitted_bytes = 20;
    let effects = leader_with(THREE_VOTERS, options).propose(3);
    assert!(effects.contains(&Effect::Accepted { first: Index(2), count: 2 }));
    assert!(effects.contains(&Effect::Refused(Refusal::Busy)));
}

#[test]
fn only_committed_entries_are_sent_a_few_at_a_time() {
    for (committed, messages) in [(3, 4), (4, 2)] {
        let mut options = Options::default();
        options.limits.message_bytes = 10;
        let mut leader = leader_with(THREE_VOTERS, options);
        let round = leader.round();
        leader.propose(4);
        leader.persist();
        leader.receive(S3, matched(1, committed, round));

        // S2 has missed the entries 2 to 5, each of which fills a message.
        leader.receive(S2, rejected(1, 5, at(1, 1), round));
        assert_eq!(sent(&leader.receive(S2, matched(1, 1, round))).len(), messages);
    }
}

/// Returns a follower whose disk is still writing three entries of term 1. Its new leader has
/// confirmed the first `confirmed` of them.
fn follower_with_slow_disk(confirmed: u64) -> Server {
    let mut follower = follower();
    follower.append(S2, 1, at(0, 0), &[1, 1, 1], 0);
    follower.append(S3, 2, at(0, 0), &vec![1; confirmed as usize], 0);
    follower
}

fn persist_up_to(follower: &mut Server, last: u64) -> Vec<Effect> {
    follower.step(Input::Persisted { term: Term(1), last: Index(last) })
}

#[test]
fn a_follower_replies_after_a_write_only_if_the_leader_waits_for_it() {
    assert_eq!(persist_up_to(&mut follower_with_slow_disk(0), 3), []);

    let mut follower = follower_with_slow_disk(1);
    let reply = answer_of(&persist_up_to(&mut follower, 1));
    assert_eq!(reply.outcome, AppendOutcome::Matched(Index(1)));
    assert_eq!(persist_up_to(&mut follower, 3), []);
}
