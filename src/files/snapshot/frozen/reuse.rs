//! Lets a snapshot reuse the unchanged chunks of the previous one.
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
use std::rc::{Rc, Weak};

use super::{FrozenStore, PieceSource};
use crate::content::checksum;
use crate::content::pieces::RUN_PIECES;
use crate::content::subtree::Subtree;
use crate::protocol::limits::CHUNK_BYTES;
use crate::protocol::metadata::ContentHash;
use crate::snapshot::record::TREE_VERSION;
use crate::snapshot::tree::{ListFormat, Tree};
use crate::store::FileStore;
use crate::tables::file::File;
use crate::tables::layout::{Contents, Group, Key, Layout, PartBlock, PartBlocks, PartKey};

/// The groups of the previous snapshot, and the old keys of the files that have changed since. A
/// `Key` is what files are sorted by: the log index of a file's last change, and its uuid.
type PreviousFiles = (Vec<Rc<Group>>, Vec<Key>);

/// The additional state of a snapshot that gathers its chunks in lists.
#[derive(Debug)]
pub(super) struct Lists {
    pub(super) tree: Tree,
    /// The group or block of parts that is being handed out. Runs are tracked in
    /// `FrozenStore::run`.
    pub(super) open: Option<OpenSubtree>,
    /// The blocks of parts in the previous snapshot.
    previous_parts: PartBlocks,
    /// The groups and the reusable blocks of parts in this snapshot so far. `Contents` is meant as
    /// in "table of contents", and is unrelated to the content of a file.
    pub(super) contents: Contents,
    /// The live store's record of its latest durable snapshot. `mark_durable` stores `contents` in
    /// it, for the next snapshot to reuse.
    pub(super) layout: Layout,
    /// How many file changes `layout` had counted when the store was frozen. This snapshot includes
    /// those changes, so `layout` can forget them once the snapshot is durable.
    pub(super) change_count: u64,
}

/// A subtree that has begun, and whose chunks are still being handed out.
#[derive(Debug)]
pub(super) enum OpenSubtree {
    /// A group: the keys of its files so far, and whether the group is *complete*, which means that
    /// `add_to_group` has chosen its latest block as its last.
    Files(Vec<Key>, bool),
    /// A block of multipart uploads and parts: the key of its first item, and a weak pointer to
    /// each item, by which the next snapshot tells whether the item is unchanged. `None` if the
    /// block did not end at a boundary, so that the next snapshot cannot reuse it.
    Parts(Option<(PartKey, Vec<Weak<dyn Any>>)>),
}

impl Lists {
    /// Begins the lists of a snapshot with this format `version`. Also returns the files of the
    /// previous snapshot, if `may_reuse` is set and `layout` has a snapshot to reuse.
    pub(super) fn begin(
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

impl FrozenStore {
    /// Ends a run, a group or a block of parts whose chunks have all been handed out. Returns
    /// whether it ended one.
    pub(super) fn end_subtree(&mut self) -> bool {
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
    pub(super) fn add_to_group(&mut self, block: &[Key], may_end: bool) {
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
    pub(super) fn reuse_group(&mut self) -> Option<ContentHash> {
        let lists = self.lists.as_mut().filter(|lists| lists.open.is_none())?;
        let group = self.files.skip_group()?;
        let Subtree { id, pieces } = group.subtree?;
        lists.contents.groups.push(group);
        self.piece_hashes.extend(pieces);
        Some(id)
    }

    /// Skips the next uploads and parts if they are a block of the previous snapshot, and returns
    /// the ID of its subtree.
    pub(super) fn reuse_parts(&mut self) -> Option<ContentHash> {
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
    pub(super) fn reuse_block(&mut self) -> Option<ContentHash> {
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
}

/// Returns whether the snapshot should gather its chunks in lists, because the store is so large
/// that handing out the ID of every chunk would take too long.
///
/// A store that has used lists once keeps using them, even if it shrinks. Its runs remember the IDs
/// of their lists for reuse, so every later snapshot must keep those lists in the chunk store.
pub(super) fn needs_lists(store: &FileStore, format: &ListFormat) -> bool {
    let (files, bytes) = store.size();
    let files_and_pieces = files + bytes / CHUNK_BYTES as u64;
    // The threshold is 1024 with the default list length.
    let is_large = files_and_pieces >= format.length.pow(2) as u64 / 4;
    // The layout starts recording with the first snapshot that has lists.
    is_large || store.files.catalogue.layout.is_recording()
}
