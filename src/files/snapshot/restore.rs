//! Rebuilds a store from the chunks of a snapshot, when a server starts or has fallen behind its
//! leader. It checks the order of the records and the final checksums, and refuses a snapshot that
//! is inconsistent.
//!
//! The parent module describes the order of the chunks. A *block* is a chunk of records, and
//! describes several *contents*: files, staged uploads or multipart parts. It holds the *tail* of
//! each content, which is the bytes after the last piece, and the pieces follow as separate chunks.
//! A content is *pending* until all its pieces have arrived.
//!
//! The block also *announces* the length and the checksum of each piece. If the *chunk store*,
//! which holds snapshot chunks on disk, already has a piece, the restore can therefore skip it
//! without reading it. In a large content, each *run* of 1024 pieces is announced by a separate
//! block, which directly precedes the run.
//!
//! A salvage, or a reader of the archive, can continue without a *lost* block, one that cannot be
//! read (`skip_lost`). The restore then records what is missing, instead of refusing the snapshot.
//! It no longer knows how many pieces follow that block, so it ignores all chunks up to the next
//! one that decodes as a block.

use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use easy_ext::ext;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use thiserror::Error;
use uuid::Uuid;

use super::corruption::{Corruption, Losses};
use super::record::{
    ContentSummary, MAGIC, MAX_CHUNK, PieceSummary, Record, Totals, VERSION, counts_of,
    durable_block, records, settings_count,
};
use crate::content::chunk_cache::{ChunkCache, DurableBlock};
use crate::content::lost::LostTail;
use crate::content::sharing::Shared;
use crate::content::subtree::PieceHashes;
use crate::content::tree_hash::TreeHash;
use crate::content::{Content, Piece, TAIL_BYTES};
use crate::protocol::capacity::Capacity;
use crate::protocol::command::IdempotencyKey;
use crate::protocol::level::FeatureLevel;
use crate::protocol::metadata::ContentHash;
use crate::protocol::multipart::PartInfo;
use crate::protocol::reply::EncodedReply;
use crate::store::FileStore;
use crate::store::execute::Files;
use crate::tables::attributes::{PackedAttributes, SharedAttributes};
use crate::tables::file::File;
use crate::tables::locks::Lock;
use crate::tables::multiparts::{OpenMultipart, Part};
use crate::tables::session::Session;
use crate::tables::shards::Shards;
use crate::tables::upload::{Base, Upload, UploadKey};

/// A store that is being rebuilt from a snapshot; see [`FileStore::restore`]. Feed it the chunks in
/// order, except for those that it can [skip](Self::skip), then finish.
#[derive(Debug)]
pub struct Restore {
    store: FileStore,
    /// The files of the store that is being replaced. They may still have a tail that the snapshot
    /// describes as lost.
    former_files: Shards,
    /// The version of the snapshot's format, from its header.
    version: u32,
    /// How many chunks were fed or skipped so far.
    chunks: u64,
    /// The position of the last record that was read.
    last: Position,
    /// The contents that the last block described, and that still wait for pieces.
    pending: VecDeque<PendingContent>,
    /// The last block, if it is a block of files that the chunk store has.
    block: Option<Rc<DurableBlock>>,
    /// The pieces and attributes restored so far, so that copies of a file can share them in
    /// memory.
    shared: Shared,
    shared_attributes: SharedAttributes,
    /// The checksum of the hashes of all pieces so far.
    piece_hashes: PieceHashes,
    /// Whether pieces were skipped whose IDs are not confirmed yet. A skipped piece is not read, so
    /// only the `PieceHashes` record in the last block shows whether it was the right piece.
    has_unconfirmed: bool,
    /// Whether any chunk was [lost](Self::skip_lost). Later chunks may then be pieces of files
    /// whose records are lost.
    has_lost: bool,
    /// Whether a gap of lost chunks has begun since the last record, early enough to include
    /// records of *clients*, which hold the idempotency keys. The section of the clients ends where
    /// the locks begin. The next record shows where the gap ends; see `add_record`.
    is_in_gap_before_clients: bool,
    /// How many locks were read, including those of files that were lost.
    locks: u64,
    /// Whether some locks were lost. Their files would never expire.
    lacks_locks: bool,
    /// Whether access keys, tokens or the settings of buckets were lost.
    lacks_settings: bool,
    /// What else is known to be missing.
    corruption: Corruption,
    /// The *totals* from the snapshot's `End` record, once that was read: the numbers of files,
    /// sessions and staged uploads, and the state hash, which the restored store must match.
    end: Option<Totals>,
}

/// The position of a record in a snapshot. Positions must increase strictly from record to record.
/// The derived `Ord` checks this, because the variants are in the order of the snapshot's sections,
/// and their fields are what each section is sorted by.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Position {
    Start,
    Header,
    /// A file, and the log index of its last change; 0 in the formats that order by uuid alone.
    File(u64, Uuid),
    /// A session, or its stored answer with this serial number.
    Session(u64, Option<u64>),
    Upload(UploadKey),
    /// A client that uses idempotency keys, or its stored answer with this serial number.
    Client(u64, Option<u64>),
    /// A lock, by the log index in its fencing token.
    Lock(u64),
    /// A multipart upload, or one of its parts.
    Multipart(Uuid, Option<u32>),
    AccessKey(u64),
    Bucket(u64),
    Token(u64),
    Procedure(u64),
    Revocation(u64),
    Level,
    Capacity,
    SettingsCount,
    PieceHashes,
    End,
}

/// Why a restore has failed. The store that was being rebuilt is unusable afterwards. The store on
/// which `restore` was called is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The snapshot has a format that this release cannot read.
    #[error(
        "the snapshot has format {found}, this version reads formats up to {VERSION}: use the \
             version of the server that took it"
    )]
    Version {
        /// The version of its format.
        found: u32,
    },
    /// A chunk is malformed, or is not valid at its position.
    #[error("chunk {number} of the snapshot is bad: {reason}; the snapshot cannot be restored")]
    BadChunk {
        /// The number of the chunk, from 1.
        number: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// Chunks are missing at the end.
    #[error("the snapshot ends too early, after {chunks} chunks: fetch it again")]
    Unfinished {
        /// How many chunks there were.
        chunks: u64,
    },
    /// All chunks are well-formed, but do not belong to one snapshot.
    #[error("the restored state does not match the snapshot: fetch it again")]
    StateMismatch,
}

/// A file, staged upload or part whose record was read, and whose pieces are still arriving.
#[derive(Debug)]
struct PendingContent {
    owner: ContentOwner,
    /// The expected number, total size and checksum of its pieces. `Content::frozen` returns the
    /// same three values for the pieces that have arrived.
    expected: (u64, u64, u64),
    /// The offsets of an upload's out-of-order chunks that have not arrived yet. These chunks
    /// follow the upload's pieces.
    ahead: VecDeque<u64>,
    /// What the snapshot says about each missing piece; `None` in version 1 of the format.
    announced: Option<AnnouncedPieces>,
}

/// The length and the checksum of each announced piece that has not arrived yet.
///
/// For example, a content with 2500 pieces has two runs of 1024, and 452 pieces after them. `last`
/// has those 452 from the start, and `next` is filled twice, by the block before each run.
#[derive(Debug)]
struct AnnouncedPieces {
    /// The pieces of the current run, from the separate block that lists them.
    next: VecDeque<PieceSummary>,
    /// The pieces after the last run, from the block that has the content's own record.
    last: VecDeque<PieceSummary>,
    /// The hash of all pieces of a file. `None` for an upload, for a part, and for a file that is
    /// exactly one piece.
    hash: Option<TreeHash>,
}

/// The file, staged upload or part that a pending content belongs to.
#[derive(Debug)]
enum ContentOwner {
    /// A file, and the offset of its tail in the block.
    File(Uuid, File, usize),
    /// A staged upload, its hash so far, and the number of pieces that this hash covers.
    Upload(UploadKey, Upload, Option<(TreeHash, usize)>),
    /// A part of the upload with this ID, and its hash.
    Part(Uuid, Part, TreeHash),
}

/// The reason for a `RestoreError::BadChunk`.
type Fault = &'static str;

const BAD_LENGTH: Fault = "its length is invalid";
const NO_FILE: Fault = "it has attributes that belong to no file";
const NO_LIST: Fault = "it is not a list of pieces";

impl Position {
    /// Advances to the position of `record`, in a snapshot whose format has this `version`.
    ///
    /// # Errors
    /// If the record cannot follow the current position.
    fn advance(&mut self, record: &Record<'_>, version: u32) -> Result<(), Fault> {
        // A record that only adds details to the preceding record, such as `Attributes`, has no
        // position of its own. Its arm returns early, and leaves the position unchanged.
        let place = match (record, *self) {
            (Record::Header { magic: MAGIC, .. }, Self::Start) => Self::Header,
            (_, Self::Start) => return Err("it is not the first chunk of a snapshot"),
            // A second header fails the check of the order below.
            (Record::Header { .. }, _) => Self::Header,
            (Record::File { uuid, .. }, _) if version < 3 => Self::File(0, *uuid),
            (Record::File { uuid, index, .. }, _) => Self::File(*index, *uuid),
            (Record::Session { id, .. }, _) => Self::Session(*id, None),
            (Record::Reply { serial, .. }, Self::Session(id, _)) => {
                Self::Session(id, Some(*serial))
            }
            (Record::Upload { session, upload, .. }, _) => Self::Upload((*session, *upload)),
            (Record::Client { client, .. }, _) => Self::Client(*client, None),
            (Record::KeyedReply { serial, .. }, Self::Client(client, _)) => {
                Self::Client(client, Some(*serial))
            }
            (Record::Reply { .. } | Record::KeyedReply { .. }, _) => {
                return Err("it has a stored response that belongs to no client");
            }
            (Record::LostTail(_), Self::File(..)) => return Ok(()),
            (Record::LostTail(_), _) => return Err(NO_FILE),
            // The records above may occur in any version of the format, but not all those below.
            _ if version < record.since() => return Err("it has a record of a later format"),
            (
                Record::Attributes { .. } | Record::Stamp { .. } | Record::Seal { .. },
                Self::File(..),
            )
            | (Record::Pieces { .. } | Record::UploadHash { .. }, _) => return Ok(()),
            (Record::Attributes { .. } | Record::Stamp { .. } | Record::Seal { .. }, _) => {
                return Err(NO_FILE);
            }
            (Record::Multipart { id, .. }, _) => Self::Multipart(*id, None),
            (Record::Part { upload, info, .. }, Self::Multipart(id, _)) if *upload == id => {
                Self::Multipart(id, Some(info.label.number))
            }
            (Record::Part { .. }, _) => return Err("it has a part that belongs to no upload"),
            (Record::AccessKey { place, .. }, _) => Self::AccessKey(*place),
            (Record::Capacity { .. }, _) => Self::Capacity,
            (Record::Bucket { place, .. }, _) => Self::Bucket(*place),
            (Record::Token { place, .. }, _) => Self::Token(*place),
            (Record::Procedure { place, .. }, _) => Self::Procedure(*place),
            (Record::Revocation { place, .. }, _) => Self::Revocation(*place),
            (Record::SettingsCount(_), _) => Self::SettingsCount,
            (Record::Lock(lock), _) => Self::Lock(lock.info.token.index()),
            (Record::Level { .. }, _) => Self::Level,
            // Locks need a feature level, so a `Level` record must come between them and the end.
            (Record::PieceHashes { .. } | Record::End(_), Self::Lock(_)) => {
                return Err("it has locks, and no feature level");
            }
            (Record::PieceHashes { .. }, _) => Self::PieceHashes,
            (Record::End(_), _) => Self::End,
        };

        if place <= *self {
            return Err("it comes out of order, or twice");
        }
        *self = place;
        Ok(())
    }
}

impl PendingContent {
    fn content(&self) -> &Content {
        match &self.owner {
            ContentOwner::File(_, file, _) => file.content(),
            ContentOwner::Upload(_, upload, _) => &upload.content,
            ContentOwner::Part(_, part, _) => &part.content,
        }
    }

    fn content_mut(&mut self) -> &mut Content {
        match &mut self.owner {
            ContentOwner::File(_, file, _) => file.content_mut(),
            ContentOwner::Upload(_, upload, _) => &mut upload.content,
            ContentOwner::Part(_, part, _) => &mut part.content,
        }
    }

    /// Returns whether all pieces of the content have arrived.
    ///
    /// # Errors
    /// If the pieces are not those that the block announced.
    fn is_complete(&self) -> Result<bool, Fault> {
        let (pieces, bytes, checksum) = self.content().frozen();
        let (expected_pieces, ..) = self.expected;
        if pieces < expected_pieces {
            return Ok(false);
        }
        let as_announced = (pieces, bytes, checksum) == self.expected;
        if as_announced { Ok(true) } else { Err("its content does not match its hash") }
    }

    /// Applies the `Pieces` record that follows this content's own record. `list` announces the
    /// pieces after the last run, and `hash` is the encoded hash of all pieces, or is empty.
    fn announce(&mut self, list: &[u8], hash: &[u8]) -> Result<(), Fault> {
        let (pieces, bytes, _) = self.expected;
        let last: VecDeque<_> = PieceSummary::read_list(list).ok_or(NO_LIST)?.collect();
        if self.announced.is_some() || pieces == 0 || last.len() as u64 > pieces {
            return Err("it refers to pieces that do not exist");
        }

        // A file needs the hash if it has several pieces, or a piece and a tail. A file that is
        // exactly one piece has the hash of that piece. No piece has arrived yet, so `file.size()`
        // is the size of the tail.
        let needs_hash = match &self.owner {
            ContentOwner::File(_, file, _) => pieces > 1 || file.size() > 0,
            ContentOwner::Upload(..) | ContentOwner::Part(..) => false,
        };
        // If a file needs the hash and the record has none, the file's hash is unknown.
        let hash = if hash.is_empty() {
            needs_hash.then(TreeHash::unknown)
        } else if needs_hash {
            Some(TreeHash::from_bytes(bytes, hash).ok_or("it has no hash of its pieces")?)
        } else {
            return Err("it has an unneeded hash");
        };
        self.announced = Some(AnnouncedPieces { next: VecDeque::new(), last, hash });
        Ok(())
    }

    /// Returns whether the next chunk must be the block that announces a run, rather than a piece.
    fn awaits_list(&self) -> bool {
        let (received, ..) = self.content().frozen();
        let (expected, ..) = self.expected;
        let Some(announced) = &self.announced else { return false };

        // Such a block is due if the current run is used up, and another run remains. That is the
        // case if the pieces in `last` are not enough to complete the content.
        announced.next.is_empty() && received + (announced.last.len() as u64) < expected
    }

    /// Reads the block that announces the pieces of the next run. The block must consist of a
    /// single `Pieces` record without a hash.
    fn take_list(&mut self, block: &[u8]) -> Result<(), Fault> {
        let mut records = records(block);
        let (Some(Ok((Record::Pieces { list, hash: [] }, _))), None) =
            (records.next(), records.next())
        else {
            return Err(NO_LIST);
        };

        let (received, ..) = self.content().frozen();
        let (expected, ..) = self.expected;
        let list = PieceSummary::read_list(list).ok_or(NO_LIST)?;
        let Some(announced) = &mut self.announced else { return Err(NO_LIST) };
        let unannounced = expected - received - announced.last.len() as u64;
        if list.len() == 0 || list.len() as u64 > unannounced {
            return Err("it refers to pieces that do not exist");
        }
        announced.next.extend(list);
        Ok(())
    }

    /// Removes and returns the summary of the next piece, if the snapshot has announced one.
    fn next_announced(&mut self) -> Option<PieceSummary> {
        let AnnouncedPieces { next, last, .. } = self.announced.as_mut()?;
        next.pop_front().or_else(|| last.pop_front())
    }

    /// Adds the next piece without its bytes, which the chunk store has. Returns whether it was
    /// added.
    fn skip(&mut self, id: ContentHash) -> Result<bool, Fault> {
        // Only pieces can be skipped. If all pieces have arrived, the chunk is an out-of-order
        // chunk of an upload, which must stay in memory. The block that announces a run must be
        // read, too.
        if self.is_complete()? || self.awaits_list() {
            return Ok(false);
        }
        // Version 1 of the format announces nothing, so its pieces must be read.
        let Some(PieceSummary { length, checksum }) = self.next_announced() else {
            return Ok(false);
        };
        if !(1..=MAX_CHUNK).contains(&length) {
            return Err(BAD_LENGTH);
        }
        self.content_mut().restore_stored_piece(Piece::stored(id, length, checksum));
        Ok(true)
    }

    /// Adds the next piece. Once all pieces have arrived, adds an out-of-order chunk of an upload.
    fn add_piece(
        &mut self,
        id: ContentHash,
        piece: &Bytes,
        cache: &ChunkCache,
        shared: &mut Shared,
    ) -> Result<(), Fault> {
        if !self.is_complete()? {
            let announced = self.next_announced();
            if announced.is_some_and(|summary| summary != PieceSummary::of_bytes(piece)) {
                return Err("it is not the expected piece");
            }
            self.content_mut().restore_piece(id, piece.clone(), cache);
            // If this piece completes a run that an earlier content has too, keep only one copy of
            // the run in memory.
            self.content_mut().share_last_run(shared);
            return Ok(());
        }

        let offset = self.ahead.pop_front().ok_or("it is one piece too many")?;
        if offset.checked_add(piece.len() as u64).is_none() {
            return Err("it lies beyond the largest possible size");
        }
        if let ContentOwner::Upload(_, upload, _) = &mut self.owner {
            upload.insert_ahead(offset, piece);
        }
        Ok(())
    }
}

impl Restore {
    pub(super) fn new(store: FileStore, former_files: Shards) -> Self {
        Self {
            store,
            former_files,
            version: VERSION,
            chunks: 0,
            last: Position::Start,
            pending: VecDeque::new(),
            block: None,
            shared: Shared::default(),
            shared_attributes: SharedAttributes::default(),
            piece_hashes: PieceHashes::default(),
            has_unconfirmed: false,
            has_lost: false,
            is_in_gap_before_clients: false,
            locks: 0,
            lacks_locks: false,
            lacks_settings: false,
            corruption: Corruption::default(),
            end: None,
        }
    }

    /// Adds the next chunk without its bytes, if it is a piece of content that the chunk store has
    /// and the snapshot describes. The piece is read later, on demand. Returns whether the chunk
    /// was added; otherwise it must be [fed](Self::feed).
    ///
    /// # Errors
    /// If the chunk cannot be the next one of a snapshot.
    pub fn skip(&mut self, id: ContentHash) -> Result<bool, RestoreError> {
        let number = self.chunks + 1;
        let bad = |reason| RestoreError::BadChunk { number, reason };
        let Some(pending) = self.pending.front_mut() else { return Ok(false) };
        if !self.store.files.cache.has_chunk(&id) {
            return Ok(false);
        }
        let was_added = pending.skip(id).map_err(bad)?;
        if !was_added {
            return Ok(false);
        }

        pending.content_mut().share_last_run(&mut self.shared);
        self.chunks = number;
        self.piece_hashes.add(&id, self.version);
        self.has_unconfirmed = true;
        self.complete_pending().map_err(bad)?;
        Ok(true)
    }

    /// Adds the next chunk, whose bytes must match the hash `id`. This takes about as long as
    /// hashing the chunk.
    ///
    /// Without a chunk store, a piece of content stays in memory. With one, the piece is later read
    /// from the chunk store, which must therefore have it.
    ///
    /// # Errors
    /// If the chunk cannot be the next one of a snapshot.
    pub fn feed(&mut self, id: ContentHash, chunk: &Bytes) -> Result<(), RestoreError> {
        self.chunks += 1;
        let number = self.chunks;
        let bad = |reason| RestoreError::BadChunk { number, reason };
        if chunk.is_empty() || chunk.len() > MAX_CHUNK {
            return Err(bad(BAD_LENGTH));
        }

        // While the last block has incomplete contents, the chunk belongs to the first of them.
        if let Some(pending) = self.pending.front_mut() {
            if pending.awaits_list() {
                return pending.take_list(chunk).map_err(bad);
            }
            let cache = &self.store.files.cache;
            pending.add_piece(id, chunk, cache, &mut self.shared).map_err(bad)?;
            self.piece_hashes.add(&id, self.version);
            return self.complete_pending().map_err(bad);
        }

        // After a lost block, skip the pieces of its unknown files until the next block begins.
        if self.has_lost && !self.is_next_block(chunk) {
            return Ok(());
        }

        // The chunk is a block. Add its records, and note whether it is a block of files. For such
        // a block, the store remembers the number of files and the log index of their latest
        // change, so that a later snapshot can tell whether the block is unchanged.
        let mut only_files = true;
        let mut file_count = 0;
        let mut last_change = 0;
        for read in records(chunk) {
            let (record, end) = read.map_err(|_| bad("it is not a block of records"))?;
            match record {
                Record::File { index, .. } => {
                    file_count += 1;
                    last_change = index.max(last_change);
                }
                Record::Pieces { .. }
                | Record::Attributes { .. }
                | Record::Stamp { .. }
                | Record::LostTail(_)
                | Record::Seal { .. } => {}
                Record::Header { magic: MAGIC, version } => {
                    if !(1..=VERSION).contains(&version) {
                        return Err(RestoreError::Version { found: version });
                    }
                    self.version = version;
                }
                _ => only_files = false,
            }
            self.add_record(record, end).map_err(bad)?;
        }

        // If the chunk store has this block of files, their tails need not stay in memory.
        self.block = match self.last {
            Position::File(_, last) if only_files && self.store.files.cache.has_store() => {
                let files = (file_count, last_change);
                Some(Rc::new(durable_block((id, chunk), files, last, self.version)))
            }
            _ => None,
        };
        self.complete_pending().map_err(bad)
    }

    /// Returns the store as it was after the entry at `index`, which is the index of the snapshot.
    /// Its history begins there.
    ///
    /// # Errors
    /// If chunks are missing, or do not belong to one snapshot.
    pub fn finish(self, index: u64) -> Result<FileStore, RestoreError> {
        let end = self.end.ok_or(RestoreError::Unfinished { chunks: self.chunks })?;
        let mut totals_match = self.totals() == end;
        if is_on(Bug::RestoreForgetsRevisions) {
            totals_match = true;
        }

        // The feature level determines which format a store writes, so it must be high enough for
        // the format that was just read. Otherwise the next snapshot would have an older format,
        // but still contain records that only the newer one allows. Tolerate a low level after a
        // loss, because the lost chunk may have held the record of the feature level.
        let is_level_too_low =
            self.version >= 5 && self.store.level.snapshot_format() < self.version;
        if !totals_match || self.has_unconfirmed || (is_level_too_low && !self.has_lost) {
            return Err(RestoreError::StateMismatch);
        }

        let mut store = self.store;
        // Compact the map of file names, to save memory.
        store.files.catalogue.pack();
        // Adding the locks has marked them as changed by the current log entry, but there is none.
        store.files.locks.clear_touched();
        // Start an empty history of changes at the snapshot's index.
        store.advance_applied(index);
        let limits = store.history.limits().clone();
        Ok(store.with_history(limits))
    }

    /// Returns the totals of what was restored so far.
    fn totals(&self) -> Totals {
        Totals::of(&self.store, &self.store.files.uploads, &self.store.sessions)
    }

    /// Replaces the expected totals with the actual ones, so that `finish` accepts whatever was
    /// fed.
    pub(super) fn set_valid_end(&mut self) {
        self.end = Some(self.totals());
        self.has_unconfirmed = false;
    }

    /// Returns whether a chunk is a block that can come next, and not a piece of content. All of
    /// the chunk must decode as records in a valid order, and they must advance the position.
    fn is_next_block(&self, chunk: &[u8]) -> bool {
        let mut position = self.last;
        for read in records(chunk) {
            let Ok((record, _)) = read else { return false };
            if position.advance(&record, self.version).is_err() {
                return false;
            }
        }
        position > self.last
    }

    /// Adds a record. `end` is the offset in its block at which the record ends.
    fn add_record(&mut self, record: Record<'_>, end: usize) -> Result<(), Fault> {
        self.last.advance(&record, self.version)?;

        // The totals do not count the clients with idempotency keys, so they cannot show that some
        // are missing. Assume that some are if a gap of lost chunks overlaps the section of the
        // clients. The flag says that the gap began before the end of that section. This record
        // ends the gap, so the two overlap unless this record still comes before the section.
        if self.is_in_gap_before_clients {
            self.is_in_gap_before_clients = false;
            self.corruption.may_lack_keys |= self.last >= Position::Client(0, None);
        }

        match record {
            Record::Header { .. } | Record::Seal { .. } => {}
            Record::File { uuid, name, mut revision, index, content } => {
                if is_on(Bug::RestoreForgetsRevisions) {
                    revision = 1;
                }
                let file = File::restored(name, Content::default(), revision, index);
                let tail_offset = end - content.tail.len();
                let owner = ContentOwner::File(uuid, file, tail_offset);
                self.await_pieces(&content, owner, VecDeque::new())?;
            }
            Record::Session { id, last_used, acknowledged } => {
                self.store.sessions.insert(id, Session::new(last_used, acknowledged));
            }
            Record::Reply { serial, reply } => {
                let Position::Session(session, _) = self.last else { return Ok(()) };
                self.store.sessions.record(session, serial, EncodedReply::from_slice(reply));
            }
            Record::Upload { session, upload, onto, base, content, ahead } => {
                let key = (session, upload);
                let owner = ContentOwner::Upload(key, self.empty_upload(onto, base), None);
                self.await_pieces(&content, owner, ahead.into())?;
            }
            Record::UploadHash { after, pieces, at, size, hash } => {
                self.take_upload_hash(after, pieces, at, size, hash)?;
            }
            Record::Client { client, last_used, first } => {
                self.store.keys.restore(client, last_used, first);
            }
            Record::KeyedReply { serial, fingerprint, reply } => {
                let Position::Client(client, _) = self.last else { return Ok(()) };
                let key = IdempotencyKey { client, serial, fingerprint };
                self.store.keys.record(key, EncodedReply::from_slice(reply));
            }
            Record::Pieces { list, hash } => {
                let Some(pending) = self.pending.back_mut() else {
                    return Err("it refers to pieces that belong to no file");
                };
                pending.announce(list, hash)?;
            }
            // After a loss, some pieces were never added, so the checksum cannot be compared.
            Record::PieceHashes { checksum }
                if checksum == self.piece_hashes.checksum || self.has_lost =>
            {
                self.has_unconfirmed = false;
            }
            Record::PieceHashes { .. } => {
                return Err("the hashes of the pieces are not those of the snapshot");
            }
            Record::End(totals) => self.end = Some(totals),
            Record::Lock(lock) => self.take_lock(lock)?,
            Record::Level { level, locks, ages } => self.take_level(level, locks, ages)?,
            Record::Attributes { modified, others, layout } => {
                let owner = self.pending.back_mut().map(|pending| &mut pending.owner);
                let Some(ContentOwner::File(_, file, _)) = owner else { return Err(NO_FILE) };
                file.attributes = PackedAttributes::restored(modified, others, layout);
                file.attributes.share(&mut self.shared_attributes);
            }
            Record::Multipart { id, name, attributes, began, touched } => {
                let mut upload = OpenMultipart::new(name, *attributes, began);
                upload.touched = touched;
                upload.is_restored = true;
                self.store.files.multiparts.insert(id, upload);
            }
            Record::Part { upload, info, at, hash, content } => {
                self.take_part(upload, info, at, hash, &content)?;
            }
            Record::AccessKey { key, .. } => {
                if !self.store.files.access_keys.insert(*key) {
                    return Err("it has two access keys with the same ID");
                }
            }
            Record::Capacity { capacity, counts } => self.take_capacity(capacity, counts),
            Record::Bucket { name, settings, .. } => {
                self.store.files.buckets.set(name, Rc::unwrap_or_clone(settings));
            }
            Record::Token { token, .. } => self.store.files.tokens.insert(*token),
            Record::Procedure { procedure, .. } => self.store.files.procedures.insert(*procedure),
            Record::Revocation { revocation, index, .. } => {
                self.store.files.revocations.insert(revocation, index);
            }
            Record::Stamp { time, author } => {
                let owner = self.pending.back_mut().map(|pending| &mut pending.owner);
                let Some(ContentOwner::File(_, file, _)) = owner else { return Err(NO_FILE) };
                file.stamp = Some(self.store.stamps.make(author, time));
            }
            Record::LostTail(tail) => self.take_lost_tail(tail)?,
            Record::SettingsCount(count) => {
                self.lacks_settings |= count != settings_count(&self.store);
            }
        }
        Ok(())
    }

    /// Creates a staged upload that has no content yet. If it will be appended to the file `onto`,
    /// its hash continues that file's current hash. `base` is the hash that the file had when the
    /// upload began.
    fn empty_upload(&self, onto: Option<Uuid>, base: ContentHash) -> Upload {
        let Files { catalogue, cache, .. } = &self.store.files;
        let base_file = onto.and_then(|uuid| catalogue.get(uuid));
        let empty_content = base_file.map(|file| Content::based_on(file.content(), cache));
        let base = Base { file: onto, hash: base };
        Upload::resume(base, empty_content.unwrap_or_default())
    }

    /// Applies an `UploadHash` record to the staged upload whose record precedes it. The record
    /// says how far the upload was hashed:
    ///
    /// - `hash` covers the first `pieces` pieces.
    /// - It stands for `size` bytes, from the file offset `at` on.
    /// - It continues `after`, the hash of the content that the upload is to be appended to.
    fn take_upload_hash(
        &mut self,
        after: ContentHash,
        pieces: u64,
        at: Option<u64>,
        size: u64,
        hash: &[u8],
    ) -> Result<(), Fault> {
        let Some(PendingContent {
            owner: ContentOwner::Upload(_, upload, hashed), expected, ..
        }) = self.pending.back_mut()
        else {
            return Err("it has a hash that belongs to no upload");
        };
        let hash = decode_partial_hash(at, size, hash);
        let (expected_pieces, ..) = *expected;
        // No real upload comes near 2^62 bytes.
        let is_plausible = pieces <= expected_pieces && size < 1 << 62;
        let hash = hash.filter(|_| is_plausible);
        *hashed = Some((hash.ok_or("it has no hash of its pieces")?, pieces as usize));
        upload.hashed_after = after;
        Ok(())
    }

    /// Applies a `Level` record. `locks` is the number of locks that the snapshot should have, and
    /// `ages` is the leader's last report on how much of their TTLs has elapsed.
    fn take_level(
        &mut self,
        level: FeatureLevel,
        locks: u64,
        ages: Vec<(u64, u64)>,
    ) -> Result<(), Fault> {
        // A store at the first feature level, the only one below `LOCKS`, writes no such record.
        if !(FeatureLevel::LOCKS..=FeatureLevel::NEWEST).contains(&level) {
            return Err("it has an unknown feature level");
        }
        self.store.level = level;
        self.lacks_locks = locks != self.locks;
        self.store.files.locks.set_ages(ages);
        Ok(())
    }

    /// Checks a part of the multipart upload `upload`, and queues it until its pieces have arrived.
    /// `hash` is the part's hash, which was computed for the offset `at` in the final file.
    fn take_part(
        &mut self,
        upload: Uuid,
        info: PartInfo,
        at: Option<u64>,
        hash: &[u8],
        content: &ContentSummary<'_>,
    ) -> Result<(), Fault> {
        let hash = decode_partial_hash(at, content.bytes, hash);
        // A part never has a tail, so its pieces must add up to its size.
        let has_right_size = content.tail.is_empty() && content.bytes == info.size;
        let hash = hash.filter(|_| has_right_size);
        let hash = hash.ok_or("it has a part with a wrong size")?;
        // The pieces are not hashed as they arrive. `complete_pending` sets the recorded hash.
        let part = Part { info, content: Content::without_hash() };
        let owner = ContentOwner::Part(upload, part, hash);
        self.await_pieces(content, owner, VecDeque::new())
    }

    /// Applies a `Capacity` record, which also counts the multipart uploads, parts and access keys.
    fn take_capacity(&mut self, capacity: Capacity, counts: [u64; 3]) {
        self.store.files.limits.set_capacity(capacity);

        // Compare the snapshot's counts with what was restored, to detect lost blocks.
        let [uploads, parts, keys] = counts;
        let [found_uploads, found_parts, found_keys] = counts_of(&self.store);
        self.corruption.missing_uploads = uploads.saturating_sub(found_uploads);
        self.corruption.missing_parts = parts.saturating_sub(found_parts);
        self.lacks_settings = keys != found_keys;
    }

    /// Applies a `LostTail` record to the file whose record precedes it. The server that took the
    /// snapshot could not read that file's tail, so the record only says where the tail is in a
    /// corrupted block of an earlier snapshot.
    fn take_lost_tail(&mut self, tail: LostTail) -> Result<(), Fault> {
        let owner = self.pending.back_mut().map(|pending| &mut pending.owner);
        let Some(ContentOwner::File(uuid, file, _)) = owner else { return Err(NO_FILE) };
        // No piece has arrived yet, so a size above 0 means that the file already has a tail.
        if file.size() > 0 || !(1..=TAIL_BYTES).contains(&tail.len()) {
            return Err("it has a lost tail that does not fit its file");
        }
        file.content_mut().restore_lost_tail(tail);

        // Mark the tail's block as lost. The loss is *unconfirmed* until this server has searched
        // for the block itself.
        //
        // The store that is being replaced may still have the bytes. They must not go back into the
        // file, because other servers may have applied commands without them. So only set them
        // aside for the operator.
        let cache = &self.store.files.cache;
        if let Some(lost) = cache.lost() {
            lost.insert_unconfirmed(tail.block());
            if let Some(former_file) = self.former_files.get(*uuid)
                && let Some(bytes) = former_file.content().copy_of(&tail, cache)
            {
                lost.keep_former_tail(*uuid, bytes);
            }
        }
        Ok(())
    }

    /// Adds a lock. Its file must exist, unless chunks were lost, and must not have a lock already.
    fn take_lock(&mut self, lock: Lock) -> Result<(), Fault> {
        let Files { catalogue, locks, .. } = &mut self.store.files;
        self.locks += 1;
        match catalogue.get(lock.info.uuid) {
            Some(_) if locks.of_file(lock.info.uuid).is_none() => locks.put(lock),
            // The lock's file may have been in a lost block, so drop the lock.
            None if self.has_lost => {}
            _ => return Err("it has a lock without a file of its own"),
        }
        Ok(())
    }

    /// Restores the tail of a content, and queues the content until its pieces and out-of-order
    /// chunks have arrived.
    fn await_pieces(
        &mut self,
        summary: &ContentSummary<'_>,
        owner: ContentOwner,
        ahead: VecDeque<u64>,
    ) -> Result<(), Fault> {
        if summary.tail.len() > TAIL_BYTES {
            return Err("it has a tail that is too long");
        }
        let expected = (summary.pieces, summary.bytes, summary.checksum);
        let mut pending = PendingContent { owner, expected, ahead, announced: None };
        pending.content_mut().append_to_tail(summary.tail);
        self.pending.push_back(pending);
        Ok(())
    }

    /// Moves the pending files, uploads and parts that are complete into the store, in order.
    fn complete_pending(&mut self) -> Result<(), Fault> {
        while let Some(pending) = self.pending.front()
            && pending.is_complete()?
            && pending.ahead.is_empty()
            && let Some(PendingContent { owner, announced, .. }) = self.pending.pop_front()
        {
            match owner {
                ContentOwner::File(uuid, mut file, tail_at) => {
                    // Give the file the hash from its block. That hash can be checked only if all
                    // pieces were fed, and none was skipped.
                    if let Some(hash) = announced.and_then(|announced| announced.hash)
                        && !file.content_mut().restore_tree_hash(hash)
                    {
                        return Err("its content does not have the expected hash");
                    }
                    file.content_mut().share_pieces(&mut self.shared);

                    // The tail can be read from its block, so evict it from memory. A lost tail
                    // already refers to an older block, and keeps that reference.
                    if let Some(block) = &self.block
                        && file.content().block().is_none()
                    {
                        file.content_mut().evict_tail(block, tail_at);
                    }

                    let catalogue = &mut self.store.files.catalogue;
                    // `insert_restored` returns the file that had the same name, if there was one.
                    if catalogue.get(uuid).is_some()
                        || catalogue.insert_restored(uuid, file).is_some()
                    {
                        return Err("it has two files with the same name or uuid");
                    }
                }
                ContentOwner::Upload(key, mut upload, hashed) => {
                    if let Some((hash, pieces)) = hashed {
                        upload.content.resume_hash(hash, pieces);
                    }
                    self.store.files.uploads.insert(key, Rc::new(upload));
                }
                ContentOwner::Part(id, mut part, hash) => {
                    part.content.set_hash_of_pieces(hash);
                    part.content.share_pieces(&mut self.shared);
                    self.store.files.multiparts.change(id, |upload| upload.put(part));
                }
            }
        }
        Ok(())
    }
}

/// Decodes the hash of `size` bytes that were hashed for the file offset `at`. Without an offset,
/// the result is the unknown hash. Returns `None` if `encoded` is malformed.
fn decode_partial_hash(at: Option<u64>, size: u64, encoded: &[u8]) -> Option<TreeHash> {
    match at {
        Some(at) => TreeHash::part_from_bytes(at, size, encoded),
        None => Some(TreeHash::unknown()),
    }
}

/// The methods of [`Restore`] that are for the other crates, and not for programs.
#[ext(RestoreExt)]
pub impl Restore {
    /// Continues without the next chunk, a lost block. The files and other items that the block
    /// describes are left out of the store.
    fn skip_lost(&mut self) {
        // The contents that still wait for pieces can no longer be completed.
        for pending in self.pending.drain(..) {
            if let ContentOwner::File(_, file, _) = pending.owner {
                self.corruption.missing_names.push(file.name);
            }
        }
        self.has_lost = true;
        // If the lost chunk was the header, accept the following records without it.
        self.last = self.last.max(Position::Header);
        self.is_in_gap_before_clients = self.last < Position::Lock(0);
    }

    /// Prepares to [finish](Restore::finish) without the chunks that were [lost](Self::skip_lost).
    /// Returns which files and uploads are missing. Returns `None` if the last block is lost, or if
    /// sessions, locks or settings are missing, because no server may run on such a store.
    fn accept_losses(&mut self) -> Option<Corruption> {
        let (missing_files, staged) = self.end?.missing(&self.totals())?;
        if self.lacks_locks || self.lacks_settings {
            return None;
        }
        self.set_valid_end();
        Some(Corruption { missing_files, staged, ..self.corruption.clone() })
    }

    /// Prepares to [finish](Restore::finish), whatever was lost. The store is then good for reading
    /// its files, but no server may run on it.
    fn accept_any_losses(&mut self) -> Losses {
        let losses = Losses {
            files: self.end.map(|end| end.missing_files(&self.totals())),
            names: std::mem::take(&mut self.corruption.missing_names),
            has_lost_settings: self.lacks_settings || self.end.is_none(),
            has_lost_locks: self.lacks_locks || self.end.is_none(),
        };
        self.set_valid_end();
        losses
    }
}
