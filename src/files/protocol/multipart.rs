//! The arguments and responses of the multipart upload commands. A client begins an upload, sends
//! numbered parts, and completes the upload, which joins the parts into a file.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::attributes::Attributes;
use super::timestamp::Timestamp;

/// Identifies a multipart upload. Every request must give the name as well as the ID. Access
/// control can then go by the name: a client can reach only the uploads whose names it may access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Multipart {
    /// The name of the file that the upload will become.
    pub name: String,
    /// The uuid of that file.
    pub id: Uuid,
}

/// A multipart upload that is not completed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MultipartInfo {
    /// The name and the ID of the upload.
    pub upload: Multipart,
    /// The attributes that it began with.
    pub attributes: Attributes,
    /// When it began.
    pub began: Option<Timestamp>,
    /// How many parts it has.
    pub parts: u32,
    /// The total size of its parts, in bytes.
    pub bytes: u64,
}

/// A page of a listing of multipart uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MultipartListing {
    /// The uploads, by name and then by ID.
    pub uploads: Vec<MultipartInfo>,
    /// The folders of those uploads whose names contain the delimiter after the prefix. Such
    /// uploads are not listed in `uploads`.
    pub folders: Vec<String>,
    /// Whether another page follows.
    pub more: bool,
}

/// The number, ETag and checksum that a client gives a part. The store does not verify them against
/// the part's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartLabel {
    /// Its number, from 1 to [`MAX_PARTS`](crate::MAX_PARTS).
    pub number: u32,
    /// Its ETag, which distinguishes it from other parts sent with the same number: up to 128
    /// bytes.
    pub etag: String,
    /// A checksum of its content: up to 80 bytes.
    pub checksum: Option<String>,
}

/// A part of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartInfo {
    /// The number, ETag and checksum that the client gave.
    pub label: PartLabel,
    /// Its size in bytes.
    pub size: u64,
    /// When it arrived.
    pub modified: Option<Timestamp>,
}

/// A page of the parts of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartListing {
    /// The upload.
    pub upload: MultipartInfo,
    /// The parts, by number.
    pub parts: Vec<PartInfo>,
    /// Whether another page follows.
    pub more: bool,
}

/// The information that a file keeps about each part of the multipart upload that created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JoinedPart {
    /// Its size in bytes.
    pub size: u64,
    /// The checksum that the client gave for the part.
    pub checksum: Option<String>,
}

/// How to turn a multipart upload into a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Completion {
    /// The numbers of the parts to join, ascending, and their ETags. Other parts are dropped.
    pub parts: Vec<(u32, String)>,
    /// The ETag of the file. It replaces any ETag given when the upload began.
    pub etag: Option<String>,
    /// The checksum of the file. It replaces any checksum given when the upload began.
    pub checksum: Option<String>,
    /// The minimum size of every part except the last.
    pub min_part_bytes: u64,
    /// Whether a file that has the name is deleted, instead of the command being refused.
    pub replace: bool,
}

impl Multipart {
    /// Returns the upload with this name and ID.
    pub fn new(name: impl Into<String>, id: Uuid) -> Self {
        Self { name: name.into(), id }
    }
}

impl PartLabel {
    /// Returns the label of a part that has no checksum.
    pub fn new(number: u32, etag: impl Into<String>) -> Self {
        Self { number, etag: etag.into(), checksum: None }
    }
}

impl Completion {
    /// Returns a completion that joins these parts whatever their sizes, and replaces an existing
    /// file.
    pub fn new(parts: Vec<(u32, String)>) -> Self {
        Self { parts, etag: None, checksum: None, min_part_bytes: 0, replace: true }
    }
}
