//! Detects that two processes run with the same server ID.
//!
//! A new connection from a server supersedes (closes) that server's previous connection. Two
//! processes with one ID therefore keep superseding each other's connections, and each keeps
//! reconnecting.

use std::time::Duration;

use tokio::time::Instant;

use super::connection::KEEPALIVE_TIMEOUT;

/// How long connections must keep superseding each other before there is a warning. A short burst
/// is harmless: after this process was paused, it accepts all the connections that a server has
/// opened and abandoned meanwhile.
const MIN_DURATION: Duration = Duration::from_secs(1);
/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The evidence that a second process runs as one peer.
#[derive(Default)]
pub(super) struct DuplicateDetector {
    /// The first and the last time in the current series of superseded connections.
    series: Option<(Instant, Instant)>,
    warned_at: Option<Instant>,
}

impl DuplicateDetector {
    /// Records that a connection was superseded before it could time out. Returns whether to warn.
    pub(super) fn note_superseded(&mut self, now: Instant) -> bool {
        // A series continues if its last event was less than a keepalive timeout ago.
        let series_start = match self.series {
            Some((first, last)) if now - last < KEEPALIVE_TIMEOUT => first,
            _ => now,
        };
        self.series = Some((series_start, now));

        let is_long_series = now - series_start >= MIN_DURATION;
        let has_warned_recently = self.warned_at.is_some_and(|at| now - at < WARNING_INTERVAL);
        let should_warn = is_long_series && !has_warned_recently;
        if should_warn {
            self.warned_at = Some(now);
        }
        should_warn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns those of these times, in milliseconds, at which the detector warns.
    fn warnings(times: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let start = Instant::now();
        let mut detector = DuplicateDetector::default();
        let warns = |at: &u64| detector.note_superseded(start + Duration::from_millis(*at));
        times.into_iter().filter(warns).collect()
    }

    #[test]
    fn bursts_after_pauses_are_no_duplicate_but_an_endless_series_is() {
        assert!(warnings([0, 1, 50, 11_000, 11_002]).is_empty());
        assert_eq!(warnings((0..70_000).step_by(500)), [1000, 61_000]);
    }
}
