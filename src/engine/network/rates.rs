//! Limits the bandwidth of links in a sandbox. A message on such a link first waits in a `Pipe`.
//! When its last byte has left, the link's rule for latency and loss applies to it.

use std::time::Duration;

use jangada_net::handshake::Lane;
use jangada_net::internal::prelude::*;
use jangada_net::packet::Packet;
use jangada_raft::ServerId;

use super::pipe::Pipe;
use super::{Envelope, Inner, Network, PeerMessage};
use crate::messages::order::{Intervention, LinkSet, Rate};

impl Network {
    /// Limits the bandwidth of links. `None` removes the limit, and sends the queued messages at
    /// once.
    pub(crate) fn set_rate(&self, links: &LinkSet, rate: Option<Rate>) {
        let servers = self.servers();
        let inner = &mut *self.0.borrow_mut();
        inner.advance_pipes();
        let now = inner.clock.now();
        let all = servers.iter().flat_map(|from| servers.iter().map(|to| (*from, *to)));
        for (from, to) in all.filter(|(from, to)| links.contains(*from, *to)) {
            if let Some(rate) = rate {
                let pipe = inner.pipes.entry((from, to)).or_insert_with(|| Pipe::new(rate, now));
                pipe.set_rate(rate);
            } else if let Some(mut pipe) = inner.pipes.remove(&(from, to)) {
                for sent in pipe.drain() {
                    inner.send_over_link(from, to, sent);
                }
            }
        }
        inner.update_fast_path();
        self.arm(inner);
    }

    /// Returns the orders that would reproduce the current bandwidth limits. Consecutive links with
    /// the same sender and rate share one order.
    pub(super) fn rates(&self) -> Vec<Intervention> {
        let mut rates: Vec<(ServerId, Rate, Vec<ServerId>)> = Vec::new();
        for (&(from, to), pipe) in &self.0.borrow().pipes {
            match rates.last_mut() {
                Some((sender, rate, others)) if (*sender, *rate) == (from, pipe.rate()) => {
                    others.push(to);
                }
                _ => rates.push((from, pipe.rate(), vec![to])),
            }
        }
        let order = |(from, rate, to): (ServerId, Rate, Vec<ServerId>)| Intervention::Rate {
            links: LinkSet { from: from.into(), to: to.into(), both_ways: false },
            rate: Some(rate),
        };
        rates.into_iter().map(order).collect()
    }
}

impl Inner {
    /// Queues a message in its link's pipe, or sends it at once if the link has no bandwidth limit.
    pub(super) fn send_at_rate(&mut self, from: ServerId, to: ServerId, message: PeerMessage) {
        let is_up = self.endpoints.get(&to).is_some_and(|endpoint| endpoint.running.is_some());
        let pipe = match self.pipes.get_mut(&(from, to)) {
            // A server that is down has no connection on which a message could be queued.
            Some(pipe) if is_up => pipe,
            _ => return self.send_over_link(from, to, message),
        };
        let sent = pipe.advance(self.clock.now());
        let load = |packet: Packet| (packet.lane(), packet.size());
        let (lane, bytes) = match &message {
            PeerMessage::Raft { message, attachment, .. } => {
                load(Packet::Message { message: *message, attachment: attachment.clone() })
            }
            PeerMessage::Audit(audit) => load(Packet::Audit(audit.clone())),
            PeerMessage::Gone => (Lane::Consensus, 0),
        };
        let dropped = pipe.push(lane, bytes as u64, message);
        for message in sent {
            self.send_over_link(from, to, message);
        }
        for message in dropped {
            self.trace_loss(to, &Envelope::Peer(from, message), "the link's queue is full");
        }
    }

    /// Whether both ends of a link can see a transfer in progress, or could at most `within` ago.
    /// As between real processes, this requires that packets get through in both directions, and
    /// the link counts as busy for four more round trips.
    pub(super) fn is_busy(&self, from: ServerId, to: ServerId, within: Duration) -> bool {
        let Some(pipe) = self.pipes.get(&(from, to)) else { return false };
        let mut round_trip = Duration::ZERO;
        for (from, to) in [(from, to), (to, from)] {
            let rule = self.rules.get(&(from, to)).copied().unwrap_or_default();
            let running = self.endpoints.get(&to).and_then(|it| it.running.as_ref());
            if rule.cut || rule.loss >= 1.0 || running.is_none_or(|it| it.shared().is_paused()) {
                return false;
            }
            round_trip += rule.latency + self.latency;
        }
        pipe.is_busy(self.clock.now(), within + 4 * round_trip)
    }

    /// Passes the messages that have left their pipes by now on to their links.
    pub(super) fn advance_pipes(&mut self) {
        let now = self.clock.now();
        let sent: Vec<_> =
            self.pipes.iter_mut().map(|(link, pipe)| (*link, pipe.advance(now))).collect();
        for ((from, to), messages) in sent {
            for message in messages {
                self.send_over_link(from, to, message);
            }
        }
    }

    /// Drops the messages queued in the pipes from and to a server that has ended.
    pub(super) fn close_pipes(&mut self, id: ServerId) {
        self.advance_pipes();
        let own = self.pipes.iter_mut().filter(|((from, to), _)| id == *from || id == *to);
        let unsent: Vec<_> = own.map(|(link, pipe)| (*link, pipe.drain())).collect();
        for ((from, to), unsent) in unsent {
            let why = if id == to { "the server crashed" } else { "its sender crashed" };
            for message in unsent {
                self.trace_loss(to, &Envelope::Peer(from, message), why);
            }
        }
    }
}
