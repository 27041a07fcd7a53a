//! Applies the expiry rules of buckets. A leader [sweeps](Sweep) through the buckets, and logs the
//! files and uploads that have expired. Every server checks each of them again when it applies the
//! entry, because the file or the rules may have changed in between.
//!
//! The leader's clock may have jumped forward, and files would then be deleted too early. A sweep
//! therefore reports the *lifetime* of each expired item to its caller: for a file, usually the
//! span from its last modification until it expires. The caller can check against the server's
//! earlier clock readings whether that much time has really passed, and postpone the deletion.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};

use easy_ext::ext;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use super::FileStore;
use super::execute::Files;
use crate::protocol::expiry::ExpiryRule;
use crate::protocol::limits::{MAX_DELETIONS, MULTIPART_LIFETIME};
use crate::protocol::name::FileName;
use crate::protocol::reply::Answer;
use crate::protocol::timestamp::Timestamp;
use crate::tables::bucket_sizes::bucket_of;
use crate::tables::file::File;
use crate::tables::multiparts::OpenMultipart;

/// The span from when the age of a file or an upload starts counting to when it expires.
type Lifetime = Range<Timestamp>;

/// A rule that deletes files at a fixed date does not depend on their age, so a lifetime under that
/// rule has no natural start. It is taken to start this many seconds before the date.
const LIFETIME_BEFORE_DATE: i64 = 7 * 24 * 60 * 60;

/// The cursor of a search for expired uploads and files. The search begins with the uploads.
#[derive(Debug)]
pub enum Sweep {
    /// The search continues with the multipart uploads after this ID, or from the start if `None`.
    Uploads(Option<Uuid>),
    /// The search continues with the files of a bucket, and then with the following buckets.
    Files {
        /// The bucket.
        bucket: String,
        /// The name after which to continue.
        after: String,
    },
}

/// The methods of [`FileStore`] that are for the other crates, and not for programs.
#[ext(FileStoreExpiryExt)]
pub impl FileStore {
    /// Returns a checksum of the settings of all buckets, if any has an expiry rule.
    fn rules_checksum(&self) -> Option<u64> {
        self.files.buckets.has_expiry_rules().then(|| self.files.buckets.checksum())
    }

    /// Returns the buckets that have an expiry rule.
    fn buckets_with_rules(&self) -> BTreeSet<String> {
        let buckets = self.files.buckets.from(Bound::Unbounded);
        let with_rules = buckets.filter(|(_, settings)| !settings.expiry.is_empty());
        with_rules.map(|(name, _)| name.clone()).collect()
    }

    /// Takes one short step of a sweep. Returns the files or uploads that have expired at `now`,
    /// few enough for one log entry, and the cursor for the next step, if any.
    ///
    /// `confirms` is called for each expired file or upload, with the item's lifetime under each
    /// rule that would delete the item. If it returns `false`, the item is left out.
    fn sweep(
        &self,
        sweep: Sweep,
        now: Timestamp,
        confirms: &mut dyn FnMut(&[Lifetime]) -> bool,
    ) -> (Vec<Uuid>, Option<Sweep>) {
        let files = &self.files;
        let mut is_due = |ended: Vec<Lifetime>| !ended.is_empty() && confirms(&ended);

        // Look at one page of uploads or files. If the page is full, `next_page` is the cursor
        // after its last item. Otherwise the sweep continues with the buckets after `bucket`. For
        // the uploads, that is the empty name, so that all buckets follow.
        let (due, next_page, bucket) = match sweep {
            Sweep::Uploads(after) => {
                let uploads = files.multiparts.iter().filter(|(id, _)| Some(*id) > after);
                let page: Vec<_> = uploads.take(MAX_DELETIONS).collect();
                let last_of_full_page = page.get(MAX_DELETIONS - 1);
                let next_page = last_of_full_page.map(|(id, _)| Sweep::Uploads(Some(*id)));
                let due = page
                    .iter()
                    .filter(|(_, upload)| is_due(files.ended_lifetimes_of_upload(upload, now)));
                (due.map(|(id, _)| *id).collect(), next_page, String::new())
            }
            Sweep::Files { bucket, after } => {
                let following = files.catalogue.after(Some(&after)).take(MAX_DELETIONS);
                let page: Vec<_> = following
                    .take_while(|(_, file)| bucket_of(&file.name) == Some(&bucket))
                    .collect();
                let last_of_full_page = page.get(MAX_DELETIONS - 1);
                let next_page = last_of_full_page.map(|(_, file)| Sweep::Files {
                    bucket: bucket.clone(),
                    after: file.name.to_string(),
                });
                let due = page
                    .iter()
                    .filter(|(uuid, file)| is_due(files.ended_lifetimes_of_file(*uuid, file, now)));
                (due.map(|(uuid, _)| *uuid).collect(), next_page, bucket)
            }
        };

        // After a page that is not full, move on to the next bucket in which files can expire.
        (due, next_page.or_else(|| files.sweep_after(&bucket)))
    }

    /// Returns, for each multipart upload, the span from its latest activity until it counts as
    /// abandoned, `MULTIPART_LIFETIME` later.
    fn idle_lifetimes(&self) -> impl Iterator<Item = Lifetime> {
        let seconds = MULTIPART_LIFETIME.as_secs().cast_signed();
        let starts = self.files.multiparts.iter().filter_map(|(_, upload)| upload.touched);
        starts.map(move |start| start..Timestamp::from_seconds(start.seconds() + seconds))
    }

    /// Returns the time that the leader logged with the most recent change to a file, if that
    /// change came after the entry at `index`. Visits every file.
    ///
    /// A server detects jumps of its clock with a history of clock readings, which a crash may have
    /// lost. A starting server therefore adds this time to that history. `index` says how much of
    /// the log the history already covers, and is 0 if it covers none.
    ///
    /// If no file has such a time and `index` is 0, returns the time of the latest activity of a
    /// multipart upload instead.
    fn last_logged_time_after(&self, index: u64) -> Option<Timestamp> {
        let files = self.files.catalogue.iter();
        // Pair the log index of each file's last change with the time of that change.
        let stamps = files.filter_map(|(_, file)| Some((file.index(), file.stamp.as_ref()?.time)));
        match stamps.max() {
            Some((last_change, time)) => (last_change > index).then_some(time),
            None if index == 0 => self.idle_lifetimes().map(|it| it.start).max(),
            None => None,
        }
    }
}

impl Files {
    /// Deletes each file or multipart upload in `due` that has really expired at `now`. `due` does
    /// not say which of the two a uuid is, so both tables are searched.
    pub(crate) fn expire_by_rules(&mut self, index: u64, now: Timestamp, due: &[Uuid]) -> Answer {
        let mut deleted = 0;
        for &uuid in due {
            if is_on(Bug::ExpiryNotTestedAgain) {
                deleted += u64::from(self.remove(index, uuid).is_ok());
            }
            if self.catalogue.get(uuid).is_some_and(|file| self.is_file_due(uuid, file, now)) {
                deleted += u64::from(self.remove(index, uuid).is_ok());
            }
            if self.multiparts.with_id(uuid).is_some_and(|upload| self.is_upload_due(upload, now)) {
                deleted += u64::from(self.multiparts.discard(uuid));
            }
        }
        Answer::Expired { files: deleted }
    }

    /// Returns a cursor at the start of the first bucket after `bucket` in which files can expire.
    fn sweep_after(&self, bucket: &str) -> Option<Sweep> {
        let deletes_files =
            |rule: &ExpiryRule| !rule.disabled && (rule.days.is_some() || rule.date.is_some());
        let mut following = self.buckets.from(Bound::Excluded(bucket));
        let (next, _) =
            following.find(|(_, settings)| settings.expiry.iter().any(deletes_files))?;
        Some(Sweep::Files { bucket: next.clone(), after: format!("{next}/") })
    }

    fn is_file_due(&self, uuid: Uuid, file: &File, now: Timestamp) -> bool {
        !self.ended_lifetimes_of_file(uuid, file, now).is_empty()
    }

    fn is_upload_due(&self, upload: &OpenMultipart, now: Timestamp) -> bool {
        !self.ended_lifetimes_of_upload(upload, now).is_empty()
    }

    /// Returns one lifetime for each rule under which the file has expired at `now`. The result is
    /// empty if the file has not expired.
    fn ended_lifetimes_of_file(&self, uuid: Uuid, file: &File, now: Timestamp) -> Vec<Lifetime> {
        // Decoding the tags is expensive, so it waits until a rule matches in every other respect.
        // `expiry_if_tagged` checks those other respects, and `selects_tags` checks the tags.
        let tags = LazyCell::new(|| file.attributes.unpack().tags());
        let modified = file.attributes.modified;
        let ended_lifetime = |rule: &ExpiryRule| {
            let end = rule.expiry_if_tagged(file.name.as_str(), file.size(), modified)?;
            let start = match rule.date {
                Some(date) => Timestamp::from_seconds(date.saturating_sub(LIFETIME_BEFORE_DATE)),
                None => modified?,
            };
            // Expiry rules never delete a lock.
            let has_ended =
                end <= now && rule.selects_tags(&tags) && self.locks.of_file(uuid).is_none();
            has_ended.then_some(start..end)
        };
        self.rules_for(&file.name).iter().filter_map(ended_lifetime).collect()
    }

    /// Returns one lifetime for each rule under which the upload has expired at `now`. The result
    /// is empty if the upload has not expired.
    fn ended_lifetimes_of_upload(&self, upload: &OpenMultipart, now: Timestamp) -> Vec<Lifetime> {
        let ended_lifetime = |rule: &ExpiryRule| {
            let end = rule.expiry_of_upload(upload.name.as_str(), upload.began)?;
            (end <= now).then_some(upload.began?..end)
        };
        self.rules_for(&upload.name).iter().filter_map(ended_lifetime).collect()
    }

    /// Returns the expiry rules of the bucket that `name` is in.
    fn rules_for(&self, name: &FileName) -> &[ExpiryRule] {
        let Some(bucket) = bucket_of(name) else { return &[] };
        let Some(settings) = self.buckets.get(bucket) else { return &[] };
        &settings.expiry
    }
}
