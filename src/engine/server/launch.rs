//! Starts a server using only the state on its disk, as after a real crash.
//!
//! `actix::Supervisor` is not used, because it restarts an actor with its memory intact.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use actix::prelude::{Actor, Addr, AsyncContext, Context};
use jangada_invariants::blackbox::BlackBox;
use jangada_invariants::internal::prelude::*;
use jangada_invariants::internal::{DiskState, EntryDigest, Fact};
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, Node, Options, PersistentState, ServerId, Ticket};
use jangada_storage::internal::read_in_batches;
use jangada_storage::{Durable, Recovered, Storage};
use rand::Rng;
use rand_chacha::ChaCha8Rng;
use uuid::Uuid;

use super::{
    AdminCalls, Auditor, DiskSpace, LocalFreeSpace, Reclaim, Repairs, Scratch, Scrub, Server,
    SnapshotPolicy, Snapshots,
};
use crate::messages::call_queue::CallQueue;
use crate::messages::links::Links;
use crate::observe::event::EventKind;
use crate::observe::record::{Recorder, RecorderExt};
use crate::runtime::clock::{Clock, LocalClock};
use crate::seam::machine::StateMachine;
use crate::seam::owner::Owner;
use crate::seam::shared_status::SharedStatus;
use crate::seam::{ChooseSeam, Seam};
use crate::state_machine::StateMachineActor;

/// The parameters for starting a server.
pub(crate) struct Launch {
    pub(crate) id: ServerId,
    pub(crate) cluster: Uuid,
    pub(crate) options: Options,
    pub(crate) policy: SnapshotPolicy,
    /// How long one scrub pass takes, which reads the whole snapshot to detect corruption.
    pub(crate) scrub_period: Option<Duration>,
    pub(crate) storage: Box<dyn Storage>,
    pub(crate) network: Box<dyn Links>,
    pub(crate) recorder: Recorder,
    pub(crate) clock: Clock,
    /// The server's own clock. Unlike `clock`, it can drift or jump when faults are injected.
    pub(crate) local: LocalClock,
    pub(crate) rng: ChaCha8Rng,
    /// An empty state machine.
    pub(crate) machine: Box<dyn StateMachine>,
    /// Builds the hooks that depend on the kind of state machine.
    pub(crate) seam: ChooseSeam,
    /// How long the state machine takes to apply a batch; `None` if it is stalled.
    pub(crate) apply_delay: Option<Duration>,
    /// Records the inputs of the Raft node.
    pub(crate) black_box: Option<BlackBox>,
    /// Whether the cluster's first entry must be durable before it is sent, as
    /// [`Effect::AppendNoOp`](jangada_raft::Effect::AppendNoOp) requires if a server may be
    /// reinitialized. A sandbox never reinitializes one.
    pub(crate) holds_first_entry: bool,
}

/// The addresses of a running server's actors, and the state that they share with the supervisor or
/// replica that launched them.
#[derive(Clone)]
pub(crate) struct RunningServer {
    pub(crate) address: Addr<Server>,
    pub(crate) machine: Addr<StateMachineActor>,
    pub(crate) call_queue: Arc<CallQueue>,
    pub(crate) shared: SharedStatus,
    /// Whether the server knows of chunks that it cannot repair.
    #[cfg_attr(not(feature = "tcp"), expect(dead_code, reason = "only a replica reads it"))]
    pub(crate) has_corruption: Arc<AtomicBool>,
}

/// Starts a server. It is not attached to the network yet.
pub(crate) fn launch(launch: Launch) -> RunningServer {
    let Launch { id, mut storage, recorder, clock, local, mut rng, mut black_box, .. } = launch;

    // Load the Raft state from the disk.
    let now = local.at(clock.now());
    let persistent = load_state(id, &mut *storage, &launch.options, &recorder);

    // Rebuild the Raft node from that state.
    let base = persistent.base.index;
    let mut node = Node::new(id, launch.options, persistent, now, &mut || rng.next_u64());
    // Declare that this server watches its links for traffic, so that a leader does not step down
    // merely because replies are late on a busy link.
    node.set_links_watched();
    if let Some(black_box) = &mut black_box {
        black_box.begin(now, &node, read_in_batches(&*storage, base));
    }

    // Create the server's context before the server, because the state machine needs its address.
    let ctx = Context::<Server>::new();
    let shared = SharedStatus::default();
    let call_queue = CallQueue::new(ctx.address().recipient());
    shared.set_role(node.role(), node.term());
    // Record where the log ends now, so that the server can tell when it has replayed that log.
    shared.set_unapplied_start(Some(node.last_log()));

    // The state machine starts empty, so no entry has been sent to it yet.
    let mut applying = Index(0);
    if is_on(Bug::LastAppliedSurvives) {
        applying = node.last_log().index;
    }

    let next_ticket = first_ticket(&mut rng);
    let disk_space = DiskSpace::new(launch.machine.makes_room());
    // A custom state machine may have *controls*, through which the server consults it without
    // waiting, and a *gate*, which keeps the server from serving until the state is verified.
    let controls = launch.machine.controls();
    if let Some(gate) = launch.machine.opener().and_then(|opener| opener.gate()) {
        shared.set_gate(gate);
    }

    // Start the state machine actor, and then the server. `Owner` is the actor's handle to the
    // server. `Seam` holds the hooks for this kind of state machine: `admission` runs before
    // commands enter the log, and `upkeep` as they are applied.
    let owner = Owner {
        id,
        cluster: launch.cluster,
        applied: ctx.address().recipient(),
        snapshots: ctx.address().recipient(),
        end: ctx.address().recipient(),
        calls: call_queue.clone(),
        clock,
        local: local.clone(),
    };
    let Seam { admission, upkeep, is_foreign, stand_in } =
        (launch.seam)(&*launch.machine, &owner, &shared, &recorder);
    // Only a state machine with an `Upkeep` can keep running after it has lost a chunk.
    let tolerates_loss = upkeep.is_some();
    let repairs = Repairs::new(tolerates_loss, stand_in);
    let has_corruption = repairs.corruption_flag();
    let machine = StateMachineActor::new(
        launch.machine,
        upkeep,
        &*storage,
        owner,
        shared.clone(),
        recorder.clone(),
        launch.apply_delay,
    )
    .start();

    let address = ctx.run(Server {
        id,
        node,
        snapshots: Snapshots::new(launch.policy, storage.snapshot()),
        storage,
        network: launch.network,
        _panic_guard: recorder.panic_guard(id),
        recorder,
        clock,
        local,
        shared: shared.clone(),
        rng,
        machine: machine.clone(),
        admission,
        is_foreign,
        controls,
        call_queue: call_queue.clone(),
        pending: VecDeque::new(),
        reads: BTreeMap::new(),
        next_ticket,
        applying,
        awaited_index: Index(0),
        durable: Durable::default(),
        repairs,
        // The first ticket is random, so it also serves as the scrub's random starting point.
        scrub: launch.scrub_period.map(|period| Scrub::new(period, next_ticket.0)),
        disk_space,
        free_space: LocalFreeSpace::default(),
        next_date: Default::default(),
        reclaim: Reclaim::new(clock.now()),
        admin_calls: AdminCalls::default(),
        auditor: Auditor::default(),
        vote: None,
        vote_barrier: None,
        holds_first_entry: launch.holds_first_entry,
        needs_sync: false,
        saved: false,
        outbox: VecDeque::new(),
        failure: None,
        timer: None,
        scratch: Scratch::default(),
        black_box,
    });
    RunningServer { address, machine, call_queue, shared, has_corruption }
}

/// Loads the Raft state from the disk, and reports what the server has found there.
fn load_state(
    id: ServerId,
    storage: &mut dyn Storage,
    options: &Options,
    recorder: &Recorder,
) -> PersistentState {
    let Recovered { mut persistent, torn } = storage.load();
    // The storage deletes only whole files, so it may still hold entries that were compacted.
    persistent.trim(&options.limits);
    storage.compact(persistent.base.index);
    // A crash may have left an incomplete write at the end of the log, which `load` has cut off.
    if let Some(tail) = torn {
        recorder.record(EventKind::Torn { server: id, tail });
    }
    report_started(recorder, id, &*storage, &persistent);
    persistent
}

/// Returns the ticket (the ID) of the server's first read. It is random, so that a late response to
/// a read from before a restart does not match a new read.
fn first_ticket(rng: &mut ChaCha8Rng) -> Ticket {
    if is_on(Bug::ReusesReadTickets) {
        return Ticket(0);
    }
    // Clear the top bit, so that counting up from here cannot overflow.
    Ticket(rng.next_u64() >> 1)
}

/// Tells the invariant monitor, if there is one, what the server has found on its disk.
fn report_started(
    recorder: &Recorder,
    server: ServerId,
    storage: &dyn Storage,
    persistent: &PersistentState,
) {
    if recorder.has_monitor() {
        let PersistentState { current_term: term, voted_for, base, recovering, .. } = *persistent;
        let entries = storage.read(base.index, Index(u64::MAX), u64::MAX);
        let log: Vec<_> = entries.iter().map(EntryDigest::of).collect();
        let disk = DiskState {
            term,
            voted_for,
            snapshot: persistent.snapshot.last_included.index,
            configuration: (persistent.snapshot.configured_at, &persistent.snapshot.configuration),
            base,
            log: &log,
            recovering,
        };
        recorder.report(&Fact::Started { server, disk });
    }
}
