//! These handlers read files: their contents or ranges of them, their metadata, and listings. A
//! file can be read as it is now, or as it was at an earlier log index.
//!
//! A leader whose release predates file attributes refuses the newer queries as `Malformed`. The
//! handlers then fall back to the older queries.

use std::collections::BTreeSet;
use std::rc::Rc;

use actix_web::body::BodySize;
use actix_web::http::header::{
    ACCEPT, ACCEPT_RANGES, ByteRangeSpec, CONTENT_RANGE, CONTENT_TYPE, HeaderMap, HeaderName,
    RANGE, Range,
};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use jangada_client::internal::api::attributes::PARTS;
use jangada_client::internal::api::blocks::{self, Blocks};
use jangada_client::internal::api::{File, FilePart, Page, Stat, VERIFIED_BYTES};
use jangada_client::internal::prelude::*;
use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{ContentSource, Download};
use jangada_engine::{Client, ClientError, ClientResponse, Consistency};
use jangada_files::{
    Answer, Attributes, FileName, LockInfo, MAX_PAGE, Query, Refusal, Selection, Span, VersionInfo,
};
use jangada_host::internal::{
    Code, HeadBody, Problem, RequestTracker, Token, json, query, to_json,
};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use serde::{Deserialize, Serialize};

use super::locks::query_with_locks;
use super::sender::unexpected;
use super::writes::{By, INDEX, file_reference, insert_version_headers};
use crate::api::FileApi;
use crate::api::download::{PagedBody, in_blocks};
use crate::api::headers::attributes;
use crate::api::headers::dates::LastModified;
use crate::api::headers::preconditions::{Preconditions, if_range_matches};
use crate::api::headers::prefer::{wants_hash, with_wait};

/// A version of a file, with any bytes that were fetched together with its metadata.
struct Found {
    stat: Stat,
    /// The offset of `loaded` in the file.
    offset: u64,
    /// The bytes that were fetched together with the metadata. There may be none.
    loaded: Bytes,
    /// The log index at which the query was answered.
    index: u64,
}

/// The answer to `stat` with `layout=true`.
#[derive(Serialize)]
struct Described {
    #[serde(flatten)]
    stat: Stat,
    layout: Vec<FilePart>,
}

/// The number of entries in a page, if the request has no `limit`.
const DEFAULT_PAGE_SIZE: u64 = 100;
/// The maximum number of corrupted files that are looked up for one page of a listing. The lookup
/// covers the page's whole range of names, so it also finds files inside the listed folders.
const MAX_CORRUPTED_PER_PAGE: usize = 100_000;
/// The BLAKE3 hash of the file's whole content.
const HASH: HeaderName = HeaderName::from_static("x-jangada-hash");
/// The BLAKE3 hash of the bytes in a response, which may be a range of the content.
const BODY_HASH: &str = "x-jangada-body-hash";

/// Parameters of `GET`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Get {
    /// Read the file as it was after the log entry with this index.
    at: Option<u64>,
    consistency: Consistency,
    /// Whether the name in the path may also be a UUID.
    by: By,
    /// Whether a follower redirects the request to the leader.
    redirect: bool,
}

/// Parameters of `stat`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Describe {
    /// Describe the file as it was after the log entry with this index.
    at: Option<u64>,
    consistency: Consistency,
    /// Whether the name in the path may also be a UUID.
    by: By,
    /// Whether to list the parts of a file that came from a multipart upload.
    layout: bool,
    /// Whether to include the author of the last change.
    author: bool,
    /// If this is given, `VERIFIED_BYTES` of the content are checked for corruption, beginning at
    /// this offset.
    verify: Option<u64>,
    /// Whether a follower redirects the request to the leader.
    redirect: bool,
}

/// Parameters of the list of files.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct List {
    prefix: String,
    delimiter: Option<String>,
    after: Option<String>,
    limit: Option<u64>,
    consistency: Consistency,
    redirect: bool,
}

impl FileApi {
    /// Answers `GET` and `HEAD` for the content of a file.
    ///
    /// The content is read in *pages*, one per query. A body that fits in the first page is sent
    /// from a buffer, and a longer body is streamed.
    pub(crate) async fn get(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Get { at, consistency, by, redirect } = query::from_request(request)?;
        self.worker.check_redirect(request, redirect)?;
        let conditions = Preconditions::from_headers(request.headers())?;
        let with_body = request.method() != Method::HEAD;

        // Ranges are defined for `GET` alone (RFC 9110, section 14.2).
        let wanted_range = if with_body { requested_range(request.headers()) } else { None };
        let (offset, max_length) = bounds_of(wanted_range.as_ref());

        // Fetch the first page together with the metadata, unless the response may have no body.
        // That is the case for `HEAD`, and for any request with preconditions.
        let prefetches_page = with_body && conditions.is_empty();
        let limit =
            if prefetches_page { self.shared.first_page_bytes().min(max_length) } else { 0 };
        let client = self.reader(request, consistency);
        let file = file_reference(name, by);
        // `Prefer: wait` limits only the queries before the response begins, not those for the rest
        // of the body.
        let initial_client = with_wait(client.clone(), request);
        let Found { stat, offset, loaded, index } = match at {
            Some(index) => find_earlier(&initial_client, file.clone(), index).await?,
            None => find(&initial_client, file.clone(), offset, limit).await?,
        };

        // Evaluate the preconditions against the version that was found.
        let File { uuid, revision, size, hash, .. } = stat.file;
        let version = (uuid, revision);
        let date = LastModified::of(stat.attributes.modified, self.shared.config.environment.now());
        let mut response = HttpResponse::Ok();
        insert_version_headers(&mut response, version, index);
        let is_not_modified = conditions.evaluate(version, date)?;
        if is_not_modified {
            return Ok(response.status(StatusCode::NOT_MODIFIED).finish());
        }

        // Decide which bytes to send, now that the size is known. If `If-Range` names another
        // version, the range is ignored. `partial` is `None` if the response is the whole file.
        let wanted_range =
            wanted_range.filter(|_| if_range_matches(request.headers(), version, date));
        let partial = satisfiable_range(wanted_range, size)?;
        let range = partial.clone().unwrap_or(0..size);

        // A client verifies a download against the file's stored hash. That does not work for a
        // range, or for a file without a hash. In those cases, a client that accepts it gets the
        // body in *blocks*, each of which is followed by a hash. That format states its range in
        // `Content-Type`, so it needs no `Content-Range`.
        let is_covered_by_hash = partial.is_none() && hash.is_some();
        let sends_blocks = with_body && !is_covered_by_hash && accepts_blocks(request.headers());
        let blocks = sends_blocks.then(|| Blocks { range: range.clone(), size });

        // Add the headers that describe the range and the file.
        if partial.is_some() && blocks.is_none() {
            mark_as_partial(&mut response, &range, size);
        }
        attributes::insert_headers(&mut response, request.headers(), &stat.attributes, date);
        response.insert_header((ACCEPT_RANGES, "bytes"));
        insert_hash_headers(&mut response, hash.as_deref(), stat.parts, at.is_none());

        let length = range.end - range.start;
        if !with_body {
            return Ok(response.body(HeadBody(BodySize::Sized(length))));
        }
        self.shared.metrics.sent.inc_by(length);

        // Get the first page of the body.
        let loaded = match at {
            // The store may remember an earlier version but not its content. Read the first page
            // before responding, while the HTTP status can still report that error.
            Some(index) if length > 0 => {
                let offset = range.start;
                let limit = length.min(self.shared.first_page_bytes());
                let read = Query::ReadAt { file, index, offset, limit };
                match initial_client.query(read).await?.answer {
                    Answer::Content { bytes, .. } => bytes,
                    _ => return Err(unexpected()),
                }
            }
            // The prefetched page is usable only if it begins where the body does. It may not, for
            // example if `If-Range` has cancelled the requested range.
            _ if offset == range.start => loaded,
            _ => Bytes::new(),
        };
        // Drop any loaded bytes beyond the end of the range.
        let loaded =
            loaded.slice(..loaded.len().min(usize::try_from(length).unwrap_or(usize::MAX)));

        // A longer body is streamed in pages. Reserve its memory and check for known corruption
        // first, because an error cannot be reported once the body has begun.
        let buffer_bytes = length.min(Download::MEMORY as u64) as usize;
        let is_paged = (loaded.len() as u64) < length;
        let memory = if is_paged {
            Some(self.shared.reserve_for_response(token, buffer_bytes)?)
        } else {
            None
        };
        // The remaining pages come from this server's own copy of the store (`local`). If this
        // server is behind and lacks a page, the download asks the cluster.
        let local = client.with(Consistency::Stale).at(self.shared.config.server);
        if is_paged {
            local.check_not_corrupted(uuid, range.clone()).await?;
        }
        let source = ContentSource { local, cluster: client, uuid: version.0 };

        // `Prefer: hash` asks for the hash of the body in a header. Unless the body is a whole file
        // with a stored hash, this takes an extra pass over the range.
        if wants_hash(request) && blocks.is_none() {
            let is_whole_file = length == size;
            let hash = match hash {
                Some(known) if is_whole_file => known,
                _ => hash_of(Download::new(source.clone(), range.clone(), loaded.clone())).await?,
            };
            response.insert_header((BODY_HASH, hash));
        }

        // Attach the body. Memory was reserved only if the body is streamed.
        let response = match memory {
            None => self.shared.buffered_response(token, response, loaded)?,
            Some(_memory) => {
                // The body owns both guards, so the memory stays reserved and the request counts as
                // in flight until the stream is dropped.
                let tracker = request.conn_data::<Rc<RequestTracker>>().cloned();
                let _in_flight = tracker.map(RequestTracker::begin);
                let pages = Download::new(source, range, loaded);
                response.body(PagedBody { pages, length, _memory, _in_flight })
            }
        };

        Ok(match blocks {
            Some(blocks) => in_blocks(response, &blocks),
            None => response,
        })
    }

    /// Responds with the metadata of a file. With `verify`, it first checks the content from that
    /// offset for corruption.
    pub(crate) async fn stat(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
        name: &FileName,
    ) -> Result<HttpResponse, Problem> {
        let Describe { at, consistency, by, layout: wants_layout, author, verify, redirect } =
            query::from_request(request)?;
        self.worker.check_redirect(request, redirect)?;
        let mut conditions = Preconditions::from_headers(request.headers())?;
        if is_on(Bug::StatIgnoresConditions) {
            conditions = Preconditions::default();
        }

        let client = with_wait(self.reader(request, consistency), request);
        let file = file_reference(name, by);
        let Found { mut stat, index, .. } = match at {
            Some(index) => find_earlier(&client, file.clone(), index).await?,
            // A limit of zero bytes fetches only the metadata.
            None => find(&client, file.clone(), 0, 0).await?,
        };
        if let Some(offset) = verify {
            let range = offset..offset.saturating_add(VERIFIED_BYTES);
            client.verify(&file, range, VERIFIED_BYTES).await?;
        }

        // Add the details that take further queries. The *layout* is the list of parts of a file
        // that came from a multipart upload. `find_earlier` does not report the number of parts, so
        // for an earlier version, the layout is always read in order to count them.
        let layout = match at {
            Some(index) => earlier_layout(&client, file, index).await?,
            None if wants_layout && stat.parts > 0 => current_layout(&client, &stat).await?,
            None => Vec::new(),
        };
        stat.parts = stat.parts.max(layout.len() as u32);

        // The cluster records authors only if its feature level is high enough.
        if author && self.shared.admin.keeps_authors() {
            let found = client
                .query(Query::Author { uuid: stat.file.uuid, index: stat.file.index })
                .await?;
            let Answer::Author(author) = found.answer else { return Err(unexpected()) };
            stat.author = author.map(|it| Box::new((*it).into()));
        }

        let version = (stat.file.uuid, stat.file.revision);
        let mut response = HttpResponse::Ok();
        insert_version_headers(&mut response, version, index);
        let date = LastModified::of(stat.attributes.modified, self.shared.config.environment.now());
        let is_not_modified = conditions.evaluate(version, date)?;
        if is_not_modified {
            return Ok(response.status(StatusCode::NOT_MODIFIED).finish());
        }

        // Send the hash of the file's content, so that no client mistakes this JSON for a download.
        // A client that downloads a file named `a/stat` may ask for `a%2Fstat`. A proxy that
        // decodes `%2F` turns that into a `stat` of the file `a`. Thanks to the header, the client
        // notices that the body does not match the hash.
        if let Some(hash) = &stat.file.hash {
            response.insert_header((HASH, hash.as_str()));
        }

        // A layout can be large, so a response that has one counts towards the memory limit.
        if !wants_layout {
            return Ok(json(response, &stat));
        }
        response.insert_header((CONTENT_TYPE, "application/json"));
        let described = to_json(&Described { stat, layout });
        self.shared.buffered_response(token, response, described.into())
    }

    /// Responds with one page of a listing of files and folders.
    pub(crate) async fn list(
        &self,
        request: &HttpRequest,
        token: Option<&Token>,
    ) -> Result<HttpResponse, Problem> {
        let List { prefix, delimiter, after, limit, consistency, redirect } =
            query::from_request(request)?;
        self.worker.check_redirect(request, redirect)?;
        let mut selection = Selection::new(&prefix);
        selection.after = after.clone();
        selection.limit = page_size(limit)?;
        selection.delimiter = delimiter.filter(|delimiter| !delimiter.is_empty());
        let is_unfiltered = prefix.is_empty() && selection.delimiter.is_none();

        // Read a page. An older leader refuses `Browse` as malformed. The older query `List` can
        // replace it only if the request has no prefix and no delimiter.
        let client = with_wait(self.reader(request, consistency), request);
        let limit = selection.limit;
        let mut page = match client.query(Query::Browse(selection)).await {
            Ok(ClientResponse { answer: Answer::Listing(listing), index }) => Page {
                files: listing.files.into_iter().map(Stat::from).collect(),
                folders: listing.folders.into_iter().map(|folder| folder.prefix).collect(),
                next: listing.next,
                index: index.0,
            },
            Err(ClientError::Refused(Refusal::Malformed { .. })) if is_unfiltered => {
                let (done, locks) = query_with_locks(&client, Query::List { after, limit }).await?;
                let Answer::List { files, more } = done.answer else { return Err(unexpected()) };
                let next = if more { files.last().map(|file| file.name.to_string()) } else { None };
                let files = files.into_iter().map(|file| with_ttl(file.into(), &locks)).collect();
                Page { files, folders: Vec::new(), next, index: done.index.0 }
            }
            other => return Err(other.map_or_else(Problem::from, |_| unexpected())),
        };

        mark_corrupted(&client, &mut page.files).await?;
        let mut response = self.large_json(token, &page)?;
        response.headers_mut().insert(INDEX, page.index.into());
        Ok(response)
    }

    /// Builds a JSON response that may be large. Its size counts towards the server's memory limit
    /// for request and response bodies.
    pub(crate) fn large_json(
        &self,
        token: Option<&Token>,
        answer: &impl Serialize,
    ) -> Result<HttpResponse, Problem> {
        let mut response = HttpResponse::Ok();
        response.insert_header((CONTENT_TYPE, "application/json"));
        self.shared.buffered_response(token, response, to_json(answer).into())
    }
}

/// Sets the status and the `Content-Range` of a response that has a non-empty `range` of a file of
/// this size.
fn mark_as_partial(response: &mut HttpResponseBuilder, range: &std::ops::Range<u64>, size: u64) {
    let first = range.start;
    let last = range.end - 1;
    response.status(StatusCode::PARTIAL_CONTENT);
    response.insert_header((CONTENT_RANGE, format!("bytes {first}-{last}/{size}")));
}

/// Adds the headers with a file's hash and its number of parts. `is_current` says whether the
/// request is for the file's current version.
fn insert_hash_headers(
    response: &mut HttpResponseBuilder,
    hash: Option<&str>,
    parts: u32,
    is_current: bool,
) {
    if let Some(hash) = hash {
        response.insert_header((HASH, hash));
    }
    // If the current version of a file has no hash, send `PARTS` even if it is 0. It shows the
    // client that the hash is really unknown, and that no proxy has removed the header `HASH`.
    if parts > 0 || (hash.is_none() && is_current) {
        response.insert_header((PARTS, parts));
    }
}

/// Marks those files of a page that this server knows to be corrupted.
async fn mark_corrupted(client: &Client, files: &mut [Stat]) -> Result<(), Problem> {
    let (Some(first), Some(last)) = (files.first(), files.last()) else { return Ok(()) };
    let corrupted = client
        .corrupted_files(&first.file.name, Some(&last.file.name), MAX_CORRUPTED_PER_PAGE)
        .await?;
    let corrupted = BTreeSet::from_iter(corrupted.iter().map(|file| file.uuid));
    for stat in files {
        stat.corrupted = corrupted.contains(&stat.file.uuid);
    }
    Ok(())
}

/// Returns the BLAKE3 hash of a download.
async fn hash_of(download: Download) -> Result<String, Problem> {
    let mut hasher = blake3::Hasher::new();
    let read = download.for_each(|bytes| _ = hasher.update(bytes)).await;
    read.map_err(|error| match error.downcast() {
        Ok(corrupted @ ClientError::Refused(Refusal::Corrupted { .. })) => corrupted.into(),
        Ok(error) => Problem::new(Code::Unavailable, error.to_string()),
        Err(error) => Problem::new(Code::Unavailable, error.to_string()),
    })?;
    Ok(hasher.finalize().to_string())
}

/// Finds a file as it is now, with up to `limit` of its bytes from `offset` on.
async fn find(client: &Client, file: String, offset: u64, limit: u64) -> Result<Found, Problem> {
    match client.query(Query::Get { file: file.clone(), span: Span::From(offset), limit }).await {
        Ok(ClientResponse { answer: Answer::Excerpt(excerpt), index }) => Ok(Found {
            stat: excerpt.file.into(),
            offset: excerpt.span.start,
            loaded: excerpt.bytes,
            index: index.0,
        }),
        // The leader predates `Query::Get`.
        Err(ClientError::Refused(Refusal::Malformed { .. })) => {
            let (done, locks) = query_with_locks(client, Query::Stat { file }).await?;
            let Answer::Stat(info) = done.answer else { return Err(unexpected()) };
            Ok(Found::without_bytes(with_ttl(info.into(), &locks), done.index.0))
        }
        other => Err(other.map_or_else(Problem::from, |_| unexpected())),
    }
}

/// Finds a file as it was after the log entry `index`. The result has neither the file's hash nor
/// its number of parts.
async fn find_earlier(client: &Client, file: String, index: u64) -> Result<Found, Problem> {
    let (done, locks) =
        query_with_locks(client, Query::StatAt { file: file.clone(), index }).await?;
    let Answer::Version(VersionInfo { uuid, name, size, revision, index: changed, .. }) =
        done.answer
    else {
        return Err(unexpected());
    };
    let name = name.to_string();
    let earlier = File { uuid, name, size, hash: None, revision, index: changed, replaced: None };
    let mut stat = with_ttl(earlier, &locks);

    match client.query(Query::AttributesAt { file, index }).await.map(|done| done.answer) {
        Ok(Answer::VersionAttributes { attributes, .. }) => stat.attributes = *attributes,
        // The leader predates attributes.
        Err(ClientError::Refused(Refusal::Malformed { .. })) => {}
        other => return Err(other.map_or_else(Problem::from, |_| unexpected())),
    }
    Ok(Found::without_bytes(stat, done.index.0))
}

/// Returns the parts of a file that was just found. Fails if the file has changed since.
async fn current_layout(client: &Client, found: &Stat) -> Result<Vec<FilePart>, Problem> {
    match client.layout(found.file.uuid).await {
        Ok(layout) if layout.len() == found.parts as usize => {
            Ok(layout.into_iter().map(FilePart::from).collect())
        }
        // An append keeps the file's UUID but discards its parts, so their number can differ.
        Ok(_) | Err(ClientError::Refused(Refusal::Gone { .. })) => Err(Problem::new(
            Code::Unavailable,
            "the file has changed while it was read: read it again",
        )),
        Err(error) => Err(error.into()),
    }
}

/// Returns the parts that a file had after the log entry `index`. The list is empty if the leader
/// predates the query.
async fn earlier_layout(
    client: &Client,
    file: String,
    index: u64,
) -> Result<Vec<FilePart>, Problem> {
    match client.query(Query::LayoutAt { file, index }).await.map(|done| done.answer) {
        Ok(Answer::Layout(layout)) => Ok(layout.into_iter().map(FilePart::from).collect()),
        Err(ClientError::Refused(Refusal::Malformed { .. })) => Ok(Vec::new()),
        other => Err(other.map_or_else(Problem::from, |_| unexpected())),
    }
}

impl Found {
    fn without_bytes(stat: Stat, index: u64) -> Self {
        Self { stat, offset: 0, loaded: Bytes::new(), index }
    }
}

/// Returns the `Stat` of a file, with its TTL if the file is one of `locks`.
fn with_ttl(file: File, locks: &[LockInfo]) -> Stat {
    let lock = locks.iter().find(|lock| lock.uuid == file.uuid);
    Stat::new(file, lock.map(|lock| lock.ttl), Attributes::default())
}

/// Validates the parameter `limit` of a listing, and returns it or the default page size.
pub(crate) fn page_size(limit: Option<u64>) -> Result<u64, Problem> {
    let limit = limit.unwrap_or(DEFAULT_PAGE_SIZE);
    if !(1..=MAX_PAGE as u64).contains(&limit) {
        let detail = format!("`limit` is {limit}, but must be from 1 to {MAX_PAGE}");
        return Err(Problem::new(Code::BadParameter, detail));
    }
    Ok(limit)
}

/// Returns whether `Accept` lists the media type of hashed blocks. An item with a `q` weight does
/// not count.
fn accepts_blocks(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(ACCEPT).filter_map(|it| it.to_str().ok());
    lists.flat_map(|it| it.split(',')).any(|it| it.trim().eq_ignore_ascii_case(blocks::MEDIA_TYPE))
}

/// Returns the offset and the maximum length of a range, before the size of the file is known.
fn bounds_of(wanted: Option<&ByteRangeSpec>) -> (u64, u64) {
    match wanted {
        None => (0, u64::MAX),
        Some(&ByteRangeSpec::From(first)) => (first, u64::MAX),
        Some(&ByteRangeSpec::FromTo(first, last)) => {
            (first, last.saturating_sub(first).saturating_add(1))
        }
        // The offset of "the last N bytes" depends on the size, so nothing can be fetched yet.
        Some(ByteRangeSpec::Last(_)) => (0, 0),
    }
}

/// Returns the bytes that a range selects in a file of this size, or `None` if the response is the
/// whole file.
fn satisfiable_range(
    wanted: Option<ByteRangeSpec>,
    size: u64,
) -> Result<Option<std::ops::Range<u64>>, Problem> {
    let Some(wanted) = wanted else { return Ok(None) };

    // A suffix of an empty file is the whole file (RFC 9110, section 14.1.2), which `Content-Range`
    // cannot express.
    let is_suffix = matches!(wanted, ByteRangeSpec::Last(1..));
    if is_on(Bug::EmptyFileHasNoSuffix) && size == 0 {
        return Err(Problem::range_not_satisfiable(size));
    }
    if size == 0 && is_suffix {
        return Ok(None);
    }

    match wanted.to_satisfiable_range(size) {
        Some((first, last)) => Ok(Some(first..last + 1)),
        None => Err(Problem::range_not_satisfiable(size)),
    }
}

/// Parses the `Range` header. Anything but a single byte range is ignored, as RFC 9110 allows, and
/// the response then has the whole content.
fn requested_range(headers: &HeaderMap) -> Option<ByteRangeSpec> {
    match headers.get(RANGE)?.to_str().ok()?.parse::<Range>().ok()? {
        Range::Bytes(mut ranges) if ranges.len() == 1 => ranges.pop(),
        _ => None,
    }
}
