//! Drives a state machine that keeps its state in memory, on the thread of its server.
//!
//! While the state machine works, the server can send no heartbeat. So entries, queries and
//! snapshots are all handled in time slices, with a short pause after each.
//!
//! This file has the driver's state and timers, and the submodules do the work. The state machine
//! may leave large data in its snapshot on disk, and read those chunks on demand. A chunk that it
//! cannot read is *lost*, and the server tries to repair it (`lost_chunks.rs`).

mod apply;
mod chunk_reader;
mod lost_chunks;
mod queries;
mod snapshots;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::{AsyncContext, SpawnHandle};
use jangada_raft::{ChunkId, Index, Time};
use jangada_storage::internal::ChunkWalk;
use jangada_storage::{ChunkReader, Storage};
use tokio::time::Instant;

use super::{Base, Context, Driver};
use crate::messages::Query;
use crate::seam::Upkeep;
use crate::seam::machine::{StateRestorer, StateSnapshot};
use chunk_reader::TrackingChunkReader;
use lost_chunks::Suspension;

/// The longest that the state machine works on entries, queries or snapshots before it yields to
/// other tasks. This is far less than the shortest election timeout.
const TIME_SLICE: Duration = Duration::from_millis(20);
/// How long the state machine pauses after a time slice.
const YIELD_DELAY: Duration = Duration::from_millis(1);
/// While a sandbox slows the state machine down, this many calls of `work_time` count as one time
/// slice.
const CLOCK_READS_PER_SLICE: u32 = 8;

/// The driver of an in-memory state machine.
pub(super) struct InMemory {
    pub(super) base: Base,
    /// The file store's background work. A custom state machine has none.
    upkeep: Option<Box<dyn Upkeep>>,
    /// The time of the next run of `upkeep`, and the handle of its timer. The time refers to the
    /// true clock, not to the server's own clock, which fault injection can skew.
    upkeep_timer: Option<(Time, SpawnHandle)>,
    /// The time spent on queries since their last pause.
    query_time: Duration,
    /// Whether queries are pausing for other work.
    queries_paused: bool,
    /// The time spent on applying entries since their last pause.
    apply_time: Duration,
    /// The snapshot that is being taken, until it is durable.
    snapshot: Option<Box<dyn StateSnapshot>>,
    /// The time spent on producing snapshot chunks since their last pause.
    snapshot_time: Duration,
    /// After each snapshot, `release` drops from memory the data that can be read from that
    /// snapshot. This flag is set while `release` is pausing between two time slices.
    releasing: bool,
    /// The time of a snapshot request that waits for `release` to finish.
    snapshot_requested: Option<Time>,
    /// A chunk that could not be read, and that has not been reported to the server yet.
    lost: Rc<Cell<Option<ChunkId>>>,
    /// The applied index when a chunk was last lost. Later queries never see an older state.
    lost_at: Index,
    /// Queries that wait for the repair of a chunk.
    awaiting_repair: Vec<Query>,
    /// Set while a lost chunk has suspended the state. The state is then either restored, or
    /// resumed without the chunk.
    suspension: Option<Suspension>,
    /// While a snapshot is replacing the state: the index of its last entry, and the restorer. The
    /// restorer is `None` if the state is unusable and no restore is running. Nothing is applied
    /// while this field is set.
    restoring: Option<(Index, Option<Box<dyn StateRestorer>>)>,
    /// During a restore, the next chunk of the snapshot. The restorer either receives or skips it.
    next_chunk: Option<ChunkId>,
    /// The chunks after `next_chunk`.
    later_chunks: ChunkWalk,
    /// A snapshot's chunks form a tree, whose inner nodes are *lists* of chunk IDs. This is the
    /// average number of IDs that a list should have, and a reader for lists. `None` if the storage
    /// does not support lists.
    lists: Option<(usize, Box<dyn ChunkReader>)>,
    /// When restoring last paused for other work.
    last_yield: Instant,
    /// Whether the state machine has read from the disk since the clock was last read.
    has_read: Rc<Cell<bool>>,
    /// The number of `work_time` calls made while a sandbox was slowing the state machine down.
    slowed_clock_reads: u32,
}

impl InMemory {
    pub(super) fn new(
        mut base: Base,
        upkeep: Option<Box<dyn Upkeep>>,
        storage: &dyn Storage,
    ) -> Self {
        // Wrap the chunk reader, so that this driver learns of disk reads and of lost chunks.
        let lost = Rc::<Cell<_>>::default();
        let has_read = Rc::<Cell<_>>::default();
        if let Some(chunks) = storage.chunks() {
            let lost = Rc::clone(&lost);
            let has_read = Rc::clone(&has_read);
            base.machine.set_chunk_reader(Box::new(TrackingChunkReader { chunks, lost, has_read }));
        }

        Self {
            base,
            upkeep,
            upkeep_timer: None,
            query_time: Duration::ZERO,
            queries_paused: false,
            apply_time: Duration::ZERO,
            snapshot: None,
            snapshot_time: Duration::ZERO,
            releasing: false,
            snapshot_requested: None,
            lost,
            lost_at: Index(0),
            awaiting_repair: Vec::new(),
            suspension: None,
            restoring: None,
            next_chunk: None,
            later_chunks: ChunkWalk::default(),
            lists: storage.list_length().zip(storage.chunks()),
            last_yield: Instant::now(),
            has_read,
            slowed_clock_reads: 0,
        }
    }

    /// Resumes the work that was queued while the server was paused.
    pub(super) fn resume(&mut self, ctx: &mut Context) {
        self.answer_waiting(ctx);
        self.apply_queued(ctx);
        self.run_upkeep(ctx);
    }

    /// Runs the file store's background work that is due, and schedules the next run unless an
    /// earlier run is already scheduled.
    fn run_upkeep(&mut self, ctx: &mut Context) {
        let Some(upkeep) = &mut self.upkeep else { return };
        if self.base.shared.is_paused() || self.base.shared.has_ended() {
            return;
        }
        let Some(due) = upkeep.run_due(&*self.base.machine) else { return };

        if let Some((scheduled_for, timer)) = self.upkeep_timer {
            if scheduled_for <= due {
                return;
            }
            ctx.cancel_future(timer);
        }
        let timer = Self::run_later(ctx, due.since(self.base.server.clock.now()), |this, ctx| {
            this.upkeep_timer = None;
            this.run_upkeep(ctx);
        });
        self.upkeep_timer = Some((due, timer));
    }

    /// Runs `work` on this driver after `delay`.
    fn run_later(
        ctx: &mut Context,
        delay: Duration,
        work: impl FnOnce(&mut Self, &mut Context) + 'static,
    ) -> SpawnHandle {
        ctx.run_later(delay, |actor, ctx| {
            if let Driver::InMemory(memory) = &mut actor.driver {
                work(memory, ctx);
            }
        })
    }

    /// Returns the current time on the clock that measures time slices.
    ///
    /// In virtual time, work takes no time, so a time slice would never end and the code that
    /// pauses would never run. While a sandbox slows the state machine down, this clock therefore
    /// jumps ahead by one time slice after every `CLOCK_READS_PER_SLICE` calls.
    fn work_time(&mut self) -> Instant {
        self.slowed_clock_reads += u32::from(self.is_slowed_down());
        match self.slowed_clock_reads / CLOCK_READS_PER_SLICE {
            0 => Instant::now(),
            slices => Instant::now() + TIME_SLICE * slices,
        }
    }

    /// Returns whether a sandbox has injected a delay before each batch of entries.
    fn is_slowed_down(&self) -> bool {
        self.base.apply_delay.is_some_and(|delay| !delay.is_zero())
    }
}
