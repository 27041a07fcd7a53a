//! Reads the response to one attempt at a request. A proxy or a login page may respond in place of
//! a server, so the type, the size and the transfer rate of the body are checked before anybody
//! trusts it.

use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{Response, StatusCode};
use tokio::time::{Instant, timeout_at};

use super::Media;
use crate::api::blocks;
use crate::endpoint::Endpoint;
use crate::error::{Error, Refusal};
use crate::transport::connection::ResponseBody;

/// An HTTP response, together with the endpoint that sent it. `Client::call` returns only
/// successful responses, and converts an error response with `refusal`.
pub(crate) struct Answer {
    pub(crate) endpoint: Endpoint,
    pub(crate) status: StatusCode,
    /// The hash of the request body.
    pub(crate) sent: blake3::Hash,
    /// How long `receive` waits for more of the body.
    idle_timeout: Duration,
    /// When the current wait for the next bytes of the body began. It is stored here so that the
    /// timeout keeps running if a call to `chunk` is cancelled.
    waiting_since: Option<Instant>,
    /// An error that `chunks` met after it had collected some bytes. Its next call returns the
    /// error.
    deferred_error: Option<String>,
    /// The body as `receive` has buffered it. It stays empty if the caller streams the body.
    body: BytesMut,
    response: Response<ResponseBody>,
}

/// The maximum size of a buffered response body, in bytes. File contents are streamed instead.
const MAX_ANSWER: usize = 8 << 20;
/// The lowest rate at which a buffered body may arrive, in bytes per second. Without this limit, a
/// server that sends a byte now and then could keep the client waiting for weeks.
const MIN_RATE: u64 = 1024;

impl Answer {
    pub(super) fn new(
        endpoint: Endpoint,
        response: Response<ResponseBody>,
        sent: blake3::Hash,
        idle_timeout: Duration,
    ) -> Self {
        Self {
            endpoint,
            status: response.status(),
            sent,
            idle_timeout,
            waiting_since: None,
            deferred_error: None,
            body: BytesMut::new(),
            response,
        }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    /// Returns the value of a numeric header, or `None` if it is missing or not a number.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.header(name)?.parse().ok()
    }

    /// Returns the error for a response that no jangada server would send.
    pub(crate) fn invalid(&self, reason: impl Into<String>) -> Error {
        Error::InvalidResponse { endpoint: self.endpoint.clone(), reason: reason.into() }
    }

    /// Checks that the response headers announce the media type that the request expects.
    pub(super) fn check_media(&self, wanted: Media) -> Result<(), Error> {
        // Requests expect JSON by default, even those whose response has no body.
        let has_no_body = matches!(self.status, StatusCode::ACCEPTED | StatusCode::NO_CONTENT);
        if has_no_body && wanted == Media::Json {
            return Ok(());
        }
        if let Some(coding) = self.header("content-encoding").filter(|it| *it != "identity") {
            return Err(self.invalid(format!(
                "the response is encoded with {coding}, which the client did not ask for"
            )));
        }

        // A missing content type is tolerated where the body is validated later: JSON is parsed,
        // and file content is hashed. Text and events have no such check.
        let (expected, may_be_missing) = match wanted {
            Media::Json => ("application/json", true),
            Media::Content => ("application/octet-stream", true),
            Media::Text => ("text/plain", false),
            Media::Events => ("text/event-stream", false),
        };
        match self.header("content-type").and_then(|it| it.split(';').next()).map(str::trim) {
            Some(found) if found.eq_ignore_ascii_case(expected) => Ok(()),
            // A file's content may also arrive as blocks, each followed by a hash.
            Some(blocks::MEDIA_TYPE) if wanted == Media::Content => Ok(()),
            None if may_be_missing => Ok(()),
            found => {
                let found = found.unwrap_or("of no type");
                Err(self.invalid(format!("its response is {found}, but should be {expected}")))
            }
        }
    }

    /// Reads the next bytes of the body, or returns `None` at its end.
    ///
    /// Dropping the future does not reset the timeout. A caller that cancels the read every second
    /// to do other work therefore still detects a server that hangs.
    ///
    /// # Errors
    /// If the connection breaks, or nothing arrives for `idle_timeout`.
    pub(crate) async fn chunk(&mut self, idle_timeout: Duration) -> Result<Option<Bytes>, String> {
        let since = *self.waiting_since.get_or_insert_with(Instant::now);
        let next = timeout_at(since + idle_timeout, self.response.body_mut().next()).await;
        self.waiting_since = None;
        next.unwrap_or_else(|_| {
            Err(format!("it sent nothing for {} s", idle_timeout.as_secs_f64()))
        })
    }

    /// Like [`chunk`](Self::chunk), but also appends data that has already arrived, until there are
    /// `enough` bytes. A single read may be too small for efficient hashing or writing. The body
    /// must have at least `enough` bytes left.
    pub(crate) async fn chunks(
        &mut self,
        idle_timeout: Duration,
        enough: usize,
    ) -> Result<Option<Bytes>, String> {
        if let Some(reason) = self.deferred_error.take() {
            return Err(reason);
        }
        let Some(first) = self.chunk(idle_timeout).await? else { return Ok(None) };
        let mut length = first.len();
        let mut chunks = vec![first];

        // Poll without waiting. No waker is needed, because the next call to `chunk` registers one.
        let context = &mut Context::from_waker(Waker::noop());
        while length < enough && self.deferred_error.is_none() {
            match self.response.body_mut().poll_next(context) {
                Poll::Ready(Ok(Some(bytes))) => {
                    length += bytes.len();
                    chunks.push(bytes);
                }
                Poll::Ready(Err(reason)) => self.deferred_error = Some(reason),
                Poll::Ready(Ok(None)) => {
                    self.deferred_error = Some("it ended early".to_owned());
                }
                Poll::Pending => break,
            }
        }

        // A single chunk is returned as it is, which saves a copy.
        Ok(if chunks.len() == 1 { chunks.pop() } else { Some(chunks.concat().into()) })
    }

    /// Reads the whole body into the buffer, from which `json` and `text` take it. Fails if the
    /// body is too large, arrives too slowly, or breaks off.
    pub(super) async fn receive(&mut self) -> Result<(), String> {
        let began = Instant::now();
        while let Some(bytes) = self.chunk(self.idle_timeout).await? {
            let body = &mut self.body;
            if body.len() + bytes.len() > MAX_ANSWER {
                return Err(format!("the response has more than {MAX_ANSWER} bytes"));
            }
            body.extend_from_slice(&bytes);

            // Enforce `MIN_RATE`, with a grace period of one idle timeout.
            let time_allowed =
                self.idle_timeout + Duration::from_secs(body.len() as u64 / MIN_RATE);
            if began.elapsed() > time_allowed {
                return Err(format!(
                    "the response arrives at less than {MIN_RATE} bytes per second: check the \
                     network's bandwidth"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn json<T: serde::de::DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| self.invalid(error.to_string()))
    }

    /// Checks for status 202 or 204, with which a server answers a request that returns nothing.
    /// Status 200 is rejected, because a captive portal or the like may send it for any request.
    pub(crate) fn without_content(self) -> Result<(), Error> {
        match self.status {
            StatusCode::ACCEPTED | StatusCode::NO_CONTENT => Ok(()),
            status => Err(self
                .invalid(format!("its response has status {status}, but should have 202 or 204"))),
        }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Reads an error response.
    ///
    /// # Errors
    /// If the body of a jangada error is truncated, so that its error code is lost. A proxy's error
    /// page has no code, so a truncated page is accepted.
    pub(super) async fn refusal(mut self) -> Result<Refusal, String> {
        let received = self.receive().await;
        if self.header("content-type") == Some("application/problem+json") {
            received?;
        }
        let mut refusal =
            Refusal::with_headers(self.status.as_u16(), self.response.headers(), &self.body);

        // The server cannot know the real cause of two errors, so replace their messages:
        // - The endpoint has a path prefix, and no proxy has stripped it from the request.
        // - The change is conditional on a lock, and so has the parameter `fenced`. A server that
        //   predates locks rejects that parameter as unknown.
        let path = self.endpoint.path();
        if refusal.code == "no_such_route" && !path.is_empty() {
            refusal.detail = format!(
                "the server has no such path: configure the proxy to strip the prefix `{path}`, \
                 or, if there is no proxy, remove the path from the endpoint"
            );
        }
        if refusal.code == "bad_parameter" && refusal.detail.contains("unknown field `fenced`") {
            refusal.detail =
                "the server is too old to support locks and fencing: upgrade it".into();
        }
        Ok(refusal)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{pause, timeout};

    use super::*;
    use crate::transport::connection::Connection;

    const SILENCE: Duration = Duration::from_secs(8);

    #[tokio::test]
    async fn silence_is_noticed_by_a_caller_that_waits_again_and_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        // It has arrived before the request is sent, as the refusal of a busy server may.
        server.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n").await.unwrap();
        socket.readable().await.unwrap();
        let request = http::Request::new(Bytes::new());
        let response = Connection::plain(Box::new(socket)).send(request).await.unwrap();
        pause();
        let mut answer = Answer::new("a:1".parse().unwrap(), response, blake3::hash(b""), SILENCE);
        let mut waits = 0;
        while timeout(Duration::from_secs(1), answer.chunk(SILENCE)).await.is_err() {
            waits += 1;
            assert!(waits < 10, "it waits for ever");
        }
    }
}
