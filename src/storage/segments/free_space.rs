//! The segment log measures its *free space*, which is how many bytes of large entries still fit
//! on the disk, and saves space when that runs low. Two amounts do not count as free space: the
//! *headroom*, which is kept for small entries, and some *slack*, which is kept for packs (the
//! files with the chunks of snapshots) and for other files.
//!
//! Full-size segments and packs take up much of a small disk, and so does the deleted (*dead*) data
//! in them. So while the free space is less than [`LITTLE_SPACE`] segments:
//!
//! - If a full-size segment no longer fits, a new segment takes only the space that is left.
//! - A new pack is only as large as the chunks that are waiting to be written.
//! - A file is rewritten when a quarter of it is dead (`packs/garbage.rs`).
//! - An idle server abandons the segments of its log if they hold much dead data. It starts a
//!   *short* segment, which is much smaller than usual, and saves a snapshot there. Then the log
//!   needs no earlier segment.
//!
//! The cleanup for full disks (`disk_full.rs`) cannot replace these steps. The server refuses
//! large writes while small ones still fit, so the disk may stay nearly full permanently, without
//! ever triggering that cleanup.

use super::SegmentLog;
use super::compaction::SegmentFile;
use super::disk_full::SHORT_FILE_PART;
use crate::disk::Disk;
use crate::{Reserve, Storage};

/// The headroom, which only small entries may use, is `1 / HEADROOM_PART` of the disk. It is at
/// least a sixteenth of a segment, and at most two segments.
const HEADROOM_PART: u64 = 64;
/// In addition to the headroom, the log leaves `1 / SLACK_PART` of a segment's size unused. This
/// slack is for packs, for other files on the disk, and for the entries in flight to a server that
/// then catches up by a snapshot.
const SLACK_PART: u64 = 2;
/// When the free space is less than this many segments, the log saves space: it creates smaller
/// files, and gets rid of dead data sooner.
const LITTLE_SPACE: u64 = 16;
/// The log abandons its segments only if that gains at least `1 / GAIN_PART` of the free space,
/// and at least `1 / GAIN_PART` of a segment.
const GAIN_PART: u64 = 16;

impl<D: Disk> SegmentLog<D> {
    /// Measures and returns how many bytes of large entries fit, or `None` if the disk cannot tell.
    /// If space is short, also starts to reclaim some.
    pub(super) fn update_free_space(&mut self) -> Option<u64> {
        let (disk_free, disk_size) = self.disk.space()?;
        let segment_bytes = self.options.segment_bytes;
        let headroom = (disk_size / HEADROOM_PART).clamp(segment_bytes / 16, 2 * segment_bytes);
        let slack = segment_bytes / SLACK_PART;

        // Add the free space of the disk and the unused rest of the current segment. Subtract the
        // slack, the headroom, and the segments that are queued but whose files may not exist yet.
        let unallocated = disk_free.saturating_sub(self.segments.bytes_to_create(self.synced));
        let (on_disk, in_segment) =
            if self.is_out_of_space() { (0, 0) } else { (unallocated, self.rest()) };
        let free_space =
            on_disk.saturating_sub(slack).saturating_add(in_segment).saturating_sub(headroom);
        self.free_space = Some(free_space);

        // Tell the packs whether space is short and, if so, how many bytes their new files may
        // take.
        if self.little_space().is_none() {
            self.packs.set_little_space(None);
            // Leave room for a full-size pack, which the next snapshot may create.
            return Some(free_space.saturating_sub(self.options.pack_bytes));
        }
        self.packs.set_little_space(Some(on_disk.saturating_sub(headroom)));
        self.reclaim_space();
        Some(free_space)
    }

    /// Returns whether the disk had no space for a whole segment of large entries when it was last
    /// measured.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.free_space.is_some_and(|free_space| free_space < self.options.segment_bytes)
    }

    /// Returns the size of the next segment, of which `needed` bytes are about to be used.
    pub(super) fn next_segment_bytes(&self, needed: u64) -> u64 {
        let full_size = self.options.segment_bytes;
        // The size of a shorter segment is a multiple of this unit.
        let unit = (full_size / SHORT_FILE_PART).max(1);
        let slack = full_size / SLACK_PART;

        // `min_free` is the space that the disk must have for a shorter segment to be considered. A
        // record that fits into one unit may use the slack. A larger record must leave it free.
        let min_free = if needed <= unit { unit } else { needed + slack };
        let bytes = match self.disk.space() {
            Some((free, _)) if free >= min_free => {
                // Take what is left after the queued segments and the slack, rounded down to whole
                // units. The result is at least one unit, and at most the full size.
                let taken = self.segments.bytes_to_create(self.synced) + slack;
                let left = free.saturating_sub(taken);
                if left < full_size { (left - left % unit).max(unit) } else { full_size }
            }
            // The free space is unknown, or not even a short segment fits. In the latter case, the
            // log waits until a full-size segment fits.
            _ => full_size,
        };
        bytes.max(needed)
    }

    /// Returns whether to begin a new segment before the current one is full. The header of a new
    /// segment allows the unneeded old segments to be removed (`compaction.rs`). But the rest of
    /// the current segment is wasted, so the removal has to be worth it.
    pub(super) fn is_new_segment_worthwhile(&self) -> bool {
        // Getting rid of a corrupted segment is always worth it, if there is space.
        if let Some(corrupted) = self.segments.corrupted()
            && !self.is_out_of_space()
            && self.segments.unneeded().any(|segment| segment.number == corrupted)
        {
            return true;
        }
        // If the free space is unknown or used up, the only rule is that at least two segments must
        // become free.
        if self.free_space.is_none() || self.is_out_of_space() {
            return self.segments.frees_several();
        }

        // Freeing a single segment is enough if the disk is nearly full, or if the current segment
        // is a short one. In any case, the space that is freed must exceed the unused rest of the
        // current segment, which is wasted.
        let is_current_short = self.segment.bytes < self.options.segment_bytes;
        let has_reason = self.segments.frees_several() || self.is_nearly_full() || is_current_short;
        has_reason && self.gain_from(self.segments.unneeded()) > self.rest()
    }

    /// Starts a short segment if there is little free space and the log's segments hold much dead
    /// data. `unsaved` is the size of the entries that no snapshot covers. Their data may still be
    /// needed, so it does not count as a gain.
    ///
    /// Returns whether the server should now save a snapshot and compact its whole log.
    pub(super) fn leave_wasteful_segments(&mut self, unsaved: u64) -> bool {
        let Some(free_space) = self.little_space() else { return false };
        if self.is_out_of_space() {
            return false;
        }

        let full_size = self.options.segment_bytes;
        // The gain is the dead data in all segments. The unused rest of the current segment does
        // not count, because it is free space already.
        let gain = self.gain_from(self.segments.all()).saturating_sub(self.rest() + unsaved);
        let short_size = self.short_segment_bytes();
        // Three short files must fit on the disk: the new segment, a pack for the snapshot's
        // chunks, and the segment after the new one. Otherwise, writes would have to wait for
        // space.
        let fits = self.disk.space().is_some_and(|(free, _)| free >= 3 * short_size);
        // The gain must reach the threshold of `GAIN_PART` even after two short files are deducted.
        let min_gain = free_space.max(full_size) / GAIN_PART + 2 * short_size;
        if !fits || gain < min_gain {
            return false;
        }

        // Skip the new segment if an earlier attempt has left the log in a short one that is still
        // at least half empty.
        if self.segment.bytes > short_size || self.rest() < short_size / 2 {
            self.begin_segment_of(short_size);
            self.batch_requested = true;
        }
        true
    }

    /// Returns whether the log still needs a corrupted segment, so that the server should save a
    /// snapshot to get rid of it. If that is the current segment, also starts a new one.
    pub(super) fn leave_corrupted_segment(&mut self) -> bool {
        let Some(corrupted) = self.segments.corrupted() else { return false };
        if self.is_out_of_space() {
            return false;
        }

        if corrupted == self.segment.number {
            self.begin_segment_of(self.short_segment_bytes());
            self.batch_requested = true;
        }
        true
    }

    /// Returns the size of a short segment that can hold the record of the next snapshot.
    fn short_segment_bytes(&self) -> u64 {
        // Allow for twice the size of the last snapshot's record, because the next one may be
        // larger. Records are aligned to 8 bytes.
        (self.options.segment_bytes / SHORT_FILE_PART + 2 * self.snapshot_bytes).next_multiple_of(8)
    }

    /// Returns how many bytes become free when the log no longer needs these segments.
    fn gain_from<'a>(&self, segments: impl Iterator<Item = &'a SegmentFile>) -> u64 {
        segments.map(|segment| self.packs.gain_from(segment.number, segment.bytes)).sum()
    }

    /// Returns the last measured free space, if it is less than [`LITTLE_SPACE`] segments.
    pub(super) fn little_space(&self) -> Option<u64> {
        self.free_space.filter(|free_space| *free_space < LITTLE_SPACE * self.options.segment_bytes)
    }

    /// Returns how many bytes of the current segment are unused.
    pub(super) fn rest(&self) -> u64 {
        self.segment.bytes.saturating_sub(self.segment.at)
    }

    /// Returns whether a write is waiting for space, or the disk has had to use its emergency
    /// reserve.
    fn is_out_of_space(&self) -> bool {
        self.is_full() || self.reserve() == Reserve::Spent
    }
}
