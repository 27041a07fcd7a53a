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
    /// The segment log, as it runs on real disks, on simulated disks that can have faults.
    Simulated,
}

/// A disk fault, or the end of one.
///
/// [`Flip`](Self::Flip), [`Rot`](Self::Rot), [`Lose`](Self::Lose) and
/// [`Misdirect`](Self::Misdirect) corrupt data that is already on the disk and synced. This is
/// equivalent to a write that went wrong in the first place. A server notices the corruption when
/// it reads the data: when it starts, or when it needs data that is no longer in memory. Data that
/// is compacted first is never read.
///
/// These faults corrupt only chunks of the snapshot and *protected* records. A record is protected
/// once a later write or sync mark states that it was fsynced. In any other record, recovery could
/// not distinguish corruption from a write torn by a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// The disk is full: writes wait.
    Full,
    /// The disk has no free space except its reserve, as when another program has filled it. The
    /// log can still write to the space that it has allocated, and may use the reserve to free
    /// space.
    Low,
    /// The disk has space again.
    Free,
    /// The next sync fails, and each write that it was to cover is randomly lost or kept.
    FailSync,
    /// The next crash tears what is not synced: each write is randomly lost, kept, or kept in part.
    /// Without this, all of it is lost.
    Tear,
    /// One bit flips in a record of the log or in a chunk of the snapshot.
    Flip,
    /// A bit flips in every chunk of the snapshot of which the disk has only one copy. The storage
    /// still lists them, but cannot read them. The server can get them from the others.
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

/// The methods of [`DiskFault`] that are for the other crates, and not for programs.
#[ext(DiskFaultExt)]
pub impl DiskFault {
    /// Whether the fault may make a server fail, or lose what was written.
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
