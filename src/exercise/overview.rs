//! An [`Overview`] knows all servers of one run, unlike a referee, which knows only one.

use std::collections::BTreeMap;

use jangada_invariants::{Property, Violation};
use jangada_raft::ServerId;

use crate::protocol::{Entry, Role, State};
use crate::referee::Referee;
use crate::referee::rules::{Verdict, require};

#[derive(Default)]
pub(crate) struct Overview {
    /// The entry that was first committed at each index.
    pub(crate) committed: Vec<Entry>,
    /// The command that was first applied at each index.
    applied: Vec<Option<String>>,
    /// The latest state of each server. Only the relaxed mode needs them.
    states: BTreeMap<ServerId, State>,
    /// The last commit that the monitor is told of in relaxed mode. The monitor would reject the
    /// commit of an old entry that all servers have, although that is safe.
    pub(crate) monitored_commit: usize,
}

impl Overview {
    /// Takes note of a server's new state.
    pub(crate) fn observe(&mut self, referee: &Referee) -> Verdict {
        let Referee { id, state, mode, .. } = referee;
        let mut verdict = Ok(());
        if mode.is_relaxed {
            self.states.insert(*id, state.clone());
            if state.commit_index > self.committed.len() {
                verdict = self.check_first_commit(referee);
            }
        }
        let news = state.log().iter().take(state.commit_index).skip(self.committed.len());
        self.committed.extend(news.cloned());
        verdict
    }

    fn check_first_commit(&mut self, Referee { state, peers, .. }: &Referee) -> Verdict {
        let (index, term) = (state.commit_index, state.current_term);
        let own = state.term_at(index).unwrap_or(term);
        let has_it = |peer| self.states.get(peer).is_some_and(|it| it.term_at(index) == Some(own));
        if own == term || !peers.iter().all(has_it) {
            self.monitored_commit = index;
            require!(
                own == term,
                OLD_TERM,
                "commits entry {index}, of term {own}, in term {term}, although not all servers have it"
            );
        }
        Ok(())
    }

    /// Whether a server is known to lead this term.
    pub(crate) fn leads(&self, id: ServerId, term: u32) -> bool {
        self.states.get(&id).is_some_and(|it| (it.role, it.current_term) == (Role::Leader, term))
    }

    /// Checks State Machine Safety, which the monitor cannot once another property is violated.
    pub(crate) fn apply(
        &mut self,
        referee: &Referee,
        commands: &[Option<String>],
    ) -> Option<Violation> {
        let first = referee.applied - commands.len();
        (first..).zip(commands).find_map(|(place, command)| {
            self.applied.extend((place == self.applied.len()).then(|| command.clone()));
            let other = self.applied.get(place).filter(|other| *other != command)?;
            let [own, other] = [command, other].map(|it| it.as_deref().unwrap_or("a no-op"));
            let (id, index) = (referee.id, place + 1);
            let text =
                format!("{id} applies `{own:.80}` at {index}, where `{other:.80}` was applied");
            Some(Violation { property: Property::StateMachineSafety, text })
        })
    }
}
