//! This module is the part of the state machine actor that is the same for machines in memory and
//! on disk: the ways to its server, and the queues of entries and queries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::Recipient;
use bytes::Bytes;
use jangada_net::{CallError, Request};
use jangada_raft::{Index, Refusal, ServerId, Time};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::alarm::Alarm;
use super::polls::Polls;
use crate::call::{Call, answer};
use crate::clock::{Clock, LocalClock};
use crate::event::EventKind;
use crate::machine::StateMachine;
use crate::messages::{Applied, Apply, End, Query, SnapshotReply};
use crate::record::{Recorder, RecorderExt};
use crate::server::CallQueue;
use crate::shared_status::SharedStatus;

/// Most queries that wait. Further ones are refused.
const MAX_WAITING: usize = 1 << 16;

/// What both drivers of a state machine work with.
pub(super) struct Base {
    /// The machine itself, or for one on disk a stand-in that can only describe commands.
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
    /// Whether a slow batch is being applied, or batches pause for other work.
    pub(super) busy: bool,
    pub(super) alarm: Alarm,
    pub(super) polls: Polls,
}

impl Base {
    /// Lets a query wait, or refuses it if too many do. Returns whether it waits.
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

    /// Records the event of a command that has this description.
    pub(super) fn record_command(&self, index: Index, mut command: String, answer: &Bytes) {
        if self.machine.is_refusal(answer) {
            command.push_str(", refused");
        }
        self.recorder.record(EventKind::Applied { server: self.server.id, index, command });
    }
}

/// The server of a state machine, as the recipient of each message that it is sent, and its clocks.
#[derive(Clone)]
pub(crate) struct Owner {
    pub(crate) id: ServerId,
    pub(crate) cluster: Uuid,
    pub(crate) applied: Recipient<Applied>,
    pub(crate) snapshots: Recipient<SnapshotReply>,
    pub(crate) end: Recipient<End>,
    pub(crate) calls: Arc<CallQueue>,
    pub(crate) clock: Clock,
    pub(crate) local: LocalClock,
}

impl Owner {
    /// Returns the time on the server's own clock.
    pub(crate) fn local_time(&self) -> Time {
        self.local.at(self.clock.now())
    }

    /// Has the server propose a command, whose answer nobody waits for.
    pub(crate) fn propose(&self, command: Bytes) {
        let reply = oneshot::channel().0.into();
        self.calls.push([Call { request: Request::Write(command), reply }]);
    }
}
