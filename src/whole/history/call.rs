//! A [`Call`] is one operation of a simulated client, from its first attempt to its last response.
//! Its methods check the outcome against the `History`, which holds the state of the file store
//! after each committed log entry.
//!
//! The *window* of a call consists of the store's state at its beginning and every state since. A
//! *transition* is the change that one log entry makes. As soon as a call has ended, the simulated
//! client uses the method that fits the outcome:
//!
//! - `saw` for a read or a refusal, which must match a state in the window.
//! - `changed` for an acknowledged write, which must match a transition in the window.
//! - `may_change` for a write with an unknown outcome.
//! - `may_change_many` for a tool such as `sync`, which changes many files.
//!
//! The methods for writes record a *claim*: the transitions that the call may have caused. At the
//! end of the run, each change in the log must be matched with a claim. So a call that claims no
//! transition must have had no effect.

use std::fmt::{Debug, Write as _};
use std::rc::Rc;

use super::claims::Claim;
use super::{File, History, State, Transition};
use crate::violation::{Check, Violation};

/// The most transitions that a violation lists.
const SHOWN: usize = 8;

/// A call that has [begun](History::begin).
pub(crate) struct Call<'a> {
    pub(super) history: &'a History,
    /// A description of the call, for messages.
    pub(crate) what: String,
    /// The last index that was committed when the call began.
    pub(crate) began: u64,
}

impl Call<'_> {
    /// Extends the window back to this index, for example for a stale read.
    pub(crate) fn since(self, began: u64) -> Self {
        Self { began, ..self }
    }

    /// Returns the states of the window, the oldest first.
    pub(crate) fn states(&self) -> Vec<Rc<State>> {
        self.history.states_since(self.began)
    }

    /// Checks the response to a read, or a refusal: `explains` must return true for some state in
    /// the window. `answer` is used only in the message of a violation.
    pub(crate) fn saw(&self, answer: impl Debug, explains: impl Fn(&State) -> bool) -> Check {
        if self.states().iter().any(|state| explains(state)) {
            return Ok(());
        }
        Err(self.violation("answer_matches_a_state", &answer))
    }

    /// Claims exactly one transition in the window, for a change that was acknowledged. `is_meant`
    /// recognizes the transitions that the call intended.
    pub(crate) fn changed(
        &self,
        answer: impl Debug,
        is_meant: impl Fn(&Transition) -> bool,
    ) -> Check {
        let window = self.history.transitions_since(self.began);
        let indexes: Vec<_> =
            window.iter().filter(|it| is_meant(it)).map(|it| it.after.index).collect();
        if indexes.is_empty() {
            return Err(self.violation("acknowledged_change_is_made", &answer));
        }
        self.history.claim(Claim::One { call: self.what.clone(), indexes });
        Ok(())
    }

    /// Claims at most one transition at any time after the call began, for a change whose outcome
    /// is unknown.
    pub(crate) fn may_change(&self, is_meant: impl Fn(&Transition) -> bool + 'static) {
        let began = self.began;
        let fits = move |it: &Transition| it.after.index > began && is_meant(it);
        self.history.claim(Claim::AtMostOne(Box::new(fits)));
    }

    /// Claims any number of transitions, for a tool such as `sync` that changes many files.
    /// A transition fits if `is_allowed` accepts each name that it changes, given the file before
    /// and after. If `is_done` is false, some of the tool's writes may still take effect, so
    /// transitions after the window fit too.
    pub(crate) fn may_change_many(
        &self,
        is_done: bool,
        is_allowed: impl Fn(&str, Option<&File>, Option<&File>) -> bool + 'static,
    ) {
        let last = if is_done { self.history.committed() } else { u64::MAX };
        let window = self.began + 1..=last;
        let fits = move |Transition { before, after, names }: &Transition| {
            window.contains(&after.index)
                && names.iter().all(|name| is_allowed(name, before.file(name), after.file(name)))
        };
        self.history.claim(Claim::Any(Box::new(fits)));
    }

    fn violation(&self, property: &'static str, answer: &dyn Debug) -> Violation {
        // If the servers disagree on the log, report that instead, because it is the root cause.
        if let Err(cause) = self.history.check_log() {
            return cause;
        }

        let what = &self.what;
        let began = self.began;
        let ended = self.history.committed();
        let answer = format!("{answer:?}");
        let mut text = format!(
            "{what} got {answer:.1000}, which nothing explains from index {began} to {ended}"
        );

        // List some transitions of the window, beginning with those whose files the call mentions.
        let mut window = self.history.transitions_since(began);
        window.sort_by_key(|it| !it.names.iter().any(|name| what.contains(name)));
        for transition in window.iter().filter(|it| !it.names.is_empty()).take(SHOWN) {
            let _ = write!(text, "\n  {transition}");
        }
        Violation::new(property, text)
    }
}
