//! This module corrects a record in which a single byte has changed. That matters most in a cluster
//! of one server, which may have no other copy of a record that it needs to start.
//!
//! The record's CRC locates the error (`crc.rs`). But a larger error can have the same CRC as a
//! single wrong byte, and the "corrected" record would then be wrong. So something other than the
//! CRC must confirm the result:
//!
//! | record | what confirms a correction |
//! |---|---|
//! | a chunk or a list | its ID, which is its hash |
//! | entries | a second checksum in the payload, which releases up to 0.1.2 did not write |
//! | any other | nothing; only a single bit of a short record is corrected |
//!
//! `disk.rs` finds the records of a disk that need a correction.

mod crc;
mod disk;

use bytes::Bytes;

use super::payload::{CHUNK_NAME, decode_chunk_id, decode_list, matches_second_checksum};
use super::record::{self, CRC_BYTES, CrcSeed, Record, RecordKind};
use crate::lists::matches_id;
pub(super) use crc::initial_difference;
pub(crate) use disk::CorrectedDisk;

/// The size of the largest record in which a flipped bit is corrected without confirmation. Such a
/// record has 2^16 bits, so a single flipped bit can explain at most 2^16 of the 2^32 possible
/// checksums. A random error is therefore mistaken for a flipped bit at most once in 65,536 times.
/// An error of two bits is never mistaken for one.
const MAX_UNCONFIRMED_BYTES: usize = 8 << 10;

/// A record in which one byte was corrected.
pub(super) struct Correction {
    /// The record, which begins at offset 0 of `bytes`.
    pub(super) record: Record,
    pub(super) bytes: Bytes,
    /// The offset of the corrected byte.
    offset: usize,
}

/// A change of one byte that may explain why a record is not valid.
#[derive(Clone, Copy)]
struct Suspect {
    offset: usize,
    flipped_bits: u8,
    /// The size that the record has once the change is undone.
    record_size: usize,
}

/// Corrects the record at the beginning of `stored`. Returns `None` unless changing a single byte
/// makes the record valid, and that correction can be trusted.
pub(super) fn correct(stored: &[u8], crc_seed: CrcSeed) -> Option<Correction> {
    let length = record::stated_length(stored)?;
    // If the length field is wrong, the record may seem to extend beyond `stored`. The slice is
    // then empty, and only the suspects from `wrong_lengths` are tried.
    let with_stated_length = stored.get(..record::size(length as usize)).unwrap_or_default();
    let mut suspects = suspects_by_crc(with_stated_length, crc_seed).chain(wrong_lengths(length));

    // Undo each suspected change in a copy of the record, and check the result.
    suspects.find_map(|Suspect { offset, flipped_bits, record_size }| {
        let mut bytes = stored.get(..record_size)?.to_vec();
        bytes[offset] ^= flipped_bits;

        let record = Record::read(&bytes, 0, crc_seed)?;
        let correction = Correction { record, bytes: bytes.into(), offset };
        correction.is_confirmed(flipped_bits).then_some(correction)
    })
}

/// Returns the changes of one byte that would explain a record's wrong CRC, assuming that its
/// stated length is right.
fn suspects_by_crc(record: &[u8], crc_seed: CrcSeed) -> impl Iterator<Item = Suspect> {
    let record_size = record.len();
    // The XOR of the stored and the computed CRC. A difference of 0 yields no suspects.
    let difference = record::checksum_difference(record, crc_seed).unwrap_or(0);

    // The stored CRC itself may be wrong, if the difference is confined to one of its bytes.
    let difference_bytes = difference.to_le_bytes().into_iter().enumerate();
    let in_crc = difference_bytes
        .filter(move |(offset, bits)| u32::from(*bits) << (8 * offset) == difference);

    // Or one of the bytes that the CRC covers may be wrong.
    let in_rest = crc::single_byte_errors(record_size.saturating_sub(CRC_BYTES), difference)
        .map(|(offset, bits)| (CRC_BYTES + offset, bits));

    let errors = in_crc.chain(in_rest).filter(|(_, bits)| *bits != 0);
    errors.map(move |(offset, flipped_bits)| Suspect { offset, flipped_bits, record_size })
}

/// Returns one suspect for each bit of a record's length field, which follows its CRC. The CRC
/// cannot locate a flip there, because the flip changes which bytes the CRC covers.
fn wrong_lengths(length: u32) -> impl Iterator<Item = Suspect> {
    (0..u32::BITS).map(move |bit| Suspect {
        offset: CRC_BYTES + bit as usize / 8,
        flipped_bits: 1 << (bit % 8),
        record_size: record::size((length ^ 1 << bit) as usize),
    })
}

impl Correction {
    /// Returns the chunk in the corrected record, or `None` if the record is of another kind.
    pub(super) fn chunk(&self) -> Option<Bytes> {
        let payload = self.record.payload(&self.bytes);
        if self.record.kind != RecordKind::Chunk {
            return None;
        }
        // The payload is the chunk's ID, of `CHUNK_NAME` bytes, followed by the chunk.
        let chunk = payload.get(CHUNK_NAME..)?;
        Some(self.bytes.slice_ref(chunk))
    }

    /// Returns whether the correction can be trusted. A chunk or a list must match its hash, and
    /// entries must match their second checksum. A record that has neither is trusted only if it is
    /// short and a single bit was flipped.
    fn is_confirmed(&self, flipped_bits: u8) -> bool {
        let Self { record, bytes, .. } = self;
        let id = decode_chunk_id(record, bytes);
        let is_one_bit_of_short_record =
            flipped_bits.count_ones() == 1 && bytes.len() <= MAX_UNCONFIRMED_BYTES;

        match record.kind {
            RecordKind::Chunk => match (id, self.chunk()) {
                (Some(id), Some(chunk)) => matches_id(&id, &chunk),
                _ => false,
            },
            RecordKind::List => {
                // `decode_list` also checks the list against its ID.
                id.is_some_and(|id| decode_list(&id, record.payload(bytes)).is_some())
            }
            RecordKind::Entries => {
                matches_second_checksum(record, bytes).unwrap_or(is_one_bit_of_short_record)
            }
            _ => is_one_bit_of_short_record,
        }
    }
}
