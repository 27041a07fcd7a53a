//! A snapshot of the state machine replaces the beginning of the log (section 7). The protocol
//! knows only what a snapshot covers ([`SnapshotMeta`]), and the IDs of its chunks ([`ChunkId`]).

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Configuration, Index, Position};

/// What a snapshot covers: the state after the entry `last_included`, and the configuration at that
/// point. The state itself consists of chunks that the protocol never looks into.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot covers (`lastIncludedIndex`, `lastIncludedTerm`).
    pub last_included: Position,
    /// The latest configuration up to `last_included`. It is stored here because its entry may have
    /// been compacted.
    pub configuration: Configuration,
    /// The index of that configuration's entry; 0 for the initial configuration.
    pub configured_at: Index,
}

/// The ID of a chunk of a snapshot: the hash of its content.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ChunkId(pub [u8; 32]);

/// IDs are ordered by their bytes. For speed, the first eight bytes are compared as one number,
/// which nearly always decides: each snapshot may sort and look up hundreds of thousands of IDs.
impl Ord for ChunkId {
    fn cmp(&self, other: &Self) -> Ordering {
        let prefix = |id: &Self| id.0.first_chunk().copied().map(u64::from_be_bytes);
        prefix(self).cmp(&prefix(other)).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for ChunkId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl SnapshotMeta {
    /// Returns the metadata of the empty snapshot, at index 0, from which a new cluster with these
    /// members starts.
    pub fn founding(configuration: Configuration) -> Self {
        Self { configuration, ..Self::default() }
    }
}

/// Shows the first eight hexadecimal digits, which are enough to distinguish chunks in a trace.
impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..4].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_in_the_order_of_their_bytes() {
        let changed = |place: usize| {
            [0, 1, 128, 255].map(|byte| {
                let mut name = [1; 32];
                name[place] = byte;
                name
            })
        };
        let names = [0, 7, 8, 31].map(changed).concat();
        for one in &names {
            for other in &names {
                assert_eq!(ChunkId(*one).partial_cmp(&ChunkId(*other)), Some(one.cmp(other)));
            }
        }
    }
}
