//! Scrubs the disk: the server slowly reads all chunks of its snapshots, over and over, to find
//! corruption while other servers still have a copy. `repair/` fixes what it finds.
//!
//! The scrubber iterates over stored chunks, not over the snapshot's references to them, so a chunk
//! that a thousand copies share is read once.
//!
//! A *pass* reads every chunk once, and is spread over the configured period. It consists of many
//! short *steps*, each of which reads a few chunks.

use std::collections::BTreeSet;
use std::time::Duration;

use jangada_raft::{ChunkId, Time};
use jangada_storage::internal::is_list;
use jangada_storage::{MAX_CHUNK_BYTES, Storage};

use super::Server;
use super::repair::RETRY_AFTER;

/// The shortest time between two steps. Each may take some milliseconds.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of chunks per step, when the period requires more than one. A step also stops
/// after [`MAX_CHUNK_BYTES`].
const MAX_STEP: u32 = 16;

/// Reads the stored chunks in turn.
pub(super) struct Scrub {
    /// The time in which all chunks are read once.
    period: Duration,
    /// When to take the next step.
    due: Time,
    /// The position in the current pass over the chunks.
    cursor: u64,
    /// The distinct chunks of a recent snapshot. Used only if the storage cannot enumerate its
    /// chunks.
    snapshot_chunks: Vec<ChunkId>,
}

impl Scrub {
    /// Creates a scrubber that starts at the position `first`. That should be random, or a server
    /// that restarts often would never read some chunks.
    pub(super) fn new(period: Duration, first: u64) -> Self {
        Self { period, due: Time::default(), cursor: first, snapshot_chunks: Vec::new() }
    }

    /// Returns the next chunk or chunk list, unless it has been deleted. `snapshot` holds the chunk
    /// IDs of the latest snapshot.
    fn advance(&mut self, snapshot: &[ChunkId], storage: &dyn Storage) -> Option<ChunkId> {
        // A storage that supports lists can enumerate its chunks itself.
        if storage.list_length().is_some() {
            return storage.next_chunk(&mut self.cursor);
        }

        // At the end of a pass, `cursor` equals `pass_length`, and the next pass starts at 0 with
        // the chunks of the latest snapshot. On the first call, `pass_length` is 0 and `cursor` is
        // the random starting position, which the remainder brings into range.
        let pass_length = self.snapshot_chunks.len() as u64;
        if self.cursor >= pass_length {
            let distinct_chunks = BTreeSet::from_iter(snapshot.iter().copied());
            self.snapshot_chunks = distinct_chunks.into_iter().collect();
            self.cursor =
                (self.cursor - pass_length).checked_rem(self.snapshot_chunks.len() as u64)?;
        }

        let id = self.snapshot_chunks[self.cursor as usize];
        self.cursor += 1;
        storage.has_chunk(&id).then_some(id)
    }

    /// Returns the time per chunk: the period divided by the number of chunks.
    fn interval(&self, storage: &dyn Storage) -> Duration {
        let count = storage.chunk_count().max(self.snapshot_chunks.len()).max(1);
        self.period / u32::try_from(count).unwrap_or(u32::MAX)
    }
}

impl Server {
    /// Returns when the next chunk is to be scrubbed, if there is one.
    pub(super) fn next_scrub(&self) -> Option<Time> {
        self.snapshots.latest_chunks()?;
        self.scrub.as_ref().map(|scrub| scrub.due)
    }

    /// Checks the next chunks for corruption, if a step is due.
    pub(super) fn scrub(&mut self, now: Time) {
        if self.next_scrub().is_none_or(|due| now < due) {
            return;
        }
        // Pause during a snapshot replacement. The server would ignore any loss that is found now,
        // and would not find it again for a whole period.
        if self.snapshots.is_being_replaced()
            && let Some(scrub) = &mut self.scrub
        {
            scrub.due = now + RETRY_AFTER;
            return;
        }

        // Each chunk that is read adds its share of the period to the pause before the next step.
        // Keep reading until that pause reaches `MIN_INTERVAL`. For example, if the period allows
        // 2 ms per chunk, a step reads five chunks and then pauses for 10 ms.
        let mut pause = Duration::ZERO;
        let mut bytes = 0;
        for _ in 0..MAX_STEP {
            let Some(scrub) = &mut self.scrub else { return };
            let Some(snapshot) = self.snapshots.latest_chunks() else { return };
            let next = scrub.advance(snapshot, &*self.storage);
            pause += scrub.interval(&*self.storage);
            scrub.due = now + pause.max(MIN_INTERVAL);
            if let Some(id) = next {
                bytes += self.scrub_chunk(id, now);
            }
            if pause >= MIN_INTERVAL || bytes >= MAX_CHUNK_BYTES {
                return;
            }
        }
    }

    /// Reads a chunk or chunk list, and starts a repair if it is corrupted. Returns its size, or
    /// the maximum chunk size if it is unreadable.
    fn scrub_chunk(&mut self, id: ChunkId, now: Time) -> usize {
        let Some(bytes) = self.storage.chunk(&id) else {
            // Nothing is waiting for the chunk.
            let needed = false;
            self.start_repair(id, needed);
            return MAX_CHUNK_BYTES;
        };
        let size = bytes.len();

        // The storage serves lists from memory, so their copy on the disk needs its own check. If
        // that copy is corrupted, rewrite it from memory.
        if is_list(&id) && self.storage.is_list_corrupted(&id) {
            log::info!(
                "{}: {}. Rewriting the chunk from an intact copy",
                self.id,
                self.storage.chunk_error(id)
            );
            let write = self.storage.replace_chunk(id, bytes);
            self.snapshots.add_unsynced(write, size, now);
            self.needs_sync = true;
        }
        size
    }
}
