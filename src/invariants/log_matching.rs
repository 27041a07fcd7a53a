//! *Log Matching* (figure 3 of the Raft paper) says that if two logs contain an entry with the same
//! index and term, then the logs are identical in all entries up through the given index (section
//! 5.3).
//!
//! The monitor represents an entry by a `Link`: its term, and a *chained hash* that covers the
//! entry and all entries before it. So the property holds if all entries with the same index and
//! term have the same chained hash.

use jangada_raft::{Index, Term};
use smallvec::{SmallVec, smallvec};

use super::server::Server;
use super::violation::{Check, Property};
use crate::entry_link::Link;

/// All entries that have ever been in a log. Most indexes take 24 bytes; those with entries of
/// several terms take more.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LogMatching {
    /// For each index from 1, the first entry that was seen there in each term.
    seen: Vec<SmallVec<[Link; 1]>>,
}

/// Checks that a server that is about to replace its log from `first` on leaves no gap in the log.
pub(super) fn replaced(server: &Server, first: Index) -> Check {
    let id = server.id;
    let last = server.last();
    Property::LogMatching.holds(Index(1) <= first && first <= last.next(), || {
        format!("{id} writes entries from {first} on and leaves a gap behind {last}")
    })
}

impl LogMatching {
    /// Checks the entries that a server has written, from `first` to the end of its log. Their
    /// terms must not decrease, and each entry must match the first one seen with its index and
    /// term.
    pub(super) fn written(&mut self, server: &Server, first: Index) -> Check {
        let mut previous_term = server.link(first.previous()).map_or(Term(0), |link| link.term);
        for index in (first.0..=server.last().0).map(Index) {
            let Some(link) = server.link(index) else { break };
            let id = server.id;
            let term = link.term;
            Property::LogMatching.holds(term >= previous_term, || {
                format!(
                    "{id} has an entry of term {term} at {index}, behind one of term \
                     {previous_term}"
                )
            })?;
            previous_term = term;

            Property::LogMatching.holds(self.record_and_compare(index, link), || {
                format!(
                    "{id} has another entry {index} of term {term}, or others before it, than \
                     the first log that had it"
                )
            })?;
        }
        Ok(())
    }

    /// Forgets the entries after `index`. The monitor calls this when the only voter of a cluster
    /// restarts. That server may lead the same term again, and write new entries in place of those
    /// that its crash undid. No other server can have received the undone entries.
    pub(super) fn forget_after(&mut self, index: Index) {
        self.seen.truncate(index.0 as usize);
    }

    /// Records the entry if it is the first with its index and term. Returns whether it agrees with
    /// that first entry in its chained hash, and thus in all entries up to there.
    fn record_and_compare(&mut self, index: Index, link: Link) -> bool {
        let place = index.previous().0 as usize;
        if place == self.seen.len() {
            self.seen.push(smallvec![link]);
            return true;
        }
        if place > self.seen.len() {
            // `forget_after` has dropped indices before this one, although another log still has
            // entries there. Leave those indices empty.
            self.seen.resize(place + 1, SmallVec::new());
        }
        let seen = &mut self.seen[place];
        match seen.iter().find(|other| other.term == link.term) {
            Some(other) => other.chain == link.chain,
            None => {
                seen.push(link);
                true
            }
        }
    }
}
