//! On a slow link, a large frame can take so long that the other server seems to have failed.
//! [`LinkLoad`] tracks whether bytes are still moving between this process and a server while no
//! complete message arrives.
//!
//! Only the receiver of a large frame sees it move: the sender has already passed it to the
//! operating system. So the receiver reports it with a *notice*: a ping whose number has the
//! highest bit set. Wire version 1 allows any number, and an older peer simply echoes the ping.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::connection::KEEPALIVE_TIMEOUT;
use super::date::ToldDate;
use super::retention::RetentionReport;
use super::roster::{ReceivedRoster, Roster};
use crate::free_space::FreeSpace;
use crate::mutex::lock;

/// Marks a ping as a notice. The other bits are the nanoseconds for which the link counts as busy.
const NOTICE: u64 = 1 << 63;
/// The shortest time between two notices: well below any election timeout.
const NOTICE_INTERVAL: Duration = Duration::from_millis(20);

/// The load of the link with one server, over all connections with it.
#[derive(Debug, Default)]
pub(super) struct LinkLoad {
    pub(super) incoming: BusyUntil,
    pub(super) outgoing: BusyUntil,
    /// What that server last said about its disk.
    pub(super) free_space: Mutex<Option<FreeSpace>>,
    /// What it last said about its clock. This outlasts the connection.
    pub(super) date: Mutex<Option<ToldDate>>,
    /// What it last said about the retention of its archive.
    pub(super) retention: Mutex<Option<RetentionReport>>,
    /// What it last said about the membership.
    pub(super) roster: Mutex<ReceivedRoster>,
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
    /// Forgets the load, because a connection has ended: what was on its way will not arrive.
    pub(super) fn clear(&self) {
        *lock(&self.incoming.0) = None;
        *lock(&self.outgoing.0) = None;
        *lock(&self.free_space) = None;
        *lock(&self.roster) = ReceivedRoster::default();
    }

    /// Takes the number of a ping from the other end. Returns whether it was a notice.
    pub(super) fn take_notice(&self, number: u64) -> bool {
        if let Some(free_space) = FreeSpace::from_ping(number) {
            *lock(&self.free_space) = Some(free_space);
        } else if let Some(date) = ToldDate::from_ping(number) {
            *lock(&self.date) = Some(date);
        } else if let Some(retention) = RetentionReport::from_ping(number) {
            *lock(&self.retention) = Some(retention);
        } else if Roster::is_part(number) {
            lock(&self.roster).update(number);
        } else if is_notice(number) {
            self.outgoing.extend(Instant::now(), Duration::from_nanos(number & !NOTICE));
        }
        is_notice(number)
    }
}

/// Whether a ping carries a report, and measures no round trip.
pub(super) fn is_notice(number: u64) -> bool {
    number & NOTICE != 0
        || FreeSpace::from_ping(number).is_some()
        || ToldDate::from_ping(number).is_some()
        || RetentionReport::from_ping(number).is_some()
        || Roster::is_part(number)
}

impl BusyUntil {
    /// Whether this direction is busy, or was at most this long ago.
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

    /// Records that bytes have arrived which complete no frame. Returns the number of a notice, if
    /// one is due.
    pub(super) fn frame_continues(&mut self, load: &LinkLoad, round_trip: Duration) -> Option<u64> {
        let now = Instant::now();
        // TCP delivers nothing while it repairs a loss, which takes some round trips, and this
        // frame may have made them as long as it has taken itself. On a fast link this is no time
        // at all, and delays no failover.
        let taken = now - *self.began.get_or_insert(now);
        let pause = (2 * taken + 4 * round_trip).min(KEEPALIVE_TIMEOUT);
        load.incoming.extend(now, pause);
        if self.noticed_at.is_some_and(|at| now - at < NOTICE_INTERVAL) {
            return None;
        }
        self.noticed_at = Some(now);
        Some(NOTICE | pause.as_nanos() as u64)
    }
}
