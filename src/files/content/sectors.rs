//! Lets a range of a large piece be read and verified without the rest of it.
//!
//! A snapshot has one checksum for a whole piece, so the first read of a range must read the whole
//! piece. That read records a checksum for each 32 KiB *sector* of the piece here. Later reads
//! fetch and verify only the sectors that they need.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use super::checksum;
use crate::protocol::metadata::ContentHash;

const SECTOR_BYTES: usize = 32 << 10;
/// The maximum number of pieces whose checksums are kept: about 6 MiB of memory for 16 GiB of
/// content.
const MAX_PIECES: usize = 16_384;

/// The checksums of the sectors of large pieces.
#[derive(Default)]
pub(super) struct Sectors {
    checksums: BTreeMap<ContentHash, Box<[u64]>>,
    /// The keys of `checksums`, oldest first, for eviction.
    order: VecDeque<ContentHash>,
}

impl Sectors {
    /// Remembers the checksums of a piece whose bytes have been verified.
    pub(super) fn learn(&mut self, id: ContentHash, bytes: &[u8]) {
        self.checksums.entry(id).or_insert_with(|| {
            self.order.push_back(id);
            bytes.chunks(SECTOR_BYTES).map(checksum::of).collect()
        });
        if self.order.len() > MAX_PIECES
            && let Some(oldest) = self.order.pop_front()
        {
            self.checksums.remove(&oldest);
        }
    }

    /// Returns the `wanted` bytes of a piece of this `length`, from the sectors that `read`
    /// fetches. Returns `None` if their checksums are unknown, or do not match.
    pub(super) fn read(
        &self,
        id: ContentHash,
        length: usize,
        wanted: &Range<usize>,
        read: impl FnOnce(Range<usize>) -> Option<Bytes>,
    ) -> Option<Bytes> {
        let sectors = wanted.start / SECTOR_BYTES..wanted.end.div_ceil(SECTOR_BYTES);
        let start = sectors.start * SECTOR_BYTES;
        let end = length.min(sectors.end * SECTOR_BYTES);

        let expected = self.checksums.get(&id)?.get(sectors)?;
        let bytes = read(start..end).filter(|bytes| bytes.len() == end - start)?;
        let is_intact = bytes.chunks(SECTOR_BYTES).map(checksum::of).eq(expected.iter().copied());
        is_intact.then(|| bytes.slice(wanted.start - start..wanted.end - start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_piece_is_forgotten_at_the_limit() {
        let id = |number: usize| ContentHash::from(blake3::hash(&number.to_le_bytes()));
        let mut sectors = Sectors::default();
        for number in (0..=MAX_PIECES).chain([MAX_PIECES]) {
            sectors.learn(id(number), b"sail");
        }
        let read = |number| sectors.read(id(number), 4, &(1..3), |_| Some("sail".into()));
        assert_eq!([read(0), read(1)], [None, Some("ai".into())]);
    }
}
