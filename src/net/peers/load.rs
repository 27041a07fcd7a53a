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
    pub(super) incoming: BusyUntil,
    pub(super) outgoing: BusyUntil,
}

/// Until when one direction of a link counts as busy.
#[derive(Debug, Default)]
pub(super) struct BusyUntil(Mutex<Option<Instant>>);

/// Watches the frames that arrive over one connection.
#[derive(Default)]
pub(super) struct FrameWatch {
    /// When the incomplete frame began to arrive.
    began: Option<Instant>,
    noticed_at: Option<Instant>,
}

impl LinkLoad {
    /// Resets the load, because a connection has ended, and the frames in flight will not arrive.
    pub(super) fn clear(&self) {
        *lock(&self.incoming.0) = None;
        *lock(&self.outgoing.0) = None;
    }

    /// Records a notice: a frame is still arriving at the other end, and may take this long.
    pub(super) fn take_notice(&self, time: Duration) {
        self.outgoing.extend(Instant::now(), time);
    }
}

impl BusyUntil {
    /// Whether this direction is busy, or was busy at most `within` ago.
    pub(super) fn is_within(&self, within: Duration) -> bool {
        lock(&self.0).is_some_and(|until| until.elapsed() <= within)
    }

    fn extend(&self, now: Instant, time: Duration) {
        let until = &mut *lock(&self.0);
        *until = (*until).max(Some(now + time.min(KEEPALIVE_TIMEOUT)));
    }
}

impl FrameWatch {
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
        // Estimate the longest pause until the next bytes. TCP delivers nothing while it
        // retransmits a lost segment, which takes a few round trips. And this frame may have filled
        // the link's queues, so that a round trip takes as long as the frame has taken so far. On a
        // fast link, the estimate is close to zero, and delays no failover.
        let taken = now - *self.began.get_or_insert(now);
        let pause = (2 * taken + 4 * round_trip).min(KEEPALIVE_TIMEOUT);
        load.incoming.extend(now, pause);
        if self.noticed_at.is_some_and(|at| now - at < NOTICE_INTERVAL) {
            return None;
        }
        self.noticed_at = Some(now);
        Some(pause)
    }
}
