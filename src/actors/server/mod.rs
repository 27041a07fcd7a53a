//! One server: an actor around [`raft::Node`](jangada_raft::Node). Handlers step the node and
//! perform its effects in their order. They make no protocol decisions, and never block.

mod admin;
mod apply;
mod audit;
mod calls;
mod disk_space;
mod launch;
mod repair;
mod snapshots;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use actix::prelude::{Actor, ActorContext, Addr, AsyncContext, Context, Handler, MessageResult};
use bytes::Bytes;
use rand::Rng;
use rand_chacha::ChaCha8Rng;
use smallvec::SmallVec;
use tokio::task::JoinHandle;

use admin::AdminCalls;
use audit::Auditor;
use calls::Proposals;
use disk_space::DiskSpace;
pub(super) use launch::{Launch, launch};
use repair::Repairs;
use snapshots::Snapshots;

use super::call::{Call, CallQueue, Reply, answer};
use super::clock::{Clock, LocalClock};
use super::messages::{
    CallsQueued, Campaign, End, FromPeer, Observation, Observe, PeerGone, SetTiming, Synced,
    TakeOver, Tick, Wake,
};
use super::network::Network;
use super::record::{EventKind, PanicGuard, Recorder};
use super::shared_status::SharedStatus;
use super::state_machine::StateMachineActor;
use super::supervisor::OrderError;
use jangada_invariants::blackbox::{BlackBox, Payloads};
use jangada_invariants::{EntryDigest, Fact};
use jangada_museum::{Bug, enabled};
use jangada_net::{Attachment, CallError};
use jangada_raft::{
    Configuration, Effect, Entries, Entry, EntryMeta, Index, Input, Message, Node, Payload,
    Position, Refusal, RoleKind, ServerId, Term, Ticket, Time,
};
use jangada_storage::{Durable, Storage, StorageError, WriteId};

/// The actor that runs one server.
pub(crate) struct Server {
    id: ServerId,
    node: Node,
    storage: Box<dyn Storage>,
    network: Network,
    recorder: Recorder,
    /// The sandbox's clock, which times the disk.
    clock: Clock,
    /// The server's own clock, which times the node and may be wrong.
    local: LocalClock,
    shared: SharedStatus,
    rng: ChaCha8Rng,
    machine: Addr<StateMachineActor>,
    call_queue: Arc<CallQueue>,
    /// Replies to writes whose entries have not been handed to the state machine yet, by ascending
    /// index. New writes are refused when these and the unapplied ones are too many.
    pending: VecDeque<(Index, Reply)>,
    /// Reads that the node has not confirmed yet. Bounded by the node's limit.
    reads: BTreeMap<Ticket, (Bytes, Reply)>,
    next_ticket: Ticket,
    /// The last entry that was handed to the state machine.
    applying: Index,
    /// The highest index that a query has waited for.
    awaited_index: Index,
    /// What the node knows to be durable.
    durable: Durable,
    snapshots: Snapshots,
    repairs: Repairs,
    disk_space: DiskSpace,
    /// Operators that wait for an answer.
    admin_calls: AdminCalls,
    auditor: Auditor,
    /// The write of a vote for which no sync was requested yet. Always `None` between steps.
    vote: Option<WriteId>,
    /// The write of a vote that is not durable yet. No message may be sent before it is.
    vote_barrier: Option<WriteId>,
    /// Whether something was written for which no sync was requested yet.
    needs_sync: bool,
    /// Whether a vote was written and synced since the disk was last asked what is durable.
    saved: bool,
    /// Messages held back by `vote_barrier`. Beyond [`MAX_OUTBOX`], the oldest are dropped as if
    /// lost.
    outbox: VecDeque<(ServerId, Message)>,
    /// Why the server must end, which it does at the end of this turn.
    failure: Option<StorageError>,
    /// When the timer fires, and the task that waits for it.
    timer: Option<(Time, JoinHandle<()>)>,
    scratch: Scratch,
    /// Records the inputs of the node.
    black_box: Option<BlackBox>,
    _panic_guard: PanicGuard,
}

/// Closes the call queue, however the server ends.
impl Drop for Server {
    fn drop(&mut self) {
        self.call_queue.close();
    }
}

/// Buffers that are reused between turns.
#[derive(Default)]
struct Scratch {
    effects: Vec<Effect>,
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

/// Most messages held back until a vote is durable.
const MAX_OUTBOX: usize = 1024;

impl InputData<'_> {
    fn payloads(&self) -> Payloads<'_> {
        match self {
            InputData::Message(Attachment::Entries(entries)) => Payloads::Entries(entries),
            InputData::Proposals { commands, .. } => Payloads::Commands(commands),
            InputData::Nothing | InputData::Message(_) => Payloads::None,
        }
    }
}

impl Server {
    /// Steps the node, then performs its effects and everything that follows from them at once. A
    /// server that has ended does nothing any more.
    fn step(&mut self, input: Input<'_>, data: InputData<'_>, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        let now = self.clock.now();
        self.report_applied(now);
        self.step_once(now, input, data);
        self.poll_storage(now);
        self.finish_turn(ctx);
    }

    /// Tells the node what the state machine has applied.
    fn report_applied(&mut self, now: Time) {
        let applied = self.shared.applied();
        if applied > self.node.applied() {
            let (at, rng, mut effects) = (self.local.at(now), &mut self.rng, Vec::new());
            let input = Input::Applied(applied);
            self.node.step(at, input, &mut || rng.next_u64(), &mut effects);
            debug_assert!(effects.is_empty(), "invariant: nothing follows from it at once");
            if let Some(black_box) = &mut self.black_box {
                black_box.applied(at, &self.node, |index| self.shared.state_hash_at(index));
            }
        }
    }

    fn step_once(&mut self, now: Time, input: Input<'_>, mut data: InputData<'_>) {
        let mut effects = std::mem::take(&mut self.scratch.effects);
        let (at, rng) = (self.local.at(now), &mut self.rng);
        let mut rng = || rng.next_u64();
        match &mut self.black_box {
            None => self.node.step(at, input, &mut rng, &mut effects),
            Some(black_box) => {
                let payloads = data.payloads();
                black_box.step(&mut self.node, at, input, &payloads, &mut rng, &mut effects);
            }
        }
        for effect in effects.drain(..) {
            // A server often votes as soon as it enters a term: one sync covers both.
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

    /// Syncs everything written, and reports to the node what is durable, until nothing is new.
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
            let news = durable != self.durable;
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
            self.poll_snapshots(now);
            self.poll_disk_space(now);
            let more = news && (self.saved || self.snapshots.is_busy() || self.disk_is_busy());
            if !self.needs_sync && !more {
                return;
            }
        }
    }

    /// Whether the disk may make progress without being given new work.
    fn disk_is_busy(&self) -> bool {
        self.storage.deadline().is_some()
    }

    /// Syncs the latest vote, if there is a new one, and holds messages back until it is durable.
    fn sync_vote(&mut self, now: Time) {
        if let Some(write) = self.vote.take() {
            self.sync_new_vote(write, now);
        }
    }

    #[cold]
    fn sync_new_vote(&mut self, write: WriteId, now: Time) {
        self.saved = true;
        self.storage.sync(now);
        match self.storage.durable(now) {
            Ok(durable) => {
                self.report_durable(durable.write, now);
                if durable.write < write && !enabled(Bug::VoteToldBeforeDurable) {
                    self.vote_barrier = Some(write);
                }
            }
            Err(error) => self.failure = Some(error),
        }
    }

    fn perform(&mut self, effect: Effect, now: Time, data: &mut InputData<'_>) {
        match effect {
            Effect::SaveVote { term, voted_for } => self.save_vote(term, voted_for),
            Effect::SaveRecovered => self.save_recovered(),
            Effect::Append { first, entries } => {
                let appended = match data {
                    InputData::Message(Attachment::Entries(all)) => {
                        all.slice(entries.start, entries.end)
                    }
                    InputData::Proposals { commands, .. } => {
                        self.entries_of(commands.drain(entries))
                    }
                    InputData::Nothing | InputData::Message(_) => return,
                };
                self.append(first, appended);
            }
            Effect::AppendNoOp { position } => self.append_own(position, Payload::NoOp),
            Effect::AppendConfiguration { position, configuration } => {
                self.append_own(position, Payload::Configuration(configuration));
            }
            Effect::Send { to, message } => self.send(to, message),
            Effect::Install(meta) => self.install(&meta),
            Effect::Compact(to) => self.storage.compact(to),
            Effect::SnapshotOffered { last_included } => self.snapshots.offered(last_included),
            Effect::SnapshotPartArrived { part, .. } => {
                if let InputData::Message(Attachment::SnapshotData(bytes)) = data {
                    self.receive_snapshot_part(part, bytes, now);
                }
            }
            Effect::ChangeAccepted(_) => self.admin_calls.answer(Ok(())),
            Effect::ChangeRefused(refusal) => {
                self.admin_calls.answer(Err(OrderError::Change(refusal)));
            }
            Effect::Configured { at, configuration } => {
                let server = self.id;
                self.network.update_configuration(at, configuration.clone());
                self.recorder.record(EventKind::Configured { server, at, configuration });
            }
            Effect::HandingOver { to, why } => {
                self.admin_calls.answer(Ok(()));
                self.recorder.record(EventKind::HandingOver { server: self.id, to, why });
            }
            Effect::HandoverRefused(refusal) => self.admin_calls.refuse_handover(refusal),
            Effect::HandoverAborted { to } => {
                self.admin_calls.finish_step_down();
                self.recorder.record(EventKind::HandoverAborted { server: self.id, to });
            }
            Effect::Commit(index) => self.commit(index),
            Effect::Accepted { first, count } => {
                if let InputData::Proposals { replies, .. } = data {
                    self.await_commit(first, replies.drain(..count));
                }
            }
            Effect::Refused(refusal) => {
                if let InputData::Proposals { replies, .. } = data {
                    for reply in replies.drain(..) {
                        self.refuse(reply, refusal);
                    }
                }
            }
            Effect::ReadReady { ticket, index } => self.serve_read(ticket, index),
            Effect::ReadRefused { ticket, reason } => {
                self.recorder.report(&Fact::ReadEnded { server: self.id, ticket, index: None });
                if let Some((_, reply)) = self.reads.remove(&ticket) {
                    self.refuse(reply, reason);
                }
            }
            Effect::Became { role, term, leader, why } => {
                self.change_role(role, term);
                let server = self.id;
                self.recorder.record(EventKind::Became { server, role, term, leader, why });
            }
            Effect::RolledBack { peer, first, last } => {
                let server = self.id;
                self.recorder.record(EventKind::RolledBack { server, peer, first, last });
            }
        }
    }

    fn save_vote(&mut self, term: Term, voted_for: Option<ServerId>) {
        let vote = self.storage.save_vote(term, voted_for);
        let (server, write) = (self.id, vote.0);
        self.recorder.report(&Fact::WroteVote { server, write, term, voted_for });
        self.record_write(vote);
        self.vote = Some(vote);
    }

    fn save_recovered(&mut self) {
        let write = self.storage.save_recovered();
        let server = self.id;
        self.recorder.report(&Fact::WroteRecovered { server, write: write.0 });
        self.record_write(write);
        self.recorder.record(match self.node.has_bootstrapped() {
            true => EventKind::Founded { server },
            false => EventKind::Recovered { server },
        });
        self.vote = Some(write);
    }

    /// Appends an entry that no client has proposed.
    fn append_own(&mut self, position: Position, payload: Payload) {
        self.disk_space.allow_reserve_until(position.index);
        self.append(position.index, vec![Entry { term: position.term, payload }].into());
    }

    fn append(&mut self, first: Index, entries: Entries) {
        self.needs_sync = true;
        if !self.recorder.has_monitor() {
            let write = self.storage.append(first, entries);
            return self.record_write(write);
        }
        let entry_digests: SmallVec<[EntryDigest; 4]> =
            entries.iter().map(EntryDigest::of).collect();
        let configurations: SmallVec<[_; 1]> = configurations(first, &entries).collect();
        let write = self.storage.append(first, entries);
        self.record_write(write);
        let (server, write, entries) = (self.id, write.0, &entry_digests);
        self.recorder.report(&Fact::WroteEntries { server, write, first, entries });
        for (at, configuration) in configurations {
            let configuration = &configuration;
            self.recorder.report(&Fact::AppendedConfiguration { server, at, configuration });
        }
    }

    fn commit(&mut self, index: Index) {
        self.recorder.report(&Fact::Committed { server: self.id, index });
        self.recorder.trace(format_args!("{} commit_index {index}", self.id));
        if !self.may_defer_apply(index) {
            self.apply_committed();
        }
    }

    fn change_role(&mut self, role: RoleKind, term: Term) {
        self.shared.set_role(role, term);
        // The next leader may commit what this one has accepted, or may not.
        let outcome = match enabled(Bug::LostLeaderSaysFailed) {
            true => CallError::Refused(Refusal::ElectionRunning),
            false => CallError::Unknown,
        };
        let lost = if enabled(Bug::AnswersForAnotherCommand) { 0 } else { self.pending.len() };
        for (_, reply) in self.pending.drain(..lost) {
            answer(reply, Err(outcome));
        }
        if role != RoleKind::Leader {
            self.admin_calls.finish_step_down();
        }
        self.recorder.report(&Fact::Became { server: self.id, role, term });
    }

    fn report_durable(&mut self, write: WriteId, now: Time) {
        self.recorder.report(&Fact::Durable { server: self.id, write: write.0 });
        if let Some(black_box) = &mut self.black_box {
            black_box.synced(self.local.at(now), &self.node, write.0);
        }
    }

    /// Records a write of the node in the black box.
    fn record_write(&mut self, write: WriteId) {
        if let Some(black_box) = &mut self.black_box {
            black_box.wrote(write.0);
        }
    }

    fn report_usage(&self, what: &'static str, count: usize, limit: usize) {
        self.recorder.report_usage(self.id, what, count, limit);
    }

    /// Sends a message, or holds it back until the vote that was written before it is durable.
    fn send(&mut self, to: ServerId, message: Message) {
        if self.vote_barrier.is_some() {
            if self.outbox.len() == MAX_OUTBOX {
                self.outbox.pop_front();
            }
            self.outbox.push_back((to, message));
            self.report_usage("messages behind a vote", self.outbox.len(), MAX_OUTBOX);
            return;
        }
        self.recorder.report(&Fact::Sent { server: self.id, to, message });
        let attachment = match &message {
            Message::AppendEntries(append) => {
                let (after, last) = (append.prev_log.index, append.last);
                let entries = self.storage.read(after, last, u64::MAX);
                if (entries.len() as u64) < last - after {
                    // The disk cannot return them, and the server is about to end.
                    return;
                }
                Attachment::Entries(entries)
            }
            Message::InstallSnapshot(install) => self.read_snapshot_part(install),
            _ => Attachment::Empty,
        };
        self.network.send(self.id, to, message, attachment);
    }

    fn receive(
        &mut self,
        from: ServerId,
        message: Message,
        attachment: &Attachment,
        ctx: &mut Context<Self>,
    ) {
        let mut metas = std::mem::take(&mut self.scratch.metas);
        metas.clear();
        if let Attachment::Entries(entries) = attachment {
            entries.iter().for_each(|entry| metas.push(entry.meta()));
        }
        let input = Input::Message { from, message, entries: &metas };
        self.step(input, InputData::Message(attachment), ctx);
        self.scratch.metas = metas;
    }

    /// Ends a turn: sets the timer, or ends the server if it has failed.
    fn finish_turn(&mut self, ctx: &mut Context<Self>) {
        let Some(error) = self.failure.take() else { return self.set_timer(ctx) };
        let server = self.id;
        self.network.fail(server, error.clone());
        self.recorder.report(&Fact::Ended { server });
        self.recorder.record(EventKind::Failed { server, error });
        self.end(ctx);
    }

    fn end(&self, ctx: &mut Context<Self>) {
        self.machine.do_send(End);
        ctx.terminate();
    }

    /// Sets the timer to the next deadline of the node or the disk. If it is set to an earlier
    /// time, it is left alone until it fires, because heartbeats postpone the deadline far more
    /// often than it is reached. The timer is a task of its own: one in the actor's context would
    /// be polled with every message.
    fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let node = self.local.when(self.node.deadline());
        let deadlines = [self.storage.deadline(), self.next_scrub()];
        let due = deadlines.into_iter().flatten().fold(node, Time::min);
        if let Some((armed, task)) = &self.timer {
            if *armed <= due {
                return;
            }
            task.abort();
        }
        let (clock, server) = (self.clock, ctx.address().downgrade());
        let task = actix_rt::spawn(async move {
            clock.sleep_until(due).await;
            if let Some(server) = server.upgrade() {
                server.do_send(Tick);
            }
        });
        self.timer = Some((due, task));
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>) {
        if let Some((_, task)) = self.timer.take() {
            task.abort();
        }
        if self.shared.has_ended() || self.shared.is_paused() {
            return;
        }
        let now = self.clock.now();
        self.disk_space.expire(now);
        self.poll_repairs(now);
        self.scrub(now);
        // The node checks whether its deadline has passed: its clock may have been set back.
        self.step(Input::Deadline, InputData::Nothing, ctx);
        self.audit();
        if self.node.leader().is_none() {
            // Deferred entries were to wait for a message that may not come.
            self.apply_committed();
        }
    }
}

impl Actor for Server {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.recorder.record(EventKind::Started(self.id));
        self.restore_latest();
        self.set_timer(ctx);
    }
}

/// Handles `RequestVote`, `AppendEntries` and every other Raft message.
impl Handler<FromPeer> for Server {
    type Result = ();

    fn handle(&mut self, message: FromPeer, ctx: &mut Context<Self>) {
        let FromPeer { from, message, attachment } = message;
        match message {
            // An actor handles what it notifies itself of once its mailbox is empty.
            Message::TimeoutNow(order) => ctx.notify(TakeOver { from, order }),
            message => self.receive(from, message, &attachment, ctx),
        }
    }
}

impl Handler<TakeOver> for Server {
    type Result = ();

    fn handle(&mut self, TakeOver { from, order }: TakeOver, ctx: &mut Context<Self>) {
        self.receive(from, order.into(), &Attachment::Empty, ctx);
    }
}

impl Handler<Tick> for Server {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Context<Self>) {
        self.on_timer(ctx);
    }
}

impl Handler<Synced> for Server {
    type Result = ();

    fn handle(&mut self, _: Synced, ctx: &mut Context<Self>) {
        if !self.shared.has_ended() {
            let now = self.clock.now();
            self.report_applied(now);
            self.poll_storage(now);
            self.finish_turn(ctx);
        }
    }
}

impl Handler<Wake> for Server {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context<Self>) {
        self.machine.do_send(Wake);
        self.on_timer(ctx);
        if !self.shared.has_ended() {
            // Calls may have been queued meanwhile.
            ctx.notify(CallsQueued);
        }
    }
}

impl Handler<Campaign> for Server {
    type Result = ();

    fn handle(&mut self, _: Campaign, ctx: &mut Context<Self>) {
        self.step(Input::Campaign, InputData::Nothing, ctx);
    }
}

impl Handler<PeerGone> for Server {
    type Result = ();

    fn handle(&mut self, PeerGone(server): PeerGone, ctx: &mut Context<Self>) {
        if !self.shared.is_paused() {
            self.step(Input::PeerGone(server), InputData::Nothing, ctx);
        }
    }
}

impl Handler<SetTiming> for Server {
    type Result = ();

    fn handle(&mut self, SetTiming(timing): SetTiming, ctx: &mut Context<Self>) {
        if !self.shared.has_ended() {
            // Only steps the node: a paused server must not report what its disk did meanwhile.
            self.step_once(self.clock.now(), Input::SetTiming(timing), InputData::Nothing);
            self.finish_turn(ctx);
        }
    }
}

impl Handler<Observe> for Server {
    type Result = MessageResult<Observe>;

    fn handle(&mut self, _: Observe, _: &mut Context<Self>) -> Self::Result {
        MessageResult(Observation {
            raft: self.node.status(self.local.at(self.clock.now())),
            applied: self.shared.applied(),
            catching_up: self.snapshots.is_catching_up() || self.repairs.state_needs_restore,
        })
    }
}

impl Handler<End> for Server {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context<Self>) {
        self.end(ctx);
    }
}

/// Returns the configurations among these entries, with their indexes.
fn configurations(
    first: Index,
    entries: &Entries,
) -> impl Iterator<Item = (Index, Arc<Configuration>)> {
    (first.0..).map(Index).zip(entries.iter()).filter_map(|(at, entry)| match &entry.payload {
        Payload::Configuration(configuration) => Some((at, configuration.clone())),
        Payload::NoOp | Payload::Command(_) => None,
    })
}
