//! Transfers snapshots between servers: fetches the parts of a peer's snapshot, and reads the parts
//! that a peer requests. A *part* is a chunk, or a page of the snapshot's list of chunks.
//!
//! Usually a follower fetches the leader's snapshot, and its Raft core (`self.node`) sends the
//! requests. A server can also fetch a *replacement* for its own corrupted snapshot. It then asks a
//! peer, the `source`, directly.

use bytes::Bytes;
use jangada_net::{Attachment, Audit};
use jangada_raft::{ChunkId, Input, InstallSnapshot, ServerId, SnapshotPart, Time};
use jangada_storage::Snapshot;
use jangada_storage::internal::is_list;

use super::download::encode_page;
use super::{MAX_UNSYNCED, may_contain};
use crate::server::{InputData, Server};

impl Server {
    /// Advances the download of a snapshot: requests missing parts as fast as the disk can store
    /// them. Once the download is complete, the leader's snapshot goes to the Raft core, whereas a
    /// replacement becomes this server's latest snapshot.
    pub(super) fn poll_fetching(&mut self, now: Time) {
        // While data is arriving from the sender, a requested part may still be in transit. Tell
        // the download, so that it postpones its retries.
        let Some(fetching) = &self.snapshots.fetching else { return };
        let sender = fetching.source.or(self.node.leader());
        let is_link_busy = sender.is_some_and(|peer| self.is_receiving_bulk(peer));
        let Some(fetching) = &mut self.snapshots.fetching else { return };
        let local_now = self.local.at(now);
        fetching.fetch.note_sender(sender, local_now);
        if is_link_busy {
            fetching.fetch.note_busy_link(local_now);
        }

        // The leader's snapshot is no longer needed if the log has caught up in the meantime.
        let last_included = fetching.fetch.last_included();
        let source = fetching.source;
        if source.is_none() && last_included.index <= self.node.commit_index() {
            return self.abort();
        }

        // If chunk writes have stalled, the disk is probably full. Free space by discarding the
        // chunks of earlier downloads.
        let disk_keeps_up =
            self.snapshots.unsynced.pending_bytes(self.durable.chunks) < MAX_UNSYNCED;
        if self.snapshots.unsynced.is_stalled(now) {
            fetching.fetch.discard_others(&mut *self.storage);
        }

        // Request further parts: directly from the peer for a replacement, and otherwise from the
        // leader.
        let wanted_parts = fetching.fetch.next_requests(local_now, disk_keeps_up);
        if let Some(peer) = source {
            self.request_parts(peer, last_included.index, &wanted_parts);
        } else {
            self.request_from_leader(wanted_parts, now);
        }

        // Finish only when all chunks are durable.
        let Some(fetching) = &self.snapshots.fetching else { return };
        if !self.snapshots.unsynced.is_durable(self.durable.chunks) {
            return;
        }
        if let Some(peer) = source {
            return self.replace_latest(peer);
        }
        let Some(snapshot) = fetching.fetch.complete() else { return };
        self.step_once(now, Input::SnapshotFetched(&snapshot.meta), InputData::Nothing);
        // Installing the snapshot clears `fetching`. If it is still set, the Raft core did not
        // install the snapshot, so drop its chunks.
        if self.snapshots.fetching.is_some() {
            self.abort();
        }
    }

    /// Requests parts of the leader's snapshot, most of them through the Raft core.
    fn request_from_leader(&mut self, parts: Vec<SnapshotPart>, now: Time) {
        let Some(fetching) = &mut self.snapshots.fetching else { return };
        let last_included = fetching.fetch.last_included();
        let have = fetching.fetch.progress();
        let leader_awaits_response = std::mem::take(&mut fetching.offered);

        // Ask directly for a chunk that this server can do without. If the leader lacks the chunk
        // too, it then says so at once, and the download does not wait for the leader's own search.
        let is_optional = |part: &SnapshotPart| match *part {
            SnapshotPart::Chunk(chunk) => self.runs_without(chunk),
            SnapshotPart::List(_) => false,
        };
        let (optional, want): (Vec<_>, Vec<_>) = parts.into_iter().partition(is_optional);
        if let Some(leader) = self.node.leader() {
            self.request_parts(leader, last_included.index, &optional);
        }

        // A leader that has offered its snapshot expects a response, even if no part is wanted.
        if leader_awaits_response || !want.is_empty() {
            let input = Input::SnapshotFetching { last_included, want: &want, have };
            self.step_once(now, input, InputData::Nothing);
        }
    }

    /// Passes a received part to the download, and tracks the resulting chunk writes until they are
    /// durable.
    pub(in crate::server) fn receive_snapshot_part(
        &mut self,
        part: SnapshotPart,
        bytes: &Bytes,
        now: Time,
    ) {
        let local = self.local.at(now);
        let Some(fetching) = &mut self.snapshots.fetching else { return };
        for (write, size) in fetching.fetch.receive(part, bytes, local, &mut *self.storage) {
            self.snapshots.unsynced.put(write, size, now);
            self.needs_sync = true;
        }
    }

    /// Continues the download without `chunk`, because the sender has found no copy of it. Only the
    /// file store can run with a missing chunk (`tolerates_loss`). A *list*, which is a chunk with
    /// the IDs of other chunks, can never be skipped, because those chunks would remain unknown.
    pub(super) fn fetch_without(&mut self, chunk: ChunkId, now: Time) {
        let is_requested = self.snapshots.has_requested(&SnapshotPart::Chunk(chunk));
        if !is_requested || !self.tolerates_loss() || is_list(&chunk) {
            return;
        }
        // Record the chunk as corrupted on this server too, unless it was repaired meanwhile.
        if self.storage.chunk(&chunk).is_none() {
            self.go_without(chunk);
        }

        let Some(fetching) = &mut self.snapshots.fetching else { return };
        for (write, size) in fetching.fetch.skip(chunk, &mut *self.storage) {
            self.snapshots.unsynced.put(write, size, now);
        }
        self.poll_storage(now);
    }

    /// Returns the requested part of a snapshot, or an empty attachment if it is unreadable.
    ///
    /// What happens to an unreadable chunk depends on its snapshot:
    ///
    /// - A chunk of the latest snapshot is repaired, and the follower requests it again. If the
    ///   chunk is file content that cannot be repaired, the follower is told to continue without
    ///   it.
    /// - If a repair has replaced the snapshot with another that covers the same entries, the
    ///   follower starts over.
    /// - If the chunk belongs to the previous snapshot, the server stops offering that snapshot.
    pub(in crate::server) fn read_snapshot_part(
        &mut self,
        to: ServerId,
        install: &InstallSnapshot,
    ) -> Attachment {
        let bytes = match install.part {
            None => return Attachment::Empty,
            Some(SnapshotPart::List(number)) => self
                .snapshots
                .ending_with(install.last_included)
                .and_then(|snapshot| encode_page(snapshot, number)),
            Some(SnapshotPart::Chunk(id)) => {
                let bytes = self.storage.chunk(&id);
                // A missing chunk is lost only if its snapshot is still retained: the chunks of
                // older snapshots have been dropped.
                let is_lost =
                    bytes.is_none() && self.snapshots.ending_with(install.last_included).is_some();
                let needs_lost_chunk =
                    |snapshot: &Snapshot| is_lost && may_contain(snapshot, &id, &*self.storage);
                let has_same_end =
                    |snapshot: &Snapshot| snapshot.meta.last_included == install.last_included;

                if self.snapshots.latest.as_ref().is_some_and(needs_lost_chunk) {
                    // `is_corrupted` means that the search for a copy of the chunk has failed. The
                    // follower can restore the snapshot without a chunk of file content, but not
                    // without a block of file records. The snapshot is *outdated* while it may
                    // still refer to such a corrupted block. If it is not outdated, the chunk must
                    // be file content, so tell the follower to continue without it.
                    if self.is_corrupted(&id) && !self.is_snapshot_outdated() {
                        self.network.audit(self.id, to, Audit::NoChunk(id));
                    } else {
                        // The follower will ask for the chunk again.
                        self.repair(id);
                    }
                } else if is_lost && self.snapshots.latest.as_ref().is_some_and(has_same_end) {
                    // The latest snapshot ends at the same entry but has no such chunk, so a repair
                    // has replaced the snapshot that the follower is fetching.
                    self.deny_snapshot(to, install.last_included);
                } else if self.snapshots.previous.as_ref().is_some_and(needs_lost_chunk) {
                    self.snapshots.retire_previous();
                }
                bytes
            }
        };
        bytes.map_or(Attachment::Empty, Attachment::SnapshotData)
    }
}
