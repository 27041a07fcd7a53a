//! An [`Overview`] makes the checks of a student's Raft that need the state of all servers. Each
//! server also has a `Referee`, which checks its steps and knows only that server's state.
//!
//! Most of this file serves *relaxed* mode, which accepts safe designs beyond figure 2 of the Raft
//! paper. The sandbox's invariant monitor would reject some of those, so the overview also decides
//! which commits and votes the monitor sees.
//!
//! A check returns a `Verdict`: `Ok`, or the rule that was broken. `require!` returns such an error
//! unless its condition holds.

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
    /// The leader of each term, in relaxed mode.
    leaders: BTreeMap<Term, ServerId>,
    /// Each server's latest term, and its vote in that term, in relaxed mode.
    votes: BTreeMap<ServerId, (Term, Option<ServerId>)>,
    /// In relaxed mode, the commit indexes that the monitor sees are capped at this index. The
    /// monitor rejects a commit that ends at an entry of an earlier term, even a safe one, such as
    /// that of an entry which all servers have. So such a safe commit does not raise the cap.
    pub(crate) monitored_commit: usize,
}

impl Overview {
    /// Records a server's new state, and checks any entry that it is the first to commit.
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
        let newly_committed =
            state.log().iter().take(state.commit_index).skip(self.committed.len());
        self.committed.extend(newly_committed.cloned());
        verdict
    }

    /// Checks a server whose commit index has advanced further than any server's before. The entry
    /// at that index may be from an earlier term, which can be unsafe (figure 8 of the Raft paper).
    /// It is safe only if all servers have the entry, or if a majority has a later entry of the
    /// current term.
    fn check_first_commit(&mut self, Referee { state, peers, .. }: &Referee) -> Verdict {
        let index = state.commit_index;
        let term = state.current_term;
        let entry_term = state.term_at(index).unwrap_or(term);
        // Counts the servers that have the entry at `index`, including this one.
        let copies = |index| {
            let others = peers.iter().filter_map(|peer| self.states.get(peer));
            1 + others.filter(|other| other.term_at(index) == state.term_at(index)).count()
        };
        let servers = peers.len() + 1;

        // An entry of this term on a majority commits all entries before it.
        let first_of_term =
            (index..=state.log().len()).find(|later| state.term_at(*later) == Some(term));
        let is_implied = first_of_term.is_some_and(|later| copies(later) >= majority(servers));
        let is_safe_old_entry = copies(index) >= servers || is_implied;

        // There are three cases:
        //
        // - The entry is of the current term. The monitor sees the commit.
        // - The entry is older, and the commit is unsafe. The monitor sees the commit, and
        //   `require!` reports the mistake.
        // - The entry is older, but the commit is safe. It stays hidden from the monitor.
        if entry_term == term || !is_safe_old_entry {
            self.monitored_commit = index;
            require!(
                entry_term == term,
                OLD_TERM,
                "commits entry {index}, of term {entry_term}, in term {term}, although not all servers have it"
            );
        }
        Ok(())
    }

    /// Records a server's vote. A server may change its vote to the term's elected leader, as in
    /// OpenRaft. That change is safe, so it is hidden from the monitor, which keeps the earlier
    /// vote.
    fn observe_vote(&mut self, id: ServerId, state: &State) {
        let term = state.current_term;
        let vote = state.voted_for;
        if state.role == Role::Leader {
            self.leaders.insert(term, id);
        }
        let has_voted =
            matches!(self.votes.get(&id), Some((vote_term, Some(_))) if *vote_term == term);
        let is_for_leader = vote.is_some() && vote.as_ref() == self.leaders.get(&term);
        if !has_voted || !is_for_leader {
            self.votes.insert(id, (term, vote));
        }
    }

    /// Returns the vote to report to the monitor in relaxed mode. `None` means that the server's
    /// actual vote should be reported.
    pub(crate) fn monitored_vote(&self, id: ServerId) -> Option<ServerId> {
        self.votes.get(&id)?.1
    }

    /// Whether a server is known to lead this term.
    pub(crate) fn leads(&self, id: ServerId, term: u32) -> bool {
        self.states.get(&id).is_some_and(|it| (it.role, it.current_term) == (Role::Leader, term))
    }

    /// Records the commands that a server has just applied. Returns a violation of State Machine
    /// Safety if a different command was applied at the same index before. The monitor checks that
    /// property too, but stops once any other property has been violated.
    pub(crate) fn apply(
        &mut self,
        referee: &Referee,
        commands: &[Option<String>],
    ) -> Option<Violation> {
        // `referee.applied` already counts these commands.
        let first = referee.applied - commands.len();
        for (position, command) in (first..).zip(commands) {
            if position == self.applied.len() {
                self.applied.push(command.clone());
            }
            let Some(earlier) = self.applied.get(position) else { continue };
            if earlier == command {
                continue;
            }

            let [own, other] = [command, earlier].map(|it| it.as_deref().unwrap_or("a no-op"));
            let id = referee.id;
            let index = position + 1;
            let text =
                format!("{id} applies `{own:.80}` at {index}, where `{other:.80}` was applied");
            return Some(Violation { property: Property::StateMachineSafety, text });
        }
        None
    }
}
