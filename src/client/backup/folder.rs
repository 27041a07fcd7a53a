//! Writes and reads a backup in a directory. An interrupted backup resumes with the contents that
//! it has already saved.
//!
//! A *content* is the data of a saved file. It is stored in the subdirectory `contents`, with its
//! hash as the file name. The *manifest* lists the saved files with their hashes, and is written
//! last.
//!
//! The directory is accessed through the traits `ReadFolder` and `WriteFolder`, which both
//! [`Directory`] and the simulation implement.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use easy_ext::ext;
use jangada_engine::Consistency;
use tokio::task::yield_now;

use super::directory::{Directory, ReadFolder, WriteFolder};
use super::source::Place;
use super::{Backup, BackupSource, CONTENTS, MANIFEST, Manifest, Target, Verification};
use crate::call::Client;
use crate::download::Download;
use crate::error::Error;

/// Makes the subdirectory `contents` of a backup directory a [`Target`] for downloads.
struct Contents<'a, F>(&'a F);

/// How many bytes of a local file are hashed before yielding to other tasks, such as the Ctrl+C
/// handler.
const HASH_BUFFER_BYTES: usize = 64 << 10;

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
        self.backup_to(&Directory(folder.to_owned()), consistency, progress).await
    }
}

/// Methods of [`Client`] that only jangada's own crates use. They are not part of the public API.
#[ext(ClientFolderExt)]
pub impl Client {
    /// Like [`backup`](Client::backup), but writes to any `WriteFolder`, such as a simulated one.
    async fn backup_to(
        &self,
        folder: &impl WriteFolder,
        consistency: Consistency,
        progress: impl Fn(usize, usize),
    ) -> Result<Backup, Error> {
        let local_error = |error: io::Error| Error::local(folder.path(), error);
        let lock = folder.begin()?;

        // Download the contents that an earlier attempt has not already saved intact. Afterwards,
        // remove those of files that have been changed or deleted in the meantime.
        remove_corrupted(folder).await.map_err(local_error)?;
        let manifest = self.gather(&Contents(folder), consistency, progress).await?;
        remove_unlisted(folder, &manifest.backup).map_err(local_error)?;

        // Make the contents durable before the manifest marks the backup as finished.
        folder.sync().await.map_err(local_error)?;
        folder.finish(lock, |file| manifest.write(file)).map_err(local_error)?;
        Ok(manifest.backup)
    }
}

impl<F: WriteFolder> Target for Contents<'_, F> {
    fn has(&self, hash: &str) -> bool {
        self.0.has(hash)
    }

    async fn keep(&self, download: &mut Download<'_>) -> Result<(), Error> {
        let local_error = |error: io::Error| Error::local(&self.0.path().join(CONTENTS), error);
        let mut draft = self.0.create().map_err(local_error)?;
        while let Some(bytes) = download.next().await? {
            draft.write_all(&bytes).map_err(local_error)?;
        }
        self.0.keep(draft, &download.hash().to_string()).map_err(local_error)
    }
}

impl Backup {
    /// Reads the manifest of a backup, and checks every content.
    ///
    /// # Errors
    /// If there is no valid manifest, or a content is corrupted or missing.
    pub async fn open(folder: &Path) -> Result<Self, Error> {
        Ok(BackupSource::folder(folder).await?.require_intact()?.manifest.backup)
    }
}

impl BackupSource {
    /// Reads the manifest of a backup in a directory, and checks every content.
    ///
    /// # Errors
    /// If there is no valid manifest, or the backup may not be read.
    pub async fn folder(folder: &Path) -> Result<Self, Error> {
        Self::read(Arc::new(Directory(folder.to_owned()))).await
    }
}

/// Methods of [`BackupSource`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(BackupSourceFolderExt)]
pub impl BackupSource {
    /// Like [`folder`](BackupSource::folder), but reads any `ReadFolder`, such as a simulated one.
    async fn read(folder: Arc<impl ReadFolder + 'static>) -> Result<BackupSource, Error> {
        Ok(Self { manifest: Manifest::open(&*folder).await?, place: Place::Folder(folder) })
    }
}

impl Verification {
    /// Checks a backup in a directory.
    ///
    /// # Errors
    /// Fails for the same reasons as [`BackupSource::folder`].
    pub async fn of_folder(folder: &Path) -> Result<Self, Error> {
        Self::read(&Directory(folder.to_owned())).await
    }
}

/// Methods of [`Verification`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(VerificationExt)]
pub impl Verification {
    /// Like [`of_folder`](Verification::of_folder), but checks any `ReadFolder`, such as a
    /// simulated one.
    async fn read(folder: &impl ReadFolder) -> Result<Verification, Error> {
        Manifest::open(folder).await.map(Self::of)
    }
}

impl Manifest {
    /// Reads the manifest in `folder`, and verifies every content that it lists.
    async fn open(folder: &impl ReadFolder) -> Result<Self, Error> {
        let path = folder.path().join(MANIFEST);
        let manifest_error = |reason: String| Error::local(&path, io::Error::other(reason));
        let text = folder.manifest().map_err(|error| {
            let explanation = match error.kind() {
                io::ErrorKind::PermissionDenied => {
                    "a backup is readable only by the user who created it"
                }
                _ if folder.is_unfinished() => {
                    "the backup was interrupted: if the cluster still has the files, run `jangada \
                     backup` again"
                }
                _ => "this is not a backup",
            };
            manifest_error(format!("{error}; {explanation}"))
        })?;
        let mut manifest = Self::parse(&text).map_err(manifest_error)?;
        // The text can take gigabytes, so free it before the slow check of the contents.
        drop(text);

        // Hash each content once. A corrupted or unreadable content affects only the files that
        // have it, but a permission error fails the whole backup. `sound_files` skips the entries
        // that the parser has found to be invalid.
        let path_of = |hash: &str| folder.path().join(CONTENTS).join(hash);
        let hashes: BTreeSet<_> = manifest.sound_files().map(|entry| entry.hash.clone()).collect();
        let mut intact_sizes = BTreeMap::new();
        for hash in hashes {
            match hash_file(folder, hash.as_ref()).await {
                Ok((size, actual_hash)) if *actual_hash.to_hex() == *hash => {
                    intact_sizes.insert(hash, size);
                }
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    return Err(Error::local(&path_of(&hash), error));
                }
                _ => {}
            }
        }

        // Mark each file whose content is not among the intact ones, so that it is not restored.
        let place_of = |hash: &str| path_of(hash).display().to_string();
        manifest.check_contents(|hash| intact_sizes.get(hash).copied(), place_of);
        Ok(manifest)
    }
}

/// Returns the size and the hash of a file in the subdirectory `contents`.
async fn hash_file(folder: &impl ReadFolder, name: &OsStr) -> io::Result<(u64, blake3::Hash)> {
    let mut file = folder.open(name)?;
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; HASH_BUFFER_BYTES];
    loop {
        let count = file.read(&mut buffer)?;
        if count == 0 {
            return Ok((hasher.count(), hasher.finalize()));
        }
        hasher.update(&buffer[..count]);
        yield_now().await;
    }
}

/// Removes contents that do not match the hash in their name. An interrupted backup may have left
/// some, because contents are synced only at its end.
async fn remove_corrupted(folder: &impl WriteFolder) -> io::Result<()> {
    for name in folder.names()? {
        let name = name?;
        let (_, hash) = hash_file(folder, &name).await?;
        if name != *hash.to_string() {
            folder.remove(&name)?;
        }
    }
    Ok(())
}

/// Removes contents that the manifest does not list.
fn remove_unlisted(folder: &impl WriteFolder, backup: &Backup) -> io::Result<()> {
    let listed_hashes: BTreeSet<_> = backup.files.iter().map(|file| file.hash.as_str()).collect();
    for name in folder.names()? {
        let name = name?;
        if name.to_str().is_none_or(|name| !listed_hashes.contains(name)) {
            folder.remove(&name)?;
        }
    }
    Ok(())
}
