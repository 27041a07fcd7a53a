//! A *step* is one input to the Raft core, and its *effects* are the actions that the core returns.
//! The black box records only a hash of the effects of each step. A replay computes the same hash,
//! and so notices when the core behaves differently.

use std::hash::{Hash, Hasher};

use jangada_raft::Effect;

/// A fast hasher that is not cryptographic. It mixes in one 64-bit word in a few nanoseconds.
struct Fold(u64);

/// An odd number that looks random: the fractional digits of the golden ratio.
const KEY: u64 = 0x9e37_79b9_7f4a_7c15;

impl Fold {
    /// Mixes one word into the hash, by folding the two halves of a 128-bit product together.
    fn mix(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * u128::from(KEY);
        self.0 = (product >> 64) as u64 ^ (product as u64).rotate_left(23);
    }
}

impl Hasher for Fold {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for part in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..part.len()].copy_from_slice(part);
            // Mix in the length too, so that the padding differs from real zero bytes.
            self.mix(u64::from_le_bytes(word) ^ ((part.len() as u64) << 56));
        }
    }

    fn write_u8(&mut self, number: u8) {
        self.mix(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.mix(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.mix(number);
    }

    // The hash must be the same on every machine, whatever the width of its words.
    fn write_usize(&mut self, number: usize) {
        self.mix(number as u64);
    }

    fn write_isize(&mut self, number: isize) {
        self.mix(number as u64);
    }
}

/// Returns the 32-bit hash of a step's effects, which the recording stores.
pub(super) fn digest(effects: &[Effect]) -> u32 {
    let hash = fingerprint(&effects);
    (hash >> 32) as u32 ^ hash as u32
}

/// Returns a hash of anything, such as a message with its sender and its receiver.
pub(super) fn fingerprint(value: &impl Hash) -> u64 {
    let mut fold = Fold(KEY);
    value.hash(&mut fold);
    fold.finish()
}
