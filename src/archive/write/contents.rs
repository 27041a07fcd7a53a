//! Stores the new chunks of a snapshot, and splices those that are pieces of large contents.
//!
//! A cluster splits an upload into pieces whose size depends on the network's speed. A replaced
//! file therefore has different pieces even where its data is unchanged, but it has the same blobs
//! there.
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

/// A lost chunk is taken for a piece of a large content if so many of its size would make one.
const LOST_PIECES: usize = 32;

/// The chunks of a snapshot that a walk has met, in order. Known lists stand for what is in them.
#[derive(Default)]
pub(super) struct Visited {
    pub(super) ids: Vec<ChunkId>,
    /// The places of those that the archive lacks.
    pub(super) missing: Vec<usize>,
}

/// The pieces that blocks have described, by their checksums, and whether each ends its content.
/// There is a table for the last block of each kind.
#[derive(Default)]
struct Expected {
    in_run: BTreeMap<u64, bool>,
    others: BTreeMap<u64, bool>,
}

impl Expected {
    /// If a chunk is a piece of a large content, returns whether it is the last.
    fn ends_content(&self, chunk: &[u8]) -> Option<bool> {
        let checksum = checksum::of(chunk);
        self.in_run.get(&checksum).or(self.others.get(&checksum)).copied()
    }

    /// Returns whether a chunk is a block that describes such pieces, and if so, expects them.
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
    /// Stores the missing chunks, except for the blocks that describe large contents, which it
    /// returns. The caller must store those last, so that the attempt after a failure reads them
    /// again.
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
                // back, and all other chunks are stored as they are.
                let described = expected.ends_content(&chunk);
                if let Some(is_last) = described.or_else(|| is_lost_piece(&chunk).then_some(false))
                {
                    if next.is_none() {
                        self.begin_after(&visited.ids[..place]).await?;
                    }
                    self.splicer.push(Some(id), &chunk);
                    self.add_cuts(is_last).await?;
                    next = (!is_last).then_some(place + 1);
                } else if expected.learn(&chunk, large) {
                    blocks.push(id);
                    next = next.map(|_| place + 1);
                } else {
                    self.add(id, chunk).await?;
                }
                sent += 1;
            }
        }

        self.end_before(next.map_or(&[], |next| &visited.ids[next..])).await?;
        Ok(blocks)
    }

    /// If these chunks end within a blob, begins to cut where that blob begins.
    async fn begin_after(&mut self, before: &[ChunkId]) -> Result {
        let wanted = before.last().map_or(0, |id| self.series.inventory.unfinished_blob(id));
        let bytes = Vec::from_iter(self.read(before.iter().rev(), wanted).await?.into_iter().rev());
        let bytes = bytes.concat();
        self.splicer.push(None, &bytes[bytes.len().saturating_sub(wanted)..]);
        Ok(())
    }

    /// Ends the cutting. If these chunks begin within a blob, that is where the blob ends.
    async fn end_before(&mut self, after: &[ChunkId]) -> Result {
        let wanted = after.first().map_or(0, |id| self.series.inventory.rest_of_blob(id));
        let bytes = self.read(after.iter(), wanted).await?.concat();
        self.splicer.push(None, &bytes[..wanted.min(bytes.len())]);
        self.add_cuts(true).await
    }

    /// Reads the first of these chunks, and perhaps some that follow. Returns `None` if the first is
    /// a corrupted content, which the restore point then does without.
    pub(super) async fn read_intact(&mut self, ids: &[ChunkId]) -> Result<Option<Vec<Bytes>>> {
        let server = &self.series.archiver.server;
        let chunks = server.read_intact_chunks(ids).await.map_err(unavailable)?;
        if chunks.is_none() {
            self.corrupted.insert(ids[0]);
        }
        Ok(chunks)
    }

    /// Reads chunks until they have so many bytes, or up to a list or a corrupted chunk.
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
