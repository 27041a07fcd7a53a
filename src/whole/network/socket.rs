//! A [`Socket`] is one end of a simulated connection. A write puts bytes into the queue of the
//! other end, with the time at which they arrive, and a read waits for that time.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use super::{Effect, Links, Network, Owner, State};
use crate::random::Rng;

/// The minimum one-way latency of a link.
pub(super) const LATENCY: Duration = Duration::from_millis(1);

/// A handle to one end of a connection. The state of both ends is kept in the `Network`.
pub(crate) struct Socket {
    network: Network,
    /// The ID of the connection.
    connection: u64,
    /// Which of the connection's two ends this is: 0 has dialed, and 1 has accepted.
    side: usize,
}

/// The state of one end of a connection, including the bytes in flight towards it.
pub(super) struct End {
    /// The process that this end belongs to, and its host.
    pub(super) owner: Owner,
    pub(super) is_open: bool,
    /// The bytes that have not been read, each piece with the time of its arrival.
    incoming: VecDeque<(Instant, Bytes)>,
    /// The receive window: how many more bytes fit into `incoming`.
    window: usize,
    /// When the end of the input (EOF or a reset) arrives, after all bytes in `incoming`.
    ends_at: Option<Instant>,
    /// Whether the input ends with a reset, which also makes writes fail.
    is_reset: bool,
    reader: Waiter,
    writer: Waiter,
}

/// The task, if any, that is blocked in a read or a write. It is woken by a change at the other
/// end, or by its timer.
#[derive(Default)]
struct Waiter {
    waker: Option<Waker>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Waiter {
    /// Returns `Ready` once `time` has come. Until then, or if `time` is `None`, registers the task
    /// so that `wake` wakes it.
    fn poll_until(&mut self, time: Option<Instant>, context: &mut Context<'_>) -> Poll<()> {
        if time.is_some_and(|time| time <= Instant::now()) {
            return Poll::Ready(());
        }
        self.waker = Some(context.waker().clone());
        let Some(time) = time else { return Poll::Pending };
        self.timer.insert(Box::pin(sleep_until(time))).as_mut().poll(context)
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl End {
    pub(super) fn new(owner: Owner, rng: &mut Rng) -> Self {
        let window = *rng.pick(&[16 << 10, 128 << 10, 1 << 20]);
        Self {
            owner,
            is_open: true,
            incoming: VecDeque::new(),
            window,
            ends_at: None,
            is_reset: false,
            reader: Waiter::default(),
            writer: Waiter::default(),
        }
    }

    pub(super) fn wake(&mut self) {
        self.reader.wake();
        self.writer.wake();
    }

    /// Closes this end. If it has input that nobody has read, the other end gets a reset.
    pub(super) fn close(&mut self, other: &mut Self) {
        self.is_open = false;
        other.end_input(!self.incoming.is_empty());
    }

    /// Schedules the end of this end's input: a reset if `is_reset`, and otherwise a normal EOF.
    fn end_input(&mut self, is_reset: bool) {
        let arrival = self.arrival_after(LATENCY);
        self.ends_at.get_or_insert(arrival);
        self.is_reset |= is_reset;
        self.wake();
    }

    /// Returns the arrival time of data that is sent now. It never overtakes earlier data.
    fn arrival_after(&self, delay: Duration) -> Instant {
        let earliest = Instant::now() + delay;
        self.last_arrival().map_or(earliest, |last| earliest.max(last))
    }

    /// Returns the arrival time of the last unread bytes, if there are any.
    pub(super) fn last_arrival(&self) -> Option<Instant> {
        self.incoming.back().map(|(time, _)| *time)
    }

    /// Returns when the next bytes or the end of the input arrive. Returns `None` if nothing is in
    /// flight, or while the link is cut.
    fn next_arrival(&self, other: &Self, links: &Links) -> Option<Instant> {
        if links.is_cut(other.owner.host, self.owner.host) {
            return None;
        }
        self.incoming.front().map(|(time, _)| *time).or(self.ends_at)
    }

    /// Sends `bytes` to the other end. The caller must ensure that they fit into its window.
    fn send(&mut self, other: &mut Self, links: &mut Links, mut bytes: Bytes) {
        links.writes += 1;
        let length = bytes.len() as u64;

        // Apply the faults of this link. A cut takes effect at the reader, in `next_arrival`.
        let mut latency = LATENCY;
        let mut transfer_time = Duration::ZERO;
        let mut reset_probability = 0.0;
        for effect in links.effects(self.owner.host, other.owner.host) {
            match effect {
                Effect::Cut => {}
                Effect::Reset(probability) => reset_probability = probability,
                Effect::Slow { delay, bytes_per_ms } => {
                    latency += delay;
                    transfer_time = Duration::from_micros(length * 1000 / bytes_per_ms);
                }
            }
        }

        // A reset may cut this write off at any offset. The offset is drawn from twice the length,
        // so that half of the time the whole write arrives before the reset.
        let rng = &mut links.rng;
        let is_reset = rng.chance(reset_probability) || !other.is_open;
        if is_reset {
            bytes.truncate(rng.below(2 * length) as usize);
        }

        // Some writes arrive in two pieces, so that readers see messages split at any offset.
        let split_at = if rng.chance(0.1) { rng.below(length) as usize } else { 0 };
        for piece in [bytes.split_to(split_at.min(bytes.len())), bytes] {
            if !piece.is_empty() {
                other.window -= piece.len();
                other.incoming.push_back((other.arrival_after(latency) + transfer_time, piece));
                // The first piece has already paid the transfer time of the whole write.
                latency += LATENCY;
                transfer_time = Duration::ZERO;
            }
        }

        other.reader.wake();
        if is_reset {
            other.end_input(true);
            self.end_input(true);
        }
    }
}

impl Socket {
    pub(super) fn new(network: Network, connection: u64, side: usize) -> Self {
        Self { network, connection, side }
    }

    /// Returns whether a read would complete at once.
    pub(crate) fn is_readable(&self) -> bool {
        let next = self.with_ends(|own, other, links| own.next_arrival(other, links));
        next.flatten().is_some_and(|time| time <= Instant::now())
    }

    /// Calls `work` with this end and the other end. Returns `None` if this end was closed because
    /// its process has ended.
    fn with_ends<T>(&self, work: impl FnOnce(&mut End, &mut End, &mut Links) -> T) -> Option<T> {
        let State { connections, links, .. } = &mut *self.network.state();
        let [first, second] = connections.get_mut(&self.connection)?;
        let (own, other) = if self.side == 0 { (first, second) } else { (second, first) };
        own.is_open.then(|| work(own, other, links))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.with_ends(|own, other, _| own.close(other));

        // Forget the connection once the other end is closed, too.
        let connections = &mut self.network.state().connections;
        if connections.get(&self.connection).is_some_and(|ends| !ends[1 - self.side].is_open) {
            connections.remove(&self.connection);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.with_ends(|own, other, links| {
            ready!(own.reader.poll_until(own.next_arrival(other, links), context));
            if own.incoming.is_empty() && own.is_reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }

            // Copy the bytes that have arrived, which frees that much of the window. If the queue
            // is empty, nothing is copied, which signals EOF.
            while let Some((arrival, bytes)) = own.incoming.front_mut()
                && *arrival <= Instant::now()
                && buffer.remaining() > 0
            {
                let taken = bytes.split_to(bytes.len().min(buffer.remaining()));
                buffer.put_slice(&taken);
                own.window += taken.len();
                if bytes.is_empty() {
                    own.incoming.pop_front();
                }
            }
            other.writer.wake();
            Poll::Ready(Ok(()))
        });
        // If the socket's process has ended, the read never completes.
        read.unwrap_or(Poll::Pending)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        /// The most bytes that one write accepts, and that arrive at once.
        const SEGMENT: usize = 64 << 10;
        let written = self.with_ends(|own, other, links| {
            // Wait while the other end's window is full. If the connection was reset, wait until
            // the reset reaches this end, and then fail. No reset arrives while the link is cut.
            if own.is_reset || other.window == 0 {
                let can_reset_arrive =
                    own.is_reset && !links.is_cut(other.owner.host, own.owner.host);
                let fails_at = if can_reset_arrive { own.ends_at } else { None };
                ready!(own.writer.poll_until(fails_at, context));
            }
            // If the other end's input has an end, this end has already shut down its output.
            if own.is_reset || other.ends_at.is_some() {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }

            // Send as much as fits into the window and into one segment.
            let limit = other.window.min(SEGMENT);
            let mut bytes = Vec::new();
            for slice in slices {
                bytes.extend_from_slice(&slice[..slice.len().min(limit - bytes.len())]);
            }
            let length = bytes.len();
            if length > 0 {
                own.send(other, links, bytes.into());
            }
            Poll::Ready(Ok(length))
        });
        // If the socket's process has ended, the write never completes.
        written.unwrap_or(Poll::Pending)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_ends(|_, other, _| other.end_input(false));
        Poll::Ready(Ok(()))
    }
}
