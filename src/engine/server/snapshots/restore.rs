//! Rebuilds the state from a snapshot: when the server starts, when it installs the leader's
//! snapshot, and after a repair. The state machine asks for one chunk at a time, and the server
//! reads it from the disk.

use std::sync::Arc;

use jangada_invariants::internal::Fact;
use jangada_raft::{ChunkId, Index, SnapshotMeta};
use jangada_storage::Snapshot;

use crate::messages::SnapshotRequest;
use crate::observe::event::EventKind;
use crate::observe::record::RecorderExt;
use crate::server::Server;

impl Server {
    /// Replaces the log and the state with the snapshot that was fetched.
    pub(in crate::server) fn install(&mut self, meta: &SnapshotMeta) {
        let Some(fetching) = self.snapshots.fetching.take() else { return };
        let Some(snapshot) = fetching.fetch.complete() else { return };
        let keep_log = false;
        let write = self.storage.save_snapshot(snapshot.clone(), keep_log);
        self.record_write(write);
        self.needs_sync = true;

        // Tell the invariant monitor and the trace.
        let server = self.id;
        let write = write.0;
        let last_included = meta.last_included;
        let configuration = (meta.configured_at, &meta.configuration);
        self.recorder.report(&Fact::WroteSnapshot { server, write, last_included, configuration });
        let chunks = fetching.fetch.counts();
        self.recorder.record(EventKind::Installed { server, last_included, chunks });

        // A snapshot that this server was taking or saving is obsolete now.
        self.snapshots.taking = None;
        self.snapshots.saving = None;

        // The former snapshot may contain data that the cluster has since deleted. Record that, so
        // that its disk space is reclaimed.
        if self.snapshots.latest.is_some() {
            self.note_foreign_snapshot(last_included.index);
        }
        self.snapshots.saved(snapshot.clone());
        self.restore(snapshot);
    }

    /// Restores the state from the latest snapshot on the disk, if there is one.
    pub(in crate::server) fn restore_latest(&mut self) {
        if let Some(snapshot) = self.snapshots.newest().cloned() {
            self.restore(snapshot);
        }
    }

    /// Tells the state machine to replace its state with the snapshot. The state machine then
    /// requests the chunks one by one.
    fn restore(&mut self, snapshot: Snapshot) {
        let index = snapshot.meta.last_included.index;
        let chunks = Arc::clone(&snapshot.chunks);

        // After a repair, the snapshot can be older than the state that it replaces.
        if self.shared.applied() > index {
            self.shared.set_applied(index);
            self.recorder.report(&Fact::Reset { server: self.id, index });
        }

        // Cancel the snapshot operations and repairs that concern the old state.
        self.snapshots.taking = None;
        self.snapshots.replacement = None;
        self.repairs.start_over();

        // The pending writes that the snapshot covers will not be applied on this server. Dropping
        // their reply channels tells the clients that the outcome is unknown.
        let covered = self.pending.partition_point(|(entry_index, _)| *entry_index <= index);
        self.pending.drain(..covered);

        self.applying = index;
        self.snapshots.restoring = Some(snapshot);
        self.snapshots.state_bytes = 0;
        self.machine.do_send(SnapshotRequest::Restore(index, chunks));
    }

    /// Sends the state machine a chunk of the snapshot that ends at `index`, if it is still
    /// restoring that snapshot. An `id` of `None` marks the end of the snapshot. If the chunk is
    /// unreadable, a repair starts instead.
    pub(super) fn feed_chunk(&mut self, index: Index, id: Option<ChunkId>) {
        let Some(restoring) = &self.snapshots.restoring else { return };
        if restoring.meta.last_included.index != index {
            return;
        }

        let Some(id) = id else { return self.machine.do_send(SnapshotRequest::Feed(None)) };
        match self.storage.chunk(&id).or_else(|| self.stand_in_for(id)) {
            Some(bytes) => {
                self.snapshots.state_bytes += bytes.len() as u64;
                self.machine.do_send(SnapshotRequest::Feed(Some((id, bytes))));
            }
            None => self.repair_state(id),
        }
    }
}
