//! The table of S3 access keys. It is replicated, so a key that is revoked through one server stops
//! working at all of them.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::attributes::encode;
use crate::content::checksum;
use crate::protocol::access_keys::{Access, AccessKey};
use crate::protocol::limits::{MAX_ACCESS_KEYS, check_count};
use crate::protocol::name::truncated_name;
use crate::protocol::refusal::Refusal;
use crate::protocol::timestamp::Timestamp;

/// All access keys, by ID.
#[derive(Debug, Default)]
pub(crate) struct AccessKeys {
    keys: BTreeMap<String, Rc<AccessKey>>,
    /// The sum of the checksums of all keys.
    checksum: u64,
}

impl AccessKeys {
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.checksum
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rc<AccessKey>> {
        self.keys.values()
    }

    /// Returns the key with this ID, if it exists, or all keys if `id` is `None`.
    pub(crate) fn select(&self, id: Option<&str>) -> Vec<AccessKey> {
        match id {
            Some(id) => Vec::from_iter(self.keys.get(id).map(|key| AccessKey::clone(key))),
            None => self.iter().map(|key| AccessKey::clone(key)).collect(),
        }
    }

    pub(crate) fn label_of(&self, id: &str) -> Option<&str> {
        Some(&self.keys.get(id)?.label)
    }

    /// Checks that a key exists, and has at least this access to a bucket.
    pub(crate) fn check(&self, id: &str, bucket: &str, access: Access) -> Result<(), Refusal> {
        let key = self.keys.get(id).ok_or_else(|| no_such_key(id))?;
        // A key without any access to the bucket has `None`, which is less than every `Some`.
        if key.access(bucket) < Some(access) {
            return Err(Refusal::NotGranted { bucket: truncated_name(bucket) });
        }
        Ok(())
    }

    /// Adds a key or, with `replace`, changes an existing one. Replacing fails if the key does not
    /// exist, so it never brings back a revoked key.
    pub(crate) fn put(
        &mut self,
        mut key: AccessKey,
        replace: bool,
        now: Option<Timestamp>,
    ) -> Result<(), Refusal> {
        key.check_fields()?;

        if replace {
            let old_key = self.revoke(&key.id)?;
            key.created = old_key.created;
        } else {
            if self.keys.contains_key(&key.id) {
                return Err(Refusal::AccessKeyExists { id: key.id });
            }
            check_count("access keys", self.len() + 1, MAX_ACCESS_KEYS)?;
            key.created = now;
        }

        self.insert(key);
        Ok(())
    }

    /// Adds a key without validating it or checking the limit. Returns whether its ID is new.
    pub(crate) fn insert(&mut self, key: AccessKey) -> bool {
        self.checksum = self.checksum.wrapping_add(checksum::of(&encode(&key)));
        self.keys.insert(key.id.clone(), Rc::new(key)).is_none()
    }

    /// Removes a key from the table, and returns it.
    pub(crate) fn revoke(&mut self, id: &str) -> Result<Rc<AccessKey>, Refusal> {
        let key = self.keys.remove(id).ok_or_else(|| no_such_key(id))?;
        self.checksum = self.checksum.wrapping_sub(checksum::of(&encode(&*key)));
        Ok(key)
    }
}

fn no_such_key(id: &str) -> Refusal {
    Refusal::NoSuchAccessKey { id: truncated_name(id) }
}
