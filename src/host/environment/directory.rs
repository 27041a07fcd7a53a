//! A running server sees its data directory as an [`OpenDirectory`], whether that is on real files
//! or on a disk in memory.

use std::path::PathBuf;
use std::sync::Arc;

use jangada_raft::ServerId;
use jangada_storage::{DataDirError, DiskMetrics, DiskUsage, Identity, Storage, TornTail};

/// What was read from a data directory when it was opened, and the ways to write to it.
pub struct OpenDirectory {
    /// Where the directory is.
    pub path: PathBuf,
    /// The cluster and the server that own it.
    pub identity: Identity,
    /// The founders of the cluster; none if this server has joined it.
    pub founders: Vec<ServerId>,
    /// Whether it takes all founders to found the cluster.
    pub is_unanimous: bool,
    /// The record of how the cluster was founded.
    pub charter: Option<String>,
    /// Replaces the charter.
    pub set_charter: Setter<str>,
    /// The feature level that a program must understand to open the directory.
    pub level: u32,
    /// Raises that level.
    pub set_level: Setter<u32>,
    /// The level at which this founder wants its cluster to begin.
    pub founding_level: Option<u32>,
    /// The end of the log that a crash had torn, and that was cut off.
    pub torn: Option<TornTail>,
    /// The metrics of the disk.
    pub metrics: DiskMetrics,
    /// The log and the snapshots.
    pub log: Box<dyn OpenLog>,
}

/// Writes a value durably, from any thread.
type Setter<T> = Arc<dyn Fn(&T) -> Result<(), DataDirError> + Send + Sync>;

/// The log of an open directory. Dropping it has the effect of a crash.
pub trait OpenLog {
    /// Returns a handle through which the server reads and writes.
    fn storage(&self) -> Box<dyn Storage>;

    /// Has a disk that works on another thread call `wake` whenever writes have become durable.
    fn on_progress(&self, wake: Box<dyn Fn() + Send + Sync>);

    /// Returns how much space the log and the snapshots take, and whether the disk is full.
    fn usage(&self) -> (DiskUsage, bool);

    /// Makes everything durable that was written.
    fn close(self: Box<Self>) -> Result<(), DataDirError>;
}
