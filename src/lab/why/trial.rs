//! To answer a `why` question, a *trial* replays a run without some of its steps, and checks
//! whether the *symptom* that the question asks about still occurs. This module runs the trials for
//! `cause.rs`, and caches their results.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use jangada_engine::internal::prelude::*;
use jangada_engine::{EventKind, OrderError};
use jangada_raft::{Time, Timing};
use jangada_why::Cause;
use jangada_why::internal::{Examined, Observation, Reproduced, RunLog, Symptom};

use crate::replay::timeline::TimelineExt;
use crate::replay::{Replayer, Timeline, Until};

/// A finished replay, with the events and statuses that were recorded during it.
pub(super) struct Trial {
    pub(super) observation: Observation,
    pub(super) replayer: Replayer,
    /// Whether an order was refused because it named a server that does not exist.
    lacks_server: bool,
}

/// Replays a timeline without the steps in `without`, up to the last of the `observation_times`.
/// Records the events in `run_log`, and the cluster's status at each of those times. A step that
/// fails does not end the replay.
pub(super) fn run(
    timeline: &Timeline,
    without: &BTreeSet<usize>,
    observation_times: &[Time],
    run_log: RunLog,
) -> io::Result<Trial> {
    let run_log = Rc::new(RefCell::new(run_log));
    let log_for_trace = run_log.clone();
    let mut replayer =
        timeline.replayer(Some(Box::new(move |item| log_for_trace.borrow_mut().record(item))))?;

    // With steps left out, an order for several servers may name one that cannot carry it out. For
    // example, without `crash 5`, the order `recover 1,5` would be refused. Restrict each order to
    // the servers that can carry it out, so that this one still recovers S1.
    if !without.is_empty() {
        replayer.narrow_orders();
    }

    // Also record the facts that servers report to the invariant monitor, such as changes to their
    // logs.
    let log_for_facts = run_log.clone();
    replayer
        .sandbox()
        .events()
        .watch_facts(move |at, fact| log_for_facts.borrow_mut().record_fact(at, fact));

    let lacks_server = Rc::new(Cell::new(false));
    let lacks_server_flag = lacks_server.clone();
    replayer.sandbox().events().watch(move |event| {
        if let EventKind::OrderRefused(OrderError::NoSuchServer { .. }) = event.kind {
            lacks_server_flag.set(true);
        }
    });

    let mut statuses = Vec::new();
    for time in observation_times {
        replayer.follow_past_failures(timeline.steps(), without, Until::time(*time));
        if let Some(status) = replayer.status() {
            statuses.push(status);
        }
    }

    let observation =
        Observation { run_log: run_log.take(), statuses, servers: timeline.servers() };
    Ok(Trial { observation, replayer, lacks_server: lacks_server.get() })
}

/// Runs the replays of one search for a cause, and caches their results.
pub(super) struct Trials<'a> {
    timeline: &'a Timeline,
    symptom: &'a Symptom,
    timing: Timing,
    /// Steps that are always left out: an order that was refused must not take effect in a replay.
    always_left_out: BTreeSet<usize>,
    /// Returns `true` once the caller has cancelled the question.
    given_up: &'a dyn Fn() -> bool,
    /// The result of each replay so far, keyed by the steps that it left out. Replays are
    /// deterministic, so none needs to be run twice.
    results: BTreeMap<BTreeSet<usize>, Reproduced>,
    /// The sets of left-out steps whose replay produced the symptom in the same way as the original
    /// run.
    alike: BTreeSet<BTreeSet<usize>>,
}

impl<'a> Trials<'a> {
    pub(super) fn new(
        timeline: &'a Timeline,
        symptom: &'a Symptom,
        timing: Timing,
        always_left_out: BTreeSet<usize>,
        given_up: &'a dyn Fn() -> bool,
    ) -> Self {
        Self {
            timeline,
            symptom,
            timing,
            always_left_out,
            given_up,
            results: BTreeMap::new(),
            alike: BTreeSet::new(),
        }
    }

    /// Returns how many replays there were.
    pub(super) fn count(&self) -> usize {
        self.results.len()
    }

    /// Summarizes how the suspected orders were tested: one at a time, or in groups. `orders` is
    /// their number, and `given` lists the orders that the question presupposes.
    pub(super) fn examined(&self, orders: usize, given: Vec<Cause>) -> Examined {
        // `in_turn` counts the orders that a replay has left out alone, and `in_groups` those that
        // were left out only together with others.
        let in_turn = self.results.keys().filter(|without| without.len() == 1).count();
        let left_out: BTreeSet<_> = self.results.keys().flatten().collect();
        let in_groups = left_out.len() - in_turn;
        Examined { orders, in_turn, in_groups, refused: self.always_left_out.len(), given }
    }

    /// Returns whether a replay without these steps reproduces the symptom.
    pub(super) fn shows(&mut self, without: &BTreeSet<usize>) -> io::Result<Reproduced> {
        if let Some(cached) = self.results.get(without) {
            return Ok(*cached);
        }
        if (self.given_up)() {
            return Err(io::ErrorKind::Interrupted.into());
        }

        let observation_times = self.symptom.observation_times(&self.timing);
        let left_out = without | &self.always_left_out;
        let keeps_all_messages = false;
        let run_log = RunLog::new(keeps_all_messages).watching(self.symptom.watched_index());
        let trial = run(self.timeline, &left_out, &observation_times, run_log)?;

        // Some steps may have taken longer in the replay, so shift the symptom's times by those
        // delays.
        let symptom = self.symptom.moved(|moment| trial.replayer.delayed(moment));
        let reproduced = match symptom.is_shown_by(&trial.observation, &self.timing) {
            // If the order that added a server is left out, the orders that name that server do
            // nothing, so the replay proves nothing.
            Reproduced::No if trial.lacks_server => Reproduced::Unclear,
            reproduced => reproduced,
        };

        self.results.insert(without.clone(), reproduced);
        if symptom.arises_alike_in(&trial.observation, &self.timing) {
            self.alike.insert(without.clone());
        }
        Ok(reproduced)
    }

    /// Returns whether a replay without these steps reproduces the symptom, and the symptom also
    /// arises in the same way as in the original run: the same leader is lost at about the same
    /// time, or the same entry is stuck.
    pub(super) fn shows_alike(&mut self, without: &BTreeSet<usize>) -> io::Result<bool> {
        Ok(self.shows(without)? == Reproduced::Yes && self.alike.contains(without))
    }
}
