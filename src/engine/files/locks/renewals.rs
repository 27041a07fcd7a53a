//! Batches the renewals of locks on the leader, so that many share one fsync.
//!
//! Thousands of holders renew at unrelated times. If each were proposed when it arrives, all disks
//! would fsync continuously, for requests that have seconds to spare. So a renewal that follows
//! another closely waits a moment for more, or for any other write.

use std::time::Duration;

use jangada_files::internal::renews;
use jangada_net::Request;
use jangada_raft::{RoleKind, Time};

use crate::messages::call::Call;
use crate::runtime::clock::Clock;

/// The time between two proposals that consist of renewals alone.
const INTERVAL: Duration = Duration::from_millis(50);
/// Most renewals that wait.
const MAX_WAITING: usize = 4096;

/// The renewals that a leader has not proposed yet.
pub(crate) struct Renewals {
    clock: Clock,
    waiting: Vec<Call>,
    /// When the waiting renewals are proposed at the latest.
    due: Time,
    /// Whether a timer was set for that.
    has_timer: bool,
}

impl Renewals {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, waiting: Vec::new(), due: Time::default(), has_timer: false }
    }

    /// Takes the renewals out of these calls if they are to wait, or else adds those that have
    /// waited. These come first, and so before an expiry that was decided meanwhile. Returns the
    /// delay of a timer, if the server must set one in order to call this again.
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
        (!std::mem::replace(has_timer, true)).then(|| due.since(now))
    }
}
