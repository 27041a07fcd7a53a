//! What is different in the worlds of a program's own machine: each call is a line, so that the
//! scenario runs without the generators, and servers often start from snapshots.

use std::sync::Arc;
use std::time::Duration;

use jangada_actors::{Order, Servers};
use jangada_raft::ServerId;
use jangada_script::{
    Clients, ClusterState, Expectation, FileCall, FileCommand, Json, OneServer, Snapshots,
    Statement,
};

use super::Random;
use crate::sim::Fault;
use crate::sim::faults::ScenarioBuilder;
use crate::sim::world::{SimRng, ms};

/// The least and the most calls per second in place of one line of clients. These wait for their
/// answers, whereas lines do not: at their rate, calls would only pile up.
const RATE: [f64; 2] = [15.0, 50.0];
/// The most calls in place of clients that come for a moment.
const BURST: u64 = 16;
/// The mean time between two restarts from a snapshot.
const RESTART_EVERY: Duration = Duration::from_millis(1500);

/// Draws a command or a query.
pub(super) type Generator = Arc<dyn Fn(&mut Random) -> Json + Send + Sync>;

/// What the clients of a machine do.
#[derive(Clone)]
pub(crate) struct Generators {
    pub(super) machine: &'static str,
    pub(super) commands: Generator,
    pub(super) queries: Option<Generator>,
}

/// Changes one world. Its random numbers are not those of the faults, nor of the generators.
pub(crate) struct Adapter<'a> {
    generators: &'a Generators,
    random: Random,
    rng: SimRng,
    servers: u64,
}

impl Generators {
    /// Returns the first line of a scenario.
    pub(crate) fn heading(&self) -> Statement {
        Statement::Machine(self.machine.to_owned())
    }

    pub(crate) fn adapter(&self, seed: u64, servers: u64) -> Adapter<'_> {
        let (random, rng) = (Random::new(seed), SimRng::for_extra_clients(seed));
        Adapter { generators: self, random, rng, servers }
    }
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

    /// Replaces the clients of the file store by calls, spread over the time of these.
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

    /// Adapts the end of a world, whose clients come all at once.
    pub(crate) fn adapt_checks(&mut self, checks: Vec<Statement>) -> Vec<Statement> {
        let adapt = |statement| match statement {
            Statement::Clients(clients) => (0..BURST).map(|_| self.call(&clients)).collect(),
            // `expect linearizable` compares the states.
            Statement::Expect(Expectation::State { state: ClusterState::FilesEqual, .. }) => vec![],
            other => vec![other],
        };
        checks.into_iter().flat_map(adapt).collect()
    }

    /// Draws a call. Some go to one server only, whether that leads or not.
    fn call(&mut self, clients: &Clients) -> Statement {
        let at = clients
            .at
            .or_else(|| (self.rng.below(6) == 0).then(|| OneServer::Number(self.server())));
        let command = match &self.generators.queries {
            Some(queries) if self.rng.below(3) == 0 => {
                FileCommand::Query(queries(&mut self.random), clients.reading)
            }
            _ => FileCommand::Propose((self.generators.commands)(&mut self.random)),
        };
        Statement::TryCall { call: FileCall { at, command }, background: true }
    }

    fn server(&mut self) -> ServerId {
        ServerId(self.rng.within(1, self.servers))
    }
}
