//! Gathers the chunks of a snapshot in lists, and these in further lists.
//!
//! A list is a chunk that consists of the IDs of others, and stands for them. It is handed out
//! right after the last of them. Where it ends is decided by the IDs, not by counting, so a chunk
//! that changes alters only the few lists above it.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;

use crate::content::checksum;
use crate::content::subtree::{PieceHashes, Subtree};
use crate::protocol::metadata::ContentHash;

/// No list has more than this many times the average number of IDs.
const LONGEST: usize = 16;

/// The lists that a chunk store knows.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListFormat {
    /// How many IDs one should have on average.
    pub(super) length: usize,
    /// Returns the ID of the list with these bytes.
    pub(super) id: fn(&[u8]) -> ContentHash,
}

/// The lists that are not complete yet.
#[derive(Debug)]
pub(super) struct Tree {
    format: ListFormat,
    /// The whole snapshot, and the subtrees that were begun, the innermost last.
    open: Vec<OpenTree>,
    /// The lists that are complete, and were not handed out yet.
    complete: VecDeque<(ContentHash, Bytes)>,
}

#[derive(Debug, Default)]
struct OpenTree {
    /// The last list of chunks, the last list of such lists, and so on.
    levels: Vec<Vec<ContentHash>>,
    /// The pieces before it.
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

    /// Begins a subtree after these pieces.
    pub(super) fn begin(&mut self, before: PieceHashes) {
        self.open.push(OpenTree { levels: Vec::new(), before });
    }

    /// Ends the last subtree that was begun. `pieces` are all so far.
    pub(super) fn end(&mut self, pieces: PieceHashes) -> Subtree {
        let OpenTree { levels, before } = self.open.pop().expect("invariant: it was begun");
        let mut last = None;
        for mut list in levels {
            list.extend(last);
            last = if list.len() > 1 { Some(self.close(&list)) } else { list.pop() };
        }
        let id = last.expect("invariant: a subtree has a chunk");
        self.add(id);
        Subtree { id, pieces: pieces.since(before) }
    }

    fn close(&mut self, list: &[ContentHash]) -> ContentHash {
        let bytes: Vec<u8> = list.iter().flat_map(|id| id.0).collect();
        let id = (self.format.id)(&bytes);
        self.complete.push_back((id, bytes.into()));
        id
    }
}
