//! Restores a backup.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use jangada_actors::Consistency;
use serde::Serialize;

use super::{Archive, BackupEntry, CONTENTS, Manifest};
use crate::call::Client;
use crate::concurrent::{for_each_index, locked};
use crate::content::Content;
use crate::error::{Error, Refusal};
use crate::files::Precondition;
use crate::{FileDetails, FileInfo, PutOptions, ReadOptions};

/// The result of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct RestoreSummary {
    /// Files that were stored.
    pub stored: usize,
    /// Files that existed already, with the same content.
    pub present: usize,
}

impl Client {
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
        let manifest = Manifest::open(folder).await?;
        let open =
            |entry: &BackupEntry| Content::from_file(&folder.join(CONTENTS).join(&entry.hash));
        self.restore_from(&manifest, open, replace, progress).await
    }

    /// Does what [`restore`](Self::restore) does, with a backup in an archive.
    ///
    /// # Errors
    /// As for [`restore`](Self::restore).
    pub async fn restore_archive(
        &self,
        archive: &Archive,
        replace: bool,
        progress: impl Fn(usize, usize),
    ) -> Result<RestoreSummary, Error> {
        let open = |entry: &BackupEntry| {
            Ok(archive.content(&entry.hash).expect("invariant: the archive has been checked"))
        };
        self.restore_from(&archive.manifest, open, replace, progress).await
    }

    async fn restore_from(
        &self,
        manifest: &Manifest,
        open: impl Fn(&BackupEntry) -> Result<Content, Error>,
        replace: bool,
        progress: impl Fn(usize, usize),
    ) -> Result<RestoreSummary, Error> {
        let backup = &manifest.backup;
        // Each with whether another file has its name. The cluster's list is read page by page: it
        // may be far longer than that of the backup.
        let mut missing: BTreeMap<_, _> =
            backup.files.iter().map(|entry| (entry.name.as_str(), (entry, false))).collect();
        let mut list = self.list("", Consistency::Linearizable);
        while let Some(page) = list.next_page().await? {
            for FileDetails { file, attributes, .. } in page.files {
                let Some((entry, _)) = missing.remove(file.name.as_str()) else { continue };
                let is_as_saved =
                    manifest.attributes(&file.name).is_none_or(|it| *it == attributes);
                if (replace && !is_as_saved) || !self.has_content(&file, entry).await? {
                    missing.insert(&entry.name, (entry, true));
                }
            }
        }
        let mut others = missing.values().filter_map(|(entry, exists)| exists.then_some(entry));
        if let Some(first) = others.next().filter(|_| !replace) {
            let (first, count) = (&first.name, 1 + others.count());
            return Err(Error::Conflict(format!(
                "{count} of the files exist with other contents, such as `{first}`; nothing was \
                 restored. Use --replace to overwrite them"
            )));
        }
        let mut missing: Vec<_> = missing.into_values().map(|(entry, _)| entry).collect();
        missing.sort_by_key(|entry| Reverse(entry.size));
        let count = backup.files.len();
        let present = count - missing.len();
        // With the mutex, a closure that is `Send` need not be `Sync`.
        let (progress, done) = (Mutex::new(progress), AtomicUsize::new(present));
        let precondition = if replace { Precondition::Always } else { Precondition::Absent };
        // The largest alone: if it is too large for the servers, nothing has been stored yet.
        let (largest, smaller) = missing.split_at(missing.len().min(1));
        for entries in [largest, smaller] {
            for_each_index(entries.len(), async |number| {
                let entry = entries[number];
                locked(&progress)(done.load(Ordering::Relaxed), count);
                let attributes = manifest.attributes(&entry.name).cloned().unwrap_or_default();
                let options = PutOptions { precondition, attributes, ..PutOptions::default() };
                let restored = self.restore_file(entry, &open(entry)?, &options).await;
                done.fetch_add(1, Ordering::Relaxed);
                restored
            })
            .await?;
        }
        Ok(RestoreSummary { stored: missing.len(), present })
    }

    /// Whether a file has the content of an entry. One without a hash has to be read.
    async fn has_content(&self, file: &FileInfo, entry: &BackupEntry) -> Result<bool, Error> {
        if file.hash.is_some() || file.size != entry.size {
            return Ok(file.hash.as_ref() == Some(&entry.hash));
        }
        let mut download = self.read(&file.name, ReadOptions::default()).await?;
        while download.next().await?.is_some() {}
        Ok(download.hash().to_string() == entry.hash)
    }

    async fn restore_file(
        &self,
        entry: &BackupEntry,
        content: &Content,
        options: &PutOptions,
    ) -> Result<(), Error> {
        let name = &entry.name;
        let stored = self.put_with(name, content, options, |_| {}).await;
        let stored = stored.map_err(|error| match error {
            Error::Refused(refusal) if refusal.code == "too_large" => {
                let detail = format!(
                    "`{name}` cannot be restored: {refusal}. Raise the limit (`jangada limits`, or \
                     the servers' `http-body`), then restore again"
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
