//! Removes the part layout from a restored file that was sent as a multipart upload only because it
//! is large.
//!
//! The upload gives the file a layout and an ETag that it never had. An empty append drops both,
//! but also the modification time, the original ETag and the checksum, which a last write sets
//! again. The revision of the file tells how many of these three writes were made, and the mark in
//! its uuid tells that a restore has made the first. So the next restore can continue after any of
//! them.

use jangada_engine::Consistency;
use jangada_files::Attributes;

use super::BackupEntry;
use crate::api::{FilePart, Mark};
use crate::call::Client;
use crate::content::Content;
use crate::error::Error;
use crate::files::Precondition;
use crate::{FileInfo, PutOptions};

/// The revision of the file after its upload.
const UPLOADED: u64 = 1;
/// The revision of the file after the empty append.
const APPENDED: u64 = 2;

/// The mark of the upload that restores an entry with this layout.
pub(super) fn mark(entry: &BackupEntry, layout: &[FilePart]) -> Mark {
    Mark::of(&["restore", &entry.name, &entry.hash, &layout.len().to_string()])
}

/// Whether an entry with this layout is sent in parts that the file is not to keep.
pub(super) fn is_needed(entry: &BackupEntry, layout: &[FilePart]) -> bool {
    layout.is_empty() && entry.size > PutOptions::default().part_bytes
}

/// Whether a restore of this entry has left a file, which has this many `parts`, between two of the
/// writes, and nobody has changed it since.
pub(super) fn is_unfinished(
    file: &FileInfo,
    parts: u32,
    entry: &BackupEntry,
    layout: &[FilePart],
) -> bool {
    is_needed(entry, layout)
        && matches!((file.revision, parts), (UPLOADED, 1..) | (APPENDED, 0))
        && file.hash.as_ref() == Some(&entry.hash)
        && mark(entry, layout).is_on(file.uuid)
}

/// Makes the writes that a file still needs after its upload.
pub(super) async fn finish(
    client: &Client,
    file: &FileInfo,
    attributes: &Attributes,
) -> Result<(), Error> {
    let name = &file.name;
    let mut version = Precondition::Version(file.uuid, file.revision);
    if file.revision == UPLOADED {
        // Every file from parts gets an ETag. Below feature level 3, it was sent in one request.
        if client.details(name, None, Consistency::Linearizable).await?.attributes.etag.is_none() {
            return Ok(());
        }
        let appended = client.append(name, &Content::from_bytes(""), version, |_| {}).await?;
        version = Precondition::Version(appended.uuid, appended.revision);
    }
    client.set_attributes(name, attributes, version).await.map(drop)
}
