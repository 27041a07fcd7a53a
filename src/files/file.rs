//! A file, and its metadata.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::attributes::{PackedAttributes, etag};
use super::checksum;
use super::chunk_cache::ChunkCache;
use super::content::Content;
use super::name::FileName;
use super::timestamp::Timestamp;

/// The blake3 hash of a file's content: what `b3sum` prints.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContentHash(pub [u8; 32]);

impl ContentHash {
    /// Stands for the hash of a file that was [joined](super::Command::CompleteMultipart) from
    /// parts whose hashes could not be. Its chunks have hashes like all others, by which servers
    /// verify them, but a client cannot verify the whole.
    pub const UNKNOWN: Self = Self([0; 32]);

    /// Returns whether this is a hash, and not [`UNKNOWN`](Self::UNKNOWN).
    pub fn is_known(&self) -> bool {
        *self != Self::UNKNOWN
    }
}

impl fmt::Display for ContentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        blake3::Hash::from(self.0).fmt(f)
    }
}

impl fmt::Debug for ContentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<blake3::Hash> for ContentHash {
    fn from(hash: blake3::Hash) -> Self {
        Self(hash.into())
    }
}

/// The metadata of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    /// Its identity, which never changes.
    pub uuid: Uuid,
    /// Its name, unique at any time.
    pub name: FileName,
    /// Its size in bytes.
    pub size: u64,
    /// The hash of its content, if that is [known](ContentHash::is_known).
    pub hash: ContentHash,
    /// How often it was created, appended to, renamed or given attributes: 1 when new.
    pub revision: u64,
    /// The log index of its last change.
    pub index: u64,
}

/// A file in the catalogue. It is shared with snapshots and the history, and copied when written
/// to.
#[derive(Clone, Debug)]
pub(super) struct File {
    pub(super) name: FileName,
    /// The checksum of its uuid and its name.
    identity_checksum: u64,
    content: Content,
    pub(super) attributes: PackedAttributes,
    revision: u64,
    index: u64,
}

impl File {
    pub(super) fn new(name: FileName, content: Content, index: u64) -> Self {
        Self::restored(name, content, 1, index)
    }

    pub(super) fn restored(name: FileName, content: Content, revision: u64, index: u64) -> Self {
        let attributes = PackedAttributes::default();
        Self { name, identity_checksum: 0, content, attributes, revision, index }
    }

    pub(super) fn with(self, attributes: PackedAttributes) -> Self {
        Self { attributes, ..self }
    }

    pub(super) fn etag(&self, uuid: Uuid) -> String {
        etag(self.attributes.unpack().etag, uuid, self.revision)
    }

    pub(super) fn content(&self) -> &Content {
        &self.content
    }

    /// Returns the content, to restore or to evict it. To change it, use [`grow`](Self::grow).
    pub(super) fn content_mut(&mut self) -> &mut Content {
        &mut self.content
    }

    pub(super) fn size(&self) -> u64 {
        self.content.size()
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the log index of its last change.
    pub(super) fn index(&self) -> u64 {
        self.index
    }

    /// Updates the part of the [checksum](Self::checksum) that depends on the uuid and the name.
    pub(super) fn update_identity(&mut self, uuid: Uuid) {
        let (high, low) = uuid.as_u64_pair();
        let name = checksum::of(self.name.as_str().as_bytes());
        self.identity_checksum = checksum::of_words(&[high, low, name]);
    }

    /// Returns what the file adds to the checksum of the state.
    pub(super) fn checksum(&self) -> u64 {
        let words = [self.revision, self.index, self.content.checksum()];
        self.attributes.add_to(checksum::with_words(self.identity_checksum, &words))
    }

    pub(super) fn info(&self, uuid: Uuid) -> FileInfo {
        FileInfo {
            uuid,
            name: self.name.clone(),
            size: self.size(),
            hash: self.content.hash(),
            revision: self.revision,
            index: self.index,
        }
    }

    /// Lets `grow` append to the content, as one change at log index `index`.
    pub(super) fn grow(
        &mut self,
        index: u64,
        time: Option<Timestamp>,
        cache: &ChunkCache,
        grow: impl FnOnce(&mut Content),
    ) {
        self.content.load_tail(cache);
        grow(&mut self.content);
        self.set_attributes(self.attributes.appended(time), index);
    }

    pub(super) fn set_attributes(&mut self, attributes: PackedAttributes, index: u64) {
        self.attributes = attributes;
        self.record_change(index);
    }

    pub(super) fn rename(&mut self, name: FileName, index: u64) {
        self.name = name;
        self.record_change(index);
    }

    fn record_change(&mut self, index: u64) {
        self.revision += 1;
        self.index = index;
    }
}
