//! The model is a simple reimplementation of the file store, against which simulations compare the
//! real one. This part checks the responses to queries, and the pages of changes that watchers get.
//! The model keeps its recent states, and a response must match one that its query could have seen.

use std::collections::BTreeMap;
use std::ops::Range;

use jangada_engine::{ClientError, ClientResponse};
use jangada_files::{
    Access, AccessKey, Answer, Change, Query, Refusal, Selection, Span, VersionInfo,
};
use uuid::Uuid;

use super::seen::{Seen, Verdict, require};
use super::state::{File, State};
use super::{Model, PREFIX};

impl Model {
    /// Checks the response to a query, and records a violation if it is wrong. The response must
    /// reflect the log at least up to `min_index`, which is `None` for a query that allows stale
    /// reads.
    pub(crate) fn check_query(
        &mut self,
        query: &Query,
        min_index: Option<u64>,
        result: &Result<ClientResponse, ClientError>,
    ) {
        let Some(found) = Seen::of_result(result) else { return };

        // Collect the states that the query could have seen: those at the log indexes from `first`
        // to `last`. A successful stale query reflects exactly the index in its response. For any
        // other query, both `min_index` and the index in the response are only lower bounds.
        let response_index = result.as_ref().map(|response| response.index.0);
        let (first, last) = match (min_index, response_index) {
            (None, Ok(index)) => (index, index),
            _ => (min_index.unwrap_or(0).max(response_index.unwrap_or(0)), u64::MAX),
        };
        // If the model has already dropped the first of these states, skip the check.
        let Some(start) = self.position_of(first) else { return };
        let states = self.states.range(start..).take_while(|state| state.index <= last);
        let states: Vec<&State> = states.map(|state| &**state).collect();

        // If the response matches none of these states, describe what the model expected instead.
        let mismatch = match (query, result) {
            // A query about the past may be refused because the server lacks that history.
            (_, Err(ClientError::Refused(refusal)))
                if is_excused(query, refusal, min_index.is_none(), &states) =>
            {
                None
            }
            (
                Query::Changes { after, limit },
                Ok(ClientResponse { answer: Answer::Changes { changes, next }, .. }),
            ) => {
                // The server had applied at least the entry `first`, so the page must have all
                // changes up to that entry. A full page may end anywhere, which 0 expresses.
                let is_full = changes.len() as u64 >= *limit;
                let complete_up_to = if is_full { 0 } else { first };
                self.page_mismatch(*after..*next, complete_up_to, changes)
            }
            _ => {
                let expected = states.iter().map(|state| self.answer(state, query));
                match expected.collect::<Option<Vec<Verdict>>>() {
                    Some(expected) if !expected.contains(&found) => {
                        Some(format!("{:?}", expected[0]))
                    }
                    // The response matches, or the check needs a state that has been dropped.
                    _ => None,
                }
            }
        };

        if let Some(expected) = mismatch {
            let asked = format!("{query:?}, as of entry {first},");
            self.fail(format!("{asked} is answered {found:?}; the model says {expected}"));
        }
    }

    /// Checks a page of changes that a watcher received. If the page is wrong, returns the changes
    /// that it should have had, as text. Returns `None` if the page is right, or too old to check.
    ///
    /// The watcher had seen the changes up to the entry `cursor.start`, and the page claims to have
    /// the following ones, up to and including the entry `cursor.end`. The page is also wrong if it
    /// ends too early, and so misses a change up to the entry `complete_up_to`.
    fn page_mismatch(
        &self,
        cursor: Range<u64>,
        complete_up_to: u64,
        page: &[Change],
    ) -> Option<String> {
        let after = cursor.start;
        let until = cursor.end.max(complete_up_to);
        let states = self.states.range(self.position_of(after)? + 1..);
        let expected: Vec<&Change> = states
            .take_while(|state| state.index <= until)
            .flat_map(|state| &state.changes)
            .collect();

        // The page may also have changes to files that the model does not track. For those changes,
        // only the indexes are checked.
        let found = page.iter().filter(|change| change.name.as_str().starts_with(PREFIX));
        let in_order = after <= cursor.end
            && page.is_sorted_by_key(|change| change.index)
            && page.iter().all(|change| (after + 1..=cursor.end).contains(&change.index));
        if in_order && found.eq(expected.iter().copied()) {
            return None;
        }
        Some(format!("{expected:?}"))
    }

    /// Returns the position in `states` of the state after the entry `index`, or `None` if the
    /// model no longer keeps that state.
    fn position_of(&self, index: u64) -> Option<usize> {
        self.states.partition_point(|state| state.index <= index).checked_sub(1)
    }

    /// Answers a query in a state. Returns `None` if the query is about a past state that has been
    /// dropped.
    fn answer(&self, state: &State, query: &Query) -> Option<Verdict> {
        let page = |file: &File, offset: u64, limit: u64| Answer::Content {
            offset,
            size: file.size(),
            bytes: file.bytes(offset, limit),
        };
        // Looks a file up in a past state. The outer `Option` is `None` if that state has been
        // dropped, and the inner `Result` is an error if the file did not exist.
        let file_at =
            |file: &str, index: u64| Some(self.states[self.position_of(index)?].file(file));

        let plain = match query {
            Query::StatAt { file, index } => {
                file_at(file, *index)?.map(|file| Answer::Version(version(file)))
            }
            Query::AttributesAt { file, index } => file_at(file, *index)?.map(|file| {
                let attributes = Box::new(file.attributes.clone());
                Answer::VersionAttributes { version: version(file), attributes }
            }),
            Query::LayoutAt { file, index } => {
                return Some(file_at(file, *index)?.map(|file| Seen::Layout(file.layout.clone())));
            }
            Query::ReadAt { file, index, offset, limit } => {
                file_at(file, *index)?.map(|file| page(file, *offset, *limit))
            }
            Query::ReadRevision { uuid, revision, offset, limit } => {
                let mut versions =
                    self.states.iter().rev().filter_map(|past| past.with_uuid(*uuid));
                Ok(page(versions.find(|file| file.revision == *revision)?, *offset, *limit))
            }
            _ => return Some(state.answer(query)),
        };
        Some(plain.map(Seen::Plain))
    }
}

/// Returns whether a correct server could give this refusal to a query about the past. Each server
/// decides by itself how much history it keeps, so the model cannot predict these refusals.
///
/// `is_stale` says whether the query allows stale reads, and `states` are the states that it could
/// have seen.
fn is_excused(query: &Query, refusal: &Refusal, is_stale: bool, states: &[&State]) -> bool {
    match (query, refusal) {
        // `first` is where the server's history begins. The refusal is justified only if the query
        // asks for something earlier.
        (Query::Changes { after, .. }, Refusal::HistoryGone { first }) => first > after,
        (
            Query::StatAt { index, .. }
            | Query::AttributesAt { index, .. }
            | Query::LayoutAt { index, .. }
            | Query::ReadAt { index, .. },
            _,
        ) => match refusal {
            Refusal::HistoryGone { first } => first > index,
            // A stale read may reach a server that has not applied the queried entry yet.
            Refusal::NotYet { applied, .. } => is_stale && applied < index,
            _ => false,
        },
        // A server may refuse to read a revision that is no longer the file's current one.
        (
            Query::ReadRevision { uuid, revision, .. },
            Refusal::Gone { .. } | Refusal::RevisionChanged { .. } | Refusal::HistoryGone { .. },
        ) => states
            .iter()
            .any(|state| state.with_uuid(*uuid).is_none_or(|file| file.revision != *revision)),
        _ => false,
    }
}

impl State {
    /// Predicts the response to a query about this state.
    fn answer(&self, query: &Query) -> Verdict {
        match query {
            Query::InBucket { bucket, query } => self.check_bucket(bucket).and(self.answer(query)),
            Query::Granted { key, bucket, access: Access::Read, query }
                if key == AccessKey::ANONYMOUS =>
            {
                require(self.is_public(bucket, query), "NotGranted").and(self.answer(query))
            }
            Query::Granted { key, bucket, access, query } => {
                self.check_grant(key, bucket, *access).and(self.answer(query))
            }
            Query::Stat { file } => Ok(Seen::Plain(Answer::Stat(self.file(file)?.info()))),
            Query::Fetch { file, offset, limit } => {
                let file = self.file(file)?;
                let offset = *offset;
                let bytes = file.bytes(offset, *limit);
                Ok(Seen::Plain(Answer::Fetched { file: file.info(), offset, bytes }))
            }
            Query::Get { file, span, limit } => excerpt(self.file(file)?, *span, *limit),
            Query::Layout { uuid } => {
                Ok(Seen::Layout(self.with_uuid(*uuid).ok_or("Gone")?.layout.clone()))
            }
            Query::Browse(selection) => Ok(self.browse(selection)),
            Query::Multiparts { selection, after_id } => Ok(self.uploads(selection, *after_id)),
            Query::Parts { upload, after, limit } => {
                let open = self.upload(upload)?;
                let mut later = open.parts.range(after + 1..).map(|(_, part)| part.seen());
                let parts = later.by_ref().take(*limit as usize).collect();
                let upload = Box::new(open.seen(upload.id));
                Ok(Seen::Parts { upload, parts, more: later.next().is_some() })
            }
            Query::Bucket { name } => {
                self.check_bucket(name)?;
                Ok(Seen::Plain(Answer::Bucket(Box::new(self.bucket(name)))))
            }
            Query::Buckets { after } => {
                let names = self.buckets.keys().filter(|name| Some(*name) > after.as_ref());
                let buckets = names.map(|name| self.bucket(name)).collect();
                Ok(Seen::Plain(Answer::Buckets { buckets, more: false }))
            }
            Query::FolderSize { prefix, after } => {
                Ok(Seen::Plain(Answer::FolderSize(self.folder_size(prefix, after.as_deref()))))
            }
            Query::Usage => Ok(Seen::Capacity(self.capacity)),
            Query::AccessKeys { id } => {
                let keys = self.access_keys.values();
                let keys = keys.filter(|key| id.as_ref().is_none_or(|id| *id == key.id));
                Ok(Seen::Plain(Answer::AccessKeys(keys.cloned().collect())))
            }
            _ => Err("no such answer".to_owned()),
        }
    }

    /// Predicts one page of a listing of files and folders.
    fn browse(&self, selection: &Selection) -> Seen {
        // Each row of the listing is a name with the pair `(is_folder, file)`. For a folder, `file`
        // is the first file in it, whose modification time the listing shows.
        let mut rows: BTreeMap<&str, (bool, &File)> = BTreeMap::new();
        for file in self.below(&selection.prefix) {
            let folder = folder_of(selection, file.name.as_str());
            rows.entry(folder.unwrap_or(file.name.as_str())).or_insert((folder.is_some(), file));
        }
        rows.retain(|name, _| Some(*name) > selection.after.as_deref());

        let mut files = Vec::new();
        let mut folders = Vec::new();
        let mut last = None;
        for (name, (is_folder, file)) in rows.iter().take(selection.limit as usize) {
            if *is_folder {
                folders.push(((*name).to_owned(), file.attributes.modified));
            } else {
                files.push(file.details());
            }
            last = Some((*name).to_owned());
        }

        let has_more = rows.len() as u64 > selection.limit;
        let next = if has_more { last } else { None };
        Seen::Listing { files, folders, next }
    }

    /// Predicts one page of a listing of the open multipart uploads.
    fn uploads(&self, selection: &Selection, after_id: Option<Uuid>) -> Seen {
        let after = selection.after.as_deref();
        // A row is the name and the ID of an upload, or the name of a folder with `None`.
        let mut rows = Vec::new();
        for (id, open) in &self.uploads {
            let name = open.name.as_str();
            if name.starts_with(&selection.prefix) {
                match folder_of(selection, name) {
                    Some(folder) => rows.push((folder, None)),
                    None => rows.push((name, Some(*id))),
                }
            }
        }

        // Skip the rows up to the cursor. Uploads with the same name are ordered by ID.
        rows.retain(|(name, id)| {
            let has_later_id = after_id.is_some() && *id > after_id;
            Some(*name) > after || (Some(*name) == after && has_later_id)
        });
        rows.sort_unstable();
        rows.dedup();

        let mut uploads = Vec::new();
        let mut folders = Vec::new();
        for (name, id) in rows.iter().take(selection.limit as usize) {
            match id {
                Some(id) => uploads.push(self.uploads[id].seen(*id)),
                None => folders.push((*name).to_owned()),
            }
        }
        let more = selection.limit > 0 && rows.len() as u64 > selection.limit;
        Seen::Uploads { uploads, folders, more }
    }
}

/// Returns the folder under which a selection lists a name: the name up to and including the first
/// delimiter after the prefix. Returns `None` if there is no such delimiter.
fn folder_of<'a>(selection: &Selection, name: &'a str) -> Option<&'a str> {
    let (_, rest) = name[selection.prefix.len()..].split_once(selection.delimiter.as_deref()?)?;
    name.strip_suffix(rest)
}

/// Predicts the response to a `Get`: the range of the file that `span` selects, and at most `limit`
/// bytes of that range.
fn excerpt(file: &File, span: Span, limit: u64) -> Verdict {
    let size = file.size();
    let span = match span {
        Span::From(offset) => offset.min(size)..size,
        Span::Last(bytes) => size - bytes.min(size)..size,
        // A file that was not uploaded in parts counts as a single part. Parts are numbered from 1.
        Span::Part(1) if file.layout.is_empty() => 0..size,
        Span::Part(number) => {
            let index = number as usize - 1;
            let (length, _) = file.layout.get(index).ok_or("NoSuchPart")?;
            let start: u64 = file.layout[..index].iter().map(|(size, _)| size).sum();
            start..start + length
        }
        _ => return Err(format!("the simulation's reference model does not support {span:?}")),
    };
    let bytes = file.bytes(span.start, limit.min(span.end - span.start));
    Ok(Seen::Excerpt { file: Box::new(file.details()), span, bytes })
}

fn version(file: &File) -> VersionInfo {
    let File { uuid, revision, index, .. } = *file;
    VersionInfo { uuid, name: file.name.clone(), size: file.size(), revision, index }
}
