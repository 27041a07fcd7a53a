//! Compares and limits the public access of buckets, and records how that access came about.
//! Changes of settings, restores and recoveries all use these methods.
//!
//! Public access is given by prefixes of *keys*. As in S3, a key is the part of a file name after
//! `BUCKET/`. The empty prefix `""` matches every key, and so stands for the whole bucket.
//!
//! Public access changes in two ways: a client sends a command, or the operator *declares* the
//! access in the option `buckets` of the servers' configuration. The configuration must not make a
//! bucket public again after a command has made it private. So the bucket has *marks*, which record
//! who made a change:
//!
//! - `DECLARED_PUBLIC`: the configuration declares the bucket public. If less than the whole bucket
//!   is public, a command has limited the access.
//! - `REMOVED` alone: a command made it private, and the configuration must leave it private.
//! - `REMOVED` with `DECLARED_PRIVATE`: the configuration made it private, and may undo that.
//!
//! A mark is an entry in the bucket's [`s3_wording`](BucketSettings::s3_wording), a map of strings
//! that has no other effect on the store. The names of the marks are a stored format.
//!
//! The mark `REMOVED` has a second purpose. A bucket exists only while it has files or settings, so
//! a bucket that was made private could vanish with its last file, and a restore would then mistake
//! it for a deleted public bucket. The mark counts as a setting, and keeps the bucket in existence.

use easy_ext::ext;

use super::bucket::{BucketChange, BucketSettings, DELETED};

/// Marks a bucket that has lost all its public access. The value of this mark is `DELETED`, the
/// only value that `s3_wording` keeps when a bucket has no other settings.
const REMOVED: &str = "publicAccess";
/// Accompanies `REMOVED` if the access was removed by the configuration, and not by a command.
const DECLARED_PRIVATE: &str = "declaredPrivate";
/// Marks a bucket that the configuration declares public. While the bucket is private, this mark
/// has the value `DELETED` too.
const DECLARED_PUBLIC: &str = "declaredPublic";

/// The methods of [`BucketSettings`] that are for the other crates, and not for programs.
#[ext(BucketSettingsExt)]
pub impl BucketSettings {
    /// Returns `change`, extended so that it also updates the marks of these settings. If the
    /// change makes a public bucket private, it sets the mark `REMOVED`. If the bucket ends up
    /// public, it clears `REMOVED` and `DECLARED_PRIVATE`.
    ///
    /// `self` must come from a linearizable read. Stale settings may lack the public access that
    /// the change removes, and the mark would then not be set.
    fn with_private_mark(&self, mut change: BucketChange) -> BucketChange {
        // An invalid change needs no marks, because the store will refuse it.
        let Ok(new) = self.clone().changed(change.clone()) else { return change };
        if new.is_public() {
            for mark in [REMOVED, DECLARED_PRIVATE] {
                if new.s3_wording.contains_key(mark) {
                    // An empty value removes the entry.
                    change.s3_wording.insert(mark.to_owned(), String::new());
                }
            }
        } else if self.is_public() {
            change.s3_wording.insert(REMOVED.to_owned(), DELETED.to_owned());
            if self.was_declared_public() {
                change.s3_wording.insert(DECLARED_PUBLIC.to_owned(), DELETED.to_owned());
            }
        }
        change
    }

    /// Clears the marks of a private bucket. Returns whether `REMOVED` was set.
    fn take_private_mark(&mut self) -> bool {
        if !self.is_public() {
            self.s3_wording.remove(DECLARED_PUBLIC);
        }
        self.s3_wording.remove(DECLARED_PRIVATE);
        self.s3_wording.remove(REMOVED).is_some()
    }

    /// Returns whether a command has removed all public access.
    fn was_made_private(&self) -> bool {
        self.s3_wording.contains_key(REMOVED) && !self.s3_wording.contains_key(DECLARED_PRIVATE)
    }

    /// Returns whether the configuration has made the bucket public. A command may have limited
    /// that access since.
    fn was_declared_public(&self) -> bool {
        self.s3_wording.contains_key(DECLARED_PUBLIC)
    }

    /// Returns the change to apply if the configuration declares the bucket public. The change lets
    /// everybody read every file.
    fn declare_public(&self) -> BucketChange {
        let mut change =
            BucketChange { public_read: Some(vec![String::new()]), ..BucketChange::default() };
        change.s3_wording.insert(DECLARED_PUBLIC.to_owned(), "true".to_owned());
        self.with_private_mark(change)
    }

    /// Returns the change to apply if the configuration declares the bucket public, but a command
    /// has removed that access. The change only sets the mark `DECLARED_PUBLIC`.
    fn declare_public_in_vain() -> BucketChange {
        let mut change = BucketChange::default();
        change.s3_wording.insert(DECLARED_PUBLIC.to_owned(), DELETED.to_owned());
        change
    }

    /// Returns the change to apply if the configuration declares the bucket private, or no longer
    /// declares it public.
    fn declare_private(&self) -> BucketChange {
        // The default settings grant nothing, so this removes all public access.
        let mut change = self.limit_access_to(&BucketSettings::default());
        // An empty value removes the mark.
        change.s3_wording.insert(DECLARED_PUBLIC.to_owned(), String::new());

        // `DECLARED_PRIVATE` allows the configuration to make the bucket public again later. Omit
        // that mark if a command has already removed some or all of the access, because the
        // configuration must never undo a command. The configuration always opens the whole bucket,
        // so if less than that is readable now, a command has limited the access.
        let was_limited_by_command = self.was_declared_public() && !self.lets_everybody_read("");
        if self.is_public() && !was_limited_by_command {
            change.s3_wording.insert(DECLARED_PRIVATE.to_owned(), DELETED.to_owned());
        }
        change
    }

    /// Returns whether these settings let everybody read or list something that `others` do not.
    fn grants_more_than(&self, others: &BucketSettings) -> bool {
        let reads_more = !self.public_read.iter().all(|prefix| others.lets_everybody_read(prefix));
        let lists_more = !self.public_list.iter().all(|prefix| others.lets_everybody_list(prefix));
        // With `public_acls`, everybody may read each file whose access control list (ACL) says so.
        let adds_acls = self.public_acls && !others.public_acls;
        // The bucket's own ACL can make all of it listable, without any prefix in `public_list`.
        let adds_full_listing = self.lets_everybody_list("") && !others.lets_everybody_list("");
        reads_more || lists_more || adds_acls || adds_full_listing
    }

    /// Returns the change that keeps only the public access which `others` grant too.
    fn limit_access_to(&self, others: &BucketSettings) -> BucketChange {
        // Keep the prefixes that both sides let everybody list. If one side lets everybody list the
        // whole bucket, for example through the bucket's ACL, keep the other side's prefixes.
        let lists_by_acl = self.public_acls && self.has_public_acl;
        let mut public_list = common_prefixes(&self.public_list, &others.public_list);
        if others.lets_everybody_list("") {
            public_list.clone_from(&self.public_list);
        } else if lists_by_acl {
            public_list.clone_from(&others.public_list);
        }

        self.with_private_mark(BucketChange {
            public_read: Some(common_prefixes(&self.public_read, &others.public_read)),
            public_list: Some(public_list),
            public_acls: Some(self.public_acls && others.public_acls),
            has_public_acl: Some(self.has_public_acl && others.lets_everybody_list("")),
            ..BucketChange::default()
        })
    }
}

/// Returns the intersection of two lists of prefixes: prefixes that select only the keys which both
/// lists select. For `["a/"]` and `["a/b/", "c/"]`, the result is `["a/b/"]`.
fn common_prefixes(left: &[String], right: &[String]) -> Vec<String> {
    let is_within = |prefix: &String, list: &[String]| list.iter().any(|it| prefix.starts_with(it));

    // If one prefix begins with another, the longer one selects the keys that they have in common.
    // So take from each list the prefixes that begin with a prefix of the other list.
    let mut common = Vec::from_iter(left.iter().filter(|prefix| is_within(prefix, right)).cloned());
    for prefix in right {
        if is_within(prefix, left) && !is_within(prefix, &common) {
            common.push(prefix.clone());
        }
    }
    common
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const KEYS: [&str; 6] = ["", "a", "ab", "abc", "b", "c"];

    fn any_settings() -> impl Strategy<Value = BucketSettings> {
        let prefixes = || prop::sample::subsequence(KEYS.map(String::from).to_vec(), 0..3);
        let fields = (prefixes(), prefixes(), any::<bool>(), any::<bool>());
        fields.prop_map(|(public_read, public_list, public_acls, has_public_acl)| BucketSettings {
            public_read,
            public_list,
            public_acls,
            has_public_acl,
            ..BucketSettings::default()
        })
    }

    /// Lists everything that the settings allow or deny.
    fn access(settings: &BucketSettings) -> Vec<bool> {
        let reads = KEYS.map(|key| settings.lets_everybody_read(key));
        let lists = KEYS.map(|key| settings.lets_everybody_list(key));
        [&reads[..], &lists, &[settings.public_acls]].concat()
    }

    proptest! {
        #[test]
        fn limited_settings_grant_nothing_that_either_denies(
            one in any_settings(),
            other in any_settings(),
        ) {
            let pairs = Vec::from_iter(access(&one).into_iter().zip(access(&other)));
            prop_assert_eq!(one.grants_more_than(&other), pairs.contains(&(true, false)));

            let limited = one.clone().changed(one.limit_access_to(&other)).unwrap();
            prop_assert!(!limited.grants_more_than(&one) && !limited.grants_more_than(&other));
            prop_assert_eq!(limited.was_made_private(), one.is_public() && !limited.is_public());
            if !one.grants_more_than(&other) {
                prop_assert_eq!(access(&limited), access(&one));
            }
        }
    }
}
