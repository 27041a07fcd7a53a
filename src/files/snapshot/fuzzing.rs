//! Restores stores from arbitrary and from corrupted chunks, to check that no snapshot makes a
//! server panic. The targets in `tests/fuzz/` and the property tests both call it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::RestoreError;
use super::record::{MAGIC, Record, VERSION};
use crate::protocol::envelope::timed;
use crate::protocol::operation::{expire_locks, report_ages};
use crate::{
    AccessKey, Attributes, BucketChange, ChunkStore, Command, Completion, ContentHash,
    FeatureLevel, FileStore, IdempotencyKey, LockToken, Multipart, PartLabel, Query, Request,
    Selection, Span, Timestamp, open_session, renew,
};

/// Restores a store from fuzzed chunks. The restore must either fail or produce a working store,
/// and must never panic.
///
/// The low bits of the first byte of `data` select the mode:
///
/// - Bit 0: use arbitrary bytes after a header, instead of valid chunks with some bytes changed.
/// - Bit 1: forge the *totals*, the counts and the state hash that end a snapshot, so that they
///   match what was restored. Otherwise the check of the totals rejects nearly every input.
/// - Bit 2: use a *chunk store*, which keeps the snapshot's chunks as a server's disk does. The
///   pieces of files are then read only when they are needed.
pub fn snapshot(data: &[u8]) {
    let Some((mode, bytes)) = data.split_first() else { return };
    let is_arbitrary = mode & 1 != 0;
    let forge_totals = mode & 2 != 0;
    let has_chunk_store = mode & 4 != 0;

    let chunks = if is_arbitrary { arbitrary_chunks(bytes) } else { corrupted_chunks(bytes) };
    let disk = Disk::default();
    let disk = has_chunk_store.then_some(&disk);
    if let Ok(store) = restore_from(&chunks, forge_totals, disk) {
        check_usable(store, forge_totals, disk);
    }
}

/// An in-memory chunk store.
#[derive(Clone, Default)]
struct Disk(Rc<RefCell<BTreeMap<ContentHash, Bytes>>>);

impl ChunkStore for Disk {
    fn chunk(&self, id: &ContentHash) -> Option<Bytes> {
        self.0.borrow().get(id).cloned()
    }

    fn has_chunk(&self, id: &ContentHash) -> bool {
        self.0.borrow().contains_key(id)
    }
}

/// The log index at which the snapshots are taken.
const INDEX: u64 = 100;

/// Returns the snapshot chunks of a store that has files, uploads, locks and settings.
fn valid_chunks() -> Vec<Bytes> {
    let mut store = FileStore::default().with_level(FeatureLevel::NEWEST);
    store.apply(1, &open_session());
    let mut index = 1;
    // Applies a command as the next log entry. Every fourth request also has an idempotency key.
    let mut ask = |command: Command, data: &[u8]| {
        index += 1;
        let request = Request { session: 1, serial: index, acknowledged: 1, command };
        let key = IdempotencyKey { client: 5, serial: index, fingerprint: 0 };
        let keyed = index.is_multiple_of(4);
        let payload = if keyed { request.encode_keyed(key, data) } else { request.encode(data) };
        store.apply(index, &timed(payload, Timestamp::from_seconds(1 << 30)));
    };

    // Files, one of which is large enough to have a piece.
    let first = Uuid::from_u128(1);
    let second = Uuid::from_u128(2);
    for (uuid, name) in [(first, "a"), (second, "b/c")] {
        let create =
            Command::Create { uuid, name: name.to_owned(), size: 3, upload: None, replace: false };
        ask(create, b"abc");
    }
    ask(Command::Append { file: "a".to_owned() }, &[7; 70_000]);
    ask(Command::Rename { file: "b/c".to_owned(), name: "d".to_owned() }, b"");

    // A staged upload, whose second chunk comes after a gap: the bytes from 50 to 60 are missing.
    for offset in [0, 60] {
        ask(Command::Stage { upload: Uuid::from_u128(3), offset, onto: None }, &[9; 50]);
    }

    // Locks.
    for number in [4, 5] {
        let uuid = Uuid::from_u128(number);
        let ttl = Duration::from_secs(10);
        ask(Command::Acquire { uuid, name: format!("lock{number}"), ttl, replace: false }, b"me");
    }

    // Attributes, and two multipart uploads, of which one is completed.
    let attributes = Box::new(Attributes { mode: Some(0o600), ..Attributes::default() });
    ask(Command::SetAttributes { file: "d".to_owned(), attributes: attributes.clone() }, b"");
    for upload in [multipart(6), multipart(7)] {
        ask(
            Command::BeginMultipart { upload: upload.clone(), attributes: attributes.clone() },
            b"",
        );
        for (number, at) in [(1, 0), (2, 2048)] {
            let upload = upload.clone();
            let label = PartLabel::new(number, "e");
            ask(Command::PutPart { upload, label, at, size: 2048, staged: None }, &[5; 2048]);
        }
    }
    ask(complete(6), b"");

    // An access key, the settings of a bucket, and the ages of the locks.
    ask(Command::PutAccessKey { key: AccessKey::new("K", [1; 32]), replace: false }, b"");
    let change = Box::new(BucketChange { quota: Some(1 << 20), ..BucketChange::default() });
    ask(Command::ConfigureBucket { name: "b".to_owned(), change }, b"");
    store.apply(INDEX, &report_ages(vec![(9, 2000)]));
    chunks(&store, None)
}

/// Returns the multipart upload whose name and ID derive from `number`.
fn multipart(number: u128) -> Multipart {
    Multipart::new(format!("b/{number}"), Uuid::from_u128(number))
}

/// Returns the command that completes the upload `multipart(number)` from its two parts.
fn complete(number: u128) -> Command {
    let completion = Completion::new(vec![(1, "e".to_owned()), (2, "e".to_owned())]);
    Command::CompleteMultipart { upload: multipart(number), completion }
}

/// Takes a snapshot of `store`, and returns the bytes of its chunks.
fn chunks(store: &FileStore, disk: Option<&Disk>) -> Vec<Bytes> {
    let mut frozen = store.freeze();
    let chunks = std::iter::from_fn(|| frozen.next_chunk());
    // A chunk comes without its bytes only if the chunk store has them, so fetch those from `disk`.
    chunks.filter_map(|(id, chunk)| chunk.or_else(|| disk?.chunk(&id))).collect()
}

/// Returns the valid chunks with `edits` applied. An edit is four bytes: the number of the chunk,
/// the offset (two bytes), and the new byte.
fn corrupted_chunks(edits: &[u8]) -> Vec<Bytes> {
    let mut chunks: Vec<Vec<u8>> = valid_chunks().iter().map(|chunk| chunk.to_vec()).collect();
    let count = chunks.len();
    let (edits, _) = edits.as_chunks::<4>();
    for &[chunk, high, low, byte] in edits {
        let chunk = &mut chunks[usize::from(chunk) % count];
        let at = usize::from(u16::from_be_bytes([high, low])) % chunk.len();
        chunk[at] = byte;
    }
    chunks.into_iter().map(Bytes::from).collect()
}

/// Returns a valid header, followed by chunks that are cut from `bytes`. In `bytes`, each chunk is
/// preceded by one byte with its length.
fn arbitrary_chunks(mut bytes: &[u8]) -> Vec<Bytes> {
    let header = postcard::to_stdvec(&Record::Header { magic: MAGIC, version: VERSION });
    let mut chunks = vec![header.expect("invariant: a text can be written to memory").into()];
    while let Some((length, rest)) = bytes.split_first() {
        let (chunk, rest) = rest.split_at(usize::from(*length).min(rest.len()));
        chunks.push(Bytes::copy_from_slice(chunk));
        bytes = rest;
    }
    chunks
}

/// Restores a store from `chunks`. With `forge_totals`, the totals are made to match the result.
fn restore_from(
    chunks: &[Bytes],
    forge_totals: bool,
    disk: Option<&Disk>,
) -> Result<FileStore, RestoreError> {
    let mut store = FileStore::default();
    if let Some(disk) = disk {
        store.set_chunk_store(Box::new(disk.clone()));
    }
    let mut restore = store.restore();
    for chunk in chunks {
        let id = blake3::hash(chunk).into();
        if let Some(Disk(kept)) = disk {
            kept.borrow_mut().insert(id, chunk.clone());
        }
        // `skip` accepts a piece that the chunk store has by its ID. Other chunks must be fed.
        if !restore.skip(id)? {
            restore.feed(id, chunk)?;
        }
    }
    if forge_totals {
        // Replace the snapshot's totals with those of what was restored.
        restore.set_valid_end();
    }
    restore.finish(INDEX)
}

/// Checks that a restored store answers queries, accepts commands, and makes a snapshot from which
/// it can be restored again. `is_forged` says that the store was restored with forged totals.
fn check_usable(mut store: FileStore, is_forged: bool, disk: Option<&Disk>) {
    store.query(&Query::List { after: None, limit: 10 }.encode());
    store.query(&Query::Checksum.encode());
    store.query(&Query::Browse(Selection::new("")).encode());
    store.query(&Query::Get { file: "b/6".to_owned(), span: Span::Part(2), limit: 10 }.encode());

    // Apply commands that touch the files, uploads and locks of `valid_chunks`.
    let commands = [
        Command::Append { file: "a".to_owned() },
        Command::Stage { upload: Uuid::from_u128(3), offset: 50, onto: None },
        Command::Delete { file: "d".to_owned() },
    ];
    store.apply(INDEX + 1, &open_session());
    for (index, command) in (INDEX + 2..).zip(commands) {
        let request = Request { session: 1, serial: index, acknowledged: 1, command };
        store.apply(index, &request.encode(b"more"));
    }
    let request = Request { session: 1, serial: INDEX + 9, acknowledged: 1, command: complete(7) };
    store.apply(INDEX + 9, &request.encode(b""));
    store.apply(INDEX + 10, &renew(LockToken::new(Uuid::nil(), 8)));
    store.apply(INDEX + 11, &expire_locks(vec![(Uuid::from_u128(5), 9)]));

    // The store's own snapshot must restore to the same state, without any forging.
    let forge_totals = false;
    match restore_from(&chunks(&store, disk), forge_totals, disk) {
        // One failure is legitimate. The fuzzer may have changed the hash of a part of a multipart
        // upload. Only the totals reveal that, so a restore with forged totals accepts it. The
        // upload was then completed above, and its file's hash was built from the wrong one. This
        // second restore therefore finds a file whose hash does not match its content.
        Err(error) if is_forged && error.to_string().contains("not have the expected hash") => {}
        restored => {
            assert_eq!(restored.expect("it is a sound snapshot").state_hash(), store.state_hash());
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn valid_chunks_restore_the_store() {
        for disk in [None, Some(&Disk::default())] {
            assert!(restore_from(&valid_chunks(), false, disk).is_ok());
            // A single byte that is changed is noticed.
            assert!(restore_from(&corrupted_chunks(&[1, 0, 40, 0xee]), false, disk).is_err());
        }
    }

    #[test]
    fn a_wrong_hash_of_a_part_passes_only_with_forged_totals() {
        let edit = [11, 0x3b, 0x91, 0x29];
        assert!(restore_from(&corrupted_chunks(&edit), false, None).is_err());
        check_usable(restore_from(&corrupted_chunks(&edit), true, None).unwrap(), true, None);
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(
            data in proptest::collection::vec(any::<u8>(), 0..60)
        ) {
            snapshot(&data);
        }
    }
}
