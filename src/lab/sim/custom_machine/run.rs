//! Runs one simulated scenario on a custom state machine. A failure is reported in the user's
//! terms: as a panic, a broken invariant or property, or a mistake in an upgrade.
//!
//! After the run, *reviews* replay the committed log on fresh copies of the state machine, for
//! example to check the user's properties. The constants below are prefixes of
//! `Violation::property`, by which the report tells the kinds of failure apart.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use jangada_engine::EventKind;
use jangada_engine::internal::{Panic, catch_panics};
use jangada_machine::DiskResult;
use jangada_machine::internal::Blueprint;
use jangada_machine::internal::specimen::{self, Input};
use jangada_raft::Index;
use jangada_script::Scenario;
use jangada_storage::StorageError;

use super::past::{NewDrawer, SharedRecord};
use super::upgrade::Upgrade;
use crate::machine::MachineOutcome;
use crate::run::{Failure, Runner};
use crate::sim::run::{Setup, run_and_inspect};
use crate::sim::{Fault, Outcome, Tally, Violation};

/// The prefix of a broken invariant's panic message, and of its property name.
pub(super) const INVARIANT: &str = "the invariant ";
/// The suffix of a broken invariant's panic message.
pub(super) const IS_BROKEN: &str = " is broken";
/// The prefix for a property that the user has defined.
pub(super) const PROPERTY: &str = "the property ";
/// The prefix for a mistake in an upgrade.
pub(super) const UPGRADE: &str = "upgrade: ";
/// The prefix for a panic that is not a broken invariant. The panic's location follows.
pub(super) const PANIC: &str = "panic at ";
/// The property that a machine on disk violates by returning an error.
pub(super) const ERROR: &str = "machine_error";

/// How much real time passes before the linearizability check.
///
/// That check applies the log to a new copy of the machine, and compares the copy's replies with
/// those of the servers. The pause exposes a machine that reads the system clock, because the copy
/// then sees another time than the servers did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pause {
    /// A pause of 2 ms, which exposes a machine that reads the clock in milliseconds or finer
    /// units.
    Short,
    /// A pause until the system clock's next second, which also exposes a machine that reads the
    /// clock in whole seconds.
    UntilNextSecond,
}

/// The inputs that a log gives a state machine, each with its log index: commands, advances of the
/// time, and activations of a version.
pub(super) type Inputs<'a> = [(Index, Input<'a>)];

/// A failure that a review has found. It is a `Violation` without a time.
pub(super) struct Finding {
    pub(super) property: String,
    pub(super) text: String,
}

/// A check that replays the log of a finished run. It returns `None` if it finds no failure.
pub(super) type Review = Arc<dyn Fn(&Inputs<'_>) -> DiskResult<Option<Finding>> + Send + Sync>;

/// The state machine under test, with its invariants and properties.
#[derive(Clone)]
pub(super) struct Subject {
    /// Creates the servers' copies of the state machine. They panic if an invariant is broken.
    pub(super) blueprint: Blueprint,
    /// Whether to suppress the output of panics.
    pub(super) is_quiet: bool,
    /// The checks that follow each run that has ended without a violation.
    pub(super) reviews: Vec<Review>,
    /// The old program, if an upgrade is tested.
    pub(super) upgrade: Option<Upgrade>,
    /// Creates the object that generates calls during the run. It is used only if `record` is set.
    pub(super) new_drawer: NewDrawer,
    /// Receives the calls that are generated during the run. It is set only if the scenario has
    /// placeholders in place of its calls, because the calls depend on earlier replies.
    pub(super) record: Option<SharedRecord>,
}

impl Finding {
    /// Turns the finding into a violation that was detected at the virtual time `at`.
    pub(super) fn at(self, at: Duration) -> Violation {
        Violation { property: self.property, text: self.text, at }
    }
}

impl Pause {
    /// Blocks the thread for the length of the pause.
    #[expect(clippy::disallowed_methods, reason = "only a faulty machine notices real time")]
    fn sleep(self) {
        let extra_millis = match self {
            Self::Short => 0,
            Self::UntilNextSecond => {
                1000 - UNIX_EPOCH.elapsed().map_or(0, |now| now.subsec_millis())
            }
        };
        std::thread::sleep(Duration::from_millis(u64::from(extra_millis) + 2));
    }
}

impl Subject {
    /// Returns a copy that generates a call for each placeholder line during the run, and stores
    /// these calls in `record`.
    pub(super) fn drawing(&self, record: &SharedRecord) -> Self {
        Self { record: Some(record.clone()), ..self.clone() }
    }

    /// Runs a scenario. `faults_by_step` says which steps begin which faults, and is used only to
    /// count the faults. It may be empty.
    pub(super) fn run(
        &self,
        scenario: &Scenario,
        faults_by_step: BTreeMap<usize, Fault>,
        pause: Pause,
    ) -> io::Result<Outcome> {
        self.run_and_inspect(scenario, faults_by_step, pause, |_| {})
    }

    /// Runs a scenario, and passes the runner to `inspect` at the end.
    pub(super) fn run_and_inspect(
        &self,
        scenario: &Scenario,
        faults_by_step: BTreeMap<usize, Fault>,
        pause: Pause,
        inspect: impl FnOnce(&Runner),
    ) -> io::Result<Outcome> {
        let machine = Some(self.blueprint.clone());
        let drawer = self.record.clone().map(&*self.new_drawer);
        let before_check: Box<dyn Fn()> = Box::new(move || pause.sleep());
        let setup = Setup { faults_by_step, machine, drawer, before_check: Some(before_check) };

        // Run the scenario, and catch any panic of the state machine.
        // `is_upgrade` is set if the scenario has installed the old program.
        let mut log = Vec::new();
        let mut is_upgrade = false;
        let (result, panic) = catch_panics(self.is_quiet, || {
            run_and_inspect(scenario, setup, |runner, failure| {
                inspect(runner);
                log = runner.machine_log();
                is_upgrade = runner.is_upgrade();
                (count_calls(runner), failure.and_then(difference), error_of(runner))
            })
        });
        let Some(result) = result else {
            // A panic has aborted the whole run, so the panic is all there is to report. Even its
            // virtual time is unknown, and is reported as zero.
            let violation = panic.map(|panic| violation_of(panic, Duration::ZERO));
            let violation = violation.ok_or_else(|| io::Error::other("the simulation panicked"))?;
            let tally = Tally { seeds: 1, ..Tally::default() };
            return Ok(Outcome { tally, violation: Some(violation) });
        };
        let (mut outcome, (calls, difference, error)) = result?;
        outcome.tally.add(&calls);

        outcome.violation = restate(outcome.violation, panic, error, difference);

        // Review what the state machine does with the committed log.
        let inputs = specimen::inputs(log.iter().map(|(index, entry)| (*index, &entry[..])));
        let review = |review: &Review| self.review(review, &inputs, outcome.tally.virtual_time);
        let upgrade_finding = match &self.upgrade {
            Some(upgrade) if is_upgrade => review(&upgrade.compare),
            _ => None,
        };
        // Report the first of these that exists:
        //
        // 1. A mistake that the comparison of the old and the new program has found. It comes first
        //    because it is the cause of whatever the servers have noticed.
        // 2. The violation of the run itself.
        // 3. An error or a panic during that comparison.
        // 4. A failure that one of the other reviews finds. They run only in this last case.
        outcome.violation = match upgrade_finding {
            Some(mistake) if mistake.property.starts_with(UPGRADE) => Some(mistake),
            error_or_panic => outcome
                .violation
                .or(error_or_panic)
                .or_else(|| self.reviews.iter().find_map(review)),
        };
        Ok(outcome)
    }

    /// Runs one review, and turns its finding, error or panic into a violation.
    fn review(&self, review: &Review, inputs: &Inputs<'_>, at: Duration) -> Option<Violation> {
        match catch_panics(self.is_quiet, || review(inputs)) {
            (Some(Ok(finding)), _) => finding.map(|finding| finding.at(at)),
            (Some(Err(error)), _) => {
                Some(Violation { property: ERROR.to_owned(), text: error.to_string(), at })
            }
            (None, panic) => panic.map(|panic| violation_of(panic, at)),
        }
    }
}

/// Restates the violation of a run in the user's terms. Returns `None` if there was neither a
/// violation nor a panic.
///
/// A violation is often only a consequence: a server whose state machine panics stops, and the
/// cluster then misses a time limit. So the first of these that exists is reported instead:
///
/// 1. The `error` that a state machine on disk has returned.
/// 2. The state machine's `panic`.
/// 3. The `difference` that an `expect` line has found, if the violation is that two copies of the
///    machine disagree. It replaces only the violation's text.
fn restate(
    violation: Option<Violation>,
    panic: Option<Panic>,
    error: Option<String>,
    difference: Option<String>,
) -> Option<Violation> {
    // A panic in a query stops no server and causes no violation, but it is still a bug in the
    // state machine.
    let violation = match violation {
        Some(violation) => violation,
        None => violation_of(panic.clone()?, Duration::ZERO),
    };

    Some(if let Some(text) = error {
        Violation { property: ERROR.to_owned(), text, ..violation }
    } else if let Some(panic) = panic {
        violation_of(panic, violation.at)
    } else if let Some(text) = difference
        && violation.is_difference()
    {
        Violation { text, ..violation }
    } else {
        violation
    })
}

/// Counts the clients' answered commands, answered queries, and calls with an unknown outcome.
fn count_calls(runner: &Runner) -> Tally {
    let mut tally = Tally::default();
    for call in runner.machine_calls() {
        // `call.read` is `None` for a command, and set for a query.
        match (call.outcome, call.read) {
            (MachineOutcome::Answered { .. }, None) => tally.writes += 1,
            (MachineOutcome::Answered { .. }, Some(_)) => tally.reads += 1,
            (MachineOutcome::Unknown, _) => tally.unknown += 1,
            (MachineOutcome::NotApplied, _) => {}
        }
    }
    tally
}

/// If the failure is an unmet `expect` line, returns what that line found instead of the expected
/// result. Unlike the failure's full message, this text does not list the servers' events.
fn difference(failure: &Failure) -> Option<String> {
    match failure {
        Failure::AtLine { cause, .. } => difference(cause),
        Failure::UnmetExpectation(unmet) => Some(unmet.found.clone()),
        _ => None,
    }
}

/// Returns the first error that an on-disk state machine has returned on any server.
fn error_of(runner: &Runner) -> Option<String> {
    runner.cluster().events().latest(usize::MAX).into_iter().find_map(|event| match event.kind {
        EventKind::Failed { error: StorageError::Machine(reason), .. } => Some(reason),
        _ => None,
    })
}

/// Turns a panic into a violation. A broken invariant is identified by its name, and any other
/// panic by its source location.
fn violation_of(Panic { location, message }: Panic, at: Duration) -> Violation {
    let property = match message.strip_suffix(IS_BROKEN) {
        Some(invariant) if invariant.starts_with(INVARIANT) => invariant.to_owned(),
        _ => format!("{PANIC}{location}"),
    };
    Violation { property, text: message, at }
}

impl Violation {
    /// Returns whether the violation means that two copies of the machine have produced different
    /// results. Chance decides which check notices that first: the comparison of the servers' state
    /// hashes, or the linearizability check at the end.
    pub(super) fn is_difference(&self) -> bool {
        matches!(self.property.as_str(), "linearizable" | "state_hash")
    }

    /// Returns whether two violations count as the same failure during shrinking.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.property == other.property || (self.is_difference() && other.is_difference())
    }
}
