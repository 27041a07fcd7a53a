//! One file as the catalogue holds it: its name, content, attributes and revision.

use uuid::Uuid;

use super::attributes::PackedAttributes;
use super::stamp::Stamp;
use crate::content::chunk_cache::ChunkCache;
use crate::content::{Content, checksum};
use crate::protocol::attributes::etag;
use crate::protocol::metadata::FileInfo;
use crate::protocol::name::FileName;
use crate::protocol::timestamp::Timestamp;

/// A file in the catalogue. It is shared with snapshots and the history, and copied when written
/// to.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) name: FileName,
    /// The checksum of the file's uuid and name. It is 0 until `update_identity` is called.
    identity_checksum: u64,
    content: Content,
    pub(crate) attributes: PackedAttributes,
    /// The author and the time of the file's last change, if the log entry recorded them.
    pub(crate) stamp: Option<Stamp>,
    revision: u64,
    /// The log index of the file's last change.
    index: u64,
}

impl File {
    /// Creates revision 1 of a file, as a change at the log index `index`.
    pub(crate) fn new(name: FileName, content: Content, index: u64) -> Self {
        Self::restored(name, content, 1, index)
    }

    /// Creates a file with a given revision, without attributes or a stamp.
    pub(crate) fn restored(name: FileName, content: Content, revision: u64, index: u64) -> Self {
        Self {
            name,
            identity_checksum: 0,
            content,
            attributes: PackedAttributes::default(),
            stamp: None,
            revision,
            index,
        }
    }

    /// Returns the file with these attributes. Unlike `set_attributes`, this is not a new revision.
    pub(crate) fn with(self, attributes: PackedAttributes) -> Self {
        Self { attributes, ..self }
    }

    pub(crate) fn etag(&self, uuid: Uuid) -> String {
        etag(self.attributes.unpack().etag, uuid, self.revision)
    }

    pub(crate) fn content(&self) -> &Content {
        &self.content
    }

    /// Returns the content for changes that are not a new revision, such as restoring it or
    /// evicting it from memory. To append to the file, use [`grow`](Self::grow).
    pub(crate) fn content_mut(&mut self) -> &mut Content {
        &mut self.content
    }

    pub(crate) fn size(&self) -> u64 {
        self.content.size()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the log index of the file's last change.
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Updates the part of the [checksum](Self::checksum) that depends on the uuid and the name.
    pub(crate) fn update_identity(&mut self, uuid: Uuid) {
        let (high, low) = uuid.as_u64_pair();
        let name = checksum::of(self.name.as_str().as_bytes());
        self.identity_checksum = checksum::of_words(&[high, low, name]);
    }

    /// Returns what the file adds to the checksum of the state.
    pub(crate) fn checksum(&self) -> u64 {
        let words = [self.revision, self.index, self.content.checksum()];
        let sum = self.attributes.add_to(checksum::with_words(self.identity_checksum, &words));
        self.stamp.as_ref().map_or(sum, |stamp| stamp.add_to(sum))
    }

    pub(crate) fn info(&self, uuid: Uuid) -> FileInfo {
        FileInfo {
            uuid,
            name: self.name.clone(),
            size: self.size(),
            hash: self.content.hash(),
            revision: self.revision,
            index: self.index,
        }
    }

    /// Calls `append` to extend the content, and records the result as one new revision at the log
    /// index `index`. `time` becomes the modification time.
    pub(crate) fn grow(
        &mut self,
        index: u64,
        time: Option<Timestamp>,
        cache: &ChunkCache,
        append: impl FnOnce(&mut Content),
    ) {
        // Appending needs the end of the content in memory, and the hash of all that precedes it.
        self.content.prepare_to_append(cache);
        append(&mut self.content);
        self.set_attributes(self.attributes.appended(time), index);
    }

    pub(crate) fn set_attributes(&mut self, attributes: PackedAttributes, index: u64) {
        self.attributes = attributes;
        self.record_change(index);
    }

    pub(crate) fn rename(&mut self, name: FileName, index: u64) {
        self.name = name;
        self.record_change(index);
    }

    fn record_change(&mut self, index: u64) {
        self.revision += 1;
        self.index = index;
    }
}
