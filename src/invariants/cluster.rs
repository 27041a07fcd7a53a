//! [`Cluster`] is the monitor's model of the cluster: its servers, its members and its committed
//! entries. It is built from the reported facts alone, and the properties are checked against it.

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
    founding: Arc<Configuration>,
    /// All committed entries, from index 1.
    committed: Vec<Link>,
    /// Servers may depend on facts about others that have not been reported yet.
    pub(super) partial_view: bool,
}

/// Not enough voters have an entry for a majority.
pub(super) struct Shortfall {
    pub(super) keepers: usize,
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

    /// The position of a server, which is added if it is new.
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
        let mut after = (Index(0), 0);
        for (at, configuration) in configurations {
            let Some(link) = cluster.committed_link(*at) else { continue };
            let place = (*at, link.chain);
            cluster.configurations.add(place, after, configuration.clone());
            after = place;
        }
        cluster.configuration = cluster.configuration_at(cluster.commit_index());
        cluster
    }

    /// Whether everything that a server can depend on has been reported.
    pub(super) fn has_full_view(&self) -> bool {
        !self.partial_view && self.servers.iter().all(|server| !server.unobserved)
    }

    /// The lowest term of any server, except those that have left for good.
    pub(super) fn lowest_term(&self) -> Term {
        let (at, latest) = &self.configuration;
        let next = || self.configurations.later_than(*at).map(|seen| &seen.configuration);
        let stays = |server: &&Server| {
            server.runs || std::iter::once(latest).chain(next()).any(|it| it.is_member(server.id))
        };
        let terms = self.servers.iter().filter(stays).map(|server| server.vote.term);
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

    /// Returns the first of these sets of voters in which no majority has this entry and all before
    /// it.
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
        let before = self.configuration.0;
        if self.configurations.later_than(before).next().is_some() {
            self.configuration = self.configuration_at(index.max(before));
        }
        self.configuration.0 > before
    }
}
