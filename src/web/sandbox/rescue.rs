//! A request from the laboratory page may take too long, or make a simulated server panic. This
//! module aborts such a request, and keeps what is needed to reopen the run.
//!
//! The page's back end, which runs the sandbox, is called the *engine*. What happens to the engine
//! depends on the platform:
//!
//! - In a native process, the engine survives. Aborting a request unwinds the stack, and the panic
//!   of a server is caught and reported as the violation of an invariant.
//! - WebAssembly cannot unwind, so both a timeout and a panic end the engine. The engine's last
//!   output is a [`Rescue`], which the page hands to a new engine.
//!
//! After a server's panic, the new engine opens the run a millisecond before the panic. That panic
//! is called the *wall*, because the run cannot advance past it.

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
    /// The console line that was being executed when a server panicked.
    pub(super) line: Option<String>,
    /// The time and the cause of a server's panic. The reopened run must stop before that time.
    pub(super) wall: Option<Violated>,
    /// The error message with which the failed request is answered.
    pub(super) error: String,
    pub(super) lessons: Vec<LessonFile>,
}

/// The data from which a [`Rescue`] is made. The engine keeps it up to date in a thread-local
/// variable, because the panic hook has no access to the engine itself.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) title: Option<String>,
    /// The scenario and the moment that the page was last shown.
    pub(super) script: Option<Script>,
    /// The title and the scenario that the current request is opening, if any.
    pub(super) opening: Option<(Option<String>, Script)>,
    /// The console line that the current request is executing, if any.
    pub(super) line: Option<String>,
    /// The lessons that were loaded in addition to the built-in course.
    pub(super) lessons: Vec<LessonFile>,
    /// Whether the current request advances time in the sandbox that the page shows, and in no
    /// other sandbox. Only then can a panic be dated by that sandbox's clock.
    pub(super) moves: bool,
    /// The clock and the chronicle (the record of events) of the sandbox that the page shows.
    live: Option<(Clock, Weak<RefCell<Chronicle>>)>,
    /// The reason why the current request is being aborted, if it is.
    abort_reason: Option<String>,
}

thread_local! {
    static NOTES: RefCell<Notes> = RefCell::default();
}

/// Reads or changes this thread's notes.
pub(super) fn note<T>(change: impl FnOnce(&mut Notes) -> T) -> T {
    NOTES.with_borrow_mut(change)
}

/// Records which sandbox the page shows, so that the panic hook can find the time of a panic.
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
        note(|notes| notes.abort_reason = None);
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

    /// Returns whether the request must be aborted. In WebAssembly, this panics instead of
    /// returning `true`. `lines` is the length of the trace, if the caller knows it.
    ///
    /// A run normally stops at its limits between two moments of virtual time. This check catches a
    /// single moment that never ends. It triggers when the trace has twice as many lines as
    /// allowed, or when the deadline has passed in real time.
    pub(super) fn is_spent(&self, lines: Option<u64>) -> bool {
        let reason = if lines.is_some_and(|lines| lines / 2 > self.limits.lines) {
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

        // Keep the first reason: once a request is being aborted, that holds until the next
        // request.
        let must_abort = note(|notes| {
            notes.abort_reason = notes.abort_reason.take().or(reason);
            notes.abort_reason.is_some()
        });

        // If the stack cannot be unwound, end the engine here. The panic hook sends the `Rescue`.
        assert!(!(must_abort && cfg!(panic = "abort")), "given up");
        must_abort
    }
}

impl Rescue {
    /// Returns a rescue that undoes the request that has panicked or was aborted. `panic` is the
    /// panic's message.
    pub(super) fn before(panic: &str) -> Self {
        note(|notes| {
            let error = notes.abort_reason.clone().unwrap_or_else(|| {
                format!(
                    "the engine has failed: {panic}. This is a bug in jangada: please report it"
                )
            });
            Self {
                title: notes.title.clone(),
                script: notes.script.clone(),
                line: None,
                wall: None,
                error,
                lessons: notes.lessons.clone(),
            }
        })
    }

    /// Returns a rescue that keeps the run up to the moment of the current panic, and has that
    /// panic as its wall. The panic hook of the WebAssembly build calls this.
    #[cfg_attr(unix, allow(dead_code, reason = "a process unwinds"))]
    pub(crate) fn up_to(panic: &str) -> Self {
        let before = Self::before(panic);
        note(|notes| {
            // The panic belongs to a point in virtual time only if the sandbox on the page was
            // advancing, and the request was not aborted. Otherwise, undo the whole request.
            if !notes.moves || notes.abort_reason.is_some() {
                return before;
            }
            let Some((clock, chronicle)) = &notes.live else { return before };
            let at = Moment(clock.now());

            // Prefer a violation that the invariant monitor found at this moment, because it says
            // more than the panic message.
            let found = chronicle.upgrade().and_then(|chronicle| {
                chronicle.try_borrow().ok()?.violations.iter().find(|it| it.at == at).cloned()
            });
            let property = Property::Assertion.name().to_owned();
            let text = panic.to_owned();
            let wall = found.unwrap_or(Violated { at, property, text });

            // If the request was opening another scenario, the panic happened in that scenario.
            let (title, script) = match notes.opening.clone() {
                Some((title, script)) => (title, Some(script)),
                None => (before.title, before.script),
            };
            Self {
                title,
                script,
                line: notes.line.clone(),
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
