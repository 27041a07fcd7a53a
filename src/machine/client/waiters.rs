//! Serves the calls of `wait_for` and of watches. Such a call, a *waiter*, wants an answer from a
//! newer state than the one that it has seen, and has no time limit.
//!
//! A waiter that has seen the latest known entry is *parked*. All parked waiters share one long
//! poll, which returns when a further entry has been applied. They then become *due*, and the due
//! waiters that have the same question share one read.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::Consistency::Linearizable;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Response, StateMachineActor};
use jangada_raft::{Index, ServerId};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::driver::Call;
use super::reads::{RETRY_DELAY, is_final};
use super::session::{Done, SessionClient};
use crate::error::Error;
use crate::instance::history::Page;
use crate::value::decode;

/// A long poll that gets no answer in this time is restarted, unless its callers are gone.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// Servers of release 0.1.0 (2026-12-26) do not support long polls, and are polled at this
/// interval.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a watch searches the other servers for changes that are missing in the first server's
/// history.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// What a waiter reads. This determines the meaning of its call's `value`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// The value is an encoded query of the application's state machine.
    State,
    /// The value is a request for a page of the history, including its wire header.
    History,
}

/// What a waiter asks, and which server it prefers. Waiters with equal questions share their reads.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Question {
    topic: Topic,
    server: Option<ServerId>,
    value: Bytes,
}

/// The waiters of a client and its clones.
pub(super) struct Waiters {
    client: SessionClient,
    /// Whether the client's server or sandbox has stopped.
    has_ended: Box<dyn Fn() -> bool>,
    /// The last entry that is known to be committed.
    known: Cell<Index>,
    /// The calls that have already seen the state as of `known`.
    parked: RefCell<Vec<(Question, Call)>>,
    /// Whether a task runs the long poll for the parked calls.
    is_polling: Cell<bool>,
    /// The calls that wait for the next read of their question. Each key has a task that runs
    /// `read`.
    due: RefCell<BTreeMap<Question, Vec<Call>>>,
}

impl Waiters {
    pub(super) fn new(client: SessionClient, has_ended: Box<dyn Fn() -> bool>) -> Rc<Self> {
        let (known, parked, is_polling, due) = Default::default();
        Rc::new(Self { client, has_ended, known, parked, is_polling, due })
    }

    pub(super) fn has_ended(&self) -> bool {
        (self.has_ended)()
    }

    /// Answers a call with a linearizable read, as soon as an entry after the index `seen` is
    /// committed. Without `seen`, the read begins at once.
    pub(super) fn add(
        self: &Rc<Self>,
        call: Call,
        topic: Topic,
        server: Option<ServerId>,
        seen: Option<Index>,
    ) {
        let question = Question { topic, server, value: Bytes::copy_from_slice(&call.value) };
        let Some(seen) = seen.filter(|seen| *seen >= self.known.get()) else {
            return self.make_due(question, call);
        };
        self.learn(seen);
        self.parked.borrow_mut().push((question, call));
        if !self.is_polling.replace(true) {
            spawn_local(self.clone().poll());
        }
    }

    /// Records that the entry at `index` is committed. If that is news, the parked calls become
    /// due.
    fn learn(self: &Rc<Self>, index: Index) {
        if index > self.known.get() {
            self.known.set(index);
            self.release();
        }
    }

    /// Makes all parked calls due.
    fn release(self: &Rc<Self>) {
        for (question, call) in self.parked.take() {
            self.make_due(question, call);
        }
    }

    /// Queues a call for the next read of its question, and starts a reading task if there is none.
    fn make_due(self: &Rc<Self>, question: Question, call: Call) {
        match self.due.borrow_mut().entry(question) {
            Entry::Occupied(mut calls) => calls.get_mut().push(call),
            Entry::Vacant(place) => {
                spawn_local(self.clone().read(place.key().clone()));
                place.insert(vec![call]);
            }
        }
    }

    /// Polls for as long as a call is parked. The poll is linearizable, so that a partitioned
    /// server refuses it. It goes to the leader, if that is known, because the leader learns of a
    /// commit first.
    async fn poll(self: Rc<Self>) {
        loop {
            self.parked.borrow_mut().retain(|(_, call)| !call.result.is_closed());
            if self.parked.borrow().is_empty() {
                return self.is_polling.set(false);
            }
            let poll = StateMachineActor::poll_after(self.known.get());
            match self.client.reader().read(poll, Linearizable, None, POLL_TIMEOUT).await {
                // Release the calls, so that their own reads report the error to them.
                _ if self.has_ended() => self.release(),
                Err(reason) if is_final(reason) => self.release(),
                Err(_) => sleep(RETRY_DELAY).await,
                Ok(Response { index, answer }) => {
                    self.learn(index);
                    // Only a server without long polls sends a non-empty answer.
                    if !answer.is_empty() {
                        sleep(SHORT_POLL_INTERVAL).await;
                    }
                }
            }
        }
    }

    /// Repeats the read for a question, for as long as calls wait for it. A call gets only the
    /// answer to a read that began after the call arrived.
    async fn read(self: Rc<Self>, question: Question) {
        let mut calls = Vec::new();
        loop {
            calls.append(self.due.borrow_mut().entry(question.clone()).or_default());
            calls.retain(|call| !call.result.is_closed());
            let Some(timeout) = calls.iter().map(|call| call.timeout).max() else {
                return drop(self.due.borrow_mut().remove(&question));
            };
            let answered = if self.has_ended() {
                Err(Error::Stopped)
            } else {
                self.ask(&question, timeout.max(POLL_TIMEOUT)).await
            };
            match answered {
                Err(Error::NotDone(reason)) if !is_final(reason) => sleep(RETRY_DELAY).await,
                _ => {
                    for call in calls.drain(..) {
                        call.finish(answered.clone());
                    }
                }
            }
        }
    }

    /// Performs one read for a question.
    async fn ask(&self, question: &Question, timeout: Duration) -> Result<Response, Error> {
        let Question { topic, server, value } = question;
        if *topic == Topic::State {
            let done = self.client.read(Some(value), Linearizable, *server, timeout).await;
            return done.and_then(Done::only_result);
        }

        let reader = self.client.reader();
        let page = |it| self.client.done(it)?.only_result();
        let first = reader.read(value.clone(), Linearizable, *server, timeout).await;
        let first = page(first.map_err(Error::NotDone)?);
        if lack(&first) == Lack::Nothing {
            return first;
        }
        // Each server has its own history, and that of a restarted server is short. Ask the others,
        // and return the response that lacks the least.
        let is_wanted = |it: &Response| lack(&page(it.clone())) == Lack::Nothing;
        let others = reader.ask_all(value.clone(), SEARCH_TIMEOUT, is_wanted).await;
        others.into_iter().map(page).fold(first, |best, it| std::cmp::min_by_key(best, it, lack))
    }
}

/// How much of the requested history a server lacks. Less is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    Nothing,
    /// The server lacks the changes before this index.
    Before(u64),
    Everything,
}

fn lack(page: &Result<Response, Error>) -> Lack {
    match page.as_ref().map(|it| decode(&it.answer)) {
        Ok(Ok(Page::Pieces { .. })) => Lack::Nothing,
        Ok(Ok(Page::Behind { oldest })) => Lack::Before(oldest),
        _ => Lack::Everything,
    }
}
