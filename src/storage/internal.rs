//! The other crates of the workspace need these items of `jangada-storage`. They are not part of
//! the public API, and may change in any release.

use jangada_raft::{Entries, Index};

use crate::Storage;
#[cfg(feature = "disk")]
pub use crate::directory::{
    Access, DataPath, DirectoryLock, DiskJob, Metadata, NEWEST_FORMAT, Simulator, Volume,
    VolumeFile,
};
#[cfg(any(test, feature = "fuzzing"))]
pub use crate::fuzzing::log_recovery;
pub use crate::lists::{ChunkWalk, is_list, list_id, listed, matches_id};
pub use crate::salvage::{DiskLosses, SalvageError};
pub use crate::segments::{LostEntries, Tolerance};
pub use crate::server_disk::{ServerDisk, ServerDiskError};

/// Reads all entries after an index in batches of 4 MiB, because they may not fit into memory.
pub fn read_in_batches(storage: &dyn Storage, mut after: Index) -> impl Iterator<Item = Entries> {
    std::iter::from_fn(move || {
        let entries = storage.read(after, Index(u64::MAX), 4 << 20);
        after = Index(after.0 + entries.len() as u64);
        (!entries.is_empty()).then_some(entries)
    })
}

/// The extension traits, which give public types their internal methods.
pub mod prelude {
    #[cfg(feature = "disk")]
    pub use crate::directory::DataDirExt as _;
    pub use crate::error::StorageErrorExt as _;
    pub use crate::fault::DiskFaultExt as _;
    pub use crate::label::MachineMismatchExt as _;
    pub use crate::memory::MemoryDiskExt as _;
}
