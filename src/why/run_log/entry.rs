//! A trace does not show the contents of the servers' logs. So, to explain an overwritten entry,
//! [`EntryWatch`] follows one *watched index* in all logs, and turns each change at that index into
//! a `Stored` or `Overwritten` event.
//!
//! The changes come from one of two sources: the *facts* that a sandbox's servers report to the
//! invariant monitor, or the state of a replayed Raft core.

use std::collections::BTreeMap;

use jangada_invariants::internal::{EntryDigest, Fact};
use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Node, Position, ServerId, Term};

use super::Event;

/// Turns the changes at one index into events.
pub(super) struct EntryWatch {
    index: Index,
    /// For each running server that has an entry at the index, the term of that entry.
    terms: BTreeMap<ServerId, Term>,
    /// The term of the committed entry at the index, once it is known. Snapshots contain only
    /// committed entries, so a server whose snapshot covers the index counts as having this entry.
    committed: Option<Term>,
}

impl EntryWatch {
    pub(super) fn new(index: Index) -> Self {
        Self { index, terms: BTreeMap::new(), committed: None }
    }

    /// Processes a fact from a sandbox's server, and returns the resulting events.
    pub(super) fn see_fact(&mut self, fact: &Fact<'_>) -> Vec<Event> {
        match *fact {
            // `disk.base` is the position just before the first entry of `disk.log`.
            Fact::Started { server, disk } => {
                self.set(server, self.term_among(disk.base.index.next(), disk.log))
            }
            // A write replaces the log from `first` on, so a later `first` leaves the index alone.
            Fact::WroteEntries { server, first, entries, .. } if first <= self.index => {
                self.set(server, self.term_among(first, entries))
            }
            Fact::WroteSnapshot { server, last_included, .. } => {
                self.set(server, self.term_among(last_included.index.next(), &[]))
            }
            // The first server that commits the index reveals which entry is committed there.
            Fact::Committed { server, index } if index >= self.index => {
                self.committed = self.committed.or(self.terms.get(&server).copied());
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// Processes the state of a replayed Raft core after a step, and returns the resulting events.
    pub(super) fn see_core(&mut self, node: &Node) -> Vec<Event> {
        let mut term = node.term_at(self.index);
        if node.commit_index() >= self.index {
            self.committed = self.committed.or(term);
            // `term` is `None` if the entry has been compacted into a snapshot. Then use the term
            // of the committed entry. If that is unknown too, assume that the entry has not
            // changed.
            term = term.or(self.committed).or(self.terms.get(&node.id()).copied());
        }
        self.set(node.id(), term)
    }

    /// Forgets the entry of a server that has ended. An entry that is lost in a crash does not
    /// count as overwritten.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.terms.remove(&server);
    }

    /// Returns the term at the watched index, in a log whose `entries` begin at the index `first`.
    /// An index before `first` is covered by a snapshot, and so has the committed entry's term.
    /// Returns `None` if the log ends before the watched index, or if the term is unknown.
    fn term_among(&self, first: Index, entries: &[EntryDigest]) -> Option<Term> {
        let Some(offset) = self.index.0.checked_sub(first.0) else { return self.committed };
        entries.get(usize::try_from(offset).ok()?).map(|entry| entry.term)
    }

    /// Records that `server` now has an entry of `term` at the index, or none. Returns the events
    /// for that change.
    fn set(&mut self, server: ServerId, term: Option<Term>) -> Vec<Event> {
        let old = match term {
            Some(term) => self.terms.insert(server, term),
            None => self.terms.remove(&server),
        };
        if old == term {
            return Vec::new();
        }

        let mut events = Vec::new();
        let new = term.map(|term| Position::new(term, self.index));
        if let Some(old_term) = old {
            let entry = Position::new(old_term, self.index);
            let committed = old == self.committed;
            events.push(Event::Overwritten { server, entry, by: new, committed });
        }
        if let Some(entry) = new {
            events.push(Event::Stored { server, entry });
        }
        events
    }
}
