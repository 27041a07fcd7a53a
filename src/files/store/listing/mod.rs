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

/// The most folders that one query measures, which takes a few milliseconds.
const MAX_MEASURED: usize = 100;

impl Span {
    pub(crate) fn of(self, file: &File) -> Result<Range<u64>, Refusal> {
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
        let mut left = bounded(selection.limit, MAX_LISTING);
        let mut bytes = 0;
        let mut listing = Listing::default();
        let mut last = None;

        let start = after.filter(|after| *after >= prefix);
        let mut files =
            self.catalogue.within(scope, start.map_or(Bound::Included(prefix), Bound::Excluded));
        while let Some((uuid, file)) = files.next()
            && file.name.as_str().starts_with(prefix)
        {
            // A file in a folder is listed as that folder, which the previous page may have had.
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
                left -= 1;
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

    /// Measures the files with a prefix, and the next folders below it if `after` is given.
    pub(crate) fn folder_size(
        &self,
        scope: Scope<'_>,
        prefix: &str,
        after: Option<&str>,
    ) -> FolderSize {
        let (files, bytes) = match prefix.split_once('/') {
            _ if !scope.covers(prefix) => {
                let inner = scope.prefixes().filter(|inner| inner.starts_with(prefix));
                let sizes = inner.map(|inner| self.catalogue.size_below(inner));
                sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
            }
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
            size.folders
                .extend((Some(folder) > after).then(|| self.folder_size(scope, folder, None)));
            start = first_after_prefix(folder);
        }
        size
    }

    /// Returns the first folder directly below a prefix that has a name of the scope from `start`
    /// on.
    fn next_folder<'a>(&'a self, scope: Scope<'a>, prefix: &str, start: &str) -> Option<&'a str> {
        if scope.covers(prefix) {
            return self.catalogue.next_folder(prefix, start);
        }
        scope.prefixes().find_map(|inner| match inner.strip_prefix(prefix)?.find('/') {
            Some(end) => {
                let mut files = self.catalogue.within(Scope::new(inner), Bound::Included(start));
                files.next().map(|_| &inner[..=prefix.len() + end])
            }
            None => {
                let folder = self.catalogue.next_folder(prefix, start.max(inner));
                folder.filter(|folder| folder.starts_with(inner))
            }
        })
    }
}

/// Returns the first text after all that begin with this one, if there is any.
fn first_after_prefix(prefix: &str) -> Option<String> {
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
