//! The [`Monitor`] receives every event, or *fact*, that a cluster's servers report. It updates its
//! model of the servers, and checks each safety property that the fact could violate. Each property
//! has a module of its own; this module dispatches the facts to them. A server's *place* is its
//! position in the model's list of servers.
//!
//! The monitor compares logs by a chained hash: each entry's hash covers the entry and the previous
//! hash. The monitor does not trust what a Raft core believes. It counts durable copies from the
//! reported writes, and computes majorities from the configurations in the logs. A vote or a
//! response that was sent still counts after a crash.

use std::sync::Arc;

use jangada_raft::{Configuration, Index, Position, RoleKind, ServerId, Term, Time};

use super::acknowledged_is_kept::AcknowledgedIsKept;
use super::cluster::Cluster;
use super::election_safety::ElectionSafety;
use super::fresh_reads::FreshReads;
use super::leader_completeness::LeaderCompleteness;
use super::locks::{LockFact, Locks};
use super::log_matching::LogMatching;
use super::one_vote_a_term::OneVoteATerm;
use super::sessions_apply_once::SessionsApplyOnce;
use super::state_hash::StateHash;
use super::violation::{Check, Violation};
use super::{
    committed_is_fixed, configuration, leader_append_only, log_matching, memory_bounds, monotonic,
    stable_storage, state_machine_safety,
};
use crate::fact::{DiskState, EntryDigest, Fact, Vote};

/// Checks a cluster from the outside: it observes every [`Fact`], and reports the first one that
/// violates a property. It is a plain value without a clock, so the actors, the replay of a
/// recording and the model checker can all use it.
///
/// Its memory usage grows with the number of entries ever logged: 16 bytes for each entry of each
/// server's log, and about 50 for each index. It also stores the last 1,024 digests, and 1,024
/// requests for each of up to 1,024 sessions, and the token of every lock that has expired.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Monitor {
    cluster: Cluster,
    election_safety: ElectionSafety,
    log_matching: LogMatching,
    leader_completeness: LeaderCompleteness,
    one_vote_a_term: OneVoteATerm,
    acknowledged_is_kept: AcknowledgedIsKept,
    sessions_apply_once: SessionsApplyOnce,
    fresh_reads: FreshReads,
    state_hash: StateHash,
    /// The state of the checks on locks, created by the first `LockFact`. It is boxed to keep the
    /// monitor small: the model checker keeps millions of monitors, and none of them has locks.
    locks: Option<Box<Locks>>,
    /// Whether checking has stopped, because a server was salvaged.
    disabled: bool,
}

impl Monitor {
    /// Creates a monitor for a cluster with these initial members, all of which vote. None of them
    /// has started yet.
    pub fn new(servers: impl IntoIterator<Item = ServerId>) -> Self {
        Self { cluster: Cluster::new(Configuration::new(servers)), ..Self::default() }
    }

    /// Creates a monitor for a running cluster that has not been observed yet. The caller must then
    /// report a [start](Fact::Started) for every server.
    ///
    /// `founding` is the initial configuration. `committed` has the committed entries from index 1
    /// on, and `configurations` has the configurations among those entries, with their indices.
    pub(crate) fn from_committed(
        founding: Configuration,
        committed: &[EntryDigest],
        configurations: &[(Index, Arc<Configuration>)],
    ) -> Self {
        let cluster = Cluster::from_committed(founding, committed, configurations);
        let mut monitor = Self { cluster, ..Self::default() };
        // The monitor has not seen the responses to the committed entries, so it assumes that all
        // servers gave the same ones.
        monitor.state_hash.assume(Index(committed.len() as u64));
        monitor
    }

    /// Sets whether facts may be missing. If so, commits are accepted without counting copies,
    /// because a leader may know of writes on other disks before the monitor does.
    pub(crate) fn set_partial_view(&mut self, partial_view: bool) {
        self.cluster.partial_view = partial_view;
    }

    /// Marks a server whose facts are never reported. Checks that depend on it always pass.
    pub(crate) fn mark_unobserved(&mut self, server: ServerId) {
        let place = self.cluster.add(server);
        self.cluster.servers[place].unobserved = true;
    }

    /// Returns whether the monitor has seen all facts of all servers.
    pub(crate) fn has_full_view(&self) -> bool {
        self.cluster.has_full_view()
    }

    pub(crate) fn commit_index(&self) -> Index {
        self.cluster.commit_index()
    }

    /// Observes a fact. Facts about a server that has never started are ignored.
    ///
    /// # Errors
    /// The violated property. Results for later facts are not meaningful.
    pub fn observe(&mut self, fact: &Fact<'_>) -> Result<(), Violation> {
        if matches!(fact, Fact::Salvaged { .. }) {
            self.disabled = true;
        }
        if self.disabled {
            return Ok(());
        }

        let place = match fact {
            Fact::Started { server, .. } => self.cluster.add(*server),
            fact => match self.cluster.place(fact.server()) {
                Some(place) => place,
                None => return Ok(()),
            },
        };
        self.check(place, fact)
    }

    /// Observes a fact about locks. `now` is the true time, which no injected clock fault affects.
    ///
    /// # Errors
    /// The violated property. Results for later facts are not meaningful.
    pub fn observe_lock(&mut self, now: Time, fact: &LockFact<'_>) -> Result<(), Violation> {
        if self.disabled { Ok(()) } else { self.locks.get_or_insert_default().observe(now, fact) }
    }

    /// Applies a fact to the model of the server at `place`, and checks the properties it affects.
    fn check(&mut self, place: usize, fact: &Fact<'_>) -> Check {
        let cluster = &mut self.cluster;
        let server = &mut cluster.servers[place];
        match *fact {
            Fact::Started { ref disk, .. } => self.start(place, disk),
            // `observe` has already handled a salvage, by switching off all checks. A held message
            // is checked when it is sent.
            Fact::Salvaged { .. } | Fact::Held { .. } => Ok(()),
            // The server stops reporting its facts. The monitor would not see it step down, so it
            // no longer treats the server as a leader.
            Fact::Unobserved { .. } => {
                server.role = RoleKind::Follower;
                server.unobserved = true;
                self.election_safety.stepped_down(server.id);
                Ok(())
            }
            Fact::Ended { .. } => {
                server.role = RoleKind::Follower;
                server.runs = false;
                self.election_safety.stepped_down(server.id);
                self.fresh_reads.forget(server.id);
                Ok(())
            }
            Fact::WroteVote { write, term, voted_for, .. } => {
                let vote = Vote { term, voted_for };
                monotonic::term(server, term)?;
                OneVoteATerm::written(server, vote)?;
                server.write_vote(write, vote);
                Ok(())
            }
            Fact::WroteEntries { write, first, entries, .. } => {
                self.write_entries(place, write, first, entries)
            }
            Fact::WroteSnapshot { write, last_included, configuration, .. } => {
                self.install(place, write, last_included, configuration)
            }
            Fact::WroteRecovered { write, .. } => {
                server.write_recovered(write);
                Ok(())
            }
            Fact::AppendedConfiguration { at, configuration, .. } => {
                configuration::appended(cluster, place, at, configuration)
            }
            Fact::Durable { write, .. } => {
                let recovered = server.synced(write);
                self.election_safety.durable(cluster, &cluster.servers[place])?;
                // A server that has just recovered counts with its new disk instead of its lost
                // one, so count the copies of the acknowledged entries again.
                if recovered { self.acknowledged_is_kept.check(cluster) } else { Ok(()) }
            }
            Fact::Sent { server: id, to, ref message } => {
                stable_storage::sent(server, to, message)?;
                self.one_vote_a_term.sent(id, to, message)
            }
            Fact::Became { role, term, .. } => self.take_role(place, role, term),
            Fact::Committed { index, .. } => self.commit(place, index),
            Fact::Applied { index, entry, answer, request, .. } => {
                self.apply(place, index, entry, answer, request)
            }
            // The state machine goes back to a snapshot, and will apply the later entries again.
            Fact::Reset { server: id, index } => {
                server.last_applied = index;
                self.state_hash.begins(id, index);
                Ok(())
            }
            Fact::Restored { index, digest, .. } => self.restore(place, index, digest),
            Fact::Digest { server: id, index, digest } => self.state_hash.digest(id, index, digest),
            Fact::Answered { server: id, index } => {
                self.acknowledged_is_kept.answered(cluster, id, index)
            }
            Fact::ReadBegan { server: id, ticket } => {
                self.fresh_reads.began(id, ticket, cluster.commit_index());
                Ok(())
            }
            Fact::ReadEnded { server: id, ticket, index } => {
                self.fresh_reads.ended(id, ticket, index)
            }
            Fact::DiskHarmed { .. } => {
                server.disk_harmed = true;
                Ok(())
            }
            // The server cannot help forgetting. The other properties show whether that does harm.
            Fact::DiskSwapped { server: id } => {
                server.disk_swapped = true;
                server.disk_harmed = true;
                self.one_vote_a_term.forget(id);
                Ok(())
            }
            Fact::Lost { how, .. } => stable_storage::lost(server, how),
            Fact::ResourceUsage { server: id, what, count, limit } => {
                memory_bounds::check(id, what, count, limit)
            }
        }
    }

    /// Checks the disk from which a server starts, and resets the server's model to that disk.
    fn start(&mut self, place: usize, disk: &DiskState<'_>) -> Check {
        let cluster = &mut self.cluster;
        let server = &cluster.servers[place];
        let id = server.id;
        committed_is_fixed::started(cluster, id, disk)?;
        configuration::snapshotted(cluster, id, disk.snapshot, disk.configuration)?;
        stable_storage::started(cluster, server, disk)?;

        // A server that has lost its disk has forgotten its vote, so the monitor forgets it too.
        // Such a server starts as `recovering`, normally from an empty disk (`is_formatted`). If it
        // has run without reporting its facts (`unobserved`), it may have written to the disk again
        // since the loss.
        if disk.recovering && (disk.is_formatted() || server.unobserved) {
            self.one_vote_a_term.forget(id);
        }
        cluster.start(place, disk);
        let server = &cluster.servers[place];

        // The only voter of a cluster becomes leader before its vote is durable. After a crash, it
        // may therefore lead the same term again, and write other entries with the same index and
        // term. That is harmless, because no other server can have received the entries that the
        // crash undid. Forget those entries, so that they do not violate Log Matching.
        let (_, configuration) = &server.configuration;
        if configuration.voters() == [id] {
            self.log_matching.forget_after(server.last());
        }

        // The state machine resumes from the snapshot. Check the stored log as if the server had
        // just written it, and then check that the restart has lost no acknowledged entry.
        self.state_hash.begins(id, disk.snapshot);
        self.log_matching.written(server, disk.base.index.next())?;
        self.acknowledged_is_kept.check(cluster)
    }

    /// Checks a server that writes entries from `first` on, and records the write in the model.
    fn write_entries(
        &mut self,
        place: usize,
        write: u64,
        first: Index,
        entries: &[EntryDigest],
    ) -> Check {
        let cluster = &mut self.cluster;
        let server = &mut cluster.servers[place];
        log_matching::replaced(server, first)?;
        leader_append_only::check(server, first, entries)?;
        committed_is_fixed::replaced(server, first)?;

        let overwrites_entries = first <= server.last();
        server.write_entries(write, first, entries);
        self.log_matching.written(server, first)?;
        if !overwrites_entries {
            return Ok(());
        }

        // Entries were overwritten, which may have removed a configuration or an acknowledged
        // entry.
        let (configuration_index, _) = server.configuration;
        if configuration_index >= first {
            // The server falls back to the latest configuration that is left in its log.
            server.configure(&cluster.configurations);
        }
        self.acknowledged_is_kept.check(cluster)
    }

    /// Checks a server that replaces its log with its leader's snapshot.
    fn install(
        &mut self,
        place: usize,
        write: u64,
        last_included: Position,
        configuration: (Index, &Configuration),
    ) -> Check {
        let cluster = &mut self.cluster;
        let server = &cluster.servers[place];
        let id = server.id;
        let index = last_included.index;
        monotonic::installs(server, index)?;
        leader_append_only::installs(server)?;
        committed_is_fixed::installs(cluster, id, last_included)?;
        configuration::snapshotted(cluster, id, index, configuration)?;
        cluster.install(place, write, index, configuration);
        self.acknowledged_is_kept.check(cluster)
    }

    /// Records a server's new role and term. If it has become leader, checks its election.
    fn take_role(&mut self, place: usize, role: RoleKind, term: Term) -> Check {
        let server = &mut self.cluster.servers[place];
        monotonic::term(server, term)?;
        server.role = role;
        server.vote.term = term;
        if role != RoleKind::Leader {
            self.election_safety.stepped_down(server.id);
            return Ok(());
        }

        let cluster = &self.cluster;
        let server = &cluster.servers[place];
        configuration::elected(cluster, server)?;
        self.election_safety.elected(cluster, server)?;
        self.leader_completeness.elected(cluster, server)
    }

    /// Checks a server that advances its commit index to `index`, and records the commit.
    fn commit(&mut self, place: usize, index: Index) -> Check {
        let cluster = &mut self.cluster;
        let server = &cluster.servers[place];
        monotonic::commit_index(server, index)?;
        committed_is_fixed::committed(cluster, server, index)?;

        let is_new_commit = index > cluster.commit_index();
        let configuration_changed = cluster.commit(place, index);
        let server = &cluster.servers[place];
        if is_new_commit {
            self.leader_completeness.committed(cluster, server, index)?;
        }

        // If a new configuration was committed, a majority of its voters must have every entry that
        // was acknowledged to a client.
        if configuration_changed { self.acknowledged_is_kept.check(cluster) } else { Ok(()) }
    }

    /// Checks an entry that a server's state machine has applied, and its response `answer`. If the
    /// entry executed a session's request, `request` has the session and the serial number.
    fn apply(
        &mut self,
        place: usize,
        index: Index,
        entry: EntryDigest,
        answer: &[u8],
        request: Option<(u64, u64)>,
    ) -> Check {
        let server = &self.cluster.servers[place];
        let id = server.id;
        state_machine_safety::check(&self.cluster, server, index, entry)?;
        self.cluster.servers[place].last_applied = index;
        self.state_hash.applied(id, index, answer)?;
        match request {
            Some(request) => self.sessions_apply_once.carried_out(id, index, request),
            None => Ok(()),
        }
    }

    /// Checks a state machine that has restored a snapshot up to `index`.
    fn restore(&mut self, place: usize, index: Index, digest: Option<[u8; 32]>) -> Check {
        let server = &mut self.cluster.servers[place];
        let id = server.id;
        monotonic::last_applied(server, index)?;
        state_machine_safety::restored(server, index)?;
        server.last_applied = index;

        // If facts are missing, a server may have applied these entries without the monitor seeing
        // the responses. Assume that those responses were the same on all servers.
        if !self.cluster.has_full_view() {
            self.state_hash.assume(index);
        }
        self.state_hash.restored(id, index, digest)
    }
}

#[cfg(test)]
mod tests;
