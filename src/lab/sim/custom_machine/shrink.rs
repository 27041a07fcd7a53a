//! This module shrinks a failure of a custom state machine to the few calls that cause it.
//!
//! The failure comes from a *world*, a generated scenario with many clients and faults. But a state
//! machine sees nothing of a cluster except commands, queries, times, version activations and
//! snapshots. So its bugs also appear in a *sequence*: a scenario that makes the same calls one
//! after the other, without faults. A sequence runs fast, and removing one of its lines does not
//! disturb the others.
//!
//! `shrink` uses the first of these scenarios that reproduces the failure:
//!
//! 1. The plain sequence of calls.
//! 2. The sequence with an *interlude* after each command: a few lines that make the machine take a
//!    snapshot and restore it. This exposes bugs in saving and loading the state.
//! 3. The world itself, with its full cluster.
//!
//! Four more terms are used below:
//!
//! - A *candidate* is a shortened scenario, which is run to see whether it still fails.
//! - A *numbered line* is a placeholder for a call that is generated during the run, because it
//!   depends on earlier replies. A `Record` stores the calls that were generated for such lines.
//! - The *raise* is the log entry that activates the new version in an upgrade.
//! - A *difference* is a violation in which two copies of the machine disagree on the same log.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use jangada_engine::{Consistency, Order, Servers};
use jangada_machine::internal::Blueprint;
use jangada_machine::internal::specimen::{self, Input};
use jangada_raft::{Index, ServerId};
use jangada_script::internal::prelude::*;
use jangada_script::internal::{
    Expectation, FileCall, FileCommand, Json, Program, Setting, Statement, Wait,
};
use jangada_script::{Scenario, Snapshots};

use super::past::{Record, SharedRecord};
use super::run::{Pause, Subject};
use super::world::{Generators, install, jump, progress};
use crate::machine::MachineOutcome;
use crate::run::Runner;
use crate::sim::random::ms;
use crate::sim::shrink::Shrinker;
use crate::sim::{FailedWorld, Shrunk, Violation, World};

/// The most runs for shrinking a sequence.
const SEQUENCE_RUNS: u64 = 2000;
/// The most runs for shrinking a sequence if each run pauses until the next second of real time.
const SLOW_RUNS: u64 = 60;
/// The most runs for shrinking a full cluster scenario.
const WORLD_RUNS: u64 = 400;
/// A scenario with at most this many orders is short enough: shrinking it further is not worth runs
/// that pause until the next second.
const FEW_ORDERS: usize = 10;
/// If two calls are at least this far apart, a sequence sets the clock forward instead of waiting.
const LONG_GAP: Duration = Duration::from_secs(2);

/// How a sequence makes the state machine go through a snapshot and a restore after each command.
#[derive(Clone, Copy)]
enum Interlude {
    /// No snapshot is taken.
    Nothing,
    /// The only server restarts from a snapshot.
    Restart,
    /// One of three servers receives another's snapshot. Only this makes an on-disk machine import
    /// a snapshot.
    Transfer,
    /// Each program of an upgrade reads the other's snapshot. The only server takes a snapshot and
    /// restarts with the old program, and then takes another and restarts with the new program.
    /// After the raise, the old program can no longer run, so this is the same as `Restart`.
    Exchange,
}

/// One input that the state machine received in a world.
enum MachineInput {
    /// A command or a query.
    Call(FileCommand),
    /// The machine's time has advanced to this value.
    Time(Duration),
    /// The new version has been activated.
    Raise,
}

/// Runs the candidates of one attempt to shrink.
struct Trials<'a> {
    /// The state machine under test, with its checks.
    subject: &'a Subject,
    /// The calls that were generated for the numbered lines of the last failing candidate, if there
    /// are such lines.
    record: Option<Record>,
}

/// Shrinks a failed world. If the world has numbered lines, `record` holds their calls, and the
/// result has the calls filled in.
pub(super) fn shrink(
    subject: &Subject,
    generators: &Generators,
    failed: &FailedWorld,
    record: Option<Record>,
) -> io::Result<Shrunk> {
    let FailedWorld { world, violation } = failed;

    // Prefer a sequence, except in two cases. A world that has never ended cannot be run again to
    // collect its calls. A missed time limit is found by the world's final checks, which a sequence
    // does not have.
    if !violation.is_endless()
        && !violation.is_about_time()
        && let Some(shrunk) = shrink_as_sequence(subject, generators, failed)?
    {
        return Ok(shrunk);
    }

    // Otherwise, shrink the full cluster scenario.
    let mut trials = Trials { subject, record };
    let mut fails_alike = |scenario: &Scenario| {
        trials.reproduce(scenario, Pause::Short, |found| found.is_like(violation))
    };
    // If a time limit was missed, the shrinker must keep the world's final repairs. Without them,
    // even a correct cluster would miss the limit.
    let is_about_time = violation.is_about_time();
    let mut shrinker =
        Shrinker::of_world(world, violation, is_about_time, WORLD_RUNS, &mut fails_alike);
    // Look for a smaller world that fails alike, unless the lines are numbered: `record` holds the
    // calls of this world only, and the same numbers stand for different calls in another world.
    if !generators.numbers_lines {
        shrinker.try_smaller_worlds(world, |seed, options| {
            World::expand_for(Some(generators), seed, options)
        })?;
    }
    let shrunk = shrinker.shrink()?;
    Ok(Shrunk { scenario: trials.fill_in(&shrunk.scenario), ..shrunk })
}

/// Rebuilds the failure as a sequence, and shrinks that. Returns `None` if no sequence reproduces
/// it.
fn shrink_as_sequence(
    subject: &Subject,
    generators: &Generators,
    FailedWorld { world, violation }: &FailedWorld,
) -> io::Result<Option<Shrunk>> {
    // Run the world again, to collect the inputs that its state machine received.
    let shared_record = generators.numbers_lines.then(|| SharedRecord::of_seed(world.seed));
    let recording_subject = match &shared_record {
        Some(shared_record) => subject.drawing(shared_record),
        None => subject.clone(),
    };
    let mut inputs = Vec::new();
    recording_subject.run_and_inspect(
        &world.scenario,
        BTreeMap::new(),
        Pause::Short,
        |runner| {
            inputs = machine_inputs(runner, &subject.blueprint);
        },
    )?;
    let record = shared_record.map(|record| record.lock().clone());
    let sequence_with =
        |interlude| sequence(generators, &inputs, record.as_ref(), interlude, violation);

    // Shrinks one sequence with at most `limit` runs, or returns `None` if the sequence does not
    // reproduce the failure.
    let try_shrink = |scenario: &Scenario, record, pause, limit| -> io::Result<Option<Shrunk>> {
        let mut trials = Trials { subject, record };
        let Some(first) = trials.reproduce(scenario, pause, |found| found.is_like(violation))?
        else {
            return Ok(None);
        };
        // The sequence may show a difference through another check than the world did. From here
        // on, every candidate must fail the same check as the sequence.
        let property = first.property.clone();
        let mut fails_alike = |scenario: &Scenario| {
            trials.reproduce(scenario, pause, |found| found.property == property)
        };
        let shrunk = Shrinker::of_sequence(scenario, first, limit, &mut fails_alike).shrink()?;
        Ok(Some(Shrunk { scenario: trials.fill_in(&shrunk.scenario), ..shrunk }))
    };

    // Try the plain sequence of calls first.
    let plain = sequence_with(Interlude::Nothing);
    let mut shrunk = try_shrink(&plain, record.clone(), Pause::Short, SEQUENCE_RUNS)?;

    // Copies of a machine that reads the system clock in whole seconds differ only if a new second
    // begins during the run, which a short scenario rarely sees. So if the result is missing or
    // still long, retry with runs that pause until the next second.
    let is_missing_or_long = shrunk.as_ref().is_none_or(|shrunk| shrunk.orders > FEW_ORDERS);
    if violation.is_difference() && is_missing_or_long {
        let (best, record) = match &shrunk {
            // A shrunk scenario has its calls filled in, and so needs no record.
            Some(shrunk) => (&shrunk.scenario, None),
            None => (&plain, record.clone()),
        };
        shrunk = try_shrink(best, record, Pause::UntilNextSecond, SLOW_RUNS)?.or(shrunk);
    }

    // If the calls alone do not fail, add a snapshot and a restore of some kind after each command.
    let mut interludes = vec![Interlude::Restart];
    if generators.is_upgrade() {
        interludes.push(Interlude::Exchange);
    }
    interludes.push(Interlude::Transfer);
    for interlude in interludes {
        if shrunk.is_none() {
            let scenario = sequence_with(interlude);
            shrunk = try_shrink(&scenario, record.clone(), Pause::Short, SEQUENCE_RUNS)?;
        }
    }
    Ok(shrunk)
}

impl Trials<'_> {
    /// Runs a candidate, and returns its violation if that is `wanted`.
    ///
    /// A candidate with numbered lines gets up to two runs. The first generates the calls anew, so
    /// that they adapt to replies that the removal of lines has changed. If that run does not
    /// reproduce the violation, the second uses the previous calls, from `self.record`.
    fn reproduce(
        &mut self,
        scenario: &Scenario,
        pause: Pause,
        wanted: impl Fn(&Violation) -> bool,
    ) -> io::Result<Option<Violation>> {
        let Some(record) = &mut self.record else {
            return reproduce(self.subject, scenario, pause, wanted);
        };

        // Generate the calls anew. If the candidate still fails, keep them for later candidates.
        let shared = SharedRecord::repeating(record);
        let found = reproduce(&self.subject.drawing(&shared), scenario, pause, &wanted)?;
        let drawn = std::mem::take(&mut *shared.lock());
        if found.is_some() && drawn.panic.is_none() {
            *record = drawn;
            return Ok(found);
        }

        // Run the candidate with the previous calls, unless the first run has used the same calls.
        let as_before = record.fill_in(scenario);
        if drawn.panic.is_none() && drawn.fill_in(scenario) == as_before {
            Ok(None)
        } else {
            reproduce(self.subject, &as_before, pause, wanted)
        }
    }

    /// Returns `scenario` with its numbered lines, if any, replaced by the recorded calls.
    fn fill_in(&self, scenario: &Scenario) -> Scenario {
        match &self.record {
            Some(record) => record.fill_in(scenario),
            None => scenario.clone(),
        }
    }
}

/// Runs a scenario, and returns its violation if `wanted` accepts it.
///
/// A difference between two copies of the machine may come from the system clock or a `HashMap`,
/// which the seed does not control. A scenario that failed only by luck could be neither shrunk
/// further nor replayed, so such a difference must appear in three runs in a row. The slow runs
/// with `Pause::UntilNextSecond` are not repeated.
fn reproduce(
    subject: &Subject,
    scenario: &Scenario,
    pause: Pause,
    wanted: impl Fn(&Violation) -> bool,
) -> io::Result<Option<Violation>> {
    let mut runs = 0;
    loop {
        runs += 1;
        let found = subject.run(scenario, BTreeMap::new(), pause)?.violation.filter(&wanted);
        let is_difference = found.as_ref().is_some_and(Violation::is_difference);
        let must_repeat = is_difference && pause == Pause::Short && runs < 3;
        if !must_repeat {
            return Ok(found);
        }
    }
}

/// Returns the inputs of a run in log order, with each query after the last entry that it has seen.
/// Unanswered queries come last, because one of them may have ended the run with a panic.
fn machine_inputs(runner: &Runner, machine: &Blueprint) -> Vec<(Index, MachineInput)> {
    // Commands, times and raises come from the log.
    let log = runner.machine_log();
    let mut inputs = Vec::new();
    for (index, logged) in specimen::inputs(log.iter().map(|(index, entry)| (*index, &entry[..]))) {
        let input = match logged {
            Input::Command(_, command) => {
                let Ok(json) = Json::parse(&machine.command_to_json(command)) else { continue };
                MachineInput::Call(FileCommand::Propose(json))
            }
            Input::Time(time) => MachineInput::Time(ms(time)),
            Input::Raise(_) => MachineInput::Raise,
            // `Found` sets the version at which the cluster was bootstrapped. A sequence bootstraps
            // its own cluster.
            Input::Found(_) => continue,
        };
        inputs.push((index, input));
    }

    // Queries are not logged, so they come from the clients' history.
    for call in runner.machine_calls().iter().filter(|call| call.read.is_some()) {
        let index = match call.outcome {
            MachineOutcome::Answered { index, .. } => index,
            MachineOutcome::Unknown | MachineOutcome::NotApplied => Index(u64::MAX),
        };
        if let Ok(json) = Json::parse(&machine.query_to_json(&call.request)) {
            let query = FileCommand::Query(json, Consistency::Linearizable);
            inputs.push((index, MachineInput::Call(query)));
        }
    }

    // The sort is stable, so a query stays after the commands with the same index.
    inputs.sort_by_key(|(index, _)| *index);
    inputs
}

/// Builds the sequence that replays these inputs, with the interlude after each command. If there
/// is a `record`, the calls are written as numbered lines.
fn sequence(
    generators: &Generators,
    inputs: &[(Index, MachineInput)],
    record: Option<&Record>,
    interlude: Interlude,
    violation: &Violation,
) -> Scenario {
    // The heading names the state machine. For an upgrade, it also starts the cluster with the old
    // program and at the old version. The sequence then switches to the new program at once.
    let mut statements = generators.heading();
    let uses_time = generators.machine.uses_time();
    // The machine's time that the sequence has reached, or `None` before the first time is known.
    let mut now = None;
    let mut is_raised = !generators.is_upgrade();
    if !is_raised {
        statements.push(install(Program::New, Servers::All));
    }

    // Returns the statement that advances the sequence to `time`: a wait or, for a long gap, a
    // clock jump. Returns `None` if no time needs to pass.
    let mut advance_to = |time: Duration| {
        let time = ms(time.as_millis() as u64);
        let before = now.unwrap_or(time);
        now = Some(time.max(before));
        match time.saturating_sub(before) {
            Duration::ZERO => None,
            passed if passed >= LONG_GAP && uses_time => Some(jump(passed)),
            passed => Some(Statement::Wait(Wait::Time(passed))),
        }
    };

    // Turn each input into statements, and add the interlude after each write.
    for (index, input) in inputs {
        let command = match (input, record) {
            (MachineInput::Time(time), _) => {
                if let Some(advance) = advance_to(*time) {
                    statements.push(advance);
                }
                continue;
            }
            (MachineInput::Raise, _) => {
                if !is_raised {
                    statements.push(Statement::Raise);
                }
                is_raised = true;
                continue;
            }
            (MachineInput::Call(command), None) => command.clone(),
            (MachineInput::Call(command), Some(record)) => {
                // Find the numbered line from which this call was generated.
                let Some((line, time)) = record.line_of(*index, command) else { continue };
                // If the machine does not use time, the log has no times. The generator may still
                // have put the time into the command, so advance to when the call was generated.
                if !uses_time
                    && line.is_write()
                    && let Some(advance) = advance_to(time)
                {
                    statements.push(advance);
                }
                line
            }
        };
        let is_write = command.is_write();
        statements
            .push(Statement::File { call: FileCall { at: None, command }, background: false });
        if is_write {
            statements.extend(interlude.statements(is_raised));
        }
    }

    // Let the servers finish. Wait a second longer if the machine uses time, because a server
    // checks its clock only once a second.
    statements.push(wait(if uses_time { 2000 } else { 1000 }));
    if violation.is_difference() {
        statements.push(Statement::Expect(Expectation::Linearizable));
    }
    Scenario::new(&interlude.settings(), &statements)
}

impl Interlude {
    /// Returns the cluster settings that a sequence with this interlude needs.
    fn settings(self) -> Vec<Setting> {
        match self {
            Self::Nothing | Self::Restart | Self::Exchange => vec![Setting::Servers(1)],
            Self::Transfer => {
                // Keep no entries that a snapshot covers, so that a follower that lags by a single
                // entry needs the snapshot.
                let snapshots = Snapshots { keep: 0, ..Snapshots::default() };
                vec![Setting::Servers(3), Setting::Snapshots(snapshots)]
            }
        }
    }

    /// Returns the statements that follow each command. `is_raised` is `false` while the new
    /// version of an upgrade is not active yet.
    fn statements(self, is_raised: bool) -> Vec<Statement> {
        // Below, `wait(10)` gives a snapshot time to be written. `progress()` commits a new entry,
        // and so waits until the cluster works.
        let snapshot = Statement::Try(Order::Snapshot(Servers::All));
        let crash = |id| Statement::Try(Order::Crash(ServerId(id).into()));
        let recover = |id| Statement::Try(Order::Recover(ServerId(id).into()));
        match self {
            Self::Nothing => Vec::new(),
            Self::Exchange if !is_raised => {
                let hand_to = |program| {
                    [snapshot.clone(), wait(10), install(program, Servers::All), progress()]
                };
                [hand_to(Program::Old), hand_to(Program::New)].concat()
            }
            Self::Restart | Self::Exchange => vec![snapshot, wait(10), crash(1), recover(1)],
            Self::Transfer => {
                vec![
                    // Server 3 needs a heartbeat to apply the command.
                    wait(60),
                    // Commit an entry that server 3 misses.
                    crash(3),
                    progress(),
                    // The leader keeps entries for a follower until that follower has not responded
                    // for an election timeout. Wait that long, and then compact the log.
                    wait(400),
                    snapshot,
                    wait(10),
                    // Server 3 can only catch up by receiving the snapshot.
                    recover(3),
                    wait(200),
                ]
            }
        }
    }
}

fn wait(milliseconds: u64) -> Statement {
    Statement::Wait(Wait::Time(ms(milliseconds)))
}
