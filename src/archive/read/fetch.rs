//! Fetches and verifies chunks. Chunks that lie close together in a pack take one request.
//!
//! The reader looks for a chunk in these places, in order:
//!
//! 1. The *own packs*: those that the `Chunks` was opened with. Several of them may have the chunk.
//! 2. The *metadata copies* of those packs. Such a copy is a second object with everything in the
//!    pack except file contents.
//! 3. The *later packs*: those that the latest catalogue of the series keeps. A leader may have
//!    stored the chunk there again.
//!
//! A chunk that is intact in none of these places is *lost*, and is merely absent from the result.
//! A fetch fails only if the whole object store fails.
//!
//! An *extent* is a byte range within a chunk; the content of a file is a sequence of extents. A
//! *spliced* chunk is not stored verbatim, but is joined from slices of *blobs*.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use jangada_client::Error;
use jangada_files::ContentHash;
use jangada_raft::ChunkId;
use jangada_storage::internal::{ChunkWalk, is_list, listed, matches_id};

use super::chunks::{Chunks, Pack, Place};
use crate::Result;
use crate::format::splice::{Splice, is_blob};
use crate::format::{altered, missing};
use crate::store::PARALLEL;

/// The approximate size of a *batch*, a group of chunks that are fetched together. It is also the
/// size of the largest range that one request reads.
pub(super) const BATCH_BYTES: usize = 8 << 20;
/// An unreadable range is tried again in ranges of this size, because a store may have lost only a
/// part of it.
const SMALL_READ_BYTES: usize = 512 << 10;
/// The largest gap between two wanted chunks that is cheaper to read than to skip with another
/// request.
const MAX_GAP: u32 = 128 << 10;
/// How many batches of one content are fetched at a time.
const BATCHES_AHEAD: usize = 4;

/// The error message for a file whose content a restore point lacks, although no pack is lost.
pub(super) const CORRUPTED_ON_SERVER: &str =
    "the file was corrupted on the server when the restore point was written";

/// The result of a fetch: those of the requested chunks that were found intact.
pub struct Fetched<'a> {
    chunks: &'a Chunks,
    pub(crate) found: BTreeMap<ChunkId, Bytes>,
}

/// The chunks of one pack that a single range request reads, each with its location, sorted by
/// offset.
type Run = Vec<(Place, ChunkId)>;

impl Chunks {
    /// Streams the content of a file in order. Each item holds the bytes of one batch of `extents`.
    pub fn stream<'a>(
        &'a self,
        extents: &'a [(ContentHash, Range<usize>)],
    ) -> impl Stream<Item = Result<Vec<Bytes>>> + Send + Unpin + 'a {
        let read = move |batch| async move { self.fetch_extents(batch).await?.pieces(batch) };
        stream::iter(batches(extents, |(_, range)| range.len()))
            .map(read)
            .buffered(BATCHES_AHEAD)
            .boxed()
    }

    /// Fetches the chunks of some extents of files.
    pub async fn fetch_extents(
        &self,
        extents: &[(ContentHash, Range<usize>)],
    ) -> Result<Fetched<'_>> {
        self.fetch(extents.iter().map(|(id, _)| ChunkId(id.0)).collect()).await
    }

    /// Fetches chunks from wherever the archive has them intact.
    pub(crate) async fn fetch(&self, mut ids: Vec<ChunkId>) -> Result<Fetched<'_>> {
        let mut found = self.fetch_from_own_packs(&ids).await?;

        // Look for the rest in the later packs, if that fallback is enabled. The first such search
        // opens them.
        ids.retain(|id| !found.contains_key(id));
        if !ids.is_empty()
            && let Some(later) = &self.later
            && let Some(later) = later.get_or_try_init(|| self.open_later_packs()).await?
        {
            found.extend(later.fetch_from_own_packs(&ids).await?);
        }
        Ok(Fetched { chunks: self, found })
    }

    /// Returns whether the leader left this chunk out of the archive: all pack indexes are known,
    /// and none lists the chunk. A leader leaves out only contents that it cannot read from its own
    /// disk.
    fn was_left_out(&self, id: &ChunkId) -> bool {
        self.unknown_packs.is_empty() && self.length(id).is_none()
    }

    /// Returns whether the leader left any chunk of these `extents` out of this restore point, and
    /// no other point of the series has that chunk either.
    pub(super) async fn lacks(&self, extents: &[(ContentHash, Range<usize>)]) -> Result<bool> {
        let mut ids = Vec::from_iter(extents.iter().map(|(id, _)| ChunkId(id.0)));
        ids.retain(|id| self.was_left_out(id));
        if !ids.is_empty()
            && let Some(later) = &self.later
            && let Some(later) = later.get_or_try_init(|| self.open_later_packs()).await?
        {
            ids.retain(|id| later.length(id).is_none());
        }
        Ok(!ids.is_empty())
    }

    /// Opens the packs that the latest readable catalogue keeps. Returns `None` if those are the
    /// packs that are already open.
    async fn open_later_packs(&self) -> Result<Option<Box<Self>>> {
        let listed = self.archive.all_series().await?.remove(&self.series).unwrap_or_default();
        let (catalogue, _) = self.archive.readable_catalogue(&self.series, &listed).await?;
        let kept = catalogue.kept_packs();
        if kept.iter().eq(self.packs.iter().map(|it| &it.id)) {
            return Ok(None);
        }
        Ok(Some(Box::new(Self::open(&self.archive, &self.series, &kept).await?)))
    }

    /// Fetches chunks from the cache and from `self.packs`, without the fallback to later packs.
    async fn fetch_from_own_packs(&self, ids: &[ChunkId]) -> Result<BTreeMap<ChunkId, Bytes>> {
        let (cache, _) = &self.cache;
        let cached = |id: &ChunkId| Some((*id, cache.get(id)?.clone()));
        let mut found = BTreeMap::from_iter(ids.iter().filter_map(cached));

        // Download the chunks that are stored verbatim, and the blobs of the spliced chunks.
        let uncached = ids.iter().filter(|id| !found.contains_key(id));
        let sources = Vec::from_iter(uncached.flat_map(|id| self.sources(*id)));
        found.extend(self.read_stored(&sources).await?);

        // Join the remaining chunks from their blobs, or else take them from a metadata copy. The
        // copy omits the contents of small files, so its version of a chunk may differ from the
        // original. Accept only a version that still matches its ID.
        for id in ids {
            if found.contains_key(id) {
                continue;
            }
            let joined = self.splices_of(id).find_map(|splice| join(id, splice, &found));
            let chunk = match joined {
                Some(joined) => Some(joined),
                None => self.copy_of(id).await?.filter(|copy| matches_id(id, copy)),
            };
            if let Some(chunk) = chunk {
                found.insert(*id, chunk);
            }
        }
        Ok(found)
    }

    /// Reads chunks and blobs from the packs that store them verbatim. Returns the intact ones.
    pub(super) async fn read_stored(&self, ids: &[ChunkId]) -> Result<BTreeMap<ChunkId, Bytes>> {
        let places = ids.iter().flat_map(|id| self.places_of(id).map(|place| (place, *id)));
        let mut wanted = BTreeMap::from_iter(places);
        let mut found = BTreeMap::new();

        // Read in two passes. The first pass puts the chunks of each unreadable run back into
        // `wanted`, and the second pass retries them with smaller requests.
        for limit in [BATCH_BYTES, SMALL_READ_BYTES] {
            let read_run = |run: Run| async move { (self.read(&run).await, run) };
            let runs = runs_of(std::mem::take(&mut wanted), limit);
            let mut reads = stream::iter(runs).map(read_run).buffer_unordered(PARALLEL);
            while let Some((result, run)) = reads.next().await {
                match result {
                    Err(Error::Damaged(_)) if run.len() > 1 => wanted.extend(run),
                    // A read of a single chunk cannot be made any smaller.
                    Err(Error::Damaged(_)) => {}
                    Err(error) => return Err(error),
                    Ok(intact) => found.extend(intact),
                }
            }
        }
        Ok(found)
    }

    /// Reads some chunks of one pack with one request, and returns the intact ones. If the pack
    /// turns out to be missing or corrupted, records that in the pack's `fault`.
    async fn read(&self, run: &Run) -> Result<Vec<(ChunkId, Bytes)>> {
        let (first, _) = run[0];
        let (last, _) = run[run.len() - 1];
        let Pack { id, salt, fault, .. } = &self.packs[first.pack as usize];
        let name = id.name_in(&self.series);

        let response = self.archive.bucket.get(&name, first.start.into()..last.end.into()).await;
        if let Err(Error::Damaged(why)) = &response {
            fault.get_or_init(|| why.clone());
        }
        let Some(bytes) = response? else {
            fault.get_or_init(|| missing(&name));
            return Ok(Vec::new());
        };

        let cipher = self.archive.key.cipher(salt, &name);
        let decrypt_and_verify = |&(place, id): &(Place, _)| {
            let start = (place.start - first.start) as usize;
            let end = (place.end - first.start) as usize;
            let chunk = cipher.open(place.number, bytes.get(start..end)?)?;
            // Decryption has authenticated the bytes. That is enough for a blob, because `join`
            // later verifies the hash of the chunk that is joined from it.
            let is_intact = is_blob(&id) || matches_id(&id, &chunk);
            is_intact.then_some((id, chunk))
        };
        let intact = Vec::from_iter(run.iter().filter_map(decrypt_and_verify));
        if intact.len() < run.len() {
            fault.get_or_init(|| altered(&name).to_string());
        }
        Ok(intact)
    }

    /// Fetches the lists in `level`, and all lists below them, one level of the tree at a time. A
    /// *list* is a chunk that holds the IDs of its children in the snapshot's tree. A list that
    /// cannot be read is absent from the result.
    pub(super) async fn lists(&self, mut level: Vec<ChunkId>) -> Result<BTreeMap<ChunkId, Bytes>> {
        let mut lists = BTreeMap::new();
        while !level.is_empty() {
            let found = self.fetch(level).await?.found;
            let below =
                BTreeSet::from_iter(found.values().flat_map(|it| listed(it)).filter(is_list));
            lists.extend(found);
            level = below.into_iter().filter(|id| !lists.contains_key(id)).collect();
        }
        Ok(lists)
    }

    /// Returns the chunks below the list `root`, in order. A list that cannot be read is returned
    /// in place of its children.
    pub(super) async fn leaves(&self, root: ChunkId) -> Result<Vec<ChunkId>> {
        let lists = self.lists(vec![root]).await?;
        let mut walk = ChunkWalk::new([root].into());
        let mut leaves = Vec::new();
        while let Some(id) = walk.advance() {
            match lists.get(&id) {
                // Descend into the list, beginning with its first child.
                Some(list) => walk.enter(list, 0),
                None => leaves.push(id),
            }
        }
        Ok(leaves)
    }
}

/// Groups chunks into runs. The chunks of a run lie in the same pack, have gaps of at most
/// `MAX_GAP` between them, and all begin within `limit` bytes of the run's first chunk.
fn runs_of(wanted: BTreeMap<Place, ChunkId>, limit: usize) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (place, id) in wanted {
        let fits = |(first, _): (Place, _), (last, _): (Place, _)| {
            last.pack == place.pack
                && place.start - last.end <= MAX_GAP
                && (place.start - first.start) as usize <= limit
        };
        match runs.last_mut() {
            Some(run) if fits(run[0], run[run.len() - 1]) => run.push((place, id)),
            _ => runs.push(vec![(place, id)]),
        }
    }
    runs
}

/// Joins a spliced chunk from its blobs. Returns `None` if a blob is missing, or if the result does
/// not match `id`.
fn join(id: &ChunkId, splice: &Splice, blobs: &BTreeMap<ChunkId, Bytes>) -> Option<Bytes> {
    let slices = splice.iter().map(|slice| blobs.get(&slice.blob)?.get(slice.range()));
    let chunk = Bytes::from(slices.collect::<Option<Vec<_>>>()?.concat());
    matches_id(id, &chunk).then_some(chunk)
}

/// Splits items into batches of at most `BATCH_BYTES`. A larger item is a batch by itself.
pub fn batches<T>(
    mut items: &[T],
    size_of_item: impl Fn(&T) -> usize,
) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut sum = 0;
        let fitting = items.iter().take_while(|item| {
            sum += size_of_item(item);
            sum <= BATCH_BYTES
        });
        items.split_off(..fitting.count().max(1))
    })
}

impl Fetched<'_> {
    /// Returns a fetched chunk, or the reason why it could not be read.
    pub(crate) fn chunk(&self, id: &ChunkId) -> Result<&Bytes> {
        self.found.get(id).ok_or_else(|| {
            // For a spliced chunk, report the first of its blobs that could not be read.
            let lost = self.chunks.sources(*id).find(|source| !self.found.contains_key(source));
            self.chunks.fault(&lost.unwrap_or(*id))
        })
    }

    /// Returns the bytes of these extents. Fails with the reason if one of them is lost.
    pub fn pieces(&self, extents: &[(ContentHash, Range<usize>)]) -> Result<Vec<Bytes>> {
        let piece = |(id, range): &(ContentHash, Range<usize>)| match self.chunk(&ChunkId(id.0)) {
            Ok(chunk) => Ok(chunk.slice(range.clone())),
            Err(_) if self.chunks.was_left_out(&ChunkId(id.0)) => {
                Err(Error::Damaged(CORRUPTED_ON_SERVER.to_owned()))
            }
            Err(error) => Err(error),
        };
        extents.iter().map(piece).collect()
    }
}
