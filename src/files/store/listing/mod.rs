//! Lists files by prefix and groups them into folders, as S3 does, and measures the sizes of
//! folders. A client sees only the names in its *scope*, the set of name prefixes that it may use.
//!
//! This module also resolves a `Span`, such as "the last 100 bytes" or "part 3", to a byte range of
//! a file.

use std::ops::{Bound, Range};

use uuid::Uuid;

use super::execute::Files;
use crate::protocol::attributes::FileDetails;
use crate::protocol::limits::{MAX_LISTING, bounded};
use crate::protocol::listing::{Folder, FolderSize, Listing, PAGE_BYTES, Selection, Span};
use crate::protocol::refusal::Refusal;
use crate::protocol::scope::Scope;
use crate::tables::file::File;

/// The maximum number of folders that one query measures. That many take a few milliseconds.
const MAX_MEASURED: usize = 100;

impl Span {
    /// Returns the byte range of `file` that this span selects.
    pub(crate) fn of(self, file: &File) -> Result<Range<u64>, Refusal> {
        let size = file.size();
        match self {
            Self::From(offset) => Ok(offset.min(size)..size),
            Self::Last(bytes) => Ok(size.saturating_sub(bytes)..size),
            // A file that was not assembled from parts counts as a single part.
            Self::Part(1) if file.attributes.parts() == 0 => Ok(0..size),
            Self::Part(number) => {
                // The parts are numbered from 1, and each begins where the previous one ends.
                let mut start = 0_u64;
                for (part_number, part) in (1..).zip(file.attributes.layout()) {
                    let end = start.saturating_add(part.size).min(size);
                    if number == part_number {
                        return Ok(start..end);
                    }
                    start = end;
                }
                Err(Refusal::NoSuchPart { number })
            }
        }
    }
}

impl Files {
    /// Returns the metadata of a file, with its attributes and its lock, if it has one.
    pub(crate) fn details(&self, uuid: Uuid, file: &File) -> FileDetails {
        FileDetails {
            info: file.info(uuid),
            attributes: file.attributes.unpack(),
            parts: file.attributes.parts(),
            lock: self.locks.of_file(uuid).map(|lock| lock.info),
        }
    }

    /// Returns one page of a listing. It seeks past each folder, so its cost does not depend on the
    /// number of files in the folders.
    pub(crate) fn browse(&self, scope: Scope<'_>, selection: &Selection) -> Listing {
        let prefix = selection.prefix.as_str();
        let after = selection.after.as_deref();
        let mut remaining = bounded(selection.limit, MAX_LISTING);
        let mut bytes = 0;
        let mut listing = Listing::default();
        let mut last_listed = None;

        // Start at the prefix, or after the previous page if that is later.
        let start = after.filter(|after| *after >= prefix);
        let mut files =
            self.catalogue.within(scope, start.map_or(Bound::Included(prefix), Bound::Excluded));
        while let Some((uuid, file)) = files.next()
            && file.name.as_str().starts_with(prefix)
        {
            // A file in a subfolder is represented by that folder. The previous page may have
            // listed that folder already: if it ended with `a/`, this page starts at a file such as
            // `a/x`, whose folder is `a/` again. So list only what sorts after `after`.
            let folder = selection.folder_of(file.name.as_str());
            let listed = folder.unwrap_or(file.name.as_str());
            if Some(listed) > after {
                if remaining == 0 || bytes >= PAGE_BYTES {
                    listing.next = last_listed.map(str::to_owned);
                    break;
                }
                let modified = file.attributes.modified;
                match folder {
                    Some(name) => {
                        listing.folders.push(Folder { prefix: name.to_owned(), modified });
                    }
                    None => listing.files.push(self.details(uuid, file)),
                }
                let (encoded_attributes, _) = file.attributes.encoded();
                bytes += listed.len() + encoded_attributes.len();
                remaining -= 1;
                last_listed = Some(listed);
            }

            // Seek past the other files of the folder.
            if let Some(folder) = folder {
                let Some(past_folder) = first_after_prefix(folder) else { break };
                files = self.catalogue.within(scope, Bound::Included(&past_folder));
            }
        }

        listing
    }

    /// Returns the number and the total size of the files with a prefix. If `after` is given, it
    /// also measures a page of the subfolders that follow `after`.
    pub(crate) fn folder_size(
        &self,
        scope: Scope<'_>,
        prefix: &str,
        after: Option<&str>,
    ) -> FolderSize {
        let (files, bytes) = match prefix.split_once('/') {
            // The client may see only a part of the folder. Add up the prefixes of its scope that
            // lie below `prefix`.
            _ if !scope.covers(prefix) => {
                let inner = scope.prefixes().filter(|inner| inner.starts_with(prefix));
                let sizes = inner.map(|inner| self.catalogue.size_below(inner));
                sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
            }
            // The prefix is `BUCKET/`, and the catalogue keeps a running total for each bucket.
            Some((bucket, "")) => self.catalogue.bucket_sizes.of(bucket),
            _ => self.catalogue.size_below(prefix),
        };
        let mut size =
            FolderSize { prefix: prefix.to_owned(), files, bytes, ..FolderSize::default() };

        // Measure the subfolders, seeking from each to the next. Without `after`, there are none.
        let mut start = after.map(|after| after.max(prefix).to_owned());
        while let Some(folder) = start.and_then(|start| self.next_folder(scope, prefix, &start)) {
            if size.folders.len() == MAX_MEASURED {
                size.next = size.folders.last().map(|last| last.prefix.clone());
                break;
            }
            // The first folder that is found may be `after` itself, from the previous page.
            if Some(folder) > after {
                size.folders.push(self.folder_size(scope, folder, None));
            }
            start = first_after_prefix(folder);
        }
        size
    }

    /// Returns the first folder directly below `prefix` that contains a name which is in the scope
    /// and is not before `start`.
    fn next_folder<'a>(&'a self, scope: Scope<'a>, prefix: &str, start: &str) -> Option<&'a str> {
        if scope.covers(prefix) {
            return self.catalogue.next_folder(prefix, start);
        }

        // The client may see only a part of `prefix`. Try each prefix of its scope that lies below
        // `prefix`, in ascending order. The examples assume that `prefix` is `a/`.
        scope.prefixes().find_map(|inner| match inner.strip_prefix(prefix)?.find('/') {
            // A scope such as `a/b/c` lies within the single subfolder `a/b/`. Return that
            // subfolder if the scope has a file at or after `start`.
            Some(end) => {
                let mut files = self.catalogue.within(Scope::new(inner), Bound::Included(start));
                files.next().map(|_| &inner[..=prefix.len() + end])
            }
            // A scope such as `a/b` may cover several subfolders, such as `a/b1/` and `a/b2/`.
            None => {
                let folder = self.catalogue.next_folder(prefix, start.max(inner));
                folder.filter(|folder| folder.starts_with(inner))
            }
        })
    }
}

/// Returns the smallest string that sorts after every string with this prefix, if there is one. For
/// `a/`, that is `a0`, because `0` is the character after `/`.
fn first_after_prefix(prefix: &str) -> Option<String> {
    let mut text = prefix.to_owned();
    loop {
        // Increment the last character. If it is `char::MAX`, drop it and try the one before.
        if let Some(next) = (text.pop()?..=char::MAX).nth(1) {
            text.push(next);
            return Some(text);
        }
    }
}

#[cfg(test)]
mod tests;
