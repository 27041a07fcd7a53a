//! Stores the files of a backup in a cluster. Files that the cluster already has are skipped, so an
//! interrupted restore can be run again. A report lists everything that could not be restored.
//!
//! The module `plan` decides which files to write, and then calls `store_files` here, which writes
//! them concurrently. Two things make that more than a plain upload:
//!
//! - If several files have the same content, only the first, their *original*, is uploaded. The
//!   cluster then copies it.
//! - An older cluster cannot store all of a file's *shape*: its attributes, and its layout (the
//!   parts of its multipart upload). The upload is then retried with less, and the report says what
//!   was lost.
//!
//! The source is a local backup, or the *archive*: a cluster's copy in an external object store. A
//! content from the archive is fetched into a temporary file before it is uploaded.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use jangada_engine::Consistency;
use jangada_files::{Attributes, FeatureLevel, FileName};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::Serialize;
use tokio::sync::Mutex as AsyncMutex;

use super::corrupted::BackupCorruptionExt;
use super::plan::{ClientRestoreExt, RestoreOptions, Step, metadata_differences};
use super::{Archive, BackupEntry, BackupSource, FailedFile, LeftOut, Manifest, one_piece};
use crate::api::FilePart;
use crate::api::attributes::for_older_server;
use crate::call::Client;
use crate::concurrent::{for_each_index, locked};
use crate::content::Content;
use crate::error::{Error, Refusal};
use crate::files::Precondition;
use crate::{FileDetails, FileInfo, PutOptions};

/// The result of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct RestoreSummary {
    /// Files that were stored.
    pub stored: usize,
    /// Files that existed already, with the same content.
    pub present: usize,
}

/// What a restore has brought back, and what it has not.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The number of files that were stored.
    pub stored: usize,
    /// The number of files that existed already, with the same content.
    pub present: usize,
    /// The files that are corrupted in the backup, or could not be stored, by name.
    pub failed: Vec<FailedFile>,
    /// The number of files that were not tried, because the restore gave up after repeated
    /// failures.
    pub not_tried: usize,
    /// The files that have their saved content, but lack some saved attributes, by name. Either the
    /// cluster is too old to keep those attributes, or the file existed already.
    pub losses: Vec<Loss>,
    /// The empty files that mark folders and buckets, if the cluster is too old to have them.
    pub skipped_markers: Vec<String>,
    /// The buckets that have their saved settings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configured_buckets: Vec<String>,
    /// The buckets that did not get their saved settings, each with the reason. Restoring settings
    /// requires the role `admin`, and feature level 4.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfigured_buckets: Vec<FailedFile>,
    /// What the saved cluster had besides its files.
    pub left_out: LeftOut,
    /// Why the backup may differ from what the saved cluster had, if it may.
    pub doubts: Vec<String>,
    /// Whether the manifest, or the tar file that contains it, was corrupted or edited. If so,
    /// `doubts` has the details.
    pub is_altered: bool,
}

/// The saved attributes that a restored file lacks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Loss {
    /// The name of the file.
    pub name: String,
    /// Some of `modified`, `mode`, `content_type`, `metadata`, `s3_headers`, `s3_etag`,
    /// `s3_checksum`, `tags`, `acl`, `layout` and `part_checksums`.
    pub lacks: Vec<&'static str>,
    /// Why the attributes are missing: `true` if the file existed already and was left as it is,
    /// and `false` if the cluster is too old to store them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_present: bool,
}

/// The attributes of a file, and its layout: the parts of the multipart upload that created it.
#[derive(Clone, PartialEq, Default)]
struct Shape {
    attributes: Attributes,
    layout: Vec<FilePart>,
}

/// The result of restoring one file, if there was no error.
enum FileOutcome {
    /// The file is stored. `lacks` names the saved attributes that the cluster could not store.
    Stored { lacks: Vec<&'static str> },
    /// The file only marks a folder, and was skipped because the cluster is too old for such
    /// markers.
    SkippedMarker,
}

impl FileOutcome {
    /// Returns the outcome for a file that is stored with all its saved attributes.
    fn complete() -> Self {
        Self::Stored { lacks: Vec::new() }
    }

    /// Returns whether the file is stored with all its saved attributes.
    fn is_complete(&self) -> bool {
        matches!(self, Self::Stored { lacks } if lacks.is_empty())
    }
}

/// The state that the concurrent uploads of one restore share.
struct Restoring<'a> {
    client: &'a Client,
    source: &'a BackupSource,
    /// For each hash that several files share: the first of those files that was restored with all
    /// its attributes, or `None` until there is one. The others are copied from it.
    originals: BTreeMap<&'a str, AsyncMutex<Option<&'a BackupEntry>>>,
    /// Whether the cluster has turned out to be below feature level 3, where it stores neither
    /// attributes nor layouts.
    keeps_only_contents: AtomicBool,
    /// Whether the object store of an archive has refused all reads, as with expired credentials.
    is_source_refused: AtomicBool,
    /// Lets only one large content at a time be fetched into a temporary file.
    large_fetch_lock: AsyncMutex<()>,
}

/// Files above this size are restored from the archive one at a time, because each is first fetched
/// into a temporary file on the local disk.
const LARGE_BYTES: u64 = 128 << 20;

/// A restore gives up after this many consecutive failures that are not specific to a file. That is
/// twice the number of files that are restored concurrently.
const MAX_FAILURES_IN_A_ROW: usize = 16;

impl Client {
    /// Stores all files of a backup in the cluster. Stores nothing if the backup is corrupted, or
    /// if files of the same names have other contents and `replace` is not set. `progress` is
    /// called before each file with the number of files done and their total.
    /// [`restore_from`](Self::restore_from) also accepts a corrupted backup, and returns a full
    /// report.
    ///
    /// # Errors
    /// [`Error::Conflict`] if such files exist. Otherwise the error of the first file that could
    /// not be stored. An interrupted restore can be repeated: it skips files that are already
    /// there.
    pub async fn restore(
        &self,
        folder: &Path,
        replace: bool,
        progress: impl Fn(usize, usize),
    ) -> Result<RestoreSummary, Error> {
        let source = BackupSource::folder(folder).await?.require_intact()?;
        self.restore_from(&source, replace, progress).await?.summary()
    }

    /// Does what [`restore`](Self::restore) does, with a backup in a tar file.
    ///
    /// # Errors
    /// Fails for the same reasons as [`restore`](Self::restore).
    pub async fn restore_archive(
        &self,
        archive: &Archive,
        replace: bool,
        progress: impl Fn(usize, usize),
    ) -> Result<RestoreSummary, Error> {
        self.restore_from(&archive.0, replace, progress).await?.summary()
    }

    /// Restores as much of a backup as the cluster accepts. A corrupted or refused file does not
    /// stop the others, and an older cluster gets the files without the attributes that it cannot
    /// keep. The report lists all such cases. `progress` is called before each file with the number
    /// of files done and their total.
    ///
    /// # Errors
    /// If the cluster cannot be examined. [`Error::Conflict`] if files of the same names
    /// have other contents and `replace` is not set. Nothing is changed then.
    pub async fn restore_from(
        &self,
        source: &BackupSource,
        replace: bool,
        progress: impl Fn(usize, usize),
    ) -> Result<RestoreReport, Error> {
        let options = RestoreOptions { replace, partial: true, ..RestoreOptions::default() };
        let plan = self.plan_restore(source, options).await?;
        let (report, _credentials) = self.carry_out(plan, progress).await?;
        Ok(report)
    }

    /// Stores the `missing` files of a backup, and adds the outcomes to the report. The returned
    /// flag is `true` if the restore gave up after too many consecutive failures.
    pub(super) async fn store_files(
        &self,
        source: &BackupSource,
        missing: &[(&BackupEntry, Step)],
        mut report: RestoreReport,
        progress: impl Fn(usize, usize),
    ) -> (RestoreReport, bool) {
        // Equal contents are adjacent in `missing`. Each repeated one is uploaded once if possible,
        // and then copied.
        let mut originals = BTreeMap::new();
        for pair in missing.windows(2) {
            let (entry, _) = &pair[0];
            let (next_entry, _) = &pair[1];
            if entry.hash == next_entry.hash {
                originals.insert(entry.hash.as_str(), AsyncMutex::default());
            }
        }

        let restoring = Restoring {
            client: self,
            source,
            originals,
            keeps_only_contents: AtomicBool::new(false),
            is_source_refused: AtomicBool::new(false),
            large_fetch_lock: AsyncMutex::default(),
        };
        let total = source.manifest.backup.files.len();
        let failures_in_a_row = AtomicUsize::new(0);
        report.not_tried = missing.len();
        // The mutex lets the callback be shared even if it is only `Send`, and not `Sync`.
        let progress = Mutex::new(progress);
        let shared_report = Mutex::new(report);

        // Restore the files concurrently, and give up after too many consecutive failures that are
        // not specific to a file.
        let restore_all = for_each_index(missing.len(), async |position| {
            let (entry, step) = &missing[position];
            let remaining = locked(&shared_report).not_tried;
            locked(&progress)(total - remaining, total);

            let outcome = match restoring.restore_file(entry, step).await {
                Err(Error::Refused(_)) if restoring.was_stored_meanwhile(entry, step).await => {
                    Ok(FileOutcome::complete())
                }
                outcome => outcome,
            };
            let is_general_failure =
                outcome.as_ref().is_err_and(|error| restoring.affects_all_files(error));
            if is_general_failure {
                failures_in_a_row.fetch_add(1, Relaxed);
            } else {
                failures_in_a_row.store(0, Relaxed);
            }

            // A file from the archive has a temporary local copy.
            match source.remote() {
                // The cluster has the file, so delete the copy.
                Some(contents) if outcome.is_ok() => contents.release(&entry.name),
                // Only this file has failed. The restore goes on, and such copies could pile up, so
                // keep the copy for the next run only if they do not take too much space.
                Some(contents) if !is_general_failure => contents.set_aside(&entry.name),
                // After a general failure, keep the copy. A local backup has no copies.
                _ => {}
            }

            locked(&shared_report).record(&entry.name, outcome);
            if failures_in_a_row.load(Relaxed) < MAX_FAILURES_IN_A_ROW { Ok(()) } else { Err(()) }
        });

        let has_given_up = restore_all.await.is_err();
        let mut report = std::mem::take(&mut *locked(&shared_report));
        report.failed.sort_by(|a, b| a.name.cmp(&b.name));
        report.losses.sort_by(|a, b| a.name.cmp(&b.name));
        report.skipped_markers.sort();
        // If nothing has failed, delete the data that was kept for another run of the restore.
        if let Some(contents) = source.remote()
            && report.failed.is_empty()
        {
            contents.finish();
        }
        (report, has_given_up)
    }
}

impl<'a> Restoring<'a> {
    /// Returns whether the other files will fail with the same error.
    fn affects_all_files(&self, error: &Error) -> bool {
        // `InvalidRequest` normally concerns one file, but it is also the error with which the
        // archive reports that its object store refuses all reads.
        let is_refusal = matches!(error, Error::InvalidRequest(_));
        !is_about_the_file(error) || (is_refusal && self.is_source_refused.load(Relaxed))
    }

    /// Returns whether the cluster has got the saved file since `step` was planned. A server may
    /// finish the last uploads of an interrupted restore only after the next one has begun.
    async fn was_stored_meanwhile(&self, entry: &BackupEntry, step: &Step) -> bool {
        let Step::Store(planned) = *step else { return false };
        let details = self.client.details(&entry.name, None, Consistency::Linearizable).await;
        let Ok(FileDetails { file, attributes, parts, ttl_ms: None, .. }) = details else {
            return false;
        };

        let is_new = planned != Precondition::Version(file.uuid, file.revision);
        let differences = metadata_differences(&self.source.manifest, entry, &attributes, parts);
        is_new
            && differences.is_empty()
            && self.client.has_content(&file, entry).await.unwrap_or(false)
    }

    /// Fetches the saved content of `entry`, and notes if the object store refuses all reads.
    async fn content(&self, entry: &BackupEntry) -> Result<Content, Error> {
        let content = self.source.content(entry).await;
        // The archive returns `InvalidRequest` if its object store refuses all reads. If only one
        // object is bad, it returns `Error::Damaged`.
        if self.source.remote().is_some() && matches!(content, Err(Error::InvalidRequest(_))) {
            self.is_source_refused.store(true, Relaxed);
        }
        content
    }

    /// Like [`run_step`](Self::run_step), but uploads each content only once if the cluster can
    /// copy it. The copies then share their stored bytes, as they did in the saved cluster.
    async fn restore_file(
        &self,
        entry: &'a BackupEntry,
        step: &Step,
    ) -> Result<FileOutcome, Error> {
        // An empty or unique content is simply uploaded.
        let original_lock = match self.originals.get(&*entry.hash) {
            Some(lock) if entry.size > 0 => lock,
            _ => return self.run_step(entry, step).await,
        };

        // The first file with this content is uploaded while the others wait for the lock. It
        // becomes their original only if it was restored with all its attributes.
        let original = {
            let mut original_slot = original_lock.lock().await;
            let Some(original) = *original_slot else {
                let outcome = self.run_step(entry, step).await?;
                if outcome.is_complete() {
                    *original_slot = Some(entry);
                }
                return Ok(outcome);
            };
            original
        };

        // Copy the original, and fall back to an upload if that does not work. A step other than
        // `Store` only finishes a file whose content is already in the cluster, so it needs no
        // copy.
        let Step::Store(mut precondition) = *step else { return self.run_step(entry, step).await };
        if let Some(copy) = self.copy(original, entry, precondition).await? {
            // Check the hash of the copy. An older server cannot copy a specific version, so it
            // copies the wrong content if somebody has just replaced the original.
            if copy.hash.as_ref() == Some(&entry.hash) {
                // A failure does not matter, because abandoned uploads expire.
                let _ = self.abort_own_uploads(entry).await;
                return Ok(FileOutcome::complete());
            }
            // The upload below must overwrite the wrong copy.
            precondition = Precondition::Version(copy.uuid, copy.revision);
        }
        self.send(entry, precondition).await
    }

    /// Carries out the planned step for `entry`. This uploads the file, or finishes an earlier
    /// upload.
    async fn run_step(&self, entry: &BackupEntry, step: &Step) -> Result<FileOutcome, Error> {
        match step {
            Step::Store(precondition) => self.send(entry, *precondition).await,
            Step::Finish(file) => {
                let saved = Shape::of(&self.source.manifest, entry);
                one_piece::finish(self.client, file, &saved.attributes).await?;
                Ok(FileOutcome::complete())
            }
        }
    }

    /// Aborts the uploads that earlier restores began for `entry`, which has now been copied
    /// instead. They could never complete, because the copy has invalidated their preconditions.
    async fn abort_own_uploads(&self, entry: &BackupEntry) -> Result<(), Error> {
        let layout = self.source.manifest.layout(&entry.name);
        let is_sent_in_parts = !layout.is_empty() || one_piece::is_needed(entry, layout);
        if !is_sent_in_parts {
            return Ok(());
        }
        // A restore embeds a tag, its *mark*, in the ID of each upload that it begins. Uploads
        // without the mark belong to other clients.
        for upload in self.client.uploads(&entry.name).await? {
            if upload.name == entry.name && one_piece::mark(entry, layout).is_on(upload.id) {
                self.client.abort_upload(&upload).await?;
            }
        }
        Ok(())
    }

    /// Stores `entry` as a copy of `original`, an already restored file with the same content.
    /// Returns the new file. Returns `None` if the copy would not get all of the entry's saved
    /// metadata, if the original has changed, or if the cluster refuses to copy.
    async fn copy(
        &self,
        original: &BackupEntry,
        entry: &BackupEntry,
        precondition: Precondition,
    ) -> Result<Option<FileInfo>, Error> {
        let original_shape = Shape::of(&self.source.manifest, original);
        let entry_shape = Shape::of(&self.source.manifest, entry);
        if original_shape.inherited() != entry_shape.inherited()
            || self.keeps_only_contents.load(Relaxed)
        {
            return Ok(None);
        }

        // Check that nobody has changed the original since it was restored. A wrong content must
        // not appear under the entry's name even briefly, because the restore could be interrupted
        // at that moment.
        let found = match self.client.details(&original.name, None, Consistency::Linearizable).await
        {
            Err(Error::Refused(_)) => return Ok(None),
            found => found?,
        };
        if found.file.hash.as_ref() != Some(&entry.hash)
            || !differences(&original_shape.attributes, &found.attributes).is_empty()
        {
            return Ok(None);
        }

        // Copy exactly the version that was checked, if the cluster supports that. Do not send an
        // ETag or a checksum, because the copy inherits both from the original.
        let mut attributes = entry_shape.attributes;
        attributes.etag = None;
        attributes.checksum = None;
        let from = &original.name;
        let to = &entry.name;
        let copy =
            |version| self.client.copy_version(from, version, to, Some(&attributes), precondition);
        let copied = match copy(Some(found.file.version())).await {
            Err(error) if error.code() == "needs_upgrade" => copy(None).await,
            copied => copied,
        };

        match copied {
            Err(Error::Refused(_)) => Ok(None),
            copied => copied.map(Some),
        }
    }

    /// Uploads a file with as many of its saved attributes as the cluster supports.
    async fn send(
        &self,
        entry: &BackupEntry,
        precondition: Precondition,
    ) -> Result<FileOutcome, Error> {
        // Only one large content at a time is fetched into a temporary file.
        let is_large = self.source.remote().is_some() && entry.size > LARGE_BYTES;
        let _fetch_guard = if is_large { Some(self.large_fetch_lock.lock().await) } else { None };
        let saved = Shape::of(&self.source.manifest, entry);
        let content = self.content(entry).await?;
        let store = |shape| self.store(entry, &content, shape, precondition);
        let content_only = Shape::default();

        // Tests can switch on this known bug, to check that they detect it.
        if is_on(Bug::RestoreNeedsAttributes) {
            return store(&saved).await.map(|()| FileOutcome::complete());
        }

        // Try with everything that was saved, and then with what an older server accepts. Two
        // refusals suggest that the cluster is too old: `needs_upgrade`, and `bad_name` for a name
        // that only feature level 3 allows. `FileName::new` applies the older rules for names.
        let is_name_valid_below_level_3 = FileName::new(&entry.name).is_ok();
        let mut shapes = vec![saved.clone(), saved.for_older_server()];
        shapes.dedup();
        if !self.keeps_only_contents.load(Relaxed) {
            for shape in &shapes {
                match store(shape).await {
                    Err(error) if error.code() == "needs_upgrade" => {}
                    Err(error) if error.code() == "bad_name" && !is_name_valid_below_level_3 => {}
                    Err(error) => return Err(error),
                    Ok(()) => return Ok(FileOutcome::Stored { lacks: saved.lacking_in(shape) }),
                }
            }

            // Every shape was refused. Ask for the feature level before giving up on attributes.
            // The server may just not have known the level yet, if the cluster was bootstrapped or
            // its level was raised a moment ago.
            if self.client.level().await?.level >= FeatureLevel::ATTRIBUTES.get() {
                return store(&saved).await.map(|()| FileOutcome::complete());
            }
            self.keeps_only_contents.store(true, Relaxed);
        }

        // The cluster is below feature level 3, so it stores only contents, and has stricter rules
        // for names.
        if is_name_valid_below_level_3 {
            store(&content_only).await?;
            return Ok(FileOutcome::Stored { lacks: saved.lacking_in(&content_only) });
        }
        let is_folder_marker = entry.name.ends_with('/') && entry.size == 0;
        if is_folder_marker {
            return Ok(FileOutcome::SkippedMarker);
        }
        let detail = "a name that ends in `/` or has more than 1,024 bytes needs feature level 3";
        Err(Refusal::predicted(409, "needs_upgrade", detail))
    }

    /// Uploads `content` as the file `entry`, with the given attributes and layout, and verifies
    /// its hash.
    async fn store(
        &self,
        entry: &BackupEntry,
        content: &Content,
        shape: &Shape,
        precondition: Precondition,
    ) -> Result<(), Error> {
        let Shape { attributes, layout } = shape.clone();
        // The mark lets a later run recognize this upload, if this run is interrupted.
        let mark = Some(one_piece::mark(entry, &layout));
        let options =
            PutOptions { precondition, attributes, layout, mark, ..PutOptions::default() };
        let stored = self.client.put_with(&entry.name, content, &options, |_| {}).await?;

        let hash = match stored.hash.clone() {
            Some(hash) => hash,
            // The server has verified each part, but for some part sizes it cannot derive the hash
            // of the whole file. Hash the local content instead.
            None => content.hash().await?.to_string(),
        };
        if hash != entry.hash {
            return Err(Error::Damaged(
                "the saved content changed on the local disk during the restore".to_owned(),
            ));
        }

        // If the file was sent in parts only because it is large, remove the traces of those parts.
        if one_piece::is_needed(entry, &shape.layout) {
            one_piece::finish(self.client, &stored, &shape.attributes).await?;
        }
        Ok(())
    }
}

impl Shape {
    fn of(manifest: &Manifest, entry: &BackupEntry) -> Self {
        let attributes = manifest.attributes(&entry.name).cloned().unwrap_or_default();
        Self { attributes, layout: manifest.layout(&entry.name).to_vec() }
    }

    /// Returns what a copy always inherits from its original: the layout, the ETag and the
    /// checksum.
    fn inherited(&self) -> (&[FilePart], [Option<&str>; 2]) {
        (&self.layout, [self.attributes.etag.as_deref(), self.attributes.checksum.as_deref()])
    }

    /// Returns this shape without what the oldest servers of feature level 3 refuse: the checksums
    /// of the parts, and attributes that need newer query parameters.
    fn for_older_server(&self) -> Self {
        let layout = self.layout.iter().map(|part| FilePart { size: part.size, s3_checksum: None });
        Self { attributes: for_older_server(&self.attributes), layout: layout.collect() }
    }

    /// Returns the names of the attributes of this shape that the `stored` shape lacks.
    fn lacking_in(&self, stored: &Self) -> Vec<&'static str> {
        let mut lacks = differences(&self.attributes, &stored.attributes);
        if self.layout != stored.layout {
            lacks.push(if stored.layout.is_empty() { "layout" } else { "part_checksums" });
        }
        lacks
    }
}

impl RestoreReport {
    /// Creates a report with what the manifest alone shows, before anything is restored.
    pub(super) fn about(manifest: &Manifest) -> Self {
        let Manifest { backup, doubt, .. } = manifest;
        let doubts = [
            backup.staleness().map(|why| format!("the backup may lack acknowledged writes: {why}")),
            backup.corruption().map(|why| format!("the backup is incomplete: {why}")),
            doubt.clone(),
        ];
        Self {
            failed: manifest.corrupted(),
            left_out: manifest.left_out().clone(),
            doubts: doubts.into_iter().flatten().collect(),
            is_altered: doubt.is_some(),
            ..Self::default()
        }
    }

    /// Returns the number of files and bucket settings that the restore has failed to bring back. A
    /// conflict does not count: somebody has changed that file or bucket since the backup, so the
    /// cluster has its later state.
    pub(crate) fn losses_of_data(&self) -> usize {
        let failed = self.failed.iter().chain(&self.unconfigured_buckets);
        failed.filter(|failure| !matches!(failure.error, Error::Conflict(_))).count()
            + self.not_tried
    }

    /// Adds the outcome of restoring the file `name` to the report.
    fn record(&mut self, name: &str, outcome: Result<FileOutcome, Error>) {
        let name = name.to_owned();
        self.not_tried -= 1;
        match outcome {
            Ok(FileOutcome::Stored { lacks }) => {
                self.stored += 1;
                if !lacks.is_empty() {
                    self.losses.push(Loss { name, lacks, was_present: false });
                }
            }
            Ok(FileOutcome::SkippedMarker) => self.skipped_markers.push(name),
            Err(error) => {
                self.failed.push(FailedFile { error: with_name_and_advice(&name, error), name });
            }
        }
    }

    /// Returns the first failure as an error. Without one, logs the warnings and returns the
    /// counts.
    fn summary(self) -> Result<RestoreSummary, Error> {
        if let Some(FailedFile { error, .. }) =
            self.failed.into_iter().chain(self.unconfigured_buckets).next()
        {
            return Err(error);
        }
        let lacking = self.losses.len() + self.skipped_markers.len();
        if lacking > 0 {
            log::warn!(
                "{lacking} files and folders were restored without some of their saved metadata, \
                 or were skipped"
            );
        }
        for doubt in &self.doubts {
            log::warn!("{doubt}");
        }
        Ok(RestoreSummary { stored: self.stored, present: self.present })
    }
}

/// Returns the names of the attributes in which `found` differs from `saved`. The time and the ETag
/// are compared only if `saved` has them, because the cluster may assign those itself.
pub(super) fn differences(saved: &Attributes, found: &Attributes) -> Vec<&'static str> {
    let all = [
        ("modified", saved.modified.is_some() && saved.modified != found.modified),
        ("mode", saved.mode != found.mode),
        ("content_type", saved.content_type != found.content_type),
        ("metadata", saved.metadata != found.metadata),
        ("s3_headers", other_headers(saved) != other_headers(found)),
        ("tags", saved.tags() != found.tags()),
        ("acl", saved.has_public_acl() != found.has_public_acl()),
        ("s3_etag", saved.etag.is_some() && saved.etag != found.etag),
        ("s3_checksum", saved.checksum != found.checksum),
    ];
    all.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
}

/// Returns the S3 headers of a file, without those that store its tags and its ACL. `differences`
/// reports those two under their own names.
fn other_headers(attributes: &Attributes) -> BTreeMap<String, String> {
    let mut rest = attributes.clone();
    rest.set_public_acl(false);
    rest.set_tags(&Default::default()).expect("invariant: no tags are valid");
    rest.headers
}

/// Returns whether `error` concerns only one file, so that other files may still succeed. That is
/// not the case if no server answers, if the client is not accepted, or if the client's lock is
/// lost.
fn is_about_the_file(error: &Error) -> bool {
    match error {
        // A code such as `http_413` comes from a proxy, and not from jangada. Only the proxy's
        // size limits depend on the file: for the body (413), the URL (414) and the headers (431).
        Error::Refused(refusal) if refusal.code.starts_with("http_") => {
            matches!(refusal.status, 413 | 414 | 431)
        }
        // Unauthorized (401), Forbidden (403) and Misdirected Request (421) concern the client.
        Error::Refused(refusal) => {
            refusal.code != "lock_lost" && !matches!(refusal.status, 401 | 403 | 421)
        }
        Error::Local { .. } | Error::Damaged(_) | Error::Conflict(_) | Error::InvalidRequest(_) => {
            true
        }
        _ => false,
    }
}

/// Adds the name of the file to the message of a refusal or of a corruption error. If the file is
/// too large, also adds advice. Returns any other error unchanged.
pub(super) fn with_name_and_advice(name: &str, error: Error) -> Error {
    let advice = match error.code() {
        "too_large" => {
            ". Raise the limit (`jangada limits`, or the servers' `http-body`), then restore again"
        }
        _ => "",
    };
    match error {
        Error::Refused(refusal) => {
            let detail = format!("`{name}` cannot be restored: {refusal}{advice}");
            Error::Refused(Refusal { detail, ..refusal })
        }
        Error::Damaged(reason) => Error::Damaged(format!("`{name}` cannot be restored: {reason}")),
        error => error,
    }
}
