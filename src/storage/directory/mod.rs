//! A [`DataDir`] is the directory in which a server process keeps its data: the segment log on real
//! files, and the identity of the server. This module creates, opens and salvages such directories,
//! and makes its system calls through a [`Volume`], which a simulation can replace. Most functions
//! of `DataDir` delegate to a `DataPath`, which is a path together with its volume.
//!
//! In the table below, a *node* is a server that runs a custom state machine. The *charter* records
//! how the cluster was bootstrapped, and the *reserve* is space that is set aside for a full disk.
//!
//! | in the directory | what |
//! |---|---|
//! | `identity` | format, cluster, server, initial members, charter and state machine, as text |
//! | `lock` | locked by the process that uses the directory; contains its process ID as text |
//! | `log/00000001.log` ... | the segments of the log |
//! | `log/00000001.pack` ... | the chunks of the snapshots |
//! | `log/*.new` | the reserve, and unused files, which are removed when the directory is opened |
//! | `blackbox/00000001.box` ... | a recording of the Raft core's inputs (`blackbox/`) |
//! | `machine/` | nodes only: the files of a state machine that keeps its state on disk |
//! | `addresses` | nodes only: the addresses of the node's peers |
//! | `applied/hashes-1` | nodes only: the hashes of the state after the latest commands |
//! | `applied/program-1.json` | nodes only: the binary that served last, and its types' structure |
//! | `skip` | nodes only: the commands that an operator has told the node to skip |
//! | `damaged-1` ... | logs that [`DataDir::reformat_joining`] moved aside |
//! | `log.new` | a log that is being created |
//!
//! The directory and its files are created for their owner alone (modes 0700 and 0600). A platform
//! that mounts the directory may own it and set other modes. `segments/record.rs` and
//! `segments/payload.rs` specify the format of the log's files.

mod creation;
mod disk;
mod error;
mod identity_file;
mod inspect;
mod machine;
mod metrics;
mod node_files;
mod path;
mod presence;
mod reader;
mod salvage;
#[cfg(test)]
mod tests;
mod vfs;
mod volume;
mod writer;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use easy_ext::ext;
use jangada_raft::{ChunkId, PersistentState, ServerId, Time};
use uuid::Uuid;

use super::label::Label;
use super::salvage::{DiskLosses, Salvage};
use super::segments::{Options, SegmentLog, Tolerance};
use super::{DiskUsage, FileId, Reserve, Storage, StorageError, TornTail};
use crate::identity::Identity;
use disk::FileDisk;
pub use error::DataDirError;
pub use identity_file::NEWEST_FORMAT;
use identity_file::{Founders, Levels};
pub use inspect::{Inspection, inspect};
use machine::DirectoryLabel;
pub use metrics::DiskMetrics;
pub use path::{DataPath, DiskJob, Simulator};
use presence::Presence;
pub use volume::{Access, DirectoryLock, Metadata, Volume, VolumeFile};

/// The directory of the log.
const LOG: &str = "log";
/// The name of the log's directory while it is being created.
const NEW_LOG: &str = "log.new";

/// The limits of a log on files: segments and packs of 16 MiB, and 2 MiB of its entries in memory.
pub(crate) const FILE_OPTIONS: Options = Options {
    segment_bytes: 16 << 20,
    backlog_bytes: 128 << 20,
    pack_bytes: 16 << 20,
    unreferenced_bytes: 1 << 30,
    cached_bytes: 2 << 20,
    shares_payloads: true,
    list_length: 64,
    salt: 0,
};

/// A server's data directory. While it is open, no other process can open it.
///
/// Dropping it, along with every storage that it returned, has the effect of a crash: data that was
/// not durable may be lost. [`close`](Self::close) shuts it down in an orderly way.
pub struct DataDir {
    data: DataPath,
    identity: Identity,
    /// What the file `identity` said about the bootstrap when the directory was opened.
    founders: Founders,
    /// What the file `identity` said about feature levels when the directory was opened.
    levels: Levels,
    log: Rc<RefCell<SegmentLog<FileDisk>>>,
    metrics: DiskMetrics,
    /// The callback that `on_progress` sets. The disk's thread shares this cell.
    wake: Arc<OnceLock<Wake>>,
    /// Detects that the directory's files were deleted or replaced while it is open.
    presence: RefCell<Presence>,
}

/// A callback that the disk's thread runs whenever a batch has ended.
type Wake = Box<dyn Fn() + Send + Sync>;

/// The identity that a data directory must have. A field that is `None` accepts any value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExpectedIdentity {
    /// The cluster.
    pub cluster: Option<Uuid>,
    /// The server.
    pub server: Option<ServerId>,
}

impl std::fmt::Debug for DataDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataDir").finish_non_exhaustive()
    }
}

impl DataDir {
    /// Creates the data directory of a new server, for an initial or a joining member
    /// ([`PersistentState::joining`]). The directory and its parents are created if they do not
    /// exist. If a crash interrupted an earlier attempt, the creation starts over. `founding` is
    /// the Raft state that the new log starts with.
    ///
    /// # Errors
    /// If the directory contains anything else, or the disk cannot be written.
    pub fn create(
        path: &Path,
        identity: &Identity,
        founding: &PersistentState,
    ) -> Result<(), DataDirError> {
        DataPath::real(path).create(identity, founding)
    }

    /// Creates a data directory at `path` with all the data of the directory at `old`. The new
    /// directory is for the same server, but as the only member of `cluster`. Use this when a
    /// cluster has permanently lost its majority. The server can still start from the old
    /// directory. If the server runs a custom state machine, its files `skip`,
    /// `applied/program-1.json` and `applied/hashes-1` are copied too.
    ///
    /// The old log may be corrupted, as long as its latest vote, its latest snapshot and the
    /// entries after that are intact.
    ///
    /// If some chunks cannot be read, `repair` is called with the new storage and these chunks.
    /// `repair` must replace the snapshot if the server needs one of the chunks, or return an error
    /// if the server could not start.
    ///
    /// # Errors
    /// Fails for the same reasons as [`open`](Self::open) and [`create`](Self::create), if the log
    /// may have lost its latest vote, its latest snapshot or a later entry, or if `repair` fails.
    /// No data directory is created then.
    pub fn salvage(
        old: &Path,
        path: &Path,
        cluster: Uuid,
        repair: impl FnOnce(&mut dyn Storage, &[ChunkId]) -> Result<(), StorageError>,
    ) -> Result<Salvage, DataDirError> {
        let repair = |storage: &mut dyn Storage, lost: &DiskLosses| repair(storage, &lost.chunks);
        let new = DataPath::real(path);
        let (salvage, _former_cluster) =
            DataPath::real(old).salvage(&new, cluster, Tolerance::Chunks, repair)?;
        Ok(salvage)
    }

    /// Opens a data directory and reads its log.
    ///
    /// # Errors
    /// If there is no data directory, if another process uses it, if it belongs to another server
    /// or has another format, or if the server must not start from it.
    pub fn open(path: &Path, expected: ExpectedIdentity) -> Result<Self, DataDirError> {
        DataPath::real(path).open(expected)
    }

    /// Makes the disk's thread call `wake` whenever a batch of writes has ended, which is when the
    /// result of [`Storage::durable`] may change. Call this once, when the server has started, and
    /// pass a callback that calls the server's `ReplicaHandle::wake`.
    pub fn on_progress(&self, wake: impl Fn() + Send + Sync + 'static) {
        // If a callback is set already, it stays.
        let _ = self.wake.set(Box::new(wake));
    }

    /// Returns the identity of a data directory, whether it is in use or not.
    ///
    /// # Errors
    /// If there is no data directory, or if it belongs to another server or has another format.
    pub fn identify(path: &Path, expected: ExpectedIdentity) -> Result<Identity, DataDirError> {
        DataPath::real(path).identify(expected)
    }

    /// Replaces a corrupted log with an empty one. The server then joins the cluster again: it
    /// neither votes nor acknowledges anything until it has recovered from a quorum. The old log,
    /// if there was one, is not deleted but moved aside, and its new path is returned.
    ///
    /// # Errors
    /// If there is no data directory, if another process uses it, or if its log is not corrupted.
    pub fn reformat_joining(path: &Path) -> Result<Option<PathBuf>, DataDirError> {
        DataPath::real(path).reformat_joining()
    }

    /// Returns the identity of the directory's server.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.data.path
    }

    /// Returns the storage for the directory's server. To restart the server, close the directory
    /// and open it again: a reused storage would report writes as saved that are not yet durable.
    pub fn storage(&self) -> Box<dyn Storage> {
        Box::new(self.log.clone())
    }

    /// Returns the initial members of the cluster, whatever its members are now. The list is empty
    /// if the server joined the cluster.
    pub fn founders(&self) -> Vec<ServerId> {
        self.founders.servers.clone()
    }

    /// Returns how much space the log and the chunks take.
    pub fn sizes(&self) -> DiskUsage {
        self.log.borrow().sizes()
    }

    /// Returns the torn tail that was cut off when the directory was opened, if any. A torn tail is
    /// the incomplete write that a crash left at the end of the log.
    pub fn torn(&self) -> Option<TornTail> {
        self.log.borrow().torn()
    }

    /// Returns whether the disk is full: a write is waiting for space ([`Storage::is_full`]), or
    /// the log has had to use its reserve.
    pub fn is_full(&self) -> bool {
        let log = self.log.borrow();
        log.is_full() || log.reserve() == Reserve::Spent
    }

    /// Returns the metrics of its disk.
    pub fn metrics(&self) -> DiskMetrics {
        self.metrics.clone()
    }

    /// Makes all writes durable, as a server does on an orderly shutdown. The log also records that
    /// they were fsynced, so that recovery cannot mistake later corruption for a torn write. Blocks
    /// until the disk is done.
    ///
    /// # Errors
    /// If the storage had failed, or fails now. A full disk is not an error: the writes that were
    /// waiting for space are lost, but they were never acknowledged.
    pub fn close(self) -> Result<(), DataDirError> {
        let mut log = self.log.borrow_mut();
        log.flush(Time::default());
        let durable = log.durable(Time::default());
        let folder = self.data.join(LOG);
        durable.map_err(|error| DataDirError::storage(&folder, self.identity, error))?;
        Ok(())
    }
}

/// A function that durably replaces the value of the line `charter` in the file `identity`.
type CharterWriter = Box<dyn Fn(&str) -> Result<(), DataDirError> + Send>;

/// The methods of [`DataDir`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(DataDirExt)]
pub impl DataDir {
    /// Returns the ID of the process that has a data directory open right now.
    fn holder(path: &Path) -> Option<u32> {
        volume::SystemVolume.holder(path).flatten()
    }

    /// Fails if the directory or a file of its log has been deleted or replaced since it was
    /// opened.
    fn check_presence(&self) -> Result<(), DataDirError> {
        self.presence.borrow_mut().check(&self.log.borrow().segment_numbers())
    }

    /// Returns whether bootstrapping the cluster needs all initial members, and not only a
    /// majority.
    fn is_unanimous(&self) -> bool {
        self.founders.unanimous
    }

    /// Returns the charter, which records how the cluster was bootstrapped, as it was when the
    /// directory was opened.
    fn charter(&self) -> Option<&str> {
        self.founders.charter.as_deref()
    }

    /// Returns a function that durably replaces the charter with a line of text. Any thread may
    /// call it.
    fn charter_writer(&self) -> CharterWriter {
        let data = self.data.clone();
        Box::new(move |charter| identity_file::set_charter(&data, charter))
    }

    /// Returns the feature level that the directory required of a binary when it was opened.
    fn level(&self) -> u32 {
        self.levels.format
    }

    /// Returns the feature level at which the cluster begins if this server takes part in
    /// bootstrapping it. This is `None` unless [`create_founder`](DataPath::create_founder) created
    /// the directory.
    fn bootstrap_level(&self) -> Option<u32> {
        self.levels.founding
    }

    /// Returns the file and offset of each corrupted byte that was corrected when the directory was
    /// opened.
    fn corrected_bytes(&self) -> Vec<(FileId, u64)> {
        self.log.borrow().corrected.clone()
    }

    /// Returns a function that durably records a feature level, so that binaries without support
    /// for that level refuse the directory. Any thread may call it.
    fn level_writer(&self) -> Box<dyn Fn(u32) -> Result<(), DataDirError> + Send> {
        let data = self.data.clone();
        Box::new(move |level| identity_file::set_format(&data, level))
    }
}

impl DataPath {
    /// Returns the identity of the data directory at this path. This implements
    /// [`DataDir::identify`].
    pub fn identify(&self, expected: ExpectedIdentity) -> Result<Identity, DataDirError> {
        identity_file::read(self, expected)
    }

    /// Locks the data directory at this path, and reads its log. This implements [`DataDir::open`].
    pub fn open(&self, expected: ExpectedIdentity) -> Result<DataDir, DataDirError> {
        let (lock, identity) = lock_existing(self, expected)?;
        // An earlier process may have renamed the identity file or the log, and been killed before
        // it fsynced the directory. Make such a rename durable before relying on it.
        self.sync_dir().map_err(|error| DataDirError::within(self, "sync", &self.path, &error))?;

        let founders = identity_file::founders(self)?;
        let levels = identity_file::levels(self)?;
        let label = Rc::new(DirectoryLabel::read(self)?);

        // Open the log's directory, and start the disk's thread.
        let folder = self.join(LOG);
        let failed = |error: StorageError| DataDirError::storage(&folder, identity, error);
        if !folder.is_dir() {
            return Err(failed(StorageError::NotFormatted));
        }
        let metrics = DiskMetrics::default();
        let wake = Arc::default();
        let disk = FileDisk::open(&folder, lock, metrics.clone(), Arc::clone(&wake));
        let disk = disk.map_err(|error| failed(error.into()))?;

        // Recover the log. How much corruption is tolerated depends on the state machine. The file
        // store can do without corrupted entries that its snapshot covers. A custom state machine
        // may need those entries to roll back to its previous binary.
        //
        // `shares_payloads` says whether snapshots may refer to payloads in the log. It also serves
        // to tell the two cases apart, because it is false only if the directory records the name
        // of a custom state machine.
        let options = Options { shares_payloads: label.shares_payloads(), ..self.options };
        let opened = if options.shares_payloads {
            SegmentLog::open_despite_corruption(disk, identity, options)
        } else {
            SegmentLog::open(disk, identity, options)
        };
        let mut log = opened.map_err(failed)?;
        log.label = Some(label);

        let data = self.clone();
        let log = Rc::new(RefCell::new(log));
        let presence = RefCell::new(Presence::of(self));
        Ok(DataDir { data, identity, founders, levels, log, metrics, wake, presence })
    }
}

/// Locks an existing data directory, and checks its identity.
fn lock_existing(
    data: &DataPath,
    expected: ExpectedIdentity,
) -> Result<(DirectoryLock, Identity), DataDirError> {
    // Before locking, check that this is a data directory at all, of any server. Locking creates a
    // file, which must not be left in an unrelated directory.
    data.identify(ExpectedIdentity::default())?;
    let lock = data.volume.lock(&data.path)?;
    Ok((lock, data.identify(expected)?))
}
