//! [`Server`] is the invariant monitor's model of one server: its vote, its log, and which parts of
//! them are durable. It is built from the events (*facts*) that the server reports.
//!
//! The log holds a [`Link`] for each entry, whose chained hash covers all entries up to there. Each
//! write has a number, and is pending until the server reports that number as durable.
//!
//! A server is *recovering* from the loss of its disk until its peers have restored its state. The
//! model remembers the log of the lost disk for that time (see `Server::keeps`).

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
    /// Whether the server is running.
    pub(super) runs: bool,
    /// Whether the monitor lacks facts about this server, so that the model may be wrong. Either
    /// the server is not reporting its facts, or it is recovering from the loss of a disk that it
    /// wrote while it was not reporting.
    pub(super) unobserved: bool,
    /// The term and vote as written, whether durable or not.
    pub(super) vote: Vote,
    /// The term and vote that are on disk.
    pub(super) durable_vote: Vote,
    pub(super) role: RoleKind,
    pub(super) commit_index: Index,
    pub(super) last_applied: Index,
    /// The latest configuration in the server's log.
    pub(super) configuration: IndexedConfiguration,
    /// Whether the disk marks the server as recovering: the disk was formatted, and the server does
    /// not know what it voted for or acknowledged before.
    pub(super) recovering: bool,
    /// Whether a disk fault was injected, so that the disk may lose data at any time.
    pub(super) disk_harmed: bool,
    /// Whether the server's next start is from a copy of its disk, which may be older.
    pub(super) disk_swapped: bool,
    /// The disk has a snapshot that covers at least this index.
    pub(super) durable_snapshot: Index,
    /// The configuration that applies while the log has no configuration entry. It is the cluster's
    /// initial configuration, or empty for a joining server that has not learned that yet.
    founding: Arc<Configuration>,
    log: Vec<Link>,
    /// The disk has the log up to this index.
    durable_index: Index,
    /// The writes that are not durable yet, with their numbers, oldest first.
    unsynced: VecDeque<(u64, Write)>,
    /// For a recovering server, the durable log on its lost disk. Leaders may still count those
    /// entries towards a majority.
    lost_log: Vec<Link>,
}

/// A pending write. `first` and `last` are the range of log indices that it writes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Write {
    Vote(Vote),
    Entries {
        first: Index,
        last: Index,
    },
    Snapshot {
        first: Index,
        last: Index,
    },
    /// Clears the mark on the disk that says that the server is recovering.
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
            disk_swapped: false,
            durable_snapshot: Index(0),
            founding,
            log: Vec::new(),
            durable_index: Index(0),
            unsynced: VecDeque::new(),
            lost_log: Vec::new(),
        }
    }

    /// Returns the index of the last entry in the log.
    pub(super) fn last(&self) -> Index {
        Index(self.log.len() as u64)
    }

    /// Returns the link of the entry at `index`, or `None` if the log is too short. Index 0 has the
    /// default link.
    pub(super) fn link(&self, index: Index) -> Option<Link> {
        Link::find(&self.log, index)
    }

    /// Returns whether the log's entry at `index` has this chained hash. A `chain` of `None`
    /// matches only if the log has no entry there.
    pub(super) fn has(&self, index: Index, chain: Option<u64>) -> bool {
        self.link(index).map(|link| link.chain) == chain
    }

    /// Returns whether a leader may count this server towards the majority for the entry with this
    /// index and chained hash. Normally the entry must be durable. There are two exceptions:
    ///
    /// * An unobserved server always counts, because the monitor does not know its log.
    /// * A recovering server counts if the entry was on its lost disk. That is safe, because until
    ///   the server has the entry again, it does not vote for a candidate that lacks the entry.
    pub(super) fn keeps(&self, index: Index, chain: Option<u64>) -> bool {
        if self.unobserved {
            true
        } else if self.recovering {
            Link::find(&self.lost_log, index).map(|link| link.chain) == chain
        } else {
            self.durable_index >= index && self.has(index, chain)
        }
    }

    /// Returns the index up to which the log is on disk, whether or not the pending writes
    /// complete.
    pub(super) fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// Returns whether the disk may show the server as not recovering after a crash. That is so if
    /// the server is not recovering, or if the write that ends its recovery is pending.
    pub(super) fn may_have_recovered(&self) -> bool {
        !self.recovering || self.unsynced.iter().any(|(_, write)| *write == Write::Recovered)
    }

    /// Resets the model to the state of the disk from which the server starts. `committed` has the
    /// entries that precede the log on that disk, up to and including `disk.base`.
    pub(super) fn start(
        &mut self,
        disk: &DiskState<'_>,
        committed: &[Link],
        configurations: &Configurations,
    ) {
        // A configuration with the index 0 is the initial configuration, as this server knows it.
        let founding = match disk.configuration {
            (Index(0), known) => Arc::new(known.clone()),
            _ => self.founding.clone(),
        };
        let mut fresh = Self::new(self.id, founding);

        // Rebuild the log from the committed entries and those on the disk.
        fresh.log.reserve(committed.len() + disk.log.len());
        fresh.log.extend(committed);
        for entry in disk.log {
            Link::push(&mut fresh.log, *entry);
        }

        // The term and the vote are stored separately from the log. If the last entry has a later
        // term than the stored one, the server starts in that later term, without a vote.
        let last_entry_term = fresh.log.last().map_or(Term(0), |link| link.term);
        fresh.vote = if last_entry_term > disk.term {
            Vote { term: last_entry_term, voted_for: None }
        } else {
            disk.vote()
        };
        fresh.durable_vote = fresh.vote;
        fresh.durable_index = fresh.last();

        fresh.runs = true;
        fresh.recovering = disk.recovering;
        // The start normally tells the monitor all about an unobserved server. But if the server is
        // recovering, the contents of its lost disk remain unknown.
        fresh.unobserved = self.unobserved && disk.recovering;
        fresh.disk_harmed = self.disk_harmed;
        fresh.durable_snapshot = disk.snapshot;
        fresh.commit_index = disk.snapshot;
        fresh.last_applied = disk.snapshot;

        // Leaders may still count the durable entries of a lost disk, so remember them.
        if disk.recovering {
            // If the server was already recovering, it has acknowledged nothing since it first lost
            // its disk. The log of that first disk is then still the one that leaders may count.
            let is_newly_lost = disk.is_formatted() && !self.recovering;
            if is_newly_lost {
                fresh.lost_log = std::mem::take(&mut self.log);
                fresh.lost_log.truncate(self.durable_index.0 as usize);
            } else {
                fresh.lost_log = std::mem::take(&mut self.lost_log);
            }
        }

        fresh.configure(configurations);
        *self = fresh;
    }

    /// Sets `self.configuration` to the latest configuration in the server's log.
    pub(super) fn configure(&mut self, configurations: &Configurations) {
        self.configuration = self.configuration_before(self.last().next(), configurations);
    }

    /// Returns the latest configuration in the server's log before `index`.
    pub(super) fn configuration_before(
        &self,
        index: Index,
        configurations: &Configurations,
    ) -> IndexedConfiguration {
        let latest = configurations.latest(index.previous(), |index| self.link(index));
        latest.unwrap_or_else(|| (Index(0), self.founding.clone()))
    }

    /// Returns the entries after `after`, up to and including `last`. The result is empty if that
    /// range is not within the log.
    pub(super) fn links(&self, after: Index, last: Index) -> &[Link] {
        self.log.get(after.0 as usize..last.0 as usize).unwrap_or_default()
    }

    pub(super) fn write_vote(&mut self, number: u64, vote: Vote) {
        self.vote = vote;
        self.unsynced.push_back((number, Write::Vote(vote)));
    }

    pub(super) fn write_entries(&mut self, number: u64, first: Index, entries: &[EntryDigest]) {
        self.truncate_from(first);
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

        let pairs = self.log.iter().zip(committed);
        let shared_len = pairs.take_while(|(old, new)| old == new).count();
        let first = Index(shared_len as u64 + 1);
        self.truncate_from(first);
        self.log.extend(&committed[shared_len..]);
        self.unsynced.push_back((number, Write::Snapshot { first, last: self.last() }));
    }

    pub(super) fn write_recovered(&mut self, number: u64) {
        self.unsynced.push_back((number, Write::Recovered));
    }

    /// Removes the entries from `first` on.
    fn truncate_from(&mut self, first: Index) {
        self.log.truncate(first.previous().0 as usize);
        self.durable_index = self.durable_index.min(first.previous());
    }

    /// Records that all writes up to `number` are durable. Returns whether this completes the
    /// server's recovery.
    pub(super) fn synced(&mut self, number: u64) -> bool {
        let mut last_written = None;
        let was_recovering = self.recovering;
        let durable_count = self.unsynced.partition_point(|(pending, _)| *pending <= number);
        for (_, write) in self.unsynced.drain(..durable_count) {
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
                    self.lost_log = Vec::new();
                }
            }
        }

        // Entries that a pending write replaces do not count as durable, because that write may
        // reach the disk at any time. So the durable log ends before the first such entry.
        if let Some(last_written) = last_written {
            let limits = self.unsynced.iter().filter_map(|(_, write)| match write {
                Write::Entries { first, .. } | Write::Snapshot { first, .. } => {
                    Some(first.previous())
                }
                Write::Vote(_) | Write::Recovered => None,
            });
            self.durable_index = limits.fold(last_written, Index::min);
        }

        was_recovering && !self.recovering
    }
}
