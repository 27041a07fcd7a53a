//! The state machine actor runs its state machine through one of two *drivers*: `memory/` for an
//! in-memory state machine, or `disk/` for an on-disk one. `Base` holds what both drivers need: the
//! link to the server actor, and the queues of entries and queries.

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
    /// The addresses and clocks of the server that this state machine belongs to.
    pub(super) server: Owner,
    /// The status that the server and this actor share, such as the role and the applied index.
    pub(super) shared: SharedStatus,
    pub(super) recorder: Recorder,
    /// The batches of entries to apply. The queue is bounded, because the server limits how many
    /// entries it sends ahead of the applied index.
    pub(super) queue: VecDeque<Apply>,
    /// Queries that wait for an entry to be applied, or for their turn.
    pub(super) waiting: Vec<Query>,
    /// An artificial delay before each batch, with which a sandbox simulates a slow state machine.
    /// `None` stalls the state machine completely.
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
