//! [`SystemVolume`] implements [`Volume`] with the files of the operating system.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::buffer::spare_capacity;
use rustix::io::{Errno, pread};

use super::lock::Lock;
use super::{Access, DataDirError, DirectoryLock, Metadata, Volume, VolumeFile};

/// The real file system, which a server uses outside simulations.
pub(in crate::directory) struct SystemVolume;

impl Volume for SystemVolume {
    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn VolumeFile>> {
        let mut options = File::options();
        match access {
            Access::Read => options.read(true),
            Access::Write => options.read(true).write(true),
            Access::Create => options.write(true).create(true).truncate(true),
            Access::CreateNew => options.write(true).create_new(true),
        };
        Ok(Box::new(options.mode(0o600).open(path)?))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        /// The unit of `st_blocks`, whatever the block size of the file system is.
        const BLOCK: u64 = 512;
        let found = fs::metadata(path)?;
        Ok(Metadata {
            is_dir: found.is_dir(),
            is_file: found.is_file(),
            bytes: found.len(),
            allocated_bytes: found.len().min(found.blocks() * BLOCK),
            owner: Some(found.uid()),
            inode: found.ino(),
        })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().into())).collect()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn space(&self, path: &Path) -> Option<(u64, u64)> {
        // Some file systems report no size at all.
        let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let size = disk.f_blocks.saturating_mul(disk.f_frsize);
        Some((free, size))
    }

    fn lock(&self, directory: &Path) -> Result<DirectoryLock, DataDirError> {
        Ok(Box::new(Lock::acquire(directory)?))
    }

    fn lock_to_read(&self, directory: &Path) -> Result<DirectoryLock, DataDirError> {
        Ok(Box::new(Lock::acquire_to_read(directory)?))
    }

    fn holder(&self, directory: &Path) -> Option<Option<u32>> {
        Lock::holder(directory)
    }

    fn is_symlink(&self, path: &Path) -> bool {
        path.is_symlink()
    }

    fn is_same(&self, one: &Path, other: &Path) -> bool {
        match (fs::canonicalize(one), fs::canonicalize(other)) {
            (Ok(one), Ok(other)) => one == other,
            _ => false,
        }
    }

    fn make_private(&self, path: &Path) -> io::Result<()> {
        fs::set_permissions(path, fs::Permissions::from_mode(0o700))
    }
}

impl VolumeFile for File {
    fn read_at(&self, at: u64, length: usize, buffer: &mut Vec<u8>) -> io::Result<()> {
        // Read directly into the buffer's uninitialized capacity. Zeroing the buffer first would
        // take as long as the read itself, if the data is in the page cache.
        buffer.reserve_exact(length);
        while buffer.len() < length {
            let offset = at + buffer.len() as u64;
            match pread(self, spare_capacity(buffer), offset) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }

        // The buffer's capacity may exceed `length`, so more bytes may have been read than were
        // asked for.
        buffer.truncate(length);
        Ok(())
    }

    fn write_at(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, at)
    }

    #[cfg(target_os = "linux")]
    fn allocate(&self, bytes: u64) -> io::Result<bool> {
        match rustix::fs::fallocate(self, rustix::fs::FallocateFlags::empty(), 0, bytes) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn allocate(&self, _: u64) -> io::Result<bool> {
        Ok(false)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        File::set_len(self, bytes)
    }

    fn sync_all(&self) -> io::Result<()> {
        File::sync_all(self)
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self) {
        let _ = rustix::fs::fadvise(self, 0, None, rustix::fs::Advice::WillNeed);
    }

    #[cfg(target_os = "linux")]
    fn drop_cached_pages(&self, length: u64) {
        /// A multiple of the page size, because only whole pages are dropped.
        const PAGE: u64 = 64 << 10;
        // If `length` is zero or too large to round up, this is `None`, which means the whole file.
        let rounded_length =
            length.checked_next_multiple_of(PAGE).and_then(std::num::NonZeroU64::new);
        let _ = rustix::fs::fadvise(self, 0, rounded_length, rustix::fs::Advice::DontNeed);
    }
}
