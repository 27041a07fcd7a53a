//! Reconstructs a chunk in a pack of which a single byte has changed.
//!
//! This matters for the blocks of a snapshot. One block describes many files and holds the small
//! ones, and a server cannot start without it. A single server may have no other copy.
//!
//! A CRC is linear: the difference between the stored and the computed checksum of a record depends
//! only on the error, and on its distance from the end. So running the CRC backwards from that
//! difference arrives at the error. The hash of the chunk then confirms the result, so a larger
//! error is never mistaken for a small one.

use bytes::Bytes;
use jangada_raft::ChunkId;

use super::{CHUNK_HEAD, Packs};
use crate::FileId;
use crate::disk::DiskFiles;
use crate::lists::{is_list, matches_id};
use crate::segments::record::{self, CrcSeed};

/// The polynomial of CRC-32 (IEEE), with its bits in reverse order.
const POLYNOMIAL: u32 = 0xedb8_8320;

impl Packs {
    /// Returns the bytes of a chunk whose record in a pack has one wrong byte.
    pub(in crate::segments) fn reconstruct(
        &self,
        disk: &impl DiskFiles,
        id: &ChunkId,
    ) -> Option<Bytes> {
        let place = self.chunks.place(id)?;
        if is_list(id) || matches!(place.pack, FileId::Log(_)) {
            return None;
        }

        let at = place.record_at();
        let stored = disk.read_range(place.pack, at, place.record_bytes() as usize).ok()?;
        let crc_seed = CrcSeed::new(&self.identity, place.pack).at_offset(at);
        let difference = record::checksum_difference(&stored, crc_seed)?;

        single_byte_errors(stored.len(), difference).find_map(|(offset, error)| {
            let mut chunk = stored.get(CHUNK_HEAD..CHUNK_HEAD + place.length)?.to_vec();
            *chunk.get_mut(offset.checked_sub(CHUNK_HEAD)?)? ^= error;
            matches_id(id, &chunk).then(|| chunk.into())
        })
    }
}

/// Returns each change of one byte that makes the CRC of `length` bytes differ by `difference`, as
/// the offset of that byte and its flipped bits.
fn single_byte_errors(length: usize, mut difference: u32) -> impl Iterator<Item = (usize, u8)> {
    (0..length).rev().filter_map(move |offset| {
        for _ in 0..u8::BITS {
            difference = step_back(difference);
        }
        let error = u8::try_from(difference).ok().filter(|error| *error != 0)?;
        Some((offset, error))
    })
}

/// Undoes the step of a CRC for one bit.
fn step_back(crc: u32) -> u32 {
    if crc >> 31 == 1 { (crc ^ POLYNOMIAL) << 1 | 1 } else { crc << 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_of_one_byte_is_located() {
        let intact: Vec<u8> = (0..40).collect();
        for offset in 0..intact.len() {
            for error in 1..=u8::MAX {
                let mut changed = intact.clone();
                changed[offset] ^= error;
                let difference = crc32fast::hash(&intact) ^ crc32fast::hash(&changed);
                let found: Vec<_> = single_byte_errors(intact.len(), difference).collect();
                assert_eq!(found, [(offset, error)]);
            }
        }
    }
}
