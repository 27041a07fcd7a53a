//! [`CorrectedDisk`] wraps a disk, finds the corrupted bytes that can be corrected, and returns the
//! right values to its readers. A starting server then writes those values to the disk, whereas a
//! salvage leaves the disk as it is.
//!
//! A record can be corrected if only one of its bytes is wrong (`mod.rs`). In packs, every invalid
//! record is tried. In the log, only headers and the records in holes are tried. A *hole* is a run
//! of records that are invalid, although they are known to have been durable (`recovery/holes.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_raft::Time;

use super::correct;
use crate::disk::{Change, Disk, Outcome, is_zeroed};
use crate::identity::Identity;
use crate::segments::Options;
use crate::segments::record::{CrcSeed, HEADER_BYTES, Record};
use crate::segments::recovery::{CorruptedLog, Hole, Step, recover};
use crate::{DiskError, DiskFiles, FileId, StorageError};

/// The maximum number of bytes that are corrected. A disk with more errors needs to be replaced.
const MAX_CORRECTIONS: usize = 4096;

/// The correct value of each corrupted byte, by its file and offset.
type Corrections = BTreeMap<(FileId, u64), u8>;

/// A disk whose reads return corrected bytes.
pub(crate) struct CorrectedDisk<D> {
    disk: D,
    corrections: Corrections,
}

impl<D: DiskFiles> CorrectedDisk<D> {
    pub(crate) fn new(disk: D) -> Self {
        Self { disk, corrections: Corrections::new() }
    }

    /// Corrects the invalid records of the log that are known to have been durable. Other invalid
    /// records must stay invalid: such a record may be a torn write that an earlier recovery has
    /// cut off, and a later record may have reused its sequence number.
    pub(crate) fn correct_log(&mut self, identity: &Identity, options: &Options) {
        // Repeat until the log can be recovered or nothing new is corrected. A hole may continue in
        // the next segment, and that shows only once its first part is corrected.
        while self.corrections.len() < MAX_CORRECTIONS
            && recover(self, identity, options).is_err()
            && let Ok(log) = CorruptedLog::read(self, identity)
        {
            let mut found = self.correct_headers(&log);
            // Ignore the result of the walk. It fails if the end of the log is corrupted, but has
            // visited the earlier holes by then.
            _ = log.walk(options.segment_bytes, |step| {
                if let Step::Hole(hole) = step {
                    correct_hole(&log, hole, &mut found);
                }
                // Accept every step, so that the walk continues.
                true
            });

            let count_before = self.corrections.len();
            self.corrections.append(&mut found);
            if self.corrections.len() == count_before {
                return;
            }
        }
    }

    /// Returns the corrections for the segments' headers. `CorruptedLog::read` has already
    /// corrected the headers in `log`, so this compares them with those on the disk.
    fn correct_headers(&self, log: &CorruptedLog) -> Corrections {
        let mut found = Corrections::new();
        for (file, bytes, _) in log.segments() {
            let stored = self.read_range(file, 0, HEADER_BYTES).unwrap_or_default();
            for (at, (stored_byte, correct_byte)) in (0..).zip(stored.iter().zip(bytes)) {
                if stored_byte != correct_byte {
                    found.insert((file, at), *correct_byte);
                }
            }
        }
        found
    }

    /// Corrects the records of all packs.
    pub(crate) fn correct_packs(&mut self, identity: &Identity) {
        let files = self.disk.files().unwrap_or_default();
        for file in files.into_iter().filter(|file| matches!(file, FileId::Pack(_))) {
            let bytes = self.disk.read(file).unwrap_or_default();
            self.correct_pack(file, &bytes, CrcSeed::new(identity, file));
        }
    }

    fn correct_pack(&mut self, file: FileId, bytes: &[u8], crc_seed: CrcSeed) {
        let mut at = 0;
        while self.corrections.len() < MAX_CORRECTIONS {
            if let Some(record) = Record::read(bytes, at, crc_seed) {
                // The record is intact.
                at = record.end;
            } else if is_zeroed(&bytes[at..]) {
                // The pack ends here.
                return;
            } else if let Some(size) = correct_at(file, bytes, at, crc_seed, &mut self.corrections)
            {
                // The record had one wrong byte.
                at += size;
            } else if let Some(next) = Record::search(bytes, at, crc_seed, 1).next() {
                // The record cannot be corrected, so continue after the next intact one. The 1 is
                // the lowest sequence number to accept, and every record of a pack has that number.
                at = next.end;
            } else {
                return;
            }
        }
    }

    /// Applies the corrections to bytes that were read from offset `start` of a file.
    fn apply(&self, file: FileId, start: u64, bytes: Bytes) -> Bytes {
        let end = start + bytes.len() as u64;
        let mut corrections = self.corrections.range((file, start)..(file, end)).peekable();
        if corrections.peek().is_none() {
            return bytes;
        }

        let mut bytes = Vec::from(bytes);
        for ((_, at), correct_byte) in corrections {
            bytes[(at - start) as usize] = *correct_byte;
        }
        bytes.into()
    }
}

impl<D: Disk> CorrectedDisk<D> {
    /// Writes the corrected bytes. Returns the disk, and the file and offset of each such byte.
    ///
    /// # Errors
    /// If the disk fails, or is full.
    pub(crate) fn write_back(self) -> Result<(D, Vec<(FileId, u64)>), StorageError> {
        let Self { mut disk, corrections } = self;
        if corrections.is_empty() {
            return Ok((disk, Vec::new()));
        }

        let write = |(&(file, at), &byte)| Change::Write { file, at, bytes: vec![byte].into() };
        disk.submit(corrections.iter().map(write).collect(), Time::default());
        match disk.wait() {
            Outcome::Done => Ok((disk, corrections.into_keys().collect())),
            // A copy-on-write file system needs free space even to overwrite existing bytes.
            Outcome::Full(_) => Err(StorageError::NoRoom { bytes: corrections.len() as u64 }),
            Outcome::Failed(error) => Err(error.into()),
        }
    }
}

/// Adds the corrections for the records of a hole to `found`. Stops at the first record that cannot
/// be corrected, because the offset of the next record is then unknown.
fn correct_hole(log: &CorruptedLog, hole: Hole, found: &mut Corrections) {
    let segment = log.segments().find(|(file, ..)| *file == hole.file);
    let Some((file, bytes, crc_seed)) = segment else { return };

    let mut at = hole.at as usize;
    // `first` and `last` are sequence numbers, so this runs once for each record of the hole.
    for _ in hole.first..=hole.last {
        let Some(size) = correct_at(file, bytes, at, crc_seed, found) else { return };
        at += size;
    }
}

/// Tries to correct the record at offset `at` of a file. On success, adds the correction to `found`
/// and returns the record's size.
fn correct_at(
    file: FileId,
    bytes: &[u8],
    at: usize,
    crc_seed: CrcSeed,
    found: &mut Corrections,
) -> Option<usize> {
    let correction = correct(bytes.get(at..)?, crc_seed.at_offset(at as u64))?;
    let place = (file, (at + correction.offset) as u64);
    found.insert(place, correction.bytes[correction.offset]);
    Some(correction.bytes.len())
}

impl<D: DiskFiles> DiskFiles for CorrectedDisk<D> {
    fn files(&self) -> Result<Vec<FileId>, DiskError> {
        self.disk.files()
    }

    fn read(&self, file: FileId) -> Result<Bytes, DiskError> {
        Ok(self.apply(file, 0, self.disk.read(file)?))
    }

    fn read_prefix(&self, file: FileId, length: usize) -> Result<Bytes, DiskError> {
        Ok(self.apply(file, 0, self.disk.read_prefix(file, length)?))
    }

    fn size(&self, file: FileId) -> Result<u64, DiskError> {
        self.disk.size(file)
    }

    fn read_range(&self, file: FileId, at: u64, length: usize) -> Result<Bytes, DiskError> {
        Ok(self.apply(file, at, self.disk.read_range(file, at, length)?))
    }
}

impl<D: Disk> Disk for CorrectedDisk<D> {
    fn submit(&mut self, changes: Vec<Change>, now: Time) {
        self.disk.submit(changes, now);
    }

    fn poll(&mut self, now: Time) -> Option<Outcome> {
        self.disk.poll(now)
    }

    fn wait(&mut self) -> Outcome {
        self.disk.wait()
    }
}
