//! Lets a scenario drop, hold, release, deliver or duplicate single messages. An order applies to
//! messages in flight, or stays active to catch messages that are yet to be sent.

use std::fmt;
use std::time::Duration;

use jangada_raft::{Message, ServerId, Time};
use serde::Serialize;

use super::{Envelope, Inner, Network, PeerMessage};
use crate::TraceKind;
use crate::messages::order::{
    Intervention, MessageAction, MessageChoice, MessageFilter, OrderError, kind_of,
};

/// The most messages that are held by order; further ones are lost.
const MAX_WITHHELD: usize = 4096;
/// The most orders that wait for messages.
const MAX_TRAPS: usize = 256;
/// How long after a message its copy arrives.
const COPY_LAG: Duration = Duration::from_millis(1);

/// A message on its way between two servers of a [`Sandbox`](crate::Sandbox).
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct InFlight {
    /// Its number, as in the trace. A copy that a link has made at random has the same.
    pub number: u64,
    /// The sender.
    pub from: ServerId,
    /// The receiver.
    pub to: ServerId,
    /// What it says.
    pub message: Message,
    /// When it was sent.
    pub sent: Time,
    /// When it arrives; `None` while it is held, or waits on a link with a rate.
    pub due: Option<Time>,
    /// Whether it is held until an order releases it.
    pub held: bool,
}

impl InFlight {
    /// Returns the name of the message, such as `RequestVote`.
    pub fn kind(&self) -> &'static str {
        kind_of(&self.message)
    }
}

impl fmt::Display for InFlight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, from, to, message, .. } = self;
        write!(f, "message {number}: {from} -> {to} {message}")
    }
}

/// An order that waits for messages.
#[derive(PartialEq)]
pub(super) struct Trap {
    action: MessageAction,
    filter: MessageFilter,
    /// Whether it ends with the first one.
    once: bool,
}

/// A message that is out of the network's queues, and when it would have arrived.
#[derive(Clone)]
pub(super) struct Caught {
    pub(super) from: ServerId,
    pub(super) to: ServerId,
    pub(super) message: PeerMessage,
    pub(super) due: Time,
}

/// Where a message in flight is.
#[derive(Clone, Copy)]
enum Place {
    Pipe,
    Link((Time, u64)),
    Withheld(u64),
}

impl Network {
    /// Returns the messages in flight, oldest first.
    pub(crate) fn messages(&self) -> Vec<InFlight> {
        self.0.borrow().find_all().into_iter().map(|(message, _)| message).collect()
    }

    /// Returns orders that would set the latency and the rates, and those that wait for messages.
    pub(crate) fn interventions(&self) -> Vec<Intervention> {
        let inner = self.0.borrow();
        let latency = (!inner.latency.is_zero()).then_some(Intervention::Latency(inner.latency));
        let traps = inner.traps.iter().map(|Trap { action, filter, once }| {
            let choice = if *once { MessageChoice::Next } else { MessageChoice::Every };
            Intervention::Messages { action: *action, choice: choice(filter.clone()) }
        });
        latency.into_iter().chain(self.rates()).chain(traps).collect()
    }

    /// Carries out an order about messages. Returns the messages in flight that it applied to.
    pub(crate) fn intercept(
        &self,
        action: MessageAction,
        choice: &MessageChoice,
    ) -> Result<Vec<InFlight>, OrderError> {
        let servers = self.servers();
        let inner = &mut *self.0.borrow_mut();
        inner.advance_pipes();

        // Select the messages in flight that the order applies to. An order that also applies to
        // future messages sets a trap for them.
        let mut found = inner.find_all();
        let applies = |it: &InFlight, filter: &MessageFilter| {
            let changes = match action {
                MessageAction::Hold => !it.held,
                MessageAction::Release => it.held,
                _ => true,
            };
            changes && filter.matches(it.from, it.to, &it.message)
        };
        match choice {
            MessageChoice::Number(number) => {
                found.retain(|(it, _)| it.number == *number);
                found.truncate(1);
                if found.is_empty() {
                    return Err(OrderError::NoSuchMessage(*number));
                }
            }
            MessageChoice::Next(filter) => {
                found.retain(|(it, _)| applies(it, filter));
                found.truncate(1);
                if found.is_empty() {
                    inner.set_trap(Trap { action, filter: filter.clone(), once: true })?;
                }
            }
            MessageChoice::Every(filter) => {
                found.retain(|(it, _)| applies(it, filter));
                match action {
                    MessageAction::Release => {
                        inner.traps.retain(|trap| !filter.covers(&trap.filter, &servers));
                    }
                    MessageAction::Deliver => {}
                    _ => inner.set_trap(Trap { action, filter: filter.clone(), once: false })?,
                }
            }
        }

        for (message, place) in &found {
            inner.act_on(message, *place, action);
        }
        inner.update_fast_path();
        self.arm(inner);
        Ok(found.into_iter().map(|(message, _)| message).collect())
    }
}

impl Inner {
    fn find_all(&self) -> Vec<(InFlight, Place)> {
        let queued = self.pipes.iter().flat_map(|(&(from, to), pipe)| {
            pipe.waiting().map(move |message| (from, to, message, Place::Pipe))
        });
        let flying = self.in_flight.iter().filter_map(|(key, (to, envelope))| match envelope {
            Envelope::Peer(from, message) => Some((*from, *to, message, Place::Link(*key))),
            Envelope::Call(_) => None,
        });
        let withheld = self.withheld.iter();
        let withheld =
            withheld.map(|(key, it)| (it.from, it.to, &it.message, Place::Withheld(*key)));
        let all = queued.chain(flying).chain(withheld).filter_map(|(from, to, message, place)| {
            let &PeerMessage::Raft { message, number, sent, .. } = message else { return None };
            let due = if let Place::Link((due, _)) = place { Some(due) } else { None };
            let held = matches!(place, Place::Withheld(_));
            Some((InFlight { number, from, to, message, sent, due, held }, place))
        });
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(message, _)| message.number);
        all
    }

    /// Adds an order that waits. Of those for every message, the latest one counts.
    fn set_trap(&mut self, trap: Trap) -> Result<(), OrderError> {
        self.traps.retain(|known| trap.once || *known != trap);
        if self.traps.len() == MAX_TRAPS {
            return Err(OrderError::TooManyWaiting(MAX_TRAPS));
        }
        // Those for one message come first, in the order in which they were given.
        let place = self.traps.partition_point(|known| known.once);
        self.traps.insert(place, trap);
        Ok(())
    }

    fn act_on(&mut self, message: &InFlight, place: Place, action: MessageAction) {
        let InFlight { from, to, held, .. } = *message;
        if action == MessageAction::Release && !held {
            return;
        }

        // Take the message out of whichever queue holds it.
        let caught = match place {
            Place::Withheld(key) => self.withheld.remove(&key),
            Place::Link(key) => match self.in_flight.remove(&key) {
                Some((_, Envelope::Peer(_, message))) => {
                    Some(Caught { from, to, message, due: key.0 })
                }
                _ => None,
            },
            Place::Pipe => {
                let is_it = |it: &PeerMessage| it.number() == Some(message.number);
                let taken = self.pipes.get_mut(&(from, to)).and_then(|pipe| pipe.take(is_it));
                let due = self.clock.now() + self.latency;
                taken.map(|message| Caught { from, to, message, due })
            }
        };
        let Some(caught) = caught else { return };

        // Duplication sends on both the original and the copy, or holds both if the original was
        // held.
        if action == MessageAction::Duplicate {
            let stays = if held { MessageAction::Hold } else { MessageAction::Release };
            let copy = self.copy(&caught);
            match place {
                // The original keeps its place among the messages that arrive at the same time.
                Place::Link(key) => {
                    self.in_flight.insert(key, (to, Envelope::Peer(from, caught.message)));
                }
                _ => self.dispose(caught, stays),
            }
            return self.dispose(copy, stays);
        }

        self.dispose(caught, action);
    }

    /// Sends a message on its way, unless an order waits for it.
    pub(super) fn pass_traps(&mut self, caught: Caught) {
        use MessageAction::{Duplicate, Hold, Release};
        let copy =
            self.trigger_trap(&caught, |trap| trap.action == Duplicate).map(|_| self.copy(&caught));
        let action = self.trigger_trap(&caught, |trap| trap.action != Duplicate);
        self.dispose(caught, action.unwrap_or(Release));
        if let Some(copy) = copy {
            let action = self.trigger_trap(&copy, |trap| !trap.once && trap.action == Hold);
            self.dispose(copy, action.unwrap_or(Release));
        }
    }

    /// Returns what the first of these orders that waits for this message does to it.
    fn trigger_trap(&mut self, caught: &Caught, among: fn(&Trap) -> bool) -> Option<MessageAction> {
        let PeerMessage::Raft { message, .. } = &caught.message else { return None };
        let waits = |it: &Trap| among(it) && it.filter.matches(caught.from, caught.to, message);
        let place = self.traps.iter().position(waits)?;
        let Trap { action, once, .. } = self.traps[place];
        if once {
            self.traps.remove(place);
        }
        Some(action)
    }

    fn copy(&mut self, caught: &Caught) -> Caught {
        let mut copy = Caught { due: caught.due + COPY_LAG, ..caught.clone() };
        if let PeerMessage::Raft { message, number, .. } = &mut copy.message {
            self.traffic.doubled += 1;
            self.last_number += 1;
            *number = self.last_number;
            let from = caught.from;
            let to = caught.to;
            let number = *number;
            let message = *message;
            self.recorder.trace(|| TraceKind::Sent { from, to, number, message });
        }
        copy
    }

    fn dispose(&mut self, caught: Caught, action: MessageAction) {
        if action == MessageAction::Hold && self.withheld.len() < MAX_WITHHELD {
            self.last_sequence += 1;
            self.withheld.insert(self.last_sequence, caught);
            return;
        }
        let Caught { from, to, message, due } = caught;
        let envelope = Envelope::Peer(from, message);
        match action {
            MessageAction::Drop => self.trace_loss(to, &envelope, "dropped by order"),
            MessageAction::Hold => self.trace_loss(to, &envelope, "too many messages are held"),
            // It may have been held since before a salvage.
            _ if self.cluster(from) != self.cluster(to) => {
                self.trace_loss(to, &envelope, "is of another cluster");
            }
            MessageAction::Release if due > self.clock.now() => self.schedule(due, to, envelope),
            _ => self.deliver(to, envelope),
        }
    }
}
