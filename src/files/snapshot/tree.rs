//! Arranges the chunks of a snapshot in a tree of lists, so that the next snapshot can refer to an
//! unchanged subtree by one ID.
//!
//! A list is a chunk that consists of the IDs of other chunks, which may be lists themselves. In
//! the snapshot, a list comes right after the last of those chunks.
//!
//! A list ends after an ID whose checksum is a multiple of the average list length. The boundaries
//! thus depend on the IDs and not on their positions, so a changed chunk alters only the few lists
//! above it.
//!
//! `FrozenStore` calls `add` for each chunk that it emits. It calls `begin` and `end` around chunks
//! that the next snapshot may reuse together, which makes them a *subtree* with a single root ID.
//!
//! Some of the chunks are *pieces* of file content, and a snapshot ends with a checksum of the
//! hashes of all its pieces (`PieceHashes`). Each subtree records that checksum for its own pieces,
//! so that a snapshot which reuses the subtree can compute the total without visiting them.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;

use crate::content::checksum;
use crate::content::subtree::{PieceHashes, Subtree};
use crate::protocol::metadata::ContentHash;

/// No list has more than this many times the average number of IDs.
const MAX_LENGTH_FACTOR: usize = 16;

/// The format of the lists that a chunk store supports.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListFormat {
    /// How many IDs a list should have on average.
    pub(super) length: usize,
    /// Returns the ID of the list with these bytes.
    pub(super) id: fn(&[u8]) -> ContentHash,
}

/// Builds the tree of lists while the chunks of a snapshot are emitted.
#[derive(Debug)]
pub(super) struct Tree {
    format: ListFormat,
    /// A stack of unfinished trees: the whole snapshot, then the nested subtrees that were begun.
    open: Vec<OpenTree>,
    /// The lists that are complete, and that `next_list` has not returned yet.
    complete: VecDeque<(ContentHash, Bytes)>,
}

/// A tree or subtree that chunks are still being added to.
#[derive(Debug, Default)]
struct OpenTree {
    /// The unfinished list at each level. Level 0 lists chunks, level 1 lists such lists, and so
    /// on.
    levels: Vec<Vec<ContentHash>>,
    /// The checksum of the hashes of all pieces before this subtree.
    before: PieceHashes,
}

impl Tree {
    pub(super) fn new(format: ListFormat) -> Self {
        Self { format, open: vec![OpenTree::default()], complete: VecDeque::new() }
    }

    /// Returns the ID and the bytes of the next complete list, if there is one. The caller must
    /// emit all such lists before any further chunk.
    pub(super) fn next_list(&mut self) -> Option<(ContentHash, Bytes)> {
        self.complete.pop_front()
    }

    /// Appends the ID of a chunk or of a subtree to the innermost open tree.
    pub(super) fn add(&mut self, mut id: ContentHash) {
        let length = self.format.length;
        // A list that ends here becomes an entry of the list one level up.
        for level in 0.. {
            let levels = &mut self.open.last_mut().expect("invariant: the top stays open").levels;
            levels.resize(levels.len().max(level + 1), Vec::new());
            let list = &mut levels[level];
            list.push(id);

            // A list never ends after its first ID, so each level is smaller than the one below it.
            let is_boundary = list.len() > 1 && checksum::of(&id.0).is_multiple_of(length as u64);
            let is_full = list.len() >= MAX_LENGTH_FACTOR * length;
            if !is_boundary && !is_full {
                return;
            }
            let list = mem::take(list);
            id = self.close(&list);
        }
    }

    /// Begins a subtree. `before` is the checksum of the hashes of all pieces in the snapshot so
    /// far.
    pub(super) fn begin(&mut self, before: PieceHashes) {
        self.open.push(OpenTree { levels: Vec::new(), before });
    }

    /// Ends the innermost subtree, adds its root to the enclosing tree, and returns the subtree.
    /// `pieces` is the checksum of the hashes of all pieces in the snapshot so far.
    pub(super) fn end(&mut self, pieces: PieceHashes) -> Subtree {
        let OpenTree { levels, before } = self.open.pop().expect("invariant: it was begun");

        // Close the lists from the bottom up. A single ID needs no list, and moves up unchanged.
        let mut root = None;
        for mut list in levels {
            if let Some(id_from_below) = root {
                list.push(id_from_below);
            }
            root = if list.len() > 1 { Some(self.close(&list)) } else { list.pop() };
        }

        let id = root.expect("invariant: a subtree has a chunk");
        self.add(id);
        // `since` leaves the checksum of only those pieces that were added after `begin`.
        Subtree { id, pieces: pieces.since(before) }
    }

    /// Encodes a finished list, queues it for `next_list`, and returns its ID.
    fn close(&mut self, list: &[ContentHash]) -> ContentHash {
        let bytes: Vec<u8> = list.iter().flat_map(|id| id.0).collect();
        let id = (self.format.id)(&bytes);
        self.complete.push_back((id, bytes.into()));
        id
    }
}
