//! Arranges the chunks of a snapshot in a tree of lists, so that the next snapshot can refer to an
//! unchanged subtree by one ID.
//!
//! A list is a chunk that consists of the IDs of other chunks, which may be lists themselves. It is
//! handed out right after the last of those chunks. The IDs, not their count, decide where a list
//! ends, so a changed chunk alters only the few lists above it.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;

use crate::content::checksum;
use crate::content::subtree::{PieceHashes, Subtree};
use crate::protocol::metadata::ContentHash;

/// No list has more than this many times the average number of IDs.
const LONGEST: usize = 16;

/// The format of the lists that a chunk store supports.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListFormat {
    /// How many IDs a list should have on average.
    pub(super) length: usize,
    /// Returns the ID of the list with these bytes.
    pub(super) id: fn(&[u8]) -> ContentHash,
}

/// Builds the tree of lists while the chunks of a snapshot are handed out.
#[derive(Debug)]
pub(super) struct Tree {
    format: ListFormat,
    /// A stack of unfinished trees: the whole snapshot, then the nested subtrees that were begun.
    open: Vec<OpenTree>,
    /// The lists that are complete, and were not handed out yet.
    complete: VecDeque<(ContentHash, Bytes)>,
}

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

    /// Returns a list that is to be handed out before any further chunk.
    pub(super) fn next_list(&mut self) -> Option<(ContentHash, Bytes)> {
        self.complete.pop_front()
    }

    /// Adds a chunk or a list that is being handed out.
    pub(super) fn add(&mut self, mut id: ContentHash) {
        let length = self.format.length;
        // A list that ends here becomes an entry of the list one level up.
        for level in 0.. {
            let levels = &mut self.open.last_mut().expect("invariant: the top stays open").levels;
            levels.resize(levels.len().max(level + 1), Vec::new());
            let list = &mut levels[level];
            list.push(id);
            let is_boundary = list.len() > 1 && checksum::of(&id.0).is_multiple_of(length as u64);
            if !is_boundary && list.len() < LONGEST * length {
                return;
            }
            let list = mem::take(list);
            id = self.close(&list);
        }
    }

    /// Begins a subtree. `before` covers all pieces that were handed out so far.
    pub(super) fn begin(&mut self, before: PieceHashes) {
        self.open.push(OpenTree { levels: Vec::new(), before });
    }

    /// Ends the innermost subtree. `pieces` covers all pieces that were handed out so far.
    pub(super) fn end(&mut self, pieces: PieceHashes) -> Subtree {
        let OpenTree { levels, before } = self.open.pop().expect("invariant: it was begun");

        // Close the lists from the bottom up. A single ID needs no list, and moves up unchanged.
        let mut last = None;
        for mut list in levels {
            list.extend(last);
            last = if list.len() > 1 { Some(self.close(&list)) } else { list.pop() };
        }
        let id = last.expect("invariant: a subtree has a chunk");
        self.add(id);
        Subtree { id, pieces: pieces.since(before) }
    }

    /// Encodes a finished list, queues it to be handed out, and returns its ID.
    fn close(&mut self, list: &[ContentHash]) -> ContentHash {
        let bytes: Vec<u8> = list.iter().flat_map(|id| id.0).collect();
        let id = (self.format.id)(&bytes);
        self.complete.push_back((id, bytes.into()));
        id
    }
}
