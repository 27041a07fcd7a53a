//! Tests uploads in parts, from their beginning to their completion or expiry.

use bytes::Bytes;

use super::*;
use crate::protocol::operation::expire_multiparts;
use crate::store::FileStoreExt;
use crate::testing::objects::{at, complete, completion, label, typed, written};
use crate::testing::{Harness, MemoryChunkStore, append, pattern, uuid};
use crate::{
    ChunkStore, Condition, ContentHash, MAX_DATA, MAX_REHASH, MULTIPART_LIFETIME, Query, Selection,
    Span, Test, Timestamp,
};

/// Has every chunk, but none may be read.
struct Sealed;

impl ChunkStore for Sealed {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        panic!("{id} is read")
    }

    fn has_chunk(&self, _: &ContentHash) -> bool {
        true
    }
}

fn on_disk() -> (Harness, MemoryChunkStore) {
    let mut harness = Harness::with_attributes();
    let chunks = MemoryChunkStore::default();
    harness.store.set_chunk_store(Box::new(chunks.clone()));
    (harness, chunks)
}

fn restart(harness: &mut Harness, chunks: &MemoryChunkStore) {
    chunks.take_snapshot(&mut harness.store);
    harness.store = chunks.restored(&harness.store, harness.log.len() as u64);
}

fn copy_part(upload: &Multipart, number: u32, range: Option<Range<u64>>) -> Command {
    Command::CopyPart { upload: upload.clone(), label: label(number), file: "source".into(), range }
}

#[test]
fn parts_at_their_offsets_are_joined_without_reading_them() {
    const PART: usize = 51 << 10;
    let (mut harness, chunks) = on_disk();
    let content = pattern(4 * PART + 777, 0);
    let upload = harness.begin("big");
    harness.part(&upload, 2, 0, b"sent again later").unwrap();
    for number in [5, 2, 1, 4, 3] {
        let start = (number as usize - 1) * PART;
        let part = &content[start..content.len().min(start + PART)];
        harness.session = harness.open();
        harness.part(&upload, number, start as u64, part).unwrap();
        restart(&mut harness, &chunks);
    }
    harness.part(&upload, 9, 0, b"not chosen").unwrap();
    harness.store.set_chunk_store(Box::new(Sealed));
    let file = written(harness.run_timed(complete(&upload, 1..=5), b"")).file;
    assert_eq!((file.uuid, file.hash), (upload.id, blake3::hash(&content).into()));
    assert_eq!(harness.store.size(), (1, content.len() as u64));
    harness.store.set_chunk_store(Box::new(chunks.clone()));
    restart(&mut harness, &chunks);
    assert_eq!(harness.cat("big").unwrap(), content);

    let second = harness.get("big", Span::Part(2), u64::MAX).unwrap();
    assert_eq!((second.file.parts, &second.bytes[..]), (5, &content[PART..2 * PART]));
    assert_eq!(second.file.attributes, at(file.index as i64, typed("video/mp4")));
    let Ok(Answer::Layout(layout)) = harness.query(&Query::Layout { uuid: file.uuid }) else {
        panic!("no layout")
    };
    assert_eq!(layout[4], JoinedPart { size: 777, checksum: label(5).checksum });
}

#[test]
fn a_staged_part_that_a_restart_has_interrupted_is_hashed_for_its_offset() {
    let (mut harness, chunks) = on_disk();
    let content = pattern(60 << 10, 0);
    let upload = harness.begin("big");
    let at = 20 << 10;
    harness.part(&upload, 1, 0, &content[..at as usize]).unwrap();
    for (offset, chunk) in [0, at].into_iter().zip(content.chunks(at as usize).skip(1)) {
        harness.run_timed(Command::StagePart { upload: uuid(77), offset, at }, chunk).unwrap();
        restart(&mut harness, &chunks);
    }
    let label = label(2);
    let staged = Some(uuid(77));
    let put = Command::PutPart { upload: upload.clone(), label, at, size: 2 * at, staged };
    harness.run_timed(put, b"").unwrap();
    harness.store.set_chunk_store(Box::new(Sealed));
    let file = written(harness.run_timed(complete(&upload, 1..=2), b"")).file;
    assert_eq!(file.hash, blake3::hash(&content).into());
}

#[test]
fn misplaced_parts_are_hashed_in_steps_unless_they_are_too_large() {
    let (mut harness, chunks) = on_disk();
    let source = pattern(MAX_DATA, 0);
    harness.put("source", &source, Attributes::default()).unwrap();
    let most = (MAX_REHASH / MAX_DATA as u64) as u32;
    let mut join = |name, parts| {
        let upload = harness.begin(name);
        for number in 1..=parts {
            harness.run_timed(copy_part(&upload, number, None), b"").unwrap();
        }
        let payload = harness.timed_request(complete(&upload, 1..=parts), b"");
        let index = harness.log.len() as u64 + 1;
        let hash = harness.store.state_hash();
        let steps = (0..).take_while(|_| harness.store.prepare(index, &payload)).count();
        assert_eq!(harness.store.state_hash(), hash, "preparing has no effect");
        (written(harness.apply(payload)).file.hash, steps)
    };
    let (hash, steps) = join("few", 3);
    assert!(hash == blake3::hash(&source.repeat(3)).into() && steps > 3, "{steps}");
    assert_eq!(join("many", most + 1).0, ContentHash::UNKNOWN);

    restart(&mut harness, &chunks);
    harness.run_timed(append("many"), b"more").unwrap();
    restart(&mut harness, &chunks);
    let end = harness.get("many", Span::Last(5), 5).unwrap();
    assert_eq!(end.bytes, [&source[MAX_DATA - 1..], b"more"].concat());
    assert_eq!((end.file.info.hash, end.file.parts), (ContentHash::UNKNOWN, 0));
}

#[test]
fn completing_twice_succeeds_twice_whatever_the_conditions() {
    let mut harness = Harness::with_attributes();
    let upload = harness.begin("a");
    harness.part(&upload, 1, 0, b"x").unwrap();
    let finish = |etag: &str| {
        let completion = Completion { etag: Some(etag.to_owned()), ..completion([1]) };
        let command = Command::CompleteMultipart { upload: upload.clone(), completion };
        command.when(vec![Condition::on("a", Test::Absent)])
    };
    harness.put("a", b"other", Attributes::default()).unwrap();
    let taken = Err(Refusal::ConditionFailed { file: "a".into() });
    assert_eq!(harness.run_timed(finish("e-1"), b""), taken);
    harness.delete("a").unwrap();
    let first = written(harness.run_timed(finish("e-1"), b""));
    harness.restart_from_snapshot();
    assert_eq!(written(harness.run_timed(finish("e-1"), b"")), first);
    assert_eq!(harness.run_timed(finish("f-1"), b""), taken);
    harness.delete("a").unwrap();
    let gone = Err(Refusal::NoSuchMultipart { id: upload.id });
    assert_eq!(harness.run_timed(finish("e-1"), b""), gone);
}

#[test]
fn a_refused_command_leaves_the_upload_as_it_is() {
    let mut harness = Harness::with_attributes();
    harness.put("source", b"0123456789", Attributes::default()).unwrap();
    let upload = harness.begin("a");
    harness.run_timed(copy_part(&upload, 1, Some(2..5)), b"").unwrap();
    harness.part(&upload, 2, 0, b"x").unwrap();
    let finish = |completion| Command::CompleteMultipart { upload: upload.clone(), completion };
    let other_name = Multipart::new("b", upload.id);
    let begin = Command::BeginMultipart { upload: other_name.clone(), attributes: Box::default() };
    for (command, refusal) in [
        (complete(&upload, []), Refusal::PartsOutOfOrder),
        (complete(&upload, [2, 1]), Refusal::PartsOutOfOrder),
        (complete(&upload, [1, 1]), Refusal::PartsOutOfOrder),
        (complete(&upload, [1, 3]), Refusal::NoSuchPart { number: 3 }),
        (finish(Completion::new(vec![(1, "old".into())])), Refusal::NoSuchPart { number: 1 }),
        (
            finish(Completion { min_part_bytes: 4, ..completion([1, 2]) }),
            Refusal::PartTooSmall { number: 1, size: 3, least: 4 },
        ),
        (complete(&other_name, [1]), Refusal::NoSuchMultipart { id: upload.id }),
        (
            Command::AbortMultipart { upload: other_name },
            Refusal::NoSuchMultipart { id: upload.id },
        ),
        (begin, Refusal::UuidExists { uuid: upload.id, name: extended_name("a").unwrap() }),
        (copy_part(&upload, 1, Some(2..11)), Refusal::BadRange { size: 10 }),
        (copy_part(&upload, 1, Some(Range { start: 3, end: 2 })), Refusal::BadRange { size: 10 }),
    ] {
        assert_eq!(harness.run_timed(command, b""), Err(refusal));
    }
    for number in [0, MAX_PARTS as u32 + 1] {
        assert!(matches!(harness.part(&upload, number, 0, b""), Err(Refusal::BadValue { .. })));
    }
    harness.run_timed(finish(Completion { min_part_bytes: 3, ..completion([1, 2]) }), b"").unwrap();
    assert_eq!(harness.cat("a").unwrap(), b"234x");
}

#[test]
fn parts_count_towards_the_limits_until_they_are_dropped() {
    let mut harness = Harness::with_attributes();
    let limits = Command::SetCapacity { file_bytes: Some(6), store_bytes: Some(9), files: None };
    harness.run_timed(limits, b"").unwrap();
    let [one, other] = ["a", "b"].map(|name| harness.begin(name));
    for _ in 0..2 {
        harness.part(&one, 1, 0, b"12345").unwrap();
    }
    let too_large = Refusal::FileTooLarge { file: "a".into(), size: 7, limit: 6 };
    assert_eq!(harness.part(&one, 2, 0, b"67"), Err(too_large));
    assert_eq!(
        harness.part(&other, 1, 0, b"12345"),
        Err(Refusal::StoreFull { bytes: 5, limit: 9 })
    );
    harness.run_timed(Command::AbortMultipart { upload: one }, b"").unwrap();
    harness.part(&other, 1, 0, b"12345").unwrap();
}

/// The answers, the snapshots and the entry that completes it are as large as they can be.
#[test]
fn an_upload_can_have_the_most_parts() {
    let mut harness = Harness::with_attributes();
    let numbers = 1..=MAX_PARTS as u32;
    let upload = harness.begin("a");
    let etag = "e".repeat(MAX_ETAG);
    for number in numbers.clone() {
        let label =
            PartLabel { number, etag: etag.clone(), checksum: Some("c".repeat(MAX_CHECKSUM)) };
        let put = Command::PutPart { upload: upload.clone(), label, at: 0, size: 1, staged: None };
        harness.run_timed(put, b"x").unwrap();
    }
    harness.restart_from_snapshot();
    let page = harness.store.files.multiparts.list_parts(&upload, 9997, 2).unwrap();
    assert_eq!((page.parts[1].label.number, page.more, page.upload.bytes), (9999, true, 10_000));
    let completion = Completion::new(numbers.map(|number| (number, etag.clone())).collect());
    harness.run_timed(Command::CompleteMultipart { upload, completion }, b"").unwrap();
    harness.run_timed(crate::testing::rename("a", "source"), b"").unwrap();
    harness.restart_from_snapshot();
    assert_eq!(harness.get("source", Span::Part(10_000), 9).unwrap().span, 9999..10_000);

    // Copies of copies of it would fill the memory with pieces of one byte.
    let again = copy_part(&harness.begin("b"), 1, None);
    assert!(matches!(harness.run_timed(again, b""), Err(Refusal::TooMany { .. })));
}

#[test]
fn uploads_of_one_name_are_listed_by_id() {
    let mut harness = Harness::with_attributes();
    let uploads = ["a", "b", "b", "c"].map(|name| harness.begin(name));
    let selection = Selection { after: Some("b".into()), ..Selection::new("") };
    let listed = |after_id| {
        harness
            .store
            .files
            .multiparts
            .list(crate::internal::Scope::ALL, &selection, after_id)
            .uploads
    };
    let listed = |after_id| Vec::from_iter(listed(after_id).into_iter().map(|it| it.upload));
    assert_eq!(listed(Some(uploads[1].id)), uploads[2..]);
    assert_eq!(listed(None), uploads[3..]);
}

#[test]
fn an_upload_expires_a_week_after_its_last_part() {
    let mut harness = Harness::with_attributes();
    let [_, busy] = ["idle", "busy"].map(|name| harness.begin(name));
    harness.part(&busy, 1, 0, b"x").unwrap();
    // Its leader did not know yet that entries have times.
    let upload = Multipart::new("without a time", uuid(99));
    harness.run(Command::BeginMultipart { upload, attributes: Box::default() }, b"").unwrap();
    let week = MULTIPART_LIFETIME.as_secs() as i64;
    for (now, expired) in [(week + 1, 0), (week + 3, 1), (week + 4, 1), (2 * week + 1, 1)] {
        let now = Timestamp::from_seconds(now);
        harness.restart_from_snapshot();
        assert!(harness.store.has_multiparts() && harness.store.has_abandoned_multiparts(now));
        assert_eq!(harness.apply(expire_multiparts(now)), Ok(Answer::Expired { files: expired }));
        assert!(!harness.store.has_abandoned_multiparts(now));
    }
    assert!(!harness.store.has_multiparts());
    assert_eq!((harness.store.size(), harness.store.files.multiparts.checksum()), ((0, 0), 0));
}
