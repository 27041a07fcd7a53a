//! Actors read two kinds of clocks.
//!
//! A [`Clock`] is the *true time* of a run, real or virtual, and drives timers, disks and links.
//! Each server also has a [`LocalClock`], which is all that its Raft core sees, and which fault
//! injection can make drift or jump.
//!
//! Both measure elapsed time. A *date*, in contrast, is a wall-clock time, which is needed to
//! timestamp files and to expire them. An `AgreedDate` protects these uses from one server's wrong
//! wall clock.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use easy_ext::ext;
pub(crate) use jangada_files::Timestamp;
use jangada_raft::Time;

/// The true time since the sandbox, or the server in its own process, was started. This is tokio's
/// clock. It follows real time unless it is paused, in which case it jumps from timer to timer.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    epoch: tokio::time::Instant,
}

/// The clock of one server. It may run faster or slower than the true time, and may have jumped.
/// Clones are handles to the same clock, which keeps running while its server is down.
#[derive(Clone)]
pub(crate) struct LocalClock {
    setting: Rc<Cell<ClockSetting>>,
    /// The source of the date in a real server process. In a sandbox, the date is derived from
    /// `setting`.
    wall_clock: Option<WallClock>,
}

crate::impl_debug!(LocalClock);

/// A function that returns the wall-clock time, counted from the Unix epoch.
pub(crate) type WallClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// How a server's local time is derived from the true time. At the true time `t`, the local clock
/// shows `shown + (t - since) * rate / NOMINAL_RATE`.
#[derive(Clone, Copy, Debug)]
struct ClockSetting {
    /// The true time at which the clock was last adjusted.
    since: Time,
    /// The local time that the clock showed right after that adjustment.
    shown: Time,
    /// The microseconds that the clock counts in a true second.
    ///
    /// It is an integer so that converting a local deadline to true time and back never gives an
    /// earlier time. Otherwise a timer could fire just before its deadline, be set for the same
    /// moment, and fire too early again and again.
    rate: u64,
}

/// How wrong a server's clock is.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ClockSkew {
    /// How many seconds the clock counts in one true second.
    pub rate: f64,
    /// How far jumps and a wrong rate have put the clock ahead of the true time; zero if it is not
    /// ahead.
    pub ahead: Duration,
    /// How far the clock is behind the true time; zero if it is not behind.
    pub behind: Duration,
}

/// The rate of an accurate clock, in millionths.
const NOMINAL_RATE: u64 = 1_000_000;
/// The time that local clocks show at the start of a run: about thirty years. A clock cannot show
/// less than zero, so this leaves room for it to jump back.
const INITIAL_TIME: Duration = Duration::from_secs(1_000_000_000);

impl Clock {
    /// Returns the current time.
    pub fn now(&self) -> Time {
        let elapsed = tokio::time::Instant::now().saturating_duration_since(self.epoch);
        Time::from_nanos(0) + elapsed
    }

    /// Waits until `moment`.
    pub async fn sleep_until(&self, moment: Time) {
        let offset = Duration::from_nanos(moment.as_nanos());
        tokio::time::sleep_until(self.epoch + offset).await;
    }

    /// Waits for `duration`.
    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// The methods of [`Clock`] that only jangada's own crates use. They are not a stable API.
#[ext(ClockExt)]
pub impl Clock {
    /// Starts a clock. Call it inside the runtime that drives the actors.
    fn start() -> Self {
        Self { epoch: tokio::time::Instant::now() }
    }
}

impl LocalClock {
    /// The slowest and the fastest rate that a clock can have.
    pub(crate) const RATES: (f64, f64) = (0.01, 100.0);

    /// Creates an accurate clock.
    pub(crate) fn new() -> Self {
        let since = Time::default();
        let setting = ClockSetting { since, shown: since + INITIAL_TIME, rate: NOMINAL_RATE };
        Self { setting: Rc::new(Cell::new(setting)), wall_clock: None }
    }

    /// Creates an accurate clock that takes the date from a wall clock.
    #[cfg(feature = "tcp")]
    pub(crate) fn with_date_of(wall_clock: WallClock) -> Self {
        Self { wall_clock: Some(wall_clock), ..Self::new() }
    }

    /// Returns the server's date at the true time `now`. Without a wall clock,
    /// the time that this clock shows is taken as the time since the Unix epoch.
    pub(crate) fn date(&self, now: Time) -> Timestamp {
        let since_epoch = match &self.wall_clock {
            Some(wall_clock) => wall_clock(),
            None => self.at(now).since(Time::default()),
        };
        Timestamp::from_nanos(i64::try_from(since_epoch.as_nanos()).unwrap_or(i64::MAX))
    }

    /// Returns the local time that this clock shows at the true time `moment`.
    pub(crate) fn at(&self, moment: Time) -> Time {
        let ClockSetting { since, shown, rate, .. } = self.setting.get();
        shown + scaled(moment.since(since), rate, NOMINAL_RATE, 0)
    }

    /// Returns the true time at which this clock will show the local time `moment`, unless it is
    /// adjusted before then.
    pub(crate) fn when(&self, moment: Time) -> Time {
        let ClockSetting { since, shown, rate, .. } = self.setting.get();
        // Adding `rate - 1` rounds up, so that the result is never too early.
        since + scaled(moment.since(shown), NOMINAL_RATE, rate, rate - 1)
    }

    /// Changes the rate from `now` on, within [`RATES`](Self::RATES).
    pub(crate) fn set_rate(&self, now: Time, rate: f64) {
        let (slowest, fastest) = Self::RATES;
        let rate = (rate.clamp(slowest, fastest) * NOMINAL_RATE as f64).round() as u64;
        self.setting.set(ClockSetting { since: now, shown: self.at(now), rate });
    }

    /// Moves the clock forward by `by` at the true time `now`, or backward if `back` is set. The
    /// result is clamped to `INITIAL_TIME` (about thirty years) on either side of where the clock
    /// started.
    pub(crate) fn jump(&self, now: Time, by: Duration, back: bool) {
        let before = self.at(now);
        let shown = if back {
            // This is `before - by`, but no earlier than time zero.
            Time::default() + before.since(Time::default() + by)
        } else {
            (before + by).min(Time::default() + 2 * INITIAL_TIME)
        };
        self.setting.set(ClockSetting { since: now, shown, ..self.setting.get() });
    }

    /// Returns how wrong the clock is at `now`; `None` if it is accurate.
    pub(crate) fn skew(&self, now: Time) -> Option<ClockSkew> {
        let rate = self.setting.get().rate;
        let shown = self.at(now);
        let accurate = now + INITIAL_TIME;
        if rate == NOMINAL_RATE && shown == accurate {
            return None;
        }

        Some(ClockSkew {
            rate: rate as f64 / NOMINAL_RATE as f64,
            ahead: shown.since(accurate),
            behind: accurate.since(shown),
        })
    }
}

/// Returns `(duration * numerator + rounding) / denominator`, computed in nanoseconds.
fn scaled(duration: Duration, numerator: u64, denominator: u64, rounding: u64) -> Duration {
    if numerator == denominator {
        return duration;
    }
    let product = duration.as_nanos() * u128::from(numerator);
    let nanoseconds = (product + u128::from(rounding)) / u128::from(denominator);
    Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
}

impl fmt::Display for ClockSkew {
    /// Writes the skew as in `2.5 s ahead, rate 1.2`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rate, ahead, behind } = self;
        if !ahead.is_zero() {
            write!(f, "{} s ahead", seconds_to_millisecond(*ahead))?;
        } else if !behind.is_zero() {
            write!(f, "{} s behind", seconds_to_millisecond(*behind))?;
        } else {
            f.write_str("right so far")?;
        }
        if *rate == 1.0 { Ok(()) } else { write!(f, ", rate {rate}") }
    }
}

/// Returns seconds, rounded to the millisecond.
fn seconds_to_millisecond(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e3).round() / 1e3
}

/// A lower and an upper bound on the date, which a leader derives from the wall clocks of the
/// voters, so that it need not trust its own clock alone.
///
/// For example, three voters report 10:00, 10:05 and 17:00. Two of the clocks have reached 10:05,
/// and two have not passed it. So both bounds are 10:05, the median, and the wrong clock has no
/// effect. If only the first two voters have reported, the majority needs both of them: `reached`
/// is then 10:00, and `not_passed` is 10:05.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgreedDate {
    /// The lower bound: the latest date that the clocks of a majority have reached.
    pub(crate) reached: Timestamp,
    /// The upper bound: the earliest date that the clocks of a majority have not passed.
    pub(crate) not_passed: Timestamp,
}

impl AgreedDate {
    /// How many seconds a leader's clock may lag behind the majority, and still be used for
    /// timestamps.
    const TOLERANCE: i64 = 60;

    /// Returns the timestamp for a change to the file store. This is the leader's `own` date,
    /// unless that lags behind the majority's date by more than `TOLERANCE`. Then it is the
    /// majority's date.
    ///
    /// Either bound could serve as the majority's date. If the changed data `may_expire`, the later
    /// one, `not_passed`, is used, because a timestamp that is too early would make the data expire
    /// early. For other data, `reached` is used.
    pub(crate) fn for_change(self, own: Timestamp, may_expire: bool) -> Timestamp {
        let majority_date = if may_expire { self.not_passed } else { self.reached };
        let lags_too_far = own.seconds() + Self::TOLERANCE < majority_date.seconds();
        if lags_too_far { majority_date } else { own }
    }

    /// Returns the date to use as the present when deciding what has expired: `reached`, moved back
    /// by twice `TOLERANCE`.
    ///
    /// The margin is needed because `for_change` accepts a timestamp that is up to `TOLERANCE` too
    /// early. A file that was written at 10:01 may be dated 10:00, and so look a minute older than
    /// it is.
    pub(crate) fn for_expiry(self) -> Timestamp {
        Timestamp::from_seconds(self.reached.seconds() - 2 * Self::TOLERANCE)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn seconds(seconds: u64) -> Time {
        Time::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn accurate_clock_round_trips_exactly() {
        let clock = LocalClock::new();
        assert_eq!(clock.when(clock.at(seconds(7))), seconds(7));
        assert_eq!(clock.skew(seconds(7)), None);
    }

    #[test]
    fn rate_applies_from_when_it_is_set() {
        let clock = LocalClock::new();
        clock.set_rate(seconds(10), 1.5);
        assert_eq!(clock.at(seconds(14)), seconds(16) + INITIAL_TIME);
        clock.set_rate(seconds(14), 1.0);
        let skew = clock.skew(seconds(100)).unwrap();
        assert_eq!(
            (skew.rate, skew.ahead, skew.behind.is_zero()),
            (1.0, Duration::from_secs(2), true)
        );
        assert_eq!(skew.to_string(), "2 s ahead");
    }

    #[test]
    fn jumps_back_and_forward_cancel_out() {
        let clock = LocalClock::new();
        clock.jump(seconds(1), Duration::from_millis(2500), true);
        assert_eq!(clock.skew(seconds(1)).unwrap().to_string(), "2.5 s behind");
        clock.jump(seconds(2), Duration::from_millis(2500), false);
        assert_eq!(clock.skew(seconds(2)), None);
    }

    proptest! {
        /// A timer that is set for this time finds `moment` reached when it fires, and would not
        /// have a nanosecond earlier.
        #[test]
        fn when_returns_the_earliest_matching_time(
            rate in 0.01..=100.0, now in 0..1u64 << 50, ahead in 0..1u64 << 50, back: bool,
        ) {
            let clock = LocalClock::new();
            let now = Time::from_nanos(now);
            clock.jump(now, Duration::from_secs(100), back);
            clock.set_rate(now, rate);
            let moment = clock.at(now) + Duration::from_nanos(ahead);
            let when = clock.when(moment);
            prop_assert!(clock.at(when) >= moment);
            if when > now {
                let before = Time::from_nanos(when.as_nanos() - 1);
                prop_assert!(clock.at(before) < moment);
            }
        }
    }
}
