//! [`Writer`] applies the segment log's batches of changes to real files, and fsyncs them, in an
//! order that is safe against a crash at any point.
//!
//! **New files** are created under a temporary name, get their full size, are fsynced, and only
//! then renamed. So after a crash, no segment or pack is shorter than it should be.
//!
//! **Segments are filled with zeros in advance.** An fsync of data written over zeros changes only
//! the contents of the file, whereas an fsync of data written to merely allocated space also
//! updates the journal of the file system. So the writer keeps a *spare* file, which will be the
//! next segment, and writes some zeros to it after each small batch. No zeros are written while
//! large batches arrive.
//!
//! **Removed segments are recycled.** The next segment overwrites the contents of a removed one and
//! needs no zeros, so that a log under constant load is written only once.
//!
//! **Removals come first**: they free space, and no other change depends on them.
//!
//! **A reserve** is a file that holds space for *urgent* files, which are needed to free space on a
//! full disk (`segments/disk_full.rs`). An urgent file takes space from the reserve when there is
//! no other. No other file is created unless the reserve has its full size.
//!
//! **A full disk** is reported as full, and not as failed, only if no data can have been lost. The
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
/// The name of the reserve. It has the size of a segment. That is enough, because the writes that
/// wait for space are the entries that a leader sends ahead of an acknowledgement, which are less.
pub(super) const RESERVE: &str = "reserve.new";
/// The suffix of files that do not belong to the log.
pub(super) const TEMPORARY_SUFFIX: &str = ".new";
/// How many zeros are written at a time: after a small batch, and when a new file needs them.
const ZERO_FILL_BYTES: usize = 256 << 10;
/// A batch that writes more than this is *large*, and suspends the writing of zeros.
pub(super) const LARGE_BATCH_BYTES: usize = 256 << 10;
/// After a large batch, the writing of zeros resumes after this many small batches in a row. One is
/// not enough, because snapshots and small writes cause a few small batches during an upload.
const BATCHES_WITHOUT_ZEROS: u32 = 32;
/// A payload of at least this size counts as *streamed*: only the upload of a large file has such
/// payloads.
const STREAMED_BYTES: usize = 512 << 10;
/// How much of the end of streamed data stays in the page cache, because the next write continues
/// its last page.
const CACHED_END_BYTES: u64 = 128 << 10;
/// How many removed segments are kept for reuse at most: usually what a snapshot frees.
const MAX_RECYCLED: usize = 2;

/// Writes the files of one log directory.
pub(super) struct Writer<F: Vfs> {
    vfs: F,
    /// The path of the directory, for error messages.
    path: PathBuf,
    segment_bytes: u64,
    /// The files that are open for writing.
    open: BTreeMap<FileId, F::File>,
    spare: Spare<F::File>,
    /// The removed segments that are kept for reuse, under other names.
    recycled: Vec<FileId>,
    /// The size of the reserve: that of a segment, or less if some of it was needed.
    reserve: u64,
    /// How many more small batches must pass before zeros are written again.
    zeros_wait: u32,
    /// The files to which the last batch wrote a streamed payload, each with the payload's end
    /// offset.
    streamed: BTreeMap<FileId, u64>,
}

/// The state of the spare file, which will be the next segment.
enum Spare<T> {
    /// Preparing the file failed, or the disk was full. No further attempt is made until a segment
    /// is needed, and any error is reported then.
    GivenUp,
    /// There is no spare file yet.
    Wanted,
    /// The file has its full size, and this many of its bytes have been written.
    Begun(T, u64),
}

struct BatchError {
    error: DiskError,
    /// Whether the cause is a full disk. No data is lost then, and the batch may be retried.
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
                // Restore the reserve to its size before the batch, before other programs take the
                // space that was just released.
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
            let prepared = self.take_spare().and_then(|(file, written)| {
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

    /// Drops the streamed payloads of the last batch from the page cache. The next batch then
    /// reuses those pages, which is cheaper than getting fresh ones, and evicts no data that is
    /// being read.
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

        let made = self.prepare_file(name, bytes, is_segment, urgent);

        // The file gets its real name only now that it has its full size.
        let made = made.and_then(|file| self.vfs.rename(name, &id.to_string()).map(|()| file));
        let file = made.map_err(|error| self.write_error("make", id, &error))?;
        if is_segment {
            self.spare = Spare::Wanted;
        }
        self.open.insert(id, file);
        Ok(())
    }

    /// Prepares a file of this size under the temporary name `name`. A segment is made from the
    /// spare file.
    fn prepare_file(
        &mut self,
        name: &str,
        bytes: u64,
        is_segment: bool,
        urgent: bool,
    ) -> io::Result<F::File> {
        // Only an urgent file may be created while the reserve is incomplete.
        if !urgent {
            self.replenish_reserve()?;
        }
        if is_segment {
            let (file, written) = self.take_spare()?;
            if self.zeros_wait == 0 {
                self.write_zeros(&file, written, bytes)?;
            }
            return Ok(file);
        }

        // On a full disk, an urgent file takes space from the reserve, and any other file from the
        // spare segments.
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
    }

    /// Grows the reserve to its full size. If that fails, the reserve grows by a sixteenth on each
    /// call, because what urgent files may take depends on the reserve's size, not on the free
    /// space.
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

    /// Takes the spare file, and returns it with the number of its bytes that have been written. A
    /// recycled segment is preferred to a spare file that still needs zeros. If there is neither, a
    /// new file is created.
    fn take_spare(&mut self) -> io::Result<(F::File, u64)> {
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

    /// Creates a file of this size, and syncs it. Also returns how many zeros were written: none if
    /// the file system can allocate space without writing, and `bytes` otherwise.
    fn create_allocated(&mut self, name: &str, bytes: u64) -> io::Result<(F::File, u64)> {
        let file = self.vfs.create(name)?;
        let zeros = self.allocate(&file, 0, bytes)?;
        Ok((file, zeros))
    }

    /// Extends a file from `current` bytes to this size, and syncs it. Returns the offset up to
    /// which zeros were written, or 0 if none were needed. If there is no space, the recycled
    /// segments are dropped.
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

    /// Writes zeros from offset `from` up to `to`, and syncs them. Returns the offset where they
    /// end.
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

    /// Frees space after a batch has found the disk full: removes the spare and recycled files, and
    /// the files that the batch created. A retry of the batch creates its files again.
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
