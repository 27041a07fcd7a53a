//! The events that a client receives when it watches the store. Each says what one log entry has
//! done to one file.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::name::FileName;

/// A change of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The log index of the entry that made it. A batch makes several changes.
    pub index: u64,
    /// The file.
    pub uuid: Uuid,
    /// The file's name after the change. For a deletion, its last name.
    pub name: FileName,
    /// The file's revision after the change. For a deletion, its last revision.
    pub revision: u64,
    /// What happened to it.
    pub kind: ChangeKind,
}

/// What happened to a file. New variants are only ever added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeKind {
    /// It was created.
    Created {
        /// Its size in bytes.
        size: u64,
        /// The file that had the name before, deleted by this change.
        replaced: Option<Uuid>,
    },
    /// It has grown.
    Appended {
        /// Bytes added.
        added: u64,
        /// Its size now, in bytes.
        size: u64,
    },
    /// It was renamed.
    Renamed {
        /// The name it had.
        from: FileName,
    },
    /// It was deleted.
    Deleted {
        /// The size it had, in bytes.
        size: u64,
    },
    /// It was given other attributes.
    AttributesSet,
}
