//! Manages the snapshots of a server, which let it compact its log (section 7 of the Raft paper). A
//! server takes them from its state machine, sends them to followers that lag, fetches them from
//! its leader, and restores its state from them.
//!
//! All of this happens chunk by chunk, in separate actor messages, so large snapshots delay neither
//! heartbeats nor writes. Chunks form a tree whose inner nodes are *lists* of chunk IDs. The final
//! step saves only the top of that tree, which is small for any size of state.
//!
//! A server with a small state takes snapshots more often, because its log would otherwise use far
//! more memory than the state. An idle server takes a snapshot, too: otherwise the latest writes
//! would stay in memory, and each start would apply them again. On a full disk it waits, because
//! the remaining space is reserved for deletions.
//!
//! The leader offers its snapshot to a follower whose next entry is compacted, or that has a full
//! disk and lacks more than 8 MiB. During the transfer, the leader takes no new snapshot until its
//! log reaches four times the usual size.

pub(super) mod download;
#[cfg(feature = "tcp")]
pub(crate) mod lend;
mod policy;
mod replacement;
mod restore;
mod take;
mod transfer;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::{Context, Handler};
use jangada_raft::{ChunkId, Index, Input, Position, ServerId, SnapshotPart, Time};
use jangada_storage::internal::{ChunkWalk, is_list};
use jangada_storage::{ChunkWrite, Snapshot, Storage, StorageError, WriteId};

pub use policy::SnapshotPolicy;
use replacement::Replacement;

use super::{InputData, Server};
use crate::messages::SnapshotReply;
use download::SnapshotDownload;

/// The pause after a snapshot that the state machine could not complete.
const RETRY_REFUSED_AFTER: Duration = Duration::from_secs(30);
/// No further chunk is requested while this many bytes of chunks are waiting for an fsync.
const MAX_UNSYNCED: usize = 4 << 20;
/// If a chunk is not durable after this long, the disk is assumed to be full.
const DISK_FULL_AFTER: Duration = Duration::from_secs(1);
/// A snapshot of a small state is worthwhile when the log has grown by this many times the
/// snapshot's size, even if the policy's threshold is higher.
const MIN_LOG_GROWTH_FACTOR: u64 = 16;
/// For a small state, the policy's threshold is scaled down in this many steps: to 3/4, 2/4 or 1/4.
const POLICY_STEPS: u64 = 4;
/// A threshold is not scaled down below this. If the policy itself is lower, the policy applies.
const MIN_GROWTH: SnapshotPolicy = SnapshotPolicy { entries: 1 << 15, bytes: 4 << 20 };
/// A server that has applied nothing for this long is idle, and takes the next snapshot sooner.
/// Otherwise, if nobody wrote for days, the latest entries would stay in memory and be applied
/// again at each start.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// If the leader's latest snapshot does not fit on a peer's full disk, the leader takes a new
/// snapshot this often. The new snapshot may be smaller if data was deleted.
const FULL_PEER_INTERVAL: Duration = Duration::from_secs(10);
/// An idle server takes a snapshot after `1 / IDLE_POLICY_STEPS` of the policy's threshold.
const IDLE_POLICY_STEPS: u64 = 32;
/// The threshold of an idle server is not scaled down below this. If the policy itself is lower,
/// the policy applies.
const MIN_IDLE_GROWTH: SnapshotPolicy = SnapshotPolicy { entries: 1 << 12, bytes: 1 << 20 };

/// A server's snapshots, and the snapshot operations in progress.
#[derive(Default)]
pub(super) struct Snapshots {
    policy: SnapshotPolicy,
    /// The latest snapshot, and the one before, which a follower may still be fetching.
    latest: Option<Snapshot>,
    previous: Option<Snapshot>,
    /// Whether followers that are fetching the previous snapshot should be offered the latest one.
    previous_retired: bool,
    /// Whether the next snapshot must replace the whole log, even if no new entry was applied.
    replaces_log: bool,
    /// The snapshot whose chunks the state machine is producing.
    taking: Option<BuildState>,
    /// The complete snapshot whose final write is not durable yet.
    saving: Option<SaveState>,
    /// The snapshot that is being downloaded from another server.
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
    /// Whether the state machine does not support snapshots.
    unsupported: bool,
    /// No automatic snapshot begins before this time, because the state machine has refused one.
    paused_until: Time,
}

/// A snapshot of this server's state that is being taken.
#[derive(Default)]
struct BuildState {
    /// The last entry that it covers; `None` until the state machine has begun.
    index: Option<Index>,
    /// The top level of the tree so far: chunks and lists that no other list contains.
    chunks: Vec<ChunkId>,
    /// Whether chunks were requested and have not come yet.
    awaits_chunk: bool,
    /// Whether the last chunk has come.
    complete: bool,
}

/// A complete snapshot that is being saved.
struct SaveState {
    /// The write that completes it.
    write: WriteId,
    snapshot: Snapshot,
    /// The peer that the snapshot came from; `None` if this server took it.
    source: Option<ServerId>,
}

/// Chunks that were written and are not durable yet, with their sizes and the times of writing.
/// They are not tracked per snapshot, because a new snapshot may use chunks that were written for
/// an aborted snapshot.
#[derive(Default)]
struct Unsynced {
    chunks: VecDeque<(ChunkWrite, usize, Time)>,
    bytes: usize,
}

impl Unsynced {
    fn put(&mut self, write: ChunkWrite, bytes: usize, now: Time) {
        self.chunks.push_back((write, bytes, now));
        self.bytes += bytes;
    }

    /// Forgets the chunks whose writes, up to `durable`, have become durable. Returns the total
    /// size of the remaining chunks.
    fn pending_bytes(&mut self, durable: ChunkWrite) -> usize {
        let synced = self.chunks.partition_point(|(write, ..)| *write <= durable);
        self.bytes -= self.chunks.drain(..synced).map(|(_, bytes, _)| bytes).sum::<usize>();
        self.bytes
    }

    /// Returns whether every chunk is durable. `durable` is the last durable write.
    fn is_durable(&self, durable: ChunkWrite) -> bool {
        self.chunks.back().is_none_or(|(write, ..)| *write <= durable)
    }

    /// Returns whether the oldest chunk has waited so long for its fsync that the disk is assumed
    /// to be full.
    fn is_stalled(&self, now: Time) -> bool {
        self.chunks
            .front()
            .is_some_and(|(.., written_at)| now.since(*written_at) >= DISK_FULL_AFTER)
    }
}

/// A snapshot of another server, which is being fetched.
struct FetchState {
    fetch: SnapshotDownload,
    /// Tells the two kinds of download apart:
    ///
    /// - `Some(peer)`: that peer's snapshot replaces a corrupted one, and the log is kept.
    /// - `None`: the leader's snapshot lets this follower catch up, and replaces the log too.
    source: Option<ServerId>,
    /// Whether the leader has offered the snapshot, and is waiting for the requests for missing
    /// parts.
    offered: bool,
}

impl Snapshots {
    pub(super) fn new(policy: SnapshotPolicy, latest: Option<Snapshot>) -> Self {
        Self { policy, latest, ..Self::default() }
    }

    /// Returns the top-level chunk IDs of the latest snapshot, or `None` if there are none.
    pub(super) fn latest_chunks(&self) -> Option<&[ChunkId]> {
        self.latest.as_ref().map(|snapshot| &*snapshot.chunks).filter(|chunks| !chunks.is_empty())
    }

    /// Returns the snapshot from which the state would be restored. A snapshot that is still being
    /// saved counts, because the log before it is compacted as soon as it is durable.
    fn newest(&self) -> Option<&Snapshot> {
        self.saving.as_ref().map(|saving| &saving.snapshot).or(self.latest.as_ref())
    }

    /// Returns whether restoring the state may need this chunk. Also returns `true` if there is no
    /// snapshot, because the state then cannot be restored at all.
    pub(super) fn needs(&self, chunk: &ChunkId, storage: &dyn Storage) -> bool {
        self.newest().is_none_or(|snapshot| may_contain(snapshot, chunk, storage))
    }

    /// Returns whether the running download has requested this part, and is waiting for it.
    pub(super) fn has_requested(&self, part: &SnapshotPart) -> bool {
        self.fetching.as_ref().is_some_and(|it| it.fetch.has_requested(part))
    }

    /// Records the write of a repaired chunk, which must be durable before the next snapshot is
    /// saved.
    pub(super) fn add_unsynced(&mut self, write: ChunkWrite, bytes: usize, now: Time) {
        self.unsynced.put(write, bytes, now);
    }

    /// Stops taking or restoring a snapshot, because the state machine has discarded its state.
    pub(super) fn suspend(&mut self) {
        self.taking = None;
        self.restoring = None;
    }

    /// Returns whether the policy lets the server take snapshots by itself. Setting both thresholds
    /// to `u64::MAX` switches that off.
    pub(super) fn are_automatic(&self) -> bool {
        self.policy.entries.min(self.policy.bytes) < u64::MAX
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Returns whether a snapshot that is newer than the state is being fetched or restored.
    pub(super) fn is_catching_up(&self) -> bool {
        self.is_fetching_from_leader() || self.restoring.is_some()
    }

    /// Handles the leader's offer of a snapshot. A repeated offer continues the running download.
    /// A new download also requests the `corrupted` chunks, if the snapshot has them.
    pub(super) fn offered(
        &mut self,
        last_included: Position,
        corrupted: impl IntoIterator<Item = ChunkId>,
    ) {
        match &mut self.fetching {
            Some(fetching)
                if fetching.source.is_none() && fetching.fetch.last_included() == last_included =>
            {
                fetching.offered = true;
            }
            // Start a new download, in place of any other and of the server's own snapshot.
            _ => {
                self.taking = None;
                let lost = corrupted.into_iter().chain(self.lost_chunk());
                let fetch = SnapshotDownload::new(last_included, lost);
                self.fetching = Some(FetchState { fetch, source: None, offered: true });
            }
        }
    }

    /// Returns whether both retained snapshots (the latest and the previous) cover this entry.
    pub(super) fn all_cover(&self, index: Index) -> bool {
        let covers = |snapshot: &Snapshot| snapshot.meta.last_included.index >= index;
        // Index 0 stands for no entry, so it needs no snapshot.
        if index == Index(0) {
            return true;
        }
        self.latest.as_ref().is_some_and(covers) && self.previous.as_ref().is_none_or(covers)
    }

    /// Returns whether to abort the snapshot that is being taken, because it does not fit on the
    /// disk and a new snapshot would be smaller. That is the case if the snapshot began before the
    /// entry at `deletion`, and so still contains the deleted data.
    ///
    /// If the deletion is not applied yet, a new snapshot would be no smaller. The snapshot is then
    /// aborted only if `is_log_blocked`: the log is waiting for disk space, which the snapshot may
    /// be occupying.
    fn is_too_large(
        &self,
        deletion: Index,
        applied: Index,
        is_log_blocked: bool,
        now: Time,
    ) -> bool {
        let has_deleted_data =
            |taking: &BuildState| taking.index.is_some_and(|index| index < deletion);
        let is_deletion_applied = deletion <= applied;
        (is_deletion_applied || is_log_blocked)
            && self.taking.as_ref().is_some_and(has_deleted_data)
            && self.unsynced.is_stalled(now)
    }

    /// Returns the snapshot that is being taken, but only if it has requested chunks. A chunk that
    /// was requested for an aborted snapshot may arrive while the next snapshot is being taken, and
    /// must not become part of it.
    fn awaiting(&mut self) -> Option<&mut BuildState> {
        self.taking.as_mut().filter(|it| it.awaits_chunk)
    }

    /// Returns whether a snapshot is being taken, saved, fetched, restored or replaced. No new
    /// snapshot is begun during that time.
    pub(super) fn is_busy(&self) -> bool {
        let Self { taking, saving, fetching, restoring, .. } = self;
        let is_being_written = taking.is_some() || saving.is_some() || fetching.is_some();
        is_being_written || restoring.is_some() || self.is_being_replaced()
    }

    /// Returns the growth of the log after which the next snapshot is due. This is the policy's
    /// threshold, scaled down for a small state, whose log would otherwise take most of the memory.
    fn due(&self) -> SnapshotPolicy {
        // Aim for a log of `MIN_LOG_GROWTH_FACTOR` times the state's size, rounded down to whole
        // steps of the policy. For example, with a policy of 64 MiB, a state of 2 MiB gives 32 MiB,
        // which is two of the four steps.
        let steps = self.state_bytes.saturating_mul(MIN_LOG_GROWTH_FACTOR * POLICY_STEPS)
            / self.policy.bytes.max(1);
        self.scaled_policy(steps.clamp(1, POLICY_STEPS), POLICY_STEPS, MIN_GROWTH)
    }

    /// Returns the growth of the log after which an idle server takes a snapshot.
    fn due_when_idle(&self) -> SnapshotPolicy {
        self.scaled_policy(1, IDLE_POLICY_STEPS, MIN_IDLE_GROWTH)
    }

    /// Returns the policy's thresholds, multiplied by `numerator / denominator`. Each result is
    /// raised to its value in `minimum`, but never exceeds the policy's own threshold.
    fn scaled_policy(
        &self,
        numerator: u64,
        denominator: u64,
        minimum: SnapshotPolicy,
    ) -> SnapshotPolicy {
        let scale = |threshold: u64, floor: u64| {
            let scaled = threshold / denominator * numerator;
            threshold.min(floor.max(scaled))
        };
        let SnapshotPolicy { entries, bytes } = self.policy;
        SnapshotPolicy {
            entries: scale(entries, minimum.entries),
            bytes: scale(bytes, minimum.bytes),
        }
    }

    /// Makes `snapshot` the latest snapshot, and keeps the former latest as the previous snapshot.
    fn saved(&mut self, snapshot: Snapshot) {
        self.previous = self.latest.replace(snapshot);
    }

    /// Stops sending the previous snapshot to followers. The disk keeps it until the next one is
    /// saved, so deleted data may still take space there.
    fn retire_previous(&mut self) {
        self.previous_retired = true;
    }

    /// Returns the retained snapshot that ends with this entry, if there is one.
    fn ending_with(&self, last_included: Position) -> Option<&Snapshot> {
        let known = [&self.latest, &self.previous].into_iter().flatten();
        known.into_iter().find(|it| it.meta.last_included == last_included)
    }
}

/// Returns whether a snapshot contains this chunk, or might contain it in an unreadable list. This
/// is slow, because it visits each of the snapshot's lists once. It is only called for a chunk that
/// the disk has lost.
fn may_contain(snapshot: &Snapshot, chunk: &ChunkId, storage: &dyn Storage) -> bool {
    let mut walk = ChunkWalk::new(Arc::clone(&snapshot.chunks));
    let mut entered = BTreeSet::new();
    while let Some(id) = walk.advance() {
        if is_list(&id) && entered.insert(id) {
            let Some(list) = storage.chunk(&id) else { return true };
            walk.enter(&list, 0);
        } else if id == *chunk && !is_list(&id) {
            return true;
        }
    }
    false
}

impl Server {
    /// Advances the snapshot operations in progress, after the disk may have completed writes.
    pub(super) fn poll_snapshots(&mut self, now: Time) {
        let was_previous_retired = std::mem::take(&mut self.snapshots.previous_retired);
        if was_previous_retired && let Some(latest) = &self.snapshots.latest {
            // Reporting the same snapshot again tells the node that it is the only one left.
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

    /// Aborts the snapshot that is being taken or fetched, and drops its chunks. This happens, for
    /// example, when the log has caught up with the leader's snapshot, or when there is no space
    /// for this server's own snapshot.
    fn abort(&mut self) {
        self.snapshots.taking = None;
        self.snapshots.fetching = None;
        self.storage.discard_chunks(BTreeSet::new());
    }

    /// Handles the state machine's report that it has begun a snapshot that ends at `index`. Drops
    /// the snapshot if it would be of no use.
    fn on_snapshot_began(&mut self, index: Index) {
        let latest = self.snapshots.latest.as_ref().map(|it| it.meta.last_included.index);
        let has_new_entries = index > latest.unwrap_or_default();

        // A snapshot at the same index as the latest is useful only in these cases:
        //
        // - It pushes out the previous snapshot, which still contains deleted data. (`cleared` is
        //   the entry up to which the space of deleted data is to be freed.)
        // - It is meant to replace the whole log.
        // - The latest is *outdated*: chunks have been lost or repaired since it was taken.
        let frees_space = !self.snapshots.all_cover(self.disk_space.cleared());
        let is_useful_repeat = latest == Some(index)
            && (frees_space || self.snapshots.replaces_log || self.is_snapshot_outdated());

        if !has_new_entries && !is_useful_repeat {
            self.snapshots.taking = None;
        } else if let Some(taking) = &mut self.snapshots.taking {
            taking.index = Some(index);
        }
    }

    /// Dispatches a message from the state machine about a snapshot, a restore or a lost chunk.
    fn on_snapshot_reply(&mut self, message: SnapshotReply) {
        match message {
            // The state machine does not support snapshots.
            SnapshotReply::Began { index: None, .. } => {
                self.snapshots.taking = None;
                self.snapshots.unsupported = true;
            }
            SnapshotReply::Began { index: Some(index), in_use } => {
                self.pin_chunks(in_use);
                self.on_snapshot_began(index);
            }
            SnapshotReply::ChunksInUse(in_use) => self.pin_chunks(in_use),
            SnapshotReply::Chunks { chunks, is_complete } => self.add_chunks(chunks, is_complete),
            SnapshotReply::WantsChunk(index, id) => self.feed_chunk(index, id),
            SnapshotReply::Restored(index) => {
                // The restore of a different snapshot may have started in the meantime.
                let is_same = |snapshot: &mut Snapshot| snapshot.meta.last_included.index == index;
                let is_restore_complete = self.snapshots.restoring.take_if(is_same).is_some();
                if is_restore_complete {
                    self.search_again_after_restore();
                    self.apply_committed();
                }
            }
            SnapshotReply::Refused => {
                self.snapshots.paused_until = self.clock.now() + RETRY_REFUSED_AFTER;
                if self.snapshots.taking.is_some() {
                    self.abort();
                }
            }
            SnapshotReply::Invalid(reason) => self.failure = Some(StorageError::Snapshot(reason)),
            SnapshotReply::Failed(reason) => self.failure = Some(StorageError::Machine(reason)),
            // The state machine could not read a chunk, and has discarded its state.
            SnapshotReply::Lost(chunk) => self.repair_state(chunk),
            // It could not read a chunk for an entry. It has stopped there, but keeps its state.
            SnapshotReply::Suspended(chunk) => self.repair_suspended_state(chunk),
            SnapshotReply::Resumed => self.on_resumed(),
            // It could not read a chunk for a query, which now waits.
            SnapshotReply::Unreadable(chunk) => self.repair(chunk),
            // It could not read a chunk for the snapshot that it was taking.
            SnapshotReply::Abandoned(chunk) => self.abandon_snapshot(chunk),
            // It had its own copy of a chunk that the disk has lost.
            SnapshotReply::Found(bytes) => self.store_found(bytes),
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

#[cfg(test)]
mod tests {
    use jangada_raft::SnapshotMeta;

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
        snapshots.offered(Position::default(), []);
        snapshots.fetching = None;
        snapshots.taking = Some(taking(false));
        assert!(snapshots.awaiting().is_none());
    }
}
