//! Opens a restore point as a file store without contents, and then reads the requested contents.
//! Reading all of them also verifies the checksum of the state.
//!
//! A snapshot is a tree whose inner nodes are *lists* of chunk IDs. Its *leaves* are of two kinds:
//! *blocks*, which describe files and settings, and pieces of file contents. A block also holds the
//! *tails* of its files: all of a small file, or the end of a large one.
//!
//! `Point::files` works in three steps:
//!
//! 1. It picks the chunks of the snapshot that it needs. For one file or folder, it leaves out the
//!    blocks whose *hint*, a summary of the block's file names, rules out that name.
//! 2. It feeds the blocks to the file store's own snapshot restore, which skips file contents.
//! 3. It lists the requested files of the restored store, and describes what is lost.
//!
//! If a block is corrupted, it is read from its pack's *metadata copy*, a second object that has
//! the pack's blocks without the tails. Only the files that have a tail are lost then. If the copy
//! is lost too, so is everything that the block describes, including the names of its files.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use jangada_client::Error;
use jangada_client::internal::StoreSettings;
use jangada_client::internal::api::{Credentials, Revocations};
use jangada_files::internal::prelude::*;
use jangada_files::internal::{ArchivedFile, Losses, files_with_tail};
use jangada_files::{
    Answer, ChunkStore, ContentHash, FileStore, Query, Restore, RestoreError, Selection,
};
use jangada_raft::ChunkId;
use jangada_storage::internal::is_list;
use uuid::Uuid;

use super::fetch::CORRUPTED_ON_SERVER;
use super::prefetch::Guess;
use super::{Chunks, Point, batches};
use crate::Result;

/// When a chunk of a snapshot is fetched, the chunks within this distance after it are considered
/// for prefetching.
const LOOKAHEAD: usize = 4096;

/// The selected files of a restore point, with their attributes but without their contents.
pub struct Files {
    /// The files, by name. Locks are left out.
    pub files: Vec<ArchivedFile>,
    /// Locates the contents of the files in the archive.
    pub chunks: Arc<Chunks>,
    /// The store's settings and credentials; `None` unless all files were requested.
    pub settings: Option<StoreSettings>,
    /// Whether the requested name is a bucket with non-default settings. Those settings are not
    /// returned.
    pub lacks_settings: bool,
    /// Whether the requested name belongs to a lock.
    pub is_lock: bool,
    /// The files that cannot be restored because the chunk that describes them is corrupted, by
    /// name, each with the reason.
    pub lost: BTreeMap<String, String>,
    /// A message about the losses that `lost` cannot list, with their cause: files whose names are
    /// unknown, settings, or the information that a file is a lock.
    pub loss: Option<String>,
    /// The uuids and revisions of the files in `lost`, where they are known.
    pub(super) lost_versions: BTreeMap<String, (Uuid, u64)>,
    /// The log index of the restore point.
    pub(super) index: u64,
}

/// A file store that was restored from the chunks of a restore point, and what that store lacks.
struct Restored {
    store: FileStore,
    /// See [`Files::lost`]. The store still has such a file, with a wrong content, if the file's
    /// block came from the metadata copy.
    lost: BTreeMap<String, String>,
    /// Set if a needed chunk could be read from neither its pack nor the metadata copy. Holds the
    /// error of the first such chunk, and what the store lacks as a result of all of them.
    losses: Option<(Error, Losses)>,
}

/// How much of a snapshot is restored.
#[derive(Clone, Copy, PartialEq)]
enum Coverage {
    Whole,
    /// Some blocks of files are left out on purpose.
    Partial,
}

/// A chunk store that claims to have every chunk, so that a restore skips all file contents.
struct SkipContents;

impl ChunkStore for SkipContents {
    fn chunk(&self, _: &ContentHash) -> Option<Bytes> {
        None
    }

    fn has_chunk(&self, _: &ContentHash) -> bool {
        true
    }
}

impl Point {
    /// Reads the names and attributes of the file or folder with this name, or of all files if the
    /// name is `""`. `progress` is called with the number of bytes that have been processed.
    pub async fn files(&self, name: &str, progress: &dyn Fn(u64)) -> Result<Files> {
        if let Some(machine) = self.machine() {
            let why = format!(
                "the restore point holds the custom state machine `{}`, which has no files",
                machine.escape_debug()
            );
            return Err(Error::InvalidRequest(why));
        }

        // Try to read only the blocks that can contain this name. `only_for` returns the leaves
        // that are needed for that, or `None` if it cannot leave any out.
        let (mut chunks, leaves) = self.chunks().await?;
        let partial = match chunks.only_for(name, &leaves) {
            Some(needed) if !name.is_empty() => {
                Some(self.store(&mut chunks, &needed, Coverage::Partial, progress).await?)
            }
            _ => None,
        };

        // If the partial read has lost a chunk, read the whole snapshot after all. Only a whole
        // read can count the files that are affected.
        let restored = match partial {
            Some(partial) if partial.losses.is_none() => partial,
            _ => self.store(&mut chunks, &leaves, Coverage::Whole, progress).await?,
        };

        // `lost` names individual files. `loss` is one message about everything else that is lost.
        let loss = self.describe_loss(&restored, name);
        let has_all_settings = restored.has_settings();
        let Restored { store, mut lost, .. } = restored;

        // Select the requested files. If a file and a folder have the same name, only a trailing
        // `/` selects the folder. `archived_files` returns the files with a prefix, sorted by name,
        // so a file with exactly this name comes first. Locks are stored as files, too.
        let has_exact_name = |file: ArchivedFile| file.details.info.name.as_str() == name;
        let is_file =
            !name.ends_with('/') && store.archived_files(name).next().is_some_and(has_exact_name);
        let (locks, mut files): (Vec<_>, _) = store
            .archived_files(name)
            .take(if is_file { 1 } else { usize::MAX })
            .filter(|file| is_in(file.details.info.name.as_str(), name))
            .partition(|file| file.details.lock.is_some());
        let is_lock = is_file && !locks.is_empty();

        // Report only the lost files that were requested. Locks are never restored, so a lost lock
        // does not matter.
        lost.retain(
            |lost_name, _| if is_file { lost_name == name } else { is_in(lost_name, name) },
        );
        for lock in &locks {
            drop(lost.remove(lock.details.info.name.as_str()));
        }

        // The store still lists the lost files whose blocks came from a metadata copy. Remove them
        // from `files`, but keep their versions.
        let lost_versions = files
            .extract_if(.., |file| lost.contains_key(file.details.info.name.as_str()))
            .map(|file| file.details.info)
            .map(|info| (info.name.to_string(), (info.uuid, info.revision)))
            .collect();

        // A loss of other files does not concern the reader of a single file.
        let loss = if is_file { None } else { loss };

        // Settings are returned only with all files. For a single bucket, report that its settings
        // are left out.
        let settings =
            StoreSettings { is_complete: has_all_settings, ..settings_of(&store, &locks) };
        let bucket = name.strip_suffix('/').unwrap_or(name);
        let lacks_settings =
            settings.buckets.get(bucket).is_some_and(|saved| *saved != Default::default());

        Ok(Files {
            files,
            chunks: Arc::new(chunks),
            settings: name.is_empty().then_some(settings),
            lacks_settings,
            is_lock,
            lost,
            loss,
            lost_versions,
            index: self.record.index,
        })
    }

    /// Returns the ID of the last restore point from before the file `name` was corrupted on the
    /// server. Returns `None` if there is no such point, or if it has no file of that name.
    ///
    /// Call this on a point that lacks the file's content because of that corruption.
    pub async fn with_earlier_version(&self, name: &str) -> Result<Option<String>> {
        let (_, series, catalogue) = &*self.series;
        let earlier_count = catalogue.points.partition_point(|it| it.number < self.record.number);

        // No point expires while a file is corrupted, so thousands of points may lack the file's
        // content. Use a binary search to find the last point before them.
        let mut candidates = &catalogue.points[..earlier_count];
        let mut found = None;
        while !candidates.is_empty() {
            let middle = candidates.len() / 2;
            let record = candidates[middle];
            let point = Self { summary: record.describe(series), record, ..self.clone() };
            let files = point.files(name, &|_| {}).await?;
            if files.corrupted_on_server().await?.contains_key(name) {
                candidates = &candidates[..middle];
            } else {
                found = files.named(name).map(|_| point.summary.id);
                candidates = &candidates[middle + 1..];
            }
        }
        Ok(found)
    }

    /// Reads the credentials and the settings, and as few blocks of files as it can.
    pub async fn settings(&self) -> Result<StoreSettings> {
        // No file has this name, so the hints rule out nearly all blocks.
        const NO_FILE: &str = "\0";
        let (mut chunks, leaves) = self.chunks().await?;
        let restored = match chunks.only_for(NO_FILE, &leaves) {
            Some(needed) => self.store(&mut chunks, &needed, Coverage::Partial, &|_| {}).await?,
            None => self.store(&mut chunks, &leaves, Coverage::Whole, &|_| {}).await?,
        };
        Ok(StoreSettings {
            is_complete: restored.has_settings(),
            ..settings_of(&restored.store, &[])
        })
    }

    /// Builds the message for `Files::loss`. `name` is the requested file or folder, or `""` for
    /// all files. Returns `None` if nothing is lost beyond the files that `Files::lost` names.
    fn describe_loss(&self, restored: &Restored, name: &str) -> Option<String> {
        let (fault, losses) = restored.losses.as_ref()?;

        // The restore counts the missing files from the totals at the end of the snapshot. If those
        // totals are lost too, `losses.files` is `None`. Then compare the number of restored files
        // with the number that the catalogue has recorded.
        let missing = losses.files.unwrap_or_else(|| {
            let found = restored.store.archived_files("").filter(|it| it.details.lock.is_none());
            self.record.files.saturating_sub(found.count() as u64)
        });
        let unnamed = missing.saturating_sub(losses.names.len() as u64);

        let mut costs = Vec::new();
        if unnamed > 0 {
            costs.push(format!(
                "the restore point has lost {unnamed} of its files, including their names"
            ));
        }
        if losses.has_lost_settings && name.is_empty() {
            costs
                .push("some bucket settings, access keys, tokens or limits may be lost".to_owned());
        }
        if losses.has_lost_locks {
            costs.push("locks may come back as ordinary files when they are restored".to_owned());
        }
        if costs.is_empty() {
            return None;
        }
        let costs = costs.join(", and ");
        Some(format!("{costs}, because {fault}"))
    }

    /// Restores a file store, without its contents, from the `leaves` of its snapshot: the chunks
    /// in order, without the lists. A list appears among the leaves only if it could not be read.
    async fn store(
        &self,
        chunks: &mut Chunks,
        leaves: &[ChunkId],
        coverage: Coverage,
        progress: &dyn Fn(u64),
    ) -> Result<Restored> {
        let is_partial = coverage == Coverage::Partial;
        let mut empty = FileStore::default();
        empty.set_chunk_store(Box::new(SkipContents));
        let mut restore = empty.restore();

        // The chunks that have been fetched but not processed yet. `None` marks a lost chunk.
        let mut fetched: BTreeMap<ChunkId, Option<Bytes>> = BTreeMap::new();
        let mut processed_bytes = 0;
        let mut lost = BTreeMap::new();
        let mut fault = None;
        let invalid = |error: RestoreError| self.cannot_open(&error);

        // `guess` learns from each chunk which of the later chunks are worth prefetching.
        let mut guess = Guess::new(chunks.contents_among(leaves));
        for (position, &id) in leaves.iter().enumerate() {
            // A partial read leaves out blocks of files, which begin after the header at position
            // 0. Report them as lost, so that the restore accepts the gaps.
            if is_partial && position == 1 {
                restore.skip_lost();
            }

            // Find out whether the chunk must be fetched. `restore.skip` accepts a piece of content
            // by its ID alone, and returns false for a chunk whose bytes it needs. An unreadable
            // list counts as needed, so that it is recorded as lost below.
            let length = chunks.length(&id).unwrap_or(0);
            let is_needed = if is_list(&id) {
                true
            } else {
                let was_skipped = restore.skip(ContentHash(id.0)).map_err(invalid)?;
                !was_skipped
            };
            guess.learn(&id, length, is_needed);
            processed_bytes += length as u64;

            // Fetch a needed chunk together with the following ones that are likely to be needed,
            // too.
            if is_needed && !fetched.contains_key(&id) {
                let following = &leaves[position + 1..leaves.len().min(position + LOOKAHEAD)];
                let mut wanted = batch_to_fetch(chunks, &guess, id, following);
                wanted.retain(|id| !fetched.contains_key(id));
                let found = chunks.fetch(wanted.clone()).await?.found;
                fetched.extend(wanted.into_iter().map(|id| (id, found.get(&id).cloned())));
                progress(processed_bytes);
            }

            // Remove the chunk even if it is not needed, because it may have been prefetched.
            let fetched_chunk = fetched.remove(&id).flatten();
            if !is_needed {
                continue;
            }

            // Feed the chunk to the restore. For a corrupted block, fall back to its metadata copy,
            // which lacks only the tails. The files that have a tail in that block are lost.
            match fetched_chunk {
                Some(bytes) => {
                    restore.feed(ContentHash(id.0), &bytes).map_err(invalid)?;
                    chunks.remember(id, bytes);
                }
                None => match chunks.copy_of(&id).await? {
                    Some(stripped) => {
                        restore.feed(ContentHash(id.0), &stripped).map_err(invalid)?;
                        let why = chunks.fault(&id).to_string();
                        lost.extend(
                            files_with_tail(&stripped).map(|it| (it.to_string(), why.clone())),
                        );
                    }
                    // No copy has the chunk, so continue without everything that it describes.
                    None => {
                        restore.skip_lost();
                        fault.get_or_insert_with(|| chunks.fault(&id));
                    }
                },
            }
        }

        self.finish_restore(restore, leaves, coverage, lost, fault)
    }

    /// Finishes a restore that has processed all `leaves`. `lost` holds the files that are known to
    /// be lost so far. `fault` is the error of the first needed chunk that could be read from
    /// neither its pack nor the metadata copy.
    fn finish_restore(
        &self,
        mut restore: Restore,
        leaves: &[ChunkId],
        coverage: Coverage,
        mut lost: BTreeMap<String, String>,
        fault: Option<Error>,
    ) -> Result<Restored> {
        // If chunks were left out or lost, allow the restore to finish without them, and find out
        // what the store lacks.
        let is_whole = coverage == Coverage::Whole && fault.is_none() && lost.is_empty();
        let accepted_losses = if is_whole { None } else { Some(restore.accept_any_losses()) };

        // Report those losses only if there is a `fault`. Otherwise they are just the blocks that a
        // partial read has left out on purpose.
        let losses = fault.zip(accepted_losses);
        if let Some((fault, Losses { names, files, .. })) = &losses {
            // Nothing at all is left if the list at the top of the tree is lost. That list is then
            // the only leaf, and the snapshot's totals are unknown (`files` is `None`).
            if files.is_none() && leaves.len() == 1 {
                let id = &self.summary.id;
                return Err(Error::Damaged(format!(
                    "the restore point {id} cannot be opened: {fault}"
                )));
            }
            lost.extend(names.iter().map(|it| (it.to_string(), fault.to_string())));
        }

        let store = restore.finish(self.record.index).map_err(|error| self.cannot_open(&error))?;
        Ok(Restored { store, lost, losses })
    }

    /// Returns the error for a snapshot that the file store rejects.
    fn cannot_open(&self, error: &RestoreError) -> Error {
        Error::Damaged(format!("the restore point {} cannot be opened: {error}", self.summary.id))
    }
}

/// Returns the chunks to fetch together when the chunk `needed` is reached: up to one batch of the
/// `following` chunks that will probably be needed too, and `needed` itself.
fn batch_to_fetch(
    chunks: &Chunks,
    guess: &Guess,
    needed: ChunkId,
    following: &[ChunkId],
) -> Vec<ChunkId> {
    let is_block = |id: &ChunkId| chunks.hint_of(id).is_some();

    // Returns the length of a chunk if it should be prefetched.
    let prefetch_length = |id: &ChunkId| {
        // All blocks of files are needed, so do not rely on the guess for them. A block that the
        // guess left out would be downloaded twice: first as the gap between its neighbors, which
        // one request reads together, and again when it is reached.
        let is_certain = is_block(&needed) && is_block(id);
        chunks.stored_length(id).filter(|length| is_certain || guess.is_likely(id, *length))
    };

    let batch = batches(following, |id| prefetch_length(id).unwrap_or(0)).next();
    let prefetched = batch.into_iter().flatten().filter(|id| prefetch_length(id).is_some());
    Vec::from_iter(prefetched.copied().chain([needed]))
}

impl Restored {
    /// Returns whether all bucket settings, access keys, tokens and limits were restored.
    fn has_settings(&self) -> bool {
        self.losses.as_ref().is_none_or(|(_, losses)| !losses.has_lost_settings)
    }
}

/// Returns whether `file` is the file `name`, or is inside the folder `name`.
fn is_in(file: &str, name: &str) -> bool {
    let is_folder = name.is_empty() || name.ends_with('/');
    file.strip_prefix(name)
        .is_some_and(|rest| is_folder || rest.is_empty() || rest.starts_with('/'))
}

/// Collects the settings and credentials of a restored store, and the names of its uploads and of
/// these `locks`.
fn settings_of(store: &FileStore, locks: &[ArchivedFile]) -> StoreSettings {
    let mut settings = StoreSettings {
        buckets: BTreeMap::new(),
        credentials: Credentials { keys: Vec::new(), tokens: Vec::new() },
        revocations: Revocations::default(),
        capacity: store.usage().capacity,
        locks: locks.iter().map(|it| it.details.info.name.to_string()).collect(),
        uploads: Vec::new(),
        is_complete: true,
    };

    // Query the store for each kind of setting. Uploads and buckets may take several pages.
    let mut queries = vec![
        Query::AccessKeys { id: None },
        Query::Tokens { known: None },
        Query::Revocations,
        Query::Multiparts { selection: Selection::new(""), after_id: None },
        Query::Buckets { after: None },
    ];
    while let Some(query) = queries.pop() {
        match Answer::decode(&store.query(&query.encode())) {
            Ok(Answer::AccessKeys(keys)) => settings.credentials.keys = keys,
            Ok(Answer::Tokens { tokens, .. }) => settings.credentials.tokens = tokens,
            Ok(Answer::Revocations(all)) => settings.revocations = all.into_iter().collect(),
            Ok(Answer::Multiparts(page)) => {
                if page.more
                    && let Some(last) = page.uploads.last()
                {
                    let mut selection = Selection::new("");
                    selection.after = Some(last.upload.name.clone());
                    queries.push(Query::Multiparts { selection, after_id: Some(last.upload.id) });
                }
                settings.uploads.extend(page.uploads.into_iter().map(|it| it.upload.name));
            }
            Ok(Answer::Buckets { buckets, more }) => {
                if more {
                    let after = buckets.last().map(|bucket| bucket.name.clone());
                    queries.push(Query::Buckets { after });
                }
                settings.buckets.extend(buckets.into_iter().map(|it| (it.name, it.settings)));
            }
            other => unreachable!("invariant: a store describes what it has, not {other:?}"),
        }
    }
    settings
}

impl Files {
    /// Returns a copy without the settings, and with only the files for whose name `wanted` returns
    /// true.
    #[must_use]
    pub fn only(&self, wanted: &dyn Fn(&str) -> bool) -> Self {
        let files =
            self.files.iter().filter(|it| wanted(it.details.info.name.as_str())).cloned().collect();
        let mut lost = self.lost.clone();
        lost.retain(|name, _| wanted(name));
        Self {
            files,
            lost,
            chunks: self.chunks.clone(),
            settings: None,
            lacks_settings: self.lacks_settings,
            is_lock: false,
            loss: self.loss.clone(),
            lost_versions: self.lost_versions.clone(),
            index: self.index,
        }
    }

    /// Returns the files whose contents the point lacks because they were corrupted on the server,
    /// by name, each with the reason. Reads no contents.
    pub async fn corrupted_on_server(&self) -> Result<BTreeMap<String, String>> {
        let mut corrupted = BTreeMap::new();
        for file in &self.files {
            if self.chunks.lacks(&file.extents).await? {
                corrupted.insert(file.details.info.name.to_string(), CORRUPTED_ON_SERVER.into());
            }
        }
        Ok(corrupted)
    }

    /// Checks that a file can still be read. Only chunks that are missing, or that lie in packs
    /// with a known fault, are fetched.
    pub async fn probe(&self, name: &str) -> Result {
        let mut extents = self.named(name).map(|it| it.extents.clone()).unwrap_or_default();
        extents.retain(|(id, _)| self.chunks.is_in_doubt(ChunkId(id.0)));
        let mut pieces = self.chunks.stream(&extents);
        while pieces.try_next().await?.is_some() {}
        Ok(())
    }

    /// Returns the file with this name.
    pub fn named(&self, name: &str) -> Option<&ArchivedFile> {
        let place = self.files.binary_search_by_key(&name, |it| it.details.info.name.as_str());
        self.files.get(place.ok()?)
    }
}
