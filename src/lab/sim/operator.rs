//! Simulates operator commands: snapshots, changes of members, and transfers of leadership. They
//! come at random, so the cluster refuses many of them.

use std::time::Duration;

use jangada_engine::{Order, Servers};
use jangada_raft::ServerId;

use super::Fault;
use super::faults::FaultInjector;

/// The most servers that a world has in addition to its initial members.
const MAX_ADDED_SERVERS: u64 = 3;
/// The size up to which a new set of voters is filled with random servers.
const VOTERS: u64 = 5;

impl FaultInjector<'_> {
    /// Adds the orders of an operator's action.
    pub(super) fn operate(&mut self, fault: Fault, at: Duration, until: Duration) {
        match fault {
            Fault::Snapshot => {
                let servers = self.random_servers();
                self.script.add_fault(at, fault, Order::Snapshot(servers));
            }
            Fault::Priority => {
                let server = self.server();
                let priority = self.rng.within(1, 3) as u8;
                // A server with priority 0 never leads, but may have entries that the others lack.
                // If another server is lost, or the cluster is small, no server could be elected.
                // So use priority 0 only where that cannot happen.
                let bars_a_server =
                    self.founders > 2 && self.rng.below(2) == 0 && !self.losses && !self.changes;
                let (server, priority) =
                    if bars_a_server { (ServerId(self.founders), 0) } else { (server, priority) };
                let order = Order::Priority { servers: server.into(), priority };
                self.script.add_fault(at, fault, order);
            }
            Fault::Transfer => {
                let to = self.heir();
                self.script.add_fault(at, fault, Order::Transfer(to));
            }
            Fault::BrokenTransfer => self.break_transfer(at, until),
            Fault::RivalMembers => self.rival_members(at),
            change => {
                let order = self.change(change);
                self.script.add_fault(at, change, order);
                // The change must survive a crash of the leader, or of the server that joins.
                match self.rng.below(8) {
                    0 => {
                        let soon = at + self.rng.millis(0, 60);
                        self.script.order(soon, Order::Crash(Servers::Leader));
                        self.script.order(until.max(soon), Order::Recover(Servers::All));
                    }
                    1 => {
                        let soon = at + self.rng.millis(0, 60);
                        let joins = ServerId(self.servers);
                        self.script.order(soon, Order::Crash(joins.into()));
                        self.script.order(until.max(soon), Order::Recover(joins.into()));
                    }
                    _ => {}
                }
            }
        }
    }

    /// Returns the target of a leadership transfer, or sometimes `None` to let the leader choose.
    fn heir(&mut self) -> Option<ServerId> {
        (self.rng.below(4) > 0).then(|| self.server())
    }

    /// Returns an order that changes the members.
    fn change(&mut self, fault: Fault) -> Order {
        match fault {
            Fault::Add => Order::Add { server: self.newcomer(), learner: false },
            Fault::AddLearner => Order::Add { server: self.newcomer(), learner: true },
            Fault::Remove => Order::Remove(self.dispensable()),
            _ => Order::Members(self.voters()),
        }
    }

    /// Returns a new server, or an existing one that may be a member or not.
    fn newcomer(&mut self) -> ServerId {
        if self.servers < self.founders + MAX_ADDED_SERVERS && self.rng.below(2) == 0 {
            self.servers += 1;
            return ServerId(self.servers);
        }
        if self.losses {
            // An initial member must not become a learner, because its vote is needed if others
            // lose their disks.
            let first = self.founders + 1;
            self.servers = self.servers.max(first);
            return ServerId(self.rng.within(first, self.servers));
        }
        self.server()
    }

    /// Returns a server that may be removed. If the world has faults that lose data, the initial
    /// members that are safe from them must stay.
    fn dispensable(&mut self) -> Servers {
        if !self.losses {
            return match self.rng.below(3) {
                0 => Servers::Leader,
                _ => self.server().into(),
            };
        }

        // Choose among the servers that may lose data, and those that were added.
        let minority = self.minority();
        let added = self.servers - self.founders;
        let nth = self.rng.within(1, (minority + added).max(1));
        let id = if nth <= minority { nth } else { self.founders + nth - minority };
        ServerId(id).into()
    }

    /// Returns a random set of voters. If the world has faults that lose data, the set includes the
    /// initial members that are safe from them.
    pub(super) fn voters(&mut self) -> Vec<ServerId> {
        if self.rng.below(2) == 0 {
            self.servers = (self.servers + 1).min(self.founders + MAX_ADDED_SERVERS);
        }
        let keep_their_data = self.minority() + 1..=self.founders;
        let always = self.server().0;
        let most = self.rng.within(1, VOTERS);
        let mut voters = Vec::new();
        for id in 1..=self.servers {
            let is_required =
                if self.losses { keep_their_data.contains(&id) } else { id == always };
            let is_chosen = self.rng.below(2) == 0 && (voters.len() as u64) < most;
            if is_required || is_chosen {
                voters.push(ServerId(id));
            }
        }
        voters
    }

    /// Orders a transfer of leadership that is disturbed: links are cut or slow, the new leader
    /// crashes, the old one is paused, or a member is removed.
    fn break_transfer(&mut self, at: Duration, until: Duration) {
        let heir = self.server();
        let leader = || Servers::Leader;
        let soon = at + self.rng.millis(0, 20);
        let kind = self.rng.below(5);

        // Link faults begin before the transfer is ordered.
        match kind {
            0 => self.script.order(at, Order::Cut { from: heir.into(), to: Servers::All }),
            1 => {
                let latency = self.rng.millis(20, 200);
                let jitter = Duration::ZERO;
                let delay = Order::Delay { from: leader(), to: heir.into(), latency, jitter };
                self.script.order(at, delay);
            }
            _ => {}
        }

        self.script.add_fault(at, Fault::BrokenTransfer, Order::Transfer(Some(heir)));
        // Schedule the end of a link fault, or disturb the transfer just after it has begun.
        match kind {
            0 | 1 => self.script.order(until, Order::Heal),
            2 => {
                self.script.order(soon, Order::Crash(heir.into()));
                self.script.order(until, Order::Recover(Servers::All));
            }
            3 => {
                self.script.order(soon, Order::Pause(leader()));
                self.script.order(until, Order::Resume(Servers::All));
            }
            _ => {
                let servers = self.dispensable();
                self.script.order(soon, Order::Remove(servers));
            }
        }
    }

    /// Cuts the leader off as soon as it has begun to change the members. The next leader begins
    /// another change, and usually compacts its log into a snapshot. Then the links are healed.
    fn rival_members(&mut self, at: Duration) {
        let kinds = [Fault::Add, Fault::Remove, Fault::Members];
        let first = *self.rng.choose(&kinds);
        let second = *self.rng.choose(&kinds);
        let first = self.change(first);
        let second = self.change(second);
        let leader = || Servers::Leader;
        let all = || Servers::All;

        // Order the first change, and cut the leader off: either shortly after the change, or just
        // before it.
        let mut cut = at;
        let kind = self.rng.below(4);
        if kind == 0 {
            // The change may reach some servers before the cut.
            let latency = self.rng.millis(1, 20);
            let jitter = Duration::ZERO;
            self.script.order(at, Order::Delay { from: leader(), to: all(), latency, jitter });
            self.script.add_fault(at, Fault::RivalMembers, first.clone());
            cut += self.rng.millis(0, 30);
        }
        if kind != 1 {
            // Without this cut, the old leader hears from the next leader at once.
            self.script.order(cut, Order::Cut { from: all(), to: leader() });
        }
        self.script.order(cut, Order::Cut { from: leader(), to: all() });
        if kind != 0 {
            self.script.add_fault(at, Fault::RivalMembers, first);
        }

        // Order the second change when a new leader is likely to have been elected.
        let elected = at + self.rng.millis(300, 900);
        self.script.order(elected, second);
        let later = elected + self.rng.millis(10, 300);
        if self.rng.below(4) > 0 {
            self.script.order(later, Order::Snapshot(all()));
        }
        self.script.order(later + self.rng.millis(0, 300), Order::Heal);
    }
}
