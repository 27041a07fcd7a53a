//! The JSON types with which an operator creates and lists the access keys of the S3 API, and
//! requests a *link*: a presigned URL with which anybody can download one file until it expires.

use std::collections::BTreeMap;
use std::fmt;

use easy_ext::ext;
use jangada_files::{Access, Timestamp};
use serde::{Deserialize, Serialize};

/// The path of the access keys.
pub const KEYS: &str = "/v1/keys";
/// The length limit for the name of an access key or a token.
const MAX_NAME_BYTES: usize = 64;

/// An access key that is to be made. Its rights name buckets, or `*` for all of them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyRequest {
    /// Its name for people: up to 64 letters, digits and `-._@`.
    #[cfg_attr(feature = "openapi", schema(pattern = "^[A-Za-z0-9._@-]{1,64}$"))]
    pub name: String,
    /// The buckets that it may list and read.
    #[serde(default)]
    pub read: Vec<String>,
    /// The buckets whose objects it may change, too.
    #[serde(default)]
    pub write: Vec<String>,
    /// The buckets that it may create, configure and delete, too.
    #[serde(default)]
    pub admin: Vec<String>,
}

/// An access key for S3. Each bucket is listed under the highest right that the key has for it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct AccessKey {
    /// What clients take as `AWS_ACCESS_KEY_ID`.
    pub id: String,
    /// Its name for people.
    pub name: String,
    /// What clients take as `AWS_SECRET_ACCESS_KEY`. It is told only when the key is made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// When it was made, in seconds of Unix time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<i64>,
    /// The buckets that it may list and read.
    pub read: Vec<String>,
    /// The buckets whose objects it may change, too.
    pub write: Vec<String>,
    /// The buckets that it may create, configure and delete, too.
    pub admin: Vec<String>,
}

/// All access keys.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccessKeys {
    /// Sorted by name.
    pub keys: Vec<AccessKey>,
}

impl KeyRequest {
    /// Creates a request for a key with this name, and with no rights yet.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), read: Vec::new(), write: Vec::new(), admin: Vec::new() }
    }
}

/// Methods of [`KeyRequest`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(KeyRequestExt)]
pub impl KeyRequest {
    /// Returns the highest requested right for each bucket.
    fn grants(&self) -> BTreeMap<String, Access> {
        // The rights are in ascending order, so a higher right overwrites a lower one in the map.
        let lists = [
            (&self.read, Access::Read),
            (&self.write, Access::Write),
            (&self.admin, Access::Admin),
        ];
        let mut grants = BTreeMap::new();
        for (buckets, access) in lists {
            grants.extend(buckets.iter().map(|bucket| (bucket.clone(), access)));
        }
        grants
    }

    /// Checks the key's name and rights. A right for an invalid bucket name is an error too,
    /// because it could never apply.
    fn check(&self) -> Result<(), String> {
        check_credential_name("key", &self.name)?;
        let grants = self.grants();
        match grants.keys().find(|bucket| *bucket != "*" && !is_bucket(bucket)) {
            Some(invalid_name) => Err(format!(
                "`{}` cannot be the name of a bucket: use 3 to 63 lowercase letters, digits, `-` \
                 and `.`, or '*' for all buckets",
                invalid_name.escape_debug()
            )),
            None if grants.is_empty() => {
                Err("the access key would have no rights: grant it read, write or admin on at \
                     least one bucket"
                    .into())
            }
            None => Ok(()),
        }
    }
}

/// Checks the name of an access key or a token. `kind` is what the error message calls the
/// credential, such as "key".
pub fn check_credential_name(kind: &str, name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._@".contains(&byte);
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let name = name.escape_debug();
    Err(format!(
        "`{name}` cannot be the name of a {kind}: use up to {MAX_NAME_BYTES} letters, digits and \
         `-._@`"
    ))
}

/// Returns whether `name` has the length and the characters that S3 requires of a bucket name.
pub fn is_bucket(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
    (3..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Methods of [`AccessKey`] that only jangada's own crates use. They are not part of the public
/// API.
#[ext(AccessKeyExt)]
pub impl AccessKey {
    /// Converts a stored key for a response. `secret` is given only for a key that was just
    /// created.
    fn new(key: &jangada_files::AccessKey, secret: Option<String>) -> Self {
        let [read, write, admin] = [Access::Read, Access::Write, Access::Admin].map(|access| {
            let granted = key.grants.iter().filter(|(_, right)| **right == access);
            granted.map(|(bucket, _)| bucket.clone()).collect()
        });
        let created = key.created.map(Timestamp::seconds);
        Self { id: key.id.clone(), name: key.label.clone(), secret, created, read, write, admin }
    }
}

/// Shows only the ID and the name, so that the secret cannot end up in a log.
impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("AccessKey");
        fields.field("id", &self.id).field("name", &self.name).finish_non_exhaustive()
    }
}

/// A link that is to be signed.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LinkRequest {
    /// The name of a file in a bucket.
    pub name: String,
    /// The id of an access key that may read it. Revoking the key ends the link.
    pub key: String,
    /// For how many seconds the link is valid, at most a week.
    pub seconds: u32,
    /// The URL at which the link's users reach the S3 port.
    pub endpoint: String,
}

/// A presigned URL.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Link {
    /// The URL.
    pub url: String,
    /// When it expires, in seconds of Unix time.
    pub expires: u64,
}

impl LinkRequest {
    /// Validates the request, and returns the bucket that contains the file. Fails with a message
    /// if the link's lifetime is out of range, or the file is not in a bucket.
    pub fn bucket(&self) -> Result<&str, &'static str> {
        const WEEK_SECONDS: u32 = 7 * 24 * 60 * 60;
        if !(1..=WEEK_SECONDS).contains(&self.seconds) {
            return Err("a link must be valid for at least one second and at most one week");
        }
        match self.name.split_once('/') {
            Some((bucket, key)) if is_bucket(bucket) && !key.is_empty() => Ok(bucket),
            _ => Err("only a file in a bucket can have a link: move the file into a bucket first"),
        }
    }
}
