//! Backups: a consistent copy of all files, in a local directory or a tar archive.
//!
//! A backup has a `manifest.json`, which lists the files and the hashes of their contents, and a
//! directory `contents`, which has each distinct content under its hash. So any file names work on
//! any file system, and `b3sum` can check a content. The manifest is written last: without it,
//! there is no backup. Files with a time to live are left out: nobody would renew them.
//!
//! The servers keep old versions only for a while, and a backup may take much longer. So it works
//! in passes, like the live migration of a machine: each lists the files at one index, and fetches
//! the contents that are missing. A pass is complete if no version was gone when its turn came.
//! Otherwise the next one has to fetch only what has changed since, and so takes less time.

mod archive;
mod folder;
mod restore;

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, Write};

use jangada_actors::Consistency;
use jangada_files::FileName;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use archive::Archive;
pub use restore::RestoreSummary;

use super::call::{Client, Request};
use super::concurrent::for_each;
use super::download::{Download, ReadOptions};
use super::error::Error;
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

/// The version of a file that belongs into a backup.
struct Version {
    uuid: Uuid,
    revision: u64,
    /// The log index at which the file became this version.
    index: u64,
    /// The size and the hash, if the version is from a list. A change does not tell the hash.
    content: Option<(u64, String)>,
}

/// Where a backup puts the contents.
trait Target {
    fn has(&self, hash: &str) -> bool;

    /// Reads a download to its end, and keeps it under its hash.
    async fn keep(&self, download: &mut Download<'_>) -> Result<(), Error>;
}

const FORMAT: &str = "jangada-backup-1";
const MANIFEST: &str = "manifest.json";
/// The largest manifest. A million files with the longest names take 1.2 GiB.
const MAX_MANIFEST_BYTES: u64 = 2 << 30;
const CONTENTS: &str = "contents";
/// The most passes before a backup gives up.
const PASSES: u32 = 20;

impl Client {
    /// Brings the contents of all files at one index to `target`, and returns the manifest.
    async fn gather(
        &self,
        target: &impl Target,
        consistency: Consistency,
        progress: &impl Fn(usize, usize),
    ) -> Result<Backup, Error> {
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
        loop {
            match client.download_all(target, consistency, progress).await {
                Err(error) if error.is_history_gone() && passes < PASSES => passes += 1,
                Err(error) if error.is_history_gone() => {
                    return Err(Error::Unavailable(format!(
                        "the files change faster than they can be saved: in each of {PASSES} \
                         passes, the servers had forgotten a version before it was read. Repeat \
                         the backup when the cluster is less busy; a folder keeps what it has"
                    )));
                }
                gathered => return Ok(Backup { incomplete, ..gathered? }),
            }
        }
    }

    /// Makes one pass: downloads the contents of all files at one index, except those that `target`
    /// has already. If a version is gone, it fails only after the others.
    async fn download_all(
        &self,
        target: &impl Target,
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
            match self.fetch(target, name, version, then).await {
                Ok(None) => {}
                Ok(Some((size, hash))) => {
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
        let mut wanted = BTreeMap::new();
        while let Some(files) = Some(list.next_stats().await?).filter(|it| !it.is_empty()) {
            for stat in files.into_iter().filter(|stat| stat.ttl_ms.is_none()) {
                let FileInfo { name, uuid, revision, index, size, hash, .. } = stat.file;
                let content = hash.map(|hash| (size, hash));
                wanted.insert(name, Version { uuid, revision, index, content });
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
                let version = Version { uuid, revision, index, content: None };
                changed.extend(from.map(|old_name| (old_name, None)));
                changed.insert(name, (kind != "deleted").then_some(version));
            }
        }
        Ok(changed)
    }

    /// Whether a file has a time to live, which a change does not tell. The history is asked only
    /// if the file is gone.
    async fn has_ttl(&self, name: &str, uuid: Uuid, then: &ReadOptions) -> Result<bool, Error> {
        let stat = match self.stat_with_ttl(name, None, then.consistency).await {
            Ok(stat) if stat.file.uuid == uuid => stat,
            _ => self.stat_with_ttl(name, then.at, then.consistency).await?,
        };
        Ok(stat.ttl_ms.is_some())
    }

    /// Downloads a content, as of `then`, and stores it under its hash. Returns its size and hash;
    /// `None` if the file has a time to live.
    async fn fetch(
        &self,
        target: &impl Target,
        name: &str,
        version: &Version,
        then: ReadOptions,
    ) -> Result<Option<(u64, String)>, Error> {
        if version.content.is_none() && self.has_ttl(name, version.uuid, &then).await? {
            return Ok(None);
        }
        if let Some((size, hash)) = &version.content
            // A server sent it, so it may be a path instead of a hash.
            && blake3::Hash::from_hex(hash).is_ok()
            && target.has(hash)
        {
            return Ok(Some((*size, hash.clone())));
        }
        let version = Some((version.uuid, version.revision));
        let now = ReadOptions { version, at: None, ..then.clone() };
        let keep = async |options| -> Result<_, Error> {
            let mut download = self.read(name, options).await?;
            target.keep(&mut download).await?;
            Ok(Some((download.length(), download.hash().to_string())))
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

impl Backup {
    fn write(&self, to: impl Write) -> io::Result<()> {
        let mut writer = io::BufWriter::new(to);
        serde_json::to_writer_pretty(&mut writer, self)?;
        writer.write_all(b"\n")?;
        writer.flush()
    }

    /// Parses and checks a manifest.
    fn parse(text: &str) -> Result<Self, String> {
        let parsed = serde_json::from_str(text);
        let parsed = parsed.or_else(|_| serde_json::from_str(&jangada_text::plain_blanks(text)));
        let mut backup: Self =
            parsed.map_err(|error| format!("the manifest is invalid: {error}"))?;
        if backup.format != FORMAT {
            return Err(format!("its format is `{}`; this version reads {FORMAT}", backup.format));
        }
        let mut names = BTreeSet::new();
        for BackupEntry { name, hash, .. } in &mut backup.files {
            if let Err(reason) = FileName::new(&*name) {
                return Err(format!(
                    "`{}` is not a valid file name: {reason}",
                    name.escape_debug()
                ));
            }
            // It is used as a file name, so it must be a hash and not a path.
            blake3::Hash::from_hex(&*hash).map_err(|error| format!("{name}: {error}"))?;
            hash.make_ascii_lowercase();
            if !names.insert(&*name) {
                return Err(format!("`{name}` is listed twice"));
            }
        }
        Ok(backup)
    }
}

impl BackupEntry {
    /// The error if its content is not at this `place`.
    fn damaged(&self, place: impl Display) -> Error {
        Error::Damaged(format!(
            "{place}: the content of `{}` is damaged or missing; nothing was restored",
            self.name
        ))
    }
}
