//! A request from the laboratory page may take too long, or make a simulated server panic. This
//! module aborts such a request, and keeps what is needed to reopen the run.
//!
//! In a native process, aborting unwinds the stack, and the panic of a server is only a violation.
//! WebAssembly cannot unwind, so there both a timeout and a panic end the engine. The engine's last
//! output is a [`Rescue`], which the page hands to a new engine. After a server's panic, the new
//! engine opens the run a millisecond before the panic. That panic is called the *wall*, because
//! the run cannot advance past it.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use jangada_engine::Clock;
use jangada_engine::internal::has_student_servers;
use jangada_invariants::Property;
use serde::{Deserialize, Serialize};

use crate::chronicle::{Chronicle, Violated};
use crate::protocol::{LessonFile, Limits, Moment, Script};

/// The limits of a run, and the deadline of the current request.
pub(super) struct Budget {
    pub(super) limits: Limits,
    deadline: Cell<RealTime>,
}

#[expect(clippy::disallowed_types, reason = "only ends a run; what a run does never depends on it")]
type RealTime = std::time::Instant;

/// What is needed to reopen a run as it was before the engine failed.
#[derive(Serialize, Deserialize)]
pub(crate) struct Rescue {
    pub(super) title: Option<String>,
    pub(super) script: Option<Script>,
    /// The line that was being carried out.
    pub(super) line: Option<String>,
    /// The violation whose moment cannot be reached, because a server panics in it.
    pub(super) wall: Option<Violated>,
    pub(super) error: String,
    pub(super) lessons: Vec<LessonFile>,
}

/// The data from which a [`Rescue`] is made. It is thread-local, because a panic hook can reach
/// nothing else.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) title: Option<String>,
    pub(super) script: Option<Script>,
    /// The title and the scenario that the current request is opening, if any.
    pub(super) opening: Option<(Option<String>, Script)>,
    /// The console line that the current request is executing, if any.
    pub(super) line: Option<String>,
    /// The lessons of a teacher.
    pub(super) lessons: Vec<LessonFile>,
    /// Whether the current request advances time in the `live` sandbox, and in no other.
    pub(super) moves: bool,
    /// The clock and the chronicle of the sandbox that the page shows.
    live: Option<(Clock, Weak<RefCell<Chronicle>>)>,
    /// The reason why the current request is being aborted, if it is.
    spent: Option<String>,
}

thread_local! {
    static NOTES: RefCell<Notes> = RefCell::default();
}

/// Reads or changes this thread's notes.
pub(super) fn note<T>(change: impl FnOnce(&mut Notes) -> T) -> T {
    NOTES.with_borrow_mut(change)
}

pub(super) fn note_sandbox(clock: Clock, chronicle: &Rc<RefCell<Chronicle>>) {
    note(|it| it.live = Some((clock, Rc::downgrade(chronicle))));
}

#[expect(clippy::disallowed_methods, reason = "only ends a run; what it does never depends on it")]
fn now() -> RealTime {
    RealTime::now()
}

/// Returns the command that runs a scenario without the page's limits.
fn unlimited_command() -> &'static str {
    if has_student_servers() { "jangada exercise show --trace" } else { "jangada run" }
}

impl Budget {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, deadline: Cell::new(now()) }
    }

    /// Sets the deadline for a new request.
    pub(super) fn renew(&self) {
        self.deadline.set(now() + self.limits.timeout);
        note(|it| it.spent = None);
    }

    /// Returns the error message for a run that has reached its limits.
    pub(super) fn at_limit(&self) -> String {
        let Limits { time, lines, .. } = self.limits;
        format!(
            "a run on the page lasts at most {} s, and has at most {lines} messages and events; \
             `{}` has no such limits",
            time / 1000,
            unlimited_command()
        )
    }

    /// Whether the request must be aborted. In WebAssembly, this panics instead of returning
    /// `true`.
    ///
    /// A run normally stops at its limits between two moments of virtual time. This check catches a
    /// single moment that never ends: it triggers at twice the limit on trace `lines`, or at the
    /// deadline.
    pub(super) fn is_spent(&self, lines: Option<u64>) -> bool {
        let why = if lines.is_some_and(|lines| lines / 2 > self.limits.lines) {
            Some(self.at_limit())
        } else if now() > self.deadline.get() {
            let seconds = self.limits.timeout.as_secs();
            Some(format!(
                "the page gives up what takes more than {seconds} s; `{}` goes on",
                unlimited_command()
            ))
        } else {
            None
        };
        let spent = note(|it| {
            it.spent = it.spent.take().or(why);
            it.spent.is_some()
        });
        assert!(!(spent && cfg!(panic = "abort")), "given up");
        spent
    }
}

impl Rescue {
    /// Returns the run as it was before the request that has panicked or was aborted.
    pub(super) fn before(panic: &str) -> Self {
        note(|it| {
            let error = it.spent.clone().unwrap_or_else(|| {
                format!(
                    "the engine has failed: {panic}. This is a bug in jangada: please report it"
                )
            });
            Self {
                title: it.title.clone(),
                script: it.script.clone(),
                line: None,
                wall: None,
                error,
                lessons: it.lessons.clone(),
            }
        })
    }

    /// Returns the run up to the moment of this panic. The panic hook calls this.
    #[cfg_attr(unix, allow(dead_code, reason = "a process unwinds"))]
    pub(crate) fn up_to(panic: &str) -> Self {
        let before = Self::before(panic);
        note(|it| {
            // The panic has a moment in the run only if the shown sandbox was advancing, and the
            // request was not aborted.
            if !it.moves || it.spent.is_some() {
                return before;
            }
            let Some((clock, chronicle)) = &it.live else { return before };
            let at = Moment(clock.now());

            // Prefer a violation that the invariant monitor found at this moment, because it says
            // more than the panic message.
            let found = chronicle.upgrade().and_then(|chronicle| {
                chronicle.try_borrow().ok()?.violations.iter().find(|it| it.at == at).cloned()
            });
            let property = Property::Assertion.name().to_owned();
            let text = panic.to_owned();
            let wall = found.unwrap_or(Violated { at, property, text });
            let (title, script) = match it.opening.clone() {
                Some((title, script)) => (title, Some(script)),
                None => (before.title, before.script),
            };
            Self {
                title,
                script,
                line: it.line.clone(),
                error: at_wall(&wall),
                wall: Some(wall),
                ..before
            }
        })
    }
}

/// Returns the error message for a run that has reached a server's panic.
pub(super) fn at_wall(Violated { at, property, text }: &Violated) -> String {
    format!(
        "{property} is violated at {} s: {text}\nA server panics in that moment, so the run stops \
         just before it. Go back, or give an order.",
        at.0
    )
}
