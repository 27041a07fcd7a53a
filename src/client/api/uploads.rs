//! The paths and JSON types of multipart uploads, which send a large file in several requests.

use easy_ext::ext;
use jangada_files::{Attributes, MultipartInfo, PartInfo};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Uuid};

use super::attributes::{self, format_time};

/// The path of the list of uploads.
pub const UPLOADS: &str = "/v1/uploads";
/// The prefix of the path that starts an upload. The file name follows.
pub(crate) const BEGIN: &str = "/v1/uploads/";
/// The prefix of the path of an existing upload. The upload's ID, a `/` and the file name follow.
pub const UPLOAD: &str = "/v1/upload/";

/// An upload in parts that has begun, and is neither complete nor aborted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Upload {
    /// The name that the file will have.
    pub name: String,
    /// Its identity, which becomes the uuid of the file.
    pub id: Uuid,
    /// When it began (RFC 3339). Missing in the answer that begins it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<String>,
    /// The number of parts that it has.
    pub parts: u32,
    /// Their size in bytes.
    pub bytes: u64,
    /// The attributes that the file will have.
    #[serde(with = "attributes")]
    #[cfg_attr(feature = "openapi", schema(value_type = attributes::AttributeFields))]
    pub attributes: Attributes,
}

/// A part of an upload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Part {
    /// Its number, from 1 to 10,000.
    pub number: u32,
    /// Its size in bytes.
    pub size: u64,
    /// Its BLAKE3 hash in hexadecimal; its ETag if it came through the S3 port.
    pub hash: String,
}

/// Parts, sorted by number: those that an upload has, or those that are to make the file.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Parts {
    /// The parts, as the server has described them.
    pub parts: Vec<Part>,
}

/// A page of uploads.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UploadPage {
    /// The uploads, sorted by name, then by id.
    pub uploads: Vec<Upload>,
    /// Whether there are more: ask with `after` and `after_id` of the last one.
    pub more: bool,
}

/// A 32-bit tag that a client embeds in the ID of a multipart upload, to recognize the upload as
/// its own after an interruption. The ID becomes the UUID of the finished file, so the client can
/// recognize that file too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(transparent)]
pub struct Mark(pub(crate) u32);

impl Mark {
    /// Derives a mark from the hash of `words`, which describe the upload.
    pub(crate) fn of(words: &[&str]) -> Self {
        let [a, b, c, d, ..] = *blake3::hash(words.join("\0").as_bytes()).as_bytes();
        Self(u32::from_be_bytes([a, b, c, d]))
    }

    /// Overwrites the last four bytes of a random UUID with the mark, which leaves 90 random bits.
    /// The result is a version 8 UUID, so an unmarked ID, such as that of an S3 upload, never
    /// matches by chance.
    pub fn put_on(self, random: Uuid) -> Uuid {
        let mut bytes = random.into_bytes();
        bytes[12..].copy_from_slice(&self.0.to_be_bytes());
        Builder::from_custom_bytes(bytes).into_uuid()
    }

    /// Returns whether `id` carries this mark.
    pub(crate) fn is_on(self, id: Uuid) -> bool {
        self.put_on(id) == id
    }
}

/// Methods of [`Upload`] that only jangada's own crates use. They are not part of the public API.
#[ext(UploadExt)]
pub impl Upload {
    /// Describes an upload that has no parts yet.
    fn begun(name: String, id: Uuid, attributes: Attributes) -> Self {
        Self { name, id, began: None, parts: 0, bytes: 0, attributes }
    }
}

impl From<MultipartInfo> for Upload {
    fn from(info: MultipartInfo) -> Self {
        let MultipartInfo { upload, attributes, began, parts, bytes, .. } = info;
        let began = began.map(format_time);
        Self { name: upload.name, id: upload.id, began, parts, bytes, attributes }
    }
}

impl From<PartInfo> for Part {
    fn from(part: PartInfo) -> Self {
        Self { number: part.label.number, size: part.size, hash: part.label.etag }
    }
}
