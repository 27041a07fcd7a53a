//! A follower that lacks compacted entries downloads a snapshot from the leader. This module
//! decides what the follower requests, and what the leader sends.
//!
//! A snapshot is sent as the list of its chunks, in pages, and the chunks that the follower lacks,
//! each identified by the blake3 hash of its bytes. The parts may come in any order, from any
//! server, and more than once. Some chunks may be lists of further ones (`missing.rs`).

mod missing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use jangada_raft::{ChunkId, Fetched, Position, SnapshotMeta, SnapshotPart, Time};
use jangada_storage::internal::{is_list, matches_id};
use jangada_storage::{ChunkWrite, Snapshot, Storage};
use serde::{Deserialize, Serialize};

use missing::Missing;

/// Chunk hashes on one page of a list.
const CHUNKS_PER_PAGE: usize = 8192;
/// Most pages of a list. A large file store needs only one, which names further lists.
const MAX_PAGES: u32 = 4096;
/// Most parts that are requested and have not arrived. With chunks of 1 MiB, one transfer thus
/// holds at most 16 MiB in memory and in the network, except right after [`SMALL_PARTS`].
const WINDOW: usize = 16;
/// The window on a fast link. More requests would only wait at the sender, ahead of its clients.
const MIN_WINDOW: usize = 4;
/// After this many parts in a row of at most this size, as many may be requested: blocks of small
/// files would fill no link otherwise. Large chunks may follow, so the sender's outbox has room
/// for as many of those.
const SMALL_PARTS: (usize, usize) = (64, 64 << 10);
/// The shortest and the longest time after which a part is requested again.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// The first of these parts is requested again after this time at the latest. A link that works
/// again is soon noticed that way, and a slow one is not filled with duplicates.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// While data from the sender is arriving, a part is not overdue, but on its way: a second request
/// would queue a copy behind it. That holds for so long since the last part, because the data may
/// be something else.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// One page of the list of a snapshot's chunks.
#[derive(Serialize, Deserialize)]
struct Page {
    meta: SnapshotMeta,
    pages: u32,
    chunks: Vec<ChunkId>,
}

/// Encodes one page of a snapshot's list; `None` if it has no such page.
pub(crate) fn encode_page(snapshot: &Snapshot, number: u32) -> Option<Bytes> {
    let pages = snapshot.chunks.len().div_ceil(CHUNKS_PER_PAGE).max(1);
    if number as usize >= pages {
        return None;
    }
    let chunks = snapshot
        .chunks
        .iter()
        .skip(number as usize * CHUNKS_PER_PAGE)
        .take(CHUNKS_PER_PAGE)
        .copied()
        .collect();
    let page = Page { meta: snapshot.meta.clone(), pages: pages as u32, chunks };
    let bytes = postcard::to_stdvec(&page).expect("invariant: a vector grows, and pages serialize");
    Some(bytes.into())
}

/// The download of a snapshot by a follower.
#[derive(Default)]
pub(crate) struct SnapshotDownload {
    last_included: Position,
    meta: Option<SnapshotMeta>,
    /// The pages of the list; empty until their number is known.
    pages: Vec<Option<Vec<ChunkId>>>,
    /// What is not here, once the list is complete.
    missing: Missing,
    /// Whether the chunks of earlier downloads were discarded.
    has_discarded: bool,
    /// What was requested and has not arrived, and when it was requested last.
    requested: BTreeMap<SnapshotPart, Time>,
    /// How many chunks have been sent, and how many of the last ones were small.
    sent: u64,
    small: usize,
    /// When to request a part again: after a multiple of what the last ones took.
    retry_after: Duration,
    /// The shortest time in which a part has arrived, which is about the link's round trip.
    round_trip: Option<Duration>,
    /// The parts that were requested more than once, so that it is not known how long they take.
    repeated: BTreeSet<SnapshotPart>,
    /// When the last part arrived, or the first was requested.
    progress_at: Option<Time>,
    /// When parts were last seen to be on their way.
    moving_at: Time,
}

impl SnapshotDownload {
    /// Begins a download. The storage may still have the chunk that is `lost`, but cannot read it.
    pub(crate) fn new(last_included: Position, lost: Option<ChunkId>) -> Self {
        let missing = Missing::new(lost);
        Self { last_included, missing, retry_after: RETRY_AFTER.0, ..Self::default() }
    }

    pub(crate) fn last_included(&self) -> Position {
        self.last_included
    }

    /// Returns how many distinct chunks have been sent, and how many were seen.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.sent, self.missing.counts().0)
    }

    pub(crate) fn progress(&self) -> Fetched {
        let (seen, missing) = self.missing.counts();
        Fetched { chunks: seen - missing, of: seen }
    }

    pub(crate) fn has_requested(&self, part: &SnapshotPart) -> bool {
        self.requested.contains_key(part)
    }

    /// Records that data from the sender is arriving.
    pub(crate) fn note_busy_link(&mut self, now: Time) {
        if self.progress_at.is_some_and(|at| now.since(at) < BUSY_TIMEOUT) {
            self.moving_at = now;
        }
    }

    /// Returns what to request now: what is overdue, and new parts. Only if there are to be
    /// `more_chunks`, some of these are chunks. The list takes no space on the disk: even a full
    /// one may learn that there is a smaller snapshot.
    pub(crate) fn next_requests(&mut self, now: Time, more_chunks: bool) -> Vec<SnapshotPart> {
        let mut wants = Vec::new();
        let retry_after = self.retry_after;
        self.progress_at.get_or_insert(now);
        for (place, (part, requested_at)) in self.requested.iter_mut().enumerate() {
            let waited = now.since(self.moving_at.max(*requested_at));
            if waited >= retry_after {
                self.retry_after = (retry_after * 2).min(RETRY_AFTER.1);
            }
            if waited >= retry_after || place == 0 && waited >= PROBE_INTERVAL {
                *requested_at = now;
                self.repeated.insert(*part);
                wants.push(*part);
            }
        }
        while self.requested.len() < self.window()
            && let Some(part) = self.next(more_chunks)
        {
            self.requested.insert(part, now);
            wants.push(part);
        }
        wants
    }

    /// Returns how many parts may be in flight. One large chunk for each millisecond of the round
    /// trip fills a link of 1 GiB/s.
    fn window(&self) -> usize {
        if self.small >= SMALL_PARTS.0 {
            return SMALL_PARTS.0;
        }
        self.round_trip.map_or(WINDOW, |it| (it.as_millis() as usize).clamp(MIN_WINDOW, WINDOW))
    }

    fn next(&mut self, more_chunks: bool) -> Option<SnapshotPart> {
        if self.pages.is_empty() {
            let first = SnapshotPart::List(0);
            return (!self.requested.contains_key(&first)).then_some(first);
        }
        let unasked = |(number, page): (usize, &Option<_>)| {
            let part = SnapshotPart::List(number as u32);
            (page.is_none() && !self.requested.contains_key(&part)).then_some(part)
        };
        let page = self.pages.iter().enumerate().find_map(unasked);
        page.or_else(|| self.missing.next(more_chunks).map(SnapshotPart::Chunk))
    }

    /// Handles a part that has arrived, unless it was not requested or fails verification. Returns
    /// the resulting disk writes and their sizes.
    pub(crate) fn receive(
        &mut self,
        part: SnapshotPart,
        bytes: &Bytes,
        now: Time,
        storage: &mut dyn Storage,
    ) -> Vec<(ChunkWrite, usize)> {
        let Some(requested_at) = self.requested.get(&part).copied() else { return Vec::new() };

        // Store the part. A list is stored only once all chunks that it names have arrived.
        let mut writes = Vec::new();
        match part {
            SnapshotPart::List(number) if self.receive_page(number, bytes) => {
                if self.has_pages() {
                    self.missing.add(self.named().collect(), storage);
                }
            }
            SnapshotPart::Chunk(id) if matches_id(&id, bytes) => {
                self.sent += 1;
                self.small = if bytes.len() <= SMALL_PARTS.1 { self.small + 1 } else { 0 };
                if !is_list(&id) {
                    writes.push((storage.replace_chunk(id, bytes.clone()), bytes.len()));
                }
                self.missing.arrived(id, bytes, storage);
            }
            SnapshotPart::List(_) | SnapshotPart::Chunk(_) => return writes,
        }
        writes.extend(self.store_complete_lists(storage));

        self.requested.remove(&part);
        self.progress_at = Some(now);

        // Adapt the retry timeout. A repeated request gives no round-trip sample, because this may
        // be the answer to an earlier attempt (Karn's algorithm).
        let took = now.since(requested_at);
        let shortest = if self.repeated.remove(&part) {
            (self.retry_after / 2).max(self.retry_after.min(PROBE_INTERVAL))
        } else {
            self.round_trip = Some(self.round_trip.map_or(took, |it| it.min(took)));
            self.retry_after / 2
        };
        self.retry_after = shortest.max(took * 4).clamp(RETRY_AFTER.0, RETRY_AFTER.1);
        writes
    }

    /// Stops waiting for a chunk that the storage now keeps as lost. Returns the writes of the lists
    /// that this completes, and their sizes.
    pub(crate) fn skip(
        &mut self,
        id: ChunkId,
        storage: &mut dyn Storage,
    ) -> Vec<(ChunkWrite, usize)> {
        self.requested.remove(&SnapshotPart::Chunk(id));
        self.missing.arrived(id, &Bytes::new(), storage);
        self.store_complete_lists(storage)
    }

    /// Stores the lists whose chunks are all here. Returns their writes and sizes.
    fn store_complete_lists(&mut self, storage: &mut dyn Storage) -> Vec<(ChunkWrite, usize)> {
        if self.missing.has_all_lists() {
            self.discard_others(storage);
        }
        // This looks at every list that is open, so it is not done for every chunk.
        if self.missing.is_empty() || self.sent.is_multiple_of(WINDOW as u64) {
            self.missing.store_lists(storage)
        } else {
            Vec::new()
        }
    }

    /// Handles a page of the list; returns whether it is one of the offered snapshot.
    fn receive_page(&mut self, number: u32, bytes: &[u8]) -> bool {
        let Ok(page) = postcard::from_bytes::<Page>(bytes) else { return false };
        let fits = page.meta.last_included == self.last_included
            && (1..=MAX_PAGES).contains(&page.pages)
            && (self.pages.is_empty() || self.pages.len() == page.pages as usize)
            && page.chunks.len() <= CHUNKS_PER_PAGE;
        if !fits || number >= page.pages {
            return false;
        }
        self.pages.resize(page.pages as usize, None);
        self.pages[number as usize] = Some(page.chunks);
        self.meta = Some(page.meta);
        true
    }

    fn has_pages(&self) -> bool {
        !self.pages.is_empty() && self.pages.iter().all(Option::is_some)
    }

    /// Returns the chunks and lists on the pages.
    fn named(&self) -> impl Iterator<Item = ChunkId> {
        self.pages.iter().flatten().flatten().copied()
    }

    /// Lets the storage drop what earlier downloads have left, and keep the chunks of this one,
    /// whatever happens to the server's own snapshots. Unless the space is needed, that waits until
    /// all lists are here: any of them may name what was left.
    pub(crate) fn discard_others(&mut self, storage: &mut dyn Storage) {
        if self.has_pages() && !std::mem::replace(&mut self.has_discarded, true) {
            let needed = self.named().chain(self.missing.in_open_lists()).collect();
            self.missing.add_dropped(&needed, storage);
            storage.discard_chunks(needed);
        }
    }

    /// Whether every chunk of the snapshot has arrived.
    pub(crate) fn is_complete(&self) -> bool {
        self.has_pages() && self.missing.is_empty() && self.requested.is_empty()
    }

    /// Returns the snapshot, once every chunk of it has arrived.
    pub(crate) fn complete(&self) -> Option<Snapshot> {
        if !self.is_complete() {
            return None;
        }
        let chunks = self.missing.resolve(self.named().collect()).into();
        Some(Snapshot { meta: self.meta.clone()?, chunks })
    }
}

#[cfg(test)]
mod tests;
