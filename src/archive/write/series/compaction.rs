//! Removes deleted data from packs that retained restore points still need, and writes missing
//! metadata copies.
//!
//! The archive stores the chunks of restore points in *packs*, which are objects with many chunks
//! each. A pack is *kept* while a retained restore point needs any of its chunks, so it can hold
//! the data of files that were deleted long ago.
//!
//! From time to time, the leader searches the whole series for *garbage*: chunks that no retained
//! restore point needs. It then rewrites each pack that contains garbage, in the pauses between
//! restore points. The new pack serves the same restore points as the old one, which is deleted
//! after the grace period (`archive-grace`).
//!
//! A pack's *metadata copy* is a second object with the pack's index and the chunks that describe
//! files, but without the contents of large files. Readers fall back to it if the pack is
//! unreadable.

use std::time::Duration;

use jangada_client::Error;
use tokio::time::Instant;

use super::Series;
use crate::Result;
use crate::format::catalogue::Lifetime;
use crate::format::metadata::MetadataCopy;
use crate::format::pack::OpenPack;
use crate::format::pack_id::PackId;
use crate::format::splice::is_blob;
use crate::read::{Chunks, Garbage};

/// The number of garbage searches within the longest span of the retention rule. More searches
/// would remove deleted data sooner, but rewrite more packs.
const SEARCHES_PER_SPAN: u64 = 10;
/// After a search, the leader waits for this multiple of the search's duration before the next one.
const PAUSE_FACTOR: u32 = 10;
/// The limit on that pause between two searches: one day.
const MAX_PAUSE: Duration = Duration::from_secs(86_400);
/// Compaction publishes a catalogue each time it has processed this many packs, to save its
/// progress.
const CHECKPOINT_PACKS: usize = 16;

/// The state of compaction, which a new leader does not inherit.
pub(crate) struct Compaction {
    /// The result of the last search. A pack is removed from it once it has been rewritten or
    /// skipped.
    garbage: Garbage,
    /// The elapsed time of the series at the last search, in milliseconds. That clock counts the
    /// total time for which leaders have maintained the series.
    searched_at: u64,
    /// The earliest time of the next search.
    paused_until: Instant,
    /// Whether new garbage may have arisen since the last search, because a point was pruned or its
    /// upload has failed.
    pub(crate) may_have_garbage: bool,
    /// The kept packs that have no metadata copy.
    pub(crate) uncopied: Vec<PackId>,
    /// The corruption that stopped the last search for garbage, or the rewriting of a pack that the
    /// search had chosen.
    pub(crate) obstacle: Option<String>,
}

impl Compaction {
    /// Creates the state of a new leader. `elapsed` is the series' elapsed time in milliseconds.
    pub(super) fn new(elapsed: u64) -> Self {
        Self {
            garbage: Garbage::default(),
            searched_at: elapsed,
            paused_until: Instant::now(),
            may_have_garbage: true,
            uncopied: Vec::new(),
            obstacle: None,
        }
    }
}

impl Series<'_> {
    /// Writes the missing metadata copies, and then rewrites the packs that contain garbage.
    /// Processes at least one pending pack, and continues while `may_work` returns true.
    ///
    /// The catalogue lists the points and packs of the series. The caller must have published it
    /// with all of its points, which means storing it and having a majority confirm this leader.
    pub(crate) async fn compact(&mut self, may_work: impl Fn() -> bool) -> Result {
        if self.is_search_due() {
            self.search().await?;
        }

        for packs_processed in 1_usize.. {
            let (pack, outcome) = if let Some(&pack) = self.compaction.uncopied.last() {
                (pack, self.write_metadata_copy(pack).await)
            } else if let Some(&pack) = self.compaction.garbage.packs.first() {
                (pack, self.rewrite(pack).await)
            } else {
                self.compaction.garbage = Garbage::default();
                break;
            };
            match outcome {
                Err(Error::Damaged(fault)) => self.give_up_on(pack, fault),
                outcome => outcome?,
            }

            // Remove the pack from the queue that it came from.
            if self.compaction.uncopied.is_empty() {
                self.compaction.garbage.packs.remove(&pack);
            } else {
                self.compaction.uncopied.pop();
            }

            if !may_work() {
                break;
            }
            if packs_processed.is_multiple_of(CHECKPOINT_PACKS) {
                self.publish().await?;
            }
        }
        self.publish().await
    }

    /// Returns whether to search for garbage now.
    ///
    /// The series' elapsed time is divided into fixed periods, with at most one search in each.
    /// That clock continues from one leader to the next, so a change of leader causes no extra
    /// search.
    fn is_search_due(&self) -> bool {
        let Compaction { garbage, searched_at, paused_until, may_have_garbage, .. } =
            &self.compaction;
        let period = (self.archiver.plan.retention.longest_span() / SEARCHES_PER_SPAN).max(1);
        *may_have_garbage
            && garbage.packs.is_empty()
            && searched_at / period < self.elapsed() / period
            && *paused_until <= Instant::now()
    }

    /// Searches the whole series for garbage, and queues the packs that contain any. Corruption
    /// that prevents the search is recorded as the `obstacle`, and is not an error.
    async fn search(&mut self) -> Result {
        let began = Instant::now();
        let elapsed = self.elapsed();
        let (mut garbage, obstacle) =
            match self.archiver.archive.garbage(&self.name, &self.catalogue).await {
                Err(Error::Damaged(fault)) => (Garbage::default(), Some(fault)),
                found => (found?, None),
            };

        // The inventory lists the stored chunks that a new point may reuse. Remove the garbage from
        // it, so that a later point that needs such a chunk uploads it again. A chunk to which the
        // inventory still counts a reference stays there, and is not treated as garbage.
        garbage.chunks.retain(|id| self.inventory.forget_unless_referenced(id));

        let pause = began.elapsed().saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE);
        self.compaction = Compaction {
            garbage,
            searched_at: elapsed,
            paused_until: Instant::now() + pause,
            // A search that corruption has stopped must be repeated.
            may_have_garbage: obstacle.is_some(),
            uncopied: std::mem::take(&mut self.compaction.uncopied),
            obstacle,
        };
        Ok(())
    }

    /// Returns a pack's lifetime, which is the range of points that need it. Returns `None` if none
    /// of those points is retained any more.
    pub(super) fn lifetime_if_kept(&self, pack: PackId) -> Option<Lifetime> {
        self.catalogue.packs.get(&pack).copied().filter(|it| it.serves_any(&self.catalogue.points))
    }

    /// Replaces the pack `old` by a new pack that has the same chunks except for the garbage.
    async fn rewrite(&mut self, old: PackId) -> Result {
        let Some(lifetime) = self.lifetime_if_kept(old) else { return Ok(()) };

        // Download the chunks that are still needed.
        let archive = &self.archiver.archive;
        let garbage = &self.compaction.garbage.chunks;
        let index = archive.pack_index(&old.name_in(&self.name)).await?;
        let kept = index.chunks.iter().map(|(id, _)| *id).filter(|id| !garbage.contains(id));
        let kept = Vec::from_iter(kept);
        let chunks = Chunks::open(archive, &self.name, &[old]).await?;
        let fetched = chunks.fetch(kept.clone()).await?;

        // Build the new pack. A spliced chunk is only an index entry that refers to slices of other
        // chunks, so it needs no download.
        let mut new_pack = OpenPack::default();
        for id in kept {
            new_pack.add(id, fetched.chunk(&id)?.clone());
        }
        drop(fetched);
        for (id, splice) in index.spliced.into_iter().filter(|(id, _)| !garbage.contains(id)) {
            new_pack.add_spliced(id, splice);
        }

        // Upload the new pack, unless the old one held nothing but garbage.
        if !new_pack.is_empty() {
            let new = self.new_pack_id();
            let (index, put) =
                archive.put_pack(&self.name, new, (self.archiver.random)(), new_pack);
            put.await?;
            self.catalogue.packs.insert(new, lifetime);
            self.inventory.replace_pack(old, new, &index);
        }

        // Mark the old pack as unneeded, so that it is deleted after the grace period.
        self.inventory.remove_pack(old);
        self.catalogue.packs.insert(old, Lifetime::OVER);
        self.is_dirty = true;
        Ok(())
    }

    /// Writes the missing metadata copy of a pack. The copy was lost, or the pack comes from a
    /// release that wrote no copies.
    async fn write_metadata_copy(&self, pack: PackId) -> Result {
        if self.lifetime_if_kept(pack).is_none() {
            return Ok(());
        }

        // Download the pack's front, which is its header and index, and all of its chunks except
        // the blobs. Blobs hold the contents of large files, which the copy leaves out.
        let archive = &self.archiver.archive;
        let name = pack.name_in(&self.name);
        let front = archive.pack_front(&name).await?;
        let ids = archive.open_index(&name, &front)?.chunks.into_iter().map(|(id, _)| id);
        let ids = Vec::from_iter(ids.filter(|id| !is_blob(id)));
        let chunks = Chunks::open(archive, &self.name, &[pack]).await?;
        let fetched = chunks.fetch(ids.clone()).await?;
        // Fail if any chunk is lost.
        for id in &ids {
            fetched.chunk(id)?;
        }

        let copy = MetadataCopy::new(&front, &fetched.found);
        archive.put_metadata_copy(&pack.copy_name_in(&self.name), &copy).await
    }

    /// Skips a corrupted pack. If later points could still use the pack, they upload its chunks
    /// again instead.
    fn give_up_on(&mut self, pack: PackId, fault: String) {
        // A lifetime has no end as long as new points may use the pack.
        let is_usable_by_new_points =
            self.lifetime_if_kept(pack).is_some_and(|lifetime| lifetime.end.is_none());
        if is_usable_by_new_points {
            // The inventory can drop a pack only if none of the pack's chunks is referenced. The
            // next point counts all references again.
            self.inventory.forget_references();
            self.note_lost(pack);
        }
        self.compaction.obstacle = Some(fault);
        self.compaction.may_have_garbage = true;
    }
}
