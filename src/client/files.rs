//! The calls that act on existing files: append, copy, rename, delete, and reading or setting
//! metadata. The helpers that build their requests, with preconditions and fencing tokens, are here
//! too.
//!
//! A request that an older server may not know goes through `call_recent_route` instead of `call`.
//! That method reports the refusal of such a server as `needs_upgrade`.

use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};

use http::Method;
use http::header::IF_NONE_MATCH;
use jangada_engine::Consistency;
use jangada_files::{Attributes, FileName, FolderSize};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::call::Client;
use super::content::Content;
use super::error::{Error, Refusal};
use super::{Appended, Deleted, FileDetails, FileInfo, Renamed};
use crate::api::attributes::to_parameters;
use crate::api::{ATTRIBUTES, COPY, DELETE, Names, encode, encode_path, file_target};
use crate::call::answer::Answer;
use crate::call::request::{Request, consistency_parameter, with_query};
use crate::transport::body::Meter;

/// The condition under which a change is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Precondition {
    /// The change is made in any case.
    #[default]
    Always,
    /// No file has the name.
    Absent,
    /// The file has this revision. This is not valid for a put, which creates a new file whose
    /// revisions start at 1 again.
    Revision(u64),
    /// The file has this uuid and this revision.
    Version(Uuid, u64),
}

impl Client {
    /// Appends a content to a file. `progress` is called with the number of bytes sent.
    pub async fn append(
        &self,
        name: &str,
        content: &Content,
        precondition: Precondition,
        progress: impl Fn(u64) + 'static,
    ) -> Result<Appended, Error> {
        let request = self.action_request(name, "/append").await?;
        let request = self.with_precondition(request, name, precondition).await?;

        // `pinned` hashes a local file first, so that the upload fails if the file changes.
        // `Content::explain` turns that failure into `Error::Conflict`. The meter counts the bytes
        // sent, for `progress`.
        let meter = Meter::default();
        let request = request.content(&content.pinned().await?, &meter);
        let answer = meter.report(progress, self.call(request)).await.map_err(Content::explain)?;

        // Verify that the server has appended all of the bytes, and to this file.
        let appended: Appended = answer.json()?;
        check_name(&answer, &appended.name, name)?;
        if appended.added != content.size() {
            let added = appended.added;
            let size = content.size();
            return Err(Error::Damaged(format!("{name}: {added} bytes were appended, not {size}")));
        }
        Ok(appended)
    }

    /// Copies the file `from` to `to`, without transferring its content. The copy gets `attributes`
    /// if given, and otherwise the source's attributes with a new time. The precondition applies to
    /// `to`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`put`](Self::put). It needs feature level 3.
    pub async fn copy(
        &self,
        from: &str,
        to: &str,
        attributes: Option<&Attributes>,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        self.copy_version(from, None, to, attributes, precondition).await
    }

    /// Does what [`copy`](Self::copy) does, but if `version` is given, fails unless the source
    /// has that version. An older server refuses such a request with `needs_upgrade`.
    pub(super) async fn copy_version(
        &self,
        from: &str,
        version: Option<String>,
        to: &str,
        attributes: Option<&Attributes>,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        let parameters = [
            ("from", Some(valid_name(from)?.to_owned())),
            ("from_version", version),
            // `given` keeps the server from copying the source's attributes, even if the caller's
            // attributes are empty.
            ("attributes", attributes.map(|_| "given".to_owned())),
        ];
        let target = with_query(&format!("{COPY}{}", encode_path(valid_name(to)?)), &parameters);
        let target = with_attributes(&target, attributes.unwrap_or(&Attributes::default()))?;
        let request = self.create_request(Method::POST, &target, precondition)?;

        // While the request is pending, find out the size of the source. The request extends its
        // timeout according to `reused_bytes`.
        let reused_bytes = request.reused_bytes.clone();
        tokio::select! {
            biased;
            copied = self.write(request, to) => copied,
            never = Box::pin(self.look_up_size_later(from, &reused_bytes)) => match never {},
        }
    }

    /// If a copy takes long, looks up the size of its source and stores it in `size`. The server
    /// verifies the whole source first, so the size determines how long to wait. Never returns.
    async fn look_up_size_later(&self, name: &str, size: &AtomicU64) -> Infallible {
        // Most copies finish during this pause, which saves the lookup. The pause is a quarter of
        // the time after which the copy's attempt would time out.
        sleep(self.silence() / 4).await;
        if let Ok(file) = self.stat(name, None, Consistency::Linearizable).await {
            size.store(file.size, Ordering::Relaxed);
        }
        pending().await
    }

    /// Replaces all attributes of a file. If they include no time, the leader's current time is
    /// used.
    ///
    /// # Errors
    /// See [`Error`]. It needs feature level 3.
    pub async fn set_attributes(
        &self,
        name: &str,
        attributes: &Attributes,
        precondition: Precondition,
    ) -> Result<FileInfo, Error> {
        let target = format!("{ATTRIBUTES}{}", encode_path(valid_name(name)?));
        let request = self.change_request(Method::PUT, with_attributes(&target, attributes)?);
        self.write(self.with_precondition(request, name, precondition).await?, name).await
    }

    /// Sends a change to the file `name`, and returns the file's new metadata from the response.
    async fn write(&self, request: Request, name: &str) -> Result<FileInfo, Error> {
        let answer = self.call_recent_route(request).await?;
        let written: FileInfo = answer.json()?;
        check_name(&answer, &written.name, name)?;
        Ok(written)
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

    /// Renames a file, and atomically replaces any file that has the new name.
    ///
    /// # Errors
    /// See [`Error`]. Refused if the file `to` keeps changing until the client's timeout.
    pub async fn rename_over(
        &self,
        name: &str,
        to: &str,
        precondition: Precondition,
    ) -> Result<Renamed, Error> {
        // The server replaces a file only if the request names that file's version. So after a
        // conflict, look up the current version of `to`, and try again.
        let mut body = json!({ "to": to });
        let began = Instant::now();
        loop {
            let renamed = self.send_rename(name, &body, precondition).await;
            let conflicts = ["name_exists", "precondition_failed"];
            if !renamed.as_ref().is_err_and(|error| conflicts.contains(&error.code())) {
                return renamed;
            }

            let version_to_replace = match self.stat(to, None, Consistency::Linearizable).await {
                Ok(file) => json!(file.version()),
                Err(error) if error.code() == "no_such_file" => Value::Null,
                Err(error) => return Err(error),
            };
            // If that version was already in the request, the conflict has another cause.
            if body["replace"] == version_to_replace || began.elapsed() >= self.timeout {
                return renamed;
            }
            body["replace"] = version_to_replace;
        }
    }

    /// Atomically renames all files whose names begin with `folder/`. The folder `to` may exist
    /// already, but no file may have one of the new names. Returns the log index of the change.
    pub async fn rename_folder(&self, folder: &str, to: &str) -> Result<u64, Error> {
        let request = self.change_request(Method::POST, target(folder, "/rename")?);
        self.change(request.json(&json!({ "to": to, "folder": true }))).await
    }

    async fn send_rename(
        &self,
        name: &str,
        body: &Value,
        precondition: Precondition,
    ) -> Result<Renamed, Error> {
        let request = self.action_request(name, "/rename").await?;
        let request = self.with_precondition(request, name, precondition).await?;
        let answer = self.call(request.json(body)).await?;
        let renamed: Renamed = answer.json()?;
        check_name(&answer, &renamed.from, name)?;
        Ok(renamed)
    }

    /// Deletes a file. Returns the log index of the deletion.
    pub async fn delete(&self, name: &str, precondition: Precondition) -> Result<u64, Error> {
        let request = self.change_request(Method::DELETE, target(name, "")?);
        let request = self.with_precondition(request, name, precondition).await?;
        self.change(request).await
    }

    /// Atomically deletes up to 1,000 files. This works even if the disks are full.
    ///
    /// # Errors
    /// See [`Error`]. It needs feature level 3. A missing file is not an error.
    pub async fn delete_each(&self, names: &[String]) -> Result<Deleted, Error> {
        self.send_deletions(Names { names: names.to_vec(), s3_etags: None, versions: None }).await
    }

    /// Deletes up to 1,000 files from a listing in one step. A file that has changed since it was
    /// listed is kept.
    ///
    /// How a change is detected depends on the S3 ETags of the files:
    ///
    /// - Normally, a file's S3 ETag derives from its version, so the server compares the ETags. It
    ///   decides about each file separately.
    /// - A file can also have an explicit S3 ETag, which stays the same when the file is uploaded
    ///   again. If any of the files has one, the server compares only their versions. In that case
    ///   there may be at most [`MAX_BATCH`](jangada_files::MAX_BATCH) files, and none is deleted if
    ///   one has changed.
    ///
    /// # Errors
    /// Fails for the same reasons as [`delete_each`](Self::delete_each). Servers up to release
    /// 0.1.0 (2026-12-26) refuse the request. Fails with `precondition_failed` if no file is
    /// deleted because one has changed.
    pub async fn delete_unchanged(&self, files: &[&FileDetails]) -> Result<Deleted, Error> {
        // The request has parallel lists, each with one string per file.
        let list_of =
            |field: fn(&FileInfo) -> String| files.iter().map(|it| field(&it.file)).collect();
        let mut versions = Some(list_of(FileInfo::version));
        let mut s3_etags = None;
        if files.iter().all(|it| it.attributes.etag.is_none()) {
            s3_etags = Some(list_of(|it| format!("{}-{}", it.uuid.simple(), it.revision)));
        }
        if is_on(Bug::DeletesByS3Etag) {
            let etags = files.iter().map(|FileDetails { file, attributes, .. }| {
                let derived = format!("{}-{}", file.uuid.simple(), file.revision);
                attributes.etag.clone().unwrap_or(derived)
            });
            s3_etags = Some(etags.collect());
            versions = None;
        }
        self.send_deletions(Names { names: list_of(|it| it.name.clone()), s3_etags, versions })
            .await
    }

    async fn send_deletions(&self, files: Names) -> Result<Deleted, Error> {
        let request = self.change_request(Method::POST, DELETE.to_owned());
        let answer = self.call_recent_route(request.json(&files)).await?;
        let done: Deleted = answer.json()?;
        if done.deleted.len() != files.names.len() {
            return Err(answer.invalid("the response does not have a result for each name"));
        }
        Ok(done)
    }

    /// Sends a change whose response has no body, and returns the change's log index.
    async fn change(&self, request: Request) -> Result<u64, Error> {
        let answer = self.call(request).await?;
        let index = answer.number("x-jangada-index");
        let index = index.ok_or_else(|| answer.invalid("the response has no log index"));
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
        Ok(self.details(name, at, consistency).await?.file)
    }

    /// Returns the metadata of a file like [`stat`](Self::stat), with its attributes and its time
    /// to live.
    pub async fn details(
        &self,
        name: &str,
        at: Option<u64>,
        consistency: Consistency,
    ) -> Result<FileDetails, Error> {
        self.describe(name, at, consistency, false).await
    }

    /// Returns the metadata of a file like [`details`](Self::details), with the author of its last
    /// change if that is known.
    pub async fn details_with_author(
        &self,
        name: &str,
        at: Option<u64>,
        consistency: Consistency,
    ) -> Result<FileDetails, Error> {
        match self.describe(name, at, consistency, true).await {
            // The server is too old to know the parameter `author`.
            Err(error) if error.code() == "bad_parameter" => {
                self.details(name, at, consistency).await
            }
            details => details,
        }
    }

    async fn describe(
        &self,
        name: &str,
        at: Option<u64>,
        consistency: Consistency,
        with_author: bool,
    ) -> Result<FileDetails, Error> {
        let author = ("author", with_author.then(|| "true".to_owned()));
        let parameters =
            [("at", at.map(|at| at.to_string())), consistency_parameter(consistency), author];
        let answer =
            self.call(Request::get(with_query(&target(name, "/stat")?, &parameters))).await?;
        let stat: FileDetails = answer.json()?;
        check_name(&answer, &stat.file.name, name)?;
        Ok(stat)
    }

    /// Returns the total size of all files whose names begin with `prefix`.
    ///
    /// If `after` is given, the result also has one page of subfolders with their sizes. Pass an
    /// empty string for the first page, and the previous result's `next` for each further page.
    pub async fn folder_size(
        &self,
        prefix: &str,
        after: Option<&str>,
        consistency: Consistency,
    ) -> Result<FolderSize, Error> {
        let parameters = [
            ("prefix", Some(prefix.to_owned())),
            ("after", after.map(str::to_owned)),
            consistency_parameter(consistency),
        ];
        self.call_recent_route(Request::get(with_query("/v1/size", &parameters))).await?.json()
    }

    /// Builds a request that changes a file, with this client's fencing token if it has one.
    pub(super) fn change_request(&self, method: Method, target: String) -> Request {
        let Some(token) = self.fence else { return Request::keyed(method, target) };
        // The token travels in a header. A server that predates locks would ignore that header, and
        // apply the change without fencing. Add a parameter too, because such a server rejects
        // unknown parameters.
        let target = with_query(&target, &[("fenced", Some("true".to_owned()))]);
        Request::keyed(method, target).if_lock(token)
    }

    /// Builds the request for an action on a file. `action` is a path suffix, such as `/append`.
    async fn action_request(&self, name: &str, action: &str) -> Result<Request, Error> {
        if name.ends_with('/') {
            // For the name `a/`, the path ends in `a//append`. A proxy that merges slashes would
            // direct the action at the file `a` instead. So read the metadata first, which fails
            // unless the name reaches the server unchanged.
            self.stat(name, None, Consistency::Linearizable).await?;
        }
        Ok(self.change_request(Method::POST, target(name, action)?))
    }

    /// Adds the header that makes a request for the file `name` conditional.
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
                // An ETag consists of a UUID and a revision, so look up the file's current UUID.
                let file = self.stat(name, None, Consistency::Linearizable).await?;
                (file.uuid, revision)
            }
        };
        Ok(request.if_match(version))
    }
}

/// Returns the URL path and query for the file `name`. `action` is a suffix such as `/stat`, or is
/// empty for the file itself.
pub(super) fn target(name: &str, action: &str) -> Result<String, Error> {
    Ok(file_target(valid_name(name)?, action))
}

/// Checks a name before it becomes a part of a path.
///
/// # Errors
/// If the name is invalid. Sending it would be unsafe, because a proxy may normalize it to another
/// name, such as `a/../b` to `b`.
pub(super) fn valid_name(name: &str) -> Result<&str, Error> {
    match FileName::extended(name) {
        Ok(_) => Ok(name),
        Err(reason) => Err(Refusal::predicted(
            400,
            "bad_name",
            format!("the file name is not valid: {reason}"),
        )),
    }
}

/// Checks that the file name `found` in a response is the name `wanted` that was requested.
pub(super) fn check_name(answer: &Answer, found: &str, wanted: &str) -> Result<(), Error> {
    if found == wanted {
        return Ok(());
    }
    let found = found.escape_debug();
    let wanted = wanted.escape_debug();
    Err(answer.invalid(format!(
        "its response is about `{found}`, not `{wanted}`; does a proxy rewrite paths?"
    )))
}

/// Adds the parameters for these attributes to a target.
///
/// # Errors
/// If the attributes are invalid.
pub(super) fn with_attributes(target: &str, attributes: &Attributes) -> Result<String, Error> {
    attributes.check().map_err(|refusal| Error::InvalidRequest(refusal.to_string()))?;

    let mut target = target.to_owned();
    for (name, value) in to_parameters(attributes) {
        target = with_query(&target, &[(&encode(&name), Some(value))]);
    }
    Ok(target)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
}
