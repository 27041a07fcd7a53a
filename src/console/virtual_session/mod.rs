//! Executes console lines in virtual time, which stands still between lines and can be played,
//! stepped and rewound. This module needs no terminal, so the prompt of `jangada web` and the
//! grading of lessons use it, too.
//!
//! The `Debugger` runs the cluster, and records each line as a *step* on a `Timeline`. After a
//! rewind, the later steps remain as the *recorded future*, which `play` runs again. A new command
//! that changes the cluster *forks* the timeline: it discards the recorded future.

pub(crate) mod transcript;

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::internal::has_student_servers;
use jangada_files::escape_control;
use jangada_lab::internal::lesson::Attempt;
use jangada_lab::internal::prelude::*;
use jangada_lab::internal::{
    Debugger, Flow, ReplayOutput, Submitted, Watcher, explain_failure, explain_unless, show_remarks,
};
use jangada_lab::replay::{Step, StopReason, Timeline, Until};
use jangada_lab::run::{Failure, Screen};
use jangada_raft::Time;
use jangada_script::LineError;
use jangada_script::internal::{
    AnyInquiry, Expectation, Statement, TimeTravel, Variables, Wait, pluralize,
};

use super::notices::{Notice, NoticeFilter};
use super::paint::{Color, Paint};
use transcript::Transcript;

/// How much virtual time passes between checks for Ctrl-C, at the highest pace.
const SLICE: Duration = Duration::from_secs(1);
/// How long `step` waits for a message or an event, in virtual time.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The message after a write was interrupted.
pub(super) const OUTCOME_UNKNOWN: &str =
    "interrupted: outcome unknown, the files may have changed or not; check with `list` and `stat`";
/// The message after a proposal to a user's own state machine was interrupted.
const PROPOSAL_UNKNOWN: &str = "interrupted: outcome unknown; check with `query`";

/// What a session shows besides the results of statements.
pub(crate) trait SessionScreen: Screen {
    /// Whether the session is interactive, so that the user can interrupt an endless `play`.
    fn is_terminal(&self) -> bool;
    /// Shows complete lines, which may have colours.
    fn show(&self, text: &str);
    fn output_paint(&self) -> Paint;
    fn notice_paint(&self) -> Paint;
    /// Shows a notice, if live notices are on.
    fn notice(&self, notice: Notice);
    /// Switches live notices on or off. Returns whether they were on.
    fn set_watching(&self, watching: bool) -> bool;
    /// Reports the failure of a recorded line, after which the session goes on.
    fn report_failure(&self, failure: &Failure);
    fn interrupted(&self, why: &str);
}

/// The session's link to real time: Ctrl-C, and the pacing of `play`.
pub(crate) trait RealTime {
    /// Whether the user has interrupted the session since the last call.
    fn take_interrupt(&self) -> bool;
    /// Returns a function that sleeps until the next time slice is due at this pace, and returns
    /// how much virtual time that slice covers. Returns `None` if time passes as fast as possible.
    fn pacer(&self, pace: Option<f64>) -> Option<Box<dyn FnMut() -> Duration + '_>>;
}

/// Executes the lines that a user enters, at a terminal or in the browser.
pub struct Session {
    /// Runs the cluster, and moves it forward and back in time.
    pub debugger: Debugger,
    /// The attempt at a lesson, if one is in progress. It may restrict the allowed commands.
    pub attempt: Option<Attempt>,
    /// Whether time advances until each line has finished. Otherwise the line is only started, and
    /// the clock stays where it is.
    pub waits: bool,
    screen: Rc<dyn SessionScreen>,
    wall_clock: Rc<dyn RealTime>,
    /// Virtual seconds per second of real time; `None` is as many as possible.
    pace: Option<f64>,
}

impl Session {
    /// Creates a session whose output is collected.
    ///
    /// # Errors
    /// If a runtime cannot be created.
    pub fn transcribed(timeline: Timeline, transcript: Rc<Transcript>) -> io::Result<Self> {
        Self::new(timeline, transcript.clone(), transcript)
    }

    pub(crate) fn new(
        timeline: Timeline,
        screen: Rc<dyn SessionScreen>,
        wall_clock: Rc<dyn RealTime>,
    ) -> io::Result<Self> {
        let watching = screen.clone();
        let watcher = move || -> Watcher {
            let filter = RefCell::new(NoticeFilter::default());
            let screen = watching.clone();
            Box::new(move |event, shown| {
                let notice = filter.borrow_mut().notice(event, screen.notice_paint());
                if shown && let Some(notice) = notice {
                    screen.notice(notice);
                }
            })
        };
        let debugger = Debugger::new(timeline, screen.clone(), watcher)?;
        let pace = screen.is_terminal().then_some(1.0);
        Ok(Self { debugger, attempt: None, waits: true, screen, wall_clock, pace })
    }

    /// Executes a line. The inner error is the line's failure. The outer error ends the session.
    pub fn carry_out(&mut self, text: &str) -> io::Result<Result<Flow, Failure>> {
        // A lesson sees the line first: it responds to its own commands, and may refuse others.
        if let Some(answer) = self.attempt.as_mut().and_then(|it| it.take(text, &mut self.debugger))
        {
            return Ok(answer.map(|answer| self.screen.print(&answer)).map(|()| Flow::Next));
        }

        let statement = match jangada_script::internal::parse(text, self.debugger.variables()) {
            Ok(None) => return Ok(Ok(Flow::Next)),
            Ok(Some(Statement::Quit)) => return Ok(Ok(Flow::Quit)),
            Ok(Some(statement)) => statement,
            Err(error) => {
                let line_error = LineError { number: 1, text: text.into(), error };
                return Ok(Err(Failure::Parse(line_error)));
            }
        };

        // The runner normally shows the notes on surprising syntax in a line. These statements
        // bypass the runner, so show the notes here.
        if matches!(statement, Statement::Why(_) | Statement::TimeTravel(_)) {
            show_remarks(&*self.screen, "", text, self.debugger.variables());
        }
        let done = match statement {
            Statement::Why(inquiry) => Ok(self.explain(Some(&inquiry))?),
            Statement::WhyFailed => Ok(self.explain(None)?),
            Statement::TimeTravel(travel) => self.travel(travel)?,
            statement => self.execute(text, &statement)?,
        };

        // Fail if a replay has diverged from the recorded run. The line's own failure comes first.
        let differs = self.debugger.take_difference().map(|line| {
            let suspect = match self.debugger.timeline().machine() {
                Some(_) => "the state machine is not deterministic",
                None => "a local file that the run loads has changed",
            };
            Failure::Other(format!(
                "the replay differs from the recorded run: their traces differ before line {line}. \
                 Either {suspect}, or this is a bug in jangada: please report it, with the output \
                 of `timeline`"
            ))
        });
        Ok(match (done, differs) {
            (Ok(()), None) => Ok(Flow::Next),
            (Err(failure), _) | (Ok(()), Some(failure)) => Err(failure),
        })
    }

    /// Answers this question or, without one, explains what has gone wrong.
    fn explain(&self, inquiry: Option<&AnyInquiry>) -> io::Result<()> {
        let given_up = || self.wall_clock.take_interrupt();
        let timeline = &self.debugger.shown_timeline();
        let present = self.debugger.present();
        let answer = match inquiry {
            Some(inquiry) => explain_unless(&given_up, timeline, &[], inquiry, present.now())
                .map(|answer| answer.to_string()),
            None => explain_failure(&given_up, timeline, present),
        };
        match answer {
            Ok(answer) => self.screen.print(answer.trim_end()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.screen.interrupted("interrupted");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn travel(&mut self, travel: TimeTravel) -> io::Result<Result<(), Failure>> {
        let now = self.debugger.now();
        if matches!(travel, TimeTravel::Play(_) | TimeTravel::Fork) {
            self.debugger.skip_output();
        }
        match travel {
            TimeTravel::Play(time) => return Ok(self.play(time.map(|time| now + time))),
            TimeTravel::Pace(pace) => self.pace = pace,
            TimeTravel::Step(messages) => return self.step(messages as usize),
            TimeTravel::StepEvent => return self.step_event(),
            TimeTravel::Rewind(time) => {
                let left = now.since(Time::default()).saturating_sub(time);
                return self.goto(Time::default() + left);
            }
            TimeTravel::Goto(time) => return self.goto(Time::default() + time),
            TimeTravel::Fork => {
                let forgotten = self.debugger.fork();
                self.debugger.go(Until::time(now));
                self.report_fork(forgotten);
            }
            TimeTravel::Timeline => {
                let text = timeline(&self.debugger, self.screen.output_paint());
                self.screen.show(text.trim_end());
            }
        }
        Ok(Ok(()))
    }

    /// Submits a statement, and lets time pass until it is done.
    fn execute(&mut self, text: &str, statement: &Statement) -> io::Result<Result<(), Failure>> {
        let forgotten = match self.debugger.submit(text, statement)? {
            Ok(Submitted::Inspected) => return Ok(Ok(())),
            Ok(Submitted::Scheduled { forgotten }) => forgotten,
            Err(failure) => return Ok(Err(failure)),
        };
        self.debugger.skip_output();
        if forgotten > 0 {
            self.report_fork(forgotten);
        }
        // An election or a write finishes before the next prompt. Keep the output, so that `step`
        // can still walk through its messages afterwards.
        if self.waits && !lets_time_pass(statement) {
            self.debugger.keep_output();
        }
        let done = self.finish(text);
        let is_message =
            |output: &_| matches!(output, ReplayOutput::Delivered(_) | ReplayOutput::Lost(_));
        if self.debugger.count_output(is_message) == 0 {
            self.debugger.skip_output();
        }
        Ok(done)
    }

    /// Lets time pass until this line is done, or until Ctrl-C.
    fn finish(&mut self, text: &str) -> Result<(), Failure> {
        loop {
            let time = self.debugger.now() + if self.waits { SLICE } else { Duration::ZERO };
            match self.debugger.go(Until { time, finished: true, seen: None }) {
                StopReason::Failed { failure, .. } if is_shown_anyway(&failure) => {}
                StopReason::Failed { failure, .. } => return Err(failure),
                StopReason::Reached if self.waits => {}
                StopReason::Reached | StopReason::Finished | StopReason::Seen => return Ok(()),
            }
            if self.wall_clock.take_interrupt() {
                self.debugger.cancel_step();
                let changes = may_change_files(text, self.debugger.variables());
                self.screen.interrupted(match (changes, self.debugger.timeline().machine()) {
                    (false, _) => "interrupted",
                    (true, None) => OUTCOME_UNKNOWN,
                    (true, Some(_)) => PROPOSAL_UNKNOWN,
                });
                return Ok(());
            }
        }
    }

    /// Lets time pass until the given moment, or until Ctrl-C. Without a moment, it stops at the
    /// end of the recorded run, if any of that lies ahead.
    fn play(&mut self, until: Option<Time>) -> Result<(), Failure> {
        let plays_recording = until.is_none() && self.debugger.has_future();
        if until.is_none() && !plays_recording && !self.screen.is_terminal() {
            let message =
                "the run has nothing recorded after this moment; give a duration: `play 10s`"
                    .to_owned();
            return Err(Failure::Other(message));
        }

        // Advance in slices, so that the run can be paced and interrupted.
        let wall_clock = self.wall_clock.clone();
        let mut pacer = wall_clock.pacer(self.pace);
        loop {
            let slice = pacer.as_mut().map_or(SLICE, |wait| wait());
            let now = self.debugger.now();

            // To play the recording, first run until its steps have finished, and then until its
            // end time.
            let has_steps = self.debugger.has_steps();
            let end = match until {
                None if plays_recording && !has_steps => Some(self.debugger.timeline().end()),
                until => until,
            };
            let time = end.map_or(now + slice, |end| end.min(now + slice));
            let finished = plays_recording && has_steps;

            // Stop when a violation is detected, but only the first time.
            let violated = self.debugger.violated();
            let seen = if violated() { None } else { Some(&violated as &dyn Fn() -> bool) };
            match self.debugger.go(Until { time, finished, seen }) {
                StopReason::Failed { failure, .. } if is_shown_anyway(&failure) => {}
                // This line also failed when it was typed, and the session continued, so continue
                // now.
                StopReason::Failed { step, failure }
                    if self.debugger.timeline().steps().get(step).is_some_and(Step::was_typed) =>
                {
                    self.screen.report_failure(&failure);
                }
                StopReason::Failed { step, failure } => {
                    return Err(self.debugger.placed(step, failure));
                }
                StopReason::Seen => return Ok(()),
                StopReason::Reached | StopReason::Finished => {}
            }

            let now = self.debugger.now();
            if until.is_some_and(|until| now >= until)
                || plays_recording && !self.debugger.has_future()
                || self.wall_clock.take_interrupt()
            {
                return Ok(());
            }
        }
    }

    /// Lets time pass until this many messages have arrived.
    fn step(&mut self, count: usize) -> io::Result<Result<(), Failure>> {
        fn arrived(output: &ReplayOutput) -> bool {
            matches!(output, ReplayOutput::Delivered(_))
        }
        // Run first, and print afterwards.
        let watching = self.screen.set_watching(false);
        let reason = self.debugger.step(arrived, count, STEP_TIMEOUT)?;
        self.screen.set_watching(watching);

        // Print the output up to the requested arrival, and only count the later arrivals.
        let mut left = count;
        let paint = self.screen.output_paint();
        while left > 0
            && let Some(output) = self.debugger.next_output()
        {
            left -= usize::from(arrived(&output));
            match output {
                ReplayOutput::Delivered(line) => self.screen.info(&line),
                ReplayOutput::Lost(line) => self.screen.show(&paint.paint(Color::Red, line)),
                ReplayOutput::Event(line) => self.screen.show(&paint.paint(Color::Yellow, line)),
                ReplayOutput::Screen(show) => show(&*self.screen),
            }
        }
        let more = self.debugger.count_output(arrived);
        if more > 0 {
            let more = format!("            ... {more} more at this moment");
            self.screen.show(&paint.paint(Color::Grey, more));
        }

        let timeout_message = match count {
            1 => "no message arrives".to_owned(),
            count => format!("fewer than {count} messages arrive"),
        };
        Ok(self.step_result(reason, &timeout_message))
    }

    /// Lets time pass until the next event.
    fn step_event(&mut self) -> io::Result<Result<(), Failure>> {
        let watching = self.screen.set_watching(false);
        let event = |output: &ReplayOutput| matches!(output, ReplayOutput::Event(_));
        let reason = self.debugger.step(event, 1, STEP_TIMEOUT)?;
        self.screen.set_watching(watching);
        while let Some(output) = self.debugger.next_output() {
            match output {
                ReplayOutput::Event(line) => self.screen.info(&line),
                ReplayOutput::Screen(show) => show(&*self.screen),
                ReplayOutput::Delivered(_) | ReplayOutput::Lost(_) => {}
            }
        }
        Ok(self.step_result(reason, "nothing happens"))
    }

    /// Converts the end of a `step` into its result. `nothing` starts the message for a timeout.
    fn step_result(&self, reason: StopReason, nothing: &str) -> Result<(), Failure> {
        match reason {
            StopReason::Failed { step, failure } => Err(self.debugger.placed(step, failure)),
            StopReason::Reached => {
                let seconds = STEP_TIMEOUT.as_secs();
                let now = self.debugger.now();
                let ahead = if self.debugger.has_steps() {
                    "; `play` runs the remaining lines"
                } else {
                    ""
                };
                let message = format!("{nothing} within {seconds} s; still at {now} s{ahead}");
                Err(Failure::Other(message))
            }
            StopReason::Seen | StopReason::Finished => Ok(()),
        }
    }

    /// Goes to this moment. On the way forward, Ctrl-C stops it, and the first failure is reported
    /// at the end.
    fn goto(&mut self, time: Time) -> io::Result<Result<(), Failure>> {
        let mut failed = None;
        loop {
            let now = self.debugger.now();
            let next = if time > now { time.min(now + SLICE) } else { time };
            failed = failed.or(self.debugger.goto(next)?);
            if next == time || self.wall_clock.take_interrupt() {
                break;
            }
        }
        let (begun, under_way) = self.debugger.progress();
        let ahead = self.debugger.timeline().steps().len() - begun + usize::from(under_way);
        let ahead = match ahead {
            0 => String::new(),
            ahead => format!("; {}", pluralize(ahead, "more recorded line")),
        };
        self.screen.info(&format!("at {} s{ahead}", self.debugger.now()));
        Ok(failed.map_or(Ok(()), Err))
    }

    fn report_fork(&self, forgotten: usize) {
        let now = self.debugger.now();
        let what = match forgotten {
            0 => "there was no recorded future".to_owned(),
            lines => format!("discarded {}", pluralize(lines, "recorded line")),
        };
        self.screen.info(&format!("forked at {now} s: {what}"));
    }
}

/// Whether the purpose of a statement is to let time pass, so that its messages are of no interest.
fn lets_time_pass(statement: &Statement) -> bool {
    matches!(
        statement,
        Statement::Wait(_)
            | Statement::Submit(_)
            | Statement::WatchFiles(_)
            | Statement::Expect(Expectation::State { .. })
    )
}

/// Formats what is recorded, and the current position.
fn timeline(debugger: &Debugger, paint: Paint) -> String {
    let timeline = debugger.timeline();
    let (begun, under_way) = debugger.progress();
    let mut text = format!("servers {}, seed {}\n", timeline.servers(), timeline.seed());
    let here = format!(" --> {:>8} s  here\n", debugger.now());
    for (place, step) in timeline.steps().iter().enumerate() {
        if place == begun {
            text.push_str(&paint.paint(Color::Green, &here));
        }
        let moment = match step.moment() {
            Some(moment) => format!("{moment:>8} s"),
            None => "      then".to_owned(),
        };
        let note = if under_way && place + 1 == begun { "  (running)" } else { "" };
        let line = format!("     {moment}  {}{note}\n", escape_control(&step.text));
        text.push_str(&if place < begun { line } else { paint.paint(Color::Grey, line) });
    }
    if begun >= timeline.steps().len() {
        text.push_str(&paint.paint(Color::Green, here));
    }
    if timeline.end() > debugger.now() {
        let end = format!("     {:>8} s  end of the recording\n", timeline.end());
        text.push_str(&paint.paint(Color::Grey, end));
    }
    text
}

/// Whether a line may write to the store. If so, its outcome is unknown after an interruption.
pub(super) fn may_change_files(text: &str, variables: &Variables) -> bool {
    match jangada_script::internal::parse(text, variables) {
        Ok(Some(
            Statement::File { call, .. }
            | Statement::TryCall { call, .. }
            | Statement::ExpectUnknownInBackground(call),
        )) => call.command.is_write(),
        Ok(Some(statement)) => matches!(
            statement,
            Statement::Submit(_)
                | Statement::Let { .. }
                | Statement::Expect(_)
                | Statement::Wait(Wait::Jobs)
        ),
        Ok(None) | Err(_) => false,
    }
}

/// Whether the failure is a violated invariant in a student's Raft implementation. The browser page
/// displays that separately, and the line that happens to be running did not cause it.
fn is_shown_anyway(failure: &Failure) -> bool {
    matches!(failure, Failure::Violated { .. }) && has_student_servers()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_lines_that_may_change_files() {
        let changes = |line| may_change_files(line, &Variables::new());
        for line in ["load a", "append a b", "& delete a", "submit x.jangada", "let f = load a"] {
            assert!(changes(line), "{line}");
        }
        assert!(changes("& expect unknown delete a") && !changes("& expect unknown cat a"));
        for line in ["", "# load a", "cat a", "get a b", "list", "status", "crash 1", "laod a"] {
            assert!(!changes(line), "{line}");
        }
    }
}
