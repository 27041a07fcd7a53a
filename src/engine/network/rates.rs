//! Limits the bandwidth of links in a sandbox. A message on such a link first waits in a `Pipe`,
//! the link's send queue. When its last byte has left the pipe, `send_over_link` applies the link's
//! latency and loss to it.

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

        let all_links = servers.iter().flat_map(|from| servers.iter().map(|to| (*from, *to)));
        for (from, to) in all_links.filter(|(from, to)| links.contains(*from, *to)) {
            if let Some(rate) = rate {
                let pipe = inner.pipes.entry((from, to)).or_insert_with(|| Pipe::new(rate, now));
                pipe.set_rate(rate);
            } else if let Some(mut pipe) = inner.pipes.remove(&(from, to)) {
                for message in pipe.drain() {
                    inner.send_over_link(from, to, message);
                }
            }
        }
        inner.update_fast_path();
        self.arm(inner);
    }

    /// Returns the orders that would reproduce the current bandwidth limits. Consecutive links with
    /// the same sender and rate share one order.
    pub(super) fn rates(&self) -> Vec<Intervention> {
        // Each group is a sender, a rate, and the receivers to which the sender has that rate.
        let mut groups: Vec<(ServerId, Rate, Vec<ServerId>)> = Vec::new();
        for (&(from, to), pipe) in &self.0.borrow().pipes {
            match groups.last_mut() {
                Some((sender, rate, receivers)) if *sender == from && *rate == pipe.rate() => {
                    receivers.push(to);
                }
                _ => groups.push((from, pipe.rate(), vec![to])),
            }
        }

        let order = |(from, rate, to): (ServerId, Rate, Vec<ServerId>)| Intervention::Rate {
            links: LinkSet { from: from.into(), to: to.into(), both_ways: false },
            rate: Some(rate),
        };
        groups.into_iter().map(order).collect()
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

        // Bring the pipe up to date first, so that the message is queued at the current time.
        let completed = pipe.advance(self.clock.now());

        // Use the connection and the size that the message would have between real processes.
        let lane_and_size = |packet: Packet| (packet.lane(), packet.size());
        let (lane, bytes) = match &message {
            PeerMessage::Raft { message, attachment, .. } => {
                lane_and_size(Packet::Message { message: *message, attachment: attachment.clone() })
            }
            PeerMessage::Audit(audit) => lane_and_size(Packet::Audit(audit.clone())),
            PeerMessage::Gone => (Lane::Consensus, 0),
        };
        let dropped = pipe.push(lane, bytes as u64, message);

        for message in completed {
            self.send_over_link(from, to, message);
        }
        for message in dropped {
            self.trace_loss(to, &Envelope::Peer(from, message), "the link's queue is full");
        }
    }

    /// Returns whether both ends of a link can see a transfer in progress, or could at most
    /// `within` ago.
    ///
    /// This mimics the connections between real processes in two ways. A transfer is visible only
    /// if packets get through in both directions. And after the transfer, the link counts as busy
    /// for four more round trips.
    pub(super) fn is_busy(&self, from: ServerId, to: ServerId, within: Duration) -> bool {
        let Some(pipe) = self.pipes.get(&(from, to)) else { return false };
        let mut round_trip = Duration::ZERO;
        for (sender, receiver) in [(from, to), (to, from)] {
            let rule = self.rules.get(&(sender, receiver)).copied().unwrap_or_default();
            let drops_everything = rule.cut || rule.loss >= 1.0;
            let running =
                self.endpoints.get(&receiver).and_then(|endpoint| endpoint.running.as_ref());
            let is_down_or_paused = running.is_none_or(|server| server.shared().is_paused());
            if drops_everything || is_down_or_paused {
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
        let pipes = self.pipes.iter_mut().filter(|((from, to), _)| id == *from || id == *to);
        let unsent: Vec<_> = pipes.map(|(link, pipe)| (*link, pipe.drain())).collect();
        for ((from, to), messages) in unsent {
            let why = if id == to { "the server crashed" } else { "its sender crashed" };
            for message in messages {
                self.trace_loss(to, &Envelope::Peer(from, message), why);
            }
        }
    }
}
