//! A server reports its measurements through a trait, so that this crate depends on no library for
//! metrics.

use std::time::Duration;

use jangada_files::Capacity;
use jangada_raft::Refusal;

/// Receives the measurements of one server. The methods are called from the actors' message
/// handlers, so they must be quick.
pub trait MetricsSink {
    /// The state machine has applied this many entries, in this time.
    fn record_applied(&self, entries: usize, took: Duration);

    /// The state now has this many files, with this many bytes in total.
    fn record_size(&self, files: u64, bytes: u64);

    /// The state is a file store, and has these limits now.
    fn record_capacity(&self, _capacity: Capacity) {}

    /// A call was refused.
    fn record_refusal(&self, refusal: Refusal);
}
