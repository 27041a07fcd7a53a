//! The JSON types for a dry run of writes, such as those of an upload or a restore.
//!
//! The client describes the files that it intends to write in a `PlanRequest`. The server answers
//! with a `Plan`. That lists the limits that the writes would exceed, and has a `Verdict` for each
//! file: whether the write would be refused, and whether the file would be public or would expire.
//!
//! The client cannot work this out itself, because its token may not be allowed to read the rules
//! of the buckets or the usage of the store.

use std::collections::BTreeMap;

use jangada_files::{Attributes, BucketSettings, Tags, Timestamp};
use serde::{Deserialize, Serialize};

use super::NewLimits;

/// The path to which a [`PlanRequest`] is sent.
pub const PLAN: &str = "/v1/plan";
/// The size limit of a [`PlanRequest`], in bytes of JSON.
pub const MAX_PLAN_BYTES: usize = 1 << 20;

/// The writes that a server is to judge. It changes nothing.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PlanRequest {
    /// The files that are to be written.
    pub files: Vec<PlannedFile>,
    /// Whether these files are refused if they exceed the present limit of a file's size, or if the
    /// feature level cannot store their times. A restore sets limits first, and can leave times
    /// out.
    pub is_upload: bool,
    /// A file that was written, or a folder with its `/`. The plan has the rules of its bucket.
    pub stored: Option<String>,
    /// How much all writes together add to the store.
    pub growth: Option<Growth>,
}

/// What the rules of a bucket look at in a file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PlannedFile {
    /// Its whole name.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// Its modification time, in nanoseconds of Unix time. By default, that is the present.
    pub modified_ns: Option<i64>,
    /// Its tags.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub tags: Tags,
    /// Whether it has the ACL `public-read`.
    pub has_public_acl: bool,
}

/// How much some writes add to the store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Growth {
    /// The number of new files.
    pub files: u64,
    /// The size of the largest file that is written, in bytes.
    pub largest: u64,
    /// The bytes by which each bucket grows. The empty name stands for files outside buckets.
    pub bytes: BTreeMap<String, u64>,
    /// The bytes that each disk must take. Equal contents count once.
    pub disk_bytes: u64,
    /// The limits that are set before the writes. These and the quotas count only for an
    /// administrator.
    pub limits: NewLimits,
    /// The quotas that are set before the writes, by bucket; 0 for none.
    pub quotas: BTreeMap<String, u64>,
}

/// What some writes would do, by the state and the clock of the cluster.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Plan {
    /// The server's time, in seconds of Unix time.
    pub now: i64,
    /// The rules for public access and expiry in the buckets of these files, as far as they apply
    /// within the token's scope. A bucket without such rules is left out.
    pub rules: BTreeMap<String, BucketSettings>,
    /// The verdict on each file of the request, in order.
    pub files: Vec<Verdict>,
    /// The verdict on the stored file, if there is one with that name.
    pub stored: Option<Verdict>,
    /// Why the token cannot change the settings of buckets, if it cannot.
    pub settings_refusal: Option<PlannedRefusal>,
    /// A sentence for each limit, quota or disk that the growth exceeds.
    pub obstacles: Vec<String>,
}

/// What becomes of one file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Verdict {
    /// Why the token cannot write it, if it cannot.
    pub refusal: Option<PlannedRefusal>,
    /// Whether everybody can read it.
    pub is_public: bool,
    /// Whether everybody can list its name.
    pub is_listed: bool,
    /// When a lifecycle rule deletes it, if one does.
    pub expiry: Option<Expiry>,
}

/// When a lifecycle rule deletes a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Expiry {
    /// The date, in seconds of Unix time. A file whose date has passed is deleted within an hour.
    pub date: i64,
    /// The place of the rule in the plan's rules for the bucket, from 0.
    pub rule: usize,
}

/// The error that a request would get.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlannedRefusal {
    /// Its HTTP status.
    pub status: u16,
    /// Its code, such as `forbidden`.
    pub code: String,
    /// Its reason, and what to do.
    pub detail: String,
}

impl PlannedFile {
    /// Describes a file with these attributes.
    pub fn new(name: &str, size: u64, attributes: &Attributes) -> Self {
        Self {
            name: name.to_owned(),
            size,
            modified_ns: attributes.modified.map(Timestamp::nanos),
            tags: attributes.tags(),
            has_public_acl: attributes.has_public_acl(),
        }
    }
}
