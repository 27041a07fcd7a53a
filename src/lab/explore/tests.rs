//! These tests check that the explorer covers the expected states, and finds faults that are
//! injected into the core.

use jangada_invariants::Property;
use jangada_museum::Bug;
use jangada_museum::internal::replace_bug_of_run;
use jangada_raft::{Effect, Message, ServerId};

use super::report::{Bounds, ExtraBounds, Report, Verdict};
use super::search::{explore, search};

fn bounds(terms: u64, entries: u8, crashes: u8) -> Bounds {
    Bounds { terms, entries, crashes, states: 1_000_000, ..Bounds::default() }
}

/// Bounds of two terms with a membership change.
fn changing(servers: u64, members: &[u64], crashes: u8) -> Bounds {
    let members = members.iter().copied().map(ServerId).collect();
    Bounds { servers, members, ..bounds(2, 0, crashes) }
}

fn assert_complete(bounds: &Bounds) -> Report {
    let report = explore(bounds, |_| {});
    assert_eq!(report.verdict, Verdict::Complete, "{report}");
    report
}

/// Returns the violation and the counterexample for a core that omits some effects.
fn find_violation(bounds: &Bounds, effect_filter: fn(&Effect) -> bool) -> (Property, Vec<String>) {
    let report = search(bounds, ExtraBounds::default(), effect_filter, |_| {});
    match report.verdict {
        Verdict::Violated { violation, path } => (violation.property, path),
        Verdict::Complete | Verdict::StateLimitReached => panic!("nothing found: {report}"),
    }
}

#[test]
fn bounds_are_shown_in_singular_and_plural() {
    assert_eq!(bounds(2, 0, 1).to_string(), "3 servers, 2 terms, 0 commands, 1 crash");
    let one = Bounds { servers: 1, ..bounds(1, 1, 2) };
    assert_eq!(one.to_string(), "1 server, 1 term, 1 command, 2 crashes");
}

#[test]
fn one_server_alone() {
    let report = assert_complete(&Bounds { servers: 1, ..bounds(1, 1, 0) });
    assert_eq!((report.states, report.depth), (7, 4));
}

/// Pinned: the numbers are the same in every build and every run.
#[test]
fn two_servers() {
    let report = assert_complete(&Bounds { servers: 2, ..bounds(2, 1, 1) });
    assert_eq!(
        (report.states, report.configurations, report.transitions, report.depth),
        (3895, 2845, 14485, 31)
    );
}

#[test]
fn three_servers_in_one_term() {
    let report = assert_complete(&bounds(1, 0, 1));
    assert_eq!(
        (report.states, report.configurations, report.transitions, report.depth),
        (2084, 1258, 9254, 20)
    );
}

/// The removed server may be the leader.
#[test]
fn removes_one_of_two_servers() {
    let report = assert_complete(&changing(2, &[1], 1));
    assert_eq!((report.states, report.transitions, report.depth), (5648, 21510, 35));
    assert!(report.coverage["leader: change of members"] > 0);
}

/// The new server starts with an empty disk.
#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn replaces_the_only_server() {
    let report = assert_complete(&changing(1, &[2], 0));
    for what in ["leader: Rejoin", "follower: RejoinReply", "follower: TimeoutNow"] {
        assert!(report.coverage.contains_key(what), "{what}: {:#?}", report.coverage);
    }
}

/// A server that is still recovering on disk must not count towards a quorum.
#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn finds_recovery_that_is_not_saved() {
    let saves_none = |effect: &Effect| !matches!(effect, Effect::SaveRecovered);
    let (property, path) = find_violation(&changing(1, &[2], 0), saves_none);
    assert_eq!(property, Property::StableStorage, "{path:#?}");
}

/// docs/exploration.md names these bounds.
#[test]
fn bugs_of_membership_are_found() {
    let found = |bug, bounds: &Bounds| {
        replace_bug_of_run(Some(bug));
        let (property, path) = find_violation(bounds, |_| true);
        replace_bug_of_run(None);
        (property, path.len())
    };
    let one_for_another = changing(1, &[2], 1);
    let one_leaves = changing(2, &[1], 1);
    assert_eq!(found(Bug::ChangesOneByOne, &one_for_another), (Property::Configuration, 2));
    let alone = found(Bug::NewMajorityAloneDecides, &one_leaves);
    assert_eq!(alone, (Property::LeaderCompleteness, 9));
}

#[test]
fn finds_vote_that_is_not_saved() {
    let saves_no_vote = |effect: &Effect| !matches!(effect, Effect::SaveVote { .. });
    let (property, path) = find_violation(&bounds(1, 0, 1), saves_no_vote);
    assert_eq!(property, Property::StableStorage, "{path:#?}");
    assert_eq!(path.len(), 1, "{path:#?}");
}

/// The core wins the election, but cannot send a no-op that is not in the log.
#[test]
fn finds_no_op_that_is_not_written() {
    let writes_no_no_op = |effect: &Effect| !matches!(effect, Effect::AppendNoOp { .. });
    let (property, path) = find_violation(&bounds(1, 1, 0), writes_no_no_op);
    assert_eq!(property, Property::Assertion, "{path:#?}");
    let [stands, votes, wins] = &path[..] else { panic!("{path:#?}") };
    assert!(stands.starts_with("S1's election timer fires: saves term 1 with a vote for S1; "));
    assert!(votes.starts_with("S2 receives RequestVote term=1 last=0@0 from S1: "), "{votes}");
    assert!(wins.starts_with("S1 receives RequestVoteReply term=1 granted from S2: "), "{wins}");
}

/// Running out of memory must not be reported as success.
#[test]
fn state_limit_is_reported() {
    let report = explore(&Bounds { states: 100, ..bounds(2, 2, 2) }, |_| {});
    assert_eq!(report.verdict, Verdict::StateLimitReached);
    assert!(report.to_string().contains("more than 100 states"), "{report}");
}

/// Without vote requests, no server can lead, and nothing is violated.
#[test]
fn cluster_without_vote_requests_is_safe() {
    let says_nothing =
        |effect: &Effect| !matches!(effect, Effect::Send { message: Message::RequestVote(_), .. });
    let report = search(&bounds(2, 1, 0), ExtraBounds::default(), says_nothing, |_| {});
    assert_eq!(report.verdict, Verdict::Complete, "{report}");
    assert!(!report.coverage.contains_key("leader: proposal"), "{report}");
}
