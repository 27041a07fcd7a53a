//! Adapts a simulated world, which is generated for the file store, to a custom state machine.
//!
//! - The file store's `clients` statements are replaced by one line for each call, so that the
//!   scenario can run without the generators.
//! - Servers often restart from snapshots.
//! - If the state machine uses time, the clocks are set forward.
//! - If an upgrade is tested, the servers' programs are replaced.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jangada_engine::{Order, Servers};
use jangada_machine::internal::Blueprint;
use jangada_raft::ServerId;
use jangada_script::Snapshots;
use jangada_script::internal::{
    Clients, ClusterState, Expectation, FileCall, FileCommand, Json, MAX_DURATION, OneServer,
    Program, Statement, Wait,
};

use super::Random;
use super::past::numbered;
use crate::sim::Fault;
use crate::sim::faults::ScenarioBuilder;
use crate::sim::random::{SimRng, ms};

/// The minimum and maximum calls per second that replace one `clients` statement. Clients wait for
/// their answers, but background calls do not, so at the clients' nominal rate calls would only
/// pile up.
const RATE: [f64; 2] = [15.0, 50.0];
/// The most calls that replace a short burst of clients.
const BURST: u64 = 16;
/// The mean time between two restarts from a snapshot.
const RESTART_EVERY: Duration = Duration::from_millis(1500);
/// The mean time between two jumps of all clocks.
const JUMP_EVERY: Duration = Duration::from_millis(1000);
/// The choices for the minimum length of a jump, in seconds. A jump is up to twice as long, and at
/// most a day.
const JUMPS: [u64; 10] = [1, 3, 10, 30, 30, 60, 300, 1800, 7200, 86_400];

/// Draws a command or a query.
pub(super) type Generator = Arc<dyn Fn(&mut Random) -> Json + Send + Sync>;

/// A custom state machine, and the generators of its calls.
#[derive(Clone)]
pub(crate) struct Generators {
    pub(super) machine: Blueprint,
    pub(super) commands: Generator,
    pub(super) queries: Option<Generator>,
    /// Whether each line gets a number in place of its call, which is then generated only when the
    /// line is reached.
    pub(super) numbers_lines: bool,
}

/// Adapts one world.
pub(crate) struct Adapter<'a> {
    generators: &'a Generators,
    /// The random numbers for the user's generators.
    random: Random,
    /// The adapter's own random numbers, independent of those of the faults and of the generators.
    rng: SimRng,
    servers: u64,
    /// How many calls have been added.
    calls: u64,
}

impl Generators {
    /// Returns the first lines of a scenario. For an upgrade, they install the old program and make
    /// a call, because a cluster's first call puts the version of its current program in force.
    pub(crate) fn heading(&self) -> Vec<Statement> {
        let mut lines = vec![Statement::Machine(self.machine.name().to_owned())];
        if self.is_upgrade() {
            lines.extend([install(Program::Old, Servers::All), progress()]);
        }
        lines
    }

    pub(super) fn is_upgrade(&self) -> bool {
        self.machine.earlier().is_some()
    }

    pub(crate) fn adapter(&self, seed: u64, servers: u64) -> Adapter<'_> {
        let random = Random::new(seed);
        let rng = SimRng::for_extra_clients(seed);
        Adapter { generators: self, random, rng, servers, calls: 0 }
    }
}

pub(super) fn install(program: Program, servers: Servers) -> Statement {
    Statement::Install { program, servers }
}

pub(super) fn progress() -> Statement {
    Statement::Expect(Expectation::Progress { within: ms(5000) })
}

/// Sets all clocks forward. Unlike waiting, this takes no simulated time, however long the
/// machine's timeouts are.
pub(super) fn jump(by: Duration) -> Statement {
    Statement::Order(Order::ClockJump {
        servers: Servers::All,
        by: by.min(MAX_DURATION),
        back: false,
    })
}

fn attempt(time: Duration, line: Statement) -> Statement {
    Statement::TryFor { time, line: Box::new(line) }
}

impl Adapter<'_> {
    /// Draws when servers take snapshots on their own.
    pub(crate) fn snapshots(&mut self) -> Snapshots {
        Snapshots { every: self.rng.within(5, 50), keep: *self.rng.choose(&[0, 0, 5, 20]) }
    }

    /// Has servers take a snapshot and restart from it, whatever the other faults are.
    pub(in crate::sim) fn add_restarts(&mut self, script: &mut ScenarioBuilder, time: Duration) {
        let mut at = self.rng.duration_around(RESTART_EVERY);
        while at < time {
            let servers = Servers::from(self.server());
            script.add_fault(at, Fault::Snapshot, Order::Snapshot(servers.clone()));
            at += self.rng.millis(10, 100);
            script.add_fault(at, Fault::Crash, Order::Crash(servers.clone()));
            script.order(at + self.rng.millis(0, 50), Order::Recover(servers));
            at += self.rng.duration_around(RESTART_EVERY);
        }
    }

    /// Replaces each `clients` statement by single calls, spread over the time for which those
    /// clients would run.
    pub(in crate::sim) fn replace_clients(&mut self, script: &mut ScenarioBuilder) {
        for (from, clients) in script.take_clients() {
            let rate = (clients.count as f64 / clients.every.as_secs_f64()).clamp(RATE[0], RATE[1]);
            let calls = (rate * clients.time.as_secs_f64()) as u64;
            for _ in 0..calls.max(BURST.min(2 * clients.count)) {
                let at = from + ms(self.rng.below(clients.time.as_millis().max(1) as u64));
                script.add(at, self.call(&clients));
            }
        }
    }

    /// Adds clock jumps that make the machine's timeouts expire, if the machine uses time.
    pub(in crate::sim) fn add_time(&mut self, script: &mut ScenarioBuilder, time: Duration) {
        let mut at = Duration::ZERO;
        while self.generators.machine.uses_time() && at < time {
            at += self.rng.duration_around(JUMP_EVERY);
            let least = 1000 * *self.rng.choose(&JUMPS);
            script.add(at, jump(self.rng.millis(least, 2 * least)));
        }
    }

    /// Replaces the old program in the middle of a world. In half of the worlds, some or all
    /// servers roll back to it once. The version is raised afterwards.
    pub(in crate::sim) fn add_upgrade(&mut self, script: &mut ScenarioBuilder, time: Duration) {
        if !self.generators.is_upgrade() {
            return;
        }

        // Plan the rounds. Each installs one program on a number of servers.
        let all = self.servers;
        let some = self.rng.within(1, self.servers);
        let rounds = match self.rng.below(2) {
            0 => vec![(Program::New, all)],
            _ => vec![(Program::New, some), (Program::Old, some), (Program::New, all)],
        };

        // The rounds share the middle of the run equally.
        let percent = time.as_millis() as u64 / 100;
        let mut at = ms(self.rng.within(10, 25) * percent);
        let end = self.rng.within(50, 75) * percent;
        let length = (end - at.as_millis() as u64) / rounds.len() as u64;

        // Each round replaces its servers one by one or, sometimes, all at once. All rounds start
        // at the same server, so that a rollback affects those that were upgraded.
        let first = self.server();
        for (program, count) in rounds {
            let servers = (0..count).map(|place| ServerId(1 + (first.0 + place) % all));
            let groups: Vec<Servers> = match self.rng.below(5) {
                0 => vec![Servers::Only(servers.collect::<BTreeSet<_>>().into_iter().collect())],
                _ => servers.map(Servers::from).collect(),
            };
            let each = length / groups.len() as u64;
            for servers in groups {
                self.replace(script, program, servers, at, each);
                at += ms(each);
            }
        }

        // A final installation covers the servers that were added meanwhile. Raising the version
        // may fail, so it is tried three times.
        script.add(at, attempt(ms(1000), install(Program::New, Servers::All)));
        for _ in 0..3 {
            script.add(at, attempt(self.rng.millis(1, 50), Statement::Raise));
            at += self.rng.millis(1, 5 * percent);
        }
    }

    /// Stops or crashes servers, and restarts them with `program` within `within` milliseconds.
    /// They often restart from a snapshot that the other program has written: their own, or the
    /// leader's.
    fn replace(
        &mut self,
        script: &mut ScenarioBuilder,
        program: Program,
        servers: Servers,
        at: Duration,
        within: u64,
    ) {
        let down = at + ms(within / 8);
        let back = at + self.rng.millis(within / 8, within);
        match self.rng.below(3) {
            0 => script.order(at, Order::Snapshot(servers.clone())),
            1 => script.order(back, Order::Snapshot(Servers::Leader)),
            _ => {}
        }
        let end = if self.rng.below(2) == 0 { Order::Crash } else { Order::Stop };
        script.order(down, end(servers.clone()));
        script.add(down, attempt(ms(1000), install(program, servers.clone())));
        script.order(back, Order::Recover(servers));
    }

    /// Adapts the final checks of a world. The calls that replace their clients all start at once.
    pub(crate) fn adapt_checks(&mut self, mut checks: Vec<Statement>) -> Vec<Statement> {
        if self.generators.is_upgrade() {
            // Complete the upgrade: install the new program first, and raise the version once the
            // cluster works.
            let healthy = checks.iter().position(|it| *it == progress()).map_or(0, |it| it + 1);
            checks.insert(healthy, Statement::Raise);
            checks.insert(0, install(Program::New, Servers::All));
        }
        let uses_time = self.generators.machine.uses_time();
        let adapt = |statement| match statement {
            // No client calls any more, so the leader must wake the machine by itself.
            Statement::Wait(Wait::Jobs) if uses_time => {
                vec![statement, jump(MAX_DURATION), Statement::Expect(Expectation::Woken)]
            }
            Statement::Clients(clients) => (0..BURST).map(|_| self.call(&clients)).collect(),
            // `expect linearizable` compares the states.
            Statement::Expect(Expectation::State { state: ClusterState::FilesEqual, .. }) => vec![],
            other => vec![other],
        };
        checks.into_iter().flat_map(adapt).collect()
    }

    /// Draws a call. Some go to one server only, whether that leads or not.
    fn call(&mut self, clients: &Clients) -> Statement {
        let at = match clients.at {
            None if self.rng.below(6) == 0 => Some(OneServer::Number(self.server())),
            at => at,
        };
        let Generators { commands, queries, numbers_lines, .. } = self.generators;
        self.calls += 1;
        let mut draw = |generator: &Generator| {
            if *numbers_lines { numbered(self.calls) } else { generator(&mut self.random) }
        };
        let command = match queries {
            Some(queries) if self.rng.below(3) == 0 => {
                FileCommand::Query(draw(queries), clients.reading)
            }
            _ => FileCommand::Propose(draw(commands)),
        };
        Statement::TryCall { call: FileCall { at, command }, background: true }
    }

    fn server(&mut self) -> ServerId {
        ServerId(self.rng.within(1, self.servers))
    }
}
