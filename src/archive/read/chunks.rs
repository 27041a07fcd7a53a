//! Reads the chunks of a point. Chunks that lie close together in a pack take one request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_files::ContentHash;
use jangada_raft::ChunkId;
use jangada_storage::internal::{ChunkWalk, is_list, listed, matches_id};

use super::Point;
use crate::Result;
use crate::format::hint::{Hint, Mark};
use crate::format::key::{SALT_BYTES, TAG_BYTES};
use crate::format::splice::{Slice, Splice, is_blob};
use crate::format::{Archive, altered};
use crate::store::PARALLEL;

/// About so many bytes are fetched in one step, and at most so many with one request.
pub(super) const BATCH_BYTES: usize = 8 << 20;
/// It is cheaper to read so many unwanted bytes than to make another request.
const MAX_GAP: u32 = 128 << 10;
/// So many bytes of the chunks with small files are kept after their names have been read.
const MAX_CACHED: usize = 256 << 20;

/// Says where each chunk of some packs is.
pub struct Chunks {
    archive: Archive,
    packs: Vec<Pack>,
    places: BTreeMap<ChunkId, Place>,
    /// The ways in which chunks are spliced. The blobs of an outdated one may be in no pack.
    splices: BTreeMap<ChunkId, Vec<Splice>>,
    /// Why packs could not be opened.
    pub(super) faults: Vec<String>,
    cache: (BTreeMap<ChunkId, Bytes>, usize),
}

struct Pack {
    name: String,
    salt: [u8; SALT_BYTES],
    hints: Vec<(u32, Hint)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    pack: u32,
    /// Its number in the pack, from 1.
    number: u32,
    start: u32,
    end: u32,
}

/// The sound ones of some chunks that were asked for.
pub struct Fetched<'a> {
    chunks: &'a Chunks,
    pub(super) found: BTreeMap<ChunkId, Bytes>,
}

impl Point {
    /// Reads the indexes of its packs. Also returns its plain chunks, in order.
    pub(super) async fn chunks(&self) -> Result<(Chunks, Vec<ChunkId>)> {
        let (archive, series, catalogue) = &*self.series;
        let (mut chunks, root) = (Chunks::new(archive.clone()), ChunkId(self.record.root));
        chunks.add_packs(&self.packs()).await?;
        let mut leaves = chunks.leaves(root).await?;
        if leaves.iter().any(|id| chunks.length(id).is_none()) {
            // A leader may have sent the lost chunks again.
            let kept = catalogue.packs.iter().filter(|(_, it)| it.serves_any(&catalogue.points));
            let others = kept.filter(|(_, it)| !it.includes(self.record.number));
            chunks.add_packs(&Vec::from_iter(others.map(|(id, _)| id.name_in(series)))).await?;
            leaves = chunks.leaves(root).await?;
        }
        Ok((chunks, leaves))
    }
}

impl Chunks {
    pub(crate) fn new(archive: Archive) -> Self {
        let (packs, places, splices, faults, cache) = Default::default();
        Self { archive, packs, places, splices, faults, cache }
    }

    pub(crate) async fn add_packs(&mut self, names: &[String]) -> Result {
        let archive = &self.archive;
        let read =
            |name: String| async move { archive.pack_index(&name).await.map(|it| (name, it)) };
        let mut indexes = stream::iter(names.to_vec()).map(read).buffered(PARALLEL);
        while let Some(read) = indexes.next().await {
            let (name, index) = match read {
                Err(Error::Damaged(fault)) => {
                    self.faults.push(fault);
                    continue;
                }
                read => read?,
            };
            let (pack, mut start) = (self.packs.len() as u32, index.start as u32);
            for (number, (id, length)) in (1..).zip(index.chunks) {
                let end = start + length + TAG_BYTES as u32;
                self.places.insert(id, Place { pack, number, start, end });
                start = end;
            }
            for (id, splice) in index.spliced {
                self.splices.entry(id).or_insert_with(|| Vec::with_capacity(1)).push(splice);
            }
            self.packs.push(Pack { name, salt: index.salt, hints: index.hints });
        }
        Ok(())
    }

    /// Returns the chunks and blobs that are stored as they are.
    pub(super) fn ids(&self) -> Vec<ChunkId> {
        self.places.keys().copied().collect()
    }

    /// Returns the slices of a chunk that is not stored as it is, if the packs have their blobs.
    fn splice_of(&self, id: &ChunkId) -> Option<&[Slice]> {
        let is_whole = |it: &&Splice| it.iter().all(|it| self.places.contains_key(&it.blob));
        let splices = self.splices.get(id).filter(|_| !self.places.contains_key(id))?;
        splices.iter().find(is_whole).map(|it| &**it)
    }

    /// Returns what has to be read for a chunk: its blobs, or itself.
    pub(super) fn sources(&self, id: ChunkId) -> Vec<ChunkId> {
        self.splice_of(&id).map_or_else(|| vec![id], |it| it.iter().map(|it| it.blob).collect())
    }

    /// Returns the length of a chunk, if the packs have it.
    pub(super) fn length(&self, id: &ChunkId) -> Option<usize> {
        let spliced = || Some(self.splice_of(id)?.iter().map(|it| it.range().len()).sum());
        self.stored_length(id).or_else(spliced)
    }

    /// Returns the length of a chunk that is stored as it is.
    pub(super) fn stored_length(&self, id: &ChunkId) -> Option<usize> {
        self.places.get(id).map(|it| (it.end - it.start) as usize - TAG_BYTES)
    }

    fn hint_of(&self, id: &ChunkId) -> Option<&Hint> {
        let place = self.places.get(id)?;
        let hints = &self.packs[place.pack as usize].hints;
        Some(&hints[hints.binary_search_by_key(&place.number, |it| it.0).ok()?].1)
    }

    /// Returns the chunks of a snapshot without those that the hints show to have nothing of a file
    /// or a folder. Returns `None` if there are no such chunks, or a list is lost.
    pub(super) fn only_for(&self, name: &str, leaves: &[ChunkId]) -> Option<Vec<ChunkId>> {
        let (header, mut rest) = leaves.split_first().filter(|_| !leaves.iter().any(is_list))?;
        let (mark, mut needed) = (Mark::of(name), vec![*header]);
        while let Some(hint) = self.hint_of(rest.first()?) {
            let with_contents =
                rest.split_off(..usize::try_from(hint.chunks).ok()?.checked_add(1)?)?;
            if hint.may_have(mark) {
                needed.extend(with_contents);
            }
        }
        needed.extend(rest);
        (needed.len() < leaves.len()).then_some(needed)
    }

    /// Returns the chunks of a snapshot that the hints attribute to the contents of files.
    pub(super) fn contents_among(&self, leaves: &[ChunkId]) -> BTreeSet<ChunkId> {
        let (mut contents, mut rest) = (BTreeSet::new(), leaves.iter());
        while let Some(id) = rest.next() {
            let count = self.hint_of(id).map_or(0, |hint| hint.chunks);
            contents.extend(rest.by_ref().take(usize::try_from(count).unwrap_or(usize::MAX)));
        }
        contents
    }

    /// Keeps a chunk for later fetches, if there is room.
    pub(super) fn remember(&mut self, id: ChunkId, bytes: Bytes) {
        if self.cache.1 + bytes.len() <= MAX_CACHED {
            self.cache.1 += bytes.len();
            self.cache.0.insert(id, bytes);
        }
    }

    /// Says why a chunk could not be fetched.
    pub(super) fn fault(&self, id: &ChunkId) -> Error {
        match (self.places.get(id), &self.faults[..]) {
            (Some(place), _) => altered(&self.packs[place.pack as usize].name),
            (None, []) => Error::Damaged("no pack of the point has one of its chunks".to_owned()),
            (None, [only]) => Error::Damaged(only.clone()),
            (None, [first, more @ ..]) => {
                Error::Damaged(format!("{first}, and {} more cannot be read", more.len()))
            }
        }
    }

    /// Fetches the chunks of some extents of files.
    pub async fn fetch_extents(
        &self,
        extents: &[(ContentHash, Range<usize>)],
    ) -> Result<Fetched<'_>> {
        self.fetch(extents.iter().map(|(id, _)| ChunkId(id.0)).collect()).await
    }

    /// Fetches and verifies chunks. It fails only if the store does.
    pub(crate) async fn fetch(&self, ids: Vec<ChunkId>) -> Result<Fetched<'_>> {
        let (mut found, mut wanted) = (BTreeMap::new(), BTreeMap::new());
        for id in &ids {
            match self.cache.0.get(id) {
                Some(bytes) => drop(found.insert(*id, bytes.clone())),
                None => {
                    let sources = self.sources(*id).into_iter();
                    wanted.extend(sources.filter_map(|id| Some((*self.places.get(&id)?, id))));
                }
            }
        }
        let mut runs: Vec<Vec<(Place, ChunkId)>> = Vec::new();
        for (place, id) in wanted {
            let fits = |(first, _): (Place, _), (last, _): (Place, _)| {
                last.pack == place.pack
                    && place.start - last.end <= MAX_GAP
                    && (place.start - first.start) as usize <= BATCH_BYTES
            };
            match runs.last_mut() {
                Some(run) if fits(run[0], run[run.len() - 1]) => run.push((place, id)),
                _ => runs.push(vec![(place, id)]),
            }
        }
        let mut reads = stream::iter(runs).map(|run| self.read(run)).buffer_unordered(PARALLEL);
        while let Some(read) = reads.next().await {
            found.extend(read?);
        }
        for id in ids {
            if !found.contains_key(&id) {
                found.extend(self.join(&id, &found).map(|chunk| (id, chunk)));
            }
        }
        Ok(Fetched { chunks: self, found })
    }

    /// Joins a spliced chunk from its blobs, and verifies it.
    fn join(&self, id: &ChunkId, blobs: &BTreeMap<ChunkId, Bytes>) -> Option<Bytes> {
        let slices = self.splice_of(id)?.iter().map(|it| blobs.get(&it.blob)?.get(it.range()));
        Some(slices.collect::<Option<Vec<_>>>()?.concat().into())
            .filter(|it: &Bytes| matches_id(id, it))
    }

    /// Reads some chunks of one pack with one request, and returns the sound ones. Blobs are
    /// only authenticated, because the chunks that are joined from them are hashed.
    async fn read(&self, run: Vec<(Place, ChunkId)>) -> Result<Vec<(ChunkId, Bytes)>> {
        let ((first, _), (last, _)) = (run[0], run[run.len() - 1]);
        let Pack { name, salt, .. } = &self.packs[first.pack as usize];
        let bytes = self.archive.bucket.get(name, first.start.into()..last.end.into()).await?;
        let (bytes, cipher) = (bytes.unwrap_or_default(), self.archive.key.cipher(salt, name));
        let open = |(place, id): (Place, _)| {
            let sealed = bytes
                .get((place.start - first.start) as usize..(place.end - first.start) as usize)?;
            let chunk = cipher.open(place.number, sealed)?;
            (is_blob(&id) || matches_id(&id, &chunk)).then_some((id, chunk))
        };
        Ok(run.into_iter().filter_map(open).collect())
    }

    /// Fetches these lists, and all lists below them.
    pub(super) async fn lists(&self, mut level: Vec<ChunkId>) -> Result<BTreeMap<ChunkId, Bytes>> {
        let mut lists = BTreeMap::new();
        while !level.is_empty() {
            let found = self.fetch(level).await?.found;
            level = found.values().flat_map(|it| listed(it)).filter(is_list).collect();
            lists.extend(found);
        }
        Ok(lists)
    }

    /// Returns the chunks below a list, in order. A list that cannot be read stands for its own.
    async fn leaves(&self, root: ChunkId) -> Result<Vec<ChunkId>> {
        let lists = self.lists(vec![root]).await?;
        let (mut walk, mut leaves) = (ChunkWalk::new([root].into()), Vec::new());
        while let Some(id) = walk.advance() {
            match lists.get(&id) {
                Some(list) => walk.enter(list, 0),
                None => leaves.push(id),
            }
        }
        Ok(leaves)
    }
}

impl Fetched<'_> {
    pub(crate) fn chunk(&self, id: &ChunkId) -> Result<&Bytes> {
        self.found.get(id).ok_or_else(|| {
            let lost = self.chunks.sources(*id).into_iter().find(|it| !self.found.contains_key(it));
            self.chunks.fault(&lost.unwrap_or(*id))
        })
    }

    /// Returns the bytes of these extents, or why one is lost.
    pub fn pieces(&self, extents: &[(ContentHash, Range<usize>)]) -> Result<Vec<Bytes>> {
        extents
            .iter()
            .map(|(id, range)| Ok(self.chunk(&ChunkId(id.0))?.slice(range.clone())))
            .collect()
    }
}
