//! The file `identity` identifies the owner of a data directory. It is text, with a name and a
//! value on each line:
//!
//! | line | meaning |
//! |---|---|
//! | `format N` | the feature level that a binary must support, plus 1000 for a named state machine |
//! | `cluster UUID`, `server N` | the owner |
//! | `founders N,N,...` | the first voters, as `jangada init` or `salvage` has named them |
//! | `founding unanimous` | bootstrapping needs all initial members, not only a majority |
//! | `founding-level N` | becomes the format if this server takes part in the first election |
//! | `machine NAME` | the state machine, once a server has started from the directory |
//! | `charter ...` | distinguishes two bootstraps of the same cluster |
//!
//! A server rewrites the format before it stores anything of a higher level.
//!
//! The *charter* records how the cluster was bootstrapped. The line has three forms:
//!
//! - `charter new` is written by `jangada init`.
//! - `charter salvaged TERM` is written by a salvage, and is valid only while the directory is in
//!   that term.
//! - `charter DISK ROUND N=DISK,...` is written by a server before it votes or accepts an entry. It
//!   has the uuid of the server's own disk (`-` if the server has joined), the round in which the
//!   initial members agreed, and a list with the disk of each initial member that took part.
//!
//! The bootstrap ID is the XOR of the disk uuids in the list, marked as a uuid of version 4. A
//! cluster has no such ID if the list is `-`, if the list contains the nil uuid (an initial member
//! of an older release), or if a directory with entries has no list. Older releases keep the line,
//! and ignore it.

use std::io;
use std::num::ParseIntError;

use jangada_raft::{MachineName, ServerId};

use super::error::DataDirError;
use super::{DataPath, ExpectedIdentity, Identity};

/// The name of the file.
pub(super) const IDENTITY_FILE: &str = "identity";
/// The name of the file while it is being written.
pub(super) const NEW_IDENTITY_FILE: &str = "identity.new";
/// The newest format of a data directory; the files of the log have a format of their own. The
/// format is the feature level that a binary must support, so that older binaries refuse the
/// directory.
pub const NEWEST_FORMAT: u32 = jangada_raft::internal::NEWEST_LEVEL;
/// Added to the format if the directory belongs to a named custom state machine. Older binaries,
/// which do not check the name, then refuse the directory.
const NAMED: u32 = 1000;

/// What the file says about feature levels.
#[derive(Clone, Copy)]
pub(super) struct Levels {
    /// The highest feature level of any data in the directory.
    pub(super) format: u32,
    /// The level at which the cluster begins if this server takes part in bootstrapping it. Whether
    /// it will is not known in advance, because the directory may replace a lost one.
    pub(super) founding: Option<u32>,
}

impl Levels {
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

/// Returns the lines of the file, each a name and its value, except for the format and the machine.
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
    let others = text.lines().filter(|line| !line.starts_with("charter "));
    let text = others.collect::<Vec<_>>().join("\n") + "\ncharter " + charter;
    replace(directory, levels(directory)?.format, machine(directory)?, &text)
}

/// Durably rewrites the file with this format and this machine, and with the other lines of `text`.
fn replace(
    directory: &DataPath,
    format: u32,
    machine: Option<MachineName>,
    text: &str,
) -> Result<(), DataDirError> {
    let is_named = machine.is_some_and(|name| !name.is_reserved());
    let format = if is_named { format + NAMED } else { format };
    let is_other = |line: &&str| !line.starts_with("format ") && !line.starts_with("machine ");
    let others = text.lines().filter(is_other).map(str::to_owned);
    let machine = machine.map(|name| format!("machine {name}"));
    let lines: Vec<_> =
        [format!("format {format}")].into_iter().chain(others).chain(machine).collect();
    let text = lines.join("\n") + "\n";
    let file = directory.join(IDENTITY_FILE);
    file.replace(&text).map_err(|error| DataDirError::io("write", &file.path, &error))
}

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

/// Reads what the file says about the bootstrap. It lists no initial members if the server joined.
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

/// Reads the identity, and compares it with the expected one.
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
