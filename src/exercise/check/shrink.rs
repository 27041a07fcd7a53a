//! Shrinks a scenario that a student's program fails, using the laboratory's shrinker. The student
//! runs the result again after fixing the mistake, so it must remain a scenario that a correct Raft
//! passes.
//!
//! The shrinker proposes smaller *candidate* scenarios, and keeps each one that *fails alike*: its
//! run produces a `Finding` for the same rule. Three kinds of failure need different handling:
//!
//! - A lack of progress is a mistake only after all faults have ended, so the final lines that heal
//!   the cluster must stay.
//! - A *message storm*, in which a server floods the network, is first tried without any faults.
//! - For any other failure, the scenario is first rewritten so that any line can be removed.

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
const FAULTLESS_SCENARIOS: [&str; 2] = [
    "servers 5\ntry timeout 1\nwait 5s",
    "servers 5\ntry timeout 1\nwait 100ms\ntry request 1\nwait 5s",
];
/// These orders are refused if a server is in the wrong condition, or if there is no leader.
const REFUSABLE: [&str; 6] = ["crash ", "recover ", "pause ", "timeout ", "request ", "snapshot "];

/// Runs a scenario, and returns its finding and the number of its steps.
type Run<'a> = &'a dyn Fn(&Scenario) -> io::Result<(Option<Finding>, usize)>;

/// Shrinks a failure in place. `closing` is the number of final lines that heal the cluster and
/// expect progress. It is `None` for a prepared scenario, whose earlier lines have expectations
/// too. A lack of progress in such a scenario is not shrunk.
pub(crate) fn shrink(
    failure: &mut Failure,
    closing: Option<usize>,
    run: Run<'_>,
) -> io::Result<()> {
    let original = failure.scenario.clone();
    let original_violation = violation(&failure.finding);
    let lacks_progress = failure.finding.is(rules::PROGRESS);
    let mut steps = 0;
    let is_storm = failure.finding.is(rules::STORM);
    let max_steps = if is_storm { 5 * MAX_STEPS } else { MAX_STEPS };

    // Runs a candidate, and adopts it if it breaks the same rule. Once the budget of steps is
    // spent, every candidate is rejected.
    let mut fails_alike = |candidate: &Scenario| {
        // A correct program must be able to pass the candidate, so reject one whose orders may be
        // refused. Candidates for a lack of progress are exempt from this test.
        let is_fair = lacks_progress || !may_be_refused(candidate);
        let has_too_few_servers = candidate.servers < Some(*SERVERS.start());
        if !is_fair || steps > max_steps || has_too_few_servers {
            return Ok(None);
        }

        let (finding, steps_taken) = run(candidate)?;
        // Detecting a hang or a lack of memory takes seconds. Charge such a run half of
        // `MAX_STEPS`, so that two of them use up the budget.
        let is_slow = |it: &Finding| it.is(rules::HANG) || it.is(rules::MEMORY);
        let penalty = if finding.as_ref().is_some_and(is_slow) { MAX_STEPS / 2 } else { 0 };
        steps += steps_taken + penalty;

        let Some(finding) = finding.filter(|it| it.name == failure.finding.name) else {
            return Ok(None);
        };
        failure.finding = finding;
        failure.scenario = candidate.clone();
        Ok(Some(violation(&failure.finding)))
    };

    if lacks_progress {
        // Keep the closing lines: without the orders that heal it, any cluster would fail.
        if let Some(closing_lines) = closing {
            shrink_scenario(
                &original,
                closing_lines,
                original_violation,
                MAX_RUNS,
                &mut fails_alike,
            )?;
        }
        return Ok(());
    }

    // Most message storms need no fault, so try scenarios without faults first.
    if is_storm {
        for text in &FAULTLESS_SCENARIOS {
            let faultless =
                Scenario::parse(text.as_bytes()).expect("invariant: these scenarios are valid");
            if fails_alike(&faultless)?.is_some() {
                return Ok(());
            }
        }
    }

    shrink_leniently(&original, fails_alike)
}

/// Rewrites a scenario so that any line can be removed, and then shrinks it.
///
/// Removing a line could make a later expectation fail, or a later order be refused. So this
/// function replaces each `expect` with a `wait`, and prefixes orders with `try`, which tolerates a
/// refusal. That changes the timing, so it tries several waits until the mistake reappears. A
/// mistake that needs a split vote may even need another seed.
fn shrink_leniently(
    original: &Scenario,
    mut fails_alike: impl FnMut(&Scenario) -> io::Result<Option<Violation>>,
) -> io::Result<()> {
    let with_own_seed = ["wait 1s", "wait 500ms", "wait 5s"].map(|wait| (wait, original.seed));
    let with_other_seeds = (2..32).map(|seed| ("wait 400ms", Some(seed)));
    for (wait, seed) in with_own_seed.into_iter().chain(with_other_seeds) {
        let mut lenient = rewritten(original, |line| match line {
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

/// Returns whether a line has an order that can be refused, and has no `try` that tolerates this.
fn is_refusable(line: &str) -> bool {
    let needs_leader = line.contains("leader") && !line.starts_with("try ");
    needs_leader || REFUSABLE.iter().any(|order| line.starts_with(order))
}

/// Whether an order could be refused when the scenario runs with another program, which may elect
/// other leaders. That matters only if some line mentions `leader`. For example, `recover 2` after
/// `crash leader` works only if server 2 was the leader.
fn may_be_refused(scenario: &Scenario) -> bool {
    let mut lines = scenario.steps.iter().map(|step| &*step.text);
    lines.clone().any(|line| line.contains("leader")) && lines.any(is_refusable)
}

/// Returns a copy of the scenario in which `change` has been applied to each line.
fn rewritten(scenario: &Scenario, change: impl Fn(&str) -> String) -> Scenario {
    let mut scenario = scenario.clone();
    for step in &mut scenario.steps {
        step.text = change(&step.text);
    }
    scenario
}
