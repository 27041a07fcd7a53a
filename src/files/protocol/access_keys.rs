//! The access keys of the S3 API, and the rights that they grant in buckets.
//!
//! The store does not hold the secret of an access key. Each server derives that secret from its
//! *root key*, which is not in the log. So no snapshot or backup contains the secret.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::attributes::check_text;
use super::limits::check_count;
use super::name::{FileName, printable};
use super::refusal::Refusal;
use super::timestamp::Timestamp;

/// The maximum length of an ID or a label, in bytes.
const MAX_TEXT: usize = 128;
/// The maximum number of grants of one key.
const MAX_GRANTS: usize = 64;

/// An access key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccessKey {
    /// The access key ID that clients send: up to 128 letters, digits, `_` and `-`.
    pub id: String,
    /// A description for people: up to 128 bytes.
    pub label: String,
    /// The key's rights in each of up to 64 buckets. The name `*` stands for all buckets.
    pub grants: BTreeMap<String, Access>,
    /// A check value of the root key from which the secret is derived. It lets a server notice that
    /// its own root key is a different one.
    pub check: [u8; 32],
    /// When the key was added. The store sets this field.
    pub created: Option<Timestamp>,
}

/// What an [`AccessKey`] may do in a bucket. Each right includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Access {
    /// Read and list files.
    Read,
    /// Write and delete files.
    Write,
    /// Create and delete the bucket, and change its settings.
    Admin,
}

impl AccessKey {
    /// The key ID of an anonymous client in [`Query::Granted`](crate::Query::Granted). Such a
    /// client may read and list what the [settings](crate::BucketSettings) of a bucket make public.
    pub const ANONYMOUS: &str = "";

    /// Returns a key that may do nothing.
    pub fn new(id: impl Into<String>, check: [u8; 32]) -> Self {
        Self { id: id.into(), label: String::new(), grants: BTreeMap::new(), check, created: None }
    }

    /// Returns the key's right in a bucket: the higher of its grants for that bucket and for `*`.
    pub fn access(&self, bucket: &str) -> Option<Access> {
        self.grants.get(bucket).max(self.grants.get("*")).copied()
    }

    /// Checks that the ID, the label and the grants are well-formed and within their limits.
    pub(crate) fn check_fields(&self) -> Result<(), Refusal> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        if !(1..=MAX_TEXT).contains(&self.id.len()) || !self.id.bytes().all(is_allowed) {
            let reason = format!(
                "`{}` is not the ID of a key: use 1 to {MAX_TEXT} letters, digits, `_` and `-`",
                printable(&self.id)
            );
            return Err(Refusal::BadValue { reason });
        }
        check_text("the label", &self.label, MAX_TEXT)?;
        check_count("grants of a key", self.grants.len(), MAX_GRANTS)?;
        for bucket in self.grants.keys() {
            check_text("the bucket", bucket, FileName::MAX_BUCKET_BYTES)?;
        }
        Ok(())
    }
}
