//! This module runs the scenario of one simulated world in virtual time. It counts what happens,
//! and turns a failure into a [`Violation`] of a named property.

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

/// Runs a scenario. `faults_by_step` contains the faults that its steps begin, by their numbers.
fn run_counting(
    scenario: &Scenario,
    faults_by_step: BTreeMap<usize, Fault>,
) -> io::Result<(Outcome, CallCounts)> {
    let setup = Setup { faults_by_step, machine: None, drawer: None, before_check: None };
    run_and_inspect(scenario, setup, |runner, _| {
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
    pub(super) faults_by_step: BTreeMap<usize, Fault>,
    /// A custom state machine, in place of the file store.
    pub(super) machine: Option<Blueprint>,
    /// Generates the calls to that machine during the run, if the scenario has only placeholders
    /// for them.
    pub(super) drawer: Option<Rc<dyn Drawer>>,
    /// Is called before each `expect linearizable`.
    pub(super) before_check: Option<Box<dyn Fn()>>,
}

/// Runs a scenario, and shows the runner and its failure to `inspect` at the end.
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
        let watch = Rc::new(RunObserver { faults_by_step, before_check, ..RunObserver::default() });
        let watching = watch.clone();
        sandbox.events().watch(move |event| watching.see(event));

        let clock = sandbox.clock();
        let mut runner = Runner::new(sandbox, watch.clone(), ClockKind::Virtual);
        if let Some(machine) = machine {
            runner = runner.with_machine(machine);
        }
        if let Some(drawer) = drawer {
            runner.draw_calls(drawer);
        }
        runner.keep_whole_history();

        let done = runner.run_scenario(scenario, Path::new("world.jangada")).await;
        let at = Duration::from_nanos(clock.now().as_nanos());

        // Add the totals of the run to the events that the observer has counted.
        let mut tally = watch.tally.take();
        tally.seeds = 1;
        tally.virtual_time = at;
        tally.add_traffic(&runner.cluster().traffic());
        let calls = runner.tally_calls();
        tally.writes = calls.writes;
        tally.reads = calls.reads;
        tally.unknown = calls.unknown;
        tally.unchecked = u64::from(calls.unchecked);
        tally.undecided = u64::from(done.as_ref().err().is_some_and(Failure::is_undecided));

        // A violation that the monitor reported takes precedence over the scenario's own failure.
        let seen = watch.violation.take();
        let failure = done.as_ref().err();
        let violation = seen.or(failure.and_then(|failure| Violation::of(failure, at)));
        let inspected = inspect(&runner, failure);
        runner.end().await;
        Ok((Outcome { tally, violation }, inspected))
    })?
}

/// Observes the events of a run, and shows nothing.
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
    fn see(&self, event: &Event) {
        let tally = &mut *self.tally.borrow_mut();
        match &event.kind {
            // A fault counts when its order is issued, and no longer if the order is refused.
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
        if let Some(before_check) = &self.before_check
            && step.text.contains("linearizable")
            && step.statement(&Variables::new()) == Ok(Statement::Expect(Expectation::Linearizable))
        {
            before_check();
        }
        let fault = self.faults_by_step.get(&step.number).copied();
        match fault {
            // These faults are interventions, which cause no event, so they are counted here.
            Some(fault @ (Fault::NarrowLink | Fault::SingleMessage)) => {
                self.fault.set(None);
                *self.tally.borrow_mut().faults.entry(fault.name()).or_default() += 1;
            }
            _ => self.fault.set(fault),
        }
    }
}

const TERMINATION: &str = "termination";

impl Violation {
    pub(super) fn endless(waited: Duration) -> Self {
        let text = format!(
            "the simulated run has not ended after {} s of real time; something loops without \
             letting virtual time pass",
            waited.as_secs()
        );
        Self { property: TERMINATION.to_owned(), text, at: Duration::ZERO }
    }

    /// Whether the world never ended, so that running it again is of no use.
    pub(super) fn is_endless(&self) -> bool {
        self.property == TERMINATION
    }

    /// Whether something failed to happen in time. Any cluster can be made to fail that way, for
    /// example by leaving out the repair of a fault.
    pub(super) fn is_about_time(&self) -> bool {
        matches!(self.property.as_str(), "liveness" | "equal_files")
    }

    /// Returns the violation of a scenario that failed. An undecided check is not a violation.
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
