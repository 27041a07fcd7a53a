//! Tests the commands that put, copy and move files, and set their attributes.

use crate::protocol::operation::raise_level;
use crate::testing::objects::{at, copy, move_to, put, rich, set_attributes, typed, written};
use crate::testing::{Harness, MemoryChunkStore, append, create, delete, pattern, rename, uuid};
use crate::{
    Answer, Attributes, Capacity, Command, FeatureLevel, FileName, HistoryLimits, Limits,
    MAX_HEADERS, MAX_METADATA, Query, Refusal, Span,
};

fn plain() -> Attributes {
    Attributes::default()
}

#[test]
fn every_command_has_the_time_of_its_entry_unless_it_gives_one() {
    let mut harness = Harness::with_attributes();
    harness.run_timed(create(1, "old", 0), b"").unwrap();
    assert_eq!(harness.details("old").attributes, at(2, plain()));
    harness.run_timed(append("old"), b"x").unwrap();
    harness.run_timed(rename("old", "new"), b"").unwrap();
    assert_eq!(harness.details("new").attributes, at(3, plain()));
    assert_eq!(written(harness.put("a", b"", plain())).modified, at(5, plain()).modified);
    harness.put("a", b"", at(-7, rich("e"))).unwrap();
    assert_eq!(harness.details("a").attributes, at(-7, rich("e")));
}

#[test]
fn a_file_of_an_earlier_level_has_no_time_until_it_changes() {
    let mut harness = Harness::with_locks();
    harness.create(1, "a", b"x").unwrap();
    harness.apply(raise_level(FeatureLevel::ATTRIBUTES)).unwrap();
    harness.restart_from_snapshot();
    assert_eq!(harness.details("a").attributes, plain());
    assert_eq!(harness.details("a").etag(), format!("{:032}-1", 1));
    harness.run_timed(append("a"), b"y").unwrap();
    assert_eq!(harness.details("a").attributes, at(4, plain()));
}

#[test]
fn an_append_drops_what_described_the_content() {
    let mut harness = Harness::with_attributes();
    assert_eq!(written(harness.put("a", b"x", rich("md5"))).etag, "md5");
    harness.run_timed(append("a"), b"y").unwrap();
    let file = harness.details("a");
    assert_eq!(file.attributes, at(3, Attributes { etag: None, checksum: None, ..rich("") }));
    assert_eq!(file.etag(), format!("{:032}-2", 2));
}

#[test]
fn attributes_are_bounded_and_could_be_headers() {
    let metadata = |name: &str, value: &str| Attributes {
        metadata: [(name.to_owned(), value.to_owned())].into(),
        ..plain()
    };
    let mut harness = Harness::with_attributes();
    let most = typed(&"t".repeat(MAX_HEADERS)).content_type;
    let largest = Attributes { content_type: most, ..metadata("k", &"v".repeat(MAX_METADATA - 1)) };
    harness.put("a", b"", largest.clone()).unwrap();
    let bytes = MAX_METADATA as u64 + 1;
    let limit = MAX_METADATA as u64;
    let refused = harness.put("a", b"", metadata("k", &"v".repeat(MAX_METADATA)));
    assert_eq!(refused, Err(Refusal::MetadataTooLarge { bytes, limit }));
    for bad in [
        typed(&"t".repeat(MAX_HEADERS + 1)),
        typed("text/html\r\nset-cookie: a"),
        metadata("k", "\n"),
        metadata("Key", ""),
        metadata("a:b", ""),
        metadata("", ""),
        Attributes { mode: Some(0o10_000), ..plain() },
    ] {
        for command in [
            put(9, "a", 0, bad.clone()),
            copy("a", 9, "a", Some(bad.clone())),
            set_attributes("a", bad),
        ] {
            let refused = harness.run_timed(command, b"");
            assert!(matches!(refused, Err(Refusal::BadValue { .. })), "{refused:?}");
        }
    }
    assert_eq!(harness.details("a").attributes, at(2, largest));
}

#[test]
fn only_new_commands_take_extended_names() {
    let mut harness = Harness::with_attributes();
    let longest = format!("{}/{}", "b".repeat(63), "k".repeat(1024));
    assert_eq!(longest.len(), FileName::MAX_EXTENDED_BYTES);
    for name in ["b/dir/", &longest] {
        assert!(matches!(harness.create(1, name, b""), Err(Refusal::BadName { .. })));
        harness.put(name, b"", plain()).unwrap();
        harness.restart_from_snapshot();
        assert_eq!(harness.details(name).info.name.as_str(), name);
    }
    for name in
        ["/", "b//", "b//k", "b/./", "b/../k", &format!("{longest}k"), &format!("b{longest}")]
    {
        assert!(matches!(harness.put(name, b"", plain()), Err(Refusal::BadName { .. })), "{name}");
    }
    harness.put("b/", b"", plain()).unwrap();
    harness.run_timed(Command::RenameFolder { folder: "b".into(), name: "c".into() }, b"").unwrap();
    assert!(harness.stat("c/").is_ok() && harness.stat("c/dir/").is_ok());
}

#[test]
fn a_copy_shares_the_chunks_and_outlives_its_original() {
    let mut harness = Harness::with_attributes();
    let chunks = MemoryChunkStore::default();
    harness.store.set_chunk_store(Box::new(chunks.clone()));
    let content = [pattern(100_000, 1), b"tail".to_vec()];
    harness.put("a", &content[0], plain()).unwrap();
    harness.run_timed(append("a"), &content[1]).unwrap();
    harness.run_timed(set_attributes("a", rich("md5")), b"").unwrap();
    chunks.take_snapshot(&mut harness.store);
    harness.run_timed(copy("a", 10, "b", None), b"").unwrap();
    harness.run_timed(copy("a", 11, "a", Some(typed("new"))), b"").unwrap();
    assert_eq!(harness.details("b").attributes, at(5, rich("md5")));
    let Attributes { etag, checksum, .. } = rich("md5");
    assert_eq!(
        harness.details("a").attributes,
        at(6, Attributes { etag, checksum, ..typed("new") })
    );
    chunks.take_snapshot(&mut harness.store);
    assert!(chunks.chunks.borrow().values().map(bytes::Bytes::len).sum::<usize>() < 110_000);
    harness.delete("a").unwrap();
    for _ in 0..2 {
        chunks.take_snapshot(&mut harness.store);
    }
    assert_eq!(harness.cat("b").unwrap(), content.concat());
    assert_eq!(harness.details("b").info.hash, blake3::hash(&content.concat()).into());
}

#[test]
fn a_move_replaces_its_target_only_if_it_may() {
    let mut harness = Harness::with_attributes();
    harness.put("a", b"one", rich("e")).unwrap();
    harness.put("b", b"two", plain()).unwrap();
    let careful = Command::Move { file: "a".into(), name: "b".into(), replace: false };
    assert!(matches!(harness.run_timed(careful, b""), Err(Refusal::NameExists { .. })));
    harness.run_timed(move_to("a", "a"), b"").unwrap();
    harness.run_timed(move_to("a", "b"), b"").unwrap();
    assert_eq!(harness.details("b").attributes, at(2, rich("e")));
    assert_eq!((harness.cat("b").unwrap(), harness.store.size()), (b"one".to_vec(), (1, 3)));
}

/// Otherwise, changing the attributes of one file again and again would fill the memory.
#[test]
fn replaced_attributes_count_towards_the_history() {
    let mut harness = Harness::with_attributes();
    let limits = HistoryLimits { tail_bytes: 1500, ..HistoryLimits::default() };
    harness.store = harness.store.with_history(limits);
    let long = |letter: &str| typed(&letter.repeat(1000));
    harness.put("a", b"", long("a")).unwrap();
    for letter in ["b", "c"] {
        harness.run_timed(set_attributes("a", long(letter)), b"").unwrap();
    }
    let then = |index| match harness.query(&Query::AttributesAt { file: "a".into(), index })? {
        Answer::VersionAttributes { attributes, .. } => Ok(*attributes),
        other => panic!("{other:?}"),
    };
    assert_eq!([then(2), then(3)], [Err(Refusal::HistoryGone { first: 3 }), Ok(at(3, long("b")))]);
}

#[test]
fn the_state_hash_covers_every_attribute() {
    let mut hashes = [
        plain(),
        at(9, plain()),
        typed("a"),
        typed("b"),
        Attributes { mode: Some(0), ..plain() },
        rich("a"),
        rich("b"),
    ]
    .map(|attributes| {
        let mut harness = Harness::with_attributes();
        harness.put("a", b"", attributes).unwrap();
        harness.store.files.catalogue.checksum()
    });
    hashes.sort_unstable();
    assert!(hashes.is_sorted_by(|one, next| one < next));
}

#[test]
fn a_read_that_has_begun_with_the_attributes_can_finish() {
    let mut harness = Harness::with_attributes();
    harness.put("a", b"0123456789", plain()).unwrap();
    let read = |span, limit| harness.get("a", span, limit).map(|it| (it.span, it.bytes));
    assert_eq!(read(Span::From(u64::MAX), 5), Ok((10..10, "".into())));
    assert_eq!(read(Span::Last(3), u64::MAX), Ok((7..10, "789".into())));
    assert_eq!(read(Span::Part(1), 99), Ok((0..10, "0123456789".into())));
    assert_eq!(read(Span::Part(2), 99), Err(Refusal::NoSuchPart { number: 2 }));
    assert_eq!(read(Span::Last(99), 2), Ok((0..10, "01".into())));
    harness.run_timed(delete("a"), b"").unwrap();
    harness.store.prune_removed(3);
    assert!(harness.query(&Query::Read { uuid: uuid(2), offset: 2, limit: 8 }).is_ok());
}

#[test]
fn limits_rise_with_the_level_unless_a_program_has_chosen_them() {
    let mut harness = Harness::with(Limits { files: 7, ..Limits::default() });
    assert_eq!(harness.store.usage().capacity.file_bytes, 1 << 30);
    let first = harness.store.freeze();
    harness.put("a", b"", plain()).unwrap();
    assert_eq!(harness.store.usage().capacity, Capacity { files: 7, ..Capacity::default() });

    let mut frozen = first;
    let mut restore = harness.store.restore();
    while let Some((id, chunk)) = frozen.next_chunk() {
        restore.feed(id, &chunk.unwrap()).unwrap();
    }
    assert_eq!(restore.finish(1).unwrap().usage().capacity.file_bytes, 1 << 30);
}

#[test]
fn changed_limits_hold_after_a_restart_and_are_named() {
    let mut harness = Harness::with_attributes();
    harness.put("a", b"1234", plain()).unwrap();
    let set =
        |file_bytes, store_bytes, files| Command::SetCapacity { file_bytes, store_bytes, files };
    for bad in [0, u64::MAX] {
        let refused = harness.run_timed(set(Some(1), Some(bad), None), b"");
        assert!(matches!(refused, Err(Refusal::BadValue { .. })));
    }
    harness.run_timed(set(Some(5), Some(7), None), b"").unwrap();
    harness.run_timed(set(None, None, Some(2)), b"").unwrap();
    harness.restart_from_snapshot();
    let too_large = Refusal::FileTooLarge { file: "b".into(), size: 6, limit: 5 };
    assert_eq!(harness.put("b", b"123456", plain()), Err(too_large));
    let full = Refusal::StoreFull { bytes: 4, limit: 7 };
    assert_eq!(harness.run_timed(copy("a", 99, "b", None), b""), Err(full));
    harness.put("b", b"", plain()).unwrap();
    assert_eq!(harness.put("c", b"", plain()), Err(Refusal::TooManyFiles { limit: 2 }));
}
