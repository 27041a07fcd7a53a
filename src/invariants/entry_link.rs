//! A [`Link`] is the invariant monitor's record of one log entry. The links of a log form a hash
//! chain, so the monitor can compare two logs up to an index by comparing a single hash.

use jangada_raft::{Index, Term};

use super::fact::EntryDigest;

/// The term of a log entry, and a hash that identifies the whole log up to that entry. The default
/// value stands for index 0, before the first entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Link {
    pub(super) term: Term,
    /// The *chained hash*: a hash of this entry and of the previous link's chained hash.
    pub(super) chain: u64,
}

impl Link {
    /// Returns the link at `index` of a log that begins at index 1, or `None` if the log is too
    /// short. Returns the default link for index 0.
    pub(super) fn find(log: &[Self], index: Index) -> Option<Self> {
        match index.0.checked_sub(1) {
            None => Some(Self::default()),
            Some(place) => log.get(place as usize).copied(),
        }
    }

    /// Appends an entry to a log that begins at index 1.
    pub(super) fn push(log: &mut Vec<Self>, entry: EntryDigest) {
        let before = log.last().copied().unwrap_or_default();
        log.push(Self { term: entry.term, chain: entry.chain(before.chain) });
    }
}
