//! Stores the files of a backup in a cluster. Files that the cluster already has are skipped, so an
//! interrupted restore can be run again. A report lists everything that could not be restored.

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
use super::plan::{ClientRestoreExt, RestoreOptions, Step};
use super::{Archive, BackupEntry, BackupSource, FailedFile, LeftOut, Manifest, one_piece};
use crate::api::FilePart;
use crate::api::attributes::for_older_server;
use crate::call::Client;
use crate::concurrent::{for_each_index, locked};
use crate::content::Content;
use crate::error::{Error, Refusal};
use crate::files::Precondition;
use crate::{FileInfo, PutOptions};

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
    /// Whether the manifest or the archive around it was corrupted or edited, as one of the doubts
    /// says.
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
    /// Whether the file existed already, and was left as it is. Otherwise, the cluster is too old.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_present: bool,
}

/// The attributes of a file, and its layout: the parts of the multipart upload that created it.
#[derive(Clone, PartialEq, Default)]
struct Shape {
    attributes: Attributes,
    layout: Vec<FilePart>,
}

/// A restore that is storing files.
struct Restoring<'a> {
    client: &'a Client,
    source: &'a BackupSource,
    /// For each hash that several files share: the first of those files that was restored with all
    /// its attributes. The others are copied from it.
    originals: BTreeMap<&'a str, AsyncMutex<Option<&'a BackupEntry>>>,
    /// Whether the cluster has turned out to be below feature level 3.
    keeps_only_contents: AtomicBool,
    /// Whether the object store of an archive has refused all reads, as with expired credentials.
    is_source_refused: AtomicBool,
    /// Lets only one large content at a time be fetched into a temporary file.
    large_turn: AsyncMutex<()>,
}

/// A content of an archive counts as large above this size.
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
        let repeated = missing.windows(2).filter(|pair| pair[0].0.hash == pair[1].0.hash);
        let originals = repeated.map(|pair| (&*pair[0].0.hash, AsyncMutex::default())).collect();
        let restoring = Restoring {
            client: self,
            source,
            originals,
            keeps_only_contents: AtomicBool::new(false),
            is_source_refused: AtomicBool::new(false),
            large_turn: AsyncMutex::default(),
        };
        let count = source.manifest.backup.files.len();
        let in_a_row = AtomicUsize::new(0);
        report.not_tried = missing.len();
        // The mutex lets the callback be shared even if it is only `Send`, and not `Sync`.
        let progress = Mutex::new(progress);
        let shared = Mutex::new(report);

        // Restore the files concurrently, and give up after too many consecutive failures that are
        // not specific to a file.
        let all = for_each_index(missing.len(), async |number| {
            let (entry, step) = &missing[number];
            let left = locked(&shared).not_tried;
            locked(&progress)(count - left, count);
            let outcome = restoring.restore_file(entry, step).await;
            let is_general_failure = outcome.as_ref().is_err_and(|it| restoring.is_general(it));
            if is_general_failure {
                in_a_row.fetch_add(1, Relaxed);
            } else {
                in_a_row.store(0, Relaxed);
            }

            // Keep the downloaded data of a file until the cluster has the file.
            match source.remote() {
                Some(contents) if outcome.is_ok() => contents.release(&entry.name),
                Some(contents) if !is_general_failure => contents.set_aside(&entry.name),
                _ => {}
            }

            locked(&shared).record(&entry.name, outcome);
            if in_a_row.load(Relaxed) < MAX_FAILURES_IN_A_ROW { Ok(()) } else { Err(()) }
        });

        let has_given_up = all.await.is_err();
        let mut report = std::mem::take(&mut *locked(&shared));
        report.failed.sort_by(|one, other| one.name.cmp(&other.name));
        report.losses.sort_by(|one, other| one.name.cmp(&other.name));
        report.skipped_markers.sort();
        if let Some(contents) = source.remote()
            && report.failed.is_empty()
        {
            contents.finish();
        }
        (report, has_given_up)
    }
}

impl<'a> Restoring<'a> {
    /// Whether the other files will fail with the same error.
    fn is_general(&self, error: &Error) -> bool {
        let is_refusal = matches!(error, Error::InvalidRequest(_));
        !is_about_the_file(error) || (is_refusal && self.is_source_refused.load(Relaxed))
    }

    /// Fetches the saved content of `entry`, and notes if the object store refuses all reads.
    async fn content(&self, entry: &BackupEntry) -> Result<Content, Error> {
        let content = self.source.content(entry).await;
        // `InvalidRequest` means that all reads are refused. A single bad object is
        // `Error::Damaged`.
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
    ) -> Result<Option<Vec<&'static str>>, Error> {
        // An empty or unique content is simply uploaded.
        let Some(original) = self.originals.get(&*entry.hash).filter(|_| entry.size > 0) else {
            return self.run_step(entry, step).await;
        };

        // The first file with this content is uploaded while the others wait for the lock. It
        // becomes their original only if it was restored with all its attributes.
        let original = {
            let mut original = original.lock().await;
            let Some(original) = *original else {
                let lacks = self.run_step(entry, step).await?;
                let is_complete = lacks.as_ref().is_some_and(Vec::is_empty);
                *original = is_complete.then_some(entry);
                return Ok(lacks);
            };
            original
        };

        // Copy the original, and fall back to an upload if that does not work.
        let Step::Store(mut precondition) = *step else { return self.run_step(entry, step).await };
        if let Some(copy) = self.copy(original, entry, precondition).await? {
            // Check the hash: an older server copies whichever file has the original's name by
            // then.
            if copy.hash.as_ref() == Some(&entry.hash) {
                // A failure does not matter, because abandoned uploads expire.
                let _ = self.abort_own_uploads(entry).await;
                return Ok(Some(Vec::new()));
            }
            precondition = Precondition::Version(copy.uuid, copy.revision);
        }
        self.send(entry, precondition).await
    }

    /// Carries out the planned step for `entry`. Returns the same as [`send`](Self::send).
    async fn run_step(
        &self,
        entry: &BackupEntry,
        step: &Step,
    ) -> Result<Option<Vec<&'static str>>, Error> {
        match step {
            Step::Store(precondition) => self.send(entry, *precondition).await,
            Step::Finish(file) => {
                let saved = Shape::of(&self.source.manifest, entry);
                one_piece::finish(self.client, file, &saved.attributes).await?;
                Ok(Some(Vec::new()))
            }
        }
    }

    /// Aborts the uploads that earlier restores began for `entry`, which has now been copied
    /// instead. They could never complete, because the copy has invalidated their preconditions.
    async fn abort_own_uploads(&self, entry: &BackupEntry) -> Result<(), Error> {
        let layout = self.source.manifest.layout(&entry.name);
        if layout.is_empty() && !one_piece::is_needed(entry, layout) {
            return Ok(());
        }
        for upload in self.client.uploads(&entry.name).await? {
            if upload.name == entry.name && one_piece::mark(entry, layout).is_on(upload.id) {
                self.client.abort_upload(&upload).await?;
            }
        }
        Ok(())
    }

    /// Stores an entry as a copy of a restored file. Returns `None` if a copy would lack something
    /// that was saved of the entry, or if the cluster refuses it.
    async fn copy(
        &self,
        original: &BackupEntry,
        entry: &BackupEntry,
        precondition: Precondition,
    ) -> Result<Option<FileInfo>, Error> {
        let [from, to] = [original, entry].map(|it| Shape::of(&self.source.manifest, it));
        if from.inherited() != to.inherited() || self.keeps_only_contents.load(Relaxed) {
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
            || !differences(&from.attributes, &found.attributes).is_empty()
        {
            return Ok(None);
        }

        // Copy exactly the version that was checked, if the cluster supports that. The copy
        // inherits its ETag and its checksum.
        let mut attributes = to.attributes;
        let from = &original.name;
        let to = &entry.name;
        attributes.etag = None;
        attributes.checksum = None;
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

    /// Stores a file with as many of its attributes as the cluster supports. Returns the names of
    /// those that the file lacks, or `None` for a folder marker that the cluster cannot store.
    async fn send(
        &self,
        entry: &BackupEntry,
        precondition: Precondition,
    ) -> Result<Option<Vec<&'static str>>, Error> {
        // Only one large content at a time is fetched into a temporary file.
        let is_large = self.source.remote().is_some() && entry.size > LARGE_BYTES;
        let _turn = if is_large { Some(self.large_turn.lock().await) } else { None };
        let saved = Shape::of(&self.source.manifest, entry);
        let content = self.content(entry).await?;
        let store = |shape| self.store(entry, &content, shape, precondition);
        let bare = Shape::default();

        if is_on(Bug::RestoreNeedsAttributes) {
            return store(&saved).await.map(|()| Some(Vec::new()));
        }

        // Try with everything that was saved, and then with what an older server accepts.
        let has_old_name = FileName::new(&entry.name).is_ok();
        let mut shapes = vec![saved.clone(), saved.for_older_server()];
        shapes.dedup();
        if !self.keeps_only_contents.load(Relaxed) {
            for shape in &shapes {
                match store(shape).await {
                    Err(error) if error.code() == "needs_upgrade" => {}
                    Err(error) if error.code() == "bad_name" && !has_old_name => {}
                    stored => return stored.map(|()| Some(saved.lacking_in(shape))),
                }
            }
            // A server may not know the feature level yet, if the cluster has just been
            // bootstrapped or its level has just been raised.
            if self.client.level().await?.level >= FeatureLevel::ATTRIBUTES.get() {
                return store(&saved).await.map(|()| Some(Vec::new()));
            }
            self.keeps_only_contents.store(true, Relaxed);
        }

        // The cluster is below feature level 3, so it stores only contents, and only under names
        // that were valid then.
        if has_old_name {
            store(&bare).await?;
            return Ok(Some(saved.lacking_in(&bare)));
        }
        if entry.name.ends_with('/') && entry.size == 0 {
            return Ok(None);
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
        let mark = Some(one_piece::mark(entry, &layout));
        let options =
            PutOptions { precondition, attributes, layout, mark, ..PutOptions::default() };
        let stored = self.client.put_with(&entry.name, content, &options, |_| {}).await?;
        let hash = match stored.hash.clone() {
            Some(hash) => hash,
            // The server has verified each part, but cannot combine the hashes of parts of these
            // sizes.
            None => content.hash().await?.to_string(),
        };
        if hash != entry.hash {
            return Err(Error::Damaged(
                "the saved content changed on the local disk during the restore".to_owned(),
            ));
        }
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

    /// Returns the part of this shape that the first release with feature level 3 accepts.
    fn for_older_server(&self) -> Self {
        let layout = self.layout.iter().map(|part| FilePart { size: part.size, s3_checksum: None });
        Self { attributes: for_older_server(&self.attributes), layout: layout.collect() }
    }

    /// Names what this shape has, and the `stored` shape lacks.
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

    /// Counts what a restore has failed to bring back. A file or a bucket that somebody has changed
    /// since does not count, because the cluster has its later state.
    pub(crate) fn losses_of_data(&self) -> usize {
        let failed = self.failed.iter().chain(&self.unconfigured_buckets);
        failed.filter(|it| !matches!(it.error, Error::Conflict(_))).count() + self.not_tried
    }

    /// Adds the outcome of one file, as returned by `Restoring::send`.
    fn record(&mut self, name: &str, outcome: Result<Option<Vec<&'static str>>, Error>) {
        let name = name.to_owned();
        self.not_tried -= 1;
        match outcome {
            Ok(Some(lacks)) => {
                self.stored += 1;
                if !lacks.is_empty() {
                    self.losses.push(Loss { name, lacks, was_present: false });
                }
            }
            Ok(None) => self.skipped_markers.push(name),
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

/// Names the attributes in which `found` differs from `saved`. A time or an ETag that was not saved
/// is no difference, because the cluster may assign those itself.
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

/// Returns the headers of a file without its tags and its ACL.
fn other_headers(attributes: &Attributes) -> BTreeMap<String, String> {
    let mut rest = attributes.clone();
    rest.set_public_acl(false);
    rest.set_tags(&Default::default()).expect("invariant: no tags are valid");
    rest.headers
}

/// Whether `error` concerns only one file, so that other files may still succeed. That is not the
/// case if no server answers, if the client is not accepted, or if the client's lock is lost.
fn is_about_the_file(error: &Error) -> bool {
    match error {
        // A proxy may have limits for bodies and URLs.
        Error::Refused(it) if it.code.starts_with("http_") => matches!(it.status, 413 | 414 | 431),
        Error::Refused(it) => it.code != "lock_lost" && !matches!(it.status, 401 | 403 | 421),
        Error::Local { .. } | Error::Damaged(_) | Error::Conflict(_) | Error::InvalidRequest(_) => {
            true
        }
        _ => false,
    }
}

/// Adds the name of the file to a refusal, and what to do about it.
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
