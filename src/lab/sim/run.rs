//! This module runs the scenario of one simulated world in virtual time. It counts what happens,
//! and turns a failure into a [`Violation`] of a named property.
//!
//! A violation has one of two sources: the sandbox's *monitor*, which checks Raft's invariants
//! throughout the run, or a line of the scenario that fails, such as an unmet `expect`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, io};

#[cfg(test)]
use jangada_engine::internal::prelude::*;
use jangada_engine::{ClockKind, Event, EventKind, Sandbox, SandboxOptions};
use jangada_machine::internal::Blueprint;
use jangada_raft::RoleKind;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{Expectation, Statement, Variables};
use jangada_script::{Scenario, Step};
use serde::Serialize;

use super::tally::CallCounts;
use super::{Fault, Tally, World};
use crate::run::machine::RunnerMachineExt;
use crate::run::{Drawer, Failure, Runner, Screen};

/// The outcome of a world.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// What happened.
    pub tally: Tally,
    /// The violation, if there was one.
    pub violation: Option<Violation>,
}

/// A property that was violated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Violation {
    /// The property that was violated.
    pub property: String,
    /// What was detected.
    pub text: String,
    /// When it was detected, in virtual time.
    pub at: Duration,
}

/// Runs a world in virtual time, until its end or the first violation.
///
/// # Errors
/// If a runtime cannot be created.
pub fn run(world: &World) -> io::Result<Outcome> {
    run_counting_calls(world).map(|(outcome, _)| outcome)
}

/// Runs a world, and also counts what its clients do.
pub(super) fn run_counting_calls(world: &World) -> io::Result<(Outcome, CallCounts)> {
    run_counting(&world.scenario, world.faults_by_step.clone())
}

/// Runs a scenario in virtual time, until its end or the first violation. Faults are not counted.
///
/// # Errors
/// If a runtime or the sandbox cannot be created.
pub fn run_scenario(scenario: &Scenario) -> io::Result<Outcome> {
    run_counting(scenario, BTreeMap::new()).map(|(outcome, _)| outcome)
}

/// Runs a scenario on the file store, and counts its faults and its clients' calls.
fn run_counting(
    scenario: &Scenario,
    faults_by_step: BTreeMap<usize, Fault>,
) -> io::Result<(Outcome, CallCounts)> {
    let setup = Setup { faults_by_step, machine: None, drawer: None, before_check: None };
    run_and_inspect(scenario, setup, |runner, _| {
        // Count the commands of each kind: all that were sent, and those that were not refused.
        let (commands, commands_done) = runner.tally_commands();
        CallCounts {
            locks: runner.tally_calls().locks,
            commands,
            commands_done,
            #[cfg(test)]
            without_space: runner.cluster().traffic().without_space(),
        }
    })
}

/// How a scenario is run.
pub(super) struct Setup {
    /// Maps the line number of a step to the fault that the step begins, for counting the faults.
    pub(super) faults_by_step: BTreeMap<usize, Fault>,
    /// A custom state machine, in place of the file store.
    pub(super) machine: Option<Blueprint>,
    /// Generates the calls to the custom state machine during the run, if the scenario has only
    /// placeholders for them.
    pub(super) drawer: Option<Rc<dyn Drawer>>,
    /// A hook that is called before each `expect linearizable`.
    pub(super) before_check: Option<Box<dyn Fn()>>,
}

/// Runs a scenario. Before the cluster is shut down, calls `inspect` with the runner and the
/// scenario's failure, if any. Returns the outcome and the result of `inspect`.
pub(super) fn run_and_inspect<T>(
    scenario: &Scenario,
    Setup { faults_by_step, machine, drawer, before_check }: Setup,
    inspect: impl FnOnce(&Runner, Option<&Failure>) -> T,
) -> io::Result<(Outcome, T)> {
    jangada_engine::run(ClockKind::Virtual, async {
        let mut options = SandboxOptions { record_commands: false, ..scenario.sandbox() };
        if let Some(machine) = &machine {
            options = machine.install(options);
        }
        let sandbox = Sandbox::start(options).map_err(io::Error::other)?;
        let observer =
            Rc::new(RunObserver { faults_by_step, before_check, ..RunObserver::default() });
        let event_observer = observer.clone();
        sandbox.events().watch(move |event| event_observer.on_event(event));

        let clock = sandbox.clock();
        let mut runner = Runner::new(sandbox, observer.clone(), ClockKind::Virtual);
        if let Some(machine) = machine {
            runner = runner.with_machine(machine);
        }
        if let Some(drawer) = drawer {
            runner.draw_calls(drawer);
        }
        // Lift the size limit of the history of calls, which the linearizability check reads.
        runner.keep_whole_history();

        let result = runner.run_scenario(scenario, Path::new("world.jangada")).await;
        let at = Duration::from_nanos(clock.now().as_nanos());

        // Add the totals of the run to the events that the observer has counted.
        let mut tally = observer.tally.take();
        tally.seeds = 1;
        tally.virtual_time = at;
        tally.add_traffic(&runner.cluster().traffic());
        let calls = runner.tally_calls();
        tally.writes = calls.writes;
        tally.reads = calls.reads;
        tally.unknown = calls.unknown;
        tally.unchecked = u64::from(calls.unchecked);
        let failure = result.as_ref().err();
        tally.undecided = u64::from(failure.is_some_and(Failure::is_undecided));

        // A violation that the monitor reported takes precedence over the scenario's own failure.
        let monitor_violation = observer.violation.take();
        let scenario_violation = failure.and_then(|failure| Violation::of(failure, at));
        let violation = monitor_violation.or(scenario_violation);

        let inspected = inspect(&runner, failure);
        runner.end().await;
        Ok((Outcome { tally, violation }, inspected))
    })?
}

/// Counts the faults and elections of a run, and records the monitor's violation. It is also the
/// runner's `Screen`, only to learn when each step begins: it displays nothing.
#[derive(Default)]
struct RunObserver {
    faults_by_step: BTreeMap<usize, Fault>,
    before_check: Option<Box<dyn Fn()>>,
    tally: RefCell<Tally>,
    /// The fault that the current step begins.
    fault: Cell<Option<Fault>>,
    /// The violation that the monitor has reported, with its time.
    violation: RefCell<Option<Violation>>,
}

impl RunObserver {
    fn on_event(&self, event: &Event) {
        let tally = &mut *self.tally.borrow_mut();
        match &event.kind {
            // Count a fault when its order is issued, and undo that if the order is then refused.
            EventKind::OrderIssued(_) => {
                if let Some(fault) = self.fault.get() {
                    *tally.faults.entry(fault.name()).or_default() += 1;
                }
            }
            EventKind::OrderRefused(_) => {
                if let Some(fault) = self.fault.get() {
                    *tally.faults.entry(fault.name()).or_default() -= 1;
                }
            }
            EventKind::Became { role: RoleKind::Leader, .. } => tally.elections += 1,
            EventKind::Violated(violation) => {
                *self.violation.borrow_mut() = Some(Violation {
                    property: violation.property.name().to_owned(),
                    text: violation.text.clone(),
                    at: Duration::from_nanos(event.at.as_nanos()),
                });
            }
            _ => {}
        }
    }
}

impl Screen for RunObserver {
    fn step(&self, step: &Step) {
        // The search in the text avoids parsing every step.
        if let Some(before_check) = &self.before_check
            && step.text.contains("linearizable")
            && step.statement(&Variables::new()) == Ok(Statement::Expect(Expectation::Linearizable))
        {
            before_check();
        }

        let fault = self.faults_by_step.get(&step.number).copied();
        match fault {
            // These faults begin with an `Intervention` instead of an `Order`. That causes no
            // `OrderIssued` event, so count them here.
            Some(fault @ (Fault::NarrowLink | Fault::SingleMessage)) => {
                self.fault.set(None);
                *self.tally.borrow_mut().faults.entry(fault.name()).or_default() += 1;
            }
            _ => self.fault.set(fault),
        }
    }
}

/// The property that a run violates if it never ends.
const TERMINATION: &str = "termination";

impl Violation {
    /// Returns the violation of a run that has not ended after `waited` of real time.
    pub(super) fn endless(waited: Duration) -> Self {
        let text = format!(
            "the simulated run has not ended after {} s of real time; something loops without \
             letting virtual time pass",
            waited.as_secs()
        );
        Self { property: TERMINATION.to_owned(), text, at: Duration::ZERO }
    }

    /// Returns whether the world never ended, so that running it again is of no use.
    pub(super) fn is_endless(&self) -> bool {
        self.property == TERMINATION
    }

    /// Returns whether the violation is a missed time limit. Shrinking such a failure needs care:
    /// even a correct cluster misses the limit if the line that repairs a fault is left out.
    pub(super) fn is_about_time(&self) -> bool {
        matches!(self.property.as_str(), "liveness" | "equal_files")
    }

    /// Returns the violation of a scenario that failed, or `None` if the only problem is that
    /// linearizability could not be decided.
    pub(super) fn of(failure: &Failure, at: Duration) -> Option<Self> {
        if failure.is_undecided() {
            return None;
        }
        Some(Self { property: property(failure), text: failure.to_string(), at })
    }
}

/// Returns the property that a failed scenario violates, if the monitor has not named one.
fn property(failure: &Failure) -> String {
    match failure {
        Failure::AtLine { cause, .. } => property(cause),
        Failure::UnmetExpectation(unmet) => match unmet.expected.as_str() {
            "expect linearizable" => "linearizable".to_owned(),
            expected if expected.starts_with("expect files equal") => "equal_files".to_owned(),
            _ => "liveness".to_owned(),
        },
        Failure::Other(_) => "liveness".to_owned(),
        // The scenario itself is invalid, which is a bug of the simulation.
        _ => "scenario".to_owned(),
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_endless() {
            return write!(f, "{} is violated: {}", self.property, self.text);
        }
        write!(f, "{} is violated at {:.3} s: {}", self.property, self.at.as_secs_f64(), self.text)
    }
}
