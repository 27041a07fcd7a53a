//! Detects servers whose state has diverged from the rest of the cluster.
//!
//! Each state machine keeps a hash of its state after each recent entry. The leader sends one of
//! its hashes with every heartbeat until the followers respond. A follower with a different hash
//! responds with its earlier hashes, which identify the entry at which the states diverged. A
//! server that disagrees with a majority of the voters is taken out of service, even if it is the
//! leader. Terms do not matter, because the state after a given entry must always be the same.
//!
//! If a custom state machine is not deterministic, there may be no majority for any hash. The
//! leader's state then counts as correct, because clients have seen the leader's responses.
//!
//! Two comparisons run concurrently. One finishes as soon as a majority agrees, so that a slow
//! server causes no delay. The other waits for every server, so that slow servers are checked too.
//! A server that has not applied the entry yet reports its position, and the leader keeps waiting
//! while that position advances.
//!
//! A custom state machine also has a `Gate`, which keeps the server from serving until its state is
//! verified. A server whose gate is closed takes no part in the comparisons.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::{Context, Handler};
use jangada_net::Audit;
use jangada_raft::internal::majority;
use jangada_raft::internal::prelude::*;
use jangada_raft::{Index, RoleKind, ServerId, Time};
use jangada_storage::StorageError;

use super::Server;
use crate::messages::PeerAudit;
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;

/// After this time, an unchanged state is compared again, because a server may have restarted, or
/// may have missed the message that it was outvoted. A comparison also waits at least this long for
/// responses.
const INTERVAL: Duration = Duration::from_secs(1);

/// The leader's state comparisons that are in progress.
#[derive(Default)]
pub(super) struct Auditor {
    /// The time of the last round, and the leader's applied index and state hash at that time. That
    /// hash is compared next, so followers have one heartbeat interval to apply the entry.
    last: Option<(Time, Index, u64)>,
    /// The comparison that is complete once a majority of the voters agrees.
    of_majority: Option<Comparison>,
    /// The comparison that is complete once every live member has responded.
    of_all: Option<Comparison>,
}

/// A comparison of the states after one entry.
struct Comparison {
    index: Index,
    /// The leader's hash.
    hash: u64,
    began: Time,
    /// If no server advances for this long, the comparison restarts at a later entry. A server that
    /// installed a snapshot or restarted may never have a hash for this entry.
    timeout: Duration,
    /// The applied index of each server that is still behind.
    behind: BTreeMap<ServerId, Index>,
    /// When a server in `behind` last advanced.
    advanced: Time,
    /// The hashes received so far, including the leader's own.
    answers: BTreeMap<ServerId, u64>,
    /// For each server that disagrees with the leader, the first entry known to differ.
    differences: BTreeMap<ServerId, Index>,
}

impl Comparison {
    fn new(leader: ServerId, index: Index, hash: u64, now: Time, timeout: Duration) -> Self {
        let answers = [(leader, hash)].into();
        let behind = [].into();
        let differences = [].into();
        Self { index, hash, began: now, timeout, behind, advanced: now, answers, differences }
    }

    /// Returns the hash that a majority of these voters has reported, if there is one.
    fn verdict(&self, voters: &[ServerId]) -> Option<u64> {
        let have = |hash| voters.iter().filter(|id| self.answers.get(id) == Some(hash)).count();
        self.answers.values().find(|hash| have(hash) >= majority(voters.len())).copied()
    }

    /// Whether no hash can get a majority of these voters, whatever the remaining voters report.
    fn is_split(&self, voters: &[ServerId]) -> bool {
        let may_have = |hash| {
            voters.iter().filter(|id| self.answers.get(id).is_none_or(|it| it == hash)).count()
        };
        self.answers.values().all(|hash| may_have(hash) < majority(voters.len()))
    }

    /// Records a server's applied index, if the server is still behind the compared entry.
    fn note_position(&mut self, server: ServerId, index: Index, now: Time) {
        if index < self.index && self.behind.insert(server, index) != Some(index) {
            self.advanced = now;
        }
    }

    /// Returns the timeout for a new comparison at `next`, or `None` if none is due yet. The
    /// timeout doubles until it is long enough for the slowest server.
    fn successor(&self, is_complete: bool, next: Index, now: Time) -> Option<Duration> {
        let age = now.since(self.began);
        let is_over = if is_complete {
            next != self.index || age >= INTERVAL
        } else {
            now.since(self.advanced) >= self.timeout
        };
        is_over.then(|| INTERVAL.max(2 * age))
    }
}

impl Server {
    /// Starts the comparisons that are due, and asks the servers that have not responded.
    pub(super) fn audit(&mut self) {
        if self.node.role() != RoleKind::Leader || self.shared.closed_gate().is_some() {
            self.auditor = Auditor::default();
            return;
        }

        // The timer also fires for disk deadlines, so limit how often this runs.
        let now = self.clock.now();
        let pause = self.node.timing().heartbeat / 2;
        if self.auditor.last.is_some_and(|(at, ..)| now.since(at) < pause) {
            return;
        }

        // Compare the hash from the previous round, so that followers have had time to apply its
        // entry.
        let latest = self.shared.latest_state_hash().map(|(index, hash)| (now, index, hash));
        let Some((_, index, hash)) = std::mem::replace(&mut self.auditor.last, latest) else {
            return;
        };

        let own = self.id;
        let configuration = self.node.configuration();
        let members = configuration.members();
        let voters = configuration.voters();
        let is_up = |id: ServerId| self.node.counts_on(id, self.local.at(now));

        // Restart each of the two comparisons if it is over. A new comparison asks all members, and
        // an ongoing one asks only the live members that have not responded.
        let Auditor { of_majority, of_all, .. } = &mut self.auditor;
        let mut questions = BTreeSet::new();
        for (slot, needs_all) in [(of_majority, false), (of_all, true)] {
            let new_timeout = slot.as_ref().map_or(Some(INTERVAL), |comparison| {
                let is_complete = if needs_all {
                    members.iter().all(|id| comparison.answers.contains_key(id) || !is_up(*id))
                } else {
                    comparison.verdict(&voters).is_some()
                };
                comparison.successor(is_complete, index, now)
            });
            if let Some(timeout) = new_timeout {
                *slot = Some(Comparison::new(own, index, hash, now, timeout));
            }

            let Some(comparison) = slot else { continue };
            let is_new = new_timeout.is_some();
            let silent = members.iter().filter(|id| !comparison.answers.contains_key(id));
            let asked = silent.filter(|id| is_new || is_up(**id));
            questions.extend(asked.map(|id| (*id, comparison.index, comparison.hash)));
        }

        for (peer, index, hash) in questions {
            self.network.audit(own, peer, Audit::State { index, hash, vote: true });
        }
    }

    pub(super) fn broadcast_audit(&self, audit: &Audit) {
        for peer in self.node.configuration().members() {
            if peer != self.id {
                self.network.audit(self.id, peer, audit.clone());
            }
        }
    }

    /// Handles an `Audit` message. Besides state hashes, these messages carry reports of full disks
    /// and the requests of repairs. In `Audit::State`, `vote` means that the sender wants a
    /// response.
    fn on_audit(&mut self, from: ServerId, audit: Audit) {
        // While the gate is closed, this server's state is unverified and must not count as a vote.
        if let (Audit::State { index, hash, .. }, Some(gate)) = (&audit, self.shared.closed_gate())
        {
            return gate.on_hash(from, *index, *hash);
        }

        match audit {
            // A follower that lacks the requested hash responds with its position instead.
            Audit::State { index, hash, vote: false } if self.node.role() == RoleKind::Leader => {
                self.on_position(from, index, hash);
            }
            Audit::State { index, hash, vote } => match self.shared.state_hash_at(index) {
                Some(own) if own != hash && self.shared.yields_to(from) => self.diverged(index),
                Some(own) if own != hash => {
                    let (first, hashes) = self.shared.state_hashes_up_to(index);
                    self.network.audit(self.id, from, Audit::Differs(first, hashes));
                }
                Some(_) if vote => self.network.audit(self.id, from, Audit::Same(index)),
                // The entry is not applied yet, or its hash was dropped. The leader will ask again.
                None if vote => {
                    if let Some((index, hash)) = self.shared.latest_state_hash() {
                        let position = Audit::State { index, hash, vote: false };
                        self.network.audit(self.id, from, position);
                    }
                }
                _ => {}
            },
            Audit::Same(index) => self.count_response(from, index, None),
            Audit::Differs(first, hashes) => self.on_difference(from, first, &hashes),
            // Accept these decisions only from the leader: another sender may itself be corrupted.
            Audit::Outvoted(_) | Audit::SpendReserve(_) if self.node.leader() != Some(from) => {}
            Audit::Outvoted(index) => self.diverged(index),
            Audit::DiskFull => self.on_peer_disk_full(from),
            Audit::SpendReserve(index) => self.on_spend_reserve(index),
            Audit::ChunkWanted(chunk) => self.send_chunk(from, chunk),
            Audit::Chunk(bytes) => self.receive_lost_chunk(from, &bytes),
            Audit::NoChunk(chunk) => self.on_missing_chunk(from, chunk),
            Audit::SnapshotWanted { covers, page } => self.send_snapshot_list(from, covers, page),
            Audit::SnapshotList { last_included, page, list } => {
                self.receive_snapshot_list(from, last_included, page, &list);
            }
        }
    }

    /// Records the position of a peer that does not have the requested hash. If the peer's state
    /// already differs at that position, the comparison moves to that entry.
    fn on_position(&mut self, from: ServerId, index: Index, hash: u64) {
        let Auditor { of_majority, of_all, .. } = &mut self.auditor;
        if let Some(own) = self.shared.state_hash_at(index).filter(|own| *own != hash)
            && let Some(later) = of_all.as_mut().filter(|it| index < it.index)
        {
            *later = Comparison::new(self.id, index, own, self.clock.now(), later.timeout);
        }
        for it in [of_majority, of_all].into_iter().flatten() {
            it.note_position(from, index, self.clock.now());
        }
    }

    /// Handles the response of a peer that disagrees with the hash it was sent. `hashes` are the
    /// peer's hashes after consecutive entries, from `first` up to the compared entry.
    fn on_difference(&mut self, from: ServerId, first: Index, hashes: &[u64]) {
        let theirs = || (first.0..=u64::MAX).map(Index).zip(hashes.iter().copied());
        let Some((index, hash)) = theirs().last() else { return };
        let differs = |(at, hash): &(Index, u64)| {
            self.shared.state_hash_at(*at).is_some_and(|own| own != *hash)
        };
        let since = theirs().find(differs).map_or(index, |(at, _)| at);
        self.count_response(from, index, Some((hash, since)));
    }

    /// Counts a peer's response. `other` is `None` if the peer agrees, and otherwise holds its hash
    /// and the first entry that differs. Servers that differ from a majority of the voters are
    /// taken out of service.
    fn count_response(&mut self, from: ServerId, index: Index, other: Option<(u64, Index)>) {
        let voters = self.node.configuration().voters();

        // Record the response, and find the correct hash: that of a majority or, if a custom state
        // machine can have no majority, that of the leader.
        let mut outvoted = BTreeMap::new();
        let Auditor { of_majority, of_all, .. } = &mut self.auditor;
        for comparison in [of_majority, of_all].into_iter().flatten().filter(|it| it.index == index)
        {
            comparison.answers.insert(from, other.map_or(comparison.hash, |(hash, _)| hash));
            if let Some((_, since)) = other {
                comparison.differences.insert(from, since);
            }
            let Some(first_difference) = comparison.differences.values().min() else { continue };

            let leader_decides = self.shared.has_gate()
                && comparison.is_split(&voters)
                && !comparison.differences.keys().any(|id| self.shared.yields_to(*id));
            let fallback = leader_decides.then_some(comparison.hash);
            let Some(correct_hash) = comparison.verdict(&voters).or(fallback) else {
                continue;
            };
            for (server, _) in comparison.answers.iter().filter(|(_, hash)| **hash != correct_hash)
            {
                outvoted.insert(
                    *server,
                    *comparison.differences.get(server).unwrap_or(first_difference),
                );
            }
        }

        // Take the outvoted servers out of service. That may include this leader.
        for (server, since) in outvoted {
            if server == self.id {
                self.diverged(since);
                continue;
            }
            // The gate says that this leader is wrong if it differs from `server`, and no client
            // has received the entry's response yet. The gate is about to stop this leader instead.
            if self.shared.yields_to(server) && index > self.shared.confirmed() {
                continue;
            }
            self.network.audit(self.id, server, Audit::Outvoted(since));
        }
    }

    /// Stops this server, whose state has been wrong since the entry at `index`.
    fn diverged(&mut self, index: Index) {
        if self.failure.is_none() {
            self.recorder.record(EventKind::Diverged { server: self.id, index });
            self.shared.set_diverged();
            self.failure = Some(StorageError::Diverged(index));
        }
    }
}

impl Handler<PeerAudit> for Server {
    type Result = ();

    fn handle(&mut self, PeerAudit { from, audit }: PeerAudit, ctx: &mut Context<Self>) {
        if !self.shared.has_ended() {
            self.on_audit(from, audit);
            self.finish_turn(ctx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_are_split_once_the_silent_ones_cannot_make_a_majority() {
        let voters = [1, 2, 3, 4, 5].map(ServerId);
        let mut comparison = Comparison::new(voters[0], Index(1), 1, Time::default(), INTERVAL);
        let is_split = [2, 3, 4].map(|id| {
            comparison.answers.insert(ServerId(id), id);
            comparison.is_split(&voters)
        });
        assert_eq!(is_split, [false, false, true]);
    }

    #[test]
    fn a_server_that_lags_is_waited_for_only_while_it_advances() {
        let at = |intervals: u32| Time::default() + intervals * INTERVAL;
        let mut comparison = Comparison::new(ServerId(1), Index(100), 7, at(0), 2 * INTERVAL);
        let mut successor_at = |time, position| {
            comparison.note_position(ServerId(2), Index(position), at(time));
            comparison.successor(false, Index(200), at(time))
        };
        assert_eq!([1, 2, 3, 4].map(|time| successor_at(time, u64::from(time))), [None; 4]);
        assert_eq!([5, 6].map(|time| successor_at(time, 4)), [None, Some(12 * INTERVAL)]);
    }
}
