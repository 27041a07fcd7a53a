//! The model is a simple reimplementation of the file store, against which tests compare the real
//! one. This part predicts the effects of bucket settings: which writes a quota refuses, what can
//! be read without an access key, and what expires.

use std::collections::BTreeSet;
use std::rc::Rc;

use jangada_files::{
    Answer, Bucket, BucketChange, BucketSettings, ExpiryRule, FolderSize, Query, Timestamp,
};
use uuid::Uuid;

use super::seen::{Seen, Verdict, require};
use super::state::{File, State, Upload};

/// The number of seconds in a day.
pub(crate) const DAY: i64 = 24 * 60 * 60;

impl State {
    /// Changes the settings of a bucket. Default settings are not stored.
    pub(super) fn configure(&mut self, name: &str, change: BucketChange) -> Verdict {
        let mut settings = Rc::unwrap_or_clone(self.buckets.remove(name).unwrap_or_default());
        settings.public_read = change.public_read.unwrap_or(settings.public_read);
        settings.public_list = change.public_list.unwrap_or(settings.public_list);
        settings.public_acls = change.public_acls.unwrap_or(settings.public_acls);
        settings.has_public_acl = change.has_public_acl.unwrap_or(settings.has_public_acl);
        settings.cors = change.cors.unwrap_or(settings.cors);
        settings.expiry = change.expiry.unwrap_or(settings.expiry);
        settings.quota = change.quota.unwrap_or(settings.quota);
        settings.tags = change.tags.unwrap_or(settings.tags);

        require(settings.expiry.iter().all(|rule| rule.days != Some(0)), "BadValue")?;
        if settings != BucketSettings::default() {
            self.buckets.insert(name.to_owned(), Rc::new(settings));
        }
        Ok(Seen::Plain(Answer::Done))
    }

    /// Describes a bucket. Its size includes its unfinished multipart uploads.
    pub(crate) fn bucket(&self, name: &str) -> Bucket {
        let FolderSize { files, bytes, .. } = self.folder_size(&format!("{name}/"), None);
        let uploads = self.uploads.values().filter(|upload| split(&upload.name).0 == name);

        let mut bucket = Bucket::default();
        bucket.name = name.to_owned();
        bucket.files = files;
        bucket.bytes = bytes + uploads.map(|upload| upload.bytes()).sum::<u64>();
        bucket.settings = self.buckets.get(name).map(|it| (**it).clone()).unwrap_or_default();
        bucket
    }

    /// Counts the files below a prefix, and their bytes. If `after` is given, also returns the
    /// sizes of the direct subfolders that sort after that name. Otherwise, no subfolders are
    /// listed.
    pub(super) fn folder_size(&self, prefix: &str, after: Option<&str>) -> FolderSize {
        let mut size = FolderSize::default();
        prefix.clone_into(&mut size.prefix);

        let mut folders = BTreeSet::new();
        for file in self.below(prefix) {
            let name = file.name.as_str();
            if let Some((folder, _)) = name[prefix.len()..].split_once('/') {
                folders.insert(format!("{prefix}{folder}/"));
            }
            // A name that ends with `/` only marks a folder, and does not count as a file.
            if !name.ends_with('/') {
                size.files += 1;
            }
            size.bytes += file.size();
        }

        folders.retain(|folder| after.is_some_and(|after| folder.as_str() > after));
        size.folders = folders.iter().map(|folder| self.folder_size(folder, None)).collect();
        size
    }

    /// Checks that the bucket that contains the file `name` stays within its quota if it gains
    /// `added` bytes and loses `freed` bytes. A quota of 0 means no limit.
    pub(super) fn check_quota(&self, name: &str, added: u64, freed: u64) -> Result<(), String> {
        let Bucket { bytes, settings, .. } = self.bucket(split(name).0);
        let fits = settings.quota == 0 || added <= freed || bytes + added - freed <= settings.quota;
        require(fits, "QuotaExceeded")
    }

    /// Returns whether a query in this bucket is allowed without an access key.
    ///
    /// There are two ways to make data public. The bucket's settings may list public prefixes. And
    /// if the setting `public_acls` is on, a public ACL on the bucket allows listing, and a public
    /// ACL on a file allows reading it.
    pub(super) fn is_public(&self, bucket: &str, query: &Query) -> bool {
        let Some(settings) = self.buckets.get(bucket) else { return false };
        let is_below = |name: &str, prefix: &str| name.starts_with(&format!("{bucket}/{prefix}"));
        let acls_apply = |name: &str| settings.public_acls && is_below(name, "");
        let may_list = |name: &str| {
            (acls_apply(name) && settings.has_public_acl)
                || settings.public_list.iter().any(|prefix| is_below(name, prefix))
        };
        let may_read = |name: &str| match self.files.get(name) {
            _ if settings.public_read.iter().any(|prefix| is_below(name, prefix)) => true,
            Some(file) => acls_apply(name) && file.attributes.has_public_acl(),
            // A client that may list a name may also learn that it is missing.
            None => may_list(name),
        };

        match query {
            Query::Browse(selection) => may_list(&selection.prefix),
            // A leading `/` marks `file` as an exact name, and not possibly a UUID.
            Query::Get { file, .. } => file.strip_prefix('/').is_some_and(may_read),
            Query::Layout { uuid } => {
                self.with_uuid(*uuid).is_some_and(|file| may_read(file.name.as_str()))
            }
            _ => false,
        }
    }

    /// Deletes expired files and multipart uploads, and returns how many. `due` lists the UUIDs of
    /// the candidates, each of which is deleted only if an expiry rule still selects it at `now`.
    pub(super) fn expire_by_rules(&mut self, now: Timestamp, due: &[Uuid]) -> u64 {
        let mut count = 0;
        for uuid in due {
            if let Some(file) = self.with_uuid(*uuid).filter(|file| self.is_due(file, now)).cloned()
            {
                count += u64::from(self.delete(file.name.as_str()).is_ok());
            }
            if let Some(Upload { name, began, .. }) = self.uploads.get(uuid).map(Rc::as_ref)
                && self.rules_for(name).any(|rule| have_passed(rule.upload_days, *began, now))
            {
                self.uploads.remove(uuid);
                count += 1;
            }
        }
        count
    }

    /// Returns whether an expiry rule selects this file for deletion at `now`.
    fn is_due(&self, file: &File, now: Timestamp) -> bool {
        let size = file.size();
        let tags = file.attributes.tags();
        self.rules_for(file.name.as_str()).any(|rule| {
            let is_old = rule.date.is_some_and(|date| date <= now.seconds())
                || have_passed(rule.days, file.attributes.modified, now);
            let is_large_enough = rule.larger_than.is_none_or(|minimum| size > minimum);
            let is_small_enough = size < rule.smaller_than.unwrap_or(u64::MAX);
            is_old
                && is_large_enough
                && is_small_enough
                && rule.tags.iter().all(|wanted| tags.iter().any(|tag| tag == wanted))
        })
    }

    /// Returns the enabled expiry rules that apply to a name. No rule applies to the file
    /// `BUCKET/`, which only records that the bucket exists.
    fn rules_for(&self, name: &str) -> impl Iterator<Item = &ExpiryRule> {
        let (bucket, key) = split(name);
        let rules = self.buckets.get(bucket).into_iter().flat_map(|settings| &settings.expiry);
        rules.filter(move |rule| !rule.disabled && !key.is_empty() && key.starts_with(&rule.prefix))
    }
}

/// Splits a name into its bucket and its key: `a/b/c` gives `("a", "b/c")`. A name without a `/`
/// has an empty bucket.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.split_once('/').unwrap_or(("", name))
}

/// Returns whether at least `days` whole calendar days lie between `since` and `now`. Returns
/// `false` if `days` or `since` is missing.
///
/// The day of `since` does not count. For example, if `since` is Monday noon, one day has passed
/// from the start of Wednesday (UTC).
fn have_passed(days: Option<u32>, since: Option<Timestamp>, now: Timestamp) -> bool {
    let (Some(days), Some(since)) = (days, since) else { return false };
    now.seconds() / DAY - since.seconds() / DAY > i64::from(days)
}
