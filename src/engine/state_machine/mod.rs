//! The [`StateMachineActor`] owns one server's copy of the state machine.
//!
//! The actor forwards each message to one of two drivers, chosen when the actor is created.
//! `memory/` runs an in-memory state machine on the server's thread, in short time slices. `disk/`
//! runs an on-disk state machine, which may block, on a worker thread. `base/` has what both share.
//!
//! Section numbers refer to the Raft paper.

pub(crate) mod base;
mod disk;
mod memory;

use std::collections::VecDeque;
use std::time::Duration;

use actix::prelude::{Actor, ActorContext, Handler, MessageResult};
use jangada_storage::Storage;

use crate::messages::{
    Apply, End, Inspect, Peek, Query, SetApplyDelay, SnapshotRequest, StateSummary, Summarize,
    Wake, WouldRemove,
};
use crate::observe::record::{PanicGuard, Recorder};
use crate::seam::Upkeep;
use crate::seam::machine::StateMachine;
use crate::seam::owner::Owner;
use crate::seam::shared_status::SharedStatus;
use base::Base;
use base::alarm::Alarm;
use base::polls::Polls;
use disk::OnDisk;
use memory::InMemory;

/// A sandbox's invariant monitor, which compares the servers' states, receives a digest of the full
/// state once per this many entries.
const DIGEST_EVERY: u64 = 128;

/// The maximum size of a query's response. A response must fit into one network frame. Otherwise it
/// would be dropped, and the client would retry the query on every server.
const MAX_ANSWER: usize = 6 << 20;

type Context = actix::Context<StateMachineActor>;

/// The actor that owns one server's copy of the [`StateMachine`].
///
/// The actor applies the entries that its [`Server`](crate::Server) reports as committed, responds
/// to clients, and takes and restores snapshots. It starts and stops with that server.
pub struct StateMachineActor {
    driver: Driver,
    _panic_guard: PanicGuard,
}

/// How the state machine is run, which depends on where it keeps its state.
enum Driver {
    InMemory(InMemory),
    OnDisk(OnDisk),
}

impl Driver {
    /// Chooses the driver. Only an on-disk state machine has an `opener`. `upkeep` is the file
    /// store's background work, such as expiring locks.
    fn new(base: Base, upkeep: Option<Box<dyn Upkeep>>, storage: &dyn Storage) -> Self {
        #[cfg(not(target_family = "wasm"))]
        if let Some(opener) = base.machine.opener() {
            return Self::OnDisk(OnDisk::new(base, opener));
        }
        Self::InMemory(InMemory::new(base, upkeep, storage))
    }
}

impl StateMachineActor {
    pub(crate) fn new(
        machine: Box<dyn StateMachine>,
        upkeep: Option<Box<dyn Upkeep>>,
        storage: &dyn Storage,
        server: Owner,
        shared: SharedStatus,
        recorder: Recorder,
        apply_delay: Option<Duration>,
    ) -> Self {
        let panic_guard = recorder.panic_guard(server.id);
        let base = Base {
            alarm: Alarm::new(machine.controls()),
            // Long polls exist only for state machines that are written with `jangada-machine`,
            // which are recognized by their `controls`.
            polls: Polls::new(machine.controls().is_some()),
            machine,
            server,
            shared,
            recorder,
            queue: VecDeque::new(),
            waiting: Vec::new(),
            apply_delay,
            busy: false,
        };
        Self { driver: Driver::new(base, upkeep, storage), _panic_guard: panic_guard }
    }

    fn base(&mut self) -> &mut Base {
        match &mut self.driver {
            Driver::InMemory(memory) => &mut memory.base,
            Driver::OnDisk(disk) => &mut disk.base,
        }
    }

    fn apply_queued(&mut self, ctx: &mut Context) {
        match &mut self.driver {
            Driver::InMemory(memory) => memory.apply_queued(ctx),
            Driver::OnDisk(disk) => disk.work(ctx),
        }
    }
}

impl Actor for StateMachineActor {
    type Context = Context;

    fn started(&mut self, ctx: &mut Context) {
        if let Driver::OnDisk(disk) = &mut self.driver
            && !disk.base.shared.has_ended()
        {
            disk.open(ctx);
        }
    }
}

/// Stops the server if its state machine has panicked. Otherwise the server would keep voting and
/// appending, and unapplied entries would accumulate in memory.
impl Drop for StateMachineActor {
    fn drop(&mut self) {
        self.base().server.end.do_send(End);
        if let Driver::OnDisk(disk) = &self.driver {
            disk.mark_if_diverged();
        }
    }
}

/// Applies committed entries from the server (section 5.3).
impl Handler<Apply> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, batch: Apply, ctx: &mut Context) {
        self.base().queue.push_back(batch);
        self.apply_queued(ctx);
    }
}

/// Serves a read, once the state includes the entry that the server specifies (section 8).
impl Handler<Query> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, query: Query, ctx: &mut Context) {
        // A long poll only waits for the next entry, and never reaches the state machine.
        if let Some(after) = self.base().polls.parse(&query.query) {
            return self.base().take_poll(query, after, ctx);
        }
        match &mut self.driver {
            Driver::InMemory(memory) => memory.take_query(query, ctx),
            Driver::OnDisk(disk) => disk.take_query(query, ctx),
        }
    }
}

/// Handles one step of taking a snapshot or restoring from one (section 7).
impl Handler<SnapshotRequest> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, request: SnapshotRequest, ctx: &mut Context) {
        if self.base().shared.has_ended() {
            return;
        }
        match &mut self.driver {
            Driver::InMemory(memory) => memory.on_snapshot_request(request, ctx),
            Driver::OnDisk(disk) => disk.on_snapshot_request(request, ctx),
        }
    }
}

/// Returns whether a command would remove anything from the file store's current state.
impl Handler<WouldRemove> for StateMachineActor {
    type Result = bool;

    fn handle(&mut self, WouldRemove(command): WouldRemove, _: &mut Context) -> Self::Result {
        match &self.driver {
            Driver::InMemory(memory) => memory.would_remove(&command),
            Driver::OnDisk(_) => false,
        }
    }
}

/// Returns a summary of the file store's state, for the archive.
impl Handler<Summarize> for StateMachineActor {
    type Result = Option<StateSummary>;

    fn handle(&mut self, _: Summarize, _: &mut Context) -> Self::Result {
        match &self.driver {
            Driver::InMemory(memory) => memory.summary(),
            Driver::OnDisk(_) => None,
        }
    }
}

/// Runs a query immediately, even if the state machine is paused.
impl Handler<Peek> for StateMachineActor {
    type Result = MessageResult<Peek>;

    fn handle(&mut self, Peek(query): Peek, _: &mut Context) -> Self::Result {
        MessageResult(match &self.driver {
            Driver::InMemory(memory) => memory.peek(&query),
            Driver::OnDisk(disk) => disk.peek(&query),
        })
    }
}

impl Handler<Inspect> for StateMachineActor {
    type Result = MessageResult<Inspect>;

    fn handle(&mut self, _: Inspect, _: &mut Context) -> Self::Result {
        MessageResult(match &self.driver {
            Driver::InMemory(memory) => memory.inspect(),
            Driver::OnDisk(disk) => disk.inspect(),
        })
    }
}

impl Handler<SetApplyDelay> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, SetApplyDelay(apply_delay): SetApplyDelay, ctx: &mut Context) {
        self.base().apply_delay = apply_delay;
        self.apply_queued(ctx);
    }
}

/// Resumes work after a pause has ended, or after the server's clock or disk has changed.
impl Handler<Wake> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context) {
        self.base().schedule_alarm(ctx);
        match &mut self.driver {
            Driver::InMemory(memory) => memory.resume(ctx),
            Driver::OnDisk(disk) => disk.work(ctx),
        }
    }
}

impl Handler<End> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context) {
        // Use `stop` rather than `terminate`. After `terminate`, actix loops forever if a timer was
        // cancelled during the same poll of the actor.
        ctx.stop();
    }
}
