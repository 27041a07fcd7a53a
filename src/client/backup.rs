//! Backups: a consistent copy of all files in a local directory, and restoring it.
//!
//! A backup has a `manifest.json`, which lists the files and the hashes of their contents, and a
//! directory `contents`, which has each distinct content under its hash. So any file names work on
//! any file system, and `b3sum` can check a content. The manifest is written last: a directory
//! without it is not a backup. Until then, it has a `manifest.new`, which says that another attempt
//! may continue with the contents that are there.
//!
//! The servers keep old versions only for a while, and a backup may take much longer. So it works
//! in passes, like the live migration of a machine: each lists the files at one index, and fetches
//! the contents that are missing. A pass is complete if no version was gone when its turn came.
//! Otherwise the next one has to fetch only what has changed since, and so takes less time.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;

use jangada_actors::Consistency;
use jangada_files::FileName;
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;
use uuid::Uuid;

use super::call::{Client, Request};
use super::concurrent::for_each;
use super::content::Content;
use super::download::{Download, ReadOptions};
use super::error::{Error, Refusal};
use super::files::Precondition;
use super::watch::WatchEvent;
use super::{Change, FileInfo};

/// The manifest of a backup, `manifest.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backup {
    /// The name and version of the format.
    pub format: String,
    /// The log index of the state.
    pub index: u64,
    /// The files, by name.
    pub files: Vec<BackupEntry>,
    /// Set if acknowledged changes may be missing, because the only server read from was not ready.
    /// Says why it was not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete: Option<String>,
}

/// A file of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupEntry {
    /// Its name.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// The blake3 hash of its content, in hexadecimal, under which the content is stored.
    pub hash: String,
    /// Its uuid in the cluster.
    pub uuid: Uuid,
    /// Its revision at that index.
    pub revision: u64,
}

/// The result of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct RestoreSummary {
    /// Files that were stored.
    pub stored: usize,
    /// Files that existed already, with the same content.
    pub present: usize,
}

/// The version of a file that belongs into a backup.
struct Version {
    uuid: Uuid,
    revision: u64,
    /// The log index at which the file became this version.
    index: u64,
    /// The size and the hash, if the version is from a list. A change does not tell the hash.
    content: Option<(u64, String)>,
}

const FORMAT: &str = "jangada-backup-1";
const MANIFEST: &str = "manifest.json";
/// The manifest until the backup is finished. It is locked by the process that writes the backup.
const UNFINISHED_MANIFEST: &str = "manifest.new";
const CONTENTS: &str = "contents";
/// The most passes before a backup gives up.
const PASSES: u32 = 20;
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
        fs::create_dir_all(&contents).map_err(local)?;
        remove_damaged(&contents).await.map_err(local)?;
        // Stale reads of different servers need not be of the same state.
        let one = match consistency {
            Consistency::Stale => Some(self.pinned_to_one().await?),
            _ => None,
        };
        let client = one.as_ref().unwrap_or(self);
        let incomplete = match &one {
            Some(one) => one.unready_reason().await?,
            None => None,
        };
        let mut passes = 1;
        let mut backup = loop {
            match client.download_all(&contents, consistency, &progress).await {
                Err(error) if error.is_history_gone() && passes < PASSES => passes += 1,
                Err(error) if error.is_history_gone() => {
                    return Err(Error::Unavailable(format!(
                        "the files change faster than they can be saved: in each of {PASSES} \
                         passes, the servers had forgotten a version before it was read. Repeat \
                         the backup when the cluster is less busy; it keeps what it has"
                    )));
                }
                gathered => break gathered?,
            }
        };
        backup.incomplete = incomplete;
        remove_others(&contents, &backup).map_err(local)?;
        sync_contents(&contents).await.map_err(local)?;
        let write = || {
            manifest.set_len(0)?;
            let mut writer = io::BufWriter::new(&manifest);
            serde_json::to_writer_pretty(&mut writer, &backup)?;
            writer.write_all(b"\n")?;
            writer.flush()?;
            manifest.sync_all()?;
            fs::rename(folder.join(UNFINISHED_MANIFEST), folder.join(MANIFEST))?;
            fs::File::open(folder)?.sync_all()
        };
        write().map_err(local)?;
        Ok(backup)
    }

    /// Makes one pass: downloads the contents of all files at one index, except those that are in
    /// the directory already. If a version is gone, it fails only after the others.
    async fn download_all(
        &self,
        contents: &Path,
        consistency: Consistency,
        progress: &impl Fn(usize, usize),
    ) -> Result<Backup, Error> {
        let (index, wanted) = self.files_at_one_index(consistency).await?;
        let mut wanted: Vec<_> = wanted.into_iter().collect();
        // What has changed lately is likely to change again.
        wanted.sort_by_key(|(_, version)| Reverse(version.index));
        let (files, gone) = (RefCell::new(Vec::new()), Cell::new(None));
        for_each(&wanted, async |(name, version): &(String, Version)| {
            progress(files.borrow().len(), wanted.len());
            let then = ReadOptions { at: Some(index), consistency, ..ReadOptions::default() };
            match self.fetch(contents, name, version, then).await {
                Ok((size, hash)) => {
                    let (name, uuid, revision) = (name.clone(), version.uuid, version.revision);
                    files.borrow_mut().push(BackupEntry { name, size, hash, uuid, revision });
                }
                Err(error) if error.is_history_gone() => gone.set(Some(error)),
                Err(error) => return Err(error),
            }
            Ok(())
        })
        .await?;
        gone.into_inner().map_or(Ok(()), Err)?;
        let mut files = files.into_inner();
        files.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(Backup { format: FORMAT.to_owned(), index, files, incomplete: None })
    }

    /// Returns why the server is not ready, if it is not. It may be far behind the others, or still
    /// be applying its own log.
    async fn unready_reason(&self) -> Result<Option<String>, Error> {
        match self.call(Request::get("/readyz")).await {
            Err(Error::Refused(refusal)) if refusal.code == "not_ready" => Ok(Some(refusal.detail)),
            answer => answer.map(|_| None),
        }
    }

    /// Lists all files as of one index. The pages of a list are read at different indices, so the
    /// changes between the first and the last page are applied to it.
    async fn files_at_one_index(
        &self,
        consistency: Consistency,
    ) -> Result<(u64, BTreeMap<String, Version>), Error> {
        let mut list = self.list("", consistency);
        let files = list.all().await?.into_iter().map(|file| {
            let FileInfo { name, uuid, revision, index, size, hash, .. } = file;
            (name, Version { uuid, revision, index, content: hash.map(|hash| (size, hash)) })
        });
        let mut wanted: BTreeMap<_, _> = files.collect();
        let (first, last) = list.indices().unwrap_or_default();
        for (name, changed) in self.changed_files(first, last).await? {
            match changed {
                // Its page was read after the change, and has the hash.
                Some(new) if wanted.get(&name).is_some_and(|it| it.index == new.index) => None,
                Some(new) => wanted.insert(name, new),
                None => wanted.remove(&name),
            };
        }
        Ok((last, wanted))
    }

    /// Returns the names that were changed after the index `first`, up to `last`, each with the
    /// version that it has then, if any.
    async fn changed_files(
        &self,
        first: u64,
        last: u64,
    ) -> Result<BTreeMap<String, Option<Version>>, Error> {
        let mut changed = BTreeMap::new();
        let mut watch = self.watch(Some(first), "").await?;
        while watch.last_index < last {
            if let WatchEvent::Change(change) = watch.next_event().await?
                && change.index <= last
            {
                let Change { name, from, kind, uuid, revision, index, .. } = *change;
                let version = Version { uuid, revision, index, content: None };
                changed.extend(from.map(|old_name| (old_name, None)));
                changed.insert(name, (kind != "deleted").then_some(version));
            }
        }
        Ok(changed)
    }

    /// Downloads a content, as of `then`, and stores it under its hash. Returns its size and hash.
    async fn fetch(
        &self,
        contents: &Path,
        name: &str,
        version: &Version,
        then: ReadOptions,
    ) -> Result<(u64, String), Error> {
        if let Some((size, hash)) = &version.content
            // A server sent it, so it may be a path instead of a hash.
            && blake3::Hash::from_hex(hash).is_ok()
            && contents.join(hash).exists()
        {
            return Ok((*size, hash.clone()));
        }
        let version = Some((version.uuid, version.revision));
        let now = ReadOptions { version, at: None, ..then.clone() };
        match self.keep(contents, self.read(name, now).await).await {
            Err(error)
                if ["precondition_failed", "no_such_file", "changed"].contains(&error.code()) =>
            {
                self.keep(contents, self.read(name, then).await).await
            }
            kept => kept,
        }
    }

    async fn keep(
        &self,
        contents: &Path,
        download: Result<Download<'_>, Error>,
    ) -> Result<(u64, String), Error> {
        let local = |error: io::Error| Error::local(contents, error);
        let mut download = download?;
        let mut kept = tempfile::Builder::new()
            .permissions(readable())
            .tempfile_in(contents)
            .map_err(local)?;
        while let Some(bytes) = download.next().await? {
            kept.write_all(&bytes).map_err(local)?;
        }
        let hash = download.hash().to_string();
        kept.persist(contents.join(&hash)).map_err(|error| local(error.error))?;
        Ok((download.length(), hash))
    }

    /// Stores all files of a backup in the cluster. Stores nothing if the backup is damaged, or if
    /// files of the same names have other contents and `replace` is not set. `progress` is called
    /// before each file with the number of files done and their total.
    ///
    /// # Errors
    /// [`Error::Conflict`] if there are such files. An interrupted restore can be repeated: it
    /// skips files that are there.
    pub async fn restore(
        &self,
        folder: &Path,
        replace: bool,
        progress: impl Fn(usize, usize),
    ) -> Result<RestoreSummary, Error> {
        let backup = Backup::open(folder).await?;
        let files = self.list("", Consistency::Linearizable).all().await?;
        let existing: BTreeMap<_, _> =
            files.into_iter().map(|file| (file.name, file.hash)).collect();
        let is_restored = |entry: &BackupEntry| {
            existing.get(&entry.name).is_some_and(|hash| hash.as_ref() == Some(&entry.hash))
        };
        let (count, mut missing) = (backup.files.len(), backup.files);
        missing.retain(|entry| !is_restored(entry));
        let mut others = missing.iter().filter(|entry| existing.contains_key(&entry.name));
        if let Some(first) = others.next().filter(|_| !replace) {
            let (first, count) = (&first.name, 1 + others.count());
            return Err(Error::Conflict(format!(
                "{count} of the files exist with other contents, such as `{first}`; nothing was \
                 restored. Use --replace to overwrite them"
            )));
        }
        missing.sort_by_key(|entry| Reverse(entry.size));
        let present = count - missing.len();
        let done = Cell::new(present);
        // The largest alone: if it is too large for the servers, nothing has been stored yet.
        let (largest, smaller) = missing.split_at(missing.len().min(1));
        for entries in [largest, smaller] {
            for_each(entries, async |entry: &BackupEntry| {
                progress(done.get(), count);
                let restored = self.restore_file(folder, entry, replace).await;
                done.set(done.get() + 1);
                restored
            })
            .await?;
        }
        Ok(RestoreSummary { stored: missing.len(), present })
    }

    async fn restore_file(
        &self,
        folder: &Path,
        entry: &BackupEntry,
        replace: bool,
    ) -> Result<(), Error> {
        let name = &entry.name;
        let content = Content::from_file(&folder.join(CONTENTS).join(&entry.hash))?;
        let precondition = if replace { Precondition::Always } else { Precondition::Absent };
        let stored = self.put(name, &content, precondition, |_| {}).await;
        let stored = stored.map_err(|error| match error {
            Error::Refused(refusal) if refusal.code == "too_large" => {
                let detail = format!(
                    "`{name}` cannot be restored: {refusal}. Raise the servers' `http-body`, then \
                     restore again"
                );
                Error::Refused(Refusal { detail, ..refusal })
            }
            error => error,
        })?;
        if stored.hash.as_ref() != Some(&entry.hash) {
            let reason = format!("`{name}` changed on this disk while it was restored");
            return Err(Error::Damaged(reason));
        }
        Ok(())
    }
}

impl Backup {
    /// Reads the manifest of a backup, and checks every content.
    ///
    /// # Errors
    /// If there is no valid manifest, or a content is damaged or missing.
    pub async fn open(folder: &Path) -> Result<Self, Error> {
        let path = folder.join(MANIFEST);
        let wrong = |reason: String| Error::local(&path, io::Error::other(reason));
        let text = open_regular(&path).and_then(io::read_to_string).map_err(|error| {
            let what = match folder.join(UNFINISHED_MANIFEST).exists() {
                true => {
                    "the backup was interrupted: as long as the cluster has the files, run `jangada \
                     backup` again"
                }
                false => "this is not a backup",
            };
            wrong(format!("{error}; {what}"))
        })?;
        let backup: Self = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;
        if backup.format != FORMAT {
            let reason = format!("its format is `{}`; this version reads {FORMAT}", backup.format);
            return Err(wrong(reason));
        }
        let mut checked = BTreeSet::new();
        for BackupEntry { name, size, hash, .. } in &backup.files {
            if let Err(reason) = FileName::new(name) {
                return Err(wrong(format!(
                    "`{}` is not a valid file name: {reason}",
                    name.escape_debug()
                )));
            }
            // It is used as a file name, so it must be a hash and not a path.
            let known =
                blake3::Hash::from_hex(hash).map_err(|error| wrong(format!("{name}: {error}")))?;
            if !checked.insert(hash) {
                continue;
            }
            let path = folder.join(CONTENTS).join(hash);
            let damaged = || {
                Error::Damaged(format!(
                    "{}: the content of `{name}` is damaged or missing; nothing was restored",
                    path.display()
                ))
            };
            if hash_file(&path).await.map_err(|_| damaged())? != (*size, known) {
                return Err(damaged());
            }
        }
        Ok(backup)
    }
}

/// Opens and locks the manifest of a new backup, or of an unfinished one.
fn open_manifest(folder: &Path) -> Result<fs::File, Error> {
    let local = |error: io::Error| Error::local(folder, error);
    let shown = folder.display();
    let not_empty = || {
        Error::Conflict(format!(
            "{shown} is neither empty nor an unfinished backup: name a folder that is new or empty"
        ))
    };
    fs::create_dir_all(folder).map_err(local)?;
    let is_new = fs::read_dir(folder).map_err(local)?.next().is_none();
    // Another user may have prepared the folder. What the links lead to would be overwritten, or
    // deleted as damaged contents.
    let is_link = |name: &str| folder.join(name).is_symlink();
    if is_link(UNFINISHED_MANIFEST) || is_link(CONTENTS) {
        return Err(not_empty());
    }
    let mut options = fs::OpenOptions::new();
    options.write(true).create(is_new).truncate(false);
    let manifest = match options.open(folder.join(UNFINISHED_MANIFEST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(not_empty()),
        manifest => manifest.map_err(local)?,
    };
    match manifest.try_lock() {
        Ok(()) => {}
        // Some network file systems have no locks. There, an unfinished backup may still be written
        // to.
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
    // Writes all of them at once, which is ten times as fast as one after the other. Only Linux can.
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

/// Readable and writable by everybody, subject to the umask.
fn readable() -> fs::Permissions {
    use std::os::unix::fs::PermissionsExt;
    fs::Permissions::from_mode(0o666)
}
