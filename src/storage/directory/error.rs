//! A [`DataDirError`] says why a data directory cannot be created or opened. The messages are
//! written for the operator who has to act on them.

use std::io;
use std::path::{Path, PathBuf};

use jangada_raft::MachineName;
use jangada_raft::internal::prelude::*;
use rustix::process::geteuid;

use super::{DataPath, Identity};
use crate::{DiskError, MachineMismatch, StorageError};

/// Why a data directory cannot be created or opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// There is no data directory.
    #[error(
        "{path} is not a data directory: it has no file `identity`. Check the path, which often \
         ends in `/data`. If its disk is not mounted, mount it. To start a server without its data, \
         create an empty data directory with `jangada \
         join` if the cluster exists, or with `jangada init` for a new cluster"
    )]
    NotFound {
        /// The directory.
        path: PathBuf,
    },
    /// A part of the directory was deleted or replaced while it was open.
    #[error(
        "{path} was deleted or replaced while the server ran, so the server stops. If the \
         directory was only moved, move it back. Otherwise, do not start from a copy: move any \
         remaining files away, and run `jangada join`. If a majority of the servers is affected, \
         restore from the archive or a backup"
    )]
    #[non_exhaustive]
    Vanished {
        /// The file or folder.
        path: PathBuf,
    },
    /// A data directory cannot be created here, because the directory is not empty.
    #[error(
        "{path} already has {entry:?} in it: a data directory can only be created in a new or \
         empty directory. Move the old contents away if they are not needed"
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The name of one file or subdirectory in the directory.
        entry: String,
    },
    /// Another process is using the directory.
    #[error(
        "{path} is in use by another process{}: two servers must not share a directory. Stop the \
         other one first",
        .process.map_or(String::new(), |id| format!(" (pid {id})"))
    )]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The ID of the other process, if it could be read.
        process: Option<u32>,
    },
    /// Users other than its owner have access to the directory.
    ///
    /// This error is never returned, and a server only logs a warning. Platforms such as Kubernetes
    /// set the permissions of a volume at each mount, so a `chmod` would not last.
    #[error(
        "users other than its owner have access to {path} (mode {mode:03o}), and so to all data in \
         it: run `chmod 700 {path}`, then start again"
    )]
    InsecureMode {
        /// The directory.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// The directory's file `identity` is not valid.
    #[error(
        "{path} has no valid {what}: the file is corrupted, or was not written by jangada. Its \
         lines must be `format NUMBER`, `cluster UUID` and `server NUMBER`{}",
        match *what {
            "machine" => ", and `machine NAME`",
            "cluster" => {
                ". Correct that line. If you do not know the UUID, enter any UUID: the next error \
                 then names the one that the log belongs to"
            }
            _ => "",
        }
    )]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What is missing or invalid.
        what: &'static str,
    },
    /// This version of jangada cannot read the directory's format.
    #[error(
        "{path} has format {found}; this version of jangada reads formats up to {reads}: upgrade \
         jangada"
    )]
    Format {
        /// The directory.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest format that can be read.
        reads: u32,
    },
    /// The directory belongs to another server.
    #[error(
        "{path} belongs to {found}, but this is {expected}: use this server's own data directory, \
         or start the server that owns this one"
    )]
    IdentityMismatch {
        /// The directory.
        path: PathBuf,
        /// The identity in the directory.
        found: Identity,
        /// The identity that was expected.
        expected: Identity,
    },
    /// The directory belongs to another state machine.
    #[error(transparent)]
    Machine(#[from] MachineMismatch),
    /// The directory already names a state machine, so it cannot be
    /// [adopted](super::DataDir::adopt).
    #[error(
        "{path} already belongs to {}. If that name is wrong, or the state machine was renamed, \
         add `--replace {found}`",
        found.described()
    )]
    #[non_exhaustive]
    HasMachine {
        /// The directory.
        path: PathBuf,
        /// The name that the directory records.
        found: MachineName,
    },
    /// A request to reformat the directory was refused, because its log is not corrupted.
    #[error(
        "{path} is not corrupted: start its server normally. Recreating the directory would lose \
         acknowledged data"
    )]
    Sound {
        /// The directory.
        path: PathBuf,
    },
    /// The directory could not be [salvaged](super::DataDir::salvage).
    #[error("{path} cannot be salvaged: {error}")]
    SalvageFailed {
        /// The directory.
        path: PathBuf,
        /// Why the salvage failed.
        error: String,
    },
    /// The directory's log cannot be used.
    #[error("{path}: {error}")]
    Storage {
        /// The directory of the log.
        path: PathBuf,
        /// The identity of its server.
        identity: Identity,
        /// Why the log cannot be used.
        error: Box<StorageError>,
    },
    /// The operating system returned an error.
    #[error("could not {action} {path}: {error}")]
    Io {
        /// What was attempted.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        error: String,
    },
}

impl DataDirError {
    pub(super) fn io(action: &'static str, path: &Path, error: &io::Error) -> Self {
        Self::Io { action, path: path.to_owned(), error: error.to_string() }
    }

    /// Creates an I/O error about the file `path` within the existing data directory `data`. If the
    /// file or the directory belongs to another user, the message says so.
    pub(super) fn within(
        data: &DataPath,
        action: &'static str,
        path: &Path,
        error: &io::Error,
    ) -> Self {
        Self::io_with_hint(data, action, path.to_owned(), error.to_string())
    }

    /// Creates an `Io` error, and appends advice to its message if `data` or `path` belongs to
    /// another user.
    fn io_with_hint(
        data: &DataPath,
        action: &'static str,
        path: PathBuf,
        mut error: String,
    ) -> Self {
        let owner = |path: &Path| data.volume.metadata(path).ok()?.owner;
        let owners = (owner(&data.path), owner(&path));
        if let Some(hint) = ownership_hint(&data.path, owners, geteuid().as_raw()) {
            error.push_str(&hint);
        }
        Self::Io { action, path, error }
    }

    /// Creates an error about the log in `folder`.
    pub(super) fn storage(folder: &DataPath, identity: Identity, error: StorageError) -> Self {
        match error {
            // An I/O error has its own path. Wrapping it in `Storage` would print a second one.
            StorageError::Disk(DiskError::Io { action, path, error }) => {
                Self::io_with_hint(&folder.parent(), action, path.into(), error)
            }
            error => Self::Storage { path: folder.path.clone(), identity, error: Box::new(error) },
        }
    }
}

/// Returns advice to append to an error message if the data directory or a file in it belongs to
/// another user. `data_owner` and `file_owner` are the user IDs of their owners, if known, and
/// `user` is the user ID of this process. Root gets no advice, because root always has access.
pub(super) fn ownership_hint(
    data: &Path,
    (data_owner, file_owner): (Option<u32>, Option<u32>),
    user: u32,
) -> Option<String> {
    const ROOT: u32 = 0;
    if user == ROOT {
        return None;
    }
    let is_other_user = |owner: &u32| *owner != user;
    let data = data.display();

    // Platforms such as Kubernetes mount volumes that belong to root. The usual advice, to run as
    // the directory's owner, would then mean running the server as root.
    if data_owner == Some(ROOT) {
        return Some(format!(
            ". {data} belongs to root, but this is user {user}: run `chown -R {user} {data}` as \
             root, or let a group of this user write to all of it (`fsGroup` in Kubernetes)"
        ));
    }
    if let Some(owner) = data_owner.filter(is_other_user) {
        return Some(format!(
            ". {data} belongs to user {owner}, but this is user {user}: run this as user {owner}"
        ));
    }
    file_owner.filter(is_other_user).map(|owner| {
        format!(
            ". It belongs to user {owner}, perhaps because that user started the server once, but \
             this is user {user}: run `chown -R {user} {data}` as root, then start again"
        )
    })
}
