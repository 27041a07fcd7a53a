//! Uploads the new chunks of a snapshot, and deduplicates the contents of large files.
//!
//! A cluster splits an upload into pieces whose size depends on the network's speed. A replaced
//! file therefore has different pieces even where its data is unchanged. So the archive passes
//! consecutive pieces to the *splicer*, which cuts them again at content-defined boundaries, into
//! *blobs*. Unchanged data yields the same blobs. Each piece is then *spliced*: stored as a list of
//! blob slices.
//!
//! Only the pieces of large contents are spliced; all other chunks are stored *verbatim*. But a
//! chunk does not say whether it is such a piece. This module finds that out from the *blocks*, the
//! chunks that describe files. In a snapshot, a block lists the checksums of its files' pieces, and
//! precedes those pieces. So a chunk is a piece of a large content if an earlier block has listed
//! its checksum for such a content.
//!
//! If this module misclassifies a chunk, the chunk can still be read back. The mistake only wastes
//! space.

use std::collections::BTreeMap;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_files::internal::{
    DescribedPieces, checksum, files_of_block, pieces_of_large_contents,
};
use jangada_raft::ChunkId;
use jangada_storage::internal::is_list;

use super::packer::Packer;
use super::unavailable;
use crate::Result;

/// While lost packs are being replaced, a chunk is assumed to be a piece of a large content if it
/// has at least `1 / LOST_PIECE_DIVISOR` of the size at which a content counts as large. By
/// default, a content is large from 2 MiB, so the threshold for a chunk is 64 KiB.
const LOST_PIECE_DIVISOR: usize = 32;

/// The chunks that a walk of a snapshot's tree has visited, in order. The inner nodes of that tree
/// are *lists* of chunk IDs. The walk does not descend into a list that it already knows, such as a
/// list of the previous restore point. Such a list appears in place of its children.
#[derive(Default)]
pub(super) struct Visited {
    pub(super) ids: Vec<ChunkId>,
    /// The positions in `ids` of the chunks that the archive lacks.
    pub(super) missing: Vec<usize>,
}

/// The pieces of large contents that the latest blocks have announced. Each map goes from a piece's
/// checksum to whether that piece is the last of its content.
///
/// Two blocks can be current at once. A very large content groups its pieces into *runs* of 1024,
/// and each run is preceded by a block of its own. The file's block comes before all of those, but
/// describes the pieces after the last run, so it must be remembered while the runs pass.
#[derive(Default)]
struct Expected {
    /// The pieces from the latest block that describes a run.
    in_run: BTreeMap<u64, bool>,
    /// The pieces from the latest block of any other kind.
    others: BTreeMap<u64, bool>,
}

impl Expected {
    /// Returns whether a chunk is the last piece of its content, or `None` if the chunk is not an
    /// announced piece of a large content.
    fn ends_content(&self, chunk: &[u8]) -> Option<bool> {
        let checksum = checksum::of(chunk);
        self.in_run.get(&checksum).or(self.others.get(&checksum)).copied()
    }

    /// If a chunk is a block that describes pieces of large contents, records those pieces and
    /// returns true. `large_size` is the size at which a content counts as large.
    fn learn(&mut self, chunk: &[u8], large_size: usize) -> bool {
        match pieces_of_large_contents(chunk, large_size as u64) {
            Some(DescribedPieces { is_run: true, pieces }) => self.in_run = pieces,
            Some(DescribedPieces { is_run: false, pieces }) => self.others = pieces,
            None => return false,
        }
        true
    }
}

impl Packer<'_, '_> {
    /// Stores the missing chunks, except for the blocks that describe large contents. Returns those
    /// blocks, which the caller must store last.
    ///
    /// A retry after a failure reads only the chunks that are still missing. If such a block were
    /// already stored, the retry would not read it, and so would not recognize the block's pieces.
    pub(super) async fn add_missing(&mut self, visited: &Visited) -> Result<Vec<ChunkId>> {
        let mut expected = Expected::default();
        let mut held_back_blocks = Vec::new();
        let wanted = Vec::from_iter(visited.missing.iter().map(|position| visited.ids[*position]));

        // After the loss of a pack, its pieces must be uploaded again. Their blocks may be intact
        // in another pack, in which case this function never reads them, and cannot recognize the
        // pieces. So it guesses: any chunk that is large enough and is not a block counts as a
        // piece. The leader clears the catalogue's checksum when it finds a pack to be lost.
        let catalogue = &self.series.catalogue;
        let large_size = self.splicer.largest();
        let is_repairing = catalogue.checksum.is_none() && !catalogue.points.is_empty();
        let is_lost_piece = |chunk: &[u8]| {
            is_repairing
                && chunk.len() >= large_size / LOST_PIECE_DIVISOR
                // The chunk is neither a block of files, nor a block that describes any pieces.
                && files_of_block(chunk).is_none()
                && pieces_of_large_contents(chunk, 0).is_none()
        };

        // While a content is being cut into blobs, this is the position in `visited.ids` at which
        // its next piece is expected. Between contents, it is `None`.
        let mut next_piece: Option<usize> = None;
        let mut sent = 0;
        while sent < wanted.len() {
            self.series.archiver.progress.report(|it| {
                it.sent_chunks = sent as u64;
                it.total_chunks = wanted.len() as u64;
            });
            let Some(chunks) = self.read_intact(&wanted[sent..]).await? else {
                // The chunk is corrupted on this server, so leave it out.
                sent += 1;
                continue;
            };
            for chunk in chunks {
                let id = wanted[sent];
                let position = visited.missing[sent];

                // If this chunk is not at the expected position, the chunks in between are already
                // archived or were left out. Stop cutting the current content before them.
                if let Some(expected_position) = next_piece
                    && expected_position != position
                {
                    next_piece = None;
                    self.end_before(&visited.ids[expected_position..]).await?;
                }

                // Pieces of large contents go to the splicer, blocks that describe them are held
                // back, and all other chunks are stored verbatim.
                // `is_last_piece` is `None` for a chunk that is not such a piece. For a guessed
                // piece, the end of the content is unknown, so assume that more pieces follow.
                let is_last_piece = match expected.ends_content(&chunk) {
                    None if is_lost_piece(&chunk) => Some(false),
                    described => described,
                };
                if let Some(is_last) = is_last_piece {
                    if next_piece.is_none() {
                        self.begin_after(&visited.ids[..position]).await?;
                    }
                    // Feed the piece to the splicer, and store the blobs that are now complete.
                    // After the last piece, also store the remaining bytes as a final blob.
                    self.splicer.push(Some(id), &chunk);
                    self.add_cuts(is_last).await?;
                    next_piece = if is_last { None } else { Some(position + 1) };
                } else if expected.learn(&chunk, large_size) {
                    held_back_blocks.push(id);
                    // A block between the pieces of one content does not interrupt that content.
                    if next_piece.is_some() {
                        next_piece = Some(position + 1);
                    }
                } else {
                    self.add(id, chunk).await?;
                }
                sent += 1;
            }
        }

        // Flush the splicer. If a content is unfinished, its remaining pieces need no upload.
        let following: &[ChunkId] = match next_piece {
            Some(position) => &visited.ids[position..],
            None => &[],
        };
        self.end_before(following).await?;
        Ok(held_back_blocks)
    }

    /// Prepares the splicer for a piece that follows the already archived chunks `before`. If those
    /// end in the middle of a blob, feeds the splicer the beginning of that blob, so that it cuts
    /// at the same boundaries as before.
    ///
    /// For example, suppose that the last blob boundary lies 100 KiB before the end of the archived
    /// chunks. The splicer then gets those 100 KiB first, and so starts at that boundary.
    async fn begin_after(&mut self, before: &[ChunkId]) -> Result {
        let wanted_bytes = before.last().map_or(0, |id| self.series.inventory.unfinished_blob(id));

        // Read backwards until the chunks cover the beginning of the blob, and restore their order.
        let mut chunks = self.read(before.iter().rev(), wanted_bytes).await?;
        chunks.reverse();
        let bytes = chunks.concat();
        // Without an ID, the bytes only affect where blobs are cut, and no chunk is stored for
        // them.
        self.splicer.push(None, &bytes[bytes.len().saturating_sub(wanted_bytes)..]);
        Ok(())
    }

    /// Flushes the splicer before the already archived chunks `after`. If those begin in the middle
    /// of a blob, first feeds the splicer the rest of that blob, so that the final blob ends at the
    /// same boundary as before.
    async fn end_before(&mut self, after: &[ChunkId]) -> Result {
        let wanted_bytes = after.first().map_or(0, |id| self.series.inventory.rest_of_blob(id));
        let bytes = self.read(after.iter(), wanted_bytes).await?.concat();
        self.splicer.push(None, &bytes[..wanted_bytes.min(bytes.len())]);
        self.add_cuts(true).await
    }

    /// Reads the first of these chunks from the server, and perhaps some that follow. Returns
    /// `None` if the first is corrupted file content, which the restore point then leaves out.
    pub(super) async fn read_intact(&mut self, ids: &[ChunkId]) -> Result<Option<Vec<Bytes>>> {
        let server = &self.series.archiver.server;
        let chunks = server.read_intact_chunks(ids).await.map_err(unavailable)?;
        if chunks.is_none() {
            self.corrupted.insert(ids[0]);
        }
        Ok(chunks)
    }

    /// Reads chunks from the server until they total at least `wanted_bytes`. Stops early at a list
    /// or a corrupted chunk.
    async fn read(
        &mut self,
        ids: impl Iterator<Item = &ChunkId>,
        wanted_bytes: usize,
    ) -> Result<Vec<Bytes>> {
        let mut ids = ids.take_while(|id| !is_list(id));
        let mut chunks = Vec::new();
        let mut bytes = 0;
        while bytes < wanted_bytes {
            let Some(id) = ids.next() else { break };
            let Some(mut intact) = self.read_intact(&[*id]).await? else { break };
            let Some(chunk) = intact.pop() else { break };
            bytes += chunk.len();
            chunks.push(chunk);
        }
        Ok(chunks)
    }
}
