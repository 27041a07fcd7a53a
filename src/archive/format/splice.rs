//! The types with which the archive deduplicates large contents.
//!
//! The writer cuts a large content into *blobs*, and stores each blob in a pack. Blob boundaries
//! are content-defined, so equal data shares blobs no matter how the snapshot split it into chunks.
//! The snapshot's own chunks of that content are *spliced*: instead of their bytes, the archive
//! stores a *splice*, the list of the slices of blobs from which a reader joins the chunk.

use std::ops::Range;

use jangada_raft::ChunkId;
use serde::{Deserialize, Serialize};

use super::Key;

/// The suffix that distinguishes the ID of a blob from the ID of a chunk.
const TAG: &[u8; 12] = b"jangada blob";

/// Some consecutive bytes of a blob.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Slice {
    pub(crate) blob: ChunkId,
    pub(crate) start: u32,
    pub(crate) end: u32,
}

/// The slices that make up a chunk, in order.
pub(crate) type Splice = Box<[Slice]>;

impl Slice {
    pub(crate) fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// Returns an upper bound on the encoded size of a spliced chunk in the index of a pack.
pub(crate) fn size_in_index(splice: &[Slice]) -> usize {
    size_of::<ChunkId>() + size_of::<u32>() + size_of_val(splice)
}

/// Returns whether `id` identifies a blob rather than a chunk of a snapshot.
pub(crate) fn is_blob(id: &ChunkId) -> bool {
    id.0.ends_with(TAG)
}

impl Key {
    /// Returns the ID of a blob. The suffix `TAG` leaves only 160 bits for the hash, so the hash is
    /// keyed: nobody can search for a collision without the archive's key.
    pub(crate) fn blob_id(&self, blob: &[u8]) -> ChunkId {
        let mut id = *blake3::keyed_hash(&self.for_blobs(), blob).as_bytes();
        id[blake3::OUT_LEN - TAG.len()..].copy_from_slice(TAG);
        ChunkId(id)
    }
}
