//! A `why` without a question is about whatever has gone wrong. This module finds the violation,
//! the failed check or the failed call in a run, and explains it.
//!
//! For a violation or a failed check, it replays the run with fewer and fewer of its lines, to find
//! a small set that still causes the failure. For a call, it asks the specific `why` questions that
//! could explain it, such as why there was no leader.

use std::collections::BTreeSet;
use std::io;

use jangada_engine::internal::prelude::*;
use jangada_raft::Time;
use jangada_script::internal::{
    AnyInquiry, AnyQuestion, ClusterState, Expectation, Statement, pluralize,
};
use jangada_why::Verdict;

use super::explanation::{TIMEOUT, explain_unless};
use crate::replay::replayer::ReplayerExt;
use crate::replay::{Ending, Played, Replayer, StopReason, Timeline, Until};
use crate::run::Failure;
use crate::run::shown_calls::ShownCall;

/// The most replays for one answer.
const MAX_REPLAYS: usize = 256;

/// Explains the first violation in a run, up to the point that the replayer `present` has reached.
/// If there is none, explains the latest safety check that failed, or the latest call that failed
/// or is still waiting. The work is cancelled as soon as `given_up` returns `true`.
///
/// # Errors
/// Fails for the same reasons as [`explain_unless`].
pub fn explain_failure(
    given_up: &dyn Fn() -> bool,
    timeline: &Timeline,
    present: &Replayer,
) -> io::Result<String> {
    let now = present.now();
    let played = present.played();
    let run = Run { given_up, timeline, played };

    if let Some((at, violation)) = present.sandbox().events().timed_violations().first() {
        // Replay the steps that had begun by then. Any of them may be left out, as long as the same
        // property is still violated.
        let steps_begun = played.partition_point(|step| step.began <= *at);
        let lines = run.lines_needed(steps_begun, steps_begun, *at, &|replayer, _| {
            replayer.sandbox().violation().is_some_and(|found| found.property == violation.property)
        })?;
        return Ok(format!("At {at} s, {violation}\n{lines}"));
    }

    // There is no violation. Explain the latest failed check or unsuccessful call, whichever is
    // later.
    let failed_check = played.iter().enumerate().rev().find_map(|(position, step)| match step {
        Played { statement: Some(statement), end: Some((at, Ending::Failed)), .. }
            if checks_safety(statement) =>
        {
            Some((position, statement, *at))
        }
        _ => None,
    });
    let calls = present.latest_calls();
    // `done` is `Some(false)` for a call that was not carried out, and `None` for one that still
    // waits or whose outcome is unknown.
    let failed_call = calls.iter().rev().find(|call| call.done != Some(true));
    match (failed_check, failed_call) {
        (Some((position, check, at)), _) if failed_call.is_none_or(|call| call.began <= at) => {
            // Any step before the check may be left out, but the check itself must stay.
            let lines = run
                .lines_needed(position, position + 1, at, &|_, unmet| unmet.contains(&position))?;
            Ok(format!("At {at} s, `{check}` did not hold.\n{lines}"))
        }
        (_, Some(call)) => run.explain_call(call, now),
        _ => Ok(
            "Nothing is violated, and no recent call has failed or is waiting; `help why` lists \
             other questions."
                .to_owned(),
        ),
    }
}

/// Returns whether the statement expects a safety property. Such a property holds in a run without
/// any commands, so some commands must have caused its failure.
fn checks_safety(statement: &Statement) -> bool {
    use ClusterState::{FilesEqual, StatesEqual};
    use Expectation::{Linearizable, State};
    matches!(
        statement,
        Statement::Expect(Linearizable | State { state: FilesEqual | StatesEqual, .. })
    )
}

/// Removes steps from `kept` while `is_enough` confirms that the rest reproduce the failure.
/// Returns the remaining steps and the number of replays, including the caller's replay with all
/// steps.
fn minimize_steps(
    mut kept: Vec<usize>,
    is_enough: &dyn Fn(&[usize]) -> io::Result<bool>,
) -> io::Result<(Vec<usize>, usize)> {
    // Try to leave out a whole group of steps, and split it in two if the failure disappears.
    // Repeat until a pass removes nothing, or the limit on replays is reached.
    let mut replays = 1;
    let mut before = Vec::new();
    while kept != before {
        before.clone_from(&kept);
        let mut groups = vec![&before[..]];
        while let Some(group) = groups.pop().filter(|group| !group.is_empty())
            && replays < MAX_REPLAYS
        {
            replays += 1;
            let mut fewer = kept.clone();
            fewer.retain(|step| group.binary_search(step).is_err());
            if is_enough(&fewer)? {
                kept = fewer;
            } else if group.len() > 1 {
                groups.extend(group.chunks(group.len().div_ceil(2)));
            }
        }
    }
    Ok((kept, replays))
}

/// The run to explain: its script, and the steps that were executed so far.
struct Run<'a> {
    /// Returns `true` once the caller has cancelled the question.
    given_up: &'a dyn Fn() -> bool,
    timeline: &'a Timeline,
    played: &'a [Played],
}

impl Run<'_> {
    /// Returns a text that says how a call ended or that it still waits, and what kept the cluster
    /// from answering it.
    fn explain_call(&self, call: &ShownCall, now: Time) -> io::Result<String> {
        let command = &call.command;
        let at = call.ended.unwrap_or(now);
        let outcome = match call.ended {
            None => format!("`{command}` has waited for an answer since {} s.", call.began),
            Some(ended) => format!("At {ended} s, `{command}` ended with: {}", call.text),
        };

        // Replay the run up to that moment, to learn the servers' commit indexes.
        let mut replayer = self.timeline.replayer(None)?;
        replayer.follow_past_failures(self.timeline.steps(), &BTreeSet::new(), Until::time(at));
        let servers = replayer.status().map(|status| status.servers).unwrap_or_default();
        drop(replayer);

        // Ask the questions that may explain the delay: why there is no leader, why the first
        // uncommitted entry is stuck, and why the call's server has lost its leadership. Use the
        // first that applies. The verdict `NotTrue` means that what a question assumes is not so.
        let committed = servers.iter().map(|server| server.commit_index).max().unwrap_or_default();
        let mut questions =
            vec![AnyQuestion::NoLeader, AnyQuestion::NotCommitted(committed.next())];
        // A write that was not refused may be stuck in a log, so ask about that first.
        if call.done.is_none() && command.is_write() {
            questions.reverse();
        }
        if let Some(server) = call.server {
            questions.push(AnyQuestion::LostLeadership(server));
        }
        for question in questions {
            let inquiry = AnyInquiry { question, at: None };
            let answer = explain_unless(self.given_up, self.timeline, &[], &inquiry, at)?;
            if answer.verdict != Verdict::NotTrue {
                return Ok(format!("{outcome}\n{answer}"));
            }
        }
        Ok(format!("{outcome}\nAt {at} s the cluster had a leader, and no entry was stuck."))
    }

    /// Finds a small set of steps that causes a failure, and returns a description of it.
    ///
    /// Each replay covers the first `total_steps` steps, of which the first `optional_steps` may be
    /// left out. The failure originally happened at the time `at`. `shows_failure` decides whether
    /// a replay reproduces it, and receives the steps whose expectations were not met.
    fn lines_needed(
        &self,
        optional_steps: usize,
        total_steps: usize,
        at: Time,
        shows_failure: &dyn Fn(&Replayer, &[usize]) -> bool,
    ) -> io::Result<String> {
        // Pin each step to its original time, so that leaving out one step does not shift the
        // others.
        let pinned = self.timeline.pinned(&self.played[..total_steps], TIMEOUT);

        // Replays the run with only the `kept` optional steps, and returns whether it still fails.
        let is_enough = |kept: &[usize]| -> io::Result<bool> {
            if (self.given_up)() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let without =
                (0..optional_steps).filter(|step| kept.binary_search(step).is_err()).collect();
            let mut replayer = pinned.replayer(None)?;
            let until = Until::time(at + TIMEOUT);
            // `follow` stops at each step that fails, and goes on from there when it is called
            // again.
            let mut unmet = Vec::new();
            while let StopReason::Failed { step, failure } =
                replayer.follow(pinned.steps(), &without, until)
            {
                if matches!(failure, Failure::UnmetExpectation(_)) {
                    unmet.push(step);
                }
            }
            Ok(shows_failure(&replayer, &unmet))
        };

        // The failure must be reproducible with all steps.
        let all_steps: Vec<usize> = (0..optional_steps).collect();
        if !is_enough(&all_steps)? {
            return Ok(
                "A replay does not show it again. A state machine that depends on a clock, \
                       on random numbers or on the order of a `HashMap` differs from run to run."
                    .to_owned(),
            );
        }

        let (kept, replays) = minimize_steps(all_steps, &is_enough)?;
        Ok(self.describe_lines(&kept, replays))
    }

    /// Describes the steps that suffice to cause a failure, which were found in this many replays.
    fn describe_lines(&self, kept: &[usize], replays: usize) -> String {
        let is_minimal = replays < MAX_REPLAYS;
        let mut text = match kept.len() {
            0 => "It happens even without any of the commands",
            1 => "This line is enough to cause it",
            _ if is_minimal => "These lines are enough to cause it, and each is needed",
            _ => "These lines are enough to cause it",
        }
        .to_owned();
        text.push_str(&format!(" ({})", pluralize(replays, "replay")));
        text.push(if kept.is_empty() { '.' } else { ':' });

        for &position in kept {
            let step = &self.timeline.steps()[position];
            let began = self.played[position].began;
            let line = step.line.map(|line| format!("  (line {line})")).unwrap_or_default();
            text.push_str(&format!("\n{began:>8} s  {}{line}", step.text.trim_end()));
        }
        text
    }
}
