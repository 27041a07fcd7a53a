//! Runs a sandbox in virtual time, in which the laboratory page can give orders and travel in time.
//! This is one of the page's back ends, or *engines*.
//!
//! Scenarios are untrusted, so the engine's thread is confined. A scenario can read only the
//! embedded examples, and the files used by the scenario that was named on the command line. It
//! cannot write any file. A run also has [`Limits`].
//!
//! If a request panics or times out, the run is reopened as it was before that request. This is
//! called a *rescue*. `rescue::note` accesses the thread-local notes from which the run is
//! reopened.

mod inspect;
pub(crate) mod lessons;
mod locks;
mod rescue;
mod run;
pub(crate) mod talk;
mod tape;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use jangada_console::internal::{LineKind, Transcript, doubts_about};
use jangada_invariants::internal::panic_message;
use jangada_lab::internal::confinement::Confinement;
use jangada_lab::internal::lesson::Lesson;
use jangada_raft::Time;
use jangada_script::internal::Statement;

use self::rescue::Budget;
pub(crate) use self::rescue::Rescue;
use self::run::Run;
use crate::examples;
use crate::protocol::{
    Answer, Asked, Engine, Hello, LessonFile, Limits, Moment, Open, Output, Request, Script,
};

/// What was named on the command line of `jangada web`: a scenario and the files that it reads, or
/// lessons.
#[derive(Clone, Default)]
pub(crate) struct Given {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) files: BTreeMap<PathBuf, Bytes>,
    pub(crate) lessons: Vec<LessonFile>,
}

/// The name for a lesson that the page opens as plain text, without a file name.
const UNNAMED: &str = "lesson";

/// The engine that runs a sandbox.
pub(crate) struct SandboxEngine {
    given: Option<Given>,
    /// The limits of a run, and the deadline of the current request.
    budget: Rc<Budget>,
    /// The run that the page shows, or `None` if none is open.
    run: Option<Run>,
}

impl SandboxEngine {
    /// Creates an engine, and permanently restricts the files that this thread's scenarios can
    /// access.
    pub(crate) fn new(given: Option<Given>, limits: Limits) -> Self {
        let budget = Rc::new(Budget::new(limits));

        // Allow only these files, and abort any run on this thread that exceeds the budget. `lines`
        // is the length of that run's trace.
        let mut files = examples::files();
        files.extend(given.iter().flat_map(|given| given.files.clone()));
        let shared_budget = budget.clone();
        Confinement { files, gives_up: Box::new(move |lines| shared_budget.is_spent(lines)) }
            .enter();

        rescue::note(|notes| {
            notes.lessons = given.iter().flat_map(|given| given.lessons.clone()).collect();
        });
        Self { given, budget, run: None }
    }

    /// Executes a request. The caller catches panics.
    fn carry_out(&mut self, request: Request) -> Result<Answer, String> {
        match request {
            Request::Hello => Ok(Asked::Hello(self.hello()).into()),
            Request::Help { topic } => Answer::help(topic.as_deref()),
            Request::Open(open) => self.open(open),
            Request::Frame => self.run()?.show_all(),
            Request::Run { line, wait, columns } => {
                let run = self.run()?;
                run.transcript.set_columns(columns);
                match jangada_script::internal::parse(&line, run.session.debugger.variables()) {
                    // Handle `why` here, so that the page also gets the answer as structured data.
                    Ok(Some(Statement::Why(inquiry))) => {
                        let why = run.why(&inquiry)?;
                        jangada_lab::run::Screen::print(&*run.transcript, &why.text);
                        Ok(Answer { why: Some(why), ..run.show(Ok(()))? })
                    }
                    _ => run.carry_out(&line, wait.unwrap_or(true)),
                }
            }
            Request::Goto { at } => self.run()?.goto(at.0),
            Request::Play { to } => self.run()?.play(to.0),
            Request::Step { by, back } => self.run()?.step(by, back),
            Request::Stop { stop, end } => self.run()?.go_to_stop(stop, end),
            Request::AddLesson(file) => {
                let transcript = Transcript::new(|| false);
                let lesson = lessons::add(file)?;
                // Warn the author of a lesson that loads but seems wrong.
                for warning in doubts_about(&lesson) {
                    transcript.add(LineKind::Error, &warning);
                }
                Ok(Answer {
                    output: Output::take(&transcript),
                    ..Asked::Hello(self.hello()).into()
                })
            }
            Request::Recall { work } => self.run()?.recall(&work),
            Request::Why { question } => {
                let inquiry = jangada_script::internal::AnyInquiry::parse(&question);
                let why = self.run()?.why(&inquiry.map_err(|error| error.to_string())?)?;
                Ok(Answer { why: Some(why), ..Answer::default() })
            }
            Request::Script => Ok(Asked::Script(self.run()?.script()?).into()),
            Request::Files { server } => Ok(Asked::Files(self.run()?.files(server)?).into()),
            Request::Complete { line } => Ok(self.run()?.complete(&line).into()),
        }
    }

    /// Returns the open run, or an error if there is none.
    fn run(&mut self) -> Result<&mut Run, String> {
        self.run.as_mut().ok_or_else(|| "no run is open: reload the page".to_owned())
    }

    fn hello(&self) -> Hello {
        Hello {
            examples: examples::list(),
            lessons: lessons::all(),
            talks: examples::talks(),
            limits: self.budget.limits,
            ..Hello::new("sandbox", self.given.as_ref().map(|given| given.name.clone()))
        }
    }

    /// Begins a new run from the text, the example or the lesson in the request, in that order of
    /// precedence. If the request has none of them, opens the file from the command line, or else
    /// the default scenario.
    fn open(&mut self, Open { text, example, lesson, seed, at }: Open) -> Result<Answer, String> {
        let (title, text) = match (text, example, lesson, &self.given) {
            // The text is a lesson file rather than a scenario.
            (Some(text), ..) if Lesson::is_in(&text) => {
                lessons::add(LessonFile { name: UNNAMED.to_owned(), text })?;
                return self.open_lesson(UNNAMED, at);
            }
            (Some(text), ..) => (None, text),
            (_, Some(name), ..) => (Some(name.clone()), examples::named(&name)?.to_owned()),
            (_, _, Some(name), _) => return self.open_lesson(&name, at),
            // A request with a seed asks for the default scenario, even if a file was given.
            (.., Some(given)) if seed.is_none() => match given.lessons.first().cloned() {
                Some(first) => return self.open_lesson(&first.name, at),
                None => (Some(given.name.clone()), given.text.clone()),
            },
            _ => (None, playground(seed.unwrap_or(jangada_script::Scenario::SEED))),
        };

        // Note the scenario first, so that it can be reopened if a server panics while it runs.
        let script = Script { text, at: at.unwrap_or_default(), talk: None };
        rescue::note(|notes| notes.opening = Some((title.clone(), script.clone())));
        let run = Run::open(title, &script, None, self.budget.clone())?;
        self.run.insert(run).show_all()
    }

    fn open_lesson(&mut self, name: &str, at: Option<Moment>) -> Result<Answer, String> {
        let run = self.run.insert(Run::lesson(lessons::named(name)?, self.budget.clone())?);
        if let Some(at) = at {
            run.goto(at.0)?;
        }
        run.show_all()
    }

    /// Reopens the run after a request has panicked or timed out, and responds with that request's
    /// error.
    ///
    /// `rescue.script` is the scenario to reopen, with the moment to show. If a simulated server
    /// has panicked, two more fields matter:
    ///
    /// - `rescue.wall` has the time and the cause of the panic. It is called the *wall*, because
    ///   the run cannot advance past it. The reopened run stops just before that time.
    /// - `rescue.line` is the typed console line that was being executed, if any. The scenario does
    ///   not contain this line yet, so it is executed again.
    pub(crate) fn rescue(&mut self, rescue: Rescue) -> Answer {
        let Rescue { title, script, line, wall, error, lessons } = rescue;
        rescue::note(|notes| notes.lessons = lessons);
        self.run = None;
        self.budget.renew();

        let reopen = |script: Script| {
            // The line was typed at `script.at`. If the panic came at that same moment, the run
            // cannot stop between the line and the panic. In that case, forget the wall and do not
            // repeat the line, so that the run is as it was before the line.
            let wall = wall.filter(|wall| line.is_none() || wall.at > script.at);
            let run = Run::open(title, &script, wall.clone(), self.budget.clone())?;
            let run = self.run.insert(run);
            if let Some(wall) = wall {
                if let Some(line) = line {
                    // `false` starts the line without waiting for its end, which could run into
                    // the panic again.
                    run.carry_out(&line, false)?;
                }
                run.stop_before_panic(wall)?;
            }
            run.show_all()
        };

        // If the run cannot be reopened, respond with the original error alone.
        let answer = script.map(reopen).and_then(Result::ok).unwrap_or_default();
        Answer { error: Some(error), ..answer }
    }
}

impl Engine for SandboxEngine {
    fn answer(&mut self, request: Request) -> Result<Answer, String> {
        self.budget.renew();
        // Clear what the previous request has noted about itself: the scenario that it opened, the
        // line that it executed, and whether it advanced the sandbox's time.
        rescue::note(|notes| {
            notes.opening = None;
            notes.line = None;
            notes.moves = false;
        });

        catch_unwind(AssertUnwindSafe(|| self.carry_out(request))).unwrap_or_else(|payload| {
            let rescue = Rescue::before(panic_message(&*payload).unwrap_or_default());
            Ok(self.rescue(rescue))
        })
    }
}

/// Returns the default scenario: five servers that run Raft as the paper describes it, with enough
/// latency that the user can watch their messages.
fn playground(seed: u64) -> String {
    format!("servers 5\nseed {seed}\nraft paper\nlatency 15ms\n")
}

/// Rounds `time` down to a tick of the virtual clock, which ticks once per millisecond.
fn tick(time: Time) -> Time {
    const TICK: u64 = 1_000_000;
    Time::from_nanos(time.as_nanos() / TICK * TICK)
}

/// Returns the last tick of the virtual clock that is strictly before this moment.
fn tick_before(Moment(time): Moment) -> Time {
    tick(Time::from_nanos(time.as_nanos().saturating_sub(1)))
}
