//! Tracks which snapshots a storage retains, and thereby which chunks it must keep. Both the
//! in-memory storage and the segment storage use [`Snapshots`] to find the chunks that are garbage.
//!
//! A storage retains more than its latest snapshot, because a crash or a slow peer may need an
//! earlier one.
//!
//! Chunks are stored before the snapshot that references them, so an unreferenced chunk is not
//! always garbage. Each chunk therefore has a *generation*: the number of snapshots that had been
//! saved when the chunk was stored. An unreferenced chunk is garbage only once a snapshot that was
//! saved after it is durable.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{ChunkId, Index, SnapshotMeta};

use super::WriteId;

/// A snapshot: its metadata and the IDs of its chunks, in order. An ID may occur more than once;
/// its bytes are stored once.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshot {
    /// The last entry that it covers, and the configuration as of that entry.
    pub meta: SnapshotMeta,
    /// Its chunks. In the snapshot of a large file store, some of them are lists of further chunks.
    pub chunks: Arc<[ChunkId]>,
}

/// The snapshots whose chunks may still be needed: those that are not durable yet, the latest
/// durable one, which a crash would fall back to, and the one before it, which may still be on its
/// way to a peer.
pub(super) struct Snapshots {
    /// Oldest first, each with the write that saved it; never empty.
    kept: VecDeque<(WriteId, Snapshot)>,
    /// How many snapshots have been saved since this value was created.
    saved: u64,
    /// How many of the saved snapshots are durable.
    durable: u64,
    /// The chunks of a snapshot that is being received.
    incoming: BTreeSet<ChunkId>,
    /// Chunks that are still being read, and so are kept even if no snapshot references them.
    pinned: BTreeSet<ChunkId>,
}

impl Snapshots {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        Self {
            kept: [(WriteId(0), snapshot)].into(),
            saved: 0,
            durable: 0,
            incoming: BTreeSet::new(),
            pinned: BTreeSet::new(),
        }
    }

    /// Returns what the log begins with: the latest snapshot, or the initial configuration.
    pub(super) fn latest(&self) -> &Snapshot {
        let (_, snapshot) = self.kept.back().expect("invariant: one snapshot is always kept");
        snapshot
    }

    /// Returns the latest snapshot, or `None` if the log still begins with the initial
    /// configuration.
    pub(super) fn latest_taken(&self) -> Option<Snapshot> {
        let latest = self.latest();
        (latest.meta.last_included.index > Index(0)).then(|| latest.clone())
    }

    /// Returns the generation of a chunk that is stored now. A chunk's *generation* is the number
    /// of snapshots that were saved before it.
    pub(super) fn generation(&self) -> u64 {
        self.saved
    }

    /// Returns whether the latest snapshot covers the entry at `index`.
    pub(super) fn covers(&self, index: Index) -> bool {
        index <= self.latest().meta.last_included.index
    }

    /// Returns the snapshot that the storage should write, which is normally `snapshot` unchanged.
    /// This function exists so that `jangada_museum` can switch on a known bug, which gives the
    /// snapshot the configuration of the previous one.
    pub(super) fn prepare(&self, mut snapshot: Snapshot) -> Snapshot {
        if is_on(Bug::CompactionDropsConfiguration) {
            let SnapshotMeta { last_included, .. } = snapshot.meta;
            snapshot.meta = SnapshotMeta { last_included, ..self.latest().meta.clone() };
        }
        snapshot
    }

    /// Records `snapshot` as the latest snapshot. It becomes durable when `write` does.
    pub(super) fn save(&mut self, write: WriteId, snapshot: Snapshot) {
        self.saved += 1;
        self.kept.push_back((write, snapshot));
    }

    /// Records that every write up to `durable` is durable.
    ///
    /// Returns `None` if these writes have made no further snapshot durable. Otherwise returns how
    /// many snapshots have become durable in total, and the snapshots that are no longer retained.
    ///
    /// A chunk's *generation* is the number of snapshots that had been saved when it was stored. If
    /// that is below the total, the snapshot for which the chunk was stored is durable, so the
    /// chunk is needed only if it is [`referenced`](Self::referenced).
    pub(super) fn mark_durable(&mut self, durable: WriteId) -> Option<(u64, Vec<Snapshot>)> {
        let kept_durable = self.kept.partition_point(|(write, _)| *write <= durable);
        let kept_pending = self.kept.len() - kept_durable;
        let total_durable = self.saved - kept_pending as u64;
        if total_durable == self.durable {
            return None;
        }
        self.durable = total_durable;

        // Retain the latest two durable snapshots.
        let outdated = self.kept.drain(..kept_durable.saturating_sub(2));
        Some((total_durable, outdated.map(|(_, snapshot)| snapshot).collect()))
    }

    /// Sets the chunks of the snapshot that is being received, and returns the previous set.
    pub(super) fn set_incoming(&mut self, chunks: BTreeSet<ChunkId>) -> BTreeSet<ChunkId> {
        std::mem::replace(&mut self.incoming, chunks)
    }

    /// Sets the chunks that are kept even if no snapshot references them, and returns the previous
    /// set.
    pub(super) fn pin(&mut self, chunks: BTreeSet<ChunkId>) -> BTreeSet<ChunkId> {
        std::mem::replace(&mut self.pinned, chunks)
    }

    /// Returns the chunks of the retained snapshots, the chunks of the snapshot that is being
    /// received, and the pinned chunks. The iterator yields most chunks more than once.
    pub(super) fn referenced(&self) -> impl Iterator<Item = &ChunkId> {
        let kept = self.kept.iter().flat_map(|(_, snapshot)| &*snapshot.chunks);
        kept.chain(&self.incoming).chain(&self.pinned)
    }

    /// Discards the snapshots saved after `durable`, as a crash does.
    pub(super) fn crash(&mut self, durable: WriteId) {
        let kept_durable = self.kept.partition_point(|(write, _)| *write <= durable);
        self.saved -= (self.kept.len() - kept_durable) as u64;
        self.kept.truncate(kept_durable);
        self.incoming.clear();
        self.pinned.clear();
    }
}
