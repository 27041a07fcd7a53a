//! Simulates operator commands: snapshots, changes of members, and transfers of leadership. They
//! come at random, so the cluster refuses many of them.
//!
//! Each method only adds timed orders to the scenario that is being generated. `at` is when an
//! action begins, and `until` is when any fault that accompanies it is repaired.
//!
//! Some *worlds* (generated scenarios) also have disk faults that lose data, and `self.losses` is
//! then set. Raft survives those faults only if they hit a minority of the voters, so they restrict
//! the changes of members. The faults hit only the servers 1 to `self.minority()`, and the other
//! initial members must remain voters. For example, with five initial members (`self.founders`),
//! S1 and S2 may lose data, and S3 to S5 are in every set of voters.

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
            Fault::Priority => self.change_priority(at),
            Fault::Transfer => {
                let to = self.transfer_target();
                self.script.add_fault(at, fault, Order::Transfer(to));
            }
            Fault::BrokenTransfer => self.break_transfer(at, until),
            Fault::RivalMembers => self.rival_members(at),
            _ => self.change_membership(fault, at, until),
        }
    }

    /// Changes the leadership priority of one server.
    fn change_priority(&mut self, at: Duration) {
        let mut server = self.server();
        let mut priority = self.rng.within(1, 3) as u8;

        // A server with priority 0 never leads, but may have entries that the others lack, and then
        // refuses to vote for them. If the cluster is small or loses another server, nobody could
        // be elected. So use priority 0 only in a cluster of at least three servers, in which no
        // server loses its data and the members never change. Always give it to the same server, so
        // that no two servers have it.
        let wants_zero = self.founders > 2 && self.rng.below(2) == 0;
        let keeps_all_servers = !self.losses && !self.changes;
        if wants_zero && keeps_all_servers {
            server = ServerId(self.founders);
            priority = 0;
        }

        let order = Order::Priority { servers: server.into(), priority };
        self.script.add_fault(at, Fault::Priority, order);
    }

    /// Orders a membership change. Sometimes also crashes the leader or the newest server just
    /// afterwards, which the change must survive.
    fn change_membership(&mut self, fault: Fault, at: Duration, until: Duration) {
        let order = self.membership_order(fault);
        self.script.add_fault(at, fault, order);

        match self.rng.below(8) {
            0 => {
                let soon = at + self.rng.millis(0, 60);
                self.script.order(soon, Order::Crash(Servers::Leader));
                self.script.order(until.max(soon), Order::Recover(Servers::All));
            }
            1 => {
                let soon = at + self.rng.millis(0, 60);
                let newest = ServerId(self.servers);
                self.script.order(soon, Order::Crash(newest.into()));
                self.script.order(until.max(soon), Order::Recover(newest.into()));
            }
            _ => {}
        }
    }

    /// Returns the target of a leadership transfer, or sometimes `None` to let the leader choose.
    fn transfer_target(&mut self) -> Option<ServerId> {
        if self.rng.below(4) > 0 { Some(self.server()) } else { None }
    }

    /// Returns an order that changes the members.
    fn membership_order(&mut self, fault: Fault) -> Order {
        match fault {
            Fault::Add => Order::Add { server: self.server_to_add(), learner: false },
            Fault::AddLearner => Order::Add { server: self.server_to_add(), learner: true },
            Fault::Remove => Order::Remove(self.server_to_remove()),
            _ => Order::Members(self.voters()),
        }
    }

    /// Returns a new server, or an existing one that may be a member or not.
    fn server_to_add(&mut self) -> ServerId {
        if self.servers < self.founders + MAX_ADDED_SERVERS && self.rng.below(2) == 0 {
            self.servers += 1;
            return ServerId(self.servers);
        }
        if self.losses {
            // Choose only among the added servers. The order may make its server a learner, and the
            // vote of an initial member is needed if others lose their disks.
            let first_added = self.founders + 1;
            self.servers = self.servers.max(first_added);
            return ServerId(self.rng.within(first_added, self.servers));
        }
        self.server()
    }

    /// Returns a server that may be removed. If the world has faults that lose data, the initial
    /// members that those faults never hit must stay.
    fn server_to_remove(&mut self) -> Servers {
        if !self.losses {
            return match self.rng.below(3) {
                0 => Servers::Leader,
                _ => self.server().into(),
            };
        }

        // Choose among the servers that may lose data (IDs 1 to `minority`), and the servers that
        // were added (IDs above `founders`). With five initial members and two added servers, `nth`
        // is from 1 to 4, and stands for S1, S2, S6 or S7.
        let minority = self.minority();
        let added = self.servers - self.founders;
        let nth = self.rng.within(1, (minority + added).max(1));
        let id = if nth <= minority { nth } else { self.founders + nth - minority };
        ServerId(id).into()
    }

    /// Returns a random set of voters. If the world has faults that lose data, the set includes the
    /// initial members that those faults never hit.
    pub(super) fn voters(&mut self) -> Vec<ServerId> {
        // In half of the cases, a new server is available as well.
        if self.rng.below(2) == 0 {
            self.servers = (self.servers + 1).min(self.founders + MAX_ADDED_SERVERS);
        }

        let never_lose_data = self.minority() + 1..=self.founders;
        // Without data loss, one random server is required instead, so that the set is not empty.
        let always_included = self.server().0;
        let size_limit = self.rng.within(1, VOTERS);
        let mut voters = Vec::new();
        for id in 1..=self.servers {
            let is_required =
                if self.losses { never_lose_data.contains(&id) } else { id == always_included };
            let is_chosen = self.rng.below(2) == 0 && (voters.len() as u64) < size_limit;
            if is_required || is_chosen {
                voters.push(ServerId(id));
            }
        }
        voters
    }

    /// Orders a transfer of leadership that is disturbed: links are cut or slow, the new leader
    /// crashes, the old one is paused, or a member is removed.
    fn break_transfer(&mut self, at: Duration, until: Duration) {
        let target = self.server();
        let soon = at + self.rng.millis(0, 20);
        let kind = self.rng.below(5);

        // Link faults begin before the transfer is ordered.
        match kind {
            0 => self.script.order(at, Order::Cut { from: target.into(), to: Servers::All }),
            1 => {
                let latency = self.rng.millis(20, 200);
                let jitter = Duration::ZERO;
                let delay =
                    Order::Delay { from: Servers::Leader, to: target.into(), latency, jitter };
                self.script.order(at, delay);
            }
            _ => {}
        }

        self.script.add_fault(at, Fault::BrokenTransfer, Order::Transfer(Some(target)));

        // Schedule the end of a link fault, or disturb the transfer just after it has begun.
        match kind {
            0 | 1 => self.script.order(until, Order::Heal),
            2 => {
                self.script.order(soon, Order::Crash(target.into()));
                self.script.order(until, Order::Recover(Servers::All));
            }
            3 => {
                self.script.order(soon, Order::Pause(Servers::Leader));
                self.script.order(until, Order::Resume(Servers::All));
            }
            _ => {
                let servers = self.server_to_remove();
                self.script.order(soon, Order::Remove(servers));
            }
        }
    }

    /// Cuts the leader off as soon as it has begun to change the members. The next leader begins
    /// another change, and usually compacts its log into a snapshot. Then the links are healed.
    fn rival_members(&mut self, at: Duration) {
        let kinds = [Fault::Add, Fault::Remove, Fault::Members];
        let first_kind = *self.rng.choose(&kinds);
        let second_kind = *self.rng.choose(&kinds);
        let first = self.membership_order(first_kind);
        let second = self.membership_order(second_kind);
        let leader = || Servers::Leader;
        let all = || Servers::All;

        // Order the first change, and cut the leader off: either shortly after the change, or just
        // before it.
        let mut cut = at;
        let variant = self.rng.below(4);
        let changes_before_cut = variant == 0;
        let cuts_incoming = variant != 1;
        if changes_before_cut {
            // The change may reach some servers before the cut.
            let latency = self.rng.millis(1, 20);
            let jitter = Duration::ZERO;
            self.script.order(at, Order::Delay { from: leader(), to: all(), latency, jitter });
            self.script.add_fault(at, Fault::RivalMembers, first.clone());
            cut += self.rng.millis(0, 30);
        }
        if cuts_incoming {
            // Without this cut, the old leader learns of the next leader as soon as it is elected.
            self.script.order(cut, Order::Cut { from: all(), to: leader() });
        }
        self.script.order(cut, Order::Cut { from: leader(), to: all() });
        if !changes_before_cut {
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
