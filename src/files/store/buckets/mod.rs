//! Changes and reports the settings of buckets, and enforces two of them: the quota, and what may
//! be read without an access key.

#[cfg(test)]
mod tests;

use std::ops::Bound;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use super::execute::{Files, extended_name};
use crate::protocol::bucket::{Bucket, BucketChange};
use crate::protocol::limits::check_count;
use crate::protocol::name::{FileName, printable, truncated_name};
use crate::protocol::public_access::BucketSettingsExt;
use crate::protocol::query::Query;
use crate::protocol::recovery::Revocation;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::protocol::scope::Scope;
use crate::tables::attributes::encode;
use crate::tables::bucket_sizes::bucket_of;

/// The maximum number of buckets with settings.
const MAX_BUCKETS: usize = 1000;
/// The maximum size of one bucket's encoded settings.
const MAX_SETTINGS_BYTES: usize = 64 << 10;
/// A page of buckets ends when it has this many bytes.
const PAGE_BYTES: usize = 256 << 10;

impl Files {
    /// Applies `change` to the settings of a bucket. The bucket need not exist yet.
    pub(crate) fn configure_bucket(&mut self, name: &str, change: BucketChange) -> Reply {
        // The bucket must be a top-level folder with a valid name. `extended_name` checks a name by
        // the rules for S3, which allow the trailing `/`.
        extended_name(&format!("{name}/"))?;
        if name.contains('/') || name.len() > FileName::MAX_BUCKET_BYTES {
            let reason =
                format!("`{}` is no bucket: name a top folder of up to 63 bytes", printable(name));
            return Err(Refusal::BadValue { reason });
        }

        // Compute the new settings, and check them against the limits.
        let old = self.buckets.get(name);
        let settings = old.cloned().unwrap_or_default().changed(change)?;
        let bytes = encode(&settings).len();
        if bytes > MAX_SETTINGS_BYTES {
            let reason =
                format!("the settings would have {bytes} bytes; the limit is {MAX_SETTINGS_BYTES}");
            return Err(Refusal::BadValue { reason });
        }
        if old.is_none() && settings != Default::default() {
            check_count("buckets with settings", self.buckets.len() + 1, MAX_BUCKETS)?;
        }

        // The store records revoked public access, so that neither a restore nor the servers'
        // configuration grants it again. A command that grants it again cancels that record. Any
        // public access cancels `PublicAccess`. `PublicSetting` stays until the whole bucket (the
        // empty prefix) is readable again, and `DeletedPublicBucket` until the configuration has
        // marked a new bucket of that name.
        if settings.is_public() {
            self.revocations.remove(&Revocation::PublicAccess(name.to_owned()));
        }
        if settings.lets_everybody_read("") {
            self.revocations.remove(&Revocation::PublicSetting(name.to_owned()));
        }
        if settings.was_declared_public() {
            self.revocations.remove(&Revocation::DeletedPublicBucket(name.to_owned()));
        }
        self.buckets.set(name, settings);
        Ok(Answer::Done)
    }

    /// Returns the size and the settings of a bucket, without checking that it exists.
    pub(crate) fn bucket(&self, name: &str) -> Bucket {
        let (files, _) = self.catalogue.bucket_sizes.of(name);
        let settings = self.buckets.get(name).cloned().unwrap_or_default();
        Bucket { name: name.to_owned(), files, bytes: self.bytes_in(name), settings }
    }

    /// Returns a page of the buckets that have settings, and that lie within the client's `scope`,
    /// the name prefixes that it may use.
    pub(crate) fn list_buckets(&self, scope: Scope<'_>, after: Option<&str>) -> Answer {
        let following = self.buckets.from(after.map_or(Bound::Unbounded, Bound::Excluded));
        let mut following = following.filter(|(name, _)| scope.covers(&format!("{name}/")));
        let mut buckets = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some((name, settings)) = following.next()
        {
            bytes += encode(settings).len();
            buckets.push(self.bucket(name));
        }
        Answer::Buckets { buckets, more: following.next().is_some() }
    }

    /// Returns the bytes that count towards a bucket's quota: its files and its uploaded parts.
    fn bytes_in(&self, bucket: &str) -> u64 {
        let (_, file_bytes) = self.catalogue.bucket_sizes.of(bucket);
        let (_, part_bytes) = self.multiparts.bucket_sizes.of(bucket);
        file_bytes + part_bytes
    }

    /// Checks that the quota of a file's bucket allows a change that adds `added` bytes and frees
    /// `freed` bytes.
    pub(crate) fn check_quota(
        &self,
        name: &FileName,
        added: u64,
        freed: u64,
    ) -> Result<(), Refusal> {
        if self.buckets.len() > 0
            && let Some(bucket) = bucket_of(name)
            && let Some(settings) = self.buckets.get(bucket)
        {
            if is_on(Bug::QuotaIgnoresParts) {
                let (_, used) = self.catalogue.bucket_sizes.of(bucket);
                return settings.check_quota(bucket, used, added.saturating_sub(freed));
            }
            settings.check_quota(bucket, self.bytes_in(bucket), added.saturating_sub(freed))?;
        }
        Ok(())
    }

    /// Checks the quota for a rename that moves `moved` bytes, and frees `freed` bytes by replacing
    /// a file. Only a rename into another bucket can fail.
    pub(crate) fn check_quota_for_rename(
        &self,
        from: &FileName,
        to: &FileName,
        moved: u64,
        freed: u64,
    ) -> Result<(), Refusal> {
        if bucket_of(from) == bucket_of(to) { Ok(()) } else { self.check_quota(to, moved, freed) }
    }

    /// Checks that an anonymous client may run a query. A private bucket or file gets the same
    /// refusal as one that does not exist.
    pub(crate) fn check_public(&self, bucket: &str, query: &Query) -> Result<(), Refusal> {
        match self.is_public(bucket, query) {
            Some(true) => Ok(()),
            _ => Err(Refusal::NotGranted { bucket: truncated_name(bucket) }),
        }
    }

    /// Returns `Some(true)` if everybody may see the answer to a query. Both `Some(false)` and
    /// `None` mean that the answer is private: the `Option` only lets a failed lookup return early.
    fn is_public<'a>(&'a self, bucket: &str, query: &'a Query) -> Option<bool> {
        let settings = self.buckets.get(bucket)?;
        // As in S3, a *key* is the part of a file name after `BUCKET/`.
        let key_of = |name: &'a str| name.strip_prefix(bucket)?.strip_prefix('/');

        // Find the name of the file that the query reads.
        let name = match query {
            Query::InBucket { bucket: queried, query } if queried == bucket => {
                return self.is_public(bucket, query);
            }
            Query::Browse(selection) => {
                return Some(settings.lets_everybody_list(key_of(&selection.prefix)?));
            }
            // A leading `/` marks `file` as a name. Without it, `file` could also be the uuid of a
            // file in another bucket, so such a query is private.
            Query::Get { file, .. } => file.strip_prefix('/')?,
            Query::Layout { uuid } => self.catalogue.get(*uuid)?.name.as_str(),
            _ => return None,
        };

        // A file is public if it has a public prefix, or if it has the ACL `public-read` in a
        // bucket that honours ACLs.
        let key = key_of(name)?;
        if settings.lets_everybody_read(key) {
            return Some(true);
        }
        match self.catalogue.named(name) {
            Some((_, file)) => {
                if is_on(Bug::AclIgnoresBucket) {
                    return Some(file.attributes.unpack().has_public_acl());
                }
                Some(settings.public_acls && file.attributes.unpack().has_public_acl())
            }
            // Only a client that may list the key may learn that it does not exist.
            None => Some(settings.lets_everybody_list(key)),
        }
    }
}
