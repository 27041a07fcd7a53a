//! Inspects single blocks of a snapshot without restoring it. The archive uses this to learn which
//! files and pieces a block describes.
//!
//! A *block* is a chunk of records that describe files, uploads or other items. The content of a
//! file or upload is a sequence of *pieces*, which follow the block as chunks of their own, and a
//! *tail*, which is stored inside the block.
//!
//! The length and the checksum of each piece are in a `Pieces` record. A very large content has too
//! many pieces for one block, so each *run* of `RUN_PIECES` consecutive pieces is described by a
//! block of its own. A content with 2500 pieces, for example, has two runs of 1024, and the block
//! with its own record describes only the last 452 pieces.

use std::collections::BTreeMap;

use super::record::{ContentSummary, MAGIC, PieceSummary, Record, encode, records};
use crate::content::checksum_of_parts;
use crate::content::pieces::RUN_PIECES;
use crate::protocol::name::FileName;

/// The pieces of large contents that one block describes. They follow the block in the snapshot.
#[derive(Debug, PartialEq, Eq)]
pub struct DescribedPieces {
    /// Whether the block describes one run of a large content. The content's own block comes
    /// earlier, and describes only the pieces after the last run.
    pub is_run: bool,
    /// Maps the checksum of each piece to whether that piece is the last of its content.
    pub pieces: BTreeMap<u64, bool>,
}

/// Returns the pieces that a block describes, for each content of at least `large` bytes. Returns
/// `None` if there are no such pieces, or if the chunk is not a block. The block of a run does not
/// have the size of its content, which always counts as large.
pub fn pieces_of_large_contents(block: &[u8], large: u64) -> Option<DescribedPieces> {
    // The size of the content that the next `Pieces` record belongs to. It stays `None` in the
    // block of a run, which has no other record.
    let mut size = None;
    let mut pieces = BTreeMap::new();
    for read in records(block) {
        match read.ok()?.0 {
            Record::File { content, .. }
            | Record::Upload { content, .. }
            | Record::Part { content, .. } => size = Some(content.bytes),
            Record::Pieces { list, .. } if size.is_none_or(|size| size >= large) => {
                let list = PieceSummary::read_list(list)?;
                let piece_count = list.len();
                // The block of a run does not say whether its content ends with the run.
                // Therefore no piece of a run is marked as the last.
                let is_run = size.is_none();
                for (piece, number) in list.zip(1..) {
                    let is_last = !is_run && piece_count == number;
                    pieces.insert(piece.checksum, is_last);
                }
            }
            _ => {}
        }
    }

    if pieces.is_empty() {
        return None;
    }
    Some(DescribedPieces { is_run: size.is_none(), pieces })
}

/// Returns the names in a block of files, and the number of chunks that follow the block and belong
/// to those files. Returns `None` for any other chunk.
pub fn files_of_block(block: &[u8]) -> Option<(Vec<FileName>, u64)> {
    let mut names = Vec::new();
    let mut chunks = 0_u64;
    for read in records(block) {
        match read.ok()?.0 {
            Record::File { name, content: ContentSummary { pieces, .. }, .. } => {
                names.push(name);
                // Each piece is a chunk, and each run adds the block that describes it.
                chunks = chunks.checked_add(pieces)?.checked_add(pieces / RUN_PIECES as u64)?;
            }
            // These records add details to the preceding file, so they cannot come first.
            Record::Pieces { .. }
            | Record::Attributes { .. }
            | Record::Stamp { .. }
            | Record::LostTail(_)
            | Record::Seal { .. }
                if !names.is_empty() => {}
            _ => return None,
        }
    }
    (!names.is_empty()).then_some((names, chunks))
}

/// Returns a copy of a block that has only its metadata, or `None` if the chunk is not a block.
///
/// In the copy, the tail of each file is cut to one byte, which still shows that the file has a
/// tail. A restore accepts the copy in place of the block, and then restores all files intact
/// except [those with a tail](files_with_tail).
pub fn block_without_contents(chunk: &[u8]) -> Option<Vec<u8>> {
    let mut block = Vec::new();
    for read in records(chunk) {
        let mut record = read.ok()?.0;
        match &mut record {
            Record::File { content: ContentSummary { tail, .. }, .. } => {
                *tail = &tail[..tail.len().min(1)];
            }
            Record::Header { magic, .. } if *magic != MAGIC => return None,
            Record::Seal { .. } => continue,
            _ => {}
        }
        encode(&record, &mut block);
    }
    Some(block)
}

/// Returns the names of the files that have some of their content inside this block.
pub fn files_with_tail(block: &[u8]) -> impl Iterator<Item = FileName> {
    records(block).map_while(Result::ok).filter_map(|(record, _)| match record {
        Record::File { name, content, .. } if !content.tail.is_empty() => Some(name),
        _ => None,
    })
}

/// Returns a pair for each file that has a tail in this block: the checksum of the file's whole
/// content, and the bytes of the tail.
pub fn tails_of_block(block: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    records(block).map_while(Result::ok).filter_map(|(record, _)| match record {
        Record::File { content, .. } if !content.tail.is_empty() => {
            Some((checksum_of_parts(content.bytes, content.checksum, content.tail), content.tail))
        }
        _ => None,
    })
}
