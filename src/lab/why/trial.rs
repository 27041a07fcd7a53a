//! A trial replays a timeline without some of its steps, to see whether a symptom still occurs.
//! This module runs the trials of a search for causes, and remembers their results.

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

/// A replay, and what was seen of it.
pub(super) struct Trial {
    pub(super) observation: Observation,
    pub(super) replayer: Replayer,
    /// Whether an order was refused because it named a server that does not exist.
    lacks_server: bool,
}

/// Replays a timeline without these steps, up to the last of these times, and observes the servers
/// at each of them. Steps that fail do not end it.
pub(super) fn run(
    timeline: &Timeline,
    without: &BTreeSet<usize>,
    observation_times: &[Time],
    run_log: RunLog,
) -> io::Result<Trial> {
    let run_log = Rc::new(RefCell::new(run_log));
    let listening = run_log.clone();
    let mut replayer =
        timeline.replayer(Some(Box::new(move |item| listening.borrow_mut().record(item))))?;
    // With steps left out, an order may name a server that cannot carry it out. It must still reach
    // the other servers.
    if !without.is_empty() {
        replayer.narrow_orders();
    }

    let listening = run_log.clone();
    replayer
        .sandbox()
        .events()
        .watch_facts(move |at, fact| listening.borrow_mut().record_fact(at, fact));

    let lacks_server = Rc::new(Cell::new(false));
    let watching = lacks_server.clone();
    replayer.sandbox().events().watch(move |event| {
        if let EventKind::OrderRefused(OrderError::NoSuchServer { .. }) = event.kind {
            watching.set(true);
        }
    });

    let mut statuses = Vec::new();
    for time in observation_times {
        replayer.follow_past_failures(timeline.steps(), without, Until::time(*time));
        statuses.extend(replayer.status());
    }

    let observation =
        Observation { run_log: run_log.take(), statuses, servers: timeline.servers() };
    Ok(Trial { observation, replayer, lacks_server: lacks_server.get() })
}

/// The replays that are needed to find a cause.
pub(super) struct Trials<'a> {
    timeline: &'a Timeline,
    symptom: &'a Symptom,
    timing: Timing,
    /// Steps that are always left out: an order that was refused must not take effect in a replay.
    never: BTreeSet<usize>,
    /// Returns whether nobody waits for the answer any more.
    given_up: &'a dyn Fn() -> bool,
    /// The results by the steps that were left out, because the same replay always has the same
    /// result.
    shown: BTreeMap<BTreeSet<usize>, Reproduced>,
    /// The replays in which the symptom has also come about in the same way.
    alike: BTreeSet<BTreeSet<usize>>,
}

impl<'a> Trials<'a> {
    pub(super) fn new(
        timeline: &'a Timeline,
        symptom: &'a Symptom,
        timing: Timing,
        never: BTreeSet<usize>,
        given_up: &'a dyn Fn() -> bool,
    ) -> Self {
        Self {
            timeline,
            symptom,
            timing,
            never,
            given_up,
            shown: BTreeMap::new(),
            alike: BTreeSet::new(),
        }
    }

    /// Returns how many replays there were.
    pub(super) fn count(&self) -> usize {
        self.shown.len()
    }

    /// Returns how this many orders were examined.
    pub(super) fn examined(&self, orders: usize, given: Vec<Cause>) -> Examined {
        let in_turn = self.shown.keys().filter(|without| without.len() == 1).count();
        let left_out: BTreeSet<_> = self.shown.keys().flatten().collect();
        let in_groups = left_out.len() - in_turn;
        Examined { orders, in_turn, in_groups, refused: self.never.len(), given }
    }

    /// Whether a replay without these steps reproduces the symptom.
    pub(super) fn shows(&mut self, without: &BTreeSet<usize>) -> io::Result<Reproduced> {
        if let Some(shows) = self.shown.get(without) {
            return Ok(*shows);
        }
        if (self.given_up)() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let observation_times = self.symptom.observation_times(&self.timing);
        let left_out = without | &self.never;
        let run_log = RunLog::new(false).watching(self.symptom.watched_index());
        let trial = run(self.timeline, &left_out, &observation_times, run_log)?;
        let symptom = self.symptom.moved(|moment| trial.replayer.delayed(moment));
        let shows = match symptom.is_shown_by(&trial.observation, &self.timing) {
            // Without the order that added the server, the others that name it do nothing.
            Reproduced::No if trial.lacks_server => Reproduced::Unclear,
            shows => shows,
        };
        self.shown.insert(without.clone(), shows);
        if symptom.arises_alike_in(&trial.observation, &self.timing) {
            self.alike.insert(without.clone());
        }
        Ok(shows)
    }

    /// Whether a replay without these steps reproduces the symptom, and in the same way.
    pub(super) fn shows_alike(&mut self, without: &BTreeSet<usize>) -> io::Result<bool> {
        Ok(self.shows(without)? == Reproduced::Yes && self.alike.contains(without))
    }
}
