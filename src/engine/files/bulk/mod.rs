//! Admission control for uploads: the leader holds chunks back, so that small requests do not queue
//! behind them.
//!
//! The log is one queue, and a small write is committed only after every entry before it. So while
//! small requests arrive, the leader proposes a chunk only if the uncommitted entries are within a
//! [`Budget`]. The other chunks wait here in the order of their arrival, whichever client has sent
//! them, and small requests overtake them. Without small requests, no chunk waits.
//!
//! Uploads cannot starve, because one chunk at a time is always admitted. A slow follower does not
//! slow them, because the budget is free again as soon as a majority has the entries.

mod budget;

use std::collections::VecDeque;
use std::time::Duration;

use jangada_files::close_session;
use jangada_files::internal::{SessionSerial, Traffic};
use jangada_net::internal::prelude::*;
use jangada_net::{Consistency, Request};
use jangada_raft::internal::prelude::*;
use jangada_raft::{Node, RoleKind, Time};
use tokio::sync::oneshot;

use crate::messages::call::Call;
use crate::runtime::clock::Clock;
use budget::Budget;

/// An upload, or small traffic, counts as ongoing for this long after its last request.
const ONGOING_FOR: Duration = Duration::from_secs(2);
/// While no upload is in progress, the queue ignores a batch of calls unless one of them has at
/// least this size. That saves decoding every small write to see whether it is a chunk.
const MIN_CHUNK_BYTES: usize = 16 << 10;
/// The limits on the number of waiting calls, their total size, and their waiting time. Beyond any
/// of these limits, the oldest call is proposed regardless of the budget.
const MAX_WAITING: usize = 1024;
const MAX_WAITING_BYTES: usize = 32 << 20;
const MAX_WAIT: Duration = Duration::from_secs(1);
/// How many later requests of its own session may overtake a chunk. The session must keep their
/// answers until the chunk is answered, and has space for only 256 answers.
pub(crate) const MAX_OVERTAKING: u64 = 64;

/// The chunks that a leader has not proposed yet.
pub(crate) struct BulkQueue {
    clock: Clock,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// When the last chunk arrived; `None` if no upload is in progress.
    last_chunk: Option<Time>,
    /// When the last small request arrived during an upload.
    last_small: Option<Time>,
    budget: Budget,
}

/// A chunk, or a write that must not overtake a chunk.
struct Waiting {
    call: Call,
    is_chunk: bool,
    /// The session of the write, and its serial number in that session.
    id: SessionSerial,
    /// When the call was queued.
    since: Time,
}

impl Waiting {
    /// Returns whether the write `later` must wait behind this call, because it belongs to the same
    /// session and would overtake this call by too many requests.
    ///
    /// A chunk with the serial number 100 lets the writes up to 164 pass. Write 165 is queued, and
    /// lets no later write of its session pass.
    fn blocks(&self, later: SessionSerial) -> bool {
        let max_lead = if self.is_chunk { MAX_OVERTAKING } else { 0 };
        let lead = later.serial.saturating_sub(self.id.serial);
        later.session == self.id.session && lead > max_lead
    }
}

impl BulkQueue {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            clock,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            last_chunk: None,
            last_small: None,
            budget: Budget::default(),
        }
    }

    /// Moves the calls that must wait from `calls` into the queue, and appends the queued calls
    /// that may be proposed now.
    pub(crate) fn hold_or_release(&mut self, calls: &mut Vec<Call>, node: &Node) {
        let may_be_chunk = |call: &Call| call.request.size() >= MIN_CHUNK_BYTES;
        if self.last_chunk.is_none() && !calls.iter().any(may_be_chunk) {
            return;
        }

        let now = self.clock.now();
        for call in std::mem::take(calls) {
            if let Some(not_held) = self.hold(call, now) {
                calls.push(not_held);
            }
        }

        // Release waiting calls in order, as far as the budget allows.
        self.budget.begin_proposal();
        let mut bytes_ahead = uncommitted_bytes(node);
        while self.may_release(node, bytes_ahead, now)
            && let Some(Waiting { call, is_chunk, .. }) = self.waiting.pop_front()
        {
            self.waiting_bytes -= call.request.size();
            bytes_ahead += call.request.size() as u64;
            if is_chunk {
                self.budget.add_chunk();
            }
            calls.push(call);
        }

        // The budget measures the commit latency with probes, which are writes that change nothing.
        // It needs them only while an upload competes with small requests.
        if self.last_chunk.is_some() && self.has_small_traffic(now) {
            self.budget.schedule_probes(!self.waiting.is_empty(), now);
        }
        if self.budget.needs_probe() {
            self.budget.add_probe(now);
            calls.push(probe());
        }
    }

    /// Measures the progress of the log. Returns whether there is something to propose now.
    pub(crate) fn observe(&mut self, node: &Node) -> bool {
        // A server that does not lead forgets its measurements. It releases any waiting calls, so
        // that they are refused and their clients can look for the leader.
        if node.role() != RoleKind::Leader {
            self.budget = Budget::default();
            return !self.waiting.is_empty();
        }

        // Measure even without an upload, because only then do writes show the commit latency
        // without any queueing.
        let now = self.clock.now();
        let bytes_ahead = uncommitted_bytes(node);
        self.budget.observe(node.commit_index(), node.last_log().index, bytes_ahead, now);

        // The upload is over when nothing waits and no chunk has arrived for a while.
        if self.waiting.is_empty()
            && self.last_chunk.is_some_and(|last| now.since(last) >= ONGOING_FOR)
        {
            self.last_chunk = None;
        }
        if self.last_chunk.is_none() {
            self.budget.note_idle();
            return false;
        }
        self.may_release(node, bytes_ahead, now) || self.budget.needs_probe()
    }

    /// Queues a call and returns `None` if the call is a chunk, or must not overtake a queued call.
    /// Otherwise, returns the call, which can be proposed at once.
    fn hold(&mut self, call: Call, now: Time) -> Option<Call> {
        let (traffic, id) = match &call.request {
            Request::Write(payload) => Traffic::of_write(payload),
            // A stale read does not depend on the log.
            Request::Read(_, Consistency::Stale) => return Some(call),
            Request::Read(query, _) => (Traffic::of_read(query), None),
        };
        match traffic {
            Traffic::Bulk => self.last_chunk = Some(now),
            Traffic::Small => self.last_small = Some(now),
            // Other parts of a transfer, such as the command that completes an upload, and the
            // store's background work are no reason to delay chunks.
            Traffic::Incidental => {}
        }

        let is_chunk = traffic == Traffic::Bulk;
        // A call without a session never waits.
        let Some(id) = id else { return Some(call) };
        let must_wait = is_chunk || self.waiting.iter().any(|it| it.blocks(id));
        if !must_wait {
            return Some(call);
        }
        self.waiting_bytes += call.request.size();
        self.waiting.push_back(Waiting { call, is_chunk, id, since: now });
        None
    }

    fn has_small_traffic(&self, now: Time) -> bool {
        self.last_small.is_some_and(|last| now.since(last) < ONGOING_FOR)
    }

    /// Returns whether the oldest waiting call may be proposed while `bytes_ahead` are uncommitted.
    fn may_release(&self, node: &Node, bytes_ahead: u64, now: Time) -> bool {
        let Some(oldest) = self.waiting.front() else { return false };

        // Only a leader applies the budget. Any other server releases every call, and then refuses
        // it.
        let is_subject_to_budget =
            oldest.is_chunk && node.role() == RoleKind::Leader && self.has_small_traffic(now);
        if !is_subject_to_budget {
            return true;
        }
        self.budget.admits(bytes_ahead) || self.exceeds_limits(now)
    }

    fn exceeds_limits(&self, now: Time) -> bool {
        self.waiting.len() > MAX_WAITING
            || self.waiting_bytes > MAX_WAITING_BYTES
            || self.waiting.front().is_some_and(|oldest| now.since(oldest.since) >= MAX_WAIT)
    }
}

/// Returns a write that changes nothing, with which the budget measures the commit latency. It
/// closes the session 0, which never exists, and nobody waits for its answer.
fn probe() -> Call {
    Call { request: Request::Write(close_session(0)), reply: oneshot::channel().0.into() }
}

fn uncommitted_bytes(node: &Node) -> u64 {
    node.bytes_between(node.commit_index(), node.last_log().index)
}

#[cfg(test)]
mod tests {
    use jangada_files::Command;
    use uuid::Uuid;

    use super::*;
    use crate::internal::prelude::*;

    /// Returns a queue in which `count` chunks of this size have waited since time zero.
    fn queue_with(count: u64, bytes: usize) -> BulkQueue {
        let mut queue = BulkQueue::new(Clock::start());
        for serial in 0..count {
            let command = Command::Stage { upload: Uuid::nil(), offset: 0, onto: None };
            let request = jangada_files::Request { session: 1, serial, acknowledged: 0, command };
            let request = Request::Write(request.encode(&vec![0; bytes]));
            assert!(queue.hold(Call { request, ..probe() }, Time::default()).is_none());
        }
        queue
    }

    #[test]
    fn number_size_and_wait_of_chunks_are_limited() {
        for (count, bytes, millis, expected) in [
            (1024, 1, 999, false),
            (1025, 1, 0, true),
            (127, 256 << 10, 0, false),
            (129, 256 << 10, 0, true),
            (1, 1, 1000, true),
        ] {
            let now = Time::default() + Duration::from_millis(millis);
            assert_eq!(queue_with(count, bytes).exceeds_limits(now), expected, "{count} chunks");
        }
    }
}
