//! Computes the content hashes of archived files. A restore into a cluster needs the hash of every
//! file before it stores any file. Some files that were uploaded in parts have no recorded hash, so
//! the restore first reads and hashes those files.
//!
//! That may take hours, so the work is resumable. A file is divided into fixed-size *segments*, and
//! each segment is hashed as a BLAKE3 subtree. A [spool](super::spool), which is a local file that
//! survives an interruption, records the results for the next attempt.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

use blake3::Hasher;
use blake3::hazmat::{
    ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root,
};
use futures_util::TryStreamExt;
use jangada_files::ContentHash;

use super::Chunks;
use super::spool::open_spool;
use crate::Result;

/// Identifies a segment by the number of its file, and by its own number within that file.
type SegmentId = (u32, u32);

/// The size of a record in the spool: the file number, the segment number, the segment's hash and a
/// checksum.
const RECORD_BYTES: usize = 4 + 4 + 32 + 8;

/// Hashes files segment by segment, and records each segment's hash in a spool.
pub(crate) struct Hashes {
    /// The size of a segment, which is a power of two, and at least 1 KiB.
    segment_bytes: u64,
    /// The hashes from earlier attempts, by file number and segment number. If a file has only one
    /// segment, the entry is the hash of the whole file.
    known: BTreeMap<SegmentId, ChainingValue>,
    spool: Option<File>,
}

impl Hashes {
    /// Opens the spool, if a path is given, and loads the intact records of earlier attempts.
    pub(crate) fn open(spool: Option<&Path>, segment_bytes: u64) -> Self {
        let mut hashes = Self { segment_bytes, known: BTreeMap::new(), spool: None };
        let Some(mut spool) = spool.and_then(open_spool) else { return hashes };

        let mut reader = BufReader::new(&spool);
        let mut record = [0; RECORD_BYTES];
        let mut end = 0;
        while reader.read_exact(&mut record).is_ok()
            && let Some((segment_id, hash)) = decode(&record)
        {
            hashes.known.insert(segment_id, hash);
            end += RECORD_BYTES as u64;
        }

        // New records go after the last intact record, and overwrite any torn or corrupted one.
        if spool.seek(SeekFrom::Start(end)).is_ok() {
            hashes.spool = Some(spool);
        }
        hashes
    }

    /// Returns the hash of the file with this `number`, and reads only the segments that are not
    /// hashed yet. `extents` are the byte ranges of chunks that make up the file's content.
    /// `progress` is called with the size of each piece that has been processed.
    pub(crate) async fn of_file(
        &mut self,
        number: u32,
        chunks: &Chunks,
        extents: &[(ContentHash, Range<usize>)],
        progress: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<ContentHash> {
        let size: u64 = extents.iter().map(|(_, range)| range.len() as u64).sum();
        if size == 0 {
            return Ok(blake3::hash(&[]).into());
        }

        // Skip the segments of earlier attempts.
        let recorded = (0..).map_while(|segment| self.known.get(&(number, segment)).copied());
        let mut segments = Vec::from_iter(recorded);
        let mut offset = size.min(segments.len() as u64 * self.segment_bytes);
        progress(offset);

        // Hash the remaining segments, and record each as soon as it is complete.
        let rest = extents_from(extents, offset);
        let mut stream = chunks.stream(&rest);
        let mut hasher = Hasher::new();
        while let Some(pieces) = stream.try_next().await? {
            for mut piece in pieces {
                progress(piece.len() as u64);
                while !piece.is_empty() {
                    // BLAKE3 must know where in the file a new subtree begins.
                    if hasher.count() == 0 {
                        hasher.set_input_offset(offset);
                    }
                    let left_in_segment = (self.segment_bytes - hasher.count()) as usize;
                    let part = piece.split_to(left_in_segment.min(piece.len()));
                    hasher.update(&part);
                    offset += part.len() as u64;

                    let is_segment_complete =
                        hasher.count() == self.segment_bytes || offset == size;
                    if is_segment_complete {
                        let is_only_segment = size <= self.segment_bytes;
                        let hash = if is_only_segment {
                            hasher.finalize().into()
                        } else {
                            hasher.finalize_non_root()
                        };
                        self.record((number, segments.len() as u32), hash);
                        segments.push(hash);
                        hasher = Hasher::new();
                    }
                }
            }
        }

        // Merge the subtrees. The hash of a file's only segment is already the root.
        let root = match halves(&segments) {
            Some((left, right)) => merge_subtrees_root(&join(left), &join(right), Mode::Hash),
            None => segments[0].into(),
        };
        Ok(root.into())
    }

    /// Appends the hash of a segment to the spool.
    fn record(&mut self, segment_id: SegmentId, hash: ChainingValue) {
        let Some(spool) = &mut self.spool else { return };
        if spool.write_all(&encode(segment_id, hash)).is_err() {
            // The restore can continue without the spool.
            self.spool = None;
        }
    }
}

/// Returns the extents of a file's content without its first `offset` bytes.
fn extents_from(
    extents: &[(ContentHash, Range<usize>)],
    mut offset: u64,
) -> Vec<(ContentHash, Range<usize>)> {
    let mut rest = Vec::new();
    for (id, range) in extents {
        let skipped = offset.min(range.len() as u64) as usize;
        offset -= skipped as u64;
        if skipped < range.len() {
            rest.push((*id, range.start + skipped..range.end));
        }
    }
    rest
}

/// Splits subtrees as BLAKE3 does: the left side gets the largest power of two that is less than
/// their number. Returns `None` for a single subtree.
fn halves(subtrees: &[ChainingValue]) -> Option<(&[ChainingValue], &[ChainingValue])> {
    let left = 1 << (subtrees.len() - 1).checked_ilog2()?;
    Some(subtrees.split_at(left))
}

/// Merges consecutive subtrees into one subtree that is not the root, and returns its hash.
fn join(subtrees: &[ChainingValue]) -> ChainingValue {
    match halves(subtrees) {
        Some((left, right)) => merge_subtrees_non_root(&join(left), &join(right), Mode::Hash),
        None => subtrees[0],
    }
}

/// Encodes a record of the spool. The checksum at its end is a truncated hash of the other fields.
fn encode((file, segment): SegmentId, hash: ChainingValue) -> Vec<u8> {
    let mut record = [&file.to_le_bytes()[..], &segment.to_le_bytes(), &hash].concat();
    let checksum = blake3::hash(&record);
    record.extend(&checksum.as_bytes()[..RECORD_BYTES - record.len()]);
    record
}

/// Decodes a record of the spool. Returns `None` if its checksum does not match.
fn decode(record: &[u8]) -> Option<(SegmentId, ChainingValue)> {
    let (file, rest) = record.split_first_chunk()?;
    let (segment, rest) = rest.split_first_chunk()?;
    let segment_id = (u32::from_le_bytes(*file), u32::from_le_bytes(*segment));
    let hash = *rest.first_chunk()?;
    let has_valid_checksum = encode(segment_id, hash) == record;
    has_valid_checksum.then_some((segment_id, hash))
}
