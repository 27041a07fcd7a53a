//! The monitor keeps every membership configuration that has been in any log, and computes their
//! quorums here. It does not use the Raft core's code for that, because the code under test must
//! not check itself.
//!
//! Different logs may have different entries at one index. A configuration entry is therefore
//! identified by its index and its *chained hash*, which covers the entry and all entries before
//! it.

use std::sync::Arc;

use jangada_raft::{Configuration, Index, ServerId};

use crate::entry_link::Link;

/// A configuration with its index in the log; 0 for the initial configuration.
pub(super) type IndexedConfiguration = (Index, Arc<Configuration>);

/// All configurations that have ever been in a log, sorted by index. The list stays short: each
/// membership change that a user requests adds three or four configurations.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Configurations {
    seen: Vec<LoggedConfiguration>,
}

/// A configuration as an entry of a log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct LoggedConfiguration {
    /// The index of the entry.
    at: Index,
    /// The chained hash of the entry.
    chain: u64,
    /// The index and the chained hash of the previous configuration, which is the same in every log
    /// that has this entry.
    after: (Index, u64),
    pub(super) configuration: Arc<Configuration>,
}

impl Configurations {
    /// Returns the last configuration up to `index` in one log. The function `link` looks up that
    /// log's entry at an index.
    pub(super) fn latest(
        &self,
        index: Index,
        link: impl Fn(Index) -> Option<Link>,
    ) -> Option<IndexedConfiguration> {
        let known = &self.seen[..self.seen.partition_point(|seen| seen.at <= index)];
        let is_in_log = |seen: &&LoggedConfiguration| {
            link(seen.at).is_some_and(|link| link.chain == seen.chain)
        };
        let seen = known.iter().rev().find(is_in_log)?;
        Some((seen.at, seen.configuration.clone()))
    }

    /// Returns the configuration with the index `at` and this chained hash, if it is recorded.
    pub(super) fn get(&self, at: Index, chain: u64) -> Option<&Configuration> {
        let place = self.place(at, chain).ok()?;
        Some(&self.seen[place].configuration)
    }

    /// Records a configuration, unless it is already recorded. The first tuple is the index and the
    /// chained hash of its entry, and `after` identifies the previous configuration in the same
    /// way.
    pub(super) fn add(
        &mut self,
        (at, chain): (Index, u64),
        after: (Index, u64),
        configuration: Arc<Configuration>,
    ) {
        if let Err(place) = self.place(at, chain) {
            self.seen.insert(place, LoggedConfiguration { at, chain, after, configuration });
        }
    }

    /// Returns the entry's position in `seen`, or as `Err` the position at which to insert it.
    fn place(&self, at: Index, chain: u64) -> Result<usize, usize> {
        self.seen.binary_search_by_key(&(at, chain), |seen| (seen.at, seen.chain))
    }

    /// Returns all configurations that, in any log, directly followed the configuration with the
    /// index and the chained hash in `after`.
    pub(super) fn successors(
        &self,
        after: (Index, u64),
    ) -> impl Iterator<Item = &LoggedConfiguration> {
        self.later_than(after.0).filter(move |seen| seen.after == after)
    }

    /// Returns all configurations after `index` in any log.
    pub(super) fn later_than(&self, index: Index) -> impl Iterator<Item = &LoggedConfiguration> {
        self.seen[self.seen.partition_point(|seen| seen.at <= index)..].iter()
    }
}

/// Returns the sets of voters that each need a majority for a decision (section 6 of the Raft
/// paper). A joint configuration has two sets: the new voters, followed by the old voters. Any
/// other configuration has one set.
pub(super) fn voter_sets(configuration: &Configuration) -> impl Iterator<Item = &[ServerId]> {
    let outgoing = Some(configuration.outgoing()).filter(|voters| !voters.is_empty());
    std::iter::once(configuration.incoming()).chain(outgoing)
}

pub(super) fn majority(servers: usize) -> usize {
    servers / 2 + 1
}

/// Returns whether every quorum of one configuration intersects every quorum of the other. This
/// holds if each configuration has a set of voters such that the majorities of these two sets
/// always overlap.
pub(super) fn quorums_intersect(one: &Configuration, other: &Configuration) -> bool {
    // Two majorities must overlap if together they are larger than the union of the two sets.
    let majorities_overlap = |left: &[ServerId], right: &[ServerId]| {
        let only_in_right = right.iter().filter(|server| !left.contains(server)).count();
        let union_size = left.len() + only_in_right;
        majority(left.len()) + majority(right.len()) > union_size
    };
    voter_sets(one).any(|left| voter_sets(other).any(|right| majorities_overlap(left, right)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(servers: &[u64]) -> Configuration {
        Configuration::new(servers.iter().map(|id| ServerId(*id)))
    }

    #[test]
    fn quorums_meet_or_not() {
        let meet = |one: &[u64], other: &[u64]| {
            let one = of(one);
            let other = of(other);
            assert_eq!(quorums_intersect(&one, &other), quorums_intersect(&other, &one));
            quorums_intersect(&one, &other)
        };
        assert!(meet(&[1, 2, 3], &[1, 2, 3]));
        assert!(meet(&[1, 2, 3], &[1, 2, 3, 4]), "one more");
        assert!(meet(&[1, 2, 3, 4], &[1, 2, 3]), "one less");
        assert!(!meet(&[1, 2, 3], &[1, 2, 4]), "{{1, 3}} and {{2, 4}}");
        assert!(!meet(&[1, 2, 3, 4], &[1, 2, 5]), "{{2, 3, 4}} and {{1, 5}}");
        assert!(!meet(&[1, 2, 3, 4, 5], &[2, 3, 4]), "{{1, 2, 5}} and {{3, 4}}");
        assert!(!meet(&[1], &[2]));
    }

    #[test]
    fn a_joint_configuration_meets_both_ends() {
        let servers = |ids: &[u64]| of(ids).voters();
        let joint = Configuration::joint(servers(&[1, 2, 3]), servers(&[4, 5]), []);
        assert!(
            quorums_intersect(&joint, &of(&[1, 2, 3])) && quorums_intersect(&of(&[4, 5]), &joint)
        );
        assert!(!quorums_intersect(&joint, &of(&[1, 4, 6])));
        let other = Configuration::joint(servers(&[1, 2, 3]), servers(&[7, 8, 9]), []);
        assert!(quorums_intersect(&joint, &other), "of two leaders, from the same configuration");
    }
}
