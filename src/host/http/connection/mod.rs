//! A [`Connection`] sits between a client's socket and actix-web, and protects the server from
//! clients that are slow or send too much.
//!
//! It adds what actix-web lacks:
//!
//! - **Timeouts** for a client that never finishes the headers of a request, or that reads a
//!   response byte by byte.
//! - **Helpful errors** for input that is not HTTP. actix-web answers such input by itself, with a
//!   *bare response*: an error status without a body. The connection replaces that with a
//!   *problem*, which is this server's error response with a code and an explanation.
//! - **One request at a time**, even if the client *pipelines*, which means that it sends further
//!   requests without waiting for the responses.
//!
//! actix-web reads all available input, and parses every request in it before it responds to the
//! first. That does harm in two ways:
//!
//! - Each parsed request takes kilobytes of memory until it is answered, and anyone can send
//!   thousands of tiny requests, without a token.
//! - actix-web encodes each response for the request that it has parsed last. If a `HEAD` follows a
//!   `GET`, the response to the `GET` would lose its body.
//!
//! So the connection forwards input to actix-web in small pieces, and only up to the end of one
//! request. It forwards nothing while the client is not reading its response.
//!
//! The handlers tell the connection about the current request through its [`RequestTracker`]. For
//! example, they say how much of a body they are waiting for, and whether the request is a *watch*,
//! whose response streams changes until the client closes the connection.

pub(crate) mod expect_continue;
pub(crate) mod permit;
mod read_pace;

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::{io, mem};

use bytes::{Buf, Bytes};
use permit::ConnectionPermit;
use read_pace::ReadPace;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use super::problem::{Code, Problem, RawResponse};
use crate::environment::network::ClientSocket;

/// A client's connection, with timeouts for reading and writing.
pub(crate) struct Connection {
    io: MaybeTlsStream,
    pub(crate) requests: Rc<RequestTracker>,
    read_timer: Timer,
    write_timer: Timer,
    /// The bytes that were forwarded to actix-web since a read last returned `Pending`. actix-web
    /// keeps reading until it gets `Pending`, so it has not processed these bytes yet.
    forwarded_bytes: u64,
    /// Input that was read, but may not be passed to actix-web yet. At most [`READ_BUDGET`] bytes.
    held: Bytes,
    /// When writing to the socket became blocked, or `None` if writing is not blocked.
    write_blocked_since: Option<Instant>,
    /// Calculates how long writing may stay blocked.
    pace: ReadPace,
    /// The timeout that is currently set on the socket: how long the kernel waits for the client to
    /// accept what was written.
    system_timeout: Duration,
    /// What is known of the request whose headers are arriving.
    arriving: Arriving,
    /// The unsent bytes of a problem that the connection sends by itself, either in place of a bare
    /// response of actix-web or because the headers are too large. Usually empty.
    replacement: Bytes,
    /// Puts a problem into the form that the clients of this port understand.
    pub(crate) refusal_format: RefusalFormat,
    /// Counts this connection towards the limit for the client's host.
    permit: ConnectionPermit,
}

/// Puts a problem into the form that the clients of a port understand.
pub type RefusalFormat = fn(&Problem) -> RawResponse;

/// What is known of a request while its headers arrive, in case it must be refused before any
/// handler sees it.
#[derive(Default)]
struct Arriving {
    /// Whether the method is `HEAD`, in which case the refusal must have no body.
    is_head: bool,
    /// Whether the request line is complete. If it is not, oversized input means that the URL is
    /// too long, rather than the headers.
    has_first_line: bool,
}

/// A socket, or TLS over one.
pub(crate) type MaybeTlsStream =
    Either<Box<dyn ClientSocket>, Box<TlsStream<Box<dyn ClientSocket>>>>;

/// The state of the requests of one connection, shared between the `Connection` and the
/// handlers. actix-web sits between the two, so they cannot call each other.
pub struct RequestTracker {
    /// The number of requests being answered.
    in_flight: Cell<usize>,
    /// When the headers of the next request must be complete.
    deadline: Cell<Option<Instant>>,
    /// Whether the arriving input is the rest of the body of a refused request.
    is_body_refused: Cell<bool>,
    /// How many bytes of the next request's headers have arrived.
    header_bytes: Cell<usize>,
    /// Whether the latest request is a watch, or is waiting for a lock. Such a request is aborted
    /// when the client closes its side of the connection.
    is_watch: Cell<bool>,
    /// Whether the client has closed its side of the connection.
    has_ended: Cell<bool>,
    /// Whether the next output can be a bare response of actix-web. This is true if input has
    /// arrived while no request was being answered, and nothing has been written since. At any
    /// other time, output that looks like a bare response is part of a body, and must not be
    /// replaced.
    may_be_bare_response: Cell<bool>,
    /// How many more bytes of its body the handler of the latest request is waiting for.
    wanted_body_bytes: Cell<u64>,
    /// Wakes the task that reads from the connection, once more input may be forwarded.
    blocked_reader: Cell<Option<Waker>>,
    /// How long the client may take to send the headers of a request.
    header_timeout: Duration,
    /// The time within which the headers of the next request must be complete. It starts when a
    /// request has been handled, and restarts whenever a piece of the response is written.
    idle_timeout: Duration,
}

/// A guard that counts a request as being answered for as long as the guard lives.
pub struct InFlight(Rc<RequestTracker>);

/// A guard for a request that is waiting, such as for a lock. For as long as the guard lives, the
/// request is aborted if the client closes its side of the connection.
pub struct Waiting(Rc<RequestTracker>);

/// A timer whose deadline may change.
#[derive(Default)]
struct Timer(Option<Pin<Box<Sleep>>>);

/// How long the rest of a refused body is still read, so that its client gets to read the response.
pub(crate) const LINGER: Duration = Duration::from_secs(30);
/// The maximum size of a request's headers. Anyone can send headers, without a token, so this is
/// lower than the 128 KiB that actix-web would buffer.
pub(crate) const MAX_HEADER_BYTES: usize = 32 * 1024;
/// The most bytes that are forwarded to actix-web at a time. This is enough for the headers and the
/// body of a small upload.
const READ_BUDGET: u64 = 2048;
/// Replaces `READ_BUDGET` while a handler reads a body. It is larger, so that uploads are fast.
const BODY_READ_BUDGET: u64 = 16 * 1024;
/// Replaces [`BODY_READ_BUDGET`] while more than [`LARGE_BODY_BYTES`] of a body are left. A busy
/// worker serves its connections round-robin, so a small budget would starve an upload that
/// competes with hundreds of other clients.
const LARGE_BODY_READ_BUDGET: u64 = 128 * 1024;
const LARGE_BODY_BYTES: u64 = 1 << 20;
/// The first bytes of each bare response of actix-web, with the code and the detail of the problem
/// that replaces it.
const BARE_RESPONSES: [(&[u8], Code, &str); 3] = [
    (b"HTTP/1.1 400 ", Code::BadRequest, NOT_VALID),
    (b"HTTP/1.1 408 ", Code::TooSlow, "the headers of the request did not arrive in time"),
    (b"HTTP/1.1 431 ", Code::HeadersTooLarge, HEADERS_TOO_LARGE),
];
/// The detail for a request that cannot be parsed. Its hint about percent-encoding is for clients
/// such as curl, which send the query of a URL as it was typed.
const NOT_VALID: &str = "this is not a valid HTTP/1.1 request: does the URL have characters that \
                         must be percent-encoded?";
const HEADERS_TOO_LARGE: &str = "the headers of the request are too large";
/// Identifies a bare response. This server's own error responses have a body, and so never have
/// this header.
const ZERO_LENGTH_HEADER: &[u8] = b"\r\ncontent-length: 0\r\n";
/// The maximum length of a bare response, in bytes.
const MAX_BARE_RESPONSE: usize = 256;

impl Connection {
    pub(crate) fn new(io: MaybeTlsStream, permit: ConnectionPermit) -> Self {
        let limits = &permit.shared.config.limits;
        let requests = RequestTracker {
            in_flight: Cell::new(0),
            deadline: Cell::new(None),
            is_body_refused: Cell::new(false),
            header_bytes: Cell::new(0),
            is_watch: Cell::new(false),
            has_ended: Cell::new(false),
            may_be_bare_response: Cell::new(true),
            wanted_body_bytes: Cell::new(0),
            blocked_reader: Cell::new(None),
            header_timeout: limits.header_timeout,
            // Allow for a client that stalls on the previous response (`silence`), then stays idle
            // (`keep_alive`), and then sends its next headers slowly.
            idle_timeout: limits.keep_alive + limits.silence + limits.header_timeout,
        };
        Self {
            io,
            requests: Rc::new(requests),
            read_timer: Timer::default(),
            write_timer: Timer::default(),
            forwarded_bytes: 0,
            held: Bytes::new(),
            write_blocked_since: None,
            pace: ReadPace::new(limits),
            system_timeout: limits.silence,
            arriving: Arriving::default(),
            replacement: Bytes::new(),
            refusal_format: Problem::to_raw_response,
            permit,
        }
    }

    /// Records that `bytes` were written.
    fn on_written(&mut self, bytes: usize) {
        let waited = self.unblock();

        // A client that has a lot left to read may accept nothing for longer. The kernel must not
        // close the connection in that time, so adjust its timeout.
        let timeout = self.pace.on_written(bytes, waited);
        if timeout != self.system_timeout {
            self.system_timeout = timeout;
            let socket = match &self.io {
                Either::Left(socket) => socket,
                Either::Right(tls) => tls.get_ref().0,
            };
            // Ignore an error, which means that the connection has already ended.
            let _ = socket.limit_unacknowledged(timeout);
        }
        self.requests.on_written();
    }

    /// Records that writing is possible again. Returns how long it was blocked.
    fn unblock(&mut self) -> Duration {
        let Some(since) = self.write_blocked_since.take() else { return Duration::ZERO };
        self.requests.wake_reader();
        since.elapsed()
    }

    /// Records that writing is blocked. Fails when that has lasted too long.
    fn poll_write_stalled<T>(&mut self, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        let since = *self.write_blocked_since.get_or_insert_with(Instant::now);
        self.write_timer.poll_expired(self.pace.deadline(since), context).map(|()| Err(too_slow()))
    }

    /// Fills `buffer` with as much input as may be forwarded to actix-web now. Any further input
    /// that was read from the socket is kept in `held`.
    fn poll_read_limited(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let wanted_body_bytes = self.requests.wanted_body_bytes.get();
        // Take `forwarded_bytes`, so that the field is zero if this call returns `Pending`. A
        // successful read sets it again at the end.
        let forwarded = mem::take(&mut self.forwarded_bytes);
        // Input that arrives while a request is being answered, and that its handler is not waiting
        // for, is treated as part of a later request.
        let is_for_later_request = wanted_body_bytes == 0 && self.requests.is_answering();

        // Wait while the client is not reading its response, or while input for a later request is
        // already held back.
        let is_write_blocked = self.write_blocked_since.is_some();
        if is_write_blocked || (is_for_later_request && !self.held.is_empty()) {
            self.requests.blocked_reader.set(Some(context.waker().clone()));
            return Poll::Pending;
        }

        // The budget is how many more bytes may be forwarded before actix-web must process what it
        // has. It is small for headers, and larger while a handler is waiting for a body.
        let budget = match wanted_body_bytes {
            0 => READ_BUDGET.saturating_sub(forwarded),
            1..=LARGE_BODY_BYTES => {
                BODY_READ_BUDGET.saturating_sub(forwarded).min(wanted_body_bytes)
            }
            _ => LARGE_BODY_READ_BUDGET.saturating_sub(forwarded),
        };
        // Yields, so that actix-web processes the input that it has before it reads more.
        let pause = |context: &Context<'_>| {
            context.waker().wake_by_ref();
            Poll::Pending
        };
        if budget == 0 {
            return pause(context);
        }

        // Take input that was held back before reading from the socket.
        let start = buffer.filled().len();
        if self.held.is_empty() {
            // Read even input that must be held back, to notice when the client closes its side.
            ready!(
                Pin::new(&mut AsyncReadExt::take(&mut self.io, budget)).poll_read(context, buffer)
            )?;
        } else {
            let length = self.held.len().min(budget as usize).min(buffer.remaining());
            buffer.put_slice(&self.held.split_to(length));
        }

        // Outside a body, pass on the headers of at most one request, and hold back the rest.
        let input = &buffer.filled()[start..];
        let to_forward = match wanted_body_bytes {
            // If bytes were just forwarded, they may be a whole request whose handler has not
            // started yet. This input would then belong to a later request, too.
            0 if is_for_later_request || forwarded > 0 => 0,
            // The input is the headers of a new request.
            0 if !self.requests.is_body_refused.get() => before_second_request(input),
            // The input is a body, which a handler is waiting for or has refused.
            _ => input.len(),
        };
        if to_forward < input.len() {
            self.held = [&input[to_forward..], &self.held].concat().into();
            buffer.set_filled(start + to_forward);
            if to_forward == 0 {
                return pause(context);
            }
        }

        self.requests.wanted_body_bytes.set(wanted_body_bytes.saturating_sub(to_forward as u64));
        self.forwarded_bytes = forwarded + to_forward as u64;
        Poll::Ready(Ok(()))
    }

    /// Records input. Returns whether it makes the headers of a request too large.
    fn on_read(&mut self, input: &[u8]) -> bool {
        // If no headers are partly received, this input may be the start of a new request.
        if self.requests.header_bytes.get() == 0 {
            self.arriving =
                Arriving { is_head: input.starts_with(b"HEAD "), has_first_line: false };
        }
        self.requests.on_read(input.len());
        let header_bytes = self.requests.header_bytes.get();
        if header_bytes > 0 && input.contains(&b'\n') {
            self.arriving.has_first_line = true;
        }
        header_bytes > MAX_HEADER_BYTES
    }

    /// Queues a refusal as the only response to the request that is arriving.
    fn refuse_with(&mut self, problem: &Problem) {
        let now = self.permit.shared.config.environment.now();
        self.replacement = (self.refusal_format)(problem).encode(now, self.arriving.is_head);
    }

    /// Writes the queued refusal, if there is one.
    fn poll_replacement(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.replacement.is_empty() {
            match Pin::new(&mut self.io).poll_write(context, &self.replacement) {
                Poll::Ready(written) => {
                    let bytes = written?;
                    self.replacement.advance(bytes);
                    self.on_written(bytes);
                }
                Poll::Pending => return self.poll_write_stalled(context),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl RequestTracker {
    /// Counts a request as being answered until the returned value is dropped.
    pub fn begin(self: Rc<Self>) -> InFlight {
        self.in_flight.set(self.in_flight.get() + 1);
        self.deadline.set(None);
        self.is_body_refused.set(false);
        self.header_bytes.set(0);
        self.is_watch.set(false);
        InFlight(self)
    }

    /// Records that the latest request was refused before its body was read. Most clients send the
    /// whole body before they read the response, so the connection keeps reading for up to
    /// `LINGER`.
    pub(crate) fn refuse(&self) {
        self.is_body_refused.set(true);
    }

    /// Records that the latest request is a watch, which the client ends by closing its side of the
    /// connection. For any other response, a half-closed connection does not mean that the client
    /// has gone: it may still be reading.
    pub fn watch(&self) {
        self.is_watch.set(true);
    }

    /// Treats the latest request like a [watch](Self::watch) until the returned guard is dropped.
    /// Returns `None` if the client has closed its side already.
    pub fn wait(self: Rc<Self>) -> Option<Waiting> {
        self.watch();
        let waiting = Waiting(self);
        if waiting.0.has_ended.get() { None } else { Some(waiting) }
    }

    /// Records that the handler of the latest request waits for `left` more bytes of its body. Does
    /// nothing if the connection is already counting down the bytes of that body.
    pub(crate) fn read_body(&self, left: u64) {
        if self.wanted_body_bytes.get() == 0 {
            self.wanted_body_bytes.set(left);
            self.wake_reader();
        }
    }

    /// Records that at most `left` bytes of the body remain. The connection's own count can be too
    /// high, because a part of the body may have been forwarded together with the headers.
    pub(crate) fn limit_body(&self, left: u64) {
        self.wanted_body_bytes.set(self.wanted_body_bytes.get().min(left));
    }

    /// Returns whether a request is being answered. A watch is, even after its handler has
    /// returned, because its response is still being streamed.
    fn is_answering(&self) -> bool {
        self.in_flight.get() > 0 || self.is_watch.get()
    }

    fn wake_reader(&self) {
        if let Some(reader) = self.blocked_reader.take() {
            reader.wake();
        }
    }

    /// Records that `bytes` of input have arrived. If no request is being answered, the input is
    /// either the headers of a new request or the rest of a refused body. In both cases, the client
    /// gets a deadline to finish sending.
    fn on_read(&self, bytes: usize) {
        if self.in_flight.get() == 0 {
            self.may_be_bare_response.set(true);
            let timeout = if self.is_body_refused.get() { LINGER } else { self.header_timeout };
            let deadline = Instant::now() + timeout;
            // More input never postpones an existing deadline.
            let earliest = self.deadline.get().map_or(deadline, |before| before.min(deadline));
            self.deadline.set(Some(earliest));
            if !self.is_body_refused.get() {
                self.header_bytes.set(self.header_bytes.get() + bytes);
            }
        }
    }

    /// Records that output was written. The connection is not idle while a response is being sent,
    /// so this postpones the deadline for the next request.
    fn on_written(&self) {
        self.may_be_bare_response.set(false);
        if self.deadline.get().is_some() {
            self.deadline.set(Some(Instant::now() + self.idle_timeout));
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let RequestTracker { in_flight, deadline, idle_timeout, wanted_body_bytes, .. } = &*self.0;
        in_flight.set(in_flight.get() - 1);
        if in_flight.get() == 0 {
            // The connection is idle now, so start the timeout for the next request.
            deadline.set(Some(Instant::now() + *idle_timeout));
            wanted_body_bytes.set(0);
        }
        self.0.wake_reader();
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.is_watch.set(false);
    }
}

impl Timer {
    /// Becomes ready at `at`, even if an earlier poll had another deadline.
    ///
    /// If the deadline has been postponed, the inner `Sleep` is not reset at once. It first
    /// expires at the old deadline, and only then is it reset to `at`.
    fn poll_expired(&mut self, at: Instant, context: &mut Context<'_>) -> Poll<()> {
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(at)));
        if at < sleep.deadline() {
            sleep.as_mut().reset(at);
        }
        while sleep.as_mut().poll(context).is_ready() {
            if sleep.deadline() >= at {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(at);
        }
        Poll::Pending
    }
}

/// Returns how many bytes of `input` can be passed on without completing the headers of two
/// requests. An empty line ends the headers, so input with two empty lines is cut after the first.
/// The input may begin in the middle of an empty line.
fn before_second_request(input: &[u8]) -> usize {
    // A newline ends an empty line if, apart from a `\r`, it follows another newline or is at the
    // start of the input.
    let mut empty_lines = memchr::memchr_iter(b'\n', input)
        .filter(|at| matches!(input[..*at], [] | [b'\r'] | [.., b'\n'] | [.., b'\n', b'\r']));
    match (empty_lines.next(), empty_lines.next()) {
        (Some(first), Some(_)) => first + 1,
        _ => input.len(),
    }
}

/// Returns the problem to send instead of `answer`, if `answer` is a bare response of actix-web.
fn problem_for_bare_response(answer: &[u8]) -> Option<Problem> {
    let (_, code, detail) =
        BARE_RESPONSES.iter().find(|(prefix, ..)| answer.starts_with(prefix))?;
    let is_bare = answer.len() <= MAX_BARE_RESPONSE
        && answer.ends_with(b"\r\n\r\n")
        && answer.windows(ZERO_LENGTH_HEADER.len()).any(|part| part == ZERO_LENGTH_HEADER);
    is_bare.then(|| Problem::new(*code, *detail))
}

fn too_slow() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the client is too slow")
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        let read = this.poll_read_limited(context, buffer);

        if read.is_ready() {
            let bytes = buffer.filled().len() - before;
            if bytes > 0 {
                let are_headers_too_large = this.on_read(&buffer.filled()[before..]);
                if are_headers_too_large {
                    // Discard the input, and queue a refusal. actix-web takes the empty read for
                    // the end of the input, so it flushes, which sends the refusal, and then closes
                    // the connection.
                    buffer.set_filled(before);
                    let problem = if this.arriving.has_first_line {
                        Problem::new(Code::HeadersTooLarge, HEADERS_TOO_LARGE)
                    } else {
                        Problem::new(Code::UriTooLong, "the URL is too long")
                    };
                    this.refuse_with(&problem);
                }
            } else if this.requests.is_watch.get() {
                // The client has closed its side of the connection, which ends its watch.
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            } else {
                this.requests.has_ended.set(true);
            }
            return read;
        }

        // No input is available, so enforce the deadline for reading. It does not apply while
        // writing is blocked, because `poll_write_stalled` then decides whether the client is too
        // slow.
        if this.write_blocked_since.is_none()
            && let Some(deadline) = this.requests.deadline.get()
        {
            this.read_timer.poll_expired(deadline, context).map(|()| Err(too_slow()))
        } else {
            Poll::Pending
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.requests.may_be_bare_response.get()
            && this.replacement.is_empty()
            && let Some(problem) = problem_for_bare_response(buffer)
        {
            // Drop the bare response, but report it as written. actix-web writes nothing more after
            // it, and only flushes. The flush sends the replacement.
            this.refuse_with(&problem);
            return Poll::Ready(Ok(buffer.len()));
        }
        ready!(this.poll_replacement(context))?;
        match Pin::new(&mut this.io).poll_write(context, buffer) {
            Poll::Ready(written) => {
                if let Ok(bytes) = written {
                    this.on_written(bytes);
                }
                Poll::Ready(written)
            }
            Poll::Pending => this.poll_write_stalled(context),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_replacement(context))?;
        match Pin::new(&mut this.io).poll_flush(context) {
            Poll::Pending => this.poll_write_stalled(context),
            flushed => {
                // All output is sent, so writing is no longer blocked. Otherwise the idle time
                // until the next response would count as a stall.
                this.unblock();
                flushed
            }
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_replacement(context))?;
        match Pin::new(&mut this.io).poll_shutdown(context) {
            Poll::Pending => this.poll_write_stalled(context),
            shut => shut,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::net::Shutdown;

    use actix_http::{HttpService, Protocol};
    use actix_service::{Service, ServiceFactory, map_config};
    use actix_web::dev::AppConfig;
    use actix_web::{App, HttpRequest, web};
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpStream;

    use super::*;
    use crate::config::limits::Limits;
    use crate::http::message::body::Body;
    use crate::http::testing;
    use jangada_engine::{ClockKind, run};

    /// A connection, and its other end, which has sent these bytes.
    async fn connected(sent: &[u8]) -> (Connection, std::net::TcpStream) {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let socket = TcpStream::connect(address).await.unwrap();
        let (mut client, _) = listener.accept().unwrap();
        io::Write::write_all(&mut client, sent).unwrap();
        let permit =
            ConnectionPermit::acquire(testing::shared(Limits::default()), address.ip()).unwrap();
        (Connection::new(MaybeTlsStream::Left(Box::new(socket)), permit), client)
    }

    /// The number of bytes passed on until the reader has to wait.
    async fn read_until_pending(stream: &mut Connection) -> u64 {
        let mut bytes = vec![0; 1 << 20];
        let mut buffer = ReadBuf::new(&mut bytes);
        poll_fn(|context| {
            while Pin::new(&mut *stream).poll_read(context, &mut buffer).is_ready() {}
            Poll::Ready(())
        })
        .await;
        buffer.filled().len() as u64
    }

    /// Otherwise thousands of requests of a few bytes each would take many megabytes.
    #[tokio::test]
    async fn pipelined_requests_wait_for_earlier_answers() {
        let (mut stream, _client) = connected(&[b'x'; 32 << 10]).await;
        // The input has arrived now.
        stream.read_exact(&mut [0; READ_BUDGET as usize]).await.unwrap();
        assert_eq!(read_until_pending(&mut stream).await, 0);
        assert_eq!(read_until_pending(&mut stream).await, READ_BUDGET);
        assert!(poll_fn(|it| Poll::Ready(stream.poll_write_stalled::<()>(it).is_pending())).await);
        assert_eq!(read_until_pending(&mut stream).await, 0);
        stream.flush().await.unwrap();
        assert_eq!(read_until_pending(&mut stream).await, READ_BUDGET);
        let in_flight = Rc::clone(&stream.requests).begin();
        assert_eq!(read_until_pending(&mut stream).await, 0);
        stream.requests.read_body(9000);
        assert_eq!(read_until_pending(&mut stream).await, 9000, "a body comes fast, and no more");
        assert_eq!(read_until_pending(&mut stream).await, 0);
        drop(in_flight);
        assert!(read_until_pending(&mut stream).await > 0);
    }

    /// A worker gives every connection equal turns, so the size of a turn is an upload's share.
    #[tokio::test]
    async fn large_body_gets_more_input_per_turn() {
        for (body_bytes, expected) in [(1 << 20, 16 << 10), (64 << 20, 128 << 10)] {
            let (mut stream, _client) = connected(&[]).await;
            // Unlike input from the socket, this input is certain to be ready.
            stream.held = vec![b'x'; 1 << 20].into();
            let _in_flight = Rc::clone(&stream.requests).begin();
            stream.requests.read_body(body_bytes);
            for _turn in 0..2 {
                assert_eq!(read_until_pending(&mut stream).await, expected);
            }
        }
    }

    /// Otherwise each upload that waits for memory would take 128 KiB, which is counted nowhere.
    #[test]
    fn a_body_stays_in_the_socket_until_it_is_read() {
        let answer = run(ClockKind::Real, async {
            let head = "PUT / HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
            let (stream, client) = connected(format!("{head}1\r\nx\r\n0\r\n\r\n").as_bytes()).await;
            client.shutdown(Shutdown::Write).unwrap();
            let answer = |request: HttpRequest, payload: web::Payload| async move {
                let payload = payload.into_inner();
                let mut body = Body::new(&request, payload, &Limits::default(), 1).unwrap();
                let requests = request.conn_data::<Rc<RequestTracker>>().unwrap();
                let before = requests.wanted_body_bytes.get() > 0;
                body.chunk(1).await.unwrap();
                format!("{before}, then {}", requests.wanted_body_bytes.get() > 0)
            };
            let app = App::new().default_service(web::to(answer));
            let http = HttpService::build()
                .on_connect_ext(|stream: &Connection, data| {
                    data.insert(Rc::clone(&stream.requests));
                })
                .finish(map_config(app, |()| AppConfig::default()));
            let http = http.new_service(()).await.unwrap();
            http.call((stream, Protocol::Http1, None)).await.unwrap();
            io::read_to_string(client).unwrap()
        });
        let answer = answer.unwrap();
        assert!(answer.ends_with("false, then true"), "{answer}");
    }

    /// Linux counts the time in which a client's buffer is full, too.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn the_system_is_as_patient_with_a_slow_reader() {
        let (mut stream, socket) = connected(b"").await;
        // The connection takes over the end of which the test has a handle.
        socket.set_nonblocking(true).unwrap();
        stream.io =
            Either::Left(Box::new(TcpStream::from_std(socket.try_clone().unwrap()).unwrap()));
        stream.on_written(1 << 20);
        let timeout = socket2::SockRef::from(&socket).tcp_user_timeout().unwrap().unwrap();
        let now = Instant::now();
        assert!(now + timeout >= stream.pace.deadline(now) && timeout > Limits::default().silence);
    }

    #[tokio::test(start_paused = true)]
    async fn timer_follows_later_and_earlier_deadlines() {
        let start = Instant::now();
        let mut timer = Timer::default();
        for seconds in [5, 9, 20] {
            let at = start + Duration::from_secs(seconds);
            poll_fn(|context| timer.poll_expired(at, context)).await;
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
        let late = start + Duration::from_secs(100);
        assert!(poll_fn(|it| Poll::Ready(timer.poll_expired(late, it).is_pending())).await);
        let soon = start + Duration::from_secs(30);
        poll_fn(|context| timer.poll_expired(soon, context)).await;
        assert_eq!(start.elapsed().as_secs(), 30);
    }

    /// TLS buffers the end of a response until the client reads it. The next response may come much
    /// later, and the client then has its full credit. So has one that pauses, if it reads enough
    /// afterwards.
    #[tokio::test(start_paused = true)]
    async fn time_without_pending_output_is_not_charged() {
        let (mut stream, _client) = connected(b"").await;
        for (flushes, more) in [(true, 0), (false, 16 << 10)] {
            assert!(
                poll_fn(|it| Poll::Ready(stream.poll_write_stalled::<()>(it).is_pending())).await
            );
            if flushes {
                stream.flush().await.unwrap();
            }
            tokio::time::advance(Duration::from_secs(10)).await;
            stream.write_all(b"x").await.unwrap();
            stream.write_all(&vec![7; more]).await.unwrap();
            let now = Instant::now();
            assert_eq!(stream.pace.deadline(now) - now, Limits::default().silence, "{more}");
        }
    }
}
