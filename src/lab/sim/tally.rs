//! A [`Tally`] counts the faults, elections, calls and messages of simulated worlds. It shows what
//! a simulation has exercised, and its digest tells whether two simulations delivered the same
//! messages.

use std::collections::BTreeMap;
use std::time::Duration;

use jangada_engine::Traffic;
use serde::Serialize;

use super::Fault;

/// What happened in one world, or in many together.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Tally {
    /// Number of worlds.
    pub seeds: u64,
    /// The total virtual time of all worlds.
    pub virtual_time: Duration,
    /// How many faults began, by kind. A fault whose order was refused does not count.
    pub faults: BTreeMap<&'static str, u64>,
    /// How many messages were cut off, lost, duplicated or overtaken.
    pub messages: BTreeMap<&'static str, u64>,
    /// How often a server became the leader.
    pub elections: u64,
    /// Writes that were acknowledged to clients.
    pub writes: u64,
    /// Reads that were answered, except stale ones.
    pub reads: u64,
    /// Calls whose outcome their client does not know.
    pub unknown: u64,
    /// Worlds in which some calls were not checked for linearizability, because the contents of
    /// those calls were too long.
    pub unchecked: u64,
    /// Worlds whose linearizability could not be decided.
    pub undecided: u64,
    /// Messages delivered, by the role of the receiver and the kind of message.
    pub received: BTreeMap<String, u64>,
    /// A digest of every message delivered in every world, which does not depend on the order of
    /// the worlds.
    pub digest: u64,
}

/// What the clients of a world did, as in a [`Report`](super::Report).
#[derive(Default)]
pub(super) struct CallCounts {
    /// How often locks were taken, renewed, lost and so on, by the kind of event.
    pub(super) locks: BTreeMap<&'static str, u64>,
    /// How often each kind of command and query was run by the clients that use all kinds.
    pub(super) commands: BTreeMap<&'static str, u64>,
    /// How many of the calls in `commands` were not refused.
    pub(super) commands_done: BTreeMap<&'static str, u64>,
    /// How often a leader refused a large command because it would have filled the disks.
    #[cfg(test)]
    pub(super) without_space: u64,
}

impl Tally {
    /// Creates a tally in which every kind of fault has a count of zero.
    pub fn new() -> Self {
        let mut tally = Self::default();
        tally.faults.extend(Fault::ALL.iter().map(|fault| (fault.name(), 0)));
        tally
    }

    /// Adds another tally.
    pub fn add(&mut self, other: &Tally) {
        self.seeds += other.seeds;
        self.virtual_time += other.virtual_time;
        add(&mut self.faults, &other.faults);
        add(&mut self.messages, &other.messages);
        self.elections += other.elections;
        self.writes += other.writes;
        self.reads += other.reads;
        self.unknown += other.unknown;
        self.unchecked += other.unchecked;
        self.undecided += other.undecided;
        add(&mut self.received, &other.received);
        self.digest = self.digest.wrapping_add(other.digest);
    }

    /// Adds the network statistics of one world.
    pub(super) fn add_traffic(&mut self, traffic: &Traffic) {
        for (fate, count) in [
            ("cut", traffic.cut),
            ("lost", traffic.lost),
            ("doubled", traffic.doubled),
            ("overtaken", traffic.overtaken),
        ] {
            *self.messages.entry(fate).or_default() += count;
        }
        for (role, counts) in Traffic::ROLES.iter().zip(traffic.received()) {
            for (kind, count) in Traffic::KINDS.iter().zip(counts) {
                if *count > 0 {
                    *self.received.entry(format!("{role}: {kind}")).or_default() += count;
                }
            }
        }
        self.digest = self.digest.wrapping_add(traffic.digest());
    }

    /// Returns `(seen, possible)`: how many combinations of a receiver's role and a kind of message
    /// have occurred, and how many such combinations exist.
    pub fn coverage(&self) -> (usize, usize) {
        (self.received.len(), Traffic::ROLES.len() * Traffic::KINDS.len())
    }
}

/// Adds each count in `from` to the count with the same key in `into`.
pub(super) fn add<K: Ord + Clone>(into: &mut BTreeMap<K, u64>, from: &BTreeMap<K, u64>) {
    for (key, count) in from {
        *into.entry(key.clone()).or_default() += count;
    }
}
