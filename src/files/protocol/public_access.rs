//! Compares and limits the public access of buckets, and records how that access came about.
//! Changes of settings, restores and recoveries all use these methods.
//!
//! Public access can be changed by a command, or be *declared* in the servers' configuration
//! setting `buckets`. *Marks* record which of the two happened. The marks are entries of
//! [`s3_wording`](BucketSettings::s3_wording), so their names are a stored format.
//!
//! A bucket without any settings would vanish with its last file, and a restore would mistake it
//! for a deleted public bucket. The mark for removed access keeps such a bucket in existence.

use easy_ext::ext;

use super::bucket::{BucketChange, BucketSettings, DELETED};

/// Marks a bucket that has lost all its public access.
const REMOVED: &str = "publicAccess";
/// Marks, in addition to `REMOVED`, that the setting `buckets` removed the access, and not a
/// command.
const DECLARED_PRIVATE: &str = "declaredPrivate";
/// Marks a bucket that the servers' setting `buckets` has made public.
const DECLARED_PUBLIC: &str = "declaredPublic";

/// The methods of [`BucketSettings`] that are for the other crates, and not for programs.
#[ext(BucketSettingsExt)]
pub impl BucketSettings {
    /// Extends a change to these settings, so that it sets the mark for removed access if it makes
    /// the bucket private, or clears the marks if the bucket ends up public.
    ///
    /// The settings must come from a linearizable read: stale ones may lack the public access that
    /// the change removes.
    fn with_private_mark(&self, mut change: BucketChange) -> BucketChange {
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
        }
        change
    }

    /// Removes the marks of a removal, and returns whether there were any.
    fn take_private_mark(&mut self) -> bool {
        self.s3_wording.remove(DECLARED_PRIVATE);
        self.s3_wording.remove(REMOVED).is_some()
    }

    /// Returns whether a command has removed all public access.
    fn was_made_private(&self) -> bool {
        self.s3_wording.contains_key(REMOVED) && !self.s3_wording.contains_key(DECLARED_PRIVATE)
    }

    /// Returns whether the setting `buckets` has made the bucket public. A command may have limited
    /// that access since.
    fn was_declared_public(&self) -> bool {
        self.s3_wording.contains_key(DECLARED_PUBLIC)
    }

    /// Returns the change with which the setting `buckets` makes the bucket public.
    fn declare_public(&self) -> BucketChange {
        let mut change =
            BucketChange { public_read: Some(vec![String::new()]), ..BucketChange::default() };
        change.s3_wording.insert(DECLARED_PUBLIC.to_owned(), "true".to_owned());
        self.with_private_mark(change)
    }

    /// Returns the change with which the setting `buckets` makes the bucket private.
    fn declare_private(&self) -> BucketChange {
        let mut change = self.limit_access_to(&BucketSettings::default());
        change.s3_wording.insert(DECLARED_PUBLIC.to_owned(), String::new());

        // The setting may later undo a removal that it made itself, but not one that a command
        // made.
        let was_limited = self.was_declared_public() && !self.lets_everybody_read("");
        if self.is_public() && !was_limited {
            change.s3_wording.insert(DECLARED_PRIVATE.to_owned(), DELETED.to_owned());
        }
        change
    }

    /// Returns whether these settings let everybody read or list something that `others` do not.
    fn grants_more_than(&self, others: &BucketSettings) -> bool {
        !self.public_read.iter().all(|prefix| others.lets_everybody_read(prefix))
            || !self.public_list.iter().all(|prefix| others.lets_everybody_list(prefix))
            || (self.public_acls && !others.public_acls)
            || (self.lets_everybody_list("") && !others.lets_everybody_list(""))
    }

    /// Returns the change that keeps only the public access which `others` grant too.
    fn limit_access_to(&self, others: &BucketSettings) -> BucketChange {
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

/// Returns prefixes that select only the keys which both lists select.
fn common_prefixes(ones: &[String], others: &[String]) -> Vec<String> {
    let is_within = |prefix: &String, list: &[String]| list.iter().any(|it| prefix.starts_with(it));

    let mut common = Vec::from_iter(ones.iter().filter(|it| is_within(it, others)).cloned());
    for prefix in others {
        if is_within(prefix, ones) && !is_within(prefix, &common) {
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
