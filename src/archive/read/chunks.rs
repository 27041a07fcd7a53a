//! Locates chunks in a set of packs, using the indexes of those packs.
//!
//! This file uses these terms:
//!
//! - A chunk is either stored verbatim at a *place* in a pack, or is *spliced*: joined from slices
//!   of *blobs*, which are themselves stored verbatim. A *splice* lists those slices.
//! - A *list* is a chunk that refers to other chunks. A *block* is a chunk with the records of
//!   several files, including the contents of the small ones.
//! - A *fault* is a message that says why a pack is missing, unreadable or altered.
//! - A pack's *metadata copy* is a second object with the pack's index, lists and blocks.
//! - A block's *hint* says which file names the block may contain, and how many chunks with the
//!   contents of those files follow the block.
//! - The *leaves* of a snapshot are its chunks in order, without the lists.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use jangada_client::Error;
use jangada_raft::ChunkId;
use jangada_storage::internal::is_list;
use tokio::sync::OnceCell;

use super::Point;
use crate::Result;
use crate::format::hint::{Hint, Mark};
use crate::format::key::{SALT_BYTES, TAG_BYTES};
use crate::format::metadata::MetadataCopy;
use crate::format::pack::PackIndex;
use crate::format::pack_id::PackId;
use crate::format::splice::Splice;
use crate::format::{Archive, altered};
use crate::store::PARALLEL;

/// The size limit of the cache, in bytes. A restore needs a block twice: first for the names of its
/// files, and later for the contents of its small files. The cache saves the second download.
const MAX_CACHED: usize = 256 << 20;

/// The combined index of some packs of one series, through which their chunks are fetched.
pub struct Chunks {
    pub(super) archive: Archive,
    pub(super) series: String,
    pub(super) packs: Vec<Pack>,
    /// The locations of the chunks and blobs that are stored verbatim. An ID has several locations
    /// if several packs store it.
    pub(super) places: BTreeSet<(ChunkId, Place)>,
    /// The splices of each spliced chunk. An outdated splice may refer to blobs that no pack has.
    pub(super) splices: BTreeMap<ChunkId, Vec<Splice>>,
    /// The faults of the packs whose chunks are unknown, because no copy of their index is intact.
    pub(super) unknown_packs: Vec<String>,
    /// The cached chunks, and their total size in bytes.
    pub(super) cache: (BTreeMap<ChunkId, Bytes>, usize),
    /// The fallback for lost chunks: all packs that the series currently keeps. They are opened
    /// when the first chunk turns out to be lost.
    ///
    /// The field has these states:
    ///
    /// - `None`: the fallback is disabled.
    /// - The cell is empty: the fallback has not been needed yet.
    /// - The cell holds `None`: the series keeps exactly the packs in `packs`, so there is nowhere
    ///   else to look.
    /// - The cell holds `Some`: the combined index of the packs that the series keeps.
    pub(super) later: Option<OnceCell<Option<Box<Chunks>>>>,
}

/// What a reader knows about a pack whose index it has read.
pub(super) struct Pack {
    pub(super) id: PackId,
    pub(super) salt: [u8; SALT_BYTES],
    /// The hint of each block, with the block's number in the pack, sorted by that number.
    hints: Vec<(u32, Hint)>,
    /// The first fault that was found in the pack.
    pub(super) fault: OnceLock<String>,
    /// The pack's metadata copy, which is read on first use; `None` if the copy is missing or
    /// corrupted.
    copy: OnceCell<Option<MetadataCopy>>,
}

/// The location of a chunk or blob in a pack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Place {
    /// The position of the pack in [`Chunks::packs`].
    pub(super) pack: u32,
    /// The number of the chunk or blob in the pack, counted from 1.
    pub(super) number: u32,
    /// The byte offset in the pack at which the encrypted chunk begins.
    pub(super) start: u32,
    pub(super) end: u32,
}

impl Archive {
    /// Reads the index of a pack. If the pack is missing or corrupted, reads the index from the
    /// metadata copy instead, and also returns the pack's fault.
    pub(crate) async fn index_or_copy(
        &self,
        series: &str,
        id: PackId,
    ) -> Result<(PackIndex, Option<String>)> {
        let name = id.name_in(series);
        match self.pack_index(&name).await {
            Err(Error::Damaged(fault)) => match self.intact_copy(series, id).await? {
                Some(copy) => Ok((self.open_index(&name, &copy.front)?, Some(fault))),
                None => Err(Error::Damaged(fault)),
            },
            index => Ok((index?, None)),
        }
    }

    /// Reads the metadata copy of a pack. Returns `None` if the copy is missing or corrupted.
    async fn intact_copy(&self, series: &str, id: PackId) -> Result<Option<MetadataCopy>> {
        match self.metadata_copy(&id.copy_name_in(series)).await {
            Err(Error::Damaged(_)) => Ok(None),
            copy => copy,
        }
    }
}

impl Point {
    /// Reads the indexes of all packs that any retained point of this point's series needs.
    pub(crate) async fn chunks_of_series(&self) -> Result<Chunks> {
        let (archive, series, catalogue) = &*self.series;
        Chunks::open(archive, series, &catalogue.kept_packs()).await
    }
}

impl Chunks {
    /// Reads the indexes of the packs `ids`. Fails only if the whole object store fails. If a pack
    /// is missing or corrupted, its fault is recorded in the result instead.
    pub(crate) async fn open(archive: &Archive, series: &str, ids: &[PackId]) -> Result<Self> {
        let mut chunks = Self {
            archive: archive.clone(),
            series: series.to_owned(),
            packs: Vec::new(),
            places: BTreeSet::new(),
            splices: BTreeMap::new(),
            unknown_packs: Vec::new(),
            cache: (BTreeMap::new(), 0),
            later: None,
        };

        let read_index = |id| async move { (id, archive.index_or_copy(series, id).await) };
        let mut indexes = stream::iter(ids.to_vec()).map(read_index).buffered(PARALLEL);
        while let Some((id, result)) = indexes.next().await {
            match result {
                Ok((index, fault)) => chunks.add(id, index, fault),
                Err(Error::Damaged(fault)) => chunks.unknown_packs.push(fault),
                Err(error) => return Err(error),
            }
        }
        Ok(chunks)
    }

    /// Makes fetches look for lost chunks in the other packs of the series. Since the catalogue was
    /// read, a leader may have uploaded those chunks again, or rewritten their pack.
    pub(super) fn with_later_packs(self) -> Self {
        Self { later: Some(OnceCell::new()), ..self }
    }

    /// Adds the chunks, splices and hints of a pack. `fault` is set if the index came from the
    /// metadata copy.
    fn add(&mut self, pack_id: PackId, index: PackIndex, fault: Option<String>) {
        // The encrypted chunks follow each other without gaps, so their offsets are running sums.
        let pack = self.packs.len() as u32;
        let mut start = index.start as u32;
        for (number, (id, length)) in (1..).zip(index.chunks) {
            let end = start + length + TAG_BYTES as u32;
            self.places.insert((id, Place { pack, number, start, end }));
            start = end;
        }

        for (id, splice) in index.spliced {
            self.splices.entry(id).or_insert_with(|| Vec::with_capacity(1)).push(splice);
        }

        self.packs.push(Pack {
            id: pack_id,
            salt: index.salt,
            hints: index.hints,
            fault: fault.map_or_else(OnceLock::new, OnceLock::from),
            copy: OnceCell::new(),
        });
    }

    /// Returns all locations at which a chunk or blob is stored verbatim.
    pub(super) fn places_of(&self, id: &ChunkId) -> impl Iterator<Item = Place> + use<'_> {
        let id = *id;
        self.places
            .range((id, Place::default())..)
            .map_while(move |&(stored_id, place)| (stored_id == id).then_some(place))
    }

    /// Returns the usable splices of a chunk. A splice is usable if the packs have all of its
    /// blobs.
    pub(super) fn splices_of(&self, id: &ChunkId) -> impl Iterator<Item = &Splice> + use<'_> {
        let has_all_blobs =
            |splice: &&Splice| splice.iter().all(|slice| self.stored_length(&slice.blob).is_some());
        self.splices.get(id).into_iter().flatten().filter(has_all_blobs)
    }

    /// Returns the IDs to read in order to get a chunk: the IDs of its blobs if it is spliced, and
    /// then `id` itself.
    pub(super) fn sources(&self, id: ChunkId) -> impl Iterator<Item = ChunkId> {
        self.splices_of(&id).flatten().map(|slice| slice.blob).chain([id])
    }

    /// Returns whether a chunk may be unreadable: no pack has it, or a pack that stores it or one
    /// of its blobs has a known fault.
    pub(super) fn is_in_doubt(&self, id: ChunkId) -> bool {
        let mut places = self.sources(id).flat_map(|source| self.places_of(&source));
        let is_absent = self.length(&id).is_none();
        is_absent || places.any(|place| self.packs[place.pack as usize].fault.get().is_some())
    }

    /// Returns the length of a chunk, if the packs have it.
    pub(super) fn length(&self, id: &ChunkId) -> Option<usize> {
        if let Some(length) = self.stored_length(id) {
            return Some(length);
        }
        let splice = self.splices_of(id).next()?;
        Some(splice.iter().map(|slice| slice.range().len()).sum())
    }

    /// Returns the length of a chunk or blob, or `None` if no pack stores it verbatim.
    pub(crate) fn stored_length(&self, id: &ChunkId) -> Option<usize> {
        self.places_of(id).next().map(|place| (place.end - place.start) as usize - TAG_BYTES)
    }

    /// Reads a chunk from the metadata copy of a pack that stores it. A list is returned as it is,
    /// and a block without the contents of its small files. Returns `None` if no intact copy has
    /// the chunk.
    pub(super) async fn copy_of(&self, id: &ChunkId) -> Result<Option<Bytes>> {
        for place in Vec::from_iter(self.places_of(id)) {
            let Pack { id: pack, copy, .. } = &self.packs[place.pack as usize];
            let copy =
                copy.get_or_try_init(|| self.archive.intact_copy(&self.series, *pack)).await?;
            if let Some(chunk) = copy.as_ref().and_then(|it| it.chunk(id)) {
                return Ok(Some(Bytes::copy_from_slice(chunk)));
            }
        }
        Ok(None)
    }

    /// Returns the hint of a block of files, or `None` if the chunk has no hint or is not in the
    /// packs.
    pub(super) fn hint_of(&self, id: &ChunkId) -> Option<&Hint> {
        let place = self.places_of(id).next()?;
        let hints = &self.packs[place.pack as usize].hints;
        let position = hints.binary_search_by_key(&place.number, |(number, _)| *number).ok()?;
        let (_, hint) = &hints[position];
        Some(hint)
    }

    /// Returns the blocks of files for whose hint `is_selected` returns true. The blocks of the
    /// newest packs come first.
    pub(crate) fn blocks(&self, is_selected: &dyn Fn(&Hint) -> bool) -> Vec<ChunkId> {
        let is_wanted = |id| self.hint_of(id).is_some_and(is_selected);
        let mut blocks = Vec::from_iter(self.places.iter().filter(|(id, _)| is_wanted(id)));
        blocks.sort_by_key(|(_, place)| Reverse(*place));
        blocks.into_iter().map(|(id, _)| *id).collect()
    }

    /// Returns the `leaves` that are needed to read the file or folder `name`. A block whose hint
    /// rules out that name is left out, together with the contents of its files.
    ///
    /// Returns `None` if nothing can be left out, or if a list is lost.
    pub(super) fn only_for(&self, name: &str, leaves: &[ChunkId]) -> Option<Vec<ChunkId>> {
        // A list appears among the leaves only if it could not be read.
        if leaves.iter().any(is_list) {
            return None;
        }

        // A snapshot begins with its header. The blocks of files follow, each directly followed by
        // the chunks with the contents of its files.
        let (header, mut rest) = leaves.split_first()?;
        // A hint records a name as a *mark*, which is a short hash.
        let mark = Mark::of(name);
        let mut needed = vec![*header];
        while let Some(hint) = self.hint_of(rest.first()?) {
            let content_chunks = usize::try_from(hint.chunks).ok()?;
            let block_and_contents = rest.split_off(..content_chunks.checked_add(1)?)?;
            if hint.may_have(mark) {
                needed.extend(block_and_contents);
            }
        }

        // From the first block without a hint on, nothing can be ruled out.
        needed.extend(rest);
        (needed.len() < leaves.len()).then_some(needed)
    }

    /// Returns the `leaves` that hold the contents of files, according to the hints of the blocks
    /// that precede them.
    pub(super) fn contents_among(&self, leaves: &[ChunkId]) -> BTreeSet<ChunkId> {
        let mut contents = BTreeSet::new();
        let mut rest = leaves.iter();
        while let Some(id) = rest.next() {
            // Only a block has a hint. The hint says how many content chunks follow the block.
            let count = self.hint_of(id).map_or(0, |hint| hint.chunks);
            contents.extend(rest.by_ref().take(usize::try_from(count).unwrap_or(usize::MAX)));
        }
        contents
    }

    /// Caches a chunk for later fetches, unless the cache is full.
    pub(super) fn remember(&mut self, id: ChunkId, bytes: Bytes) {
        let (cached, cached_bytes) = &mut self.cache;
        if *cached_bytes + bytes.len() <= MAX_CACHED {
            *cached_bytes += bytes.len();
            cached.insert(id, bytes);
        }
    }

    /// Returns the error that explains why a chunk or a blob could not be fetched.
    pub(super) fn fault(&self, id: &ChunkId) -> Error {
        // If an index lists the chunk, blame that pack.
        if let Some(place) = self.places_of(id).next() {
            let pack = &self.packs[place.pack as usize];
            return match pack.fault.get() {
                Some(fault) => Error::Damaged(fault.clone()),
                None => altered(&pack.id.name_in(&self.series)),
            };
        }

        // Otherwise, blame the packs whose index could not be read, if there are any.
        Error::Damaged(match &self.unknown_packs[..] {
            [] => "a chunk that the restore point needs is in none of its packs".to_owned(),
            [only] => only.clone(),
            [first, more @ ..] => {
                format!("{first}, and {} more packs cannot be read", more.len())
            }
        })
    }
}
