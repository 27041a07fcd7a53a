//! Checks whether an upload fits on the disks of a majority, so that it can be refused before it is
//! sent. The check uses the free space that each server last reported (`server/free_space.rs`).
//!
//! An upload needs more disk space than its size. It enters the log in *chunks*, normally of 256
//! KiB (`CHUNK_BYTES`), and the log is stored in files called *segments*. A chunk that does not fit
//! into the rest of a segment leaves that rest unused.

use easy_ext::ext;
use jangada_files::{ByteSize, CHUNK_BYTES};
use jangada_net::internal::FreeSpace;
use jangada_raft::ServerId;

use super::ReplicaHandle;
use crate::server::too_full;

/// One part in this many of the free space is set aside for the overhead of an upload, and two more
/// chunks besides. For example, 320 MiB of free space take an upload of 309.5 MiB.
///
/// Half of that part is for the unused ends of segments: each segment may waste one chunk, which is
/// 1/64 of its size. The rest is for the headers of chunks, and for listing them in snapshots.
const OVERHEAD_PART: u64 = 32;

/// A disk counts as full if the largest upload that fits is smaller than this.
const MIN_FREE_SPACE: u64 = 1 << 20;

/// How much space must remain free after an upload, for the upload to use large chunks.
///
/// On a fast link, an upload is sent in large chunks of about 1 MiB. These may leave 1/16 of a
/// segment unused, which is more than the 1/32 that is set aside. So an upload switches to normal
/// chunks when a disk would have less than this to spare.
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
        // `too_full` returns no servers if a majority is up and has the space. It also returns none
        // if no majority is up, because space is then not what blocks the upload.
        let disks: Vec<_> =
            too_full(&members, is_up, free_space_of, bytes).into_iter().map(describe).collect();
        (!disks.is_empty()).then(|| disks.join(", "))
    }

    /// Returns whether this server's disk counts as full, even if the space of recently deleted
    /// data, which the server is about to reclaim, counts as free.
    fn is_disk_full(&self) -> bool {
        let free_space = self.transport().and_then(|transport| transport.free_space_of(self.id()));
        free_space.is_some_and(|free_space| largest_content(free_space, true) < MIN_FREE_SPACE)
    }

    /// Returns the size of the largest upload that fits right now, for each member that has
    /// reported its free space. Space that a server is only about to free does not count.
    fn free_bytes(&self) -> Vec<(ServerId, u64)> {
        let largest_upload = |&server| {
            let free_space = self.transport()?.free_space_of(server)?;
            Some((server, largest_content(free_space, false)))
        };
        self.cluster_view().members.iter().filter_map(largest_upload).collect()
    }
}

/// Returns whether a disk has enough space to store the remaining `rest` bytes of an upload in
/// large chunks. Space that the server is only about to free does not count.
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
    // A tenth of a unit is not a whole number of bytes. Round up to the next byte, so that the
    // result does not fall just short of that tenth.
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
