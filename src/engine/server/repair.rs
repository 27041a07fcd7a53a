//! Repairs snapshot chunks that are missing or corrupted on this server's disk.
//!
//! A disk can lose or change a block without reporting an error. A chunk's ID is the hash of its
//! bytes, so the server detects corruption on every read, and can use any peer's copy. The server
//! asks its peers in turn, and writes the chunk to a new location. A follower that needed the chunk
//! requests it again. A state machine that needed it is restored from the snapshot, and replays the
//! log from there.
//!
//! If no peer has a needed chunk, the server replaces its whole snapshot
//! (`snapshots/replacement.rs`). The server exits if it has no peers, or if the disk loses the same
//! chunk again. A chunk outside the newest snapshot never counts as needed, even if a client is
//! reading it: it holds deleted data, which a restored state no longer refers to.
//!
//! The corrupted copy may be inside a log entry, which would prevent a restart. After a repair, the
//! server therefore replaces the log with a snapshot if the storage requests that.
//!
//! A lost chunk list cannot be repaired, because it also recorded where its chunks are in the local
//! log. In that case, the server replaces the snapshot immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use jangada_net::Audit;
use jangada_raft::{ChunkId, Input, RoleKind, ServerId, SnapshotPart, Time};
use jangada_storage::internal::{is_list, list_id};

use super::snapshots::download::BUSY_PATIENCE;
use super::{InputData, Server};
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;

/// How long to wait for a response before asking the next server.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long to look for a chunk once a server has responded that it does not have it. The others
/// may be starting. If something needs the chunk, [`RETRY_AFTER`] is enough, because the server can
/// replace its snapshot instead.
const GIVE_UP_AFTER: Duration = Duration::from_secs(120);
/// The maximum number of chunks that are being repaired, and of those that were repaired since the
/// server started. A disk that loses more should be replaced.
const MAX_LOST_CHUNKS: usize = 64;
const MAX_REPAIRED_CHUNKS: usize = 1024;
/// How many times to try to discard a corrupted log. A leader keeps it while a follower needs it.
const LOG_ATTEMPTS: u32 = 30;

/// The state of repairs.
#[derive(Default)]
pub(super) struct Repairs {
    lost: BTreeMap<ChunkId, LostChunk>,
    /// The chunks that were repaired since the server started.
    repaired: BTreeSet<ChunkId>,
    /// Whether the state machine has stopped because it could not read a chunk. It is restored when
    /// all chunks that something needs are repaired.
    pub(super) state_needs_restore: bool,
    /// When to try next to discard a corrupted log, and how many attempts are left.
    pub(super) log_cleanup: Option<(Time, u32)>,
}

struct LostChunk {
    /// Whether something needs the chunk. Scrubbing and garbage collection also find chunks that
    /// nothing reads, and the state in memory may be intact without them.
    needed: bool,
    /// When the loss was detected, or a peer last reported that it lacks the chunk too.
    since: Time,
    /// When it was last requested, and how often.
    requested_at: Time,
    requests: usize,
    /// The peers that reported that they do not have the chunk.
    missing_at: BTreeSet<ServerId>,
}

impl Repairs {
    /// Forgets the needed chunks before a restore, which will detect any that are still missing.
    pub(super) fn start_over(&mut self) {
        self.lost.retain(|_, lost| !lost.needed);
        self.state_needs_restore = false;
    }
}

impl Server {
    /// Starts to repair a chunk that something needs.
    pub(super) fn repair(&mut self, chunk: ChunkId) {
        self.start_repair(chunk, true);
    }

    /// Starts to repair a chunk that the state machine could not read, unless the state can be
    /// restored without it. Afterwards, the state is restored.
    pub(super) fn repair_state(&mut self, chunk: ChunkId) {
        self.snapshots.suspend();
        self.repairs.state_needs_restore = true;
        match self.snapshots.needs(&chunk, &*self.storage) {
            true => self.repair(chunk),
            false => self.give_up(chunk, false),
        }
        self.restore_if_repaired();
    }

    /// Starts to repair a chunk if it cannot be read.
    pub(super) fn start_repair(&mut self, chunk: ChunkId, needed: bool) {
        if self.snapshots.is_being_replaced() {
            return;
        }
        if let Some(lost) = self.repairs.lost.get_mut(&chunk) {
            lost.needed |= needed;
            return;
        }
        // The chunk may have been repaired since the read failed.
        if self.storage.chunk(&chunk).is_some() {
            return;
        }
        if is_list(&chunk) || !self.can_repair(&chunk) {
            return self.give_up(chunk, needed);
        }
        let now = self.clock.now();
        let lost = LostChunk {
            needed,
            since: now,
            requested_at: now,
            requests: 0,
            missing_at: BTreeSet::new(),
        };
        self.repairs.lost.insert(chunk, lost);
        self.request_chunk(chunk);
    }

    /// Whether a repair is possible: there is a peer, and the disk is not failing repeatedly.
    pub(super) fn can_repair(&self, chunk: &ChunkId) -> bool {
        let Repairs { lost, repaired, .. } = &self.repairs;
        let is_disk_failing = lost.len() == MAX_LOST_CHUNKS
            || repaired.len() == MAX_REPAIRED_CHUNKS
            || repaired.contains(chunk);
        !is_disk_failing && self.peer(0).is_some()
    }

    /// Stops trying to repair a chunk. If it is needed, the whole snapshot is replaced, or the
    /// server exits.
    fn give_up(&mut self, chunk: ChunkId, needed: bool) {
        self.repairs.lost.remove(&chunk);
        let error = self.storage.chunk_error(chunk);
        // A newer snapshot may no longer contain the chunk.
        if !needed || !self.snapshots.needs(&chunk, &*self.storage) {
            log::info!(
                "{}: {error}. Nothing needs the chunk now, but it cannot be repaired. \
                 `jangada log verify` lists the corrupted data",
                self.id
            );
            self.restore_if_repaired();
        } else if self.can_repair(&chunk) {
            let id = self.id;
            let why = if is_list(&chunk) {
                "The chunk is an index of other chunks"
            } else {
                "No other server has this chunk"
            };
            log::warn!(
                "{id}: {error}. {why}, so {id} is fetching a replacement snapshot from another \
                 server"
            );
            self.repairs.lost.clear();
            self.replace_snapshot(chunk);
        } else {
            self.failure = Some(error);
        }
    }

    /// Restores the state if it was waiting for repairs, and all of them are complete.
    fn restore_if_repaired(&mut self) {
        let is_waiting = self.repairs.lost.values().any(|lost| lost.needed);
        let is_repaired = !is_waiting && !self.snapshots.is_being_replaced();
        if is_repaired && self.repairs.state_needs_restore && self.failure.is_none() {
            self.restore_latest();
        }
    }

    /// Returns a peer, chosen round-robin by `turn`.
    pub(super) fn peer(&self, turn: usize) -> Option<ServerId> {
        let mut others = self.node.configuration().members();
        others.retain(|peer| *peer != self.id);
        let place = turn.checked_rem(others.len())?;
        Some(others[place])
    }

    fn request_chunk(&mut self, chunk: ChunkId) {
        let now = self.clock.now();
        let Some(lost) = self.repairs.lost.get_mut(&chunk) else { return };
        let turn = lost.requests;
        (lost.requested_at, lost.requests) = (now, turn + 1);
        if let Some(peer) = self.peer(turn) {
            self.network.audit(self.id, peer, Audit::ChunkWanted(chunk));
        }
    }

    /// Requests chunks again that have not arrived, and gives up after a while.
    pub(super) fn poll_repairs(&mut self, now: Time) {
        if let Some(chunk) = self.storage.take_lost_chunk() {
            self.start_repair(chunk, false);
        }
        let is_due = |lost: &LostChunk| {
            let asked = self.peer(lost.requests.saturating_sub(1));
            let is_on_its_way = asked.is_some_and(|peer| self.is_receiving(peer));
            now.since(lost.requested_at) >= if is_on_its_way { BUSY_PATIENCE } else { RETRY_AFTER }
        };
        let due: Vec<_> =
            self.repairs.lost.iter().filter(|(_, lost)| is_due(lost)).map(|(id, _)| *id).collect();
        for chunk in due {
            // An earlier iteration may have started a snapshot replacement, which clears `lost`.
            let Some(lost) = self.repairs.lost.get(&chunk) else { break };
            let patience = if lost.needed { RETRY_AFTER } else { GIVE_UP_AFTER };
            if !lost.missing_at.is_empty() && now.since(lost.since) >= patience {
                let needed = lost.needed;
                self.give_up(chunk, needed);
                continue;
            }
            if lost.requests == 1 {
                let error = self.storage.chunk_error(chunk);
                log::info!("{}: {error}. It asks the other servers for it", self.id);
            }
            self.request_chunk(chunk);
            self.hand_over_without_state(now);
        }
        self.poll_replacement(now);
        self.drop_damaged_log(now);
    }

    fn drop_damaged_log(&mut self, now: Time) {
        if let Some((at, left)) = self.repairs.log_cleanup
            && now >= at
            && !self.snapshots.is_busy()
            && !self.repairs.state_needs_restore
        {
            let goes_on = left > 0 && self.shrink_log();
            self.repairs.log_cleanup = goes_on.then(|| (now + RETRY_AFTER, left - 1));
        }
    }

    /// Transfers leadership if this leader's state awaits a restore. Such a leader could commit
    /// writes, but not respond to them.
    pub(super) fn hand_over_without_state(&mut self, now: Time) {
        if self.repairs.state_needs_restore && self.node.role() == RoleKind::Leader {
            self.step_once(now, Input::HandOver { to: None }, InputData::Nothing);
        }
    }

    /// Responds to a server whose disk has lost a chunk.
    pub(super) fn send_chunk(&mut self, to: ServerId, chunk: ChunkId) {
        match self.storage.chunk(&chunk) {
            Some(bytes) => self.network.audit(self.id, to, Audit::Chunk(bytes)),
            None => {
                self.network.audit(self.id, to, Audit::NoChunk(chunk));
                if self.storage.has_chunk(&chunk) {
                    // This server's copy is corrupted too.
                    self.start_repair(chunk, false);
                }
            }
        }
    }

    /// Handles the response of a server that does not have a chunk: asks the next one, if any.
    pub(super) fn on_missing_chunk(&mut self, from: ServerId, chunk: ChunkId) {
        let Some(lost) = self.repairs.lost.get_mut(&chunk) else {
            return self.snapshots.abandon_source(from);
        };
        if lost.missing_at.insert(from) {
            lost.since = self.clock.now();
        }
        let members = self.node.configuration().members();
        if members.iter().all(|peer| *peer == self.id || lost.missing_at.contains(peer)) {
            let needed = lost.needed;
            self.give_up(chunk, needed);
        } else {
            self.request_chunk(chunk);
        }
    }

    /// Writes a chunk that another server has sent: one that the disk has lost, or one of the
    /// snapshot that is to replace the latest one.
    pub(super) fn receive_lost_chunk(&mut self, from: ServerId, bytes: Bytes) {
        // The message does not say whether the bytes are a data chunk or a chunk list.
        let list = (bytes.len().is_multiple_of(32) && self.snapshots.is_being_replaced())
            .then(|| SnapshotPart::Chunk(list_id(&bytes)));
        if let Some(list) = list.filter(|list| self.snapshots.has_requested(list)) {
            return self.receive_replacement_part(list, &bytes);
        }
        let chunk = ChunkId(blake3::hash(&bytes).into());
        if self.repairs.lost.remove(&chunk).is_none() {
            return self.receive_replacement_part(SnapshotPart::Chunk(chunk), &bytes);
        }
        self.repairs.repaired.insert(chunk);
        let (size, now) = (bytes.len(), self.clock.now());
        self.repairs.log_cleanup = Some((now + RETRY_AFTER, LOG_ATTEMPTS));
        let write = self.storage.replace_chunk(chunk, bytes);
        self.snapshots.add_unsynced(write, size, now);
        self.needs_sync = true;
        self.recorder.record(EventKind::Repaired { server: self.id, chunk, from });
        self.restore_if_repaired();
        self.poll_storage(now);
    }
}
