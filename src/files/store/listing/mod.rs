//! Lists files by prefix and groups them into folders, as S3 does. This module also resolves a span
//! to a byte range of a file.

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
        let mut last = None;

        let start = after.filter(|after| *after >= prefix);
        let mut files =
            self.catalogue.within(scope, start.map_or(Bound::Included(prefix), Bound::Excluded));
        while let Some((uuid, file)) = files.next()
            && file.name.as_str().starts_with(prefix)
        {
            // A file in a folder is listed as that folder, unless the previous page listed it.
            let folder = selection.folder_of(file.name.as_str());
            let listed = folder.unwrap_or(file.name.as_str());
            if Some(listed) > after {
                if remaining == 0 || bytes >= PAGE_BYTES {
                    listing.next = last.map(str::to_owned);
                    break;
                }
                let modified = file.attributes.modified;
                match folder {
                    Some(it) => listing.folders.push(Folder { prefix: it.to_owned(), modified }),
                    None => listing.files.push(self.details(uuid, file)),
                }
                let (encoded_attributes, _) = file.attributes.encoded();
                bytes += listed.len() + encoded_attributes.len();
                remaining -= 1;
                last = Some(listed);
            }

            // Seek past the other files of the folder.
            if let Some(folder) = folder {
                let Some(behind) = first_after_prefix(folder) else { break };
                files = self.catalogue.within(scope, Bound::Included(&behind));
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
            // Only the scope's own prefixes below `prefix` are visible to the client.
            _ if !scope.covers(prefix) => {
                let inner = scope.prefixes().filter(|inner| inner.starts_with(prefix));
                let sizes = inner.map(|inner| self.catalogue.size_below(inner));
                sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
            }
            // The size of a whole bucket is always known.
            Some((bucket, "")) => self.catalogue.bucket_sizes.of(bucket),
            _ => self.catalogue.size_below(prefix),
        };
        let mut size =
            FolderSize { prefix: prefix.to_owned(), files, bytes, ..FolderSize::default() };
        let mut start = after.map(|after| after.max(prefix).to_owned());
        while let Some(folder) = start.and_then(|start| self.next_folder(scope, prefix, &start)) {
            if size.folders.len() == MAX_MEASURED {
                size.next = size.folders.last().map(|last| last.prefix.clone());
                break;
            }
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
        scope.prefixes().find_map(|inner| match inner.strip_prefix(prefix)?.find('/') {
            // This prefix of the scope lies within a single subfolder.
            Some(end) => {
                let mut files = self.catalogue.within(Scope::new(inner), Bound::Included(start));
                files.next().map(|_| &inner[..=prefix.len() + end])
            }
            // This prefix of the scope may cover several subfolders.
            None => {
                let folder = self.catalogue.next_folder(prefix, start.max(inner));
                folder.filter(|folder| folder.starts_with(inner))
            }
        })
    }
}

/// Returns the smallest string that sorts after every string with this prefix, if there is one.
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
