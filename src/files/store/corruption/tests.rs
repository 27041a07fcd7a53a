use std::fs;

use super::*;
use crate::internal::prelude::*;
use crate::internal::{
    TokenId, queries_before_append, repair_tail, tails_of_block, timed, with_stand_in,
};
use crate::protocol::command::Command;
use crate::protocol::query::Query;
use crate::testing::{Harness, MemoryChunkStore, append, content, create_from, pattern, uuid};
use crate::{FeatureLevel, IdempotencyKey, PartLabel, Request};

const PIECE_BYTES: usize = 100_000;

/// A store whose contents are in a chunk store.
struct Disk {
    harness: Harness,
    chunks: MemoryChunkStore,
}

impl Disk {
    fn new() -> Self {
        let mut harness = Harness::new();
        harness.store = harness.store.with_level(FeatureLevel::BUCKET_SETTINGS);
        let chunks = MemoryChunkStore::default();
        harness.store.set_chunk_store(Box::new(chunks.clone()));
        Self { harness, chunks }
    }

    /// Uploads a file of three pieces, which is large enough to be deduplicated.
    fn upload(&mut self, number: u128, name: &str) {
        for (place, piece) in (0..).zip(pieces()) {
            self.harness.stage(number, place * PIECE_BYTES as u64, &piece).unwrap();
        }
        self.harness.run(create_from(number, name, 3 * PIECE_BYTES as u64, number), b"").unwrap();
    }

    fn take_snapshot(&mut self) {
        self.chunks.take_snapshot(&mut self.harness.store);
    }

    /// Removes the chunk that has these bytes, and returns it. The store does not know yet.
    fn remove_chunk(&self, sample: &[u8]) -> (ContentHash, Bytes) {
        let mut chunks = self.chunks.chunks.borrow_mut();
        let has_sample = |chunk: &Bytes| chunk.windows(sample.len()).any(|it| it == sample);
        let id = *chunks.iter().find(|(_, chunk)| has_sample(chunk)).unwrap().0;
        (id, chunks.remove(&id).unwrap())
    }

    fn corrupted_files(&self) -> Vec<(String, u64)> {
        let mut found = Vec::new();
        let mut following = Some(String::new());
        while let Some(from) = following {
            let Ok(Answer::Corrupted { files, next }) =
                self.harness.query(&Query::Corrupted { from })
            else {
                panic!("no list of corrupted files")
            };
            found.extend(files.iter().map(|file| (file.name.to_string(), file.offset)));
            following = next;
        }
        found
    }

    fn verify(&self, file: &str, range: Range<u64>) -> Reply {
        self.harness.query(&Query::Verify { file: file.to_owned(), range, limit: u64::MAX })
    }
}

fn pieces() -> [Vec<u8>; 3] {
    [1, 2, 3].map(|byte| vec![byte; PIECE_BYTES])
}

fn refusal(name: &str) -> Refusal {
    corrupted(&FileName::new(name).unwrap())
}

#[test]
fn lost_chunk_costs_its_files_until_it_is_back() {
    let mut disk = Disk::new();
    disk.upload(1, "hit");
    let copy = Command::Copy {
        file: "hit".to_owned(),
        uuid: uuid(2),
        name: "its copy".to_owned(),
        replace: false,
        attributes: None,
    };
    disk.harness.run(copy, b"").unwrap();
    disk.harness.create(3, "intact", &pattern(20_000, 0)).unwrap();
    disk.take_snapshot();

    let (id, bytes) = disk.remove_chunk(&pieces()[1]);
    disk.harness.store.mark_chunk_lost(id);
    let offset = PIECE_BYTES as u64;
    assert_eq!(
        disk.corrupted_files(),
        [("hit".to_owned(), offset), ("its copy".to_owned(), offset)]
    );
    assert_eq!(disk.harness.cat("hit"), Err(refusal("hit")));
    assert_eq!(disk.harness.cat("intact").unwrap(), pattern(20_000, 0));
    let first = disk.harness.query(&Query::Read { uuid: uuid(1), offset: 0, limit: offset });
    assert_eq!(content(first).unwrap(), pieces()[0]);

    disk.chunks.chunks.borrow_mut().insert(id, bytes);
    disk.harness.store.mark_chunk_repaired(&id);
    assert_eq!(disk.corrupted_files(), []);
    assert_eq!(disk.harness.cat("its copy").unwrap(), pieces().concat());
}

#[test]
fn verification_reads_the_disk_and_not_the_cache() {
    let mut disk = Disk::new();
    disk.upload(1, "file");
    disk.take_snapshot();
    disk.harness.cat("file").unwrap();
    disk.remove_chunk(&pieces()[2]);

    assert_eq!(disk.verify("file", 0..u64::MAX), Ok(Answer::Verified { next: Some(100_000) }));
    assert_eq!(disk.verify("file", 100_000..200_000), Ok(Answer::Verified { next: None }));
    assert_eq!(disk.verify("file", 200_000..u64::MAX), Err(refusal("file")));
}

#[test]
fn cache_has_the_bytes_of_a_chunk_that_was_read_before_it_was_lost() {
    let mut disk = Disk::new();
    disk.upload(1, "file");
    disk.take_snapshot();
    disk.harness.cat("file").unwrap();

    let (id, bytes) = disk.remove_chunk(&pieces()[1]);
    assert_eq!(disk.harness.store.find_copy_of_chunk(&id), Some(bytes));
}

#[test]
fn duplicate_upload_has_the_bytes_of_a_chunk_that_it_shares() {
    let mut disk = Disk::new();
    disk.upload(1, "old");
    disk.take_snapshot();
    let (id, bytes) = disk.remove_chunk(&pieces()[1]);

    disk.upload(2, "new");
    assert!(disk.harness.store.verify_next_duplicate());
    assert_eq!(disk.harness.store.find_copy_of_chunk(&id), Some(bytes));

    while disk.harness.store.verify_next_duplicate() {}
    assert_eq!(disk.harness.store.find_copy_of_chunk(&id), None);
}

/// Returns a disk with an upload whose three parts have arrived at these seconds. It has lost the
/// second part, which the store does not know yet.
fn without_second_part(arrivals: [i64; 3]) -> (Disk, ContentHash) {
    let mut disk = Disk::new();
    let upload = Multipart::new("file", uuid(1));
    let begin = Command::BeginMultipart { upload: upload.clone(), attributes: Box::default() };
    disk.harness.run(begin, b"").unwrap();
    for ((number, piece), arrival) in (1..).zip(pieces()).zip(arrivals) {
        let label = PartLabel::new(number, "tag");
        let size = PIECE_BYTES as u64;
        let put = Command::PutPart { upload: upload.clone(), label, at: 0, size, staged: None };
        let request = disk.harness.request(put, &piece);
        disk.harness.apply(timed(request, Timestamp::from_seconds(arrival))).unwrap();
    }
    disk.take_snapshot();
    let (id, _) = disk.remove_chunk(&pieces()[1]);
    (disk, id)
}

impl Disk {
    /// Returns whether a completion of these parts at this second is refused because of the second.
    fn refuses_parts(&self, numbers: &[u32], now: i64) -> bool {
        let mut from = 0;
        loop {
            let query = Query::VerifyParts {
                upload: Multipart::new("file", uuid(1)),
                numbers: numbers.to_vec(),
                now: Some(Timestamp::from_seconds(now)),
                from,
            };
            match self.harness.query(&query) {
                Ok(Answer::Verified { next: Some(next) }) => from = next,
                Ok(Answer::Verified { next: None }) => return false,
                Err(Refusal::NoSuchPart { number: 2 }) => return true,
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn parts_are_read_again_only_if_the_upload_has_paused_since() {
    let all = [1, 2, 3];
    assert!(!without_second_part([0, 2, 4]).0.refuses_parts(&all, 6));
    assert!(!without_second_part([0, 60, 61]).0.refuses_parts(&all, 61));
    assert!(without_second_part([0, 1, 60]).0.refuses_parts(&all, 60));
    assert!(without_second_part([0, 1, 2]).0.refuses_parts(&all, 5));
    assert!(!without_second_part([0, 1, 2]).0.refuses_parts(&[1, 3], 5));
}

#[test]
fn recent_part_is_refused_if_it_is_known_to_be_corrupted() {
    let (disk, id) = without_second_part([0; 3]);
    disk.harness.store.mark_chunk_lost(id);
    assert!(disk.refuses_parts(&[1, 2, 3], 0));
}

#[test]
fn recent_parts_are_read_again_after_a_restart() {
    let (mut disk, id) = without_second_part([0; 3]);
    disk.chunks.chunks.borrow_mut().insert(id, pieces()[1].clone().into());
    disk.harness.store = disk.chunks.restored(&disk.harness.store, disk.harness.log.len() as u64);
    disk.remove_chunk(&pieces()[1]);
    assert!(disk.refuses_parts(&[1, 2, 3], 0));
}

/// Returns a disk that has lost the block of a small file, and has taken a snapshot since.
fn without_a_block() -> Disk {
    let mut disk = Disk::new();
    disk.harness.create(1, "small", b"the bytes of a small file").unwrap();
    disk.take_snapshot();
    let (id, _) = disk.remove_chunk(b"the bytes of a small file");
    disk.harness.store.mark_chunk_lost(id);
    disk.harness.create(2, "later", b"intact").unwrap();
    disk.take_snapshot();
    disk
}

#[test]
fn append_to_lost_bytes_has_its_usual_effect() {
    let mut disk = without_a_block();
    disk.harness.append("small", b", and more").unwrap();

    assert_eq!(disk.harness.stat("small").unwrap().size, 35);
    let added = disk.harness.query(&Query::Read { uuid: uuid(1), offset: 25, limit: 10 });
    assert_eq!(content(added).unwrap(), b", and more"[..]);
    assert_eq!(disk.harness.cat("small"), Err(refusal("small")));
}

/// `JANGADA_BLESS=1` writes the golden file if there is none.
#[test]
fn golden_snapshot_with_a_lost_tail_is_restored() {
    let path =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/files/v6-lost-tail.snapshot");
    let mut disk = without_a_block();
    let written = Vec::from_iter(
        disk.chunks.snapshot.borrow().iter().map(|id| disk.chunks.chunks.borrow()[id].to_vec()),
    );
    if std::env::var_os("JANGADA_BLESS").is_some() && !fs::exists(path).unwrap() {
        fs::write(path, postcard::to_stdvec(&written).unwrap()).unwrap();
    }
    let golden: Vec<Vec<u8>> = postcard::from_bytes(&fs::read(path).unwrap()).unwrap();
    assert_eq!(written, golden);

    let before = disk.harness.stat("small").unwrap();
    let state_hash = disk.harness.store.state_hash();
    disk.harness.store = disk.chunks.restored(&disk.harness.store, disk.harness.log.len() as u64);
    assert_eq!(disk.harness.store.state_hash(), state_hash);
    assert_eq!(disk.harness.stat("small").unwrap(), before);
    assert_eq!(disk.harness.cat("small"), Err(refusal("small")));
    assert_eq!(disk.harness.cat("later").unwrap(), b"intact");
}

#[test]
fn tail_from_the_log_repairs_a_file_and_changes_no_replicated_state() {
    let mut disk = Disk::new();
    let end = pattern(500, 7);
    disk.upload(1, "large");
    disk.harness.append("large", &end).unwrap();
    disk.take_snapshot();
    let (block, bytes) = disk.remove_chunk(&end);
    disk.harness.store.mark_chunk_lost(block);
    disk.take_snapshot();
    let before = (disk.harness.store.state_hash(), disk.harness.stat("large"));

    let query = Query::UnreadableTails { blocks: [block].into(), from: String::new() };
    let Ok(Answer::UnreadableTails { tails, next: None }) = disk.harness.query(&query) else {
        panic!("no list of tails")
    };
    assert_eq!(Vec::from_iter(tails_of_block(&bytes)), [(tails[0].checksum, &end[..])]);

    for wrong in [&end[1..], &pattern(500, 8), &[]] {
        disk.harness.apply(repair_tail(uuid(1), wrong)).unwrap();
        assert_eq!(disk.harness.cat("large"), Err(refusal("large")));
    }
    disk.harness.apply(repair_tail(uuid(1), &end)).unwrap();
    assert_eq!(disk.corrupted_files(), []);
    assert_eq!((disk.harness.store.state_hash(), disk.harness.stat("large")), before);

    disk.take_snapshot();
    let whole = [pieces().concat(), end].concat();
    assert_eq!(disk.harness.cat("large").unwrap(), whole);
}

#[test]
fn query_before_an_append_reports_corruption_only_within_the_scope() {
    let mut disk = without_a_block();
    let payload = disk.harness.request(append("/small"), b"more");
    let is_reported = |payload: &Bytes| {
        let [query] = &queries_before_append(payload)[..] else {
            panic!("one file is appended to")
        };
        Answer::decode(&disk.harness.store.query(query)) == Err(refusal("small"))
    };

    assert!(is_reported(&payload));
    assert!(is_reported(&Scope::new("sm").confine_command(&payload)));
    assert!(!is_reported(&Scope::new("other/").confine_command(&payload)));
}

#[test]
fn stand_in_keeps_what_identifies_the_request() {
    let scope = Scope::new("large").with_owner(TokenId::of("token"));
    let key = IdempotencyKey { client: 5, serial: 1, fingerprint: 7 };
    let payload_of = |command, data: &[u8]| {
        let request = Request { session: 3, serial: 9, acknowledged: 8, command };
        scope.confine_command(&request.encode_keyed(key, data))
    };

    let replaced = with_stand_in(&payload_of(append("large"), b"more"), &refusal("large"));
    assert_eq!(replaced, Some(payload_of(refusal("large").stand_in(), b"")));
}
