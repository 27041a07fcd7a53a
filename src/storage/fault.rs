//! Scenarios and simulations choose the kind of their disks ([`DiskKind`]), and inject faults into
//! them ([`DiskFault`]). This module only names the faults; `server_disk.rs` applies them.

use easy_ext::ext;

/// Which kind of disk the servers of a sandbox have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DiskKind {
    /// Plain memory: syncs take time, a crash loses what is not synced, and nothing else goes
    /// wrong.
    #[default]
    Memory,
    /// Simulated disks that can have faults. They store the same segment log as real disks.
    Simulated,
}

/// A disk fault, or the end of one.
///
/// [`Flip`](Self::Flip), [`Rot`](Self::Rot), [`Lose`](Self::Lose) and
/// [`Misdirect`](Self::Misdirect) corrupt data that is already on the disk and synced. This is
/// equivalent to a write that went wrong in the first place. A server notices the corruption when
/// it reads the data: when it starts, or when it needs data that is no longer in memory. If the
/// data is compacted away before that, the corruption is never noticed.
///
/// These faults corrupt only chunks of the snapshot and *protected* records. A record is protected
/// once a later record in the log states that it was fsynced. In any other record, recovery could
/// not distinguish corruption from a write torn by a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// The disk is full: writes wait.
    Full,
    /// The disk has no free space, as when another program has filled it, except for the *reserve*
    /// that the log set aside for this case. The log can still write to the space that it has
    /// allocated, and may use the reserve to free space.
    Low,
    /// The disk has space again.
    Free,
    /// The next sync fails, and each write that it was to cover is randomly lost or kept.
    FailSync,
    /// The next crash tears what is not synced: each write is randomly lost, kept, or kept in part.
    /// Without this fault, a crash loses all unsynced writes.
    Tear,
    /// One bit flips in a record of the log or in a chunk of the snapshot.
    Flip,
    /// A bit flips in every chunk of the snapshot of which the disk has only one copy. The storage
    /// still lists these chunks, but cannot read them. The server can fetch them from other
    /// servers.
    Rot,
    /// The last protected write never reached the disk.
    Lose,
    /// The last protected write went to the wrong place on the disk.
    Misdirect,
    /// Everything on the disk is lost; only possible while the server is down.
    Destroy,
    /// Ends all faults: the disk has space, no latency and no stall, and neither a sync nor a crash
    /// goes wrong. Corrupted data stays corrupted.
    Mend,
}

/// The methods of [`DiskFault`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(DiskFaultExt)]
pub impl DiskFault {
    /// Returns whether the fault may make a server fail, or lose what was written.
    fn harms(self) -> bool {
        match self {
            Self::FailSync
            | Self::Flip
            | Self::Rot
            | Self::Lose
            | Self::Misdirect
            | Self::Destroy => true,
            Self::Full | Self::Low | Self::Free | Self::Tear | Self::Mend => false,
        }
    }
}
