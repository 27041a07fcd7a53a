//! Every simulated world ends by repairing all faults and checking that the cluster works again.
//! This module generates those last statements.
//!
//! Every cluster must first elect a leader, accept a write, and converge. Each world then runs one
//! randomly chosen trial. It has tight time limits, because some bugs only cost time.
//!
//! In its trial, a cluster must do one of these things:
//!
//! - make progress while its leader can only send or only receive, while the leader's disk or state
//!   machine is stalled, or while a new server cannot write;
//! - transfer the leadership and take it back under load;
//! - keep its leader while its own writes saturate slow links;
//! - replace a removed leader without waiting for a timeout;
//! - refuse a change of members that would leave too few running servers.

use std::time::Duration;

use jangada_engine::internal::{Intervention, LinkSet, Rate};
use jangada_engine::{Consistency, Order, Servers};
use jangada_raft::ServerId;
use jangada_script::internal::{Clients, ClusterState, Expectation, Statement, Wait, Workload};
use jangada_storage::DiskFault;

use super::random::{SimRng, ms};
use super::{Fault, locks};

/// The usual time limit of an expectation.
const WITHIN: Duration = Duration::from_secs(5);
/// How many times the final membership is ordered, because an order is refused while another change
/// is in progress.
const TRIES: usize = 4;

/// Generates the checks of a cluster that is healthy again.
pub(super) struct LivenessCheck<'a> {
    /// The voters that the cluster is to have.
    pub(super) voters: Vec<ServerId>,
    /// A server that does not exist yet.
    pub(super) new_server: ServerId,
    pub(super) faults: &'a [Fault],
    /// Whether the servers run Raft as in the paper, which passes fewer of the trials.
    pub(super) paper: bool,
    pub(super) has_locks: bool,
    pub(super) rng: &'a mut SimRng,
    /// The checks so far.
    pub(super) statements: Vec<Statement>,
}

impl LivenessCheck<'_> {
    pub(super) fn generate(mut self) -> Vec<Statement> {
        // Once the faults are repaired, the cluster must elect a leader and make progress.
        self.repair_faults();
        self.expect(ClusterState::Leader(None).within(WITHIN));
        self.expect(Expectation::Progress { within: WITHIN });
        self.settle();

        // Wait for the followers first. While a server recovers from the loss of its disk, the loss
        // of another disk may leave no quorum.
        self.expect(ClusterState::CaughtUp(Servers::Followers).within(WITHIN));
        // The leader may have detected corruption in what it sent to the followers, and failed.
        self.replace_the_corrupted();
        self.expect(ClusterState::CaughtUp(self.required_servers()).within(WITHIN));
        self.expect(Expectation::Progress { within: WITHIN });
        self.wait(ms(100));

        if self.has_locks {
            self.statements.extend(locks::outlive_a_holder());
            self.expect(Expectation::Progress { within: WITHIN });
            self.wait(ms(100));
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
        let all = || Servers::All;
        let none = Duration::ZERO;
        self.order(Order::Heal);
        self.order(Order::Speed { servers: all(), latency: none });
        self.order(Order::DiskFault { servers: all(), fault: DiskFault::Mend });
        self.order(Order::ApplyLatency { servers: all(), latency: none });
        self.order(Order::ClockRate { servers: all(), rate: 1.0 });
        self.order(Order::Resume(all()));
        self.order(Order::Recover(all()));
        self.replace_the_corrupted();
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
    fn replace_the_corrupted(&mut self) {
        if self.faults.iter().any(|fault| fault.loses_data()) {
            self.order(Order::Rejoin(Servers::All));
        }
    }

    /// Checks that a membership change in progress completes, and another one as well.
    fn settle(&mut self) {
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

    /// Adds a random trial. Some need several voters, or a leadership that priorities do not move.
    fn trial(&mut self) {
        let voters = self.voters.len();
        let leader_stays = !self.faults.contains(&Fault::Priority);
        let kind = match self.rng.below(10) {
            // With a single voter, adding a stalled server is the hardest trial.
            _ if voters == 1 => 7,
            kind => kind,
        };
        match kind {
            0 if voters > 2 => self.cut(Servers::All, Servers::Leader),
            1 if voters > 2 => self.cut(Servers::Leader, Servers::All),
            2 if voters > 2 => self.stall(Order::DiskStall(Servers::Leader)),
            3 if voters > 1 => self.stall(Order::ApplyStall(Servers::Leader)),
            4 if voters > 1 && leader_stays => self.hand_over(),
            5 if voters > 2 && leader_stays => self.hand_over_in_vain(),
            6 if voters > 2 => self.remove_leader(),
            7 => self.add_stalled_server(),
            8 if voters > 2 => self.order_voters_that_are_down(),
            9 if leader_stays => self.fill_the_links(),
            _ => {}
        }
    }

    /// A leader must not be deposed by its own writes, although its heartbeats wait behind them for
    /// longer than an election timeout.
    fn fill_the_links(&mut self) {
        let (leader, _) = self.two_voters();
        self.attempt(Order::Transfer(Some(leader)));
        self.expect(ClusterState::Leader(Some(leader)).within(WITHIN));
        let narrow = Intervention::Rate { links: LinkSet::ALL, rate: Rate::new(64_000) };
        self.statements.push(Statement::Intervene(narrow));
        let reading = Consistency::Linearizable;
        let clients = Clients {
            count: 32,
            time: ms(1500),
            every: ms(1),
            at: None,
            reading,
            workload: Workload::Files,
        };
        self.statements.push(Statement::Clients(clients));
        for _ in 0..3 {
            self.wait(ms(500));
            self.expect(ClusterState::Leader(Some(leader)).within(ms(1)));
        }
        self.order(Order::Heal);
    }

    /// The cluster must make progress with one server less.
    fn cut(&mut self, from: Servers, to: Servers) {
        self.attempt(Order::Cut { from, to });
        self.expect(Expectation::Progress { within: WITHIN });
        self.order(Order::Heal);
    }

    /// A leader that is stalled must give way to a server that works.
    fn stall(&mut self, order: Order) {
        self.attempt(order);
        self.expect(Expectation::Progress { within: WITHIN });
        let servers = Servers::All;
        let latency = Duration::ZERO;
        self.order(Order::DiskLatency { servers: servers.clone(), latency });
        self.order(Order::ApplyLatency { servers, latency });
    }

    /// Leadership must move where it is ordered, even under a heavy load of writes.
    fn hand_over(&mut self) {
        let (from, to) = self.two_voters();
        let side = || Servers::All;
        let latency = ms(5);
        let jitter = Duration::ZERO;
        self.order(Order::Delay { from: side(), to: side(), latency, jitter });
        let reading = Consistency::Linearizable;
        let clients = Clients {
            count: 4,
            time: ms(800),
            every: ms(1),
            at: None,
            reading,
            workload: Workload::Files,
        };
        self.statements.push(Statement::Clients(clients));
        for server in [from, to] {
            // By then the leader has heard from everyone who answers.
            self.wait(ms(50));
            self.attempt(Order::Transfer(Some(server)));
            self.expect(ClusterState::Leader(Some(server)).within(ms(300)));
        }
        self.order(Order::Heal);
    }

    /// A leader must keep leading if the target of a leadership transfer cannot receive its
    /// messages.
    fn hand_over_in_vain(&mut self) {
        let (leader, heir) = self.two_voters();
        self.attempt(Order::Transfer(Some(leader)));
        self.expect(ClusterState::Leader(Some(leader)).within(WITHIN));
        self.order(Order::Cut { from: leader.into(), to: heir.into() });
        self.attempt(Order::Transfer(Some(heir)));
        self.wait(ms(400));
        self.expect(ClusterState::Leader(Some(leader)).within(ms(1)));
        self.order(Order::Heal);
    }

    /// A leader that is removed must hand over, so that nobody waits for an election timeout.
    fn remove_leader(&mut self) {
        self.attempt(Order::Remove(Servers::Leader));
        self.wait(ms(20));
        self.expect(ClusterState::Leader(None).within(ms(50)));
        // A client may first try many servers that are not members.
        self.expect(Expectation::Progress { within: WITHIN });
    }

    /// The cluster must not wait for a new server that has not caught up.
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

    /// The cluster must keep making progress after it is ordered to change to voters of which too
    /// many are down.
    fn order_voters_that_are_down(&mut self) {
        let down = self.voters[..(self.voters.len() - 1) / 2].to_vec();
        let mut wanted = down.clone();
        wanted.push(self.voters[down.len()]);
        self.order(Order::Crash(down.clone().into()));
        self.wait(ms(1000));
        self.attempt(Order::Members(wanted));
        self.expect(Expectation::Progress { within: WITHIN });
        // Some servers may detect only now that their disks are corrupted.
        self.order(Order::Recover(Servers::All));
        self.order(Order::Rejoin(Servers::All));
    }

    fn two_voters(&mut self) -> (ServerId, ServerId) {
        let first = self.rng.below(self.voters.len() as u64) as usize;
        let second = (first + 1) % self.voters.len();
        (self.voters[first], self.voters[second])
    }

    /// Adds an order that must succeed.
    fn order(&mut self, order: Order) {
        self.statements.push(Statement::Order(order));
    }

    /// Adds an order that may be refused.
    fn attempt(&mut self, order: Order) {
        self.statements.push(Statement::Try(order));
    }

    fn expect(&mut self, expectation: Expectation) {
        self.statements.push(Statement::Expect(expectation));
    }

    fn wait(&mut self, time: Duration) {
        self.statements.push(Statement::Wait(Wait::Time(time)));
    }
}
