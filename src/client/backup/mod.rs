//! Backups: a consistent copy of all files, in a local directory or a tar archive.
//!
//! A backup has a `manifest.json`, which lists the files and the hashes of their contents, and a
//! directory `contents`, which has each distinct content under its hash. So any file names work on
//! any file system, and `b3sum` can check a content. The manifest is written last: without it,
//! there is no backup. Files with a time to live are left out: nobody would renew them.
//! So are access keys and limits: restoring takes only the right to write files, and must neither
//! bring back a revoked key nor set limits that were made for other disks.
//!
//! The servers keep old versions only for a while, and a backup may take much longer. So it works
//! in passes, like the live migration of a machine: each lists the files at one index, and fetches
//! the contents that are missing. A pass is complete if no version was gone when its turn came.
//! Otherwise the next one has to fetch only what has changed since, and so takes less time.

mod archive;
mod folder;
mod manifest;
mod restore;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Mutex;

use jangada_actors::Consistency;
use jangada_files::Attributes;
use uuid::Uuid;

pub use archive::Archive;
use manifest::Manifest;
pub use manifest::{Backup, BackupEntry};
pub use restore::RestoreSummary;

use super::call::{Client, Request};
use super::concurrent::{for_each_index, locked};
use super::download::{Download, ReadOptions};
use super::error::Error;
use super::watch::WatchEvent;
use super::{Change, FileDetails, FileInfo};

/// The version of a file that belongs into a backup.
struct Version {
    uuid: Uuid,
    revision: u64,
    /// The log index at which the file became this version.
    index: u64,
    /// All about it, if it is from a list and not from a change.
    listed: Option<FileDetails>,
}

/// Where a backup puts the contents.
trait Target: Sync {
    fn has(&self, hash: &str) -> bool;

    /// Reads a download to its end, and keeps it under its hash.
    fn keep(&self, download: &mut Download<'_>) -> impl Future<Output = Result<(), Error>> + Send;
}

const MANIFEST: &str = "manifest.json";
/// The largest manifest. Ten million files take some 4 GiB.
const MAX_MANIFEST_BYTES: u64 = 16 << 30;
const CONTENTS: &str = "contents";
/// The most passes before a backup gives up.
const PASSES: u32 = 20;

impl Client {
    /// Brings the contents of all files at one index to `target`, and returns the manifest.
    async fn gather(
        &self,
        target: &impl Target,
        consistency: Consistency,
        progress: impl Fn(usize, usize),
    ) -> Result<Manifest, Error> {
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
        // With the mutex, a closure that is `Send` need not be `Sync`.
        let (progress, mut passes) = (Mutex::new(progress), 1);
        loop {
            match client.download_all(target, consistency, &progress).await {
                Err(error) if error.is_history_gone() && passes < PASSES => passes += 1,
                Err(error) if error.is_history_gone() => {
                    return Err(Error::Unavailable(format!(
                        "the files change faster than they can be saved: in each of {PASSES} \
                         passes, the servers had forgotten a version before it was read. Repeat \
                         the backup when the cluster is less busy; a folder keeps what it has"
                    )));
                }
                gathered => {
                    let mut manifest = gathered?;
                    manifest.backup.incomplete = incomplete;
                    return Ok(manifest);
                }
            }
        }
    }

    /// Makes one pass: downloads the contents of all files at one index, except those that `target`
    /// has already. If a version is gone, it fails only after the others.
    async fn download_all(
        &self,
        target: &impl Target,
        consistency: Consistency,
        progress: &Mutex<impl Fn(usize, usize)>,
    ) -> Result<Manifest, Error> {
        let (index, wanted) = self.files_at_one_index(consistency).await?;
        let mut wanted: Vec<_> = wanted.into_iter().collect();
        // What has changed lately is likely to change again.
        wanted.sort_by_key(|(_, version)| Reverse(version.index));
        let (files, gone) = (Mutex::new(Vec::new()), Mutex::new(None));
        for_each_index(wanted.len(), async |number| {
            let (name, version) = &wanted[number];
            locked(progress)(locked(&files).len(), wanted.len());
            let then = ReadOptions { at: Some(index), consistency, ..ReadOptions::default() };
            match self.save(target, name, version, then).await {
                Ok(saved) => locked(&files).extend(saved),
                Err(error) if error.is_history_gone() => *locked(&gone) = Some(error),
                Err(error) => return Err(error),
            }
            Ok(())
        })
        .await?;
        locked(&gone).take().map_or(Ok(()), Err)?;
        Ok(Manifest::new(index, std::mem::take(&mut *locked(&files))))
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
        let mut wanted = BTreeMap::new();
        while let Some(page) = list.next_page().await? {
            for details in page.files.into_iter().filter(|details| details.ttl_ms.is_none()) {
                let FileInfo { uuid, revision, index, .. } = details.file;
                let name = details.file.name.clone();
                wanted.insert(name, Version { uuid, revision, index, listed: Some(details) });
            }
        }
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
                let version = Version { uuid, revision, index, listed: None };
                changed.extend(from.map(|old_name| (old_name, None)));
                changed.insert(name, (kind != "deleted").then_some(version));
            }
        }
        Ok(changed)
    }

    /// What a change does not tell of a file. The history is asked only if the file has changed
    /// again.
    async fn details_of(
        &self,
        name: &str,
        version: &Version,
        then: &ReadOptions,
    ) -> Result<FileDetails, Error> {
        match self.details(name, None, then.consistency).await {
            Ok(now) if (now.file.uuid, now.file.revision) == (version.uuid, version.revision) => {
                Ok(now)
            }
            _ => self.details(name, then.at, then.consistency).await,
        }
    }

    /// Saves a file as it was `then`, unless it has a time to live.
    async fn save(
        &self,
        target: &impl Target,
        name: &str,
        version: &Version,
        then: ReadOptions,
    ) -> Result<Option<(BackupEntry, Attributes)>, Error> {
        let FileDetails { file, ttl_ms, attributes, .. } = match &version.listed {
            Some(listed) => listed.clone(),
            None => self.details_of(name, version, &then).await?,
        };
        if ttl_ms.is_some() {
            return Ok(None);
        }
        let (size, hash) = self.fetch(target, &file, then).await?;
        let FileInfo { name, uuid, revision, .. } = file;
        Ok(Some((BackupEntry { name, size, hash, uuid, revision }, attributes)))
    }

    /// Downloads a content, as of `then`, and stores it under its hash. Returns its size and hash.
    async fn fetch(
        &self,
        target: &impl Target,
        file: &FileInfo,
        then: ReadOptions,
    ) -> Result<(u64, String), Error> {
        if let Some(hash) = &file.hash
            // A server sent it, so it may be a path instead of a hash.
            && blake3::Hash::from_hex(hash).is_ok()
            && target.has(hash)
        {
            return Ok((file.size, hash.clone()));
        }
        let version = Some((file.uuid, file.revision));
        let now = ReadOptions { version, at: None, ..then.clone() };
        let keep = async |options| -> Result<_, Error> {
            let mut download = self.read(&file.name, options).await?;
            target.keep(&mut download).await?;
            Ok((download.length(), download.hash().to_string()))
        };
        match keep(now).await {
            Err(error)
                if ["precondition_failed", "no_such_file", "changed"].contains(&error.code()) =>
            {
                keep(then).await
            }
            kept => kept,
        }
    }
}
