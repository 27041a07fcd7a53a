//! A server reports its measurements through a trait, so that this crate depends on no library for
//! metrics.

use std::time::Duration;

use jangada_files::Capacity;
use jangada_raft::Refusal;

/// Receives the measurements of one server. The methods are called from the actors' message
/// handlers, so they must be quick.
pub trait MetricsSink {
    /// Records that the state machine has applied a batch of `entries` entries, and how long that
    /// took.
    fn record_applied(&self, entries: usize, took: Duration);

    /// Records how many files the state has now, and their total size in bytes.
    fn record_size(&self, files: u64, bytes: u64);

    /// Records the current limits of the file store. Not called for other state machines.
    fn record_capacity(&self, _capacity: Capacity) {}

    /// Records that the server has refused a client's call.
    fn record_refusal(&self, refusal: Refusal);
}
