//! Listings by prefix, and reads that come with the attributes.

use std::ops::{Bound, Range};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::attributes::FileDetails;
use super::execute::Files;
use super::file::File;
use super::limits::{MAX_LISTING, bounded};
use super::refusal::Refusal;
use super::timestamp::Timestamp;

/// A page ends when its names and attributes have this many bytes.
pub(super) const PAGE_BYTES: usize = 2 << 20;

/// Which names to list. They are ordered byte by byte.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Selection {
    /// Only those that begin with this.
    pub prefix: String,
    /// Those that have this after the prefix are listed as one folder, up to its first occurrence.
    pub delimiter: Option<String>,
    /// Only names and folders after this text.
    pub after: Option<String>,
    /// At most this many names and folders together, and at most [`MAX_LISTING`].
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
    /// The text after which to continue, if there is more.
    pub next: Option<String>,
}

/// What several names begin with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Folder {
    /// All of their beginning, with the delimiter.
    pub prefix: String,
    /// The time of the first file in it. In a bucket with a record, that is the record.
    pub modified: Option<Timestamp>,
}

/// Which bytes of a file to read. New variants are only ever added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Span {
    /// Those from this offset on.
    From(u64),
    /// This many at the end.
    Last(u64),
    /// Those of a part, counted from 1. A file that was not joined from parts has one.
    Part(u32),
}

/// A file, and the first bytes of a [`Span`] of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Excerpt {
    /// The file.
    pub file: FileDetails,
    /// The offsets of the whole span, as far as the file has them.
    pub span: Range<u64>,
    /// The bytes with which it begins.
    pub bytes: Bytes,
}

impl Selection {
    /// Selects the first page of all names with this prefix.
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), delimiter: None, after: None, limit: MAX_LISTING as u64 }
    }

    /// Returns the folder in which a name with the prefix is listed, if there is one.
    pub(super) fn folder_of<'a>(&self, name: &'a str) -> Option<&'a str> {
        let delimiter = self.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?;
        let place = name[self.prefix.len()..].find(delimiter)?;
        Some(&name[..self.prefix.len() + place + delimiter.len()])
    }
}

impl Folder {
    /// Returns the folder with this prefix whose first file is this one.
    #[doc(hidden)]
    pub fn new(prefix: String, first: &FileDetails) -> Self {
        Self { prefix, modified: first.attributes.modified }
    }
}

impl Span {
    pub(super) fn of(self, file: &File) -> Result<Range<u64>, Refusal> {
        let size = file.size();
        match self {
            Self::From(offset) => Ok(offset.min(size)..size),
            Self::Last(bytes) => Ok(size.saturating_sub(bytes)..size),
            Self::Part(1) if file.attributes.parts() == 0 => Ok(0..size),
            Self::Part(number) => {
                let mut ranges = file.attributes.layout().into_iter().scan(0_u64, |end, part| {
                    let start = std::mem::replace(end, end.saturating_add(part.size).min(size));
                    Some(start..*end)
                });
                let range = number.checked_sub(1).and_then(|place| ranges.nth(place as usize));
                range.ok_or(Refusal::NoSuchPart { number })
            }
        }
    }
}

impl Files {
    pub(super) fn details(&self, uuid: Uuid, file: &File) -> FileDetails {
        FileDetails {
            info: file.info(uuid),
            attributes: file.attributes.unpack(),
            parts: file.attributes.parts(),
            lock: self.locks.of_file(uuid).map(|lock| lock.info),
        }
    }

    /// Returns a page. It seeks past each folder, so its time does not depend on what is in them.
    pub(super) fn browse(&self, selection: &Selection) -> Listing {
        let (prefix, after) = (selection.prefix.as_str(), selection.after.as_deref());
        let (mut left, mut bytes) = (bounded(selection.limit, MAX_LISTING), 0);
        let (mut listing, mut last) = (Listing::default(), None);
        let start = after.filter(|after| *after >= prefix);
        let mut files = self.catalogue.from(start.map_or(Bound::Included(prefix), Bound::Excluded));
        while let Some((uuid, file)) = files.next()
            && file.name.as_str().starts_with(prefix)
        {
            let folder = selection.folder_of(file.name.as_str());
            let listed = folder.unwrap_or(file.name.as_str());
            if Some(listed) > after {
                if left == 0 || bytes >= PAGE_BYTES {
                    listing.next = last.map(str::to_owned);
                    break;
                }
                let modified = file.attributes.modified;
                match folder {
                    Some(it) => listing.folders.push(Folder { prefix: it.to_owned(), modified }),
                    None => listing.files.push(self.details(uuid, file)),
                }
                bytes += listed.len() + file.attributes.encoded().0.len();
                (left, last) = (left - 1, Some(listed));
            }
            if let Some(folder) = folder {
                let Some(behind) = first_behind(folder) else { break };
                files = self.catalogue.from(Bound::Included(&behind));
            }
        }
        listing
    }
}

/// Returns the first text after all that begin with this one, if there is any.
fn first_behind(prefix: &str) -> Option<String> {
    let mut text = prefix.to_owned();
    loop {
        if let Some(next) = (text.pop()?..=char::MAX).nth(1) {
            text.push(next);
            return Some(text);
        }
    }
}

#[cfg(test)]
mod tests;
