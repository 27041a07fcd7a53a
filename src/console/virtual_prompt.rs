//! A session in virtual time at a terminal, or in a pipe.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use jangada_actors::ClockKind;
use jangada_lab::replay::Timeline;
use jangada_lab::run::{Failure, Flow};
use jangada_raft::{ServerId, Time};
use jangada_script::{Scenario, pluralize};

use super::helper::SharedContext;
use super::notices::Notice;
use super::options::{Options, SessionOptions};
use super::paint::Paint;
use super::prompt::Prompt;
use super::screen::Terminal;
use super::session::{end_line, exit_code, open_terminal};
use super::virtual_session::{RealTime, Session, SessionScreen};
use super::wall_clock::WallClock;

/// Opens the console in virtual time, at the start of a scenario that was read from `path`. The
/// exit code is that of [`main`](super::main).
pub fn replay(scenario: &Scenario, path: &Path, options: SessionOptions) -> ExitCode {
    exit_code(run(Timeline::new(scenario, path), path, options))
}

/// Opens the console in virtual time, on a new cluster.
pub(super) fn open(options: &Options) -> ExitCode {
    let timeline = Timeline::interactive(options.servers, options.seed(), options.disks);
    exit_code(run(timeline, Path::new(""), options.session))
}

fn run(timeline: Timeline, path: &Path, options: SessionOptions) -> io::Result<u8> {
    let (context, prompt) = (SharedContext::default(), Prompt::default());
    context.update(|context| context.servers = (1..=timeline.servers()).map(ServerId).collect());
    prompt.set(prompt_at(Time::default()));
    let greeting = greeting(&timeline, path);
    let (mut lines, screen) =
        open_terminal(ClockKind::Virtual, options, &context, &prompt, &greeting)?;
    let wall_clock = Rc::new(WallClock::new(screen.terminal)?);
    let mut session = Session::new(timeline, screen.clone(), wall_clock.clone())?;
    let mut status = 0;
    while let Some(line) = wall_clock.block_on(lines.next())? {
        screen.begin_line(line.columns);
        // Ctrl-C does not interrupt a line that comes after it.
        wall_clock.take_interrupt();
        let done = session.carry_out(&line.text)?;
        if end_line(&screen, done, line.number, options, &mut status)? == Flow::Quit {
            break;
        }
        prompt.set(prompt_at(session.debugger.now()));
        context.update(|context| {
            context.variables = session.debugger.variables().keys().cloned().collect();
            context.files = session.debugger.known_files();
        });
        lines.done();
    }
    screen.set_watching(false);
    Ok(status)
}

fn prompt_at(now: Time) -> String {
    format!("{now}s> ")
}

fn greeting(timeline: &Timeline, path: &Path) -> String {
    let servers = pluralize(timeline.servers() as usize, "server");
    let what = match timeline.steps().len() {
        0 => "Time stands still while you type.".to_owned(),
        lines => format!("{} has {} to run.", path.display(), pluralize(lines, "line")),
    };
    format!(
        "a Raft cluster of {servers} in virtual time. {what}\n\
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
