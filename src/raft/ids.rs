//! Server IDs, terms, log indexes, heartbeat rounds and times are all numbers. Each has a type of
//! its own here, so that they cannot be confused. Section numbers refer to the Raft paper.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use easy_ext::ext;
use serde::{Deserialize, Serialize};

/// The ID of a server in the cluster, from 1 to 99. Shown as `S1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ServerId(pub u64);

/// A term: the logical clock of section 5.1. 0 precedes the first election.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Term(pub u64);

/// An index into the log, from 1 (section 5.3). 0 precedes the first entry.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Index(pub u64);

/// The term and index of an entry. Ordered by term, then by index, which is the comparison of
/// section 5.4.1 ("more up-to-date").
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Position {
    /// The entry's term.
    pub term: Term,
    /// The entry's index.
    pub index: Index,
}

/// The sequence number of a *round*, one broadcast of heartbeats by a leader. All messages of a
/// round are sent after the round has begun, so a reply proves that the follower still accepted the
/// leader after that time. A number is never reused within a term.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Round(pub u64);

/// A time, in nanoseconds since a fixed point of the server's own (monotonic) clock. Times of
/// different servers are never compared.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Time(u64);

impl ServerId {
    /// The highest server ID that users can assign.
    pub const MAX_NUMBER: u64 = 99;

    /// The server with this number, if it is a valid ID.
    pub fn from_number(number: u64) -> Option<Self> {
        (1..=Self::MAX_NUMBER).contains(&number).then_some(Self(number))
    }
}

/// Methods of [`ServerId`] for the other crates of the workspace. Not part of the public API.
#[ext(ServerIdExt)]
impl ServerId {
    /// Parses the format that `Display` writes, such as `S1`.
    pub fn parse(text: &str) -> Option<ServerId> {
        text.strip_prefix('S')?.parse().ok().map(Self)
    }

    /// Formats IDs as in `S1, S2`.
    pub fn comma_separated<'a>(servers: impl IntoIterator<Item = &'a ServerId>) -> String {
        servers.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

impl Term {
    /// Returns the highest term that a server in this term accepts in a message.
    ///
    /// The limit is 2^32 terms ahead, which would take decades of elections. A higher term must
    /// come from a corrupted message, and adopting it could exhaust the term numbers.
    ///
    /// A new server (term 0) has a far higher limit. Corrupted messages below the limit may already
    /// have raised a cluster's term beyond 2^32, and the server must still be able to join.
    pub(super) fn latest_plausible(self) -> Self {
        match self {
            Self(0) => Self(u64::MAX / 2),
            Self(term) => Self(term.saturating_add(1 << 32)),
        }
    }

    /// The term after this one.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Index {
    /// The index after this one.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the index before this one. Index 0 stays 0.
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl Position {
    /// Creates the position of the entry with this term and index.
    pub fn new(term: Term, index: Index) -> Self {
        Self { term, index }
    }
}

impl Time {
    /// The time `nanoseconds` after the start of the clock.
    pub fn from_nanos(nanoseconds: u64) -> Self {
        Self(nanoseconds)
    }

    /// Nanoseconds since the start of the clock.
    pub fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time from `earlier` to `self`, or zero if `earlier` is the later of the two.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Seconds since the start of the clock, truncated to milliseconds, such as `12.345`.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = self.0 / 1_000_000;
        f.pad(&format!("{}.{:03}", millis / 1_000, millis % 1_000))
    }
}

impl Add<Duration> for Time {
    type Output = Time;

    fn add(self, duration: Duration) -> Time {
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Time(self.0.saturating_add(nanoseconds))
    }
}

impl Sub<Index> for Index {
    type Output = u64;

    /// The difference between the indexes; 0 if `other` is later.
    fn sub(self, other: Index) -> u64 {
        self.0.saturating_sub(other.0)
    }
}

impl From<u64> for ServerId {
    fn from(number: u64) -> Self {
        Self(number)
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "S{}", self.0)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Position {
    /// `index@term`, as in `7@3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_ids_range_from_1_to_99() {
        let ids = [0, 1, 99, 100].map(ServerId::from_number);
        assert_eq!(ids, [None, Some(ServerId(1)), Some(ServerId(99)), None]);
    }

    #[test]
    fn a_time_is_truncated_to_milliseconds() {
        assert_eq!(Time::from_nanos(12_045_999_999).to_string(), "12.045");
    }
}
