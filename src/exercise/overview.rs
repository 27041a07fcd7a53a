//! An [`Overview`] knows all servers of one run, unlike a referee, which knows only one.

use std::collections::BTreeMap;

use jangada_invariants::{Property, Violation};
use jangada_raft::ServerId;
use jangada_raft::internal::majority;

use crate::protocol::{Entry, Role, State, Term};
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
    /// The leader of each term, and each server's vote in its latest term, in relaxed mode.
    leaders: BTreeMap<Term, ServerId>,
    votes: BTreeMap<ServerId, (Term, Option<ServerId>)>,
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
            self.observe_vote(*id, state);
            if state.commit_index > self.committed.len() {
                verdict = self.check_first_commit(referee);
            }
        }
        let news = state.log().iter().take(state.commit_index).skip(self.committed.len());
        self.committed.extend(news.cloned());
        verdict
    }

    fn check_first_commit(&mut self, Referee { state, peers, .. }: &Referee) -> Verdict {
        let index = state.commit_index;
        let term = state.current_term;
        let own = state.term_at(index).unwrap_or(term);
        let copies = |index| {
            let others = peers.iter().filter_map(|peer| self.states.get(peer));
            1 + others.filter(|it| it.term_at(index) == state.term_at(index)).count()
        };
        let servers = peers.len() + 1;
        // An entry of this term on a majority commits all entries before it.
        let first_own = (index..=state.log().len()).find(|it| state.term_at(*it) == Some(term));
        let is_implied = first_own.is_some_and(|it| copies(it) >= majority(servers));
        if own == term || copies(index) < servers && !is_implied {
            self.monitored_commit = index;
            require!(
                own == term,
                OLD_TERM,
                "commits entry {index}, of term {own}, in term {term}, although not all servers have it"
            );
        }
        Ok(())
    }

    /// A server may change its vote to the term's elected leader, as in OpenRaft. That is safe, so
    /// the monitor keeps the earlier vote.
    fn observe_vote(&mut self, id: ServerId, state: &State) {
        let term = state.current_term;
        let vote = state.voted_for;
        if state.role == Role::Leader {
            self.leaders.insert(term, id);
        }
        let has_voted = matches!(self.votes.get(&id), Some((of, Some(_))) if *of == term);
        if !has_voted || vote.is_none() || vote.as_ref() != self.leaders.get(&term) {
            self.votes.insert(id, (term, vote));
        }
    }

    /// Returns the vote that the monitor is told of, if it may differ from the server's.
    pub(crate) fn monitored_vote(&self, id: ServerId) -> Option<ServerId> {
        self.votes.get(&id)?.1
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
            let id = referee.id;
            let index = place + 1;
            let text =
                format!("{id} applies `{own:.80}` at {index}, where `{other:.80}` was applied");
            Some(Violation { property: Property::StateMachineSafety, text })
        })
    }
}
