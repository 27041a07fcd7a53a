//! The paths and JSON types for the settings of buckets and the tags of files. The settings
//! themselves are types of `jangada-files`.

use std::collections::BTreeMap;

use jangada_files::Bucket;
use serde::{Deserialize, Serialize};

/// The path that lists the buckets.
pub const BUCKETS: &str = "/v1/buckets";
/// The prefix of the path of a file's tags.
pub(crate) const TAGS: &str = "/v1/tags/";

/// A page of the buckets that have settings.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BucketPage {
    /// The buckets, by name.
    pub buckets: Vec<Bucket>,
    /// The name after which to continue, if there are more.
    pub next: Option<String>,
}

/// All tags of a file.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewTags {
    /// Their values, by key.
    pub tags: BTreeMap<String, String>,
}
