//! Queues the clients that wait for a lock, and wakes them one at a time when it becomes free.
//!
//! A lock is a file, so a lock is free when no file has its name. A *waiter* is a client's query
//! whose response the server holds back. It has no replicated state, so nothing has to be cleaned
//! up when the client or the server goes away.
//!
//! When a name is free, the server makes an *offer* to the first waiter only, however long the
//! queue is: it answers the query with `Answer::Turn { free: true, .. }`, so that this client tries
//! to acquire the lock. If the name is still free after `OFFER_TIME`, the next waiter gets an
//! offer.
//!
//! Waiters are ordered by their *place*, which is the last applied log index at the time of the
//! client's first query. A client sends its place with each later query, so it keeps its position
//! in the queue, even on another server.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use jangada_files::internal::encode_reply;
use jangada_files::{Answer, MAX_WAITERS, Refusal};
use jangada_net::Response;
use jangada_raft::{Index, Time};

use crate::messages::call::{Reply, answer};

/// The longest time for which a response is held back. A live client then asks again and keeps its
/// place, whereas a client that has vanished drops out of the queue.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// How long a client has to acquire a lock before it is offered to the next waiter.
const OFFER_TIME: Duration = Duration::from_millis(100);

/// A waiter's position in its queue: the client's place, then the waiter's arrival number to break
/// ties.
type QueueKey = (u64, u64);
/// When a wait or an offer ends, and the waiter's arrival number, which makes the key unique.
type Deadline = (Time, u64);

/// The clients that wait for locks on one server.
#[derive(Default)]
pub(crate) struct Waiters {
    /// The queue of each lock, by the lock's name.
    queues: BTreeMap<Rc<str>, Queue>,
    /// When each wait and each offer ends; at most [`MAX_WAITERS`] entries. The value is the lock's
    /// name, with the waiter's queue key for a wait and `None` for an offer.
    deadlines: BTreeMap<Deadline, (Rc<str>, Option<QueueKey>)>,
    /// The arrival number of the latest waiter.
    last_number: u64,
}

/// The clients that wait for one lock.
#[derive(Default)]
struct Queue {
    /// The waiters in order, each with the end of its wait and the channel for its response.
    waiting: BTreeMap<QueueKey, (Deadline, Reply)>,
    /// The end of the current offer, if there is one. No other waiter is woken until then.
    offer: Option<Deadline>,
}

/// The server's current state, as far as waiters depend on it: the time, the last applied index,
/// and which names are free.
#[derive(Clone, Copy)]
pub(crate) struct Moment<'a> {
    pub(crate) now: Time,
    pub(crate) applied: Index,
    pub(crate) is_free: &'a dyn Fn(&str) -> bool,
}

impl Waiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns when the next wait or offer times out, if there is any.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first_key_value().map(|(&(time, _), _)| time)
    }

    /// Adds a waiter for the lock `name`, whose response is held back for at most `wait`. If the
    /// lock is free and no other client comes first, the waiter gets an offer at once.
    pub(crate) fn add(
        &mut self,
        name: &str,
        place: u64,
        wait: Duration,
        reply: Reply,
        moment: Moment<'_>,
    ) {
        if self.deadlines.len() >= MAX_WAITERS {
            moment.answer(reply, &Err(Refusal::TooManyWaiters { limit: MAX_WAITERS as u64 }));
            return;
        }

        self.last_number += 1;
        let name = Rc::<str>::from(name);
        let key = (place, self.last_number);
        let deadline = (moment.now + wait.min(MAX_WAIT), self.last_number);
        self.deadlines.insert(deadline, (Rc::clone(&name), Some(key)));
        let queue = self.queues.entry(Rc::clone(&name)).or_default();
        queue.waiting.insert(key, (deadline, reply));

        self.offer(&name, moment);
    }

    /// Handles a change of the file with this name: ends the current offer, and makes the next
    /// offer if the name is free.
    pub(crate) fn changed(&mut self, name: &str, moment: Moment<'_>) {
        let ended_offer = self.queues.get_mut(name).and_then(|queue| queue.offer.take());
        if let Some(deadline) = ended_offer {
            self.deadlines.remove(&deadline);
        }
        self.offer(name, moment);
    }

    /// Ends the waits and the offers that have timed out.
    pub(crate) fn expire(&mut self, moment: Moment<'_>) {
        while let Some(first) = self.deadlines.first_entry()
            && first.key().0 <= moment.now
        {
            let (name, waiter_key) = first.remove();
            let Some(queue) = self.queues.get_mut(&name) else { continue };
            let timed_out_waiter = waiter_key.and_then(|key| queue.waiting.remove_entry(&key));
            match timed_out_waiter {
                // A wait has timed out. The client gets its place, with which it can ask again.
                Some(((place, _), (_, reply))) => {
                    moment.answer(reply, &Ok(Answer::Turn { free: false, place }));
                }
                // An offer has timed out.
                None => queue.offer = None,
            }
            self.offer(&name, moment);
        }
    }

    /// Makes an offer to the first waiter, if the name is free and no other offer is open. Waiters
    /// whose clients have given up are dropped, and so is the queue once it is empty.
    fn offer(&mut self, name: &str, moment: Moment<'_>) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        while queue.offer.is_none()
            && (moment.is_free)(name)
            && let Some(((place, number), (wait_deadline, reply))) = queue.waiting.pop_first()
        {
            let Some((lock_name, _)) = self.deadlines.remove(&wait_deadline) else { continue };
            if reply.is_abandoned() {
                continue;
            }

            let offer_deadline = (moment.now + OFFER_TIME, number);
            queue.offer = Some(offer_deadline);
            self.deadlines.insert(offer_deadline, (lock_name, None));
            moment.answer(reply, &Ok(Answer::Turn { free: true, place }));
        }

        if queue.offer.is_none() && queue.waiting.is_empty() {
            self.queues.remove(name);
        }
    }
}

impl Moment<'_> {
    /// Sends `turn` to a waiter, as the response to its query.
    fn answer(&self, reply: Reply, turn: &jangada_files::Reply) {
        answer(reply, Ok(Response { index: self.applied, answer: encode_reply(turn) }));
    }
}
