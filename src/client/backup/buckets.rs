//! Plans and restores the settings of buckets. These need care, because they can make files public
//! or delete them.
//!
//! # Terms
//!
//! - The *saved* settings are those in the backup. The *present* settings are those in the cluster.
//! - A bucket's *rules* are its public access and its expiry rules.
//! - A bucket's *private mark* is a record in its settings that its public access was removed. It
//!   distinguishes a bucket that was made private on purpose from one that was never public.
//! - A bucket is *declared public* if the servers' configuration (`buckets`) has made it public.
//! - `replace` is the restore's option `--replace`, which allows overwriting the cluster's state.
//!
//! # Phases
//!
//! 1. `plan_buckets` decides which buckets get their saved settings, and `check_rules` works out
//!    which files those settings would publish or delete.
//! 2. `prepare_buckets` gives each of those buckets its *interim* settings.
//! 3. The caller restores the files.
//! 4. `finish_buckets` applies the final settings.
//!
//! # Interim settings
//!
//! The interim settings are those that a bucket has while its files are being restored. They leave
//! out the quota, because the saved files may exceed it. The rest depends on `replace`.
//!
//! Without `replace`, the interim settings are already the saved ones, so that an interrupted
//! restore can be run again. Suppose that the files came first. An interruption would then leave a
//! bucket with files but no settings. Such a bucket may also have been made private on purpose, so
//! the second run would refuse to give it settings that publish or delete files.
//!
//! With `replace`, the interim settings are the present ones, minus the rules that the saved
//! settings lack. So a rule that is about to be removed cannot publish or delete a restored file.

use std::collections::{BTreeMap, BTreeSet};

use jangada_engine::Consistency;
use jangada_files::internal::prelude::*;
use jangada_files::{Bucket, BucketChange, BucketSettings, Timestamp};

use super::manifest::disable_due_rules;
use super::plan::{Expired, RestoreOptions};
use super::{BackupEntry, FailedFile, Manifest, RestoreReport};
use crate::api::{PlannedFile, PlannedRefusal};
use crate::call::Client;
use crate::error::Error;
use crate::rules::effects::RuleEffects;
use crate::rules::judge::{apply_rules, bucket_of};
use crate::rules::planned;

const MADE_PRIVATE: &str = "the bucket's public access has been removed since the backup";

/// What a restore does to the settings of buckets.
#[derive(Default)]
pub(super) struct BucketPlan {
    /// The current settings of the cluster's buckets. They are updated while the plan is carried
    /// out.
    present: BTreeMap<String, BucketSettings>,
    /// The final settings of each bucket that the restore configures, even if it already has them.
    wanted: BTreeMap<String, BucketSettings>,
    /// The buckets whose public access an operator had restricted in the saved cluster, but which
    /// this cluster's configuration declares public. Restoring files into them would expose the
    /// files.
    declared_public: BTreeSet<String>,
    /// The buckets that were made private, and that `replace` makes public again.
    pub(super) republished: Vec<String>,
    /// Whether the restore may overwrite the cluster's settings.
    replace: bool,
}

impl BucketPlan {
    /// Returns the current settings of `bucket`, or the defaults if it has none.
    fn present(&self, bucket: &str) -> BucketSettings {
        self.present.get(bucket).cloned().unwrap_or_default()
    }

    /// Records the buckets whose public access an operator had restricted in the saved cluster, but
    /// which this cluster's configuration declares public.
    fn find_declared_public(&mut self, saved: &BTreeMap<String, BucketSettings>) {
        for (name, present) in &self.present {
            // There are two ways in which an operator may have restricted the saved bucket: by
            // making it private, or by narrowing the access that the configuration had granted.
            // Either matters only if the bucket is more public now than it was then.
            let was_limited = saved.get(name).is_some_and(|saved| {
                (saved.was_made_private() || saved.was_declared_public())
                    && present.grants_more_than(saved)
            });
            if was_limited && present.was_declared_public() && !self.replace {
                self.declared_public.insert(name.clone());
            }
        }
    }

    /// Removes the private marks from the plan's copy of the current settings, so that comparisons
    /// ignore the marks. Returns the buckets that had one.
    fn take_private_marks(&mut self) -> BTreeSet<String> {
        let mut made_private = BTreeSet::new();
        for (name, settings) in &mut self.present {
            let had_private_mark = settings.take_private_mark();
            if had_private_mark {
                made_private.insert(name.clone());
            }
        }
        made_private
    }

    /// Keeps a private mark in the backup from counting as a conflict with the cluster's settings.
    /// For each bucket that has settings in the cluster, this drops the mark from its `saved`
    /// settings.
    ///
    /// If the mark was the bucket's only saved setting, nothing is left to restore, so the bucket
    /// is removed from `saved`. With `replace` it stays, and its empty settings replace the
    /// cluster's.
    fn drop_saved_private_marks(&self, saved: &mut BTreeMap<String, BucketSettings>) {
        saved.retain(|name, settings| {
            if !self.present.contains_key(name) {
                return true;
            }
            let had_private_mark = settings.take_private_mark();
            let had_only_private_mark = had_private_mark && *settings == BucketSettings::default();
            self.replace || !had_only_private_mark
        });
    }

    /// Returns the buckets whose settings are to change.
    pub(super) fn changed(&self) -> impl Iterator<Item = &str> {
        let changed = self.wanted.iter().filter(|(name, wanted)| self.present(name) != **wanted);
        changed.map(|(name, _)| name.as_str())
    }

    /// Returns the settings that a bucket has while its files are being restored. They have no
    /// quota, unless the bucket is left unchanged.
    fn interim(&self, bucket: &str) -> BucketSettings {
        let mut settings = self.present(bucket);
        let wanted = &self.wanted[bucket];
        if !self.replace {
            return if settings == *wanted { settings } else { without_quota(wanted) };
        }

        // With `replace`, keep only those current rules that the final settings have too.
        settings.public_read.retain(|prefix| wanted.lets_everybody_read(prefix));
        settings.public_list.retain(|prefix| wanted.lets_everybody_list(prefix));
        // The first flag lets the ACL `public-read` take effect. The second says that the bucket
        // itself has that ACL.
        settings.public_acls &= wanted.public_acls;
        settings.has_public_acl &= wanted.has_public_acl;
        settings.expiry.retain(|rule| wanted.expiry.contains(rule));
        without_quota(&settings)
    }

    /// Returns the current and the final settings of a bucket that the restore configures.
    pub(super) fn before_and_after(&self, bucket: &str) -> [BucketSettings; 2] {
        [self.present(bucket), self.wanted[bucket].clone()]
    }

    /// Returns the quota of each bucket while the files are being restored; 0 means none.
    pub(super) fn interim_quotas(&self) -> BTreeMap<String, u64> {
        self.wanted.keys().map(|name| (name.clone(), self.interim(name).quota)).collect()
    }

    /// Returns whether the restore gives `bucket` its saved rules, so that its current rules do not
    /// matter.
    pub(super) fn decides_rules_of(&self, bucket: &str) -> bool {
        self.wanted.contains_key(bucket)
    }

    /// Returns whether some of the current rules of `bucket` must be removed before any file is
    /// restored into it, because they could publish or delete that file.
    fn must_lose_rules(&self, bucket: &str) -> bool {
        self.replace && self.interim(bucket) != without_quota(&self.present(bucket))
    }

    /// Fails if the plan relies on removing a bucket's rules. Call it when the client is not
    /// allowed to change bucket settings.
    pub(super) fn require_no_loss_of_rules(&self) -> Result<(), Error> {
        let Some(name) = self.changed().find(|bucket| self.must_lose_rules(bucket)) else {
            return Ok(());
        };
        Err(Error::Conflict(format!(
            "nothing was restored, because the current rules of the bucket `{name}` could publish or \
             delete the files: use a token with the role `admin`, or add --no-settings"
        )))
    }

    /// Drops all changes of settings from the plan, because the cluster would refuse them, and adds
    /// those buckets to the report. Returns a message for the user that names the first such
    /// bucket, or `None` if no bucket was added.
    pub(super) fn leave_unchanged(
        &mut self,
        refusal: &PlannedRefusal,
        report: &mut RestoreReport,
    ) -> Option<String> {
        let mut first_refused = None;
        for name in Vec::from_iter(self.changed().map(str::to_owned)) {
            let dropped_settings = self.wanted.remove(&name);
            // Do not report settings that consist of only the private mark. Otherwise the restore
            // would need the role `admin`, or a higher feature level, just to copy that mark.
            if dropped_settings.is_some_and(has_only_private_mark) {
                continue;
            }
            first_refused.get_or_insert_with(|| name.clone());
            report.unconfigured_buckets.push(FailedFile { name, error: refusal.clone().into() });
        }
        self.republished.clear();

        let reason = &refusal.detail;
        first_refused.map(|name| {
            format!(
                "the cluster refuses the settings of `{name}`, because {reason} (--no-settings leaves \
                 them out)"
            )
        })
    }

    /// Returns a warning if one of the files that the restore will write (`stored`) would become
    /// public. That happens if its bucket had been made private in the saved cluster, but this
    /// cluster's configuration declares the bucket public.
    pub(super) fn exposure_of(&self, stored: &[&BackupEntry]) -> Option<String> {
        let mut buckets = stored.iter().filter_map(|entry| bucket_of(&entry.name));
        let name = buckets.find(|name| self.declared_public.contains(*name))?;
        Some(format!(
            "the bucket `{name}` had been made private, in whole or in part, but the servers' setting \
             `buckets` has made it public here: run `jangada bucket set {name} --private` first, or \
             add --replace"
        ))
    }

    /// Records in `effects` whether the saved rules would publish or delete `file`. Does nothing if
    /// the file's bucket does not get its saved rules.
    ///
    /// `expiry` is the current time, and what to do about files that have already expired. With
    /// `Expired::Keep`, this first disables the planned rules that would delete the file at once.
    fn record_effects(
        &mut self,
        file: &PlannedFile,
        expiry: (Timestamp, Expired),
        effects: &mut RuleEffects,
    ) {
        let (now, if_expired) = expiry;
        let Some(bucket) = bucket_of(&file.name) else { return };
        let Some(wanted) = self.wanted.get_mut(bucket) else { return };
        // A bucket that already has the wanted settings is not changed, so its rules stay enabled.
        if if_expired == Expired::Keep && self.present.get(bucket) != Some(wanted) {
            disable_due_rules(wanted, file, now);
        }
        effects.add(wanted, &file.name, &apply_rules(wanted, file, now), now);
    }
}

impl Client {
    /// Decides which buckets get their saved settings, and adds the others to the report.
    /// `is_origin` says whether this is the cluster that the backup was taken from.
    pub(super) async fn plan_buckets(
        &self,
        manifest: &Manifest,
        RestoreOptions { replace, expiry, .. }: RestoreOptions,
        is_origin: bool,
        report: &mut RestoreReport,
    ) -> Result<BucketPlan, Error> {
        let mut saved = manifest.buckets().clone();
        let mut plan = BucketPlan::default();
        // If the user wants to keep expired files, disable the saved rules that would delete them.
        if let Some((now, Expired::Keep)) = expiry {
            manifest.disable_due_rules_in(&mut saved, now);
        }

        // Without saved settings, the cluster's settings matter only if files go into a bucket, and
        // the restore either replaces settings or checks expiry rules. `sound_files` are the saved
        // files that are intact in the backup.
        let buckets_with_files: BTreeSet<_> =
            manifest.sound_files().filter_map(|file| Some(file.name.split_once('/')?.0)).collect();
        let needs_present_settings =
            !buckets_with_files.is_empty() && (replace || expiry.is_some());
        if saved.is_empty() && !needs_present_settings {
            return Ok(plan);
        }

        let configured = self.configured_buckets(Consistency::Linearizable).await?;
        plan.present =
            configured.into_iter().map(|bucket| (bucket.name, bucket.settings)).collect();
        plan.replace = replace;

        plan.find_declared_public(&saved);

        // Find the buckets that were made private in this cluster. Only `replace` may publish them
        // again. A deleted bucket has no settings that could hold a private mark, so the cluster
        // lists it among its revocations instead.
        let mut made_private = plan.take_private_marks();
        if manifest.has_public_bucket() {
            made_private.extend(self.revocations().await?.buckets);
        }

        plan.drop_saved_private_marks(&mut saved);
        if replace && manifest.has_all_settings() {
            // The backup has the settings of all buckets, so a bucket without an entry had none. If
            // the backup has files in such a bucket, the bucket must lose its present settings.
            for name in
                plan.present.keys().filter(|name| buckets_with_files.contains(name.as_str()))
            {
                saved.entry(name.clone()).or_default();
            }
        }

        // Plan the saved settings of each bucket, or report what prevents them.
        for (name, settings) in saved {
            let would_republish = settings.is_public() && made_private.contains(&name);
            if replace && would_republish {
                plan.republished.push(name.clone());
            }
            let obstacle = if replace {
                None
            } else if manifest.doubt.is_some() {
                Some("the manifest may be corrupted")
            } else if would_republish {
                Some(MADE_PRIVATE)
            } else {
                self.obstacle(&name, &plan.present(&name), &settings, is_origin).await?
            };
            match obstacle {
                None => {
                    plan.wanted.insert(name, settings);
                }
                Some(why) => {
                    let error = Error::Conflict(format!(
                        "{why}; use --replace to restore the saved settings anyway"
                    ));
                    report.unconfigured_buckets.push(FailedFile { name, error });
                }
            }
        }
        Ok(plan)
    }

    /// Returns the reason why the bucket `name` must not get its `saved` settings without
    /// `replace`, or `None` if it may. `is_origin` says whether this is the cluster that the backup
    /// was taken from.
    async fn obstacle(
        &self,
        name: &str,
        present: &BucketSettings,
        saved: &BucketSettings,
        is_origin: bool,
    ) -> Result<Option<&'static str>, Error> {
        // A missing quota is no conflict, because an interrupted restore leaves a bucket with all
        // its saved settings except the quota.
        if present == saved || *present == without_quota(saved) {
            return Ok(None);
        }
        if *present != BucketSettings::default() {
            return Ok(Some("the bucket now has other settings"));
        }
        let is_harmless = !saved.is_public() && saved.cors.is_empty() && saved.expiry.is_empty();
        if is_harmless {
            return Ok(None);
        }

        // The bucket has no settings now, and the saved ones could publish or delete files.
        match self.bucket_details(name).await {
            // The bucket was public in this very cluster, so somebody has removed that access
            // since.
            Ok(_) if is_origin && saved.is_public() => Ok(Some(MADE_PRIVATE)),
            Ok(Bucket { files: 1.., .. }) => Ok(Some(
                "the bucket already has files, and the saved settings could publish or delete them",
            )),
            Err(error) if !matches!(error.code(), "no_such_file" | "needs_upgrade") => Err(error),
            // The bucket is empty, it does not exist, or the server is too old to describe it.
            _ => Ok(None),
        }
    }

    /// Adds the effects of the saved rules to `effects`, which already has those of the current
    /// rules. This covers the `stored` files, which the restore will write, and all other files in
    /// buckets that get new settings.
    ///
    /// # Errors
    /// [`Error::InvalidRequest`] if the rules would delete files at once, unless that is allowed.
    pub(super) async fn check_rules(
        &self,
        plan: &mut BucketPlan,
        manifest: &Manifest,
        stored: &[&BackupEntry],
        expiry: (Timestamp, Expired),
        effects: &mut RuleEffects,
    ) -> Result<(), Error> {
        let changed = Vec::from_iter(plan.changed().map(str::to_owned));
        let stored = BTreeMap::from_iter(stored.iter().map(|entry| (entry.name.as_str(), *entry)));

        // New rules also apply to the files that a bucket already has.
        for bucket in &changed {
            let wanted = &plan.wanted[bucket];
            if !wanted.is_public() && wanted.expiry.is_empty() {
                continue;
            }
            let mut list = self.list(&format!("{bucket}/"), Consistency::Linearizable);
            while let Some(page) = list.next_page().await? {
                let untouched = page
                    .files
                    .iter()
                    .filter(|listed| !stored.contains_key(listed.file.name.as_str()));
                // `planned` extracts the properties that rules depend on. It skips locks.
                for file in untouched.filter_map(planned) {
                    plan.record_effects(&file, expiry, effects);
                }
            }
        }
        for entry in stored.into_values() {
            plan.record_effects(&manifest.planned(entry), expiry, effects);
        }

        // Refuse the restore if any file would expire at once, unless the user allows that.
        let (_, if_expired) = expiry;
        if if_expired == Expired::Delete {
            return Ok(());
        }
        let Some((bucket, bucket_effects)) = effects.0.iter().find(|(_, it)| it.expired.count > 0)
        else {
            return Ok(());
        };
        let (whose, remedy) = if changed.contains(bucket) {
            ("saved", "add `--expired keep` to restore those rules disabled")
        } else {
            ("present", "change the rules first with `jangada bucket set`")
        };
        Err(Error::InvalidRequest(format!(
            "nothing was restored, because the {whose} expiry rules of `{bucket}` would delete {} at \
             once: {remedy}, or add `--expired delete`",
            bucket_effects.expired
        )))
    }

    /// Gives buckets the interim settings that they need while files are restored.
    ///
    /// A refusal by the cluster is usually ignored, because `finish_buckets` will get the same
    /// refusal and report it. The exception is a bucket whose current rules must be removed first:
    /// those rules could publish or delete the restored files, so the refusal is returned as an
    /// error.
    ///
    /// # Errors
    /// If the cluster does not answer. No file may be stored before these settings have taken
    /// effect.
    pub(super) async fn prepare_buckets(&self, plan: &mut BucketPlan) -> Result<(), Error> {
        for name in Vec::from_iter(plan.wanted.keys().cloned()) {
            let interim = plan.interim(&name);
            match self.change_settings(&name, plan.present(&name), &interim).await {
                Ok(()) => {
                    plan.present.insert(name, interim);
                }
                Err(Error::Refused(_)) if !plan.must_lose_rules(&name) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Gives buckets their final settings, and adds each bucket to the report as configured or
    /// unconfigured.
    pub(super) async fn finish_buckets(&self, plan: BucketPlan, report: &mut RestoreReport) {
        for (name, wanted) in &plan.wanted {
            match self.change_settings(name, plan.present(name), wanted).await {
                Ok(()) => report.configured_buckets.push(name.clone()),
                // Failing to restore only the private mark is not worth a report. Planning normally
                // drops such a change, but an older server cannot announce its refusal in advance.
                Err(Error::Refused(_)) if has_only_private_mark(wanted.clone()) => {}
                Err(error) => {
                    report.unconfigured_buckets.push(FailedFile { name: name.clone(), error });
                }
            }
        }
        report.unconfigured_buckets.sort_by(|a, b| a.name.cmp(&b.name));
    }

    /// Replaces the `present` settings of a bucket with the `wanted` ones, if they differ.
    async fn change_settings(
        &self,
        name: &str,
        present: BucketSettings,
        wanted: &BucketSettings,
    ) -> Result<(), Error> {
        if present == *wanted {
            return Ok(());
        }
        let mut change = BucketChange::from(wanted.clone());
        // `s3_wording` keeps settings in the form in which S3 clients sent them. A change only
        // updates the entries that it names, so send an empty value to delete each entry that
        // `wanted` lacks.
        for subresource in present.s3_wording.into_keys() {
            change.s3_wording.entry(subresource).or_default();
        }
        // This call works whether or not the bucket exists.
        self.configure_new_bucket(name, &change).await
    }
}

/// Returns whether the settings record only that the bucket's public access was removed.
fn has_only_private_mark(mut settings: BucketSettings) -> bool {
    let had_private_mark = settings.take_private_mark();
    had_private_mark && settings == BucketSettings::default()
}

/// Returns `settings` with the quota 0, which means none. Invalid settings are returned unchanged.
fn without_quota(settings: &BucketSettings) -> BucketSettings {
    let mut change = BucketChange::default();
    change.quota = Some(0);
    settings.clone().changed(change).unwrap_or_else(|_| settings.clone())
}
