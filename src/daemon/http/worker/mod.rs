//! A worker of the HTTP server, which takes a request from its arrival to its route and back.

mod exchange;
mod redirect;
mod shared;

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, HeaderMap,
    HeaderName, HeaderValue, VARY, X_CONTENT_TYPE_OPTIONS,
};
use actix_web::{HttpRequest, HttpResponse};
use jangada_actors::{Client, Consistency};
use jangada_files::FeatureLevel;
use tokio::time::Instant;

pub(super) use shared::{MEMORY_UNIT, MemoryPermits, Shared, Wait, WatchPermits};

use super::auth::AuthContext;
use super::content::without_body;
use super::fence;
use super::preconditions::Preconditions;
use super::problem::{Code, Problem};
use super::route::Route;
use super::watch::{Feed, NOTHING};

/// One worker, which stays on its thread.
pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    /// For queries, which need no session.
    client: Client,
    /// For changes, each with its own session. There are enough of them that none has more changes
    /// in flight than its session keeps answers.
    writers: RefCell<Vec<Client>>,
    /// The changes for its watches, while it has some.
    pub(super) feed: RefCell<Option<Rc<Feed>>>,
    /// The feature level that the cluster had when it was last asked for. It never falls.
    pub(super) level: Cell<FeatureLevel>,
    /// The id of the cluster's founding, once the server knows it. It never changes.
    founding: OnceCell<HeaderValue>,
}

/// The most clients of one worker for changes: enough for some 3,000 at a time.
const MAX_WRITERS: usize = 16;
const FOUNDING: HeaderName = HeaderName::from_static("x-jangada-founding");

impl Worker {
    pub(super) fn new(shared: Arc<Shared>, client: Client) -> Self {
        client.set_timeout(shared.config.limits.request_timeout);
        let level = Cell::new(FeatureLevel::FIRST);
        let (writers, feed, founding) = Default::default();
        Self { shared, client, writers, feed, level, founding }
    }

    pub(super) async fn answer(
        self: Rc<Self>,
        request: HttpRequest,
        payload: Payload,
    ) -> HttpResponse {
        let began = Instant::now();
        // If the client disconnects, this future is dropped.
        let _in_flight = self.shared.begin(&request);
        let route = Route::parse(request.method(), request.uri().path(), request.query_string());
        let label = route.as_ref().map_or("none", Route::label);
        let auth = AuthContext::from_request(&request, route.as_ref().ok(), &self.shared);
        let origin = auth.as_ref().ok().and_then(|auth| auth.origin.clone());
        let answer = match auth {
            Ok(auth) if auth.is_preflight(&request) => Ok(auth.preflight()),
            Ok(auth) => self.dispatch(&request, payload, route, &auth).await,
            Err(refused) => Err(refused),
        };
        let mut response = match answer {
            Ok(response) => response,
            Err(problem) => self.with_known_leader(self.with_full_disks(problem).await).response(),
        };
        insert_common_headers(response.headers_mut(), origin);
        if let Some(founding) = self.founding_header() {
            response.headers_mut().insert(FOUNDING, founding);
        }
        self.shared.conclude(&request, &mut response);
        self.shared.metrics.record(label, response.status().as_u16(), began.elapsed());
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
        if let Some(name) = self.shared.config.machine.filter(|_| !route.suits_any_machine()) {
            return Err(Problem::other_machine(name.as_str()));
        }
        let _permit = self.shared.acquire_request()?;
        if !route.has_versions() && Preconditions::evaluate_without_version(request)? {
            return Ok(HttpResponse::NotModified().finish());
        }
        if !route.takes_lock() {
            fence::refuse(request)?;
        }
        let token = auth.token.as_deref();
        match route {
            Route::Put(name) => self.put(request, payload, auth, &name).await,
            Route::Get(name) => self.get(request, token, &name).await,
            Route::Delete(name) => self.delete(request, auth, &name).await,
            Route::Append(name) => self.append(request, payload, auth, &name).await,
            Route::Rename(name) => self.rename(request, payload, auth, &name).await,
            Route::Stat(name) => self.stat(request, token, &name).await,
            Route::Copy(name) => self.copy(request, auth, &name).await,
            Route::SetAttributes(name) => self.set_attributes(request, auth, &name).await,
            Route::DeleteEach => self.delete_each(request, payload, auth).await,
            Route::Begin(name) => self.begin_upload(request, auth, &name).await,
            Route::Part(upload) => self.put_part(request, payload, auth, upload).await,
            Route::Parts(upload) => self.parts(request, token, &upload).await,
            Route::Complete(upload) => self.complete_upload(request, payload, auth, upload).await,
            Route::Abort(upload) => self.abort_upload(request, auth, upload).await,
            Route::Uploads => self.uploads(request, token).await,
            Route::Limits => self.limits(request).await,
            Route::SetLimits => self.set_limits(request, payload, auth).await,
            Route::Lock(name) => self.lock(request, payload, auth, &name).await,
            Route::Holder(name) => self.holder(request, &name).await,
            Route::Renew => self.renew(request).await,
            Route::Release => self.release(request, auth).await,
            Route::List => self.list(request, token).await,
            Route::Watch => self.watch(request, auth).await,
            Route::Cluster => self.status(request).await,
            Route::Members => self.members(request, payload).await,
            Route::Transfer => self.transfer(request, payload).await,
            Route::Snapshot => self.snapshot(request).await,
            Route::Level => self.level(request).await,
            Route::Upgrade => self.upgrade(request, payload).await,
            Route::Machine => self.machine_versions(request).await,
            Route::UpgradeMachine => self.raise_machine(request, payload).await,
            Route::BackupMachine => self.backup_machine(request).await,
            // Boxed, because it is rare, and would enlarge the future of every request.
            Route::RestoreMachine => Box::pin(self.restore_machine(request, payload)).await,
            Route::Keys => self.keys(request).await,
            Route::CreateKey => self.create_key(request, payload, auth).await,
            Route::RevokeKey(id) => self.revoke_key(request, auth, id).await,
            Route::Why => self.why(request).await,
            Route::Chaos => self.chaos(request, payload).await,
            Route::OpenApi => Ok(super::openapi::response()),
            Route::Home => Ok(super::home::response()),
            Route::Live | Route::Ready | Route::Metrics | Route::Version => {
                self.health(request, &route)
            }
        }
    }

    /// Waits for a leader if the server knows none. Until it has had one, a new server knows neither
    /// the founding of its cluster nor its feature level.
    pub(super) async fn await_founding(&self) -> Result<(), Problem> {
        if self.shared.admin.leader().is_none() {
            self.reader(Consistency::Linearizable).query(NOTHING).await?;
        }
        Ok(())
    }

    fn founding_header(&self) -> Option<HeaderValue> {
        let id = self.shared.admin.founding()?;
        let header = || id.to_string().try_into().expect("invariant: a uuid is visible ASCII");
        Some(self.founding.get_or_init(header).clone())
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
                               x-jangada-revision, x-jangada-index, x-jangada-hash, \
                               x-jangada-body-hash, x-jangada-modified, x-jangada-mode, \
                               x-jangada-parts, x-jangada-founding";
        headers.append(VARY, HeaderValue::from_static("origin"));
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix_http::h1;
    use actix_web::http::StatusCode;
    use actix_web::http::header::CONTENT_LENGTH;
    use actix_web::test::TestRequest;
    use bytes::Bytes;

    use super::super::testing;
    use super::*;
    use jangada_actors::{ClockKind, Order, Servers, run};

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
