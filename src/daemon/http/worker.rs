//! The workers of the HTTP server, and the state that they share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use actix_web::dev::Payload;
use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, HeaderMap,
    HeaderValue, ORIGIN, TRANSFER_ENCODING, VARY, X_CONTENT_TYPE_OPTIONS,
};
use actix_web::http::{ConnectionType, Method};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use bytes::Bytes;
use jangada_actors::{Client, Consistency};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::admin::{Admin, Leader};
use super::auth::AuthContext;
use super::body;
use super::config::Config;
use super::connection::RequestTracker;
use super::content::{BufferedBody, PAGE_BYTES, without_body};
use super::metrics::HttpMetrics;
use super::problem::{Code, Problem};
use super::route::Route;
use super::tokens::{MAX_BODY_MEMORY, MAX_WATCHES, RateLimiter, Token};
use super::watch::Feed;

/// The state that all workers share.
pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) admin: Arc<dyn Admin>,
    pub(super) metrics: HttpMetrics,
    pub(super) connections_by_host: Mutex<BTreeMap<IpAddr, usize>>,
    /// Limits the rate of all requests without a token together.
    pub(super) anonymous_limiter: RateLimiter,
    requests: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    /// In units of [`MEMORY_UNIT`] bytes.
    memory: Arc<Semaphore>,
    /// The shares of it for request bodies and for response bodies, three quarters each. Otherwise
    /// a client that may only read, and does not read its responses, could block all writes.
    request_memory: Arc<Semaphore>,
    response_memory: Arc<Semaphore>,
}

/// Memory for a body: from the total, from the share of requests or responses, and from that of its
/// token.
pub(super) type MemoryPermits =
    (OwnedSemaphorePermit, OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

/// Counts a watch towards the total, and towards those of its token.
pub(super) type WatchPermits = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

/// One worker, which stays on its thread.
pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    /// For queries, which need no session.
    client: Client,
    /// For changes, each with its own session. There are enough of them that none has more changes
    /// in flight than its session keeps answers.
    writers: RefCell<Vec<Client>>,
    pub(super) feed: Rc<Feed>,
}

/// The bytes that one permit for memory stands for.
pub(super) const MEMORY_UNIT: usize = 1024;
/// Responses up to this size are not counted: actix-web has as large a buffer per connection.
const UNCOUNTED: usize = 32 * 1024;
/// The most clients of one worker for changes: enough for some 3,000 at a time.
const MAX_WRITERS: usize = 16;
/// With more requests in flight than this, each fetches only [`UNCOUNTED`] bytes at first.
const MANY_REQUESTS: u64 = 512;

impl Shared {
    pub(super) fn new(config: Config, admin: Arc<dyn Admin>) -> Self {
        let limits = &config.limits;
        let semaphore =
            |permits: usize| Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
        Self {
            requests: semaphore(limits.requests),
            watches: semaphore(limits.watches),
            memory: semaphore(limits.body_memory / MEMORY_UNIT),
            request_memory: semaphore(limits.body_memory / MEMORY_UNIT / 4 * 3),
            response_memory: semaphore(limits.body_memory / MEMORY_UNIT / 4 * 3),
            metrics: HttpMetrics::new(),
            connections_by_host: Mutex::default(),
            anonymous_limiter: RateLimiter::default(),
            config,
            admin,
        }
    }

    /// Reserves memory for the body of a request until the permits are dropped. Waits for its turn,
    /// but no longer than a request may take: a client that is refused and tries again later would
    /// be overtaken by others.
    ///
    /// # Errors
    /// If bodies, or those of this token, take too much memory all the time.
    pub(super) async fn reserve_for_request(
        &self,
        token: Option<&Token>,
        bytes: usize,
    ) -> Result<MemoryPermits, Problem> {
        let problem = match self.reserve(&self.request_memory, token, bytes) {
            Err(problem) => problem,
            reserved => return reserved,
        };
        let units = bytes.div_ceil(MEMORY_UNIT) as u32;
        let take = |from: &Arc<Semaphore>| Arc::clone(from).acquire_many_owned(units);
        let turn = async {
            let own = match token {
                Some(token) => Some(take(&token.body_memory).await.ok()?),
                None => None,
            };
            let part = take(&self.request_memory).await.ok()?;
            Some((take(&self.memory).await.ok()?, part, own))
        };
        let turn = tokio::time::timeout(self.config.limits.request_timeout, turn).await;
        turn.ok().flatten().ok_or(problem)
    }

    /// Reserves memory for the body of a response until the permits are dropped.
    ///
    /// # Errors
    /// If bodies, or those of this token, take too much memory already.
    pub(super) fn reserve_for_response(
        &self,
        token: Option<&Token>,
        bytes: usize,
    ) -> Result<MemoryPermits, Problem> {
        self.reserve(&self.response_memory, token, bytes)
    }

    fn reserve(
        &self,
        kind: &Arc<Semaphore>,
        token: Option<&Token>,
        bytes: usize,
    ) -> Result<MemoryPermits, Problem> {
        let units = bytes.div_ceil(MEMORY_UNIT) as u32;
        let take = |from: &Arc<Semaphore>, limit: usize, whose: &str| {
            Arc::clone(from).try_acquire_many_owned(units).map_err(|_| {
                let detail =
                    format!("bodies{whose} in transit already use their {limit} bytes of memory");
                Problem::new(Code::Overloaded, detail)
            })
        };
        let own = token.map(|token| take(&token.body_memory, MAX_BODY_MEMORY, " of this token"));
        let own = own.transpose()?;
        let limit = self.config.limits.body_memory;
        let part = take(kind, limit, "")?;
        Ok((take(&self.memory, limit, "")?, part, own))
    }

    /// The most content that a request may fetch before it reserves memory, which it can do only
    /// when it knows the size.
    pub(super) fn first_page_bytes(&self) -> u64 {
        match self.metrics.in_flight.get() {
            0..=MANY_REQUESTS => PAGE_BYTES,
            _ => UNCOUNTED as u64,
        }
    }

    /// Completes a response with this body, and reserves memory for it until it is sent.
    ///
    /// # Errors
    /// If bodies, or those of this token, take too much memory already.
    pub(super) fn buffered_response(
        &self,
        token: Option<&Token>,
        mut response: HttpResponseBuilder,
        bytes: Bytes,
    ) -> Result<HttpResponse, Problem> {
        if bytes.len() <= UNCOUNTED {
            return Ok(response.body(bytes));
        }
        let memory = self.reserve_for_response(token, bytes.len())?;
        Ok(response.body(BufferedBody { piece: bytes.len(), bytes, _memory: Some(memory) }))
    }

    /// Counts a new watch until the permits are dropped.
    ///
    /// # Errors
    /// If the limit for all watches, or for those of this token, is reached.
    pub(super) fn acquire_watch(&self, token: Option<&Token>) -> Result<WatchPermits, Problem> {
        let acquire = |permits: &Arc<Semaphore>, limit: usize, whose: &str| {
            Arc::clone(permits).try_acquire_owned().map_err(|_| {
                let detail = format!("{limit} watches{whose} are open, which is the limit");
                Problem::new(Code::Overloaded, detail)
            })
        };
        let own = token.map(|token| acquire(&token.watches, MAX_WATCHES, " of this token"));
        let own = own.transpose()?;
        Ok((acquire(&self.watches, self.config.limits.watches, "")?, own))
    }

    /// Whether so many connections are open that keep-alive is off. Otherwise idle connections,
    /// which need no token, could lock everybody out.
    fn is_crowded(&self) -> bool {
        let most = self.config.limits.connections as u64;
        self.metrics.connections.get() > most * 3 / 4
    }

    fn acquire_request(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.requests).try_acquire_owned().map_err(|_| {
            let limit = self.config.limits.requests;
            let detail = format!("{limit} requests are being answered, which is the limit");
            Problem::new(Code::Overloaded, detail)
        })
    }
}

impl Worker {
    pub(super) fn new(shared: Arc<Shared>, client: Client) -> Self {
        client.set_timeout(shared.config.limits.request_timeout);
        Self { shared, client, writers: RefCell::default(), feed: Rc::default() }
    }

    pub(super) async fn answer(
        self: Rc<Self>,
        request: HttpRequest,
        payload: Payload,
    ) -> HttpResponse {
        let began = Instant::now();
        let metrics = &self.shared.metrics;
        metrics.in_flight.inc();
        // If the client disconnects, this future is dropped.
        let in_flight = InFlightGuard(&self.shared);
        let requests = request.conn_data::<Rc<RequestTracker>>().cloned();
        let _connection = requests.clone().map(RequestTracker::begin);
        let route = Route::parse(request.method(), request.uri().path());
        let label = route.as_ref().map_or("none", Route::label);
        let auth = AuthContext::from_request(&request, &self.shared);
        let origin = auth.as_ref().ok().and_then(|auth| auth.origin.clone());
        let answer = match auth {
            Ok(auth) if auth.is_preflight(&request) => Ok(auth.preflight()),
            Ok(auth) => self.dispatch(&request, payload, route, &auth).await,
            Err(refused) => Err(refused),
        };
        let mut response =
            answer.unwrap_or_else(|problem| self.with_known_leader(problem).response());
        insert_common_headers(response.headers_mut(), origin);
        // After the response to an `Upgrade` request, actix-web closes the connection. Without this
        // header, the client would try to use it again.
        if request.head().upgrade() || self.shared.is_crowded() {
            response.head_mut().set_connection_type(ConnectionType::Close);
        }
        drop(in_flight);
        let status = response.status();
        if let Some(requests) = requests
            && !status.is_success()
            && body::is_large(&request)
        {
            requests.refuse();
            if request.headers().contains_key(TRANSFER_ENCODING) {
                // actix-web would go on with the request behind the body, whose headers are not
                // limited.
                response.head_mut().set_connection_type(ConnectionType::Close);
            }
        }
        metrics.record(label, status.as_u16(), began.elapsed());
        match *request.method() {
            Method::HEAD => without_body(response),
            _ => response,
        }
    }

    async fn dispatch(
        self: &Rc<Self>,
        request: &HttpRequest,
        payload: Payload,
        route: Result<Route, Problem>,
        auth: &AuthContext,
    ) -> Result<HttpResponse, Problem> {
        let route = route?;
        auth.authorize(&route, &self.shared)?;
        if route.is_monitoring() {
            return self.health(request, &route);
        }
        auth.check_rate(&self.shared)?;
        let _permit = self.shared.acquire_request()?;
        let token = auth.token.as_deref();
        match route {
            Route::Put(name) => self.put(request, payload, auth, &name).await,
            Route::Get(name) => self.get(request, token, &name).await,
            Route::Delete(name) => self.delete(request, auth, &name).await,
            Route::Append(name) => self.append(request, payload, auth, &name).await,
            Route::Rename(name) => self.rename(request, payload, auth, &name).await,
            Route::Stat(name) => self.stat(request, &name).await,
            Route::List => self.list(request, token).await,
            Route::Watch => Feed::watch(self, request, auth).await,
            Route::Cluster => self.status(request).await,
            Route::Members => self.members(request, payload).await,
            Route::Transfer => self.transfer(request, payload).await,
            Route::Snapshot => self.snapshot(request).await,
            Route::Why => self.why(request).await,
            Route::Chaos => self.chaos(request, payload).await,
            Route::OpenApi => Ok(super::openapi::response()),
            Route::Live | Route::Ready | Route::Metrics | Route::Version => {
                self.health(request, &route)
            }
        }
    }

    /// A client for queries with this consistency.
    pub(super) fn reader(&self, consistency: Consistency) -> Client {
        let client = self.client.with(consistency);
        match consistency {
            Consistency::Stale => client.waiting_at(self.shared.config.server),
            _ => client,
        }
    }

    /// A client for a change.
    ///
    /// # Errors
    /// If too many changes are in flight.
    pub(super) fn writer(&self) -> Result<Client, Problem> {
        let mut writers = self.writers.borrow_mut();
        if let Some(free) = writers.iter().find(|client| !client.is_session_nearly_full()) {
            return Ok(free.clone());
        }
        if writers.len() == MAX_WRITERS {
            return Err(Problem::new(Code::Overloaded, "too many changes are in progress"));
        }
        let another = self.client.with_new_session();
        writers.push(another.clone());
        Ok(another)
    }

    /// Redirects the client to the leader if it asked for that (`redirect`) and this server does
    /// not lead. Never redirects a page: after that, browsers do not say which site it is from, so
    /// the leader would refuse it.
    ///
    /// # Errors
    /// The redirection, or that the leader or its address is unknown.
    pub(super) fn check_redirect(
        &self,
        request: &HttpRequest,
        redirect: bool,
    ) -> Result<(), Problem> {
        if !redirect || request.headers().contains_key(ORIGIN) {
            return Ok(());
        }
        let leader = self.shared.admin.leader();
        let location = match &leader {
            Some(Leader { id, .. }) if *id == self.shared.config.server.0 => return Ok(()),
            Some(Leader { address: Some(address), .. }) => Some(self.location(request, address)),
            _ => None,
        };
        let problem = Problem::not_leader(leader);
        Err(match location {
            Some(location) => problem.redirect_to(location),
            None => problem,
        })
    }

    /// The URL of the same request at another server.
    pub(super) fn location(&self, request: &HttpRequest, address: &str) -> String {
        let scheme = if self.shared.config.tls.is_some() { "https" } else { "http" };
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        format!("{scheme}://{address}{target}")
    }

    /// Adds the known leader to a problem, where that helps the client.
    fn with_known_leader(&self, problem: Problem) -> Problem {
        let helps = matches!(
            problem.code,
            Code::NotLeader | Code::NoLeader | Code::NoQuorum | Code::Unavailable
        );
        if helps && problem.leader.is_none() {
            problem.with_leader(self.shared.admin.leader())
        } else {
            problem
        }
    }
}

/// Adds the headers that every response has, and those for a page of another `origin`.
fn insert_common_headers(headers: &mut HeaderMap, origin: Option<HeaderValue>) {
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if !headers.contains_key(CACHE_CONTROL) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    }
    if let Some(origin) = origin {
        // Lets cross-origin pages read these headers, and caches keep responses apart by origin.
        const EXPOSED: &str = "accept-ranges, content-range, etag, location, retry-after, \
                               x-jangada-revision, x-jangada-index, x-jangada-hash";
        headers.insert(VARY, HeaderValue::from_static("origin"));
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
    }
}

/// Decrements the number of requests in flight when it is dropped.
struct InFlightGuard<'a>(&'a Shared);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.metrics.in_flight.dec();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix_http::h1;
    use actix_web::body::to_bytes;
    use actix_web::http::StatusCode;
    use actix_web::http::header::CONTENT_LENGTH;
    use actix_web::test::TestRequest;

    use super::super::config::Limits;
    use super::super::testing;
    use super::super::tokens::{Tokens, hash_token};
    use super::*;
    use jangada_actors::{ClockKind, Order, Servers, run};

    #[tokio::test]
    async fn large_answers_reserve_memory_until_sent() {
        let shared = testing::shared(Limits { body_memory: 200 << 10, ..Limits::default() });
        let answer = |size: usize| {
            shared.buffered_response(None, HttpResponse::Ok(), vec![7_u8; size].into())
        };
        let first = answer(150 << 10).unwrap();
        let refused = answer(100 << 10).err().map(|problem| problem.code);
        assert_eq!(refused, Some(Code::Overloaded));
        assert!(answer(UNCOUNTED).is_ok());
        let sent = to_bytes(first.into_body()).await.unwrap();
        assert_eq!(sent.len(), 150 << 10);
        assert!(answer(100 << 10).is_ok());
    }

    #[test]
    fn downloads_leave_memory_for_uploads() {
        let shared = testing::shared(Limits { body_memory: 400 << 10, ..Limits::default() });
        let answer = || {
            let body = vec![7_u8; 100 << 10].into();
            shared.buffered_response(None, HttpResponse::Ok(), body).ok()
        };
        let answers: Vec<_> = std::iter::from_fn(answer).collect();
        assert_eq!(answers.len(), 3);
        assert!(shared.reserve(&shared.request_memory, None, 100 << 10).is_ok());
    }

    /// Hundreds of uploads at once are slower, but none is refused.
    #[test]
    fn uploads_wait_for_memory() {
        let limits = Limits { body_memory: 400 << 10, ..Limits::default() };
        let timeout = limits.request_timeout;
        let shared = testing::shared(limits);
        let waited = run(ClockKind::Virtual, async {
            let reserve = async || shared.reserve_for_request(None, 200 << 10).await.ok();
            let first = reserve().await;
            let began = tokio::time::Instant::now();
            let release = async {
                tokio::time::sleep(timeout / 2).await;
                drop(first);
            };
            let (second, ()) = tokio::join!(reserve(), release);
            assert!(second.is_some() && began.elapsed() == timeout / 2);
            assert!(reserve().await.is_none());
            began.elapsed()
        });
        assert_eq!(waited.unwrap(), timeout / 2 + timeout);
    }

    fn two_tokens() -> Tokens {
        let lines = ["one", "other"].map(|name| format!("{name} read {}", hash_token(name)));
        Tokens::parse(&lines.join("\n")).unwrap()
    }

    /// Otherwise, slow uploads or unread downloads of one client could block those of all others.
    #[test]
    fn one_token_cannot_take_all_memory_for_bodies() {
        let (shared, tokens) = (testing::shared(Limits::default()), two_tokens());
        let upload = |token| {
            shared.reserve(&shared.request_memory, tokens.find(token).as_deref(), 1 << 20).ok()
        };
        let download =
            |token| shared.reserve_for_response(tokens.find(token).as_deref(), 1 << 20).ok();
        let uploads: Vec<_> = std::iter::from_fn(|| upload("one")).collect();
        assert_eq!(uploads.len(), MAX_BODY_MEMORY >> 20);
        assert!(download("one").is_none(), "uploads and downloads count together");
        assert!(upload("other").is_some() && download("other").is_some());
    }

    /// Otherwise a backup, which also watches, could fail.
    #[test]
    fn one_token_cannot_take_every_watch() {
        let (shared, tokens) = (testing::shared(Limits::default()), two_tokens());
        let watch = |token| shared.acquire_watch(tokens.find(token).as_deref()).ok();
        let open: Vec<_> = std::iter::from_fn(|| watch("one")).collect();
        assert_eq!(open.len(), MAX_WATCHES);
        assert!(watch("other").is_some());
    }

    /// They need hardly any memory, so one client can have thousands.
    #[test]
    fn unfinished_uploads_do_not_block_changes() {
        let status = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let worker = testing::worker(sandbox.client());
            let put = |payload: Payload| {
                let request = TestRequest::put().uri("/v1/files/a");
                let request = request.insert_header((CONTENT_LENGTH, 1)).to_http_request();
                Rc::clone(&worker).answer(request, payload)
            };
            let mut senders = Vec::new();
            for _ in 0..4000 {
                let (sender, payload) = h1::Payload::create(false);
                senders.push(sender);
                actix_web::rt::spawn(put(payload.into()));
            }
            // Until all of them wait for their bodies.
            tokio::time::sleep(Duration::from_millis(1)).await;
            put(Bytes::from_static(b"x").into()).await.status()
        });
        assert_eq!(status.unwrap(), StatusCode::CREATED);
    }

    /// A server that has just started is still loading its snapshot, and browsers do not retry.
    #[test]
    fn stale_read_waits_for_a_paused_server() {
        let files = run(ClockKind::Virtual, async {
            let sandbox = testing::sandbox();
            let reader = testing::worker(sandbox.client()).reader(Consistency::Stale);
            sandbox.order(Order::Pause(Servers::All)).await.unwrap();
            let read = actix_web::rt::spawn(async move { reader.list().await });
            tokio::time::sleep(Duration::from_secs(4)).await;
            sandbox.order(Order::Resume(Servers::All)).await.unwrap();
            read.await.unwrap()
        });
        assert!(files.unwrap().unwrap().is_empty());
    }
}
