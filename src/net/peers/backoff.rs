//! [`Backoff`] spaces out the attempts to connect to a server that does not respond, with delays
//! that grow exponentially.

use std::time::Duration;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// The delay before an attempt that an event has triggered, such as an incoming connection from
/// that server. It is never 0: two servers that refuse each other would otherwise trigger each
/// other's attempts in a busy loop.
pub(super) const TRIGGERED_DELAY: Duration = Duration::from_millis(5);
/// The first delay, which doubles with each failure.
const MIN_BACKOFF: Duration = Duration::from_millis(20);

/// Exponential backoff with jitter, so that servers do not retry in lockstep.
pub(super) struct Backoff {
    max: Duration,
    /// The current backoff, before it is capped at `max` and before jitter is applied.
    next: Duration,
    rng: ChaCha8Rng,
}

impl Backoff {
    pub(super) fn new(max: Duration, seed: u64) -> Self {
        Self { max, next: MIN_BACKOFF, rng: ChaCha8Rng::seed_from_u64(seed) }
    }

    /// Starts over with the shortest delay, after a success.
    pub(super) fn reset(&mut self) {
        self.next = MIN_BACKOFF;
    }

    /// Returns the delay before the next attempt, which is random between 50 % and 100 % of the
    /// current backoff. Then it doubles the backoff.
    pub(super) fn next_delay(&mut self) -> Duration {
        let wait = self.next.min(self.max);
        self.next = wait * 2;
        let half = wait / 2;
        let nanos = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).max(1);
        half + Duration::from_nanos(self.rng.next_u64() % nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_doubles_up_to_the_limit_until_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(100), 7);
        for max in [20, 40, 80, 100, 100] {
            let wait = backoff.next_delay();
            let max = Duration::from_millis(max);
            assert!(wait >= max / 2 && wait < max, "{wait:?} of {max:?}");
        }
        backoff.reset();
        assert!(backoff.next_delay() < MIN_BACKOFF);
    }

    #[test]
    fn seeds_give_different_delays() {
        let mut waits = (0..5).map(|seed| Backoff::new(Duration::from_secs(1), seed).next_delay());
        let first = waits.next();
        assert!(waits.all(|wait| Some(wait) != first));
    }
}
