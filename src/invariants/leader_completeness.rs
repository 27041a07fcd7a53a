//! *Leader Completeness* (figure 3 of the Raft paper) says that if a log entry is committed in a
//! given term, then that entry will be present in the logs of the leaders for all higher-numbered
//! terms (section 5.4).
//!
//! The monitor checks this in both directions. When a leader is elected, it must have the entries
//! that are committed. When an entry is committed, all present and future leaders of later terms
//! must be certain to have it.

use std::collections::BTreeMap;

use jangada_raft::{Index, RoleKind, Term};

use super::cluster::{Cluster, Shortfall};
use super::configurations::{majority, voter_sets};
use super::server::Server;
use super::violation::{Check, Property};

/// Remembers the last entry that was committed in each term. Of the terms that all servers have
/// moved past, only the latest is kept.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LeaderCompleteness {
    /// The highest index that was committed in each term.
    commits: BTreeMap<Term, Index>,
}

impl LeaderCompleteness {
    /// Checks that a new leader has the entries that were committed in earlier terms.
    pub(super) fn elected(&self, cluster: &Cluster, leader: &Server) -> Check {
        // The latest earlier commit is enough, because it includes all entries before it.
        match self.commits.range(..leader.vote.term).next_back() {
            Some((term, index)) => check_leader_has(cluster, leader, *index, *term),
            None => Ok(()),
        }
    }

    /// Checks the entries up to `index`, which this server is the first to commit. A majority must
    /// have them on disk (section 5.3), and the last one must be of the current term (section
    /// 5.4.2, figure 8). Only then is every later leader sure to have them.
    pub(super) fn committed(&mut self, cluster: &Cluster, server: &Server, index: Index) -> Check {
        let property = Property::LeaderCompleteness;
        let id = server.id;
        let term = server.vote.term;
        let Some(link) = server.link(index) else { return Ok(()) };

        if !cluster.has_full_view() {
            // The monitor has missed facts, so it cannot verify this commit: another server may
            // have committed the entries in this term or earlier, based on writes that the monitor
            // has not seen. Just record the commit, because later leaders must still have the
            // entries.
            self.commits.insert(term, index);
            return Ok(());
        }

        property.holds(link.term == term, || {
            format!(
                "{id} commits {index}, an entry of term {}, in term {term}: a later leader may \
                 still replace it",
                link.term
            )
        })?;

        // The entry must be on the disks of a majority of each set of voters.
        let (_, configuration) = &server.configuration;
        let shortfall = cluster.shortfall(voter_sets(configuration), index, Some(link.chain));
        if let Some(Shortfall { keepers, voters }) = shortfall {
            return property.holds(false, || {
                format!(
                    "{id} commits {index}, which is on {keepers} of {voters} disks, not on {}: a \
                     later leader may lack it ({configuration})",
                    majority(voters)
                )
            });
        }

        // Leaders of later terms that are already in office must have the entries too.
        self.commits.insert(term, index);
        for other in &cluster.servers {
            if other.role == RoleKind::Leader && other.vote.term > term {
                check_leader_has(cluster, other, index, term)?;
            }
        }

        // Prune `commits`. Of the terms that all servers have moved past, only the latest is needed
        // to check a future leader, because its commit includes those of the earlier terms.
        let past_commit = self.commits.range(..cluster.lowest_term()).next_back();
        if let Some((&latest_past_term, _)) = past_commit {
            self.commits.retain(|commit_term, _| *commit_term >= latest_past_term);
        }
        Ok(())
    }
}

/// Checks that `leader` has the entries up to `index`, which were committed in `term`.
fn check_leader_has(cluster: &Cluster, leader: &Server, index: Index, term: Term) -> Check {
    Property::LeaderCompleteness.holds(leader.has(index, cluster.committed(index)), || {
        format!(
            "{} leads term {} without entry {index}, which was committed in term {term}",
            leader.id, leader.vote.term
        )
    })
}
