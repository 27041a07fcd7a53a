//! The [`Supervisor`] is the actor that manages a sandbox, a whole cluster inside one process. It
//! creates the servers and injects faults into them. It takes no part in Raft.
//!
//! An *order* is a command to the supervisor, such as `crash leader`. To follow one, start at the
//! handler of `ExecuteOrder`. `hosts.rs` starts and stops servers, `faults.rs` injects other
//! faults, and `leader.rs` forwards the orders that must go through Raft.

mod exercise;
mod faults;
mod hosts;
mod interventions;
mod leader;
mod reports;
mod selection;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use actix::prelude::fut::ready;
use actix::prelude::{
    Actor, ActorContext, ActorFutureExt, Context, Handler, Message as ActixMessage,
    ResponseActFuture, WrapFuture,
};
use jangada_raft::{Configuration, Options, PersistentState, ServerId, Timing};
use jangada_storage::{DiskKind, DiskSpeed};
use uuid::Uuid;

pub(crate) use exercise::Probe;
use hosts::Host;
pub(crate) use interventions::{Intervene, Staging};
pub(crate) use reports::{GetLog, GetStates, GetStatus};

use super::messages::{Campaign, End, SetTiming, TakeSnapshot};
use super::network::Network;
use super::server::SnapshotPolicy;
use crate::messages::order::{Meant, MeantExt, Order, OrderError, OrderExt, Servers};
use crate::observe::event::EventKind;
use crate::observe::record::{Recorder, RecorderExt};
use crate::observe::status::Condition;
use crate::runtime::clock::Clock;
use crate::seam::ChooseSeam;
use crate::seam::machine::{StateMachineFactory, restorable_snapshot};
use crate::server::student::check_kind_of_servers;

/// The actor that creates the [`Server`](crate::Server)s of a sandbox, and executes each [`Order`]:
/// it slows, pauses, isolates, crashes and restarts them.
///
/// [`Sandbox::start`](crate::Sandbox::start) starts the supervisor, and
/// [`Sandbox::order`](crate::Sandbox::order) sends it an order.
pub struct Supervisor {
    options: ServerOptions,
    /// The cluster that new servers belong to: the original one, or the one that was salvaged last.
    cluster: Uuid,
    clock: Clock,
    network: Network,
    recorder: Recorder,
    /// Every server, running or not.
    hosts: BTreeMap<ServerId, Host>,
    /// The changes made by *interventions*, the orders that manipulate timers, single messages or
    /// the servers' code. An example is the set of servers whose election timers are frozen.
    staging: Rc<RefCell<Staging>>,
}

/// The options for creating the servers of a sandbox.
pub(crate) struct ServerOptions {
    pub(crate) seed: u64,
    pub(crate) raft: Options,
    pub(crate) disks: DiskKind,
    pub(crate) snapshots: SnapshotPolicy,
    pub(crate) machine: StateMachineFactory,
    /// Builds a server's *seam*: the hooks that are specific to its kind of state machine.
    pub(crate) seam: ChooseSeam,
}

/// Asks the supervisor to execute an order. The supervisor always responds. On success, `Meant`
/// lists the servers that words such as `leader` resolved to.
#[derive(ActixMessage)]
#[rtype(result = "Result<Meant, OrderError>")]
pub(crate) struct ExecuteOrder(pub(crate) Order);

impl Handler<ExecuteOrder> for Supervisor {
    type Result = ResponseActFuture<Self, Result<Meant, OrderError>>;

    fn handle(
        &mut self,
        ExecuteOrder(mut order): ExecuteOrder,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.collect_failures();
        // Record the order first, so that it precedes the events that it causes.
        self.recorder.record(EventKind::OrderIssued(order.clone()));
        let meant = Meant::by(&order, |servers| self.network.resolve(servers));

        // `stop leader` first transfers leadership. Resolve `leader` now, because afterwards it
        // would refer to the successor.
        if let Order::Stop(servers) = &mut order
            && *servers == Servers::Leader
            && let Some(leader) = self.network.leader()
        {
            *servers = leader.into();
        }

        // Some orders go to the leader first, and are finished once it has responded.
        let forwarded = self.forward_to_leader(&order);
        match forwarded {
            Ok(Some(receiver)) => {
                Box::pin(receiver.into_actor(self).map(move |answer, this, _| {
                    // The leader stops even if the leadership transfer failed. If the leader has
                    // dropped the channel without responding, the outcome is unknown.
                    let stops = matches!(order, Order::Stop(_));
                    let answer = answer.unwrap_or(Err(OrderError::Unknown));
                    this.finish(&order, if stops { Ok(()) } else { answer }).map(|()| meant)
                }))
            }
            // The order does not involve the leader, or was refused already.
            checked => Box::pin(ready(self.finish(&order, checked.map(drop)).map(|()| meant))),
        }
    }
}

impl Handler<End> for Supervisor {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

impl Actor for Supervisor {
    type Context = Context<Self>;

    /// Stops the servers, whether the sandbox was ended or dropped.
    fn stopped(&mut self, _: &mut Context<Self>) {
        for id in self.network.servers() {
            self.end(id, Condition::Stopped);
        }
    }
}

impl Supervisor {
    /// Creates a supervisor, and starts the initial members of the cluster.
    pub(crate) fn new(
        options: ServerOptions,
        clock: Clock,
        network: Network,
        recorder: Recorder,
    ) -> Self {
        let servers = network.servers();
        let mut supervisor = Self {
            cluster: Uuid::from_u64_pair(0, options.seed),
            options,
            clock,
            network,
            recorder,
            hosts: BTreeMap::new(),
            staging: Rc::default(),
        };

        let initial_state = PersistentState::founding(Configuration::new(servers.iter().copied()));
        // Start the servers here instead of in `Actor::started`, so that clients can use them
        // immediately.
        for id in servers {
            supervisor.create(id, &initial_state);
        }
        supervisor
    }

    pub(crate) fn staging(&self) -> Rc<RefCell<Staging>> {
        self.staging.clone()
    }

    /// Checks that the servers support an order, and sends the leader any request that the order
    /// requires. Returns the channel for the leader's response, or `None` if nothing was sent.
    fn forward_to_leader(&self, order: &Order) -> Result<Option<leader::Answer>, OrderError> {
        check_kind_of_servers(order)?;
        match self.admin_request(order)? {
            Some(request) => self.ask(request).map(Some),
            None => Ok(self.step_down_before_stop(order)),
        }
    }

    /// Executes an order, unless `approval` is an error because the leader or an earlier check has
    /// refused the order. Records any refusal as an event.
    fn finish(
        &mut self,
        order: &Order,
        approval: Result<(), OrderError>,
    ) -> Result<(), OrderError> {
        let result = approval.and_then(|()| {
            self.create_missing(order);
            self.execute(order)
        });
        if let Err(error) = &result {
            self.recorder.record(EventKind::OrderRefused(error.clone()));
        }
        result
    }

    fn execute(&mut self, order: &Order) -> Result<(), OrderError> {
        match order {
            // The orders `speed` and `throttle` delay the messages that a server receives.
            Order::Speed { servers, latency } => {
                for id in self.network.resolve(servers)? {
                    self.network.set_latency(id, *latency);
                }
            }
            Order::Crash(servers) => self.end_running(servers, Condition::Crashed)?,
            Order::Stop(servers) => self.end_running(servers, Condition::Stopped)?,
            Order::Recover(servers) | Order::Start(servers) => self.start(servers)?,
            Order::Pause(servers) => self.pause(servers)?,
            Order::Resume(servers) => self.resume(servers)?,
            Order::Partition(_)
            | Order::Cut { .. }
            | Order::Delay { .. }
            | Order::Loss { .. }
            | Order::Duplicate { .. }
            | Order::Reorder { .. }
            | Order::Heal
            | Order::HealLinks { .. } => {
                let network = &self.network;
                let senders = self.network.servers();
                network.change_links(order, &senders, |servers| network.resolve(servers))?;
            }
            Order::Timeout(servers) => self.campaign(servers)?,
            Order::DiskLatency { servers, latency } => {
                let speed = DiskSpeed::Latency(*latency);
                self.change_hosts(servers, |host, _| host.disk.set_speed(speed))?;
            }
            Order::DiskStall(servers) => {
                self.change_hosts(servers, |host, _| host.disk.set_speed(DiskSpeed::Stalled))?;
            }
            Order::DiskFault { servers, fault } => self.inject_disk_fault(servers, *fault)?,
            Order::ApplyLatency { servers, latency } => {
                self.set_apply_delay(servers, Some(*latency))?;
            }
            Order::ApplyStall(servers) => self.set_apply_delay(servers, None)?,
            Order::ClockRate { servers, rate } => {
                self.set_clock_rate(servers, *rate)?;
            }
            Order::ClockJump { servers, by, back } => {
                self.jump_clocks(servers, *by, *back)?;
            }
            Order::ElectionTimeout { .. } | Order::Heartbeat(_) => {
                self.set_timing(order.change_timing(self.options.raft.timing)?);
            }
            Order::Snapshot(servers) => self.take_snapshots(servers)?,
            Order::Rejoin(servers) => self.rejoin(servers)?,
            Order::Salvage(id) => self.salvage(*id)?,
            // The leader carries these out; see `admin_request`.
            Order::Add { .. }
            | Order::Remove(_)
            | Order::Members(_)
            | Order::Priority { .. }
            | Order::Transfer(_) => {}
        }
        Ok(())
    }

    /// Makes these servers start an election now.
    fn campaign(&self, servers: &Servers) -> Result<(), OrderError> {
        let awake = self.resolve_awake(servers)?;
        // At least one of the servers must be allowed to lead, which a learner is not.
        self.network.check_eligible(&self.network.resolve(servers)?)?;
        for server in awake {
            server.tell(Campaign);
        }
        Ok(())
    }

    fn take_snapshots(&self, servers: &Servers) -> Result<(), OrderError> {
        for server in self.resolve_awake(servers)? {
            // Create a throwaway state machine to find out whether it supports snapshots. An
            // on-disk state machine, which has an `opener`, always does.
            let machine = (self.options.machine)();
            if machine.opener().is_none() && restorable_snapshot(&*machine, None).is_none() {
                return Err(OrderError::NoSnapshots);
            }
            server.tell(TakeSnapshot);
        }
        Ok(())
    }

    fn set_timing(&mut self, timing: Timing) {
        self.options.raft.timing = timing;
        for id in self.network.servers() {
            if let Some(server) = self.network.running(id) {
                server.tell(SetTiming(timing));
            }
        }
    }
}
