//! Finds out which chunks of a snapshot a server must download. A large snapshot is a tree, whose
//! inner nodes are lists of chunks, and this module descends into them.
//!
//! A list is stored only after all of its chunks are, so the server can skip any list that it
//! already has. A download therefore transfers only what has changed, even if it follows a download
//! that a newer snapshot interrupted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use jangada_raft::ChunkId;
use jangada_storage::internal::{ChunkWalk, is_list, listed};
use jangada_storage::{ChunkWrite, Storage};

/// No further list is requested while this many chunks are known to be missing.
const LOOKAHEAD: usize = 1024;

/// The chunks and lists of a snapshot that are known so far to be missing.
#[derive(Default)]
pub(super) struct Missing {
    /// The chunks that count as stored but cannot be read, and so must be downloaded anyway. Any
    /// list may name one of them, so if there are any, every list is downloaded and inspected.
    lost: BTreeSet<ChunkId>,
    /// The chunks that have not been requested yet, as a queue.
    chunks: VecDeque<ChunkId>,
    /// The lists that have not been requested yet, as a stack.
    lists: Vec<ChunkId>,
    /// All chunks and lists that have not arrived, whether they were requested or not.
    wanted: BTreeSet<ChunkId>,
    /// How many of the `wanted` IDs are lists.
    wanted_lists: usize,
    /// The *open* lists: those that have arrived, but are not stored yet.
    open: BTreeMap<ChunkId, Bytes>,
    /// How many chunks and lists of the snapshot have been discovered, missing or not.
    seen: u64,
}

impl Missing {
    pub(super) fn new(lost: BTreeSet<ChunkId>) -> Self {
        Self { lost, ..Self::default() }
    }

    /// Returns how many chunks and lists were seen, and how many of them are missing.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.seen, self.seen.min(self.wanted.len() as u64))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Returns whether all lists have arrived, so that every missing chunk is known.
    pub(super) fn has_all_lists(&self) -> bool {
        self.wanted_lists == 0
    }

    /// Takes newly discovered chunks and lists, and marks those that the storage lacks as missing.
    pub(super) fn add(&mut self, mut ids: BTreeSet<ChunkId>, storage: &dyn Storage) {
        self.seen += ids.len() as u64;
        // After a loss, the lost chunks and all lists are requested even if the storage has them.
        let has_losses = !self.lost.is_empty();
        let is_suspect = |id: &ChunkId| self.lost.contains(id) || (has_losses && is_list(id));
        ids.retain(|id| is_suspect(id) || !storage.has_chunk(id));
        self.want(ids.into_iter());
    }

    /// Marks as missing those IDs that the storage has dropped since they were discovered.
    pub(super) fn add_dropped(&mut self, ids: &BTreeSet<ChunkId>, storage: &dyn Storage) {
        self.want(ids.iter().copied().filter(|id| !storage.has_chunk(id)));
    }

    /// Queues these chunks and lists to be requested. Skips those that are already wanted, and
    /// lists that have already arrived.
    fn want(&mut self, ids: impl Iterator<Item = ChunkId>) {
        for id in ids {
            if self.open.contains_key(&id) {
                continue;
            }
            let is_new = self.wanted.insert(id);
            if !is_new {
                continue;
            }

            if is_list(&id) {
                self.lists.push(id);
                self.wanted_lists += 1;
            } else {
                self.chunks.push_back(id);
            }
        }
    }

    /// Returns the next list or chunk to request. Lists come first, unless enough chunks are
    /// already queued. A chunk is returned only if `more_chunks` is set.
    pub(super) fn next(&mut self, more_chunks: bool) -> Option<ChunkId> {
        if self.chunks.len() < LOOKAHEAD
            && let Some(list) = self.lists.pop()
        {
            return Some(list);
        }
        if more_chunks { self.chunks.pop_front() } else { None }
    }

    /// Records that a requested chunk or list has arrived.
    pub(super) fn arrived(&mut self, id: ChunkId, bytes: &Bytes, storage: &dyn Storage) {
        self.wanted.remove(&id);
        if is_list(&id) {
            self.wanted_lists -= 1;
            self.open.insert(id, bytes.clone());
            self.add(listed(bytes).collect(), storage);
        }
    }

    /// Returns the IDs that the open lists contain.
    pub(super) fn in_open_lists(&self) -> impl Iterator<Item = ChunkId> {
        self.open.values().flat_map(|list| listed(list))
    }

    /// Stores each open list whose contents are all stored. Returns the writes and their sizes.
    pub(super) fn store_lists(&mut self, storage: &mut dyn Storage) -> Vec<(ChunkWrite, usize)> {
        let mut writes = Vec::new();
        // Not every storage supports lists.
        if storage.list_length().is_none() {
            return writes;
        }

        // Storing a list can complete its parent, so repeat until nothing changes.
        loop {
            let is_complete = |list: &Bytes| listed(list).all(|id| storage.has_chunk(&id));
            let complete_lists: Vec<_> =
                self.open.extract_if(.., |_, list| is_complete(list)).collect();
            if complete_lists.is_empty() {
                break;
            }
            for (id, list) in complete_lists {
                let size = list.len();
                writes.push((storage.put_chunk(id, list), size));
            }
        }

        // If nothing is missing but a list is still open, the storage has dropped some of its
        // contents. Request those again.
        if self.is_empty() {
            self.add_dropped(&self.in_open_lists().collect(), storage);
        }
        writes
    }

    /// Returns `chunks` with each open (unstored) list replaced by its contents, recursively. This
    /// flattens the snapshot for a storage that does not support lists. With any other storage, a
    /// complete download has no open lists.
    pub(super) fn resolve(&self, chunks: Vec<ChunkId>) -> Vec<ChunkId> {
        if self.open.is_empty() {
            return chunks;
        }
        let mut walk = ChunkWalk::new(chunks.into());
        let mut flat = Vec::new();
        while let Some(id) = walk.advance() {
            match self.open.get(&id) {
                // Continue inside the list, from its first ID.
                Some(list) => walk.enter(list, 0),
                None => flat.push(id),
            }
        }
        flat
    }
}
