//! [`Cluster`] is the invariant monitor's model of the cluster: its servers, its members and its
//! committed entries. The model is built only from the events (*facts*) that the servers report,
//! and the safety properties are checked against it.
//!
//! The model stores no payloads. It keeps a [`Link`] for each entry, whose *chained hash* (`chain`)
//! covers that entry and all entries before it. A server's *place* is its position in `servers`.

use std::sync::Arc;

use jangada_raft::{Configuration, Index, Position, ServerId, Term};

use super::configurations::{Configurations, IndexedConfiguration, majority};
use super::fact::{DiskState, EntryDigest};
use super::server::Server;
use crate::entry_link::Link;

/// All servers and committed entries. Takes 16 bytes for each entry of each log, and 16 more for
/// each committed entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Cluster {
    /// Sorted by ID.
    pub(super) servers: Vec<Server>,
    pub(super) configurations: Configurations,
    /// The latest committed configuration.
    pub(super) configuration: IndexedConfiguration,
    /// The initial configuration, with which the cluster was bootstrapped.
    founding: Arc<Configuration>,
    /// All committed entries, from index 1.
    committed: Vec<Link>,
    /// Whether reports may be incomplete, so that a server may have acted on another server's event
    /// that the monitor has not seen.
    pub(super) partial_view: bool,
}

/// A set of voters in which fewer than a majority have an entry.
pub(super) struct Shortfall {
    /// The number of voters that have the entry.
    pub(super) keepers: usize,
    /// The size of the set.
    pub(super) voters: usize,
}

impl Cluster {
    pub(super) fn new(founding: Configuration) -> Self {
        let founding = Arc::new(founding);
        let server = |id| Server::new(id, founding.clone());
        Self {
            servers: founding.members().into_iter().map(server).collect(),
            configuration: (Index(0), founding.clone()),
            founding,
            ..Self::default()
        }
    }

    pub(super) fn place(&self, id: ServerId) -> Option<usize> {
        self.servers.binary_search_by_key(&id, |server| server.id).ok()
    }

    /// Adds the server unless it is known, and returns its position in `servers`.
    pub(super) fn add(&mut self, id: ServerId) -> usize {
        let place = self.servers.binary_search_by_key(&id, |server| server.id);
        place.unwrap_or_else(|place| {
            self.servers.insert(place, Server::new(id, Arc::default()));
            place
        })
    }

    /// Reconstructs a running cluster from its committed entries, from index 1 on, and the
    /// configurations among them.
    pub(super) fn from_committed(
        founding: Configuration,
        committed: &[EntryDigest],
        configurations: &[(Index, Arc<Configuration>)],
    ) -> Self {
        let mut cluster = Self::new(founding);
        for id in configurations.iter().flat_map(|(_, it)| it.members()) {
            let place = cluster.add(id);
            cluster.servers[place] = Server::new(id, cluster.founding.clone());
        }
        for entry in committed {
            Link::push(&mut cluster.committed, *entry);
        }

        // Record each committed configuration with its predecessor. An entry is identified by its
        // index and its chained hash.
        let mut previous = (Index(0), 0);
        for (at, configuration) in configurations {
            let Some(link) = cluster.committed_link(*at) else { continue };
            let entry = (*at, link.chain);
            cluster.configurations.add(entry, previous, configuration.clone());
            previous = entry;
        }
        cluster.configuration = cluster.configuration_at(cluster.commit_index());
        cluster
    }

    /// Whether the monitor has seen every event that a server can have acted on.
    pub(super) fn has_full_view(&self) -> bool {
        !self.partial_view && self.servers.iter().all(|server| !server.unobserved)
    }

    /// The lowest term of any server. Ignores a stopped server that has been removed, which means
    /// that it is a member neither of the committed configuration nor of a later one.
    pub(super) fn lowest_term(&self) -> Term {
        let (at, committed) = &self.configuration;
        let is_member = |id: ServerId| {
            committed.is_member(id)
                || self
                    .configurations
                    .later_than(*at)
                    .any(|later| later.configuration.is_member(id))
        };
        let remaining = self.servers.iter().filter(|server| server.runs || is_member(server.id));
        let terms = remaining.map(|server| server.vote.term);
        terms.min().unwrap_or_default()
    }

    pub(super) fn commit_index(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// The chained hash of the committed entry at `index`; 0 for index 0.
    pub(super) fn committed(&self, index: Index) -> Option<u64> {
        self.committed_link(index).map(|link| link.chain)
    }

    fn committed_link(&self, index: Index) -> Option<Link> {
        Link::find(&self.committed, index)
    }

    /// Whether the committed entry at this index is of this term.
    pub(super) fn is_committed(&self, position: Position) -> bool {
        self.committed_link(position.index).is_some_and(|link| link.term == position.term)
    }

    /// The latest committed configuration up to `index`.
    pub(super) fn configuration_at(&self, index: Index) -> IndexedConfiguration {
        let latest = self.configurations.latest(index, |index| self.committed_link(index));
        latest.unwrap_or_else(|| (Index(0), self.founding.clone()))
    }

    /// Checks that a majority of each set of voters has the entry at `index` with this chained
    /// hash, and thus all entries before it. Returns the counts for the first set that falls short.
    pub(super) fn shortfall<'a>(
        &self,
        sets: impl Iterator<Item = &'a [ServerId]>,
        index: Index,
        chain: Option<u64>,
    ) -> Option<Shortfall> {
        let keeps = |id: &&ServerId| {
            self.place(**id).is_some_and(|place| self.servers[place].keeps(index, chain))
        };
        let count = |voters: &[ServerId]| {
            let keepers = voters.iter().filter(keeps).count();
            let voters = voters.len();
            Shortfall { keepers, voters }
        };
        sets.map(count).find(|it| it.keepers < majority(it.voters))
    }

    /// Starts a server from the state of its disk. The entries before its log are committed.
    pub(super) fn start(&mut self, place: usize, disk: &DiskState<'_>) {
        let committed = &self.committed[..disk.base.index.0 as usize];
        self.servers[place].start(disk, committed, &self.configurations);
    }

    /// Replaces a server's log with a snapshot of the committed entries up to `index`.
    pub(super) fn install(
        &mut self,
        place: usize,
        write: u64,
        index: Index,
        configuration: (Index, &Configuration),
    ) {
        let committed = &self.committed[..index.0 as usize];
        self.servers[place].write_snapshot(write, committed, configuration);
        self.servers[place].configure(&self.configurations);
    }

    /// Commits the entries that the server at `place` has up to `index`. Returns whether that
    /// changes the configuration.
    pub(super) fn commit(&mut self, place: usize, index: Index) -> bool {
        let server = &mut self.servers[place];
        server.commit_index = index;
        self.committed.extend(server.links(Index(self.committed.len() as u64), index));

        // The new entries may include a configuration.
        let previous_at = self.configuration.0;
        if self.configurations.later_than(previous_at).next().is_some() {
            self.configuration = self.configuration_at(index.max(previous_at));
        }
        self.configuration.0 > previous_at
    }
}
