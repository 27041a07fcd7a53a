//! Plans and restores the settings of buckets. These need care, because they can make files public
//! or delete them.
//!
//! A bucket without settings may never have had any, or may have been made private. So without
//! `replace`, settings that publish or delete files are restored only into a bucket that has
//! neither settings nor files. Such a bucket gets its settings before its files, so that an
//! interrupted restore leaves no bucket in an ambiguous state. Only the quota comes last, because
//! the saved bucket may have exceeded it.
//!
//! With `replace`, the restore first removes the settings that a bucket must not keep, then
//! restores the files, and then applies the saved settings.
//!
//! A bucket's *rules* are its public access and its expiry rules. Its *private mark* is a record in
//! its settings that its public access was removed. A bucket is *declared public* if the servers'
//! setting `buckets` has made it public.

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
    /// The buckets whose public access was limited in the backup, but that are declared public
    /// here.
    declared_public: BTreeSet<String>,
    /// The buckets that were made private, and that `replace` makes public again.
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
        settings.public_acls &= wanted.public_acls;
        settings.has_public_acl &= wanted.has_public_acl;
        settings.expiry.retain(|rule| wanted.expiry.contains(rule));
        without_quota(&settings)
    }

    pub(super) fn before_and_after(&self, bucket: &str) -> [BucketSettings; 2] {
        [self.present(bucket), self.wanted[bucket].clone()]
    }

    /// Returns the quota of each bucket while the files are being restored; 0 means none.
    pub(super) fn interim_quotas(&self) -> BTreeMap<String, u64> {
        self.wanted.keys().map(|name| (name.clone(), self.interim(name).quota)).collect()
    }

    /// Whether the restore gives `bucket` its saved rules, so that its current rules do not matter.
    pub(super) fn decides_rules_of(&self, bucket: &str) -> bool {
        self.wanted.contains_key(bucket)
    }

    /// Whether a bucket must lose public access or expiry rules before it gets any file.
    fn must_lose_rules(&self, bucket: &str) -> bool {
        self.replace && self.interim(bucket) != without_quota(&self.present(bucket))
    }

    /// Fails if the plan relies on removing a bucket's rules. Call it when the client is not
    /// allowed to change bucket settings.
    pub(super) fn require_no_loss_of_rules(&self) -> Result<(), Error> {
        let Some(name) = self.changed().find(|it| self.must_lose_rules(it)) else { return Ok(()) };
        Err(Error::Conflict(format!(
            "nothing was restored, because the current rules of the bucket `{name}` could publish or \
             delete the files: use a token with the role `admin`, or add --no-settings"
        )))
    }

    /// Drops all changes of settings from the plan, because the cluster would refuse them, and adds
    /// those buckets to the report. Returns a message about that, if the backup has settings to
    /// restore.
    pub(super) fn leave_unchanged(
        &mut self,
        refusal: &PlannedRefusal,
        report: &mut RestoreReport,
    ) -> Option<String> {
        let mut first = None;
        for name in Vec::from_iter(self.changed().map(str::to_owned)) {
            // A private mark alone is not worth making a restore need the role `admin` or a higher
            // feature level, so it is dropped silently.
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

    /// Returns a warning if one of the `stored` files would become public, because its bucket was
    /// made private in the backup, but is declared public here.
    pub(super) fn exposure_of(&self, stored: &[&BackupEntry]) -> Option<String> {
        let mut buckets = stored.iter().filter_map(|entry| bucket_of(&entry.name));
        let name = buckets.find(|name| self.declared_public.contains(*name))?;
        Some(format!(
            "the bucket `{name}` had been made private, in whole or in part, but the servers' setting \
             `buckets` has made it public here: run `jangada bucket set {name} --private` first, or \
             add --replace"
        ))
    }

    /// Adds to `to` what the saved rules do to `file`, if its bucket gets those rules. With
    /// `Expired::Keep`, this first disables the planned rules that would delete the file at once.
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
        if let Some((now, Expired::Keep)) = expiry {
            manifest.disable_due_rules_in(&mut saved, now);
        }

        // Without saved settings, the cluster's settings matter only if files go into a bucket, and
        // the restore either replaces settings or checks expiry rules.
        let with_files: BTreeSet<_> =
            manifest.sound_files().filter_map(|file| Some(file.name.split_once('/')?.0)).collect();
        let looks_at_settings = replace || expiry.is_some();
        if saved.is_empty() && (with_files.is_empty() || !looks_at_settings) {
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
        let mut made_private = BTreeSet::new();
        for (name, settings) in &mut plan.present {
            if settings.take_private_mark() {
                made_private.insert(name.clone());
            }
        }
        if manifest.has_public_bucket() {
            made_private.extend(self.revocations().await?.buckets);
        }

        // The private mark is restored only into a bucket without settings, so it never causes a
        // conflict. If nothing but the mark was saved, only `replace` still configures the bucket.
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
    /// `replace`, or `None` if it may.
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

        // The bucket has no settings now, and the saved ones could publish or delete files.
        match self.bucket_details(name).await {
            Ok(_) if is_origin && saved.is_public() => Ok(Some(MADE_PRIVATE)),
            Ok(Bucket { files: 1.., .. }) => Ok(Some(
                "the bucket already has files, and the saved settings could publish or delete them",
            )),
            Err(error) if !matches!(error.code(), "no_such_file" | "needs_upgrade") => Err(error),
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
        let (_, if_expired) = expiry;
        if if_expired == Expired::Delete {
            return Ok(());
        }
        let Some((bucket, deleting)) = effects.0.iter().find(|(_, it)| it.expired.count > 0) else {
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
            deleting.expired
        )))
    }

    /// Gives buckets the settings that they need while files are restored. A refusal is ignored
    /// unless the bucket must lose rules first: `finish_buckets` will get the same refusal, and
    /// report it.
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

    /// Gives buckets their final settings, and reports what has become of each.
    pub(super) async fn finish_buckets(&self, plan: BucketPlan, report: &mut RestoreReport) {
        for (name, wanted) in &plan.wanted {
            match self.change_settings(name, plan.present(name), wanted).await {
                Ok(()) => report.configured_buckets.push(name.clone()),
                // An older server cannot predict its refusals, so it may refuse the private mark
                // only now.
                Err(Error::Refused(_)) if is_only_marked(wanted.clone()) => {}
                Err(error) => {
                    report.unconfigured_buckets.push(FailedFile { name: name.clone(), error });
                }
            }
        }
        report.unconfigured_buckets.sort_by(|one, other| one.name.cmp(&other.name));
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
        // An empty wording removes one that the bucket has, but that the wanted settings lack.
        for subresource in present.s3_wording.into_keys() {
            change.s3_wording.entry(subresource).or_default();
        }
        self.configure_new_bucket(name, &change).await
    }
}

/// Whether the settings consist of nothing but the private mark.
fn is_only_marked(mut settings: BucketSettings) -> bool {
    settings.take_private_mark() && settings == BucketSettings::default()
}

fn without_quota(settings: &BucketSettings) -> BucketSettings {
    let mut change = BucketChange::default();
    change.quota = Some(0);
    settings.clone().changed(change).unwrap_or_else(|_| settings.clone())
}
