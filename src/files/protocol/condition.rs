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
    /// A bucket is a top-level folder. It exists while any file's name begins with the bucket's
    /// name and a `/`. The file whose name is exactly that prefix is the bucket's *record*, which
    /// keeps an empty bucket in existence. A bucket that has [settings](crate::BucketSettings) also
    /// exists.
    Bucket {
        /// Its name, without a `/`.
        name: String,
    },
    /// An access key has a right; otherwise refused with [`Refusal::NoSuchAccessKey`] or
    /// [`Refusal::NotGranted`]. The store checks this when it applies the command, so a revoked key
    /// fails at once, even through a server that has not yet learned of the revocation.
    Granted {
        /// The ID of the key.
        key: String,
        /// The bucket, which need not exist.
        bucket: String,
        /// The right that the key must have in that bucket.
        access: Access,
    },
}

/// A test of a file. If it fails, the command is refused with [`Refusal::ConditionFailed`], or with
/// [`Refusal::NoSuchFile`] if the file does not exist. New variants are only ever added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Test {
    /// The file exists.
    Exists,
    /// The file does not exist.
    Absent,
    /// The file's [entity tag](crate::FileDetails::etag) is one of these.
    EtagIn(Vec<String>),
    /// The file's entity tag is none of these, or the file does not exist.
    EtagNotIn(Vec<String>),
    /// The file was modified after this time, compared in whole seconds, or it has no modification
    /// time.
    ModifiedSince(Timestamp),
    /// The file was not modified after this time, compared in whole seconds, or it has no
    /// modification time.
    UnmodifiedSince(Timestamp),
    /// The file has this many bytes; otherwise refused with [`Refusal::WrongSize`]. This test makes
    /// an append happen at a given offset, and so at most once.
    Size(u64),
    /// The file has this uuid and this revision. Unlike the entity tag, the version differs after
    /// every change. This needs feature level 4.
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

/// The outcome of a [`Deletion`]. New variants are only ever added at the end.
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
    /// Returns the feature level that this test needs.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Self::Version(..) => FeatureLevel::BUCKET_SETTINGS,
            _ => FeatureLevel::ATTRIBUTES,
        }
    }
}

impl Condition {
    /// Returns the feature level that this condition needs.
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
