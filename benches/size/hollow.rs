//! Creates data directories that claim to hold a huge store, without writing its contents. So a
//! terabyte can be measured on a small disk.
//!
//! Each piece of 1 MiB is a chunk of its own, which is stored, listed, sent and scrubbed like any
//! other, but has only 8 bytes. So the tables and lists are those of a real store. Unlike in that,
//! there are few files on the disk, and catching up moves little.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use jangada::files::{ContentHash, FeatureLevel, FileName, FileStore};
use jangada::raft::{
    ChunkId, Configuration, Index, PersistentState, Position, ServerId, SnapshotMeta, Term, Time,
};
use jangada::storage::{DataDir, ExpectedIdentity, Identity, Snapshot, Storage};
use jangada_files::internal::LARGE_CHUNK_BYTES;
use jangada_files::internal::prelude::*;
use jangada_storage::internal::prelude::*;
use jangada_storage::internal::{is_list, list_id, listed};
use uuid::Uuid;

use crate::Outcome;

/// A file has about 1 GiB.
const FILE_PIECES: u64 = 1024;

/// Creates the directory of a server that has a snapshot with files of this size.
pub(crate) fn create(
    path: &Path,
    identity: &Identity,
    voters: &[ServerId],
    bytes: u64,
) -> Outcome<()> {
    let founding = PersistentState::founding(Configuration::new(voters.iter().copied()));
    DataDir::create(path, identity, &founding)?;
    let directory = DataDir::open(path, ExpectedIdentity::default())?;
    directory.level_writer()(FeatureLevel::NEWEST.get())?;
    let mut storage = directory.storage();
    let mut store = FileStore::default().with_level(FeatureLevel::NEWEST);
    let pieces = bytes / LARGE_CHUNK_BYTES as u64;
    for first in (0..pieces).step_by(FILE_PIECES as usize) {
        let mut chunks = Vec::new();
        for number in first..pieces.min(first + FILE_PIECES) {
            let bytes = Bytes::copy_from_slice(&number.to_le_bytes());
            let id = ContentHash::from(blake3::hash(&bytes));
            storage.put_chunk(ChunkId(id.0), bytes);
            chunks.push(id);
        }
        let uuid = Uuid::from_slice(&chunks[0].0[..16])?;
        store.add_hollow_file(uuid, FileName::new(&format!("hollow/{first}"))?, &chunks);
        keep_up(&mut *storage)?;
    }
    let length = storage.list_length().ok_or("the storage knows no lists")?;
    let mut frozen = store.freeze_with_lists(length, |list| ContentHash(list_id(list).0));
    let mut chunks = Vec::new();
    let mut put = Default::default();
    while let Some((ContentHash(id), bytes)) = frozen.next_chunk() {
        if let Some(bytes) = bytes {
            if is_list(&ChunkId(id)) {
                chunks.truncate(chunks.len() - listed(&bytes).len());
            }
            put = storage.put_chunk(ChunkId(id), bytes);
            keep_up(&mut *storage)?;
        }
        chunks.push(ChunkId(id));
    }
    while storage.durable(Time::default())?.chunks < put {
        std::thread::sleep(Duration::from_millis(1));
    }
    let last_included = Position::new(Term(1), Index(1));
    storage.save_vote(last_included.term, None);
    let meta = SnapshotMeta { last_included, ..founding.snapshot };
    storage.save_snapshot(Snapshot { meta, chunks: chunks.into() }, false);
    Ok(directory.close()?)
}

/// Has the disk write what was put.
fn keep_up(storage: &mut dyn Storage) -> Outcome<()> {
    storage.sync(Time::default());
    storage.durable(Time::default())?;
    Ok(())
}
