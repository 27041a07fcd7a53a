//! An [`Owner`] is the handle through which a state machine actor, and the `Upkeep` hooks that run
//! in it, reach the server that owns them.

use std::sync::Arc;

use actix::prelude::Recipient;
use bytes::Bytes;
use jangada_net::Request;
use jangada_raft::{ServerId, Time};
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::messages::call::Call;
use crate::messages::call_queue::CallQueue;
use crate::messages::{Applied, End, SnapshotReply};
use crate::runtime::clock::{Clock, LocalClock};

/// The server that owns a state machine: its address for each message type, and its clocks.
#[derive(Clone)]
pub(crate) struct Owner {
    pub(crate) id: ServerId,
    pub(crate) cluster: Uuid,
    pub(crate) applied: Recipient<Applied>,
    pub(crate) snapshots: Recipient<SnapshotReply>,
    pub(crate) end: Recipient<End>,
    /// The server's queue of client requests.
    pub(crate) calls: Arc<CallQueue>,
    /// The true time of the run, real or virtual.
    pub(crate) clock: Clock,
    /// The server's own clock, which fault injection can make drift or jump.
    pub(crate) local: LocalClock,
}

impl Owner {
    /// Returns the time on the server's own clock.
    pub(crate) fn local_time(&self) -> Time {
        self.local.at(self.clock.now())
    }

    /// Asks the server to propose a command, and discards the response.
    pub(crate) fn propose(&self, command: Bytes) {
        // Keep only the sending half of the channel, because nobody waits for the response.
        let reply = oneshot::channel().0.into();
        self.calls.push([Call { request: Request::Write(command), reply }]);
    }
}
