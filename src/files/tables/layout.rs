//! Remembers where each file is in the latest durable snapshot, and which files have changed since.
//! This makes the cost of a snapshot depend on the changes rather than on the size of the store.
//!
//! The blocks of files form *groups* of some hundred files. The next snapshot names each group in
//! which nothing has changed by one ID, and does not look at its files.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use uuid::Uuid;

use super::file::File;
use crate::content::subtree::Subtree;

/// With more changes than this since a snapshot, the next one looks at all files. They take 24 MiB.
const MAX_CHANGES: usize = if cfg!(test) { 1 << 12 } else { 1 << 20 };

/// About the size of the records of a file, without its name, content and attributes.
pub(crate) const FILE_BYTES: usize = 48;

/// The size of what a snapshot records about one piece: its length and its checksum.
pub(crate) const PIECE_SUMMARY_BYTES: usize = 4 + 8;

/// The place of a file in a snapshot: the log index of its last change, and its uuid.
pub(crate) type Key = (u64, Uuid);

/// The ID of an upload, and the number of a part, or 0 for the upload itself.
pub(crate) type PartKey = (Uuid, u32);

/// The blocks of a snapshot that end regardless of what follows, by their first records.
pub(crate) type PartBlocks = BTreeMap<PartKey, Rc<PartBlock>>;

/// A snapshot's block of uploads in parts, with the pieces that follow it.
#[derive(Debug)]
pub(crate) struct PartBlock {
    pub(crate) items: Vec<Weak<dyn Any>>,
    pub(crate) subtree: Subtree,
}

/// Consecutive blocks of files, with their pieces.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) files: Box<[Uuid]>,
    /// The place of the last file.
    pub(crate) last: Key,
    /// `None` if it ends only because no file follows.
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

/// The contents of a snapshot, and the changes since. Clones share them. Nothing is recorded before
/// the first snapshot with lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout(Rc<RefCell<Option<Recorded>>>);

#[derive(Debug, Default)]
struct Recorded {
    /// `None` unless all changes since are known.
    contents: Option<Contents>,
    /// The place that a file had before each change; [`u64::MAX`] stands for none.
    changes: Vec<Key>,
    /// How many changes came before these.
    earlier: u64,
}

impl Layout {
    pub(crate) fn is_recording(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Records that a file is about to change, appear or disappear. `index` returns that of its
    /// last change, if it exists.
    pub(crate) fn record(&self, uuid: Uuid, index: impl FnOnce() -> Option<u64>) {
        let Some(recorded) = &mut *self.0.borrow_mut() else { return };
        if recorded.changes.len() == MAX_CHANGES {
            *recorded =
                Recorded { earlier: recorded.earlier + MAX_CHANGES as u64, ..Recorded::default() };
        }
        recorded.changes.push((index().unwrap_or(u64::MAX), uuid));
    }

    /// Begins a snapshot in this version of the format. Returns how many changes there have been,
    /// and the snapshot to build on, with the changes since.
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
