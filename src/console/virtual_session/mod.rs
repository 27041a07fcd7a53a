//! Executes console lines in virtual time, which stands still between lines and can be played,
//! stepped and rewound. This module needs no terminal, so the prompt of `jangada web` and the
//! grading of lessons use it, too.
//!
//! The `Debugger` runs the cluster, and records each line as a *step* on a `Timeline`. After a
//! rewind, the later steps remain as the *recorded future*, which `play` runs again. A new command
//! that changes the cluster *forks* the timeline: it discards the recorded future.
//!
//! `Debugger::go` advances the cluster until one of these conditions holds, or a step fails:
//!
//! | field of `Until` | condition | `StopReason` |
//! |---|---|---|
//! | `time` | the clock reaches this time | `Reached` |
//! | `finished` | if set, the last step has ended | `Finished` |
//! | `seen` | if given, this function returns `true` | `Seen` |
//!
//! The command `step` is unrelated to the steps of a timeline: it shows the cluster's messages one
//! at a time. For that, the `Debugger` can hold its output back in a queue, with an item for each
//! message, event and result. `keep_output` starts queueing. `skip_output` stops it, shows the
//! queued results, and drops the queued messages and events.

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

/// How much virtual time passes between checks for Ctrl-C, when time runs as fast as possible.
const SLICE: Duration = Duration::from_secs(1);
/// How long `step` waits for a message or an event, in virtual time.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The message after a write was interrupted.
pub(super) const OUTCOME_UNKNOWN: &str =
    "interrupted: outcome unknown, the files may have changed or not; check with `list` and `stat`";
/// The message after a proposal to a user's own state machine was interrupted.
const PROPOSAL_UNKNOWN: &str = "interrupted: outcome unknown; check with `query`";

/// What a session shows besides the results of statements. That includes *notices*, which are short
/// lines about events in the cluster, such as elections.
pub(crate) trait SessionScreen: Screen {
    /// Returns whether the session is interactive, so that the user can interrupt an endless
    /// `play`.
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
    /// Shows the message `why` after the user has interrupted a line.
    fn interrupted(&self, why: &str);
}

/// The session's link to real time: Ctrl-C, and the pacing of `play`.
pub(crate) trait RealTime {
    /// Returns whether the user has interrupted the session since the last call.
    fn take_interrupt(&self) -> bool;
    /// Returns a function that slows `play` down to `pace` virtual seconds per real second. `play`
    /// advances in short slices. Each call of the function sleeps until the next slice is due, and
    /// returns the virtual length of that slice. Returns `None` if time passes as fast as possible.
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
    /// Creates a session without a terminal, whose output is collected in `transcript`.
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
        // A watcher is the callback that receives the cluster's events, and turns them into
        // notices. A rewind replays the run from its start, with a new watcher. The replayed events
        // have `is_shown` unset, and are not shown again. The filter must still see them, because
        // it tracks the servers' roles.
        let notice_screen = screen.clone();
        let new_watcher = move || -> Watcher {
            let filter = RefCell::new(NoticeFilter::default());
            let screen = notice_screen.clone();
            Box::new(move |event, is_shown| {
                let notice = filter.borrow_mut().notice(event, screen.notice_paint());
                if is_shown && let Some(notice) = notice {
                    screen.notice(notice);
                }
            })
        };
        let debugger = Debugger::new(timeline, screen.clone(), new_watcher)?;

        // Play at real speed on a terminal, and otherwise as fast as possible.
        let pace = screen.is_terminal().then_some(1.0);
        Ok(Self { debugger, attempt: None, waits: true, screen, wall_clock, pace })
    }

    /// Executes a line. The inner error is the line's failure. The outer error ends the session.
    pub fn carry_out(&mut self, text: &str) -> io::Result<Result<Flow, Failure>> {
        // A lesson sees the line first: it responds to its own commands, and may refuse others.
        if let Some(attempt) = &mut self.attempt
            && let Some(response) = attempt.take(text, &mut self.debugger)
        {
            return match response {
                Ok(answer) => {
                    self.screen.print(&answer);
                    Ok(Ok(Flow::Next))
                }
                Err(failure) => Ok(Err(failure)),
            };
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

        // The scenario runner warns about parts of a line that may not mean what the user expects.
        // These statements never reach the runner, so show their warnings here.
        if matches!(statement, Statement::Why(_) | Statement::TimeTravel(_)) {
            show_remarks(&*self.screen, "", text, self.debugger.variables());
        }
        let outcome = match statement {
            Statement::Why(inquiry) => Ok(self.explain(Some(&inquiry))?),
            Statement::WhyFailed => Ok(self.explain(None)?),
            Statement::TimeTravel(travel) => self.travel(travel)?,
            statement => self.execute(text, &statement)?,
        };

        // Fail if a replay has diverged from the recorded run. The line's own failure comes first.
        let divergence = self.debugger.take_difference().map(|line| {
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
        Ok(match (outcome, divergence) {
            (Ok(()), None) => Ok(Flow::Next),
            (Err(failure), _) | (Ok(()), Some(failure)) => Err(failure),
        })
    }

    /// Prints the answer to a `why` question. If `inquiry` is `None`, explains what has gone wrong
    /// in the run.
    fn explain(&self, inquiry: Option<&AnyInquiry>) -> io::Result<()> {
        let is_interrupted = || self.wall_clock.take_interrupt();
        // The answer comes from replaying the timeline, which Ctrl-C can interrupt. `present` is
        // the run as it stands now.
        let timeline = &self.debugger.shown_timeline();
        let present = self.debugger.present();
        let answer = match inquiry {
            Some(inquiry) => explain_unless(&is_interrupted, timeline, &[], inquiry, present.now())
                .map(|answer| answer.to_string()),
            None => explain_failure(&is_interrupted, timeline, present),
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

    /// Executes a command that moves through virtual time, such as `play`, `step` or `rewind`.
    fn travel(&mut self, travel: TimeTravel) -> io::Result<Result<(), Failure>> {
        let now = self.debugger.now();
        // These commands move on from the messages that are still queued for `step`.
        if matches!(travel, TimeTravel::Play(_) | TimeTravel::Fork) {
            self.debugger.skip_output();
        }
        match travel {
            TimeTravel::Play(duration) => return Ok(self.play(duration.map(|it| now + it))),
            TimeTravel::Pace(pace) => self.pace = pace,
            TimeTravel::Step(messages) => return self.step(messages as usize),
            TimeTravel::StepEvent => return self.step_event(),
            TimeTravel::Rewind(duration) => {
                let since_start = now.since(Time::default()).saturating_sub(duration);
                return self.goto(Time::default() + since_start);
            }
            TimeTravel::Goto(time) => return self.goto(Time::default() + time),
            TimeTravel::Fork => {
                let discarded_steps = self.debugger.fork();
                // Run whatever is due at this moment, without advancing the clock.
                self.debugger.go(Until::time(now));
                self.report_fork(discarded_steps);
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
        let discarded_steps = match self.debugger.submit(text, statement)? {
            // A read-only statement is done at once, and is not recorded.
            Ok(Submitted::Inspected) => return Ok(Ok(())),
            // Any other statement becomes a step. `forgotten` counts the steps of the recorded
            // future that it has discarded.
            Ok(Submitted::Scheduled { forgotten }) => forgotten,
            Err(failure) => return Ok(Err(failure)),
        };
        // Drop the messages that an earlier line has left in the queue.
        self.debugger.skip_output();
        if discarded_steps > 0 {
            self.report_fork(discarded_steps);
        }

        // An election or a write finishes before the next prompt appears, so the user has no chance
        // to step through it live. Queue its messages, so that `step` can show them afterwards.
        if self.waits && !lets_time_pass(statement) {
            self.debugger.keep_output();
        }
        let outcome = self.finish(text);

        // Without any messages, there is nothing to step through, so discard the queue.
        let is_message =
            |output: &_| matches!(output, ReplayOutput::Delivered(_) | ReplayOutput::Lost(_));
        if self.debugger.count_output(is_message) == 0 {
            self.debugger.skip_output();
        }
        Ok(outcome)
    }

    /// Lets time pass until this line is done, or until Ctrl-C. If `waits` is off, only starts the
    /// line, without advancing the clock.
    fn finish(&mut self, text: &str) -> Result<(), Failure> {
        loop {
            let time = self.debugger.now() + if self.waits { SLICE } else { Duration::ZERO };
            match self.debugger.go(Until { time, finished: true, seen: None }) {
                // The browser page shows this failure, a bug in a student's Raft, separately.
                StopReason::Failed { failure, .. } if is_shown_anyway(&failure) => {}
                StopReason::Failed { failure, .. } => return Err(failure),
                // The slice is over, but the line is still running.
                StopReason::Reached if self.waits => {}
                StopReason::Reached | StopReason::Finished | StopReason::Seen => return Ok(()),
            }

            if self.wall_clock.take_interrupt() {
                self.debugger.cancel_step();
                let may_write = may_change_files(text, self.debugger.variables());
                self.screen.interrupted(match (may_write, self.debugger.timeline().machine()) {
                    (false, _) => "interrupted",
                    (true, None) => OUTCOME_UNKNOWN,
                    (true, Some(_)) => PROPOSAL_UNKNOWN,
                });
                return Ok(());
            }
        }
    }

    /// Lets time pass until the moment `until`, or until Ctrl-C.
    ///
    /// If `until` is `None`, plays the recorded future to its end. If there is no recorded future
    /// either, time passes until Ctrl-C. A session that is not interactive has no Ctrl-C, so it
    /// gets an error instead.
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

            // Decide where this slice ends. A recording is played in two phases. While steps
            // remain, there is no time limit, and the run stops when the last step ends. After
            // that, the run continues to `timeline().end()`, the latest time that it has ever
            // reached.
            let has_steps = self.debugger.has_steps();
            let end = match until {
                None if plays_recording && !has_steps => Some(self.debugger.timeline().end()),
                until => until,
            };
            let time = end.map_or(now + slice, |end| end.min(now + slice));
            let stops_after_last_step = plays_recording && has_steps;

            // Stop as soon as an invariant is violated. If one has been violated already, the user
            // wants to play on past it, so do not stop again.
            let is_violated = self.debugger.violated();
            let stop_condition =
                if is_violated() { None } else { Some(&is_violated as &dyn Fn() -> bool) };
            match self.debugger.go(Until {
                time,
                finished: stops_after_last_step,
                seen: stop_condition,
            }) {
                StopReason::Failed { failure, .. } if is_shown_anyway(&failure) => {}
                // A failure of a line that was typed at the prompt did not end the session then, so
                // it does not end the replay either.
                StopReason::Failed { step, failure }
                    if self.debugger.timeline().steps().get(step).is_some_and(Step::was_typed) =>
                {
                    self.screen.report_failure(&failure);
                }
                // The step comes from a scenario, so add its file and line to the failure.
                StopReason::Failed { step, failure } => {
                    return Err(self.debugger.placed(step, failure));
                }
                StopReason::Seen => return Ok(()),
                StopReason::Reached | StopReason::Finished => {}
            }

            let has_reached_end = match until {
                Some(until) => self.debugger.now() >= until,
                None => plays_recording && !self.debugger.has_future(),
            };
            if has_reached_end || self.wall_clock.take_interrupt() {
                return Ok(());
            }
        }
    }

    /// Lets time pass until this many messages have arrived.
    fn step(&mut self, count: usize) -> io::Result<Result<(), Failure>> {
        fn arrived(output: &ReplayOutput) -> bool {
            matches!(output, ReplayOutput::Delivered(_))
        }

        // Run with live notices off. The debugger queues the events together with the messages,
        // and they are printed in order below.
        let was_watching = self.screen.set_watching(false);
        let reason = self.debugger.step(arrived, count, STEP_TIMEOUT)?;
        self.screen.set_watching(was_watching);

        // Print the queued output up to the last requested message. Further messages stay in the
        // queue for the next `step`, and only their number is shown.
        let mut left = count;
        let paint = self.screen.output_paint();
        while left > 0
            && let Some(output) = self.debugger.next_output()
        {
            if arrived(&output) {
                left -= 1;
            }
            match output {
                ReplayOutput::Delivered(line) => self.screen.info(&line),
                ReplayOutput::Lost(line) => self.screen.show(&paint.paint(Color::Red, line)),
                ReplayOutput::Event(line) => self.screen.show(&paint.paint(Color::Yellow, line)),
                // The result of a statement, queued as a function that prints it.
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

    /// Lets time pass until the next event, and prints it. As in `step`, live notices are off
    /// meanwhile, because the event is printed from the queue.
    fn step_event(&mut self) -> io::Result<Result<(), Failure>> {
        let was_watching = self.screen.set_watching(false);
        let is_event = |output: &ReplayOutput| matches!(output, ReplayOutput::Event(_));
        let reason = self.debugger.step(is_event, 1, STEP_TIMEOUT)?;
        self.screen.set_watching(was_watching);

        while let Some(output) = self.debugger.next_output() {
            match output {
                ReplayOutput::Event(line) => self.screen.info(&line),
                ReplayOutput::Screen(show) => show(&*self.screen),
                ReplayOutput::Delivered(_) | ReplayOutput::Lost(_) => {}
            }
        }
        Ok(self.step_result(reason, "nothing happens"))
    }

    /// Converts the reason why a `step` command stopped into the command's result. If it timed
    /// out, the error begins with `timeout_message`, such as "no message arrives".
    fn step_result(&self, reason: StopReason, timeout_message: &str) -> Result<(), Failure> {
        match reason {
            StopReason::Failed { step, failure } => Err(self.debugger.placed(step, failure)),
            // The timeout has expired, and the debugger has rewound to where the command began.
            StopReason::Reached => {
                let seconds = STEP_TIMEOUT.as_secs();
                let now = self.debugger.now();
                let ahead = if self.debugger.has_steps() {
                    "; `play` runs the remaining lines"
                } else {
                    ""
                };
                let message =
                    format!("{timeout_message} within {seconds} s; still at {now} s{ahead}");
                Err(Failure::Other(message))
            }
            StopReason::Seen | StopReason::Finished => Ok(()),
        }
    }

    /// Moves forward or back to the moment `time`. A forward move goes in slices, so that Ctrl-C
    /// can stop it. If steps fail on the way, the move continues, and returns the first failure.
    fn goto(&mut self, time: Time) -> io::Result<Result<(), Failure>> {
        let mut first_failure = None;
        loop {
            let now = self.debugger.now();
            let next = if time > now { time.min(now + SLICE) } else { time };
            let failure = self.debugger.goto(next)?;
            first_failure = first_failure.or(failure);
            if next == time || self.wall_clock.take_interrupt() {
                break;
            }
        }

        // Report the new position, and how many recorded steps have not finished yet.
        let (steps_begun, is_step_running) = self.debugger.progress();
        let steps_left =
            self.debugger.timeline().steps().len() - steps_begun + usize::from(is_step_running);
        let ahead = match steps_left {
            0 => String::new(),
            count => format!("; {}", pluralize(count, "more recorded line")),
        };
        self.screen.info(&format!("at {} s{ahead}", self.debugger.now()));
        Ok(first_failure.map_or(Ok(()), Err))
    }

    fn report_fork(&self, discarded_steps: usize) {
        let now = self.debugger.now();
        let what = match discarded_steps {
            0 => "there was no recorded future".to_owned(),
            lines => format!("discarded {}", pluralize(lines, "recorded line")),
        };
        self.screen.info(&format!("forked at {now} s: {what}"));
    }
}

/// Returns whether the purpose of a statement is to let time pass, as for `wait`. The messages that
/// are sent meanwhile are not worth queueing for `step`.
fn lets_time_pass(statement: &Statement) -> bool {
    matches!(
        statement,
        Statement::Wait(_)
            | Statement::Submit(_)
            | Statement::WatchFiles(_)
            | Statement::Expect(Expectation::State { .. })
    )
}

/// Formats the output of the command `timeline`: the recorded steps, with an arrow at the current
/// position. The steps of the recorded future are grey.
fn timeline(debugger: &Debugger, paint: Paint) -> String {
    let timeline = debugger.timeline();
    let (steps_begun, is_step_running) = debugger.progress();
    let mut text = format!("servers {}, seed {}\n", timeline.servers(), timeline.seed());
    let here = format!(" --> {:>8} s  here\n", debugger.now());

    for (index, step) in timeline.steps().iter().enumerate() {
        if index == steps_begun {
            text.push_str(&paint.paint(Color::Green, &here));
        }
        // A line of a scenario has no time until it has run.
        let moment = match step.moment() {
            Some(moment) => format!("{moment:>8} s"),
            None => "      then".to_owned(),
        };
        let note = if is_step_running && index + 1 == steps_begun { "  (running)" } else { "" };
        let line = format!("     {moment}  {}{note}\n", escape_control(&step.text));
        text.push_str(&if index < steps_begun { line } else { paint.paint(Color::Grey, line) });
    }

    if steps_begun >= timeline.steps().len() {
        text.push_str(&paint.paint(Color::Green, here));
    }
    if timeline.end() > debugger.now() {
        let end = format!("     {:>8} s  end of the recording\n", timeline.end());
        text.push_str(&paint.paint(Color::Grey, end));
    }
    text
}

/// Returns whether a line may write to the store. If so, its outcome is unknown after an
/// interruption.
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

/// Returns whether the failure is a violated invariant in a student's Raft implementation. Such a
/// failure does not fail the line that happens to be running, because the line did not cause it.
/// The browser page displays it separately.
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
