//! Waiters are the calls of `wait_for` and of watches, which want an answer from a later state than
//! they have seen. They have no time limit.
//!
//! All of them share one long poll, which returns when an entry has been applied. Those that then
//! have the same question share one read.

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

/// After this time without an answer, a poll begins anew, unless its callers are gone.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// Servers of release 0.1.0 (2026-12-26) hold no poll, and are asked this often instead.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a watch looks for a server that has the changes which the first one lacks.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// What the value of a call is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// A query of the machine.
    State,
    /// A whole query for a page of the history.
    History,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Question {
    topic: Topic,
    server: Option<ServerId>,
    value: Bytes,
}

pub(super) struct Waiters {
    client: SessionClient,
    has_ended: Box<dyn Fn() -> bool>,
    /// The last entry that is known to be committed.
    known: Cell<Index>,
    /// The calls that have seen the state after that entry, and whether a task polls for them.
    parked: RefCell<Vec<(Question, Call)>>,
    is_polling: Cell<bool>,
    /// The questions for which a task reads, with the calls that wait for its next read.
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

    /// Answers a call by a linearizable read, as soon as there is an entry after the one it has
    /// `seen`.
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

    /// Takes note that an entry is committed.
    fn learn(self: &Rc<Self>, index: Index) {
        if index > self.known.get() {
            self.known.set(index);
            self.release();
        }
    }

    fn release(self: &Rc<Self>) {
        for (question, call) in self.parked.take() {
            self.make_due(question, call);
        }
    }

    fn make_due(self: &Rc<Self>, question: Question, call: Call) {
        match self.due.borrow_mut().entry(question) {
            Entry::Occupied(mut calls) => calls.get_mut().push(call),
            Entry::Vacant(place) => {
                spawn_local(self.clone().read(place.key().clone()));
                place.insert(vec![call]);
            }
        }
    }

    /// Polls for as long as a call is parked. The poll is linearizable, so that a server which is
    /// cut off refuses it. It goes to the leader if that is known, which learns of an entry first.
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
                    if !answer.is_empty() {
                        sleep(SHORT_POLL_INTERVAL).await;
                    }
                }
            }
        }
    }

    /// Reads for as long as calls have this question. A call takes only the answer to a read that
    /// has begun after it came.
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
        // Each server has its own history, and one that has restarted has little.
        let is_wanted = |it: &Response| lack(&page(it.clone())) == Lack::Nothing;
        let others = reader.ask_all(value.clone(), SEARCH_TIMEOUT, is_wanted).await;
        others.into_iter().map(page).fold(first, |best, it| std::cmp::min_by_key(best, it, lack))
    }
}

/// What a server lacks of the history that it was asked for. Less is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    Nothing,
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
