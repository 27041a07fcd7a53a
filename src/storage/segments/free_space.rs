//! The segment log measures its *free space*, which is how many bytes of large entries still fit
//! on the disk, and saves space when that runs low. The measure leaves out the *headroom*, which
//! is kept for small entries, and some *slack* for packs and other files.
//!
//! Full-size segments and packs take up much of a small disk, and so does the deleted (*dead*) data
//! in them. So while the free space is less than [`LITTLE_SPACE`] segments:
//!
//! - The last segment that fits is as large as the space that is left, and a pack is as large as
//!   the chunks that wait for it.
//! - A file is rewritten when a quarter of it is dead (`packs/garbage.rs`).
//! - An idle server abandons the segments of its log if they hold much dead data. It starts a short
//!   segment, and saves a snapshot there. Then the log needs no earlier segment.
//!
//! Large writes are refused while small ones still fit. So the disk may stay nearly full
//! permanently, without ever triggering the cleanup for full disks (`disk_full.rs`).

use super::SegmentLog;
use super::compaction::SegmentFile;
use super::disk_full::SHORT_FILE_PART;
use crate::disk::Disk;
use crate::{Reserve, Storage};

/// Large entries leave `1 / HEADROOM_PART` of a disk to small ones, but at least a sixteenth of a
/// segment, and at most two segments.
const HEADROOM_PART: u64 = 64;
/// In addition to the headroom, the log leaves `1 / SLACK_PART` of a segment's size unused. It is
/// for packs, for other files on the disk, and for the entries in flight to a server that then
/// catches up by a snapshot.
const SLACK_PART: u64 = 2;
/// With free space for fewer segments than this, the log takes the measures in the module's
/// documentation.
const LITTLE_SPACE: u64 = 16;
/// The log abandons its segments only if that gains at least `1 / GAIN_PART` of the free space,
/// and at least `1 / GAIN_PART` of a segment.
const GAIN_PART: u64 = 16;

impl<D: Disk> SegmentLog<D> {
    /// Measures and returns how many bytes of large entries fit, if the disk can tell. If that is
    /// little, also starts to reclaim space.
    pub(super) fn update_free_space(&mut self) -> Option<u64> {
        let (free, size) = self.disk.space()?;
        let whole = self.options.segment_bytes;
        let headroom = (size / HEADROOM_PART).clamp(whole / 16, 2 * whole);

        // Count the space on the disk and in the current segment, less the slack and the headroom.
        let free = free.saturating_sub(self.segments.bytes_to_create(self.synced));
        let (free, rest) = if self.is_out_of_space() { (0, 0) } else { (free, self.rest()) };
        let free_space =
            free.saturating_sub(whole / SLACK_PART).saturating_add(rest).saturating_sub(headroom);
        self.free_space = Some(free_space);

        if self.little_space().is_none() {
            self.packs.set_little_space(None);
            // The next snapshot may begin a whole pack.
            return Some(free_space.saturating_sub(self.options.pack_bytes));
        }
        self.packs.set_little_space(Some(free.saturating_sub(headroom)));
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
        let whole = self.options.segment_bytes;
        let part = (whole / SHORT_FILE_PART).max(1);
        let slack = whole / SLACK_PART;
        // Small entries may take some of the slack.
        let least = if needed <= part { part } else { needed + slack };
        let bytes = match self.disk.space() {
            Some((free, _)) if free >= least => {
                let taken = self.segments.bytes_to_create(self.synced) + slack;
                let left = free.saturating_sub(taken);
                if left < whole { (left - left % part).max(part) } else { whole }
            }
            // If not even a short segment fits, the log waits until a whole one does.
            _ => whole,
        };
        bytes.max(needed)
    }

    /// Returns whether to begin a segment only so that its header can state a later beginning of
    /// the log (`compaction.rs`). That wastes the rest of the current segment, so it has to free
    /// more than that.
    pub(super) fn is_new_segment_worthwhile(&self) -> bool {
        if let Some(corrupted) = self.segments.corrupted()
            && !self.is_out_of_space()
            && self.segments.unneeded().any(|it| it.number == corrupted)
        {
            return true;
        }
        if self.free_space.is_none() || self.is_out_of_space() {
            return self.segments.frees_several();
        }
        let is_short = self.segment.bytes < self.options.segment_bytes;
        (self.segments.frees_several() || self.is_nearly_full() || is_short)
            && self.gain_from(self.segments.unneeded()) > self.rest()
    }

    /// Starts a short segment if there is little free space and the log's segments hold much dead
    /// data. `unsaved` is the size of the entries that no snapshot covers, which may all be live.
    ///
    /// Returns whether the server should now save a snapshot and compact its whole log.
    pub(super) fn leave_wasteful_segments(&mut self, unsaved: u64) -> bool {
        let Some(free_space) = self.little_space() else { return false };
        if self.is_out_of_space() {
            return false;
        }
        let whole = self.options.segment_bytes;
        let gain = self.gain_from(self.segments.all()).saturating_sub(self.rest() + unsaved);
        let short = self.short_segment_bytes();
        // Without space for the short segment, a pack and the next segment, writes would have to
        // wait.
        let fits = self.disk.space().is_some_and(|(free, _)| free >= 3 * short);
        let min_gain = free_space.max(whole) / GAIN_PART + 2 * short;
        if !fits || gain < min_gain {
            return false;
        }

        // Skip the new segment if an earlier attempt has left the log in a short one that is still
        // at least half empty.
        if self.segment.bytes > short || self.rest() < short / 2 {
            self.begin_segment_of(short);
            self.batch_requested = true;
        }
        true
    }

    /// Returns whether the log still needs a corrupted segment, so that the server should save a
    /// snapshot to get rid of it. If that is the current segment, also starts a new one.
    pub(super) fn leave_corrupted_segment(&mut self) -> bool {
        let corrupted = self.segments.corrupted().filter(|_| !self.is_out_of_space());
        if corrupted == Some(self.segment.number) {
            self.begin_segment_of(self.short_segment_bytes());
            self.batch_requested = true;
        }
        corrupted.is_some()
    }

    /// Returns the size of a short segment that can hold the record of the next snapshot.
    fn short_segment_bytes(&self) -> u64 {
        // The snapshot's record may have grown since the last one.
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

    fn is_out_of_space(&self) -> bool {
        self.is_full() || self.reserve() == Reserve::Spent
    }
}
