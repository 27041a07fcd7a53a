//! Lets renewals of locks share their way to the disks.
//!
//! Thousands of holders renew at unrelated times. If each were proposed when it arrives, all disks
//! would sync without a pause, for requests that have seconds to spare. So a renewal that follows
//! another closely waits a moment for more, or for any other write.

use std::time::Duration;

use actix::prelude::{AsyncContext, Context};
use jangada_files::renews;
use jangada_net::Request;
use jangada_raft::{RoleKind, Time};

use super::Server;
use crate::call::Call;
use crate::messages::CallsQueued;

/// The time between two proposals that consist of renewals alone.
const INTERVAL: Duration = Duration::from_millis(50);
/// Most renewals that wait.
const MAX_WAITING: usize = 4096;

#[derive(Default)]
pub(super) struct Renewals {
    waiting: Vec<Call>,
    /// When they are proposed at the latest.
    due: Time,
    /// Whether a timer was set for that.
    has_timer: bool,
}

impl Server {
    /// Takes the renewals out of these calls if they are to wait, or else adds those that have.
    /// They come first, and so before an expiry that was decided meanwhile.
    pub(super) fn gather_renewals(&mut self, calls: &mut Vec<Call>, ctx: &mut Context<Self>) {
        let is_renewal = |call: &Call| matches!(&call.request, Request::Write(it) if renews(it));
        let Renewals { waiting, due, has_timer } = &mut self.renewals;
        if self.stamp.is_none() || waiting.is_empty() && !calls.iter().any(is_renewal) {
            return;
        }
        let now = self.clock.now();
        let may_wait = now < *due
            && self.node.role() == RoleKind::Leader
            && waiting.len() + calls.len() <= MAX_WAITING
            && calls
                .iter()
                .all(|call| is_renewal(call) || matches!(call.request, Request::Read(..)));
        if !may_wait {
            if now >= *due {
                (*due, *has_timer) = (now + INTERVAL, false);
            }
            calls.splice(..0, waiting.drain(..));
            return;
        }
        if !std::mem::replace(has_timer, true) {
            ctx.notify_later(CallsQueued, due.since(now));
        }
        waiting.extend(calls.extract_if(.., |call| is_renewal(call)));
    }
}
