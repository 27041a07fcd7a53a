//! Detects servers whose state has diverged from the rest of the cluster.
//!
//! All servers must have the same state after a given entry, whatever their terms. Each state
//! machine therefore keeps a hash of its state after each recent entry, and the leader runs
//! *comparisons* of these hashes:
//!
//! 1. The leader picks an entry, and sends its hash for that entry in `Audit::State`. It repeats
//!    the request with every heartbeat until the follower responds.
//! 2. A follower with the same hash responds with `Audit::Same`. A follower with a different hash
//!    responds with `Audit::Differs` and its earlier hashes, which show where the states diverged.
//! 3. A follower that has no hash for the entry responds with its *position*: its last applied
//!    entry, and the hash after that. The leader keeps waiting while the position advances.
//! 4. A server that disagrees with a majority of the voters is *outvoted*, and stops. That can
//!    also be the leader.
//!
//! If a custom state machine is not deterministic, there may be no majority for any hash. The
//! leader's state then counts as correct, because clients have seen the leader's responses.
//!
//! Two comparisons run concurrently. One finishes as soon as a majority agrees, so that a slow
//! server causes no delay. The other waits for every server, so that slow servers are checked too.
//!
//! A custom state machine also has a `Gate`, which keeps the server from serving until its state is
//! verified. A server whose gate is closed takes no part in the comparisons. During a rolling
//! upgrade, the gate can also make an upgraded server *yield to* a server that runs the previous
//! binary: if their hashes differ, the upgraded server stops, whatever the majority says.
//!
//! The comparisons use `Audit` messages. Other modules use that type too, for full disks and for
//! repairs, and `on_audit` dispatches all of them.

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
    /// When `audit` last ran, and the leader's applied index and state hash at that time. The next
    /// run compares that hash, which gives followers one heartbeat interval to apply the entry.
    last_sample: Option<(Time, Index, u64)>,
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
    /// If no server in `behind` advances for this long, the comparison restarts at a later entry.
    /// Waiting longer may be futile: a server that has installed a snapshot or restarted may never
    /// have a hash for this entry.
    timeout: Duration,
    /// The applied index of each server that is still behind.
    behind: BTreeMap<ServerId, Index>,
    /// When a server in `behind` last advanced.
    last_progress: Time,
    /// The hashes received so far, including the leader's own.
    answers: BTreeMap<ServerId, u64>,
    /// For each server that disagrees with the leader, the first entry known to differ.
    differences: BTreeMap<ServerId, Index>,
}

impl Comparison {
    fn new(leader: ServerId, index: Index, hash: u64, now: Time, timeout: Duration) -> Self {
        Self {
            index,
            hash,
            began: now,
            timeout,
            behind: [].into(),
            last_progress: now,
            answers: [(leader, hash)].into(),
            differences: [].into(),
        }
    }

    /// Returns the hash that a majority of these voters has reported, if there is one.
    fn majority_hash(&self, voters: &[ServerId]) -> Option<u64> {
        let votes_for =
            |hash| voters.iter().filter(|id| self.answers.get(id) == Some(hash)).count();
        self.answers.values().find(|hash| votes_for(hash) >= majority(voters.len())).copied()
    }

    /// Whether no hash can get a majority of these voters, whatever the remaining voters report.
    fn is_split(&self, voters: &[ServerId]) -> bool {
        // A voter that has not responded could still report any hash.
        let possible_votes_for = |hash| {
            voters.iter().filter(|id| self.answers.get(id).is_none_or(|it| it == hash)).count()
        };
        self.answers.values().all(|hash| possible_votes_for(hash) < majority(voters.len()))
    }

    /// Records a server's applied index, if the server is still behind the compared entry.
    fn note_position(&mut self, server: ServerId, index: Index, now: Time) {
        if index >= self.index {
            return;
        }
        let previous = self.behind.insert(server, index);
        if previous != Some(index) {
            self.last_progress = now;
        }
    }

    /// Decides whether a new comparison, of the entry at `next`, should replace this one. Returns
    /// the new comparison's timeout if so, and `None` otherwise. `is_complete` says whether this
    /// comparison has all the responses that it needs.
    ///
    /// The new timeout is twice the age of this comparison, so timeouts grow until they are long
    /// enough for the slowest server.
    fn successor(&self, is_complete: bool, next: Index, now: Time) -> Option<Duration> {
        let age = now.since(self.began);
        let is_over = if is_complete {
            // Compare a new entry at once, and the same entry again after a pause.
            next != self.index || age >= INTERVAL
        } else {
            now.since(self.last_progress) >= self.timeout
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

        // The server's timer calls this function for each heartbeat, but also for each deadline of
        // the disk. Limit how often the comparisons run.
        let now = self.clock.now();
        let min_interval = self.node.timing().heartbeat / 2;
        if self.auditor.last_sample.is_some_and(|(at, ..)| now.since(at) < min_interval) {
            return;
        }

        // Save the latest hash for the next run, and compare the hash that the previous run saved.
        // The followers have had time to apply that entry.
        let latest = self.shared.latest_state_hash().map(|(index, hash)| (now, index, hash));
        let previous = std::mem::replace(&mut self.auditor.last_sample, latest);
        let Some((_, index, hash)) = previous else { return };

        let own_id = self.id;
        let configuration = self.node.configuration();
        let members = configuration.members();
        let voters = configuration.voters();
        let is_up = |id: ServerId| self.node.counts_on(id, self.local.at(now));

        // Restart each of the two comparisons if it is over. A new comparison asks all members, and
        // an ongoing one asks only the live members that have not responded.
        let Auditor { of_majority, of_all, .. } = &mut self.auditor;
        let mut requests = BTreeSet::new();
        for (slot, needs_all) in [(of_majority, false), (of_all, true)] {
            let new_timeout = if let Some(comparison) = slot.as_ref() {
                let is_complete = if needs_all {
                    members.iter().all(|id| comparison.answers.contains_key(id) || !is_up(*id))
                } else {
                    comparison.majority_hash(&voters).is_some()
                };
                comparison.successor(is_complete, index, now)
            } else {
                // There is no comparison yet, so start the first one.
                Some(INTERVAL)
            };
            if let Some(timeout) = new_timeout {
                *slot = Some(Comparison::new(own_id, index, hash, now, timeout));
            }

            let Some(comparison) = slot else { continue };
            let is_new = new_timeout.is_some();
            let awaited = members.iter().filter(|id| !comparison.answers.contains_key(id));
            let recipients = awaited.filter(|id| is_new || is_up(**id));
            requests.extend(recipients.map(|id| (*id, comparison.index, comparison.hash)));
        }

        for (peer, index, hash) in requests {
            self.network.audit(own_id, peer, Audit::State { index, hash, vote: true });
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
            // A follower that lacks the requested hash has responded with its position instead: its
            // last applied entry, and its hash after that entry.
            Audit::State { index, hash, vote: false } if self.node.role() == RoleKind::Leader => {
                self.on_position(from, index, hash);
            }
            Audit::State { index, hash, vote } => match self.shared.state_hash_at(index) {
                // This server is upgraded and disagrees with the previous binary, so it stops.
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

    /// Handles the response of a peer that does not have the requested hash. `index` is the peer's
    /// last applied entry, and `hash` is its hash after that entry. If that hash already differs
    /// from the leader's, the comparison of all members moves back to that entry.
    fn on_position(&mut self, from: ServerId, index: Index, hash: u64) {
        let Auditor { of_majority, of_all, .. } = &mut self.auditor;
        if let Some(own_hash) = self.shared.state_hash_at(index)
            && own_hash != hash
            && let Some(comparison) = of_all.as_mut()
            && index < comparison.index
        {
            let timeout = comparison.timeout;
            *comparison = Comparison::new(self.id, index, own_hash, self.clock.now(), timeout);
        }

        for comparison in [of_majority, of_all].into_iter().flatten() {
            comparison.note_position(from, index, self.clock.now());
        }
    }

    /// Handles the response of a peer that disagrees with the hash it was sent. `hashes` are the
    /// peer's hashes after consecutive entries, from `first` up to the compared entry.
    fn on_difference(&mut self, from: ServerId, first: Index, hashes: &[u64]) {
        let peer_hashes = || (first.0..=u64::MAX).map(Index).zip(hashes.iter().copied());
        let Some((index, hash)) = peer_hashes().last() else { return };
        let differs = |(at, hash): &(Index, u64)| {
            self.shared.state_hash_at(*at).is_some_and(|own| own != *hash)
        };
        let first_difference = peer_hashes().find(differs).map_or(index, |(at, _)| at);
        self.count_response(from, index, Some((hash, first_difference)));
    }

    /// Counts a peer's response for the entry at `index`. `mismatch` is `None` if the peer agrees,
    /// and otherwise holds its hash and the first entry that differs. Servers that differ from a
    /// majority of the voters are taken out of service.
    fn count_response(&mut self, from: ServerId, index: Index, mismatch: Option<(u64, Index)>) {
        let voters = self.node.configuration().voters();

        // Record the response in each comparison of this entry, and collect the servers whose hash
        // is wrong.
        let mut outvoted = BTreeMap::new();
        let Auditor { of_majority, of_all, .. } = &mut self.auditor;
        for comparison in [of_majority, of_all].into_iter().flatten().filter(|it| it.index == index)
        {
            comparison.answers.insert(from, mismatch.map_or(comparison.hash, |(hash, _)| hash));
            if let Some((_, since)) = mismatch {
                comparison.differences.insert(from, since);
            }
            // As long as every response agrees with the leader, there is nothing to decide.
            let Some(first_difference) = comparison.differences.values().min() else { continue };

            // The correct hash is that of a majority. If the voters of a custom state machine are
            // so divided that no hash can get one, the leader's hash counts instead. The exception
            // is a leader that yields to one of the servers that disagree with it.
            let is_custom_machine = self.shared.has_gate();
            let leader_decides = is_custom_machine
                && comparison.is_split(&voters)
                && !comparison.differences.keys().any(|id| self.shared.yields_to(*id));
            let fallback = leader_decides.then_some(comparison.hash);
            let Some(correct_hash) = comparison.majority_hash(&voters).or(fallback) else {
                continue;
            };

            // If the leader's own hash is wrong, the leader and the servers that agree with it are
            // not in `differences`. They count as wrong since the earliest known difference.
            for (server, _) in comparison.answers.iter().filter(|(_, hash)| **hash != correct_hash)
            {
                let wrong_since = comparison.differences.get(server).unwrap_or(first_difference);
                outvoted.insert(*server, *wrong_since);
            }
        }

        // Take the outvoted servers out of service. That may include this leader.
        for (server, since) in outvoted {
            if server == self.id {
                self.diverged(since);
                continue;
            }
            // During a rolling upgrade, the gate holds back the responses to all entries after
            // `confirmed()`. So no client has seen the result of such an entry, and the previous
            // binary's result can still prevail. Spare a server that runs that binary: the gate is
            // about to stop this upgraded leader instead.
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
