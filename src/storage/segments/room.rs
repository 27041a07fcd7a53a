//! How much a disk can still take, and how the log frees space shortly before the disk is full.
//!
//! Large writes are refused while small ones still fit. So the disk may stay nearly full for good,
//! and what a full one does to free space (`disk_full.rs`) would never happen.

use super::SegmentLog;
use crate::disk::Disk;
use crate::{Reserve, Storage};

/// Large entries leave this part of a disk to small ones, but at least a sixteenth of a segment, and
/// at most two.
const HEADROOM_PART: u64 = 64;

impl<D: Disk> SegmentLog<D> {
    /// Returns how many bytes of large entries fit, if the disk can tell.
    pub(super) fn update_room(&mut self) -> Option<u64> {
        let ((free, size), whole) = (self.disk.space()?, self.options.segment_bytes);
        let headroom = (size / HEADROOM_PART).clamp(whole / 16, 2 * whole);
        // Entries go only to segments of full size.
        let room = (free - free % whole).saturating_add(self.rest_of_segment());
        let room = if self.is_out_of_space() { 0 } else { room.saturating_sub(headroom) };
        let was_nearly_full = std::mem::replace(&mut self.nearly_full, room < whole);
        if self.nearly_full && !was_nearly_full {
            self.reclaim_space();
        }
        Some(room)
    }

    /// Returns whether to begin a segment only to state a later beginning of the log. That gives up
    /// the rest of the current one, which on a nearly full disk is all that small entries have.
    pub(super) fn is_new_segment_worthwhile(&self) -> bool {
        if !self.nearly_full || self.is_out_of_space() {
            return self.segments.frees_several();
        }
        let freed = self.segments.unneeded().map(|segment| {
            let live = self.packs.live_bytes_in(segment.number);
            // One that is more than half in use stays as it is.
            if 2 * live < segment.bytes { segment.bytes - live } else { 0 }
        });
        freed.sum::<u64>() > self.rest_of_segment()
    }

    fn rest_of_segment(&self) -> u64 {
        self.segment.bytes.saturating_sub(self.segment.at)
    }

    fn is_out_of_space(&self) -> bool {
        self.is_full() || self.reserve() == Reserve::Spent
    }
}
