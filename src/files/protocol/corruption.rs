//! Describes a file whose content a server has lost in part, and the old contents on which a
//! command builds.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::Command;
use super::name::FileName;
use super::query::Query;

/// A file that a server cannot read in full, and has found no intact copy of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CorruptedFile {
    /// Its name.
    pub name: FileName,
    /// Its uuid.
    pub uuid: Uuid,
    /// The offset of the first byte that cannot be read.
    pub offset: u64,
}

/// Stored bytes that become part of what a command writes.
#[derive(Debug, PartialEq, Eq)]
pub struct Dependency<'a> {
    /// The file that has them.
    pub file: &'a str,
    /// Their offsets. The range may end beyond the file.
    pub range: Range<u64>,
    /// Whether they are copied. Otherwise something is appended to them.
    pub is_copied: bool,
}

/// Returns the stored bytes on which a command builds.
pub fn dependencies(command: &Command) -> Vec<Dependency<'_>> {
    const ALL: Range<u64> = 0..u64::MAX;
    match command.innermost() {
        Command::Batch { parts } => {
            parts.iter().flat_map(|part| dependencies(&part.command)).collect()
        }
        Command::Copy { file, .. } | Command::CopyObject { file, .. } => {
            vec![Dependency { file, range: ALL, is_copied: true }]
        }
        Command::CopyPart { file, range, .. } => {
            vec![Dependency { file, range: range.clone().unwrap_or(ALL), is_copied: true }]
        }
        Command::Append { file } | Command::AppendStaged { file, .. } => {
            vec![Dependency { file, range: ALL, is_copied: false }]
        }
        _ => Vec::new(),
    }
}

/// Returns the query that checks the parts which a command joins, if it joins any.
pub fn check_of_parts(command: &Command) -> Option<Query> {
    let Command::CompleteMultipart { upload, completion } = command.innermost() else {
        return None;
    };
    let numbers = completion.parts.iter().map(|(number, _)| *number).collect();
    Some(Query::CheckParts { upload: upload.clone(), numbers })
}

/// Returns whether a command copies stored bytes. Unlike [`dependencies`], this allocates nothing.
pub fn copies(command: &Command) -> bool {
    match command.innermost() {
        Command::Batch { parts } => parts.iter().any(|part| copies(&part.command)),
        Command::Copy { .. } | Command::CopyObject { .. } | Command::CopyPart { .. } => true,
        _ => false,
    }
}
