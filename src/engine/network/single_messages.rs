//! Lets a sandbox's scenario drop, hold, release, deliver or duplicate single messages.
//!
//! An order such as `drop next RequestVote` first looks for matching messages in flight. To catch
//! messages that have not been sent yet, it leaves a *trap* in the network. The trap of a `next`
//! order is *one-shot*: it fires once. The trap of an `every` order is *permanent*: it stays until
//! a `release` order removes it.

use std::fmt;
use std::time::Duration;

use jangada_raft::{Message, ServerId, Time};
use serde::Serialize;

use super::{Envelope, Inner, Network, PeerMessage};
use crate::TraceKind;
use crate::messages::order::{
    Intervention, MessageAction, MessageChoice, MessageFilter, OrderError, kind_of,
};

/// The maximum number of messages that `hold` orders keep; further ones are lost.
const MAX_WITHHELD: usize = 4096;
/// The maximum number of traps.
const MAX_TRAPS: usize = 256;
/// How long after a message its copy arrives.
const COPY_LAG: Duration = Duration::from_millis(1);

/// A message on its way between two servers of a [`Sandbox`](crate::Sandbox).
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct InFlight {
    /// The message's number, as in the trace. A random duplicate made by a link has the same number
    /// as the original.
    pub number: u64,
    /// The sender.
    pub from: ServerId,
    /// The receiver.
    pub to: ServerId,
    /// The Raft message itself.
    pub message: Message,
    /// When the message was sent.
    pub sent: Time,
    /// When the message will arrive; `None` while it is held, or is queued on a link with a
    /// bandwidth limit.
    pub due: Option<Time>,
    /// Whether the message is held until an order releases it.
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

/// An order that waits for matching messages to be sent.
#[derive(PartialEq)]
pub(super) struct Trap {
    action: MessageAction,
    filter: MessageFilter,
    /// Whether the trap is removed after its first match.
    once: bool,
}

/// A message that has been taken out of the network's queues, with the time when it would have
/// arrived.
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
    /// In the send queue of a link with a bandwidth limit.
    Pipe,
    /// Travelling on its link. The value is the message's key in `Inner::in_flight`.
    Link((Time, u64)),
    /// Held by a `hold` order. The value is the message's key in `Inner::withheld`.
    Withheld(u64),
}

impl Network {
    /// Returns the messages in flight, oldest first.
    pub(crate) fn messages(&self) -> Vec<InFlight> {
        self.0.borrow().find_all().into_iter().map(|(message, _)| message).collect()
    }

    /// Returns the orders that would reproduce the current base latency, bandwidth limits and
    /// traps.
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
        let applies = |candidate: &InFlight, filter: &MessageFilter| {
            let has_effect = match action {
                MessageAction::Hold => !candidate.held,
                MessageAction::Release => candidate.held,
                _ => true,
            };
            has_effect && filter.matches(candidate.from, candidate.to, &candidate.message)
        };
        match choice {
            MessageChoice::Number(number) => {
                found.retain(|(candidate, _)| candidate.number == *number);
                // A link's random duplicate has the number of its original. Take only one of them.
                found.truncate(1);
                if found.is_empty() {
                    return Err(OrderError::NoSuchMessage(*number));
                }
            }
            MessageChoice::Next(filter) => {
                found.retain(|(candidate, _)| applies(candidate, filter));
                found.truncate(1);
                if found.is_empty() {
                    inner.set_trap(Trap { action, filter: filter.clone(), once: true })?;
                }
            }
            MessageChoice::Every(filter) => {
                found.retain(|(candidate, _)| applies(candidate, filter));
                match action {
                    // `release every ...` also removes the traps that its filter covers.
                    MessageAction::Release => {
                        inner.traps.retain(|trap| !filter.covers(&trap.filter, &servers));
                    }
                    // `deliver every ...` applies only to the messages that are in flight now.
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
    /// Returns every Raft message in flight, oldest first, with the place where it is queued.
    fn find_all(&self) -> Vec<(InFlight, Place)> {
        // List the sender, receiver, message and place of everything in the three kinds of queue.
        let queued = self.pipes.iter().flat_map(|(&(from, to), pipe)| {
            pipe.waiting().map(move |message| (from, to, message, Place::Pipe))
        });
        let flying = self.in_flight.iter().filter_map(|(key, (to, envelope))| match envelope {
            Envelope::Peer(from, message) => Some((*from, *to, message, Place::Link(*key))),
            Envelope::Call(_) => None,
        });
        let withheld = self
            .withheld
            .iter()
            .map(|(key, caught)| (caught.from, caught.to, &caught.message, Place::Withheld(*key)));

        // Keep only the Raft messages.
        let all = queued.chain(flying).chain(withheld);
        let raft_messages = all.filter_map(|(from, to, message, place)| {
            let &PeerMessage::Raft { message, number, sent, .. } = message else { return None };
            let due = if let Place::Link((due, _)) = place { Some(due) } else { None };
            let held = matches!(place, Place::Withheld(_));
            Some((InFlight { number, from, to, message, sent, due, held }, place))
        });

        let mut found: Vec<_> = raft_messages.collect();
        found.sort_by_key(|(message, _)| message.number);
        found
    }

    /// Adds a trap. A permanent trap replaces an identical one, and takes precedence over older
    /// permanent traps.
    fn set_trap(&mut self, trap: Trap) -> Result<(), OrderError> {
        if !trap.once {
            self.traps.retain(|existing| *existing != trap);
        }
        if self.traps.len() == MAX_TRAPS {
            return Err(OrderError::TooManyWaiting(MAX_TRAPS));
        }

        // The first matching trap in `traps` wins. One-shot traps come first, oldest first, and the
        // permanent traps follow, newest first. So a new trap of either kind belongs between the
        // two groups.
        let position = self.traps.partition_point(|existing| existing.once);
        self.traps.insert(position, trap);
        Ok(())
    }

    /// Applies an action to one message in flight.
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
                let is_wanted = |queued: &PeerMessage| queued.number() == Some(message.number);
                let taken = self.pipes.get_mut(&(from, to)).and_then(|pipe| pipe.take(is_wanted));
                // A queued message has no arrival time yet, so treat it as if it were sent now.
                let due = self.clock.now() + self.latency;
                taken.map(|message| Caught { from, to, message, due })
            }
        };
        let Some(caught) = caught else { return };

        // After a duplication, both the original and the copy continue on their way. If the
        // original was held, both are held instead.
        if action == MessageAction::Duplicate {
            let next_action = if held { MessageAction::Hold } else { MessageAction::Release };
            let copy = self.copy(&caught);
            match place {
                // The original keeps its place among the messages that arrive at the same time.
                Place::Link(key) => {
                    self.in_flight.insert(key, (to, Envelope::Peer(from, caught.message)));
                }
                _ => self.dispose(caught, next_action),
            }
            return self.dispose(copy, next_action);
        }

        self.dispose(caught, action);
    }

    /// Applies the traps that match a new message, or else sends it on its way.
    pub(super) fn pass_traps(&mut self, caught: Caught) {
        use MessageAction::{Duplicate, Hold, Release};
        // Up to two traps can fire: one that duplicates the message, and one with any other action.
        // Without the second, the action is `Release`, which lets the message travel on.
        let is_duplicated = self.trigger_trap(&caught, |trap| trap.action == Duplicate).is_some();
        let copy = if is_duplicated { Some(self.copy(&caught)) } else { None };
        let action = self.trigger_trap(&caught, |trap| trap.action != Duplicate);
        self.dispose(caught, action.unwrap_or(Release));

        // Only a permanent `hold` also catches the copy.
        if let Some(copy) = copy {
            let action = self.trigger_trap(&copy, |trap| !trap.once && trap.action == Hold);
            self.dispose(copy, action.unwrap_or(Release));
        }
    }

    /// Finds the first trap that satisfies `is_eligible` and matches this message, and returns the
    /// trap's action for the caller to apply. A one-shot trap is removed.
    fn trigger_trap(
        &mut self,
        caught: &Caught,
        is_eligible: fn(&Trap) -> bool,
    ) -> Option<MessageAction> {
        let PeerMessage::Raft { message, .. } = &caught.message else { return None };
        let catches_message =
            |trap: &Trap| is_eligible(trap) && trap.filter.matches(caught.from, caught.to, message);
        let position = self.traps.iter().position(catches_message)?;
        let Trap { action, once, .. } = self.traps[position];
        if once {
            self.traps.remove(position);
        }
        Some(action)
    }

    /// Returns a duplicate that arrives slightly later, and traces it under a new number.
    fn copy(&mut self, caught: &Caught) -> Caught {
        let mut copy = Caught { due: caught.due + COPY_LAG, ..caught.clone() };
        if let PeerMessage::Raft { message, number, .. } = &mut copy.message {
            self.traffic.doubled += 1;
            self.last_number += 1;
            *number = self.last_number;
            self.recorder.trace(|| TraceKind::Sent {
                from: caught.from,
                to: caught.to,
                number: *number,
                message: *message,
            });
        }
        copy
    }

    /// Holds, drops, releases or delivers a message that has been taken out of the queues.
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
            // While the message was held, a `salvage` order may have moved its sender or its
            // receiver to a new cluster.
            _ if self.cluster(from) != self.cluster(to) => {
                self.trace_loss(to, &envelope, "is of another cluster");
            }
            MessageAction::Release if due > self.clock.now() => self.schedule(due, to, envelope),
            _ => self.deliver(to, envelope),
        }
    }
}
