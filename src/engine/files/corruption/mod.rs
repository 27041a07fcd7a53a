//! Finds out which files are corrupted on a disk that has lost chunks, and recovers the rest. This
//! works on the disk of a server that is not running, as in a salvage. A running server gets lost
//! chunks from its peers (`server/repair/`).
//!
//! A snapshot consists of chunks, and what is lost with a chunk depends on its kind:
//!
//! - A chunk of *content* holds bytes of a file or an upload, which is corrupted without it.
//! - A chunk of *records* describes files and uploads, which are missing without it. If only the
//!   contents of small files in it are corrupted, only those files are affected.
//! - A *list* refers to other chunks, which cannot be found without it.
//!
//! The store is rebuilt in memory: the snapshot is restored without the lost chunks, and the log is
//! replayed on top of it. A write is reported as *uncertain* if the lost data may have changed its
//! effect.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use jangada_files::internal::prelude::*;
use jangada_files::internal::{Corruption, request_of, stand_in_for_block};
use jangada_files::{
    Answer, ChangeKind, ContentHash, FileStore, Refusal, RestoreError, close_session,
};
use jangada_raft::{ChunkId, Index, Payload, Position, SnapshotMeta, Time};
use jangada_storage::internal::{ChunkWalk, DiskLosses, is_list, listed};
use jangada_storage::{ChunkReader, ChunkWrite, Snapshot, Storage, StorageError};

use crate::seam::machine::{StateMachine, restorable_snapshot};

/// A chunk reader that pretends that the lost chunks are stored. A file with a lost chunk is then
/// restored under its name, instead of failing the restore.
struct WithLost {
    stored: Box<dyn ChunkReader>,
    lost: BTreeSet<ChunkId>,
}

impl ChunkReader for WithLost {
    fn chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.stored.chunk(id)
    }

    /// A lost block may still hold intact small files, which are read and verified one by one.
    fn chunk_range(&self, id: &ChunkId, place: Range<usize>) -> Option<Bytes> {
        self.stored.chunk_range(id, place)
    }

    fn has_chunk(&self, id: &ChunkId) -> bool {
        self.lost.contains(id) || self.stored.has_chunk(id)
    }
}

/// Returns what is missing or corrupted in the store once the whole log is applied. `lost` lists
/// the chunks and entries that the disk has lost.
///
/// # Errors
/// Fails if a lost chunk is needed to know the outcome of the entries after the snapshot.
pub fn find_corruption(
    storage: &dyn Storage,
    lost: &DiskLosses,
) -> Result<Corruption, StorageError> {
    let (_, _, corruption) = replay(storage, lost)?;
    Ok(corruption)
}

/// Finds the corruption as [`find_corruption`] does, and replaces the snapshot and the log by a
/// snapshot from which a server can start. Corrupted files and parts stay in it, for an operator to
/// delete.
///
/// A session may also hold corrupted *staged* content, which was uploaded for a write that has not
/// been made yet. Such sessions are closed here, because an operator cannot close them.
///
/// # Errors
/// Fails for the same reasons as [`find_corruption`], or if the snapshot cannot be written.
pub fn recover_files(
    storage: &mut dyn Storage,
    lost: &DiskLosses,
) -> Result<Corruption, StorageError> {
    let (mut store, meta, corruption) = replay(storage, lost)?;
    for session in &corruption.sessions {
        store.apply_without_reply(meta.last_included.index.0, &close_session(*session));
    }

    // Write the chunks of the new snapshot. They form a tree, in which a list is a chunk that
    // refers to other chunks. `chunks` collects the top level of that tree. A chunk that the old
    // snapshot already had may come without its bytes.
    let mut snapshot = restorable_snapshot(&store, storage.list_length())
        .expect("invariant: the file store has snapshots");
    let mut chunks = Vec::new();
    while let Some((id, bytes)) = snapshot.next_chunk() {
        if let Some(bytes) = bytes {
            if is_list(&id) {
                // A list takes the place of the chunks that it refers to, which came just before
                // it.
                chunks.truncate(chunks.len() - listed(&bytes).len());
            }
            let size = bytes.len() as u64;
            let write = storage.put_chunk(id, bytes);
            flush(storage, write, size)?;
        } else if !storage.has_chunk(&id)
            && let Some(write) = storage.keep_lost_chunk(id)
        {
            // The chunk is lost, but corrupted content still refers to it. `keep_lost_chunk` makes
            // it count as stored, so that the snapshot may include it.
            flush(storage, write, 0)?;
        }
        chunks.push(id);
    }
    // The new snapshot covers every entry, so `false` tells the storage not to keep the log.
    storage.save_snapshot(Snapshot { meta, chunks: chunks.into() }, false);
    Ok(corruption)
}

/// Makes the `write` of a chunk durable. The storage must write in the calling thread, so that the
/// result is known at once. `bytes` is the size of the chunk, for the error if the disk is full.
fn flush(storage: &mut dyn Storage, write: ChunkWrite, bytes: u64) -> Result<(), StorageError> {
    storage.sync(Time::default());
    let is_durable = storage.durable(Time::default())?.chunks >= write;
    if is_durable { Ok(()) } else { Err(StorageError::NoRoom { bytes }) }
}

/// Restores the snapshot and applies the whole log. Returns the store, the metadata of a snapshot
/// of it, and a report of what is missing or corrupted.
fn replay(
    storage: &dyn Storage,
    lost: &DiskLosses,
) -> Result<(FileStore, SnapshotMeta, Corruption), StorageError> {
    let snapshot = storage.snapshot().unwrap_or_default();
    let lost_entries = lost.entries;
    let lost_chunks: BTreeSet<_> = lost.chunks.iter().copied().collect();
    let (mut store, mut corruption, last_skipped) = restore(storage, &snapshot, &lost_chunks)?;
    corruption.lost_entries = lost_entries.count;

    // A later entry may need an upload or a part that is missing. The replay then fails, and its
    // error must name a lost chunk, so use the last one that `restore` has skipped.
    let lacks_uploads =
        corruption.staged + corruption.missing_uploads + corruption.missing_parts > 0;
    let lost_upload_chunk = if lacks_uploads { last_skipped } else { None };

    // Apply the entries after the snapshot, and note those whose effect may depend on lost data.
    let mut meta = snapshot.meta;
    let snapshot_index = meta.last_included.index;
    let entries = storage.read(snapshot_index, Index(u64::MAX), u64::MAX);
    for (index, entry) in (snapshot_index.next().0..).zip(entries.iter()) {
        meta.last_included = Position::new(entry.term, Index(index));
        match &entry.payload {
            Payload::Command(command) => {
                let description = store.describe(command);
                let refusal = Answer::decode(&store.apply(index, command)).err();

                // Fail if the command is refused for a missing upload or part, which may be due to
                // a lost chunk. The command may have succeeded originally, and its write would then
                // be silently left out.
                if let Some(refusal) = &refusal
                    && let Some(chunk) = lost_chunk_behind(refusal, lost_upload_chunk)
                {
                    return Err(storage.chunk_error(chunk));
                }

                let is_refused = refusal.is_some();
                let follows_lost_entry = lost_entries.first.is_some_and(|first| first.0 < index);
                if follows_lost_entry || depends_on_lost_chunk(&corruption, command, is_refused) {
                    note_uncertain(&mut corruption, &store, index);
                    if is_refused {
                        corruption.uncertain_refusals.push(description);
                    }
                }
            }
            Payload::Configuration(members) => {
                meta.configuration = (**members).clone();
                meta.configured_at = Index(index);
            }
            Payload::NoOp => {}
        }
    }

    // Report the files and uploads whose content includes a lost chunk. When an entry builds on
    // lost bytes, the store cannot compute the new chunk, and uses a placeholder ID instead. No
    // stored chunk has such an ID, so every ID that the storage lacks counts as lost, too.
    let is_lost = |id: ChunkId| lost_chunks.contains(&id) || !storage.has_chunk(&id);
    corruption.add_contents(&store, |hash| is_lost(ChunkId(hash.0)));
    Ok((store, meta, corruption))
}

/// Returns whether a lost chunk may have given a command another effect than it had originally.
fn depends_on_lost_chunk(corruption: &Corruption, command: &Bytes, is_refused: bool) -> bool {
    // After one uncertain write, the state itself is uncertain, and so is every later write.
    if corruption.uncertain_writes > 0 {
        return true;
    }

    // If its idempotency key is lost, the retry of a write is applied a second time.
    let may_be_applied_twice = corruption.may_lack_keys
        && request_of(command).is_some_and(|request| request.key.is_some());
    // If a file is lost, a command that needs it, such as a copy or a whole batch, is refused.
    let may_be_wrongly_refused = corruption.missing_files > 0 && is_refused;
    may_be_applied_twice || may_be_wrongly_refused
}

/// Records that the entry which the store has just applied may have had a different effect
/// originally.
fn note_uncertain(corruption: &mut Corruption, store: &FileStore, index: u64) {
    corruption.uncertain_writes += 1;
    // The changes after `index - 1` are those of this entry.
    for change in store.changes_since(index - 1) {
        corruption.uncertain_files.insert(change.name.clone());
        if let ChangeKind::Renamed { from } = &change.kind {
            corruption.uncertain_files.insert(from.clone());
        }
    }
}

/// Returns the lost chunk that may have caused a refusal. `lost_upload_chunk` is a chunk whose loss
/// has removed uploads or parts, if there is one.
fn lost_chunk_behind(refusal: &Refusal, lost_upload_chunk: Option<ChunkId>) -> Option<ChunkId> {
    match refusal {
        Refusal::InBatch { reason, .. } => lost_chunk_behind(reason, lost_upload_chunk),
        Refusal::NoSuchUpload { .. }
        | Refusal::UploadIncomplete { .. }
        | Refusal::NoSuchMultipart { .. }
        | Refusal::NoSuchPart { .. } => lost_upload_chunk,
        _ => None,
    }
}

/// Returns what a restore can use in place of a corrupted chunk of records, if the corruption has
/// hit only the contents of the small files in it.
pub(super) fn stand_in_for(storage: &dyn Storage, id: ChunkId) -> Option<Bytes> {
    let corrupted = storage.unverified_chunk(&id)?;
    stand_in_for_block(ContentHash(id.0), &corrupted).map(Bytes::from)
}

/// Restores a snapshot, leaving out the files and uploads whose records were in the `lost` chunks.
/// Returns the store, a report of what is missing, and the last lost chunk that was skipped.
fn restore(
    storage: &dyn Storage,
    snapshot: &Snapshot,
    lost: &BTreeSet<ChunkId>,
) -> Result<(FileStore, Corruption, Option<ChunkId>), StorageError> {
    let mut empty = FileStore::default();
    if let Some(stored) = storage.chunks() {
        empty.set_chunk_reader(Box::new(WithLost { stored, lost: lost.clone() }));
    }
    if snapshot.chunks.is_empty() {
        return Ok((empty, Corruption::default(), None));
    }

    // Feed the snapshot to the store chunk by chunk. Only chunks known to be lost may be missing.
    let invalid = |error: RestoreError| StorageError::Snapshot(error.to_string());
    let mut restore = empty.restore();
    let mut skipped = None;
    let mut walk = ChunkWalk::new(snapshot.chunks.clone());
    while let Some(id) = walk.next_leaf(storage) {
        let hash = ContentHash(id.0);
        // A chunk of file content need not be fed, because the store reads it on demand. `skip`
        // returns whether this is such a chunk.
        //
        // The walk normally returns the chunks in a list, and not the list itself. So a list
        // appears here only if it cannot be read, and must be handled below as a missing chunk.
        if !is_list(&id) && restore.skip(hash).map_err(invalid)? {
            continue;
        }
        match storage.chunk(&id) {
            Some(bytes) => restore.feed(hash, &bytes).map_err(invalid)?,
            None if !lost.contains(&id) => return Err(storage.chunk_error(id)),
            None => {
                if let Some(stand_in) = stand_in_for(storage, id) {
                    restore.feed(hash, &stand_in).map_err(invalid)?;
                } else {
                    restore.skip_lost();
                    skipped = Some(id);
                }
            }
        }
    }

    // The store can do without lost files and uploads, which `accept_losses` reports. It returns
    // `None` if other parts of the state are lost, such as locks or settings.
    let corruption = match skipped {
        Some(chunk) => restore.accept_losses().ok_or_else(|| storage.chunk_error(chunk))?,
        None => Corruption::default(),
    };
    let store = restore.finish(snapshot.meta.last_included.index.0).map_err(invalid)?;
    Ok((store, corruption, skipped))
}

#[cfg(test)]
mod tests;
