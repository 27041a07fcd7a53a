//! Remembers where each file is in the latest durable snapshot, and which files have changed since.
//! This makes the cost of a snapshot depend on the changes rather than on the size of the store.
//!
//! A snapshot is a sequence of chunks, which are organized as follows:
//!
//! - A *block* is a chunk with the records of several files. A *piece* is a chunk with a range of
//!   one file's content.
//! - A *group* is a run of consecutive blocks with their pieces. It has a few hundred files.
//! - A *list* is a chunk that refers to other chunks. One list refers to all chunks of a group, so
//!   the ID of that list stands for the whole group. Such a reference is called a *subtree* (see
//!   `snapshot/tree.rs`).
//!
//! If no file of a group has changed, the next snapshot reuses the group's subtree, and does not
//! look at its files.
//!
//! The catalogue calls `Layout::record` before every change. The code that writes a snapshot calls
//! `Layout::begin` first, and `Layout::set` once the snapshot is durable.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use uuid::Uuid;

use super::file::File;
use crate::content::subtree::Subtree;

/// The maximum number of recorded changes, which take 24 MiB. If more files change after a
/// snapshot, the next snapshot looks at all files.
const MAX_CHANGES: usize = if cfg!(test) { 1 << 12 } else { 1 << 20 };

/// The approximate size of a file's records in a snapshot, without its name, content and
/// attributes.
pub(crate) const FILE_BYTES: usize = 48;

/// The size of what a snapshot records about one piece: its length and its checksum.
pub(crate) const PIECE_SUMMARY_BYTES: usize = 4 + 8;

/// The sort key of a file in a snapshot: the log index of its last change, and its uuid.
pub(crate) type Key = (u64, Uuid);

/// The sort key of a record about a multipart upload: the upload's ID, and the number of a part.
/// The record of the upload itself has the number 0.
pub(crate) type PartKey = (Uuid, u32);

/// The reusable blocks of multipart uploads in a snapshot, by the key of their first record. A
/// block is reusable if it would end at the same record, whichever records come after it.
pub(crate) type PartBlocks = BTreeMap<PartKey, Rc<PartBlock>>;

/// A snapshot's block of multipart uploads and parts, with the pieces that follow it.
#[derive(Debug)]
pub(crate) struct PartBlock {
    /// The uploads and parts in the block. These pointers only serve to detect changes. An item
    /// moves to a new allocation when it is changed, so it is unchanged if the store still has it
    /// at the same address.
    pub(crate) items: Vec<Weak<dyn Any>>,
    pub(crate) subtree: Subtree,
}

/// Consecutive blocks of files, with their pieces.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) files: Box<[Uuid]>,
    /// The key of the last file.
    pub(crate) last: Key,
    /// The reference by which the next snapshot can reuse the group. It is `None` if the group
    /// ended only because the snapshot had no more files. Such a group cannot be reused, because
    /// new files may extend it.
    pub(crate) subtree: Option<Subtree>,
}

/// The parts of a snapshot that the next snapshot may reuse.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    /// The version of the snapshot's format.
    pub(crate) version: u32,
    pub(crate) groups: Vec<Rc<Group>>,
    pub(crate) parts: PartBlocks,
}

/// The contents of the latest durable snapshot, and the changes since. Clones share this state.
///
/// Only a snapshot format that has lists can reuse groups. So the state is `None`, and no change is
/// recorded, until the first snapshot in such a format begins.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout(Rc<RefCell<Option<Recorded>>>);

#[derive(Debug, Default)]
struct Recorded {
    /// The latest durable snapshot. It is `None` if there is none, or if `changes` is incomplete.
    contents: Option<Contents>,
    /// For each change, the sort key that the file had before the change. The log index in that key
    /// is [`u64::MAX`] if the file did not exist.
    changes: Vec<Key>,
    /// How many changes were recorded before the first element of `changes`, and have been dropped.
    earlier: u64,
}

impl Layout {
    pub(crate) fn is_recording(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Records that a file is about to change, appear or disappear. `index` returns the log index
    /// of the file's last change, if the file exists.
    pub(crate) fn record(&self, uuid: Uuid, index: impl FnOnce() -> Option<u64>) {
        let Some(recorded) = &mut *self.0.borrow_mut() else { return };
        if recorded.changes.len() == MAX_CHANGES {
            // Forget the changes, and with them the snapshot, which cannot be reused without them.
            *recorded =
                Recorded { earlier: recorded.earlier + MAX_CHANGES as u64, ..Recorded::default() };
        }
        recorded.changes.push((index().unwrap_or(u64::MAX), uuid));
    }

    /// Begins a snapshot in this version of the format, and returns two values:
    ///
    /// - The total number of changes so far, which the caller later passes to `set`.
    /// - If the previous snapshot can be reused, its contents, and the old sort key of each file
    ///   that has changed since.
    pub(crate) fn begin(&self, version: u32) -> (u64, Option<(Contents, Vec<Key>)>) {
        let mut recorded = self.0.borrow_mut();
        let Recorded { contents, changes, earlier } = recorded.get_or_insert_default();
        let change_count = *earlier + changes.len() as u64;
        let reusable = contents.clone().filter(|contents| contents.version == version);
        (change_count, reusable.map(|contents| (contents, changes.clone())))
    }

    /// Records the contents of a snapshot that has become durable, and drops the changes that the
    /// snapshot includes. `change_count` is the number that [`begin`](Self::begin) returned for it.
    pub(crate) fn set(&self, contents: Contents, change_count: u64) {
        let Some(recorded) = &mut *self.0.borrow_mut() else { return };

        // `included` is how many elements of `changes` the snapshot contains. The subtraction fails
        // if `changes` overflowed while the snapshot was being written. Some later changes are then
        // unknown, so the snapshot cannot be reused.
        let Some(included) = change_count.checked_sub(recorded.earlier) else { return };

        recorded.changes = recorded.changes.split_off(included as usize);
        recorded.contents = Some(contents);
        recorded.earlier = change_count;
    }
}

/// Returns about how many bytes a file takes in a snapshot, if it shares none with another file.
pub(crate) fn stored_bytes(file: &File) -> u64 {
    let record_bytes = FILE_BYTES + file.name.as_str().len() + file.attributes.bytes();
    let (piece_count, ..) = file.content().frozen();
    file.size() + record_bytes as u64 + piece_count * PIECE_SUMMARY_BYTES as u64
}
