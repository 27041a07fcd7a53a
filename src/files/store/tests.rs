//! Tests the store through the interface that a server uses: encoded entries and queries.

use std::rc::Rc;

use super::*;
use crate::testing::{Harness, MemoryChunkStore, append, create_from, delete, rename, uuid};
use crate::{FileName, MAX_BATCH, MAX_DATA, MAX_READ, Query, close_session};

#[test]
fn describe_marks_retries() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"x").unwrap();
    let append = harness.request(append("a"), b"y");
    assert_eq!(harness.store.describe(&append), "append a +1 B");
    harness.apply(append.clone()).unwrap();
    assert_eq!(harness.store.describe(&append), "append a +1 B, already answered");
}

#[test]
fn session_id_is_its_log_index() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"").unwrap();
    assert_eq!((harness.open(), harness.store.sessions.len()), (3, 2));
}

#[test]
fn rejects_requests_of_unknown_sessions() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"x").unwrap();
    let command = append("a");
    let request = Request { session: 99, serial: 1, acknowledged: 0, command };
    let expired = Err(Refusal::SessionExpired { session: 99 });
    assert_eq!(harness.apply(request.encode(b"y")), expired);
    assert_eq!(harness.apply(close_session(99)), expired);
    assert_eq!(harness.cat("a").unwrap(), b"x");
}

#[test]
fn closing_or_expiring_a_session_drops_its_uploads() {
    let mut harness = Harness::with(Limits { sessions: 2, ..Limits::default() });
    harness.stage(9, 0, b"abc").unwrap();
    assert_eq!(harness.store.files.uploads.bytes(), 3);
    harness.apply(close_session(harness.session)).unwrap();
    assert_eq!(harness.store.files.uploads.bytes(), 0);

    harness.session = harness.open();
    harness.stage(9, 0, b"abc").unwrap();
    harness.open();
    harness.open();
    assert_eq!(harness.store.files.uploads.bytes(), 0);
    assert_eq!(harness.store.sessions.len(), 2);
}

/// A request names a file by 4 digits, whereas each answer in its batch has a name of a
/// kilobyte.
#[test]
fn stored_answers_are_bounded_in_bytes() {
    let run = |restarts: bool| {
        let mut harness = Harness::with(Limits { answer_bytes: 1 << 20, ..Limits::default() });
        harness.create(0xabcd << 112, &"x".repeat(FileName::MAX_BYTES), b"").unwrap();
        for upload in 0..40 {
            harness.session = harness.open();
            harness.stage(upload, 0, b"abc").unwrap();
            let parts = vec![(append("abcd"), &b"x"[..]); MAX_BATCH];
            let (command, data) = Command::batch(parts);
            let payload = harness.request(command, &data);
            assert!(payload.len() < 1000);
            harness.apply(payload).unwrap();
            if restarts {
                harness.restart_from_snapshot();
            }
        }
        let sessions = harness.store.sessions.len();
        assert_eq!(harness.store.files.uploads.len(), sessions - 1, "the first has none");
        (sessions, harness.store.state_hash())
    };
    let (sessions, hash) = run(false);
    assert_eq!(sessions, 1 + 15, "each of 15 has 66 KiB, and the first next to nothing");
    assert_eq!(run(true), (sessions, hash));
}

#[test]
fn an_upload_belongs_to_its_session() {
    let mut harness = Harness::new();
    harness.stage(9, 0, b"abc").unwrap();
    harness.session = harness.open();
    let none = Err(Refusal::NoSuchUpload { upload: uuid(9) });
    assert_eq!(harness.run(create_from(1, "a", 3, 9), b""), none);
    assert_eq!(harness.run(Command::Discard { upload: uuid(9) }, b""), none);
}

/// Done in a single step, this would block all servers, heartbeats included.
#[test]
fn prepare_rehashes_large_uploads_incrementally() {
    let size = 5 * MAX_DATA as u64;
    let staged = Command::AppendStaged { file: "a".into(), upload: uuid(9), size };
    let (batch, data) = Command::batch([(append("a"), &b", too"[..]), (staged.clone(), b"")]);
    let create = create_from(2, "b", size, 9);
    for (command, data, file, before) in [
        (staged, Bytes::new(), "a", "before and after"),
        (batch, data, "a", "before and after, too"),
        (create, Bytes::new(), "b", ""),
    ] {
        let mut harness = Harness::new();
        let chunk_store = MemoryChunkStore::default();
        harness.store.set_chunk_store(Box::new(chunk_store.clone()));
        harness.create(1, "a", b"before").unwrap();
        let chunks = [1, 2, 3, 4, 5].map(|byte| vec![byte; MAX_DATA]);
        for (place, chunk) in (0..).zip(&chunks) {
            let offset = place * MAX_DATA as u64;
            let onto = Some(uuid(1));
            harness.run(Command::Stage { upload: uuid(9), offset, onto }, chunk).unwrap();
        }
        harness.append("a", b" and after").unwrap();
        chunk_store.take_snapshot(&mut harness.store);
        let none = (delete("none"), &b""[..]);
        let (refused, all_data) = Command::batch([(command.clone(), &data[..]), none]);
        let refused = harness.request(refused, &all_data);
        let accepted = harness.request(command, &data);
        let index = harness.log.len() as u64 + 1;
        assert!(!harness.store.prepare(index, &refused), "it could be sent again and again");
        let steps = (0..100).take_while(|_| harness.store.prepare(index, &accepted)).count();
        assert_eq!(steps, 5);
        // From now on, nothing is read any more.
        chunk_store.chunks.borrow_mut().clear();
        harness.apply(accepted).unwrap();
        let plain = [before.as_bytes(), &chunks.concat()].concat();
        assert_eq!(harness.stat(file).unwrap().hash, blake3::hash(&plain).into());
    }
}

/// A chunk of a few bytes may be all that 256 MiB waited for.
#[test]
fn chunks_after_a_gap_are_hashed_incrementally() {
    let mut harness = Harness::new();
    for place in (0..5).rev() {
        harness.stage(9, place * 20_000, &[7; 20_000]).unwrap();
    }
    let payload = harness.request(create_from(1, "a", 100_000, 9), b"");
    let index = harness.log.len() as u64 + 1;
    let steps = (0..100).take_while(|_| harness.store.prepare(index, &payload)).count();
    assert_eq!(steps, 3);
    harness.apply(payload).unwrap();
    assert_eq!(harness.stat("a").unwrap().hash, blake3::hash(&[7; 100_000]).into());
}

/// Each upload is hashed as following what the commands before it leave.
#[test]
fn prepare_hashes_each_upload_of_a_batch_once() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"before").unwrap();
    for (upload, offset) in [(8, 0), (8, 20_000), (9, 0), (9, 20_000), (9, 40_000)] {
        harness.stage(upload, offset, &[upload as u8; 20_000]).unwrap();
    }
    let staged = |upload, size| {
        (Command::AppendStaged { file: "a".into(), upload: uuid(upload), size }, &b""[..])
    };
    let (command, data) = Command::batch([staged(9, 60_000), staged(8, 40_000)]);
    let payload = harness.request(command, &data);
    let index = harness.log.len() as u64 + 1;
    let steps = (0..100).take_while(|_| harness.store.prepare(index, &payload)).count();
    assert_eq!(steps, 5);
    harness.apply(payload).unwrap();
    let plain = [&b"before"[..], &[9; 60_000], &[8; 40_000]].concat();
    assert_eq!(harness.stat("a").unwrap().hash, blake3::hash(&plain).into());
}

#[test]
fn files_are_listed_page_by_page() {
    let mut harness = Harness::new();
    for (number, name) in [(1, "c"), (2, "a"), (3, "b")] {
        harness.create(number, name, b"").unwrap();
    }
    let page = |after: Option<&str>, limit| {
        let after = after.map(str::to_owned);
        match harness.query(&Query::List { after, limit }) {
            Ok(Answer::List { files, more }) => {
                let names: Vec<_> = files.iter().map(|file| file.name.to_string()).collect();
                (names.join(" "), more)
            }
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(page(None, 2), ("a b".to_owned(), true));
    assert_eq!(page(Some("b"), 2), ("c".to_owned(), false));
    assert_eq!(page(Some("aa"), 2), ("b c".to_owned(), false));
    assert_eq!(page(None, u64::MAX), ("a b c".to_owned(), false));
    assert_eq!(page(None, 0), (String::new(), true));
}

#[test]
fn read_returns_at_most_max_read_bytes() {
    let mut harness = Harness::new();
    harness.create(1, "a", &vec![0; MAX_READ]).unwrap();
    harness.append("a", b"end").unwrap();
    let read = |offset, limit| match harness.query(&Query::Read { uuid: uuid(1), offset, limit }) {
        Ok(Answer::Content { bytes, size, .. }) => (bytes.len(), size),
        other => panic!("{other:?}"),
    };
    let size = MAX_READ as u64 + 3;
    assert_eq!(read(0, u64::MAX), (MAX_READ, size));
    assert_eq!(read(MAX_READ as u64, 2), (2, size));
    assert_eq!(read(size, 2), (0, size));
}

/// A copy would need a list of pieces of its own, which has thousands of them if the file is
/// large.
#[test]
fn reading_a_file_causes_no_copy_on_write() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"some text").unwrap();
    harness.query(&Query::Read { uuid: uuid(1), offset: 0, limit: 4 }).unwrap();
    let file = harness.store.files.catalogue.files().get(uuid(1)).unwrap();
    assert_eq!(Rc::strong_count(file), 1);
}

/// Stores that differ in anything have different state hashes.
#[test]
fn the_state_hash_covers_files_sessions_answers_and_uploads() {
    let stage = |upload, offset, onto: Option<u128>| Command::Stage {
        upload: uuid(upload),
        offset,
        onto: onto.map(uuid),
    };
    let histories: &[&[(Command, &[u8])]] = &[
        &[],
        &[(append("a"), b"x")],
        &[(append("a"), b"y")],
        &[(append("a"), b""), (append("a"), b"x")],
        &[(rename("a", "b"), b"")],
        &[(append("none"), b"")],
        &[(delete("a"), b"")],
        &[(stage(8, 0, None), b"x")],
        &[(stage(9, 0, None), b"x")],
        &[(stage(9, 0, Some(1)), b"x")],
        &[(stage(9, 1, None), b"x")],
        &[(stage(9, 2, None), b"x")],
        &[(stage(9, 2, None), b"y")],
    ];
    let mut hashes = Vec::new();
    for history in histories {
        let mut harness = Harness::new();
        harness.create(1, "a", b"old").unwrap();
        for (command, data) in *history {
            let _ = harness.run(command.clone(), data);
        }
        hashes.push(harness.store.state_hash());
        harness.open();
        hashes.push(harness.store.state_hash());
    }
    let mut again = Harness::new();
    again.create(1, "a", b"old").unwrap();
    assert_eq!(again.store.state_hash(), hashes[0]);
    let count = hashes.len();
    hashes.sort_unstable();
    hashes.dedup();
    assert_eq!(hashes.len(), count);
}

/// Servers that nobody waits for reach the same state as the one that answers, and later give
/// the same answers.
#[test]
fn apply_without_reply_reaches_the_same_state() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"x").unwrap();
    harness.append("a", b"y").unwrap();
    harness.append("none", b"z").unwrap_err();
    let (batch, data) = Command::batch(vec![(append("a"), &b"x"[..]); 10]);
    harness.run(batch, &data).unwrap();
    let mut follower = FileStore::new(Limits::default());
    for (index, payload) in (1..).zip(&harness.log) {
        follower.apply_without_reply(index, payload);
    }
    assert_eq!(follower.state_hash(), harness.store.state_hash());
    assert_eq!(follower.last_executed(), harness.store.last_executed());
    let index = harness.log.len() as u64 + 1;
    let last = &harness.log[harness.log.len() - 1];
    assert_eq!(follower.apply(index, last), harness.store.apply(index, last));
}

#[test]
fn digest_and_checksum_cover_name_content_and_revision() {
    let sums = |history: &[(&str, &[u8])]| {
        let mut harness = Harness::new();
        for (number, (file, data)) in history.iter().enumerate() {
            match number {
                0 => harness.create(1, file, data).unwrap(),
                _ => harness.append(file, data).unwrap(),
            };
        }
        let Ok(Answer::Checksum { checksum, .. }) = harness.query(&Query::Checksum) else {
            panic!("it is always answered")
        };
        (harness.store.digest(), checksum)
    };
    let all = [
        sums(&[]),
        sums(&[("a", b"xy")]),
        sums(&[("b", b"xy")]),
        sums(&[("a", b"xz")]),
        sums(&[("a", b"x"), ("a", b"y")]),
    ];
    for (i, one) in all.iter().enumerate() {
        assert!(
            all[..i].iter().all(|other| other.0 != one.0 && other.1 != one.1),
            "{i} equals another"
        );
    }
}

#[test]
fn changes_since_an_index_come_latest_first() {
    let mut harness = Harness::new();
    for (number, name) in [(2, "a"), (3, "b"), (4, "c")] {
        harness.create(number, name, b"").unwrap();
    }
    assert_eq!(Vec::from_iter(harness.store.changes_since(2).map(|it| it.index)), [4, 3]);
}

#[test]
fn a_raise_keeps_a_capacity_that_equals_the_old_default() {
    let mut harness = Harness::with_attributes();
    let chosen = Limits::default().capacity();
    harness.store.files.limits.set_capacity(chosen);
    harness.apply(crate::protocol::operation::raise_level(FeatureLevel::NEWEST)).unwrap();
    assert_eq!(harness.store.files.limits.capacity(), chosen);
}

#[test]
fn a_large_store_is_dismantled_in_several_steps() {
    let mut store = FileStore::default();
    for number in 0..10_000 {
        let name = FileName::new(&number.to_string()).unwrap();
        store.add_hollow_file(uuid(number), name, &[]);
    }
    assert_eq!([store.dismantle(), store.dismantle()], [true, false]);
}
