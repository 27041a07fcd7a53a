//! The events that a client receives when it watches the store. Each says what one log entry has
//! done to one file.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::name::FileName;

/// A change of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The log index of the entry that made the change. All changes of a batch have the same index.
    pub index: u64,
    /// The file.
    pub uuid: Uuid,
    /// The file's name after the change. For a deletion, its last name.
    pub name: FileName,
    /// The file's revision after the change. For a deletion, its last revision.
    pub revision: u64,
    /// What happened to the file.
    pub kind: ChangeKind,
}

/// What happened to a file. New variants are only ever added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeKind {
    /// The file was created.
    Created {
        /// Its size in bytes.
        size: u64,
        /// The file that had the name before, deleted by this change.
        replaced: Option<Uuid>,
    },
    /// Bytes were appended to the file.
    Appended {
        /// Bytes added.
        added: u64,
        /// Its size now, in bytes.
        size: u64,
    },
    /// The file was renamed.
    Renamed {
        /// The name it had.
        from: FileName,
    },
    /// The file was deleted.
    Deleted {
        /// The size it had, in bytes.
        size: u64,
    },
    /// The file's attributes were changed.
    AttributesSet,
}
