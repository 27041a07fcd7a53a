//! Batches the renewals of locks on the leader, so that many share one fsync.
//!
//! Thousands of holders renew at unrelated times. If each renewal were proposed on arrival, all
//! disks would fsync continuously, for requests that have seconds to spare. So a renewal that
//! closely follows another is held back until the batching interval ends, or until any other write
//! arrives.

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
    waiting: Vec<Call>,
    /// When the waiting renewals are proposed at the latest.
    due: Time,
    /// Whether the server has been asked to set a timer for `due`.
    has_timer: bool,
}

impl Renewals {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, waiting: Vec::new(), due: Time::default(), has_timer: false }
    }

    /// Either moves the renewals out of `calls` to hold them back, or releases all held renewals
    /// into `calls`. Released renewals go to the front, so they precede any expiry that was decided
    /// while they waited.
    ///
    /// Returns a delay if the server must set a timer to call this method again.
    pub(crate) fn hold_or_release(
        &mut self,
        calls: &mut Vec<Call>,
        role: RoleKind,
    ) -> Option<Duration> {
        let is_renewal = |call: &Call| matches!(&call.request, Request::Write(it) if renews(it));
        let Self { clock, waiting, due, has_timer } = self;
        if waiting.is_empty() && !calls.iter().any(is_renewal) {
            return None;
        }

        let now = clock.now();
        let may_wait = now < *due
            && role == RoleKind::Leader
            && waiting.len() + calls.len() <= MAX_WAITING
            && calls
                .iter()
                .all(|call| is_renewal(call) || matches!(call.request, Request::Read(..)));
        if !may_wait {
            if now >= *due {
                *due = now + INTERVAL;
                *has_timer = false;
            }
            calls.splice(..0, waiting.drain(..));
            return None;
        }
        waiting.extend(calls.extract_if(.., |call| is_renewal(call)));
        if *has_timer {
            return None;
        }
        *has_timer = true;
        Some(due.since(now))
    }
}
