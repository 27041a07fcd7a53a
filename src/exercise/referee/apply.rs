//! The referee's rules for what a student's server passes to its state machine: committed entries,
//! or a snapshot in their place.
//!
//! A `Step` is one event and the program's `answer`, with the server's state `after` it.
//! `require!(condition, RULE, text)` reports a broken rule unless the condition holds. Brackets
//! after the rule name a safe design that would also break it, such as applying entries lazily.
//! Relaxed mode (`--relaxed`) accepts those designs.

use super::rules::{Verdict, require};
use super::{Referee, Step};

impl Referee {
    /// Returns the index of the last entry that the state machine includes before this step's
    /// commands are applied. If the step restores a snapshot, that is the snapshot's last entry.
    pub(super) fn first_applied(&self, step: &Step<'_>) -> usize {
        if step.answer.restore.is_some() { step.after.base() } else { self.applied }
    }

    /// Checks that a step applies exactly the next committed entries, in order.
    pub(super) fn check_applied(&self, step: &Step<'_>) -> Verdict {
        self.check_restore(step)?;
        let Step { after, answer, .. } = step;
        let applied_before = self.first_applied(step);
        let applied_after = applied_before + answer.apply.len();
        let commit_index = after.commit_index;

        for (position, command) in (applied_before..).zip(&answer.apply) {
            let index = position + 1;
            let entry = if index <= commit_index { after.log().get(position) } else { None };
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
            applied_after >= commit_index || self.mode.is_relaxed,
            APPLY["lazy apply"],
            "does not apply the committed entry {}",
            applied_after + 1
        );
        Ok(())
    }

    /// Checks that a server restores its state machine if its snapshot is ahead of the applied
    /// entries. A restore must use the snapshot's data, and must not undo applied entries.
    fn check_restore(&self, Step { after, answer, .. }: &Step<'_>) -> Verdict {
        let snapshot_index = after.base();
        let applied = self.applied;
        let Some(data) = &answer.restore else {
            require!(
                applied + answer.apply.len() >= snapshot_index || self.mode.is_relaxed,
                RESTORE[answer.apply.is_empty().then_some("lazy apply")],
                "has a snapshot up to {snapshot_index}, and leaves its state machine at entry {applied}"
            );
            return Ok(());
        };
        require!(
            snapshot_index >= applied,
            LATE_SNAPSHOT,
            "takes its state machine back from entry {applied} to the snapshot up to {snapshot_index}"
        );
        require!(
            *data == after.snapshot.as_ref().map_or("", |it| &it.data),
            RESTORE,
            "gives its state machine other data than that of its snapshot"
        );
        Ok(())
    }
}
