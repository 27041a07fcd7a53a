//! Uploads the new chunks of a snapshot, and deduplicates the contents of large files.
//!
//! A cluster splits an upload into pieces whose size depends on the network's speed. A replaced
//! file therefore has different pieces even where its data is unchanged. So the archive passes
//! consecutive pieces to the *splicer*, which cuts them again at content-defined boundaries, into
//! *blobs*. Unchanged data yields the same blobs. Each piece is then *spliced*: stored as a list of
//! blob slices.
//!
//! In a snapshot, a block precedes the pieces that it describes. A chunk is recognized as a piece
//! of a large content by a checksum in such a block.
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
/// has at least `1 / LOST_PIECES` of the size at which a content counts as large.
const LOST_PIECES: usize = 32;

/// The chunks that a walk of a snapshot's tree has visited, in order. A list that was already
/// referenced appears in place of its children.
#[derive(Default)]
pub(super) struct Visited {
    pub(super) ids: Vec<ChunkId>,
    /// The positions in `ids` of the chunks that the archive lacks.
    pub(super) missing: Vec<usize>,
}

/// The pieces of large contents that the latest blocks have announced. Each map goes from a piece's
/// checksum to whether that piece is the last of its content.
#[derive(Default)]
struct Expected {
    /// The pieces from the latest block that describes a *run*, which is one group of the pieces of
    /// a very large content.
    in_run: BTreeMap<u64, bool>,
    /// The pieces from the latest block of any other kind.
    others: BTreeMap<u64, bool>,
}

impl Expected {
    /// If a chunk is a piece of a large content, returns whether it is the last.
    fn ends_content(&self, chunk: &[u8]) -> Option<bool> {
        let checksum = checksum::of(chunk);
        self.in_run.get(&checksum).or(self.others.get(&checksum)).copied()
    }

    /// If a chunk is a block that describes pieces of large contents, records those pieces and
    /// returns true.
    fn learn(&mut self, chunk: &[u8], large: usize) -> bool {
        match pieces_of_large_contents(chunk, large as u64) {
            Some(DescribedPieces { is_run: true, pieces }) => self.in_run = pieces,
            Some(DescribedPieces { is_run: false, pieces }) => self.others = pieces,
            None => return false,
        }
        true
    }
}

impl Packer<'_, '_> {
    /// Stores the missing chunks, except for the blocks that describe large contents. Returns those
    /// blocks. The caller must store them last, so that a retry after a failure finds them missing,
    /// and reads them again.
    pub(super) async fn add_missing(&mut self, visited: &Visited) -> Result<Vec<ChunkId>> {
        let mut expected = Expected::default();
        let mut blocks = Vec::new();
        let wanted = Vec::from_iter(visited.missing.iter().map(|place| visited.ids[*place]));

        // After the loss of a pack, the blocks that describe its pieces may not be among the
        // missing chunks. Such pieces are then recognized by their size.
        let catalogue = &self.series.catalogue;
        let large = self.splicer.largest();
        let is_repairing = catalogue.checksum.is_none() && !catalogue.points.is_empty();
        let is_lost_piece = |chunk: &[u8]| {
            is_repairing
                && chunk.len() >= large / LOST_PIECES
                && files_of_block(chunk).is_none()
                && pieces_of_large_contents(chunk, 0).is_none()
        };

        // While a content is being cut into blobs, `next` is the position of its next piece.
        let mut next = None;
        let mut sent = 0;
        while sent < wanted.len() {
            self.series.archiver.progress.report(|it| {
                it.sent_chunks = sent as u64;
                it.total_chunks = wanted.len() as u64;
            });
            let Some(chunks) = self.read_intact(&wanted[sent..]).await? else {
                sent += 1;
                continue;
            };
            for chunk in chunks {
                let id = wanted[sent];
                let place = visited.missing[sent];

                // A gap in the missing chunks ends the content that is being cut.
                if let Some(next) = next.take_if(|next| *next != place) {
                    self.end_before(&visited.ids[next..]).await?;
                }

                // Pieces of large contents go to the splicer, blocks that describe them are held
                // back, and all other chunks are stored verbatim.
                let is_last_piece = match expected.ends_content(&chunk) {
                    None if is_lost_piece(&chunk) => Some(false),
                    described => described,
                };
                if let Some(is_last) = is_last_piece {
                    if next.is_none() {
                        self.begin_after(&visited.ids[..place]).await?;
                    }
                    self.splicer.push(Some(id), &chunk);
                    self.add_cuts(is_last).await?;
                    next = (!is_last).then_some(place + 1);
                } else if expected.learn(&chunk, large) {
                    blocks.push(id);
                    if next.is_some() {
                        next = Some(place + 1);
                    }
                } else {
                    self.add(id, chunk).await?;
                }
                sent += 1;
            }
        }

        self.end_before(next.map_or(&[], |next| &visited.ids[next..])).await?;
        Ok(blocks)
    }

    /// Prepares the splicer for a piece that follows the already archived chunks `before`. If those
    /// end in the middle of a blob, feeds the splicer the beginning of that blob, so that it cuts
    /// at the same boundaries as before.
    async fn begin_after(&mut self, before: &[ChunkId]) -> Result {
        let wanted = before.last().map_or(0, |id| self.series.inventory.unfinished_blob(id));
        let bytes = Vec::from_iter(self.read(before.iter().rev(), wanted).await?.into_iter().rev());
        let bytes = bytes.concat();
        self.splicer.push(None, &bytes[bytes.len().saturating_sub(wanted)..]);
        Ok(())
    }

    /// Flushes the splicer before the already archived chunks `after`. If those begin in the middle
    /// of a blob, first feeds the splicer the rest of that blob.
    async fn end_before(&mut self, after: &[ChunkId]) -> Result {
        let wanted = after.first().map_or(0, |id| self.series.inventory.rest_of_blob(id));
        let bytes = self.read(after.iter(), wanted).await?.concat();
        self.splicer.push(None, &bytes[..wanted.min(bytes.len())]);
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

    /// Reads chunks until they total at least `wanted` bytes. Stops early at a list or a corrupted
    /// chunk.
    async fn read(
        &mut self,
        ids: impl Iterator<Item = &ChunkId>,
        wanted: usize,
    ) -> Result<Vec<Bytes>> {
        let mut ids = ids.take_while(|id| !is_list(id));
        let mut chunks = Vec::new();
        let mut bytes = 0;
        while bytes < wanted
            && let Some(id) = ids.next()
            && let Some(chunk) = self.read_intact(&[*id]).await?.and_then(|mut it| it.pop())
        {
            bytes += chunk.len();
            chunks.push(chunk);
        }
        Ok(chunks)
    }
}
