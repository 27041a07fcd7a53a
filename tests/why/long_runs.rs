//! These tests ask `why` about incidents among hundreds of orders, some of which name their server
//! as `leader`. Each answer is checked as a reader would check it: by deleting what it names from
//! the scenario, and running that.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use jangada::raft::Time;
use jangada::replay::{StopReason, Timeline, Until};
use jangada::script::Scenario;
use jangada::why::Verdict;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{ask, assert_cause};

/// What leaves three servers without a leader, for how long to wait then, and whether it lasts.
const CAUSES: [(&[&str], &str, bool); 6] = [
    (&["crash leader"], "wait 50ms", false),
    (&["crash all"], "wait 1s", true),
    (&["pause leader"], "wait 50ms", false),
    (&["crash followers"], "wait 1s", true),
    (&["crash leader", "wait leader", "crash leader"], "wait 1s", true),
    (&["partition 1 | 2 | 3"], "wait 1s", true),
];

/// Adds about this many orders, which do no lasting harm. If they may, some change the leader.
fn harmless(lines: &mut Vec<String>, orders: usize, elections: bool, rng: &mut ChaCha8Rng) {
    for _ in 0..orders {
        let from = 1 + rng.next_u64() % 3;
        let time = 1 + rng.next_u64() % 5;
        match rng.next_u64() % 40 {
            0 if elections => lines.extend(
                ["wait leader", "crash leader", "wait leader", "recover all", "wait 300ms"]
                    .map(str::to_owned),
            ),
            1 if elections => lines.extend(["try transfer", "wait 300ms"].map(str::to_owned)),
            2..10 if elections => lines.push(format!("delay leader -> followers {time}ms")),
            10..20 => lines.push(format!("disk {from} {time}ms")),
            20..25 => lines.push(format!("duplicate {time}% {from} -> all")),
            25..30 => lines.push(format!("wait {time}ms\nclock-rate {from} 1.0{time}")),
            _ => lines.push(format!("delay {from} -> {} {time}ms", from % 3 + 1)),
        }
    }
}

/// Returns a scenario that ends without a leader, and the numbers of the lines that cause that.
fn incident(seed: u64, orders: usize) -> (String, Vec<usize>) {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let (cause, wait, lasts) = CAUSES[seed as usize % CAUSES.len()];
    let after = if lasts { rng.next_u64() as usize % orders } else { 0 };
    let mut lines = vec![format!("servers 3\nseed {seed}\nwait leader")];
    harmless(&mut lines, orders - after, true, rng);
    lines.push("wait 300ms".to_owned());
    let first = lines.join("\n").lines().count() + 1;
    let planted = (first..).zip(cause).filter(|(_, line)| !line.starts_with("wait"));
    lines.extend(cause.iter().chain([&wait]).map(|line| (*line).to_owned()));
    harmless(&mut lines, after, false, rng);
    (lines.join("\n") + "\n", planted.map(|(number, _)| number).collect())
}

/// Whether there is no leader at the end of the scenario without this line.
fn ends_without_leader(scenario: &str, deleted: usize) -> bool {
    let kept = (1..).zip(scenario.lines()).filter(|(number, _)| *number != deleted);
    let text: Vec<&str> = kept.map(|(_, line)| line).chain(["expect no leader"]).collect();
    let scenario = Scenario::parse(text.join("\n").as_bytes()).unwrap();
    let timeline = Timeline::new(&scenario, Path::new("test.jangada"));
    let until = Until { finished: true, ..Until::time(Time::default() + Duration::from_secs(600)) };
    match timeline.run(&BTreeSet::new(), until).unwrap().1 {
        StopReason::Finished => true,
        StopReason::Failed { step, .. } if step == scenario.steps.len() - 1 => false,
        reason => panic!("{reason:?}"),
    }
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn names_the_causes_among_up_to_500_orders() {
    let incidents = std::env::var("JANGADA_INCIDENTS").map_or(6, |count| count.parse().unwrap());
    for seed in 0..incidents {
        let (scenario, planted) =
            incident(seed, [70, 500, 10, 30, 20, 100, 500][seed as usize % 7]);
        assert!(ends_without_leader(&scenario, 0), "seed {seed}");
        let answer = ask(&scenario, "why no-leader");
        let named: Vec<usize> = answer.verdict.causes().iter().filter_map(|it| it.line).collect();
        assert_eq!(named, planted, "seed {seed}: {answer}");
        assert!(matches!(answer.verdict, Verdict::Because(_) | Verdict::EachNecessary(_)));
        assert!(named.iter().all(|line| !ends_without_leader(&scenario, *line)), "seed {seed}");
        // Each replay takes as long as the run, so their number must not grow with it.
        assert!(answer.replays <= 40, "seed {seed}: {} replays", answer.replays);
    }
}

#[test]
#[ignore = "slow: scripts/check slow_tests"]
fn the_other_questions_find_a_cause_that_lies_hundreds_of_orders_back() {
    for (cause, question) in [
        ("cut leader -> all", "why 3 lost leadership"),
        ("cut leader -> 1", "why 3 refused its vote"),
        ("disk all stall\n& at leader append f x", "why 4 is not committed"),
    ] {
        let noise = "delay 1 -> 2 1ms\ndelay 2 -> 1 2ms\n".repeat(250);
        let scenario = format!(
            "servers 3\nseed 7\nwait leader\nload Cargo.toml as f\n{cause}\n{noise}wait 400ms\nquit\n"
        );
        assert_cause(&ask(&scenario, question), 5);
    }
}

#[test]
fn finds_orders_that_are_each_enough_among_many() {
    let noise = "delay 1 -> 2 1ms\n".repeat(200);
    let scenario = format!("servers 3\nwait 1s\nloss 100%\n{noise}crash all\n{noise}wait 1s\n");
    let answer = ask(&scenario, "why no-leader");
    let Verdict::EachSufficient(causes) = &answer.verdict else { panic!("{answer}") };
    assert_eq!(causes.iter().filter_map(|cause| cause.line).collect::<Vec<_>>(), [3, 204]);
}
