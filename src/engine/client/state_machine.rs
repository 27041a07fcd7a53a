//! A [`StateMachineClient`] works with any state machine, because its commands and queries are
//! plain bytes. It has no sessions, so it never repeats a command that may have been applied.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use easy_ext::ext;
use jangada_net::{CallError, Consistency, Request, Response};
use jangada_raft::ServerId;
use tokio::time::Instant;

use super::{Attempt, Attempts, NotDone, RequestError, Requester, Timeout};

/// Sends opaque commands and queries to the leader, for a state machine of your own. Clones share
/// the timeout, and cannot be sent to another thread.
///
/// For typed commands, sessions and use from any thread, see the client of `jangada-machine`.
///
/// This client behaves the same whether it comes from a [`Sandbox`](crate::Sandbox), a
/// [`Connection`](crate::Connection) or a [`ReplicaHandle`](crate::ReplicaHandle).
///
/// While there is no leader, a request waits for up to 5 s, or as long as
/// [`set_timeout`](Self::set_timeout) says. It fails at once if too few servers are known to be up.
///
/// The client retries a command only if the command was not applied and will not be. If the command
/// may have been applied, the error is [`RequestError::Unknown`]. Retrying is then safe only if the
/// state machine recognises duplicates, as the one in `examples/own_machine.rs` does. A command
/// whose future is dropped may be applied, too.
#[derive(Clone)]
pub struct StateMachineClient {
    requester: Rc<Requester>,
    attempts: Attempts,
}

impl StateMachineClient {
    pub(crate) fn new(requester: Requester) -> Self {
        Self { requester: Rc::new(requester), attempts: Attempts::UNLIMITED }
    }

    /// Returns a clone that keeps trying each request for `timeout`, regardless of what
    /// [`set_timeout`](Self::set_timeout) says. Other clones are not affected.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { attempts: Attempts { timeout: Some(timeout), ..self.attempts }, ..self.clone() }
    }

    /// Sets how long this client and all its clones keep trying each request.
    pub fn set_timeout(&self, timeout: Duration) {
        self.requester.timeout.set(timeout);
    }

    /// Proposes a command of at most 4 MiB, and returns its answer once it has been applied. The
    /// command is applied at most once.
    ///
    /// # Errors
    /// [`RequestError`] lists the ways in which this can fail.
    pub async fn propose(&self, command: Bytes) -> Result<Response, RequestError> {
        let attempts = Attempts { at_most_once: true, ..self.attempts };
        self.requester.call(Request::Write(command), attempts, None).await.into_raw()
    }

    /// Sends a query, which is answered from the state, without a log write.
    ///
    /// # Errors
    /// [`RequestError`] lists the ways in which this can fail. It never returns
    /// [`RequestError::Unknown`].
    pub async fn query(
        &self,
        query: Bytes,
        consistency: Consistency,
    ) -> Result<Response, RequestError> {
        self.requester.call(Request::Read(query, consistency), self.attempts, None).await.into_raw()
    }
}

impl StateMachineClient {
    /// Makes one attempt at `server`. If it fails, the time spent is subtracted from `timeout`.
    async fn ask(
        &self,
        server: ServerId,
        request: &Request,
        attempts: Attempts,
        timeout: &mut Duration,
    ) -> Result<Response, NotDone> {
        if let Some(mismatch) = self.requester.transport.mismatch(server, self.requester.machine) {
            return Err(mismatch);
        }

        let attempts = Attempts { pinned: Some(server), ..attempts };
        let attempt = Attempt { target: server, known: None, attempts, permit: None };
        let mut limit = Timeout { from: Instant::now(), length: *timeout };
        self.requester.call_server(attempt, request, &mut limit).await.map_err(|error| {
            let spent = limit.from.elapsed().min(*timeout);
            // `call_server` sets `limit.length` to zero if the server died while it ran a query, so
            // that no time is left to send that query to another server.
            *timeout = limit.length.saturating_sub(spent);
            match error {
                CallError::Refused(refusal) => NotDone::Refused { server, refusal },
                CallError::Unreachable => NotDone::Down(server),
                CallError::Unknown => NotDone::Timeout(spent),
            }
        })
    }
}

/// The methods of [`StateMachineClient`] that only jangada's own crates use. They are not public
/// API.
#[ext(StateMachineClientExt)]
pub impl StateMachineClient {
    /// Makes the client send one request in eight twice, as a faulty network might.
    fn duplicate_requests(&self) {
        self.requester.duplicates_requests.set(true);
    }

    /// Sends an idempotent request, with retries, to the `pinned` server or else to the leader.
    /// The `bool` in the result is `true` if an attempt got no answer, and may have been applied.
    async fn repeat(
        &self,
        request: Request,
        pinned: Option<ServerId>,
        timeout: Duration,
    ) -> (Result<Response, NotDone>, bool) {
        let attempts = Attempts { pinned, timeout: Some(timeout), ..Attempts::UNLIMITED };
        let outcome = self.requester.call(request, attempts, None).await;
        (outcome.answered, outcome.maybe_applied)
    }

    /// Sends a query of a typed state machine to the leader, like [`repeat`](Self::repeat). A
    /// server that is running the query gets the whole timeout.
    async fn repeat_query(&self, query: Request, timeout: Duration) -> Result<Response, NotDone> {
        let attempts = Attempts { timeout: Some(timeout), probes: true, ..Attempts::UNLIMITED };
        self.requester.call(query, attempts, None).await.answered
    }

    /// Sends a request to one server, once. The outcome does not affect which server later requests
    /// are sent to.
    async fn ask_once(
        &self,
        server: ServerId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, NotDone> {
        let attempts = Attempts { per_server: timeout, ..Attempts::UNLIMITED };
        let mut remaining = timeout;
        self.ask(server, request, attempts, &mut remaining).await
    }

    /// Sends a query of a typed state machine to one server, once. The server gets the whole
    /// `timeout` if it starts the query within the `start_timeout`. `timeout` is reduced to the
    /// time that is left for other servers.
    async fn query_once(
        &self,
        server: ServerId,
        query: &Request,
        start_timeout: Duration,
        timeout: &mut Duration,
    ) -> Result<Response, NotDone> {
        let attempts = Attempts { per_server: start_timeout, probes: true, ..Attempts::UNLIMITED };
        self.ask(server, query, attempts, timeout).await
    }

    /// Returns the servers that this client can ask.
    fn servers(&self) -> Vec<ServerId> {
        self.requester.transport.servers()
    }

    /// Returns the leader, if the client runs in the process of a server that knows it.
    fn leader(&self) -> Option<ServerId> {
        self.requester.known_leader()
    }
}
