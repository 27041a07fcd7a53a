//! Prevents one server's wrong clock or settings from misdating restore points or deleting history.
//!
//! Each server reports two things to the others: its *date*, which is the time on its wall clock,
//! and a fingerprint of its retention settings. A leader dates a restore point by the clocks of a
//! majority, and deletes nothing unless a majority has the same settings as the leader.

use std::cell::Cell;
use std::cmp::Reverse;
use std::convert::Infallible;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_net::internal::prelude::*;
use jangada_raft::{Configuration, ServerId};
use tokio::time::{Instant, sleep};

use super::{Archiver, Plan};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A reported date is rounded down to whole seconds, so the sender's clock may be later by up to
/// this much.
const RESOLUTION: Duration = Duration::from_secs(1);
/// A leader uses its own clock if it is within this distance of the date of the majority.
const TOLERANCE: Duration = Duration::from_secs(2);
/// The most time that a [`Stopwatch`] counts between two ticks.
const LONGEST_TICK: Duration = Duration::from_secs(10);

/// Measures how long a leader has run. It ignores jumps of the monotonic clock, which virtual
/// machines are known to make when they are moved or resumed.
///
/// The cell holds the instant of the last tick, and the time that was measured up to that tick.
pub(super) struct Stopwatch(Cell<(Instant, Duration)>);

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self(Cell::new((Instant::now(), Duration::ZERO)))
    }

    /// Adds the time since the previous tick to the total. Call it far more often than every
    /// [`LONGEST_TICK`], because a longer gap is taken for a jump of the clock and is cut short.
    pub(super) fn tick(&self) {
        self.0.set((Instant::now(), self.elapsed()));
    }

    pub(super) fn elapsed(&self) -> Duration {
        let (ticked_at, elapsed) = self.0.get();
        elapsed + ticked_at.elapsed().min(LONGEST_TICK)
    }
}

impl Plan {
    /// Returns a hash of the settings that decide what is deleted.
    fn fingerprint(&self) -> u64 {
        let mut hasher = blake3::Hasher::new();
        for millis in self.retention.numbers().chain([self.grace.as_millis() as u64]) {
            hasher.update(&millis.to_le_bytes());
        }
        let [a, b, c, d, e, f, g, h, ..] = *hasher.finalize().as_bytes();
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }
}

impl Archiver {
    /// Keeps sending this server's retention settings and its date to the other servers.
    pub(super) async fn report_to_peers(&self) -> Infallible {
        // A server without peers has nobody to report to, but this future must never complete.
        let Some(peers) = &self.peers else { return std::future::pending().await };
        loop {
            peers.tell_retention(self.plan.fingerprint());

            // A file server at feature level 4 already reports its date without the archiver. So
            // send the date only if this server has not reported it recently.
            let is_stale = peers
                .date_of(self.server.id())
                .is_none_or(|(_, age)| age > REPORT_INTERVAL * 3 / 2);
            if is_stale {
                peers.tell_date((self.clock)());
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Returns the cluster's configuration, or `None` if the server has stopped.
    pub(super) async fn members(&self) -> Option<Configuration> {
        Some(self.server.observe().await?.raft.configuration)
    }

    /// Returns whether a majority of the voters is known to have this server's retention settings.
    pub(super) fn is_retention_agreed(&self, members: &Configuration) -> bool {
        // `is_on` is false unless a known bug has been switched on deliberately.
        if is_on(Bug::OneServerPrunesHistory) {
            return true;
        }
        let own_id = self.server.id();
        let fingerprint = self.plan.fingerprint();
        members.reached_by_quorum(|id| {
            id == own_id
                || self.peers.as_ref().is_some_and(|peers| peers.has_retention(id, fingerprint))
        })
    }

    /// Returns the date for a point that is taken now.
    pub(super) fn agreed_date(&self, members: &Configuration) -> Duration {
        let own = (self.clock)();
        if is_on(Bug::PointDatedByOwnClock) {
            return own;
        }

        let date_of = |id| {
            if id == self.server.id() {
                Some(own)
            } else {
                // Estimate the peer's current date from its last report, rounding up.
                let (reported, age) = self.peers.as_ref()?.date_of(id)?;
                Some(reported + age + RESOLUTION)
            }
        };
        date_by_majority(own, members, date_of)
    }
}

/// Returns the median of the voters' clocks, so that one wrong clock cannot misdate a point. For
/// example, if three clocks show 10:00, 10:01 and 15:00, the date is 10:01.
///
/// More precisely, the date is the earliest one that a majority of the clocks is known not to have
/// passed. So an unknown clock counts as the latest: with 10:00, 15:00 and an unknown clock, the
/// date is 15:00. Erring on the late side is safer. If a point were dated too early, a user who
/// asks for the state at some time (`--at`) could get changes from after that time.
///
/// Returns `own`, the time on this server's clock, if that is within `TOLERANCE` of the majority's
/// date, or if no majority of the clocks is known.
fn date_by_majority(
    own: Duration,
    members: &Configuration,
    date_of: impl Fn(ServerId) -> Option<Duration>,
) -> Duration {
    // `reached_by_quorum` returns the highest value that a majority has reached. With `Reverse`,
    // that is the lowest date that a majority is at or before. An unknown clock (`None`) sorts
    // lowest, so it never counts towards that majority.
    match members.reached_by_quorum(|id| date_of(id).map(Reverse)) {
        Some(Reverse(agreed)) if own.abs_diff(agreed) > TOLERANCE => agreed,
        _ => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_dates_a_point_by_its_own_clock_only_if_a_majority_does_not_contradict_it() {
        let members = Configuration::new([1, 2, 3].map(ServerId));
        for (dates, expected) in [
            ([Some(1000), Some(1001), Some(1002)], 1000),
            ([Some(280), Some(1001), Some(1002)], 1001),
            ([Some(9000), Some(1001), Some(1002)], 1002),
            ([Some(1000), Some(5), Some(1001)], 1000),
            ([Some(280), Some(1001), None], 1001),
            ([Some(280), None, None], 280),
        ] {
            let date_of = |ServerId(id)| dates[id as usize - 1].map(Duration::from_secs);
            let own = date_of(ServerId(1)).unwrap();
            assert_eq!(date_by_majority(own, &members, date_of).as_secs(), expected, "{dates:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_of_the_monotonic_clock_ages_no_point() {
        let stopwatch = Stopwatch::start();
        for seconds in [1, 86_400, 1] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            stopwatch.tick();
        }
        assert_eq!(stopwatch.elapsed(), LONGEST_TICK + Duration::from_secs(2));
    }
}
