//! Describes orders (console commands such as `crash 2`) and lists of servers in plain English, for
//! the sentences of an answer to `why`.

use std::collections::BTreeSet;
use std::time::Duration;

use jangada_engine::internal::prelude::*;
use jangada_engine::{Order, Servers};
use jangada_raft::ServerId;
use jangada_script::internal::{Percent, Time, pluralize};
use jangada_storage::DiskFault;

/// Describes what the orders of one console command did, as a sentence without a full stop. `all`
/// are the servers that existed.
pub(super) fn describe(orders: &[Order], all: &BTreeSet<ServerId>) -> String {
    match orders {
        [one] => sentence(one, false, all),
        [there, back] if is_there_and_back(there, back) => sentence(there, true, all),
        [first, more @ ..] => {
            format!("{}, and {} more", sentence(first, false, all), pluralize(more.len(), "order"))
        }
        [] => String::new(),
    }
}

/// Returns whether these two orders are of the same kind, and apply to the same links in opposite
/// directions. A command with `<->` between its servers produces such a pair.
fn is_there_and_back(there: &Order, back: &Order) -> bool {
    let mut there = there.clone();
    let mut back = back.clone();
    let is_same_kind = std::mem::discriminant(&there) == std::mem::discriminant(&back);
    match (there.servers_mut().as_slice(), back.servers_mut().as_slice()) {
        ([from, to], [back_from, back_to]) => is_same_kind && (from, to) == (back_to, back_from),
        _ => false,
    }
}

/// Describes one order. With `both_ways`, an order about links is described for both directions.
fn sentence(order: &Order, both_ways: bool, all: &BTreeSet<ServerId>) -> String {
    let link = |from: &Servers, to: &Servers| {
        if both_ways {
            format!("between {} and {}", name(from), name(to))
        } else {
            format!("from {} to {}", name(from), name(to))
        }
    };

    match order {
        Order::Speed { servers, latency } if latency.is_zero() => {
            format!("{} became fast again", name(servers))
        }
        Order::Speed { servers, latency } => {
            let servers = name(servers);
            format!("{servers} became slow: messages to it take {} longer", Time(*latency))
        }
        Order::Crash(servers) => format!("{} crashed", name(servers)),
        Order::Recover(servers) => format!("{} recovered", name(servers)),
        Order::Pause(servers) => format!("{} froze", name(servers)),
        Order::Resume(servers) => format!("{} resumed", name(servers)),
        Order::Stop(servers) => format!("{} shut down cleanly", name(servers)),
        Order::Start(servers) => format!("{} started again", name(servers)),
        Order::Partition(groups) => partition(groups, all),
        Order::Cut { from, to } => format!("the links {} were cut", link(from, to)),
        Order::Delay { from, to, latency, jitter } => {
            let latency = match (latency.is_zero(), jitter.is_zero()) {
                (true, true) => return format!("the links {} became fast again", link(from, to)),
                (_, true) => Time(*latency).to_string(),
                (_, false) => format!("{} to {}", Time(*latency), Time(*latency + *jitter)),
            };
            format!("messages {} began to take {latency} longer", link(from, to))
        }
        Order::Loss { from, to, probability } if *probability >= 1.0 => {
            format!("all messages {} began to get lost", link(from, to))
        }
        Order::Loss { from, to, probability } => {
            format!(
                "{} of the messages {} began to get lost",
                Percent(*probability),
                link(from, to)
            )
        }
        Order::Duplicate { from, to, probability } => {
            format!(
                "{} of the messages {} began to be duplicated",
                Percent(*probability),
                link(from, to)
            )
        }
        Order::Reorder { from, to, probability } => {
            let percent = Percent(*probability);
            format!("{percent} of the messages {} began to be reordered", link(from, to))
        }
        Order::Heal => "every link was repaired".to_owned(),
        Order::HealLinks { from, to } => format!("the links {} were repaired", link(from, to)),
        Order::Timeout(servers) => format!("{} told to start an election", were(servers)),
        Order::DiskLatency { servers, latency } => disk(servers, *latency),
        Order::DiskStall(servers) => {
            format!("the disk of {} stopped finishing its writes", name(servers))
        }
        Order::DiskFault { servers, fault } => disk_fault(servers, *fault),
        Order::ApplyLatency { servers, latency } => {
            let servers = name(servers);
            format!("the state machine of {servers} began to take {} a batch", Time(*latency))
        }
        Order::ApplyStall(servers) => format!("the state machine of {} stopped", name(servers)),
        Order::ClockRate { servers, rate } => {
            format!("the clock of {} began to run at {rate} times the right speed", name(servers))
        }
        Order::ClockJump { servers, by, back } => {
            let way = if *back { "back" } else { "forward" };
            format!("the clock of {} was set {way} by {}", name(servers), Time(*by))
        }
        Order::ElectionTimeout { min, max } => {
            format!("election timeouts became {} to {}", Time(*min), Time(*max))
        }
        Order::Snapshot(servers) => format!("{} told to take a snapshot", were(servers)),
        // Orders to the leader take a while and may fail, so say only that they were given.
        Order::Add { server, .. } => format!("the leader was told to add {server}"),
        Order::Remove(servers) => format!("the leader was told to remove {}", name(servers)),
        Order::Members(voters) => {
            format!("the leader was told to let {} vote, and no others", list(voters))
        }
        Order::Priority { servers, priority } => {
            format!("the leader was told to give {} priority {priority}", name(servers))
        }
        Order::Transfer(None) => "the leader was told to hand over".to_owned(),
        Order::Transfer(Some(to)) => format!("the leader was told to hand over to {to}"),
        Order::Rejoin(servers) => format!("{} got an empty disk to join again", name(servers)),
        Order::Salvage(server) => format!("{server} was made a cluster of its own"),
        Order::Heartbeat(interval) => {
            format!("leaders began to send heartbeats every {}", Time(*interval))
        }
    }
}

/// Describes a partition. The servers among `all` that are in no group form one more group.
fn partition(groups: &[Servers], all: &BTreeSet<ServerId>) -> String {
    let is_in_no_group = |id: &ServerId| {
        groups.iter().all(|group| matches!(group, Servers::Only(some) if !some.contains(id)))
    };
    let remaining: Vec<ServerId> = all.iter().copied().filter(is_in_no_group).collect();
    let mut sides: Vec<String> = groups.iter().map(name).collect();
    if !remaining.is_empty() {
        sides.push(list(&remaining));
    }
    match sides.as_slice() {
        [_] => "no link was cut any more".to_owned(),
        sides => format!("the network was partitioned: {}", sides.join(" | ")),
    }
}

fn disk(servers: &Servers, latency: Duration) -> String {
    let servers = name(servers);
    if latency.is_zero() {
        format!("the disk of {servers} became fast again")
    } else {
        format!("the disk of {servers} began to take {} a write", Time(latency))
    }
}

fn disk_fault(servers: &Servers, fault: DiskFault) -> String {
    let what = match fault {
        DiskFault::Full => "became full",
        DiskFault::Low => "had no space but its reserve",
        DiskFault::Free => "had space again",
        DiskFault::FailSync => "was set to fail at its next fsync",
        DiskFault::Tear => "was set to tear its unsynced writes at the next crash",
        DiskFault::Flip => "flipped a bit of its data",
        DiskFault::Rot => "corrupted its snapshot",
        DiskFault::Lose => "lost a write that it had fsynced",
        DiskFault::Misdirect => "had an fsynced write in the wrong place",
        DiskFault::Destroy => "lost all its data",
        DiskFault::Mend => "had no fault any more",
    };
    format!("the disk of {} {what}", name(servers))
}

/// Formats servers with their verb, as in `S1 was` and `S1 and S2 were`.
fn were(servers: &Servers) -> String {
    let is_plural = match servers {
        Servers::All | Servers::Leader => false,
        Servers::Followers => true,
        Servers::Only(some) => some.len() > 1,
    };
    format!("{} {}", name(servers), if is_plural { "were" } else { "was" })
}

fn name(servers: &Servers) -> String {
    match servers {
        Servers::All => "every server".to_owned(),
        Servers::Leader => "the leader".to_owned(),
        Servers::Followers => "the followers".to_owned(),
        Servers::Only(servers) => list(servers),
    }
}

/// Formats `S1`, `S1 and S2`, `S1, S2 and S3`.
pub(super) fn list(servers: &[ServerId]) -> String {
    let names: Vec<String> = servers.iter().map(ServerId::to_string).collect();
    match names.split_last() {
        None => "nobody".to_owned(),
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn singular_and_plural_servers() {
        let one = vec![ServerId(1)];
        let two = vec![ServerId(1), ServerId(2)];
        let text_of = |order| describe(&[order], &BTreeSet::new());
        let members = text_of(Order::Members(one.clone()));
        assert_eq!(members, "the leader was told to let S1 vote, and no others");
        assert_eq!(text_of(Order::Snapshot(Servers::Only(one))), "S1 was told to take a snapshot");
        let both = Servers::Only(two);
        assert_eq!(text_of(Order::Timeout(both)), "S1 and S2 were told to start an election");
    }

    #[test]
    fn disk_faults_are_named() {
        let text_of = |fault| {
            let servers = Servers::Only(vec![ServerId(1), ServerId(2)]);
            describe(&[Order::DiskFault { servers, fault }], &BTreeSet::new())
        };
        assert_eq!(text_of(DiskFault::Full), "the disk of S1 and S2 became full");
        let fails = "the disk of S1 and S2 was set to fail at its next fsync";
        assert_eq!(text_of(DiskFault::FailSync), fails);
    }

    #[test]
    fn a_partition_has_no_side_without_servers() {
        let all = BTreeSet::from([1, 2, 3].map(ServerId));
        let group = |ids: &[u64]| Servers::Only(ids.iter().copied().map(ServerId).collect());
        let text_of = |groups| describe(&[Order::Partition(groups)], &all);
        let whole = text_of(vec![group(&[1]), group(&[2, 3])]);
        assert_eq!(whole, "the network was partitioned: S1 | S2 and S3");
        assert_eq!(text_of(vec![group(&[3])]), "the network was partitioned: S3 | S1 and S2");
        assert_eq!(text_of(vec![Servers::All]), "no link was cut any more");
    }
}
