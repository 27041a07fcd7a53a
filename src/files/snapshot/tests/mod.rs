//! A restored store equals the one that was frozen, and nothing else is accepted as a snapshot.

mod copies;
mod golden;
mod lists;
mod seals;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::testing::{
    Harness, MemoryChunkStore, cases, command, create, create_from, name, pattern, uuid,
};
use crate::{
    Answer, ChunkStore, Command, ContentHash, FileStore, Limits, MAX_DATA, Query, Request,
    close_session, open_session,
};

/// Returns the chunks of a store that evicts nothing.
fn chunks(mut frozen: FrozenStore) -> Vec<(ContentHash, Bytes)> {
    let chunks = std::iter::from_fn(|| frozen.next_chunk());
    chunks.map(|(id, bytes)| (id, bytes.unwrap())).collect()
}

/// Returns the chunks of a store without their hashes.
fn bytes_of(store: &FileStore) -> Vec<Bytes> {
    chunks(store.freeze()).into_iter().map(|(_, bytes)| bytes).collect()
}

fn restored(limits: Limits, chunks: &[(ContentHash, Bytes)], index: u64) -> FileStore {
    let mut restore = FileStore::new(limits).restore();
    for (id, chunk) in chunks {
        restore.feed(*id, chunk).unwrap();
    }
    restore.finish(index).unwrap()
}

/// Restores a store from these chunks, as far as that is possible.
fn outcome<'a>(chunks: impl IntoIterator<Item = &'a Bytes>) -> Result<FileStore, RestoreError> {
    let mut restore = FileStore::default().restore();
    for chunk in chunks {
        restore.feed(blake3::hash(chunk).into(), chunk)?;
    }
    restore.finish(100)
}

/// Returns a store with everything in it: pieces and tails, answers, an upload with a gap and a
/// base.
fn full() -> Harness {
    let mut harness = Harness::new();
    harness.create(1 << 100, "small", b"hello").unwrap();
    harness.create(2 << 100, "large", &pattern(100_000, 1)).unwrap();
    harness.append("large", &pattern(20_000, 2)).unwrap();
    harness.append("large", b"end").unwrap();
    harness.create(3 << 100, "empty", b"").unwrap();
    let onto = Some(uuid(2 << 100));
    for (offset, length) in [(0, 30_000), (50_000, 40_000), (100_000, 10)] {
        let stage = Command::Stage { upload: uuid(9), offset, onto };
        harness.run(stage, &pattern(length, 3)).unwrap();
    }
    harness.stage(8, 0, b"begin").unwrap();
    harness.delete("nothing").unwrap_err();
    harness
}

#[test]
fn chunks_are_content_addressed_and_bounded() {
    let harness = full();
    let chunks = chunks(harness.store.freeze());
    for (hash, bytes) in &chunks {
        assert_eq!(*hash, blake3::hash(bytes).into());
        assert!((1..=MAX_DATA).contains(&bytes.len()));
    }
    // Version; files and two pieces; sessions; uploads, a piece and two chunks after gaps; end.
    assert_eq!(chunks.len(), 10);
}

#[test]
fn empty_store_round_trips() {
    let store = FileStore::default();
    let chunks = chunks(store.freeze());
    assert_eq!(chunks.len(), 2);
    assert_eq!(restored(Limits::default(), &chunks, 0).state_hash(), store.state_hash());
}

#[test]
fn content_is_shared_not_copied() {
    let mut harness = Harness::new();
    harness.create(1, "a", &pattern(100_000, 0)).unwrap();
    let content = |store: &FileStore| {
        let read = Query::Read { uuid: uuid(1), offset: 0, limit: 10 };
        match Answer::decode(&store.query(&read.encode())) {
            Ok(Answer::Content { bytes, .. }) => bytes,
            other => panic!("{other:?}"),
        }
    };
    let chunks = chunks(harness.store.freeze());
    let piece = chunks.iter().find(|(_, bytes)| bytes.len() == 100_000).unwrap();
    let logged = harness.log.last().unwrap();
    assert!(logged.as_ptr_range().contains(&piece.1.as_ptr()));
    let restored = restored(Limits::default(), &chunks, 2);
    assert_eq!(content(&restored), content(&harness.store));
}

/// Creates files whose uuids are evenly distributed.
fn create_files(harness: &mut Harness, files: usize, size: usize) {
    for number in 0..files {
        let high = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let low = number as u64;
        let uuid = Uuid::from_u64_pair(high, low).as_u128();
        harness.create(uuid, &format!("file/{number}"), &pattern(size, number)).unwrap();
    }
}

/// Blocks that have not changed since the last snapshot are not written again, and the result is
/// the same as with everything in memory.
#[test]
fn unchanged_blocks_are_reused() {
    for (files, size) in [(5000, 100), (400, 15_000)] {
        let mut harness = Harness::new();
        let chunk_store = MemoryChunkStore::default();
        harness.store.set_chunk_store(Box::new(chunk_store.clone()));
        create_files(&mut harness, files, size);
        harness.create(1, "large", &pattern(100_000, 1)).unwrap();
        assert!(chunk_store.take_snapshot(&mut harness.store) > 10);
        harness.delete("file/77").unwrap();
        for (from, to) in [("file/300", "a"), ("a", "b")] {
            harness.append("file/250", b"more").unwrap();
            harness.rename(from, to).unwrap();
            // The version, up to three blocks that files have left, the last two, sessions and the
            // end.
            let fresh = chunk_store.take_snapshot(&mut harness.store);
            assert!(fresh <= 8, "{fresh} chunks");
            let mut plain = FileStore::default();
            for (index, payload) in (1..).zip(&harness.log) {
                plain.apply(index, payload);
            }
            let names: Vec<_> = chunks(plain.freeze()).into_iter().map(|(id, _)| id).collect();
            assert_eq!(names, *chunk_store.snapshot.borrow());
            harness.store = chunk_store.restored(&harness.store, harness.log.len() as u64);
        }
        assert!(chunk_store.take_snapshot(&mut harness.store) <= 4, "nothing has changed");
    }
}

/// Ordered by uuid, they were in every block, and each snapshot wrote all small files again.
#[test]
fn new_files_change_only_the_last_blocks() {
    let mut harness = Harness::new();
    let chunk_store = MemoryChunkStore::default();
    harness.store.set_chunk_store(Box::new(chunk_store.clone()));
    create_files(&mut harness, 2000, 4000);
    assert!(chunk_store.take_snapshot(&mut harness.store) > 20);
    for number in 0..64 {
        harness.create(number << 122 | 1, &format!("new/{number}"), b"small").unwrap();
    }
    // The version, the block that was the last and perhaps another, sessions and the end.
    let fresh = chunk_store.take_snapshot(&mut harness.store);
    assert!(fresh <= 5, "{fresh} chunks");
}

#[test]
fn rejects_two_files_with_one_uuid() {
    let mut harness = Harness::new();
    harness.create(1, "a", b"first").unwrap();
    let before = bytes_of(&harness.store);
    harness.rename("a", "b").unwrap();
    let mut chunks = bytes_of(&harness.store);
    chunks.insert(1, before[1].clone());
    let reason = "it has two files with the same name or uuid";
    assert_eq!(outcome(&chunks).unwrap_err(), RestoreError::BadChunk { number: 3, reason });
}

/// Counts the chunks that were read as a whole.
struct Counter(MemoryChunkStore, Rc<Cell<usize>>);

impl ChunkStore for Counter {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.1.set(self.1.get() + 1);
        self.0.chunk(id)
    }

    fn chunk_range(&self, id: &ContentHash, place: Range<usize>) -> Option<Bytes> {
        let chunk = self.0.chunk(id)?;
        self.1.set(self.1.get() + usize::from(place.len() == chunk.len()));
        Some(chunk.slice(place))
    }

    fn has_chunk(&self, id: &ContentHash) -> bool {
        self.0.has_chunk(id)
    }
}

/// Gives the store a chunk store that counts how many chunks are read.
fn count_reads(harness: &mut Harness) -> (MemoryChunkStore, Rc<Cell<usize>>) {
    let chunk_store = MemoryChunkStore::default();
    let read = Rc::<Cell<_>>::default();
    harness.store.set_chunk_store(Box::new(Counter(chunk_store.clone(), Rc::clone(&read))));
    (chunk_store, read)
}

/// Otherwise, a server would read and hash all its files at each start.
#[test]
fn restores_without_reading_contents() {
    let mut harness = full();
    harness.create(4 << 100, "one piece", &pattern(30_000, 5)).unwrap();
    let (chunk_store, read) = count_reads(&mut harness);
    chunk_store.take_snapshot(&mut harness.store);
    read.set(0);
    let index = harness.log.len() as u64;
    let (restored, fed) = chunk_store.try_restore(&harness.store, index).unwrap();
    // Version, files, sessions, uploads, two chunks after a gap, and the end.
    assert_eq!((fed, read.get()), (7, 0));
    assert_eq!(restored.state_hash(), harness.store.state_hash());
    assert_eq!(restored.digest(), harness.store.digest());
    assert_eq!(read.get(), 0, "the hashes are in the snapshot");

    // The contents can be read, and appended to.
    let contents = ["large", "one piece"].map(|file| harness.cat(file).unwrap());
    harness.store = restored;
    assert_eq!(["large", "one piece"].map(|file| harness.cat(file).unwrap()), contents);
    for (file, before) in ["large", "one piece"].into_iter().zip(contents) {
        let mut plain = before;
        for length in [3, 70_000, 20_000] {
            harness.append(file, &pattern(length, 6)).unwrap();
            plain.extend(pattern(length, 6));
            assert_eq!(harness.stat(file).unwrap().hash, blake3::hash(&plain).into());
        }
        assert_eq!(harness.cat(file).unwrap(), plain);
    }
}

/// Otherwise, files that never change would be read at each start forever.
#[test]
fn blocks_of_the_first_format_are_not_reused() {
    let mut harness = Harness::new();
    // In the order of their uuids, which is that of the first format.
    for number in 1..=600 {
        harness.create(number, &format!("file/{number}"), b"1").unwrap();
        // No record begins with these bytes.
        harness.append(&format!("file/{number}"), &[0xff; 16 << 10]).unwrap();
    }
    let (chunk_store, _) = count_reads(&mut harness);
    for (_, chunk) in chunks(harness.store.freeze()) {
        let mut former = Vec::new();
        for record in records(&chunk) {
            match record {
                Ok((Record::Pieces { .. } | Record::PieceHashes { .. }, _)) => {}
                Ok((Record::Header { magic, .. }, _)) => {
                    let record = Record::Header { magic, version: 1 };
                    former.extend(postcard::to_stdvec(&record).unwrap());
                }
                Ok((record, _)) => former.extend(postcard::to_stdvec(&record).unwrap()),
                Err(_) => former = chunk.to_vec(),
            }
        }
        let id = blake3::hash(&former).into();
        chunk_store.chunks.borrow_mut().insert(id, former.into());
        chunk_store.snapshot.borrow_mut().push(id);
    }
    let (restored, read) = chunk_store.try_restore(&harness.store, 9999).unwrap();
    assert_eq!(read, chunk_store.snapshot.borrow().len());
    assert_eq!(chunks_of(&restored), chunks_of(&harness.store));
}

/// Each later chunk hashes some of it. The rest is hashed before the command that uses it is
/// applied.
#[test]
fn restored_upload_is_hashed_incrementally() {
    let mut harness = Harness::new();
    let plain: Vec<u8> = (0..5).flat_map(|seed| pattern(20_000, seed)).collect();
    let stage = |harness: &mut Harness, offset: usize| {
        harness.stage(9, offset as u64, &plain[offset..][..20_000]).unwrap();
    };
    for place in 0..4 {
        stage(&mut harness, place * 20_000);
    }
    let (chunk_store, read) = count_reads(&mut harness);
    chunk_store.take_snapshot(&mut harness.store);
    harness.store = chunk_store.restored(&harness.store, harness.log.len() as u64);
    read.set(0);
    stage(&mut harness, 80_000);
    assert_eq!(read.get(), 1);
    let payload = harness.request(create_from(1, "a", 100_000, 9), b"");
    let index = harness.log.len() as u64 + 1;
    while harness.store.prepare(index, &payload) {}
    assert_eq!(read.get(), 4);
    harness.apply(payload).unwrap();
    assert_eq!(read.get(), 4);
    assert_eq!(harness.cat("a").unwrap(), plain);
    assert_eq!(harness.stat("a").unwrap().hash, blake3::hash(&plain).into());
}

/// A follower that installed one snapshot after the other read all of a large upload each time.
#[test]
fn restored_upload_is_not_read_again() {
    for onto in [None, Some(uuid(1))] {
        let mut harness = Harness::new();
        harness
            .apply(crate::protocol::operation::raise_level(crate::FeatureLevel::NEWEST))
            .unwrap();
        harness.create(1, "a", b"").unwrap();
        let mut plain = if onto.is_some() { pattern(30_001, 9) } else { Vec::new() };
        harness.append("a", &plain).unwrap();
        let (chunk_store, _) = count_reads(&mut harness);
        for number in 0..5 {
            let data = pattern(20_000, number);
            let stage = Command::Stage { upload: uuid(9), offset: number as u64 * 20_000, onto };
            harness.run(stage, &data).unwrap();
            plain.extend(data);
            chunk_store.take_snapshot(&mut harness.store);
            harness.store = chunk_store.restored(&harness.store, harness.log.len() as u64);
            // Reading any of its pieces would give a wrong hash.
            let is_staged = |bytes: &Bytes| bytes.len() == 20_000;
            let mut chunks = chunk_store.chunks.borrow_mut();
            for chunk in chunks.values_mut().filter(|it| is_staged(it)) {
                *chunk = vec![0; 20_000].into();
            }
        }
        let append = Command::AppendStaged { file: "a".into(), upload: uuid(9), size: 100_000 };
        harness.run(append, b"").unwrap();
        assert_eq!(harness.stat("a").unwrap().hash, blake3::hash(&plain).into());
    }
}

/// Returns a store with a file that has two full lists of pieces, and one with a single piece.
fn many_pieces() -> Harness {
    let mut harness = Harness::new();
    harness.create(1 << 100, "many", b"").unwrap();
    harness.create(2 << 100, "few", &pattern(20_000, 1)).unwrap();
    // A large append makes two pieces: one of the bytes before it, and one of its own.
    for number in 0..crate::content::pieces::RUN_PIECES + 50 {
        harness.append("many", &[number as u8]).unwrap();
        harness.append("many", &pattern(16 << 10, number)).unwrap();
    }
    harness
}

#[test]
fn blocks_alone_tell_the_pieces_of_a_large_content_and_the_last_of_them() {
    let chunks = bytes_of(&many_pieces().store);
    let mut described = Vec::new();
    described.extend(chunks.iter().filter_map(|it| pieces_of_large_contents(it, 20_001)));
    assert_eq!(Vec::from_iter(described.iter().map(|it| it.is_run)), [false, true, true]);
    let is_last = |chunk: &[u8]| {
        described.iter().find_map(|it| it.pieces.get(&crate::content::checksum::of(chunk)).copied())
    };
    let pieces = Vec::from_iter(chunks.iter().filter_map(|it| is_last(it)));
    assert_eq!(pieces.len(), 2 * (crate::content::pieces::RUN_PIECES + 50));
    assert_eq!((pieces.last(), is_last(&pattern(20_000, 1))), (Some(&true), None));
    assert_eq!(is_last(&pattern(16 << 10, 0)), Some(false));
}

#[test]
fn a_block_of_files_tells_their_names_and_where_the_next_block_is() {
    let chunks = bytes_of(&many_pieces().store);
    let mut names = Vec::new();
    let mut place = 1;
    while let Some((files, contents)) = files_of_block(&chunks[place]) {
        names.extend(files.iter().map(ToString::to_string));
        place += 1 + contents as usize;
    }
    assert_eq!(names, ["few", "many"]);
    assert_eq!(place, 1 + 1 + 1 + 2 * (crate::content::pieces::RUN_PIECES + 50) + 2);
    assert_eq!(files_of_block(&chunks[0]), None);
}

#[test]
fn pieces_of_large_files_span_lists() {
    let mut harness = many_pieces();
    let names =
        |chunks: &[(ContentHash, Bytes)]| chunks.iter().map(|(id, _)| *id).collect::<BTreeSet<_>>();
    let before = chunks(harness.store.freeze());
    harness.append("many", &[7; 16 << 10]).unwrap();
    let after = chunks(harness.store.freeze());
    // The piece, the block of the file, the sessions and the end, but no full list.
    assert_eq!(names(&after).difference(&names(&before)).count(), 4);
    let plain = restored(Limits::default(), &after, 9999);
    assert_eq!(plain.digest(), harness.store.digest());

    let (chunk_store, _) = count_reads(&mut harness);
    chunk_store.take_snapshot(&mut harness.store);
    let (restored, fed) = chunk_store.try_restore(&harness.store, 9999).unwrap();
    // Version, files, two lists, sessions and the end.
    assert_eq!(fed, 6);
    assert_eq!(restored.digest(), harness.store.digest());
    assert_eq!(chunks_of(&restored), chunks_of(&harness.store));
    harness.store = restored;
    let content = harness.cat("many").unwrap();
    assert_eq!(harness.stat("many").unwrap().hash, blake3::hash(&content).into());
}

/// Returns the hashes of the chunks of a store that may have evicted some.
fn chunks_of(store: &FileStore) -> Vec<ContentHash> {
    let mut frozen = store.freeze();
    std::iter::from_fn(|| frozen.next_chunk()).map(|(id, _)| id).collect()
}

#[test]
fn rejects_wrong_lists_of_pieces() {
    let chunks = bytes_of(&many_pieces().store);
    outcome(&chunks).unwrap();
    let is_list = |chunk: &Bytes| {
        let mut records = records(chunk);
        let first = records.next();
        matches!(first, Some(Ok((Record::Pieces { .. }, _)))) && records.next().is_none()
    };
    let lists: Vec<_> = (0..chunks.len()).filter(|place| is_list(&chunks[*place])).collect();
    assert_eq!(lists.len(), 2);
    let Some(Ok((Record::Pieces { list, .. }, _))) = records(&chunks[lists[1]]).next() else {
        panic!("a list")
    };
    let mut wrong = list.to_vec();
    wrong[5] ^= 1;
    let doubled = list.repeat(2);
    let none = &list[..0];
    for list in [&wrong[..], &doubled, &list[12..], &list[1..], none] {
        let block = Record::Pieces { list, hash: &[] };
        let mut chunks = chunks.clone();
        chunks[lists[1]] = postcard::to_stdvec(&block).unwrap().into();
        outcome(&chunks).unwrap_err();
    }
}

/// The order of pieces is verified, too, although their bytes are not.
#[test]
fn rejects_wrong_pieces_that_are_not_read() {
    let mut harness = full();
    harness.create(4 << 100, "other", &pattern(20_000, 7)).unwrap();
    let (chunk_store, _) = count_reads(&mut harness);
    chunk_store.take_snapshot(&mut harness.store);
    let right = chunk_store.snapshot.borrow().clone();
    let length = |place: &usize| chunk_store.chunk(&right[*place]).unwrap().len();
    let alike: Vec<_> = (0..right.len()).filter(|place| length(place) == 20_000).collect();
    assert_eq!(alike.len(), 2, "two pieces of one length");
    let restore = || chunk_store.try_restore(&harness.store, 100).map(|_| ());
    restore().unwrap();
    chunk_store.snapshot.borrow_mut().swap(alike[0], alike[1]);
    let chunks = right.len() as u64;
    let reason = "the hashes of the pieces are not those of the snapshot";
    assert_eq!(restore(), Err(RestoreError::BadChunk { number: chunks, reason }));
    // The checksum of the hashes cannot be left out.
    let end = chunk_store.chunk(&right[right.len() - 1]).unwrap();
    let Some(Ok((Record::PieceHashes { .. }, behind))) = records(&end).next() else {
        panic!("the hashes of pieces")
    };
    let end = end.slice(behind..);
    let id = blake3::hash(&end).into();
    chunk_store.chunks.borrow_mut().insert(id, end);
    *chunk_store.snapshot.borrow_mut() = [&right[..right.len() - 1], &[id]].concat();
    assert_eq!(restore(), Err(RestoreError::StateMismatch));
}

/// After most files were deleted, one new block replaces hundreds: reading all of these would block
/// everything else.
#[test]
fn reads_only_the_remaining_file_of_a_block() {
    let mut harness = Harness::new();
    let (chunk_store, read) = count_reads(&mut harness);
    create_files(&mut harness, 5000, 100);
    chunk_store.take_snapshot(&mut harness.store);
    // The remaining files are far from each other.
    for number in (0..5000).filter(|number| number % 1250 != 0) {
        harness.delete(&format!("file/{number}")).unwrap();
    }
    read.set(0);
    chunks(harness.store.freeze());
    assert_eq!(read.get(), 0);
}

#[test]
fn many_answers_of_one_session_span_blocks() {
    let limits = Limits { unacknowledged: 4096, ..Limits::default() };
    let mut harness = Harness::with(limits.clone());
    let name = |number: u64| format!("{number:0>1000}");
    let mut payloads = Vec::new();
    for serial in 0..1500 {
        let command = create(u128::from(serial) + 1, &name(serial), 0);
        let session = harness.session;
        payloads.push(Request { session, serial, acknowledged: 0, command }.encode(b""));
    }
    let replies: Vec<_> = payloads.iter().map(|payload| harness.apply(payload.clone())).collect();
    let chunks = chunks(harness.store.freeze());
    let mut restored = restored(limits, &chunks, 2000);
    assert_eq!(restored.state_hash(), harness.store.state_hash());
    for (payload, reply) in payloads.iter().zip(replies) {
        assert_eq!(Answer::decode(&restored.apply(3000, payload)), reply);
    }
}

#[test]
fn rejects_missing_duplicate_and_swapped_chunks() {
    let chunks = bytes_of(&full().store);
    outcome(&chunks).unwrap();
    for left_out in 0..chunks.len() {
        let others = chunks.iter().enumerate().filter(|&(place, _)| place != left_out);
        outcome(others.map(|(_, chunk)| chunk)).unwrap_err();
    }
    for doubled in 0..chunks.len() {
        let (front, back) = chunks.split_at(doubled);
        outcome(front.iter().chain(&back[..1]).chain(back)).unwrap_err();
    }
    for place in 1..chunks.len() {
        let mut swapped = chunks.clone();
        swapped.swap(place - 1, place);
        outcome(&swapped).unwrap_err();
    }
    let cut = outcome(&chunks[..chunks.len() - 1]).unwrap_err();
    assert_eq!(cut, RestoreError::Unfinished { chunks: 9 });
}

#[test]
fn rejects_corrupted_chunks() {
    let chunks = bytes_of(&full().store);
    for (place, chunk) in chunks.iter().enumerate() {
        let step = (chunk.len() / 40).max(1);
        for at in (0..chunk.len()).step_by(step) {
            let mut corrupted = chunks.clone();
            corrupted[place] = chunk.slice(..at);
            outcome(&corrupted).unwrap_err();
            let mut bytes = chunk.to_vec();
            bytes[at] ^= 0x11;
            corrupted[place] = bytes.into();
            outcome(&corrupted).unwrap_err();
        }
    }
    let huge = Bytes::from(vec![0; MAX_DATA + 1]);
    outcome([&huge]).unwrap_err();
}

#[test]
fn rejects_other_format_versions() {
    let other = record::Record::Header { magic: record::MAGIC, version: 9 };
    let chunk = Bytes::from(postcard::to_stdvec(&other).unwrap());
    assert_eq!(outcome([&chunk]).unwrap_err(), RestoreError::Version { found: 9 });
}

/// If the base has changed, its hash cannot be continued, but the result must be right all the
/// same.
#[test]
fn staged_append_continues_after_restore() {
    for interfering in [false, true] {
        let mut harness = full();
        let mut plain = harness.cat("large").unwrap();
        if interfering {
            harness.append("large", b"!").unwrap();
            plain.push(b'!');
        }
        harness.restart_from_snapshot();
        let onto = Some(uuid(2 << 100));
        for (offset, length) in [(30_000, 20_000), (90_000, 10_000)] {
            let stage = Command::Stage { upload: uuid(9), offset, onto };
            harness.run(stage, &pattern(length, 4)).unwrap();
        }
        let file = "large".to_owned();
        let upload = uuid(9);
        let size = 100_010;
        harness.run(Command::AppendStaged { file, upload, size }, b"").unwrap();
        for (length, seed) in [(30_000, 3), (20_000, 4), (40_000, 3), (10_000, 4), (10, 3)] {
            plain.extend(pattern(length, seed));
        }
        assert_eq!(harness.cat("large").unwrap(), plain);
        assert_eq!(harness.stat("large").unwrap().hash, blake3::hash(&plain).into());
    }
}

/// The file is deleted, and later created again with the content that the upload began with.
#[test]
fn staged_append_to_recreated_file_hashes_correctly() {
    let mut harness = Harness::new();
    let old = pattern(40_000, 1);
    let staged = pattern(30_000, 2);
    harness.create(1, "a", &old).unwrap();
    let onto = Some(uuid(1));
    harness.run(Command::Stage { upload: uuid(9), offset: 0, onto }, &staged).unwrap();
    harness.delete("a").unwrap();
    harness.create(1, "a", b"other").unwrap();
    harness.restart_from_snapshot();
    harness.delete("a").unwrap();
    harness.create(1, "a", &old).unwrap();
    let append = Command::AppendStaged { file: "a".into(), upload: uuid(9), size: 30_000 };
    harness.run(append, b"").unwrap();
    let hash = blake3::hash(&[old, staged].concat()).into();
    assert_eq!(harness.stat("a").unwrap().hash, hash);
}

/// A log entry, relative to what came before it.
#[derive(Clone, Debug)]
enum Step {
    /// A request in one of the latest sessions, sometimes repeated or out of order.
    Request {
        command: Command,
        data: Vec<u8>,
        session: usize,
        back: u64,
        acknowledged: u64,
    },
    Open,
    Close {
        session: usize,
    },
    Garbage(Vec<u8>),
}

fn step() -> impl Strategy<Value = Step> {
    let request = (command(), 0..SESSIONS, 0..3_u64, 0..5_u64).prop_map(
        |((command, data), session, back, acknowledged)| Step::Request {
            command,
            data,
            session,
            back,
            acknowledged,
        },
    );
    prop_oneof![
        40 => request,
        1 => Just(Step::Open),
        1 => (0..SESSIONS).prop_map(|session| Step::Close { session }),
        1 => prop::collection::vec(any::<u8>(), 0..20).prop_map(Step::Garbage),
    ]
}

const SESSIONS: usize = 3;

/// Returns the log that results from these steps, after the sessions are opened.
fn log(steps: &[Step]) -> Vec<Bytes> {
    let mut log = vec![open_session(); SESSIONS];
    let mut sessions: Vec<u64> = (1..=SESSIONS as u64).collect();
    for step in steps {
        let index = log.len() as u64 + 1;
        let latest = |session: usize| sessions[sessions.len() - 1 - session];
        let payload = match step {
            Step::Request { command, data, session, back, acknowledged } => {
                let serial = index - back;
                let acknowledged = serial.saturating_sub(*acknowledged);
                let session = latest(*session);
                let command = command.clone();
                Request { session, serial, acknowledged, command }.encode(data)
            }
            Step::Open => open_session(),
            Step::Close { session } => close_session(latest(*session)),
            Step::Garbage(bytes) => bytes.clone().into(),
        };
        if matches!(step, Step::Open) {
            sessions.push(index);
        }
        log.push(payload);
    }
    log
}

proptest! {
    #![proptest_config(cases(192))]

    #[test]
    fn restored_store_behaves_like_the_original(
        steps in prop::collection::vec(step(), 1..120),
        at in any::<prop::sample::Index>(),
    ) {
        let limits = || Limits {
            sessions: SESSIONS, unacknowledged: 6, uploads: 4, file_bytes: 120_000,
            store_bytes: 300_000, ..Limits::default()
        };
        let log = log(&steps);
        let at = at.index(log.len());
        let (before, after) = log.split_at(at);
        let mut live = FileStore::new(limits());
        for (index, payload) in (1..).zip(before) {
            live.apply(index, payload);
        }
        let frozen = live.freeze();
        let hash = live.state_hash();
        let digest = live.digest();
        let next = at as u64 + 1;
        let replies: Vec<_> =
            (next..).zip(after).map(|(index, payload)| live.apply(index, payload)).collect();
        let mut copy = restored(limits(), &chunks(frozen), at as u64);
        prop_assert_eq!((copy.state_hash(), copy.digest()), (hash, digest));
        for ((index, payload), reply) in (next..).zip(after).zip(replies) {
            // It makes no difference how much of a command was prepared.
            for _ in 0..index % 4 {
                copy.prepare(index, payload);
            }
            prop_assert_eq!(copy.apply(index, payload), reply, "at {}", index);
        }
        prop_assert_eq!(copy.state_hash(), live.state_hash());
        prop_assert_eq!(copy.digest(), live.digest());
        prop_assert_eq!(chunks(copy.freeze()), chunks(live.freeze()));
        let changes = Query::Changes { after: at as u64, limit: 1000 }.encode();
        prop_assert_eq!(copy.query(&changes), live.query(&changes));
    }

    /// Snapshots, evictions and restarts make no visible difference.
    #[test]
    fn evicting_content_does_not_change_behaviour(
        steps in prop::collection::vec(step(), 1..120),
        taken in prop::collection::btree_set(0..120_usize, 0..6),
        restored in prop::collection::btree_set(0..120_usize, 0..3),
    ) {
        let limits = || Limits { sessions: SESSIONS, unacknowledged: 6, ..Limits::default() };
        let mut one = FileStore::new(limits());
        let mut other = FileStore::new(limits());
        let chunk_store = MemoryChunkStore::default();
        other.set_chunk_store(Box::new(chunk_store.clone()));
        for (index, payload) in (1..).zip(&log(&steps)) {
            prop_assert_eq!(one.apply(index, payload), other.apply(index, payload));
            let take = index as usize;
            let restore = restored.contains(&(index as usize));
            if restore || taken.contains(&take) {
                chunk_store.take_snapshot(&mut other);
            }
            if restore {
                other = chunk_store.restored(&other, index);
            }
            for file in (0..4).map(name) {
                let fetch = Query::Fetch { file, offset: index * 100, limit: 40_000 }.encode();
                prop_assert_eq!(one.query(&fetch), other.query(&fetch));
            }
        }
        prop_assert_eq!((one.state_hash(), one.digest()), (other.state_hash(), other.digest()));
    }
}
