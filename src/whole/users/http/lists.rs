//! Lets a simulated HTTP user list files, folders and locks, and checks the listings. Each page
//! must continue where the previous page ended, and must match a single state of the store.
//!
//! A `View` says which state a read asks for: its consistency, and a past log index (`at`) if any.
//! `account_for_read` passes each state that the view allows to a closure, along with the response
//! or its error code. The closure must accept at least one of those states.

use std::collections::BTreeMap;

use jangada_client::FileDetails;
use jangada_client::internal::api::Page;
use jangada_engine::Consistency;
use jangada_files::MAX_PAGE;
use serde_json::json;

use super::User;
use super::curl::Curl;
use super::outcome::{self, Outcome};
use super::reads::{View, details_of};
use crate::history::State;
use crate::users::{locks, names};
use crate::violation::Check;

/// The parameters of a request for one page.
struct Listing<'a> {
    prefix: &'a str,
    delimiter: Option<&'a str>,
    /// The last name of the previous page, or `None` for the first page.
    after: Option<String>,
    limit: usize,
}

impl Listing<'_> {
    /// Returns the page that the server must send if the store is in `state`.
    fn page_in(&self, state: &State) -> Page {
        // A name that has the delimiter after the prefix is listed as a folder, which maps to
        // `None` here. For example, with the prefix `a/` and the delimiter `/`, `a/b/c` becomes
        // `a/b/`.
        let mut entries = BTreeMap::new();
        for (name, file) in state.files_in(self.prefix) {
            let after_prefix = &name[self.prefix.len()..];
            match self.delimiter.and_then(|delimiter| after_prefix.split_once(delimiter)) {
                Some((_, inside)) => entries.insert(&name[..name.len() - inside.len()], None),
                None => entries.insert(name, Some(file)),
            };
        }

        // Skip the earlier pages. If more than one page remains, `next` is this page's last name.
        entries.retain(|name, _| Some(*name) > self.after.as_deref());
        let has_more = entries.len() > self.limit;
        let last = if has_more { entries.keys().nth(self.limit - 1) } else { None };
        let next = last.map(ToString::to_string);

        let mut page = Page { files: Vec::new(), folders: Vec::new(), next, index: state.index };
        for (name, file) in entries.into_iter().take(self.limit) {
            match file {
                Some(file) => page.files.push(details_of(name, file)),
                None => page.folders.push(name.to_owned()),
            }
        }
        page
    }
}

impl User<'_> {
    /// Lists with raw requests, in pages so short that the store changes between them.
    pub(super) async fn list_in_pages(&mut self) -> Check {
        let prefix = self.random_prefix();
        let view = View { at: None, ..self.random_view() };
        let delimiter = *self.rng.pick(&[None, None, Some("/"), Some("/"), Some("ir"), Some("ç")]);
        let limit = self.rng.range(1..6) as usize;
        let mut listing = Listing { prefix: &prefix, delimiter, after: None, limit };

        for _ in 0..5 {
            let curl = view.add_to(Curl::new("GET", "/v1/files")).parameter("prefix", &prefix);
            let curl = curl.optional("delimiter", delimiter).parameter("limit", limit);
            let curl = curl.optional("after", listing.after.as_ref());
            let call = self.begin(&curl);
            let outcome = self.send_for_json(&curl).await?;

            // The page must match the state at the log index that it reports.
            self.account_for_read(call, view, &outcome, |state, answer| {
                let Some(index) = answer.ok().and_then(|it| it["index"].as_u64()) else {
                    return false;
                };
                self.is_state_at(state, Some(index))
                    && answer == Ok(&json!(Page { index, ..listing.page_in(state) }))
            })?;

            listing.after = outcome.ok().and_then(|page| Some(page["next"].as_str()?.to_owned()));
            if listing.after.is_none() || !self.has_time() {
                break;
            }
        }
        Ok(())
    }

    /// Lists the locks, which must be exactly those held in one state, ordered by token.
    pub(super) async fn list_locks(&mut self) -> Check {
        let curl = Curl::new("GET", "/v1/locks");
        let call = self.begin(&curl);
        let outcome = self.send_for_json(&curl).await?;
        self.account_for_read(call, View::default(), &outcome, |state, answer| {
            let mut held: Vec<_> = state
                .files_in("")
                .filter_map(|(name, file)| Some((file.lock?.token, name)))
                .collect();
            // Renaming the file of a lock ends the lock, although the file keeps its token. Drop
            // the locks that had already ended in this state.
            held.retain(|(token, _)| {
                locks::end_of(self.cluster, *token).is_none_or(|end| end.index > state.index)
            });
            held.sort_unstable();

            let Some(listed) = answer.ok().and_then(|page| page["locks"].as_array()) else {
                return false;
            };
            let found = listed.iter().map(|it| json!([it["token"], it["name"]]));
            let expected = held.iter().map(|(token, name)| json!([token.to_string(), name]));
            found.eq(expected)
        })
    }

    /// Lists a random prefix with the production client.
    pub(super) async fn list_with_client(&mut self) -> Check {
        let prefix = self.random_prefix();
        let is_one_level = self.rng.chance(0.5);
        let consistency = self.random_view().consistency;
        self.list(&prefix, is_one_level, consistency).await.map(drop)
    }

    /// Lists `prefix` with the production client, checks each page, and returns the files of all
    /// pages. With `is_one_level`, subfolders are listed as folders instead of recursively.
    pub(super) async fn list(
        &self,
        prefix: &str,
        is_one_level: bool,
        consistency: Consistency,
    ) -> Check<Outcome<Vec<FileDetails>>> {
        let (mut pages, delimiter) = if is_one_level {
            (self.client.list_level(prefix, consistency), Some("/"))
        } else {
            (self.client.list(prefix, consistency), None)
        };
        let view = View { consistency, at: None };
        let mut all_files = Vec::new();
        let mut listing = Listing { prefix, delimiter, after: None, limit: MAX_PAGE };

        loop {
            // Check each page as a separate call, because the pages may come from different states.
            let call = self.begin(format_args!("list `{prefix:.40}` by {delimiter:?} in {view:?}"));
            let outcome = outcome::of_call(pages.next_page().await)?;
            // The end of the listing counts as an empty page.
            let outcome = outcome.map(|page| match page {
                Some(page) => (page.files, page.folders),
                None => (Vec::new(), Vec::new()),
            });
            self.account_for_read(call, view, &outcome, |state, answer| {
                let Page { files, folders, .. } = listing.page_in(state);
                answer == Ok(&(files, folders))
            })?;

            // A page that is not full is the last. The next page begins after the greatest name in
            // this one, whether of a file or a folder.
            let Ok((files, folders)) = &outcome else { return Ok(outcome.map(|_| all_files)) };
            all_files.extend_from_slice(files);
            if files.len() + folders.len() < MAX_PAGE {
                return Ok(Ok(all_files));
            }
            listing.after = files.last().map(|it| &it.file.name).max(folders.last()).cloned();
        }
    }

    /// Draws a prefix, which may end anywhere in a name.
    pub(super) fn random_prefix(&mut self) -> String {
        let length = *self.rng.pick(&[0, 3, 6, 7, 7, 8, 10, 11, 40]);
        names::name(self.rng).chars().take(length).collect()
    }
}
