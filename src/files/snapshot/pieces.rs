//! Tells an archive what a block of a snapshot describes, without a restore.

use std::collections::BTreeMap;

use super::record::{ContentSummary, PieceSummary, Record, records};
use crate::content::pieces::RUN_PIECES;
use crate::protocol::name::FileName;

/// Some pieces that follow a block.
#[derive(Debug, PartialEq, Eq)]
pub struct DescribedPieces {
    /// Whether the block describes one run of a content. The block of that content has come before,
    /// and describes the pieces after its last run.
    pub is_run: bool,
    /// The checksum of each piece, and whether it is the last of its content.
    pub pieces: BTreeMap<u64, bool>,
}

/// Returns the pieces that a block describes of its contents with at least `large` bytes. Returns
/// `None` if there are none, or if the chunk is no block.
pub fn pieces_of_large_contents(block: &[u8], large: u64) -> Option<DescribedPieces> {
    let (mut size, mut pieces) = (None, BTreeMap::new());
    for read in records(block) {
        match read.ok()?.0 {
            Record::File { content, .. }
            | Record::Upload { content, .. }
            | Record::Part { content, .. } => size = Some(content.bytes),
            Record::Pieces { list, .. } if size.is_none_or(|size| size >= large) => {
                let list = PieceSummary::read_list(list)?;
                let last = size.map(|_| list.len());
                pieces.extend(list.zip(1..).map(|(it, count)| (it.checksum, Some(count) == last)));
            }
            _ => {}
        }
    }
    (!pieces.is_empty()).then_some(DescribedPieces { is_run: size.is_none(), pieces })
}

/// Returns the names in a block of files, and the number of chunks between it and the next block.
/// Returns `None` for any other chunk.
pub fn files_of_block(block: &[u8]) -> Option<(Vec<FileName>, u64)> {
    let (mut names, mut chunks) = (Vec::new(), 0_u64);
    for read in records(block) {
        match read.ok()?.0 {
            Record::File { name, content: ContentSummary { pieces, .. }, .. } => {
                names.push(name);
                chunks = chunks.checked_add(pieces)?.checked_add(pieces / RUN_PIECES as u64)?;
            }
            Record::Pieces { .. } | Record::Attributes { .. } | Record::Stamp { .. }
                if !names.is_empty() => {}
            _ => return None,
        }
    }
    (!names.is_empty()).then_some((names, chunks))
}
