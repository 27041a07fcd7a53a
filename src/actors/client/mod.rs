//! Clients. The one of the file store and the one for any state machine both send through a
//! [`Requester`], which finds the leader and retries.

#[cfg(feature = "tcp")]
mod connection;
mod files;
mod state_machine;
mod transport;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use jangada_museum::{Bug, enabled};
use jangada_net::{CallError, Request, Response};
use jangada_raft::{Refusal, ServerId, majority};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::{SemaphorePermit, oneshot};

#[cfg(feature = "tcp")]
pub use connection::Connection;
#[cfg(feature = "tcp")]
pub(crate) use files::WINDOW;
pub use files::{Client, ClientError, ClientResponse, Source};
pub use state_machine::StateMachineClient;
pub(crate) use transport::ClientTransport;

use super::call::Call;
use super::clock::Clock;

/// Asks one server after the other until one answers. It does not know what requests mean.
pub(crate) struct Requester {
    transport: Rc<dyn ClientTransport>,
    clock: Clock,
    rng: RefCell<ChaCha8Rng>,
    /// The server that answered last, or was named as the leader.
    target: Cell<Option<ServerId>>,
    timeout: Cell<Duration>,
    duplicates_requests: Cell<bool>,
}

/// Which servers a request is sent to, and when it is given up.
#[derive(Clone, Copy)]
struct Attempts {
    /// The only server to ask; without it, the client looks for the leader.
    pinned: Option<ServerId>,
    /// Whether to give up, not retry, when a write may have been applied. Each attempt may then
    /// take the whole timeout.
    at_most_once: bool,
    /// How long to retry a request that is refused, if that is less than the timeout.
    patience: Duration,
}

impl Attempts {
    /// Any server, as often as the timeout allows.
    const UNLIMITED: Self = Self { pinned: None, at_most_once: false, patience: Duration::MAX };
}

/// The outcome of a request.
struct Outcome {
    answered: Result<Response, NotDone>,
    /// Whether a server took it and did not answer: it may be applied, whatever other servers say.
    maybe_applied: bool,
}

/// Why a command or a query failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    /// The cluster did not accept it: it was not applied, and will not be.
    #[error("not done: {0}")]
    NotDone(NotDone),
    /// The command may have been applied, or may still be.
    #[error(
        "outcome unknown: a server received the command and did not answer; it may have been \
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
    /// No server confirmed a chunk of an upload in time.
    #[error("the upload was interrupted: no server confirmed one of its chunks; load it again")]
    UploadLost,
    /// No server answered in time.
    #[error("no answer in {:.1} s", .0.as_secs_f64())]
    Timeout(Duration),
}

/// How long a client keeps trying by default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for one server before it asks another.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The longest pause between two attempts.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(40);

impl Requester {
    pub(crate) fn new(transport: Rc<dyn ClientTransport>, clock: Clock, rng: ChaCha8Rng) -> Self {
        Self {
            transport,
            clock,
            rng: RefCell::new(rng),
            target: Cell::new(None),
            timeout: Cell::new(DEFAULT_TIMEOUT),
            duplicates_requests: Cell::new(false),
        }
    }

    /// Returns another one with the same transport and timeout, and random numbers of its own.
    fn fork(&self) -> Self {
        let rng = ChaCha8Rng::from_rng(&mut *self.rng.borrow_mut());
        Self { timeout: self.timeout.clone(), ..Self::new(self.transport.clone(), self.clock, rng) }
    }

    /// Asks one server after the other, until one answers or the timeout expires. `permit` is for a
    /// request that needs one.
    async fn call(
        &self,
        request: Request,
        attempts: Attempts,
        mut permit: Option<SemaphorePermit<'_>>,
    ) -> Outcome {
        let Attempts { pinned, at_most_once, patience } = attempts;
        let (needs_permit, mut maybe_applied) = (permit.is_some(), false);
        let began = self.clock.now();
        let mut deadline = began + self.timeout.get();
        let mut now = began;
        // Refusals that say more than the last answer, which may only name the leader.
        let (mut full, mut last_refusal) = (None, None);
        let answered = loop {
            let target = self.target(pinned);
            let left = deadline.since(now);
            let attempt = if at_most_once { left } else { left.min(ATTEMPT_TIMEOUT) };
            let answer = self.call_server(target, &request, attempt).await;
            // Others need not wait while this one pauses.
            drop(permit);
            let mut leader = None;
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
                        Refusal::DiskFull => full = full.or(Some(refused)),
                        _ => {}
                    }
                    if leader.is_none() {
                        last_refusal = Some(refused);
                    }
                    full.unwrap_or(refused)
                }
                Err(CallError::Unreachable) => last_refusal.unwrap_or(NotDone::Down(target)),
                Err(CallError::Unknown) => {
                    maybe_applied |= matches!(request, Request::Write(_));
                    if enabled(Bug::ForgetsLostAttempts) {
                        maybe_applied = false;
                    }
                    NotDone::Timeout(self.clock.now().since(began))
                }
            };
            self.target.set(leader.or_else(|| self.next_server(target)));
            if let Some(hopeless) = self.no_quorum(pinned) {
                break Err(hopeless);
            }
            let last = pinned.is_some() || (at_most_once && maybe_applied);
            let is_refused = last_refusal.is_some() && leader.is_none() && !maybe_applied;
            now = self.clock.now();
            if last || now >= deadline || is_refused && now.since(began) >= patience {
                break Err(reason);
            }
            let nanoseconds = self.rng.borrow_mut().next_u64() % MAX_RETRY_DELAY.as_nanos() as u64;
            self.clock.sleep(Duration::from_nanos(nanoseconds)).await;
            let queued = self.clock.now();
            permit = if needs_permit { self.upload_permit().await } else { None };
            now = self.clock.now();
            // Waiting for a permit does not count towards the timeout.
            deadline = deadline + now.since(queued);
            if now >= deadline {
                break Err(reason);
            }
        };
        Outcome { answered, maybe_applied }
    }

    /// Asks one server. If it does not answer in time, it may still have taken the request.
    async fn call_server(
        &self,
        target: ServerId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        if self.duplicates_requests.get() && self.rng.borrow_mut().next_u64().is_multiple_of(8) {
            let (reply, _) = oneshot::channel();
            self.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        }
        let (reply, answer) = oneshot::channel();
        self.transport.call(target, Call { request: request.clone(), reply: reply.into() });
        match tokio::time::timeout(timeout, answer).await {
            Ok(Ok(answer)) => answer,
            _ => Err(CallError::Unknown),
        }
    }

    /// Waits until the next chunk of an upload may be sent, if the transport limits them.
    async fn upload_permit(&self) -> Option<SemaphorePermit<'_>> {
        // The semaphore is never closed.
        self.transport.upload_permits()?.acquire().await.ok()
    }

    fn target(&self, pinned: Option<ServerId>) -> ServerId {
        pinned.or(self.target.get()).unwrap_or_else(|| self.transport.default_server())
    }

    /// Returns the server after this one, in a circle.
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
    fn into_raw(self) -> Result<Response, RequestError> {
        self.answered.map_err(|reason| match self.maybe_applied {
            true => RequestError::Unknown,
            false => RequestError::NotDone(reason),
        })
    }
}
