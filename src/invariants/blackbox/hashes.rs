//! The Raft core does not know the payloads of its entries. But the *monitor*, which checks Raft's
//! safety invariants during a replay, has to tell entries apart. So the black box keeps a hash of
//! each payload beside the core's log.

use std::collections::VecDeque;

use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Node};
use serde::{Deserialize, Serialize};

/// A hash for every entry of a log: 4 bytes each.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Hashes {
    /// The index before the first entry.
    base: Index,
    hashes: VecDeque<u32>,
}

impl Hashes {
    pub(super) fn new(base: Index, hashes: impl Iterator<Item = u32>) -> Self {
        Self { base, hashes: hashes.collect() }
    }

    /// Replaces the hashes of all entries from the index `first` on.
    pub(super) fn replace(&mut self, first: Index, hashes: &[u32]) {
        self.hashes.truncate((first.previous() - self.base) as usize);
        for hash in hashes {
            self.hashes.push_back(*hash);
        }
    }

    /// Drops the hashes of entries that are no longer in the log of the Raft core `node`.
    pub(super) fn follow(&mut self, node: &Node) {
        let base = node.log_base().index;
        let last = node.last_log().index;

        // Drop the entries that were compacted at the front of the log.
        if base > self.base {
            let compacted = (base - self.base) as usize;
            self.hashes.drain(..compacted.min(self.hashes.len()));
            self.base = base;
        }

        // Drop the entries after the end of the log, which an installed snapshot may have
        // discarded.
        self.hashes.truncate((last - self.base) as usize);
    }

    /// Returns whether the hashes cover exactly the entries of the node's log.
    pub(super) fn fit(&self, node: &Node) -> bool {
        let base = node.log_base().index;
        let last = node.last_log().index;
        self.base == base && self.hashes.len() as u64 == last - base
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.hashes.iter().copied()
    }

    /// Returns the hash of the entry at `index`, or `None` if the log does not have that entry.
    pub(super) fn at(&self, index: Index) -> Option<u32> {
        let first = self.base.0.checked_add(1)?;
        let offset = index.0.checked_sub(first)?;
        self.hashes.get(usize::try_from(offset).ok()?).copied()
    }

    /// Returns the index of the first entry whose hash differs in `other`. It assumes that both
    /// have the same base, and compares only the entries that both have.
    pub(super) fn difference(&self, other: &Self) -> Option<Index> {
        let mut pairs = (self.base.0 + 1..).zip(self.hashes.iter().zip(&other.hashes));
        pairs.find(|(_, (ours, theirs))| ours != theirs).map(|(index, _)| Index(index))
    }
}
