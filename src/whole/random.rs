//! Every random value of a simulated run comes from an [`Rng`] that is derived from the seed. Each
//! step of the run's plan, each process and each drive has its own generator. So when a failing
//! plan is shrunk by leaving out a step, the other steps change as little as possible.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use rand::{Rng as _, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

#[derive(Debug)]
pub(crate) struct Rng(ChaCha8Rng);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    /// Returns a random `u64`, for example as the seed of another generator.
    pub(crate) fn seed(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns an independent generator, seeded from this one.
    pub(crate) fn fork(&mut self) -> Self {
        Self::new(self.seed())
    }

    pub(crate) fn range(&mut self, range: Range<u64>) -> u64 {
        self.0.random_range(range)
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.range(0..end)
    }

    pub(crate) fn chance(&mut self, probability: f64) -> bool {
        self.0.random_bool(probability)
    }

    pub(crate) fn pick<'a, T>(&mut self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len() as u64) as usize]
    }

    pub(crate) fn millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.range(range))
    }

    pub(crate) fn uuid(&mut self) -> Uuid {
        uuid::Builder::from_random_bytes(self.0.random()).into_uuid()
    }

    pub(crate) fn bytes(&mut self, length: usize) -> Bytes {
        let mut bytes = vec![0; length];
        blake3::Hasher::new().update(&self.seed().to_le_bytes()).finalize_xof().fill(&mut bytes);
        bytes.into()
    }
}

/// Draws how long a fault lasts. The three upper bounds, in milliseconds, give a mix of faults that
/// are shorter than an election timeout, longer than that, and longer than a request's timeout.
pub(crate) fn duration(rng: &mut Rng) -> Duration {
    let longest = *rng.pick(&[300, 2000, 2000, 9000]);
    rng.millis(10..longest)
}
