//! Each server with an archive sends all others a fingerprint of its retention settings, so that a
//! leader can check that a majority agrees before it deletes anything.
//!
//! The report travels as a ping whose number has 0x10 as its highest byte, and the fingerprint
//! below it. A server of an earlier release just sends it back.

use std::time::Duration;

use tokio::time::Instant;

const BITS: u32 = 56;
const TAG: u64 = 0x10;
/// A report counts for this long, because its server may restart without an archive.
const LIFETIME: Duration = Duration::from_secs(10);

/// The fingerprint that a server has reported, and when that arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionReport {
    ping: u64,
    at: Instant,
}

impl RetentionReport {
    /// Encodes a fingerprint, without its highest bits.
    pub(super) fn to_ping(fingerprint: u64) -> u64 {
        TAG << BITS | fingerprint & ((1 << BITS) - 1)
    }

    /// Decodes the number of a ping, if the ping is such a report.
    pub(super) fn from_ping(ping: u64) -> Option<Self> {
        (ping >> BITS == TAG).then(|| Self { ping, at: Instant::now() })
    }

    /// Whether the report is recent, and has this fingerprint.
    pub(super) fn confirms(self, fingerprint: u64) -> bool {
        self.ping == Self::to_ping(fingerprint) && self.at.elapsed() <= LIFETIME
    }
}
