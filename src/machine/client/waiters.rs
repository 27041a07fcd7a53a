//! Serves the calls of `wait_for` and of watches. Such a call, a *waiter*, wants an answer from a
//! newer state than the one that it has seen, and has no time limit.
//!
//! A waiter goes through up to two stages:
//!
//! 1. It is *parked* if it has already seen the latest entry that the client knows of. All parked
//!    waiters share one long poll: a request that the server holds until it applies another entry.
//! 2. It is *due* once there is a newer entry, and then gets its answer from a linearizable read.
//!    Due waiters that ask the same `Question` share one read.
//!
//! A waiter of `wait_for` reads the application's state. A waiter of a watch reads the *history*,
//! which is each server's record of the latest changes that it has applied. One read returns one
//! *page* of those changes.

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

/// A long poll that gets no answer in this time is restarted, unless its callers are gone. The read
/// for a due waiter also gets at least this much time.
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
    known_commit: Cell<Index>,
    /// The calls that have already seen the state as of `known_commit`, and wait for a later entry.
    parked: RefCell<Vec<(Question, Call)>>,
    /// Whether a task runs the long poll for the parked calls.
    is_polling: Cell<bool>,
    /// The calls that wait for the next read of their question. For each question in this map, one
    /// task is running `Self::read`.
    due: RefCell<BTreeMap<Question, Vec<Call>>>,
}

impl Waiters {
    pub(super) fn new(client: SessionClient, has_ended: Box<dyn Fn() -> bool>) -> Rc<Self> {
        Rc::new(Self {
            client,
            has_ended,
            known_commit: Cell::default(),
            parked: RefCell::default(),
            is_polling: Cell::new(false),
            due: RefCell::default(),
        })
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
        match seen {
            // The caller has seen all entries that are known so far, so it must wait for another.
            Some(seen) if seen >= self.known_commit.get() => {
                self.note_committed(seen);
                self.parked.borrow_mut().push((question, call));
                if !self.is_polling.get() {
                    self.is_polling.set(true);
                    spawn_local(self.clone().poll());
                }
            }
            _ => self.make_due(question, call),
        }
    }

    /// Records that the entry at `index` is committed. If it is later than all entries known so
    /// far, the parked calls become due.
    fn note_committed(self: &Rc<Self>, index: Index) {
        if index > self.known_commit.get() {
            self.known_commit.set(index);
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
            Entry::Vacant(vacant) => {
                spawn_local(self.clone().read(vacant.key().clone()));
                vacant.insert(vec![call]);
            }
        }
    }

    /// Repeats the long poll for as long as any call is parked.
    ///
    /// The poll is a linearizable read, so that a server that is cut off from the cluster refuses
    /// it instead of reporting that nothing has changed. It goes to the leader, if the client knows
    /// the leader, because the leader learns of a commit first.
    async fn poll(self: Rc<Self>) {
        loop {
            self.parked.borrow_mut().retain(|(_, call)| !call.result.is_closed());
            if self.parked.borrow().is_empty() {
                self.is_polling.set(false);
                return;
            }

            let poll = StateMachineActor::poll_after(self.known_commit.get());
            match self.client.reader().read(poll, Linearizable, None, POLL_TIMEOUT).await {
                // If the server has stopped or the error is permanent, make the parked calls due.
                // Their reads then fail in the same way, and report the error to the callers.
                _ if self.has_ended() => self.release(),
                Err(reason) if is_final(reason) => self.release(),
                Err(_) => sleep(RETRY_DELAY).await,
                Ok(Response { index, answer }) => {
                    self.note_committed(index);
                    // A non-empty answer comes from an old server that does not support long polls,
                    // and responds at once. Pause, to avoid polling it in a busy loop.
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
            // Collect the calls that have become due, and drop those whose callers have given up.
            calls.append(self.due.borrow_mut().entry(question.clone()).or_default());
            calls.retain(|call| !call.result.is_closed());
            let Some(timeout) = calls.iter().map(|call| call.timeout).max() else {
                // No call is left. Remove the question, so that its next call starts a new task.
                self.due.borrow_mut().remove(&question);
                return;
            };

            let answered = if self.has_ended() {
                Err(Error::Stopped)
            } else {
                self.ask(&question, timeout.max(POLL_TIMEOUT)).await
            };
            match answered {
                // A waiter has no time limit, so keep the calls and retry after a temporary error.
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

        // The question is a watch's request for a page of the history. Ask one server first.
        let reader = self.client.reader();
        let page_in = |response| self.client.done(response)?.only_result();
        let answered = reader.read(value.clone(), Linearizable, *server, timeout).await;
        let first_page = page_in(answered.map_err(Error::NotDone)?);
        if lack(&first_page) == Lack::Nothing {
            return first_page;
        }

        // That server lacks the requested changes. Each server keeps its own history, which is
        // short after a restart, so another server may still have them. Ask all servers, and return
        // the page that lacks the least.
        let is_wanted = |response: &Response| lack(&page_in(response.clone())) == Lack::Nothing;
        let responses = reader.ask_all(value.clone(), SEARCH_TIMEOUT, is_wanted).await;
        let pages = responses.into_iter().map(page_in);
        pages.fold(first_page, |best, page| std::cmp::min_by_key(best, page, lack))
    }
}

/// How much of the requested history a server lacks. Less is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    Nothing,
    /// The server lacks the changes before this index.
    Before(u64),
    /// The server has returned an error, or something that is not a page.
    Everything,
}

/// Returns how much of the requested history is missing from a server's response.
fn lack(page: &Result<Response, Error>) -> Lack {
    match page.as_ref().map(|it| decode(&it.answer)) {
        Ok(Ok(Page::Pieces { .. })) => Lack::Nothing,
        Ok(Ok(Page::Behind { oldest })) => Lack::Before(oldest),
        _ => Lack::Everything,
    }
}
