//! Operations on files: put, append, rename, delete, stat, list.

use std::fmt::Write;
use std::rc::Rc;

use awc::http::Method;
use awc::http::header::{IF_MATCH, IF_NONE_MATCH};
use jangada_actors::Consistency;
use jangada_files::FileName;
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use super::answer::Answer;
use super::body::ProgressFn;
use super::call::{Client, Request};
use super::content::Content;
use super::error::{Error, Refusal};
use super::{Appended, FileInfo, Renamed};
use crate::api::{Page, Stat, encode, etag, file_target};

/// A list of files, read page by page. See [`Client::list`].
pub struct FileList<'a> {
    client: &'a Client,
    prefix: String,
    consistency: Consistency,
    after: Option<String>,
    over: bool,
    /// The log indices of the first page and of the latest one.
    indices: Option<(u64, u64)>,
}

/// The condition under which a change is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Precondition {
    /// None.
    #[default]
    Always,
    /// No file has the name.
    Absent,
    /// The file has this revision. Not for a put: it creates a new file, whose revisions begin at 1
    /// again.
    Revision(u64),
    /// The file has this uuid and this revision.
    Version(Uuid, u64),
}

const PAGE: usize = 500;

impl Client {
    /// Stores a content under a name, and replaces the file that has that name. `progress` is
    /// called with the number of bytes sent.
    ///
    /// # Errors
    /// See [`Error`]: `name_exists` or `precondition_failed` if the precondition does not hold, and
    /// [`Error::InvalidRequest`] if it is a [`Precondition::Revision`].
    pub async fn put(
        &self,
        name: &str,
        content: &Content,
        precondition: Precondition,
        progress: impl Fn(u64) + 'static,
    ) -> Result<FileInfo, Error> {
        let target = match precondition {
            Precondition::Absent => {
                with_query(&target(name, "")?, &[("replace", Some("false".to_owned()))])
            }
            // It could hold by accident for a file that another put has created since.
            Precondition::Revision(_) => {
                let reason = "a put may depend on a file's version, not on its revision alone";
                return Err(Error::InvalidRequest(reason.to_owned()));
            }
            Precondition::Always | Precondition::Version(..) => target(name, "")?,
        };
        let request = self.changing(Method::PUT, target);
        let request = match precondition {
            Precondition::Absent => request,
            precondition => self.with_precondition(request, name, precondition).await?,
        };
        let progress: ProgressFn = Rc::new(progress);
        let answer = self.call(request.content(content, progress)).await?;
        let sent = answer.sent.to_string();
        let stored: FileInfo = answer.json()?;
        check_name(&answer, &stored.name, name)?;
        if stored.hash != Some(sent) {
            let what = content.what();
            let reason =
                format!("{name}: the stored content differs from what was read from {what}");
            return Err(Error::Damaged(reason));
        }
        Ok(stored)
    }

    /// Appends a content to a file.
    pub async fn append(
        &self,
        name: &str,
        content: &Content,
        precondition: Precondition,
        progress: impl Fn(u64) + 'static,
    ) -> Result<Appended, Error> {
        let request = self.changing(Method::POST, target(name, "/append")?);
        let request = self.with_precondition(request, name, precondition).await?;
        let progress: ProgressFn = Rc::new(progress);
        let answer = self.call(request.content(content, progress)).await?;
        let appended: Appended = answer.json()?;
        check_name(&answer, &appended.name, name)?;
        if appended.added != content.size() {
            let (added, size) = (appended.added, content.size());
            return Err(Error::Damaged(format!("{name}: {added} bytes were appended, not {size}")));
        }
        Ok(appended)
    }

    /// Renames a file. No other file may have the new name.
    pub async fn rename(
        &self,
        name: &str,
        to: &str,
        precondition: Precondition,
    ) -> Result<Renamed, Error> {
        self.send_rename(name, &json!({ "to": to }), precondition).await
    }

    /// Renames a file, and deletes the one that has the new name, if there is one. Nobody sees the
    /// name without a file.
    ///
    /// # Errors
    /// See [`Error`]. Refused if the other file changes again and again until the client's timeout.
    pub async fn rename_over(
        &self,
        name: &str,
        to: &str,
        precondition: Precondition,
    ) -> Result<Renamed, Error> {
        let (mut new_name, began) = (json!({ "to": to }), Instant::now());
        loop {
            let renamed = self.send_rename(name, &new_name, precondition).await;
            let conflicts = ["name_exists", "precondition_failed"];
            if !renamed.as_ref().is_err_and(|error| conflicts.contains(&error.code())) {
                return renamed;
            }
            let replaced = match self.stat(to, None, Consistency::Linearizable).await {
                Ok(file) => json!(file.version()),
                Err(error) if error.code() == "no_such_file" => Value::Null,
                Err(error) => return Err(error),
            };
            // If the file to be replaced is the same as before, the conflict is another one.
            if new_name["replace"] == replaced || began.elapsed() >= self.timeout {
                return renamed;
            }
            new_name["replace"] = replaced;
        }
    }

    /// Renames a folder: all files whose names begin with `folder/`, at once. There may be a folder
    /// `to` already, but no file may have one of the new names. Returns the log index.
    pub async fn rename_folder(&self, folder: &str, to: &str) -> Result<u64, Error> {
        let request = self.changing(Method::POST, target(folder, "/rename")?);
        self.change(request.json(&json!({ "to": to, "folder": true }))).await
    }

    async fn send_rename(
        &self,
        name: &str,
        new_name: &Value,
        precondition: Precondition,
    ) -> Result<Renamed, Error> {
        let request = self.changing(Method::POST, target(name, "/rename")?);
        let request = self.with_precondition(request, name, precondition).await?;
        let answer = self.call(request.json(new_name)).await?;
        let renamed: Renamed = answer.json()?;
        check_name(&answer, &renamed.from, name)?;
        Ok(renamed)
    }

    /// Deletes a file. Returns the log index of the deletion.
    pub async fn delete(&self, name: &str, precondition: Precondition) -> Result<u64, Error> {
        let request = self.changing(Method::DELETE, target(name, "")?);
        let request = self.with_precondition(request, name, precondition).await?;
        self.change(request).await
    }

    /// Makes a change that is answered with its log index alone.
    async fn change(&self, request: Request) -> Result<u64, Error> {
        let answer = self.call(request).await?;
        let index = answer.number("x-jangada-index");
        let index = index.ok_or_else(|| answer.invalid("there is no log index"));
        answer.without_content()?;
        index
    }

    /// Returns the metadata of a file, as of the log entry `at` if that is given.
    pub async fn stat(
        &self,
        name: &str,
        at: Option<u64>,
        consistency: Consistency,
    ) -> Result<FileInfo, Error> {
        Ok(self.stat_with_ttl(name, at, consistency).await?.file)
    }

    /// The same with its time to live.
    #[doc(hidden)]
    pub async fn stat_with_ttl(
        &self,
        name: &str,
        at: Option<u64>,
        consistency: Consistency,
    ) -> Result<Stat, Error> {
        let parameters = [("at", at.map(|at| at.to_string())), consistency_parameter(consistency)];
        let answer =
            self.call(Request::get(with_query(&target(name, "/stat")?, &parameters))).await?;
        let stat: Stat = answer.json()?;
        check_name(&answer, &stat.file.name, name)?;
        Ok(stat)
    }

    /// Lists the files whose names begin with `prefix`, by name.
    pub fn list(&self, prefix: &str, consistency: Consistency) -> FileList<'_> {
        FileList {
            client: self,
            prefix: prefix.to_owned(),
            consistency,
            after: lower_bound(prefix),
            over: false,
            indices: None,
        }
    }

    /// A request that changes a file, under the lock of this client if it has one.
    fn changing(&self, method: Method, target: String) -> Request {
        let Some(token) = self.fence else { return Request::keyed(method, target) };
        // A server from before locks would ignore the header, but refuses this parameter.
        let target = with_query(&target, &[("fenced", Some("true".to_owned()))]);
        Request::keyed(method, target).if_lock(token)
    }

    async fn with_precondition(
        &self,
        request: Request,
        name: &str,
        precondition: Precondition,
    ) -> Result<Request, Error> {
        let version = match precondition {
            Precondition::Always => return Ok(request),
            Precondition::Absent => return Ok(request.header(IF_NONE_MATCH, "*")),
            Precondition::Version(uuid, revision) => (uuid, revision),
            Precondition::Revision(revision) => {
                // An ETag needs the uuid, too: that of the file that has the name now.
                let file = self.stat(name, None, Consistency::Linearizable).await?;
                (file.uuid, revision)
            }
        };
        Ok(request.header(IF_MATCH, etag(version)))
    }
}

impl FileList<'_> {
    /// Returns the next files; none at the end.
    pub async fn next(&mut self) -> Result<Vec<FileInfo>, Error> {
        Ok(self.next_stats().await?.into_iter().map(|stat| stat.file).collect())
    }

    /// The same with their times to live.
    pub(super) async fn next_stats(&mut self) -> Result<Vec<Stat>, Error> {
        while !self.over {
            let limit = Some(PAGE.to_string());
            let after = self.after.clone();
            let target = with_query(
                "/v1/files",
                &[("after", after), ("limit", limit), consistency_parameter(self.consistency)],
            );
            let answer = self.client.call(Request::get(target)).await?;
            let page: Page = answer.json()?;
            check_page(&page, self.after.as_deref()).map_err(|reason| answer.invalid(reason))?;
            let Page { files, next, index } = page;
            self.indices = Some((self.indices.map_or(index, |(first, _)| first), index));
            let prefix = self.prefix.as_str();
            let beyond = |name: &str| name > prefix && !name.starts_with(prefix);
            self.over = next.is_none() || files.last().is_some_and(|it| beyond(&it.file.name));
            self.after = next;
            let here: Vec<_> =
                files.into_iter().filter(|it| it.file.name.starts_with(prefix)).collect();
            if !here.is_empty() {
                return Ok(here);
            }
        }
        Ok(Vec::new())
    }

    /// Returns all remaining files.
    pub async fn all(&mut self) -> Result<Vec<FileInfo>, Error> {
        let mut all = Vec::new();
        loop {
            let files = self.next().await?;
            if files.is_empty() {
                return Ok(all);
            }
            all.extend(files);
        }
    }

    /// The log indices of the first page and of the latest one, once there is one.
    pub(super) fn indices(&self) -> Option<(u64, u64)> {
        self.indices
    }
}

/// The target of a request for a file, or for an `action` on it.
pub(super) fn target(name: &str, action: &str) -> Result<String, Error> {
    Ok(file_target(valid_name(name)?, action))
}

/// Checks a name before it becomes a part of a path.
///
/// # Errors
/// If no file can have the name. A proxy would make another one of it: `b` of `a/../b`.
pub(super) fn valid_name(name: &str) -> Result<&str, Error> {
    match FileName::new(name) {
        Ok(_) => Ok(name),
        Err(reason) => {
            Err(Refusal::foreseen(400, "bad_name", format!("the file name is not valid: {reason}")))
        }
    }
}

/// Checks that an answer is about the file that was named.
pub(super) fn check_name(answer: &Answer, found: &str, wanted: &str) -> Result<(), Error> {
    if found == wanted {
        return Ok(());
    }
    let (found, wanted) = (found.escape_debug(), wanted.escape_debug());
    Err(answer.invalid(format!(
        "its answer is about `{found}`, not `{wanted}`; does a proxy rewrite paths?"
    )))
}

/// Checks a page of files after this name. Names are printed and become paths, and a list that does
/// not advance never ends.
fn check_page(page: &Page, after: Option<&str>) -> Result<(), String> {
    for Stat { file, .. } in &page.files {
        FileName::new(&file.name)
            .map_err(|reason| format!("a file's name is invalid: {reason}"))?;
    }
    match page.next.as_deref() {
        Some(next) if Some(next) <= after => Err("its list of files does not advance".to_owned()),
        _ => Ok(()),
    }
}

pub(super) fn consistency_parameter(consistency: Consistency) -> (&'static str, Option<String>) {
    let word = match consistency {
        Consistency::Linearizable => None,
        Consistency::Lease => Some("lease"),
        Consistency::Stale => Some("stale"),
    };
    ("consistency", word.map(str::to_owned))
}

/// Adds the parameters that have a value to a target.
pub(super) fn with_query(target: &str, parameters: &[(&str, Option<String>)]) -> String {
    let mut target = target.to_owned();
    for (name, value) in parameters {
        if let Some(value) = value {
            let mark = if target.contains('?') { '&' } else { '?' };
            let _ = write!(target, "{mark}{name}={}", encode(value));
        }
    }
    target
}

/// A string that sorts before all strings with this prefix, but not long before. `None` for an
/// empty prefix.
fn lower_bound(prefix: &str) -> Option<String> {
    let (last_start, last) = prefix.char_indices().next_back()?;
    let lower = match u32::from(last) {
        0xe000 => Some('\u{d7ff}'),
        code => code.checked_sub(1).and_then(char::from_u32),
    };
    let front = &prefix[..last_start];
    Some(match lower {
        Some(lower) => format!("{front}{lower}\u{10ffff}"),
        None => front.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::api::without_verbatim;
    use crate::{Options, run};

    #[test]
    fn targets_need_no_encoded_slash() {
        assert_eq!(target("é%/a b", "").unwrap(), "/v1/files/%C3%A9%25/a%20b");
        assert_eq!(target("a/stat", "/stat").unwrap(), "/v1/files/a/stat/stat");
        assert_eq!(target("a/../b", "").unwrap_err().code(), "bad_name");
        let some = |text: &str| Some(text.to_owned());
        let parts = [("a", some("1&2")), ("b", None), ("c", some("x"))];
        let whole = with_query(&target("a/b/stat", "").unwrap(), &parts);
        assert_eq!(whole, "/v1/files/a/b/stat?verbatim=true&a=1%262&c=x");
        assert_eq!(without_verbatim(&whole).unwrap(), "/v1/files/a/b%2Fstat?a=1%262&c=x");
        assert_eq!(with_query("/", &[("b", None)]), "/");
    }

    #[test]
    fn a_put_cannot_depend_on_a_revision_alone() {
        let endpoints = vec!["http://127.0.0.1:1".parse().unwrap()];
        let timeout = Duration::from_secs(1);
        let options = Options { endpoints, authority: None, token: None, timeout };
        let put = run(async {
            let client = Client::new(options).unwrap();
            client.put("a", &Content::from_bytes("x"), Precondition::Revision(1), |_| {}).await
        });
        assert!(matches!(put, Err(Error::InvalidRequest(_))), "{put:?}");
    }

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
