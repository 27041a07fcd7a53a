//! The monitor checks that no lock expires early. A lock must not expire before its TTL has passed
//! since its last renewal. Nor may it expire while its *guard*, the client's handle, still reports
//! that it holds the lock.
//!
//! The TTL (time to live) counts from when the renewal was first applied, which is after the client
//! sent it.
//!
//! A simulation can make a server's clock run fast or jump. Such a server expires locks early in
//! *true time*, the simulation's own time, through no fault of its code. So the check measures the
//! TTL by an imaginary *fastest clock*. That clock runs as fast as the fastest server's clock,
//! never runs slower than true time, and follows every forward jump. It equals true time if all
//! clocks are correct. No server can measure more time than that clock, so an expiry that is early
//! by that clock is a bug under every clock fault.
//!
//! A guard uses the client's own clock to stop reporting the lock in time, which works only if the
//! servers' clocks are not much faster. So the guard is checked only if, since the renewal, the
//! fastest clock has run no more than [`MAX_DRIFT`] times as fast as true time. For example, if a
//! server's clock runs twice as fast, a lock with a TTL of 10 s may expire after 5 s of true time.
//! The guard cannot foresee that, and is not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_raft::{Index, ServerId, Time};

use super::Held;
use crate::violation::{Check, Property};

/// How many times as fast as the lock holder's clock a server's clock may run.
const MAX_DRIFT: f64 = 1.1;
/// The rate of a correct clock. Rates are kept in millionths.
const NOMINAL_RATE: u64 = 1_000_000;
/// The tolerance for the rounding errors that arise when time is scaled by a clock's rate.
const ROUNDING: Duration = Duration::from_micros(1);

/// A moment in true time, and by the fastest clock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Moment {
    true_time: Time,
    fastest: Time,
}

/// The state of the check: the fastest clock, the clients' guards, and the locks that have expired.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct NeverEarly {
    now: Moment,
    /// The reported rate of each server's clock, in millionths.
    rates: BTreeMap<ServerId, u64>,
    /// The tokens whose guards believe that they hold their locks.
    believed: BTreeSet<u64>,
    /// The tokens that expired while the clocks were within [`MAX_DRIFT`], and at which entry.
    expired: BTreeMap<u64, Index>,
}

impl NeverEarly {
    /// Advances both clocks to this true time, and returns the new moment.
    pub(super) fn advance(&mut self, true_time: Time) -> Moment {
        let fastest_rate = self.rates.values().copied().fold(NOMINAL_RATE, u64::max);
        let true_nanos = true_time.since(self.now.true_time).as_nanos();
        let fastest_nanos = (true_nanos * u128::from(fastest_rate)).div_ceil(NOMINAL_RATE.into());
        let fastest = self.now.fastest + Duration::from_nanos(fastest_nanos as u64);
        self.now = Moment { true_time, fastest };
        self.now
    }

    pub(super) fn set_rate(&mut self, server: ServerId, rate: f64) {
        self.rates.insert(server, (rate * NOMINAL_RATE as f64).round() as u64);
    }

    /// Sets the fastest clock forward, because some server's clock has jumped forward.
    pub(super) fn jump(&mut self, by: Duration) {
        self.now.fastest = self.now.fastest + by;
    }

    /// Checks a lock that the entry at `index` has just removed as expired.
    pub(super) fn expired(&mut self, index: Index, held: Held) -> Check {
        let Held { token, ttl, renewed, .. } = held;
        let fastest_elapsed = self.now.fastest.since(renewed.fastest);
        Property::NeverEarly.holds(fastest_elapsed + ROUNDING >= ttl, || {
            format!(
                "the lock with the token {token} expires at entry {index}, {fastest_elapsed:?} \
                 after its last renewal by the fastest clock, but its time to live is {ttl:?}"
            )
        })?;

        // If a server's clock ran faster than `MAX_DRIFT` allows, the client's guard could not know
        // that the lock would expire so soon. Do not record such an expiry, so that the guard is
        // not checked against it.
        let true_elapsed = self.now.true_time.since(renewed.true_time);
        if fastest_elapsed <= true_elapsed.mul_f64(MAX_DRIFT) + ROUNDING {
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

    /// Checks that the guard with this token does not believe that it holds an expired lock.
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
