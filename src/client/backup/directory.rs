//! Stores a backup in a local directory.
//!
//! The traits `ReadFolder` and `WriteFolder` list the file operations that a backup needs, so that
//! the simulation can replace the disk. `Directory` implements them on the real file system.
//!
//! A backup directory has a *manifest*, which lists the saved files, and a subdirectory `contents`,
//! which has their data. Until the backup is finished, the manifest is named `manifest.new`. That
//! name tells a later attempt that it may reuse the contents that are already there. Like a data
//! directory, a backup directory is accessible only to its owner.

use std::ffi::{OsStr, OsString};
use std::fmt::Debug;
use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};

use jangada_text::internal::replace_durably;
use tempfile::NamedTempFile;
use tokio::task::yield_now;

use super::{CONTENTS, MANIFEST, MAX_MANIFEST_BYTES};
use crate::content::Content;
use crate::error::Error;

/// A directory from which a backup is read. The simulation has its own implementation.
///
/// A *content* is the data of a saved file. It is stored in the subdirectory `contents`, under its
/// hash.
pub trait ReadFolder: Debug + Send + Sync + RefUnwindSafe {
    /// Returns the path of the directory, for use in messages.
    fn path(&self) -> &Path;

    /// Reads the manifest of a finished backup.
    fn manifest(&self) -> io::Result<String>;

    /// Returns whether a backup was started here, and has not finished.
    fn is_unfinished(&self) -> bool;

    /// Opens a file in the subdirectory `contents`.
    fn open(&self, name: &OsStr) -> io::Result<Box<dyn Read + Send + Sync>>;

    /// Opens the saved data with this hash, so that a restore can upload it.
    fn content(&self, hash: &str) -> Result<Content, Error>;
}

/// A directory to which a backup is written.
pub trait WriteFolder: ReadFolder {
    /// A guard that keeps other processes from writing a backup to the directory.
    type Lock;
    /// A temporary file into which the data of one file is downloaded.
    type Draft: Write + Send;

    /// Begins a backup, or continues an unfinished one.
    fn begin(&self) -> Result<Self::Lock, Error>;

    /// Lists the files in the subdirectory `contents`, including leftovers of an interrupted
    /// backup.
    fn names(&self) -> io::Result<Names>;

    /// Returns whether the content with this hash is already stored.
    fn has(&self, hash: &str) -> bool;

    /// Creates a temporary file for a content whose hash is not known yet.
    fn create(&self) -> io::Result<Self::Draft>;

    /// Renames a finished temporary file to the hash of its data. The file is not durable until
    /// `sync` is called.
    fn keep(&self, draft: Self::Draft, hash: &str) -> io::Result<()>;

    /// Removes a file from the subdirectory `contents`.
    fn remove(&self, name: &OsStr) -> io::Result<()>;

    /// Makes all contents durable.
    fn sync(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Finishes the backup, atomically and durably, with the manifest that `write` produces.
    fn finish(
        &self,
        lock: Self::Lock,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()>;
}

/// The names of the files in a folder.
pub type Names = Box<dyn Iterator<Item = io::Result<OsString>> + Send + Sync>;

/// A backup directory on the real file system.
#[derive(Debug)]
pub(super) struct Directory(pub(super) PathBuf);

/// The name of the manifest until the backup is finished. The process that writes the backup holds
/// a file lock on it.
pub(super) const UNFINISHED_MANIFEST: &str = "manifest.new";
/// The entries that a new ext4, NetApp or ZFS volume has. A directory with only these counts as
/// empty.
const FRESH_VOLUME_ENTRIES: [&str; 3] = ["lost+found", ".snapshot", ".zfs"];

impl Directory {
    fn contents(&self) -> PathBuf {
        self.0.join(CONTENTS)
    }
}

impl ReadFolder for Directory {
    fn path(&self) -> &Path {
        &self.0
    }

    fn manifest(&self) -> io::Result<String> {
        let path = self.0.join(MANIFEST);
        // Open the manifest once only to check that it is a regular file. Reading a pipe would
        // block.
        open_regular(&path)?;
        Ok(jangada_text::read(&path, MAX_MANIFEST_BYTES)?)
    }

    fn is_unfinished(&self) -> bool {
        self.0.join(UNFINISHED_MANIFEST).exists()
    }

    fn open(&self, name: &OsStr) -> io::Result<Box<dyn Read + Send + Sync>> {
        Ok(Box::new(open_regular(&self.contents().join(name))?))
    }

    fn content(&self, hash: &str) -> Result<Content, Error> {
        Content::from_file(&self.contents().join(hash))
    }
}

impl WriteFolder for Directory {
    type Lock = fs::File;
    type Draft = NamedTempFile;

    fn begin(&self) -> Result<fs::File, Error> {
        let manifest = open_manifest(&self.0)?;
        create_private(&self.contents()).map_err(|error| Error::local(&self.0, error))?;
        // An earlier version of jangada may have begun the backup with wider permissions. Errors
        // are ignored, because some file systems have fixed modes.
        let _ = fs::set_permissions(self.contents(), Permissions::from_mode(0o700));
        let _ = manifest.set_permissions(Permissions::from_mode(0o600));
        Ok(manifest)
    }

    fn names(&self) -> io::Result<Names> {
        Ok(Box::new(fs::read_dir(self.contents())?.map(|entry| Ok(entry?.file_name()))))
    }

    fn has(&self, hash: &str) -> bool {
        self.contents().join(hash).exists()
    }

    fn create(&self) -> io::Result<NamedTempFile> {
        // A temporary file has the mode 0600, so only its owner can read the content.
        NamedTempFile::new_in(self.contents())
    }

    fn keep(&self, draft: NamedTempFile, hash: &str) -> io::Result<()> {
        draft.persist(self.contents().join(hash)).map(drop).map_err(|failed| failed.error)
    }

    fn remove(&self, name: &OsStr) -> io::Result<()> {
        fs::remove_file(self.contents().join(name))
    }

    async fn sync(&self) -> io::Result<()> {
        let directory = fs::File::open(self.contents())?;
        // Syncing the whole file system with one call is ten times as fast as syncing each file.
        // Only Linux has that call.
        #[cfg(target_os = "linux")]
        rustix::fs::syncfs(&directory)?;
        for entry in fs::read_dir(self.contents())? {
            // Sync each file on Linux too. After `syncfs` there is nothing left to write, but only
            // this call reliably reports whether writing the file has failed.
            fs::File::open(entry?.path())?.sync_all()?;
            yield_now().await;
        }
        directory.sync_all()
    }

    fn finish(
        &self,
        mut manifest: fs::File,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        manifest.set_len(0)?;
        write(&mut manifest)?;
        replace_durably(&manifest, &self.0.join(UNFINISHED_MANIFEST), &self.0.join(MANIFEST))
    }
}

/// Creates a directory, and any missing parents, with access for the owner only.
fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Opens and locks the manifest of a new backup, or of an unfinished one.
pub(super) fn open_manifest(folder: &Path) -> Result<fs::File, Error> {
    let local_error = |error: io::Error| Error::local(folder, error);
    let shown = folder.display();
    let not_empty = || {
        Error::Conflict(format!(
            "{shown} is neither empty nor an unfinished backup: choose a new or empty directory"
        ))
    };

    create_private(folder).map_err(local_error)?;
    let is_ignored =
        |entry: fs::DirEntry| FRESH_VOLUME_ENTRIES.iter().any(|name| entry.file_name() == *name);
    let is_new =
        fs::read_dir(folder).map_err(local_error)?.all(|entry| entry.is_ok_and(is_ignored));

    // Refuse symbolic links, which another user may have planted in the directory. The backup would
    // overwrite the target of a linked manifest. It would delete the files in a linked `contents`,
    // because their names are not their hashes.
    let is_link = |name: &str| folder.join(name).is_symlink();
    if is_link(UNFINISHED_MANIFEST) || is_link(CONTENTS) {
        return Err(not_empty());
    }

    // Create the manifest only in an empty directory. A directory that is not empty is accepted
    // only if it already has an unfinished manifest.
    let mut options = fs::OpenOptions::new();
    options.write(true).create(is_new).truncate(false).mode(0o600);
    let manifest = match options.open(folder.join(UNFINISHED_MANIFEST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(not_empty()),
        manifest => manifest.map_err(local_error)?,
    };
    match manifest.try_lock() {
        Ok(()) => {}
        // Some network file systems have no locks. There, only a new backup may proceed, because
        // another process may still be writing an unfinished one.
        Err(fs::TryLockError::Error(_)) if is_new => {}
        Err(_) => {
            return Err(Error::Conflict(format!(
                "another process may be writing a backup to {shown}: wait for it, or choose \
                 another directory"
            )));
        }
    }

    // Another process may have finished the backup since the manifest was opened.
    if folder.join(MANIFEST).exists() { Err(not_empty()) } else { Ok(manifest) }
}

/// Opens `path`, but only if it is a regular file. Opening a pipe could block this thread
/// indefinitely, with no way to cancel the call, and reading a device may never end.
fn open_regular(path: &Path) -> io::Result<fs::File> {
    if fs::metadata(path)?.is_file() {
        fs::File::open(path)
    } else {
        Err(io::Error::other("it is not a regular file"))
    }
}
