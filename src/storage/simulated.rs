//! [`SimulatedDisk`] keeps the files of a segment log in memory, and fails as real disks do: it
//! fills up, fails fsyncs, and tears writes in a crash. All its choices come from a seeded random
//! number generator, so a run can be repeated.
//!
//! The disk applies one *batch* of changes at a time, with one fsync. To *tear* a write is to keep
//! only part of it. The *reserve* is space that is set aside for *urgent* files, which the log
//! creates when the disk is otherwise full.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use jangada_raft::Time;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::DiskSpeed;
use super::disk::{Change, Disk, DiskError, DiskFiles, FileId, Outcome};
use super::segments::Options;

/// A disk in memory. Clones are handles to the same disk.
#[derive(Clone)]
pub(super) struct SimulatedDisk(Rc<RefCell<Medium>>);

/// The state that the handles of a disk share.
struct Medium {
    files: BTreeMap<FileId, File>,
    /// The files of the spare disk, once there is one.
    spare: Option<BTreeMap<FileId, File>>,
    /// The last segment that was removed since the server started. A real disk may reuse the file
    /// of such a segment. So the next segment of the same size starts out with these old bytes
    /// instead of zeros.
    recycled: Option<File>,
    /// The batch in flight, and when it began.
    batch: Option<(Vec<Change>, Time)>,
    speed: DiskSpeed,
    faults: Faults,
    /// How many bytes of files fit, including the reserve, which is the space set aside for urgent
    /// files. `None` until the disk runs low for the first time; until then it has no reserve.
    capacity: Option<u64>,
    rng: ChaCha8Rng,
}

/// A file of a fixed size. Most packs stay nearly empty, so the zeros at the end are not stored.
#[derive(Clone)]
struct File {
    written: Vec<u8>,
    size: usize,
}

/// What goes wrong with a disk.
#[derive(Default)]
pub(super) struct Faults {
    /// Every batch that does more than remove files finds the disk full.
    pub(super) full: bool,
    /// The next sync fails.
    pub(super) sync_fails: bool,
    /// The next crash tears the batch in flight.
    pub(super) crash_tears: bool,
}

/// The unit that a disk writes atomically, in bytes.
const SECTOR: usize = 512;

impl SimulatedDisk {
    pub(super) fn new(rng: ChaCha8Rng) -> Self {
        Self(Rc::new(RefCell::new(Medium {
            files: BTreeMap::new(),
            spare: None,
            recycled: None,
            batch: None,
            speed: DiskSpeed::default(),
            faults: Faults::default(),
            capacity: None,
            rng,
        })))
    }

    pub(super) fn speed(&self) -> DiskSpeed {
        self.0.borrow().speed
    }

    /// Changes how long a batch takes, including the one in flight.
    pub(super) fn set_speed(&self, speed: DiskSpeed) {
        self.0.borrow_mut().speed = speed;
    }

    pub(super) fn faults(&self) -> RefMut<'_, Faults> {
        RefMut::map(self.0.borrow_mut(), |medium| &mut medium.faults)
    }

    /// Lowers the capacity so that only the reserve is free, as if another program had filled the
    /// disk.
    pub(super) fn run_low(&self) {
        let medium = &mut *self.0.borrow_mut();
        let capacity = medium.used() + reserve_bytes();
        medium.capacity = Some(medium.capacity.unwrap_or(u64::MAX).min(capacity));
    }

    /// Gives the disk unlimited space again.
    pub(super) fn free(&self) {
        let medium = &mut *self.0.borrow_mut();
        medium.faults.full = false;
        // A disk that has run low keeps its reserve, so the capacity does not return to `None`.
        medium.capacity = medium.capacity.map(|_| u64::MAX);
    }

    /// Returns whether there is no space, except perhaps for the reserve.
    pub(super) fn is_full(&self) -> bool {
        let medium = self.0.borrow();
        // Only `run_low` sets a capacity below `u64::MAX`, which stands for unlimited space.
        medium.faults.full || medium.capacity.is_some_and(|capacity| capacity < u64::MAX)
    }

    /// Simulates a crash. The batch in flight is lost or, if the fault `crash_tears` is set,
    /// applied in part.
    pub(super) fn crash(&self) {
        let medium = &mut *self.0.borrow_mut();
        medium.recycled = None;
        let batch = medium.batch.take();
        let should_tear = std::mem::take(&mut medium.faults.crash_tears);
        if should_tear && let Some((changes, _)) = batch {
            for change in changes {
                let may_continue = medium.tear(change);
                if !may_continue {
                    break;
                }
            }
        }
    }

    pub(super) fn destroy(&self) {
        let medium = &mut *self.0.borrow_mut();
        medium.files.clear();
        medium.recycled = None;
    }

    /// Exchanges the files with those of the spare disk, which begins as a copy of this one.
    pub(super) fn swap_with_spare(&self) {
        let Medium { files, spare, .. } = &mut *self.0.borrow_mut();
        let spare = spare.get_or_insert_with(|| files.clone());
        std::mem::swap(files, spare);
    }

    /// Returns an empty disk without faults, with a random number generator of its own.
    pub(super) fn new_empty(&self) -> Self {
        let medium = &mut *self.0.borrow_mut();
        let mut seed = [0; 32];
        medium.rng.fill_bytes(&mut seed);
        Self::new(ChaCha8Rng::from_seed(seed))
    }

    /// Replaces the files of this disk with the files of `other`, which is left empty.
    pub(super) fn take_files(&self, other: &Self) {
        self.0.borrow_mut().files = std::mem::take(&mut other.0.borrow_mut().files);
    }

    /// Changes the bytes of a file directly, without the server's knowledge.
    pub(super) fn corrupt(&self, file: FileId, corrupt: impl FnOnce(&mut [u8])) {
        if let Some(File { written, size }) = self.0.borrow_mut().files.get_mut(&file) {
            written.resize(*size, 0);
            corrupt(written);
        }
    }

    /// Returns a random number below `limit`, which must not be zero.
    pub(super) fn below(&self, limit: usize) -> usize {
        self.0.borrow_mut().below(limit)
    }
}

impl DiskFiles for SimulatedDisk {
    fn files(&self) -> Result<Vec<FileId>, DiskError> {
        Ok(self.0.borrow().files.keys().copied().collect())
    }

    fn read(&self, file: FileId) -> Result<Bytes, DiskError> {
        self.read_range(file, 0, usize::MAX)
    }

    fn read_prefix(&self, file: FileId, length: usize) -> Result<Bytes, DiskError> {
        self.read_range(file, 0, length)
    }

    fn size(&self, file: FileId) -> Result<u64, DiskError> {
        Ok(self.0.borrow().files.get(&file).ok_or(DiskError::Gone(file))?.size as u64)
    }

    fn read_range(&self, file: FileId, at: u64, length: usize) -> Result<Bytes, DiskError> {
        let medium = self.0.borrow();
        let file = medium.files.get(&file).ok_or(DiskError::Gone(file))?;
        Ok(file.read(at as usize, length).into())
    }
}

impl File {
    /// Returns `length` bytes from `at` on, or fewer if the file ends before.
    fn read(&self, at: usize, length: usize) -> Vec<u8> {
        let length = length.min(self.size.saturating_sub(at));
        let written = self.written.get(at..).unwrap_or_default();
        let mut bytes = Vec::with_capacity(length);
        bytes.extend_from_slice(&written[..length.min(written.len())]);
        bytes.resize(length, 0);
        bytes
    }

    /// Writes `bytes` at offset `at`. Any bytes beyond the file's fixed size are dropped.
    fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = self.size.min(at + bytes.len());
        if at >= end {
            return;
        }
        if self.written.len() < at {
            self.written.resize(at, 0);
        }

        // Overwrite the stored bytes, and append the remainder.
        let stored_end = self.written.len().min(end);
        let (overwritten, appended) = bytes[..end - at].split_at(stored_end - at);
        self.written[at..stored_end].copy_from_slice(overwritten);
        self.written.extend_from_slice(appended);
    }
}

impl Disk for SimulatedDisk {
    fn submit(&mut self, changes: Vec<Change>, now: Time) {
        let medium = &mut *self.0.borrow_mut();
        assert!(medium.batch.is_none(), "invariant: one batch at a time");
        medium.batch = Some((changes, now));
    }

    fn poll(&mut self, now: Time) -> Option<Outcome> {
        let medium = &mut *self.0.borrow_mut();
        let (_, began) = medium.batch.as_ref()?;
        match medium.speed {
            DiskSpeed::Latency(latency) if *began + latency <= now => medium.end_batch(),
            _ => None,
        }
    }

    fn wait(&mut self) -> Outcome {
        let outcome = self.0.borrow_mut().end_batch();
        outcome.expect("invariant: somebody waits for the batch under way")
    }

    fn deadline(&self) -> Option<Time> {
        let medium = self.0.borrow();
        let (_, began) = medium.batch.as_ref()?;
        match medium.speed {
            DiskSpeed::Latency(latency) => Some(*began + latency),
            DiskSpeed::Stalled => None,
        }
    }

    fn reserve(&self) -> Option<u64> {
        let medium = self.0.borrow();
        medium.capacity.map(|capacity| capacity.saturating_sub(medium.used()).min(reserve_bytes()))
    }

    fn space(&self) -> Option<(u64, u64)> {
        let medium = self.0.borrow();
        medium
            .capacity
            .map(|capacity| (capacity.saturating_sub(medium.used() + reserve_bytes()), capacity))
    }
}

/// Returns the size of an unused reserve, which is the size of one segment.
fn reserve_bytes() -> u64 {
    Options::default().segment_bytes
}

impl Medium {
    /// Returns the size of all files.
    fn used(&self) -> u64 {
        self.files.values().map(|file| file.size as u64).sum()
    }

    /// Returns whether the files that these changes create fit. As on a real disk, only urgent
    /// files may use the reserve, and writes to existing files need no further space.
    fn has_space_for(&self, changes: &[Change]) -> bool {
        let Some(capacity) = self.capacity else { return true };
        let mut created_bytes = 0;
        let mut removed_bytes = 0;
        let mut must_stay_free = 0;
        for change in changes {
            match change {
                Change::Create { bytes, urgent, .. } => {
                    created_bytes += *bytes;
                    if !*urgent {
                        must_stay_free = reserve_bytes();
                    }
                }
                Change::Remove { file } => {
                    removed_bytes += self.files.get(file).map_or(0, |file| file.size as u64);
                }
                Change::Write { .. } => {}
            }
        }

        if created_bytes == 0 {
            return true;
        }
        let needed = (self.used() + created_bytes + must_stay_free).saturating_sub(removed_bytes);
        needed <= capacity
    }

    /// Applies the batch in flight, if there is one, and returns its outcome.
    fn end_batch(&mut self) -> Option<Outcome> {
        let (changes, _) = self.batch.take()?;
        let takes_space = |change: &Change| !matches!(change, Change::Remove { .. });
        let is_full = self.faults.full && changes.iter().any(takes_space);
        if is_full || !self.has_space_for(&changes) {
            return Some(Outcome::Full(changes));
        }

        // A failed sync keeps a random subset of the changes.
        let fails = std::mem::take(&mut self.faults.sync_fails);
        for change in changes {
            if !fails || self.below(2) == 0 {
                self.apply(change);
            }
        }
        Some(if fails { Outcome::Failed(DiskError::Sync) } else { Outcome::Done })
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Create { file, bytes, .. } => {
                let is_segment = matches!(file, FileId::Log(_));
                let size = bytes as usize;
                let recycled = self.recycled.take_if(|old| is_segment && old.size == size);
                self.files.insert(file, recycled.unwrap_or(File { written: Vec::new(), size }));
            }
            Change::Write { file, at, bytes } => self.put(file, at as usize, &bytes),
            Change::Remove { file } => {
                if let Some(removed) = self.files.remove(&file)
                    && matches!(file, FileId::Log(_))
                {
                    self.recycled = Some(removed);
                }
            }
        }
    }

    /// Writes `bytes` to a file at offset `at`. The file may have been lost or truncated, so the
    /// bytes for which it has no place are dropped.
    fn put(&mut self, file: FileId, at: usize, bytes: &[u8]) {
        if let Some(file) = self.files.get_mut(&file) {
            file.write(at, bytes);
        }
    }

    /// Applies none of a change, all of it, a prefix, or some of its sectors, as a crash may.
    ///
    /// Returns whether the later changes of the batch may have begun before the crash. A new file
    /// becomes durable before the next change begins, so the result is `false` if the crash came
    /// during the creation of a file.
    fn tear(&mut self, change: Change) -> bool {
        // A random number from 0 to 3 picks what happens to the change.
        match (self.below(4), change) {
            // The change is lost.
            (0, change) => return !matches!(change, Change::Create { .. }),
            // The change is complete. A removal cannot be partial.
            (1, change) | (_, change @ Change::Remove { .. }) => self.apply(change),
            // The file exists, but the crash came before the next change.
            (_, change @ Change::Create { .. }) => {
                self.apply(change);
                return false;
            }
            // A prefix of the write is kept.
            (2, Change::Write { file, at, bytes }) => {
                let kept = self.below(bytes.len());
                self.put(file, at as usize, &bytes[..kept]);
            }
            // Each sector of the write is kept or lost at random.
            (_, Change::Write { file, at, bytes }) => {
                let mut at = at as usize;
                let mut rest = &bytes[..];
                while !rest.is_empty() {
                    let (sector, later) = rest.split_at(rest.len().min(SECTOR - at % SECTOR));
                    if self.below(2) == 0 {
                        self.put(file, at, sector);
                    }
                    at += sector.len();
                    rest = later;
                }
            }
        }
        true
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.rng.next_u64() % limit as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_file_reads_as_if_all_its_bytes_were_stored(
            writes in prop::collection::vec((0..40_usize, 0..20_usize, 1..=u8::MAX), 0..6),
            at in 0..40_usize,
            length in 0..40_usize,
        ) {
            let mut file = File { written: Vec::new(), size: 32 };
            let mut all = [0; 32];
            for (at, length, byte) in writes {
                file.write(at, &vec![byte; length]);
                for place in all.iter_mut().skip(at).take(length) {
                    *place = byte;
                }
            }
            let part: Vec<_> = all.iter().copied().skip(at).take(length).collect();
            prop_assert_eq!(file.read(at, length), part);
            prop_assert_eq!(file.read(0, usize::MAX), all);
        }
    }
}
