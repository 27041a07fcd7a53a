//! Replays of a timeline, complete or without some of its steps.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use jangada_raft::{Time, Timing};
use jangada_why::RunLog;
use jangada_why::{Observation, Reproduced, Symptom};

use crate::replay::{Timeline, Until};

/// Replays a timeline without these steps, up to the last of these times, and observes the servers
/// at each of them. Steps that fail do not end it. Also returns when each step began.
pub(super) fn run(
    timeline: &Timeline,
    without: &BTreeSet<usize>,
    observation_times: &[Time],
    run_log: RunLog,
) -> io::Result<(Observation, Vec<Time>)> {
    let run_log = Rc::new(RefCell::new(run_log));
    let listening = run_log.clone();
    let mut replayer =
        timeline.replayer(Some(Box::new(move |item| listening.borrow_mut().record(item))))?;
    let mut statuses = Vec::new();
    for time in observation_times {
        replayer.follow_past_failures(timeline.steps(), without, Until::time(*time));
        statuses.extend(replayer.status());
    }
    let began = replayer.began().to_vec();
    drop(replayer);
    let run_log = run_log.take();
    Ok((Observation { run_log, statuses, servers: timeline.servers() }, began))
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
}

impl<'a> Trials<'a> {
    pub(super) fn new(
        timeline: &'a Timeline,
        symptom: &'a Symptom,
        timing: Timing,
        never: BTreeSet<usize>,
        given_up: &'a dyn Fn() -> bool,
    ) -> Self {
        Self { timeline, symptom, timing, never, given_up, shown: BTreeMap::new() }
    }

    /// Returns how many replays there were.
    pub(super) fn count(&self) -> usize {
        self.shown.len()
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
        let (observation, _) =
            run(self.timeline, &left_out, &observation_times, RunLog::new(false))?;
        let shows = match observation.run_log.lacks_server() {
            // Without the order that added the server, the others that name it do nothing.
            true => Reproduced::Unclear,
            false => self.symptom.is_shown_by(&observation, &self.timing),
        };
        self.shown.insert(without.clone(), shows);
        Ok(shows)
    }
}
