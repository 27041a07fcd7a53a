//! A [`World`] is the scenario generated from a seed. This module generates its servers, clients
//! and faults.
//!
//! Worlds differ in several independent ways:
//!
//! - In half of the worlds, many kinds of faults overlap. The other half have one to three kinds,
//!   one after the other, because a bug that takes several steps seldom shows amid many other
//!   faults.
//! - In half of the worlds, messages and fsyncs take a few milliseconds, so that crashes interrupt
//!   work in progress.
//! - Some worlds run `raft paper`, which is Raft without extensions. Their members never change.
//!
//! No world uses `salvage`. That order creates a new cluster from one server's data, and would
//! split one history in two.
//!
//! To *draw* a value is to choose it with the seed's random numbers. The order of the draws
//! determines the world, so reordering them changes what every seed means.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jangada_engine::internal::Intervention;
use jangada_engine::{Consistency, Order, Servers};
use jangada_raft::ServerId;
use jangada_script::internal::prelude::*;
use jangada_script::internal::{Clients, Setting, Statement, Workload};
use jangada_script::{Scenario, Snapshots};
use jangada_storage::{DiskFault, DiskKind};

use super::custom_machine::Generators;
use super::faults::{FaultInjector, ScenarioBuilder, leases_hold};
use super::liveness::LivenessCheck;
use super::random::SimRng;
use super::{Fault, Profile, all_commands, locks};

/// The options of a world that are not drawn from its seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WorldOptions {
    /// Which faults there may be.
    pub profile: Profile,
    /// How many servers; by default drawn from one to seven, usually three or five.
    pub servers: Option<u64>,
    /// How long the faults continue; by default [`World::FAULT_DURATION`].
    pub fault_duration: Option<Duration>,
}

/// A cluster, its clients and its faults.
#[derive(Clone, PartialEq, Debug)]
pub struct World {
    /// The seed that it was drawn from.
    pub seed: u64,
    /// The options that were not drawn.
    pub options: WorldOptions,
    /// A one-line description of the world's servers, clients and faults.
    summary: String,
    /// The world as a scenario in the language of the console.
    pub scenario: Scenario,
    /// How many of the last statements repair everything and check the cluster.
    pub(super) closing: usize,
    /// Maps the line number of a step in the scenario to the fault that the step begins.
    pub(super) faults_by_step: BTreeMap<usize, Fault>,
}

impl World {
    /// How long the faults continue by default.
    pub const FAULT_DURATION: Duration = Duration::from_secs(15);

    /// Expands a seed. The same seed and options always give the same world.
    pub fn expand(seed: u64, options: WorldOptions) -> Self {
        Self::expand_for(None, seed, options)
    }

    /// Expands a seed for a custom state machine, or for the file store if `machine` is `None`.
    pub(super) fn expand_for(
        machine: Option<&Generators>,
        seed: u64,
        options: WorldOptions,
    ) -> Self {
        let rng = &mut SimRng::new(seed);

        let plan = Plan::draw(options, rng);
        let Plan { servers, clients, call_interval, fault_duration, .. } = plan;
        let faults = &plan.faults;
        let mut snapshots = draw_snapshot_settings(rng);

        // Add the clients. Some worlds of the file store get extra ones, which contend for locks or
        // use every kind of command. The seed decides which worlds those are.
        let mut script = ScenarioBuilder::default();
        if let Some(machine) = machine {
            for line in machine.heading() {
                script.add(Duration::ZERO, line);
            }
        }
        let has_locks =
            machine.is_none() && locks::add_contenders(seed, &mut script, fault_duration);
        let uses_all_commands = machine.is_none()
            && all_commands::add_clients(seed, &mut script, fault_duration, faults);
        let first_fault_at = rng.millis(0, 2000);
        let fast_failover = add_file_clients(
            &mut script,
            faults,
            servers,
            clients,
            call_interval,
            fault_duration,
            rng,
        );

        // Some worlds run Raft as in the paper. Their members must not change, because a removed
        // server would keep starting elections and depose every leader. Only pre-vote and leader
        // stickiness (ignoring candidates while a leader is alive) prevent that.
        let paper = rng.below(8) == 0 && !faults.iter().any(|fault| fault.changes_members());
        if paper {
            script.add(Duration::ZERO, Statement::Intervene(Intervention::PaperRaft));
        }

        // Inject the faults, and generate the checks that follow them.
        let mut injector = FaultInjector::new(servers, faults, rng, script);
        plan.inject_faults(&mut injector, first_fault_at);
        let has_disk_faults = options.profile.faults().contains(&Fault::LostDisk);
        let disk_rng = (has_disk_faults && machine.is_none()).then(|| SimRng::for_disks(seed));
        let mut checks = plan.closing_checks(&mut injector, disk_rng, paper, has_locks);
        let FaultInjector { rng, mut script, .. } = injector;

        // Everything so far was generated for the file store. Adapt it to a custom state machine.
        if let Some(machine) = machine {
            let mut adapter = machine.adapter(seed, servers);
            if options.profile != Profile::Calm {
                adapter.add_restarts(&mut script, fault_duration);
            }
            adapter.replace_clients(&mut script);
            adapter.add_time(&mut script, fault_duration);
            adapter.add_upgrade(&mut script, fault_duration);
            checks = adapter.adapt_checks(checks);
            snapshots = Some(adapter.snapshots());
        }

        let closing = checks.len();
        if rng.below(2) == 0 {
            add_base_latency(&mut script, rng);
        }

        // Assemble the scenario.
        let (mut statements, fault_positions) = script.finish(fault_duration);
        statements.extend(checks);
        // Half of the worlds get milder disk faults. This is drawn last, so that the choice does
        // not affect the rest of the world.
        if rng.below(2) == 0 {
            soften_disk_faults(&mut statements);
        }
        let disks = Setting::Disks(DiskKind::Simulated);
        let mut settings = vec![Setting::Servers(servers), Setting::Seed(seed), disks];
        if let Some(snapshots) = snapshots {
            settings.push(Setting::Snapshots(snapshots));
        }
        if fast_failover {
            settings.push(Setting::FastFailover);
        }
        let scenario = Scenario::new(&settings, &statements);
        let faults_by_step = fault_positions
            .into_iter()
            .map(|(position, fault)| (scenario.steps[position].number, fault))
            .collect();

        let summary = plan.summary(seed, options, has_locks, uses_all_commands);
        Self { seed, options, summary, scenario, closing, faults_by_step }
    }
}

/// The basic parameters of a world, which are drawn before any of its statements.
struct Plan {
    /// How many servers the cluster starts with.
    servers: u64,
    clients: u64,
    /// The average pause between a client's calls.
    call_interval: Duration,
    /// The average pause between faults.
    fault_interval: Duration,
    /// How long the faults continue.
    fault_duration: Duration,
    /// Whether the world has only a few kinds of faults, one at a time.
    focused: bool,
    /// The kinds of faults that the world has.
    faults: Vec<Fault>,
}

impl Plan {
    /// Draws the parameters, and overrides those that `options` sets.
    fn draw(options: WorldOptions, rng: &mut SimRng) -> Self {
        // Draw the size of the cluster, and how busy it is.
        let drawn_servers = *rng.choose(&[1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 5, 5, 6, 7]);
        let servers = options.servers.unwrap_or(drawn_servers);
        let clients = rng.within(1, 5);
        let call_interval = Duration::from_millis(*rng.choose(&[20, 50, 100, 200, 400]));
        let fault_interval = Duration::from_millis(*rng.choose(&[100, 300, 1000, 3000]));
        let fault_duration = options.fault_duration.unwrap_or(World::FAULT_DURATION);

        // Draw the kinds of faults. A bug that takes several steps is found by repeating a few
        // faults while little else happens (swarm testing, Groce et al. 2012). So half of the
        // worlds are focused: they have only a few kinds of faults, one at a time.
        let focused = rng.below(2) == 0;
        let allowed = options.profile.faults();
        let faults = if focused { choose_few(&allowed, rng) } else { choose_many(allowed, rng) };

        Self { servers, clients, call_interval, fault_interval, fault_duration, focused, faults }
    }

    /// Injects faults at random intervals. A focused world lets each fault end before the next one.
    fn inject_faults(&self, injector: &mut FaultInjector<'_>, first_fault_at: Duration) {
        let mut now = first_fault_at;
        while now < self.fault_duration && !self.faults.is_empty() {
            let fault = *injector.rng.choose(&self.faults);
            injector.inject(fault, now);
            if self.focused {
                now = now.max(injector.script.latest());
            }
            now += injector.rng.duration_around(self.fault_interval);
        }
    }

    /// Generates the closing checks, which repair the faults and verify that the cluster recovers.
    fn closing_checks(
        &self,
        injector: &mut FaultInjector<'_>,
        disk_rng: Option<SimRng>,
        paper: bool,
        has_locks: bool,
    ) -> Vec<Statement> {
        let founders = || (1..=self.servers).map(ServerId).collect();
        let voters = if injector.changes { injector.voters() } else { founders() };
        let new_server = ServerId(injector.servers + 1);
        let check = LivenessCheck {
            voters,
            new_server,
            faults: &self.faults,
            paper,
            has_locks,
            rng: injector.rng,
            disk_rng,
            statements: Vec::new(),
        };
        check.generate()
    }

    /// Describes the world in one line.
    fn summary(
        &self,
        seed: u64,
        options: WorldOptions,
        has_locks: bool,
        uses_all_commands: bool,
    ) -> String {
        let Self { servers, clients, call_interval, fault_interval, faults, .. } = self;
        let faults: String = faults.iter().map(|fault| format!(" {fault}")).collect();
        let locks = if has_locks { ", locks" } else { "" };
        let all = if uses_all_commands { ", all commands" } else { "" };
        format!(
            "seed {seed}: {servers} servers, {clients} clients every {} ms{locks}{all}, profile \
             {}, a fault every {} ms:{faults}",
            call_interval.as_millis(),
            options.profile,
            fault_interval.as_millis()
        )
    }
}

/// Adds the clients that use the shared files for `time`, with an average pause of `every` between
/// calls.
///
/// Returns whether the world uses *fast failover*, in which servers are notified when the leader's
/// process ends, and need not wait for an election timeout. That is decided here because it depends
/// on how the clients read.
fn add_file_clients(
    script: &mut ScenarioBuilder,
    faults: &[Fault],
    servers: u64,
    clients: u64,
    every: Duration,
    time: Duration,
    rng: &mut SimRng,
) -> bool {
    let readers = draw_readers(faults, clients, rng);
    let uses_leases =
        readers.iter().any(|&(count, reading)| count > 0 && reading == Consistency::Lease);
    // Fast failover turns leases off, so lease reads would go untested. Use it in only one of eight
    // worlds with lease reads, and in half of the other worlds.
    let fast_failover = rng.below(if uses_leases { 8 } else { 2 }) == 0;

    for (count, reading) in readers {
        if count > 0 {
            let clients =
                Clients { count, time, every, at: None, reading, workload: Workload::Files };
            script.add(Duration::ZERO, Statement::Clients(clients));
        }
    }

    if uses_leases {
        // Make some clocks run 10 % fast. Leases must stay safe up to this difference in rates.
        let fast: Vec<_> = (1..=servers).filter(|_| rng.below(2) == 0).map(ServerId).collect();
        let order = Order::ClockRate { servers: fast.clone().into(), rate: 1.1 };
        if !fast.is_empty() {
            script.add(Duration::ZERO, Statement::Order(order));
        }
    }
    fast_failover
}

/// Makes all messages and fsyncs take a few milliseconds. Without latency, all work would end at
/// the moment when it begins, and no crash could interrupt it.
fn add_base_latency(script: &mut ScenarioBuilder, rng: &mut SimRng) {
    let latency = rng.millis(1, 5);
    script.order(Duration::ZERO, Order::Speed { servers: Servers::All, latency });
    let latency = rng.millis(1, 10);
    script.order(Duration::ZERO, Order::DiskLatency { servers: Servers::All, latency });
}

/// Chooses one to three kinds of faults. Those with many variants are chosen more often.
fn choose_few(among: &[Fault], rng: &mut SimRng) -> Vec<Fault> {
    // List each fault once for each of its variants.
    let weighted: Vec<_> =
        among.iter().flat_map(|fault| std::iter::repeat_n(*fault, fault.ways())).collect();
    let count = if weighted.is_empty() { 0 } else { rng.within(1, 3) };
    let mut chosen: Vec<_> = (0..count).map(|_| *rng.choose(&weighted)).collect();
    chosen.sort_unstable();
    chosen.dedup();
    chosen
}

/// Chooses a random subset of the kinds of faults, because some failures appear only if other
/// faults do not hide them.
fn choose_many(mut among: Vec<Fault>, rng: &mut SimRng) -> Vec<Fault> {
    // Keep each kind with a probability of 1/4, 2/4 or 3/4.
    let density = rng.within(1, 3);
    among.retain(|_| rng.below(4) < density);
    among
}

/// Draws how many clients read with which consistency. Some of the `clients` may use lease reads,
/// if the faults leave leases safe. A client that makes stale reads comes in addition to them.
fn draw_readers(faults: &[Fault], clients: u64, rng: &mut SimRng) -> [(u64, Consistency); 3] {
    let leases = leases_hold(faults);
    let (lease, stale) = match rng.below(4) {
        0 | 1 if leases => (rng.within(1, clients), 0),
        2 => (0, 1),
        _ => (0, 0),
    };
    [
        (clients - lease, Consistency::Linearizable),
        (lease, Consistency::Lease),
        (stale, Consistency::Stale),
    ]
}

/// Draws when servers take snapshots on their own. `None` keeps the default settings, under which
/// snapshots are rarer.
fn draw_snapshot_settings(rng: &mut SimRng) -> Option<Snapshots> {
    // A server takes a snapshot after `every` new entries, and keeps `keep` of the entries that the
    // snapshot covers.
    let every = rng.within(20, 200);
    let keep = *rng.choose(&[0, 0, 5, 20, every]);
    (rng.below(4) > 0).then_some(Snapshots { every, keep })
}

/// Replaces disk faults by milder ones, which a server can handle without stopping:
///
/// - `Low` fills the disk, but spares the reserve of space that the log has set aside for this
///   case.
/// - `Rot` flips bits only in snapshot chunks, which the server can fetch again from other servers.
fn soften_disk_faults(statements: &mut [Statement]) {
    for statement in statements {
        if let Statement::Try(Order::DiskFault { fault, .. }) = statement {
            *fault = match *fault {
                DiskFault::Full => DiskFault::Low,
                DiskFault::Flip => DiskFault::Rot,
                fault => fault,
            };
        }
    }
}

impl fmt::Display for World {
    /// Writes a one-line description of the world.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary)
    }
}
