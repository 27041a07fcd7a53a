//! [`Server`] is the invariant monitor's model of one server: its vote, its log, and which parts of
//! them are durable. It is built from the events (*facts*) that the server reports.
//!
//! The log holds a [`Link`] for each entry, whose chained hash covers all entries up to there. Each
//! write has a number, and is pending until the server reports that number as durable.

use std::collections::VecDeque;
use std::sync::Arc;

use jangada_raft::{Configuration, Index, RoleKind, ServerId, Term};

use super::configurations::{Configurations, IndexedConfiguration};
use crate::entry_link::Link;
use crate::fact::{DiskState, EntryDigest, Vote};

/// The model of a server. Its log always begins at index 1: the committed entries stand in for
/// those that the real server has compacted into a snapshot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Server {
    pub(super) id: ServerId,
    pub(super) runs: bool,
    /// The server's facts are not reported, or were not reported before it lost its disk.
    pub(super) unobserved: bool,
    /// The term and vote as written, whether durable or not.
    pub(super) vote: Vote,
    /// The term and vote that are on disk.
    pub(super) durable_vote: Vote,
    pub(super) role: RoleKind,
    pub(super) commit_index: Index,
    pub(super) last_applied: Index,
    /// The latest configuration in its log.
    pub(super) configuration: IndexedConfiguration,
    /// Whether the disk marks the server as recovering: the disk was formatted, and the server does
    /// not know what it voted for or acknowledged before.
    pub(super) recovering: bool,
    /// A disk fault was injected, so the disk may lose data at any time.
    pub(super) disk_harmed: bool,
    /// The disk has a snapshot that covers at least this index.
    pub(super) durable_snapshot: Index,
    /// The configuration that it knows without any log entry: the initial one, or none.
    founding: Arc<Configuration>,
    log: Vec<Link>,
    /// The disk has the log up to this index.
    durable_index: Index,
    /// Writes that are not durable yet, oldest first.
    unsynced: VecDeque<(u64, Write)>,
    /// For a recovering server, the durable log on its lost disk. Leaders may still count those
    /// entries towards a majority.
    former: Vec<Link>,
}

/// A pending write. `first` and `last` are the range of log indices that it writes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Write {
    Vote(Vote),
    Entries { first: Index, last: Index },
    Snapshot { first: Index, last: Index },
    Recovered,
}

impl Server {
    pub(super) fn new(id: ServerId, founding: Arc<Configuration>) -> Self {
        Self {
            id,
            runs: false,
            unobserved: false,
            vote: Vote::default(),
            durable_vote: Vote::default(),
            role: RoleKind::Follower,
            commit_index: Index(0),
            last_applied: Index(0),
            configuration: (Index(0), founding.clone()),
            recovering: false,
            disk_harmed: false,
            durable_snapshot: Index(0),
            founding,
            log: Vec::new(),
            durable_index: Index(0),
            unsynced: VecDeque::new(),
            former: Vec::new(),
        }
    }

    pub(super) fn last(&self) -> Index {
        Index(self.log.len() as u64)
    }

    /// The entry at `index`; for index 0, the link before the first entry.
    pub(super) fn link(&self, index: Index) -> Option<Link> {
        Link::find(&self.log, index)
    }

    /// Whether its log has the entry with this chained hash at `index`.
    pub(super) fn has(&self, index: Index, chain: Option<u64>) -> bool {
        self.link(index).map(|link| link.chain) == chain
    }

    /// Whether a leader may count this server towards the majority for an entry. Normally the entry
    /// must be durable. For a recovering server, it is enough that the entry was on the lost disk,
    /// because that server does not vote for candidates that lack the entry until it has it again.
    pub(super) fn keeps(&self, index: Index, chain: Option<u64>) -> bool {
        if self.unobserved {
            true
        } else if self.recovering {
            Link::find(&self.former, index).map(|link| link.chain) == chain
        } else {
            self.durable_index >= index && self.has(index, chain)
        }
    }

    /// The disk has the log up to here, whatever the outcome of pending writes.
    pub(super) fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// Whether the server has written that it has recovered, durable or not.
    pub(super) fn may_have_recovered(&self) -> bool {
        !self.recovering || self.unsynced.iter().any(|(_, write)| *write == Write::Recovered)
    }

    /// Restarts the server from the state of its disk. `committed` has the entries up to the base.
    pub(super) fn start(
        &mut self,
        disk: &DiskState<'_>,
        committed: &[Link],
        configurations: &Configurations,
    ) {
        // Rebuild the log from the committed entries and those on the disk.
        let founding = match disk.configuration {
            (Index(0), known) => Arc::new(known.clone()),
            _ => self.founding.clone(),
        };
        let mut fresh = Self::new(self.id, founding);
        fresh.log.reserve(committed.len() + disk.log.len());
        fresh.log.extend(committed);
        for entry in disk.log {
            Link::push(&mut fresh.log, *entry);
        }

        // The log may have a later term than the separate record of the term.
        let logged = fresh.log.last().map_or(Term(0), |link| link.term);
        fresh.vote =
            if logged > disk.term { Vote { term: logged, voted_for: None } } else { disk.vote() };
        fresh.durable_vote = fresh.vote;
        fresh.durable_index = fresh.last();

        fresh.runs = true;
        fresh.recovering = disk.recovering;
        // The contents of a lost disk are unknown if the server was not observed.
        fresh.unobserved = self.unobserved && disk.recovering;
        fresh.disk_harmed = self.disk_harmed;
        fresh.durable_snapshot = disk.snapshot;
        fresh.commit_index = disk.snapshot;
        fresh.last_applied = disk.snapshot;

        // Leaders may still count the durable entries of a lost disk, so remember them.
        if disk.recovering {
            // If the server was already recovering, it has acknowledged nothing since the first
            // loss.
            let is_newly_lost = disk.is_formatted() && !self.recovering;
            if is_newly_lost {
                fresh.former = std::mem::take(&mut self.log);
                fresh.former.truncate(self.durable_index.0 as usize);
            } else {
                fresh.former = std::mem::take(&mut self.former);
            }
        }

        fresh.configure(configurations);
        *self = fresh;
    }

    /// Updates the latest configuration in its log.
    pub(super) fn configure(&mut self, configurations: &Configurations) {
        self.configuration = self.configuration_before(self.last().next(), configurations);
    }

    /// The latest configuration in its log before `index`.
    pub(super) fn configuration_before(
        &self,
        index: Index,
        configurations: &Configurations,
    ) -> IndexedConfiguration {
        let latest = configurations.latest(index.previous(), |index| self.link(index));
        latest.unwrap_or_else(|| (Index(0), self.founding.clone()))
    }

    /// The entries after `after`, up to `last`.
    pub(super) fn links(&self, after: Index, last: Index) -> &[Link] {
        self.log.get(after.0 as usize..last.0 as usize).unwrap_or_default()
    }

    pub(super) fn write_vote(&mut self, number: u64, vote: Vote) {
        self.vote = vote;
        self.unsynced.push_back((number, Write::Vote(vote)));
    }

    pub(super) fn write_entries(&mut self, number: u64, first: Index, entries: &[EntryDigest]) {
        self.cut(first);
        for entry in entries {
            Link::push(&mut self.log, *entry);
        }
        self.unsynced.push_back((number, Write::Entries { first, last: self.last() }));
    }

    /// Replaces the log with the committed entries that a snapshot covers. The prefix that the old
    /// log shares with them stays durable. The rest is pending, because a crash may undo the write.
    pub(super) fn write_snapshot(
        &mut self,
        number: u64,
        committed: &[Link],
        configuration: (Index, &Configuration),
    ) {
        // A snapshot without a configuration entry tells the server the initial configuration.
        let (configuration_index, configuration) = configuration;
        if configuration_index == Index(0) {
            self.founding = Arc::new(configuration.clone());
        }
        let equal = self.log.iter().zip(committed).take_while(|(one, other)| one == other).count();
        let first = Index(equal as u64 + 1);
        self.cut(first);
        self.log.extend(&committed[equal..]);
        self.unsynced.push_back((number, Write::Snapshot { first, last: self.last() }));
    }

    pub(super) fn write_recovered(&mut self, number: u64) {
        self.unsynced.push_back((number, Write::Recovered));
    }

    /// Removes the entries from `first` on.
    fn cut(&mut self, first: Index) {
        self.log.truncate(first.previous().0 as usize);
        self.durable_index = self.durable_index.min(first.previous());
    }

    /// Records that all writes up to `number` are durable. Entries that a later write replaces do
    /// not count, because that write may become durable at any time. Returns whether this completes
    /// the server's recovery.
    pub(super) fn synced(&mut self, number: u64) -> bool {
        let mut last_written = None;
        let was_recovering = self.recovering;
        let done = self.unsynced.partition_point(|(write, _)| *write <= number);
        for (_, write) in self.unsynced.drain(..done) {
            match write {
                Write::Vote(vote) => self.durable_vote = vote,
                Write::Entries { last, .. } => last_written = Some(last),
                Write::Snapshot { last, .. } => {
                    last_written = Some(last);
                    self.durable_snapshot = last;
                }
                Write::Recovered => {
                    self.recovering = false;
                    self.unobserved = false;
                    self.former = Vec::new();
                }
            }
        }

        // The log is durable only up to the first entry that a pending write replaces.
        if let Some(last_written) = last_written {
            let replaced = self.unsynced.iter().filter_map(|(_, write)| match write {
                Write::Entries { first, .. } | Write::Snapshot { first, .. } => {
                    Some(first.previous())
                }
                Write::Vote(_) | Write::Recovered => None,
            });
            self.durable_index = replaced.fold(last_written, Index::min);
        }

        was_recovering && !self.recovering
    }
}
