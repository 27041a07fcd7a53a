//! The stored format of a snapshot's blocks. A block is a sequence of postcard records, each of
//! which describes a file, a session, an upload or another item of the store. The rules for where a
//! block ends are here, too.
//!
//! The content of a file is a sequence of pieces, which follow the block as chunks of their own,
//! and a *tail*: the remaining bytes, which are stored inside the block.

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

pub(super) const MAGIC: &str = "jangada files";

/// The latest version of the format. Which one is written depends on the feature level.
pub(super) const VERSION: u32 = 7;

pub(super) const MAX_CHUNK: usize = MAX_DATA;

/// On average, a block ends after this many files (before [`TREE_VERSION`]), sessions or uploads.
/// Their uuids or IDs decide where.
const BLOCK_ITEMS: u64 = 256;

/// A size in bytes and an item count. Once a block has reached that size, it ends after that many
/// more items on average, instead of after `BLOCK_ITEMS`.
///
/// Blocks should stay small, because a whole block is rewritten when one of its files changes. A
/// block must not become full either, or its boundary would depend on sizes instead of IDs.
const LARGE_BLOCK: (usize, u64) = (32 << 10, 4);

/// From this version on, blocks of files are smaller, and a snapshot may have lists of chunks.
pub(super) const TREE_VERSION: u32 = 5;

/// From `TREE_VERSION` on, the average size of a block of files is this many bytes times the
/// average list length: 4 KiB, unless the chunk store asks for another list length.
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
        index: u64,
        #[serde(borrow)]
        content: ContentSummary<'a>,
    },
    Session {
        id: u64,
        last_used: u64,
        acknowledged: u64,
    },
    /// A stored answer of the preceding `Session`.
    Reply {
        serial: u64,
        #[serde(serialize_with = "raw")]
        reply: &'a [u8],
    },
    Upload {
        session: u64,
        upload: Uuid,
        onto: Option<Uuid>,
        base: ContentHash,
        content: ContentSummary<'a>,
        /// The offsets of the chunks after a gap.
        ahead: Vec<u64>,
    },
    End(Totals),
    /// A client that uses idempotency keys. Comes before `End`.
    Client {
        client: u64,
        last_used: u64,
        first: u64,
    },
    /// A stored answer of the preceding `Client`.
    KeyedReply {
        serial: u64,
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
        /// The `TreeHash` of all pieces of a file. Empty for an upload, for a part, and for a file
        /// that consists of one piece or whose hash is unknown.
        #[serde(serialize_with = "raw")]
        hash: &'a [u8],
    },
    /// The checksum of the hashes of all pieces, in order. Comes before the end.
    PieceHashes {
        checksum: u64,
    },
    Lock(Lock),
    /// The feature level, and the leader's last report on the ages of locks. Comes after the locks,
    /// from the second level on.
    Level {
        level: FeatureLevel,
        /// How many locks there are.
        locks: u64,
        ages: Vec<(u64, u64)>,
    },
    /// The attributes of the preceding `File`. Omitted if the file has none.
    Attributes {
        modified: Option<Timestamp>,
        #[serde(serialize_with = "raw")]
        others: &'a [u8],
        #[serde(serialize_with = "raw")]
        layout: &'a [u8],
    },
    Multipart {
        id: Uuid,
        name: FileName,
        attributes: Box<Attributes>,
        began: Option<Timestamp>,
        touched: Option<Timestamp>,
    },
    /// A part of the preceding `Multipart`.
    Part {
        upload: Uuid,
        info: PartInfo,
        /// The file offset that the part was hashed for, if any. `hash` is the resulting
        /// `TreeHash`.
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
    /// The limits of the store. Comes after the level, from the third level on.
    Capacity {
        capacity: Capacity,
        /// The numbers of multipart uploads, of parts and of access keys.
        counts: [u64; 3],
    },
    /// The progress of hashing the preceding `Upload`, if that upload has pieces. Without this
    /// record, a server that restores the upload would have to read all its pieces.
    UploadHash {
        /// The hash of the content that it continues.
        after: ContentHash,
        pieces: u64,
        /// The file offset that the upload was hashed for, if any. `size` is the number of bytes
        /// hashed, and `hash` is their `TreeHash`.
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
    /// The number of the records of buckets, tokens, procedures and revocations. Comes after the
    /// limits, from the fourth level on.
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
        index: u64,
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

/// Returns the number in [`Record::SettingsCount`].
pub(super) fn settings_count(store: &FileStore) -> u64 {
    let Files { buckets, tokens, procedures, revocations, .. } = &store.files;
    (buckets.len() + tokens.iter().len() + procedures.iter().len() + revocations.iter().len())
        as u64
}

/// Returns the counts of [`Record::Capacity`].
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
            _ => 0,
        }
    }
}

impl Totals {
    pub(super) fn of(store: &FileStore, uploads: &Uploads, sessions: &Sessions) -> Self {
        Self {
            files: store.files.catalogue.len() as u64,
            sessions: sessions.len() as u64,
            uploads: uploads.len() as u64,
            state_hash: store.state_hash_with(uploads, sessions),
        }
    }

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

/// What a `Pieces` record says about one piece. The piece's hash is not included, because the
/// snapshot's list of chunks has it.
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
        let (pieces, odd) = list.as_chunks::<{ Self::BYTES }>();
        odd.is_empty().then(|| {
            pieces.iter().map(|&[a, b, c, d, ref checksum @ ..]| Self {
                length: u32::from_le_bytes([a, b, c, d]) as usize,
                checksum: u64::from_le_bytes(*checksum),
            })
        })
    }
}

impl PieceHashes {
    /// Adds a piece, in a snapshot with this version of the format.
    pub(super) fn add(&mut self, ContentHash(name): &ContentHash, version: u32) {
        let checksum = checksum::of(name);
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
    /// Their total size.
    pub(super) bytes: u64,
    /// Their checksum, in order.
    pub(super) checksum: u64,
    /// What follows them: the last bytes of the record.
    #[serde(serialize_with = "raw")]
    pub(super) tail: &'a [u8],
}

impl<'a> ContentSummary<'a> {
    pub(super) fn of(content: &Content, tail: &'a [u8]) -> Self {
        let (pieces, bytes, checksum) = content.frozen();
        Self { pieces, bytes, checksum, tail }
    }
}

/// Returns the records of a block, and the offset at which each of them ends.
pub(super) fn records(
    block: &[u8],
) -> impl Iterator<Item = Result<(Record<'_>, usize), postcard::Error>> {
    let mut rest = block;
    std::iter::from_fn(move || {
        let read = (!rest.is_empty()).then(|| postcard::take_from_bytes(rest))?;
        rest = read.as_ref().map_or(&[][..], |(_, behind)| behind);
        Some(read.map(|(record, _)| (record, block.len() - rest.len())))
    })
}

/// Returns whether a chunk is the first of a snapshot of the file store, in whatever format.
pub fn begins_snapshot(chunk: &[u8]) -> bool {
    matches!(records(chunk).next(), Some(Ok((Record::Header { magic: MAGIC, .. }, _))))
}

/// Returns whether a block of this size ends after the item with this uuid or ID.
pub(super) fn is_block_boundary(bytes: usize, (high, low): (u64, u64)) -> bool {
    let (large, sooner) = LARGE_BLOCK;
    let length = if bytes < large { BLOCK_ITEMS } else { sooner };
    checksum::of_words(&[high, low]).is_multiple_of(length)
}

/// Returns whether a block ends after this file, from [`TREE_VERSION`] on. The larger the file's
/// records are, the more likely the block ends. The decision does not depend on the preceding
/// files, so a file that leaves one block changes no other block.
pub(super) fn ends_block(uuid: Uuid, file: &File, list_length: usize) -> bool {
    let (pieces, in_pieces, _) = file.content().frozen();
    let tail = (file.size() - in_pieces) as usize;
    let list = pieces as usize % RUN_PIECES * PieceSummary::BYTES;
    let bytes = FILE_BYTES + file.name.as_str().len() + file.attributes.bytes() + tail + list;
    let average = BLOCK_BYTES_PER_ID * list_length;
    let (high, low) = uuid.as_u64_pair();
    // Each block takes memory. Capping the probability at one half gives a block at least two files
    // on average.
    let weight = bytes.min(average / 2) as u64;
    let draw = checksum::of_words(&[high, low]) % average as u64;
    draw < weight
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
    // Formats before 3 order files differently. From `TREE_VERSION` on, `ends_block` decides from
    // the last file alone, so the flag is not needed.
    let is_complete =
        (3..TREE_VERSION).contains(&version) && is_block_boundary(bytes.len(), last.as_u64_pair());
    DurableBlock { id, files, last_change, version, is_complete }
}

/// Serializes bytes as a whole, not one by one.
fn raw<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}
