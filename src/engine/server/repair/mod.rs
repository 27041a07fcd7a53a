//! Repairs snapshot chunks that are missing or corrupted on this server's disk.
//!
//! A disk can lose or change data without reporting an error. A chunk's ID is the hash of its
//! bytes, so the server detects corruption on every read, and can use any peer's copy.
//!
//! This module uses these terms:
//!
//! - A chunk is *lost* from the moment that it cannot be read. The attempt to find a copy is its
//!   *search*. If the search fails, the file store records the chunk as *corrupted*.
//! - A lost chunk is *needed* if something is waiting for it, such as a read, an entry or a
//!   restore.
//! - A *block* is a chunk with the records of several files. A *list* is a chunk that refers to
//!   other chunks.
//! - An *audit* is a message between servers outside Raft. It may be lost.
//!
//! The server tries these sources in order, and writes the chunk to a new location:
//!
//! 1. Its peers, in turn.
//! 2. A whole snapshot of a peer, which is called a *replacement* (`snapshots/replacement.rs`).
//!    This helps with a block, because blocks differ between servers, so no peer may have this one.
//!    A lost list is always repaired in this way. Its copy on the disk also recorded where its
//!    chunks are in the local log, which a peer's copy cannot tell.
//! 3. For the file store: whatever is left of the corrupted copy, the archive (`archive.rs`), and
//!    then the snapshots of its peers again.
//!
//! What happens after the repair depends on who needed the chunk. A follower that was downloading
//! it requests it again. If applying an entry needed it, the state machine is *suspended* at that
//! entry; its state is then restored from the snapshot, and it replays the log from there.
//!
//! If all sources fail, the file store goes on without the chunk (`corrupted.rs`). The server exits
//! in two cases:
//!
//! - It cannot restore its state without the chunk.
//! - It has peers, and its disk loses a chunk that was already repaired once.
//!
//! A chunk outside the newest snapshot never makes the server exit, even if a client is reading it.
//! Such a chunk holds deleted data, which a restored state no longer refers to.
//!
//! The corrupted copy may be inside a log entry, which a restart reads. The server therefore
//! replaces the log with a snapshot if the storage requests that.

pub(crate) mod archive;
mod corrupted;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use jangada_net::Audit;
use jangada_raft::{ChunkId, Index, Input, RoleKind, ServerId, SnapshotPart, Time};
use jangada_storage::internal::{is_list, list_id};

use super::snapshots::download::BUSY_TIMEOUT;
use super::{InputData, Server};
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;
use crate::seam::StandIn;
use archive::ArchiveSearches;
use corrupted::CorruptedChunks;

/// How long to wait for a response before asking the next server.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long to keep searching for a chunk after a peer has reported that it lacks the chunk. The
/// wait is long because the other peers may still be starting. If something needs the chunk, the
/// wait is only [`RETRY_AFTER`], because the server can replace its snapshot instead.
const GIVE_UP_AFTER: Duration = Duration::from_secs(120);
/// The maximum number of chunks that are being repaired at one time.
const MAX_LOST_CHUNKS: usize = 64;
/// The maximum number of chunks that are repaired while the server runs. A disk that exceeds this
/// limit or `MAX_LOST_CHUNKS` should be replaced.
const MAX_REPAIRED_CHUNKS: usize = 1024;
/// After this many requests to peers, a chunk is also looked for in the archive.
const REQUESTS_BEFORE_ARCHIVE: usize = 8;
/// After a search has failed, a peer's request starts no new one for this long. Servers that all
/// lack a chunk would otherwise keep each other searching.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);
/// How many times to try to discard a corrupted log. A leader keeps it while a follower needs it.
const LOG_ATTEMPTS: u32 = 30;

/// The state of repairs.
pub(super) struct Repairs {
    /// The chunks that are being searched for.
    lost: BTreeMap<ChunkId, LostChunk>,
    /// The chunks that were repaired since the server started.
    repaired: BTreeSet<ChunkId>,
    /// The chunks that nothing needs and no peer had, and when their searches ended. Each stays for
    /// [`SEARCH_PAUSE`], and there are at most [`MAX_REPAIRED_CHUNKS`].
    abandoned: BTreeMap<ChunkId, Time>,
    /// Whether the state machine has stopped because it could not read a chunk. It is restored when
    /// all chunks that something needs are repaired.
    pub(super) state_needs_restore: bool,
    /// Whether the stopped state machine still has a usable state, with which it can resume if the
    /// repair fails.
    is_state_suspended: bool,
    /// The chunks of which no copy was found; `None` if the state machine cannot tolerate any loss.
    corrupted: Option<CorruptedChunks>,
    stand_in: StandIn,
    archive: ArchiveSearches,
    /// The chunk for which a snapshot replacement has failed once. If the local copy and the
    /// archive fail too, the peers are asked for their snapshots one last time.
    pub(super) last_round: Option<ChunkId>,
    /// When to try next to discard a corrupted log, and how many attempts are left.
    pub(super) log_cleanup: Option<(Time, u32)>,
}

/// The search for one lost chunk.
struct LostChunk {
    /// Whether something is waiting for the chunk. This is `false` if only the background check of
    /// the disk (`scrub.rs`) or garbage collection has noticed the loss. The state in memory may be
    /// intact without such a chunk.
    needed: bool,
    /// When the loss was detected, or a peer last reported that it lacks the chunk too.
    since: Time,
    /// When the chunk was last requested from a peer.
    requested_at: Time,
    /// How many requests were sent so far. This also selects the next peer to ask.
    requests: usize,
    /// The peers that reported that they do not have the chunk.
    missing_at: BTreeSet<ServerId>,
    /// Whether the peers have failed, and the search now waits only for the archive.
    awaits_archive: bool,
}

impl LostChunk {
    fn new(needed: bool, now: Time) -> Self {
        Self {
            needed,
            since: now,
            requested_at: now,
            requests: 0,
            missing_at: BTreeSet::new(),
            awaits_archive: false,
        }
    }
}

impl Repairs {
    /// Creates the initial state. `tolerates_loss` says whether the state machine can continue
    /// without a chunk.
    pub(super) fn new(tolerates_loss: bool, stand_in: StandIn) -> Self {
        Self {
            lost: BTreeMap::new(),
            repaired: BTreeSet::new(),
            abandoned: BTreeMap::new(),
            state_needs_restore: false,
            is_state_suspended: false,
            corrupted: tolerates_loss.then(CorruptedChunks::default),
            stand_in,
            archive: ArchiveSearches::default(),
            last_round: None,
            log_cleanup: None,
        }
    }

    /// Returns a flag that tells other threads whether there are corrupted chunks.
    pub(super) fn corruption_flag(&self) -> Arc<AtomicBool> {
        self.corrupted.as_ref().map(|corrupted| corrupted.flag.clone()).unwrap_or_default()
    }

    /// Returns the chunks of which no copy was found.
    pub(super) fn corrupted_chunks(&self) -> impl Iterator<Item = ChunkId> {
        self.corrupted.iter().flat_map(CorruptedChunks::ids)
    }

    /// Forgets the needed chunks before a restore, which will detect any that are still missing.
    pub(super) fn start_over(&mut self) {
        self.lost.retain(|_, lost| !lost.needed);
        self.state_needs_restore = false;
        self.is_state_suspended = false;
    }
}

impl Server {
    /// Starts to repair a chunk that something needs.
    pub(super) fn repair(&mut self, chunk: ChunkId) {
        let needed = true;
        self.start_repair(chunk, needed);
    }

    /// Starts to repair a chunk that the state machine could not read, unless the state can be
    /// restored without it. Afterwards, the state is restored.
    pub(super) fn repair_state(&mut self, chunk: ChunkId) {
        // The state machine has discarded its state, so stop taking or restoring a snapshot.
        self.snapshots.suspend();
        self.repairs.state_needs_restore = true;
        self.repairs.is_state_suspended = false;

        // The restore waits for the chunk only if the newest snapshot may contain it.
        if self.snapshots.needs(&chunk, &*self.storage) {
            self.repair(chunk);
        } else {
            let needed = false;
            self.give_up(chunk, needed);
        }
        self.restore_if_repaired();
    }

    /// Starts to repair a chunk that the state machine needed in order to apply an entry.
    /// Afterwards, the state is restored. If the repair fails, the state machine resumes with the
    /// result that it computed without the chunk.
    pub(super) fn repair_suspended_state(&mut self, chunk: ChunkId) {
        // If a restore has begun meanwhile, it replaces the suspended state anyway. So only repair
        // the chunk.
        if self.snapshots.is_restoring() {
            return self.repair(chunk);
        }
        self.snapshots.suspend();
        self.repairs.state_needs_restore = true;
        self.repairs.is_state_suspended = true;
        // If a replacement is running, the peer's snapshot must now cover the suspended entry too.
        self.restart_replacement();
        self.repair(chunk);
        self.restore_if_repaired();
    }

    /// Starts to repair a chunk if it cannot be read. `needed` says whether something is waiting
    /// for the chunk.
    pub(super) fn start_repair(&mut self, chunk: ChunkId, needed: bool) {
        // The chunks of a snapshot that is being replaced need no repair.
        if self.snapshots.is_being_replaced() {
            return;
        }
        if let Some(lost) = self.repairs.lost.get_mut(&chunk) {
            lost.needed |= needed;
            return;
        }

        // The chunk may have been repaired since the read failed.
        if self.storage.chunk(&chunk).is_some() {
            return self.note_readable(chunk);
        }

        // If an earlier search for this chunk has failed, the server already retries periodically,
        // and needs no new search. The exception is when a restore or an entry needs the chunk. A
        // peer may have the chunk by now, and continuing without it would then give this server a
        // different result than that peer.
        if self.is_corrupted(&chunk) && !self.repairs.state_needs_restore {
            return self.go_without(chunk);
        }

        if self.tolerates_loss()
            && self.repairs.lost.len() >= MAX_LOST_CHUNKS
            && !self.repairs.state_needs_restore
        {
            // Too many searches are running. Whatever needs the chunk retries when one has ended.
            return;
        }

        // Skip the first source, the peers' copies, if it cannot help. It never helps with a list,
        // whose lost copy also recorded where its chunks are in this server's log.
        if is_list(&chunk) || !self.can_repair(&chunk) {
            return self.give_up(chunk, needed);
        }

        self.repairs.lost.insert(chunk, LostChunk::new(needed, self.clock.now()));
        self.request_chunk(chunk);
    }

    /// Returns whether the state machine has no usable state, so that only a successful restore can
    /// restart it.
    pub(super) fn needs_bytes_to_restore(&self) -> bool {
        self.repairs.state_needs_restore && !self.repairs.is_state_suspended
    }

    /// Returns the entry that waits for a lost chunk, if there is one.
    pub(super) fn suspended_entry(&self) -> Option<Index> {
        let is_waiting = self.repairs.state_needs_restore && self.repairs.is_state_suspended;
        is_waiting.then(|| self.shared.applied().next())
    }

    /// Returns whether a chunk may be repaired from a peer: the server has a peer, and its disk is
    /// not failing repeatedly.
    pub(super) fn can_repair(&self, chunk: &ChunkId) -> bool {
        let Repairs { lost, repaired, corrupted, .. } = &self.repairs;
        let tolerates_loss = corrupted.is_some();
        let has_lost_too_many = !tolerates_loss && lost.len() == MAX_LOST_CHUNKS;
        let has_repaired_too_many = repaired.len() >= MAX_REPAIRED_CHUNKS;
        let is_lost_again = repaired.contains(chunk);
        let is_disk_failing = has_lost_too_many || has_repaired_too_many || is_lost_again;
        !is_disk_failing && self.has_peers()
    }

    /// Returns whether the cluster has any other member.
    fn has_peers(&self) -> bool {
        self.peer(0).is_some()
    }

    /// Stops asking the peers for a chunk, and turns to the next source. `needed` says whether
    /// something is waiting for the chunk.
    fn give_up(&mut self, chunk: ChunkId, needed: bool) {
        let lost = self.repairs.lost.remove(&chunk);
        let tolerates_loss = self.tolerates_loss();
        let is_alone = !self.has_peers();
        // A newer snapshot may no longer contain the chunk.
        let is_in_snapshot = self.snapshots.needs(&chunk, &*self.storage);

        // A chunk of the snapshot must be repaired if something needs it. In the file store
        // (`tolerates_loss`), it must also be repaired if nothing needs it but all peers have said
        // that they lack it. The chunk may be a block, and blocks also hold the content of small
        // files.
        let is_denied_by_all = lost.is_some_and(|lost| self.are_all_peers(&lost.missing_at));
        let must_repair = is_in_snapshot && (needed || (tolerates_loss && is_denied_by_all));

        // Whether the state machine is suspended at an entry that waits for the chunk.
        let is_for_entry = needed && self.suspended_entry().is_some() && !is_list(&chunk);
        // Fetching a peer's snapshot helps only with a chunk of this server's own snapshot.
        let are_peers_useless = is_alone || (needed && !is_in_snapshot);

        if is_for_entry && self.can_repair(&chunk) {
            // Decide whether to wait for a peer's snapshot. If all peers have responded, they are
            // up, so one can send a snapshot. Otherwise a peer may be down. It is worth waiting for
            // only if it may have the last copy: the chunk is in this server's snapshot, and no
            // earlier search has failed.
            let awaits_peers = is_denied_by_all || (is_in_snapshot && !self.is_corrupted(&chunk));
            self.repair_for_entry(chunk, awaits_peers);
        } else if must_repair && self.can_repair(&chunk) {
            self.repair_from_snapshot(chunk);
        } else if tolerates_loss && !is_list(&chunk) && are_peers_useless {
            // Try the damaged local copy and the archive, and otherwise go on without the chunk.
            self.repair_without_peers(chunk, needed);
        } else if must_repair {
            // No source is left, so the server exits.
            self.failure = Some(self.storage.chunk_error(chunk));
        } else {
            // The server can do without the chunk, so it abandons the search.
            log::info!(
                "{}: {}. Nothing needs the chunk now, but it cannot be repaired. \
                 `jangada log verify` lists the corrupted data",
                self.id,
                self.storage.chunk_error(chunk)
            );
            if self.repairs.abandoned.len() < MAX_REPAIRED_CHUNKS {
                self.repairs.abandoned.insert(chunk, self.clock.now());
            }
            self.restore_if_repaired();
        }
    }

    /// Turns to the next source of a chunk that a suspended entry needs. `awaits_peers` says
    /// whether to wait for a peer's snapshot.
    ///
    /// Unlike in other repairs, the damaged local copy is tried before the peers' snapshots. The
    /// reason is that a server which waits at a suspended entry refuses its peers' requests for a
    /// snapshot. Peers that have lost the same chunk would then continue without it, although this
    /// server could have reconstructed it.
    fn repair_for_entry(&mut self, chunk: ChunkId, awaits_peers: bool) {
        if !awaits_peers {
            let needed = true;
            self.repair_without_peers(chunk, needed);
        } else if let Some(bytes) = self.storage.reconstruct_chunk(&chunk) {
            self.store_repaired(chunk, bytes, self.id);
        } else {
            self.repair_from_snapshot(chunk);
        }
    }

    /// Fetches a whole snapshot from a peer, because no peer has this chunk.
    fn repair_from_snapshot(&mut self, chunk: ChunkId) {
        let id = self.id;
        let error = self.storage.chunk_error(chunk);
        let why = if is_list(&chunk) {
            "The chunk is an index of other chunks"
        } else {
            "No other server has this chunk"
        };
        // Finding: disk_loses_data
        log::warn!(
            "{id}: {error}. {why}, so {id} is fetching a replacement snapshot from another server"
        );
        // The whole snapshot is replaced, so the searches for single chunks end.
        self.repairs.lost.clear();
        self.replace_snapshot(chunk);
        // Ask the archive too. The peers may be down, or may lose the same bytes and then offer a
        // snapshot without them.
        if !is_list(&chunk) {
            self.ask_archive(chunk);
        }
    }

    /// Returns whether these servers include all other members.
    pub(super) fn are_all_peers(&self, servers: &BTreeSet<ServerId>) -> bool {
        let members = self.node.configuration().members();
        members.iter().all(|member| *member == self.id || servers.contains(member))
    }

    /// Restores the state if it was waiting for repairs, and all of them are complete.
    fn restore_if_repaired(&mut self) {
        let is_waiting = self.repairs.lost.values().any(|lost| lost.needed);
        let is_repaired = !is_waiting && !self.snapshots.is_being_replaced();
        if is_repaired && self.repairs.state_needs_restore && self.failure.is_none() {
            self.restore_latest();
        }
    }

    /// Returns the peer at position `turn`, wrapping around; `None` if the server has no peers.
    pub(super) fn peer(&self, turn: usize) -> Option<ServerId> {
        let mut others = self.node.configuration().members();
        others.retain(|peer| *peer != self.id);
        let place = turn.checked_rem(others.len())?;
        Some(others[place])
    }

    /// Requests a lost chunk from the next peer in turn.
    fn request_chunk(&mut self, chunk: ChunkId) {
        let now = self.clock.now();
        let Some(lost) = self.repairs.lost.get_mut(&chunk) else { return };
        let turn = lost.requests;
        lost.requested_at = now;
        lost.requests += 1;
        // If no peer has answered by now, they may all be down, so ask the archive too.
        if turn == REQUESTS_BEFORE_ARCHIVE && lost.needed {
            self.ask_archive(chunk);
        }
        if let Some(peer) = self.peer(turn) {
            self.network.audit(self.id, peer, Audit::ChunkWanted(chunk));
        }
    }

    /// Advances all repairs: starts those that the storage asks for, repeats overdue requests, and
    /// gives up on the peers after a timeout.
    pub(super) fn poll_repairs(&mut self, now: Time) {
        // Start to repair a chunk that the storage has found to be lost. During a snapshot
        // replacement, leave that report in the storage, because `start_repair` would ignore it.
        if !self.snapshots.is_being_replaced()
            && let Some(chunk) = self.storage.take_lost_chunk()
        {
            // `false`: nothing is waiting for the chunk.
            self.start_repair(chunk, false);
        }
        self.repairs.abandoned.retain(|_, ended| now.since(*ended) < SEARCH_PAUSE);
        self.poll_archive(now);
        self.poll_corrupted(now);

        // A request is overdue after `RETRY_AFTER`, or much later if data from the peer is
        // arriving.
        let is_due = |lost: &LostChunk| {
            if lost.awaits_archive {
                return false;
            }
            let last_asked_peer = self.peer(lost.requests.saturating_sub(1));
            let is_on_its_way = last_asked_peer.is_some_and(|peer| self.is_receiving_bulk(peer));
            let timeout = if is_on_its_way { BUSY_TIMEOUT } else { RETRY_AFTER };
            now.since(lost.requested_at) >= timeout
        };
        let overdue_chunks: Vec<_> =
            self.repairs.lost.iter().filter(|(_, lost)| is_due(lost)).map(|(id, _)| *id).collect();

        // Ask the next peer for each overdue chunk. Give up only if some peer has reported that it
        // lacks the chunk.
        for chunk in overdue_chunks {
            // An earlier iteration may have started a snapshot replacement, which clears `lost`.
            let Some(lost) = self.repairs.lost.get(&chunk) else { break };
            let timeout = if lost.needed { RETRY_AFTER } else { GIVE_UP_AFTER };
            if !lost.missing_at.is_empty() && now.since(lost.since) >= timeout {
                let needed = lost.needed;
                self.give_up(chunk, needed);
                continue;
            }

            // Log the loss only once, when the first request has gone unanswered.
            if lost.requests == 1 {
                let error = self.storage.chunk_error(chunk);
                log::info!("{}: {error}. It asks the other servers for it", self.id);
            }
            self.request_chunk(chunk);
            self.hand_over_without_state(now);
        }

        self.poll_replacement(now);
        self.drop_corrupted_log(now);
    }

    /// After a repair, tries to replace the log with a snapshot, because the log may still contain
    /// the corrupted copy.
    fn drop_corrupted_log(&mut self, now: Time) {
        if let Some((due, attempts_left)) = self.repairs.log_cleanup
            && now >= due
            && !self.snapshots.is_busy()
            && !self.repairs.state_needs_restore
        {
            // `shrink_log` returns whether it has started a snapshot. If so, check again later,
            // because a leader keeps its log while a follower needs it.
            let has_started = attempts_left > 0 && self.shrink_log();
            self.repairs.log_cleanup =
                if has_started { Some((now + RETRY_AFTER, attempts_left - 1)) } else { None };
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
            // The archive may deliver the chunk soon. Stay silent, because the peer repeats an
            // unanswered request, but would give up after a denial.
            None if self.is_awaiting_archive(&chunk) => {}
            None => {
                self.network.audit(self.id, to, Audit::NoChunk(chunk));
                if self.storage.has_chunk(&chunk) && !self.repairs.abandoned.contains_key(&chunk) {
                    // The chunk is stored here but unreadable, so this server has lost it too.
                    // `false`: nothing on this server is waiting for it.
                    self.start_repair(chunk, false);
                }
            }
        }
    }

    /// Handles the response of a server that does not have a chunk: asks the next one, if any.
    pub(super) fn on_missing_chunk(&mut self, from: ServerId, chunk: ChunkId) {
        let Some(lost) = self.repairs.lost.get_mut(&chunk) else {
            // No search is running for the chunk, so the response may concern a snapshot download.
            return self.on_missing_snapshot_part(from, chunk);
        };
        if lost.awaits_archive {
            return;
        }
        if lost.missing_at.insert(from) {
            lost.since = self.clock.now();
        }

        let needed = lost.needed;
        if self.are_all_peers(&self.repairs.lost[&chunk].missing_at) {
            self.give_up(chunk, needed);
        } else {
            self.request_chunk(chunk);
        }
    }

    /// Writes a chunk that a peer has sent. It is either a chunk that the disk has lost, or part of
    /// the peer's snapshot that this server is fetching as a replacement.
    pub(super) fn receive_lost_chunk(&mut self, from: ServerId, bytes: &Bytes) {
        // The message does not say whether the bytes are a data chunk or a list of 32-byte IDs.
        // First check whether they are a list that the replacement has requested.
        if bytes.len().is_multiple_of(32) && self.snapshots.is_being_replaced() {
            let list = SnapshotPart::Chunk(list_id(bytes));
            if self.snapshots.has_requested(&list) {
                return self.receive_audited_part(list, bytes);
            }
        }

        let chunk = ChunkId(blake3::hash(bytes).into());
        let part = SnapshotPart::Chunk(chunk);
        // A peer that has recovered a chunk by itself sends it without being asked. If the loss of
        // that chunk caused the running replacement, the replacement is no longer needed.
        let ends_replacement = self.tolerates_loss()
            && self.snapshots.lost_chunk() == Some(chunk)
            && !self.snapshots.has_requested(&part);
        let is_lost = self.repairs.lost.contains_key(&chunk) || self.is_corrupted(&chunk);
        if !is_lost && !ends_replacement {
            // This server was not looking for the chunk, so only a download can have a use for it.
            return self.receive_audited_part(part, bytes);
        }

        // Store the lost chunk. A running download may have requested the same chunk.
        self.repairs.repaired.insert(chunk);
        self.cancel_replacement_for(chunk);
        self.store_repaired(chunk, bytes.clone(), from);
        if self.snapshots.has_requested(&part) {
            self.receive_audited_part(part, bytes);
        }
        self.poll_storage(self.clock.now());
    }

    /// Writes the bytes of a lost chunk that this server has found by itself.
    pub(super) fn store_found(&mut self, bytes: Bytes) {
        let chunk = ChunkId(blake3::hash(&bytes).into());
        if self.storage.chunk(&chunk).is_none() {
            self.cancel_replacement_for(chunk);
            self.store_repaired(chunk, bytes, self.id);
        } else {
            self.note_readable(chunk);
        }
    }

    /// Writes a chunk to a new location, and continues whatever has waited for it. `from` is the
    /// server that supplied the bytes, which may be this server.
    fn store_repaired(&mut self, chunk: ChunkId, bytes: Bytes, from: ServerId) {
        let now = self.clock.now();
        let size = bytes.len();
        // This server recovered the chunk by itself. The peers had no copy, so they may need it
        // too.
        if from == self.id {
            self.broadcast_audit(&Audit::Chunk(bytes.clone()));
        }

        let write = self.storage.replace_chunk(chunk, bytes);
        self.snapshots.add_unsynced(write, size, now);
        self.needs_sync = true;
        self.schedule_log_cleanup(now);
        self.recorder.record(EventKind::Repaired { server: self.id, chunk, from });

        self.note_readable(chunk);
    }

    /// Ends the search for a chunk that was just written from the state machine's memory.
    pub(super) fn note_rewritten(&mut self, chunk: ChunkId, bytes: Bytes) {
        if self.is_corrupted(&chunk) || self.repairs.lost.contains_key(&chunk) {
            // A new write may build on the chunk from now on. The peers must then be able to read
            // it too, but their next snapshots may be far off.
            self.broadcast_audit(&Audit::Chunk(bytes));
            self.schedule_log_cleanup(self.clock.now());
            self.note_readable(chunk);
        }
    }

    /// Ends the search for a chunk that can be read, and continues whatever has waited for it.
    fn note_readable(&mut self, chunk: ChunkId) {
        self.repairs.lost.remove(&chunk);
        self.forget_corruption(chunk);
        self.restore_if_repaired();
    }

    /// Schedules `drop_corrupted_log`, because the log may still contain a corrupted copy.
    fn schedule_log_cleanup(&mut self, now: Time) {
        self.repairs.log_cleanup = Some((now + RETRY_AFTER, LOG_ATTEMPTS));
    }
}
