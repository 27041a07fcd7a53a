//! [`DiskMetrics`] measures how long the disk takes for each batch of writes, and how many bytes it
//! writes. A server exports both as Prometheus metrics.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// What a disk has done since its directory was opened. Clones share their values.
#[derive(Clone, Debug)]
pub struct DiskMetrics {
    /// How many seconds each batch took, from its first write to the end of its sync.
    pub sync_seconds: Histogram,
    /// How many bytes the batches wrote.
    pub written_bytes: Counter,
}

impl Default for DiskMetrics {
    fn default() -> Self {
        // The buckets range from 100 µs to 6.6 s.
        let sync_seconds = Histogram::new(exponential_buckets(1e-4, 2.0, 17));
        Self { sync_seconds, written_bytes: Counter::default() }
    }
}

impl DiskMetrics {
    /// Runs `work`, which writes a batch of `bytes`, and records the size and the duration. The
    /// duration is measured, unless a simulation passes its virtual duration in `simulated`.
    #[expect(
        clippy::disallowed_types,
        clippy::disallowed_methods,
        reason = "says how long something took, and decides nothing"
    )]
    pub(super) fn time<T>(
        &self,
        bytes: usize,
        simulated: Option<Duration>,
        work: impl FnOnce() -> T,
    ) -> T {
        let began = std::time::Instant::now();
        let result = work();
        let duration = simulated.unwrap_or_else(|| began.elapsed());

        self.sync_seconds.observe(duration.as_secs_f64());
        self.written_bytes.inc_by(bytes as u64);
        result
    }
}
