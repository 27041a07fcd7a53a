//! Lets a snapshot reuse unchanged parts of the previous snapshot.
//!
//! A snapshot is a tree, whose inner nodes are lists that refer to other chunks. A [`Subtree`]
//! identifies one node of that tree, and so a sequence of chunks. The live store keeps the
//! `Subtree` beside the data that it describes. While that data is unchanged, the next snapshot can
//! refer to it without visiting it.
//!
//! A snapshot also ends with a checksum over the hashes of all its pieces. `PieceHashes` makes it
//! possible to compute that checksum without visiting the pieces of a reused subtree.

use crate::protocol::metadata::ContentHash;

/// A reference to consecutive chunks of a snapshot, which the next snapshot can reuse.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subtree {
    /// The ID of the list of these chunks, or of the chunk itself if there is only one.
    pub(crate) id: ContentHash,
    /// The checksum of the pieces among these chunks.
    pub(crate) pieces: PieceHashes,
}

/// The checksum of the hashes of consecutive pieces.
///
/// From snapshot format 5 on, it is a polynomial in `BASE`. For example, three pieces whose hashes
/// have the checksums `a`, `b` and `c` give `a * BASE^2 + b * BASE + c`, modulo 2^64. The checksums
/// of two sequences can therefore be combined without visiting their pieces.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PieceHashes {
    pub(crate) checksum: u64,
    /// The number of pieces, modulo 2^32. No subtree has that many.
    pub(crate) count: u32,
}

impl PieceHashes {
    const BASE: u64 = 0x9e37_79b9_7f4a_7c15;

    /// Appends the pieces of `more`.
    pub(crate) fn extend(&mut self, more: Self) {
        self.checksum = self.shifted(more.count).wrapping_add(more.checksum);
        self.count = self.count.wrapping_add(more.count);
    }

    /// Given an earlier value `before` of this checksum, returns the checksum of only the pieces
    /// that were appended since then.
    pub(crate) fn since(self, before: Self) -> Self {
        let count = self.count.wrapping_sub(before.count);
        Self { checksum: self.checksum.wrapping_sub(before.shifted(count)), count }
    }

    /// Returns what this checksum contributes after `count` more pieces have been appended.
    fn shifted(self, count: u32) -> u64 {
        self.checksum.wrapping_mul(Self::BASE.wrapping_pow(count))
    }
}
