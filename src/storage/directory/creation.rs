//! This module creates data directories. It also replaces the corrupted log of an existing
//! directory with an empty one.
//!
//! The log is created under the name `log.new`, then the identity is written, and then the log is
//! renamed. So a directory with an identity either has a log, or has `log.new`, which shows that
//! its creation was interrupted.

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
    /// Does the work of [`DataDir::create`](super::DataDir::create).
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

    /// Does the work of [`DataDir::reformat_joining`](super::DataDir::reformat_joining).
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
        let aside = folder.is_dir().then(|| next_corrupted_name(self));
        if let Some(aside) = &aside {
            rename(self, LOG, aside)?;
        }
        rename(self, NEW_LOG, LOG)?;
        Ok(aside.map(|name| self.path.join(name)))
    }
}

/// Creates a data directory. The callback `log` must create the log, under the name `log.new`.
pub(super) fn create_directory<T>(
    data: &DataPath,
    identity: &Identity,
    founders: &Founders,
    levels: Levels,
    machine: Option<MachineName>,
    log: impl FnOnce() -> Result<T, DataDirError>,
) -> Result<T, DataDirError> {
    let DataPath { volume, path, .. } = data;
    let failed = |error| DataDirError::io("make", path, &error);
    create_dir_durably(data, DataPath::sync_dir).map_err(failed)?;

    // Refuse symbolic links: another user may have prepared the directory, and the target of a link
    // would be overwritten.
    let written = [LOCK, NEW_IDENTITY_FILE];
    if let Some(link) = written.into_iter().find(|name| volume.is_symlink(&path.join(name))) {
        return Err(DataDirError::NotEmpty { path: path.clone(), entry: link.to_owned() });
    }

    // Locking creates a file, so refuse a directory with foreign contents before that. If a process
    // holds the directory, let the lock report that instead. Check again under the lock.
    if let Err(error) = ensure_unused(data)
        && volume.holder(path).is_none()
    {
        return Err(error);
    }
    let _lock = volume.lock(path)?;
    ensure_unused(data)?;

    // Restricting the permissions fails on a volume that belongs to root, or whose modes are fixed.
    // The files in the directory are private all the same.
    let _ = volume.make_private(path);

    if data.join(NEW_LOG).is_dir() {
        // Remove the files of an interrupted attempt before its log. Without the log, they would
        // look like the files of a server that has lost its log.
        node_files::remove(data);
        data.join(IDENTITY_FILE).remove_file().and_then(|()| data.sync_dir()).map_err(failed)?;
    }

    // Rename the log last, because `log.new` marks the directory as unfinished.
    let made = log()?;
    identity_file::write(data, identity, founders, levels, machine)?;
    rename(data, NEW_LOG, LOG)?;
    Ok(made)
}

/// Creates a directory and its missing parents. The parent of each is synced: otherwise, a power
/// failure might remove the directory with everything in it.
pub(super) fn create_dir_durably(
    folder: &DataPath,
    sync: impl Fn(&DataPath) -> io::Result<()>,
) -> io::Result<()> {
    let ancestors = folder.path.ancestors().filter(|it| !it.as_os_str().is_empty());
    let ancestors = ancestors.map(|it| folder.with_path(it.components().collect()));
    let missing: Vec<_> = ancestors.take_while(|it| !it.exists()).collect();
    // The directory itself is tried in any case, because a file may have its name.
    missing.iter().rev().chain([folder]).try_for_each(DataPath::ensure_dir)?;
    missing.iter().try_for_each(|made| sync(&made.parent()))
}

/// Durably creates a log under the name `log.new`, beside the existing log if there is one.
pub(super) fn create_log(
    data: &DataPath,
    identity: &Identity,
    founding: &PersistentState,
) -> Result<(), DataDirError> {
    let salt = match &data.simulator {
        Some(simulator) => simulator.salt(),
        // A random salt cannot be guessed by the clients that store content in the log.
        None => Uuid::new_v4().as_fields().0,
    };
    let options = Options { salt, ..data.options };

    // Start from an empty directory, whatever an earlier attempt has left.
    let folder = data.join(NEW_LOG);
    let make_folder = || {
        folder.remove_dir_all()?;
        folder.volume.create_dir(&folder.path)?;
        data.sync_dir()
    };
    make_folder().map_err(|error| DataDirError::io("make", &folder.path, &error))?;

    let formatted = InlineDisk::open(&folder)
        .map_err(StorageError::from)
        .and_then(|mut disk| SegmentLog::format(&mut disk, identity, founding, options));
    formatted.map_err(|error| {
        // Remove the incomplete log, because the disk may be full. The empty directory shows that
        // creation was begun.
        let _ = make_folder();
        let error = match error {
            // The reserve needs another segment's worth of space.
            StorageError::NoRoom { bytes } => {
                StorageError::NoRoom { bytes: bytes + options.segment_bytes }
            }
            error => error,
        };
        DataDirError::storage(&folder, *identity, error)
    })
}

/// Durably renames something in the directory.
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
            // An operator puts back the secret of a standalone server before a restore.
            | Some("s3-secret")
            // A new volume of ext4, NetApp or ZFS has these.
            | Some("lost+found" | ".snapshot" | ".zfs") => true,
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

/// Whether a file looks like a lock file that jangada wrote: it contains only a process ID, or the
/// zeros that a crash may leave in its place.
fn is_own_lock(file: &DataPath) -> bool {
    let is_pid_byte = |byte: &u8| matches!(byte, b'0'..=b'9' | b'\n' | 0);
    // An unreadable file passes, because the attempt to lock it will report the cause.
    file.metadata().is_ok_and(|it| it.is_file && it.bytes <= 16)
        && file.read().unwrap_or_default().iter().all(is_pid_byte)
}

/// Returns the first name for a corrupted log that is not taken.
fn next_corrupted_name(data: &DataPath) -> String {
    let names = (1..).map(|number: u64| format!("{CORRUPTED}{number}"));
    let mut free = names.filter(|name| !data.join(name).exists());
    free.next().expect("invariant: there are more numbers than files")
}
