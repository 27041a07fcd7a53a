//! Handlers read the body of a request through a [`Body`], one chunk at a time. It enforces the
//! limits on size and speed, so that no client can tie up memory for long.
//!
//! In this file, a *part* is a run of bytes of any size, as actix-web delivers it. `Body::chunk`
//! assembles the parts into chunks of the size that the handler asks for. The *announced length* is
//! the value of `Content-Length`.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::dev::Payload;
use actix_web::error::PayloadError;
use actix_web::http::header::{
    CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderMap, TRANSFER_ENCODING,
};
use bytes::{Bytes, BytesMut};
use futures_core::Stream;
use jangada_files::CHUNK_BYTES;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use tokio::time::{Instant, timeout};

use crate::config::limits::Limits;
use crate::http::connection::{MAX_HEADER_BYTES, RequestTracker};
use crate::http::problem::{Code, Problem};

/// The size of the first *page* of a download: the most bytes of a file's content that the download
/// fetches from the store together with the file's metadata.
pub(crate) const PAGE_BYTES: u64 = CHUNK_BYTES as u64;

/// The least memory that a large upload needs: the chunk being read, and the chunk being hashed.
const UPLOAD_MEMORY: usize = 2 * CHUNK_BYTES;

/// The body of a request, which fails if it grows too large or arrives too slowly.
pub struct Body {
    payload: Payload,
    /// The announced length, if any.
    length: Option<u64>,
    limits: Limits,
    /// When the body was opened. The minimum rate is measured from this time.
    began: Instant,
    /// The bytes that have been received so far, including those in `rest`.
    read: u64,
    has_ended: bool,
    /// The bytes that have been received, but not returned to the handler yet.
    rest: Bytes,
    /// The link to the connection, which reads a body from the socket only while a handler is
    /// waiting for it. `None` in tests that have no connection.
    requests: Option<Rc<RequestTracker>>,
}

impl Body {
    /// Opens the body of a request, which may have at most `limit` bytes. Callers pass a limit that
    /// is the same on all servers, so that no server refuses the retry of a request that another
    /// server has accepted.
    ///
    /// # Errors
    /// If the headers announce more bytes, a content encoding, a form, or a partial content.
    pub fn new(
        request: &HttpRequest,
        payload: Payload,
        limits: &Limits,
        limit: u64,
    ) -> Result<Self, Problem> {
        let body = Self::of_any_length(request, payload, limits, limit)?;
        body.check_length()?;
        Ok(body)
    }

    /// Fails if the announced length exceeds the limit of this body.
    pub fn check_length(&self) -> Result<(), Problem> {
        match self.length {
            Some(length) if length > self.limits.body => Err(too_large(self.limits.body)),
            _ => Ok(()),
        }
    }

    /// Like [`new`](Self::new), but does not compare the announced length with the limit.
    fn of_any_length(
        request: &HttpRequest,
        payload: Payload,
        limits: &Limits,
        limit: u64,
    ) -> Result<Self, Problem> {
        // Refuse each kind of body that would be stored as something other than what its sender
        // meant.
        let headers = request.headers();
        let mut encodings = headers.get_all(CONTENT_ENCODING);
        if encodings.any(|encoding| !encoding.as_bytes().eq_ignore_ascii_case(b"identity")) {
            let detail = "the server does not decode request bodies: send the body unencoded, \
                          without `Content-Encoding`";
            return Err(Problem::new(Code::BadHeader, detail));
        }

        // The type `x-www-form-urlencoded` is accepted, because curl declares it for any data.
        let is_form = |kind: &[u8]| kind.to_ascii_lowercase().starts_with(b"multipart/form-data");
        if headers.get_all(CONTENT_TYPE).any(|kind| is_form(kind.as_bytes())) {
            let detail = "form uploads (multipart/form-data) are not supported: send the content \
                          itself as the body (with curl, `-T FILE` instead of `-F`)";
            return Err(Problem::new(Code::FormRefused, detail));
        }

        // `curl -C -` resumes an upload with `Content-Range`. The rest of the file would then
        // replace the whole file.
        let mut is_partial = headers.contains_key(CONTENT_RANGE);
        // Tests can switch on this known bug, which accepts such an upload.
        if is_on(Bug::RangeReplacesFile) {
            is_partial = false;
        }
        if is_partial {
            let detail = "partial uploads (`Content-Range`) are not supported: send the whole \
                          file, append, or use a multipart upload";
            return Err(Problem::new(Code::BadHeader, detail));
        }

        let mut body = Self::raw(request, payload, limits);
        body.limits.body = limit;
        Ok(body)
    }

    /// Opens the body of a request without checking its size or its headers. Only the timeouts
    /// apply.
    pub fn raw(request: &HttpRequest, payload: Payload, limits: &Limits) -> Self {
        Self {
            payload,
            length: content_length(request.headers()),
            limits: Limits { body: u64::MAX, ..limits.clone() },
            began: Instant::now(),
            read: 0,
            has_ended: false,
            rest: Bytes::new(),
            requests: request.conn_data::<Rc<RequestTracker>>().cloned(),
        }
    }

    /// Opens the body of a request that writes or appends to a file. The caller must [check its
    /// length](Self::check_length) later. It is not checked here, because the request may be a
    /// retry, which must get the answer of its earlier attempt rather than a new refusal.
    ///
    /// # Errors
    /// If [`new`](Self::new) would refuse the kind of body, or if the request has no body at all,
    /// not even an empty one: a forgotten body, as with `curl -X PUT`, would truncate the file.
    pub fn content(
        request: &HttpRequest,
        payload: Payload,
        limits: &Limits,
    ) -> Result<Self, Problem> {
        let headers = request.headers();
        let mut has_body =
            headers.contains_key(CONTENT_LENGTH) || headers.contains_key(TRANSFER_ENCODING);
        // Tests can switch on this known bug, which treats a missing body as an empty one.
        if is_on(Bug::NoBodyEmptiesFile) {
            has_body = true;
        }
        if !has_body {
            let detail = "the request has no body: send the content as the body (with curl, `-T \
                          FILE` or `--data-binary @FILE`), or `Content-Length: 0` for empty \
                          content";
            return Err(Problem::new(Code::LengthRequired, detail));
        }

        // Decide whether this server's own limit on a body, `limits.body`, applies:
        //
        // - A body of unknown length is always subject to it.
        // - A body with an announced length normally is not. Before it is read, its length is
        //   checked against the cluster's limit on the size of a file, which is the same on all
        //   servers. `limits.body` applies as well only if an operator has lowered it below its
        //   default.
        let is_exempt = content_length(headers).is_some() && limits.body >= Limits::default().body;
        let limit = if is_exempt { u64::MAX } else { limits.body };
        Self::of_any_length(request, payload, limits, limit)
    }

    /// Returns whether the body may be longer than one chunk.
    pub fn has_several_chunks(&self) -> bool {
        self.length.is_none_or(|length| length > CHUNK_BYTES as u64)
    }

    /// Returns the least memory, in bytes, that is needed to stream the body chunk by chunk.
    pub fn memory_to_stream(&self) -> usize {
        match self.length {
            Some(length) if !self.has_several_chunks() => length as usize,
            _ => UPLOAD_MEMORY,
        }
    }

    /// Returns the memory, in bytes, that is needed to read the whole body at once.
    pub fn memory_to_collect(&self) -> usize {
        self.length.unwrap_or(self.limits.body) as usize
    }

    /// Lets the rest of the body be read, however long it is.
    pub fn remove_limit(&mut self) {
        self.limits.body = u64::MAX;
    }

    /// Returns the length that the request has announced, if any.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns whether the whole announced length has been consumed. False if no length was
    /// announced.
    pub fn is_complete(&self) -> bool {
        self.length == Some(self.consumed())
    }

    /// Reads the next `max_bytes` bytes, or all that are left. The result is empty at the end of
    /// the body.
    ///
    /// # Errors
    /// If the body is too large, too slow, or incomplete.
    pub async fn chunk(&mut self, max_bytes: usize) -> Result<Bytes, Problem> {
        let mut chunk = BytesMut::new();
        loop {
            // Use the bytes that have arrived already. If they fill the chunk alone, they are not
            // copied.
            let missing = max_bytes - chunk.len();
            if self.rest.len() >= missing || self.rest.is_empty() {
                // `rest` either completes the chunk, or has nothing to add.
                let part = self.rest.split_to(missing.min(self.rest.len()));
                if chunk.is_empty() && part.len() == missing {
                    return Ok(part);
                }
                chunk.extend_from_slice(&part);
            } else {
                // `rest` fills only a part of the chunk. Allocate space for the announced bytes
                // that will follow, too, so that the chunk need not grow with each part.
                let unconsumed = self.length.map_or(0, |length| length - self.consumed());
                chunk.reserve(missing.min(self.rest.len() + unconsumed as usize));
                chunk.extend_from_slice(&self.rest);
                self.rest.clear();
            }
            if chunk.len() == max_bytes {
                return Ok(chunk.freeze());
            }

            // Wait for the next part.
            let part = match self.next_part().await {
                Ok(Some(part)) => part,
                Ok(None) => return Ok(chunk.freeze()),
                Err(problem) => {
                    // Put the collected bytes back. If the body is too large, the caller may call
                    // `remove_limit`, and then read the whole body to compute its hash.
                    self.rest = [&chunk[..], &self.rest[..]].concat().into();
                    return Err(problem);
                }
            };

            // Most bodies arrive in a single part, which is returned without a copy.
            let is_last_part = self.length == Some(self.read);
            if is_last_part && chunk.is_empty() && part.len() <= max_bytes {
                return Ok(part);
            }
            self.rest = part;
        }
    }

    /// Reads the next bytes that have arrived, without copying them. The result is empty at the
    /// end.
    ///
    /// # Errors
    /// If the body is too large, too slow, or incomplete.
    pub async fn piece(&mut self) -> Result<Bytes, Problem> {
        while self.rest.is_empty()
            && let Some(part) = self.next_part().await?
        {
            self.rest = part;
        }
        Ok(std::mem::take(&mut self.rest))
    }

    /// Returns the number of bytes that have been handed to the caller.
    fn consumed(&self) -> u64 {
        self.read - self.rest.len() as u64
    }

    /// Waits for the next part of the body, of any size. Returns `None` at the end.
    pub async fn next_part(&mut self) -> Result<Option<Bytes>, Problem> {
        // Stop at the announced length. actix-web does not end the body there if the request has
        // `Upgrade: websocket`.
        let has_reached_length = self.read > 0 && self.length == Some(self.read);
        if self.has_ended || has_reached_length {
            return Ok(None);
        }

        // Wait for data, but no longer than the client may stall.
        let stall_timeout = self.limits.silence;
        let payload = &mut self.payload;
        let requests = &self.requests;
        let left = self.length.map_or(u64::MAX, |length| length - self.read);
        let next = poll_fn(|context| {
            let next = Pin::new(&mut *payload).poll_next(context);
            // Ask the connection to read more of the body. It does not read ahead, because
            // actix-web would buffer 128 KiB for each upload, and thousands of uploads may be
            // waiting for memory.
            if let (Poll::Pending, Some(requests)) = (&next, requests) {
                requests.read_body(left);
            }
            next
        });
        let part = match timeout(stall_timeout, next).await {
            Ok(Some(Ok(part))) => part,
            Ok(Some(Err(error))) => return Err(payload_problem(&error)),
            Ok(None) => {
                self.has_ended = true;
                return Ok(None);
            }
            Err(_) => {
                let seconds = stall_timeout.as_secs_f64();
                let detail = format!("no part of the body arrived for {seconds} s: send it again");
                return Err(Problem::new(Code::TooSlow, detail));
            }
        };

        // Enforce the size limit. An announced length serves as the limit here, because
        // `check_length` compares that length with `limits.body`.
        self.read += part.len() as u64;
        let limit = self.length.unwrap_or(self.limits.body);
        if self.read > limit {
            // Keep the part, so that nothing is lost if the caller removes the limit and reads on.
            self.rest = part;
            return Err(too_large(limit));
        }

        // Tell the connection how much of the body is left, so that it does not read beyond it.
        if let (Some(length), Some(requests)) = (self.length, &self.requests) {
            requests.limit_body(length - self.read);
        }

        // Enforce the minimum rate, after a grace period.
        let time_past_grace = self.began.elapsed().saturating_sub(stall_timeout);
        if too_slow(self.read, time_past_grace, self.limits.min_bytes_per_second) {
            let min_bytes_per_second = self.limits.min_bytes_per_second;
            let detail = format!(
                "the request body is arriving too slowly, at less than {min_bytes_per_second} \
                 bytes per second"
            );
            return Err(Problem::new(Code::TooSlow, detail));
        }
        Ok(Some(part))
    }
}

/// Returns whether the body of a request may exceed [`MAX_HEADER_BYTES`]. If no handler reads such
/// a body, the connection could mistake it for oversized headers of the next request.
pub(crate) fn is_large(request: &HttpRequest) -> bool {
    let headers = request.headers();
    let has_unknown_length = headers.contains_key(TRANSFER_ENCODING);
    has_unknown_length
        || content_length(headers).is_some_and(|length| length > MAX_HEADER_BYTES as u64)
}

/// Returns the announced length of a body. actix-web has already rejected values that are not
/// numbers.
fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Returns whether receiving `bytes` in `time` is slower than the minimum rate.
fn too_slow(bytes: u64, time: Duration, min_bytes_per_second: u64) -> bool {
    u128::from(bytes) * 1000 < u128::from(min_bytes_per_second) * time.as_millis()
}

fn too_large(limit: u64) -> Problem {
    let detail =
        format!("the body has more than {limit} bytes, which is the limit for this request");
    Problem::new(Code::TooLarge, detail)
}

fn payload_problem(error: &PayloadError) -> Problem {
    let reason = match error {
        PayloadError::Incomplete(_) => "it ended early".to_owned(),
        error => error.to_string(),
    };
    Problem::new(Code::Incomplete, format!("the body is incomplete: {reason}; send it again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_body_needs_a_minimum_rate() {
        let seconds = Duration::from_secs;
        assert!(!too_slow(0, seconds(0), 1024));
        assert!(too_slow(1023, seconds(1), 1024));
        assert!(!too_slow(1024, seconds(1), 1024));
        assert!(too_slow(u64::MAX / 2, seconds(u64::MAX), 1 << 20));
    }
}
