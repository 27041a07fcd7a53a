//! Refuses large writes shortly before the disks are full, so that small ones go on.
//!
//! Once the disks of a majority are full, everything waits behind the entry that does not fit
//! (`disk_space.rs`). So each server tells the others how much room its disk has, and the leader
//! takes a large command only if a majority has room for it. From the same reports, any server can
//! tell in advance that a content would not fit.

use std::time::Duration;

use jangada_net::internal::Room;
use jangada_raft::internal::NodeInspectExt;
use jangada_raft::{Configuration, Index, RoleKind, ServerId, Time};

use super::Server;

/// A command of at least this size is refused if a majority has no room for it.
const LARGE_COMMAND: usize = 16 << 10;
/// How often a server measures its disk, which others may fill, too.
const INTERVAL: Duration = Duration::from_millis(250);
/// A server measures its disk sooner when its log has grown by this part of the room, but by this
/// many bytes at least.
const GROWTH: (u64, u64) = (64, 256 << 10);
/// With less room than this, the space of what is deleted is freed at once.
const LITTLE_ROOM: u64 = 256 << 20;
/// Freeing space at once is worth it for this part of the room, but for this many bytes at least.
const WORTH_FREEING: (u64, u64) = (16, 1 << 20);
/// A server that has neither appended much nor deleted much for this long may shrink its log.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// A server tries to shrink its log again after this long: a follower may have needed the log.
const SHRINK_INTERVAL: Duration = Duration::from_secs(10);
/// However little room there is, the log may grow by this much between two snapshots.
const MIN_UNSAVED_BYTES: u64 = 1 << 20;
/// How long the disk may take to remove the files that no snapshot needs any more.
const REMOVAL_TIME: Duration = Duration::from_secs(3);

/// What a server knows about the room on its own disk.
#[derive(Default)]
pub(super) struct OwnRoom {
    /// When to measure it again, and after how many more bytes of the log.
    due: Time,
    bytes_until_due: u64,
    /// The room when it was last measured.
    measured: Option<u64>,
    /// Whether the log has grown by the size of a large command at once since it was measured.
    has_grown: bool,
    /// When the log may be shrunk.
    shrink_at: Time,
    /// How many of the bytes that were ever removed from the state take no space any more.
    freed: u64,
    /// The next removal to wait for.
    awaited: Option<AwaitedRemoval>,
}

struct AwaitedRemoval {
    index: Index,
    /// All bytes that were removed up to that entry.
    removed: u64,
    /// Since when no snapshot contains them.
    covered_at: Option<Time>,
}

impl OwnRoom {
    /// Returns how far the log may grow beyond the latest snapshot. The next one may need as much
    /// space again, and a server whose disk is full has to fetch what none of its snapshots has.
    pub(super) fn most_unsaved_bytes(&self) -> u64 {
        self.measured.map_or(u64::MAX, |room| room.max(MIN_UNSAVED_BYTES))
    }

    pub(super) fn is_little(&self) -> bool {
        self.measured.is_some_and(|room| room < LITTLE_ROOM)
    }

    pub(super) fn note_appended(&mut self, bytes: u64) {
        self.bytes_until_due = self.bytes_until_due.saturating_sub(bytes);
        self.has_grown |= bytes >= LARGE_COMMAND as u64;
    }
}

impl Server {
    /// Measures the disk and tells the others, if it is time.
    pub(super) fn poll_room(&mut self, now: Time) {
        if now < self.room.due && self.room.bytes_until_due > 0 {
            return;
        }
        // Most clients read from the leader.
        self.storage.expect_reads(self.node.role() == RoleKind::Leader);
        let measured = self.storage.measure_room();
        (self.room.measured, self.room.due) = (measured, now + INTERVAL);
        self.room.bytes_until_due = measured.map_or(u64::MAX, |it| GROWTH.1.max(it / GROWTH.0));
        let Some(bytes) = measured else { return };
        if bytes < LITTLE_ROOM {
            self.free_space(bytes, now);
        }
        let freeing = self.freeing(now);
        self.network.tell_room(self.id, Room { bytes, freeing });
    }

    /// Frees what was deleted from a disk with little `room`: first the snapshots let go of it, and
    /// then the log.
    fn free_space(&mut self, room: u64, now: Time) {
        self.shared.conclude_removal(WORTH_FREEING.1.max(room / WORTH_FREEING.0));
        self.disk_space.clear_up_to(self.shared.last_removal());
        let is_clearing = !self.snapshots.all_cover(self.disk_space.cleared());
        if std::mem::take(&mut self.room.has_grown) || is_clearing {
            self.room.shrink_at = now + QUIET_TIME;
        } else if now >= self.room.shrink_at && self.shrink_log() {
            self.room.shrink_at = now + SHRINK_INTERVAL;
        }
    }

    /// Returns how many bytes were removed from the state, and may still take space.
    fn freeing(&mut self, now: Time) -> u64 {
        let (index, removed) = (self.shared.last_removal(), self.shared.removed_bytes());
        let OwnRoom { freed, awaited, .. } = &mut self.room;
        if removed > *freed {
            let next = awaited.get_or_insert(AwaitedRemoval { index, removed, covered_at: None });
            if self.snapshots.all_cover(next.index)
                && now.since(*next.covered_at.get_or_insert(now)) >= REMOVAL_TIME
            {
                (*freed, *awaited) = (next.removed, None);
            }
        }
        removed - *freed
    }

    /// Whether this server leads, and a command of this size is large and does not fit. It would
    /// follow the commands of the sizes in `proposed`.
    pub(super) fn lacks_room_for(&self, bytes: usize, proposed: &[u32]) -> bool {
        // The segments of a simulated disk are smaller than a large command.
        let segment = self.storage.reserve_bytes().map_or(u64::MAX, |(_, whole)| whole);
        let is_large = bytes >= LARGE_COMMAND || bytes as u64 >= segment / 8;
        if !is_large || self.node.role() != RoleKind::Leader {
            return false;
        }
        let needed = bytes as u64 + proposed.iter().copied().map(u64::from).sum::<u64>();
        let now = self.local.at(self.clock.now());
        let is_up = |server| server == self.id || self.node.counts_on(server, now);
        // A follower that lags has told of room that is spoken for.
        let room_of = |server| {
            let told = self.network.room_of(server)?.bytes;
            Some(told.saturating_sub(self.node.unacknowledged_bytes(server, now)))
        };
        !too_full(self.node.configuration(), is_up, room_of, needed).is_empty()
    }
}

/// Returns the voters whose disks have no room for this many bytes, if a majority is up but has
/// none without them. A server whose room is unknown counts as having enough.
pub(crate) fn too_full(
    members: &Configuration,
    is_up: impl Fn(ServerId) -> bool,
    room_of: impl Fn(ServerId) -> Option<u64>,
    bytes: u64,
) -> Vec<ServerId> {
    let is_too_full = |server| room_of(server).is_some_and(|room| room < bytes);
    if members.reached_by_quorum(|server| is_up(server) && !is_too_full(server))
        || !members.reached_by_quorum(&is_up)
    {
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
    fn only_a_majority_without_room_refuses() {
        let members = Configuration::new([1, 2, 3].map(ServerId));
        let refusing = |rooms: [Option<u64>; 3], down: &[u64]| {
            let room_of = |server: ServerId| rooms[server.0 as usize - 1];
            let servers = too_full(&members, |server| !down.contains(&server.0), room_of, 10);
            servers.into_iter().map(|server| server.0).collect::<Vec<_>>()
        };
        let (small, large) = (Some(9), Some(10));
        assert_eq!(refusing([large, small, small], &[]), [2, 3]);
        assert_eq!(refusing([large, small, large], &[3]), [2]);
        assert!(refusing([small, large, large], &[]).is_empty());
        assert!(refusing([small, None, None], &[]).is_empty(), "older servers tell nothing");
        assert!(refusing([small, small, small], &[2, 3]).is_empty(), "that is no quorum");
    }
}
