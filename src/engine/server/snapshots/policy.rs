//! These settings say how far a log may grow before its server takes a snapshot. `take.rs` acts on
//! them.

use std::time::Duration;

use jangada_raft::ServerId;

/// An application can let snapshots become rarer as the state grows (`SnapshotPace::may_wait`), so
/// that they cause about as much I/O as the log. The threshold is then multiplied by a factor,
/// which is the state's size divided by `STATE_BYTES_PER_FACTOR`, and at most `MAX_FACTOR`. For
/// example, a state of 48 MiB doubles the threshold.
const STATE_BYTES_PER_FACTOR: u64 = 24 << 20;
const MAX_FACTOR: u64 = 32;

/// When a server takes a snapshot automatically: at the latest when its log has grown by either
/// threshold since the last snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotPolicy {
    /// The number of entries.
    pub entries: u64,
    /// The bytes of the entries' payloads.
    pub bytes: u64,
}

impl Default for SnapshotPolicy {
    /// Every 131,072 entries or 64 MiB.
    fn default() -> Self {
        Self { entries: 1 << 17, bytes: 64 << 20 }
    }
}

/// Staggers snapshots across servers, for a state machine that pauses during a snapshot, as an
/// in-memory one does. Each server has a *slot* that shifts its threshold, so that the servers do
/// not all pause at the same entry. The default value has no effect.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SnapshotPace {
    /// This server's slot, from 0 to 4. Slots are distinct in a cluster of up to five servers.
    slot: u64,
    /// Whether snapshots may become rarer as the state grows.
    may_wait: bool,
}

impl SnapshotPace {
    pub(super) fn new(id: ServerId, may_wait: bool) -> Self {
        Self { slot: id.0.saturating_sub(1) % 5, may_wait }
    }

    /// Adjusts the snapshot threshold `due` for this server's slot and the size of its state.
    #[inline]
    pub(super) fn growth(self, due: SnapshotPolicy, state_bytes: u64) -> SnapshotPolicy {
        let factor = if self.may_wait {
            (state_bytes / STATE_BYTES_PER_FACTOR).clamp(1, MAX_FACTOR)
        } else {
            1
        };
        // Each slot lowers the threshold by another sixteenth.
        let paced = |growth: u64| (growth - growth / 16 * self.slot).saturating_mul(factor);
        SnapshotPolicy { entries: paced(due.entries), bytes: paced(due.bytes) }
    }

    /// Returns how much longer than the server in slot 0 this server waits before it counts as
    /// idle.
    pub(super) fn delay(self) -> Duration {
        Duration::from_secs(2 * self.slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_take_turns_and_wait_longer_for_a_larger_state() {
        let due = SnapshotPolicy { entries: 1600, bytes: u64::MAX };
        let entries = |id, may_wait, state| {
            SnapshotPace::new(ServerId(id), may_wait).growth(due, state).entries
        };
        assert_eq!(
            [1, 2, 3, 4, 5].map(|id| entries(id, false, 1 << 30)),
            [1600, 1500, 1400, 1300, 1200]
        );
        assert_eq!(
            [0, 48 << 20, 1 << 40].map(|state| entries(1, true, state)),
            [1600, 3200, 51_200]
        );
        assert_eq!(SnapshotPace::default().growth(due, 1 << 30), due);
    }
}
