//! Routes a client's request to the leader, for any state machine.
//!
//! A [`Requester`] asks one server after the other, follows their hints about the leader, and
//! retries until its timeout. It keeps track of whether a failed write may have been applied. The
//! [`StateMachineClient`] and the file store's [`Client`](crate::Client) are both built on it.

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
    /// The server that answered last, or was named as the leader.
    target: Cell<Option<ServerId>>,
    pub(crate) timeout: Cell<Duration>,
    /// Whether to send some requests twice, to test deduplication.
    pub(crate) duplicates_requests: Cell<bool>,
    /// The state machine that the requests are for. `None` leaves that to the transport.
    machine: Option<MachineName>,
    /// The window for uploads, unless the transport has one for all its clients.
    own_window: UploadWindow,
}

/// Which servers a request is sent to, and when it is given up.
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
    /// The timeout, if it is not that of the requester.
    pub(crate) timeout: Option<Duration>,
    /// Whether to probe the server during a query, and keep waiting while it reports that it is
    /// running the query.
    pub(crate) probes: bool,
}

impl Attempts {
    /// Any server, as often as the timeout allows.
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
    /// The leader that was known when it began.
    known: Option<ServerId>,
    attempts: Attempts,
    /// The request's place in the upload window, if it is a chunk.
    permit: Option<&'a Permit<'a>>,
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
    /// The client runs beside a server that was removed, so the members refuse its calls.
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
    /// Its sessions and log indexes would mean something else there.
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
    /// Returns `OtherMachine` if a server that `runs` this state machine cannot serve a client of
    /// `wanted`.
    pub(crate) fn of_machine(
        server: ServerId,
        runs: Option<MachineName>,
        wanted: MachineName,
    ) -> Option<Self> {
        (!wanted.admits(runs)).then_some(Self::OtherMachine { server, runs, wanted })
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
/// How long an at-most-once write keeps waiting for a deposed leader. If that leader has handed
/// over, it may still refuse the write, which is better than an unknown outcome.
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

        // Remember informative errors to report instead of the last one, which may only name the
        // leader.
        let mut disk_full = None;
        let mut last_refusal = None;
        let mut mismatch = None;
        let mut known = None;
        let answered = loop {
            // Make one attempt. Prefer a leader that has become known since the previous attempt,
            // and skip a server that runs a different state machine.
            let previously_known = std::mem::replace(&mut known, self.known_leader());
            let new_leader = if known == previously_known { None } else { known };
            let target = self.target(pinned.or(new_leader));
            let attempt = Attempt { target, known, attempts, permit: permit.as_ref() };
            let unsuited = self.transport.mismatch(target, self.machine);
            let answer = match unsuited {
                Some(_) => Err(CallError::Unreachable),
                None => self.call_server(attempt, &request, &mut timeout).await,
            };

            // The permit is released here, so that other chunks need not wait while this one backs
            // off.
            if let Some(permit) = permit.filter(|_| answer.is_ok()) {
                permit.confirm();
            }

            // Determine which server to ask next, and which error to report if this attempt is the
            // last.
            let mut leader = None;
            let mut next = None;
            let reason = match answer {
                Ok(answered) => {
                    self.target.set(Some(target));
                    break Ok(answered);
                }
                Err(CallError::Refused(refusal)) => {
                    let refused = NotDone::Refused { server: target, refusal };
                    match refusal {
                        Refusal::TooLarge => break Err(refused),
                        Refusal::NotLeader(it) | Refusal::HandingOver(it) => leader = Some(it),
                        Refusal::DiskFull => disk_full = disk_full.or(Some(refused)),
                        _ => {}
                    }
                    if leader.is_none() {
                        last_refusal = Some(refused);
                    }
                    // Retry the leader if one is known: another server could only redirect to it,
                    // and may itself be down.
                    next = leader.or(known);
                    disk_full.unwrap_or(refused)
                }
                Err(CallError::Unreachable) => {
                    if began.elapsed() >= retry_timeout.min(NON_MEMBER_TIMEOUT)
                        && let Some(own) = self.transport.non_member()
                    {
                        break Err(NotDone::NotMember(own));
                    }
                    mismatch = unsuited.or(mismatch);
                    last_refusal.or(mismatch).unwrap_or(NotDone::Down(target))
                }
                Err(CallError::Unknown) => {
                    maybe_applied |= matches!(request, Request::Write(_));
                    if is_on(Bug::ForgetsLostAttempts) {
                        maybe_applied = false;
                    }
                    NotDone::Timeout(began.elapsed())
                }
            };
            self.target.set(next.or_else(|| self.next_server(target)));

            // Give up if retrying is pointless or not allowed, or if the time is up.
            if let Some(hopeless) = self.no_quorum(pinned) {
                break Err(hopeless);
            }
            let is_unsuited = |id| self.transport.mismatch(id, self.machine).is_some();
            let all_are_unsuited =
                unsuited.is_some() && self.transport.servers().into_iter().all(is_unsuited);
            let must_not_retry =
                pinned.is_some() || (at_most_once && maybe_applied) || all_are_unsuited;
            let is_refused = last_refusal.is_some() && leader.is_none() && !maybe_applied;
            if must_not_retry
                || timeout.has_expired()
                || (is_refused && began.elapsed() >= retry_timeout)
            {
                break Err(reason);
            }

            // Back off for a random time, or until a new leader is known. A chunk then needs a new
            // permit.
            let nanoseconds = self.rng.borrow_mut().next_u64() % MAX_RETRY_DELAY.as_nanos() as u64;
            tokio::select! {
                biased;
                () = sleep(Duration::from_nanos(nanoseconds)) => {}
                () = self.leader_other_than([known, None]) => {}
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

    /// Asks one server. If the server does not answer in time, it may still have accepted the
    /// request.
    async fn call_server(
        &self,
        Attempt { target, known, attempts, permit }: Attempt<'_>,
        request: &Request,
        timeout: &mut Timeout,
    ) -> Result<Response, CallError> {
        // Simulate a network that duplicates requests, if that is enabled.
        if self.duplicates_requests.get() && self.rng.borrow_mut().next_u64().is_multiple_of(8) {
            let (reply, _) = oneshot::channel();
            self.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        }

        let (reply, mut answer) = oneshot::channel();
        self.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        if attempts.probes
            && let Request::Read(query, _) = request
        {
            return self.await_query(target, known, attempts, query, answer, timeout).await;
        }

        // Wait for the answer, until a time limit expires or another server becomes the leader.
        let length = if attempts.at_most_once { timeout.length } else { attempts.per_server };
        let mut attempt = Timeout { from: Instant::now(), length };
        loop {
            tokio::select! {
                biased;
                answer = &mut answer => return answer.unwrap_or(Err(CallError::Unknown)),
                () = sleep_until(attempt.end().min(timeout.end())) => {}
                // A host that has vanished closes no connection, so watch for a new leader too.
                () = self.leader_other_than([known, Some(target)]), if attempts.pinned.is_none() => {
                    break;
                }
            }

            // Progress of the upload renews both time limits. The attempt also continues while the
            // target leads or its link is busy, because a retry would only queue behind it.
            let advanced = permit.and_then(Permit::advanced_at);
            timeout.restart(advanced);
            attempt.restart(advanced);
            if self.known_leader() == Some(target) || self.transport.is_busy(target) {
                attempt.restart(Some(Instant::now()));
            }
            if attempt.has_expired() || timeout.has_expired() {
                return Err(CallError::Unknown);
            }
        }

        // Another server leads now. The old leader may still refuse the write, which is better than
        // an unknown outcome.
        if attempts.at_most_once
            && let Ok(Ok(answer)) = timeout_at(Instant::now() + LAST_ANSWER_TIME, answer).await
        {
            return answer;
        }
        Err(CallError::Unknown)
    }

    pub(crate) fn window(&self) -> &UploadWindow {
        self.transport.upload_window().unwrap_or(&self.own_window)
    }

    /// Waits until the upload window has space for a chunk. Returns `None` if the timeout expires
    /// first. The timeout restarts whenever another chunk is confirmed.
    async fn admit(&self, bytes: usize, timeout: &mut Timeout) -> Option<Permit<'_>> {
        let mut admitted = std::pin::pin!(self.window().admit(bytes));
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

    /// Waits until a chunk may be sent for the first time, with a timeout of this `length`.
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

    /// Waits until a leader is known that is not one of `these`. Never completes if the transport
    /// does not track the leader.
    async fn leader_other_than(&self, these: [Option<ServerId>; 2]) {
        let is_other = |leader: &Option<ServerId>| leader.is_some() && !these.contains(leader);
        if let Some(mut leader) = self.transport.leader().cloned()
            && leader.wait_for(is_other).await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }

    fn target(&self, preferred: Option<ServerId>) -> ServerId {
        preferred.or(self.target.get()).unwrap_or_else(|| self.transport.default_server())
    }

    /// Returns the server with the next higher ID, wrapping around to the first.
    fn next_server(&self, asked: ServerId) -> Option<ServerId> {
        let servers = self.transport.servers();
        servers.iter().find(|id| **id > asked).or(servers.first()).copied()
    }

    /// Returns an error if too few voters are up to elect a leader.
    fn no_quorum(&self, pinned: Option<ServerId>) -> Option<NotDone> {
        let (up, servers) = self.transport.voters_up()?;
        let hopeless = up <= servers / 2 && pinned.is_none();
        hopeless.then_some(NotDone::NoQuorum { up, servers })
    }
}

impl Outcome {
    /// Returns the answer as bytes, which only the state machine understands.
    pub(crate) fn into_raw(self) -> Result<Response, RequestError> {
        self.answered.map_err(|reason| {
            if self.maybe_applied { RequestError::Unknown } else { RequestError::NotDone(reason) }
        })
    }
}
