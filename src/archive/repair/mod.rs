//! Supplies a server with the chunks that its disk has lost, and that no peer has.
//!
//! A restore point consists of the same chunks as a server's snapshot, and a chunk's ID is its
//! hash. So the archive can act as one more peer, and any of its series can supply a chunk.
//!
//! Small files have no chunks of their own. Several of them share one chunk, a *block*, which
//! changes whenever one of those files changes. So the archive may lack a block, but still have
//! most of its files in older blocks. `TailRepair` repairs those files one by one. It is named
//! after a file's *tail*, the part of its content that is stored in the block.

mod tails;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use jangada_engine::ReplicaHandle;
use jangada_engine::internal::prelude::*;
use jangada_raft::ChunkId;
use tokio::sync::mpsc;
use tokio::time::sleep;

use self::tails::TailRepair;
use crate::Result;
use crate::format::Archive;
use crate::write::Progress;

/// How many chunks are fetched at a time. Each chunk has at most 1 MiB.
const FETCHED_AT_ONCE: usize = 4;
/// The first pause after a failure of the object store. It doubles up to `MAX_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

impl Archive {
    /// Responds to a server's requests for lost chunks. The future runs until it is dropped.
    pub async fn repair(
        &self,
        server: &ReplicaHandle,
        progress: &Progress,
        mut requests: mpsc::Receiver<ChunkId>,
    ) -> Infallible {
        let mut tails = TailRepair::new(server);
        while let Some(first) = requests.recv().await {
            // Search for all requested chunks together, and retry with backoff while the object
            // store fails.
            let mut wanted = BTreeSet::from([first]);
            let mut pause = FIRST_PAUSE;
            loop {
                while let Ok(id) = requests.try_recv() {
                    wanted.insert(id);
                }
                let Err(error) = self.search(server, &mut wanted, &mut tails).await else { break };

                let warning = format!(
                    "cannot look for corrupted data in the archive, and will retry: {error}"
                );
                // Finding: archive_warning
                log::warn!("{warning}");
                progress.report_repair(Some(warning));
                sleep(pause).await;
                pause = (pause * 2).min(MAX_PAUSE);
            }

            // Clear any warning, and tell the server which chunks the archive does not have.
            progress.report_repair(None);
            for id in wanted {
                server.return_chunk(id, None);
            }
        }
        // No more requests can arrive, but this future must never complete.
        pending().await
    }

    /// Gives the server each `wanted` chunk that the archive has, and removes that chunk from
    /// `wanted`. Then tries to repair the individual files in the remaining chunks.
    async fn search(
        &self,
        server: &ReplicaHandle,
        wanted: &mut BTreeSet<ChunkId>,
        tails: &mut TailRepair<'_>,
    ) -> Result {
        let points = self.points().await?;

        // Search the packs of every series, beginning with the newest series.
        for latest in points.series.iter().rev().filter_map(|series| series.last()) {
            if wanted.is_empty() {
                break;
            }
            let chunks = latest.chunks_of_series().await?;
            for batch in Vec::from_iter(wanted.iter().copied()).chunks(FETCHED_AT_ONCE) {
                let mut found = chunks.fetch(batch.to_vec()).await?.found;
                for id in batch {
                    if let Some(bytes) = found.remove(id) {
                        server.return_chunk(*id, Some(bytes));
                        wanted.remove(id);
                    }
                }
            }
        }

        tails.repair(&points, wanted).await
    }
}
