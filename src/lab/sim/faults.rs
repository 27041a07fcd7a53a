//! The [`FaultInjector`] turns each kind of fault into the timed orders that begin and end it. The
//! [`ScenarioBuilder`] collects these orders, and sorts them into a scenario.
//!
//! Nothing runs here: `world.rs` uses both types to generate a *world*, the scenario of one seed.
//! Throughout, `at` is when a fault begins, and `until` is when it is repaired.
//! `deposed.rs` and `operator.rs` add further faults to the injector.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_engine::internal::{
    Intervention, LinkSet, MESSAGE_KINDS, MessageAction, MessageChoice, MessageFilter, Rate,
};
use jangada_engine::{Order, Servers};
use jangada_files::FeatureLevel;
use jangada_raft::ServerId;
use jangada_script::internal::{Clients, Statement, Wait};
use jangada_storage::DiskFault;

use super::Fault;
use super::random::SimRng;

/// Builds a scenario from statements and their times.
#[derive(Default)]
pub(super) struct ScenarioBuilder {
    /// The statements, each with the fault that it begins, if any. The key is the statement's time
    /// and a sequence number, so statements with the same time keep the order in which they came.
    timed: BTreeMap<(Duration, usize), (Statement, Option<Fault>)>,
    /// How many statements have been added, which is the next sequence number.
    added: usize,
}

/// Adds faults to a scenario.
pub(super) struct FaultInjector<'a> {
    /// How many servers the cluster starts with.
    pub(super) founders: u64,
    /// How many servers may exist, including those that the orders so far try to add.
    pub(super) servers: u64,
    /// Whether some servers may lose durable data.
    pub(super) losses: bool,
    /// Whether the members may change.
    pub(super) changes: bool,
    /// Whether clients may use lease reads, because none of the world's faults makes them unsafe.
    pub(super) leases: bool,
    /// The start time, the end time and the number of clients of each short burst of extra clients.
    pub(super) bursts: Vec<(Duration, Duration, u64)>,
    pub(super) rng: &'a mut SimRng,
    /// The scenario so far.
    pub(super) script: ScenarioBuilder,
}

impl ScenarioBuilder {
    /// Adds a statement that is executed at the time `at`.
    pub(super) fn add(&mut self, at: Duration, statement: Statement) {
        self.insert(at, statement, None);
    }

    /// Adds the order that begins a fault, so that the fault is counted in the statistics.
    pub(super) fn add_fault(&mut self, at: Duration, fault: Fault, order: Order) {
        self.insert(at, Statement::Try(order), Some(fault));
    }

    /// Like `add_fault`, for a fault that begins with an `Intervention`: an order that only a
    /// sandbox can carry out, because it needs direct access to the simulated network.
    fn add_intervention(&mut self, at: Duration, fault: Fault, order: Intervention) {
        self.insert(at, Statement::TryIntervene(order), Some(fault));
    }

    fn insert(&mut self, at: Duration, statement: Statement, fault: Option<Fault>) {
        self.timed.insert((at, self.added), (statement, fault));
        self.added += 1;
    }

    /// Adds an order that may be refused, and is not counted as a fault.
    pub(super) fn order(&mut self, at: Duration, order: Order) {
        self.add(at, Statement::Try(order));
    }

    /// Starts the cluster at the feature level `from`, and adds attempts to raise it to `to` within
    /// `time`. The script must still be empty, because only a scenario's first step sets the
    /// initial level.
    pub(super) fn raise_level(
        &mut self,
        from: FeatureLevel,
        to: FeatureLevel,
        time: Duration,
        rng: &mut SimRng,
    ) {
        self.add(Duration::ZERO, Statement::Level(from));
        // Try three times, because an attempt may fail, or take effect much later.
        for _ in 0..3 {
            let at = rng.duration_around(time / 3);
            let line = Box::new(Statement::Level(to));
            self.add(at, Statement::TryFor { time: rng.millis(1, 50), line });
        }
    }

    /// Removes the lines that start clients, and returns them with their times.
    pub(super) fn take_clients(&mut self) -> Vec<(Duration, Clients)> {
        let mut taken = Vec::new();
        self.timed.retain(|(at, _), (statement, _)| {
            let Statement::Clients(clients) = statement else { return true };
            taken.push((*at, *clients));
            false
        });
        taken
    }

    /// Returns the time of the last statement so far.
    pub(super) fn latest(&self) -> Duration {
        self.timed.last_key_value().map_or(Duration::ZERO, |((at, _), _)| *at)
    }

    /// Returns the statements before the time `end`, in order and with waits between them. Also
    /// returns each fault, with the position in that list of the statement that begins it.
    pub(super) fn finish(self, end: Duration) -> (Vec<Statement>, Vec<(usize, Fault)>) {
        let mut statements = Vec::new();
        let mut faults_by_step = Vec::new();
        let mut now = Duration::ZERO;
        let wait = |statements: &mut Vec<_>, now: &mut Duration, until: Duration| {
            if until > *now {
                statements.push(Statement::Wait(Wait::Time(until - *now)));
                *now = until;
            }
        };
        let timed = self.timed.into_iter().take_while(|((at, _), _)| *at < end);
        for ((at, _), (statement, fault)) in timed {
            wait(&mut statements, &mut now, at);
            if let Some(fault) = fault {
                faults_by_step.push((statements.len(), fault));
            }
            statements.push(statement);
        }
        wait(&mut statements, &mut now, end);
        (statements, faults_by_step)
    }
}

/// Returns whether lease reads are safe under these faults. They are safe only while clocks run at
/// the same rate and all servers have the same timeouts.
pub(super) fn leases_hold(kinds: &[Fault]) -> bool {
    let lease_breakers = [Fault::ClockRate, Fault::ClockJump, Fault::Retime];
    !kinds.iter().any(|fault| lease_breakers.contains(fault))
}

/// Returns the order that injects `fault` into the disks of these servers.
pub(super) fn on_disk(servers: Servers, fault: DiskFault) -> Order {
    Order::DiskFault { servers, fault }
}

impl<'a> FaultInjector<'a> {
    /// Creates an injector for a world with `founders` initial members and these kinds of faults.
    pub(super) fn new(
        founders: u64,
        kinds: &[Fault],
        rng: &'a mut SimRng,
        script: ScenarioBuilder,
    ) -> Self {
        Self {
            founders,
            servers: founders,
            // A cluster of one or two servers has no minority whose data it can do without.
            losses: founders > 2 && kinds.iter().any(|fault| fault.loses_data()),
            changes: kinds.iter().any(|fault| fault.changes_members()),
            leases: leases_hold(kinds),
            bursts: Vec::new(),
            rng,
            script,
        }
    }

    /// Adds the orders that begin a fault at `at`, and usually those that end it a random time
    /// later.
    pub(super) fn inject(&mut self, fault: Fault, at: Duration) {
        let until = at + self.rng.duration_around(Duration::from_millis(1500));
        match fault {
            Fault::Delay | Fault::Jitter | Fault::SlowLink => self.delay(fault, at, until),
            Fault::Loss | Fault::Duplicate | Fault::Reorder => {
                self.disturb_link(fault, at, until);
            }
            Fault::OneWayCut | Fault::PartialCut | Fault::Partition => {
                self.cut(fault, at, until);
            }
            Fault::NarrowLink => self.narrow(at, until),
            Fault::SingleMessage => self.intercept(at, until),
            Fault::Chain => self.chain(at, until),
            Fault::Constrained => self.constrained(at, until),
            Fault::QuorumLoss => {
                let hub = self.server();
                self.only_through(hub, at, fault);
                self.script.order(until, Order::Heal);
            }
            Fault::Crash | Fault::CrashAll | Fault::Stop | Fault::Pause => {
                self.interrupt(fault, at, until);
            }
            Fault::Campaign => {
                let servers = self.random_servers();
                self.script.add_fault(at, fault, Order::Timeout(servers));
            }
            Fault::Speed
            | Fault::SlowApply
            | Fault::StalledApply
            | Fault::SlowDisk
            | Fault::StalledDisk => self.slow_down(fault, at, until),
            Fault::Retime => self.retime(at),
            Fault::FullDisk => {
                let servers = self.random_servers();
                self.script.add_fault(at, fault, on_disk(servers, DiskFault::Full));
                self.script.order(until, on_disk(Servers::All, DiskFault::Free));
            }
            Fault::FailedSync => {
                let servers = self.random_servers();
                self.script.add_fault(at, fault, on_disk(servers, DiskFault::FailSync));
                // A server stops if a sync fails, so the repair is a restart.
                self.script.order(until, Order::Recover(Servers::All));
            }
            Fault::TornWrite => self.tear(at, until),
            Fault::BitFlip | Fault::LostWrite | Fault::MisdirectedWrite | Fault::LostDisk => {
                self.corrupt_disk(fault, at, until);
            }
            Fault::Rejoin => self.rejoin(at, until),
            Fault::ClockRate | Fault::ClockJump => self.disturb_clock(fault, at, until),
            Fault::OldLeader | Fault::LateAnswers => self.depose(fault, at),
            Fault::Outlived => self.restart_before_answers(at, until),
            Fault::BrokenSnapshot => self.break_snapshot(at, until),
            Fault::Snapshot
            | Fault::Add
            | Fault::AddLearner
            | Fault::Remove
            | Fault::Members
            | Fault::RivalMembers
            | Fault::Priority
            | Fault::Transfer
            | Fault::BrokenTransfer => self.operate(fault, at, until),
        }
    }

    /// Delays the messages on a link.
    fn delay(&mut self, fault: Fault, at: Duration, until: Duration) {
        let latency = match fault {
            Fault::SlowLink => self.rng.millis(200, 900),
            _ => self.rng.millis(1, 120),
        };
        let jitter = match fault {
            Fault::Jitter => self.rng.millis(1, 150),
            _ => Duration::ZERO,
        };
        let (from, to) = self.link();
        let order =
            |latency, jitter| Order::Delay { from: from.clone(), to: to.clone(), latency, jitter };
        self.script.add_fault(at, fault, order(latency, jitter));
        self.script.order(until, order(Duration::ZERO, Duration::ZERO));
    }

    /// Makes a link lose, duplicate or reorder messages.
    fn disturb_link(&mut self, fault: Fault, at: Duration, until: Duration) {
        let (from, to) = self.link();
        let probability = self.rng.within(1, 50) as f64 / 100.0;
        let order = |probability| {
            let from = from.clone();
            let to = to.clone();
            match fault {
                Fault::Loss => Order::Loss { from, to, probability },
                Fault::Duplicate => Order::Duplicate { from, to, probability },
                _ => Order::Reorder { from, to, probability },
            }
        };
        self.script.add_fault(at, fault, order(probability));
        self.script.order(until, order(0.0));
    }

    /// Limits the bandwidth of a link. The lowest limits are too low even for heartbeats, and the
    /// highest ones affect only uploads.
    fn narrow(&mut self, at: Duration, until: Duration) {
        let (from, to) = self.link();
        let links = LinkSet { from, to, both_ways: self.rng.below(2) == 0 };
        let bits_per_second = 1000 * *self.rng.choose(&[8, 32, 64, 128, 512, 3000]);
        // Messages wait in the link's queue, and are dropped if that is full.
        let queue = *self.rng.choose(&[512, 4 << 10, Rate::QUEUE]);
        let rate = Rate::new(bits_per_second).map(|rate| Rate { queue, ..rate });
        self.script.add_intervention(at, Fault::NarrowLink, Intervention::Rate { links, rate });
        let unlimited = Intervention::Rate { links: LinkSet::ALL, rate: None };
        self.script.add(until, Statement::TryIntervene(unlimited));
    }

    /// Drops, duplicates or holds one message of a random kind. Faults of whole links seldom hit
    /// the rare kinds of messages.
    fn intercept(&mut self, at: Duration, until: Duration) {
        use MessageAction::{Drop, Duplicate, Hold, Release};
        let kind = *self.rng.choose(&MESSAGE_KINDS);
        let filter = MessageFilter { kind, ..MessageFilter::any(LinkSet::ALL) };
        let action = *self.rng.choose(&[Drop, Duplicate, Hold]);
        let choice = MessageChoice::Next(filter.clone());
        let order = Intervention::Messages { action, choice };
        self.script.add_intervention(at, Fault::SingleMessage, order);

        // Release the message at the end, in case it is being held.
        let release =
            Intervention::Messages { action: Release, choice: MessageChoice::Every(filter) };
        self.script.add(until, Statement::TryIntervene(release));
    }

    /// Cuts links, and usually heals them at the end.
    fn cut(&mut self, fault: Fault, at: Duration, until: Duration) {
        let order = match fault {
            Fault::OneWayCut => Order::Cut { from: self.random_target(), to: self.random_target() },
            Fault::PartialCut => match self.rng.below(2) {
                0 => Order::Cut { from: self.random_target(), to: Servers::All },
                _ => Order::Cut { from: Servers::All, to: self.random_target() },
            },
            _ => Order::Partition(vec![self.random_subset().into()]),
        };
        self.script.add_fault(at, fault, order);
        if self.rng.below(4) > 0 {
            self.script.order(until, Order::Heal);
        }
    }

    /// Crashes, stops or pauses servers, and usually resumes them at the end.
    fn interrupt(&mut self, fault: Fault, at: Duration, until: Duration) {
        if fault == Fault::CrashAll {
            self.script.add_fault(at, fault, Order::Crash(Servers::All));
            let recovered_early = Servers::Only(self.random_subset());
            self.script.order(at + self.rng.millis(0, 300), Order::Recover(recovered_early));
            self.script.order(until, Order::Recover(Servers::All));
            return;
        }
        let servers = self.random_servers();
        match fault {
            Fault::Crash => {
                self.script.add_fault(at, fault, Order::Crash(servers.clone()));
                self.schedule_recovery(servers, at, until);
            }
            Fault::Stop => {
                self.script.add_fault(at, fault, Order::Stop(servers.clone()));
                self.schedule_recovery(servers, at, until);
            }
            _ => {
                self.script.add_fault(at, fault, Order::Pause(servers));
                self.script.order(until, Order::Resume(Servers::All));
            }
        }
    }

    /// Slows down or stalls servers, their state machines or their disks.
    fn slow_down(&mut self, fault: Fault, at: Duration, until: Duration) {
        let servers = self.random_servers();
        let set_latency = |servers, latency| match fault {
            Fault::Speed => Order::Speed { servers, latency },
            Fault::SlowApply | Fault::StalledApply => Order::ApplyLatency { servers, latency },
            _ => Order::DiskLatency { servers, latency },
        };

        // Build the orders that begin and end the fault. Setting a latency also ends a stall.
        let (begin, end) = match fault {
            Fault::StalledApply => {
                (Order::ApplyStall(servers), set_latency(Servers::All, Duration::ZERO))
            }
            Fault::StalledDisk => {
                (Order::DiskStall(servers), set_latency(Servers::All, self.rng.millis(0, 10)))
            }
            _ => {
                let max_millis = match fault {
                    Fault::Speed => 800,
                    Fault::SlowApply => 100,
                    _ => 200,
                };
                let latency = self.rng.millis(1, max_millis);
                (set_latency(servers.clone(), latency), set_latency(servers, Duration::ZERO))
            }
        };

        self.script.add_fault(at, fault, begin);
        // In half of the cases, a slow disk stays slow.
        let is_repaired = fault != Fault::SlowDisk || self.rng.below(2) == 0;
        if is_repaired {
            self.script.order(until, end);
        }
    }

    /// Changes election timeouts or heartbeats for the rest of the run.
    fn retime(&mut self, at: Duration) {
        let min = self.rng.within(100, 300);
        let max = min + self.rng.below(300);
        let order = match self.rng.below(2) {
            0 => Order::ElectionTimeout {
                min: Duration::from_millis(min),
                max: Duration::from_millis(max),
            },
            _ => Order::Heartbeat(self.rng.millis(10, 90)),
        };
        self.script.add_fault(at, Fault::Retime, order);
    }

    /// Simulates a power failure: crashes one server or all servers in the middle of a write, so
    /// that each unsynced write is lost, kept, or kept in part.
    fn tear(&mut self, at: Duration, until: Duration) {
        let servers = match self.rng.below(4) {
            0 => Servers::All,
            _ => self.server().into(),
        };
        let set_latency = |latency| Order::DiskLatency { servers: servers.clone(), latency };

        // Only a write in flight can be torn, so slow the disk down. During the first slow write,
        // more data accumulates for the next one.
        let latency = self.rng.millis(50, 200);
        self.script.order(at, set_latency(latency));
        self.script.add_fault(at, Fault::TornWrite, on_disk(servers.clone(), DiskFault::Tear));
        let crash = at + latency + self.rng.duration_around(latency / 2);
        self.script.order(crash, Order::Crash(servers.clone()));

        let restart = until.max(crash);
        self.script.order(restart, set_latency(Duration::ZERO));
        self.script.order(restart, Order::Recover(servers));
    }

    /// Changes the rate of clocks for a while, or sets them forward or back.
    fn disturb_clock(&mut self, fault: Fault, at: Duration, until: Duration) {
        let servers = self.random_servers();
        if fault == Fault::ClockJump {
            let by = self.rng.millis(1, 3000);
            let back = self.rng.below(2) == 0;
            self.script.add_fault(at, fault, Order::ClockJump { servers, by, back });
            return;
        }
        let rate = *self.rng.choose(&[0.5, 0.8, 0.9, 1.1, 1.25, 2.0, 5.0]);
        self.script.add_fault(at, fault, Order::ClockRate { servers, rate });
        self.script.order(until, Order::ClockRate { servers: Servers::All, rate: 1.0 });
    }

    /// Corrupts the disk of a server that the cluster can permanently do without, and restarts the
    /// server, so that it detects the corruption.
    fn corrupt_disk(&mut self, fault: Fault, at: Duration, until: Duration) {
        let Some(server) = self.expendable().map(Servers::from) else { return };

        // Crash the server before or after the corruption. A disk can be destroyed only while its
        // server is down.
        let (crashes_first, disk_fault) = match fault {
            Fault::BitFlip => (self.rng.below(2) == 0, DiskFault::Flip),
            Fault::LostWrite => (self.rng.below(2) == 0, DiskFault::Lose),
            Fault::MisdirectedWrite => (self.rng.below(2) == 0, DiskFault::Misdirect),
            _ => (true, DiskFault::Destroy),
        };
        let crash = || Order::Crash(server.clone());
        if crashes_first {
            self.script.order(at, crash());
        }
        self.script.add_fault(at, fault, on_disk(server.clone(), disk_fault));
        if !crashes_first {
            self.script.order(at + self.rng.millis(0, 2000), crash());
        }

        // Restart the server after the latest possible crash. In half of the cases, also let it
        // rejoin with an empty disk.
        let restart = until.max(at + Duration::from_secs(2));
        self.script.order(restart, Order::Recover(server.clone()));
        if self.rng.below(2) == 0 {
            self.script.order(restart + self.rng.millis(0, 1000), Order::Rejoin(server));
        }
    }

    /// Destroys a disk. Its server rejoins with an empty one, and may crash while it recovers.
    fn rejoin(&mut self, at: Duration, until: Duration) {
        let Some(server) = self.expendable().map(Servers::from) else { return };
        self.script.order(at, Order::Crash(server.clone()));
        self.script.order(at, on_disk(server.clone(), DiskFault::Destroy));
        self.script.add_fault(until, Fault::Rejoin, Order::Rejoin(server.clone()));
        if self.rng.below(2) == 0 {
            let later = until + self.rng.millis(0, 400);
            self.script.order(later, Order::Crash(server.clone()));
            self.script.order(later + self.rng.millis(0, 200), Order::Recover(server));
        }
    }

    /// Returns how many servers may lose their data: the largest minority of the initial members.
    ///
    /// Raft keeps committed entries only if a majority keeps its data. So the faults that lose data
    /// always hit the servers with the lowest IDs, such as S1 and S2 of five. `operator.rs` keeps
    /// the other initial members as voters, so these servers are a minority of any later set of
    /// voters too.
    pub(super) fn minority(&self) -> u64 {
        (self.founders - 1) / 2
    }

    /// Returns a random server that may lose its data, if the cluster is large enough to have one.
    fn expendable(&mut self) -> Option<ServerId> {
        let minority = self.minority();
        if minority == 0 {
            return None;
        }
        Some(ServerId(self.rng.within(1, minority)))
    }

    /// Cuts links so that each server is connected only to its neighbours: S1 - S2 - S3 and so on.
    fn chain(&mut self, at: Duration, until: Duration) {
        let mut begun = false;
        for from in 1..=self.founders {
            let is_distant = |to: &u64| to.abs_diff(from) > 1;
            let to: Vec<_> = (1..=self.founders).filter(is_distant).map(ServerId).collect();
            if to.is_empty() {
                continue;
            }
            let order = Order::Cut { from: ServerId(from).into(), to: Servers::Only(to) };
            // Only the first cut is counted as the fault.
            if begun {
                self.script.order(at, order);
            } else {
                self.script.add_fault(at, Fault::Chain, order);
                begun = true;
            }
        }
        self.script.order(until, Order::Heal);
    }

    /// Isolates a server until its log is behind, and then leaves only the links to and from it.
    /// The only server that can reach a quorum then has an outdated log. This is the "constrained
    /// election" of the Omni-Paxos paper.
    fn constrained(&mut self, at: Duration, until: Duration) {
        let hub = self.server();
        let halfway = at + (until - at) / 2;
        self.script.order(at, Order::Cut { from: hub.into(), to: Servers::All });
        self.script.order(at, Order::Cut { from: Servers::All, to: hub.into() });
        self.script.order(halfway, Order::Heal);
        self.only_through(hub, halfway, Fault::Constrained);
        self.script.order(until, Order::Heal);
    }

    /// Cuts every link between the initial members, except the links to and from `hub`.
    fn only_through(&mut self, hub: ServerId, at: Duration, fault: Fault) {
        let others = (1..=self.founders).map(ServerId).filter(|id| *id != hub).collect();
        let others = Servers::Only(others);
        if self.founders > 1 {
            self.script.add_fault(at, fault, Order::Cut { from: others.clone(), to: others });
        }
    }

    /// Restarts servers that went down at `at`: usually at `until`, but sometimes immediately or
    /// not at all.
    fn schedule_recovery(&mut self, servers: Servers, at: Duration, until: Duration) {
        let servers = match servers {
            // By the time of the restart, `leader` and `followers` may mean different servers.
            Servers::Leader | Servers::Followers => Servers::All,
            servers => servers,
        };
        match self.rng.below(8) {
            0 => self.script.order(at, Order::Recover(servers)),
            1 => {}
            _ => self.script.order(until, Order::Recover(servers)),
        }
    }

    /// Returns a random server.
    pub(super) fn server(&mut self) -> ServerId {
        ServerId(self.rng.within(1, self.servers))
    }

    /// Returns a single server: the leader in a quarter of the cases, and otherwise a random one.
    fn random_target(&mut self) -> Servers {
        match self.rng.below(4) {
            0 => Servers::Leader,
            _ => self.server().into(),
        }
    }

    /// Returns a random non-empty set of servers. Half of the sets contain only initial members,
    /// because an order that names a server that does not exist has no effect.
    fn random_subset(&mut self) -> Vec<ServerId> {
        let highest_id = if self.rng.below(2) == 0 { self.servers } else { self.founders };
        let always_included = ServerId(self.rng.within(1, highest_id));
        let mut subset = Vec::new();
        for id in (1..=highest_id).map(ServerId) {
            if id == always_included || self.rng.below(2) == 0 {
                subset.push(id);
            }
        }
        subset
    }

    /// Returns the servers that a fault affects: usually a single random server, and sometimes the
    /// leader, the followers, a random subset or all servers.
    pub(super) fn random_servers(&mut self) -> Servers {
        match self.rng.below(16) {
            0 => Servers::All,
            1 => Servers::Followers,
            2..5 => Servers::Leader,
            5 => Servers::Only(self.random_subset()),
            _ => self.server().into(),
        }
    }

    /// Returns the senders and the receivers of a random set of links.
    fn link(&mut self) -> (Servers, Servers) {
        match self.rng.below(4) {
            0 => (Servers::All, Servers::All),
            1 => (self.random_target(), Servers::All),
            2 => (Servers::All, self.random_target()),
            _ => (self.random_target(), self.random_target()),
        }
    }
}
