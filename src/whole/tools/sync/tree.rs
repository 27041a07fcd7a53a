//! Describes local directories and file store folders in one form, so that the same rules judge
//! both directions.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use jangada_files::Timestamp;
use jangada_sync::internal::Kind;

use crate::history::{File, State};

/// A folder at one moment, by relative paths. The path of a folder ends in `/`, and that of the top
/// is empty. A stored folder is in it only if it has a marker.
pub(super) type Tree = BTreeMap<String, Item>;

/// What `sync` sees of a file, a folder or a link.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) content: Bytes,
    pub(super) modified: Option<Timestamp>,
    mode: Option<u32>,
    pub(super) is_lock: bool,
}

/// The metadata `mode` of a stored link.
const LINK_MODE: &str = "41471";

impl Item {
    pub(super) fn new(
        kind: Kind,
        content: Bytes,
        modified: Option<Timestamp>,
        mode: Option<u32>,
    ) -> Self {
        let mode = mode.filter(|_| kind != Kind::Link).map(|mode| mode & 0o777);
        Self { kind, content, modified, mode, is_lock: false }
    }

    pub(super) fn stored(name: &str, File { content, attributes, lock, .. }: &File) -> Self {
        let kind = match attributes.metadata.get("mode") {
            _ if is_folder(name) => Kind::Folder,
            Some(mode) if mode == LINK_MODE => Kind::Link,
            _ => Kind::File,
        };
        let item = Self::new(kind, content.clone(), attributes.modified, attributes.mode);
        Self { is_lock: lock.is_some(), ..item }
    }

    /// Whether it has the kind of `source`, and the time and the mode as far as that has them.
    pub(super) fn has_attributes_of(&self, source: &Self) -> bool {
        self.kind == source.kind
            && source.modified.or(self.modified) == self.modified
            && source.mode.or(self.mode) == self.mode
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

/// Returns the stored folder with this prefix.
pub(super) fn stored(state: &State, prefix: &str) -> Tree {
    let files = state.files_in(prefix);
    files.map(|(name, file)| (name[prefix.len()..].to_owned(), Item::stored(name, file))).collect()
}

pub(super) fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

/// Whether a path is `other`, or is below it. A `/` at the end of either makes no difference.
pub(super) fn is_within(path: &str, other: &str) -> bool {
    let rest = path.strip_prefix(other.trim_end_matches('/'));
    rest.is_some_and(|rest| other.is_empty() || rest.is_empty() || rest.starts_with('/'))
}
