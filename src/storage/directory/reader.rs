//! [`Reader`] lists and reads the segments and packs in a log's directory. For a server that
//! starts, it syncs each file and drops it from the page cache first, so that recovery sees only
//! what is durable.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, pread};

use super::writer::{RESERVE, TEMPORARY_SUFFIX};
use crate::disk::{DiskError, DiskFiles, FileId, is_zeroed};

#[derive(Clone)]
pub(super) struct Reader {
    path: PathBuf,
    /// If set, files are neither synced nor dropped from the page cache.
    read_only: bool,
}

/// A disk whose files are read by a [`Reader`].
pub(super) trait HasReader {
    fn reader(&self) -> &Reader;
}

impl HasReader for Reader {
    fn reader(&self) -> &Reader {
        self
    }
}

impl<D: HasReader> DiskFiles for D {
    fn files(&self) -> Result<Vec<FileId>, DiskError> {
        let folder = &self.reader().path;
        let failed = |error| DiskError::io("read", folder, &error);
        let mut files = Vec::new();
        for entry in fs::read_dir(folder).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            files.extend(name.to_str().and_then(FileId::from_name));
        }
        files.sort_unstable();
        Ok(files)
    }

    /// Reads a whole file. An earlier process may have left some of it unsynced, or may have seen a
    /// sync of it fail, so that the page cache and the disk differ. The file is therefore synced,
    /// dropped from the page cache, and read from the disk.
    fn read(&self, id: FileId) -> Result<Bytes, DiskError> {
        self.read_prefix(id, usize::MAX)
    }

    /// Reads the beginning of a file, and copies only the blocks that are not all zeros. Most of a
    /// segment may be zeros, and the buffer stays in memory with its entries; pages that are never
    /// written to take no memory.
    fn read_prefix(&self, id: FileId, length: usize) -> Result<Bytes, DiskError> {
        /// How many bytes are examined at a time.
        const BLOCK: usize = 64 << 10;
        let file = self.reader().open(id, length)?;
        let size = self.size(id)?.min(length as u64) as usize;
        let (mut bytes, mut block) = (vec![0; size], vec![0; size.min(BLOCK)]);
        for (number, part) in bytes.chunks_mut(BLOCK).enumerate() {
            let (read, at) = (&mut block[..part.len()], (number * BLOCK) as u64);
            if let Err(error) = file.read_exact_at(read, at) {
                // Chunks are verified later, and repaired. In the log, zeros could pass for its
                // end.
                if matches!(id, FileId::Log(_)) {
                    let error = error.to_string();
                    return Err(DiskError::Unreadable { file: id, at, error });
                }
            } else if !is_zeroed(read) {
                part.copy_from_slice(read);
            }
        }
        Ok(bytes.into())
    }

    fn size(&self, id: FileId) -> Result<u64, DiskError> {
        let path = self.reader().path_of(id);
        match fs::metadata(&path) {
            Ok(file) => Ok(file.len()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(DiskError::Gone(id)),
            Err(error) => Err(DiskError::io("look at", &path, &error)),
        }
    }

    fn read_range(&self, id: FileId, at: u64, length: usize) -> Result<Bytes, DiskError> {
        let file = open(id, &self.reader().path_of(id))?;
        // The buffer is not zeroed first, which would take as long as reading from the page cache.
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let at = at + bytes.len() as u64;
            match pread(&file, spare_capacity(&mut bytes), at) {
                Ok(1..) | Err(Errno::INTR) => {}
                // Bytes that the disk does not return count as missing.
                Ok(0) | Err(_) => break,
            }
        }
        bytes.truncate(length);
        Ok(bytes.into())
    }
}

impl Reader {
    /// Creates a reader for a server that is starting: whatever it reads is durable.
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), read_only: false }
    }

    /// Creates a reader for an inspection, which changes nothing.
    pub(super) fn read_only(path: &Path) -> Self {
        Self { path: path.to_owned(), read_only: true }
    }

    fn path_of(&self, file: FileId) -> PathBuf {
        self.path.join(file.to_string())
    }

    /// Opens a file to read its first `length` bytes.
    fn open(&self, id: FileId, length: usize) -> Result<File, DiskError> {
        let path = self.path_of(id);
        let file = open(id, &path)?;
        if !self.read_only {
            file.sync_data().map_err(|error| DiskError::io("sync", &path, &error))?;
            drop_cached_pages(&file, length as u64);
        }
        Ok(file)
    }

    /// Removes unfinished files, except for the reserve, which the writer takes over, and makes the
    /// names of the other files durable.
    pub(super) fn clean_up(&self) -> Result<(), DiskError> {
        let failed = |error| DiskError::io("clear up", &self.path, &error);
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let is_left = |name: &str| name.ends_with(TEMPORARY_SUFFIX) && name != RESERVE;
            if entry.file_name().to_str().is_some_and(is_left) {
                fs::remove_file(entry.path()).map_err(failed)?;
            }
        }
        File::open(&self.path).and_then(|folder| folder.sync_all()).map_err(failed)
    }
}

fn open(id: FileId, path: &Path) -> Result<File, DiskError> {
    File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => DiskError::Gone(id),
        _ => DiskError::io("open", path, &error),
    })
}

/// Drops the beginning of a file from the page cache, in whole pages. Not every file system
/// supports this; then, the page cache is used as it is.
#[cfg(target_os = "linux")]
fn drop_cached_pages(file: &File, length: u64) {
    /// A multiple of the page size.
    const PAGE: u64 = 64 << 10;
    let pages = length.checked_next_multiple_of(PAGE).and_then(std::num::NonZeroU64::new);
    let _ = rustix::fs::fadvise(file, 0, pages, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
fn drop_cached_pages(_: &File, _: u64) {}
