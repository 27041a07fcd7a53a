//! Creates a restore point: finds the chunks of the current state that no usable pack has, and
//! uploads them. The steps are:
//!
//! 1. Capture the state: a snapshot of the file store, or an export of a custom state machine.
//! 2. Walk the state's tree of chunks, whose inner nodes are *lists* of chunk IDs. The *inventory*
//!    tells which chunks are missing. It is the leader's record of which pack holds each chunk, and
//!    of how often the latest point refers to that chunk.
//! 3. Upload the missing chunks. Large contents and exports go through the *splicer*, which cuts
//!    them into *blobs* for deduplication. An export is a stream, so it is uploaded before the
//!    walk.
//! 4. *Repack*: upload the chunks that are still needed from small or mostly unused packs again, so
//!    that those packs can be deleted.
//! 5. Add the point to the next catalogue.
//!
//! If the server cannot read a file's content, and no pack has it, the point is *incomplete*: it
//! has that file without the content, and all other files. The catalogue then has no checksum, so
//! that no leader prunes the earlier points, which may have the last intact version of the file.

use std::collections::BTreeSet;

use bytes::Bytes;
use jangada_client::Error;
use jangada_client::internal::FrameReader;
use jangada_engine::internal::prelude::*;
use jangada_engine::internal::{OUTDATED_SNAPSHOT, StateSummary};
use jangada_files::internal::checksum;
use jangada_files::{Answer, Query};
use jangada_raft::{ChunkId, Configuration, Index};
use jangada_storage::internal::{is_list, list_id, listed};

use super::contents::Visited;
use super::packer::Packer;
use super::series::Series;
use super::{Export, unavailable};
use crate::Result;
use crate::format::catalogue::PointRecord;
use crate::format::splice::is_blob;
use crate::read::Chunks;

/// The maximum number of corrupted files that the status of the archive names.
const MAX_NAMED: usize = 1000;
/// The maximum number of attempts at one point. An attempt is repeated if the server has had to
/// replace a corrupted snapshot.
const MAX_ATTEMPTS: usize = 4;
const REBUILDING: &str = "the leader is rebuilding its state";

impl Series<'_> {
    /// Adds a point to the next catalogue, if the state has changed. After a failure, the next
    /// attempt reuses the packs that were already stored.
    ///
    /// A cluster that has always been empty gets no point. It may be waiting to be restored from
    /// this archive, and an empty point of its own would then become the archive's latest point.
    pub(super) async fn add_point(&mut self) -> Result {
        for _ in 1..MAX_ATTEMPTS {
            match self.try_to_add_point().await {
                Err(Error::Unavailable(why)) if why == OUTDATED_SNAPSHOT => {}
                outcome => return outcome,
            }
        }
        self.try_to_add_point().await
    }

    async fn try_to_add_point(&mut self) -> Result {
        let archiver = self.archiver;
        // Confirm with a majority that this server still leads. All changes that clients have seen
        // acknowledged lie at or before `index`.
        let index = archiver.confirm(self.version.term).await?;
        let members =
            archiver.members().await.ok_or_else(|| unavailable("the server has stopped"))?;

        let mut packer = Packer::new(self);
        let taken = match &archiver.machine {
            None => packer.of_snapshot(index, &members).await,
            Some((_, export)) => packer.of_export(index, &members, export).await,
        };

        // A failed attempt may have counted references for a point that does not exist, so make
        // the next attempt count them all again. It may also have uploaded chunks that no point
        // will need, so have the leader search the packs for such garbage.
        if taken.is_err() {
            packer.series.inventory.forget_references();
            packer.series.compaction.may_have_garbage = true;
        }
        taken
    }
}

impl Packer<'_, '_> {
    /// Takes a point of the file store. The point includes at least the log entries up to `index`.
    async fn of_snapshot(&mut self, index: Index, members: &Configuration) -> Result {
        let archiver = self.series.archiver;
        let catalogue = &self.series.catalogue;

        // The state is unavailable, or older than `index`, while the server is rebuilding it.
        let state = archiver.server.summary().await.filter(|it| it.index >= index);
        let state = state.ok_or_else(|| unavailable(REBUILDING))?;

        // No point is needed if the state is unchanged, or if the store has always been empty.
        let is_unchanged = Some(state.checksum) == catalogue.checksum;
        let was_always_empty = state.items == 0 && catalogue.points.is_empty();
        if is_unchanged || was_always_empty {
            return Ok(());
        }
        if self.would_repeat_incomplete_point(state.index).await {
            return Ok(());
        }

        // Upload the chunks of the snapshot that the archive lacks. Borrowing the snapshot keeps
        // its chunks on the server's disk. `add_missing` holds back the chunks that describe large
        // contents (*blocks*), because they must be stored after those contents.
        let snapshot = archiver.server.borrow_snapshot(state.index).await.map_err(unavailable)?;
        let point = self.begin(members);
        let (root, visited) = self.walk(&snapshot.chunks).await?;
        let mut deferred = self.add_missing(&visited).await?;

        // Then store the blocks that `add_missing` has held back, and the chunks that are being
        // repacked. The snapshot can supply all of the latter, except for blobs.
        deferred.extend(self.repack(root, |id| !is_blob(id)).await?);
        // A reader needs all lists first, so sort them to the front to store them together.
        deferred.sort_by_key(|id| !is_list(id));
        let mut sent = 0;
        while sent < deferred.len() {
            let Some(chunks) = self.read_intact(&deferred[sent..]).await? else {
                // The chunk is corrupted on this server, so leave it out.
                sent += 1;
                continue;
            };
            for chunk in chunks {
                self.add(deferred[sent], chunk).await?;
                sent += 1;
            }
        }

        let summary = snapshot.summary;
        drop(snapshot);
        self.finish(PointRecord { root: root.0, ..point }, &visited, summary).await
    }

    /// Returns whether a new point would only repeat an incomplete one: the last point is
    /// incomplete, has this log index, and no file has been repaired since.
    async fn would_repeat_incomplete_point(&self, index: Index) -> bool {
        let Series { archiver, catalogue, .. } = &*self.series;
        let left_out = archiver.progress.status().map(|it| it.corrupted_files).unwrap_or_default();
        let is_last_incomplete = !left_out.is_empty();
        let has_same_index = catalogue.points.last().is_some_and(|point| point.index == index.0);
        is_last_incomplete && has_same_index && self.corrupted_files().await == left_out
    }

    /// Returns the names of the files that the server cannot read.
    async fn corrupted_files(&self) -> Vec<String> {
        let server = &self.series.archiver.server;
        let mut names = Vec::new();
        // A custom state machine has no files.
        if self.series.archiver.machine.is_some() {
            return names;
        }

        let mut next_page = Some(String::new());
        while let Some(from) = next_page {
            if names.len() >= MAX_NAMED {
                break;
            }
            let query = Query::Corrupted { from }.encode();
            let Some(page) = server.peek(query).await else { break };
            let Ok(Answer::Corrupted { files, next }) = Answer::decode(&page) else { break };
            names.extend(files.iter().map(|file| file.name.to_string()));
            next_page = next;
        }
        names.truncate(MAX_NAMED);
        names
    }

    /// Takes a point of a custom state machine, unless the archive already has the state at
    /// `index`.
    ///
    /// `export` streams a backup, which consists of *frames*: the first describes the backup, and
    /// the others hold the state. Each frame becomes one chunk of the point.
    async fn of_export(
        &mut self,
        index: Index,
        members: &Configuration,
        export: &Export,
    ) -> Result {
        // `exported` is the log index up to which the state is known to be archived.
        if self.series.exported >= Some(index) {
            return Ok(());
        }

        // Split the export into frames, and pass them to the splicer.
        let mut pieces = export();
        let mut frames = FrameReader::default();
        let mut point = None;
        let mut ids = Vec::new();
        let mut added = BTreeSet::new();
        while let Some(piece) = pieces.recv().await {
            // The arrival of the first piece shows that the state has been captured.
            if point.is_none() {
                point = Some(self.begin(members));
            }
            self.series.has_exported = true;
            frames.feed(&piece.map_err(unavailable)?);
            while let Some(frame) = frames.next_frame().map_err(unavailable)? {
                // A state machine that has never applied a command gets no first point.
                let is_first_frame = ids.is_empty();
                if is_first_frame && self.series.catalogue.points.is_empty() && is_unused(&frame) {
                    return Ok(());
                }

                // The splicer stores a frame only if it gets the frame's ID. The bytes of a frame
                // that is already stored only help it to find the boundaries of blobs.
                let id = ChunkId(blake3::hash(&frame).into());
                ids.push(id);
                let is_new = !self.series.inventory.has(&id) && added.insert(id);
                self.splicer.push(is_new.then_some(id), &frame);

                // Store the completed blobs. The first frame differs at each log index, so flush
                // the splicer after that frame. It then shares no blob with the state.
                self.add_cuts(is_first_frame).await?;
            }
        }

        // The export has ended, so flush the splicer.
        self.add_cuts(true).await?;
        let backup = frames.finish().map_err(|why| {
            unavailable(format!("the state machine could not export its state: {why}"))
        })?;

        // Add a point only if the state has changed. The checksum leaves out the first frame,
        // because that differs at each index. It includes the version of the state machine, so that
        // a change of version alone also yields a point.
        let checksum = checksum::of(&list_of(&ids[1..])) ^ u64::from(backup.version);
        let index = Index(backup.index);
        if let Some(point) = point
            && Some(checksum) != self.series.catalogue.checksum
        {
            // Wait for all uploads before the walk. They finish in any order, so the inventory may
            // know a chunk before it knows the chunk's blobs. The walk would consider those lost.
            self.wait_until_at_most(0).await?;
            let (root, visited) = self.walk(&ids).await?;
            // There is no snapshot to supply any chunks, so fetch them all from their old packs.
            self.repack(root, |_| false).await?;
            let state = StateSummary { index, items: 0, bytes: backup.bytes, checksum };
            self.finish(PointRecord { root: root.0, ..point }, &visited, state).await?;
        } else {
            self.series.inventory.forget_references();
        }
        self.series.exported = Some(index);
        Ok(())
    }

    /// Creates the record of a new point, with its number and date. The date comes from the clocks
    /// of a majority of the `members`. Call this only after the state has been captured, so that
    /// the point contains no change from after its date.
    fn begin(&self, members: &Configuration) -> PointRecord {
        PointRecord {
            number: self.series.catalogue.next_number(),
            time: self.series.archiver.agreed_date(members).as_millis() as u64,
            elapsed: self.series.elapsed(),
            ..PointRecord::default()
        }
    }

    /// Walks the tree whose root list has the children `top_chunks`, and moves the inventory's
    /// references from the previous tree to this one. Also stores the new lists, next to each
    /// other, because a reader needs all lists first, and can then fetch them with few requests.
    ///
    /// Returns the ID of the root list, and the other chunks that were visited.
    async fn walk(&mut self, top_chunks: &[ChunkId]) -> Result<(ChunkId, Visited)> {
        let root_list = list_of(top_chunks);
        let archiver = self.series.archiver;
        let root = list_id(&root_list);
        let mut pending = vec![root];
        let mut visited = Visited::default();
        self.add(root, root_list.clone()).await?;

        // Walk depth-first. A list that was already referenced has an unchanged subtree whose
        // references are already counted, so the walk does not descend into it.
        while let Some(id) = pending.pop() {
            let is_first_reference = self.series.inventory.refer(id);
            // The root has just been added above, although the inventory may not have it yet.
            let is_missing = is_first_reference && id != root && !self.series.inventory.has(&id);
            if is_first_reference && is_list(&id) {
                let list = if id == root {
                    root_list.clone()
                } else {
                    archiver.read_chunks(&[id]).await?.remove(0)
                };
                pending.extend(listed(&list).rev());
                self.series.inventory.enter(id, list.clone());
                if is_missing {
                    self.add(id, list).await?;
                }
            } else {
                if is_missing {
                    visited.missing.push(visited.ids.len());
                }
                visited.ids.push(id);
            }
        }
        self.series.inventory.replace_root(root);
        Ok((root, visited))
    }

    /// Stores the still needed chunks of mostly unused or small packs again, so that those packs
    /// can be deleted. The list `root` is left out, because `walk` has already stored it.
    ///
    /// Returns the chunks for which `is_in_snapshot` is true, which the caller must add from the
    /// server's snapshot. The other chunks are fetched from their old packs.
    async fn repack(
        &mut self,
        root: ChunkId,
        is_in_snapshot: fn(&ChunkId) -> bool,
    ) -> Result<Vec<ChunkId>> {
        let mut from_snapshot = Vec::new();
        for (pack, ids) in self.series.inventory.worth_repacking(self.pack_bytes() as u64) {
            let mut wanted = Vec::new();
            for id in ids.into_iter().filter(|id| *id != root) {
                match self.series.inventory.splice_of(&id) {
                    Some(splice) => self.add_spliced(id, splice.into()).await?,
                    None if is_in_snapshot(&id) => from_snapshot.push(id),
                    None => wanted.push(id),
                }
            }

            if wanted.is_empty() {
                continue;
            }

            // Fetch the rest from the old pack. If a chunk cannot be read, the pack counts as lost.
            let chunks =
                Chunks::open(&self.series.archiver.archive, &self.series.name, &[pack]).await?;
            let fetched = chunks.fetch(wanted.clone()).await?;
            for id in wanted {
                let chunk = fetched.chunk(&id).inspect_err(|_| {
                    self.series.inventory.forget_references();
                    self.series.note_lost(pack);
                })?;
                self.add(id, chunk.clone()).await?;
            }
        }
        Ok(from_snapshot)
    }

    /// Waits until all chunks are stored, and adds the point to the next catalogue.
    async fn finish(
        &mut self,
        point: PointRecord,
        visited: &Visited,
        state: StateSummary,
    ) -> Result {
        self.flush().await?;

        // Every visited chunk must be either in a pack, or known to be corrupted on this server.
        self.corrupted.retain(|id| !self.series.inventory.has(id));
        let is_handled = |id| self.series.inventory.has(id) || self.corrupted.contains(id);
        if !visited.ids.iter().all(is_handled) {
            return Err(unavailable(
                "a new restore point is missing a chunk. This is a bug in jangada: please report \
                 it",
            ));
        }

        // Ask the server which files are corrupted. The left-out chunks in `self.corrupted` do not
        // tell: a corrupted small file has no chunk of its own, and a corrupted chunk may belong to
        // an unfinished upload instead of a file.
        let corrupted_files = self.corrupted_files().await;
        let is_complete = corrupted_files.is_empty();

        // A server that is rebuilding its state has no summary, and its list of corrupted files
        // cannot be trusted. If chunks were left out, fail rather than misreport the point.
        if !self.corrupted.is_empty() && self.series.archiver.server.summary().await.is_none() {
            return Err(unavailable(REBUILDING));
        }

        // Close the packs that the point does not use, so that no later point uses them either, and
        // record the point. An incomplete point leaves the catalogue without a checksum, so that
        // earlier points are not pruned.
        let StateSummary { index, items, bytes, checksum } = state;
        let series = &mut *self.series;
        for pack in series.inventory.unused_packs() {
            series.close(pack);
        }
        series.catalogue.points.push(PointRecord { index: index.0, files: items, bytes, ..point });
        series.catalogue.checksum = is_complete.then_some(checksum);
        series.is_dirty = true;

        if !self.corrupted.is_empty() {
            // The next point must look for the missing chunks again, even below lists that are
            // already archived.
            series.inventory.forget_references();
        }
        series.archiver.progress.report(|status| status.corrupted_files = corrupted_files);
        Ok(())
    }
}

/// Returns whether the first frame of a backup says that its state machine has never applied a
/// command.
fn is_unused(description: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(description).is_ok_and(|it| it["unused"] == true)
}

/// Returns the content of the list that refers to these chunks.
fn list_of(ids: &[ChunkId]) -> Bytes {
    ids.iter().flat_map(|id| id.0).collect()
}
