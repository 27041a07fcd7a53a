//! [`Writer`] applies the segment log's batches of changes to real files, and fsyncs them, in an
//! order that is safe against a crash at any point.
//!
//! **New files** are created under a temporary name, get their full size, are fsynced, and only
//! then renamed: whatever a crash leaves, no file with a number is shorter than it should be. The
//! zeros of a segment are written in advance to a spare file, a piece after each small batch. An
//! fsync of data written over zeros changes only the contents of the file, whereas one of data
//! written to merely allocated space also updates the journal of the file system. No zeros are
//! written while large batches come. After a segment was removed, the next one overwrites its
//! contents and needs no zeros, so that a log under constant load is written only once.
//!
//! **Removals come first**: they free space, and no other change depends on them.
//!
//! **A reserve** is kept for urgent files, which are the ones that free space
//! (`segments/disk_full.rs`). They take space from it when there is no other. No other file is
//! created unless the reserve is complete.
//!
//! **A full disk** is distinguished from a failing one only where nothing can have been lost. The
//! batch is then retried from its first byte, including its new files. A failed fsync is always a
//! failure, whatever its error says.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use super::DataPath;
use super::vfs::{LogFolder, Vfs};
use crate::disk::{Buffer, Change, DiskError, FileId, Outcome, bytes_written};

/// The name of a new file until it is complete.
const UNFINISHED: &str = "unfinished.new";
/// The name of the file that will be the next segment.
const SPARE: &str = "spare.new";
/// The name of the file that reserves space for files that free some. It has the size of a segment:
/// what waits for space is what a leader sends before it has an answer, which is less.
pub(super) const RESERVE: &str = "reserve.new";
/// The suffix of files that do not belong to the log.
pub(super) const TEMPORARY_SUFFIX: &str = ".new";
/// How many zeros are written at a time: after a small batch, and when a new file needs them.
const ZERO_FILL_BYTES: usize = 256 << 10;
/// Batches that write more than this do not wait for zeros.
pub(super) const LARGE_BATCH_BYTES: usize = 256 << 10;
/// Zeros are written again after this many small batches. Snapshots and small writes make a few of
/// those in the midst of an upload.
const BATCHES_WITHOUT_ZEROS: u32 = 32;
/// Only a large file that is streamed has payloads of this size.
const STREAMED_BYTES: usize = 512 << 10;
/// The end of what was streamed stays in the page cache, because the next write continues its page.
const CACHED_END_BYTES: u64 = 128 << 10;
/// How many removed segments are kept for reuse at most: usually what a snapshot frees.
const MAX_RECYCLED: usize = 2;

pub(super) struct Writer<F: Vfs> {
    vfs: F,
    /// The path of the directory, for error messages.
    path: PathBuf,
    segment_bytes: u64,
    open: BTreeMap<FileId, F::File>,
    spare: Spare<F::File>,
    /// The removed segments that are kept for reuse, under other names.
    recycled: Vec<FileId>,
    /// The size of the reserve: that of a segment, or less if some of it was needed.
    reserve: u64,
    /// How many more small batches it takes until zeros are written again.
    zeros_wait: u32,
    /// The files to which the last batch has streamed a content, and where that ends in each.
    streamed: BTreeMap<FileId, u64>,
}

enum Spare<T> {
    /// There was no space, or an error, which will occur again when the file is needed.
    GivenUp,
    Wanted,
    /// A file of full size, and how many of its bytes have been written.
    Begun(T, u64),
}

struct BatchError {
    error: DiskError,
    /// Whether there was no space, and nothing is lost.
    full: bool,
}

impl Writer<LogFolder> {
    pub(super) fn open(folder: &DataPath) -> Result<Self, DiskError> {
        let vfs = LogFolder::open(folder);
        let vfs = vfs.map_err(|error| DiskError::io("open", &folder.path, &error))?;
        let mut writer = Self::new(vfs, folder.path.clone(), folder.options.segment_bytes);
        writer.reserve = writer.vfs.allocated_bytes(RESERVE);
        // Fill the reserve before other programs take the space. If there is none, the creation of
        // the next file will report that.
        let _ = writer.replenish_reserve();
        Ok(writer)
    }
}

impl<F: Vfs> Writer<F> {
    pub(super) fn new(vfs: F, path: PathBuf, segment_bytes: u64) -> Self {
        let open = BTreeMap::new();
        let spare = Spare::Wanted;
        let recycled = Vec::new();
        Self {
            vfs,
            path,
            segment_bytes,
            open,
            spare,
            recycled,
            reserve: 0,
            zeros_wait: 0,
            streamed: BTreeMap::new(),
        }
    }

    /// Applies a batch, and syncs it.
    pub(super) fn apply(&mut self, changes: Vec<Change>) -> Outcome {
        let reserve = self.reserve;
        match self.try_apply(&changes) {
            Ok(()) => Outcome::Done,
            Err(fault) if fault.full => {
                self.release_space(&changes);
                // Take back what the batch's files got of the reserve, before others fill the same
                // disk.
                let _ = self.grow_reserve(reserve);
                Outcome::Full(changes)
            }
            Err(fault) => Outcome::Failed(fault.error),
        }
    }

    pub(super) fn reserve(&self) -> u64 {
        self.reserve
    }

    /// Returns the size of the files that are ready to become segments.
    pub(super) fn spare_bytes(&self) -> u64 {
        let files = self.recycled.len() + usize::from(matches!(self.spare, Spare::Begun(..)));
        files as u64 * self.segment_bytes
    }

    /// Replenishes the reserve if it is incomplete, and writes some of the next segment's zeros.
    pub(super) fn preallocate(&mut self) {
        if self.replenish_reserve().is_err() || self.zeros_wait > 0 {
            return;
        }
        if matches!(self.spare, Spare::Wanted) || self.unwritten() > 0 {
            let prepared = self.spare().and_then(|(file, written)| {
                let next = self.segment_bytes.min(written + ZERO_FILL_BYTES as u64);
                let written = self.write_zeros(&file, written, next)?;
                self.spare = Spare::Begun(file, written);
                Ok(())
            });
            if prepared.is_err() {
                self.drop_spare();
            }
        }
    }

    /// Drops what the last batch has streamed from the page cache. The next one gets the same pages
    /// again, which costs less than fresh ones, and displaces nothing that is being read.
    pub(super) fn drop_streamed_pages(&mut self) {
        for (file, end) in std::mem::take(&mut self.streamed) {
            self.vfs.drop_cached_pages(&file.to_string(), end - CACHED_END_BYTES);
        }
    }

    /// Returns how many zeros are yet to be written to the spare file.
    fn unwritten(&self) -> u64 {
        match self.spare {
            Spare::Begun(_, written) => self.segment_bytes - written,
            _ => 0,
        }
    }

    fn try_apply(&mut self, changes: &[Change]) -> Result<(), BatchError> {
        // A large batch suspends the writing of zeros for a number of batches.
        self.zeros_wait = if bytes_written(changes) > LARGE_BATCH_BYTES {
            BATCHES_WITHOUT_ZEROS
        } else {
            self.zeros_wait.saturating_sub(1)
        };
        self.streamed.clear();

        let mut dirty = BTreeSet::new();
        let mut renamed = false;
        // Removals come first, because they free space. A new file must not recycle a segment that
        // the same batch removes: until the directory is synced, a crash may bring that segment
        // back.
        let makes_files = changes.iter().any(|it| matches!(it, Change::Create { .. }));
        for change in changes {
            if let Change::Remove { file } = change {
                let removed = self.remove(*file, !makes_files);
                removed.map_err(|error| self.write_error("remove", *file, &error))?;
                renamed = true;
            }
        }

        for change in changes {
            match change {
                Change::Create { file, bytes, urgent } => {
                    self.create(*file, *bytes, *urgent)?;
                    renamed = true;
                }
                Change::Write { file, at, bytes } => {
                    self.write(*file, *at, bytes)?;
                    dirty.insert(*file);
                    if matches!(bytes, Buffer::Shared(payload) if payload.len() >= STREAMED_BYTES) {
                        self.streamed.insert(*file, at + bytes.len() as u64);
                    }
                }
                Change::Remove { .. } => {}
            }
        }

        // Sync each written file once, and the directory if any name has changed.
        for id in dirty {
            let Some(file) = self.open.get(&id) else { continue };
            self.vfs.sync(file).map_err(|error| self.sync_error(&id.to_string(), &error))?;
        }
        if renamed {
            self.vfs.sync_dir().map_err(|error| self.sync_error("", &error))?;
        }
        self.close_finished_files();
        Ok(())
    }

    /// Removes a file, or keeps it for reuse if it can become a segment again.
    fn remove(&mut self, id: FileId, may_keep: bool) -> io::Result<()> {
        self.open.remove(&id);
        let name = id.to_string();
        let keeps = may_keep
            && matches!(id, FileId::Log(_))
            && self.recycled.len() < MAX_RECYCLED
            && !matches!(self.spare, Spare::GivenUp)
            && self.vfs.allocated_bytes(&name) == self.segment_bytes;
        if !keeps {
            return self.vfs.remove(&name);
        }
        self.vfs.rename(&name, &recycled_name(id))?;
        self.recycled.push(id);
        Ok(())
    }

    fn write(&mut self, id: FileId, at: u64, bytes: &[u8]) -> Result<(), BatchError> {
        if !self.open.contains_key(&id) {
            let opened = self.vfs.open(&id.to_string());
            let file = opened.map_err(|error| self.write_error("open", id, &error))?;
            self.open.insert(id, file);
        }
        let file = &self.open[&id];
        self.vfs.write(file, at, bytes).map_err(|error| self.write_error("write to", id, &error))
    }

    /// Creates a file of this size. The file is durable, but its name is not until the directory is
    /// synced.
    fn create(&mut self, id: FileId, bytes: u64, urgent: bool) -> Result<(), BatchError> {
        let is_segment = matches!(id, FileId::Log(_)) && bytes == self.segment_bytes && !urgent;
        let name = if is_segment { SPARE } else { UNFINISHED };

        // Prepare the file under a temporary name. Only an urgent file may be created while the
        // reserve is incomplete.
        let made = (|| {
            if !urgent {
                self.replenish_reserve()?;
            }
            if is_segment {
                let (file, written) = self.spare()?;
                if self.zeros_wait == 0 {
                    self.write_zeros(&file, written, bytes)?;
                }
                return Ok(file);
            }

            // On a full disk, an urgent file takes space from the reserve, and any other file from
            // the spare segments.
            loop {
                match self.create_allocated(name, bytes) {
                    Err(error) if urgent && is_full(&error) && self.reserve > 0 => {
                        self.shrink_reserve(bytes)?;
                    }
                    Err(error) if !urgent && is_full(&error) && self.spare_bytes() > 0 => {
                        self.drop_recycled();
                        self.drop_spare();
                    }
                    made => return made.map(|(file, _)| file),
                }
            }
        })();

        // The file gets its real name only now that it has its full size.
        let made = made.and_then(|file| self.vfs.rename(name, &id.to_string()).map(|()| file));
        let file = made.map_err(|error| self.write_error("make", id, &error))?;
        if is_segment {
            self.spare = Spare::Wanted;
        }
        self.open.insert(id, file);
        Ok(())
    }

    /// Replenishes the reserve. If there is not enough space for all of it, it grows by a part each
    /// time: what may be taken from it depends on its size, not on the free space.
    fn replenish_reserve(&mut self) -> io::Result<()> {
        let whole = self.grow_reserve(self.segment_bytes);
        if whole.is_err() {
            let more = self.reserve + self.segment_bytes / 16;
            let _ = self.grow_reserve(more.min(self.segment_bytes));
        }
        whole
    }

    fn grow_reserve(&mut self, bytes: u64) -> io::Result<()> {
        if self.reserve < bytes {
            let file = match self.reserve {
                0 => self.vfs.create(RESERVE)?,
                _ => self.vfs.open(RESERVE)?,
            };
            if let Err(error) = self.allocate(&file, self.reserve, bytes) {
                // A file system may have kept a partial allocation.
                let _ = self.vfs.shorten(&file, self.reserve);
                return Err(error);
            }
            self.reserve = bytes;
        }
        Ok(())
    }

    /// Releases this much of the reserve to a file for which there was no space, and keeps the
    /// rest, because others may fill the same disk.
    fn shrink_reserve(&mut self, bytes: u64) -> io::Result<()> {
        self.reserve = self.reserve.saturating_sub(bytes);
        let shorter = self.vfs.open(RESERVE);
        let shorter = shorter.and_then(|file| self.vfs.shorten(&file, self.reserve));
        shorter.or_else(|_| {
            self.reserve = 0;
            self.vfs.remove(RESERVE)
        })
    }

    /// Returns the spare file, and how many of its bytes have been written.
    fn spare(&mut self) -> io::Result<(F::File, u64)> {
        let whole = self.segment_bytes;
        match std::mem::replace(&mut self.spare, Spare::Wanted) {
            Spare::Begun(file, written) if written == whole || self.recycled.is_empty() => {
                Ok((file, written))
            }
            _ => match self.recycled.pop() {
                Some(recycled) => Ok((self.vfs.recycle(&recycled_name(recycled), SPARE)?, whole)),
                None => self.create_allocated(SPARE, whole),
            },
        }
    }

    /// Creates a file of this size, and syncs it. Returns how much of it is written zeros: all or
    /// nothing.
    fn create_allocated(&mut self, name: &str, bytes: u64) -> io::Result<(F::File, u64)> {
        let file = self.vfs.create(name)?;
        let zeros = self.allocate(&file, 0, bytes)?;
        Ok((file, zeros))
    }

    /// Extends a file from `current` bytes to this size, and syncs it. Returns how much of it is
    /// written zeros. Removed segments that were kept for reuse are dropped if there is no space.
    fn allocate(&mut self, file: &F::File, current: u64, bytes: u64) -> io::Result<u64> {
        let made = match self.vfs.allocate(file, bytes) {
            Ok(true) => self.vfs.sync(file).map(|()| 0),
            Ok(false) => self.write_zeros(file, current, bytes),
            Err(error) => Err(error),
        };
        match made {
            Err(error) if is_full(&error) && !self.recycled.is_empty() => {
                self.drop_recycled();
                self.allocate(file, current, bytes)
            }
            made => made,
        }
    }

    fn drop_recycled(&mut self) {
        for recycled in std::mem::take(&mut self.recycled) {
            // What is left is removed when the directory is next opened.
            let _ = self.vfs.remove(&recycled_name(recycled));
        }
    }

    /// Writes zeros from offset `from` up to `to`, and syncs them.
    fn write_zeros(&mut self, file: &F::File, from: u64, to: u64) -> io::Result<u64> {
        static ZEROS: [u8; ZERO_FILL_BYTES] = [0; ZERO_FILL_BYTES];
        let mut at = from;
        while at < to {
            let piece = (to - at).min(ZERO_FILL_BYTES as u64);
            self.vfs.write(file, at, &ZEROS[..piece as usize])?;
            at += piece;
        }
        if at > from {
            self.vfs.sync(file)?;
        }
        Ok(at)
    }

    fn drop_spare(&mut self) {
        self.spare = Spare::GivenUp;
        // What is left is removed when the directory is next opened.
        let _ = self.vfs.remove(SPARE);
    }

    /// Removes what a batch without enough space has created: until it is retried, it takes no
    /// space.
    fn release_space(&mut self, changes: &[Change]) {
        self.open.clear();
        self.drop_recycled();
        self.drop_spare();
        let _ = self.vfs.remove(UNFINISHED);
        for change in changes {
            if let Change::Create { file, .. } = change {
                let _ = self.vfs.remove(&file.to_string());
            }
        }
    }

    /// Keeps only the files open that are written to next: the last segment and the last pack.
    fn close_finished_files(&mut self) {
        let last_log = self.open.keys().rfind(|id| matches!(id, FileId::Log(_))).copied();
        let last_pack = self.open.keys().rfind(|id| matches!(id, FileId::Pack(_))).copied();
        self.open.retain(|id, _| Some(*id) == last_log || Some(*id) == last_pack);
    }

    fn write_error(&self, action: &'static str, id: FileId, error: &io::Error) -> BatchError {
        let path = self.path.join(id.to_string());
        BatchError { error: DiskError::io(action, &path, error), full: is_full(error) }
    }

    fn sync_error(&self, name: &str, error: &io::Error) -> BatchError {
        let path = self.path.join(name);
        BatchError { error: DiskError::io("sync", &path, error), full: false }
    }
}

/// The name of a removed segment that is kept for reuse.
fn recycled_name(segment: FileId) -> String {
    format!("{segment}{TEMPORARY_SUFFIX}")
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
