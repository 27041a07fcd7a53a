//! This module shrinks a failure of a custom state machine to the few calls that cause it.
//!
//! A state machine sees nothing of a cluster but commands, queries, times, version activations and
//! snapshots. So its bugs also appear in a *sequence*: a scenario that makes the same calls one
//! after the other, without faults, and at worst with a restore after each command. A sequence runs
//! fast, and removing one of its lines does not disturb the others. Only a failure that no sequence
//! reproduces is shrunk as a full cluster scenario.
//!
//! A *numbered line* is a placeholder for a call that is generated during the run; see `past.rs`.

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
/// A scenario with at most this many orders is not worth shrinking further with slow runs.
const FEW_ORDERS: usize = 10;
/// If two calls are at least this far apart, a sequence sets the clock forward instead of waiting.
const LONG: Duration = Duration::from_secs(2);

/// What happens after each command of a sequence.
#[derive(Clone, Copy)]
enum Interlude {
    Nothing,
    /// The only server restarts from a snapshot.
    Restart,
    /// One of three servers receives another's snapshot. Only this makes an on-disk machine import
    /// a snapshot.
    Transfer,
    /// Until the raise, the only server passes its snapshot to the old program, and then back to
    /// the new one.
    Exchange,
}

/// One input that the state machine received in a world.
enum Happening {
    Call(FileCommand),
    /// The machine's time has advanced to this value.
    Time(Duration),
    Raise,
}

/// Runs the candidates of one attempt to shrink.
struct Trials<'a> {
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
    if !violation.is_endless()
        && !violation.is_about_time()
        && let Some(shrunk) = shrink_as_sequence(subject, generators, failed)?
    {
        return Ok(shrunk);
    }
    let mut trials = Trials { subject, record };
    let mut fails_alike = |scenario: &Scenario| {
        trials.reproduce(scenario, Pause::Short, |found| found.is_like(violation))
    };
    let is_about_time = violation.is_about_time();
    let mut shrinker =
        Shrinker::of_world(world, violation, is_about_time, WORLD_RUNS, &mut fails_alike);
    // The numbers in another world would stand for other calls.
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
    // Run the world again, to collect what its state machine saw.
    let shared = generators.numbers_lines.then(|| SharedRecord::of_seed(world.seed));
    let running = shared.as_ref().map_or_else(|| subject.clone(), |it| subject.drawing(it));
    let mut seen = Vec::new();
    running.run_and_inspect(&world.scenario, BTreeMap::new(), Pause::Short, |runner| {
        seen = happenings(runner, &subject.blueprint);
    })?;
    let record = shared.map(|it| it.lock().clone());

    // `shrink` shrinks one sequence, or returns `None` if the sequence does not reproduce the
    // failure.
    let sequence = |interlude| sequence(generators, &seen, record.as_ref(), interlude, violation);
    let shrink = |scenario: &Scenario, record, pause, limit| -> io::Result<Option<Shrunk>> {
        let mut trials = Trials { subject, record };
        let Some(first) = trials.reproduce(scenario, pause, |it| it.is_like(violation))? else {
            return Ok(None);
        };
        let property = first.property.clone();
        let mut fails_alike =
            |scenario: &Scenario| trials.reproduce(scenario, pause, |it| it.property == property);
        let shrunk = Shrinker::of_sequence(scenario, first, limit, &mut fails_alike).shrink()?;
        Ok(Some(Shrunk { scenario: trials.fill_in(&shrunk.scenario), ..shrunk }))
    };

    // Try the plain sequence of calls first.
    let calm = sequence(Interlude::Nothing);
    let mut shrunk = shrink(&calm, record.clone(), Pause::Short, SEQUENCE_RUNS)?;
    // Without a pause, a dependency on a clock in seconds shows only while the scenario is long. So
    // retry with a pause if the result is missing or still long.
    if violation.is_difference() && shrunk.as_ref().is_none_or(|it| it.orders > FEW_ORDERS) {
        let (best, record) =
            shrunk.as_ref().map_or((&calm, record.clone()), |it| (&it.scenario, None));
        shrunk = shrink(best, record, Pause::UntilNextSecond, SLOW_RUNS)?.or(shrunk);
    }

    // If the calls alone do not fail, add a snapshot and a restore of some kind after each command.
    let mut interludes = vec![Interlude::Restart];
    if generators.is_upgrade() {
        interludes.push(Interlude::Exchange);
    }
    interludes.push(Interlude::Transfer);
    for interlude in interludes {
        if shrunk.is_none() {
            shrunk = shrink(&sequence(interlude), record.clone(), Pause::Short, SEQUENCE_RUNS)?;
        }
    }
    Ok(shrunk)
}

impl Trials<'_> {
    /// Runs a candidate, and returns its violation if that is `wanted`. Numbered lines are first
    /// generated anew. If that does not reproduce the violation, the candidate is run with the
    /// previous calls.
    fn reproduce(
        &mut self,
        scenario: &Scenario,
        pause: Pause,
        wanted: impl Fn(&Violation) -> bool,
    ) -> io::Result<Option<Violation>> {
        let Some(record) = &mut self.record else {
            return reproduce(self.subject, scenario, pause, wanted);
        };
        let shared = SharedRecord::repeating(record);
        let found = reproduce(&self.subject.drawing(&shared), scenario, pause, &wanted)?;
        let drawn = std::mem::take(&mut *shared.lock());
        if found.is_some() && drawn.panic.is_none() {
            *record = drawn;
            return Ok(found);
        }

        // A second run is pointless if the newly generated calls are the previous ones.
        let as_before = record.fill_in(scenario);
        if drawn.panic.is_none() && drawn.fill_in(scenario) == as_before {
            Ok(None)
        } else {
            reproduce(self.subject, &as_before, pause, wanted)
        }
    }

    fn fill_in(&self, scenario: &Scenario) -> Scenario {
        self.record.as_ref().map_or_else(|| scenario.clone(), |record| record.fill_in(scenario))
    }
}

/// Runs a scenario, and returns its violation if that is `wanted`. The seed does not control a
/// clock or a `HashMap`, so a difference between copies must appear three times in a row, unless
/// the runs are slow. A scenario that failed by luck could be neither shrunk further nor replayed.
fn reproduce(
    subject: &Subject,
    scenario: &Scenario,
    pause: Pause,
    wanted: impl Fn(&Violation) -> bool,
) -> io::Result<Option<Violation>> {
    let mut runs = 0;
    loop {
        runs += 1;
        match subject.run(scenario, BTreeMap::new(), pause)?.violation.filter(&wanted) {
            Some(found) if found.is_difference() && pause == Pause::Short && runs < 3 => {}
            found => return Ok(found),
        }
    }
}

/// Returns the inputs of a run in log order, with each query after the last entry that it has seen.
/// Unanswered queries come last, because one of them may have ended the run with a panic.
fn happenings(runner: &Runner, machine: &Blueprint) -> Vec<(Index, Happening)> {
    let log = runner.machine_log();
    let mut calls = Vec::new();
    for (index, input) in specimen::inputs(log.iter().map(|(index, entry)| (*index, &entry[..]))) {
        let happening = match input {
            Input::Command(_, command) => {
                let json = Json::parse(&machine.command_to_json(command)).ok();
                json.map(FileCommand::Propose).map(Happening::Call)
            }
            Input::Time(time) => Some(Happening::Time(ms(time))),
            Input::Raise(_) => Some(Happening::Raise),
            Input::Found(_) => None,
        };
        calls.extend(happening.map(|it| (index, it)));
    }
    for call in runner.machine_calls().iter().filter(|call| call.read.is_some()) {
        let index = match call.outcome {
            MachineOutcome::Answered { index, .. } => index,
            MachineOutcome::Unknown | MachineOutcome::NotApplied => Index(u64::MAX),
        };
        let json = Json::parse(&machine.query_to_json(&call.request)).ok();
        let query = json.map(|json| FileCommand::Query(json, Consistency::Linearizable));
        calls.extend(query.map(|query| (index, Happening::Call(query))));
    }
    calls.sort_by_key(|(index, _)| *index);
    calls
}

/// Builds the sequence that replays these inputs, with the interlude after each command.
fn sequence(
    generators: &Generators,
    happenings: &[(Index, Happening)],
    record: Option<&Record>,
    interlude: Interlude,
    violation: &Violation,
) -> Scenario {
    let mut statements = generators.heading();
    let uses_time = generators.machine.uses_time();
    let mut now = None;
    let mut is_raised = !generators.is_upgrade();
    if !is_raised {
        statements.push(install(Program::New, Servers::All));
    }

    // `reach` returns the statement that advances to a time: a wait or, for a long gap, a clock
    // jump.
    let mut reach = |time: Duration| {
        let time = ms(time.as_millis() as u64);
        let before = now.unwrap_or(time);
        now = Some(time.max(before));
        match time.saturating_sub(before) {
            Duration::ZERO => None,
            passed if passed >= LONG && uses_time => Some(jump(passed)),
            passed => Some(Statement::Wait(Wait::Time(passed))),
        }
    };

    // Turn each happening into statements, and add the interlude after each write.
    for (index, happening) in happenings {
        let command = match (happening, record) {
            (Happening::Time(time), _) => {
                statements.extend(reach(*time));
                continue;
            }
            (Happening::Raise, _) => {
                if !is_raised {
                    statements.push(Statement::Raise);
                }
                is_raised = true;
                continue;
            }
            (Happening::Call(command), None) => command.clone(),
            (Happening::Call(command), Some(record)) => {
                let Some((line, time)) = record.line_of(*index, command) else { continue };
                // The call's generator may have put the time into the command.
                if !uses_time && line.is_write() {
                    statements.extend(reach(time));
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

    // Let the servers finish. A server checks its clock only once a second.
    statements.push(wait(if uses_time { 2000 } else { 1000 }));
    if violation.is_difference() {
        statements.push(Statement::Expect(Expectation::Linearizable));
    }
    Scenario::new(&interlude.settings(), &statements)
}

impl Interlude {
    fn settings(self) -> Vec<Setting> {
        match self {
            Self::Nothing | Self::Restart | Self::Exchange => vec![Setting::Servers(1)],
            Self::Transfer => {
                let snapshots = Snapshots { keep: 0, ..Snapshots::default() };
                vec![Setting::Servers(3), Setting::Snapshots(snapshots)]
            }
        }
    }

    fn statements(self, is_raised: bool) -> Vec<Statement> {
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
                let missed_entry = progress();
                // The follower needs a heartbeat to apply the command. Its leader keeps entries for
                // it until it has been silent for an election timeout.
                vec![
                    wait(60),
                    crash(3),
                    missed_entry,
                    wait(400),
                    snapshot,
                    wait(10),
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
