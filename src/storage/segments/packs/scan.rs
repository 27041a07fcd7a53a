//! Finds the chunks on a disk when a server starts.
//!
//! How long a server takes to start must not depend on the size of the chunks. So they are not read
//! here, but [verified](Packs::read) whenever they are read later. The header of each record in a
//! pack says where the next one begins, and the record of the snapshot says where its chunks in the
//! log are. Packs are read completely only if one of the snapshot's chunks is not found like this.

use std::collections::{BTreeMap, BTreeSet};

use jangada_raft::ChunkId;

use super::super::payload::{CHUNK_NAME, ChunkInLog, decode_chunk_header, decode_chunk_id};
use super::super::record::{CrcSeed, Record, RecordKind};
use super::super::recovery::{RecoveredLog, recover};
use super::super::{Identity, Options};
use super::{CHUNK_HEAD, Pack, Packs, Place};
use crate::disk::{DiskError, DiskFiles};
use crate::{FileId, StorageError};

/// How much of the packs is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ScanDepth {
    Headers,
    /// Everything: finds the chunks behind a damaged header, and where the damage is.
    Records,
}

struct PackContents {
    chunks: Vec<(ChunkId, Record)>,
    /// The first offset at which there is something other than a chunk.
    unreadable: Option<u64>,
}

impl Packs {
    /// Finds the chunks on a disk with this log. Some of the snapshot's chunks may be missing.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub(in crate::segments) fn find(
        disk: &impl DiskFiles,
        identity: &Identity,
        options: &Options,
        log: &RecoveredLog,
    ) -> Result<Self, DiskError> {
        let find = |depth| {
            let mut packs = Self::new(*identity, options.pack_bytes);
            packs.find_in_packs(disk, log, options.unreferenced_bytes, depth)?;
            packs.find_in_log(disk, log)?;
            Ok::<_, DiskError>(packs)
        };
        let packs = find(ScanDepth::Headers)?;
        let has_all = log.snapshot.chunks.iter().all(|id| packs.places.contains_key(id));
        if has_all { Ok(packs) } else { find(ScanDepth::Records) }
    }

    /// Finds the chunks in the packs. Those that the snapshot does not reference are kept as far as
    /// they fit into `spare` bytes.
    fn find_in_packs(
        &mut self,
        disk: &impl DiskFiles,
        RecoveredLog { snapshot, in_log, .. }: &RecoveredLog,
        mut spare: u64,
        depth: ScanDepth,
    ) -> Result<(), DiskError> {
        let referenced: BTreeSet<_> = snapshot.chunks.iter().copied().collect();
        let in_log: BTreeSet<_> =
            in_log.iter().map(|it| snapshot.chunks[it.chunk as usize]).collect();
        for file in disk.files()? {
            let FileId::Pack(number) = file else { continue };
            let (found, bytes) = match depth {
                ScanDepth::Headers => {
                    // Syncs what an earlier process left unsynced, and drops it from the page
                    // cache.
                    disk.read_prefix(file, 0)?;
                    let bytes = disk.size(file)?;
                    (read_headers(disk, file, bytes)?, bytes)
                }
                ScanDepth::Records => {
                    let bytes = disk.read(file)?;
                    let found = read_pack(&self.identity, file, &bytes);
                    self.unreadable = self.unreadable.or(found.unreadable.map(|at| (file, at)));
                    (found.places(file).collect(), bytes.len() as u64)
                }
            };
            // Nothing is added to it any more, so its unused space counts as dead.
            let pack = Pack { bytes, used: bytes, live: 0, in_log: false };
            self.packs.insert(file, pack);
            self.next_pack = number + 1;
            for (id, place) in found {
                // A referenced chunk was durable before the snapshot. What a crash tore is another
                // copy of one, or not referenced yet.
                let was_durable = referenced.contains(&id)
                    && !in_log.contains(&id)
                    && !self.places.contains_key(&id);
                if depth == ScanDepth::Headers && !was_durable && !place.has(disk, &id) {
                    continue;
                }
                if !referenced.contains(&id) {
                    let Some(rest) = spare.checked_sub(place.record_bytes()) else { continue };
                    spare = rest;
                }
                self.add_place(id, place);
            }
        }
        Ok(())
    }

    /// Finds the chunks of the snapshot that are in the log. One whose segment has been removed or
    /// truncated is left out, unless it has been rewritten to a pack.
    fn find_in_log(&mut self, disk: &impl DiskFiles, log: &RecoveredLog) -> Result<(), DiskError> {
        let mut by_segment = BTreeMap::<_, Vec<_>>::new();
        for chunk in &log.in_log {
            by_segment.entry(FileId::Log(chunk.segment)).or_default().push(chunk);
        }
        let there: BTreeSet<_> = disk.files()?.into_iter().collect();
        for (file, chunks) in by_segment {
            let bytes = if there.contains(&file) { disk.size(file)? } else { 0 };
            if bytes > 0 {
                let in_log = file >= FileId::Log(log.beginning.file);
                // The size of files that the log needs is counted there.
                let size = if in_log { 0 } else { bytes };
                self.packs.insert(file, Pack { bytes: size, used: size, live: 0, in_log });
            }
            for ChunkInLog { chunk, at, length, .. } in chunks {
                let id = log.snapshot.chunks[*chunk as usize];
                if self.places.contains_key(&id) {
                    continue;
                }
                if at.checked_add(*length).is_some_and(|end| end <= bytes) {
                    let length = *length as usize;
                    self.add_place(id, Place { pack: file, at: *at, length, generation: 0 });
                } else {
                    self.unreadable.get_or_insert((file, *at));
                }
            }
        }
        Ok(())
    }
}

impl Place {
    fn has(&self, disk: &impl DiskFiles, id: &ChunkId) -> bool {
        let bytes = disk.read_range(self.pack, self.at, self.length);
        bytes.is_ok_and(|bytes| *blake3::hash(&bytes).as_bytes() == id.0)
    }
}

impl PackContents {
    fn places(self, pack: FileId) -> impl Iterator<Item = (ChunkId, Place)> {
        self.chunks.into_iter().map(move |(id, record)| {
            let (at, length) = (record.at + CHUNK_HEAD, record.length - CHUNK_NAME);
            (id, Place { pack, at: at as u64, length, generation: 0 })
        })
    }
}

/// Returns the chunks of a pack of this size, up to the first record whose header is not that of a
/// chunk.
fn read_headers(
    disk: &impl DiskFiles,
    pack: FileId,
    size: u64,
) -> Result<Vec<(ChunkId, Place)>, DiskError> {
    let (mut at, mut found) = (0, Vec::new());
    while at + CHUNK_HEAD as u64 <= size {
        let header = disk.read_range(pack, at, CHUNK_HEAD)?;
        let Some((id, length)) = decode_chunk_header(&header) else { break };
        let place = Place { pack, at: at + CHUNK_HEAD as u64, length, generation: 0 };
        at += place.record_bytes();
        if at <= size {
            found.push((id, place));
        }
    }
    Ok(found)
}

fn read_pack(identity: &Identity, file: FileId, bytes: &[u8]) -> PackContents {
    let crc_seed = CrcSeed::new(identity, file);
    let mut contents = PackContents { chunks: Vec::new(), unreadable: None };
    let mut at = 0;
    loop {
        let next = Record::read(bytes, at, crc_seed);
        let next = next.or_else(|| {
            // Most packs end in zeros.
            let rest = &bytes[at..];
            let place = at + rest.iter().position(|byte| *byte != 0)?;
            contents.unreadable.get_or_insert(at as u64);
            Record::search(bytes, place / 8 * 8, crc_seed, 1).next()
        });
        let Some(record) = next else { return contents };
        if let Some(id) =
            decode_chunk_id(&record, bytes).filter(|_| record.kind == RecordKind::Chunk)
        {
            contents.chunks.push((id, record));
        }
        at = record.end;
    }
}

/// Returns the records of those chunks of a disk's snapshot that are in the packs only once.
///
/// # Errors
/// If the disk is damaged already.
pub(crate) fn single_copy_chunks(
    disk: &impl DiskFiles,
    identity: &Identity,
) -> Result<Vec<(FileId, Record)>, StorageError> {
    let snapshot = recover(disk, identity)?.snapshot;
    let mut records = BTreeMap::<ChunkId, Vec<(FileId, Record)>>::new();
    for file in disk.files()? {
        if matches!(file, FileId::Pack(_)) {
            for (id, record) in read_pack(identity, file, &disk.read(file)?).chunks {
                records.entry(id).or_default().push((file, record));
            }
        }
    }
    records.retain(|id, copies| copies.len() == 1 && snapshot.chunks.contains(id));
    Ok(records.into_values().flatten().collect())
}
