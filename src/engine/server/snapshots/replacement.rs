//! Replaces the latest snapshot if the disk has lost a chunk of it that no other server has.
//!
//! Servers take their snapshots at different times, so a chunk whose data changed in between may
//! exist on only one server. The server therefore fetches a peer's latest snapshot, which must
//! cover at least as many entries as its own, and restores the state from it. Only the chunks that
//! the server lacks are sent. If the peer's snapshot contains the lost chunk, the peer must be able
//! to send it; otherwise the replacement would repeat forever.
//!
//! The peer first sends *pages* with the IDs of its snapshot's chunks (`SnapshotPart::List`), and
//! then the chunks. All of this travels as `Audit` messages, which are outside Raft and may be
//! lost.
//!
//! Nothing that other servers rely on is replaced: the term, the vote and the log stay, and the
//! server continues voting and acknowledging entries meanwhile. The server saves the peer's
//! snapshot like one of its own, once it knows that every entry which the snapshot covers is
//! committed. Its log contains those entries by then, and continues from there. If the server
//! crashes before the snapshot is durable, the replacement starts over.
//!
//! # If the state is intact
//!
//! The state machine may not need the chunk at all, for example if the loss was noticed while the
//! snapshot was being sent to a follower. The server keeps using its state until the replacement is
//! ready, because its peers may be down or have less data. If none of them ever has a snapshot, an
//! operator can delete the data that needs the chunk, and request a snapshot of the state without
//! it.
//!
//! # If an entry needs the chunk
//!
//! The state machine stops at that entry, which is then *suspended*. This server must get the same
//! result for the entry as its peers, so it cannot simply apply the entry without the chunk. A peer
//! that lacks the chunk now may still have applied the entry with its bytes: it may have lost them
//! since, or have them only in memory. So the peer's snapshot must cover the suspended entry, and
//! thereby supply the result. A peer that is itself suspended at an entry responds that it has no
//! such snapshot.
//!
//! # If no peer can help
//!
//! The peers' snapshots may be corrupted, too. A file server then stops the replacement, and turns
//! to its remaining sources: its damaged local copy, and the archive. If those fail, it asks for
//! the peers' snapshots once more, in a *last round*. That may succeed because the first round made
//! the peers repair their own blocks (chunks of file records), possibly from the archive.
//!
//! A chunk for which all sources have failed is recorded as *corrupted* (`is_corrupted`).
//!
//! # The download
//!
//! A replacement uses the same download state, `Snapshots::fetching`, as a follower that fetches
//! its leader's snapshot. The field `source` tells them apart: it names the sending peer for a
//! replacement, and is `None` for the leader's snapshot.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use jangada_net::Audit;
use jangada_raft::internal::prelude::*;
use jangada_raft::{ChunkId, Index, Position, ServerId, SnapshotPart, Time};
use jangada_storage::internal::is_list;

use super::download::{BUSY_TIMEOUT, SnapshotDownload, encode_page};
use super::{FetchState, Snapshots};
use crate::messages::SnapshotRequest;
use crate::server::Server;
use crate::server::repair::RETRY_AFTER;

/// How long to wait for the next part of a snapshot before asking another server for its own.
const PART_TIMEOUT: Duration = Duration::from_secs(3);

/// The search for a snapshot to replace the latest one.
pub(super) struct Replacement {
    /// The chunk that the disk has lost.
    lost: ChunkId,
    /// Whether the state machine was told to discard its state.
    discards_state: bool,
    /// How many times other servers were asked.
    requests: usize,
    /// When a peer was last asked, or last sent a part of its snapshot.
    active_at: Time,
    /// The peers that could not send a part of their snapshots.
    failed_at: BTreeSet<ServerId>,
    /// Whether this is the last round, which follows after all other sources have failed.
    is_last_round: bool,
}

impl Replacement {
    fn new(lost: ChunkId, now: Time) -> Self {
        Self {
            lost,
            discards_state: false,
            requests: 1,
            active_at: now,
            failed_at: BTreeSet::new(),
            is_last_round: false,
        }
    }
}

impl Snapshots {
    /// Returns whether the latest snapshot is being replaced, so that its chunks need no repair.
    pub(in super::super) fn is_being_replaced(&self) -> bool {
        self.replacement.is_some()
    }

    /// Returns the lost chunk that caused the replacement.
    pub(in super::super) fn lost_chunk(&self) -> Option<ChunkId> {
        self.replacement.as_ref().map(|replacement| replacement.lost)
    }

    /// Stops fetching the snapshot of a server whose own disk has lost part of it.
    fn abandon_source(&mut self, server: ServerId) {
        let abandoned = self
            .fetching
            .take_if(|fetching| fetching.source == Some(server) && !fetching.fetch.is_complete());
        if abandoned.is_some()
            && let Some(replacement) = &mut self.replacement
        {
            replacement.failed_at.insert(server);
        }
    }

    /// Returns the last entry that the latest snapshot covers.
    fn end(&self) -> Index {
        self.newest().map_or(Index(0), |newest| newest.meta.last_included.index)
    }

    /// Returns whether the snapshot that ends at `last_included` is being fetched from `source`, as
    /// a replacement.
    fn is_fetching(&self, source: ServerId, last_included: Position) -> bool {
        let Some(fetching) = &self.fetching else { return false };
        fetching.source == Some(source) && fetching.fetch.last_included() == last_included
    }

    /// Drops the running download if it is for a replacement. A download of the leader's snapshot
    /// continues.
    fn drop_replacement_download(&mut self) {
        self.fetching.take_if(|fetching| fetching.source.is_some());
    }

    /// Returns whether a snapshot that the leader has offered is being fetched.
    pub(super) fn is_fetching_from_leader(&self) -> bool {
        self.fetching.as_ref().is_some_and(|it| it.source.is_none())
    }
}

impl Server {
    /// Begins to replace the latest snapshot, because no other server has this chunk of it.
    pub(in super::super) fn replace_snapshot(&mut self, chunk: ChunkId) {
        let replacement = Replacement::new(chunk, self.clock.now());
        // A snapshot of the current state would contain the chunk, too.
        self.snapshots.taking = None;
        self.snapshots.replacement = Some(replacement);

        // Ask all peers for the first page of their snapshots. A peer that has no suitable snapshot
        // takes one.
        self.broadcast_audit(&Audit::SnapshotWanted { covers: self.wanted_end(), page: 0 });
    }

    /// Begins the last round: a second attempt at a replacement, after all other sources have
    /// failed. This sends no request; `poll_replacement` does that after a pause.
    pub(in super::super) fn begin_last_round(&mut self, chunk: ChunkId) {
        let mut replacement = Replacement::new(chunk, self.clock.now());
        replacement.is_last_round = true;
        self.snapshots.taking = None;
        self.snapshots.replacement = Some(replacement);
    }

    /// Asks all peers again, because the replacement now has to cover a suspended entry.
    pub(in super::super) fn restart_replacement(&mut self) {
        if let Some(chunk) = self.snapshots.lost_chunk() {
            self.snapshots.drop_replacement_download();
            self.replace_snapshot(chunk);
        }
    }

    /// Returns the entry that a replacement has to cover.
    fn wanted_end(&self) -> Index {
        self.snapshots.end().max(self.suspended_entry().unwrap_or_default())
    }

    /// Begins to fetch a peer's snapshot. Does nothing if that snapshot ends too early, if a
    /// snapshot is being saved, or if one is being fetched from a different server.
    fn fetch_replacement(&mut self, source: ServerId, last_included: Position) {
        let snapshots = &self.snapshots;
        let can_start_download = snapshots.saving.is_none()
            && snapshots.fetching.as_ref().is_none_or(|it| it.source == Some(source));
        if !snapshots.is_being_replaced()
            || !can_start_download
            || last_included.index < self.wanted_end()
        {
            return;
        }

        // If the peer's snapshot contains the lost chunk, the download must normally fetch it. But
        // a snapshot that includes the result of the suspended entry is useful even without the
        // chunk.
        let required_chunk =
            if self.suspended_entry().is_some() { None } else { snapshots.lost_chunk() };
        let lost = self.repairs.corrupted_chunks().chain(required_chunk);
        let fetch = SnapshotDownload::new(last_included, lost);
        self.snapshots.taking = None;
        self.snapshots.fetching = Some(FetchState { fetch, source: Some(source), offered: false });
    }

    /// Stops waiting for a peer's snapshot, so that the server can take its own. Does nothing if
    /// the state needs a restore, or if a download has begun. If the new snapshot also needs the
    /// lost chunk, the loss is detected again.
    pub(in super::super) fn stop_waiting_for_replacement(&mut self) {
        if !self.repairs.state_needs_restore && self.snapshots.fetching.is_none() {
            self.end_replacement();
        }
    }

    /// Stops the replacement if the loss of this chunk caused it, because the chunk is now
    /// available again.
    pub(in super::super) fn cancel_replacement_for(&mut self, chunk: ChunkId) {
        if self.snapshots.lost_chunk() == Some(chunk) && self.snapshots.saving.is_none() {
            self.end_replacement();
        }
    }

    /// Ends a replacement without a new snapshot. The queries that have waited for it try again.
    fn end_replacement(&mut self) {
        let Some(replacement) = self.snapshots.replacement.take() else { return };
        self.snapshots.drop_replacement_download();
        if !self.is_corrupted(&replacement.lost) {
            self.machine.do_send(SnapshotRequest::Retry(replacement.lost));
        }
    }

    /// Handles a peer's report that it cannot send a chunk of its snapshot.
    pub(in super::super) fn on_missing_snapshot_part(&mut self, from: ServerId, chunk: ChunkId) {
        let now = self.clock.now();

        // A download of the leader's snapshot continues without the chunk.
        if self.node.leader() == Some(from) && self.snapshots.is_fetching_from_leader() {
            return self.fetch_without(chunk, now);
        }

        // The server periodically asks its peers for the chunks of which it has found no copy. The
        // response to such a retry says nothing about the replacement.
        let is_periodic_retry =
            self.runs_without(chunk) && !self.snapshots.has_requested(&SnapshotPart::Chunk(chunk));
        if is_periodic_retry {
            return;
        }

        if self.takes_incomplete_snapshot(from, chunk) {
            return self.fetch_without(chunk, now);
        }

        // This peer's snapshot is of no use. If it was the last peer, the replacement has failed.
        self.snapshots.abandon_source(from);
        self.give_up_replacement(now);
    }

    /// Returns whether to accept a peer's snapshot without a chunk that the peer has lost, too.
    /// That is worthwhile if the snapshot supplies the result of a suspended entry, or if this
    /// server has nothing to lose. A list (a chunk that refers to other chunks) can never be left
    /// out.
    ///
    /// If the chunk is a block of file records, the restore will fail. The server then fetches the
    /// peer's next snapshot, which no longer needs the block.
    fn takes_incomplete_snapshot(&self, from: ServerId, chunk: ChunkId) -> bool {
        let is_source = self.snapshots.fetching.as_ref().is_some_and(|it| it.source == Some(from));
        let is_requested = self.snapshots.has_requested(&SnapshotPart::Chunk(chunk));
        // The peer's snapshot is no worse than this server's own if that lacks the chunk too, or
        // cannot be restored because of some other chunk.
        let has_nothing_to_lose = self.runs_without(chunk)
            || (self.is_snapshot_unusable() && self.snapshots.lost_chunk() != Some(chunk));
        is_source
            && is_requested
            && !is_list(&chunk)
            && (self.suspended_entry().is_some() || has_nothing_to_lose)
    }

    /// Returns whether this chunk is corrupted, and no replacement is trying to get it back.
    pub(super) fn runs_without(&self, chunk: ChunkId) -> bool {
        self.is_corrupted(&chunk) && self.snapshots.lost_chunk() != Some(chunk)
    }

    /// Returns whether the server has no usable state, and all sources have failed for a block of
    /// its snapshot.
    fn is_snapshot_unusable(&self) -> bool {
        let is_beyond_repair = self.snapshots.lost_chunk().is_some_and(|it| self.is_corrupted(&it));
        is_beyond_repair && self.needs_bytes_to_restore()
    }

    /// Turns to the remaining sources of the lost chunk, if no peer can send its snapshot. The
    /// server keeps waiting for a peer that is down. That peer may have the last copy of a small
    /// file, which this server's next snapshot would overwrite.
    fn give_up_replacement(&mut self, now: Time) {
        let Some(replacement) = &self.snapshots.replacement else { return };
        let chunk = replacement.lost;
        // Only the file store (`tolerates_loss`) has further sources, and they cannot supply a list
        // of chunks. A running download may still succeed.
        if !self.tolerates_loss() || is_list(&chunk) || self.snapshots.fetching.is_some() {
            return;
        }

        // Collect the peers that cannot send a snapshot. Besides those that have reported it, these
        // are the followers that are themselves waiting for this server's snapshot. A follower of
        // release 0.1.2 or earlier does not report that, so it is inferred here.
        let mut unable_peers = replacement.failed_at.clone();
        let local_now = self.local.at(now);
        let is_waiting = |peer: &ServerId| self.node.sends_snapshot_to(|to| to == *peer, local_now);
        unable_peers.extend(self.node.configuration().members().into_iter().filter(is_waiting));
        if !self.are_all_peers(&unable_peers) {
            return;
        }

        // After the first round, try the damaged local copy and the archive. After the last round,
        // no source is left.
        let is_last_round = replacement.is_last_round;
        self.snapshots.replacement = None;
        if is_last_round {
            self.end_search(chunk);
        } else {
            self.repairs.last_round = Some(chunk);
            let needed = true;
            self.repair_without_peers(chunk, needed);
        }
    }

    /// Asks the next peer for its snapshot, if no peer has responded or the sending peer has
    /// stopped sending.
    pub(in super::super) fn poll_replacement(&mut self, now: Time) {
        self.give_up_replacement(now);

        // Choose the timeout. It is much longer while data from the sending peer is arriving.
        let source = self.snapshots.fetching.as_ref().and_then(|fetching| fetching.source);
        let is_data_arriving = source.is_some_and(|source| self.is_receiving_bulk(source));
        let Some(replacement) = &mut self.snapshots.replacement else { return };
        let timeout = match &self.snapshots.fetching {
            None => RETRY_AFTER,
            // The download is complete, and waits for the log to catch up.
            Some(fetching) if fetching.fetch.is_complete() => return,
            Some(_) if is_data_arriving => BUSY_TIMEOUT,
            Some(_) => PART_TIMEOUT,
        };
        if now.since(replacement.active_at) < timeout {
            return;
        }

        // The timeout has expired. Start over with the first page of the next peer's snapshot.
        let turn = replacement.requests;
        replacement.requests = turn + 1;
        replacement.active_at = now;
        self.snapshots.drop_replacement_download();
        if let Some(peer) = self.peer(turn) {
            self.request_parts(peer, self.wanted_end(), &[SnapshotPart::List(0)]);
        }
        // A leader whose state awaits a restore cannot respond to clients, so it hands over.
        self.hand_over_without_state(now);
    }

    /// Requests parts of another server's snapshot, which has to cover the entry at `covers`.
    pub(super) fn request_parts(&self, from: ServerId, covers: Index, parts: &[SnapshotPart]) {
        for part in parts {
            let wanted = match *part {
                SnapshotPart::List(page) => Audit::SnapshotWanted { covers, page },
                SnapshotPart::Chunk(chunk) => Audit::ChunkWanted(chunk),
            };
            self.network.audit(self.id, from, wanted);
        }
    }

    /// Sends a page of the latest snapshot's chunk IDs to a peer that is replacing its own
    /// snapshot.
    ///
    /// If the latest snapshot does not cover the entry at `covers`, the server takes a new
    /// snapshot, and the peer asks again later. A server cannot take one while it waits for the
    /// leader's snapshot, or for a replacement at a suspended entry, so it then denies the request.
    pub(in super::super) fn send_snapshot_list(&mut self, to: ServerId, covers: Index, page: u32) {
        if self.is_snapshot_unusable() {
            return self.deny_snapshot(to, Position::default());
        }

        let latest = self.snapshots.latest.as_ref();
        let Some(latest) = latest.filter(|it| it.meta.last_included.index >= covers) else {
            let is_stuck = self.suspended_entry().is_some() && self.snapshots.is_being_replaced();
            if is_stuck || self.snapshots.is_fetching_from_leader() {
                return self.deny_snapshot(to, Position::default());
            }
            return self.take_snapshot_now();
        };
        if let Some(list) = encode_page(latest, page) {
            let last_included = latest.meta.last_included;
            self.network.audit(self.id, to, Audit::SnapshotList { last_included, page, list });
        }
    }

    /// Tells a peer that this server does not have the snapshot that the peer wants. The message is
    /// an empty page, which releases up to 0.1.2 ignore. `last_included` identifies the snapshot
    /// that the peer is fetching, or is `Position::default()` if it asked for no particular one.
    pub(super) fn deny_snapshot(&self, to: ServerId, last_included: Position) {
        let empty = Audit::SnapshotList { last_included, page: 0, list: Bytes::new() };
        self.network.audit(self.id, to, empty);
    }

    /// Handles a peer's report that it does not have the requested snapshot.
    fn on_snapshot_denied(&mut self, from: ServerId, last_included: Position) {
        let is_leaders_snapshot = |fetching: &mut FetchState| {
            fetching.source.is_none() && fetching.fetch.last_included() == last_included
        };
        let was_fetching_from_leader =
            self.snapshots.fetching.take_if(is_leaders_snapshot).is_some();
        if was_fetching_from_leader {
            // A repair has replaced the leader's snapshot with another that covers the same
            // entries, so the download starts over.
            self.snapshots.offered(last_included, self.repairs.corrupted_chunks());
            self.poll_storage(self.clock.now());
        } else if let Some(replacement) = &mut self.snapshots.replacement {
            replacement.failed_at.insert(from);
        }
    }

    /// Handles a page of the chunk IDs of a peer's snapshot. An empty page means that the peer has
    /// no such snapshot. If the snapshot is not being fetched yet, the page only serves to identify
    /// it, and starts the download.
    pub(in super::super) fn receive_snapshot_list(
        &mut self,
        from: ServerId,
        last_included: Position,
        page: u32,
        list: &Bytes,
    ) {
        if list.is_empty() {
            return self.on_snapshot_denied(from, last_included);
        }
        if self.snapshots.is_fetching(from, last_included) {
            return self.receive_audited_part(SnapshotPart::List(page), list);
        }
        self.fetch_replacement(from, last_included);
        self.poll_storage(self.clock.now());
    }

    /// Handles a part of a snapshot that has arrived in an `Audit` message.
    pub(in super::super) fn receive_audited_part(&mut self, part: SnapshotPart, bytes: &Bytes) {
        let now = self.clock.now();
        if let Some(replacement) = &mut self.snapshots.replacement {
            replacement.active_at = now;
        } else if !self.snapshots.has_requested(&part) {
            return;
        }
        self.receive_snapshot_part(part, bytes, now);
        self.poll_storage(now);
    }

    /// Replaces the latest snapshot by the one that was fetched, and restores the state from it, if
    /// every part has arrived, the log has caught up, and the state machine has stopped.
    pub(super) fn replace_latest(&mut self, source: ServerId) {
        let Some(fetching) = &self.snapshots.fetching else { return };
        let index = fetching.fetch.last_included().index;
        if index > self.node.commit_index() || !fetching.fetch.is_complete() {
            return;
        }

        // The state machine must stop first. A later call continues from here once it has.
        if !self.repairs.state_needs_restore {
            return self.discard_state();
        }

        let Some(snapshot) = fetching.fetch.complete() else { return };
        self.snapshots.fetching = None;
        self.save_snapshot(index, snapshot.chunks, Some(source));
        // The saved snapshot refers to the downloaded chunks, so the storage no longer has to keep
        // any chunks for the download.
        self.storage.discard_chunks(BTreeSet::new());
        self.restore_latest();
    }

    /// Stops the state machine, which responds that its state needs to be restored.
    fn discard_state(&mut self) {
        let Some(replacement) = &mut self.snapshots.replacement else { return };
        if !replacement.discards_state {
            replacement.discards_state = true;
            self.machine.do_send(SnapshotRequest::Discard(replacement.lost));
        }
    }
}
