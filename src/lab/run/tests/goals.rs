//! These tests cover the expectations that lessons use as goals. Each is seen both to hold and to
//! fail.

use jangada_engine::internal::prelude::*;

use super::interventions::{STAGE, attempt, played, refusal, staged};
use super::*;
use crate::run::RunnerExt;

/// S1 leads term 1, and `notes` is entry 3.
const LED: &str = "timer 1 expire\nwait leader\nwrite notes \"one\"\nwait 100ms\n";
/// S1 is cut off with 4@1, and S2 leads term 2 with 4@2.
const DIVERGED: &str = "partition 1\n& expect unknown at 1 append notes \"lost\"\nwait 10ms\n\
                        timer 2 expire\nwait 100ms\n";

/// Checks after these lines that each condition holds and its opposite does not, or the reverse.
fn assert_verdicts(lines: &str, verdicts: &[(&str, bool)]) {
    let scenario = jangada_script::Scenario::parse(format!("{STAGE}{lines}").as_bytes()).unwrap();
    let check = async {
        let (mut runner, _) = runner_on(scenario.sandbox(), ClockKind::Virtual);
        for step in &scenario.steps {
            runner.run_line(&step.text).await.unwrap();
        }
        for &(condition, holds) in verdicts {
            for (not, holds) in [("", holds), ("not ", !holds)] {
                match runner.run_line(&format!("expect {not}{condition}")).await {
                    Ok(_) => assert!(holds, "{not}{condition}"),
                    Err(Failure::UnmetExpectation(unmet)) => assert!(!holds, "{unmet}"),
                    Err(failure) => panic!("{not}{condition}: {failure}"),
                }
            }
        }
    };
    run(ClockKind::Virtual, check).unwrap();
}

#[test]
fn write_creates_and_replaces_a_file() {
    staged(&format!(
        "{LED}expect content notes one\nwrite notes two words\nexpect content notes two words\n\
         expect refused write notes \"x\" if revision 0\nbatch write a \"1\"; write notes \"2\"\n\
         expect content a 1\nexpect content notes 2\n"
    ));
}

#[test]
fn bounds_and_files() {
    assert_verdicts(
        LED,
        &[
            ("term = 1", true),
            ("term 2 > 1", false),
            ("commit all <= 3", true),
            ("commit all < 3", false),
            ("leaders = 1", true),
            ("snapshot all", false),
            ("content notes one", true),
            ("content notes two", false),
            ("no file notes", false),
            ("linearizable", true),
            ("progress within 1s", true),
            ("split vote", false),
            ("stale read", false),
            ("violated", false),
        ],
    );
}

#[test]
fn entry_of_a_deposed_leader_is_overwritten_when_it_hears_of_the_next() {
    assert_verdicts(
        &format!("{LED}{DIVERGED}"),
        &[
            ("leaders = 2", true),
            ("entry 4@1 in 1", true),
            ("entry 4@1 in 2,3", false),
            ("entry 5@2 in all", false),
            ("entry 3@1 committed", true),
            ("entry 4@1 committed", false),
            ("entry 4@2 committed", true),
            ("entry 4@1 overwritten", false),
        ],
    );
    assert_verdicts(
        &format!("{LED}{DIVERGED}heal\nwait 200ms\n"),
        &[
            ("entry 4@2 in all", true),
            ("entry 4@1 overwritten", true),
            ("entry 3@1 overwritten", false),
            ("entry 5@1 overwritten", false),
        ],
    );
}

#[test]
fn snapshots_hold_entries_and_overwrite_them() {
    let lines = format!(
        "snapshots every 1000 keep 0\n{STAGE}{LED}{DIVERGED}snapshot 2,3\nwait 100ms\nheal\n\
         expect snapshot 1 = 4 within 1s\nexpect entry 3@1 in all\nexpect not entry 4@1 in all\n\
         expect entry 4@1 overwritten\nexpect not entry 3@1 overwritten\nquit\n"
    );
    let (done, shown, trace) = attempt(&lines);
    assert_contains(&trace, "S1 installed a snapshot");
    done.unwrap_or_else(|failure| panic!("{failure}\n{shown}"));
}

/// `why` replays the lines that wait for the past, too, and must come to the same run.
#[test]
fn why_explains_a_staged_run() {
    let text = format!(
        "{STAGE}timer 1 expire\nexpect entry 1@1 committed within 1s\nwait 100ms\ntimer 2 expire\n\
         wait 100ms\n"
    );
    let scenario = jangada_script::Scenario::parse(text.as_bytes()).unwrap();
    let timeline = crate::replay::Timeline::new(&scenario, Path::new("staged"));
    let question = jangada_script::Question::LostLeadership(jangada_raft::ServerId(1));
    let inquiry = jangada_script::Inquiry { question, at: None };
    let answer = crate::why::explain(&timeline, &inquiry, timeline.finish().unwrap()).unwrap();
    let answer = answer.to_string();
    // The entry is committed after 40 ms, and that is seen within 5 ms.
    let ordered = answer.lines().find(|line| line.ends_with("`timer 2 expire` was ordered"));
    assert!(ordered.is_some_and(|line| line.contains("0.14")), "{answer}");
    assert!(!answer.contains("pre-votes"), "{answer}");
}

#[test]
fn negation_is_about_each_server() {
    let failure = refusal(&format!("{STAGE}{LED}expect not role all leader"));
    assert_contains(&failure, "found: `role 1 leader` holds");
    assert_contains(&refusal(&format!("{STAGE}expect not role 9 leader")), "there is no S9");
    let unanswered = format!("{STAGE}{LED}crash all\nexpect not content notes two");
    assert!(attempt(&unanswered).0.is_err());
}

#[test]
fn lone_candidate_splits_no_vote() {
    let again = "wait 100ms\ntimer 1 expire\nwait 100ms\n";
    assert_verdicts(&format!("partition 1\ntimer 1 expire\n{again}"), &[("split vote", false)]);
    assert_verdicts("timer all expire\nwait 100ms\n", &[("split vote", false)]);
    assert_verdicts(&format!("timer all expire\n{again}"), &[("split vote", true)]);
}

#[test]
fn read_is_stale_only_if_it_misses_a_change_of_its_own_file() {
    let behind = format!("{LED}partition 3\nwrite other \"x\"\nat 3 cat notes stale\n");
    assert_verdicts(&behind, &[("stale read", false)]);
    for missed in
        ["append notes x\nat 3 cat notes stale\n", "expect refused at 3 cat other stale\n"]
    {
        assert_verdicts(&format!("{behind}{missed}"), &[("stale read", true)]);
    }
}

#[test]
fn leader_that_lasts_is_the_same_one() {
    let (_, trace) = played("servers 3\nexpect leader within 1s for 2s\ncrash 1\n");
    assert_contains(trace.lines().find(|line| line.ends_with("crash 1")).unwrap(), "2.");
    // Without latency, S2 takes over between two looks.
    let preferred = "servers 3\ntimeout 1\nwait 1s\nexpect leader for 1s\npriority 2 9\n";
    assert_contains(&refusal(&format!("{preferred}expect leader for 5s")), "there was an election");
    played(&format!("{preferred}expect leader within 5s for 5s\nexpect leader 2"));
}

#[test]
fn orders_are_expected_to_be_refused() {
    staged(
        "expect refused because \"no server leads\" crash leader\nexpect refused cut 1 <-> 9\n\
         expect refused drop message 7\nexpect not refused crash 1\nexpect role 1 dead\n",
    );
    assert_contains(&refusal("expect refused crash 1"), "the command succeeded");
    assert_contains(&refusal("expect refused because paused recover 1"), "already running");
}

/// The bugs of the museum are not in every build, so the monitor is told of a loss that had no
/// cause.
#[test]
fn expected_violation_is_no_failure() {
    let ends = |last: &str| {
        let scenario =
            jangada_script::Scenario::parse(format!("wait 1s\n{last}").as_bytes()).unwrap();
        let play = async {
            let (mut runner, _) = runner(3, 1, ClockKind::Virtual);
            let lost = jangada_invariants::internal::Fact::Lost {
                server: jangada_raft::ServerId(1),
                how: "",
            };
            runner.cluster().events().report(&lost);
            runner.run_scenario(&scenario, Path::new("")).await.map_err(|it| it.to_string())
        };
        run(ClockKind::Virtual, play).unwrap()
    };
    assert_eq!(ends("expect violated stable-storage"), Ok(()));
    assert_contains(&ends("expect not violated").unwrap_err(), "stable_storage is violated");
    let other = ends("expect violated election_safety").unwrap_err();
    assert_contains(&other, "only this is violated: stable_storage");
}
