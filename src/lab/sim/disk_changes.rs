//! The faults of a world lose data only on a fixed minority of the servers, because their timing is
//! fixed in advance. An operator can do more, by waiting for the cluster between two steps. So
//! after their faults, some worlds do one of these things under load:
//!
//! - They replace the disk of every voter in turn, while other servers fail.
//! - They roll the disk of a voter back to an older copy. The leader must notice that, or else it
//!   would never send the lost entries again.
//! - They let a voter and its clone take turns, which rolls the disk back each time.
//!
//! Nothing runs here: each method appends statements to the scenario.

use jangada_engine::internal::Intervention;
use jangada_engine::{Consistency, Order, Servers};
use jangada_raft::ServerId;
use jangada_script::internal::{Clients, ClusterState, Expectation, Statement, Workload};
use jangada_storage::DiskFault;

use super::faults::on_disk;
use super::liveness::{LivenessCheck, WITHIN};
use super::random::{SimRng, ms};

/// The disks change in one of this many worlds that allow it.
const EVERY: u64 = 2;

impl LivenessCheck<'_> {
    /// Perhaps changes disks. `rng` is a stream of its own, so the rest of the world is unaffected.
    pub(super) fn change_disks(&mut self, rng: &mut SimRng) {
        // A fault may have left corruption that no server has come across yet. Together with
        // another disk, that could be a majority.
        let may_be_corrupted = self.faults.iter().any(|fault| fault.loses_data());
        if self.voters.len() < 3 || may_be_corrupted || rng.below(EVERY) != 0 {
            return;
        }

        let server = *rng.choose(&self.voters);
        match rng.below(4) {
            0 => self.swap_disks(server, 1, rng),
            1 => self.swap_disks(server, rng.within(2, 5), rng),
            _ => {
                let mut remaining = self.voters.clone();
                while !remaining.is_empty() {
                    let next = remaining.remove(rng.below(remaining.len() as u64) as usize);
                    self.replace_disk(next, rng);
                }
            }
        }
    }

    /// Replaces the disk of a server, disturbs its recovery, and waits until it has recovered.
    fn replace_disk(&mut self, server: ServerId, rng: &mut SimRng) {
        self.add_load();
        self.wait(rng.millis(1, 100));
        self.order(Order::Crash(server.into()));
        self.order(on_disk(server.into(), DiskFault::Destroy));
        self.wait(rng.millis(1, 300));
        self.order(Order::Rejoin(server.into()));

        // Slow links make the recovery last long enough to be interrupted at each of its steps.
        let latency = rng.millis(1, 20);
        self.order(Order::Speed { servers: Servers::All, latency });
        self.wait(rng.millis(1, 200));
        let other = Servers::from(*rng.choose(&self.voters));
        self.attempt(match rng.below(5) {
            0 => Order::Crash(Servers::Leader),
            1 => Order::Crash(other),
            2 => Order::Crash(Servers::All),
            3 => Order::Partition(vec![other]),
            _ => Order::Timeout(other),
        });
        self.wait(rng.millis(1, 600));

        self.order(Order::Heal);
        self.order(Order::Speed { servers: Servers::All, latency: ms(0) });
        self.order(Order::Recover(Servers::All));
        // The server asks for its recovery entry when it first hears from a leader. So it has
        // recovered once it has caught up again with a later write.
        self.expect_all_follow();
        self.expect_all_follow();
    }

    /// Copies the disk of a server, and then swaps the disk and its copy this many times.
    fn swap_disks(&mut self, server: ServerId, count: u64, rng: &mut SimRng) {
        // The first swap makes the copy.
        for _ in 0..=count {
            self.add_load();
            self.wait(rng.millis(1, 200));
            self.order(Order::Crash(server.into()));
            // The server may have stored entries that only a bare majority has. To forget those
            // would be unsafe, so let the other servers catch up first.
            self.expect_all_follow();
            self.statements.push(Statement::Intervene(Intervention::SwapDisks(server.into())));
            self.order(Order::Recover(server.into()));
        }
        self.expect_all_follow();
    }

    /// Expects that a new write is committed, and that all running members apply it.
    fn expect_all_follow(&mut self) {
        self.expect(Expectation::Progress { within: WITHIN });
        self.expect(ClusterState::CaughtUp(Servers::Followers).within(WITHIN));
    }

    fn add_load(&mut self) {
        let reading = Consistency::Linearizable;
        let workload = Workload::Files;
        let clients =
            Clients { count: 2, time: ms(600), every: ms(30), at: None, reading, workload };
        self.statements.push(Statement::Clients(clients));
    }
}
