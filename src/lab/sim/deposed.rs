//! These faults of the simulation take several coordinated orders. They depose a leader without its
//! knowledge while clients still use it, deliver responses after a restart, and crash servers
//! during snapshots.
//!
//! Each method only adds timed orders to the scenario that is being generated. `at` is when the
//! fault begins, and `until` is when it is repaired. "TRAPS 25" refers to a numbered mistake in
//! `docs/traps.md`, which the fault is meant to expose.

use std::time::Duration;

use jangada_engine::{Consistency, Order, Servers};
use jangada_raft::ServerId;
use jangada_script::internal::{Clients, OneServer, Statement, Workload};
use jangada_storage::DiskFault;

use super::Fault;
use super::faults::{FaultInjector, on_disk};
use super::random::ms;

/// The most clients that all bursts together may run at one time. Each client is a background job,
/// and a scenario may have only a limited number of those.
const MAX_BURST_CLIENTS: u64 = 48;
/// How long a client that uses only one server may keep waiting for an answer after its burst has
/// ended.
const MAX_LINGER: Duration = Duration::from_secs(6);

/// When a leader is cut off, and in which directions.
struct CutPlan {
    cut_at: Duration,
    cuts_incoming: bool,
    cuts_outgoing: bool,
}

impl FaultInjector<'_> {
    /// Adds a *burst*: `count` clients that call rapidly for a short time. Some bugs make a server
    /// return wrong results only briefly, and are detected only if a client calls at that moment.
    /// The clients use only `server`, or any server that responds if that is `None`.
    fn add_client_burst(
        &mut self,
        count: u64,
        server: Option<ServerId>,
        start: Duration,
        duration: Duration,
    ) {
        // Skip the burst if too many clients would run at once. A client runs until its last call
        // has ended, which may be long after `duration`. If it uses one server, that takes at most
        // `MAX_LINGER`. If it tries one server after another, it may run until the scenario ends.
        let end = if server.is_some() { start + duration + MAX_LINGER } else { Duration::MAX };
        let overlapping = self
            .bursts
            .iter()
            .filter(|(other_start, other_end, _)| *other_start < end && start < *other_end);
        let running: u64 = overlapping.map(|(_, _, count)| count).sum();
        if running + count > MAX_BURST_CLIENTS {
            return;
        }
        self.bursts.push((start, end, count));

        let every = self.rng.millis(4, 16);
        // `self.leases` is set if none of this scenario's faults makes lease reads unsafe.
        let reading = if self.leases && self.rng.below(4) > 0 {
            Consistency::Lease
        } else {
            Consistency::Linearizable
        };
        self.script.add(
            start,
            Statement::Clients(Clients {
                count,
                time: duration,
                every,
                at: server.map(OneServer::Number),
                reading,
                workload: Workload::Files,
            }),
        );
    }

    /// Deposes a leader without its knowledge, while clients use it and a possible successor; then
    /// reconnects it (TRAPS 25, 26 and 29). With `Fault::LateAnswers`, the leader also receives
    /// replies that were sent before it was deposed, or in an earlier term (TRAPS 19 and 23).
    pub(super) fn depose(&mut self, fault: Fault, at: Duration) {
        // Make a known server the leader, so that the later orders can name it. The `founders` are
        // the initial members.
        let leader = ServerId(self.rng.within(1, self.founders));
        let others: Vec<_> = (1..=self.founders).map(ServerId).filter(|id| *id != leader).collect();
        let successor = if others.is_empty() { leader } else { *self.rng.choose(&others) };
        self.script.order(at, Order::Transfer(Some(leader)));
        let leads_at = at + self.rng.millis(50, 200);

        // Cut the leader off.
        let CutPlan { cut_at, cuts_incoming, cuts_outgoing } =
            self.plan_cut(fault, leader, &others, leads_at);

        if cuts_incoming {
            let cut = Order::Cut { from: Servers::All, to: leader.into() };
            self.script.add_fault(cut_at, fault, cut);
        }
        if cuts_outgoing {
            self.script.order(cut_at, Order::Cut { from: leader.into(), to: Servers::All });
        }

        // Keep clients busy until the leader is reconnected.
        let cut_duration = self.rng.millis(200, 700);
        let reconnect_at = cut_at + cut_duration;
        self.add_client_burst(4, Some(leader), leads_at, reconnect_at - leads_at);
        match self.rng.below(3) {
            // Flood the old leader with writes. It cannot commit them, but they make its log longer
            // than any other.
            0 => self.add_client_burst(12, Some(leader), cut_at, ms(200)),
            // Write through the successor, so that the old leader's state becomes outdated.
            _ => self.add_client_burst(4, Some(successor), cut_at, cut_duration),
        }

        // Bring about an election in one of several ways. `soon` is during the leader's current
        // round of heartbeats, or just after it.
        let soon = cut_at + self.rng.millis(0, 60);
        match self.rng.below(5) {
            // The leader hands over, which it can do only if its messages still get out.
            0 if !cuts_outgoing => self.script.order(soon, Order::Transfer(Some(successor))),
            // The successor starts an election at once.
            0 | 1 => self.script.order(soon, Order::Timeout(successor.into())),
            // The followers restart, and so forget when they last heard from the leader. Then the
            // successor starts an election.
            2 if !others.is_empty() => {
                self.script.order(soon, Order::Crash(others.clone().into()));
                self.script.order(soon, Order::Recover(others.into()));
                self.script.order(soon + self.rng.millis(1, 20), Order::Timeout(successor.into()));
            }
            // The leader is paused until it is reconnected, so it cannot notice that it is cut off.
            // An election timeout of the followers starts the election.
            3 => {
                self.script.order(soon, Order::Pause(leader.into()));
                self.script.order(reconnect_at, Order::Resume(leader.into()));
            }
            // The election is left to the followers' timeouts.
            _ => {}
        }

        self.reconnect(leader, reconnect_at);
    }

    /// Decides when the leader is cut off, and in which directions. For `Fault::LateAnswers`, also
    /// adds the orders that delay the replies of the `others`.
    fn plan_cut(
        &mut self,
        fault: Fault,
        leader: ServerId,
        others: &[ServerId],
        leads_at: Duration,
    ) -> CutPlan {
        let mut cut_at = leads_at + self.rng.millis(20, 150);
        let mut cuts_incoming = true;
        let mut cuts_outgoing = self.rng.below(2) == 0;
        if fault == Fault::LateAnswers {
            // The leader is to receive outdated replies, in one of two ways:
            //
            // - If `is_reelected`, the replies are from an earlier term. Only a minority's replies
            //   are delayed, so that the other servers can elect the leader again, in a new term.
            //   The leader is then cut off in both directions.
            // - Otherwise, the replies are from the leader's current term. All of them are delayed,
            //   and the links to the leader are not cut, so that they still arrive.
            let is_reelected = others.len() > 1 && self.rng.below(2) == 0;
            cuts_incoming = is_reelected;
            cuts_outgoing |= is_reelected;
            let (from, latency) = if is_reelected {
                let minority = others[..self.minority() as usize].to_vec();
                (Servers::Only(minority), self.rng.millis(200, 900))
            } else {
                (Servers::All, self.rng.millis(150, 320))
            };
            let delay = Order::Delay { from, to: leader.into(), latency, jitter: Duration::ZERO };
            self.script.add_fault(leads_at, fault, delay);
            if is_reelected {
                cut_at += self.rng.millis(100, 300);
                // Make the leader stand for election, and give it a moment to win before the cut.
                self.script.order(cut_at, Order::Timeout(leader.into()));
                cut_at += self.rng.millis(5, 50);
            } else {
                cut_at += latency;
            }
        }
        CutPlan { cut_at, cuts_incoming, cuts_outgoing }
    }

    /// Heals all links. In three of four cases, the server that was cut off also starts an election
    /// at once, loses some of its incoming messages, or restarts.
    fn reconnect(&mut self, server: ServerId, at: Duration) {
        let kind = self.rng.below(4);
        if kind == 0 {
            // Start an election both before and after the links are healed. That raises the
            // server's term twice, in case the other servers have reached a later term meanwhile.
            self.script.order(at, Order::Timeout(server.into()));
        }
        self.script.order(at, Order::Heal);
        match kind {
            0 => self.script.order(at, Order::Timeout(server.into())),
            1 => {
                let probability = self.rng.within(20, 60) as f64 / 100.0;
                let loss = Order::Loss { from: Servers::All, to: server.into(), probability };
                self.script.order(at, loss);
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
    /// restart (TRAPS 23).
    ///
    /// The aim is that the server mistakes an old answer for the answer to a new request. That can
    /// happen only if the old and the new process have sent about the same number of requests. So
    /// the server is restarted twice in a short time, and the old process is young as well.
    pub(super) fn restart_before_answers(&mut self, at: Duration, until: Duration) {
        // Slow down both directions between the server and the leader.
        let server = self.server();
        let latency = self.rng.millis(120, 250);
        let jitter = Duration::ZERO;
        for (from, to) in [(server.into(), Servers::Leader), (Servers::Leader, server.into())] {
            self.script.order(at, Order::Delay { from, to, latency, jitter });
        }

        // Restart the server for the first time, and start clients that make it send requests.
        self.script.order(at, Order::Crash(server.into()));
        let first_restart = at + self.rng.millis(0, 10);
        self.script.order(first_restart, Order::Recover(server.into()));
        self.add_client_burst(28, None, first_restart, 3 * latency);

        // Restart the server again, once it has had time to receive a message from the leader.
        let second_crash = first_restart + latency + self.rng.millis(10, 100);
        self.script.add_fault(second_crash, Fault::Outlived, Order::Crash(server.into()));
        self.script.order(second_crash + self.rng.millis(0, 5), Order::Recover(server.into()));
        self.script.order(until.max(second_crash + 3 * latency), Order::Heal);
    }

    /// Crashes a server while it takes a snapshot, or after it has received a snapshot that
    /// conflicts with its own log.
    pub(super) fn break_snapshot(&mut self, at: Duration, until: Duration) {
        let all = || Servers::All;
        // In half of the cases, slow a server's disk and crash the server during its own snapshot.
        // With `DiskFault::Tear`, the crash may leave a part of each unsynced write on the disk.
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

        // Otherwise, isolate the leader. Its log keeps growing with entries that cannot commit,
        // while the other servers elect a new leader and compact their logs.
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
