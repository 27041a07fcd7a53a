//! These rules say what a server must know when it starts. The format of its saved state is up to
//! the student, so a mistake becomes visible only when the server restarts from that state.

use super::Step;
use super::rules::{self, Breach, Verdict, require};
use crate::protocol::{Event, Role, State};

/// What others may rely on.
#[derive(Default)]
pub(super) struct Promises {
    /// The state in which the server has last sent a message, and each later one. A leader sends
    /// with each heartbeat, and any other server with each timeout, so there are few.
    states: Vec<State>,
    /// The first step since the last `save` that has changed the persistent state.
    unsaved: Option<String>,
    /// The step of the last `save`.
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
            // `jangada exercise node` starts from a disk whose past nobody knows.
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

    /// Explains why a state that was `restored` differs from the `promised` one.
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
