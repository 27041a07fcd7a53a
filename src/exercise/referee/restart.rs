//! The referee's rules for what a student's server must remember when it restarts. The format of
//! the saved state is up to the student, so a mistake becomes visible only when the server restarts
//! from that state.
//!
//! The *persistent state* is the term, the vote, the log and the snapshot. A server may delay
//! saving a change until it sends its next message, because only then can another server depend on
//! the change. `Promises` tracks the states that are therefore acceptable after a restart.
//!
//! `require!(condition, RULE, text)` returns a breach of the named rule unless the condition holds.

use super::Step;
use super::rules::{self, Breach, Verdict, require};
use crate::protocol::{Event, Role, State};

/// What one server must restore after a crash. By sending a message, a server *promises* never to
/// go back to an earlier persistent state than the one that it has at that moment.
#[derive(Default)]
pub(super) struct Promises {
    /// The states with which the server may restart: the one in which it last sent a message, and
    /// each later one. The list stays short, because each message resets it: a leader sends at each
    /// heartbeat, and any other server at each timeout.
    states: Vec<State>,
    /// The time and event of the first step that changed the persistent state after the program
    /// last saved, as text for a hint to the student.
    unsaved: Option<String>,
    /// The time and event of the last step in which the program saved, as text for the same hint.
    saved: Option<String>,
}

impl Promises {
    /// Records a step, which is one event and the program's answer to it.
    pub(super) fn take_note(&mut self, Step { now, event, answer, before, after }: &Step<'_>) {
        let is_start = matches!(event, Event::Start { .. });
        let has_changed = before.persistent() != after.persistent();

        // After a start or a sent message, no earlier state is acceptable any more.
        if is_start || !answer.send.is_empty() {
            self.states.clear();
        }
        if has_changed || self.states.is_empty() {
            self.states.push(State::clone(after));
        }

        // Remember when the program saved or failed to save, for the hint in `loss`.
        let when = || format!("at {:.3} s, after {event}", now.as_secs_f64());
        if answer.save.is_some() {
            self.saved = Some(when());
        }
        if is_start || answer.save.is_some() {
            self.unsaved = None;
        } else if has_changed {
            self.unsaved.get_or_insert_with(when);
        }
    }

    /// Checks that a server starts as a follower, with one of the acceptable persistent states.
    /// `before` is the server's state at its crash, or the empty state at its first start.
    pub(super) fn check_start(&self, Step { event, before, after, .. }: &Step<'_>) -> Verdict {
        require!(after.role == Role::Follower, START, "starts as a {}", after.role);
        let Some(promised) = self.states.first() else {
            // This is the first start. Only `jangada exercise node` may already have a saved state
            // then, from an earlier run that the referee has not seen.
            let has_disk = matches!(event, Event::Start { saved, .. } if !saved.is_null());
            let is_empty = after.persistent() == before.persistent();
            require!(
                has_disk || is_empty,
                START,
                "has a term, a vote or entries at its first start"
            );
            return Ok(());
        };

        // The commit index is not persistent, so a restart may lower it, but must not raise it.
        if self.states.iter().any(|state| state.persistent() == after.persistent()) {
            let commit = after.commit_index;
            require!(
                commit <= before.commit_index,
                START,
                "starts with the commit_index {commit}, which it never had"
            );
            return Ok(());
        }
        Err(self.loss(promised, after, |lost| format!("restarts without the {lost} that it had")))
    }

    /// Returns a breach of the persistence rule that explains how the `restored` state differs from
    /// the `promised` state. `describe` builds the sentence from the name of the lost part, such as
    /// "vote".
    pub(super) fn loss(
        &self,
        promised: &State,
        restored: &State,
        describe: fn(&str) -> String,
    ) -> Breach {
        let lost = if restored.current_term != promised.current_term {
            "term"
        } else if restored.voted_for != promised.voted_for {
            "vote"
        } else if restored.snapshot != promised.snapshot {
            "snapshot"
        } else {
            "log"
        };
        let hint = match (&self.unsaved, &self.saved) {
            (Some(when), _) => format!("It did not save {when}"),
            (_, Some(when)) => format!(
                "Its last save was {when}. That came too early, lacks something, or is not read \
                 back"
            ),
            _ => "It has never saved".to_owned(),
        };
        rules::PERSIST.broken(format!("{}. {hint}", describe(lost)))
    }
}
