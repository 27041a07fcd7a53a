//! A [`StorageError`] says why a server cannot start or continue with its disk. The messages are
//! written for the operator who has to act on them.
//!
//! Users' scenarios may match the text of these messages, with `expect refused because TEXT`. So a
//! message that has been released may only be extended at its end.

use std::fmt;

use easy_ext::ext;
use jangada_raft::{ChunkId, Index};

use super::disk::{DiskError, FileId};
use crate::identity::Identity;

/// Why a server must not start, or must not continue.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// There is no log.
    #[error(
        "its disk has no log: it was never formatted, or all its data is lost. Without its log, \
         the server could vote twice in a term, and lose writes that it acknowledged: it must join \
         again with an empty disk, and get everything from the others. If there are none, restore \
         a backup into a new cluster"
    )]
    NotFormatted,
    /// The disk cannot be formatted, because it already has this file.
    #[error("its disk already has {0}; only an empty disk is formatted")]
    NotEmpty(FileId),
    /// A record of the log is corrupted or missing, although it had been fsynced.
    #[error(
        "{file} is corrupted at byte {at}: record {sequence} is missing, although another one shows \
         that it was fsynced. It may have held acknowledged data: the server must join again with \
         an empty disk, and get everything from the others. If there are none, salvage it, or \
         restore a backup into a new cluster"
    )]
    Damaged {
        /// The file.
        file: FileId,
        /// Where in the file, in bytes.
        at: u64,
        /// The sequence number of the missing record.
        sequence: u64,
    },
    /// A file is shorter than it was created, and there is no way to tell what the missing part
    /// held.
    #[error(
        "{file} is truncated: it has {bytes} bytes, but had more when it was created, and a crash \
         cannot shorten it. The missing part may have held acknowledged data: the server must join \
         again with an empty disk, and get everything from the others. If there are none, salvage \
         it, or restore a backup into a new cluster"
    )]
    Truncated {
        /// The file.
        file: FileId,
        /// How many bytes it has.
        bytes: u64,
    },
    /// A running server can no longer read entries that are in its log.
    #[error(
        "{file} cannot be read at byte {at}, where it has entries of the log. Restart the server: \
         it then reads its whole log, and reports what is corrupted"
    )]
    Unreadable {
        /// The file.
        file: FileId,
        /// Where in the file, in bytes.
        at: u64,
    },
    /// The disk reported an error for a part of the log while the server was starting.
    #[error(
        "{0}. Check the disk, then start the server again. If that does not help, it must join \
         again with an empty disk, and get everything from the others. If there are none, salvage \
         it, or restore a backup into a new cluster"
    )]
    ReadFailed(DiskError),
    /// A salvage is not possible, because the log is corrupted where it may have held data that the
    /// salvage needs.
    #[error("{file} is corrupted at byte {at}, where the log may have lost {what}")]
    #[non_exhaustive]
    RecordLost {
        /// The file.
        file: FileId,
        /// Where in the file, in bytes.
        at: u64,
        /// A description of the data that may have been lost.
        what: &'static str,
    },
    /// A chunk of the snapshot cannot be read.
    #[error(
        "chunk {chunk} of its snapshot is corrupted or missing: {}",
        .unreadable.map_or("none of its packs has it".to_owned(), |(file, at)| {
            format!("{file} cannot be read at byte {at}")
        })
    )]
    ChunkLost {
        /// The chunk.
        chunk: ChunkId,
        /// The chunk's file and offset in bytes. If those are unknown, this is the first place in a
        /// pack that does not hold a valid chunk, if there is such a place.
        unreadable: Option<(FileId, u64)>,
    },
    /// The chunks of the snapshot are intact, but do not make up a valid state.
    #[error(
        "the snapshot on its disk cannot be restored: {0}. It was taken by another state \
         machine, by another version of jangada, or by one with a bug; replace the server by a new \
         one with a new number, or start the binary that took the snapshot"
    )]
    Snapshot(String),
    /// This server's state differs from the state that a majority of the servers agrees on, from
    /// the entry at this index on.
    #[error(
        "its state differs from that of a majority from entry {0} on: its disk or its memory is \
         corrupted, or it runs another version. After a restart it applies its log again; if it \
         fails again, replace it by a new server with a new number"
    )]
    Diverged(Index),
    /// A state machine that keeps its state on disk cannot read or write it.
    #[error("its state machine has failed: {0}")]
    Machine(String),
    /// The log belongs to another server.
    #[error("{file} belongs to {found}, but this is {expected}: the server has the wrong disk")]
    IdentityMismatch {
        /// The file.
        file: FileId,
        /// The identity in the file.
        found: Identity,
        /// The identity of this server.
        expected: Identity,
    },
    /// The log has the format of another version.
    #[error(
        "{file} has format {found}; this version of jangada reads format {expected}: run the \
         version that wrote the file"
    )]
    Format {
        /// The file.
        file: FileId,
        /// Its format.
        found: u32,
        /// The format that can be read.
        expected: u32,
    },
    /// There is no space to format the disk.
    #[error(
        "its disk has no space for the {bytes} bytes of a new log: free some space, then try again"
    )]
    NoRoom {
        /// How many bytes are needed.
        bytes: u64,
    },
    /// Too many bytes are waiting in memory to be written to the disk.
    #[error(
        "{bytes} bytes are waiting for its disk, and the limit is {limit}: the disk is full, or \
         hangs. Check the disk, then restart the server"
    )]
    Backlog {
        /// How many bytes are waiting.
        bytes: u64,
        /// How many bytes may wait.
        limit: u64,
    },
    /// The disk failed.
    #[error("{0}. Check the disk, then restart the server")]
    Disk(DiskError),
}

impl From<DiskError> for StorageError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::Unreadable { .. } => Self::ReadFailed(error),
            error => Self::Disk(error),
        }
    }
}

impl StorageError {
    /// Returns whether the server can serve again only after its log is recreated
    /// ([`reformat_joining`](super::DataDir::reformat_joining)).
    pub fn must_join_again(&self) -> bool {
        self.is_corrupted_log() || matches!(self, Self::ChunkLost { .. })
    }

    /// Returns whether the log itself is missing or corrupted. The loss of a snapshot's chunk does
    /// not count.
    pub(crate) fn is_corrupted_log(&self) -> bool {
        matches!(
            self,
            Self::NotFormatted
                | Self::Damaged { .. }
                | Self::Truncated { .. }
                | Self::ReadFailed(_)
                | Self::RecordLost { .. }
        )
    }
}

/// The methods of [`StorageError`] that only jangada's own crates use. They are not part of the
/// public API.
#[ext(StorageErrorExt)]
pub impl StorageError {
    /// Returns whether an operator should look at the server before it serves again: its data is
    /// corrupted, or its state differs from the other servers' state.
    fn needs_operator(&self) -> bool {
        self.must_join_again() || matches!(self, Self::Snapshot(_) | Self::Diverged(_))
    }
}

/// An incomplete write at the end of a log, left by a server that stopped while writing. No fsync
/// covered the write, so it was never acknowledged, and recovery cuts it off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TornTail {
    /// The file.
    pub file: FileId,
    /// The first byte that is cut off.
    pub at: u64,
}

impl fmt::Display for TornTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the torn tail of its log, from byte {} of {} on", self.at, self.file)
    }
}
