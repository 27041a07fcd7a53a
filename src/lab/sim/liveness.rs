//! Every simulated world ends by repairing all faults and checking that the cluster works again.
//! This module generates those last statements.
//!
//! Every cluster must first elect a leader, accept a write, and converge. Each world then runs one
//! randomly chosen *trial*, a short scripted test of availability. Trials have tight time limits,
//! because some bugs make a cluster slow without making it wrong.
//!
//! In its trial, a cluster must do one of these things:
//!
//! - make progress while its leader can only send or only receive, while the leader's disk or state
//!   machine is stalled, or while a new server cannot write;
//! - transfer the leadership and take it back under load;
//! - keep its leader while its own writes saturate slow links;
//! - replace a removed leader without waiting for a timeout;
//! - refuse a change of members that would leave too few running servers.
//!
//! Nothing runs here: each method appends statements to the scenario.

use std::time::Duration;

use jangada_engine::internal::{Intervention, LinkSet, Rate};
use jangada_engine::{Consistency, Order, Servers};
use jangada_raft::ServerId;
use jangada_script::internal::{Clients, ClusterState, Expectation, Statement, Wait, Workload};
use jangada_storage::DiskFault;

use super::random::{SimRng, ms};
use super::{Fault, locks};

/// The usual time limit of an expectation.
pub(super) const WITHIN: Duration = Duration::from_secs(5);
/// How many times the final membership is ordered, because an order is refused while another change
/// is in progress.
const TRIES: usize = 4;

/// Generates the checks of a cluster that is healthy again.
pub(super) struct LivenessCheck<'a> {
    /// The voters that the cluster is to have.
    pub(super) voters: Vec<ServerId>,
    /// A server that does not exist yet.
    pub(super) new_server: ServerId,
    /// The kinds of faults that the world has.
    pub(super) faults: &'a [Fault],
    /// Whether the servers run Raft as in the paper, without extensions. Such a cluster would fail
    /// some of the trials, so it gets none.
    pub(super) paper: bool,
    /// Whether the world has clients that contend for locks.
    pub(super) has_locks: bool,
    pub(super) rng: &'a mut SimRng,
    /// The random numbers for `change_disks`, if the world may change disks.
    pub(super) disk_rng: Option<SimRng>,
    /// The checks so far.
    pub(super) statements: Vec<Statement>,
}

impl LivenessCheck<'_> {
    /// Returns the statements that end the world's scenario.
    pub(super) fn generate(mut self) -> Vec<Statement> {
        // Once the faults are repaired, the cluster must elect a leader and make progress.
        self.repair_faults();
        self.expect(ClusterState::Leader(None).within(WITHIN));
        self.expect(Expectation::Progress { within: WITHIN });
        self.restore_membership();

        // Let the followers catch up before any further server rejoins with an empty disk. A server
        // that rejoins cannot vote until it has recovered, so two at once may leave no quorum.
        self.expect(ClusterState::CaughtUp(Servers::Followers).within(WITHIN));
        // The leader has read its own disk to bring the followers up to date. It may have found
        // corruption there and failed, in which case it must rejoin as well.
        self.rejoin_corrupted_servers();
        self.expect(ClusterState::CaughtUp(self.required_servers()).within(WITHIN));
        self.expect(Expectation::Progress { within: WITHIN });
        self.wait(ms(100));

        if self.has_locks {
            // Check that a lock expires in time after its holder has stopped renewing it.
            self.statements.extend(locks::outlive_a_holder());
            self.expect(Expectation::Progress { within: WITHIN });
            self.wait(ms(100));
        }
        if let Some(mut rng) = self.disk_rng.take() {
            self.change_disks(&mut rng);
        }
        if !self.paper {
            self.trial();
        }

        // Once all clients have finished, the servers must agree, and the history must be
        // linearizable.
        self.statements.push(Statement::Wait(Wait::Jobs));
        if self.has_locks {
            self.statements.extend(locks::expect_all_free(self.faults));
        }
        self.expect(ClusterState::CaughtUp(self.required_servers()).within(WITHIN));
        self.expect(ClusterState::FilesEqual.within(WITHIN));
        self.expect(Expectation::Linearizable);
        self.statements
    }

    fn repair_faults(&mut self) {
        self.order(Order::Heal);
        self.order(Order::Speed { servers: Servers::All, latency: Duration::ZERO });
        self.order(Order::DiskFault { servers: Servers::All, fault: DiskFault::Mend });
        self.order(Order::ApplyLatency { servers: Servers::All, latency: Duration::ZERO });
        self.order(Order::ClockRate { servers: Servers::All, rate: 1.0 });
        self.order(Order::Resume(Servers::All));
        self.order(Order::Recover(Servers::All));
        self.rejoin_corrupted_servers();

        // Reset the timings only if a fault has changed them. New timings start every election
        // timer, and would hide a bug that has left one stopped.
        if self.faults.contains(&Fault::Retime) {
            self.order(Order::ElectionTimeout { min: ms(150), max: ms(350) });
            self.order(Order::Heartbeat(ms(50)));
        }
    }

    /// Returns the servers that must catch up: all members, unless disks may have lost data. In
    /// that case a server may detect the corruption only now and fail, so only the running
    /// followers are required.
    fn required_servers(&self) -> Servers {
        if self.faults.iter().any(|fault| fault.loses_data()) {
            Servers::Followers
        } else {
            Servers::All
        }
    }

    /// Lets the servers that have lost data rejoin with empty disks.
    fn rejoin_corrupted_servers(&mut self) {
        if self.faults.iter().any(|fault| fault.loses_data()) {
            self.order(Order::Rejoin(Servers::All));
        }
    }

    /// If faults may have changed the members, changes the voters to `self.voters`. This checks
    /// that any change in progress completes, and that the cluster can then complete another
    /// change.
    fn restore_membership(&mut self) {
        if !self.faults.iter().any(|fault| fault.changes_members()) {
            return;
        }
        let voters = self.voters.clone();
        for _ in 0..TRIES {
            self.attempt(Order::Members(voters.clone()));
            self.wait(ms(300));
        }
        self.expect(ClusterState::Members(voters).within(WITHIN));
    }

    /// Adds a random trial, or nothing if the cluster does not qualify for the chosen trial. Some
    /// trials need several voters. Others expect a particular leader, so they need a world without
    /// priorities, which would move the leadership.
    fn trial(&mut self) {
        let voters = self.voters.len();
        let leader_stays = !self.faults.contains(&Fault::Priority);
        let kind = match self.rng.below(10) {
            // A single voter always gets trial 7, `add_stalled_server`. That is the hardest one for
            // it: if the stalled server became a second voter, every quorum would need that server.
            _ if voters == 1 => 7,
            kind => kind,
        };
        match kind {
            0 if voters > 2 => self.survive_cut(Servers::All, Servers::Leader),
            1 if voters > 2 => self.survive_cut(Servers::Leader, Servers::All),
            2 if voters > 2 => self.survive_stall(Order::DiskStall(Servers::Leader)),
            3 if voters > 1 => self.survive_stall(Order::ApplyStall(Servers::Leader)),
            4 if voters > 1 && leader_stays => self.transfer_under_load(),
            5 if voters > 2 && leader_stays => self.transfer_to_unreachable_server(),
            6 if voters > 2 => self.remove_leader(),
            7 => self.add_stalled_server(),
            8 if voters > 2 => self.order_voters_that_are_down(),
            9 if leader_stays => self.saturate_links(),
            _ => {}
        }
    }

    /// Checks that a leader stays in place while its own writes saturate slow links, although its
    /// heartbeats queue behind the writes for longer than an election timeout.
    fn saturate_links(&mut self) {
        let (leader, _) = self.two_voters();
        self.attempt(Order::Transfer(Some(leader)));
        self.expect(ClusterState::Leader(Some(leader)).within(WITHIN));

        // Limit all links to 64 kbit/s, and start enough clients to saturate them.
        let narrow = Intervention::Rate { links: LinkSet::ALL, rate: Rate::new(64_000) };
        self.statements.push(Statement::Intervene(narrow));
        let clients = Clients {
            count: 32,
            time: ms(1500),
            every: ms(1),
            at: None,
            reading: Consistency::Linearizable,
            workload: Workload::Files,
        };
        self.statements.push(Statement::Clients(clients));

        // The limit of 1 ms leaves no time for an election: the server must lead at each moment.
        for _ in 0..3 {
            self.wait(ms(500));
            self.expect(ClusterState::Leader(Some(leader)).within(ms(1)));
        }
        self.order(Order::Heal);
    }

    /// Checks that the cluster makes progress while the links to or from its leader are cut.
    fn survive_cut(&mut self, from: Servers, to: Servers) {
        self.attempt(Order::Cut { from, to });
        self.expect(Expectation::Progress { within: WITHIN });
        self.order(Order::Heal);
    }

    /// Checks that the cluster makes progress after `order` has stalled the leader's disk or state
    /// machine. The leader must give way to a server that works.
    fn survive_stall(&mut self, order: Order) {
        self.attempt(order);
        self.expect(Expectation::Progress { within: WITHIN });

        // Setting the latencies ends the stall.
        self.order(Order::DiskLatency { servers: Servers::All, latency: Duration::ZERO });
        self.order(Order::ApplyLatency { servers: Servers::All, latency: Duration::ZERO });
    }

    /// Checks that two leadership transfers in a row succeed quickly, even under a heavy load of
    /// writes.
    fn transfer_under_load(&mut self) {
        let (first, second) = self.two_voters();
        self.order(Order::Delay {
            from: Servers::All,
            to: Servers::All,
            latency: ms(5),
            jitter: Duration::ZERO,
        });
        let clients = Clients {
            count: 4,
            time: ms(800),
            every: ms(1),
            at: None,
            reading: Consistency::Linearizable,
            workload: Workload::Files,
        };
        self.statements.push(Statement::Clients(clients));

        for server in [first, second] {
            // Give the current leader time to receive a response from every running follower.
            self.wait(ms(50));
            self.attempt(Order::Transfer(Some(server)));
            self.expect(ClusterState::Leader(Some(server)).within(ms(300)));
        }
        self.order(Order::Heal);
    }

    /// Checks that a leader keeps leading if the target of a leadership transfer cannot receive its
    /// messages.
    fn transfer_to_unreachable_server(&mut self) {
        let (leader, target) = self.two_voters();
        self.attempt(Order::Transfer(Some(leader)));
        self.expect(ClusterState::Leader(Some(leader)).within(WITHIN));
        self.order(Order::Cut { from: leader.into(), to: target.into() });
        self.attempt(Order::Transfer(Some(target)));
        // Wait for longer than an election timeout. The leader must then be in place at once.
        self.wait(ms(400));
        self.expect(ClusterState::Leader(Some(leader)).within(ms(1)));
        self.order(Order::Heal);
    }

    /// Checks that a leader that is removed transfers its leadership, so that the cluster has a
    /// new leader sooner than an election timeout would allow.
    fn remove_leader(&mut self) {
        self.attempt(Order::Remove(Servers::Leader));
        self.wait(ms(20));
        self.expect(ClusterState::Leader(None).within(ms(50)));
        // Progress gets the usual generous limit, because a client may first try many servers that
        // are not members.
        self.expect(Expectation::Progress { within: WITHIN });
    }

    /// Checks that the cluster makes progress while a new server's disk is stalled: first with that
    /// server as a learner, and then after the order to make it a voter.
    fn add_stalled_server(&mut self) {
        let server = self.new_server;
        self.attempt(Order::Add { server, learner: true });
        self.wait(ms(200));
        self.attempt(Order::DiskStall(server.into()));
        self.expect(Expectation::Progress { within: WITHIN });
        self.attempt(Order::Add { server, learner: false });
        self.wait(ms(200));
        self.expect(Expectation::Progress { within: WITHIN });
        self.order(Order::DiskLatency { servers: Servers::All, latency: Duration::ZERO });
    }

    /// Checks that the cluster keeps making progress after it is ordered to change to a set of
    /// voters that has no running quorum.
    fn order_voters_that_are_down(&mut self) {
        // Crash a minority. Then ask for the crashed servers plus one running server as the voters.
        let down = self.voters[..(self.voters.len() - 1) / 2].to_vec();
        let mut wanted = down.clone();
        wanted.push(self.voters[down.len()]);
        self.order(Order::Crash(down.clone().into()));
        self.wait(ms(1000));
        self.attempt(Order::Members(wanted));
        self.expect(Expectation::Progress { within: WITHIN });

        // Restart the crashed servers. Some may detect only now that their disks are corrupted, and
        // must rejoin with empty ones.
        self.order(Order::Recover(Servers::All));
        self.order(Order::Rejoin(Servers::All));
    }

    /// Returns a random voter and the next one in the list. They are the same if there is only one.
    fn two_voters(&mut self) -> (ServerId, ServerId) {
        let first = self.rng.below(self.voters.len() as u64) as usize;
        let second = (first + 1) % self.voters.len();
        (self.voters[first], self.voters[second])
    }

    /// Adds an order that must succeed.
    pub(super) fn order(&mut self, order: Order) {
        self.statements.push(Statement::Order(order));
    }

    /// Adds an order that may be refused.
    pub(super) fn attempt(&mut self, order: Order) {
        self.statements.push(Statement::Try(order));
    }

    pub(super) fn expect(&mut self, expectation: Expectation) {
        self.statements.push(Statement::Expect(expectation));
    }

    pub(super) fn wait(&mut self, time: Duration) {
        self.statements.push(Statement::Wait(Wait::Time(time)));
    }
}
