//! The stored format of a snapshot's blocks. A block is a sequence of postcard records, each of
//! which describes a file, a session, an upload or another item of the store. The rules for where a
//! block ends are here, too.
//!
//! The content of a file is a sequence of pieces, which follow the block as chunks of their own,
//! and a *tail*: the remaining bytes, which are stored inside the block. In a large file, each
//! *run* of `RUN_PIECES` consecutive pieces is described by a block of its own.
//!
//! Whether a block ends after an item is decided by a hash of the item's uuid or ID, which serves
//! as a random number that is the same in every snapshot. The boundaries therefore stay in place
//! when other items come and go, and the next snapshot can reuse most blocks.

use std::collections::VecDeque;
use std::rc::Rc;

use serde::{Deserialize, Serialize, Serializer};
use uuid::Uuid;

use crate::content::chunk_cache::DurableBlock;
use crate::content::lost::LostTail;
use crate::content::pieces::RUN_PIECES;
use crate::content::subtree::PieceHashes;
use crate::content::{Content, Piece, checksum};
use crate::protocol::access_keys::AccessKey;
use crate::protocol::attributes::Attributes;
use crate::protocol::bucket::BucketSettings;
use crate::protocol::capacity::Capacity;
use crate::protocol::level::FeatureLevel;
use crate::protocol::limits::MAX_DATA;
use crate::protocol::metadata::ContentHash;
use crate::protocol::multipart::PartInfo;
use crate::protocol::name::FileName;
use crate::protocol::recovery::{Procedure, Revocation};
use crate::protocol::timestamp::Timestamp;
use crate::protocol::tokens::BearerToken;
use crate::store::FileStore;
use crate::store::execute::Files;
use crate::tables::file::File;
use crate::tables::layout::{FILE_BYTES, PIECE_SUMMARY_BYTES};
use crate::tables::locks::Lock;
use crate::tables::session::Sessions;
use crate::tables::upload::Uploads;

/// The text in the header that identifies a snapshot of the file store.
pub(super) const MAGIC: &str = "jangada files";

/// The latest version of the format. Which one is written depends on the feature level.
pub(super) const VERSION: u32 = 8;

/// The maximum size of a block or a piece, in bytes.
pub(super) const MAX_CHUNK: usize = MAX_DATA;

/// The average number of items in a block of sessions, uploads or the like. In the versions of the
/// format before [`TREE_VERSION`], it also applies to blocks of files.
const BLOCK_ITEMS: u64 = 256;

/// Once a block has this many bytes, it ends after `LARGE_BLOCK_ITEMS` more items on average,
/// instead of after `BLOCK_ITEMS`.
///
/// Blocks should stay small, because a whole block is rewritten when one of its files changes. A
/// block must not become full either, or its boundary would depend on sizes instead of IDs.
const LARGE_BLOCK_BYTES: usize = 32 << 10;
const LARGE_BLOCK_ITEMS: u64 = 4;

/// From this version on, blocks of files are smaller, and a snapshot may have *lists*: chunks that
/// consist of the IDs of other chunks, and that form a tree (see `tree.rs`).
pub(super) const TREE_VERSION: u32 = 5;

/// From `TREE_VERSION` on, the average size of a block of files is this many bytes times the
/// average number of IDs in a list of chunks. With the default `LIST_LENGTH`, that makes 4 KiB.
const BLOCK_BYTES_PER_ID: usize = 64;
/// The default for the average number of IDs in a list.
pub(super) const LIST_LENGTH: usize = 64;

/// A record of a block, encoded with postcard. New variants are only ever added at the end.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record<'a> {
    Header {
        magic: &'a str,
        version: u32,
    },
    File {
        uuid: Uuid,
        name: FileName,
        revision: u64,
        /// The log index of the file's last change.
        index: u64,
        #[serde(borrow)]
        content: ContentSummary<'a>,
    },
    Session {
        id: u64,
        /// The log index of the session's last request.
        last_used: u64,
        /// The client has acknowledged all serial numbers below this one.
        acknowledged: u64,
    },
    /// A stored answer of the preceding `Session`.
    Reply {
        serial: u64,
        #[serde(serialize_with = "raw")]
        reply: &'a [u8],
    },
    /// A staged upload.
    Upload {
        session: u64,
        upload: Uuid,
        /// The file that the upload will be appended to. It is `None` for a new file, and the nil
        /// uuid for a part of a multipart upload.
        onto: Option<Uuid>,
        /// The hash that the content of that file had when the upload began.
        base: ContentHash,
        content: ContentSummary<'a>,
        /// The offsets of the chunks that arrived out of order, and wait for a gap to be filled.
        ahead: Vec<u64>,
    },
    /// The last record of a snapshot.
    End(Totals),
    /// A client that uses idempotency keys. Comes before `End`.
    Client {
        client: u64,
        /// The log index of the client's last request.
        last_used: u64,
        /// The answers to all serial numbers below this one are forgotten.
        first: u64,
    },
    /// A stored answer of the preceding `Client`.
    KeyedReply {
        serial: u64,
        /// Identifies the request, so that the use of its key for another request is detected.
        fingerprint: u64,
        #[serde(serialize_with = "raw")]
        reply: &'a [u8],
    },
    /// Describes the pieces after the last run of the preceding file, upload or part. If the record
    /// is alone in its block, it describes the run of pieces that follows the block.
    Pieces {
        /// A list of [`PieceSummary`].
        #[serde(serialize_with = "raw")]
        list: &'a [u8],
        /// The `TreeHash` of all pieces of a file, which is their blake3 hash in a form that an
        /// append can continue. Empty for an upload, for a part, and for a file that consists of
        /// one piece or whose hash is unknown.
        #[serde(serialize_with = "raw")]
        hash: &'a [u8],
    },
    /// The checksum of the hashes of all pieces, in order. Comes before the end.
    PieceHashes {
        checksum: u64,
    },
    Lock(Lock),
    /// The feature level, and the leader's last report on the ages of locks. Comes after the locks,
    /// from feature level 2 on.
    Level {
        level: FeatureLevel,
        /// How many locks there are.
        locks: u64,
        /// Log indexes, each with how many milliseconds before the report that entry was applied.
        ages: Vec<(u64, u64)>,
    },
    /// The attributes of the preceding `File`. Omitted if the file has none.
    Attributes {
        modified: Option<Timestamp>,
        /// The encoded attributes other than `modified`.
        #[serde(serialize_with = "raw")]
        others: &'a [u8],
        /// The encoded list of parts, if the file came from a multipart upload.
        #[serde(serialize_with = "raw")]
        layout: &'a [u8],
    },
    /// An open multipart upload.
    Multipart {
        id: Uuid,
        name: FileName,
        attributes: Box<Attributes>,
        began: Option<Timestamp>,
        /// The time of the upload's latest activity.
        touched: Option<Timestamp>,
    },
    /// A part of the preceding `Multipart`.
    Part {
        upload: Uuid,
        info: PartInfo,
        /// The hash of a part depends on the part's offset in the final file. This is the offset
        /// that was assumed, and `hash` is the resulting `TreeHash`. `None` if the hash is unknown.
        at: Option<u64>,
        #[serde(serialize_with = "raw")]
        hash: &'a [u8],
        content: ContentSummary<'a>,
    },
    AccessKey {
        /// Its position among the access keys, from 0.
        place: u64,
        key: Box<AccessKey>,
    },
    /// The limits of the store. Comes after `Level`, from feature level 3 on.
    Capacity {
        capacity: Capacity,
        /// The numbers of multipart uploads, of parts and of access keys.
        counts: [u64; 3],
    },
    /// The progress of hashing the preceding `Upload`, if that upload has pieces. Without this
    /// record, a server that restores the upload would have to read all its pieces.
    UploadHash {
        /// An upload's hash continues the hash of the file that it will be appended to. This is the
        /// hash that was continued. It differs from `Upload::base` if the upload was hashed again
        /// because that file had changed.
        after: ContentHash,
        /// How many pieces of the upload are hashed.
        pieces: u64,
        /// The file offset that was assumed for the hashed bytes, or `None` if their hash is
        /// unknown. `size` is the number of those bytes, and `hash` is their `TreeHash`.
        at: Option<u64>,
        size: u64,
        #[serde(serialize_with = "raw")]
        hash: &'a [u8],
    },
    /// The settings of a bucket. They come after the access keys.
    Bucket {
        /// Its position among the buckets, from 0.
        place: u64,
        name: &'a str,
        settings: Rc<BucketSettings>,
    },
    /// How many `Bucket`, `Token`, `Procedure` and `Revocation` records there are in total. Comes
    /// after `Capacity`, from feature level 4 on.
    SettingsCount(u64),
    /// The time and the author of the last change to the preceding `File`.
    Stamp {
        time: Timestamp,
        #[serde(serialize_with = "raw")]
        author: &'a [u8],
    },
    /// A token of the HTTP API. They come after the buckets.
    Token {
        /// Its position among the tokens, from 0.
        place: u64,
        token: Box<BearerToken>,
    },
    /// The tail of the preceding `File` is in a corrupted block of an earlier snapshot. This record
    /// may occur in any version of the format, but releases up to 0.1.2 cannot read it.
    LostTail(LostTail),
    /// An unfinished procedure. They come after the tokens.
    Procedure {
        /// Its position among the procedures, from 0.
        place: u64,
        procedure: Box<Procedure>,
    },
    /// A revocation. They come after the procedures.
    Revocation {
        /// Its position among the revocations, from 0.
        place: u64,
        revocation: Revocation,
        /// The index of the log entry that recorded the revocation.
        index: u64,
    },
    /// The last record of a block of files that has tails; see `seal.rs`.
    Seal {
        /// The checksum and the hash of each content that has a tail in the block.
        #[serde(serialize_with = "raw")]
        digests: &'a [u8],
        /// The checksum of the digests, and of the preceding records without their tails.
        checksum: u64,
    },
}

/// Returns the records of the tokens, the procedures and the revocations, in their order.
pub(super) fn administrative_records(files: &Files) -> VecDeque<Record<'static>> {
    let mut records = VecDeque::new();
    for (place, token) in (0..).zip(files.tokens.iter()) {
        records.push_back(Record::Token { place, token: Box::new(token.clone()) });
    }
    for (place, procedure) in (0..).zip(files.procedures.iter()) {
        records.push_back(Record::Procedure { place, procedure: Box::new(procedure.clone()) });
    }
    for (place, (revocation, index)) in (0..).zip(files.revocations.iter()) {
        records.push_back(Record::Revocation { place, revocation: revocation.clone(), index });
    }
    records
}

/// Returns the total number of buckets with settings, tokens, procedures and revocations, for
/// [`Record::SettingsCount`].
pub(super) fn settings_count(store: &FileStore) -> u64 {
    let Files { buckets, tokens, procedures, revocations, .. } = &store.files;
    (buckets.len() + tokens.iter().len() + procedures.iter().len() + revocations.iter().len())
        as u64
}

/// Returns the numbers of multipart uploads, of parts and of access keys, for [`Record::Capacity`].
pub(super) fn counts_of(store: &FileStore) -> [u64; 3] {
    let (uploads, parts) = store.files.multiparts.counts();
    [uploads, parts, store.files.access_keys.len()].map(|count| count as u64)
}

/// The counts and the state hash that end a snapshot. A restore checks its result against them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Totals {
    files: u64,
    sessions: u64,
    uploads: u64,
    state_hash: u64,
}

impl Record<'_> {
    /// Returns the first version of the format in which this record may occur.
    pub(super) fn since(&self) -> u32 {
        match self {
            Self::Lock(_) | Self::Level { .. } => 4,
            Self::Attributes { .. }
            | Self::UploadHash { .. }
            | Self::Multipart { .. }
            | Self::AccessKey { .. }
            | Self::Capacity { .. } => 5,
            Self::Bucket { .. }
            | Self::SettingsCount(_)
            | Self::Stamp { .. }
            | Self::Token { .. } => 6,
            Self::Procedure { .. } | Self::Revocation { .. } => 7,
            Self::Seal { .. } => 8,
            _ => 0,
        }
    }
}

impl Totals {
    /// Returns the totals that `store` would have with these staged uploads and sessions.
    pub(super) fn of(store: &FileStore, uploads: &Uploads, sessions: &Sessions) -> Self {
        Self {
            files: store.files.catalogue.len() as u64,
            sessions: sessions.len() as u64,
            uploads: uploads.len() as u64,
            state_hash: store.state_hash_with(uploads, sessions),
        }
    }

    /// Returns how many files `found` lacks, compared with these expected totals.
    pub(super) fn missing_files(&self, found: &Self) -> u64 {
        self.files.saturating_sub(found.files)
    }

    /// Returns how many files and how many uploads `found` lacks. Returns `None` if `found` has a
    /// different number of sessions, or more files or uploads than expected.
    pub(super) fn missing(&self, found: &Self) -> Option<(u64, u64)> {
        if self.sessions != found.sessions {
            return None;
        }
        let files = self.files.checked_sub(found.files)?;
        let uploads = self.uploads.checked_sub(found.uploads)?;
        Some((files, uploads))
    }
}

/// What a `Pieces` record says about one piece. The piece's hash is not included, because it is the
/// ID of the piece's chunk, which a restore gets anyway.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PieceSummary {
    pub(super) length: usize,
    pub(super) checksum: u64,
}

impl PieceSummary {
    /// The size of an encoded summary: length and checksum, little-endian.
    const BYTES: usize = PIECE_SUMMARY_BYTES;

    pub(super) fn of(piece: &Piece) -> Self {
        Self { length: piece.len(), checksum: piece.checksum() }
    }

    pub(super) fn of_bytes(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), checksum: checksum::of(bytes) }
    }

    /// Encodes the summaries of `pieces`, for a `Pieces` record.
    pub(super) fn list(pieces: impl Iterator<Item = Rc<Piece>>) -> Vec<u8> {
        let mut list = Vec::new();
        for Self { length, checksum } in pieces.map(|piece| Self::of(&piece)) {
            list.extend((length as u32).to_le_bytes());
            list.extend(checksum.to_le_bytes());
        }
        list
    }

    /// Decodes a list; `None` if it has an incomplete summary.
    pub(super) fn read_list(list: &[u8]) -> Option<impl ExactSizeIterator<Item = Self>> {
        let (summaries, remainder) = list.as_chunks::<{ Self::BYTES }>();
        if !remainder.is_empty() {
            return None;
        }
        Some(summaries.iter().map(|&[a, b, c, d, ref checksum @ ..]| Self {
            length: u32::from_le_bytes([a, b, c, d]) as usize,
            checksum: u64::from_le_bytes(*checksum),
        }))
    }
}

impl PieceHashes {
    /// Adds the hash of one more piece to the checksum. The formula depends on the `version` of the
    /// snapshot's format. From `TREE_VERSION` on, the checksums of two sequences of pieces can be
    /// combined with `extend`, so that a snapshot can reuse pieces without visiting them.
    pub(super) fn add(&mut self, ContentHash(hash): &ContentHash, version: u32) {
        let checksum = checksum::of(hash);
        if version < TREE_VERSION {
            self.checksum = checksum::mix(self.checksum, checksum);
        } else {
            self.extend(Self { checksum, count: 1 });
        }
    }
}

/// The description of a content in a block. Its pieces follow the block as separate chunks.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ContentSummary<'a> {
    /// The number of pieces.
    pub(super) pieces: u64,
    /// The total size of the pieces.
    pub(super) bytes: u64,
    /// The checksum of the pieces, in order.
    pub(super) checksum: u64,
    /// The bytes after the last piece. In a `File` record they come last, so their offset in the
    /// block follows from where the record ends.
    #[serde(serialize_with = "raw")]
    pub(super) tail: &'a [u8],
}

impl<'a> ContentSummary<'a> {
    pub(super) fn of(content: &Content, tail: &'a [u8]) -> Self {
        let (pieces, bytes, checksum) = content.frozen();
        Self { pieces, bytes, checksum, tail }
    }
}

/// Appends a record to a block.
pub(super) fn encode(record: &Record<'_>, block: &mut Vec<u8>) {
    *block = postcard::to_extend(record, std::mem::take(block))
        .expect("invariant: a vector grows, and records serialize");
}

/// Returns the records of a block, and the offset at which each of them ends.
pub(super) fn records(
    block: &[u8],
) -> impl Iterator<Item = Result<(Record<'_>, usize), postcard::Error>> {
    let mut rest = block;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        match postcard::take_from_bytes(rest) {
            Ok((record, remaining)) => {
                rest = remaining;
                Some(Ok((record, block.len() - rest.len())))
            }
            Err(error) => {
                // End the iteration after the first error.
                rest = &[];
                Some(Err(error))
            }
        }
    })
}

/// Returns whether a chunk is the first of a snapshot of the file store, in whatever format.
pub fn begins_snapshot(chunk: &[u8]) -> bool {
    matches!(records(chunk).next(), Some(Ok((Record::Header { magic: MAGIC, .. }, _))))
}

/// Returns whether a block of this size ends after the item with this uuid or ID. The hash of one
/// in `average_items` IDs is a multiple of that number, which gives blocks that average length.
pub(super) fn is_block_boundary(bytes: usize, (high, low): (u64, u64)) -> bool {
    let average_items = if bytes < LARGE_BLOCK_BYTES { BLOCK_ITEMS } else { LARGE_BLOCK_ITEMS };
    checksum::of_words(&[high, low]).is_multiple_of(average_items)
}

/// Returns whether a block ends after this file, from [`TREE_VERSION`] on. The larger the file's
/// records are, the more likely the block ends. The decision does not depend on the preceding
/// files, so a file that leaves one block changes no other block.
pub(super) fn ends_block(uuid: Uuid, file: &File, list_length: usize) -> bool {
    // Estimate the size of the file's records. They have the file's metadata, its tail, and a
    // summary of each piece that is not in a run. `frozen` returns the number, the total size and
    // the checksum of the pieces.
    let (piece_count, piece_bytes, _) = file.content().frozen();
    let tail_bytes = (file.size() - piece_bytes) as usize;
    let summary_bytes = piece_count as usize % RUN_PIECES * PieceSummary::BYTES;
    let metadata_bytes = FILE_BYTES + file.name.as_str().len() + file.attributes.bytes();
    let record_bytes = metadata_bytes + tail_bytes + summary_bytes;

    // End the block with the probability `record_bytes / average_block_bytes`, with a hash of the
    // uuid as the random number. For example, if blocks should have 4096 bytes, one in 32 files
    // with 128 bytes of records ends its block. The store keeps some memory for each block, so cap
    // the probability at one half, which gives a block at least two files on average.
    let average_block_bytes = BLOCK_BYTES_PER_ID * list_length;
    let weight = record_bytes.min(average_block_bytes / 2) as u64;
    let (high, low) = uuid.as_u64_pair();
    let random = checksum::of_words(&[high, low]) % average_block_bytes as u64;
    random < weight
}

/// Returns what the store remembers about a block of files, so that a later snapshot can reuse the
/// block. `files` is the number of its files, and `last_change` and `last` are the log index and
/// the uuid of its last file.
pub(super) fn durable_block(
    (id, bytes): (ContentHash, &[u8]),
    (files, last_change): (usize, u64),
    last: Uuid,
    version: u32,
) -> DurableBlock {
    // A block is reusable only if it ended at a boundary, and not because it was full or the files
    // ran out. `is_complete` records that, but only for formats 3 and 4:
    //
    // - The blocks of formats 1 and 2 order their files differently, and are never reused.
    // - From `TREE_VERSION` on, no flag is needed, because `ends_block` can tell from the last
    //   file.
    let is_complete =
        (3..TREE_VERSION).contains(&version) && is_block_boundary(bytes.len(), last.as_u64_pair());
    DurableBlock { id, files, last_change, version, is_complete }
}

/// Serializes bytes as a whole, not one by one.
fn raw<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}
