//! Connections count their bytes and measure their round trips. [`PeerStats`] sums these up for one
//! other server.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Statistics of the connections with one server, over both directions and both lanes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PeerStats {
    /// How long the connection to the server has existed; `None` if there is none. Between servers,
    /// this is the connection for Raft messages if that is up, and otherwise the one for bulk data.
    pub connected: Option<Duration>,
    /// The latest round-trip time over that connection.
    pub round_trip: Option<Duration>,
    /// Bytes received from the server.
    pub bytes_in: u64,
    /// Bytes sent to the server.
    pub bytes_out: u64,
    /// Messages to the server that were dropped here: without a connection, or because the queue
    /// was full.
    pub dropped: u64,
    /// The approximate number of bytes queued for the server.
    pub queued_bytes: usize,
    /// How many connections to the server were made.
    pub connections: u64,
}

/// The counters for one lane (Raft messages or bulk data) to or from one server. They persist
/// across reconnections.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) bytes_in: AtomicU64,
    pub(super) bytes_out: AtomicU64,
    connections: AtomicU64,
    /// The latest round-trip time in nanoseconds; 0 if unknown.
    round_trip: AtomicU64,
}

impl Counters {
    pub(super) fn record_round_trip(&self, nanos: u64) {
        // Store at least 1, because 0 means that the time is unknown.
        self.round_trip.store(nanos.max(1), Ordering::Relaxed);
    }

    pub(super) fn connected(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn disconnected(&self) {
        self.round_trip.store(0, Ordering::Relaxed);
    }

    /// Adds these counters to `stats`. The round-trip time is set only if `stats` has none yet.
    pub(super) fn add_to(&self, stats: &mut PeerStats) {
        stats.bytes_in += self.bytes_in.load(Ordering::Relaxed);
        stats.bytes_out += self.bytes_out.load(Ordering::Relaxed);
        stats.connections += self.connections.load(Ordering::Relaxed);
        let nanos = self.round_trip.load(Ordering::Relaxed);
        if stats.round_trip.is_none() && nanos > 0 {
            stats.round_trip = Some(Duration::from_nanos(nanos));
        }
    }
}
