//! A [`Run`] is the scenario or lesson that is open on the laboratory page. It plays, steps and
//! jumps through the run with a debugger, and executes typed lines, all within the page's limits.
//!
//! The debugger goes back in time by *replaying* the scenario from the start. These terms describe
//! what it runs, and what the page shows of that:
//!
//! - A *step* is a line of the scenario, and the *timeline* is the debugger's list of all steps.
//! - A *chronicle* records the events of one replay.
//! - The *tape* is the time axis at the bottom of the page. The *track* is the part of a chronicle
//!   from which the tape is drawn.
//! - A *frame* is the state of the cluster at one moment, as the page displays it.
//!
//! A scenario can also be presented as a *talk*, whose slides are called *stops*. A talk may branch
//! into several *endings*, each of which is run as a scenario of its own (see `talk`).
//!
//! In WebAssembly, the panic of a simulated server cannot be caught, so the run must stop just
//! before it. Such a panic is called the *wall*. The calls of `rescue::note` save what is needed to
//! reopen the run after a panic or a timeout. In particular, a method sets `moves` in those notes
//! before it advances time. That tells the panic hook that the run's clock has the time of a panic.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use jangada_console::internal::{LineKind, Session, Transcript};
use jangada_engine::internal::has_student_servers;
use jangada_engine::internal::prelude::*;
use jangada_lab::internal::Debugger;
use jangada_lab::internal::lesson::{Attempt, Lesson};
use jangada_lab::replay::{StopReason, Timeline, Until};
use jangada_lab::run::Failure;
use jangada_raft::Time;
use jangada_script::Scenario;
use jangada_script::internal::Statement;

use super::rescue::{self, Budget};
use super::talk::Talk;
use super::{lessons, tick, tick_before};
use crate::chronicle::{Chronicle, Track, Violated};
use crate::protocol::{Answer, Caption, Moment, Output, Script, Stride, Tape};

/// How much virtual time passes between two checks of the limits.
const SLICE: Duration = Duration::from_millis(250);
/// How much virtual time the step button searches for the next message or event.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Run {
    /// The console session. It owns the debugger and, in a lesson, the student's attempt.
    pub(super) session: Session,
    /// The console output that has not been sent to the page yet.
    pub(super) transcript: Rc<Transcript>,
    /// The chronicle of the current replay.
    pub(super) chronicle: Rc<RefCell<Chronicle>>,
    /// The tape data of the earlier replay that got furthest, so that the tape still shows the
    /// future after a rewind.
    pub(super) ahead: Rc<RefCell<Track>>,
    /// The limits of the run, and the deadline of the current request.
    pub(super) budget: Rc<Budget>,
    pub(super) title: Option<String>,
    /// The scenario that was opened, divided into stops by its comments.
    pub(super) talk: Talk,
    /// The scenario from which the timeline was made: the lines of one of the talk's endings.
    ending: String,
    /// Whether the timeline has been changed since it was made from `ending`.
    pub(super) changed: bool,
    /// The whole timeline as a scenario, from which the run can be reopened. It is normally updated
    /// only while the run is at the end of its timeline, because the debugger can write only the
    /// steps that it has played.
    text: String,
    /// The server panic that the run must stop before, if one is known.
    pub(super) wall: Option<Violated>,
    /// The tape that the page has, so that an unchanged tape is not sent again.
    sent_tape: Option<Tape>,
}

impl Run {
    /// Runs the scenario `script.text` to its end, so that its tape is known. Then goes to the
    /// moment `script.at`.
    pub(super) fn open(
        title: Option<String>,
        script: &Script,
        wall: Option<Violated>,
        budget: Rc<Budget>,
    ) -> Result<Self, String> {
        let size = script.text.len();
        let max_size = budget.limits.script_bytes;
        if size > max_size {
            return Err(format!(
                "the scenario has {size} bytes, but the page accepts at most {max_size}: run it \
                 with `jangada run` instead"
            ));
        }

        // Open an ordinary scenario, with the ending that its first stop belongs to.
        let text = script.text.clone();
        let Some(lesson) = lessons::worked_on_in(&text) else {
            let run = Self::at_ending(title, Talk::parse(&text), 0, budget)?;
            let run = Self { wall, text, ..run }.play_through(0, script.at.0)?;
            for warning in run.talk.doubts() {
                run.transcript.add(LineKind::Error, warning);
            }
            return Ok(run);
        };

        // The text is a student's work on a lesson. Convert it to a plain scenario if it is not one
        // already, and resume the student's attempt from it.
        let text = jangada_console::internal::as_saved(&lesson, &text)?;
        let mut run = Self { wall, text, ..Self::empty(&lesson, budget)? };
        let attempt = Attempt::resume(lesson, &run.text, &mut run.session.debugger);
        run.session.attempt = Some(attempt.map_err(self::text)?);
        run.play_through(0, script.at.0)
    }

    /// Creates a run for the ending of a talk that contains this stop.
    fn at_ending(
        title: Option<String>,
        talk: Talk,
        stop: usize,
        budget: Rc<Budget>,
    ) -> Result<Self, String> {
        let name = title.as_deref().unwrap_or("scenario");
        let ending = talk.scenario_with(stop);
        let scenario = Scenario::parse(ending.as_bytes());
        let scenario = scenario.map_err(|error| error.report(name).trim_end().to_owned())?;
        let run = Self::new(Timeline::new(&scenario, Path::new(name)), budget)?;
        Ok(Self { title, text: talk.source().to_owned(), talk, ending, ..run })
    }

    /// Creates an empty run, to which an attempt at a lesson adds its steps.
    fn empty(lesson: &Lesson, budget: Rc<Budget>) -> Result<Self, String> {
        let run = Self::new(Timeline::new(&Scenario::default(), Path::new("")), budget)?;
        Ok(Self { title: Some(lesson.name.clone()), changed: true, ..run })
    }

    /// Plays the whole timeline, to find the times of the talk's stops, and then goes to the moment
    /// `at`. The timeline must be that of the ending that contains `stop`.
    fn play_through(mut self, stop: usize, at: Time) -> Result<Self, String> {
        rescue::note(|it| it.moves = true);
        let last_moment = self.last_moment();
        let mut first_failure = None;
        while self.debugger().has_steps() && self.now() < last_moment {
            self.check_lines()?;
            let time = last_moment.min(self.now() + SLICE);
            // Run until `time`, or until the last step has ended if that is earlier.
            let until = Until { time, finished: true, seen: None };
            // Remember the first failure. A violation is not reported here, because the page's
            // safety indicators show it.
            if let StopReason::Failed { step, failure } = self.session.debugger.go(until)
                && !matches!(failure, Failure::Violated { .. })
            {
                first_failure.get_or_insert((step, failure));
            }
        }

        // If steps are left and no panic is in the way, the scenario exceeds the time limit.
        if self.debugger().has_steps() && self.wall.is_none() {
            return Err(self.budget.at_limit());
        }

        // Every step that has run now has a time. Record when each stop begins and ends.
        let debugger = &self.session.debugger;
        self.talk.time(stop, debugger.timeline().steps(), debugger.now());

        // Go to the requested moment. Discard all output so far, except for the first failure.
        self.jump(at)?;
        self.transcript.take();
        if let Some((step, failure)) = first_failure {
            self.report(step, failure);
        }
        Ok(self)
    }

    /// Creates a run for a lesson, positioned at the end of the lesson's setup.
    pub(super) fn lesson(lesson: Lesson, budget: Rc<Budget>) -> Result<Self, String> {
        let mut run = Self::empty(&lesson, budget)?;
        run.session.attempt =
            Some(Attempt::begin(lesson, &mut run.session.debugger).map_err(text)?);
        run.complete_moment();

        // Discard the output and the narration of the setup.
        run.transcript.take();
        run.chronicle.borrow_mut().take_happenings();
        run.keep_text();
        Ok(run)
    }

    fn new(timeline: Timeline, budget: Rc<Budget>) -> Result<Self, String> {
        let chronicle = Rc::<RefCell<Chronicle>>::default();
        let watched_chronicle = chronicle.clone();
        let limits = budget.limits;
        // The page has no Ctrl-C. Instead, this closure interrupts a running line at the limits.
        let transcript = Rc::new(Transcript::new(move || {
            let track = &watched_chronicle.borrow().track;
            track.lines > limits.lines || track.end >= limits.end()
        }));
        let session = Session::transcribed(timeline, transcript.clone()).map_err(text)?;
        let mut run = Self {
            session,
            transcript,
            chronicle,
            ahead: Rc::default(),
            budget,
            title: None,
            talk: Talk::default(),
            ending: String::new(),
            changed: false,
            text: String::new(),
            wall: None,
            sent_tape: None,
        };
        run.observe()?;
        Ok(run)
    }

    /// Makes every replay start a new chronicle, and record its trace in it.
    fn observe(&mut self) -> Result<(), String> {
        let chronicle = self.chronicle.clone();
        let ahead = self.ahead.clone();
        let observed = self.session.debugger.observe(move |sandbox| {
            // Empty the chronicle of the previous replay, but keep its track if no replay has got
            // further.
            let Chronicle { track, .. } = chronicle.take();
            let ahead = &mut *ahead.borrow_mut();
            if track.lines > ahead.lines {
                *ahead = track;
            }

            // Feed the chronicle with the lines of the trace, and with the *facts*: the reports of
            // what each server, disk and state machine does, from which invariants are checked.
            rescue::note_sandbox(sandbox.clock(), &chronicle);
            let lines = chronicle.clone();
            let facts = chronicle.clone();
            sandbox.events().watch_trace(move |line| lines.borrow_mut().add_line(line));
            sandbox.events().watch_facts(move |at, fact| facts.borrow_mut().add_fact(at, fact));
        });
        observed.map_err(text)
    }

    pub(super) fn debugger(&self) -> &Debugger {
        &self.session.debugger
    }

    pub(super) fn now(&self) -> Time {
        self.debugger().now()
    }

    /// Returns the latest moment that the run may reach.
    fn last_moment(&self) -> Time {
        self.wall.as_ref().map_or(self.budget.limits.end(), |wall| tick_before(wall.at))
    }

    /// Fails if the trace has exceeded its limit.
    fn check_lines(&self) -> Result<(), String> {
        if self.chronicle.borrow().track.lines > self.budget.limits.lines {
            Err(self.budget.at_limit())
        } else {
            Ok(())
        }
    }

    /// Fails if the run cannot advance, because it has reached a limit or a server's panic.
    fn check_can_advance(&self) -> Result<(), String> {
        if self.now() < self.last_moment() {
            return self.check_lines();
        }
        match &self.wall {
            Some(wall) => Err(rescue::at_wall(wall)),
            None => Err(self.budget.at_limit()),
        }
    }

    /// Like `travel`, but discards the narration of what happened on the way.
    fn jump(&mut self, time: Time) -> Result<(), String> {
        self.travel(time)?;
        self.chronicle.borrow_mut().take_happenings();
        Ok(())
    }

    /// Goes to a moment, or as near to it as the limits allow.
    fn travel(&mut self, time: Time) -> Result<(), String> {
        let time = tick(time).min(self.last_moment());
        loop {
            let next = time.min(self.now() + SLICE);
            // Lines that fail on the way are not reported here, but only when the user plays them.
            self.session.debugger.goto(next).map_err(text)?;
            if next == time || self.check_lines().is_err() {
                break;
            }
        }
        self.complete_moment();
        Ok(())
    }

    /// Runs everything that is due at the current virtual time, because a frame must show the state
    /// after all events of its moment.
    ///
    /// This is also needed at time zero. There the debugger waits before the first line, and
    /// inspecting the sandbox before that line has started would change the run.
    fn complete_moment(&mut self) {
        let until = Until::time(self.now());
        while let StopReason::Failed { step, failure } = self.session.debugger.go(until) {
            self.report(step, failure);
        }
    }

    /// Adds the failure of a step to the transcript, as an error.
    fn report(&self, step: usize, failure: Failure) {
        // In an exercise, the servers run a student's program. If that program has violated a
        // safety property, the page already shows the violation. Do not report failed steps then,
        // because they are only consequences of that mistake.
        let has_violation = |track: &Track| track.marks.iter().any(|mark| mark.kind == "violation");
        if has_student_servers()
            && (has_violation(&self.chronicle.borrow().track)
                || has_violation(&self.ahead.borrow()))
        {
            return;
        }

        // `placed` adds the step's file name and line number to the failure.
        self.transcript.add(LineKind::Error, &self.debugger().placed(step, failure).to_string());
    }

    /// Jumps to `time`. If a limit or a server's panic is in the way, stops there and says so in
    /// the answer.
    pub(super) fn goto(&mut self, time: Time) -> Result<Answer, String> {
        self.keep_text();
        rescue::note(|it| it.moves = true);
        self.jump(time)?;
        let reached = if self.now() < tick(time) { self.check_can_advance() } else { Ok(()) };
        self.show(reached)
    }

    /// Goes to the beginning of a talk's stop, or to its end if `end` is set. The lines of later
    /// stops are held back. Orders that the user has typed since the talk was opened are dropped.
    pub(super) fn go_to_stop(&mut self, stop: usize, end: bool) -> Result<Answer, String> {
        // Fail early if there is no such stop.
        self.talk.place(stop, &[])?;

        // Rebuild the run if the user has changed it, or if the stop belongs to another ending.
        if self.changed || self.ending != self.talk.scenario_with(stop) {
            let title = self.title.clone();
            let talk = self.talk.clone();
            let run = Self::at_ending(title, talk, stop, self.budget.clone())?;
            *self = run.play_through(stop, Time::default())?;
            // A link to this run carries `text`, which is now the whole talk. Opening that link
            // would select the ending of the first stop. If the run shows another ending, put only
            // that ending into `text`, so that the link opens what the user sees.
            if self.ending != self.talk.scenario_with(0) {
                self.text.clone_from(&self.ending);
            }
        }

        // The next stop may begin at the very moment at which this stop ends, and its steps must
        // not run yet. So set a *horizon*: the debugger then runs only the first `step_count`
        // steps, until time passes beyond `to`, the end of this stop.
        let (&Caption { from, to, .. }, step_count) =
            self.talk.place(stop, self.debugger().timeline().steps())?;
        self.session.debugger.set_horizon(to.0, step_count).map_err(text)?;
        rescue::note(|it| it.moves = true);
        self.travel(if end { to.0 } else { from.0 })?;
        self.show(Ok(()))
    }

    /// Restores the prediction or the solution from a student's earlier `work` into the current
    /// attempt.
    pub(super) fn recall(&mut self, work: &str) -> Result<Answer, String> {
        self.session.attempt.as_mut().ok_or("no lesson is open")?.recall(work);
        self.show(Ok(()))
    }

    /// Notes a violation at which a server panics, and goes to the last moment before it.
    pub(super) fn stop_before_panic(&mut self, wall: Violated) -> Result<(), String> {
        self.wall = Some(wall);
        self.jump(self.last_moment())
    }

    /// Plays forwards to `time`, but stops early at a new violation. Jumps if `time` is in the
    /// past.
    pub(super) fn play(&mut self, time: Time) -> Result<Answer, String> {
        if tick(time) < self.now() {
            return self.goto(time);
        }
        let played = self.play_until(tick(time), |_| false);
        self.show(played.map(drop))
    }

    /// Advances until `time`. Stops early at a new violation, or when `is_at_target` returns true.
    /// Returns whether either of these two conditions was met.
    fn play_until(
        &mut self,
        time: Time,
        is_at_target: impl Fn(&Track) -> bool,
    ) -> Result<bool, String> {
        rescue::note(|it| it.moves = true);
        self.session.debugger.skip_output();
        let chronicle = self.chronicle.clone();
        let violations_before = chronicle.borrow().violations.len();
        let should_stop = || {
            let chronicle = chronicle.borrow();
            chronicle.violations.len() > violations_before || is_at_target(&chronicle.track)
        };

        while self.now() < time && !should_stop() {
            self.check_can_advance()?;
            let next = time.min(self.now() + SLICE).min(self.last_moment());
            // Run until `next`, even after the last step has ended. The debugger returns `Seen`
            // earlier if `should_stop` becomes true.
            let until = Until { time: next, finished: false, seen: Some(&should_stop) };
            match self.session.debugger.go(until) {
                StopReason::Failed { step, failure } => self.report(step, failure),
                StopReason::Seen => {}
                StopReason::Reached | StopReason::Finished => continue,
            }
            self.complete_moment();
        }
        Ok(should_stop())
    }

    /// Goes to the next message arrival or notable event, as `stride` selects, or to the previous
    /// one if `back` is set.
    pub(super) fn step(&mut self, stride: Stride, back: bool) -> Result<Answer, String> {
        let now = self.now();
        if back {
            let before = self.chronicle.borrow().track.stop_before(stride, now);
            return self.goto(before.unwrap_or_default());
        }

        // The track's `stops` are the moments at which the step button can land. They are unrelated
        // to the stops of a talk. Play until the track has such a moment after `now`.
        let has_new_item = |track: &Track| track.stops(stride).back().is_some_and(|at| *at > now);
        let stepped = self.play_until(now + STEP_TIMEOUT, has_new_item).and_then(|found| {
            let what = match stride {
                Stride::Message => "no message has arrived",
                Stride::Event => "nothing has happened",
            };
            if found { Ok(()) } else { Err(format!("{what} for {} s", STEP_TIMEOUT.as_secs())) }
        });
        self.show(stepped)
    }

    /// Executes a line that was typed at the prompt. If `waits` is set, time advances until the
    /// line has finished.
    pub(super) fn carry_out(&mut self, line: &str, waits: bool) -> Result<Answer, String> {
        self.keep_text();
        if self.text.len() + line.len() > self.budget.limits.script_bytes {
            return Err(format!(
                "this command would make the session's scenario longer than the limit of {} \
                 bytes: use `rewind` and `fork` to discard later commands",
                self.budget.limits.script_bytes
            ));
        }

        // Prepare for a panic, after which the run has to be reopened:
        //
        // - Save the line, so that it can be repeated. A line that only travels in time, such as
        //   `rewind`, does not become a step, and so is not saved.
        // - Note whether the line advances the sandbox on the page. A lesson's commands, such as
        //   `check`, do not: they start sandboxes of their own. Those commands are not statements
        //   of the scenario language, so they fail to parse here.
        let statement = jangada_script::internal::parse(line, self.debugger().variables());
        let is_step = !matches!(statement, Ok(Some(Statement::TimeTravel(_))));
        rescue::note(|notes| {
            notes.line = is_step.then(|| line.into());
            notes.moves = statement.is_ok();
        });

        let steps_before = self.debugger().timeline().steps().to_vec();
        self.session.waits = waits;
        let outcome = self.session.carry_out(line).map_err(text)?;

        // If the line has changed the timeline, a panic that was found earlier may no longer
        // happen.
        let lines = |steps: &[jangada_lab::replay::Step]| {
            steps.iter().map(|step| (step.line, step.text.clone())).collect::<Vec<_>>()
        };
        if lines(&steps_before) != lines(self.debugger().timeline().steps()) {
            self.changed = true;
            self.wall = None;
        }

        // At the end of the timeline, the tape has no future to show.
        if !self.debugger().has_future() {
            self.ahead.take();
        }

        // Show the result. Reaching a limit is an error, even if the line itself has succeeded.
        self.complete_moment();
        self.keep_text();
        let within_limits = self.check_lines().and_then(|()| {
            if self.now() < self.budget.limits.end() { Ok(()) } else { Err(self.budget.at_limit()) }
        });
        self.show(outcome.map(drop).map_err(text).and(within_limits))
    }

    /// Saves a changed timeline in `text`, if the run is at its end. The debugger can only write
    /// the lines that it has played.
    fn keep_text(&mut self) {
        if self.changed
            && !self.debugger().has_future()
            && let Ok(text) = self.write_text()
        {
            self.text = text;
        }
    }

    /// Returns the run as the text of a scenario. In a lesson, that is the student's work so far.
    fn write_text(&self) -> Result<String, Failure> {
        match &self.session.attempt {
            Some(attempt) => attempt.hand_in(self.debugger()),
            None => self.debugger().script(),
        }
    }

    /// Returns the scenario and the moment from which the current state can be opened again.
    pub(super) fn script(&mut self) -> Result<Script, String> {
        if self.session.attempt.is_some() || (self.changed && !self.debugger().has_future()) {
            self.text = self.write_text().map_err(text)?;
        }
        let at = Moment(self.now());
        if !self.changed && self.debugger().has_horizon() {
            // The debugger holds later steps back, so the run is at a stop of a talk. Cut the
            // scenario off there, because the whole scenario would already show the next stop's
            // orders at this moment.
            let talk = Some(self.talk.source().to_owned());
            return Ok(Script { text: self.debugger().script().map_err(text)?, at, talk });
        }
        Ok(Script { text: self.text.clone(), at, talk: None })
    }

    /// Answers with the present frame, and with the tape even if it has not changed.
    pub(super) fn show_all(&mut self) -> Result<Answer, String> {
        self.sent_tape = None;
        self.show(Ok(()))
    }

    /// Responds with the present frame, and with the error in `done`, if any.
    pub(super) fn show(&mut self, done: Result<(), String>) -> Result<Answer, String> {
        let frame = self.frame()?;
        let tape = Some(self.tape());
        let is_new = tape != self.sent_tape;
        self.sent_tape = tape;

        // Save what is needed to reopen the run if a later request fails.
        rescue::note(|notes| {
            notes.title.clone_from(&self.title);
            let script = notes.script.get_or_insert_default();
            script.text.clone_from(&self.text);
            script.at = frame.now;
        });
        Ok(Answer {
            error: done.err(),
            output: Output::take(&self.transcript),
            frame: Some(frame),
            tape: if is_new { self.sent_tape.clone() } else { None },
            happenings: self.chronicle.borrow_mut().take_happenings(),
            ..Answer::default()
        })
    }
}

/// Converts an error into its message, for use with `map_err`.
pub(super) fn text(error: impl std::fmt::Display) -> String {
    format!("{error}")
}
