//! Repairs the files of a corrupted block from other blocks in the archive.
//!
//! A *block* is a chunk of a snapshot that describes several files. It also holds their *tails*:
//! all of a small file, or the appended end of a large one.
//!
//! The archive may lack the corrupted block, and yet have an older block with the same tail, if the
//! file's content has not changed in between. The repair recognizes that tail by the checksum of
//! the file's whole content.
//!
//! The server does not just store the tail locally, but proposes it as a log entry. The outcome of
//! a later append to the file depends on whether the tail is there, so all servers must get it at
//! the same position in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_engine::internal::prelude::*;
use jangada_files::internal::{UnreadableTail, tails_of_block};
use jangada_files::{Answer, ContentHash, Query};
use jangada_raft::{ChunkId, Index};
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::format::hint::{Hint, Mark};
use crate::read::{Chunks, Points, batches};

/// The maximum number of tails that one search looks for. If more tails are unreadable, the server
/// requests their blocks again later.
const MAX_TAILS: usize = 10_000;
/// The maximum number of checksums in `TailRepair::absent`.
const MAX_ABSENT: usize = 100_000;
/// How long to wait for the local server to apply a repair, and how often to check whether it has.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The files whose tails are wanted, by the checksums of their contents.
type Wanted = BTreeMap<u64, Vec<UnreadableTail>>;

/// Repairs the tails that one server cannot read.
pub(super) struct TailRepair<'a> {
    server: &'a ReplicaHandle,
    /// The checksums of the contents that an earlier search did not find in any block of the
    /// archive. Remembering them avoids reading all blocks again for the same content.
    absent: BTreeSet<u64>,
}

impl<'a> TailRepair<'a> {
    pub(super) fn new(server: &'a ReplicaHandle) -> Self {
        Self { server, absent: BTreeSet::new() }
    }

    /// Repairs the tails of the blocks among the `lost` chunks.
    pub(super) async fn repair(&mut self, points: &Points, lost: &BTreeSet<ChunkId>) -> Result {
        if lost.is_empty() || points.series.is_empty() {
            return Ok(());
        }
        let mut wanted = self.unreadable_tails(lost).await;

        // First search the few blocks that may contain files with these names. The hint of a block
        // holds a short hash, or mark, of each name in the block.
        let marks = wanted.values().flatten().map(|tail| Mark::of(tail.name.as_str()));
        let marks = BTreeSet::from_iter(marks);
        let may_have_name = |hint: &Hint| marks.iter().any(|mark| hint.may_have(*mark));
        self.search(points, &may_have_name, &mut wanted).await?;

        // A file that was renamed or copied may be in any block, so search the other blocks, too.
        // That is expensive, so skip the contents that an earlier search has failed to find.
        wanted.retain(|checksum, _| !self.absent.contains(checksum));
        self.search(points, &|hint| !may_have_name(hint), &mut wanted).await?;

        // The tails that are still wanted are in no block of the archive. Remember them, but start
        // afresh if the set would grow too large.
        if self.absent.len() + wanted.len() > MAX_ABSENT {
            self.absent.clear();
        }
        self.absent.extend(wanted.keys());
        Ok(())
    }

    /// Asks the server which tails it cannot read from these chunks.
    async fn unreadable_tails(&self, lost: &BTreeSet<ChunkId>) -> Wanted {
        let blocks = BTreeSet::from_iter(lost.iter().map(|id| ContentHash(id.0)));
        let query = |from| Query::UnreadableTails { blocks: blocks.clone(), from }.encode();

        let mut wanted = Wanted::new();
        let mut next_page = Some(String::new());
        while let Some(from) = next_page {
            if wanted.len() >= MAX_TAILS {
                break;
            }
            let Some(page) = self.server.peek(query(from)).await else { break };
            let Ok(Answer::UnreadableTails { tails, next }) = Answer::decode(&page) else { break };
            for tail in tails {
                wanted.entry(tail.checksum).or_default().push(tail);
            }
            next_page = next;
        }
        wanted
    }

    /// Reads the selected blocks of all series, the newest series first, until no tail is wanted.
    async fn search(
        &self,
        points: &Points,
        is_selected: &dyn Fn(&Hint) -> bool,
        wanted: &mut Wanted,
    ) -> Result {
        for latest in points.series.iter().rev().filter_map(|series| series.last()) {
            if wanted.is_empty() {
                break;
            }
            let chunks = latest.chunks_of_series().await?;
            self.search_blocks(&chunks, &chunks.blocks(is_selected), wanted).await?;
        }
        Ok(())
    }

    /// Reads `blocks` in batches. Repairs each wanted tail that they hold, and removes it from
    /// `wanted`.
    async fn search_blocks(
        &self,
        chunks: &Chunks,
        blocks: &[ChunkId],
        wanted: &mut Wanted,
    ) -> Result {
        for batch in batches(blocks, |id| chunks.stored_length(id).unwrap_or(0)) {
            if wanted.is_empty() {
                break;
            }
            let found = chunks.fetch(batch.to_vec()).await?.found;
            for (checksum, tail) in found.values().flat_map(|block| tails_of_block(block)) {
                for file in wanted.remove(&checksum).unwrap_or_default() {
                    self.propose_tail(&file, tail).await;
                }
            }
        }
        Ok(())
    }

    /// Proposes a tail as a log entry, so that all servers get it. If that fails, the server asks
    /// for the block again later.
    async fn propose_tail(&self, file: &UnreadableTail, tail: &[u8]) {
        let name = &file.name;
        match self.server.client().repair_tail(file.uuid, tail).await {
            Ok(response) => {
                // Finding: disk_loses_data
                log::warn!("`{name}` was corrupted on the disk, and was repaired from the archive");
                // Clients' reads may be waiting for the lost block. The server fails those reads as
                // soon as the search ends without the block, so wait until it has applied the
                // repair.
                _ = timeout(APPLY_TIMEOUT, self.until_applied(response.index)).await;
            }
            // Finding: corrupted_files
            Err(error) => log::warn!("cannot repair `{name}` from the archive yet: {error}"),
        }
    }

    /// Waits until the server has applied the entry at `index`, or has stopped.
    async fn until_applied(&self, index: Index) {
        while self.server.observe().await.is_some_and(|seen| seen.applied < index) {
            sleep(POLL_INTERVAL).await;
        }
    }
}
