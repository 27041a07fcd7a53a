//! [`LogLimiter`] limits how often a repeated event is logged, so that a peer that keeps failing
//! cannot flood the log.

use std::time::Duration;

use tokio::time::Instant;

/// At most `LINES` lines are logged in each period of length `TIME`.
const LINES: u32 = 10;
const TIME: Duration = Duration::from_secs(10);
/// How long [`LogLimiter::allow_new`] suppresses the repetitions of a line.
const REPEAT_TIME: Duration = Duration::from_secs(60);

/// Allows 10 log lines in 10 s, and counts the lines that it suppresses.
#[derive(Debug, Default)]
pub struct LogLimiter {
    /// The start of the current period of `TIME`.
    since: Option<Instant>,
    /// The number of lines allowed in that period.
    lines: u32,
    /// The number of lines suppressed since the last allowed one.
    left_out: u64,
    /// The lines that [`allow_new`](Self::allow_new) has allowed within `REPEAT_TIME`. The rate
    /// limit also bounds their number.
    latest: Vec<(Instant, String)>,
}

impl LogLimiter {
    /// Decides whether to log a line. Returns `None` if the limit is reached, and otherwise how
    /// many lines were left out since the last allowed line.
    pub(super) fn allow(&mut self) -> Option<u64> {
        let now = Instant::now();
        if self.since.is_none_or(|since| now - since >= TIME) {
            self.since = Some(now);
            self.lines = 0;
        }
        if self.lines == LINES {
            self.left_out += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.left_out))
    }

    /// Decides whether to log `line`. Returns `None` if the limit is reached or the same line was
    /// allowed within the last minute, and otherwise how many lines were left out before it.
    pub fn allow_new(&mut self, line: String) -> Option<u64> {
        let now = Instant::now();
        self.latest.retain(|(at, _)| now - *at < REPEAT_TIME);
        if self.latest.iter().any(|(_, other)| *other == line) {
            self.left_out += 1;
            return None;
        }
        let left_out = self.allow()?;
        self.latest.push((now, line));
        Some(left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn suppressed_lines_are_counted() {
        let mut limiter = LogLimiter::default();
        let allowed = (0..25).filter(|_| limiter.allow() == Some(0)).count();
        assert_eq!(allowed, LINES as usize);
        tokio::time::advance(TIME).await;
        assert_eq!(limiter.allow(), Some(15));
        assert_eq!(limiter.allow(), Some(0));
    }

    /// A server that is refused tries again every second, for as long as nobody notices.
    #[tokio::test(start_paused = true)]
    async fn repeated_lines_are_allowed_once_a_minute() {
        let mut limiter = LogLimiter::default();
        let mut allow = |line: &str| limiter.allow_new(line.to_owned());
        assert_eq!([allow("a"), allow("b"), allow("a")], [Some(0), Some(0), None]);
        tokio::time::advance(REPEAT_TIME).await;
        assert_eq!([allow("a"), allow("b")], [Some(1), Some(0)]);
    }
}
