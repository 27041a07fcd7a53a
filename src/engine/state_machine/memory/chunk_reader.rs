//! Detects when a state machine cannot read a chunk of its state. A state machine may leave large
//! data in its snapshot and read it on demand; `lost_chunks.rs` says what happens if that
//! fails.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use jangada_raft::ChunkId;
use jangada_storage::ChunkReader;

/// Wraps the state machine's chunk reader, and records whether it was used and which read failed.
pub(super) struct TrackingChunkReader {
    pub(super) chunks: Box<dyn ChunkReader>,
    /// The last chunk that could not be read. The driver shares this cell, and clears it.
    pub(super) lost: Rc<Cell<Option<ChunkId>>>,
    /// Set by every read, so that the driver knows that a command may have been slow.
    pub(super) has_read: Rc<Cell<bool>>,
}

impl ChunkReader for TrackingChunkReader {
    fn chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.has_read.set(true);
        let bytes = self.chunks.chunk(id);
        if bytes.is_none() {
            self.lost.set(Some(*id));
        }
        bytes
    }

    fn chunk_range(&self, id: &ChunkId, place: Range<usize>) -> Option<Bytes> {
        self.has_read.set(true);
        // A failure here does not mark the chunk as lost: the caller then reads the whole chunk.
        self.chunks.chunk_range(id, place)
    }

    fn has_chunk(&self, id: &ChunkId) -> bool {
        self.chunks.has_chunk(id)
    }
}
