//! Defines the [`Client`], and the loop that its requests go through: choose a server, make an
//! attempt, and move to the next server if the attempt fails. All attempts at a change carry the
//! same idempotency key. `retry.rs` decides when to give up.

pub(crate) mod answer;
mod bootstrap_id;
mod directory;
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
use http::{HeaderName, HeaderValue, Method, Response};
use jangada_files::LockToken;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use uuid::Uuid;

use self::directory::Directory;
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
    /// No authority and no token; requests are retried for 30 s. The endpoints must be given.
    fn default() -> Self {
        let timeout = Duration::from_secs(30);
        Self { endpoints: Vec::new(), authority: None, token: None, timeout }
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
    /// Whether it keeps trying until the timeout even if no server accepts a connection.
    waits_for_servers: bool,
    /// How many files a list asks for at a time.
    pub(super) page_size: usize,
    /// The fencing token that is attached to every change.
    pub(super) fence: Option<LockToken>,
    /// The bootstrap ID that responses must carry, or `None` if it is not checked.
    founding: Option<bootstrap_id::Expected>,
    /// Whether its requests belong to a restore.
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
    watched_locks: Semaphore,
    /// The idle UUIDs for idempotency keys, each with the last sequence number that it used. A key
    /// has the form `UUID:NUMBER`. Concurrent changes use different UUIDs: the cluster remembers
    /// only the last 128 numbers of each, so many short changes could evict the number of a long
    /// one.
    keys: Mutex<Vec<(Uuid, u64)>>,
    rng: Mutex<ChaCha8Rng>,
}

/// Tracks a client's requests, for `Client::is_in_doubt` and `Client::waiting_for`.
#[derive(Default)]
struct Activity {
    pending_requests: Mutex<Vec<Arc<PendingRequest>>>,
    /// The future of a change was dropped after a server may have received it.
    left_in_doubt: AtomicBool,
}

/// A request in flight, across all of its attempts.
struct PendingRequest {
    request: Request,
    began: Instant,
    /// The progress of the current attempt, or `None` between attempts.
    state: Mutex<Option<Arc<AttemptState>>>,
    /// Why an earlier attempt failed.
    retry_reason: Mutex<Option<String>>,
    /// The request is a change, and a server may have received an earlier attempt.
    maybe_applied: AtomicBool,
}

/// Removes a request from those in flight when it is dropped.
struct PendingGuard<'a> {
    client: &'a Client,
    pending: Arc<PendingRequest>,
    /// The request ran to completion, rather than being cancelled.
    answered: bool,
}

/// How long a server may be silent before the next one is tried, unless it is known to hang: longer
/// than the server's own timeout for requests.
const SILENCE: Duration = Duration::from_secs(8);
/// The lowest rate, in bytes per second, at which a server that answers probes is expected to
/// replicate an upload. Kernels and proxies buffer megabytes of the upload, so the client sees no
/// progress in the meantime. If replication really stalls, the server reports an error.
const SLOWEST_CLUSTER: u64 = 4096;
/// The lowest rate, in bytes per second, at which a server is expected to verify stored bytes.
const SLOWEST_DISK: u64 = 1 << 20;
/// The time reserved for a server's error response to arrive, after the server's own time limit.
const REFUSAL_TIME: Duration = Duration::from_millis(500);
/// The longest pause before the next round over all servers; the first is a sixteenth of that.
const MAX_BACKOFF: Duration = Duration::from_millis(800);
/// How often a server is probed while a request waits there.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// The most locks of a client that are watched, each over a connection of its own.
const WATCHED_LOCKS: usize = 256;
/// The most connections in use at a time: for files, and for locks.
const CONNECTIONS: usize = 100;
const LOCK_CONNECTIONS: usize = 1 << 16;

/// Creates a client as [`Client::new`] does, in another environment than the operating system.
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
            keys: Mutex::default(),
            rng: Mutex::new(ChaCha8Rng::seed_from_u64(environment.new_uuid().as_u64_pair().1)),
            environment,
        });

        let next_server = Arc::default();
        let activity = Arc::default();
        let page_size = PAGE;
        let fence = None;
        let founding = None;
        Ok(Self {
            pool,
            directory: Arc::new(Mutex::new(Directory::new(&endpoints))),
            endpoints,
            next_server,
            timeout,
            waits_for_servers: false,
            page_size,
            fence,
            founding,
            is_restoring: false,
            shared,
            activity,
        })
    }

    /// Returns a clone whose requests are retried for this long, in place of [`Options::timeout`].
    /// It shares the connections of this client, and so its time limit for opening one.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, waits_for_servers: false, ..self.clone() }
    }

    /// Returns the same client, which changes files only while the lock with this token is held.
    /// Otherwise a change is refused with `lock_lost`. The check and the change are one step.
    pub fn if_lock(&self, token: LockToken) -> Self {
        Self { fence: Some(token), ..self.clone() }
    }

    /// Returns a clone whose requests are marked as part of a restore. A cluster whose data is
    /// missing serves only such requests.
    pub(super) fn for_restore(&self) -> Self {
        Self { is_restoring: true, ..self.clone() }
    }

    /// Returns a client for requests about locks. It uses their own connections, and its requests
    /// are not reported as slow, because waiting for a lock is normal.
    pub(super) fn for_locks(&self) -> Self {
        Self { pool: Arc::clone(&self.shared.lock_pool), activity: Arc::default(), ..self.clone() }
    }

    /// A client that uses only one server: the first that answers.
    pub(super) async fn pinned_to_one(&self) -> Result<Self, Error> {
        let first = self.call(Request::get("/v1/files?limit=1&consistency=stale")).await?;
        // A server that has not joined yet sends no bootstrap ID, but may start to at any moment.
        // The ID cannot be checked in that case.
        let is_joining = bootstrap_id::is_before_bootstrap(&first);
        let founding = if is_joining { None } else { self.founding.clone() };
        Ok(Self { founding, ..self.with_endpoints(&[first.endpoint]) })
    }

    /// Returns the same client for other servers, which must have the same scheme.
    pub(super) fn with_endpoints(&self, endpoints: &[Endpoint]) -> Self {
        let directory = Arc::new(Mutex::new(Directory::new(endpoints)));
        let endpoints = endpoints.into();
        let next_server = Arc::default();
        Self { endpoints, directory, next_server, waits_for_servers: false, ..self.clone() }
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

    /// A permit for each lock that may be watched.
    pub(super) fn watched_locks(&self) -> &Semaphore {
        &self.shared.watched_locks
    }

    /// The configured servers.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Whether there is a change with an unknown outcome: a server may have received it, and its
    /// future was dropped or is still pending.
    pub fn is_in_doubt(&self) -> bool {
        let in_doubt =
            || locked(&self.activity.pending_requests).iter().any(|pending| pending.is_in_doubt());
        self.activity.left_in_doubt.load(Relaxed) || in_doubt()
    }

    /// Describes what the latest request waits for, if it has waited for `long`. Time in which its
    /// body is being sent does not count.
    pub fn waiting_for(&self, long: Duration) -> Option<String> {
        let pending_requests = locked(&self.activity.pending_requests);
        pending_requests.last()?.waiting_for(long)
    }

    fn prober(&self) -> Prober {
        Prober(self.shared.environment.clone())
    }

    /// How long a server may be silent.
    pub(super) fn silence(&self) -> Duration {
        SILENCE.min(self.timeout)
    }

    /// Sends a request, and retries it until it succeeds, fails permanently, or times out.
    pub(super) async fn call(&self, mut request: Request) -> Result<Answer, Error> {
        // All attempts share one idempotency key: an idle UUID with its next number, or a new UUID.
        let key = if request.idempotency == Idempotency::Keyed {
            let idle = locked(&self.shared.keys).pop();
            match idle {
                Some((uuid, last)) => Some((uuid, last + 1)),
                None => Some((self.shared.environment.new_uuid(), 1)),
            }
        } else {
            None
        };
        if let Some((uuid, number)) = key {
            let key = format!("{uuid}:{number}");
            request.headers.push((HeaderName::from_static("idempotency-key"), key));
        }

        let mut guard = self.track(request);
        let outcome = self.call_with_retries(&guard.pending).await;
        guard.answered = true;

        // The UUID becomes idle again.
        locked(&self.shared.keys).extend(key);
        outcome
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
                Err(failure) if pending.request.adapt_to(&failure.error) => continue,
                Err(failure) => failure,
            };

            // An unreachable server that has left the cluster is replaced by a member, and the
            // attempt does not count.
            if failure.kind != FailureKind::Permanent
                && self.note_failure(next_server)
                && failure.kind == FailureKind::Unreachable
            {
                continue;
            }
            tries.record_failure(failure.kind, state.last_activity().elapsed());
            if tries.is_permanent(failure.kind) {
                return Err(tries.give_up(endpoint, failure.error));
            }
            pending.maybe_applied.store(tries.in_doubt, Relaxed);
            *locked(&pending.state) = None;

            // Move on to the next server, with a pause after each round over all servers.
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
        PendingGuard { client: self, pending, answered: false }
    }

    /// The pause before the next round over all servers: exponential backoff with jitter.
    fn backoff(&self, round: u32) -> Duration {
        let limit = (MAX_BACKOFF / 16).saturating_mul(1 << round.min(5)).min(MAX_BACKOFF);
        // The pause is between half of the limit and the whole limit, in steps of 1/1024.
        let share = locked(&self.shared.rng).next_u64() % 512 + 512;
        limit * share as u32 / 1024
    }

    pub(super) fn skip_server(&self) {
        self.next_server.store(self.server_after(self.next_server.load(Relaxed)), Relaxed);
    }

    /// The indices of all servers, beginning with that for the next request.
    pub(super) fn servers(&self) -> impl Iterator<Item = usize> {
        let first = self.next_server.load(Relaxed);
        (first..self.endpoints.len()).chain(0..first)
    }

    pub(super) fn prefer_server(&self, server: usize) {
        self.next_server.store(server, Relaxed);
    }

    /// Chooses the server for an attempt, which is normally `server`. A request that is unsafe to
    /// repeat cannot be retried elsewhere if its server hangs. It therefore goes to the first
    /// server, from `server` on, that answers a probe.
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

    fn server_after(&self, next_server: usize) -> usize {
        (next_server + 1) % self.endpoints.len()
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

        // If the body of an error cannot be read, its status decides whether the change may have
        // been applied.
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
        // the request is not safe to repeat.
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
        // Large contents are offered to every server, even late, so there must be time to connect.
        let deadline =
            if request.is_large() { deadline.max(began + self.silence()) } else { deadline };
        // Wait for a connection for only half of the time. A request that got one at the last
        // moment would be cut off, with an unknown outcome.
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

        // The futures of all calls would otherwise contain this one, which is large and deep.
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
                if !request.is_cut_short(state) {
                    let endpoint = endpoint.clone();
                    let within = began.elapsed();
                    let silence = Error::Timeout { endpoint, within };
                    return Err(AttemptError::new(FailureKind::MaybeApplied, silence));
                }
                // Some proxies never say `100 Continue` (RFC 9110, section 10.1.1).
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

    /// Completes if the server hangs while another one answers. Sends nothing if the response is
    /// prompt.
    async fn until_hanging(&self, endpoint: &Endpoint, request: &Request, state: &AttemptState) {
        sleep(probe::PROMPT).await;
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

    /// Completes when the server has been silent for too long. The deadline applies only until a
    /// part of the body is sent.
    async fn until_silent(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        state: &AttemptState,
        deadline: Instant,
    ) {
        let silence = self.silence();
        let mut heard = state.last_activity();
        heard = request.waits_until.map_or(heard, |until| until.max(heard));
        // The time by which even a slow disk has verified the stored data that the request reuses.
        let verified_by = || {
            let seconds = request.reused_bytes.load(Relaxed) / SLOWEST_DISK;
            state.last_activity() + Duration::from_secs(seconds)
        };

        loop {
            let until = heard + silence;
            let deadline = deadline.max(verified_by());
            sleep_until(if state.sent() == 0 { until.min(deadline) } else { until }).await;
            let activity = state.last_activity();
            if activity > heard {
                heard = activity;
                continue;
            }

            // The server may be silent because it is replicating or verifying data. Keep waiting if
            // that is plausible and it responds to a probe.
            let may_be_replicating = activity.elapsed().as_secs() < state.sent() / SLOWEST_CLUSTER;
            let is_busy = may_be_replicating
                || Instant::now() < verified_by()
                || (request.is_slow && state.sent() > 0)
                || ((request.wants_hash || request.is_slow) && Instant::now() < deadline);
            let answers = is_busy && self.prober().answers(endpoint, silence).await;
            // On a slow link, the probe waits behind the content.
            if !answers && state.last_activity() == activity {
                return;
            }
            heard = Instant::now();
        }
    }

    /// Builds the HTTP request for an attempt that begins now.
    fn message(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        state: &Arc<AttemptState>,
        deadline: Instant,
    ) -> http::Result<http::Request<RequestBody>> {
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
            // The server has to give up first: without its refusal, the outcome would be unknown.
            let wait = left.saturating_sub(REFUSAL_TIME).as_secs();
            head = head.header("prefer", format!("wait={wait}"));
        }

        let mut message = head.body(())?;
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

        // hyper leaves out a length of 0, without which some proxies refuse a change.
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
        let changes = request.idempotency != Idempotency::ReadOnly;
        let mut guard = self.track(request);
        let state = guard.pending.begin_attempt(endpoint);
        let answer = self.attempt(endpoint, &guard.pending.request, &state, deadline).await;
        guard.answered = true;
        answer.map_err(|AttemptError { error, kind }| match error {
            Error::Refused(_) => error,
            _ => error.or_unknown(kind == FailureKind::MaybeApplied && changes),
        })
    }
}

/// The methods of [`Client`] that are for the other crates, and not for programs.
#[ext(ClientTuningExt)]
pub impl Client {
    /// Returns a client whose lists ask for this many files at a time.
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

    fn waiting_for(&self, long: Duration) -> Option<String> {
        let state = locked(&self.state);
        let moving = state.as_ref().filter(|state| state.sent() > 0);
        if moving.map_or(self.began, |state| state.last_activity()).elapsed() < long {
            return None;
        }
        let reason = locked(&self.retry_reason).clone();
        reason.or_else(|| Some(format!("no response from {} yet", state.as_ref()?.endpoint)))
    }

    /// Whether a server may have applied this request. A change whose content was not sent
    /// completely is never applied.
    fn is_in_doubt(&self) -> bool {
        if is_on(Bug::DroppedChangeNotInDoubt) {
            return self.maybe_applied.load(Relaxed);
        }
        let is_sent = |state: &Arc<AttemptState>| !self.request.is_cut_short(state);
        let changes = self.request.idempotency != Idempotency::ReadOnly;
        changes
            && (self.maybe_applied.load(Relaxed)
                || locked(&self.state).as_ref().is_some_and(is_sent))
    }
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        if !self.answered && self.pending.is_in_doubt() {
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
