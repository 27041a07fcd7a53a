//! The segment log limits the rate at which it removes obsolete files while it is being written.
//!
//! A file system that discards freed blocks may take 10 ms to remove a segment, and every fsync
//! waits meanwhile. Without pauses, the deletion of a large file would delay each write for several
//! removals. There are no pauses if the log is idle, or short of space.

use std::time::Duration;

use jangada_raft::Time;

use super::SegmentLog;
use crate::disk::{Change, Disk};

/// The maximum rate of removals, unless segments are created faster than this. With the usual
/// segments of 16 MiB, the pause between two removals is about 100 ms.
const BYTES_PER_MILLISECOND: u64 = 160 << 10;
/// The log counts as idle if it was not written for this many times the pause between two removals.
/// With the usual size of a segment, that is about a second.
const IDLE_PAUSES: u32 = 10;

/// The times from which the next removal is scheduled. The default allows a removal at once.
#[derive(Default)]
pub(super) struct RemovalClock {
    /// When the last scheduled removal was submitted.
    removed_at: Option<Time>,
    /// When the last batch with new records was submitted.
    written_at: Option<Time>,
    /// When the last batch that creates a segment was submitted.
    created_at: Option<Time>,
}

impl<D: Disk> SegmentLog<D> {
    /// Returns when the next obsolete file is to be removed, or `None` if there is no such file.
    /// The default time means at once.
    pub(super) fn next_removal(&self) -> Option<Time> {
        self.obsolete_files.front()?;
        let RemovalClock { removed_at, written_at, .. } = self.removal_clock;
        Some(match (removed_at, written_at, self.removal_pause()) {
            (Some(removed_at), Some(written_at), Some(pause)) => {
                // Wait for the pause to end, or for the log to become idle.
                (removed_at + pause).min(written_at + pause * IDLE_PAUSES)
            }
            _ => Time::default(),
        })
    }

    /// Returns the pause between two removals. Returns `None` if the disk is short of space, or if
    /// segments are so small that the pause would be less than a millisecond.
    fn removal_pause(&self) -> Option<Duration> {
        let millis = self.options.segment_bytes / BYTES_PER_MILLISECOND;
        let has_space = !self.full && self.little_space().is_none();
        (millis > 0 && has_space).then(|| Duration::from_millis(millis))
    }

    /// Adds to `changes` the removals whose time has come. `changes` is the log's part of the next
    /// *batch*, a group of changes that the disk applies with one fsync.
    ///
    /// A removal is either *scheduled*, which happens once per pause, or is made in exchange for a
    /// file that the batch creates.
    pub(super) fn add_removals(&mut self, changes: &mut Vec<Change>, now: Time) {
        // Remove as many files as the batch creates, so that removals keep up with a busy log.
        let mut count =
            changes.iter().filter(|change| matches!(change, Change::Create { .. })).count();

        // But a batch that creates a file is slow already, so spare it a removal where possible. If
        // the previous segment was created more than one pause ago, segments are created more
        // slowly than the scheduled removals free them. Then remove one file less.
        if count > 0 {
            let previous_creation = self.removal_clock.created_at.replace(now);
            if let Some(created_at) = previous_creation
                && self.removal_pause().is_some_and(|pause| now.since(created_at) > pause)
            {
                count -= 1;
            }
        }

        // Add one more removal if the pause since the last one is over.
        if self.next_removal().is_some_and(|moment| moment <= now) {
            self.removal_clock.removed_at = Some(now);
            count += 1;
        }

        let has_new_records = self.sequence > self.synced;
        if has_new_records {
            self.removal_clock.written_at = Some(now);
        }
        changes.extend(self.removals(count));
    }

    /// Takes up to `limit` obsolete files, and returns the changes that remove them.
    pub(super) fn removals(&mut self, limit: usize) -> impl Iterator<Item = Change> + use<'_, D> {
        let count = self.obsolete_files.len().min(limit);
        self.obsolete_files.drain(..count).map(|file| Change::Remove { file })
    }
}
