//! A backup that is ready to be restored. Its manifest, which is the list of its files, has been
//! read and checked. The contents of the files are in a directory, in a tar file, or in remote
//! storage. A restore uses [`BackupSource`] to open each content, and to find out which files are
//! corrupted.

use std::collections::BTreeMap;
use std::fs::File;
use std::panic::RefUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use jangada_files::{Bucket, Timestamp};

use super::manifest::FailedFile;
use super::{Backup, BackupEntry, Manifest, ReadFolder};
use crate::content::Content;
use crate::error::Error;

/// A backup in a folder or an archive, all of which has been read and checked. Some of its files
/// may be corrupted. [`Client::restore_from`](crate::Client::restore_from) restores the others.
#[derive(Debug)]
pub struct BackupSource {
    pub(super) manifest: Manifest,
    pub(super) place: Place,
}

/// Where the contents of a backup are.
#[derive(Debug)]
pub(super) enum Place {
    Folder(Arc<dyn ReadFolder>),
    Remote(Arc<dyn RemoteContents>),
    Archive { file: Arc<File>, what: String, contents: Offsets },
}

/// The offset and size of each content in a tar file, by the content's hash.
pub(super) type Offsets = BTreeMap<[u8; blake3::OUT_LEN], (u64, u64)>;

/// The result of checking a backup. The check needs no cluster.
#[derive(Debug)]
#[non_exhaustive]
pub struct Verification {
    /// The manifest.
    pub backup: Backup,
    /// The files that cannot be restored.
    pub damaged: Vec<FailedFile>,
    /// Set if the manifest or the archive may not be what was written, and says why.
    pub doubt: Option<String>,
}

impl BackupSource {
    /// The backup's manifest.
    pub fn backup(&self) -> &Backup {
        &self.manifest.backup
    }

    /// Disables the backup's expiry rules under which one of its files has expired at the time
    /// `now`. Otherwise those rules would delete the files right after the restore. Returns the
    /// names of the affected buckets.
    pub fn keep_expired_files(&mut self, now: Timestamp) -> Vec<String> {
        Vec::from_iter(self.manifest.disable_due_rules(now))
    }

    /// Returns the names of the buckets whose expiry rules would delete a restored file at the time
    /// `now`. `present` lists the buckets that the cluster already has. Their rules do not apply if
    /// `replace` is set and the backup includes all bucket settings, because the restore then
    /// overwrites them.
    pub fn buckets_that_delete_files(
        &self,
        present: &[Bucket],
        replace: bool,
        now: Timestamp,
    ) -> Vec<String> {
        let staying = present.iter().filter(|_| !replace || !self.manifest.has_all_settings());
        let mut settings = staying.map(|it| (it.name.clone(), it.settings.clone())).collect();
        Vec::from_iter(self.manifest.disable_due_rules_in(&mut settings, now))
    }

    /// Drops the bucket settings, so that a restore makes no bucket public and adds no expiry rule.
    pub fn without_settings(mut self) -> Self {
        self.manifest.forget_buckets();
        self
    }

    /// Opens the content of a file that is not corrupted.
    pub(super) async fn content(&self, entry: &BackupEntry) -> Result<Content, Error> {
        match &self.place {
            Place::Remote(contents) => contents.fetch(&entry.name).await,
            Place::Folder(folder) => folder.content(&entry.hash),
            Place::Archive { file, what, contents } => {
                let (at, size) = find(contents, &entry.hash).expect("invariant: it was checked");
                Ok(Content::from_part(Arc::clone(file), at, size, what.clone()))
            }
        }
    }

    /// Returns the fetcher of the contents, if they are stored remotely.
    pub(super) fn remote(&self) -> Option<&dyn RemoteContents> {
        match &self.place {
            Place::Remote(contents) => Some(&**contents),
            Place::Folder(_) | Place::Archive { .. } => None,
        }
    }

    /// Fails if any file is corrupted.
    pub(super) fn require_intact(self) -> Result<Self, Error> {
        match self.manifest.corrupted().into_iter().next() {
            Some(FailedFile { error, .. }) => {
                Err(Error::Damaged(format!("{error}; nothing was restored")))
            }
            None => Ok(self),
        }
    }
}

impl Verification {
    /// Whether the backup is as it was written.
    pub fn is_sound(&self) -> bool {
        self.damaged.is_empty() && self.doubt.is_none()
    }

    pub(super) fn of(manifest: Manifest) -> Self {
        Self { damaged: manifest.corrupted(), backup: manifest.backup, doubt: manifest.doubt }
    }
}

/// The offset and the size of the content with this hash.
pub(super) fn find(contents: &Offsets, hash: &str) -> Option<(u64, u64)> {
    contents.get(blake3::Hash::from_hex(hash).ok()?.as_bytes()).copied()
}

type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// Fetches the contents of a backup.
pub trait RemoteContents: std::fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Fetches and verifies the content of the file with this name.
    fn fetch<'a>(&'a self, name: &'a str) -> Pending<'a, Content>;

    /// Fails if the file with this name is already known to be unrecoverable.
    fn probe<'a>(&'a self, name: &'a str) -> Pending<'a, ()>;

    /// Deletes any temporary copy of the file with this name.
    fn release(&self, name: &str);

    /// Keeps the temporary copy of a file whose restore has failed, for use in the next attempt,
    /// unless such copies take too much space. The restore continues with other files.
    fn set_aside(&self, name: &str);

    /// Deletes the data that was kept in case the whole restore had to be repeated.
    fn finish(&self);
}
