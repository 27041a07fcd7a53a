//! Reads and writes a file's S3 tags, and its access control list (ACL). The only ACL that is
//! stored is `public-read`.
//!
//! The encoding of [`Attributes`] cannot get new fields, so the tags and the ACL are stored as
//! headers, under their S3 header names. Everything that preserves attributes therefore preserves
//! them too: copies, multipart uploads, snapshots and backups.

use std::collections::BTreeMap;

use super::attributes::Attributes;
use super::name::printable;
use super::refusal::Refusal;

/// The values of tags, by their keys. A key has 1 to 128 characters, and a value up to 256.
pub type Tags = BTreeMap<String, String>;

/// The maximum number of tags on a file.
pub const MAX_TAGS: usize = 10;
/// The maximum number of tags on a bucket.
pub const MAX_BUCKET_TAGS: usize = 50;

const TAGGING: &str = "x-amz-tagging";
const ACL: &str = "x-amz-acl";
const PUBLIC_READ: &str = "public-read";

/// The characters that would be ambiguous in `KEY=VALUE&...`, with their escape codes. No others
/// are escaped, because the size of the headers is limited.
const ESCAPES: [(&str, &str); 4] = [("%", "%25"), ("&", "%26"), ("=", "%3D"), ("+", "%2B")];

impl Attributes {
    /// Returns the tags of the file.
    pub fn tags(&self) -> Tags {
        // Undo the escapes in reverse order, so that `%25` becomes `%` last. Otherwise `%2526`
        // would become `&` instead of `%26`.
        let unescape = |text: &str| {
            ESCAPES.iter().rfold(text.to_owned(), |text, (plain, code)| text.replace(code, plain))
        };
        let Some(text) = self.headers.get(TAGGING) else { return Tags::new() };
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (unescape(key), unescape(value))).collect()
    }

    /// Replaces the tags. They count towards [`MAX_HEADERS`](crate::MAX_HEADERS).
    ///
    /// # Errors
    /// If there are more than ten, or one is not valid.
    pub fn set_tags(&mut self, tags: &Tags) -> Result<(), Refusal> {
        check_tags(tags, MAX_TAGS)?;
        let escape = |text: &String| {
            ESCAPES.iter().fold(text.clone(), |text, (plain, code)| text.replace(plain, code))
        };
        let pairs: Vec<_> =
            tags.iter().map(|(key, value)| [key, value].map(escape).join("=")).collect();
        self.set_header(TAGGING, &pairs.join("&"));
        Ok(())
    }

    /// Returns whether the file has the ACL `public-read`, which takes effect only in a bucket that
    /// [allows it](crate::BucketSettings::public_acls).
    pub fn has_public_acl(&self) -> bool {
        self.headers.get(ACL).is_some_and(|acl| acl == PUBLIC_READ)
    }

    /// Sets or removes the ACL `public-read`.
    pub fn set_public_acl(&mut self, is_public: bool) {
        self.set_header(ACL, if is_public { PUBLIC_READ } else { "" });
    }

    /// Sets a header, or removes it if `value` is empty.
    fn set_header(&mut self, name: &str, value: &str) {
        if value.is_empty() {
            self.headers.remove(name);
        } else {
            self.headers.insert(name.to_owned(), value.to_owned());
        }
    }
}

/// Checks that tags are valid, and that there are at most `limit` of them.
pub fn check_tags(tags: &Tags, limit: usize) -> Result<(), Refusal> {
    let fits = |text: &str, max_chars| {
        text.chars().count() <= max_chars && !text.contains(char::is_control)
    };
    let is_invalid =
        |(key, value): &(&String, &String)| key.is_empty() || !fits(key, 128) || !fits(value, 256);
    let reason = match tags.iter().find(is_invalid) {
        Some((key, _)) => format!(
            "the tag `{}` needs a key of 1 to 128 characters and a value of up to 256, without \
             control characters",
            printable(key)
        ),
        None if tags.len() > limit => {
            format!("there are {} tags; the limit is {limit}", tags.len())
        }
        None => return Ok(()),
    };
    Err(Refusal::BadValue { reason })
}
