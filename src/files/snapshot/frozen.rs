//! Writes a snapshot. A [`FrozenStore`] is a cheap copy of the store at one log index. The server
//! calls `next_chunk` repeatedly, which *hands out* (returns) the snapshot chunk by chunk, while
//! the live store continues applying entries. Once all chunks are on disk, the server calls
//! `mark_durable`, and the live store can drop their bytes from memory.
//!
//! # The chunks
//!
//! A *content* is the bytes of a file, of a staged upload, or of a part of a multipart upload. It
//! consists of immutable *pieces*, followed by a short *tail*. Each piece is a chunk of its own.
//!
//! Everything else is encoded as records, which are packed into chunks called *blocks*. The record
//! of a content includes its tail, and its pieces follow the block. The blocks come in sections:
//! first the files, then the sessions, and so on, as the parent module lists them. For example:
//!
//! 1. a block with the records of the files `a` and `b`;
//! 2. the pieces of `a`, and then those of `b`;
//! 3. the next block of files.
//!
//! # Reusing the previous snapshot
//!
//! The *chunk store* holds the chunks of durable snapshots on disk, under their hashes as IDs. For
//! a chunk that it already has, the snapshot hands out only the ID. To keep most blocks the same
//! from one snapshot to the next, a block ends at a *boundary*: after an item that is picked by a
//! hash of its uuid or ID. A block that ends only because it is full, or because no items are left,
//! might end elsewhere the next time.
//!
//! In a large store, even handing out every ID would take too long. So its snapshot also has
//! *lists*: chunks that consist of the IDs of other chunks, and that form a tree. A *subtree* is a
//! sequence of chunks for which a single ID in that tree stands. The next snapshot reuses an
//! unchanged subtree by handing out only that ID. There are three kinds of subtrees:
//!
//! - A *group* is several consecutive blocks of files, with the pieces of those files.
//! - A *run* is `RUN_PIECES` consecutive pieces of one content, after a block that describes them.
//!   A snapshot without lists has runs too, but cannot reuse one as a whole.
//! - A block of multipart uploads and their parts, with the pieces of those parts.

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

/// The ID of a chunk, and its bytes. The bytes are `None` if the chunk store already has them.
type Chunk = (ContentHash, Option<Bytes>);

/// The groups of the previous snapshot, and the old keys of the files that have changed since. A
/// `Key` is what files are sorted by: the log index of a file's last change, and its uuid.
type PreviousFiles = (Vec<Rc<Group>>, Vec<Key>);

/// The state of a store at one moment, for a snapshot; see [`FileStore::freeze`]. It shares all
/// content with the live store, and drops its reference to each item once that item is written.
#[derive(Debug)]
pub struct FrozenStore {
    /// Whether the header was handed out.
    has_begun: bool,
    /// The files that were not written to a block yet.
    files: FilesInOrder,
    /// The sessions that were not written yet. The following tables and queues likewise lose each
    /// item once it is written.
    sessions: Sessions,
    uploads: Uploads,
    keys: IdempotencyKeys,
    locks: VecDeque<Lock>,
    multiparts: VecDeque<Item>,
    /// The access keys, each with its position in the list.
    access_keys: VecDeque<(u64, Rc<AccessKey>)>,
    /// The buckets with settings, each with its position in the list.
    buckets: VecDeque<(u64, String, Rc<BucketSettings>)>,
    /// The records of the tokens, the procedures and the revocations.
    administrative: VecDeque<Record<'static>>,
    /// The record that counts the bucket and administrative records; `None` at feature levels
    /// without them.
    settings_count: Option<Record<'static>>,
    /// The version of the format.
    version: u32,
    /// The record of the feature level; `None` at the first level.
    level: Option<Record<'static>>,
    /// The record of the limits; `None` at feature levels whose limits cannot change.
    capacity: Option<Record<'static>>,
    /// How many records were written for the current session, or for the current client that uses
    /// idempotency keys. A session or client has one record for itself and one for each stored
    /// answer. If they do not fit into one block, the next block resumes at this position.
    records_written: usize,
    /// The files, uploads and parts of the last block whose pieces are yet to be handed out.
    pending: VecDeque<PieceSource>,
    /// How many pieces of the first pending content were handed out.
    pieces_sent: usize,
    /// The run that is being handed out, and the value of `pieces_sent` at which it ends.
    run: Option<(Rc<Run>, usize)>,
    /// The checksum of the hashes of all pieces so far, which goes into the last block. A `Subtree`
    /// remembers this checksum for its own pieces, so that reusing it need not visit them.
    piece_hashes: PieceHashes,
    /// How many IDs a list has on average, which also determines the size of blocks of files.
    list_length: usize,
    /// The state of the tree of lists; `None` if this snapshot has no lists.
    lists: Option<Lists>,
    /// The runs whose pieces were handed out, each with its subtree if the snapshot has lists.
    /// Copies of a file share the same `Run` in memory, so the key is the run's address. The weak
    /// reference keeps that address from being reused.
    sent_runs: BTreeMap<*const Run, (Weak<Run>, Option<Subtree>)>,
    /// The pieces that were handed out with their bytes, by address. `mark_durable` *evicts* them,
    /// which drops their bytes from memory. Chunks of a staged upload that arrived out of order
    /// must stay in memory, and are not included.
    sent_pieces: BTreeMap<*const Piece, Weak<Piece>>,
    /// The blocks of files that were handed out with their bytes.
    sent_blocks: Vec<DurableBlock>,
    /// A queue that is shared with the live store. `mark_durable` moves `sent_blocks` into it, and
    /// the live store then evicts the tails that those blocks hold.
    durable_blocks: DurableBlocks,
    /// Reads evicted bytes from the chunk store, and knows which chunks are lost to disk
    /// corruption.
    cache: ChunkCache,
    /// `Some` if a chunk was lost, or was recovered, since the previous snapshot. No subtree of
    /// that snapshot is reused then, because a subtree may contain the corrupted block.
    ///
    /// The number is the live store's running count of losses and recoveries. `mark_durable`
    /// reports it back, so that later snapshots reuse subtrees again until the count changes.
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
    /// The groups and the reusable blocks of parts in this snapshot so far. `Contents` is meant as
    /// in "table of contents", and is unrelated to the content of a file.
    contents: Contents,
    /// The live store's record of its latest durable snapshot. `mark_durable` stores `contents` in
    /// it, for the next snapshot to reuse.
    layout: Layout,
    /// How many file changes `layout` had counted when the store was frozen. This snapshot includes
    /// those changes, so `layout` can forget them once the snapshot is durable.
    change_count: u64,
}

/// A subtree that has begun, and whose chunks are still being handed out.
#[derive(Debug)]
enum OpenSubtree {
    /// A group: the keys of its files so far, and whether the group is *complete*, which means that
    /// `add_to_group` has chosen its latest block as its last.
    Files(Vec<Key>, bool),
    /// A block of multipart uploads and parts: the key of its first item, and a weak pointer to
    /// each item, by which the next snapshot tells whether the item is unchanged. `None` if the
    /// block did not end at a boundary, so that the next snapshot cannot reuse it.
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

impl Lists {
    /// Begins the lists of a snapshot with this format `version`. Also returns the files of the
    /// previous snapshot, if `may_reuse` is set and `layout` has a snapshot to reuse.
    fn begin(
        layout: &Layout,
        format: ListFormat,
        version: u32,
        may_reuse: bool,
    ) -> (Self, Option<PreviousFiles>) {
        let (change_count, previous_snapshot) = layout.begin(version);
        let mut previous_files = None;
        let mut previous_parts = PartBlocks::new();
        if may_reuse
            && let Some((Contents { groups, parts, .. }, changed_files)) = previous_snapshot
        {
            previous_files = Some((groups, changed_files));
            previous_parts = parts;
        }

        let lists = Self {
            tree: Tree::new(format),
            open: None,
            previous_parts,
            contents: Contents { version, ..Contents::default() },
            layout: layout.clone(),
            change_count,
        };
        (lists, previous_files)
    }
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
    /// Such chunks wait in `Upload::ahead` for an earlier chunk to arrive, and are numbered after
    /// the pieces of the content. Returns `None` if there is no such piece.
    fn get(&self, number: usize) -> Option<(Rc<Piece>, bool)> {
        if let Some(piece) = self.content().piece(number) {
            return Some((piece, false));
        }
        let Self::Upload(upload) = self else { return None };
        // `frozen` returns the number, the total size and the checksum of a content's pieces.
        let (piece_count, ..) = upload.content.frozen();
        let chunk = upload.ahead.values().nth(number - piece_count as usize)?;
        Some((Rc::clone(chunk), true))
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
                // The hash of a part is valid only for one offset in the final file, so the record
                // has that offset too.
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

    /// Returns whether there is a boundary after the item with this ID, so that this block should
    /// end. The ID is two numbers that are only hashed: the halves of a uuid, or a number paired
    /// with a constant.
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
        let (lists, previous_files) = match format {
            Some(format) if version >= TREE_VERSION && needs_lists(store, &format) => {
                let may_reuse = unsaved_losses.is_none();
                let (lists, previous_files) =
                    Lists::begin(&catalogue.layout, format, version, may_reuse);
                (Some(lists), previous_files)
            }
            _ => (None, None),
        };

        Self {
            totals: Some(Totals::of(store, &uploads, &sessions)),
            has_begun: false,
            files: FilesInOrder::new(catalogue.files().clone(), previous_files),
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

    /// Returns the blake3 hash of the next chunk, and its bytes, at most 1 MiB. Returns `None`
    /// after the last chunk.
    ///
    /// The bytes are `None` if the chunk store already has them. That is the case for content that
    /// was [evicted](Self::mark_durable), and for bytes that copies of a file share and that this
    /// snapshot has already returned once. Both cases require a chunk store.
    ///
    /// Content is shared, not copied, and is hashed only if no earlier snapshot has hashed it.
    pub fn next_chunk(&mut self) -> Option<(ContentHash, Option<Bytes>)> {
        loop {
            // A finished list directly follows the last chunk that it refers to.
            if let Some(lists) = &mut self.lists
                && let Some((id, list)) = lists.tree.next_list()
            {
                return Some((id, Some(list)));
            }

            // Ending a subtree may finish more lists, so look for those again.
            if self.end_subtree() {
                continue;
            }

            // The pieces that the last block describes come before the next block. `None` from
            // `next_block` ends the snapshot. `None` from `next_piece` only means that one content
            // is finished, so the loop tries again.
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
        // The first block has the header. After that, try to reuse an unchanged group or block of
        // files from a previous snapshot.
        let mut block = BlockBuilder::default();
        if !self.has_begun {
            self.has_begun = true;
            block.push(&[Record::Header { magic: MAGIC, version: self.version }]);
        } else if let Some(reused_id) = self.reuse_group().or_else(|| self.reuse_block()) {
            return Some((reused_id, None));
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
            if let Some(reused_id) = self.reuse_parts() {
                return Some((reused_id, None));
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
            self.write_administrative(&mut block);
        }

        // All sections are done. The last block has the totals and the checksum of the pieces'
        // hashes, which a restore verifies. If the totals are gone, that block was already
        // returned.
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
        if let Some(&(last_change, last_uuid)) = files.last() {
            let sent =
                durable_block((id, &bytes), (files.len(), last_change), last_uuid, self.version);
            self.sent_blocks.push(sent);
        }
        Some((id, Some(bytes.into())))
    }

    /// Declares that the snapshot is durable, and that the chunk store of the live store has all
    /// its chunks. The content that was handed out is evicted from memory, and is read from the
    /// chunk store from now on. The content of small files is evicted step by step, with
    /// [`FileStore::evict_next_block`].
    pub fn mark_durable(self) {
        if !self.cache.has_store() {
            return;
        }

        // Evict the pieces now, and queue the blocks whose tails the live store evicts later.
        for piece in self.sent_pieces.values().filter_map(Weak::upgrade) {
            piece.evict();
        }
        self.durable_blocks.borrow_mut().extend(self.sent_blocks);

        // Drop the chunks that were cached for writing this snapshot, and the cache's notes on the
        // pieces that have just been evicted.
        self.cache.clear();
        self.cache.forget_stored_pieces();

        // This snapshot reflects the lost chunks that were known when the store was frozen.
        if let (Some(lost), Some(changes)) = (self.cache.lost(), self.unsaved_losses) {
            lost.mark_saved(changes);
        }

        // Give the live store the subtrees of this snapshot, for the next snapshot to reuse.
        for (run, subtree) in self.sent_runs.into_values() {
            let Some(run) = run.upgrade() else { continue };
            // A run whose pieces are all evicted can switch to a more compact form in memory.
            run.shrink();
            run.subtree.set(subtree);
        }
        if let Some(Lists { contents, layout, change_count, .. }) = self.lists {
            layout.set(contents, change_count);
        }
    }

    /// Returns the next chunk of the first pending content: a piece, the block that describes a
    /// run, or the subtree of a whole run. Returns `None` if that content has no more chunks.
    fn next_piece(&mut self) -> Option<Chunk> {
        let source = self.pending.front()?;

        // At the start of a run, refer to its subtree if one exists already. Otherwise begin with
        // the block that describes the run's pieces. `Content::run` returns `None` for the last
        // pieces of a content, which are too few to form a run.
        if self.run.is_none()
            && let Some(run) = source.content().run(self.pieces_sent / RUN_PIECES)
        {
            if let Some(lists) = &mut self.lists {
                // The subtree may be in the previous snapshot, or earlier in this snapshot if a
                // copy of the file shares the run.
                let from_previous =
                    if self.unsaved_losses.is_none() { run.subtree.get() } else { None };
                let from_copy = || self.sent_runs.get(&Rc::as_ptr(run))?.1;
                if let Some(Subtree { id, pieces }) = from_previous.or_else(from_copy) {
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

        // Take the next piece, or move on to the next content if this one has no more.
        let Some((piece, is_out_of_order)) = source.get(self.pieces_sent) else {
            self.pending.pop_front();
            self.pieces_sent = 0;
            return None;
        };
        self.pieces_sent += 1;
        self.piece_hashes.add(&piece.hash(), self.version);

        // Remember the piece, so that `mark_durable` evicts it. An out-of-order chunk of an upload
        // must stay in memory. If this snapshot has already sent the piece, its hash is enough.
        let mut bytes = self.cache.bytes_to_store(&piece);
        if bytes.is_some() && !is_out_of_order && self.cache.has_store() {
            let earlier = self.sent_pieces.insert(Rc::as_ptr(&piece), Rc::downgrade(&piece));
            if earlier.is_some() {
                bytes = None;
            }
        }
        Some((piece.hash(), bytes))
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
        if !self.pending.is_empty() {
            return false;
        }
        let Some(lists) = &mut self.lists else { return false };

        // A group ends once it is complete, or when no file is left. A block of parts is a subtree
        // by itself, so it always ends here.
        let ended = lists.open.take_if(|open| match open {
            OpenSubtree::Files(_, is_complete) => *is_complete || self.files.peek(0).is_none(),
            OpenSubtree::Parts(_) => true,
        });
        let Some(open) = ended else { return false };

        // Record the subtree, so that the next snapshot can reuse it. An incomplete group is
        // recorded without its subtree, because files that are added later may extend the group.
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
    /// `block` has the keys of the block's files. `may_end` says that the block ended at a
    /// boundary, and not merely because it was full or the files ran out. Only such a block can
    /// complete a group.
    fn add_to_group(&mut self, block: &[Key], may_end: bool) {
        let Some(lists) = &mut self.lists else { return };
        let Some((_, last_uuid)) = block.last() else { return };

        if lists.open.is_none() {
            lists.tree.begin(self.piece_hashes);
        }
        let open = lists.open.get_or_insert_with(|| OpenSubtree::Files(Vec::new(), false));
        let OpenSubtree::Files(files, is_complete) = open else { return };
        files.extend(block);

        // Estimate the work of writing this block again: one unit for each file, for each run, and
        // for each piece that is not in a run.
        let mut work = block.len();
        for source in &self.pending {
            let (piece_count, ..) = source.content().frozen();
            let piece_count = piece_count as usize;
            work += piece_count / RUN_PIECES + piece_count % RUN_PIECES;
        }

        // A group is written again when one of its files changes, so all groups should take about
        // the same work: `work_per_group`, which is 514 units with the default list length. So end
        // the group with the probability `work / work_per_group`. For example, about one in ten
        // blocks of 50 small files ends its group. A hash of the last uuid serves as the random
        // number, so every snapshot makes the same decision.
        let work_per_group = 2 + self.list_length.pow(2) / 8;
        let (high, low) = last_uuid.as_u64_pair();
        let random = checksum::of_words(&[low, high, 1]) % work_per_group as u64;
        *is_complete = may_end && random < work as u64;
    }

    /// Skips the next files if they are an unchanged group of the previous snapshot, and returns
    /// the ID of the group's subtree. Does nothing while another group is open.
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
        let block = lists.previous_parts.remove(&first)?;
        if !block.describes(&self.multiparts) {
            return None;
        }

        let Subtree { id, pieces } = block.subtree;
        self.multiparts.drain(..block.items.len());
        lists.contents.parts.insert(first, block);
        self.piece_hashes.extend(pieces);
        Some(id)
    }

    /// Skips the next files if they are exactly the files of a block that the chunk store has, all
    /// unchanged. Returns the ID of that block.
    ///
    /// `TREE_VERSION` is the format that introduced lists, and the formats before it have larger
    /// blocks. Such a block is still reused until one of its files changes, because rewriting all
    /// of them after an upgrade would copy the whole store.
    fn reuse_block(&mut self) -> Option<ContentHash> {
        // The candidate is the block that the next file's tail was evicted to. There is none if the
        // tail is in memory.
        let (_, first) = self.files.peek(0)?;
        let block = Rc::clone(first.content().block()?);
        if self.cache.is_lost(&block.id) {
            return None;
        }

        // Check that the next `block.files` files are all in that block, and have not changed since
        // the block was written. `file.index()` is the log index of a file's last change.
        let is_unchanged = |file: &File| {
            let is_in_block = file.content().block().is_some_and(|it| Rc::ptr_eq(it, &block));
            is_in_block && file.index() <= block.last_change
        };
        let mut pending = Vec::new();
        let mut keys = Vec::with_capacity(block.files);
        for place in 0..block.files {
            let (uuid, file) = self.files.peek(place)?;
            if !is_unchanged(&file) {
                return None;
            }

            // Reuse the block only if it ends at a boundary. Otherwise it is rewritten, so that it
            // can take in the following files. In the formats before `TREE_VERSION`, a boundary
            // also depends on the size of the block, so `is_complete` has recorded it. In the later
            // formats, `ends_block` can tell from the last file alone.
            let is_last = place + 1 == block.files;
            if is_last {
                let ends_at_boundary = block.is_complete
                    || (block.version >= TREE_VERSION && self.ends_block(uuid, &file));
                if !ends_at_boundary {
                    return None;
                }
            }

            keys.push((file.index(), uuid));
            if file.content().has_pieces() {
                pending.push(PieceSource::File(file));
            }
        }

        // Only the block is reused. The pieces of its files must still follow it.
        self.files.skip(block.files);
        self.pending.extend(pending);
        let may_end = true;
        self.add_to_group(&keys, may_end);
        Some(block.id)
    }

    /// Returns whether a block must end after this file, regardless of the files before it.
    fn ends_block(&self, uuid: Uuid, file: &File) -> bool {
        self.version >= TREE_VERSION && ends_block(uuid, file, self.list_length)
    }

    /// Fills a block with the records of the next files.
    fn write_files(&mut self, block: &mut BlockBuilder) {
        let mut is_at_boundary = false;
        while !is_at_boundary && let Some((uuid, file)) = self.files.peek(0) {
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
            // `others` is the attributes other than `modified`. `layout` lists the parts, if the
            // file came from a multipart upload.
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
                file.stamp.as_ref().map(|stamp| Record::Stamp {
                    time: stamp.time,
                    author: stamp.encoded_author(),
                }),
            ];
            if !block.push(records.iter().flatten()) {
                break;
            }
            drop(records);

            self.files.skip(1);
            block.files.push((index, uuid));
            is_at_boundary = if self.version < TREE_VERSION {
                block.ends_at(uuid.as_u64_pair())
            } else {
                self.ends_block(uuid, &file)
            };

            // The file's pieces follow the block.
            if has_pieces {
                self.pending.push_back(PieceSource::File(file));
            }
        }

        self.add_to_group(&block.files, is_at_boundary);
    }

    /// Fills a block with the records of the next sessions and their stored answers.
    fn write_sessions(&mut self, block: &mut BlockBuilder) {
        while let Some((id, session)) = self.sessions.first() {
            let session_record = Record::Session {
                id,
                last_used: session.last_used,
                acknowledged: session.acknowledged,
            };
            let replies = session.replies().iter();
            let replies = replies.map(|it| Record::Reply { serial: it.serial, reply: &it.reply });

            // Skip the records of this session that an earlier block already has.
            for record in iter::once(session_record).chain(replies).skip(self.records_written) {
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
            // `onto` is the file that the upload will be appended to, if any, and `base` is the
            // hash that this file had when the upload began.
            let Base { file: onto, hash: base } = upload.base;
            let tail = upload.content.tail(&self.cache).unwrap_or_default();
            let content = ContentSummary::of(&upload.content, &tail);
            let ahead = upload.ahead.keys().copied().collect();
            let (session, uuid) = key;
            let list = last_list(&upload.content);

            // These values say how far the upload has been hashed, so that a server that restores
            // it can continue the hash without reading the pieces again.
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

            // Restoring an upload with `onto` has to hash the end of that file. End the block after
            // such an upload, so that no block takes more than one of these slow steps to restore.
            if onto.is_some() || block.ends_at(uuid.as_u64_pair()) {
                return;
            }
        }
    }

    /// Fills a block with the records of the next clients that use idempotency keys, and their
    /// stored answers.
    fn write_clients(&mut self, block: &mut BlockBuilder) {
        while let Some((client, state)) = self.keys.first() {
            let client_record =
                Record::Client { client, last_used: state.last_used, first: state.first };
            let replies = state.replies.iter().map(|stored| Record::KeyedReply {
                serial: stored.serial,
                fingerprint: stored.fingerprint,
                reply: &stored.reply,
            });

            // Skip the records of this client that an earlier block already has.
            for record in iter::once(client_record).chain(replies).skip(self.records_written) {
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

    /// Fills a block with the records of the next locks.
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
        let mut is_at_boundary = false;
        while !is_at_boundary && let Some(next) = self.multiparts.front() {
            if !block.push_item(next) {
                break;
            }
            let Some(item) = self.multiparts.pop_front() else { break };
            let (id, number) = item.key();
            is_at_boundary = block.ends_at((id.as_u64_pair().0, number.into()));
            items.push(item.identity());
            if let Item::Part(_, part) = item {
                self.pending.push_back(PieceSource::Part(part));
            }
        }

        // The next snapshot can reuse the block only if it has ended at a boundary, and not merely
        // because it was full or the items ran out.
        if let Some(lists) = &mut self.lists {
            lists.tree.begin(self.piece_hashes);
            lists.open = Some(OpenSubtree::Parts(is_at_boundary.then_some((first, items))));
        }
    }

    /// Adds the records of the next access keys to a block, as long as they fit.
    fn write_access_keys(&mut self, block: &mut BlockBuilder) {
        while let Some((place, key)) = self.access_keys.front()
            && block.push(&[Record::AccessKey { place: *place, key: Box::new((**key).clone()) }])
        {
            self.access_keys.pop_front();
        }
    }

    /// Adds the settings of the next buckets to a block, as long as they fit.
    fn write_buckets(&mut self, block: &mut BlockBuilder) {
        while let Some((place, name, settings)) = self.buckets.front()
            && block.push(&[Record::Bucket { place: *place, name, settings: Rc::clone(settings) }])
        {
            self.buckets.pop_front();
        }
    }

    /// Adds the records of the next tokens, procedures and revocations to a block, as long as they
    /// fit.
    fn write_administrative(&mut self, block: &mut BlockBuilder) {
        while self.administrative.front().is_some_and(|record| block.push([record])) {
            self.administrative.pop_front();
        }
    }
}

/// Returns whether the snapshot should gather its chunks in lists, because the store is so large
/// that handing out the ID of every chunk would take too long.
///
/// A store that has used lists once keeps using them, even if it shrinks. Its runs remember the IDs
/// of their lists for reuse, so every later snapshot must keep those lists in the chunk store.
fn needs_lists(store: &FileStore, format: &ListFormat) -> bool {
    let (files, bytes) = store.size();
    let files_and_pieces = files + bytes / CHUNK_BYTES as u64;
    // The threshold is 1024 with the default list length.
    let is_large = files_and_pieces >= format.length.pow(2) as u64 / 4;
    // The layout starts recording with the first snapshot that has lists.
    is_large || store.files.catalogue.layout.is_recording()
}

/// Returns the encoded length and checksum of each piece after the content's last full run, for a
/// `Pieces` record.
fn last_list(content: &Content) -> Vec<u8> {
    let (piece_count, ..) = content.frozen();
    let pieces_in_runs = piece_count as usize / RUN_PIECES * RUN_PIECES;
    PieceSummary::list(content.pieces_from(pieces_in_runs))
}
