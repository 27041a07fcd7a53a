//! Writes a snapshot. A [`FrozenStore`] is a cheap copy of the store at one log index, which is
//! handed out chunk by chunk while the live store continues applying entries.
//!
//! The parent module describes the order of the chunks. This file uses these terms:
//!
//! - The *tail* of a content is the bytes after its last piece. It is stored inside a block.
//! - A *run* is `RUN_PIECES` consecutive pieces of one content, with a block that describes them.
//! - A *group* is several consecutive blocks of files, with the pieces of those files.
//! - A *subtree* is a run, a group or a block of multipart parts whose chunks are named by a
//!   single ID. The next snapshot reuses an unchanged subtree by handing out only that ID.
//! - The *chunk store* holds the chunks of durable snapshots on disk.

use std::any::Any;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::rc::{Rc, Weak};
use std::{iter, mem};

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use uuid::Uuid;

use super::order::FilesInOrder;
use super::parts::Item;
use super::record::{
    ContentSummary, LIST_LENGTH, MAGIC, MAX_CHUNK, PieceSummary, Record, TREE_VERSION, Totals,
    administrative_records, counts_of, durable_block, ends_block, is_block_boundary,
    settings_count,
};
use super::tree::{ListFormat, Tree};
use crate::content::chunk_cache::{ChunkCache, DurableBlock, DurableBlocks};
use crate::content::lost::LostChunks;
use crate::content::pieces::{RUN_PIECES, Run};
use crate::content::subtree::{PieceHashes, Subtree};
use crate::content::{Content, Piece, checksum};
use crate::protocol::access_keys::AccessKey;
use crate::protocol::bucket::BucketSettings;
use crate::protocol::level::FeatureLevel;
use crate::protocol::limits::CHUNK_BYTES;
use crate::protocol::metadata::ContentHash;
use crate::store::FileStore;
use crate::store::execute::Files;
use crate::tables::file::File;
use crate::tables::idempotency::IdempotencyKeys;
use crate::tables::layout::{Contents, Group, Key, Layout, PartBlock, PartBlocks, PartKey};
use crate::tables::locks::Lock;
use crate::tables::multiparts::{OpenMultipart, Part};
use crate::tables::session::Sessions;
use crate::tables::upload::{Base, Upload, Uploads};

/// A chunk, and its bytes unless the chunk store has them.
type Chunk = (ContentHash, Option<Bytes>);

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
    multiparts: VecDeque<Item>,
    /// The access keys, each with its position in the list.
    access_keys: VecDeque<(u64, Rc<AccessKey>)>,
    /// The buckets with settings, each with its position in the list.
    buckets: VecDeque<(u64, String, Rc<BucketSettings>)>,
    /// The tokens, the procedures and the revocations.
    administrative: VecDeque<Record<'static>>,
    settings_count: Option<Record<'static>>,
    /// The version of the format.
    version: u32,
    /// The record of the feature level; `None` at the first level.
    level: Option<Record<'static>>,
    /// The record of the limits; `None` at feature levels whose limits cannot change.
    capacity: Option<Record<'static>>,
    /// How many records of the current session or idempotency client were written. Each has one
    /// record for itself and one for each stored answer, and these may span blocks.
    records_written: usize,
    /// The files, uploads and parts of the last block whose pieces are yet to be handed out.
    pending: VecDeque<PieceSource>,
    /// How many pieces of the first pending content were handed out.
    pieces_sent: usize,
    /// The run that is being handed out, and the value of `pieces_sent` at which it ends.
    run: Option<(Rc<Run>, usize)>,
    /// The checksum of the hashes of all pieces that were handed out.
    piece_hashes: PieceHashes,
    /// How many IDs a list has on average, which also determines the size of blocks of files.
    list_length: usize,
    lists: Option<Lists>,
    /// The runs whose pieces were handed out, by address, because copies of a file share their
    /// runs. The weak reference keeps the address from being reused.
    sent_runs: BTreeMap<*const Run, (Weak<Run>, Option<Subtree>)>,
    /// The pieces that were handed out with their bytes, by address. Out-of-order chunks of uploads
    /// are not included.
    sent_pieces: BTreeMap<*const Piece, Weak<Piece>>,
    /// The blocks of files that were handed out with their bytes.
    sent_blocks: Vec<DurableBlock>,
    /// Where the live store finds these blocks when the snapshot is durable.
    durable_blocks: DurableBlocks,
    cache: ChunkCache,
    /// The change count of the set of lost chunks, if that set has changed since the previous
    /// snapshot. In that case no subtree of the previous snapshot is reused, because a subtree may
    /// hide a corrupted block.
    unsaved_losses: Option<u64>,
    /// The totals for the last block; `None` once that was handed out.
    totals: Option<Totals>,
}

/// The additional state of a snapshot that gathers its chunks in lists.
#[derive(Debug)]
struct Lists {
    tree: Tree,
    /// The group or block of parts that is being handed out. Runs are tracked in
    /// `FrozenStore::run`.
    open: Option<OpenSubtree>,
    /// The blocks of parts in the previous snapshot.
    previous_parts: PartBlocks,
    /// The groups and blocks of this snapshot so far.
    contents: Contents,
    /// The live store's layout, which receives `contents` for the next snapshot to reuse, and the
    /// number of file changes that this snapshot includes.
    layout: (Layout, u64),
}

#[derive(Debug)]
enum OpenSubtree {
    /// A group: the keys of its files so far, and whether the latest block completes it.
    Files(Vec<Key>, bool),
    /// A block of parts. If it can be reused, this has its first key and the identities of its
    /// items.
    Parts(Option<(PartKey, Vec<Weak<dyn Any>>)>),
}

/// A file, staged upload or part whose pieces follow the block that describes it.
#[derive(Debug)]
enum PieceSource {
    File(Rc<File>),
    Upload(Rc<Upload>),
    Part(Rc<Part>),
}

/// A block that is being filled with encoded records.
#[derive(Default)]
struct BlockBuilder {
    bytes: Vec<u8>,
    /// The files that it describes.
    files: Vec<Key>,
}

impl PieceSource {
    fn content(&self) -> &Content {
        match self {
            Self::File(file) => file.content(),
            Self::Upload(upload) => &upload.content,
            Self::Part(part) => &part.content,
        }
    }

    /// Returns the piece with this number, and whether it is an out-of-order chunk of an upload.
    /// Such chunks are numbered after the pieces of the content.
    fn get(&self, number: usize) -> Option<(Rc<Piece>, bool)> {
        if let Some(piece) = self.content().piece(number) {
            return Some((piece, false));
        }
        let Self::Upload(upload) = self else { return None };
        let (pieces, ..) = upload.content.frozen();
        upload.ahead.values().nth(number - pieces as usize).map(|piece| (Rc::clone(piece), true))
    }
}

impl BlockBuilder {
    /// Adds all the records, or none if they do not fit, and returns whether they were added. An
    /// empty block always accepts them, because records that belong together fit into one block.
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

    /// Adds the records of a multipart upload or of one of its parts. Returns whether they fit.
    fn push_item(&mut self, item: &Item) -> bool {
        match *item {
            Item::Upload(id, ref upload) => {
                let name = upload.name.clone();
                let attributes = (*upload.attributes).clone().into();
                let OpenMultipart { began, touched, .. } = **upload;
                self.push(&[Record::Multipart { id, name, attributes, began, touched }])
            }
            Item::Part(upload, ref part) => {
                let info = part.info.clone();
                let content = ContentSummary::of(&part.content, &[]);
                let hash = part.content.hash_of_pieces();
                let list = last_list(&part.content);
                let at = hash.offset();
                let hash = hash.to_bytes();
                let records = [
                    Record::Part { upload, info, at, hash: &hash, content },
                    Record::Pieces { list: &list, hash: &[] },
                ];
                // An empty part has no pieces, and so no `Pieces` record.
                let count = if part.info.size > 0 { 2 } else { 1 };
                self.push(&records[..count])
            }
        }
    }

    /// Returns whether this block should end after the item with this ID.
    fn ends_at(&self, id: (u64, u64)) -> bool {
        is_block_boundary(self.bytes.len(), id)
    }
}

impl FrozenStore {
    /// Freezes a store. `format` describes the lists of the chunk store, if it supports lists.
    pub(super) fn new(store: &FileStore, format: Option<ListFormat>) -> Self {
        let FileStore { files, sessions, keys, durable_blocks, .. } = store;
        let Files { catalogue, uploads, locks, cache, .. } = files;
        let mut sessions = sessions.clone();
        let mut uploads = uploads.clone();
        if is_on(Bug::SnapshotWithoutSessions) {
            sessions = Sessions::default();
        }
        if is_on(Bug::SnapshotWithoutUploads) {
            uploads = Uploads::default();
        }

        // A large store gathers its chunks in lists. It reuses the subtrees of the previous
        // snapshot, unless the set of lost chunks has changed since.
        let version = store.level.snapshot_format();
        let unsaved_losses = cache.lost().and_then(LostChunks::unsaved_changes);
        let mut lists = None;
        let mut previous = None;
        if let Some(format) = format.filter(|it| version >= TREE_VERSION && needs_lists(store, it))
        {
            let (changes, last) = catalogue.layout.begin(version);
            let mut previous_parts = PartBlocks::new();
            if let Some((Contents { groups, parts, .. }, changes)) =
                last.filter(|_| unsaved_losses.is_none())
            {
                previous = Some((groups, changes));
                previous_parts = parts;
            }
            let contents = Contents { version, ..Contents::default() };
            let tree = Tree::new(format);
            let layout = (catalogue.layout.clone(), changes);
            lists = Some(Lists { tree, open: None, previous_parts, contents, layout });
        }

        Self {
            totals: Some(Totals::of(store, &uploads, &sessions)),
            has_begun: false,
            files: FilesInOrder::new(catalogue.files().clone(), previous),
            sessions,
            uploads,
            keys: keys.clone(),
            locks: locks.iter().copied().collect(),
            multiparts: Item::all(&files.multiparts),
            access_keys: (0..).zip(files.access_keys.iter().cloned()).collect(),
            buckets: (0..)
                .zip(files.buckets.from(Bound::Unbounded))
                .map(|(place, (name, settings))| (place, name.clone(), Rc::clone(settings)))
                .collect(),
            administrative: administrative_records(files),
            settings_count: (store.level >= FeatureLevel::BUCKET_SETTINGS)
                .then(|| Record::SettingsCount(settings_count(store))),
            capacity: (store.level >= FeatureLevel::ATTRIBUTES).then(|| Record::Capacity {
                capacity: files.limits.capacity(),
                counts: counts_of(store),
            }),
            version,
            level: (store.level > FeatureLevel::FIRST).then(|| Record::Level {
                level: store.level,
                locks: locks.len() as u64,
                ages: locks.ages().to_vec(),
            }),
            records_written: 0,
            pending: VecDeque::new(),
            pieces_sent: 0,
            run: None,
            piece_hashes: PieceHashes::default(),
            list_length: format.map_or(LIST_LENGTH, |format| format.length),
            lists,
            sent_runs: BTreeMap::new(),
            sent_pieces: BTreeMap::new(),
            sent_blocks: Vec::new(),
            durable_blocks: Rc::clone(durable_blocks),
            cache: cache.clone(),
            unsaved_losses,
        }
    }

    /// Does one step of sorting the files, so that the first chunk of files does not take long.
    /// Returns whether there is more to do. [`next_chunk`](Self::next_chunk) does any remaining
    /// steps.
    pub fn prepare(&mut self) -> bool {
        self.files.sort_some()
    }

    /// Returns the blake3 hash of the next chunk, and its bytes, at most 1 MiB; `None` after the
    /// last chunk. Content is shared, not copied, and is hashed only if no earlier snapshot has
    /// done so. Content that was [evicted](Self::mark_durable) comes without its bytes: the chunk
    /// store has them. If there is a chunk store, the bytes that copies share come only once.
    pub fn next_chunk(&mut self) -> Option<(ContentHash, Option<Bytes>)> {
        loop {
            if let Some((id, list)) = self.lists.as_mut().and_then(|it| it.tree.next_list()) {
                return Some((id, Some(list)));
            }
            if self.end_subtree() {
                continue;
            }
            let chunk =
                if self.pending.is_empty() { Some(self.next_block()?) } else { self.next_piece() };
            let Some((id, bytes)) = chunk else { continue };
            if let Some(lists) = &mut self.lists {
                lists.tree.add(id);
            }
            return Some((id, bytes));
        }
    }

    /// Returns the next block, or the ID of a reused subtree that begins with that block. Returns
    /// `None` after the last block.
    fn next_block(&mut self) -> Option<Chunk> {
        // The first block begins with the header. A later one may exist in a previous snapshot.
        let mut block = BlockBuilder::default();
        if !mem::replace(&mut self.has_begun, true) {
            block.push(&[Record::Header { magic: MAGIC, version: self.version }]);
        } else if let Some(known) = self.reuse_group().or_else(|| self.reuse_block()) {
            return Some((known, None));
        }

        // Fill the block from the first section that has records left, so that no block mixes
        // sections.
        let sections = [
            Self::write_files,
            Self::write_sessions,
            Self::write_uploads,
            Self::write_clients,
            Self::write_locks,
        ];
        for write in sections {
            if block.bytes.is_empty() {
                write(self, &mut block);
            }
        }
        if block.bytes.is_empty() {
            if let Some(known) = self.reuse_parts() {
                return Some((known, None));
            }
            self.write_multiparts(&mut block);
        }
        if block.bytes.is_empty() {
            self.write_access_keys(&mut block);
        }
        if block.bytes.is_empty() {
            self.write_buckets(&mut block);
        }
        if block.bytes.is_empty() {
            while self.administrative.front().is_some_and(|record| block.push([record])) {
                self.administrative.pop_front();
            }
        }

        // All sections are done. The last block has the totals and the checksum of the pieces'
        // hashes, which a restore verifies.
        if block.bytes.is_empty() {
            let checksum = self.piece_hashes.checksum;
            let totals = self.totals.take()?;
            block.push(self.level.as_slice());
            block.push(self.capacity.as_slice());
            block.push(self.settings_count.as_slice());
            block.push(&[Record::PieceHashes { checksum }, Record::End(totals)]);
        }

        // Remember a block of files, so that it can be reused once this snapshot is durable.
        let BlockBuilder { bytes, files } = block;
        let id = blake3::hash(&bytes).into();
        if let Some(&(last_change, last)) = files.last() {
            let described = (files.len(), last_change);
            self.sent_blocks.push(durable_block((id, &bytes), described, last, self.version));
        }
        Some((id, Some(bytes.into())))
    }

    /// Declares that the snapshot is durable, and that the chunk store of the live store has all
    /// its chunks. The content that was handed out is evicted from memory, and is read from the
    /// chunk store from now on. The content of small files is evicted step by step, with
    /// [`FileStore::evict_next_block`].
    pub fn mark_durable(self) {
        if self.cache.has_store() {
            for piece in self.sent_pieces.values().filter_map(Weak::upgrade) {
                piece.evict();
            }
            self.durable_blocks.borrow_mut().extend(self.sent_blocks);
            self.cache.clear();
            self.cache.forget_stored_pieces();
            if let (Some(lost), Some(changes)) = (self.cache.lost(), self.unsaved_losses) {
                lost.mark_saved(changes);
            }
            for (run, subtree) in self.sent_runs.into_values() {
                let Some(run) = run.upgrade() else { continue };
                run.shrink();
                run.subtree.set(subtree);
            }
            if let Some(Lists { contents, layout: (layout, changes), .. }) = self.lists {
                layout.set(contents, changes);
            }
        }
    }

    /// Returns the next chunk of the first pending content: a piece, the block that describes a
    /// run, or the subtree of a whole run. Returns `None` if that content has no more chunks.
    fn next_piece(&mut self) -> Option<Chunk> {
        let source = self.pending.front()?;

        // At the start of a run, refer to its subtree if one exists already. Otherwise begin with
        // the block that lists the run's pieces.
        if self.run.is_none()
            && let Some(run) = source.content().run(self.pieces_sent / RUN_PIECES)
        {
            if let Some(lists) = &mut self.lists {
                let sent = || self.sent_runs.get(&Rc::as_ptr(run))?.1;
                let saved = run.subtree.get().filter(|_| self.unsaved_losses.is_none());
                if let Some(Subtree { id, pieces }) = saved.or_else(sent) {
                    self.pieces_sent += RUN_PIECES;
                    self.piece_hashes.extend(pieces);
                    return Some((id, None));
                }
                lists.tree.begin(self.piece_hashes);
            }
            self.run = Some((Rc::clone(run), self.pieces_sent + RUN_PIECES));
            let pieces = source.content().pieces_from(self.pieces_sent).take(RUN_PIECES);
            let mut block = BlockBuilder::default();
            block.push(&[Record::Pieces { list: &PieceSummary::list(pieces), hash: &[] }]);
            return Some((blake3::hash(&block.bytes).into(), Some(block.bytes.into())));
        }

        // Hand out the next piece. If this snapshot has already sent its bytes to the chunk store,
        // the hash is enough.
        let Some((piece, ahead)) = source.get(self.pieces_sent) else {
            self.pending.pop_front();
            self.pieces_sent = 0;
            return None;
        };
        self.pieces_sent += 1;
        self.piece_hashes.add(&piece.hash(), self.version);
        let bytes = self.cache.bytes_to_store(&piece);
        let was_sent = bytes.is_some()
            && !ahead
            && self.cache.has_store()
            && self.sent_pieces.insert(Rc::as_ptr(&piece), Rc::downgrade(&piece)).is_some();
        Some((piece.hash(), bytes.filter(|_| !was_sent)))
    }

    /// Ends a run, a group or a block of parts whose chunks have all been handed out. Returns
    /// whether it ended one.
    fn end_subtree(&mut self) -> bool {
        if let Some((run, _)) = self.run.take_if(|(_, end)| *end == self.pieces_sent) {
            let subtree = self.lists.as_mut().map(|lists| lists.tree.end(self.piece_hashes));
            self.sent_runs.insert(Rc::as_ptr(&run), (Rc::downgrade(&run), subtree));
            return true;
        }

        // A group or a block of parts can end only after the pieces of its contents.
        let Some(lists) = self.lists.as_mut().filter(|_| self.pending.is_empty()) else {
            return false;
        };
        let Some(open) = lists.open.take_if(|open| match open {
            OpenSubtree::Files(_, is_complete) => *is_complete || self.files.peek(0).is_none(),
            OpenSubtree::Parts(_) => true,
        }) else {
            return false;
        };

        // Record the subtree, so that the next snapshot can reuse it.
        let subtree = lists.tree.end(self.piece_hashes);
        let contents = &mut lists.contents;
        match open {
            OpenSubtree::Files(keys, is_complete) => {
                let files = keys.iter().map(|(_, uuid)| *uuid).collect();
                let last = *keys.last().expect("invariant: a group begins with a block");
                let subtree = is_complete.then_some(subtree);
                contents.groups.push(Rc::new(Group { files, last, subtree }));
            }
            OpenSubtree::Parts(Some((first, items))) => {
                contents.parts.insert(first, Rc::new(PartBlock { items, subtree }));
            }
            OpenSubtree::Parts(None) => {}
        }
        true
    }

    /// Adds the files of a block to the open group, and decides whether that completes the group.
    /// The pieces of the files must already be in `pending`.
    ///
    /// The group can end only if `may_end`, which says that the block's boundary does not depend on
    /// the files that follow.
    fn add_to_group(&mut self, block: &[Key], may_end: bool) {
        let (Some(lists), Some((_, last))) = (&mut self.lists, block.last()) else { return };
        if lists.open.is_none() {
            lists.tree.begin(self.piece_hashes);
        }
        let open = lists.open.get_or_insert_with(|| OpenSubtree::Files(Vec::new(), false));
        let OpenSubtree::Files(files, is_complete) = open else { return };
        files.extend(block);

        // The more work it takes to visit this block's files, runs and pieces, the more likely the
        // group ends here. The draw is a hash of the last uuid, so it is the same in every
        // snapshot.
        let pieces = self.pending.iter().map(|source| source.content().frozen().0 as usize);
        let visits =
            block.len() + pieces.map(|it| it / RUN_PIECES + it % RUN_PIECES).sum::<usize>();
        let average = 2 + self.list_length.pow(2) / 8;
        let (high, low) = last.as_u64_pair();
        let draw = checksum::of_words(&[low, high, 1]) % average as u64;
        *is_complete = may_end && draw < visits as u64;
    }

    /// Skips the next files if they are a group of the previous snapshot, and returns its ID.
    fn reuse_group(&mut self) -> Option<ContentHash> {
        let lists = self.lists.as_mut().filter(|lists| lists.open.is_none())?;
        let group = self.files.skip_group()?;
        let Subtree { id, pieces } = group.subtree?;
        lists.contents.groups.push(group);
        self.piece_hashes.extend(pieces);
        Some(id)
    }

    /// Skips the next uploads and parts if they are a block of the previous snapshot, and returns
    /// the ID of its subtree.
    fn reuse_parts(&mut self) -> Option<ContentHash> {
        let lists = self.lists.as_mut()?;
        let first = self.multiparts.front()?.key();
        let block =
            lists.previous_parts.remove(&first).filter(|it| it.describes(&self.multiparts))?;
        let Subtree { id, pieces } = block.subtree;
        self.multiparts.drain(..block.items.len());
        lists.contents.parts.insert(first, block);
        self.piece_hashes.extend(pieces);
        Some(id)
    }

    /// Skips the next files if they are exactly one block that the chunk store has, and returns its
    /// ID. The larger blocks of an earlier format are reused until one of their files changes,
    /// because rewriting them all would copy the whole store.
    fn reuse_block(&mut self) -> Option<ContentHash> {
        let (_, first) = self.files.peek(0)?;
        let block = Rc::clone(first.content().block()?);
        if self.cache.is_lost(&block.id) {
            return None;
        }
        let is_as_described = |file: &File| {
            let described = file.content().block().is_some_and(|it| Rc::ptr_eq(it, &block));
            described && file.index() <= block.last_change
        };
        let mut pending = Vec::new();
        let mut keys = Vec::with_capacity(block.files);
        for place in 0..block.files {
            let (uuid, file) = self.files.peek(place).filter(|(_, file)| is_as_described(file))?;
            let ends_here = || block.version >= TREE_VERSION && self.ends_block(uuid, &file);
            let is_last = place + 1 == block.files;
            if is_last && !block.is_complete && !ends_here() {
                return None;
            }
            keys.push((file.index(), uuid));
            if file.content().has_pieces() {
                pending.push(PieceSource::File(file));
            }
        }
        self.files.skip(block.files);
        self.pending.extend(pending);
        self.add_to_group(&keys, true);
        Some(block.id)
    }

    /// Returns whether a block must end after this file, regardless of the files before it.
    fn ends_block(&self, uuid: Uuid, file: &File) -> bool {
        self.version >= TREE_VERSION && ends_block(uuid, file, self.list_length)
    }

    /// Fills a block with the records of the next files.
    fn write_files(&mut self, block: &mut BlockBuilder) {
        let mut is_last = false;
        while !is_last && let Some((uuid, file)) = self.files.peek(0) {
            // If the tail cannot be read, the snapshot describes it as lost.
            let (tail, lost_tail) = match file.content().tail(&self.cache) {
                Ok(tail) => (tail, None),
                Err(_) => (Cow::default(), file.content().lost_tail()),
            };
            let content = ContentSummary::of(file.content(), &tail);
            let name = file.name.clone();
            let revision = file.revision();
            let index = file.index();
            let list = last_list(file.content());
            let hash = file.content().tree_hash_bytes();
            let modified = file.attributes.modified;
            let (others, layout) = file.attributes.encoded();
            let has_pieces = file.content().has_pieces();

            // All records of one file go into the same block. If they do not fit, the file waits
            // for the next block.
            let records = [
                Some(Record::File { uuid, name, revision, index, content }),
                lost_tail.map(Record::LostTail),
                has_pieces.then_some(Record::Pieces { list: &list, hash: &hash }),
                (!file.attributes.is_empty()).then_some(Record::Attributes {
                    modified,
                    others,
                    layout,
                }),
                file.stamp
                    .as_ref()
                    .map(|it| Record::Stamp { time: it.time, author: it.encoded_author() }),
            ];
            if !block.push(records.iter().flatten()) {
                break;
            }
            drop(records);

            // The file's pieces follow the block.
            self.files.skip(1);
            block.files.push((index, uuid));
            is_last = self.ends_block(uuid, &file)
                || self.version < TREE_VERSION && block.ends_at(uuid.as_u64_pair());
            if has_pieces {
                self.pending.push_back(PieceSource::File(file));
            }
        }

        self.add_to_group(&block.files, is_last);
    }

    /// Fills a block with the records of the next sessions and their stored answers.
    fn write_sessions(&mut self, block: &mut BlockBuilder) {
        while let Some((id, session)) = self.sessions.first() {
            let last_used = session.last_used;
            let acknowledged = session.acknowledged;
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

    /// Fills a block with the records of the next staged uploads.
    fn write_uploads(&mut self, block: &mut BlockBuilder) {
        while let Some((key, upload)) = self.uploads.first() {
            let Base { file: onto, hash: base } = upload.base;
            let tail = upload.content.tail(&self.cache).unwrap_or_default();
            let content = ContentSummary::of(&upload.content, &tail);
            let ahead = upload.ahead.keys().copied().collect();
            let (session, uuid) = key;
            let list = last_list(&upload.content);
            let hashed = upload.content.hash_of_pieces();
            let after = upload.hashed_after;
            let at = hashed.offset();
            let size = hashed.size();
            let hash = hashed.to_bytes();
            let pieces = upload.content.hashed_pieces() as u64;

            // Only an upload with pieces has the second record, and the third needs `TREE_VERSION`.
            let records = [
                Record::Upload { session, upload: uuid, onto, base, content, ahead },
                Record::Pieces { list: &list, hash: &[] },
                Record::UploadHash { after, pieces, at, size, hash: &hash },
            ];
            let count = if !upload.content.has_pieces() {
                1
            } else if self.version < TREE_VERSION {
                2
            } else {
                3
            };
            if !block.push(&records[..count]) {
                return;
            }

            self.pending.push_back(PieceSource::Upload(Rc::clone(upload)));
            self.uploads.pop_first();
            // Restoring an upload with a base file hashes the end of that file, so a block has at
            // most one such upload.
            if onto.is_some() || block.ends_at(uuid.as_u64_pair()) {
                return;
            }
        }
    }

    /// Fills a block with the records of the next clients that use idempotency keys, and their
    /// stored answers.
    fn write_clients(&mut self, block: &mut BlockBuilder) {
        while let Some((client, known)) = self.keys.first() {
            let itself = Record::Client { client, last_used: known.last_used, first: known.first };
            let replies = known.replies.iter().map(|it| {
                let serial = it.serial;
                let fingerprint = it.fingerprint;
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

    /// Fills a block with the records of the next multipart uploads and parts, and begins a subtree
    /// for it.
    fn write_multiparts(&mut self, block: &mut BlockBuilder) {
        let Some(first) = self.multiparts.front().map(Item::key) else { return };
        let mut items = Vec::new();
        let mut is_complete = false;
        while !is_complete
            && self.multiparts.front().is_some_and(|item| block.push_item(item))
            && let Some(item) = self.multiparts.pop_front()
        {
            let (id, number) = item.key();
            is_complete = block.ends_at((id.as_u64_pair().0, number.into()));
            items.push(item.identity());
            if let Item::Part(_, part) = item {
                self.pending.push_back(PieceSource::Part(part));
            }
        }
        if let Some(lists) = &mut self.lists {
            lists.tree.begin(self.piece_hashes);
            lists.open = Some(OpenSubtree::Parts(is_complete.then_some((first, items))));
        }
    }

    fn write_access_keys(&mut self, block: &mut BlockBuilder) {
        while let Some((place, key)) = self.access_keys.front()
            && block.push(&[Record::AccessKey { place: *place, key: Box::new((**key).clone()) }])
        {
            self.access_keys.pop_front();
        }
    }

    fn write_buckets(&mut self, block: &mut BlockBuilder) {
        while let Some((place, name, settings)) = self.buckets.front()
            && block.push(&[Record::Bucket { place: *place, name, settings: Rc::clone(settings) }])
        {
            self.buckets.pop_front();
        }
    }
}

/// Returns whether the snapshot should gather its chunks in lists, because the store is too large
/// to name every chunk. A store that has used lists once keeps using them, since runs rely on their
/// lists being in every later snapshot.
fn needs_lists(store: &FileStore, format: &ListFormat) -> bool {
    let (files, bytes) = store.size();
    let is_large = files + bytes / CHUNK_BYTES as u64 >= format.length.pow(2) as u64 / 4;
    is_large || store.files.catalogue.layout.is_recording()
}

/// Returns the list of the pieces that are not in a run.
fn last_list(content: &Content) -> Vec<u8> {
    let (pieces, ..) = content.frozen();
    let full = pieces as usize / RUN_PIECES * RUN_PIECES;
    PieceSummary::list(content.pieces_from(full))
}
