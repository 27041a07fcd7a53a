//! The random numbers from which a simulated world is generated.

use std::time::Duration;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// The random numbers of one seed.
pub(super) struct SimRng(ChaCha8Rng);

pub(super) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

impl SimRng {
    pub(super) fn new(seed: u64) -> Self {
        Self::of_stream(seed, u64::MAX)
    }

    /// Returns an independent stream for additional clients, so that adding them does not change a
    /// world's faults.
    pub(super) fn for_extra_clients(seed: u64) -> Self {
        Self::of_stream(seed, u64::MAX - 1)
    }

    /// Returns an independent stream for the command generators of a custom state machine.
    pub(super) fn for_generators(seed: u64) -> ChaCha8Rng {
        Self::of_stream(seed, u64::MAX - 2).0
    }

    /// Returns one stream of a seed's random numbers. Use the highest streams, because the sandbox
    /// uses the lower ones.
    fn of_stream(seed: u64, stream: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(stream);
        Self(rng)
    }

    /// Returns a number below `limit`.
    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.0.next_u64() % limit
    }

    /// Returns a number in this range, both ends included.
    pub(super) fn within(&mut self, min: u64, max: u64) -> u64 {
        min + self.below(max - min + 1)
    }

    pub(super) fn millis(&mut self, min: u64, max: u64) -> Duration {
        ms(self.within(min, max))
    }

    /// Returns a duration from a tenth of the mean to twice the mean, in whole milliseconds.
    pub(super) fn duration_around(&mut self, mean: Duration) -> Duration {
        let mean = mean.as_millis() as u64;
        self.millis((mean / 10).max(1), 2 * mean)
    }

    pub(super) fn choose<'a, T>(&mut self, among: &'a [T]) -> &'a T {
        &among[self.below(among.len() as u64) as usize]
    }
}
