//! On a slow link, a large frame can take so long that the other server seems to have failed.
//! [`LinkLoad`] tracks whether bytes are still moving between this process and a server while no
//! complete message arrives.
//!
//! Only the receiver of a large frame sees it move: the sender has already passed it to the
//! operating system. So the receiver reports it with a *notice*, which is a [ping](super::pings).

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::connection::KEEPALIVE_TIMEOUT;
use crate::mutex::lock;

/// The shortest time between two notices: well below any election timeout.
const NOTICE_INTERVAL: Duration = Duration::from_millis(20);

/// The load of the link with one server, over all connections with it.
#[derive(Debug, Default)]
pub(super) struct LinkLoad {
    /// The direction from the other server, whose frames this process sees arriving.
    pub(super) incoming: BusyUntil,
    /// The same direction, but only on the connection that carries that server's bulk data, such as
    /// the chunks of a snapshot. A heartbeat that arrives in two reads does not make it busy.
    pub(super) incoming_bulk: BusyUntil,
    /// The direction to the other server, which is known only from that server's notices.
    pub(super) outgoing: BusyUntil,
}

/// Until when one direction of a link counts as busy.
#[derive(Debug, Default)]
pub(super) struct BusyUntil(Mutex<Option<Instant>>);

/// Watches the frames that arrive over one connection.
pub(super) struct FrameWatch {
    /// Whether the connection carries the other server's bulk data.
    brings_bulk: bool,
    /// When the incomplete frame began to arrive.
    began: Option<Instant>,
    /// When the last notice was sent.
    noticed_at: Option<Instant>,
}

impl LinkLoad {
    /// Resets the load, because a connection has ended, and the frames in flight will not arrive.
    pub(super) fn clear(&self) {
        *lock(&self.incoming.0) = None;
        *lock(&self.incoming_bulk.0) = None;
        *lock(&self.outgoing.0) = None;
    }

    /// Records a notice from the other end, which is still receiving a frame. The outgoing
    /// direction then counts as busy for `time`.
    pub(super) fn take_notice(&self, time: Duration) {
        self.outgoing.extend(Instant::now(), time);
    }
}

impl BusyUntil {
    /// Returns whether this direction is busy, or was busy at most `within` ago.
    pub(super) fn is_within(&self, within: Duration) -> bool {
        lock(&self.0).is_some_and(|until| until.elapsed() <= within)
    }

    /// Marks this direction as busy for `time` from `now`, but for at most a keepalive timeout. An
    /// existing busy period is never shortened.
    fn extend(&self, now: Instant, time: Duration) {
        let until = &mut *lock(&self.0);
        *until = (*until).max(Some(now + time.min(KEEPALIVE_TIMEOUT)));
    }
}

impl FrameWatch {
    pub(super) fn new(brings_bulk: bool) -> Self {
        Self { brings_bulk, began: None, noticed_at: None }
    }

    pub(super) fn frame_ended(&mut self) {
        self.began = None;
    }

    /// Records that more bytes of an incomplete frame have arrived. If it is time to send a notice,
    /// this returns how long the link counts as busy.
    pub(super) fn frame_continues(
        &mut self,
        load: &LinkLoad,
        round_trip: Duration,
    ) -> Option<Duration> {
        let now = Instant::now();
        let began = *self.began.get_or_insert(now);
        let time_so_far = now - began;

        // The link counts as busy for the longest pause that may pass until the next bytes arrive.
        // TCP delivers nothing while it retransmits a lost segment, which takes a few round trips.
        // There are two estimates of a round trip, and the pause allows for both:
        //
        // - `round_trip` is the time that was measured earlier.
        // - `time_so_far` applies if this frame has since filled the link's queues, because a round
        //   trip then takes as long as the frame has taken so far.
        //
        // On a fast link, both are close to zero, so they do not delay a failover.
        let pause = (2 * time_so_far + 4 * round_trip).min(KEEPALIVE_TIMEOUT);
        load.incoming.extend(now, pause);
        if self.brings_bulk {
            load.incoming_bulk.extend(now, pause);
        }

        if self.noticed_at.is_some_and(|at| now - at < NOTICE_INTERVAL) {
            return None;
        }
        self.noticed_at = Some(now);
        Some(pause)
    }
}
