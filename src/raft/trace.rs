//! Each line of a trace begins with a time, which [`Seconds`] formats and parses.

use std::fmt;

use super::Time;

/// A time in the format of traces: seconds with six decimals, such as `12.345678`.
pub struct Seconds(pub Time);

impl Seconds {
    /// Parses the format that `Display` writes.
    pub fn parse(text: &str) -> Option<Time> {
        let (seconds, micros) = text.split_once('.').filter(|(_, micros)| micros.len() == 6)?;
        let seconds: u64 = seconds.parse().ok()?;
        let micros: u64 = micros.parse().ok()?;
        let nanoseconds =
            seconds.checked_mul(1_000_000)?.checked_add(micros)?.checked_mul(1_000)?;
        Some(Time::from_nanos(nanoseconds))
    }
}

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0.as_nanos() / 1_000;
        write!(f, "{}.{:06}", micros / 1_000_000, micros % 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_exactly_six_decimals() {
        assert_eq!(Seconds(Time::from_nanos(12_045_678_999)).to_string(), "12.045678");
        assert_eq!(Seconds::parse("12.045678"), Some(Time::from_nanos(12_045_678_000)));
        assert_eq!(Seconds::parse("12.045"), None);
    }
}
