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
    /// Whether the monitor may have missed facts, as in the replay of incomplete recordings. For
    /// example, a leader may then commit an entry although the monitor has not seen the followers
    /// write it.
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
    /// Creates the model of a new cluster with the initial configuration `founding`.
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

    /// Returns the server's position in `servers`, or `None` if the server is unknown.
    pub(super) fn place(&self, id: ServerId) -> Option<usize> {
        self.servers.binary_search_by_key(&id, |server| server.id).ok()
    }

    /// Adds the server unless it is known, and returns its position in `servers`.
    pub(super) fn add(&mut self, id: ServerId) -> usize {
        match self.servers.binary_search_by_key(&id, |server| server.id) {
            Ok(place) => place,
            Err(place) => {
                // A joining server does not know the initial configuration yet, so it gets an empty
                // one.
                self.servers.insert(place, Server::new(id, Arc::default()));
                place
            }
        }
    }

    /// Reconstructs a running cluster from its committed entries, from index 1 on, and the
    /// configurations among them.
    pub(super) fn from_committed(
        founding: Configuration,
        committed: &[EntryDigest],
        configurations: &[(Index, Arc<Configuration>)],
    ) -> Self {
        let mut cluster = Self::new(founding);

        // Add the servers that have joined since. Their logs are not known yet, but they count as
        // knowing the initial configuration.
        for id in configurations.iter().flat_map(|(_, configuration)| configuration.members()) {
            let place = cluster.add(id);
            cluster.servers[place] = Server::new(id, cluster.founding.clone());
        }
        for entry in committed {
            Link::push(&mut cluster.committed, *entry);
        }

        // Record each committed configuration with its predecessor. An entry is identified by its
        // index and its chained hash. Both are 0 for the initial configuration, which has no entry.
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

    /// Returns whether the monitor has seen all facts of all servers. Checks that need evidence
    /// from other servers, such as counting the copies of an entry, are valid only then.
    pub(super) fn has_full_view(&self) -> bool {
        !self.partial_view && self.servers.iter().all(|server| !server.unobserved)
    }

    /// Returns the lowest current term of any server. The checks use it to forget older terms.
    ///
    /// Ignores servers that are both stopped and removed. A server counts as removed if it is in
    /// neither the latest committed configuration nor any later configuration.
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

    /// Returns the chained hash of the committed entry at `index`, or `None` if that index is not
    /// committed yet. The hash for index 0 is 0.
    pub(super) fn committed(&self, index: Index) -> Option<u64> {
        self.committed_link(index).map(|link| link.chain)
    }

    fn committed_link(&self, index: Index) -> Option<Link> {
        Link::find(&self.committed, index)
    }

    /// Returns whether an entry with this index and this term is committed.
    pub(super) fn is_committed(&self, position: Position) -> bool {
        self.committed_link(position.index).is_some_and(|link| link.term == position.term)
    }

    /// Returns the latest committed configuration at or before `index`.
    pub(super) fn configuration_at(&self, index: Index) -> IndexedConfiguration {
        let latest = self.configurations.latest(index, |index| self.committed_link(index));
        latest.unwrap_or_else(|| (Index(0), self.founding.clone()))
    }

    /// Checks that a majority of each set of voters has durably stored the entry at `index` with
    /// the chained hash `chain`, and thus all entries before it. (A joint configuration has two
    /// sets.) Returns the counts for the first set without such a majority, or `None` if all sets
    /// have one.
    pub(super) fn shortfall<'a>(
        &self,
        sets: impl Iterator<Item = &'a [ServerId]>,
        index: Index,
        chain: Option<u64>,
    ) -> Option<Shortfall> {
        let has_entry = |id: &&ServerId| {
            self.place(**id).is_some_and(|place| self.servers[place].keeps(index, chain))
        };
        for voters in sets {
            let keepers = voters.iter().filter(has_entry).count();
            if keepers < majority(voters.len()) {
                return Some(Shortfall { keepers, voters: voters.len() });
            }
        }
        None
    }

    /// Resets the model of a server to the state of its disk. The entries that the server has
    /// compacted away, up to `disk.base`, are filled in from the cluster's committed entries.
    pub(super) fn start(&mut self, place: usize, disk: &DiskState<'_>) {
        let committed = &self.committed[..disk.base.index.0 as usize];
        self.servers[place].start(disk, committed, &self.configurations);
    }

    /// Replaces a server's log with a snapshot of the committed entries up to `index`. `write` is
    /// the sequence number of that disk write.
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
        // Add the entries that no server has committed before. There are none if this server is
        // only catching up with the others.
        let previous_commit = Index(self.committed.len() as u64);
        self.committed.extend(server.links(previous_commit, index));

        // The new entries may include a configuration, but only if some log has had a later one
        // than the cluster's. `max` keeps a lagging server from moving the cluster's configuration
        // back.
        let previous_at = self.configuration.0;
        if self.configurations.later_than(previous_at).next().is_some() {
            self.configuration = self.configuration_at(index.max(previous_at));
        }
        self.configuration.0 > previous_at
    }
}
