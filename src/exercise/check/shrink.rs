//! Shrinks a scenario that a student's program fails, using the laboratory's shrinker. The student
//! runs the result again after fixing the mistake, so it must remain a scenario that a correct Raft
//! passes.

use std::io;

use jangada_lab::internal::shrink_scenario;
use jangada_lab::sim::Violation;
use jangada_script::Scenario;

use crate::check::Failure;
use crate::finding::Finding;
use crate::referee::rules;
use crate::sandbox::SERVERS;

/// The maximum number of runs while shrinking.
const MAX_RUNS: u64 = 600;
/// The maximum number of steps that the program takes in all those runs together.
const MAX_STEPS: usize = 60_000;
/// Scenarios without faults. A message storm takes thousands of steps in each run, and most storms
/// need no fault, so these scenarios are tried first.
const CALM: [&str; 2] = [
    "servers 5\ntry timeout 1\nwait 5s",
    "servers 5\ntry timeout 1\nwait 100ms\ntry request 1\nwait 5s",
];
/// These orders are refused if a server is in the wrong condition, or if there is no leader.
const REFUSABLE: [&str; 6] = ["crash ", "recover ", "pause ", "timeout ", "request ", "snapshot "];

/// Runs a scenario, and returns its finding and the number of its steps.
type Run<'a> = &'a dyn Fn(&Scenario) -> io::Result<(Option<Finding>, usize)>;

/// Shrinks a failure in place. `closing` is the number of final lines that heal the cluster and
/// expect progress. It is `None` if earlier lines have expectations too.
pub(crate) fn shrink(
    failure: &mut Failure,
    closing: Option<usize>,
    run: Run<'_>,
) -> io::Result<()> {
    let original = failure.scenario.clone();
    let first = violation(&failure.finding);
    let lacks_progress = failure.finding.is(rules::PROGRESS);
    let mut steps = 0;
    let is_storm = failure.finding.is(rules::STORM);
    let max_steps = if is_storm { 5 * MAX_STEPS } else { MAX_STEPS };

    // Runs a candidate, and adopts it if it breaks the same rule. Once the budget of steps is
    // spent, every candidate is rejected.
    let mut fails_alike = |candidate: &Scenario| {
        let is_fair = lacks_progress || !may_be_refused(candidate);
        if !is_fair || steps > max_steps || candidate.servers < Some(*SERVERS.start()) {
            return Ok(None);
        }
        let (finding, taken) = run(candidate)?;
        // Detecting a hang takes seconds, so the budget allows only two such runs.
        let is_slow = |it: &Finding| it.is(rules::HANG) || it.is(rules::MEMORY);
        let penalty = if finding.as_ref().is_some_and(is_slow) { MAX_STEPS / 2 } else { 0 };
        steps += taken + penalty;

        let Some(finding) = finding.filter(|it| it.name == failure.finding.name) else {
            return Ok(None);
        };
        failure.finding = finding;
        failure.scenario = candidate.clone();
        Ok(Some(violation(&failure.finding)))
    };

    if lacks_progress {
        // Keep the closing lines: without the orders that heal it, any cluster would fail.
        let shrunk = closing
            .map(|fixed| shrink_scenario(&original, fixed, first, MAX_RUNS, &mut fails_alike));
        return shrunk.transpose().map(drop);
    }

    // Most message storms need no fault, so try scenarios without faults first.
    if is_storm {
        for calm in &CALM {
            let calm =
                Scenario::parse(calm.as_bytes()).expect("invariant: these scenarios are valid");
            if fails_alike(&calm)?.is_some() {
                return Ok(());
            }
        }
    }

    // Replace expectations with waits, and let orders fail, so that any line can be removed. Waits
    // change the timing, so a mistake that needs a split vote may need another seed.
    let with_own_seed = ["wait 1s", "wait 500ms", "wait 5s"].map(|wait| (wait, original.seed));
    let with_other_seeds = (2..32).map(|seed| ("wait 400ms", Some(seed)));
    for (wait, seed) in with_own_seed.into_iter().chain(with_other_seeds) {
        let mut lenient = rewritten(&original, |line| match line {
            _ if line.starts_with("expect ") => wait.to_owned(),
            _ if is_refusable(line) => format!("try {line}"),
            _ => line.to_owned(),
        });
        lenient.seed = seed;
        if let Some(violation) = fails_alike(&lenient)? {
            let shrunk = shrink_scenario(&lenient, 0, violation, MAX_RUNS, &mut fails_alike)?;
            // Drop the `try`s again if the scenario still fails without them.
            let plain =
                rewritten(&shrunk.scenario, |line| line.trim_start_matches("try ").to_owned());
            return fails_alike(&plain).map(drop);
        }
    }
    Ok(())
}

fn violation(finding: &Finding) -> Violation {
    Violation { property: finding.name.clone(), text: finding.what.clone(), at: finding.at }
}

fn is_refusable(line: &str) -> bool {
    REFUSABLE.iter().any(|order| line.starts_with(order))
        || line.contains("leader") && !line.starts_with("try ")
}

/// Whether an order could be refused when the scenario runs with another program, which may elect
/// other leaders.
fn may_be_refused(scenario: &Scenario) -> bool {
    let mut lines = scenario.steps.iter().map(|step| &*step.text);
    lines.clone().any(|line| line.contains("leader")) && lines.any(is_refusable)
}

fn rewritten(scenario: &Scenario, change: impl Fn(&str) -> String) -> Scenario {
    let mut scenario = scenario.clone();
    for step in &mut scenario.steps {
        step.text = change(&step.text);
    }
    scenario
}
