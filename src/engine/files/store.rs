//! Implements the traits of a replicated state machine for the file store. `jangada-files` knows
//! nothing of Raft or of the storage, so this module converts between their types.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use jangada_files::internal::FileStoreExt;
use jangada_files::internal::prelude::*;
use jangada_files::{Answer, ChunkStore, ContentHash, FileStore};
use jangada_raft::{ChunkId, Index, MachineName, Time};
use jangada_storage::ChunkReader;
use jangada_storage::internal::list_id;

use crate::seam::machine::{StateMachine, StateRestorer, StateSnapshot};

impl StateMachine for FileStore {
    fn name(&self) -> Option<&str> {
        Some(MachineName::FILES.as_str())
    }

    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes {
        FileStore::apply(self, index.0, command)
    }

    fn prepare(&mut self, index: Index, command: &Bytes) -> bool {
        FileStore::prepare(self, index.0, command)
    }

    fn apply_without_reply(&mut self, index: Index, command: &Bytes) {
        FileStore::apply_without_reply(self, index.0, command);
    }

    fn query(&self, query: &Bytes) -> Bytes {
        FileStore::query(self, query)
    }

    fn digest(&self) -> [u8; 32] {
        FileStore::digest(self).0
    }

    fn last_executed(&self) -> Option<(u64, u64)> {
        FileStore::last_executed(self)
    }

    fn state_hash(&self) -> Option<u64> {
        Some(FileStore::state_hash(self))
    }

    fn size(&self) -> (u64, u64) {
        FileStore::size(self)
    }

    fn describe(&self, command: &Bytes) -> String {
        FileStore::describe(self, command)
    }

    fn is_refusal(&self, answer: &Bytes) -> bool {
        Answer::decode(answer).is_err()
    }

    fn makes_room(&self) -> fn(&Bytes) -> bool {
        jangada_files::makes_room
    }

    fn skip(&mut self, index: Index) {
        FileStore::advance_applied(self, index.0);
    }

    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(FileStore::freeze(self)))
    }

    fn snapshot_with_lists(&self, length: usize) -> Option<Box<dyn StateSnapshot>> {
        Some(Box::new(self.freeze_with_lists(length, |list| ContentHash(list_id(list).0))))
    }

    fn dismantle(&mut self) -> bool {
        FileStoreExt::dismantle(self)
    }

    /// Does one step of the first of these background jobs that has work left, and returns whether
    /// there may be more to do:
    ///
    /// 1. Drop data from memory that can now be read from a durable snapshot.
    /// 2. Search for lost *blocks*, which are snapshot chunks with the records of several files.
    /// 3. Verify the stored chunks that new uploads share with older files.
    fn release(&mut self) -> bool {
        self.evict_next_block() || self.search_next_lost_block() || self.verify_next_duplicate()
    }

    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        Some(Box::new(FileStore::restore(self)))
    }

    fn set_chunk_reader(&mut self, chunks: Box<dyn ChunkReader>) {
        self.set_chunk_store(Box::new(Chunks(chunks)));
    }

    fn prune_removed(&mut self, index: Index) {
        FileStore::prune_removed(self, index.0);
    }

    fn chunks_in_use(&mut self, now: Time) -> BTreeSet<ChunkId> {
        let chunks = FileStore::chunks_in_use(self, now.since(Time::default()));
        chunks.into_iter().map(|hash| ChunkId(hash.0)).collect()
    }

    fn file_store(&self) -> Option<&FileStore> {
        Some(self)
    }
}

/// Adapts the server's storage to the trait through which the file store reads chunks.
struct Chunks(Box<dyn ChunkReader>);

impl ChunkStore for Chunks {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.0.chunk(&ChunkId(id.0))
    }

    fn chunk_range(&self, id: &ContentHash, range: Range<usize>) -> Option<Bytes> {
        self.0.chunk_range(&ChunkId(id.0), range)
    }

    fn has_chunk(&self, id: &ContentHash) -> bool {
        self.0.has_chunk(&ChunkId(id.0))
    }
}

impl StateSnapshot for jangada_files::FrozenStore {
    fn prepare(&mut self) -> bool {
        jangada_files::FrozenStore::prepare(self)
    }

    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        jangada_files::FrozenStore::next_chunk(self).map(|(hash, bytes)| (ChunkId(hash.0), bytes))
    }

    fn mark_durable(self: Box<Self>) {
        jangada_files::FrozenStore::mark_durable(*self);
    }
}

impl StateRestorer for jangada_files::Restore {
    fn skip(&mut self, id: ChunkId) -> Result<bool, String> {
        jangada_files::Restore::skip(self, ContentHash(id.0)).map_err(|error| error.to_string())
    }

    fn feed(&mut self, id: ChunkId, chunk: &Bytes) -> Result<(), String> {
        let result = jangada_files::Restore::feed(self, ContentHash(id.0), chunk);
        result.map_err(|error| error.to_string())
    }

    fn finish(self: Box<Self>, index: Index) -> Result<Box<dyn StateMachine>, String> {
        match jangada_files::Restore::finish(*self, index.0) {
            Ok(store) => Ok(Box::new(store)),
            Err(error) => Err(error.to_string()),
        }
    }
}
