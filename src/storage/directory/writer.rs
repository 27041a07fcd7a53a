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
//! large batches arrive, as they do during an upload.
//!
//! **Removed segments are recycled.** The file of a removed segment is kept, and becomes a later
//! segment. Its blocks have been written before, so it needs no zeros. A log under constant load
//! therefore writes only its data.
//!
//! **Removals come first**: they free space, and no other change depends on them.
//!
//! **A reserve** is a file that holds space for *urgent* files, which are needed to free space on a
//! full disk (`segments/disk_full.rs`). An urgent file takes space from the reserve if the disk has
//! no other space. A file that is not urgent is created only while the reserve has its full size.
//!
//! **A full disk** is reported as `Outcome::Full` only if no data can have been lost. The
//! log then retries the batch from its first byte, including its new files. A failed fsync of the
//! batch is always `Outcome::Failed`, even if its error says that the disk is full.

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
/// The name of the reserve file, which has the size of one segment.
///
/// That is enough for the writes that can be waiting for space on a full disk. Those are the
/// entries that a leader has sent without getting an acknowledgement yet, and they amount to less
/// than a segment.
pub(super) const RESERVE: &str = "reserve.new";
/// The suffix of files that do not belong to the log.
pub(super) const TEMPORARY_SUFFIX: &str = ".new";
/// How many bytes of zeros are written at a time, both after a small batch and when a new file is
/// filled.
const ZERO_FILL_BYTES: usize = 256 << 10;
/// A batch that writes more than this is *large*, and suspends the writing of zeros.
pub(super) const LARGE_BATCH_BYTES: usize = 256 << 10;
/// After a large batch, the writing of zeros resumes after this many small batches in a row. A
/// single small batch does not show that an upload is over, because snapshots and small writes
/// cause a few small batches during an upload.
const BATCHES_WITHOUT_ZEROS: u32 = 32;
/// A payload of at least this size counts as *streamed*: only the upload of a large file has such
/// payloads.
const STREAMED_BYTES: usize = 512 << 10;
/// When a streamed payload is dropped from the page cache, this many bytes at its end stay cached,
/// because the next write continues on the payload's last page.
const CACHED_END_BYTES: u64 = 128 << 10;
/// The maximum number of removed segments that are kept for reuse. A snapshot usually frees this
/// many.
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
    /// The current size of the reserve. It is `segment_bytes`, or less if urgent files have used
    /// some of the space.
    reserve: u64,
    /// How many more small batches must pass before zeros are written again.
    batches_until_zeros: u32,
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
    /// The file is open and has its full size. The number is the offset up to which the file has
    /// been written, with zeros or as an earlier segment. Only the rest still needs zeros.
    Begun(T, u64),
}

/// Why a batch could not be applied.
struct BatchError {
    error: DiskError,
    /// Whether the cause is a full disk. No data is lost then, and the batch may be retried.
    full: bool,
}

impl Writer<LogFolder> {
    /// Creates the writer for a log's directory, and takes over the reserve file if there is one.
    pub(super) fn open(folder: &DataPath) -> Result<Self, DiskError> {
        let vfs = LogFolder::open(folder);
        let vfs = vfs.map_err(|error| DiskError::io("open", &folder.path, &error))?;
        let mut writer = Self::new(vfs, folder.path.clone(), folder.options.segment_bytes);
        writer.reserve = writer.vfs.allocated_bytes(RESERVE);

        // Fill the reserve before other programs take the space. If the disk is full already, the
        // creation of the next file will report that.
        let _ = writer.replenish_reserve();
        Ok(writer)
    }
}

impl<F: Vfs> Writer<F> {
    pub(super) fn new(vfs: F, path: PathBuf, segment_bytes: u64) -> Self {
        Self {
            vfs,
            path,
            segment_bytes,
            open: BTreeMap::new(),
            spare: Spare::Wanted,
            recycled: Vec::new(),
            reserve: 0,
            batches_until_zeros: 0,
            streamed: BTreeMap::new(),
        }
    }

    /// Applies a batch, and syncs it.
    pub(super) fn apply(&mut self, changes: Vec<Change>) -> Outcome {
        let reserve_before = self.reserve;
        match self.try_apply(&changes) {
            Ok(()) => Outcome::Done,
            Err(fault) if fault.full => {
                self.release_space(&changes);
                // The batch may have used some of the reserve. Restore the reserve right away,
                // before other programs take the space that was just released.
                let _ = self.grow_reserve(reserve_before);
                Outcome::Full(changes)
            }
            Err(fault) => Outcome::Failed(fault.error),
        }
    }

    /// Returns the current size of the reserve, in bytes.
    pub(super) fn reserve(&self) -> u64 {
        self.reserve
    }

    /// Returns the total size of the spare file and the recycled files, which are ready to become
    /// segments.
    pub(super) fn spare_bytes(&self) -> u64 {
        let files = self.recycled.len() + usize::from(matches!(self.spare, Spare::Begun(..)));
        files as u64 * self.segment_bytes
    }

    /// Replenishes the reserve if it is incomplete, and writes some of the next segment's zeros.
    pub(super) fn preallocate(&mut self) {
        let is_reserve_complete = self.replenish_reserve().is_ok();
        if !is_reserve_complete || self.batches_until_zeros > 0 {
            return;
        }

        let spare_needs_work = matches!(self.spare, Spare::Wanted) || self.missing_zeros() > 0;
        if spare_needs_work {
            let prepared = self.add_zeros_to_spare();
            if prepared.is_err() {
                self.drop_spare();
            }
        }
    }

    /// Writes up to `ZERO_FILL_BYTES` more zeros to the spare file. Creates that file if needed.
    fn add_zeros_to_spare(&mut self) -> io::Result<()> {
        let (file, written) = self.take_spare()?;
        let target = self.segment_bytes.min(written + ZERO_FILL_BYTES as u64);
        let end = self.write_zeros(&file, written, target)?;
        self.spare = Spare::Begun(file, end);
        Ok(())
    }

    /// Drops the streamed payloads of the last batch from the page cache. The next batch then
    /// reuses those memory pages. That is cheaper than getting fresh pages, and does not evict
    /// cached data that is still being read.
    pub(super) fn drop_streamed_pages(&mut self) {
        for (file, end) in std::mem::take(&mut self.streamed) {
            self.vfs.drop_cached_pages(&file.to_string(), end - CACHED_END_BYTES);
        }
    }

    /// Returns how many zeros are yet to be written to the spare file.
    fn missing_zeros(&self) -> u64 {
        match self.spare {
            Spare::Begun(_, written) => self.segment_bytes - written,
            _ => 0,
        }
    }

    /// Applies the removals of a batch, then its other changes in order, and fsyncs the result.
    fn try_apply(&mut self, changes: &[Change]) -> Result<(), BatchError> {
        // A large batch suspends the writing of zeros for a number of batches.
        self.batches_until_zeros = if bytes_written(changes) > LARGE_BATCH_BYTES {
            BATCHES_WITHOUT_ZEROS
        } else {
            self.batches_until_zeros.saturating_sub(1)
        };
        self.streamed.clear();

        let mut written_files = BTreeSet::new();
        let mut directory_changed = false;

        // Removals come first, because they free space.
        //
        // If the batch also creates a file, the segments that it removes are not recycled. The
        // new file could overwrite one of them, and until the directory is fsynced, a crash may
        // bring that segment back under its old name.
        let creates_files = changes.iter().any(|it| matches!(it, Change::Create { .. }));
        for change in changes {
            if let Change::Remove { file } = change {
                let removed = self.remove(*file, !creates_files);
                removed.map_err(|error| self.write_error("remove", *file, &error))?;
                directory_changed = true;
            }
        }

        for change in changes {
            match change {
                Change::Create { file, bytes, urgent } => {
                    self.create(*file, *bytes, *urgent)?;
                    directory_changed = true;
                }
                Change::Write { file, at, bytes } => {
                    self.write(*file, *at, bytes)?;
                    written_files.insert(*file);
                    if matches!(bytes, Buffer::Shared(payload) if payload.len() >= STREAMED_BYTES) {
                        self.streamed.insert(*file, at + bytes.len() as u64);
                    }
                }
                Change::Remove { .. } => {}
            }
        }

        // Sync each written file once, and the directory if any name has changed.
        for id in written_files {
            let Some(file) = self.open.get(&id) else { continue };
            self.vfs.sync(file).map_err(|error| self.sync_error(&id.to_string(), &error))?;
        }
        if directory_changed {
            self.vfs.sync_dir().map_err(|error| self.sync_error("", &error))?;
        }
        self.close_finished_files();
        Ok(())
    }

    /// Removes a file. If `may_recycle` is set and the file can become a segment again, it is
    /// instead renamed and kept for reuse.
    fn remove(&mut self, id: FileId, may_recycle: bool) -> io::Result<()> {
        self.open.remove(&id);
        let name = id.to_string();

        // Keep no more files after preparing a spare has failed, which may mean that the disk is
        // full.
        let wants_another_file =
            self.recycled.len() < MAX_RECYCLED && !matches!(self.spare, Spare::GivenUp);
        // Only a fully allocated segment of the standard size can be reused.
        let should_recycle = may_recycle
            && wants_another_file
            && matches!(id, FileId::Log(_))
            && self.vfs.allocated_bytes(&name) == self.segment_bytes;
        if !should_recycle {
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
        // An ordinary segment is made from the spare file. Any other file is created from scratch.
        let uses_spare = matches!(id, FileId::Log(_)) && bytes == self.segment_bytes && !urgent;
        let name = if uses_spare { SPARE } else { UNFINISHED };
        let prepared = self.prepare_file(name, bytes, uses_spare, urgent);

        // The file gets its real name only now that it has its full size.
        let renamed =
            prepared.and_then(|file| self.vfs.rename(name, &id.to_string()).map(|()| file));
        let file = renamed.map_err(|error| self.write_error("make", id, &error))?;

        if uses_spare {
            self.spare = Spare::Wanted;
        }
        self.open.insert(id, file);
        Ok(())
    }

    /// Prepares a file of this size under the temporary name `name`. With `uses_spare`, the spare
    /// file is taken instead of creating a new file. An `urgent` file may use the reserve.
    fn prepare_file(
        &mut self,
        name: &str,
        bytes: u64,
        uses_spare: bool,
        urgent: bool,
    ) -> io::Result<F::File> {
        // Only an urgent file may be created while the reserve is incomplete.
        if !urgent {
            self.replenish_reserve()?;
        }

        if uses_spare {
            let (file, written) = self.take_spare()?;
            // Write the remaining zeros, unless a recent large batch has suspended that.
            if self.batches_until_zeros == 0 {
                self.write_zeros(&file, written, bytes)?;
            }
            return Ok(file);
        }

        // If the disk is full, free some space and retry. An urgent file takes space from the
        // reserve. Any other file takes the space of the spare and recycled files.
        loop {
            match self.create_allocated(name, bytes) {
                Err(error) if urgent && is_full(&error) && self.reserve > 0 => {
                    self.shrink_reserve(bytes)?;
                }
                Err(error) if !urgent && is_full(&error) && self.spare_bytes() > 0 => {
                    self.drop_recycled();
                    self.drop_spare();
                }
                result => return result.map(|(file, _)| file),
            }
        }
    }

    /// Grows the reserve to its full size, and fails if that is not possible.
    ///
    /// Before it fails, it still tries to grow the reserve by a sixteenth of a segment. Even that
    /// helps, because the space that urgent files may take depends on the reserve's size, and not
    /// on the disk's free space.
    fn replenish_reserve(&mut self) -> io::Result<()> {
        let result = self.grow_reserve(self.segment_bytes);
        if result.is_err() {
            let partial_size = self.reserve + self.segment_bytes / 16;
            let _ = self.grow_reserve(partial_size.min(self.segment_bytes));
        }
        result
    }

    /// Grows the reserve to a size of `bytes`, unless it is that large already.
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

    /// Shrinks the reserve by `bytes`, to make space for an urgent file. The rest of the reserve
    /// stays allocated, because other programs on the same disk could take that space.
    ///
    /// If the reserve file cannot be truncated, it is removed entirely.
    fn shrink_reserve(&mut self, bytes: u64) -> io::Result<()> {
        self.reserve = self.reserve.saturating_sub(bytes);
        let opened = self.vfs.open(RESERVE);
        let shortened = opened.and_then(|file| self.vfs.shorten(&file, self.reserve));
        if shortened.is_err() {
            self.reserve = 0;
            self.vfs.remove(RESERVE)?;
        }
        Ok(())
    }

    /// Takes the spare file, and returns it with the number of its bytes that have been written. A
    /// recycled segment is preferred to a spare file that still needs zeros. If there is neither, a
    /// new file is created.
    fn take_spare(&mut self) -> io::Result<(F::File, u64)> {
        let full_size = self.segment_bytes;
        match std::mem::replace(&mut self.spare, Spare::Wanted) {
            Spare::Begun(file, written) if written == full_size || self.recycled.is_empty() => {
                Ok((file, written))
            }
            _ => match self.recycled.pop() {
                Some(recycled) => {
                    // A recycled file counts as written to its end, so it needs no zeros.
                    Ok((self.vfs.recycle(&recycled_name(recycled), SPARE)?, full_size))
                }
                None => self.create_allocated(SPARE, full_size),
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

    /// Extends a file from the size `current` to the size `bytes`, and syncs it. Returns the offset
    /// up to which zeros were written, or 0 if none were needed. If there is no space, this removes
    /// the recycled segments and tries again.
    fn allocate(&mut self, file: &F::File, current: u64, bytes: u64) -> io::Result<u64> {
        let result = match self.vfs.allocate(file, bytes) {
            Ok(true) => self.vfs.sync(file).map(|()| 0),
            // This file system can allocate space only by writing to it.
            Ok(false) => self.write_zeros(file, current, bytes),
            Err(error) => Err(error),
        };
        match result {
            Err(error) if is_full(&error) && !self.recycled.is_empty() => {
                self.drop_recycled();
                self.allocate(file, current, bytes)
            }
            result => result,
        }
    }

    /// Removes the files that were kept for reuse.
    fn drop_recycled(&mut self) {
        for recycled in std::mem::take(&mut self.recycled) {
            // If this fails, the file is removed when the directory is next opened.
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

    /// Removes the spare file. No new one is prepared until a segment is needed.
    fn drop_spare(&mut self) {
        self.spare = Spare::GivenUp;
        // If this fails, the file is removed when the directory is next opened.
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

    /// Closes all files except the newest segment and the newest pack, which get the next writes.
    fn close_finished_files(&mut self) {
        let last_log = self.open.keys().rfind(|id| matches!(id, FileId::Log(_))).copied();
        let last_pack = self.open.keys().rfind(|id| matches!(id, FileId::Pack(_))).copied();
        self.open.retain(|id, _| Some(*id) == last_log || Some(*id) == last_pack);
    }

    fn write_error(&self, action: &'static str, id: FileId, error: &io::Error) -> BatchError {
        let path = self.path.join(id.to_string());
        BatchError { error: DiskError::io(action, &path, error), full: is_full(error) }
    }

    /// Creates the error for a failed fsync of the file `name`, or of the directory if `name` is
    /// empty. It never counts as a full disk, because data may have been lost.
    fn sync_error(&self, name: &str, error: &io::Error) -> BatchError {
        let path = self.path.join(name);
        BatchError { error: DiskError::io("sync", &path, error), full: false }
    }
}

/// Returns the name under which a removed segment is kept for reuse.
fn recycled_name(segment: FileId) -> String {
    format!("{segment}{TEMPORARY_SUFFIX}")
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
