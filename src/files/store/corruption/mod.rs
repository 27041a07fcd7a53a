//! Tells which files are corrupted on this server's disk, and verifies files on request.
//!
//! The server tells the store which chunks it has failed to repair. This set of *lost* chunks is
//! not replicated, and is in no snapshot. [`lost`](crate::content::lost) explains what happens to
//! the affected files.
//!
//! The *tail* of a file is the bytes after its last piece. A snapshot stores the tail inside a
//! *block*, a chunk with the records of several files, so a corrupted block makes the tails of its
//! files unreadable.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::rc::Rc;

use bytes::Bytes;
use easy_ext::ext;
use uuid::Uuid;

use super::FileStore;
use crate::content::lost::LostChunks;
use crate::protocol::corruption::{CorruptedFile, UnreadableTail};
use crate::protocol::limits::MAX_PAGE;
use crate::protocol::metadata::ContentHash;
use crate::protocol::multipart::Multipart;
use crate::protocol::name::FileName;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::protocol::scope::Scope;
use crate::protocol::timestamp::Timestamp;
use crate::tables::multiparts::{OpenMultipart, Part};

/// One query looks at about this many files and pieces, which takes some milliseconds.
const SEARCH_STEP: u64 = if cfg!(test) { 4 } else { 16_384 };
/// One query reads at most about this many bytes to verify them.
const VERIFY_STEP_BYTES: u64 = if cfg!(test) { 100_000 } else { 4 << 20 };

/// Verifying every part of a multipart upload would slow down all uploads. So only the parts from
/// before the upload's last *pause* are verified, because they have been on the disk for longer.
///
/// An upload has paused if the gap between the arrivals of two parts is longer than this, plus the
/// time that it takes to send the later part. For example, a part of 8 MiB is assumed to take 2
/// seconds, so it follows a pause if it arrives more than 4 seconds after the previous part.
const MAX_PAUSE_SECONDS: i64 = 2;
/// The speed that is assumed for sending a part. A slower upload seems to pause between all its
/// parts, so they are verified, but that adds little to the time of so slow an upload.
const SLOW_UPLOAD_BYTES_PER_SECOND: u64 = 4 << 20;

impl FileStore {
    /// Scans a limited number of files, starting at the name `from`, and returns the corrupted
    /// ones.
    pub(super) fn corrupted_files(&self, scope: Scope<'_>, from: &str) -> Answer {
        let cache = &self.files.cache;
        let mut files = Vec::new();
        if !cache.has_losses() {
            return Answer::Corrupted { files, next: None };
        }

        let mut work = 0;
        for (uuid, file) in self.files.catalogue.within(scope, Bound::Included(from)) {
            if work >= SEARCH_STEP || files.len() >= MAX_PAGE {
                return Answer::Corrupted { files, next: Some(file.name.to_string()) };
            }
            if let Some(offset) = file.content().first_lost(0..file.size(), cache) {
                // This server may have had the tail before it installed a snapshot that lacks it.
                // It has then set those bytes aside for the operator.
                let former_end = cache.lost().and_then(|lost| lost.former_tail(uuid));
                files.push(CorruptedFile { name: file.name.clone(), uuid, offset, former_end });
            }
            // `frozen` returns the number, the total size and the checksum of the file's pieces.
            let (pieces, ..) = file.content().frozen();
            work += 1 + pieces;
        }
        Answer::Corrupted { files, next: None }
    }

    /// Scans a limited number of files, starting at the name `from`. Returns those whose tail is in
    /// one of `blocks` and cannot be read.
    pub(super) fn unreadable_tails(&self, blocks: &BTreeSet<ContentHash>, from: &str) -> Answer {
        let files = self.files.catalogue.within(Scope::ALL, Bound::Included(from));
        let mut tails = Vec::new();
        for (work, (uuid, file)) in (0..).zip(files) {
            if work >= SEARCH_STEP || tails.len() >= MAX_PAGE {
                return Answer::UnreadableTails { tails, next: Some(file.name.to_string()) };
            }

            let content = file.content();
            let is_in_blocks = content.block().is_some_and(|block| blocks.contains(&block.id));
            if is_in_blocks && content.tail(&self.files.cache).is_err() {
                let name = file.name.clone();
                tails.push(UnreadableTail { name, uuid, checksum: content.checksum() });
            }
        }
        Answer::UnreadableTails { tails, next: None }
    }

    /// Restores the tail of a file from the bytes in a log entry. The tail is replaced even if this
    /// server can still read its own copy, so that all servers have the tail when they apply later
    /// entries. Bytes that are not this file's tail are ignored.
    pub(super) fn repair_tail(&mut self, uuid: Uuid, tail: &[u8]) -> Answer {
        let was_repaired = self.files.catalogue.repair_tail(uuid, tail);
        if was_repaired && let Some(lost) = self.files.cache.lost() {
            // Keep the next snapshot from reusing the old block, which lacks the tail.
            lost.note_change();
        }
        Answer::Verified { next: None }
    }

    /// Verifies the beginning of a range of a file by reading it from the disk. The answer has the
    /// offset at which to continue.
    pub(super) fn verify(&self, file: &str, range: Range<u64>, limit: u64) -> Reply {
        let (_, file) = self.files.catalogue.resolve(file)?;
        let content = file.content();
        let range = range.start..range.end.min(file.size());
        if range.is_empty() {
            return Ok(Answer::Verified { next: None });
        }

        // Whatever the limit, refuse if any of the range is known to be lost, and read the tail if
        // the range includes it.
        let cache = &self.files.cache;
        if content.first_lost(range.clone(), cache).is_some() {
            return Err(corrupted(&file.name));
        }
        // The tail starts at the total size of the pieces.
        let (_, tail_start, _) = content.frozen();
        if range.end > tail_start {
            content.tail(cache).map_err(|_| corrupted(&file.name))?;
        }

        // Read the pieces that begin within the limit, and leave the rest to the next query.
        let step_end = range.start.saturating_add(limit.min(VERIFY_STEP_BYTES));
        for placed in content.pieces_at(range.start).take_while(|it| it.start < range.end) {
            if placed.start >= step_end {
                return Ok(Answer::Verified { next: Some(placed.start) });
            }
            cache.verify(&placed.piece).map_err(|_| corrupted(&file.name))?;
        }
        Ok(Answer::Verified { next: None })
    }

    /// Verifies some of the given parts of an upload by reading them from the disk, and returns the
    /// offset at which to continue. `from` is an offset into the concatenation of these parts. A
    /// corrupted part is refused as `NoSuchPart`.
    pub(super) fn verify_parts(
        &self,
        upload: &Multipart,
        numbers: &[u32],
        now: Option<Timestamp>,
        from: u64,
    ) -> Reply {
        let cache = &self.files.cache;
        let upload = self.files.multiparts.get(upload)?;
        let parts = Vec::from_iter(numbers.iter().filter_map(|number| upload.parts.get(number)));
        let refusal = |part: &Part| Refusal::NoSuchPart { number: part.info.label.number };
        let is_lost = |part: &Part| part.content.first_lost(0..part.info.size, cache).is_some();
        if let Some(part) = parts.iter().find(|part| is_lost(part)) {
            return Err(refusal(part));
        }

        // Only the old parts are read, which arrived before the upload's last pause. All parts
        // count as old if the query has no time, or if this server has restored the upload from a
        // snapshot.
        let resumed_at = match now {
            Some(now) if !upload.is_restored => Some(resumed_at(upload, now)),
            _ => None,
        };
        let is_old = |part: &Part| resumed_at.is_none_or(|at| part.info.modified < Some(at));

        // Read about `VERIFY_STEP_BYTES`, and leave the rest to the next query. Like `from`,
        // `part_start` and `part_end` are offsets into the concatenation of the parts.
        let mut part_end = 0;
        let mut verified = 0;
        for part in parts {
            let part_start = part_end;
            part_end += part.info.size;
            if part_end <= from || !is_old(part) {
                continue;
            }
            for placed in part.content.pieces_at(from.saturating_sub(part_start)) {
                if verified >= VERIFY_STEP_BYTES {
                    return Ok(Answer::Verified { next: Some(part_start + placed.start) });
                }
                cache.verify(&placed.piece).map_err(|_| refusal(part))?;
                verified += placed.piece.len() as u64;
            }
        }
        Ok(Answer::Verified { next: None })
    }
}

/// Returns when an upload resumed after its last pause, or `now` if it is paused at present.
///
/// The parts that have arrived since then are not verified. They are no older than the bytes of a
/// single long request would be, and reading them back would slow down every upload.
fn resumed_at(upload: &OpenMultipart, now: Timestamp) -> Timestamp {
    let arrival = |part: &Rc<Part>| Some((part.info.modified?, part.info.size));
    let mut arrivals = Vec::from_iter(upload.parts.values().filter_map(arrival));
    arrivals.sort_unstable();

    // Walk backwards from `now` through the arrivals, until a gap is long enough to be a pause.
    // `sending_seconds` is the time allowed for sending the part that arrived at `resumed_at`. It
    // starts at 0, because no part has arrived at `now`.
    let mut resumed_at = now;
    let mut sending_seconds = 0;
    for (arrived, size) in arrivals.into_iter().rev() {
        if resumed_at.seconds() - arrived.seconds() > MAX_PAUSE_SECONDS + sending_seconds {
            break;
        }
        resumed_at = arrived;
        sending_seconds = (size / SLOW_UPLOAD_BYTES_PER_SECOND).cast_signed();
    }
    resumed_at
}

/// Returns the refusal for a file whose content cannot be read.
pub(super) fn corrupted(name: &FileName) -> Refusal {
    Refusal::Corrupted { name: name.clone() }
}

/// The methods of [`FileStore`] that are for the other crates, and not for programs.
#[ext(FileStoreCorruptionExt)]
pub impl FileStore {
    /// Records that a chunk cannot be repaired for now, so that the store stops requesting it. Does
    /// nothing if an upload has supplied the chunk's bytes since the repair began.
    fn mark_chunk_lost(&self, id: ContentHash) {
        // A recent upload was deduplicated against this chunk, and the store still has the uploaded
        // bytes. `verify_next_duplicate` will find the corruption, which those bytes can repair.
        if self.files.duplicates.shares(&id) {
            return;
        }
        if let Some(lost) = self.files.cache.lost() {
            lost.insert(id);
        }
    }

    /// Records that a lost chunk is intact on this server's disk again.
    fn mark_chunk_repaired(&self, id: &ContentHash) {
        if let Some(lost) = self.files.cache.lost() {
            lost.remove(id);
        }
    }

    /// Returns the bytes of a chunk, if the cache has them or a recent upload contained them.
    fn find_copy_of_chunk(&self, id: &ContentHash) -> Option<Bytes> {
        let cache = &self.files.cache;
        cache.recent(id).or_else(|| self.files.duplicates.find_chunk(id, cache))
    }

    /// Tries to read the next block whose loss is *unconfirmed*: a restored snapshot reports it as
    /// lost, but this server has not looked for it yet. Like any failed read, a failure here makes
    /// the server search for an intact copy. Returns whether there was such a block.
    fn search_next_lost_block(&self) -> bool {
        let cache = &self.files.cache;
        let Some(id) = cache.lost().and_then(LostChunks::next_unconfirmed) else { return false };
        // `insisting` makes the read go to the disk although the block is marked as lost.
        if cache.insisting(|| cache.read_uncached(id)).is_ok() {
            self.mark_chunk_repaired(&id);
        }
        true
    }

    /// Verifies some of the chunks that deduplicated uploads share with older files. Returns
    /// whether there may be more to verify.
    ///
    /// The verification must finish before the next snapshot is taken. Until then, the uploaded
    /// bytes are still stored, and can repair a corrupted chunk.
    fn verify_next_duplicate(&mut self) -> bool {
        self.files.duplicates.verify_some(&self.files.cache)
    }
}

#[cfg(test)]
mod tests;
