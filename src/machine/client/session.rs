//! [`SessionClient`] is the client's half of exactly-once commands (Raft thesis, section 6.3). It
//! opens sessions, numbers their requests, and retries under the same number. It stays on one
//! thread, and handles values only as bytes.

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
    machine: &'static str,
    timeout: Cell<Duration>,
    /// The open sessions that have no request in flight.
    idle: RefCell<Vec<Session>>,
}

#[derive(Clone, Copy)]
struct Session {
    id: u64,
    /// The serial number of its last request.
    serial: u64,
}

/// The outcome of a request that a server has carried out.
pub(super) struct Done {
    pub(super) index: Index,
    outcome: Bytes,
}

jangada_engine::impl_debug!(SessionClient);

impl SessionClient {
    /// Returns a client of the state machine with this name.
    pub fn new(servers: StateMachineClient, machine: &'static str) -> Self {
        let timeout = Cell::new(DEFAULT_TIMEOUT);
        let idle = RefCell::default();
        let reader = Reader::new(servers.clone());
        Self { shared: Rc::new(Shared { servers, reader, machine, timeout, idle }), pinned: None }
    }

    /// Returns a clone that asks only this server, and only once.
    pub fn at(&self, server: ServerId) -> Self {
        Self { pinned: Some(server), ..self.clone() }
    }

    /// Sets how long the calls of this client and its clones keep trying.
    pub fn set_timeout(&self, timeout: Duration) {
        self.shared.timeout.set(timeout);
    }

    /// Sends one request in eight twice from now on, as a network might.
    pub fn duplicate_requests(&self) {
        self.shared.servers.duplicate_requests();
    }

    /// Returns the reply to a command, and the index at which it was applied.
    pub async fn propose(&self, command: Bytes) -> Result<Response, Error> {
        check_size(&command)?;
        self.request([&command[..]].into_iter(), self.shared.timeout.get()).await?.only_result()
    }

    /// Returns the answer to a query, and an index up to which the state was applied, at least.
    pub async fn query(&self, query: Bytes, consistency: Consistency) -> Result<Response, Error> {
        check_size(&query)?;
        self.read(Some(&query), consistency, None, self.shared.timeout.get()).await?.only_result()
    }

    /// Commits one entry that has no command, and returns its index.
    pub async fn check_writable(&self) -> Result<Index, Error> {
        let session = self.open(self.shared.timeout.get()).await?;

        // Keep the new session for later commands, unless there is an idle one already.
        let idle = &mut *self.shared.idle.borrow_mut();
        if idle.is_empty() {
            idle.push(session);
        }
        Ok(Index(session.id))
    }

    /// Makes a read that has no query, and returns its index.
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
        let mut left = timeout;
        loop {
            // Take an idle session, or open a new one.
            let idle = self.shared.idle.borrow_mut().pop();
            let Session { id, serial } = match idle {
                Some(session) => session,
                None => {
                    let opened = self.open(left).await?;
                    left = timeout.saturating_sub(began.elapsed());
                    opened
                }
            };

            // Send the request. Its retries have the same serial number, so it is applied at most
            // once.
            let session = Session { id, serial: serial + 1 };
            let entry = wire::request(id, session.serial, commands.clone().map(Item::Value));
            let (answered, maybe_applied) =
                self.shared.servers.repeat(Request::Write(entry), self.pinned, left).await;
            let outcome = answered.as_ref().map(|response| Outcome::parse(&response.answer));
            if outcome != Ok(Some(Outcome::Expired)) {
                // The session can be used again: if this request is still on its way, the servers
                // reject it once they have seen the next serial number.
                self.shared.idle.borrow_mut().push(session);
            }

            // After an expired session, try again in another one, but only if no attempt can have
            // been applied.
            return match outcome {
                Ok(Some(Outcome::Done { index, .. })) => {
                    answered.map(|it| Done { index, outcome: it.answer }).map_err(Error::NotDone)
                }
                _ if maybe_applied => Err(Error::Unknown),
                Ok(Some(Outcome::Expired)) => {
                    left = timeout.saturating_sub(began.elapsed());
                    if !left.is_zero() {
                        continue;
                    }
                    Err(Error::NotDone(jangada_engine::NotDone::Timeout(timeout)))
                }
                Ok(other) => Err(self.refusal(other)),
                Err(reason) => Err(Error::NotDone(*reason)),
            };
        }
    }

    /// Sends a query, to the `chosen` server if there is one.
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
        // Boxed, because it is rare, and would double the size of every request's future.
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

    /// Returns the replies, or the answer.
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
        // A failed query has the item `Unwritable`, then a message, and then an optional item that
        // tells the kind of failure. See `put_failure` in `instance/queries.rs`.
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
