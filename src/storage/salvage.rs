//! A salvage is the last resort for a cluster that has permanently lost its majority. It turns the
//! data of one surviving server into a new cluster, with that server as its only member.
//!
//! The new cluster has a new uuid, so servers of the old one are ignored until they join it.
//!
//! This module has the steps that real data directories (`directory/salvage.rs`) and the disks of a
//! sandbox (`server_disk.rs`) share: copying the snapshot and the entries to a fresh log, and
//! appending the configuration of the new cluster.

use std::fmt;

use bytes::Bytes;
use jangada_raft::{
    ChunkId, Configuration, Entry, Index, Payload, PersistentState, Position, Term, Time,
};
use uuid::Uuid;

use super::disk::Disk;
use super::lists::{ChunkWalk, is_list};
use super::segments::{LostEntries, SegmentLog, Tolerance};
use super::{ChunkReader, ChunkWrite, MAX_CHUNK_BYTES, Storage, StorageError};
use crate::identity::Identity;

/// How many bytes of entries or chunks are copied before the salvage waits for the disk. A log
/// fails if too many of its writes are waiting.
const COPY_BATCH_BYTES: u64 = 8 << 20;

/// The report of a salvage, which says what data the surviving server had. Whatever the old cluster
/// acknowledged after `last` is lost. Some of the entries between `snapshot` and `last` may never
/// have been committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salvage {
    /// The last entry of the server's log.
    pub last: Position,
    /// The last entry that the server's snapshot covers: everything up to here was committed.
    pub snapshot: Position,
    /// The cluster that the server belonged to.
    pub old_cluster: Uuid,
    /// The cluster that the server now forms on its own.
    pub new_cluster: Uuid,
    /// The chunks of the snapshot that could not be read. If there are any, some files are
    /// corrupted or missing.
    pub lost_chunks: Vec<ChunkId>,
}

/// What a disk that is being salvaged has lost.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskLosses {
    /// The chunks and lists of the snapshot that cannot be read.
    pub chunks: Vec<ChunkId>,
    /// The entries after the snapshot that cannot be read.
    pub entries: LostEntries,
}

impl DiskLosses {
    /// Returns whether nothing is lost.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Why a disk cannot be salvaged. A salvage that fails has changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SalvageError {
    /// The server has not been stopped.
    #[error("it is running: stop this server and every other server of its cluster first")]
    Running,
    /// The server has no configuration to start from.
    #[error(
        "it does not know the members yet, because it was still joining: there is nothing to \
         salvage"
    )]
    Joining,
    /// The old disk cannot be read, or the new one cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The disk has lost a chunk that a server needs to start.
    #[error(
        "{0}. A server needs it to restore its state, and could not start without it. If another \
         server is left, salvage that one; otherwise create a new cluster and restore a backup, or \
         run `jangada archive restore`"
    )]
    NeedsChunk(StorageError),
    /// The log has lost a record that its snapshot does not make up for, such as a later entry.
    #[error(
        "{0}. If another server is left, salvage that one; otherwise create a new cluster and \
         restore a backup, or run `jangada archive restore`"
    )]
    NeedsRecord(StorageError),
    /// There is no space for the data on the new disk.
    #[error("there is not enough disk space for its data: free some space, then try again")]
    NoRoom,
}

/// Formats the whole report as one line: what may be missing, and what counts as committed now.
impl fmt::Display for Salvage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { last, snapshot, old_cluster, new_cluster, lost_chunks } = self;
        write!(
            f,
            "is now the only member of the new cluster {new_cluster}, and has left the old \
             cluster {old_cluster}; "
        )?;
        write!(
            f,
            "its log ends at entry {last}, so any later writes are lost, even if they were \
             acknowledged"
        )?;

        let count = last.index - snapshot.index;
        if count > 0 {
            write!(
                f,
                "; the {count} log entries from index {} on are now treated as committed, so \
                 writes that were never acknowledged may take effect",
                snapshot.index.next()
            )?;
        }

        if !lost_chunks.is_empty() {
            write!(
                f,
                "; {} of the chunks of its files cannot be read: if another server is left, \
                 salvage that one instead",
                lost_chunks.len()
            )?;
        }
        Ok(())
    }
}

/// Returns the state with which to format the log that will receive a copy of `old`.
pub(super) fn salvaged_state(old: &dyn Storage) -> PersistentState {
    let PersistentState { current_term, voted_for, snapshot, .. } = old.load().persistent;
    PersistentState { current_term, voted_for, snapshot, ..PersistentState::default() }
}

/// Copies a server's snapshot and entries from `old` to `fresh`, which must have been formatted
/// with the [`salvaged_state`] of `old`. In the copy, makes the server the only member of the new
/// cluster. Chunks that the old disk has lost remain lost in the copy.
///
/// # Errors
/// If anything else cannot be read, or something cannot be written.
pub(super) fn copy_to_new_cluster<D: Disk>(
    old: &dyn Storage,
    fresh: &mut SegmentLog<D>,
    old_identity: &Identity,
    new_cluster: Uuid,
    tolerance: Tolerance,
) -> Result<Salvage, SalvageError> {
    let mut last = fresh.load().persistent.snapshot.last_included.index;

    // Copy the snapshot. Its chunks must be durable before its record is written.
    let mut lost_chunks = Vec::new();
    if let Some(snapshot) = old.snapshot() {
        lost_chunks = copy_chunks(old, fresh, ChunkWalk::new(snapshot.chunks.clone()), tolerance)?;
        // Keep the log (`true`), because `fresh` was formatted to begin after this snapshot.
        fresh.save_snapshot(snapshot, true);
    }

    // Copy the entries after the snapshot. Wait for the disk after each batch, because the log
    // fails if too many bytes are waiting to be written.
    loop {
        let entries = old.read(last, Index(u64::MAX), COPY_BATCH_BYTES);
        if entries.is_empty() {
            break;
        }
        let first = last.next();
        last = Index(last.0 + entries.len() as u64);
        fresh.append(first, entries);
        flush_log(fresh)?;
    }

    let salvage = force_new_cluster(fresh, old_identity, new_cluster)?;
    flush_log(fresh)?;
    Ok(Salvage { lost_chunks, ..salvage })
}

/// Durably copies the chunks of a snapshot. Returns the IDs of the chunks that the old disk has
/// lost.
fn copy_chunks<D: Disk>(
    old: &dyn Storage,
    fresh: &mut SegmentLog<D>,
    mut walk: ChunkWalk,
    tolerance: Tolerance,
) -> Result<Vec<ChunkId>, SalvageError> {
    let mut lost_chunks = Vec::new();
    let mut unflushed_bytes = 0;
    let mut last_write = ChunkWrite(0);
    while let Some(id) = walk.advance() {
        // A chunk or a list may occur several times, for example in copies of a file.
        if fresh.has_chunk(&id) {
            continue;
        }

        let bytes = match old.chunk(&id).ok_or_else(|| old.chunk_error(id)) {
            Ok(bytes) => bytes,
            Err(error @ StorageError::ChunkLost { .. }) => {
                // A list is a chunk that holds the IDs of other chunks. If a list is lost, the
                // report cannot name those chunks. `Tolerance::Chunks` accepts only losses that the
                // report can name, so fail in that case. `Tolerance::Structure` accepts lost lists
                // too.
                if is_list(&id) && tolerance == Tolerance::Chunks {
                    return Err(SalvageError::NeedsChunk(error));
                }
                lost_chunks.push(id);
                remains_of(old, id)
            }
            Err(error) => return Err(error.into()),
        };
        if is_list(&id) {
            walk.enter(&bytes, 0);
        }

        unflushed_bytes += bytes.len() as u64;
        last_write = fresh.put_chunk(id, bytes);
        if unflushed_bytes >= COPY_BATCH_BYTES {
            flush_chunks(fresh, last_write)?;
            unflushed_bytes = 0;
        }
    }

    flush_chunks(fresh, last_write)?;
    Ok(lost_chunks)
}

/// Returns what the new disk stores in place of a lost chunk: its corrupted bytes, because small
/// files among them may be intact, or else an empty placeholder. Neither matches the chunk's hash,
/// so the chunk counts as corrupted on the new disk too.
fn remains_of(old: &dyn Storage, id: ChunkId) -> Bytes {
    // A list is followed without being verified again, so its corrupted bytes must not be stored.
    if is_list(&id) {
        return Bytes::new();
    }
    let corrupted = old.unverified_chunk(&id);
    corrupted.filter(|bytes| bytes.len() <= MAX_CHUNK_BYTES).unwrap_or_default()
}

/// Waits until the chunk writes up to `last_write` are durable. Fails if the disk has no space for
/// them.
fn flush_chunks<D: Disk>(
    log: &mut SegmentLog<D>,
    last_write: ChunkWrite,
) -> Result<(), SalvageError> {
    let last_durable = flush_log(log)?;
    if last_durable < last_write { Err(SalvageError::NoRoom) } else { Ok(()) }
}

/// Waits for the disk, and returns the last chunk write that is durable.
pub(super) fn flush_log<D: Disk>(log: &mut SegmentLog<D>) -> Result<ChunkWrite, SalvageError> {
    log.flush(Time::default());
    let durable = log.durable(Time::default())?;
    if log.is_full() { Err(SalvageError::NoRoom) } else { Ok(durable.chunks) }
}

/// Makes a server the only member of its cluster, by appending a configuration entry in the next
/// term. Returns the report of the salvage.
pub(super) fn force_new_cluster(
    storage: &mut impl Storage,
    old: &Identity,
    new_cluster: Uuid,
) -> Result<Salvage, SalvageError> {
    let state = storage.load().persistent;
    let last = match state.log.last() {
        Some(entry) => {
            Position::new(entry.term, Index(state.base.index.0 + state.log.len() as u64))
        }
        None => state.base,
    };
    let snapshot = state.snapshot.last_included;
    // A server with neither entries nor a configuration has received nothing since it joined.
    if last.index == Index(0) && state.snapshot.configuration == Configuration::default() {
        return Err(SalvageError::Joining);
    }

    let term = Term(state.current_term.0 + 1);
    storage.save_vote(term, None);
    let configuration = Configuration::new([old.server]);
    let entry = Entry { term, payload: Payload::Configuration(configuration.into()) };
    storage.append(last.index.next(), vec![entry].into());
    // Clear the flag `recovering`, which would keep the server from voting for itself.
    storage.save_recovered();
    Ok(Salvage { last, snapshot, old_cluster: old.cluster, new_cluster, lost_chunks: Vec::new() })
}
