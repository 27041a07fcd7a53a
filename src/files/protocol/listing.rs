//! The arguments and responses of the two queries that serve S3-style access: listing names by
//! prefix, page by page, and reading a span of a file together with its attributes.

use std::ops::Range;

use bytes::Bytes;
use easy_ext::ext;
use serde::{Deserialize, Serialize};

use super::attributes::FileDetails;
use super::limits::MAX_LISTING;
use super::timestamp::Timestamp;

/// A page ends when its names and attributes have this many bytes.
pub(crate) const PAGE_BYTES: usize = 2 << 20;

/// Which names to list. They are ordered byte by byte.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Selection {
    /// Only names that begin with this text are listed.
    pub prefix: String,
    /// Names that contain this text after the prefix are grouped into folders. A folder's name ends
    /// with the first occurrence of the delimiter.
    pub delimiter: Option<String>,
    /// If set, only names and folders that sort after this text are listed.
    pub after: Option<String>,
    /// The maximum number of names and folders together. It is capped at [`MAX_LISTING`].
    pub limit: u64,
}

/// A page of files and folders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listing {
    /// The files, by name.
    pub files: Vec<FileDetails>,
    /// The folders, by name.
    pub folders: Vec<Folder>,
    /// The value of `Selection::after` for the next page, or `None` if this is the last page.
    pub next: Option<String>,
}

/// A folder in a listing: the common beginning of several names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Folder {
    /// The full name of the folder, which ends with the delimiter.
    pub prefix: String,
    /// The modification time of the folder's first file, in the order of names. If the folder is a
    /// bucket with a *record* (the file whose name is exactly `prefix`), this is the record's time.
    pub modified: Option<Timestamp>,
}

/// Which bytes of a file to read. New variants are only ever added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Span {
    /// The bytes from this offset on.
    From(u64),
    /// This many bytes at the end of the file.
    Last(u64),
    /// The bytes of a part, counted from 1. A file that did not come from a multipart upload counts
    /// as a single part.
    Part(u32),
}

/// A file, and the first bytes of a [`Span`] of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Excerpt {
    /// The file.
    pub file: FileDetails,
    /// The offsets of the whole requested span, clamped to the size of the file.
    pub span: Range<u64>,
    /// The first bytes of the span.
    pub bytes: Bytes,
}

impl Selection {
    /// Selects the first page of all names with this prefix.
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), delimiter: None, after: None, limit: MAX_LISTING as u64 }
    }

    /// Returns the folder under which `name` is listed, if any. `name` must begin with the prefix.
    pub(crate) fn folder_of<'a>(&self, name: &'a str) -> Option<&'a str> {
        let delimiter = self.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?;
        let delimiter_start = self.prefix.len() + name[self.prefix.len()..].find(delimiter)?;
        Some(&name[..delimiter_start + delimiter.len()])
    }
}

/// The methods of [`Folder`] that only the other crates of the workspace use. They are not part of
/// the public API.
#[ext(FolderExt)]
pub impl Folder {
    /// Returns a folder that takes its modification time from its `first` file.
    fn new(prefix: String, first: &FileDetails) -> Self {
        Self { prefix, modified: first.attributes.modified }
    }

    /// Returns a folder that has no file.
    fn empty(prefix: String) -> Self {
        Self { prefix, modified: None }
    }
}

/// How many files have a prefix, and how large they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FolderSize {
    /// The beginning of their names.
    pub prefix: String,
    /// The number of files, without the markers of folders.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// The next 100 folders directly below the prefix, if they were asked for.
    #[cfg_attr(feature = "openapi", schema(no_recursion))]
    pub folders: Vec<FolderSize>,
    /// The folder after which to go on, if there are more.
    pub next: Option<String>,
}
