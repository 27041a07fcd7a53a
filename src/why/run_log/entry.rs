//! A trace does not say what is in the servers' logs. To explain an overwritten entry,
//! [`EntryWatch`] follows one index in all logs, and turns each change there into an event.

use std::collections::BTreeMap;

use jangada_invariants::internal::{EntryDigest, Fact};
use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Node, Position, ServerId, Term};

use super::Event;

/// Turns the changes at one index into events.
pub(super) struct EntryWatch {
    index: Index,
    /// The term of the entry of each running server that has one there.
    held: BTreeMap<ServerId, Term>,
    /// The term of the committed entry, which is the one that a snapshot stands for.
    committed: Option<Term>,
}

impl EntryWatch {
    pub(super) fn new(index: Index) -> Self {
        Self { index, held: BTreeMap::new(), committed: None }
    }

    /// Takes in what a server of a sandbox tells the monitor.
    pub(super) fn see_fact(&mut self, fact: &Fact<'_>) -> Vec<Event> {
        match *fact {
            Fact::Started { server, disk } => {
                self.set(server, self.term_among(disk.base.index.next(), disk.log))
            }
            Fact::WroteEntries { server, first, entries, .. } if first <= self.index => {
                self.set(server, self.term_among(first, entries))
            }
            Fact::WroteSnapshot { server, last_included, .. } => {
                self.set(server, self.term_among(last_included.index.next(), &[]))
            }
            Fact::Committed { server, index } if index >= self.index => {
                self.committed = self.committed.or(self.held.get(&server).copied());
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// Takes in the core of a server after a step.
    pub(super) fn see_core(&mut self, node: &Node) -> Vec<Event> {
        let mut term = node.term_at(self.index);
        if node.commit_index() >= self.index {
            self.committed = self.committed.or(term);
            // If no recording shows what a snapshot stands for, nothing is known to have changed.
            term = term.or(self.committed).or(self.held.get(&node.id()).copied());
        }
        self.set(node.id(), term)
    }

    /// Forgets the entry of a server that has ended: what a crash loses is not overwritten.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.held.remove(&server);
    }

    /// Returns the term at the index, in a log that has a snapshot before `first`.
    fn term_among(&self, first: Index, entries: &[EntryDigest]) -> Option<Term> {
        let Some(place) = self.index.0.checked_sub(first.0) else { return self.committed };
        entries.get(usize::try_from(place).ok()?).map(|entry| entry.term)
    }

    fn set(&mut self, server: ServerId, term: Option<Term>) -> Vec<Event> {
        let old = match term {
            Some(term) => self.held.insert(server, term),
            None => self.held.remove(&server),
        };
        if old == term {
            return Vec::new();
        }
        let committed = old == self.committed;
        let [old, new] = [old, term].map(|term| Some(Position::new(term?, self.index)));
        let lost = old.map(|entry| Event::Overwritten { server, entry, by: new, committed });
        lost.into_iter().chain(new.map(|entry| Event::Stored { server, entry })).collect()
    }
}
