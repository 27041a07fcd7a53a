//! Represents a backup that has been read and checked, whether it is a directory or a tar file. A
//! restore learns from it where each content is, and which files are corrupted.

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

/// Where each content is in the file of an archive, and its size, by hash.
pub(super) type Offsets = BTreeMap<[u8; blake3::OUT_LEN], (u64, u64)>;

/// What a check of a backup has found. It needs no cluster.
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
    /// Its manifest.
    pub fn backup(&self) -> &Backup {
        &self.manifest.backup
    }

    /// Switches off the saved expiry rules by which a saved file has expired at the time `now`, so that
    /// they do not delete what a restore has just brought back. Returns the buckets of those rules.
    pub fn keep_expired_files(&mut self, now: Timestamp) -> Vec<String> {
        Vec::from_iter(self.manifest.disable_due_rules(now))
    }

    /// Names those of a cluster's `present` buckets whose rules would delete a restored file at the
    /// time `now`. A restore that may `replace` settings has put the saved rules in their place.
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

    /// Leaves out the settings of buckets, so that a restore publishes nothing and lets nothing expire.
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

    /// Returns what fetches the contents, if they are stored remotely.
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

    /// Fails if a fault that is already known has cost the file with this name.
    fn probe<'a>(&'a self, name: &'a str) -> Pending<'a, ()>;

    /// Deletes any temporary copy of the file with this name.
    fn release(&self, name: &str);

    /// Keeps the temporary copy of a file that has failed for the next attempt, unless such copies
    /// take too much space. The restore goes on with other files.
    fn set_aside(&self, name: &str);

    /// Deletes what was kept for another attempt at the restore as a whole.
    fn finish(&self);
}
