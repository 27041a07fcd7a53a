//! The monitor checks that an acknowledged command is committed, and remains on the disks of a
//! majority forever. Section 8 of the Raft paper lets the leader respond only once the command is
//! committed and applied.

use jangada_raft::{Index, ServerId};

use super::cluster::{Cluster, Shortfall};
use super::configurations::voter_sets;
use super::violation::{Check, Property};

/// Tracks the highest log index that was acknowledged to a client.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct AcknowledgedIsKept {
    last: Index,
}

impl AcknowledgedIsKept {
    /// Checks that the entry at `index`, which `server` has just acknowledged to a client, is
    /// committed and is on the disks of a majority.
    pub(super) fn answered(&mut self, cluster: &Cluster, server: ServerId, index: Index) -> Check {
        let committed = cluster.commit_index();
        Property::AcknowledgedIsKept.holds(index <= committed, || {
            format!("{server} answers for {index}, but {committed} is the last that is committed")
        })?;
        if index > self.last {
            self.last = index;
            self.check(cluster)?;
        }
        Ok(())
    }

    /// Checks that a majority of the voters still has the last acknowledged entry, and all entries
    /// before it. The monitor calls this after a log or the set of voters has changed.
    ///
    /// A server that is down counts as having the entries that its disk last had. If its disk has
    /// been corrupted since, the server must refuse to start from it.
    ///
    /// The voters come from the latest committed configuration. During a membership change, that
    /// is a joint configuration, which has both old and new voters. Suppose that it is at index 10:
    ///
    /// - An entry up to index 10 must be on a majority of the old voters, and on a majority of the
    ///   new voters.
    /// - A later entry need only be on a majority of the new voters. They alone may commit it, as
    ///   soon as the final configuration is in the leader's log (section 6 of the Raft paper).
    pub(super) fn check(&self, cluster: &Cluster) -> Check {
        let index = self.last;
        let (configured_at, configuration) = &cluster.configuration;

        // `voter_sets` yields the new voters, and then the old voters of a joint configuration.
        let set_count = if index <= *configured_at { 2 } else { 1 };
        let sets = voter_sets(configuration).take(set_count);

        // Find the first set in which no majority has the committed entry. `committed` returns a
        // hash of the log up to that entry, to which each disk is compared. A shortfall gives the
        // size of that set (`voters`), and how many of its servers have the entry (`keepers`).
        let shortfall = cluster.shortfall(sets, index, cluster.committed(index));
        let Some(Shortfall { keepers, voters }) = shortfall else { return Ok(()) };

        // Too few voters have the entry, so report a violation.
        Property::AcknowledgedIsKept.holds(false, || {
            format!(
                "entry {index}, which was acknowledged to a client, is on {keepers} of {voters} \
                 disks of {configuration}"
            )
        })
    }
}
