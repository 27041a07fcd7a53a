//! The JSON types for files, listings and changes, and the functions that turn a file's name into a
//! path and its version into an ETag.

use std::time::Duration;

use easy_ext::ext;
use jangada_files::{
    Attributes, Attribution, Change, ChangeKind, FileDetails, FileInfo, JoinedPart,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::attributes;
use super::author::Author;
use super::percent_encoding::encode;

/// The metadata of a file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = FileMetadata))]
pub struct File {
    /// Its identity, which never changes.
    pub uuid: Uuid,
    /// Its name, unique at any time.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// The BLAKE3 hash of its content, in hexadecimal, as `b3sum` prints it. Missing for older
    /// versions, and for some files that were uploaded in parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    /// 1 for a new file; each append, rename and change of attributes adds 1.
    pub revision: u64,
    /// The log index of its last change.
    pub index: u64,
    /// The file that it replaced, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Uuid>,
}

/// The metadata of a file, with its attributes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stat {
    /// What every file has.
    #[serde(flatten)]
    pub file: File,
    /// Its time to live in milliseconds, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Its time, type, mode and user metadata, as far as it has them.
    #[serde(flatten, with = "attributes")]
    pub attributes: Attributes,
    /// The number of parts that it was joined from; 0 if it was not, or the server does not say.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub parts: u32,
    /// Who has made its last change, if that was asked for and is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Box<super::Author>>,
    /// Whether the server knows that it cannot read all of its content. Only a list says so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub corrupted: bool,
}

/// How many bytes of a file the server checks for corruption in one request with the parameter
/// `verify=OFFSET`. A larger file takes several requests.
pub const VERIFIED_BYTES: u64 = 64 << 20;

/// One of the parts that a file was joined from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FilePart {
    /// Its size in bytes.
    pub size: u64,
    /// Its checksum at the S3 port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3_checksum: Option<String>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The files to be deleted.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Names {
    /// Their names.
    #[cfg_attr(feature = "openapi", schema(max_items = 1000))]
    pub names: Vec<String>,
    /// For each name, the ETag that its file must have at the S3 port. A file with another stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3_etags: Option<Vec<String>>,
    /// For each of at most 64 names, the version that its file must have, as `UUID.REVISION`. If
    /// one has another or is missing, no file is deleted. With `s3_etags`, there may be 1,000
    /// names, only such a file stays, and the versions are ignored below feature level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versions: Option<Vec<String>>,
}

/// The result of deleting many files in one step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Deleted {
    /// For each name, in their order: whether a file had it, and is deleted now.
    pub deleted: Vec<bool>,
    /// A log index whose state includes the change.
    pub index: u64,
}

/// The result of an append.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Appended {
    /// The file.
    pub uuid: Uuid,
    /// The name of the file.
    pub name: String,
    /// The new size in bytes.
    pub size: u64,
    /// The new revision.
    pub revision: u64,
    /// The number of bytes added.
    pub added: u64,
    /// A log index whose state includes the change.
    pub index: u64,
}

/// The result of a rename.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Renamed {
    /// The file.
    pub uuid: Uuid,
    /// The old name.
    pub from: String,
    /// The new name.
    pub name: String,
    /// The new revision.
    pub revision: u64,
    /// A log index whose state includes the change.
    pub index: u64,
}

/// A page of files.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Page {
    /// The files, sorted by name.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<File>))]
    pub files: Vec<Stat>,
    /// With `delimiter`: the folders, each with the delimiter at its end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<String>,
    /// Where the next page starts: the value for `after`. `null` on the last page.
    pub next: Option<String>,
    /// The log index that the page reflects.
    pub index: u64,
}

impl File {
    /// Returns the file's version as `UUID.REVISION`, which is its ETag without the quotes.
    pub fn version(&self) -> String {
        format!("{}.{}", self.uuid, self.revision)
    }
}

impl From<FileInfo> for File {
    fn from(file: FileInfo) -> Self {
        let FileInfo { uuid, name, size, hash, revision, index } = file;
        let name = name.to_string();
        let hash = hash.is_known().then(|| hash.to_string());
        Self { uuid, name, size, hash, revision, index, replaced: None }
    }
}

/// Methods of [`Stat`] that only jangada's own crates use. They are not part of the public API.
#[ext(StatExt)]
pub impl Stat {
    /// Creates the metadata of a file. `ttl` is the time to live if the file is a lock, and `None`
    /// for an ordinary file.
    fn new(file: File, ttl: Option<Duration>, attributes: Attributes) -> Self {
        Self {
            file,
            ttl_ms: ttl.map(|ttl| ttl.as_millis() as u64),
            attributes,
            parts: 0,
            author: None,
            corrupted: false,
        }
    }
}

impl From<FileDetails> for Stat {
    fn from(file: FileDetails) -> Self {
        let ttl = file.lock.map(|lock| lock.ttl);
        Self { parts: file.parts, ..Self::new(file.info.into(), ttl, file.attributes) }
    }
}

impl From<JoinedPart> for FilePart {
    fn from(part: JoinedPart) -> Self {
        Self { size: part.size, s3_checksum: part.checksum }
    }
}

/// Methods of [`Deleted`] that only jangada's own crates use. They are not part of the public API.
#[ext(DeletedExt)]
pub impl Deleted {
    /// Creates the result of the log entry at `index`. `deleted` says, for each name in the
    /// request, whether a file with that name was deleted.
    fn new(deleted: Vec<bool>, index: u64) -> Self {
        Self { deleted, index }
    }
}

/// A change of a file, as sent to watches.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeEvent {
    /// The log index of the change.
    pub index: u64,
    /// `created`, `appended`, `renamed`, `deleted`, or `attributes` for new attributes.
    pub kind: String,
    /// The file.
    pub uuid: Uuid,
    /// The name after the change, or the last name of a deleted file.
    pub name: String,
    /// The revision after the change, or the last one of a deleted file.
    pub revision: u64,
    /// The size in bytes after the change, or the last one of a deleted file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The number of bytes that an append added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<u64>,
    /// The old name of a renamed file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The file that a new file replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Uuid>,
}

impl From<&Change> for ChangeEvent {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn from(change: &Change) -> Self {
        let Change { index, uuid, name, revision, kind } = change;
        let mut event = Self {
            index: *index,
            kind: String::new(),
            uuid: *uuid,
            name: name.to_string(),
            revision: *revision,
            size: None,
            added: None,
            from: None,
            replaced: None,
        };

        event.kind = match kind {
            ChangeKind::Created { size, replaced } => {
                event.size = Some(*size);
                event.replaced = *replaced;
                "created"
            }
            ChangeKind::Appended { added, size } => {
                event.added = Some(*added);
                event.size = Some(*size);
                "appended"
            }
            ChangeKind::Renamed { from } => {
                event.from = Some(from.to_string());
                "renamed"
            }
            ChangeKind::Deleted { size } => {
                event.size = Some(*size);
                "deleted"
            }
            ChangeKind::AttributesSet => "attributes",
            _ => unreachable!("invariant: the lint finds a variant that is not listed"),
        }
        .to_owned();
        event
    }
}

/// A version of a file: its uuid and its revision. As an ETag, `"UUID.REVISION"`.
pub type Version = (Uuid, u64);

/// Returns the ETag of a version.
pub fn etag((uuid, revision): Version) -> String {
    // This runs for every response about a file. `concat` allocates the result once, whereas
    // `format!` would reallocate it several times.
    [
        "\"",
        uuid.hyphenated().encode_lower(&mut Uuid::encode_buffer()),
        ".",
        &revision.to_string(),
        "\"",
    ]
    .concat()
}

/// The prefix of the URL path of every file.
pub const FILES: &str = "/v1/files/";
/// The prefix of the URL path for copying a file. The name of the copy follows.
pub const COPY: &str = "/v1/copy/";
/// The prefix of the URL path of a file's attributes.
pub const ATTRIBUTES: &str = "/v1/attributes/";
/// The path that deletes many files.
pub const DELETE: &str = "/v1/delete";
/// The query that tells a server to take the whole path as a file name, even if it ends in `/` or
/// in the name of an action, such as `/stat`.
const VERBATIM: &str = "?verbatim=true";

/// Returns the request target (the path and query) for the file `name`. `action` is a suffix such
/// as `/stat`, or is empty to address the file itself.
///
/// Without an action, the target ends in `?verbatim=true` if the server would otherwise misread the
/// end of the name, as in `logs/stat`. Slashes are never encoded as `%2F`, which some proxies
/// decode and others refuse.
pub fn file_target(name: &str, action: &str) -> String {
    let suffix = if action.is_empty() { verbatim(name) } else { action };
    format!("{FILES}{}{suffix}", encode_path(name))
}

/// Percent-encodes a name, except for its slashes.
pub fn encode_path(name: &str) -> String {
    name.split('/').map(encode).collect::<Vec<_>>().join("/")
}

/// Returns the `Location` header for a file. Slashes in the name are encoded as `%2F`. A proxy may
/// decode them, so `?verbatim=true` is still added if the decoded name would be ambiguous.
pub fn file_location(name: &str) -> String {
    format!("{FILES}{}{}", encode(name), verbatim(name))
}

/// Rewrites a request target for an older server that does not know `verbatim`, by encoding the
/// last slash of the name as `%2F` instead. Returns `None` if the target needs no change.
pub(crate) fn without_verbatim(target: &str) -> Option<String> {
    let (path, other_parameters) = target.split_once(VERBATIM)?;
    let (parent, last_segment) = path.rsplit_once('/')?;
    // The `?` was removed with `verbatim`, so the first remaining parameter must start the query.
    Some(format!("{parent}%2F{last_segment}{}", other_parameters.replacen('&', "?", 1)))
}

/// Returns [`VERBATIM`] if a server would misread the end of `name`: as an action, or as a stray
/// trailing slash. Otherwise returns an empty string.
fn verbatim(name: &str) -> &'static str {
    match name.rsplit_once('/') {
        Some((_, "" | "append" | "rename" | "stat")) => VERBATIM,
        _ => "",
    }
}

/// A change with its author, in the form in which watches and the audit log report it.
#[derive(Debug, Serialize, Deserialize)]
pub struct AttributedChange {
    /// What has changed.
    #[serde(flatten)]
    pub change: ChangeEvent,
    /// Who made the change. This is `None` if the file expired, or if the change was made below
    /// feature level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
}

impl AttributedChange {
    /// Combines a change with its author, which is the entry of `attributions` that has the same
    /// log index. `attributions` must be sorted by log index.
    pub fn new(change: &Change, attributions: &[Attribution]) -> Self {
        let found = attributions.binary_search_by_key(&change.index, |it| it.index).ok();
        Self {
            change: change.into(),
            author: found.map(|position| attributions[position].clone().into()),
        }
    }
}
