//! This activity of the simulation runs a service that embeds jangada as a library. Its nodes
//! replicate a *ledger*, an append-only list of numbers, in memory or on disk. They form a separate
//! cluster on a separate network, beside the simulation's main cluster.
//!
//! Two simulated clients (`user`) append, read and watch. Meanwhile the `operator` restarts and
//! upgrades the programs that embed the nodes, and changes the members. At the end, the state is
//! [saved and restored](backups). If the ledger is on disk, one node's database is then corrupted.

mod backups;
mod disk_ledger;
mod ledger;
mod program;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use jangada_node::{ChangeKind, Consistency, Node, OnDisk};
use tokio::time::{sleep, timeout};
use tokio::try_join;

use self::disk_ledger::DiskLedger;
use self::ledger::{Answers, AnyLedger, Ledger};
use self::program::{Program, admin_address, peer_address};
use crate::cluster::Cluster;
use crate::cluster::machine::Signal;
use crate::cluster::waiting::eventually;
use crate::drive::Drive;
use crate::network::{Effect, Hosts, Network};
use crate::random::Rng;
use crate::setup::TOKEN;
use crate::violation::{Check, Violation, ensure};

/// How long a simulated client waits for a response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The time after its start within which a node must detect that its database is corrupted.
const DETECTION_TIME: Duration = Duration::from_secs(30);

/// A cluster of nodes that replicate the ledger `M`, with its simulated clients.
struct Service<'a, M: AnyLedger> {
    /// The simulation's main cluster, which provides the trace, the event counts and the clock.
    cluster: &'a Cluster,
    network: Network,
    /// The initial members, and then one spare program that may join and leave.
    programs: Vec<Program<M>>,
    /// The responses that the clients have received so far.
    answers: RefCell<Answers>,
    /// The clients run until the operator clears this flag.
    is_in_use: Cell<bool>,
}

/// The ways to read the ledger.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Read {
    Linearizable,
    /// A read with `long_query`, the method for slow queries. It must be up to date, too.
    Long,
    Stale,
}

/// Runs the activity, with a ledger in memory or on disk.
pub(crate) async fn service(cluster: &Cluster, rng: &mut Rng) -> Check {
    if rng.chance(0.5) {
        return Service::<Ledger>::run(cluster, rng).await?.stop().await;
    }
    let service = Service::<OnDisk<DiskLedger>>::run(cluster, rng).await?;
    service.corrupt_a_database(rng).await?;
    service.stop().await
}

impl Service<'_, OnDisk<DiskLedger>> {
    /// Corrupts a row in the database of one node. That node must stop, and the other nodes must
    /// keep serving. Does nothing with fewer than three nodes, or with an empty ledger.
    async fn corrupt_a_database(&self, rng: &mut Rng) -> Check {
        if self.founders().len() < 3 || self.read_everywhere().await?.is_empty() {
            return Ok(());
        }

        // A node detects the corruption because its state differs from that of the other nodes. But
        // such a node does not stop if the others run a later build of the program. So first
        // restart all nodes with the same build.
        self.restart(self.founders(), rng).await?;
        self.read_everywhere().await?;

        let program = rng.pick(self.founders());
        program.stop(Signal::Terminate).await?;
        let corrupted = DiskLedger::corrupt(program.database.path())
            .map_err(|error| Violation::new("acknowledged_change_is_made", error.to_string()))?;
        program.start(self.cluster, &self.network, rng).await?;

        let node = program.node().expect("invariant: it was just started");
        // `failure` is the node's error message, or `Err` if the node has not failed in time.
        let failure = timeout(DETECTION_TIME, node.failed()).await.map(|it| it.to_string());
        // If the database was behind the node's snapshot, the node has rebuilt it from the
        // snapshot, and no corruption is left to detect.
        let keeps_running = failure.is_err();
        if keeps_running && DiskLedger::has_replaced(program.database.path(), corrupted) {
            self.cluster.count("corrupted databases replaced");
            return self.read_everywhere().await.map(drop);
        }

        let is_detected = failure.as_ref().is_ok_and(|it| it.contains("the records of `ledger`"));
        ensure!(is_detected, "divergence_is_detected", "node {} ends with {failure:?}", program.id);
        self.cluster.count("corrupted databases");
        // `stop` returns the node's failure as a violation, but here that failure is expected.
        _ = program.stop(Signal::Kill).await;
        self.read_everywhere().await.map(drop)
    }
}

impl<'a, M: AnyLedger> Service<'a, M> {
    /// Starts the service, runs two clients and the operator concurrently, and then tests a backup
    /// and its restore. Returns the service, which is still running.
    async fn run(cluster: &'a Cluster, rng: &mut Rng) -> Check<Self> {
        let service = Self::start(cluster, rng).await?;
        let first_user = service.user(rng.fork());
        let second_user = service.user(rng.fork());
        try_join!(biased; first_user, second_user, service.operator(rng))?;
        let ledger = service.read_everywhere().await?;
        service.save_and_restore(&ledger, rng).await?;
        Ok(service)
    }

    async fn stop(&self) -> Check {
        for program in &self.programs {
            program.stop(Signal::Terminate).await?;
        }
        Ok(())
    }

    /// Bootstraps a cluster of one or three initial members. The spare program is installed, but
    /// not started.
    async fn start(cluster: &'a Cluster, rng: &mut Rng) -> Check<Self> {
        let founders = *rng.pick(&[1, 3, 3]);
        let bucket = Arc::default();
        let service = Service {
            cluster,
            network: Network::new(rng.fork()),
            programs: (1..=founders + 1)
                .map(|id| Program::new(id, founders, Arc::clone(&bucket), rng))
                .collect(),
            answers: RefCell::default(),
            is_in_use: Cell::new(true),
        };
        for program in service.founders() {
            program.start(cluster, &service.network, rng).await?;
        }
        Ok(service)
    }

    /// Returns the programs of the initial members, which are all but the spare.
    fn founders(&self) -> &[Program<M>] {
        &self.programs[..self.programs.len() - 1]
    }

    /// Returns the node of a random initial member. All of them must be running.
    fn running_founder(&self, rng: &mut Rng) -> Rc<Node<M>> {
        rng.pick(self.founders()).node().expect("invariant: the operator has restarted it")
    }

    /// Acts as a client, which appends, reads and watches at random nodes.
    async fn user(&self, mut rng: Rng) -> Check {
        while self.is_in_use.get() {
            sleep(rng.millis(1..150)).await;
            let Some(node) = rng.pick(&self.programs).node() else { continue };
            match rng.below(10) {
                0..6 => self.append(&node, rng.seed()).await?,
                6 => self.read(&node, Read::Linearizable).await?,
                7 => self.read(&node, Read::Long).await?,
                8 => self.read(&node, Read::Stale).await?,
                _ => timeout(rng.millis(0..1000), self.watch(&node)).await.unwrap_or(Ok(()))?,
            }
        }
        Ok(())
    }

    /// Appends `value`, which must land after every value that a client has already seen.
    async fn append(&self, node: &Node<M>, value: u64) -> Check {
        let known = self.answers.borrow().length();
        let reply = node.client().with_timeout(TIMEOUT).propose(value).await;
        self.cluster.note(format_args!("node {} appends {value}: {reply:?}", node.id()));
        match reply {
            Ok((position, _)) => {
                ensure!(position >= known, "answer_matches_a_state", "{value} is before {known}");
                self.cluster.count("commands of nodes");
                self.answers.borrow_mut().seen.insert((position, value));
            }
            Err(error) if error.may_have_applied() => {}
            Err(_) => _ = self.answers.borrow_mut().refused.insert(value),
        }
        Ok(())
    }

    /// Reads the ledger. Unless the read is stale, it must include every value that a client has
    /// already seen.
    async fn read(&self, node: &Node<M>, read: Read) -> Check {
        let known = self.answers.borrow().length();
        let client = node.client().with_timeout(TIMEOUT);
        let answer = match read {
            Read::Linearizable => client.query(()).await,
            Read::Long => client.long_query(()).await,
            Read::Stale => client.query_with((), Consistency::Stale).await,
        };
        let Ok(ledger) = answer else { return Ok(()) };
        let is_fresh = read == Read::Stale || ledger.len() >= known;
        ensure!(is_fresh, "answer_matches_a_state", "{ledger:?} has fewer than {known} values");
        self.answers.borrow_mut().seen.extend(ledger.into_iter().enumerate());
        Ok(())
    }

    /// Reads the ledger, and then watches its changes. Each appended value must arrive with the
    /// next position, without gaps.
    async fn watch(&self, node: &Node<M>) -> Check {
        let read = node.client().query_with_index((), Consistency::Stale).await;
        let Ok((ledger, index)) = read else { return Ok(()) };
        let mut changes = node.client().watch(index + 1);
        let mut next_position = ledger.len();
        while let Ok(change) = changes.recv().await {
            let ChangeKind::Command { command, reply: (position, _), .. } = change.kind else {
                continue;
            };
            ensure!(
                position == next_position,
                "watch_misses_nothing",
                "position {position} comes for {next_position}"
            );
            self.answers.borrow_mut().seen.insert((position, command));
            next_position += 1;
        }
        Ok(())
    }

    /// Causes a few restarts, faults and administrative changes, and then stops the clients.
    async fn operator(&self, rng: &mut Rng) -> Check {
        for _ in 0..rng.range(2..8) {
            sleep(rng.millis(0..700)).await;
            let program = rng.pick(self.founders());
            let node = self.running_founder(rng);
            let note = |what| self.cluster.note(format_args!("node {}: {what}", program.id));
            match rng.below(8) {
                0 => self.restart(self.founders(), rng).await?,
                1..3 => self.restart(std::slice::from_ref(program), rng).await?,
                3 => {
                    let effect = *rng.pick(&[Effect::Cut, Effect::Reset(0.3)]);
                    note(format!("{effect:?}"));
                    let _fault = self.network.between(Hosts::only(program.id), Hosts::ALL, effect);
                    sleep(rng.millis(0..2000)).await;
                }
                4 => note(format!("is to lead: {:?}", node.transfer_leadership(program.id).await)),
                5 => note(format!("a snapshot at {}: {:?}", node.id(), node.snapshot().await)),
                _ => self.change_members(&node, rng).await?,
            }
        }
        self.is_in_use.set(false);
        Ok(())
    }

    /// Stops these programs and starts them again, as one of two builds of the executable. If the
    /// build has changed, each node must first verify that the new build computes the same state.
    async fn restart(&self, programs: &[Program<M>], rng: &mut Rng) -> Check {
        let signal = *rng.pick(&[Signal::Terminate, Signal::Kill, Signal::PowerOff]);
        let build = format!("build {}", rng.below(2));
        for program in programs {
            self.cluster.note(format_args!("node {} gets {signal:?}, and {build}", program.id));
            if signal == Signal::PowerOff {
                // Let the power fail within the next few disk operations of the running node.
                program.drive.fail_after(rng.below(20));
                sleep(rng.millis(0..200)).await;
            }
            program.stop(signal).await?;
            // This text file stands in for the executable, so another text is another build.
            program.drive.write_text(Drive::PROGRAM, &build);
        }
        for program in programs {
            sleep(rng.millis(1..1000)).await;
            program.start(self.cluster, &self.network, rng).await?;
        }
        Ok(())
    }

    /// Adds the spare program to the cluster, or removes it if it is a member. The change is
    /// requested at the node `at`.
    async fn change_members(&self, at: &Node<M>, rng: &mut Rng) -> Check {
        let spare = &self.programs[self.founders().len()];
        let id = spare.id;
        let joins = spare.node().is_none();
        self.cluster.note(format_args!("node {id} {}", if joins { "joins" } else { "leaves" }));
        if joins {
            spare.start(self.cluster, &self.network, rng).await?;
        }
        let change = async || {
            if joins {
                at.add_member(id, peer_address(id)).await.map_err(|it| it.to_string())
            } else {
                at.remove_member(id).await.map_err(|it| it.to_string())
            }
        };
        eventually("members_change", change).await?;
        if joins { Ok(()) } else { spare.stop(Signal::Terminate).await }
    }

    /// Reads the ledger at each running node, and checks it against all responses that the clients
    /// have received. Returns the ledger that was read last.
    async fn read_everywhere(&self) -> Check<Vec<u64>> {
        let mut ledger = Vec::new();
        for node in self.programs.iter().filter_map(Program::node) {
            let read = async || {
                self.ask(node.id().0, "GET", "/readyz", Bytes::new()).await?;
                node.client().query(()).await.map_err(|it| format!("{}: {it}", node.id()))
            };
            ledger = eventually("heals", read).await?;
            self.answers.borrow().check(&ledger)?;
        }
        Ok(ledger)
    }

    /// Sends a request to the admin port of a node, and returns the body of the response. Fails
    /// unless the status is 2xx.
    async fn ask(&self, id: u64, method: &str, target: &str, body: Bytes) -> Result<Bytes, String> {
        let request = Request::builder().method(method).uri(target);
        let request = request.header("authorization", format!("Bearer {TOKEN}")).body(body);
        let request = request.expect("invariant: the request is well formed");
        match self.network.send(admin_address(id), |_| request).await {
            Ok(response) if response.status().is_success() => Ok(response.into_body()),
            other => Err(format!("node {id} answers {method} {target} with {other:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use jangada_engine::{ClockKind, run};

    use super::*;
    use crate::journal::Journal;
    use crate::setup::Setup;

    /// Runs a test with a cluster that has no servers.
    pub(super) fn simulate(seed: u64, test: impl AsyncFnOnce(&Cluster, &mut Rng) -> Check) {
        let work = async {
            let rng = &mut Rng::new(seed);
            let setup = Setup::random(rng);
            let network = Network::new(rng.fork());
            test(
                &Cluster::new(setup, network, Rc::new(Journal::new(None)), crate::archive::bucket),
                rng,
            )
            .await
        };
        run(ClockKind::Virtual, Box::pin(work)).unwrap().unwrap();
    }

    #[test]
    fn a_ledger_on_disk_survives_its_operator_and_a_corrupted_row() {
        simulate(1, async |cluster, rng| {
            let service = Service::<OnDisk<DiskLedger>>::run(cluster, rng).await?;
            service.corrupt_a_database(rng).await?;
            assert_eq!(service.founders().iter().filter_map(Program::node).count(), 2);
            service.stop().await
        });
    }
}
