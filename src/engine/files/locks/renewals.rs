//! Batches the renewals of locks on the leader, so that many share one fsync.
//!
//! Thousands of clients may renew locks at unrelated times. If each renewal were proposed on
//! arrival, all disks would fsync continuously, although a lock usually has seconds left when it is
//! renewed. So a renewal that closely follows another is held back until the batching interval
//! ends, or until any other write arrives.

use std::time::Duration;

use jangada_files::internal::renews;
use jangada_net::Request;
use jangada_raft::{RoleKind, Time};

use crate::messages::call::Call;
use crate::runtime::clock::Clock;

/// The time between two proposals that consist of renewals alone.
const INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of renewals that are held back.
const MAX_WAITING: usize = 4096;

/// The renewals that a leader has not proposed yet.
pub(crate) struct Renewals {
    clock: Clock,
    /// The renewals that are held back, in the order of their arrival.
    waiting: Vec<Call>,
    /// The end of the current batching interval, when `waiting` is proposed at the latest.
    due: Time,
    /// Whether the server has been asked to set a timer for `due`.
    has_timer: bool,
}

impl Renewals {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, waiting: Vec::new(), due: Time::default(), has_timer: false }
    }

    /// Adjusts `calls`, the batch of client calls that the server is about to handle. Either moves
    /// the renewals out of the batch to hold them back, or releases all held renewals into it.
    /// Released renewals go to the front, so they precede any lock expiry that the leader decided
    /// on while they waited.
    ///
    /// Returns a delay if the server must set a timer to call this method again.
    pub(crate) fn hold_or_release(
        &mut self,
        calls: &mut Vec<Call>,
        role: RoleKind,
    ) -> Option<Duration> {
        let is_renewal =
            |call: &Call| matches!(&call.request, Request::Write(command) if renews(command));
        let is_read = |call: &Call| matches!(call.request, Request::Read(..));
        let Self { clock, waiting, due, has_timer } = self;
        if waiting.is_empty() && !calls.iter().any(is_renewal) {
            return None;
        }

        let now = clock.now();
        let is_interval_over = now >= *due;
        let has_room = waiting.len() + calls.len() <= MAX_WAITING;
        // Any other write needs an fsync anyway, which the renewals can share.
        let may_wait = !is_interval_over
            && role == RoleKind::Leader
            && has_room
            && calls.iter().all(|call| is_renewal(call) || is_read(call));

        // Release the held renewals, and begin a new interval if the current one is over.
        if !may_wait {
            if is_interval_over {
                *due = now + INTERVAL;
                *has_timer = false;
            }
            calls.splice(..0, waiting.drain(..));
            return None;
        }

        // Hold the new renewals back. One timer is enough for the whole interval.
        waiting.extend(calls.extract_if(.., |call| is_renewal(call)));
        if *has_timer {
            return None;
        }
        *has_timer = true;
        Some(due.since(now))
    }
}
