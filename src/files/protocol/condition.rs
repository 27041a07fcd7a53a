//! The conditions that a command can depend on: a file passes a test, a bucket exists, or an access
//! key has a right. The store checks them in the same step in which it executes the command.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::access_keys::Access;
use super::level::FeatureLevel;
use super::timestamp::Timestamp;
#[cfg(doc)]
use crate::{MAX_CONDITIONS, Refusal};

/// What must hold for a [command](crate::Command::When) to be executed. New variants are only ever
/// added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    /// A file passes a test.
    File {
        /// Which file: a reference as in [`Command`](crate::Command).
        file: String,
        /// The test.
        test: Test,
    },
    /// A bucket exists; otherwise refused with [`Refusal::NoSuchBucket`].
    ///
    /// A bucket is a top folder, and exists while any name begins with its own and a `/`. The file
    /// whose name is only that is its *record*, which keeps it when it is empty. So do its
    /// [settings](crate::BucketSettings), if it has any.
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
    /// Its [entity tag](crate::FileDetails::etag) is one of these.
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
    /// It has this uuid and this revision. Unlike the entity tag, that changes with every change.
    /// This needs feature level 4.
    Version(Uuid, u64),
}

/// One of the files that a [command](crate::Command::DeleteEach) is to delete.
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

impl Test {
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::Version(..) => FeatureLevel::BUCKET_SETTINGS,
            _ => FeatureLevel::ATTRIBUTES,
        }
    }
}

impl Condition {
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::File { test, .. } => test.level(),
            _ => FeatureLevel::ATTRIBUTES,
        }
    }

    /// Returns the condition that the file with exactly this name passes a test.
    pub fn on(name: &str, test: Test) -> Self {
        Self::File { file: format!("/{name}"), test }
    }
}

impl Deletion {
    /// Returns an unconditional deletion of the file with this name.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), tests: Vec::new() }
    }
}
