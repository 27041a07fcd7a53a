//! Checks whether an upload fits on the disks of a majority, so that it can be refused before it is
//! sent. The check uses the free space that each server last reported (`server/free_space.rs`).

use easy_ext::ext;
use jangada_files::{ByteSize, CHUNK_BYTES};
use jangada_net::internal::FreeSpace;
use jangada_raft::ServerId;

use super::ReplicaHandle;
use crate::server::too_full;

/// A content leaves this part of the free space, and two chunks. Each segment of the log may end with an
/// unused chunk's worth, which is 1/64 of it, and chunks have headers and are named in snapshots.
const OVERHEAD_PART: u64 = 32;

/// A disk with less free space for contents counts as full.
const MIN_FREE_SPACE: u64 = 1 << 20;

/// A large chunk may leave a sixteenth of a segment unused. So a content gets such chunks only while
/// its rest would fit in small ones, with this much to spare.
const SPARE_FOR_LARGE_CHUNKS: u64 = 128 << 20;

impl ReplicaHandle {
    /// Returns whether a member has too little free space to take the `rest` of a content in large chunks.
    pub(super) fn is_short_of_space(&self, rest: u64) -> bool {
        let members = self.cluster_view().members.into_iter();
        let mut free_spaces = members.filter_map(|server| self.transport()?.free_space_of(server));
        free_spaces.any(|free_space| !takes_large_chunks(free_space, rest))
    }
}

/// The methods of [`ReplicaHandle`] that are for the other crates, and not for programs.
#[ext(ReplicaHandleFreeSpaceExt)]
pub impl ReplicaHandle {
    /// Names the disks that are too full, if no majority has space for a content of this size. What
    /// they are about to free counts as free space if `hopeful`. Contacts no other server.
    async fn lack_of_space(&self, bytes: u64, hopeful: bool) -> Option<String> {
        let transport = self.transport()?;
        let free_space_of =
            |server| Some(largest_content(transport.free_space_of(server)?, hopeful));
        let is_short =
            |server: &ServerId| free_space_of(*server).is_some_and(|free_space| free_space < bytes);
        if !is_short(&self.id()) && !self.cluster_view().members.iter().any(is_short) {
            return None;
        }
        let members = self.observe().await?.raft.configuration;
        let is_up = |server| server == self.id() || transport.reaches(server);
        let describe = |server: ServerId| {
            let free_space = ByteSize(free_space_of(server).unwrap_or(0));
            format!("the disk of {server} is too full ({free_space} left)")
        };
        let disks: Vec<_> =
            too_full(&members, is_up, free_space_of, bytes).into_iter().map(describe).collect();
        (!disks.is_empty()).then(|| disks.join(", "))
    }

    /// Returns whether this server's disk counts as full, even with what it is about to free.
    fn is_disk_full(&self) -> bool {
        let free_space = self.transport().and_then(|transport| transport.free_space_of(self.id()));
        free_space.is_some_and(|free_space| largest_content(free_space, true) < MIN_FREE_SPACE)
    }

    /// Returns how large a content fits on the disk of each member that has told of its free space.
    fn free_bytes(&self) -> Vec<(ServerId, u64)> {
        let free = |&server| {
            Some((server, largest_content(self.transport()?.free_space_of(server)?, false)))
        };
        self.cluster_view().members.iter().filter_map(free).collect()
    }
}

fn takes_large_chunks(free_space: FreeSpace, rest: u64) -> bool {
    largest_content(free_space, false).saturating_sub(rest) >= SPARE_FOR_LARGE_CHUNKS
}

/// Returns the size of the largest content of which every chunk finds space. It is rounded down to
/// the tenth of a unit that a message shows.
fn largest_content(free_space: FreeSpace, hopeful: bool) -> u64 {
    let bytes = free_space.bytes.saturating_add(if hopeful { free_space.freeing } else { 0 });
    let bytes = (bytes - bytes / OVERHEAD_PART).saturating_sub(2 * CHUNK_BYTES as u64);
    let unit = 1024_u64.pow(bytes.max(1).ilog(1024));
    bytes / unit * unit + (bytes % unit * 10 / unit * unit).div_ceil(10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_content_that_just_fits_is_accepted_and_gets_small_chunks() {
        let free_space = FreeSpace { bytes: 944 << 20, freeing: 0 };
        assert_eq!(largest_content(free_space, false), 914 << 20);
        assert!(takes_large_chunks(free_space, 786 << 20));
        assert!(!takes_large_chunks(free_space, 787 << 20));
    }
}
