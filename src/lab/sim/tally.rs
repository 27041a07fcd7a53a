//! A [`Tally`] counts the faults, elections, calls and messages of simulated worlds. It shows what
//! a simulation has exercised, and its digest tells whether two simulations ran alike.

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
    /// Virtual time in all of them.
    pub virtual_time: Duration,
    /// Faults that began, by kind. Those whose order was refused do not count.
    pub faults: BTreeMap<&'static str, u64>,
    /// How many messages were cut off, lost, duplicated or overtaken.
    pub messages: BTreeMap<&'static str, u64>,
    /// Servers that became leaders.
    pub elections: u64,
    /// Writes that were acknowledged to clients.
    pub writes: u64,
    /// Reads that were answered, except stale ones.
    pub reads: u64,
    /// Calls whose outcome their client does not know.
    pub unknown: u64,
    /// Worlds with calls that were not checked for linearizability, because their contents were too
    /// long.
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
    pub(super) locks: BTreeMap<&'static str, u64>,
    pub(super) commands: BTreeMap<&'static str, u64>,
    pub(super) commands_done: BTreeMap<&'static str, u64>,
    /// How often a leader refused a large command before the disks were full.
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

    /// Returns how many pairs of a role and a kind of message were seen, and how many there are.
    pub fn coverage(&self) -> (usize, usize) {
        (self.received.len(), Traffic::ROLES.len() * Traffic::KINDS.len())
    }
}

pub(super) fn add<K: Ord + Clone>(into: &mut BTreeMap<K, u64>, from: &BTreeMap<K, u64>) {
    for (key, count) in from {
        *into.entry(key.clone()).or_default() += count;
    }
}
