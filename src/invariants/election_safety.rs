//! *Election Safety* (figure 3 of the Raft paper) says that at most one server can be elected
//! leader in a given term (section 5.2). The monitor calls this check whenever a server changes its
//! role, stops, or completes a disk write.

use std::collections::BTreeMap;

use jangada_raft::{ServerId, Term};

use super::cluster::Cluster;
use super::server::Server;
use super::violation::{Check, Property};
use crate::fact::Vote;

/// Remembers the leader of each term. A term is forgotten once all servers have moved past it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ElectionSafety {
    leaders: BTreeMap<Term, ServerId>,
    /// Leaders whose own vote is not on disk yet, with their terms. This happens when a server is
    /// the only voter and elects itself. Such a server cannot have sent a message in that term, and
    /// a crash would erase the election. So it is added to `leaders` only once its vote is durable.
    awaiting_durable_vote: BTreeMap<ServerId, Term>,
}

impl ElectionSafety {
    /// Checks a server that has just become leader.
    pub(super) fn elected(&mut self, cluster: &Cluster, server: &Server) -> Check {
        let id = server.id;
        let term = server.vote.term;
        if server.durable_vote != server.vote {
            self.awaiting_durable_vote.insert(id, term);
            return Ok(());
        }
        self.leads(cluster, id, term)
    }

    /// Notes that a server has stepped down or terminated.
    pub(super) fn stepped_down(&mut self, server: ServerId) {
        self.awaiting_durable_vote.remove(&server);
    }

    /// Checks a server after its disk has completed a write. A server that elected itself counts as
    /// leader once its own vote is durable.
    pub(super) fn durable(&mut self, cluster: &Cluster, server: &Server) -> Check {
        let Some(term) = self.awaiting_durable_vote.get(&server.id).copied() else { return Ok(()) };
        if server.durable_vote != (Vote { term, voted_for: Some(server.id) }) {
            return Ok(());
        }
        self.awaiting_durable_vote.remove(&server.id);
        self.leads(cluster, server.id, term)
    }

    /// Records the server as the leader of `term`, and checks that the term has no other leader.
    fn leads(&mut self, cluster: &Cluster, id: ServerId, term: Term) -> Check {
        let leader = *self.leaders.entry(term).or_insert(id);
        Property::ElectionSafety
            .holds(leader == id, || format!("{leader} and {id} both lead term {term}"))?;

        // Forget the terms that all servers have moved past, because nobody can be elected in them.
        self.leaders = self.leaders.split_off(&cluster.lowest_term());
        Ok(())
    }
}
