//! Snapshots: taken from the state machine, sent to followers, fetched from the leader, restored.
//!
//! Everything is done chunk by chunk, with one message for each, so that other work gets its turn
//! in between: large contents delay neither heartbeats nor writes. Only the list of chunks is saved
//! in one step.
//!
//! A small state is saved sooner, because its log would otherwise take many times its memory. An
//! idle server takes a snapshot, too: otherwise the latest writes would stay in memory, and each
//! start would apply them again. On a full disk it waits, because what is left there is for
//! deletions.
//!
//! The leader offers its snapshot to a follower whose next entry is compacted, or that has a full
//! disk and lacks more than 8 MiB. Meanwhile it takes no other, until its log has four times the
//! usual size.

mod replacement;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{Context, Handler};
use bytes::Bytes;
use jangada_invariants::Fact;
use jangada_net::Attachment;
use jangada_raft::{
    ChunkId, Index, Input, InstallSnapshot, Position, ServerId, SnapshotMeta, SnapshotPart, Time,
};
use jangada_storage::{ChunkWrite, Snapshot, StorageError, WriteId};
use replacement::Replacement;

use super::{InputData, Server};
use crate::SnapshotPolicy;
use crate::messages::{SnapshotReply, SnapshotRequest, TakeSnapshot};
use crate::record::EventKind;
use crate::snapshot_transfer::{ReceivedPart, SnapshotDownload, encode_page};

/// Most bytes of chunks on their way to the disk; beyond it, no further chunk is requested.
const MAX_UNSYNCED: usize = 4 << 20;
/// A chunk that has waited for the disk this long finds no space there.
const DISK_FULL_AFTER: Duration = Duration::from_secs(1);
/// A snapshot is worthwhile when the log has grown by this many times its size.
const MIN_LOG_GROWTH_FACTOR: u64 = 16;
/// While snapshots are small, the next one is due sooner: after some of this many parts of the
/// growth that the policy allows.
const POLICY_STEPS: u64 = 4;
/// The least growth after which a snapshot is due, unless the policy allows less.
const MIN_GROWTH: SnapshotPolicy = SnapshotPolicy { entries: 1 << 15, bytes: 4 << 20 };
/// A server that has applied nothing for this long is idle, and takes the next snapshot sooner.
/// Nobody may write for days, and the latest entries would stay in memory and be applied again at
/// each start.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// How often a leader takes a snapshot for a server whose full disk has no space for the latest
/// one. It may be smaller, if files were deleted.
const FULL_PEER_INTERVAL: Duration = Duration::from_secs(10);
/// For an idle server, one of this many parts of the growth that the policy allows is enough.
const IDLE_POLICY_STEPS: u64 = 32;
/// The least growth after which an idle server takes a snapshot, unless the policy allows less.
const MIN_IDLE_GROWTH: SnapshotPolicy = SnapshotPolicy { entries: 1 << 12, bytes: 1 << 20 };

/// The snapshots of a server, and what it is doing about them.
#[derive(Default)]
pub(super) struct Snapshots {
    policy: SnapshotPolicy,
    /// The latest snapshot, and the one before, which a follower may still be fetching.
    latest: Option<Snapshot>,
    previous: Option<Snapshot>,
    /// Followers that are fetching the previous snapshot are to be offered the latest one instead.
    previous_retired: bool,
    taking: Option<BuildState>,
    saving: Option<SaveState>,
    fetching: Option<FetchState>,
    /// Set while the latest snapshot is being replaced, because the disk has lost part of it.
    replacement: Option<Replacement>,
    /// The snapshot that the state machine is restoring.
    restoring: Option<Snapshot>,
    unsynced: Unsynced,
    /// When the latest snapshot was saved, if this server has taken it.
    saved_at: Time,
    /// Bytes of state that were written for the latest snapshot, or restored from it.
    state_bytes: u64,
    /// The last applied index at which the log had not grown enough for a snapshot, and when that
    /// was checked. Each index is checked once, and again when the server is idle.
    last_check: (Index, Time),
    /// Whether the state machine has no snapshots.
    unsupported: bool,
}

/// A snapshot of this server's state that is being taken.
#[derive(Default)]
struct BuildState {
    /// The last entry that it covers; `None` until the state machine has begun.
    index: Option<Index>,
    chunks: Vec<ChunkId>,
    /// Whether a chunk was requested and has not come yet.
    awaits_chunk: bool,
    /// Whether the last chunk has come.
    complete: bool,
}

/// A complete snapshot that is being saved.
struct SaveState {
    /// The write that completes it.
    write: WriteId,
    snapshot: Snapshot,
    /// The server that has taken it, if this one has not.
    source: Option<ServerId>,
}

/// Chunks that were written and are not durable yet, with their sizes and the times of writing.
/// They are not kept by snapshot: a new one may use chunks that were written for an aborted one.
#[derive(Default)]
struct Unsynced(VecDeque<(ChunkWrite, usize, Time)>);

impl Unsynced {
    fn put(&mut self, write: ChunkWrite, bytes: usize, now: Time) {
        self.0.push_back((write, bytes, now));
    }

    /// Returns the bytes that are not durable yet, given that all chunks up to `durable` are.
    fn pending_bytes(&mut self, durable: ChunkWrite) -> usize {
        while self.0.front().is_some_and(|(write, ..)| *write <= durable) {
            self.0.pop_front();
        }
        self.0.iter().map(|(_, bytes, _)| bytes).sum()
    }

    /// Whether every chunk is durable, given that all up to `durable` are.
    fn is_durable(&self, durable: ChunkWrite) -> bool {
        self.0.back().is_none_or(|(write, ..)| *write <= durable)
    }

    /// Whether the oldest chunk has waited longer than it would for a disk with free space.
    fn is_stalled(&self, now: Time) -> bool {
        self.0.front().is_some_and(|(.., put)| now.since(*put) >= DISK_FULL_AFTER)
    }
}

/// A snapshot of another server, which is being fetched.
struct FetchState {
    fetch: SnapshotDownload,
    /// The server that sends it, if it is to replace only the latest snapshot. Otherwise the leader
    /// sends it, and it replaces the log, too.
    source: Option<ServerId>,
    /// Whether the leader has offered it, and waits to hear what is missing.
    offered: bool,
}

impl Snapshots {
    pub(super) fn new(policy: SnapshotPolicy, latest: Option<Snapshot>) -> Self {
        Self { policy, latest, ..Self::default() }
    }

    pub(super) fn latest_chunks(&self) -> &[ChunkId] {
        self.latest.as_ref().map_or(&[], |snapshot| &snapshot.chunks)
    }

    /// The snapshot that the state would be restored from. The log before one that is being saved
    /// is compacted as soon as that is durable.
    fn newest(&self) -> Option<&Snapshot> {
        self.saving.as_ref().map(|saving| &saving.snapshot).or(self.latest.as_ref())
    }

    /// Whether the state cannot be restored without this chunk, or not at all.
    pub(super) fn needs(&self, chunk: &ChunkId) -> bool {
        self.newest().is_none_or(|snapshot| snapshot.chunks.contains(chunk))
    }

    /// This chunk was put beside all snapshots, to be durable before the next is saved.
    pub(super) fn add_unsynced(&mut self, write: ChunkWrite, bytes: usize, now: Time) {
        self.unsynced.put(write, bytes, now);
    }

    /// The state machine has no state, and so nothing to take a snapshot of or to restore.
    pub(super) fn suspend(&mut self) {
        (self.taking, self.restoring) = (None, None);
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Whether a snapshot is being fetched or restored that is newer than the state.
    pub(super) fn is_catching_up(&self) -> bool {
        self.fetching.as_ref().is_some_and(|it| it.source.is_none()) || self.restoring.is_some()
    }

    /// Handles the leader's offer of a snapshot, which may have been made before.
    pub(super) fn offered(&mut self, last_included: Position) {
        match &mut self.fetching {
            Some(it) if it.source.is_none() && it.fetch.last_included() == last_included => {
                it.offered = true;
            }
            other => {
                self.taking = None;
                let fetch = SnapshotDownload::new(last_included);
                *other = Some(FetchState { fetch, source: None, offered: true });
            }
        }
    }

    /// Whether all snapshots that are kept cover this entry.
    fn all_cover(&self, index: Index) -> bool {
        let covers = |it: &Snapshot| it.meta.last_included.index >= index;
        index == Index(0)
            || self.latest.as_ref().is_some_and(covers) && self.previous.as_ref().is_none_or(covers)
    }

    /// Whether the snapshot that is being taken finds no space, and a new one would be smaller,
    /// because this one still contains what was deleted up to `cleared`. If that is not `applied`
    /// yet, the log has to be waiting for space, too: perhaps for what this snapshot takes.
    fn is_too_large(&self, cleared: Index, applied: Index, log_waits: bool, now: Time) -> bool {
        let has_deleted = |it: &BuildState| it.index.is_some_and(|index| index < cleared);
        (cleared <= applied || log_waits)
            && self.taking.as_ref().is_some_and(has_deleted)
            && self.unsynced.is_stalled(now)
    }

    /// Returns the snapshot that waits for a chunk. A chunk that was requested for an aborted
    /// snapshot may come while the next one is being taken, and must not become part of it.
    fn awaiting(&mut self) -> Option<&mut BuildState> {
        self.taking.as_mut().filter(|it| it.awaits_chunk)
    }

    /// Whether a snapshot is being taken, saved, fetched, restored or replaced. No other one is
    /// taken then.
    pub(super) fn is_busy(&self) -> bool {
        let Self { taking, saving, fetching, restoring, .. } = self;
        let is_moving = taking.is_some() || saving.is_some() || fetching.is_some();
        is_moving || restoring.is_some() || self.is_being_replaced()
    }

    /// Returns the growth of the log after which the next snapshot is due: what the policy allows,
    /// or less while snapshots are small, because then the log takes most of the memory.
    fn due(&self) -> SnapshotPolicy {
        let parts = self.state_bytes.saturating_mul(MIN_LOG_GROWTH_FACTOR * POLICY_STEPS)
            / self.policy.bytes.max(1);
        self.share(parts.clamp(1, POLICY_STEPS), POLICY_STEPS, MIN_GROWTH)
    }

    /// Returns the growth of the log after which an idle server takes a snapshot.
    fn due_when_idle(&self) -> SnapshotPolicy {
        self.share(1, IDLE_POLICY_STEPS, MIN_IDLE_GROWTH)
    }

    /// Returns `parts / of` of the growth that the policy allows, or `least` if that is more, but
    /// never more than the policy.
    fn share(&self, parts: u64, of: u64, least: SnapshotPolicy) -> SnapshotPolicy {
        let share = |all: u64, least: u64| all.min(least.max(all / of * parts));
        let SnapshotPolicy { entries, bytes } = self.policy;
        SnapshotPolicy { entries: share(entries, least.entries), bytes: share(bytes, least.bytes) }
    }

    fn saved(&mut self, snapshot: Snapshot) {
        self.previous = self.latest.replace(snapshot);
    }

    /// Stops sending the previous snapshot. The disk keeps it until the next one is saved, so what
    /// was deleted may still take space there.
    fn retire_previous(&mut self) {
        self.previous_retired = true;
    }

    fn ending_with(&self, last_included: Position) -> Option<&Snapshot> {
        let known = [&self.latest, &self.previous].into_iter().flatten();
        known.into_iter().find(|it| it.meta.last_included == last_included)
    }
}

impl Server {
    /// Advances whatever is being done about snapshots, now that the disk may have made progress.
    pub(super) fn poll_snapshots(&mut self, now: Time) {
        if std::mem::take(&mut self.snapshots.previous_retired)
            && let Some(latest) = &self.snapshots.latest
        {
            // The node has saved this one before, so it takes it for the only one that is left.
            let meta = latest.meta.clone();
            self.step_once(now, Input::Snapshotted(&meta), InputData::Nothing);
        }
        if self.snapshots.is_busy() {
            self.poll_saving(now);
            self.poll_taking(now);
            self.poll_fetching(now);
        }
        self.maybe_take_snapshot(now);
    }

    /// Takes a snapshot when the log has grown enough. An idle server needs less growth, and one
    /// whose full disk would get rid of deleted data needs none. While another server is being sent
    /// a snapshot, the log is kept for it until it has grown four times as much as the policy
    /// allows. If its disk is full, a new snapshot may be all that helps it.
    fn maybe_take_snapshot(&mut self, now: Time) {
        let Snapshots { policy, unsupported, last_check: (looked_at, when), .. } = &self.snapshots;
        let applied = self.shared.applied();
        let nothing_new = *looked_at == applied;
        let quiet = nothing_new && now.since(*when) >= IDLE_AFTER;
        let clears = self.disk_space.cleared();
        let frees = clears <= applied && !self.snapshots.all_cover(clears)
            || self.may_help_full_peer(applied, now);
        if *unsupported || (nothing_new && !quiet && !frees) || self.snapshots.is_busy() {
            return;
        }
        let (entries, bytes) = self.node.log_since_snapshot(applied);
        let reaches = |growth: &SnapshotPolicy, times: u64| {
            entries >= growth.entries.saturating_mul(times)
                || bytes >= growth.bytes.saturating_mul(times)
        };
        // What is left of a full disk is reserved for deletions.
        let due = match quiet && !self.is_out_of_space() {
            true => self.snapshots.due_when_idle(),
            false => self.snapshots.due(),
        };
        if !reaches(&due, 1) && !frees {
            self.snapshots.last_check = (applied, now);
            return;
        }
        // A server that rejoins may not know the members yet.
        let known = self.node.snapshot_at(applied).is_some();
        let has_space = |peer| !self.disk_space.is_full(peer);
        let local = self.local.at(now);
        if known && (reaches(policy, 4) || !self.node.sends_snapshot_to(has_space, local)) {
            self.take_snapshot();
        }
    }

    /// Whether a server whose disk is full needs a snapshot, and one that covers `applied` may be
    /// smaller than the latest.
    fn may_help_full_peer(&self, applied: Index, now: Time) -> bool {
        let latest = self.snapshots.latest.as_ref().map(|it| it.meta.last_included.index);
        applied > latest.unwrap_or_default()
            && now.since(self.snapshots.saved_at) >= FULL_PEER_INTERVAL
            && self.full_peer_needs_snapshot(now)
    }

    fn full_peer_needs_snapshot(&self, now: Time) -> bool {
        let is_full = |peer| self.disk_space.is_full(peer);
        self.node.withholds_log_from(is_full, self.local.at(now))
    }

    /// Takes a snapshot that includes the committed entries whose application was deferred.
    fn take_snapshot_now(&mut self) {
        self.apply_committed();
        self.take_snapshot();
    }

    fn take_snapshot(&mut self) {
        if !self.snapshots.is_busy() {
            (self.snapshots.taking, self.snapshots.state_bytes) = (Some(BuildState::default()), 0);
            self.machine.do_send(SnapshotRequest::Take(self.clock.now()));
        }
    }

    /// Requests the next chunk if the disk keeps up, and saves the snapshot when it is complete.
    fn poll_taking(&mut self, now: Time) {
        let left = self.snapshots.unsynced.pending_bytes(self.durable.chunks);
        let (cleared, applied) = (self.disk_space.cleared(), self.shared.applied());
        if self.snapshots.is_too_large(cleared, applied, self.storage.is_full(), now) {
            return self.abort();
        }
        let Some(taking) = &mut self.snapshots.taking else { return };
        let Some(index) = taking.index else { return };
        if !taking.complete {
            if !taking.awaits_chunk && left < MAX_UNSYNCED {
                taking.awaits_chunk = true;
                self.machine.do_send(SnapshotRequest::Next);
            }
            return;
        }
        if !self.snapshots.unsynced.is_durable(self.durable.chunks) {
            return;
        }
        let chunks = std::mem::take(&mut taking.chunks).into();
        self.snapshots.taking = None;
        self.save_snapshot(index, chunks, None);
    }

    /// Saves a snapshot that ends with the entry at `index`, and was taken by `source` if not by
    /// this server. The log stays.
    fn save_snapshot(&mut self, index: Index, chunks: Arc<[ChunkId]>, source: Option<ServerId>) {
        // The log is gone if a later snapshot was installed meanwhile.
        let Some(meta) = self.node.snapshot_at(index) else { return };
        let snapshot = Snapshot { meta, chunks };
        let write = self.storage.save_snapshot(snapshot.clone(), true);
        self.needs_sync = true;
        self.snapshots.saving = Some(SaveState { write, snapshot, source });
    }

    /// Reports that a snapshot is durable, so that the log before it can be compacted.
    fn poll_saving(&mut self, now: Time) {
        let durable = self.durable.write;
        let saved = self.snapshots.saving.take_if(|saving| saving.write <= durable);
        let Some(SaveState { snapshot, source, .. }) = saved else { return };
        let meta = snapshot.meta.clone();
        self.snapshots.saved(snapshot);
        self.snapshots.saved_at = now;
        let (server, last_included) = (self.id, meta.last_included);
        self.recorder.record(match source {
            None => EventKind::Snapshotted { server, last_included },
            Some(from) => EventKind::Replaced { server, last_included, from },
        });
        let previous = self.snapshots.previous.as_ref();
        let outdated = previous.map(|previous| previous.meta.last_included.index);
        self.machine.do_send(SnapshotRequest::Saved { outdated });
        self.step_once(now, Input::Snapshotted(&meta), InputData::Nothing);
        if self.full_peer_needs_snapshot(now) {
            // It had no space for the previous one, or for the log.
            self.snapshots.retire_previous();
        }
    }

    /// Asks for missing parts while the disk keeps up. When there are none, tells the node, or
    /// replaces the latest snapshot.
    fn poll_fetching(&mut self, now: Time) {
        let Some(fetching) = &mut self.snapshots.fetching else { return };
        let local = self.local.at(now);
        let (last_included, source) = (fetching.fetch.last_included(), fetching.source);
        if source.is_none() && last_included.index <= self.node.commit_index() {
            return self.abort();
        }
        let keeps_up = self.snapshots.unsynced.pending_bytes(self.durable.chunks) < MAX_UNSYNCED;
        let wants = fetching.fetch.next_requests(local, keeps_up);
        if let Some(peer) = source {
            self.request_parts(peer, last_included.index, &wants);
        } else if std::mem::take(&mut fetching.offered) || !wants.is_empty() {
            let have = fetching.fetch.progress();
            let input = Input::SnapshotFetching { last_included, want: &wants, have };
            self.step_once(now, input, InputData::Nothing);
        }
        let Some(fetching) = &self.snapshots.fetching else { return };
        if !self.snapshots.unsynced.is_durable(self.durable.chunks) {
            return;
        }
        if let Some(peer) = source {
            return self.replace_latest(peer);
        }
        let Some(snapshot) = fetching.fetch.complete() else { return };
        self.step_once(now, Input::SnapshotFetched(&snapshot.meta), InputData::Nothing);
        if self.snapshots.fetching.is_some() {
            self.abort();
        }
    }

    /// Gives up the snapshot that is being taken or fetched, and drops its chunks: the log has
    /// caught up with the leader's snapshot, or there is no space for one of this server.
    fn abort(&mut self) {
        (self.snapshots.taking, self.snapshots.fetching) = (None, None);
        self.storage.discard_chunks(BTreeSet::new());
    }

    /// Handles a part of another server's snapshot.
    pub(super) fn receive_snapshot_part(&mut self, part: SnapshotPart, bytes: &Bytes, now: Time) {
        let (local, lost) = (self.local.at(now), self.snapshots.lost_chunk());
        let Some(fetching) = &mut self.snapshots.fetching else { return };
        match fetching.fetch.receive(part, bytes, local) {
            ReceivedPart::Ignored => {}
            ReceivedPart::List(ids) => {
                // These chunks are kept, whatever happens to this server's own snapshots.
                self.storage.discard_chunks(ids.clone());
                // The storage may still have the one that is lost, but cannot read it.
                let has = |id: &ChunkId| Some(*id) != lost && self.storage.has_chunk(id);
                fetching.fetch.set_missing(ids.into_iter().filter(|id| !has(id)));
            }
            ReceivedPart::Chunk(id, bytes) => {
                let size = bytes.len();
                let write = self.storage.replace_chunk(id, bytes);
                self.snapshots.unsynced.put(write, size, now);
                self.needs_sync = true;
            }
        }
    }

    /// Replaces the log and the state with the snapshot that was fetched.
    pub(super) fn install(&mut self, meta: &SnapshotMeta) {
        let Some(fetching) = self.snapshots.fetching.take() else { return };
        let Some(snapshot) = fetching.fetch.complete() else { return };
        let write = self.storage.save_snapshot(snapshot.clone(), false);
        self.record_write(write);
        self.needs_sync = true;
        let (server, write, last_included) = (self.id, write.0, meta.last_included);
        let configuration = (meta.configured_at, &meta.configuration);
        self.recorder.report(&Fact::WroteSnapshot { server, write, last_included, configuration });
        let chunks = fetching.fetch.counts();
        self.recorder.record(EventKind::Installed { server, last_included, chunks });
        (self.snapshots.taking, self.snapshots.saving) = (None, None);
        self.snapshots.saved(snapshot.clone());
        self.restore(snapshot);
    }

    /// Restores the state from the latest snapshot on the disk, if there is one.
    pub(super) fn restore_latest(&mut self) {
        if let Some(snapshot) = self.snapshots.newest().cloned() {
            self.restore(snapshot);
        }
    }

    fn restore(&mut self, snapshot: Snapshot) {
        let (index, chunks) = (snapshot.meta.last_included.index, Arc::clone(&snapshot.chunks));
        if self.shared.applied() > index {
            self.shared.set_applied(index);
            self.recorder.report(&Fact::Reset { server: self.id, index });
        }
        (self.snapshots.taking, self.snapshots.replacement) = (None, None);
        self.repairs.start_over();
        // These writes will not be applied here. A reply that is dropped says that the outcome is
        // unknown.
        let covered = self.pending.partition_point(|(written, _)| *written <= index);
        self.pending.drain(..covered);
        self.applying = index;
        self.snapshots.restoring = Some(snapshot);
        self.snapshots.state_bytes = 0;
        self.machine.do_send(SnapshotRequest::Restore(index, chunks));
    }

    /// Returns the part of a snapshot that a message names, or nothing if it cannot be read. Then
    /// the latest snapshot is repaired, and the part will be requested again; the previous one is
    /// retired.
    pub(super) fn read_snapshot_part(&mut self, install: &InstallSnapshot) -> Attachment {
        let bytes = match install.part {
            None => return Attachment::Empty,
            Some(SnapshotPart::List(number)) => self
                .snapshots
                .ending_with(install.last_included)
                .and_then(|snapshot| encode_page(snapshot, number)),
            Some(SnapshotPart::Chunk(id)) => {
                let bytes = self.storage.chunk(&id);
                let needs = |it: &Snapshot| bytes.is_none() && it.chunks.contains(&id);
                if self.snapshots.latest.as_ref().is_some_and(needs) {
                    // It is asked for again.
                    self.repair(id);
                } else if self.snapshots.previous.as_ref().is_some_and(needs) {
                    self.snapshots.retire_previous();
                }
                bytes
            }
        };
        bytes.map_or(Attachment::Empty, Attachment::SnapshotData)
    }

    fn on_snapshot_reply(&mut self, message: SnapshotReply) {
        match message {
            SnapshotReply::Began { index: None, .. } => {
                (self.snapshots.taking, self.snapshots.unsupported) = (None, true);
            }
            SnapshotReply::Began { index, in_use } => {
                // A full disk keeps no deleted data for readers: deletions are to free space.
                let full = self.is_out_of_space();
                self.storage.pin_chunks(if full { BTreeSet::new() } else { in_use });
                let latest = self.snapshots.latest.as_ref().map(|it| it.meta.last_included.index);
                // The previous snapshot may still contain what was deleted.
                let again = index == latest && !self.snapshots.all_cover(self.disk_space.cleared());
                // Nothing was applied since the latest snapshot.
                if index.unwrap_or_default() <= latest.unwrap_or_default() && !again {
                    self.snapshots.taking = None;
                } else if let Some(taking) = &mut self.snapshots.taking {
                    taking.index = index;
                }
            }
            SnapshotReply::Preparing => {
                if let Some(taking) = self.snapshots.awaiting() {
                    taking.awaits_chunk = false;
                }
            }
            SnapshotReply::Chunk(chunk) => {
                let Some(taking) = self.snapshots.awaiting() else { return };
                taking.awaits_chunk = false;
                let Some((id, bytes)) = chunk else {
                    taking.complete = true;
                    return;
                };
                taking.chunks.push(id);
                if let Some(bytes) = bytes {
                    let size = bytes.len();
                    self.snapshots.state_bytes += size as u64;
                    let write = self.storage.put_chunk(id, bytes);
                    self.snapshots.unsynced.put(write, size, self.clock.now());
                    self.needs_sync = true;
                } else if !self.storage.has_chunk(&id) {
                    self.snapshots.taking = None;
                    self.repair(id);
                }
            }
            SnapshotReply::WantsChunk(number) => self.feed_chunk(number),
            SnapshotReply::Restored(index) => {
                // Another snapshot may be being restored by now.
                let done = |it: &mut Snapshot| it.meta.last_included.index == index;
                if self.snapshots.restoring.take_if(done).is_some() {
                    self.apply_committed();
                }
            }
            SnapshotReply::Invalid(reason) => self.failure = Some(StorageError::Snapshot(reason)),
            SnapshotReply::Lost(chunk) => self.repair_state(chunk),
        }
    }

    /// Sends the state machine the chunk with this number of the snapshot that it restores.
    fn feed_chunk(&mut self, number: usize) {
        let Some(restoring) = &self.snapshots.restoring else { return };
        let Some(&id) = restoring.chunks.get(number) else {
            return self.machine.do_send(SnapshotRequest::Feed(None));
        };
        match self.storage.chunk(&id) {
            Some(bytes) => {
                self.snapshots.state_bytes += bytes.len() as u64;
                self.machine.do_send(SnapshotRequest::Feed(Some((id, bytes))));
            }
            None => self.repair_state(id),
        }
    }
}

impl Handler<SnapshotReply> for Server {
    type Result = ();

    fn handle(&mut self, message: SnapshotReply, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        self.on_snapshot_reply(message);
        if !self.shared.is_paused() {
            self.poll_storage(self.clock.now());
        }
        self.finish_turn(ctx);
    }
}

impl Handler<TakeSnapshot> for Server {
    type Result = ();

    fn handle(&mut self, _: TakeSnapshot, _: &mut Context<Self>) {
        if !self.shared.has_ended() {
            self.stop_waiting_for_replacement();
            self.take_snapshot_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taking(awaits_chunk: bool) -> BuildState {
        BuildState { index: Some(Index(5)), awaits_chunk, ..BuildState::default() }
    }

    #[test]
    fn small_snapshots_are_taken_more_often() {
        let due = |(entries, bytes), state_bytes| {
            let policy = SnapshotPolicy { entries, bytes };
            let due = Snapshots { state_bytes, ..Snapshots::new(policy, None) }.due();
            (due.entries, due.bytes)
        };
        let usual = (1 << 17, 24 << 20);
        assert_eq!(due(usual, 0), (1 << 15, 6 << 20));
        assert_eq!(due(usual, 300 << 10), (1 << 15, 6 << 20));
        assert_eq!(due(usual, 1 << 20), (1 << 16, 12 << 20));
        assert_eq!(due(usual, 3 << 19), usual);
        assert_eq!(due(usual, u64::MAX), usual);
        // A policy that asks for frequent snapshots, or for none, is followed.
        assert_eq!(due((40, u64::MAX), 0).0, 40);
        assert!(due((u64::MAX, u64::MAX), 0).0 > 1 << 60);
    }

    #[test]
    fn idle_threshold_never_exceeds_the_policy() {
        let due = |entries, bytes| {
            let due = Snapshots::new(SnapshotPolicy { entries, bytes }, None).due_when_idle();
            (due.entries, due.bytes)
        };
        assert_eq!(due(1 << 17, 24 << 20), (1 << 12, 1 << 20));
        assert_eq!(due(40, 64 << 20), (40, 2 << 20));
        // A policy that asks for none is followed.
        assert!(due(u64::MAX, u64::MAX).0 > 1 << 58);
    }

    #[test]
    fn stalled_snapshot_is_dropped_for_a_smaller_one() {
        let at = |seconds| Time::default() + Duration::from_secs(seconds);
        let mut snapshots = Snapshots::new(SnapshotPolicy::default(), None);
        snapshots.taking = Some(taking(false));
        let is_too_large = |snapshots: &Snapshots, cleared, log_waits, now| {
            snapshots.is_too_large(Index(cleared), Index(6), log_waits, at(now))
        };
        assert!(!is_too_large(&snapshots, 6, false, 9), "nothing waits");
        snapshots.unsynced.put(ChunkWrite(1), 100, at(1));
        assert!(!is_too_large(&snapshots, 6, false, 1), "it was put just now");
        assert!(!is_too_large(&snapshots, 5, false, 9), "nothing was deleted since");
        assert!(is_too_large(&snapshots, 6, false, 2));
        assert!(!is_too_large(&snapshots, 7, false, 9), "the deletion is on its way");
        assert!(is_too_large(&snapshots, 7, true, 9), "the deletion waits for the same space");
    }

    /// Otherwise a full leader would take one snapshot after a deletion, not two, and free nothing.
    #[test]
    fn retired_snapshot_still_takes_space() {
        let ending_with = |index| {
            let last_included = Position { index: Index(index), ..Position::default() };
            let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
            Snapshot { meta, ..Snapshot::default() }
        };
        let mut snapshots = Snapshots::new(SnapshotPolicy::default(), Some(ending_with(5)));
        snapshots.saved(ending_with(9));
        snapshots.retire_previous();
        assert!(!snapshots.all_cover(Index(9)));
        snapshots.saved(ending_with(9));
        assert!(snapshots.all_cover(Index(9)));
    }

    #[test]
    fn ignores_chunk_of_an_aborted_snapshot() {
        let mut snapshots = Snapshots::new(SnapshotPolicy::default(), None);
        snapshots.taking = Some(taking(true));
        assert!(snapshots.awaiting().is_some());
        // The log catches up with the leader's snapshot before the chunk comes.
        snapshots.offered(Position::default());
        (snapshots.fetching, snapshots.taking) = (None, Some(taking(false)));
        assert!(snapshots.awaiting().is_none());
    }
}
