//! Describes a request independently of the server that it will go to: its target, its body, the
//! response that it expects, and whether it is safe to repeat.

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Method;
use http::header::{CONTENT_TYPE, HeaderName, IF_MATCH};
use jangada_engine::Consistency;
use jangada_files::LockToken;
use tokio::time::Instant;

use super::keys::Key;
use crate::api::{IF_LOCK, Version, encode, etag, without_verbatim};
use crate::concurrent::locked;
use crate::content::Content;
use crate::error::Error;
use crate::transport::body::{AttemptState, Meter};

/// A request that can be sent to any server. All attempts share it by reference, so the fields that
/// change between attempts have interior mutability.
pub(crate) struct Request {
    pub(crate) method: Method,
    /// The path and the query. `adapt_to` may rewrite them for an older server.
    target: Mutex<String>,
    pub(crate) headers: Vec<(HeaderName, String)>,
    pub(crate) body: Body,
    pub(crate) idempotency: Idempotency,
    /// Whether the request continues an operation that a server has begun to serve, such as an
    /// interrupted download. It is then retried even if no server can be reached, because that
    /// server may be restarting.
    pub(crate) begun: bool,
    /// The end of a long poll: the server delays its response until the awaited event or this time.
    pub(crate) waits_until: Option<Instant>,
    /// The expected type of the response.
    pub(crate) wanted: Media,
    /// Whether the server is asked for the hash of the response body. To compute it, the server may
    /// have to read all of the content before it answers.
    pub(crate) wants_hash: bool,
    /// Whether the server may work for a long time before it answers. See `slow`.
    pub(crate) is_slow: bool,
    /// How many stored bytes the request reuses, as a copy does, or 0 if that is not known. The
    /// server verifies these bytes before it answers, so the client waits longer.
    pub(crate) reused_bytes: Arc<AtomicU64>,
    /// Whether the content is sent only after the server has responded with `100 Continue`.
    asks_first: AtomicBool,
}

/// The expected type of a response body.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Media {
    Json,
    Text,
    /// The bytes of a file, which the caller reads piece by piece.
    Content,
    /// Server-sent events, which the caller reads as they arrive.
    Events,
}

pub(crate) enum Body {
    Nothing,
    Text(String),
    /// A content to upload, and the counter through which its progress is reported.
    Content(Content, Meter),
}

/// Whether a request can safely be repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Idempotency {
    /// Safe to repeat, because the request changes nothing.
    ReadOnly,
    /// Safe to repeat, because the cluster recognizes a retry by its idempotency key.
    Keyed,
    /// Safe to repeat, because executing the request twice has the same effect as once.
    Inherent,
    /// Not safe to repeat, because the request could take effect twice.
    Unkeyed,
}

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The size in bytes above which a content is sent with `Expect: 100-continue`.
const LARGE_BODY: u64 = 1 << 20;

impl Request {
    fn new(method: Method, target: String, idempotency: Idempotency) -> Self {
        Self {
            method,
            target: Mutex::new(target),
            headers: Vec::new(),
            body: Body::Nothing,
            idempotency,
            begun: false,
            waits_until: None,
            wanted: Media::Json,
            wants_hash: false,
            is_slow: false,
            reused_bytes: Arc::default(),
            asks_first: AtomicBool::new(false),
        }
    }

    pub(crate) fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target.into(), Idempotency::ReadOnly)
    }

    /// Creates a `GET` whose response is not JSON.
    pub(crate) fn read(wanted: Media, target: impl Into<String>) -> Self {
        Self { wanted, ..Self::get(target) }
    }

    /// Asks for the hash of the bytes in the response.
    pub(crate) fn with_hash(self) -> Self {
        Self { wants_hash: true, ..self }
    }

    /// Marks the request as slow. A server that answers probes may then stay silent for the whole
    /// timeout, or indefinitely once the upload of the content has begun.
    pub(crate) fn slow(self) -> Self {
        Self { is_slow: true, ..self }
    }

    /// If `begun` is set, marks the request as the continuation of an operation that a server has
    /// begun to serve. Such a request is retried even while no server can be reached.
    pub(crate) fn continuing(self, begun: bool) -> Self {
        Self { begun, ..self }
    }

    /// Creates a change with an idempotency key. The cluster applies it at most once, however often
    /// it is retried.
    pub(crate) fn keyed(method: Method, target: impl Into<String>) -> Self {
        Self::new(method, target.into(), Idempotency::Keyed)
    }

    /// Creates a `POST` that is not retried once a server may have received it.
    pub(crate) fn unkeyed(target: impl Into<String>) -> Self {
        Self::new(Method::POST, target.into(), Idempotency::Unkeyed)
    }

    /// Creates a `POST` that has the same effect if it is repeated.
    pub(crate) fn idempotent(target: impl Into<String>) -> Self {
        Self::new(Method::POST, target.into(), Idempotency::Inherent)
    }

    /// Makes the request a long poll: the server may delay its response for up to `wait`, until a
    /// lock becomes free or its holder changes. The client's timeout starts only after `wait`.
    pub(crate) fn waiting(self, wait: Duration) -> Self {
        let waits_until = if wait.is_zero() { None } else { Some(Instant::now() + wait) };
        Self { waits_until, ..self }
    }

    /// Sets the idempotency key. The cluster takes requests with the same key for attempts at one
    /// change.
    pub(crate) fn with_key(self, key: &Key<'_>) -> Self {
        self.header(IDEMPOTENCY_KEY, key.to_string())
    }

    /// Returns whether the request needs an idempotency key, and has none yet.
    pub(super) fn lacks_key(&self) -> bool {
        let has_key = self.headers.iter().any(|(name, _)| *name == IDEMPOTENCY_KEY);
        self.idempotency == Idempotency::Keyed && !has_key
    }

    pub(crate) fn if_lock(self, token: LockToken) -> Self {
        self.header(HeaderName::from_static(IF_LOCK), token.to_string())
    }

    pub(crate) fn if_match(self, version: Version) -> Self {
        self.header(IF_MATCH, etag(version))
    }

    /// Returns the path and the query for an attempt that begins now. For a long poll, the query
    /// includes the time that is left to wait.
    pub(crate) fn current_target(&self) -> String {
        let left = self.waits_until.map(|until| until.saturating_duration_since(Instant::now()));
        let wait = left.map(|left| format!("{}ms", left.as_millis()));
        with_query(&locked(&self.target), &[("wait", wait)])
    }

    pub(crate) fn header(mut self, name: HeaderName, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(crate) fn json(self, body: &impl serde::Serialize) -> Self {
        let body = serde_json::to_string(body).expect("invariant: requests serialize");
        Self { body: Body::Text(body), ..self }.header(CONTENT_TYPE, "application/json")
    }

    pub(crate) fn text(self, text: &str) -> Self {
        Self { body: Body::Text(text.to_owned()), ..self }.header(CONTENT_TYPE, "text/plain")
    }

    pub(crate) fn content(self, content: &Content, meter: &Meter) -> Self {
        let asks_first = AtomicBool::new(content.size() > LARGE_BODY);
        Self { body: Body::Content(content.clone(), meter.clone()), asks_first, ..self }
    }

    /// Returns whether the content is held back until the server responds with `100 Continue`.
    pub(crate) fn asks_first(&self) -> bool {
        self.asks_first.load(Ordering::Relaxed)
    }

    /// Sends the content without waiting for `100 Continue` from now on. Returns whether it had
    /// waited so far.
    pub(crate) fn stop_asking(&self) -> bool {
        self.asks_first.swap(false, Ordering::Relaxed)
    }

    /// Returns the size in bytes of the content to upload, or 0 if the body is not a content.
    pub(crate) fn size(&self) -> u64 {
        match &self.body {
            Body::Content(content, _) => content.size(),
            _ => 0,
        }
    }

    /// Returns whether the content is so large that it is sent with `Expect: 100-continue`.
    pub(crate) fn is_large(&self) -> bool {
        self.size() > LARGE_BODY
    }

    /// Returns whether the server has responded with `100 Continue`, so that the upload has begun.
    pub(crate) fn is_taken(&self, state: &AttemptState) -> bool {
        self.asks_first() && state.sent() > 0
    }

    /// Rewrites the request if the error shows that the server or a proxy does not support its
    /// form. Returns whether the request has changed, and is worth retrying.
    pub(crate) fn adapt_to(&self, error: &Error) -> bool {
        match error.code() {
            // For a file name such as `a/stat`, whose end a server would misread as an action, the
            // target has the parameter `verbatim`. An older server does not know that parameter,
            // and needs the last slash percent-encoded instead.
            "bad_parameter" | "method_not_allowed" => {
                let older = without_verbatim(&locked(&self.target));
                let Some(older) = older else { return false };
                *locked(&self.target) = older;
                true
            }
            // "Expectation Failed": `Expect: 100-continue` is not supported.
            "http_417" => self.stop_asking(),
            _ => false,
        }
    }

    /// Returns whether the attempt with this `state` has not sent all of the content to upload.
    pub(crate) fn is_cut_short(&self, state: &AttemptState) -> bool {
        matches!(&self.body, Body::Content(content, _) if state.sent() < content.size())
    }
}

/// Returns the name and value of the query parameter for a consistency, for `with_query`. The value
/// is `None` for linearizable reads, which are the default.
pub(crate) fn consistency_parameter(consistency: Consistency) -> (&'static str, Option<String>) {
    let word = match consistency {
        Consistency::Linearizable => None,
        Consistency::Lease => Some("lease"),
        Consistency::Stale => Some("stale"),
    };
    ("consistency", word.map(str::to_owned))
}

/// Returns `target` with the parameters appended to its query. A parameter whose value is `None` is
/// left out.
pub(crate) fn with_query(target: &str, parameters: &[(&str, Option<String>)]) -> String {
    let mut target = target.to_owned();
    for (name, value) in parameters {
        if let Some(value) = value {
            let mark = if target.contains('?') { '&' } else { '?' };
            let _ = write!(target, "{mark}{name}={}", encode(value));
        }
    }
    target
}
