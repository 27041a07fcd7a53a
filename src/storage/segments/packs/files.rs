//! [`Files`] tracks the files that contain chunks, and how many bytes of each are *live* (still
//! needed) or *dead*. Such a file is a pack, or a segment of the log whose entries hold the content
//! of chunks.
//!
//! A TiB of chunks takes 65,536 files, so the totals that garbage collection needs are
//! updated with each change, and never computed from scratch.

use std::collections::{BTreeMap, BTreeSet};

use jangada_raft::ChunkId;

use crate::FileId;

/// A pack, or a segment that contains chunks.
#[derive(Default)]
pub(super) struct Pack {
    /// The size of the file.
    pub(super) bytes: u64,
    /// The offset of the next record.
    pub(super) used: u64,
    /// The size of the records whose chunks are needed.
    pub(super) live: u64,
    /// Whether the file is a segment that the log still needs. Garbage collection ignores such a
    /// file.
    pub(super) in_log: bool,
    /// The chunks that were written to the file, in order. Some may have been dropped or moved
    /// since.
    pub(super) chunks: Vec<ChunkId>,
}

impl Pack {
    /// Returns the entry for a file of this size to which no more chunks are added. All of its
    /// space counts as used, so whatever is not live is dead.
    pub(super) fn closed(bytes: u64) -> Self {
        Self { bytes, used: bytes, ..Self::default() }
    }

    /// Returns the entry for a segment that the log still needs. The entry has a size of 0, because
    /// the segment is counted as part of the log.
    pub(super) fn of_log() -> Self {
        Self { in_log: true, ..Self::default() }
    }

    /// Returns the number of used bytes that live chunks do not need.
    ///
    /// `live` counts every chunk with the size of a record in a pack. In a segment, a chunk takes
    /// slightly less than that, so `live` may exceed `used`.
    pub(super) fn dead(&self) -> u64 {
        self.used.saturating_sub(self.live)
    }
}

/// All files that contain chunks. Only `packs` includes the segments that the log still needs; the
/// other fields leave them out.
#[derive(Default)]
pub(super) struct Files {
    packs: BTreeMap<FileId, Pack>,
    /// The files without live chunks.
    empty: BTreeSet<FileId>,
    /// The pair `(dead bytes, file)` for each file, which sorts the files by their dead bytes.
    by_dead_bytes: BTreeSet<(u64, FileId)>,
    /// The total size of the files.
    pub(super) bytes: u64,
    /// The total of their live bytes.
    pub(super) live: u64,
    /// The total of their dead bytes.
    pub(super) dead: u64,
}

impl Files {
    pub(super) fn get(&self, file: FileId) -> Option<&Pack> {
        self.packs.get(&file)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (FileId, &Pack)> {
        self.packs.iter().map(|(file, pack)| (*file, pack))
    }

    /// Returns the files without live chunks.
    pub(super) fn empty(&self) -> impl Iterator<Item = FileId> {
        self.empty.iter().copied()
    }

    /// Returns the files, beginning with the one that has the most dead bytes.
    pub(super) fn worst_first(&self) -> impl Iterator<Item = (FileId, &Pack)> {
        self.by_dead_bytes.iter().rev().map(|(_, file)| (*file, &self.packs[file]))
    }

    /// Adds a file that is not known yet.
    pub(super) fn insert(&mut self, file: FileId, pack: Pack) {
        self.packs.insert(file, pack);
        self.add_to_totals(file);
    }

    pub(super) fn remove(&mut self, file: FileId) {
        self.remove_from_totals(file);
        self.packs.remove(&file);
    }

    /// Applies `change` to the entry of a file, and keeps the totals up to date. Returns the result
    /// of `change`, or `None` if the file is not known.
    pub(super) fn update<T>(
        &mut self,
        file: FileId,
        change: impl FnOnce(&mut Pack) -> T,
    ) -> Option<T> {
        self.remove_from_totals(file);
        let changed = self.packs.get_mut(&file).map(change);
        self.add_to_totals(file);
        changed
    }

    /// Adds a file to the totals and the sets, unless the log still needs it.
    fn add_to_totals(&mut self, file: FileId) {
        let Some(pack) = self.packs.get(&file).filter(|pack| !pack.in_log) else { return };
        self.bytes = self.bytes.wrapping_add(pack.bytes);
        self.live = self.live.wrapping_add(pack.live);
        self.dead = self.dead.wrapping_add(pack.dead());
        self.by_dead_bytes.insert((pack.dead(), file));
        if pack.live == 0 {
            self.empty.insert(file);
        }
    }

    /// Undoes `add_to_totals`.
    fn remove_from_totals(&mut self, file: FileId) {
        let Some(pack) = self.packs.get(&file).filter(|pack| !pack.in_log) else { return };
        self.bytes = self.bytes.wrapping_sub(pack.bytes);
        self.live = self.live.wrapping_sub(pack.live);
        self.dead = self.dead.wrapping_sub(pack.dead());
        self.by_dead_bytes.remove(&(pack.dead(), file));
        self.empty.remove(&file);
    }
}
