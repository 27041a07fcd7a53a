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
/// The largest window. A full disk must have space for the deletion that comes after its chunks.
const MAX_BYTES: usize = 16 * CHUNK_BYTES;
/// The smallest chunk: the file store would copy a smaller one.
const MIN_CHUNK_BYTES: usize = 16 << 10;
/// The smallest window: one chunk is sent while the answer to another is on its way.
const MIN_BYTES: usize = 2 * MIN_CHUNK_BYTES;
/// The acceptable queueing delay of a chunk is this time plus the time that a chunk takes alone.
/// The second term is there because TCP's pauses grow with the round-trip time.
const BASE_QUEUEING: Duration = Duration::from_millis(150);
/// The upper limit of the acceptable queueing delay.
const MAX_QUEUEING: Duration = Duration::from_millis(500);
/// The upper limit of that delay on a narrow link, which has a short round trip but a window below
/// one full chunk. There, a chunk is slow because of its size, and lock renewals must still get
/// through.
const NARROW_QUEUEING: Duration = Duration::from_millis(200);
/// A chunk is *prompt* if it is confirmed within this time, plus a share of `PROMPT_QUEUEING`. A
/// link counts as fast, and gets large chunks, after `MAX_BYTES` of prompt chunks in a row. That is
/// more than a narrow link lets pass in a burst.
const PROMPT_TIME: Duration = Duration::from_millis(20);
/// The extra time for a prompt chunk if `MAX_BYTES` are in flight. It is proportionally less with
/// fewer bytes.
const PROMPT_QUEUEING: Duration = Duration::from_millis(100);
/// An unused window halves in this time, because the link may have changed.
const HALF_LIFE: Duration = Duration::from_millis(500);
/// After this long without an upload, the measurements are discarded.
const MEMORY: Duration = Duration::from_secs(10);

/// The window that the uploads of a client share, or those of a process.
#[derive(Default)]
pub(crate) struct UploadWindow {
    state: Mutex<State>,
    /// A fair lock that the next chunk holds while it waits, so that chunks are admitted in FIFO
    /// order.
    turn: tokio::sync::Mutex<()>,
    /// Notified whenever a chunk leaves the window.
    room: Notify,
}

struct State {
    /// The size of the window.
    bytes: usize,
    /// The target size of the next chunks.
    chunk_bytes: usize,
    in_flight: usize,
    /// How many bytes of [prompt](PROMPT_TIME) chunks were confirmed in a row, up to `MAX_BYTES`.
    prompt_bytes: usize,
    /// The shortest response time of a chunk, which estimates the time without any queueing.
    alone: Option<Duration>,
    /// The shortest time that any other request took.
    round_trip: Option<Duration>,
    /// The most recently confirmed chunk: when it was sent, and when it was confirmed.
    latest: Option<(Instant, Instant)>,
    /// Since when nothing has been in flight.
    idle_since: Option<Instant>,
}

/// The place of one chunk in the window.
pub(crate) struct Permit<'a> {
    window: &'a UploadWindow,
    pub(crate) bytes: usize,
    sent: Instant,
    /// The bytes in flight when it was sent, including its own.
    in_flight: usize,
}

impl Default for State {
    fn default() -> Self {
        Self {
            bytes: FIRST_BYTES,
            chunk_bytes: MIN_CHUNK_BYTES,
            in_flight: 0,
            prompt_bytes: 0,
            alone: None,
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
        if idle >= MEMORY {
            *self = Self { round_trip: self.round_trip, ..Self::default() };
        } else if idle >= HALF_LIFE {
            let halved = self.bytes >> (idle.div_duration_f64(HALF_LIFE) as u32);
            self.bytes = halved.max(self.bytes.min(FIRST_BYTES));
            self.chunk_bytes = self.chunk_bytes.min(self.bytes / 2).min(CHUNK_BYTES);
            self.prompt_bytes = 0;
            self.idle_since = Some(Instant::now());
        }
    }

    /// Records a chunk's response time, and returns the shortest one so far.
    ///
    /// The first chunk also sets the initial window. Up to two round trips of its time are due to
    /// TCP's slow start, and say nothing about the bandwidth, so they are subtracted.
    fn measure(&mut self, in_flight: usize, took: Duration) -> Duration {
        if self.alone.is_none() {
            let sending = took.saturating_sub(2 * self.round_trip.unwrap_or_default());
            let carried = (in_flight as f64 * FIRST_TIME.div_duration_f64(sending)) as usize;
            self.bytes = carried.clamp(MIN_BYTES, FIRST_BYTES);
        }
        let alone = self.alone.map_or(took, |alone| alone.min(took));
        self.alone = Some(alone);
        alone
    }

    /// The number of bytes that may be in flight. It is zero until a chunk has been measured, so
    /// that the first chunk goes alone. Otherwise several chunks would be committed together, and
    /// the measured time would cover all of them.
    fn limit(&self) -> usize {
        if self.alone.is_some() { self.bytes } else { 0 }
    }
}

impl UploadWindow {
    /// Returns the size of the next chunk if `at_hand` bytes are ready to be sent, and the size of
    /// the window.
    pub(crate) fn sizes(&self, at_hand: usize) -> (usize, usize) {
        let state = &mut *lock(&self.state);
        state.age();
        // Split the bytes into equal parts of about the target size, so that no tiny chunk is left
        // over.
        let parts = (at_hand + state.chunk_bytes / 2) / state.chunk_bytes;
        (at_hand.div_ceil(parts.max(1)).min(MAX_DATA), state.limit())
    }

    /// Records how long a request took that was not a chunk.
    pub(crate) fn note_round_trip(&self, took: Duration) {
        let shortest = &mut lock(&self.state).round_trip;
        *shortest = Some(shortest.map_or(took, |shortest| shortest.min(took)));
    }

    /// Returns whether chunks may be large.
    pub(crate) fn is_fast(&self) -> bool {
        let state = &mut *lock(&self.state);
        state.age();
        state.chunk_bytes == LARGE_CHUNK_BYTES
    }

    /// Waits until a chunk fits. One that is larger than the window is sent alone.
    pub(crate) async fn admit(&self, bytes: usize) -> Permit<'_> {
        let _turn = self.turn.lock().await;
        loop {
            if let Some(permit) = self.try_admit(bytes) {
                return permit;
            }
            self.room.notified().await;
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
        let latest = lock(&self.window.state).latest;
        latest.filter(|(sent, _)| *sent <= self.sent).map(|(_, confirmed)| confirmed)
    }

    /// Records that the cluster has the chunk, and adjusts the window.
    pub(crate) fn confirm(self) {
        let now = Instant::now();
        let state = &mut *lock(&self.window.state);
        let took = now - self.sent;
        state.latest = Some((self.sent, now));

        // The first measurement must come from a chunk that was sent alone.
        if state.alone.is_none() && self.in_flight > self.bytes {
            return;
        }

        // `scale` is the ratio of the acceptable response time to the measured one.
        let alone = state.measure(self.in_flight, took);
        let is_narrow = state.bytes < CHUNK_BYTES && state.round_trip < Some(NARROW_QUEUEING / 2);
        let max_queueing = if is_narrow { NARROW_QUEUEING } else { MAX_QUEUEING };
        let acceptable = alone + (BASE_QUEUEING + alone).min(max_queueing);
        let scale = acceptable.div_duration_f64(took);
        // If even the smallest window takes too long, the link's latency may have grown, so measure
        // it again.
        if scale < 1.0 && state.bytes == MIN_BYTES && self.in_flight <= MIN_BYTES.max(self.bytes) {
            state.alone = None;
        }

        // Each chunk scales its own share, so one round trip scales the whole window. The window
        // doubles at most, because a link may let a first burst pass at any speed. It does not grow
        // while the source is the bottleneck.
        let is_window_used = 2 * self.in_flight >= state.bytes;
        let max_scale = if is_window_used { 2.0 } else { 1.0 };
        let scaled = (self.bytes as f64 * scale.min(max_scale)) as usize;
        state.bytes = (state.bytes + scaled).saturating_sub(self.bytes).clamp(MIN_BYTES, MAX_BYTES);

        // A chunk is a quarter of the expected window, so that every hop has something to do. Only
        // a link that has been fast for a whole window of the maximum size gets large chunks.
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
        self.window.room.notify_one();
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
