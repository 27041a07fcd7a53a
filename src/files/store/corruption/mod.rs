//! Tells which files are corrupted on this server's disk, and verifies files on request.
//!
//! The server says which chunks it has failed to repair. That knowledge is not replicated, and no
//! snapshot has it. [`lost`](crate::content::lost) explains what becomes of the contents.

use std::ops::{Bound, Range};

use bytes::Bytes;
use easy_ext::ext;

use super::FileStore;
use crate::content::lost::LostChunks;
use crate::protocol::corruption::CorruptedFile;
use crate::protocol::limits::MAX_PAGE;
use crate::protocol::metadata::ContentHash;
use crate::protocol::multipart::Multipart;
use crate::protocol::name::FileName;
use crate::protocol::refusal::Refusal;
use crate::protocol::reply::{Answer, Reply};
use crate::protocol::scope::Scope;

/// One query looks at about this many files and pieces, which takes some milliseconds.
const SEARCH_STEP: u64 = if cfg!(test) { 4 } else { 16_384 };
/// One query reads at most about this many bytes to verify them.
const VERIFY_STEP_BYTES: u64 = if cfg!(test) { 100_000 } else { 4 << 20 };

impl FileStore {
    /// Returns the corrupted ones among some of the files, from this name on.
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
                files.push(CorruptedFile { name: file.name.clone(), uuid, offset });
            }
            let (pieces, ..) = file.content().frozen();
            work += 1 + pieces;
        }
        Answer::Corrupted { files, next: None }
    }

    /// Reads the beginning of a range of a file from the disk, and says where to go on.
    pub(super) fn verify(&self, file: &str, range: Range<u64>, limit: u64) -> Reply {
        let (_, file) = self.files.catalogue.resolve(file)?;
        let content = file.content();
        let range = range.start..range.end.min(file.size());
        if range.is_empty() {
            return Ok(Answer::Verified { next: None });
        }

        let cache = &self.files.cache;
        if content.first_lost(range.clone(), cache).is_some() {
            return Err(corrupted(&file.name));
        }
        if limit == 0 {
            return Ok(Answer::Verified { next: Some(range.start) });
        }

        let step_end = range.start.saturating_add(limit.min(VERIFY_STEP_BYTES));
        for placed in content.pieces_at(range.start).take_while(|it| it.start < range.end) {
            if placed.start >= step_end {
                return Ok(Answer::Verified { next: Some(placed.start) });
            }
            cache.verify(&placed.piece).map_err(|_| corrupted(&file.name))?;
        }

        let (_, tail_start, _) = content.frozen();
        if range.end > tail_start {
            content.tail(cache).map_err(|_| corrupted(&file.name))?;
        }
        Ok(Answer::Verified { next: None })
    }

    /// Refuses the first of these parts of an upload that is known to be corrupted.
    pub(super) fn check_parts(&self, upload: &Multipart, numbers: &[u32]) -> Reply {
        let parts = &self.files.multiparts.get(upload)?.parts;
        let is_corrupted = |number: &&u32| {
            let part = parts.get(number);
            part.is_some_and(|it| {
                it.content.first_lost(0..it.content.size(), &self.files.cache).is_some()
            })
        };
        match numbers.iter().find(is_corrupted) {
            Some(&number) => Err(Refusal::NoSuchPart { number }),
            None => Ok(Answer::Verified { next: None }),
        }
    }
}

pub(super) fn corrupted(name: &FileName) -> Refusal {
    Refusal::Corrupted { name: name.clone() }
}

/// The methods of [`FileStore`] that are for the other crates, and not for programs.
#[ext(FileStoreCorruptionExt)]
pub impl FileStore {
    /// Records that a chunk cannot be repaired for now. The store no longer asks for it,
    /// unless an upload has brought its bytes since the search began.
    fn mark_chunk_lost(&self, id: ContentHash) {
        if self.files.duplicates.shares(&id) {
            return;
        }
        if let Some(lost) = self.files.cache.lost() {
            lost.insert(id);
        }
    }

    /// Records that the chunk store has a chunk again.
    fn mark_chunk_repaired(&self, id: &ContentHash) {
        if let Some(lost) = self.files.cache.lost() {
            lost.remove(id);
        }
    }

    /// Returns the bytes of a chunk, if a recent upload has brought them again.
    fn find_uploaded_chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.files.duplicates.find_chunk(id, &self.files.cache)
    }

    /// Reads the next block that a restored snapshot lacks, so that the server looks for it. Returns
    /// whether there was one.
    fn search_next_lost_block(&self) -> bool {
        let cache = &self.files.cache;
        let Some(id) = cache.lost().and_then(LostChunks::next_unconfirmed) else { return false };
        if cache.insisting(|| cache.read_uncached(id)).is_ok() {
            self.mark_chunk_repaired(&id);
        }
        true
    }

    /// Verifies some of the chunks that recent uploads share with older files. Returns whether
    /// there may be more. All of it must be done before the next snapshot is taken.
    fn verify_next_duplicate(&mut self) -> bool {
        self.files.duplicates.verify_some(&self.files.cache)
    }
}

#[cfg(test)]
mod tests;
