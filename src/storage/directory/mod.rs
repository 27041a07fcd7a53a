//! A [`DataDir`] is the directory in which a server process keeps its data: the segment log on real
//! files, and the identity of the server. This module creates, opens and salvages such directories.
//! In the table, a *node* is a server that runs a program's own state machine.
//!
//! | in the directory | what |
//! |---|---|
//! | `identity` | format, cluster, server, founders, charter and state machine, as text |
//! | `lock` | locked by the process that uses the directory; contains its process ID as text |
//! | `log/00000001.log` ... | the segments of the log |
//! | `log/00000001.pack` ... | the chunks of the snapshots |
//! | `log/*.new` | the reserve, and unused files, which are removed when the directory is opened |
//! | `blackbox/00000001.box` ... | a recording of what entered the core (`blackbox/`) |
//! | `machine/`, `addresses` | of a node: the files of a machine on disk; its peers' addresses |
//! | `applied/hashes-1` | of a node: the hashes of its state after the latest commands |
//! | `applied/program-1.json` | of a node: the last program to serve, and its types' shapes |
//! | `skip` | of a node: the commands that an operator has left out |
//! | `damaged-1` ... | logs that [`DataDir::reformat_joining`] moved aside |
//! | `log.new` | a log that is being created |
//!
//! The directory and its files are created for their owner alone (modes 0700 and 0600). A platform
//! that mounts the directory may own it and set other modes. `segments/record.rs` and
//! `segments/payload.rs` show every byte.

mod disk;
mod error;
mod identity_file;
mod inspect;
mod lock;
mod machine;
mod metrics;
mod node_files;
mod reader;
#[cfg(test)]
mod tests;
mod vfs;
mod writer;

use std::cell::RefCell;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use jangada_raft::{ChunkId, MachineName, PersistentState, ServerId, Time};
use uuid::Uuid;

use super::salvage::{Salvage, SalvageError, copy_to_new_cluster, flush_log, salvaged_state};
use super::segments::{Identity, Options, SegmentLog};
use super::{DiskUsage, Reserve, Storage, StorageError, TornTail};
use disk::{FileDisk, InlineDisk, ReadOnlyDisk};
use identity_file::{Founders, Levels};
use lock::{LOCK, Lock};
use machine::DirectoryLabel;
use reader::Reader;
use writer::RESERVE;

pub use error::DataDirError;
pub use identity_file::NEWEST_FORMAT;
pub use inspect::{Inspection, inspect};
pub use metrics::DiskMetrics;

/// The directory of the log.
const LOG: &str = "log";
/// The name of the log's directory while it is being created.
const NEW_LOG: &str = "log.new";
/// The prefix of logs that were moved aside.
const DAMAGED: &str = "damaged-";

/// The limits of a log on files: segments and packs of 16 MiB, and 2 MiB of its entries in memory.
pub(crate) const FILE_OPTIONS: Options = Options {
    segment_bytes: 16 << 20,
    backlog_bytes: 128 << 20,
    pack_bytes: 16 << 20,
    unreferenced_bytes: 1 << 30,
    cached_bytes: 2 << 20,
    list_length: 64,
    salt: 0,
};

/// A server's data directory. While it is open, no other process can open it.
///
/// Dropping it, and every storage of it, has the effect of a crash: what was not durable may be
/// lost. [`close`](Self::close) shuts it down in an orderly way.
pub struct DataDir {
    path: PathBuf,
    identity: Identity,
    founders: Founders,
    levels: Levels,
    log: Rc<RefCell<SegmentLog<FileDisk>>>,
    metrics: DiskMetrics,
    wake: Arc<OnceLock<Wake>>,
}

/// A callback that the disk's thread runs whenever a batch has ended.
type Wake = Box<dyn Fn() + Send + Sync>;

/// The identity that a data directory must have. `None` is not checked.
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
    /// Creates the data directory of a new server, for a founding or a joining member
    /// ([`PersistentState::joining`]). The directory and its parents are created if they do not
    /// exist. If a crash interrupted an earlier attempt, that is started over.
    ///
    /// # Errors
    /// If the directory contains anything else, or the disk cannot be written.
    pub fn create(
        path: &Path,
        identity: &Identity,
        founding: &PersistentState,
    ) -> Result<(), DataDirError> {
        Self::create_with(path, identity, founding, FILE_OPTIONS)
    }

    /// Creates the data directory of a founding member, like [`create`](Self::create), for a
    /// cluster that begins at feature level `level`. With `unanimous`, the founding takes all
    /// founders, and not only a majority.
    #[doc(hidden)]
    pub fn create_founder(
        path: &Path,
        identity: &Identity,
        founding: &PersistentState,
        level: u32,
        unanimous: bool,
    ) -> Result<(), DataDirError> {
        let servers = founding.snapshot.configuration.voters();
        let founders = Founders { servers, unanimous, charter: Some("new".to_owned()) };
        let levels = Levels { founding: Some(level), ..Levels::FIRST };
        create_directory(path, identity, &founders, levels, None, || {
            create_log(path, identity, founding, FILE_OPTIONS)
        })
    }

    fn create_with(
        path: &Path,
        identity: &Identity,
        founding: &PersistentState,
        options: Options,
    ) -> Result<(), DataDirError> {
        let servers = founding.snapshot.configuration.voters();
        create_directory(
            path,
            identity,
            &Founders { servers, ..Founders::default() },
            Levels::FIRST,
            None,
            || create_log(path, identity, founding, options),
        )
    }

    /// Creates a data directory with everything that is in the one at `old`: for the same server,
    /// but as the only member of `cluster`. This is for a server whose cluster has permanently lost
    /// its majority. It can still start from the old directory. Of a node's own files, the new one
    /// has `skip` and `applied/program-1.json`.
    ///
    /// The old log may be damaged, as long as its latest vote, its latest snapshot and the entries
    /// after that are intact.
    ///
    /// If some chunks cannot be read, `mend` is called with the new storage and these chunks. It
    /// replaces the snapshot if the server needs one of them, or returns an error if the server
    /// could not start.
    ///
    /// # Errors
    /// Fails for the same reasons as [`open`](Self::open) and [`create`](Self::create), if the log
    /// may have lost any of these three, or if `mend` fails. No data directory is created then.
    pub fn salvage(
        old: &Path,
        path: &Path,
        cluster: Uuid,
        mend: impl FnOnce(&mut dyn Storage, &[ChunkId]) -> Result<(), StorageError>,
    ) -> Result<Salvage, DataDirError> {
        let (_lock, old_identity) = lock_existing(old, ExpectedIdentity::default())?;
        let storage = open_to_salvage(old, old_identity)?;
        let lacks = |what: &str| {
            let error = format!("the new cluster needs a {what} of its own");
            Err(DataDirError::SalvageFailed { path: old.to_owned(), error })
        };
        // Without this check, the error would blame another process for the lock that this one
        // holds.
        if let (Ok(one), Ok(other)) = (fs::canonicalize(old), fs::canonicalize(path))
            && one == other
        {
            return lacks("directory");
        }
        // With the same uuid, a majority of the old members could come back, lead this server, and
        // delete what the new cluster has written.
        if cluster == old_identity.cluster {
            return lacks("uuid");
        }
        let identity = Identity { cluster, ..old_identity };
        // The new cluster begins in the next term. A later one shows that a server has run.
        let charter = format!("salvaged {}", storage.load().persistent.current_term.0 + 1);
        let (servers, charter) = (vec![old_identity.server], Some(charter));
        let founders = Founders { servers, unanimous: false, charter };
        let levels = Levels { founding: None, ..identity_file::levels(old)? };
        create_directory(path, &identity, &founders, levels, Self::machine_of(old)?, || {
            create_log(path, &identity, &salvaged_state(&storage), FILE_OPTIONS)?;
            let folder = path.join(NEW_LOG);
            let copied = copy_log(&folder, &storage, &old_identity, cluster, mend);
            let failed = |error: SalvageError| DataDirError::SalvageFailed {
                path: old.to_owned(),
                error: error.to_string(),
            };
            let copied = copied
                .map_err(failed)
                .and_then(|it| node_files::copy(old, path, it.last.index).map(|()| it));
            copied.inspect_err(|_| {
                // An incomplete copy takes up space.
                node_files::remove(path);
                let _ = fs::remove_dir_all(&folder);
            })
        })
    }

    /// Opens a data directory and reads its log.
    ///
    /// # Errors
    /// If there is no data directory, if another process uses it, if it belongs to another server
    /// or has another format, or if the server must not start from it.
    pub fn open(path: &Path, expected: ExpectedIdentity) -> Result<Self, DataDirError> {
        Self::open_with(path, expected, FILE_OPTIONS)
    }

    fn open_with(
        path: &Path,
        expected: ExpectedIdentity,
        options: Options,
    ) -> Result<Self, DataDirError> {
        let (lock, identity) = lock_existing(path, expected)?;
        let (founders, levels) = (identity_file::founders(path)?, identity_file::levels(path)?);
        let label = Rc::new(DirectoryLabel::read(path)?);
        let folder = path.join(LOG);
        let failed = |error: StorageError| DataDirError::storage(&folder, identity, error);
        if !folder.is_dir() {
            return Err(failed(StorageError::NotFormatted));
        }
        let (metrics, wake) = (DiskMetrics::default(), Arc::default());
        let disk = FileDisk::open(
            &folder,
            options.segment_bytes,
            lock,
            metrics.clone(),
            Arc::clone(&wake),
        );
        let disk = disk.map_err(|error| failed(error.into()))?;
        let mut log = SegmentLog::open(disk, identity, options).map_err(failed)?;
        log.label = Some(label);
        let (path, log) = (path.to_owned(), Rc::new(RefCell::new(log)));
        Ok(Self { path, identity, founders, levels, log, metrics, wake })
    }

    /// Has the thread of the disk call `wake` whenever a batch has ended: [`Storage::durable`] has
    /// news then. Call this once, when the server has started, with its
    /// `ReplicaHandle::wake`.
    pub fn on_progress(&self, wake: impl Fn() + Send + Sync + 'static) {
        // If a callback is set already, it stays.
        let _ = self.wake.set(Box::new(wake));
    }

    /// Returns the identity of a data directory, whether it is in use or not.
    ///
    /// # Errors
    /// If there is no data directory, or if it belongs to another server or has another format.
    pub fn identify(path: &Path, expected: ExpectedIdentity) -> Result<Identity, DataDirError> {
        identity_file::read(path, expected)
    }

    /// Returns whether the creation of a data directory was begun here, and interrupted.
    #[doc(hidden)]
    pub fn is_unfinished(path: &Path) -> bool {
        path.join(NEW_LOG).is_dir() && ensure_unused(path).is_ok()
    }

    /// Returns the ID of the process that has a data directory open right now.
    #[doc(hidden)]
    pub fn holder(path: &Path) -> Option<u32> {
        Lock::holder(path).flatten()
    }

    /// Recreates the log of a server that cannot start from the one it has. The server is to join:
    /// it neither votes nor acknowledges anything until it has recovered from a quorum. The old log
    /// is not deleted but moved aside, to a directory whose path is returned, if there was one.
    ///
    /// # Errors
    /// If there is no data directory, if another process uses it, or if its log is not damaged.
    pub fn reformat_joining(path: &Path) -> Result<Option<PathBuf>, DataDirError> {
        let (_lock, identity) = lock_existing(path, ExpectedIdentity::default())?;
        let folder = path.join(LOG);
        if folder.is_dir() {
            let disk = InlineDisk::open(&folder, FILE_OPTIONS.segment_bytes);
            let opened = disk.map_err(StorageError::from);
            let opened = opened.and_then(|disk| SegmentLog::open(disk, identity, FILE_OPTIONS));
            match opened.and_then(|log| log.verify_chunks()) {
                Ok(()) => return Err(DataDirError::Sound { path: path.to_owned() }),
                Err(error) if error.must_join_again() => {}
                // The log may be sound, and only its permissions wrong, for example.
                Err(error) => return Err(DataDirError::storage(&folder, identity, error)),
            }
        }
        // The new log has a reserve of its own. If the old one cannot be removed, that does no
        // harm.
        let _ = Reader::new(&folder).clean_up();
        let _ = fs::remove_file(folder.join(RESERVE));
        create_log(path, &identity, &PersistentState::joining(), FILE_OPTIONS)?;
        let aside = folder.is_dir().then(|| next_damaged_name(path));
        if let Some(aside) = &aside {
            rename(path, LOG, aside)?;
        }
        rename(path, NEW_LOG, LOG)?;
        Ok(aside.map(|name| path.join(name)))
    }

    /// Returns the identity of the directory's server.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the storage for its server. To restart the server, close the directory and open it
    /// again: the same storage would claim to have saved what is still on its way to the disk.
    pub fn storage(&self) -> Box<dyn Storage> {
        Box::new(self.log.clone())
    }

    /// Returns the founders of the cluster, whatever its members are now; none if the server joined
    /// it.
    pub fn founders(&self) -> Vec<ServerId> {
        self.founders.servers.clone()
    }

    /// Returns whether it takes all founders to found the cluster.
    #[doc(hidden)]
    pub fn is_unanimous(&self) -> bool {
        self.founders.unanimous
    }

    /// Returns the charter, which records how the cluster was founded, as it was when the directory
    /// was opened.
    #[doc(hidden)]
    pub fn charter(&self) -> Option<&str> {
        self.founders.charter.as_deref()
    }

    /// Returns a function that durably replaces the charter with a line of text. Any thread may
    /// call it.
    #[doc(hidden)]
    pub fn charter_writer(&self) -> impl Fn(&str) -> Result<(), DataDirError> + Send + use<> {
        let path = self.path.clone();
        move |charter| identity_file::set_charter(&path, charter)
    }

    /// Returns the feature level that a program had to understand to open the directory.
    #[doc(hidden)]
    pub fn level(&self) -> u32 {
        self.levels.format
    }

    /// Returns the level that [`create_founder`](Self::create_founder) was given.
    #[doc(hidden)]
    pub fn founding_level(&self) -> Option<u32> {
        self.levels.founding
    }

    /// Returns a function that durably closes the directory to programs that do not understand a
    /// feature level. Any thread may call it.
    #[doc(hidden)]
    pub fn level_writer(&self) -> impl Fn(u32) -> Result<(), DataDirError> + Send + use<> {
        let path = self.path.clone();
        move |level| identity_file::set_format(&path, level)
    }

    /// Returns how much space the log and the chunks take.
    pub fn sizes(&self) -> DiskUsage {
        self.log.borrow().sizes()
    }

    /// Returns the torn tail that was cut off when the directory was opened.
    pub fn torn(&self) -> Option<TornTail> {
        self.log.borrow().torn()
    }

    /// Returns whether a write is waiting for space, as [`Storage::is_full`], or only the reserve
    /// is left.
    pub fn is_full(&self) -> bool {
        let log = self.log.borrow();
        log.is_full() || log.reserve() == Reserve::Spent
    }

    /// Returns the metrics of its disk.
    pub fn metrics(&self) -> DiskMetrics {
        self.metrics.clone()
    }

    /// Makes everything durable that was written, and protects it, as a server does on an orderly
    /// shutdown. Blocks until the disk is done.
    ///
    /// # Errors
    /// If the storage had failed, or fails now. A full disk is not an error: what was waiting for
    /// space was never acknowledged.
    pub fn close(self) -> Result<(), DataDirError> {
        let mut log = self.log.borrow_mut();
        log.flush(Time::default());
        let durable = log.durable(Time::default());
        let folder = self.path.join(LOG);
        durable.map_err(|error| DataDirError::storage(&folder, self.identity, error))?;
        Ok(())
    }
}

fn lock_existing(
    path: &Path,
    expected: ExpectedIdentity,
) -> Result<(Lock, Identity), DataDirError> {
    // Check the identity before locking: the lock creates a file, which must not be left in a
    // directory that is not a data directory.
    identity_file::read(path, ExpectedIdentity::default())?;
    let lock = Lock::acquire(path)?;
    Ok((lock, identity_file::read(path, expected)?))
}

/// Opens the log of a directory that is to be salvaged. Nothing is written to it.
fn open_to_salvage(
    path: &Path,
    identity: Identity,
) -> Result<SegmentLog<ReadOnlyDisk>, DataDirError> {
    let folder = path.join(LOG);
    if !folder.is_dir() {
        return Err(DataDirError::storage(&folder, identity, StorageError::NotFormatted));
    }
    let disk = ReadOnlyDisk(Reader::new(&folder));
    SegmentLog::open_to_salvage(disk, identity, FILE_OPTIONS).map_err(|error| match error {
        StorageError::RecordLost { .. } => {
            let error = SalvageError::NeedsRecord(error).to_string();
            DataDirError::SalvageFailed { path: path.to_owned(), error }
        }
        error => DataDirError::storage(&folder, identity, error),
    })
}

/// Creates a data directory. `log` creates its log under a temporary name.
fn create_directory<T>(
    path: &Path,
    identity: &Identity,
    founders: &Founders,
    levels: Levels,
    machine: Option<MachineName>,
    log: impl FnOnce() -> Result<T, DataDirError>,
) -> Result<T, DataDirError> {
    let made = create_dir_durably(path, |above| File::open(above)?.sync_all());
    made.map_err(|error| DataDirError::io("make", path, &error))?;
    // Another user may have prepared the directory, and what a link leads to would be overwritten.
    let written = [LOCK, identity_file::NEW_IDENTITY_FILE];
    if let Some(link) = written.into_iter().find(|name| path.join(name).is_symlink()) {
        return Err(DataDirError::NotEmpty { path: path.to_owned(), entry: link.to_owned() });
    }
    let _lock = Lock::acquire(path)?;
    ensure_unused(path)?;
    // This fails for a volume that belongs to root, or whose modes are fixed. The files in it are
    // closed to others all the same.
    let _ = fs::set_permissions(path, fs::Permissions::from_mode(0o700));
    let made = log()?;
    identity_file::write(path, identity, founders, levels, machine)?;
    rename(path, NEW_LOG, LOG)?;
    Ok(made)
}

/// Copies everything that a server has to a new log, which belongs to another cluster. If chunks
/// are lost, `mend` makes the server able to start without them.
fn copy_log(
    folder: &Path,
    old: &SegmentLog<ReadOnlyDisk>,
    old_identity: &Identity,
    cluster: Uuid,
    mend: impl FnOnce(&mut dyn Storage, &[ChunkId]) -> Result<(), StorageError>,
) -> Result<Salvage, SalvageError> {
    let disk = InlineDisk::open(folder, FILE_OPTIONS.segment_bytes).map_err(StorageError::from)?;
    let mut log = SegmentLog::open(disk, Identity { cluster, ..*old_identity }, FILE_OPTIONS)?;
    let salvage = copy_to_new_cluster(old, &mut log, old_identity, cluster)?;
    // An entry that could not be read looked like the end of the log.
    old.check_reads()?;
    if !salvage.lost_chunks.is_empty() {
        let mut log = Rc::new(RefCell::new(log));
        let mended = mend(&mut log, &salvage.lost_chunks);
        mended.map_err(|error| match error {
            // Report where the chunk was on the old disk.
            StorageError::ChunkLost { chunk, .. } => {
                SalvageError::NeedsChunk(old.chunk_error(chunk))
            }
            error => error.into(),
        })?;
        flush_log(&mut log.borrow_mut())?;
    }
    Ok(salvage)
}

/// Creates a directory and its missing parents. The parent of each is synced: otherwise, a power
/// failure might remove the directory with everything in it.
fn create_dir_durably(path: &Path, sync: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    path.ancestors().take(missing).try_for_each(|made| {
        let above = made.parent().filter(|it| !it.as_os_str().is_empty());
        sync(above.unwrap_or(Path::new(".")))
    })
}

/// Creates a log beside the existing one.
fn create_log(
    path: &Path,
    identity: &Identity,
    founding: &PersistentState,
    options: Options,
) -> Result<(), DataDirError> {
    // Nobody can guess this salt.
    let (salt, ..) = Uuid::new_v4().as_fields();
    let options = Options { salt, ..options };
    let folder = path.join(NEW_LOG);
    let make_folder = || match fs::remove_dir_all(&folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => DirBuilder::new().mode(0o700).create(&folder),
    };
    make_folder().map_err(|error| DataDirError::io("make", &folder, &error))?;
    let formatted = InlineDisk::open(&folder, options.segment_bytes)
        .map_err(StorageError::from)
        .and_then(|mut disk| SegmentLog::format(&mut disk, identity, founding, options));
    formatted.map_err(|error| {
        // An incomplete log takes up space, of which there may be none. The empty directory shows
        // that creation was begun.
        let _ = make_folder();
        let error = match error {
            // The reserve needs as much again.
            StorageError::NoRoom { bytes } => {
                StorageError::NoRoom { bytes: bytes + options.segment_bytes }
            }
            error => error,
        };
        DataDirError::storage(&folder, *identity, error)
    })
}

/// Durably renames something in the directory.
fn rename(path: &Path, from: &str, to: &str) -> Result<(), DataDirError> {
    let renamed = fs::rename(path.join(from), path.join(to));
    let synced = renamed.and_then(|()| File::open(path)?.sync_all());
    synced.map_err(|error| DataDirError::io("rename", &path.join(from), &error))
}

/// Fails unless the directory is empty or its creation was interrupted. In that case, there is a
/// `log.new`, and nothing that has been in use.
fn ensure_unused(path: &Path) -> Result<(), DataDirError> {
    let failed = |error| DataDirError::io("read", path, &error);
    let cut_short = path.join(NEW_LOG).is_dir();
    for entry in fs::read_dir(path).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let harmless = match name.to_str() {
            Some(LOCK | NEW_LOG | identity_file::NEW_IDENTITY_FILE)
            // A new volume of ext4, NetApp or ZFS has these.
            | Some("lost+found" | ".snapshot" | ".zfs") => true,
            Some(identity_file::IDENTITY_FILE | node_files::SKIP | node_files::APPLIED) => {
                cut_short
            }
            _ => false,
        };
        if !harmless {
            let entry = name.to_string_lossy().into_owned();
            return Err(DataDirError::NotEmpty { path: path.to_owned(), entry });
        }
    }
    Ok(())
}

/// Returns the first name for a damaged log that is not taken.
fn next_damaged_name(path: &Path) -> String {
    let names = (1..).map(|number: u64| format!("{DAMAGED}{number}"));
    let mut free = names.filter(|name| !path.join(name).exists());
    free.next().expect("invariant: there are more numbers than files")
}
