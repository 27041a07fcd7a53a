//! This part of the simulation's history checker models bucket settings.
//!
//! A `State` is the file store after one log entry, and a `Transition` is the change that an entry
//! has made. Every transition must respect the quotas and expiry rules of the buckets, whatever
//! caused it.

use jangada_files::{BucketSettings, ExpiryRule, FeatureLevel};

use super::{State, Transition};
use crate::violation::{Check, ensure};

impl State {
    /// Returns whether the state's feature level supports tags, ACLs and bucket settings.
    pub(crate) fn has_settings(&self) -> bool {
        self.level >= FeatureLevel::BUCKET_SETTINGS
    }

    /// Returns the settings of a bucket, or the defaults if it has none. The store also remembers
    /// how an S3 client phrased the settings. That is left out, so that only their meaning is
    /// compared.
    pub(crate) fn settings(&self, bucket: &str) -> BucketSettings {
        let mut settings = self.buckets.get(bucket).cloned().unwrap_or_default();
        settings.s3_wording.clear();
        settings
    }

    /// Returns whether `added` more bytes would exceed the quota of the bucket that contains
    /// `path`.
    pub(crate) fn exceeds_quota(&self, path: &str, added: u64) -> bool {
        let bucket = path.split('/').next().unwrap_or(path);
        let quota = self.buckets.get(bucket).map_or(0, |it| it.quota);
        quota > 0 && added > quota.saturating_sub(self.bytes_in(bucket))
    }

    /// Returns the total size of the files and the unfinished multipart uploads in a folder.
    pub(crate) fn bytes_in(&self, folder: &str) -> u64 {
        let prefix = format!("{folder}/");
        let uploads = self.uploads.values().map(|it| &it.upload);
        let parts = uploads.filter(|it| it.upload.name.starts_with(&prefix)).map(|it| it.bytes);
        self.files_in(&prefix).map(|(_, file)| file.size()).chain(parts).sum()
    }
}

impl Transition {
    /// Returns whether the transition has changed a bucket's settings exactly as `change` does, and
    /// has changed no file.
    pub(crate) fn configures(&self, bucket: &str, change: impl Fn(&mut BucketSettings)) -> bool {
        let mut expected = self.before.settings(bucket);
        change(&mut expected);
        self.names.is_empty()
            && self.before.buckets.get(bucket) != self.after.buckets.get(bucket)
            && self.after.settings(bucket) == expected
    }

    /// Checks that no bucket has grown beyond its quota, and that an expiry rule selects every file
    /// that has expired.
    pub(super) fn check_buckets(&self) -> Check {
        let Self { before, after, names } = self;
        for bucket in before.buckets.keys() {
            let added = after.bytes_in(bucket).saturating_sub(before.bytes_in(bucket));
            let fits = !before.exceeds_quota(bucket, added);
            ensure!(fits, "quota_holds", "`{bucket}` grows beyond its quota in {self}");
        }

        // If the entry applied the expiry rules, `names` are the files that it has deleted.
        let Some(now) = after.expired_by else { return Ok(()) };
        for name in names {
            let (bucket, key) = name.split_once('/').unwrap_or_default();
            let file = before.file(name).filter(|it| it.lock.is_none());
            // The simulated clients create only rules with a date, a prefix and at most one tag.
            let selects = |rule: &ExpiryRule| {
                let Some(file) = file else { return false };
                let has_date_passed = rule.date.is_some_and(|date| date <= now.seconds());
                has_date_passed
                    && key.starts_with(&rule.prefix)
                    && (rule.tags.is_empty() || file.attributes.tags() == rule.tags)
            };
            let is_due = before.settings(bucket).expiry.iter().any(selects);
            ensure!(is_due, "expires_by_a_rule", "no rule selects `{name}` in {self}");
        }
        Ok(())
    }
}
