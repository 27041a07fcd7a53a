//! The statement `clients` starts simulated clients, which use a few shared files at random for a
//! given time.
//!
//! Their commands are generated from the seed. Every line that they append is unique, so that the
//! linearizability check can tell which writes a read has seen. The clients retry, give up early,
//! ask servers that do not lead, and send requests twice. It does not matter whether they are
//! refused, only that the responses are correct.
//!
//! This file has the default workload. The submodule `contenders` has clients that compete for
//! locks, and `all_commands` has clients that use every command of the file store.

mod all_commands;
pub(super) mod contenders;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use jangada_engine::internal::prelude::*;
use jangada_engine::{Consistency, Recorder};
use jangada_files::CHUNK_BYTES;
use jangada_raft::{ServerId, Time};
use jangada_script::internal::{Clients, Workload};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::caller::Caller;
use super::failure::Failure;
use super::{Cluster, Runner};
use all_commands::AllCommands;
use contenders::Contender;

/// The files that the clients share.
const NAMES: [&str; 5] = ["ants", "bees", "cats", "dogs", "eels"];
/// The name of a file that is longer than one upload chunk. It is always replaced as a whole.
const LARGE: &str = "flock";
/// Each command is chosen by a random number below 1000. The numbers in this range choose a read
/// with the client's configured consistency.
const READS: Range<u64> = 450..750;
const LINEARIZABLE: Consistency = Consistency::Linearizable;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(4);

/// One simulated client. The other workloads use it too, for pacing and for random choices.
pub(super) struct WorkloadClient {
    pub(super) caller: Caller,
    /// The cluster's event recorder, through which a client reports to the invariant monitor.
    pub(super) recorder: Recorder,
    rng: ChaCha8Rng,
    /// How many servers the cluster started with.
    servers: u64,
    /// Whether the `clients` statement has directed this client at a single server.
    pinned: bool,
    /// The time after which the client starts no further command.
    ends_at: Time,
    /// The average pause between two commands.
    every: Duration,
    /// The consistency of the client's reads.
    pub(super) reading: Consistency,
}

impl<C: Cluster> Runner<C> {
    /// Executes `clients`: starts each simulated client as a background job.
    pub(super) fn start_clients(&mut self, clients: &Clients) -> Result<(), Failure> {
        let clock = self.cluster.clock();
        let servers = self.founders;
        let at = self.resolve_one(clients.at)?;
        let model = if clients.workload == Workload::All { Some(self.model()?) } else { None };
        self.jobs.extend_clients_end(clock.now() + clients.time);

        for _ in 0..clients.count {
            let number = self.jobs.register()?;
            let mut client = self.cluster.client();
            client.set_timeout(COMMAND_TIMEOUT);
            client.duplicate_requests();
            if let Some(server) = at {
                client = client.at(server);
            }

            // Each client has its own stream of random numbers. The seed is inverted, so that the
            // streams differ from any that use the cluster's seed directly.
            let mut rng = ChaCha8Rng::seed_from_u64(!self.cluster.seed());
            rng.set_stream(number);
            let client = WorkloadClient {
                caller: Caller { client, number, ..self.caller(None)? },
                recorder: self.cluster.events().clone(),
                rng,
                servers,
                pinned: at.is_some(),
                ends_at: clock.now() + clients.time,
                every: clients.every,
                reading: clients.reading,
            };

            // There is a model only for the workload that uses all commands.
            match (clients.workload, model.clone()) {
                (_, Some(model)) => self.jobs.spawn(AllCommands::new(client, model).run()),
                (Workload::Locks(ttl), _) => self.jobs.spawn(Contender::new(client, ttl).run()),
                _ => self.jobs.spawn(client.run()),
            }
        }
        Ok(())
    }
}

impl WorkloadClient {
    /// Runs the default workload until the client's time is up.
    async fn run(mut self) {
        for turn in 0_u64.. {
            if !self.pause().await {
                return;
            }
            let timeout = self.random_timeout();
            let command = self.run_random_command(turn);
            let _ = tokio::time::timeout(timeout, command).await;
        }
    }

    /// Waits before the next command. Returns whether the client should continue.
    pub(super) async fn pause(&mut self) -> bool {
        // The pause is random, up to twice the average, so that the clients do not run in lockstep.
        let range = 2 * self.every.as_nanos() as u64 + 1;
        let pause = Duration::from_nanos(self.rng.next_u64() % range);
        self.caller.clock.sleep(pause).await;
        self.caller.clock.now() < self.ends_at
    }

    /// Returns how long the client waits for the answer to the next command. One command in 16 is
    /// abandoned after less than 30 ms.
    pub(super) fn random_timeout(&mut self) -> Duration {
        match self.random_below(16) {
            0 => Duration::from_millis(self.random_below(30)),
            // Impose no limit, because the client's own timeout should end every command. If a
            // command hangs anyway, `wait jobs` reports that.
            _ => Duration::MAX,
        }
    }

    /// Returns a caller for the next command. Sometimes it asks only one random server, which may
    /// not be the leader.
    pub(super) fn random_caller(&mut self) -> Caller {
        match self.random_below(4) {
            0 if !self.pinned => {
                let server = ServerId(1 + self.random_below(self.servers));
                Caller { client: self.caller.client.at(server), ..self.caller.clone() }
            }
            _ => self.caller.clone(),
        }
    }

    /// Runs one random command. `turn` counts this client's commands, and makes the written line
    /// unique.
    async fn run_random_command(&mut self, turn: u64) {
        let file = self.random_name();
        let replace = self.random_below(2) == 0;
        let other = self.random_name();
        let mut choice = self.random_below(1000);
        // A client that is pinned to a deposed leader can test whether that server returns outdated
        // data. But a write to that server would leave the client waiting instead of reading. So
        // half of the pinned clients only read.
        let only_reads = self.pinned && self.caller.number.is_multiple_of(2);
        if only_reads {
            choice = READS.start;
        }
        let line = Bytes::from(format!("{}.{turn}\n", self.caller.number));
        let caller = self.random_caller();

        // The results can be dropped, because the caller records them in the history.
        match choice {
            0..380 => drop(caller.append_data(file, line.into()).await),
            // Read the file, and append only if it has not changed since.
            380..420 => {
                if let Ok(seen) = self.caller.read(file, LINEARIZABLE, |_| Ok(())).await {
                    drop(caller.append_if(&seen, line).await);
                }
            }
            420..450 if file != other => drop(caller.append_both([file, other], &line).await),
            // `append_both` needs two different files, so skip this turn.
            420..450 => {}
            _ if READS.contains(&choice) => {
                let seen = caller.read(file, self.reading, |_| Ok(())).await;
                // A stale read is not in the history, so verify its result separately.
                if let (Ok(seen), Consistency::Stale) = (seen, self.reading) {
                    self.caller.check_stale(&seen).await;
                }
            }
            750..850 => drop(caller.create(file, line.into(), replace).await),
            850..900 => drop(caller.delete(file).await),
            900..950 if file != other => drop(caller.rename(file, other).await),
            900..998 => drop(caller.client.list().await),
            998 => drop(caller.read(LARGE, LINEARIZABLE, |_| Ok(())).await),
            _ => {
                // Replace the large file with repetitions of the unique line. No two versions then
                // share a chunk, so a read that mixes two versions matches neither of them.
                let size = CHUNK_BYTES + 1 + line.len();
                let mut content = line.repeat(size.div_ceil(line.len()));
                content.truncate(size);
                let replace = true;
                drop(caller.create(LARGE, Bytes::from(content).into(), replace).await);
            }
        }
    }

    fn random_name(&mut self) -> &'static str {
        NAMES[self.random_below(NAMES.len() as u64) as usize]
    }

    pub(super) fn random_below(&mut self, limit: u64) -> u64 {
        self.rng.next_u64() % limit
    }
}
