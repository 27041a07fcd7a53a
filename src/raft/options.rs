//! [`Options`] configures a server: its timeouts (section 5.6), the optional parts of the protocol,
//! and the limits on its work in progress.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The settings of a server, the same on all servers of a cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Options {
    /// Timeouts; they can be changed while the server runs
    /// ([`Input::SetTiming`](super::Input::SetTiming)).
    pub timing: Timing,
    /// Ask for pre-votes before starting an election (thesis 9.6), so that a server that was cut
    /// off does not depose the leader when it returns.
    pub pre_vote: bool,
    /// A leader that hears from no majority for `election_timeout_max` steps down, and a server
    /// that heard from a leader within `election_timeout_min` votes for no other (thesis 4.2.3 and
    /// 6.2).
    pub check_quorum: bool,
    /// Enables leader leases (thesis 6.4.1). If a read permits it, a leader that has recently heard
    /// from a majority answers without contacting the other servers.
    ///
    /// Without leases, every read waits for a round of heartbeats. In return, a server that sees
    /// that the leader's process is gone ([`Input::PeerGone`](super::Input::PeerGone)) need not
    /// wait for a lease to expire.
    pub leases: bool,
    /// The limits on the server's work in progress.
    pub limits: Limits,
}

/// Bounds on the work that one server has in progress.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum entries in one `AppendEntries`.
    pub message_entries: u64,
    /// Maximum payload bytes in one `AppendEntries`; a larger entry is sent alone.
    pub message_bytes: u64,
    /// Maximum number of non-empty `AppendEntries` messages in flight to one peer. With 0, the
    /// leader does not pipeline: as in figure 2, `nextIndex` moves only with a reply, a rejection
    /// decrements it by one, and each message starts at `nextIndex`.
    pub window_messages: usize,
    /// The leader pauses replication to a peer that has this many unacknowledged bytes.
    pub window_bytes: u64,
    /// Maximum uncommitted entries on a leader; beyond that it refuses proposals.
    pub uncommitted_entries: u64,
    /// Maximum uncommitted payload bytes on a leader; a larger command is accepted if it is the
    /// only one.
    pub uncommitted_bytes: u64,
    /// Maximum reads waiting for confirmation.
    pub pending_reads: usize,
    /// After a snapshot, the log keeps up to this many of the last entries that the snapshot
    /// covers. A follower that is slightly behind can then catch up without the snapshot.
    pub kept_entries: u64,
    /// Maximum total payload bytes of the entries that `kept_entries` keeps.
    pub kept_bytes: u64,
}

/// The timeouts of a server (section 5.6: broadcast time ≪ election timeout ≪ time between
/// failures).
///
/// A [`Node`](super::Node) accepts any values. With values that [`check`](Self::check) refuses,
/// leaders are constantly deposed, or do nothing but send heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Timing {
    /// The minimum election timeout, and how long a server that heard from a leader refuses its
    /// vote to others.
    pub election_timeout_min: Duration,
    /// The maximum election timeout, and how long a leader waits for a majority before it steps
    /// down.
    pub election_timeout_max: Duration,
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
}

/// Why timings cannot work.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TimingError {
    /// `election_timeout_min` is longer than `election_timeout_max`.
    #[error("the shortest election timeout must not exceed the longest")]
    ElectionTimeouts,
    /// `heartbeat` is zero, or not shorter than `election_timeout_min`.
    #[error(
        "the heartbeat must be shorter than the shortest election timeout, and longer than zero"
    )]
    Heartbeat,
}

impl Timing {
    /// Checks that a cluster can work with these timings: `heartbeat` must be greater than zero and
    /// less than `election_timeout_min`, which must not exceed `election_timeout_max`.
    ///
    /// # Errors
    /// If one of these conditions is violated.
    pub fn check(&self) -> Result<(), TimingError> {
        let Self { election_timeout_min: min, election_timeout_max: max, heartbeat } = *self;
        if min > max {
            return Err(TimingError::ElectionTimeouts);
        }
        if heartbeat.is_zero() || heartbeat >= min {
            return Err(TimingError::Heartbeat);
        }
        Ok(())
    }

    /// Returns how long a leader may serve reads after a majority has replied to a heartbeat
    /// (thesis 6.4.1), counted from when the heartbeat was sent. No voter elects another leader for
    /// the minimum election timeout; a tenth of it is the allowance for clock drift.
    pub fn lease(&self) -> Duration {
        self.election_timeout_min.saturating_mul(9) / 10
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timing: Timing::default(),
            pre_vote: true,
            check_quorum: true,
            leases: true,
            limits: Limits::default(),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            message_entries: 4096,
            message_bytes: 256 << 10,
            window_messages: 64,
            window_bytes: 8 << 20,
            uncommitted_entries: 1 << 17,
            uncommitted_bytes: 64 << 20,
            pending_reads: 1 << 16,
            kept_entries: 1 << 12,
            kept_bytes: 8 << 20,
        }
    }
}

impl Default for Timing {
    /// Election timeouts of 150 to 350 ms, with heartbeats every 50 ms.
    fn default() -> Self {
        Self {
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(350),
            heartbeat: Duration::from_millis(50),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(heartbeat: u64, min: u64, max: u64) -> Result<(), TimingError> {
        let timing = Timing {
            heartbeat: Duration::from_millis(heartbeat),
            election_timeout_min: Duration::from_millis(min),
            election_timeout_max: Duration::from_millis(max),
        };
        timing.check()
    }

    #[test]
    fn the_election_timeouts_may_be_equal_but_not_reversed() {
        assert_eq!(check(50, 150, 150), Ok(()));
        assert_eq!(check(50, 151, 150), Err(TimingError::ElectionTimeouts));
    }

    #[test]
    fn the_heartbeat_lies_between_zero_and_the_shortest_timeout() {
        assert_eq!(check(149, 150, 300), Ok(()));
        assert_eq!(check(150, 150, 300), Err(TimingError::Heartbeat));
        assert_eq!(check(0, 150, 300), Err(TimingError::Heartbeat));
    }
}
