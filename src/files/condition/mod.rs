//! Conditions on the attributes of files and on buckets, and deletions that each have their own.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::access_keys::Access;
use super::execute::{Entry, Files};
use super::file::File;
use super::limits::{MAX_CONDITIONS, MAX_DELETIONS, check_count};
use super::name::truncated_name;
use super::refusal::Refusal;
use super::reply::{Answer, Reply};
use super::timestamp::Timestamp;

/// What must hold for a [command](super::Command::When) to be executed. New variants are only ever
/// added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    /// A file passes a test.
    File {
        /// Which file: a reference as in [`Command`](super::Command).
        file: String,
        /// The test.
        test: Test,
    },
    /// A bucket exists; otherwise refused with [`Refusal::NoSuchBucket`].
    ///
    /// A bucket is a top folder, and exists while any name begins with its own and a `/`. The file
    /// whose name is only that is its *record*, which keeps it when it is empty.
    Bucket {
        /// Its name, without a `/`.
        name: String,
    },
    /// An access key has a right; otherwise refused with [`Refusal::NoSuchAccessKey`] or
    /// [`Refusal::NotGranted`]. So a revoked key fails at once, through any server.
    Granted {
        /// The ID of the key.
        key: String,
        /// The bucket, which need not exist.
        bucket: String,
        /// What the key must be allowed there.
        access: Access,
    },
}

/// A test of a file. If it fails, the command is refused with [`Refusal::ConditionFailed`], or with
/// [`Refusal::NoSuchFile`] if there is none. New variants are only ever added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Test {
    /// It exists.
    Exists,
    /// It does not exist.
    Absent,
    /// Its [entity tag](super::FileDetails::etag) is one of these.
    EtagIn(Vec<String>),
    /// Its entity tag is none of these, or it does not exist.
    EtagNotIn(Vec<String>),
    /// It was changed in a later second, or has no time.
    ModifiedSince(Timestamp),
    /// It was not changed in a later second, or has no time.
    UnmodifiedSince(Timestamp),
    /// It has this many bytes; otherwise refused with [`Refusal::WrongSize`]. An append with this
    /// test is one at an offset, and cannot happen twice.
    Size(u64),
}

/// One of the files that a [command](super::Command::DeleteEach) is to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Deletion {
    /// Its exact name.
    pub name: String,
    /// The tests that it must pass, at most [`MAX_CONDITIONS`].
    pub tests: Vec<Test>,
}

/// What has become of a [`Deletion`]. New variants are only ever added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Removal {
    /// The file was deleted.
    Deleted,
    /// No file had the name.
    Missing,
    /// The file has failed a test, and is still there.
    ConditionFailed,
}

impl Condition {
    /// Returns the condition that the file with exactly this name passes a test.
    pub fn on(name: &str, test: Test) -> Self {
        Self::File { file: format!("/{name}"), test }
    }
}

impl Deletion {
    /// Returns one without tests.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), tests: Vec::new() }
    }
}

impl Test {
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
        }
    }
}

impl Files {
    /// Checks conditions; those on files not for a command that `is_done` already.
    pub(super) fn check_conditions(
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

    fn check_test(&self, reference: &str, test: &Test) -> Result<(), Refusal> {
        let (uuid, file) = match (self.catalogue.resolve(reference), test) {
            (Err(Refusal::NoSuchFile { .. }), Test::Absent | Test::EtagNotIn(_)) => return Ok(()),
            (found, _) => found?,
        };
        if test.passes(uuid, file) {
            return Ok(());
        }
        let (found, file) = (file.size(), file.name.to_string());
        Err(match *test {
            Test::Size(expected) => Refusal::WrongSize { file, expected, found },
            _ => Refusal::ConditionFailed { file },
        })
    }

    pub(super) fn check_bucket(&self, name: &str) -> Result<(), Refusal> {
        if self.catalogue.has_prefix(&format!("{name}/")) {
            return Ok(());
        }
        Err(Refusal::NoSuchBucket { bucket: truncated_name(name) })
    }

    pub(super) fn record_of_empty_bucket(&self, name: &str) -> Result<Uuid, Refusal> {
        self.check_bucket(name)?;
        let prefix = format!("{name}/");
        let next = self.catalogue.after(Some(&prefix)).next();
        let is_empty = next.is_none_or(|(_, file)| !file.name.as_str().starts_with(&prefix));
        let record = self.catalogue.named(&prefix).filter(|_| is_empty).map(|(uuid, _)| uuid);
        record.ok_or_else(|| Refusal::BucketNotEmpty { bucket: truncated_name(name) })
    }

    pub(super) fn delete_bucket(&mut self, entry: Entry<'_>, name: &str) -> Reply {
        self.remove(entry.index, self.record_of_empty_bucket(name)?)?;
        // They would reappear in the next bucket of this name, which may be somebody else's.
        self.multiparts.remove_below(&format!("{name}/"));
        Ok(Answer::Done)
    }

    /// Returns the file that a deletion would remove now, or why there is none.
    pub(super) fn deleted_by(&self, Deletion { name, tests }: &Deletion) -> Result<Uuid, Removal> {
        let (uuid, file) = self.catalogue.named(name).ok_or(Removal::Missing)?;
        let passes = tests.iter().all(|test| test.passes(uuid, file));
        passes.then_some(uuid).ok_or(Removal::ConditionFailed)
    }

    pub(super) fn delete_each(&mut self, entry: Entry<'_>, files: &[Deletion]) -> Reply {
        check_count("deletions in one command", files.len(), MAX_DELETIONS)?;
        for Deletion { tests, .. } in files {
            check_count("conditions of a deletion", tests.len(), MAX_CONDITIONS)?;
        }
        let delete = |deletion| match self.deleted_by(deletion) {
            Ok(uuid) => self.remove(entry.index, uuid).map(|_| Removal::Deleted),
            Err(removal) => Ok(removal),
        };
        files.iter().map(delete).collect::<Result<_, _>>().map(Answer::Removals)
    }
}

#[cfg(test)]
mod tests;
