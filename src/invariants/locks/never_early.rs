//! The monitor checks that no lock expires early: not before its TTL has passed since its last
//! renewal, nor while its *guard*, the client's handle to it, believes that it holds it.
//!
//! The time counts from when the renewal was first applied, which is after it was sent. It is
//! measured by the *fastest clock*, which runs as fast as the fastest server's, never slower than
//! true time, and makes every jump forward. This clock equals true time if all clocks are correct,
//! and keeps the check meaningful under every clock fault. A guard must give up in time as long as
//! the fastest clock has gained no more than [`MAX_DRIFT`] since the renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_raft::{Index, ServerId, Time};

use super::Held;
use crate::violation::{Check, Property};

/// How many seconds a server's clock may count in one of a holder's.
const MAX_DRIFT: f64 = 1.1;
/// Rates are kept in millionths.
const NOMINAL_RATE: u64 = 1_000_000;
/// Clocks with a wrong rate round their times.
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
        let passed = self.now.true_time.since(renewed.true_time);
        if counted <= passed.mul_f64(MAX_DRIFT) + ROUNDING {
            self.expired.insert(token, index);
        }
        self.check_guard(token)
    }

    pub(super) fn guard(&mut self, token: u64, believes: bool) -> Check {
        if believes {
            self.believed.insert(token)
        } else {
            self.believed.remove(&token)
        };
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
