//! [`TolerantReader`] reads as much of a corrupted log as the disk still returns, so that one bad
//! sector does not make a salvage lose the whole segment.

use std::cell::Cell;

use bytes::Bytes;

use crate::disk::is_zeroed;
use crate::segments::record::{HEADER_BYTES, Header, ParsedHeader};
use crate::{DiskError, DiskFiles, FileId};

/// The smallest unit, in bytes, in which a disk loses data.
const SECTOR_BYTES: usize = 4096;

/// A wrapper around a disk that returns zeros for unreadable sectors, and corrects the header of a
/// segment if a single byte of it is wrong. `read_range` does neither.
pub(super) struct TolerantReader<'a, D> {
    disk: &'a D,
    /// The file and offset of the last byte that could not be read.
    pub(super) unreadable: Cell<Option<(FileId, u64)>>,
}

impl<'a, D: DiskFiles> TolerantReader<'a, D> {
    pub(super) fn new(disk: &'a D) -> Self {
        Self { disk, unreadable: Cell::new(None) }
    }

    /// Reads the first `length` bytes of a file sector by sector, and leaves unreadable sectors
    /// zero.
    fn read_sectors(&self, file: FileId, length: usize) -> Result<Bytes, DiskError> {
        let mut bytes = vec![0; self.disk.size(file)?.min(length as u64) as usize];
        for (sector, at) in bytes.chunks_mut(SECTOR_BYTES).zip((0..).step_by(SECTOR_BYTES)) {
            match self.disk.read_range(file, at, sector.len()) {
                Ok(read) if read.len() == sector.len() => sector.copy_from_slice(&read),
                Ok(_) | Err(DiskError::Unreadable { .. }) => {
                    let last_byte = Some((file, at + sector.len() as u64 - 1));
                    self.unreadable.set(self.unreadable.get().max(last_byte));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(bytes.into())
    }
}

impl<D: DiskFiles> DiskFiles for TolerantReader<'_, D> {
    fn files(&self) -> Result<Vec<FileId>, DiskError> {
        self.disk.files()
    }

    fn read(&self, file: FileId) -> Result<Bytes, DiskError> {
        self.read_prefix(file, usize::MAX)
    }

    fn read_prefix(&self, file: FileId, length: usize) -> Result<Bytes, DiskError> {
        let bytes = match self.disk.read_prefix(file, length) {
            Err(DiskError::Unreadable { .. }) => self.read_sectors(file, length)?,
            read => read?,
        };
        let FileId::Log(number) = file else { return Ok(bytes) };
        Ok(match corrected_header(number, &bytes) {
            Some(header) => [&header[..], &bytes[HEADER_BYTES..]].concat().into(),
            None => bytes,
        })
    }

    fn read_range(&self, file: FileId, at: u64, length: usize) -> Result<Bytes, DiskError> {
        self.disk.read_range(file, at, length)
    }
}

/// Returns the corrected header of a segment, if the header is invalid but changing one byte makes
/// it valid.
///
/// Headers store the *salt*, a random input to the checksums of all records. This header may hold
/// the only copy of it, and without the salt no record can be verified.
fn corrected_header(number: u64, file: &[u8]) -> Option<[u8; HEADER_BYTES]> {
    let is_valid = |bytes: &[u8]| !matches!(Header::of(number, bytes), ParsedHeader::Nothing);
    let found: [u8; HEADER_BYTES] = *file.first_chunk()?;
    if is_zeroed(&found) || is_valid(&found) {
        return None;
    }

    // A header is short, so try every value for every byte.
    for at in 0..HEADER_BYTES {
        for byte in 0..=u8::MAX {
            let mut header = found;
            header[at] = byte;
            if is_valid(&header) {
                return Some(header);
            }
        }
    }
    None
}
