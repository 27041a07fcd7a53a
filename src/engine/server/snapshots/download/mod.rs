//! A follower that lacks compacted entries downloads a snapshot from the leader. This module
//! decides what the follower requests, and what the leader sends.
//!
//! A snapshot is sent in *parts*. The follower first requests the *pages* that list the snapshot's
//! top-level chunks, and then the chunks that it lacks, each identified by the blake3 hash of its
//! bytes. The parts may come in any order, from any server, and more than once. Some chunks are
//! themselves lists of further chunks (`missing.rs`).
//!
//! As in TCP, a *window* limits the number of outstanding requests, and the retry timeout adapts to
//! the round-trip time.
//!
//! Note that `SnapshotPart::List` requests a page. A list of chunks is requested like any other
//! chunk, as `SnapshotPart::Chunk`.

mod missing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use jangada_raft::{ChunkId, Fetched, Position, ServerId, SnapshotMeta, SnapshotPart, Time};
use jangada_storage::internal::{is_list, matches_id};
use jangada_storage::{ChunkWrite, Snapshot, Storage};
use serde::{Deserialize, Serialize};

use missing::Missing;

/// The number of chunk IDs on one page.
const CHUNKS_PER_PAGE: usize = 8192;
/// The maximum number of pages. Even a large file store needs only one, which names further lists.
const MAX_PAGES: u32 = 4096;
/// The maximum number of outstanding requests. With chunks of 1 MiB, one transfer thus holds at
/// most 16 MiB in memory and in the network. Only a run of small chunks widens the window further
/// ([`SMALL_PARTS`]).
const WINDOW: usize = 16;
/// The window on a fast link. More requests would only queue at the sender, and delay its clients.
const MIN_WINDOW: usize = 4;
/// `(count, bytes)`: after `count` consecutive chunks of at most `bytes` each, the window grows to
/// `count`. With the normal window, the small chunks that hold file records could not saturate a
/// link. The chunks requested next may turn out to be large, so the sender's outgoing queue has
/// room for `count` large ones.
const SMALL_PARTS: (usize, usize) = (64, 64 << 10);
/// The bounds of the retry timeout, after which a part is requested again.
const MIN_RETRY_AFTER: Duration = Duration::from_millis(100);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(10);
/// The first outstanding part is requested again after at most this time, even if the retry timeout
/// has grown longer. This single *probe* quickly detects that a broken link works again, and does
/// not fill a slow link with duplicates.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// While data from the sender is arriving, a part is assumed to be on its way, and is not requested
/// again: that would only queue a copy behind it. The data may be something else, so this
/// assumption ends when no part has arrived for this long.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// One page of a snapshot's top-level chunk IDs.
#[derive(Serialize, Deserialize)]
struct Page {
    meta: SnapshotMeta,
    /// The total number of pages of the snapshot.
    pages: u32,
    chunks: Vec<ChunkId>,
}

/// Encodes one page of a snapshot's top-level chunk IDs. Returns `None` if there is no such page.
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
    /// The chunk IDs on each page, or `None` for a page that has not arrived. The vector is empty
    /// until the first page reveals the number of pages.
    pages: Vec<Option<Vec<ChunkId>>>,
    /// The chunks that are still needed. It is filled when all pages have arrived.
    missing: Missing,
    /// Whether the chunks of earlier downloads were discarded.
    has_discarded: bool,
    /// The outstanding parts, each with the time of its latest request.
    requested: BTreeMap<SnapshotPart, Time>,
    /// How many chunks have arrived from the sender.
    received_chunks: u64,
    /// How many of the latest chunks in a row were small.
    small_in_a_row: usize,
    /// The retry timeout, which is a multiple of the time that recent parts took.
    retry_after: Duration,
    /// The shortest time in which a part has arrived, which is about the link's round trip.
    round_trip: Option<Duration>,
    /// The parts that were requested more than once, so that their round-trip time is unknown.
    repeated: BTreeSet<SnapshotPart>,
    /// When the last part arrived, or the first was requested.
    progress_at: Option<Time>,
    /// When data from the sender was last seen arriving. Retry timeouts count from then.
    last_traffic_at: Time,
    /// The server that receives the requests; `None` while no leader is known.
    sender: Option<ServerId>,
    /// When `sender` last changed. Earlier requests went to another server, or were dropped.
    sender_changed_at: Time,
}

impl SnapshotDownload {
    /// Begins the download of the snapshot that ends at `last_included`. `lost` has the chunks
    /// that the storage cannot read, and that must be requested even if they count as stored.
    pub(crate) fn new(last_included: Position, lost: impl IntoIterator<Item = ChunkId>) -> Self {
        let missing = Missing::new(lost.into_iter().collect());
        Self { last_included, missing, retry_after: MIN_RETRY_AFTER, ..Self::default() }
    }

    pub(crate) fn last_included(&self) -> Position {
        self.last_included
    }

    /// Returns how many distinct chunks have been transferred, and how many have been discovered.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let (seen, _) = self.missing.counts();
        (self.received_chunks, seen)
    }

    pub(crate) fn progress(&self) -> Fetched {
        let (seen, missing) = self.missing.counts();
        Fetched { chunks: seen - missing, of: seen }
    }

    pub(crate) fn has_requested(&self, part: &SnapshotPart) -> bool {
        self.requested.contains_key(part)
    }

    /// Records which server receives the requests from now on.
    pub(crate) fn note_sender(&mut self, sender: Option<ServerId>, now: Time) {
        if sender != self.sender {
            self.sender = sender;
            self.sender_changed_at = now;
        }
    }

    /// Records that data from the sender is arriving, which restarts the retry timeouts. This has
    /// no effect once no part has arrived for `BUSY_TIMEOUT`.
    pub(crate) fn note_busy_link(&mut self, now: Time) {
        if self.progress_at.is_some_and(|at| now.since(at) < BUSY_TIMEOUT) {
            self.last_traffic_at = now;
        }
    }

    /// Returns the parts to request now: those that are overdue, and new ones.
    ///
    /// New chunks are requested only if `more_chunks` is set. Pages are always requested, because
    /// they take no disk space, and even a server with a full disk may learn from them that there
    /// is a smaller snapshot.
    pub(crate) fn next_requests(&mut self, now: Time, more_chunks: bool) -> Vec<SnapshotPart> {
        let mut requests = Vec::new();
        let retry_after = self.retry_after;
        self.progress_at.get_or_insert(now);

        // Repeat the overdue requests, and double the timeout if there are any.
        for (position, (part, requested_at)) in self.requested.iter_mut().enumerate() {
            // Data from the sender can be the response only to a request that was sent to it.
            let may_be_arriving = *requested_at >= self.sender_changed_at;
            let waiting_since = if may_be_arriving {
                self.last_traffic_at.max(*requested_at)
            } else {
                *requested_at
            };

            let waited = now.since(waiting_since);
            let is_overdue = waited >= retry_after;
            if is_overdue {
                self.retry_after = (retry_after * 2).min(MAX_RETRY_AFTER);
            }
            let is_probe_due = position == 0 && waited >= PROBE_INTERVAL;
            if is_overdue || is_probe_due {
                *requested_at = now;
                self.repeated.insert(*part);
                requests.push(*part);
            }
        }

        // Fill the window with new requests.
        while self.requested.len() < self.window()
            && let Some(part) = self.next(more_chunks)
        {
            self.requested.insert(part, now);
            requests.push(part);
        }
        requests
    }

    /// Returns how many parts may be in flight.
    fn window(&self) -> usize {
        let (small_window, _) = SMALL_PARTS;
        if self.small_in_a_row >= small_window {
            return small_window;
        }

        // Allow one part for each millisecond of the round trip. With chunks of 1 MiB, that fills a
        // link of 1 GiB/s.
        let Some(round_trip) = self.round_trip else { return WINDOW };
        (round_trip.as_millis() as usize).clamp(MIN_WINDOW, WINDOW)
    }

    /// Returns the next part that has not been requested: the first page, which gives the number of
    /// pages, then the other pages, then chunks.
    fn next(&mut self, more_chunks: bool) -> Option<SnapshotPart> {
        if self.pages.is_empty() {
            let first = SnapshotPart::List(0);
            return (!self.requested.contains_key(&first)).then_some(first);
        }

        let request_if_needed = |(number, page): (usize, &Option<_>)| {
            let part = SnapshotPart::List(number as u32);
            (page.is_none() && !self.requested.contains_key(&part)).then_some(part)
        };
        let page = self.pages.iter().enumerate().find_map(request_if_needed);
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
            SnapshotPart::List(number) => {
                let is_valid = self.receive_page(number, bytes);
                if !is_valid {
                    return writes;
                }
                if self.has_pages() {
                    self.missing.add(self.top_level_ids().collect(), storage);
                }
            }
            SnapshotPart::Chunk(id) => {
                if !matches_id(&id, bytes) {
                    return writes;
                }
                self.received_chunks += 1;
                let (_, max_small_bytes) = SMALL_PARTS;
                let is_small = bytes.len() <= max_small_bytes;
                self.small_in_a_row = if is_small { self.small_in_a_row + 1 } else { 0 };
                // `replace_chunk` also overwrites a stored copy that has become unreadable.
                if !is_list(&id) {
                    writes.push((storage.replace_chunk(id, bytes.clone()), bytes.len()));
                }
                self.missing.arrived(id, bytes, storage);
            }
        }
        writes.extend(self.store_complete_lists(storage));

        self.requested.remove(&part);
        self.progress_at = Some(now);
        self.adapt_retry_timeout(part, now.since(requested_at));
        writes
    }

    /// Adapts the retry timeout to a part that has arrived `elapsed` after its latest request. The
    /// new timeout is four times `elapsed`, but it shrinks by at most half for each part.
    fn adapt_retry_timeout(&mut self, part: SnapshotPart, elapsed: Duration) {
        let was_repeated = self.repeated.remove(&part);
        let lower_bound = if was_repeated {
            // The part may be the response to an earlier attempt, so `elapsed` may be too short. It
            // is not used as a round-trip sample (Karn's algorithm). The timeout may still halve,
            // but not to less than `PROBE_INTERVAL`, and one that is already shorter does not
            // shrink.
            (self.retry_after / 2).max(self.retry_after.min(PROBE_INTERVAL))
        } else {
            self.round_trip = Some(self.round_trip.map_or(elapsed, |known| known.min(elapsed)));
            self.retry_after / 2
        };
        self.retry_after = lower_bound.max(elapsed * 4).clamp(MIN_RETRY_AFTER, MAX_RETRY_AFTER);
    }

    /// Stops waiting for a chunk that the storage has recorded as lost. Returns the writes of the
    /// lists that this completes, and their sizes.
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
        // Once every chunk of the snapshot is known, the leftovers of earlier downloads can go.
        if self.missing.has_all_lists() {
            self.discard_others(storage);
        }
        // Storing lists examines every unstored list, so it is not done after every chunk.
        if self.missing.is_empty() || self.received_chunks.is_multiple_of(WINDOW as u64) {
            self.missing.store_lists(storage)
        } else {
            Vec::new()
        }
    }

    /// Records a page. Returns `false` if the page is invalid, or belongs to another snapshot.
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

    /// Returns whether all pages have arrived.
    fn has_pages(&self) -> bool {
        !self.pages.is_empty() && self.pages.iter().all(Option::is_some)
    }

    /// Returns the chunks and lists on the pages.
    fn top_level_ids(&self) -> impl Iterator<Item = ChunkId> {
        self.pages.iter().flatten().flatten().copied()
    }

    /// Tells the storage to drop the chunks that earlier downloads have left, and to keep those of
    /// this download, whatever happens to the server's own snapshots. This acts only once.
    ///
    /// Unless the disk space is needed, callers wait until all lists have arrived, because any list
    /// may refer to a leftover chunk.
    pub(crate) fn discard_others(&mut self, storage: &mut dyn Storage) {
        if self.has_pages() && !self.has_discarded {
            self.has_discarded = true;
            let needed = self.top_level_ids().chain(self.missing.in_open_lists()).collect();
            self.missing.add_dropped(&needed, storage);
            storage.discard_chunks(needed);
        }
    }

    /// Returns whether every chunk of the snapshot has arrived.
    pub(crate) fn is_complete(&self) -> bool {
        self.has_pages() && self.missing.is_empty() && self.requested.is_empty()
    }

    /// Returns the snapshot, once every chunk of it has arrived.
    pub(crate) fn complete(&self) -> Option<Snapshot> {
        if !self.is_complete() {
            return None;
        }
        let chunks = self.missing.resolve(self.top_level_ids().collect()).into();
        Some(Snapshot { meta: self.meta.clone()?, chunks })
    }
}

#[cfg(test)]
mod tests;
