//! Distinguishes a client that reads slowly from one that has stopped reading.
//!
//! A server cannot see the client's reads. It sees only when the client's kernel accepts bytes.
//! That kernel may accept megabytes at once, and then nothing until the application has read much
//! of them: Linux waits until a sixteenth of its buffer is free. So a pause does not count as a
//! stall while a slow client could still be reading what it was already sent.
//!
//! `ReadPace` grants a client two allowances for such a pause. While writing is blocked, the client
//! is disconnected only when both have run out:
//!
//! - `read_by` allows the time to read the bytes already sent, at the slowest permitted speed. By
//!   default, that speed is 96 KiB in 15 s, so a client that has accepted 960 KiB at once may pause
//!   for 150 s.
//! - `credit` allows short pauses, of up to 15 s by default. A pause uses up credit, and accepting
//!   bytes earns it back, so the client must keep up a minimum average rate.

use std::time::Duration;

use tokio::time::Instant;

use crate::config::limits::Limits;

/// Defines the slowest permitted client: on average, it reads this many bytes in each period of
/// `Limits::silence`, the timeout for a stalled client.
const LEAST_BYTES: f64 = 96.0 * 1024.0;
/// The most bytes that a client may have to read before its kernel accepts more.
const MAX_UNSEEN_BYTES: f64 = 4.0 * 1024.0 * 1024.0;

/// Tracks how long writing to one connection may stay blocked.
pub(super) struct ReadPace {
    /// The setting `Limits::silence`: how long a client may stall. This is also the maximum
    /// `credit`.
    stall_timeout: Duration,
    /// The rate at which written bytes restore `credit`: this many bytes earn one second.
    min_bytes_per_second: u64,
    /// How long writing may stay blocked, regardless of how much is unread. Pauses use up this
    /// credit, and written bytes restore it.
    credit: Duration,
    /// When the slowest permitted client will have read everything that was written.
    read_by: Instant,
}

impl ReadPace {
    pub(super) fn new(limits: &Limits) -> Self {
        let Limits { silence, min_bytes_per_second, .. } = *limits;
        Self {
            stall_timeout: silence,
            min_bytes_per_second,
            credit: silence,
            read_by: Instant::now(),
        }
    }

    /// Records that `bytes` were written, after writing was blocked for `waited`. Returns the
    /// timeout to set on the socket: how long the kernel should wait for the client to accept the
    /// bytes.
    pub(super) fn on_written(&mut self, bytes: usize, waited: Duration) -> Duration {
        let now = Instant::now();
        let bytes = bytes as f64;

        // Charge the pause to the credit, and add what the written bytes have earned.
        let earned = Duration::from_secs_f64(bytes / self.min_bytes_per_second.max(1) as f64);
        self.credit = (self.credit.saturating_sub(waited) + earned).min(self.stall_timeout);

        // The *backlog time* is how long the slowest permitted client still needs to read
        // everything that was written. Cap it, because the client's kernel accepts more data once
        // the client has read `MAX_UNSEEN_BYTES`.
        let max_backlog_time = self.time_to_read(MAX_UNSEEN_BYTES);
        let backlog_time = self.read_by.saturating_duration_since(now) + self.time_to_read(bytes);
        self.read_by = now + backlog_time.min(max_backlog_time);

        // The socket's timeout must not expire before the backlog time. Following that time exactly
        // would cost a system call for each change, so use only two values: the normal timeout for
        // a short backlog, and otherwise the longest backlog time.
        if backlog_time > self.stall_timeout / 2 { max_backlog_time } else { self.stall_timeout }
    }

    /// Returns when to disconnect a client that has accepted no data since the time `since`.
    pub(super) fn deadline(&self, since: Instant) -> Instant {
        self.read_by.max(since + self.credit)
    }

    /// Returns how long the slowest permitted client takes to read this many bytes.
    fn time_to_read(&self, bytes: f64) -> Duration {
        self.stall_timeout.mul_f64(bytes / LEAST_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Whether a client is kept whose system takes `first` KiB at once, and then `step` KiB
    /// whenever the program has read as much, at `rate` KiB in each `silence`.
    async fn is_kept(first: usize, step: usize, rate: u32) -> bool {
        let limits = Limits::default();
        let mut pace = ReadPace::new(&limits);
        let pause = limits.silence * step as u32 / rate;
        pace.on_written(first << 10, Duration::ZERO);
        for _ in 0..1000 {
            let deadline = pace.deadline(Instant::now());
            advance(pause).await;
            if Instant::now() > deadline {
                return false;
            }
            pace.on_written(step << 10, pause);
        }
        true
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_reader_is_kept_whatever_its_system_buffers() {
        for (buffer, step) in [(128, 64), (6 << 10, 400), (32 << 10, 2200)] {
            assert!(is_kept(buffer, step, 96).await, "{buffer}");
            assert!(!is_kept(buffer, step, 48).await, "{buffer}");
        }
        assert!(is_kept(16, 16, 20).await, "a slow link takes little at a time");
        assert!(!is_kept(16, 1, 10).await);
    }

    /// Heartbeats of a watch must not make the system wait long for a client that has vanished.
    #[tokio::test(start_paused = true)]
    async fn the_allowance_for_pauses_is_limited_and_wears_off() {
        let limits = Limits::default();
        let mut pace = ReadPace::new(&limits);
        let longest = pace.on_written(1 << 30, Duration::ZERO);
        assert_eq!(longest.as_secs_f64().round(), 640.0);
        assert_eq!(pace.deadline(Instant::now()), Instant::now() + longest);
        advance(longest).await;
        assert_eq!(pace.on_written(30, Duration::ZERO), limits.silence);
    }
}
