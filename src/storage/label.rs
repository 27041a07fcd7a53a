//! The label of a disk names the state machine that its commands and snapshots are for. A server
//! with another state machine refuses to start from that disk, with a [`MachineMismatch`].
//!
//! Two names are *reserved*: `files` for the file store, and `unnamed` for any custom state machine
//! that gives no name. A state machine with any other name is a *named* one. A directory may also
//! have no label at all, because release 0.1.0 records none.

use std::path::{Path, PathBuf};

use easy_ext::ext;
use jangada_raft::MachineName;
use jangada_raft::internal::prelude::*;

/// Why a state machine must not start from a data directory. Its data was not changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MachineMismatch {
    /// The directory records the name of another state machine.
    #[error(
        "{path} belongs to {}, but this binary runs {}: start the binary that it belongs to, or \
         give this binary another data directory. If the name is wrong, or the state machine was \
         renamed, see `jangada adopt --help`",
        found.described(),
        runs.described()
    )]
    #[non_exhaustive]
    Named {
        /// The directory.
        path: PathBuf,
        /// The name that the directory records.
        found: MachineName,
        /// The machine that was to start.
        runs: MachineName,
    },
    /// The directory records no name, but its contents show that it belongs to another state
    /// machine.
    #[error(
        "{path} names no state machine, and its data is that of {}, but this binary runs {}: \
         start the binary that it belongs to, or give this binary another data directory. If the \
         data does belong to this binary, run `jangada adopt {path} --machine {runs}`",
        found.described(),
        runs.described()
    )]
    #[non_exhaustive]
    Contents {
        /// The directory.
        path: PathBuf,
        /// The machine that the data belongs to: [`MachineName::FILES`] or
        /// [`MachineName::UNNAMED`].
        found: MachineName,
        /// The machine that was to start.
        runs: MachineName,
    },
    /// The directory has data, but no evidence that the data belongs to the named machine that was
    /// to start.
    #[error(
        "{path} has data of a state machine without a name, but this binary runs {}: give the \
         binary another data directory. If this is the same state machine, with commands and \
         snapshots in the same format, run `jangada adopt {path} --machine {runs}`",
        runs.described()
    )]
    #[non_exhaustive]
    Unnamed {
        /// The directory.
        path: PathBuf,
        /// The machine that was to start.
        runs: MachineName,
    },
    /// The name could not be written, so nothing would stop another machine from using the
    /// directory.
    #[error("the name of the state machine cannot be recorded: {0}")]
    Unrecorded(String),
}

/// Reads and writes the name of the state machine that a disk belongs to.
pub trait Label {
    /// Returns the path of the disk, for error messages.
    fn path(&self) -> &Path;

    /// Returns the name of the state machine, if the disk has one.
    fn machine(&self) -> Option<MachineName>;

    /// Sets the name in memory only, until the disk is closed. A server does this if the name is
    /// only a guess, or cannot be written.
    fn assume(&self, machine: MachineName);

    /// Sets the name durably.
    ///
    /// # Errors
    /// If the name cannot be written.
    fn record(&self, machine: MachineName) -> Result<(), String>;

    /// Returns whether snapshots may refer to payloads in the log instead of copying them.
    ///
    /// This is false only for a named custom state machine. Its snapshots are encoded separately
    /// from its commands, so they have no payloads to share with the log.
    fn shares_payloads(&self) -> bool {
        self.machine().is_none_or(|it| it.is_reserved())
    }
}

/// The methods of [`MachineMismatch`] that only jangada's own crates use. They are not part of the
/// public API.
#[ext(MachineMismatchExt)]
pub impl MachineMismatch {
    /// Compares `found`, the name that the directory at `path` records, with `runs`, the name of
    /// the machine that is to start from it.
    ///
    /// # Errors
    /// If the names differ.
    fn compare(path: &Path, found: MachineName, runs: MachineName) -> Result<(), MachineMismatch> {
        let path = path.to_owned();
        match found {
            _ if found == runs => Ok(()),
            MachineName::UNNAMED if !runs.is_reserved() => Err(Self::Unnamed { path, runs }),
            _ => Err(Self::Named { path, found, runs }),
        }
    }

    /// Returns the error for a directory that names no state machine. `found` is the machine that
    /// its data belongs to, if that is known, and `runs` is the machine that was to start.
    fn of_contents(path: &Path, found: Option<MachineName>, runs: MachineName) -> Self {
        let path = path.to_owned();
        // The contents can only distinguish the file store from a custom state machine. If neither
        // side is the file store, the data may still belong to `runs`, but nothing proves that.
        match found {
            Some(found) if found == MachineName::FILES || runs == MachineName::FILES => {
                Self::Contents { path, found, runs }
            }
            _ => Self::Unnamed { path, runs },
        }
    }
}
