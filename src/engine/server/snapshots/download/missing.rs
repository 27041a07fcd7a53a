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

/// What is missing of a snapshot, as far as that is known.
#[derive(Default)]
pub(super) struct Missing {
    /// A chunk that the storage may have, but cannot read. Others may be gone as well, so every
    /// list is looked into.
    lost: Option<ChunkId>,
    /// What is yet to be requested: chunks, and lists, of which the next one is the last.
    chunks: VecDeque<ChunkId>,
    lists: Vec<ChunkId>,
    /// Everything that has not arrived, whether it was requested or not.
    wanted: BTreeSet<ChunkId>,
    wanted_lists: usize,
    /// The lists that have arrived, and are not stored.
    open: BTreeMap<ChunkId, Bytes>,
    /// How many chunks and lists were seen.
    seen: u64,
}

impl Missing {
    pub(super) fn new(lost: Option<ChunkId>) -> Self {
        Self { lost, ..Self::default() }
    }

    /// Returns how many chunks and lists were seen, and how many of them are missing.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.seen, self.seen.min(self.wanted.len() as u64))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Whether all that is missing is known.
    pub(super) fn has_all_lists(&self) -> bool {
        self.wanted_lists == 0
    }

    /// Adds what the storage lacks of these chunks and lists, which were not seen before.
    pub(super) fn add(&mut self, ids: BTreeSet<ChunkId>, storage: &dyn Storage) {
        self.seen += ids.len() as u64;
        let lost = self.lost;
        let is_suspect = |id: &ChunkId| lost.is_some_and(|lost| *id == lost || is_list(id));
        self.want(ids.into_iter().filter(|id| is_suspect(id) || !storage.has_chunk(id)));
    }

    /// Adds those of these that the storage has dropped since they were seen.
    pub(super) fn add_dropped(&mut self, ids: &BTreeSet<ChunkId>, storage: &dyn Storage) {
        self.want(ids.iter().copied().filter(|id| !storage.has_chunk(id)));
    }

    fn want(&mut self, ids: impl Iterator<Item = ChunkId>) {
        for id in ids {
            if self.open.contains_key(&id) || !self.wanted.insert(id) {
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

    /// Returns what to request next: a list, unless there are to be `more_chunks`.
    pub(super) fn next(&mut self, more_chunks: bool) -> Option<ChunkId> {
        let list = (self.chunks.len() < LOOKAHEAD).then(|| self.lists.pop()).flatten();
        list.or_else(|| more_chunks.then(|| self.chunks.pop_front())?)
    }

    /// Records that a chunk or a list has arrived that was requested.
    pub(super) fn arrived(&mut self, id: ChunkId, bytes: &Bytes, storage: &dyn Storage) {
        self.wanted.remove(&id);
        if is_list(&id) {
            self.wanted_lists -= 1;
            self.open.insert(id, bytes.clone());
            self.add(listed(bytes).collect(), storage);
        }
    }

    /// Returns what is in the lists that are not stored yet.
    pub(super) fn in_open_lists(&self) -> impl Iterator<Item = ChunkId> {
        self.open.values().flat_map(|list| listed(list))
    }

    /// Stores the lists of which everything is stored. Returns their writes and sizes.
    pub(super) fn store_lists(&mut self, storage: &mut dyn Storage) -> Vec<(ChunkWrite, usize)> {
        let mut writes = Vec::new();
        if storage.list_length().is_none() {
            return writes;
        }
        loop {
            let is_whole = |list: &Bytes| listed(list).all(|id| storage.has_chunk(&id));
            let whole: Vec<_> = self.open.extract_if(.., |_, list| is_whole(list)).collect();
            if whole.is_empty() {
                break;
            }
            for (id, list) in whole {
                let size = list.len();
                writes.push((storage.put_chunk(id, list), size));
            }
        }
        if self.is_empty() {
            self.add_dropped(&self.in_open_lists().collect(), storage);
        }
        writes
    }

    /// Replaces the lists among these chunks by what is in them, if the storage knows no lists.
    pub(super) fn resolve(&self, chunks: Vec<ChunkId>) -> Vec<ChunkId> {
        if self.open.is_empty() {
            return chunks;
        }
        let mut walk = ChunkWalk::new(chunks.into());
        let mut flat = Vec::new();
        while let Some(id) = walk.advance() {
            match self.open.get(&id) {
                Some(list) => walk.enter(list, 0),
                None => flat.push(id),
            }
        }
        flat
    }
}
