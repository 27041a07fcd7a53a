//! Checks the preconditions of a command against the files, buckets and access keys. It also
//! executes two deletions that have preconditions of their own: deleting an empty bucket, and
//! deleting many files at once.

use uuid::Uuid;

use super::execute::{Entry, Files};
use crate::protocol::bucket::BucketSettings;
use crate::protocol::condition::{Condition, Deletion, Removal, Test};
use crate::protocol::limits::{MAX_CONDITIONS, MAX_DELETIONS, check_count};
use crate::protocol::name::truncated_name;
use crate::protocol::public_access::BucketSettingsExt;
use crate::protocol::recovery::Revocation;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::protocol::timestamp::Timestamp;
use crate::tables::file::File;

impl Test {
    /// Returns whether an existing file passes this test. Times are compared in whole seconds, and
    /// a file without a time passes both time tests.
    fn passes(&self, uuid: Uuid, file: &File) -> bool {
        let modified = file.attributes.modified.map(Timestamp::seconds);
        match self {
            Self::Exists => true,
            Self::Absent => false,
            Self::EtagIn(etags) => etags.contains(&file.etag(uuid)),
            Self::EtagNotIn(etags) => !etags.contains(&file.etag(uuid)),
            Self::ModifiedSince(time) => modified.is_none_or(|it| it > time.seconds()),
            Self::UnmodifiedSince(time) => modified.is_none_or(|it| it <= time.seconds()),
            Self::Size(size) => file.size() == *size,
            Self::Version(expected_uuid, expected_revision) => {
                uuid == *expected_uuid && file.revision() == *expected_revision
            }
        }
    }
}

impl Files {
    /// Checks the preconditions of a command.
    ///
    /// `is_done` says that the command repeats the completion of a multipart upload, which has
    /// already created its file. Conditions on files are then skipped. Otherwise a condition such
    /// as "the file is absent" would fail because of the command's own earlier effect.
    pub(crate) fn check_conditions(
        &self,
        conditions: &[Condition],
        is_done: bool,
    ) -> Result<(), Refusal> {
        check_count("conditions of a command", conditions.len(), MAX_CONDITIONS)?;
        conditions.iter().try_for_each(|condition| match condition {
            Condition::File { .. } if is_done => Ok(()),
            Condition::File { file, test } => self.check_test(file, test),
            Condition::Bucket { name } => self.check_bucket(name),
            Condition::Granted { key, bucket, access } => {
                self.access_keys.check(key, bucket, *access)
            }
        })
    }

    /// Checks that a file passes a test. `reference` is the file's name, its uuid, or a prefix of
    /// its uuid. A missing file passes only `Absent` and `EtagNotIn`.
    fn check_test(&self, reference: &str, test: &Test) -> Result<(), Refusal> {
        let (uuid, file) = match (self.catalogue.resolve(reference), test) {
            (Err(Refusal::NoSuchFile { .. }), Test::Absent | Test::EtagNotIn(_)) => return Ok(()),
            (found, _) => found?,
        };
        if test.passes(uuid, file) {
            return Ok(());
        }
        let found = file.size();
        let file = file.name.to_string();
        Err(match *test {
            Test::Size(expected) => Refusal::WrongSize { file, expected, found },
            _ => Refusal::ConditionFailed { file },
        })
    }

    /// Checks that a bucket exists, which means that it has files or settings.
    pub(crate) fn check_bucket(&self, name: &str) -> Result<(), Refusal> {
        if self.catalogue.has_prefix(&format!("{name}/")) || self.buckets.get(name).is_some() {
            return Ok(());
        }
        Err(Refusal::NoSuchBucket { bucket: truncated_name(name) })
    }

    /// Checks that a bucket exists and is empty. Returns the uuid of its *record*, the marker file
    /// `NAME/`, or `None` if the bucket exists only through its settings.
    pub(crate) fn record_of_empty_bucket(&self, name: &str) -> Result<Option<Uuid>, Refusal> {
        self.check_bucket(name)?;
        let prefix = format!("{name}/");
        // The record sorts first in the bucket, so any other file of the bucket directly follows
        // it.
        let next = self.catalogue.after(Some(&prefix)).next();
        let is_empty = next.is_none_or(|(_, file)| !file.name.as_str().starts_with(&prefix));
        if !is_empty {
            return Err(Refusal::BucketNotEmpty { bucket: truncated_name(name) });
        }
        Ok(self.catalogue.named(&prefix).map(|(uuid, _)| uuid))
    }

    /// Deletes an empty bucket, with its marker file, its settings and its open multipart uploads.
    pub(crate) fn delete_bucket(&mut self, entry: Entry<'_>, name: &str) -> Reply {
        if let Some(record) = self.record_of_empty_bucket(name)? {
            self.remove(entry.index, record)?;
        }

        self.remember_deletion(entry, name);

        // Drop the open uploads and the settings. Otherwise they would reappear in the next bucket
        // of this name, which may be somebody else's.
        self.multiparts.remove_below(&format!("{name}/"));
        self.buckets.set(name, BucketSettings::default());
        Ok(Answer::Done)
    }

    /// Records what must outlast the settings of a bucket when it is deleted. Otherwise a restore
    /// or the servers' configuration could grant access that a command has removed.
    fn remember_deletion(&mut self, entry: Entry<'_>, name: &str) {
        let Some(settings) = self.buckets.get(name) else { return };
        let deletion = Revocation::DeletedPublicBucket(name.to_owned());
        // The successor of a bucket that the configuration made public has no mark of its own.
        let is_declared = settings.was_declared_public() || self.revocations.contains(&deletion);
        let is_limited = !settings.lets_everybody_read("")
            && (settings.was_declared_public() || settings.is_public());

        if settings.was_made_private() {
            self.remember(entry, Revocation::PublicAccess(name.to_owned()));
        } else if is_declared && is_limited {
            self.remember(entry, Revocation::PublicSetting(name.to_owned()));
        }
        if is_declared {
            self.remember(entry, deletion);
        }
    }

    /// Returns the file that a deletion would remove now, or why there is none.
    pub(crate) fn file_to_delete(
        &self,
        Deletion { name, tests }: &Deletion,
    ) -> Result<Uuid, Removal> {
        let (uuid, file) = self.catalogue.named(name).ok_or(Removal::Missing)?;
        let passes = tests.iter().all(|test| test.passes(uuid, file));
        if passes { Ok(uuid) } else { Err(Removal::ConditionFailed) }
    }

    /// Deletes each file that exists and passes its tests, and reports the outcome for each. A file
    /// that is missing or fails a test does not stop the other deletions.
    pub(crate) fn delete_each(&mut self, entry: Entry<'_>, files: &[Deletion]) -> Reply {
        check_count("deletions in one command", files.len(), MAX_DELETIONS)?;
        for Deletion { tests, .. } in files {
            check_count("conditions of a deletion", tests.len(), MAX_CONDITIONS)?;
        }

        let delete = |deletion| match self.file_to_delete(deletion) {
            Ok(uuid) => self.remove(entry.index, uuid).map(|_| Removal::Deleted),
            Err(removal) => Ok(removal),
        };
        files.iter().map(delete).collect::<Result<_, _>>().map(Answer::Removals)
    }
}

#[cfg(test)]
mod tests;
