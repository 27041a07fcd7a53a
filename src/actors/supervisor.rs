//! The supervisor of a sandbox: creates the servers, and slows, pauses, isolates, crashes and
//! restarts them as ordered.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::{
    Actor, ActorContext, ActorFutureExt, Context, Handler, Message as ActixMessage, MessageResult,
    ResponseActFuture, ResponseFuture, WrapFuture, fut::ready,
};
use jangada_invariants::Fact;
use jangada_raft::{
    Change, ChangeRefusal, ChangeRequest, Configuration, Entry, HandoverRefusal, Index, Payload,
    PersistentState, ServerId, Time, Timing, TimingError,
};
use jangada_storage::{
    DiskFault, DiskSpeed, Identity, SalvageError, ServerDisk, ServerDiskError, StorageError,
};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::clock::{Clock, LocalClock};
use super::messages::{
    AdminCall, AdminRequest, Campaign, End, Inspect, Observe, SetApplyDelay, SetTiming,
    TakeSnapshot, Wake,
};
use super::network::{Network, RunningServer};
use super::random::{RngStream, seeded_rng};
use super::record::{EventKind, Recorder};
use super::server::{Launch, launch};
use super::state_machine::{StateMachine, restorable_snapshot};
use super::status::{ClusterStatus, Condition, LogLine, ServerStatus};
use super::text::format_ranges;
use super::{Meant, Order, SandboxOptions, Servers};

/// Builds an empty state machine for a server that is starting.
pub type StateMachineFactory = Rc<dyn Fn() -> Box<dyn StateMachine>>;

/// The actor that carries out the orders given to a sandbox.
pub(crate) struct Supervisor {
    options: SandboxOptions,
    /// The cluster that new servers belong to: the original one, or the one that was salvaged last.
    cluster: Uuid,
    clock: Clock,
    network: Network,
    recorder: Recorder,
    /// Every server, running or not.
    hosts: BTreeMap<ServerId, Host>,
}

/// What outlives a server when it ends.
struct Host {
    disk: ServerDisk,
    /// The server's clock, which may be wrong.
    clock: LocalClock,
    /// How long the state machine takes to apply a batch; `None` while it is stalled.
    apply_delay: Option<Duration>,
    /// How the server has ended, if it is down.
    ended: Condition,
    /// Why it has failed, if it has.
    failure: Option<StorageError>,
}

/// Why an order was refused. Nothing was changed, except perhaps after [`Unknown`](Self::Unknown).
/// The text names orders as the prompt does: `recover 1` is [`Order::Recover`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// No server has this number.
    #[error("there is no {server}: the servers are {}", format_ranges(servers))]
    NoSuchServer {
        /// The number that was asked for.
        server: ServerId,
        /// All servers, in order.
        servers: Vec<ServerId>,
    },
    /// No server leads at the moment.
    #[error("no server leads at the moment; `wait leader` waits for one")]
    NoLeader,
    /// The order needs a running server, and this one is down.
    #[error("{0} is down; `recover {n}` starts it again", n = .0.0)]
    Down(ServerId),
    /// The server cannot start from its disk.
    #[error(
        "{0} cannot start: {1}{next}",
        next = match .1.must_join_again() {
            true => format!("; use `rejoin {}`", .0.0),
            false => String::new(),
        }
    )]
    Failed(ServerId, StorageError),
    /// The server's disk is plain memory, which cannot simulate this fault.
    #[error(
        "the disk of {0} is plain memory, which cannot have this fault; use `disks simulated` at \
         the top of a scenario, or `jangada --disks simulated`"
    )]
    MemoryDisk(ServerId),
    /// The disk holds nothing yet whose damage could be told apart from a torn write.
    #[error(
        "the disk of {0} has no data yet whose loss could be detected; try again after a write"
    )]
    NothingToHarm(ServerId),
    /// The order needs a server that is down, and this one runs.
    #[error("{0} is running; use `crash {n}` or `stop {n}` first", n = .0.0)]
    MustBeDown(ServerId),
    /// The server is already running.
    #[error("{0} is already running")]
    Running(ServerId),
    /// The server is paused, and does not react to orders.
    #[error("{0} is paused; use `resume {n}` first", n = .0.0)]
    Paused(ServerId),
    /// The order is about the link between a server and itself.
    #[error("{0} has no link to itself")]
    OwnLink(ServerId),
    /// The probability is not from 0 to 1.
    #[error("a probability must be from 0 to 1")]
    Probability,
    /// The clock rate is out of range.
    #[error("the rate of a clock must be from {} to {}", LocalClock::RATES.0, LocalClock::RATES.1)]
    ClockRate,
    /// A partition names this server twice.
    #[error("{0} is named twice; a server can be on only one side of a partition")]
    NamedTwice(ServerId),
    /// The timings are inconsistent.
    #[error(transparent)]
    Timing(#[from] TimingError),
    /// The leader refused the membership change.
    #[error("the members were not changed: {0}")]
    Change(ChangeRefusal),
    /// The leader refused to hand over.
    #[error("the leadership was not transferred: {0}")]
    Handover(HandoverRefusal),
    /// None of the servers that are to start an election may lead.
    #[error("no election: {0}")]
    Election(HandoverRefusal),
    /// The leader was lost before it answered: the order may have been carried out.
    #[error("the leader was lost before it answered: check whether the command took effect")]
    Unknown,
    /// The state machine does not support snapshots.
    #[error("the state machine of this sandbox does not support snapshots")]
    NoSnapshots,
    /// The order takes one server at a time.
    #[error("only one server at a time: repeat the command for each of them")]
    OneAtATime,
    /// No cluster can be salvaged from the server's disk.
    #[error("cannot make a new cluster from {0}: {1}")]
    Unsalvaged(ServerId, String),
    /// No server can have this number.
    #[error("the number of a server must be from 1 to {}", ServerId::MAX_NUMBER)]
    Number,
    /// The server can start from its disk, so it need not rejoin.
    #[error("the disk of {0} is not lost; `recover {n}` starts it", n = .0.0)]
    NotLost(ServerId),
    /// A process refused the order, or the order cannot be given to a process. The text says why.
    #[error("{0}")]
    Process(String),
    /// The sandbox has ended.
    #[error("the sandbox has ended")]
    Ended,
}

/// Asks the supervisor to carry out an order. Always answered.
#[derive(ActixMessage)]
#[rtype(result = "Result<Meant, OrderError>")]
pub(crate) struct ExecuteOrder(pub(crate) Order);

/// Receives the leader's answer to an [`AdminRequest`].
type Answer = oneshot::Receiver<Result<(), OrderError>>;

/// Asks for the status of every server.
#[derive(ActixMessage)]
#[rtype(result = "ClusterStatus")]
pub(crate) struct GetStatus;

/// Asks for the entries of a server's log after `after`, up to and including `last`.
#[derive(ActixMessage)]
#[rtype(result = "Result<Vec<LogLine>, OrderError>")]
pub(crate) struct GetLog {
    pub(crate) server: ServerId,
    pub(crate) after: Index,
    pub(crate) last: Index,
}

/// Asks for the last applied index and the state digest of every running server.
#[derive(ActixMessage)]
#[rtype(result = "Vec<(ServerId, Index, [u8; 32])>")]
pub(crate) struct GetStates;

impl Host {
    fn fail(&mut self, error: StorageError) {
        (self.ended, self.failure) = (Condition::Failed, Some(error));
    }
}

impl Supervisor {
    /// Creates a supervisor, and starts the initial members of the cluster.
    pub(crate) fn new(
        options: SandboxOptions,
        clock: Clock,
        network: Network,
        recorder: Recorder,
    ) -> Self {
        let (servers, cluster) = (network.servers(), Uuid::from_u64_pair(0, options.seed));
        let hosts = BTreeMap::new();
        let mut supervisor = Self { options, cluster, clock, network, recorder, hosts };
        let founding = PersistentState::founding(Configuration::new(servers.iter().copied()));
        // Servers start here, not when the actor does, so that a client that calls at once finds
        // them up.
        for id in servers {
            supervisor.create(id, &founding);
        }
        supervisor
    }

    /// Creates a server whose disk holds `kept`, and starts it.
    fn create(&mut self, id: ServerId, kept: &PersistentState) {
        let identity = Identity { cluster: self.cluster, server: id };
        let rng = seeded_rng(self.options.seed, &RngStream::Disk(id));
        let host = Host {
            disk: ServerDisk::new(self.options.disks, identity, kept.clone(), rng),
            clock: LocalClock::new(),
            apply_delay: Some(Duration::ZERO),
            ended: Condition::Stopped,
            failure: None,
        };
        self.hosts.insert(id, host);
        self.network.set_cluster(id, self.cluster);
        self.start_or_fail(id);
    }

    /// Creates a server that is going to join the cluster, unless it exists.
    fn create_joining(&mut self, id: ServerId) {
        if !self.hosts.contains_key(&id) {
            self.network.add(id);
            self.create(id, &PersistentState::joining());
        }
    }

    /// Starts a server from what its disk holds, and from nothing else; or records why it cannot
    /// start.
    fn start_or_fail(&mut self, id: ServerId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let storage = match host.disk.storage() {
            Ok(storage) => storage,
            Err(error) => {
                self.recorder.record(EventKind::Failed { server: id, error: error.clone() });
                return host.fail(error);
            }
        };
        let incarnation = self.network.incarnation(id);
        let running = launch(Launch {
            id,
            options: self.options.raft.clone(),
            policy: self.options.snapshots,
            scrub_period: None,
            storage,
            network: self.network.clone(),
            recorder: self.recorder.clone(),
            clock: self.clock,
            local: host.clock.clone(),
            rng: seeded_rng(self.options.seed, &RngStream::Server { id, incarnation }),
            machine: (self.options.machine)(),
            apply_delay: host.apply_delay,
            black_box: None,
        });
        host.failure = None;
        self.network.attach(id, running);
    }

    /// Records the servers that have failed by themselves.
    fn collect_failures(&mut self) {
        for (id, error) in self.network.take_failed() {
            if let Some(host) = self.hosts.get_mut(&id) {
                host.disk.server_stopped(false, self.clock.now());
                host.fail(error);
            }
        }
    }

    /// Ends a server. Messages in flight to it are lost. Unless it is stopped gracefully, so is
    /// everything that its disk has not synced.
    fn end(&mut self, id: ServerId, condition: Condition) {
        let Some(running) = self.network.detach(id) else { return };
        running.address.do_send(End);
        let orderly = condition == Condition::Stopped;
        if let Some(host) = self.hosts.get_mut(&id) {
            host.disk.server_stopped(orderly, self.clock.now());
            host.ended = condition;
        }
        self.recorder.report(&Fact::Ended { server: id });
        self.recorder.record(EventKind::Ended { server: id, orderly });
    }

    /// Resolves `servers` to running ones. A named server that is down is an error; `all` skips it.
    fn resolve_running(
        &self,
        servers: &Servers,
    ) -> Result<Vec<(ServerId, RunningServer)>, OrderError> {
        let running = |id| Some((id, self.network.running(id)?));
        servers.select(self.network.resolve(servers)?, running, OrderError::Down)
    }

    /// Resolves `servers` to running ones that are not paused. A named server that is paused is an
    /// error; `all` and `followers` skip it.
    fn resolve_awake(&self, servers: &Servers) -> Result<Vec<RunningServer>, OrderError> {
        let named = matches!(servers, Servers::Leader | Servers::Only(_));
        let mut awake = Vec::new();
        for (id, server) in self.resolve_running(servers)? {
            match server.shared.is_paused() {
                false => awake.push(server),
                true if named => return Err(OrderError::Paused(id)),
                true => {}
            }
        }
        Ok(awake)
    }

    fn resolve_down(&self, servers: &Servers) -> Result<Vec<ServerId>, OrderError> {
        let down = |id| self.network.running(id).is_none().then_some(id);
        servers.select(self.network.resolve(servers)?, down, OrderError::Running)
    }

    fn execute(&mut self, order: &Order) -> Result<(), OrderError> {
        match order {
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
                let (network, senders) = (&self.network, self.network.servers());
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
                let (slowest, fastest) = LocalClock::RATES;
                if !(slowest..=fastest).contains(rate) {
                    return Err(OrderError::ClockRate);
                }
                self.change_hosts(servers, |host, now| host.clock.set_rate(now, *rate))?;
            }
            Order::ClockJump { servers, by, back } => {
                self.change_hosts(servers, |host, now| host.clock.jump(now, *by, *back))?;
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

    /// Returns the request to the leader that an order requires, if any.
    fn admin_request(&self, order: &Order) -> Result<Option<AdminRequest>, OrderError> {
        let change = |change| Some(AdminRequest::Change(ChangeRequest { change, expected: None }));
        let number = |id: ServerId| ServerId::from_number(id.0).ok_or(OrderError::Number);
        Ok(match order {
            Order::Add { server, learner: false } => change(Change::Add(number(*server)?)),
            Order::Add { server, learner: true } => change(Change::AddLearner(number(*server)?)),
            Order::Remove(servers) => change(Change::Remove(self.single_server(servers)?)),
            Order::Members(voters) => {
                voters.iter().try_for_each(|id| number(*id).map(drop))?;
                change(Change::Voters(voters.clone()))
            }
            Order::Priority { servers, priority } => {
                change(Change::Priority(self.single_server(servers)?, *priority))
            }
            Order::Transfer(to) => {
                to.map_or(Ok(()), |to| self.network.check_exists(to).map(drop))?;
                Some(AdminRequest::HandOver(*to))
            }
            _ => None,
        })
    }

    fn single_server(&self, servers: &Servers) -> Result<ServerId, OrderError> {
        match self.network.resolve(servers)?[..] {
            [one] => Ok(one),
            _ => Err(OrderError::OneAtATime),
        }
    }

    /// Sends a request to the leader.
    fn ask(&self, request: AdminRequest) -> Result<Answer, OrderError> {
        let leader = self.network.leader().ok_or(OrderError::NoLeader)?;
        let running = self.network.running(leader).ok_or(OrderError::NoLeader)?;
        if running.shared.is_paused() {
            return Err(OrderError::Paused(leader));
        }
        let (reply, answer) = oneshot::channel();
        running.address.do_send(AdminCall { request, reply });
        Ok(answer)
    }

    /// Asks a leader that is about to stop to hand over first, if another server keeps running.
    fn step_down_before_stop(&self, order: &Order) -> Option<Answer> {
        let Order::Stop(servers) = order else { return None };
        let stopping = self.network.resolve(servers).ok()?;
        let leader = self.network.leader().filter(|leader| stopping.contains(leader))?;
        let stays = |id: &ServerId| !stopping.contains(id) && self.network.running(*id).is_some();
        let paused = self.network.running(leader)?.shared.is_paused();
        let others = self.network.servers().iter().any(stays);
        if paused || !others { None } else { self.ask(AdminRequest::StepDown).ok() }
    }

    /// Creates the servers that an order names as members, unless they exist.
    fn create_missing(&mut self, order: &Order) {
        match order {
            Order::Add { server, .. } => self.create_joining(*server),
            Order::Members(voters) => voters.iter().for_each(|id| self.create_joining(*id)),
            _ => {}
        }
    }

    fn end_running(&mut self, servers: &Servers, condition: Condition) -> Result<(), OrderError> {
        for (id, _) in self.resolve_running(servers)? {
            self.end(id, condition);
        }
        Ok(())
    }

    fn pause(&self, servers: &Servers) -> Result<(), OrderError> {
        for (id, _) in self.resolve_running(servers)? {
            self.recorder.trace(format_args!("{id} paused"));
            self.network.set_paused(id, true);
        }
        Ok(())
    }

    fn resume(&self, servers: &Servers) -> Result<(), OrderError> {
        for (id, server) in self.resolve_running(servers)? {
            if server.shared.is_paused() {
                self.recorder.trace(format_args!("{id} resumed"));
            }
            self.network.set_paused(id, false);
            server.address.do_send(Wake);
        }
        Ok(())
    }

    fn campaign(&self, servers: &Servers) -> Result<(), OrderError> {
        let awake = self.resolve_awake(servers)?;
        self.network.check_eligible(&self.network.resolve(servers)?)?;
        for server in awake {
            server.address.do_send(Campaign);
        }
        Ok(())
    }

    fn take_snapshots(&self, servers: &Servers) -> Result<(), OrderError> {
        for server in self.resolve_awake(servers)? {
            if restorable_snapshot(&*(self.options.machine)()).is_none() {
                return Err(OrderError::NoSnapshots);
            }
            server.address.do_send(TakeSnapshot);
        }
        Ok(())
    }

    /// Formats the disks of servers that cannot start from them, or belong to another cluster, and
    /// starts the servers. Fails if a named server need not rejoin, or if none need.
    fn rejoin(&mut self, servers: &Servers) -> Result<(), OrderError> {
        let is_usable = |id: &ServerId| {
            self.hosts.get(id).is_some_and(|host| host.disk.is_usable_in(self.cluster))
        };
        let (usable, lost): (Vec<_>, Vec<_>) =
            self.resolve_down(servers)?.into_iter().partition(is_usable);
        if let Some(id) = usable.first()
            && (*servers != Servers::All || lost.is_empty())
        {
            return Err(OrderError::NotLost(*id));
        }
        for id in lost {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            let formatted = host.disk.reformat(self.cluster, false);
            formatted.map_err(|_| OrderError::NotLost(id))?;
            self.network.set_cluster(id, self.cluster);
            self.start_or_fail(id);
        }
        Ok(())
    }

    fn salvage(&mut self, id: ServerId) -> Result<(), OrderError> {
        let running = self.network.running(self.network.check_exists(id)?).is_some();
        let cluster = Uuid::from_u64_pair(1 + self.network.incarnation(id), self.options.seed);
        let Some(host) = self.hosts.get_mut(&id) else { return Err(OrderError::Down(id)) };
        let salvage = host.disk.salvage(cluster, running).map_err(|why| match why {
            SalvageError::Running => OrderError::MustBeDown(id),
            why => OrderError::Unsalvaged(id, why.to_string()),
        })?;
        self.cluster = cluster;
        self.network.found_cluster(id, cluster);
        self.recorder.report(&Fact::Salvaged { server: id });
        self.recorder.record(EventKind::Salvaged { server: id, salvage });
        self.start_or_fail(id);
        Ok(())
    }

    /// Changes the disks or clocks of servers, and wakes the servers to rearm their timers.
    fn change_hosts(
        &self,
        servers: &Servers,
        change: impl Fn(&Host, Time),
    ) -> Result<(), OrderError> {
        for id in self.network.resolve(servers)? {
            if let Some(host) = self.hosts.get(&id) {
                change(host, self.clock.now());
            }
            if let Some(server) = self.network.running(id) {
                server.address.do_send(Wake);
            }
        }
        Ok(())
    }

    /// Starts servers that are down. `all` starts those that can; otherwise, every server must be
    /// able to.
    fn start(&mut self, servers: &Servers) -> Result<(), OrderError> {
        let down = self.resolve_down(servers)?;
        if *servers != Servers::All {
            for id in &down {
                let Some(host) = self.hosts.get(id) else { continue };
                host.disk.storage().map_err(|error| OrderError::Failed(*id, error))?;
            }
        }
        for id in down {
            self.start_or_fail(id);
        }
        Ok(())
    }

    /// Injects a fault into disks. Fails if a named server cannot have it, or if no server can.
    fn inject_disk_fault(&mut self, servers: &Servers, fault: DiskFault) -> Result<(), OrderError> {
        let named = matches!(servers, Servers::Only(_));
        let error = |id, why| match why {
            ServerDiskError::Memory => OrderError::MemoryDisk(id),
            ServerDiskError::NothingToCorrupt => OrderError::NothingToHarm(id),
            ServerDiskError::Running => OrderError::MustBeDown(id),
            ServerDiskError::Sound => OrderError::NotLost(id),
        };
        let (mut meant, mut refused) = (Vec::new(), None);
        for id in self.network.resolve(servers)? {
            let running = self.network.running(id);
            let Some(host) = self.hosts.get(&id) else { continue };
            match host.disk.can_inject_fault(fault, running.is_some()) {
                Ok(()) => meant.push((id, running)),
                Err(why) => refused = refused.or(Some(error(id, why))),
            }
        }
        if let Some(error) = refused.filter(|_| named || meant.is_empty()) {
            return Err(error);
        }
        for (id, running) in meant {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            if fault.harms() {
                self.recorder.report(&Fact::DiskHarmed { server: id });
            }
            host.disk.inject_fault(fault, running.is_some()).map_err(|why| error(id, why))?;
            if let Some(server) = running {
                server.address.do_send(Wake);
            }
        }
        Ok(())
    }

    fn set_apply_delay(
        &mut self,
        servers: &Servers,
        apply_delay: Option<Duration>,
    ) -> Result<(), OrderError> {
        for id in self.network.resolve(servers)? {
            if let Some(host) = self.hosts.get_mut(&id) {
                host.apply_delay = apply_delay;
            }
            if let Some(server) = self.network.running(id) {
                server.machine.do_send(SetApplyDelay(apply_delay));
            }
        }
        Ok(())
    }

    fn set_timing(&mut self, timing: Timing) {
        self.options.raft.timing = timing;
        for id in self.network.servers() {
            if let Some(server) = self.network.running(id) {
                server.address.do_send(SetTiming(timing));
            }
        }
    }

    /// Returns the part of a server's status that is known without asking it.
    fn external_status(&self, id: ServerId, host: &Host) -> ServerStatus {
        let (term, voted_for, last_log) = host.disk.summary();
        let condition = match self.network.running(id) {
            Some(server) if server.shared.is_paused() => Condition::Paused,
            Some(_) => Condition::Running,
            None => host.ended,
        };
        let links = self.network.servers().into_iter().filter(|to| *to != id);
        let links = links.map(|to| (to, self.network.rule(id, to)));
        ServerStatus {
            term,
            voted_for,
            last_log,
            latency: self.network.latency(id),
            failure: host.disk.storage().err().or_else(|| host.failure.clone()),
            disk: host.disk.speed(),
            sizes: host.disk.sizes(),
            disk_full: host.disk.is_full(),
            apply: host.apply_delay,
            clock: host.clock.skew(self.clock.now()),
            links: links.filter(|(_, rule)| !rule.is_clear()).collect(),
            ..ServerStatus::new(id, condition)
        }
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

impl Handler<ExecuteOrder> for Supervisor {
    type Result = ResponseActFuture<Self, Result<Meant, OrderError>>;

    fn handle(
        &mut self,
        ExecuteOrder(mut order): ExecuteOrder,
        _: &mut Context<Self>,
    ) -> Self::Result {
        self.collect_failures();
        // Recorded first, so that the events it causes come after it.
        self.recorder.record(EventKind::OrderIssued(order.clone()));
        let meant = Meant::by(&order, |servers| self.network.resolve(servers));
        // Once it has handed over, `leader` would mean its successor.
        if let Order::Stop(servers) = &mut order
            && *servers == Servers::Leader
            && let Some(leader) = self.network.leader()
        {
            *servers = leader.into();
        }
        let request = self
            .admin_request(&order)
            .and_then(|request| request.map(|it| self.ask(it)).transpose());
        match request.map(|request| request.or_else(|| self.step_down_before_stop(&order))) {
            Ok(Some(answer)) => Box::pin(answer.into_actor(self).map(move |answer, this, _| {
                // A leader that is told to stop does so even if it could not hand over.
                let stops = matches!(order, Order::Stop(_));
                let answer = answer.unwrap_or(Err(OrderError::Unknown));
                this.finish(&order, if stops { Ok(()) } else { answer }).map(|()| meant)
            })),
            request => Box::pin(ready(self.finish(&order, request.map(drop)).map(|()| meant))),
        }
    }
}

impl Supervisor {
    /// Carries out an order, unless the leader had to be asked and refused.
    fn finish(&mut self, order: &Order, agreed: Result<(), OrderError>) -> Result<(), OrderError> {
        let result = agreed.and_then(|()| {
            self.create_missing(order);
            self.execute(order)
        });
        if let Err(error) = &result {
            self.recorder.record(EventKind::OrderRefused(error.clone()));
        }
        result
    }
}

impl Handler<GetStatus> for Supervisor {
    type Result = ResponseFuture<ClusterStatus>;

    fn handle(&mut self, _: GetStatus, _: &mut Context<Self>) -> Self::Result {
        self.collect_failures();
        let clock = self.clock;
        let timing = self.options.raft.timing;
        let server = |(id, host): (&ServerId, &Host)| {
            (self.external_status(*id, host), self.network.running(*id), host.clock.clone())
        };
        let servers: Vec<_> = self.hosts.iter().map(server).collect();
        Box::pin(async move {
            let mut statuses = Vec::with_capacity(servers.len());
            for (mut status, running, local) in servers {
                if let Some(running) = running
                    && let Ok(seen) = running.address.send(Observe).await
                {
                    let deadline = local.when(seen.raft.deadline);
                    let timer = deadline.since(clock.now());
                    status.update(seen.raft, seen.applied, Some(timer));
                }
                statuses.push(status);
            }
            ClusterStatus::new(clock.now(), Some(timing), statuses)
        })
    }
}

impl Handler<GetLog> for Supervisor {
    type Result = MessageResult<GetLog>;

    fn handle(&mut self, message: GetLog, _: &mut Context<Self>) -> Self::Result {
        self.collect_failures();
        let GetLog { server, after, last } = message;
        MessageResult(self.network.check_exists(server).map(|id| {
            /// Most bytes of entries that one request reads.
            const MAX_BYTES: u64 = 16 << 20;
            let Some(Host { disk, .. }) = self.hosts.get(&id) else { return Vec::new() };
            let after = after.max(disk.log_base());
            let machine = (self.options.machine)();
            let indexes = (after.0..).skip(1).map(Index);
            let entries = disk.read(after, last, MAX_BYTES);
            let line = |(entry, index): (&Entry, Index)| LogLine {
                index,
                term: entry.term,
                command: match &entry.payload {
                    Payload::NoOp => "no-op".to_owned(),
                    Payload::Configuration(configuration) => configuration.to_string(),
                    Payload::Command(command) => machine.describe(command),
                },
            };
            entries.iter().zip(indexes).map(line).collect()
        }))
    }
}

impl Handler<GetStates> for Supervisor {
    type Result = ResponseFuture<Vec<(ServerId, Index, [u8; 32])>>;

    fn handle(&mut self, _: GetStates, _: &mut Context<Self>) -> Self::Result {
        let running = self.network.servers().into_iter();
        let running: Vec<_> =
            running.filter_map(|id| Some((id, self.network.running(id)?))).collect();
        Box::pin(async move {
            let mut states = Vec::with_capacity(running.len());
            for (id, server) in running {
                if let Ok(seen) = server.machine.send(Inspect).await {
                    states.push((id, seen.applied, seen.digest));
                }
            }
            states
        })
    }
}

impl Handler<End> for Supervisor {
    type Result = ();

    fn handle(&mut self, _: End, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
