//! Takes a point: finds the chunks of the present state that no usable pack has, and uploads them.

use std::collections::BTreeSet;
use std::mem;

use bytes::Bytes;
use jangada_client::internal::FrameReader;
use jangada_engine::internal::{ReplicaHandleArchiveExt, StateSummary};
use jangada_files::internal::checksum;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::{ChunkId, Index};
use jangada_storage::internal::{is_list, list_id, listed};
use tokio::task::JoinSet;

use super::series::Series;
use super::{Export, unavailable};
use crate::Result;
use crate::format::catalogue::{Lifetime, PointRecord};
use crate::format::pack::{MAX_CHUNKS, PackId, PackIndex};

/// A pack is sent when it has this many bytes.
const PACK_BYTES: usize = 16 << 20;
const MAX_UPLOADS: usize = 3;
/// After so many packs, a catalogue records them, so that another leader can go on from there.
const CHECKPOINT_PACKS: usize = 16;

/// A point that is being taken.
struct Draft<'a, 'b> {
    series: &'a mut Series<'b>,
    /// The chunks of the next pack, and their size.
    open: (Vec<(ChunkId, Bytes)>, usize),
    uploads: JoinSet<Result<(PackId, PackIndex)>>,
    stored: usize,
}

impl Series<'_> {
    /// Adds a point to the next catalogue, if the state has changed. After a failure, the packs
    /// that were stored serve the next attempt.
    ///
    /// A cluster that has always been empty gets no point. It may be waiting for a restore, and
    /// must not offer its emptiness as the latest state.
    pub(super) async fn add_point(&mut self) -> Result {
        let archiver = self.archiver;
        let index = archiver.confirm(self.version.term).await?;
        let mut draft =
            Draft { series: self, open: Default::default(), uploads: JoinSet::new(), stored: 0 };
        let taken = match &archiver.machine {
            None => draft.of_snapshot(index).await,
            Some((_, export)) => draft.of_export(index, export).await,
        };
        taken.inspect_err(|_| draft.series.inventory.forget_references())
    }
}

impl Draft<'_, '_> {
    /// Takes a point of the file store, which includes the entry at `index`.
    async fn of_snapshot(&mut self, index: Index) -> Result {
        let (archiver, catalogue) = (self.series.archiver, &self.series.catalogue);
        let state = archiver.server.summary().await.filter(|it| it.index >= index);
        let state = state.ok_or_else(|| unavailable("the leader is rebuilding its state"))?;

        if Some(state.checksum) == catalogue.checksum
            || state.items == 0 && catalogue.points.is_empty()
        {
            return Ok(());
        }
        let snapshot = archiver.server.borrow_snapshot(state.index).await.map_err(unavailable)?;
        let point = self.begin();
        let (root, mut wanted) = self.walk(&snapshot.chunks).await?;
        wanted.extend(self.series.inventory.worth_repacking().into_iter().filter(|it| *it != root));
        // A reader needs all lists first, and gets them with few requests if they lie together.
        wanted.sort_by_key(|id| !is_list(id));
        let mut sent = 0;
        while sent < wanted.len() {
            archiver.progress.report(|it| {
                (it.sent_chunks, it.total_chunks) = (sent as u64, wanted.len() as u64);
            });
            for chunk in archiver.server.read_chunks(&wanted[sent..]).await.map_err(unavailable)? {
                self.add(wanted[sent], chunk).await?;
                sent += 1;
            }
        }
        let summary = snapshot.summary;
        drop(snapshot);
        self.finish(point, root, summary).await
    }

    /// Takes a point of a program's own machine. Its chunks are the frames of a backup.
    async fn of_export(&mut self, index: Index, export: &Export) -> Result {
        if self.series.exported >= Some(index) {
            return Ok(());
        }
        let repacked = BTreeSet::from_iter(self.series.inventory.worth_repacking());
        let (mut pieces, mut frames) = (export(), FrameReader::default());
        let (mut point, mut ids, mut added) = (None, Vec::new(), BTreeSet::new());
        while let Some(piece) = pieces.recv().await {
            point = point.or_else(|| Some(self.begin()));
            frames.feed(&piece.map_err(unavailable)?);
            while let Some(frame) = frames.next_frame().map_err(unavailable)? {
                if ids.is_empty() && self.series.catalogue.points.is_empty() && is_unused(&frame) {
                    return Ok(());
                }
                let id = ChunkId(blake3::hash(&frame).into());
                ids.push(id);
                if (self.series.inventory.pack_of(&id).is_none() || repacked.contains(&id))
                    && added.insert(id)
                {
                    self.add(id, frame).await?;
                }
            }
        }
        let backup =
            frames.finish().map_err(|why| unavailable(format!("the export has failed: {why}")))?;
        // The first frame describes the others, and differs at each index.
        let checksum = checksum::of(&list_of(&ids[1..])) ^ u64::from(backup.version);
        let index = Index(backup.index);
        if let Some(point) = point.filter(|_| Some(checksum) != self.series.catalogue.checksum) {
            let (root, _) = self.walk(&ids).await?;
            self.finish(
                point,
                root,
                StateSummary { index, items: 0, bytes: backup.bytes, checksum },
            )
            .await?;
        }
        self.series.exported = Some(index);
        Ok(())
    }

    /// Dates a point whose state is fixed, so that it has no change from after its time.
    fn begin(&self) -> PointRecord {
        PointRecord {
            number: self.series.catalogue.next_number(),
            time: (self.series.archiver.clock)().as_millis() as u64,
            elapsed: self.series.elapsed(),
            ..PointRecord::default()
        }
    }

    /// Stores the list at the `top` of a tree, and counts the references of that tree in place of
    /// the last. Returns the ID of the list, and the chunks below it that no pack has, in order.
    async fn walk(&mut self, top: &[ChunkId]) -> Result<(ChunkId, Vec<ChunkId>)> {
        let top = list_of(top);
        let (root, Series { archiver, inventory, .. }) = (list_id(&top), &mut *self.series);
        let (mut pending, mut missing) = (vec![root], Vec::new());
        while let Some(id) = pending.pop() {
            if !inventory.refer(id) {
                continue;
            }
            missing.extend(Some(id).filter(|id| *id != root && inventory.pack_of(id).is_none()));
            if is_list(&id) {
                let list = match id == root {
                    true => top.clone(),
                    false => {
                        archiver.server.read_chunks(&[id]).await.map_err(unavailable)?.remove(0)
                    }
                };
                pending.extend(listed(&list).rev());
                inventory.enter(id, list);
            }
        }
        inventory.replace_root(root);
        self.add(root, top).await?;
        Ok((root, missing))
    }

    async fn add(&mut self, id: ChunkId, chunk: Bytes) -> Result {
        if self.open.1 >= PACK_BYTES || self.open.0.len() == MAX_CHUNKS {
            self.send().await?;
        }
        self.open.1 += chunk.len();
        self.open.0.push((id, chunk));
        Ok(())
    }

    /// Begins to upload the open pack.
    async fn send(&mut self) -> Result {
        self.wait_until_at_most(MAX_UPLOADS - 1).await?;
        let (pack, archiver) = (self.series.next_pack, self.series.archiver);
        self.series.next_pack.number += 1;
        let (name, bucket) = (pack.name_in(&self.series.name), archiver.archive.bucket.clone());
        let (sealed, index) =
            archiver.archive.seal_pack(&name, (archiver.random)(), mem::take(&mut self.open).0);
        self.uploads.spawn_local(async move {
            let mut stored = bucket.put(&name, sealed).await;
            if is_on(Bug::PointBeforePacks) {
                stored = Ok(());
            }
            stored.map(|()| (pack, index))
        });
        Ok(())
    }

    async fn wait_until_at_most(&mut self, uploads: usize) -> Result {
        while self.uploads.len() > uploads
            && let Some(ended) = self.uploads.join_next().await
        {
            let (pack, index) = ended.map_err(|it| unavailable(it.to_string()))??;
            let series = &mut *self.series;
            let life =
                Lifetime { first: series.catalogue.next_number(), end: None, unneeded_since: None };
            series.catalogue.packs.insert(pack, life);
            series.inventory.add_pack(pack, &index.chunks);
            (series.is_dirty, self.stored) = (true, self.stored + 1);
            if self.stored.is_multiple_of(CHECKPOINT_PACKS) {
                series.publish().await?;
            }
        }
        Ok(())
    }

    /// Waits until all chunks are stored, and adds the point to the next catalogue.
    async fn finish(&mut self, point: PointRecord, root: ChunkId, state: StateSummary) -> Result {
        self.send().await?;
        self.wait_until_at_most(0).await?;
        let (StateSummary { index, items, bytes, checksum }, series) = (state, &mut *self.series);
        series.inventory.unused_packs().into_iter().for_each(|pack| series.close(pack));
        series.catalogue.points.push(PointRecord {
            index: index.0,
            files: items,
            bytes,
            root: root.0,
            ..point
        });
        (series.catalogue.checksum, series.is_dirty) = (Some(checksum), true);
        Ok(())
    }
}

/// Whether the description of a backup says that its machine has never been given a command.
fn is_unused(description: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(description).is_ok_and(|it| it["unused"] == true)
}

fn list_of(ids: &[ChunkId]) -> Bytes {
    ids.iter().flat_map(|id| id.0).collect()
}
