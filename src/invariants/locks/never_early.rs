//! The monitor checks that no lock expires early. A lock must not expire before its TTL has passed
//! since its last renewal. Nor may it expire while its *guard*, the client's handle, still reports
//! that it holds the lock.
//!
//! The TTL counts from when the renewal was first applied, which is after the client sent it. It is
//! measured by an imaginary *fastest clock*. That clock runs as fast as the fastest server's clock,
//! never runs slower than true time, and follows every forward jump. It equals true time if all
//! clocks are correct, and keeps the check meaningful under every clock fault.
//!
//! The guard is checked only if, since the renewal, the fastest clock has run no more than
//! [`MAX_DRIFT`] times as fast as true time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_raft::{Index, ServerId, Time};

use super::Held;
use crate::violation::{Check, Property};

/// The highest tolerated ratio between the rate of a server's clock and that of a holder's clock.
const MAX_DRIFT: f64 = 1.1;
/// The rate of a correct clock. Rates are kept in millionths.
const NOMINAL_RATE: u64 = 1_000_000;
/// The tolerance for rounding errors, which clocks with a wrong rate make.
const ROUNDING: Duration = Duration::from_micros(1);

/// A moment in true time, and by the fastest clock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Moment {
    true_time: Time,
    fastest: Time,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct NeverEarly {
    now: Moment,
    rates: BTreeMap<ServerId, u64>,
    /// The tokens whose guards believe that they hold their locks.
    believed: BTreeSet<u64>,
    /// The tokens that expired while the clocks were within [`MAX_DRIFT`], and at which entry.
    expired: BTreeMap<u64, Index>,
}

impl NeverEarly {
    /// Advances both clocks to this true time, and returns the new moment.
    pub(super) fn advance(&mut self, true_time: Time) -> Moment {
        let rate = self.rates.values().copied().fold(NOMINAL_RATE, u64::max);
        let passed = true_time.since(self.now.true_time).as_nanos() * u128::from(rate);
        let passed = Duration::from_nanos(passed.div_ceil(NOMINAL_RATE.into()) as u64);
        self.now = Moment { true_time, fastest: self.now.fastest + passed };
        self.now
    }

    pub(super) fn set_rate(&mut self, server: ServerId, rate: f64) {
        self.rates.insert(server, (rate * NOMINAL_RATE as f64).round() as u64);
    }

    pub(super) fn jump(&mut self, by: Duration) {
        self.now.fastest = self.now.fastest + by;
    }

    /// Checks a lock that the entry at `index` has removed just now.
    pub(super) fn expired(&mut self, index: Index, held: Held) -> Check {
        let Held { token, ttl, renewed, .. } = held;
        let counted = self.now.fastest.since(renewed.fastest);
        Property::NeverEarly.holds(counted + ROUNDING >= ttl, || {
            format!(
                "the lock with the token {token} expires at entry {index}, {counted:?} after its \
                 last renewal by the fastest clock, but its time to live is {ttl:?}"
            )
        })?;

        // A guard can give up in time only if the drift was within the tolerated limit.
        let passed = self.now.true_time.since(renewed.true_time);
        if counted <= passed.mul_f64(MAX_DRIFT) + ROUNDING {
            self.expired.insert(token, index);
        }
        self.check_guard(token)
    }

    /// Records whether a guard believes that it holds its lock, and checks that belief.
    pub(super) fn guard(&mut self, token: u64, believes: bool) -> Check {
        if believes {
            self.believed.insert(token);
        } else {
            self.believed.remove(&token);
        }
        self.check_guard(token)
    }

    fn check_guard(&self, token: u64) -> Check {
        let Some(index) = self.expired.get(&token) else { return Ok(()) };
        Property::NeverEarly.holds(!self.believed.contains(&token), || {
            format!(
                "the guard with the token {token} believes that it holds its lock, which has \
                 expired at entry {index}: another can hold it too"
            )
        })
    }
}
