//! Checks that the servers' states are equal, as they must be.
//!
//! A state machine keeps the hash of its state after each of the latest entries. With its
//! heartbeats, the leader sends the others one of its own. A server that has a different one
//! answers with its earlier hashes, which show the first entry after which the two states differ.
//! Then everybody is asked for the hash after that entry, and whoever differs from a majority of
//! the voters is taken out of service, even the leader. Nothing is retransmitted: a later heartbeat
//! asks again. Terms do not matter, because the state after an applied entry is always the same.

use std::collections::BTreeMap;

use actix::prelude::{Context, Handler};
use jangada_net::Audit;
use jangada_raft::{Index, RoleKind, ServerId};
use jangada_storage::StorageError;

use super::Server;
use crate::event::EventKind;
use crate::messages::PeerAudit;

/// What the leader has sent, and what was answered.
#[derive(Default)]
pub(super) struct Auditor {
    /// The hash to send next. It is a heartbeat old, so that the others have had time to apply its
    /// entry.
    next: Option<(Index, u64)>,
    /// The hash that was sent last.
    sent: Option<(Index, u64)>,
    /// The first entry after which a state differs, and the hashes that servers have for it.
    vote: Option<(Index, BTreeMap<ServerId, u64>)>,
}

impl Server {
    /// Sends the others the hash that this server's state had at the previous heartbeat.
    pub(super) fn audit(&mut self) {
        if self.node.role() != RoleKind::Leader {
            self.auditor = Auditor::default();
            return;
        }
        let due = std::mem::replace(&mut self.auditor.next, self.shared.latest_state_hash());
        if due != self.auditor.sent
            && let Some((index, hash)) = due
        {
            self.auditor.sent = due;
            self.auditor.vote = None;
            self.broadcast_audit(&Audit::State { index, hash, vote: false });
        }
    }

    pub(super) fn broadcast_audit(&self, audit: &Audit) {
        for peer in self.node.configuration().members() {
            if peer != self.id {
                self.network.audit(self.id, peer, audit.clone());
            }
        }
    }

    fn on_audit(&mut self, from: ServerId, audit: Audit) {
        match audit {
            Audit::State { index, hash, vote } => match self.shared.state_hash_at(index) {
                Some(own) if own != hash => {
                    let (first, hashes) = self.shared.state_hashes_up_to(index);
                    self.network.audit(self.id, from, Audit::Differs(first, hashes));
                }
                Some(_) if vote => self.network.audit(self.id, from, Audit::Same(index)),
                // Not applied yet, or not kept any more: a later hash will be compared.
                _ => {}
            },
            Audit::Same(index) => {
                if let Some(own) = self.shared.state_hash_at(index) {
                    self.count(from, index, own);
                }
            }
            Audit::Differs(first, hashes) => self.on_difference(from, first, &hashes),
            // Only the leader counts votes and full disks. Another server may be damaged itself.
            Audit::Outvoted(_) | Audit::SpendReserve(_) if self.node.leader() != Some(from) => {}
            Audit::Outvoted(index) => self.diverged(index),
            Audit::DiskFull => self.on_full(from),
            Audit::SpendReserve(index) => self.on_spend(index),
            Audit::ChunkWanted(chunk) => self.send_chunk(from, chunk),
            Audit::Chunk(bytes) => self.receive_lost_chunk(from, bytes),
            Audit::NoChunk(chunk) => self.on_missing_chunk(from, chunk),
            Audit::SnapshotWanted { covers, page } => self.send_snapshot_list(from, covers, page),
            Audit::SnapshotList { last_included, page, list } => {
                self.receive_snapshot_list(from, last_included, page, &list);
            }
        }
    }

    /// Starts a vote on the first entry after which a peer's state differs.
    fn on_difference(&mut self, from: ServerId, first: Index, hashes: &[u64]) {
        if self.node.role() != RoleKind::Leader {
            return;
        }
        let mut theirs = (first.0..).map(Index).zip(hashes.iter().copied());
        let differs = |(index, hash): &(Index, u64)| {
            self.shared.state_hash_at(*index).is_some_and(|own| own != *hash)
        };
        let Some((index, hash)) = theirs.find(differs) else { return };
        let Some(own) = self.shared.state_hash_at(index) else { return };
        if self.auditor.vote.as_ref().is_none_or(|(at, _)| index < *at) {
            self.auditor.vote = Some((index, [(self.id, own)].into()));
            self.broadcast_audit(&Audit::State { index, hash: own, vote: true });
        }
        self.count(from, index, hash);
    }

    /// Counts a vote. Servers that differ from a majority of the voters are taken out of service.
    fn count(&mut self, from: ServerId, index: Index, hash: u64) {
        let Some((at, votes)) = &mut self.auditor.vote else { return };
        if *at != index {
            return;
        }
        votes.insert(from, hash);
        let voters = self.node.configuration().voters();
        let agree =
            |hash: u64| voters.iter().filter(|voter| votes.get(voter) == Some(&hash)).count();
        let right = votes.values().copied().find(|hash| agree(*hash) > voters.len() / 2);
        let Some(right) = right else { return };
        let wrong = votes.iter().filter(|(_, hash)| **hash != right).map(|(server, _)| *server);
        for server in wrong.collect::<Vec<_>>() {
            match server == self.id {
                true => self.diverged(index),
                false => self.network.audit(self.id, server, Audit::Outvoted(index)),
            }
        }
    }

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
