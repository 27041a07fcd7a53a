//! The actor that owns a state machine. Its work is done in time slices, because it shares a thread
//! with its server.

mod alarm;
mod apply;
mod disk;
mod locks;
mod multiparts;
mod polls;
mod queries;
mod snapshots;

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{Actor, ActorContext, Context, Handler, MessageResult, Recipient};
use bytes::Bytes;
use jangada_net::Request;
use jangada_raft::{ChunkId, Index, ServerId, Time};
use jangada_storage::{ChunkReader, ChunkWalk, Storage};
use tokio::sync::oneshot;
use tokio::time::Instant;
use uuid::Uuid;

use super::chunk_reader::TrackingChunkReader;
use super::{StateMachine, StateRestorer, StateSnapshot};
use crate::call::Call;
use crate::clock::{Clock, LocalClock};
use crate::messages::{
    Applied, Apply, End, Inspect, Inspection, Query, SetApplyDelay, SnapshotReply, Wake,
};
use crate::record::{PanicGuard, Recorder};
use crate::server::CallQueue;
use crate::shared_status::SharedStatus;

/// The actor that owns one server's copy of the [`StateMachine`].
///
/// It applies the entries that its [`Server`](crate::Server) has seen committed, answers clients,
/// and takes and restores snapshots. It starts and ends with that server.
pub struct StateMachineActor {
    id: ServerId,
    machine: Box<dyn StateMachine>,
    server: Owner,
    shared: SharedStatus,
    recorder: Recorder,
    /// Batches to apply, bounded by the server's window of unapplied entries.
    queue: VecDeque<Apply>,
    /// Queries that wait for an entry to be applied, or for the end of a pause. Beyond
    /// `MAX_WAITING`, they are refused.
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
    /// The chunk of that snapshot that is to be fed or skipped next, and those after it.
    next_chunk: Option<ChunkId>,
    later_chunks: ChunkWalk,
    /// If the storage knows lists of chunks: their length, and where to read them.
    lists: Option<(usize, Box<dyn ChunkReader>)>,
    /// When restoring last paused for other work.
    last_yield: Instant,
    /// Whether the state machine has read from the disk since the clock was last looked at.
    has_read: Rc<Cell<bool>>,
    /// How often a slow state machine has measured its work.
    measured: u32,
    locks: locks::Locks,
    alarm: alarm::Alarm,
    polls: polls::Polls,
    /// When a leader next looks for abandoned uploads in parts, by the sandbox's clock.
    next_sweep: Time,
    disk: disk::Disk,
    _panic_guard: PanicGuard,
}

/// The server of a state machine, as the recipient of each message that it is sent, and its clocks.
pub(crate) struct Owner {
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
    fn local_time(&self) -> Time {
        self.local.at(self.clock.now())
    }

    /// Has the server propose a command, whose answer nobody waits for.
    fn propose(&self, command: Bytes) {
        let reply = oneshot::channel().0.into();
        self.calls.push([Call { request: Request::Write(command), reply }]);
    }
}

/// How long the state machine takes a snapshot, restores, releases, prepares, applies or answers
/// queries before it pauses for other work: far less than the shortest election timeout.
const TIME_SLICE: Duration = Duration::from_millis(20);
/// How long it then pauses.
const YIELD_DELAY: Duration = Duration::from_millis(1);
/// How often a state machine that was slowed down measures its work until a time slice is over.
const MEASURED_PER_SLICE: u32 = 8;

impl StateMachineActor {
    pub(crate) fn new(
        id: ServerId,
        mut machine: Box<dyn StateMachine>,
        storage: &dyn Storage,
        server: Owner,
        shared: SharedStatus,
        recorder: Recorder,
        apply_delay: Option<Duration>,
    ) -> Self {
        let (lost, has_read) = (Rc::<Cell<_>>::default(), Rc::<Cell<_>>::default());
        if let Some(chunks) = storage.chunks() {
            let (lost, has_read) = (Rc::clone(&lost), Rc::clone(&has_read));
            machine.set_chunk_reader(Box::new(TrackingChunkReader { chunks, lost, has_read }));
        }
        if let Some(files) = machine.file_store() {
            shared.set_applied_level(files.level());
        }
        Self {
            id,
            disk: disk::Disk::new(machine.opener(), server.cluster),
            alarm: alarm::Alarm::new(machine.controls()),
            polls: polls::Polls::new(machine.controls().is_some()),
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
            next_chunk: None,
            later_chunks: ChunkWalk::default(),
            lists: storage.list_length().zip(storage.chunks()),
            last_yield: Instant::now(),
            has_read,
            measured: 0,
            locks: locks::Locks::default(),
            next_sweep: Time::default(),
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
        self.server.snapshots.do_send(SnapshotReply::Lost(lost));
    }
}

/// Ends the server if a panic has ended its state machine. Otherwise it would vote and log on, and
/// keep all that it cannot apply in memory.
impl Drop for StateMachineActor {
    fn drop(&mut self) {
        self.server.end.do_send(End);
        if self.is_on_disk() {
            self.close_machine();
        }
    }
}

impl Actor for StateMachineActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if self.is_on_disk() && !self.shared.has_ended() {
            self.open_machine(ctx);
        }
    }
}

impl Handler<Inspect> for StateMachineActor {
    type Result = MessageResult<Inspect>;

    fn handle(&mut self, _: Inspect, _: &mut Context<Self>) -> Self::Result {
        if self.is_on_disk() {
            return MessageResult(self.inspect_disk());
        }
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
        self.tend_alarm(ctx);
        if self.is_on_disk() {
            return self.work(ctx);
        }
        self.answer_waiting(ctx);
        self.apply_queued(ctx);
        self.tend_locks(ctx);
    }
}

impl Handler<End> for StateMachineActor {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context<Self>) {
        ctx.terminate();
    }
}
