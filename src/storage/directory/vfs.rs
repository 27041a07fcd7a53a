//! The log's writer makes its system calls through the trait [`Vfs`]. Tests replace the operating
//! system with an implementation that fails, or that loses what was not synced.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

/// The files of a log in one directory, by name.
pub(super) trait Vfs {
    type File;

    /// Creates an empty file, and replaces an existing one.
    fn create(&mut self, name: &str) -> io::Result<Self::File>;

    /// Opens an existing file for writing.
    fn open(&mut self, name: &str) -> io::Result<Self::File>;

    /// Extends a file to this size, with allocated space that reads as zeros. Returns false if the
    /// file system cannot do that without writing the zeros.
    fn allocate(&mut self, file: &Self::File, bytes: u64) -> io::Result<bool>;

    /// Returns the size of a file for which space is allocated; less if it is sparse, and 0 if it
    /// does not exist.
    fn allocated_bytes(&self, name: &str) -> u64;

    /// Truncates a file to this size, which frees space.
    fn shorten(&mut self, file: &Self::File, bytes: u64) -> io::Result<()>;

    fn write(&mut self, file: &Self::File, at: u64, bytes: &[u8]) -> io::Result<()>;

    /// Waits until the bytes of the file, and its size, are durable (`fdatasync`).
    fn sync(&mut self, file: &Self::File) -> io::Result<()>;

    /// Renames a file, and replaces an existing one.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Renames a file, and opens it to overwrite its contents.
    fn recycle(&mut self, from: &str, to: &str) -> io::Result<Self::File> {
        self.rename(from, to)?;
        self.open(to)
    }

    /// Removes a file. It is no error if it does not exist.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Waits until the names are durable: files that were created, renamed and removed.
    fn sync_dir(&mut self) -> io::Result<()>;
}

pub(super) struct OsVfs {
    path: PathBuf,
    /// The directory itself, opened in order to sync it.
    dir: File,
}

impl OsVfs {
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        let dir = File::open(&path)?;
        Ok(Self { path, dir })
    }
}

impl Vfs for OsVfs {
    type File = File;

    fn create(&mut self, name: &str) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(self.path.join(name))
    }

    fn open(&mut self, name: &str) -> io::Result<File> {
        OpenOptions::new().write(true).open(self.path.join(name))
    }

    #[cfg(target_os = "linux")]
    fn allocate(&mut self, file: &File, bytes: u64) -> io::Result<bool> {
        use rustix::io::Errno;
        match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn allocate(&mut self, _: &File, _: u64) -> io::Result<bool> {
        Ok(false)
    }

    fn allocated_bytes(&self, name: &str) -> u64 {
        /// The unit of `st_blocks`, whatever the block size of the file system is.
        const BLOCK: u64 = 512;
        // A copy of a file may be sparse.
        let room = |it: fs::Metadata| it.len().min(it.blocks() * BLOCK);
        fs::metadata(self.path.join(name)).map_or(0, room)
    }

    fn shorten(&mut self, file: &File, bytes: u64) -> io::Result<()> {
        file.set_len(bytes)
    }

    fn write(&mut self, file: &File, at: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_all_at(bytes, at)
    }

    fn sync(&mut self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn recycle(&mut self, from: &str, to: &str) -> io::Result<File> {
        self.rename(from, to)?;
        let file = self.open(to)?;
        // Writing less than a page requires the rest of it, and would otherwise wait for the disk.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::WillNeed);
        Ok(file)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        self.dir.sync_all()
    }
}
