//! To simulate a custom state machine, the user supplies functions that generate random commands
//! and queries. These functions get their random values from [`Random`], which depends only on the
//! seed of the world, so that every failure can be repeated.

use std::convert::Infallible;

use rand::distr::uniform::{SampleRange, SampleUniform};
use rand::{RngExt, TryRng};
use rand_chacha::ChaCha8Rng;

use crate::sim::random::SimRng;

/// Random numbers that depend on the seed of a world alone.
///
/// The methods `range`, `choose` and `chance` work without importing a trait. For anything else,
/// the type also implements `Rng` of `rand` 0.10.
///
/// ```
/// let mut rng = jangada_lab::Random::new(7);
/// let key = rng.choose(&["ada", "bob"]).to_owned();
/// let value = rng.chance(0.9).then(|| rng.range(1..=100));
/// assert!(key.len() == 3 && value != Some(0));
/// ```
#[derive(Debug)]
pub struct Random(ChaCha8Rng);

impl Random {
    /// Creates a generator from this seed.
    pub fn new(seed: u64) -> Self {
        Self(SimRng::for_generators(seed))
    }

    /// Returns a number in a range, such as `0..10`, `1..=6` or `0.0..1.0`.
    ///
    /// # Panics
    /// If the range is empty.
    #[track_caller]
    pub fn range<T: SampleUniform>(&mut self, range: impl SampleRange<T>) -> T {
        assert!(!range.is_empty(), "cannot generate a number from an empty range");
        self.0.random_range(range)
    }

    /// Returns a clone of a random item of `among`.
    ///
    /// # Panics
    /// If `among` is empty.
    #[track_caller]
    pub fn choose<T: Clone>(&mut self, among: &[T]) -> T {
        assert!(!among.is_empty(), "cannot choose from an empty list");
        among[self.range(0..among.len())].clone()
    }

    /// Returns `true` with this probability.
    ///
    /// # Panics
    /// If `probability` is not between 0 and 1, inclusive.
    #[track_caller]
    pub fn chance(&mut self, probability: f64) -> bool {
        assert!(
            (0.0..=1.0).contains(&probability),
            "a probability must be from 0 to 1, not {probability}"
        );
        self.0.random_bool(probability)
    }
}

impl TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.0.try_next_u32()
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        self.0.try_next_u64()
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.try_fill_bytes(bytes)
    }
}
