//! This module reads and writes the file `identity`, which says which server a data directory
//! belongs to. The file is text, with a name and a value on each line:
//!
//! | line | meaning |
//! |---|---|
//! | `format N` | which binaries may open the directory (see below) |
//! | `cluster UUID`, `server N` | the cluster and the server that the directory belongs to |
//! | `founders N,N,...` | the initial members, as `jangada init` or `salvage` has named them |
//! | `founding unanimous` | bootstrapping needs all initial members, not only a majority |
//! | `founding-level N` | the initial feature level, if this server helps to bootstrap |
//! | `machine NAME` | the state machine, once a server has started from the directory |
//! | `charter ...` | distinguishes two bootstraps of the same cluster |
//!
//! **The format** keeps older binaries away from data that they do not understand. It is the
//! feature level that a binary must support, and a server raises it before it stores any data of a
//! higher level. A server that takes part in the cluster's first election raises it to the value of
//! `founding-level`. If the directory belongs to a custom state machine that has a name, 1000 is
//! added, so level 2 is written as `format 1002`.
//!
//! **The charter** distinguishes two clusters that were bootstrapped with the same cluster UUID and
//! settings. Each initial member draws a random UUID for its disk. Before the first vote, these
//! members agree on a list of their disk UUIDs, which is the charter. The line has three forms:
//!
//! - `charter new` is written by `jangada init`. No charter has been agreed yet.
//! - `charter salvaged TERM` is written by a salvage, which turns one server's data into a new
//!   cluster that begins in `TERM`. The line says that this cluster has not started yet, so it is
//!   ignored once the server has a later term.
//! - `charter DISK ROUND N=DISK,...` is written by a server before it votes or accepts an entry.
//!   `DISK` is the UUID of the server's own disk, or `-` if the server has joined.
//!   `ROUND` is the round of the bootstrap protocol in which the initial members agreed. The list
//!   has the server ID and the disk UUID of each initial member that took part.
//!
//! The cluster's *bootstrap ID* is the XOR of the disk UUIDs in that list, with the UUID version
//! bits set to 4. Older releases keep the `charter` line, but ignore it and draw no disk UUID. So a
//! cluster has no bootstrap ID in these cases:
//!
//! - The list is empty, which is written as `-`.
//! - The list contains the nil UUID, which stands for an initial member of an older release.
//! - The directory has log entries, but no list.

use std::io;
use std::num::ParseIntError;

use jangada_raft::{MachineName, ServerId};

use super::error::DataDirError;
use super::{DataPath, ExpectedIdentity, Identity};

/// The name of the file.
pub(super) const IDENTITY_FILE: &str = "identity";
/// The name of the file while it is being written.
pub(super) const NEW_IDENTITY_FILE: &str = "identity.new";
/// The newest format of a data directory that this binary can read.
///
/// A directory's format is the feature level that a binary must support, so that older binaries
/// refuse the directory. The files of the log have a separate format number.
pub const NEWEST_FORMAT: u32 = jangada_raft::internal::NEWEST_LEVEL;
/// Added to the format if the directory belongs to a named custom state machine. Older binaries,
/// which do not check the name, then refuse the directory.
const NAMED: u32 = 1000;

/// What the file says about feature levels.
#[derive(Clone, Copy)]
pub(super) struct Levels {
    /// The highest feature level of any data in the directory.
    pub(super) format: u32,
    /// The level at which the cluster begins if this server takes part in bootstrapping it.
    ///
    /// This is separate from `format`, because it is not known in advance whether the server will
    /// take part. The new directory may only replace a lost one, in a cluster that already exists.
    pub(super) founding: Option<u32>,
}

impl Levels {
    /// The levels of a new directory, which any binary can read.
    pub(super) const FIRST: Self = Self { format: 1, founding: None };
}

/// What the file says about the cluster's bootstrap. A server that joins does not know the initial
/// members.
#[derive(Default)]
pub(super) struct Founders {
    /// The initial members.
    pub(super) servers: Vec<ServerId>,
    /// Whether bootstrapping needs all initial members, and not only a majority.
    pub(super) unanimous: bool,
    /// The value of the line `charter`. The server's network layer keeps it up to
    /// date.
    pub(super) charter: Option<String>,
}

/// Formats all lines of the file except `format` and `machine`, which `replace` adds.
fn text(identity: &Identity, founders: &Founders, levels: Levels) -> String {
    let Identity { cluster, server } = identity;
    let mut text = format!("cluster {cluster}\nserver {}\n", server.0);
    if !founders.servers.is_empty() {
        let servers: Vec<_> = founders.servers.iter().map(|id| id.0.to_string()).collect();
        text += &format!("founders {}\n", servers.join(","));
    }
    if founders.unanimous {
        text += "founding unanimous\n";
    }
    if let Some(charter) = &founders.charter {
        text += &format!("charter {charter}\n");
    }
    if let Some(level) = levels.founding {
        text += &format!("founding-level {level}\n");
    }
    text
}

/// Durably writes the file, and replaces an existing one.
pub(super) fn write(
    directory: &DataPath,
    identity: &Identity,
    founders: &Founders,
    levels: Levels,
    machine: Option<MachineName>,
) -> Result<(), DataDirError> {
    replace(directory, levels.format, machine, &text(identity, founders, levels))
}

/// Durably changes the format, and nothing else.
pub(super) fn set_format(directory: &DataPath, format: u32) -> Result<(), DataDirError> {
    replace(directory, format, machine(directory)?, &load(directory)?)
}

/// Durably changes the state machine, and nothing else.
pub(super) fn set_machine(directory: &DataPath, machine: MachineName) -> Result<(), DataDirError> {
    replace(directory, levels(directory)?.format, Some(machine), &load(directory)?)
}

/// Durably changes the charter, and nothing else.
pub(super) fn set_charter(directory: &DataPath, charter: &str) -> Result<(), DataDirError> {
    let text = load(directory)?;
    let other_lines: Vec<_> = text.lines().filter(|line| !line.starts_with("charter ")).collect();
    let new_text = other_lines.join("\n") + "\ncharter " + charter;
    replace(directory, levels(directory)?.format, machine(directory)?, &new_text)
}

/// Durably rewrites the file. The lines `format` and `machine` come from the arguments of those
/// names, and all other lines come from `text`.
fn replace(
    directory: &DataPath,
    format: u32,
    machine: Option<MachineName>,
    text: &str,
) -> Result<(), DataDirError> {
    // The reserved names are `files` and `unnamed`. Any other name is a named custom state machine.
    let is_named = machine.is_some_and(|name| !name.is_reserved());
    let format = if is_named { format + NAMED } else { format };

    let mut lines = vec![format!("format {format}")];
    let is_kept = |line: &&str| !line.starts_with("format ") && !line.starts_with("machine ");
    lines.extend(text.lines().filter(is_kept).map(str::to_owned));
    if let Some(name) = machine {
        lines.push(format!("machine {name}"));
    }

    let new_text = lines.join("\n") + "\n";
    let file = directory.join(IDENTITY_FILE);
    file.replace(&new_text).map_err(|error| DataDirError::io("write", &file.path, &error))
}

/// Reads the text of the file.
fn load(directory: &DataPath) -> Result<String, DataDirError> {
    let file = directory.join(IDENTITY_FILE);
    file.read_to_string().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => DataDirError::NotFound { path: directory.path.clone() },
        _ => DataDirError::within(directory, "read", &file.path, &error),
    })
}

/// Returns the value of the first line with this name.
fn value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map(str::trim)
}

/// Reads what the file says about the bootstrap. The list of initial members is empty if the server
/// joined the cluster later.
pub(super) fn founders(directory: &DataPath) -> Result<Founders, DataDirError> {
    let text = load(directory)?;
    let charter = value(&text, "charter").map(str::to_owned);
    let Some(founders) = value(&text, "founders") else {
        return Ok(Founders { charter, ..Founders::default() });
    };

    let servers: Result<_, ParseIntError> =
        founders.split(',').map(|id| id.parse().map(ServerId)).collect();
    let path = directory.path.join(IDENTITY_FILE);
    let servers = servers.map_err(|_| DataDirError::Unreadable { path, what: "founders" })?;
    Ok(Founders { servers, unanimous: value(&text, "founding") == Some("unanimous"), charter })
}

/// Reads the feature levels, and fails if this binary does not support the directory's format.
pub(super) fn levels(directory: &DataPath) -> Result<Levels, DataDirError> {
    let text = load(directory)?;
    let unreadable =
        |what| DataDirError::Unreadable { path: directory.path.join(IDENTITY_FILE), what };
    // Parses the value of a line. Returns `None` if there is no such line, and `Some(Err(_))` if
    // its value is not a number.
    let number = |name| value(&text, name).map(|it| it.parse().map_err(|_| unreadable(name)));
    let found: u32 = number("format").ok_or_else(|| unreadable("format"))??;

    // Remove the offset that marks a named state machine.
    let offset = if found >= NAMED { NAMED } else { 0 };
    let format = found - offset;
    if !(1..=NEWEST_FORMAT).contains(&format) {
        let reads = NEWEST_FORMAT + offset;
        return Err(DataDirError::Format { path: directory.path.clone(), found, reads });
    }
    if offset == NAMED && value(&text, "machine").is_none() {
        return Err(unreadable("machine"));
    }
    Ok(Levels { format, founding: number("founding-level").transpose()? })
}

/// Reads the name of the state machine, if there is one.
pub(super) fn machine(directory: &DataPath) -> Result<Option<MachineName>, DataDirError> {
    // Check the format first, because the other lines may differ in another format.
    levels(directory)?;
    let name = value(&load(directory)?, "machine").map(str::parse).transpose();
    let path = directory.path.join(IDENTITY_FILE);
    name.map_err(|_| DataDirError::Unreadable { path, what: "machine" })
}

/// Reads the identity of the directory's server. Fails if it differs from `expected`.
pub(super) fn read(
    directory: &DataPath,
    expected: ExpectedIdentity,
) -> Result<Identity, DataDirError> {
    let path = directory.path.join(IDENTITY_FILE);
    let text = load(directory)?;
    let value = |name| value(&text, name);
    let unreadable = |what| DataDirError::Unreadable { path: path.clone(), what };

    // Check the format first, because the other lines may differ in another format.
    levels(directory)?;
    let cluster = value("cluster").and_then(|it| it.parse().ok()).ok_or(unreadable("cluster"))?;
    let server = value("server").and_then(|it| it.parse().ok()).ok_or(unreadable("server"))?;
    let found = Identity { cluster, server: ServerId(server) };

    // A part of the identity that the caller left open matches whatever was found.
    let expected = Identity {
        cluster: expected.cluster.unwrap_or(found.cluster),
        server: expected.server.unwrap_or(found.server),
    };
    if found == expected {
        Ok(found)
    } else {
        Err(DataDirError::IdentityMismatch { path: directory.path.clone(), found, expected })
    }
}
