//! The monitor checks that an acknowledged command is committed, and remains on the disks of a
//! majority forever (section 8: the leader responds once the command is committed and applied).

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
    /// Checks an acknowledgement to a client.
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

    /// Checks the property after a change of a log, or of the voters. A server that is down counts
    /// with the entries that its disk had: if the disk is corrupted, the server must not start from
    /// it.
    ///
    /// Majorities are those of the latest committed configuration. If that is a joint one, its old
    /// voters must have the entries up to it. Later entries may be committed by the new voters
    /// alone, as soon as their own configuration is in the leader's log (section 6).
    pub(super) fn check(&self, cluster: &Cluster) -> Check {
        let index = self.last;
        let (configured_at, configuration) = &cluster.configuration;
        // The new voters come first. The old voters matter only up to the configuration's own
        // entry.
        let set_count = if index <= *configured_at { 2 } else { 1 };
        let sets = voter_sets(configuration).take(set_count);
        let shortfall = cluster.shortfall(sets, index, cluster.committed(index));
        let Some(Shortfall { keepers, voters }) = shortfall else { return Ok(()) };
        Property::AcknowledgedIsKept.holds(false, || {
            format!(
                "entry {index}, which was acknowledged to a client, is on {keepers} of {voters} \
                 disks of {configuration}"
            )
        })
    }
}
