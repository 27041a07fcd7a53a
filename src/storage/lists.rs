//! A chunk may list other chunks, which makes a snapshot a tree.
//!
//! Wherever a snapshot names a chunk, it may name a *list* instead, which stands for the chunks and
//! lists in it, in order. Two snapshots share every list in which nothing has changed, so the cost
//! of writing, sending and garbage-collecting a snapshot is proportional to what has changed.
//!
//! The bytes of a list are the IDs in it. Its own ID is the beginning of their blake3 hash,
//! followed by [`TAG`]. So the ID alone distinguishes a list from a chunk of content. A client
//! cannot make its content pass for a list: it would have to try about 2^96 contents to find one
//! whose hash ends with the 12-byte tag.

use std::sync::Arc;

use jangada_raft::ChunkId;

use super::ChunkReader;

/// The end of the ID of every list.
const TAG: &[u8; 12] = b"jangada list";

/// Returns whether this is the ID of a list.
pub fn is_list(id: &ChunkId) -> bool {
    id.0.ends_with(TAG)
}

/// Returns the ID of the list with these bytes.
pub fn list_id(bytes: &[u8]) -> ChunkId {
    let mut id = *blake3::hash(bytes).as_bytes();
    id[32 - TAG.len()..].copy_from_slice(TAG);
    ChunkId(id)
}

/// Returns whether these are the bytes of the chunk or the list with this ID.
pub fn matches_id(id: &ChunkId, bytes: &[u8]) -> bool {
    if is_list(id) {
        // A list consists of whole IDs, of 32 bytes each.
        bytes.len().is_multiple_of(32) && list_id(bytes) == *id
    } else {
        *blake3::hash(bytes).as_bytes() == id.0
    }
}

/// Returns the IDs in a list.
pub fn listed(list: &[u8]) -> impl DoubleEndedIterator<Item = ChunkId> + ExactSizeIterator {
    list.as_chunks().0.iter().map(|id| ChunkId(*id))
}

/// A depth-first walk through the chunks and lists of a snapshot. Each list is visited before the
/// chunks in it.
#[derive(Debug, Default)]
pub struct ChunkWalk {
    /// The stack of lists that the walk is inside, each with the position of its next ID.
    path: Vec<(Arc<[ChunkId]>, usize)>,
}

impl ChunkWalk {
    /// Begins a walk through the chunks and lists that a snapshot names.
    pub fn new(chunks: Arc<[ChunkId]>) -> Self {
        Self { path: vec![(chunks, 0)] }
    }

    /// Returns the next ID, or `None` at the end of the walk. If the ID is a list, the walk skips
    /// the list's contents unless the caller [enters](Self::enter) it.
    pub fn advance(&mut self) -> Option<ChunkId> {
        loop {
            let (ids, position) = self.path.last_mut()?;
            if let Some(id) = ids.get(*position) {
                *position += 1;
                return Some(*id);
            }
            self.path.pop();
        }
    }

    /// Continues the walk inside the list with these bytes, after its first `skip` IDs.
    pub fn enter(&mut self, list: &[u8], skip: usize) {
        self.path.push((listed(list).collect(), skip));
    }

    /// Returns the next ID. If the ID is a list that can be read from `stored`, the walk continues
    /// inside that list.
    pub fn next_in(&mut self, stored: &(impl ChunkReader + ?Sized)) -> Option<ChunkId> {
        let id = self.advance()?;
        if is_list(&id)
            && let Some(list) = stored.chunk(&id)
        {
            self.enter(&list, 0);
        }
        Some(id)
    }

    /// Returns the next chunk of content, and enters the lists on the way. If a list cannot be read
    /// from `stored`, returns the ID of that list instead.
    pub fn next_leaf(&mut self, stored: &(impl ChunkReader + ?Sized)) -> Option<ChunkId> {
        loop {
            let id = self.advance()?;
            if is_list(&id)
                && let Some(list) = stored.chunk(&id)
            {
                self.enter(&list, 0);
            } else {
                return Some(id);
            }
        }
    }
}

/// Returns whether these stored bytes are a placeholder, which `Storage::keep_lost_chunk` stores in
/// place of a lost chunk. A placeholder is empty, and unlike a chunk that really is empty, it does
/// not match its ID.
pub(crate) fn is_placeholder(id: &ChunkId, bytes: &[u8]) -> bool {
    bytes.is_empty() && !matches_id(id, bytes)
}
