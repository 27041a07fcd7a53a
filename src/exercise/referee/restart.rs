//! The referee's rules for what a student's server must remember when it restarts. The format of
//! the saved state is up to the student, so a mistake becomes visible only when the server restarts
//! from that state.

use super::Step;
use super::rules::{self, Breach, Verdict, require};
use crate::protocol::{Event, Role, State};

/// The persistent state that other servers may rely on, because this server has sent a message
/// since it had that state.
#[derive(Default)]
pub(super) struct Promises {
    /// The states with which the server may restart: the one in which it last sent a message, and
    /// each later one. There are few, because a leader sends at each heartbeat, and any other
    /// server at each timeout.
    states: Vec<State>,
    /// Describes the first step since the last `save` that changed the persistent state.
    unsaved: Option<String>,
    /// Describes the step of the last `save`.
    saved: Option<String>,
}

impl Promises {
    pub(super) fn take_note(&mut self, Step { now, event, answer, before, after }: &Step<'_>) {
        let starts = matches!(event, Event::Start { .. });
        let has_changed = before.persistent() != after.persistent();
        if starts || !answer.send.is_empty() {
            self.states.clear();
        }
        if has_changed || self.states.is_empty() {
            self.states.push(State::clone(after));
        }
        let when = || format!("at {:.3} s, after {event}", now.as_secs_f64());
        if answer.save.is_some() {
            self.saved = Some(when());
        }
        if starts || answer.save.is_some() {
            self.unsaved = None;
        } else if has_changed {
            self.unsaved.get_or_insert_with(when);
        }
    }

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
        if self.states.iter().any(|it| it.persistent() == after.persistent()) {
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

    /// Explains how the `restored` state differs from the `promised` one. `what` builds the
    /// sentence from the name of the lost part, such as "vote".
    pub(super) fn loss(
        &self,
        promised: &State,
        restored: &State,
        what: fn(&str) -> String,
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
        rules::PERSIST.broken(format!("{}. {hint}", what(lost)))
    }
}
