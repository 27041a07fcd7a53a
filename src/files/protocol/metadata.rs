//! The metadata that the store reports about a file or an earlier version of it: uuid, name, size,
//! revision and content hash.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::name::FileName;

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
    /// A counter that is 1 for a new file, and grows with each append, rename or change of
    /// attributes.
    pub revision: u64,
    /// The log index of its last change.
    pub index: u64,
}

/// The metadata of an earlier version of a file. Its content is not hashed, because that could take
/// seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionInfo {
    /// Its identity, which never changes.
    pub uuid: Uuid,
    /// The name it had.
    pub name: FileName,
    /// The size it had, in bytes.
    pub size: u64,
    /// The revision it had.
    pub revision: u64,
    /// The log index of the change that produced this version.
    pub index: u64,
}

/// The blake3 hash of a file's content: what `b3sum` prints.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContentHash(pub [u8; 32]);

impl ContentHash {
    /// The hash of a file that was [joined](crate::Command::CompleteMultipart) from parts whose
    /// hashes could not be combined. Servers still verify each of the file's chunks by its own
    /// hash, but a client cannot verify the file as a whole.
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
