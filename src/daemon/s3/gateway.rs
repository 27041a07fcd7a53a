//! Passes requests from actix-web to `jangada-s3`, which does no network I/O, and passes its
//! responses back. Bodies are streamed in both directions.
//!
//! Each HTTP worker thread has its own `Gateway`, with its own S3 `Service`. The service calls back
//! through `PortHost` for whatever it needs from the server.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_web::body::{self, BodySize, MessageBody};
use actix_web::dev::Payload;
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use futures_core::Stream;
use jangada_client::internal::api::LinkRequest;
use jangada_engine::internal::{ChunkMemory, RunBlocking};
use jangada_engine::{Client, Consistency};
use jangada_files::AccessKey;
use jangada_host::internal::{
    Body, Code, HeadBody, InFlight, LocalFuture, Owner, Problem, RawResponse, RefusalFormat,
    RequestTracker, Responder, without_body,
};
use jangada_net::internal::lock;
use jangada_s3::internal::{
    Answer, ChosenKey, Direction, Host, Refusal, RequestBody, Reservation, Service, signer,
    slow_down,
};
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use super::{S3Port, health};
use crate::clients::StoreClients;

pub(super) use jangada_s3::internal::RootKey;

const XML: &str = "application/xml";

/// The operation name in metrics and logs for a request that is refused before it is routed.
const UNKNOWN: &str = "Unknown";

/// Handles the S3 requests of one HTTP worker thread.
struct Gateway {
    store: Rc<StoreClients>,
    port: Arc<S3Port>,
    service: Rc<Service>,
}

/// The server's side of the `Host` trait, through which the S3 service of one worker gets clients,
/// memory and the time.
struct PortHost {
    store: Rc<StoreClients>,
    port: Arc<S3Port>,
}

/// The body of a request, in the pieces in which it arrives.
struct Incoming {
    /// The read of the next piece, or `None` after the end of the body or an error.
    next: Option<NextPiece>,
    /// The metric that counts the received bytes.
    received: Counter,
}

/// A future that owns the body while it reads the next piece, and returns both.
type NextPiece = Pin<Box<dyn Future<Output = (Box<Body>, Result<Option<Bytes>, Problem>)>>>;

/// The body of a response.
struct Outgoing {
    size: BodySize,
    pieces: RequestBody,
    /// The metric that counts the sent bytes.
    sent: Counter,
    /// Marks the request as in flight, so that pipelined requests stay unread in the socket.
    _in_flight: Option<InFlight>,
}

/// Derives the root key from the content of the `s3-secret` file. The result is an `Option` only
/// because this function's counterpart for builds without S3, in `absent.rs`, returns `None`.
pub(super) fn root_key(material: &[u8]) -> Option<RootKey> {
    Some(RootKey::new(material))
}

impl S3Port {
    /// Returns the responder for the S3 requests of one worker.
    pub(crate) fn responder(self: Arc<Self>, store: StoreClients) -> Rc<dyn Responder> {
        let store = Rc::new(store);
        let host = Rc::new(PortHost { store: Rc::clone(&store), port: Arc::clone(&self) });
        // The chosen keys are the access keys in the server's settings, one for each of `users`.
        let chosen_keys = self
            .chosen_keys()
            .zip(&self.users)
            .map(|(key, user)| ChosenKey { key, secret: user.secret.clone() });
        let service = Service::new(host, self.secret.root.clone(), &self.domains)
            .with_chosen_keys(chosen_keys)
            .with_previous_root(self.previous_secret.as_ref().map(|it| it.root.clone()));
        Rc::new(Gateway { store, port: self, service: Rc::new(service) })
    }

    /// Returns a presigned URL for downloading the file that `link` names. Returns `None` if the
    /// link's endpoint is not an HTTP or HTTPS URL without a path, or if this server does not have
    /// the secret of `key`.
    pub(crate) fn sign_link(
        &self,
        link: &LinkRequest,
        key: &AccessKey,
        now: u64,
    ) -> Option<String> {
        let endpoint: http02::Uri = link.endpoint.trim().to_ascii_lowercase().parse().ok()?;
        if endpoint.path() != "/" {
            return None;
        }
        let scheme = endpoint.scheme_str()?;
        let default_port = match scheme {
            "http" => ":80",
            "https" => ":443",
            _ => return None,
        };
        // Browsers omit the default port from `Host`, and the signature covers that header.
        let host = endpoint.authority()?.as_str().trim_end_matches(default_port);

        let path = format!("/{}", signer::encode(&link.name));
        let secret = self.secret_of(key)?;
        let request = signer::Request::with_key("GET", &path, (&link.key, &secret), now);
        let signed = request.header("host", host).presigned(link.seconds.into()).finish().ok()?;
        Some(format!("{scheme}://{host}{}", signed.uri()))
    }
}

impl Responder for Gateway {
    fn answer(
        self: Rc<Self>,
        request: HttpRequest,
        payload: Payload,
    ) -> LocalFuture<'static, HttpResponse> {
        Box::pin(async move { self.respond(request, payload).await })
    }

    fn refusal_format(&self) -> RefusalFormat {
        raw_refusal
    }
}

impl Gateway {
    /// Responds to a health check or to an S3 request. Only S3 requests count in the metrics.
    async fn respond(&self, request: HttpRequest, payload: Payload) -> HttpResponse {
        let began = Instant::now();
        let shared = &self.store.shared;
        let _in_flight = shared.begin(&request);
        let mut response = match health::respond(&request, &self.port.domains, &*shared.admin) {
            Some(response) => response,
            None => {
                self.port.buckets.wait_for_attempt().await;
                let (operation, response) = self.dispatch(&request, payload).await;
                self.port.metrics.record(operation, response.status().as_u16(), began.elapsed());
                response
            }
        };
        shared.close_if_needed(&request, &mut response);
        match *request.method() {
            Method::HEAD => without_body(response),
            _ => response,
        }
    }

    /// Passes a request to the S3 service, and returns the name of its operation with the response.
    async fn dispatch(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> (&'static str, HttpResponse) {
        let _permit = match self.store.shared.acquire_request() {
            Ok(permit) => permit,
            Err(problem) => {
                self.log_refusal(request, UNKNOWN, early_refusal("SlowDown", &problem.detail));
                return (UNKNOWN, self.convert_response(request, slow_down(&problem.detail)));
            }
        };

        let converted = self.convert_request(request, payload);
        let Answer { operation, response, refusal } = self.service.answer(converted).await;
        if let Some(refusal) = refusal {
            self.log_refusal(request, operation, refusal);
        }
        (operation, self.convert_response(request, response))
    }

    /// Logs why a request was refused. Many clients show only the HTTP status of an error, so the
    /// log may be the only place where the operator can find the reason.
    fn log_refusal(&self, http_request: &HttpRequest, operation: &str, refusal: Refusal) {
        let Refusal { code, reason, request, access_key } = refusal;
        // Signed and unsigned requests have separate limits, so that strangers cannot crowd out the
        // refusals of real users. A refusal names an access key only if the signature was valid.
        let [unsigned_limiter, signed_limiter] = &self.port.refusal_logs;
        let limiter = if access_key.is_some() { signed_limiter } else { unsigned_limiter };
        let access_key = access_key.unwrap_or_default();

        // Log equal refusals once a minute, so that a client that is refused for each of its files
        // does not flood the log. `left_out` counts the lines that were suppressed before this one.
        let kind = format!("{access_key} {operation} {code} {reason}");
        let Some(left_out) = lock(limiter).allow_new(kind) else { return };
        let client =
            http_request.peer_addr().map(|address| address.ip().to_string()).unwrap_or_default();
        log::info!(
            operation, request:%, code:%, reason:%, access_key:%, client:%, left_out;
            "an S3 request was refused"
        );
    }

    /// Converts an actix request for the S3 service. The URI is passed unchanged, because the
    /// signature covers it as it was sent.
    fn convert_request(
        &self,
        request: &HttpRequest,
        payload: Payload,
    ) -> http02::Request<RequestBody> {
        let body = Body::raw(request, payload, &self.store.shared.config.limits);
        let next = next_piece(Box::new(body));
        let received = self.port.metrics.received.clone();
        let body: RequestBody = Box::pin(Incoming { next: Some(next), received });

        let mut converted = http02::Request::new(body);
        *converted.method_mut() = request.method().clone();
        *converted.uri_mut() = request.uri().clone();
        let headers = request.headers().iter().map(|(name, value)| (name.clone(), value.clone()));
        converted.headers_mut().extend(headers);
        if let Some(client) = request.peer_addr() {
            converted.extensions_mut().insert(client.ip());
        }
        if self.port.tls.is_some() {
            converted.extensions_mut().insert(http02::uri::Scheme::HTTPS);
        }
        converted
    }

    /// Converts a response of the S3 service for actix.
    fn convert_response(
        &self,
        request: &HttpRequest,
        response: http02::Response<jangada_s3::internal::Body>,
    ) -> HttpResponse {
        let (head, body) = response.into_parts();
        let mut response = HttpResponse::new(head.status);
        for (name, value) in head.headers {
            let name = name.expect("invariant: S3 gives each header one value");
            response.headers_mut().insert(name, value);
        }

        // A streamed body keeps its request in flight until it is dropped.
        let sent = &self.port.metrics.sent;
        let outgoing = |size, pieces| {
            let requests = request.conn_data::<Rc<RequestTracker>>().cloned();
            let _in_flight = requests.map(RequestTracker::begin);
            Outgoing { size, pieces, sent: sent.clone(), _in_flight }.boxed()
        };
        response.set_body(match body {
            jangada_s3::internal::Body::None => body::None::new().boxed(),
            // The response to `HEAD` announces the size of a body that it does not send.
            jangada_s3::internal::Body::Omitted(size) => HeadBody(BodySize::Sized(size)).boxed(),
            jangada_s3::internal::Body::Full(bytes) => {
                sent.inc_by(bytes.len() as u64);
                bytes.boxed()
            }
            jangada_s3::internal::Body::Stream(size, pieces) => {
                outgoing(BodySize::Sized(size), pieces)
            }
            jangada_s3::internal::Body::Chunked(pieces) => outgoing(BodySize::Stream, pieces),
        })
    }
}

impl Host for PortHost {
    fn reader(&self) -> Client {
        self.store.reader(Consistency::Linearizable)
    }

    fn local(&self) -> Client {
        self.store.reader(Consistency::Stale)
    }

    fn writer(&self) -> Option<Client> {
        self.store.writer().ok()
    }

    fn keeps_authors(&self) -> bool {
        self.store.shared.admin.keeps_authors()
    }

    fn reserve(
        &self,
        access_key: &str,
        direction: Direction,
        bytes: usize,
    ) -> Pin<Box<dyn Future<Output = Option<Reservation>> + '_>> {
        // Each access key has its own share of the memory, and `owner` says whose share to charge.
        let owner = Owner::access_key(access_key);
        Box::pin(async move {
            let shared = &self.store.shared;

            // A response to an anonymous read must also fit into the smaller budget for such reads.
            let public_permits = if direction == Direction::PublicResponse {
                let budget = Arc::clone(&self.port.public_memory);
                Some(budget.try_acquire_many_owned(bytes as u32).ok()?)
            } else {
                None
            };

            let permits = match direction {
                Direction::Request => shared.reserve_for_request_of(owner, bytes).await,
                Direction::ChunkedRequest => self.store.reserve_for_chunks(owner, bytes).await,
                Direction::Response | Direction::PublicResponse => {
                    shared.reserve_for_response_of(owner, bytes)
                }
            };
            Some(Box::new((permits.ok()?, public_permits)) as Reservation)
        })
    }

    fn chunk_memory(&self, access_key: &str) -> ChunkMemory {
        self.store.chunk_memory(Owner::access_key(access_key))
    }

    fn check_free_space(&self, length: u64) -> Pin<Box<dyn Future<Output = Option<String>> + '_>> {
        Box::pin(self.store.check_free_space(length))
    }

    fn full_disks(&self) -> Pin<Box<dyn Future<Output = Option<String>> + '_>> {
        Box::pin(self.store.full_disks())
    }

    fn threads(&self) -> Option<RunBlocking> {
        self.store.threads.clone()
    }

    fn now(&self) -> Duration {
        self.store.shared.config.environment.now()
    }

    fn admit_anonymous(&self, is_preflight: bool) -> bool {
        let ([read_limiter, preflight_limiter], rate) = &self.port.anonymous;
        let limiter = if is_preflight { preflight_limiter } else { read_limiter };
        limiter.try_acquire(*rate, Instant::now())
    }
}

/// Returns the refusal to log for a request that was refused before it was read.
fn early_refusal(code: &str, reason: &str) -> Refusal {
    Refusal {
        code: code.to_owned(),
        reason: reason.to_owned(),
        request: String::new(),
        access_key: None,
    }
}

fn next_piece(mut body: Box<Body>) -> NextPiece {
    Box::pin(async move {
        let piece = body.next_part().await;
        (body, piece)
    })
}

impl Stream for Incoming {
    type Item = io::Result<Bytes>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Some(next) = &mut this.next else { return Poll::Ready(None) };
        let (body, piece) = ready!(next.as_mut().poll(context));
        this.next = None;
        if let Ok(Some(piece)) = &piece {
            this.received.inc_by(piece.len() as u64);
            this.next = Some(next_piece(body));
        }

        let to_io_error = |problem: Problem| match problem.code {
            Code::TooSlow => io::Error::new(io::ErrorKind::TimedOut, problem.detail.clone()),
            _ => io::Error::other(problem.detail.clone()),
        };
        Poll::Ready(piece.map_err(to_io_error).transpose())
    }
}

impl MessageBody for Outgoing {
    /// On an error, actix-web closes the connection without sending the rest of the body.
    type Error = io::Error;

    fn size(&self) -> BodySize {
        self.size
    }

    fn poll_next(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Bytes>>> {
        let this = self.get_mut();
        let piece = ready!(this.pieces.as_mut().poll_next(context));
        match &piece {
            Some(Ok(bytes)) => _ = this.sent.inc_by(bytes.len() as u64),
            // No finding: the client gets an error, and a corrupted file has its own finding.
            Some(Err(error)) => log::warn!("an S3 download was interrupted: {error}"),
            None => {}
        }
        Poll::Ready(piece)
    }
}

/// Returns the S3 error for a request whose head is malformed, too large or too slow. The server
/// sends it and closes the connection.
fn raw_refusal(problem: &Problem) -> RawResponse {
    let code = match problem.code {
        Code::TooSlow => "RequestTimeout",
        Code::HeadersTooLarge => "RequestHeaderSectionTooLarge",
        Code::UriTooLong => "InvalidURI",
        _ => "BadRequest",
    };
    let body = error_document(code, &problem.detail);
    RawResponse { status: StatusCode::BAD_REQUEST, kind: XML, body: body.into_bytes() }
}

/// Formats an error in S3's XML format. `message` is not escaped, so it must not contain text from
/// a client.
fn error_document(code: &str, message: &str) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
         <Error><Code>{code}</Code><Message>{message}</Message></Error>"
    )
}
