//! Routes a client's request to the leader, for any state machine.
//!
//! A [`Requester`] asks one server after the other, follows their hints about the leader, and
//! retries until its timeout. It keeps track of whether a failed write may have been applied. The
//! [`StateMachineClient`] and the file store's [`Client`](crate::Client) are both built on it.
//!
//! - An *attempt* sends the request to one server, the *target*, and waits for its answer.
//! - The *known leader* is the leader according to a server in the client's own process. A client
//!   in another process has none, and finds the leader only through the hints in refusals.
//! - A chunk of an upload needs a *permit* from the upload window, which limits the bytes in
//!   flight.

#[cfg(feature = "tcp")]
pub(crate) mod connection;
mod slow_query;
pub(crate) mod state_machine;
mod transport;
pub(crate) mod upload_window;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_net::{CallError, Request, Response};
use jangada_raft::internal::majority;
use jangada_raft::internal::prelude::*;
use jangada_raft::{MachineName, Refusal, ServerId};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::messages::call::Call;
use crate::runtime::clock::Clock;
pub use state_machine::StateMachineClient;
pub(crate) use transport::ClientTransport;
#[cfg(feature = "tcp")]
pub(crate) use transport::PortableTransport;
use upload_window::{Permit, UploadWindow};

/// Sends opaque requests to one server after another, until one of them answers.
pub(crate) struct Requester {
    pub(crate) transport: Rc<dyn ClientTransport>,
    pub(crate) clock: Clock,
    pub(crate) rng: RefCell<ChaCha8Rng>,
    /// The server to ask next: usually the one that answered last, or was named as the leader.
    target: Cell<Option<ServerId>>,
    /// How long to keep trying a request, unless its `Attempts` has another timeout.
    pub(crate) timeout: Cell<Duration>,
    /// Whether to send some requests twice, to test deduplication.
    pub(crate) duplicates_requests: Cell<bool>,
    /// The state machine that the requests are for. If `None`, the transport's own one is assumed.
    machine: Option<MachineName>,
    /// The window for uploads, unless the transport has one for all its clients.
    own_window: UploadWindow,
}

/// The retry policy of a request: which servers it is sent to, and when the client gives up.
#[derive(Clone, Copy)]
pub(crate) struct Attempts {
    /// The only server to ask; without it, the client looks for the leader.
    pub(crate) pinned: Option<ServerId>,
    /// Whether to give up instead of retrying when a write may have been applied. Each attempt may
    /// then take the whole timeout.
    pub(crate) at_most_once: bool,
    /// How long to retry a request that is refused, if that is less than the timeout.
    pub(crate) retry_timeout: Duration,
    /// How long to wait for one server, unless it is the known leader or its link is busy.
    pub(crate) per_server: Duration,
    /// The timeout of the whole request, if it overrides `Requester::timeout`.
    pub(crate) timeout: Option<Duration>,
    /// Whether to probe the server during a query, and keep waiting while it reports that it is
    /// running the query.
    pub(crate) probes: bool,
}

impl Attempts {
    /// The default policy: ask any server, and retry as often as the timeout allows.
    pub(crate) const UNLIMITED: Self = Self {
        pinned: None,
        at_most_once: false,
        retry_timeout: Duration::MAX,
        per_server: ATTEMPT_TIMEOUT,
        timeout: None,
        probes: false,
    };
}

/// One attempt at a request.
struct Attempt<'a> {
    target: ServerId,
    /// The known leader at the start of the attempt.
    known: Option<ServerId>,
    attempts: Attempts,
    /// The request's place in the upload window, if it is a chunk.
    permit: Option<&'a Permit<'a>>,
}

/// The informative errors of a request's attempts so far. The error of the last attempt may say
/// little, for example only who the leader is, so one of these may be reported instead.
#[derive(Default)]
struct EarlierErrors {
    /// The first refusal because of a full disk.
    disk_full: Option<NotDone>,
    /// The latest refusal that did not name a leader.
    last_refusal: Option<NotDone>,
    /// The latest error about a server with a different state machine or bootstrap ID.
    last_mismatch: Option<NotDone>,
}

impl EarlierErrors {
    /// Records a refusal by `server`. Returns the error to report if this attempt is the last.
    fn record_refusal(&mut self, server: ServerId, refusal: Refusal) -> NotDone {
        let refused = NotDone::Refused { server, refusal };
        if refusal == Refusal::DiskFull {
            self.disk_full = self.disk_full.or(Some(refused));
        }
        if leader_named_by(refusal).is_none() {
            self.last_refusal = Some(refused);
        }
        self.disk_full.unwrap_or(refused)
    }

    /// Records that `server` was unreachable, or was skipped because of `mismatch`. Returns the
    /// error to report if this attempt is the last.
    fn record_unreachable(&mut self, server: ServerId, mismatch: Option<NotDone>) -> NotDone {
        self.last_mismatch = mismatch.or(self.last_mismatch);
        self.last_refusal.or(self.last_mismatch).unwrap_or(NotDone::Down(server))
    }
}

/// Returns the server that a refusal names as the current or the next leader.
fn leader_named_by(refusal: Refusal) -> Option<ServerId> {
    match refusal {
        Refusal::NotLeader(leader) | Refusal::HandingOver(leader) => Some(leader),
        _ => None,
    }
}

/// A time limit that progress can renew.
pub(crate) struct Timeout {
    pub(crate) from: Instant,
    pub(crate) length: Duration,
}

impl Timeout {
    pub(crate) fn end(&self) -> Instant {
        // Cap the length, because adding a huge duration to an `Instant` would overflow.
        self.from + self.length.min(Duration::from_secs(1 << 30))
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.from.elapsed() >= self.length
    }

    /// Moves the start forward to `at`. Does nothing if `at` is `None` or earlier than the start.
    fn restart(&mut self, at: Option<Instant>) {
        if let Some(at) = at {
            self.from = at.max(self.from);
        }
    }
}

/// The outcome of a request.
pub(crate) struct Outcome {
    /// The response, or the reason why the client gave up.
    pub(crate) answered: Result<Response, NotDone>,
    /// Whether a server received the write and did not answer. The write may then be applied,
    /// whatever other servers say.
    pub(crate) maybe_applied: bool,
}

/// Why a command or a query failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    /// The cluster did not accept it: it was not applied, and will not be.
    #[error("not done: {0}")]
    NotDone(NotDone),
    /// The command may have been applied, or may still be.
    #[error(
        "outcome unknown: a server received the command and did not respond; it may have been \
         applied, or may still be"
    )]
    Unknown,
}

/// Why the cluster did not accept a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotDone {
    /// Too few voters are up to elect a leader.
    #[error(
        "no quorum: {up} of {servers} servers are up, {needed} are needed; start some",
        needed = majority(*servers)
    )]
    NoQuorum {
        /// Voters that are up.
        up: usize,
        /// All voters.
        servers: usize,
    },
    /// A server refused.
    #[error("{server} refuses: {refusal}")]
    Refused {
        /// The server.
        server: ServerId,
        /// The reason.
        refusal: Refusal,
    },
    /// The server that was asked last is down.
    #[error("{0} is down")]
    Down(ServerId),
    /// The client runs in the process of a server that was removed from the cluster, so the members
    /// refuse its calls.
    #[error("{0} is not a member of the cluster: use another server")]
    NotMember(ServerId),
    /// No server confirmed a chunk of an upload in time.
    #[error("the upload was interrupted: no server confirmed one of its chunks; load it again")]
    UploadLost,
    /// No server answered in time.
    #[error("no answer in {:.1} s", .0.as_secs_f64())]
    Timeout(Duration),
    /// A server does not run the state machine that the client is for.
    #[error(
        "{server} {}, but this client is for {}: check the addresses",
        runs.map_or("reports no state machine".to_owned(), |it| format!("runs {}", it.described())),
        wanted.described()
    )]
    #[non_exhaustive]
    OtherMachine {
        /// The server.
        server: ServerId,
        /// Its state machine; `None` if it reports none, as in release 0.1.0 (2026-12-25).
        runs: Option<MachineName>,
        /// The client's machine.
        wanted: MachineName,
    },
    /// The cluster has been bootstrapped again since this client's connection got its first answer.
    /// The client's sessions and log indexes would mean something else in the new cluster.
    #[error(
        "{server} has a different bootstrap ID than the cluster that this client used before: the \
         cluster was bootstrapped again, and has none of the earlier data. Open a new connection \
         to use it"
    )]
    #[non_exhaustive]
    OtherCluster {
        /// The server.
        server: ServerId,
    },
}

impl NotDone {
    /// Returns `OtherMachine` if `server`, whose state machine is `runs`, cannot serve a client of
    /// the state machine `wanted`.
    pub(crate) fn of_machine(
        server: ServerId,
        runs: Option<MachineName>,
        wanted: MachineName,
    ) -> Option<Self> {
        if wanted.admits(runs) { None } else { Some(Self::OtherMachine { server, runs, wanted }) }
    }
}

/// How long a client keeps trying by default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client waits for a server before it asks another. It keeps waiting for the known
/// leader, and while the link is moving data, because a retry would only queue behind the first
/// attempt.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
/// A link counts as busy if it has moved data within this time.
pub(crate) const BUSY_WITHIN: Duration = Duration::from_millis(500);
/// How long an at-most-once write keeps waiting for the old leader after another server has become
/// the leader. After a leadership transfer, the old leader may still send a refusal. That proves
/// that the write was not applied, whereas giving up would leave its outcome unknown.
const LAST_ANSWER_TIME: Duration = Duration::from_millis(100);
/// The longest pause between two attempts.
pub(crate) const MAX_RETRY_DELAY: Duration = Duration::from_millis(40);
/// How long a client keeps trying if its own server is not a member. The server may have just been
/// added.
const NON_MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

impl Requester {
    pub(crate) fn new(transport: Rc<dyn ClientTransport>, clock: Clock, rng: ChaCha8Rng) -> Self {
        Self {
            transport,
            clock,
            rng: RefCell::new(rng),
            target: Cell::new(None),
            timeout: Cell::new(DEFAULT_TIMEOUT),
            duplicates_requests: Cell::new(false),
            machine: None,
            own_window: UploadWindow::default(),
        }
    }

    /// Makes the requester skip all servers that do not run `machine`.
    pub(crate) fn only_for(self, machine: MachineName) -> Self {
        Self { machine: Some(machine), ..self }
    }

    /// Returns another requester with the same transport and timeout, and random numbers of its
    /// own.
    pub(crate) fn fork(&self) -> Self {
        let rng = ChaCha8Rng::from_rng(&mut *self.rng.borrow_mut());
        Self { timeout: self.timeout.clone(), ..Self::new(self.transport.clone(), self.clock, rng) }
    }

    /// Asks one server after the other, until one answers or the timeout expires. `permit` is for a
    /// chunk of an upload, whose timeout restarts whenever an earlier chunk is confirmed.
    pub(crate) async fn call<'a>(
        &'a self,
        request: Request,
        attempts: Attempts,
        mut permit: Option<Permit<'a>>,
    ) -> Outcome {
        let Attempts { pinned, at_most_once, retry_timeout, .. } = attempts;
        let chunk_bytes = permit.as_ref().map(|it| it.bytes);
        let mut maybe_applied = false;
        let began = Instant::now();
        let length = attempts.timeout.unwrap_or(self.timeout.get());
        let mut timeout = Timeout { from: began, length };

        let mut errors = EarlierErrors::default();
        let mut known_leader = None;
        let answered = loop {
            // Make one attempt. Prefer a leader that has become known since the previous attempt,
            // and skip a server that has a different state machine or bootstrap ID (a mismatch).
            let previous_leader = known_leader;
            known_leader = self.known_leader();
            let new_leader = if known_leader == previous_leader { None } else { known_leader };
            let target = self.target(pinned.or(new_leader));
            let attempt =
                Attempt { target, known: known_leader, attempts, permit: permit.as_ref() };
            let target_mismatch = self.transport.mismatch(target, self.machine);
            let answer = match target_mismatch {
                Some(_) => Err(CallError::Unreachable),
                None => self.call_server(attempt, &request, &mut timeout).await,
            };

            // Release the permit even if the attempt has failed, so that other chunks need not wait
            // while this one backs off.
            if answer.is_ok()
                && let Some(permit) = permit.take()
            {
                permit.confirm();
            }
            drop(permit);

            // Determine which server to ask next, and which error to report if this attempt is the
            // last.
            let mut leader_hint = None;
            let mut next_target = None;
            let reason = match answer {
                Ok(answered) => {
                    self.target.set(Some(target));
                    break Ok(answered);
                }
                // Every server would refuse this request, so a retry is pointless.
                Err(CallError::Refused(refusal @ Refusal::TooLarge)) => {
                    break Err(NotDone::Refused { server: target, refusal });
                }
                Err(CallError::Refused(refusal)) => {
                    leader_hint = leader_named_by(refusal);
                    // Retry the leader if one is known: another server could only redirect to it,
                    // and may itself be down.
                    next_target = leader_hint.or(known_leader);
                    errors.record_refusal(target, refusal)
                }
                Err(CallError::Unreachable) => {
                    // If the server in this process has been removed from the cluster, the members
                    // refuse its calls and only seem unreachable. Report the real reason.
                    if began.elapsed() >= retry_timeout.min(NON_MEMBER_TIMEOUT)
                        && let Some(own_server) = self.transport.non_member()
                    {
                        break Err(NotDone::NotMember(own_server));
                    }
                    errors.record_unreachable(target, target_mismatch)
                }
                Err(CallError::Unknown) => {
                    maybe_applied |= matches!(request, Request::Write(_));
                    if is_on(Bug::ForgetsLostAttempts) {
                        maybe_applied = false;
                    }
                    NotDone::Timeout(began.elapsed())
                }
            };
            self.target.set(next_target.or_else(|| self.next_server(target)));

            // Give up if retrying is pointless or not allowed, or if the time is up.
            if let Some(no_quorum) = self.no_quorum(pinned) {
                break Err(no_quorum);
            }
            let no_server_matches = target_mismatch.is_some() && self.all_servers_mismatch();
            let could_apply_twice = at_most_once && maybe_applied;
            if pinned.is_some() || could_apply_twice || no_server_matches || timeout.has_expired() {
                break Err(reason);
            }
            // The shorter `retry_timeout` only applies to a request that was refused, has no leader
            // hint to follow, and has certainly not been applied.
            let is_refused =
                errors.last_refusal.is_some() && leader_hint.is_none() && !maybe_applied;
            if is_refused && began.elapsed() >= retry_timeout {
                break Err(reason);
            }

            // Back off for a random time, or until a new leader is known. A chunk then needs a new
            // permit.
            tokio::select! {
                biased;
                () = sleep(self.random_retry_delay()) => {}
                () = self.leader_other_than([known_leader, None]) => {}
            }
            permit = match chunk_bytes {
                Some(bytes) => self.admit(bytes, &mut timeout).await,
                None => None,
            };
            if timeout.has_expired() {
                break Err(reason);
            }
        };

        Outcome { answered, maybe_applied }
    }

    /// Returns whether every server has a different state machine or bootstrap ID.
    fn all_servers_mismatch(&self) -> bool {
        let has_mismatch = |id| self.transport.mismatch(id, self.machine).is_some();
        self.transport.servers().into_iter().all(has_mismatch)
    }

    /// Returns a random pause between two attempts, shorter than `MAX_RETRY_DELAY`.
    fn random_retry_delay(&self) -> Duration {
        let nanoseconds = self.rng.borrow_mut().next_u64() % MAX_RETRY_DELAY.as_nanos() as u64;
        Duration::from_nanos(nanoseconds)
    }

    /// Makes one attempt. Returns `CallError::Unknown` if the server does not answer in time,
    /// because it may still have accepted the request. `timeout` is the limit of the whole request.
    async fn call_server(
        &self,
        Attempt { target, known: leader_at_start, attempts, permit }: Attempt<'_>,
        request: &Request,
        timeout: &mut Timeout,
    ) -> Result<Response, CallError> {
        // If enabled, simulate a network that duplicates one request in eight.
        if self.duplicates_requests.get() && self.rng.borrow_mut().next_u64().is_multiple_of(8) {
            let (reply, _) = oneshot::channel();
            self.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        }

        let (reply, mut answer) = oneshot::channel();
        self.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        if attempts.probes
            && let Request::Read(query, _) = request
        {
            return self
                .await_query(target, leader_at_start, attempts, query, answer, timeout)
                .await;
        }

        // Wait for the answer, until a time limit expires or another server becomes the leader.
        // There are two limits: `timeout` for the whole request, and `attempt_timeout` for this
        // server. An at-most-once request cannot move on from a silent server, so it gives that
        // server all the time.
        let length = if attempts.at_most_once { timeout.length } else { attempts.per_server };
        let mut attempt_timeout = Timeout { from: Instant::now(), length };
        loop {
            tokio::select! {
                biased;
                answer = &mut answer => return answer.unwrap_or(Err(CallError::Unknown)),
                () = sleep_until(attempt_timeout.end().min(timeout.end())) => {}
                // If the target's host has vanished, its connection stays open and no error
                // arrives. A new leader is then the first sign of the failure.
                () = self.leader_other_than([leader_at_start, Some(target)]),
                    if attempts.pinned.is_none() =>
                {
                    break;
                }
            }

            // A time limit has expired, but may be renewed. For a chunk, both limits restart at the
            // confirmation of an earlier chunk. The attempt also continues while the
            // target leads or its link is busy, because a retry would only queue behind this
            // attempt.
            let upload_advanced_at = permit.and_then(Permit::advanced_at);
            timeout.restart(upload_advanced_at);
            attempt_timeout.restart(upload_advanced_at);
            if self.known_leader() == Some(target) || self.transport.is_busy(target) {
                attempt_timeout.restart(Some(Instant::now()));
            }
            if attempt_timeout.has_expired() || timeout.has_expired() {
                return Err(CallError::Unknown);
            }
        }

        // Another server has become the leader. Wait briefly for the target's answer: a refusal
        // would prove that the write was not applied, whereas giving up leaves its outcome unknown.
        if attempts.at_most_once
            && let Ok(Ok(answer)) = timeout_at(Instant::now() + LAST_ANSWER_TIME, answer).await
        {
            return answer;
        }
        Err(CallError::Unknown)
    }

    /// Returns the upload window: the transport's shared window if it has one, or else this
    /// requester's own.
    pub(crate) fn window(&self) -> &UploadWindow {
        self.transport.upload_window().unwrap_or(&self.own_window)
    }

    /// Waits until the upload window has space for a chunk. Returns `None` if the timeout expires
    /// first. The timeout restarts whenever another chunk is confirmed.
    async fn admit(&self, bytes: usize, timeout: &mut Timeout) -> Option<Permit<'_>> {
        let mut admitted = std::pin::pin!(self.window().admit(bytes));
        // Only a confirmation after this one shows that the window is moving.
        let confirmed_before = self.window().confirmed_at();
        loop {
            let permit = timeout_at(timeout.end(), admitted.as_mut()).await.ok();
            let newly_confirmed =
                self.window().confirmed_at().filter(|at| Some(*at) > confirmed_before);
            timeout.restart(newly_confirmed);
            if permit.is_some() || timeout.has_expired() {
                return permit;
            }
        }
    }

    /// Waits for the permit to send a chunk of `bytes` for the first time. Fails if the upload
    /// window stays full, and no other chunk is confirmed, for the duration `length`.
    pub(crate) async fn admit_new(
        &self,
        bytes: usize,
        length: Duration,
    ) -> Result<Permit<'_>, NotDone> {
        let permit = self.admit(bytes, &mut Timeout { from: Instant::now(), length }).await;
        permit.ok_or(NotDone::UploadLost)
    }

    fn known_leader(&self) -> Option<ServerId> {
        *self.transport.leader()?.borrow()
    }

    /// Waits until a leader is known that is not in `excluded`. Never completes if the transport
    /// does not track the leader.
    async fn leader_other_than(&self, excluded: [Option<ServerId>; 2]) {
        let is_other = |leader: &Option<ServerId>| leader.is_some() && !excluded.contains(leader);
        if let Some(mut leader) = self.transport.leader().cloned()
            && leader.wait_for(is_other).await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }

    /// Returns the server to ask: `preferred` if there is one, otherwise the server that the last
    /// attempt has chosen, and otherwise the transport's default.
    fn target(&self, preferred: Option<ServerId>) -> ServerId {
        preferred.or(self.target.get()).unwrap_or_else(|| self.transport.default_server())
    }

    /// Returns the server with the next higher ID, wrapping around to the first.
    fn next_server(&self, asked: ServerId) -> Option<ServerId> {
        let servers = self.transport.servers();
        servers.iter().find(|id| **id > asked).or(servers.first()).copied()
    }

    /// Returns an error if too few voters are known to be up to elect a leader. A request for a
    /// `pinned` server never gets this error.
    fn no_quorum(&self, pinned: Option<ServerId>) -> Option<NotDone> {
        let (up, servers) = self.transport.voters_up()?;
        let has_quorum = up > servers / 2;
        if has_quorum || pinned.is_some() {
            return None;
        }
        Some(NotDone::NoQuorum { up, servers })
    }
}

impl Outcome {
    /// Returns the response without decoding it. A failure becomes `RequestError::Unknown` if the
    /// write may have been applied.
    pub(crate) fn into_raw(self) -> Result<Response, RequestError> {
        self.answered.map_err(|reason| {
            if self.maybe_applied { RequestError::Unknown } else { RequestError::NotDone(reason) }
        })
    }
}
