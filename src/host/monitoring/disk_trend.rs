//! Keeps one disk measurement per minute for the last day, to report the fsync latency and to
//! predict when the disk will be full.

use std::collections::VecDeque;
use std::time::Duration;

use jangada_client::internal::api::DiskHealth;
use tokio::time::Instant;

const KEPT_MINUTES: usize = 24 * 60;
/// The mean fsync latency covers this many of the latest minutes.
const SYNC_MINUTES: usize = 10;
/// With fewer fsyncs than this in that period, no mean is reported.
const MIN_SYNCS: u64 = 10;

/// The state of the disk at one moment.
#[derive(Clone, Copy)]
pub(super) struct Measurement {
    pub(super) at: Instant,
    pub(super) free_bytes: Option<u64>,
    /// The number of fsyncs since the server started, and their total duration in seconds.
    pub(super) syncs: (u64, f64),
}

/// The measurements, the latest first.
#[derive(Default)]
pub(super) struct DiskTrend(VecDeque<Measurement>);

impl DiskTrend {
    /// Stores the measurement if the last one is a minute old, and returns the disk's current
    /// health.
    pub(super) fn update(&mut self, current: Measurement) -> DiskHealth {
        if self.0.front().is_none_or(|last| current.at - last.at >= Duration::from_secs(60)) {
            self.0.truncate(KEPT_MINUTES);
            self.0.push_front(current);
        }

        // Compute the mean fsync latency of the last `SYNC_MINUTES`, or since the start if the
        // server has not run for that long.
        let (earlier_count, earlier_seconds) =
            self.0.get(SYNC_MINUTES).map_or((0, 0.0), |it| it.syncs);
        let (total_count, total_seconds) = current.syncs;
        let count = total_count - earlier_count;
        let seconds = total_seconds - earlier_seconds;
        let sync_ms = (count >= MIN_SYNCS).then(|| (1000.0 * seconds / count as f64) as u64);

        DiskHealth {
            free_bytes: current.free_bytes,
            full_in_hours: self.hours_until_full(),
            sync_ms,
        }
    }

    /// Predicts in how many hours the disk will be full. Returns `None` with less than two hours of
    /// measurements, or if the free space is not shrinking steadily.
    ///
    /// It splits the measurements into two halves, and extrapolates from the half in which less
    /// space was used, because a single large upload is not a trend.
    fn hours_until_full(&self) -> Option<u64> {
        // The length of each half in minutes. The measurements are one minute apart.
        let half_minutes = (self.0.len() - 1) / 2;
        if half_minutes < 60 {
            return None;
        }

        let free_now = self.0[0].free_bytes?;
        let free_in_middle = self.0[half_minutes].free_bytes?;
        let free_at_start = self.0[2 * half_minutes].free_bytes?;
        let used_in_first_half = free_at_start.saturating_sub(free_in_middle);
        let used_in_second_half = free_in_middle.saturating_sub(free_now);
        let used = used_in_first_half.min(used_in_second_half);

        // Divide the free space by the rate at which the disk fills, which is
        // `60 * used / half_minutes` bytes per hour. For example, 4 GB in 120 minutes is 2 GB per
        // hour, so 100 GB last for 50 hours. A rate of 0 gives `None`.
        free_now.saturating_mul(half_minutes as u64).checked_div(60 * used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(minutes: u64, free_bytes: fn(u64) -> u64) -> DiskHealth {
        let mut trend = DiskTrend::default();
        let start = Instant::now();
        (0..=minutes).fold(DiskHealth::default(), |_, minute| {
            // Each minute has four syncs, which are slow only in the first hour.
            let syncs = (4 * minute, (minute + minute.min(60)) as f64);
            trend.update(Measurement {
                at: start + Duration::from_secs(60 * minute),
                free_bytes: Some(free_bytes(minute)),
                syncs,
            })
        })
    }

    #[test]
    fn only_steady_growth_is_a_trend() {
        assert_eq!(after(119, |minute| 6000 - minute).full_in_hours, None);
        assert_eq!(after(120, |minute| 6000 - minute).full_in_hours, Some(98));
        assert_eq!(after(3000, |minute| 6000 - minute).full_in_hours, Some(50));
        assert_eq!(after(120, |minute| if minute < 100 { 6000 } else { 10 }).full_in_hours, None);
    }

    #[test]
    fn only_recent_syncs_count() {
        assert_eq!(
            [2, 60, 70].map(|minutes| after(minutes, |_| 1).sync_ms),
            [None, Some(500), Some(250)]
        );
    }
}
