//! Shrinks a failure of a program's own machine.
//!
//! A machine sees nothing of a cluster but commands, queries and snapshots. So its bugs show on a
//! server that is given the same calls one after the other, at worst with a restore after each
//! command. Such a sequence runs fast, and leaving out one line does not disturb the others. Only a
//! failure that no sequence shows is shrunk as a world.

use std::collections::BTreeMap;
use std::io;

use jangada_actors::{Consistency, Order, Servers};
use jangada_machine::Blueprint;
use jangada_raft::{Index, ServerId};
use jangada_script::{
    Expectation, FileCall, FileCommand, Json, Scenario, Setting, Snapshots, Statement, Wait,
};

use super::run::{Pause, Subject};
use super::world::Generators;
use crate::run::{MachineOutcome, Runner};
use crate::sim::shrink::Shrinker;
use crate::sim::world::ms;
use crate::sim::{FailedWorld, Shrunk, Violation, World};

/// The most runs for shrinking: of a sequence, of one in which each takes a second, and of a world.
const SEQUENCE_RUNS: u64 = 2000;
const SLOW_RUNS: u64 = 60;
const WORLD_RUNS: u64 = 400;
/// So few that making them fewer is not worth a second for each run.
const FEW_ORDERS: usize = 10;

/// What happens after each command of a sequence.
#[derive(Clone, Copy)]
enum Interlude {
    Nothing,
    /// The only server restarts from a snapshot.
    Restart,
    /// One of three servers gets the snapshot of another. Only then does a machine on disk import.
    Transfer,
}

pub(super) fn shrink(
    subject: &Subject,
    generators: &Generators,
    failed: &FailedWorld,
) -> io::Result<Shrunk> {
    let FailedWorld { world, violation } = failed;
    if !violation.is_endless()
        && !violation.is_about_time()
        && let Some(shrunk) = shrink_as_sequence(subject, generators, failed)?
    {
        return Ok(shrunk);
    }
    let mut fails_alike = |scenario: &Scenario| {
        reproduce(subject, scenario, Pause::Short, |found| found.is_like(violation))
    };
    let in_time = violation.is_about_time();
    let mut shrinker = Shrinker::of_world(world, violation, in_time, WORLD_RUNS, &mut fails_alike);
    shrinker.try_smaller_worlds(world, |seed, options| {
        World::expand_for(Some(generators), seed, options)
    })?;
    shrinker.shrink()
}

fn shrink_as_sequence(
    subject: &Subject,
    generators: &Generators,
    FailedWorld { world, violation }: &FailedWorld,
) -> io::Result<Option<Shrunk>> {
    let mut calls = Vec::new();
    subject.run_and_inspect(&world.scenario, BTreeMap::new(), Pause::Short, |runner| {
        calls = calls_in_order(runner, &subject.blueprint);
    })?;
    let shrink = |scenario: &Scenario, pause, limit| -> io::Result<Option<Shrunk>> {
        let Some(first) = reproduce(subject, scenario, pause, |it| it.is_like(violation))? else {
            return Ok(None);
        };
        let property = first.property.clone();
        let mut fails_alike =
            |scenario: &Scenario| reproduce(subject, scenario, pause, |it| it.property == property);
        Shrinker::of_sequence(scenario, first, limit, &mut fails_alike).shrink().map(Some)
    };
    let calm = sequence(generators, &calls, Interlude::Nothing, violation);
    let mut shrunk = shrink(&calm, Pause::Short, SEQUENCE_RUNS)?;
    // Without a pause, a clock in seconds shows only while the scenario is long.
    if violation.is_difference() && shrunk.as_ref().is_none_or(|it| it.orders > FEW_ORDERS) {
        let best = shrunk.as_ref().map_or(&calm, |it| &it.scenario);
        shrunk = shrink(best, Pause::UntilNextSecond, SLOW_RUNS)?.or(shrunk);
    }
    for interlude in [Interlude::Restart, Interlude::Transfer] {
        if shrunk.is_none() {
            let scenario = sequence(generators, &calls, interlude, violation);
            shrunk = shrink(&scenario, Pause::Short, SEQUENCE_RUNS)?;
        }
    }
    Ok(shrunk)
}

/// Returns the violation of a scenario, if it is `wanted`. The seed does not govern a clock or a
/// `HashMap`, so a difference counts only if it shows again and again: a scenario that has failed
/// by luck could not be shrunk further, nor be replayed.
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

/// Returns the commands of the log, with each query after the last one that it has seen. Queries
/// without an answer come last: one of them may have ended the run with a panic.
fn calls_in_order(runner: &Runner, machine: &Blueprint) -> Vec<FileCommand> {
    let mut calls = Vec::new();
    for (index, command) in runner.machine_commands() {
        calls.extend(Json::parse(&command).ok().map(|json| (index, FileCommand::Propose(json))));
    }
    for call in runner.machine_calls().iter().filter(|call| call.read.is_some()) {
        let index = match call.outcome {
            MachineOutcome::Answered { index, .. } => index,
            MachineOutcome::Unknown | MachineOutcome::NotApplied => Index(u64::MAX),
        };
        let json = Json::parse(&machine.query_to_json(&call.request)).ok();
        calls.extend(json.map(|json| (index, FileCommand::Query(json, Consistency::Linearizable))));
    }
    calls.sort_by_key(|(index, _)| *index);
    calls.into_iter().map(|(_, call)| call).collect()
}

fn sequence(
    generators: &Generators,
    calls: &[FileCommand],
    interlude: Interlude,
    violation: &Violation,
) -> Scenario {
    let mut statements = vec![generators.heading()];
    for command in calls {
        let call = FileCall { at: None, command: command.clone() };
        statements.push(Statement::File { call, background: false });
        if command.is_write() {
            statements.extend(interlude.statements());
        }
    }
    statements.push(wait(1000));
    if violation.is_difference() {
        statements.push(Statement::Expect(Expectation::Linearizable));
    }
    Scenario::new(&interlude.settings(), &statements)
}

impl Interlude {
    fn settings(self) -> Vec<Setting> {
        match self {
            Self::Nothing | Self::Restart => vec![Setting::Servers(1)],
            Self::Transfer => {
                let snapshots = Snapshots { keep: 0, ..Snapshots::default() };
                vec![Setting::Servers(3), Setting::Snapshots(snapshots)]
            }
        }
    }

    fn statements(self) -> Vec<Statement> {
        let snapshot = Statement::Try(Order::Snapshot(Servers::All));
        let crash = |id| Statement::Try(Order::Crash(ServerId(id).into()));
        let recover = |id| Statement::Try(Order::Recover(ServerId(id).into()));
        match self {
            Self::Nothing => Vec::new(),
            Self::Restart => vec![snapshot, wait(10), crash(1), recover(1)],
            Self::Transfer => {
                let missed_entry = Statement::Expect(Expectation::Progress { within: ms(5000) });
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
