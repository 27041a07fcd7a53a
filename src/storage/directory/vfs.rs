//! The log's writer accesses its directory through the trait [`Vfs`] (virtual file system). A
//! server uses [`LogFolder`]. The writer's tests use a model instead, which injects failures, loses
//! data that was not fsynced, and checks that nothing is written twice.

use std::io;

use super::{Access, DataPath, VolumeFile};

/// The operations on the files in a log's directory. A file is identified by its name in that
/// directory.
pub(super) trait Vfs {
    /// The handle of an open file.
    type File;

    /// Creates an empty file, and replaces an existing one.
    fn create(&mut self, name: &str) -> io::Result<Self::File>;

    /// Opens an existing file for writing.
    fn open(&mut self, name: &str) -> io::Result<Self::File>;

    /// Extends a file to this size, with allocated space that reads as zeros. Returns false if the
    /// file system cannot do that without writing the zeros.
    fn allocate(&mut self, file: &Self::File, bytes: u64) -> io::Result<bool>;

    /// Returns how many bytes of a file have space allocated. That is less than its size if the
    /// file is sparse, and 0 if the file does not exist.
    fn allocated_bytes(&self, name: &str) -> u64;

    /// Truncates a file to this size, which frees space.
    fn shorten(&mut self, file: &Self::File, bytes: u64) -> io::Result<()>;

    /// Writes all of `bytes` at the offset `at`.
    fn write(&mut self, file: &Self::File, at: u64, bytes: &[u8]) -> io::Result<()>;

    /// Waits until the bytes of the file, and its size, are durable (`fdatasync`).
    fn sync(&mut self, file: &Self::File) -> io::Result<()>;

    /// Drops about the first `length` bytes of a synced file from the page cache.
    fn drop_cached_pages(&mut self, _name: &str, _length: u64) {}

    /// Renames a file, and replaces an existing one.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Renames a file, and opens it to overwrite its contents.
    fn recycle(&mut self, from: &str, to: &str) -> io::Result<Self::File> {
        self.rename(from, to)?;
        self.open(to)
    }

    /// Removes a file. It is no error if it does not exist.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Fsyncs the directory, which makes the creation, renaming and removal of its files durable.
    fn sync_dir(&mut self) -> io::Result<()>;
}

/// The implementation of `Vfs` that a server uses: the log's directory on a real or simulated
/// volume.
pub(super) struct LogFolder {
    folder: DataPath,
    /// The folder itself, opened in order to sync it.
    dir: Box<dyn VolumeFile>,
}

impl LogFolder {
    pub(super) fn open(folder: &DataPath) -> io::Result<Self> {
        Ok(Self { folder: folder.clone(), dir: folder.open_file(Access::Read)? })
    }
}

impl Vfs for LogFolder {
    type File = Box<dyn VolumeFile>;

    fn create(&mut self, name: &str) -> io::Result<Self::File> {
        self.folder.join(name).open_file(Access::Create)
    }

    fn open(&mut self, name: &str) -> io::Result<Self::File> {
        self.folder.join(name).open_file(Access::Write)
    }

    fn allocate(&mut self, file: &Self::File, bytes: u64) -> io::Result<bool> {
        file.allocate(bytes)
    }

    fn allocated_bytes(&self, name: &str) -> u64 {
        self.folder.join(name).metadata().map_or(0, |it| it.allocated_bytes)
    }

    fn shorten(&mut self, file: &Self::File, bytes: u64) -> io::Result<()> {
        file.set_len(bytes)
    }

    fn write(&mut self, file: &Self::File, at: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_at(at, bytes)
    }

    fn sync(&mut self, file: &Self::File) -> io::Result<()> {
        file.sync_data()
    }

    fn drop_cached_pages(&mut self, name: &str, length: u64) {
        if let Ok(file) = self.folder.join(name).open_file(Access::Read) {
            file.drop_cached_pages(length);
        }
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.folder.rename(from, to)
    }

    fn recycle(&mut self, from: &str, to: &str) -> io::Result<Self::File> {
        self.rename(from, to)?;
        let file = self.open(to)?;
        // To overwrite only part of a page, the kernel needs the page's old contents. Load the file
        // into the page cache now, so that small writes do not wait for the disk to read those
        // pages.
        file.prefetch();
        Ok(file)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.folder.join(name).remove_file()
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        self.dir.sync_all()
    }
}
