//! Defines the [`Client`], and the loop that its requests go through: choose a server, make an
//! attempt, and move to the next server if the attempt fails. All attempts at a change carry the
//! same idempotency key. `retry.rs` decides when to give up.
//!
//! A *change* is a request that modifies the cluster. A change is *in doubt* if a server may have
//! received it, but no response has told its outcome. A *probe* is a `GET /livez` over a new
//! connection, which shows whether a server still responds at all. A *long poll* is a request that
//! the server answers only after an event or a time limit, such as a request that waits for a lock.
//!
//! A request passes through these methods, from the outermost to the innermost:
//!
//! 1. `call` assigns the idempotency key, and registers the request as in flight.
//! 2. `call_with_retries` tries the servers in turn.
//! 3. `attempt` checks the response of one server, and classifies a failure.
//! 4. `response` sends the request, and waits for the response headers. It abandons the attempt if
//!    the server ignores a probe (`until_hanging`), or if there is no traffic for too long
//!    (`until_silent`).

pub(crate) mod answer;
mod bootstrap_id;
mod directory;
mod keys;
pub(crate) mod request;
mod retry;

use std::fmt;
use std::future::pending;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use easy_ext::ext;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION, CONTENT_LENGTH, EXPECT, HOST, USER_AGENT};
use http::{HeaderValue, Method, Response};
use jangada_files::LockToken;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use uuid::Uuid;

use self::directory::Directory;
use self::keys::{Key, KeyPool};
use super::api::{RESTORE, SERVERS};
use super::concurrent::locked;
use super::endpoint::Endpoint;
use super::environment::{Environment, OperatingSystem};
use super::error::{Error, FailureKind, RefusalExt};
use crate::transport::body::{AttemptState, RequestBody, UploadBody};
use crate::transport::connection::ResponseBody;
use crate::transport::connector::Connector;
use crate::transport::pool::Pool;
use crate::transport::probe::Prober;
use crate::transport::{connector, probe};
use answer::Answer;
pub(super) use bootstrap_id::OTHER_CLUSTER;
use request::Body;
pub(super) use request::{Idempotency, Media, Request};
use retry::{AttemptError, RetryState};

/// The default number of files in one page of a listing.
pub(super) const PAGE: usize = 500;

/// The options of a [`Client`]. `Debug` does not show the token.
#[derive(Clone)]
pub struct Options {
    /// The servers to use, which need not be all of the cluster.
    pub endpoints: Vec<Endpoint>,
    /// The certificate, in PEM, of the authority that signs the servers' certificates. Without
    /// it, `https` trusts the authorities of the system.
    pub authority: Option<PathBuf>,
    /// The access token that the client sends with each request.
    pub token: Option<String>,
    /// How long a request is retried, all attempts together. An attempt whose body is still being
    /// sent is not interrupted.
    pub timeout: Duration,
}

impl Default for Options {
    /// Returns options without a CA certificate or a token, and with a timeout of 30 s. The caller
    /// must still set the endpoints.
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            authority: None,
            token: None,
            timeout: Duration::from_secs(30),
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { endpoints, authority, token: _, timeout } = self;
        let mut options = f.debug_struct("Options");
        options.field("endpoints", endpoints).field("authority", authority);
        options.field("timeout", timeout).finish_non_exhaustive()
    }
}

/// A client of one cluster. Clones are cheap, share its connections, and may be used on any thread.
#[derive(Clone)]
pub struct Client {
    pool: Arc<Pool>,
    endpoints: Arc<[Endpoint]>,
    /// The endpoints in use: the configured ones, or the members that have replaced them.
    directory: Arc<Mutex<Directory>>,
    /// The index of the server for the next request: the one that answered last.
    next_server: Arc<AtomicUsize>,
    pub(super) timeout: Duration,
    /// Whether the client keeps trying until the timeout even if no server accepts a connection.
    waits_for_servers: bool,
    /// How many files a listing requests per page.
    pub(super) page_size: usize,
    /// The fencing token that is attached to every change.
    pub(super) fence: Option<LockToken>,
    /// The bootstrap ID that responses must carry, or `None` if it is not checked.
    founding: Option<bootstrap_id::Expected>,
    /// Whether the requests are marked as part of a restore.
    is_restoring: bool,
    shared: Arc<Shared>,
    activity: Arc<Activity>,
}

/// The state that a client shares with all clients derived from it.
struct Shared {
    environment: Arc<dyn Environment>,
    authorization: Option<HeaderValue>,
    /// Separate connections for locks, because a renewal must not queue behind uploads.
    lock_pool: Arc<Pool>,
    /// Limits the number of held locks that are watched for their loss, to `WATCHED_LOCKS`.
    watched_locks: Semaphore,
    keys: KeyPool,
    /// The source of the jitter in the backoff between retries.
    rng: Mutex<ChaCha8Rng>,
}

/// Tracks a client's requests, for `Client::is_in_doubt` and `Client::waiting_for`.
#[derive(Default)]
struct Activity {
    pending_requests: Mutex<Vec<Arc<PendingRequest>>>,
    /// Set once the future of a change has been dropped after a server may have received it.
    left_in_doubt: AtomicBool,
}

/// A request in flight, across all of its attempts.
struct PendingRequest {
    request: Request,
    began: Instant,
    /// The progress of the current attempt, or `None` between attempts. Its *last activity* is the
    /// time at which the attempt began, or last sent a piece of an upload.
    state: Mutex<Option<Arc<AttemptState>>>,
    /// Why an earlier attempt failed.
    retry_reason: Mutex<Option<String>>,
    /// Whether the request is a change, and a server may have received an earlier attempt.
    maybe_applied: AtomicBool,
}

/// A guard that removes its request from `Activity::pending_requests` when it is dropped.
struct PendingGuard<'a> {
    client: &'a Client,
    pending: Arc<PendingRequest>,
    /// Whether the request ran to completion, with any result, rather than being cancelled.
    is_finished: bool,
}

/// How long an attempt waits without any traffic before the client tries the next server. This is
/// longer than the server's own timeout for requests, so a working server responds first. The wait
/// ends earlier if a probe shows that the server hangs.
const SILENCE: Duration = Duration::from_secs(8);
/// The lowest rate, in bytes per second, at which a server that answers probes is expected to
/// replicate an upload.
///
/// Kernels and proxies buffer megabytes of an upload, so the client sees no progress while the
/// server works through them. This rate determines how long the client tolerates that: for example,
/// 256 s once it has sent 1 MiB. If replication really stalls, the server reports an error.
const SLOWEST_CLUSTER: u64 = 4096;
/// The lowest rate, in bytes per second, at which a server is expected to verify stored bytes.
const SLOWEST_DISK: u64 = 1 << 20;
/// The time reserved for a server's error response to arrive, after the server's own time limit.
const REFUSAL_TIME: Duration = Duration::from_millis(500);
/// The upper limit of the pause after all servers have failed, before they are tried again.
const MAX_BACKOFF: Duration = Duration::from_millis(800);
/// The pause between probes of a server, while a long poll waits for its response.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of held locks that a client watches for their loss. Each needs a connection.
const WATCHED_LOCKS: usize = 256;
/// The maximum number of connections in use at a time, not counting those for locks.
const CONNECTIONS: usize = 100;
/// The maximum number of connections in use at a time for requests about locks.
const LOCK_CONNECTIONS: usize = 1 << 16;

/// Creates a client as [`Client::new`] does, but takes its sockets and random numbers from
/// `environment` instead of the operating system. Simulations use this.
pub fn client_in(environment: Arc<dyn Environment>, options: Options) -> Result<Client, Error> {
    Client::new_in(environment, options)
}

impl Client {
    /// Creates a client. It connects with the first request.
    ///
    /// # Errors
    /// If there are no endpoints, or the authority or the token cannot be used.
    pub fn new(options: Options) -> Result<Self, Error> {
        Self::new_in(Arc::new(OperatingSystem), options)
    }

    fn new_in(environment: Arc<dyn Environment>, options: Options) -> Result<Self, Error> {
        let Options { endpoints, authority, token, timeout } = options;
        if endpoints.is_empty() {
            let reason = "no server addresses are configured: use --endpoints or JANGADA_ENDPOINTS";
            return Err(Error::InvalidRequest(reason.to_owned()));
        }

        let endpoints = Arc::<[Endpoint]>::from(endpoints);
        let connector = Connector::new(
            environment.clone(),
            authority.as_deref(),
            Arc::clone(&endpoints),
            timeout,
        )?;
        let pool = Pool::new(connector.clone(), CONNECTIONS);
        let shared = Arc::new(Shared {
            authorization: token.as_deref().map(connector::bearer).transpose()?,
            lock_pool: Pool::new(connector, LOCK_CONNECTIONS),
            watched_locks: Semaphore::new(WATCHED_LOCKS),
            keys: KeyPool::default(),
            rng: Mutex::new(ChaCha8Rng::seed_from_u64(environment.new_uuid().as_u64_pair().1)),
            environment,
        });

        Ok(Self {
            pool,
            directory: Arc::new(Mutex::new(Directory::new(&endpoints))),
            endpoints,
            next_server: Arc::default(),
            timeout,
            waits_for_servers: false,
            page_size: PAGE,
            fence: None,
            founding: None,
            is_restoring: false,
            shared,
            activity: Arc::default(),
        })
    }

    /// Returns a clone whose requests are retried for this long, in place of [`Options::timeout`].
    /// The clone shares this client's connections, so the time limit for opening a connection does
    /// not change.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, waits_for_servers: false, ..self.clone() }
    }

    /// Returns a clone that changes files only while the lock with this token is held.
    /// Otherwise a change is refused with `lock_lost`. The check and the change are one step.
    pub fn if_lock(&self, token: LockToken) -> Self {
        Self { fence: Some(token), ..self.clone() }
    }

    /// Returns a clone whose requests are marked as part of a restore. A cluster that has started
    /// empty, although its archive has data, waits for a restore and serves only such requests.
    pub(super) fn for_restore(&self) -> Self {
        Self { is_restoring: true, ..self.clone() }
    }

    /// Returns a client for requests about locks. It uses a separate connection pool, and its
    /// requests are not reported as slow, because waiting for a lock is normal.
    pub(super) fn for_locks(&self) -> Self {
        Self { pool: Arc::clone(&self.shared.lock_pool), activity: Arc::default(), ..self.clone() }
    }

    /// Returns a clone that uses only one server: the first that answers a minimal listing.
    pub(super) async fn pinned_to_one(&self) -> Result<Self, Error> {
        let first = self.call(Request::get("/v1/files?limit=1&consistency=stale")).await?;
        // A server that has not joined yet sends no bootstrap ID, but may start to at any moment.
        // The ID cannot be checked in that case.
        let is_joining = bootstrap_id::is_before_bootstrap(&first);
        let founding = if is_joining { None } else { self.founding.clone() };
        Ok(Self { founding, ..self.with_endpoints(&[first.endpoint]) })
    }

    /// Returns a clone that uses other servers. Their scheme (HTTP or HTTPS) must be the same.
    pub(super) fn with_endpoints(&self, endpoints: &[Endpoint]) -> Self {
        Self {
            directory: Arc::new(Mutex::new(Directory::new(endpoints))),
            endpoints: endpoints.into(),
            next_server: Arc::default(),
            waits_for_servers: false,
            ..self.clone()
        }
    }

    /// Returns the configured server with this index, or the one that has replaced it.
    pub(super) fn endpoint(&self, server: usize) -> Endpoint {
        locked(&self.directory).current[server].clone()
    }

    /// Records that a request to this server has failed, and replaces the server if it has left the
    /// cluster. Returns whether it was replaced.
    pub(super) fn note_failure(&self, server: usize) -> bool {
        locked(&self.directory).note_failure(server)
    }

    pub(super) fn new_uuid(&self) -> Uuid {
        self.shared.environment.new_uuid()
    }

    /// Returns the semaphore that limits how many held locks are watched for their loss at a time.
    pub(super) fn watched_locks(&self) -> &Semaphore {
        &self.shared.watched_locks
    }

    /// Returns the configured servers.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Returns whether there is a change with an unknown outcome: a server may have received it,
    /// and its future was dropped or is still pending.
    pub fn is_in_doubt(&self) -> bool {
        if self.activity.left_in_doubt.load(Relaxed) {
            return true;
        }
        locked(&self.activity.pending_requests).iter().any(|pending| pending.is_in_doubt())
    }

    /// Describes what the latest pending request is waiting for, for a progress display. Returns
    /// `None` unless that request has waited for at least `threshold`. Time in which its body is
    /// being sent does not count.
    pub fn waiting_for(&self, threshold: Duration) -> Option<String> {
        let pending_requests = locked(&self.activity.pending_requests);
        pending_requests.last()?.waiting_for(threshold)
    }

    fn prober(&self) -> Prober {
        Prober(self.shared.environment.clone())
    }

    /// Returns how long an attempt waits without any traffic from the server before it times out.
    pub(super) fn silence(&self) -> Duration {
        SILENCE.min(self.timeout)
    }

    /// Sends a request, and retries it until it succeeds, fails permanently, or times out.
    pub(super) async fn call(&self, mut request: Request) -> Result<Answer, Error> {
        // All attempts share one idempotency key, which stays in use until the last one has ended.
        let key = request.lacks_key().then(|| self.new_key());
        if let Some(key) = &key {
            request = request.with_key(key);
        }

        let mut guard = self.track(request);
        let outcome = self.call_with_retries(&guard.pending).await;
        guard.is_finished = true;
        outcome
    }

    /// Returns an idempotency key that no request has had.
    pub(super) fn new_key(&self) -> Key<'_> {
        self.shared.keys.take(|| self.shared.environment.new_uuid())
    }

    /// Tries the servers in turn, until one succeeds or another attempt would be useless.
    async fn call_with_retries(&self, pending: &PendingRequest) -> Result<Answer, Error> {
        // Each call keeps its own position, because concurrent requests advance `self.next_server`,
        // too.
        let mut next_server =
            self.choose_server(&pending.request, self.next_server.load(Relaxed)).await;
        let mut tries = RetryState::new(&pending.request, self.endpoints.len(), self.timeout);
        tries.waits_for_servers = self.waits_for_servers;

        loop {
            let endpoint = &self.endpoint(next_server);
            let state = pending.begin_attempt(endpoint);
            let answer = self.attempt(endpoint, &pending.request, &state, tries.deadline).await;
            let failure = match answer {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };

            // If the server or a proxy does not support the form of the request, rewrite the
            // request, and try the same server again.
            let was_rewritten = pending.request.adapt_to(&failure.error);
            if was_rewritten {
                continue;
            }

            // A server that has left the cluster is replaced by a member. If the old server was
            // unreachable, try its replacement at once, without counting this attempt.
            if failure.kind != FailureKind::Permanent {
                let was_replaced = self.note_failure(next_server);
                if was_replaced && failure.kind == FailureKind::Unreachable {
                    continue;
                }
            }

            // Count the failure, and give up if no retry can help. Otherwise update `pending`, from
            // which `is_in_doubt` and `waiting_for` read the state of this request.
            tries.record_failure(failure.kind, state.last_activity().elapsed());
            if tries.is_permanent(failure.kind) {
                return Err(tries.give_up(endpoint, failure.error));
            }
            pending.maybe_applied.store(tries.in_doubt, Relaxed);
            *locked(&pending.state) = None;

            // Move on to the next server, with a pause after each round over all servers.
            // `check_retry` ends the loop if another attempt is useless, or the time is up.
            next_server = self.server_after(next_server);
            next_server = self.choose_server(&pending.request, next_server).await;
            let pause =
                tries.completed_rounds().map_or(Duration::ZERO, |round| self.backoff(round));
            tries.check_retry(endpoint, failure, pause)?;
            *locked(&pending.retry_reason) = tries.reason();
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }

    /// Registers a request as in flight until the guard is dropped.
    fn track(&self, request: Request) -> PendingGuard<'_> {
        let pending = Arc::new(PendingRequest {
            request,
            began: Instant::now(),
            state: Mutex::default(),
            retry_reason: Mutex::default(),
            maybe_applied: AtomicBool::new(false),
        });
        locked(&self.activity.pending_requests).push(Arc::clone(&pending));
        PendingGuard { client: self, pending, is_finished: false }
    }

    /// Returns the pause after every server has been tried `round` times: exponential backoff with
    /// jitter.
    fn backoff(&self, round: u32) -> Duration {
        // The limit starts from a sixteenth of `MAX_BACKOFF`, and doubles with each round.
        let limit = (MAX_BACKOFF / 16).saturating_mul(1 << round.min(5)).min(MAX_BACKOFF);
        // The pause is between half of the limit and the whole limit, in steps of 1/1024.
        let share = locked(&self.shared.rng).next_u64() % 512 + 512;
        limit * share as u32 / 1024
    }

    /// Makes the next request start at the following server, instead of the current one.
    pub(super) fn skip_server(&self) {
        self.next_server.store(self.server_after(self.next_server.load(Relaxed)), Relaxed);
    }

    /// Returns the indices of all servers, starting at the server that the next request would use.
    pub(super) fn servers(&self) -> impl Iterator<Item = usize> {
        let first = self.next_server.load(Relaxed);
        (first..self.endpoints.len()).chain(0..first)
    }

    /// Makes the next request start at the server with this index.
    pub(super) fn prefer_server(&self, server: usize) {
        self.next_server.store(server, Relaxed);
    }

    /// Chooses the server for an attempt, which is normally `server`.
    ///
    /// The exception is an `Unkeyed` request, which has no idempotency key and is unsafe to repeat.
    /// It cannot be retried elsewhere if its server hangs. It therefore goes to the first server,
    /// from `server` on, that answers a probe within the short timeout `probe::PROMPT`.
    async fn choose_server(&self, request: &Request, mut server: usize) -> usize {
        if request.idempotency == Idempotency::Unkeyed && self.endpoints.len() > 1 {
            for _ in self.endpoints() {
                if self.prober().answers(&self.endpoint(server), probe::PROMPT).await {
                    break;
                }
                server = self.server_after(server);
            }
        }
        self.next_server.store(server, Relaxed);
        server
    }

    fn server_after(&self, server: usize) -> usize {
        (server + 1) % self.endpoints.len()
    }

    /// Makes one attempt at one server, and classifies a failure for the retry loop.
    async fn attempt(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        state: &Arc<AttemptState>,
        deadline: Instant,
    ) -> Result<Answer, AttemptError> {
        let response = self.response(endpoint, request, state, deadline).await;
        // A failure to read the local content is permanent, whatever the server has responded.
        if let (Some(error), Body::Content(content, _)) = (state.failure(), &request.body) {
            let what = content.what().to_owned();
            return Err(AttemptError::new(FailureKind::Permanent, Error::Local { what, error }));
        }

        // Even an error response identifies the cluster, and may list its members.
        let mut answer = Answer::new(endpoint.clone(), response?, state.hash(), self.silence());
        self.check_bootstrap_id(&answer)
            .map_err(|it| AttemptError::new(FailureKind::Permanent, it))?;
        if let Some(members) = answer.header(SERVERS) {
            locked(&self.directory).learn(endpoint, members);
        }

        // Turn an error response into a refusal. If its body cannot be read, the status alone
        // decides whether the change may have been applied.
        if !answer.status.is_success() {
            let status = answer.status.as_u16();
            let refusal = answer.refusal().await.map_err(|reason| {
                let kind = match status {
                    500 | 504 => FailureKind::MaybeApplied,
                    _ => FailureKind::NotApplied,
                };
                let reason = format!("its error response ({status}) cannot be read: {reason}");
                AttemptError::new(kind, Error::Unavailable(reason))
            })?;
            return Err(AttemptError::new(refusal.kind(), Error::Refused(refusal)));
        }

        // A response of the wrong type may not be from a jangada server. Try another server, unless
        // the request is not safe to repeat. The kind `Unauthorized` also covers such responses.
        answer.check_media(request.wanted).map_err(|error| match request.idempotency {
            Idempotency::Unkeyed => AttemptError::new(FailureKind::Permanent, error),
            _ => AttemptError::new(FailureKind::Unauthorized, error),
        })?;

        // Read JSON and text within the attempt, so that a broken body can be retried.
        if matches!(request.wanted, Media::Json | Media::Text) {
            answer.receive().await.map_err(|reason| {
                if is_on(Bug::BrokenAnswerIsFailure) {
                    return AttemptError::new(FailureKind::Permanent, answer.invalid(reason));
                }
                let error = Error::Unavailable(format!("its response cannot be read: {reason}"));
                AttemptError::new(FailureKind::MaybeApplied, error)
            })?;
        }
        Ok(answer)
    }

    /// Sends a request and waits for the response. The deadline does not apply while the body is
    /// being sent.
    async fn response(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        state: &Arc<AttemptState>,
        deadline: Instant,
    ) -> Result<Response<ResponseBody>, AttemptError> {
        let began = Instant::now();

        // A large upload is tried at every server once, even if the first attempt has used up the
        // whole timeout. Extend the deadline, so that such a late attempt has time to connect.
        let deadline =
            if request.is_large() { deadline.max(began + self.silence()) } else { deadline };

        // Wait for a free connection for at most half of the available time. A request that was
        // sent just before the deadline would be cut off, and its outcome would be unknown.
        let connect_timeout = deadline.saturating_duration_since(began).min(self.silence()) / 2;
        let lease =
            timeout_at(began + connect_timeout, self.pool.lease(endpoint)).await.map_err(|_| {
                let reason = "all connections of this client are in use".to_owned();
                AttemptError::new(FailureKind::NotApplied, Error::Unavailable(reason))
            })?;

        let message = self.message(endpoint, request, state, deadline).map_err(|error| {
            let error = Error::InvalidRequest(format!("the request cannot be sent: {error}"));
            AttemptError::new(FailureKind::Permanent, error)
        })?;

        // Box the future of the transfer. It is large and deeply nested, and would otherwise be
        // inlined into the future of every method of the client.
        let sending: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(lease.send(message));

        // Wait for the response, unless the server hangs or stays silent for too long.
        let (kind, reason) = tokio::select! {
            biased;
            response = sending => match response {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            },
            () = self.until_hanging(endpoint, request, state) => {
                let reason = "it accepts connections, but does not respond".to_owned();
                (FailureKind::MaybeApplied, reason)
            }
            () = self.until_silent(endpoint, request, state, deadline) => {
                // A request is "cut short" if part of its upload is still unsent. Any other request
                // may have reached the server in full, so the server may have applied it.
                if !request.is_cut_short(state) {
                    let endpoint = endpoint.clone();
                    let within = began.elapsed();
                    let error = Error::Timeout { endpoint, within };
                    return Err(AttemptError::new(FailureKind::MaybeApplied, error));
                }

                // The upload has stalled. A large upload "asks first": it holds its content back
                // until the server responds with `100 Continue`. Some proxies never send that
                // response (RFC 9110, section 10.1.1). So if nothing was sent although the server
                // is alive, the next attempt sends the content without asking.
                let awaits_continue = request.asks_first() && state.sent() == 0;
                if awaits_continue && self.prober().answers(endpoint, probe::PROMPT).await {
                    request.stop_asking();
                }
                (FailureKind::MaybeApplied, "it stopped reading the request".to_owned())
            }
        };

        // A server does not apply a change with an incomplete content, so the outcome is known.
        if kind == FailureKind::MaybeApplied && request.is_cut_short(state) {
            let sent = state.sent();
            let size = request.size();
            let reason = format!("{reason}, after {sent} of {size} bytes");
            return Err(AttemptError::new(FailureKind::NotApplied, Error::Unavailable(reason)));
        }
        Err(AttemptError::new(kind, Error::Unavailable(reason)))
    }

    /// Completes if the server ignores a probe while another server answers one. Otherwise it never
    /// completes. The caller races this future against the response.
    async fn until_hanging(&self, endpoint: &Endpoint, request: &Request, state: &AttemptState) {
        // Most responses arrive within this time, so most requests cause no probe.
        sleep(probe::PROMPT).await;

        // Do not probe if the server has shown that it is alive by responding with `100 Continue`
        // (`is_taken`), or if the request could not move to another server anyway.
        let can_fail_over = request.idempotency != Idempotency::Unkeyed && self.endpoints.len() > 1;
        if request.is_taken(state) || !can_fail_over {
            return pending().await;
        }

        // During a long poll the server is probed repeatedly, and otherwise only once.
        let others = locked(&self.directory).current.clone();
        while !self.prober().hangs(endpoint, &others).await {
            match request.waits_until {
                Some(_) => sleep(PROBE_INTERVAL).await,
                None => pending().await,
            }
        }
    }

    /// Completes when the attempt has timed out: it has made no progress for `self.silence()`, and
    /// the server is not known to be busy with it. The caller races this future against the
    /// response. The `deadline` ends the wait only while no part of the content has been sent.
    async fn until_silent(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        state: &AttemptState,
        deadline: Instant,
    ) {
        let idle_timeout = self.silence();

        // The idle time counts from the last activity, or from the end of a long poll.
        let mut idle_since = state.last_activity();
        if let Some(poll_end) = request.waits_until {
            idle_since = idle_since.max(poll_end);
        }

        // A request such as a copy reuses stored data, which the server verifies before it
        // responds. This is the time by which even a slow disk has finished that.
        let verified_by = || {
            let seconds = request.reused_bytes.load(Relaxed) / SLOWEST_DISK;
            state.last_activity() + Duration::from_secs(seconds)
        };

        loop {
            // Sleep until the timeout, and start over if more of the body was sent meanwhile.
            let until = idle_since + idle_timeout;
            let deadline = deadline.max(verified_by());
            sleep_until(if state.sent() == 0 { until.min(deadline) } else { until }).await;
            let activity = state.last_activity();
            if activity > idle_since {
                idle_since = activity;
                continue;
            }

            // A silent server may just be busy. Keep waiting if it responds to a probe, and one of
            // these explains its silence:
            // - It may still be replicating the bytes that were sent.
            // - It may still be verifying the stored data that the request reuses.
            // - The request is marked as slow, and its upload has begun. No time limit applies.
            // - The request is marked as slow, or makes the server hash a content before it
            //   responds, and the deadline has not passed.
            let may_be_replicating = activity.elapsed().as_secs() < state.sent() / SLOWEST_CLUSTER;
            let is_busy = may_be_replicating
                || Instant::now() < verified_by()
                || (request.is_slow && state.sent() > 0)
                || ((request.wants_hash || request.is_slow) && Instant::now() < deadline);
            let is_busy_and_alive = is_busy && self.prober().answers(endpoint, idle_timeout).await;

            // On a slow link, the probe may time out because it is queued behind the upload. So
            // keep waiting, too, if the upload has advanced during the probe.
            if !is_busy_and_alive && state.last_activity() == activity {
                return;
            }
            idle_since = Instant::now();
        }
    }

    /// Builds the method, the target and the headers for an attempt that begins now.
    fn message_head(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        deadline: Instant,
    ) -> http::request::Builder {
        let mut head = http::Request::builder()
            .method(&request.method)
            .uri(format!("{}{}", endpoint.path(), request.current_target()))
            .header(HOST, endpoint.host_header())
            .header(ACCEPT_ENCODING, "identity")
            .header(USER_AGENT, concat!("jangada/", env!("CARGO_PKG_VERSION")));

        if let Some(token) = &self.shared.authorization {
            head = head.header(AUTHORIZATION, token);
        }
        if locked(&self.directory).is_outdated() {
            // Ask the server to list the addresses of the members in its response.
            head = head.header(SERVERS, "?");
        }
        if self.is_restoring {
            head = head.header(RESTORE, "1");
        }
        for (name, value) in &request.headers {
            head = head.header(name, value);
        }

        // Tell the server how to respond, and how much time it has.
        let left = deadline.saturating_duration_since(Instant::now());
        if request.wants_hash {
            head = head.header("prefer", "hash");
        }
        if request.asks_first() {
            head = head.header(EXPECT, "100-continue");
        } else if left < SILENCE && !request.is_large() {
            // Ask the server to give up shortly before the client does. Its error response can then
            // say that nothing was changed, whereas a timeout would leave the outcome unknown.
            let wait = left.saturating_sub(REFUSAL_TIME).as_secs();
            head = head.header("prefer", format!("wait={wait}"));
        }
        head
    }

    /// Builds the HTTP request for an attempt that begins now.
    fn message(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        state: &Arc<AttemptState>,
        deadline: Instant,
    ) -> http::Result<http::Request<RequestBody>> {
        let mut message = self.message_head(endpoint, request, deadline).body(())?;
        let body = match &request.body {
            Body::Nothing => RequestBody::Small(Bytes::new()),
            Body::Text(text) => RequestBody::Small(text.clone().into()),
            Body::Content(content, meter) => {
                let mut upload = UploadBody::new(content.clone(), Arc::clone(state), meter.clone());
                if request.asks_first() {
                    upload.wait_for_continue(&mut message);
                }
                RequestBody::Upload(upload)
            }
        };

        // Set `Content-Length` explicitly. hyper omits the header for an empty body, and some
        // proxies refuse a request other than `GET` that lacks it.
        if request.method != Method::GET {
            message.headers_mut().insert(CONTENT_LENGTH, body.left().into());
        }
        Ok(message.map(|()| body))
    }

    /// Sends a request to one server, without retries.
    pub(super) async fn call_once(
        &self,
        endpoint: &Endpoint,
        request: Request,
    ) -> Result<Answer, Error> {
        let deadline = Instant::now() + self.silence();
        let is_change = request.idempotency != Idempotency::ReadOnly;
        let mut guard = self.track(request);
        let state = guard.pending.begin_attempt(endpoint);
        let answer = self.attempt(endpoint, &guard.pending.request, &state, deadline).await;
        guard.is_finished = true;

        // Report an unknown outcome if a change may have been applied. An error response is passed
        // on as it is.
        answer.map_err(|AttemptError { error, kind }| match error {
            Error::Refused(_) => error,
            _ => error.or_unknown(kind == FailureKind::MaybeApplied && is_change),
        })
    }
}

/// Methods of [`Client`] for jangada's own crates. They are not part of the public API.
#[ext(ClientTuningExt)]
pub impl Client {
    /// Returns a client whose listings request this many files per page.
    fn with_page_size(&self, page_size: usize) -> Self {
        Self { page_size, ..self.clone() }
    }

    /// If `waits` is set, the returned client keeps trying until its timeout even if no server
    /// accepts a connection. This is for users who set a timeout explicitly, for example to wait
    /// for servers that are starting.
    fn waiting_for_servers(self, waits: bool) -> Self {
        Self { waits_for_servers: waits, ..self }
    }
}

impl PendingRequest {
    fn begin_attempt(&self, endpoint: &Endpoint) -> Arc<AttemptState> {
        let state = AttemptState::new(endpoint.clone());
        *locked(&self.state) = Some(Arc::clone(&state));
        state
    }

    /// Describes what this request is waiting for, if it has waited for at least `threshold`.
    fn waiting_for(&self, threshold: Duration) -> Option<String> {
        let state = locked(&self.state);
        let waiting_since = match state.as_ref() {
            // An upload counts as waiting only since it last sent something.
            Some(attempt) if attempt.sent() > 0 => attempt.last_activity(),
            _ => self.began,
        };
        if waiting_since.elapsed() < threshold {
            return None;
        }

        let reason = locked(&self.retry_reason).clone();
        reason.or_else(|| Some(format!("no response from {} yet", state.as_ref()?.endpoint)))
    }

    /// Returns whether a server may have applied this request. A change whose content was not sent
    /// completely is never applied.
    fn is_in_doubt(&self) -> bool {
        if is_on(Bug::DroppedChangeNotInDoubt) {
            return self.maybe_applied.load(Relaxed);
        }
        if self.request.idempotency == Idempotency::ReadOnly {
            return false;
        }

        // Either an earlier attempt or the current one may have reached a server.
        let is_sent = |state: &Arc<AttemptState>| !self.request.is_cut_short(state);
        self.maybe_applied.load(Relaxed) || locked(&self.state).as_ref().is_some_and(is_sent)
    }
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        if !self.is_finished && self.pending.is_in_doubt() {
            self.client.activity.left_in_doubt.store(true, Relaxed);
        }
        let mut pending_requests = locked(&self.client.activity.pending_requests);
        pending_requests.retain(|pending| !Arc::ptr_eq(pending, &self.pending));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a program prints may end up in a log.
    #[test]
    fn debug_leaves_the_token_out() {
        let options = Options { token: Some("secret".to_owned()), ..Options::default() };
        assert!(!format!("{options:?}").contains("secret"));
    }

    /// Many tasks may share a client, and each of their watches keeps a connection.
    #[tokio::test(start_paused = true)]
    async fn a_change_that_gets_no_connection_has_not_been_made() {
        let endpoints = vec!["127.0.0.1:1".parse().unwrap()];
        let client = Client::new(Options { endpoints, ..Options::default() }).unwrap();
        let mut leases = Vec::new();
        for _ in 0..CONNECTIONS {
            leases.push(client.pool.lease(&client.endpoints[0]).await);
        }
        let error = client.transfer(None).await.unwrap_err();
        assert!(matches!(&error, Error::Unavailable(why) if why.contains("in use")), "{error:?}");
    }
}
