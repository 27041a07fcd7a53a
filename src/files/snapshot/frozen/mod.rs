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
//! `sections.rs` fills the blocks. `reuse.rs` skips the chunks that the previous snapshot already
//! has, and defines *boundaries*, *lists*, *subtrees*, *groups* and *runs*.

mod reuse;
mod sections;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;

use self::reuse::{Lists, needs_lists};
use self::sections::BlockBuilder;
use super::order::FilesInOrder;
use super::parts::Item;
use super::record::{
    LIST_LENGTH, MAGIC, PieceSummary, Record, TREE_VERSION, Totals, administrative_records,
    counts_of, durable_block, settings_count,
};
use super::tree::ListFormat;
use crate::content::chunk_cache::{ChunkCache, DurableBlock, DurableBlocks};
use crate::content::lost::LostChunks;
use crate::content::pieces::{RUN_PIECES, Run};
use crate::content::subtree::{PieceHashes, Subtree};
use crate::content::{Content, Piece};
use crate::protocol::access_keys::AccessKey;
use crate::protocol::bucket::BucketSettings;
use crate::protocol::level::FeatureLevel;
use crate::protocol::metadata::ContentHash;
use crate::store::FileStore;
use crate::store::execute::Files;
use crate::tables::file::File;
use crate::tables::idempotency::IdempotencyKeys;
use crate::tables::locks::Lock;
use crate::tables::multiparts::Part;
use crate::tables::session::Sessions;
use crate::tables::upload::{Upload, Uploads};

/// The ID of a chunk, and its bytes. The bytes are `None` if the chunk store already has them.
type Chunk = (ContentHash, Option<Bytes>);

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

/// A file, staged upload or part whose pieces follow the block that describes it.
#[derive(Debug)]
enum PieceSource {
    File(Rc<File>),
    Upload(Rc<Upload>),
    Part(Rc<Part>),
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
        let BlockBuilder { bytes, files, .. } = block;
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
}
