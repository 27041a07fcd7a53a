//! The access keys of the S3 API. Their secrets derive from a key that is not in the log, so that
//! no snapshot and no backup has them.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::attributes::{check_text, encode};
use super::checksum;
use super::limits::{MAX_ACCESS_KEYS, check_count};
use super::name::{FileName, printable, truncated_name};
use super::refusal::Refusal;
use super::timestamp::Timestamp;

/// The most bytes of an ID or a label.
const MAX_TEXT: usize = 128;
/// The most grants of one key.
const MAX_GRANTS: usize = 64;

/// An access key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccessKey {
    /// What clients call it: up to 128 letters, digits, `_` and `-`.
    pub id: String,
    /// What people call it: up to 128 bytes.
    pub label: String,
    /// What it may do in each of up to 64 buckets; `*` stands for all.
    pub grants: BTreeMap<String, Access>,
    /// A check value of the key from which its secret derives, by which a server notices that it
    /// has another one.
    pub check: [u8; 32],
    /// When it was added. The store sets this.
    pub created: Option<Timestamp>,
}

/// What an [`AccessKey`] may do in a bucket. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Access {
    /// Read and list files.
    Read,
    /// Write and delete them.
    Write,
    /// Create and delete the bucket.
    Admin,
}

impl AccessKey {
    /// Returns a key that may do nothing.
    pub fn new(id: impl Into<String>, check: [u8; 32]) -> Self {
        Self { id: id.into(), label: String::new(), grants: BTreeMap::new(), check, created: None }
    }

    /// Returns what it may do in a bucket.
    pub fn access(&self, bucket: &str) -> Option<Access> {
        self.grants.get(bucket).max(self.grants.get("*")).copied()
    }

    fn check_fields(&self) -> Result<(), Refusal> {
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
        let mut buckets = self.grants.keys();
        buckets.try_for_each(|it| check_text("the bucket", it, FileName::MAX_BUCKET_BYTES))
    }
}

/// All access keys, by ID.
#[derive(Debug, Default)]
pub(super) struct AccessKeys {
    keys: BTreeMap<String, Rc<AccessKey>>,
    /// The sum of their checksums.
    checksum: u64,
}

impl AccessKeys {
    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Rc<AccessKey>> {
        self.keys.values()
    }

    /// Returns the key with this ID, or else all.
    pub(super) fn select(&self, id: Option<&str>) -> Vec<AccessKey> {
        match id {
            Some(id) => Vec::from_iter(self.keys.get(id).map(|key| AccessKey::clone(key))),
            None => self.iter().map(|key| AccessKey::clone(key)).collect(),
        }
    }

    /// Checks that a key exists, and may do this in a bucket.
    pub(super) fn check(&self, id: &str, bucket: &str, access: Access) -> Result<(), Refusal> {
        let key = self.keys.get(id).ok_or_else(|| no_such_key(id))?;
        if key.access(bucket) < Some(access) {
            return Err(Refusal::NotGranted { bucket: truncated_name(bucket) });
        }
        Ok(())
    }

    /// Adds a key or, with `replace`, changes one. A change never brings back a revoked key.
    pub(super) fn put(
        &mut self,
        mut key: AccessKey,
        replace: bool,
        now: Option<Timestamp>,
    ) -> Result<(), Refusal> {
        key.check_fields()?;
        key.created = if replace {
            self.revoke(&key.id)?.created
        } else if self.keys.contains_key(&key.id) {
            return Err(Refusal::AccessKeyExists { id: key.id });
        } else {
            check_count("access keys", self.len() + 1, MAX_ACCESS_KEYS)?;
            now
        };
        self.insert(key);
        Ok(())
    }

    /// Adds a key. Returns whether its ID is new.
    pub(super) fn insert(&mut self, key: AccessKey) -> bool {
        self.checksum = self.checksum.wrapping_add(checksum::of(&encode(&key)));
        self.keys.insert(key.id.clone(), Rc::new(key)).is_none()
    }

    pub(super) fn revoke(&mut self, id: &str) -> Result<Rc<AccessKey>, Refusal> {
        let key = self.keys.remove(id).ok_or_else(|| no_such_key(id))?;
        self.checksum = self.checksum.wrapping_sub(checksum::of(&encode(&*key)));
        Ok(key)
    }
}

fn no_such_key(id: &str) -> Refusal {
    Refusal::NoSuchAccessKey { id: truncated_name(id) }
}
