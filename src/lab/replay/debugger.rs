//! The [`Debugger`] lets the console and the browser laboratory move backwards and forwards in a
//! run. It goes back by replaying the run from the start. A new order in the past discards the
//! recorded future.
//!
//! The [`Timeline`] records the run's lines, or *steps*, and a [`Replayer`] executes them on a live
//! sandbox. A *moment* is one instant of virtual time, in which several steps may run. To stop
//! between two such steps, the debugger sets a *horizon*, which holds the later steps back until
//! time moves on.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Event, Sandbox};
use jangada_raft::Time;
use jangada_script::internal::{Expectation, Statement, Variables};

use super::replayer::{Replayer, StopReason, Until};
use super::script;
use super::timeline::{LONGEST, StepExt, Timeline, TimelineExt};
use super::trace_sink::ReplayOutput;
use crate::run::holders::RunnerHoldersExt;
use crate::run::saving::RunnerSavingExt;
use crate::run::{Failure, Flow, RunnerExt, Screen, check_line};

/// Called with every event of a run, and whether it is shown or only replayed.
pub type Watcher = Box<dyn FnMut(&Event, bool)>;

/// Called with the sandbox of every replay, before anything happens in it.
type Observer = Box<dyn Fn(&Sandbox)>;

/// A replayer on its timeline, with the screen and the watcher of its output.
pub struct Debugger {
    timeline: Timeline,
    pub(super) replayer: Replayer,
    screen: Rc<dyn Screen>,
    watcher: Box<dyn Fn() -> Watcher>,
    observer: Option<Observer>,
    /// The horizon `(time, steps)`: until the run passes `time`, only the first `steps` steps run.
    horizon: Option<(Time, usize)>,
}

/// What a debugger has done with a typed statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Submitted {
    /// The statement was read-only, and is done.
    Inspected,
    /// It is now the last step of the timeline. The steps that lay ahead are discarded.
    Scheduled {
        /// How many steps were discarded.
        forgotten: usize,
    },
}

impl Debugger {
    /// Starts a run. `watcher` creates a watcher for every replay.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn new(
        timeline: Timeline,
        screen: Rc<dyn Screen>,
        watcher: impl Fn() -> Watcher + 'static,
    ) -> io::Result<Self> {
        let replayer = Replayer::new(
            &timeline,
            Some(timeline.checkpoints.clone()),
            None,
            screen.clone(),
            watcher(),
        )?;
        replayer.show(true);
        Ok(Self {
            timeline,
            replayer,
            screen,
            watcher: Box::new(watcher),
            observer: None,
            horizon: None,
        })
    }

    /// Replaces the replayer with a new one at time zero, whose output is hidden.
    fn begin_anew(&mut self) -> io::Result<()> {
        // Hide the events of the old servers' shutdown.
        self.replayer.show(false);
        // With a horizon, the trace differs from that of the whole run, so it is not compared.
        let checkpoints = self.horizon.is_none().then(|| self.timeline.checkpoints.clone());
        let screen = self.screen.clone();
        let watcher = (self.watcher)();
        self.replayer = Replayer::new(&self.timeline, checkpoints, None, screen, watcher)?;
        if let Some(observer) = &self.observer {
            observer(self.replayer.sandbox());
        }
        Ok(())
    }

    /// Replaces the run by another, at its beginning.
    pub(crate) fn restart(&mut self, timeline: Timeline) -> io::Result<()> {
        self.timeline = timeline;
        self.horizon = None;
        self.begin_anew()?;
        self.replayer.show(true);
        Ok(())
    }

    /// Truncates the timeline to its first `steps` steps, and executes them without showing them.
    /// Returns the first failure.
    pub(crate) fn finish_unseen(&mut self, steps: usize) -> Option<Failure> {
        self.timeline.truncate(steps);
        self.replayer.show(false);
        let mut failed = None;
        while self.has_steps()
            && let StopReason::Failed { step, failure } = self.go(Until::end())
            && step < steps
        {
            failed.get_or_insert(failure);
        }
        self.replayer.show(true);
        failed
    }

    /// Executes the steps without showing them, up to the first that fails.
    pub fn skip_to_end(&mut self) {
        self.replayer.show(false);
        self.go(Until::end());
        self.replayer.show(true);
    }

    /// Writes a text as `save` does.
    pub(crate) fn save(&self, path: &str, text: String) -> Result<(), Failure> {
        self.replayer.observer.save_with(path, |_| Ok(text))
    }

    /// Calls `observer` with the sandbox of every replay from now on, before anything happens in
    /// it. The run so far is replayed for it.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn observe(&mut self, observer: impl Fn(&Sandbox) + 'static) -> io::Result<()> {
        let now = self.now();
        self.observer = Some(Box::new(observer));
        self.begin_anew()?;
        // Failures of the replayed steps were reported when they first happened.
        self.goto(now).map(drop)
    }

    /// Returns the replayer with the live sandbox, for inspection.
    pub fn present(&self) -> &Replayer {
        &self.replayer
    }

    /// Returns the virtual time at which the run stands.
    pub fn now(&self) -> Time {
        self.replayer.now()
    }

    /// Returns the whole timeline, including the steps that lie ahead.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Returns the timeline without the steps that a [horizon](Self::set_horizon) holds back.
    pub fn shown_timeline(&self) -> Timeline {
        let mut shown = self.timeline.clone();
        if let Some((_, steps)) = self.horizon {
            shown.truncate(steps);
        }
        shown
    }

    /// Whether a [horizon](Self::set_horizon) holds later steps back.
    pub fn has_horizon(&self) -> bool {
        self.horizon.is_some()
    }

    /// Returns the variables that are bound at this moment.
    pub fn variables(&self) -> &Variables {
        self.replayer.observer.variables()
    }

    /// Returns the names and uuids of the files seen so far.
    pub fn known_files(&self) -> Vec<String> {
        self.replayer.observer.known_files()
    }

    /// Returns the names of the clients that have asked for locks.
    pub fn known_holders(&self) -> Vec<String> {
        self.replayer.observer.known_holders()
    }

    /// Returns how many steps have begun, and whether the last of them is still running.
    pub fn progress(&self) -> (usize, bool) {
        (self.replayer.next(), self.replayer.under_way().is_some())
    }

    /// Whether the timeline has a recorded future: a step to execute, or time that was rewound.
    pub fn has_future(&self) -> bool {
        self.has_steps() || self.now() < self.timeline.end
    }

    /// Whether a step lies ahead or is running.
    pub fn has_steps(&self) -> bool {
        self.replayer.next() < self.timeline.steps.len() || self.replayer.under_way().is_some()
    }

    /// Runs the timeline forwards until a stop condition holds or a step fails.
    pub fn go(&mut self, until: Until<'_>) -> StopReason {
        if self.now() >= Time::default() + LONGEST {
            let hours = LONGEST.as_secs() / 3600;
            let message = format!("a run can last at most {hours} h; use `rewind` to go back");
            let failure = Failure::Other(message);
            return StopReason::Failed { step: usize::MAX, failure };
        }
        if let Err(error) = self.pass_horizon(until.time) {
            return StopReason::Failed {
                step: usize::MAX,
                failure: Failure::Other(error.to_string()),
            };
        }
        let reason = self.follow(until);

        // A typed step that failed on the host might succeed in a replay, so replays must skip it.
        if let StopReason::Failed { step, failure: Failure::Host(_) } = &reason {
            let step = &mut self.timeline.steps[*step];
            step.void = step.was_typed();
        }
        // After any other kind of stop, the current moment may still produce more trace lines.
        self.arrive(matches!(reason, StopReason::Reached | StopReason::Finished));
        reason
    }

    /// Goes to this time. If it is in the past, the run is replayed from its start. No output is
    /// shown, but the first failure of a step that had not run before this call is returned.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn goto(&mut self, time: Time) -> io::Result<Option<Failure>> {
        self.pass_horizon(time)?;
        let (begun, under_way) = self.progress();
        let first_new_step = begun - usize::from(under_way);
        let mut failed = None;
        if time < self.replayer.now() {
            self.begin_anew()?;
        }
        // Drop the queued output of the moment that the debugger is leaving.
        self.replayer.trace_sink.replace_queue(None);
        self.replayer.show(false);
        // Going to time zero must not start a scenario, whose first step begins only once time
        // passes.
        while time > Time::default() || !self.replayer.is_untouched(&self.timeline.steps) {
            match self.follow(Until::time(time)) {
                StopReason::Reached => {
                    self.arrive(true);
                    break;
                }
                StopReason::Failed { step, failure }
                    if step >= first_new_step && failed.is_none() =>
                {
                    failed = Some(self.placed(step, failure));
                }
                _ => {}
            }
        }
        self.replayer.show(true);
        Ok(failed)
    }

    /// Goes back to the beginning, and holds back all but the first `steps` steps until the run
    /// passes `time`. This lets the user see the state between two steps of one moment.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn set_horizon(&mut self, time: Time, steps: usize) -> io::Result<()> {
        self.horizon = Some((time, steps));
        self.begin_anew()
    }

    /// If `time` is beyond the horizon, removes the horizon and replays the run with all its steps.
    fn pass_horizon(&mut self, time: Time) -> io::Result<()> {
        if self.horizon.take_if(|(horizon, _)| time > *horizon).is_some() {
            let now = self.now();
            self.begin_anew()?;
            self.goto(now)?;
        }
        Ok(())
    }

    fn follow(&mut self, until: Until<'_>) -> StopReason {
        let all = &self.timeline.steps[..];
        let steps = self.horizon.and_then(|(_, steps)| all.get(..steps)).unwrap_or(all);
        self.replayer.follow(steps, &BTreeSet::new(), until)
    }

    /// Returns a function that says whether an invariant was violated in this run.
    pub fn violated(&self) -> impl Fn() -> bool + use<> {
        let events = self.replayer.sandbox().events().clone();
        move || events.violation().is_some()
    }

    /// Ends stepping through the output: results of steps are shown, other lines are dropped.
    pub fn skip_output(&self) {
        for output in self.replayer.trace_sink.replace_queue(None).into_iter().flatten() {
            if let ReplayOutput::Screen(show) = output {
                show(&*self.screen);
            }
        }
    }

    /// From now on, queues the messages and events for the next [`step`](Self::step). The results
    /// of steps are still shown at once.
    pub fn keep_output(&self) {
        self.replayer.trace_sink.keep_lines();
    }

    /// Takes the oldest item of the queued output.
    pub fn next_output(&self) -> Option<ReplayOutput> {
        self.replayer.trace_sink.take()
    }

    /// Counts the queued items of this kind.
    pub fn count_output(&self, kind: fn(&ReplayOutput) -> bool) -> usize {
        self.replayer.trace_sink.waiting(kind)
    }

    /// Lets time pass until this many outputs of this kind are queued. If that takes longer than
    /// `timeout`, returns to the end of the current moment.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn step(
        &mut self,
        kind: fn(&ReplayOutput) -> bool,
        count: usize,
        timeout: Duration,
    ) -> io::Result<StopReason> {
        let before = self.now();
        let end = self.timeline.end;
        self.pass_horizon(before + timeout)?;

        // Start queueing output, and keep what is queued already. That may be enough.
        let trace_sink = self.replayer.trace_sink.clone();
        let queue = trace_sink.replace_queue(None).unwrap_or_default();
        trace_sink.replace_queue(Some(queue));
        let queued = trace_sink.counter(kind);
        let seen = || queued() >= count;
        if seen() {
            return Ok(StopReason::Seen);
        }

        // Run to the end of the current moment first, and then until the timeout. A rewind leads to
        // the end of this moment, so the output up to there must be kept. Time zero is an
        // exception, because nothing has begun there.
        let here = Some(before).filter(|now| *now > Time::default());
        let mut waiting = 0;
        for time in here.into_iter().chain([before + timeout]) {
            waiting = trace_sink.waiting(|_| true);
            let reason = self.go(Until { time, finished: false, seen: Some(&seen) });
            if !matches!(reason, StopReason::Reached) {
                return Ok(reason);
            }
        }

        // The timeout has expired. Rewind, and discard the output of the time that is undone.
        let mut queue = trace_sink.replace_queue(None).unwrap_or_default();
        queue.truncate(waiting);
        self.goto(before)?;
        self.timeline.end = end;
        self.replayer.trace_sink.replace_queue(Some(queue));
        Ok(StopReason::Reached)
    }

    /// Discards the recorded future, and interrupts the step that is running. Returns the number of
    /// steps that were discarded or interrupted.
    pub fn fork(&mut self) -> usize {
        let now = self.now();
        if self.horizon.take().is_some() {
            self.timeline.checkpoints = Rc::default();
        }
        let kept = self.replayer.next();
        let mut forgotten = self.timeline.steps.len().saturating_sub(kept);
        self.timeline.truncate(kept);
        if let Some(step) = self.replayer.under_way() {
            self.interrupt(step);
            forgotten += 1;
        }
        self.timeline.checkpoints.borrow_mut().fork(now, self.replayer.fingerprint());
        self.timeline.end = now;
        forgotten
    }

    /// Interrupts the step that is running, if there is one.
    pub fn cancel_step(&mut self) {
        if let Some(step) = self.replayer.under_way() {
            self.interrupt(step);
            self.go(Until::time(self.now()));
        }
    }

    /// Marks a step to be interrupted at the current time, in this run and in every replay.
    fn interrupt(&mut self, step: usize) {
        let now = self.replayer.now();
        if let Some(step) = self.timeline.steps.get_mut(step) {
            step.until = Some(now);
        }
        self.timeline.checkpoints.borrow_mut().fork(now, self.replayer.fingerprint());
    }

    /// Takes a statement, as a person typed it. A read-only one is executed at once. Any other
    /// becomes the last step of the timeline, which discards what was recorded after this moment;
    /// [`go`](Self::go) executes it.
    ///
    /// # Errors
    /// If a runtime cannot be created. The inner error is that of a query, or a full timeline.
    pub fn submit(
        &mut self,
        text: &str,
        statement: &Statement,
    ) -> io::Result<Result<Submitted, Failure>> {
        // A line that cannot run must not discard the future.
        if let Err(misfit) = check_line(statement, text, self.timeline.machine()) {
            return Ok(Err(misfit));
        }

        if let Statement::Save(path) = statement {
            let observer = &self.replayer.observer;
            let saved = observer.save_with(path, |folder| self.scenario(Some(folder)));
            return Ok(saved.map(|()| Submitted::Inspected));
        }

        if looks(statement) || (reads(statement) && self.has_future()) {
            // The query must not change the recorded future, so it runs on a copy if it could
            // affect the run.
            let affects_run = reads(statement) || self.replayer.is_untouched(&self.timeline.steps);
            let looked = if affects_run {
                self.scratch_copy()?.look(statement)
            } else {
                self.replayer.look(statement)
            };
            return Ok(looked.map(|_: Flow| Submitted::Inspected));
        }

        // Any other statement replaces the recorded future.
        let forgotten = self.fork();
        if !self.timeline.push(self.now(), text) {
            let limit = Timeline::MAX_BYTES >> 20;
            let message = format!(
                "the timeline is full ({limit} MiB); `save FILE` saves it, `rewind` and `fork` \
                 free space"
            );
            return Ok(Err(Failure::Other(message)));
        }
        Ok(Ok(Submitted::Scheduled { forgotten }))
    }

    /// Returns a scenario that repeats the run up to this moment. The scenario passes unless an
    /// invariant is violated.
    ///
    /// # Errors
    /// If it would be too long.
    pub fn script(&self) -> Result<String, Failure> {
        self.scenario(None)
    }

    /// Returns a scenario of the whole run, including what is recorded after this moment.
    pub(crate) fn whole_script(&self) -> Result<String, Failure> {
        let Timeline { steps, end, .. } = &self.timeline;
        if self.now() >= *end && self.horizon.is_none() {
            return self.script();
        }
        let mut copy = self.timeline.replayer(None).map_err(|it| Failure::Other(it.to_string()))?;
        copy.follow_past_failures(steps, &BTreeSet::new(), Until::time(*end));
        script::write(&self.timeline, copy.played(), *end, None)
    }

    /// Returns a scenario of the run up to this moment, whose paths are relative to `folder`.
    fn scenario(&self, folder: Option<&Path>) -> Result<String, Failure> {
        script::write(&self.timeline, self.replayer.played(), self.now(), folder)
    }

    /// Adds the scenario's file and line to the failure of a step, unless the step has no line.
    pub fn placed(&self, step: usize, failure: Failure) -> Failure {
        let Some(step) = self.timeline.steps.get(step) else { return failure };
        let Some(line) = step.line else { return failure };
        let file = step.file.to_path_buf();
        let text = step.text.clone();
        Failure::AtLine { file, line, text, cause: Box::new(failure) }
    }

    /// If a replay differed from an earlier run, returns the number of a trace line before which it
    /// did. Each difference is returned only once.
    pub fn take_difference(&self) -> Option<u64> {
        self.timeline.checkpoints.borrow_mut().take_difference()
    }

    /// Creates a second replayer at the same point, for a query that must not affect the run. Steps
    /// of this moment that have not begun yet do not begin in the copy either.
    fn scratch_copy(&self) -> io::Result<Replayer> {
        let mut copy = Replayer::new(&self.timeline, None, None, self.screen.clone(), |_, _| {})?;
        let begun = &self.timeline.steps[..self.replayer.next()];
        let until = Until::time(self.now());
        // Earlier failures were reported when they happened.
        copy.follow_past_failures(begun, &BTreeSet::new(), until);
        copy.show(true);
        Ok(copy)
    }

    /// Records in the timeline how far the run has come. The trace's fingerprint is recorded or
    /// compared only if the current moment is complete, because only then does every run that stops
    /// here have the same trace.
    fn arrive(&mut self, is_moment_complete: bool) {
        let now = self.replayer.now();
        self.timeline.end = self.timeline.end.max(now);
        let begun = self.timeline.steps.iter_mut().zip(self.replayer.played());
        for (step, played) in begun.rev().take_while(|(step, _)| step.began.is_none()) {
            step.began = Some(played.began);
        }
        if is_moment_complete && self.horizon.is_none() {
            self.timeline.checkpoints.borrow_mut().stop(now, self.replayer.fingerprint());
        }
    }
}

/// Whether a statement only inspects the sandbox through its supervisor, without a client request.
fn looks(statement: &Statement) -> bool {
    matches!(
        statement,
        Statement::Status
            | Statement::Members
            | Statement::Messages(_)
            | Statement::Log(_)
            | Statement::Events(_)
            | Statement::Watch
            | Statement::Help(_)
            | Statement::History(_)
    )
}

/// Whether a statement is a read-only query or check, which may send requests to the servers.
fn reads(statement: &Statement) -> bool {
    match statement {
        Statement::File { call, background: false }
        | Statement::TryCall { call, background: false }
        | Statement::Expect(Expectation::Reply { call, .. }) => !call.command.is_write(),
        Statement::Expect(expectation) => matches!(
            expectation,
            Expectation::State { within: Duration::ZERO, .. }
                | Expectation::Linearizable
                | Expectation::Content { .. }
                | Expectation::NoFile(_)
        ),
        _ => false,
    }
}
