//! The settings of a bucket: what is publicly readable, which web origins may use it (CORS), when
//! its files expire, and how large it may grow.
//!
//! The settings are stored apart from the bucket's *record*, the file that keeps an empty bucket in
//! existence. Any writer may delete the record, but only an administrator may change the settings.
//!
//! S3 clients configure a bucket with documents, each under a *subresource*, which is a URL
//! parameter such as `?lifecycle`. Different documents can describe the same setting, and some
//! tools expect to read back exactly what they have put. So the client's original text, the
//! *wording*, is kept beside the settings in `s3_wording`. It has no effect on the store.
//!
//! As in S3, the *key* of a file is its name without the bucket and the `/`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::attributes::check_text;
use super::cors::CorsRule;
use super::expiry::ExpiryRule;
use super::name::{FileName, printable};
use super::refusal::Refusal;
use super::tags::{MAX_BUCKET_TAGS, check_tags};

/// A marker value in `BucketSettings::s3_wording`. In S3, a new bucket has some configuration
/// documents by default, such as its ownership controls. This value records that a client has
/// deleted such a document, so that the document is reported as missing. All other wordings are
/// dropped once a bucket's settings are back at their defaults, but this marker stays.
pub const DELETED: &str = "deleted";
/// The maximum number of items in each list of a bucket's settings.
const MAX_RULES: usize = 100;
/// The maximum length of a rule's ID, in bytes.
const MAX_ID: usize = 255;

/// Defines `BucketSettings`, and `BucketChange`, which has the same fields but each optional.
macro_rules! settings {
    ($($(#[doc = $doc:literal])+ $name:ident: $kind:ident $(<$($item:ident),+>)?,)+) => {
        /// The settings of a bucket. By default, nothing is public, nothing expires, and there is
        /// no quota. A prefix does not have the name of the bucket, and the empty one selects all.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(default)]
        #[non_exhaustive]
        pub struct BucketSettings {
            $($(#[doc = $doc])+ pub $name: $kind $(<$($item),+>)?,)+
            /// How S3 clients have worded some settings, by subresource, so that they can read
            /// back what they have put. This has no effect.
            pub s3_wording: BTreeMap<String, String>,
        }

        /// New settings for a bucket. Each one that is given replaces the old one; the others stay.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(default, deny_unknown_fields)]
        #[non_exhaustive]
        pub struct BucketChange {
            $($(#[doc = $doc])+ pub $name: Option<$kind $(<$($item),+>)?>,)+
            /// The wordings to set. An empty one removes that of its subresource.
            pub s3_wording: BTreeMap<String, String>,
        }

        impl BucketSettings {
            /// Returns these settings after a change.
            ///
            /// # Errors
            /// If a rule or a prefix is not valid, or a list has more than 100 items.
            pub fn changed(self, change: BucketChange) -> Result<Self, Refusal> {
                let mut settings = Self {
                    $($name: change.$name.unwrap_or(self.$name),)+
                    s3_wording: BTreeMap::new(),
                };
                let has_settings = settings != Self::default();

                // `s3_wording` holds how S3 clients have phrased each setting. An empty text in the
                // change removes a wording. A bucket without settings keeps only `DELETED` markers.
                settings.s3_wording = self.s3_wording;
                settings.s3_wording.extend(change.s3_wording);
                settings.s3_wording.retain(|_, text| {
                    (has_settings && !text.is_empty()) || text == DELETED
                });

                settings.check()?;
                Ok(settings)
            }
        }

        /// Returns the change that gives a bucket all of these settings.
        impl From<BucketSettings> for BucketChange {
            fn from(settings: BucketSettings) -> Self {
                Self { $($name: Some(settings.$name),)+ s3_wording: settings.s3_wording }
            }
        }
    };
}

// Do not reorder these fields: the log and snapshots encode them by position.
settings! {
    /// The prefixes below which everybody may read files, at the S3 port.
    public_read: Vec<String>,
    /// The prefixes below which everybody may list names there.
    public_list: Vec<String>,
    /// Whether the ACL `public-read` counts: everybody may read a file that has it.
    public_acls: bool,
    /// Whether the bucket itself has that ACL, which lets everybody list it if ACLs count.
    has_public_acl: bool,
    /// The rules for pages of other origins. The first one that matches counts.
    cors: Vec<CorsRule>,
    /// The rules by which files are deleted. The earliest one that selects a file counts.
    expiry: Vec<ExpiryRule>,
    /// The most bytes of its files and of the parts of its unfinished uploads; 0 for no limit.
    quota: u64,
    /// The tags of the bucket itself, up to 50.
    tags: BTreeMap<String, String>,
}

/// A bucket with its size and its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Bucket {
    /// Its name, without a `/`.
    pub name: String,
    /// The number of its files, without the markers of folders.
    pub files: u64,
    /// The bytes that count towards its quota.
    pub bytes: u64,
    /// Its settings.
    pub settings: BucketSettings,
}

impl Bucket {
    /// Checks that the quota allows the bucket to grow by this many bytes. A bucket that is already
    /// above its quota still accepts changes that add nothing.
    ///
    /// # Errors
    /// [`Refusal::QuotaExceeded`] if the growth would exceed the quota.
    pub fn check_growth(&self, bytes: u64) -> Result<(), Refusal> {
        self.settings.check_quota(&self.name, self.bytes, bytes)
    }
}

impl BucketSettings {
    /// Returns whether anything can be read or listed without a signature.
    pub fn is_public(&self) -> bool {
        self.public_acls || !self.public_read.is_empty() || !self.public_list.is_empty()
    }

    /// Returns whether everybody may read the file with this key, whatever its ACL is.
    pub fn lets_everybody_read(&self, key: &str) -> bool {
        self.public_read.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns whether everybody may list the keys with this prefix.
    pub fn lets_everybody_list(&self, prefix: &str) -> bool {
        let lists_by_acl = self.public_acls && self.has_public_acl;
        lists_by_acl || self.public_list.iter().any(|public| prefix.starts_with(public))
    }

    /// Checks that a bucket that has `used` bytes may grow by `bytes`. A quota of 0 means no limit.
    pub(crate) fn check_quota(&self, bucket: &str, used: u64, bytes: u64) -> Result<(), Refusal> {
        let quota = self.quota;
        if quota > 0 && bytes > quota.saturating_sub(used) {
            return Err(Refusal::QuotaExceeded { bucket: bucket.to_owned(), bytes, used, quota });
        }
        Ok(())
    }

    fn check(&self) -> Result<(), Refusal> {
        let Self { public_read, public_list, cors, expiry, tags, .. } = self;
        let lengths = [public_read.len(), public_list.len(), cors.len(), expiry.len()];
        if lengths.iter().any(|length| *length > MAX_RULES) {
            let reason = format!("a bucket has at most {MAX_RULES} rules or prefixes of each kind");
            return Err(Refusal::BadValue { reason });
        }

        let expiry_prefixes = expiry.iter().map(|rule| &rule.prefix);
        for prefix in public_read.iter().chain(public_list).chain(expiry_prefixes) {
            check_text("the prefix", prefix, FileName::MAX_BYTES)?;
        }
        check_rules("CORS", cors.iter().map(|rule| (&rule.id, rule.check())))?;
        check_rules("expiry", expiry.iter().map(|rule| (&rule.id, rule.check())))?;
        check_tags(tags, MAX_BUCKET_TAGS)
    }
}

/// Returns whether S3 allows a bucket name. The name must be valid in DNS, and be neither an IP
/// address nor Punycode.
pub fn is_bucket_name(name: &str) -> bool {
    // A DNS label is the text between two dots. It must not begin or end with a `-`.
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    (3..=63).contains(&name.len())
        && name.split('.').all(is_label)
        && name.parse::<std::net::Ipv4Addr>().is_err()
        && !name.starts_with("xn--")
}

/// Checks that the rules have valid, distinct IDs, and refuses the first rule that is invalid. Each
/// item is a rule's ID and the result of its own check.
fn check_rules<'a>(
    kind: &str,
    rules: impl Iterator<Item = (&'a String, Result<(), String>)>,
) -> Result<(), Refusal> {
    let mut ids = BTreeSet::new();
    for (number, (id, result)) in (1..).zip(rules) {
        check_text("the ID", id, MAX_ID)?;
        let fault = match result {
            Ok(()) => {
                // IDs are optional, so any number of rules may have an empty ID.
                let is_duplicate = !id.is_empty() && !ids.insert(id);
                if !is_duplicate {
                    continue;
                }
                format!("another one has the ID `{}`", printable(id))
            }
            Err(fault) => fault,
        };
        return Err(Refusal::BadValue {
            reason: format!("{kind} rule {number} is not valid: {fault}"),
        });
    }
    Ok(())
}
