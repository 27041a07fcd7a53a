//! [`Reader`] lists and reads the segments and packs in a log's directory. For a server that
//! starts, it fsyncs each file and drops it from the page cache first, so that recovery sees only
//! what is durable.

use std::io;

use bytes::Bytes;

use super::writer::{RESERVE, TEMPORARY_SUFFIX};
use super::{Access, DataPath, VolumeFile};
use crate::disk::{DiskError, DiskFiles, FileId, is_zeroed};

/// Reads the files in the directory of a log.
#[derive(Clone)]
pub(super) struct Reader {
    folder: DataPath,
    /// If set, files are neither synced nor dropped from the page cache.
    read_only: bool,
}

/// A disk whose files are read by a [`Reader`]. Every such disk implements `DiskFiles`, through the
/// blanket implementation below.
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
        let folder = &self.reader().folder;
        let names =
            folder.read_dir().map_err(|error| DiskError::io("read", &folder.path, &error))?;
        let mut files: Vec<_> =
            names.iter().filter_map(|it| FileId::from_name(it.to_str()?)).collect();
        files.sort_unstable();
        Ok(files)
    }

    /// Reads a whole file. An earlier process may have left some of it unsynced, or may have seen a
    /// sync of it fail, so that the page cache and the disk differ. The file is therefore synced,
    /// dropped from the page cache, and read from the disk.
    fn read(&self, id: FileId) -> Result<Bytes, DiskError> {
        self.read_prefix(id, usize::MAX)
    }

    /// Reads the first `length` bytes of a file.
    ///
    /// The returned buffer stays in memory for as long as the entries in it do, and most of a
    /// segment may be zeros. To save memory, this allocates a zeroed buffer, and copies only the
    /// blocks that are not all zeros into it. Pages that are never written to take no physical
    /// memory.
    fn read_prefix(&self, id: FileId, length: usize) -> Result<Bytes, DiskError> {
        /// How many bytes are examined at a time.
        const BLOCK: usize = 64 << 10;
        let file = self.reader().open(id, length)?;
        let size = self.size(id)?.min(length as u64) as usize;

        let mut bytes = vec![0; size];
        let mut block = Vec::new();
        for (number, destination) in bytes.chunks_mut(BLOCK).enumerate() {
            let at = (number * BLOCK) as u64;
            if let Err(error) = read_exactly(&*file, at, destination.len(), &mut block) {
                // In a pack, leave an unreadable block as zeros, because chunks are verified and
                // repaired later. In a segment, fail: recovery could mistake the zeros for the end
                // of the log.
                if matches!(id, FileId::Log(_)) {
                    let error = error.to_string();
                    return Err(DiskError::Unreadable { file: id, at, error });
                }
            } else if !is_zeroed(&block) {
                destination.copy_from_slice(&block);
            }
        }
        Ok(bytes.into())
    }

    fn size(&self, id: FileId) -> Result<u64, DiskError> {
        let file = self.reader().path_of(id);
        match file.metadata() {
            Ok(metadata) => Ok(metadata.bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(DiskError::Gone(id)),
            Err(error) => Err(DiskError::io("read the metadata of", &file.path, &error)),
        }
    }

    fn read_range(&self, id: FileId, at: u64, length: usize) -> Result<Bytes, DiskError> {
        let file = open(id, &self.reader().path_of(id))?;
        let mut bytes = Vec::new();
        // After a read error, return the bytes that could be read. To the caller, the rest is
        // missing, as if the file were shorter.
        let _ = file.read_at(at, length, &mut bytes);
        Ok(bytes.into())
    }
}

impl Reader {
    /// Creates a reader for a server that is starting: whatever it reads is durable.
    pub(super) fn new(folder: &DataPath) -> Self {
        Self { folder: folder.clone(), read_only: false }
    }

    /// Creates a reader for an inspection, which changes nothing.
    pub(super) fn read_only(folder: &DataPath) -> Self {
        Self { folder: folder.clone(), read_only: true }
    }

    fn path_of(&self, file: FileId) -> DataPath {
        self.folder.join(file.to_string())
    }

    /// Opens a file to read its first `length` bytes. Unless the reader is read-only, this fsyncs
    /// the file and drops those bytes from the page cache, so that they are read from the disk.
    fn open(&self, id: FileId, length: usize) -> Result<Box<dyn VolumeFile>, DiskError> {
        let file_path = self.path_of(id);
        let file = open(id, &file_path)?;
        if !self.read_only {
            file.sync_data().map_err(|error| DiskError::io("sync", &file_path.path, &error))?;
            file.drop_cached_pages(length as u64);
        }
        Ok(file)
    }

    /// Removes the temporary files that an earlier process left, and fsyncs the directory. The file
    /// that reserves space for a full disk also has a temporary name, but it stays, because the
    /// `Writer` reuses it.
    pub(super) fn clean_up(&self) -> Result<(), DiskError> {
        let failed = |error| DiskError::io("clean up", &self.folder.path, &error);
        let is_leftover = |name: &str| name.ends_with(TEMPORARY_SUFFIX) && name != RESERVE;
        for name in self.folder.read_dir().map_err(failed)? {
            if name.to_str().is_some_and(is_leftover) {
                self.folder.join(name).remove_file().map_err(failed)?;
            }
        }
        self.folder.sync_dir().map_err(failed)
    }
}

/// Opens `file` for reading. `id` names the file in the error if it is missing.
fn open(id: FileId, file: &DataPath) -> Result<Box<dyn VolumeFile>, DiskError> {
    file.open_file(Access::Read).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => DiskError::Gone(id),
        _ => DiskError::io("open", &file.path, &error),
    })
}

/// Replaces the contents of `block` with the `length` bytes at offset `at` of a file. Fails if the
/// file ends too early.
fn read_exactly(
    file: &dyn VolumeFile,
    at: u64,
    length: usize,
    block: &mut Vec<u8>,
) -> io::Result<()> {
    block.clear();
    file.read_at(at, length, block)?;
    if block.len() < length { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}
