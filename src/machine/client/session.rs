//! [`SessionClient`] is the client's half of exactly-once commands (Raft thesis, section 6.3). It
//! opens sessions, numbers their requests, and retries under the same number. It stays on one
//! thread, and handles values only as bytes.
//!
//! A *request* is one log entry, with any number of commands. The server's encoded response to a
//! request or a query is its *outcome*. An outcome is either a refusal, or `Done` with a list of
//! *items*: a result for each command, or the answer to the query.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, Response, StateMachineClient};
use jangada_net::Request;
use jangada_raft::{Index, ServerId};
use tokio::time::Instant;

use super::DEFAULT_TIMEOUT;
use super::reads::Reader;
use crate::error::{Error, MAX_VALUE_BYTES};
use crate::value::check_size;
use crate::wire::{self, Item, Items, Outcome};

/// Sends encoded commands, each of which is applied once, and encoded queries. A session has one
/// request at a time, so the client opens one session per concurrent request. Clones share the
/// sessions and the timeout.
#[derive(Clone)]
pub struct SessionClient {
    shared: Rc<Shared>,
    /// The only server to ask, if `at` has set one.
    pinned: Option<ServerId>,
}

struct Shared {
    servers: StateMachineClient,
    reader: Reader,
    /// The name of the state machine.
    machine: &'static str,
    timeout: Cell<Duration>,
    /// The open sessions that have no request in flight.
    idle: RefCell<Vec<Session>>,
}

#[derive(Clone, Copy)]
struct Session {
    /// The ID of the session, which is the log index of the entry that opened it.
    id: u64,
    /// The serial number of the session's last request.
    serial: u64,
}

/// The outcome of a request that a server has carried out.
pub(super) struct Done {
    /// The log index at which the commands were applied, or at which the query was answered.
    pub(super) index: Index,
    /// An encoded `Outcome::Done`.
    outcome: Bytes,
}

jangada_engine::impl_debug!(SessionClient);

impl SessionClient {
    /// Returns a client of the state machine with this name.
    pub fn new(servers: StateMachineClient, machine: &'static str) -> Self {
        let shared = Shared {
            reader: Reader::new(servers.clone()),
            servers,
            machine,
            timeout: Cell::new(DEFAULT_TIMEOUT),
            idle: RefCell::default(),
        };
        Self { shared: Rc::new(shared), pinned: None }
    }

    /// Returns a clone that sends each request only to `server`, and does not retry it.
    pub fn at(&self, server: ServerId) -> Self {
        Self { pinned: Some(server), ..self.clone() }
    }

    /// Sets how long the calls of this client and its clones keep trying.
    pub fn set_timeout(&self, timeout: Duration) {
        self.shared.timeout.set(timeout);
    }

    /// Makes the client send one in eight requests twice, to simulate a network that duplicates
    /// messages.
    pub fn duplicate_requests(&self) {
        self.shared.servers.duplicate_requests();
    }

    /// Proposes a command. Returns its reply, and the log index at which it was applied.
    pub async fn propose(&self, command: Bytes) -> Result<Response, Error> {
        check_size(&command)?;
        self.request([&command[..]].into_iter(), self.shared.timeout.get()).await?.only_result()
    }

    /// Runs a query. Returns its answer and a log index: the state that gave the answer had applied
    /// at least the entries up to that index.
    pub async fn query(&self, query: Bytes, consistency: Consistency) -> Result<Response, Error> {
        check_size(&query)?;
        self.read(Some(&query), consistency, None, self.shared.timeout.get()).await?.only_result()
    }

    /// Checks that the cluster accepts writes, by committing an entry that only opens a session.
    /// Returns the index of that entry.
    pub async fn check_writable(&self) -> Result<Index, Error> {
        let session = self.open(self.shared.timeout.get()).await?;

        // Keep the new session for later commands, unless there is an idle one already.
        let idle = &mut *self.shared.idle.borrow_mut();
        if idle.is_empty() {
            idle.push(session);
        }
        Ok(Index(session.id))
    }

    /// Checks that the cluster serves reads, by sending a read without a query. Returns the log
    /// index at which it was answered.
    pub async fn check_readable(&self, consistency: Consistency) -> Result<Index, Error> {
        Ok(self.read(None, consistency, None, self.shared.timeout.get()).await?.index)
    }

    /// Proposes commands as one entry. The outcome may have fewer results than there are commands;
    /// the remaining commands were not applied.
    pub(super) async fn request<'a>(
        &self,
        commands: impl Iterator<Item = &'a [u8]> + Clone,
        timeout: Duration,
    ) -> Result<Done, Error> {
        let began = Instant::now();
        let mut time_left = timeout;
        loop {
            // Take an idle session, or open a new one.
            let idle = self.shared.idle.borrow_mut().pop();
            let Session { id, serial } = match idle {
                Some(session) => session,
                None => {
                    let opened = self.open(time_left).await?;
                    time_left = timeout.saturating_sub(began.elapsed());
                    opened
                }
            };

            // Send the request. `repeat` retries it with the same serial number, so it is applied
            // at most once. `maybe_applied` tells whether any attempt went unanswered.
            let session = Session { id, serial: serial + 1 };
            let entry = wire::request(id, session.serial, commands.clone().map(Item::Value));
            let (answered, maybe_applied) =
                self.shared.servers.repeat(Request::Write(entry), self.pinned, time_left).await;
            let outcome = answered.as_ref().map(|response| Outcome::parse(&response.answer));
            if outcome != Ok(Some(Outcome::Expired)) {
                // Reuse the session, even if the request got no response. Should the request arrive
                // late, after the session's next request, the servers reject it for its old serial
                // number.
                self.shared.idle.borrow_mut().push(session);
            }

            match outcome {
                Ok(Some(Outcome::Done { index, .. })) => {
                    let response = answered.map_err(Error::NotDone)?;
                    return Ok(Done { index, outcome: response.answer });
                }
                // An attempt got no response, and may have been applied. A retry in another session
                // could apply the commands twice.
                _ if maybe_applied => return Err(Error::Unknown),
                // The session has expired and nothing was applied, so retry in another session.
                Ok(Some(Outcome::Expired)) => {
                    time_left = timeout.saturating_sub(began.elapsed());
                    if time_left.is_zero() {
                        return Err(Error::NotDone(jangada_engine::NotDone::Timeout(timeout)));
                    }
                }
                Ok(other) => return Err(self.refusal(other)),
                Err(reason) => return Err(Error::NotDone(*reason)),
            }
        }
    }

    /// Sends a query, to the `chosen` server if there is one. If `query` is `None`, the outcome has
    /// only an index and no answer.
    pub(super) async fn read(
        &self,
        query: Option<&[u8]>,
        consistency: Consistency,
        chosen: Option<ServerId>,
        timeout: Duration,
    ) -> Result<Done, Error> {
        let query = wire::query(self.shared.machine, query);
        if self.pinned.is_some() {
            return self.call(Request::Read(query, consistency), timeout).await;
        }
        let answered = self.reader().read(query, consistency, chosen, timeout).await;
        self.done(answered.map_err(Error::NotDone)?)
    }

    /// Sends a long query, to the `chosen` server if there is one.
    pub(super) async fn read_long(
        &self,
        query: &[u8],
        chosen: Option<ServerId>,
        timeout: Duration,
    ) -> Result<Done, Error> {
        let query = wire::long_query(self.shared.machine, query);
        let answered = self.reader().read(query, Consistency::Linearizable, chosen, timeout).await;
        self.done(answered.map_err(Error::NotDone)?)
    }

    pub(super) fn reader(&self) -> &Reader {
        &self.shared.reader
    }

    /// Opens a session. A retry may open a second one, which is harmless: an unused session
    /// expires.
    async fn open(&self, timeout: Duration) -> Result<Session, Error> {
        // Box this future. It is rarely needed, and would otherwise double the size of the future
        // of `request`.
        let opened = Box::pin(self.call(Request::Write(wire::open(self.shared.machine)), timeout));
        Ok(Session { id: opened.await?.index.0, serial: 0 })
    }

    /// Sends a request that does not change the machine's state, and so needs no session.
    async fn call(&self, request: Request, timeout: Duration) -> Result<Done, Error> {
        let (answered, _) = self.shared.servers.repeat(request, self.pinned, timeout).await;
        self.done(answered.map_err(Error::NotDone)?)
    }

    /// Checks that a response has the outcome `Done`, and turns any other outcome into an error.
    pub(super) fn done(&self, Response { index, answer }: Response) -> Result<Done, Error> {
        match Outcome::parse(&answer) {
            Some(Outcome::Done { .. }) => Ok(Done { index, outcome: answer }),
            other => Err(self.refusal(other)),
        }
    }

    /// Returns the error for an outcome other than `Done`. `None` stands for a response that is no
    /// outcome at all, and so must come from another kind of state machine.
    fn refusal(&self, outcome: Option<Outcome<'_>>) -> Error {
        match outcome {
            None | Some(Outcome::WrongMachine) => {
                Error::WrongMachine { expected: self.shared.machine }
            }
            Some(_) => Error::NotUnderstood,
        }
    }
}

impl Done {
    fn items(&self) -> Items<'_> {
        match Outcome::parse(&self.outcome) {
            Some(Outcome::Done { results, .. }) => results,
            _ => Items::default(),
        }
    }

    /// Returns a result for each command that was applied, or the single result of a query.
    pub(super) fn results(&self) -> impl Iterator<Item = Result<Response, Error>> {
        self.items().map(|result| match result {
            Item::Value(value) => {
                Ok(Response { index: self.index, answer: self.outcome.slice_ref(value) })
            }
            Item::Unreadable => Err(Error::NotUnderstood),
            Item::TooLarge => {
                Err(Error::ResultLost(format!("it has more than {MAX_VALUE_BYTES} bytes")))
            }
            Item::Unwritable => Err(Error::ResultLost(
                "the server cannot serialize the result with postcard".to_owned(),
            )),
        })
    }

    /// Returns the result of a request with one command or query.
    pub(super) fn only_result(self) -> Result<Response, Error> {
        // The outcome of a failed query has the item `Unwritable`, then the error message, and then
        // an optional third item. The third item is only a code for the kind of failure, so its
        // variant does not have its usual meaning. `put_failure` in `instance/queries.rs` writes
        // these items.
        let mut items = self.items();
        if let (Some(Item::Unwritable), Some(Item::Value(text))) = (items.next(), items.next()) {
            let text = String::from_utf8_lossy(text).into_owned();
            return Err(match items.next() {
                None => Error::Panicked(text),
                Some(Item::TooLarge) => Error::ResultLost(text),
                Some(_) => Error::QueryFailed(text),
            });
        }
        self.results().next().unwrap_or(Err(Error::NotUnderstood))
    }
}
