//! The segment log reaches its disk through the trait [`Disk`], which real directories and
//! simulated disks implement. A disk has numbered files, and applies and fsyncs one batch of
//! changes at a time.
//!
//! Batches implement group commit: whatever is written while a batch is in flight makes up the next
//! one. Submitting a batch does not block. A real disk hands the batch to a thread of its own, and
//! [`poll`](Disk::poll) returns the outcome when the thread has reported it. A simulated disk knows
//! in advance when the batch will end. Until a batch is done, a crash may leave any part of it.
//!
//! A disk may keep a *reserve*: space that is set aside so that the log can still free space once
//! the disk is full (`segments/disk_full.rs`).

use std::ops::Deref;
use std::path::Path;
use std::{fmt, io};

use bytes::Bytes;
use jangada_raft::{Position, Time};

/// Identifies a file on a disk. Segments and packs are numbered separately, each from 1 upwards. A
/// number is not reused while the file that had it may still exist.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FileId {
    /// A segment of the log.
    Log(u64),
    /// A pack of chunks.
    Pack(u64),
}

/// One step of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// Creates a file of this many bytes, with its space allocated. If the file is `urgent`, it may
    /// take its space from the disk's reserve.
    ///
    /// The new file holds zeros. However, a disk may recycle a segment that was removed
    /// since the disk was opened, and the new segment then holds the old contents. That is safe: a
    /// record's checksum depends on its file's number, and no number is reused while the disk is
    /// open, so none of the old records is valid in the new file.
    ///
    /// The file is durable before a later change of the batch begins. A crash leaves either the
    /// whole file or none, never a shorter one.
    Create { file: FileId, bytes: u64, urgent: bool },
    /// Overwrites the bytes at offset `at`.
    Write { file: FileId, at: u64, bytes: Buffer },
    /// Removes the file; does nothing if it does not exist. A crash before the batch is done may
    /// leave the file, regardless of the other changes.
    Remove { file: FileId },
}

/// The bytes of a write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Buffer {
    /// Bytes that were encoded for the disk. More can be added while the write waits for its batch.
    Owned(Vec<u8>),
    /// The large payload of an entry, which is written without being copied.
    Shared(Bytes),
}

impl From<Vec<u8>> for Buffer {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Owned(bytes)
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl Change {
    pub(crate) fn file(&self) -> FileId {
        match self {
            Self::Create { file, .. } | Self::Write { file, .. } | Self::Remove { file } => *file,
        }
    }
}

/// Returns how many bytes a batch writes.
pub(super) fn bytes_written(changes: &[Change]) -> usize {
    let written = |change: &Change| match change {
        Change::Write { bytes, .. } => bytes.len(),
        Change::Create { .. } | Change::Remove { .. } => 0,
    };
    changes.iter().map(written).sum()
}

/// How a batch has ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The whole batch is durable, including directory entries, and so is everything written
    /// before.
    Done,
    /// There was no space. Any part of the batch may be on the disk. The batch is handed back, and
    /// may be retried unchanged.
    Full(Vec<Change>),
    /// The disk failed. Any part of the batch may be on the disk. The batch must not be retried:
    /// the operating system may have discarded what it could not write, and report the next sync as
    /// a success.
    Failed(DiskError),
}

/// Why a disk cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// A sync failed.
    #[error("fsync failed on its disk, and recent writes may be lost")]
    Sync,
    /// A file no longer exists.
    #[error("{0} is missing on its disk")]
    Gone(FileId),
    /// Reading a part of a file failed.
    #[error("{file} cannot be read at byte {at}: {error}")]
    Unreadable {
        /// The file.
        file: FileId,
        /// Where in the file, in bytes.
        at: u64,
        /// The error of the operating system.
        error: String,
    },
    /// The operating system returned an error.
    #[error("could not {action} {path}: {error}")]
    Io {
        /// What was attempted.
        action: &'static str,
        /// The path.
        path: String,
        /// The error of the operating system.
        error: String,
    },
    /// The thread that writes to the disk has ended.
    #[error("its disk writer thread has exited unexpectedly (this is a bug, please report it)")]
    ThreadEnded,
}

impl DiskError {
    pub(super) fn io(action: &'static str, path: &Path, error: &io::Error) -> Self {
        Self::Io { action, path: path.display().to_string(), error: error.to_string() }
    }
}

/// The read-only half of a [`Disk`].
pub(crate) trait DiskFiles {
    /// Lists the files: first the segments, then the packs, each ordered by number.
    fn files(&self) -> Result<Vec<FileId>, DiskError>;

    /// Reads a whole file. The returned bytes are durable: a real disk first fsyncs whatever an
    /// earlier process left unsynced.
    fn read(&self, file: FileId) -> Result<Bytes, DiskError>;

    /// Reads the first `length` bytes of a file, or fewer if it is shorter. What it returns is as
    /// durable as with [`read`](Self::read).
    fn read_prefix(&self, file: FileId, length: usize) -> Result<Bytes, DiskError> {
        let bytes = self.read(file)?;
        Ok(bytes.slice(..length.min(bytes.len())))
    }

    /// Returns the size of a file in bytes.
    fn size(&self, file: FileId) -> Result<u64, DiskError> {
        Ok(self.read(file)?.len() as u64)
    }

    /// Reads at most `length` bytes of a file from offset `at` on; fewer if the file is shorter.
    fn read_range(&self, file: FileId, at: u64, length: usize) -> Result<Bytes, DiskError>;
}

/// Returns whether all bytes are zero. For speed, it compares whole blocks instead of single bytes,
/// because most of a segment may be zeros.
pub(super) fn is_zeroed(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()])
}

/// A disk that applies batches of changes asynchronously, one at a time.
pub(crate) trait Disk: DiskFiles {
    /// Begins to apply a batch in order, and to sync it. No other batch may be in flight.
    fn submit(&mut self, changes: Vec<Change>, now: Time);

    /// Returns the outcome of the submitted batch if the batch has ended, without blocking. Each
    /// outcome is returned only once.
    fn poll(&mut self, now: Time) -> Option<Outcome>;

    /// Blocks until the submitted batch has ended, and returns its outcome. Must be called only
    /// while a batch is in flight.
    fn wait(&mut self) -> Outcome;

    /// Returns when the batch in flight ends, if the disk knows in advance.
    fn deadline(&self) -> Option<Time> {
        None
    }

    /// Tells the disk whether the large payloads that are written from now on are likely to be read
    /// soon. If not, it need not keep them in the page cache.
    fn expect_reads(&mut self, _is_likely: bool) {}

    /// Returns how many bytes are left of the disk's reserve, if it keeps one. A full reserve has
    /// the size of a segment. After a batch, even an empty one, the disk replenishes the reserve if
    /// there is space again.
    fn reserve(&self) -> Option<u64> {
        None
    }

    /// Returns the bytes that are free for new segments and the total bytes of the disk, or `None`
    /// if they are unknown.
    fn space(&self) -> Option<(u64, u64)> {
        None
    }
}

impl FileId {
    /// Parses a file name as written by [`Display`](fmt::Display).
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let (number, kind) = name.split_once('.')?;
        let number: u64 = number.parse().ok()?;
        let id = match kind {
            "log" => Self::Log(number),
            "pack" => Self::Pack(number),
            _ => return None,
        };

        // Accept only the exact spelling, such as `00000001.log`, and not `1.log`.
        (number > 0 && id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileId::Log(number) => write!(f, "{number:08}.log"),
            FileId::Pack(number) => write!(f, "{number:08}.pack"),
        }
    }
}

/// How much space a storage takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskUsage {
    /// The size of the log's files. For a storage without files, it is the size of the entries'
    /// payloads.
    pub log_bytes: u64,
    /// The last entry that the latest snapshot covers, or index 0 of term 0 if there is no
    /// snapshot.
    pub snapshot: Position,
    /// The bytes of the chunks, including those of unfinished snapshots.
    pub chunk_bytes: u64,
}
