//! An [`Interner`] stores each distinct value once and gives it a four-byte number. The explorer
//! (the model checker) keeps millions of states in memory, and makes them small by storing these
//! numbers instead of the values.
//!
//! Numbers count up from 0 in insertion order, so the explorer's results do not depend on hash
//! values.

use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::Index;

use indexmap::IndexSet;

/// Stores each distinct value once, under a number.
pub(crate) struct Interner<T>(IndexSet<T, BuildHasherDefault<FastHasher>>);

impl<T: Hash + Eq> Interner<T> {
    pub(crate) fn new() -> Self {
        Self(IndexSet::default())
    }

    /// Stores the value unless it is already present. Returns the value's number, and whether this
    /// call added the value.
    pub(crate) fn insert(&mut self, value: T) -> (u32, bool) {
        let (index, is_new) = self.0.insert_full(value);
        let number = u32::try_from(index)
            .expect("invariant: the bound of states keeps every table below 2^32");
        (number, is_new)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

impl<T> Index<u32> for Interner<T> {
    type Output = T;

    fn index(&self, number: u32) -> &T {
        &self.0[number as usize]
    }
}

/// A hasher that is much faster for small values than the standard one, because it does not resist
/// deliberate collisions.
#[derive(Default)]
struct FastHasher(u64);

impl Hasher for FastHasher {
    fn write(&mut self, bytes: &[u8]) {
        // The multiplier must be odd and have irregular bits. These are the fractional digits of
        // the golden ratio.
        const KEY: u128 = 0x9e37_79b9_7f4a_7c15;

        // Mix in eight bytes at a time: multiply, and fold the two halves of the product together.
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            let product = u128::from(self.0 ^ u64::from_le_bytes(word)) * KEY;
            self.0 = (product >> 64) as u64 ^ product as u64;
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
