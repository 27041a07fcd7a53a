//! Plans and restores the settings of buckets. These need care, because they can make files public
//! or delete them.
//!
//! A bucket without settings may never have had any, or may have been made private. So without
//! `replace`, settings that publish or delete go only to a bucket that has neither settings nor
//! files. Such a bucket gets its settings before its files, so that an interrupted restore leaves
//! no bucket in an ambiguous state. Only the quota comes last, because the saved bucket may have
//! been above it.
//!
//! With `replace`, the restore first removes the settings that a bucket must not keep, then
//! restores the files, and then applies the saved settings.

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
    /// The settings that buckets have. The plan keeps them current while it is carried out.
    present: BTreeMap<String, BucketSettings>,
    /// The settings that buckets are to have in the end, including those that have them already.
    wanted: BTreeMap<String, BucketSettings>,
    /// The buckets whose public access a command had limited, but that the setting `buckets` has made public.
    declared_public: BTreeSet<String>,
    /// The buckets in which `replace` undoes a command that has made them private.
    pub(super) republished: Vec<String>,
    replace: bool,
}

impl BucketPlan {
    fn present(&self, bucket: &str) -> BucketSettings {
        self.present.get(bucket).cloned().unwrap_or_default()
    }

    /// Returns the buckets whose settings are to change.
    pub(super) fn changed(&self) -> impl Iterator<Item = &str> {
        let changed = self.wanted.iter().filter(|(name, it)| self.present(name) != **it);
        changed.map(|(name, _)| name.as_str())
    }

    /// Returns the settings that a bucket is to have while its files are stored.
    fn interim(&self, bucket: &str) -> BucketSettings {
        let mut settings = self.present(bucket);
        let wanted = &self.wanted[bucket];
        if !self.replace && settings == *wanted {
            return settings;
        } else if !self.replace {
            return without_quota(wanted);
        }
        settings.public_read.retain(|prefix| wanted.lets_everybody_read(prefix));
        settings.public_list.retain(|prefix| wanted.lets_everybody_list(prefix));
        settings.public_acls &= wanted.public_acls;
        settings.has_public_acl &= wanted.has_public_acl;
        settings.expiry.retain(|rule| wanted.expiry.contains(rule));
        without_quota(&settings)
    }

    pub(super) fn before_and_after(&self, bucket: &str) -> [BucketSettings; 2] {
        [self.present(bucket), self.wanted[bucket].clone()]
    }

    /// Returns the quotas that the restore changes before it stores the files.
    pub(super) fn interim_quotas(&self) -> BTreeMap<String, u64> {
        self.wanted.keys().map(|name| (name.clone(), self.interim(name).quota)).collect()
    }

    /// Whether a bucket is going to have the saved rules, so that its present ones do not count.
    pub(super) fn decides_rules_of(&self, bucket: &str) -> bool {
        self.wanted.contains_key(bucket)
    }

    /// Whether a bucket must lose public access or expiry rules before it gets any file.
    fn must_lose_rules(&self, bucket: &str) -> bool {
        self.replace && self.interim(bucket) != without_quota(&self.present(bucket))
    }

    /// Fails if the plan relies on the removal of rules. The caller knows that it may not remove any.
    pub(super) fn require_no_loss_of_rules(&self) -> Result<(), Error> {
        let Some(name) = self.changed().find(|it| self.must_lose_rules(it)) else { return Ok(()) };
        Err(Error::Conflict(format!(
            "nothing was restored, because the current rules of the bucket `{name}` could publish or \
             delete the files: use a token with the role `admin`, or add --no-settings"
        )))
    }

    /// Gives up all changes of settings, because the cluster would refuse them. Returns the obstacle,
    /// if the backup has settings to restore.
    pub(super) fn leave_unchanged(
        &mut self,
        refusal: &PlannedRefusal,
        report: &mut RestoreReport,
    ) -> Option<String> {
        let mut first = None;
        for name in Vec::from_iter(self.changed().map(str::to_owned)) {
            // The mark alone must not make a restore need the role `admin`, or a feature level.
            if self.wanted.remove(&name).is_some_and(is_only_marked) {
                continue;
            }
            first.get_or_insert_with(|| name.clone());
            report.unconfigured_buckets.push(FailedFile { name, error: refusal.clone().into() });
        }
        self.republished.clear();

        let reason = &refusal.detail;
        first.map(|name| {
            format!(
                "the cluster refuses the settings of `{name}`, because {reason} (--no-settings leaves \
                 them out)"
            )
        })
    }

    /// Returns the obstacle if a bucket that was made private would get these files while it is public.
    pub(super) fn exposure_of(&self, stored: &[&BackupEntry]) -> Option<String> {
        let mut buckets = stored.iter().filter_map(|entry| bucket_of(&entry.name));
        let name = buckets.find(|name| self.declared_public.contains(*name))?;
        Some(format!(
            "the bucket `{name}` had been made private, in whole or in part, but the servers' setting \
             `buckets` has made it public here: run `jangada bucket set {name} --private` first, or \
             add --replace"
        ))
    }

    /// Adds a file to the effects, if its bucket is going to have the saved rules.
    fn examine(&mut self, file: &PlannedFile, expiry: (Timestamp, Expired), to: &mut RuleEffects) {
        let (now, expired) = expiry;
        let Some(bucket) = bucket_of(&file.name) else { return };
        let Some(wanted) = self.wanted.get_mut(bucket) else { return };
        if expired == Expired::Keep && self.present.get(bucket) != Some(wanted) {
            disable_due_rules(wanted, file, now);
        }
        to.add(wanted, &file.name, &apply_rules(wanted, file, now), now);
    }
}

impl Client {
    /// Decides which buckets get their saved settings, and adds the others to the report.
    pub(super) async fn plan_buckets(
        &self,
        manifest: &Manifest,
        RestoreOptions { replace, expiry, .. }: RestoreOptions,
        is_origin: bool,
        report: &mut RestoreReport,
    ) -> Result<BucketPlan, Error> {
        let mut saved = manifest.buckets().clone();
        let mut plan = BucketPlan::default();
        if let Some((now, Expired::Keep)) = expiry {
            manifest.disable_due_rules_in(&mut saved, now);
        }

        // Stop here if the settings that the cluster has cannot matter.
        let with_files: BTreeSet<_> =
            manifest.sound_files().filter_map(|file| Some(file.name.split_once('/')?.0)).collect();
        if saved.is_empty() && (with_files.is_empty() || !replace && expiry.is_none()) {
            return Ok(plan);
        }

        // Find the buckets whose public access was limited in the backup, but that the setting
        // `buckets` has made public in this cluster.
        let configured = self.configured_buckets(Consistency::Linearizable).await?;
        plan.present = configured.into_iter().map(|it| (it.name, it.settings)).collect();
        plan.replace = replace;
        for (name, present) in &plan.present {
            let was_limited = saved.get(name).is_some_and(|saved| {
                (saved.was_made_private() || saved.was_declared_public())
                    && present.grants_more_than(saved)
            });
            if was_limited && present.was_declared_public() && !replace {
                plan.declared_public.insert(name.clone());
            }
        }

        // Find the buckets that were made private. Only `replace` may publish them again.
        let mut made_private: BTreeSet<_> = (plan.present.iter_mut())
            .filter_map(|(name, it)| it.take_private_mark().then(|| name.clone()))
            .collect();
        if manifest.has_public_bucket() {
            made_private.extend(self.revocations().await?.buckets);
        }

        // The private mark is restored only into a bucket without settings, so it never causes a
        // conflict.
        saved.retain(|name, it| {
            let loses_mark = plan.present.contains_key(name) && it.take_private_mark();
            !loses_mark || replace || *it != BucketSettings::default()
        });
        if replace && manifest.has_all_settings() {
            // A bucket that had files and no settings in the backup must lose its present settings.
            for name in plan.present.keys().filter(|it| with_files.contains(it.as_str())) {
                saved.entry(name.clone()).or_default();
            }
        }

        // Plan the saved settings of each bucket, or report what prevents them.
        for (name, settings) in saved {
            if replace && settings.is_public() && made_private.contains(&name) {
                plan.republished.push(name.clone());
            }
            let obstacle = match &manifest.doubt {
                _ if replace => None,
                Some(_) => Some("the manifest may be corrupted"),
                None if settings.is_public() && made_private.contains(&name) => Some(MADE_PRIVATE),
                None => self.obstacle(&name, &plan.present(&name), &settings, is_origin).await?,
            };
            match obstacle {
                None => drop(plan.wanted.insert(name, settings)),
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

    /// Says why a bucket must not get its saved settings without `replace`, if it must not.
    async fn obstacle(
        &self,
        name: &str,
        present: &BucketSettings,
        saved: &BucketSettings,
        is_origin: bool,
    ) -> Result<Option<&'static str>, Error> {
        // An interrupted restore leaves a bucket with all its settings but the quota.
        if present == saved || *present == without_quota(saved) {
            return Ok(None);
        } else if *present != BucketSettings::default() {
            return Ok(Some("the bucket now has other settings"));
        } else if !saved.is_public() && saved.cors.is_empty() && saved.expiry.is_empty() {
            return Ok(None);
        }
        match self.bucket_details(name).await {
            Ok(_) if is_origin && saved.is_public() => Ok(Some(MADE_PRIVATE)),
            Ok(Bucket { files: 1.., .. }) => Ok(Some(
                "the bucket already has files, and the saved settings could publish or delete them",
            )),
            Err(error) if !matches!(error.code(), "no_such_file" | "needs_upgrade") => Err(error),
            _ => Ok(None),
        }
    }

    /// Adds the effects of the saved rules to `effects`, which has those of the present rules. They
    /// cover the files that are to be `stored`, and all other files in buckets that get new
    /// settings.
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
        let stored = BTreeMap::from_iter(stored.iter().map(|it| (it.name.as_str(), *it)));

        // New rules also apply to the files that a bucket already has.
        for bucket in &changed {
            let wanted = &plan.wanted[bucket];
            if !wanted.is_public() && wanted.expiry.is_empty() {
                continue;
            }
            let mut list = self.list(&format!("{bucket}/"), Consistency::Linearizable);
            while let Some(page) = list.next_page().await? {
                let others =
                    page.files.iter().filter(|it| !stored.contains_key(it.file.name.as_str()));
                for file in others.filter_map(planned) {
                    plan.examine(&file, expiry, effects);
                }
            }
        }
        for entry in stored.into_values() {
            plan.examine(&manifest.planned(entry), expiry, effects);
        }

        // Refuse the restore if any file would expire at once, unless the user allows that.
        let deleting = effects.0.iter().find(|(_, it)| it.expired.count > 0);
        let Some((bucket, it)) = deleting.filter(|_| expiry.1 != Expired::Delete) else {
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
            it.expired
        )))
    }

    /// Gives buckets the settings that they need while files are stored. A harmless refusal is met
    /// again after the files, and is reported then.
    ///
    /// # Errors
    /// If the cluster does not answer. No file may be stored before these settings are in force.
    pub(super) async fn prepare_buckets(&self, plan: &mut BucketPlan) -> Result<(), Error> {
        for name in Vec::from_iter(plan.wanted.keys().cloned()) {
            let interim = plan.interim(&name);
            match self.change_settings(&name, plan.present(&name), &interim).await {
                Ok(()) => drop(plan.present.insert(name, interim)),
                Err(Error::Refused(_)) if !plan.must_lose_rules(&name) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Gives buckets their final settings, and reports what has become of each.
    pub(super) async fn finish_buckets(&self, plan: BucketPlan, report: &mut RestoreReport) {
        for (name, wanted) in &plan.wanted {
            match self.change_settings(name, plan.present(name), wanted).await {
                Ok(()) => report.configured_buckets.push(name.clone()),
                // A server that is too old to judge a plan may refuse the mark only now.
                Err(Error::Refused(_)) if is_only_marked(wanted.clone()) => {}
                Err(error) => {
                    report.unconfigured_buckets.push(FailedFile { name: name.clone(), error });
                }
            }
        }
        report.unconfigured_buckets.sort_by(|one, other| one.name.cmp(&other.name));
    }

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
        for subresource in present.s3_wording.into_keys() {
            change.s3_wording.entry(subresource).or_default();
        }
        self.configure_new_bucket(name, &change).await
    }
}

fn is_only_marked(mut settings: BucketSettings) -> bool {
    settings.take_private_mark() && settings == BucketSettings::default()
}

fn without_quota(settings: &BucketSettings) -> BucketSettings {
    let mut change = BucketChange::default();
    change.quota = Some(0);
    settings.clone().changed(change).unwrap_or_else(|_| settings.clone())
}
