//! These tests cover the download of a snapshot, and play the sender themselves.

use jangada_raft::{Configuration, Index, PersistentState, ServerId, Term};
use jangada_storage::internal::{ServerDisk, list_id};
use jangada_storage::{DiskKind, Identity};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::*;

/// A download, and the storage that it fills.
struct Follower {
    fetch: SnapshotDownload,
    storage: Box<dyn Storage>,
}

impl Follower {
    fn new(of: &Snapshot, kind: DiskKind) -> Self {
        let identity = Identity { cluster: uuid::Uuid::nil(), server: ServerId(1) };
        let founding = PersistentState::founding(Configuration::new([identity.server]));
        let disk = ServerDisk::new(kind, identity, founding, ChaCha8Rng::seed_from_u64(1));
        let fetch = SnapshotDownload::new(of.meta.last_included, None);
        Self { fetch, storage: disk.storage().unwrap() }
    }

    /// Returns whether the part was accepted.
    fn receive(&mut self, part: SnapshotPart, bytes: &Bytes, now: Time) -> bool {
        let was_requested = self.fetch.has_requested(&part);
        self.fetch.receive(part, bytes, now, &mut *self.storage);
        was_requested && !self.fetch.has_requested(&part)
    }

    /// Answers requests until there are none, or `most` chunks were sent. Returns how many.
    fn download(
        &mut self,
        all: &Snapshot,
        chunks: &BTreeMap<ChunkId, Bytes>,
        most: usize,
    ) -> usize {
        let mut sent = 0;
        loop {
            let wants = self.fetch.next_requests(ms(0), true);
            assert!(wants.len() <= SMALL_PARTS.0);
            if wants.is_empty() || sent >= most {
                return sent;
            }
            for part in wants {
                let bytes = match part {
                    SnapshotPart::List(number) => encode_page(all, number).unwrap(),
                    SnapshotPart::Chunk(id) => chunks[&id].clone(),
                };
                sent += usize::from(matches!(part, SnapshotPart::Chunk(_)));
                assert!(self.receive(part, &bytes, ms(0)));
            }
        }
    }
}

impl std::ops::Deref for Follower {
    type Target = SnapshotDownload;

    fn deref(&self) -> &SnapshotDownload {
        &self.fetch
    }
}

impl std::ops::DerefMut for Follower {
    fn deref_mut(&mut self) -> &mut SnapshotDownload {
        &mut self.fetch
    }
}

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

/// Returns a snapshot of these chunks in lists of ten, and lists of those, and all their bytes.
fn tree(numbers: impl Iterator<Item = usize>) -> (Snapshot, BTreeMap<ChunkId, Bytes>) {
    let mut level: Vec<_> = numbers.map(chunk).collect();
    let mut all = BTreeMap::from_iter(level.clone());
    while level.len() > 1 {
        let list = |ten: &[(ChunkId, Bytes)]| ten.iter().flat_map(|(id, _)| id.0).collect();
        level = level.chunks(10).map(list).map(|list: Bytes| (list_id(&list), list)).collect();
        all.extend(level.clone());
    }
    (Snapshot { chunks: [level[0].0].into(), ..snapshot(0) }, all)
}

#[test]
fn requests_each_missing_chunk_once() {
    let all = snapshot(100);
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    for (id, bytes) in (20..100).map(chunk) {
        fetch.storage.put_chunk(id, bytes);
    }
    assert_eq!(fetch.download(&all, &(0..100).map(chunk).collect(), usize::MAX), 20);
    assert_eq!(fetch.complete(), Some(all));
    assert_eq!((fetch.progress(), fetch.counts()), (Fetched { chunks: 100, of: 100 }, (20, 100)));
}

#[test]
fn download_of_a_tree_costs_what_has_changed() {
    let (first, chunks) = tree(0..10_000);
    let mut fetch = Follower::new(&first, DiskKind::Simulated);
    assert_eq!(fetch.download(&first, &chunks, usize::MAX), 11_111);
    assert_eq!(fetch.complete(), Some(first));
    let (second, chunks) = tree((0..10_000).map(|it| if it == 77 { 10_000 } else { it }));
    fetch.fetch = SnapshotDownload::new(second.meta.last_included, None);
    assert_eq!(fetch.download(&second, &chunks, usize::MAX), 5, "the chunk, and its four lists");
    assert_eq!((fetch.complete(), fetch.counts()), (Some(second), (5, 41)));
}

#[test]
fn download_that_is_overtaken_keeps_what_it_has() {
    let (first, chunks) = tree(0..10_000);
    let mut fetch = Follower::new(&first, DiskKind::Simulated);
    let before = fetch.download(&first, &chunks, 6000);
    let (second, chunks) = tree(0..10_001);
    fetch.fetch = SnapshotDownload::new(second.meta.last_included, None);
    let after = fetch.download(&second, &chunks, usize::MAX);
    assert!(before + after < 11_500, "{before} and {after}");
    assert!(chunks.keys().all(|id| fetch.storage.has_chunk(id)) && fetch.is_complete());
}

/// The server's own snapshots may release them meanwhile.
#[test]
fn chunks_that_are_dropped_during_a_download_are_requested_again() {
    let (all, chunks) = tree(0..10_000);
    let mut fetch = Follower::new(&all, DiskKind::Simulated);
    for (id, bytes) in (0..10_000).step_by(2).map(chunk) {
        fetch.storage.put_chunk(id, bytes);
    }
    fetch.download(&all, &chunks, 300);
    fetch.storage.discard_chunks(BTreeSet::new());
    // What was requested last is overdue.
    fetch.fetch.retry_after = Duration::ZERO;
    fetch.download(&all, &chunks, usize::MAX);
    assert!(chunks.keys().all(|id| fetch.storage.has_chunk(id)) && fetch.is_complete());
}

#[test]
fn lost_chunks_are_found_in_lists_that_are_stored() {
    let (all, chunks) = tree(0..100);
    let mut fetch = Follower::new(&all, DiskKind::Simulated);
    fetch.download(&all, &chunks, usize::MAX);
    fetch.fetch = SnapshotDownload::new(all.meta.last_included, [chunk(42).0, chunk(77).0]);
    assert_eq!(fetch.download(&all, &chunks, usize::MAX), 11 + 2);
}

#[test]
fn storage_without_lists_gets_the_chunks_in_them() {
    let (all, chunks) = tree(0..250);
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    fetch.download(&all, &chunks, usize::MAX);
    assert_eq!(fetch.complete(), Some(snapshot(250)));
    assert!((0..250).all(|number| fetch.storage.has_chunk(&chunk(number).0)));
}

#[test]
fn chunk_list_pages_arrive_in_any_order() {
    let all = snapshot(CHUNKS_PER_PAGE * 2 + 5);
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    assert_eq!(
        fetch.next_requests(ms(0), true),
        [SnapshotPart::List(0)],
        "how many there are is not known"
    );
    fetch.receive(SnapshotPart::List(0), &encode_page(&all, 0).unwrap(), ms(0));
    assert_eq!(fetch.next_requests(ms(0), true), [SnapshotPart::List(1), SnapshotPart::List(2)]);
    fetch.receive(SnapshotPart::List(2), &encode_page(&all, 2).unwrap(), ms(0));
    fetch.receive(SnapshotPart::List(1), &encode_page(&all, 1).unwrap(), ms(0));
    assert_eq!(fetch.progress(), Fetched { chunks: 0, of: CHUNKS_PER_PAGE as u64 * 2 + 5 });
    assert_eq!(encode_page(&all, 3), None);
}

#[test]
fn lost_parts_are_retried_and_duplicates_ignored() {
    let all = snapshot(3);
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    let list = encode_page(&all, 0).unwrap();
    fetch.next_requests(ms(0), true);
    assert!(fetch.next_requests(ms(50), true).is_empty(), "it is on its way");
    assert_eq!(fetch.next_requests(ms(100), true), [SnapshotPart::List(0)]);
    assert!(fetch.receive(SnapshotPart::List(0), &list, ms(110)));
    assert!(!fetch.receive(SnapshotPart::List(0), &list, ms(120)));
}

#[test]
fn part_is_not_requested_again_while_data_arrives_unless_that_never_ends() {
    let mut fetch = Follower::new(&snapshot(1), DiskKind::Memory);
    fetch.next_requests(ms(0), true);
    let repeated_at = (0..100_000).step_by(50).find(|at| {
        fetch.note_busy_link(ms(*at));
        !fetch.next_requests(ms(*at), true).is_empty()
    });
    assert_eq!(repeated_at, Some(BUSY_TIMEOUT.as_millis() as u64 + 50));
}

#[test]
fn request_from_before_an_election_is_repeated_although_data_arrives() {
    let mut follower = Follower::new(&snapshot(1), DiskKind::Memory);
    follower.fetch.note_sender(None, ms(0));
    follower.next_requests(ms(0), true);

    follower.fetch.note_sender(Some(ServerId(2)), ms(100));
    follower.note_busy_link(ms(100));
    assert_eq!(follower.next_requests(ms(100), true), [SnapshotPart::List(0)]);

    // The new leader has this request, so its data may be the response.
    follower.note_busy_link(ms(1000));
    assert_eq!(follower.next_requests(ms(1000), true), []);
}

#[test]
fn window_follows_the_shortest_round_trip() {
    let all = snapshot(100);
    let list = encode_page(&all, 0).unwrap();
    for (round_trip, window) in [(0, 4), (9, 9), (80, 16)] {
        let mut fetch = Follower::new(&all, DiskKind::Memory);
        fetch.next_requests(ms(0), true);
        assert!(fetch.receive(SnapshotPart::List(0), &list, ms(round_trip)));
        let wants = fetch.next_requests(ms(round_trip), true);
        assert_eq!(wants.len(), window);
        // A chunk that has waited in a queue is replaced by one request.
        let (_, bytes) =
            (0..100).map(chunk).find(|(id, _)| wants[0] == SnapshotPart::Chunk(*id)).unwrap();
        let later = ms(round_trip + 90);
        assert!(fetch.receive(wants[0], &bytes, later));
        assert_eq!(fetch.next_requests(later, true).len(), 1);
    }
}

/// The response may belong to the first request, so the link may be slow.
#[test]
fn quick_response_to_a_repeated_request_does_not_shrink_the_window() {
    let all = snapshot(100);
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    fetch.next_requests(ms(0), true);
    assert_eq!(fetch.next_requests(ms(150), true), [SnapshotPart::List(0)]);
    assert!(fetch.receive(SnapshotPart::List(0), &encode_page(&all, 0).unwrap(), ms(151)));
    assert_eq!(fetch.next_requests(ms(151), true).len(), WINDOW);
}

/// A full disk stores no chunk, but another snapshot may need none.
#[test]
fn list_is_fetched_even_if_no_chunk_can_be_stored() {
    let all = snapshot(1);
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    assert_eq!(fetch.next_requests(ms(0), false), [SnapshotPart::List(0)]);
    let list = encode_page(&all, 0).unwrap();
    assert!(fetch.receive(SnapshotPart::List(0), &list, ms(1)));
    assert_eq!(fetch.next_requests(ms(1), false), []);
    assert_eq!(fetch.next_requests(ms(1), true), [SnapshotPart::Chunk(chunk(0).0)]);
}

/// The long retry interval of the outage soon shrinks again.
#[test]
fn download_resumes_soon_after_an_outage() {
    let all = snapshot(WINDOW);
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    fetch.next_requests(ms(0), true);
    let list = encode_page(&all, 0).unwrap();
    assert!(fetch.receive(SnapshotPart::List(0), &list, ms(10)));
    let lost =
        (0..30_000).step_by(50).map(|at| fetch.next_requests(ms(at), true).len()).sum::<usize>();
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
    let mut fetch = Follower::new(&all, DiskKind::Memory);
    fetch.next_requests(ms(0), true);
    let mut other = all.clone();
    other.meta.last_included.index = Index(8);
    for bytes in [Bytes::new(), Bytes::from_static(b"\xff\xff"), encode_page(&other, 0).unwrap()] {
        assert!(!fetch.receive(SnapshotPart::List(0), &bytes, ms(1)));
    }
    let list = encode_page(&all, 0).unwrap();
    assert!(fetch.receive(SnapshotPart::List(0), &list, ms(1)));
    let wants = fetch.next_requests(ms(1), true);
    let (id, bytes) = chunk(0);
    assert!(wants.contains(&SnapshotPart::Chunk(id)));
    let harmed = Bytes::from_static(b"chunk 1");
    assert!(!fetch.receive(SnapshotPart::Chunk(id), &harmed, ms(2)));
    assert!(fetch.receive(SnapshotPart::Chunk(id), &bytes, ms(2)));
    assert_eq!(fetch.complete(), None);
}
