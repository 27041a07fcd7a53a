//! Removes deleted data from packs that retained restore points still need, and writes missing
//! metadata copies.
//!
//! From time to time, the leader searches the whole series for *garbage*: chunks that no retained
//! restore point needs. It then rewrites each pack that contains garbage, in the pauses between
//! restore points. The new pack serves the same restore points as the old one, which is deleted
//! after the grace period.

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
const REST: u32 = 10;
/// After this many rewritten packs, a catalogue records them.
const CHECKPOINT_PACKS: usize = 16;

/// The state of compaction, which a new leader does not inherit.
pub(crate) struct Compaction {
    /// The result of the last search. A pack is removed from it once it has been rewritten or
    /// skipped.
    garbage: Garbage,
    /// The elapsed time of the series at the last search.
    searched_at: u64,
    /// The earliest time of the next search.
    rests_until: Instant,
    /// Whether new garbage may have arisen since the last search, because a point was pruned or has
    /// failed.
    pub(crate) may_have_garbage: bool,
    /// The kept packs that have no metadata copy.
    pub(crate) uncopied: Vec<PackId>,
    /// The corruption that stopped the last search for garbage, or the rewriting of a pack that the
    /// search had chosen.
    pub(crate) obstacle: Option<String>,
}

impl Compaction {
    /// Begins at this elapsed time of the series.
    pub(super) fn new(elapsed: u64) -> Self {
        Self {
            garbage: Garbage::default(),
            searched_at: elapsed,
            rests_until: Instant::now(),
            may_have_garbage: true,
            uncopied: Vec::new(),
            obstacle: None,
        }
    }
}

impl Series<'_> {
    /// Processes at least one pending pack, and continues while `may_work` returns true. Missing
    /// metadata copies come before rewrites. All points of the catalogue must be confirmed.
    pub(crate) async fn compact(&mut self, may_work: impl Fn() -> bool) -> Result {
        if self.is_search_due() {
            self.search().await?;
        }
        for step in 1_usize.. {
            let (pack, done) = if let Some(&pack) = self.compaction.uncopied.last() {
                (pack, self.write_metadata_copy(pack).await)
            } else if let Some(&pack) = self.compaction.garbage.packs.first() {
                (pack, self.rewrite(pack).await)
            } else {
                self.compaction.garbage = Garbage::default();
                break;
            };
            match done {
                Err(Error::Damaged(fault)) => self.give_up_on(pack, fault),
                done => done?,
            }
            // Remove the pack from the queue that it came from.
            if self.compaction.uncopied.pop().is_none() {
                self.compaction.garbage.packs.remove(&pack);
            }
            if !may_work() {
                break;
            }
            if step.is_multiple_of(CHECKPOINT_PACKS) {
                self.publish().await?;
            }
        }
        self.publish().await
    }

    /// Searches happen at fixed points of the elapsed time, so changes of leader add none.
    fn is_search_due(&self) -> bool {
        let Compaction { garbage, searched_at, rests_until, may_have_garbage, .. } =
            &self.compaction;
        let period = (self.archiver.plan.retention.longest_span() / SEARCHES_PER_SPAN).max(1);
        *may_have_garbage
            && garbage.packs.is_empty()
            && searched_at / period < self.elapsed() / period
            && *rests_until <= Instant::now()
    }

    async fn search(&mut self) -> Result {
        let began = Instant::now();
        let elapsed = self.elapsed();
        let (mut garbage, obstacle) =
            match self.archiver.archive.garbage(&self.name, &self.catalogue).await {
                Err(Error::Damaged(fault)) => (Garbage::default(), Some(fault)),
                found => (found?, None),
            };
        // Remove the garbage from the inventory, so that a later point that needs such a chunk
        // uploads it again.
        garbage.chunks.retain(|id| self.inventory.forget_unless_referenced(id));
        let rest = began.elapsed().saturating_mul(REST).min(Duration::from_secs(86_400));
        self.compaction = Compaction {
            garbage,
            searched_at: elapsed,
            rests_until: Instant::now() + rest,
            may_have_garbage: obstacle.is_some(),
            uncopied: std::mem::take(&mut self.compaction.uncopied),
            obstacle,
        };
        Ok(())
    }

    /// Returns the lifetime of a pack, unless no kept point needs the pack any more.
    pub(super) fn lifetime_if_kept(&self, pack: PackId) -> Option<Lifetime> {
        self.catalogue.packs.get(&pack).copied().filter(|it| it.serves_any(&self.catalogue.points))
    }

    /// Replaces a pack by one without its garbage.
    async fn rewrite(&mut self, old: PackId) -> Result {
        let Some(life) = self.lifetime_if_kept(old) else { return Ok(()) };
        let archive = &self.archiver.archive;
        let garbage = &self.compaction.garbage.chunks;
        let index = archive.pack_index(&old.name_in(&self.name)).await?;
        let kept = index.chunks.iter().map(|(id, _)| *id).filter(|id| !garbage.contains(id));
        let kept = Vec::from_iter(kept);
        let chunks = Chunks::open(archive, &self.name, &[old]).await?;
        let fetched = chunks.fetch(kept.clone()).await?;
        let mut open = OpenPack::default();
        for id in kept {
            open.add(id, fetched.chunk(&id)?.clone());
        }
        drop(fetched);
        for (id, splice) in index.spliced.into_iter().filter(|(id, _)| !garbage.contains(id)) {
            open.add_spliced(id, splice);
        }
        if !open.is_empty() {
            let new = self.new_pack_id();
            let (index, put) = archive.put_pack(&self.name, new, (self.archiver.random)(), open);
            put.await?;
            self.catalogue.packs.insert(new, life);
            self.inventory.replace_pack(old, new, &index);
        }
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
        if self.lifetime_if_kept(pack).is_some_and(|it| it.end.is_none()) {
            self.inventory.forget_references();
            self.note_lost(pack);
        }
        self.compaction.obstacle = Some(fault);
        self.compaction.may_have_garbage = true;
    }
}
