//! These faults of the simulation take several coordinated orders. They depose a leader without its
//! knowledge while clients still use it, deliver responses after a restart, and crash servers
//! during snapshots.

use std::time::Duration;

use jangada_engine::{Consistency, Order, Servers};
use jangada_raft::ServerId;
use jangada_script::internal::{Clients, OneServer, Statement, Workload};
use jangada_storage::DiskFault;

use super::Fault;
use super::faults::{FaultInjector, on_disk};
use super::random::ms;

/// The most clients in bursts at a time, because the number of background jobs is limited.
const MAX_BURST_CLIENTS: u64 = 48;
/// How long a client that uses only one server may keep waiting for an answer after its burst has
/// ended.
const LINGERS: Duration = Duration::from_secs(6);

impl FaultInjector<'_> {
    /// Adds many clients for a short time, because a state that is wrong only briefly must be read
    /// at that moment. The clients use any server that responds, or only the server `at`.
    fn add_client_burst(
        &mut self,
        count: u64,
        at: Option<ServerId>,
        from: Duration,
        time: Duration,
    ) {
        // Skip the burst if too many clients would run at once. Clients that try one server after
        // another may keep running until the end of the world.
        let ends = if at.is_some() { from + time + LINGERS } else { Duration::MAX };
        let overlapping = self.bursts.iter().filter(|(start, end, _)| *start < ends && from < *end);
        let running: u64 = overlapping.map(|(_, _, count)| count).sum();
        if running + count > MAX_BURST_CLIENTS {
            return;
        }
        self.bursts.push((from, ends, count));

        let every = self.rng.millis(4, 16);
        let reading = if self.leases && self.rng.below(4) > 0 {
            Consistency::Lease
        } else {
            Consistency::Linearizable
        };
        let at = at.map(OneServer::Number);
        self.script.add(
            from,
            Statement::Clients(Clients {
                count,
                time,
                every,
                at,
                reading,
                workload: Workload::Files,
            }),
        );
    }

    /// Deposes a leader without its knowledge, while clients use it and a possible successor; then
    /// reconnects it (TRAPS 25, 26 and 29). With late answers, the leader receives replies that
    /// were sent before it was deposed, or in an earlier term (TRAPS 19 and 23).
    pub(super) fn depose(&mut self, fault: Fault, at: Duration) {
        // Make a known server the leader, so that the later orders can name it.
        // `heir` is its possible successor.
        let old = ServerId(self.rng.within(1, self.founders));
        let others: Vec<_> = (1..=self.founders).map(ServerId).filter(|id| *id != old).collect();
        let heir = if others.is_empty() { old } else { *self.rng.choose(&others) };
        self.script.order(at, Order::Transfer(Some(old)));
        let leads = at + self.rng.millis(50, 200);

        // Decide when the leader is cut off, and whether it cannot receive (`deaf`) or cannot send
        // (`mute`).
        let mut lost = leads + self.rng.millis(20, 150);
        let mut deaf = true;
        let mut mute = self.rng.below(2) == 0;
        if fault == Fault::LateAnswers {
            // The late answers reach the leader in the same term, or after the servers that answer
            // in time have elected it again.
            deaf = others.len() > 1 && self.rng.below(2) == 0;
            mute |= deaf;
            let (from, latency) = if deaf {
                let few = others[..self.minority() as usize].to_vec();
                (Servers::Only(few), self.rng.millis(200, 900))
            } else {
                (Servers::All, self.rng.millis(150, 320))
            };
            let to = old.into();
            let jitter = Duration::ZERO;
            self.script.add_fault(leads, fault, Order::Delay { from, to, latency, jitter });
            if deaf {
                lost += self.rng.millis(100, 300);
                self.script.order(lost, Order::Timeout(old.into()));
                lost += self.rng.millis(5, 50);
            } else {
                lost += latency;
            }
        }

        if deaf {
            self.script.add_fault(lost, fault, Order::Cut { from: Servers::All, to: old.into() });
        }
        if mute {
            self.script.order(lost, Order::Cut { from: old.into(), to: Servers::All });
        }

        // Keep clients busy until the leader is reconnected.
        let time = self.rng.millis(200, 700);
        let back = lost + time;
        self.add_client_burst(4, Some(old), leads, back - leads);
        match self.rng.below(3) {
            // The entries that the old leader accepts but cannot commit make its log the longest.
            0 => self.add_client_burst(12, Some(old), lost, ms(200)),
            _ => self.add_client_burst(4, Some(heir), lost, time),
        }

        // The successor starts an election during a round of heartbeats, or just after it.
        let soon = lost + self.rng.millis(0, 60);
        match self.rng.below(5) {
            0 if !mute => self.script.order(soon, Order::Transfer(Some(heir))),
            0 | 1 => self.script.order(soon, Order::Timeout(heir.into())),
            2 if !others.is_empty() => {
                self.script.order(soon, Order::Crash(others.clone().into()));
                self.script.order(soon, Order::Recover(others.into()));
                self.script.order(soon + self.rng.millis(1, 20), Order::Timeout(heir.into()));
            }
            3 => {
                self.script.order(soon, Order::Pause(old.into()));
                self.script.order(back, Order::Resume(old.into()));
            }
            _ => {}
        }

        self.return_to_the_others(old, back);
    }

    /// Heals all links. The server that was cut off stands for election at once, misses some of the
    /// messages to it, or restarts.
    fn return_to_the_others(&mut self, server: ServerId, at: Duration) {
        let kind = self.rng.below(4);
        if kind == 0 {
            // The server stands both before and after the healing, in case the others have reached
            // a later term meanwhile.
            self.script.order(at, Order::Timeout(server.into()));
        }
        self.script.order(at, Order::Heal);
        match kind {
            0 => self.script.order(at, Order::Timeout(server.into())),
            1 => {
                let probability = self.rng.within(20, 60) as f64 / 100.0;
                let from = Servers::All;
                let to = server.into();
                self.script.order(at, Order::Loss { from, to, probability });
                self.script.order(at + self.rng.millis(100, 400), Order::Heal);
            }
            2 => {
                self.script.order(at, Order::Crash(server.into()));
                self.script.order(at, Order::Recover(server.into()));
            }
            _ => {}
        }
    }

    /// Restarts a server, so that the leader's answers to its earlier requests arrive after the
    /// restart (TRAPS 23). The server is also restarted shortly before, so that both of its
    /// processes have sent about the same number of requests, and an old answer may seem to match a
    /// new request.
    pub(super) fn restart_before_answers(&mut self, at: Duration, until: Duration) {
        let asks = self.server();
        let latency = self.rng.millis(120, 250);
        let jitter = Duration::ZERO;
        for (from, to) in [(asks.into(), Servers::Leader), (Servers::Leader, asks.into())] {
            self.script.order(at, Order::Delay { from, to, latency, jitter });
        }
        self.script.order(at, Order::Crash(asks.into()));
        let first = at + self.rng.millis(0, 10);
        self.script.order(first, Order::Recover(asks.into()));
        self.add_client_burst(28, None, first, 3 * latency);
        // By the second crash, the server has heard from the leader again.
        let second = first + latency + self.rng.millis(10, 100);
        self.script.add_fault(second, Fault::Outlived, Order::Crash(asks.into()));
        self.script.order(second + self.rng.millis(0, 5), Order::Recover(asks.into()));
        self.script.order(until.max(second + 3 * latency), Order::Heal);
    }

    /// Crashes a server while it takes a snapshot, or after it has received one of a different
    /// history.
    pub(super) fn break_snapshot(&mut self, at: Duration, until: Duration) {
        let all = || Servers::All;
        // In half of the cases, slow a server's disk and crash the server during its own snapshot.
        if self.rng.below(2) == 0 {
            let server = self.server();
            let servers = || Servers::from(server);
            let latency = self.rng.millis(5, 60);
            self.script.order(at, Order::DiskLatency { servers: servers(), latency });
            self.script.add_fault(at, Fault::BrokenSnapshot, Order::Snapshot(servers()));
            if self.rng.below(2) == 0 {
                self.script.order(at, on_disk(servers(), DiskFault::Tear));
            }
            let crash = at + self.rng.millis(0, 150);
            self.script.order(crash, Order::Crash(servers()));
            let latency = Duration::ZERO;
            self.script.order(until.max(crash), Order::DiskLatency { servers: servers(), latency });
            self.script.order(until.max(crash), Order::Recover(servers()));
            return;
        }

        // Otherwise, isolate the leader. Its log keeps growing, while that of the new leader is
        // compacted.
        self.add_client_burst(12, None, at, ms(500));
        self.script.order(at, Order::Cut { from: all(), to: Servers::Leader });
        self.script.order(at, Order::Cut { from: Servers::Leader, to: all() });
        let elected = at + self.rng.millis(200, 500);
        self.script.add_fault(elected, Fault::BrokenSnapshot, Order::Snapshot(all()));

        // Reconnect the old leader, so that it can receive the snapshot, and crash all servers soon
        // afterwards.
        let healed = elected + self.rng.millis(0, 200);
        self.script.order(healed, Order::Heal);
        let crash = healed + self.rng.millis(10, 200);
        self.script.order(crash, Order::Crash(all()));
        self.script.order(until.max(crash), Order::Recover(all()));
    }
}
