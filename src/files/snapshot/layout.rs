//! Which files are where in the latest durable snapshot, and which have changed since.
//!
//! The blocks of files form *groups* of some hundred files. The next snapshot names each group in
//! which nothing has changed by one ID, and does not look at its files.

use std::cell::RefCell;
use std::rc::Rc;

use uuid::Uuid;

use super::order::Key;
use super::parts::PartBlocks;
use super::tree::Subtree;

/// With more changes than this since a snapshot, the next one looks at all files. They take 24 MiB.
const MAX_CHANGES: usize = if cfg!(test) { 1 << 12 } else { 1 << 20 };

/// Consecutive blocks of files, with their pieces.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) files: Box<[Uuid]>,
    /// The place of the last file.
    pub(super) last: Key,
    /// `None` if it ends only because no file follows.
    pub(super) subtree: Option<Subtree>,
}

/// What a snapshot consists of.
#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    /// The version of its format.
    pub(super) version: u32,
    pub(super) groups: Vec<Rc<Group>>,
    pub(super) parts: PartBlocks,
}

/// The contents of a snapshot, and the changes since. Clones share them. Nothing is recorded before
/// the first snapshot with lists.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct Layout(Rc<RefCell<Option<Recorded>>>);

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
    pub(super) fn is_recording(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Records that a file is about to change, appear or disappear. `index` returns that of its last
    /// change, if it exists.
    pub(in super::super) fn record(&self, uuid: Uuid, index: impl FnOnce() -> Option<u64>) {
        let Some(recorded) = &mut *self.0.borrow_mut() else { return };
        if recorded.changes.len() == MAX_CHANGES {
            *recorded =
                Recorded { earlier: recorded.earlier + MAX_CHANGES as u64, ..Recorded::default() };
        }
        recorded.changes.push((index().unwrap_or(u64::MAX), uuid));
    }

    /// Begins a snapshot in this version of the format. Returns how many changes there have been,
    /// and the snapshot to build on, with the changes since.
    pub(super) fn begin(&self, version: u32) -> (u64, Option<(Contents, Vec<Key>)>) {
        let mut recorded = self.0.borrow_mut();
        let Recorded { contents, changes, earlier } = recorded.get_or_insert_default();
        let contents = contents.clone().filter(|contents| contents.version == version);
        (*earlier + changes.len() as u64, contents.map(|contents| (contents, changes.clone())))
    }

    /// Sets the contents of a durable snapshot, which [began](Self::begin) after this many changes.
    pub(super) fn set(&self, contents: Contents, changes: u64) {
        if let Some(recorded) = &mut *self.0.borrow_mut()
            && let Some(included) = changes.checked_sub(recorded.earlier)
        {
            recorded.changes = recorded.changes.split_off(included as usize);
            (recorded.contents, recorded.earlier) = (Some(contents), changes);
        }
    }
}
