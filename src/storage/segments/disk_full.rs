//! On a full disk, the segment log keeps its writes in memory and retries them. Where that helps to
//! free space, it creates *short files*, which are only as large as their contents.
//!
//! To free space, the log must first create files. The segments before a snapshot can be removed
//! only when the header of a new segment says so, and the snapshot needs a pack for its chunks. If
//! these new files were always of full size, a disk that the log has filled would stay full
//! forever.
//!
//! A disk may also keep a *reserve*, one segment's worth of space that only short files may use. It
//! is meant for the writes that free space. Entries may use a part of it only when the server
//! allows that (`Storage::use_reserve`).
//!
//! The disk applies its writes in *batches*. A batch may have two kinds of writes: the log's
//! records, which go to segments, and the chunks of snapshots, which go to packs. If a batch finds
//! no space, its records return to `queue`, and its chunks wait in `deferred_chunks`.

use jangada_raft::Time;

use super::record::{self, CrcSeed, Header, LINK_BYTES, ParsedHeader, RecordKind};
use super::{Batch, RETRY, SegmentLog};
use crate::disk::{Buffer, Change, Disk, bytes_written};
use crate::{FileId, Reserve, Storage};

/// The maximum number of files that are removed from a full disk in one batch.
const REMOVALS_WHEN_FULL: usize = 64;

/// The size of a short file is rounded up to a multiple of `1 / SHORT_FILE_PART` of a segment. That
/// leaves room for further small writes, each of which would otherwise need a file of its own.
pub(super) const SHORT_FILE_PART: u64 = 64;

/// The bytes of the reserve that chunks never use. They are left for the snapshot record that
/// follows the chunks, and for the headers of short files. This matters only where segments are as
/// small as in a simulation.
const RECORDS_BYTES: u64 = 2 << 10;

/// What the log's records in a batch are for. This decides whether they may use the reserve.
#[derive(Clone, Copy, Default)]
pub(super) struct Purpose {
    pub(super) has_entries: bool,
    /// Whether the batch frees space: other files can be removed once it is durable.
    pub(super) makes_room: bool,
    /// Whether the batch's entries may use some of the reserve.
    may_use_reserve: bool,
}

impl Purpose {
    /// Returns the purpose of two batches that are merged.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            has_entries: self.has_entries || other.has_entries,
            makes_room: self.makes_room || other.makes_room,
            may_use_reserve: self.may_use_reserve || other.may_use_reserve,
        }
    }

    /// Returns whether the batch may use the last space on a disk. A batch with entries may do so
    /// only if it also frees space, because entries are what fills the disk.
    fn is_urgent(self) -> bool {
        self.makes_room || !self.has_entries
    }
}

impl<D: Disk> SegmentLog<D> {
    /// Allows entries that are waiting for space to use the reserve. Returns whether there is
    /// something to retry now.
    pub(super) fn draw_on_reserve(&mut self) -> bool {
        if !self.full || self.reserve() == Reserve::None {
            return false;
        }
        if let Some(batch) = &mut self.batch {
            // The batch in flight is retried anyway if there is no space for it.
            batch.purpose.may_use_reserve = true;
            return false;
        }
        if self.purpose.may_use_reserve {
            // The queued entries have this permission already, so nothing has changed.
            return false;
        }

        self.purpose.may_use_reserve = true;
        self.retry_at = None;
        true
    }

    /// Submits a batch that only removes files, on a full disk. If the removals shared a batch with
    /// writes, they would wait for space along with those writes.
    pub(super) fn submit_removals(&mut self, now: Time) {
        // Like a batch of only chunks, this batch leaves out the log's records. The flag keeps its
        // success from clearing `full`, and gives the log the next turn.
        self.chunks_alone = true;
        let changes = self.removals(REMOVALS_WHEN_FULL).collect();
        self.batch = Some(self.empty_batch());
        self.batch_requested = true;
        self.retry_at = None;
        self.disk.submit(changes, now);
    }

    /// Decides what the next batch contains, and returns `(includes_log, includes_chunks)`.
    ///
    /// Normally a batch includes both. On a full disk, the log's records and the chunks take turns.
    /// The records may not fit until a snapshot has freed space, and that snapshot may need the
    /// waiting chunks. In a shared batch, the chunks would fail together with the records every
    /// time.
    pub(super) fn next_turn(&mut self) -> (bool, bool) {
        let alternates = self.full && !self.queue.is_empty();
        let has_chunks = !self.deferred_chunks.is_empty() || self.packs.is_waiting();
        // `chunks_alone` still describes the previous batch, so negating it passes the turn.
        self.chunks_alone = alternates && has_chunks && !self.chunks_alone;

        let includes_log = !self.chunks_alone;
        let includes_chunks = !alternates || self.chunks_alone;
        (includes_log, includes_chunks)
    }

    /// Returns when to try to replenish the reserve, or `None` if no part of a reserve was used.
    pub(super) fn probe(&self) -> Option<Time> {
        // The server calls this in every turn, so ask the disk only if a probe is scheduled.
        let due_at = self.probe?;
        (self.reserve() == Reserve::Spent).then_some(due_at)
    }

    /// Returns whether the log's queued records may be written to short files, and so use the
    /// reserve. Entries must leave a quarter of the reserve for the snapshots that will free space.
    fn may_shorten_log(&self) -> bool {
        let may_use_reserve =
            self.purpose.may_use_reserve && self.keeps_reserve(self.queued_bytes, 4);
        self.purpose.is_urgent() || may_use_reserve
    }

    /// Returns whether these chunks may be written to short files, and so use the reserve. They
    /// must leave an eighth of the reserve for the log, which must still be able to write votes.
    fn may_shorten_chunks(&self, chunks: &[Change]) -> bool {
        // A disk without a reserve has nothing to protect.
        let Some(left) = self.disk.reserve() else { return true };
        let whole = self.options.segment_bytes;
        // Set `RECORDS_BYTES` aside, unless the whole reserve is no larger than that. Chunks could
        // then never use the reserve at all.
        let kept = if whole > RECORDS_BYTES { RECORDS_BYTES } else { 0 };
        leaves_enough(left.saturating_sub(kept), whole, bytes_written(chunks) as u64, 8)
    }

    /// Returns how many bytes of referenced chunks garbage collection may copy out of a pack on a
    /// full disk. If the copies did not fit, the chunks of all later snapshots would wait behind
    /// them.
    pub(super) fn space_for_rewriting(&self) -> u64 {
        let left = self.disk.reserve().unwrap_or_default();
        // Leave a quarter of the reserve. Take only two thirds of the rest, because the short files
        // may be 1.5 times as large as the chunks in them.
        left.saturating_sub(self.options.segment_bytes / 4) / 3 * 2
    }

    /// Returns whether [enough is left](leaves_enough) of the reserve after `bytes` are taken from
    /// it. A large write must leave `1 / part` of the whole reserve.
    fn keeps_reserve(&self, bytes: u64, part: u64) -> bool {
        let left = self.disk.reserve().unwrap_or_default();
        leaves_enough(left, self.options.segment_bytes, bytes, part)
    }

    /// Cancels the chunk writes that are waiting for space, if any of their chunks is no longer
    /// referenced. The remaining chunks are queued again, and may fit without the dropped ones.
    pub(super) fn withdraw_dropped_chunks(&mut self) {
        if !self.deferred_chunks.is_empty() {
            let were_requeued = self.packs.withdraw();
            if were_requeued {
                self.deferred_chunks.clear();
            }
        }
        self.durable.chunks = self.packs.durable;
    }

    /// Requests a retry of a batch for which there was no space.
    ///
    /// The retry happens at once if any of the batch's files can be made shorter or may use the
    /// reserve, or if its chunks can be tried without the log's records. Otherwise, it happens
    /// after [`RETRY`].
    pub(super) fn on_disk_full(&mut self, changes: Vec<Change>, batch: &Batch, now: Time) {
        // Put the batch's changes back into their queues, ahead of what was written meanwhile.
        let (removals, other_changes): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|change| matches!(change, Change::Remove { .. }));
        self.obsolete_files.extend(removals.iter().map(Change::file));
        let (mut log, mut chunks): (Vec<_>, Vec<_>) =
            other_changes.into_iter().partition(|change| matches!(change.file(), FileId::Log(_)));
        // If the batch had both records and chunks, one of the two may fit on its own.
        let can_split = !log.is_empty() && !chunks.is_empty();
        log.append(&mut self.queue);
        chunks.append(&mut self.deferred_chunks);
        self.queued_bytes += batch.bytes;
        self.purpose = self.purpose.and(batch.purpose);

        // Shrink the new segments if the log may use the reserve, and the new packs if the chunks
        // may.
        let is_log_shorter = self.may_shorten_log() && self.shorten(&mut log);
        let are_chunks_shorter = self.may_shorten_chunks(&chunks) && self.shorten(&mut chunks);
        self.queue = log;
        self.deferred_chunks = chunks;
        self.batch_requested = true;
        self.withdraw_dropped_chunks();

        // Only if no file could be changed does the disk count as full. A `retry_at` of `None`
        // means that the retry happens at once.
        if !is_log_shorter && !are_chunks_shorter {
            self.full = true;
            self.retry_at = if can_split { None } else { Some(now + RETRY) };
            self.reclaim_packs();
        }
    }

    /// Reduces the files for which there was no space to the size of their contents, and lets them
    /// use the reserve. Returns whether that has changed any of them.
    fn shorten(&mut self, changes: &mut [Change]) -> bool {
        let size_unit = (self.options.segment_bytes / SHORT_FILE_PART).max(1);
        let mut has_changed = false;
        for place in 0..changes.len() {
            let Change::Create { file, bytes, urgent } = changes[place] else { continue };

            // The file must hold everything that is written to it. A segment also needs space for
            // its *link*, the record at its end that names the next segment.
            let write_ends = changes.iter().filter_map(|change| match change {
                Change::Write { at, bytes, .. } if change.file() == file => {
                    Some(at + bytes.len() as u64)
                }
                _ => None,
            });
            let link_bytes = if matches!(file, FileId::Log(_)) { LINK_BYTES as u64 } else { 0 };
            let needed_bytes = write_ends.max().unwrap_or(0) + link_bytes;
            let short_bytes = needed_bytes.next_multiple_of(size_unit).min(bytes);
            // Nothing changes for a file that cannot shrink and is already `urgent`, which means
            // that it may use the reserve.
            if urgent && short_bytes == bytes {
                continue;
            }

            // Update every place that records the file's size.
            has_changed = true;
            changes[place] = Change::Create { file, bytes: short_bytes, urgent: true };
            match file {
                FileId::Log(number) => {
                    rewrite_header(changes, number, short_bytes);
                    self.segments.shorten(number, short_bytes);
                    if self.segment.number == number {
                        self.segment.bytes = short_bytes;
                    }
                }
                FileId::Pack(_) => self.packs.shorten(file, short_bytes),
            }
        }
        has_changed
    }
}

/// Returns whether a write of `bytes` would leave enough of a reserve that has `left` bytes now,
/// and `whole` bytes when it is complete.
///
/// A large write must leave `1 / part` of the whole reserve. A small write only has to leave four
/// times its own size, plus 1/32 of the reserve. Without that exception, chunks could take so much
/// of the reserve that not even a small entry that deletes a file could be written, and nothing
/// would ever free space.
///
/// For example, with a reserve of 16 MiB and a `part` of 4, a write of 1 MiB must leave 4 MiB. A
/// write of 1 KiB must leave only 4 KiB + 512 KiB.
fn leaves_enough(left: u64, whole: u64, bytes: u64, part: u64) -> bool {
    let after_large_write = whole / part;
    let after_small_write = 4 * bytes + whole / 32;
    left >= bytes + after_large_write.min(after_small_write)
}

/// Updates the size in the header that is about to be written to a segment.
fn rewrite_header(changes: &mut [Change], number: u64, bytes: u64) {
    let file = FileId::Log(number);
    let written = changes.iter_mut().find_map(|change| match change {
        Change::Write { file: to, at: 0, bytes: Buffer::Owned(bytes) } if *to == file => {
            Some(bytes)
        }
        _ => None,
    });
    let Some(written) = written else { return };
    let ParsedHeader::Header(header, record) = Header::of(number, written) else { return };

    // Encode the whole record again, because its checksum changes too.
    let mut new_record = Vec::with_capacity(record.end);
    let numbers = (RecordKind::Header, record.sequence, record.synced);
    let header = Header { bytes, ..header };
    record::write(&mut new_record, CrcSeed::HEADER, 0, numbers, |out| header.encode(out));
    written[..new_record.len()].copy_from_slice(&new_record);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Deletions are what makes the chunks of the next snapshot fit.
    #[test]
    fn small_deletion_fits_behind_chunks() {
        const WHOLE: u64 = 16 << 20;
        let fits = |left, bytes, part| leaves_enough(left, WHOLE, bytes, part);
        let mut left = WHOLE;
        while fits(left, 1 << 20, 8) {
            left -= 1 << 20;
        }
        assert!(fits(left, 1000, 4), "{left} bytes are left");
        assert!(!fits(left, 1 << 20, 4), "uploads have to leave more");
    }
}
