//! Searches the archive for chunks that the server's disk has lost. The archiver runs on another
//! thread. The server sends it chunk IDs through a channel, and gets a message back for each.
//!
//! `self.repairs.lost` holds the chunks that the server is still searching for. A chunk counts as
//! *corrupted* once such a search has ended without finding a copy.
//!
//! The archiver's *lookup* of a chunk is one step of the server's search. The server may end its
//! search while the lookup still runs, and then stores the chunk if it arrives later.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::{Context, Handler, Message};
use bytes::Bytes;
use jangada_raft::{ChunkId, Time};
use tokio::sync::mpsc;

use crate::server::Server;

/// How long a read waits for the archive. The lookup goes on afterwards, and may still succeed.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Connects the server to an archive, which searches for each chunk ID that is sent into the
/// channel.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct UseArchive(pub(crate) mpsc::Sender<ChunkId>);

/// The result of a lookup in the archive: the bytes of the chunk, or none if it is not there.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ArchivedChunk(pub(crate) ChunkId, pub(crate) Option<Bytes>);

/// The lookups that the archiver has not finished.
#[derive(Default)]
pub(super) struct ArchiveSearches {
    /// The channel to the archiver; `None` if the server has no archive.
    requests: Option<mpsc::Sender<ChunkId>>,
    /// When each lookup began. The capacity of the channel limits their number.
    began: BTreeMap<ChunkId, Time>,
}

impl ArchiveSearches {
    /// Returns whether the server has an archive.
    pub(super) fn is_connected(&self) -> bool {
        self.requests.is_some()
    }
}

impl Server {
    /// Asks the archive to search for a chunk. Returns whether a response can be expected.
    pub(in crate::server) fn ask_archive(&mut self, chunk: ChunkId) -> bool {
        // Only the file store uses the archive for repairs. Unlike other state machines, it can
        // keep running without a chunk of a file's content.
        if !self.tolerates_loss() {
            return false;
        }
        let ArchiveSearches { requests, began } = &mut self.repairs.archive;
        let Some(requests) = requests else { return false };
        if began.contains_key(&chunk) {
            return true;
        }

        if began.len() >= requests.max_capacity() {
            return false;
        }
        let is_sent = requests.try_send(chunk).is_ok();
        if is_sent {
            began.insert(chunk, self.clock.now());
        }
        is_sent
    }

    /// Returns whether the archive may send this chunk soon. That is not expected for a corrupted
    /// chunk, because an earlier search for it has already failed.
    pub(super) fn is_awaiting_archive(&self, chunk: &ChunkId) -> bool {
        let began = self.repairs.archive.began.get(chunk);
        let is_recent = began.is_some_and(|began| self.clock.now().since(*began) < TIMEOUT);
        is_recent && !self.is_corrupted(chunk)
    }

    /// Ends the searches that have waited longer than `TIMEOUT` for an archive that is slow or
    /// down.
    ///
    /// The exception is an *essential* chunk: an earlier search for it has failed, and the state
    /// machine has no usable state without it. The archive is then the only remaining source, so
    /// the server keeps waiting.
    pub(super) fn poll_archive(&mut self, now: Time) {
        let is_overdue = |(chunk, began): &(&ChunkId, &Time)| {
            let is_awaited = self.repairs.lost.get(chunk).is_some_and(|lost| lost.awaits_archive);
            let is_essential = self.is_corrupted(chunk) && self.needs_bytes_to_restore();
            is_awaited && now.since(**began) >= TIMEOUT && !is_essential
        };
        let overdue = self.repairs.archive.began.iter().filter(is_overdue);
        for chunk in Vec::from_iter(overdue.map(|(chunk, _)| *chunk)) {
            self.end_search(chunk);
        }
    }
}

impl Handler<UseArchive> for Server {
    type Result = ();

    fn handle(&mut self, UseArchive(requests): UseArchive, _: &mut Context<Self>) {
        self.repairs.archive.requests = Some(requests);
    }
}

impl Handler<ArchivedChunk> for Server {
    type Result = ();

    fn handle(&mut self, ArchivedChunk(chunk, bytes): ArchivedChunk, ctx: &mut Context<Self>) {
        if self.shared.has_ended() {
            return;
        }
        self.repairs.archive.began.remove(&chunk);

        if let Some(bytes) = bytes {
            self.store_found(bytes);
        }
        // Storing the chunk ends the server's search for it. If the search is still open and waits
        // for the archive, the lookup has found no copy, so the search ends without one.
        // `end_search` first checks whether an upload has repaired the chunk meanwhile.
        if self.repairs.lost.get(&chunk).is_some_and(|lost| lost.awaits_archive) {
            self.end_search(chunk);
        }

        if !self.shared.is_paused() {
            self.poll_storage(self.clock.now());
        }
        self.finish_turn(ctx);
    }
}
