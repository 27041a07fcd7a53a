//! Plans a restore: all its effects on files, on the settings of buckets, and on credentials.
//!
//! Planning only reads, so a restore that is refused has changed nothing, and a dry run is a plan
//! that is not carried out. A server checks the plan, because the client's token may not be allowed
//! to read the bucket rules and the limits that apply to its files. An *obstacle* is a reason why
//! the cluster would refuse part of the plan.
//!
//! `plan_restore` makes the plan in these steps, and `carry_out` executes it:
//!
//! 1. Compare the backup's files with the cluster's, to find the files that must be written.
//! 2. Decide whether this cluster is the *origin*, the cluster that the backup was taken from. If
//!    it is, a saved key or public access that it lacks must have been revoked since.
//! 3. Plan the credentials, and the settings of the buckets.
//! 4. Ask a server whether it would accept each file, and work out what the buckets' *rules*
//!    (public access and expiry) would do to the files.
//! 5. Ask a server whether all of the files fit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use easy_ext::ext;
use jangada_engine::Consistency;
use jangada_files::internal::prelude::*;
use jangada_files::{Attributes, BucketSettings, FeatureLevel, Timestamp};

use super::buckets::BucketPlan;
use super::capacity::growth_by;
use super::corrupted::{PresentFile, is_chosen};
use super::credentials::CredentialPlan;
use super::restore::{differences, with_name_and_advice};
use super::source::Place;
use super::{
    BackupEntry, BackupSource, FailedFile, Manifest, RestoreReport, RestoredCredentials, one_piece,
};
use crate::api::PlanRequest;
use crate::call::Client;
use crate::corruption::ClientCorruptionExt;
use crate::error::{Error, Refusal};
use crate::files::Precondition;
use crate::rules::effects::{FileSample, RuleEffects};
use crate::rules::judge::bucket_of;
use crate::rules::{ClientRulesExt, in_batches};
use crate::{FileDetails, FileInfo, ReadOptions};

/// What a restore may do.
#[derive(Clone, Copy, Default)]
pub struct RestoreOptions {
    /// Whether it may replace files and settings that have changed, and bring back revoked keys.
    pub replace: bool,
    /// Whether it brings back limits, access keys and tokens.
    pub credentials: bool,
    /// Whether the caller knows that this is the cluster that was saved.
    pub is_origin: bool,
    /// Whether the cluster was *salvaged*, which means rebuilt from one server's data directory,
    /// and that data is older than the backup. If so, a key or public access that the cluster lacks
    /// was not necessarily revoked.
    pub is_after_salvage: bool,
    /// Whether the restore goes ahead even if the cluster will refuse part of it.
    pub partial: bool,
    /// The client's time, and what to do with files that have already expired. With `None`, expiry
    /// is not checked. The client's time is used only if the server is too old to report its own.
    pub expiry: Option<(Timestamp, Expired)>,
}

/// What a restore does if the rules of a bucket would delete files at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expired {
    /// The restore is refused.
    Refuse,
    /// The restore keeps the files by disabling such rules. It can disable only rules from the
    /// backup, so it is still refused if the cluster's own rules would delete files.
    Keep,
    /// The restore lets the rules delete the files.
    Delete,
}

/// Everything that a restore is going to do.
pub struct RestorePlan<'a> {
    source: &'a BackupSource,
    files: Vec<(&'a BackupEntry, Step)>,
    buckets: BucketPlan,
    credentials: Option<CredentialPlan>,
    /// The report so far: the files that the cluster already has, and all that cannot be restored.
    pub report: RestoreReport,
    /// What the rules of buckets are going to do to the restored files, and to other files in
    /// buckets that get new settings.
    pub effects: RuleEffects,
    /// Why the cluster is going to refuse some files, settings or credentials, and what to do.
    pub obstacles: Vec<String>,
    /// Whether the restore goes ahead in spite of obstacles.
    partial: bool,
    /// Whether this is the cluster that the backup was taken from.
    is_origin: bool,
}

/// The files of a backup that the cluster lacks.
struct MissingFiles<'a> {
    /// Each file with its step: the largest first, and equal contents together.
    steps: Vec<(&'a BackupEntry, Step)>,
    /// The sizes of the cluster's files that have the same name as a saved file.
    present_sizes: BTreeMap<&'a str, u64>,
    /// Whether the cluster has a file with the same name and UUID as a saved file. A restored file
    /// gets a new UUID, so this shows that the backup was taken from this cluster.
    has_originals: bool,
}

/// What a restore has to do for a file.
pub(super) enum Step {
    /// Store the file. The precondition names the version to replace, or requires that there is
    /// none.
    Store(Precondition),
    /// Finish a large file whose content an interrupted restore has already uploaded. The file
    /// still needs the follow-up writes in the module `one_piece`, which restore its original
    /// metadata.
    Finish(Box<FileInfo>),
}

impl<'a> RestorePlan<'a> {
    /// Returns the files that are to be stored. The flag is `true` if the file overwrites an
    /// existing file.
    pub fn files(&self) -> impl Iterator<Item = (&'a BackupEntry, bool)> {
        let replaces = |step: &Step| matches!(step, Step::Store(Precondition::Version(..)));
        self.files.iter().map(move |(entry, step)| (*entry, replaces(step)))
    }

    /// Finds the planned files whose contents the archive is known to have lost, and moves them to
    /// the report's failures. A dry run calls this, because it does not fetch the contents.
    ///
    /// # Errors
    /// If the archive's object store fails.
    pub async fn probe_contents(&mut self) -> Result<(), Error> {
        let Place::Remote(contents) = &self.source.place else { return Ok(()) };
        for (entry, step) in std::mem::take(&mut self.files) {
            match contents.probe(&entry.name).await {
                Err(error @ Error::Damaged(_)) => {
                    let error = with_name_and_advice(&entry.name, error);
                    self.report.failed.push(FailedFile { name: entry.name.clone(), error });
                }
                Err(error) => return Err(error),
                Ok(()) => self.files.push((entry, step)),
            }
        }
        Ok(())
    }

    /// Fails if the plan has obstacles, unless a partial restore is allowed. A dry run and the
    /// restore both call this.
    pub fn require_no_obstacle(&self) -> Result<(), Error> {
        if self.partial || self.obstacles.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "nothing was restored, because the restore would be incomplete: {}. To restore the rest \
             anyway, add --partial",
            self.obstacles.join("; ")
        );
        Err(Refusal::predicted(409, "incomplete_restore", detail))
    }

    /// Returns the buckets whose settings are to change, each with `[current settings, new
    /// settings]`.
    pub fn changed_buckets(&self) -> impl Iterator<Item = (&str, [BucketSettings; 2])> {
        self.buckets.changed().map(|name| (name, self.buckets.before_and_after(name)))
    }

    /// Returns only the obstacles that concern keys, tokens and limits.
    pub fn credential_obstacles(&self) -> Vec<String> {
        self.credentials.iter().flat_map(CredentialPlan::obstacles).collect()
    }

    /// Returns the buckets that were made private, and that the restore makes public again.
    pub fn republished_buckets(&self) -> &[String] {
        &self.buckets.republished
    }

    /// Returns whether the restore adds credentials or public access from another cluster's backup.
    /// That cluster may have revoked them after the backup, and this cluster has no way to know.
    pub fn may_undo_revocations(&self) -> bool {
        let publishes = self.changed_buckets().any(|(_, [old, new])| new.grants_more_than(&old));
        let adds_credentials = self.credentials.as_ref().is_some_and(CredentialPlan::adds_any);
        !self.is_origin && (publishes || adds_credentials)
    }

    /// Returns a sentence for each key, token or limit that is to change, or is to stay revoked.
    pub fn credential_effects(&self) -> &[String] {
        self.credentials.as_ref().map_or(&[], |plan| &plan.effects)
    }
}

/// Methods of [`Client`] that only jangada's own crates use. They are not part of the public API.
#[ext(ClientRestoreExt)]
pub impl Client {
    /// Compares a backup with the cluster, and changes nothing.
    ///
    /// # Errors
    /// If the restore is refused, or the cluster cannot be examined.
    async fn plan_restore<'a>(
        &self,
        source: &'a BackupSource,
        options: RestoreOptions,
    ) -> Result<RestorePlan<'a>, Error> {
        let manifest = &source.manifest;
        let mut report = RestoreReport::about(manifest);
        // `restorer` marks its requests as part of a restore, so that even a cluster that has lost
        // its data serves them. `client` also remembers the cluster's bootstrap ID from the first
        // response, and rejects responses with another.
        let restorer = self.for_restore();
        let client = restorer.in_one_cluster();
        let missing = client.missing_files(source, options.replace, &mut report).await?;

        // Find out whether the backup was taken from this cluster. If so, a saved key that the
        // cluster lacks was revoked since. That does not follow after a salvage, which may have
        // lost the key.
        //
        // Besides the caller's word, there are three kinds of proof: a file with its saved UUID,
        // the same bootstrap ID (`founding`), or a key or token that is identical to a saved one.
        let mut is_origin = missing.has_originals
            || options.is_origin
            || manifest.founding().is_some_and(|saved_id| Some(saved_id) == client.founding());
        let mut credentials = None;
        if options.credentials {
            let plan = credentials.insert(restorer.plan_credentials(manifest).await?);
            is_origin |= plan.is_origin;
        }
        if options.is_after_salvage {
            is_origin = false;
        }
        if !options.replace
            && let Some(plan) = &mut credentials
        {
            plan.keep_keys_revoked(is_origin);
        }

        // Plan the settings of the buckets. An empty plan request returns the server's time, and
        // whether the token may change settings. `client_time` only stands in for the time of a
        // server that cannot answer that request. If expiry is not checked, any time will do.
        let client_time = options.expiry.map_or(Timestamp::from_seconds(0), |(now, _)| now);
        let empty_plan = restorer.plan(&PlanRequest::default(), client_time).await?;
        let now = Timestamp::from_seconds(empty_plan.now);
        let expiry = options.expiry.map(|(_, expired)| (now, expired));
        let options = RestoreOptions { expiry, ..options };
        let mut buckets = restorer.plan_buckets(manifest, options, is_origin, &mut report).await?;
        let mut obstacles = Vec::new();
        // If the cluster refuses to change settings, the files go into the buckets as they are.
        // That is an error if the plan had to remove a rule that could publish or delete those
        // files.
        if let Some(refusal) = empty_plan.settings_refusal {
            if !missing.steps.is_empty() {
                buckets.require_no_loss_of_rules()?;
            }
            if let Some(obstacle) = buckets.leave_unchanged(&refusal, &mut report) {
                obstacles.push(obstacle);
            }
        }

        let mut plan = RestorePlan {
            source,
            files: missing.steps,
            buckets,
            credentials,
            report,
            effects: RuleEffects::default(),
            obstacles,
            partial: options.partial,
            is_origin,
        };

        // Drop the files that the cluster would refuse. Then check whether the buckets' rules would
        // publish or delete any of the remaining files.
        restorer.drop_refused_files(&mut plan, now).await?;
        let stored = Vec::from_iter(plan.files.iter().map(|(entry, _)| *entry));
        if let Some(warning) = plan.buckets.exposure_of(&stored) {
            plan.obstacles.push(warning);
        }
        if let Some(expiry) = expiry {
            let effects = &mut plan.effects;
            restorer.check_rules(&mut plan.buckets, manifest, &stored, expiry, effects).await?;
        }

        // Ask whether everything fits, with the limits and quotas that the restore sets first.
        if !stored.is_empty() {
            let mut growth = growth_by(&stored, &missing.present_sizes);
            growth.limits = plan.credentials.as_ref().and_then(|it| it.limits).unwrap_or_default();
            growth.quotas = plan.buckets.interim_quotas();
            let names = BTreeSet::from_iter(stored.iter().map(|entry| entry.name.as_str()));
            let is_planned = |name: &str| names.contains(name);
            plan.obstacles.extend(restorer.obstacles_to(growth, &is_planned, now).await?);
        }
        plan.obstacles.extend(plan.credential_obstacles());
        Ok(plan)
    }

    /// Carries out a plan. Returns the report, and the outcome for the credentials if the plan
    /// includes them. `progress` is called before each file with the number of files done and their
    /// total.
    ///
    /// # Errors
    /// If the plan has [an obstacle](RestorePlan::require_no_obstacle), or the cluster fails before
    /// the first file. The report has all later failures.
    async fn carry_out(
        &self,
        plan: RestorePlan<'_>,
        progress: impl Fn(usize, usize),
    ) -> Result<(RestoreReport, Option<RestoredCredentials>), Error> {
        plan.require_no_obstacle()?;
        let RestorePlan { source, files, mut buckets, credentials, mut report, .. } = plan;
        let restorer = self.for_restore();

        // Restore the credentials and limits first, because the files may need the higher limits.
        let credentials = match credentials {
            Some(plan) => Some(restorer.apply_credentials(plan).await?),
            None => None,
        };

        // Give the buckets settings under which the files can safely be stored, and store the
        // files. The buckets get their final settings afterwards, unless the restore has given up.
        if !files.is_empty() {
            restorer.prepare_buckets(&mut buckets).await?;
        }
        let has_given_up;
        (report, has_given_up) = restorer.store_files(source, &files, report, progress).await;
        if has_given_up {
            return Ok((report, credentials));
        }

        restorer.finish_buckets(buckets, &mut report).await;

        // Do not report a saved limit as left out if the cluster has the same limit.
        if report.left_out.limits.is_some_and(|limits| limits != Default::default())
            && let Ok(limits) = self.limits().await
        {
            report.left_out.without_limits_of(limits);
        }
        Ok((report, credentials))
    }
}

impl Client {
    /// Asks a server whether it would accept each file of a plan. A file that it would refuse is
    /// moved to the report's failures, so that it cannot stop a partial restore of the others.
    /// For each accepted file, this records what the current rules of its bucket would do to it,
    /// unless the restore gives the bucket its saved rules.
    async fn drop_refused_files(
        &self,
        plan: &mut RestorePlan<'_>,
        now: Timestamp,
    ) -> Result<(), Error> {
        let manifest = &plan.source.manifest;
        let mut refused = BTreeMap::new();
        for request in in_batches(plan.files.iter().map(|(entry, _)| manifest.planned(entry))) {
            let response = self.plan(&request, now).await?;
            for (file, verdict) in request.files.into_iter().zip(&response.files) {
                if let Some(refusal) = &verdict.refusal {
                    refused.insert(file.name, refusal.clone());
                    continue;
                }
                let gets_saved_rules = bucket_of(&file.name)
                    .is_some_and(|bucket| plan.buckets.decides_rules_of(bucket));
                if !gets_saved_rules {
                    plan.effects.add_from(&response, &file.name, verdict);
                }
            }
        }
        plan.files.retain(|(entry, _)| !refused.contains_key(&entry.name));

        // Report each refused file, and add one obstacle for each distinct reason.
        let mut by_reason = BTreeMap::<String, FileSample>::new();
        for (name, refusal) in refused {
            // Count the file. The sample also keeps the first few names, as examples for the user.
            by_reason.entry(refusal.detail.clone()).or_default().add_if(true, &name);
            let error = with_name_and_advice(&name, refusal.into());
            plan.report.failed.push(FailedFile { name, error });
        }
        for (reason, files) in by_reason {
            plan.obstacles.push(format!("the cluster refuses {files}, because {reason}"));
        }
        Ok(())
    }

    /// Compares the intact files of a backup with those of the cluster, and returns the steps that
    /// restore the missing ones. Adds the files that the cluster already has to the report.
    async fn missing_files<'a>(
        &self,
        BackupSource { manifest, place }: &'a BackupSource,
        replace: bool,
        report: &mut RestoreReport,
    ) -> Result<MissingFiles<'a>, Error> {
        // Assume that all files are missing, and then read the cluster's listing page by page,
        // because it may be far longer than the backup's. Each missing file has the precondition
        // for writing it: either its name is still free, or the version to overwrite is still
        // there.
        let mut missing = BTreeMap::new();
        for entry in manifest.sound_files() {
            missing.insert(entry.name.as_str(), (entry, Precondition::Absent));
        }

        // The source may be a restore point in the archive (the cluster's copy in an object store)
        // rather than a local backup. Note the versions whose contents the archive has lost,
        // because the cluster may still have them.
        let is_from_archive = matches!(place, Place::Remote(_));
        let mut lost = BTreeMap::new();
        if is_from_archive {
            for entry in manifest.damaged_files() {
                lost.insert(entry.name.as_str(), (entry.uuid, entry.revision));
            }
        }

        // List only the deepest folder that contains all of the names.
        let folder = common_folder(missing.keys().chain(lost.keys()).copied());
        let mut list = self.list(folder, Consistency::Linearizable);
        let mut steps = Vec::new();

        // Without `replace`, a file with another content normally makes the whole restore fail. The
        // exception is an *undo*: a restore from the archive, for example to reverse a deletion.
        // Other files are expected to have changed since the restore point, so an undo reports the
        // changed files and restores the rest.
        //
        // An undo also reports changed attributes, but only at a feature level that can store all
        // of them. Below that level, a missing attribute does not show that a user has removed it.
        let is_undo = !replace && is_from_archive;
        let reports_changed_attributes =
            is_undo && self.level().await?.level >= FeatureLevel::BUCKET_SETTINGS.get();

        let mut has_originals = false;
        // The files that the archive has lost, but that the cluster still has intact.
        let mut survivors = BTreeSet::new();
        let mut present_sizes = BTreeMap::new();
        while let Some(page) = list.next_page().await? {
            let mut present = Vec::new();
            for listed in page.files {
                let FileDetails { file, attributes, parts, ttl_ms, .. } = listed.clone();
                let is_lost_in_archive =
                    lost.get(file.name.as_str()) == Some(&(file.uuid, file.revision));
                if is_lost_in_archive && !self.is_corrupted(&listed).await? {
                    survivors.insert(file.name.clone());
                }

                // Skip the cluster's files that the backup does not have.
                let Some((entry, _)) = missing.remove(file.name.as_str()) else { continue };
                has_originals |= file.uuid == entry.uuid;
                present_sizes.insert(entry.name.as_str(), file.size);

                // A lock is never overwritten.
                if ttl_ms.is_some() {
                    let reason = "a lock has this name; restore again when it is released";
                    let error = Error::Conflict(reason.to_owned());
                    report.failed.push(FailedFile { name: file.name, error });
                    continue;
                }

                // A large file takes several writes to restore, and an interrupted restore may have
                // made only some of them. Make the rest, unless the content is corrupted by now.
                if one_piece::is_unfinished(&file, parts, entry, manifest.layout(&entry.name)) {
                    let step = if self.is_corrupted(&listed).await? {
                        Step::Store(Precondition::Version(file.uuid, file.revision))
                    } else {
                        Step::Finish(Box::new(file))
                    };
                    steps.push((entry, step));
                    continue;
                }

                // Compare the metadata and the content. `lacks` names the metadata that differs.
                let lacks = metadata_differences(manifest, entry, &attributes, parts);
                let replaces_attributes = replace && !lacks.is_empty();
                let must_overwrite = replaces_attributes || !self.has_content(&file, entry).await?;

                // An undo leaves a changed file alone, and reports what has changed.
                let changes = if must_overwrite {
                    vec!["content"]
                } else if reports_changed_attributes {
                    changed_attributes(&file.name, &lacks, &attributes)
                } else {
                    Vec::new()
                };
                if is_undo && !changes.is_empty() {
                    let error = changed_since_backup(&changes);
                    report.failed.push(FailedFile { name: file.name, error });
                    continue;
                }

                // Put the file back among the missing ones, now with the version to overwrite.
                // Without `replace`, `require_no_overwrites` below then refuses the restore.
                if must_overwrite {
                    let listed_version = Precondition::Version(file.uuid, file.revision);
                    missing.insert(&entry.name, (entry, listed_version));
                    continue;
                }
                present.push(PresentFile { entry, listed, lacks });
            }

            // The files that match the backup may still be corrupted on the servers' disks.
            steps.extend(self.plan_repairs(present, report).await?);
        }

        report_survivors(&survivors, report);
        if !replace {
            require_no_overwrites(&missing)?;
        }

        steps.extend(
            missing.into_values().map(|(entry, precondition)| (entry, Step::Store(precondition))),
        );
        // Put the largest files first, and files with equal contents next to each other. The sort
        // is stable, so a file that an interrupted restore has already uploaded stays ahead of the
        // files with the same content. Those can then be copied from it.
        steps.sort_by_key(|(entry, _)| (Reverse(entry.size), &entry.hash));
        Ok(MissingFiles { steps, present_sizes, has_originals })
    }

    /// Returns whether `file` has the same content as `entry`. If the cluster does not know the
    /// file's hash, the file is downloaded to compute it. A corrupted file cannot be downloaded, so
    /// it matches only if it has the saved UUID and revision.
    pub(super) async fn has_content(
        &self,
        file: &FileInfo,
        entry: &BackupEntry,
    ) -> Result<bool, Error> {
        if file.hash.is_some() || file.size != entry.size {
            return Ok(file.hash.as_ref() == Some(&entry.hash));
        }
        match self.hash_by_reading(&file.name).await {
            Err(error) if error.is_corrupted_file() => {
                Ok(file.uuid == entry.uuid && file.revision == entry.revision)
            }
            hash => Ok(hash?.to_string() == entry.hash),
        }
    }

    async fn hash_by_reading(&self, name: &str) -> Result<blake3::Hash, Error> {
        let mut download = self.read(name, ReadOptions::default()).await?;
        while download.next().await?.is_some() {}
        Ok(download.hash())
    }
}

/// Returns the names of the attributes in which a file of the cluster differs from the saved
/// `entry`. They include `layout` if the file has another number of `parts` (of a multipart
/// upload). An older backup has no layouts, and may have no attributes.
pub(super) fn metadata_differences(
    manifest: &Manifest,
    entry: &BackupEntry,
    attributes: &Attributes,
    parts: u32,
) -> Vec<&'static str> {
    let saved = manifest.attributes(&entry.name);
    let mut lacks = saved.map_or(Vec::new(), |saved| differences(saved, attributes));
    if manifest.has_layouts() && parts as usize != manifest.layout(&entry.name).len() {
        lacks.push("layout");
    }
    lacks
}

/// Returns the error for a file that an undo leaves alone because of these `changes`.
fn changed_since_backup(changes: &[&str]) -> Error {
    let what = changes.join(" and ").replace('_', " ");
    let why = format!(
        "the file has changed its {what} since the backup; use --replace to \
         overwrite it"
    );
    Error::Conflict(why)
}

/// Counts the `survivors` as present, and not as failed. They are the files that the archive has
/// lost, but whose saved versions the cluster still has.
fn report_survivors(survivors: &BTreeSet<String>, report: &mut RestoreReport) {
    report.failed.retain(|failed| !survivors.contains(&failed.name));
    report.present += survivors.len();
    if let Some(name) = survivors.first() {
        report.doubts.push(format!(
            "`{name}` cannot be read from the restore point, but the cluster still has the \
             file: run `jangada archive verify`"
        ));
    }
}

/// Refuses the whole restore if it would have to overwrite any file.
fn require_no_overwrites(
    missing: &BTreeMap<&str, (&BackupEntry, Precondition)>,
) -> Result<(), Error> {
    let mut overwrites =
        missing.values().filter(|(_, precondition)| *precondition != Precondition::Absent);
    if let Some((first_entry, _)) = overwrites.next() {
        let first = &first_entry.name;
        let count = 1 + overwrites.count();
        return Err(Error::Conflict(format!(
            "{count} of the files exist with other contents, such as `{first}`; nothing was \
             restored. Use --replace to overwrite them"
        )));
    }
    Ok(())
}

/// Returns the deepest folder that contains all of the `names`, with its trailing `/`. Returns an
/// empty string if they have no folder in common.
fn common_folder<'a>(names: impl Iterator<Item = &'a str> + Clone) -> &'a str {
    // A prefix of both the first and the last name in sorted order is a prefix of all names.
    let first = names.clone().min().unwrap_or_default();
    let last = names.max().unwrap_or_default();
    let mut folders_of_first = first.rmatch_indices('/').map(|(slash, _)| &first[..=slash]);
    folders_of_first.find(|folder| last.starts_with(folder)).unwrap_or_default()
}

/// Returns the names of the attributes that a user has changed on the file `name` since the backup.
/// `lacks` names all attributes that differ from the backup, and `found` has the file's current
/// attributes.
fn changed_attributes(name: &str, lacks: &[&'static str], found: &Attributes) -> Vec<&'static str> {
    // A folder or bucket is marked by an empty file whose name ends in `/`. If such a marker has no
    // user-chosen attributes, the folder was merely created again, which does not count as a
    // change.
    let is_bare = !differences(&Attributes::default(), found).into_iter().any(is_chosen);
    if is_bare && name.ends_with('/') {
        return Vec::new();
    }
    lacks.iter().copied().filter(|attribute| is_chosen(attribute)).collect()
}
