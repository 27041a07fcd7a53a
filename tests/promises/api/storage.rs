//! `jangada::storage` of release 0.1.0. Never edit this file to make it compile.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use jangada::raft;
use jangada::storage::{
    ChunkReader, ChunkWrite, DataDir, DataDirError, DiskError, DiskFault, DiskKind, DiskMetrics,
    DiskSpeed, DiskUsage, Durable, ExpectedIdentity, FileId, Identity, Inspection, LogDumpLine,
    LogSummary, MAX_CHUNK_BYTES, MemoryDisk, Recovered, Reserve, Salvage, Snapshot, Storage,
    StorageError, TornTail, WriteId, inspect,
};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;
use uuid::Uuid;

use super::{Local, Value};

constants! {
    MAX_CHUNK_BYTES: usize;
}

structs! {
    ChunkWrite(u64);
    DiskMetrics { sync_seconds: Histogram, written_bytes: Counter };
    DiskUsage { log_bytes: u64, snapshot: raft::Position, chunk_bytes: u64 };
    Durable { write: WriteId, term: raft::Term, last: raft::Index, chunks: ChunkWrite };
    ExpectedIdentity { cluster: Option<Uuid>, server: Option<raft::ServerId> };
    Identity { cluster: Uuid, server: raft::ServerId };
    Inspection {
        identity: Identity, summary: LogSummary, damage: Option<StorageError>,
        in_use: Option<Option<u32>>,
    };
    LogDumpLine {
        file: FileId, at: u64, sequence: u64, entry: Option<raft::Position>, kind: &'static str,
        bytes: u64, text: String,
    };
    Recovered { persistent: raft::PersistentState, torn: Option<TornTail> };
    Salvage {
        last: raft::Position, snapshot: raft::Position, old_cluster: Uuid, new_cluster: Uuid,
        lost_chunks: Vec<raft::ChunkId>,
    };
    Snapshot { meta: raft::SnapshotMeta, chunks: Arc<[raft::ChunkId]> };
    TornTail { file: FileId, at: u64 };
    WriteId(u64);
}

fields! {
    LogSummary { torn: Option<TornTail> };
}

enums! {
    DiskFault { Full, Low, Free, FailSync, Tear, Flip, Rot, Lose, Misdirect, Destroy, Mend }
    DiskKind { Memory, Simulated }
    DiskSpeed { Latency(Duration), Stalled }
    FileId { Log(u64), Pack(u64) }
    Reserve { None, Whole, Spent }
}

variants! {
    DataDirError {
        NotFound { path: PathBuf }, NotEmpty { path: PathBuf, entry: String },
        InUse { path: PathBuf, process: Option<u32> }, InsecureMode { path: PathBuf, mode: u32 },
        Unreadable { path: PathBuf, what: &'static str },
        Format { path: PathBuf, found: u32, reads: u32 },
        IdentityMismatch { path: PathBuf, found: Identity, expected: Identity },
        Sound { path: PathBuf }, SalvageFailed { path: PathBuf, error: String },
        Storage { path: PathBuf, identity: Identity, error: Box<StorageError> },
        Io { action: &'static str, path: PathBuf, error: String },
    }
    DiskError {
        Sync, Gone(FileId), Unreadable { file: FileId, at: u64, error: String },
        Io { action: &'static str, path: String, error: String }, ThreadEnded,
    }
    StorageError {
        NotFormatted, NotEmpty(FileId), Damaged { file: FileId, at: u64, sequence: u64 },
        Truncated { file: FileId, bytes: u64 }, Unreadable { file: FileId, at: u64 },
        ReadFailed(DiskError),
        ChunkLost { chunk: raft::ChunkId, unreadable: Option<(FileId, u64)> }, Snapshot(String),
        Diverged(raft::Index),
        IdentityMismatch { file: FileId, found: Identity, expected: Identity },
        Format { file: FileId, found: u32, expected: u32 }, NoRoom { bytes: u64 },
        Backlog { bytes: u64, limit: u64 }, Disk(DiskError),
    }
}

implements! {
    impl[S: ChunkReader] for Rc<RefCell<S>> { ChunkReader }
    for ChunkWrite { Value + Copy + Default + Ord }
    for DataDir { Debug + Unpin }
    for DataDirError { Value + Error }
    for DiskError { Value + Error }
    for StorageError { From<DiskError> }
    for DiskFault { Value + Copy }
    for DiskKind { Value + Copy + Default }
    for DiskMetrics { Clone + Debug + Default + Send + Sync + Unpin }
    for DiskSpeed { Value + Copy + Default }
    for DiskUsage { Value + Copy + Default }
    for Durable { Value + Copy + Default }
    for ExpectedIdentity { Value + Copy + Default }
    for FileId { Value + Copy + Display + Hash + Ord }
    for Identity { Value + Copy + Display }
    for Inspection { Value }
    for LogDumpLine { Value + Display }
    for LogSummary { Value + Default + Display }
    for MemoryDisk { ChunkReader + Clone + Storage + Unpin }
    for Recovered { Value }
    for Reserve { Value + Copy }
    for Salvage { Value + Display }
    for Snapshot { Value + Default }
    impl[T: Storage] for T { ChunkReader }
    impl[S: Storage + 'static] for Rc<RefCell<S>> { Storage }
    for StorageError { Value + Error }
    for TornTail { Value + Copy + Display }
    for WriteId { Value + Copy + Default + Ord }
}

functions! {
    fn inspect(path: &Path, on_line: impl FnMut(&LogDumpLine)) -> Result<Inspection, DataDirError>;
}

functions! { DataDir:
    fn create(path: &Path, identity: &Identity, founding: &raft::PersistentState)
        -> Result<(), DataDirError>;
    fn salvage(old: &Path, path: &Path, cluster: Uuid,
        mend: impl FnOnce(&mut dyn Storage, &[raft::ChunkId]) -> Result<(), StorageError>)
        -> Result<Salvage, DataDirError>;
    fn open(path: &Path, expected: ExpectedIdentity) -> Result<DataDir, DataDirError>;
    fn on_progress(it: &DataDir, wake: impl Fn() + Send + Sync + 'static);
    fn identify(path: &Path, expected: ExpectedIdentity) -> Result<Identity, DataDirError>;
    fn reformat_joining(path: &Path) -> Result<Option<PathBuf>, DataDirError>;
    fn identity(it: &DataDir) -> Identity;
    fn path(it: &DataDir) -> &Path;
    fn storage(it: &DataDir) -> Box<dyn Storage>;
    fn founders(it: &DataDir) -> Vec<raft::ServerId>;
    fn sizes(it: &DataDir) -> DiskUsage;
    fn torn(it: &DataDir) -> Option<TornTail>;
    fn is_full(it: &DataDir) -> bool;
    fn metrics(it: &DataDir) -> DiskMetrics;
    fn close(it: DataDir) -> Result<(), DataDirError>;
}

functions! { MemoryDisk:
    fn new(founding: &raft::PersistentState) -> MemoryDisk;
    fn set_speed(it: &MemoryDisk, speed: DiskSpeed);
    fn speed(it: &MemoryDisk) -> DiskSpeed;
    fn summary(it: &MemoryDisk) -> (raft::Term, Option<raft::ServerId>, raft::Position);
    fn crash(it: &MemoryDisk);
    fn flush(it: &MemoryDisk);
}

functions! { StorageError:
    fn must_join_again(it: &StorageError) -> bool;
}

impl ChunkReader for Local {
    fn chunk(&self, _: &raft::ChunkId) -> Option<Bytes> {
        unreachable!()
    }
    fn has_chunk(&self, _: &raft::ChunkId) -> bool {
        unreachable!()
    }
}

const _: Option<&dyn ChunkReader> = None;

functions! { ChunkReader:
    fn chunk_range[T: ChunkReader](it: &T, arg1: &raft::ChunkId, arg2: Range<usize>)
        -> Option<Bytes>;
}

impl Storage for Local {
    fn load(&self) -> Recovered {
        unreachable!()
    }
    fn save_vote(&mut self, _: raft::Term, _: Option<raft::ServerId>) -> WriteId {
        unreachable!()
    }
    fn save_recovered(&mut self) -> WriteId {
        unreachable!()
    }
    fn append(&mut self, _: raft::Index, _: raft::Entries) -> WriteId {
        unreachable!()
    }
    fn read(&self, _: raft::Index, _: raft::Index, _: u64) -> raft::Entries {
        unreachable!()
    }
    fn put_chunk(&mut self, _: raft::ChunkId, _: Bytes) -> ChunkWrite {
        unreachable!()
    }
    fn save_snapshot(&mut self, _: Snapshot, _: bool) -> WriteId {
        unreachable!()
    }
    fn snapshot(&self) -> Option<Snapshot> {
        unreachable!()
    }
    fn compact(&mut self, _: raft::Index) {}
    fn discard_chunks(&mut self, _: BTreeSet<raft::ChunkId>) {}
    fn sync(&mut self, _: raft::Time) {}
    fn durable(&mut self, _: raft::Time) -> Result<Durable, StorageError> {
        unreachable!()
    }
    fn deadline(&self) -> Option<raft::Time> {
        unreachable!()
    }
}

const _: Option<&dyn Storage> = None;

functions! { Storage:
    fn evict_entries[T: Storage](it: &mut T, arg1: raft::Index);
    fn replace_chunk[T: Storage](it: &mut T, id: raft::ChunkId, bytes: Bytes) -> ChunkWrite;
    fn take_lost_chunk[T: Storage](it: &mut T) -> Option<raft::ChunkId>;
    fn chunk_error[T: Storage](it: &T, id: raft::ChunkId) -> StorageError;
    fn pin_chunks[T: Storage](it: &mut T, arg1: BTreeSet<raft::ChunkId>);
    fn is_full[T: Storage](it: &T) -> bool;
    fn reserve[T: Storage](it: &T) -> Reserve;
    fn use_reserve[T: Storage](it: &mut T) -> bool;
    fn chunks[T: Storage](it: &T) -> Option<Box<dyn ChunkReader>>;
}
