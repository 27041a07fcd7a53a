//! The table of revocations, which records the access keys and the public access that were removed.
//! Without it, a revoked access key would look like a key that the cluster has never had, and a
//! repeated restore would bring it back.

use std::collections::BTreeMap;

use super::attributes::encode;
use crate::content::checksum;
use crate::protocol::recovery::Revocation;

/// Beyond this number, the oldest revocation is forgotten, so that revoking never fails.
const MAX_REVOCATIONS: usize = 1000;

/// The revocations, each with the index of its log entry.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    indexes: BTreeMap<Revocation, u64>,
    /// The sum of the checksums of all revocations.
    checksum: u64,
}

impl Revocations {
    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&Revocation, u64)> {
        self.indexes.iter().map(|(revocation, index)| (revocation, *index))
    }

    pub(crate) fn contains(&self, revocation: &Revocation) -> bool {
        self.indexes.contains_key(revocation)
    }

    /// Adds a revocation. Adding it again changes nothing.
    pub(crate) fn insert(&mut self, revocation: Revocation, index: u64) {
        if self.contains(&revocation) {
            return;
        }
        if self.indexes.len() == MAX_REVOCATIONS
            && let Some((oldest, _)) = self.iter().min_by_key(|(_, index)| *index)
        {
            self.remove(&oldest.clone());
        }

        self.checksum = self.checksum.wrapping_add(checksum_of(&revocation, index));
        self.indexes.insert(revocation, index);
    }

    /// Forgets a revocation, because a command has granted the access again.
    pub(crate) fn remove(&mut self, revocation: &Revocation) {
        if let Some(index) = self.indexes.remove(revocation) {
            self.checksum = self.checksum.wrapping_sub(checksum_of(revocation, index));
        }
    }
}

fn checksum_of(revocation: &Revocation, index: u64) -> u64 {
    checksum::of(&encode(&(revocation, index)))
}
