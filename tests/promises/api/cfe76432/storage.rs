//! `jangada_storage` of commit cfe76432. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_storage = jangada::storage: {
        ChunkReader, ChunkWrite, DataDirError, DiskError, DiskFault, DiskKind, DiskMetrics,
        DiskSpeed, DiskUsage, Durable, ExpectedIdentity, FileId, Identity, Inspection, LogDumpLine,
        LogSummary, MAX_CHUNK_BYTES, MachineMismatch, MemoryDisk, Recovered, Reserve, Salvage,
        Snapshot, Storage, StorageError, TornTail, WriteId, inspect,
    }
    jangada_storage = jangada_node = jangada::node = jangada::storage: { DataDir }
}

variants! {
    DataDirError { Machine(MachineMismatch) }
    MachineMismatch { Unrecorded(String) }
    StorageError { Machine(String) }
}

open_variants! {
    DataDirError::HasMachine { path: PathBuf, found: raft::MachineName };
    MachineMismatch::Named { path: PathBuf, found: raft::MachineName, runs: raft::MachineName };
    MachineMismatch::Contents { path: PathBuf, found: raft::MachineName, runs: raft::MachineName };
    MachineMismatch::Unnamed { path: PathBuf, runs: raft::MachineName };
}

implements! {
    for DataDirError { From<MachineMismatch> }
    for MachineMismatch { Value + StdError }
}

functions! { DataDir:
    fn machine_of(path: &Path) -> Result<Option<raft::MachineName>, DataDirError>;
    fn adopt(path: &Path, machine: raft::MachineName, replaced: Option<raft::MachineName>)
        -> Result<(), DataDirError>;
}
