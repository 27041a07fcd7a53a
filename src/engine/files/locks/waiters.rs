//! Queues the clients that wait for a lock, and wakes them in turn when its name is free.
//!
//! A waiter is a query whose response is held back. It holds nothing in the replicated state, so
//! nothing has to be cleaned up when it or the server goes away. When a name is free, it is offered
//! to the first waiter only, however long the queue is.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use jangada_files::internal::encode_reply;
use jangada_files::{Answer, MAX_WAITERS, Refusal};
use jangada_net::Response;
use jangada_raft::{Index, Time};

use crate::messages::call::{Reply, answer};

/// The longest time for which an answer is held back. The client then asks again, with its place;
/// one that has vanished does not.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// How long a client has to take a name before that is offered to the next.
const OFFER_TIME: Duration = Duration::from_millis(100);

/// The place that a client has named, and a number in the order of arrival.
type Place = (u64, u64);
/// When something ends, and a number that makes it unique.
type Deadline = (Time, u64);

#[derive(Default)]
pub(crate) struct Waiters {
    queues: BTreeMap<Rc<str>, Queue>,
    /// When each wait and each offer ends, at most [`MAX_WAITERS`]: the name, and the place of a
    /// waiter.
    deadlines: BTreeMap<Deadline, (Rc<str>, Option<Place>)>,
    last_number: u64,
}

#[derive(Default)]
struct Queue {
    waiting: BTreeMap<Place, (Deadline, Reply)>,
    /// Until when a client that was told to try has the name to itself.
    offer: Option<Deadline>,
}

/// What the waiters need to know of their server.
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

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first_key_value().map(|(&(time, _), _)| time)
    }

    /// Adds a waiter, which is answered at once if it is its turn.
    pub(crate) fn add(
        &mut self,
        name: &str,
        place: u64,
        wait: Duration,
        reply: Reply,
        moment: Moment<'_>,
    ) {
        if self.deadlines.len() >= MAX_WAITERS {
            return moment
                .answer(reply, &Err(Refusal::TooManyWaiters { limit: MAX_WAITERS as u64 }));
        }
        self.last_number += 1;
        let name = Rc::<str>::from(name);
        let place = (place, self.last_number);
        let deadline = (moment.now + wait.min(MAX_WAIT), self.last_number);
        self.deadlines.insert(deadline, (Rc::clone(&name), Some(place)));
        self.queues.entry(Rc::clone(&name)).or_default().waiting.insert(place, (deadline, reply));
        self.offer(&name, moment);
    }

    /// Ends the offer of a name that a file has taken or given up, and makes the next if it is
    /// free.
    pub(crate) fn changed(&mut self, name: &str, moment: Moment<'_>) {
        if let Some(offer) = self.queues.get_mut(name).and_then(|queue| queue.offer.take()) {
            self.deadlines.remove(&offer);
        }
        self.offer(name, moment);
    }

    /// Ends the waits and the offers whose time is over.
    pub(crate) fn expire(&mut self, moment: Moment<'_>) {
        while let Some(first) = self.deadlines.first_entry()
            && first.key().0 <= moment.now
        {
            let (name, place) = first.remove();
            let Some(queue) = self.queues.get_mut(&name) else { continue };
            match place.and_then(|place| queue.waiting.remove_entry(&place)) {
                Some(((place, _), (_, reply))) => {
                    moment.answer(reply, &Ok(Answer::Turn { free: false, place }));
                }
                None => queue.offer = None,
            }
            self.offer(&name, moment);
        }
    }

    /// Wakes the first waiter if the name is free and not on offer. Drops a queue that is empty.
    fn offer(&mut self, name: &str, moment: Moment<'_>) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        while queue.offer.is_none()
            && (moment.is_free)(name)
            && let Some(((place, number), (deadline, reply))) = queue.waiting.pop_first()
        {
            if let Some((name, _)) = self.deadlines.remove(&deadline)
                && !reply.is_abandoned()
            {
                let offer = (moment.now + OFFER_TIME, number);
                queue.offer = Some(offer);
                self.deadlines.insert(offer, (name, None));
                moment.answer(reply, &Ok(Answer::Turn { free: true, place }));
            }
        }
        if queue.offer.is_none() && queue.waiting.is_empty() {
            self.queues.remove(name);
        }
    }
}

impl Moment<'_> {
    fn answer(&self, reply: Reply, turn: &jangada_files::Reply) {
        answer(reply, Ok(Response { index: self.applied, answer: encode_reply(turn) }));
    }
}
