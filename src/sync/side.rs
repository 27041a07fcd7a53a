//! Describes the source or the destination of a folder transfer at one moment. Local and stored
//! folders are listed in the same form, a [`Side`], so that any two can be compared.
//!
//! The *top* is the root folder of the transfer. A stored folder's *marker* is the empty file, with
//! a name that ends in `/`, that holds the folder's attributes.

use std::collections::BTreeMap;
use std::ops::Bound;

use jangada_client::FileDetails;

use crate::file_system::attributes::TimeAndMode;
use crate::file_system::{Kind, Metadata};

/// The source or the destination of a transfer. Paths are relative to its top.
#[derive(Clone, Default)]
pub struct Side {
    /// The entries by path. The path of a folder ends in `/`, and the top's path is empty. Every
    /// non-empty folder has an entry, so the map is empty only if the top does not exist.
    pub entries: BTreeMap<String, Entry>,
    /// The paths that exist but that the transfer must not touch, each with the reason. Nothing
    /// below them is touched either. These paths never end in `/`, and need not be UTF-8.
    pub left_out: BTreeMap<Vec<u8>, Reason>,
}

/// A file, a folder or a symbolic link.
#[derive(Clone)]
pub struct Entry {
    pub(crate) kind: Kind,
    /// The size of a file, or of the target of a link.
    pub(crate) size: u64,
    pub(crate) time_and_mode: TimeAndMode,
    pub(crate) origin: Origin,
}

/// Where an entry was listed.
#[derive(Clone)]
pub(crate) enum Origin {
    Local(Status),
    Stored(Box<FileDetails>),
    /// A stored folder that has no marker, and exists only because something is in it.
    Implied,
}

/// The data that shows whether a local file has changed, besides its size, time and mode.
#[derive(Clone, Copy)]
pub(crate) struct Status {
    /// The time of the last status change (ctime).
    changed: (i64, i64),
    /// The inode, if the file has several hard links.
    shared_inode: Option<u64>,
}

/// Why a file or a folder is skipped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reason {
    /// A pattern of `--exclude` matches it.
    Excluded,
    /// It is a symbolic link, and `--links` is not given.
    Link,
    /// It is a device, a pipe or a socket.
    Special,
    /// It is a lock, or another file with a TTL, which belongs to the client that renews it.
    TimeToLive,
    /// No stored file can have its name; the text says why.
    BadName(String),
    /// It cannot be read; the text is the system's error.
    Unreadable(String),
    /// It is the `lost+found` of a volume, which only root can read.
    LostAndFound,
    /// Its content was copied, but the file system did not accept its mode or its time.
    AttributesNotKept,
    /// It was not deleted, because a transfer deletes nothing once any file has failed.
    AfterFailure,
    /// It was not deleted, because `--max-delete` was exceeded.
    MaxDelete,
    /// It was not tried, because the command stopped after an error that would affect every file.
    NotTried,
}

impl Side {
    /// Returns why the file or the folder at `path` is left out, or `None` if it is not.
    pub(crate) fn reason(&self, path: &str) -> Option<&Reason> {
        self.left_out.get(path.trim_end_matches('/').as_bytes())
    }

    /// Returns whether any path below `folder` is left out.
    pub(crate) fn spares_below(&self, folder: &str) -> bool {
        // The map is sorted, so if any path begins with `folder`, the first one from there on does.
        let from = (Bound::Included(folder.as_bytes()), Bound::Unbounded);
        let next = self.left_out.range::<[u8], _>(from).next();
        next.is_some_and(|(path, _)| path.starts_with(folder.as_bytes()))
    }
}

impl Entry {
    /// Returns whether the server knows that it cannot read this stored file.
    pub(crate) fn is_corrupted(&self) -> bool {
        self.stored().is_some_and(|stored| stored.corrupted)
    }

    /// The entry of a folder about which nothing is known except that it exists.
    pub(crate) const IMPLIED: Self = Self {
        kind: Kind::Folder,
        size: 0,
        time_and_mode: TimeAndMode::NONE,
        origin: Origin::Implied,
    };

    /// Returns the entry for a local file, or `None` for a device, a pipe or a socket.
    pub(crate) fn of_local(found: &Metadata) -> Option<Self> {
        let kind = found.kind?;
        let size = if found.is_dir() { 0 } else { found.size };
        let has_other_links = !found.is_dir() && found.links > 1;
        let shared_inode = has_other_links.then_some(found.inode);
        let origin = Origin::Local(Status { changed: found.changed, shared_inode });
        Some(Self { kind, size, time_and_mode: TimeAndMode::of_local(found), origin })
    }

    /// Returns whether the local file with the metadata `found` is unchanged since it was listed as
    /// this entry.
    ///
    /// Inode numbers cannot show this, because they are not stable on FAT and many FUSE file
    /// systems, so the ctime is compared. The exception is a file with several hard links, whose
    /// inode is compared: its ctime also changes when this transfer replaces one of the other
    /// links.
    pub(crate) fn is_still(&self, found: &Metadata) -> bool {
        let Origin::Local(status) = &self.origin else { return false };
        let Some(current) = Self::of_local(found) else { return false };

        let is_untouched = match status.shared_inode {
            Some(inode) => inode == found.inode,
            None => status.changed == found.changed,
        };
        is_untouched
            && self.kind == current.kind
            && self.size == current.size
            && self.time_and_mode == current.time_and_mode
    }

    /// Returns the details of the stored file, or of the stored folder's marker. Returns `None` for
    /// a local entry, and for a folder without a marker.
    pub(crate) fn stored(&self) -> Option<&FileDetails> {
        match &self.origin {
            Origin::Stored(details) => Some(details),
            Origin::Local(_) | Origin::Implied => None,
        }
    }

    /// Returns whether this is a local file with several hard links.
    pub(crate) fn is_shared(&self) -> bool {
        matches!(self.origin, Origin::Local(Status { shared_inode: Some(_), .. }))
    }

    /// Returns whether this is a stored folder that has no marker.
    pub(crate) fn is_implied(&self) -> bool {
        matches!(self.origin, Origin::Implied)
    }
}

impl Reason {
    /// Returns the name of this reason in the JSON output.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Excluded => "excluded",
            Self::Link => "link",
            Self::Special => "special",
            Self::TimeToLive => "time_to_live",
            Self::BadName(_) => "bad_name",
            Self::Unreadable(_) | Self::LostAndFound => "unreadable",
            Self::AttributesNotKept => "attributes_not_kept",
            Self::AfterFailure => "after_failure",
            Self::MaxDelete => "max_delete",
            Self::NotTried => "not_tried",
        }
    }

    /// Returns the reason as a clause that can follow "because" in a message.
    pub fn describe(&self) -> String {
        match self {
            Self::Excluded => "it is excluded",
            Self::Link => "it is a symbolic link, and --links is not given",
            Self::Special => "it is a device, a pipe or a socket",
            Self::TimeToLive => "it is a lock, or another file with a TTL",
            Self::BadName(why) => return format!("its name is not valid in the file store: {why}"),
            Self::Unreadable(why) => return format!("it cannot be read: {why}"),
            Self::LostAndFound => "only root can read it",
            Self::AttributesNotKept => {
                "the file system does not accept the permissions or the modification time"
            }
            Self::AfterFailure => "nothing is deleted after an error",
            Self::MaxDelete => "there is more to delete than --max-delete allows",
            Self::NotTried => "the same error would have occurred again",
        }
        .to_owned()
    }
}

/// Returns whether `path` is the path of a folder. The empty path of the top counts as one.
pub(crate) fn is_folder(path: &str) -> bool {
    path.is_empty() || path.ends_with('/')
}

/// Splits a path into its parent folder and its last component. Both `a/b` and `a/b/` are split
/// into `a/` and `b`.
pub(crate) fn split(path: &str) -> (&str, &str) {
    let path = path.trim_end_matches('/');
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

/// Returns the path's ancestors from the top down, and then the path itself. For `a/b`, these are
/// the empty path, `a/` and `a/b`.
pub(crate) fn downwards(path: &str) -> impl Iterator<Item = &str> {
    let folders = path.match_indices('/').map(|(slash, _)| &path[..=slash]);
    [""].into_iter().chain(folders).chain((!is_folder(path)).then_some(path))
}
