//! The random numbers from which a simulated world is generated.
//!
//! A ChaCha generator has many independent *streams* for one seed. Each purpose uses its own
//! stream, so that taking more numbers for one purpose does not change those of another.

use std::time::Duration;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// The random numbers of one seed.
pub(super) struct SimRng(ChaCha8Rng);

pub(super) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

impl SimRng {
    /// Returns the main stream, from which a world's cluster, clients and faults are generated.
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

    /// Returns an independent stream for the replacements of disks that follow a world's faults.
    pub(super) fn for_disks(seed: u64) -> Self {
        Self::of_stream(seed, u64::MAX - 3)
    }

    /// Returns one stream of a seed's random numbers. Callers count `stream` down from `u64::MAX`,
    /// because the sandbox that runs the world uses the low stream numbers of the same seed.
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

    /// Returns a duration from `min` to `max` milliseconds, both ends included.
    pub(super) fn millis(&mut self, min: u64, max: u64) -> Duration {
        ms(self.within(min, max))
    }

    /// Returns a duration from a tenth of the mean to twice the mean, in whole milliseconds.
    pub(super) fn duration_around(&mut self, mean: Duration) -> Duration {
        let mean = mean.as_millis() as u64;
        self.millis((mean / 10).max(1), 2 * mean)
    }

    /// Returns a random item of `among`, which must not be empty.
    pub(super) fn choose<'a, T>(&mut self, among: &'a [T]) -> &'a T {
        &among[self.below(among.len() as u64) as usize]
    }
}
