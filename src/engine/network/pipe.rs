//! Models a sandbox's link of limited bandwidth, as TCP presents it to a server: sending bytes
//! takes time, and a message waits behind the earlier ones on its connection.
//!
//! As between real processes, a link has two connections: one for consensus messages, and one for
//! bulk data. While both have something to send, each gets half of the bandwidth.

use std::collections::VecDeque;
use std::time::Duration;

use jangada_net::handshake::Lane;
use jangada_raft::Time;

use crate::messages::order::Rate;

/// The maximum number of queued messages on one connection, as between real processes.
const MAX_WAITING: usize = 4096;
/// The payload of one TCP segment, in bytes. Anything larger reaches the receiver gradually, so the
/// receiver can see that a transfer is in progress.
const SEGMENT_BYTES: u64 = 1460;
/// Progress is counted in nanobits (billionths of a bit), so that any rate in bits per second sends
/// a whole number of them in each nanosecond.
const NANOBITS_PER_BYTE: u128 = 8_000_000_000;

/// The sender's end of one directed link.
pub(super) struct Pipe<T> {
    rate: Rate,
    /// The connection for consensus messages, then the one for bulk data.
    connections: [Connection<T>; 2],
    /// The time up to which sending has been simulated.
    simulated_until: Time,
    /// The last time at which a connection had more than one segment queued.
    busy_at: Option<Time>,
}

/// The send queue of one connection.
struct Connection<T> {
    /// The queued messages, each with its size in bytes. The first one is being sent.
    waiting: VecDeque<(u64, T)>,
    /// The total size of the queued messages.
    bytes: u64,
    /// How many nanobits of the first message have been sent.
    sent: u128,
}

impl<T> Connection<T> {
    /// Returns how many nanobits of the first message remain to be sent, or `None` if the queue is
    /// empty.
    fn nanobits_left(&self) -> Option<u128> {
        let (bytes, _) = self.waiting.front()?;
        Some((u128::from(*bytes) * NANOBITS_PER_BYTE).saturating_sub(self.sent))
    }

    /// Removes and returns the message at `position` in the queue, if there is one.
    fn remove(&mut self, position: usize) -> Option<T> {
        let (bytes, message) = self.waiting.remove(position)?;
        self.bytes -= bytes;
        if position == 0 {
            self.sent = 0;
        }
        Some(message)
    }
}

impl<T> Pipe<T> {
    pub(super) fn new(rate: Rate, now: Time) -> Self {
        let idle = || Connection { waiting: VecDeque::new(), bytes: 0, sent: 0 };
        Self { rate, connections: [idle(), idle()], simulated_until: now, busy_at: None }
    }

    pub(super) fn rate(&self) -> Rate {
        self.rate
    }

    pub(super) fn set_rate(&mut self, rate: Rate) {
        self.rate = rate;
    }

    /// Queues a message, at the time of the latest [`advance`](Self::advance). If the queue
    /// overflows, drops and returns its oldest messages, but never the one that is being sent.
    pub(super) fn push(&mut self, lane: Lane, bytes: u64, message: T) -> Vec<T> {
        let connection = &mut self.connections[usize::from(lane == Lane::Bulk)];
        connection.waiting.push_back((bytes, message));
        connection.bytes += bytes;

        // Position 0 is being sent, so the oldest message that may be dropped is at position 1.
        let mut dropped = Vec::new();
        while (connection.bytes > self.rate.queue || connection.waiting.len() > MAX_WAITING)
            && let Some(oldest) = connection.remove(1)
        {
            dropped.push(oldest);
        }
        dropped
    }

    /// Returns when the next message will have been sent completely, assuming that no message is
    /// added until then. Returns `None` if nothing is queued.
    pub(super) fn next_due(&self) -> Option<Time> {
        let left = self.connections.iter().filter_map(Connection::nanobits_left).min()?;
        // A rate of N bits per second is also N nanobits per nanosecond, so `left / rate` is the
        // time in nanoseconds. With two active connections, each has half the rate, and takes twice
        // as long.
        let nanoseconds =
            (left * self.active_connections()).div_ceil(self.rate.bits_per_second.get().into());
        let time_left = Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX));
        Some(self.simulated_until + time_left)
    }

    /// Simulates sending until `now`. Returns the messages that were sent completely, in the order
    /// of their completion.
    pub(super) fn advance(&mut self, now: Time) -> Vec<T> {
        let mut done = Vec::new();

        // Advance from one completed message to the next, because each completion may change the
        // number of connections that share the bandwidth.
        while let Some(due) = self.next_due() {
            let until = due.min(now);
            let rate = u128::from(self.rate.bits_per_second.get());
            let elapsed = until.since(self.simulated_until);
            let nanobits_per_connection = elapsed.as_nanos() * rate / self.active_connections();
            self.simulated_until = until;
            if self.has_backlog() {
                self.busy_at = Some(until);
            }

            for connection in &mut self.connections {
                if connection.waiting.is_empty() {
                    continue;
                }
                connection.sent += nanobits_per_connection;
                if connection.nanobits_left() == Some(0)
                    && let Some(message) = connection.remove(0)
                {
                    done.push(message);
                }
            }
            if due > now {
                break;
            }
        }

        self.simulated_until = now;
        done
    }

    /// Returns whether a transfer of more than one TCP segment is in progress, or was at most
    /// `within` ago.
    pub(super) fn is_busy(&self, now: Time, within: Duration) -> bool {
        self.has_backlog() || self.busy_at.is_some_and(|at| now.since(at) <= within)
    }

    /// Returns whether either connection has more than one TCP segment queued.
    fn has_backlog(&self) -> bool {
        self.connections.iter().any(|connection| connection.bytes > SEGMENT_BYTES)
    }

    /// Returns the queued messages of both connections.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &T> {
        self.connections
            .iter()
            .flat_map(|connection| &connection.waiting)
            .map(|(_, message)| message)
    }

    /// Removes and returns the first queued message for which `wanted` returns `true`.
    pub(super) fn take(&mut self, wanted: impl Fn(&T) -> bool) -> Option<T> {
        self.connections.iter_mut().find_map(|connection| {
            let position = connection.waiting.iter().position(|(_, message)| wanted(message))?;
            connection.remove(position)
        })
    }

    /// Removes and returns all queued messages.
    pub(super) fn drain(&mut self) -> Vec<T> {
        self.busy_at = None;
        std::iter::from_fn(|| self.take(|_| true)).collect()
    }

    /// Returns how many connections have something to send, and so share the bandwidth.
    fn active_connections(&self) -> u128 {
        self.connections.iter().filter(|connection| !connection.waiting.is_empty()).count() as u128
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(milliseconds: u64) -> Time {
        Time::from_nanos(milliseconds * 1_000_000)
    }

    /// A pipe that sends one byte a millisecond.
    fn pipe(queue: u64) -> Pipe<&'static str> {
        Pipe::new(Rate { queue, ..Rate::new(8_000).unwrap() }, ms(0))
    }

    #[test]
    fn small_message_waits_behind_a_large_one_on_its_connection() {
        let mut pipe = pipe(Rate::QUEUE);
        pipe.push(Lane::Consensus, 1_000, "entries");
        pipe.push(Lane::Consensus, 10, "heartbeat");
        assert!(pipe.advance(ms(999)).is_empty());
        assert_eq!(pipe.advance(ms(1_009)), ["entries"]);
        assert_eq!(pipe.next_due(), Some(ms(1_010)));
    }

    #[test]
    fn connections_share_the_rate() {
        let mut pipe = pipe(Rate::QUEUE);
        pipe.push(Lane::Bulk, 1_000, "snapshot");
        pipe.advance(ms(100));
        pipe.push(Lane::Consensus, 10, "heartbeat");
        assert_eq!(pipe.next_due(), Some(ms(120)));
        assert_eq!(pipe.advance(ms(500)), ["heartbeat"]);
        assert_eq!(pipe.next_due(), Some(ms(1_010)));
    }

    #[test]
    fn idle_time_is_not_saved_up() {
        let mut pipe = pipe(Rate::QUEUE);
        pipe.advance(ms(5_000));
        pipe.push(Lane::Consensus, 10, "heartbeat");
        assert_eq!(pipe.next_due(), Some(ms(5_010)));
    }

    #[test]
    fn full_queue_drops_the_oldest_that_waits() {
        let mut pipe = pipe(250);
        assert!(pipe.push(Lane::Consensus, 100, "first").is_empty());
        assert!(pipe.push(Lane::Consensus, 100, "second").is_empty());
        assert_eq!(pipe.push(Lane::Consensus, 100, "third"), ["second"]);
        assert!(pipe.push(Lane::Bulk, 1_000, "alone, and larger than the queue").is_empty());
        assert_eq!(pipe.drain().len(), 3);
    }
}
