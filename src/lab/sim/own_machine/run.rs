//! Runs a scenario on a program's own machine, and says in its terms what went wrong.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, UNIX_EPOCH};

use jangada_actors::{EventKind, Panic, catch_panics};
use jangada_machine::Blueprint;
use jangada_script::Scenario;
use jangada_storage::StorageError;

use crate::run::{Failure, MachineOutcome, Runner};
use crate::sim::run::{Setup, run_and_inspect};
use crate::sim::{Fault, Outcome, Tally, Violation};

/// How the panic of a broken invariant begins, and the name of its property.
pub(super) const INVARIANT: &str = "the invariant ";
/// How that panic ends.
pub(super) const IS_BROKEN: &str = " is broken";
/// How the property of any other panic begins. Its location follows.
pub(super) const PANIC: &str = "panic at ";
/// The property that a machine on disk violates by returning an error.
pub(super) const ERROR: &str = "machine_error";

/// How much real time passes before a new copy of the machine applies the log. A machine that reads
/// the clock must find another time there than the servers did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pause {
    /// For clocks in milliseconds, or finer.
    Short,
    /// For clocks in seconds.
    UntilNextSecond,
}

/// A machine with its invariants.
#[derive(Clone)]
pub(super) struct Subject {
    pub(super) blueprint: Blueprint,
    /// Whether panics are not printed.
    pub(super) is_quiet: bool,
}

impl Pause {
    #[expect(clippy::disallowed_methods, reason = "only a faulty machine notices real time")]
    fn pass(self) {
        let left = match self {
            Self::Short => 0,
            Self::UntilNextSecond => {
                1000 - UNIX_EPOCH.elapsed().map_or(0, |now| now.subsec_millis())
            }
        };
        std::thread::sleep(Duration::from_millis(u64::from(left) + 2));
    }
}

impl Subject {
    /// Runs a scenario. `faults_by_step` are those of its world, if they are to be counted.
    pub(super) fn run(
        &self,
        scenario: &Scenario,
        faults_by_step: BTreeMap<usize, Fault>,
        pause: Pause,
    ) -> io::Result<Outcome> {
        self.run_and_inspect(scenario, faults_by_step, pause, |_| {})
    }

    /// As [`run`](Self::run), and shows the runner to `inspect` at the end.
    pub(super) fn run_and_inspect(
        &self,
        scenario: &Scenario,
        faults_by_step: BTreeMap<usize, Fault>,
        pause: Pause,
        inspect: impl FnOnce(&Runner),
    ) -> io::Result<Outcome> {
        let machine = Some(self.blueprint.clone());
        let setup =
            Setup { faults_by_step, machine, before_check: Some(Box::new(move || pause.pass())) };
        let (done, panic) = catch_panics(self.is_quiet, || {
            run_and_inspect(scenario, setup, |runner, failure| {
                inspect(runner);
                (count_calls(runner), failure.and_then(difference), error_of(runner))
            })
        });
        let Some(done) = done else {
            let violation = panic.map(|panic| violation_of(panic, Duration::ZERO));
            let violation = violation.ok_or_else(|| io::Error::other("the simulation panicked"))?;
            let tally = Tally { seeds: 1, ..Tally::default() };
            return Ok(Outcome { tally, violation: Some(violation) });
        };
        let (mut outcome, (calls, difference, error)) = done?;
        outcome.tally.add(&calls);
        // The panic of a query stops no server, and is a fault of the machine all the same.
        let contained = || panic.clone().map(|panic| violation_of(panic, Duration::ZERO));
        outcome.violation = outcome.violation.or_else(contained).map(|violation| {
            match (panic, error, difference) {
                (_, Some(text), _) => Violation { property: ERROR.to_owned(), text, ..violation },
                (Some(panic), ..) => violation_of(panic, violation.at),
                (.., Some(text)) if violation.is_difference() => Violation { text, ..violation },
                _ => violation,
            }
        });
        Ok(outcome)
    }
}

fn count_calls(runner: &Runner) -> Tally {
    let mut tally = Tally::default();
    for call in runner.machine_calls() {
        match (call.outcome, call.read) {
            (MachineOutcome::Answered { .. }, None) => tally.writes += 1,
            (MachineOutcome::Answered { .. }, Some(_)) => tally.reads += 1,
            (MachineOutcome::Unknown, _) => tally.unknown += 1,
            (MachineOutcome::NotApplied, _) => {}
        }
    }
    tally
}

/// Returns what an expectation has found, without the events of the servers.
fn difference(failure: &Failure) -> Option<String> {
    match failure {
        Failure::AtLine { cause, .. } => difference(cause),
        Failure::UnmetExpectation(unmet) => Some(unmet.found.clone()),
        _ => None,
    }
}

/// Returns the first error of a machine on disk.
fn error_of(runner: &Runner) -> Option<String> {
    runner.cluster().events().latest(usize::MAX).into_iter().find_map(|event| match event.kind {
        EventKind::Failed { error: StorageError::Machine(reason), .. } => Some(reason),
        _ => None,
    })
}

fn violation_of(Panic { location, message }: Panic, at: Duration) -> Violation {
    let property = match message.strip_suffix(IS_BROKEN) {
        Some(invariant) if invariant.starts_with(INVARIANT) => invariant.to_owned(),
        _ => format!("{PANIC}{location}"),
    };
    Violation { property, text: message, at }
}

impl Violation {
    /// Whether two copies of the machine have different results. It is a matter of chance whether
    /// two servers notice that first, or the check at the end.
    pub(super) fn is_difference(&self) -> bool {
        matches!(self.property.as_str(), "linearizable" | "state_hash")
    }

    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.property == other.property || self.is_difference() && other.is_difference()
    }
}
