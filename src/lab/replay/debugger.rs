//! The [`Debugger`] lets the console and the browser laboratory move backwards and forwards in a
//! run. It goes back by replaying the run from the start. What was recorded after the current time
//! is the *recorded future*. If the user goes back and gives a new order, the run *forks*: the
//! recorded future is discarded.
//!
//! The [`Timeline`] records the run's lines, or *steps*, and a [`Replayer`] executes them on a live
//! sandbox. A *moment* is one instant of virtual time, in which several steps may run. To stop
//! between two such steps, the debugger sets a *horizon*, which holds the later steps back until
//! time moves on.
//!
//! The *trace* is the list of a run's messages and events. The timeline keeps hashes of it, called
//! *checkpoints*, to verify that each replay is identical to the original run.
//!
//! The user can also go through a run message by message, with `Debugger::step`. The replayer stops
//! only when all tasks are idle, by which time several messages may have arrived. So its output can
//! go to a *queue* instead of the screen, from which the caller takes one item at a time.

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

/// Called with every event of a run. The flag is `true` if the event is shown to the user, and
/// `false` if it happens in a hidden replay.
pub type Watcher = Box<dyn FnMut(&Event, bool)>;

/// Called with the sandbox of every replay, before anything happens in it.
type Observer = Box<dyn Fn(&Sandbox)>;

/// An interactive run in virtual time, in which the user can go to any time and add new steps.
pub struct Debugger {
    timeline: Timeline,
    /// The live run. Its field `observer`, unrelated to the one below, is a second runner that can
    /// inspect the sandbox even while a step is running.
    pub(super) replayer: Replayer,
    screen: Rc<dyn Screen>,
    /// Creates a new watcher for each replay.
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
    /// The statement is now the last step of the timeline. The steps that lay ahead are discarded.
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

        // A horizon leaves steps out, which changes the trace. Such a replay must not be compared
        // with the checkpoints of the whole run.
        let checkpoints =
            if self.has_horizon() { None } else { Some(self.timeline.checkpoints.clone()) };
        let screen = self.screen.clone();
        let watcher = (self.watcher)();
        self.replayer = Replayer::new(&self.timeline, checkpoints, None, screen, watcher)?;
        if let Some(observer) = &self.observer {
            observer(self.replayer.sandbox());
        }
        Ok(())
    }

    /// Replaces the timeline, and goes to time zero of the new one.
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

        let mut first_failure = None;
        while self.has_steps() {
            match self.go(Until::end()) {
                // Go on after a failed step. The guard excludes `usize::MAX`, by which `go` reports
                // that the run itself cannot continue.
                StopReason::Failed { step, failure } if step < steps => {
                    first_failure.get_or_insert(failure);
                }
                _ => break,
            }
        }

        self.replayer.show(true);
        first_failure
    }

    /// Executes the steps without showing them, up to the first that fails.
    pub fn skip_to_end(&mut self) {
        self.replayer.show(false);
        self.go(Until::end());
        self.replayer.show(true);
    }

    /// Writes `text` to a new file at `path`, and tells the user, as the statement `save` does.
    pub(crate) fn save(&self, path: &str, text: String) -> Result<(), Failure> {
        self.replayer.observer.save_with(path, |_| Ok(text))
    }

    /// Registers a function that is called with the new sandbox at the start of every replay. Then
    /// replays the run up to the current time, so that `observer` sees the whole run.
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

    /// Returns whether a [horizon](Self::set_horizon) holds later steps back.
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

    /// Returns whether the timeline has a recorded future: a step to execute, or time that was
    /// rewound.
    pub fn has_future(&self) -> bool {
        self.has_steps() || self.now() < self.timeline.end
    }

    /// Returns whether a step lies ahead or is running.
    pub fn has_steps(&self) -> bool {
        self.replayer.next() < self.timeline.steps.len() || self.replayer.under_way().is_some()
    }

    /// Runs the timeline forwards until a stop condition holds or a step fails. A failure that
    /// belongs to no step is reported with the step index `usize::MAX`.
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

        // The step could not read or write a local file. A replay might succeed at that, and would
        // then differ from this run. So mark a typed step as void, which makes replays skip it.
        if let StopReason::Failed { step, failure: Failure::Host(_) } = &reason {
            let step = &mut self.timeline.steps[*step];
            step.void = step.was_typed();
        }

        // If the run stopped because `until.seen` held or a step failed, more may still happen at
        // the current moment.
        let is_moment_complete = matches!(reason, StopReason::Reached | StopReason::Finished);
        self.record_progress(is_moment_complete);
        reason
    }

    /// Goes to this time. If it is in the past, the run is replayed from its start. No output is
    /// shown, but the first failure of a step that had not run before this call is returned.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn goto(&mut self, time: Time) -> io::Result<Option<Failure>> {
        self.pass_horizon(time)?;
        // The steps that have finished are not new: if the replay repeats their failures, those
        // have been reported already.
        let (steps_begun, is_last_running) = self.progress();
        let first_new_step = steps_begun - usize::from(is_last_running);

        if time < self.replayer.now() {
            self.begin_anew()?;
        }
        // Drop the queued output of the moment that the debugger is leaving.
        self.replayer.trace_sink.replace_queue(None);
        self.replayer.show(false);

        // Run up to `time`, continuing after steps that fail. If `time` is zero and the scenario
        // has not started, run nothing, so that the user sees the state before its first step.
        let mut first_failure = None;
        while time > Time::default() || !self.replayer.is_untouched(&self.timeline.steps) {
            match self.follow(Until::time(time)) {
                StopReason::Reached => {
                    self.record_progress(true);
                    break;
                }
                StopReason::Failed { step, failure }
                    if step >= first_new_step && first_failure.is_none() =>
                {
                    first_failure = Some(self.placed(step, failure));
                }
                _ => {}
            }
        }
        self.replayer.show(true);
        Ok(first_failure)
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
        let is_beyond = self.horizon.is_some_and(|(horizon, _)| time > horizon);
        if is_beyond {
            self.horizon = None;
            let now = self.now();
            self.begin_anew()?;
            self.goto(now)?;
        }
        Ok(())
    }

    /// Runs the replayer on the timeline's steps, except for those that a horizon holds back.
    fn follow(&mut self, until: Until<'_>) -> StopReason {
        let all_steps = &self.timeline.steps[..];
        let steps = match self.horizon {
            Some((_, count)) => all_steps.get(..count).unwrap_or(all_steps),
            None => all_steps,
        };
        self.replayer.follow(steps, &BTreeSet::new(), until)
    }

    /// Returns a function that says whether an invariant was violated in this run.
    pub fn violated(&self) -> impl Fn() -> bool + use<> {
        let events = self.replayer.sandbox().events().clone();
        move || events.violation().is_some()
    }

    /// Stops queueing output, and empties the queue. The queued results of steps are shown, and the
    /// queued messages and events are dropped.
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

    /// Lets the user step through the run, for example message by message. Queues the output, and
    /// runs until the queue has `count` items for which `kind` returns `true`. Then returns `Seen`.
    ///
    /// If that would take longer than `timeout`, rewinds to the time at which the call began, and
    /// returns `Reached`.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn step(
        &mut self,
        kind: fn(&ReplayOutput) -> bool,
        count: usize,
        timeout: Duration,
    ) -> io::Result<StopReason> {
        let start = self.now();
        let original_end = self.timeline.end;
        self.pass_horizon(start + timeout)?;

        // Start queueing all output. Keep the items that are queued already, which may be enough.
        let trace_sink = self.replayer.trace_sink.clone();
        let queue = trace_sink.replace_queue(None).unwrap_or_default();
        trace_sink.replace_queue(Some(queue));
        let queued = trace_sink.counter(kind);
        let has_enough = || queued() >= count;
        if has_enough() {
            return Ok(StopReason::Seen);
        }

        // Run in two stages: to the end of the current moment, and then until the timeout. At time
        // zero there is no first stage, because nothing has begun there.
        //
        // If the timeout expires, the rewind below returns to the end of the first stage. The
        // output up to that point remains valid, and `items_to_keep` says how much there is.
        let first_stage = if start > Time::default() { Some(start) } else { None };
        let mut items_to_keep = 0;
        for time in first_stage.into_iter().chain([start + timeout]) {
            items_to_keep = trace_sink.waiting(|_| true);
            let reason = self.go(Until { time, finished: false, seen: Some(&has_enough) });
            if !matches!(reason, StopReason::Reached) {
                return Ok(reason);
            }
        }

        // The timeout has expired. Rewind, and discard the output of the time that is undone.
        let mut queue = trace_sink.replace_queue(None).unwrap_or_default();
        queue.truncate(items_to_keep);
        self.goto(start)?;
        self.timeline.end = original_end;
        self.replayer.trace_sink.replace_queue(Some(queue));
        Ok(StopReason::Reached)
    }

    /// Discards the recorded future, and interrupts the step that is running. Returns the number of
    /// steps that were discarded or interrupted.
    pub fn fork(&mut self) -> usize {
        let now = self.now();

        // With a horizon, this run has left steps out, so the recorded checkpoints do not apply to
        // it.
        if self.has_horizon() {
            self.horizon = None;
            self.timeline.checkpoints = Rc::default();
        }

        let kept = self.replayer.next();
        let mut forgotten = self.timeline.steps.len().saturating_sub(kept);
        self.timeline.truncate(kept);
        if let Some(step) = self.replayer.under_way() {
            self.interrupt(step);
            forgotten += 1;
        }

        // The run will continue differently, so forget the checkpoints from now on.
        self.timeline.checkpoints.borrow_mut().fork(now, self.replayer.fingerprint());
        self.timeline.end = now;
        forgotten
    }

    /// Interrupts the step that is running, if there is one.
    pub fn cancel_step(&mut self) {
        if let Some(step) = self.replayer.under_way() {
            self.interrupt(step);
            // Let the replayer carry out the interruption. No time passes.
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

    /// Handles a statement that the user has typed as `text`. A read-only statement is executed at
    /// once. Any other statement discards the recorded future and becomes the last step of the
    /// timeline; [`go`](Self::go) then executes it.
    ///
    /// # Errors
    /// If a runtime cannot be created. The inner error means that the line cannot run in this
    /// sandbox, that a read-only statement or `save` failed, or that the timeline is full.
    pub fn submit(
        &mut self,
        text: &str,
        statement: &Statement,
    ) -> io::Result<Result<Submitted, Failure>> {
        // A line that cannot run must not discard the future.
        if let Err(failure) = check_line(statement, text, self.timeline.machine()) {
            return Ok(Err(failure));
        }

        if let Statement::Save(path) = statement {
            let observer = &self.replayer.observer;
            let saved = observer.save_with(path, |folder| self.scenario(Some(folder)));
            return Ok(saved.map(|()| Submitted::Inspected));
        }

        // A read-only statement must not invalidate the recorded future. There are two kinds:
        //
        // - An *inspection*, such as `status`, sends no client request, so it runs on the live
        //   sandbox. The exception is a scenario that has not started (`is_untouched`): inspecting
        //   it would change how it starts, so the inspection runs on a copy of the run.
        // - A *read*, such as reading a file, sends requests to the servers, which changes the
        //   course of the run. So it runs on a copy. If there is no recorded future to preserve, a
        //   read becomes a step instead, like any other statement.
        if is_inspection(statement) || (is_read(statement) && self.has_future()) {
            let affects_run =
                is_read(statement) || self.replayer.is_untouched(&self.timeline.steps);
            let result = if affects_run {
                self.scratch_copy()?.look(statement)
            } else {
                self.replayer.look(statement)
            };
            return Ok(result.map(|_: Flow| Submitted::Inspected));
        }

        // Any other statement replaces the recorded future.
        let forgotten = self.fork();
        let was_added = self.timeline.push(self.now(), text);
        if !was_added {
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
    /// If the scenario would be too long.
    pub fn script(&self) -> Result<String, Failure> {
        self.scenario(None)
    }

    /// Returns a scenario of the whole run, including what is recorded after this moment.
    pub(crate) fn whole_script(&self) -> Result<String, Failure> {
        let Timeline { steps, end, .. } = &self.timeline;
        if self.now() >= *end && self.horizon.is_none() {
            return self.script();
        }

        // Writing a scenario requires the outcome of every step, so run a copy to the end.
        let mut copy =
            self.timeline.replayer(None).map_err(|error| Failure::Other(error.to_string()))?;
        copy.follow_past_failures(steps, &BTreeSet::new(), Until::time(*end));
        script::write(&self.timeline, copy.played(), *end, None)
    }

    /// Returns a scenario of the run up to this moment, whose paths are relative to `folder`.
    fn scenario(&self, folder: Option<&Path>) -> Result<String, Failure> {
        script::write(&self.timeline, self.replayer.played(), self.now(), folder)
    }

    /// Adds the scenario's file name and line number to the failure of a step. If the step is not a
    /// line of a scenario, returns the failure unchanged.
    pub fn placed(&self, step: usize, failure: Failure) -> Failure {
        let Some(step) = self.timeline.steps.get(step) else { return failure };
        let Some(line) = step.line else { return failure };
        let file = step.file.to_path_buf();
        let text = step.text.clone();
        Failure::AtLine { file, line, text, cause: Box::new(failure) }
    }

    /// Reports nondeterminism. If the trace of a replay has differed from that of an earlier run,
    /// returns the number of the trace line at which the difference was detected; it may have begun
    /// earlier. Each difference is returned only once.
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

    /// Records in the timeline how far the run has come.
    ///
    /// If everything at the current moment has happened, also makes a checkpoint: records the hash
    /// of the trace (its *fingerprint*), or compares it with that of an earlier run that stopped
    /// here. In the middle of a moment, the traces of two runs could differ in length.
    fn record_progress(&mut self, is_moment_complete: bool) {
        let now = self.replayer.now();
        self.timeline.end = self.timeline.end.max(now);

        // Record the start times of the steps that have just run for the first time.
        let begun = self.timeline.steps.iter_mut().zip(self.replayer.played());
        for (step, played) in begun.rev().take_while(|(step, _)| step.began.is_none()) {
            step.began = Some(played.began);
        }

        if is_moment_complete && self.horizon.is_none() {
            self.timeline.checkpoints.borrow_mut().stop(now, self.replayer.fingerprint());
        }
    }
}

/// Returns whether a statement only inspects the sandbox through its supervisor, without a client
/// request.
fn is_inspection(statement: &Statement) -> bool {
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

/// Returns whether a statement is a read-only query or check, which may send requests to the
/// servers.
fn is_read(statement: &Statement) -> bool {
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
