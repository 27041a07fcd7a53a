//! Refuses large writes shortly before the disks are full, so that small writes keep working.
//!
//! Once the disks of a majority are full, all writes wait behind the entry that does not fit
//! (`disk_space.rs`). To avoid that, each server broadcasts its free space, and the leader accepts
//! a large command only if it fits on a majority. The same reports let any server refuse an upload
//! in advance.
//!
//! On a nearly full disk, this module also reclaims the space of deleted data early. It requests
//! snapshots that no longer contain the data, and then *shrinks* the log: it replaces the whole log
//! with a snapshot.

use std::time::Duration;

use jangada_net::internal::FreeSpace;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Configuration, Index, RoleKind, ServerId, Time};

use super::Server;

/// A command of at least this size is refused if a majority has no free space for it.
const LARGE_COMMAND: usize = 16 << 10;
/// How often a server measures its free space, which other processes may also use up.
const INTERVAL: Duration = Duration::from_millis(250);
/// A server measures before `INTERVAL` is over if its log has grown by 1/64 of the free space, and
/// by at least `MIN_GROWTH` bytes.
const GROWTH_DIVISOR: u64 = 64;
const MIN_GROWTH: u64 = 256 << 10;
/// With less free space than this, the space of deleted data is reclaimed immediately.
const LITTLE_SPACE: u64 = 256 << 20;
/// Reclaiming immediately is worthwhile if the deleted data amounts to 1/16 of the free space, and
/// to at least `MIN_GAIN` bytes.
const GAIN_DIVISOR: u64 = 16;
const MIN_GAIN: u64 = 1 << 20;
/// A server that has neither appended much nor deleted much for this long may shrink its log.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// A server tries to shrink its log again after this long. The previous attempt may have kept the
/// log because a follower still needed it.
const SHRINK_INTERVAL: Duration = Duration::from_secs(10);
/// However little free space there is, the log may grow by this much between two snapshots.
const MIN_UNSAVED_BYTES: u64 = 1 << 20;
/// How long the disk may take to remove the files that no snapshot needs any more.
const REMOVAL_TIME: Duration = Duration::from_secs(3);

/// What a server knows about the free space on its own disk.
#[derive(Default)]
pub(super) struct LocalFreeSpace {
    /// The next measurement is due at this time, or after `bytes_until_due` more bytes of log.
    due: Time,
    bytes_until_due: u64,
    /// The free space at the last measurement.
    measured: Option<u64>,
    /// Whether an append of at least `LARGE_COMMAND` bytes happened since the last check.
    has_grown: bool,
    /// The earliest time at which the log may be shrunk.
    shrink_at: Time,
    /// The total number of deleted bytes whose space has been reclaimed.
    freed: u64,
    /// The next deletion whose space is waiting to be reclaimed.
    awaited: Option<AwaitedRemoval>,
}

/// A deletion whose data may still take disk space, because a snapshot contains it.
struct AwaitedRemoval {
    /// The entry up to which the data was deleted.
    index: Index,
    /// The total number of bytes that were deleted from the server's start up to that entry.
    removed: u64,
    /// When the last snapshot that contained those bytes was dropped.
    covered_at: Option<Time>,
}

impl LocalFreeSpace {
    /// Returns by how many bytes the log may grow before the next snapshot is due.
    ///
    /// A snapshot may need as much space again as the new entries. So the limit is the free space:
    /// with 100 MiB free, the snapshot is due after 100 MiB of entries, while it still fits.
    /// Waiting longer is costly, because a server whose disk is full has to fetch the data that
    /// none of its snapshots contains.
    pub(super) fn most_unsaved_bytes(&self) -> u64 {
        self.measured.map_or(u64::MAX, |free_space| free_space.max(MIN_UNSAVED_BYTES))
    }

    /// Returns whether the disk has less than `LITTLE_SPACE` free.
    pub(super) fn is_little(&self) -> bool {
        self.measured.is_some_and(|free_space| free_space < LITTLE_SPACE)
    }

    /// Records that the log has grown by `bytes`, which brings the next measurement closer.
    pub(super) fn note_appended(&mut self, bytes: u64) {
        self.bytes_until_due = self.bytes_until_due.saturating_sub(bytes);
        self.has_grown |= bytes >= LARGE_COMMAND as u64;
    }
}

impl Server {
    /// Measures the free space and broadcasts it, if that is due.
    pub(super) fn poll_free_space(&mut self, now: Time) {
        if now < self.free_space.due && self.free_space.bytes_until_due > 0 {
            return;
        }

        // Tell the storage whether newly written data is likely to be read soon. On the leader it
        // is, because most clients read from the leader.
        self.storage.expect_reads(self.node.role() == RoleKind::Leader);

        // Measure, and schedule the next measurement.
        let measured = self.storage.measure_free_space();
        self.free_space.measured = measured;
        self.free_space.due = now + INTERVAL;
        self.free_space.bytes_until_due =
            measured.map_or(u64::MAX, |bytes| MIN_GROWTH.max(bytes / GROWTH_DIVISOR));

        let Some(bytes) = measured else { return };
        if bytes < LITTLE_SPACE {
            self.reclaim_space(bytes, now);
        }
        let freeing = self.bytes_being_freed(now);
        self.network.report_free_space(self.id, FreeSpace { bytes, freeing });
    }

    /// Reclaims deleted data on a nearly full disk: first from the snapshots, then from the log.
    fn reclaim_space(&mut self, free_space: u64, now: Time) {
        // If enough data has been deleted, `conclude_removal` makes the last applied entry the
        // `last_removal`. `clear_up_to` then requests snapshots until all retained ones cover that
        // entry, and so no longer contain the data.
        let worthwhile_bytes = MIN_GAIN.max(free_space / GAIN_DIVISOR);
        self.shared.conclude_removal(worthwhile_bytes);
        self.disk_space.clear_up_to(self.shared.last_removal());

        // Shrink the log only after a quiet time without large appends or pending snapshots.
        let has_pending_snapshots = !self.snapshots.all_cover(self.disk_space.cleared());
        let has_grown = std::mem::take(&mut self.free_space.has_grown);
        if has_grown || has_pending_snapshots {
            self.free_space.shrink_at = now + QUIET_TIME;
        } else if now >= self.free_space.shrink_at && self.shrink_log() {
            self.free_space.shrink_at = now + SHRINK_INTERVAL;
        }
    }

    /// Returns how many deleted bytes may still take disk space. A deletion counts as freed
    /// `REMOVAL_TIME` after all retained snapshots cover it.
    fn bytes_being_freed(&mut self, now: Time) -> u64 {
        // `removed` and `freed` are totals since the server's start. `removed` counts the bytes
        // that were deleted up to the entry at `index`, and `freed` those that have left the disk.
        let index = self.shared.last_removal();
        let removed = self.shared.removed_bytes();
        let LocalFreeSpace { freed, awaited, .. } = &mut self.free_space;
        if removed > *freed {
            // Track one deletion at a time. Later deletions are picked up once it is freed.
            let removal =
                awaited.get_or_insert(AwaitedRemoval { index, removed, covered_at: None });
            if self.snapshots.all_cover(removal.index) {
                let covered_at = *removal.covered_at.get_or_insert(now);
                if now.since(covered_at) >= REMOVAL_TIME {
                    *freed = removal.removed;
                    *awaited = None;
                }
            }
        }
        removed - *freed
    }

    /// Returns whether this server is the leader and must refuse a large command of this size.
    /// `proposed` holds the sizes of the earlier commands in the same batch.
    pub(super) fn lacks_space_for(&self, bytes: usize, proposed: &[u32]) -> bool {
        // The segments of a simulated disk are smaller than `LARGE_COMMAND`, so an eighth of a
        // segment counts as large, too. The storage's reserve for deletions has the size of one
        // segment, so it reveals that size.
        let segment_size = self.storage.reserve_bytes().map_or(u64::MAX, |(_, size)| size);
        let is_large = bytes >= LARGE_COMMAND || bytes as u64 >= segment_size / 8;
        if !is_large || self.node.role() != RoleKind::Leader {
            return false;
        }

        let needed = bytes as u64 + proposed.iter().copied().map(u64::from).sum::<u64>();
        let now = self.local.at(self.clock.now());
        let is_up = |server| server == self.id || self.node.counts_on(server, now);
        // A lagging follower needs part of its reported free space for entries it lacks.
        let free_space_of = |server| {
            let reported = self.network.free_space_of(server)?.bytes;
            Some(reported.saturating_sub(self.node.unacknowledged_bytes(server, now)))
        };
        !too_full(self.node.configuration(), is_up, free_space_of, needed).is_empty()
    }
}

/// Returns the voters whose lack of free space blocks a write of this many bytes.
///
/// The result is empty if a majority is up and has the space, and also if no majority is up at all.
/// A server whose free space is unknown counts as having enough.
pub(crate) fn too_full(
    members: &Configuration,
    is_up: impl Fn(ServerId) -> bool,
    free_space_of: impl Fn(ServerId) -> Option<u64>,
    bytes: u64,
) -> Vec<ServerId> {
    let is_too_full = |server| free_space_of(server).is_some_and(|free_space| free_space < bytes);
    let has_space = members.reached_by_quorum(|server| is_up(server) && !is_too_full(server));
    // If no majority is up anyway, disk space is not what blocks the write.
    if has_space || !members.reached_by_quorum(&is_up) {
        return Vec::new();
    }

    let mut servers = members.members();
    servers.retain(|server| members.is_voter(*server) && is_up(*server) && is_too_full(*server));
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_without_space_refuses() {
        let members = Configuration::new([1, 2, 3].map(ServerId));
        let refusing = |free_spaces: [Option<u64>; 3], down: &[u64]| {
            let free_space_of = |server: ServerId| free_spaces[server.0 as usize - 1];
            let servers = too_full(&members, |server| !down.contains(&server.0), free_space_of, 10);
            servers.into_iter().map(|server| server.0).collect::<Vec<_>>()
        };
        let small = Some(9);
        let large = Some(10);
        assert_eq!(refusing([large, small, small], &[]), [2, 3]);
        assert_eq!(refusing([large, small, large], &[3]), [2]);
        assert!(refusing([small, large, large], &[]).is_empty());
        assert!(refusing([small, None, None], &[]).is_empty(), "older servers tell nothing");
        assert!(refusing([small, small, small], &[2, 3]).is_empty(), "that is no quorum");
    }
}
