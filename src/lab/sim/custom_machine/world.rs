//! A *world* is the scenario that the simulation generates from a seed. It is generated for the
//! file store, and this module adapts it to a custom state machine:
//!
//! - The file store's `clients` statements are replaced by one line for each call, so that the
//!   scenario can run without the generators.
//! - Servers often restart from snapshots.
//! - If the state machine uses time, the clocks are set forward.
//! - If an upgrade is tested, the servers' programs are replaced, and the new version is then
//!   *raised*, which means activated.
//!
//! A *generator* is the user's function that returns a random command or query. In the `Adapter`'s
//! methods, `time` is how long the world's faults continue, and `at` is a time since its start.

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

/// The minimum rate, in calls per second, of the calls that replace one `clients` statement.
const MIN_RATE: f64 = 15.0;
/// The maximum rate, in calls per second, of the calls that replace one `clients` statement.
///
/// Four clients that pause for 4 ms between calls have a *nominal* rate of 1,000 calls per second.
/// They make fewer, because each waits for an answer before its next call. The calls that replace
/// them start in the background on a fixed schedule, and at the nominal rate would only pile up.
const MAX_RATE: f64 = 50.0;
/// The most calls that replace a *burst*, which is a `clients` statement that runs only briefly.
const BURST_CALLS: u64 = 16;
/// The mean time between two restarts from a snapshot.
const RESTART_EVERY: Duration = Duration::from_millis(1500);
/// The mean time between two jumps of all clocks.
const JUMP_EVERY: Duration = Duration::from_millis(1000);
/// The choices for the minimum length of a jump, in seconds. A jump is up to twice as long, and at
/// most a day.
const JUMP_SECONDS: [u64; 10] = [1, 3, 10, 30, 30, 60, 300, 1800, 7200, 86_400];

/// Returns a random command or query as JSON.
pub(super) type Generator = Arc<dyn Fn(&mut Random) -> Json + Send + Sync>;

/// A custom state machine, and the generators of its calls.
#[derive(Clone)]
pub(crate) struct Generators {
    pub(super) machine: Blueprint,
    pub(super) commands: Generator,
    pub(super) queries: Option<Generator>,
    /// Whether each line gets a number in place of its call, which is then generated only when the
    /// line is reached. This is needed if the calls depend on earlier replies.
    pub(super) numbers_lines: bool,
}

/// Rewrites the scenario of one world for a custom state machine.
pub(crate) struct Adapter<'a> {
    generators: &'a Generators,
    /// The random numbers for the user's generators.
    random: Random,
    /// The adapter's own random numbers, independent of those of the faults and of the generators.
    rng: SimRng,
    /// How many servers the cluster starts with.
    servers: u64,
    /// How many calls have been added.
    calls: u64,
}

impl Generators {
    /// Returns the first lines of a scenario, which name the state machine.
    ///
    /// An upgrade must start at the old version. A cluster takes its first version from the program
    /// that handles its first call. So for an upgrade, these lines also install the old program and
    /// make a call.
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

/// Returns an `expect progress` line, which commits a new entry and makes a linearizable read.
pub(super) fn progress() -> Statement {
    Statement::Expect(Expectation::Progress { within: ms(5000) })
}

/// Returns the line that sets all clocks forward. Unlike waiting, this takes no simulated time,
/// however long the machine's timeouts are.
pub(super) fn jump(by: Duration) -> Statement {
    Statement::Order(Order::ClockJump {
        servers: Servers::All,
        by: by.min(MAX_DURATION),
        back: false,
    })
}

/// Wraps `line` so that it may fail, and is abandoned after `timeout`.
fn attempt(timeout: Duration, line: Statement) -> Statement {
    Statement::TryFor { time: timeout, line: Box::new(line) }
}

impl Adapter<'_> {
    /// Returns random settings for the servers' automatic snapshots.
    pub(crate) fn snapshots(&mut self) -> Snapshots {
        Snapshots { every: self.rng.within(5, 50), keep: *self.rng.choose(&[0, 0, 5, 20]) }
    }

    /// Makes a random server take a snapshot and restart from it every so often, whatever the
    /// world's other faults are.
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
            let nominal_rate = clients.count as f64 / clients.every.as_secs_f64();
            let rate = nominal_rate.clamp(MIN_RATE, MAX_RATE);
            let calls = (rate * clients.time.as_secs_f64()) as u64;
            // At that rate, a short burst would get hardly any calls. Give it two for each client.
            let min_calls = BURST_CALLS.min(2 * clients.count);
            for _ in 0..calls.max(min_calls) {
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
            let min_millis = 1000 * *self.rng.choose(&JUMP_SECONDS);
            script.add(at, jump(self.rng.millis(min_millis, 2 * min_millis)));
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

        // The upgrade begins after 10 to 25 % of the run, and ends after 50 to 75 %. The rounds
        // share that time equally. `percent` is 1 % of the run. It and `end` are in milliseconds.
        let percent = time.as_millis() as u64 / 100;
        let mut at = ms(self.rng.within(10, 25) * percent);
        let end = self.rng.within(50, 75) * percent;
        let round_millis = (end - at.as_millis() as u64) / rounds.len() as u64;

        // Each round replaces its servers one by one or, sometimes, all at once. All rounds start
        // at the same server, so that a rollback affects those that were upgraded.
        let first = self.server();
        for (program, count) in rounds {
            let servers = (0..count).map(|offset| ServerId(1 + (first.0 + offset) % all));
            let groups: Vec<Servers> = match self.rng.below(5) {
                0 => vec![Servers::Only(servers.collect::<BTreeSet<_>>().into_iter().collect())],
                _ => servers.map(Servers::from).collect(),
            };
            let group_millis = round_millis / groups.len() as u64;
            for servers in groups {
                self.replace(script, program, servers, at, group_millis);
                at += ms(group_millis);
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

    /// Stops or crashes servers, and restarts them with `program` at most `within` milliseconds
    /// after `at`.
    fn replace(
        &mut self,
        script: &mut ScenarioBuilder,
        program: Program,
        servers: Servers,
        at: Duration,
        within: u64,
    ) {
        let stop_at = at + ms(within / 8);
        let restart_at = at + self.rng.millis(within / 8, within);

        // Often make `program` read a snapshot that the other program has written.
        match self.rng.below(3) {
            // The servers take a snapshot before they stop, and restart from it.
            0 => script.order(at, Order::Snapshot(servers.clone())),
            // The leader compacts its log, so that the servers may need its snapshot to catch up.
            1 => script.order(restart_at, Order::Snapshot(Servers::Leader)),
            _ => {}
        }

        let crash_or_stop = if self.rng.below(2) == 0 { Order::Crash } else { Order::Stop };
        script.order(stop_at, crash_or_stop(servers.clone()));
        script.add(stop_at, attempt(ms(1000), install(program, servers.clone())));
        script.order(restart_at, Order::Recover(servers));
    }

    /// Adapts the statements that end a world by repairing the faults and checking the cluster. A
    /// `clients` statement among them is replaced by calls that all start at once.
    pub(crate) fn adapt_checks(&mut self, mut checks: Vec<Statement>) -> Vec<Statement> {
        if self.generators.is_upgrade() {
            // Complete the upgrade: install the new program first, and raise the version once the
            // cluster works.
            let first_progress = checks.iter().position(|check| *check == progress());
            let raise_position = first_progress.map_or(0, |position| position + 1);
            checks.insert(raise_position, Statement::Raise);
            checks.insert(0, install(Program::New, Servers::All));
        }

        let uses_time = self.generators.machine.uses_time();
        let adapt = |statement| match statement {
            // Once all calls have finished, jump far ahead so that alarms become due. No command
            // carries the new time into the log, so the leader must wake the machine by itself.
            // `Woken` expects that no alarm stays overdue.
            Statement::Wait(Wait::Jobs) if uses_time => {
                vec![statement, jump(MAX_DURATION), Statement::Expect(Expectation::Woken)]
            }
            Statement::Clients(clients) => (0..BURST_CALLS).map(|_| self.call(&clients)).collect(),
            // A custom state machine has no files. `expect linearizable` compares its states
            // instead.
            Statement::Expect(Expectation::State { state: ClusterState::FilesEqual, .. }) => vec![],
            other => vec![other],
        };
        checks.into_iter().flat_map(adapt).collect()
    }

    /// Returns the line for one random call in place of `clients`. One in six calls is sent only to
    /// a random server, even if that server is not the leader.
    fn call(&mut self, clients: &Clients) -> Statement {
        let server = match clients.at {
            None if self.rng.below(6) == 0 => Some(OneServer::Number(self.server())),
            server => server,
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
        Statement::TryCall { call: FileCall { at: server, command }, background: true }
    }

    /// Returns a random initial member.
    fn server(&mut self) -> ServerId {
        ServerId(self.rng.within(1, self.servers))
    }
}
