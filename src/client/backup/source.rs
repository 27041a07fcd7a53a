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

/// A backup in a folder or a tar file, all of which has been read and checked. Some of its files
/// may be corrupted. [`Client::restore_from`](crate::Client::restore_from) restores the intact
/// files.
#[derive(Debug)]
pub struct BackupSource {
    pub(super) manifest: Manifest,
    pub(super) place: Place,
}

/// Where the contents of a backup's files are stored.
#[derive(Debug)]
pub(super) enum Place {
    /// In a backup directory.
    Folder(Arc<dyn ReadFolder>),
    /// In remote storage, from which each content is fetched when it is needed.
    Remote(Arc<dyn RemoteContents>),
    /// In a tar file, not in the cluster's continuous archive. `what` names the file in errors.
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
    /// The reason to suspect that the manifest or the tar file has changed since it was written,
    /// such as a wrong checksum. `None` if there is no sign of that.
    pub doubt: Option<String>,
}

impl BackupSource {
    /// Returns the backup's manifest.
    pub fn backup(&self) -> &Backup {
        &self.manifest.backup
    }

    /// Keeps old files from being deleted right after the restore. A backup includes the expiry
    /// rules of its buckets, and some of its files may be past their expiry date at the time `now`.
    /// This method disables the rules that would delete such a file, and returns the names of the
    /// affected buckets.
    pub fn keep_expired_files(&mut self, now: Timestamp) -> Vec<String> {
        Vec::from_iter(self.manifest.disable_due_rules(now))
    }

    /// Returns the names of the cluster's existing buckets, listed in `present`, whose expiry rules
    /// would delete a restored file at the time `now`.
    ///
    /// The result is empty if `replace` is set and the backup includes all bucket settings, because
    /// the restore then overwrites the existing rules.
    pub fn buckets_that_delete_files(
        &self,
        present: &[Bucket],
        replace: bool,
        now: Timestamp,
    ) -> Vec<String> {
        let overwrites_settings = replace && self.manifest.has_all_settings();
        let kept_buckets: &[Bucket] = if overwrites_settings { &[] } else { present };

        // Disable the rules in a throwaway copy of the settings, only to learn which buckets have
        // such rules.
        let mut settings =
            kept_buckets.iter().map(|it| (it.name.clone(), it.settings.clone())).collect();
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
    /// Returns whether the backup is intact: no file is corrupted, and the manifest can be trusted.
    pub fn is_sound(&self) -> bool {
        self.damaged.is_empty() && self.doubt.is_none()
    }

    pub(super) fn of(manifest: Manifest) -> Self {
        Self { damaged: manifest.corrupted(), backup: manifest.backup, doubt: manifest.doubt }
    }
}

/// Returns the offset and the size of the content with this hexadecimal hash, or `None` if the tar
/// file has no such content.
pub(super) fn find(contents: &Offsets, hash: &str) -> Option<(u64, u64)> {
    contents.get(blake3::Hash::from_hex(hash).ok()?.as_bytes()).copied()
}

type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// Fetches the contents of a backup from remote storage, on behalf of a restore. An implementation
/// may keep a temporary local copy of each fetched file, so the restore reports through the other
/// methods when a copy is no longer needed.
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
