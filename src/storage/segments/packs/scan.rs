//! When a server starts, it scans its packs to rebuild the index of its chunks.
//!
//! A snapshot consists of *chunks*. A *list* is a chunk that names further chunks, so a snapshot is
//! a tree. Chunks are stored in *packs*, which are files with one record for each chunk. But a
//! chunk whose bytes arrived as part of a log entry stays *in the log*: it is read from the segment
//! (the file of the log) that holds that entry.
//!
//! The scan has four steps:
//!
//! 1. `scan_packs` finds the records of all packs. It reads only the header of each record, which
//!    has the chunk's ID and says where the next record begins.
//! 2. `find_lists` reads the snapshot's tree of lists, which shows which chunks are referenced.
//! 3. `find_in_log` adds the chunks that are stored in segments of the log. The records of the
//!    snapshot and of its lists say where those chunks are.
//! 4. `find_in_packs` adds the chunks that step 1 has found.
//!
//! So the content of most chunks is not read here, but [verified](Packs::read) whenever it is read
//! later. Only if one of the snapshot's chunks is not found, the scan is repeated and reads the
//! packs completely.
//!
//! The locations in a list's record can become outdated, because garbage collection moves chunks.
//! So if a list has several intact records, the last one is used. For the same reason, a list that
//! the snapshot does not reference is not kept.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use jangada_raft::ChunkId;

use super::super::Options;
use super::super::payload::{CHUNK_NAME, decode_chunk_header, decode_chunk_id, decode_list};
use super::super::record::{CrcSeed, Record};
use super::super::recovery::{RecoveredLog, recover};
use super::{CHUNK_HEAD, Pack, Packs, Place};
use crate::disk::{DiskError, DiskFiles};
use crate::identity::Identity;
use crate::lists::{is_list, listed, matches_id};
use crate::{FileId, Snapshot, StorageError};

/// How much is read at once where the records of a pack are short.
const READ_AHEAD: u64 = 16 << 10;

/// How much of the packs is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ScanDepth {
    /// Only the header of each record.
    Headers,
    /// Every record in full. This finds the chunks after a corrupted header, and locates the
    /// corruption.
    Records,
}

/// The result of reading a whole pack.
struct PackContents {
    chunks: Vec<(ChunkId, Record)>,
    /// The first offset at which there is something other than a chunk.
    unreadable: Option<u64>,
}

impl Packs {
    /// Builds the index of the chunks on a disk, whose log has been recovered as `log`. It is not
    /// an error if some of the snapshot's chunks are missing.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub(in crate::segments) fn find(
        disk: &impl DiskFiles,
        identity: &Identity,
        options: &Options,
        log: &RecoveredLog,
    ) -> Result<Self, DiskError> {
        let scan = |depth| {
            let mut packs = Self::new(*identity, options.pack_bytes);
            let found = packs.scan_packs(disk, depth)?;
            let in_log = packs.find_lists(disk, log, &found);
            let gone = packs.find_in_log(disk, log, in_log)?;
            packs.find_in_packs(disk, found, options.unreferenced_bytes, depth);

            // If a chunk has vanished from the log and has no copy in a pack, note where it was, so
            // that the error for the lost chunk can name a file and an offset.
            let lost = gone.into_iter().filter(|(id, _)| !packs.has(id));
            let first_lost = lost.map(|(_, place)| (place.pack, place.at)).min();
            packs.unreadable = packs.unreadable.or(first_lost);
            Ok::<_, DiskError>(packs)
        };

        let packs = scan(ScanDepth::Headers)?;
        if !packs.lacks_chunk() {
            return Ok(packs);
        }
        drop(packs);
        scan(ScanDepth::Records)
    }

    /// Returns whether a chunk or a list of the snapshot was not found.
    pub(in crate::segments) fn lacks_chunk(&self) -> bool {
        self.chunks.without_place().next().is_some()
    }

    /// Returns whether a list of the snapshot is lost. In that case, it is not known which chunks
    /// the snapshot references, nor which files hold them.
    pub(in crate::segments) fn lacks_list(&self) -> bool {
        self.chunks.without_place().any(is_list)
    }

    /// Registers the packs on the disk, and returns the chunks in them, in order.
    fn scan_packs(
        &mut self,
        disk: &impl DiskFiles,
        depth: ScanDepth,
    ) -> Result<Vec<(ChunkId, Place)>, DiskError> {
        let mut found = Vec::new();
        for file in disk.files()? {
            let FileId::Pack(number) = file else { continue };
            let bytes = match depth {
                ScanDepth::Headers => {
                    // Read zero bytes, for the side effect: `read_prefix` syncs what an earlier
                    // process left unsynced in the file, and drops it from the page cache.
                    disk.read_prefix(file, 0)?;
                    let bytes = disk.size(file)?;
                    read_headers(disk, file, bytes, &mut found)?;
                    bytes
                }
                ScanDepth::Records => {
                    let bytes = disk.read(file)?;
                    let pack = read_pack(&self.identity, file, &bytes);
                    self.unreadable = self.unreadable.or(pack.unreadable.map(|at| (file, at)));
                    found.extend(pack.places(file));
                    bytes.len() as u64
                }
            };

            self.files.insert(file, Pack::closed(bytes));
            self.next_pack = number + 1;
        }
        Ok(found)
    }

    /// Reads the lists of the snapshot, and counts all references. Returns the chunks that the
    /// snapshot or its lists locate in the log.
    fn find_lists(
        &mut self,
        disk: &impl DiskFiles,
        RecoveredLog { snapshot, in_log, .. }: &RecoveredLog,
        found: &[(ChunkId, Place)],
    ) -> Vec<(ChunkId, Place)> {
        // Begin with the locations that the snapshot's own record states.
        let log_place = |segment, at, length| Place { pack: FileId::Log(segment), at, length };
        let mut in_log: Vec<_> = in_log
            .iter()
            .map(|location| {
                let id = snapshot.chunks[location.chunk as usize];
                (id, log_place(location.segment, location.at, location.length as usize))
            })
            .collect();

        // The packs may hold several records of the same list.
        let mut copies = BTreeMap::<ChunkId, Vec<Place>>::new();
        for (id, place) in found.iter().filter(|(id, _)| is_list(id)) {
            copies.entry(*id).or_default().push(*place);
        }

        // Walk the tree of lists, and use the last intact record of each. `retain` adds a reference
        // to each chunk that the snapshot names, and `add_list` to each chunk that a list names.
        self.retain(snapshot.chunks.iter().copied());
        let mut unread_lists: Vec<_> = snapshot.chunks.iter().copied().filter(is_list).collect();
        while let Some(id) = unread_lists.pop() {
            for copy in copies.remove(&id).into_iter().flatten().rev() {
                let Some(record) = copy.read_record(disk, &self.identity) else { continue };
                let Some((list, places)) = decode_list(&id, &record) else { continue };
                unread_lists.extend(listed(list).filter(is_list));
                for (chunk, (segment, at, length)) in places {
                    in_log.push((chunk, log_place(segment, at, length)));
                }
                self.add_list(id, Bytes::copy_from_slice(list));
                self.add_place(id, copy);
                break;
            }
        }

        in_log.retain(|(id, _)| !is_list(id));
        in_log
    }

    /// Adds the chunks in `in_log` to the index. A chunk whose segment has been removed or
    /// truncated is not added, but returned. It need not be lost, because garbage collection may
    /// have copied it to a pack.
    fn find_in_log(
        &mut self,
        disk: &impl DiskFiles,
        log: &RecoveredLog,
        in_log: Vec<(ChunkId, Place)>,
    ) -> Result<Vec<(ChunkId, Place)>, DiskError> {
        // `sizes` has a key for each existing file. Its value is `None` until the first chunk in
        // that file comes up. Then the size is looked up, and the file is registered.
        let mut sizes: BTreeMap<_, _> =
            disk.files()?.into_iter().map(|file| (file, None)).collect();
        let mut gone = Vec::new();
        for (id, place @ Place { pack: file, at, length }) in in_log {
            let file_size = match sizes.get_mut(&file) {
                None => 0,
                Some(Some(bytes)) => *bytes,
                Some(unknown) => {
                    let bytes = *unknown.insert(disk.size(file)?);
                    // The log needs its segments from `log.beginning` on. An earlier segment is
                    // kept only for its chunks, so garbage collection treats it like a full pack.
                    let is_needed = file >= FileId::Log(log.beginning.file);
                    let pack = if is_needed { Pack::of_log() } else { Pack::closed(bytes) };
                    self.files.insert(file, pack);
                    bytes
                }
            };

            let is_past_end = at.checked_add(length as u64).is_none_or(|end| end > file_size);
            if is_past_end {
                gone.push((id, place));
            } else if self.chunks.place(&id).is_none() {
                self.add_place(id, place);
            }
        }
        Ok(gone)
    }

    /// Adds the chunks in the packs to the index. Chunks that the snapshot does not reference are
    /// kept up to a total of `max_unreferenced` bytes. If a list is lost, all chunks are kept,
    /// because the list may have named any of them.
    fn find_in_packs(
        &mut self,
        disk: &impl DiskFiles,
        found: Vec<(ChunkId, Place)>,
        max_unreferenced: u64,
        depth: ScanDepth,
    ) {
        let mut budget = if self.lacks_list() { u64::MAX } else { max_unreferenced };
        for (id, place) in found.into_iter().filter(|(id, _)| !is_list(id)) {
            let known = self.chunks.get(&id);
            let is_unreferenced = known.is_none();
            if is_unreferenced && budget < place.record_bytes() {
                continue;
            }

            // A snapshot is saved only after its chunks are durable, so the first copy of a
            // referenced chunk is complete. A copy is the first if its chunk has no place in the
            // index yet. A further copy, or an unreferenced chunk, may have been torn by a crash,
            // so verify its hash. That is not necessary after a full scan, which has checked the
            // CRC of every record.
            let was_durable = known.is_some_and(|chunk| chunk.place.is_none());
            let may_be_torn = depth == ScanDepth::Headers && !was_durable;
            if may_be_torn && !place.holds_intact(disk, &id) {
                continue;
            }

            if is_unreferenced {
                budget -= place.record_bytes();
                // Keep the chunk until the next snapshot is durable, as if it had just been stored.
                // That lets an interrupted snapshot transfer resume. The 0 is the number of
                // snapshots that have been saved since the server started.
                self.hold(id, 0);
            }
            self.add_place(id, place);
        }
    }
}

/// Returns the chunks and the lists of a snapshot. The contents of a list that is not in `lists`
/// are left out.
pub(super) fn reachable(
    snapshot: &Snapshot,
    lists: &BTreeMap<ChunkId, Bytes>,
) -> BTreeSet<ChunkId> {
    let mut found = BTreeSet::new();
    let mut unvisited = snapshot.chunks.to_vec();
    while let Some(id) = unvisited.pop() {
        let is_new = found.insert(id);
        if is_new && let Some(list) = lists.get(&id) {
            unvisited.extend(listed(list));
        }
    }
    found
}

impl Place {
    /// Reads the bytes at this place, and returns whether they match the chunk's hash.
    fn holds_intact(&self, disk: &impl DiskFiles, id: &ChunkId) -> bool {
        let bytes = disk.read_range(self.pack, self.at, self.length);
        bytes.is_ok_and(|bytes| matches_id(id, &bytes))
    }
}

impl PackContents {
    fn places(self, pack: FileId) -> impl Iterator<Item = (ChunkId, Place)> {
        self.chunks.into_iter().map(move |(id, record)| {
            let at = record.at + CHUNK_HEAD;
            let length = record.length - CHUNK_NAME;
            (id, Place { pack, at: at as u64, length })
        })
    }
}

/// Adds the chunks and lists of a pack to `found`, reading only the headers of their records. Stops
/// at `size`, the end of the pack, or at the first bytes that are not such a header.
fn read_headers(
    disk: &impl DiskFiles,
    pack: FileId,
    size: u64,
    found: &mut Vec<(ChunkId, Place)>,
) -> Result<(), DiskError> {
    let mut at = 0;
    // The bytes from offset `at` on that have been read already.
    let mut buffer = Bytes::new();
    let mut read_size = CHUNK_HEAD as u64;
    while at + CHUNK_HEAD as u64 <= size {
        if buffer.len() < CHUNK_HEAD {
            buffer = disk.read_range(pack, at, read_size.min(size - at) as usize)?;
        }
        let Some((id, length)) = decode_chunk_header(&buffer) else { break };

        let place = Place { pack, at: at + CHUNK_HEAD as u64, length };
        let record_bytes = place.record_bytes();
        at += record_bytes;
        buffer = buffer.slice(buffer.len().min(record_bytes as usize)..);
        // After a short record, more short ones are likely, so read several headers at once.
        read_size = if record_bytes < READ_AHEAD / 2 { READ_AHEAD } else { CHUNK_HEAD as u64 };
        if at <= size {
            found.push((id, place));
        }
    }
    Ok(())
}

/// Finds every intact record in a pack, including those after corrupted bytes.
fn read_pack(identity: &Identity, file: FileId, bytes: &[u8]) -> PackContents {
    let crc_seed = CrcSeed::new(identity, file);
    let mut contents = PackContents { chunks: Vec::new(), unreadable: None };
    let mut at = 0;
    loop {
        let next = Record::read(bytes, at, crc_seed).or_else(|| {
            // Most packs end in zeros. Anything else is corruption, so search for the next record.
            let rest = &bytes[at..];
            let first_nonzero = at + rest.iter().position(|byte| *byte != 0)?;
            contents.unreadable.get_or_insert(at as u64);
            // Round down, because records begin at multiples of 8 bytes. The minimum sequence
            // number, 1, excludes nothing: all records in packs have that number.
            Record::search(bytes, first_nonzero / 8 * 8, crc_seed, 1).next()
        });
        let Some(record) = next else { return contents };
        if let Some(id) = decode_chunk_id(&record, bytes)
            && record.kind.is_in_packs()
        {
            contents.chunks.push((id, record));
        }
        at = record.end;
    }
}

/// Returns the records of the snapshot's chunks and lists that have exactly one copy in the packs.
/// The simulation picks the chunks that it corrupts from these records.
///
/// # Errors
/// If the disk is corrupted already.
pub(crate) fn single_copy_chunks(
    disk: &impl DiskFiles,
    identity: &Identity,
) -> Result<Vec<(FileId, Record)>, StorageError> {
    let log = recover(disk, identity, &Options::default())?;
    let packs = Packs::find(disk, identity, &Options::default(), &log)?;
    let referenced = reachable(&log.snapshot, &packs.lists);

    let mut records = BTreeMap::<ChunkId, Vec<(FileId, Record)>>::new();
    for file in disk.files()? {
        if matches!(file, FileId::Pack(_)) {
            for (id, record) in read_pack(identity, file, &disk.read(file)?).chunks {
                records.entry(id).or_default().push((file, record));
            }
        }
    }
    records.retain(|id, copies| copies.len() == 1 && referenced.contains(id));
    Ok(records.into_values().flatten().collect())
}
