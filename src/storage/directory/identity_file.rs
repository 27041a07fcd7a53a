//! The file that identifies a data directory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::num::ParseIntError;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use jangada_raft::ServerId;

use super::error::DataDirError;
use super::{ExpectedIdentity, Identity};

/// The name of the file.
pub(super) const IDENTITY_FILE: &str = "identity";
/// Its name until it is complete.
pub(super) const NEW_IDENTITY_FILE: &str = "identity.new";
/// The format of a data directory; the files of the log have a format of their own.
const FORMAT: u32 = 1;

/// Returns the text of the file: a name and its value in each line.
fn text(identity: &Identity, founders: &[ServerId]) -> String {
    let Identity { cluster, server } = identity;
    let mut text = format!("format {FORMAT}\ncluster {cluster}\nserver {}\n", server.0);
    if !founders.is_empty() {
        let founders: Vec<_> = founders.iter().map(|id| id.0.to_string()).collect();
        text += &format!("founders {}\n", founders.join(","));
    }
    text
}

/// Durably writes the file, and replaces an existing one. There are no `founders` if the server
/// joins the cluster, because it does not know them.
pub(super) fn write(
    directory: &Path,
    identity: &Identity,
    founders: &[ServerId],
) -> Result<(), DataDirError> {
    let path = directory.join(IDENTITY_FILE);
    let new = directory.join(NEW_IDENTITY_FILE);
    let written = (|| {
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(text(identity, founders).as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        File::open(directory)?.sync_all()
    })();
    written.map_err(|error| DataDirError::io("write", &path, &error))
}

fn load(directory: &Path) -> Result<String, DataDirError> {
    let path = directory.join(IDENTITY_FILE);
    fs::read_to_string(&path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => DataDirError::NotFound { path: directory.to_owned() },
        _ => DataDirError::within(directory, "read", &path, &error),
    })
}

fn value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map(str::trim)
}

/// Reads the founders of the cluster; none if the server joined it.
pub(super) fn founders(directory: &Path) -> Result<Vec<ServerId>, DataDirError> {
    let text = load(directory)?;
    let Some(founders) = value(&text, "founders") else { return Ok(Vec::new()) };
    let founders: Result<_, ParseIntError> =
        founders.split(',').map(|id| id.parse().map(ServerId)).collect();
    let path = directory.join(IDENTITY_FILE);
    founders.map_err(|_| DataDirError::Unreadable { path, what: "founders" })
}

/// Reads the identity, and compares it with the expected one.
pub(super) fn read(directory: &Path, expected: ExpectedIdentity) -> Result<Identity, DataDirError> {
    let (path, text) = (directory.join(IDENTITY_FILE), load(directory)?);
    let value = |name| value(&text, name);
    let unreadable = |what| DataDirError::Unreadable { path: path.clone(), what };
    let format: u32 = value("format").and_then(|it| it.parse().ok()).ok_or(unreadable("format"))?;
    if format != FORMAT {
        return Err(DataDirError::Format { path: directory.into(), found: format, reads: FORMAT });
    }
    let cluster = value("cluster").and_then(|it| it.parse().ok()).ok_or(unreadable("cluster"))?;
    let server = value("server").and_then(|it| it.parse().ok()).ok_or(unreadable("server"))?;
    let found = Identity { cluster, server: ServerId(server) };
    let expected = Identity {
        cluster: expected.cluster.unwrap_or(found.cluster),
        server: expected.server.unwrap_or(found.server),
    };
    match found == expected {
        true => Ok(found),
        false => {
            Err(DataDirError::IdentityMismatch { path: directory.to_owned(), found, expected })
        }
    }
}
