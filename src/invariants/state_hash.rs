//! The monitor checks that the same entries lead to the same responses and the same state on all
//! servers (section 2 of the Raft paper: replicated state machines are deterministic).
//!
//! The first server to apply an index sets the expected result, and all other servers must match
//! it. Responses are compared by a *rolling hash*, which covers the response to an entry and all
//! earlier responses. States are compared by the *digests* that servers report at some indices.

use std::collections::BTreeMap;

use jangada_raft::{Index, ServerId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::violation::{Check, Property};

/// The results of the first server to reach each index: a rolling hash of all responses (8 bytes
/// per index), and the digests of some states.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct StateHash {
    /// The expected rolling hash after each index, from index 1 on.
    answers: Vec<u64>,
    /// The expected digest of the state after an index.
    digests: BTreeMap<Index, [u8; 32]>,
    /// The rolling hash of each server, after the last entry that it has applied.
    rolling: BTreeMap<ServerId, u64>,
}

/// The maximum number of digests; the oldest are dropped first.
const DIGESTS: usize = 1024;

impl StateHash {
    /// Sets the rolling hash of a server that starts from the state after `index`, which is 0 for
    /// an empty state.
    pub(super) fn begins(&mut self, server: ServerId, index: Index) {
        let rolling = match index.0.checked_sub(1) {
            Some(place) => self.answers.get(place as usize).copied().unwrap_or_default(),
            None => 0,
        };
        self.rolling.insert(server, rolling);
    }

    /// Checks a server that restores a snapshot of the state after `index`. Some server must have
    /// applied that index before. `digest` is the hash of the restored state, if it is known.
    pub(super) fn restored(
        &mut self,
        server: ServerId,
        index: Index,
        digest: Option<[u8; 32]>,
    ) -> Check {
        let reached = self.answers.len() as u64;
        Property::StateHash.holds(index.0 <= reached, || {
            format!(
                "{server} restores the state after {index}, but nobody has applied more than \
                 {reached}"
            )
        })?;
        self.begins(server, index);
        match digest {
            Some(digest) => self.digest(server, index, digest),
            None => Ok(()),
        }
    }

    /// Fills in placeholders for the responses up to `index` that were not observed, on the
    /// assumption that all servers gave the same responses.
    pub(super) fn assume(&mut self, index: Index) {
        let mut rolling = self.answers.last().copied().unwrap_or_default();
        while (self.answers.len() as u64) < index.0 {
            rolling = xxh3_64_with_seed(&[], rolling);
            self.answers.push(rolling);
        }
    }

    /// Checks a server's response to the entry at `index`, which must be its next entry to apply.
    pub(super) fn applied(&mut self, server: ServerId, index: Index, answer: &[u8]) -> Check {
        let rolling = self.rolling.entry(server).or_default();
        *rolling = xxh3_64_with_seed(answer, *rolling);
        match self.answers.get(index.previous().0 as usize) {
            Some(expected) => Property::StateHash.holds(expected == rolling, || {
                format!("{server} answers {index} otherwise than the first server did")
            }),
            None => {
                // This server is the first to apply the entry.
                self.answers.push(*rolling);
                Ok(())
            }
        }
    }

    /// Checks the digest of a server's state after the entry at `index`.
    pub(super) fn digest(&mut self, server: ServerId, index: Index, digest: [u8; 32]) -> Check {
        let expected = *self.digests.entry(index).or_insert(digest);
        if self.digests.len() > DIGESTS {
            self.digests.pop_first();
        }
        Property::StateHash.holds(expected == digest, || {
            format!("{server} has another state at {index} than the first server had there")
        })
    }
}
