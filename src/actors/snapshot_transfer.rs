//! The transfer of a snapshot from the leader to a follower: what the follower requests, and what
//! the leader sends.
//!
//! A snapshot is sent as the list of its chunks, in pages, and the chunks that the follower lacks,
//! each identified by the blake3 hash of its bytes. The parts may come in any order, from any
//! server, and more than once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use jangada_raft::{ChunkId, Fetched, Position, SnapshotMeta, SnapshotPart, Time};
use jangada_storage::Snapshot;
use serde::{Deserialize, Serialize};

/// Chunk hashes on one page of a list.
const CHUNKS_PER_PAGE: usize = 8192;
/// Most pages of a list. With chunks of 64 KiB, they are enough for a snapshot of 2 TiB.
const MAX_PAGES: u32 = 4096;
/// Most parts that are requested and have not arrived. With chunks of 1 MiB, one transfer thus
/// holds at most 16 MiB in memory and in the network.
const WINDOW: usize = 16;
/// The shortest and the longest time after which a part is requested again.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// The first of these parts is requested again after this time at the latest. A link that works
/// again is soon noticed that way, and a slow one is not filled with duplicates.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// While data from the sender is arriving, a part is not overdue, but on its way: a second request
/// would queue a copy behind it. That holds for so long since the last part, because the data may
/// be something else.
pub(crate) const BUSY_PATIENCE: Duration = Duration::from_secs(60);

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
    /// The chunks that are neither here nor requested, once the list is complete.
    missing: VecDeque<ChunkId>,
    /// What was requested and has not arrived, and when it was requested last.
    requested: BTreeMap<SnapshotPart, Time>,
    /// How many distinct chunks there are, and how many of them have been sent.
    chunks: u64,
    sent: u64,
    /// When to request a part again: after a multiple of what the last ones took.
    retry_after: Duration,
    /// The parts that were requested more than once, so that it is not known how long they take.
    repeated: BTreeSet<SnapshotPart>,
    /// When the last part arrived, or the first was requested.
    progress_at: Option<Time>,
    /// When parts were last seen to be on their way.
    moving_at: Time,
}

/// What to do with a part that has arrived.
pub(crate) enum ReceivedPart {
    /// Nothing: it is a page of a list that is not complete yet, was not requested, had come
    /// before, or is not what it claims to be.
    Ignored,
    /// The list is complete. Report which of these chunks are missing, with
    /// [`SnapshotDownload::set_missing`].
    List(BTreeSet<ChunkId>),
    /// Store this chunk.
    Chunk(ChunkId, Bytes),
}

impl SnapshotDownload {
    pub(crate) fn new(last_included: Position) -> Self {
        Self { last_included, retry_after: RETRY_AFTER.0, ..Self::default() }
    }

    pub(crate) fn last_included(&self) -> Position {
        self.last_included
    }

    /// Returns how many distinct chunks have been sent, and how many there are.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.sent, self.chunks)
    }

    pub(crate) fn progress(&self) -> Fetched {
        let requested =
            self.requested.keys().filter(|part| matches!(part, SnapshotPart::Chunk(_))).count();
        let missing = (self.missing.len() + requested) as u64;
        Fetched { chunks: self.chunks - missing, of: self.chunks }
    }

    /// Records that data from the sender is arriving.
    pub(crate) fn note_busy_link(&mut self, now: Time) {
        if self.progress_at.is_some_and(|at| now.since(at) < BUSY_PATIENCE) {
            self.moving_at = now;
        }
    }

    /// Returns what to request now: what is overdue, and new parts. Only if there are to be
    /// `more_chunks`, some of these are chunks. The list takes no space on the disk: even a full
    /// one may learn that there is a smaller snapshot.
    pub(crate) fn next_requests(&mut self, now: Time, more_chunks: bool) -> Vec<SnapshotPart> {
        let (mut wants, retry_after) = (Vec::new(), self.retry_after);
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
        while self.requested.len() < WINDOW
            && let Some(part) = self.next(more_chunks)
        {
            self.requested.insert(part, now);
            wants.push(part);
        }
        wants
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
        if page.is_some() || !more_chunks {
            return page;
        }
        self.missing.pop_front().map(SnapshotPart::Chunk)
    }

    /// Handles a part that has arrived.
    pub(crate) fn receive(&mut self, part: SnapshotPart, bytes: &Bytes, now: Time) -> ReceivedPart {
        let Some(requested_at) = self.requested.get(&part).copied() else {
            return ReceivedPart::Ignored;
        };
        let received = match part {
            SnapshotPart::List(number) => self.receive_list(number, bytes),
            SnapshotPart::Chunk(id) => (blake3::hash(bytes) == id.0).then(|| {
                self.sent += 1;
                ReceivedPart::Chunk(id, bytes.clone())
            }),
        };
        let Some(received) = received else { return ReceivedPart::Ignored };
        self.requested.remove(&part);
        self.progress_at = Some(now);
        // This may be the answer to an earlier request, and have taken longer (Karn's algorithm).
        let shortest = match self.repeated.remove(&part) {
            true => (self.retry_after / 2).max(self.retry_after.min(PROBE_INTERVAL)),
            false => self.retry_after / 2,
        };
        let took = now.since(requested_at) * 4;
        self.retry_after = shortest.max(took).clamp(RETRY_AFTER.0, RETRY_AFTER.1);
        received
    }

    /// Handles a page of the list; `None` if it is not one of the offered snapshot.
    fn receive_list(&mut self, number: u32, bytes: &[u8]) -> Option<ReceivedPart> {
        let page: Page = postcard::from_bytes(bytes).ok()?;
        let fits = page.meta.last_included == self.last_included
            && (1..=MAX_PAGES).contains(&page.pages)
            && (self.pages.is_empty() || self.pages.len() == page.pages as usize)
            && page.chunks.len() <= CHUNKS_PER_PAGE;
        if !fits || number >= page.pages {
            return None;
        }
        self.pages.resize(page.pages as usize, None);
        self.pages[number as usize] = Some(page.chunks);
        self.meta = Some(page.meta);
        if self.pages.iter().any(Option::is_none) {
            return Some(ReceivedPart::Ignored);
        }
        let all: BTreeSet<_> = self.pages.iter().flatten().flatten().copied().collect();
        self.chunks = all.len() as u64;
        Some(ReceivedPart::List(all))
    }

    /// Sets which chunks of the list are missing here.
    pub(crate) fn set_missing(&mut self, missing: impl IntoIterator<Item = ChunkId>) {
        self.missing = missing.into_iter().collect();
    }

    /// Whether every chunk of the snapshot has arrived.
    pub(crate) fn is_complete(&self) -> bool {
        let listed = !self.pages.is_empty() && self.pages.iter().all(Option::is_some);
        listed && self.missing.is_empty() && self.requested.is_empty()
    }

    /// Returns the snapshot, once every chunk of it has arrived.
    pub(crate) fn complete(&self) -> Option<Snapshot> {
        if !self.is_complete() {
            return None;
        }
        let chunks = self.pages.iter().flatten().flatten().copied().collect();
        Some(Snapshot { meta: self.meta.clone()?, chunks })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jangada_raft::{Index, Term};

    fn chunk(number: usize) -> (ChunkId, Bytes) {
        let bytes = Bytes::from(format!("chunk {number}"));
        (ChunkId(blake3::hash(&bytes).into()), bytes)
    }

    fn snapshot(chunks: usize) -> Snapshot {
        let last_included = Position::new(Term(2), Index(9));
        let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
        Snapshot { meta, chunks: (0..chunks).map(|number| chunk(number).0).collect() }
    }

    fn ms(milliseconds: u64) -> Time {
        Time::default() + Duration::from_millis(milliseconds)
    }

    /// Answers every request, and returns how many of them were for chunks.
    fn answer_requests(
        fetch: &mut SnapshotDownload,
        all: &Snapshot,
        here: &[usize],
        now: Time,
    ) -> usize {
        let here: BTreeSet<_> = here.iter().map(|number| chunk(*number).0).collect();
        let bytes: BTreeMap<_, _> = (0..all.chunks.len()).map(chunk).collect();
        let mut requested = 0;
        loop {
            let wants = fetch.next_requests(now, true);
            assert!(wants.len() <= WINDOW);
            if wants.is_empty() {
                return requested;
            }
            for part in wants {
                let part_bytes = match part {
                    SnapshotPart::List(number) => encode_page(all, number).unwrap(),
                    SnapshotPart::Chunk(id) => {
                        requested += 1;
                        bytes[&id].clone()
                    }
                };
                if let ReceivedPart::List(ids) = fetch.receive(part, &part_bytes, now) {
                    fetch.set_missing(ids.difference(&here).copied());
                }
            }
        }
    }

    #[test]
    fn requests_each_missing_chunk_once() {
        let all = snapshot(100);
        let mut fetch = SnapshotDownload::new(all.meta.last_included);
        let here: Vec<_> = (20..100).collect();
        assert_eq!(answer_requests(&mut fetch, &all, &here, ms(0)), 20);
        assert_eq!(fetch.complete(), Some(all));
        assert_eq!(
            (fetch.progress(), fetch.counts()),
            (Fetched { chunks: 100, of: 100 }, (20, 100))
        );
    }

    #[test]
    fn chunk_list_pages_arrive_in_any_order() {
        let all = snapshot(CHUNKS_PER_PAGE * 2 + 5);
        let mut fetch = SnapshotDownload::new(all.meta.last_included);
        assert_eq!(
            fetch.next_requests(ms(0), true),
            [SnapshotPart::List(0)],
            "how many there are is not known"
        );
        fetch.receive(SnapshotPart::List(0), &encode_page(&all, 0).unwrap(), ms(0));
        assert_eq!(
            fetch.next_requests(ms(0), true),
            [SnapshotPart::List(1), SnapshotPart::List(2)]
        );
        fetch.receive(SnapshotPart::List(2), &encode_page(&all, 2).unwrap(), ms(0));
        let last = fetch.receive(SnapshotPart::List(1), &encode_page(&all, 1).unwrap(), ms(0));
        assert!(matches!(last, ReceivedPart::List(ids) if ids.len() == CHUNKS_PER_PAGE * 2 + 5));
        assert_eq!(encode_page(&all, 3), None);
    }

    #[test]
    fn lost_parts_are_retried_and_duplicates_ignored() {
        let all = snapshot(3);
        let mut fetch = SnapshotDownload::new(all.meta.last_included);
        let list = encode_page(&all, 0).unwrap();
        fetch.next_requests(ms(0), true);
        assert!(fetch.next_requests(ms(50), true).is_empty(), "it is on its way");
        assert_eq!(fetch.next_requests(ms(100), true), [SnapshotPart::List(0)]);
        assert!(matches!(
            fetch.receive(SnapshotPart::List(0), &list, ms(110)),
            ReceivedPart::List(_)
        ));
        assert!(matches!(
            fetch.receive(SnapshotPart::List(0), &list, ms(120)),
            ReceivedPart::Ignored
        ));
    }

    #[test]
    fn part_is_not_requested_again_while_data_arrives_unless_that_never_ends() {
        let mut fetch = SnapshotDownload::new(snapshot(1).meta.last_included);
        fetch.next_requests(ms(0), true);
        let repeated_at = (0..100_000).step_by(50).find(|at| {
            fetch.note_busy_link(ms(*at));
            !fetch.next_requests(ms(*at), true).is_empty()
        });
        assert_eq!(repeated_at, Some(BUSY_PATIENCE.as_millis() as u64 + 50));
    }

    /// A full disk stores no chunk, but another snapshot may need none.
    #[test]
    fn list_is_fetched_even_if_no_chunk_can_be_stored() {
        let all = snapshot(1);
        let mut fetch = SnapshotDownload::new(all.meta.last_included);
        assert_eq!(fetch.next_requests(ms(0), false), [SnapshotPart::List(0)]);
        let list = encode_page(&all, 0).unwrap();
        let received = fetch.receive(SnapshotPart::List(0), &list, ms(1));
        let ReceivedPart::List(ids) = received else { panic!("it is complete") };
        fetch.set_missing(ids);
        assert_eq!(fetch.next_requests(ms(1), false), []);
        assert_eq!(fetch.next_requests(ms(1), true), [SnapshotPart::Chunk(chunk(0).0)]);
    }

    /// The long retry interval of the outage soon shrinks again.
    #[test]
    fn download_resumes_soon_after_an_outage() {
        let all = snapshot(WINDOW);
        let mut fetch = SnapshotDownload::new(all.meta.last_included);
        fetch.next_requests(ms(0), true);
        let list = encode_page(&all, 0).unwrap();
        if let ReceivedPart::List(ids) = fetch.receive(SnapshotPart::List(0), &list, ms(10)) {
            fetch.set_missing(ids);
        }
        let lost = (0..30_000)
            .step_by(50)
            .map(|at| fetch.next_requests(ms(at), true).len())
            .sum::<usize>();
        assert!(lost < 12 * WINDOW, "{lost} parts were asked for again and again");
        let mut at = 30_000;
        while fetch.complete().is_none() {
            for part in fetch.next_requests(ms(at), true) {
                let SnapshotPart::Chunk(id) = part else { panic!("the list is here") };
                let bytes = (0..WINDOW).map(chunk).find(|(it, _)| *it == id).unwrap().1;
                fetch.receive(part, &bytes, ms(at + 20));
            }
            at += 50;
            assert!(at < 32_000, "{:?} of {:?}", fetch.counts(), fetch.progress());
        }
    }

    /// Invalid parts of any kind are treated as lost.
    #[test]
    fn ignores_invalid_parts() {
        let all = snapshot(2);
        let mut fetch = SnapshotDownload::new(all.meta.last_included);
        fetch.next_requests(ms(0), true);
        let mut other = all.clone();
        other.meta.last_included.index = Index(8);
        for bytes in
            [Bytes::new(), Bytes::from_static(b"\xff\xff"), encode_page(&other, 0).unwrap()]
        {
            assert!(matches!(
                fetch.receive(SnapshotPart::List(0), &bytes, ms(1)),
                ReceivedPart::Ignored
            ));
        }
        let list = encode_page(&all, 0).unwrap();
        if let ReceivedPart::List(ids) = fetch.receive(SnapshotPart::List(0), &list, ms(1)) {
            fetch.set_missing(ids);
        }
        let wants = fetch.next_requests(ms(1), true);
        let (id, bytes) = chunk(0);
        assert!(wants.contains(&SnapshotPart::Chunk(id)));
        let harmed = Bytes::from_static(b"chunk 1");
        assert!(matches!(
            fetch.receive(SnapshotPart::Chunk(id), &harmed, ms(2)),
            ReceivedPart::Ignored
        ));
        assert!(matches!(
            fetch.receive(SnapshotPart::Chunk(id), &bytes, ms(2)),
            ReceivedPart::Chunk(..)
        ));
        assert_eq!(fetch.complete(), None);
    }
}
