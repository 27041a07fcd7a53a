//! The black box is a flight recorder for a server. It records the inputs of the server's Raft
//! core, so that what happened in a real cluster can be replayed and checked later. A server never
//! waits for its black box.
//!
//! The core is a pure function of its inputs: messages, proposals, disk reports, the time by the
//! server's clock, and random numbers. So a recording of these is enough to reproduce what it did.
//! A [`BlackBox`] records them beside the core, in a ring of files. Each file begins with a
//! *checkpoint*, which is the whole state of the core.
//!
//! [`replay`] merges the recordings of a cluster's servers, and gives each core exactly its
//! recorded inputs. Every step must have the same effects as in the recording, and every checkpoint
//! must equal the replayed state. The replay also reports what each core does to the *monitor* of
//! `invariants/`, which checks Raft's safety properties.
//!
//! **What is not recorded.** The payloads of log entries are left out, because the core never sees
//! them. The recording has only the size and a hash of each payload, by which the monitor tells
//! entries apart. Responses to clients and the state machine's actions are not recorded either,
//! except for a periodic hash of the state, which must be equal on all servers.
//!
//! **What may be missing.** A recording can have *gaps*, for four reasons:
//!
//! - The oldest files are deleted when the ring is full.
//! - Records are left out when the disk does not keep up.
//! - A killed process never writes the records of its last tenth of a second or so.
//! - A file may be corrupted.
//!
//! During a gap, the monitor assumes that the server behaved correctly (`Fact::Unobserved`), and
//! other servers may receive messages whose sending was not recorded. The replay of the server
//! resumes with the checkpoint at the start of its next file.
//!
//! `file.rs` and `record.rs` define the format, byte by byte; `tests/golden/blackbox/` has
//! examples.

mod cluster_view;
mod digest;
mod encode;
mod file;
pub(crate) mod folder;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod hashes;
pub(crate) mod join;
mod lookahead;
mod reader;
pub(crate) mod record;
pub(crate) mod recorder;
mod replayer;
pub(crate) mod report;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

pub use join::replay;
pub use reader::{Recording, RecordingError};
pub use recorder::BlackBox;
pub use report::Report;

// The items below serve the other crates of the workspace, and are not part of the public API.

/// The name of the black box's folder inside a data directory.
pub const FOLDER: &str = "blackbox";

/// The lowest size limit that a recording may be given, in bytes.
pub const MIN_BYTES: u64 = 8 << 20;

/// The metrics of a recording. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct RecordingMetrics {
    /// How many records were left out, because the disk was too slow.
    pub lost_records: Counter,
    /// The size of all files, in bytes.
    pub bytes: Gauge<u64, AtomicU64>,
}
