//! The [`Server`] is the actor that runs one member of a Raft cluster.
//!
//! The protocol itself is in [`raft::Node`](jangada_raft::Node), which does no I/O. Each handler
//! turns its message into an input, steps the node, and performs the effects that come out: it
//! writes to the log, sends to peers, and hands committed entries to the state machine. Handlers
//! make no protocol decisions, and never block.
//!
//! To follow a write, read `calls.rs`, `effects.rs`, `peers.rs` and `apply.rs`. Commands are opaque
//! bytes in all of them; whatever depends on their meaning is left to the [seam](crate::seam), the
//! interface between the actors and the file store.
//!
//! The comments in this module use these terms:
//!
//! - The *node* is the Raft core, and a *step* gives it one input.
//! - A *turn* is the handling of one actor message.
//! - A *call* is a client's request together with its reply channel.
//! - A *chunk* is a piece of a snapshot, identified by its hash.
//! - The *gate* keeps a custom state machine from serving clients until its state is verified.
//! - The *black box* records the node's inputs, so that they can be replayed later.

mod admin;
mod apply;
mod calls;
mod dates;
mod disk_space;
mod effects;
mod free_space;
mod launch;
mod nameless_peers;
mod orders;
mod peers;
mod reclaim;
mod repair;
mod scrub;
mod snapshots;
mod state_hashes;
pub(crate) mod student;
mod timer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use actix::prelude::{Actor, ActorContext, Addr, AsyncContext, Context, Handler};
use bytes::Bytes;
use jangada_invariants::blackbox::BlackBox;
use jangada_invariants::internal::prelude::*;
use jangada_invariants::internal::{Fact, Payloads};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_net::Attachment;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Effect, EntryMeta, Index, Input, Message, Node, ServerId, Ticket, Time};
use jangada_storage::{Durable, Storage, StorageError, WriteId};
use rand::Rng;
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinHandle;

use super::messages::{CallsQueued, End, Synced};
use super::state_machine::StateMachineActor;
use crate::messages::call::{Call, Reply};
use crate::messages::call_queue::CallQueue;
use crate::messages::links::Links;
use crate::observe::event::EventKind;
use crate::observe::record::{PanicGuard, Recorder, RecorderExt};
use crate::runtime::clock::{Clock, LocalClock};
use crate::seam::shared_status::SharedStatus;
use crate::seam::{Admission, IsForeign};
use admin::AdminCalls;
use calls::Proposals;
use disk_space::DiskSpace;
use free_space::LocalFreeSpace;
#[cfg(feature = "tcp")]
pub(crate) use free_space::too_full;
pub(crate) use launch::{Launch, RunningServer, launch};
pub(crate) use peers::deliver_rpc;
use reclaim::Reclaim;
use repair::Repairs;
#[cfg(feature = "tcp")]
pub(crate) use repair::archive::{ArchivedChunk, UseArchive};
use scrub::Scrub;
pub use snapshots::SnapshotPolicy;
use snapshots::Snapshots;
#[cfg(feature = "tcp")]
pub(crate) use snapshots::lend;
use state_hashes::Auditor;
pub(crate) use timer::tick_at;

/// The actor that runs one server: its Raft node, its log and its clients' requests.
///
/// | it handles | from | in |
/// |---|---|---|
/// | `RequestVote`, `AppendEntries`, their replies, and the rarer messages | other servers | `peers.rs` |
/// | `Campaign`, `SetTiming`, `TakeSnapshot`, `Wake`, `Observe`, `End` | the [`Supervisor`](crate::Supervisor) | `orders.rs` |
/// | `AdminCall`, to change the members or the leader | the supervisor | `admin.rs` |
/// | `CallsQueued` | clients | `calls.rs` |
/// | `Applied`, `SnapshotReply` | its [`StateMachineActor`] | `apply.rs`, `snapshots/` |
/// | `Tick` | its timer | `timer.rs` |
///
/// A [`Sandbox`](crate::Sandbox) starts several servers in one process. A
/// [`Replica`](crate::Replica) starts a single server.
pub struct Server {
    id: ServerId,
    node: Node,
    storage: Box<dyn Storage>,
    network: Box<dyn Links>,
    recorder: Recorder,
    /// The true time of the run, real or virtual. It drives the disk and the timer.
    clock: Clock,
    /// The clock that the Raft node sees. Fault injection can make it drift or jump.
    local: LocalClock,
    shared: SharedStatus,
    rng: ChaCha8Rng,
    machine: Addr<StateMachineActor>,
    /// Makes the decisions that depend on what a command means.
    admission: Box<dyn Admission>,
    /// Detects entries that were written for a different state machine.
    is_foreign: IsForeign,
    /// Non-blocking access to a typed state machine (one built with `jangada-machine`).
    controls: Option<Arc<dyn crate::seam::controls::MachineControls>>,
    call_queue: Arc<CallQueue>,
    /// The reply channels of writes that have not been sent to the state machine yet, by ascending
    /// index. These and the unapplied writes count towards the limit on pending writes.
    pending: VecDeque<(Index, Reply)>,
    /// Reads that the node has not confirmed yet. Bounded by the node's limit.
    reads: BTreeMap<Ticket, (Bytes, Reply)>,
    /// The ID for the next read.
    next_ticket: Ticket,
    /// The last entry that was handed to the state machine.
    applying: Index,
    /// The highest index that a query has waited for.
    awaited_index: Index,
    /// The writes that have been reported to the node as durable.
    durable: Durable,
    snapshots: Snapshots,
    /// The repairs of chunks that the disk has lost.
    repairs: Repairs,
    /// The background check of stored chunks for corruption; `None` if it is switched off.
    scrub: Option<Scrub>,
    /// Which disks are full, and which entries may use the space reserved for deletions.
    disk_space: DiskSpace,
    /// Deleted data whose disk space has yet to be freed.
    reclaim: Reclaim,
    /// The measured free space of this server's disk.
    free_space: LocalFreeSpace,
    /// When this server next broadcasts its wall-clock time.
    next_date: Time,
    /// Operator requests that are waiting for a response.
    admin_calls: AdminCalls,
    /// The leader's running comparisons of the servers' state hashes.
    auditor: Auditor,
    /// The write of a vote for which no fsync was requested yet. Always `None` between steps.
    vote: Option<WriteId>,
    /// A vote that is written but not yet durable. The server sends no Raft message until it is.
    vote_barrier: Option<WriteId>,
    /// Whether the write of the cluster's first entry is treated like that of a vote.
    holds_first_entry: bool,
    /// Whether something was written for which no fsync was requested yet.
    needs_sync: bool,
    /// Whether a vote was written and fsynced since `poll_storage` last checked the disk.
    saved: bool,
    /// Messages held back by `vote_barrier`. Beyond `MAX_OUTBOX`, the oldest are dropped as if
    /// lost.
    outbox: VecDeque<(ServerId, Message)>,
    /// A fatal error. If this is set, the server stops at the end of the current turn.
    failure: Option<StorageError>,
    /// When the timer fires, and the task that waits for it.
    timer: Option<(Time, JoinHandle<()>)>,
    scratch: Scratch,
    /// Records the inputs of the node.
    black_box: Option<BlackBox>,
    _panic_guard: PanicGuard,
}

/// Closes the call queue, whether the server stopped normally or panicked.
impl Drop for Server {
    fn drop(&mut self) {
        self.call_queue.close();
    }
}

/// Buffers that are reused between turns.
#[derive(Default)]
struct Scratch {
    effects: Vec<Effect>,
    /// The metadata of the entries in a received message, which the node gets instead of payloads.
    metas: Vec<EntryMeta>,
    calls: Vec<Call>,
    proposals: Proposals,
}

/// The payload of an input: the entries of an [`Effect::Append`], or the bytes of a snapshot part.
enum InputData<'a> {
    Nothing,
    Message(&'a Attachment),
    Proposals { commands: &'a mut Vec<Bytes>, replies: &'a mut Vec<Reply> },
}

impl InputData<'_> {
    /// Returns the entries or commands, for the black box to record.
    fn payloads(&self) -> Payloads<'_> {
        match self {
            InputData::Message(Attachment::Entries(entries)) => Payloads::Entries(entries),
            InputData::Proposals { commands, .. } => Payloads::Commands(commands),
            InputData::Nothing | InputData::Message(_) => Payloads::None,
        }
    }
}

impl Server {
    /// Gives the node one input, performs the resulting effects, and polls the disk. Does nothing
    /// if the server has stopped.
    fn step(&mut self, input: Input<'_>, data: InputData<'_>, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        let now = self.clock.now();
        self.report_applied(self.shared.applied(), now);
        self.step_once(now, input, data);
        self.poll_storage(now);
        self.finish_turn(ctx);
    }

    /// Tells the node what the state machine has applied.
    fn report_applied(&mut self, applied: Index, now: Time) {
        if applied > self.node.applied() {
            let local_now = self.local.at(now);
            let rng = &mut self.rng;
            let mut effects = Vec::new();
            let input = Input::Applied(applied);
            self.node.step(local_now, input, &mut || rng.next_u64(), &mut effects);
            debug_assert!(effects.is_empty(), "invariant: nothing follows from it at once");
            if let Some(black_box) = &mut self.black_box {
                black_box.applied(local_now, &self.node, |index| self.shared.state_hash_at(index));
            }
        }
    }

    /// Gives the node one input and performs the resulting effects, without polling the disk.
    fn step_once(&mut self, now: Time, input: Input<'_>, mut data: InputData<'_>) {
        let mut effects = std::mem::take(&mut self.scratch.effects);
        let local_now = self.local.at(now);
        let rng = &mut self.rng;
        let mut random = || rng.next_u64();

        // If there is a black box, it steps the node, so that it can record the input.
        match &mut self.black_box {
            None => self.node.step(local_now, input, &mut random, &mut effects),
            Some(black_box) => {
                let payloads = data.payloads();
                black_box.step(
                    &mut self.node,
                    local_now,
                    input,
                    &payloads,
                    &mut random,
                    &mut effects,
                );
            }
        }

        for effect in effects.drain(..) {
            // A written vote must be fsynced before a later effect sends a message. But a server
            // often writes a new term, changes its role, and then writes its vote in that term. So
            // skip the fsync before those effects, and let a single fsync cover both writes.
            if !matches!(effect, Effect::SaveVote { .. } | Effect::Became { .. }) {
                self.sync_vote(now);
            }
            if self.failure.is_none() {
                self.perform(effect, now, &mut data);
            }
        }
        self.sync_vote(now);
        self.scratch.effects = effects;
    }

    /// Requests an fsync of all writes, and tells the node which are durable. That can cause more
    /// writes, so this repeats until nothing changes.
    fn poll_storage(&mut self, now: Time) {
        while self.failure.is_none() {
            self.saved = false;
            if std::mem::take(&mut self.needs_sync) {
                self.storage.sync(now);
            }
            let durable = match self.storage.durable(now) {
                Ok(durable) => durable,
                Err(error) => {
                    self.failure = Some(error);
                    return;
                }
            };

            // Report the newly durable writes, and release the messages that waited for a durable
            // vote.
            let has_progressed = durable != self.durable;
            if durable.write > self.durable.write {
                self.durable = durable;
                self.report_durable(durable.write, now);
                if self.vote_barrier.is_some_and(|vote| vote <= durable.write) {
                    self.vote_barrier = None;
                    for (to, message) in std::mem::take(&mut self.outbox) {
                        self.send(to, message);
                    }
                }
                let Durable { term, last, .. } = durable;
                self.step_once(now, Input::Persisted { term, last }, InputData::Nothing);
            }
            self.durable = durable;

            // Run the background work, which may write to the disk too.
            self.poll_free_space(now);
            self.poll_dates(now);
            self.poll_reclaim(now);
            self.poll_snapshots(now);
            self.poll_disk_space(now);

            // Repeat if there are new writes to fsync. Also repeat if this round made writes
            // durable and more may follow: a vote was fsynced meanwhile (`saved`), a snapshot
            // operation is in progress, or the disk is still working.
            let may_progress =
                has_progressed && (self.saved || self.snapshots.is_busy() || self.disk_is_busy());
            if !self.needs_sync && !may_progress {
                return;
            }
        }
    }

    /// Returns whether the disk may make progress without being given new work.
    fn disk_is_busy(&self) -> bool {
        self.storage.deadline().is_some()
    }

    /// Fsyncs the latest vote, if there is a new one, and holds messages back until it is durable.
    fn sync_vote(&mut self, now: Time) {
        if let Some(write) = self.vote.take() {
            self.sync_new_vote(write, now);
        }
    }

    /// Requests an fsync for the vote in `write`. Unless the fsync completes at once, sets
    /// `vote_barrier`.
    #[cold]
    fn sync_new_vote(&mut self, write: WriteId, now: Time) {
        self.saved = true;
        self.storage.sync(now);
        match self.storage.durable(now) {
            Ok(durable) => {
                self.report_durable(durable.write, now);
                if is_on(Bug::VoteToldBeforeDurable) {
                    return;
                }
                if durable.write < write {
                    self.vote_barrier = Some(write);
                }
            }
            Err(error) => self.failure = Some(error),
        }
    }

    /// Tells the invariant monitor and the black box that all writes up to `write` are durable.
    fn report_durable(&mut self, write: WriteId, now: Time) {
        self.recorder.report(&Fact::Durable { server: self.id, write: write.0 });
        if let Some(black_box) = &mut self.black_box {
            black_box.synced(self.local.at(now), &self.node, write.0);
        }
    }

    /// Reports how full a bounded queue or buffer is. `what` is its name.
    fn report_usage(&self, what: &'static str, count: usize, limit: usize) {
        self.recorder.report_usage(self.id, what, count, limit);
    }

    /// Ends a turn: sets the timer, or ends the server if it has failed.
    fn finish_turn(&mut self, ctx: &mut Context<Self>) {
        let Some(error) = self.failure.take() else {
            let should_retry_held_calls = self.admission.end_turn(&self.node);
            if should_retry_held_calls {
                ctx.notify(CallsQueued);
            }
            return self.set_timer(ctx);
        };

        let server = self.id;
        self.network.fail(server, error.clone());
        self.recorder.report(&Fact::Ended { server });
        self.recorder.record(EventKind::Failed { server, error });
        self.end(ctx);
    }

    /// Stops the state machine actor and this actor.
    fn end(&self, ctx: &mut Context<Self>) {
        self.machine.do_send(End);
        ctx.terminate();
    }
}

impl Actor for Server {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.recorder.record(EventKind::Started(self.id));
        // With a custom state machine, drop the start of the log if a snapshot covers it. A new
        // member's program may be unable to apply those entries, so it must get the snapshot.
        self.drop_first_entries(self.clock.now());
        self.restore_latest();
        self.set_timer(ctx);
    }
}

impl Handler<Synced> for Server {
    type Result = ();

    fn handle(&mut self, _: Synced, ctx: &mut Context<Self>) {
        if !self.shared.has_ended() {
            let now = self.clock.now();
            self.report_applied(self.shared.applied(), now);
            self.poll_storage(now);
            self.finish_turn(ctx);
        }
    }
}

#[cfg(test)]
mod tests;
