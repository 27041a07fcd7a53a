//! Lists the open multipart uploads and their parts for a snapshot, and tells which of them are
//! unchanged since the previous snapshot.
//!
//! The uploads may hold a TiB, of which only a part or two are new. A snapshot describes the
//! uploads and parts in chunks called *blocks*, and remembers the items of each in a `PartBlock`.
//! The next snapshot reuses each block whose items are all unchanged.

use std::any::Any;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use uuid::Uuid;

use crate::tables::layout::{PartBlock, PartKey};
use crate::tables::multiparts::{Multiparts, OpenMultipart, Part};

/// A multipart upload or one of its parts, with the ID of the upload. A change replaces the `Rc`
/// with a new allocation, so an equal pointer proves that the item is unchanged.
#[derive(Clone, Debug)]
pub(super) enum Item {
    Upload(Uuid, Rc<OpenMultipart>),
    Part(Uuid, Rc<Part>),
}

impl Item {
    /// Returns all uploads, each followed by its parts, in snapshot order.
    pub(super) fn all(multiparts: &Multiparts) -> VecDeque<Self> {
        let mut items = VecDeque::new();
        for (id, upload) in multiparts.iter() {
            items.push_back(Self::Upload(id, Rc::clone(upload)));
            items.extend(upload.parts.values().map(|part| Self::Part(id, Rc::clone(part))));
        }
        items
    }

    /// Returns the ID of the upload, and the number of the part, or 0 for the upload itself.
    pub(super) fn key(&self) -> PartKey {
        match self {
            Self::Upload(id, _) => (*id, 0),
            Self::Part(id, part) => (*id, part.info.label.number),
        }
    }

    /// Returns a weak pointer by which a later snapshot can tell whether the item is unchanged.
    pub(super) fn identity(&self) -> Weak<dyn Any> {
        match self {
            Self::Upload(_, upload) => Rc::downgrade(upload) as _,
            Self::Part(_, part) => Rc::downgrade(part) as _,
        }
    }
}

impl PartBlock {
    /// Returns whether `items` begins with exactly the items of this block, all unchanged.
    pub(super) fn describes(&self, items: &VecDeque<Item>) -> bool {
        let mut pairs = self.items.iter().zip(items);
        self.items.len() <= items.len() && pairs.all(|(old, item)| old.ptr_eq(&item.identity()))
    }
}
