//! Remembers where each file is in the latest durable snapshot, and which files have changed since.
//! This makes the cost of a snapshot depend on the changes rather than on the size of the store.
//!
//! The blocks of files form *groups* of some hundred files. The next snapshot names each group in
//! which nothing has changed by one ID, and does not look at its files.
//!
//! A *subtree* is such a sequence of chunks that one ID names (see `snapshot/tree.rs`).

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

/// About the size of the records of a file, without its name, content and attributes.
pub(crate) const FILE_BYTES: usize = 48;

/// The size of what a snapshot records about one piece: its length and its checksum.
pub(crate) const PIECE_SUMMARY_BYTES: usize = 4 + 8;

/// The sort key of a file in a snapshot: the log index of its last change, and its uuid.
pub(crate) type Key = (u64, Uuid);

/// The ID of an upload, and the number of a part, or 0 for the upload itself.
pub(crate) type PartKey = (Uuid, u32);

/// The reusable blocks of multipart uploads in a snapshot, by the key of their first record. A
/// block is reusable if its boundary does not depend on what follows it.
pub(crate) type PartBlocks = BTreeMap<PartKey, Rc<PartBlock>>;

/// A snapshot's block of multipart uploads and parts, with the pieces that follow it.
#[derive(Debug)]
pub(crate) struct PartBlock {
    /// The uploads and parts in the block. An item whose pointer is still the same is unchanged.
    pub(crate) items: Vec<Weak<dyn Any>>,
    pub(crate) subtree: Subtree,
}

/// Consecutive blocks of files, with their pieces.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) files: Box<[Uuid]>,
    /// The key of the last file.
    pub(crate) last: Key,
    /// `None` if the group cannot be reused, because it ended only for lack of further files.
    pub(crate) subtree: Option<Subtree>,
}

/// What a snapshot consists of.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    /// The version of its format.
    pub(crate) version: u32,
    pub(crate) groups: Vec<Rc<Group>>,
    pub(crate) parts: PartBlocks,
}

/// The contents of the latest durable snapshot, and the changes since. Clones share this state.
/// Nothing is recorded before the first snapshot with lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout(Rc<RefCell<Option<Recorded>>>);

#[derive(Debug, Default)]
struct Recorded {
    /// The latest durable snapshot. It is `None` if there is none, or if `changes` is incomplete.
    contents: Option<Contents>,
    /// For each change, the key that the file had before. The index is [`u64::MAX`] if the file did
    /// not exist.
    changes: Vec<Key>,
    /// How many changes came before these.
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
            *recorded =
                Recorded { earlier: recorded.earlier + MAX_CHANGES as u64, ..Recorded::default() };
        }
        recorded.changes.push((index().unwrap_or(u64::MAX), uuid));
    }

    /// Begins a snapshot in this version of the format. Returns the total number of changes so far.
    /// If the previous snapshot can be reused, also returns its contents and the changes since.
    pub(crate) fn begin(&self, version: u32) -> (u64, Option<(Contents, Vec<Key>)>) {
        let mut recorded = self.0.borrow_mut();
        let Recorded { contents, changes, earlier } = recorded.get_or_insert_default();
        let contents = contents.clone().filter(|contents| contents.version == version);
        (*earlier + changes.len() as u64, contents.map(|contents| (contents, changes.clone())))
    }

    /// Sets the contents of a durable snapshot, which [began](Self::begin) after this many changes.
    pub(crate) fn set(&self, contents: Contents, changes: u64) {
        if let Some(recorded) = &mut *self.0.borrow_mut()
            && let Some(included) = changes.checked_sub(recorded.earlier)
        {
            recorded.changes = recorded.changes.split_off(included as usize);
            recorded.contents = Some(contents);
            recorded.earlier = changes;
        }
    }
}

/// Returns about how many bytes a file takes in a snapshot, if it shares none with another file.
pub(crate) fn stored_bytes(file: &File) -> u64 {
    let records = FILE_BYTES + file.name.as_str().len() + file.attributes.bytes();
    let (pieces, ..) = file.content().frozen();
    file.size() + records as u64 + pieces * PIECE_SUMMARY_BYTES as u64
}
