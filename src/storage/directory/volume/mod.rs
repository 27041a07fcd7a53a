//! A data directory makes all its system calls through the trait [`Volume`]. `system.rs` passes
//! them to the operating system, and a simulation serves them from memory. Unless a method says
//! otherwise, it behaves like the function of the same name in [`std::fs`].

mod lock;
mod system;

use std::io;
use std::path::{Path, PathBuf};

use super::DataDirError;

pub(super) use lock::LOCK;
pub(super) use system::SystemVolume;

/// A file system. Only the owner has access to the files and directories that it creates.
pub trait Volume: Send + Sync {
    /// Opens a file, or a directory that is to be synced.
    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn VolumeFile>>;

    /// Describes what is at a path, following links.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;

    /// Returns the names in a directory.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>>;

    /// Creates a directory in an existing one.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Renames a file or directory within its parent directory. An existing file at `to` is
    /// replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with everything in it.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Returns the free bytes and the total bytes of the disk that holds this path, or `None` if
    /// they are unknown.
    fn space(&self, path: &Path) -> Option<(u64, u64)>;

    /// Locks a data directory against other processes.
    fn lock(&self, directory: &Path) -> Result<DirectoryLock, DataDirError>;

    /// Locks a data directory for reading. This keeps servers from starting in it, and does not
    /// write to it.
    fn lock_to_read(&self, directory: &Path) -> Result<DirectoryLock, DataDirError> {
        self.lock(directory)
    }

    /// Checks whether a process has locked a directory. Returns `None` if no process has,
    /// `Some(Some(pid))` if one has, and `Some(None)` if that process's ID cannot be read.
    fn holder(&self, directory: &Path) -> Option<Option<u32>>;

    /// Returns whether a path is a symbolic link. The default is for a volume without links.
    fn is_symlink(&self, _: &Path) -> bool {
        false
    }

    /// Returns whether two paths lead to the same place.
    fn is_same(&self, one: &Path, other: &Path) -> bool {
        one == other
    }

    /// Restricts access to a directory to its owner. The default does nothing, for a volume without
    /// users.
    fn make_private(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// The lock on a data directory, which is held until this is dropped.
pub type DirectoryLock = Box<dyn Send>;

/// What a file is opened for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Reading an existing file.
    Read,
    /// Reading and writing an existing file.
    Write,
    /// Writing to an empty file, which is created or truncated.
    Create,
    /// Writing to a file that must not exist yet.
    CreateNew,
}

/// What a volume knows about a file or a directory.
#[derive(Clone, Copy, Debug)]
pub struct Metadata {
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Whether it is a regular file.
    pub is_file: bool,
    /// The size in bytes.
    pub bytes: u64,
    /// How many bytes have disk space allocated. This is less than `bytes` for a sparse file.
    pub allocated_bytes: u64,
    /// The user ID of the owner, if the volume has users.
    pub owner: Option<u32>,
    /// The inode number, which distinguishes the file from a replacement, or 0 if the volume has no
    /// inodes.
    pub inode: u64,
}

/// An open file or directory of a [`Volume`].
pub trait VolumeFile: Send {
    /// Reads `length` bytes at offset `at` into `buffer`, which must be empty. Reads fewer bytes if
    /// the file ends first. After an error, `buffer` holds the bytes that could be read.
    fn read_at(&self, at: u64, length: usize, buffer: &mut Vec<u8>) -> io::Result<()>;

    /// Writes all these bytes at offset `at`.
    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()>;

    /// Extends the file to this size, with allocated space that reads as zeros. Returns false if
    /// the file system cannot do that without writing the zeros.
    fn allocate(&self, bytes: u64) -> io::Result<bool>;

    /// Changes the size of the file.
    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// Waits until the file is durable or, for a directory, until its entries are.
    fn sync_all(&self) -> io::Result<()>;

    /// Waits until the bytes of the file, and its size, are durable.
    fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    /// Begins to read the file into the page cache, if the system can do that.
    fn prefetch(&self) {}

    /// Drops the first `length` bytes from the page cache, if the system can do that.
    fn drop_cached_pages(&self, _length: u64) {}
}
