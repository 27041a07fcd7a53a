//! The replicated state machine, and the actor that applies committed commands to it in order.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{
    Actor, ActorContext, Addr, AsyncContext, Context, Handler, MessageResult, WrapFuture,
};
use bytes::Bytes;
use jangada_invariants::{EntryDigest, Fact};
use jangada_museum::{Bug, enabled};
use jangada_net::{CallError, Response};
use jangada_raft::{ChunkId, Entry, Index, Payload, Refusal, RoleKind, ServerId, Time};
use jangada_storage::{ChunkReader, MAX_CHUNK_BYTES};
use tokio::time::{Instant, sleep};

use super::call::answer;
use super::messages::{
    Applied, Apply, End, Inspect, Inspection, Query, SetApplyDelay, SnapshotReply, SnapshotRequest,
    Wake,
};
use super::record::{EventKind, PanicGuard, Recorder};
use super::server::Server;
use super::shared_status::SharedStatus;

/// The replicated state: a deterministic function of the commands applied to it. The same commands
/// must lead every server to the same state and the same answers, so nothing may depend on what
/// differs between servers, such as clocks, random numbers or the order of a hash map.
///
/// ```
/// use bytes::Bytes;
/// use jangada_actors::{ClockKind, Sandbox, SandboxOptions, StateMachine, run};
/// use jangada_raft::Index;
///
/// #[derive(Default)]
/// struct Count(u64);
///
/// impl StateMachine for Count {
///     fn apply(&mut self, _: Index, _: &Bytes) -> Bytes {
///         self.0 += 1;
///         self.0.to_string().into()
///     }
///
///     fn query(&self, _: &Bytes) -> Bytes {
///         self.0.to_string().into()
///     }
///
///     fn digest(&self) -> [u8; 32] {
///         blake3::hash(&self.0.to_le_bytes()).into()
///     }
/// }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// run(ClockKind::Virtual, async {
///     let sandbox = Sandbox::start(SandboxOptions::default().with_state_machine(Count::default))?;
///     let client = sandbox.state_machine_client();
///     assert_eq!(client.propose("any command".into()).await?.answer, "1");
///     Ok(())
/// })?
/// # }
/// ```
///
/// `examples/own_machine.rs` has one with snapshots, which applies a command once however often it
/// is proposed. Recognising duplicates is up to the state machine; the file store does it with
/// sessions.
///
/// **It shares a thread with its server.** Commands are applied for up to 20 ms at a time, during
/// which no heartbeat is sent, so a command should take microseconds, and so should a query. While
/// those of a batch do, the time is checked only after every 32nd, and after each that reads a
/// chunk. A command that takes longer can be [prepared](Self::prepare).
///
/// **A panic ends the server.** If a command causes it, that is every server, and each again when
/// it has started. A query is repeated by its client, at one server after the other. A sandbox
/// reports a panic as a [`violation`](super::Sandbox::violation), a server in its own process as an
/// [`EventKind::Violated`].
///
/// **If the servers' states differ**, a test in a sandbox finds it by their answers, and by the
/// digests that [`wait_for_agreement`](super::Sandbox::wait_for_agreement) compares. In a cluster
/// of processes, only a [`state_hash`](Self::state_hash) shows it.
pub trait StateMachine: 'static {
    /// Applies the command at `index` of the log, and returns the answer. Invalid commands are
    /// answered, too. If an answer has more than 6 MiB, a client in another process may learn only
    /// that the outcome is unknown.
    fn apply(&mut self, index: Index, command: &Bytes) -> Bytes;

    /// Does part of the work that would make the next command, at `index`, slow to apply, and
    /// returns whether there is more. It is called repeatedly, with time for other work in between.
    /// A call may take a few milliseconds, and must have no visible effect.
    fn prepare(&mut self, _index: Index, _command: &Bytes) -> bool {
        false
    }

    /// Like [`apply`](Self::apply), for when nobody needs the answer: on every server but the one
    /// that the client has called.
    fn apply_without_reply(&mut self, index: Index, command: &Bytes) {
        self.apply(index, command);
    }

    /// Answers a query from the current state. An answer of more than 6 MiB is refused as [too
    /// large](Refusal::TooLarge).
    fn query(&self, query: &Bytes) -> Bytes;

    /// Returns a digest of the state, which is equal exactly if the state is. Sandboxes compare
    /// their servers by it.
    fn digest(&self) -> [u8; 32];

    /// Returns the session and the serial number of the request that the last `apply` carried out;
    /// `None` if it answered from the session table, refused, or has no sessions.
    fn last_executed(&self) -> Option<(u64, u64)> {
        None
    }

    /// Returns a hash of the state that is kept up to date by every command, if there is one.
    /// Servers compare their hashes, and one that differs from the majority is taken out of
    /// service.
    fn state_hash(&self) -> Option<u64> {
        None
    }

    /// Returns how many files the state has, and their bytes, for the metrics. A full disk is
    /// cleared when the bytes have become much fewer.
    fn size(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Describes a command in a few words, for people. By default, that is its size.
    fn describe(&self, command: &Bytes) -> String {
        format!("a command of {} B", command.len())
    }

    /// Whether an answer of [`apply`](Self::apply) is a refusal. This is shown to people.
    fn is_refusal(&self, _answer: &Bytes) -> bool {
        false
    }

    /// Returns a function that recognises the commands that free disk space, or are needed before
    /// one that does. When disks are full, only these are accepted.
    fn makes_room(&self) -> fn(&Bytes) -> bool {
        |_| false
    }

    /// Called for an entry that is not a command, in place of [`apply`](Self::apply).
    fn skip(&mut self, _index: Index) {}

    /// Returns the current state, unaffected by later commands. Must be cheap, however large the
    /// state is. Without this and [`restore`](Self::restore), logs are never compacted.
    fn snapshot(&self) -> Option<Box<dyn StateSnapshot>> {
        None
    }

    /// Does part of the work that follows when a snapshot is durable, such as dropping from memory
    /// what can be read from its chunks, and returns whether there is more. It is called
    /// repeatedly, as [`prepare`](Self::prepare) is, and completed before the next snapshot is
    /// taken.
    fn release(&mut self) -> bool {
        false
    }

    /// Starts to restore a state from a snapshot. This state does not change.
    fn restore(&self) -> Option<Box<dyn StateRestorer>> {
        None
    }

    /// Sets where to read the chunks of durable snapshots: of the latest one that was taken or
    /// restored, and of the one before. Called once: a state machine that this one
    /// [restores](Self::restore) must use the same reader. If a chunk cannot be read, this state
    /// machine is discarded, and another one is restored once the server has the chunk again.
    fn set_chunk_reader(&mut self, _chunks: Box<dyn ChunkReader>) {}

    /// Tells that no snapshot contains what was removed up to `index` any more, so that a history
    /// can forget it, too.
    fn prune_removed(&mut self, _index: Index) {}

    /// Returns the chunks that must be kept until the next call, at the next snapshot, even if no
    /// snapshot contains them: those of deleted data that is still being read.
    fn chunks_in_use(&mut self, _now: Time) -> BTreeSet<ChunkId> {
        BTreeSet::new()
    }
}

/// An immutable state, as a sequence of chunks. [`Bytes`] implement it, for a state that is small
/// enough to be serialized at once.
pub trait StateSnapshot {
    /// Does part of the work that would make the next chunk slow, and returns whether there is
    /// more. It is called before each chunk, repeatedly, with time for other work in between.
    fn prepare(&mut self) -> bool {
        false
    }

    /// Returns the next chunk: the blake3 hash of its bytes, and the bytes, at most 1 MiB; `None`
    /// after the last chunk. Equal states must have equal chunks, and similar states should have
    /// many in common: a chunk that exists already is neither stored nor sent again. A chunk that
    /// the previous snapshot contains may come without its bytes.
    ///
    /// If the hash is wrong, no other server accepts the chunk, and no real disk returns it; if the
    /// chunk is much larger, it fits into no message. With debug assertions, both panic.
    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)>;

    /// Called when the snapshot is durable, with all chunks that were returned.
    fn mark_durable(self: Box<Self>) {}
}

/// Splits the bytes into chunks, from the front.
impl StateSnapshot for Bytes {
    fn next_chunk(&mut self) -> Option<(ChunkId, Option<Bytes>)> {
        let length = self.len().min(MAX_CHUNK_BYTES);
        let chunk = (length > 0).then(|| self.split_to(length))?;
        Some((ChunkId(blake3::hash(&chunk).into()), Some(chunk)))
    }
}

/// Rebuilds a state from the chunks of a snapshot.
pub trait StateRestorer {
    /// Adds the next chunk without its bytes, if they are not needed now and can be read from the
    /// [chunk reader](StateMachine::set_chunk_reader) later. Returns whether it was added;
    /// otherwise the chunk is passed to [`feed`](Self::feed). By default, no chunk is skipped.
    ///
    /// # Errors
    /// Why it cannot be the next chunk.
    fn skip(&mut self, _id: ChunkId) -> Result<bool, String> {
        Ok(false)
    }

    /// Takes the next chunk, in order. Its bytes have this hash.
    ///
    /// # Errors
    /// If it cannot be the next chunk, with the reason.
    fn feed(&mut self, id: ChunkId, chunk: &Bytes) -> Result<(), String>;

    /// Returns the state machine as of the entry at `index`.
    ///
    /// # Errors
    /// If these were not all the chunks of one snapshot, with the reason.
    fn finish(self: Box<Self>, index: Index) -> Result<Box<dyn StateMachine>, String>;
}

/// The actor that owns one server's copy of the state machine.
pub(crate) struct StateMachineActor {
    id: ServerId,
    machine: Box<dyn StateMachine>,
    server: Addr<Server>,
    shared: SharedStatus,
    recorder: Recorder,
    /// Batches to apply, bounded by the server's window of unapplied entries.
    queue: VecDeque<Apply>,
    /// Queries that wait for an entry to be applied, or for the end of a pause. Beyond
    /// [`MAX_WAITING`], they are refused.
    waiting: Vec<Query>,
    /// How long queries have taken since they last paused for other work.
    query_time: Duration,
    /// Whether they pause now.
    queries_paused: bool,
    /// How long a batch takes to apply; `None` while the state machine is stalled.
    apply_delay: Option<Duration>,
    /// How long batches have taken since they last paused for other work.
    apply_time: Duration,
    /// Whether a slow batch is being applied, or batches pause.
    busy: bool,
    /// The snapshot that is being taken, until it is durable.
    snapshot: Option<Box<dyn StateSnapshot>>,
    /// How long its chunks have taken since they last paused for other work.
    snapshot_time: Duration,
    /// Whether releasing the last snapshot has paused, with more to do.
    releasing: bool,
    /// When a snapshot was requested, until the previous one is released.
    snapshot_requested: Option<Time>,
    /// A chunk that could not be read, until the server is told.
    lost: Rc<Cell<Option<ChunkId>>>,
    /// The last applied index when that last happened: no older state is shown afterwards.
    lost_at: Index,
    /// The snapshot that is replacing the state, and its last entry. Nothing is applied until it is
    /// restored.
    restoring: Option<(Index, Option<Box<dyn StateRestorer>>)>,
    /// The chunks of that snapshot, and how many of them were fed or skipped.
    chunks: Arc<[ChunkId]>,
    restored_chunks: usize,
    /// When restoring last paused for other work.
    last_yield: Instant,
    /// Whether the state machine has read from the disk since the clock was last looked at.
    has_read: Rc<Cell<bool>>,
    /// How often a slow state machine has measured its work.
    measured: u32,
    _panic_guard: PanicGuard,
}

/// The chunk reader of the state machine. It remembers that it was used, and a chunk that could
/// not be read.
pub(super) struct TrackingChunkReader {
    pub(super) chunks: Box<dyn ChunkReader>,
    pub(super) lost: Rc<Cell<Option<ChunkId>>>,
    pub(super) has_read: Rc<Cell<bool>>,
}

impl ChunkReader for TrackingChunkReader {
    fn chunk(&self, id: &ChunkId) -> Option<Bytes> {
        self.has_read.set(true);
        let bytes = self.chunks.chunk(id);
        if bytes.is_none() {
            self.lost.set(Some(*id));
        }
        bytes
    }

    fn chunk_range(&self, id: &ChunkId, place: Range<usize>) -> Option<Bytes> {
        self.has_read.set(true);
        // This is no loss: without the range, the whole chunk is read.
        self.chunks.chunk_range(id, place)
    }

    fn has_chunk(&self, id: &ChunkId) -> bool {
        self.chunks.has_chunk(id)
    }
}

/// The largest answer to a query. It must fit into a frame to another process: a client would
/// repeat a query whose answer is lost, at one server after the other.
const MAX_ANSWER: usize = 6 << 20;
/// Most queries that wait.
const MAX_WAITING: usize = 1 << 16;
/// The monitor is given the digest of the state each time this many entries were applied.
const DIGEST_EVERY: u64 = 128;
/// How long the state machine takes a snapshot, restores, releases, prepares, applies or answers
/// queries before it pauses for other work: far less than the shortest election timeout.
const TIME_SLICE: Duration = Duration::from_millis(20);
/// How long it then pauses.
const YIELD_DELAY: Duration = Duration::from_millis(1);
/// Commands are quick if they take no longer than this on average. Looking at the clock would be a
/// good part of their time.
const QUICK_COMMAND: Duration = Duration::from_micros(10);
/// How many quick commands are applied between two looks at the clock, unless one reads the disk.
const QUICK_COMMANDS_PER_LOOK: usize = 32;
/// How often a state machine that was slowed down measures its work until a time slice is over.
const MEASURED_PER_SLICE: u32 = 8;

impl StateMachineActor {
    pub(crate) fn new(
        id: ServerId,
        mut machine: Box<dyn StateMachine>,
        chunks: Option<Box<dyn ChunkReader>>,
        server: Addr<Server>,
        shared: SharedStatus,
        recorder: Recorder,
        apply_delay: Option<Duration>,
    ) -> Self {
        let (lost, has_read) = (Rc::<Cell<_>>::default(), Rc::<Cell<_>>::default());
        if let Some(chunks) = chunks {
            let (lost, has_read) = (Rc::clone(&lost), Rc::clone(&has_read));
            machine.set_chunk_reader(Box::new(TrackingChunkReader { chunks, lost, has_read }));
        }
        Self {
            id,
            machine,
            server,
            shared,
            _panic_guard: recorder.panic_guard(id),
            recorder,
            queue: VecDeque::new(),
            waiting: Vec::new(),
            query_time: Duration::ZERO,
            queries_paused: false,
            apply_delay,
            apply_time: Duration::ZERO,
            busy: false,
            snapshot: None,
            snapshot_time: Duration::ZERO,
            releasing: false,
            snapshot_requested: None,
            lost,
            lost_at: Index(0),
            restoring: None,
            chunks: Arc::default(),
            restored_chunks: 0,
            last_yield: Instant::now(),
            has_read,
            measured: 0,
        }
    }

    /// Returns the time by which work is measured. In virtual time, work takes none, and would
    /// never pause. So time slices also pass by themselves while the state machine is slowed down.
    fn work_time(&mut self) -> Instant {
        self.measured += u32::from(self.is_slowed_down());
        match self.measured / MEASURED_PER_SLICE {
            0 => Instant::now(),
            slices => Instant::now() + TIME_SLICE * slices,
        }
    }

    fn is_slowed_down(&self) -> bool {
        self.apply_delay.is_some_and(|delay| !delay.is_zero())
    }

    /// Returns how long the next batch takes; `None` while nothing may be applied.
    fn current_apply_delay(&self) -> Option<Duration> {
        let blocked =
            self.restoring.is_some() || self.shared.is_paused() || self.shared.has_ended();
        self.apply_delay.filter(|_| !blocked)
    }

    /// Applies the batches in the queue, each after the configured delay.
    fn apply_queued(&mut self, ctx: &mut Context<Self>) {
        while !self.busy
            && !self.queue.is_empty()
            && let Some(apply_delay) = self.current_apply_delay()
        {
            if apply_delay.is_zero() {
                self.apply_next(ctx);
                continue;
            }
            self.busy = true;
            ctx.run_later(apply_delay, |this, ctx| {
                this.busy = false;
                if this.current_apply_delay().is_some() {
                    this.apply_next(ctx);
                }
                this.apply_queued(ctx);
            });
        }
    }

    fn apply_next(&mut self, ctx: &mut Context<Self>) {
        if let Some(batch) = self.queue.pop_front() {
            self.apply(batch, ctx);
        }
    }

    /// Prepares a command, for one time slice at most. Returns whether it can be applied now.
    fn prepare(&mut self, index: Index, command: &Bytes) -> bool {
        if !self.machine.prepare(index, command) {
            return true;
        }
        let began = self.work_time();
        while self.machine.prepare(index, command) {
            if self.work_time() - began >= TIME_SLICE {
                return false;
            }
        }
        true
    }

    /// Applies a batch, as far as its commands are prepared, for one time slice: they may read from
    /// a slow disk. The rest goes back to the front of the queue.
    fn apply(&mut self, batch: Apply, ctx: &mut Context<Self>) {
        let began = self.work_time();
        let leads = matches!(self.shared.role(), Some((RoleKind::Leader, _)));
        let record_event = leads && self.recorder.records_commands();
        let monitored = self.recorder.has_monitor();
        let mut replies = batch.replies.into_iter().peekable();
        let (count, slowed_down) = (batch.entries.len(), self.is_slowed_down());
        let (mut done, mut next_look) = (0, 1);
        for (index, entry) in (batch.first.0..).map(Index).zip(batch.entries.iter()) {
            if let Payload::Command(command) = &entry.payload
                && !self.prepare(index, command)
            {
                break;
            }
            let reply = replies.next_if(|(awaited, _)| *awaited == index);
            let needs_answer = reply.is_some() || monitored || record_event;
            let output = self.apply_entry(index, &entry.payload, record_event, needs_answer);
            if self.report_lost_chunk() {
                return;
            }
            if monitored {
                self.report_applied(index, entry, &output);
            }
            self.shared.set_applied(index);
            if let Some(hash) = self.machine.state_hash() {
                self.shared.record_state_hash(index, hash);
            }
            if let Some((_, reply)) = reply {
                self.recorder.report(&Fact::Answered { server: self.id, index });
                answer(reply, Ok(Response { index, answer: output }));
            }
            done += 1;
            if slowed_down || done < count && (done == next_look || self.has_read.take()) {
                let took = self.work_time() - began;
                if took >= TIME_SLICE {
                    break;
                }
                let quick = took <= QUICK_COMMAND * done as u32;
                next_look = done + if quick { QUICK_COMMANDS_PER_LOOK } else { 1 };
            }
        }
        let took = self.work_time() - began;
        if let Some(metrics) = self.recorder.metrics() {
            metrics.record_applied(done, took);
        }
        self.report_size();
        self.answer_waiting(ctx);
        if done < count {
            let first = Index(batch.first.0 + done as u64);
            let entries = batch.entries.slice(done, count);
            let (replies, report) = (replies.collect(), batch.report);
            self.queue.push_front(Apply { first, entries, replies, report });
        } else if batch.report {
            self.server.do_send(Applied);
        }
        // The next batch often comes before connections and timers get their turn. Very short ones
        // do not count: dozens of them delay nothing, and a pause would delay the clients.
        if took >= YIELD_DELAY {
            self.apply_time += took;
        }
        if self.apply_time >= TIME_SLICE {
            (self.apply_time, self.busy) = (Duration::ZERO, true);
            ctx.run_later(YIELD_DELAY, |this, ctx| {
                this.busy = false;
                this.apply_queued(ctx);
            });
        }
    }

    /// Applies an entry, and records an event for a command if `record_event`. Returns the answer,
    /// or nothing unless `needs_answer`.
    fn apply_entry(
        &mut self,
        index: Index,
        payload: &Payload,
        record_event: bool,
        needs_answer: bool,
    ) -> Bytes {
        let Payload::Command(command) = payload else {
            self.machine.skip(index);
            return Bytes::new();
        };
        if enabled(Bug::AppliesByLocalRoom) && command.len() as u64 > 4096 / self.id.0 {
            return Bytes::new();
        }
        if !needs_answer {
            self.machine.apply_without_reply(index, command);
            return Bytes::new();
        }
        // Described first: once it is applied, every command looks like a duplicate.
        let description = record_event.then(|| self.machine.describe(command));
        let answer = self.machine.apply(index, command);
        // A failed read is not a refusal: the command will be applied again.
        if let Some(mut command) = description.filter(|_| self.lost.get().is_none()) {
            if self.machine.is_refusal(&answer) {
                command.push_str(", refused");
            }
            self.recorder.record(EventKind::Applied { server: self.id, index, command });
        }
        answer
    }

    fn report_size(&self) {
        let (files, bytes) = self.machine.size();
        self.shared.record_state_size(bytes);
        if let Some(metrics) = self.recorder.metrics() {
            metrics.record_size(files, bytes);
        }
    }

    fn report_applied(&self, index: Index, entry: &Entry, answer: &[u8]) {
        let server = self.id;
        let request = match entry.payload {
            Payload::NoOp | Payload::Configuration(_) => None,
            Payload::Command(_) => self.machine.last_executed(),
        };
        let entry = EntryDigest::of(entry);
        self.recorder.report(&Fact::Applied { server, index, entry, answer, request });
        if let Some(digest) = self.digest(index) {
            self.recorder.report(&Fact::Digest { server, index, digest });
        }
    }

    /// Returns what the monitor compares between the servers that are at `index`: now and then the
    /// digest, which takes long, and otherwise the hash, which also covers sessions and uploads.
    fn digest(&self, index: Index) -> Option<[u8; 32]> {
        if index.0.is_multiple_of(DIGEST_EVERY) {
            return Some(self.machine.digest());
        }
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&self.machine.state_hash()?.to_le_bytes());
        Some(digest)
    }

    fn answer_waiting(&mut self, ctx: &mut Context<Self>) {
        let applied = self.shared.applied();
        if self.restoring.is_some() || self.queries_paused {
            return;
        }
        let ready: Vec<_> = self.waiting.extract_if(.., |query| query.index <= applied).collect();
        for query in ready {
            self.answer_query(query, ctx);
        }
        self.report_lost_chunk();
    }

    /// Answers a query. If it needs a lost chunk, it waits until the state has been restored, as do
    /// those behind it. They also wait while queries pause.
    fn answer_query(&mut self, query: Query, ctx: &mut Context<Self>) {
        if self.lost.get().is_none() && !self.queries_paused {
            let began = self.work_time();
            let output = self.machine.query(&query.query);
            let took = self.work_time() - began;
            self.query_time += took;
            if self.query_time >= TIME_SLICE {
                self.pause_queries(ctx);
            }
            if self.lost.get().is_none() {
                let result = match output.len() > MAX_ANSWER {
                    true => Err(CallError::Refused(Refusal::TooLarge)),
                    false => Ok(Response { index: self.shared.applied(), answer: output }),
                };
                return answer(query.reply, result);
            }
        }
        self.waiting.push(Query { index: self.shared.applied(), ..query });
    }

    /// Lets other work run before the next query is answered: a client may send thousands at once,
    /// and each may read a MiB from the disk.
    fn pause_queries(&mut self, ctx: &mut Context<Self>) {
        (self.query_time, self.queries_paused) = (Duration::ZERO, true);
        ctx.run_later(YIELD_DELAY, |this, ctx| {
            this.queries_paused = false;
            if !this.shared.is_paused() {
                this.answer_waiting(ctx);
            }
        });
    }

    /// Returns whether a chunk of the state could not be read. The entry that needed it may be half
    /// applied, so the state is of no use until the server has got the chunk from a peer and
    /// restored the state.
    fn report_lost_chunk(&mut self) -> bool {
        let Some(chunk) = self.lost.get() else { return false };
        self.discard_state(chunk);
        true
    }

    #[cold]
    fn discard_state(&mut self, lost: ChunkId) {
        self.lost.set(None);
        self.lost_at = self.lost_at.max(self.shared.applied());
        self.restoring = Some((Index(0), None));
        self.queue.clear();
        self.server.do_send(SnapshotReply::Lost(lost));
    }

    fn begin_restore(&mut self, index: Index, chunks: Arc<[ChunkId]>, ctx: &mut Context<Self>) {
        (self.snapshot, self.snapshot_requested) = (None, None);
        // The snapshot covers everything that is still in the queue.
        self.queue.clear();
        self.restoring = Some((index, self.machine.restore()));
        (self.chunks, self.restored_chunks) = (chunks, 0);
        self.last_yield = self.work_time();
        match &self.restoring {
            Some((_, None)) => {
                self.fail_restore("this state machine does not support snapshots".to_owned());
            }
            _ => self.request_next_chunk(ctx),
        }
    }

    /// Skips chunks to restore, and asks the server for the next one that cannot be skipped. The
    /// runtime polls connections and timers only when it is idle, or after dozens of chunks, when
    /// the leader would already be considered lost. So this pauses now and then.
    fn request_next_chunk(&mut self, ctx: &mut Context<Self>) {
        while self.work_time() - self.last_yield < TIME_SLICE {
            let Some((_, Some(restoring))) = &mut self.restoring else { return };
            let next = self.chunks.get(self.restored_chunks);
            match next.map_or(Ok(false), |id| restoring.skip(*id)) {
                Ok(true) => self.restored_chunks += 1,
                Ok(false) => {
                    return self.server.do_send(SnapshotReply::WantsChunk(self.restored_chunks));
                }
                Err(reason) => return self.fail_restore(reason),
            }
        }
        self.last_yield = self.work_time() + YIELD_DELAY;
        ctx.run_later(YIELD_DELAY, Self::request_next_chunk);
    }

    fn feed(&mut self, chunk: Option<(ChunkId, Bytes)>, ctx: &mut Context<Self>) {
        let Some((index, Some(restoring))) = &mut self.restoring else { return };
        // It may have been requested while another snapshot was being restored.
        if self.chunks.get(self.restored_chunks) != chunk.as_ref().map(|(id, _)| id) {
            return;
        }
        if let Some((id, chunk)) = chunk {
            self.restored_chunks += 1;
            match restoring.feed(id, &chunk) {
                _ if self.report_lost_chunk() => {}
                Ok(()) => self.request_next_chunk(ctx),
                Err(reason) => self.fail_restore(reason),
            }
            return;
        }
        let index = *index;
        let Some((_, Some(restoring))) = self.restoring.take() else { return };
        match restoring.finish(index) {
            _ if self.report_lost_chunk() => return,
            Ok(machine) => self.machine = machine,
            Err(reason) => return self.fail_restore(reason),
        }
        self.shared.set_applied(index);
        self.report_size();
        if self.recorder.has_monitor() {
            let (server, digest) = (self.id, self.digest(index));
            self.recorder.report(&Fact::Restored { server, index, digest });
        }
        self.server.do_send(SnapshotReply::Restored(index));
        self.answer_waiting(ctx);
        self.apply_queued(ctx);
    }

    /// Releases what a durable snapshot contains, one time slice after the other. Then begins the
    /// next snapshot, if one was requested.
    fn release(&mut self, ctx: &mut Context<Self>) {
        let began = self.work_time();
        while !self.releasing && self.restoring.is_none() && self.machine.release() {
            if self.work_time() - began >= TIME_SLICE {
                self.releasing = true;
                ctx.run_later(YIELD_DELAY, |this, ctx| {
                    this.releasing = false;
                    this.release(ctx);
                });
            }
        }
        if self.report_lost_chunk() || self.releasing || self.restoring.is_some() {
            return;
        }
        if let Some(now) = self.snapshot_requested.take() {
            self.snapshot = restorable_snapshot(&*self.machine);
            let index = self.snapshot.as_ref().map(|_| self.shared.applied());
            let in_use = self.machine.chunks_in_use(now);
            self.server.do_send(SnapshotReply::Began { index, in_use });
        }
    }

    /// Reports a failed restore. Nothing can be applied to a state that is incomplete.
    fn fail_restore(&mut self, reason: String) {
        self.restoring = Some((Index(0), None));
        self.server.do_send(SnapshotReply::Invalid(reason));
    }
}

/// Takes a snapshot of a state machine, if it can be restored from one. Otherwise no server could
/// start again once its log is compacted.
pub(super) fn restorable_snapshot(machine: &dyn StateMachine) -> Option<Box<dyn StateSnapshot>> {
    machine.restore().and_then(|_| machine.snapshot())
}

/// Whether other servers would accept this chunk, and this server could start from it.
fn is_valid_chunk((id, bytes): &(ChunkId, Option<Bytes>)) -> bool {
    let is_named = |bytes: &Bytes| *blake3::hash(bytes).as_bytes() == id.0;
    bytes.as_ref().is_none_or(|bytes| bytes.len() <= MAX_CHUNK_BYTES && is_named(bytes))
}

/// Ends the server if a panic has ended its state machine. Otherwise it would vote and log on, and
/// keep all that it cannot apply in memory.
impl Drop for StateMachineActor {
    fn drop(&mut self) {
        self.server.do_send(End);
    }
}

impl Actor for StateMachineActor {
    type Context = Context<Self>;
}

impl Handler<Apply> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, batch: Apply, ctx: &mut Context<Self>) {
        self.queue.push_back(batch);
        self.apply_queued(ctx);
    }
}

impl Handler<SnapshotRequest> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, message: SnapshotRequest, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        match message {
            SnapshotRequest::Take(_) if self.restoring.is_some() => {}
            SnapshotRequest::Take(now) => {
                self.snapshot_requested = Some(now);
                self.release(ctx);
            }
            SnapshotRequest::Next => {
                let began = self.work_time();
                if let Some(snapshot) = &mut self.snapshot {
                    let chunk = (!snapshot.prepare()).then(|| snapshot.next_chunk());
                    let took = self.work_time() - began;
                    self.snapshot_time += took;
                    if self.report_lost_chunk() {
                        return;
                    }
                    debug_assert!(
                        chunk.iter().flatten().all(is_valid_chunk),
                        "a chunk of a snapshot has at most 1 MiB, and its blake3 hash as its name"
                    );
                    self.server
                        .do_send(chunk.map_or(SnapshotReply::Preparing, SnapshotReply::Chunk));
                    if self.snapshot_time >= TIME_SLICE {
                        self.snapshot_time = Duration::ZERO;
                        // The mailbox waits, too: a late request would take a chunk of the next
                        // snapshot.
                        ctx.wait(sleep(YIELD_DELAY).into_actor(self));
                    }
                }
            }
            SnapshotRequest::Saved { outdated } => {
                if let Some(snapshot) = self.snapshot.take() {
                    snapshot.mark_durable();
                }
                if let Some(index) = outdated {
                    self.machine.prune_removed(index);
                }
                self.release(ctx);
            }
            SnapshotRequest::Restore(index, chunks) => self.begin_restore(index, chunks, ctx),
            SnapshotRequest::Feed(chunk) => self.feed(chunk, ctx),
            SnapshotRequest::Discard(chunk) => self.discard_state(chunk),
        }
    }
}

impl Handler<Query> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, mut query: Query, ctx: &mut Context<Self>) {
        query.index = query.index.max(self.lost_at);
        let applied = query.index <= self.shared.applied() || enabled(Bug::ReadsUnappliedState);
        let blocked = self.restoring.is_some() || self.queries_paused || self.shared.is_paused();
        if applied && !blocked {
            self.answer_query(query, ctx);
            self.report_lost_chunk();
        } else if self.waiting.len() < MAX_WAITING {
            self.waiting.push(query);
            let what = "queries that wait for the state";
            self.recorder.report_usage(self.id, what, self.waiting.len(), MAX_WAITING);
        } else {
            answer(query.reply, Err(CallError::Refused(Refusal::Busy)));
        }
    }
}

impl Handler<Inspect> for StateMachineActor {
    type Result = MessageResult<Inspect>;

    fn handle(&mut self, _: Inspect, _: &mut Context<Self>) -> Self::Result {
        MessageResult(Inspection { applied: self.shared.applied(), digest: self.machine.digest() })
    }
}

impl Handler<SetApplyDelay> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, SetApplyDelay(apply_delay): SetApplyDelay, ctx: &mut Context<Self>) {
        self.apply_delay = apply_delay;
        self.apply_queued(ctx);
    }
}

impl Handler<Wake> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context<Self>) {
        self.answer_waiting(ctx);
        self.apply_queued(ctx);
    }
}

impl Handler<End> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context<Self>) {
        ctx.terminate();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_split_into_valid_chunks() {
        let state: Bytes = (0..MAX_CHUNK_BYTES * 5 / 2).map(|at| (at % 251) as u8).collect();
        let mut snapshot = state.clone();
        let mut chunks = Vec::new();
        while let Some(chunk) = snapshot.next_chunk() {
            assert!(is_valid_chunk(&chunk));
            chunks.extend(chunk.1);
        }
        assert_eq!(chunks.len(), 3);
        assert!(chunks.concat() == state);
    }

    #[test]
    fn detects_oversized_and_misnamed_chunks() {
        let large = Bytes::from(vec![0; MAX_CHUNK_BYTES + 1]);
        assert!(!is_valid_chunk(&(ChunkId(blake3::hash(&large).into()), Some(large))));
        assert!(!is_valid_chunk(&(ChunkId([7; 32]), Some(Bytes::from_static(b"misnamed")))));
        assert!(is_valid_chunk(&(ChunkId([7; 32]), None)), "the snapshot before has it");
    }
}
