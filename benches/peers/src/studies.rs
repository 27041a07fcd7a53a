//! Defines the reports on outages, snapshots, restarts and large files. The measuring program
//! prints each as one line of JSON, and the driver reads it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Percentiles of durations, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Spread {
    pub p50: f64,
    pub p99: f64,
    pub max: f64,
}

impl Spread {
    /// The percentiles of these durations; all 0 if there are none.
    pub fn of(mut durations: Vec<Duration>) -> Self {
        durations.sort_unstable();
        let at = |share: f64| {
            let rank = (durations.len() as f64 * share).ceil() as usize;
            let duration = durations.get(rank.saturating_sub(1));
            duration.map_or(0.0, |duration| duration.as_secs_f64() * 1e3)
        };
        Self { p50: at(0.5), p99: at(0.99), max: at(1.0) }
    }
}

/// The outages caused by many crashes of a leader, or by many leadership transfers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ElectionsReport {
    pub election_timeout_min: f64,
    pub election_timeout_max: f64,
    /// The time between heartbeats, in milliseconds.
    pub heartbeat: f64,
    /// The round-trip time of the network, in milliseconds.
    pub round_trip: f64,
    /// The number of crashes or transfers.
    pub count: u32,
    /// The time without acknowledged writes: from a crash to the next one, or the longest gap
    /// between two around a transfer.
    pub outage: Spread,
    /// The least possible outage. After a crash: the shortest remaining election timeout, and three
    /// round trips (pre-vote, vote, first commit). For a transfer: one and a half round trips.
    pub floor: Spread,
    /// By how much each outage exceeded its floor.
    pub excess: Spread,
    /// The outage for a client of the file store, which must also find the new leader.
    pub client: Spread,
    /// The number of outages that took more than one election.
    pub split: u32,
}

/// The latency of writes while snapshots are taken and sent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotsReport {
    pub clients: u32,
    /// The total size of all files.
    pub bytes: u64,
    pub phases: Vec<Phase>,
}

/// A phase of the measurement.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Phase {
    /// What the servers did besides the writes.
    pub name: String,
    /// How long it took.
    pub seconds: f64,
    pub answers: u64,
    pub latency: Spread,
    /// The longest time between two messages from the leader to one follower, in milliseconds.
    pub heartbeat_gap: f64,
}

/// How long a restarted server takes to apply everything again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestartReport {
    /// The number of entries in the log.
    pub entries: u64,
    /// The time of a restart from the whole log, in seconds.
    pub replay_seconds: f64,
    /// The time of a restart from the snapshot and the entries after it, in seconds.
    pub snapshot_seconds: f64,
    /// The number of entries after the snapshot.
    pub behind_snapshot: u64,
}

/// The report of `jangada load`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadReport {
    /// The size of the file.
    pub bytes: u64,
    /// From the first byte read until all three servers have the file.
    pub load_seconds: f64,
    /// User and system time in that period.
    pub load_cpu_seconds: f64,
    /// The time to copy the file three times, each copy synced to disk.
    pub copy_seconds: f64,
    /// The peak memory of the process, before it copied the file.
    pub peak_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_is_of_durations_that_occurred() {
        let spread = Spread::of((1..=1000).rev().map(Duration::from_millis).collect());
        assert_eq!(spread, Spread { p50: 500.0, p99: 990.0, max: 1000.0 });
        assert_eq!(Spread::of(vec![]), Spread { p50: 0.0, p99: 0.0, max: 0.0 });
    }
}
