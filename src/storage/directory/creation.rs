//! This module creates data directories. It also replaces the corrupted log of an existing
//! directory with an empty one.
//!
//! A directory is created in three steps, so that an interrupted attempt can be recognized and
//! started over:
//!
//! 1. The log is created in the subdirectory `log.new`.
//! 2. The file `identity` is written.
//! 3. `log.new` is renamed to `log`.
//!
//! So a directory with an identity either has `log`, or has `log.new`, which shows that
//! its creation was interrupted.
//!
//! A parameter named `founding` is the Raft state that the new log starts with. The *reserve* is a
//! file in the log's directory that sets space aside for when the disk is full.

use std::io;
use std::path::PathBuf;

use jangada_raft::{MachineName, PersistentState};
use uuid::Uuid;

use super::disk::InlineDisk;
use super::identity_file::{self, Founders, IDENTITY_FILE, Levels, NEW_IDENTITY_FILE};
use super::reader::Reader;
use super::volume::LOCK;
use super::writer::RESERVE;
use super::{DataDirError, DataPath, ExpectedIdentity, LOG, NEW_LOG, lock_existing, node_files};
use crate::StorageError;
use crate::identity::Identity;
use crate::segments::{Options, SegmentLog};

/// The prefix of the names under which corrupted logs are moved aside.
const CORRUPTED: &str = "damaged-";

impl DataPath {
    /// Creates the data directory of a new server at this path. This implements
    /// [`DataDir::create`](super::DataDir::create).
    pub fn create(
        &self,
        identity: &Identity,
        founding: &PersistentState,
    ) -> Result<(), DataDirError> {
        let servers = founding.snapshot.configuration.voters();
        let founders = Founders { servers, ..Founders::default() };
        create_directory(self, identity, &founders, Levels::FIRST, None, || {
            create_log(self, identity, founding)
        })
    }

    /// Creates the data directory of an initial member, like [`create`](Self::create), for a
    /// cluster that begins at feature level `level`. With `unanimous`, bootstrapping needs all
    /// initial members, and not only a majority.
    pub fn create_founder(
        &self,
        identity: &Identity,
        founding: &PersistentState,
        level: u32,
        unanimous: bool,
    ) -> Result<(), DataDirError> {
        let servers = founding.snapshot.configuration.voters();
        // The charter is the directory's record of which disks bootstrapped the cluster. The value
        // `new` means that the initial members have not agreed on a charter yet.
        let founders = Founders { servers, unanimous, charter: Some("new".to_owned()) };
        let levels = Levels { founding: Some(level), ..Levels::FIRST };
        create_directory(self, identity, &founders, levels, None, || {
            create_log(self, identity, founding)
        })
    }

    /// Returns whether the creation of a data directory was begun here, and interrupted.
    pub fn is_unfinished(&self) -> bool {
        self.join(NEW_LOG).is_dir() && ensure_unused(self).is_ok()
    }

    /// Replaces a missing or corrupted log with an empty one, so that the server joins its cluster
    /// again. Returns the path to which the old log was moved, if there was a log.
    ///
    /// This implements [`DataDir::reformat_joining`](super::DataDir::reformat_joining).
    pub fn reformat_joining(&self) -> Result<Option<PathBuf>, DataDirError> {
        let (_lock, identity) = lock_existing(self, ExpectedIdentity::default())?;
        let folder = self.join(LOG);

        // Refuse to replace a log unless it is missing or corrupted.
        if folder.is_dir() {
            let opened = InlineDisk::open(&folder).map_err(StorageError::from);
            let opened = opened.and_then(|disk| SegmentLog::open(disk, identity, self.options));
            match opened.and_then(|log| log.verify_chunks()) {
                Ok(()) => return Err(DataDirError::Sound { path: self.path.clone() }),
                Err(error) if error.must_join_again() => {}
                // The log may be intact: the error may be about its permissions, for example.
                Err(error) => return Err(DataDirError::storage(&folder, identity, error)),
            }
        }

        // Free the old log's temporary files and its reserved space, because the new log reserves
        // space of its own. A failure to remove them does no harm.
        let _ = Reader::new(&folder).clean_up();
        let _ = folder.join(RESERVE).remove_file();

        // Create the new log, move the old one aside, and put the new one in its place.
        create_log(self, &identity, &PersistentState::joining())?;
        let moved_to = if folder.is_dir() {
            let name = next_corrupted_name(self);
            rename(self, LOG, &name)?;
            Some(self.path.join(name))
        } else {
            None
        };
        rename(self, NEW_LOG, LOG)?;
        Ok(moved_to)
    }
}

/// Creates a data directory, and records `identity`, `founders`, `levels` and `machine` in its file
/// `identity`. The callback `make_log` must create the log, under the name `log.new`. Returns the
/// callback's result.
pub(super) fn create_directory<T>(
    data: &DataPath,
    identity: &Identity,
    founders: &Founders,
    levels: Levels,
    machine: Option<MachineName>,
    make_log: impl FnOnce() -> Result<T, DataDirError>,
) -> Result<T, DataDirError> {
    let DataPath { volume, path, .. } = data;
    let failed = |error| DataDirError::io("make", path, &error);
    create_dir_durably(data, DataPath::sync_dir).map_err(failed)?;

    // Refuse the directory if a file that is about to be written is a symbolic link. Another user
    // may have planted the link, to have its target overwritten.
    let files_to_write = [LOCK, NEW_IDENTITY_FILE];
    if let Some(link) = files_to_write.into_iter().find(|name| volume.is_symlink(&path.join(name)))
    {
        return Err(DataDirError::NotEmpty { path: path.clone(), entry: link.to_owned() });
    }

    // Check that the directory is unused before locking it, because locking would leave a lock file
    // among someone else's files. If another process holds the lock (`holder`), ignore a failed
    // check: locking then fails with the more helpful error that the directory is in use. Repeat
    // the check under the lock, in case the directory has changed meanwhile.
    if let Err(error) = ensure_unused(data)
        && volume.holder(path).is_none()
    {
        return Err(error);
    }
    let _lock = volume.lock(path)?;
    ensure_unused(data)?;

    // Restrict the directory to its owner. This fails on a volume that belongs to root, or whose
    // modes are fixed. Ignore that, because the files in the directory are private all the same.
    let _ = volume.make_private(path);

    if data.join(NEW_LOG).is_dir() {
        // An earlier attempt was interrupted. Remove the file `identity`, and any files of a custom
        // state machine that a salvage has copied here (`node_files`). Do so before `make_log`
        // removes the old `log.new`. If a crash left those files without `log.new`, they would look
        // like the files of a server that has lost its log.
        node_files::remove(data);
        data.join(IDENTITY_FILE).remove_file().and_then(|()| data.sync_dir()).map_err(failed)?;
    }

    // Rename the log last, because `log.new` marks the directory as unfinished.
    let result = make_log()?;
    identity_file::write(data, identity, founders, levels, machine)?;
    rename(data, NEW_LOG, LOG)?;
    Ok(result)
}

/// Creates a directory and its missing parents, and calls `sync` on the parent of each new
/// directory. Without that fsync, a power failure might remove the new directory with everything in
/// it.
pub(super) fn create_dir_durably(
    folder: &DataPath,
    sync: impl Fn(&DataPath) -> io::Result<()>,
) -> io::Result<()> {
    // Find the missing directories, from `folder` itself upwards.
    let ancestors = folder.path.ancestors().filter(|it| !it.as_os_str().is_empty());
    let ancestors = ancestors.map(|it| folder.with_path(it.components().collect()));
    let missing: Vec<_> = ancestors.take_while(|it| !it.exists()).collect();

    for directory in missing.iter().rev() {
        directory.ensure_dir()?;
    }
    // Even if nothing was missing, `folder` may be a file. This call fails in that case.
    folder.ensure_dir()?;

    for directory in &missing {
        sync(&directory.parent())?;
    }
    Ok(())
}

/// Durably creates a log under the name `log.new`, beside the existing log if there is one.
pub(super) fn create_log(
    data: &DataPath,
    identity: &Identity,
    founding: &PersistentState,
) -> Result<(), DataDirError> {
    // The salt is an input to the checksums of the log's records. It is random, because a client
    // that knew it could store content that looks like a valid record.
    let salt = match &data.simulator {
        Some(simulator) => simulator.salt(),
        // The first field of a random UUID is 32 random bits.
        None => Uuid::new_v4().as_fields().0,
    };
    let options = Options { salt, ..data.options };

    // Start from an empty directory, whatever an earlier attempt has left.
    let folder = data.join(NEW_LOG);
    let recreate_folder = || {
        folder.remove_dir_all()?;
        folder.volume.create_dir(&folder.path)?;
        data.sync_dir()
    };
    recreate_folder().map_err(|error| DataDirError::io("make", &folder.path, &error))?;

    let formatted = InlineDisk::open(&folder)
        .map_err(StorageError::from)
        .and_then(|mut disk| SegmentLog::format(&mut disk, identity, founding, options));
    formatted.map_err(|error| {
        // Remove the incomplete log, because the disk may be full. Leave an empty `log.new`, which
        // marks the creation as interrupted.
        let _ = recreate_folder();
        let error = match error {
            // Tell the operator the total space that is needed, including the reserve, which has
            // the size of a segment.
            StorageError::NoRoom { bytes } => {
                StorageError::NoRoom { bytes: bytes + options.segment_bytes }
            }
            error => error,
        };
        DataDirError::storage(&folder, *identity, error)
    })
}

/// Renames an entry of the data directory, and fsyncs the directory.
fn rename(data: &DataPath, from: &str, to: &str) -> Result<(), DataDirError> {
    let synced = data.rename(from, to).and_then(|()| data.sync_dir());
    synced.map_err(|error| DataDirError::io("rename", &data.path.join(from), &error))
}

/// Fails unless the directory is empty or its creation was interrupted. An interrupted creation
/// leaves a `log.new`, and no file that only a running server would have written.
fn ensure_unused(data: &DataPath) -> Result<(), DataDirError> {
    let was_interrupted = data.join(NEW_LOG).is_dir();
    for name in data.read_dir().map_err(|error| DataDirError::io("read", &data.path, &error))? {
        let harmless = match name.to_str() {
            Some(LOCK) => was_interrupted || is_own_lock(&data.join(LOCK)),
            Some(NEW_LOG | NEW_IDENTITY_FILE)
            // Before restoring a standalone server, an operator may put its S3 secret back here.
            | Some("s3-secret")
            // These entries exist on an empty volume of ext4, NetApp or ZFS.
            | Some("lost+found" | ".snapshot" | ".zfs") => true,
            // A finished directory has these too, so accept them only beside `log.new`.
            Some(IDENTITY_FILE | node_files::SKIP | node_files::APPLIED) => was_interrupted,
            _ => false,
        };
        if !harmless {
            let entry = name.to_string_lossy().into_owned();
            return Err(DataDirError::NotEmpty { path: data.path.clone(), entry });
        }
    }
    Ok(())
}

/// Returns whether a file looks like a lock file that jangada wrote: it contains only a process ID,
/// or the zeros that a crash may leave in its place.
fn is_own_lock(file: &DataPath) -> bool {
    let is_pid_byte = |byte: &u8| matches!(byte, b'0'..=b'9' | b'\n' | 0);
    // A process ID and its newline fit into 16 bytes.
    let is_small_file = file.metadata().is_ok_and(|it| it.is_file && it.bytes <= 16);
    // Treat an unreadable file as empty, and so accept it. The attempt to lock it will then report
    // why it cannot be read.
    is_small_file && file.read().unwrap_or_default().iter().all(is_pid_byte)
}

/// Returns the first unused name among `damaged-1`, `damaged-2` and so on.
fn next_corrupted_name(data: &DataPath) -> String {
    let names = (1..).map(|number: u64| format!("{CORRUPTED}{number}"));
    let mut free = names.filter(|name| !data.join(name).exists());
    free.next().expect("invariant: there are more numbers than files")
}
