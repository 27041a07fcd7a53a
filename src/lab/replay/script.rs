//! In virtual time, the statement `save` writes the run so far as a scenario. This module generates
//! that scenario. Running it must give exactly the same messages and events, and it must pass, so
//! each line that failed is rewritten in a form that tolerates the failure.
//!
//! A line typed at the prompt starts once all tasks are idle, whereas a scenario line starts as
//! soon as the previous line ends. To preserve the timing, the saved file has the statement
//! `as-typed` before the typed lines, which makes them behave as at the prompt. It also has `wait`
//! statements for the time between lines.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};
use std::path::Path;
use std::time::Duration;

use jangada_engine::internal::has_student_servers;
use jangada_raft::Time;
use jangada_script::Scenario;
use jangada_script::internal::{
    Binding, EXERCISE, Expectation, FileCall, FileCommand, Statement, Wait,
};
use jangada_storage::DiskKind;

use super::played::{Ending, Played};
use super::replayer::Until;
use super::timeline::{Step, StepExt, Timeline, TimelineExt};
use crate::run::{Failure, readable, relocate, waits};

/// Returns a scenario that repeats a timeline up to `now`; `played` says how each step went. If the
/// scenario is to be saved in `folder`, its paths are made relative to that directory.
pub(super) fn write(
    timeline: &Timeline,
    played: &[Played],
    now: Time,
    folder: Option<&Path>,
) -> Result<String, Failure> {
    // The header has the state machine and the settings.
    let settings = Scenario {
        servers: Some(timeline.servers()),
        seed: Some(timeline.seed()),
        disks: timeline.settings.disks.filter(|disks| *disks != DiskKind::default()),
        steps: Vec::new(),
        ..timeline.settings.clone()
    };
    let machine = match timeline.machine() {
        Some(blueprint) => format!("{}\n", Statement::Machine(blueprint.name().to_owned())),
        // The line `machine exercise` marks a run whose servers use a student's own Raft.
        None if has_student_servers() => format!("{}\n", Statement::Machine(EXERCISE.to_owned())),
        None => String::new(),
    };
    let text = format!("# A session, as it ran in virtual time.\n{machine}{settings}");

    // Write each step so that it begins at the same time, has the same effect, and succeeds.
    let mut script = Script { text, reached: Time::default(), as_typed: false, has_lines: false };
    for (step, played) in timeline.steps().iter().zip(played) {
        // A step that is still running counts as interrupted now. A step without a statement was
        // skipped or did not parse.
        let (ended, ending) = played.end.unwrap_or((now, Ending::Interrupted));
        let Some(statement) = &played.statement else { continue };
        let took = ended.since(played.began);
        let Some(mut repeated) = repeat(statement, step, ending, took) else {
            continue;
        };
        if let Some(folder) = folder {
            relocate(&mut repeated, step.file.parent().unwrap_or(Path::new("")), folder);
        }

        if step.was_typed() {
            script.go_on_as_typed();
        }
        script.wait_until(played.began);
        match repeated {
            Statement::AsTyped => script.go_on_as_typed(),
            // With `narrows_orders`, an order skips the servers that cannot carry it out. The
            // original text may then name more servers than the statement that really ran.
            Statement::Try(_) | Statement::TryIntervene(_) if timeline.narrows_orders => {
                script.line(&repeated);
            }
            // Keep the original text of the line if the statement is unchanged.
            _ if repeated == *statement => script.line(&step.text),
            _ => script.line(&repeated),
        }
        script.reached = ended;
    }

    // The scenario must end at `now`. Without `as-typed`, it would run on until its background jobs
    // have ended. An empty run has no jobs, and needs no such line.
    if script.has_lines || now > script.reached {
        script.go_on_as_typed();
    }
    script.wait_until(now);
    // Check that the text can be parsed again; it may be too long, for example.
    readable(script.text)
}

/// Makes a scenario pass before it is saved as `path`. Runs the scenario, and rewrites each line
/// that fails in a form that tolerates the failure. Returns the resulting text, and the number of
/// lines that failed. If no line failed, the text is unchanged.
///
/// # Errors
/// If the scenario does not parse, or a runtime cannot be created.
pub fn passing(text: String, path: &Path) -> Result<(String, usize), Failure> {
    let scenario = Scenario::parse(text.as_bytes());
    let scenario = scenario.map_err(|error| Failure::Scenario { file: path.to_owned(), error })?;
    let timeline = Timeline::new(&scenario, path);
    let mut replayer =
        timeline.replayer(None).map_err(|error| Failure::Other(error.to_string()))?;
    replayer.follow_past_failures(timeline.steps(), &BTreeSet::new(), Until::end());

    let has_failed = |step: &&Played| step.end.is_some_and(|(_, ending)| ending != Ending::Done);
    match replayer.played().iter().filter(has_failed).count() {
        0 => Ok((text, 0)),
        failed => Ok((write(&timeline, replayer.played(), replayer.now(), None)?, failed)),
    }
}

/// A scenario that is being written.
struct Script {
    text: String,
    /// The time at which the last line ends.
    reached: Time,
    /// Whether the statement `as-typed` has been written.
    as_typed: bool,
    /// Whether any statement has been written after the header.
    has_lines: bool,
}

impl Script {
    fn line(&mut self, line: &dyn Display) {
        writeln!(self.text, "{line}").expect("invariant: a string takes every text");
        self.has_lines = true;
    }

    /// Writes `as-typed`, unless it has been written before.
    fn go_on_as_typed(&mut self) {
        if !self.as_typed {
            self.as_typed = true;
            self.line(&Statement::AsTyped);
        }
    }

    /// Writes `wait` statements for the time between the end of the last line and `moment`.
    fn wait_until(&mut self, moment: Time) {
        for wait in waits(moment.since(self.reached)) {
            self.line(&wait);
        }
    }
}

/// Returns the statement to save in place of `statement`, which ran for the time `took` and ended
/// with `ending`. The result has the same effect on the cluster, but succeeds even if the original
/// failed. Returns `None` if `statement` had no effect except to let time pass.
fn repeat(statement: &Statement, step: &Step, ending: Ending, took: Duration) -> Option<Statement> {
    let repeat_inner = |inner: &Statement| repeat(inner, step, ending, took);
    Some(match (statement, ending) {
        // These statements did not affect the cluster, or belong to the scenario's header. `Void`
        // means that the step was skipped, or failed before it reached the cluster.
        (_, Ending::Void)
        | (Statement::Quit | Statement::Save(_) | Statement::History(_), _)
        | (Statement::Setting(_) | Statement::Machine(_), _)
        | (Statement::Why(_) | Statement::WhyFailed | Statement::TimeTravel(_), _) => return None,
        (_, Ending::Done) => statement.clone(),
        // From here on, the statement has failed or was interrupted. First reduce it to the part
        // that acted on the cluster, if any: remove a `let`, a `try for` or a `try` around it.
        (Statement::Let { binding: Binding::Load(load), .. }, _) => {
            let call = FileCall { at: None, command: FileCommand::Load(load.clone()) };
            repeat_inner(&Statement::File { call, background: false })?
        }
        (Statement::Let { .. } | Statement::AsTyped, _) | (Statement::Wait(Wait::Time(_)), _) => {
            return None;
        }
        (Statement::TryFor { line, .. }, _) => repeat_inner(line)?,
        (Statement::TryCall { call, background }, _) => {
            repeat_inner(&Statement::File { call: call.clone(), background: *background })?
        }
        (Statement::Try(order), _) => repeat_inner(&Statement::Order(order.clone()))?,
        // A typed line that failed becomes a statement that tolerates or expects the failure.
        (Statement::Order(order), Ending::Failed) if step.was_typed() => {
            Statement::Try(order.clone())
        }
        (Statement::Intervene(order), Ending::Failed) if step.was_typed() => {
            Statement::TryIntervene(order.clone())
        }
        (Statement::File { call, .. }, Ending::Refused) if step.was_typed() => {
            Statement::Expect(Expectation::Refused { because: None, call: call.clone() })
        }
        (Statement::File { call, .. }, Ending::Unknown) if step.was_typed() => {
            Statement::Expect(Expectation::Unknown(call.clone()))
        }
        // Anything else runs for as long as it did, whatever its result.
        _ => Statement::TryFor { time: took, line: Box::new(statement.clone()) },
    })
}
