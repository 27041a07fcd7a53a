//! The actor for a sandbox server that runs a third-party Raft implementation (the *core*), such as
//! a student's in `jangada exercise`. The actor runs the server's timer, passes each message to the
//! core, and sends the messages that the core returns. It also reports the core's state to the
//! sandbox's invariant monitor, which checks Raft's safety properties.

use actix::prelude::{Actor, ActorContext, Addr, Context, Handler, MessageResult};
use jangada_invariants::internal::Fact;
use jangada_invariants::{Property, Violation};
use jangada_net::Attachment;
use jangada_raft::{Configuration, Message, RoleKind, ServerId, Time, Timing};
use jangada_storage::Storage;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinHandle;

use super::reports::Reporter;
use super::{SharedCore, StudentInput};
use crate::messages::links::Links;
use crate::messages::order::ServiceCall;
use crate::messages::{
    BacksLease, ByHand, Campaign, End, Observe, Rpc, SetTiming, TakeSnapshot, Tick, Wake,
};
use crate::observe::event::EventKind;
use crate::observe::record::{PanicGuard, Recorder, RecorderExt};
use crate::seam::shared_status::SharedStatus;
use crate::server::tick_at;

/// Takes the place of a `Server` in a sandbox whose servers run a third-party Raft core.
pub(crate) struct StudentServer {
    id: ServerId,
    core: SharedCore,
    network: Box<dyn Links>,
    recorder: Recorder,
    reporter: Reporter,
    /// The status that this actor shares with the sandbox, such as its role and whether it is
    /// paused.
    shared: SharedStatus,
    timing: Timing,
    /// The number of applied entries after which the server takes a snapshot.
    snapshot_interval: u64,
    rng: ChaCha8Rng,
    /// When the timer fires: a leader's next heartbeat, or any other server's election timeout.
    deadline: Time,
    timer: Option<JoinHandle<()>>,
    _panic_guard: PanicGuard,
}

/// A client's command. The sender does not wait for a response.
#[derive(actix::Message)]
#[rtype(result = "()")]
pub(crate) struct Request(pub(crate) String);

/// A client's call of the key-value service, preceded by the number that identifies the call.
#[derive(actix::Message)]
#[rtype(result = "()")]
pub(crate) struct CallService(pub(crate) u64, pub(crate) ServiceCall);

impl StudentServer {
    /// Starts a server. It is not attached to the network yet.
    pub(crate) fn launch(
        id: ServerId,
        core: SharedCore,
        storage: Box<dyn Storage>,
        (network, members): (Box<dyn Links>, Configuration),
        recorder: Recorder,
        (timing, snapshot_interval): (Timing, u64),
        rng: ChaCha8Rng,
    ) -> (Addr<Self>, SharedStatus) {
        let shared = SharedStatus::default();
        // One bug in the core often causes a chain of violations. Drop those that may be mere
        // consequences of an earlier one.
        recorder.ignore_consequences();
        let server = Self {
            id,
            core,
            network,
            reporter: Reporter::new(id, members, storage, recorder.clone()),
            _panic_guard: recorder.panic_guard(id),
            recorder,
            shared: shared.clone(),
            timing,
            snapshot_interval,
            rng,
            deadline: Time::default(),
            timer: None,
        };
        (server.start(), shared)
    }

    fn leads(&self) -> bool {
        matches!(self.shared.role(), Some((RoleKind::Leader, _)))
    }

    /// Passes one input to the core, reports the new state, and sends the core's messages.
    fn step(&mut self, input: StudentInput<'_>, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }

        let server = self.id;
        let was_leader = self.leads();
        let mut printed = String::new();
        let step = self.core.borrow_mut().step(self.recorder.clock().now(), input, &mut printed);
        self.recorder.record_output(server, &printed);
        let step = match step {
            Ok(step) => step,
            Err(why) => return self.fail(why, ctx),
        };

        // Report the new state before sending the messages that depend on it.
        self.shared.set_role(step.state.role, step.state.term);
        for violation in step.violations {
            self.recorder.record_violation(violation);
        }
        let applied_before = self.reporter.applied_since_snapshot();
        self.reporter.update(input, step.state, step.log, !step.sent.is_empty());
        for (to, message, encoded) in step.sent {
            if step.has_standard_messages {
                self.recorder.report(&Fact::Sent { server, to, message });
            }
            // The core's encoded message travels as snapshot data, which the network treats as
            // opaque bytes.
            self.network.send(server, to, message, Attachment::SnapshotData(encoded));
        }

        // Restart the timer if it is not running, or if the server has gained or lost leadership.
        // The core can also ask to reset the election timer. Ignore that request from a leader,
        // where it would postpone the next heartbeat.
        let is_timer_stopped =
            matches!(input, StudentInput::Start | StudentInput::Timeout | StudentInput::Heartbeat);
        let leadership_changed = was_leader != self.leads();
        let resets_election_timer = step.resets_timer && !was_leader;
        if is_timer_stopped || leadership_changed || resets_election_timer {
            self.restart_timer(ctx);
        }

        // Take a snapshot once enough entries have been applied since the last one. Only a step
        // that has applied entries triggers it, and never a snapshot step, which could otherwise
        // recurse forever.
        let applied = self.reporter.applied_since_snapshot();
        let is_snapshot_due = applied > applied_before && applied >= self.snapshot_interval;
        if is_snapshot_due
            && !matches!(input, StudentInput::Snapshot)
            && self.core.borrow().takes_snapshots()
        {
            self.step(StudentInput::Snapshot, ctx);
        }
    }

    /// Records the core's error as a violation, and stops the server.
    fn fail(&self, text: String, ctx: &mut Context<Self>) {
        self.recorder.record_violation(Violation { property: Property::Assertion, text });
        self.network.disconnect(self.id);
        self.recorder.report(&Fact::Ended { server: self.id });
        self.recorder.record(EventKind::Ended { server: self.id, orderly: false });
        ctx.terminate();
    }

    /// Starts a new heartbeat interval on a leader, and a new election timeout on any other server.
    fn restart_timer(&mut self, ctx: &mut Context<Self>) {
        let Timing { election_timeout_min, election_timeout_max, heartbeat } = self.timing;
        let delay = if self.leads() {
            heartbeat
        } else {
            self.rng.random_range(election_timeout_min..=election_timeout_max)
        };
        self.deadline = self.recorder.clock().now() + delay;
        self.set_timer(ctx);
    }

    /// Schedules a `Tick` for `self.deadline`, and cancels the previously scheduled one.
    fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let task = tick_at(self.recorder.clock(), self.deadline, ctx);
        if let Some(earlier) = self.timer.replace(task) {
            earlier.abort();
        }
    }
}

impl Handler<Tick> for StudentServer {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Context<Self>) {
        if self.shared.is_paused() || self.recorder.clock().now() < self.deadline {
            return;
        }
        if self.leads() {
            self.step(StudentInput::Heartbeat, ctx);
        } else if self.shared.is_timer_held() {
            // A console order has frozen the election timer, so no election may start.
            self.restart_timer(ctx);
        } else {
            self.step(StudentInput::Timeout, ctx);
        }
    }
}

impl Actor for StudentServer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.recorder.record(EventKind::Started(self.id));
        self.step(StudentInput::Start, ctx);
    }
}

impl Handler<Rpc<Message>> for StudentServer {
    type Result = ();

    fn handle(&mut self, rpc: Rpc<Message>, ctx: &mut Context<Self>) {
        if let Attachment::SnapshotData(encoded) = &rpc.attachment {
            self.step(StudentInput::Message(rpc.from, encoded), ctx);
        }
    }
}

impl Handler<Request> for StudentServer {
    type Result = ();

    fn handle(&mut self, Request(command): Request, ctx: &mut Context<Self>) {
        self.step(StudentInput::Command(&command), ctx);
    }
}

impl Handler<CallService> for StudentServer {
    type Result = ();

    fn handle(&mut self, CallService(number, call): CallService, ctx: &mut Context<Self>) {
        self.step(StudentInput::Call(number, &call), ctx);
    }
}

impl Handler<TakeSnapshot> for StudentServer {
    type Result = ();

    fn handle(&mut self, _: TakeSnapshot, ctx: &mut Context<Self>) {
        self.step(StudentInput::Snapshot, ctx);
    }
}

impl Handler<Campaign> for StudentServer {
    type Result = ();

    fn handle(&mut self, _: Campaign, ctx: &mut Context<Self>) {
        self.handle(ByHand::ExpireTimer, ctx);
    }
}

/// Handles a console order that restarts or expires the election timer. A leader has no such timer.
impl Handler<ByHand> for StudentServer {
    type Result = ();

    fn handle(&mut self, change: ByHand, ctx: &mut Context<Self>) {
        match change {
            ByHand::RestartTimer if !self.leads() => self.restart_timer(ctx),
            ByHand::ExpireTimer if !self.leads() => self.step(StudentInput::Timeout, ctx),
            _ => {}
        }
    }
}

/// Reports that no leader's lease relies on this server, because student servers have no leases.
impl Handler<BacksLease> for StudentServer {
    type Result = bool;

    fn handle(&mut self, _: BacksLease, _: &mut Context<Self>) -> bool {
        false
    }
}

impl Handler<SetTiming> for StudentServer {
    type Result = ();

    fn handle(&mut self, SetTiming(timing): SetTiming, ctx: &mut Context<Self>) {
        self.timing = timing;
        self.restart_timer(ctx);
    }
}

/// Sets the timer again, for example after a pause, during which the server ignored its `Tick`.
impl Handler<Wake> for StudentServer {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Context<Self>) {
        self.set_timer(ctx);
    }
}

impl Handler<Observe> for StudentServer {
    type Result = MessageResult<Observe>;

    fn handle(&mut self, _: Observe, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.reporter.observe(self.deadline))
    }
}

impl Handler<End> for StudentServer {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context<Self>) {
        ctx.terminate();
    }
}
