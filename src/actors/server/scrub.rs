//! Reads all chunks once in a given time, to find damage while the others still have a copy.

use std::time::Duration;

use jangada_raft::{ChunkId, Time};
use jangada_storage::{ChunkWalk, Storage, is_list, listed};

use super::Server;

/// The shortest time between two chunks that are scrubbed. Each may take some milliseconds to read.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// Reads the chunks of the latest snapshot in turn.
pub(super) struct Scrub {
    /// The time in which all chunks are read once.
    period: Duration,
    /// The number of the next chunk or list that the snapshot names, and when to read it.
    next: usize,
    due: Time,
    /// What is left of the list before that, which may be of an earlier snapshot by now.
    in_list: ChunkWalk,
    /// Chooses where to begin in the first lists, until a chunk was read.
    first: Option<u64>,
}

impl Scrub {
    /// `first` chooses the first chunk. It should be random, or a server that restarts often would
    /// never read some chunks.
    pub(super) fn new(period: Duration, first: u64) -> Self {
        let (due, in_list) = Default::default();
        Self { period, next: first as usize, due, in_list, first: Some(first) }
    }

    /// Returns the next chunk or list of a snapshot, unless that is gone.
    fn advance(&mut self, chunks: &[ChunkId], storage: &dyn Storage) -> Option<ChunkId> {
        let id = match self.in_list.advance() {
            // A later snapshot has dropped it. One that is lost was missed when the state was
            // restored.
            Some(id) if !storage.has_chunk(&id) => return None,
            Some(id) => id,
            None => {
                let place = self.next.checked_rem(chunks.len())?;
                self.next = place + 1;
                chunks[place]
            }
        };
        match is_list(&id).then(|| storage.chunk(&id)).flatten() {
            Some(list) => {
                self.first = self.first.map(|first| first.rotate_right(10));
                let skip = self.first.and_then(|it| (it as usize).checked_rem(listed(&list).len()));
                self.in_list.enter(&list, skip.unwrap_or(0));
            }
            None => self.first = None,
        }
        Some(id)
    }
}

impl Server {
    /// Returns when the next chunk is to be scrubbed, if there is one.
    pub(super) fn next_scrub(&self) -> Option<Time> {
        self.snapshots.latest_chunks().and(self.scrub.as_ref()).map(|scrub| scrub.due)
    }

    /// Reads the next chunk to find damage, if it is time.
    pub(super) fn scrub(&mut self, now: Time) {
        let Some(scrub) = self.scrub.as_mut().filter(|scrub| scrub.due <= now) else { return };
        let Some(chunks) = self.snapshots.latest_chunks() else { return };
        let count = chunks.len().max(self.storage.chunk_count());
        let interval = scrub.period / u32::try_from(count).unwrap_or(u32::MAX);
        scrub.due = now + interval.max(MIN_INTERVAL);
        let Some(id) = scrub.advance(chunks, &*self.storage) else { return };
        match is_list(&id).then(|| self.storage.chunk(&id)).flatten() {
            None => self.start_repair(id, false),
            Some(list) if self.storage.is_list_damaged(&id) => {
                log::info!("{}: {}. It is written again", self.id, self.storage.chunk_error(id));
                let size = list.len();
                let write = self.storage.replace_chunk(id, list);
                self.snapshots.add_unsynced(write, size, now);
                self.needs_sync = true;
            }
            Some(_) => {}
        }
    }
}
