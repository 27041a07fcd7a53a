//! The [`Journal`] records what happens in a simulated run: the trace and its hash, counters of
//! events, and the first violation of a property.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

use crate::violation::{Check, Violation};

/// The time of the wall clock at which every run begins, in January 2027.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// The record of one run, which all tasks of the run share.
pub(crate) struct Journal {
    /// The virtual time at which the run began.
    pub(crate) began: Instant,
    /// Receives each line of the trace, up to the first violation.
    trace: Option<fn(String)>,
    /// The running hash of all lines, which shows whether two runs were identical.
    digest: RefCell<Xxh3>,
    /// How often each named event has happened.
    counts: RefCell<BTreeMap<&'static str, u64>>,
    /// The first violation. Later ones are not kept.
    violation: OnceCell<Violation>,
    /// Wakes `outcome_of` when a task reports a violation.
    violated: Notify,
}

/// How a run has ended.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// The first violation of a property, if there was one.
    pub violation: Option<Violation>,
    /// The hash of the trace.
    pub digest: u64,
    /// How long the run lasted in virtual time.
    pub virtual_time: Duration,
    /// How often each kind of activity, call and event has happened.
    pub counts: BTreeMap<&'static str, u64>,
}

impl Journal {
    /// Creates the journal of a run that begins now. Each line of the trace is passed to `trace`.
    pub(crate) fn new(trace: Option<fn(String)>) -> Self {
        Self {
            began: Instant::now(),
            trace,
            digest: RefCell::default(),
            counts: RefCell::default(),
            violation: OnceCell::new(),
            violated: Notify::new(),
        }
    }

    /// Adds a line to the trace, prefixed with the virtual time in seconds.
    pub(crate) fn note(&self, text: impl Display) {
        let line = format!("{:8.3} {text}\n", self.began.elapsed().as_secs_f64());
        self.digest.borrow_mut().update(line.as_bytes());
        if let Some(trace) = self.trace
            && self.violation.get().is_none()
        {
            trace(line);
        }
    }

    pub(crate) fn count(&self, name: &'static str) {
        *self.counts.borrow_mut().entry(name).or_default() += 1;
    }

    pub(crate) fn has_counted(&self, name: &str) -> bool {
        self.counts.borrow().contains_key(name)
    }

    /// Ends the run if a check has failed.
    pub(crate) fn report(&self, check: Check) {
        if let Err(violation) = check {
            self.note(&violation);
            self.violation.get_or_init(|| violation);
            self.violated.notify_one();
        }
    }

    /// Runs `main` until it completes, or until any task reports a violation.
    pub(crate) async fn outcome_of(&self, main: impl Future<Output = Check>) -> Outcome {
        tokio::select! {
            biased;
            () = self.violated.notified() => {}
            check = main => self.report(check),
        }
        Outcome {
            violation: self.violation.get().cloned(),
            digest: self.digest.borrow().digest(),
            virtual_time: self.began.elapsed(),
            counts: self.counts.take(),
        }
    }
}
