//! Checksums of the state, which servers compare to verify that they agree. They are fast, and
//! detect accidental differences. They do not protect against an adversary, which is what content
//! hashes are for.

use xxhash_rust::xxh3::xxh3_64;

/// Returns the checksum of bytes.
pub fn of(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

/// Returns the checksum of numbers, in this order.
pub fn of_words(words: &[u64]) -> u64 {
    with_words(0, words)
}

/// Continues a checksum with more numbers.
pub(crate) fn with_words(checksum: u64, words: &[u64]) -> u64 {
    words.iter().fold(checksum, |checksum, &word| mix(checksum, word))
}

/// Continues a checksum with one more number. The checksum and the number are multiplied to 128
/// bits, and the halves of the product are combined with XOR.
pub fn mix(checksum: u64, word: u64) -> u64 {
    /// Digits of pi; any odd numbers without a pattern would do.
    const PI: [u64; 2] = [0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7345];
    let product = u128::from(checksum ^ PI[0]) * u128::from(word ^ PI[1]);
    (product as u64 ^ (product >> 64) as u64).wrapping_add(PI[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_number_of_words_matter() {
        let sums = [of_words(&[]), of_words(&[0]), of_words(&[0, 0]), of_words(&[0, 1])];
        let more = [of_words(&[1, 0]), of_words(&[1]), of(b""), of(b"\0")];
        let mut all = [sums, more].concat();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 8);
    }
}
