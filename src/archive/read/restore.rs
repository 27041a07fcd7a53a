//! Presents a restore point as a backup, so that the client's restore can put it into a cluster.
//!
//! A small file is fetched into memory. A large file is downloaded into a *spool*: a temporary file
//! that survives an interrupted restore. If a file cannot be restored, its spool is *set aside* for
//! the next attempt, up to a size limit.

use std::fmt;
use std::fs;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use futures_util::TryStreamExt;
use jangada_client::internal::{RemoteContents, remote_backup, spooled_content};
use jangada_client::{BackupSource, Content, Error};
use jangada_files::ContentHash;
use jangada_files::internal::ArchivedFile;
use jangada_net::internal::lock;

use super::Files;
use super::fetch::BATCH_BYTES;
use super::hashes::Hashes;
use super::spool::{open_spool, spool_error};
use crate::Result;
use crate::store::Pending;

/// The spools that are set aside may total the size of the largest file plus this many bytes. That
/// is enough to keep the spools of all files that are being restored at one time.
const SPARE_SPOOL_BYTES: u64 = 1 << 30;

/// A progress callback, which receives the size of each piece of content that has been fetched.
pub(crate) type OnFetched = Arc<dyn Fn(u64) + Send + Sync>;

/// Supplies the contents of the backup's files from the archive.
struct Contents {
    /// The files are only read, so a panic cannot leave them half changed.
    files: AssertUnwindSafe<Files>,
    progress: AssertUnwindSafe<OnFetched>,
    /// The path of the spool in which [`Hashes`] recorded its progress while it computed the
    /// missing hashes of files. `None` if there was too little to hash to need a spool.
    hash_spool: Option<PathBuf>,
    /// The path and size of the spool of each file whose restore has failed.
    set_aside: Mutex<Vec<(PathBuf, u64)>>,
    /// The limit on the total size of the spools in `set_aside`.
    set_aside_limit: u64,
}

impl Files {
    /// Returns a backup with these files. Files without a recorded hash are read and hashed first.
    pub async fn into_backup(mut self, progress: OnFetched) -> Result<BackupSource> {
        // The hashing saves its progress in a spool of its own, after every `BATCH_BYTES`.
        let hash_spool = self.hash_spool();
        self.add_hashes(Hashes::open(hash_spool.as_deref(), BATCH_BYTES as u64), &progress).await?;

        let settings = self.settings.take();
        let lost = std::mem::take(&mut self.lost);
        let largest = self.files.iter().map(|it| it.details.info.size).max().unwrap_or(0);
        let contents = Arc::new(Contents {
            files: AssertUnwindSafe(self),
            progress: AssertUnwindSafe(progress),
            hash_spool,
            set_aside: Mutex::default(),
            set_aside_limit: largest.saturating_add(SPARE_SPOOL_BYTES),
        });

        let files = &contents.files;
        let version = |name: &str| files.lost_versions.get(name).copied().unwrap_or_default();
        let lost = lost.into_iter().map(|(name, why)| (version(&name), name, why));
        Ok(remote_backup(files.index, &files.files, lost, settings, contents.clone()))
    }

    /// Returns the path of the spool for the hashes of the unhashed files. The path depends on the
    /// contents of those files. Returns `None` if there is too little to hash to need a spool.
    fn hash_spool(&self) -> Option<PathBuf> {
        let mut fingerprint = blake3::Hasher::new();
        let mut unhashed_bytes = 0;
        for file in self.files.iter().filter(|it| !it.details.info.hash.is_known()) {
            unhashed_bytes += file.details.info.size;
            fingerprint.update(&file.details.info.size.to_le_bytes());
            for (id, range) in &file.extents {
                fingerprint.update(&id.0).update(&(range.start as u64).to_le_bytes());
            }
        }

        if unhashed_bytes <= BATCH_BYTES as u64 {
            return None;
        }
        let purpose = format!("hashes {BATCH_BYTES} {}", fingerprint.finalize());
        Some(self.temporary_spool(&purpose))
    }

    /// Returns the path of the spool for `purpose` in the system's temporary directory.
    fn temporary_spool(&self, purpose: &str) -> PathBuf {
        self.chunks.archive.spool_path(&std::env::temp_dir(), purpose)
    }

    /// Computes the missing hashes. A file whose content is corrupted is moved from `files` to
    /// `lost`, the map of the files that cannot be restored.
    async fn add_hashes(&mut self, mut hashes: Hashes, progress: &OnFetched) -> Result {
        let unhashed = self.files.iter_mut().filter(|it| !it.details.info.hash.is_known());
        for (number, file) in (0..).zip(unhashed) {
            let info = &mut file.details.info;
            match hashes.of_file(number, &self.chunks, &file.extents, &**progress).await {
                Err(Error::Damaged(why)) => {
                    self.lost.insert(info.name.to_string(), why);
                    self.lost_versions.insert(info.name.to_string(), (info.uuid, info.revision));
                }
                Err(error) => return Err(error),
                Ok(hash) => info.hash = hash,
            }
        }
        self.files.retain(|it| it.details.info.hash.is_known());
        Ok(())
    }
}

impl RemoteContents for Contents {
    fn fetch<'a>(&'a self, name: &'a str) -> Pending<'a, Content> {
        Box::pin(async move {
            let file = self.files.named(name).expect("invariant: the backup has only these files");
            if !is_spooled(file) {
                let pieces = self.files.chunks.stream(&file.extents).try_concat().await?;
                (self.progress)(file.details.info.size);
                return Ok(Content::from_bytes(pieces.concat()));
            }

            match self.download(file).await {
                // The disk is full. The spools of failed files must not block the restore of other
                // files, so delete them, and try again if there were any.
                Err(Error::Local { error, .. }) if is_full(&error) && self.delete_set_aside() => {
                    self.download(file).await
                }
                downloaded => downloaded,
            }
        })
    }

    fn probe<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(self.files.probe(name))
    }

    fn release(&self, name: &str) {
        if let Some(spool) = self.spool_of(name) {
            // Ignore a failure. The spool does not exist if the restore has copied another file
            // instead of downloading this one.
            let _ = fs::remove_file(spool);
        }
    }

    fn set_aside(&self, name: &str) {
        let Some(spool) = self.spool_of(name) else { return };
        let size = fs::symlink_metadata(&spool).map_or(0, |it| it.len());
        let mut set_aside = lock(&self.set_aside);
        let used_bytes: u64 = set_aside.iter().map(|(_, size)| size).sum();
        if size > 0 && used_bytes + size <= self.set_aside_limit {
            set_aside.push((spool, size));
        } else {
            let _ = fs::remove_file(spool);
        }
    }

    fn finish(&self) {
        if let Some(spool) = &self.hash_spool {
            let _ = fs::remove_file(spool);
        }
    }
}

impl Contents {
    /// Returns the path of a file's spool, or `None` if the file is too small to be spooled.
    fn spool_of(&self, name: &str) -> Option<PathBuf> {
        let file = self.files.named(name)?;
        if !is_spooled(file) {
            return None;
        }
        let info = &file.details.info;
        Some(self.files.temporary_spool(&format!("spool {} {}", info.uuid, info.hash)))
    }

    /// Downloads a large file into its spool, resuming after the part that is already intact.
    async fn download(&self, file: &ArchivedFile) -> Result<Content> {
        let info = &file.details.info;
        let mut spool = match self.spool_of(info.name.as_str()).and_then(|path| open_spool(&path)) {
            Some(spool) => spool,
            // Fall back to an anonymous temporary file, from which no later attempt can resume.
            None => tempfile::tempfile().map_err(spool_error)?,
        };

        // Keep the intact beginning that an earlier attempt has downloaded, and cut off the rest.
        let intact_count = intact_extents(&mut spool, &file.extents);
        let end = file.extents[..intact_count].iter().map(|(_, range)| range.len() as u64).sum();
        spool.set_len(end).map_err(spool_error)?;
        spool.seek(SeekFrom::Start(end)).map_err(spool_error)?;
        (self.progress)(end);

        let mut stream = self.files.chunks.stream(&file.extents[intact_count..]);
        while let Some(pieces) = stream.try_next().await? {
            for piece in pieces {
                spool.write_all(&piece).map_err(spool_error)?;
                (self.progress)(piece.len() as u64);
            }
        }
        Ok(spooled_content(spool, info.size, info.name.as_str()))
    }

    /// Deletes the spools of the files whose restore has failed, and returns whether there were
    /// any.
    fn delete_set_aside(&self) -> bool {
        let spools = std::mem::take(&mut *lock(&self.set_aside));
        for (spool, _) in &spools {
            let _ = fs::remove_file(spool);
        }
        !spools.is_empty()
    }
}

/// Returns whether a file is large enough to be downloaded into a spool instead of into memory.
fn is_spooled(file: &ArchivedFile) -> bool {
    file.details.info.size > BATCH_BYTES as u64
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Counts the leading `extents` that a partly written copy of a file already contains, by verifying
/// their hashes. An extent is a byte range of a chunk. Only the hash of the whole chunk is known,
/// so the count also stops at an extent that is not a whole chunk.
pub fn intact_extents(copy: &mut impl Read, extents: &[(ContentHash, Range<usize>)]) -> usize {
    let is_intact = |(id, range): &&(ContentHash, Range<usize>)| {
        let mut bytes = vec![0; range.len()];
        copy.read_exact(&mut bytes).is_ok() && *id == blake3::hash(&bytes).into()
    };
    extents.iter().take_while(is_intact).count()
}

impl fmt::Debug for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Contents").field("index", &self.files.index).finish_non_exhaustive()
    }
}
