//! What several readers of a trace need: the time of a line, and the lines about messages.

use std::fmt;

use super::{ServerId, Time};

/// A time as traces have it: in seconds with six decimals, such as `12.345678`.
#[doc(hidden)]
pub struct Seconds(pub Time);

/// A line of a trace about a message, such as `S1 -> S2 #7 AppendEntries ...`.
#[derive(Clone, Copy)]
#[doc(hidden)]
pub struct MessageLine<'a> {
    /// `->` if it was sent, `<-` if it arrived, `-x` if it was lost.
    pub kind: &'a str,
    pub from: ServerId,
    pub to: ServerId,
    /// The number of the message, which is the same in all lines about it.
    pub number: u64,
    /// The message that was sent, or why it was lost.
    pub text: &'a str,
}

impl Seconds {
    /// Parses what is displayed.
    pub fn parse(text: &str) -> Option<Time> {
        let (seconds, micros) = text.split_once('.').filter(|(_, micros)| micros.len() == 6)?;
        let (seconds, micros): (u64, u64) = (seconds.parse().ok()?, micros.parse().ok()?);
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

impl<'a> MessageLine<'a> {
    /// Parses a line, given without its time.
    pub fn parse(line: &'a str) -> Option<Self> {
        let mut words = line.splitn(5, ' ');
        let (left, kind, right) = (words.next()?, words.next()?, words.next()?);
        let (from, to) = match kind {
            "->" | "-x" => (left, right),
            "<-" => (right, left),
            _ => return None,
        };
        let number = words.next()?.strip_prefix('#')?.parse().ok()?;
        let (from, to) = (ServerId::parse(from)?, ServerId::parse(to)?);
        Some(Self { kind, from, to, number, text: words.next().unwrap_or("") })
    }
}
