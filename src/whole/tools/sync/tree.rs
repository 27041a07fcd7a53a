//! Describes local directories and file store folders in one form, so that the simulation can check
//! both directions of `sync` with the same rules.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use jangada_files::Timestamp;
use jangada_sync::internal::Kind;

use crate::history::{File, State};

/// The contents of a folder at one moment, by relative path. The path of a subfolder ends in `/`,
/// and the path of the folder itself is empty. A folder in the store is included only if it has a
/// *marker*: a file whose name ends in `/`.
pub(super) type Tree = BTreeMap<String, Item>;

/// What `sync` sees of a file, a folder or a link.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) kind: Kind,
    /// The bytes of a file, or the target of a link.
    pub(super) content: Bytes,
    pub(super) modified: Option<Timestamp>,
    /// The permission bits, if known. A link has none.
    mode: Option<u32>,
    /// Whether this is a lock in the store, which `sync` ignores.
    pub(super) is_lock: bool,
}

/// The store keeps a symbolic link as a file whose user metadata `mode` has this value:
/// `S_IFLNK | 0o777`, in decimal.
const LINK_MODE: &str = "41471";

impl Item {
    pub(super) fn new(
        kind: Kind,
        content: Bytes,
        modified: Option<Timestamp>,
        mode: Option<u32>,
    ) -> Self {
        let mode = if kind == Kind::Link { None } else { mode.map(|bits| bits & 0o777) };
        Self { kind, content, modified, mode, is_lock: false }
    }

    /// Returns the item for the file with this name in the store.
    pub(super) fn stored(name: &str, File { content, attributes, lock, .. }: &File) -> Self {
        let kind = match attributes.metadata.get("mode") {
            _ if is_folder(name) => Kind::Folder,
            Some(mode) if mode == LINK_MODE => Kind::Link,
            _ => Kind::File,
        };
        let item = Self::new(kind, content.clone(), attributes.modified, attributes.mode);
        Self { is_lock: lock.is_some(), ..item }
    }

    /// Returns whether this item has the kind of `source`, and also its modification time and mode,
    /// where `source` has them.
    pub(super) fn has_attributes_of(&self, source: &Self) -> bool {
        self.kind == source.kind
            && (source.modified.is_none() || source.modified == self.modified)
            && (source.mode.is_none() || source.mode == self.mode)
    }
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, content, modified, mode, .. } = self;
        let size = content.len();
        let hash = blake3::hash(content).to_hex();
        write!(f, "{kind:?} {hash:.8} of {size} B, time {modified:?}, mode {mode:?}")
    }
}

/// Returns the contents of the folder `prefix` in this state of the store.
pub(super) fn stored(state: &State, prefix: &str) -> Tree {
    let files = state.files_in(prefix);
    files.map(|(name, file)| (name[prefix.len()..].to_owned(), Item::stored(name, file))).collect()
}

pub(super) fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

/// Returns whether `path` is `other`, or is below it. A `/` at the end of either makes no
/// difference.
pub(super) fn is_within(path: &str, other: &str) -> bool {
    let rest = path.strip_prefix(other.trim_end_matches('/'));
    rest.is_some_and(|rest| other.is_empty() || rest.is_empty() || rest.starts_with('/'))
}
