//! In a sandbox, each directed link between two servers has a [`LinkRule`]. The rule decides at
//! random whether a message is delayed, lost, duplicated or reordered.

use std::time::Duration;

use easy_ext::ext;
use jangada_raft::RandomSource;

/// The rule of one directed link. The default delivers every message at once.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct LinkRule {
    /// Whether the link drops every message.
    pub cut: bool,
    /// The fixed delay of every message.
    pub latency: Duration,
    /// The maximum of a random extra delay for each message. Jitter does not reorder messages.
    pub jitter: Duration,
    /// The probability that a message is lost.
    pub loss: f64,
    /// The probability that a message arrives twice.
    pub duplicate: f64,
    /// The probability that a message is held back, so that later ones may overtake it.
    pub reorder: f64,
}

/// What happens to one message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkOutcome {
    /// The message is lost, for this reason.
    Dropped(&'static str),
    /// The message arrives.
    Delivered {
        /// How long the message takes.
        delay: Duration,
        /// Whether later messages may overtake this message.
        reordered: bool,
        /// How long a second copy takes, if there is one.
        duplicate: Option<Duration>,
    },
}

/// The most that a reordered message or a second copy is delayed beyond the link's latency.
const MAX_EXTRA_DELAY: Duration = Duration::from_millis(100);

/// The methods of [`LinkRule`] that only the other crates of the workspace may use.
#[ext(LinkRuleExt)]
pub impl LinkRule {
    /// Returns whether the link delivers every message at once.
    fn is_clear(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the longest possible delay of a message.
    fn max_delay(&self) -> Duration {
        let extra_delay = if self.reorder > 0.0 || self.duplicate > 0.0 {
            MAX_EXTRA_DELAY
        } else {
            Duration::ZERO
        };
        self.latency.saturating_add(self.jitter).saturating_add(extra_delay)
    }

    /// Decides at random what happens to one message. It draws no random numbers for the faults
    /// that the rule has switched off.
    fn sample(&self, rng: &mut dyn RandomSource) -> LinkOutcome {
        if self.cut {
            return LinkOutcome::Dropped("the link is cut");
        }
        if random_bool(self.loss, rng) {
            return LinkOutcome::Dropped("lost on the way");
        }

        let base_delay = self.latency.saturating_add(random_duration(self.jitter, rng));
        let reordered = random_bool(self.reorder, rng);
        let with_extra_delay = |rng: &mut dyn RandomSource| {
            base_delay.saturating_add(random_duration(MAX_EXTRA_DELAY, rng))
        };
        let delay = if reordered { with_extra_delay(rng) } else { base_delay };

        let is_duplicated = random_bool(self.duplicate, rng);
        let duplicate = if is_duplicated { Some(with_extra_delay(rng)) } else { None };
        LinkOutcome::Delivered { delay, reordered, duplicate }
    }
}

/// Returns `true` with the given probability. Draws no random number if the probability is 0.
fn random_bool(probability: f64, rng: &mut dyn RandomSource) -> bool {
    // Compare 53 random bits with `probability * 2^53`. An `f64` holds 53 bits exactly, so the
    // result is the same on every machine.
    probability > 0.0 && ((rng.next_u64() >> 11) as f64) < probability * (1u64 << 53) as f64
}

fn random_duration(longest: Duration, rng: &mut dyn RandomSource) -> Duration {
    match u64::try_from(longest.as_nanos()) {
        Ok(0) | Err(_) => Duration::ZERO,
        Ok(nanoseconds) => Duration::from_nanos(rng.next_u64() % (nanoseconds + 1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_rate_matches_the_rule() {
        let mut next = 0u64;
        let mut rng = || {
            next = next.wrapping_add(0x9e37_79b9_7f4a_7c15);
            next
        };
        let rule = LinkRule { loss: 0.25, ..LinkRule::default() };
        let lost = (0..10_000)
            .filter(|_| matches!(rule.sample(&mut rng), LinkOutcome::Dropped(_)))
            .count();
        assert!((2_400..2_600).contains(&lost), "{lost} of 10000 were lost");
        let cut = LinkRule { cut: true, ..LinkRule::default() };
        assert_eq!(cut.sample(&mut rng), LinkOutcome::Dropped("the link is cut"));
    }

    #[test]
    fn default_rule_draws_no_random_numbers() {
        let mut rng = || -> u64 { panic!("a draw") };
        let delay = Duration::ZERO;
        let outcome = LinkRule::default().sample(&mut rng);
        assert_eq!(outcome, LinkOutcome::Delivered { delay, reordered: false, duplicate: None });
        assert!(LinkRule::default().is_clear());
    }
}
