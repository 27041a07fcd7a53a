//! The referee's rules for what a student's server passes to its state machine: committed entries,
//! or a snapshot in their place.

use super::rules::{Verdict, require};
use super::{Referee, Step};

impl Referee {
    /// Returns how many entries the state machine has seen before the commands of this step.
    pub(super) fn first_applied(&self, step: &Step<'_>) -> usize {
        if step.answer.restore.is_some() { step.after.base() } else { self.applied }
    }

    /// Checks that a step applies exactly the next committed entries, in order.
    pub(super) fn check_applied(&self, step: &Step<'_>) -> Verdict {
        self.check_restore(step)?;
        let Step { after, answer, .. } = step;
        let first = self.first_applied(step);
        let committed = after.commit_index;
        let last = first + answer.apply.len();
        for (place, command) in (first..).zip(&answer.apply) {
            let index = place + 1;
            let entry = if place < committed { after.log().get(place) } else { None };
            let shown = command.as_deref().unwrap_or("a no-op");
            require!(
                entry.is_some(),
                APPLY,
                "applies `{shown}`, although it has applied all that it knows to be committed"
            );
            require!(
                entry.is_some_and(|it| it.command == *command),
                APPLY,
                "applies `{shown}`, but entry {index} is next"
            );
        }
        require!(
            last >= committed || self.mode.is_relaxed,
            APPLY["lazy apply"],
            "does not apply the committed entry {}",
            last + 1
        );
        Ok(())
    }

    /// Checks that the state machine is restored from the snapshot when it must be, and never goes
    /// back.
    fn check_restore(&self, Step { after, answer, .. }: &Step<'_>) -> Verdict {
        let base = after.base();
        let applied = self.applied;
        let Some(data) = &answer.restore else {
            require!(
                applied + answer.apply.len() >= base || self.mode.is_relaxed,
                RESTORE[answer.apply.is_empty().then_some("lazy apply")],
                "has a snapshot up to {base}, and leaves its state machine at entry {applied}"
            );
            return Ok(());
        };
        require!(
            base >= applied,
            LATE_SNAPSHOT,
            "takes its state machine back from entry {applied} to the snapshot up to {base}"
        );
        require!(
            *data == after.snapshot.as_ref().map_or("", |it| &it.data),
            RESTORE,
            "gives its state machine other data than that of its snapshot"
        );
        Ok(())
    }
}
