//! A request may take too long, or make a server panic. This module aborts such a request, and
//! keeps what is needed to open the run again.
//!
//! In a native process, aborting unwinds the stack, and the panic of a server is only a violation.
//! WebAssembly cannot unwind, so either ends the engine there. Its last output is a [`Rescue`],
//! which the page hands to a new engine. After a server's panic, the new engine opens the run a
//! millisecond before the panic.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use jangada_engine::Clock;
use jangada_engine::internal::has_student_servers;
use jangada_invariants::Property;
use serde::{Deserialize, Serialize};

use crate::chronicle::{Chronicle, Violated};
use crate::protocol::{LessonFile, Limits, Moment, Script};

/// What a request may still use.
pub(super) struct Budget {
    pub(super) limits: Limits,
    deadline: Cell<RealTime>,
}

#[expect(clippy::disallowed_types, reason = "only ends a run; what a run does never depends on it")]
type RealTime = std::time::Instant;

/// A run as it was before the engine broke.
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

/// What a [`Rescue`] is made from. A panic hook can reach nothing but the thread's own variables.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) title: Option<String>,
    pub(super) script: Option<Script>,
    pub(super) opening: Option<(Option<String>, Script)>,
    pub(super) line: Option<String>,
    /// The lessons of a teacher.
    pub(super) lessons: Vec<LessonFile>,
    /// Whether time passes in `live`, and in no other sandbox.
    pub(super) moves: bool,
    live: Option<(Clock, Weak<RefCell<Chronicle>>)>,
    /// Why the request is given up.
    spent: Option<String>,
}

thread_local! {
    static NOTES: RefCell<Notes> = RefCell::default();
}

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

fn unlimited_command() -> &'static str {
    if has_student_servers() { "jangada exercise show --trace" } else { "jangada run" }
}

impl Budget {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, deadline: Cell::new(now()) }
    }

    /// Begins a request.
    pub(super) fn renew(&self) {
        self.deadline.set(now() + self.limits.timeout);
        note(|it| it.spent = None);
    }

    /// Says that a run has reached its limits.
    pub(super) fn at_limit(&self) -> String {
        let Limits { time, lines, .. } = self.limits;
        format!(
            "a run on the page lasts at most {} s, and has at most {lines} messages and events; \
             `{}` has no such limits",
            time / 1000,
            unlimited_command()
        )
    }

    /// Whether the request must be given up. A run is stopped at its limits between two moments;
    /// this is for a moment that does not end.
    pub(super) fn is_spent(&self, lines: Option<u64>) -> bool {
        let why = if lines.is_some_and(|lines| lines / 2 > self.limits.lines) {
            Some(self.at_limit())
        } else {
            (now() > self.deadline.get()).then(|| {
                let seconds = self.limits.timeout.as_secs();
                format!(
                    "the page gives up what takes more than {seconds} s; `{}` goes on",
                    unlimited_command()
                )
            })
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
    /// Returns the run as it was before the request that has ended in this panic, or was given up.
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

    /// Returns the run up to the present moment, in which there is this panic. Call it in the hook.
    #[cfg_attr(unix, allow(dead_code, reason = "a process unwinds"))]
    pub(crate) fn up_to(panic: &str) -> Self {
        let before = Self::before(panic);
        note(|it| {
            let live = it.live.as_ref().filter(|_| it.moves && it.spent.is_none());
            let Some((clock, chronicle)) = live else { return before };
            let at = Moment(clock.now());
            // What the monitor has found in this moment says more than the assertion does.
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

/// Says why time cannot pass.
pub(super) fn at_wall(Violated { at, property, text }: &Violated) -> String {
    format!(
        "{property} is violated at {} s: {text}\nA server panics in that moment, so the run stops \
         just before it. Go back, or give an order.",
        at.0
    )
}
