//! The part of the state machine actor that the in-memory and on-disk drivers share: the addresses
//! of the server, and the queues of entries and queries.

pub(super) mod alarm;
pub(crate) mod polls;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use jangada_net::CallError;
use jangada_raft::{Index, Refusal};

use crate::messages::call::answer;
use crate::messages::{Apply, Query};
use crate::observe::event::EventKind;
use crate::observe::record::{Recorder, RecorderExt};
use crate::seam::machine::StateMachine;
use crate::seam::owner::Owner;
use crate::seam::shared_status::SharedStatus;
use alarm::Alarm;
use polls::Polls;

/// The maximum number of waiting queries. Further queries are refused.
const MAX_WAITING: usize = 1 << 16;

/// The state that both drivers share.
pub(super) struct Base {
    /// The state machine. For an on-disk state machine, a placeholder that only describes commands.
    pub(super) machine: Box<dyn StateMachine>,
    pub(super) server: Owner,
    pub(super) shared: SharedStatus,
    pub(super) recorder: Recorder,
    /// Batches to apply, bounded by the server's window of unapplied entries.
    pub(super) queue: VecDeque<Apply>,
    /// Queries that wait for an entry to be applied, or for their turn.
    pub(super) waiting: Vec<Query>,
    /// How long a batch takes to apply; `None` while the state machine is stalled.
    pub(super) apply_delay: Option<Duration>,
    /// Whether the next batch must wait, for an injected delay or so that other work can run.
    pub(super) busy: bool,
    pub(super) alarm: Alarm,
    pub(super) polls: Polls,
}

impl Base {
    /// Queues a query, or refuses it if the queue is full. Returns whether it was queued.
    pub(super) fn enqueue_query(&mut self, query: Query) -> bool {
        if self.waiting.len() >= MAX_WAITING {
            answer(query.reply, Err(CallError::Refused(Refusal::Busy)));
            return false;
        }
        self.waiting.push(query);
        let what = "queries that wait for the state";
        self.recorder.report_usage(self.server.id, what, self.waiting.len(), MAX_WAITING);
        true
    }

    /// Records an `Applied` event with this description of the command.
    pub(super) fn record_command(&self, index: Index, mut command: String, answer: &Bytes) {
        if self.machine.is_refusal(answer) {
            command.push_str(", refused");
        }
        self.recorder.record(EventKind::Applied { server: self.server.id, index, command });
    }
}
