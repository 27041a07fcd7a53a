//! The interface between the S3 service and the server that runs it. The [`Host`] provides clients
//! of the cluster, memory and the time, and gets an [`Answer`] to send for each request.

use std::any::Any;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use jangada_engine::Client;
use jangada_engine::internal::{ChunkMemory, RunBlocking};

use crate::refusal::Refusal;

/// The most memory that one request reserves, in bytes.
pub(crate) const MAX_RESERVATION: usize = 16 << 20;

/// The pieces of a body. An error of the kind `TimedOut` means that the client is too slow.
pub type RequestBody = Pin<Box<dyn Stream<Item = io::Result<Bytes>>>>;

/// A guard for memory that is reserved for a body. Dropping it releases the reservation.
pub type Reservation = Box<dyn Any>;

/// Whether memory is reserved for the body of a request or of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// The body that the server receives.
    Request,
    /// Like `Request`, for an upload that is large enough to be sent to the cluster in several
    /// chunks.
    ChunkedRequest,
    /// The body that the server sends.
    Response,
    /// Like `Response`, for an anonymous request. Such bodies must leave memory for signed
    /// requests.
    PublicResponse,
}

/// What the S3 service needs from the server that runs it. Each worker thread has its own `Host`.
pub trait Host {
    /// Returns a client whose reads are linearizable.
    fn reader(&self) -> Client;

    /// Returns a client that reads from this server alone, which may be behind.
    fn local(&self) -> Client;

    /// Returns a client that can accept another write; `None` if too many writes are in
    /// progress.
    fn writer(&self) -> Option<Client>;

    /// Returns whether all servers support writes that record their author, which for S3 is the
    /// access key and the client's address.
    fn keeps_authors(&self) -> bool {
        false
    }

    /// Waits until `bytes` of memory, from 1 to `MAX_RESERVATION`, are reserved. Returns `None` if
    /// the server is overloaded. This is called only for signed or public requests, before their
    /// body is read. The memory counts towards the limit for this access key.
    fn reserve(
        &self,
        access_key: &str,
        direction: Direction,
        bytes: usize,
    ) -> Pin<Box<dyn Future<Output = Option<Reservation>> + '_>>;

    /// Returns the memory budget for one upload by this access key. An upload always has memory for
    /// one chunk, and uses this budget to keep more chunks in flight. The default has no limit.
    fn chunk_memory(&self, _access_key: &str) -> ChunkMemory {
        ChunkMemory::new(|_| true)
    }

    /// Returns an explanation if this many bytes do not fit on the cluster's disks. Returns `None`
    /// if they fit, or if the free space is unknown.
    #[doc(hidden)]
    fn check_free_space(&self, _length: u64) -> Pin<Box<dyn Future<Output = Option<String>> + '_>> {
        Box::pin(async { None })
    }

    /// Returns a text that names the full disks, if the cluster is known to have no space for any
    /// upload.
    #[doc(hidden)]
    fn full_disks(&self) -> Pin<Box<dyn Future<Output = Option<String>> + '_>> {
        Box::pin(async { None })
    }

    /// Counts an anonymous request, and returns whether it is within the rate limit. CORS
    /// preflights have a separate limit, so that a popular public image does not block browser
    /// uploads.
    fn admit_anonymous(&self, _is_preflight: bool) -> bool {
        true
    }

    /// Returns the thread pool that hashes large bodies. With `None`, they are hashed on the
    /// caller's thread.
    #[doc(hidden)]
    fn threads(&self) -> Option<RunBlocking> {
        None
    }

    /// Returns the time since 1970.
    fn now(&self) -> Duration;
}

/// The response to a request, with details for the host's metrics and log.
pub struct Answer {
    /// The name of the S3 operation, such as `GetObject`. `gate/operation.rs` lists all names.
    pub operation: &'static str,
    /// The response, to which the host adds `Date` and `Content-Length`.
    pub response: http02::Response<Body>,
    /// Why the request was refused, in a form that is safe to log. `None` if the request succeeded,
    /// or failed with a routine error that is not worth logging.
    pub refusal: Option<Refusal>,
}

/// The body of a response.
pub enum Body {
    /// The status, such as 204, allows neither a body nor a `Content-Length`.
    None,
    /// The response to `HEAD`: only the length is sent.
    Omitted(u64),
    /// The whole body, in memory.
    Full(Bytes),
    /// A stream of exactly this many bytes. After an error, the host must abort the connection.
    Stream(u64, RequestBody),
    /// Like `Stream`, for a body whose length is not known yet.
    Chunked(RequestBody),
}
