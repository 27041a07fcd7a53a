//! Collects the new chunks of a restore point into packs, and uploads the packs.
//!
//! Most chunks are stored *verbatim*. Large contents go through the *splicer* instead, which cuts
//! them into *blobs* for deduplication. A pack then stores the new blobs, and records each chunk of
//! such a content as *spliced*: as a list of slices of blobs.
//!
//! Each uploaded pack is added to the next catalogue, and to the *inventory*, the leader's record
//! of which pack holds each chunk.

use std::collections::BTreeSet;
use std::mem;

use bytes::Bytes;
use jangada_museum::Bug;
use jangada_museum::internal::is_on;
use jangada_raft::ChunkId;
use tokio::task::JoinSet;

use super::series::Series;
use super::splicer::{Cut, Splicer};
use super::unavailable;
use crate::Result;
use crate::format::catalogue::Lifetime;
use crate::format::pack::{OpenPack, PackIndex};
use crate::format::pack_id::PackId;
use crate::format::splice::Splice;

/// The size of a full pack, in blobs of average size. A pack has 16 MiB by default. A simulation
/// uses smaller blobs, and so fills many packs with little data.
const BLOBS_PER_PACK: usize = 32;
/// The maximum number of packs that are uploaded at the same time.
const MAX_UPLOADS: usize = 3;
/// Each time this many packs have been uploaded, a catalogue is published that lists them. If the
/// leader changes in the middle of a large point, the new leader need not upload them again.
const CHECKPOINT_PACKS: usize = 16;

/// Builds and uploads the packs of one new restore point.
pub(super) struct Packer<'a, 'b> {
    pub(super) series: &'a mut Series<'b>,
    pub(super) splicer: Splicer,
    /// The pack that is being filled.
    open: OpenPack,
    uploads: JoinSet<Result<(PackId, PackIndex)>>,
    /// The blobs in the open pack and in the unfinished uploads. The inventory does not have them
    /// yet, so this set keeps them from being added twice.
    pending_blobs: BTreeSet<ChunkId>,
    /// The number of packs that have been uploaded.
    stored_packs: usize,
    /// The chunks of file contents that the server cannot read from its disk.
    pub(super) corrupted: BTreeSet<ChunkId>,
}

impl<'a, 'b> Packer<'a, 'b> {
    pub(super) fn new(series: &'a mut Series<'b>) -> Self {
        let splicer = Splicer::new(series.archiver.archive.key.clone(), series.archiver.blob_bytes);
        Self {
            series,
            splicer,
            open: OpenPack::default(),
            uploads: JoinSet::new(),
            pending_blobs: BTreeSet::new(),
            stored_packs: 0,
            corrupted: BTreeSet::new(),
        }
    }

    /// Returns the size of a full pack.
    pub(super) fn pack_bytes(&self) -> usize {
        BLOBS_PER_PACK * self.series.archiver.blob_bytes
    }

    /// Stores a chunk or a blob verbatim.
    pub(super) async fn add(&mut self, id: ChunkId, chunk: Bytes) -> Result {
        self.make_room().await?;
        self.open.add(id, chunk);
        Ok(())
    }

    /// Stores a chunk as slices of blobs that have been added.
    pub(super) async fn add_spliced(&mut self, id: ChunkId, splice: Splice) -> Result {
        self.make_room().await?;
        self.series.inventory.begin_to_store(id, Some(splice.clone()));
        self.open.add_spliced(id, splice);
        Ok(())
    }

    /// Stores each *cut* that the splicer has ready: a completed blob, together with the spliced
    /// chunks whose last byte lies in that blob. `has_ended` says that no more input follows, so
    /// that the splicer also turns its remaining bytes into blobs.
    pub(super) async fn add_cuts(&mut self, has_ended: bool) -> Result {
        while let Some(Cut { id, bytes, spliced }) = self.splicer.next(has_ended) {
            let is_new_blob = !self.series.inventory.has(&id) && !self.pending_blobs.contains(&id);
            if is_new_blob {
                self.pending_blobs.insert(id);
                let blob = Bytes::copy_from_slice(bytes);
                self.add(id, blob).await?;
            }
            for (id, splice) in spliced {
                self.add_spliced(id, splice).await?;
            }
        }
        Ok(())
    }

    /// Uploads the open pack, and waits until all uploads have finished.
    pub(super) async fn flush(&mut self) -> Result {
        self.send().await?;
        self.wait_until_at_most(0).await
    }

    /// Starts uploading the open pack if it is full.
    async fn make_room(&mut self) -> Result {
        if self.open.is_full(self.pack_bytes()) { self.send().await } else { Ok(()) }
    }

    /// Begins to upload the open pack, as soon as fewer than `MAX_UPLOADS` uploads are in flight.
    async fn send(&mut self) -> Result {
        self.wait_until_at_most(MAX_UPLOADS - 1).await?;

        let pack = self.series.new_pack_id();
        let archiver = self.series.archiver;
        let salt = (archiver.random)();
        let open = mem::take(&mut self.open);
        let (index, put) = archiver.archive.put_pack(&self.series.name, pack, salt, open);
        self.uploads.spawn_local(async move {
            let mut stored = put.await;
            // `is_on` is false unless a known bug has been switched on deliberately.
            if is_on(Bug::PointBeforePacks) {
                stored = Ok(());
            }
            stored.map(|()| (pack, index))
        });
        Ok(())
    }

    /// Waits until at most `limit` uploads are in flight. Each finished pack is added to the
    /// catalogue and the inventory.
    pub(super) async fn wait_until_at_most(&mut self, limit: usize) -> Result {
        while self.uploads.len() > limit
            && let Some(ended) = self.uploads.join_next().await
        {
            let (pack, index) = ended.map_err(|it| unavailable(it.to_string()))??;

            // The pack serves the point that is being taken, and may serve any later point.
            let series = &mut *self.series;
            let lifetime =
                Lifetime { first: series.catalogue.next_number(), end: None, unneeded_since: None };
            series.catalogue.packs.insert(pack, lifetime);
            for (id, _) in &index.chunks {
                _ = self.pending_blobs.remove(id);
            }
            series.inventory.add_pack(pack, index);
            // The catalogue now has a change to publish.
            series.is_dirty = true;

            self.stored_packs += 1;
            if self.stored_packs.is_multiple_of(CHECKPOINT_PACKS) {
                series.publish().await?;
            }
        }
        Ok(())
    }
}
