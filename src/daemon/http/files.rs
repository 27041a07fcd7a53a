//! The API for files: put, get, append, delete, rename, stat, list.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use actix_web::body::BodySize;
use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{
    ACCEPT_RANGES, ByteRangeSpec, CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderMap, HeaderName,
    HeaderValue, LOCATION, RANGE, Range,
};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use jangada_actors::{Client, ClientResponse, Consistency};
use jangada_client::api::file_location;
use jangada_client::api::{Appended, File, Page, Renamed, Stat};
use jangada_client::api::{Version, etag};
use jangada_files::{Answer, CHUNK_BYTES, Command, FileName, LockInfo, LockToken, MAX_PAGE, Query};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::auth::AuthContext;
use super::body::{Body, Upload};
use super::connection::RequestTracker;
use super::content::{ContentSource, DOWNLOAD_MEMORY, HeadBody, PagedBody};
use super::fence;
use super::idempotency::RequestId;
use super::locks::query_with_locks;
use super::parameters::{self, By, Change, Get, List, Put};
use super::preconditions::{Preconditions, if_range_matches, parse_version};
use super::prefer::{wants_hash, with_wait};
use super::problem::{Code, Problem};
use super::tokens::Token;
use super::worker::Worker;

/// The new name of a file.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct NewName {
    /// The new name. No file may have it, except the one to be replaced.
    #[cfg_attr(test, schema(min_length = 1, max_length = 1024))]
    pub(super) to: String,
    /// The version of the file to be replaced, as its ETag names it. Not with `folder`.
    #[cfg_attr(test, schema(pattern = r"^[0-9a-fA-F-]{32,36}\.[0-9]+$"))]
    pub(super) replace: Option<String>,
    /// Rename all files whose names begin with the name in the path and a `/`.
    #[serde(default)]
    pub(super) folder: bool,
}

/// A change with a content: a new file, or an append.
struct ContentChange {
    file: String,
    headers: ChangeHeaders,
    /// The name of the new file, and whether it may replace another; `None` for an append.
    create: Option<(String, bool)>,
}

struct ChangeHeaders {
    conditions: Preconditions,
    sender: Sender,
}

/// Who makes a change.
#[derive(Clone, Copy)]
pub(super) struct Sender {
    /// From the idempotency key, if there is one.
    pub(super) request_id: Option<RequestId>,
    /// The lock that it must hold.
    fence: Option<LockToken>,
}

/// The number of files in a page, if the request has no `limit`.
const DEFAULT_PAGE_SIZE: u64 = 100;
/// The revision of a file, as in its ETag.
const REVISION: &str = "x-jangada-revision";
/// The log index up to which a response is current.
const INDEX: &str = "x-jangada-index";
/// The blake3 hash of a content.
const HASH: &str = "x-jangada-hash";
/// The same of the bytes in a response.
const BODY_HASH: &str = "x-jangada-body-hash";

impl ChangeHeaders {
    fn from_request(
        request: &HttpRequest,
        auth: &AuthContext,
        fenced: bool,
    ) -> Result<Self, Problem> {
        let sender = Sender::of(request, auth, fence::of_change(request, fenced)?)?;
        Ok(Self { conditions: Preconditions::from_headers(request.headers())?, sender })
    }
}

impl Sender {
    pub(super) fn of(
        request: &HttpRequest,
        auth: &AuthContext,
        fence: Option<LockToken>,
    ) -> Result<Self, Problem> {
        let request_id = RequestId::from_headers(request.headers(), auth.owner())?;
        Ok(Self { request_id: request_id.map(|it| it.fenced_by(fence)), fence })
    }

    /// Wraps a command so that it is applied only if the lock is held at that time.
    pub(super) fn guard(self, command: Command) -> Command {
        match self.fence {
            Some(token) => command.if_lock(token),
            None => command,
        }
    }
}

impl NewName {
    /// Returns the name, and the version of the file to be replaced.
    fn parse(&self) -> Result<(FileName, Option<Version>), Problem> {
        if self.folder && self.replace.is_some() {
            return Err(Problem::new(Code::BadBody, "a folder cannot replace a file"));
        }
        let name = FileName::new(&self.to).map_err(|reason| {
            let detail = format!("`{}` is not a valid file name: {reason}", self.to.escape_debug());
            Problem::new(Code::BadName, detail)
        })?;
        let replaced = self.replace.as_ref().map(|text| {
            let detail = "`replace` must be a version as an ETag names it: UUID.REVISION";
            parse_version(text).ok_or_else(|| Problem::new(Code::BadBody, detail))
        });
        Ok((name, replaced.transpose()?))
    }
}

impl ContentChange {
    /// The command. It refers to the upload, or its content is sent with it if there is none.
    fn command(self, uuid: Uuid, size: u64, upload: Option<Uuid>) -> Command {
        let file = self.file.clone();
        let command = match (self.create, upload) {
            (Some((name, replace)), upload) => {
                Command::Create { uuid, name, size, upload, replace }
            }
            (None, Some(upload)) => Command::AppendStaged { file, upload, size },
            (None, None) => Command::Append { file },
        };
        self.headers.sender.guard(self.headers.conditions.guard(&self.file, command))
    }

    /// The client to make this change with: under the request's idempotency key, if it has one.
    /// `content` is the hash of the content, which only a key needs.
    fn client(&self, client: Client, content: Option<blake3::Hash>) -> Client {
        let Some((request_id, content)) = self.headers.sender.request_id.zip(content) else {
            return client;
        };
        let (create, conditions) = (self.create.as_ref(), &self.headers.conditions);
        client.with_key(request_id.key_for_content(&self.file, create, conditions, content))
    }
}

impl Worker {
    pub(super) async fn put(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Put { replace, fenced, redirect, .. } = parameters::from_request(request)?;
        let headers = ChangeHeaders::from_request(request, auth, fenced)?;
        let (file, create) = (file_reference(name, By::Name), Some((name.to_string(), replace)));
        let change = ContentChange { file, headers, create };
        self.check_redirect(request, redirect)?;
        let done = self.store_body(request, payload, auth.token.as_deref(), change).await?;
        let index = done.index.0;
        let Answer::Created { file, replaced } = done.answer else { return Err(unexpected()) };
        let status = if replaced.is_some() { StatusCode::OK } else { StatusCode::CREATED };
        let mut response = HttpResponse::build(status);
        if replaced.is_none() {
            response.insert_header((LOCATION, file_location(file.name.as_str())));
        }
        insert_version_headers(&mut response, (file.uuid, file.revision), index);
        Ok(json(response, &File { replaced, ..file.into() }))
    }

    pub(super) async fn append(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Change { by, fenced, redirect, .. } = parameters::from_request(request)?;
        let headers = ChangeHeaders::from_request(request, auth, fenced)?;
        let change = ContentChange { file: file_reference(name, by), headers, create: None };
        self.check_redirect(request, redirect)?;
        let done = self.store_body(request, payload, auth.token.as_deref(), change).await?;
        let index = done.index.0;
        let Answer::Appended { uuid, name, size, revision, added } = done.answer else {
            return Err(unexpected());
        };
        let mut response = HttpResponse::Ok();
        insert_version_headers(&mut response, (uuid, revision), index);
        let name = name.to_string();
        Ok(json(response, &Appended { uuid, name, size, revision, added, index }))
    }

    /// Uploads a body and applies the change. A body of at most one chunk travels with the command.
    async fn store_body(
        &self,
        request: &HttpRequest,
        payload: Payload,
        token: Option<&Token>,
        change: ContentChange,
    ) -> Result<ClientResponse, Problem> {
        let limits = &self.shared.config.limits;
        let mut body = Body::content(request, payload, limits)?;
        let memory = self.shared.reserve_for_request(token, body.memory()).await?;
        let first = body.chunk(CHUNK_BYTES).await?;
        // Not before, because a client may take long to send it, and others need writers, too.
        let client = with_wait(self.writer()?, request);
        self.shared.metrics.received.inc_by(first.len() as u64);
        if first.len() < CHUNK_BYTES || body.is_complete() {
            let hash = change.headers.sender.request_id.map(|_| blake3::hash(&first));
            let client = change.client(client, hash);
            let command = change.command(client.new_uuid(), first.len() as u64, None);
            return Ok(client.change(command, &first).await?);
        }
        let shared = Arc::clone(&self.shared);
        // In its own task, so that it continues if the client disconnects: it must discard the
        // staged data then.
        let task = actix_web::rt::spawn(async move {
            let _memory = memory;
            let keyed = change.headers.sender.request_id.is_some();
            let onto = match &change.create {
                Some(_) => None,
                None => client.append_target(&change.file, keyed).await?,
            };
            let size = body.length();
            let hasher =
                change.headers.sender.request_id.map(|_| Rc::<RefCell<blake3::Hasher>>::default());
            let source = Upload { first: Some(first), body, hasher: hasher.clone() };
            let (upload, size) = client.stage(size, onto, source, |_| {}).await?;
            shared.metrics.received.inc_by(size - CHUNK_BYTES as u64);
            let client = change.client(client, hasher.as_ref().map(|it| it.borrow().finalize()));
            let command = change.command(client.new_uuid(), size, Some(upload));
            Ok(client.use_upload(upload, command).await?)
        });
        task.await.unwrap_or_else(|_| Err(unexpected()))
    }

    pub(super) async fn delete(
        &self,
        request: &HttpRequest,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Change { by, fenced, redirect, .. } = parameters::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let ChangeHeaders { conditions, sender } =
            ChangeHeaders::from_request(request, auth, fenced)?;
        let file = file_reference(name, by);
        let command = conditions.guard(&file, Command::Delete { file: file.clone() });
        let done = self.change(request, sender, command).await?;
        Ok(HttpResponse::NoContent().insert_header((INDEX, done.index.0)).finish())
    }

    pub(super) async fn rename(
        &self,
        request: &HttpRequest,
        payload: Payload,
        auth: &AuthContext,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Change { by, fenced, redirect, .. } = parameters::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let ChangeHeaders { conditions, sender } =
            ChangeHeaders::from_request(request, auth, fenced)?;
        let new_name: NewName = parameters::json(&self.small_body(request, payload).await?)?;
        let (to, replaced) = new_name.parse()?;
        let file = file_reference(name, by);
        if new_name.folder {
            let rename = Command::RenameFolder { folder: name.to_string(), name: to.to_string() };
            let done = self.change(request, sender, conditions.guard(&file, rename)).await?;
            return Ok(HttpResponse::NoContent().insert_header((INDEX, done.index.0)).finish());
        }
        let rename = Command::Rename { file: file.clone(), name: to.to_string() };
        let rename = conditions.guard(&file, rename);
        let command = match replaced {
            // No file can replace itself.
            Some(version) if to != *name => {
                let other = file_reference(&to, By::Name);
                let delete = Command::Delete { file: other.clone() };
                let delete = delete.if_version(other, vec![version], true);
                Command::batch([(delete, &b""[..]), (rename, b"")]).0
            }
            _ => rename,
        };
        let done = self.change(request, sender, command).await?;
        let index = done.index.0;
        let renamed = match done.answer {
            Answer::Batch(mut answers) => answers.pop(),
            answer => Some(answer),
        };
        let Some(Answer::Renamed { uuid, from, name, revision }) = renamed else {
            return Err(unexpected());
        };
        let mut response = HttpResponse::Ok();
        response.insert_header((LOCATION, file_location(name.as_str())));
        insert_version_headers(&mut response, (uuid, revision), index);
        let (from, name) = (from.to_string(), name.to_string());
        Ok(json(response, &Renamed { uuid, from, name, revision, index }))
    }

    /// Applies a change without content, under the request's idempotency key, if it has one.
    pub(super) async fn change(
        &self,
        request: &HttpRequest,
        sender: Sender,
        command: Command,
    ) -> Result<ClientResponse, Problem> {
        let mut client = with_wait(self.writer()?, request);
        if let Some(request_id) = sender.request_id {
            client = client.with_key(request_id.key_for_command(&command).ok_or_else(unexpected)?);
        }
        Ok(client.change(sender.guard(command), &[]).await?)
    }

    pub(super) async fn get(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Get { at, consistency, by, redirect, .. } = parameters::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let conditions = Preconditions::from_headers(request.headers())?;
        let with_body = request.method() != actix_web::http::Method::HEAD;
        // Ranges are defined for `GET` alone (RFC 9110, section 14.2).
        let wanted = requested_range(request.headers()).filter(|_| with_body);
        let client = self.reader(consistency);
        let file = file_reference(name, by);
        let query = match at {
            Some(index) => Query::StatAt { file, index },
            // Fetch the first page together with the metadata, unless it may turn out not to be
            // needed.
            None => {
                let (offset, most) = match wanted {
                    None => (0, u64::MAX),
                    Some(ByteRangeSpec::From(first)) => (first, u64::MAX),
                    Some(ByteRangeSpec::FromTo(first, last)) => {
                        (first, last.saturating_sub(first).saturating_add(1))
                    }
                    // Where it begins depends on the size.
                    Some(ByteRangeSpec::Last(_)) => (0, 0),
                };
                let fetches = with_body && conditions.is_empty();
                let limit = if fetches { self.shared.first_page_bytes().min(most) } else { 0 };
                Query::Fetch { file, offset, limit }
            }
        };
        // The rest of the content is read when the client no longer waits for the response.
        let done = with_wait(client.clone(), request).query(query).await?;
        let (version, size, hash, offset, loaded) = match done.answer {
            Answer::Fetched { file, offset, bytes } => {
                let hash = Some(file.hash.to_string());
                ((file.uuid, file.revision), file.size, hash, offset, bytes)
            }
            Answer::Version(found) => {
                ((found.uuid, found.revision), found.size, None, 0, Bytes::new())
            }
            _ => return Err(unexpected()),
        };
        let is_known = conditions.evaluate(version)?;
        let mut response = HttpResponse::Ok();
        insert_version_headers(&mut response, version, done.index.0);
        if is_known {
            return Ok(response.status(StatusCode::NOT_MODIFIED).finish());
        }
        let range = match wanted.filter(|_| if_range_matches(request.headers(), version)) {
            None => 0..size,
            Some(wanted) => {
                response.status(StatusCode::PARTIAL_CONTENT);
                let range = wanted.to_satisfiable_range(size);
                let (first, last) = range.ok_or_else(|| Problem::range_not_satisfiable(size))?;
                response.insert_header((CONTENT_RANGE, format!("bytes {first}-{last}/{size}")));
                first..last + 1
            }
        };
        response.insert_header((CONTENT_TYPE, "application/octet-stream"));
        response.insert_header((ACCEPT_RANGES, "bytes"));
        if let Some(hash) = &hash {
            response.insert_header((HASH, hash.as_str()));
        }
        let length = range.end - range.start;
        if !with_body {
            return Ok(response.body(HeadBody(BodySize::Sized(length))));
        }
        self.shared.metrics.sent.inc_by(length);
        // The page was fetched for the requested range, which may not apply (`If-Range`).
        let loaded = if offset == range.start { loaded } else { Bytes::new() };
        let loaded =
            loaded.slice(..loaded.len().min(usize::try_from(length).unwrap_or(usize::MAX)));
        let memory = length.min(DOWNLOAD_MEMORY as u64) as usize;
        let is_paged = (loaded.len() as u64) < length;
        let memory =
            is_paged.then(|| self.shared.reserve_for_response(token, memory)).transpose()?;
        let local = client.with(Consistency::Stale).at(self.shared.config.server);
        let source = ContentSource { local, client, uuid: version.0 };
        if wants_hash(request) {
            let hash = match hash.filter(|_| length == size) {
                Some(known) => known,
                None => {
                    let hash = source.hash(&loaded, range.clone()).await;
                    hash.map_err(|reason| Problem::new(Code::Unavailable, reason))?.to_string()
                }
            };
            response.insert_header((BODY_HASH, hash));
        }
        let Some(memory) = memory else {
            return self.shared.buffered_response(token, response, loaded);
        };
        let in_flight =
            request.conn_data::<Rc<RequestTracker>>().cloned().map(RequestTracker::begin);
        Ok(response.body(PagedBody::new(source, range, loaded, memory, in_flight)))
    }

    pub(super) async fn stat(
        &self,
        request: &HttpRequest,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Get { at, consistency, by, redirect, .. } = parameters::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let conditions = Preconditions::from_headers(request.headers())?;
        let client = with_wait(self.reader(consistency), request);
        let file = file_reference(name, by);
        let query = match at {
            Some(index) => Query::StatAt { file, index },
            None => Query::Stat { file },
        };
        let (done, locks) = query_with_locks(&client, query).await?;
        let file: File = match done.answer {
            Answer::Stat(info) => info.into(),
            Answer::Version(found) => File {
                uuid: found.uuid,
                name: found.name.to_string(),
                size: found.size,
                hash: None,
                revision: found.revision,
                index: found.index,
                replaced: None,
            },
            _ => return Err(unexpected()),
        };
        let version = (file.uuid, file.revision);
        let is_known = conditions.evaluate(version)?;
        let mut response = HttpResponse::Ok();
        insert_version_headers(&mut response, version, done.index.0);
        if is_known {
            return Ok(response.status(StatusCode::NOT_MODIFIED).finish());
        }
        // A client that meant the file `NAME/stat`, behind a proxy that decodes `%2F`, notices by
        // this that it has not got a content.
        if let Some(hash) = &file.hash {
            response.insert_header((HASH, hash.as_str()));
        }
        Ok(json(response, &with_ttl(file, &locks)))
    }

    pub(super) async fn list(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
    ) -> Result<HttpResponse, Problem> {
        let List { after, limit, consistency, redirect } = parameters::from_request(request)?;
        self.check_redirect(request, redirect)?;
        let limit = limit.unwrap_or(DEFAULT_PAGE_SIZE);
        if !(1..=MAX_PAGE as u64).contains(&limit) {
            let detail = format!("`limit` is {limit}, and must be from 1 to {MAX_PAGE}");
            return Err(Problem::new(Code::BadParameter, detail));
        }
        let client = with_wait(self.reader(consistency), request);
        let (done, locks) = query_with_locks(&client, Query::List { after, limit }).await?;
        let Answer::List { files, more } = done.answer else { return Err(unexpected()) };
        let next = files.last().filter(|_| more).map(|file| file.name.to_string());
        let files = files.into_iter().map(|file| with_ttl(file.into(), &locks)).collect();
        let page = to_json(&Page { files, next, index: done.index.0 });
        let mut response = HttpResponse::Ok();
        response.insert_header((CONTENT_TYPE, "application/json"));
        self.shared.buffered_response(token, response, page.into())
    }
}

/// Adds its time to live to a file, if it is among the locks.
fn with_ttl(file: File, locks: &[LockInfo]) -> Stat {
    let lock = locks.iter().find(|lock| lock.uuid == file.uuid);
    Stat { file, ttl_ms: lock.map(|lock| lock.ttl.as_millis() as u64) }
}

/// The range of bytes that the client wants. Anything but a single one is ignored, as RFC 9110
/// allows, and the response has the whole content.
fn requested_range(headers: &HeaderMap) -> Option<ByteRangeSpec> {
    match headers.get(RANGE)?.to_str().ok()?.parse::<Range>().ok()? {
        Range::Bytes(mut ranges) if ranges.len() == 1 => ranges.pop(),
        _ => None,
    }
}

/// The reference to a file in a command or query. A leading `/` makes it match by name only.
pub(super) fn file_reference(name: &FileName, by: By) -> String {
    match by {
        By::Name => format!("/{name}"),
        By::Any => name.to_string(),
    }
}

/// Adds the headers that every response about one file has.
fn insert_version_headers(response: &mut HttpResponseBuilder, version: Version, index: u64) {
    response.insert_header((ETAG, etag(version)));
    response.insert_header((HeaderName::from_static(REVISION), HeaderValue::from(version.1)));
    response.insert_header((HeaderName::from_static(INDEX), HeaderValue::from(index)));
}

pub(super) fn json(mut response: HttpResponseBuilder, answer: &impl Serialize) -> HttpResponse {
    response.insert_header((CONTENT_TYPE, "application/json")).body(to_json(answer))
}

fn to_json(answer: &impl Serialize) -> Vec<u8> {
    let mut body = serde_json::to_vec(answer).expect("invariant: answers serialize");
    body.push(b'\n');
    body
}

/// The answer of the cluster does not match the query or command.
pub(super) fn unexpected() -> Problem {
    Problem::new(Code::Internal, "the cluster returned an unexpected answer")
}
