//! Types that report files whose content a server has partly lost to disk corruption, and functions
//! that tell which stored bytes a command reuses. If those bytes are corrupted, the command's
//! result would be too.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::Command;
use super::envelope::Envelope;
use super::multipart::Multipart;
use super::name::FileName;
use super::operation::command_of;
use super::query::Query;

/// A file that a server cannot read in full, and for which it has found no intact copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CorruptedFile {
    /// Its name.
    pub name: FileName,
    /// Its uuid.
    pub uuid: Uuid,
    /// The offset of the first byte that cannot be read.
    pub offset: u64,
    /// The lost bytes at the end of the file, if this server has rescued them. That happens when
    /// the server still had the bytes, and then installed a snapshot that lacks them. For a small
    /// file, they are the whole content.
    pub former_end: Option<Bytes>,
}

/// A file whose *tail* a server cannot read: all of a small file, or the appended end of a large
/// one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UnreadableTail {
    /// The name of the file.
    pub name: FileName,
    /// Its uuid.
    pub uuid: Uuid,
    /// The checksum of its whole content.
    pub checksum: u64,
}

/// Stored bytes that become part of what a command writes.
#[derive(Debug, PartialEq, Eq)]
pub struct Dependency<'a> {
    /// The file that has the bytes.
    pub file: &'a str,
    /// The offsets of the bytes in that file. The range may end beyond the file.
    pub range: Range<u64>,
    /// True if the command copies the bytes, and false if it appends to them.
    pub is_copied: bool,
}

/// Returns the stored bytes that a command copies or appends to. A client checks them for
/// corruption before it sends the command.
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

/// Returns an encoded query for each file that a payload appends to, with the payload's scope. Such
/// a query reads only the file's tail, and is refused if the file is known to be corrupted.
pub fn queries_before_append(payload: &Bytes) -> Vec<Bytes> {
    let Some(command) = command_of(payload) else { return Vec::new() };
    let scope = Envelope::of(payload).scope;

    let mut queries = Vec::new();
    for Dependency { file, range, is_copied } in dependencies(&command) {
        if is_copied {
            continue;
        }
        let query = Query::Verify { file: file.to_owned(), range, limit: 0 }.encode();
        queries.push(match scope {
            Some(scope) => scope.confine_query(&query),
            None => query,
        });
    }
    queries
}

/// Returns the upload and the numbers of the parts that a command joins, if it joins any.
pub fn joined_parts(command: &Command) -> Option<(&Multipart, Vec<u32>)> {
    let Command::CompleteMultipart { upload, completion } = command.innermost() else {
        return None;
    };
    Some((upload, completion.parts.iter().map(|(number, _)| *number).collect()))
}

/// Returns whether a command appends to a file. This allocates nothing.
pub fn appends(command: &Command) -> bool {
    match command.innermost() {
        Command::Batch { parts } => parts.iter().any(|part| appends(&part.command)),
        Command::Append { .. } | Command::AppendStaged { .. } => true,
        _ => false,
    }
}

/// Returns whether a command builds a file or a part from bytes that are already stored. This
/// allocates nothing.
pub fn reuses_bytes(command: &Command) -> bool {
    match command.innermost() {
        Command::Batch { parts } => parts.iter().any(|part| reuses_bytes(&part.command)),
        Command::Copy { .. }
        | Command::CopyObject { .. }
        | Command::CopyPart { .. }
        | Command::CompleteMultipart { .. } => true,
        _ => false,
    }
}
