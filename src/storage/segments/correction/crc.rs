//! These functions run a CRC backwards, to locate the error in a corrupted record.
//!
//! Here, the *difference* is the XOR of the stored and the computed checksum, and the *error* is
//! the set of bits that have flipped. A CRC is linear, so the difference does not depend on the
//! data. It depends only on the error, and on how many bytes follow the error.
//!
//! A CRC takes one step for each byte, and a step can be undone. Suppose that the bits `0x04` have
//! flipped in the third byte from the end. The difference is then the value `0x04` after three
//! steps, and undoing three steps yields `0x04` again. So the search undoes one step at a time.
//! Whenever the result fits into one byte, it is a possible error, and the number of undone steps
//! gives its position.

/// The polynomial of CRC-32 (IEEE), with its bits in reverse order.
const POLYNOMIAL: u32 = 0xedb8_8320;

/// Returns each change of one byte that makes the CRC of `length` bytes differ by `difference`, as
/// the offset of that byte and its flipped bits.
pub(super) fn single_byte_errors(
    length: usize,
    mut difference: u32,
) -> impl Iterator<Item = (usize, u8)> {
    (0..length).rev().filter_map(move |offset| {
        difference = undo_byte(difference);
        // The error may be in this byte if, at this point, the difference fits into one byte.
        let error = u8::try_from(difference).ok().filter(|error| *error != 0)?;
        Some((offset, error))
    })
}

/// Returns the bits that must be flipped in the initial value of a CRC, so that its result for
/// `length` bytes changes by `difference`.
pub(in crate::segments) fn initial_difference(length: usize, difference: u32) -> u32 {
    (0..length).fold(difference, |difference, _| undo_byte(difference))
}

/// Undoes the steps of a CRC for one byte.
fn undo_byte(mut crc: u32) -> u32 {
    for _ in 0..u8::BITS {
        // A forward step shifts right, and XORs the polynomial if it shifted out a 1. Only that XOR
        // can set the top bit, so the top bit says which case to undo.
        crc = if crc >> 31 == 1 { (crc ^ POLYNOMIAL) << 1 | 1 } else { crc << 1 };
    }
    crc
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
