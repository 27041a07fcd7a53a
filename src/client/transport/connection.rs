//! Sends one HTTP request over a TCP or TLS connection, and reads its response.
//!
//! The connection has no background task: the caller drives it while waiting for the response or
//! its body. So nothing more is sent once a request has been cancelled, and no runtime has to
//! outlive its requests.

use std::error::Error as _;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::{self, Handle};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::either::Either;

use super::pool::Lease;
use crate::environment::Socket;
use crate::transport::body::{PIECE, RequestBody};

/// A connection to an HTTP server.
pub struct Connection {
    stream: Stream,
    /// The tokio runtime with which the socket is registered.
    runtime: runtime::Id,
    pub(super) opened: Instant,
    /// Whether anything has been written. Until then, reads stay pending: a server may send an
    /// error as soon as the connection opens, but hyper does not accept a response before it has
    /// sent a request.
    has_written: bool,
}

/// The body of a response, with the connection over which it arrives.
pub struct ResponseBody {
    incoming: Incoming,
    driver: Driver,
    /// The pool's permit to use this connection. At the end of the body, the connection is given
    /// back through it. `None` if the connection does not belong to a pool, or once the body has
    /// ended.
    pub(super) lease: Option<Lease>,
}

/// hyper's two halves of a connection: the handle that sends requests, and the HTTP/1 state
/// machine, which must be polled to make progress. `None` once the connection has ended.
struct Driver(Option<Box<(http1::SendRequest<RequestBody>, Protocol)>>);

type Stream = Either<Box<dyn Socket>, Box<TlsStream<Box<dyn Socket>>>>;
type Protocol = http1::Connection<TokioIo<Connection>, RequestBody>;

/// The size of the read buffer in bytes, which also limits the head of a response.
const BUFFER: usize = 128 << 10;

impl Connection {
    /// Creates a connection without TLS.
    pub fn plain(socket: Box<dyn Socket>) -> Self {
        Self::new(Either::Left(socket))
    }

    /// Makes a TLS handshake with the server that has this name or address.
    pub async fn secure(
        socket: Box<dyn Socket>,
        name: &str,
        tls: Arc<ClientConfig>,
    ) -> io::Result<Self> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(tls).connect(name, socket).await?;
        Ok(Self::new(Either::Right(Box::new(stream))))
    }

    fn new(stream: Stream) -> Self {
        Self { stream, runtime: Handle::current().id(), opened: Instant::now(), has_written: false }
    }

    /// Prepares an idle connection from the pool for another request, on the current runtime.
    ///
    /// # Errors
    /// If the server has closed it.
    pub(super) fn resume(&mut self) -> io::Result<()> {
        let socket = match &mut self.stream {
            Either::Left(socket) => socket,
            Either::Right(stream) => stream.get_mut().0,
        };
        if !socket.is_idle() {
            return Err(io::ErrorKind::NotConnected.into());
        }

        // A socket gets its I/O events from the runtime with which it is registered. Move it to
        // the current runtime, because the previous one may have shut down, or be idle until its
        // next `block_on`.
        let current = Handle::current().id();
        if self.runtime != current {
            socket.change_runtime()?;
            self.runtime = current;
        }
        Ok(())
    }

    /// Sends a request, once, and waits for the head of the response. After an error, the server
    /// may have received the request.
    pub async fn send(
        self,
        request: Request<impl Into<RequestBody>>,
    ) -> hyper::Result<Response<ResponseBody>> {
        let request = request.map(Into::into);
        // An upload counts bytes as sent as soon as hyper takes them into its write buffer. Keep
        // that buffer small, so that the upload's progress and idle timeout follow the real
        // transfer.
        let is_upload = matches!(request.body(), RequestBody::Upload(_));
        let buffer_size = if is_upload { PIECE } else { BUFFER };
        let mut builder = http1::Builder::new();
        builder.writev(true).max_buf_size(buffer_size);
        let (mut sender, protocol) = builder.handshake(TokioIo::new(self)).await?;

        // No task drives the connection, so poll it here until the head of the response arrives.
        let mut response = pin!(sender.send_request(request));
        let mut driver = Driver(Some(Box::new((sender, protocol))));
        let response = poll_fn(|context| {
            driver.drive(context);
            response.as_mut().poll(context)
        });
        Ok(response.await?.map(|incoming| ResponseBody { incoming, driver, lease: None }))
    }
}

impl Driver {
    /// Lets hyper read from and write to the socket.
    fn drive(&mut self, context: &mut Context<'_>) {
        let Some(halves) = &mut self.0 else { return };
        let (_, protocol) = &mut **halves;
        let has_ended = protocol.poll_without_shutdown(context).is_ready();
        if has_ended {
            // Drop the connection. hyper reports any error through the response or its body.
            self.0 = None;
        }
    }

    /// Takes the connection back from hyper. Returns `None` if the connection cannot be reused,
    /// because it has ended, is still busy, or has unread bytes.
    fn finish(&mut self) -> Option<Connection> {
        let (sender, protocol) = *self.0.take()?;
        let is_idle = sender.is_ready();
        let http1::Parts { io, read_buf, .. } = protocol.into_parts();
        (is_idle && read_buf.is_empty()).then(|| io.into_inner())
    }
}

impl ResponseBody {
    /// Returns the next bytes, or `None` at the end. An error is a message for the user.
    pub async fn next(&mut self) -> Result<Option<Bytes>, String> {
        poll_fn(|context| self.poll_next(context)).await
    }

    pub(crate) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, String>> {
        self.driver.drive(context);
        let frame = ready!(Pin::new(&mut self.incoming).poll_frame(context)).transpose();
        let frame = frame.map_err(|error| {
            if is_closed(&error) { "it ended early".to_owned() } else { cause(&error) }
        })?;
        // A frame without data holds trailers, which end the body.
        let bytes = frame.and_then(|frame| frame.into_data().ok());

        // At the end of the body, return the connection to the pool if it can be reused.
        let is_end_of_body = bytes.is_none() || self.incoming.is_end_stream();
        if is_end_of_body {
            let lease = self.lease.take();
            let connection = self.driver.finish();
            if let (Some(lease), Some(connection)) = (lease, connection) {
                lease.give_back(connection);
            }
        }
        Poll::Ready(Ok(bytes))
    }
}

/// Returns whether `error` means that the server has closed the connection prematurely. Over TLS,
/// this is an `UnexpectedEof`, whose own message only refers to the rustls manual.
pub(super) fn is_closed(error: &hyper::Error) -> bool {
    let io_error = error.source().and_then(|source| source.downcast_ref::<io::Error>());
    error.is_incomplete_message()
        || io_error.is_some_and(|it| it.kind() == io::ErrorKind::UnexpectedEof)
}

/// Describes the cause of an error, because hyper's own text only says what it was doing.
pub(super) fn cause(error: &hyper::Error) -> String {
    error.source().map_or_else(|| error.to_string(), ToString::to_string)
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_written {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            Poll::Pending
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.has_written {
            self.has_written = true;
            // A read may be waiting for this first write.
            context.waker().wake_by_ref();
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
