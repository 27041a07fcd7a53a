//! The ID under which a snapshot has stored a sequence of chunks. The live store keeps it beside
//! data that has not changed, so that the next snapshot can refer to that data without visiting it.

use crate::protocol::metadata::ContentHash;

/// Consecutive chunks of a snapshot, which the next one can name without looking at them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subtree {
    /// Their list, or the only one of them.
    pub(crate) id: ContentHash,
    pub(crate) pieces: PieceHashes,
}

/// The checksum of the hashes of consecutive pieces. From snapshot format 5 on it is a polynomial,
/// so that a snapshot can add that of many pieces at once.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PieceHashes {
    pub(crate) checksum: u64,
    /// How many they are, modulo 2^32, which no subtree reaches.
    pub(crate) count: u32,
}

impl PieceHashes {
    const BASE: u64 = 0x9e37_79b9_7f4a_7c15;

    pub(crate) fn extend(&mut self, more: Self) {
        self.checksum = self.shifted(more.count).wrapping_add(more.checksum);
        self.count = self.count.wrapping_add(more.count);
    }

    /// Returns those that were added to `before`.
    pub(crate) fn since(self, before: Self) -> Self {
        let count = self.count.wrapping_sub(before.count);
        Self { checksum: self.checksum.wrapping_sub(before.shifted(count)), count }
    }

    fn shifted(self, count: u32) -> u64 {
        self.checksum.wrapping_mul(Self::BASE.wrapping_pow(count))
    }
}
