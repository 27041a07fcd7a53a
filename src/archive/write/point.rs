//! Creates a restore point: finds the chunks of the current state that no usable pack has, and
//! uploads them.
//!
//! If the server cannot read a file's content, and no pack has it, the point is *incomplete*: it has
//! that file without the content, and all other files. The catalogue then has no checksum, so that
//! no leader prunes the earlier points, which may have the last intact version of the file.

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

/// The most corrupted files that the status of the archive names.
const MAX_NAMED: usize = 1000;
/// The most attempts at one point. An attempt is repeated if the server has had to replace a
/// corrupted snapshot.
const MAX_ATTEMPTS: usize = 4;
const REBUILDING: &str = "the leader is rebuilding its state";

impl Series<'_> {
    /// Adds a point to the next catalogue, if the state has changed. After a failure, the next
    /// attempt reuses the packs that were already stored.
    ///
    /// A cluster that has always been empty gets no point. It may be waiting for a restore, and
    /// must not offer its emptiness as the latest state.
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
        let index = archiver.confirm(self.version.term).await?;
        let members =
            archiver.members().await.ok_or_else(|| unavailable("the server has stopped"))?;
        let mut packer = Packer::new(self);
        let taken = match &archiver.machine {
            None => packer.of_snapshot(index, &members).await,
            Some((_, export)) => packer.of_export(index, &members, export).await,
        };
        taken.inspect_err(|_| {
            packer.series.inventory.forget_references();
            packer.series.compaction.may_have_garbage = true;
        })
    }
}

impl Packer<'_, '_> {
    /// Takes a point of the file store, which includes the entry at `index`.
    async fn of_snapshot(&mut self, index: Index, members: &Configuration) -> Result {
        let archiver = self.series.archiver;
        let catalogue = &self.series.catalogue;
        let state = archiver.server.summary().await.filter(|it| it.index >= index);
        let state = state.ok_or_else(|| unavailable(REBUILDING))?;

        // No point is needed if the state is unchanged, or if the store has always been empty.
        let is_unchanged = Some(state.checksum) == catalogue.checksum;
        let was_always_empty = state.items == 0 && catalogue.points.is_empty();
        if is_unchanged || was_always_empty {
            return Ok(());
        }
        if self.would_lack_the_same(state.index).await {
            return Ok(());
        }

        // Upload the chunks of the snapshot that the archive lacks.
        let snapshot = archiver.server.borrow_snapshot(state.index).await.map_err(unavailable)?;
        let point = self.begin(members);
        let (root, visited) = self.walk(&snapshot.chunks).await?;
        let mut last = self.add_missing(&visited).await?;

        // Then store the blocks that were held back, and the chunks that are being repacked.
        last.extend(self.repack(root, |id| !is_blob(id)).await?);
        // A reader needs all lists first, so they are stored together.
        last.sort_by_key(|id| !is_list(id));
        let mut sent = 0;
        while sent < last.len() {
            let Some(chunks) = self.read_intact(&last[sent..]).await? else {
                sent += 1;
                continue;
            };
            for chunk in chunks {
                self.add(last[sent], chunk).await?;
                sent += 1;
            }
        }

        let summary = snapshot.summary;
        drop(snapshot);
        self.finish(PointRecord { root: root.0, ..point }, &visited, summary).await
    }

    /// Whether a new point would only repeat an incomplete one: the last point is incomplete, has
    /// this log index, and no file has been repaired since.
    async fn would_lack_the_same(&self, index: Index) -> bool {
        let Series { archiver, catalogue, .. } = &*self.series;
        let lacking = archiver.progress.status().map(|it| it.corrupted_files).unwrap_or_default();
        !lacking.is_empty()
            && catalogue.points.last().is_some_and(|point| point.index == index.0)
            && self.corrupted_files().await == lacking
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
        while let Some(from) = next_page.take()
            && names.len() < MAX_NAMED
            && let Some(page) = server.peek(Query::Corrupted { from }.encode()).await
            && let Ok(Answer::Corrupted { files, next }) = Answer::decode(&page)
        {
            names.extend(files.iter().map(|file| file.name.to_string()));
            next_page = next;
        }
        names.truncate(MAX_NAMED);
        names
    }

    /// Takes a point of a custom state machine. Its chunks are the frames of a backup.
    async fn of_export(
        &mut self,
        index: Index,
        members: &Configuration,
        export: &Export,
    ) -> Result {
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
            if point.is_none() {
                point = Some(self.begin(members));
            }
            self.series.has_exported = true;
            frames.feed(&piece.map_err(unavailable)?);
            while let Some(frame) = frames.next_frame().map_err(unavailable)? {
                if ids.is_empty() && self.series.catalogue.points.is_empty() && is_unused(&frame) {
                    return Ok(());
                }
                let id = ChunkId(blake3::hash(&frame).into());
                ids.push(id);
                let is_new = !self.series.inventory.has(&id) && added.insert(id);
                self.splicer.push(is_new.then_some(id), &frame);
                // The first frame describes the others, and differs at each index. So it must not
                // share a blob with them.
                let is_first_frame = ids.len() == 1;
                self.add_cuts(is_first_frame).await?;
            }
        }

        self.add_cuts(true).await?;
        let backup = frames.finish().map_err(|why| {
            unavailable(format!("the state machine could not export its state: {why}"))
        })?;

        // Add a point only if the state has changed. The checksum leaves out the first frame,
        // because that differs at each index.
        let checksum = checksum::of(&list_of(&ids[1..])) ^ u64::from(backup.version);
        let index = Index(backup.index);
        if let Some(point) = point
            && Some(checksum) != self.series.catalogue.checksum
        {
            // Uploads finish in any order, and the walk would consider a blob lost if it were still
            // in flight.
            self.wait_until_at_most(0).await?;
            let (root, visited) = self.walk(&ids).await?;
            self.repack(root, |_| false).await?;
            let state = StateSummary { index, items: 0, bytes: backup.bytes, checksum };
            self.finish(PointRecord { root: root.0, ..point }, &visited, state).await?;
        } else {
            self.series.inventory.forget_references();
        }
        self.series.exported = Some(index);
        Ok(())
    }

    /// Creates the record of a new point, with its number and date. Call it only after the state
    /// has been captured, so that the point contains no change from after its date.
    fn begin(&self, members: &Configuration) -> PointRecord {
        PointRecord {
            number: self.series.catalogue.next_number(),
            time: self.series.archiver.agreed_date(members).as_millis() as u64,
            elapsed: self.series.elapsed(),
            ..PointRecord::default()
        }
    }

    /// Walks the tree whose root list has the children `top`, and moves the inventory's references
    /// from the previous tree to this one. Also stores the new lists, next to each other, because a
    /// reader needs all lists first, and can then fetch them with few requests.
    ///
    /// Returns the ID of the root list, and the other chunks that were visited.
    async fn walk(&mut self, top: &[ChunkId]) -> Result<(ChunkId, Visited)> {
        let top = list_of(top);
        let archiver = self.series.archiver;
        let root = list_id(&top);
        let mut pending = vec![root];
        let mut visited = Visited::default();
        self.add(root, top.clone()).await?;
        while let Some(id) = pending.pop() {
            let is_first = self.series.inventory.refer(id);
            let is_missing = is_first && id != root && !self.series.inventory.has(&id);
            if is_first && is_list(&id) {
                let list = if id == root {
                    top.clone()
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

    /// Stores the live chunks of mostly unused or small packs again, so that those packs can be
    /// deleted. The chunks for which `at_hand` is true are returned, and the caller adds them from
    /// the server's snapshot. The others are fetched from their old packs.
    async fn repack(
        &mut self,
        root: ChunkId,
        at_hand: fn(&ChunkId) -> bool,
    ) -> Result<Vec<ChunkId>> {
        let mut returned = Vec::new();
        for (pack, ids) in self.series.inventory.worth_repacking(self.pack_bytes() as u64) {
            let mut wanted = Vec::new();
            for id in ids.into_iter().filter(|id| *id != root) {
                match self.series.inventory.splice_of(&id) {
                    Some(splice) => self.add_spliced(id, splice.into()).await?,
                    None if at_hand(&id) => returned.push(id),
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
        Ok(returned)
    }

    /// Waits until all chunks are stored, and adds the point to the next catalogue.
    async fn finish(
        &mut self,
        point: PointRecord,
        visited: &Visited,
        state: StateSummary,
    ) -> Result {
        self.flush().await?;
        self.corrupted.retain(|id| !self.series.inventory.has(id));
        let is_handled = |id| self.series.inventory.has(id) || self.corrupted.contains(id);
        if !visited.ids.iter().all(is_handled) {
            return Err(unavailable(
                "a new restore point is missing a chunk. This is a bug in jangada: please report \
                 it",
            ));
        }

        // Ask the server which files are corrupted, because the chunks do not tell: a small file
        // has no chunk of its own, and the chunk of an unfinished upload has no file.
        let lacking = self.corrupted_files().await;
        let is_complete = lacking.is_empty();
        if !self.corrupted.is_empty() && self.series.archiver.server.summary().await.is_none() {
            return Err(unavailable(REBUILDING));
        }

        // Close the packs that the point does not use, and record the point. An incomplete point
        // leaves the catalogue without a checksum, so that earlier points are not pruned.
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
        series.archiver.progress.report(|status| status.corrupted_files = lacking);
        Ok(())
    }
}

/// Whether the first frame of a backup says that its state machine has never applied a command.
fn is_unused(description: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(description).is_ok_and(|it| it["unused"] == true)
}

fn list_of(ids: &[ChunkId]) -> Bytes {
    ids.iter().flat_map(|id| id.0).collect()
}
