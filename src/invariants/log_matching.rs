//! *Log Matching* (figure 3 of the Raft paper) says that if two logs contain an entry with the same
//! index and term, then the logs are identical in all entries up through the given index (section
//! 5.3).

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

/// Checks a server that is about to replace its log from `first` on.
pub(super) fn replaced(server: &Server, first: Index) -> Check {
    let id = server.id;
    let last = server.last();
    Property::LogMatching.holds(Index(1) <= first && first <= last.next(), || {
        format!("{id} writes entries from {first} on and leaves a gap behind {last}")
    })
}

impl LogMatching {
    /// Checks a server that has written its log from `first` on.
    pub(super) fn written(&mut self, server: &Server, first: Index) -> Check {
        let mut before = server.link(first.previous()).map_or(Term(0), |link| link.term);
        for index in (first.0..=server.last().0).map(Index) {
            let Some(link) = server.link(index) else { break };
            let id = server.id;
            let term = link.term;
            Property::LogMatching.holds(term >= before, || {
                format!("{id} has an entry of term {term} at {index}, behind one of term {before}")
            })?;
            before = term;
            Property::LogMatching.holds(self.record_and_compare(index, link), || {
                format!(
                    "{id} has another entry {index} of term {term}, or others before it, than \
                     the first log that had it"
                )
            })?;
        }
        Ok(())
    }

    /// Forgets the entries after this index, which no other server can have received.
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
            // The entries before this one were forgotten, but are still in another log.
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
