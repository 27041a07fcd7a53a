//! The monitor checks that a linearizable read includes everything that was committed when it began
//! (section 6.4 of Ongaro's thesis).
//!
//! The linearizability check of the clients' history detects a stale read only if the file that was
//! read has just changed. This check is stricter: it detects any missing entry, even the no-op of
//! the next leader.

use std::collections::BTreeMap;

use jangada_raft::{Index, ServerId, Ticket};

use super::violation::{Check, Property};

/// The cluster's commit index at the beginning of each read that has not ended yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct FreshReads {
    /// A read is identified by its server and by the ticket that it has on that server.
    open: BTreeMap<(ServerId, Ticket), Index>,
}

impl FreshReads {
    /// Records a read that begins at this server while entries up to `committed` are committed.
    pub(super) fn began(&mut self, server: ServerId, ticket: Ticket, committed: Index) {
        self.open.insert((server, ticket), committed);
    }

    /// Checks a read that has ended. The response will include the entries up to `index`, which is
    /// `None` if the read was refused.
    pub(super) fn ended(
        &mut self,
        server: ServerId,
        ticket: Ticket,
        index: Option<Index>,
    ) -> Check {
        let committed = self.open.remove(&(server, ticket));
        let (Some(committed), Some(index)) = (committed, index) else { return Ok(()) };
        Property::FreshReads.holds(index >= committed, || {
            format!("{server} reads the state after {index}, but {committed} had been committed")
        })
    }

    /// Forgets the reads of a server that has crashed or shut down.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.open.retain(|(reader, _), _| *reader != server);
    }
}
