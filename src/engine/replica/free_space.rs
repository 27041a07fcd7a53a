//! Checks whether an upload fits on the disks of a majority, so that it can be refused before it is
//! sent. The check uses the free space that each server last reported (`server/free_space.rs`).

use easy_ext::ext;
use jangada_files::{ByteSize, CHUNK_BYTES};
use jangada_net::internal::FreeSpace;
use jangada_raft::ServerId;

use super::ReplicaHandle;
use crate::server::too_full;

/// The storage overhead of an upload is estimated as the free space divided by this number, plus
/// two chunks. Each log segment may end with one chunk's worth of unused space, which is 1/64 of
/// the segment. Chunks also have headers, and snapshots list them.
const OVERHEAD_PART: u64 = 32;

/// A disk counts as full if the largest upload that fits is smaller than this.
const MIN_FREE_SPACE: u64 = 1 << 20;

/// On a fast link, an upload is sent in large chunks of about 1 MiB. These may leave a sixteenth of
/// a log segment unused, which is more than `OVERHEAD_PART` allows for. So an upload uses large
/// chunks only while its remaining bytes would fit as small chunks, with this much to spare.
const SPARE_FOR_LARGE_CHUNKS: u64 = 128 << 20;

impl ReplicaHandle {
    /// Returns whether any member has too little free space to store the remaining `rest` bytes of
    /// an upload in large chunks.
    pub(super) fn is_short_of_space(&self, rest: u64) -> bool {
        let members = self.cluster_view().members.into_iter();
        let mut free_spaces = members.filter_map(|server| self.transport()?.free_space_of(server));
        free_spaces.any(|free_space| !takes_large_chunks(free_space, rest))
    }
}

/// The methods of [`ReplicaHandle`] that only jangada's own crates use. They are not a stable API.
#[ext(ReplicaHandleFreeSpaceExt)]
pub impl ReplicaHandle {
    /// If no majority has space for an upload of this size, returns a message that names the disks
    /// which are too full. If `counts_freeing` is set, the space that servers are about to free
    /// counts as free. No other server is contacted.
    async fn lack_of_space(&self, bytes: u64, counts_freeing: bool) -> Option<String> {
        let transport = self.transport()?;
        let free_space_of =
            |server| Some(largest_content(transport.free_space_of(server)?, counts_freeing));

        // Usually every disk has enough space, and the server actor need not be asked.
        let is_short =
            |server: &ServerId| free_space_of(*server).is_some_and(|free_space| free_space < bytes);
        if !is_short(&self.id()) && !self.cluster_view().members.iter().any(is_short) {
            return None;
        }

        // Ask the server for its configuration, to find out whether the full disks block a quorum.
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

    /// Returns the size of the largest upload that fits, for each member that has reported its free
    /// space.
    fn free_bytes(&self) -> Vec<(ServerId, u64)> {
        let largest_upload = |&server| {
            let free_space = self.transport()?.free_space_of(server)?;
            Some((server, largest_content(free_space, false)))
        };
        self.cluster_view().members.iter().filter_map(largest_upload).collect()
    }
}

/// Returns whether a disk has enough space to store the remaining `rest` bytes of an upload in
/// large chunks.
fn takes_large_chunks(free_space: FreeSpace, rest: u64) -> bool {
    largest_content(free_space, false).saturating_sub(rest) >= SPARE_FOR_LARGE_CHUNKS
}

/// Returns the size of the largest upload that fits on a disk. If `counts_freeing`, the space that
/// the server is about to free counts as free.
fn largest_content(free_space: FreeSpace, counts_freeing: bool) -> u64 {
    let freeing = if counts_freeing { free_space.freeing } else { 0 };
    let available = free_space.bytes.saturating_add(freeing);
    let usable = (available - available / OVERHEAD_PART).saturating_sub(2 * CHUNK_BYTES as u64);

    // Round down to a tenth of the unit (KiB, MiB, ...), because error messages show sizes with
    // that precision. For example, 3.47 MiB becomes 3.4 MiB.
    let unit = 1024_u64.pow(usable.max(1).ilog(1024));
    let whole_units = usable / unit;
    let tenths = usable % unit * 10 / unit;
    whole_units * unit + (tenths * unit).div_ceil(10)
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
