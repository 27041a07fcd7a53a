//! Writes and reads a backup in a local directory.
//!
//! Until it is finished, it has a `manifest.new`, which says that another attempt may continue with
//! the contents that are there. Like a data directory, it is for its owner alone.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use jangada_engine::Consistency;
use tempfile::NamedTempFile;
use tokio::task::yield_now;

use super::source::Place;
use super::{
    Backup, BackupSource, CONTENTS, MANIFEST, MAX_MANIFEST_BYTES, Manifest, Target, Verification,
};
use crate::call::Client;
use crate::download::Download;
use crate::error::Error;

/// The directory with the contents.
struct Contents<'a>(&'a Path);

/// The manifest until the backup is finished. It is locked by the process that writes the backup.
pub(super) const UNFINISHED_MANIFEST: &str = "manifest.new";
/// A new volume of ext4, NetApp or ZFS has these, and is empty all the same.
const OF_A_VOLUME: [&str; 3] = ["lost+found", ".snapshot", ".zfs"];
/// How much of a local file is hashed before anything else may run, such as the handling of Ctrl+C.
const HASHED_AT_ONCE: usize = 64 << 10;

impl Client {
    /// Writes all files, as they were at one log index, to a directory that is new or empty. If
    /// there is no leader any more, [`Consistency::Stale`] reads the state of a single server;
    /// [`Backup::incomplete`] then says if that may be outdated. `progress` is called before each
    /// file with the number of files done and their total.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the directory is neither empty nor an unfinished backup, or another
    /// process may be writing to it. [`Error::Unavailable`] if files change faster than they can be
    /// saved. An interrupted backup can be repeated: it skips contents that are there.
    pub async fn backup(
        &self,
        folder: &Path,
        consistency: Consistency,
        progress: impl Fn(usize, usize),
    ) -> Result<Backup, Error> {
        let local = |error: io::Error| Error::local(folder, error);
        let manifest = open_manifest(folder)?;
        let contents = folder.join(CONTENTS);
        create_private(&contents).map_err(local)?;
        // An earlier version may have begun the backup. Some file systems have fixed modes.
        let _ = fs::set_permissions(&contents, Permissions::from_mode(0o700));
        let _ = manifest.set_permissions(Permissions::from_mode(0o600));
        remove_damaged(&contents).await.map_err(local)?;
        let gathered = self.gather(&Contents(&contents), consistency, progress).await?;
        remove_others(&contents, &gathered.backup).map_err(local)?;
        sync_contents(&contents).await.map_err(local)?;
        let write = || {
            manifest.set_len(0)?;
            gathered.write(&manifest)?;
            manifest.sync_all()?;
            fs::rename(folder.join(UNFINISHED_MANIFEST), folder.join(MANIFEST))?;
            fs::File::open(folder)?.sync_all()
        };
        write().map_err(local)?;
        Ok(gathered.backup)
    }
}

impl Target for Contents<'_> {
    fn has(&self, hash: &str) -> bool {
        self.0.join(hash).exists()
    }

    async fn keep(&self, download: &mut Download<'_>) -> Result<(), Error> {
        let local = |error: io::Error| Error::local(self.0, error);
        // A temporary file has the mode 0600, so only its owner can read the content.
        let mut kept = NamedTempFile::new_in(self.0).map_err(local)?;
        while let Some(bytes) = download.next().await? {
            kept.write_all(&bytes).map_err(local)?;
        }
        let path = self.0.join(download.hash().to_string());
        kept.persist(path).map(drop).map_err(|error| local(error.error))
    }
}

impl Backup {
    /// Reads the manifest of a backup, and checks every content.
    ///
    /// # Errors
    /// If there is no valid manifest, or a content is damaged or missing.
    pub async fn open(folder: &Path) -> Result<Self, Error> {
        Ok(BackupSource::folder(folder).await?.require_undamaged()?.manifest.backup)
    }
}

impl BackupSource {
    /// Reads the manifest of a backup in a directory, and checks every content.
    ///
    /// # Errors
    /// If there is no valid manifest, or the backup may not be read.
    pub async fn folder(folder: &Path) -> Result<Self, Error> {
        Ok(Self {
            manifest: Manifest::open(folder).await?,
            place: Place::Folder(folder.to_owned()),
        })
    }
}

impl Verification {
    /// Checks a backup in a directory.
    ///
    /// # Errors
    /// Fails for the same reasons as [`BackupSource::folder`].
    pub async fn of_folder(folder: &Path) -> Result<Self, Error> {
        Manifest::open(folder).await.map(Self::of)
    }
}

impl Manifest {
    async fn open(folder: &Path) -> Result<Self, Error> {
        let path = folder.join(MANIFEST);
        let wrong = |reason: String| Error::local(&path, io::Error::other(reason));
        let read = || Ok(jangada_text::read(&path, MAX_MANIFEST_BYTES)?);
        let text = open_regular(&path).and_then(|_| read()).map_err(|error| {
            let what = match error.kind() {
                io::ErrorKind::PermissionDenied => "a backup is for the user who made it",
                _ if folder.join(UNFINISHED_MANIFEST).exists() => {
                    "the backup was interrupted: as long as the cluster has the files, run `jangada \
                     backup` again"
                }
                _ => "this is not a backup",
            };
            wrong(format!("{error}; {what}"))
        })?;
        let mut manifest = Self::parse(&text).map_err(wrong)?;
        drop(text);
        let path_of = |hash: &str| folder.join(CONTENTS).join(hash);
        let hashes: BTreeSet<_> = manifest.sound_files().map(|entry| entry.hash.clone()).collect();
        let mut sizes = BTreeMap::new();
        for hash in hashes {
            match hash_file(&path_of(&hash)).await {
                Ok((size, found)) if *found.to_hex() == *hash => drop(sizes.insert(hash, size)),
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(Error::local(&path_of(&hash), error));
                }
                _ => {}
            }
        }
        let place_of = |hash: &str| path_of(hash).display().to_string();
        manifest.check_contents(|hash| sizes.get(hash).copied(), place_of);
        Ok(manifest)
    }
}

fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Opens and locks the manifest of a new backup, or of an unfinished one.
pub(super) fn open_manifest(folder: &Path) -> Result<fs::File, Error> {
    let local = |error: io::Error| Error::local(folder, error);
    let shown = folder.display();
    let not_empty = || {
        Error::Conflict(format!(
            "{shown} is neither empty nor an unfinished backup: name a folder that is new or empty"
        ))
    };
    create_private(folder).map_err(local)?;
    let is_of_volume = |entry: fs::DirEntry| OF_A_VOLUME.iter().any(|it| entry.file_name() == *it);
    let is_new = fs::read_dir(folder).map_err(local)?.all(|entry| entry.is_ok_and(is_of_volume));
    // Another user may have prepared the folder. What the links lead to would be overwritten, or
    // deleted as damaged contents.
    let is_link = |name: &str| folder.join(name).is_symlink();
    if is_link(UNFINISHED_MANIFEST) || is_link(CONTENTS) {
        return Err(not_empty());
    }
    let mut options = fs::OpenOptions::new();
    options.write(true).create(is_new).truncate(false).mode(0o600);
    let manifest = match options.open(folder.join(UNFINISHED_MANIFEST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(not_empty()),
        manifest => manifest.map_err(local)?,
    };
    match manifest.try_lock() {
        Ok(()) => {}
        // Some network file systems have no locks. On those, an unfinished backup may still be
        // written to.
        Err(fs::TryLockError::Error(_)) if is_new => {}
        Err(_) => {
            return Err(Error::Conflict(format!(
                "another process may be writing a backup to {shown}: wait for it, or name another \
                 folder"
            )));
        }
    }
    // Another process may have finished the backup since the manifest was opened.
    if folder.join(MANIFEST).exists() { Err(not_empty()) } else { Ok(manifest) }
}

/// Opens a regular file. To open a pipe would block this thread, which could then not be
/// interrupted, and a device may have no end.
fn open_regular(path: &Path) -> io::Result<fs::File> {
    match fs::metadata(path)?.is_file() {
        true => fs::File::open(path),
        false => Err(io::Error::other("it is not a regular file")),
    }
}

async fn hash_file(path: &Path) -> io::Result<(u64, blake3::Hash)> {
    let (mut file, mut hasher) = (open_regular(path)?, blake3::Hasher::new());
    let mut piece = vec![0; HASHED_AT_ONCE];
    loop {
        let count = file.read(&mut piece)?;
        if count == 0 {
            return Ok((hasher.count(), hasher.finalize()));
        }
        hasher.update(&piece[..count]);
        yield_now().await;
    }
}

/// Removes contents that do not match the hash in their name. An interrupted backup may have left
/// some, because contents are synced only at its end.
async fn remove_damaged(contents: &Path) -> io::Result<()> {
    for entry in fs::read_dir(contents)? {
        let entry = entry?;
        let (_, hash) = hash_file(&entry.path()).await?;
        if entry.file_name() != *hash.to_string() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

async fn sync_contents(contents: &Path) -> io::Result<()> {
    let directory = fs::File::open(contents)?;
    // Syncing the whole file system is ten times as fast as syncing each file. Only Linux can do
    // it.
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(&directory)?;
    for entry in fs::read_dir(contents)? {
        // On Linux, nothing is left to write, but this returns the error if that failed.
        fs::File::open(entry?.path())?.sync_all()?;
        yield_now().await;
    }
    directory.sync_all()
}

/// Removes contents that the manifest does not list.
fn remove_others(contents: &Path, backup: &Backup) -> io::Result<()> {
    let named: BTreeSet<_> = backup.files.iter().map(|file| file.hash.as_str()).collect();
    for entry in fs::read_dir(contents)? {
        let entry = entry?;
        if entry.file_name().to_str().is_none_or(|name| !named.contains(name)) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
