//! Connects a [`Session`] in virtual time to a terminal or a pipe. `jangada --virtual`, `replay`
//! and `lesson` begin here.
//!
//! A session starts from a `Timeline`: the settings of a simulated cluster, and the lines to run on
//! it, which are called *steps*. The timeline of a new cluster has no steps, and that of a scenario
//! has the scenario's lines. The session's `Debugger` runs the timeline, and can rewind it.
//!
//! The cluster's clock is simulated, so everything that needs real time goes through a `WallClock`:
//! waiting for input, noticing Ctrl-C, and slowing `play` down to a speed that a person can follow.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use jangada_engine::ClockKind;
use jangada_lab::internal::lesson::{Attempt, Lesson};
use jangada_lab::internal::prelude::*;
use jangada_lab::internal::{Debugger, Flow, check_scenario};
use jangada_lab::replay::Timeline;
use jangada_lab::run::Failure;
use jangada_machine::internal::Blueprint;
use jangada_raft::{ServerId, Time};
use jangada_script::Scenario;
use jangada_script::internal::pluralize;

use super::helper::SharedContext;
use super::notices::Notice;
use super::options::{Options, SessionOptions};
use super::paint::Paint;
use super::piped;
use super::prompt::{self, Lines, Prompt};
use super::screen::{NoticeSink, SharedProgressBar, Terminal};
use super::virtual_session::{RealTime, Session, SessionScreen};
use super::wall_clock::WallClock;
use crate::terminal::{
    EXIT_FAILED, EXIT_PARSE_ERROR, end_line, exit_code, is_interactive, open_terminal,
};

/// Opens the console in virtual time, at the start of a scenario that was read from `path`. The
/// exit code is that of [`main`](super::main).
pub fn replay(scenario: &Scenario, path: &Path, options: SessionOptions) -> ExitCode {
    exit_code(run(Timeline::new(scenario, path), path, options))
}

/// Opens the console where a scenario ends or fails, which is at the moment `end`.
pub(super) fn open_at_end(
    timeline: Timeline,
    path: &Path,
    end: Time,
    options: SessionOptions,
) -> ExitCode {
    let situation =
        format!("{} has run until {end} s; `timeline` shows its lines.", path.display());
    let greeting = greeting(&timeline, &situation);
    exit_code(run_with(timeline, &greeting, end, options, |session| {
        // Run the scenario without output, up to its end or its first failure.
        session.debugger.skip_to_end();
        Ok(())
    }))
}

/// Opens the console in virtual time, on a new cluster. The cluster runs the custom state machine
/// `machine`, or the file store if that is `None`.
pub(super) fn open(options: &Options, machine: Option<&Blueprint>) -> ExitCode {
    exit_code(if is_interactive() {
        run(with_machine(new_timeline(options), machine), Path::new(""), options.session)
    } else {
        run_piped(prompt::piped_lines(), options, machine)
    })
}

fn new_timeline(options: &Options) -> Timeline {
    Timeline::interactive(options.servers, options.seed(), options.disks)
}

fn with_machine(timeline: Timeline, machine: Option<&Blueprint>) -> Timeline {
    match machine {
        Some(blueprint) => timeline.with_machine(blueprint.clone()),
        None => timeline,
    }
}

/// Runs piped input, and returns the exit status. If the input begins with a scenario, plays that
/// scenario first, and then executes the remaining lines.
pub(super) fn run_piped(
    mut lines: Lines,
    options: &Options,
    machine: Option<&Blueprint>,
) -> io::Result<u8> {
    // Set up a screen and a clock for a session that is not interactive (the two `false`
    // arguments). The screen does not echo the lines of a scenario.
    let paint = |terminal| options.session.color.paint(terminal);
    let output = paint(io::stdout().is_terminal());
    let errors = paint(io::stderr().is_terminal());
    let bar = SharedProgressBar::default();
    let mut screen = Terminal::new(output, errors, false, NoticeSink::Inline, bar);
    screen.echoes = false;
    let screen = Rc::new(screen);
    let wall_clock = Rc::new(WallClock::new(false)?);

    // If the input begins with a scenario, that scenario becomes the timeline.
    let timeline = if wall_clock.block_on(piped::is_scenario(&mut lines))? {
        let file = Path::new(piped::NAME);
        let checked = match wall_clock.block_on(piped::read_scenario(&mut lines, options))? {
            Ok(scenario) => check_scenario(&scenario, file, machine).map(|()| scenario),
            Err(error) => Err(Failure::Scenario { file: file.into(), error }),
        };
        match checked {
            Ok(scenario) => Timeline::new(&scenario, file),
            Err(failure) => {
                screen.report_failure(&failure, None);
                return Ok(EXIT_PARSE_ERROR);
            }
        }
    } else {
        new_timeline(options)
    };

    // Play the scenario to its end. `play` stops at a step that fails. With `--keep-going`, the
    // loop resumes after that step. Otherwise the first failure ends the session.
    let timeline = with_machine(timeline, machine);
    let mut session = Session::new(timeline, screen.clone(), wall_clock.clone())?;
    let mut status = 0;
    while session.debugger.has_steps() {
        screen.begin_line(None);
        if let Err(failure) = session.carry_out("play")? {
            screen.report_failure(&failure, None);
            status = EXIT_FAILED;
        }
        screen.end_line()?;
        if status != 0 && !options.session.keep_going {
            return Ok(status);
        }
    }

    // The remaining lines run as if they were typed at the prompt.
    let remaining_status =
        run_lines(session, lines, &screen, &wall_clock, options.session, |_| {})?;
    Ok(status.max(remaining_status))
}

/// Opens the console in virtual time, on a lesson. The exit code is that of [`main`](super::main).
pub fn lesson(lesson: Lesson, options: SessionOptions) -> ExitCode {
    exit_code(run_lesson(lesson, options))
}

/// Runs a session on a lesson, and returns the exit status.
fn run_lesson(lesson: Lesson, options: SessionOptions) -> io::Result<u8> {
    // Start with an empty timeline, because `Attempt::begin` sets the cluster up for the lesson.
    // The first prompt needs the time at which that set-up ends, which a trial run provides.
    let timeline = Timeline::new(&Scenario::default(), Path::new(""));
    let introduction = lesson.introduction();
    let start_time = lesson.try_setup().map_err(io::Error::other)?;
    run_with(timeline, &introduction, start_time, options, |session| {
        let attempt = Attempt::begin(lesson, &mut session.debugger);
        session.attempt = Some(attempt.map_err(|error| io::Error::other(error.to_string()))?);
        // Only an interactive session shows the introduction as its greeting. In a pipe, print it
        // with the command `lesson` instead.
        if is_interactive() { Ok(()) } else { session.carry_out("lesson").map(drop) }
    })
}

/// Runs a session from the start of `timeline`, and returns the exit status. `path` names the
/// scenario in the greeting.
fn run(timeline: Timeline, path: &Path, options: SessionOptions) -> io::Result<u8> {
    let situation = match timeline.steps().len() {
        0 => "Time stands still while you type.".to_owned(),
        lines => format!("{} has {} to run.", path.display(), pluralize(lines, "line")),
    };
    let greeting = greeting(&timeline, &situation);
    run_with(timeline, &greeting, Time::default(), options, |_| Ok(()))
}

/// Runs a session. `set_up` prepares it, and `now` is the virtual time shown in the first prompt.
fn run_with(
    timeline: Timeline,
    greeting: &str,
    now: Time,
    options: SessionOptions,
    set_up: impl FnOnce(&mut Session) -> io::Result<()>,
) -> io::Result<u8> {
    // A session starts its own runtimes, which is impossible inside another runtime. Report that
    // error now, before the line editor takes over the terminal.
    jangada_engine::internal::check_outside_runtime()?;

    let context = SharedContext::default();
    let prompt = Prompt::default();
    context.update(|context| context.servers = (1..=timeline.servers()).map(ServerId).collect());
    prompt.set(prompt_at(now));
    let (lines, screen) = open_terminal(ClockKind::Virtual, options, &context, &prompt, greeting)?;

    let wall_clock = Rc::new(WallClock::new(screen.terminal)?);
    let mut session = Session::new(timeline, screen.clone(), wall_clock.clone())?;
    set_up(&mut session)?;
    // The set-up may have printed something, so finish it like a line, and report any write error.
    screen.end_line()?;

    run_lines(session, lines, &screen, &wall_clock, options, |debugger| {
        prompt.set(prompt_at(debugger.now()));
        context.update(|context| {
            context.variables = debugger.variables().keys().cloned().collect();
            context.files = debugger.known_files();
            // Holders are the names of the clients that have asked for locks.
            context.holders = debugger.known_holders();
        });
    })
}

/// Executes the lines, and returns the exit status. In an interactive session, `after_line` is
/// called after each line, to update the prompt and tab completion.
fn run_lines(
    mut session: Session,
    mut lines: Lines,
    screen: &Terminal,
    wall_clock: &WallClock,
    options: SessionOptions,
    after_line: impl Fn(&Debugger),
) -> io::Result<u8> {
    let mut status = 0;
    while let Some(line) = wall_clock.block_on(lines.next())? {
        screen.begin_line(line.columns);
        // Discard an earlier Ctrl-C, so that it does not interrupt this line.
        wall_clock.take_interrupt();
        let outcome = session.carry_out(&line.text)?;
        let flow = end_line(screen, outcome, line.number, options, &mut status)?;
        if flow == Flow::Quit {
            break;
        }
        if screen.terminal {
            after_line(&session.debugger);
        }
        lines.done();
    }
    screen.set_watching(false);
    Ok(status)
}

fn prompt_at(now: Time) -> String {
    format!("{now}s> ")
}

/// Returns the text above the first prompt. `situation` is a sentence about the state in which the
/// session begins.
fn greeting(timeline: &Timeline, situation: &str) -> String {
    let servers = pluralize(timeline.servers() as usize, "server");
    let calls = timeline.machine().map_or(String::new(), |machine| {
        format!("`propose JSON` and `query JSON` call the state machine `{}`.\n", machine.name())
    });
    format!(
        "a Raft cluster of {servers} in virtual time. {situation}\n{calls}\
         `play 2s` lets time pass, `step` advances by one message, `rewind 1s` goes back.\n\
         `help` lists the commands, Ctrl-C stops `play`, Ctrl-D exits. Seed: {}.",
        timeline.seed()
    )
}

impl SessionScreen for Terminal {
    fn is_terminal(&self) -> bool {
        self.terminal
    }

    fn show(&self, text: &str) {
        Terminal::show(self, text);
    }

    fn output_paint(&self) -> Paint {
        Terminal::output_paint(self)
    }

    fn notice_paint(&self) -> Paint {
        Terminal::notice_paint(self)
    }

    fn notice(&self, notice: Notice) {
        Terminal::notice(self, notice);
    }

    fn set_watching(&self, watching: bool) -> bool {
        Terminal::set_watching(self, watching)
    }

    fn report_failure(&self, failure: &Failure) {
        Terminal::report_failure(self, failure, None);
    }

    fn interrupted(&self, why: &str) {
        Terminal::interrupted(self, why);
    }
}

impl RealTime for WallClock {
    fn take_interrupt(&self) -> bool {
        WallClock::take_interrupt(self)
    }

    fn pacer(&self, pace: Option<f64>) -> Option<Box<dyn FnMut() -> Duration + '_>> {
        let mut pacer = WallClock::pacer(self, pace)?;
        Some(Box::new(move || pacer.wait(self)))
    }
}
