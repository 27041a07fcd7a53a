//! These tests execute the orders that only a sandbox can carry out, such as holding timers and
//! messages.

use std::collections::BTreeSet;

use jangada_raft::{ServerId, Time};
use jangada_script::Scenario;

use super::*;
use crate::replay::{StopReason, Timeline, Until};
use crate::run::RunnerExt;

/// Three servers with the Raft of the paper, none of which does anything by itself.
pub(super) const STAGE: &str = "servers 3\nraft paper\nlatency 10ms\ntimer all hold\n";

/// Runs a scenario, which must pass. Returns what it has shown, and its trace.
pub(super) fn played(text: &str) -> (String, String) {
    let (done, shown, trace) = attempt(text);
    done.unwrap_or_else(|failure| panic!("{failure}\n{shown}\n{trace}"));
    (shown, trace)
}

pub(super) fn attempt(text: &str) -> (Result<(), Failure>, String, String) {
    let scenario = Scenario::parse(text.as_bytes()).unwrap();
    let play = async {
        let (mut runner, screen) = runner_on(scenario.sandbox(), ClockKind::Virtual);
        let trace = Rc::new(RefCell::new(String::new()));
        let written = trace.clone();
        let events = runner.cluster().events();
        events.watch_trace(move |line| writeln!(written.borrow_mut(), "{line}").unwrap());
        let done = runner.run_scenario(&scenario, Path::new("test.jangada")).await;
        (done, screen.text(), trace.take())
    };
    run(ClockKind::Virtual, play).unwrap()
}

pub(super) fn staged(lines: &str) -> (String, String) {
    played(&format!("{STAGE}{lines}"))
}

/// Returns why the scenario fails.
pub(super) fn refusal(text: &str) -> String {
    attempt(text).0.expect_err(text).to_string()
}

#[test]
fn paper_raft_has_no_pre_vote_and_no_check_quorum() {
    let lines = "timeout 1\nwait leader\npartition 1\nwait 2s\nexpect role 1 stale\n";
    let (_, trace) = played(&format!("servers 3\nraft paper\n{lines}"));
    assert!(!trace.contains("PreVote"), "{trace}");
    assert_contains(&refusal(&format!("servers 3\n{lines}")), "S1 is pre-candidate");
}

#[test]
fn paper_raft_outlasts_restarts_and_has_no_fast_failover() {
    let (_, trace) = played(
        "servers 3\nfailover fast\nraft paper\ncrash all\nrecover all\nwait leader\ncrash leader\n\
         expect no leader for 90ms\nexpect leader within 5s\n",
    );
    assert!(!trace.contains("PreVote"), "{trace}");
}

#[test]
fn follower_of_the_paper_votes_although_it_has_a_leader() {
    let (_, trace) = staged(
        "timer 1 expire\nwait 100ms\nexpect leader 1\ntimer 2 expire\nwait 40ms\nexpect leader 2\n",
    );
    assert!(!trace.contains("forced"), "{trace}");
}

#[test]
fn held_timers_stay_held_until_they_run() {
    staged(
        "expect no leader for 2s\ncrash all\nrecover all\nexpect no leader for 2s\ntimer 3 run\n\
         expect leader 3 within 400ms\nwait 50ms\nadd 4\nwait members 1,2,3,4\ncrash 3\nwait 2s\n\
         expect role 1,2,4 follower\n",
    );
}

#[test]
fn timer_does_not_expire_under_a_lease_or_on_a_leader() {
    let led = "servers 3\ntimeout 1\nwait leader\n";
    assert_contains(&refusal(&format!("{led}timer 2 expire")), "lease may rely on S2");
    assert_contains(&refusal(&format!("{led}timer 1 expire")), "S1 leads, and has no election");
    played(&format!(
        "{led}timer all hold\npartition 2\nwait 1s\nexpect role 2 follower\ntimer 2 expire\n\
         expect role 2 pre-candidate\n"
    ));
}

#[test]
fn latency_outlasts_heal() {
    let (shown, _) = staged("heal\ntimer 1 expire\nwait 1ms\nmessages\nmessages 2\nstatus\n");
    assert_contains(&shown, "     1  S1 -> S2  due at 0.010 s     RequestVote term=1 last=0@0\n");
    assert_contains(&shown, "message 2: S1 -> S3 RequestVote term=1 last=0@0\nsent at 0.000 s");
    assert_contains(&shown, "in force: raft paper\nin force: timer 1,2,3 hold\nin force: latency");
}

#[test]
fn messages_are_dropped_by_number_or_before_they_are_sent() {
    let (_, trace) = staged(
        "drop next RequestVote 1 -> 3\ntimer 1 expire\nwait 1ms\ndrop message 1\n\
         expect no leader for 1s\ntimer 1 expire\nexpect leader 1 within 50ms\n",
    );
    assert_contains(&trace, "0.000000 S1 -x S3 #2 dropped by order");
    assert_contains(&trace, "0.001000 S1 -x S2 #1 dropped by order");
    assert_eq!(trace.matches(" -x ").count(), 2, "{trace}");
    assert_contains(&refusal(&format!("{STAGE}drop message 9")), "message 9 is not in flight");
}

#[test]
fn held_message_outlasts_a_crash_and_arrives_when_released() {
    let (shown, trace) = staged(
        "hold every RequestVote\ntimer 1 expire\nwait 1s\ncrash 2\nrecover 2\nstatus\n\
         release next RequestVote 1 -> 2\nexpect leader 1 within 50ms\nwait 1s\nheal\nstatus\n",
    );
    assert_contains(&trace, "1.000000 S2 <- S1 #1\n");
    assert!(trace.find("order: heal").unwrap() < trace.find("S3 <- S1 #2\n").unwrap());
    assert_eq!(shown.matches("in force: hold every RequestVote\n").count(), 1, "{shown}");
    assert_contains(&shown, "held: 2 messages");
}

#[test]
fn copy_of_a_message_has_its_own_number() {
    let (_, trace) = staged(
        "timer 1 expire\nwait 1ms\nduplicate message 1\nhold message 3\nwait 1s\ndeliver message 3\n",
    );
    assert_contains(&trace, "0.010000 S2 <- S1 #1\n");
    assert_contains(&trace, "1.001000 S2 <- S1 #3\n");
}

#[test]
fn entries_are_picked_by_their_index() {
    staged(
        "timer 1 expire\nwait leader\ndrop every entries with 2 leader -> 3\n\
         expect progress within 1s\nwait 1s\nexpect commit 3 >= 1\nexpect commit 2 >= 2\n\
         release every AppendEntries\nexpect caught-up 3 within 1s\n",
    );
    let cut_off =
        "timer 1 expire\nwait leader\ndrop every entries with 2\nexpect progress within 1s";
    assert_contains(&refusal(&format!("{STAGE}{cut_off}")), "expect progress");
}

#[test]
fn entries_per_message_limits_what_a_follower_gets_at_once() {
    let lines = "timer 1 expire\nwait leader\ncrash 3\nclients 2 for 500ms\nwait jobs\nrecover 3\n\
                 expect caught-up 3 within 5s\n";
    let has_batches = |(_, trace): (String, String)| {
        let ranges = trace.split(" entries=").skip(1);
        ranges
            .map(|it| it.split(' ').next().unwrap().split_once("..").unwrap())
            .any(|(a, b)| a != b)
    };
    assert!(has_batches(staged(lines)));
    assert!(!has_batches(staged(&format!("entries-per-message 1\n{lines}"))));
}

#[test]
fn bytes_take_time_on_a_link_with_a_rate() {
    let seconds = run(ClockKind::Virtual, async {
        let (mut runner, _) = runner(2, 1, ClockKind::Virtual);
        for line in ["raft paper", "timer all hold", "timer 1 expire", "wait leader"] {
            runner.run_line(line).await.unwrap();
        }
        let sandbox = runner.cluster();
        sandbox.set_rate(ServerId(1).into(), ServerId(2).into(), Some(800_000)).await.unwrap();
        let began = sandbox.clock().now();
        let content = Bytes::from(vec![7; 10_000]);
        sandbox.client().load("file", 10_000, content, false, |_| {}).await.unwrap();
        sandbox.clock().now().since(began).as_secs_f64()
    });
    assert!((0.1..0.13).contains(&seconds.unwrap()));
}

#[test]
fn what_waits_on_a_link_is_lost_with_its_sender_and_sent_by_heal() {
    let slow = "rate 1 -> all 100bit\ntimer 1 expire\nwait 1s\nmessages\n";
    let (shown, trace) = staged(&format!("{slow}crash 1\n"));
    assert_contains(&shown, "waits on its link");
    assert_contains(&trace, "S1 -x S2 #1 its sender crashed");
    staged(&format!("{slow}heal\nexpect leader 1 within 50ms\n"));
}

/// The run with the bug and one without take turns on this thread.
#[test]
fn bug_is_on_in_its_own_run_only() {
    let moves = "hold every AppendEntries\ntimer 1,2 expire\nwait 1s\n";
    let with_bug = format!("{STAGE}bug votes-twice\nwait 1s\n{moves}");
    let until = |ms: u64| Until::time(Time::from_nanos(ms * 1_000_000));
    let timelines = [with_bug, format!("{STAGE}wait 1s\n{moves}")]
        .map(|text| Timeline::new(&Scenario::parse(text.as_bytes()).unwrap(), Path::new("")));
    let none = BTreeSet::new();
    let mut runs = timelines.each_ref().map(|it| it.run(&none, until(500)).unwrap().0);
    let failed = [0, 1].map(|at| {
        let stop = runs[at].follow(timelines[at].steps(), &none, until(3_000));
        matches!(stop, StopReason::Failed { .. })
    });
    assert_eq!(failed, [true, false]);
    assert!(!jangada_museum::internal::is_on(jangada_museum::Bug::VotesTwice));
}
