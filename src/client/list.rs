//! Lists files page by page: either all whose names begin with a prefix, or the files and folders
//! of one level.

use std::marker::PhantomData;

use jangada_engine::Consistency;
use jangada_files::FileName;

use super::api::Page;
use super::call::Client;
use super::error::Error;
use super::{FileDetails, FileInfo};
use crate::call::request::{Request, consistency_parameter, with_query};

/// A list of files, read page by page. See [`Client::list`].
///
/// The list owns a clone of the client, so the lifetime can be anything, including `'static`.
pub struct FileList<'a> {
    client: Client,
    lifetime: PhantomData<&'a Client>,
    prefix: String,
    /// Whether files in subfolders are grouped into folders, instead of being listed.
    is_one_level: bool,
    consistency: Consistency,
    /// The next page starts after this name.
    after: Option<String>,
    is_finished: bool,
    /// The log indices at which the first page and the latest page were read.
    indices: Option<(u64, u64)>,
}

/// A page of a list, which is not empty.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ListPage {
    /// The files, sorted by name.
    pub files: Vec<FileDetails>,
    /// In a list of one level, the folders, sorted by name. Each ends in `/`.
    pub folders: Vec<String>,
}

impl Client {
    /// Lists the files whose names begin with `prefix`, sorted by name.
    pub fn list<'a>(&self, prefix: &str, consistency: Consistency) -> FileList<'a> {
        FileList {
            // Fail if the cluster is bootstrapped again between two pages.
            client: self.in_one_cluster(),
            lifetime: PhantomData,
            prefix: prefix.to_owned(),
            is_one_level: false,
            consistency,
            // Older servers do not know the query parameter `prefix`. So start the listing just
            // before the prefix, and filter the names in the client.
            after: lower_bound(prefix),
            is_finished: false,
            indices: None,
        }
    }

    /// Lists one level of the hierarchy: the files whose names begin with `prefix` and contain no
    /// further `/`. Deeper files are grouped into [folders](ListPage::folders). Servers that
    /// predate feature level 3 refuse the request.
    pub fn list_level<'a>(&self, prefix: &str, consistency: Consistency) -> FileList<'a> {
        FileList { is_one_level: true, after: None, ..self.list(prefix, consistency) }
    }
}

impl FileList<'_> {
    /// Returns the next page of files, or an empty vector at the end.
    pub async fn next(&mut self) -> Result<Vec<FileInfo>, Error> {
        while let Some(ListPage { files, .. }) = self.next_page().await? {
            if !files.is_empty() {
                return Ok(files.into_iter().map(|details| details.file).collect());
            }
        }
        Ok(Vec::new())
    }

    /// Returns the next files with their attributes, and the next folders; `None` at the end.
    pub async fn next_page(&mut self) -> Result<Option<ListPage>, Error> {
        while !self.is_finished {
            let mut page = self.request_page(self.consistency).await?;
            // With stale reads, this page may come from a server that lags behind the server of the
            // previous page, or that has no data yet. Repeat the request as a linearizable read in
            // that case, so that the listing does not go back in time.
            if self.consistency == Consistency::Stale
                && self.indices.is_some_and(|(_, latest)| page.index < latest)
            {
                page = self.request_page(Consistency::Linearizable).await?;
            }

            let Page { mut files, folders, next, index } = page;
            let first_index = self.indices.map_or(index, |(first, _)| first);
            self.indices = Some((first_index, index));

            // The server may return names that do not begin with the prefix, so filter them out.
            // Names are sorted, so the list ends at the first such name that sorts after the
            // prefix.
            let prefix = self.prefix.as_str();
            let is_past_prefix = |name: &str| name > prefix && !name.starts_with(prefix);
            self.is_finished =
                next.is_none() || files.last().is_some_and(|it| is_past_prefix(&it.file.name));
            self.after = next;
            files.retain(|it| it.file.name.starts_with(prefix));
            if !files.is_empty() || !folders.is_empty() {
                return Ok(Some(ListPage { files, folders }));
            }
        }
        Ok(None)
    }

    async fn request_page(&self, consistency: Consistency) -> Result<Page, Error> {
        let parameters = [
            ("after", self.after.clone()),
            ("limit", Some(self.client.page_size.to_string())),
            consistency_parameter(consistency),
            ("prefix", self.is_one_level.then(|| self.prefix.clone())),
            ("delimiter", self.is_one_level.then(|| "/".to_owned())),
        ];
        let request = Request::get(with_query("/v1/files", &parameters));
        let answer = if self.is_one_level {
            self.client.call_recent_route(request).await?
        } else {
            self.client.call(request).await?
        };
        let page = answer.json()?;
        check_page(&page, self.after.as_deref()).map_err(|reason| answer.invalid(reason))?;
        Ok(page)
    }

    /// Returns all remaining files.
    pub async fn all(&mut self) -> Result<Vec<FileInfo>, Error> {
        let mut all = Vec::new();
        while let Some(page) = self.next_page().await? {
            all.extend(page.files.into_iter().map(|details| details.file));
        }
        Ok(all)
    }

    /// Returns the log indices at which the first page and the latest page were read, or `None`
    /// before the first page.
    pub(super) fn indices(&self) -> Option<(u64, u64)> {
        self.indices
    }
}

/// Validates the page that was requested to start `after` a name. Its names must be valid, because
/// they are printed and used as local paths. Its cursor must advance, or the listing would never
/// end.
fn check_page(page: &Page, after: Option<&str>) -> Result<(), String> {
    for name in page.files.iter().map(|it| &it.file.name).chain(&page.folders) {
        FileName::extended(name).map_err(|reason| format!("a file's name is invalid: {reason}"))?;
    }
    match page.next.as_deref() {
        Some(next) if Some(next) <= after => {
            Err("its list of files does not advance from one page to the next: check for a proxy \
                 that caches responses or drops query parameters"
                .to_owned())
        }
        _ => Ok(()),
    }
}

/// Returns a string that sorts just before all strings with this prefix, or `None` for an empty
/// prefix. For `ab`, that is `aa` followed by the highest Unicode character.
fn lower_bound(prefix: &str) -> Option<String> {
    let (last_start, last) = prefix.char_indices().next_back()?;
    let previous = match u32::from(last) {
        // Skip the surrogate range, which has no characters.
        0xe000 => Some('\u{d7ff}'),
        code => code.checked_sub(1).and_then(char::from_u32),
    };
    let front = &prefix[..last_start];
    Some(match previous {
        Some(previous) => format!("{front}{previous}\u{10ffff}"),
        // The last character is NUL, which has no predecessor.
        None => front.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lower_bound_precedes_all_names_with_the_prefix(
            prefix in "\\PC{1,8}",
            rest in "\\PC{0,8}",
        ) {
            let before = lower_bound(&prefix).unwrap();
            prop_assert!(before < prefix);
            let name = prefix + &rest;
            prop_assert!(before < name);
        }
    }
}
