//! Removes the part layout from a restored file that was sent as a multipart upload only because it
//! is large.
//!
//! A multipart upload gives the file a *layout* (its list of parts) and a new S3 ETag. The saved
//! file had neither, and the restored file should look the same as it. So the restore makes three
//! writes:
//!
//! 1. The upload stores the content.
//! 2. An empty append drops the layout and the ETag, but also the saved modification time and
//!    checksum.
//! 3. Setting the attributes brings back the original time, ETag and checksum.
//!
//! The file's revision shows how many of these writes were made. The restore also embeds a tag, a
//! [`Mark`], in the file's UUID, which shows that the upload came from a restore. So an interrupted
//! restore can continue after any of the writes.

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

/// Returns the tag that a restore embeds in the ID of its upload of `entry`. Every run derives the
/// same tag, so a later run recognizes the upload, and the file that it created.
pub(super) fn mark(entry: &BackupEntry, layout: &[FilePart]) -> Mark {
    Mark::of(&["restore", &entry.name, &entry.hash, &layout.len().to_string()])
}

/// Returns whether `entry` needs the extra writes: the saved file had no parts (`layout` is empty),
/// but it is so large that it will be uploaded in parts.
pub(super) fn is_needed(entry: &BackupEntry, layout: &[FilePart]) -> bool {
    layout.is_empty() && entry.size > PutOptions::default().part_bytes
}

/// Returns whether an interrupted restore of `entry` has left `file` between two of the three
/// writes, and nobody has changed the file since. `parts` is the file's current number of parts.
pub(super) fn is_unfinished(
    file: &FileInfo,
    parts: u32,
    entry: &BackupEntry,
    layout: &[FilePart],
) -> bool {
    let awaits_append = file.revision == UPLOADED && parts > 0;
    let awaits_attributes = file.revision == APPENDED && parts == 0;
    is_needed(entry, layout)
        && (awaits_append || awaits_attributes)
        && file.hash.as_ref() == Some(&entry.hash)
        && mark(entry, layout).is_on(file.uuid)
}

/// Makes the writes that `file` still needs after its upload: the empty append, unless that is
/// already done, and then setting the saved `attributes`. Each write fails if somebody else has
/// changed the file.
pub(super) async fn finish(
    client: &Client,
    file: &FileInfo,
    attributes: &Attributes,
) -> Result<(), Error> {
    let name = &file.name;
    let mut version = Precondition::Version(file.uuid, file.revision);
    if file.revision == UPLOADED {
        // Every multipart upload gives the file an ETag. Without one, the cluster is below feature
        // level 3, so the file was sent in one request, and is already finished.
        let details = client.details(name, None, Consistency::Linearizable).await?;
        if details.attributes.etag.is_none() {
            return Ok(());
        }
        let appended = client.append(name, &Content::from_bytes(""), version, |_| {}).await?;
        version = Precondition::Version(appended.uuid, appended.revision);
    }
    client.set_attributes(name, attributes, version).await.map(drop)
}
