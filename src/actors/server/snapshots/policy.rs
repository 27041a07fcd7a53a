//! When a server takes a snapshot.

/// When a server takes a snapshot by itself: at the latest when its log has grown by either of
/// these since the last one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotPolicy {
    /// Entries.
    pub entries: u64,
    /// Bytes of their payloads.
    pub bytes: u64,
}

impl Default for SnapshotPolicy {
    /// Every 131,072 entries or 64 MiB.
    fn default() -> Self {
        Self { entries: 1 << 17, bytes: 64 << 20 }
    }
}
