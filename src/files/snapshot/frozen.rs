//! A store that no longer changes, and is handed out chunk by chunk.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::iter;
use std::mem;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use jangada_museum::{Bug, enabled};
use uuid::Uuid;

use super::super::access_keys::AccessKey;
use super::super::chunk_cache::{ChunkCache, DurableBlock};
use super::super::content::{Content, Piece};
use super::super::execute::Files;
use super::super::file::{ContentHash, File};
use super::super::idempotency::IdempotencyKeys;
use super::super::level::FeatureLevel;
use super::super::locks::Lock;
use super::super::multipart::{OpenMultipart, Part};
use super::super::session::Sessions;
use super::super::store::FileStore;
use super::super::upload::{Base, Upload, Uploads};
use super::order::FilesInOrder;
use super::record::{
    ContentSummary, LIST_PIECES, MAGIC, MAX_CHUNK, PieceSummary, Record, Totals, add_piece_hash,
    counts_of, durable_block, is_block_boundary,
};

/// The state of a store at one moment, for a snapshot; see [`FileStore::freeze`]. It shares all
/// content with the live store, and releases what it has handed out.
#[derive(Debug)]
pub struct FrozenStore {
    /// Whether the header was handed out.
    has_begun: bool,
    /// The files that were not written to a block yet.
    files: FilesInOrder,
    sessions: Sessions,
    uploads: Uploads,
    keys: IdempotencyKeys,
    locks: VecDeque<Lock>,
    multiparts: VecDeque<(Uuid, Rc<OpenMultipart>)>,
    /// The access keys, each with its place among them.
    access_keys: VecDeque<(u64, Rc<AccessKey>)>,
    /// The version of the format.
    version: u32,
    /// The record of the feature level, unless that is the first.
    level: Option<Record<'static>>,
    /// The record of the limits, at the levels at which they can change.
    capacity: Option<Record<'static>>,
    /// How many records of the first session, client or upload in parts were written: one for
    /// itself, then one for each of its answers or parts.
    records_written: usize,
    /// What the last block describes that has pieces to be handed out.
    pending: VecDeque<PieceSource>,
    /// How many pieces of the first of them were handed out, and how many full lists of its pieces.
    pieces_sent: usize,
    lists_sent: usize,
    /// The checksum of the hashes of all pieces that were handed out.
    piece_hashes: u64,
    /// The pieces that were handed out with their bytes, except for those after a gap.
    sent_pieces: Vec<Weak<Piece>>,
    /// The blocks of files that were handed out with their bytes.
    sent_blocks: Vec<DurableBlock>,
    /// Where the live store finds these blocks when the snapshot is durable.
    durable_blocks: DurableBlocks,
    cache: ChunkCache,
    /// What the end says; `None` once that was handed out.
    totals: Option<Totals>,
}

#[derive(Debug)]
enum PieceSource {
    File(Rc<File>),
    Upload(Rc<Upload>),
    Part(Rc<Part>),
}

#[derive(Default)]
struct BlockBuilder {
    bytes: Vec<u8>,
    /// How many files it describes, and the log index of their last change.
    files: (usize, u64),
    /// The last of them.
    last_file: Option<Uuid>,
}

/// The blocks of files in a durable snapshot that the live store has yet to evict.
pub(in super::super) type DurableBlocks = Rc<RefCell<VecDeque<DurableBlock>>>;

impl PieceSource {
    fn content(&self) -> &Content {
        match self {
            Self::File(file) => file.content(),
            Self::Upload(upload) => &upload.content,
            Self::Part(part) => &part.content,
        }
    }

    /// Returns the block with the full list of this number.
    fn full_list(&self, number: usize) -> Option<Vec<u8>> {
        let first = number * LIST_PIECES;
        self.content().piece(first + LIST_PIECES - 1)?;
        let list = PieceSummary::list(self.content().pieces_from(first).take(LIST_PIECES));
        let mut block = BlockBuilder::default();
        block.push(&[Record::Pieces { list: &list, hash: &[] }]);
        Some(block.bytes)
    }

    /// Returns the piece with this number, and whether it is after a gap.
    fn get(&self, number: usize) -> Option<(&Rc<Piece>, bool)> {
        if let Some(piece) = self.content().piece(number) {
            return Some((piece, false));
        }
        let Self::Upload(upload) = self else { return None };
        let (pieces, ..) = upload.content.frozen();
        upload.ahead.values().nth(number - pieces as usize).map(|piece| (piece, true))
    }
}

impl BlockBuilder {
    /// Adds the records if there is space for all of them. Records that belong together fit into an
    /// empty block.
    fn push<'a>(&mut self, records: impl IntoIterator<Item = &'a Record<'a>>) -> bool {
        let before = self.bytes.len();
        for record in records {
            self.bytes = postcard::to_extend(record, mem::take(&mut self.bytes))
                .expect("invariant: a vector grows, and records serialize");
        }
        let fits = before == 0 || self.bytes.len() <= MAX_CHUNK;
        if !fits {
            self.bytes.truncate(before);
        }
        fits
    }

    fn ends_at(&self, id: (u64, u64)) -> bool {
        is_block_boundary(self.bytes.len(), id)
    }
}

impl FrozenStore {
    pub(in super::super) fn new(store: &FileStore) -> Self {
        let FileStore { files, sessions, keys, durable_blocks, .. } = store;
        let Files { catalogue, uploads, locks, cache, .. } = files;
        let (mut sessions, mut uploads) = (sessions.clone(), uploads.clone());
        if enabled(Bug::SnapshotWithoutSessions) {
            sessions = Sessions::default();
        }
        if enabled(Bug::SnapshotWithoutUploads) {
            uploads = Uploads::default();
        }
        Self {
            totals: Some(Totals::of(store, &uploads, &sessions)),
            has_begun: false,
            files: FilesInOrder::new(catalogue.files().clone()),
            sessions,
            uploads,
            keys: keys.clone(),
            locks: locks.iter().copied().collect(),
            multiparts: files.multiparts.iter().map(|(id, it)| (id, Rc::clone(it))).collect(),
            access_keys: (0..).zip(files.access_keys.iter().cloned()).collect(),
            capacity: (store.level >= FeatureLevel::ATTRIBUTES).then(|| Record::Capacity {
                capacity: files.limits.capacity(),
                counts: counts_of(store),
            }),
            version: store.level.snapshot_format(),
            level: (store.level > FeatureLevel::FIRST).then(|| Record::Level {
                level: store.level,
                locks: locks.len() as u64,
                ages: locks.ages().to_vec(),
            }),
            records_written: 0,
            pending: VecDeque::new(),
            pieces_sent: 0,
            lists_sent: 0,
            piece_hashes: 0,
            sent_pieces: Vec::new(),
            sent_blocks: Vec::new(),
            durable_blocks: Rc::clone(durable_blocks),
            cache: cache.clone(),
        }
    }

    /// Does part of what would take long for the first chunk of files: sorts them. Returns whether
    /// there is more to do. Whatever is left is done by [`next_chunk`](Self::next_chunk).
    pub fn prepare(&mut self) -> bool {
        self.files.sort_some()
    }

    /// Returns the blake3 hash of the next chunk, and its bytes, at most 1 MiB; `None` after the
    /// last chunk. Content is shared, not copied, and is hashed only if no earlier snapshot has
    /// done so. Content that was [evicted](Self::mark_durable) comes without its bytes: the chunk
    /// store has them.
    pub fn next_chunk(&mut self) -> Option<(ContentHash, Option<Bytes>)> {
        if let Some(piece) = self.next_piece() {
            return Some(piece);
        }
        let mut block = BlockBuilder::default();
        if !mem::replace(&mut self.has_begun, true) {
            block.push(&[Record::Header { magic: MAGIC, version: self.version }]);
        } else if let Some(known) = self.reuse_block() {
            return Some((known, None));
        }
        let sections = [
            Self::write_files,
            Self::write_sessions,
            Self::write_uploads,
            Self::write_clients,
            Self::write_locks,
            Self::write_multiparts,
            Self::write_access_keys,
        ];
        for write in sections {
            if block.bytes.is_empty() {
                write(self, &mut block);
            }
        }
        if block.bytes.is_empty() {
            let (checksum, totals) = (self.piece_hashes, self.totals.take()?);
            block.push(self.level.as_slice());
            block.push(self.capacity.as_slice());
            block.push(&[Record::PieceHashes { checksum }, Record::End(totals)]);
        }
        let BlockBuilder { bytes, files, last_file } = block;
        let id = blake3::hash(&bytes).into();
        if let Some(last) = last_file {
            self.sent_blocks.push(durable_block(id, &bytes, files, last));
        }
        Some((id, Some(bytes.into())))
    }

    /// Declares that the snapshot is durable, and that the chunk store of the live store has all
    /// its chunks. Content that was handed out is evicted from memory, wherever it is still in use,
    /// and is read from there. That of small files is evicted step by step, with
    /// [`FileStore::evict_next_block`].
    pub fn mark_durable(self) {
        if self.cache.has_store() {
            self.sent_pieces.iter().filter_map(Weak::upgrade).for_each(|piece| piece.evict());
            self.durable_blocks.borrow_mut().extend(self.sent_blocks);
            self.cache.clear();
        }
    }

    fn next_piece(&mut self) -> Option<(ContentHash, Option<Bytes>)> {
        loop {
            let source = self.pending.front()?;
            if self.pieces_sent == self.lists_sent * LIST_PIECES
                && let Some(list) = source.full_list(self.lists_sent)
            {
                self.lists_sent += 1;
                return Some((blake3::hash(&list).into(), Some(list.into())));
            }
            if let Some((piece, ahead)) = source.get(self.pieces_sent) {
                self.pieces_sent += 1;
                self.piece_hashes = add_piece_hash(self.piece_hashes, &piece.hash());
                let bytes = piece.bytes();
                if bytes.is_some() && !ahead {
                    self.sent_pieces.push(Rc::downgrade(piece));
                }
                return Some((piece.hash(), bytes));
            }
            self.pending.pop_front();
            (self.pieces_sent, self.lists_sent) = (0, 0);
        }
    }

    /// Skips the next files if they are exactly one block that the chunk store has, and returns its
    /// ID.
    fn reuse_block(&mut self) -> Option<ContentHash> {
        let (_, first) = self.files.peek(0)?;
        let block = Rc::clone(first.content().block().filter(|block| block.is_complete)?);
        let is_as_described = |file: &File| {
            let described = file.content().block().is_some_and(|it| Rc::ptr_eq(it, &block));
            described && file.index() <= block.last_change
        };
        let mut pending = Vec::new();
        for place in 0..block.files {
            let (_, file) = self.files.peek(place).filter(|(_, file)| is_as_described(file))?;
            if file.content().piece(0).is_some() {
                pending.push(PieceSource::File(file));
            }
        }
        self.files.skip(block.files);
        self.pending.extend(pending);
        Some(block.id)
    }

    fn write_files(&mut self, block: &mut BlockBuilder) {
        while let Some((uuid, file)) = self.files.peek(0) {
            // If it is missing, the chunk store has declared this store unusable.
            let tail = file.content().tail(&self.cache).unwrap_or_default();
            let content = ContentSummary::of(file.content(), &tail);
            let (name, revision, index) = (file.name.clone(), file.revision(), file.index());
            let (list, hash) = (last_list(file.content()), file.content().tree_hash_bytes());
            let (modified, (others, layout)) =
                (file.attributes.modified, file.attributes.encoded());
            let has_pieces = file.content().piece(0).is_some();
            let records = [
                Some(Record::File { uuid, name, revision, index, content }),
                has_pieces.then_some(Record::Pieces { list: &list, hash: &hash }),
                (!file.attributes.is_empty()).then_some(Record::Attributes {
                    modified,
                    others,
                    layout,
                }),
            ];
            if !block.push(records.iter().flatten()) {
                return;
            }
            drop(records);
            self.files.skip(1);
            block.last_file = Some(uuid);
            block.files = (block.files.0 + 1, block.files.1.max(index));
            if has_pieces {
                self.pending.push_back(PieceSource::File(file));
            }
            if block.ends_at(uuid.as_u64_pair()) {
                return;
            }
        }
    }

    fn write_sessions(&mut self, block: &mut BlockBuilder) {
        while let Some((id, session)) = self.sessions.first() {
            let (last_used, acknowledged) = (session.last_used, session.acknowledged);
            let itself = Record::Session { id, last_used, acknowledged };
            let replies = session.replies().iter();
            let replies = replies.map(|it| Record::Reply { serial: it.serial, reply: &it.reply });
            for record in iter::once(itself).chain(replies).skip(self.records_written) {
                if !block.push(&[record]) {
                    return;
                }
                self.records_written += 1;
            }
            self.records_written = 0;
            self.sessions.pop_first();
            if block.ends_at((0, id)) {
                return;
            }
        }
    }

    fn write_uploads(&mut self, block: &mut BlockBuilder) {
        while let Some((key, upload)) = self.uploads.first() {
            let Base { file: onto, hash: base } = upload.base;
            let tail = upload.content.tail(&self.cache).unwrap_or_default();
            let content = ContentSummary::of(&upload.content, &tail);
            let ahead = upload.ahead.keys().copied().collect();
            let (session, uuid) = key;
            // The hash depends on the content that it will be appended to.
            let list = last_list(&upload.content);
            let records = [
                Record::Upload { session, upload: uuid, onto, base, content, ahead },
                Record::Pieces { list: &list, hash: &[] },
            ];
            let has_pieces = upload.content.piece(0).is_some();
            if !block.push(&records[..1 + usize::from(has_pieces)]) {
                return;
            }
            self.pending.push_back(PieceSource::Upload(Rc::clone(upload)));
            self.uploads.pop_first();
            // Restoring it hashes the end of the base, so there is only one in each block.
            if onto.is_some() || block.ends_at(uuid.as_u64_pair()) {
                return;
            }
        }
    }

    fn write_clients(&mut self, block: &mut BlockBuilder) {
        while let Some((client, known)) = self.keys.first() {
            let itself = Record::Client { client, last_used: known.last_used, first: known.first };
            let replies = known.replies.iter().map(|it| {
                let (serial, fingerprint) = (it.serial, it.fingerprint);
                Record::KeyedReply { serial, fingerprint, reply: &it.reply }
            });
            for record in iter::once(itself).chain(replies).skip(self.records_written) {
                if !block.push(&[record]) {
                    return;
                }
                self.records_written += 1;
            }
            self.records_written = 0;
            self.keys.pop_first();
            if block.ends_at((1, client)) {
                return;
            }
        }
    }

    fn write_locks(&mut self, block: &mut BlockBuilder) {
        while let Some(&lock) = self.locks.front()
            && block.push(&[Record::Lock(lock)])
        {
            self.locks.pop_front();
            if block.ends_at(lock.info.uuid.as_u64_pair()) {
                return;
            }
        }
    }

    fn write_multiparts(&mut self, block: &mut BlockBuilder) {
        while let Some((id, upload)) = self.multiparts.front().cloned() {
            if self.records_written == 0 {
                let (name, attributes) =
                    (upload.name.clone(), Box::new((*upload.attributes).clone()));
                let OpenMultipart { began, touched, .. } = *upload;
                if !block.push(&[Record::Multipart { id, name, attributes, began, touched }]) {
                    return;
                }
                self.records_written = 1;
            }
            for (&number, part) in upload.parts.iter().skip(self.records_written - 1) {
                let (info, content) = (part.info.clone(), ContentSummary::of(&part.content, &[]));
                let (hash, list) = (part.content.hash_of_pieces(), last_list(&part.content));
                let (at, hash) = (hash.offset(), hash.to_bytes());
                let records = [
                    Record::Part { upload: id, info, at, hash: &hash, content },
                    Record::Pieces { list: &list, hash: &[] },
                ];
                if !block.push(&records[..1 + usize::from(part.info.size > 0)]) {
                    return;
                }
                self.records_written += 1;
                self.pending.push_back(PieceSource::Part(Rc::clone(part)));
                if block.ends_at((id.as_u64_pair().0, number.into())) {
                    return;
                }
            }
            self.records_written = 0;
            self.multiparts.pop_front();
            if block.ends_at(id.as_u64_pair()) && !block.bytes.is_empty() {
                return;
            }
        }
    }

    fn write_access_keys(&mut self, block: &mut BlockBuilder) {
        while let Some((place, key)) = self.access_keys.front()
            && block.push(&[Record::AccessKey { place: *place, key: Box::new((**key).clone()) }])
        {
            self.access_keys.pop_front();
        }
    }
}

/// Returns the list of the pieces that are not in a full list.
fn last_list(content: &Content) -> Vec<u8> {
    let (pieces, ..) = content.frozen();
    let full = pieces as usize / LIST_PIECES * LIST_PIECES;
    PieceSummary::list(content.pieces_from(full))
}
