//! Controls the flow of uploads: how many bytes may be in flight, and how large a chunk is.
//!
//! The *window* is the number of bytes that may be unconfirmed at a time. The log is one queue, so
//! every write waits for the chunks before it. The window therefore follows the response time of
//! chunks, as in FAST TCP: it grows until chunks queue behind each other a little, and shrinks if
//! they queue for longer.
//!
//! That keeps a high-latency link full, and the queue of a low-bandwidth (*narrow*) link short.
//! Only response times are measured, so it does not matter whether a link, a disk or the processor
//! is the bottleneck.
//!
//! An upload asks `sizes` how large its next chunk should be, and gets a `Permit` for the chunk
//! from `admit`. When the cluster has the chunk, `Permit::confirm` adjusts the window.
//!
//! The adjustment uses these measurements:
//!
//! - The *base time* is the shortest response time of any chunk.
//! - The *queueing delay* of a chunk is whatever it takes beyond the base time.
//! - The *round trip* is the shortest response time of a request that is not a chunk. It shows the
//!   link's latency, without the time for transferring a chunk.
//!
//! With a base time of 50 ms, for example, a queueing delay of 200 ms is acceptable, and so a
//! response time of 250 ms. If chunks take 500 ms, the window halves. If they take 125 ms, it
//! doubles.

use std::sync::Mutex;
use std::time::Duration;

use jangada_files::internal::LARGE_CHUNK_BYTES;
use jangada_files::{CHUNK_BYTES, MAX_DATA};
use jangada_net::internal::lock;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The upper limit of the initial window, which is set when the first chunk is confirmed.
const FIRST_BYTES: usize = 128 << 10;
/// The initial window is what the link carries in this time, at the speed of the first chunk.
const FIRST_TIME: Duration = Duration::from_millis(300);
/// The largest window. If the chunks in flight fill a disk, there must still be space for the
/// deletion that follows them in the log.
const MAX_BYTES: usize = 16 * CHUNK_BYTES;
/// The smallest chunk. The file store would copy the bytes of a smaller chunk instead of sharing
/// them with the log entry.
const MIN_CHUNK_BYTES: usize = 16 << 10;
/// The smallest window: one chunk is sent while the answer to another is on its way.
const MIN_BYTES: usize = 2 * MIN_CHUNK_BYTES;
/// The acceptable queueing delay of a chunk is this constant plus the base time. The base time is
/// added because TCP's pauses grow with the round-trip time.
const BASE_QUEUEING: Duration = Duration::from_millis(150);
/// The upper limit of the acceptable queueing delay.
const MAX_QUEUEING: Duration = Duration::from_millis(500);
/// The upper limit of the acceptable queueing delay on a narrow link. A link counts as narrow if
/// its round trip is less than half of this time, and yet its window is smaller than `CHUNK_BYTES`.
///
/// On such a link, a long base time is due to the chunk's size rather than to latency, so it does
/// not justify a long queue. That queue would hold up the renewals of locks.
const NARROW_QUEUEING: Duration = Duration::from_millis(200);
/// A chunk is *prompt* if it is confirmed within this time, plus an allowance for the bytes in
/// flight (see `PROMPT_QUEUEING`).
///
/// Only a *fast* link gets chunks of `LARGE_CHUNK_BYTES`. A link counts as fast after `MAX_BYTES`
/// of prompt chunks in a row, which is more than a narrow link lets pass in a burst.
const PROMPT_TIME: Duration = Duration::from_millis(20);
/// The allowance of a prompt chunk if `MAX_BYTES` are in flight. It is proportionally less with
/// fewer bytes: with half as many, a chunk is prompt within 20 ms + 50 ms.
const PROMPT_QUEUEING: Duration = Duration::from_millis(100);
/// An unused window halves in this time, because the link may have changed.
const HALF_LIFE: Duration = Duration::from_millis(500);
/// After this long without an upload, the measurements are discarded.
const RESET_AFTER_IDLE: Duration = Duration::from_secs(10);

/// The window that all uploads of one client share, or all uploads of one process.
#[derive(Default)]
pub(crate) struct UploadWindow {
    state: Mutex<State>,
    /// A fair lock that the next chunk holds while it waits, so that chunks are admitted in FIFO
    /// order.
    turn: tokio::sync::Mutex<()>,
    /// Notified whenever a chunk leaves the window.
    space_freed: Notify,
}

struct State {
    /// The size of the window.
    bytes: usize,
    /// The target size of the next chunks.
    chunk_bytes: usize,
    /// The bytes of all chunks that have a permit.
    in_flight: usize,
    /// How many bytes of [prompt](PROMPT_TIME) chunks were confirmed in a row, up to `MAX_BYTES`.
    prompt_bytes: usize,
    /// The shortest response time of a chunk, which estimates the time without any queueing.
    base_time: Option<Duration>,
    /// The shortest response time of a request that was not a chunk.
    round_trip: Option<Duration>,
    /// The most recently confirmed chunk: when it was sent, and when it was confirmed.
    latest: Option<(Instant, Instant)>,
    /// Since when nothing has been in flight.
    idle_since: Option<Instant>,
}

/// The place of one chunk in the window.
pub(crate) struct Permit<'a> {
    window: &'a UploadWindow,
    /// The size of the chunk.
    pub(crate) bytes: usize,
    sent: Instant,
    /// The bytes in flight when the chunk was sent, including the chunk itself.
    in_flight: usize,
}

impl Default for State {
    fn default() -> Self {
        Self {
            bytes: FIRST_BYTES,
            chunk_bytes: MIN_CHUNK_BYTES,
            in_flight: 0,
            prompt_bytes: 0,
            base_time: None,
            round_trip: None,
            latest: None,
            idle_since: None,
        }
    }
}

impl State {
    /// Shrinks the window after an idle period, and resets it after a long one.
    fn age(&mut self) {
        let Some(idle) = self.idle_since.map(|since| since.elapsed()) else { return };
        if idle >= RESET_AFTER_IDLE {
            *self = Self { round_trip: self.round_trip, ..Self::default() };
        } else if idle >= HALF_LIFE {
            // Halve the window once for each half-life, but not to less than `FIRST_BYTES`.
            let half_lives = idle.div_duration_f64(HALF_LIFE) as u32;
            let halved = self.bytes >> half_lives;
            self.bytes = halved.max(self.bytes.min(FIRST_BYTES));
            self.chunk_bytes = self.chunk_bytes.min(self.bytes / 2).min(CHUNK_BYTES);
            self.prompt_bytes = 0;
            self.idle_since = Some(Instant::now());
        }
    }

    /// Records a chunk's response time, and returns the shortest one so far.
    ///
    /// The first chunk also sets the initial window, to what the link carries in `FIRST_TIME`. Up
    /// to two round trips of the chunk's time are due to TCP's slow start, and say nothing about
    /// the bandwidth, so they are subtracted. If 16 KiB take 100 ms after that, the window is 48
    /// KiB.
    fn measure(&mut self, in_flight: usize, took: Duration) -> Duration {
        if self.base_time.is_none() {
            let transfer_time = took.saturating_sub(2 * self.round_trip.unwrap_or_default());
            let initial_window =
                (in_flight as f64 * FIRST_TIME.div_duration_f64(transfer_time)) as usize;
            self.bytes = initial_window.clamp(MIN_BYTES, FIRST_BYTES);
        }

        let base_time = self.base_time.map_or(took, |shortest| shortest.min(took));
        self.base_time = Some(base_time);
        base_time
    }

    /// Returns the number of bytes that may be in flight.
    ///
    /// The limit is zero until a chunk has been measured. An empty window still admits one chunk,
    /// so the first chunk goes alone. Otherwise several chunks would be committed together, and the
    /// measured time would cover all of them.
    fn limit(&self) -> usize {
        if self.base_time.is_some() { self.bytes } else { 0 }
    }
}

impl UploadWindow {
    /// Returns `(size of the next chunk, size of the window)` for an upload that has `ready_bytes`
    /// to send.
    pub(crate) fn sizes(&self, ready_bytes: usize) -> (usize, usize) {
        let state = &mut *lock(&self.state);
        state.age();
        // Split the bytes into equal parts of about the target size, so that no tiny chunk is left
        // over. The number of parts is rounded to the nearest integer: with a target of 64 KiB,
        // 130 KiB become two parts of 65 KiB.
        let parts = (ready_bytes + state.chunk_bytes / 2) / state.chunk_bytes;
        let next_chunk_bytes = ready_bytes.div_ceil(parts.max(1)).min(MAX_DATA);
        (next_chunk_bytes, state.limit())
    }

    /// Records how long a request took that was not a chunk.
    pub(crate) fn note_round_trip(&self, took: Duration) {
        let shortest = &mut lock(&self.state).round_trip;
        *shortest = Some(shortest.map_or(took, |shortest| shortest.min(took)));
    }

    /// Returns whether the link has been fast for long enough to get chunks of `LARGE_CHUNK_BYTES`.
    pub(crate) fn is_fast(&self) -> bool {
        let state = &mut *lock(&self.state);
        state.age();
        state.chunk_bytes == LARGE_CHUNK_BYTES
    }

    /// Waits until a chunk of `bytes` fits into the window. A chunk that is larger than the whole
    /// window is admitted once nothing else is in flight.
    pub(crate) async fn admit(&self, bytes: usize) -> Permit<'_> {
        let _turn = self.turn.lock().await;
        loop {
            if let Some(permit) = self.try_admit(bytes) {
                return permit;
            }
            self.space_freed.notified().await;
        }
    }

    fn try_admit(&self, bytes: usize) -> Option<Permit<'_>> {
        let state = &mut *lock(&self.state);
        if state.in_flight > 0 && state.in_flight + bytes > state.limit() {
            return None;
        }
        state.in_flight += bytes;
        state.idle_since = None;
        Some(Permit { window: self, bytes, sent: Instant::now(), in_flight: state.in_flight })
    }

    /// Returns when the last chunk was confirmed.
    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        lock(&self.state).latest.map(|(_, confirmed)| confirmed)
    }
}

impl Permit<'_> {
    /// Returns when the latest chunk was confirmed, if it was sent before this one. That shows that
    /// the queue ahead of this chunk is moving.
    pub(crate) fn advanced_at(&self) -> Option<Instant> {
        let (sent, confirmed) = lock(&self.window.state).latest?;
        if sent <= self.sent { Some(confirmed) } else { None }
    }

    /// Records that the cluster has the chunk, and adjusts the window.
    pub(crate) fn confirm(self) {
        let now = Instant::now();
        let state = &mut *lock(&self.window.state);
        let took = now - self.sent;
        state.latest = Some((self.sent, now));

        // The first measurement must come from a chunk that was sent alone. (Here and below,
        // `self.bytes` is the size of this chunk, and `state.bytes` is the size of the window.)
        let was_sent_alone = self.in_flight <= self.bytes;
        if state.base_time.is_none() && !was_sent_alone {
            return;
        }

        // `scale` is the ratio of the acceptable response time to the measured one. Above 1, the
        // window may grow, and below 1, it must shrink.
        let base_time = state.measure(self.in_flight, took);
        let is_narrow = state.bytes < CHUNK_BYTES && state.round_trip < Some(NARROW_QUEUEING / 2);
        let max_queueing = if is_narrow { NARROW_QUEUEING } else { MAX_QUEUEING };
        let acceptable = base_time + (BASE_QUEUEING + base_time).min(max_queueing);
        let scale = acceptable.div_duration_f64(took);

        // If even the smallest window takes too long, the link's latency may have grown, so measure
        // the base time again.
        let used_smallest_window =
            state.bytes == MIN_BYTES && self.in_flight <= MIN_BYTES.max(self.bytes);
        if scale < 1.0 && used_smallest_window {
            state.base_time = None;
        }

        // Scale only the part of the window that this chunk has occupied. With a `scale` of 1.5, a
        // chunk of 64 KiB counts as 96 KiB, so the window grows by 32 KiB. When all chunks in
        // flight have been confirmed, after one round trip, the whole window has been scaled.
        //
        // The window at most doubles per round trip, because even a slow link may let a first burst
        // pass quickly. If less than half of the window was in use, the source of the data is the
        // bottleneck, and the window does not grow at all.
        let is_window_used = 2 * self.in_flight >= state.bytes;
        let max_scale = if is_window_used { 2.0 } else { 1.0 };
        let scaled = (self.bytes as f64 * scale.min(max_scale)) as usize;
        state.bytes = (state.bytes + scaled).saturating_sub(self.bytes).clamp(MIN_BYTES, MAX_BYTES);

        // Choose the size of the next chunks: a quarter of the size to which the window is expected
        // to grow. With several chunks in flight, all hops on their way can work at the same time.
        // The exception is a fast link, which gets large chunks; see `PROMPT_TIME`.
        let quarter = (state.bytes as f64 * scale.max(1.0) / 4.0) as usize;
        let fill_ratio = self.in_flight as f64 / MAX_BYTES as f64;
        let is_prompt = took <= PROMPT_TIME + PROMPT_QUEUEING.mul_f64(fill_ratio);
        state.prompt_bytes =
            if is_prompt { MAX_BYTES.min(state.prompt_bytes + self.bytes) } else { 0 };
        state.chunk_bytes = match state.prompt_bytes {
            MAX_BYTES => LARGE_CHUNK_BYTES,
            _ => quarter.min(state.bytes / 2).clamp(MIN_CHUNK_BYTES, CHUNK_BYTES),
        };
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let state = &mut *lock(&self.window.state);
        state.in_flight -= self.bytes;
        state.idle_since = (state.in_flight == 0).then(Instant::now);
        self.window.space_freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Sends chunks one after the other, of which each takes so many milliseconds.
    async fn send(window: &UploadWindow, chunks: usize, millis: u64) {
        for _ in 0..chunks {
            let permit = window.admit(CHUNK_BYTES).await;
            sleep(Duration::from_millis(millis)).await;
            permit.confirm();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_are_large_only_while_the_link_is_known_to_be_fast() {
        let window = UploadWindow::default();
        let is_whole = || window.sizes(LARGE_CHUNK_BYTES).0 == LARGE_CHUNK_BYTES;
        send(&window, 15, 2).await;
        assert!(!window.is_fast() && !is_whole(), "that may have been a burst");
        send(&window, 1, 2).await;
        assert!(window.is_fast() && is_whole());
        send(&window, 100, 50).await;
        assert!(!is_whole(), "the link is long");
        send(&window, 16, 2).await;
        sleep(HALF_LIFE).await;
        assert!(!window.is_fast() && !is_whole(), "the link may have changed");
    }

    /// The times are those of real TCP: 150 ms to the leader and to a follower, and 0.5 Mbit/s.
    #[test]
    fn first_window_is_small_on_a_narrow_link_but_not_on_a_long_one() {
        for (round_trip, first, window) in
            [(152, 230, FIRST_BYTES), (304, 462, FIRST_BYTES), (20, 390, MIN_BYTES)]
        {
            let mut state =
                State { round_trip: Some(Duration::from_millis(round_trip)), ..State::default() };
            state.measure(MIN_CHUNK_BYTES, Duration::from_millis(first));
            assert_eq!(state.bytes, window, "{round_trip} ms");
        }
    }
}
