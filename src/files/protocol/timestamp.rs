//! The wall-clock time at which a file was changed. The store reads no clock: every time comes from
//! a log entry, so all servers record the same one.

use std::fmt;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// The sign bit. Flipping it maps `i64` to `u64` in the same order. Zero then stands for
/// `i64::MIN`, a time that no file needs, so a timestamp fits into a `NonZeroU64`.
const SIGN: u64 = 1 << 63;

/// A moment between the years 1678 and 2262, to the nanosecond. It comes from the clock of a leader
/// or from a client, so timestamps are not monotonic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "i64", into = "i64")]
pub struct Timestamp(NonZeroU64);

impl Timestamp {
    /// Returns the moment this many nanoseconds after the Unix epoch.
    pub fn from_nanos(nanos: i64) -> Self {
        Self(NonZeroU64::new(nanos.cast_unsigned() ^ SIGN).unwrap_or(NonZeroU64::MIN))
    }

    /// Returns the moment this many seconds after the Unix epoch, clamped to the supported range.
    pub fn from_seconds(seconds: i64) -> Self {
        Self::from_nanos(seconds.saturating_mul(NANOS_PER_SECOND))
    }

    /// Returns the nanoseconds since the Unix epoch.
    pub fn nanos(self) -> i64 {
        (self.0.get() ^ SIGN).cast_signed()
    }

    /// Returns the seconds since the Unix epoch, rounded down.
    pub fn seconds(self) -> i64 {
        self.nanos().div_euclid(NANOS_PER_SECOND)
    }
}

impl From<i64> for Timestamp {
    fn from(nanos: i64) -> Self {
        Self::from_nanos(nanos)
    }
}

impl From<Timestamp> for i64 {
    fn from(time: Timestamp) -> Self {
        time.nanos()
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Timestamp").field(&self.nanos()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_around_the_epoch_keep_value_and_order() {
        let nanos = [i64::MIN + 1, -1, 0, 1, i64::MAX];
        let times = nanos.map(Timestamp::from_nanos);
        assert!(times.is_sorted());
        assert_eq!(times.map(Timestamp::nanos), nanos);
        assert_eq!([times[1].seconds(), times[3].seconds()], [-1, 0]);
        assert_eq!([i64::MIN, i64::MAX].map(Timestamp::from_seconds), [times[0], times[4]]);
    }
}
